//! Exhaustive single-fault tests on an update of three voters and a replica. Each append and each mutating call is
//! refused with each error class, loses its request or its response, arrives late or twice, or crashes the worker. The
//! invariants are those of the seeded search.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::parallel::on_all_processors;
use crate::play::{Played, play};
use crate::scenario::{FaultKind, Planned, Scenario, Site};

/// The faults of an append. A permanent refusal is omitted, because it is a permission problem and never affects only
/// one append.
const APPEND_FAULTS: &[FaultKind] = &[
    FaultKind::RequestLost,
    FaultKind::ResponseLost,
    FaultKind::Late,
    FaultKind::Twice(0),
    FaultKind::Twice(3_000),
    FaultKind::CrashBefore,
    FaultKind::CrashAfter,
];

/// The faults of a call.
const CALL_FAULTS: &[FaultKind] = &[
    FaultKind::Transient,
    FaultKind::Capacity,
    FaultKind::Unsettled,
    FaultKind::Unauthorized,
    FaultKind::Credentials,
    FaultKind::Permanent,
    FaultKind::ErrorAfterEffect,
    FaultKind::ErrorWithoutEffect,
    FaultKind::ResponseLost,
    FaultKind::RequestLost,
    FaultKind::Late,
    FaultKind::Twice(0),
    FaultKind::Twice(3_000),
    FaultKind::CrashBefore,
    FaultKind::CrashAfter,
];

fn scenario(planned: Option<Planned>) -> Scenario {
    Scenario { planned, ..Scenario::calm(7) }
}

/// What is wrong with a run, if anything. Besides keeping the invariants, a single fault must not change the result,
/// unless it is a permanent refusal.
fn problem(planned: Planned, played: &Played) -> Option<String> {
    let is_reached = played.trace.contains(&format!(" {:?}\n", planned.wrong));
    if !is_reached {
        return Some("the planned fault was never reached".into());
    }

    if let Some(violation) = played.violations.first() {
        return Some(format!("{}: {}", violation.rule, violation.what));
    }

    let may_fail = matches!(planned.wrong, FaultKind::Unauthorized | FaultKind::Permanent);
    let is_completed = played.verdict == "UpdateCompleted";
    let has_rightly_failed = may_fail && played.verdict.starts_with("UpdateFailed");
    if !is_completed && !has_rightly_failed {
        return Some(format!("ended as {}", played.verdict));
    }

    let most_stops = if may_fail { 2 } else { 1 };
    let is_stopped_too_often = played.stops.iter().any(|stops| *stops > most_stops);
    let is_left_out = is_completed && played.stops.contains(&0);
    if is_stopped_too_often || is_left_out {
        return Some(format!("{}, instances stopped {:?} times", played.verdict, played.stops));
    }
    None
}

/// Each of the faults, at each of the first `count` appends or calls.
fn each_fault_at(site: Site, count: usize, faults: &[FaultKind]) -> impl Iterator<Item = Planned> {
    (0..count).flat_map(move |at| faults.iter().map(move |&wrong| Planned { site, at, wrong }))
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn an_update_survives_every_single_fault_of_an_append_or_call() {
    // A run without a fault counts the appends and calls.
    let calm = play(&scenario(None), None);
    assert_eq!(calm.verdict, "UpdateCompleted", "{}", calm.trace);
    assert_eq!(calm.violations, vec![], "{}", calm.trace);

    let [appends, calls] = calm.counted;
    assert!(appends > 40, "{appends} appends, {calls} calls");
    assert!(calls >= 14, "{appends} appends, {calls} calls");

    let mut cases = Vec::new();
    cases.extend(each_fault_at(Site::Append, appends, APPEND_FAULTS));
    cases.extend(each_fault_at(Site::Call, calls, CALL_FAULTS));

    let verdicts: Mutex<BTreeMap<String, u32>> = Mutex::default();
    let failures: Mutex<Vec<String>> = Mutex::default();
    on_all_processors(0, cases.len() as u64, |number| {
        let planned = cases[number as usize];
        let played = play(&scenario(Some(planned)), None);

        let verdict = format!("{:?} {:?}: {}", planned.site, planned.wrong, played.verdict);
        *verdicts.lock().unwrap().entry(verdict).or_default() += 1;

        if let Some(problem) = problem(planned, &played) {
            // Only the first failure is shown with its trace.
            let trace = if failures.lock().unwrap().is_empty() { played.trace.as_str() } else { "" };
            failures.lock().unwrap().push(format!("{planned:?}: {problem}\n{trace}"));
        }
    });

    println!("{} cases: {appends} appends, {calls} calls", cases.len());
    for (verdict, times) in verdicts.into_inner().unwrap() {
        println!("{times:>8} {verdict}");
    }

    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{} of {} cases\n{}", failures.len(), cases.len(), failures.join("\n"));
}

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
    (is_stopped_too_often || is_left_out)
        .then(|| format!("{}, instances stopped {:?} times", played.verdict, played.stops))
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn an_update_survives_every_single_fault_of_an_append_or_call() {
    let calm = play(&scenario(None), None);
    assert_eq!((calm.verdict.as_str(), &calm.violations), ("UpdateCompleted", &vec![]), "{}", calm.trace);
    let [appends, calls] = calm.counted;
    assert!(appends > 40 && calls >= 14, "{appends} appends, {calls} calls");
    let mut cases = Vec::new();
    for (site, count, wrongs) in [(Site::Append, appends, APPEND_FAULTS), (Site::Call, calls, CALL_FAULTS)] {
        cases.extend((0..count).flat_map(|at| wrongs.iter().map(move |wrong| Planned { site, at, wrong: *wrong })));
    }

    let verdicts: Mutex<BTreeMap<String, u32>> = Mutex::default();
    let failures: Mutex<Vec<(u64, String)>> = Mutex::default();

    on_all_processors(0, cases.len() as u64, |number| {
        let planned = cases[number as usize];
        let played = play(&scenario(Some(planned)), None);
        let hit = played.trace.contains(&format!(" {:?}\n", planned.wrong));
        let wrong = if hit { problem(planned, &played) } else { Some("the planned fault was never reached".into()) };
        let verdict = format!("{:?} {:?}: {}", planned.site, planned.wrong, played.verdict);
        *verdicts.lock().unwrap().entry(verdict).or_default() += 1;
        if let Some(wrong) = wrong {
            let trace = if failures.lock().unwrap().is_empty() { played.trace.as_str() } else { "" };
            failures.lock().unwrap().push((number, format!("{planned:?}: {wrong}\n{trace}")));
        }
    });
    println!("{} cases: {appends} appends, {calls} calls", cases.len());

    for (verdict, times) in verdicts.into_inner().unwrap() {
        println!("{times:>8} {verdict}");
    }

    let failures = failures.into_inner().unwrap();
    let shown: Vec<&str> = failures.iter().map(|(_, text)| text.as_str()).collect();
    assert!(shown.is_empty(), "{} of {} cases\n{}", shown.len(), cases.len(), shown.join("\n"));
}

//! The crash sweep: the worker crashes after each append and before, during and after each call, once per run, and
//! another process continues.
//!
//! It covers each operation with each combination of hooks, write probe and capacity reservation, both unattended and
//! with pause, cancel and rollback. It checks the invariants of the seeded search, and also the status view. `cargo
//! test` runs a sample, and `cargo crashes` runs every case.

mod expectations;
mod scenarios;
mod setups;

use std::collections::BTreeMap;
use std::sync::Mutex;

use esdb_rollout_sim::world::Random;

use self::setups::{Setup, setups};
use crate::parallel::on_all_processors;
use crate::play::play;
use crate::scenario::{Command, Cue, FaultKind, Planned, Site};

/// The crash points. A crash before an append is omitted, because it equals a crash after the previous append or call.
const CRASHES: [(Site, FaultKind); 4] = [
    (Site::Append, FaultKind::CrashAfter),
    (Site::Call, FaultKind::CrashBefore),
    (Site::Call, FaultKind::CrashDuring),
    (Site::Call, FaultKind::CrashAfter),
];

/// The number of crashes per setup in the sample.
const SAMPLED: usize = 2;

/// The index of the read-only replica, in the setups that have one.
const REPLICA: usize = 3;

/// An operator's command and its cue. The command is sent either while the worker is dead or during the second node
/// update. In the second case, crashes also occur while the worker carries out the command.
type Steering = Option<(Command, Cue)>;

const STEERINGS: [Steering; 7] = [
    None,
    Some((Command::Cancel, Cue::Crash)),
    Some((Command::Pause, Cue::SecondNode)),
    Some((Command::Rollback, Cue::Crash)),
    Some((Command::Cancel, Cue::SecondNode)),
    Some((Command::Pause, Cue::Crash)),
    Some((Command::Rollback, Cue::SecondNode)),
];

#[derive(Clone, Copy, Debug)]
struct Case {
    setup: Setup,
    steering: Steering,
    crash: Option<Planned>,
}

impl Case {
    /// The name of the case, such as `Patch+hooks+probe/Cancel@Crash/Call-17-CrashDuring`.
    fn name(&self) -> String {
        let crash = match self.crash {
            Some(Planned { site, at, wrong }) => format!("{site:?}-{at}-{wrong:?}"),
            None => "none".to_owned(),
        };
        self.prefix() + &crash
    }

    /// The part of the name that precedes the crash.
    fn prefix(&self) -> String {
        let steering = match self.steering {
            Some((command, cue)) => format!("{command:?}@{cue:?}"),
            None => "alone".to_owned(),
        };
        format!("{}/{steering}/", self.setup.name())
    }

    /// This case with each possible crash. `counted` has the numbers of appends and calls in its run without a crash.
    fn with_each_crash(self, counted: [usize; 2]) -> impl Iterator<Item = Self> {
        CRASHES.into_iter().flat_map(move |(site, wrong)| {
            (0..counted[site as usize]).map(move |at| Self { crash: Some(Planned { site, at, wrong }), ..self })
        })
    }
}

/// The accumulated results of the runs.
#[derive(Default)]
struct Tally {
    verdicts: BTreeMap<String, usize>,
    crashes: usize,
    faults: Vec<String>,
}

impl Tally {
    fn runs(&self) -> usize {
        self.verdicts.values().sum()
    }

    fn add(&mut self, other: Self) {
        for (verdict, times) in other.verdicts {
            *self.verdicts.entry(verdict).or_default() += times;
        }
        self.crashes += other.crashes;
        self.faults.extend(other.faults);
    }
}

/// Runs a case and adds it to the tally. Returns the numbers of appends and calls.
fn run(case: Case, tally: &Mutex<Tally>) -> [usize; 2] {
    let played = play(&case.scenario(), None);

    let mut tally = tally.lock().unwrap();
    *tally.verdicts.entry(format!("{:?}: {}", case.setup.operation, played.verdict)).or_default() += 1;
    tally.crashes += usize::from(played.trace.contains(" dies "));
    if let Err(fault) = case.check(&played) {
        // Only the first failure gets its trace.
        let trace = if tally.faults.is_empty() { played.excerpt() } else { String::new() };
        tally.faults.push(format!("{}: {fault}\n{trace}", case.name()));
    }
    played.counted
}

/// Prints the tally, and fails the test if any run failed. Returns the number of crashes.
fn conclude(tally: Tally) -> usize {
    let runs = tally.runs();
    let Tally { verdicts, crashes, faults } = tally;
    println!("{runs} runs, {crashes} with a crash");
    for (verdict, times) in verdicts {
        println!("{times:>8} {verdict}");
    }

    let again = "To run a case again, with its whole trace: ESDB_ROLLOUT_CASE=NAME cargo crashes";
    assert!(faults.is_empty(), "{} of {runs} runs\n{}{again}", faults.len(), faults.concat());
    crashes
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn sampled_crashes_keep_the_stream_accurate_and_leak_nothing() {
    let setups = setups();
    let tally = Mutex::default();

    on_all_processors(0, setups.len() as u64, |number| {
        let setup = setups[number as usize];
        let counted = run(Case { setup, steering: None, crash: None }, &tally);

        let mut random = Random::named(number, "sample");
        for turn in (0..SAMPLED).map(|i| number as usize * SAMPLED + i) {
            let steering = STEERINGS[turn % STEERINGS.len()];
            let (site, wrong) = random.pick(&CRASHES).expect("the list is not empty");

            // A cancellation or a rollback during the second node leaves out the third.
            let ends_early = matches!(steering, Some((Command::Cancel | Command::Rollback, Cue::SecondNode)));
            let reached = if ends_early { counted[site as usize] / 2 } else { counted[site as usize] };
            let at = random.below(reached as u64) as usize;
            run(Case { setup, steering, crash: Some(Planned { site, at, wrong }) }, &tally);
        }
    });

    let crashes = conclude(tally.into_inner().unwrap());
    assert!(crashes >= setups.len() * SAMPLED * 9 / 10, "only {crashes} runs reached their crash");
}

/// The setups that `ESDB_ROLLOUT_SHARD` selects, by default all. The shards `0/N` to `N-1/N` have each setup once.
fn setups_of_shard() -> impl Iterator<Item = Setup> {
    let shard = std::env::var("ESDB_ROLLOUT_SHARD").unwrap_or_else(|_| "0/1".to_owned());
    let (index, count) = shard.split_once('/').expect("ESDB_ROLLOUT_SHARD must be INDEX/COUNT, such as 0/4");
    setups().into_iter().skip(index.parse().unwrap()).step_by(count.parse().unwrap())
}

/// `ESDB_ROLLOUT_CASE` selects the cases with that name prefix. A full name also prints the trace.
#[test]
#[ignore = "slow; run with cargo crashes"]
fn every_crash_keeps_the_stream_accurate_and_leaks_nothing() {
    let wanted = std::env::var("ESDB_ROLLOUT_CASE").unwrap_or_default();
    let may_match = |case: &Case| case.prefix().starts_with(&wanted) || wanted.starts_with(&case.prefix());

    let mut total = Tally::default();
    let mut planned_crashes = 0;
    for setup in setups_of_shard() {
        let steered = STEERINGS.map(|steering| Case { setup, steering, crash: None });
        let uncrashed: Vec<Case> = steered.into_iter().filter(may_match).collect();
        if uncrashed.is_empty() {
            continue;
        }

        // Each setup is reported at once, so that an interrupted sweep keeps its results.
        let tally = run_with_each_crash(&uncrashed, &wanted);
        println!("{}: {} runs, {} failed", setup.name(), tally.runs(), tally.faults.len());
        print!("{}", tally.faults.concat());

        planned_crashes += tally.runs() - uncrashed.len();
        total.add(tally);
    }
    assert!(total.runs() > 0, "no case has a name that begins with {wanted:?}");

    let crashes = conclude(total);
    assert!(crashes >= planned_crashes * 9 / 10, "only {crashes} of {planned_crashes} runs reached their crash");
}

/// Runs each case without a crash, and then with every crash that gives it a name with the prefix `wanted`.
fn run_with_each_crash(uncrashed: &[Case], wanted: &str) -> Tally {
    // The run without a crash shows at which points the worker can crash.
    let tally = Mutex::default();
    let cases = Mutex::new(Vec::new());
    on_all_processors(0, uncrashed.len() as u64, |number| {
        let case = uncrashed[number as usize];
        let counted = run(case, &tally);
        cases.lock().unwrap().extend(case.with_each_crash(counted).filter(|case| case.name().starts_with(wanted)));
    });
    let cases = cases.into_inner().unwrap();

    if let Some(case) = uncrashed.iter().chain(&cases).find(|case| case.name() == wanted) {
        println!("{}", play(&case.scenario(), None).trace);
    }

    on_all_processors(0, cases.len() as u64, |number| _ = run(cases[number as usize], &tally));
    tally.into_inner().unwrap()
}

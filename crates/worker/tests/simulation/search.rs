//! The seeded fault search, and the injected bugs that test its rules.
//!
//! Run it with `cargo simulate`. A seed that breaks a rule is printed with the end of its trace and the command that
//! reproduces it. `ESDB_ROLLOUT_SEED` sets the first seed, and `ESDB_ROLLOUT_SEEDS` the number of seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

#[cfg(tokio_unstable)]
use crate::behaviour;
use crate::bugs::Bug;
use crate::parallel::on_all_processors;
use crate::play::{Played, play};
use crate::scenario::Scenario;

/// The default number of seeds, which is enough to catch gross breakage.
const DEFAULT_SEEDS: u64 = 40;

fn from_environment(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, it is {text:?}")))
}

fn how_to_reproduce(seed: u64) -> String {
    format!(
        "To reproduce it with the full trace:\n    ESDB_ROLLOUT_SEED={seed} cargo simulate -- one_seed --ignored --nocapture\n"
    )
}

fn report(seed: u64, played: &Played) -> String {
    let rules: Vec<String> =
        played.violations.iter().take(3).map(|violation| format!("{}: {}", violation.rule, violation.what)).collect();
    format!("seed {seed} broke {}\n{}\n{}", rules.join("; "), played.excerpt(), how_to_reproduce(seed))
}

/// Runs `count` seeds, starting at `first`, on one thread per processor.
fn play_all(first: u64, count: u64, each: impl Fn(u64, Played) + Sync) {
    on_all_processors(first, count, |seed| {
        let played = std::panic::catch_unwind(|| play(&Scenario::drawn(seed), None)).unwrap_or_else(|panic| {
            eprintln!("seed {seed} panicked. {}", how_to_reproduce(seed));
            std::panic::resume_unwind(panic)
        });
        each(seed, played);
    });
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn no_seed_breaks_a_rule() {
    let first = from_environment("ESDB_ROLLOUT_SEED").unwrap_or(1);
    let count = from_environment("ESDB_ROLLOUT_SEEDS").unwrap_or(DEFAULT_SEEDS);

    let failures: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let seeds_by_rule: Mutex<BTreeMap<&'static str, Vec<u64>>> = Mutex::default();
    let verdicts: Mutex<BTreeMap<String, u64>> = Mutex::default();
    let calls = AtomicU64::new(0);
    let virtual_seconds = AtomicU64::new(0);

    play_all(first, count, |seed, played| {
        *verdicts.lock().unwrap().entry(played.verdict.clone()).or_default() += 1;
        calls.fetch_add(played.calls, Ordering::Relaxed);
        virtual_seconds.fetch_add(played.lasted.as_secs(), Ordering::Relaxed);

        if let Some(violation) = played.violations.first() {
            seeds_by_rule.lock().unwrap().entry(violation.rule).or_default().push(seed);
            let mut failures = failures.lock().unwrap();
            if failures.len() < 10 {
                failures.push(report(seed, &played));
            }
        }
    });

    println!(
        "{count} seeds from {first}: {} virtual hours, {} calls",
        virtual_seconds.into_inner() / 3600,
        calls.into_inner()
    );
    for (verdict, times) in verdicts.into_inner().unwrap() {
        println!("{times:>8} {verdict}");
    }

    let failures = failures.into_inner().unwrap();
    let mut seeds_by_rule = seeds_by_rule.into_inner().unwrap();
    seeds_by_rule.values_mut().for_each(|seeds| seeds.sort_unstable());
    assert!(failures.is_empty(), "{}\n{seeds_by_rule:?}", failures.join("\n"));
}

/// Stamps the workers' log lines with virtual time, to match the trace.
struct VirtualTime(OnceLock<tokio::time::Instant>);

impl FormatTime for VirtualTime {
    fn format_time(&self, w: &mut Writer<'_>) -> std::fmt::Result {
        let now = tokio::time::Instant::now();
        write!(w, "{:>9.3}", (now - *self.0.get_or_init(|| now)).as_secs_f64())
    }
}

#[test]
#[ignore = "prints the full trace of ESDB_ROLLOUT_SEED"]
fn one_seed() {
    let seed = from_environment("ESDB_ROLLOUT_SEED").expect("ESDB_ROLLOUT_SEED must be set");
    if std::env::var_os("RUST_LOG").is_some() {
        let log = tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env());
        log.with_timer(VirtualTime(OnceLock::new())).with_ansi(false).init();
    }

    let played = play(&Scenario::drawn(seed), None);
    println!("{}", played.trace);
    println!("{} after {} s, {} calls", played.verdict, played.lasted.as_secs(), played.calls);
    assert!(played.violations.is_empty(), "{}", report(seed, &played));
}

/// Tokio's random choices are seeded only with `tokio_unstable`, which `.cargo/config.toml` sets.
#[cfg(tokio_unstable)]
#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn the_same_seed_gives_the_same_bytes() {
    let mut scenarios = (1..=DEFAULT_SEEDS).map(Scenario::drawn);
    let with_users = scenarios.clone().find(|s| s.is_restricted).expect("a default seed has users");
    let has_booking = |s: &Scenario| s.all_acts().any(|act| matches!(act, crate::scenario::Act::Booking(_)));
    let with_booking = scenarios.find(has_booking).expect("a default seed has a booking");

    for seed in [3, 17, 40, 41, with_users.seed, with_booking.seed] {
        let one = play(&Scenario::drawn(seed), None);
        let other = play(&Scenario::drawn(seed), None);

        let first_difference = one.trace.lines().zip(other.trace.lines()).find(|(a, b)| a != b);
        assert!(one.trace == other.trace, "seed {seed} gave two histories: {first_difference:?}");
        assert!(one.trace.lines().count() > 5, "seed {seed} has almost no trace");
    }

    assert_ne!(play(&Scenario::drawn(3), None).trace, play(&Scenario::drawn(17), None).trace);
}

/// A refactoring must not change these hashes. They have no expected values, because any change of behaviour gives others.
#[cfg(tokio_unstable)]
#[test]
#[ignore = "prints hashes, to compare two commits"]
fn behaviour_hash() {
    let first = from_environment("ESDB_ROLLOUT_SEED").unwrap_or(1);
    let count = from_environment("ESDB_ROLLOUT_SEEDS").unwrap_or(DEFAULT_SEEDS);
    behaviour::hash_the_log();

    let hashes = Mutex::new(BTreeMap::new());
    play_all(first, count, |seed, played| {
        let hash = behaviour::hash_of(&played);
        hashes.lock().unwrap().insert(seed, hash);
    });

    for (seed, hash) in hashes.into_inner().unwrap() {
        println!("seed {seed}: {hash}");
    }
}

#[test]
fn the_documented_rules_match_the_rules_of_the_injected_bugs() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulation/README.md")).unwrap();
    let (_, table) = page.split_once("| rule | what it says |\n| --- | --- |\n").unwrap();
    let rows = table.lines().take_while(|line| line.starts_with('|'));

    // A row's first cell may name several rules.
    let first_cells = rows.filter_map(|row| row.split('|').nth(1));
    let documented: BTreeSet<&str> = first_cells.flat_map(|cell| cell.trim().split(", ")).collect();

    let tested: BTreeSet<&str> = Bug::ALL.iter().map(|(_, caught_by)| *caught_by).collect();
    assert_eq!(documented, tested);
}

/// Shows that the checker can fail. `ESDB_ROLLOUT_RULE` selects the bugs of one rule.
#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn every_injected_bug_is_caught_by_its_rule() {
    const SEEDS: u64 = 60;
    let wanted = std::env::var("ESDB_ROLLOUT_RULE").ok();
    let bugs: Vec<_> =
        Bug::ALL.iter().filter(|(_, rule)| wanted.as_ref().is_none_or(|wanted| wanted == rule)).collect();
    assert!(!bugs.is_empty(), "no rule is named {wanted:?}");

    let mut missed = Vec::new();
    for (bug, rule) in bugs {
        let caught = (1..=SEEDS).find_map(|seed| {
            let played = play(&bug.scenario(seed), Some(*bug));
            let violation = played.violations.into_iter().find(|violation| violation.rule == *rule)?;
            Some((seed, violation))
        });
        match caught {
            Some((seed, violation)) => {
                println!("{:<24} {rule:<10} seed {seed:<3} {}", format!("{bug:?}"), violation.what)
            }
            None => missed.push(format!("{bug:?} was not caught by {rule} in {SEEDS} seeds")),
        }
    }

    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

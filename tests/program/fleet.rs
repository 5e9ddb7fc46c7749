//! Three worker processes update several simulated clusters that share one event store. Workers receive SIGKILL or
//! SIGTERM at seeded random times and are restarted, until every update has ended.
//!
//! The default is two clusters. Set `ESDB_ROLLOUT_FLEET_CLUSTERS=20` for a large fleet, and `ESDB_ROLLOUT_FLEET_SEED`
//! for a different schedule.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use esdb_rollout::sim::world::Random;
use jiff::Timestamp;
use serde_json::Value;

use crate::fixture::process::Process;
use crate::fixture::{AWS_KEYS, FILE, Fixture, now};
use crate::processes::invariants::{assert_completed, is_end};

const WORKERS: usize = 3;

fn from_environment(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} must be a number, it is {text:?}")),
        Err(_) => default,
    }
}

/// Starts one `sim` per cluster, and returns a fixture that has them all in its configuration. The first cluster is the
/// event store, and is updated too.
fn start_clusters(clusters: usize, seed: u64, max_concurrent: usize) -> (Fixture, Vec<Fixture>) {
    let start = |n| Fixture::with_sim(&format!("--seed {} --speed 20 --replicas {}", seed * 100 + n, n % 2));
    let sims: Vec<Fixture> = (0..clusters as u64).map(start).collect();
    let mut fixture = Fixture::new();
    fixture.set_env(AWS_KEYS);

    for (n, sim) in sims.iter().enumerate() {
        let config = sim.read(FILE);
        let (store, cluster) = config.split_once("[clusters.sim]").unwrap();
        if n == 0 {
            fixture.write(FILE, format!("{store}max_concurrent_updates = {max_concurrent}\n"));
        }
        fixture.extend_config(&format!("[clusters.sim-{n}]{cluster}\n"));
    }

    fixture.run_retrying(&["init"]);
    (fixture, sims)
}

fn start_worker(fixture: &Fixture, number: usize) -> Process {
    let name = format!("w{number}");
    fixture.command(&["worker", "--name", &name, "--max-concurrent-updates", "3"]).spawn(&name)
}

fn start_update(fixture: &Fixture, cluster: usize) -> String {
    let name = format!("sim-{cluster}");
    fixture.run_retrying(&["start", "--cluster", &name, "--target-type", "m6i.xlarge"]).trim().to_owned()
}

/// The number of the worker that holds the update's lease.
fn lease_holder(history: &[Value]) -> Option<usize> {
    let assigned = history.iter().rev().find(|e| e["type"] == "WorkerAssigned")?;
    assigned["data"]["worker"].as_str()?.strip_prefix('w')?.parse().ok()
}

/// The time from an update's first assignment to its end.
fn time_span(history: &[Value]) -> Range<Timestamp> {
    let at = |event: Option<&Value>| event.unwrap()["at"].as_str().unwrap().parse().unwrap();
    let assigned_at = at(history.iter().find(|e| e["type"] == "WorkerAssigned"));
    let ended_at = at(history.iter().find(|e| is_end(e)));
    assigned_at..ended_at
}

/// The largest number of spans that overlap. It is reached at the start of one of them.
fn peak_concurrency(spans: &[Range<Timestamp>]) -> usize {
    let running_at = |time: Timestamp| spans.iter().filter(|span| span.contains(&time)).count();
    spans.iter().map(|span| running_at(span.start)).max().unwrap()
}

#[test]
fn every_update_of_a_fleet_survives_random_worker_kills_and_restarts() {
    let clusters = from_environment("ESDB_ROLLOUT_FLEET_CLUSTERS", 2) as usize;
    let seed = from_environment("ESDB_ROLLOUT_FLEET_SEED", 1);
    let mut random = Random::named(seed, "fleet");
    let max_concurrent = clusters.min(6);

    let (fixture, _sims) = start_clusters(clusters, seed, max_concurrent);
    let started = now();
    let mut workers: Vec<Process> = (0..WORKERS).map(|n| start_worker(&fixture, n)).collect();
    let updates: Vec<String> = (0..clusters).map(|n| start_update(&fixture, n)).collect();
    let mut open: Vec<&String> = updates.iter().collect();

    // Two updates take long enough for two disruptions. A larger fleet gets three disruptions per cluster.
    let mut disruptions_left = if clusters <= 2 { 2 } else { 3 * clusters as u64 };
    let gap = |random: &mut Random| random.millis(6_000, 20_000);
    let mut next_disruption = gap(&mut random);
    let mut killed = 0;
    let mut terminated = 0;
    let limit = Duration::from_secs(180 + 120 * clusters as u64);

    while !open.is_empty() {
        std::thread::sleep(Duration::from_millis(500));
        for (n, process) in workers.iter_mut().enumerate() {
            assert_eq!(process.child.try_wait().unwrap(), None, "w{n} exited");
        }

        if started.elapsed() >= next_disruption && disruptions_left > 0 {
            disruptions_left -= 1;
            let earlier_disruptions = killed + terminated;

            // Usually pick the lease holder of the first active update.
            let holder = open.iter().find_map(|update| lease_holder(&fixture.history(update)));
            let any_worker = random.below(WORKERS as u64) as usize;
            let n = match holder {
                Some(holder) if earlier_disruptions < 2 || random.percent(70) => holder,
                _ => any_worker,
            };
            let process = &mut workers[n];

            // The first disruption is SIGTERM, the second is SIGKILL, and the rest are random.
            let is_kill = match earlier_disruptions {
                0 => false,
                1 => true,
                _ => random.percent(60),
            };
            if is_kill {
                killed += 1;
                process.child.kill().unwrap();
            } else {
                terminated += 1;
                process.signal("TERM");
            }

            let status = process.child.wait().unwrap();
            println!("{:>6.1} s: w{n} exited: {status}", started.elapsed().as_secs_f64());
            *process = start_worker(&fixture, n);
            next_disruption = started.elapsed() + gap(&mut random);
        }

        open.retain(|update| !fixture.history(update).iter().any(is_end));
        assert!(started.elapsed() <= limit, "{open:?} have not ended after {limit:?}");
    }

    // Every update has completed. Count the reasons for which workers were assigned to them.
    let mut assignments: BTreeMap<String, usize> = BTreeMap::new();
    let mut spans = Vec::new();
    for update in &updates {
        let history = fixture.history(update);
        assert_completed(&history);
        spans.push(time_span(&history));
        for assigned in history.iter().filter(|e| e["type"] == "WorkerAssigned") {
            *assignments.entry(assigned["data"]["reason"].to_string()).or_default() += 1;
        }
    }

    let most = peak_concurrency(&spans);
    assert!(most <= max_concurrent, "{most} updates ran at a time");
    assert!(killed > 0, "{killed} killed, {terminated} terminated");
    assert!(terminated > 0, "{killed} killed, {terminated} terminated");
    assert!(assignments.keys().any(|reason| reason != "\"admitted\""), "nothing was taken over: {assignments:?}");

    println!(
        "{clusters} clusters, at most {most} at a time, seed {seed}: {:.0} s, {killed} killed, {terminated} terminated, assignments {assignments:?}",
        started.elapsed().as_secs_f64()
    );
}

//! Three worker processes update several simulated clusters that share one event store. Workers receive SIGKILL or
//! SIGTERM at seeded random times and are restarted, until every update has ended.
//!
//! The default is two clusters. Set `ESDB_ROLLOUT_FLEET_CLUSTERS=20` for a large fleet, and `ESDB_ROLLOUT_FLEET_SEED`
//! for a different schedule.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use esdb_rollout::sim::world::Random;
use serde_json::Value;
use tempfile::TempDir;

use crate::processes::invariants::{assert_completed, is_end};
use crate::processes::stage::{Process, net};

const WORKERS: usize = 3;

fn from_environment(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} must be a number, it is {text:?}")),
        Err(_) => default,
    }
}

#[expect(clippy::disallowed_methods, reason = "the processes under test run in real time")]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}

struct Fleet {
    dir: TempDir,
    clusters: usize,
    _sims: Vec<Process>,
}

impl Fleet {
    /// Starts one `sim` per cluster. The first cluster is the event store, and is updated too.
    fn new(clusters: usize, seed: u64) -> Fleet {
        let dir = tempfile::tempdir().unwrap();
        let mut sims = Vec::new();
        for n in 0..clusters {
            let net = net();
            let sim = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"))
                .args(["sim", "--seed", &(seed * 100 + n as u64).to_string(), "--speed", "20", "--port", "2178"])
                .args(["--replicas", if n % 2 == 0 { "0" } else { "1" }])
                .args(["--base-ip", &format!("{net}.1"), "--ec2-ip", &format!("{net}.100"), "--ec2-port", "4578"])
                .arg("--write-config")
                .arg(dir.path().join(format!("sim-{n}.toml")))
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(File::create(dir.path().join(format!("sim-{n}.log"))).unwrap())
                .spawn()
                .unwrap();
            sims.push(Process(sim));
        }
        let fleet = Fleet { dir, clusters, _sims: sims };
        for _ in 0..600 {
            if fleet.configure() && fleet.run(&["init"]).is_ok() {
                return fleet;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("the simulated clusters did not start: {}", fleet.log("sim-0.log"));
    }

    /// The limit on concurrent updates.
    fn max_concurrent(&self) -> usize {
        self.clusters.min(6)
    }

    /// Merges the simulators' configurations, giving each cluster a unique name. Returns false if one is not ready.
    fn configure(&self) -> bool {
        let mut text = String::new();
        for n in 0..self.clusters {
            let Ok(one) = std::fs::read_to_string(self.dir.path().join(format!("sim-{n}.toml"))) else { return false };
            let Some((store, cluster)) = one.split_once("[clusters.sim]") else { return false };
            if n == 0 {
                text.push_str(store);
                text.push_str(&format!("max_concurrent_updates = {}\n", self.max_concurrent()));
            }
            text.push_str(&format!("[clusters.sim-{n}]{cluster}\n"));
        }
        std::fs::write(self.dir.path().join("fleet.toml"), text).is_ok()
    }

    fn log(&self, name: &str) -> String {
        let text = std::fs::read_to_string(self.dir.path().join(name)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }

    fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"));
        let file: PathBuf = self.dir.path().join("fleet.toml");
        command.env("ESDB_ROLLOUT_CONFIG", file).env_remove("RUST_LOG").stdin(Stdio::null());
        command.env("AWS_ACCESS_KEY_ID", "simulated").env("AWS_SECRET_ACCESS_KEY", "simulated");
        command
    }

    fn run(&self, line: &[&str]) -> Result<String, String> {
        let output = self.command().args(line).output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        if output.status.success() { Ok(stdout) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    fn worker(&self, number: usize, generation: usize) -> Process {
        let log = File::create(self.dir.path().join(format!("worker-{number}-{generation}.log"))).unwrap();
        let mut command = self.command();
        command.args(["worker", "--name", &format!("w{number}"), "--max-concurrent-updates", "3"]);
        Process(command.stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    fn start(&self, cluster: usize) -> String {
        let name = format!("sim-{cluster}");
        let line = ["start", "--cluster", &name, "--target-type", "m6i.xlarge"];
        let id = (0..20).find_map(|_| self.run(&line).ok()).expect("the event store accepts the request");
        id.trim().to_owned()
    }

    fn history(&self, update: &str) -> Vec<Value> {
        // The event store is one of the clusters being updated, so a read can fail during an election.
        let lines = (0..20).find_map(|_| self.run(&["history", update, "--output", "json"]).ok());
        lines.expect("a history").lines().map(|l| serde_json::from_str(l).unwrap()).collect()
    }
}

/// The number of the worker that holds the update's lease.
fn holder(history: &[Value]) -> Option<usize> {
    let assigned = history.iter().rev().find(|e| e["type"] == "WorkerAssigned")?;
    assigned["data"]["worker"].as_str()?.strip_prefix('w')?.parse().ok()
}

#[test]
fn every_update_of_a_fleet_survives_random_worker_kills_and_restarts() {
    let clusters = from_environment("ESDB_ROLLOUT_FLEET_CLUSTERS", 2) as usize;
    let seed = from_environment("ESDB_ROLLOUT_FLEET_SEED", 1);
    let mut random = Random::named(seed, "fleet");
    let fleet = Fleet::new(clusters, seed);
    let started = now();
    let mut workers: Vec<(Process, usize)> = (0..WORKERS).map(|n| (fleet.worker(n, 0), 0)).collect();
    let updates: Vec<String> = (0..clusters).map(|n| fleet.start(n)).collect();
    let mut open: Vec<&String> = updates.iter().collect();
    // Two updates take long enough for two disruptions. A larger fleet gets three disruptions per cluster.
    let mut disruptions = if clusters <= 2 { 2 } else { 3 * clusters as u64 };
    let gap = |random: &mut Random| random.millis(6_000, 20_000);
    let mut next = gap(&mut random);
    let (mut killed, mut terminated) = (0, 0);
    let limit = Duration::from_secs(180 + 120 * clusters as u64);
    while !open.is_empty() {
        std::thread::sleep(Duration::from_millis(500));
        for (n, (process, generation)) in workers.iter_mut().enumerate() {
            if let Some(status) = process.0.try_wait().unwrap() {
                panic!("w{n} exited unexpectedly: {status}\n{}", fleet.log(&format!("worker-{n}-{generation}.log")));
            }
        }
        if started.elapsed() >= next && disruptions > 0 {
            disruptions -= 1;
            // Usually pick the lease holder of the first active update.
            let holder = open.iter().find_map(|update| holder(&fleet.history(update)));
            let any = random.below(WORKERS as u64) as usize;
            let n = holder.filter(|_| killed + terminated < 2 || random.percent(70)).unwrap_or(any);
            let (process, generation) = &mut workers[n];
            // The first disruption is SIGTERM, the second is SIGKILL, and the rest are random.
            if killed + terminated == 1 || killed + terminated > 1 && random.percent(60) {
                killed += 1;
                process.0.kill().unwrap();
            } else {
                terminated += 1;
                let signalled = Command::new("kill").args(["-TERM", &process.0.id().to_string()]).status().unwrap();
                assert!(signalled.success());
            }
            let status = process.0.wait().unwrap();
            println!("{:>6.1} s: w{n} exited: {status}", started.elapsed().as_secs_f64());
            *generation += 1;
            *process = fleet.worker(n, *generation);
            next = started.elapsed() + gap(&mut random);
        }
        open.retain(|update| !fleet.history(update).iter().any(is_end));
        if started.elapsed() > limit {
            let logs: Vec<String> = workers
                .iter()
                .enumerate()
                .map(|(n, (_, generation))| fleet.log(&format!("worker-{n}-{generation}.log")))
                .collect();
            panic!("{open:?} have not ended after {limit:?}\n{}", logs.join("\n\n"));
        }
    }
    let mut assignments: BTreeMap<String, usize> = BTreeMap::new();
    let mut spans: Vec<(jiff::Timestamp, jiff::Timestamp)> = Vec::new();
    for update in &updates {
        let history = fleet.history(update);
        assert_completed(&history);
        let at = |event: Option<&Value>| event.unwrap()["at"].as_str().unwrap().parse().unwrap();
        spans
            .push((at(history.iter().find(|e| e["type"] == "WorkerAssigned")), at(history.iter().find(|e| is_end(e)))));
        for assigned in history.iter().filter(|e| e["type"] == "WorkerAssigned") {
            *assignments.entry(assigned["data"]["reason"].to_string()).or_default() += 1;
        }
    }
    let concurrent =
        |(started, _): &(jiff::Timestamp, _)| spans.iter().filter(|(b, e)| b <= started && started < e).count();
    let most = spans.iter().map(concurrent).max().unwrap();
    assert!(most <= fleet.max_concurrent(), "{most} updates ran at a time");
    assert!(killed > 0 && terminated > 0, "{killed} killed, {terminated} terminated");
    assert!(assignments.keys().any(|reason| reason != "\"admitted\""), "nothing was taken over: {assignments:?}");
    println!(
        "{clusters} clusters, at most {most} at a time, seed {seed}: {:.0} s, {killed} killed, {terminated} terminated, assignments {assignments:?}",
        started.elapsed().as_secs_f64()
    );
}

//! The harness for tests with separate processes.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

/// Returns the first three octets of a loopback subnet that differs between tests and between test runs.
pub fn net() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("127.{}.{}", 1 + std::process::id() % 200, NEXT.fetch_add(1, Ordering::Relaxed) % 256)
}

/// A child process that is killed on drop.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A `sim` process, with helpers that run commands and workers against it.
pub struct Stage {
    /// The first node's address. The other nodes have the following addresses, and EC2 has `.100`.
    pub first: String,
    pub dir: TempDir,
    _sim: Process,
}

impl Stage {
    pub fn new() -> Stage {
        Stage::with(&["--speed", "20"])
    }

    pub fn with(sim_args: &[&str]) -> Stage {
        let net = net();
        let first = format!("{net}.1");
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sim.toml");
        let log = std::fs::File::create(dir.path().join("sim.log")).unwrap();
        let sim = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"))
            .args(["sim", "--seed", "5", "--port", "2177", "--base-ip", &first])
            .args(sim_args)
            .args([
                "--enable-atom-pub-over-http",
                "--ec2-ip",
                &format!("{net}.100"),
                "--ec2-port",
                "4577",
                "--write-config",
            ])
            .arg(&file)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        let stage = Stage { first, dir, _sim: Process(sim) };
        for _ in 0..300 {
            if stage.file().exists() && stage.try_run(&["init"]).is_ok() {
                return stage;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("the simulated cluster did not start: {}", stage.log("sim.log"));
    }

    pub fn file(&self) -> PathBuf {
        self.dir.path().join("sim.toml")
    }

    pub fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"));
        command.env("ESDB_ROLLOUT_CONFIG", self.file()).env_remove("RUST_LOG").stdin(Stdio::null());
        command.env("AWS_ACCESS_KEY_ID", "simulated").env("AWS_SECRET_ACCESS_KEY", "simulated");
        command
    }

    pub fn try_run(&self, line: &[&str]) -> Result<String, String> {
        let output = self.command().args(line).output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        if output.status.success() { Ok(stdout) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    pub fn worker(&self, number: usize) -> Process {
        let log = std::fs::File::create(self.dir.path().join(format!("worker-{number}.log"))).unwrap();
        Process(self.command().args(["worker", "--name", "w1"]).stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    pub fn history(&self, update: &str) -> Vec<Value> {
        // The event store is the cluster being updated, so a read can fail during an election.
        let lines = (0..20).find_map(|_| self.try_run(&["history", update, "--output", "json"]).ok());
        lines.expect("a history").lines().map(|l| serde_json::from_str(l).unwrap()).collect()
    }

    #[expect(clippy::disallowed_methods, reason = "the processes under test run in real time")]
    pub fn until(&self, worker: &mut Process, number: usize, update: &str, fact: &str, times: usize) {
        // A takeover takes 35 s, resolving a call with an unknown outcome takes 45 s, and a node update takes 10 s.
        let limit = std::time::Instant::now() + Duration::from_secs(240);
        while std::time::Instant::now() < limit {
            if let Some(status) = worker.0.try_wait().unwrap() {
                panic!("the worker exited unexpectedly: {status}\n{}", self.log(&format!("worker-{number}.log")));
            }
            if self.history(update).iter().filter(|e| e["type"] == fact).count() >= times {
                return;
            }
            std::thread::sleep(Duration::from_millis(150));
        }
        let types: Vec<Value> = self.history(update).into_iter().map(|mut e| e["type"].take()).collect();
        panic!("{fact} was not recorded\n{types:?}\n{}", self.log(&format!("worker-{number}.log")));
    }
}

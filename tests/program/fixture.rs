//! The fixture of every test that starts a process: a temporary home directory, an isolated environment, and optionally
//! a simulated cluster.
//!
//! [`process`] runs the commands, and [`exit`] names their exit codes. The cluster is either a process ([`simulator`]),
//! or is served by the test's own process, so that the test can inspect and change it ([`cluster`]).

pub mod cluster;
pub mod exit;
pub mod process;
#[cfg(target_os = "linux")]
pub mod screen;
pub mod simulator;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use reqwest::Client;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use self::process::Process;
use crate::support::{Cluster, PATIENCE};

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_esdb-rollout");
pub const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");
/// The configuration file that the program finds in its working directory.
pub const FILE: &str = "esdb-rollout.toml";
pub const PORT: u16 = 2177;
pub const EC2_PORT: u16 = 4577;
pub const AWS_KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "simulated"), ("AWS_SECRET_ACCESS_KEY", "simulated")];
pub const PLAN: [&str; 3] = ["plan", "--target-type", "m6i.xlarge"];

/// The number of lines that a failing test prints from the end of each log.
const SHOWN_LINES: usize = 200;

/// Dropping it stops its servers and removes its files. If the test is failing, it first prints the processes' output.
pub struct Fixture {
    /// The first three octets of a loopback subnet that differs between fixtures and between test runs.
    pub net: String,
    /// The time limit of one command.
    pub timeout_seconds: u64,
    /// The processes that run as long as the fixture exists.
    pub servers: Vec<Process>,
    cluster: Option<Cluster>,
    pub http: LazyLock<Client>,
    /// Runs the servers in this process. An async test must use its own runtime instead.
    pub runtime: LazyLock<Runtime>,
    environment: BTreeMap<String, String>,
    /// The output of the finished commands.
    transcript: Mutex<String>,
    home: TempDir,
    scratch: TempDir,
}

impl Fixture {
    /// An empty home directory, without a cluster or AWS settings. Only `PATH` is inherited, with the program first.
    pub fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);

        let service = "/etc/esdb-rollout/esdb-rollout.toml";
        assert!(
            fs::File::open(service).is_err(),
            "run the tests as a user who cannot read {service}: they would use it"
        );

        let home = tempfile::tempdir().unwrap();
        let path = format!("{}:{}", Path::new(PROGRAM).parent().unwrap().display(), std::env::var("PATH").unwrap());
        let environment =
            [("HOME", home.path().to_str().unwrap()), ("PATH", &path), ("AWS_EC2_METADATA_DISABLED", "true")];

        Self {
            net: format!("127.{}.{}", 1 + std::process::id() % 200, NEXT.fetch_add(1, Ordering::Relaxed) % 256),
            timeout_seconds: 600,
            servers: Vec::new(),
            cluster: None,
            http: LazyLock::new(|| Client::builder().no_proxy().timeout(PATIENCE).build().unwrap()),
            runtime: LazyLock::new(|| Runtime::new().unwrap()),
            environment: environment.map(|(name, value)| (name.into(), value.into())).into(),
            transcript: Mutex::default(),
            home,
            scratch: tempfile::tempdir().unwrap(),
        }
    }

    /// Sets variables for all later commands.
    pub fn set_env(&mut self, variables: impl IntoIterator<Item = (&'static str, impl Into<String>)>) {
        self.environment.extend(variables.into_iter().map(|(name, value)| (name.into(), value.into())));
    }

    /// Sets AWS keys and a region, and directs every AWS service to [`Self::ec2`].
    pub fn set_aws_env(&mut self) {
        self.set_env(AWS_KEYS);
        self.set_env([("AWS_REGION", "eu-west-1"), ("AWS_ENDPOINT_URL", &self.ec2())]);
    }

    /// The address in the fixture's subnet of the node with this number, from 1.
    pub fn node(&self, number: usize) -> String {
        format!("{}.{number}:{PORT}", self.net)
    }

    /// The URL of the simulated EC2.
    pub fn ec2(&self) -> String {
        match &self.cluster {
            Some(cluster) => format!("http://{}", cluster.wire.ec2_endpoint().unwrap()),
            None => format!("http://{}.100:{EC2_PORT}", self.net),
        }
    }

    /// Resolves a path against the home directory, which is also the commands' working directory.
    pub fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    /// A path outside the home directory, among the logs and the simulator's files.
    pub fn scratch(&self, name: &str) -> String {
        self.scratch.path().join(name).display().to_string()
    }

    pub fn exists(&self, name: &str) -> bool {
        fs::exists(self.path(name)).unwrap()
    }

    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.path(name), contents).expect(name);
    }

    pub fn extend_config(&self, sections: &str) {
        self.write(FILE, self.read(FILE) + sections);
    }

    /// Everything that the processes have printed, by the name of its log.
    pub fn logs(&self) -> BTreeMap<String, String> {
        let files = fs::read_dir(&self.scratch).into_iter().flatten().flatten();
        let names = files.map(|file| file.file_name().display().to_string()).filter(|name| name.ends_with(".log"));
        let logs = names.map(|name| (name.clone(), read_log(&self.scratch(&name))));
        logs.chain([("finished commands".into(), self.transcript.lock().unwrap().clone())]).collect()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (name, text) in self.logs() {
                let lines: Vec<&str> = text.lines().collect();
                eprintln!("--- {name} ---\n{}", lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n"));
            }
        }
    }
}

/// Reads a file that a process may not have created yet, or may still be writing.
pub fn read_log(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[expect(clippy::disallowed_methods, reason = "the processes under test run in real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Polls until `find` returns a value. The interval grows with the wait, so that a short wait ends promptly.
#[track_caller]
pub fn wait_for<T>(what: &str, seconds: u64, mut find: impl FnMut() -> Option<T>) -> T {
    let started = now();
    loop {
        if let Some(value) = find() {
            return value;
        }
        assert!(started.elapsed().as_secs() < seconds, "not within {seconds} s: {what}");
        std::thread::sleep((started.elapsed() / 20).clamp(Duration::from_millis(2), Duration::from_millis(100)));
    }
}

#[track_caller]
pub fn wait_until(what: &str, seconds: u64, mut condition: impl FnMut() -> bool) {
    wait_for(what, seconds, || condition().then_some(()));
}

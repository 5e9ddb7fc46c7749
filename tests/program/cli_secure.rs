//! The commands against `sim --tls`: setup by an admin, refusal of a user without permissions, and no leaked passwords.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::processes::stage::{Process, net};

struct Fixture {
    dir: TempDir,
    /// The output of every command, which is searched for leaked passwords.
    printed: String,
    _sim: Process,
}

impl Fixture {
    fn new() -> Fixture {
        let net = net();
        let dir = tempfile::tempdir().unwrap();
        let log = std::fs::File::create(dir.path().join("sim.log")).unwrap();
        let path = |name: &str| dir.path().join(name);
        let sim = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"))
            .args(["sim", "--seed", "6", "--speed", "50", "--port", "2178", "--base-ip", &format!("{net}.1"), "--tls"])
            .args(["--ec2-ip", &format!("{net}.100"), "--ec2-port", "4578"])
            .arg("--tls-folder")
            .arg(path("tls"))
            .arg("--write-config")
            .arg(path("sim.toml"))
            .stdin(Stdio::null())
            .stdout(std::fs::File::create(path("sim.out")).unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let mut fixture = Fixture { dir, printed: String::new(), _sim: Process(sim) };
        for _ in 0..300 {
            // `list` succeeds as soon as there is a leader, because any user can read a stream that does not exist.
            if fixture.path("sim.toml").exists() && fixture.run(&["list"]).0 == 0 {
                return fixture;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("the simulated cluster did not start: {} {}", fixture.text("sim.log"), fixture.printed);
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Waits until the log file contains `what`.
    fn wait_for_log(&self, log: &str, what: &str) {
        for _ in 0..300 {
            if self.text(log).contains(what) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("not logged: {what}\n{}", self.text(log));
    }

    fn command(&self, config: &Path) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"));
        command.env("ESDB_ROLLOUT_CONFIG", config).env_remove("RUST_LOG").stdin(Stdio::null());
        command.env("AWS_ACCESS_KEY_ID", "simulated").env("AWS_SECRET_ACCESS_KEY", "simulated");
        command
    }

    /// Runs a command, and returns its exit code, stdout and stderr.
    fn run(&mut self, line: &[&str]) -> (i32, String, String) {
        let output = self.command(&self.path("sim.toml")).args(line).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
        self.printed.push_str(&stdout);
        self.printed.push_str(&stderr);
        (output.status.code().unwrap_or(-1), stdout, stderr)
    }

    /// Writes a configuration that uses other credentials for the cluster, and returns its path.
    fn config_as(&self, credentials: &Path) -> PathBuf {
        let text = self.text("sim.toml");
        let (store, cluster) = text.split_once("[clusters.").unwrap();
        let ours = self.path("tls").canonicalize().unwrap().join("sim-worker.cred");
        let changed = cluster.replace(&ours.display().to_string(), &credentials.display().to_string());
        assert_ne!(changed, cluster);
        let path = credentials.with_extension("toml");
        std::fs::write(&path, format!("{store}[clusters.{changed}")).unwrap();
        path
    }
}

#[test]
fn missing_permissions_are_reported_and_no_node_is_stopped() {
    let mut fixture = Fixture::new();
    let passwords: Vec<String> = ["admin", "ops", "worker", "app"]
        .iter()
        .map(|user| fixture.text(&format!("tls/sim-{user}.cred")).trim_end().split_once(':').unwrap().1.to_owned())
        .collect();
    assert!(passwords.iter().all(|p| p.len() >= 32), "the passwords are random");
    let admin = fixture.path("tls/sim-admin.cred").display().to_string();

    // The worker's user cannot read $all until an admin grants it.
    let (code, _, stderr) = fixture.run(&["init"]);
    assert!(code == 1 && stderr.contains("--worker-user"), "{code} {stderr}");
    let mut early = fixture.command(&fixture.path("sim.toml"));
    early.args(["worker", "--name", "w0", "--from-beginning"]).stdout(Stdio::null());
    let early = Process(early.stderr(std::fs::File::create(fixture.path("early")).unwrap()).spawn().unwrap());
    fixture.wait_for_log("early", "waiting for the event store");
    let (code, _, stderr) = fixture.run(&["init", "--worker-user", "worker"]);
    assert!(code == 1 && stderr.contains("--credentials-file"), "{code} {stderr}");
    let (code, _, stderr) = fixture.run(&["init", "--worker-user", "$ops", "--credentials-file", &admin]);
    assert!(code == 2 && stderr.contains("login name"), "{code} {stderr}");
    let (code, _, stderr) = fixture.run(&["init", "--worker-user", "nobody", "--credentials-file", &admin]);
    assert!(code == 3 && stderr.contains("no user nobody"), "{code} {stderr}");
    let let_read = ["init", "--worker-user", "worker", "--credentials-file", &admin];
    let (code, stdout, stderr) = fixture.run(&[&let_read[..], &["--dry-run"]].concat());
    assert!(code == 0 && stdout.contains("Would add user worker to the readers of $all"), "{stdout}{stderr}");
    let (code, stdout, stderr) = fixture.run(&let_read);
    assert!(code == 0 && stdout.contains("User worker can now read $all"), "{stdout}{stderr}");
    let (code, stdout, stderr) = fixture.run(&let_read);
    assert!(code == 0 && stdout.contains("already"), "{stdout}{stderr}");
    fixture.wait_for_log("early", "worker started");
    drop(early);
    let (code, stdout, stderr) = fixture.run(&["init"]);
    assert!(code == 0 && stdout.contains("is already initialised"), "{stdout}{stderr}");

    // A user outside $ops and a wrong password are both refused before any node is touched.
    let wrong = fixture.path("tls/wrong.cred");
    std::fs::write(&wrong, "worker:Wr0ng-secret\n").unwrap();
    for (credentials, why) in [
        (fixture.path("tls/sim-app.cred"), "user `app` lacks permission"),
        (wrong, "wrong user name or password for `worker`"),
    ] {
        let config = fixture.config_as(&credentials);
        let name = credentials.file_stem().unwrap().to_str().unwrap().to_owned();
        let log = std::fs::File::create(fixture.path(&name)).unwrap();
        let mut command = fixture.command(&config);
        let worker =
            command.args(["worker", "--name", &name]).env("RUST_LOG", "debug").stderr(log).stdout(Stdio::null());
        let worker = Process(worker.spawn().unwrap());
        let (code, stdout, stderr) =
            fixture.run(&["start", "--cluster", "sim", "--target-type", "m6i.xlarge", "--wait", "--timeout", "90s"]);
        assert_eq!(code, 3, "{stdout}{stderr}{}", fixture.text(&name));
        let (code, listed, _) = fixture.run(&["list", "--output", "json"]);
        assert_eq!(code, 0);
        let newest: Value = serde_json::from_str(listed.lines().next().unwrap()).unwrap();
        let update = newest["update"].as_str().unwrap_or_else(|| panic!("{newest}"));
        let (code, history, _) = fixture.run(&["history", update, "--output", "json"]);
        assert_eq!(code, 0);
        assert!(history.contains("nodeUserDenied") && history.contains(why), "{history}");
        assert!(!history.contains("InstanceStopRequested"), "nothing was stopped: {history}");
        drop(worker);
        let log = fixture.text(&name);
        fixture.printed.push_str(&log);
    }
    fixture.printed.push_str(&(fixture.text("sim.out") + &fixture.text("sim.log")));
    for secret in passwords.iter().map(String::as_str).chain(["Wr0ng-secret"]) {
        assert!(!fixture.printed.contains(secret), "a password was printed");
    }
}

//! The README's three commands in an empty directory, and `apply` under real signals. `tests/world/apply.rs` covers
//! the interruptions that take minutes, in virtual time.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use esdb_rollout::esdb::{Credentials, EventStoreLog, StoreConfig};
use esdb_rollout::ports::{EventLog, StoredEvent};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::processes::stage::{Process, net};

const README: &str = include_str!("../../README.md");
const RESIZE: [&str; 3] = ["apply", "--target-type", "m6i.xlarge"];

/// A simulated cluster of three voters, and a user's empty directory and AWS environment.
struct Laptop {
    net: String,
    home: TempDir,
    /// The simulator's files, and the output of background commands.
    scratch: TempDir,
    _sim: Process,
}

impl Laptop {
    fn new(is_secure: bool) -> Self {
        Self::with_options(if is_secure { &["--tls", "--tls-folder", "tls"] } else { &[] })
    }

    /// Starts the simulator with these additional options.
    fn with_options(options: &[&str]) -> Self {
        let (net, home, scratch) = (net(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut sim = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"));
        sim.args(["sim", "--seed", "5", "--speed", "15", "--replicas", "0", "--port", "2179", "--ec2-port", "4579"]);
        sim.args(["--base-ip", &format!("{net}.1"), "--ec2-ip", &format!("{net}.100")]);
        sim.args(["--write-config", "sim.toml"]).args(options).current_dir(scratch.path());
        let sim = Process(sim.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let laptop = Self { net, home, scratch, _sim: sim };
        laptop.until("the simulator", || laptop.run(&["list", "--config", &laptop.path("sim.toml")], "").0 == 0);
        laptop
    }

    /// Like [`Self::new`], with the simulator's own configuration in the user's directory.
    fn configured() -> Self {
        let laptop = Self::new(false);
        fs::copy(laptop.path("sim.toml"), laptop.home.path().join("esdb-rollout.toml")).unwrap();
        laptop
    }

    fn path(&self, name: &str) -> String {
        self.scratch.path().join(name).display().to_string()
    }

    /// The text of a scratch file, which may not exist.
    fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(name)).unwrap_or_default()).into_owned()
    }

    fn command(&self, line: &[&str]) -> Command {
        let mut command = self.command_of(env!("CARGO_BIN_EXE_esdb-rollout"));
        command.args(line);
        command
    }

    fn command_of(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.home.path()).env_clear().stdin(Stdio::null());
        command.env("HOME", self.scratch.path()).env("AWS_EC2_METADATA_DISABLED", "true");
        command.env("AWS_ACCESS_KEY_ID", "simulated").env("AWS_SECRET_ACCESS_KEY", "simulated");
        command.env("AWS_REGION", "eu-west-1").env("AWS_ENDPOINT_URL", format!("http://{}.100:4579", self.net));
        command
    }

    /// Runs a command with this input, and returns its exit code, and its stdout followed by its stderr.
    fn run(&self, line: &[&str], input: &str) -> (i32, String) {
        finish(&mut self.command(line), input)
    }

    /// Starts `apply --yes`, and returns once it has stopped a voter.
    fn stops_a_voter(&self, output: impl Fn() -> Stdio) -> Process {
        let process = Process(self.command(&RESIZE).arg("--yes").stdout(output()).stderr(output()).spawn().unwrap());
        self.until("a stopped voter", || self.count("instanceState", "running") < 3);
        process
    }

    fn log(&self) -> Stdio {
        File::options().create(true).append(true).open(self.path("apply.log")).unwrap().into()
    }

    /// EC2's description of all instances.
    fn instances(&self) -> String {
        let request = reqwest::Client::new().post(format!("http://{}.100:4579", self.net));
        let request = request.form(&[("Action", "DescribeInstances"), ("Version", "2016-11-15")]);
        let response = Runtime::new().unwrap().block_on(async { request.send().await?.text().await }).unwrap();
        response.split_once("<reservationSet>").expect("a description").1.to_owned()
    }

    /// The number of instances whose `element` contains `text`.
    fn count(&self, element: &str, text: &str) -> usize {
        let (instances, start, end) = (self.instances(), format!("<{element}>"), format!("</{element}>"));
        let contents = instances.split(&start).skip(1).filter_map(|after| after.split(&end).next());
        contents.filter(|content| content.contains(text)).count()
    }

    /// Asserts that every instance runs, that `resized` have the new type, and that only those were stopped, once each.
    fn assert_running(&self, resized: usize) {
        let (_, history) = self.run(&["history", "--output", "json"], "");
        let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let stops = events.filter(|event| event["type"] == "InstanceStopRequested").count();
        let found = (self.count("instanceState", "running"), self.count("instanceType", "m6i.xlarge"), stops);
        assert_eq!(found, (3, resized, resized), "{}", fs::read_to_string(self.path("apply.log")).unwrap_or(history));
        assert!(!self.instances().contains("esdb-rollout:update"), "no fencing tag is left");
    }

    /// The stream and revision of every event, including metadata and ACLs, but not the simulator's own load.
    fn events(&self) -> Vec<String> {
        let admin = fs::read_to_string(self.path("tls/sim-admin.cred")).ok();
        let login = admin.as_deref().and_then(|line| line.trim_end().split_once(':'));
        let config = StoreConfig {
            connection: format!("esdb+discover://{}.1:2179?tls={}", self.net, admin.is_some()),
            ca_file: admin.as_ref().map(|_| self.path("tls/sim-ca.pem").into()),
            credentials: login.map(|(user, password)| Credentials::new(user.to_owned(), password.to_owned())),
            connection_name: "test".into(),
        };
        let runtime = Runtime::new().unwrap();
        let log = runtime.block_on(async { EventStoreLog::new(config).unwrap() });
        // On a busy machine, a read can time out and return only the newest events.
        let reads = (0..20).filter_map(|_| runtime.block_on(log.read_back(&[""], 100_000, 100_000)).ok());
        let is_complete = |events: &Vec<StoredEvent>| events.iter().any(|e| is_load(e) && e.revision.0 == 0);
        let events = reads.map(|(events, _)| events).find(is_complete).expect("the whole log is read");
        events.iter().filter(|event| !is_load(event)).map(|e| format!("{}@{}", e.stream, e.revision)).collect()
    }

    fn exit_code(&self, process: &mut Process) -> Option<i32> {
        self.until("the exit", || process.0.try_wait().unwrap().is_some());
        process.0.wait().unwrap().code()
    }

    fn until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        for _ in 0..1800 {
            if holds() {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("timed out waiting for {what}\n{}", self.read("apply.log"));
    }
}

fn is_load(event: &StoredEvent) -> bool {
    event.stream.as_str().starts_with("load-")
}

fn finish(command: &mut Command, input: &str) -> (i32, String) {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    (output.status.code().unwrap_or(-1), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn signal(process: &Process, name: &str) {
    send_signal(&process.0.id().to_string(), name);
}

fn send_signal(pid: &str, name: &str) {
    assert!(Command::new("sh").args(["-c", &format!("kill -s {name} {pid}")]).status().unwrap().success());
}

/// The README's three commands, for a node at `address`.
fn readme_commands(address: &str) -> [Vec<&str>; 3] {
    let lines = README.lines().filter_map(|line| line.strip_prefix("esdb-rollout ")).take(3);
    let word = |word: &'static str| if word.contains("example.com") { address } else { word };
    let commands = lines.map(|line| line.split('#').next().unwrap().split_whitespace().map(word).collect());
    let commands: [Vec<&str>; 3] = commands.collect::<Vec<_>>().try_into().unwrap();
    assert_eq!(commands.each_ref().map(|command| command[0]), ["setup", "plan", "apply"]);
    commands
}

fn follow_the_readme(is_secure: bool) {
    let laptop = Laptop::new(is_secure);
    let [ca, admin, worker] = ["tls/sim-ca.pem", "tls/sim-admin.cred", "tls/sim-worker.cred"].map(|f| laptop.path(f));
    let answers: &[&str] = if is_secure { &["--ca-file", &ca, "--credentials-file", &worker] } else { &[] };
    let address = format!("{}.1:2179", laptop.net);
    let [setup, plan, apply] = readme_commands(&address);
    let before = (laptop.events(), laptop.instances());

    let grant = "esdb-rollout init --worker-user worker ";
    let (code, output) = laptop.run(&[&setup[..], answers].concat(), "");
    assert_eq!((code, output.contains(grant)), (0, is_secure), "{output}");
    let (code, output) = laptop.run(&plan, "");
    assert_eq!((code, output.contains(grant)), (if is_secure { 3 } else { 0 }, is_secure), "{output}");
    assert_eq!(output.starts_with("READY"), !is_secure, "{output}");
    assert_eq!((laptop.events(), laptop.instances()), before, "setup and plan write nothing");

    if is_secure {
        let (code, output) = laptop.run(&apply, "");
        assert!(code == 1 && output.contains(grant) && output.contains("$all"), "{output}");
        assert!(!output.contains("READY") && !output.contains("password is wrong"), "{output}");
        assert_eq!(laptop.events(), before.0, "apply changes no ACL");
        assert_eq!(laptop.run(&["init", "--worker-user", "worker", "--credentials-file", &admin], "").0, 0);
    }
    let (code, output) = if is_secure { laptop.run(&plan, "") } else { (code, output) };
    assert!(code == 0 && output.contains("esdb-3") && output.contains(" apply --target-type"), "{output}");
    let (code, output) = laptop.run(&apply, "yes\n");
    assert!(code == 0 && output.contains("nothing starts a stopped node"), "{output}");
    assert!(!output.contains("AWS credentials"), "a long-term key does not expire: {output}");
    assert_ne!(laptop.events(), before.0);
    laptop.assert_running(3);
}

#[test]
fn the_readme_resizes_a_plain_cluster() {
    follow_the_readme(false);
}

#[test]
fn the_readme_resizes_a_cluster_with_tls_and_users() {
    follow_the_readme(true);
}

#[test]
fn a_member_of_a_group_is_resized_and_the_output_ends_with_the_drift() {
    let laptop = Laptop::with_options(&["--auto-scaling-group"]);
    let mut apply = laptop.command(&RESIZE);
    let output = apply.args(["--nodes", "esdb-2", "--yes", "--config", &laptop.path("sim.toml")]).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let last: Vec<&str> = stdout.lines().skip_while(|line| !line.starts_with("DRIFT: ")).collect();
    assert!(output.status.success() && last.len() == 4, "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(last[2].starts_with("  esdb-2 ") && last[2].ends_with("m6i.xlarge, was m6i.large"), "{stdout}");
    assert_eq!((laptop.count("instanceState", "running"), laptop.count("instanceType", "m6i.xlarge")), (3, 1));
}

#[test]
fn nothing_is_written_without_a_confirmation() {
    let laptop = Laptop::configured();
    let before = laptop.events();
    let (code, output) = laptop.run(&["plan", "--target-type", "m6i.xlarge"], "");
    assert!(code == 3 && output.contains("\nSTEP  NODE "), "a missing standing worker refuses the plan: {output}");
    let soon = "1970-01-01T00:01:00Z";
    let mut expiring = laptop.command(&RESIZE);
    let (code, output) = finish(expiring.env("AWS_SESSION_TOKEN", "t").env("AWS_CREDENTIAL_EXPIRATION", soon), "no\n");
    assert!(code == 3 && output.contains("the AWS credentials expire at Thu 1 Jan 1970 00:01"), "{output}");
    let (code, output) = laptop.run(&RESIZE, "");
    assert!(code == 2 && output.contains("--yes"), "{output}");
    let recover = laptop.command(&["apply", "--recover", "--output", "json"]).output().unwrap();
    let status: Value = serde_json::from_slice(&recover.stdout).expect("one object");
    assert_eq!((recover.status.code(), status["members"].as_array().map(Vec::len)), (Some(0), Some(3)), "{status}");
    assert_eq!(laptop.events(), before);
}

#[test]
fn each_signal_brings_the_node_back_and_pauses() {
    std::thread::scope(|scope| {
        for name in ["INT", "TSTP", "HUP"] {
            scope.spawn(move || {
                let laptop = Laptop::configured();
                let mut apply = laptop.stops_a_voter(|| if name == "HUP" { Stdio::piped() } else { laptop.log() });
                // A closed terminal also fails every write.
                drop((apply.0.stdout.take(), apply.0.stderr.take()));
                signal(&apply, name);
                assert_eq!(laptop.exit_code(&mut apply), Some(130), "{name}");
                laptop.assert_running(1);
                let (log, (_, status)) = (laptop.read("apply.log"), laptop.run(&["status"], ""));
                assert!(status.contains("paused by apply"), "{name}: {status}");
                assert_eq!(log.contains("Ctrl-Z does not suspend"), name == "TSTP", "{log}");
                if name == "INT" {
                    assert!(log.contains("nothing watches"), "{log}");
                    continues_after_a_clean_exit(&laptop);
                }
            });
        }
    });
}

/// The process that paused the update has exited, and has released the lease.
fn continues_after_a_clean_exit(laptop: &Laptop) {
    // By then, a lease that was not released has expired.
    std::thread::sleep(esdb_rollout::lease::LEASE);
    let (_, status) = laptop.run(&["status"], "");
    assert!(!status.contains("lease") && !status.contains("running, paused"), "{status}");
    assert!(status.contains("Next: esdb-rollout apply --update"), "{status}");
    let (code, output) = laptop.run(&[&RESIZE[..], &["--yes", "--timeout", "6"]].concat(), "");
    assert!(code == 8 && output.contains("continuing update") && output.contains("previous process"), "{output}");
    assert!(!output.contains("UpdatePlanned") && !output.contains("holds the lease"), "{output}");
}

#[test]
fn a_terminal_gets_text_that_fits_and_no_noise() {
    let laptop = Laptop::new(false);
    assert_eq!(laptop.run(&["setup", &format!("{}.1:2179", laptop.net), "--cluster", "prod"], "").0, 0);
    let on_terminal = |no_color: &str, line: &str| {
        let mut script = laptop.command_of("script");
        let line = format!("stty cols 80 rows 40; '{}' {line}", env!("CARGO_BIN_EXE_esdb-rollout"));
        finish(script.args(["-qec", &line, "/dev/null"]).env("TERM", "xterm").env("NO_COLOR", no_color), "").1
    };
    let (code, refusal) = laptop.run(&["plan", "--from", "-"], r#"{"gates": ["eachNode"], "gates": []}"#);
    assert!(code == 2 && refusal.contains("`gates` has two values"), "{refusal}");
    let (code, piped) = laptop.run(&[&RESIZE[..], &["--yes", "--gates", "afterFirst"]].concat(), "");
    assert!(code == 7 && !piped.contains("standing worker") && !piped.contains('\x1b'), "{piped}");
    assert_eq!(piped.matches("esdb-rollout approve").count(), 1, "{piped}");
    assert!(on_terminal("", "status").contains("\x1b[36mesdb-rollout approve"));
    serde_json::from_str::<Value>(&on_terminal("", "status --output json")).unwrap();
    for command in ["status", "list", "history", "doctor", "pause"] {
        let text = on_terminal("1", command);
        let fits = |line: &str| line.chars().count() <= 80 || line.trim_start_matches('`').starts_with("esdb-rollout ");
        assert!(text.lines().all(fits) && !text.contains('\x1b') && !text.contains("no worker responded"), "{text}");
    }
}

#[test]
fn doctor_gives_one_cause_for_a_dead_member() {
    let laptop = Laptop::configured();
    let kill = reqwest::Client::new().post(format!("http://{}.1:2179/admin/shutdown", laptop.net));
    Runtime::new().unwrap().block_on(async { kill.send().await }).unwrap();
    laptop.until("gossip to report it", || laptop.run(&["doctor"], "").1.contains("as down"));
    let (_, text) = laptop.run(&["doctor"], "");
    assert!(!text.contains("VPN") && !text.contains("does not list"), "{text}");
}

#[test]
fn a_terminal_that_is_not_read_does_not_delay_a_signal() {
    let laptop = Laptop::configured();
    let mut script = laptop.command_of("script");
    let (pid, program) = (laptop.path("pid"), env!("CARGO_BIN_EXE_esdb-rollout"));
    script.args(["-qec", &format!("echo $$ >'{pid}'; exec '{program}' {} --yes", RESIZE.join(" ")), "/dev/null"]);
    script.env("TERM", "xterm").stdin(Stdio::piped()).stdout(laptop.log());
    let mut terminal = Process(script.spawn().unwrap());
    laptop.until("a stopped voter", || laptop.count("instanceState", "running") < 3);
    // Ctrl-S stops the terminal's output, so that every write blocks.
    terminal.0.stdin.as_mut().unwrap().write_all(b"\x13").unwrap();
    std::thread::sleep(Duration::from_millis(600));
    send_signal(laptop.read("pid").trim(), "TERM");
    assert_eq!(laptop.exit_code(&mut terminal), Some(130));
    laptop.assert_running(1);
    assert!(!laptop.read("apply.log").contains("interrupted by"), "the terminal was blocked");
}

#[test]
fn the_alert_about_a_failing_hook_is_sent_before_the_exit() {
    let laptop = Laptop::configured();
    let additions = format!(
        "\n[clusters.sim.hooks]\nbefore_node = \"drain\"\n[commands.drain]\ncommand = [\"/bin/false\"]\n\
         restarts = \"nothing\"\ntimeout_seconds = 5\n[[notify]]\ncommand = [\"/bin/sh\", \"-c\", \"cat >>'{}'\"]\n",
        laptop.path("alerts")
    );
    fs::write(laptop.home.path().join("esdb-rollout.toml"), laptop.read("sim.toml") + &additions).unwrap();
    let (code, output) = laptop.run(&[&RESIZE[..], &["--yes"]].concat(), "");
    assert!(code == 7 && laptop.read("alerts").contains("hookFailed"), "{output}{}", laptop.read("alerts"));
}

#[test]
fn a_forced_exit_during_a_command_does_not_call_its_node_down() {
    let laptop = Laptop::configured();
    let command = "\n[commands.wait]\ncommand = [\"/bin/sleep\", \"60\"]\nrestarts = \"nothing\"\n";
    fs::write(laptop.home.path().join("esdb-rollout.toml"), laptop.read("sim.toml") + command).unwrap();
    let mut apply = laptop.command(&["apply", "--run", "wait", "--yes"]);
    let mut apply = Process(apply.stdout(laptop.log()).stderr(laptop.log()).spawn().unwrap());
    laptop.until("the command", || laptop.read("apply.log").contains("TaskStarted"));
    laptop.until("the exit", || {
        signal(&apply, "INT");
        apply.0.try_wait().unwrap().is_some()
    });
    let log = laptop.read("apply.log");
    assert!(!log.contains("is down") && log.contains("WARNING: the command `wait` on esdb-"), "{log}");
}

#[test]
fn closed_output_does_not_disturb_the_update() {
    let laptop = Laptop::configured();
    let mut apply = laptop.stops_a_voter(Stdio::piped);
    drop((apply.0.stdout.take(), apply.0.stderr.take()));
    assert_eq!(apply.0.wait().unwrap().code(), Some(0));
    laptop.assert_running(3);
}

#[test]
fn after_a_kill_the_node_is_brought_back_before_the_question() {
    let laptop = Laptop::configured();
    drop(laptop.stops_a_voter(|| laptop.log()));
    let (code, output) = laptop.run(&RESIZE, "no\n");
    assert!(code == 3 && output.contains("Continue this update?"), "{output}");
    assert!(output.contains("lease to expire") && output.contains("this command took over"), "{output}");
    assert!(!output.contains("noWorker") && !output.contains("responding again"), "{output}");
    laptop.assert_running(1);
}

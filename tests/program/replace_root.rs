//! `replace-root.sh` with the manual's configuration and the real AWS CLI. `tests/python/root_volumes.py` is the mock
//! of EC2's tasks, and lists its faults and assumptions.

use std::fs;
use std::path::Path;
use std::time::Duration;

use esdb_rollout::sim::model::WorldConfig;
use serde_json::Value;

use crate::fixture::process::{Process, assert_outcome};
use crate::fixture::{FILE, Fixture, REPOSITORY, exit, wait_for, wait_until};
use crate::support::tools::python;
use crate::support::{VERSION, config};

const PAGE: &str = include_str!("../../docs/how-to/change-the-image.md");
const SCRIPT: &str = "packaging/upkeep/replace-root.sh";
const TAG: &str = "esdb-rollout-accepts-image";
const IMAGE: &str = "ami-0123456789abcdef0";
const APPLY: [&str; 6] = ["apply", "--run", "image", "--argument", "image=ami-0123456789abcdef0", "--yes"];
const LONG_TIMEOUT: &str = "timeout_seconds = 600";
/// It leaves time for the four calls that start a task, on a busy machine.
const SHORT_TIMEOUT: &str = "timeout_seconds = 30";
const WAIT_SECONDS: u64 = 300;

/// Three voters behind the mock.
struct Nodes {
    mock: Process,
    url: String,
    fixture: Fixture,
}

impl Nodes {
    /// Returns `None` if the AWS CLI is not installed.
    fn start(timeout: &str) -> Option<Self> {
        let python = python()?;
        let mut world = WorldConfig { replicas: 0, initial_log_bytes: 500_000_000, ..config(VERSION) };
        world.addresses.truncate(3);
        world.names.truncate(3);
        let mut fixture = Fixture::with_cluster(world);

        let script = format!("{REPOSITORY}/tests/python/root_volumes.py");
        let mock = fixture.program(&python, &[&script, &fixture.ec2()]).spawn("mock");
        let url = wait_for("the mock's URL", WAIT_SECONDS, || Some(mock.log().split_once('\n')?.0.to_owned()));

        let path = format!("{}:/usr/bin:/bin", Path::new(&python).parent().unwrap().display());
        fixture.set_env([("PATH", &*path), ("AWS_DEFAULT_REGION", "eu-west-1")]);
        // A request that ignored the cluster's `aws.endpoint` would get the simulator's `InvalidAction`.
        fixture.set_env([("AWS_ENDPOINT_URL", fixture.ec2())]);
        fs::create_dir(fixture.path(".aws")).unwrap();
        fixture.write(".aws/credentials", "[default]\naws_access_key_id = a\naws_secret_access_key = b\n");

        let cluster = fixture.read(FILE).replace(&fixture.ec2(), &url);
        let section = PAGE.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
        let section = section.replace("/usr/share/esdb-rollout", &format!("{REPOSITORY}/packaging"));
        let for_the_test =
            format!("{timeout}\nrestart_wait_seconds = 1\nenvironment = {{ PATH = '{path}', SETTLE_SECONDS = '0' }}\n");
        fixture.write(FILE, format!("standing_worker = false\n{cluster}{section}{for_the_test}"));
        Some(Self { mock, url, fixture })
    }

    fn instances(&self) -> [String; 3] {
        self.fixture.world().with(|w| [0, 1, 2].map(|n| w.instance_of(n).to_string()))
    }

    fn tag_all(&self, key: &str, value: &str) {
        self.fixture.world().with(|w| {
            let instances = [0, 1, 2].map(|n| w.instance_of(n).clone());
            w.create_tags(&instances, &[(key.to_owned(), value.to_owned())]).unwrap();
        });
    }

    fn set_fault(&self, fault: &str) {
        self.tag_all("Mock", fault);
    }

    /// The instance of each task that the mock has created.
    fn replaced(&self) -> Vec<String> {
        let log = self.mock.log();
        let tasks = log.lines().filter_map(|line| line.strip_prefix("task "));
        tasks.map(|task| task.split(' ').next().unwrap().to_owned()).collect()
    }

    #[track_caller]
    fn assert_one_task_each(&self) {
        let mut replaced = self.replaced();
        replaced.sort();
        assert_eq!(replaced, self.instances());
        assert_eq!(self.mock.log().matches(" delete=false").count(), 3);
    }

    fn allow_more_time(&self) {
        self.fixture.write(FILE, self.fixture.read(FILE).replace(SHORT_TIMEOUT, LONG_TIMEOUT));
    }

    /// Retries the failed update, and runs the new one in the background.
    fn retry(&self) -> Process {
        let update = self.fixture.run_ok(&["retry", "--yes"]);
        self.fixture.command(&["apply", "--update", update.trim(), "--yes"]).spawn("retry")
    }

    /// Ends the wait for a reboot that the script has not ruled out.
    #[track_caller]
    fn confirm_no_reboot(&self, apply: &Process) {
        apply.wait_for_log("restartNotSeen", WAIT_SECONDS);
        self.fixture.run_ok(&["retry", "--yes"]);
    }
}

/// Waits for a command's exit, checks its code and its output, and returns the output.
#[track_caller]
fn assert_ends(mut process: Process, code: i32, parts: &[&str]) -> String {
    let exit_code = process.wait(WAIT_SECONDS).unwrap();
    assert_outcome((exit_code, process.log()), code, parts);
    process.log()
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn each_node_gets_one_task_after_a_timeout_and_lost_responses() {
    let Some(nodes) = Nodes::start(SHORT_TIMEOUT) else { return };
    nodes.tag_all(TAG, "true");
    nodes.set_fault("pending");

    let apply = nodes.fixture.command(&APPLY).spawn("apply");
    nodes.confirm_no_reboot(&apply);
    assert_ends(apply, exit::FAILED, &["timed out", "do not retry before the task has ended"]);

    nodes.allow_more_time();
    let retry = nodes.retry();
    nodes.mock.wait_for_log(" as pending", WAIT_SECONDS);
    nodes.set_fault("lost-response");

    // The node could have rebooted between the two updates, so no other is replaced before a review.
    assert_ends(retry, exit::NEEDS_OPERATOR, &["earlierDataUnknown"]);
    assert_eq!(nodes.replaced().len(), 1);
    nodes.fixture.run_ok(&["retry", "--yes"]);
    assert_ends(nodes.fixture.command(&APPLY).spawn("reviewed"), 0, &["its old root volume vol-a0"]);
    nodes.assert_one_task_each();
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn each_node_gets_one_task_after_a_crash() {
    let Some(nodes) = Nodes::start(SHORT_TIMEOUT) else { return };
    nodes.tag_all(TAG, "true");
    nodes.set_fault("pending");

    let apply = nodes.fixture.command(&APPLY).spawn("apply");
    wait_until("the first task", WAIT_SECONDS, || nodes.replaced().len() == 1);
    drop(apply);

    // The task is still pending when the next worker repeats the command.
    nodes.allow_more_time();
    let apply = nodes.fixture.command(&APPLY).spawn("apply");
    nodes.mock.wait_for_log(" as pending", WAIT_SECONDS);
    nodes.set_fault("none");
    assert_ends(apply, 0, &[]);
    nodes.assert_one_task_each();

    let history = nodes.fixture.run_ok(&["history", "--output", "json"]);
    let events = history.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let starts: Vec<Value> = events.filter(|event| event["type"] == "TaskStarted").collect();
    assert_eq!(starts.len(), 4, "the first node's command runs twice");
    for start in starts {
        let [instance, run] = ["instance", "run"].map(|field| start["data"][field].as_str().unwrap());
        assert!(nodes.mock.log().contains(&format!("task {instance} {IMAGE} token={run}")), "{start}");
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn each_fault_stops_the_update_at_the_first_node() {
    let Some(nodes) = Nodes::start(LONG_TIMEOUT) else { return };
    let fixture = &nodes.fixture;
    let mount_at = |mount: &str| fixture.world().with(|w| (0..3).for_each(|n| w.set_mount_point(n, mount)));

    mount_at("/");
    assert_outcome(fixture.outcome(&APPLY), exit::FAILED, &["the database is on the root volume; if it has"]);
    mount_at("/data");

    nodes.tag_all("esdb-rollout-accepts", "infrastructureAsCode");
    let output = assert_ends(nodes.retry(), exit::FAILED, &["lacks the tag", "ignore_changes"]);
    assert!(nodes.replaced().is_empty() && !output.contains("create-tags"), "{output}");
    nodes.tag_all(TAG, "true");

    nodes.set_fault("failed");
    let retry = nodes.retry();
    nodes.confirm_no_reboot(&retry);
    assert_ends(retry, exit::FAILED, &["keeps its root volume"]);

    // The user data formats the data volume, so the node returns with the same disk and no database.
    nodes.set_fault("pending");
    let retry = nodes.retry();
    wait_until("the second task", WAIT_SECONDS, || nodes.replaced().len() == 2);
    let first = nodes.replaced().remove(0);
    let n = nodes.instances().iter().position(|instance| *instance == first).unwrap();
    fixture.world().with(|w| {
        w.kill(n);
        w.lose_data(n, 0);
        assert_eq!(w.held(n), 0);
        w.restart_from_inside(n, Duration::from_secs(WAIT_SECONDS));
    });
    nodes.set_fault("none");
    assert_ends(retry, exit::FAILED, &["dataLost"]);
    assert_eq!(nodes.replaced(), [&*first; 2]);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn the_script_signals_only_what_is_certain() {
    const DISK: &str = "536870912000";
    const FIRST_IMAGE: &str = "ami-00000000000000001";
    let Some(nodes) = Nodes::start(LONG_TIMEOUT) else { return };
    let fixture = &nodes.fixture;
    nodes.tag_all(TAG, "true");

    // The fault, the image, the disk's size, the exit code, the last line, and the signal.
    let cases = [
        ("none", FIRST_IMAGE, DISK, 0, "already has", Some("no-restart")),
        ("none", FIRST_IMAGE, "8589934592", 2, "its disk is no larger", Some("no-effect")),
        ("none", IMAGE, "", 2, "disk is unknown", Some("no-effect")),
        ("none", IMAGE, "8589934592", 2, "its disk is no larger", Some("no-effect")),
        ("no-data", IMAGE, DISK, 2, "no other EBS volume", Some("no-effect")),
        ("none", IMAGE, "536870912001", 2, "exceeds the other volumes", Some("no-effect")),
        ("denied", IMAGE, DISK, 2, "attach the policy", Some("no-effect")),
        ("small-image", IMAGE, DISK, 2, "(root volume: 8 GiB): Mock", Some("no-effect")),
        ("failed-detached", IMAGE, DISK, 1, "no root volume; attach vol-a0", None),
        ("none", IMAGE, DISK, 2, "attach its root volume", Some("no-effect")),
    ];
    for (run, (fault, image, bytes, expected_code, message, expected_signal)) in cases.into_iter().enumerate() {
        nodes.set_fault(fault);
        let script = fixture
            .program(SCRIPT, &[])
            .env("AWS_ENDPOINT_URL", &nodes.url)
            .env("SETTLE_SECONDS", "0")
            .env("ESDB_ROLLOUT_RUN_ID", &run.to_string())
            .env("ESDB_ROLLOUT_INSTANCE", &nodes.instances()[0])
            .env("ESDB_ROLLOUT_ARGUMENT_IMAGE", image)
            .env("ESDB_ROLLOUT_DISK_MOUNT", "/data")
            .env("ESDB_ROLLOUT_DISK_BYTES", bytes)
            .env("ESDB_ROLLOUT_NO_EFFECT_FILE", &format!("no-effect-{run}"))
            .env("ESDB_ROLLOUT_NO_RESTART_FILE", &format!("no-restart-{run}"));
        let (code, output) = script.outcome();

        let last_line = output.lines().last().unwrap();
        assert_eq!(code, expected_code, "{output}");
        assert!(last_line.contains(message) && last_line.len() <= 200, "{output}");
        let signals = ["no-effect", "no-restart"].into_iter().filter(|name| fixture.exists(&format!("{name}-{run}")));
        assert_eq!(Vec::from_iter(signals), expected_signal.as_slice(), "{output}");
    }
    assert_eq!(nodes.replaced().len(), 1);
}

//! `setup`, `doctor` and `completions`, run as a user runs them against `sim`.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::Duration;

use esdb_rollout::config::{self, LoginSource};
use esdb_rollout::domain::ids::{Address, ClusterName};
use esdb_rollout::domain::instance::Instance;
use esdb_rollout::rehearsal::{Ec2Source, Folder, START_TYPE, SimOptions, Stage, VERSION};
use esdb_rollout::sim::wire::{Certificates, Hardening};
use serde_json::Value;

use crate::fixture::process::{Outcome, assert_outcome};
use crate::fixture::{FILE, Fixture, PORT, PROGRAM, exit, wait_until};

/// The stream to which the simulator itself writes.
const BACKGROUND_LOAD: &str = "load-1";

const TLS: Option<Folder> = Some(Folder::Temporary);
const NO_TLS: Option<Folder> = None;

/// A simulated cluster in this process, and an empty working directory for the commands.
fn start(version: &str, tls: Option<Folder>, hardening: Hardening) -> (Fixture, Stage) {
    start_at(version, tls, hardening, |net, n| Address::new(format!("{net}.{n}"), PORT))
}

/// Like [`start`]. `address` gives a node's address, from the fixture's subnet and the node's number.
fn start_at(
    version: &str,
    tls: Option<Folder>,
    hardening: Hardening,
    address: fn(&str, u16) -> Address,
) -> (Fixture, Stage) {
    let mut fixture = Fixture::new();
    let sim_options = SimOptions {
        seed: 7,
        speed: 50.0,
        voters: 3,
        replicas: 1,
        version: version.into(),
        target_type: START_TYPE.into(),
        fallback_types: Vec::new(),
        faults: Vec::new(),
        tls,
        atom_pub: false,
    };

    let addresses = (1..=4).map(|n| address(&fixture.net, n)).collect();
    let stage = Stage::open_at(&sim_options, addresses, Ec2Source::BuiltIn(None), hardening);
    let stage = fixture.runtime.block_on(stage).unwrap();
    fixture.set_env(stage.environment());

    let config = fixture.scratch("admin.toml");
    fixture.write(&config, stage.config_file("admin"));
    wait_until("a leader", 180, || fixture.run(&["list", "--config", &config]).0 == 0);
    (fixture, stage)
}

fn files(fixture: &Fixture) -> Vec<String> {
    let entries = fs::read_dir(fixture.path(".")).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn ca_file(stage: &Stage) -> String {
    stage.secrets().unwrap().ca_file().display().to_string()
}

fn credentials_file(stage: &Stage, user: &str) -> String {
    stage.secrets().unwrap().credentials_file(user).display().to_string()
}

fn password(stage: &Stage, user: &str) -> String {
    stage.secrets().unwrap().credentials(user).unwrap().password
}

/// What a client could change: the instances, and the stream of each event. A dry run changes nothing.
fn state(stage: &Stage) -> (Vec<Instance>, Vec<String>) {
    stage.world.with(|world| {
        let instances = world.describe_instances(&[]).unwrap();
        let streams = world.committed_from(0).map(|record| record.stream.clone());
        (instances, streams.filter(|stream| stream != BACKGROUND_LOAD).collect())
    })
}

fn doctor(fixture: &Fixture) -> Outcome {
    fixture.outcome(&["doctor", "--output", "json"])
}

/// Runs `doctor` with `from` replaced by `to` in the configuration.
fn doctor_with(fixture: &Fixture, from: &str, to: &str, options: &[&str]) -> Outcome {
    fixture.outcome_with(from, to, &[&["doctor", "--output", "json"], options].concat())
}

/// Checks that `doctor` reported exactly these problems, as `status subject check: detail; fix`. A `*` in a pattern
/// matches any text.
#[track_caller]
fn assert_problems(outcome: Outcome, expected_code: i32, patterns: &[&str]) {
    let (code, output) = outcome;
    let findings = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let line = |finding: Value| {
        let [status, subject, check, detail, fix] =
            ["status", "subject", "check", "detail", "fix"].map(|key| finding[key].as_str().unwrap().to_owned());
        format!("{status} {subject} {check}: {detail}; {fix}")
    };
    let problems: Vec<String> = findings.filter(|finding| finding["status"] != "ok").map(line).collect();

    assert_eq!(code, expected_code, "{problems:#?}");
    assert_eq!(problems.len(), patterns.len(), "{problems:#?}");
    for (problem, pattern) in problems.iter().zip(patterns) {
        assert!(pattern.split('*').all(|part| problem.contains(part)), "expected {pattern:?}: {problems:#?}");
    }
}

#[test]
fn one_address_of_an_insecure_cluster_is_enough() {
    let (fixture, stage) = start(VERSION, NO_TLS, Hardening::default());
    let before = state(&stage);
    assert_problems(doctor(&fixture), exit::USAGE, &["failed file configuration*esdb-rollout setup"]);

    // `setup` explains each address that it cannot use.
    assert_outcome(
        fixture.outcome(&["setup", &fixture.node(9)]),
        exit::UNREACHABLE,
        &[&fixture.node(9), "refused", "route"],
    );
    // This host accepts connections and never responds, like one behind a broken tunnel.
    let _silent = TcpListener::bind(fixture.node(8)).unwrap();
    assert_outcome(
        fixture.outcome(&["setup", &fixture.node(8)]),
        exit::UNREACHABLE,
        &["no response", "within 3000 ms"],
    );
    assert_outcome(
        fixture.outcome(&["setup", stage.ec2_url()]),
        exit::UNREACHABLE,
        &["HTTP port of an EventStoreDB node"],
    );
    assert_outcome(
        fixture.outcome(&["setup", &format!("esdb://{}", fixture.node(1))]),
        exit::USAGE,
        &["does not use TLS"],
    );

    // It also explains each wrong AWS setting, and writes no file after a failure.
    let wrong_region = fixture.outcome(&["setup", &fixture.node(1), "--region", "us-east-2"]);
    assert_outcome(wrong_region, exit::USAGE, &["EC2 in us-east-2 has no instance", "--region"]);
    let zone = fixture.outcome(&["setup", &fixture.node(1), "--region", "eu-west-1a"]);
    assert_outcome(zone, exit::USAGE, &["EC2 in eu-west-1a has no instance"]);
    let no_region = fixture.command(&["setup", &fixture.node(1)]).env_remove("AWS_REGION").outcome();
    assert_outcome(no_region, exit::USAGE, &["no AWS region", "--region"]);
    let no_keys = fixture.command(&["setup", &fixture.node(1)]).env_remove("AWS_ACCESS_KEY_ID").outcome();
    assert_outcome(no_keys, exit::USAGE, &["no usable AWS credentials: none were found;", "--profile"]);
    assert_eq!(files(&fixture), [""; 0]);

    // The first host is down, and the second is a read-only replica.
    let hosts = format!("{},{}", fixture.node(9), fixture.node(4));
    let connection = format!("DB=esdb://admin:changeit%41@{hosts}?tls=false&userCertFile=app.crt");
    let warnings = ["neither sent nor saved", "userCertFile", "percent-decod"];
    assert_outcome(fixture.outcome(&["setup", &connection]), 0, &[&["esdb-4", VERSION], &warnings[..]].concat());
    assert_eq!(files(&fixture), ["esdb-rollout.toml"]);

    // The file describes the whole cluster, and has no password.
    let text = fixture.read(FILE);
    assert!(text.contains("\nstanding_worker = false\n"), "{text}");
    assert!(!text.contains("changeit"), "{text}");
    let config = config::Config::parse("x".as_ref(), &text).unwrap();
    let cluster = &config.clusters[&ClusterName::from("esdb")];
    assert_eq!(&cluster.seeds, &stage.addresses);
    assert_eq!(cluster.voters, Some(3));
    assert!(!cluster.tls);
    assert_eq!(cluster.aws.region.as_deref(), Some("eu-west-1"));

    assert_outcome(
        fixture.outcome(&["setup", &fixture.node(1), "--cluster", "other"]),
        exit::USAGE,
        &["never overwrites"],
    );
    assert_eq!(fixture.read(FILE), text);

    // `doctor` accepts it, and neither command has changed the cluster.
    assert_problems(doctor(&fixture), 0, &[]);
    assert_eq!(state(&stage), before);

    // `doctor` finds each mistake in a copy of the file. `--offline` does not look for a command's program.
    let commands = "[commands.patch]\ncommand = 'no-such-program'\nrestarts = 'nothing'\n[store]";
    assert_problems(doctor_with(&fixture, "[store]", commands, &["--offline"]), 0, &[]);
    assert_problems(
        doctor_with(&fixture, "[store]", commands, &[]),
        exit::ERROR,
        &["failed commands.patch program*no-such-program"],
    );
    assert_problems(
        doctor_with(&fixture, "voters", "votres", &["--offline"]),
        exit::USAGE,
        &["failed file*clusters.esdb.votres"],
    );

    let zone = doctor_with(&fixture, "eu-west-1", "eu-west-1a", &["--offline"]);
    assert_problems(zone, exit::ERROR, &["failed clusters.esdb configuration*set eu-west-1 in"]);
    assert_problems(
        doctor_with(&fixture, "?tls", "?tsl", &["--offline"]),
        exit::ERROR,
        &["failed store configuration*tsl"],
    );
    assert_problems(
        doctor_with(&fixture, "standing_worker = false", "", &[]),
        exit::ERROR,
        &["failed store*esdb-rollout init"],
    );
    assert_problems(
        doctor_with(&fixture, "eu-west-1", "us-east-2", &[]),
        exit::ERROR,
        &["instances: EC2 in us-east-2*aws.region"],
    );

    // A wrong address is a problem of the store and of the cluster, which the table shows as one.
    let replaced = format!("failed*connection*{}*but lists {}*; if", fixture.node(9), fixture.node(2));
    assert_problems(
        doctor_with(&fixture, &fixture.node(2), &fixture.node(9), &[]),
        exit::ERROR,
        &[&replaced, &replaced],
    );
    let (_, table) = fixture.outcome(&["doctor", "--config", "changed.toml"]);
    assert!(table.contains("(also for cluster esdb)") && table.contains("1 check failed"), "{table}");

    stage.world.with(|world| world.facts_mut().denied.insert("ModifyInstanceAttribute".into()));
    assert_problems(doctor(&fixture), exit::ERROR, &["failed clusters.esdb iam: ec2:ModifyInstanceAttribute*policy"]);

    // A node without an instance gets a section that is commented out, and valid once it is uncommented.
    stage.world.with(|world| world.move_abroad(3));
    let unmatched = format!("warning: no instance for {}", fixture.node(4));
    assert_outcome(fixture.outcome(&["setup", &fixture.node(1), "--config", "partial.toml"]), 0, &[&unmatched]);
    let completed = fixture.read("partial.toml").replace("\n#[", "\n[");
    let completed = completed.replace("\n#address", "\naddress").replace("\n#instance_id", "\ninstance_id");
    let mapped = &config::Config::parse("x".as_ref(), &completed).unwrap().clusters[&ClusterName::from("esdb")].nodes;
    assert_eq!(mapped.values().map(|node| node.address.as_ref()).collect::<Vec<_>>(), [stage.addresses.last()]);
}

#[test]
fn nodes_behind_one_address_get_a_mapping_instead_of_a_question_about_the_region() {
    let (fixture, stage) =
        start_at(VERSION, NO_TLS, Hardening::default(), |net, n| Address::new(format!("{net}.1"), PORT + n));
    let line = ["setup", &stage.addresses[0].to_string(), "--region", "us-east-2"];
    assert_outcome(fixture.outcome(&line), 0, &["warning: EC2 in us-east-2 has none of the 4 nodes", "(NAT)"]);
    assert_eq!(fixture.read(FILE).matches("\n#instance_id").count(), 4);
}

#[test]
fn a_secure_cluster_needs_its_ca_and_an_operator() {
    let (fixture, stage) = start(VERSION, TLS, Hardening::default());
    let before = state(&stage);
    let node = fixture.node(2);
    let ca = ca_file(&stage);
    let scratch_file = |name: &str, text: &str| {
        fixture.write(&fixture.scratch(name), text);
        fixture.scratch(name)
    };
    let other_ca = scratch_file("other.pem", Certificates::make(&[]).unwrap().ca_pem());
    let as_user = |file: &str| fixture.outcome(&["setup", &node, "--ca-file", &ca, "--credentials-file", file]);

    // `setup` needs the right CA, even if the connection string disables verification.
    let untrusted = ["not signed by a trusted CA", "Simulated EventStoreDB CA", "--ca-file"];
    assert_outcome(fixture.outcome(&["setup", &format!("esdb://{node}?tlsVerifyCert=false")]), exit::USAGE, &untrusted);
    assert_outcome(
        fixture.outcome(&["setup", &node, "--ca-file", &other_ca]),
        exit::USAGE,
        &[&format!("{other_ca} is not its CA")],
    );
    assert_outcome(
        fixture.outcome(&["setup", &node, "--ca-file", &ca]),
        exit::USAGE,
        &["requires a user", "--credentials-file"],
    );

    // It needs the right password, of a user in `$ops`.
    let (code, output) = as_user(&scratch_file("wrong.cred", "ops:Wr0ng-secret"));
    assert!(!output.contains("Wr0ng-secret"), "{output}");
    assert_outcome((code, output), exit::USAGE, &["rejected the user name or password of `ops`"]);
    assert_outcome(as_user(&credentials_file(&stage, "app")), exit::USAGE, &["user `app` is not in $ops"]);

    // It does not overwrite a credentials file.
    let password = password(&stage, "worker");
    let connection = format!("esdb+discover://worker:{password}@{node}?tlsCaFile={ca}&nodePreference=follower");
    fixture.write("esdb-rollout.cred", "mine");
    assert_outcome(fixture.outcome(&["setup", &connection]), exit::USAGE, &["esdb-rollout.cred already exists"]);
    assert_eq!(fixture.read("esdb-rollout.cred"), "mine");
    fs::remove_file(fixture.path("esdb-rollout.cred")).unwrap();
    assert_eq!(files(&fixture), [""; 0]);

    // It saves the password only in that file, which only its owner can read.
    let (code, output) = fixture.outcome(&["setup", &connection, "--cluster", "prod"]);
    let text = fixture.read(FILE);
    assert_eq!(code, 0, "{output}{text}");
    assert!(!output.contains(&password), "{output}{text}");
    assert!(!text.contains(&password), "{output}{text}");
    let secret = fixture.path("esdb-rollout.cred");
    assert_eq!(fs::metadata(&secret).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(LoginSource::File(config::SecretFile::new("key", secret)).load().unwrap().password, password);

    // A member of `$ops` needs no further permission.
    assert_problems(doctor(&fixture), 0, &[]);
    assert_eq!(state(&stage), before);

    // With the wrong user or the wrong CA, it cannot check the instances.
    let not_checked = "warning clusters.prod instances: not checked";
    let as_app = doctor_with(&fixture, "esdb-rollout.cred", &credentials_file(&stage, "app"), &[]);
    assert_problems(as_app, exit::ERROR, &["failed clusters.prod user*$ops", not_checked]);
    // Each of the four nodes fails twice: as part of the store, and of the cluster.
    let mut expected = vec!["failed*certificates*not signed by a trusted CA*`ca_file`"; 8];
    expected.push(not_checked);
    assert_problems(doctor_with(&fixture, &ca, &other_ca, &[]), exit::ERROR, &expected);
}

/// `script` provides the pseudo-terminal. The cluster runs an untested release, and gossip requires a user.
#[test]
#[cfg(target_os = "linux")]
fn on_a_terminal_setup_asks_until_the_answers_work() {
    let (fixture, stage) = start("25.0.1.0", TLS, Hardening { gossip_for_users_alone: true, ..Hardening::default() });
    let line = format!("'{PROGRAM}' setup {}", fixture.node(1));
    let script = fixture.program("timeout", &["120", "script", "-qec", &line, "/dev/null"]).env_remove("AWS_REGION");
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn("terminal");
    let mut keyboard = script.child.stdin.take().unwrap();
    let mut screen = script.child.stdout.take().unwrap();
    let password = password(&stage, "ops");
    let mut shown = String::new();

    for (question, answer) in [
        ("CA certificate file", "missing.pem"),
        ("CA certificate file", &ca_file(&stage)),
        ("User in", "ops"),
        ("Password for ops", "Wr0ng-secret"),
        ("User in", "ops"),
        ("Password for ops", &password),
        ("AWS region of", "us-east-2"),
        ("AWS region of", "eu-west-1"),
    ] {
        let start = shown.len();
        while !(shown[start..].contains(question) && shown.ends_with(": ")) {
            let mut byte = [0];
            screen.read_exact(&mut byte).unwrap_or_else(|_| panic!("no question `{question}`: {shown}"));
            shown.push(char::from(byte[0]));
        }

        // The terminal's echo is switched off just after the password prompt is printed.
        if question.starts_with("Password") {
            std::thread::sleep(Duration::from_millis(500));
        }
        writeln!(keyboard, "{answer}").unwrap();
    }

    screen.read_to_string(&mut shown).unwrap();
    assert!(script.child.wait().unwrap().success(), "{shown}");
    assert!(shown.contains("not tested with 25.0.1"), "{shown}");
    assert!(shown.contains("rejected the user name or password"), "{shown}");
    assert!(!shown.contains(&password), "{shown}");
    assert_eq!(fixture.read("esdb-rollout.cred"), format!("ops:{password}\n"));
}

#[test]
fn bash_completes_subcommands_and_options() {
    let complete = r#"source <("$0" completions bash)
        for line in 'doc' 'setup --ca' 'plan --strategy sc'; do
            COMP_WORDS=(esdb-rollout $line) COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
            "$(complete -p esdb-rollout | sed 's/.*-F \([^ ]*\).*/\1/')" \
                esdb-rollout "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
            echo "${COMPREPLY[*]}"
        done"#;
    let completed = Fixture::new().program("bash", &["-c", complete, PROGRAM]).outcome();
    assert_eq!(completed, (0, "doctor\n--ca-file\nscavenge\n".to_owned()));
}

#[test]
fn doctor_notes_a_zone_that_the_quorum_depends_on() {
    // The simulator has three zones.
    for (voters, is_noted) in [(3, false), (4, true)] {
        let mut fixture = Fixture::with_sim(&format!("--seed 5 --speed 20 --nodes {voters}"));
        fixture.set_aws_env();
        let (_, output) = fixture.outcome(&["doctor"]);
        let note = output.lines().find(|line| line.contains("voters are in eu-west-1a"));
        assert!(output.contains("esdb-4 on i-"), "{output}");
        assert_eq!(note.map(|line| line.starts_with("note ")), is_noted.then_some(true), "{output}");
    }
}

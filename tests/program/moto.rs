//! Tests against moto, a third-party EC2 emulator: a complete update with separate processes, the script that
//! starts and stops a container's node with its instance, and the manual's backup and restore.
//!
//! These tests prove nothing where moto is more lenient than AWS. It has no `stopping` or `pending` state, changes the
//! type of a running instance, has capacity for every type, keeps the launch time across a stop, accepts loopback
//! addresses for a subnet, checks no signatures, authorizes every dry run, schedules no events, and reports neither
//! ENA support nor CPU options.

mod auto_scaling;
mod instances_by_id;

use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::fixture::{EC2_PORT, Fixture, REPOSITORY, exit, wait_until};
use crate::support::tools::python;

const NODES: [&str; 4] = ["esdb-1", "esdb-2", "esdb-3", "esdb-4"];

/// Starts moto as the fixture's EC2, or returns `None` if it is not installed.
fn start_moto() -> Option<Fixture> {
    let python = python()?;
    let mut fixture = Fixture::new();
    let script = format!("{REPOSITORY}/compose/ec2.py");
    let ip = format!("{}.100", fixture.net);
    fixture.servers.push(fixture.program(&python, &[&script, "-H", &ip, "-p", &EC2_PORT.to_string()]).spawn("moto"));
    fixture.set_aws_env();
    fixture.set_env([("AWS_DEFAULT_REGION", "eu-west-1"), ("AWS_ENDPOINT_URL_EC2", &fixture.ec2())]);

    wait_until("moto responds", 60, || std::net::TcpStream::connect((&*ip, EC2_PORT)).is_ok());
    // Warm up, because moto's first response can take longer than the product's timeout.
    boto(&fixture, "ec2.describe_instances()");
    assert!(!fixture.servers[0].log().contains("POST /"), "an access log would drown the other containers' logs");
    Some(fixture)
}

/// Runs the script that creates the instances for `docker-compose.yml`.
fn seed(fixture: &Fixture) -> String {
    let script = format!("{REPOSITORY}/compose/seed.py");
    let net = &fixture.net;
    let command = fixture.program(&python().unwrap(), &[&script, &format!("{net}.0/24"), "m6i.large"]);
    NODES.iter().zip(1..).fold(command, |command, (name, n)| command.args(&[&format!("{name}={net}.{n}")])).run_ok()
}

/// Runs boto3 code, in which `ec2` is the client and `named(name)` returns an instance.
fn boto(fixture: &Fixture, code: &str) -> String {
    let prelude = "import boto3\nec2 = boto3.client('ec2')\ndef named(name):\n    found = ec2.describe_instances(Filters=[{'Name': \
                   'tag:Name', 'Values': [name]}])\n    return found['Reservations'][0]['Instances'][0]\n";
    fixture.program(&python().unwrap(), &["-c", &format!("{prelude}{code}")]).run_ok()
}

/// Each instance has only its root volume, until one gets a data volume.
fn the_printed_backup_lets_an_upgrade_pass(fixture: &Fixture) {
    let refusals = || {
        let (_, plan, _) =
            fixture.run(&["plan", "--run", "upgrade", "--argument", "version=26.1.3", "--output", "json"]);
        serde_json::from_str::<Value>(&plan).unwrap()["reasons"].as_array().unwrap().clone()
    };
    let back_up = || {
        let [refusal] = &refusals()[..] else { panic!("{:?}", refusals()) };
        assert_eq!(refusal["code"], "noRecentBackup");
        let command = refusal["remedy"].as_str().unwrap().split('`').find(|part| part.starts_with("aws ")).unwrap();
        let directory = Path::new(&python().unwrap()).parent().unwrap().display().to_string();
        fixture.program("sh", &["-c", &format!("PATH='{directory}':$PATH; {command}")]).run_ok();
        assert_eq!(refusals(), Vec::<Value>::new());
    };

    back_up();
    boto(
        fixture,
        "for i in [named(f'esdb-{n}') for n in range(1, 5)]:\n  \
         v = ec2.create_volume(Size=8, AvailabilityZone=i['Placement']['AvailabilityZone'])\n  \
         ec2.attach_volume(VolumeId=v['VolumeId'], InstanceId=i['InstanceId'], Device='/dev/sdf')",
    );
    back_up();
}

#[test]
fn an_update_completes_with_moto_as_ec2() {
    let Some(mut fixture) = start_moto() else { return };
    let options = format!("--seed 5 --speed 20 --ec2-endpoint {}", fixture.ec2());

    // The simulator needs an instance for each node.
    let (code, _, stderr) = fixture.sim(&options).run();
    assert_eq!(code, exit::USAGE);
    assert!(stderr.contains(&format!("the instance of the node at {}.1: expected one", fixture.net)), "{stderr}");

    let created = seed(&fixture);
    assert_eq!(created.matches(" created").count(), NODES.len(), "{created}");
    let again = seed(&fixture);
    assert_eq!(again, created.replace(" created", " exists"), "the second time changes nothing");

    fixture.start_sim(&options);
    fixture.extend_config(
        "[commands.upgrade]\ncommand = ['true']\nrestarts = 'process'\narguments = { version = '.*' }\n",
    );
    fixture.run_retrying(&["init"]);
    let _worker = fixture.worker();

    let (_, plan, _) = fixture.run(&["plan", "--target-type", "m6i.xlarge", "--output", "json"]);
    let plan: Value = serde_json::from_str(&plan).unwrap();
    let is_finding = |c: &&Value| c["outcome"] != "passed" && c["severity"] != "info";
    let mut findings: Vec<&str> =
        plan["checks"].as_array().unwrap().iter().filter(is_finding).filter_map(|c| c["code"].as_str()).collect();
    findings.dedup();
    assert_eq!(plan["verdict"], "readyWithWarnings", "{plan:#}");
    assert_eq!(findings, ["cpuOptions"], "only the checks that moto has no data for are unknown: {plan:#}");

    the_printed_backup_lets_an_upgrade_pass(&fixture);

    let started = fixture.run_ok(&["start", "--target-type", "m6i.xlarge", "--wait", "--timeout", "5m"]);
    let history = fixture.history(started.lines().next().unwrap().trim());
    for fact in ["InstanceStopped", "TypeModified", "InstanceStarted", "NodeRejoined", "CaughtUp", "NodeUpdated"] {
        let mut nodes: Vec<&str> =
            history.iter().filter(|e| e["type"] == fact).filter_map(|e| e["data"]["node"].as_str()).collect();
        nodes.sort_unstable();
        assert_eq!(nodes, NODES, "{fact}, once per node");
    }

    // The update used the seeded instances, and moto reports their new type.
    let plan = history.iter().find(|e| e["type"] == "UpdatePlanned").unwrap();
    for (n, name) in NODES.iter().enumerate() {
        let line = created.lines().nth(n).unwrap();
        let member = plan["data"]["members"].as_array().unwrap().iter().find(|m| m["node"] == *name).unwrap();
        assert!(line.contains(member["instance"].as_str().unwrap()), "{line}: {member}");
        let described = boto(&fixture, &format!("i = named('{name}'); print(i['InstanceType'], i['State']['Name'])"));
        assert_eq!(described.trim(), "m6i.xlarge running", "{name}");
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn the_manual_restores_a_backup_or_leaves_the_old_volume_attached() {
    let Some(python) = python() else { return };
    Fixture::new().program(&python, &[&format!("{REPOSITORY}/tests/python/backup_and_restore.py")]).run_ok();
}

#[test]
fn a_container_follows_its_instance() {
    let Some(fixture) = start_moto() else { return };
    let script = fixture.program("compose/follow-instance.sh", &["sleep", "600"]);
    let mut follower = script.env("INSTANCE_NAME", "esdb-1").stdout(Stdio::null()).spawn("follower");
    let starts = || follower.log().matches(": starting sleep 600").count();

    // The script starts nothing until its instance exists. It polls several times while the instances are created.
    seed(&fixture);
    wait_until("it starts", 60, || starts() == 1);

    // It stops and starts the process with the instance.
    boto(&fixture, "ec2.stop_instances(InstanceIds=[named('esdb-1')['InstanceId']])");
    follower.wait_for_log("running m6i.large -> stopped m6i.large: stopping process", 60);
    boto(&fixture, "ec2.start_instances(InstanceIds=[named('esdb-1')['InstanceId']])");
    wait_until("it starts again", 60, || starts() == 2);

    // It also notices a resize that is quicker than its polls.
    boto(
        &fixture,
        "i = [named('esdb-1')['InstanceId']]\nec2.stop_instances(InstanceIds=i)\n\
         ec2.modify_instance_attribute(InstanceId=i[0], InstanceType={'Value': 'm6i.xlarge'})\nec2.start_instances(InstanceIds=i)",
    );
    // The script may or may not have observed the stop.
    follower.wait_for_log("running m6i.xlarge: starting sleep 600", 60);

    // SIGTERM stops the process too. The last word of the log is that process's ID.
    follower.signal("TERM");
    assert_eq!(follower.wait(180), Some(0));
    let log = follower.log();
    let pid = log.lines().last().unwrap().rsplit(' ').next().unwrap();
    assert!(follower.log().contains(&format!("container shutdown: stopping process {pid}")));
    assert!(!Path::new(&format!("/proc/{pid}")).exists(), "the process outlives its container");
}

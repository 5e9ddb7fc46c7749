//! The `plan` command end to end: the AWS SDK and HTTP clients against healthy and misconfigured simulated clusters.

use std::collections::BTreeSet;

use esdb_rollout::domain::inspection::ScheduledEvent;
use serde_json::Value;

use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, exit, wait_for};
use crate::support::{VERSION, config};

/// A cluster and its worker, because a plan is ready only while a worker is running.
fn with_worker() -> Fixture {
    let mut world = config(VERSION);
    world.instance_type = "m6i.xlarge".into();
    world.offered_types = ["m6i.xlarge", "r6i.large", "m4.xlarge"].map(|t| (t.into(), "x86_64".into())).to_vec();
    world.offered_types.extend([("m6i.2xlarge".into(), "x86_64".into()), ("r7g.large".into(), "arm64".into())]);
    let mut fixture = Fixture::with_cluster(world);
    fixture.timeout_seconds = 120;
    fixture.run_ok(&["init"]);
    fixture.servers.push(fixture.worker());
    fixture
}

fn json_plan(fixture: &Fixture, line: &[&str]) -> (i32, Value) {
    let all = [&["plan", "--output", "json"], line].concat();
    let (code, stdout, stderr) = fixture.run(&all);
    (code, serde_json::from_str(&stdout).unwrap_or_else(|e| panic!("{e}: {stdout}\n{stderr}")))
}

/// Returns the code, outcome and severity of each check that did not pass, except informational ones.
fn failed_checks(plan: &Value) -> BTreeSet<(&str, &str, &str)> {
    let checks = plan["checks"].as_array().expect("checks").iter();
    let results = checks.map(|c| {
        let text = |key: &str| c[key].as_str().unwrap_or_default();
        (text("code"), text("outcome"), text("severity"))
    });
    results.filter(|(_, outcome, severity)| *outcome != "passed" && *severity != "info").collect()
}

#[test]
fn a_plan_refuses_to_stop_the_instance_that_the_environment_names() {
    let fixture = with_worker();
    let own_instance = fixture.world().with(|w| w.instance_of(1).to_string()).to_uppercase();
    let plan = fixture.command(&["plan", "--strategy", "restart", "--output", "json"]);
    let (_, stdout, _) = plan.env("ESDB_ROLLOUT_OWN_INSTANCE", &own_instance).run();
    let plan: Value = serde_json::from_str(&stdout).unwrap();
    assert!(failed_checks(&plan).contains(&("ownMachine", "failed", "refuse")), "{plan}");
}

#[test]
fn a_plan_is_shown_and_changes_nothing() {
    let mut fixture = with_worker();

    // The plan of a healthy cluster has only its summary, its steps and the next command.
    let (code, healthy, _) = fixture.run(&["plan", "--target-type", "m6i.2xlarge", "--strict"]);
    let first_words: Vec<&str> =
        healthy.lines().map(|line| line.split_whitespace().next().unwrap_or_default()).collect();
    assert_eq!(
        first_words,
        [
            "READY:",
            "",
            "1",
            "2",
            "3",
            "4",
            "",
            "AWS",
            "Writes",
            "Subscribers",
            "",
            "To",
            env!("CARGO_BIN_EXE_esdb-rollout")
        ],
        "{healthy}"
    );
    assert_eq!(code, 0, "{healthy}");
    assert!(!healthy.contains("unknown"), "{healthy}");

    // `--verbose` adds the notes.
    let (_, verbose, _) = fixture.run(&["plan", "--target-type", "m6i.2xlarge", "--verbose"]);
    for part in [
        "note     restartPolicy",
        "note     vcpuQuota",
        "\nProbe         off\n",
        "for an unknown time: no previous update",
        "TARGET SIZE",
    ] {
        assert!(verbose.contains(part), "{part} in {verbose}");
    }

    // An archiver gets a warning from a scavenge, but not from a resize.
    fixture.world().with(|w| w.make_archiver(3));
    let (_, scavenge) = json_plan(&fixture, &["--strategy", "scavenge"]);
    assert_eq!(failed_checks(&scavenge), [("scavengeArchiver", "failed", "warn")].into());
    let (code, plan) = json_plan(&fixture, &["--target-type", "r6i.large", "--strict"]);
    assert_eq!(failed_checks(&plan), BTreeSet::new());
    assert_eq!(code, 0);
    assert_eq!(plan["verdict"].as_str(), Some("ready"));

    // The replica comes first. The leader comes last, and causes the only election.
    let steps = plan["steps"].as_array().unwrap();
    let column = |key: &str| steps.iter().map(|s| s[key].clone()).collect::<Vec<_>>();
    assert_eq!(column("elections"), [0, 0, 0, 1]);
    assert_eq!(steps[0]["role"], "ReadOnlyReplica");
    assert_eq!(steps[3]["role"], "Leader");
    assert!(column("toType").iter().all(|t| t == "r6i.large"));
    let digest = plan["digest"].as_str().unwrap();

    // The text output includes the `start` command with the digest.
    let (code, table, _) = fixture.run(&["plan", "--target-type", "r6i.large", "--plan-digest", digest]);
    assert_eq!(code, 0, "{table}");

    for line in [
        &*format!(" start --target-type r6i.large --plan-digest {digest}"),
        "pause once, for a few seconds",
        // The target type has fewer vCPUs.
        "New size",
    ] {
        assert!(table.contains(line), "{line} in {table}");
    }

    // Another digest is refused.
    let (code, other) = json_plan(&fixture, &["--target-type", "r6i.large", "--plan-digest", "0123456789abcdef"]);
    assert_eq!(code, exit::REFUSED);
    assert_eq!(other["reasons"][0]["code"].as_str(), Some("planDigestDiffers"));

    // Every unknown configuration key is reported.
    let text = fixture.configuration().replace("tls = false", "tls = false\nvoterz = 3") + "\n[clustrs]\nx = 1\n";
    fixture.write(FILE, text);
    let (code, _, stderr) = fixture.run(&["plan", "--target-type", "r6i.large"]);
    assert_eq!(code, exit::USAGE);
    assert!(stderr.contains("voterz") && stderr.contains("clustrs"), "{stderr}");

    // No plan has changed the cluster.
    assert_eq!(fixture.world().with(|w| w.elections()), 0);
    assert_eq!(fixture.world().with(|w| w.instance_type(3).to_owned()), "m6i.xlarge");

    // Once the worker's last heartbeat is too old, the plan is refused.
    fixture.write(FILE, fixture.configuration());
    fixture.servers.clear();
    let (code, alone) = wait_for("a refusal", 60, || {
        Some(json_plan(&fixture, &["--target-type", "R6I.large "])).filter(|(code, _)| *code != 0)
    });
    assert_eq!(code, exit::REFUSED);
    assert_eq!(alone["verdict"].as_str(), Some("refused"));
    assert_eq!(alone["digest"].as_str(), Some(digest));
    assert_eq!(alone["reasons"][0]["code"], "noWorker");
}

#[test]
fn preflight_checks_detect_misconfigured_instances() {
    let fixture = with_worker();
    fixture.world().with(|w| {
        let facts = w.facts_mut();
        facts.denied.insert("StartInstances".into());
        facts.scavenges.insert(3, "9cd55be2".into());
        facts.not_offered.insert(("r6i.large".into(), "eu-west-1b".into()));

        // The target type.
        let mut details = facts.type_details("r6i.large", "x86_64");
        details.burstable = Some(true);
        details.boot_modes = vec!["legacy-bios".into()];
        details.max_interfaces = Some(2);
        details.max_volumes = Some(2);
        details.baseline_iops = Some(2000);
        details.vcpus = Some(16);
        details.memory_mib = Some(1024);
        facts.types.insert("r6i.large".into(), details);

        // The current type.
        let mut present = facts.type_details("m6i.xlarge", "x86_64");
        present.hypervisor = Some("xen".into());
        present.instance_storage = Some(true);
        facts.types.insert("m6i.xlarge".into(), present);

        // The replica's instance.
        let instance = &mut facts.instances[3];
        instance.stop_protected = true;
        instance.shutdown_behavior = "terminate".into();
        instance.root_device = "instance-store".into();
        instance.lifecycle = Some("spot".into());
        instance.hibernation = true;
        instance.auto_scaling_group = Some("asg".into());
        instance.volumes[0].kms_key = Some("arn:aws:kms:eu-west-1:1:key/1".into());
        let description = "to be stopped".into();
        let not_before = "2020-01-01T00:00:00Z".parse().ok();
        instance.events = vec![ScheduledEvent { code: "instance-stop".into(), description, not_before }];
        let details = &mut instance.details;
        details.ena = Some(false);
        details.boot_mode = Some("uefi".into());
        details.virtualization = Some("paravirtual".into());
        details.public_ip = Some([127, 0, 0, 1].into());
        details.interfaces = 3;
        details.placement_group = Some("near".into());
        details.tenancy = Some("host".into());
        details.capacity_reservation = Some("cr-1".into());
        details.tags.insert("terraform".into(), "true".into());

        w.keep_in_memory(0);
    });

    let (code, plan) = json_plan(&fixture, &["--target-type", "r6i.large"]);

    let refused = [
        "startDenied",
        "typeNotOffered",
        "bootModeDiffers",
        "tooManyInterfaces",
        "tooManyVolumes",
        "stopProtection",
        "terminateOnShutdown",
        "instanceStoreRoot",
        "instanceStoreData",
        "spotInstance",
        "hibernation",
        "autoScalingGroup",
        "scheduledEvent",
        "enaMissing",
        "virtualizationDiffers",
        "inMemoryDatabase",
        "publicAddress",
        "capacityReservation",
    ];

    let warned = [
        "scavengeRunning",
        "burstableType",
        "ebsIopsShrink",
        "memoryShrinks",
        "typeTooSmall",
        "hypervisorChanges",
        "placementGroup",
        "dedicatedHost",
        "infrastructureAsCode",
    ];

    let mut expected: BTreeSet<(&str, &str, &str)> = refused.map(|c| (c, "failed", "refuse")).into();
    expected.extend(warned.map(|c| (c, "failed", "warn")));
    expected.insert(("encryptedVolumes", "unknown", "warn"));
    assert_eq!(failed_checks(&plan), expected);
    assert_eq!(code, exit::REFUSED);
    assert_eq!(plan["verdict"].as_str(), Some("refused"));
}

#[test]
fn a_denied_check_is_unknown_and_a_waiver_makes_the_plan_ready() {
    let fixture = with_worker();
    fixture.world().with(|w| {
        for action in ["DescribeInstanceAttribute", "DescribeInstanceStatus", "DescribeVolumes"] {
            w.facts_mut().denied.insert(action.into());
        }
        w.facts_mut().instances[3].auto_scaling_group = Some("asg".into());
    });

    let line = ["--target-type", "r6i.large"];
    let waive = [&line[..], &["--waive", "autoScalingGroup@esdb-4", "--why", "its processes are suspended"]].concat();
    let unknown = ["stopProtection", "terminateOnShutdown", "scheduledEvent", "encryptedVolumes", "ebsIopsShrink"];
    let (code, plan) = json_plan(&fixture, &waive);
    let mut expected: BTreeSet<(&str, &str, &str)> = unknown.map(|c| (c, "unknown", "warn")).into();
    expected.insert(("autoScalingGroup", "failed", "refuse"));
    assert_eq!(failed_checks(&plan), expected);
    assert_eq!(code, 0);
    assert_eq!(plan["verdict"].as_str(), Some("readyWithWarnings"));

    // The checks name who waived them, or why their outcome is unknown.
    let waived = plan["checks"].as_array().unwrap().iter().find(|c| c["code"] == "autoScalingGroup").unwrap();
    assert_eq!(waived["waivedBy"], "ada");
    assert_eq!(waived["why"], "its processes are suspended");
    let denied = plan["checks"].as_array().unwrap().iter().find(|c| c["code"] == "stopProtection").unwrap();
    assert!(denied["found"].as_str().unwrap().contains("UnauthorizedOperation"), "{denied}");

    // `--strict` refuses the warnings.
    let (code, strict, _) = fixture.run(&[&["plan", "--strict"], &waive[..]].concat());
    assert_eq!(code, exit::REFUSED, "{strict}");
    assert!(strict.starts_with("NOT READY: "), "{strict}");
    assert!(!strict.contains("--plan-digest"), "{strict}");
    assert_eq!(json_plan(&fixture, &line).0, exit::REFUSED, "nothing is waived by default");

    // With the same options, `start` appends the waiver directly after the request.
    let start = [&["start"], &waive[..], &["--plan-digest", plan["digest"].as_str().unwrap()]].concat();
    let (code, id, stderr) = fixture.run(&start);
    assert_eq!(code, 0, "{stderr}");

    let (_, history, _) = fixture.run(&["history", id.trim(), "--output", "json"]);
    let history: Vec<Value> = history.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
    assert_eq!(history[0]["data"]["planDigest"], plan["digest"]);
    assert_eq!(history[1]["type"].as_str(), Some("CheckWaived"));
    assert_eq!(history[1]["data"]["answers"].as_u64(), Some(0));
    let (_, status, _) = fixture.run(&["status", id.trim()]);
    assert!(status.contains("WAIVED: autoScalingGroup on esdb-4 by ada: its processes are suspended"), "{status}");
}

const COMMANDS: &str = r#"
[clusters.prod.hooks]
before_node = "drain"
while_out = "http://127.0.0.1:9/ready?token=secret"

[commands.drain]
command = ["true"]
restarts = "nothing"

[commands.upgrade]
command = ["true"]
restarts = "process"
arguments = { version = '26\.0\.\d+' }
"#;

#[test]
fn plan_and_start_validate_a_command_if_the_configuration_has_commands() {
    let fixture = with_worker();
    let upgrade = ["--run", "upgrade", "--argument", "version=26.0.4", "--max-write-gap", "5s"];
    let start = |line: &[&str]| fixture.run(&[&["start"], line].concat());

    // This configuration has no `[commands]` section, so only the worker can validate the command.
    let (code, unchecked) = json_plan(&fixture, &upgrade);
    assert_eq!(code, 0);
    assert_eq!(failed_checks(&unchecked), [("commandNotChecked", "unknown", "warn")].into());
    let (_, id, stderr) = start(&upgrade);
    assert!(!id.is_empty(), "{stderr}");
    assert!(!stderr.contains("nothing was started"), "{stderr}");
    fixture.run(&["watch", id.trim()]);

    // With that section, `plan` and `start` refuse the same requests, with the same code.
    fixture.write(FILE, fixture.configuration() + COMMANDS);
    for (line, refusal) in [
        (&["--run", "nosuch"][..], "commandUnknown"),
        (&["--run", "upgrade"], "commandRefused"),
        (&["--run", "upgrade", "--argument", "version=latest"], "commandRefused"),
        (&["--strategy", "Scavenge", "--plan-digest", unchecked["digest"].as_str().unwrap()], "planDigestDiffers"),
    ] {
        let (plan_code, plan) = json_plan(&fixture, line);
        let (start_code, id, stderr) = start(line);
        assert_eq!(plan_code, exit::REFUSED, "{line:?}");
        assert_eq!(plan["reasons"][0]["code"].as_str(), Some(refusal), "{line:?}");
        assert_eq!(start_code, exit::REFUSED, "{line:?}: {stderr}");
        assert!(id.is_empty(), "{line:?}: {stderr}");
        assert!(stderr.contains(refusal), "{line:?}: {stderr}");
    }

    let (_, unknown) = json_plan(&fixture, &["--run", "nosuch"]);
    assert!(unknown["reasons"][0]["remedy"].as_str().unwrap().contains("must be restarted"), "{unknown}");

    // A valid command has the digest that it had without the section.
    let (code, plan) = json_plan(&fixture, &upgrade);
    assert_eq!(code, 0);
    assert_eq!(plan["verdict"], "ready");
    assert_eq!(plan["digest"], unchecked["digest"]);
    assert_eq!(plan["strategy"], "Command");
    assert_eq!(plan["spec"]["operation"]["arguments"]["version"], "26.0.4");
    assert_eq!(plan["hooks"], serde_json::json!({ "beforeNode": "drain", "whileOut": "127.0.0.1:9" }));

    // The text shows the command, the hooks and the probe, even while the cluster is frozen.
    assert_eq!(fixture.run(&["freeze", "--until", "2040-01-01T00:00:00Z", "--why", "sales"]).0, 0);
    let (code, text, _) = fixture.run(&[&["plan"], &upgrade[..]].concat());
    assert_eq!(code, exit::REFUSED, "{text}");

    for line in [
        "NOT READY: command `upgrade version=26.0.4` on prod would wait, because the cluster is frozen\n",
        "\nEach node     run hook `drain`, run command `upgrade version=26.0.4`, wait for the process to restart, catch up\n",
        "\nHooks         before_node = drain, while_out = 127.0.0.1:9 (they run only if the worker",
        "\nProbe         a write that waits longer than 5 s blocks the next node\n",
        "\nBLOCKED  frozen: ada froze prod until",
    ] {
        assert!(text.contains(line), "{line} in {text}");
    }
}

/// Runs a worker in an empty environment, with no region except from these arguments. Returns its exit code and stderr.
fn worker_without_a_region(aws: &str, region: Option<&str>) -> (i32, String) {
    let mut fixture = Fixture::new();
    fixture.timeout_seconds = 120;
    fixture.set_env(region.map(|region| ("AWS_REGION", region)));
    let store = "[store]\nconnection = \"esdb://127.0.0.1:9?tls=false\"\n";
    fixture.write(FILE, format!("{store}[clusters.prod]\nseeds = [\"127.0.0.1:9\"]\n{aws}"));
    let (code, _, stderr) = fixture.run(&["worker"]);
    (code, stderr)
}

/// Simulates a booting machine: no region is configured, and the metadata service is not available yet.
#[test]
fn a_worker_without_a_region_exits_with_a_retryable_code() {
    let (code, printed) = worker_without_a_region("", None);
    assert_eq!(code, exit::UNREACHABLE, "{printed}");
    assert!(printed.contains("cluster prod") && printed.contains("AWS_REGION"), "{printed}");
}

#[test]
fn an_invalid_region_is_a_usage_error_that_suggests_the_correct_one() {
    for (aws, region, fix) in [
        ("aws = { region = \"eu_west_1\" }\n", None, "set eu-west-1 in the cluster's `aws` section"),
        ("", Some("eu-west-1a"), "set eu-west-1 in AWS_REGION"),
    ] {
        let (code, printed) = worker_without_a_region(aws, region);
        assert_eq!(code, exit::USAGE, "{printed}");
        assert!(printed.contains("cluster prod") && printed.contains(fix), "{printed}");
    }
}

#[test]
fn a_refusal_keeps_its_exit_code_on_a_broken_pipe() {
    let fixture = with_worker();
    let (_, id, stderr) = fixture.run(&["start", "--target-type", "r7g.large", "--wait"]);
    let id = id.lines().next().unwrap_or_else(|| panic!("{stderr}"));
    for line in [
        &["plan", "--target-type", "r7g.large"][..],
        &["plan", "--target-type", "r7g.large", "--output", "json"],
        &["status", id, "--exit-code"],
        &["watch", id, "--output", "json"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        assert_eq!(fixture.command(line).stdout(writer).run().0, exit::REFUSED, "{line:?}");
    }
}

/// A request that stays unfinished.
const SCHEDULED: [&str; 4] = ["--target-type", "m6i.2xlarge", "--not-before", "2099-01-01T00:00:00Z"];

#[test]
fn a_superseding_request_that_would_be_rejected_cancels_nothing() {
    let fixture = with_worker();
    let (_, old, stderr) = fixture.run(&[&["start"], &SCHEDULED[..]].concat());
    assert!(!stderr.contains("scheduled: scheduled"), "{stderr}");

    let (code, _, stderr) = fixture.run(&["start", "--target-type", "r7g.large", "--supersede", old.trim()]);
    assert_eq!(code, exit::REFUSED, "{stderr}");
    assert!(stderr.contains("architectureDiffers"), "{stderr}");
    assert!(stderr.contains("nothing was started"), "{stderr}");

    let (code, _, stderr) = fixture.run(&["start", "--target-type", "r6i.large", "--supersede", old.trim()]);
    assert_eq!(code, 0, "{stderr}");
    assert!(!stderr.contains("not checked"), "{stderr}");
}

#[test]
fn the_plan_of_an_unfinished_request_says_that_apply_continues_it() {
    let fixture = with_worker();
    let waiting = ["--target-type", "m6i.2xlarge", "--window", "0 0 29 2 */1h/UTC"];
    fixture.run(&[&["start"], &waiting[..]].concat());
    for (line, continues) in [(&waiting[..], true), (&waiting[..2], false)] {
        let (code, plan) = json_plan(&fixture, line);
        let reason = plan["reasons"][0].to_string();
        assert_eq!(code, exit::REFUSED, "{plan}");
        assert!(reason.contains("clusterBusy"), "{plan}");
        assert_eq!(reason.contains("would continue it"), continues, "{reason}");
    }
}

#[test]
fn a_window_is_refused_for_opening_on_either_of_two_days() {
    let fixture = with_worker();
    let with_window = |command: &[&str], cron: &str| {
        fixture.outcome(&[command, &SCHEDULED, &["--window", &format!("{cron}/1h/UTC")]].concat())
    };
    let either_day = "0 2 8-14 * SAT";
    for command in [&["plan"][..], &["start"], &["apply", "--yes", "--timeout", "1s"]] {
        assert_outcome(with_window(command, either_day), exit::REFUSED, &["badWindow", "SAT#2"]);
    }
    for cron in ["0 2 * * SAT#2", "0 2 8-14 * +SAT", "0 2 ? * SAT", "0 2 8-14 * ?"] {
        assert_outcome(with_window(&["plan"], cron), 0, &[]);
    }
}

#[test]
fn a_scheduled_request_is_checked_at_once_if_ec2_can_be_asked() {
    let fixture = with_worker();
    let misspelt = [&["start", "--target-type", "r6i.xlrage"], &SCHEDULED[2..]].concat();
    let (code, id, stderr) = fixture.run(&misspelt);
    assert_eq!(code, exit::REFUSED, "{stderr}");
    assert!(id.is_empty(), "{stderr}");
    assert!(stderr.contains("r6i.xlrage"), "{stderr}");
    assert!(stderr.contains("did you mean r6i.xlarge?"), "{stderr}");

    // Without credentials it is stored, with a warning.
    let (code, _, stderr) = fixture.command(&misspelt).env_remove("AWS_ACCESS_KEY_ID").run();
    assert_eq!(code, 0, "{stderr}");
    assert!(stderr.contains("may be rejected at its start time"), "{stderr}");
}

#[test]
fn apply_says_once_what_ctrl_c_does_beside_a_standing_worker() {
    let fixture = with_worker();
    let id = fixture.run_ok(&[&["start"], &SCHEDULED[..]].concat());
    let apply = fixture.command(&["apply", "--update", id.trim(), "--yes"]).spawn("apply");
    apply.wait_for_log("Ctrl-C does not pause", 60);
    assert_eq!(apply.log().matches("Ctrl-C").count(), 1, "{}", apply.log());
}

#[test]
fn the_short_help_of_apply_shows_gates_and_windows() {
    let help = Fixture::new().run_ok(&["apply", "-h"]);
    assert!(help.contains("--gates") && help.contains("--window"), "{help}");
}

/// Runs `plan` with the waivers that its own refusal prints.
fn plan_with_printed_waivers(fixture: &Fixture, code: &str) -> (i32, String) {
    let (exit_code, refusal) = fixture.outcome(&["plan", "--target-type", "m6i.2xlarge"]);
    assert_eq!(exit_code, exit::REFUSED, "{refusal}");
    let start = refusal.find(&format!("--waive {code}")).unwrap_or_else(|| panic!("{refusal}"));
    let options = refusal[start..].split(['`', '\n']).next().unwrap();
    fixture.program("sh", &["-c", &format!("esdb-rollout plan --target-type m6i.2xlarge {options}")]).outcome()
}

#[test]
fn doctor_and_plan_name_the_way_out_for_instances_of_terraform() {
    let fixture = with_worker();
    let tag = "esdb-rollout-accepts";
    assert!(!fixture.output_of(&["doctor"]).contains(tag));

    fixture.world().with(|w| (0..4).for_each(|n| w.set_client_token(n, "terraform-1")));
    assert_outcome(fixture.outcome(&["doctor"]), 0, &["resizes are refused, because Terraform manages", tag]);
    assert_outcome(plan_with_printed_waivers(&fixture, "infrastructureAsCode"), 0, &["WAIVED"]);

    let instances = fixture.world().with(|w| [0, 1, 2, 3].map(|n| w.instance_of(n).clone()));
    fixture.world().with(|w| w.create_tags(&instances, &[(tag.into(), "infrastructureAsCode".into())])).unwrap();
    assert!(!fixture.output_of(&["doctor"]).contains(tag));
    fixture.run_ok(&["plan", "--target-type", "m6i.2xlarge", "--strict"]);
}

#[test]
fn doctor_warns_of_a_server_version_that_can_crash_in_a_loop() {
    for (version, warns) in [("26.0.0.1", true), (VERSION, false)] {
        let fixture = Fixture::with_cluster(config(version));
        assert_eq!(fixture.output_of(&["doctor"]).contains("--waive serverCrashLoop --why"), warns, "{version}");
    }
}

#[test]
fn an_upgrade_without_a_backup_warns_when_it_is_booked_and_its_retry_prints_the_apply_that_starts_it() {
    let fixture = Fixture::with_cluster(crate::support::config("26.0.3"));
    fixture.write(FILE, format!("standing_worker = false\n{}", fixture.read(FILE)));
    fixture.extend_config(
        "[commands.upgrade]\ncommand = ['false']\nrestarts = 'process'\nrestart_wait_seconds = 1\n\
         on_restart_timeout = 'continue'\narguments = { version = '.*' }\n",
    );
    let upgrade = ["--run", "upgrade", "--argument", "version=26.1.3"];

    let apply = [&["apply", "--yes", "--waive", "noRecentBackup", "--why", "tested"], &upgrade[..]].concat();
    assert_outcome(fixture.outcome(&apply), exit::FAILED, &["taskFailed"]);

    let (_, update, advice) = fixture.run(&["retry"]);
    assert_outcome(
        fixture.outcome(&["apply", "--update", update.trim(), "--yes"]),
        exit::REFUSED,
        &["create-snapshots"],
    );
    let (_, command) =
        advice.lines().find_map(|line| line.split_once("accept that risk: esdb-rollout")).expect(&advice);
    let pasted = format!("'{}' {command} --yes", env!("CARGO_BIN_EXE_esdb-rollout"));
    assert_outcome(fixture.program("sh", &["-c", &pasted]).outcome(), exit::FAILED, &["taskFailed"]);

    let booking = [&["start", "--not-before", "2040-01-01T00:00:00Z"], &upgrade[..]].concat();
    assert_outcome(fixture.outcome(&booking), 0, &["warning: noRecentBackup"]);
}

//! `esdb-rollout policy`: it prints `tests/fixtures/policies/`, and allows exactly the calls that the features make.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use esdb_rollout::event::{CheckOutcome, Severity};
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout_rig::{Rig, quick_world};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixture::process::Output;
use crate::fixture::{AWS_KEYS, FILE, Fixture, REPOSITORY, exit};
use crate::support::{Cluster, VERSION, config};

/// A cluster that is never contacted.
const OFFLINE: &str = "[clusters.prod]\nseeds = ['127.0.0.1:1']\naws.region = 'eu-west-1'\n";
const WITHOUT_DISCOVERY: &str = "--tag Cluster=eventstore-prod --account 123456789012";
const KEY: &str = "arn:aws:kms:eu-west-1:123456789012:key/KEY";

/// Runs `policy`, and returns its exit code, stdout and stderr.
fn run(configuration: &str, options: &str) -> Output {
    let mut fixture = Fixture::new();
    fixture.set_env(AWS_KEYS);
    fixture.write(FILE, configuration);
    fixture.command(&["policy"]).args(&Vec::from_iter(options.split_whitespace())).run()
}

fn statements(configuration: &str, options: &str) -> Vec<Value> {
    let (code, stdout, stderr) = run(configuration, options);
    assert_eq!(code, 0, "{stderr}");
    let policy: Value = serde_json::from_str(&stdout).expect("JSON");
    assert_eq!(policy["Version"], "2012-10-17");
    policy["Statement"].as_array().expect("statements").clone()
}

fn with_every_feature() -> Vec<Value> {
    let options = format!("{WITHOUT_DISCOVERY} --hold-capacity --ssm --kms-key {KEY}");
    statements(&format!("{OFFLINE}auto_scaling_groups = 'suspend'"), &options)
}

/// The allowed actions of a service, without its prefix.
fn actions(statements: &[Value], service: &str) -> BTreeSet<String> {
    let all = statements.iter().flat_map(|statement| statement["Action"].as_array().expect("actions"));
    all.filter_map(|action| action.as_str()?.strip_prefix(service)?.strip_prefix(':')).map(str::to_owned).collect()
}

fn by_sid<'a>(statements: &'a [Value], sid: &str) -> &'a Value {
    statements.iter().find(|statement| statement["Sid"] == sid).unwrap_or(&Value::Null)
}

/// The contents of the files with this extension, in a directory of the repository and below it.
fn files(directory: &str, extension: &str) -> Vec<String> {
    let mut pending: Vec<PathBuf> = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join(directory)];
    let mut contents = vec![];
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(std::fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry").path()));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            contents.push(std::fs::read_to_string(path).expect("text"));
        }
    }
    contents
}

/// The statements of a policy in `tests/fixtures/policies/`. `tests/world/docs_install.rs` checks what they allow.
fn expected(policy: &str) -> Vec<Value> {
    let parsed: Value = serde_json::from_str(policy).expect(policy);
    parsed["Statement"].as_array().expect("statements").clone()
}

#[test]
fn the_printed_statements_match_the_fixtures() {
    let default = expected(include_str!("../fixtures/policies/default.json"));
    let any_key = expected(include_str!("../fixtures/policies/any-volume-key.json"));
    assert_eq!([default, any_key.clone()].concat(), statements(OFFLINE, WITHOUT_DISCOVERY));

    let in_fixtures: Vec<Value> =
        files("tests/fixtures/policies", "json").iter().flat_map(|text| expected(text)).collect();
    let printed = [with_every_feature(), any_key].concat();
    for statement in in_fixtures.iter().chain(&printed) {
        assert!(printed.contains(statement), "a fixture has a statement that is not printed: {statement:#}");
        assert!(in_fixtures.contains(statement), "the fixtures lack a statement: {statement:#}");
    }
}

#[test]
fn the_ssm_statements_allow_exactly_what_the_packaged_scripts_call() {
    let scripts = files("packaging/upkeep", "sh").concat();
    let code: Vec<&str> = scripts.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
    let code = code.join("\n");
    let words_after = |prefix: &str| -> BTreeSet<String> {
        let word = |rest: &str| rest.chars().take_while(|c| c.is_ascii_alphabetic() || *c == '-').collect();
        code.split(prefix).skip(1).map(word).collect()
    };

    let printed = with_every_feature();
    let called: BTreeSet<String> = words_after("aws ssm ").iter().map(|call| call.replace('-', "")).collect();
    assert_eq!(actions(&printed, "ssm").iter().map(|action| action.to_lowercase()).collect::<BTreeSet<_>>(), called);

    let arn = |name| format!("arn:aws:ssm:eu-west-1::document/AWS-Run{name}");
    let documents: Vec<String> = words_after("AWS-Run").into_iter().map(arn).collect();
    assert_eq!(by_sid(&printed, "SendDocuments")["Resource"], json!(documents));
}

/// Runs an update of one node while IAM denies these actions. Returns its plan's warnings if it completes.
async fn update_without(denied: BTreeSet<String>, strategy: &str) -> Option<Vec<String>> {
    let rig = Rig::new(quick_world(1));
    rig.world.with(|w| w.facts_mut().denied = denied);
    let mut data = json!({ "cluster": "prod", "strategy": strategy, "nodes": ["esdb-4"] });
    if strategy.starts_with("Ec2InstanceTypeUpdate") {
        data["targetInstanceType"] = "m6i.xlarge".into();
    }

    let event = NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.expect("the request is stored");
    let (worker, _stop) = rig.spawn(0);
    let ended = tokio::time::timeout(Duration::from_secs(600), rig.until_end(Duration::from_secs(3600))).await;
    worker.abort();

    let stream = ended.ok()?;
    if stream.verdict() != "completed" {
        return None;
    }

    let checks = stream.state().plan.clone()?.checks.into_iter();
    let warnings = checks.filter(|c| c.outcome != Some(CheckOutcome::Passed) && c.severity != Some(Severity::Info));
    Some(warnings.map(|check| check.code).collect())
}

/// Each operation runs as usual with only its policy, and does not when one more action is denied. An action that
/// several policies share is denied only for the first.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn each_policy_is_sufficient_and_each_of_its_actions_is_needed() {
    let all = actions(&with_every_feature(), "ec2");
    // Every policy allows commands. The worker's tests show that an upgrade needs this action.
    let mut tested = BTreeSet::from(["DescribeSnapshots".to_owned()]);

    // Each row has the value of `--operations`, its strategy, and the number of EC2 actions that its policy allows.
    for (options, strategy, action_count) in [
        ("resize", "Ec2InstanceTypeUpdate", 12),
        ("restart", "Ec2InstanceRestart", 11),
        ("reboot", "Ec2InstanceReboot", 10),
        ("scavenge", "Scavenge", 9),
        ("restart --hold-capacity", "Ec2InstanceRestartWithCapacity", 14),
    ] {
        let allowed = actions(&statements(OFFLINE, &format!("{WITHOUT_DISCOVERY} --operations {options}")), "ec2");
        assert_eq!(allowed.len(), action_count, "{options}: {allowed:?}");

        let usual = update_without(BTreeSet::new(), strategy).await;
        assert!(usual.is_some(), "{strategy}");
        assert_eq!(update_without(&all - &allowed, strategy).await, usual, "{options}");

        for action in allowed {
            let is_untested = tested.insert(action.clone());
            if is_untested {
                assert_ne!(update_without([action.clone()].into(), strategy).await, usual, "{action} is not needed");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_fills_in_the_account_instances_groups_keys_and_types() {
    let cluster = Cluster::start(config(VERSION)).await;
    cluster.until("a leader", |w| w.leader().is_some()).await;

    let ids: Vec<String> = cluster.world.with(|w| {
        w.facts_mut().instances[1].volumes[0].kms_key = Some(KEY.into());
        w.facts_mut().instances[2].auto_scaling_group = Some("db*".into());
        (0..w.node_count()).map(|n| w.instance_of(n).to_string()).collect()
    });

    let ec2 = cluster.wire.ec2_endpoint().expect("EC2 is served");
    let seed = &cluster.addresses[0];
    let mut configuration = format!(
        "[clusters.prod]\nseeds = ['{seed}']\nvoters = 3\ntls = false\nfence = false\nallowed_types = ['r6i.*']\n\
         auto_scaling_groups = 'suspend'\naws = {{ region = 'eu-west-1', endpoint = 'http://{ec2}' }}\n"
    );

    for (n, (id, address)) in ids.iter().zip(&cluster.addresses).enumerate() {
        configuration += &format!("nodes.esdb-{n} = {{ instance_id = '{id}', address = '{address}' }}\n");
    }

    let printed = statements(&configuration, "");
    let arns: Vec<String> = ids.iter().map(|id| format!("arn:aws:ec2:eu-west-1:123456789012:instance/{id}")).collect();
    let modify = by_sid(&printed, "ModifyInstanceTypeOnly");
    assert_eq!(modify["Resource"], json!(arns));
    assert_eq!(modify["Condition"], json!({ "StringLike": { "ec2:Attribute/InstanceType": ["m6i.large", "r6i.*"] } }));
    assert_eq!(by_sid(&printed, "UseVolumeKeys")["Resource"], json!([KEY]));

    // The `*` in the group's name is escaped.
    let group = "arn:aws:autoscaling:eu-west-1:123456789012:autoScalingGroup:*:autoScalingGroupName/db${*}";
    assert_eq!(by_sid(&printed, "SuspendProcesses")["Resource"], json!([group]));

    // There is no statement for the disabled fencing tag, and a scavenge suspends no group.
    assert_eq!(by_sid(&printed, "TagCurrentInstance"), &Value::Null);
    let scavenge = statements(&configuration, &format!("{WITHOUT_DISCOVERY} --operations scavenge"));
    assert_eq!(by_sid(&scavenge, "SuspendProcesses"), &Value::Null);

    // If the instances lack the tag, a note has the command that adds it.
    let (code, _, stderr) = run(&configuration, "--tag Cluster=prod");
    assert_eq!(code, 0, "{stderr}");
    assert!(stderr.contains(&format!("--resources {}", ids.join(" "))), "{stderr}");

    // If discovery is denied, no incomplete policy is printed.
    cluster.world.with(|w| w.facts_mut().denied.insert("DescribeVolumes".into()));
    let (code, stdout, stderr) = run(&configuration, "");
    assert_ne!(code, 0, "{stderr}");
    assert!(stdout.is_empty(), "{stderr}");
    assert!(stderr.contains("--account ID"), "{stderr}");
    cluster.wire.shutdown().await;
}

#[test]
fn listed_keys_replace_the_wildcard_and_only_a_start_needs_a_key() {
    let keys = |options: &str| {
        let printed = statements(OFFLINE, &format!("{WITHOUT_DISCOVERY} {options}"));
        ["UseVolumeKeys", "GrantVolumeKeys"].map(|sid| by_sid(&printed, sid)["Resource"].clone())
    };
    assert_eq!(keys(&format!("--kms-key {KEY}")), [json!([KEY]), json!([KEY])]);
    assert_eq!(keys("--operations reboot,scavenge"), [Value::Null, Value::Null]);
}

#[test]
fn a_policy_that_is_too_long_has_a_note() {
    let note = |keys: usize| {
        let keys: String = (0..keys).map(|n| format!(" --kms-key {KEY}{n}")).collect();
        run(OFFLINE, &format!("{WITHOUT_DISCOVERY}{keys}")).2
    };
    assert_eq!(note(0), "");
    assert_eq!(note(1), "");
    assert!(note(100).contains("IAM allows 10240"));
}

#[test]
fn a_policy_without_ssm_has_a_note_if_a_packaged_script_is_configured() {
    let configuration = format!(
        "{OFFLINE}[clusters.test]\nseeds = ['127.0.0.1:2']\naws.region = 'eu-west-1'\n\
         [commands.patch]\ncommand = ['{REPOSITORY}/packaging/upkeep/ssm-patch.sh']\nrestarts = 'machine'\n\
         clusters = ['prod']\n\
         [commands.set]\ncommand = ['/absent/esdb-rollout/upkeep/change-setting.sh']\nrestarts = 'process'\n\
         clusters = ['prod']\n\
         [commands.image]\ncommand = ['{REPOSITORY}/packaging/upkeep/replace-root.sh']\nrestarts = 'machine'\n\
         [commands.own]\ncommand = ['/bin/true']\nrestarts = 'nothing'\n"
    );

    let note = |options: &str| {
        let (code, stdout, stderr) = run(&configuration, &format!("{WITHOUT_DISCOVERY} --kms-key {KEY} {options}"));
        assert_eq!(code, 0, "{stdout}\n{stderr}");
        assert!(serde_json::from_str::<Value>(&stdout).is_ok(), "{stdout}\n{stderr}");
        stderr
    };
    assert!(note("").contains("to run `patch`, `set`; add --ssm"), "{}", note(""));
    assert_eq!(note("--ssm"), "");
    assert_eq!(note("--cluster test"), "");
}

#[test]
fn clusters_share_a_policy_only_if_they_share_a_role() {
    let second = format!("{OFFLINE}[clusters.china]\nseeds = ['127.0.0.1:2']\naws.region = 'cn-north-1'\n");
    let arns = ["arn:aws-cn:ec2:cn-north-1:123456789012:instance/*", "arn:aws:ec2:eu-west-1:123456789012:instance/*"];
    assert_eq!(by_sid(&statements(&second, WITHOUT_DISCOVERY), "StopAndStart")["Resource"], json!(arns));

    let role = "arn:aws-cn:iam::123456789012:role/rollout";
    let with_role = format!("{second}aws.role_arn = '{role}'\n");
    assert_eq!(statements(&with_role, "--assume-roles")[0]["Resource"], json!([role]));
    let only_prod = statements(&with_role, &format!("{WITHOUT_DISCOVERY} --cluster prod"));
    assert_eq!(only_prod, statements(OFFLINE, WITHOUT_DISCOVERY));

    for (options, fix) in [
        (WITHOUT_DISCOVERY, "--cluster"),
        ("--cluster nosuch", "nosuch"),
        ("--account 123456789012", "--tag"),
        ("--tag Cluster", "KEY=VALUE"),
        ("--kms-key alias/db", "ARN of a key"),
        ("--operations reboot --hold-capacity", "`resize` or `restart`"),
    ] {
        let (code, stdout, stderr) = run(&with_role, options);
        assert_eq!(code, exit::USAGE, "{options}: {stderr}");
        assert!(stdout.is_empty(), "{options}: {stderr}");
        assert!(stderr.contains(fix), "{options}: {stderr}");
    }
}

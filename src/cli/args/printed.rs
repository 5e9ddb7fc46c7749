//! Checks that a printed `apply` is parsed into the request that it was printed from.

use proptest::collection::{btree_map, vec};
use proptest::option::of;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

use crate::cli::command_line::{CliCommand, CommandLine};
use crate::codec::ParsedRequest;
use crate::config::Config;
use crate::event::{Spec, UpdateRequested};

/// Names and values that need quoting.
fn text() -> impl Strategy<Value = String> {
    "[-a-z'\"`$*;é][a-z0-9 ,'\"`$#é]{0,5}[a-z]"
}

fn seconds(least: f64) -> impl Strategy<Value = f64> {
    (0..3000u32, select(vec![0.25, 1.0])).prop_map(move |(count, unit)| least + f64::from(count) * unit)
}

fn operation() -> impl Strategy<Value = Value> {
    let types = || select(vec!["m6i.large", "r7g.2xlarge", "m6i.xlarge,esdb-4=m6i.large"]);
    let fallbacks = of(subsequence(vec!["m5.large", "m7i.large"], 1..=2));
    let resize =
        (types(), fallbacks, of(seconds(5.0)), any::<bool>()).prop_map(|(target, fallbacks, canary, holds)| {
            let strategy = if holds { "Ec2InstanceTypeUpdateWithCapacity" } else { "Ec2InstanceTypeUpdate" };
            let canary = canary.map(|seconds| json!({ "seconds": seconds }));
            json!({ "strategy": strategy, "targetInstanceType": target, "fallbackTypes": fallbacks, "canary": canary })
        });
    let plain = select(vec!["Ec2InstanceRestart", "Ec2InstanceRestartWithCapacity", "Ec2InstanceReboot"]);
    let run = (btree_map("[a-z]{1,4}", text(), 0..3), of(Just("24.10.14"))).prop_map(|(arguments, version)| {
        json!({ "strategy": "Command", "run": { "command": "up", "arguments": arguments, "expectVersion": version } })
    });
    let scavenges =
        vec![json!({}), json!({ "throttlePercent": 20, "threshold": 3 }), json!({ "allChunks": true, "threads": 2 })];
    prop_oneof![
        resize,
        plain.prop_map(|strategy| json!({ "strategy": strategy })),
        run,
        select(scavenges).prop_map(|options| json!({ "strategy": "Scavenge", "scavenge": options })),
    ]
}

prop_compose! {
    fn request()(
        mut data in operation(),
        (cluster, nodes) in (text(), of(vec(text(), 1..3))),
        gates in of(subsequence(vec!["beforeLeader", "afterFirst", "eachNode"], 1..=3)),
        window in of((select(vec!["0 2 * * SAT", "*/5 1-3 * * */2"]), 1..300u32, select(vec!["UTC", "Europe/Madrid"]))),
        (dwell, timeout) in (of(seconds(0.0)), of(seconds(60.0))),
        on_failure in of(select(vec!["rollBackNode", "rollBackAll", "hold"])),
        on_silent_node in of(select(vec!["hold", "reboot"])),
        (accepts_downtime, why) in (of(Just(true)), of(select(vec!["Ann's sale: $5", "-x", "see `df`"]))),
        probe in of(of(seconds(0.25))),
        (only_from, limit) in (of(subsequence(vec!["m5.large", "m6i.large"], 1..=2)), of(seconds(10.0))),
    ) -> UpdateRequested {
        let options = json!({
            "cluster": cluster, "nodes": nodes, "gates": gates, "dwellSeconds": dwell, "nodeTimeoutSeconds": timeout,
            "window": window.map(|(cron, minutes, zone)| json!({ "cron": cron, "minutes": minutes, "timeZone": zone })),
            "onFailure": on_failure, "onSilentNode": on_silent_node, "acceptDowntime": accepts_downtime, "why": why,
            "probe": probe.map(|limit| json!({ "maxWriteGapSeconds": limit })),
            "onlyFrom": only_from, "startWithinSeconds": limit,
        });
        data.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
        ParsedRequest::read(data).unwrap().request
    }
}

/// Parses a command line as a shell passes it on.
fn parse(command: &str) -> UpdateRequested {
    let shell = std::process::Command::new("sh").args(["-c", &format!(r"printf '%s\0' {command}")]).output().unwrap();
    let words = String::from_utf8(shell.stdout).unwrap();
    let words = Vec::from_iter(words.split_terminator('\0'));
    let (request, operation) = match CommandLine::read_from(words).unwrap_or_else(|e| panic!("{command}\n{e}")).command
    {
        CliCommand::Apply(args) => (args.request, args.operation),
        CliCommand::Start(args) => (args.request, args.operation),
        other => panic!("{other:?}"),
    };
    let submission = operation.request(&request, None, &Config::default()).unwrap();
    UpdateRequested { by: None, ..submission.request }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_printed_apply_gives_its_request_back(request in request()) {
        let command = request.apply_command();
        prop_assert_eq!(parse(&command), request, "{}", command);
    }
}

#[test]
fn every_option_is_generated() {
    let mut runner = TestRunner::deterministic();
    let specs = Vec::from_iter((0..150).map(|_| json!(request().new_tree(&mut runner).unwrap().current().spec)));

    let sample = json!(Spec::with_every_option());
    // Only `rollback` sets it.
    for name in sample.as_object().unwrap().keys().filter(|name| *name != "rollbackOf") {
        assert!(specs.iter().any(|spec| !spec[name].is_null()), "`request` in printed.rs never generates {name}");
    }
}

#[test]
fn every_option_has_a_flag() {
    // Only `rollback` sets it.
    let spec = Spec { rollback_of: None, ..Spec::with_every_option() };
    let request = UpdateRequested { spec, ..esdb_rollout_rig::request("m6i.xlarge") };
    assert_eq!(
        parse(&request.apply_command()).spec,
        request.spec,
        "see `UpdateRequested::apply_command` and `OperationArgs::spec`"
    );
}

#[test]
fn an_argument_has_one_value() {
    let read =
        |second| CommandLine::read_from(["x", "start", "--run", "set", "--argument", "a=1", "--argument", second]);
    assert!(read("a=2").unwrap_err().to_string().contains("--argument a has two different values"));
    assert!(read("a=1").is_ok() && read("b=2").is_ok());
}

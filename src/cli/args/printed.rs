//! Checks that every suggested command is parsed, and that a printed `apply` gives the request that it was printed from.

use std::collections::BTreeSet;
use std::path::PathBuf;

use jiff::Timestamp;
use proptest::collection::{btree_map, vec};
use proptest::option::of;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use regex_lite::Regex;
use serde_json::{Value, json};

use crate::cli::command_line::{CliCommand, CommandLine};
use crate::codec::ParsedRequest;
use crate::config::Config;
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::event::{Spec, UpdateRequested};
use crate::views::{Audience, Reader, Suggestion};

const UPDATE: UpdateId = UpdateId(uuid::Uuid::from_u128(0x6f1c_2a34_5b6c_4d7e_8f90_a1b2_c3d4_e5f6));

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
fn read(command: &str) -> CliCommand {
    let shell = std::process::Command::new("sh").args(["-c", &format!(r"printf '%s\0' {command}")]).output().unwrap();
    let words = String::from_utf8(shell.stdout).unwrap();
    CommandLine::read_from(words.split_terminator('\0')).unwrap_or_else(|e| panic!("{command}\n{e}")).command
}

fn parse(command: &str) -> UpdateRequested {
    let (request, operation) = match read(command) {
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

/// One command of each kind. A new kind does not compile until it is here.
fn suggestions() -> Vec<Suggestion> {
    use Suggestion::*;
    let cluster = || ClusterName::from("-o'neil; x");
    let request = UpdateRequested { not_before: Some(Timestamp::MAX), ..esdb_rollout_rig::request("m6i.xlarge") };
    let of_an_update = [Status, Watch, History, Report, Pause, Resume, Cancel, Retry, Rollback, Continue, Run, Move];

    let mut all = Vec::from_iter(of_an_update.map(|of| of(UPDATE)));
    all.extend([StatusOf, Recover, Thaw].map(|of| of(cluster())));
    all.extend([None, Some(Timestamp::MAX)].map(|until| Freeze(cluster(), until)));
    all.extend([false, true].map(|is_requested| Approve { update: UPDATE, answers: Revision(9), is_requested }));
    all.extend([Suggestion::apply(&request, ""), Suggestion::book_instead(UPDATE, &request)]);
    for suggestion in &all {
        match suggestion {
            Status(_) | Watch(_) | History(_) | Report(_) | Pause(_) | Resume(_) | Cancel(_) | Retry(_) => {}
            Rollback(_) | Continue(_) | Run(_) | Move(_) | StatusOf(_) | Recover(_) | Thaw(_) | Freeze(..) => {}
            Approve { .. } | Both(..) => {}
            // `literals` finds these.
            Bare(_) | Arguments(_) | Shell(_) => {}
        }
    }
    all
}

/// The commands that the source spells out: the literal arguments of a suggestion, and those in stored prose or a log.
fn literals() -> BTreeSet<String> {
    let pattern = r#"(?:Suggestion::Bare\("|Suggestion::Arguments\(format!\(\s*"|`esdb-rollout )([a-z][^`"]*)"#;
    let literal = Regex::new(pattern).unwrap();
    let continuation = Regex::new(r"\\\n\s*").unwrap();
    let id = Regex::new(r"\{(id|update|old|active|superseding|undone|other)?\}").unwrap();
    let name = Regex::new(r"\{\w+\}").unwrap();

    let mut commands = BTreeSet::new();
    let mut paths = vec![PathBuf::from("src")];
    paths.extend(["core", "esdb", "store", "views", "worker"].map(|name| format!("crates/{name}/src").into()));
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && !["tests", "printed.rs"].iter().any(|name| path.to_string_lossy().contains(name))
        {
            let source = std::fs::read_to_string(&path).unwrap();
            let source = continuation.replace_all(source.split("#[cfg(test)]\nmod tests {").next().unwrap(), "");
            for found in literal.captures_iter(&source) {
                let command = id.replace_all(&found[1], UPDATE.to_string()).replace("{strategy}", "restart");
                commands.insert(format!("esdb-rollout {}", name.replace_all(&command, "name")));
            }
        }
    }
    commands
}

#[test]
fn every_suggested_command_is_parsed() {
    let mut commands = literals();
    // Two comments only name a subcommand, without its values.
    commands.retain(|command| !["esdb-rollout setup", "esdb-rollout start --from"].contains(&command.as_str()));
    assert!(commands.len() > 20, "{commands:?}");
    for reader in [Reader::Program, Reader::Script, Reader::Keyboard, Reader::KeyboardWithOffers] {
        let options = "--config a.toml --store esdb://a:2113 ".to_owned();
        for audience in [Audience::of(reader), Audience { options, has_short_ids: true, ..Audience::of(reader) }] {
            commands.extend(suggestions().iter().map(|suggestion| suggestion.line(&audience)));
        }
    }

    for command in commands.iter().flat_map(|commands| commands.split(" && ")) {
        read(&command.replace(" TIME", " '2999-01-01 00:00 UTC'").replace(" TYPE", " m6i.large"));
    }
}

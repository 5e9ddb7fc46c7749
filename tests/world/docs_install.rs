//! Checks the manual against the source: configuration keys and defaults, environment variables, exit codes, and the
//! systemd unit's timeouts. It also checks what the IAM policies allow, of which
//! `tests/program/policy.rs` shows that the program prints them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use esdb_rollout::config::{Config, ConfigError};
use esdb_rollout::domain::capacity::{DRY_RUN_RESERVATION, RESERVED_PLACES};
use esdb_rollout::domain::ids::{ClusterName, NodeName};
use esdb_rollout::domain::inspection::IamAction;
use esdb_rollout::domain::instance::FENCE_TAG;
use esdb_rollout::exit::{self, Exit};
use esdb_rollout::lease::{HEARTBEAT_EVERY, LEASE};
use esdb_rollout::lifecycle::limits::{FIRST_ANSWER_TIMEOUT, START_TIMEOUT, STOP_TIMEOUT};
use serde_json::Value;

const SET_UP: &str = include_str!("../../docs/how-to/first-resize.md");
const RUN_WORKERS: &str = include_str!("../../docs/how-to/run-workers.md");
const WEB_PAGE: &str = include_str!("../../docs/how-to/web-page.md");
const WORKERS: &str = include_str!("../../docs/reference/workers.md");
const PERMISSIONS: &str = include_str!("../../docs/reference/permissions.md");
const CONFIGURATION: &str = include_str!("../../docs/reference/configuration.md");

const DEFAULT_POLICY: &str = include_str!("../fixtures/policies/default.json");
const CAPACITY_POLICY: &str = include_str!("../fixtures/policies/capacity.json");
const AUTO_SCALING_POLICY: &str = include_str!("../fixtures/policies/auto-scaling.json");

const UNIT: &str = include_str!("../../packaging/debian/esdb-rollout.service");
const SAMPLE: &str = include_str!("../../packaging/debian/esdb-rollout.toml");

// The headers of the manual's tables.
const KEYS: &str = "| key | meaning | default |";
const VARIABLES: &str = "| variable | meaning |";
const EXIT_CODES: &str = "| worker exit code | cause | systemd |";

/// Every section, with its required keys and one unknown key.
const WITH_UNKNOWN_KEYS: &str = r#"
unknown = 1
[store]
connection = "esdb://a"
unknown = 1
[clusters.NAME]
seeds = ["a:1"]
unknown = 1
[clusters.NAME.aws]
unknown = 1
[clusters.NAME.nodes.NODE]
instance_id = "i-1"
unknown = 1
"#;

/// The sections that have required keys, without those keys.
const EMPTY: &str = "[store]\n[clusters.NAME]\n[clusters.NAME.nodes.NODE]\n";

/// A page's code blocks in one language, without any list indentation.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        let Some(tag) = line.trim_start().strip_prefix("```") else { continue };
        let indent = line.len() - line.trim_start().len();
        let body = lines.by_ref().take_while(|l| l.trim() != "```");
        let body: Vec<&str> = body.map(|l| l.get(indent..).unwrap_or_default()).collect();
        if tag == language {
            blocks.push(body.join("\n"));
        }
    }
    blocks
}

/// The body cells of every table that has this header.
fn table<'a>(page: &'a str, head: &str) -> Vec<Vec<&'a str>> {
    let head = format!("\n{head}\n");
    assert!(page.contains(&head), "no table {head}");
    let rows = page.split(&head).skip(1).flat_map(|after| after.lines().skip(1).take_while(|l| l.starts_with('|')));
    rows.map(|l| l.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// The contents of a cell that consists of one code span.
fn code_span(cell: &str) -> &str {
    let inner = cell.strip_prefix('`').and_then(|c| c.strip_suffix('`'));
    inner.unwrap_or_else(|| panic!("expected something in backticks, found {cell}"))
}

/// The pages about workers on one line, so that matches do not depend on line wrapping.
fn prose() -> String {
    [RUN_WORKERS, WORKERS, PERMISSIONS].into_iter().flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

/// Reads the Rust sources under a path, without their tests.
fn sources(below: &str) -> Vec<String> {
    let mut unvisited = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join(below)];
    let mut sources = Vec::new();
    while let Some(path) = unvisited.pop() {
        if path.is_dir() {
            let entries = fs::read_dir(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
            unvisited.extend(entries.map(|entry| entry.expect("an entry of the directory").path()));
        } else if path.extension().is_some_and(|e| e == "rs") && !path.to_string_lossy().ends_with("tests.rs") {
            let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
            sources.push(text.split("#[cfg(test)]").next().unwrap_or_default().to_owned());
        }
    }

    assert!(!sources.is_empty(), "no source at {below}");
    sources
}

/// The full path of every key that the parser accepts, taken from its errors for unknown keys. Excludes sections.
fn known_keys() -> BTreeSet<String> {
    let ConfigError { problems } =
        Config::parse(Path::new("x.toml"), WITH_UNKNOWN_KEYS).expect_err("unknown keys are rejected");
    assert_eq!(problems.len(), WITH_UNKNOWN_KEYS.matches("unknown").count(), "{problems:?}");

    let mut known = BTreeSet::new();
    for problem in &problems {
        let section = problem.key.strip_suffix("unknown").unwrap_or_else(|| panic!("{problem}"));
        let names = problem.expected.strip_prefix("one of ").unwrap_or_else(|| panic!("{problem}"));
        known.extend(names.split(", ").map(|name| format!("{section}{name}")));
    }

    let is_section = |key: &str| known.iter().any(|other| other.starts_with(&format!("{key}.")));
    known.iter().filter(|key| !is_section(key)).cloned().collect()
}

#[test]
fn documented_keys_match_the_parser() {
    let rows = table(CONFIGURATION, KEYS);
    let documented: BTreeSet<String> = rows.iter().map(|row| code_span(row[0]).to_owned()).collect();
    assert_eq!(documented.len(), rows.len(), "a key is listed twice");
    assert_eq!(documented, known_keys());
}

#[test]
fn required_keys_match_the_parser() {
    let ConfigError { problems } = Config::parse(Path::new("x.toml"), EMPTY).expect_err("required keys are missing");
    let required: BTreeSet<&str> = problems.iter().map(|problem| problem.key.as_str()).collect();

    let rows = table(CONFIGURATION, KEYS);
    let documented: BTreeSet<&str> =
        rows.iter().filter(|row| row[1].contains("required")).map(|row| code_span(row[0])).collect();
    assert_eq!(documented, required);
}

#[test]
fn documented_defaults_match_the_source() {
    let minimal: String = WITH_UNKNOWN_KEYS.split_inclusive('\n').filter(|line| !line.starts_with("unknown")).collect();
    let config = Config::parse(Path::new("x.toml"), &minimal).expect("a minimal configuration");
    let store = config.store.as_ref().expect("a store");
    let cluster = &config.clusters[&ClusterName::from("NAME")];
    let node = &cluster.nodes[&NodeName::from("NODE")];
    let first_answer = cluster.first_answer_timeout.unwrap_or(FIRST_ANSWER_TIMEOUT);

    let defaults = BTreeMap::from([
        // The parsed value is private. `tests/program/apply.rs` checks the default by its effect on `plan`.
        ("standing_worker", true.to_string()),
        ("store.max_concurrent_updates", store.max_concurrent_updates.to_string()),
        ("clusters.NAME.tls", cluster.tls.to_string()),
        ("clusters.NAME.max_replication_delay_seconds", cluster.max_replication_delay.as_secs_f64().to_string()),
        ("clusters.NAME.first_answer_timeout_seconds", first_answer.as_secs_f64().to_string()),
        ("clusters.NAME.fence", cluster.fence.to_string()),
        ("clusters.NAME.allow_writes", cluster.allow_writes.to_string()),
        ("clusters.NAME.allow_open_store", cluster.allow_open_store.to_string()),
        ("clusters.NAME.auto_scaling_groups", "refuse".to_owned()),
        ("clusters.NAME.max_reserved_places", RESERVED_PLACES.to_string()),
        ("clusters.NAME.nodes.NODE.address_translated", node.address_translated.to_string()),
    ]);

    let rows = table(CONFIGURATION, KEYS);
    // A default that is a value is in backticks.
    let values = rows.iter().filter(|row| row[2].starts_with('`'));
    let documented: BTreeMap<&str, String> =
        values.map(|row| (code_span(row[0]), code_span(row[2]).to_owned())).collect();
    assert_eq!(documented, defaults);
}

#[test]
fn configuration_examples_parse() {
    let (whole, parts): (Vec<_>, Vec<_>) =
        blocks(CONFIGURATION, "toml").into_iter().partition(|b| b.contains("[store]"));
    assert!(!whole.is_empty(), "no complete configuration");
    assert!(!parts.is_empty(), "no partial configuration");

    for block in &whole {
        let config = Config::parse(Path::new("x.toml"), block).unwrap_or_else(|e| panic!("{e}\n{block}"));
        assert!(config.store.is_some(), "{block}");
        assert!(!config.clusters.is_empty(), "{block}");
    }

    for block in &parts {
        let block = format!("[clusters.eventstore-prod]\nseeds = [\"a\"]\n{block}");
        Config::parse(Path::new("x.toml"), &block).unwrap_or_else(|e| panic!("{e}\n{block}"));
    }
}

#[test]
fn the_uncommented_package_sample_matches_the_first_example() {
    // A setting directly follows its `#`, while a comment has a space there.
    let setting =
        |line: &'static str| line.strip_prefix('#').filter(|rest| rest.starts_with(|c: char| !c.is_whitespace()));
    let uncommented: Vec<&str> = SAMPLE.lines().filter_map(setting).collect();

    let config = Config::parse(Path::new("x.toml"), &uncommented.join("\n")).unwrap_or_else(|e| panic!("{e}"));
    let example =
        Config::parse(Path::new("x.toml"), &blocks(CONFIGURATION, "toml")[0]).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(
        (config.store, config.clusters),
        (example.store, example.clusters),
        "the sample and the page's first example differ"
    );

    assert!(Config::parse(Path::new("x.toml"), SAMPLE).is_ok_and(|untouched| untouched.store.is_none()));
}

/// Strips comments and whitespace from a source.
fn compact(source: &str) -> String {
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.flat_map(str::chars).filter(|c| !c.is_whitespace()).collect()
}

/// Converts an SDK method name to its API action name.
fn action_of(method: &str) -> String {
    let capitalize = |word: &str| word[..1].to_ascii_uppercase() + &word[1..];
    method.split('_').filter(|word| !word.is_empty()).map(capitalize).collect()
}

/// The EC2 actions that a source calls, found as argument-less methods on `client()` or `ec2`.
fn calls(source: &str) -> BTreeSet<String> {
    let code = compact(source);
    let mut actions = BTreeSet::new();
    for receiver in ["client().", "ec2."] {
        for (at, _) in code.match_indices(receiver) {
            let rest = &code[at + receiver.len()..];
            let method: String = rest.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
            if rest[method.len()..].starts_with("()") {
                actions.insert(action_of(&method));
            }
        }
    }
    actions
}

/// The EC2 actions that a source names in its error messages.
fn named_in_errors(source: &str) -> BTreeSet<String> {
    let code = compact(source);
    let names = code.split("from_sdk_error(\"").skip(1).filter_map(|rest| rest.split('"').next());
    names.map(str::to_owned).collect()
}

/// The statements of a policy.
fn statements(policy: &str) -> Vec<Value> {
    let policy: Value = serde_json::from_str(policy).unwrap_or_else(|e| panic!("{e}: {policy}"));
    assert_eq!(policy["Version"], "2012-10-17");
    policy["Statement"].as_array().expect("a list of statements").clone()
}

/// The actions that a statement allows, without the `ec2:` prefix.
fn actions(statement: &Value) -> Vec<&str> {
    let actions = statement["Action"].as_array().expect("a list of actions").iter();
    actions.map(|a| a.as_str().and_then(|a| a.strip_prefix("ec2:")).unwrap_or_else(|| panic!("{a}"))).collect()
}

#[test]
fn the_policies_allow_exactly_the_calls_that_are_made() {
    let mut made = BTreeSet::new();
    let mut named = BTreeSet::new();
    for source in sources("crates/ec2/src") {
        made.extend(calls(&source));
        named.extend(named_in_errors(&source));
    }
    named.extend(IamAction::ALL.map(|verb| verb.action().to_owned()));
    assert!(made.is_subset(&named), "no error names these calls: {:?}", &made - &named);

    // The other policies are for the packaged scripts and for EC2's own use of keys, which the adapter does not call.
    let all: Vec<Value> =
        [DEFAULT_POLICY, CAPACITY_POLICY, AUTO_SCALING_POLICY].into_iter().flat_map(statements).collect();
    let actions = all.iter().flat_map(|statement| statement["Action"].as_array().expect("a list of actions"));
    let allowed = actions.filter_map(|action| action.as_str()?.split_once(':'));
    assert_eq!(allowed.map(|(_, action)| action.to_owned()).collect::<BTreeSet<_>>(), named);
}

#[test]
fn the_capacity_policy_allows_changes_only_to_the_workers_reservations() {
    let unconditional = Value::Null;
    let created = serde_json::json!({ "StringEquals": { "ec2:CreateAction": "CreateCapacityReservation" } });
    let tagged = serde_json::json!({ "Null": { format!("aws:ResourceTag/{FENCE_TAG}"): "false" } });
    let single = serde_json::json!({
        "NumericEquals": { "ec2:InstanceCount": "1" },
        "StringEquals": { "ec2:EndDateType": "limited" },
        "Null": { format!("aws:RequestTag/{FENCE_TAG}"): "false" },
    });

    let expected = [
        ("DescribeCapacityReservations", &unconditional),
        ("CreateCapacityReservation", &single),
        ("CreateTags", &created),
        ("CancelCapacityReservation", &tagged),
    ];

    // The last statement names only the placeholder that a dry run cancels.
    let mut statements = statements(CAPACITY_POLICY);
    let placeholder = statements.pop().unwrap();
    assert!(placeholder["Resource"][0].as_str().unwrap().ends_with(DRY_RUN_RESERVATION), "{placeholder}");

    assert_eq!(statements.len(), expected.len());
    for (statement, (action, condition)) in statements.iter().zip(expected) {
        assert_eq!(actions(statement), vec![action]);
        assert_eq!(&statement["Condition"], condition);
        let is_limited_to_reservations =
            statement["Resource"][0].as_str().unwrap().ends_with(":capacity-reservation/*");
        assert_eq!(is_limited_to_reservations, !action.starts_with("Describe"), "{statement}");
    }
}

/// Actions that support neither resource nor tag conditions, according to AWS's Service Authorization Reference.
const UNBOUND: [&str; 6] = [
    "DescribeInstances",
    "DescribeInstanceStatus",
    "DescribeInstanceTypes",
    "DescribeInstanceTypeOfferings",
    "DescribeSnapshots",
    "DescribeVolumes",
];

#[test]
fn the_policy_is_limited_to_tagged_instances_their_type_and_the_fencing_tag() {
    let mut with_condition_keys = BTreeSet::new();
    for statement in statements(DEFAULT_POLICY) {
        assert_eq!(statement["Effect"], "Allow");
        let actions = actions(&statement);
        let condition = &statement["Condition"];

        if actions.iter().any(|action| UNBOUND.contains(action)) {
            assert!(actions.iter().all(|action| UNBOUND.contains(action)), "bound without need: {statement}");
            assert_eq!(&statement["Resource"], &serde_json::json!(["*"]));
            assert_eq!(condition, &Value::Null);
            continue;
        }

        if statement["Sid"] == "StartLicensed" {
            assert_eq!(actions, ["StartInstances"], "{statement}");
            assert!(!statement["Resource"].to_string().contains(":ec2:"), "{statement}");
            continue;
        }

        // Every other statement is limited to instances that have one tag, which is not the fencing tag.
        assert!(statement["Resource"][0].as_str().is_some_and(|arn| arn.ends_with(":instance/*")), "{statement}");
        let tags = condition["StringEquals"].as_object().expect("a tag").keys();
        let tags: Vec<&str> = tags.filter_map(|key| key.strip_prefix("aws:ResourceTag/")).collect();
        assert_eq!(tags.len(), 1, "{statement}");
        assert_ne!(tags[0], FENCE_TAG, "{statement}");

        if condition["StringLike"]["ec2:Attribute/InstanceType"].is_string() {
            with_condition_keys.extend(actions.iter().map(|action| (*action).to_owned()));
        }
        if condition["ForAllValues:StringEquals"]["aws:TagKeys"] == FENCE_TAG {
            assert_eq!(condition["Null"]["aws:TagKeys"], "false", "else a call without any key is allowed");
            with_condition_keys.extend(actions.iter().map(|action| (*action).to_owned()));
        }
    }

    // Other actions do not support these condition keys, and would be denied.
    assert_eq!(Vec::from_iter(with_condition_keys), ["CreateTags", "DeleteTags", "ModifyInstanceAttribute"]);
}

/// The environment variables that a source reads.
fn variables(source: &str) -> BTreeSet<String> {
    let prefixes = ["env = \"", "env::var(\"", "env::var_os(\""];
    let named =
        prefixes.iter().flat_map(|prefix| source.split(prefix).skip(1)).filter_map(|rest| rest.split('"').next());
    named.map(str::to_owned).collect()
}

#[test]
fn documented_variables_match_the_source() {
    let sources = ["src/app/origin.rs", "src/cli", "src/config.rs", "src/main.rs", "src/serve"].map(sources).concat();
    let read: BTreeSet<String> = sources.iter().flat_map(|source| variables(source)).collect();

    let rows = table(CONFIGURATION, VARIABLES);
    let documented: BTreeSet<String> = rows.iter().map(|row| code_span(row[0]).to_owned()).collect();
    assert_eq!(documented.len(), rows.len(), "a variable is listed twice");
    assert_eq!(documented, read);

    // The prose must not mention any other variable.
    let words = [SET_UP, RUN_WORKERS, WEB_PAGE, WORKERS, CONFIGURATION]
        .into_iter()
        .flat_map(|page| page.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    for word in words.filter(|word| word.starts_with("ESDB_ROLLOUT_")) {
        assert!(read.contains(word), "{word} is never read");
    }
}

#[test]
fn documented_exit_codes_match_the_help() {
    let rows = table(include_str!("../../docs/reference/exit-codes.md"), "| code | meaning |");
    let documented: BTreeSet<&str> = rows.iter().map(|row| row[0]).collect();
    assert_eq!(documented, exit::HELP.split_whitespace().filter(|word| word.parse::<u8>().is_ok()).collect());
}

#[test]
fn the_unit_matches_the_exit_codes_and_timeouts_in_the_source() {
    let minutes = [STOP_TIMEOUT, START_TIMEOUT, FIRST_ANSWER_TIMEOUT].map(|limit| limit.as_secs() / 60);
    let usage = format!("RestartPreventExitStatus={}", Exit::Usage.code());
    let stop_timeout = format!("TimeoutStopSec={}min", minutes.iter().sum::<u64>());
    for line in [usage, stop_timeout] {
        assert!(UNIT.lines().any(|l| l == line), "the unit does not say {line}");
    }

    let codes: Vec<&str> = table(WORKERS, EXIT_CODES).iter().map(|row| row[0]).collect();
    let expected_codes =
        [Exit::Completed, Exit::Other, Exit::Usage, Exit::Unreachable].map(|exit| exit.code().to_string());
    assert_eq!(codes, expected_codes);

    let [stop, start, answer] = minutes;
    let heartbeats = 24 * 60 * 60 / HEARTBEAT_EVERY.as_secs();
    let prose = prose();
    for sentence in [
        format!("{stop} min for the instance to stop, {start} to start, and {answer} for the server to respond"),
        format!("Another worker takes over after {} s without a heartbeat", LEASE.as_secs()),
        format!("keeps every heartbeat, {},{:03} a day", heartbeats / 1000, heartbeats % 1000),
    ] {
        assert!(prose.contains(&sentence), "the page does not contain: {sentence}");
    }
}

#[test]
fn the_manual_installation_matches_the_package() {
    let scripts = blocks(RUN_WORKERS, "sh");
    let script = scripts.iter().find(|script| script.contains("useradd")).expect("the commands for Amazon Linux");
    assert!(!RUN_WORKERS.contains("cargo "), "a worker's machine is too small to compile");

    // The script installs only the program and files of the repository.
    let mut installed = BTreeSet::new();
    let commands = script.lines().map(|line| line.trim().trim_end_matches(" &&"));
    for line in commands.filter(|line| line.starts_with("sudo install -m")) {
        let [.., from, to] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let is_in_repository = Path::new(env!("CARGO_MANIFEST_DIR")).join(from).is_file();
        assert!(from == "esdb-rollout" || is_in_repository, "{line}");
        installed.insert(to);
    }

    // It installs the unit, and every file that the unit's command names.
    let command = UNIT.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("a command");
    let needed = command.split(' ').filter(|word| word.starts_with('/'));
    assert_eq!(installed, needed.chain(["/etc/systemd/system/esdb-rollout.service"]).collect());

    let user = include_str!("../../packaging/debian/postinst").lines().find(|line| line.trim().starts_with("useradd"));
    assert!(script.contains(user.expect("the package's user").trim()), "the user differs from the package's");
}

/// A parser that found nothing could make the other tests pass, so check the parsers against known input.
#[test]
fn the_parsers_handle_known_input() {
    let page = "a\n- b\n\n  ```toml\n  [x]\n  y = 1\n  ```\n```json\n{}\n```\n\n| k | v |\n| --- | --- |\n| `a` | |\n| `b` | 2 |\nc\n";
    assert_eq!(blocks(page, "toml"), ["[x]\ny = 1"]);
    assert_eq!(blocks(page, "json"), ["{}"]);
    assert_eq!(table(page, "| k | v |"), [["`a`", ""], ["`b`", "2"]]);

    let source = "// client().stop_instances()\nlet x = self\n    .client()\n    .describe_spot_requests()\n    .send();\n\
                  ec2.create_tags().x(); client.get(\"y\"); let e = from_sdk_error(\n    \"DescribeSpotRequests\", e);";
    assert_eq!(Vec::from_iter(calls(source)), ["CreateTags", "DescribeSpotRequests"]);
    assert_eq!(Vec::from_iter(named_in_errors(source)), ["DescribeSpotRequests"]);

    let source = "#[arg(long, env = \"ONE\")] std::env::var(\"TWO\") std::env::var_os(\"THREE\") env!(\"FOUR\")";
    assert_eq!(Vec::from_iter(variables(source)), ["ONE", "THREE", "TWO"]);
}

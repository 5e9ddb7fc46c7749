//! Checks that `docs/troubleshooting.md` has exactly one entry for each code with which an update can wait, park or
//! fail, and no stale entries. Each EC2 error code must be listed under the heading for its class.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use esdb_rollout::domain::ec2::{CODES, CallClass, STOPPED_BY, classify};
use esdb_rollout::update::safety::Blocker;

const DOC: &str = include_str!("../../docs/troubleshooting.md");
const CHECKS: &str = include_str!("../../docs/checks.md");

/// Sources that report on a planned update. Every code in them needs an entry.
const UPDATES: [&str; 13] = [
    "crates/core/src/aggregate/codes.rs",
    "crates/core/src/aggregate/decide",
    "crates/core/src/update/react",
    "crates/core/src/update/state",
    "crates/core/src/update/safety.rs",
    "crates/views/src/canary.rs",
    "crates/views/src/request_notices.rs",
    "crates/views/src/why.rs",
    "crates/views/src/trouble.rs",
    "crates/views/src/problem.rs",
    "crates/views/src/account.rs",
    "crates/views/src/status.rs",
    "crates/views/src/update_notices.rs",
];

/// Sources that report on requests. Their codes need an entry unless `docs/checks.md` documents them.
const REQUESTS: [&str; 6] = [
    "crates/worker/src",
    "src/runner.rs",
    "src/runner",
    "src/app/admissions.rs",
    "src/app/append.rs",
    "src/app/waiting_requests.rs",
];

/// Literals that need no entry: a stream name, a field, a preflight check, a stored task result and a requester.
const NOT_CODES: [&str; 4] = ["updateFailures", "toolVersion", "clusterNotObservable", "notRestarted"];

/// Source fragments that precede a code. A single-word code can be recognized only by these.
const CODE_PREFIXES: [&str; 8] = [
    "wait(\"",
    "wait(state, \"",
    "delayed(\"",
    "delayed(state, \"",
    "parked(\"",
    "Why::new(\"",
    "refuse(\"",
    "&str = \"",
];

/// Reads the sources under a path, without tests, comments and attributes, and with whitespace collapsed.
fn sources(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        return entries.flat_map(|entry| sources(&entry.expect("an entry").path())).collect();
    }
    let text = fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let code = text.split("#[cfg(test)]").next().unwrap_or_default();
    let lines = code.lines().map(str::trim).filter(|l| !l.starts_with("//") && !l.starts_with("#["));
    vec![lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ").replace("( \"", "(\"")]
}

fn is_camel_case(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_lowercase())
        && word.contains(|c: char| c.is_ascii_uppercase())
        && word.bytes().all(|b| b.is_ascii_alphanumeric())
}

/// Extracts the codes from the string literals in a source.
fn codes(source: &str) -> BTreeSet<String> {
    let long = source.split('"').filter(|word| is_camel_case(word));
    let first = |rest: &'static str| source.split(rest).skip(1).filter_map(|after| after.split('"').next());
    let short = CODE_PREFIXES.into_iter().flat_map(first);
    let short = short.filter(|word| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase()));
    long.chain(short).map(str::to_owned).collect()
}

fn codes_in(paths: &[&str]) -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let found: BTreeSet<String> =
        paths.iter().flat_map(|path| sources(&root.join(path))).flat_map(|source| codes(&source)).collect();
    found.into_iter().filter(|code| !NOT_CODES.contains(&code.as_str())).collect()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The label of each entry: a heading, or the text before the colon in a list item.
fn labels(page: &str) -> impl Iterator<Item = &str> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let items = page.split("\n- `").skip(1).map(|item| item.split("`:").next().unwrap_or_default());
    headings.chain(items)
}

/// Counts the entries for each code.
fn entries(page: &str) -> BTreeMap<&str, usize> {
    let mut found = BTreeMap::new();
    for label in labels(page) {
        // `labels` has removed a list item's outer backticks.
        let codes = label.split('`').skip(usize::from(label.starts_with('#'))).step_by(2);
        for code in codes.filter(|word| word.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.')) {
            *found.entry(code).or_default() += 1;
        }
    }
    found
}

#[test]
fn each_code_has_one_entry_and_each_entry_a_code() {
    let mut needed = codes_in(&UPDATES);
    needed.extend([Blocker::Leads.code(), esdb_rollout::update::plan::LEAVING_CHECK].map(str::to_owned));
    let checks: BTreeSet<&str> = code_spans(CHECKS).collect();
    needed.extend(codes_in(&REQUESTS).into_iter().filter(|code| !checks.contains(code.as_str())));
    assert!(needed.len() > 80, "{} codes were found", needed.len());
    needed.extend(CODES.iter().map(|(code, _)| (*code).to_owned()));
    needed.extend(STOPPED_BY.iter().map(|(code, _)| (*code).to_owned()));

    let entries = entries(DOC);
    let missing: Vec<&String> = needed.iter().filter(|code| !entries.contains_key(code.as_str())).collect();
    assert!(missing.is_empty(), "docs/troubleshooting.md has no entry for {missing:?}");
    let stale: Vec<&&str> = entries.keys().filter(|code| !needed.contains(**code)).collect();
    assert!(stale.is_empty(), "docs/troubleshooting.md has entries for unused codes: {stale:?}");
    let twice: Vec<_> = entries.iter().filter(|(_, count)| **count > 1).collect();
    assert!(twice.is_empty(), "docs/troubleshooting.md has more than one entry for {twice:?}");
}

/// The heading under which the page lists an error class.
fn heading(class: CallClass) -> &'static str {
    match class {
        CallClass::Retry | CallClass::Unknown | CallClass::Wait => "Throttling and transient errors",
        CallClass::Capacity => "Insufficient capacity",
        CallClass::Terminal => "Rejected types and calls",
        CallClass::Denied => "Missing permissions",
        CallClass::Unauthenticated => "`credentialsRefused`, `instanceUnseen`, `describingInstances`",
    }
}

#[test]
fn each_ec2_code_is_listed_under_its_class() {
    let below: BTreeMap<&str, &str> = DOC.split("\n### ").skip(1).filter_map(|part| part.split_once('\n')).collect();
    for (code, _) in CODES {
        let heading = heading(classify(code));
        assert!(entries(below[heading]).contains_key(code), "{code} is not listed under: {heading}");
    }
}

/// A parser that found nothing would make the other tests pass, so check the parsers against known input.
#[test]
fn the_parsers_handle_known_input() {
    let source = "self.wait(\"paused\", \"not now\"); const X: &str = \"cancelled\"; x(\"nodeSilent\", \"node\", \"EC2says\", \"a nodeB\")";
    assert_eq!(Vec::from_iter(codes(source)), ["cancelled", "nodeSilent", "paused"]);
    let page = "# A\n### `one`, `two`\nsee `three`\n- `four`, `Of.one`,\n  `one`: `five`: x\n- `a command`: `six`\n- see `seven`\n| `x` | |\n";
    assert_eq!(Vec::from_iter(entries(page)), [("Of.one", 1), ("four", 1), ("one", 2), ("two", 1)]);
}

//! `docs/troubleshooting.md` has an entry for each code that an update can wait with, be parked with, or fail with, and none that nobody says. Those of
//! EC2 stand below what the worker does about them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use esdb_rollout::domain::ec2::{CODES, CallClass, STOPPED_BY, classify};
use esdb_rollout::update::safety::Blocker;

const DOC: &str = include_str!("../../docs/troubleshooting.md");
const CHECKS: &str = include_str!("../../docs/checks.md");

/// What tells of an update once it is planned: each code there needs an entry.
const UPDATES: [&str; 7] = [
    "crates/core/src/aggregate/codes.rs",
    "crates/core/src/aggregate/decide",
    "crates/core/src/update/react",
    "crates/core/src/update/state",
    "crates/core/src/update/safety.rs",
    "crates/views/src/why.rs",
    "crates/views/src/trouble.rs",
];

/// What tells of requests: codes of which `docs/checks.md` tells need none.
const REQUESTS: [&str; 4] = ["crates/worker/src", "src/runner.rs", "src/cli/store.rs", "src/cli/waiting_requests.rs"];

/// Names in that form that are no such codes: a stream, a field, a check that `docs/checks.md` tells of, and what is kept of a task.
const NO_CODES: [&str; 4] = ["updateFailures", "toolVersion", "clusterNotObservable", "notRestarted"];

/// What stands before a code of one word, which looks like any other word.
const BEFORE_A_CODE: [&str; 8] = [
    "wait(\"",
    "wait(state, \"",
    "delayed(\"",
    "delayed(state, \"",
    "parked(\"",
    "Why::new(\"",
    "refuse(\"",
    "&str = \"",
];

/// The sources at or below a path, without their tests, comments and attributes; each run of spaces and line ends is one space.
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

/// The codes that a source names.
fn codes(source: &str) -> BTreeSet<String> {
    let long = source.split('"').filter(|word| is_camel_case(word));
    let first = |rest: &'static str| source.split(rest).skip(1).filter_map(|after| after.split('"').next());
    let short = BEFORE_A_CODE.into_iter().flat_map(first);
    let short = short.filter(|word| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase()));
    long.chain(short).map(str::to_owned).collect()
}

fn said_in(paths: &[&str]) -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let found: BTreeSet<String> =
        paths.iter().flat_map(|path| sources(&root.join(path))).flat_map(|source| codes(&source)).collect();
    found.into_iter().filter(|code| !NO_CODES.contains(&code.as_str())).collect()
}

/// What stands between backticks.
fn ticked(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// What an entry begins with, as one line: a heading, or what stands before the colon of a list's item.
fn heads(page: &str) -> impl Iterator<Item = &str> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let items = page.split("\n- `").skip(1).map(|item| item.split("`:").next().unwrap_or_default());
    headings.chain(items)
}

/// The codes of the entries, and how often each stands there.
fn entries(page: &str) -> BTreeMap<&str, usize> {
    let mut found = BTreeMap::new();
    for head in heads(page) {
        // The first tick of an item was taken away, and the last one.
        let codes = head.split('`').skip(usize::from(head.starts_with('#'))).step_by(2);
        for code in codes.filter(|word| word.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.')) {
            *found.entry(code).or_default() += 1;
        }
    }
    found
}

#[test]
fn each_code_has_one_entry_and_each_entry_a_code() {
    let mut needed = said_in(&UPDATES);
    needed.insert(Blocker::Leads.code().to_owned());
    let checks: BTreeSet<&str> = ticked(CHECKS).collect();
    needed.extend(said_in(&REQUESTS).into_iter().filter(|code| !checks.contains(code.as_str())));
    assert!(needed.len() > 80, "{} codes were found", needed.len());
    needed.extend(CODES.iter().map(|(code, _)| (*code).to_owned()));
    needed.extend(STOPPED_BY.iter().map(|(code, _)| (*code).to_owned()));

    let entries = entries(DOC);
    let missing: Vec<&String> = needed.iter().filter(|code| !entries.contains_key(code.as_str())).collect();
    assert!(missing.is_empty(), "docs/troubleshooting.md has no entry for {missing:?}");
    let stale: Vec<&&str> = entries.keys().filter(|code| !needed.contains(**code)).collect();
    assert!(stale.is_empty(), "docs/troubleshooting.md has entries that nobody says any more: {stale:?}");
    let twice: Vec<_> = entries.iter().filter(|(_, count)| **count > 1).collect();
    assert!(twice.is_empty(), "docs/troubleshooting.md has more than one entry for {twice:?}");
}

/// What the page says above the codes of a class.
fn heading(class: CallClass) -> &'static str {
    match class {
        CallClass::Retry | CallClass::Unknown | CallClass::Wait => "EC2 is busy, or has a fault",
        CallClass::Capacity => "EC2 has no room",
        CallClass::Terminal => "EC2 refuses the type, or the call",
        CallClass::Denied => "A right is missing",
        CallClass::Unauthenticated => "`credentialsRefused`, `instanceUnseen`, `describingInstances`",
    }
}

#[test]
fn each_code_of_ec2_stands_below_what_the_worker_does_about_it() {
    let below: BTreeMap<&str, &str> = DOC.split("\n### ").skip(1).filter_map(|part| part.split_once('\n')).collect();
    for (code, _) in CODES {
        let heading = heading(classify(code));
        assert!(entries(below[heading]).contains_key(code), "{code} does not stand below: {heading}");
    }
}

/// What is read wrongly would not be missed: a source and a page of which the answer is known.
#[test]
fn the_readers_see_what_is_there() {
    let source = "self.wait(\"paused\", \"not now\"); const X: &str = \"cancelled\"; x(\"nodeSilent\", \"node\", \"EC2says\", \"a nodeB\")";
    assert_eq!(Vec::from_iter(codes(source)), ["cancelled", "nodeSilent", "paused"]);
    let page = "# A\n### `one`, `two`\nsee `three`\n- `four`, `Of.one`,\n  `one`: `five`: x\n- `a command`: `six`\n- see `seven`\n| `x` | |\n";
    assert_eq!(Vec::from_iter(entries(page)), [("Of.one", 1), ("four", 1), ("one", 2), ("two", 1)]);
}

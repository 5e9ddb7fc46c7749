//! Checks that `docs/troubleshooting.md` has exactly one entry for each code with which an update can wait, park or
//! fail, and no stale entries. Each EC2 error code must be listed under the heading for its class.

use std::collections::{BTreeMap, BTreeSet};

use esdb_rollout::domain::ec2::{CODES, CallClass, STOPPED_BY, classify};
use esdb_rollout::domain::reason;

const DOC: &str = include_str!("../../docs/troubleshooting.md");

/// The label of each entry: a heading, or the text before the colon in a list item.
fn labels(page: &str) -> impl Iterator<Item = &str> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let items = page.split("\n- `").skip(1).map(|item| item.split("`:").next().unwrap_or_default());
    headings.chain(items)
}

/// Counts the entries for each code.
fn entries(page: &str) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for label in labels(page) {
        // `labels` has removed a list item's outer backticks.
        let codes = label.split('`').skip(usize::from(label.starts_with('#'))).step_by(2);
        for code in codes.filter(|word| word.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.')) {
            *counts.entry(code).or_default() += 1;
        }
    }
    counts
}

#[test]
fn each_code_has_one_entry_and_each_entry_a_code() {
    let mut needed: BTreeSet<String> = reason::OF_UPDATES.iter().map(|code| (*code).to_owned()).collect();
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

#[test]
fn each_code_of_a_check_or_rejection_is_in_the_manual() {
    let page = include_str!("../../docs/reference/checks.md");
    let missing = Vec::from_iter(reason::OF_REQUESTS.iter().filter(|code| !page.contains(&format!("`{code}`"))));
    assert!(missing.is_empty(), "docs/reference/checks.md lacks {missing:?}");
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
    let sections: BTreeMap<&str, &str> = DOC.split("\n### ").skip(1).filter_map(|part| part.split_once('\n')).collect();
    for (code, _) in CODES {
        let heading = heading(classify(code));
        assert!(entries(sections[heading]).contains_key(code), "{code} is not listed under: {heading}");
    }
}

//! The directory that keeps the program's outputs and the updates' histories, and the codes in them.
//!
//! Each file is written as soon as its content is known, because the test may be killed, and its cluster removed.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;
use tempfile::TempDir;

pub const DOCTOR: &str = "doctor.jsonl";
pub const PLAN: &str = "plan.json";
pub const RESIZE: &str = "resize.jsonl";
pub const ROLLBACK: &str = "rollback.jsonl";
pub const WORKERS: &str = "workers.log";

pub struct Evidence {
    directory: PathBuf,
}

impl Evidence {
    pub fn create() -> Result<Self> {
        let directory = TempDir::with_prefix("esdb-rollout-results-").context("cannot create a temporary directory")?;
        Ok(Self { directory: directory.keep() })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Opens a file for appending.
    pub fn open(&self, name: &str) -> Result<File> {
        let path = self.directory.join(name);
        let opened = OpenOptions::new().create(true).append(true).open(&path);
        opened.with_context(|| format!("cannot open {}", path.display()))
    }

    pub fn append(&self, name: &str, text: &str) -> Result<()> {
        writeln!(self.open(name)?, "{text}").with_context(|| format!("cannot write {name}"))
    }

    /// The rows of the result that list codes. They contain no message, which could have an address or an ID.
    pub fn codes(&self) -> [(&'static str, String); 5] {
        [
            ("doctor warns", self.list(DOCTOR, doctor_warning)),
            ("plan warns", self.list(PLAN, plan_warnings)),
            ("resize codes", self.list(RESIZE, event_codes)),
            ("rollback codes", self.list(ROLLBACK, event_codes)),
            ("refused calls", self.list(WORKERS, refused_call)),
        ]
    }

    /// Counts the codes in a file of JSON lines. A worker's log can have other lines, such as a panic's.
    fn list(&self, name: &str, codes_of: fn(&Value) -> Vec<String>) -> String {
        let text = std::fs::read_to_string(self.directory.join(name)).unwrap_or_default();
        let documents: Vec<Value> = text.lines().filter_map(|line| line.parse().ok()).collect();
        if documents.is_empty() {
            return "not recorded".to_owned();
        }

        let mut counts = BTreeMap::<String, usize>::new();
        for code in documents.iter().flat_map(codes_of) {
            *counts.entry(code).or_default() += 1;
        }
        let counted = |(code, count)| if count == 1 { code } else { format!("{code} {count} times") };
        if counts.is_empty() { "none".to_owned() } else { Vec::from_iter(counts.into_iter().map(counted)).join(", ") }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Adds the code of a failed EC2 call, which a finding has only in its message.
fn with_ec2_code(name: &str, message: &str) -> String {
    let code = message.split_once(" failed with ").and_then(|(_, rest)| rest.split_once(": "));
    match code {
        Some((code, _)) if code.chars().all(|c| c.is_ascii_alphabetic() || c == '.') => format!("{name} ({code})"),
        _ => name.to_owned(),
    }
}

fn doctor_warning(finding: &Value) -> Vec<String> {
    let warns = finding["status"] == "warning" || finding["status"] == "failed";
    Vec::from_iter(warns.then(|| with_ec2_code(text(&finding["check"]), text(&finding["detail"]))))
}

fn plan_warnings(plan: &Value) -> Vec<String> {
    let checks = plan["checks"].as_array().into_iter().flatten().filter(|check| check["outcome"] != "passed");
    checks.map(|check| with_ec2_code(text(&check["code"]), text(&check["found"]))).collect()
}

fn event_codes(event: &Value) -> Vec<String> {
    let data = &event["data"];
    let reasons = data["reasons"].as_array().into_iter().flatten();
    let coded = [data].into_iter().chain(reasons).filter(|item| item["code"].is_string());
    let named = |item: &Value| format!("{} {}", text(&event["type"]), text(&item["code"]));
    coded.map(|item| with_ec2_code(&named(item), text(&item["found"]))).collect()
}

/// A refusal that the worker overcomes by repeating the call is in no history.
fn refused_call(line: &Value) -> Vec<String> {
    let fields = &line["fields"];
    let call = text(&fields["action"]).split(' ').next().unwrap_or_default();
    Vec::from_iter((fields["message"] == "call refused").then(|| format!("{call} {}", text(&fields["code"]))))
}

//! The `remedy` rule: every command in a recorded remedy is in backticks, which is how the page and the report find it.

use std::time::Duration;

use serde_json::Value;

use super::{Checker, Entry};

const PROGRAMS: [&str; 3] = ["esdb-rollout ", "aws ec2 ", "aws autoscaling "];

impl Checker {
    pub(super) fn check_remedies(&mut self, now: Duration, entry: &Entry) {
        let parts = [&entry.data].into_iter().chain(entry.list("reasons")).chain(entry.list("checks"));
        for remedy in parts.filter_map(|part| part.get("remedy").and_then(Value::as_str)) {
            let mut outside_backticks = remedy.split('`').step_by(2);
            let has_bare_command = outside_backticks.any(|text| PROGRAMS.iter().any(|program| text.contains(program)));
            let has_unpaired_backtick = remedy.matches('`').count() % 2 == 1;
            if has_bare_command || has_unpaired_backtick {
                self.violation("remedy", now, format!("{} has a command without backticks: {remedy}", entry.kind));
            }
        }
    }
}

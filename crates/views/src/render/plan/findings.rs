//! The lines for the checks' findings, with their remedies.

use super::PlanView;
use super::checks::{CheckStatus, are_alike};
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::domain::reason::FROZEN;
use crate::event::{CheckOutcome, PlannedCheck, Reason, Severity};
use crate::recorded::drift::is_accepted_by_tag;
use crate::text;
use crate::text::line::{Text, Tone};
use esdb_rollout_core::plan::{Check, find as catalogued};

/// The title of a check that passed, and its finding if it has one.
pub fn passed_parts(check: &PlannedCheck) -> (&str, Option<&str>) {
    if is_accepted_by_tag(check) {
        return ("tagged as ignoring the instance type", Some(&check.found));
    }
    match catalogued(&check.code) {
        Some(known) if known.pass_has_a_finding() => (known.holds, Some(&check.found)),
        Some(known) => (known.holds, None),
        None => (&check.code, Some(&check.found)),
    }
}

pub(super) fn passed_line(check: &PlannedCheck) -> String {
    match passed_parts(check) {
        (title, Some(found)) => format!("{title}: {found}"),
        (title, None) => title.to_owned(),
    }
}

/// The node to show before a finding, unless the finding names it.
pub fn node_label(check: &PlannedCheck) -> Option<&str> {
    let has_failed = check.outcome == Some(CheckOutcome::Failed);
    let is_named = has_failed && catalogued(&check.code).is_some_and(Check::failure_names_its_node);
    if is_named { None } else { check.node.as_ref().map(NodeName::as_str) }
}

/// Formats the findings, grouping nodes that have the same text.
fn findings(alike: &[&PlannedCheck]) -> Vec<String> {
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    for check in alike {
        let unknown = if check.outcome == Some(CheckOutcome::Unknown) { "unknown: " } else { "" };
        let found = format!("{unknown}{}", check.found);
        let node = node_label(check);
        match groups.iter_mut().find(|(known, _)| *known == found) {
            Some((_, nodes)) => nodes.extend(node),
            None => groups.push((found, node.into_iter().collect())),
        }
    }

    groups
        .into_iter()
        .map(|(found, nodes)| if nodes.is_empty() { found } else { format!("{}: {found}", nodes.join(", ")) })
        .collect()
}

impl CheckStatus {
    fn label(self) -> Text {
        match self {
            Self::Refused => Tone::Bad.of("REFUSED"),
            Self::Blocked => Tone::Waiting.of("BLOCKED"),
            Self::Warning => Tone::Waiting.of("warning"),
            Self::Waived => Tone::Waiting.of("WAIVED").then(" "),
            Self::Note => "note   ".into(),
            Self::Passed => "passed ".into(),
        }
    }
}

/// Indents the lines of one finding, and puts its status before the first.
fn under_status(status: CheckStatus, texts: Vec<Text>) -> Vec<Text> {
    let mut lines = Vec::new();
    for text in texts {
        let label = if lines.is_empty() { status.label() } else { "       ".into() };
        lines.push(text!("{}  {}", label, text));
    }
    lines
}

/// The lines for a reason to refuse the request that is not the result of a check.
fn reason_lines(refusal: &Reason) -> Vec<Text> {
    let is_freeze = refusal.code == FROZEN;
    let mut texts: Vec<Text> = vec![text!("{}: {}", &refusal.code, Text::stored(&refusal.found))];
    if !is_freeze {
        texts.push(format!("required: {}", refusal.wanted).into());
    }
    texts.push(text!("fix: {}", Text::stored(&refusal.remedy)));

    let status = if is_freeze { CheckStatus::Blocked } else { CheckStatus::Refused };
    under_status(status, texts)
}

/// Who waived a check that did not pass, or else what it requires and how to fix it.
fn waiver_or_remedy(check: &PlannedCheck, verbose: bool) -> Vec<Text> {
    if let Some(by) = &check.waived_by {
        let until = check.until.map(|at| text!(", until {}", Text::time(at))).unwrap_or_default();
        let why = check.why.as_deref().unwrap_or("no reason given");
        return vec![Text::from("waived by ").then(Text::quoted(&format!("{by}: {why}"))).then(until)];
    }

    let mut texts = Vec::new();
    let shows_requirement = verbose || CheckStatus::of(check) == CheckStatus::Refused;
    if shows_requirement && let Some(wanted) = &check.wanted {
        texts.push(format!("required: {wanted}").into());
    }
    if let Some(remedy) = &check.remedy {
        texts.push(text!("fix: {}", Text::stored(remedy)));
    }
    texts
}

impl PlanView {
    pub(super) fn finding_lines(&self, verbose: bool) -> Vec<Text> {
        let mut lines = Vec::new();
        for refusal in &self.reasons {
            let is_of_a_check = self.checks.iter().any(|check| check.code == refusal.code);
            if !is_of_a_check {
                lines.extend(reason_lines(refusal));
            }
        }

        let mut shown: Vec<&PlannedCheck> =
            self.checks.iter().filter(|check| verbose || !self.needs_verbose(check)).collect();
        shown.sort_by_key(|check| CheckStatus::of(check));
        for alike in shown.chunk_by(are_alike) {
            lines.extend(self.check_lines(alike, verbose));
        }

        if !verbose && let Some(line) = self.moot_checks_line() {
            lines.push(line.into());
        }
        lines
    }

    /// The lines for one check that passed, or for one problem on one or more nodes.
    fn check_lines(&self, alike: &[&PlannedCheck], verbose: bool) -> Vec<Text> {
        let Some(first) = alike.first() else { return Vec::new() };
        let status = CheckStatus::of(first);
        if status == CheckStatus::Passed {
            return under_status(status, vec![passed_line(first).into()]);
        }

        let mut findings = findings(alike);
        if let Some(text) = findings.first_mut() {
            *text = format!("{}: {text}", first.code);
        }
        let mut texts: Vec<Text> = findings.into_iter().map(Text::from).collect();

        if !verbose && let Some(line) = self.unchecked_line(alike) {
            texts.push(line.into());
        }
        texts.extend(waiver_or_remedy(first, verbose));
        under_status(status, texts)
    }

    /// Names the checks that could not be made on the members that `results` report as down.
    fn unchecked_line(&self, results: &[&PlannedCheck]) -> Option<String> {
        let mut codes: Vec<&str> = self
            .checks
            .iter()
            .filter(|check| self.needs_a_down_member(check) && !self.is_moot(check))
            .filter(|check| results.iter().any(|down| down.code == reason::MEMBER_DOWN && down.node == check.node))
            .map(|check| check.code.as_str())
            .collect();
        codes.dedup();
        (!codes.is_empty()).then(|| format!("not checked there: {}", codes.join(", ")))
    }

    /// Names the checks whose details are hidden until the refusal is fixed.
    fn moot_checks_line(&self) -> Option<String> {
        let moot = self.checks.iter().filter(|check| self.is_moot(check) && check.severity != Some(Severity::Info));
        let mut codes: Vec<&str> = moot.map(|check| check.code.as_str()).collect();
        codes.dedup();
        if codes.is_empty() {
            return None;
        }

        let title = |code: &str| match catalogued(code) {
            Some(known) => format!("{} ({code})", known.holds),
            None => code.to_owned(),
        };
        let titles: Vec<String> = codes.into_iter().map(title).collect();
        Some(format!("not checked yet: {}", titles.join(", ")))
    }
}

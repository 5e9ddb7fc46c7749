//! The results of the checks, and their output formats.

use std::collections::BTreeSet;
use std::fmt::Display;

use serde::Serialize;

use super::subject::Subject;
use crate::domain::ids::Address;
use crate::views::{Text, Tone};

/// The outcome of a check. A check that cannot reach a conclusion is never `Ok`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FindingStatus {
    Ok,
    /// Something to know. Scripts see it as `ok`, because it is no problem.
    #[serde(rename = "ok")]
    Note,
    /// Updates can run, but something needs attention or could not be checked.
    Warning,
    Failed,
}

impl FindingStatus {
    pub fn word(self) -> Text {
        match self {
            Self::Ok => Tone::Good.of("ok"),
            Self::Note => "note".into(),
            Self::Warning => Tone::Waiting.of("WARNING"),
            Self::Failed => Tone::Bad.of("FAILED"),
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct DoctorFinding {
    pub status: FindingStatus,
    pub subject: Subject,
    pub check: &'static str,
    pub detail: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<Text>,
    /// What a terminal shows in place of a long detail.
    #[serde(skip)]
    pub summary: Option<String>,
    /// The other subject that has the same finding, once the two are merged.
    #[serde(skip)]
    pub repeated_by: Option<Subject>,
    /// The node, if the problem is that this node does not respond.
    #[serde(skip)]
    unresponsive: Option<Address>,
}

impl DoctorFinding {
    fn reports_unresponsive(&self, node: &Address) -> bool {
        self.unresponsive.as_ref() == Some(node)
    }

    /// Whether the two findings read the same, apart from their subjects.
    fn has_same_result(&self, other: &Self) -> bool {
        self.status == other.status && self.check == other.check && self.detail == other.detail && self.fix == other.fix
    }
}

/// A list of results. New ones are recorded for the list's current subject.
#[derive(Debug)]
pub(super) struct Findings {
    subject: Subject,
    all: Vec<DoctorFinding>,
    causes: Vec<KnownCause>,
}

/// The reason why a node does not respond.
#[derive(Debug)]
struct KnownCause {
    node: Address,
    cause: String,
    fix: Text,
}

impl Findings {
    pub fn of(subject: Subject) -> Self {
        Self { subject, all: Vec::new(), causes: Vec::new() }
    }

    /// An empty list with the same subject, for a check that runs beside others.
    pub fn branch(&self) -> Self {
        Self::of(self.subject.clone())
    }

    /// Runs `later` at the same time as `first`, and drops it with its findings if `first` fails.
    pub async fn overlap<T, U, E>(
        &mut self,
        first: impl AsyncFnOnce(&mut Self) -> Result<T, E>,
        later: impl AsyncFnOnce(&mut Self) -> U,
    ) -> Result<U, E> {
        let mut of_later = self.branch();
        let (_, result) = tokio::try_join!(first(self), async { Ok(later(&mut of_later).await) })?;
        self.extend(of_later);
        Ok(result)
    }

    pub fn ok(&mut self, check: &'static str, detail: impl Display) {
        self.push(FindingStatus::Ok, check, detail, None);
    }

    /// Like [`Self::ok`], with a `summary` that fits one line of a terminal.
    pub fn ok_with_summary(&mut self, check: &'static str, detail: impl Display, summary: impl Display) {
        self.ok(check, detail);
        if let Some(finding) = self.all.last_mut() {
            finding.summary = Some(summary.to_string());
        }
    }

    pub fn note(&mut self, check: &'static str, detail: impl Display) {
        self.push(FindingStatus::Note, check, detail, None);
    }

    pub fn warn(&mut self, check: &'static str, detail: impl Display, fix: impl Into<Text>) {
        self.push(FindingStatus::Warning, check, detail, Some(fix.into()));
    }

    pub fn fail(&mut self, check: &'static str, detail: impl Display, fix: impl Into<Text>) {
        self.push(FindingStatus::Failed, check, detail, Some(fix.into()));
    }

    fn push(&mut self, status: FindingStatus, check: &'static str, detail: impl Display, fix: Option<Text>) {
        self.all.push(DoctorFinding {
            status,
            subject: self.subject.clone(),
            check,
            detail: detail.to_string(),
            fix,
            summary: None,
            repeated_by: None,
            unresponsive: None,
        });
    }

    /// Records that the latest problem is that `node` does not respond.
    pub fn mark_unresponsive(&mut self, node: &Address) {
        if let Some(finding) = self.all.last_mut() {
            finding.unresponsive = Some(node.clone());
        }
    }

    /// Removes a check's finding that `node` does not respond.
    pub fn withdraw_unresponsive(&mut self, check: &str, node: &Address) {
        self.all.retain(|finding| finding.check != check || !finding.reports_unresponsive(node));
    }

    /// Removes a check's finding, and returns its text.
    pub fn take(&mut self, check: &str) -> Option<String> {
        let position = self.all.iter().position(|finding| finding.check == check)?;
        Some(self.all.remove(position).detail)
    }

    pub fn unresponsive_nodes(&self) -> BTreeSet<Address> {
        self.all.iter().filter_map(|finding| finding.unresponsive.clone()).collect()
    }

    /// Adds the known cause to every finding that `node` does not respond, and replaces its fix.
    pub fn explain_unresponsive(&mut self, node: &Address, cause: &str, fix: &Text) {
        for finding in self.all.iter_mut().filter(|finding| finding.reports_unresponsive(node)) {
            finding.detail = format!("{}; {cause}", finding.detail);
            finding.fix = Some(fix.clone());
        }
    }

    /// Records why a node does not respond, unless a cause is known. The event store may have that address too.
    pub fn note_cause(&mut self, node: &Address, cause: String, fix: impl Into<Text>) {
        if self.causes.iter().all(|known| known.node != *node) {
            self.causes.push(KnownCause { node: node.clone(), cause, fix: fix.into() });
        }
    }

    /// Explains every finding that such a node does not respond.
    pub fn explain_causes(&mut self) {
        // If its peers report a member as down, this machine's network is not the cause.
        let of_members = self.all.iter().filter(|finding| finding.check == "members");
        let down_members: Vec<(Address, Text)> =
            of_members.filter_map(|finding| finding.unresponsive.clone().zip(finding.fix.clone())).collect();
        for (node, fix) in down_members {
            for finding in self.all.iter_mut().filter(|finding| finding.reports_unresponsive(&node)) {
                finding.fix = Some(fix.clone());
            }
        }

        for KnownCause { node, cause, fix } in std::mem::take(&mut self.causes) {
            self.explain_unresponsive(&node, &cause, &fix);
        }
    }

    /// Merges each finding of `subject` with the first identical one that follows it.
    pub fn merge_repetitions_of(&mut self, subject: &Subject) {
        let mut merged: Vec<DoctorFinding> = Vec::new();
        for new in std::mem::take(&mut self.all) {
            if new.subject == *subject {
                merged.push(new);
                continue;
            }
            let is_unmerged = |old: &DoctorFinding| old.subject == *subject && old.repeated_by.is_none();
            match merged.iter_mut().find(|old| is_unmerged(old) && old.has_same_result(&new)) {
                Some(old) => old.repeated_by = Some(new.subject),
                None => merged.push(new),
            }
        }
        self.all = merged;
    }

    /// Appends another list, whose results keep their subject.
    pub fn extend(&mut self, other: Findings) {
        self.all.extend(other.all);
        self.causes.extend(other.causes);
    }

    pub fn all(&self) -> &[DoctorFinding] {
        &self.all
    }

    pub fn count(&self, status: FindingStatus) -> usize {
        self.all.iter().filter(|finding| finding.status == status).count()
    }

    pub fn json_lines(&self) -> serde_json::Result<String> {
        let lines = self.all.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
        Ok(lines.join("\n"))
    }
}

/// Joins items with commas.
pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

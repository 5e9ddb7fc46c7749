//! Lays the findings out in groups, with about one line for each check that has passed.

use std::collections::BTreeMap;

use super::findings::{DoctorFinding, FindingStatus, Findings};
use super::subject::Subject;
use crate::domain::ids::ClusterName;
use crate::views::screen::{Screen, aligned};
use crate::views::{Text, text};

/// The groups, in the order in which they are shown.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Group<'a> {
    File,
    Store,
    Cluster(&'a ClusterName),
    Commands,
    Channels,
}

impl<'a> Group<'a> {
    fn of(subject: &'a Subject) -> Self {
        match subject {
            Subject::File => Self::File,
            Subject::Store => Self::Store,
            Subject::Cluster(name) => Self::Cluster(name),
            Subject::Command(_) => Self::Commands,
            Subject::Channel(_) => Self::Channels,
        }
    }

    /// The file's findings come first, and need none.
    fn heading(&self) -> Option<String> {
        match self {
            Self::File => None,
            Self::Store => Some("Event store".to_owned()),
            Self::Cluster(name) => Some(format!("Cluster {name}")),
            Self::Commands => Some("Commands".to_owned()),
            Self::Channels => Some("Notifications".to_owned()),
        }
    }
}

pub(super) fn of(findings: &Findings, is_brief: bool) -> Screen {
    let mut groups: BTreeMap<Group<'_>, Vec<Vec<Text>>> = BTreeMap::new();
    for finding in findings.all() {
        groups.entry(Group::of(&finding.subject)).or_default().extend(rows(finding, is_brief));
    }

    let mut screen = Screen::default();
    for (group, rows) in groups {
        if let Some(heading) = group.heading() {
            screen.push("");
            screen.push(heading);
        }
        screen.push_all(aligned("", &rows));
    }
    screen
}

/// A finding's row, and that of its fix.
fn rows(finding: &DoctorFinding, is_brief: bool) -> Vec<Vec<Text>> {
    let mut row = vec![finding.status.word()];
    match &finding.subject {
        Subject::File => {}
        Subject::Store | Subject::Cluster(_) => row.push(finding.check.into()),
        Subject::Command(name) | Subject::Channel(name) => row.push(name.into()),
    }
    let mut fix_row = vec![Text::default(); row.len()];

    let summary = if is_brief { finding.summary.as_ref() } else { None };
    let mut text = summary.unwrap_or(&finding.detail).clone();
    if let Some(Subject::Cluster(name)) = &finding.repeated_by
        && finding.status != FindingStatus::Ok
    {
        text += &format!(" (also for cluster {name})");
    }
    row.push(text.into());

    let Some(fix) = &finding.fix else { return vec![row] };
    fix_row.push(text!("fix: {}", fix));
    vec![row, fix_row]
}

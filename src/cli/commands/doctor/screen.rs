//! Lays the findings out for a terminal: in groups, with about one line for each check that has passed.

use std::collections::BTreeMap;

use super::findings::{DoctorFinding, FindingStatus, Findings};
use super::subject::Subject;
use crate::domain::ids::ClusterName;
use crate::views::columns;
use crate::views::screen::Screen;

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

pub(super) fn of(findings: &Findings) -> Screen {
    let mut groups: BTreeMap<Group<'_>, Vec<Vec<String>>> = BTreeMap::new();
    for finding in findings.all() {
        groups.entry(Group::of(&finding.subject)).or_default().extend(rows(finding));
    }

    let mut screen = Screen::default();
    for (group, rows) in groups {
        if let Some(heading) = group.heading() {
            screen.push("");
            screen.push(heading);
        }
        screen.push_all(columns(&rows).lines());
    }
    screen
}

/// A finding's row, and that of its fix.
fn rows(finding: &DoctorFinding) -> Vec<Vec<String>> {
    let mut row = vec![finding.status.word().to_owned()];
    match &finding.subject {
        Subject::File => {}
        Subject::Store | Subject::Cluster(_) => row.push(finding.check.to_owned()),
        Subject::Command(name) | Subject::Channel(name) => row.push(name.clone()),
    }
    let mut fix_row = vec![String::new(); row.len()];

    let mut text = finding.summary.as_ref().unwrap_or(&finding.detail).clone();
    if let Some(Subject::Cluster(name)) = &finding.repeated_by
        && finding.status != FindingStatus::Ok
    {
        text += &format!(" (also for cluster {name})");
    }
    row.push(text);

    let Some(fix) = &finding.fix else { return vec![row] };
    fix_row.push(format!("fix: {fix}"));
    vec![row, fix_row]
}

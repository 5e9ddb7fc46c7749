//! The lines about the cluster as a poll has found it. They say "now", and attribute nothing to the update.

use crate::advice::account::UpdateStatus;
use crate::observed::members::Member;
use crate::summary::progress::NodeProgress;
use crate::text::codes::is_of_the_cluster;
use crate::text::screen::{Screen, Text};

impl UpdateStatus {
    /// The members as they are now. Empty unless one has responded to a poll.
    pub(super) fn polled_members(&self) -> &[Member] {
        let members = &self.status.members;
        if members.iter().any(|member| member.state.is_some()) { members } else { &[] }
    }

    /// The cluster's health and its problems.
    pub(super) fn present(&self) -> Screen {
        let mut screen = Screen::of_lines(self.status.present_line.clone());
        screen.push_all(self.status.problem_lines(self.leading_problem()));
        screen
    }

    /// What the poll has found wrong with a node. `None` if it serves, or if nothing has responded.
    pub(super) fn polled_condition(&self, node: &NodeProgress) -> Option<String> {
        let members = self.polled_members();
        match members.iter().find(|member| member.address == node.address) {
            Some(member) if member.role_word().is_some() => None,
            Some(member) => Some(member.summary(self.status.at)),
            None if members.is_empty() => None,
            None => Some("no member".to_owned()),
        }
    }

    /// A terminal's rows of an ended update show only its record, so a node that does not serve gets a line, unless
    /// it has a notice.
    pub(super) fn present_conditions(&self) -> Vec<Text> {
        if self.progress.is_unfinished() {
            return Vec::new();
        }

        let mut lines = Vec::new();
        for node in &self.progress.nodes {
            let mut notices = self.status.notices.iter().filter(|notice| is_of_the_cluster(&notice.code));
            let has_a_notice = notices.any(|notice| notice.node.as_ref() == Some(&node.name));
            if !has_a_notice && let Some(condition) = self.polled_condition(node) {
                lines.push(format!("{} now: {condition}", node.name).into());
            }
        }
        lines
    }

    /// How to bring back the nodes that an ended update has left down, unless the poll shows that to be obsolete.
    pub(super) fn remedies_for_nodes_left_down(&self) -> Vec<String> {
        let status = &self.status;
        let mut lines = Vec::new();
        for absence in &self.absences {
            let is_in_a_later_update =
                status.members.iter().any(|member| member.name == absence.node && member.restart_expected);
            if absence.serves || is_in_a_later_update || status.outage_of(&absence.node).is_some() {
                continue;
            }
            if let Some(remedy) = &absence.remedy {
                lines.push(format!("{}: {remedy}", absence.node));
            }
        }
        lines
    }
}

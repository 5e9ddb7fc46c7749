//! The slot about the cluster as a poll has found it, or else as it was last recorded.

use super::frame::Slot;
use crate::advice::notices::notice::Notice;
use crate::advice::status::UpdateStatus;
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::observed::members::Member;
use crate::summary::progress::NodeProgress;
use crate::text;
use crate::text::codes::{is_of_the_cluster, outlasts_its_update};
use crate::text::line::{Text, Tone};
use crate::text::names;
use crate::text::screen::Screen;

impl UpdateStatus {
    /// The members as they are now. Empty unless one has responded to a poll.
    pub(super) fn polled_members(&self) -> &[Member] {
        let members = &self.status.members;
        if members.iter().any(|member| member.state.is_some()) { members } else { &[] }
    }

    /// `reported_down` are the nodes whose outage an earlier slot has reported. Every other one gets a line.
    pub(super) fn now_slot(&self, reported_down: &[NodeName]) -> Screen {
        let is_unwatched = |notice: &&Notice| notice.code == reason::NOT_WATCHED;
        let (unwatched, notices): (Vec<_>, Vec<_>) = self.notices_in(Slot::Now).partition(is_unwatched);

        let mut screen = Screen::of_lines(self.cluster_line(!unwatched.is_empty()));
        for (notice, line) in notices.iter().zip(self.notice_lines(notices.iter().copied())) {
            screen.push(match self.steps_of_another {
                Some(other) if !outlasts_its_update(&notice.code) => text!("update {}: {}", other, line),
                Some(_) | None => line,
            });
        }
        screen.push_all(self.present_conditions(&notices));

        let is_reported =
            |node: &NodeName| reported_down.contains(node) || notices.iter().any(|notice| notice.down.contains(node));
        if self.progress.is_unfinished() {
            screen.push_all(self.down_nodes().filter(|node| !is_reported(node)).map(|node| self.down_line(node)));
        } else if self.down_nodes().next().is_some() {
            let nodes = Vec::from_iter(self.down_nodes().cloned());
            screen.push(text!("{}: {}, when the update ended", Tone::Bad.of("NOT RUNNING"), names(&nodes)));
        }

        let known = self.stranded_nodes().into_iter().filter(|node| node.instance.is_known());
        screen.push_all(known.map(|node| format!("instance of {}: {}", node.name, node.instance)));
        if self.audience.takes_advice() {
            screen.push_all(self.remedies_for_nodes_left_down());
        }
        screen
    }

    /// The cluster's health, or else its recorded leader.
    fn cluster_line(&self, is_unwatched: bool) -> Option<String> {
        let progress = &self.progress;
        let has_recorded_a_successor = progress.elections > 0 && self.short.leaders.last.is_some();
        match &self.status.present_line {
            Some(line) if is_unwatched => Some(format!("{line}; nothing watches it")),
            Some(line) => Some(line.clone()),
            None if progress.is_unfinished() || has_recorded_a_successor => self.leader_line(),
            None => None,
        }
    }

    fn down_nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.absences.iter().filter(|absence| absence.is_down && !absence.serves).map(|absence| &absence.node)
    }

    fn down_line(&self, node: &NodeName) -> String {
        let is_polled = self.polled_members().iter().any(|member| member.name == *node && member.state.is_none());
        format!("{node} is down{}", if is_polled { "" } else { ", as last recorded" })
    }

    /// The nodes that are down while an unfinished update has a problem.
    pub(super) fn stranded_nodes(&self) -> Vec<&NodeProgress> {
        if !self.progress.is_unfinished() || self.problem.is_none() {
            return Vec::new();
        }
        self.progress.nodes.iter().filter(|node| self.down_nodes().any(|down| *down == node.name)).collect()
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

    /// The rows of an ended update show only its record, so a node that does not serve gets a line, unless it has one of
    /// these notices.
    fn present_conditions(&self, notices: &[&Notice]) -> Vec<Text> {
        if self.progress.is_unfinished() {
            return Vec::new();
        }

        let mut lines = Vec::new();
        for node in &self.progress.nodes {
            let is_its_outage =
                |notice: &&Notice| is_of_the_cluster(&notice.code) && notice.node.as_ref() == Some(&node.name);
            let has_a_notice = notices.iter().any(is_its_outage);
            if !has_a_notice && let Some(condition) = self.polled_condition(node) {
                lines.push(format!("{} now: {condition}", node.name).into());
            }
        }
        lines
    }

    /// How to bring back the nodes that an ended update has left down, unless the poll shows that to be obsolete.
    fn remedies_for_nodes_left_down(&self) -> Vec<Text> {
        let status = &self.status;
        let mut lines = Vec::new();
        for absence in &self.absences {
            let is_in_a_later_update =
                status.members.iter().any(|member| member.name == absence.node && member.restart_expected);
            if absence.serves || is_in_a_later_update || status.outage_of(&absence.node).is_some() {
                continue;
            }
            if let Some(remedy) = &absence.remedy {
                lines.push(text!("{}: {}", absence.node.as_str(), remedy));
            }
        }
        lines
    }
}

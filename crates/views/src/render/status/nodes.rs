//! The rows of an update's nodes.

use crate::advice::status::UpdateStatus;
use crate::event::{NodeResult, Role};
use crate::observed::members::Member;
use crate::recorded::update_state::UpdateState;
use crate::summary::progress::NodeProgress;
use crate::text;
use crate::text::line::{Text, Tone};
use crate::text::screen::Screen;
use crate::text::{role_word, screen, short_seconds};

/// The width of a node's time in the live display, which fits `59m59s`.
const TIME_WIDTH: usize = 6;

/// The longest role.
const EX_LEADER: &str = "ex-leader";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Columns {
    PlannedRoles,
    /// The roles of the latest poll.
    PresentRoles,
    /// The plan's roles, and fixed widths for the role and the time, so that a redraw moves nothing.
    Steady,
}

impl UpdateStatus {
    /// One indented line for each node: a mark for its result, its role, its types, its time and its phase.
    pub(super) fn nodes_slot(&self) -> Screen {
        // The plan's roles explain the order. The present ones matter only while the update can still act on them.
        let has_present_roles = self.progress.is_unfinished() && !self.polled_members().is_empty();
        let columns = if has_present_roles { Columns::PresentRoles } else { Columns::PlannedRoles };
        Screen::of_lines(self.node_lines_with(columns))
    }

    pub(super) fn node_lines_with(&self, columns: Columns) -> Vec<Text> {
        let nodes = self.progress.shown_nodes();
        screen::aligned("  ", &Vec::from_iter(nodes.iter().map(|node| self.node_cells(node, columns))))
    }

    fn node_cells(&self, node: &NodeProgress, columns: Columns) -> Vec<Text> {
        let mark = if self.has_succeeded(node) {
            Tone::Good.of("✓")
        } else if node.result != NodeResult::Pending {
            Tone::Bad.of("✗")
        } else if self.progress.current.as_ref() == Some(&node.name) {
            Tone::Waiting.of("▶")
        } else {
            "·".into()
        };

        let time = time_cell(node);

        let phase = match &node.left_in {
            Some(left) => format!("{}: {left}", node.phase),
            None if !self.audience.is_brief && columns != Columns::Steady => node.standing().to_owned(),
            // A terminal has the mark.
            None if ["updated", "not started"].contains(&node.phase.as_str()) => String::new(),
            None => node.phase.clone(),
        };
        let (role, condition) = self.role_and_condition(node, columns);
        let phase = if phase.is_empty() { None } else { Some(Text::from(phase)) };
        let phase = Text::join(phase.into_iter().chain(condition.map(|condition| Tone::Bad.of(&condition))), ", ");

        let (role, time) = match columns {
            Columns::Steady => (format!("{role:width$}", width = EX_LEADER.len()), format!("{time:>TIME_WIDTH$}")),
            Columns::PlannedRoles | Columns::PresentRoles => (role, time),
        };
        let present =
            if columns == Columns::PlannedRoles && !self.audience.is_brief { self.present_role(node) } else { None };
        vec![
            text!("{} {}", mark, node.name.as_str()),
            role.into(),
            present.unwrap_or_default(),
            self.types_cell(node).into(),
            time.into(),
            phase,
        ]
    }

    /// What a poll has found, for a row that has the plan's role.
    fn present_role(&self, node: &NodeProgress) -> Option<Text> {
        let member = self.polled_members().iter().find(|member| member.address == node.address);
        let role = member.and_then(Member::role_word).map(str::to_owned).or_else(|| self.polled_condition(node))?;
        Some(text!("now {role}"))
    }

    fn has_succeeded(&self, node: &NodeProgress) -> bool {
        match node.result {
            NodeResult::Updated | NodeResult::Skipped => true,
            NodeResult::RolledBack => self.progress.state() != UpdateState::Failed && self.progress.rollback.is_some(),
            NodeResult::Failed | NodeResult::Pending => false,
        }
    }

    fn types_cell(&self, node: &NodeProgress) -> String {
        let progress = &self.progress;
        let is_due = node.result == NodeResult::Pending && progress.is_unfinished();
        let has_changed = node.instance_type != node.from_type;
        let is_falling_back = progress.other_type.as_ref().is_some_and(|other| other.node == node.name);

        if let Some(returning) = progress.returning_type(&node.name) {
            returning
        } else if has_changed && !is_falling_back && (is_due || self.has_succeeded(node)) {
            format!("{} → {}", node.from_type, node.instance_type)
        } else if is_due && node.from_type != node.to_type {
            format!("{} → {}", node.from_type, node.to_type)
        } else if node.instance_type != node.to_type && !self.audience.is_brief {
            format!("{}, not {}", node.instance_type, node.to_type)
        } else {
            node.instance_type.to_string()
        }
    }

    /// The node's role, and what is wrong with it unless that replaces the role.
    fn role_and_condition(&self, node: &NodeProgress, columns: Columns) -> (String, Option<String>) {
        let members = self.polled_members();
        let is_down = self.absences.iter().any(|of| of.node == node.name && of.is_down && !of.is_out_of_service);
        let condition = if !self.progress.is_unfinished() {
            None
        } else if members.is_empty() && is_down {
            Some("DOWN".to_owned())
        } else {
            self.polled_condition(node)
        };

        if columns == Columns::PresentRoles {
            let member = members.iter().find(|member| member.address == node.address);
            let role = member.and_then(Member::role_word).map(str::to_owned);
            (role.or(condition).unwrap_or_default(), None)
        } else {
            (self.recorded_role(node).to_owned(), condition)
        }
    }

    fn recorded_role(&self, node: &NodeProgress) -> &'static str {
        let was_leader = node.planned_role == Role::Leader || node.role_at_selection == Some(Role::Leader);
        if was_leader && self.short.leaders.is_former(&node.name) { EX_LEADER } else { role_word(node.planned_role) }
    }
}

fn time_cell(node: &NodeProgress) -> String {
    if node.seconds.total > 0.0 { short_seconds(node.seconds.total) } else { String::new() }
}

//! An update's status as a terminal shows it: what happened, the nodes, and then what to do.

use crate::advice::account::Account;
use crate::advice::failure::FailureSummary;
use crate::advice::steps::{self, Action, Step};
use crate::domain::reason;
use crate::observed::members::Member;
use crate::recorded::operator_actions::gates_line;
use crate::recorded::update_state::UpdateState;
use crate::summary::progress::NodeProgress;
use crate::text::screen::{self, Form, Screen, Text, ago};
use crate::text::{role_word, short_seconds};
use crate::update::event::{NodeResult, Role};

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

impl Account {
    /// Everything but [`Self::next_steps`]. No node that is down, warning or skipped safeguard is left out.
    #[doc(hidden)]
    pub fn short_screen(&self) -> Screen {
        let gate = self.requested_gate();
        let is_pause_repeated = self.is_pause_repeated();
        let problem = if gate.is_some() || is_pause_repeated { None } else { self.leading_problem() };

        let mut progress = self.remainder();
        if is_pause_repeated {
            progress.waiting = None;
        }
        // Without steps, `next_steps` shows this remedy.
        if self.status.steps.is_empty()
            && let Some(waiting) = &mut progress.waiting
        {
            waiting.remedy = None;
        }
        let form = if self.progress.is_wait_routine() { Form::Short } else { Form::Full };

        let mut screen = self.short_heading();
        let cause = self.cause(Form::Short);
        let ends_the_heading = !progress.is_unfinished() && !cause.blocks().is_empty();
        screen.append(cause);
        if ends_the_heading {
            screen.push("");
        }
        if progress.is_unfinished() {
            screen.push_all(self.status.problem_lines(problem));
        }
        screen.push_all(gate);
        screen.push_all(self.other_problem());
        screen.push_all(self.instance_lines());
        screen.push_all(progress.waiting_lines(progress.state_word(), form));

        screen.push_all(self.node_lines());
        screen.push_all(self.cluster_line());
        screen.push_all(progress.not_running_line());

        screen.push_all(progress.waiver_lines());
        screen.push_all(progress.versions_of_note());
        screen.append(progress.afterword(self.other_notices()));
        screen.push_all(self.upcoming_approval());
        screen.push_all(self.action_lines());
        screen.append(self.after_the_record());
        screen
    }

    /// What is true now, apart from the record of an update that has ended.
    fn after_the_record(&self) -> Screen {
        if self.progress.is_unfinished() {
            return Screen::default();
        }

        let mut present = self.present();
        present.push_all(self.present_conditions());
        present.push_all(self.remedies_for_nodes_left_down());
        if present.blocks().is_empty() {
            return present;
        }

        let mut screen = Screen::of_lines([""]);
        screen.append(present);
        screen
    }

    /// The nodes that are down while an unfinished update has a problem.
    fn stranded_nodes(&self) -> Vec<&NodeProgress> {
        if !self.progress.is_unfinished() || self.problem.is_none() {
            return Vec::new();
        }

        let is_down = |node: &&NodeProgress| {
            self.absences.iter().any(|absence| absence.node == node.name && absence.is_down && !absence.serves)
        };
        self.progress.nodes.iter().filter(is_down).collect()
    }

    /// What an operator needs to start those nodes without this program.
    fn instance_lines(&self) -> Vec<String> {
        let known = self.stranded_nodes().into_iter().filter(|node| node.instance.is_known());
        known.map(|node| format!("instance of {}: {}", node.name, node.instance)).collect()
    }

    /// The state, unless it suggests that the update continues by itself although a node is stranded.
    pub(super) fn heading_word(&self) -> &'static str {
        let progress = &self.progress;
        let seems_harmless =
            matches!(progress.state(), UpdateState::Running | UpdateState::Waiting) || progress.is_pausing();
        if seems_harmless && !self.stranded_nodes().is_empty() { "needs attention" } else { progress.state_word() }
    }

    /// The nodes and the cluster's health, for a question about an update that no process may be running.
    #[doc(hidden)]
    pub fn nodes_and_health(&self) -> Screen {
        let mut screen = Screen::of_lines(self.node_lines());
        screen.push_all(self.cluster_line());
        screen.push_all(self.status.problem_lines(None));
        screen
    }

    /// The line below the nodes: the cluster's health while the update can still act on it, or else the recorded leader.
    fn cluster_line(&self) -> Option<String> {
        let progress = &self.progress;
        let has_recorded_a_successor = progress.elections > 0 && self.short.leaders.last.is_some();
        match &self.status.present_line {
            Some(line) if progress.is_unfinished() => Some(line.clone()),
            None if progress.is_unfinished() || has_recorded_a_successor => self.leader_line(),
            Some(_) | None => None,
        }
    }

    /// Records that this process has said why it pauses the update.
    #[doc(hidden)]
    pub fn set_pause_announced(&mut self) {
        self.short.is_pause_announced = true;
    }

    /// Whether the reason for the wait would only repeat that announcement.
    fn is_pause_repeated(&self) -> bool {
        let is_the_wait = self.progress.waiting.as_ref().is_some_and(|why| why.quotes_a_pause());
        is_the_wait && self.short.is_paused_by_apply && self.short.is_pause_announced
    }

    /// The approval that the request asked for, if nothing else needs attention. It is no problem, so it has no code.
    #[doc(hidden)]
    pub fn requested_gate(&self) -> Option<&str> {
        let problem = self.problem().filter(|problem| problem.code == reason::APPROVAL_AWAITED)?;
        self.only_awaits_approval().then_some(&problem.message)
    }

    /// Removes `--answers` from the step that approves a requested gate, for a user whom `approve` can ask.
    #[doc(hidden)]
    pub fn omit_answers(&mut self) {
        for step in &mut self.status.steps {
            if self.short.awaits_a_requested_approval && matches!(step.action, Action::Approve { .. }) {
                step.command = Some(format!("esdb-rollout approve {}", self.progress.update));
            }
        }
    }

    /// What to do. If control commands `offer` to run the update, one of them suffices.
    #[doc(hidden)]
    pub fn next_steps(&self, offer: bool) -> Screen {
        let progress = self.remainder();
        let mut screen = Screen::of_lines(progress.rejection_lines());
        screen.push_all(progress.failure_line());
        screen.push_all(self.failure.as_ref().and_then(FailureSummary::remedy_line));

        if self.status.steps.is_empty()
            && let Some(waiting) = &progress.waiting
            && let Some(remedy) = &waiting.remedy
        {
            screen.push(format!("Next: {remedy}"));
        }
        screen.push_all(self.step_lines(offer));
        if let Some(failure) = &self.failure {
            screen.push_all(failure.lines_after(&self.status.steps, self.steps_of_another));
        }
        screen
    }

    /// One line for each step. If control commands `offer` to run the update, none is followed by `apply`.
    #[doc(hidden)]
    pub fn step_lines(&self, offer: bool) -> Vec<String> {
        let is_control = |step: &Step| matches!(step.action, Action::Resume | Action::Approve { .. });
        let mut lines = match self.status.steps.as_slice() {
            [Step { action: Action::Apply, text: None, .. }]
                if offer && self.progress.state() == UpdateState::Paused =>
            {
                vec![format!("Next: esdb-rollout resume {}", self.progress.update)]
            }
            [earlier @ .., Step { action: Action::Apply, text: None, .. }]
                if offer && !earlier.is_empty() && earlier.iter().all(is_control) =>
            {
                steps::lines(earlier)
            }
            all => steps::lines(all),
        };

        if let Some(advice) = &self.if_killed {
            lines.push(advice.clone());
        }
        lines
    }

    /// One indented line for each node: a mark for its result, its role, its types, its time and its phase.
    fn node_lines(&self) -> Vec<String> {
        // The plan's roles explain the order. The present ones matter only while the update can still act on them.
        let has_present_roles = self.progress.is_unfinished() && !self.polled_members().is_empty();
        let columns = if has_present_roles { Columns::PresentRoles } else { Columns::PlannedRoles };
        self.node_lines_with(columns)
    }

    pub(super) fn node_lines_with(&self, columns: Columns) -> Vec<String> {
        let nodes = self.progress.shown_nodes();
        screen::node_lines(&Vec::from_iter(nodes.iter().map(|node| self.node_cells(node, columns))))
    }

    fn node_cells(&self, node: &NodeProgress, columns: Columns) -> Vec<String> {
        let mark = if self.has_succeeded(node) {
            '✓'
        } else if node.result != NodeResult::Pending {
            '✗'
        } else if self.progress.in_hand.as_ref() == Some(&node.name) {
            '▶'
        } else {
            '·'
        };

        let time = if node.seconds.total > 0.0 { short_seconds(node.seconds.total) } else { String::new() };

        let mut phase = match &node.left_in {
            Some(left) => format!("{}: {left}", node.phase),
            None if ["updated", "not started"].contains(&node.phase.as_str()) => String::new(),
            None => node.phase.clone(),
        };
        let (role, condition) = self.role_and_condition(node, columns);
        if let Some(condition) = condition {
            phase = if phase.is_empty() { condition } else { format!("{phase}, {condition}") };
        }

        let (role, time) = match columns {
            Columns::Steady => (format!("{role:width$}", width = EX_LEADER.len()), format!("{time:>TIME_WIDTH$}")),
            Columns::PlannedRoles | Columns::PresentRoles => (role, time),
        };
        vec![format!("{mark} {}", node.name), role, self.types_cell(node), time, phase]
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

    /// The state and the request, and who made that request.
    #[doc(hidden)]
    pub fn short_heading(&self) -> Screen {
        let mut screen = Screen::of_lines([self.short_headline()]);
        screen.push_all(self.requested_by());
        screen
    }

    /// Says where the update will wait for an approval.
    #[doc(hidden)]
    pub fn upcoming_approval(&self) -> Option<String> {
        gates_line(&self.short.gates)
    }

    fn short_headline(&self) -> Text {
        let progress = &self.progress;
        let mut line = format!("{}: {}", self.heading_word(), progress.subject(progress.spec.as_ref()));
        line[..1].make_ascii_uppercase();

        if !progress.is_unfinished() && progress.seconds > 0.0 {
            line.push_str(&format!(", after {}", short_seconds(progress.seconds)));
        } else if progress.is_rolling_back() {
            line.push_str(", rolling back");
        } else if progress.is_being_cancelled() && progress.state() != UpdateState::Cancelled {
            line.push_str(", cancelling");
        }

        Text::from(line + &progress.other_types_text() + &progress.time_left())
            .then(" (")
            .then(Text::id(progress.update))
            .then(")")
    }

    fn requested_by(&self) -> Option<Text> {
        let progress = &self.progress;
        let when = ago(progress.requested_at?, self.status.at);
        let by = progress.by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default();
        let why = progress.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        Some(Text::from(format!("Requested {when}")).then(Text::quoted(&(by + &why))))
    }

    /// The last command, and each recent one that has skipped a safeguard.
    fn action_lines(&self) -> Vec<Text> {
        let shows_the_pause = self.progress.waiting.as_ref().is_some_and(|why| why.code == reason::PAUSED);
        let mut lines = Vec::new();
        for (number, action) in self.operator_actions.iter().enumerate() {
            let is_last = number + 1 == self.operator_actions.len();
            let is_repeated = action.is_pause && shows_the_pause;
            if action.skips_a_safeguard || (is_last && !is_repeated && !action.is_by_apply()) {
                lines.push(action.line(self.status.at));
            }
        }
        lines
    }
}

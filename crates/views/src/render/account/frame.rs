//! An update's status as a terminal shows it, in one fixed order.

use crate::advice::account::UpdateStatus;
use crate::advice::failure::FailureSummary;
use crate::advice::notices::notice::Notice;
use crate::advice::steps;
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::recorded::operator_actions::{CommandKind, gates_line};
use crate::summary::progress::{NodeProgress, Progress};
use crate::text::codes::is_of_the_cluster;
use crate::text::screen::{Form, Screen, Text};

/// A status, sorted into its slots. No node that is down, warning or skipped safeguard is left out.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The state, and the request.
    heading: Screen,
    /// Why the update stands still.
    cause: Screen,
    nodes: Screen,
    /// The cluster according to a poll, or else as last recorded.
    now: Screen,
    notes: Screen,
    next: Screen,
}

/// Whether a screen ends with what to do. A question takes the place of the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steps {
    /// The last slot follows.
    Shown,
    /// The screen ends with the notes.
    Omitted,
}

impl Frame {
    /// The slots in their order. Empty ones print nothing.
    pub fn screen(self, steps: Steps) -> Screen {
        let Self { mut heading, cause, nodes, mut now, notes, next } = self;
        heading.append(cause);
        now.append(notes);
        let next = if steps == Steps::Shown { next } else { Screen::default() };

        let mut screen = heading;
        for paragraph in [nodes, now, next] {
            if !paragraph.blocks().is_empty() {
                screen.push("");
                screen.append(paragraph);
            }
        }
        screen
    }
}

impl UpdateStatus {
    /// The status for a terminal.
    pub fn frame(&self) -> Frame {
        let progress = self.remainder();
        Frame {
            heading: self.short_heading(),
            cause: self.cause_slot(&progress),
            nodes: Screen::of_lines(self.node_lines()),
            now: self.now_slot(&progress),
            notes: self.notes_slot(&progress),
            next: self.next_slot(&progress),
        }
    }

    /// The approval that the request asked for, if nothing else needs attention. It is no problem, so it has no code.
    pub fn requested_gate(&self) -> Option<&str> {
        let problem = self.problem().filter(|problem| problem.code == reason::APPROVAL_AWAITED)?;
        self.only_awaits_approval().then_some(&problem.message)
    }

    /// Says where the update will wait for an approval.
    pub fn upcoming_approval(&self) -> Option<String> {
        gates_line(&self.short.gates)
    }

    /// Who has paused the update, and why.
    pub fn pause_line(&self) -> Option<Text> {
        self.short.pause.as_ref().map(|pause| pause.text())
    }

    /// One line for each step.
    pub fn step_lines(&self) -> Vec<String> {
        let mut lines = steps::lines(&self.status.steps);
        lines.extend(self.if_killed.clone());
        lines
    }

    /// The heading of another update's steps, if those of this one's failure follow them.
    pub(super) fn heading_of_other_steps(&self) -> Option<String> {
        let other = self.steps_of_another?;
        let failure = self.failure.as_ref()?;
        if failure.steps.is_empty() {
            return None;
        }
        Some(format!("For update {other}:"))
    }

    fn cause_slot(&self, progress: &Progress) -> Screen {
        let mut screen = self.cause(Form::Short);
        screen.push_all(progress.rejection_lines());
        screen.push_all(progress.failure_line());
        screen.push_all(self.failure.as_ref().and_then(FailureSummary::remedy_line));

        match (self.requested_gate(), self.leading_problem()) {
            (Some(gate), _) => screen.push(gate),
            (None, Some(problem)) => screen.push(self.status.own_problem_line(problem)),
            (None, None) => screen.push_all(self.other_problem()),
        }

        // The remedy is a step, unless there are others.
        let form = if self.progress.is_wait_routine() { Form::Short } else { Form::Full };
        let mut wait = progress.waiting_lines(progress.state_word(), form);
        if self.status.steps.is_empty() {
            wait.truncate(1);
        }
        screen.push_all(wait);

        let is_pause_the_cause = self.progress.waiting.as_ref().is_some_and(|why| why.code == reason::PAUSED);
        if !is_pause_the_cause {
            screen.push_all(self.pause_line());
        }
        screen
    }

    fn now_slot(&self, progress: &Progress) -> Screen {
        let mut screen = Screen::of_lines(self.cluster_line());
        screen.push_all(self.status.notice_lines(self.cluster_notices()));
        screen.push_all(self.present_conditions());

        let not_running = progress.not_running_line();
        let listed = if not_running.is_some() { &progress.not_running[..] } else { &[] };
        screen.push_all(not_running);
        for node in self.down_nodes().filter(|node| !listed.contains(node) && !self.is_reported_down(node)) {
            let source = if self.polled_members().is_empty() { ", as last recorded" } else { "" };
            screen.push(format!("{node} is down{source}"));
        }

        let known = self.stranded_nodes().into_iter().filter(|node| node.instance.is_known());
        screen.push_all(known.map(|node| format!("instance of {}: {}", node.name, node.instance)));
        screen.push_all(self.remedies_for_nodes_left_down());
        screen
    }

    fn notes_slot(&self, progress: &Progress) -> Screen {
        let withdrawal = self.withdrawal();
        let requests = self.status.notices.iter().filter(|notice| notice.code == reason::REQUEST_QUEUED);
        let other_requests = requests.filter(|notice| withdrawal.is_none() || notice.command != withdrawal);

        let mut screen = Screen::of_lines(self.status.notice_lines(other_requests));
        screen.push_all(progress.waiver_lines());
        screen.push_all(progress.versions_of_note());
        let is_in_cluster_line = |notice: &Notice| self.is_unwatched() && notice.code == reason::NOT_WATCHED;
        screen.append(progress.afterword(self.other_notices_without(is_in_cluster_line)));
        screen.push_all(self.upcoming_approval());
        screen.push_all(self.action_lines());
        screen.push_all(self.short.notes.iter().flat_map(|note| note.lines()));
        screen
    }

    fn next_slot(&self, progress: &Progress) -> Screen {
        let mut screen = Screen::default();
        if self.status.steps.is_empty()
            && let Some(remedy) = progress.waiting.as_ref().and_then(|why| why.remedy.as_ref())
        {
            screen.push(format!("Next: {remedy}"));
        }
        screen.push_all(self.heading_of_other_steps());
        screen.push_all(self.step_lines());
        if let Some(failure) = &self.failure {
            screen.push_all(failure.lines_after(&self.status.steps, self.steps_of_another));
        }
        screen.push_all(self.withdrawal().map(|command| format!("Or: to withdraw it: {command}")));
        screen
    }

    /// The command that withdraws the request, while no worker has picked it up.
    fn withdrawal(&self) -> Option<String> {
        self.awaits_its_first_worker().then(|| format!("esdb-rollout cancel {}", self.progress.update))
    }

    fn cluster_notices(&self) -> impl Iterator<Item = &Notice> {
        self.status.notices.iter().filter(|notice| is_of_the_cluster(&notice.code))
    }

    fn down_nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.absences.iter().filter(|absence| absence.is_down && !absence.serves).map(|absence| &absence.node)
    }

    /// Whether the cause or a notice about the cluster says that the node is down. A problem's title names each node
    /// that has no such notice.
    fn is_reported_down(&self, node: &NodeName) -> bool {
        let has_title = |problem: &Notice| !self.status.has_title_of(problem) && self.requested_gate().is_none();
        let is_in_the_cause = self.progress.is_unfinished() && self.own_problem().is_some_and(has_title);
        is_in_the_cause || self.cluster_notices().any(|notice| notice.node.as_ref() == Some(node))
    }

    /// The nodes that are down while an unfinished update has a problem.
    pub(super) fn stranded_nodes(&self) -> Vec<&NodeProgress> {
        if !self.progress.is_unfinished() || self.problem.is_none() {
            return Vec::new();
        }
        self.progress.nodes.iter().filter(|node| self.down_nodes().any(|down| *down == node.name)).collect()
    }

    /// Whether a poll has shown the cluster, and the update's `apply` has exited.
    fn is_unwatched(&self) -> bool {
        self.status.present_line.is_some() && self.status.unwatched().is_some_and(|notice| notice.command.is_some())
    }

    /// The cluster's health, or else its recorded leader.
    fn cluster_line(&self) -> Option<String> {
        let progress = &self.progress;
        let has_recorded_a_successor = progress.elections > 0 && self.short.leaders.last.is_some();
        match &self.status.present_line {
            Some(line) if self.is_unwatched() => Some(format!("{line}; nothing watches it")),
            Some(line) => Some(line.clone()),
            None if progress.is_unfinished() || has_recorded_a_successor => self.leader_line(),
            None => None,
        }
    }

    /// Each recent command that has skipped a safeguard, and the last one unless the rest of the frame implies it.
    fn action_lines(&self) -> Vec<Text> {
        let mut lines = Vec::new();
        for (number, action) in self.operator_actions.iter().enumerate() {
            let is_last = number + 1 == self.operator_actions.len();
            let is_implied = match action.kind {
                CommandKind::Pause => self.short.pause.is_some(),
                CommandKind::Resume => true,
                CommandKind::Other => false,
            };
            if action.skips_a_safeguard || (is_last && !is_implied && !action.is_by_apply()) {
                lines.push(action.line(self.status.at));
            }
        }
        lines
    }
}

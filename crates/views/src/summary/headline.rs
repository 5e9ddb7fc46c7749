//! An update in one line: its subject, its state and its node counts.

use std::time::Duration;

use crate::domain::ids::{ClusterName, InstanceType};
use crate::domain::time::lasting;
use crate::domain::words::count;
use crate::event::{NodeResult, Operation};
use crate::lifecycle::state::Verdict;
use crate::recorded::rollback::Rollback;
use crate::recorded::unfinished::Unfinished;
use crate::recorded::update_state::UpdateState;
use crate::summary::node_progress::CHANGED_EXTERNALLY;
use crate::summary::progress::Progress;
use crate::text::line::{Text, Tone};
use crate::text::operation::{change_noun, preposition, short_target};
use crate::text::{plain, short_seconds};

impl Progress {
    /// A clause such as `, 1 left as m6a.xlarge` for each fallback type that a node got.
    pub(crate) fn other_types_text(&self) -> String {
        let verb = if self.is_unfinished() { "running" } else { "left" };
        self.other_types().iter().map(|(other, count)| format!(", {count} {verb} as {other}")).collect()
    }

    /// The operation and the cluster, such as `resize of prod to m6i.xlarge`.
    pub fn subject(&self) -> String {
        let cluster = self.cluster.as_ref().map_or("an unknown cluster", ClusterName::as_str);
        match (&self.spec, &self.target_instance_type) {
            (Some(spec), Some(target)) if spec.operation == Operation::Resize => {
                format!("{} of {cluster} to {}", change_noun(spec), short_target(spec, target))
            }
            (Some(spec), _) => format!("{} {} {cluster}", change_noun(spec), preposition(&spec.operation)),
            (None, _) => format!("unreadable request for {cluster}"),
        }
    }

    /// The node counts by result, such as `2 of 4 nodes updated, 1 skipped`.
    pub(crate) fn node_counts(&self) -> String {
        let reversible = self.operation().is_none_or(Operation::is_reversible);
        let nodes_with = |result: NodeResult| self.nodes.iter().filter(|node| node.result == result).count();
        let changed_externally = self.nodes.iter().filter(|node| node.is_changed_externally()).count();
        let rolled_back = nodes_with(NodeResult::RolledBack) - changed_externally;
        let others = [
            (rolled_back, if reversible { "rolled back" } else { Unfinished::Abandoned.phase() }),
            (changed_externally, CHANGED_EXTERNALLY),
            (nodes_with(NodeResult::Failed), "failed"),
            (nodes_with(NodeResult::Skipped), "skipped"),
        ];

        let mut text = format!("{} of {} updated", nodes_with(NodeResult::Updated), count(self.nodes.len(), "node"));
        for (nodes, label) in others {
            if nodes > 0 {
                text.push_str(&format!(", {nodes} {label}"));
            }
        }
        text
    }

    /// A short description of the request, such as `resize to m6i.xlarge`.
    pub fn what(&self) -> String {
        match (&self.spec, &self.target_instance_type) {
            (Some(spec), Some(target)) if spec.operation == Operation::Resize => {
                format!("{} to {}", change_noun(spec), short_target(spec, target))
            }
            (Some(spec), _) => change_noun(spec),
            (None, _) => "unreadable request".into(),
        }
    }

    /// The state, as people read it.
    pub fn state_word(&self) -> &'static str {
        if self.is_pausing() {
            "pausing"
        } else if self.state == UpdateState::Running && self.is_failing() {
            "failing"
        } else if self.is_booking() {
            "booked"
        } else {
            self.state.word()
        }
    }

    /// `words` about its state, in that state's colour.
    pub fn toned(&self, words: &str) -> Text {
        match self.verdict {
            Verdict::Completed => Tone::Good.of(words),
            Verdict::Failed | Verdict::Rejected | Verdict::Parked => Tone::Bad.of(words),
            Verdict::Running if self.is_failing() => Tone::Bad.of(words),
            Verdict::Running if self.state != UpdateState::Running => Tone::Waiting.of(words),
            Verdict::Running | Verdict::Cancelled => words.into(),
        }
    }

    /// Whether it is a booking that has no worker yet.
    pub fn is_booking(&self) -> bool {
        self.state == UpdateState::Scheduled && self.worker.is_none()
    }

    /// The state for a line that otherwise has only the request, which a rollback reverses.
    pub fn state_with_rollback(&self) -> String {
        let rollback = if self.is_rolling_back() { ", rolling back" } else { "" };
        format!("{}{rollback}", self.state_word())
    }

    /// The verdict for display. During and after a rollback, `running` and `cancelled` become `rolling back` and
    /// `rolled back`. An update that no worker has picked up is `not started`.
    pub fn standing(&self) -> &'static str {
        match (&self.rollback, self.verdict) {
            (Some(_), Verdict::Running) => "rolling back",
            (Some(_), Verdict::Cancelled) => "rolled back",
            _ if self.has_started() => self.verdict.name(),
            _ => "not started",
        }
    }

    /// A one-line summary of the update.
    pub fn headline(&self) -> String {
        self.headline_with(self.status_in_words() + &self.time_left())
    }

    /// Builds a headline from the subject and `status`.
    pub(crate) fn headline_with(&self, status: String) -> String {
        let mut text = format!("{}: {status}", self.subject());
        if let Some(initial) = text.get_mut(..1) {
            initial.make_ascii_uppercase();
        }
        plain(&text)
    }

    /// The state and the progress, such as `running after 40s, 1 of 3 nodes updated`.
    pub fn status_in_words(&self) -> String {
        let cancelling = self.cancelling_clause();
        if let Some(rollback) = &self.rollback {
            return self.rollback_status(rollback) + cancelling;
        }

        let mut status = self.state_word().to_owned();
        if self.has_started() && self.state != UpdateState::Scheduled {
            status += &format!(" after {}", short_seconds(self.seconds));
        }
        if !self.nodes.is_empty() {
            status += &format!(", {}", self.node_counts());
        }
        status + &self.other_types_text() + cancelling
    }

    pub(crate) fn cancelling_clause(&self) -> &'static str {
        if self.is_being_cancelled() { ", cancelling" } else { "" }
    }

    fn rollback_status(&self, rollback: &Rollback) -> String {
        let Rollback { done, of, .. } = rollback;
        let state = self.state_word();
        let took = short_seconds(self.seconds);
        let types: Vec<&str> = rollback.to.iter().map(InstanceType::as_str).collect();
        let to = if types.is_empty() { String::new() } else { format!(" to {}", types.join(" and ")) };
        let all_running = if self.not_running.is_empty() { ", with all nodes running" } else { "" };

        match self.verdict {
            Verdict::Running | Verdict::Parked => {
                format!("{state} after {took}, rolling back{to}: {done} of {of} done")
            }
            Verdict::Failed if *of == 0 => format!("{state} after {took}{all_running}"),
            Verdict::Failed if *of == 1 => format!("{state} after {took} and rolled one node back{to}{all_running}"),
            Verdict::Failed => format!("{state} after {took} and rolled back{to}{all_running}"),
            _ => format!("{state}{to} after {took}{all_running}"),
        }
    }

    /// A clause such as `, about 3 min left`, or nothing.
    pub fn time_left(&self) -> String {
        if self.is_failing() {
            return String::new();
        }
        let left = self.seconds_left.and_then(|left| Duration::try_from_secs_f64(left).ok());
        left.map(|left| format!(", about {} left", lasting(left))).unwrap_or_default()
    }
}

//! Decisions while the current node is still in service: transfer leadership, request the stop, or abandon the node.

use std::time::Duration;

use super::super::event::*;
use super::super::limits::NODE_TIMEOUT;
use super::super::observed::InstanceSeen;
use super::super::safety::{self, Blocker};
use super::super::state::{CANCELLED, INSTANCE_TERMINATED, ROLLED_BACK, Step, WINDOW_CLOSED};
use super::end::{cancelled, failure_end};
use super::pre_stop_checks::Obstacle;
use super::select::change;
use super::stop::REPLACE_NODE;
use super::{Hand, Next, record};
use crate::domain::catch_up::Baseline;
use crate::domain::instance::InstanceState;

impl Hand<'_> {
    /// Decides the next step for a node in service. Until the stop, the node can be abandoned without downtime.
    pub(super) fn in_service(&self) -> Next {
        let told = self.state.delayed.as_ref().is_some_and(|d| d.reason == WINDOW_CLOSED);
        let mut next = self.take_out();
        // The node timeout is suspended while the last recorded delay is a closed window, so the next wait must be
        // recorded to resume it.
        if let Next::Wait(waiting) = &mut next {
            waiting.delay |= told;
        }
        next
    }

    fn take_out(&self) -> Next {
        if self.given_up() {
            return self.fail_in_service(CANCELLED, &self.not_wanted());
        }
        if let Some(next) = self.approval_awaited() {
            return next;
        }
        // Checked before the node timeout, which does not expire during a pause.
        if let Some(paused) = &self.state.paused {
            let who = paused.by.as_deref().unwrap_or("an operator");
            let detail = format!("paused by {who}; to continue: esdb-rollout resume {}", self.observed.update);
            return self.wait("paused", detail, vec![]);
        }
        if let Some((code, remedy)) = self.why_let_go() {
            return self.fail_in_service(code, &remedy);
        }
        let Some(seen) = self.seen() else { return self.no_description() };
        if matches!(seen.instance.state, InstanceState::Terminated | InstanceState::ShuttingDown) {
            return self.fail_in_service(INSTANCE_TERMINATED, REPLACE_NODE);
        }
        let waits = self.window_closed().or_else(|| self.not_described(seen));
        if let Some(next) = waits.or_else(|| self.own_machine(&self.hand.node)).or_else(|| self.fenced_by_another()) {
            return next;
        }
        let blockers = safety::stop_blockers(&self.scene, &self.hand.node);
        match self.obstacle(&self.hand.node, &blockers) {
            Some(Obstacle::Lasting(code, remedy)) => return self.fail_in_service(code, &remedy),
            Some(Obstacle::Passing(next)) => return next,
            None => {}
        }
        if blockers.contains(&Blocker::Leads) {
            return self.make_follow(seen);
        }
        if let Some(first) = blockers.first() {
            return self.blocked(first, "waiting to stop the node");
        }
        self.fence_first(seen).unwrap_or_else(|| self.request_stop(seen))
    }

    /// The failure code and remedy if the node must be abandoned while it is in service.
    fn why_let_go(&self) -> Option<(&'static str, String)> {
        if let Some(found) = &self.hand.stop_refused {
            return Some(self.why_not_stopped(found));
        }
        if let Some(found) = &self.hand.fence_refused {
            return Some(self.why_not_tagged(found));
        }
        self.over_time().then(|| ("nodeTimedOut", self.timed_out()))
    }

    pub(super) fn request_stop(&self, seen: &InstanceSeen) -> Next {
        let Some(request) = &self.state.request else {
            return self.wait("noRequest", "there is no request", vec![]);
        };
        let (has, rolling_back) = (&self.hand.old_type, self.hand.rolling_back);
        let change = change(self.state, request, &self.hand.node, seen, has, rolling_back, self.now);
        // A node that is stopped a second time keeps the baseline from before its first stop.
        let before = self.own().filter(|_| !self.has_run());
        let samples = self.observed.watch.samples();
        let leader = samples.writer().zip(samples.commit());
        let baseline = before.zip(leader).map(|(own, (leader_writer, leader_commit))| Baseline {
            node_writer: own.writer,
            node_commit: own.last_commit,
            leader_writer,
            leader_commit,
        });
        let disk = before.and_then(|_| self.observed.watch.node(&self.hand.node)?.disk());
        let disk = disk.map(|disk| Evidence { what: disk.told(), by: self.hand.node.to_string(), age_seconds: 0.0 });
        let (attempt, process) = (self.hand.next_attempt(Step::Stopping), self.own().map(|own| own.process));
        let ((node, _, instance), return_types) = (self.about(), change.return_types);
        let observed = safety::evidence(&self.scene).into_iter().chain(disk).collect();
        record(InstanceStopRequested { node, attempt, instance, return_types, baseline, process, observed })
    }

    /// Ends the node update while the node is in service. An open intent is left to expire, because its call cannot
    /// stop a node.
    pub(super) fn fail_in_service(&self, code: &str, remedy: &str) -> Next {
        if let Some(next) = self.unfence(vec![]) {
            return next;
        }
        match self.hand.lowered {
            Some(lowered) => self.restore(lowered, 1),
            None => record(self.way_out(code, remedy)),
        }
    }

    /// Whether the node's change is no longer wanted: the update was cancelled, has failed, or is rolling back.
    pub(super) fn given_up(&self) -> bool {
        let forwards = !self.hand.rolling_back;
        self.state.cancelled.is_some() || forwards && (self.state.failure.is_some() || self.state.rollback.is_some())
    }

    /// The final event for a node that stays in service: the end of a cancelled update, or the node's outcome.
    pub(super) fn way_out(&self, code: &str, remedy: &str) -> Event {
        match (&self.state.cancelled, &self.state.failure) {
            (Some(cancel), None) => return cancelled(self.state, self.observed, cancel, self.now),
            // The rollback was cancelled, so the update ends with its original failure.
            (Some(_), Some(f)) => return failure_end(self.state, self.observed, &f.code, &f.remedy, self.now),
            (None, _) => {}
        }
        let (node, attempt, observed) = (self.node(), 1, safety::evidence(&self.scene));
        if self.state.rollback.is_some() && !self.hand.rolling_back {
            let (instance_type, seconds) = (self.hand.old_type.clone(), self.hand.phases(self.observed.wall));
            let (code, remedy) = (ROLLED_BACK.into(), self.not_wanted());
            return NodeRolledBack { node, attempt, instance_type, seconds, code, remedy, observed }.into();
        }
        let left_in = match self.seen() {
            Some(seen) => format!("{} as {}", seen.instance.state, seen.instance.instance_type),
            None => "not described".to_owned(),
        };
        NodeFailed { node, attempt, code: code.into(), remedy: remedy.into(), left_in, observed }.into()
    }

    /// The final event for an abandoned node after its priority was restored. The cause is derived from the earlier
    /// events.
    pub(super) fn failure_after_restoring(&self) -> Event {
        let blockers = safety::stop_blockers(&self.scene, &self.hand.node);
        let lasting = || match self.obstacle(&self.hand.node, &blockers)? {
            Obstacle::Lasting(code, remedy) => Some((code, remedy)),
            Obstacle::Passing(_) => None,
        };
        let why = self.why_let_go().or_else(|| self.why_it_leads_on()).or_else(lasting);
        let (code, remedy) = why.unwrap_or_else(|| {
            let id = self.observed.update;
            let found = "the node was left unchanged; the preceding events give the reason";
            ("nodeLetGo", format!("{found}: esdb-rollout history {id}"))
        });
        self.way_out(code, &remedy)
    }

    pub(super) fn over_time(&self) -> bool {
        let limit = self.state.request.as_ref().and_then(|r| r.node_timeout_seconds);
        let limit = limit.map_or(NODE_TIMEOUT, seconds);
        let spent = self.resumed().and_then(|r| r.spent_seconds).unwrap_or_default();
        let until = self.state.still_since.unwrap_or(self.now);
        until.since(self.hand.selected_seen).saturating_add(seconds(spent)) > limit
    }

    /// The closing words of a remedy that a retry completes.
    pub(super) fn try_again(&self) -> String {
        format!("try again: esdb-rollout retry {}", self.observed.update)
    }

    /// The remedy for a node that was left unchanged because of a cancellation or rollback.
    pub(super) fn not_wanted(&self) -> String {
        format!("the node is unchanged; to repeat the update: esdb-rollout retry {}", self.observed.update)
    }

    /// The remedy for a node that could not be stopped within the node timeout.
    fn timed_out(&self) -> String {
        let (id, again) = (self.observed.update, self.try_again());
        format!(
            "the node could not be stopped safely within the node timeout; the StepDelayed lines of `esdb-rollout \
             history {id}` give the reason; fix it, then {again}"
        )
    }

    /// This node's entry in the request's `resumes`, which describes a previous run.
    pub(super) fn resumed(&self) -> Option<&ResumedNode> {
        self.state.request.as_ref().and_then(|r| r.resumed(&self.hand.node))
    }
}

/// Converts seconds from a request without panicking. Planning rejects values out of range, but events can be forged.
fn seconds(number: f64) -> Duration {
    Duration::try_from_secs_f64(number.max(0.0)).unwrap_or(Duration::MAX)
}

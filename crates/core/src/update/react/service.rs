//! The node in hand is in service: it is made to follow, its stop is asked for, or it is let go.

use std::time::Duration;

use super::super::event::*;
use super::super::limits::NODE_TIMEOUT;
use super::super::observed::InstanceSeen;
use super::super::safety::{self, Blocker};
use super::super::state::{CANCELLED, INSTANCE_TERMINATED, ROLLED_BACK, Step, WINDOW_CLOSED};
use super::end::{cancelled, failure_end};
use super::obstacles::Obstacle;
use super::select::change;
use super::stop::REPLACE_NODE;
use super::{Hand, Next, record};
use crate::domain::catch_up::Baseline;
use crate::domain::instance::InstanceState;

impl Hand<'_> {
    /// The node is in service: lower, resign, stop; or give up while that costs nothing.
    pub(super) fn in_service(&self) -> Next {
        let told = self.state.delayed.as_ref().is_some_and(|d| d.reason == WINDOW_CLOSED);
        let mut next = self.take_out();
        // The node's time stands still as long as the shut window is the last thing told: what it waits for after that is told as well.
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
        // Nobody's time runs out while somebody has it paused.
        if let Some(paused) = &self.state.paused {
            let who = paused.by.as_deref().unwrap_or("somebody");
            let detail = format!("{who} paused it; to go on: esdb-rollout resume {}", self.observed.update);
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
            return self.blocked(first, "before its stop");
        }
        self.fence_first(seen).unwrap_or_else(|| self.request_stop(seen))
    }

    /// Code and remedy of a node that serves, and that nothing more is done to.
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
        // Of one that is brought back it is what it held before its first stop.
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

    /// Ends the node's turn while it is in service. An open intent is settled by its age: nothing it could still do would stop a node.
    pub(super) fn fail_in_service(&self, code: &str, remedy: &str) -> Next {
        if let Some(next) = self.unfence(vec![]) {
            return next;
        }
        match self.hand.lowered {
            Some(lowered) => self.restore(lowered, 1),
            None => record(self.way_out(code, remedy)),
        }
    }

    /// Whether the node is not to be changed any more: the update is cancelled, has failed, or goes back.
    pub(super) fn given_up(&self) -> bool {
        let forwards = !self.hand.rolling_back;
        self.state.cancelled.is_some() || forwards && (self.state.failure.is_some() || self.state.rollback.is_some())
    }

    /// The last fact about a node that goes on serving: the update's cancellation, or how this node ended.
    pub(super) fn way_out(&self, code: &str, remedy: &str) -> Event {
        match (&self.state.cancelled, &self.state.failure) {
            (Some(cancel), None) => return cancelled(self.state, self.observed, cancel, self.now),
            // Nobody wants it brought back any more: what became of it on the way there stands.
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

    /// Restoring is only ever done on the way out: why is told by what else stands in the stream.
    pub(super) fn failure_after_restoring(&self) -> Event {
        let blockers = safety::stop_blockers(&self.scene, &self.hand.node);
        let lasting = || match self.obstacle(&self.hand.node, &blockers)? {
            Obstacle::Lasting(code, remedy) => Some((code, remedy)),
            Obstacle::Passing(_) => None,
        };
        let why = self.why_let_go().or_else(|| self.why_it_leads_on()).or_else(lasting);
        let (code, remedy) = why.unwrap_or_else(|| {
            let id = self.observed.update;
            let found = "the node was left as it was; the events before this one say why";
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

    /// The last words of a remedy, where an update can be had by asking for it again.
    pub(super) fn try_again(&self) -> String {
        format!("try again: esdb-rollout retry {}", self.observed.update)
    }

    /// What a person is told of a node that was let go because they wanted it so.
    pub(super) fn not_wanted(&self) -> String {
        format!(
            "the node is as it was before; to ask for the update again: esdb-rollout retry {}",
            self.observed.update
        )
    }

    /// What a person should do where a node could not be stopped for so long.
    fn timed_out(&self) -> String {
        let (id, again) = (self.observed.update, self.try_again());
        format!(
            "within its time limit the node could not be stopped safely; the StepDelayed lines of `esdb-rollout history {id}` say why; repair that, \
             then {again}"
        )
    }

    /// What another run says of the node.
    pub(super) fn resumed(&self) -> Option<&ResumedNode> {
        self.state.request.as_ref().and_then(|r| r.resumed(&self.hand.node))
    }
}

/// A number of a request. No plan is made with one that is out of bounds, but its facts may be forged.
fn seconds(number: f64) -> Duration {
    Duration::try_from_secs_f64(number.max(0.0)).unwrap_or(Duration::MAX)
}

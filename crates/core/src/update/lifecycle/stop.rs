//! Follows a stop from its intent until the instance is stopped, or until it is certain that the stop will not happen.

use super::super::action::Call;
use super::super::event::*;
use super::super::limits::{ACT_WINDOW, EC2_CALL_TIMEOUT, NODE_CALL_TIMEOUT, SETTLE_AFTER, STOP_TIMEOUT};
use super::super::measurement::Measurement;
use super::super::observed::InstanceSeen;
use super::super::refusal::Refusal;
use super::super::safety::{self, Blocker};
use super::intent::IntentStatus;
use super::pre_stop_checks::{Obstacle, closed_window};
use super::{NodeContext, Proposal, record, record_all};
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::lasting;
use crate::domain::words::without_code;

/// The remedy for a terminated instance.
pub(super) const REPLACE_NODE: &str = "the instance was terminated outside this update; replace this node before you \
    stop any other, then start a new update";

/// The remedy for an instance that is stuck in a state transition.
pub(super) const STUCK_HOST: &str =
    "the instance's host appears to be stuck: open a case with AWS Support; the update then continues automatically";

impl NodeContext<'_> {
    /// The failure code and remedy for a node that was not stopped.
    pub(super) fn why_not_stopped(&self, refusal: &Refusal) -> (Code, String) {
        let again = self.try_again();
        if refusal.code == reason::INSTANCE_NOT_THE_NODES {
            let (instance, node) = (&self.current.instance, &self.current.node);
            let remedy = format!(
                "{instance} was stopped and started again, but {node} does not run on it; check that its workload has \
                 recovered, correct the instance_id and address of {node} in the worker's configuration, then {again}"
            );
            return (Code::INSTANCE_NOT_THE_NODES, remedy);
        }
        let why = match refusal.code.as_str() {
            reason::STORE_SLOW => {
                "the instance was not stopped because the event store was too slow; check the store's nodes for a slow \
                 disk or a heavy write load"
            }
            reason::CALLED_OFF => {
                "a pre-stop check failed before every attempt to stop the instance; see `esdb-rollout history` for \
                 details"
            }
            reason::UNANSWERED => {
                "the instance is still running, although EC2 accepted the stop requests or did not respond; check that \
                 the worker can reach EC2"
            }
            _ => {
                let found = without_code(&refusal.to_string());
                let remedy = format!("EC2 refused to stop the instance ({found}); fix the cause, then {again}");
                return (Code::STOP_REFUSED, remedy);
            }
        };
        (Code::STOP_REFUSED, format!("{why}; then {again}"))
    }

    /// Evaluates EC2's description after the stop was requested. Returns `None` if the instance is running as before.
    pub(super) fn stop_seen(&self) -> Option<Proposal> {
        let Some(seen) = self.description() else { return Some(self.no_description()) };
        if let Some(next) = self.recovery_start(seen) {
            return Some(next);
        }
        let responds = self.own_entry().is_some() || self.responds_while_stopped();
        match seen.instance.state {
            InstanceState::Stopped if responds && seen.at.since(seen.state_since) < SETTLE_AFTER => {
                // The description may be stale, because a node on a stopped instance cannot respond. If EC2 keeps
                // reporting `stopped`, the instance did stop, and the responses come from another machine.
                let detail = "EC2 reports the instance as stopped, but the node is still responding";
                return Some(self.wait(Code::INSTANCE_STOPPING, detail, vec![]));
            }
            InstanceState::Stopped => {
                return Some(record(self.was_stopped(seen, self.ec2_evidence(seen))));
            }
            InstanceState::Stopping | InstanceState::Pending => return Some(self.await_stop(seen)),
            InstanceState::Terminated | InstanceState::ShuttingDown => return Some(self.terminated(seen)),
            InstanceState::Running | InstanceState::Unrecognized => {}
        }
        // A new process alone does not prove a stop, because a supervisor may have restarted the server. The instance's
        // state must also have changed since the stop was requested.
        let requested_at = self.current.intent.as_ref().map_or(self.current.step_seen, |i| i.seen);
        let restarted = self.own_entry().is_some_and(|own| Some(own.process) != self.current.process_before)
            && self.current.process_before.is_some()
            && seen.state_since > requested_at;
        let runs_again = restarted || self.observed.ticket_called.is_some();
        // The instance was stopped and started while nothing could be recorded, by a recovery start or by an operator.
        (seen.instance.state == InstanceState::Running && runs_again).then(|| self.stopped_and_started(seen))
    }

    /// The call that stops the instance, if the pre-stop checks still pass.
    pub(super) fn stop_call(&self) -> Result<Call, Proposal> {
        if self.state.broken.is_some() || self.must_not_stop() && !self.has_run() {
            let detail = "the stop was aborted, because the update must not continue now";
            return Err(self.wait(Code::STOP_CALLED_OFF, detail, vec![]));
        }
        // A check has failed since the intent was recorded. The intent expires, and the step starts over.
        if let Some(first) = safety::stop_blockers(&self.cluster, &self.current.node).first() {
            return Err(self.blocked(first, "the stop was aborted"));
        }
        match self.description().map(|seen| self.is_tag_in_place(seen)) {
            Some(Some(true)) => Ok(Call::StopInstance { instance: self.current.instance.clone() }),
            Some(Some(false) | None) | None => {
                Err(self.wait(Code::FENCE_UNSEEN, "waiting for EC2 to show this update's tag on the instance", vec![]))
            }
        }
    }

    /// Waits after a stop request that got no response, or that EC2 accepted without ever reporting a stop. Either the
    /// request had no effect, or the instance was stopped and started between two polls. If the node responds when no
    /// call can be in flight any more, it stays in service.
    pub(super) fn may_have_stopped(&self) -> Option<Proposal> {
        let seen = self.description()?;
        let settled = !matches!(self.intent(), IntentStatus::Unresolved { settled: false });
        let requested_at = self.current.intent.as_ref().map_or(self.current.step_seen, |i| i.seen);
        let is_conclusive = settled && seen.at.since(requested_at) >= ACT_WINDOW + EC2_CALL_TIMEOUT + 2 * SETTLE_AFTER;
        // A node that was down before the request will not respond either way, and another stop costs it nothing.
        let was_down = self.current.process_before.is_none();
        if is_conclusive && (self.has_run() || was_down)
            || settled && seen.times >= 2 && self.own_entry().is_some() && self.refreshed_since_intent()
        {
            return None;
        }
        if is_conclusive && self.own_entry().is_none() {
            // The instance may have been stopped and started again, in which case this update must recover the node.
            let (node, id) = (&self.current.node, &seen.instance.id);
            return Some(self.parked(
                Code::STOP_UNRESOLVED,
                format!("{node} is not responding, although {id} is running; it is not known whether EC2 restarted it"),
                &format!(
                    "check the node's log and that its data volume is mounted, then start its process; or stop the \
                     instance, and the update starts it again: `aws ec2 stop-instances --instance-ids {id}`"
                ),
            ));
        }
        let numbers = vec![Measurement::Seconds.of(self.intent_age().as_secs_f64())];
        Some(self.wait(Code::STOP_UNRESOLVED, "it is not known yet whether EC2 received the stop request", numbers))
    }

    /// Waits for an instance that is stopping, even if the stop is external. A stop takes a minute or two, and the
    /// update never forces it.
    pub(super) fn await_stop(&self, seen: &InstanceSeen) -> Proposal {
        let since = self.now.since(self.current.step_seen);
        if since > STOP_TIMEOUT {
            return self.parked(
                Code::INSTANCE_STOPS_NOT,
                format!("{} has been {} for {}", seen.instance.id, seen.instance.state, lasting(since)),
                STUCK_HOST,
            );
        }
        let numbers = vec![Measurement::Seconds.of(since.as_secs_f64())];
        self.wait(Code::INSTANCE_STOPPING, format!("EC2 reports the instance as {}", seen.instance.state), numbers)
    }

    pub(super) fn stopped_and_started(&self, seen: &InstanceSeen) -> Proposal {
        let stopped = self.was_stopped(seen, safety::evidence(&self.cluster));
        let Proposal::Record(started, _) = self.started_without_intent(seen) else {
            return self.wait(
                Code::INSTANCE_STARTING,
                format!("EC2 reports the instance as {}", seen.instance.state),
                vec![],
            );
        };
        record_all([stopped].into_iter().chain(started))
    }

    fn was_stopped(&self, seen: &InstanceSeen, observed: Vec<Evidence>) -> Event {
        let ((node, attempt, instance), ec2) = (self.event_fields(), self.ec2(seen));
        let instance_type = seen.instance.instance_type.clone();
        InstanceStopped { node, attempt, instance, instance_type, ec2, observed }.into()
    }

    pub(super) fn must_not_stop(&self) -> bool {
        let held = self.state.paused.is_some()
            || self.state.broken.is_some()
            || closed_window(self.state, self.observed).is_some();
        self.is_abandoned() || held
    }

    /// Fails the node once EC2 has confirmed its termination, which cannot be undone.
    pub(super) fn terminated(&self, seen: &InstanceSeen) -> Proposal {
        let found = format!("{} is {}", seen.instance.id, seen.instance.state);
        if seen.times < 2 {
            return self.wait(Code::INSTANCE_TERMINATED, found, vec![]);
        }
        let (node, code, remedy) = (self.node(), reason::INSTANCE_TERMINATED.into(), REPLACE_NODE.into());
        let observed = self.ec2_evidence(seen);
        record(NodeFailed { node, attempt: 1, code, remedy, left_in: found, observed })
    }

    /// Whether the old process still responds although the instance in the plan was stopped. If so, the node runs on
    /// another machine.
    pub(super) fn runs_on_other_machine(&self) -> bool {
        // A response may have been in flight when the stop was recorded.
        let since = self.current.step_seen.after(NODE_CALL_TIMEOUT);
        let last = self.observed.watch.node(&self.current.node).and_then(|t| t.refreshes.back());
        last.is_some_and(|r| r.at > since && Some(r.own.process) == self.current.process_before)
            || self.responds_while_stopped()
    }

    /// Whether the old process has just responded to a poll that was sent after EC2 had reported its instance as
    /// stopped. One lost poll since then changes nothing.
    fn responds_while_stopped(&self) -> bool {
        let stopped = self.description().filter(|seen| seen.instance.state == InstanceState::Stopped);
        stopped.zip(self.observed.watch.node(&self.current.node)).is_some_and(|(seen, track)| {
            track.view_requested_at.is_some_and(|at| at > seen.state_since && self.now.since(at) <= ACT_WINDOW)
                && track.last_own().is_some_and(|own| Some(own.process) == self.current.process_before)
        })
    }

    /// Delays a type change after a takeover, until a poll has shown whether the node stopped with the instance.
    pub(super) fn await_first_poll(&self, seen: &InstanceSeen) -> Option<Proposal> {
        let track = self.observed.took_over_at.and(self.observed.watch.node(&self.current.node))?;
        let is_known = track.silent_since.is_some() || track.view_requested_at > Some(seen.state_since);
        (!is_known && self.now.since(seen.state_since) < NODE_CALL_TIMEOUT)
            .then(|| self.wait(Code::INSTANCE_STOPPING, "checking that the node has stopped with its instance", vec![]))
    }

    /// Whether the node has refreshed its own gossip entry since the intent was recorded. In a single-node cluster any
    /// response counts, because that node refreshes its entry only when its state changes.
    pub(super) fn refreshed_since_intent(&self) -> bool {
        let Some(open) = &self.current.intent else { return true };
        let Some(track) = self.observed.watch.node(&self.current.node) else { return false };
        let alone = self.cluster.plan.members.len() == 1;
        let last =
            if alone { track.last_view.as_ref().map(|(at, _)| *at) } else { track.refreshes.back().map(|r| r.at) };
        last.is_some_and(|at| at > open.seen)
    }

    /// Handles a stop that had no effect: retries it if the pre-stop checks pass, or records that it was aborted.
    pub(super) fn stop_again(&self) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        if self.has_run() {
            return self.stop_for_rollback(seen);
        }
        if self.must_not_stop() {
            return self.not_stopped(reason::TURNED_BACK, "");
        }
        if let Some(next) = self.takeover_quiet_period() {
            return next;
        }
        let blockers = safety::stop_blockers(&self.cluster, &self.current.node);
        if self.is_timed_out()
            || self.blocked_by_own_instance(&self.current.node).is_some()
            || blockers.contains(&Blocker::Leads)
        {
            return self.not_stopped(reason::TURNED_BACK, "");
        }
        match self.obstacle(&self.current.node, &blockers) {
            Some(Obstacle::Transient(next)) => next,
            Some(Obstacle::Permanent(..)) => self.not_stopped(reason::TURNED_BACK, ""),
            None => match (blockers.first(), self.is_tag_in_place(seen)) {
                (Some(first), _) => self.blocked(first, "waiting to stop the node"),
                (None, Some(true)) => self.request_stop(seen),
                // The node is in service and no call is in flight, so it can be tagged again or abandoned.
                (None, Some(false)) => self.not_stopped(reason::TURNED_BACK, ""),
                (None, None) => self.await_tag_confirmation(),
            },
        }
    }

    /// Records that the stop did not happen and will not. The instance keeps running.
    pub(super) fn not_stopped(&self, code: &str, message: &str) -> Proposal {
        let observed = self.description().map(|s| self.ec2_evidence(s)).unwrap_or_default();
        self.record_refusal(Code::STOP_NOT_DONE, Refusal::new(code, message), "a stopping instance", observed)
    }
}

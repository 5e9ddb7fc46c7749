//! Follows a stop from its intent until the instance is stopped, or until it is certain that the stop will not happen.

use super::context::is_state_confirmed;
use super::fencing_tag::TagStatus;
use super::in_service::Failure;
use super::intent::IntentStatus;
use super::pre_stop_checks::{Obstacle, closed_window};
use super::{NodeContext, Proposal, record, record_all};
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::{Moment, lasting};
use crate::domain::words::without_code;
use crate::event::Refusal;
use crate::event::*;
use crate::lifecycle::action::Call;
use crate::lifecycle::limits::{ACT_WINDOW, EC2_CALL_TIMEOUT, NODE_CALL_TIMEOUT, SETTLE_AFTER, STOP_TIMEOUT};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::safety::{self, Blocker};

/// The remedy for an instance that is stuck in a state transition.
pub(super) const STUCK_HOST: &str =
    "the instance's host appears to be stuck: open a case with AWS Support; the update then continues automatically";

impl NodeContext<'_> {
    /// The failure code and remedy for a node that was not stopped.
    pub(super) fn why_not_stopped(&self, refusal: &Refusal) -> Failure {
        let again = self.try_again();
        if refusal.code == reason::INSTANCE_NOT_THE_NODES {
            let instance = &self.current.instance;
            let node = &self.current.node;
            let remedy = format!(
                "{instance} was stopped and started again, but {node} does not run on it; check that its workload has \
                 recovered, correct the instance_id and address of {node} in the worker's configuration, then {again}"
            );
            return Failure { code: Code::INSTANCE_NOT_THE_NODES, remedy };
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
                return Failure { code: Code::STOP_REFUSED, remedy };
            }
        };
        Failure { code: Code::STOP_REFUSED, remedy: format!("{why}; then {again}") }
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
                Some(self.wait(Code::INSTANCE_STOPPING, detail, vec![]))
            }
            InstanceState::Stopped => Some(record(self.was_stopped(seen, self.ec2_evidence(seen)))),
            InstanceState::Stopping | InstanceState::Pending => Some(self.await_stop(seen)),
            InstanceState::Terminated | InstanceState::ShuttingDown => Some(self.terminated(seen)),
            InstanceState::Running if self.was_restarted_unrecorded(seen) => Some(self.stopped_and_started(seen)),
            InstanceState::Running | InstanceState::Unrecognized => None,
        }
    }

    /// Whether a running instance was stopped and started while nothing could be recorded, by a recovery start or by an
    /// operator.
    fn was_restarted_unrecorded(&self, seen: &InstanceSeen) -> bool {
        if self.observed.recovery_start_called.is_some() {
            return true;
        }

        // A new process alone does not prove a stop, because a supervisor may have restarted the server. The instance's
        // state must also have changed since the stop was requested.
        let has_new_process =
            self.current.process_before.is_some() && self.own_entry().is_some_and(|own| !self.is_old_process(own));
        has_new_process && seen.state_since > self.stop_requested_at()
    }

    fn stop_requested_at(&self) -> Moment {
        self.current.intent.as_ref().map_or(self.current.step_seen, |intent| intent.seen)
    }

    /// The call that stops the instance, if the pre-stop checks still pass.
    pub(super) fn stop_call(&self) -> Result<Call, Proposal> {
        if self.state.broken.is_some() || (self.must_not_stop() && !self.has_run()) {
            let detail = "the stop was aborted, because the update must not continue now";
            return Err(self.wait(Code::STOP_CALLED_OFF, detail, vec![]));
        }
        // A check has failed since the intent was recorded. The intent expires, and the step starts over.
        if let Some(first) = safety::stop_blockers(&self.cluster, &self.current.node).first() {
            return Err(self.blocked(first, "the stop was aborted"));
        }
        let is_tagged = self.description().is_some_and(|seen| self.tag_status(seen) == TagStatus::InPlace);
        if !is_tagged {
            let detail = "waiting for EC2 to show this update's tag on the instance";
            return Err(self.wait(Code::FENCE_UNSEEN, detail, vec![]));
        }

        Ok(Call::StopInstance { instance: self.instance_id() })
    }

    /// Waits after a stop request that got no response, or that EC2 accepted without ever reporting a stop. Either the
    /// request had no effect, or the instance was stopped and started between two polls.
    pub(super) fn await_unresolved_stop(&self) -> Option<Proposal> {
        let seen = self.description()?;
        let may_be_in_flight = matches!(self.intent(), IntentStatus::Unresolved { settled: false });
        let responds = self.own_entry().is_some();

        // If the node responds when no call can be in flight any more, it stays in service.
        if !may_be_in_flight && is_state_confirmed(seen) && responds && self.refreshed_since_intent() {
            return None;
        }

        let described_after = seen.at.since(self.stop_requested_at());
        let is_conclusive = !may_be_in_flight && described_after >= ACT_WINDOW + EC2_CALL_TIMEOUT + 2 * SETTLE_AFTER;
        // A node that was down before the request will not respond either way, and another stop costs it nothing.
        let was_down = self.has_run() || self.current.process_before.is_none();
        if is_conclusive && was_down {
            return None;
        }
        if is_conclusive && !responds {
            // The instance may have been stopped and started again, in which case this update must recover the node.
            let node = &self.current.node;
            let id = &seen.instance.id;
            let found =
                format!("{node} is not responding, although {id} is running; it is not known whether EC2 restarted it");
            let remedy = format!(
                "check the node's log and that its data volume is mounted, then start its process; or stop the \
                 instance, and the update starts it again: `aws ec2 stop-instances --instance-ids {id}`"
            );
            return Some(self.parked(Code::STOP_UNRESOLVED, found, &remedy));
        }

        let numbers = vec![Measurement::Seconds.of(self.intent_age().as_secs_f64())];
        Some(self.wait(Code::STOP_UNRESOLVED, "it is not known yet whether EC2 received the stop request", numbers))
    }

    /// Waits for an instance that is stopping, even if the stop is external. A stop takes a minute or two, and the
    /// update never forces it.
    pub(super) fn await_stop(&self, seen: &InstanceSeen) -> Proposal {
        let since = self.time_in_step();
        if since > STOP_TIMEOUT {
            let found = format!("{} has been {} for {}", self.node_and_instance(), seen.instance.state, lasting(since));
            return self.parked(Code::INSTANCE_STOPS_NOT, found, STUCK_HOST);
        }

        let numbers = vec![Measurement::Seconds.of(since.as_secs_f64())];
        self.wait(Code::INSTANCE_STOPPING, format!("EC2 reports the instance as {}", seen.instance.state), numbers)
    }

    pub(super) fn stopped_and_started(&self, seen: &InstanceSeen) -> Proposal {
        let Proposal::Record(started) = self.started_without_intent(seen) else {
            let detail = format!("EC2 reports the instance as {}", seen.instance.state);
            return self.wait(Code::INSTANCE_STARTING, detail, vec![]);
        };

        let mut facts = vec![self.was_stopped(seen, safety::evidence(&self.cluster))];
        facts.extend(started);
        record_all(facts)
    }

    fn was_stopped(&self, seen: &InstanceSeen, observed: Vec<Evidence>) -> Event {
        InstanceStopped {
            node: self.node(),
            attempt: self.current.attempt,
            instance: self.instance_id(),
            instance_type: seen.instance.instance_type.clone(),
            ec2: self.ec2(seen),
            observed,
        }
        .into()
    }

    pub(super) fn must_not_stop(&self) -> bool {
        self.is_abandoned()
            || self.state.paused.is_some()
            || self.state.broken.is_some()
            || closed_window(self.state, self.observed).is_some()
    }

    /// Such as `esdb-2 (i-0abc)`.
    pub(super) fn node_and_instance(&self) -> String {
        format!("{} ({})", self.current.node, self.current.instance)
    }

    /// Fails the node once EC2 has confirmed its termination, which cannot be undone.
    pub(super) fn terminated(&self, seen: &InstanceSeen) -> Proposal {
        let found = format!("{} is {}", self.node_and_instance(), seen.instance.state);
        if !is_state_confirmed(seen) {
            return self.wait(Code::INSTANCE_TERMINATED, found, vec![]);
        }

        record(NodeFailed {
            node: self.node(),
            attempt: 1,
            code: reason::INSTANCE_TERMINATED.into(),
            remedy: self.terminated_instance_remedy(),
            left_in: found,
            observed: self.ec2_evidence(seen),
        })
    }

    /// Whether the old process still responds although the instance in the plan was stopped. If so, the node runs on
    /// another machine.
    pub(super) fn runs_on_other_machine(&self) -> bool {
        // A response may have been in flight when the stop was recorded.
        let since = self.current.step_seen.after(NODE_CALL_TIMEOUT);
        let last_refresh = self.track().and_then(|track| track.refreshes.back());
        let has_refreshed = last_refresh.is_some_and(|refresh| refresh.at > since && self.is_old_process(&refresh.own));
        has_refreshed || self.responds_while_stopped()
    }

    /// Whether the old process has just responded to a poll that was sent after EC2 had reported its instance as
    /// stopped. One lost poll since then changes nothing.
    fn responds_while_stopped(&self) -> bool {
        let Some(seen) = self.description() else { return false };
        let Some(track) = self.track() else { return false };
        if seen.instance.state != InstanceState::Stopped {
            return false;
        }

        let has_just_responded =
            track.view_requested_at.is_some_and(|at| at > seen.state_since && self.now.since(at) <= ACT_WINDOW);
        has_just_responded && track.last_own().is_some_and(|own| self.is_old_process(own))
    }

    /// Delays a type change after a takeover, until a poll has shown whether the node stopped with the instance.
    pub(super) fn await_first_poll(&self, seen: &InstanceSeen) -> Option<Proposal> {
        let track = self.track()?;
        let took_over = self.observed.took_over_at.is_some();
        let is_known = track.silent_since.is_some() || track.view_requested_at > Some(seen.state_since);
        if !took_over || is_known || self.now.since(seen.state_since) >= NODE_CALL_TIMEOUT {
            return None;
        }

        Some(self.wait(Code::INSTANCE_STOPPING, "checking that the node has stopped with its instance", vec![]))
    }

    /// Whether the node has refreshed its own gossip entry since the intent was recorded.
    pub(super) fn refreshed_since_intent(&self) -> bool {
        let Some(open) = &self.current.intent else { return true };
        let Some(track) = self.track() else { return false };

        // In a single-node cluster any response counts, because that node refreshes its entry only when its state
        // changes.
        let refreshed_at = if self.cluster.plan.members.len() == 1 {
            track.last_view.as_ref().map(|(at, _)| *at)
        } else {
            track.refreshes.back().map(|refresh| refresh.at)
        };
        refreshed_at.is_some_and(|at| at > open.seen)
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
            Some(Obstacle::Transient(next)) => return next,
            Some(Obstacle::Permanent(..)) => return self.not_stopped(reason::TURNED_BACK, ""),
            None => {}
        }
        if let Some(first) = blockers.first() {
            return self.blocked(first, "waiting to stop the node");
        }

        match self.tag_status(seen) {
            TagStatus::InPlace => self.request_stop(seen),
            // The node is in service and no call is in flight, so it can be tagged again or abandoned.
            TagStatus::Missing => self.not_stopped(reason::TURNED_BACK, ""),
            TagStatus::Unconfirmed => self.await_tag_confirmation(),
        }
    }

    /// Records that the stop did not happen and will not. The instance keeps running.
    pub(super) fn not_stopped(&self, code: &str, message: &str) -> Proposal {
        let observed = self.description().map(|seen| self.ec2_evidence(seen)).unwrap_or_default();
        self.record_refusal(Code::STOP_NOT_DONE, Refusal::new(code, message), "a stopping instance", observed)
    }
}

//! Handles a node whose instance is running but whose process is not responding. The update waits for it. After a
//! timeout it reboots the instance if the request allows that, or restarts it with its original type if the change is
//! no longer wanted. Otherwise it parks.

use std::time::Duration;

use super::super::event::*;
use super::super::limits::{PERSON_AFTER, START_RETRY_MAX};
use super::super::observed::InstanceSeen;
use super::super::plan::allows_a_stop;
use super::super::safety;
use super::super::state::{
    INSTANCE_NOT_THE_NODES, NODE_ANSWERS, NODE_NOT_REACHED, NOT_RUNNING, OUTCOME_UNKNOWN, State, Step, TURNED_BACK,
};
use super::intent::IntentStatus;
use super::{Hand, Next, number, record};
use crate::domain::catch_up::level;
use crate::domain::cluster::NodeState;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::time::{Moment, lasting};
use crate::domain::watch::{ClusterWatch, FirstSeen};

/// Wait and park code: the instance is running, but the node is not responding.
pub(crate) const NODE_SILENT: &str = "nodeSilent";

/// The wait detail for a node that may still be starting.
pub(super) const BOOTING: &str = "the instance is running, but the node is not responding yet";

/// Whether the update is parked because this worker cannot reach the current node, and other members still report that
/// node in service. The node then needs no worker to recover it.
pub fn serves_unheard(state: &State, watch: &ClusterWatch, now: Moment) -> bool {
    state.parked.as_ref().is_some_and(|p| p.code == NODE_NOT_REACHED) && seen_serving(state, watch, now).is_some()
}

/// A member that reports the current node in service with a new process, while this worker cannot reach that node.
fn seen_serving<'a>(state: &State, watch: &'a ClusterWatch, now: Moment) -> Option<&'a NodeName> {
    let hand = state.in_hand.as_ref().filter(|h| matches!(h.step, Step::Started | Step::Rejoined))?;
    let address = &state.member(&hand.node)?.address;
    if watch.node(&hand.node).is_some_and(|track| track.silent_since.is_none()) {
        return None;
    }
    let serves = |state| matches!(state, NodeState::Leader | NodeState::Follower | NodeState::ReadOnlyReplica);
    watch.nodes().filter(|(name, _)| **name != hand.node).find_map(|(name, track)| {
        let seen = track.fresh_view(now)?.member(address)?;
        // Gossip keeps a member's entry from before its stop for a while, so the process must differ.
        let is_back = seen.is_alive && serves(seen.state) && Some(seen.process) != hand.process_before;
        is_back.then_some(name)
    })
}

impl Hand<'_> {
    /// Waits for the node's first response after its start.
    pub(super) fn started(&self) -> Next {
        let Some(seen) = self.seen() else { return self.no_description() };
        if let Some(next) = self.taken_away(seen) {
            return next;
        }
        let since = self.now.since(self.hand.step_seen);
        let fresh = self.own().filter(|own| Some(own.process) != self.hand.process_before || self.hand.ran_on());
        if let Some(own) = fresh {
            let FirstSeen { state, epoch, writer, commit, .. } =
                self.first_seen().unwrap_or_else(|| FirstSeen::of(own, self.now));
            let ((node, attempt, _), observed) = (self.about(), safety::evidence(&self.scene));
            let instance_id_of_process = own.process;
            return record(NodeRejoined {
                node,
                attempt,
                instance_id_of_process,
                state,
                epoch,
                writer,
                commit,
                observed,
            });
        }
        // The stopped instance was not the node's machine. It is running again, and nothing more is done to it.
        if self.is_elsewhere() && !self.hand.ran_on() && seen.instance.state == InstanceState::Running {
            return self.not_stopped(INSTANCE_NOT_THE_NODES, &format!("{} was stopped", self.hand.instance));
        }
        if let Some(next) = self.unheard().or_else(|| self.tls_failed(seen)) {
            return next;
        }
        // After a task, the node can stay in service for a while before it restarts.
        let unanswered = self.observed.watch.polls_failed_for(&self.hand.node, self.now);
        let since = if self.hand.ran_on() { since.min(unanswered) } else { since };
        let refused = self.hand.reboot_refused.is_some() && !self.hand.ran_on() || self.hand.stop_refused.is_some();
        if since > self.observed.policy.first_answer_timeout || refused {
            return self.silent(seen, since);
        }
        self.wait("nodeBooting", BOOTING, vec![number("seconds", since.as_secs_f64())])
    }

    /// Handles a node that has been unresponsive for too long: reboots it once if the request allows that, restores its
    /// original type if the change is no longer wanted, and otherwise parks.
    pub(super) fn silent(&self, seen: &InstanceSeen, since: Duration) -> Next {
        let policy = self.state.request.as_ref().and_then(|r| r.on_silent_node);
        let runs = seen.instance.state == InstanceState::Running;
        let reboots = policy == Some(OnSilentNode::Reboot) && !self.hand.rebooted && runs;
        if reboots || self.is_to_be_brought_back(seen) {
            let waits = self.own_machine(&self.hand.node).or_else(|| self.perhaps_only_unheard(since));
            let restart = || if reboots { self.request_reboot(seen) } else { self.stop_to_bring_back(seen) };
            return waits.unwrap_or_else(restart);
        }
        let tried = match (&self.hand.stop_refused, &self.hand.reboot_refused) {
            (Some(code), _) => format!("; EC2 refused to stop it: {code}"),
            // A task replaced the stop, so no recovery was attempted.
            (None, _) if !self.hand.marks.contains_key(&Step::Starting) && self.hand.return_types.is_empty() => {
                String::new()
            }
            (None, Some(code)) => format!("; EC2 refused to reboot it: {code}"),
            (None, None) if self.hand.rebooted => ", even after another restart".to_owned(),
            (None, None) => String::new(),
        };
        let (node, silence, why) = (&self.hand.node, lasting(since), self.why_silent());
        let found = format!("{node} has not responded for {silence}, although its instance is running{tried}{why}");
        self.parked(NODE_SILENT, found, &self.ways_out(seen))
    }

    /// Blocks the restart of an unresponsive node if it may only be unreachable from this worker, or if another voter
    /// is down.
    fn perhaps_only_unheard(&self, since: Duration) -> Option<Next> {
        let (node, silence) = (&self.hand.node, lasting(since));
        if !self.reaches_others() {
            let detail = "this worker cannot reach any other node either, so the node is not restarted";
            return Some(self.delayed(NODE_SILENT, detail, vec![]));
        }
        if !self.others_fine() {
            let found = format!(
                "{node} has not responded for {silence}, although its instance is running; another voter is not \
                 responding either"
            );
            let remedy = "check the logs of both nodes, and do not stop any other node; the update continues once all other \
                 voters respond";
            return Some(self.parked(NODE_SILENT, found, remedy));
        }
        // The node is in service, and the quorum may depend on it. Only this worker's connection to it is broken.
        if let Some(who) = self.scene.seen_alive_by(node) {
            let why = self.why_silent();
            let found = format!(
                "{who} reports the node as alive, but {node} has not responded to this worker for {silence}{why}"
            );
            let remedy = "check the node's log, and do not restart it yet: it may be unreachable only from the worker \
                 (certificate, address, security group)";
            return Some(self.parked(NODE_SILENT, found, remedy));
        }
        // This worker must itself have observed the node as unresponsive for the whole timeout.
        let watched = self.observed.watch.silent_for(node, self.now);
        let numbers = || vec![number("seconds", watched.as_secs_f64())];
        (watched < self.observed.policy.first_answer_timeout).then(|| self.wait("nodeBooting", BOOTING, numbers()))
    }

    fn request_reboot(&self, seen: &InstanceSeen) -> Next {
        let ((node, _, instance), instance_type) = (self.about(), seen.instance.instance_type.clone());
        let (attempt, observed) = (self.hand.next_attempt(Step::Rebooting), self.ec2_evidence(seen));
        record(InstanceRebootRequested { node, attempt, instance, instance_type, observed })
    }

    /// Whether any other node responds. Always true in a single-node cluster.
    fn reaches_others(&self) -> bool {
        let mut others = self.scene.plan.members.iter().map(|m| &m.node).filter(|n| **n != self.hand.node).peekable();
        others.peek().is_none() || others.any(|n| self.scene.answers(n))
    }

    /// Records the outcome of the reboot. The call is made only once, and the node's return shows whether it worked. A
    /// reboot that has not been made yet is aborted if it is no longer useful.
    pub(super) fn reboot_seen(&self) -> Option<Next> {
        let Some(seen) = self.seen() else { return Some(self.no_description()) };
        let code = match self.intent() {
            IntentStatus::Called => None,
            IntentStatus::Unresolved { settled } if self.may_have_called() => Some(settled.then_some(OUTCOME_UNKNOWN)?),
            _ if seen.instance.state != InstanceState::Running => Some(NOT_RUNNING),
            _ if self.own().is_some() => Some(NODE_ANSWERS),
            IntentStatus::MayCall | IntentStatus::Refused { .. } | IntentStatus::Unresolved { .. } => return None,
        };
        Some(self.rebooted(code))
    }

    pub(super) fn reboot_unknown(&self) -> Next {
        self.wait("rebootUnresolved", "it is not known yet whether EC2 received the reboot request", vec![])
    }

    /// Retries the reboot, after repeating the checks that preceded the first attempt.
    pub(super) fn reboot_again(&self) -> Next {
        let Some(seen) = self.seen() else { return self.no_description() };
        let silent = self.observed.watch.silent_for(&self.hand.node, self.now);
        self.perhaps_only_unheard(silent).unwrap_or_else(|| self.request_reboot(seen))
    }

    /// Records `InstanceRebooted`, with an error code if the reboot was not made.
    pub(super) fn rebooted(&self, code: Option<&str>) -> Next {
        let Some(seen) = self.seen() else { return self.no_description() };
        let ((node, attempt, instance), instance_type) = (self.about(), seen.instance.instance_type.clone());
        let observed = code.map_or_else(|| self.ec2_evidence(seen), |code| self.refusal_evidence(seen, code));
        let (ec2, code) = (self.ec2(seen), code.map(str::to_owned));
        record(InstanceRebooted { node, attempt, instance, instance_type, ec2, code, observed })
    }

    /// Parks the update if the node is in service but this worker cannot reach it.
    pub(super) fn unheard(&self) -> Option<Next> {
        let silent = self.observed.watch.silent_for(&self.hand.node, self.now).min(self.now.since(self.hand.step_seen));
        let who = seen_serving(self.state, self.observed.watch, self.now).filter(|_| silent > PERSON_AFTER)?;
        let node = &self.hand.node;
        let found = format!(
            "{node} is in service according to {who}, but has not responded to this worker for {}{}",
            lasting(silent),
            self.why_silent()
        );
        let remedy = "do not restart the node: correct the cluster's ca_file, or whatever else prevents the worker from \
             connecting; the update then continues automatically";
        Some(self.parked(NODE_NOT_REACHED, found, remedy))
    }

    /// The error of the last poll in parentheses, to append to a message. Empty if there is none.
    pub(super) fn why_silent(&self) -> String {
        let why = self.observed.watch.node(&self.hand.node).and_then(|track| track.silent_why.as_deref());
        why.map(|why| format!(" ({why})")).unwrap_or_default()
    }

    /// Whether the instance has been started since its first stop. Any further stop is a recovery of a node that is
    /// already out of service.
    pub(super) fn has_run(&self) -> bool {
        self.hand.started_type.is_some()
    }

    /// Whether a node that does not rejoin should be stopped again and started with its original type.
    pub(super) fn is_to_be_brought_back(&self, seen: &InstanceSeen) -> bool {
        let has = &seen.instance.instance_type;
        // A type that was set externally is kept, and a restart with the original type is tried only once.
        let helps = self.hand.foreign_type.as_ref() != Some(has) && (*has != self.hand.old_type || !self.hand.rebooted);
        let rests = self.hand.stop_refused.is_some() && self.now.since(self.hand.step_seen) < START_RETRY_MAX;
        let runs = seen.instance.state == InstanceState::Running;
        let is_safe = allows_a_stop(self.scene.plan, &self.hand.node);
        self.given_up() && self.state.broken.is_none() && runs && helps && !rests && is_safe
    }

    /// Requests the stop after which the instance is started with its original type.
    pub(super) fn stop_to_bring_back(&self, seen: &InstanceSeen) -> Next {
        if let Some(next) = self.quiet().or_else(|| self.own_machine(&self.hand.node)) {
            return next;
        }
        let track = self.observed.watch.node(&self.hand.node);
        let caught_up =
            track.is_some_and(|t| level(t, self.observed.watch.samples(), self.scene.max_delay, self.now).is_ok());
        if self.hand.step == Step::Stopping && caught_up {
            return self.not_stopped(TURNED_BACK, "");
        }
        if let Some(first) = safety::stop_blockers(&self.scene, &self.hand.node).first() {
            return self.blocked(first, "waiting to roll back the node");
        }
        let id = &seen.instance.id;
        match self.fence_holds(seen) {
            Some(true) => self.request_stop(seen),
            Some(false) => self.parked(
                "fenceMissing",
                format!("{id} no longer has this update's tag, and cannot be stopped without it"),
                &format!(
                    "find out who removed the tag, then stop the instance, and the update starts it with its original \
                     type: aws ec2 stop-instances --instance-ids {id}"
                ),
            ),
            None => self.fence_unseen(),
        }
    }

    /// The remedy for an unresponsive node.
    fn ways_out(&self, seen: &InstanceSeen) -> String {
        if !allows_a_stop(self.scene.plan, &self.hand.node) {
            return "check the node's log, and start its process if it has exited; the preflight checks found that \
                 stopping its instance is unsafe"
                .into();
        }
        let or = self.way_back(seen).unwrap_or_else(|| {
            let id = &seen.instance.id;
            format!("stop its instance, and the update starts it on another host: aws ec2 stop-instances --instance-ids {id}")
        });
        format!("check the node's log, and start its process if it has exited; or {or}")
    }

    /// Suggests the rollback command, if this update has changed the instance's type.
    pub(super) fn way_back(&self, seen: &InstanceSeen) -> Option<String> {
        let (has, old) = (&seen.instance.instance_type, &self.hand.old_type);
        let is_ours = self.hand.foreign_type.as_ref() != Some(has) && !self.hand.rolling_back;
        (is_ours && !self.given_up() && has != old)
            .then(|| format!("restore its original type {old}: esdb-rollout rollback {}", self.observed.update))
    }
}

//! Handles a node whose instance is running but whose process is not responding. The update waits until a timeout, and
//! then takes the first of these steps that applies:
//!
//! 1. Reboot the instance, if the request allows that.
//! 2. Restart the instance with its original type, if the change is no longer wanted.
//! 3. Park.

use std::time::Duration;

use super::super::event::*;
use super::super::limits::{PERSON_AFTER, START_RETRY_MAX};
use super::super::measurement::Measurement;
use super::super::observed::InstanceSeen;
use super::super::plan::allows_a_stop;
use super::super::safety;
use super::super::state::{NODE_NOT_REACHED, State, Step};
use super::intent::IntentStatus;
use super::{NodeContext, Proposal, record};
use crate::domain::catch_up::level;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::{Moment, lasting};
use crate::domain::verdict::{MemberVerdict, Uncertainty};
use crate::domain::watch::{ClusterWatch, FirstSeen, Threshold};

/// The wait detail for a node that may still be starting.
pub(super) const BOOTING: &str = "the instance is running, but the node is not responding yet";

/// Whether the update is parked because this worker cannot reach the current node, although other members report that
/// the node is in service. In that case the node does not need to be recovered.
pub fn serves_unheard(state: &State, watch: &ClusterWatch, now: Moment) -> bool {
    state.parked.as_ref().is_some_and(|p| p.code == NODE_NOT_REACHED)
        && reported_in_service_by(state, watch, now).is_some()
}

/// A member that reports the current node in service with a new process, while this worker cannot reach that node.
fn reported_in_service_by<'a>(state: &State, watch: &'a ClusterWatch, now: Moment) -> Option<&'a NodeName> {
    let current = state.in_hand.as_ref().filter(|h| matches!(h.step, Step::Started | Step::Rejoined))?;
    let address = &state.member(&current.node)?.address;
    if !watch.verdict_on_silence((&current.node, address), None, Threshold::OnePoll, now).is_unresponsive() {
        return None;
    }
    let serves = |state| MemberVerdict::of_responding(state) == MemberVerdict::Serving;
    watch.nodes().filter(|(name, _)| **name != current.node).find_map(|(name, track)| {
        let seen = track.fresh_view(now)?.member(address)?;
        // Gossip keeps a member's entry from before its stop for a while, so the process must differ.
        let is_back = seen.is_alive && serves(seen.state) && Some(seen.process) != current.process_before;
        is_back.then_some(name)
    })
}

impl NodeContext<'_> {
    /// Waits for the node's first response after its start.
    pub(super) fn started(&self) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        if let Some(next) = self.external_stop_or_termination(seen) {
            return next;
        }
        let since = self.now.since(self.current.step_seen);
        let fresh =
            self.own_entry().filter(|own| Some(own.process) != self.current.process_before || self.current.ran_on());
        if let Some(own) = fresh {
            let FirstSeen { state, epoch, writer, commit, .. } =
                self.first_seen().unwrap_or_else(|| FirstSeen::of(own, self.now));
            let ((node, attempt, _), observed) = (self.event_fields(), safety::evidence(&self.cluster));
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
        // The node does not run on the instance that was stopped. That instance is running again, and is left alone.
        if self.runs_on_other_machine() && !self.current.ran_on() && seen.instance.state == InstanceState::Running {
            return self.not_stopped(reason::INSTANCE_NOT_THE_NODES, &format!("{} was stopped", self.current.instance));
        }
        if let Some(next) = self.unreachable().or_else(|| self.tls_failed(seen)) {
            return next;
        }
        // After a task, the node can stay in service for a while before it restarts.
        let unanswered = self.observed.watch.polls_failed_for(&self.current.node, self.now);
        let since = if self.current.ran_on() { since.min(unanswered) } else { since };
        let refused =
            self.current.reboot_refused.is_some() && !self.current.ran_on() || self.current.stop_refused.is_some();
        if since > self.observed.policy.first_answer_timeout || refused {
            return self.handle_unresponsive(seen, since);
        }
        self.wait(Code::NODE_BOOTING, BOOTING, vec![Measurement::Seconds.of(since.as_secs_f64())])
    }

    /// Handles a node that has been unresponsive for too long: reboots it once if the request allows that, restores its
    /// original type if the change is no longer wanted, and otherwise parks.
    pub(super) fn handle_unresponsive(&self, seen: &InstanceSeen, since: Duration) -> Proposal {
        let policy = self.state.request.as_ref().and_then(|r| r.on_silent_node);
        let runs = seen.instance.state == InstanceState::Running;
        let reboots = policy == Some(OnSilentNode::Reboot) && !self.current.rebooted && runs;
        if reboots || self.needs_rollback_restart(seen) {
            let waits = self.blocked_by_own_instance(&self.current.node).or_else(|| self.restart_blocker(since));
            let restart = || if reboots { self.request_reboot(seen) } else { self.stop_for_rollback(seen) };
            return waits.unwrap_or_else(restart);
        }
        let tried = match (&self.current.stop_refused, &self.current.reboot_refused) {
            (Some(refusal), _) => format!("; it could not be stopped: {refusal}"),
            // A task replaced the stop, so no recovery was attempted.
            (None, _) if !self.current.marks.contains_key(&Step::Starting) && !self.current.has_stop_intent() => {
                String::new()
            }
            (None, Some(code)) => format!("; EC2 refused to reboot it: {code}"),
            (None, None) if self.current.rebooted => ", even after another restart".to_owned(),
            (None, None) => String::new(),
        };
        let (node, silence, why) = (&self.current.node, lasting(since), self.last_poll_error());
        let found = format!("{node} did not respond within {silence}, although its instance is running{tried}{why}");
        self.parked(Code::NODE_SILENT, found, &self.unresponsive_remedy(seen))
    }

    /// Blocks the restart of an unresponsive node if it may only be unreachable from this worker, or if another voter
    /// is down.
    fn restart_blocker(&self, since: Duration) -> Option<Proposal> {
        let (node, silence) = (&self.current.node, lasting(since));
        let verdict = self.cluster.verdict_after(Threshold::OnePoll, node);
        if verdict == MemberVerdict::Unknown(Uncertainty::NoPeer) && self.cluster.plan.members.len() > 1 {
            let detail = "this worker cannot reach any other node either, so the node is not restarted";
            return Some(self.delayed(Code::NODE_SILENT, detail, vec![]));
        }
        if !self.other_voters_respond() {
            let found = format!(
                "{node} did not respond within {silence}, although its instance is running; another voter is not \
                 responding either"
            );
            let remedy = "check the logs of both nodes, and do not stop any other node; the update continues once \
                all other voters respond";
            return Some(self.parked(Code::NODE_SILENT, found, remedy));
        }
        let watched = self.observed.watch.silent_for(node, self.now);
        let wait = || self.wait(Code::NODE_BOOTING, BOOTING, vec![Measurement::Seconds.of(watched.as_secs_f64())]);
        match verdict {
            // This worker must itself have observed the node as unresponsive for the whole timeout.
            MemberVerdict::Down | MemberVerdict::Gone | MemberVerdict::Unknown(Uncertainty::NoPeer) => {
                (watched < self.observed.policy.first_answer_timeout).then(wait)
            }
            // The node may be in service, and the quorum may depend on it.
            MemberVerdict::Serving
            | MemberVerdict::Lagging(_)
            | MemberVerdict::Unreachable
            | MemberVerdict::Unknown(Uncertainty::TooEarly | Uncertainty::StillListed) => {
                let Some(who) = self.cluster.seen_alive_by(node) else { return Some(wait()) };
                let why = self.last_poll_error();
                let found = format!(
                    "{who} reports the node as alive, but {node} has not responded to this worker for {silence}{why}"
                );
                let remedy = "check the node's log, and do not restart it yet: it may be unreachable only from the \
                    worker (certificate, address, security group)";
                Some(self.parked(Code::NODE_SILENT, found, remedy))
            }
        }
    }

    fn request_reboot(&self, seen: &InstanceSeen) -> Proposal {
        let ((node, _, instance), instance_type) = (self.event_fields(), seen.instance.instance_type.clone());
        let (attempt, observed) = (self.current.next_attempt(Step::Rebooting), self.ec2_evidence(seen));
        record(InstanceRebootRequested { node, attempt, instance, instance_type, observed })
    }

    /// Records the outcome of the reboot. The call is made only once, and the node's return shows whether it worked. A
    /// reboot that has not been made yet is aborted if it is no longer useful.
    pub(super) fn reboot_seen(&self) -> Option<Proposal> {
        let Some(seen) = self.description() else { return Some(self.no_description()) };
        let code = match self.intent() {
            IntentStatus::Called => None,
            IntentStatus::Unresolved { settled } if self.may_have_called() => {
                Some(settled.then_some(reason::OUTCOME_UNKNOWN)?)
            }
            _ if seen.instance.state != InstanceState::Running => Some(reason::INSTANCE_NOT_RUNNING),
            _ if self.own_entry().is_some() => Some(reason::NODE_ANSWERS),
            IntentStatus::MayCall | IntentStatus::Refused { .. } | IntentStatus::Unresolved { .. } => return None,
        };
        Some(self.rebooted(code))
    }

    pub(super) fn reboot_unknown(&self) -> Proposal {
        self.wait(Code::REBOOT_UNRESOLVED, "it is not known yet whether EC2 received the reboot request", vec![])
    }

    /// Retries the reboot, after repeating the checks that preceded the first attempt.
    pub(super) fn reboot_again(&self) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        let silent = self.observed.watch.silent_for(&self.current.node, self.now);
        self.restart_blocker(silent).unwrap_or_else(|| self.request_reboot(seen))
    }

    /// Records `InstanceRebooted`, with an error code if the reboot was not made.
    pub(super) fn rebooted(&self, code: Option<&str>) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        let ((node, attempt, instance), instance_type) = (self.event_fields(), seen.instance.instance_type.clone());
        let observed = code.map_or_else(|| self.ec2_evidence(seen), |code| self.refusal_evidence(seen, code));
        let (ec2, code) = (self.ec2(seen), code.map(str::to_owned));
        record(InstanceRebooted { node, attempt, instance, instance_type, ec2, code, observed })
    }

    /// Parks the update if the node is in service but this worker cannot reach it.
    pub(super) fn unreachable(&self) -> Option<Proposal> {
        let silent =
            self.observed.watch.silent_for(&self.current.node, self.now).min(self.now.since(self.current.step_seen));
        let who =
            reported_in_service_by(self.state, self.observed.watch, self.now).filter(|_| silent > PERSON_AFTER)?;
        let node = &self.current.node;
        let found = format!(
            "{node} is in service according to {who}, but has not responded to this worker for {}{}",
            lasting(silent),
            self.last_poll_error()
        );
        let remedy = "do not restart the node: correct the cluster's ca_file, or whatever else prevents the worker \
            from connecting; the update then continues automatically";
        Some(self.parked(Code::NODE_NOT_REACHED, found, remedy))
    }

    /// The error of the last poll in parentheses, to append to a message. Empty if there is none.
    pub(super) fn last_poll_error(&self) -> String {
        let why = self.observed.watch.node(&self.current.node).and_then(|track| track.silent_why.as_deref());
        why.map(|why| format!(" ({why})")).unwrap_or_default()
    }

    /// Whether the instance has been started since its first stop. Any further stop is a recovery of a node that is
    /// already out of service.
    pub(super) fn has_run(&self) -> bool {
        self.current.started_type.is_some()
    }

    /// Whether a node that does not rejoin should be stopped again and started with its original type.
    pub(super) fn needs_rollback_restart(&self, seen: &InstanceSeen) -> bool {
        let has = &seen.instance.instance_type;
        // A type that was set externally is kept, and a restart with the original type is tried only once.
        let helps = self.current.foreign_type.as_ref() != Some(has)
            && (*has != self.current.old_type || !self.current.rebooted);
        let is_backing_off =
            self.current.stop_refused.is_some() && self.now.since(self.current.step_seen) < START_RETRY_MAX;
        let runs = seen.instance.state == InstanceState::Running;
        let is_safe = allows_a_stop(self.cluster.plan, &self.current.node);
        self.is_abandoned() && self.state.broken.is_none() && runs && helps && !is_backing_off && is_safe
    }

    /// Requests the stop after which the instance is started with its original type.
    pub(super) fn stop_for_rollback(&self, seen: &InstanceSeen) -> Proposal {
        if let Some(next) = self.takeover_quiet_period().or_else(|| self.blocked_by_own_instance(&self.current.node)) {
            return next;
        }
        let track = self.observed.watch.node(&self.current.node);
        let caught_up =
            track.is_some_and(|t| level(t, self.observed.watch.samples(), self.cluster.max_delay, self.now).is_ok());
        if self.current.step == Step::Stopping && caught_up {
            return self.not_stopped(reason::TURNED_BACK, "");
        }
        if let Some(first) = safety::stop_blockers(&self.cluster, &self.current.node).first() {
            return self.blocked(first, "waiting to roll back the node");
        }
        let id = &seen.instance.id;
        match self.is_tag_in_place(seen) {
            Some(true) => self.request_stop(seen),
            Some(false) => self.parked(
                Code::FENCE_MISSING,
                format!("{id} no longer has this update's tag, and cannot be stopped without it"),
                &format!(
                    "find out who removed the tag, then stop the instance, and the update starts it with its original \
                     type: `aws ec2 stop-instances --instance-ids {id}`"
                ),
            ),
            None => self.await_tag_confirmation(),
        }
    }

    /// The remedy if a voter outside the plan is alive. A leader that has enough voters drops any other that joins.
    pub(super) fn unplanned_voter_remedy(&self) -> Option<String> {
        let (node, planned) = (&self.current.node, &self.cluster.plan.members);
        let views = self.observed.watch.nodes().filter_map(|(_, track)| track.fresh_view(self.now));
        let mut voters = views.flat_map(|view| &view.members).filter(|m| m.is_alive && !m.is_read_only_replica);
        let other = &voters.find(|voter| planned.iter().all(|member| member.address != voter.address))?.address;
        self.cluster.is_voter(node).then(|| {
            format!(
                "the voter at {other} is not in the plan, and has probably taken the place of {node}, which the leader \
                 then drops at each start; stop the server at {other} while the other voters are up, and start that of \
                 {node}; the update then continues automatically"
            )
        })
    }

    /// The remedy for an unresponsive node.
    fn unresponsive_remedy(&self, seen: &InstanceSeen) -> String {
        if let Some(remedy) = self.unplanned_voter_remedy() {
            return remedy;
        }
        if !allows_a_stop(self.cluster.plan, &self.current.node) {
            return "check the node's log and that its data volume is mounted, then start its process if it has \
                 exited; the preflight checks found that stopping its instance is unsafe"
                .into();
        }
        let or = self.rollback_hint(seen).unwrap_or_else(|| {
            let id = &seen.instance.id;
            format!(
                "stop its instance, and the update starts it on another host: `aws ec2 stop-instances \
                --instance-ids {id}`"
            )
        });
        format!(
            "check the node's log and that its data volume is mounted, then start its process if it has exited; or {or}"
        )
    }

    /// Suggests the rollback command, if this update has changed the instance's type.
    pub(super) fn rollback_hint(&self, seen: &InstanceSeen) -> Option<String> {
        let (has, old) = (&seen.instance.instance_type, &self.current.old_type);
        let is_ours = self.current.foreign_type.as_ref() != Some(has) && !self.current.rolling_back;
        (is_ours && !self.is_abandoned() && has != old).then(|| {
            let id = self.observed.update;
            format!("roll back the whole update, starting with this node (to {old}): `esdb-rollout rollback {id}`")
        })
    }
}

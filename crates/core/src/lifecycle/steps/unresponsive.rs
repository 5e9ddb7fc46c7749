//! Handles a node whose instance is running but whose process is not responding. The update waits until a timeout, and
//! then takes the first of these steps that applies:
//!
//! 1. Reboot the instance, if the request allows that.
//! 2. Restart the instance with its original type, if the change is no longer wanted (`rollback_restart.rs`).
//! 3. Park.

use std::time::Duration;

use super::intent::IntentStatus;
use super::parking::is_parked_for;
use super::{NodeContext, Proposal, record};
use crate::domain::cluster::MemberEntry;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code, NODE_NOT_REACHED};
use crate::domain::time::{Moment, lasting};
use crate::domain::verdict::{MemberVerdict, Uncertainty};
use crate::domain::watch::{ClusterWatch, FirstSeen, Threshold};
use crate::domain::words::without_code;
use crate::event::*;
use crate::lifecycle::limits::PERSON_AFTER;
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::safety;
use crate::lifecycle::state::{State, Step};
use crate::plan::{allows_a_stop, license_advice};

/// The wait detail for a node that may still be starting.
pub(super) const BOOTING: &str = "the instance is running, but the node is not responding yet";

/// Whether the update is parked because this worker cannot reach the current node, although other members report that
/// the node is in service. In that case the node does not need to be recovered.
pub fn serves_unheard(state: &State, watch: &ClusterWatch, now: Moment) -> bool {
    is_parked_for(state, NODE_NOT_REACHED) && reported_in_service_by(state, watch, now).is_some()
}

/// A member that reports the current node in service with a new process, while this worker cannot reach that node.
fn reported_in_service_by<'a>(state: &State, watch: &'a ClusterWatch, now: Moment) -> Option<&'a NodeName> {
    let current = state.current.as_ref()?;
    let address = &state.member(&current.node)?.address;
    if !watch.verdict_on_silence(&current.node, address, None, Threshold::OnePoll, now).is_unresponsive() {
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
        let kept_running = self.current.kept_running;
        if let Some(own) = self.own_entry()
            && (kept_running || !self.is_old_process(own))
        {
            return self.record_rejoined(own);
        }

        // The node does not run on the instance that was stopped. That instance is running again, and is left alone.
        if self.runs_on_other_machine() && !kept_running && seen.instance.state == InstanceState::Running {
            return self.not_stopped(reason::INSTANCE_NOT_THE_NODES, &format!("{} was stopped", self.current.instance));
        }
        if let Some(next) = self.unreachable() {
            return next;
        }
        if let Some(next) = self.tls_failed(seen) {
            return next;
        }

        let mut waited = self.time_in_step();
        if kept_running {
            // After a task, the node can stay in service for a while before it restarts.
            waited = waited.min(self.observed.watch.polls_failed_for(&self.current.node, self.now));
        }
        let was_reboot_refused = self.current.reboot_refused.is_some();
        let was_stop_refused = self.current.stop_refused.is_some();
        if waited > self.observed.policy.first_answer_timeout || was_reboot_refused || was_stop_refused {
            return self.handle_unresponsive(seen, waited);
        }
        self.wait(Code::NODE_BOOTING, BOOTING, vec![Measurement::Seconds.of(waited.as_secs_f64())])
    }

    fn record_rejoined(&self, own: &MemberEntry) -> Proposal {
        let first = self.first_seen().unwrap_or_else(|| FirstSeen::of(own, self.now));
        record(NodeRejoined {
            node: self.node(),
            attempt: self.current.attempt,
            instance_id_of_process: own.process,
            state: first.state,
            epoch: first.epoch,
            writer: first.writer,
            commit: first.commit,
            observed: safety::evidence(&self.cluster),
        })
    }

    /// Handles a node that has been unresponsive for too long: reboots it once if the request allows that, restores its
    /// original type if the change is no longer wanted, and otherwise parks.
    pub(super) fn handle_unresponsive(&self, seen: &InstanceSeen, since: Duration) -> Proposal {
        let policy = self.state.request.as_ref().and_then(|request| request.on_silent_node);
        let is_running = seen.instance.state == InstanceState::Running;
        let may_reboot = policy == Some(OnSilentNode::Reboot) && !self.current.rebooted && is_running;
        if !may_reboot && !self.needs_rollback_restart(seen) {
            return self.park_unresponsive(seen, since);
        }

        if let Some(next) = self.blocked_by_own_instance(&self.current.node) {
            return next;
        }
        if let Some(next) = self.restart_blocker(since) {
            return next;
        }
        if may_reboot { self.request_reboot(seen) } else { self.stop_for_rollback(seen) }
    }

    fn park_unresponsive(&self, seen: &InstanceSeen, since: Duration) -> Proposal {
        let node = &self.current.node;
        let silence = lasting(since);
        let tried = self.attempted_recovery();
        let why = self.last_poll_error();
        let unrestored = self.failed_restoration(seen);
        let mut found = format!(
            "{node} did not respond within {silence}, although its instance is running{tried}{why}{unrestored}"
        );
        if let Some(line) = self.added.last_output {
            found = format!("{found}; the command's last line: {}", without_code(line));
        }
        self.parked(Code::NODE_SILENT, found, &self.unresponsive_remedy(seen))
    }

    /// What was tried to recover the node, to append to a message. Empty if nothing was.
    fn attempted_recovery(&self) -> String {
        if let Some(refusal) = &self.current.stop_refused {
            return format!("; it could not be stopped: {refusal}");
        }
        // A task replaced the stop, so no recovery was attempted.
        if !self.has_reached(Step::Starting) && !self.current.has_stop_intent() {
            return String::new();
        }
        if let Some(code) = &self.current.reboot_refused {
            return format!("; EC2 refused to reboot it: {code}");
        }
        if self.current.rebooted { ", even after another restart".to_owned() } else { String::new() }
    }

    /// Blocks the restart of an unresponsive node if it may only be unreachable from this worker, or if another voter
    /// is down.
    fn restart_blocker(&self, since: Duration) -> Option<Proposal> {
        let node = &self.current.node;
        let silence = lasting(since);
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
        record(InstanceRebootRequested {
            node: self.node(),
            attempt: self.current.next_attempt(Step::Rebooting),
            instance: self.instance_id(),
            instance_type: seen.instance.instance_type.clone(),
            observed: self.ec2_evidence(seen),
        })
    }

    /// Records the outcome of the reboot.
    pub(super) fn reboot_seen(&self) -> Option<Proposal> {
        let Some(seen) = self.description() else { return Some(self.no_description()) };

        // The call is made only once, and the node's return shows whether it worked.
        match self.intent() {
            IntentStatus::Called => return Some(self.rebooted(None)),
            IntentStatus::Unresolved { settled: true } if self.may_have_called() => {
                return Some(self.rebooted(Some(reason::OUTCOME_UNKNOWN)));
            }
            IntentStatus::Unresolved { settled: false } if self.may_have_called() => return None,
            IntentStatus::MayCall | IntentStatus::Refused { .. } | IntentStatus::Unresolved { .. } => {}
        }

        // A reboot that has not been made yet is aborted if it is no longer useful.
        if seen.instance.state != InstanceState::Running {
            return Some(self.rebooted(Some(reason::INSTANCE_NOT_RUNNING)));
        }
        if self.own_entry().is_some() {
            return Some(self.rebooted(Some(reason::NODE_ANSWERS)));
        }
        None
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
        let observed = match code {
            Some(code) => self.refusal_evidence(seen, code),
            None => self.ec2_evidence(seen),
        };

        record(InstanceRebooted {
            node: self.node(),
            attempt: self.current.attempt,
            instance: self.instance_id(),
            instance_type: seen.instance.instance_type.clone(),
            ec2: self.ec2(seen),
            code: code.map(str::to_owned),
            observed,
            ec2_message: None,
        })
    }

    /// Parks the update if the node is in service but this worker cannot reach it.
    pub(super) fn unreachable(&self) -> Option<Proposal> {
        let node = &self.current.node;
        let silent = self.observed.watch.silent_for(node, self.now).min(self.time_in_step());
        if silent <= PERSON_AFTER {
            return None;
        }
        let who = reported_in_service_by(self.state, self.observed.watch, self.now)?;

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
        let why = self.track().and_then(|track| track.silent_why.as_deref());
        why.map(|why| format!(" ({why})")).unwrap_or_default()
    }

    /// Whether the instance has been started since its first stop. Any further stop is a recovery of a node that is
    /// already out of service.
    pub(super) fn has_run(&self) -> bool {
        self.current.started_type.is_some()
    }

    /// The remedy for an unresponsive node.
    fn unresponsive_remedy(&self, seen: &InstanceSeen) -> String {
        if let Some(remedy) = self.unplanned_voter_remedy() {
            return remedy;
        }

        match license_advice(self.cluster.plan, &self.current.node, self.added.expected_version) {
            Some(advice) => format!("{advice}; otherwise {}", self.restart_remedy(seen)),
            None => self.restart_remedy(seen),
        }
    }

    fn restart_remedy(&self, seen: &InstanceSeen) -> String {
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
}

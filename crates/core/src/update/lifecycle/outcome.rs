//! Finishes a node that has caught up: removes its tag, and records its outcome and any side effects of its restart.

use super::super::event::*;
use super::super::plan::was_dropped;
use super::super::safety;
use super::super::state::{FailedStart, Lowered, Step};
use super::external_changes::describe_change;
use super::{NodeContext, Proposal, record_all};
use crate::domain::catch_up::{DataJudgement, DataKept};
use crate::domain::cluster::MemberEntry;
use crate::domain::ec2::lacks_capacity;
use crate::domain::ids::InstanceType;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};

/// The major, minor and patch numbers of a version. The rest identifies the build, in varying formats.
fn release(version: &str) -> Vec<u32> {
    version.split(['.', '-']).map_while(|part| part.parse().ok()).take(3).collect()
}

/// Whether two servers run the same release. A server that reports no version is older than any that does.
fn is_same_release(one: Option<&str>, other: Option<&str>) -> bool {
    one.map(release) == other.map(release)
}

impl NodeContext<'_> {
    pub(super) fn caught_up(&self) -> Proposal {
        // A restart resets the lowered priority, because the new process starts with its configured one.
        let caught_up = self.current.caught_up.as_ref();
        let restarted = caught_up.map(|c| c.instance_id_of_process) != self.current.process_before;
        // After a task, a restart cannot be confirmed if the previous process is unknown.
        let is_uncertain = self.current.process_before.is_none() && !self.current.has_stop_intent();
        if let Some(lowered) = self.current.lowered.filter(|_| self.current.ran_on() || is_uncertain) {
            return self.restore(lowered, 1);
        }
        if self.current.lowered.is_some() && !restarted {
            return self.wait(Code::PRIORITY_AWAITED, "the node's process has not been restarted yet", vec![]);
        }
        let mut facts: Vec<Event> =
            self.current.lowered.iter().map(|lowered| self.restored_by_restart(lowered)).collect();
        if self.current.fence.is_some() {
            return self.remove_tag(facts).unwrap_or_else(|| self.await_tag_confirmation());
        }
        let has = self.runs_as();
        match caught_up.map(|c| &c.data_kept).filter(|judged| judged.kept == DataKept::No) {
            Some(lost) => facts.push(self.data_loss_failure(&has, lost)),
            None => {
                facts.push(self.outcome(has));
                facts.extend(self.changed_by_restart());
            }
        }
        record_all(facts)
    }

    fn restored_by_restart(&self, lowered: &Lowered) -> Event {
        let (priority, what) = match self.own_entry() {
            Some(own) => (own.priority, format!("priority {}, {} before", own.priority, lowered.original)),
            None => (lowered.original, "the process with the lowered priority has exited".to_owned()),
        };
        let observed = vec![Evidence { what, by: self.current.node.to_string(), age_seconds: 0.0 }];
        let (node, attempt) = (self.node(), self.current.attempt);
        PriorityRestored { node, attempt, priority, by: RestoredBy::Restart, observed }.into()
    }

    /// The instance type after the node has caught up. EC2's current description is preferred, because it is newer than
    /// the last type change. The type recorded with the start may have come from a stale description.
    fn runs_as(&self) -> InstanceType {
        let running =
            self.description().filter(|seen| seen.instance.state == InstanceState::Running && seen.times >= 2);
        let has = running.map(|seen| &seen.instance.instance_type).or(self.current.started_type.as_ref());
        has.unwrap_or(&self.current.old_type).clone()
    }

    fn data_loss_failure(&self, has: &InstanceType, lost: &DataJudgement) -> Event {
        let refilled = format!("running as {has}, with its data replicated again");
        let (remedy, left_in) = match self.volume_missing() {
            Some(found) => (
                format!("{found} Mount it (findmnt, /etc/fstab) and restart the node before you stop another one"),
                refilled,
            ),
            None => (
                "the node rejoined without its data, and has replicated all of it from the leader again; find out why \
                 its volume was missing before you stop another node"
                    .to_owned(),
                format!("{refilled}: {}", lost.how),
            ),
        };
        let (node, code) = (self.node(), reason::DATA_LOST.into());
        NodeFailed { node, attempt: 1, code, remedy, left_in, observed: vec![] }.into()
    }

    /// The final event for a node that has caught up and did not lose its data.
    fn outcome(&self, has: InstanceType) -> Event {
        let (current, request) = (self.current, self.state.request.as_ref());
        // The first type in the stop intent also counts as the target, because it may be a type that an operator
        // accepted after planning.
        let is_wanted = current.return_types.first() == Some(&has) || current.wanted_type == has;
        let is_fallback =
            has != current.old_type && request.is_some_and(|r| r.fallback_types.iter().flatten().any(|t| *t == has));
        let unchanged = if current.foreign_type.as_ref() == Some(&has) {
            Some((reason::FOREIGN_CHANGE, self.external_change_remedy(&has)))
        } else if current.rolling_back && is_wanted {
            Some((reason::ROLLED_BACK, "the node has its original type again".to_owned()))
        } else if current.rolling_back && (self.state.cancelled.is_none() || !current.failed_starts.is_empty()) {
            return self.rollback_failure(&has);
        } else if current.rolling_back || is_wanted || is_fallback {
            // This includes a node whose rollback was cancelled, which stays as it is.
            None
        } else {
            Some(self.why_not_changed(&has))
        };
        let (node, attempt, seconds, observed) = (self.node(), 1, current.phases(self.observed.wall), vec![]);
        match unchanged {
            None => NodeUpdated { node, attempt, instance_type: has, seconds, observed }.into(),
            Some((code, remedy)) => {
                let code = code.to_owned();
                NodeRolledBack { node, attempt, instance_type: has, seconds, code, remedy, observed }.into()
            }
        }
    }

    fn external_change_remedy(&self, has: &InstanceType) -> String {
        let change = self.state.foreign.as_ref().filter(|change| change.node == self.current.node);
        let (what, found) =
            change.map_or((reason::INSTANCE_TYPE, has.as_str()), |change| (&change.what, &change.found));
        let (changed, id) = (describe_change(what, found), self.observed.update);
        format!(
            "{changed}; to update the node anyway: `esdb-rollout resume {id}`; to leave it as it is: `esdb-rollout \
             cancel {id}`"
        )
    }

    fn rollback_failure(&self, has: &InstanceType) -> Event {
        let (instance, wanted, id) = (&self.current.instance, &self.current.wanted_type, self.observed.update);
        let why =
            self.current.failed_starts.last().map_or("it was started before its type was changed", |f| f.code.as_str());
        let remedy = format!(
            "{instance} could not be restored to its original type {wanted} ({why}), and is running as {has}; after \
             the update has ended, try again: `esdb-rollout rollback {id}`"
        );
        let (node, code, left_in) = (self.node(), reason::ROLL_BACK_FAILED.into(), format!("running as {has}"));
        NodeFailed { node, attempt: 1, code, remedy, left_in, observed: vec![] }.into()
    }

    /// The code and remedy for a node that is running with a type other than the requested one.
    fn why_not_changed(&self, has: &InstanceType) -> (&str, String) {
        let again = self.try_again();
        if let Some(FailedStart { instance_type: tried, code, .. }) = self.current.failed_starts.last() {
            let found = format!("{} failed to start as {tried} ({code}), and returned as {has}", self.current.instance);
            let advice = match lacks_capacity(code) {
                true => {
                    "EC2 lacks capacity, so request another type with `--target-type`, allow others with \
                    `--fallback-types`, or reserve it before each stop with `--hold-capacity`; or wait, and"
                }
                false => "fix the cause, then",
            };
            return (code, format!("{found}; {advice} {again}"));
        }
        if self.state.rollback.is_some() {
            (reason::ROLLED_BACK, self.unchanged_remedy())
        } else if self.state.cancelled.is_some() {
            (reason::CANCELLED, self.unchanged_remedy())
        } else if self.state.foreign.as_ref().is_some_and(|change| change.node == self.current.node) {
            (reason::FOREIGN_CHANGE, self.external_change_remedy(has))
        } else if self.current.started_by_ticket {
            // Only the process that made a recovery start knows that nobody else started the instance.
            let or = if self.observed.ticket_called.is_some() { "" } else { ", or from outside this update" };
            let found = format!(
                "the node was started with its original type because the worker could not write to the event store{or}"
            );
            (
                reason::STORE_LOST,
                format!("{found}; check the worker's network and the event store's nodes, then {again}"),
            )
        } else {
            let found = "another voter stopped responding, so the node was started with its original type";
            (reason::VOTER_LOST, format!("{found}; restore that voter, then {again}"))
        }
    }

    /// Events for the side effects of the restart. Each is recorded once.
    fn changed_by_restart(&self) -> Vec<Event> {
        let own = self.observed.watch.node(&self.current.node).and_then(|track| track.last_own());
        let Some((own, planned)) = own.zip(self.state.member(&self.current.node)) else { return Vec::new() };
        if was_dropped(self.cluster.plan, &planned.node) {
            // Its earlier priority and version are unknown, so it only has to match the other members.
            let versions = self.cluster.plan.members.iter().filter_map(|member| member.version.clone());
            let version = versions.max_by_key(|version| is_same_release(Some(version), own.version.as_deref()));
            let assumed = PlannedMember { version, ..planned.clone() };
            return self.version_changed(own, &assumed).into_iter().chain(self.projections_stopped()).collect();
        }
        let changes =
            [self.version_changed(own, planned), self.priority_lost(own, planned), self.projections_stopped()];
        changes.into_iter().flatten().collect()
    }

    /// Projections run only on the leader, and some fail to start after a leader change.
    fn projections_stopped(&self) -> Option<Event> {
        let stopped: Vec<&str> = self.observed.watch.stopped_projections().collect();
        let leadership_transferred = self.current.marks.contains_key(&Step::Transferred);
        let expected = "running, as before the leader change";
        let found = stopped.join(", ");
        (leadership_transferred && !stopped.is_empty())
            .then(|| self.unexpected_state(Code::PROJECTIONS_STOPPED, found, expected, safety::evidence(&self.cluster)))
    }

    /// Reports a server version that differs from the plan. The change is expected in three cases: the node is being
    /// rolled back, another node already runs that version, or the operation may upgrade it. Any other
    /// change may be irreversible, so the update pauses before the next node.
    fn version_changed(&self, own: &MemberEntry, planned: &PlannedMember) -> Option<Event> {
        let (is, was) = (own.version.as_deref(), planned.version.as_deref());
        if is_same_release(is, was) {
            return None;
        }
        let others = self.cluster.plan.members.iter().filter(|m| m.node != self.current.node);
        let mut others = others.filter_map(|m| self.observed.watch.node(&m.node)?.last_own());
        let rolled_out = others.any(|other| is_same_release(other.version.as_deref(), is));
        let newer = is.map(release) > was.map(release);
        let expected = rolled_out || self.current.rolling_back || self.operation.may_upgrade_the_server() && newer;
        let in_words = |version: Option<&str>| version.unwrap_or("older than 23.10").to_owned();
        let what = if expected { Code::SERVER_UPGRADED } else { Code::SERVER_VERSION };
        Some(self.unexpected_state(what, in_words(is), &in_words(was), safety::evidence(&self.cluster)))
    }

    /// Reports that a priority set at run time was lost, because the process starts with its configured priority.
    fn priority_lost(&self, own: &MemberEntry, planned: &PlannedMember) -> Option<Event> {
        // A worker that took over after the selection may only have observed the priority that was lowered for the
        // resignation.
        let is_taken_by_me = self.state.holder.as_ref().is_some_and(|holder| self.current.selected_seen > holder.seen);
        let track = self.observed.watch.node(&self.current.node).filter(|_| is_taken_by_me);
        let was = track.and_then(|track| track.priority_when_taken()).unwrap_or(planned.priority);
        (own.priority != was && !own.is_read_only_replica).then(|| {
            let evidence = safety::evidence(&self.cluster);
            self.unexpected_state(Code::PRIORITY_LOST, own.priority.to_string(), &was.to_string(), evidence)
        })
    }
}

//! Finishes a node that has caught up: removes its tag, and records its outcome and any side effects of its restart.

use super::context::is_state_confirmed;
use super::external_changes::describe_change;
use super::select::is_fallback;
use super::{NodeContext, Proposal, record_all};
use crate::domain::catch_up::{DataJudgement, DataKept};
use crate::domain::cluster::MemberEntry;
use crate::domain::ec2::{lacks_capacity, lacks_permission};
use crate::domain::ids::InstanceType;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::words::without_code;
use crate::event::*;
use crate::lifecycle::safety;
use crate::lifecycle::state::{FailedStart, Lowered, NodeUpdate, Step};
use crate::plan::was_dropped;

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
        let caught_up = self.current.caught_up.as_ref();
        let mut facts = Vec::new();

        if let Some(lowered) = self.current.lowered {
            // After a task, a restart cannot be confirmed if the previous process is unknown.
            let is_uncertain = self.current.process_before.is_none() && !self.current.has_stop_intent();
            if self.current.kept_running || is_uncertain {
                return self.restore(lowered, 1);
            }
            let has_restarted = caught_up.map(|event| event.instance_id_of_process) != self.current.process_before;
            if !has_restarted {
                return self.wait(Code::PRIORITY_AWAITED, "the node's process has not been restarted yet", vec![]);
            }
            // A restart resets the lowered priority, because the new process starts with its configured one.
            facts.push(self.restored_by_restart(&lowered));
        }

        if self.current.fence.is_some() {
            return self.remove_tag(facts).unwrap_or_else(|| self.await_tag_confirmation());
        }

        let running_type = self.runs_as();
        if let Some(caught_up) = caught_up
            && caught_up.data_kept.kept == DataKept::No
        {
            facts.push(self.data_loss_failure(&running_type, &caught_up.data_kept));
        } else {
            facts.push(self.outcome(running_type));
            facts.extend(self.changed_by_restart());
        }
        record_all(facts)
    }

    fn restored_by_restart(&self, lowered: &Lowered) -> Event {
        let (priority, what) = match self.own_entry() {
            Some(own) => (own.priority, format!("priority {}, {} before", own.priority, lowered.original)),
            None => (lowered.original, "the process with the lowered priority has exited".to_owned()),
        };
        PriorityRestored {
            node: self.node(),
            attempt: self.current.attempt,
            priority,
            by: RestoredBy::Restart,
            observed: vec![Evidence { what, by: self.current.node.to_string(), age_seconds: 0.0 }],
        }
        .into()
    }

    /// The instance type after the node has caught up. EC2's current description is preferred, because it is newer than
    /// the last type change. The type recorded with the start may have come from a stale description.
    pub(super) fn runs_as(&self) -> InstanceType {
        if let Some(seen) = self.description()
            && seen.instance.state == InstanceState::Running
            && is_state_confirmed(seen)
        {
            return seen.instance.instance_type.clone();
        }
        self.current.started_type.as_ref().unwrap_or(&self.current.old_type).clone()
    }

    fn data_loss_failure(&self, running_type: &InstanceType, lost: &DataJudgement) -> Event {
        let refilled = format!("running as {running_type}, with its data replicated again");
        let (remedy, left_in) = match self.describe_missing_volume() {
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
        NodeFailed { node: self.node(), attempt: 1, code: reason::DATA_LOST.into(), remedy, left_in, observed: vec![] }
            .into()
    }

    /// The final event for a node that has caught up and did not lose its data.
    fn outcome(&self, running_type: InstanceType) -> Event {
        let current = self.current;
        if self.is_external_type(&running_type) {
            let remedy = self.external_change_remedy(&running_type);
            return self.node_rolled_back(running_type, reason::FOREIGN_CHANGE, remedy);
        }

        // The first type in the stop intent also counts as the target, because it may be a type that an operator
        // accepted after planning.
        let is_wanted = current.return_types.first() == Some(&running_type) || current.wanted_type == running_type;
        if current.rolling_back {
            if is_wanted {
                let remedy = "the node has its original type again".to_owned();
                return self.node_rolled_back(running_type, reason::ROLLED_BACK, remedy);
            }
            // A node whose rollback was cancelled stays as it is.
            if self.state.cancelled.is_some() && self.last_failure(&running_type).is_none() {
                return self.node_updated(running_type);
            }
            return self.rollback_failure(&running_type);
        }

        let has_fallback_type = running_type != current.old_type
            && self.state.request.as_ref().is_some_and(|request| is_fallback(request, &running_type));
        if is_wanted || has_fallback_type {
            return self.node_updated(running_type);
        }

        let (code, remedy) = self.why_not_changed(&running_type);
        let assumes_original_type = [reason::VOTER_LOST, reason::STORE_LOST].contains(&code);
        if assumes_original_type
            && running_type != current.old_type
            && let Some(task) = self.operation.task_name()
        {
            return self.changed_by_task(task, &running_type);
        }
        self.node_rolled_back(running_type, code, remedy)
    }

    /// The failure of a task during which the instance got another type, as it does from `terraform apply`.
    fn changed_by_task(&self, task: &str, running_type: &InstanceType) -> Event {
        let NodeUpdate { node, old_type, .. } = self.current;
        let found = without_code(&format!("{node} changed from {old_type} to {running_type} during {task}"));
        NodeFailed {
            node: self.node(),
            attempt: 1,
            code: reason::TASK_FAILED.into(),
            remedy: format!(
                "{found}, which must keep the type; the node is in service; change types only with a resize"
            ),
            left_in: format!("running as {running_type}"),
            observed: vec![],
        }
        .into()
    }

    /// The last failed start, apart from the earlier attempts at a type that a later stop has applied after all.
    fn last_failure(&self, running_type: &InstanceType) -> Option<&FailedStart> {
        if let Some(latest) = self.failures_since_stop().last() {
            return Some(latest);
        }
        self.current.failed_starts.iter().rfind(|failed| failed.instance_type != *running_type)
    }

    fn node_updated(&self, instance_type: InstanceType) -> Event {
        let seconds = self.current.phases(self.observed.wall);
        NodeUpdated { node: self.node(), attempt: 1, instance_type, seconds, observed: vec![], workloads: None }.into()
    }

    fn node_rolled_back(&self, instance_type: InstanceType, code: &str, remedy: String) -> Event {
        NodeRolledBack {
            node: self.node(),
            attempt: 1,
            instance_type,
            seconds: self.current.phases(self.observed.wall),
            code: code.to_owned(),
            remedy,
            observed: vec![],
        }
        .into()
    }

    fn external_change_remedy(&self, running_type: &InstanceType) -> String {
        let changed = match &self.state.foreign {
            Some(change) if change.node == self.current.node => describe_change(&change.what, &change.found),
            Some(_) | None => describe_change(reason::INSTANCE_TYPE, running_type.as_str()),
        };
        let id = self.observed.update;
        format!(
            "{changed}; to update the node anyway: `esdb-rollout resume {id}`; to leave it as it is: `esdb-rollout \
             cancel {id}`"
        )
    }

    fn rollback_failure(&self, running_type: &InstanceType) -> Event {
        let node = self.node_and_instance();
        let wanted = &self.current.wanted_type;
        let id = self.observed.update;
        let why = match self.last_failure(running_type) {
            Some(failed) => failed.code.as_str(),
            None => "it was started before its type was changed",
        };
        let remedy = format!(
            "{node} could not be restored to its original type {wanted} ({why}), and is running as {running_type}; \
             after the update has ended, try again: `esdb-rollout rollback {id}`"
        );

        NodeFailed {
            node: self.node(),
            attempt: 1,
            code: reason::ROLL_BACK_FAILED.into(),
            remedy,
            left_in: format!("running as {running_type}"),
            observed: vec![],
        }
        .into()
    }

    /// The code and remedy for a node that is running with a type other than the requested one.
    fn why_not_changed(&self, running_type: &InstanceType) -> (&str, String) {
        let again = self.try_again();
        if let Some(FailedStart { instance_type: tried, code, .. }) = self.last_failure(running_type) {
            let node = self.node_and_instance();
            let found = format!("{node} failed to start as {tried} ({code}), and returned as {running_type}");
            let advice = if lacks_capacity(code) {
                "EC2 lacks capacity, so request another type with `--target-type`, allow others with \
                 `--fallback-types`, or reserve it before each stop with `--hold-capacity`; or wait, and"
            } else if lacks_permission(code) {
                // A failed type change is also recorded as a failed start, so either call may have been denied.
                "check that the worker's role has ec2:ModifyInstanceAttribute and ec2:StartInstances, then"
            } else {
                "fix the cause, then"
            };
            return (code, format!("{found}; {advice} {again}"));
        }

        if self.state.rollback.is_some() {
            (reason::ROLLED_BACK, self.unchanged_remedy())
        } else if self.state.cancelled.is_some() {
            (reason::CANCELLED, self.unchanged_remedy())
        } else if self.state.foreign.as_ref().is_some_and(|change| change.node == self.current.node) {
            (reason::FOREIGN_CHANGE, self.external_change_remedy(running_type))
        } else if self.current.started_by_recovery {
            // Only the process that made a recovery start knows that nobody else started the instance.
            let or = if self.observed.recovery_start_called.is_some() { "" } else { ", or from outside this update" };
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
        let Some(own) = self.track().and_then(|track| track.last_own()) else { return Vec::new() };
        let Some(planned) = self.state.member(&self.current.node) else { return Vec::new() };

        let changes = if was_dropped(self.cluster.plan, &planned.node) {
            // Its earlier priority and version are unknown, so it only has to match the other members.
            let versions = self.cluster.plan.members.iter().filter_map(|member| member.version.clone());
            let version = versions.max_by_key(|version| is_same_release(Some(version), own.version.as_deref()));
            let assumed = PlannedMember { version, ..planned.clone() };
            vec![self.version_changed(own, &assumed), self.projections_stopped()]
        } else {
            vec![self.version_changed(own, planned), self.priority_lost(own, planned), self.projections_stopped()]
        };
        changes.into_iter().flatten().collect()
    }

    /// Projections run only on the leader, and some fail to start after a leader change.
    fn projections_stopped(&self) -> Option<Event> {
        let stopped: Vec<&str> = self.observed.watch.stopped_projections().collect();
        if !self.has_reached(Step::Transferred) || stopped.is_empty() {
            return None;
        }

        let found = stopped.join(", ");
        let expected = "running, as before the leader change";
        Some(self.unexpected_state(Code::PROJECTIONS_STOPPED, found, expected, safety::evidence(&self.cluster)))
    }

    /// Reports a server version that differs from the plan. An unexpected change may be irreversible, so the update
    /// pauses before the next node.
    fn version_changed(&self, own: &MemberEntry, planned: &PlannedMember) -> Option<Event> {
        let running = own.version.as_deref();
        let before = planned.version.as_deref();
        if is_same_release(running, before) {
            return None;
        }

        let may_upgrade = match self.operation {
            Operation::Restart | Operation::Reboot => true,
            Operation::Run(_) => self.added.expected_version.is_some(),
            Operation::Resize | Operation::Scavenge(_) => false,
        };
        let is_intended_upgrade = may_upgrade && running.map(release) > before.map(release);
        let is_expected = self.current.rolling_back || is_intended_upgrade || self.another_node_runs(running);
        let what = if is_expected { Code::SERVER_UPGRADED } else { Code::SERVER_VERSION };

        let in_words = |version: Option<&str>| version.unwrap_or("older than 23.10").to_owned();
        Some(self.unexpected_state(what, in_words(running), &in_words(before), safety::evidence(&self.cluster)))
    }

    /// For a command, only a node that got this version during the update counts. The operator has then resumed it.
    fn another_node_runs(&self, version: Option<&str>) -> bool {
        let is_command = matches!(self.operation, Operation::Run(_));
        let others = self.cluster.plan.members.iter().filter(|member| member.node != self.current.node);
        others
            .filter(|member| !is_command || !is_same_release(member.version.as_deref(), version))
            .filter_map(|member| self.observed.watch.node(&member.node)?.last_own())
            .any(|other| is_same_release(other.version.as_deref(), version))
    }

    /// Reports that a priority set at run time was lost, because the process starts with its configured priority.
    fn priority_lost(&self, own: &MemberEntry, planned: &PlannedMember) -> Option<Event> {
        // A worker that took over after the selection may only have observed the priority that was lowered for the
        // resignation.
        let is_selected_by_me =
            self.state.holder.as_ref().is_some_and(|holder| self.current.selected_seen > holder.seen);
        let before = match self.track() {
            Some(track) if is_selected_by_me => track.priority_when_taken().unwrap_or(planned.priority),
            Some(_) | None => planned.priority,
        };
        if own.priority == before || own.is_read_only_replica {
            return None;
        }

        let evidence = safety::evidence(&self.cluster);
        Some(self.unexpected_state(Code::PRIORITY_LOST, own.priority.to_string(), &before.to_string(), evidence))
    }
}

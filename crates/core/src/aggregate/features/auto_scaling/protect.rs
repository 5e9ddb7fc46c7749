//! Keeps a group from terminating the member that the update takes down.

use std::collections::BTreeMap;
use std::time::Duration;

use super::fold::GroupState;
use crate::aggregate::decide::{DecisionContext, parked_at};
use crate::aggregate::{
    Decision, Disruption, Extension, GateName, GroupObserved, GroupSuspendRequested, GroupSuspensionLifted,
    GroupSuspensionRestored, NewEntry, Query, Refusal, Update,
};
use crate::domain::auto_scaling::{
    Group, GroupAccess, REPLACING_PROCESSES, REQUIRED_PROCESSES, processes_command, protects_members,
};
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::instance::HOLD_TAG;
use crate::domain::reason::{self, Code};
use crate::update::event::{Event, ForeignChangeSeen, UpdateParked};
use crate::update::lifecycle::answer_pending_command;
use crate::update::limits::PERSON_AFTER;
use crate::update::observed::{InstanceSeen, Observed};
use crate::update::state::{InHand, Step};

/// The update parks after this many failed attempts to suspend a group. With their backoff they span a minute.
const ATTEMPTS_BEFORE_PARKING: u32 = 6;
/// The delay before retrying a failed read that precedes a call. The retries end when the call's intent expires.
const READ_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Returns a copy of the instances in which the current node has no hold tag. The node lifecycle uses this copy after a
/// suspension was lifted, because the tag would keep the node stopped for minutes. Returns `None` if there is no lifted
/// suspension or no such tag.
pub(in crate::aggregate) fn without_hold_tag(
    update: &Update,
    observed: &Observed<'_>,
) -> Option<BTreeMap<InstanceId, InstanceSeen>> {
    let current = update.state.in_hand.as_ref().filter(|_| update.groups.lifted.is_some())?;
    observed.instances.get(&current.instance).filter(|seen| seen.instance.is_held())?;
    let mut instances = observed.instances.clone();
    instances.get_mut(&current.instance)?.instance.details.tags.remove(HOLD_TAG);
    Some(instances)
}

impl DecisionContext<'_> {
    /// Whether the operation takes its nodes down. A scavenge, for example, does not.
    pub(in crate::aggregate) fn takes_nodes_down(&self) -> bool {
        self.signals.setup.spec.disruption() >= Disruption::Process
    }

    pub(super) fn may_suspend(&self) -> bool {
        self.signals.setup.spec.group_access() == GroupAccess::Suspend
    }

    /// The gate before a node is selected.
    pub(in crate::aggregate) fn group_gate(&self, node: &NodeName) -> Option<Decision> {
        let unprotected =
            self.lifted_suspension_gate().or_else(|| self.takes_nodes_down().then(|| self.protect(node))?);
        unprotected.or_else(|| self.leaving_voter_blocks(node))
    }

    /// Whether taking the current node down could cost the quorum a vote. Recovering a silent node does not.
    fn may_be_voting(&self, current: &InHand) -> bool {
        let own = self.observed.watch.node(&current.node).and_then(|track| track.own(self.now));
        current.started_type.is_none() || own.is_some()
    }

    /// Returns the step to take instead of recording `event`, if that event would take the current node down while the
    /// node's group is not protected, another voter is leaving its group, or a precondition is unmet.
    pub(in crate::aggregate) fn group_blocks(&self, current: &InHand, event: &Event) -> Option<Decision> {
        // Once the instance has been started, a further stop or reboot is part of the node's recovery.
        let is_first = current.started_type.is_none();
        let blocked = match event {
            // The instance is already stopped, and this intent only lists another type.
            Event::InstanceStopRequested(_) if current.step == Step::StartFailed => None,
            Event::InstanceStopRequested(_) if is_first => match self.blocked_before_the_stop() {
                Some((_, (_, query @ Decision::Observe(_)))) => return Some(query),
                Some((_, (_, unmet))) => Some(unmet),
                None => self.group_gate(&current.node),
            },
            Event::InstanceStopRequested(_) | Event::InstanceRebootRequested(_) => self
                .protect(&current.node)
                .or_else(|| self.may_be_voting(current).then(|| self.leaving_voter_blocks(&current.node))?),
            _ => None,
        }?;
        if is_first && current.step == Step::Stopping {
            // The previous stop intent had no effect. Record that, so that the node counts as in service while the stop
            // is blocked.
            let aborted = ForeignChangeSeen {
                node: current.node.clone(),
                attempt: current.attempt,
                what: reason::STOP_NOT_DONE.into(),
                found: reason::TURNED_BACK.into(),
                expected: "a stopping instance".into(),
                observed: vec![],
            };
            return Some(Decision::record(NewEntry::extended(
                aborted,
                Extension::Refused(Refusal::new(reason::TURNED_BACK, "")),
            )));
        }
        // The lifecycle does not process operators' commands while it has an event to record for a node that is down.
        let command =
            answer_pending_command(self.state, &self.observed.update).filter(|_| matches!(blocked, Decision::Wait(_)));
        Some(command.map_or(blocked, Decision::record_event))
    }

    /// Confirms, before a call takes the current node down, that its group is still suspended and that no other voter is
    /// leaving. The groups must have been read after the call's intent was recorded. Returns `None` if the call may be
    /// made.
    pub(in crate::aggregate) fn confirm_suspension(&self) -> Option<Decision> {
        let current = self.state.in_hand.as_ref()?;
        let recorded = current.intent.as_ref()?.seen;
        let confirm = |name: &str, is_safe: &dyn Fn(&Group) -> bool, code, subject: &str| {
            let attempted = self.signals.groups.get(name).and_then(|reads| reads.attempted.as_ref());
            match self.signals.groups.described_since(name, recorded) {
                Some(group) if is_safe(group) => return None,
                None if attempted.is_none_or(|(at, _)| *at < recorded || self.now.since(*at) >= READ_RETRY_AFTER) => {
                    return Some(Decision::Observe(Query::Group(name.to_owned())));
                }
                Some(_) | None => {}
            }
            let detail =
                format!("{} stays up, because {subject} Auto Scaling group {name} is unconfirmed", current.node);
            Some(self.wait(None, code, detail))
        };
        let is_allowed = self.update.groups.lifted.is_none() || current.started_type.is_some();
        let is_protected = |group: &Group| is_allowed && protects_members(&group.suspended);
        let unprotected = self.group_of(&current.node).and_then(|name| {
            self.group_step().or_else(|| confirm(name, &is_protected, Code::GROUP_NOT_SUSPENDED, "the suspension of"))
        });
        let voters = self.voters_to_confirm(&current.node);
        unprotected.or_else(|| {
            voters.iter().filter(|_| self.may_be_voting(current)).find_map(|(voter, name)| {
                let stays = |group: &Group| group.departure(&voter.instance).is_none();
                confirm(name, &stays, Code::AUTO_SCALING_LEAVING, &format!("the state of {} in", voter.node))
            })
        })
    }

    /// The next step towards protecting a node from its group. `None` if the node is protected or in no group.
    fn protect(&self, node: &NodeName) -> Option<Decision> {
        let name = self.group_of(node)?;
        let state = self.update.groups.by_name.get(name);
        let waits = |detail| Some(self.wait(Some(node), Code::GROUP_NOT_SUSPENDED, detail));
        let Some(group) = self.current_description(name) else {
            return match self.signals.groups.error(name) {
                Some(error) => Some(self.unreadable(node, name, error)),
                None => waits(format!("reading Auto Scaling group {name}")),
            };
        };
        let is_protected = protects_members(&group.suspended);
        match state {
            Some(state) if state.open.is_some() => waits(format!("waiting for Auto Scaling group {name} to change")),
            Some(state) if state.is_protected => self.lifted_suspension(name, state),
            Some(state) if !is_protected => Some(self.suspend(node, group, state)),
            Some(_) | None => {
                let members = self.state.plan.iter().flat_map(|plan| &plan.members).map(|member| &member.node);
                let nodes = members.filter(|node| self.group_of(node) == Some(name)).cloned().collect();
                let suspended = group.suspended.iter().cloned().collect();
                Some(Decision::record(GroupObserved { group: name.to_owned(), nodes, suspended }))
            }
        }
    }

    pub(super) fn unreadable(&self, node: &NodeName, name: &str, error: &str) -> Decision {
        let found = format!("{node} is not taken down, because Auto Scaling group {name} cannot be read: {error}");
        if !self.delayed_for(Code::GROUP_NOT_SUSPENDED, PERSON_AFTER) {
            return self.delay(Some(node), Code::GROUP_NOT_SUSPENDED, found);
        }
        let remedy = "check that the worker can reach Auto Scaling and has autoscaling:DescribeAutoScalingGroups; the \
                      update then continues automatically";
        self.park(Some(GateName::GroupSuspension), Code::GROUP_NOT_SUSPENDED, found, remedy.into())
    }

    /// Suspends a group that is not protected. Parks the update if this worker is not allowed to suspend the group, or
    /// keeps failing to.
    fn suspend(&self, node: &NodeName, group: &Group, state: &GroupState) -> Decision {
        if let Some(request) = self.suspension_request(group).filter(|_| self.may_call(state)) {
            return Decision::record(request);
        }
        let found = format!("{node} is not taken down, because Auto Scaling group {} would replace it", group.name);
        let (found, fix) = match state.failures.as_ref().filter(|_| self.may_suspend()) {
            None => (found, "set auto_scaling_groups = \"suspend\" for the cluster and restart the worker"),
            Some((failures, reason)) => {
                let found = format!("{found}; it could not be suspended: {reason}");
                if *failures < ATTEMPTS_BEFORE_PARKING {
                    return self.delay(Some(node), Code::GROUP_NOT_SUSPENDED, found);
                }
                (found, "allow the worker's role autoscaling:SuspendProcesses and autoscaling:ResumeProcesses")
            }
        };
        let command = processes_command("suspend", &group.name, REQUIRED_PROCESSES);
        let remedy =
            format!("the update continues automatically once the group is suspended; {fix}, or run: `{command}`");
        self.park(Some(GateName::GroupSuspension), Code::GROUP_NOT_SUSPENDED, found, remedy)
    }

    /// The intent to suspend the processes that are still active, if this worker may suspend them.
    fn suspension_request(&self, group: &Group) -> Option<NewEntry> {
        let active = REPLACING_PROCESSES.into_iter().filter(|process| !group.suspended.contains(*process));
        let processes: Vec<String> = active.map(str::to_owned).collect();
        let is_possible = self.may_suspend() && !processes.is_empty();
        is_possible.then(|| GroupSuspendRequested { group: group.name.clone(), processes }.into())
    }

    /// Suspends a group again, if its suspension was lifted and the first attempt to restore it has failed or was lifted
    /// too. Once an operator has acknowledged the lift, this applies only while the current node is down.
    pub(super) fn suspend_again(&self) -> Option<Decision> {
        let down = self.state.in_hand.as_ref().filter(|_| self.update.node_is_out_of_service());
        let lifted = self.update.groups.lifted.as_ref().filter(|_| !self.ends_the_update());
        let names = [down.and_then(|current| self.group_of(&current.node)), lifted.map(|(name, _)| name.as_str())];
        names.into_iter().flatten().find_map(|name| {
            let state =
                self.update.groups.by_name.get(name).filter(|state| state.open.is_none() && self.may_call(state))?;
            // A recovery suspension leaves some processes active.
            let is_partial = state.restored_at.is_some() && !state.is_protected;
            let group =
                self.current_description(name).filter(|group| is_partial || !protects_members(&group.suspended))?;
            self.suspension_request(group).map(Decision::record)
        })
    }

    /// Records a lifted suspension. The alert and the intent to suspend again are in the same append, because a member
    /// that is down may be seconds from its termination.
    pub(super) fn lifted_suspension(&self, name: &str, state: &GroupState) -> Option<Decision> {
        self.lift_entries(name, state, self.current_description(name)?, None).map(Decision::Record)
    }

    /// The events for a lift, if `group` shows one. `restored` is the recovery suspension that followed that read.
    pub(super) fn lift_entries(
        &self,
        name: &str,
        state: &GroupState,
        group: &Group,
        restored: Option<&GroupSuspensionRestored>,
    ) -> Option<Vec<NewEntry>> {
        let is_expected = |process: &&str| REQUIRED_PROCESSES.contains(process) || state.ours.contains(*process);
        let lifted = REPLACING_PROCESSES.into_iter().filter(is_expected).filter(|p| !group.suspended.contains(*p));
        let processes: Vec<String> = lifted.map(str::to_owned).collect();
        if processes.is_empty() || !state.is_protected {
            return None;
        }
        let alert = parked_at(Some(GateName::GroupLifted), self.lift_alert(name, &processes));
        let alert = Some(alert).filter(|_| !self.must_restore_priority());
        // An operator who was alerted that the worker cannot resume the group may resume it manually.
        let again = self.suspension_request(group).filter(|_| self.update.parked_gate() != Some(GateName::GroupResume));
        let lifted = GroupSuspensionLifted { group: name.to_owned(), processes }.into();
        Some([lifted].into_iter().chain(restored.cloned().map(NewEntry::from)).chain(again).chain(alert).collect())
    }

    /// Parks the update after a suspension was lifted, until an operator acknowledges the change.
    pub(in crate::aggregate) fn lifted_suspension_gate(&self) -> Option<Decision> {
        let (name, processes) = self.update.groups.lifted.as_ref()?;
        let UpdateParked { found, remedy, .. } = self.lift_alert(name, processes);
        Some(self.park(Some(GateName::GroupLifted), Code::GROUP_SUSPENSION_LIFTED, found, remedy))
    }

    /// Parks the update again instead of waiting, if a lifted suspension is still unacknowledged after the current node
    /// has rejoined. The node's recovery clears the park, which would resolve the alert and leave `retry` nothing to
    /// answer.
    pub(in crate::aggregate) fn park_if_suspension_lifted(&self, decision: Decision) -> Decision {
        let is_back = self.state.in_hand.as_ref().is_none_or(|current| current.step == Step::Rejoined);
        let may_park = is_back && self.state.parked.is_none() && self.observed.store.away_since.is_none();
        match decision {
            Decision::Wait(_) if may_park && !self.must_restore_priority() => {
                self.lifted_suspension_gate().unwrap_or(decision)
            }
            _ => decision,
        }
    }

    fn lift_alert(&self, name: &str, processes: &[String]) -> UpdateParked {
        let found = format!(
            "Auto Scaling group {name} was resumed outside this update ({}), so no further node is taken down",
            processes.join(", ")
        );
        let suspend = match self.may_suspend() {
            true => String::new(),
            false => {
                format!("suspend it again at once: `{}`; ", processes_command("suspend", name, REQUIRED_PROCESSES))
            }
        };
        let members = self.current_description(name).into_iter().flat_map(|group| &group.members);
        let marked: Vec<&str> = members.filter(|m| !m.is_healthy).map(|m| m.instance.as_str()).collect();
        let first = marked.first().copied().unwrap_or("ID");
        let marked = if marked.is_empty() { String::new() } else { format!("; marked now: {}", marked.join(", ")) };
        let then = match self.state.cancelled {
            None => format!("; then continue: `esdb-rollout retry {}`", self.observed.update),
            Some(_) => String::new(),
        };
        let remedy = format!(
            "{suspend}check that no member is marked unhealthy or being replaced (`aws autoscaling \
             describe-auto-scaling-groups`{marked}); clear the mark of a member that is healthy (`aws autoscaling \
             set-instance-health --health-status Healthy --instance-id {first}`); stop whatever resumed the group, such as \
             Terraform (CloudTrail shows the ResumeProcesses call){then}"
        );
        UpdateParked { code: reason::GROUP_SUSPENSION_LIFTED.into(), found, remedy }
    }
}

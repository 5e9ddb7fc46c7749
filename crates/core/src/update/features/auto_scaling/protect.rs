//! Keeps a group from terminating the member that the update takes down.

use std::collections::BTreeMap;
use std::time::Duration;

use super::fold::GroupState;
use crate::domain::auto_scaling::{
    Group, GroupAccess, REPLACING_PROCESSES, REQUIRED_PROCESSES, processes_command, protects_members,
};
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::instance::HOLD_TAG;
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::event::{
    Event, ForeignChangeSeen, GateName, GroupObserved, GroupSuspendRequested, GroupSuspensionLifted,
    GroupSuspensionRestored, Refusal, UpdateParked,
};
use crate::lifecycle::limits::PERSON_AFTER;
use crate::lifecycle::observed::{InstanceSeen, Observed};
use crate::lifecycle::state::{NodeUpdate, Step};
use crate::lifecycle::steps::answer_command;
use crate::plan::Disruption;
use crate::update::decide::{DecisionContext, parked_at};
use crate::update::{Decision, Query, Update};

/// The update parks after this many failed attempts to suspend a group. With their backoff they span a minute.
const ATTEMPTS_BEFORE_PARKING: u32 = 6;
/// The delay before retrying a failed read that precedes a call. The retries end when the call's intent expires.
const READ_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Returns a copy of the instances in which the current node has no hold tag. The node lifecycle uses this copy after a
/// suspension was lifted, because the tag would keep the node stopped for minutes. Returns `None` if there is no lifted
/// suspension or no such tag.
pub(in crate::update) fn without_hold_tag(
    update: &Update,
    observed: &Observed<'_>,
) -> Option<BTreeMap<InstanceId, InstanceSeen>> {
    let current = update.state.current.as_ref()?;
    let seen = observed.instances.get(&current.instance)?;
    if update.groups.lifted.is_none() || !seen.instance.is_held() {
        return None;
    }

    let mut instances = observed.instances.clone();
    instances.get_mut(&current.instance)?.instance.details.tags.remove(HOLD_TAG);
    Some(instances)
}

/// The event that closes a stop intent which had no effect.
fn aborted_stop(current: &NodeUpdate) -> Event {
    let aborted = ForeignChangeSeen {
        refusal: Some(Refusal::new(reason::TURNED_BACK, "")),
        node: current.node.clone(),
        attempt: current.attempt,
        what: reason::STOP_NOT_DONE.into(),
        found: reason::TURNED_BACK.into(),
        expected: "a stopping instance".into(),
        observed: vec![],
    };
    aborted.into()
}

impl DecisionContext<'_> {
    /// Whether the operation takes its nodes down. A scavenge, for example, does not.
    pub(in crate::update) fn takes_nodes_down(&self) -> bool {
        self.signals.setup.spec.disruption() >= Disruption::Process
    }

    pub(super) fn may_suspend(&self) -> bool {
        self.observed.policy.group_access == GroupAccess::Suspend
    }

    /// The gate before a node is selected.
    pub(in crate::update) fn group_gate(&self, node: &NodeName) -> Option<Decision> {
        if let Some(parked) = self.lifted_suspension_gate() {
            return Some(parked);
        }
        if self.takes_nodes_down()
            && let Some(step) = self.protect(node)
        {
            return Some(step);
        }
        self.leaving_voter_blocks(node)
    }

    /// Whether taking the current node down could cost the quorum a vote. Recovering a silent node does not.
    fn may_be_voting(&self, current: &NodeUpdate) -> bool {
        current.started_type.is_none() || self.own_entry(&current.node).is_some()
    }

    /// Returns the step to take instead of recording `event`, if that event would take the current node down while the
    /// node's group is not protected, another voter is leaving its group, or a precondition is unmet.
    pub(in crate::update) fn group_blocks(&self, current: &NodeUpdate, event: &Event) -> Option<Decision> {
        // Once the instance has been started, a further stop or reboot is part of the node's recovery.
        let is_first = current.started_type.is_none();
        let blocked = match event {
            // The instance is already stopped, and this intent only lists another type.
            Event::InstanceStopRequested(_) if current.step == Step::StartFailed => return None,
            Event::InstanceStopRequested(_) if is_first => match self.blocked_before_the_stop() {
                Some((_, (_, query @ Decision::Observe(_)))) => return Some(query),
                Some((_, (_, unmet))) => unmet,
                None => self.group_gate(&current.node)?,
            },
            Event::InstanceStopRequested(_) | Event::InstanceRebootRequested(_) => match self.protect(&current.node) {
                Some(step) => step,
                None if self.may_be_voting(current) => self.leaving_voter_blocks(&current.node)?,
                None => return None,
            },
            _ => return None,
        };

        // The previous stop intent had no effect. Record that, so that the node counts as in service while the stop is
        // blocked.
        if is_first && current.step == Step::Stopping {
            return Some(Decision::record(aborted_stop(current)));
        }

        // The lifecycle does not process operators' commands while it has an event to record for a node that is down.
        if matches!(blocked, Decision::Wait(_))
            && let Some(answer) = answer_command(self.state, &self.observed.update)
        {
            return Some(Decision::record_event(answer));
        }
        Some(blocked)
    }

    /// Confirms, before a call takes the current node down, that its group is still suspended and that no other voter is
    /// leaving. The groups must have been read after the call's intent was recorded. Returns `None` if the call may be
    /// made.
    pub(in crate::update) fn confirm_suspension(&self) -> Option<Decision> {
        let current = self.state.current.as_ref()?;
        let intent_seen = current.intent.as_ref()?.seen;
        let unconfirmed = |name: &str, code, subject: &str| {
            if self.is_group_read_due(name, intent_seen) {
                return Decision::Observe(Query::Group(name.to_owned()));
            }
            let detail =
                format!("{} stays up, because {subject} Auto Scaling group {name} is unconfirmed", current.node);
            self.wait(None, code, detail)
        };

        if let Some(name) = self.group_of(&current.node) {
            if let Some(step) = self.group_step() {
                return Some(step);
            }
            let is_allowed = self.update.groups.lifted.is_none() || current.started_type.is_some();
            let group = self.signals.groups.described_since(name, intent_seen);
            let is_protected = group.is_some_and(|group| protects_members(&group.suspended));
            if !is_allowed || !is_protected {
                return Some(unconfirmed(name, Code::GROUP_NOT_SUSPENDED, "the suspension of"));
            }
        }

        if !self.may_be_voting(current) {
            return None;
        }
        for (voter, name) in self.voters_to_confirm(&current.node) {
            let group = self.signals.groups.described_since(name, intent_seen);
            let stays = group.is_some_and(|group| group.departure(&voter.instance).is_none());
            if !stays {
                return Some(unconfirmed(name, Code::AUTO_SCALING_LEAVING, &format!("the state of {} in", voter.node)));
            }
        }
        None
    }

    /// Whether the group has not been read since the intent, and no attempt since then has failed recently.
    fn is_group_read_due(&self, name: &str, intent_seen: Moment) -> bool {
        let watch = &self.signals.groups;
        if watch.described_since(name, intent_seen).is_some() {
            return false;
        }
        watch.attempted_at(name).is_none_or(|at| at < intent_seen || self.now.since(at) >= READ_RETRY_AFTER)
    }

    /// The next step towards protecting a node from its group. `None` if the node is protected or in no group.
    fn protect(&self, node: &NodeName) -> Option<Decision> {
        let name = self.group_of(node)?;
        let Some(group) = self.current_description(name) else {
            return Some(self.await_group_read(node, name));
        };

        match self.update.groups.by_name.get(name) {
            Some(state) if state.open.is_some() => {
                let detail = format!("waiting for Auto Scaling group {name} to change");
                Some(self.wait(Some(node), Code::GROUP_NOT_SUSPENDED, detail))
            }
            Some(state) if state.is_protected => self.lifted_suspension(name, state),
            Some(state) if !protects_members(&group.suspended) => Some(self.suspend(node, group, state)),
            Some(_) | None => {
                let members = self.state.plan.iter().flat_map(|plan| &plan.members).map(|member| &member.node);
                let nodes = members.filter(|node| self.group_of(node) == Some(name)).cloned().collect();
                let suspended = group.suspended.iter().cloned().collect();
                Some(Decision::record(GroupObserved { group: name.to_owned(), nodes, suspended }))
            }
        }
    }

    /// Waits for a current description of a group. Parks the update if the reads keep failing.
    pub(super) fn await_group_read(&self, node: &NodeName, name: &str) -> Decision {
        let Some(error) = self.signals.groups.error(name) else {
            return self.wait(Some(node), Code::GROUP_NOT_SUSPENDED, format!("reading Auto Scaling group {name}"));
        };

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
        if self.may_call(state)
            && let Some(request) = self.suspension_request(group)
        {
            return Decision::record(request);
        }

        let mut found = format!("{node} is not taken down, because Auto Scaling group {} would replace it", group.name);
        let fix = match &state.failures {
            Some((failures, reason)) if self.may_suspend() => {
                found = format!("{found}; it could not be suspended: {reason}");
                if *failures < ATTEMPTS_BEFORE_PARKING {
                    return self.delay(Some(node), Code::GROUP_NOT_SUSPENDED, found);
                }
                "allow the worker's role autoscaling:SuspendProcesses and autoscaling:ResumeProcesses"
            }
            _ => "set auto_scaling_groups = \"suspend\" for the cluster and restart the worker",
        };

        let command = processes_command("suspend", &group.name, REQUIRED_PROCESSES);
        let remedy =
            format!("the update continues automatically once the group is suspended; {fix}, or run: `{command}`");
        self.park(Some(GateName::GroupSuspension), Code::GROUP_NOT_SUSPENDED, found, remedy)
    }

    /// The intent to suspend the processes that are still active, if this worker may suspend them.
    fn suspension_request(&self, group: &Group) -> Option<Event> {
        let active = REPLACING_PROCESSES.into_iter().filter(|process| !group.suspended.contains(*process));
        let processes: Vec<String> = active.map(str::to_owned).collect();
        if !self.may_suspend() || processes.is_empty() {
            return None;
        }
        Some(GroupSuspendRequested { group: group.name.clone(), processes }.into())
    }

    /// Suspends a group again, if its suspension was lifted and the first attempt to restore it has failed or was lifted
    /// too. Once an operator has acknowledged the lift, this applies only while the current node is down.
    pub(super) fn suspend_again(&self) -> Option<Decision> {
        if let Some(current) = &self.state.current
            && self.update.node_is_out_of_service()
            && let Some(name) = self.group_of(&current.node)
            && let Some(request) = self.repeated_suspension_request(name)
        {
            return Some(Decision::record(request));
        }

        let (lifted, _) = self.update.groups.lifted.as_ref()?;
        if self.ends_the_update() {
            return None;
        }
        self.repeated_suspension_request(lifted).map(Decision::record)
    }

    /// The intent to suspend a group again, if it needs that and a call may be made now.
    fn repeated_suspension_request(&self, name: &str) -> Option<Event> {
        let state = self.update.groups.by_name.get(name)?;
        if state.open.is_some() || !self.may_call(state) {
            return None;
        }

        let group = self.current_description(name)?;
        // A recovery suspension leaves some processes active.
        let is_partial = state.restored_at.is_some() && !state.is_protected;
        if protects_members(&group.suspended) && !is_partial {
            return None;
        }
        self.suspension_request(group)
    }

    /// Records a lifted suspension. The alert and the intent to suspend again are in the same append, because a member
    /// that is down may be seconds from its termination.
    pub(super) fn lifted_suspension(&self, name: &str, state: &GroupState) -> Option<Decision> {
        let group = self.current_description(name)?;
        self.lift_entries(name, state, group, None).map(Decision::Record)
    }

    /// The events for a lift, if `group` shows one. `restored` is the recovery suspension that followed that read.
    pub(super) fn lift_entries(
        &self,
        name: &str,
        state: &GroupState,
        group: &Group,
        restored: Option<&GroupSuspensionRestored>,
    ) -> Option<Vec<Event>> {
        let is_expected = |process: &&str| REQUIRED_PROCESSES.contains(process) || state.ours.contains(*process);
        let lifted = REPLACING_PROCESSES.into_iter().filter(is_expected).filter(|p| !group.suspended.contains(*p));
        let processes: Vec<String> = lifted.map(str::to_owned).collect();
        if processes.is_empty() || !state.is_protected {
            return None;
        }

        let mut entries = vec![GroupSuspensionLifted { group: name.to_owned(), processes: processes.clone() }.into()];
        if let Some(restored) = restored {
            entries.push(restored.clone().into());
        }
        // An operator who was alerted that the worker cannot resume the group may resume it manually.
        if self.update.parked_gate() != Some(GateName::GroupResume)
            && let Some(request) = self.suspension_request(group)
        {
            entries.push(request);
        }
        if !self.must_restore_priority() {
            entries.push(parked_at(Some(GateName::GroupLifted), self.lift_alert(name, &processes)));
        }
        Some(entries)
    }

    /// Parks the update after a suspension was lifted, until an operator acknowledges the change.
    pub(in crate::update) fn lifted_suspension_gate(&self) -> Option<Decision> {
        let (name, processes) = self.update.groups.lifted.as_ref()?;
        let UpdateParked { found, remedy, .. } = self.lift_alert(name, processes);
        Some(self.park(Some(GateName::GroupLifted), Code::GROUP_SUSPENSION_LIFTED, found, remedy))
    }

    /// Parks the update again instead of waiting, if a lifted suspension is still unacknowledged after the current node
    /// has rejoined. The node's recovery clears the park, which would resolve the alert and leave `retry` nothing to
    /// answer.
    pub(in crate::update) fn park_if_suspension_lifted(&self, decision: Decision) -> Decision {
        let is_back = self.state.current.as_ref().is_none_or(|current| current.step == Step::Rejoined);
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

        let members = self.current_description(name).into_iter().flat_map(|group| &group.members);
        let unhealthy: Vec<&str> =
            members.filter(|member| !member.is_healthy).map(|member| member.instance.as_str()).collect();
        let first = unhealthy.first().copied().unwrap_or("ID");
        let marked =
            if unhealthy.is_empty() { String::new() } else { format!("; marked now: {}", unhealthy.join(", ")) };

        let suspend = if self.may_suspend() {
            String::new()
        } else {
            format!("suspend it again at once: `{}`; ", processes_command("suspend", name, REQUIRED_PROCESSES))
        };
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
        UpdateParked {
            code: reason::GROUP_SUSPENSION_LIFTED.into(),
            found,
            remedy,
            gate: None,
            unresponsive: Vec::new(),
        }
    }
}

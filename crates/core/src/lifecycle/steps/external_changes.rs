//! External changes to an instance. They are never reverted: the current node is finished in its present state, the
//! update pauses, and an alert is sent.

use super::context::is_state_confirmed;
use super::select::is_fallback;
use super::{Proposal, UpdateContext};
use crate::domain::ec2::attributed;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::event::Role;
use crate::event::*;
use crate::lifecycle::limits::SETTLE_AFTER;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::state::{ForeignChange, State};

/// Describes the external change that has this `what` and `found`.
pub fn describe_change(what: &str, found: &str) -> String {
    match what {
        // `found` includes who stopped the instance, if EC2 reports that.
        reason::INSTANCE_STOPPED => format!("the instance was found {found}"),
        reason::INSTANCE_TYPE => format!("the instance type was changed to {found} outside this update"),
        reason::INSTANCE_STARTED => {
            format!("the instance was started outside this update before its change was applied; it is {found}")
        }
        _ => found.to_owned(),
    }
}

/// A voter whose instance was stopped externally.
pub(super) struct StoppedVoter<'a> {
    pub member: &'a PlannedMember,
    /// The state of its instance, for a message.
    pub found: String,
}

/// Whether this instance was stopped externally, and that stop has not been recorded yet. This applies only to an
/// instance that is known to have run: at planning time, or after its update. A terminated instance is excluded,
/// because a termination fails the update instead of pausing it. So is a replica, which has a gate of its own.
pub(super) fn is_unrecorded_external_stop(state: &State, member: &PlannedMember, seen: &InstanceSeen) -> bool {
    let ran = state.results.contains_key(&member.node) || member.instance_state == Some(InstanceState::Running);
    ran && member.role != Role::ReadOnlyReplica
        && seen.instance.state.is_off()
        && !seen.is_gone()
        && !state.foreign_nodes.contains(&member.node)
}

/// Evidence that points to CloudTrail, because EC2 does not report who made a change.
pub(super) fn cloudtrail_hint(what: &str) -> Evidence {
    Evidence { what: format!("CloudTrail shows who {what}"), by: "ec2".into(), age_seconds: 0.0 }
}

impl<'a> UpdateContext<'a> {
    /// Explains to the operator why the update is paused after an external change.
    pub(super) fn why_paused(&self, change: &ForeignChange) -> String {
        let ForeignChange { node, what, found } = change;
        let member = self.state.member(node);
        let is_off = |member: &&PlannedMember| {
            self.observed.instances.get(&member.instance).is_some_and(|seen| seen.instance.state.is_off())
        };

        let advice = match (what.as_str(), member.filter(is_off)) {
            (reason::INSTANCE_STOPPED, Some(member)) => format!(
                "; this update will not start it; start it before you resume: `aws ec2 start-instances --instance-ids \
                 {}`",
                member.instance
            ),
            (reason::INSTANCE_STOPPED, None) => "; it is running again".to_owned(),
            (reason::INSTANCE_TYPE, _) => {
                member.and_then(|member| self.restore_advice(member, found)).unwrap_or_default()
            }
            (reason::INSTANCE_STARTED, _) => {
                "; if a schedule or a script did that, disable it before you resume".to_owned()
            }
            (reason::SERVER_LICENSE, _) => {
                "; check its log, and correct the license before you resume; or roll back a resize".to_owned()
            }
            (reason::SERVER_VERSION, _) => {
                let had = member.and_then(|member| member.version.as_deref()).unwrap_or("an older version");
                return format!(
                    "{node} rejoined with server version {found} instead of {had}; to keep {found}, take a backup, \
                     resume, and make sure that the other nodes get it too; to return to {had}, cancel, and follow \
                     docs/how-to/undo-an-upgrade.md"
                );
            }
            _ => String::new(),
        };
        format!("{node}: {}{advice}", describe_change(what, found))
    }

    /// How to give a finished node its target type again, which this update will not do.
    fn restore_advice(&self, member: &PlannedMember, found: &str) -> Option<String> {
        let request = self.state.request.as_ref()?;
        let target = &member.new_type;
        if !self.expects_target_type(member) || target.as_str() == found {
            return None;
        }

        let apply = request.apply_command();
        let id = self.observed.update;
        Some(format!("; resuming accepts that; to restore {target} instead: `{apply} --supersede {id}`"))
    }

    /// Whether the description is too late to show the state from before this update's last change.
    pub(super) fn is_settled(&self, seen: &InstanceSeen) -> bool {
        self.state.last_seen.is_some_and(|last| seen.at.since(last.max(seen.state_since)) >= SETTLE_AFTER)
    }

    /// Evidence for an external change of the instance type.
    pub(super) fn type_evidence(&self, seen: &InstanceSeen) -> Vec<Evidence> {
        let mut evidence = self.ec2_evidence(seen);
        evidence.push(cloudtrail_hint("changed the type: look for ModifyInstanceAttribute"));
        evidence
    }

    /// Detects an external change to an instance while no node is selected. Reports only changes that are certain,
    /// because EC2 can still return the state from before this update's last change.
    pub(super) fn changed_between_nodes(&self) -> Option<Event> {
        let request = self.state.request.as_ref()?;
        self.cluster.plan.members.iter().find_map(|member| self.external_change_of(member, request)).map(Event::from)
    }

    fn external_change_of(&self, member: &PlannedMember, request: &UpdateRequested) -> Option<ForeignChangeSeen> {
        let seen = self.observed.instances.get(&member.instance)?;
        let is_settled = self.is_settled(seen);

        let described_type = &seen.instance.instance_type;
        let recorded_type = self.state.recorded_type(member);
        let is_planned_type = [&member.old_type, &member.new_type].contains(&described_type);
        let is_fallback_type = self.state.order.contains(&member.node) && is_fallback(request, described_type);
        let may_be_stale = !is_settled && (is_planned_type || is_fallback_type);
        if described_type != recorded_type && !may_be_stale {
            return Some(self.type_change(member, seen));
        }

        if is_settled && is_unrecorded_external_stop(self.state, member, seen) {
            return Some(ForeignChangeSeen {
                node: member.node.clone(),
                attempt: 1,
                what: reason::INSTANCE_STOPPED.into(),
                found: attributed(&seen.instance),
                expected: "running".into(),
                observed: self.ec2_evidence(seen),
                refusal: None,
            });
        }
        None
    }

    /// The event for a member whose described type differs from its recorded one.
    pub(super) fn type_change(&self, member: &PlannedMember, seen: &InstanceSeen) -> ForeignChangeSeen {
        ForeignChangeSeen {
            node: member.node.clone(),
            attempt: 1,
            what: reason::INSTANCE_TYPE.into(),
            found: seen.instance.instance_type.to_string(),
            expected: self.state.recorded_type(member).to_string(),
            observed: self.type_evidence(seen),
            refusal: None,
        }
    }

    /// A voter other than `next` whose instance was stopped externally.
    pub(super) fn externally_stopped_voter(&self, next: Option<&NodeName>) -> Option<StoppedVoter<'a>> {
        for member in &self.cluster.plan.members {
            if Some(&member.node) == next || !self.cluster.is_voter(&member.node) {
                continue;
            }
            let Some(seen) = self.observed.instances.get(&member.instance) else { continue };

            let is_stopped = matches!(seen.instance.state, InstanceState::Stopping | InstanceState::Stopped);
            if is_stopped && is_state_confirmed(seen) {
                let found =
                    format!("{} is not running: {} is {}", member.node, member.instance, attributed(&seen.instance));
                return Some(StoppedVoter { member, found });
            }
        }
        None
    }

    /// Parks the update until an operator starts an instance that was stopped externally. The update never starts it.
    pub(super) fn park_until_started(&self, stopped: StoppedVoter<'_>) -> Proposal {
        let StoppedVoter { member, found } = stopped;
        let start = format!("start it: `aws ec2 start-instances --instance-ids {}`", member.instance);
        self.parked(Code::OTHER_INSTANCE_OFF, found, &format!("{start}; the update then continues automatically"))
    }
}

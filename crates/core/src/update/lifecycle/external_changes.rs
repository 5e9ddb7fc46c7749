//! External changes to an instance. They are never reverted: the current node is finished in its present state, the
//! update pauses, and an alert is sent.

use super::super::event::*;
use super::super::limits::SETTLE_AFTER;
use super::super::observed::InstanceSeen;
use super::super::state::{ForeignChange, State};
use super::{Proposal, UpdateContext};
use crate::domain::ec2::attributed;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::update::event::Role;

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

pub(super) fn is_off(state: InstanceState) -> bool {
    matches!(
        state,
        InstanceState::Stopping | InstanceState::Stopped | InstanceState::ShuttingDown | InstanceState::Terminated
    )
}

/// Whether this instance was stopped externally, and that stop has not been recorded yet. This applies only to an
/// instance that is known to have run: at planning time, or after its update. A terminated instance is excluded,
/// because a termination fails the update instead of pausing it. So is a replica, which has a gate of its own.
pub(super) fn is_unrecorded_external_stop(state: &State, member: &PlannedMember, seen: &InstanceSeen) -> bool {
    let ran = state.results.contains_key(&member.node) || member.instance_state == Some(InstanceState::Running);
    ran && member.role != Role::ReadOnlyReplica
        && is_off(seen.instance.state)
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
        let seen = |m: &PlannedMember| self.observed.instances.get(&m.instance);
        let off = member.filter(|m| seen(m).is_some_and(|seen| is_off(seen.instance.state)));
        let advice = match (what.as_str(), off) {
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
                let had = member.and_then(|m| m.version.as_deref()).unwrap_or("an older version");
                return format!(
                    "{node} rejoined with server version {found} instead of {had}; to keep {found}, install it on the \
                     other nodes and resume; otherwise reinstall {had} on {node} first"
                );
            }
            _ => String::new(),
        };
        format!("{node}: {}{advice}", describe_change(what, found))
    }

    /// How to give a finished node its target type again, which this update will not do.
    fn restore_advice(&self, member: &PlannedMember, found: &str) -> Option<String> {
        let (id, target, apply) =
            (self.observed.update, &member.new_type, self.spec.apply_command(self.state.request.as_ref()?));
        (self.expects_target_type(member) && target.as_str() != found)
            .then(|| format!("; resuming accepts that; to restore {target} instead: `{apply} --supersede {id}`"))
    }

    /// Whether the description is too late to show the state from before this update's last change.
    pub(super) fn is_settled(&self, seen: &InstanceSeen) -> bool {
        self.state.last_seen.is_some_and(|last| seen.at.since(last.max(seen.state_since)) >= SETTLE_AFTER)
    }

    /// Evidence for an external change of the instance type.
    pub(super) fn type_evidence(&self, seen: &InstanceSeen) -> Vec<Evidence> {
        let unnamed = cloudtrail_hint("changed the type: look for ModifyInstanceAttribute");
        self.ec2_evidence(seen).into_iter().chain([unnamed]).collect()
    }

    /// Detects an external change to an instance while no node is selected. Reports only changes that are certain,
    /// because EC2 can still return the state from before this update's last change.
    pub(super) fn changed_between_nodes(&self) -> Option<Event> {
        let (state, request) = (self.state, self.state.request.as_ref()?);
        self.cluster.plan.members.iter().find_map(|m| {
            let seen = self.observed.instances.get(&m.instance)?;
            let (found, had, settled) = (&seen.instance.instance_type, state.recorded_type(m), self.is_settled(seen));
            let tried = request.fallback_types.iter().flatten().filter(|_| state.order.contains(&m.node));
            let mut ours = [&m.old_type, &m.new_type].into_iter().chain(tried);
            let (what, found, expected, observed) = if found != had && (settled || !ours.any(|t| t == found)) {
                (reason::INSTANCE_TYPE, found.to_string(), had.to_string(), self.type_evidence(seen))
            } else if settled && is_unrecorded_external_stop(state, m, seen) {
                (reason::INSTANCE_STOPPED, attributed(&seen.instance), "running".into(), self.ec2_evidence(seen))
            } else {
                return None;
            };
            let (node, what) = (m.node.clone(), what.into());
            Some(ForeignChangeSeen { node, attempt: 1, what, found, expected, observed }.into())
        })
    }

    /// A voter other than `next` whose instance was stopped externally, with a description of its state.
    pub(super) fn externally_stopped_voter(&self, next: Option<&NodeName>) -> Option<(&'a PlannedMember, String)> {
        let mut others =
            self.cluster.plan.members.iter().filter(|m| Some(&m.node) != next && self.cluster.is_voter(&m.node));
        others.find_map(|m| {
            let seen = self.observed.instances.get(&m.instance).filter(|seen| seen.times >= 2)?;
            let off = matches!(seen.instance.state, InstanceState::Stopping | InstanceState::Stopped);
            off.then(|| (m, format!("{} is not running: {} is {}", m.node, m.instance, attributed(&seen.instance))))
        })
    }

    /// Parks the update until an operator starts an instance that was stopped externally. The update never starts it.
    pub(super) fn park_until_started(&self, member: &PlannedMember, found: String) -> Proposal {
        let start = format!("start it: `aws ec2 start-instances --instance-ids {}`", member.instance);
        self.parked(Code::OTHER_INSTANCE_OFF, found, &format!("{start}; the update then continues automatically"))
    }
}

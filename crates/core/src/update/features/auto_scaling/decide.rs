//! What the decisions about groups share: the polls, and the calls with their outcomes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::fold::{GroupCall, GroupState};
use crate::domain::auto_scaling::{Group, GroupAccess, ProcessNames};
use crate::domain::ec2::in_its_words;
use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::event::{Event, GateName, GroupResumed, GroupSuspended, Outcome, PlannedMember};
use crate::lifecycle::action::CallOutcome;
use crate::lifecycle::limits::{EC2_CALL_TIMEOUT, START_RETRY_MAX, TAKE_OVER_QUIET};
use crate::update::decide::DecisionContext;
use crate::update::decide::gates::Gates;
use crate::update::decide::intent::EffectStatus;
use crate::update::{Decision, EffectReport, Execution, GroupPoll, SideEffect};

/// The polling interval. It bounds how long a lifted suspension goes unnoticed while a node is down.
pub(super) const POLL_EVERY: Duration = Duration::from_secs(2);
/// The polling interval while the update is parked or paused with every node in service, which may last for days.
const IDLE_POLL_EVERY: Duration = Duration::from_secs(10);
/// A read is stale after this time, which allows for one lost poll at the idle rate.
const READ_MAX_AGE: Duration = Duration::from_secs(20);
/// The longest time that a group takes to report a change. It usually does so at once.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);
/// The backoff after the first failed call. It doubles with each further failure.
const FIRST_BACKOFF: Duration = Duration::from_secs(2);

impl DecisionContext<'_> {
    /// The group of a node's instance, if this update must protect the node from that group. Once the update's stream
    /// names any group, every worker must protect the nodes, even a worker whose configuration refuses members of
    /// groups.
    pub(super) fn group_of(&self, node: &NodeName) -> Option<&str> {
        let is_allowed = self.observed.policy.group_access != GroupAccess::Refuse;
        if !is_allowed && self.update.groups.by_name.is_empty() {
            return None;
        }
        self.reported_group(self.state.member(node)?)
    }

    /// The group that EC2 reports for a member's instance.
    pub(super) fn reported_group(&self, member: &PlannedMember) -> Option<&str> {
        let seen = self.observed.instances.get(&member.instance)?;
        seen.instance.auto_scaling_group.as_deref()
    }

    /// The earliest moment from which a read of the group counts. A read must be recent, and must not be older than the
    /// group's latest event.
    pub(super) fn read_horizon(&self, name: &str) -> Moment {
        let changed_at = self.update.groups.by_name.get(name).map(|group| group.changed_at);
        self.now.before(READ_MAX_AGE).max(changed_at.unwrap_or_default())
    }

    pub(super) fn current_description(&self, name: &str) -> Option<&Group> {
        self.signals.groups.described_since(name, self.read_horizon(name))
    }

    /// The groups to poll in the background.
    pub(in crate::update) fn group_poll(&self, gates: &Gates<'_>) -> Option<GroupPoll> {
        let node = match &self.state.current {
            Some(current) => Some(&current.node),
            None if gates.reached(GateName::GroupSuspension) => gates.node,
            None => None,
        };

        let mut groups: BTreeSet<String> = self.update.groups.by_name.keys().cloned().collect();
        if let Some(node) = node {
            groups.extend(self.groups_of_other_voters(node).map(str::to_owned));
            if let Some(name) = self.group_of(node) {
                groups.insert(name.to_owned());
            }
        }
        if groups.is_empty() {
            return None;
        }

        Some(GroupPoll {
            groups,
            every: self.group_poll_interval(),
            with_health: self.ends_the_update(),
            permits: self.suspension_permits(),
        })
    }

    fn group_poll_interval(&self) -> Duration {
        let is_node_out = self.state.current.as_ref().is_some_and(|current| current.step.out_of_service());
        let has_outage = self.update.outages().iter().any(|outage| outage.until.is_none());
        let is_changing = self.update.groups.by_name.values().any(|group| group.open.is_some());
        if is_node_out || has_outage || is_changing {
            return POLL_EVERY;
        }

        // A superseded update does not wait for health results that have become too old.
        if self.update.successor.is_some() {
            return POLL_EVERY;
        }

        if self.state.parked.is_some() || self.state.stands_still() { IDLE_POLL_EVERY } else { POLL_EVERY }
    }

    /// The call whose intent was just recorded.
    pub(in crate::update) fn due_group_call(&self) -> Option<Execution> {
        self.update.groups.by_name.iter().find_map(|(name, state)| {
            let call = state.open.as_ref()?;
            let node = state.nodes.first()?;
            self.if_due(call.intent, node, || {
                let group = name.clone();
                let processes = ProcessNames::new(&call.processes)?;
                if call.suspends {
                    Some(SideEffect::SuspendGroup { group, processes })
                } else {
                    Some(SideEffect::ResumeGroup { group, processes })
                }
            })
        })
    }

    /// The step that a group needs now, whatever the node lifecycle is doing. `None` while the store is unavailable,
    /// because a failing append takes seconds and would delay the start of a stopped node.
    pub(in crate::update) fn group_step(&self) -> Option<Decision> {
        if self.observed.store.away_since.is_some() {
            return None;
        }
        if let Some(record) = self.record_recovery_suspension() {
            return Some(record);
        }

        for (name, state) in &self.update.groups.by_name {
            let step = match &state.open {
                Some(call) => self.call_outcome(name, call).map(Decision::record),
                None => self.lifted_suspension(name, state),
            };
            if step.is_some() {
                return step;
            }
        }
        self.suspend_again()
    }

    /// The event that records a call's outcome. The outcome is known once the call is refused, once the group reports
    /// the call's effect, or once the call can no longer take effect.
    fn call_outcome(&self, name: &str, call: &GroupCall) -> Option<Event> {
        let event =
            |outcome, processes, reason: Option<&str>| Some(outcome_event(name, call, outcome, processes, reason));
        let (settled, was_accepted) = match self.effect_status(call.intent) {
            EffectStatus::Unacknowledged | EffectStatus::Due(_) | EffectStatus::Running => return None,
            EffectStatus::Expired => return event(Outcome::NotStarted, vec![], Some("the call was not made in time")),
            EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Refused { code, message, .. })) => {
                return event(Outcome::Failed, vec![], Some(&in_its_words(code, message)));
            }
            EffectStatus::Finished(at, EffectReport::Call(CallOutcome::Accepted { .. })) => (at, true),
            EffectStatus::Finished(at, _) => (at.after(EC2_CALL_TIMEOUT), false),
            EffectStatus::OtherProcess => (call.intent.seen.after(TAKE_OVER_QUIET), false),
        };

        let group = self.signals.groups.described_since(name, call.intent.seen)?;
        let took_effect = |process: &&String| group.suspended.contains(*process) == call.suspends;
        let changed: Vec<String> = call.processes.iter().filter(took_effect).cloned().collect();
        if changed == call.processes {
            return event(Outcome::Succeeded, changed, None);
        }

        // A member that is down cannot wait for a suspension that may already have been lifted again.
        let is_urgent = call.suspends && was_accepted && self.update.node_is_out_of_service();
        let reported_by = if is_urgent { settled } else { settled.after(REPORTED_WITHIN) };
        self.signals.groups.described_since(name, reported_by)?;

        // If AWS accepted the call, record all requested processes as suspended by this update, even if the group does
        // not report them yet. Otherwise they could later be mistaken for the owner's suspension, and would never be
        // resumed.
        let processes = if was_accepted && call.suspends { call.processes.clone() } else { changed };
        event(Outcome::Unknown, processes, Some("the group does not report the change"))
    }

    /// Whether the backoff after a failed call has passed.
    pub(super) fn may_call(&self, group: &GroupState) -> bool {
        let Some((failures, _)) = &group.failures else { return true };
        let backoff = FIRST_BACKOFF.saturating_mul(2_u32.saturating_pow(failures - 1)).min(START_RETRY_MAX);
        self.now.since(group.changed_at) >= backoff
    }
}

fn outcome_event(
    name: &str,
    call: &GroupCall,
    outcome: Outcome,
    processes: Vec<String>,
    reason: Option<&str>,
) -> Event {
    let group = name.to_owned();
    let reason = reason.map(str::to_owned);
    if call.suspends {
        GroupSuspended { group, outcome, processes, reason }.into()
    } else {
        GroupResumed { group, outcome, processes, reason }.into()
    }
}

//! The priority that favours a voter in a canary's election, and its restoration. One voter's is changed at a time.

use std::time::Duration;

use super::fold::PriorityChange;
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::{ElectionPriorityRequested, ElectionPriorityRestored};
use crate::lifecycle::limits::{PERSON_AFTER, PRIORITY_TIMEOUT, PRIORITY_TRIES_MAX};
use crate::update::decide::DecisionContext;
use crate::update::decide::intent::EffectStatus;
use crate::update::{Decision, Execution, SideEffect};

/// The backoff between restorations once the update is parked for them.
const PARKED_BACKOFF: Duration = Duration::from_mins(1);

/// How far the restoration of a priority has come.
enum Restoration {
    /// A call, a backoff or the node's response is awaited.
    Pending,
    /// This priority is to be requested now.
    Due(i32),
    Done,
    /// The attempts or the time have run out.
    Failed,
    /// The update continues without it.
    Skipped,
}

impl DecisionContext<'_> {
    pub(super) fn due_priority_call(&self) -> Option<Execution> {
        let PriorityChange { node, intent, priority, .. } = self.update.canary.priority.as_ref()?;
        self.if_due(*intent, node, || {
            Some(SideEffect::SetPriority(self.state.member(node)?.address.clone(), *priority))
        })
    }

    /// Whether a changed priority must be restored before the update parks. No node is out of service meanwhile.
    pub(in crate::update) fn must_restore_priority(&self) -> bool {
        self.update.canary.priority.is_some() && self.state.parked.is_none() && self.state.current.is_none()
    }

    /// When the latest call for this change returned, or can no longer be made. `None` until then.
    fn priority_call_ended(&self, change: &PriorityChange) -> Option<Moment> {
        match self.effect_status(change.intent) {
            EffectStatus::Unacknowledged | EffectStatus::Due(_) | EffectStatus::Running => None,
            EffectStatus::Finished(at, _) => Some(at),
            EffectStatus::Expired => Some(change.intent.seen),
            EffectStatus::OtherProcess if self.took_over_recently() => None,
            EffectStatus::OtherProcess => Some(change.intent.seen),
        }
    }

    /// The next step towards a priority above every other voter's, or below. Returns `None` if the election can start.
    /// The change is requested once for each election. If it fails, the wanted voter is only less likely to win.
    pub(super) fn priority_for_election(&self, node: &NodeName, is_to_win: bool) -> Option<Decision> {
        let current = self.own_entry(node)?.priority;
        let others = self.responding_voters().filter(|(voter, _)| voter.node != *node).map(|(_, entry)| entry.priority);
        let wanted = if is_to_win { others.max()?.saturating_add(1) } else { others.min()?.saturating_sub(1) };
        let suffices = |priority: i32| if is_to_win { priority >= wanted } else { priority <= wanted };
        let request =
            |original| Decision::record(ElectionPriorityRequested { node: node.clone(), priority: wanted, original });

        let Some(change) = &self.update.canary.priority else {
            return if suffices(current) { None } else { Some(request(current)) };
        };
        if change.node != *node || change.restorations > 0 || suffices(change.original) {
            return self.restore_priority();
        }
        if self.priority_call_ended(change).is_none() {
            let detail = format!("setting the priority of {node} to {}", change.priority);
            return Some(self.wait(Some(node), Code::CANARY, detail));
        }

        let is_for_this_election =
            self.update.canary.last_election.is_none_or(|last| last.revision < change.intent.revision);
        let is_set = change.priority == wanted && (is_for_this_election || current == wanted);
        if is_set { None } else { Some(request(change.original)) }
    }

    /// The next step towards the original priority, or `None` if no priority is changed or it blocks nothing.
    pub(super) fn restore_priority(&self) -> Option<Decision> {
        let change = self.update.canary.priority.as_ref()?;
        let PriorityChange { node, original, .. } = change;
        let step = match self.restoration(change) {
            Restoration::Skipped => return None,
            Restoration::Pending => {
                self.wait(Some(node), Code::CANARY, format!("restoring the priority of {node} to {original}"))
            }
            Restoration::Due(priority) => {
                Decision::record(ElectionPriorityRequested { node: node.clone(), priority, original: priority })
            }
            Restoration::Done => Decision::record(ElectionPriorityRestored { node: node.clone(), priority: *original }),
            Restoration::Failed => {
                let found = format!("the priority of {node} could not be restored to {original}");
                let remedy = format!(
                    "check that {node} responds, and that the worker's user is in $ops; or set it as an admin: POST \
                     /admin/node/priority/{original}; the update then continues automatically"
                );
                self.park(None, Code::PRIORITY_NOT_RESTORED, found, remedy)
            }
        };
        Some(step)
    }

    fn restoration(&self, change: &PriorityChange) -> Restoration {
        let node = &change.node;
        let Some(call_ended) = self.priority_call_ended(change) else { return Restoration::Pending };
        if self.took_over_recently() {
            return Restoration::Pending;
        }

        // A priority is held in memory, so it ends with the process.
        let Some(member) = self.state.member(node) else { return Restoration::Skipped };
        let reported = self.own_entry(node).map(|entry| entry.priority);
        if reported.is_none() && self.is_seen_off_after(&member.instance, call_ended) {
            return Restoration::Done;
        }

        // A node that stays unresponsive blocks neither the end of the update nor a rollback, which may repair it.
        let is_unwanted = self.is_cancelled_or_rolling_back() || self.state.failure.is_some();
        if is_unwanted && self.lifecycle_context().is_none_or(|lifecycle| lifecycle.is_priority_unrestorable(node)) {
            return Restoration::Skipped;
        }

        let is_confirmed = reported.is_some() && self.has_refreshed_after_call(node, call_ended);
        if change.restorations > 0 && is_confirmed && reported == Some(change.original) {
            return Restoration::Done;
        }

        let is_parked = self.is_parked(None, Code::PRIORITY_NOT_RESTORED);
        let backoff = if is_parked { PARKED_BACKOFF } else { PRIORITY_TIMEOUT };
        let waited = self.now.since(call_ended);
        let is_due = change.restorations == 0 || (is_confirmed && waited >= backoff);
        let has_attempts = is_parked || change.restorations < PRIORITY_TRIES_MAX;
        if let Some(reported) = reported
            && is_due
            && has_attempts
        {
            // A value that the update did not request was set by an operator or by a restart, and is kept.
            let priority = if change.requested.contains(&reported) { change.original } else { reported };
            return Restoration::Due(priority);
        }

        let is_out_of_attempts = reported.is_some() && is_due;
        if !is_out_of_attempts && waited <= PERSON_AFTER {
            return Restoration::Pending;
        }
        if is_unwanted
            && self.lifecycle_context().is_some_and(|lifecycle| lifecycle.cluster.verdict(node).is_unresponsive())
        {
            return Restoration::Pending;
        }
        Restoration::Failed
    }

    /// Whether EC2 has described the instance as stopped or terminated after `moment`.
    fn is_seen_off_after(&self, instance: &InstanceId, moment: Moment) -> bool {
        let Some(seen) = self.observed.instances.get(instance) else { return false };
        seen.at > moment && matches!(seen.instance.state, InstanceState::Stopped | InstanceState::Terminated)
    }

    /// Whether the node has refreshed its own entry since a call that ended at `call_ended`.
    fn has_refreshed_after_call(&self, node: &NodeName, call_ended: Moment) -> bool {
        let Some(track) = self.observed.watch.node(node) else { return false };
        // The first refresh after the call may have been made before it.
        track.refreshes.iter().filter(|refresh| refresh.at > call_ended).count() >= 2
    }
}

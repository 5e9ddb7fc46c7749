//! The priority that favours a voter in a canary's election, and its restoration. One voter's is changed at a time.

use std::time::Duration;

use super::fold::PriorityChange;
use crate::aggregate::decide::DecisionContext;
use crate::aggregate::decide::intent::EffectStatus;
use crate::aggregate::{Decision, ElectionPriorityRequested, ElectionPriorityRestored, Execution, SideEffect};
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::update::limits::{PERSON_AFTER, PRIORITY_TIMEOUT, PRIORITY_TRIES_MAX};

/// The backoff between restorations once the update is parked for them.
const PARKED_BACKOFF: Duration = Duration::from_secs(60);

impl DecisionContext<'_> {
    pub(super) fn due_priority_call(&self) -> Option<Execution> {
        let PriorityChange { node, intent, priority, .. } = self.update.canary.priority.as_ref()?;
        self.if_due(*intent, node, || {
            Some(SideEffect::SetPriority(self.state.member(node)?.address.clone(), *priority))
        })
    }

    /// Whether a changed priority must be restored before the update parks. No node is out of service meanwhile.
    pub(in crate::aggregate) fn must_restore_priority(&self) -> bool {
        self.update.canary.priority.is_some() && self.state.parked.is_none() && self.state.in_hand.is_none()
    }

    /// When the latest call for this change returned, or can no longer be made. `None` until then.
    fn priority_call_ended(&self, change: &PriorityChange) -> Option<Moment> {
        match self.effect_status(change.intent) {
            EffectStatus::Unacknowledged | EffectStatus::Due(_) | EffectStatus::Running => None,
            EffectStatus::Finished(at, _) => Some(at),
            EffectStatus::Expired => Some(change.intent.seen),
            EffectStatus::OtherProcess => (!self.took_over_recently()).then_some(change.intent.seen),
        }
    }

    /// The next step towards a priority above every other voter's, or below. Returns `None` if the election can start.
    /// The change is requested once for each election. If it fails, the wanted voter is only less likely to win.
    pub(super) fn priority_for_election(&self, node: &NodeName, is_to_win: bool) -> Option<Decision> {
        let own = self.own_entry(node)?.priority;
        let others = self.responding_voters().filter(|(voter, _)| voter.node != *node).map(|(_, own)| own.priority);
        let wanted = if is_to_win { others.max()?.saturating_add(1) } else { others.min()?.saturating_sub(1) };
        let suffices = |priority: i32| if is_to_win { priority >= wanted } else { priority <= wanted };
        let request = |original| ElectionPriorityRequested { node: node.clone(), priority: wanted, original };
        let Some(change) = &self.update.canary.priority else {
            return (!suffices(own)).then(|| Decision::record(request(own)));
        };
        if change.node != *node || change.restorations > 0 || suffices(change.original) {
            return self.restore_priority();
        }
        if self.priority_call_ended(change).is_none() {
            return Some(self.wait(
                Some(node),
                Code::CANARY,
                format!("setting the priority of {node} to {}", change.priority),
            ));
        }
        let is_new = self.update.canary.last_election.is_none_or(|last| last.revision < change.intent.revision);
        let is_set = change.priority == wanted && (is_new || own == wanted);
        (!is_set).then(|| Decision::record(request(change.original)))
    }

    /// The next step towards the original priority, or `None` if no priority is changed. A node that stays unresponsive
    /// blocks neither the end of the update nor a rollback, which may repair it.
    pub(super) fn restore_priority(&self) -> Option<Decision> {
        let change @ PriorityChange { node, original, .. } = self.update.canary.priority.as_ref()?;
        let restored = || Some(Decision::record(ElectionPriorityRestored { node: node.clone(), priority: *original }));
        let detail = || format!("restoring the priority of {node} to {original}");
        let Some(ended) = self.priority_call_ended(change).filter(|_| !self.took_over_recently()) else {
            return Some(self.wait(Some(node), Code::CANARY, detail()));
        };
        // A priority is held in memory, so it ends with the process.
        let described = self.observed.instances.get(&self.state.member(node)?.instance).filter(|seen| seen.at > ended);
        let is_off = |state| [InstanceState::Stopped, InstanceState::Terminated].contains(&state);
        let own = self.own_entry(node);
        if own.is_none() && described.is_some_and(|seen| is_off(seen.instance.state)) {
            return restored();
        }
        let is_unwanted = self.is_cancelled_or_rolling_back() || self.state.failure.is_some();
        if is_unwanted && self.lifecycle()?.is_priority_unrestorable(node) {
            return None;
        }
        // The first refresh after the call may have been made before it.
        let refreshes = self.observed.watch.node(node).into_iter().flat_map(|track| &track.refreshes);
        let confirmed = own.filter(|_| refreshes.filter(|refresh| refresh.at > ended).count() >= 2);
        if change.restorations > 0 && confirmed.is_some_and(|own| own.priority == *original) {
            return restored();
        }
        let is_parked = self.is_parked(None, Code::PRIORITY_NOT_RESTORED);
        let backoff = if is_parked { PARKED_BACKOFF } else { PRIORITY_TIMEOUT };
        let is_due = change.restorations == 0 || confirmed.is_some() && self.now.since(ended) >= backoff;
        if let Some(own) = own
            && is_due
            && (is_parked || change.restorations < PRIORITY_TRIES_MAX)
        {
            // Any other value was set by an operator or by a restart, and is kept.
            let priority = Some(own.priority).filter(|own| !change.requested.contains(own)).unwrap_or(*original);
            return Some(Decision::record(ElectionPriorityRequested {
                node: node.clone(),
                priority,
                original: priority,
            }));
        }
        let is_overdue = is_due && own.is_some() || self.now.since(ended) > PERSON_AFTER;
        if !is_overdue || is_unwanted && self.lifecycle()?.cluster.verdict(node).is_unresponsive() {
            return Some(self.wait(Some(node), Code::CANARY, detail()));
        }
        let remedy = format!(
            "check that {node} responds, and that the worker's user is in $ops; or set it as an admin: POST \
             /admin/node/priority/{original}; the update then continues automatically"
        );
        Some(self.park(
            None,
            Code::PRIORITY_NOT_RESTORED,
            format!("the priority of {node} could not be restored to {original}"),
            remedy,
        ))
    }
}

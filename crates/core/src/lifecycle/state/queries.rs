//! Values derived from the state of an update.

use std::collections::BTreeSet;

use super::{AwaitedApproval, State, Step};
use crate::domain::ids::{InstanceType, NodeName, Revision};
use crate::domain::instance::FenceValue;
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::event::*;

/// The lease holder whose start of the current node EC2 refused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefusedHolder {
    Present,
    Earlier,
}

impl State {
    /// The expected revision of the next append.
    pub fn last_revision(&self) -> Option<Revision> {
        self.last.map(|(revision, _)| revision)
    }

    /// Whether the stream has its first event, and neither a lease holder nor an end.
    pub fn awaits_worker(&self) -> bool {
        self.last.is_some() && !self.is_truncated && self.holder.is_none() && self.end.is_none()
    }

    pub fn member(&self, node: &NodeName) -> Option<&PlannedMember> {
        self.plan.as_ref().and_then(|p| p.members.iter().find(|m| &m.node == node))
    }

    /// The member's last recorded instance type.
    pub fn recorded_type<'a>(&'a self, member: &'a PlannedMember) -> &'a InstanceType {
        self.types.get(&member.node).unwrap_or(&member.old_type)
    }

    /// Whether the node is updated, or had its target type already. Only a rollback selects it again.
    pub fn is_finished(&self, node: &NodeName) -> bool {
        self.results
            .get(node)
            .is_some_and(|outcome| matches!(outcome.result, NodeResult::Updated | NodeResult::Skipped))
    }

    /// The pending approval, if the request asked for it. One of unverified data needs a check first.
    pub fn requested_approval(&self) -> Option<&AwaitedApproval> {
        self.awaited.as_ref().filter(|awaited| awaited.gate != Gate::DataUnknown && self.cancelled.is_none())
    }

    pub fn on_failure(&self) -> OnFailure {
        self.request.as_ref().and_then(|r| r.on_failure).unwrap_or(OnFailure::RollBackNode)
    }

    /// Whether the update is parked because EC2 does not know the current node's instance, so no process can start it.
    pub fn is_parked_for_forgotten_instance(&self) -> bool {
        self.parked.as_ref().is_some_and(|parked| parked.code == reason::INSTANCE_FORGOTTEN)
    }

    /// Whether the updated nodes are to be rolled back, at an operator's request or by the failure policy. A
    /// cancellation leaves every node as it is.
    pub fn rolls_back(&self) -> bool {
        // After a termination, the quorum cannot spare another voter for a rollback.
        let by_policy = self.failure.as_ref().is_some_and(|f| f.code != reason::INSTANCE_TERMINATED)
            && self.on_failure() == OnFailure::RollBackAll;
        let is_wanted = self.rollback.is_some() || by_policy || self.rolls_back_only_the_canary();
        self.cancelled.is_none() && !self.rollback_failed && is_wanted
    }

    /// A canary fails after its node's update has ended, so `rollBackNode` has to select that node again.
    fn rolls_back_only_the_canary(&self) -> bool {
        let has_failed = self.failure.as_ref().is_some_and(|failure| failure.code == reason::CANARY_FAILED);
        has_failed && self.on_failure() == OnFailure::RollBackNode && self.rollback.is_none()
    }

    /// Whether further nodes are selected for rollback. Once a node has lost its data or was terminated, the failure
    /// policy no longer starts a rollback, which would stop another voter. An operator can still request one.
    /// [`Self::rolls_back`] does not apply this restriction, because it must also accept histories that were written
    /// before the restriction existed.
    pub fn goes_back(&self) -> bool {
        if !self.rolls_back() {
            return false;
        }

        match &self.failure {
            Some(failure) if [reason::DATA_LOST, reason::OTHER_INSTANCE_TERMINATED].contains(&&*failure.code) => {
                // A rollback requested before the failure does not count, because the operator did not know of the
                // failure.
                self.rollback_at.is_some_and(|requested_at| requested_at > failure.revision)
            }
            Some(_) | None => true,
        }
    }

    /// The node on which a new process is attributed to this update: the current node, until it has caught up.
    pub(crate) fn restarting_node(&self) -> Option<&NodeName> {
        self.current.as_ref().filter(|current| current.caught_up.is_none()).map(|current| &current.node)
    }

    /// The lease holder for whose permissions or credentials the last start was refused, if it was refused for those.
    pub(crate) fn refused_holder(&self) -> Option<RefusedHolder> {
        let refusal = self.current.as_ref()?.refused_caller()?;
        let holder = self.holder.as_ref()?;
        Some(if refusal.seen > holder.seen { RefusedHolder::Present } else { RefusedHolder::Earlier })
    }

    /// Whether the update has failed and is on hold until an operator decides.
    pub fn held(&self) -> bool {
        self.failure.is_some()
            && self.on_failure() == OnFailure::Hold
            && self.cancelled.is_none()
            && self.rollback.is_none()
    }

    /// The revision of the park or failure that `retry` would respond to.
    pub fn retryable_revision(&self) -> Option<Revision> {
        if self.parked.is_some() && self.parked_at.is_some() {
            return self.parked_at;
        }
        if self.held() { self.failure.as_ref().map(|failure| failure.revision) } else { None }
    }

    /// The types that a rollback restores, to follow a verb: ` to m6i.large`. Empty if the plan changes no type.
    ///
    /// Every hint to roll back names them, because a rollback of an undo restores the type that the undo has removed.
    pub fn rollback_target(&self) -> String {
        let planned = self.plan.iter().flat_map(|plan| &plan.order).filter_map(|node| self.member(node));
        let resized = planned.filter(|member| member.new_type != member.old_type);
        let types = Vec::from_iter(BTreeSet::from_iter(resized.map(|member| member.old_type.as_str())));
        if types.is_empty() { String::new() } else { format!(" to {}", types.join(" and ")) }
    }

    /// Whether the update ends once it has no current node, because no other is left to update or roll back.
    pub(crate) fn has_no_node_left(&self) -> bool {
        if self.goes_back() && self.to_roll_back().next().is_some() {
            return false;
        }
        if self.held() {
            return false;
        }
        if self.failure.is_some() || self.cancelled.is_some() || self.rollback.is_some() {
            return true;
        }

        // A node that was left alone because of an external change has not been updated, and an operator must decide
        // what happens to it.
        let is_undecided = self.foreign.is_some() && self.results.values().any(|r| r.result == NodeResult::RolledBack);
        let is_paused_for_a_type =
            self.paused.is_some() && self.foreign.as_ref().is_some_and(|change| change.what == reason::INSTANCE_TYPE);
        self.remaining().next().is_none() && !is_undecided && !is_paused_for_a_type
    }

    /// Whether the update needs attention: it is parked, awaits an approval, or is paused by an external change. An
    /// update that was parked while its node was down keeps needing attention until that node has rejoined.
    pub fn needs_a_person(&self) -> bool {
        let paused = self.paused.is_some() && self.foreign.is_some();
        let awaits_approval = self.awaited.is_some() && self.cancelled.is_none();
        self.parked.is_some() || awaits_approval || paused || self.was_parked_for_its_node()
    }

    /// The pause that holds once a worker has processed the pending commands. A rollback overrides earlier pauses.
    pub fn expected_pause(&self) -> Option<UpdatePaused> {
        let mut paused = self.paused.clone();
        for pending in &self.unanswered {
            let follows_rollback = self.rollback_at.is_none_or(|rollback_at| pending.revision > rollback_at);
            match pending.command.as_deref() {
                Ok(Event::PauseRequested(pause)) if follows_rollback && pause.takes_effect(paused.as_ref()) => {
                    paused = Some(UpdatePaused { by: pause.by.clone(), why: pause.why.clone() });
                }
                Ok(Event::ResumeRequested(_)) => paused = None,
                _ => {}
            }
        }
        paused
    }

    /// Whether the update was parked after the current node was stopped, and that node has not rejoined yet. Retries in
    /// the meantime do not clear this.
    pub fn was_parked_for_its_node(&self) -> bool {
        let Some(current) = &self.current else { return false };
        let is_down = current.step.out_of_service() && current.step < Step::Rejoined && current.step != Step::Task;
        if self.end.is_some() || !is_down {
            return false;
        }

        // A node that started but did not rejoin has been stopped a second time. Its tag predates the first stop.
        let is_stopped_again = current.step < Step::Started && current.marks.contains_key(&Step::Started);
        let down_since = if is_stopped_again {
            current.fence.as_ref().and_then(|fence| FenceValue::parse(&fence.value).revision)
        } else {
            current.recovery_start
        };
        self.parked_at > down_since
    }

    /// Whether the node timeout is suspended: the update is paused, or is waiting for an approval or its maintenance
    /// window.
    pub fn stands_still(&self) -> bool {
        self.paused.is_some() || self.awaited.is_some() || self.is_delayed_by_window()
    }

    /// Whether the last recorded delay is a closed maintenance window. The window may have opened since.
    pub(crate) fn is_delayed_by_window(&self) -> bool {
        self.delayed.as_ref().is_some_and(|delay| delay.reason == reason::WINDOW_CLOSED)
    }

    /// Since when the update has been delayed, if it is.
    pub(crate) fn delayed_since(&self) -> Option<Moment> {
        if self.delayed.is_some() { self.delayed_seen } else { None }
    }

    /// The finished nodes whose type has changed, and which a rollback must restore.
    pub fn to_roll_back(&self) -> impl Iterator<Item = &NodeName> {
        let only_the_canary = self.rolls_back_only_the_canary();
        // No voter is resized after a canary that fails.
        let canary = if only_the_canary { self.last_resized_voter() } else { None };

        let changed = self.with_another_type(&[NodeResult::Updated, NodeResult::Skipped]);
        changed.filter(move |node| !only_the_canary || canary == Some(node))
    }

    /// The last selected or skipped voter whose type the plan changes.
    fn last_resized_voter(&self) -> Option<&NodeName> {
        let mut members = self.order.iter().filter_map(|node| self.member(node));
        let voter =
            members.rfind(|member| member.role != Role::ReadOnlyReplica && member.new_type != member.old_type)?;
        Some(&voter.node)
    }

    /// The nodes that were left with a changed type, including those whose rollback failed.
    pub fn left_changed(&self) -> impl Iterator<Item = &NodeName> {
        self.with_another_type(&[NodeResult::Updated, NodeResult::Skipped, NodeResult::Failed])
    }

    fn with_another_type(&self, results: &[NodeResult]) -> impl Iterator<Item = &NodeName> {
        let changed = move |m: &&PlannedMember| {
            self.results.get(&m.node).is_some_and(|r| results.contains(&r.result))
                && self.types.get(&m.node).is_some_and(|t| *t != m.old_type)
                // If the plan changes no type, as in a restart, the change was external.
                && m.new_type != m.old_type
        };
        self.plan.iter().flat_map(|p| &p.members).filter(changed).map(|m| &m.node)
    }

    /// The final type of an updated node if it differs from the plan: a fallback, or a type that an operator accepted.
    pub fn other_type(&self, node: &NodeName) -> Option<&InstanceType> {
        let outcome = self.results.get(node)?;
        if outcome.result != NodeResult::Updated {
            return None;
        }

        let final_type = self.types.get(node)?;
        let member = self.member(node)?;
        (*final_type != member.new_type).then_some(final_type)
    }

    /// The state in which a finished node was left, if its result does not imply it.
    pub fn left_in(&self, node: &NodeName) -> Option<String> {
        let outcome = self.results.get(node)?;

        let mut notes = Vec::new();
        if let Some(other_type) = self.other_type(node) {
            notes.push(format!("running as {other_type}"));
        }
        if let Some(note) = &outcome.left_in {
            notes.push(note.clone());
        }
        (!notes.is_empty()).then(|| notes.join(", "))
    }

    /// The nodes that have not been selected yet.
    pub fn remaining(&self) -> impl Iterator<Item = &NodeName> {
        let current_node = self.current.as_ref().map(|current| &current.node);
        let is_left = move |n: &&NodeName| !self.results.contains_key(*n) && current_node != Some(*n);
        // A forged plan could list a node that is not a member.
        self.plan.iter().flat_map(|p| &p.order).filter(is_left).filter(|n| self.member(n).is_some())
    }

    /// Whether a node may be selected: it has no result yet, or it is finished and must be rolled back.
    pub(super) fn may_select(&self, node: &NodeName) -> bool {
        if !self.results.contains_key(node) {
            return true;
        }

        // Broader than `to_roll_back`, because older histories also roll back nodes whose type was changed externally.
        let has_another_type = self.member(node).is_some_and(|member| *self.recorded_type(member) != member.old_type);
        self.rolls_back() && has_another_type && self.is_finished(node)
    }
}

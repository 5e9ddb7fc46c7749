//! Compares each finished node's type with EC2's description, before a resize selects a node or completes.
//!
//! For a completion, the description is at most 20 s old. A difference that lasts 30 s is recorded, and pauses the
//! update. A cancellation or rollback skips the check.

use std::time::Duration;

use super::{Proposal, UpdateContext, record_all};
use crate::domain::reason::Code;
use crate::event::{Event, Operation, PlannedMember, UpdatePaused};
use crate::lifecycle::limits::{PERSON_AFTER, SETTLE_AFTER};
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::state::ForeignChange;

/// Longer than the longest interval between two descriptions.
const DESCRIPTION_MAX_AGE: Duration = Duration::from_secs(20);

/// A finished node that EC2 reports with another type than the recorded one.
struct ChangedNode<'a> {
    member: &'a PlannedMember,
    seen: &'a InstanceSeen,
}

impl ChangedNode<'_> {
    fn misses_its_target(&self) -> bool {
        self.seen.instance.instance_type != self.member.new_type
    }
}

impl UpdateContext<'_> {
    /// The step that must precede the completion, unless every finished node has its recorded type.
    pub(super) fn check_result(&self) -> Option<Proposal> {
        let is_fresh = |seen: &InstanceSeen| self.now.since(seen.at) <= DESCRIPTION_MAX_AGE;
        for member in self.checked_members() {
            if !self.observed.instances.get(&member.instance).is_some_and(is_fresh) {
                return Some(self.await_description(member));
            }
        }
        self.check_finished_nodes()
    }

    /// Waits while EC2 reports another type for a finished node, and records a difference that lasts.
    pub(super) fn check_finished_nodes(&self) -> Option<Proposal> {
        let mut changed = Vec::new();
        for member in self.checked_members() {
            if let Some(seen) = self.observed.instances.get(&member.instance)
                && seen.instance.instance_type != *self.state.recorded_type(member)
            {
                changed.push(ChangedNode { member, seen });
            }
        }
        if changed.is_empty() {
            return None;
        }

        if let Some(unsettled) = changed.iter().find(|node| !self.is_settled(node.seen)) {
            return Some(self.await_settled_type(unsettled.member, unsettled.seen));
        }
        Some(self.record_changed_types(changed))
    }

    fn await_settled_type(&self, member: &PlannedMember, seen: &InstanceSeen) -> Proposal {
        if self.now.since(seen.at) > DESCRIPTION_MAX_AGE {
            return self.await_description(member);
        }

        let node = &member.node;
        let found = &seen.instance.instance_type;
        let expected = self.state.recorded_type(member);
        let limit = SETTLE_AFTER.as_secs();
        let detail = format!("EC2 reports {node} as {found} instead of {expected}; reading it again in {limit} s");
        self.delayed(Code::INSTANCE_TYPE, detail, vec![])
    }

    /// The finished nodes of a resize. The final event lists a member whose instance is gone as not running.
    fn checked_members(&self) -> impl Iterator<Item = &PlannedMember> {
        self.cluster
            .plan
            .members
            .iter()
            .filter(|member| self.expects_target_type(member) && !self.observed.is_gone(member))
    }

    /// Whether the member is a finished node of a resize that is no rollback.
    pub(super) fn expects_target_type(&self, member: &PlannedMember) -> bool {
        *self.operation == Operation::Resize && !self.is_rollback && self.state.is_finished(&member.node)
    }

    /// Records all changes with one pause, which names the last. A return to the target type needs no pause.
    fn record_changed_types(&self, mut changed: Vec<ChangedNode<'_>>) -> Proposal {
        changed.sort_by_key(ChangedNode::misses_its_target);
        let needs_pause = changed.last().is_some_and(ChangedNode::misses_its_target) && self.state.paused.is_none();
        let changes: Vec<_> = changed.iter().map(|node| self.type_change(node.member, node.seen)).collect();

        let mut facts: Vec<Event> = changes.iter().cloned().map(Event::from).collect();
        if needs_pause && let Some(last) = changes.last() {
            let why = self.why_paused(&ForeignChange::of(last));
            facts.push(UpdatePaused { by: None, why: Some(why) }.into());
        }
        record_all(facts)
    }

    fn await_description(&self, PlannedMember { node, instance, .. }: &PlannedMember) -> Proposal {
        let Some(trouble) = self.observed.fleet_trouble else {
            return self.wait(Code::DESCRIBING_INSTANCES, format!("reading the type of {node} again"), vec![]);
        };

        let found = format!("cannot verify the type of {node}: {}", trouble.why);
        if self.now.since(trouble.since) <= PERSON_AFTER {
            return self.delayed(Code::DESCRIBING_INSTANCES, found, vec![]);
        }

        let remedy = format!(
            "check the worker's credentials and its connection to EC2: `aws ec2 describe-instances --instance-ids \
             {instance}`; to end the update unverified instead: `esdb-rollout cancel {}`",
            self.observed.update
        );
        self.parked(Code::INSTANCE_UNSEEN, found, &remedy)
    }
}

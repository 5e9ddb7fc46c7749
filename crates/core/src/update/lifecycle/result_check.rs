//! Compares each finished node's type with EC2's description, before a resize selects a node or completes.
//!
//! For a completion, the description is at most 20 s old. A difference that lasts 30 s is recorded, and pauses the
//! update. A cancellation or rollback skips the check.

use std::time::Duration;

use super::{Proposal, UpdateContext, record_all};
use crate::domain::reason::{self, Code};
use crate::update::event::{Event, ForeignChangeSeen, PlannedMember, UpdatePaused};
use crate::update::limits::{PERSON_AFTER, SETTLE_AFTER};
use crate::update::observed::InstanceSeen;
use crate::update::spec::Operation;
use crate::update::state::ForeignChange;

/// Longer than the longest interval between two descriptions.
const DESCRIPTION_MAX_AGE: Duration = Duration::from_secs(20);

impl UpdateContext<'_> {
    /// The step that must precede the completion, unless every finished node has its recorded type.
    pub(super) fn check_result(&self) -> Option<Proposal> {
        let is_fresh = |seen: &InstanceSeen| self.now.since(seen.at) <= DESCRIPTION_MAX_AGE;
        match self.checked_members().find(|m| !self.observed.instances.get(&m.instance).is_some_and(is_fresh)) {
            Some(member) => Some(self.await_description(member)),
            None => self.check_finished_nodes(),
        }
    }

    /// Waits while EC2 reports another type for a finished node, and records a difference that lasts.
    pub(super) fn check_finished_nodes(&self) -> Option<Proposal> {
        let described = self.checked_members().filter_map(|m| Some((m, self.observed.instances.get(&m.instance)?)));
        let changed =
            Vec::from_iter(described.filter(|(m, seen)| seen.instance.instance_type != *self.state.recorded_type(m)));
        if let Some((member, seen)) = changed.iter().find(|(_, seen)| !self.is_settled(seen)) {
            if self.now.since(seen.at) > DESCRIPTION_MAX_AGE {
                return Some(self.await_description(member));
            }
            let (node, found, expected) =
                (&member.node, &seen.instance.instance_type, self.state.recorded_type(member));
            let limit = SETTLE_AFTER.as_secs();
            let detail = format!("EC2 reports {node} as {found} instead of {expected}; reading it again in {limit} s");
            return Some(self.delayed(Code::INSTANCE_TYPE, detail, vec![]));
        }
        (!changed.is_empty()).then(|| self.record_changed_types(changed))
    }

    /// The finished nodes of a resize. The final event lists a member whose instance is gone as not running.
    fn checked_members(&self) -> impl Iterator<Item = &PlannedMember> {
        self.cluster.plan.members.iter().filter(|m| self.expects_target_type(m) && !self.observed.is_gone(m))
    }

    /// Whether the member is a finished node of a resize that is no rollback.
    pub(super) fn expects_target_type(&self, member: &PlannedMember) -> bool {
        *self.operation == Operation::Resize && !self.is_rollback && self.state.is_finished(&member.node)
    }

    /// Records all changes with one pause, which names the last. A return to the target type needs no pause.
    fn record_changed_types(&self, mut changed: Vec<(&PlannedMember, &InstanceSeen)>) -> Proposal {
        let misses_its_target = |(m, seen): &(&PlannedMember, &InstanceSeen)| seen.instance.instance_type != m.new_type;
        changed.sort_by_key(misses_its_target);
        let pauses = changed.last().is_some_and(misses_its_target) && self.state.paused.is_none();
        let changes = Vec::from_iter(changed.into_iter().map(|(member, seen)| ForeignChangeSeen {
            node: member.node.clone(),
            attempt: 1,
            what: reason::INSTANCE_TYPE.into(),
            found: seen.instance.instance_type.to_string(),
            expected: self.state.recorded_type(member).to_string(),
            observed: self.type_evidence(seen),
        }));
        let why = changes.last().filter(|_| pauses).map(|change| self.why_paused(&ForeignChange::of(change)));
        let pause = why.map(|why| UpdatePaused { by: None, why: Some(why) }.into());
        record_all(changes.into_iter().map(Event::from).chain(pause))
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

//! A node that is returning to service with another type than its target, and what the update does afterwards.
//!
//! The worker records that outcome only once the node has caught up, which can take minutes.

use crate::domain::ec2::{lacks_capacity, why_no_start};
use crate::domain::ids::{InstanceType, NodeName};
use crate::event::OnFailure;
use crate::lifecycle::state::{NodeUpdate, State, Step};
use crate::text::names;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OtherType {
    pub node: NodeName,
    pub instance_type: InstanceType,
    /// Why the earlier types did not start, if any was tried.
    cause: Option<String>,
    afterwards: Afterwards,
}

/// What the update does once the node is in service.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Afterwards {
    /// The node has a fallback type.
    Continues,
    /// The update fails, and these nodes keep their new type.
    Ends(Vec<NodeName>),
    RollsBack(Vec<NodeName>),
    Holds,
}

impl OtherType {
    /// `None` during a cancellation or a rollback, where the previous type is what the operator wants.
    pub fn of(state: &State) -> Option<Self> {
        let current = state.current.as_ref()?;
        let is_abandoned = state.cancelled.is_some() || state.goes_back();
        if state.end.is_some() || is_abandoned || current.foreign_type.is_some() {
            return None;
        }

        let instance_type = type_to_return_with(current, state)?;
        let first_choice = current.return_types.first()?;
        let is_expected_type = instance_type == first_choice || *instance_type == current.wanted_type;
        if is_expected_type {
            return None;
        }

        let changed = Vec::from_iter(state.left_changed().filter(|node| **node != current.node).cloned());
        let afterwards = if *instance_type != current.old_type && state.failure.is_none() {
            Afterwards::Continues
        } else {
            match state.on_failure() {
                OnFailure::Hold => Afterwards::Holds,
                OnFailure::RollBackAll if !changed.is_empty() => Afterwards::RollsBack(changed),
                _ => Afterwards::Ends(changed),
            }
        };

        let cause = cause(current, instance_type, state);
        Some(Self { node: current.node.clone(), instance_type: instance_type.clone(), cause, afterwards })
    }

    pub fn fails_the_update(&self) -> bool {
        self.afterwards != Afterwards::Continues
    }

    /// Such as `m6i.xlarge is sold out in eu-west-1a, so esdb-4 returns as m6i.large`.
    pub fn what_happened(&self) -> String {
        let returns = format!("{} returns as {}", self.node, self.instance_type);
        match &self.cause {
            Some(cause) => format!("{cause}, so {returns}"),
            None => returns,
        }
    }

    /// Such as `once esdb-4 is in service, the update ends`.
    pub fn what_follows(&self) -> String {
        let action = match &self.afterwards {
            Afterwards::Continues => "continues".to_owned(),
            Afterwards::Ends(kept) => match kept.as_slice() {
                [] => "ends".to_owned(),
                [node] => format!("ends, and {node} keeps its new type"),
                nodes => format!("ends, and {} keep their new type", names(nodes)),
            },
            Afterwards::RollsBack(nodes) => format!("rolls back {}, and ends", names(nodes)),
            Afterwards::Holds => "waits for a retry, rollback or cancel".to_owned(),
        };
        format!("once {} is in service, the update {action}", self.node)
    }
}

/// The type that the node is being given or started with, once that is known.
fn type_to_return_with<'a>(current: &'a NodeUpdate, state: &'a State) -> Option<&'a InstanceType> {
    match current.step {
        step if step < Step::Modifying => None,
        Step::Modifying => current.intended_type.as_ref(),
        Step::StartFailed => current.failed_starts.last().map(|failed| &failed.instance_type),
        // EC2 may still report the previous type with a start that went as intended.
        _ if current.failed_starts.is_empty() && !current.started_by_recovery && current.intended_type.is_some() => {
            current.intended_type.as_ref()
        }
        _ => state.types.get(&current.node),
    }
}

/// Why the types before `returning` did not start.
fn cause(current: &NodeUpdate, returning: &InstanceType, state: &State) -> Option<String> {
    let failures = Vec::from_iter(current.failed_starts.iter().filter(|failed| failed.instance_type != *returning));
    let last = failures.last()?;
    if !failures.iter().all(|failed| lacks_capacity(&failed.code)) {
        return Some(format!("{} did not start: {}", last.instance_type, why_no_start(&last.code)));
    }

    let mut types = Vec::from_iter(failures.iter().map(|failed| failed.instance_type.as_str()));
    types.dedup();
    let verb = if types.len() == 1 { "is" } else { "are" };
    let zone = state.member(&current.node).and_then(|member| member.zone.as_ref());
    let zone = zone.map(|zone| format!(" in {zone}")).unwrap_or_default();
    Some(format!("{} {verb} sold out{zone}", types.join(" and ")))
}

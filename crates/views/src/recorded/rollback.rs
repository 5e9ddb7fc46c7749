//! How far a rollback is.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::domain::ids::{InstanceType, NodeName};
use crate::event::NodeResult;
use crate::lifecycle::state::{End, State};

/// The progress of a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Rollback {
    /// The instance types that are being restored.
    pub to: BTreeSet<InstanceType>,
    /// The number of nodes that have been rolled back.
    pub done: usize,
    /// The total number of nodes to roll back.
    pub of: usize,
    #[serde(skip)]
    pub(crate) nodes: Vec<NodeName>,
}

impl Rollback {
    /// The running or finished rollback, whether an operator requested it or the failure policy triggered it.
    pub(crate) fn of(state: &State) -> Option<Self> {
        let is_running_or_finished = match &state.end {
            Some(End::Cancelled(_) | End::Failed(_)) => state.to_roll_back().next().is_none(),
            Some(End::Completed(_) | End::Rejected(_) | End::Superseded(_)) => false,
            None => true,
        };
        if !is_running_or_finished || !state.goes_back() {
            return None;
        }

        let rolled_back = state.results.values().filter(|outcome| outcome.result == NodeResult::RolledBack);
        let done: BTreeSet<&NodeName> = rolled_back.map(|outcome| &outcome.node).collect();
        let mut all = done.clone();
        all.extend(state.to_roll_back());
        if let Some(current) = &state.current {
            all.insert(&current.node);
        }

        Some(Self {
            to: all.iter().filter_map(|node| state.member(node)).map(|member| member.old_type.clone()).collect(),
            done: done.len(),
            of: all.len(),
            nodes: all.into_iter().cloned().collect(),
        })
    }
}

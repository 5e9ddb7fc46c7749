//! Finds the nodes that have the undone type despite a rollback, which restores only what its own resize has changed.
//!
//! No event records these nodes. They are derived from the neighbouring resizes.

use std::collections::{BTreeMap, BTreeSet};

use super::{Recent, RecentUpdate, requests_type};
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::event::operation::wanted_text;
use crate::event::{OnFailure, UpdateRequested};
use crate::lifecycle::state::{End, State};

/// Nodes with the undone type, and the resize that returns them to their previous types.
#[derive(Clone, Debug, PartialEq)]
pub struct KeptNodes {
    /// The last recorded type of each.
    pub types: Vec<(NodeName, InstanceType)>,
    pub request: UpdateRequested,
}

impl RecentUpdate<'_> {
    /// The resize that this update was rolling back when it ended, which may be the update itself.
    pub fn ended_rollback_of(self) -> Option<UpdateId> {
        let state = self.state();
        if !self.is_resize() || matches!(state.end, None | Some(End::Superseded(_))) {
            return None;
        }

        let is_requested = state.rollback.is_some();
        let is_automatic =
            self.undoes().is_none() && state.rolls_back() && state.on_failure() == OnFailure::RollBackAll;
        if is_requested || is_automatic { Some(self.id) } else { self.undoes() }
    }
}

impl<'a> Recent<'a> {
    /// The nodes that a successful rollback of `resize` would not change.
    pub fn kept_by_rollback_of(self, resize: RecentUpdate<'a>) -> Option<KeptNodes> {
        let state = resize.state();
        let mut types = self.recorded_types(resize);
        for member in state.plan.iter().flat_map(|plan| &plan.members) {
            if state.end.is_none() || state.left_changed().any(|node| *node == member.node) {
                types.insert(&member.node, &member.old_type);
            }
        }
        self.kept_nodes(resize, types)
    }

    /// The nodes that an ended rollback has left, unless a later resize has decided on their types.
    pub fn kept_after(self, rollback: RecentUpdate<'a>) -> Option<KeptNodes> {
        let resize_id = rollback.ended_rollback_of()?;
        let resize = self.get(resize_id)?;
        if self.after(rollback).any(|later| later.is_resize() && later.state().plan.is_some()) {
            return None;
        }
        self.with_type_of(resize)
    }

    /// The nodes that have the new type of `resize` now.
    pub fn with_type_of(self, resize: RecentUpdate<'a>) -> Option<KeptNodes> {
        self.kept_nodes(resize, self.recorded_types(resize))
    }

    /// Each node's type according to the latest plan in the cluster of `update`.
    pub fn recorded_types(self, update: RecentUpdate<'a>) -> BTreeMap<&'a NodeName, &'a InstanceType> {
        let of_cluster = self.0.iter().rev().filter(|other| other.cluster() == update.cluster());
        let mut plans = of_cluster.filter_map(|other| Some((other.state(), other.state().plan.as_ref()?)));
        let Some((state, plan)) = plans.next() else { return BTreeMap::new() };
        plan.members.iter().map(|member| (&member.node, state.recorded_type(member))).collect()
    }

    fn kept_nodes(self, resize: RecentUpdate<'a>, types: BTreeMap<&NodeName, &InstanceType>) -> Option<KeptNodes> {
        let request = resize.state().request.as_ref()?;
        let stages = self.stages(resize, request);

        let mut kept = Vec::new();
        let mut targets = Vec::new();
        for (node, current_type) in types {
            if stages.iter().any(|stage| requests(stage, node, current_type))
                && let Some(previous) = previous_type(&stages, node)
                && previous != current_type
            {
                kept.push((node.clone(), current_type.clone()));
                targets.push((node.clone(), previous.clone()));
            }
        }

        let target = wanted_text(&targets)?;
        let request = UpdateRequested {
            spec: request.spec.inherited_by_rollback(),
            target_instance_type: Some(target),
            nodes: Some(targets.into_iter().map(|(node, _)| node).collect()),
            fallback_types: None,
            window: None,
            why: None,
            ..request.clone()
        };
        Some(KeptNodes { types: kept, request })
    }

    /// `resize`, and the earlier attempts and partial resizes with the same target, newest first. A lasting change to
    /// another type ends the search.
    fn stages(self, resize: RecentUpdate<'a>, request: &UpdateRequested) -> Vec<&'a State> {
        let mut stages = vec![resize.state()];
        for earlier in self.before(resize).filter(|earlier| earlier.undoes() == resize.undoes()) {
            let state = earlier.state();
            let mut changed = state.left_changed().filter_map(|node| state.member(node)).peekable();
            if changed.peek().is_none() {
                continue;
            }
            if changed.all(|member| request.wanted_type(&member.node).as_ref() == Some(&member.new_type)) {
                stages.push(state);
            } else if !self.is_rolled_back(earlier) {
                break;
            }
        }
        stages
    }
}

/// Whether a type is the node's target in a resize, or a fallback.
fn requests(resize: &State, node: &NodeName, instance_type: &InstanceType) -> bool {
    resize.request.as_ref().is_some_and(|request| requests_type(request, node, instance_type))
}

/// The type that a node had before the first of `stages`. If it was selected but never needed a change, the type that
/// all the others had.
fn previous_type<'a>(stages: &[&'a State], node: &NodeName) -> Option<&'a InstanceType> {
    let mut of_others = BTreeSet::new();
    let mut is_selected = false;
    for stage in stages.iter().rev() {
        for member in stage.plan.iter().flat_map(|plan| &plan.order).filter_map(|node| stage.member(node)) {
            if member.old_type == member.new_type {
                is_selected |= member.node == *node;
            } else if member.node == *node {
                return Some(&member.old_type);
            } else {
                of_others.insert(&member.old_type);
            }
        }
    }
    if is_selected && of_others.len() == 1 { of_others.pop_first() } else { None }
}

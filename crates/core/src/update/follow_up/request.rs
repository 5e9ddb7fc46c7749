//! Builds the request for a follow-up: a new update that retries or rolls back an earlier one.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::retry_reason::retry_reason;
use super::{Instruction, Recent, RecentUpdate, Refusal, is_completed, types_to_compare};
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::domain::reason::LATER_VERSION_INSTALLED;
use crate::event::operation::wanted_text;
use crate::event::{CheckWaived, Operation, ResumedNode, Spec, UpdateRequested};
use crate::lifecycle::state::State;
use crate::plan::Waiver;

/// A request that retries or undoes an earlier update. It keeps that update's operation and options, but not its
/// waivers, except as in [`kept_waivers`]. A rollback keeps no conditions either.
#[derive(Clone, Debug, PartialEq)]
pub struct FollowUp {
    pub request: UpdateRequested,
    /// A request to cancel first. It has no worker, so it cannot be superseded.
    pub withdraws: Option<UpdateId>,
    /// Whether it retries a planned request, and so voids no booking.
    pub retries_planned: bool,
    pub waivers: Vec<CheckWaived>,
}

impl FollowUp {
    /// Repeats an ended update. The plan digest and the superseded update do not carry over. A start time that has not
    /// passed does, with its limit, except to an undo.
    pub(super) fn retry<'a>(
        ended: RecentUpdate<'a>,
        recent: Recent<'a>,
        instruction: &Instruction,
        now: Timestamp,
    ) -> Result<Self, Refusal> {
        let state = ended.state();
        let spec = ended.update.spec();
        let request = state.request.as_ref().ok_or(Refusal::UnreadableRequest)?;
        if let Some(mistake) = ended.update.request_mistakes().into_iter().next() {
            return Err(Refusal::InvalidRequest(mistake));
        }
        if is_completed(ended) {
            return Err(Refusal::Completed);
        }

        let not_before = if spec.rollback_of.is_none() { request.not_before.filter(|at| *at > now) } else { None };
        let mut request =
            UpdateRequested { not_before, ..inherited(request, instruction, retry_reason(ended, recent)) };

        request.spec.only_from = spec.only_from.clone().map(|types| with_types_left(types, state));
        if not_before.is_some() {
            request.spec.start_within_seconds = spec.start_within_seconds;
        }

        let mut resumes = request.resumes.take().unwrap_or_default();
        // An update that was rejected for these types passes them on.
        if state.plan.is_some() {
            resumes.iter_mut().for_each(|resumed| resumed.left_as = None);
        }
        for (node, left_as) in types_to_compare(ended.id, &request, recent) {
            entry_of(&node, &mut resumes).left_as = Some(left_as);
        }

        // After a resize, a node's instance type shows that it is done. Other operations leave no visible trace, so the
        // request lists the finished nodes.
        if spec.operation != Operation::Resize {
            for node in state.results.keys().filter(|node| state.is_finished(node)) {
                entry_of(node, &mut resumes).done = true;
            }
            // Older requests could list fallback types for operations that never use them.
            request.fallback_types = None;
        }
        // A scavenge starts again with every node, so neither its preview nor its `apply` command may omit one.
        if !resumes.is_empty() && !matches!(spec.operation, Operation::Scavenge(_)) {
            request.resumes = Some(resumes);
        }

        Ok(Self {
            request,
            withdraws: None,
            retries_planned: ended.update.is_planned_ahead(),
            waivers: kept_waivers(ended),
        })
    }

    /// Returns the nodes of a resize to their previous types. It supersedes a resize that is unfinished.
    ///
    /// With `in_window` it is still an ordinary request, so older workers also accept it and respect the window.
    pub(super) fn undo(resize: RecentUpdate<'_>, in_window: bool, instruction: &Instruction) -> Result<Self, Refusal> {
        let state = resize.state();
        if !resize.update.spec().operation.is_reversible() {
            return Err(Refusal::Irreversible);
        }
        let original = state.request.as_ref().ok_or(Refusal::NothingChanged)?;
        if in_window && original.window.is_none() {
            return Err(Refusal::NoWindow);
        }
        let types = previous_types(state);
        let target = wanted_text(&types).ok_or(Refusal::NothingChanged)?;

        let request = UpdateRequested {
            spec: Spec { rollback_of: Some(resize.id), ..original.spec.inherited_by_rollback() },
            target_instance_type: Some(target),
            nodes: Some(types.into_iter().map(|(node, _)| node).collect()),
            fallback_types: None,
            window: if in_window { original.window.clone() } else { None },
            supersedes: state.end.is_none().then_some(resize.id),
            resumes: None,
            ..inherited(original, instruction, format!("rollback of {}", resize.id))
        };
        Ok(Self { request, withdraws: None, retries_planned: false, waivers: Vec::new() })
    }

    /// Replaces an undo that waits for its window with one that does not.
    pub(super) fn immediate(undo: RecentUpdate<'_>, instruction: &Instruction) -> Result<Self, Refusal> {
        let waiting = undo.state().request.as_ref().ok_or(Refusal::UnreadableRequest)?;
        let is_picked_up = undo.state().holder.is_some();
        let superseded = if is_picked_up { undo.id } else { waiting.supersedes.unwrap_or(undo.id) };
        let request = UpdateRequested {
            window: None,
            supersedes: Some(superseded),
            ..inherited(waiting, instruction, format!("rollback of {}", undo.original()))
        };
        Ok(Self { request, withdraws: (!is_picked_up).then_some(undo.id), retries_planned: false, waivers: Vec::new() })
    }
}

/// A deliberate downgrade that has changed a node stays allowed, or its retry would leave the cluster with two versions.
fn kept_waivers(ended: RecentUpdate<'_>) -> Vec<CheckWaived> {
    let state = ended.state();
    if !state.results.keys().any(|node| state.is_finished(node) || ended.update.changed_version(node).is_some()) {
        return Vec::new();
    }
    state.waivers.iter().filter(|waiver| waiver.check == LATER_VERSION_INSTALLED).map(Waiver::repeated).collect()
}

/// Adds the types that an update gave its nodes to those of its `onlyFrom`.
fn with_types_left(mut types: Vec<InstanceType>, ended: &State) -> Vec<InstanceType> {
    for member in ended.left_changed().filter_map(|node| ended.member(node)) {
        let left = ended.recorded_type(member);
        if !types.contains(left) {
            types.push(left.clone());
        }
    }
    types
}

/// A node's entry in `resumes`, which is added if it is missing.
fn entry_of<'a>(node: &NodeName, resumes: &'a mut Vec<ResumedNode>) -> &'a mut ResumedNode {
    match resumes.iter().position(|resumed| resumed.node == *node) {
        Some(position) => &mut resumes[position],
        None => resumes.push_mut(ResumedNode { node: node.clone(), ..ResumedNode::default() }),
    }
}

/// The nodes that an undo of `resize` selects, each with its type before the resize.
fn previous_types(resize: &State) -> Vec<(NodeName, InstanceType)> {
    let mut changed: BTreeSet<&NodeName> = resize.left_changed().collect();
    if resize.end.is_none() {
        if let Some(current) = &resize.current {
            changed.insert(&current.node);
        }
        if !changed.is_empty() {
            // More nodes may be resized before the update ends, so include them all. The undo skips unchanged nodes.
            changed.extend(resize.remaining());
        }
    }

    changed
        .into_iter()
        .filter_map(|node| resize.member(node).map(|member| (node.clone(), member.old_type.clone())))
        .collect()
}

/// The options that every follow-up keeps.
fn inherited(earlier: &UpdateRequested, instruction: &Instruction, default_reason: String) -> UpdateRequested {
    UpdateRequested {
        spec: earlier.spec.without_conditions(),
        plan_digest: None,
        not_before: None,
        supersedes: None,
        by: instruction.by.clone(),
        why: Some(instruction.why.clone().unwrap_or(default_reason)),
        ..earlier.clone()
    }
}

//! Keeps a booking, and the retry or rollback of an ended resize, from overwriting a later resize.
//!
//! A stored request may wait for days, so the worker makes this check when it plans a booking or a rollback.
//!
//! If a later history is gone, only the instances show what it did. The worker then compares their types with those that
//! the earlier resize left. No field links a retry to that resize, so its request lists them.

use std::collections::BTreeMap;

use super::{FollowUp, Recent, RecentUpdate, requests_type};
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::domain::reason::Code;
use crate::event::{Operation, Reason, UpdateRequested};
use crate::lifecycle::observed::SurveyedMember;
use crate::lifecycle::state::State;

/// The type that a resize left to each node.
pub type TypesLeft = BTreeMap<NodeName, InstanceType>;

/// Refuses `request`, a follow-up of `earlier`, if a later resize left one of its nodes with a type that `earlier`
/// neither left nor now requests. `earlier` may also be the booking that has this request. An update that `recent` lacks
/// proves nothing.
pub fn overwrite(earlier: UpdateId, request: &UpdateRequested, recent: Recent<'_>) -> Option<Reason> {
    let earlier = recent.get(earlier)?;
    let state = earlier.state();

    // Without a plan, there are no types to compare.
    if state.plan.is_none()
        && request.spec.operation == Operation::Resize
        && let Some(deleted) = recent.deleted_after(earlier)
    {
        return Some(unchecked(request, deleted.id));
    }

    if state.plan.is_none() && state.request.as_ref().is_some_and(UpdateRequested::is_booking) {
        let changes = overwritten_by_booking(earlier, request, recent)?;
        return Some(booking_refusal(format!("this would overwrite a later resize: {changes}"), request));
    }

    let later = Vec::from_iter(recent.after(earlier).filter(|update| update.is_resize()));
    let changes = overwritten(earlier.state(), request, &later);
    if changes.is_empty() {
        return None;
    }
    Some(Reason::of(
        Code::OVERWRITES_LATER_RESIZE,
        format!("this would overwrite a later resize: {}", changes.join("; ")),
        format!("the types that update {} left", earlier.id),
        remedy(&request.apply_command()),
    ))
}

/// Describes the changes that a booking would overwrite, of the resizes that were requested after it.
pub(crate) fn overwritten_by_booking(
    booked: RecentUpdate<'_>,
    request: &UpdateRequested,
    recent: Recent<'_>,
) -> Option<String> {
    let later = Vec::from_iter(recent.requested_after(booked).filter(|update| update.is_resize()));
    let changes = overwritten(booked.state(), request, &later);
    (!changes.is_empty()).then(|| changes.join("; "))
}

/// The types that `earlier` left to the nodes of its follow-up `request`, if a later history is gone.
pub fn types_to_compare(earlier: UpdateId, request: &UpdateRequested, recent: Recent<'_>) -> TypesLeft {
    let Some(earlier) = recent.get(earlier) else { return TypesLeft::new() };
    if recent.deleted_after(earlier).is_none() {
        return TypesLeft::new();
    }

    let state = earlier.state();
    let members = state.plan.iter().flat_map(|plan| &plan.members).filter(|member| resizes(request, &member.node));
    members.map(|member| (member.node.clone(), state.recorded_type(member).clone())).collect()
}

/// Refuses a follow-up if a node has a type that the earlier resize neither `left` nor now requests.
pub fn changed_since(
    left: &TypesLeft,
    request: &UpdateRequested,
    members: &BTreeMap<NodeName, SurveyedMember>,
) -> Option<Reason> {
    let mut changes = Vec::new();
    for (node, left_as) in left {
        let Some(member) = members.get(node) else { continue };
        // A replica without an instance is left out.
        if !member.instance.id.is_known() {
            continue;
        }

        let current_type = &member.instance.instance_type;
        if current_type != left_as && !requests_type(request, node, current_type) {
            changes.push(format!("{node} is {current_type}, but was left as {left_as}"));
        }
    }
    if changes.is_empty() {
        return None;
    }

    let found = format!("this may overwrite a later resize whose history was deleted: {}", changes.join("; "));
    let wanted = "the types that the earlier resize left";
    Some(Reason::of(Code::OVERWRITES_LATER_RESIZE, found, wanted, remedy(&request.apply_command())))
}

/// Refuses a resize that has waited or is retried, because the history of an update that has run since is gone.
pub fn unchecked(request: &UpdateRequested, deleted: UpdateId) -> Reason {
    booking_refusal(format!("this may overwrite update {deleted}, whose history was deleted"), request)
}

fn booking_refusal(found: String, request: &UpdateRequested) -> Reason {
    let on_purpose = UpdateRequested { why: request.why.clone(), ..request.comparable() };
    let wanted = "no other resize since the booking was requested";
    Reason::of(Code::OVERWRITES_LATER_RESIZE, found, wanted, remedy(&on_purpose.apply_command()))
}

/// Whether `other` would give a node that `request` resizes a type that `request` does not accept.
pub(crate) fn targets_differ(request: &UpdateRequested, other: &UpdateRequested) -> bool {
    // The empty name stands for the nodes that neither request names.
    let mut nodes = vec![NodeName::from("")];
    for naming in [request, other] {
        nodes.extend(naming.nodes.iter().flatten().cloned());
        nodes.extend(naming.wanted_types().into_iter().filter_map(|(node, _)| node));
    }

    let mut shared = nodes.iter().filter(|node| resizes(request, node) && resizes(other, node));
    shared.any(|node| other.wanted_type(node).is_some_and(|target| !requests_type(request, node, &target)))
}

impl FollowUp {
    /// How to make this change although it may overwrite a later resize. The command keeps the start time, which a
    /// follow-up has only if it is still to come.
    pub fn overwrite_remedy(&self) -> String {
        let command = self.request.apply_command();
        match self.request.not_before {
            Some(start) => remedy(&format!("{command} --not-before {start}")),
            None => remedy(&command),
        }
    }
}

fn remedy(command: &str) -> String {
    format!("to do it on purpose: `{command}`")
}

/// Describes what `request` would overwrite. For each node, only the latest of the `later` resizes counts.
fn overwritten(earlier: &State, request: &UpdateRequested, later: &[RecentUpdate<'_>]) -> Vec<String> {
    let mut latest = BTreeMap::new();
    for resize in later {
        let state = resize.state();
        let Some(later_request) = &state.request else { continue };
        for node in state.results.keys().filter(|node| resizes(later_request, node)) {
            latest.insert(node, resize);
        }
    }

    let mut changes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, resize) in latest.into_iter().filter(|(node, _)| resizes(request, node)) {
        let Some(current_type) = type_left(resize.state(), node) else { continue };
        // An update without a plan left the type that the node had before its next change.
        let before_next_change = || later.iter().find_map(|next| type_replaced(next.state(), node));
        let left_by_earlier = type_left(earlier, node).or_else(before_next_change).unwrap_or(current_type);
        if left_by_earlier != current_type && !requests_type(request, node, current_type) {
            changes.entry((resize.id, current_type)).or_default().push(node.as_str());
        }
    }

    changes
        .iter()
        .map(|((update, left), nodes)| format!("update {update} left {} as {left}", nodes.join(", ")))
        .collect()
}

fn resizes(request: &UpdateRequested, node: &NodeName) -> bool {
    request.selects(node) && request.wanted_type(node).is_some()
}

fn type_left<'a>(state: &'a State, node: &NodeName) -> Option<&'a InstanceType> {
    state.member(node).map(|member| state.recorded_type(member))
}

/// The type that an update found, if it left the node with another.
fn type_replaced<'a>(state: &'a State, node: &NodeName) -> Option<&'a InstanceType> {
    let member = state.member(node)?;
    (*state.recorded_type(member) != member.old_type).then_some(&member.old_type)
}

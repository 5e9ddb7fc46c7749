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
use crate::event::{Operation, Reason, ResizedNode, StoredOrder, UpdateRequested, UpdateSummary};
use crate::lifecycle::observed::SurveyedMember;
use crate::lifecycle::state::State;

/// The type that a resize left to each node.
pub type TypesLeft = BTreeMap<NodeName, InstanceType>;

/// An update as its release summarises it, so that its history need not be read.
#[derive(Clone, Debug)]
pub struct Summarised {
    pub id: UpdateId,
    /// `None` if the history is gone.
    pub summary: Option<UpdateSummary>,
}

impl RecentUpdate<'_> {
    pub fn summarised(self) -> Summarised {
        let state = self.state();
        let mut resized = Vec::new();
        for member in state.plan.iter().flat_map(|plan| &plan.members) {
            let node = &member.node;
            let to = state.recorded_type(member);
            let is_requested = state.request.as_ref().is_some_and(|request| resizes(request, node));
            if is_requested && (state.results.contains_key(node) || *to != member.old_type) {
                resized.push(ResizedNode { node: node.clone(), from: member.old_type.clone(), to: to.clone() });
            }
        }

        let summary = UpdateSummary { requested: state.request_order, resized };
        Summarised { id: self.id, summary: if self.is_deleted() { None } else { Some(summary) } }
    }
}

impl Summarised {
    pub(crate) fn is_requested_after(&self, order: StoredOrder) -> bool {
        self.summary.as_ref().is_some_and(|summary| summary.requested > order)
    }
}

/// Refuses `request`, a follow-up of `earlier`, if a later resize left one of its nodes with a type that `earlier`
/// neither left nor now requests. An update that `recent` lacks proves nothing.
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
        let later = Vec::from_iter(recent.requested_after(earlier).map(RecentUpdate::summarised));
        return overwrite_by_booking(state, request, &later);
    }

    let later = Vec::from_iter(recent.after(earlier).map(RecentUpdate::summarised));
    let changes = overwritten(state, request, later.iter())?;
    Some(Reason::of(
        Code::OVERWRITES_LATER_RESIZE,
        format!("this would overwrite a later resize: {changes}"),
        format!("the types that update {} left", earlier.id),
        remedy(&request.apply_command()),
    ))
}

/// Refuses the request of a booked resize if it would overwrite one of the updates that were `admitted` since. Nobody may
/// be watching a booking, so an update that is unknown keeps it from running.
pub fn overwrite_by_booking(booked: &State, request: &UpdateRequested, admitted: &[Summarised]) -> Option<Reason> {
    if let Some(deleted) = admitted.iter().find(|update| update.summary.is_none()) {
        return Some(unchecked(request, deleted.id));
    }
    let changes = overwritten_by_booking(booked, request, admitted)?;
    Some(booking_refusal(format!("this would overwrite a later resize: {changes}"), request))
}

/// Describes the changes that a booking would overwrite, of the resizes that were requested after it.
pub(crate) fn overwritten_by_booking(
    booked: &State,
    request: &UpdateRequested,
    admitted: &[Summarised],
) -> Option<String> {
    overwritten(booked, request, admitted.iter().filter(|update| update.is_requested_after(booked.request_order)))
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
fn unchecked(request: &UpdateRequested, deleted: UpdateId) -> Reason {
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
fn overwritten<'a>(
    earlier: &State,
    request: &UpdateRequested,
    later: impl Iterator<Item = &'a Summarised>,
) -> Option<String> {
    let mut latest = BTreeMap::new();
    let mut before_next_change = BTreeMap::new();
    for Summarised { id, summary } in later {
        for ResizedNode { node, from, to } in summary.iter().flat_map(|summary| &summary.resized) {
            latest.insert(node, (*id, to));
            if from != to {
                before_next_change.entry(node).or_insert(from);
            }
        }
    }

    let mut changes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, (update, current_type)) in latest.into_iter().filter(|(node, _)| resizes(request, node)) {
        // An update without a plan left the type that the node had before its next change.
        let planned = earlier.member(node).map(|member| earlier.recorded_type(member));
        let left_by_earlier = planned.or(before_next_change.get(node).copied()).unwrap_or(current_type);
        if left_by_earlier != current_type && !requests_type(request, node, current_type) {
            changes.entry((update, current_type)).or_default().push(node.as_str());
        }
    }
    if changes.is_empty() {
        return None;
    }

    let described =
        changes.iter().map(|((update, left), nodes)| format!("update {update} left {} as {left}", nodes.join(", ")));
    Some(Vec::from_iter(described).join("; "))
}

fn resizes(request: &UpdateRequested, node: &NodeName) -> bool {
    request.selects(node) && request.wanted_type(node).is_some()
}

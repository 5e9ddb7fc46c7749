//! Keeps the retry or rollback of an ended resize from overwriting a later resize.
//!
//! A stored rollback may wait for days, so the worker repeats this check when it plans one.
//!
//! If a later history is gone, only the instances show what it did. The worker then compares their types with those that
//! the earlier resize left. No field links a retry to that resize, so its request lists them.

use std::collections::BTreeMap;

use super::{FollowUp, Recent, RecentUpdate, requests_type};
use crate::domain::ids::{NodeName, NodeTypes, UpdateId};
use crate::domain::reason::Code;
use crate::event::{Operation, Reason, ResizedNode, UpdateRequested};
use crate::lifecycle::observed::SurveyedMember;
use crate::lifecycle::state::State;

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

    // A booking that never started has no place among the admitted updates, and planned requests do not void it.
    let changes = if state.plan.is_none() && state.request.as_ref().is_some_and(UpdateRequested::is_booking) {
        let voids_it = |later: &RecentUpdate<'_>| request.not_before.is_none() || !later.update.is_planned_ahead();
        overwritten(state, request, recent.requested_after(earlier).filter(voids_it))?
    } else {
        overwritten(state, request, recent.after(earlier))?
    };
    Some(Reason::of(
        Code::OVERWRITES_LATER_RESIZE,
        format!("this would overwrite a later resize: {changes}"),
        format!("the types that update {} left", earlier.id),
        remedy(&request.apply_command()),
    ))
}

/// The types that `earlier` left to the nodes of its follow-up `request`, if a later history is gone.
pub fn types_to_compare(earlier: UpdateId, request: &UpdateRequested, recent: Recent<'_>) -> NodeTypes {
    let Some(earlier) = recent.get(earlier) else { return NodeTypes::new() };
    if recent.deleted_after(earlier).is_none() {
        return NodeTypes::new();
    }

    let state = earlier.state();
    let members = state.plan.iter().flat_map(|plan| &plan.members).filter(|member| request.resizes(&member.node));
    members.map(|member| (member.node.clone(), state.recorded_type(member).clone())).collect()
}

/// Refuses a follow-up if a node has a type that the earlier resize neither `left` nor now requests.
pub fn changed_since(
    left: &NodeTypes,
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

/// Refuses a retry, because the history of an update that has run since is gone.
fn unchecked(request: &UpdateRequested, deleted: UpdateId) -> Reason {
    let found = format!("this may overwrite update {deleted}, whose history was deleted");
    let wanted = "no other resize since the request";
    Reason::of(Code::OVERWRITES_LATER_RESIZE, found, wanted, remedy(&request.apply_command()))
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
    later: impl Iterator<Item = RecentUpdate<'a>>,
) -> Option<String> {
    let summaries = Vec::from_iter(later.filter_map(|update| Some((update.id, update.summary()?))));
    let mut latest = BTreeMap::new();
    let mut before_next_change = BTreeMap::new();
    for (id, summary) in &summaries {
        for ResizedNode { node, from, to } in &summary.resized {
            latest.insert(node, (*id, to));
            if from != to {
                before_next_change.entry(node).or_insert(from);
            }
        }
    }

    let mut changes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, (update, current_type)) in latest.into_iter().filter(|(node, _)| request.resizes(node)) {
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

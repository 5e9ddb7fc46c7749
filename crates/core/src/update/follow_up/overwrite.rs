//! Keeps the retry or rollback of an ended resize from overwriting a later resize.
//!
//! A stored request may wait for days, so the worker repeats this check when it plans one that has `rollbackOf`.

use std::collections::BTreeMap;

use super::{FollowUp, Recent, RecentUpdate, requests_type};
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRequested};
use crate::lifecycle::state::State;

/// Refuses `request`, a follow-up of `earlier`, if a later resize left one of its nodes with a type that `earlier`
/// neither left nor now requests. An update that `recent` lacks proves nothing.
pub fn overwrite(earlier: UpdateId, request: &UpdateRequested, recent: Recent<'_>) -> Option<Reason> {
    let earlier = recent.get(earlier)?;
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
        // An update without a plan left the type that the next resize found.
        let found_next = || later.iter().find_map(|next| next.state().member(node)).map(|member| &member.old_type);
        let left_by_earlier = type_left(earlier, node).or_else(found_next);
        if left_by_earlier != Some(current_type) && !requests_type(request, node, current_type) {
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

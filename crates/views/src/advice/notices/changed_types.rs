//! The warnings about finished nodes of a resize whose type was then changed externally.

use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::reason::Code;
use crate::event::Operation;
use crate::lifecycle::state::{End, State};
use crate::text;
use crate::text::line::Text;
use crate::text::suggestion::Suggestion;
use crate::update::{Update, Warning};

pub(crate) fn warnings(id: UpdateId, update: &Update) -> Vec<Warning<Text>> {
    let state = update.state();
    if update.spec().operation != Operation::Resize || state.goes_back() {
        return Vec::new();
    }
    state.foreign_nodes.iter().filter_map(|node| warning(id, update, node)).collect()
}

fn warning(id: UpdateId, update: &Update, node: &NodeName) -> Option<Warning<Text>> {
    let state = update.state();
    let supersede = match state.end {
        None if !is_named_by_the_pause(state, node) => format!(" --supersede {id}"),
        Some(End::Completed(_)) => String::new(),
        Some(_) | None => return None,
    };

    let request = state.request.as_ref()?;
    let present = state.types.get(node)?;
    let target = &state.member(node)?.new_type;
    let is_requested = present == target || request.fallback_types.iter().flatten().any(|fallback| fallback == present);
    if !state.is_finished(node) || is_requested {
        return None;
    }

    let apply = Suggestion::apply(request, &supersede);
    let message = text!("{node} was changed to {present} outside this update; to restore {target}: `{}`", apply);
    Some(Warning::new(Code::INSTANCE_TYPE, node.clone(), message))
}

fn is_named_by_the_pause(state: &State, node: &NodeName) -> bool {
    let is_automatic = state.paused.as_ref().is_some_and(|pause| pause.by.is_none() && pause.why.is_some());
    is_automatic && state.foreign.as_ref().is_some_and(|change| change.node == *node)
}

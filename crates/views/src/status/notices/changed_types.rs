//! The warnings about finished nodes of a resize whose type was then changed externally.

use crate::aggregate::{Operation, Update, Warning};
use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::update::state::End;

pub(crate) fn warnings(id: UpdateId, update: &Update) -> impl Iterator<Item = Warning> {
    let state = update.state();
    let wants_its_types = update.spec().operation == Operation::Resize && !state.goes_back();
    let automatic_pause = state.paused.as_ref().filter(|paused| paused.by.is_none() && paused.why.is_some());
    let named_by_the_pause = automatic_pause.and(state.foreign.as_ref()).map(|change| &change.node);
    state.foreign_nodes.iter().filter(move |_| wants_its_types).filter_map(move |node| {
        let supersede = match state.end {
            None if named_by_the_pause != Some(node) => format!(" --supersede {id}"),
            Some(End::Completed(_)) => String::new(),
            Some(_) | None => return None,
        };
        let (request, has, target) = (state.request.as_ref()?, state.types.get(node)?, &state.member(node)?.new_type);
        let is_requested = has == target || request.fallback_types.iter().flatten().any(|fallback| fallback == has);
        (state.is_finished(node) && !is_requested).then(|| {
            let apply = update.spec().apply_command(request) + &supersede;
            let message = format!("{node} was changed to {has} outside this update; to restore {target}: `{apply}`");
            Warning::new(Code::INSTANCE_TYPE, node.clone(), message)
        })
    })
}

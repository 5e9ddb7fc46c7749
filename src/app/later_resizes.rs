//! Keeps the retry or rollback of an ended resize from overwriting a later resize. Neither shows a plan first.

use std::collections::BTreeMap;

use futures::StreamExt;

use crate::aggregate::Operation;
use crate::app::admissions::admissions;
use crate::app::failure::Failure;
use crate::app::tracked::{Tracked, read_many};
use crate::domain::ids::{ClusterName, InstanceType, NodeName};
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::update::event::UpdateRequested;
use crate::update::state::State;

/// Refuses `request`, a follow-up of `earlier`, if a later resize left one of its nodes with a type that `earlier`
/// neither left nor now requests.
pub(super) async fn refuse_overwrite(
    earlier: &Tracked,
    request: &UpdateRequested,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), Failure> {
    if earlier.state().end.is_none() || !is_resize(earlier) {
        return Ok(());
    }
    let found = match later_resizes(earlier, &request.cluster, log, clock).await {
        Ok(later) => match overwritten(earlier.state(), request, &later).as_slice() {
            [] => return Ok(()),
            changes => format!("this would overwrite a later resize: {}", changes.join("; ")),
        },
        Err(failure) if failure.exit() == Exit::Unreachable => return Err(failure),
        Err(failure) => format!("cannot check whether this would overwrite a later resize: {failure}"),
    };
    Err(Failure::refused(found).with_remedy(format!("to do it on purpose: `{}`", request.apply_command())))
}

fn is_resize(tracked: &Tracked) -> bool {
    tracked.history.update().spec().operation == Operation::Resize
}

/// The resizes after `earlier`, newest first.
async fn later_resizes(
    earlier: &Tracked,
    cluster: &ClusterName,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<Tracked>, Failure> {
    let admitted = admissions(log, cluster).await?.ever;
    let was_admitted = admitted.contains(&earlier.update);
    let candidates = admitted.into_iter().rev().take_while(|update| *update != earlier.update).collect();
    let (mut reads, mut later) = (std::pin::pin!(read_many(log, clock, candidates)), Vec::new());
    while let Some((_, read)) = reads.next().await {
        let tracked = read?;
        // Only its time orders a request that was never admitted.
        if !was_admitted && tracked.state().requested_at.is_some_and(|at| Some(at) <= earlier.state().requested_at) {
            break;
        }
        later.extend(Some(tracked).filter(is_resize));
    }
    Ok(later)
}

/// Describes what `request` would overwrite. For each node, only the latest of the `later` resizes counts.
fn overwritten(earlier: &State, request: &UpdateRequested, later: &[Tracked]) -> Vec<String> {
    let mut latest = BTreeMap::new();
    for tracked in later {
        let state = tracked.state();
        for node in state.results.keys().filter(|node| state.request.as_ref().is_some_and(|r| resizes(r, node))) {
            latest.entry(node).or_insert(tracked);
        }
    }
    let mut changes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, tracked) in latest.into_iter().filter(|(node, _)| resizes(request, node)) {
        // An update without a plan left the type that the next resize found.
        let found_next = || later.iter().rev().find_map(|next| Some(&next.state().member(node)?.old_type));
        let (left, target) = (type_left(earlier, node).or_else(found_next), request.wanted_type(node));
        let mut own = left.into_iter().chain(&target).chain(request.fallback_types.iter().flatten());
        if let Some(current) = type_left(tracked.state(), node).filter(|current| !own.any(|own| own == *current)) {
            changes.entry((tracked.update, current)).or_default().push(node.as_str());
        }
    }
    changes
        .iter()
        .map(|((update, left), nodes)| format!("update {update} left {} as {left}", nodes.join(", ")))
        .collect()
}

fn resizes(request: &UpdateRequested, node: &NodeName) -> bool {
    request.nodes.as_ref().is_none_or(|nodes| nodes.contains(node)) && request.wanted_type(node).is_some()
}

fn type_left<'a>(state: &'a State, node: &NodeName) -> Option<&'a InstanceType> {
    state.types.get(node).or_else(|| Some(&state.member(node)?.old_type))
}

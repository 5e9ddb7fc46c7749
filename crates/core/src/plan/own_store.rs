//! The preflight check of a small cluster that is its own event store.

use super::check::CheckInput;
use super::finding::Finding;
use crate::domain::quorum::Voters;
use crate::domain::words::count;

/// Refuses a resize that would take the event store's quorum. The type change could not be recorded, so the voter would
/// be started again with its old type.
pub(super) fn stops_the_event_store(input: &CheckInput<'_>, voters: Voters) -> Option<Finding> {
    let watch = input.observed.watch;
    let store = watch.survey_details().event_store.as_ref()?;
    let mut views = watch.nodes().filter_map(|(_, track)| track.fresh_view(input.now));
    let is_own_store = views.any(|view| view.shares_a_process_with(store));
    if !is_own_store {
        return None;
    }

    let voter = input.voting().find(|voter| {
        input.survey.members.get(&voter.node).is_some_and(|member| input.updates(&voter.node, &member.instance))
    })?;
    let found = format!(
        "the cluster has {} and is its own event store, so the type change cannot be recorded while {} is stopped",
        count(voters.0 as usize, "voter"),
        voter.node
    );
    Some(Finding::failed(found).advising(
        "at least three voters, or a separate event store",
        "name another event store with `--store esdb://HOST:2113` or in every configuration's [store], and use \
         --accept-downtime",
    ))
}

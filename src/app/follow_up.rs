//! The new update that `retry` or `rollback` requests for an earlier one. The command line and the API share it.

use std::collections::BTreeSet;

use crate::aggregate::{Operation, Spec, Update};
use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::update::event::{NodeOutcome, NodeResult, ResumedNode, UpdateRequested};
use crate::update::state::End;
use crate::update::strategy::wanted_text;
use crate::views::operation::irreversible;

/// A request that retries or undoes an earlier update. It keeps that update's operation and options.
pub(crate) struct FollowUp {
    pub request: UpdateRequested,
    pub spec: Spec,
}

impl FollowUp {
    /// Splits it into the arguments that start an update. Waivers do not carry over from the earlier update.
    pub fn into_parts(self) -> (Submission, Spec) {
        (Submission { request: self.request, waivers: Vec::new() }, self.spec)
    }
}

/// The request of an update that has ended once more, without what belonged to its moment.
pub(crate) fn retry_request(
    update: &Update,
    of: UpdateId,
    by: Option<String>,
    why: Option<String>,
) -> Result<FollowUp, Failure> {
    let (state, spec) = (update.state(), update.spec());
    let Some(request) = &state.request else {
        return Err(Failure::refused(format!(
            "the request of update {of} cannot be read; ask anew with `esdb-rollout start`"
        )));
    };
    if matches!(state.end, Some(End::Completed(_))) {
        return Err(Failure::refused(format!("update {of} has completed, so there is nothing to retry")));
    }
    let keeps_types = spec.operation != Operation::Resize;
    let mut resumes = request.resumes.clone().unwrap_or_default();
    // A type tells that a node is done, and nothing that can be seen tells of any other operation.
    let is_done = |outcome: &NodeOutcome| matches!(outcome.result, NodeResult::Updated | NodeResult::Skipped);
    for (node, _) in state.results.iter().filter(|(_, outcome)| keeps_types && is_done(outcome)) {
        match resumes.iter_mut().find(|resumed| resumed.node == *node) {
            Some(resumed) => resumed.done = true,
            None => resumes.push(ResumedNode {
                node: node.clone(),
                done: true,
                original_priority: None,
                spent_seconds: None,
            }),
        }
    }
    let request = UpdateRequested {
        plan_digest: None,
        not_before: None,
        supersedes: None,
        resumes: (!resumes.is_empty()).then_some(resumes),
        // Older ones named some, which nobody would have tried.
        fallback_types: request.fallback_types.clone().filter(|_| !keeps_types),
        by,
        why: Some(why.unwrap_or_else(|| format!("retry of {of}"))),
        ..request.clone()
    };
    Ok(FollowUp { request, spec: spec.clone() })
}

/// The types that the nodes had before an update that has ended, as a request.
pub(crate) fn rollback_request(
    update: &Update,
    of: UpdateId,
    by: Option<String>,
    why: Option<String>,
) -> Result<FollowUp, Failure> {
    rollback_request_for(update.state().left_changed().collect(), update, of, by, why)
}

fn rollback_request_for(
    changed: BTreeSet<&NodeName>,
    update: &Update,
    of: UpdateId,
    by: Option<String>,
    why: Option<String>,
) -> Result<FollowUp, Failure> {
    let (state, mut spec) = (update.state(), update.spec().clone());
    if let Some(text) = irreversibility_notice(update) {
        let cancel = if state.end.is_none() { format!(". To end it: esdb-rollout cancel {of}") } else { String::new() };
        return Err(Failure::refused(format!("update {of}: {text}{cancel}")));
    }
    spec.rolls_back = Some(of);
    let had = |node| Some((NodeName::clone(node), state.member(node)?.old_type.clone()));
    let types: Vec<(NodeName, InstanceType)> = changed.into_iter().filter_map(had).collect();
    let Some((request, old)) = state.request.as_ref().zip(wanted_text(&types)) else {
        return Err(Failure::refused(format!(
            "update {of} left every node with the type it had before, so there is nothing to roll back"
        )));
    };
    let request = UpdateRequested {
        target_instance_type: Some(old),
        nodes: Some(types.into_iter().map(|(node, _)| node).collect()),
        fallback_types: None,
        plan_digest: None,
        not_before: None,
        window: None,
        supersedes: None,
        resumes: None,
        by,
        why: Some(why.unwrap_or_else(|| format!("rollback of {of}"))),
        ..request.clone()
    };
    Ok(FollowUp { request, spec })
}

/// The same in the window of the update, which is ended first where it runs. Older workers know such a request, and keep to its window as well.
pub(crate) fn rollback_request_in_window(
    update: &Update,
    of: UpdateId,
    by: Option<String>,
    why: Option<String>,
) -> Result<FollowUp, Failure> {
    let state = update.state();
    let window = state.request.as_ref().and_then(|request| request.window.clone());
    if window.is_none() && update.spec().operation.is_reversible() {
        return Err(Failure::usage(format!("update {of} has no window; leave out --in-window, and it begins at once")));
    }
    let is_running = state.end.is_none();
    let current = state.in_hand.iter().filter(|_| is_running).map(|hand| &hand.node);
    let mut changed: BTreeSet<&NodeName> = state.left_changed().chain(current).collect();
    if is_running && !changed.is_empty() {
        // Others may have their new type by the time at which the update ends; those that do not are skipped.
        changed.extend(state.remaining());
    }
    let FollowUp { request, spec } = rollback_request_for(changed, update, of, by, why)?;
    Ok(FollowUp { request: UpdateRequested { window, supersedes: is_running.then_some(of), ..request }, spec })
}

/// Says that a rollback undoes nothing, and which nodes stay changed. `None` where the operation can be rolled back.
pub(crate) fn irreversibility_notice(update: &Update) -> Option<String> {
    let operation = Some(&update.spec().operation).filter(|operation| !operation.is_reversible())?;
    let changed: Vec<NodeName> = update.changed_nodes().cloned().collect();
    Some(format!("nothing is undone, since {}", irreversible(operation, &changed)))
}

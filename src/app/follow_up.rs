//! Builds the request for a follow-up: a new update that retries or rolls back an earlier one.

use std::collections::BTreeSet;

use crate::aggregate::{Operation, Spec, Update};
use crate::app::failure::Failure;
use crate::app::later_resizes::refuse_overwrite;
use crate::app::request::Submission;
use crate::app::tracked::Tracked;
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::ports::{Clock, EventLog};
use crate::update::event::{NodeOutcome, NodeResult, ResumedNode, UpdateRequested};
use crate::update::state::End;
use crate::update::strategy::wanted_text;
use crate::views::operation::cannot_roll_back;

/// A request that retries or undoes an earlier update. It keeps that update's operation and options.
pub(crate) struct FollowUp {
    pub request: UpdateRequested,
    pub spec: Spec,
}

impl FollowUp {
    /// Converts the request to the arguments that start an update. The earlier update's waivers do not carry over.
    ///
    /// # Errors
    /// Refuses to overwrite a resize that came after `earlier`.
    pub async fn into_parts(
        self,
        earlier: &Tracked,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<(Submission, Spec), Failure> {
        refuse_overwrite(earlier, &self.request, log, clock).await?;
        Ok((Submission { request: self.request, waivers: Vec::new() }, self.spec))
    }
}

/// Builds the request that retries an ended update. The plan digest, start time and superseded update do not carry
/// over.
pub(crate) fn retry_request(
    update: &Update,
    of: UpdateId,
    by: Option<String>,
    why: Option<String>,
) -> Result<FollowUp, Failure> {
    let (state, spec) = (update.state(), update.spec());
    let Some(request) = &state.request else {
        return Err(Failure::refused(format!("cannot read the request of update {of}"))
            .with_remedy("start a new update with `esdb-rollout start`"));
    };
    if let Some(mistake) = update.request_mistakes().into_iter().next() {
        return Err(Failure::refused(format!("the request of update {of} is invalid: {}", mistake.found))
            .with_remedy(mistake.remedy));
    }
    if matches!(state.end, Some(End::Completed(_))) {
        return Err(Failure::refused(format!("update {of} has completed, so there is nothing to retry")));
    }
    let keeps_types = spec.operation != Operation::Resize;
    let mut resumes = request.resumes.clone().unwrap_or_default();
    // After a resize, a node's instance type shows that it is done. Other operations leave no visible trace, so the
    // request lists the finished nodes.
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
    // A scavenge starts again with every node. An older worker would skip the listed ones.
    if matches!(spec.operation, Operation::Scavenge(_)) {
        resumes.clear();
    }
    let request = UpdateRequested {
        plan_digest: None,
        not_before: None,
        supersedes: None,
        resumes: (!resumes.is_empty()).then_some(resumes),
        // Older requests could list fallback types for operations that never use them.
        fallback_types: request.fallback_types.clone().filter(|_| !keeps_types),
        by,
        why: Some(why.unwrap_or_else(|| format!("retry of {of}"))),
        ..request.clone()
    };
    Ok(FollowUp { request, spec: spec.clone() })
}

/// Builds the request that returns the nodes of an ended update to their previous instance types.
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
        let refusal = Failure::refused(format!("update {of}: {text}"));
        return Err(match state.end {
            None => refusal.with_remedy(format!("to end it: `esdb-rollout cancel {of}`")),
            Some(_) => refusal,
        });
    }
    (spec.rolls_back, spec.canary) = (Some(of), None);
    let previous_type = |node| Some((NodeName::clone(node), state.member(node)?.old_type.clone()));
    let types: Vec<(NodeName, InstanceType)> = changed.into_iter().filter_map(previous_type).collect();
    let Some((request, old)) = state.request.as_ref().zip(wanted_text(&types)) else {
        return Err(Failure::refused(format!(
            "update {of} changed no node's instance type, so there is nothing to roll back"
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

/// Builds a rollback request that keeps the update's maintenance window, and supersedes the update if it is running.
///
/// This is an ordinary request, so older workers also accept it and respect the window.
pub(crate) fn rollback_request_in_window(
    update: &Update,
    of: UpdateId,
    by: Option<String>,
    why: Option<String>,
) -> Result<FollowUp, Failure> {
    let state = update.state();
    let window = state.request.as_ref().and_then(|request| request.window.clone());
    if window.is_none() && update.spec().operation.is_reversible() {
        return Err(Failure::usage(format!("update {of} has no maintenance window"))
            .with_remedy("omit --in-window to roll back immediately"));
    }
    let is_running = state.end.is_none();
    let current = state.in_hand.iter().filter(|_| is_running).map(|current| &current.node);
    let mut changed: BTreeSet<&NodeName> = state.left_changed().chain(current).collect();
    if is_running && !changed.is_empty() {
        // More nodes may be resized before the update ends, so include them all. The rollback skips unchanged nodes.
        changed.extend(state.remaining());
    }
    let FollowUp { request, spec } = rollback_request_for(changed, update, of, by, why)?;
    Ok(FollowUp { request: UpdateRequested { window, supersedes: is_running.then_some(of), ..request }, spec })
}

/// Explains that a rollback undoes nothing, and which nodes stay changed. Returns `None` for a reversible operation.
pub(crate) fn irreversibility_notice(update: &Update) -> Option<String> {
    (!update.spec().operation.is_reversible()).then(|| format!("nothing is undone, since {}", cannot_roll_back(update)))
}

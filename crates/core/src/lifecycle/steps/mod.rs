//! Decides the next step of the node lifecycle. The decision is level-triggered: it depends on the state and the
//! observations, never on what woke the worker.
//!
//! A resize takes each node through these steps:
//!
//! 1. `between_nodes.rs` lists the reasons to wait between two nodes, and `select.rs` selects the next one: read-only
//!    replicas first, then followers, and the leader last.
//! 2. While the node is in service (`in_service.rs`), the pre-stop checks run (`pre_stop_checks.rs`) and the instance
//!    is tagged (`fencing_tag.rs`). A leader's priority is lowered, and it resigns (`leadership.rs`).
//! 3. `in_service.rs` decides the stop, and `stop.rs` follows it. The type is changed, and the instance is started
//!    (`start.rs`). If that fails, the fallback types are tried, and finally the old type.
//! 4. The node responds again (`unresponsive.rs`) and catches up (`catch_up.rs`). If it does not, a cancellation or a
//!    rollback restarts it with its old type (`rollback_restart.rs`).
//! 5. The tag is removed, and the node is recorded as updated, rolled back or failed (`outcome.rs`).
//!
//! A reboot, command or scavenge replaces step 3 (`task.rs`). `external_changes.rs` handles changes made outside the
//! update.
//!
//! `calls.rs` lists the calls. The result is only a proposal (`proposal.rs`), which `update/decide/` may postpone.

mod backoff;
mod between_nodes;
mod calls;
mod canary;
mod catch_up;
mod commands;
mod context;
mod end;
mod external_changes;
mod fencing_tag;
mod forgotten;
mod in_service;
mod intent;
mod leadership;
mod outcome;
mod parking;
mod pre_stop_checks;
mod preflight;
mod proposal;
mod replaced;
mod replica;
mod request;
mod result_check;
mod rollback_restart;
mod select;
mod start;
mod stop;
mod task;
mod tls;
mod unplanned_voter;
mod unresponsive;

use std::fmt;

use super::observed::Observed;
use super::state::{State, UNANSWERED_MAX};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::*;
use crate::plan::ResolvedSpec;
use context::NodeContext;
use end::{await_descriptions_before_end, park_or_cancel_illegal_history};
use parking::park_if_delayed_too_long;
use request::before_plan;

pub use backoff::next_start_after;
pub use commands::{answer_command, expected_refusal};
pub(crate) use context::{UpdateContext, ec2_message};
pub(crate) use end::unwanted_end;
pub use external_changes::describe_change;
pub(crate) use preflight::disrupts_a_node;
pub use preflight::{held_by_checks, left_to_do};
pub use proposal::{AddedFacts, Halt, Proposal, Restarts};
pub use request::cancelled_before_plan;
pub(crate) use select::start_types;
pub use task::is_put_off;
pub use unresponsive::serves_unheard;

/// The reason for a wait, with the related measurements.
#[derive(Clone, Debug, PartialEq)]
pub struct Waiting {
    pub code: &'static str,
    pub detail: String,
    pub numbers: Vec<Number>,
    pub node: Option<NodeName>,
    pub step: String,
    /// Whether the wait is abnormal. An abnormal wait is recorded once, as `StepDelayed`.
    pub delay: bool,
    /// Whether another worker should take over, because this one cannot perform the next step.
    pub for_another: bool,
}

/// Why this worker has nothing more to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Ended,
    HeldByAnother,
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.detail)
    }
}

impl From<Waiting> for StepDelayed {
    fn from(waiting: Waiting) -> Self {
        let Waiting { node, step, code, detail, numbers, .. } = waiting;
        Self {
            node,
            step,
            reason: code.into(),
            detail,
            numbers,
            freeze_revision: None,
            unresponsive: Vec::new(),
            workloads: None,
        }
    }
}

/// Decides the next step.
pub fn propose(
    state: &State,
    spec: &ResolvedSpec,
    added: AddedFacts<'_>,
    observed: &Observed<'_>,
    now: Moment,
) -> Proposal {
    let next = next_step(state, spec, added, observed, now);
    match added.due_canary {
        Some(node) => canary::wait_for_canary(next, state, node),
        None => next,
    }
}

fn next_step(
    state: &State,
    spec: &ResolvedSpec,
    added: AddedFacts<'_>,
    observed: &Observed<'_>,
    now: Moment,
) -> Proposal {
    let Some(holder) = &state.holder else {
        return wait(state, Code::NOT_ASSIGNED, "no worker is assigned to the update", vec![]);
    };
    if holder.incarnation != observed.me {
        return Proposal::Done(Verdict::HeldByAnother);
    }

    let update = UpdateContext::of(state, spec.spec(), added.refusal, observed, now);
    let mut next_for_node = None;
    if let Some(current) = &state.current
        && let Some(update) = update
    {
        let node = NodeContext { current, update, added };
        let next = node.propose();
        // Recovering a node comes before acknowledging commands: the event store may refuse the append or be
        // unavailable, and the commands are already in effect.
        if node.is_down() && advances_recovery(&next) {
            return next;
        }
        next_for_node = Some(next);
    }

    // A flood of commands must not delay the recovery of a node.
    let is_out_of_service = state.current.as_ref().is_some_and(|current| current.step.out_of_service());
    let is_flooded = state.unanswered.len() > UNANSWERED_MAX && is_out_of_service;
    if !is_flooded && let Some(answer) = answer_command(state, &observed.update) {
        return record(answer);
    }

    if state.end.is_some() {
        return Proposal::Done(Verdict::Ended);
    }
    if let Some(why) = &state.broken
        && !is_out_of_service
    {
        return park_or_cancel_illegal_history(state, observed, why, now);
    }
    let Some(update) = update else {
        return before_plan(state, spec, observed, now);
    };

    let next = next_for_node.unwrap_or_else(|| update.between_nodes());
    let next = await_descriptions_before_end(next, &update);
    park_if_delayed_too_long(next, state, now)
}

/// Whether `next` advances the recovery of a node that is down. Waiting and parking recover nothing.
fn advances_recovery(next: &Proposal) -> bool {
    matches!(next, Proposal::Act(_)) || next.events().iter().any(|event| !matches!(event, Event::UpdateParked(_)))
}

/// Builds a [`Waiting`] for the current node and step.
pub(crate) fn waiting_for(state: &State, code: Code, detail: String, numbers: Vec<Number>, delay: bool) -> Waiting {
    let (node, step) = node_and_step(state);
    Waiting { code: code.as_str(), detail, numbers, node, step, delay, for_another: false }
}

pub(super) fn node_and_step(state: &State) -> (Option<NodeName>, String) {
    match &state.current {
        Some(current) => (Some(current.node.clone()), current.step.name().to_owned()),
        None => (None, "between nodes".to_owned()),
    }
}

fn wait(state: &State, code: Code, detail: impl Into<String>, numbers: Vec<Number>) -> Proposal {
    Proposal::Wait(waiting_for(state, code, detail.into(), numbers, false))
}

fn delayed(state: &State, code: Code, detail: impl Into<String>, numbers: Vec<Number>) -> Proposal {
    Proposal::Wait(waiting_for(state, code, detail.into(), numbers, true))
}

/// Records a single event.
fn record(fact: impl Into<Event>) -> Proposal {
    record_all([fact.into()])
}

/// Records several events in one append.
fn record_all(facts: impl IntoIterator<Item = Event>) -> Proposal {
    Proposal::Record(facts.into_iter().collect())
}

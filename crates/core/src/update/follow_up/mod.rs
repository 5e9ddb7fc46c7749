//! Decides what `rollback` and `retry` mean, from the recent updates of a cluster. Every front end calls [`resolve`].
//!
//! An *undo* is the update that rolls back an ended resize. Repeating a rollback continues it, and only the undo's own
//! id reverses it.
//!
//! A rollback that is queued or running needs no command. If it is parked or at a gate, the front end names its next
//! step. `rollback` is refused while the resize or its undo is being cancelled. After a completed undo, the resize's id
//! starts another, which skips the restored nodes.

mod kept_nodes;
mod overwrite;
mod recent;
mod request;
mod retry_reason;

use jiff::Timestamp;

pub use self::kept_nodes::KeptNodes;
pub use self::overwrite::{changed_since, overwrite, types_to_compare};
pub use self::recent::{Recent, RecentUpdate};
pub use self::request::FollowUp;
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::event::{
    CancelRequested, Event, Reason, ResumeRequested, RetryRequested, RollbackRequested, UpdateRequested, window,
};
use crate::lifecycle::state::End;
use crate::update::admission::overwrite_code;

/// An operator's `rollback` or `retry`.
#[derive(Clone, Debug)]
pub struct Instruction {
    pub verb: Verb,
    pub by: Option<String>,
    pub why: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Retry(UpdateId),
    Rollback { of: Option<UpdateId>, in_window: bool },
}

/// The meaning of an instruction.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolution {
    /// The update that is retried or rolled back.
    pub subject: UpdateId,
    pub meaning: Meaning,
    /// Whether the subject is only the latest resize, which an operator must confirm.
    pub is_guess: bool,
    /// Whether a rollback without an id would only end its subject, which is no resize or has not started. The operator
    /// may mean an ended resize.
    pub only_cancels: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Meaning {
    /// Append this command to the subject.
    Append(Event),
    /// Request a new update.
    Submit(Box<FollowUp>),
    /// This update already does what the instruction asks for. If it is paused, append `resume` to it.
    Continue {
        update: UpdateId,
        resume: Option<Event>,
    },
    Refuse(Refusal),
}

/// Why an instruction does not apply to its subject.
#[derive(Clone, Debug, PartialEq)]
pub enum Refusal {
    UnreadableRequest,
    InvalidRequest(Reason),
    Completed,
    NotFailed,
    BeingCancelled,
    Irreversible,
    NothingChanged,
    NoWindow,
    AlreadyRolledBack,
    /// This undo is being cancelled or reversed, or has failed, and must end before another can start.
    UndoIsEnding(UpdateId),
    Overwrites(Reason),
}

/// An instruction selects no single update. These are the updates that it could mean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidates(pub Vec<UpdateId>);

/// Decides what an instruction means.
///
/// # Errors
/// The instruction names no update, and none or several could be meant. Or `recent` lacks the update.
pub fn resolve(instruction: &Instruction, recent: Recent<'_>, now: Timestamp) -> Result<Resolution, Candidates> {
    let (id, is_guess) = match instruction.verb {
        Verb::Retry(id) | Verb::Rollback { of: Some(id), .. } => (id, false),
        Verb::Rollback { of: None, .. } => select(recent)?,
    };
    let subject = recent.get(id).ok_or(Candidates(Vec::new()))?;

    let meaning = match instruction.verb {
        Verb::Retry(_) => retry(instruction, subject, recent, now),
        Verb::Rollback { of, in_window } => {
            Rollback { instruction, subject, recent, is_named: of.is_some(), in_window, now }.meaning()
        }
    };
    let meaning = meaning.unwrap_or_else(Meaning::Refuse);

    let appends_without_an_id =
        matches!(instruction.verb, Verb::Rollback { of: None, .. }) && matches!(meaning, Meaning::Append(_));
    let has_nothing_to_undo = !subject.is_resize() || !subject.has_started();
    Ok(Resolution { subject: id, meaning, is_guess, only_cancels: appends_without_an_id && has_nothing_to_undo })
}

/// The subject of a rollback without an id, and whether it is a guess. An undo stands for the resize that it undoes.
fn select(recent: Recent<'_>) -> Result<(UpdateId, bool), Candidates> {
    let mut subjects =
        Vec::from_iter(recent.under_way().filter(|update| !update.is_booking()).map(RecentUpdate::original));
    subjects.sort();
    subjects.dedup();
    match subjects.as_slice() {
        [only] => Ok((*only, false)),
        [] => {
            let latest = recent.latest_resize().ok_or(Candidates(Vec::new()))?;
            Ok((latest.original(), !recent.ends_with_undo_of(latest)))
        }
        _ => Err(Candidates(subjects)),
    }
}

fn retry(
    instruction: &Instruction,
    subject: RecentUpdate<'_>,
    recent: Recent<'_>,
    now: Timestamp,
) -> Result<Meaning, Refusal> {
    let state = subject.state();
    if state.end.is_none() {
        if state.cancelled.is_some() {
            return Err(Refusal::BeingCancelled);
        }
        let answers = state.retryable_revision().ok_or(Refusal::NotFailed)?;
        let Instruction { by, why, .. } = instruction.clone();
        return Ok(Meaning::Append(RetryRequested { answers, check: None, node: None, until: None, by, why }.into()));
    }

    let follow_up = FollowUp::retry(subject, recent, instruction, now)?;
    match recent.under_way().find(|other| already_does(*other, &follow_up, now)) {
        Some(existing) => Ok(Meaning::Continue { update: existing.id, resume: None }),
        None => match rejected_for_overwriting(subject) {
            Some(reason) => Err(Refusal::Overwrites(Reason { remedy: follow_up.overwrite_remedy(), ..reason.clone() })),
            None => submit(follow_up, subject, recent),
        },
    }
}

/// The reason, if a request was rejected because of an unplanned change. A retry would accept that change unasked.
fn rejected_for_overwriting(subject: RecentUpdate<'_>) -> Option<&Reason> {
    let state = subject.state();
    let Some(End::Rejected(rejected)) = &state.end else { return None };
    let request = state.request.as_ref()?;
    // The retry of a follow-up inherits that one's own guard.
    if request.spec.rollback_of.is_some() || request.resumes.iter().flatten().any(|node| node.left_as.is_some()) {
        return None;
    }
    rejected.reasons.iter().find(|reason| reason.code == overwrite_code(request).as_str())
}

/// Whether an unfinished update does what `follow_up` requests, and starts no later.
fn already_does(existing: RecentUpdate<'_>, follow_up: &FollowUp, now: Timestamp) -> bool {
    let state = existing.state();
    let Some(request) = &state.request else { return false };
    if state.cancelled.is_some() || state.rolls_back() {
        return false;
    }

    let not_before = follow_up.request.not_before;
    let starts_in_time = request.not_before.is_none_or(|start| start <= not_before.unwrap_or(now));
    starts_in_time && UpdateRequested { not_before, ..request.comparable() } == follow_up.request.comparable()
}

fn submit(follow_up: FollowUp, subject: RecentUpdate<'_>, recent: Recent<'_>) -> Result<Meaning, Refusal> {
    match overwrite(subject.id, &follow_up.request, recent) {
        Some(reason) => Err(Refusal::Overwrites(Reason { remedy: follow_up.overwrite_remedy(), ..reason })),
        None => Ok(Meaning::Submit(Box::new(follow_up))),
    }
}

struct Rollback<'a> {
    instruction: &'a Instruction,
    subject: RecentUpdate<'a>,
    recent: Recent<'a>,
    is_named: bool,
    in_window: bool,
    now: Timestamp,
}

impl Rollback<'_> {
    fn meaning(&self) -> Result<Meaning, Refusal> {
        let undos = self.recent.under_way().filter(|update| update.undoes() == Some(self.subject.id));
        // One that is being superseded yields to its successor, and a request to the update that blocks it.
        let undo = undos.max_by_key(|undo| (undo.state().cancelled.is_none(), undo.state().holder.is_some()));
        if let Some(undo) = undo {
            return self.with_undo(undo);
        }

        if !self.subject.has_ended() {
            return self.of_unfinished();
        }
        if !self.is_named && self.recent.is_rolled_back(self.subject) {
            return Err(Refusal::AlreadyRolledBack);
        }
        self.new_undo()
    }

    fn of_unfinished(&self) -> Result<Meaning, Refusal> {
        let state = self.subject.state();
        let Instruction { by, why, .. } = self.instruction.clone();
        if state.plan.is_none() && state.cancelled.is_none() {
            return Ok(Meaning::Append(CancelRequested { superseded_by: None, by, why }.into()));
        }
        if self.in_window {
            return self.new_undo();
        }
        if state.rollback.is_some() && state.cancelled.is_none() {
            return Ok(self.continuation(self.subject));
        }
        // If the update is being cancelled, the worker refuses this command, and records that.
        Ok(Meaning::Append(RollbackRequested { by, why }.into()))
    }

    fn new_undo(&self) -> Result<Meaning, Refusal> {
        let follow_up = FollowUp::undo(self.subject, self.in_window, self.instruction)?;
        submit(follow_up, self.subject, self.recent)
    }

    fn with_undo(&self, undo: RecentUpdate<'_>) -> Result<Meaning, Refusal> {
        let state = undo.state();
        let ends_as_failed = state.failure.is_some() && !state.held();
        if state.cancelled.is_some() || state.rolls_back() || ends_as_failed {
            return Err(Refusal::UndoIsEnding(undo.id));
        }

        let window = state.request.as_ref().and_then(|request| request.window.as_ref());
        let is_closed = window.is_some_and(|window| !window::is_open(window, self.now));
        let needs_a_response = state.retryable_revision().is_some() || state.awaited.is_some();
        if is_closed && !self.in_window && !needs_a_response {
            let follow_up = FollowUp::immediate(undo, self.instruction)?;
            return submit(follow_up, self.subject, self.recent);
        }
        Ok(self.continuation(undo))
    }

    fn continuation(&self, update: RecentUpdate<'_>) -> Meaning {
        let Instruction { by, why, .. } = self.instruction.clone();
        let is_paused = update.state().expected_pause().is_some();
        Meaning::Continue { update: update.id, resume: is_paused.then(|| ResumeRequested { by, why }.into()) }
    }
}

fn is_completed(update: RecentUpdate<'_>) -> bool {
    matches!(update.state().end, Some(End::Completed(_)))
}

/// Whether a type is the node's target in a request, or a fallback.
fn requests_type(request: &UpdateRequested, node: &NodeName, instance_type: &InstanceType) -> bool {
    let is_target = request.wanted_type(node).as_ref() == Some(instance_type);
    is_target || request.fallback_types.iter().flatten().any(|fallback| fallback == instance_type)
}

//! Resolves `rollback` and `retry` against the event store, and words their refusals.

use std::collections::BTreeSet;

use crate::app::append::append_command;
use crate::app::failure::Failure;
use crate::app::trust::require_operators;
use crate::app::{Warn, kept_nodes, recent_updates};
use crate::domain::ids::{ClusterName, NodeName, UpdateId};
use crate::domain::words::comma_list;
use crate::event::{CancelRequested, Event, Severity};
use crate::exit::Exit;
use crate::lifecycle::state::End;
use crate::plan::find;
use crate::ports::{Clock, EventLog};
use crate::store::tracked::Tracked;
use crate::update::Update;
use crate::update::follow_up::{
    self, Candidates, FollowUp, Instruction, KeptNodes, Meaning, Recent, RecentUpdate, Refusal, Resolution, Verb,
};
use crate::views::operation::cannot_roll_back;
use crate::views::plain;
use crate::views::why::{restart_before_failure, when_it_ends};

/// The meaning of an instruction, with the updates from which it follows.
pub(crate) struct Resolved {
    pub resolution: Resolution,
    pub subject: Tracked,
    /// Those of each cluster are ordered oldest first.
    pub recent: Vec<Tracked>,
}

/// An instruction without an id could mean none of the recent updates, or these.
pub(crate) struct Unresolved(pub Vec<Tracked>);

impl Resolved {
    /// Resolves an instruction that names `subject`.
    pub async fn of_named(
        instruction: &Instruction,
        subject: Tracked,
        log: &dyn EventLog,
        clock: &dyn Clock,
        warn: Warn,
    ) -> Result<Self, Failure> {
        let clusters = Vec::from_iter(subject.cluster().cloned());
        let alone =
            Self::decide(instruction, vec![subject.clone()], clock).unwrap_or_else(|_| unreachable!("it is named"));
        if matches!(alone.resolution.meaning, Meaning::Submit(_)) {
            require_operators(log, &subject).await?;
        }

        let is_final = match instruction.verb {
            Verb::Retry(_) => !matches!(alone.resolution.meaning, Meaning::Submit(_)),
            Verb::Rollback { .. } => !subject.history.update().spec().operation.is_reversible(),
        };
        if is_final {
            return Ok(alone);
        }

        let failure = match recent_updates::read(&clusters, Some(&subject), log, clock, warn).await {
            Ok(recent) => return Ok(Self::decide(instruction, recent, clock).unwrap_or(alone)),
            Err(failure) => failure,
        };
        if failure.exit() == Exit::Unreachable {
            return Err(failure);
        }

        if let Meaning::Submit(new) = &alone.resolution.meaning
            && subject.state().end.is_some()
            && new.request.spec.operation.is_reversible()
        {
            return Err(Failure::refused(format!(
                "cannot check whether this would overwrite a later resize: {failure}"
            ))
            .with_remedy(new.overwrite_remedy()));
        }
        warn(&format!("cannot check whether another update does this already: {failure}"));
        Ok(alone)
    }

    /// A command whose meaning depends on no other update than `subject`.
    pub fn of_one(subject: Tracked, meaning: Meaning) -> Self {
        let resolution = Resolution { subject: subject.update, meaning, is_guess: false, only_cancels: false };
        Self { resolution, recent: vec![subject.clone()], subject }
    }

    /// Resolves a rollback that names no update, among the updates of `clusters`.
    pub async fn among(
        instruction: &Instruction,
        clusters: &[ClusterName],
        log: &dyn EventLog,
        clock: &dyn Clock,
        warn: Warn,
    ) -> Result<Result<Self, Unresolved>, Failure> {
        let recent = recent_updates::read(clusters, None, log, clock, warn).await?;
        Ok(Self::decide(instruction, recent, clock))
    }

    fn decide(instruction: &Instruction, recent: Vec<Tracked>, clock: &dyn Clock) -> Result<Self, Unresolved> {
        let find = |id: &UpdateId| recent.iter().find(|tracked| tracked.update == *id).cloned();
        let updates = Vec::from_iter(recent.iter().map(Tracked::as_recent));
        let resolution = follow_up::resolve(instruction, Recent(&updates), clock.wall())
            .map_err(|Candidates(ids)| Unresolved(ids.iter().filter_map(find).collect()))?;
        let subject = find(&resolution.subject).ok_or(Unresolved(Vec::new()))?;
        Ok(Self { resolution, subject, recent })
    }

    /// One of the recent updates.
    pub fn update(&self, id: UpdateId) -> &Tracked {
        self.recent.iter().find(|tracked| tracked.update == id).unwrap_or(&self.subject)
    }

    /// The update that the command continues, or else its subject.
    pub fn affected(&self) -> &Tracked {
        match self.resolution.meaning {
            Meaning::Continue { update, .. } => self.update(update),
            _ => &self.subject,
        }
    }

    /// The last resize that changed a node, unless it has been rolled back.
    pub fn undoable_resize(&self) -> Option<&Tracked> {
        let id = self.query(|recent, _| recent.undoable_resize().map(|resize| resize.id))?;
        Some(self.update(id))
    }

    /// Evaluates a query of the recent updates and the subject.
    pub fn query<T>(&self, query: impl for<'a> FnOnce(Recent<'a>, RecentUpdate<'a>) -> T) -> T {
        let updates = Vec::from_iter(self.recent.iter().map(Tracked::as_recent));
        query(Recent(&updates), self.subject.as_recent())
    }

    /// Warns that a new update applies a change again that was rolled back.
    pub fn caveat(&self, follow_up: &FollowUp) -> Option<&'static str> {
        if self.rolls_back_subject(follow_up) {
            let is_undo = self.subject.history.update().spec().rollback_of.is_some();
            return is_undo.then_some("That update is itself a rollback, so this applies what it undid again.");
        }
        self.is_rolled_back().then_some("That update was ROLLED BACK, and the retry applies it again.")
    }

    /// Warns that a retry does not wait, although its subject had a start time.
    pub fn lost_start_time(&self, follow_up: &FollowUp) -> Option<&'static str> {
        let had_start_time = self.subject.state().request.as_ref().is_some_and(|request| request.not_before.is_some());
        if !had_start_time || follow_up.request.not_before.is_some() || self.rolls_back_subject(follow_up) {
            return None;
        }
        Some(match follow_up.request.window {
            Some(_) => "Its start time has passed, so the retry starts in the next window.",
            None => "Its start time has passed, so the retry starts now.",
        })
    }

    fn rolls_back_subject(&self, follow_up: &FollowUp) -> bool {
        follow_up.request.spec.rollback_of == Some(self.subject.update)
    }

    fn is_rolled_back(&self) -> bool {
        self.query(|recent, subject| recent.is_rolled_back(subject))
    }

    /// The nodes that keep the subject's new type, if the instruction starts its rollback.
    pub fn kept_nodes(&self) -> Option<KeptNodes> {
        let starts_rollback = match &self.resolution.meaning {
            Meaning::Submit(follow_up) => self.rolls_back_subject(follow_up),
            meaning => matches!(meaning, Meaning::Append(Event::RollbackRequested(_))),
        };
        if starts_rollback { self.query(|recent, subject| recent.kept_by_rollback_of(subject)) } else { None }
    }

    /// The `apply` that makes the change of a follow-up without its start time. It selects only unfinished nodes.
    pub fn apply_command(&self, follow_up: &FollowUp) -> String {
        let mut request = follow_up.request.clone();
        if request.resumes.iter().flatten().any(|resumed| resumed.done) {
            let members: Vec<NodeName> =
                self.query(|recent, subject| recent.recorded_types(subject).into_keys().cloned().collect());
            let nodes = request.nodes.get_or_insert(members);
            nodes.retain(|node| !follow_up.request.resumed(node).is_some_and(|resumed| resumed.done));
        }
        request.apply_command()
    }

    /// The advice for a retry that lacks a waiver, which its subject had or was rejected for. Only `apply` has `--waive`.
    pub fn missing_waivers(&self, follow_up: &FollowUp) -> Option<String> {
        if follow_up.request.spec.rollback_of.is_some() {
            return None;
        }

        let state = self.subject.state();
        let mut codes = BTreeSet::from_iter(state.waivers.iter().map(|waiver| waiver.check.as_str()));
        if let Some(End::Rejected(rejected)) = &state.end {
            codes.extend(rejected.reasons.iter().map(|reason| reason.code.as_str()));
        }
        codes.retain(|code| find(code).is_some_and(|check| check.waivable && check.severity == Severity::Refuse));
        codes.retain(|code| follow_up.waivers.iter().all(|kept| kept.check.as_deref() != Some(code)));
        if codes.is_empty() {
            return None;
        }

        let codes = comma_list(codes);
        let apply = self.apply_command(follow_up);
        Some(plain(&format!(
            "The retry has no waiver. If {codes} rejects it, and you accept that risk: {apply} --waive {codes}"
        )))
    }

    /// Says that the subject has nothing to roll back, and which nodes have its new type nevertheless.
    fn nothing_to_roll_back(&self) -> String {
        let kept = self.query(|recent, subject| recent.with_type_of(subject));
        let found = if self.is_rolled_back() {
            format!("is already rolled back{}", self.subject.state().rollback_target())
        } else if kept.is_some() {
            "changed no node's instance type".to_owned()
        } else {
            "changed no node's instance type, so there is nothing to roll back".to_owned()
        };

        let mut lines = vec![format!("update {} {found}", self.subject.update)];
        // The user may mean that resize, but only its id selects it.
        if !self.subject.as_recent().changed_a_node()
            && let Some(resize) = self.undoable_resize()
            && resize.cluster() == self.subject.cluster()
        {
            let id = resize.update;
            lines.push(format!(
                "The last resize that changed a node is update {id}. To roll it back{}: esdb-rollout rollback {id}",
                resize.state().rollback_target()
            ));
        }
        lines.extend(kept.as_ref().map(kept_nodes::advice));
        lines.join("\n")
    }

    /// The error for a refusal.
    pub fn refuse(&self, refusal: &Refusal) -> Failure {
        let Tracked { update: id, history } = &self.subject;
        let state = history.state();
        let check = |update: &UpdateId| format!("check its status: esdb-rollout status {update}");
        let refused = |found: String| Failure::refused(format!("update {id} {found}"));

        match refusal {
            Refusal::UnreadableRequest => Failure::refused(format!("cannot read the request of update {id}"))
                .with_remedy("start a new update with `esdb-rollout apply`"),
            Refusal::InvalidRequest(mistake) => {
                Failure::refused(format!("the request of update {id} is invalid: {}", mistake.found))
                    .with_remedy(&mistake.remedy)
            }
            Refusal::Completed => refused("has completed, so there is nothing to retry".into()),
            Refusal::NotFailed => match restart_before_failure(history) {
                Some(wait) => refused(format!("has not failed yet: {wait}")).with_remedy("repeat this command then"),
                None => refused("has not failed, so there is nothing to retry".into()).with_remedy(check(id)),
            },
            Refusal::BeingCancelled => {
                refused(format!("is being cancelled, and ends {}", when_it_ends(state))).with_remedy(check(id))
            }
            Refusal::Irreversible => {
                let refusal = Failure::refused(format!("update {id}: {}", irreversibility_notice(history.update())));
                match state.end {
                    None => refusal.with_remedy(format!("to end it: `esdb-rollout cancel {id}`")),
                    Some(_) => refusal,
                }
            }
            Refusal::NothingChanged => Failure::refused(self.nothing_to_roll_back()),
            Refusal::NoWindow => Failure::usage(format!("update {id} has no maintenance window"))
                .with_remedy("omit --in-window to roll back immediately"),
            Refusal::AlreadyRolledBack => Failure::usage(self.nothing_to_roll_back()),
            Refusal::UndoIsEnding(undo) => Failure::refused(format!(
                "its rollback{}, update {undo}, is ending unfinished",
                state.rollback_target()
            ))
            .with_remedy(format!("repeat this command once that has ended; {}", check(undo))),
            Refusal::Overwrites(reason) => Failure::refused(&reason.found).with_remedy(&reason.remedy),
        }
    }
}

/// Cancels the request that a follow-up replaces, if there is one.
pub(crate) async fn withdraw_replaced(
    follow_up: &FollowUp,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), Failure> {
    let Some(waiting) = follow_up.withdraws else { return Ok(()) };
    let request = &follow_up.request;
    let cancel = CancelRequested { superseded_by: None, by: request.by.clone(), why: request.why.clone() };
    append_command(log, clock, waiting, &cancel.into()).await.map(drop)
}

/// Explains that a rollback of an irreversible operation undoes nothing, and which nodes stay changed.
pub(crate) fn irreversibility_notice(update: &Update) -> String {
    format!("nothing is undone, since {}", cannot_roll_back(update))
}

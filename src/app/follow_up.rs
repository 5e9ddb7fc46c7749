//! Resolves `rollback` and `retry` against the event store, and words their refusals.

use std::collections::BTreeSet;

use crate::app::append::append_command;
use crate::app::failure::Failure;
use crate::app::trust::require_operators;
use crate::app::{Warn, kept_nodes, recent_updates};
use crate::domain::ids::{ClusterName, NodeName, UpdateId};
use crate::domain::words::comma_list;
use crate::event::{CancelRequested, Event, Reason, Severity};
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
use crate::views::why::{restart_before_failure, when_it_ends};
use crate::views::{Suggestion, Text, quoted, text};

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
    pub fn apply_command(&self, follow_up: &FollowUp, further: &str) -> Suggestion {
        let mut request = follow_up.request.clone();
        if request.resumes.iter().flatten().any(|resumed| resumed.done) {
            let members: Vec<NodeName> =
                self.query(|recent, subject| recent.recorded_types(subject).into_keys().cloned().collect());
            let nodes = request.nodes.get_or_insert(members);
            nodes.retain(|node| !follow_up.request.resumed(node).is_some_and(|resumed| resumed.done));
        }
        Suggestion::apply(&request, further)
    }

    /// The advice for a retry that lacks a waiver, which its subject had or was rejected for. Only `apply` has `--waive`.
    pub fn missing_waivers(&self, follow_up: &FollowUp) -> Option<Text> {
        if follow_up.request.spec.rollback_of.is_some() {
            return None;
        }

        // A waiver keeps its node, so that the command waives no more than the subject did.
        let state = self.subject.state();
        let mut waivers = BTreeSet::from_iter(state.waivers.iter().map(|waiver| (&waiver.check, waiver.node.as_ref())));
        if let Some(End::Rejected(rejected)) = &state.end {
            let is_new = |reason: &&Reason| state.waivers.iter().all(|waiver| waiver.check != reason.code);
            waivers.extend(rejected.reasons.iter().filter(is_new).map(|reason| (&reason.code, None)));
        }
        waivers
            .retain(|(code, _)| find(code).is_some_and(|check| check.waivable && check.severity == Severity::Refuse));
        waivers.retain(|(code, _)| follow_up.waivers.iter().all(|kept| kept.check.as_ref() != Some(code)));
        if waivers.is_empty() {
            return None;
        }

        let at = |node: Option<&NodeName>| node.map(|node| format!("@{node}")).unwrap_or_default();
        let waivers = comma_list(waivers.into_iter().map(|(code, node)| format!("{code}{}", at(node))));
        let apply = self.apply_command(follow_up, &format!(" --waive {}", quoted(&waivers)));
        Some(text!("The retry has no waiver. If {waivers} rejects it, and you accept that risk: {}", apply))
    }

    /// Says that the subject has nothing to roll back, and which nodes have its new type nevertheless.
    fn nothing_to_roll_back(&self) -> Vec<Text> {
        let kept = self.query(|recent, subject| recent.with_type_of(subject));
        let found = if self.is_rolled_back() {
            format!("is already rolled back{}", self.subject.state().rollback_target())
        } else if kept.is_some() {
            "changed no node's instance type".to_owned()
        } else {
            "changed no node's instance type, so there is nothing to roll back".to_owned()
        };

        let mut lines = vec![text!("update {} {found}", self.subject.update)];
        // The user may mean that resize, but only its id selects it.
        if !self.subject.as_recent().changed_a_node()
            && let Some(resize) = self.undoable_resize()
            && resize.cluster() == self.subject.cluster()
        {
            let id = resize.update;
            let target = resize.state().rollback_target();
            let rollback = Suggestion::Rollback(id);
            lines.push(text!(
                "The last resize that changed a node is update {}. To roll it back{target}: {}",
                id,
                rollback
            ));
        }
        lines.extend(kept.iter().flat_map(kept_nodes::advice));
        lines
    }

    /// The error for a refusal.
    pub fn refuse(&self, refusal: &Refusal) -> Failure {
        let Tracked { update: id, history } = &self.subject;
        let state = history.state();
        let check = |update: &UpdateId| text!("check its status: {}", Suggestion::Status(*update));
        let refused = |found: Text| Failure::refused(text!("update {} {}", id, found));

        match refusal {
            Refusal::UnreadableRequest => Failure::refused(format!("cannot read the request of update {id}"))
                .with_remedy(text!("start a new update with `{}`", Suggestion::Bare("apply"))),
            Refusal::InvalidRequest(mistake) => {
                Failure::refused(format!("the request of update {id} is invalid: {}", mistake.found))
                    .with_remedy(Text::stored(&mistake.remedy))
            }
            Refusal::Completed => refused("has completed, so there is nothing to retry".into()),
            Refusal::NotFailed => match restart_before_failure(history) {
                Some(wait) => refused(text!("has not failed yet: {}", wait)).with_remedy("repeat this command then"),
                None => refused("has not failed, so there is nothing to retry".into()).with_remedy(check(id)),
            },
            Refusal::BeingCancelled => {
                refused(text!("is being cancelled, and ends {}", when_it_ends(state))).with_remedy(check(id))
            }
            Refusal::Irreversible => {
                let refusal = Failure::refused(format!("update {id}: {}", irreversibility_notice(history.update())));
                match state.end {
                    None => refusal.with_remedy(text!("to end it: `{}`", Suggestion::Cancel(*id))),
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
            .with_remedy(text!("repeat this command once that has ended; {}", check(undo))),
            Refusal::Overwrites(reason) => {
                Failure::refused(Text::from(&reason.found)).with_remedy(Text::stored(&reason.remedy))
            }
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

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::domain::ids::Revision;
    use crate::domain::time::Moment;
    use crate::event::CheckWaived;
    use crate::lifecycle::state::Recorded;

    #[test]
    fn the_apply_in_place_of_a_retry_waives_a_check_only_for_the_same_node() {
        let request = esdb_rollout_rig::request("m6i.xlarge");
        let waiver: CheckWaived = from_value(
            json!({ "answers": 0, "check": "stopProtection", "node": "esdb-2", "by": "ada", "why": "lifted" }),
        )
        .unwrap();
        let mut subject = Tracked::empty(UpdateId(uuid::Uuid::nil()));
        for (event, revision) in [Event::from(request.clone()), waiver.into()].into_iter().zip(0..) {
            let id = uuid::Uuid::from_u128(revision.into());
            subject.history.push(Recorded::new(
                Revision(revision),
                id,
                jiff::Timestamp::UNIX_EPOCH,
                Moment::default(),
                event,
            ));
        }

        let follow_up = FollowUp { request, withdraws: None, retries_planned: false, waivers: Vec::new() };
        let advice =
            Resolved::of_one(subject, Meaning::Submit(follow_up.clone().into())).missing_waivers(&follow_up).unwrap();
        assert!(advice.ends_with(" --waive stopProtection@esdb-2"), "{advice}");
    }
}

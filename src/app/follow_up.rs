//! Resolves `rollback` and `retry` against the event store, and words their refusals.

use crate::aggregate::Update;
use crate::aggregate::follow_up::{
    self, Candidates, FollowUp, Instruction, KeptNodes, Meaning, Recent, Refusal, Resolution, Verb,
};
use crate::app::append::append_command;
use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::app::tracked::Tracked;
use crate::app::{Warn, recent_updates};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::update::event::CancelRequested;
use crate::views::operation::cannot_roll_back;
use crate::views::why::when_it_ends;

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
        let is_final = match (instruction.verb, &alone.resolution.meaning) {
            (Verb::Retry(_), meaning) => !matches!(meaning, Meaning::Submit(_)),
            (Verb::Rollback { .. }, _) => !subject.history.update().spec().operation.is_reversible(),
        };
        if is_final {
            return Ok(alone);
        }
        match (recent_updates::read(&clusters, Some(&subject), log, clock, warn).await, &alone.resolution.meaning) {
            (Ok(recent), _) => Ok(Self::decide(instruction, recent, clock).unwrap_or(alone)),
            (Err(failure), _) if failure.exit() == Exit::Unreachable => Err(failure),
            (Err(failure), Meaning::Submit(new))
                if subject.state().end.is_some() && new.spec.operation.is_reversible() =>
            {
                Err(Failure::refused(format!("cannot check whether this would overwrite a later resize: {failure}"))
                    .with_remedy(format!("to do it on purpose: `{}`", new.spec.apply_command(&new.request))))
            }
            (Err(failure), _) => {
                warn(&format!("cannot check whether another update does this already: {failure}"));
                Ok(alone)
            }
        }
    }

    /// Resolves a rollback that names no update, among the updates of `clusters`.
    pub async fn among(
        instruction: &Instruction,
        clusters: &[ClusterName],
        log: &dyn EventLog,
        clock: &dyn Clock,
        warn: Warn,
    ) -> Result<Result<Self, Unresolved>, Failure> {
        Ok(Self::decide(instruction, recent_updates::read(clusters, None, log, clock, warn).await?, clock))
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

    /// What may surprise the user about a new update, in one sentence each.
    pub fn caveats(&self, follow_up: &FollowUp) -> Vec<String> {
        if follow_up.spec.rolls_back == Some(self.subject.update) {
            let mut caveats = self.kept_nodes();
            if self.subject.history.update().spec().rolls_back.is_some() {
                caveats.push("That update is itself a rollback, so this applies what it undid again.".to_owned());
            }
            return caveats;
        }
        let is_rolled_back = self.is_rolled_back();
        Vec::from_iter(
            is_rolled_back.then(|| "That update was ROLLED BACK, and the retry applies it again.".to_owned()),
        )
    }

    fn is_rolled_back(&self) -> bool {
        let updates = Vec::from_iter(self.recent.iter().map(Tracked::as_recent));
        Recent(&updates).is_rolled_back(self.subject.as_recent())
    }

    /// One sentence for each earlier attempt whose nodes a rollback of the subject does not restore.
    pub fn kept_nodes(&self) -> Vec<String> {
        let updates = Vec::from_iter(self.recent.iter().map(Tracked::as_recent));
        let sentence = |KeptNodes { attempt, types }: KeptNodes| {
            let nodes = Vec::from_iter(types.iter().map(|(node, kept)| format!("{node} keeps {kept}")));
            format!(
                "{}, from an earlier attempt. Afterwards, to roll that back{} as well: esdb-rollout rollback {attempt}",
                nodes.join(", "),
                self.update(attempt).state().rollback_target()
            )
        };
        Recent(&updates).kept_nodes(self.subject.as_recent()).into_iter().map(sentence).collect()
    }

    fn already_rolled_back(&self) -> String {
        let found =
            format!("update {} is already rolled back{}", self.subject.update, self.subject.state().rollback_target());
        Vec::from_iter([found].into_iter().chain(self.kept_nodes())).join("\n")
    }

    /// The error for a refusal.
    pub fn refuse(&self, refusal: &Refusal) -> Failure {
        let Tracked { update: id, history } = &self.subject;
        let state = history.state();
        let check = |update: &UpdateId| format!("check its status: esdb-rollout status {update}");
        let refused = |found: String| Failure::refused(format!("update {id} {found}"));
        match refusal {
            Refusal::UnreadableRequest => Failure::refused(format!("cannot read the request of update {id}"))
                .with_remedy("start a new update with `esdb-rollout start`"),
            Refusal::InvalidRequest(mistake) => {
                Failure::refused(format!("the request of update {id} is invalid: {}", mistake.found))
                    .with_remedy(&mistake.remedy)
            }
            Refusal::Completed => refused("has completed, so there is nothing to retry".into()),
            Refusal::NotFailed => refused("has not failed, so there is nothing to retry".into()).with_remedy(check(id)),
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
            Refusal::NothingChanged if self.is_rolled_back() => Failure::refused(self.already_rolled_back()),
            Refusal::NothingChanged => {
                refused("changed no node's instance type, so there is nothing to roll back".into())
            }
            Refusal::NoWindow => Failure::usage(format!("update {id} has no maintenance window"))
                .with_remedy("omit --in-window to roll back immediately"),
            Refusal::AlreadyRolledBack => Failure::usage(self.already_rolled_back()),
            Refusal::UndoIsEnding(undo) => Failure::refused(format!(
                "its rollback{}, update {undo}, is ending unfinished",
                state.rollback_target()
            ))
            .with_remedy(format!("repeat this command once that has ended; {}", check(undo))),
            Refusal::Overwrites(reason) => Failure::refused(&reason.found).with_remedy(&reason.remedy),
        }
    }
}

/// Cancels the request that a follow-up replaces, if there is one, and returns what to submit.
pub(crate) async fn prepare(
    follow_up: &FollowUp,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Submission, Failure> {
    let request = follow_up.request.clone();
    if let Some(waiting) = follow_up.withdraws {
        let cancel = CancelRequested { superseded_by: None, by: request.by.clone(), why: request.why.clone() };
        append_command(log, clock, waiting, &cancel.into()).await?;
    }
    Ok(Submission { request, waivers: Vec::new() })
}

/// Explains that a rollback of an irreversible operation undoes nothing, and which nodes stay changed.
pub(crate) fn irreversibility_notice(update: &Update) -> String {
    format!("nothing is undone, since {}", cannot_roll_back(update))
}

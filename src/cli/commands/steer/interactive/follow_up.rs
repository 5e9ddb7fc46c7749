//! `retry` and `rollback` at a keyboard. A new update is planned and shown before it is stored. So is a command that the
//! user may not mean: for a cluster that they did not name, or one that would only cancel an update.
//!
//! The instruction is resolved again after the question, and nothing is stored if its meaning has changed.

use super::preview::{self, Preview};
use super::{Accepted, Control, changed_during_the_question, risk};
use crate::aggregate::follow_up::{Instruction, Meaning, Verb};
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::commands::steer::follow_up::{
    RetryStage, carry_out, describe, report_follow_up, resolve, start_without_waiting, submit_follow_up,
};
use crate::cli::named::Selection;
use crate::cli::output::keyboard::Consent;
use crate::cli::output::print::{note, note_screen};
use crate::domain::ids::ClusterName;
use crate::update::event::Event;
use crate::views::plain;
use crate::views::screen::{Screen, Text};

/// How an instruction is confirmed before it is stored.
enum Confirmation {
    ByYes,
    /// The instruction would only cancel an update, which `--yes` does not confirm.
    YesIsNotEnough,
    ByQuestion,
    NotNeeded,
}

impl Control<'_> {
    pub async fn follow_up(
        &self,
        instruction: &Instruction,
        selection: &Selection,
    ) -> Result<Option<Accepted>, Failure> {
        let Self { log, clock, .. } = *self;
        let asked = ByAndWhy { by: instruction.by.clone(), why: instruction.why.clone() };
        let shown = resolve(instruction, &selection.clusters, log, clock).await?;

        match self.confirmation(&shown, selection) {
            Confirmation::YesIsNotEnough => {
                let preview = preview::of(self, &shown, false).await?;
                note_screen(&preview.screen);
                return Err(Failure::usage("--yes does not confirm that, so nothing was changed")
                    .with_remedy(format!("to cancel it: esdb-rollout cancel {}", shown.subject.update)));
            }
            Confirmation::ByQuestion => return self.ask_and_carry_out(instruction, &shown, selection, asked).await,
            Confirmation::ByYes => {
                if let Some(accepted) = self.submit_to_run(instruction, &shown, selection, &asked).await? {
                    return Ok(Some(accepted));
                }
            }
            Confirmation::NotNeeded => {}
        }

        let (update, advice) = carry_out(&shown, log, clock).await?;
        Ok(self.offer(update, asked, advice).await)
    }

    fn confirmation(&self, resolved: &Resolved, selection: &Selection) -> Confirmation {
        if self.yes {
            if resolved.resolution.only_cancels { Confirmation::YesIsNotEnough } else { Confirmation::ByYes }
        } else if self.asks_first(resolved, selection) {
            Confirmation::ByQuestion
        } else {
            Confirmation::NotNeeded
        }
    }

    /// Stores the instruction if the user confirms it. Returns the update if this process is to run it.
    async fn ask_and_carry_out(
        &self,
        instruction: &Instruction,
        shown: &Resolved,
        selection: &Selection,
        asked: ByAndWhy,
    ) -> Result<Option<Accepted>, Failure> {
        let Self { log, clock, .. } = *self;
        let (preview, cluster_to_run) = self.prepare_question(shown).await?;
        let runs_here = cluster_to_run.is_some();

        let action = self.question_start(instruction, shown, &preview);
        // "Run the update" would suggest the opposite of a cancellation.
        let mentions_running = runs_here && !shown.resolution.only_cancels;
        let not_confirmed = || Failure::usage("not confirmed, so nothing was changed");
        match self.confirm(&action, preview.screen, &shown.subject, mentions_running).await {
            Consent::Given => {}
            Consent::Declined => return Err(not_confirmed()),
            Consent::Unanswered => {
                let id = if selection.has_id { String::new() } else { format!("{} ", shown.subject.update) };
                return Err(not_confirmed().with_remedy(format!("to skip the question, add `{id}--yes`")));
            }
        }

        let confirmed = self.resolve_again(instruction, shown).await?;
        let update = match &confirmed.resolution.meaning {
            Meaning::Submit(follow_up) => {
                let update = submit_follow_up(follow_up, log, clock).await?;
                if !runs_here {
                    report_follow_up(&confirmed, follow_up, update, log, clock).await?;
                }
                update
            }
            _ => {
                let (update, advice) = carry_out(&confirmed, log, clock).await?;
                if !runs_here {
                    advice.show();
                }
                update
            }
        };
        Ok(cluster_to_run.map(|cluster| Accepted { update, cluster, asked }))
    }

    /// Returns the preview, and the cluster if this process would run the update.
    async fn prepare_question(&self, resolved: &Resolved) -> Result<(Preview, Option<ClusterName>), Failure> {
        // Input that is already pending may be the rest of a pasted block, and is left for the shell.
        let was_idle = self.keyboard.is_idle();
        if was_idle && matches!(resolved.resolution.meaning, Meaning::Submit(_)) {
            note("Checking the cluster…");
        }

        let unattended = self.cluster_without_a_worker(&resolved.subject).await;
        let preview = Box::pin(preview::of(self, resolved, unattended.is_some()));
        let cluster = async {
            let cluster = unattended?;
            self.has_to_run_here(resolved, &cluster).await.then_some(cluster)
        };
        let (preview, cluster) = tokio::join!(preview, cluster);
        if was_idle {
            self.keyboard.discard_input();
        }
        Ok((preview?, cluster))
    }

    /// The start of the question, such as `Roll back prod`.
    fn question_start(&self, instruction: &Instruction, resolved: &Resolved, preview: &Preview) -> String {
        if resolved.resolution.only_cancels {
            return "Cancel it".to_owned();
        }

        let verb = if matches!(instruction.verb, Verb::Retry(_)) { "Retry" } else { "Roll back" };
        let mut action = verb.to_owned();
        if let Some(name) = resolved.subject.cluster()
            && self.settings.config.clusters.len() > 1
        {
            action += &format!(" {}", plain(name.as_str()));
        }
        if preview.has_refusals {
            action += " anyway";
        }
        action
    }

    /// Submits a new update without a question, if this process has to run it. Returns `None` if it has stored
    /// nothing.
    async fn submit_to_run(
        &self,
        instruction: &Instruction,
        resolved: &Resolved,
        selection: &Selection,
        asked: &ByAndWhy,
    ) -> Result<Option<Accepted>, Failure> {
        let follow_up = match &resolved.resolution.meaning {
            Meaning::Submit(follow_up) if !resolved.resolution.is_guess => follow_up,
            _ => return Ok(None),
        };
        let Some(cluster) = self.cluster_without_a_worker(&resolved.subject).await else { return Ok(None) };

        // A follow-up that supersedes nothing is about an update that has ended, and the latest may not be meant.
        if !selection.has_id && follow_up.request.supersedes.is_none() {
            let latest = Text::from("Latest: ").then(preview::mention(&resolved.subject, self.clock));
            let mut screen = Screen::of_lines([latest]);
            screen.push_all(resolved.caveat(follow_up));
            note_screen(&screen);
            let command = if matches!(instruction.verb, Verb::Retry(_)) { "retry" } else { "rollback" };
            return Err(Failure::usage("--yes needs the ID of an update that has ended, so nothing was changed")
                .with_remedy(format!("to see the plan: esdb-rollout {command} {}", resolved.subject.update)));
        }

        if !self.has_to_run_here(resolved, &cluster).await {
            return Ok(None);
        }
        let update = submit_follow_up(follow_up, self.log, self.clock).await?;

        let headline = Text::from(format!("Requested: {} (", describe(follow_up))).then(Text::id(update)).then(")");
        let mut screen = Screen::of_lines([headline]);
        screen.push_all(resolved.caveat(follow_up));
        if follow_up.request.not_before.is_some() {
            screen.append(start_without_waiting(resolved, follow_up, RetryStage::PickedUp(update)));
        }
        screen.push(risk(&resolved.subject));
        note_screen(&screen);
        Ok(Some(Accepted { update, cluster, asked: asked.clone() }))
    }

    fn asks_first(&self, resolved: &Resolved, selection: &Selection) -> bool {
        let is_cluster_implied = !selection.has_id && selection.clusters.len() > 1;
        let needs_an_answer = match resolved.resolution.meaning {
            Meaning::Submit(_) => true,
            Meaning::Append(_) if resolved.resolution.only_cancels => true,
            Meaning::Append(_) | Meaning::Continue { resume: Some(_), .. } => is_cluster_implied,
            Meaning::Continue { resume: None, .. } | Meaning::Refuse(_) => false,
        };

        // A session leader, such as the command of `ssh -t`, may be a script. It is asked only where it would otherwise
        // fail, about the latest update of the only cluster.
        if self.keyboard.leads_the_session() {
            let is_latest = resolved.recent.last().is_some_and(|latest| latest.update == resolved.subject.update);
            return needs_an_answer && resolved.resolution.is_guess && is_latest && !is_cluster_implied;
        }

        // A command with an id may be part of a pasted block.
        needs_an_answer && (!selection.has_id || self.keyboard.is_idle())
    }

    /// Whether it falls to this process to carry out what is about to be stored. `cluster` has no standing worker, so
    /// only another `apply` could.
    async fn has_to_run_here(&self, resolved: &Resolved, cluster: &ClusterName) -> bool {
        let tracked = match &resolved.resolution.meaning {
            Meaning::Submit(follow_up) => return self.can_start(cluster, follow_up.request.supersedes).await,
            Meaning::Continue { update, .. } => resolved.update(*update),
            // A request that is cancelled before a worker picks it up never runs.
            Meaning::Append(Event::CancelRequested(_)) if resolved.subject.state().holder.is_none() => return false,
            Meaning::Append(_) | Meaning::Refuse(_) => &resolved.subject,
        };
        if tracked.state().holder.is_some() {
            return self.is_left_by_its_apply(tracked).await;
        }

        let Some(request) = &tracked.state().request else { return false };
        self.can_start(cluster, request.supersedes).await
    }

    /// Resolves a confirmed instruction once more, because a worker or a colleague may have acted during the question.
    async fn resolve_again(&self, instruction: &Instruction, shown: &Resolved) -> Result<Resolved, Failure> {
        let verb = match instruction.verb {
            Verb::Rollback { in_window, .. } => Verb::Rollback { of: Some(shown.subject.update), in_window },
            retry @ Verb::Retry(_) => retry,
        };
        let current = resolve(&Instruction { verb, ..instruction.clone() }, &[], self.log, self.clock).await?;

        let meaning = &current.resolution.meaning;
        if matches!(meaning, Meaning::Append(_) | Meaning::Submit(_)) && *meaning != shown.resolution.meaning {
            return Err(changed_during_the_question());
        }
        Ok(current)
    }
}

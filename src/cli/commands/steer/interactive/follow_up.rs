//! `retry` and `rollback` at a keyboard. A new update is planned and shown before it is recorded. So is a command that
//! the user may not mean: for a cluster that they did not name, or one that would only cancel an update.

use super::preview::{self, Preview};
use super::{Accepted, Control, Question, Silence, risk};
use crate::aggregate::follow_up::{Instruction, Meaning, Verb};
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::commands::steer::follow_up::{RetryStage, carry_out, describe, resolve, start_without_waiting};
use crate::cli::named::Selection;
use crate::cli::output::print::{note, note_screen};
use crate::views::plain;
use crate::views::screen::{Screen, Text};

impl Control<'_> {
    pub async fn follow_up(
        &self,
        instruction: &Instruction,
        selection: &Selection,
    ) -> Result<Option<Accepted>, Failure> {
        let Self { log, clock, .. } = *self;
        let asked = ByAndWhy { by: instruction.by.clone(), why: instruction.why.clone() };
        let shown = resolve(instruction, &selection.clusters, log, clock).await?;

        if self.yes {
            self.check_yes(instruction, &shown, selection).await?;
            if let Some(accepted) = self.submit_to_run(&shown, &asked).await? {
                return Ok(Some(accepted));
            }
        } else if self.asks_first(&shown, selection) {
            let question = self.question(instruction, &shown, selection).await?;
            // The answer is about the update that was shown, even if another one is the latest by then.
            let verb = match instruction.verb {
                Verb::Rollback { in_window, .. } => Verb::Rollback { of: Some(shown.subject.update), in_window },
                retry @ Verb::Retry(_) => retry,
            };
            let named = Instruction { verb, ..instruction.clone() };
            return self.ask_and_record(&shown, question, resolve(&named, &[], log, clock), asked).await;
        }

        let (update, advice) = carry_out(&shown, log, clock).await?;
        Ok(self.offer(update, asked, advice).await)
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

    async fn question(
        &self,
        instruction: &Instruction,
        resolved: &Resolved,
        selection: &Selection,
    ) -> Result<Question, Failure> {
        // Input that is already pending may be the rest of a pasted block, and is left for the shell.
        let was_idle = self.keyboard.is_idle();
        if was_idle && matches!(resolved.resolution.meaning, Meaning::Submit(_)) {
            note("Checking the cluster…");
        }
        let (preview, cluster) = tokio::join!(Box::pin(preview::of(self, resolved)), self.cluster_to_run(resolved));
        if was_idle {
            self.keyboard.discard_input();
        }
        let preview = preview?;

        let not_confirmed = || Failure::usage("not confirmed, so nothing was changed");
        let id = if selection.has_id { String::new() } else { format!("{} ", resolved.subject.update) };
        Ok(Question {
            action: self.action(instruction, resolved, &preview),
            screen: preview.screen,
            runs_here: cluster.is_some(),
            if_declined: not_confirmed(),
            if_unanswered: Silence::Fail(not_confirmed().with_remedy(format!("to skip the question, add `{id}--yes`"))),
        })
    }

    fn action(&self, instruction: &Instruction, resolved: &Resolved, preview: &Preview) -> String {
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

    /// Fails if `--yes` would confirm something about an update that the user may not mean.
    async fn check_yes(
        &self,
        instruction: &Instruction,
        resolved: &Resolved,
        selection: &Selection,
    ) -> Result<(), Failure> {
        let subject = &resolved.subject;
        if resolved.resolution.only_cancels {
            note_screen(&preview::of(self, resolved).await?.screen);
            return Err(Failure::usage("--yes does not confirm that, so nothing was changed")
                .with_remedy(format!("to cancel it: esdb-rollout cancel {}", subject.update)));
        }

        // A follow-up that supersedes nothing is about an update that has ended, and the latest may not be meant.
        if let Meaning::Submit(follow_up) = &resolved.resolution.meaning
            && !resolved.resolution.is_guess
            && !selection.has_id
            && follow_up.request.supersedes.is_none()
            && self.is_alone(&follow_up.request.cluster).await
        {
            let mut screen = Screen::of_lines([Text::from("Latest: ").then(preview::mention(subject, self.clock))]);
            screen.push_all(resolved.caveat(follow_up));
            note_screen(&screen);
            let command = if matches!(instruction.verb, Verb::Retry(_)) { "retry" } else { "rollback" };
            return Err(Failure::usage("--yes needs the ID of an update that has ended, so nothing was changed")
                .with_remedy(format!("to see the plan: esdb-rollout {command} {}", subject.update)));
        }
        Ok(())
    }

    /// Submits a new update without a question, if this process has to run it. Returns `None` if it has recorded
    /// nothing.
    async fn submit_to_run(&self, resolved: &Resolved, asked: &ByAndWhy) -> Result<Option<Accepted>, Failure> {
        let follow_up = match &resolved.resolution.meaning {
            Meaning::Submit(follow_up) if !resolved.resolution.is_guess => follow_up,
            _ => return Ok(None),
        };
        let Some(cluster) = self.cluster_to_run(resolved).await else { return Ok(None) };
        let update = self.record_to_run(resolved).await?;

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
}

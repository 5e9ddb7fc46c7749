//! `retry` and `rollback` at a keyboard. A new update is planned and shown before it is recorded. So is a command that
//! the user may not mean: for a cluster that they did not name, or a rollback of an update that they did not name.

use super::{Accepted, Control, Outcome, Question, Silence, preview, risk};
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::cli::client::Client;
use crate::cli::commands::steer::follow_up::{RetryStage, carry_out, describe, resolve, start_without_waiting};
use crate::cli::named::Selection;
use crate::cli::output::print::note;
use crate::domain::ids::UpdateId;
use crate::update::follow_up::{FollowUp, Instruction, Meaning, Verb};
use crate::views::screen::Screen;
use crate::views::{Suggestion, Text, plain, text};

impl Control<'_> {
    pub async fn follow_up(&self, instruction: &Instruction, selection: &Selection<'_>) -> Outcome {
        let Client { log, clock, .. } = self.client;
        let shown = resolve(instruction, &selection.clusters, self.client).await?;

        if self.asks_first(instruction, &shown, selection) {
            let question = self.question(instruction, &shown, selection).await?;
            // The answer is about the update that was shown, even if another one is the latest by then.
            let mut named = instruction.clone();
            if let Verb::Rollback { of, .. } = &mut named.verb {
                *of = Some(shown.subject.update);
            }
            let resolve = async |subject| Resolved::of_named(&named, subject, log, clock, note).await;
            return self.ask_and_record(&shown, question, resolve).await;
        }

        if self.yes
            && !shown.resolution.is_guess
            && let Meaning::Submit(follow_up) = &shown.resolution.meaning
        {
            // A follow-up that supersedes nothing is about an update that has ended, and the latest may not be meant.
            let is_implied = !selection.has_id() && follow_up.request.supersedes.is_none();
            if is_implied && self.is_alone(&follow_up.request.cluster).await {
                return Err(self.refuse_without_an_id(instruction, &shown, follow_up));
            }
            if let Some(cluster) = self.cluster_to_run(&shown).await {
                let update = self.record_to_run(&shown).await?;
                self.client.note(describe_request(update, &shown, follow_up));
                return Ok(Some(Accepted { update, cluster }));
            }
        }

        let (update, affected) = carry_out(&shown, self.client).await?;
        Ok(self.offer(update, affected).await)
    }

    /// Whether the command needs an answer. `--yes` replaces any but that to a cancellation.
    fn asks_first(&self, instruction: &Instruction, resolved: &Resolved, selection: &Selection<'_>) -> bool {
        if self.yes {
            return resolved.resolution.only_cancels;
        }

        let is_cluster_implied = !selection.has_id() && selection.clusters.len() > 1;
        // The update in progress may be a colleague's.
        let is_rollback_without_an_id = matches!(instruction.verb, Verb::Rollback { of: None, .. });
        let needs_an_answer = match resolved.resolution.meaning {
            Meaning::Submit(_) => true,
            Meaning::Append(_) | Meaning::Continue { resume: Some(_), .. } => {
                is_cluster_implied || is_rollback_without_an_id
            }
            Meaning::Continue { resume: None, .. } | Meaning::Refuse(_) => false,
        };

        // A session leader, such as the command of `ssh -t`, may be a script. It is asked only where it would otherwise
        // fail, about the latest update of the only cluster.
        if self.keyboard.leads_the_session() {
            let is_latest = resolved.recent.last().is_some_and(|latest| latest.update == resolved.subject.update);
            return needs_an_answer && resolved.resolution.is_guess && is_latest && !is_cluster_implied;
        }

        // A command with an id may be part of a pasted block.
        needs_an_answer && (!selection.has_id() || self.keyboard.is_idle())
    }

    async fn question(
        &self,
        instruction: &Instruction,
        resolved: &Resolved,
        selection: &Selection<'_>,
    ) -> Result<Question, Failure> {
        // Input that is already pending may be the rest of a pasted block, and is left for the shell.
        let can_ask = self.can_ask();
        if can_ask && matches!(resolved.resolution.meaning, Meaning::Submit(_)) {
            note("Checking the cluster…");
        }
        let (preview, cluster) = tokio::join!(Box::pin(preview::of(self, resolved)), self.cluster_to_run(resolved));
        if can_ask {
            self.keyboard.discard_input();
        }
        let preview = preview?;

        let id = resolved.subject.update;
        let (action, remedy) = if resolved.resolution.only_cancels {
            let subject = plain(&resolved.subject.progress(self.client.clock).subject());
            ("Cancel it".to_owned(), text!("to cancel the {subject}: {}", Suggestion::Cancel(id)))
        } else {
            let options = if selection.has_id() { "--yes".to_owned() } else { format!("{id} --yes") };
            (self.action(instruction, resolved, preview.has_refusals), text!("to skip the question, add `{options}`"))
        };
        let cause = if self.yes { "--yes does not confirm that" } else { "not confirmed" };
        Ok(Question {
            screen: preview.screen,
            shows_the_nodes: false,
            action,
            runs_here: cluster.is_some(),
            not_confirmed: Failure::usage(format!("{cause}, so nothing was changed")),
            if_unanswered: Silence::Fail(remedy),
        })
    }

    fn action(&self, instruction: &Instruction, resolved: &Resolved, has_refusals: bool) -> String {
        let verb = if matches!(instruction.verb, Verb::Retry(_)) { "Retry" } else { "Roll back" };
        let mut action = verb.to_owned();
        if let Some(name) = resolved.subject.cluster()
            && self.client.config.clusters.len() > 1
        {
            action += &format!(" {}", plain(name.as_str()));
        }
        if has_refusals {
            action += " anyway";
        }
        action
    }

    /// Names the update that `--yes` would apply to, and returns the error that asks for its ID.
    fn refuse_without_an_id(&self, instruction: &Instruction, resolved: &Resolved, follow_up: &FollowUp) -> Failure {
        let subject = &resolved.subject;
        let mut screen = Screen::of_lines([Text::from("Latest: ").then(preview::mention(subject, self.client.clock))]);
        screen.push_all(resolved.caveat(follow_up));
        self.client.note(screen);

        let command = if matches!(instruction.verb, Verb::Retry(_)) { Suggestion::Retry } else { Suggestion::Rollback };
        Failure::usage("--yes needs the ID of an update that has ended, so nothing was changed")
            .with_remedy(text!("to see the plan: {}", command(subject.update)))
    }
}

/// Describes a new update that `--yes` runs here, because no preview has.
fn describe_request(update: UpdateId, resolved: &Resolved, follow_up: &FollowUp) -> Screen {
    let mut screen = Screen::from(text!("Requested: {} ({})", describe(follow_up), update));
    screen.push_all(resolved.caveat(follow_up));
    screen.push_all(resolved.missing_waivers(follow_up));
    if follow_up.request.not_before.is_some() {
        screen.append(start_without_waiting(resolved, follow_up, RetryStage::PickedUp(update)));
    }
    screen.push(risk(&resolved.subject));
    screen
}

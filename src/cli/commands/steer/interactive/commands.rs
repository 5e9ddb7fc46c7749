//! `resume`, `approve` and `cancel` at a keyboard. Each appends one command to an unfinished update.

use super::recheck::changed_during_the_question;
use super::{Control, Outcome, Question, Silence};
use crate::aggregate::follow_up::Meaning;
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::app::steer::{SteeringCommand, approval};
use crate::app::tracked::Tracked;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::commands::steer::{self, explain, headline};
use crate::cli::output::display::approval_screen;
use crate::cli::queries::cluster_polls::ClusterPolls;
use crate::domain::ids::{Revision, UpdateId};
use crate::update::event::ResumeRequested;
use crate::views::trouble::Heard;

impl Control<'_> {
    /// Records a command without a question, and offers to run the update.
    pub async fn steer(&self, update: UpdateId, command: SteeringCommand, answers: Option<u64>) -> Outcome {
        let Self { asked, log, clock, .. } = *self;
        let advice = steer::store(update, command, answers.map(Revision), asked.clone(), log, clock).await?;
        Ok(self.offer(update, advice).await)
    }

    /// Asks first if it would run a paused update, because a recorded `resume` lets any later worker continue.
    pub async fn resume(&self, update: UpdateId) -> Outcome {
        // A script relies on the command being recorded.
        let may_be_a_script = !self.can_ask() || self.keyboard.leads_the_session();
        let shown = match self.resumption(Tracked::read(self.log, self.clock, update).await?) {
            Some(shown) if !may_be_a_script => shown,
            Some(_) | None => return self.steer(update, SteeringCommand::Resume, None).await,
        };
        if self.cluster_to_run(&shown).await.is_none() {
            // No offer may follow, because declining it would not restore the pause.
            return self.record_only(&shown).await;
        }

        let mut screen = headline::with_state("Paused", &shown.subject, self.clock);
        screen.push_all(headline::pause(&shown.subject));
        let question = Question {
            screen,
            action: "Resume".to_owned(),
            runs_here: true,
            not_confirmed: Failure::usage("not confirmed, so the update stays paused"),
            if_unanswered: Silence::Record("it is resumed, but not run"),
        };
        let resolve = async |tracked| self.resumption(tracked).ok_or_else(|| changed_during_the_question(update));
        self.ask_and_record(&shown, question, resolve).await
    }

    /// Resolves `resume`, if the update is paused. A cancelled update ignores its pause.
    fn resumption(&self, tracked: Tracked) -> Option<Resolved> {
        let state = tracked.state();
        if state.expected_pause().is_none() || state.cancelled.is_some() || state.end.is_some() {
            return None;
        }

        let ByAndWhy { by, why } = self.asked.clone();
        Some(Resolved::of_one(tracked, Meaning::Append(ResumeRequested { by, why }.into())))
    }

    /// `approve` without `--answers`: shows the pending approval, and grants exactly that one.
    pub async fn approve(&self, update: UpdateId) -> Outcome {
        let Self { log, clock, settings, .. } = *self;
        let tracked = Tracked::read(log, clock, update).await?;
        let Some(gate) = tracked.state().requested_approval().map(|awaited| awaited.revision) else {
            // It fails, and says why.
            return self.steer(update, SteeringCommand::Approve, None).await;
        };
        let resolve = async |tracked: Tracked| {
            let ByAndWhy { by, why } = self.asked.clone();
            let granted = approval(tracked.state(), Some(gate), by, why).map_err(|error| explain(error, &tracked))?;
            Ok(Resolved::of_one(tracked, Meaning::Append(granted)))
        };
        let shown = resolve(tracked).await?;

        let tracked = &shown.subject;
        let runs_here = self.cluster_to_run(&shown).await.is_some();
        let poll = ClusterPolls { config: &settings.config, clients: Some(settings), clock }.during(tracked).await;
        let account = tracked.account_with(&Heard::default(), poll.as_ref(), clock);
        let question = Question {
            screen: approval_screen(tracked, &account, clock.wall()),
            action: "Approve".to_owned(),
            runs_here,
            not_confirmed: Failure::usage("not confirmed, so nothing was approved"),
            if_unanswered: Silence::Fail(format!("to approve: esdb-rollout approve {update} --answers {gate}")),
        };
        self.ask_and_record(&shown, question, resolve).await
    }
}

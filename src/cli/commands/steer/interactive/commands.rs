//! `resume`, `approve` and `cancel` at a keyboard. Each appends at most one command to an unfinished update.

use tokio::sync::Mutex;

use super::recheck::changed_during_the_question;
use super::{Control, Outcome, Question, Silence};
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::app::steer::{SteeringCommand, approval};
use crate::app::waiting_requests::queued_requests;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::client::Client;
use crate::cli::commands::steer::{self, explain};
use crate::cli::follow::response::update_ahead_warning;
use crate::cli::output::print::note;
use crate::cli::queries::freezes::ActiveFreezes;
use crate::domain::ids::{Revision, UpdateId};
use crate::event::ResumeRequested;
use crate::lifecycle::state::State;
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::update::follow_up::Meaning;
use crate::views::frame::Steps;
use crate::views::screen::Screen;
use crate::views::why::held_by_a_person;
use crate::views::{Suggestion, text};

/// What an answer to `resume` relies on.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Course {
    is_paused: bool,
    is_cancelled: bool,
    rolls_back: bool,
    has_ended: bool,
}

impl Course {
    fn of(state: &State) -> Self {
        let is_cancelled = state.cancelled.is_some();
        let has_ended = state.end.is_some();
        // A cancelled update ignores its pause.
        let is_paused = state.expected_pause().is_some() && !is_cancelled && !has_ended;
        Self { is_paused, is_cancelled, rolls_back: state.rollback.is_some(), has_ended }
    }
}

impl Control<'_> {
    /// Records a command without a question, and offers to run the update.
    pub async fn steer(&self, update: UpdateId, command: SteeringCommand, answers: Option<u64>) -> Outcome {
        let affected = steer::store(update, command, answers.map(Revision), self.asked.clone(), self.client).await?;
        Ok(self.offer(update, affected).await)
    }

    /// Shows an update that nothing runs, and asks whether to run it here. Only a pause needs a command, and that is
    /// recorded after the question, because it lets any later worker continue.
    pub async fn resume(&self, update: UpdateId) -> Outcome {
        // A script relies on the command being recorded.
        let may_be_a_script = !self.can_ask() || self.keyboard.leads_the_session();
        let shown = self.resumption(self.client.read(update).await?);
        let course = Course::of(shown.subject.state());
        if may_be_a_script || self.cluster_to_run(&shown).await.is_none() {
            // Repeating this command would not run the update either.
            let client = Client { out: &self.client.out.without_offers(), ..self.client };
            let reader = Mutex::new(self.reader.lock().await.clone().read_by(&client.out.audience));
            return Control { client, reader, ..*self }.resume_without_question(&shown, may_be_a_script).await;
        }

        let reader = self.read_after_expiry(&shown.subject).await;
        let (outcome, if_unanswered) = if course.is_paused {
            ("the update stays paused", "it is resumed, but not run")
        } else {
            ("nothing was changed", "it is not run here")
        };
        let question = Question {
            screen: self.frame(&shown.subject, &reader).await,
            shows_the_nodes: true,
            action: "Resume".to_owned(),
            runs_here: true,
            not_confirmed: Failure::usage(format!("not confirmed, so {outcome}")),
            if_unanswered: Silence::Record(if_unanswered),
        };
        let resolve = async |tracked: Tracked| {
            let is_unchanged = Course::of(tracked.state()) == course;
            if is_unchanged { Ok(self.resumption(tracked)) } else { Err(changed_during_the_question(update)) }
        };
        self.ask_and_record(&shown, question, resolve).await
    }

    async fn resume_without_question(&self, shown: &Resolved, may_be_a_script: bool) -> Outcome {
        let tracked = &shown.subject;
        if may_be_a_script {
            return self.steer(tracked.update, SteeringCommand::Resume, None).await;
        }
        if Course::of(tracked.state()).is_paused {
            // No offer may follow, because declining it would not restore the pause.
            return self.record_only(shown).await;
        }
        if let Some(cluster) = tracked.cluster()
            && self.is_alone(cluster).await
            && let Some(refusal) = self.obstacle(tracked).await
        {
            return Err(refusal);
        }
        self.steer(tracked.update, SteeringCommand::Resume, None).await
    }

    /// What the update waits for, if `resume` cannot change that.
    async fn obstacle(&self, tracked: &Tracked) -> Option<Failure> {
        if let Some(gate) = held_by_a_person(tracked.update, tracked.state(), tracked.history.recorded()) {
            let refusal = Failure::usage(text!("nothing was changed: {}", gate.sentence()));
            return Some(refusal.with_remedy(gate.remedy.unwrap_or_default()));
        }

        let mut screen = Screen::from("nothing was changed: the request cannot run yet");
        screen.append(Box::pin(update_ahead_warning(tracked, self.client.log, self.client.clock)).await?);
        Some(Failure::usage(screen))
    }

    /// What `resume` means if it runs the update.
    fn resumption(&self, tracked: Tracked) -> Resolved {
        let ByAndWhy { by, why } = self.asked.clone();
        let meaning = if Course::of(tracked.state()).is_paused {
            Meaning::Append(ResumeRequested { by, why }.into())
        } else {
            Meaning::Continue { update: tracked.update, resume: None }
        };
        Resolved::of_one(tracked, meaning)
    }

    /// The screen of `status`, for a question. Its poll never prompts for credentials.
    async fn frame(&self, tracked: &Tracked, reader: &StatusReader) -> Screen {
        let poll = async { self.client.poll(tracked.cluster()?, tracked.members()).await };
        let freezes = ActiveFreezes::read(tracked.cluster(), self.client.log, self.client.clock);
        let queued = async {
            let Some(cluster) = tracked.cluster() else { return Vec::new() };
            queued_requests(self.client.log, self.client.clock, cluster, None, note).await
        };
        let (poll, freezes, queued) = tokio::join!(poll, freezes, queued);

        let mut account = reader.status(tracked, poll.as_ref(), self.client.clock);
        account.status.add(queued);
        freezes.add_to(&mut account, self.client.clock);
        let mut screen = account.frame(Steps::Omitted);
        screen.push("");
        screen
    }

    /// `approve` without `--answers`: shows the pending approval, and grants exactly that one.
    pub async fn approve(&self, update: UpdateId) -> Outcome {
        let tracked = self.client.read(update).await?;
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

        let runs_here = self.cluster_to_run(&shown).await.is_some();
        let question = Question {
            // A missing worker would take the place of the gate as the cause.
            screen: self.frame(&shown.subject, &self.client.reader()).await,
            shows_the_nodes: true,
            action: "Approve".to_owned(),
            runs_here,
            not_confirmed: Failure::usage("not confirmed, so nothing was approved"),
            if_unanswered: Silence::Fail(text!(
                "to approve: {}",
                Suggestion::Approve { update, answers: gate, is_requested: false }
            )),
        };
        self.ask_and_record(&shown, question, resolve).await
    }
}

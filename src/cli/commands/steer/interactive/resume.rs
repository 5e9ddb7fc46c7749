//! `resume` at a keyboard. If it offers to run a paused update, it asks before it stores anything, because a stored
//! `resume` lets any later worker continue.

use std::time::Duration;

use super::{Accepted, Control, YES_ACCEPTS, changed_during_the_question, note_how_to_run, risk};
use crate::aggregate::Entry;
use crate::app::append::append_command;
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::app::steer::SteeringCommand;
use crate::app::tracked::Tracked;
use crate::app::unfinished::recover_command;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::commands::steer::advice::Advice;
use crate::cli::commands::steer::{self, POLL_INTERVAL, RESPONSE_TIMEOUT, headline};
use crate::cli::output::keyboard::Consent;
use crate::cli::output::print::note;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::ports::Clock;
use crate::update::event::{Event, Kind, ResumeRequested};
use crate::update::state::{Body, Recorded, State};
use crate::views::hearing::Hearing;
use crate::views::plain;
use crate::views::trouble::Heard;
use crate::worker::listen;

/// An `apply` whose lease expires within this time is waited for. It has already missed a heartbeat, and a stored
/// command would wait almost as long for its response.
const EXPIRY_WAIT: Duration = RESPONSE_TIMEOUT.saturating_add(Duration::from_secs(2));

impl Control<'_> {
    pub async fn resume(&self, update: UpdateId, asked: ByAndWhy) -> Result<Option<Accepted>, Failure> {
        // Each of these may be a script, which relies on the command being stored.
        if self.yes || self.keyboard.leads_the_session() || !self.keyboard.is_idle() {
            return self.steer(update, SteeringCommand::Resume, None, asked).await;
        }

        let paused = Tracked::read(self.log, self.clock, update).await?;
        if !is_paused(paused.state()) {
            return self.steer(update, SteeringCommand::Resume, None, asked).await;
        }

        let Some(cluster) = self.cluster_without_a_worker(&paused).await else {
            return self.resume_without_an_offer(update, asked).await;
        };
        let command = Event::from(ResumeRequested { by: asked.by.clone(), why: asked.why.clone() });
        let resumed = with_command(&paused, &command, self.clock);
        let heard = self.holder_after_expiry(paused.state()).await;
        if !self.only_needs_to_run(&resumed, &cluster, &heard).await {
            return self.resume_without_an_offer(update, asked).await;
        }

        let consent = self.ask_to_resume(&paused, &heard).await;
        let mut current = paused.clone();
        let new_events = current.catch_up(self.log, self.clock).await;
        if was_steered(&paused, &current) {
            return Err(changed_during_the_question());
        }
        if consent == Consent::Declined {
            return Err(not_confirmed(&current, &cluster));
        }

        // Any new event may have changed who runs the update, or what it waits for.
        if new_events? > 0 {
            return self.resume_without_an_offer(update, asked).await;
        }

        append_command(self.log, self.clock, update, &command).await?;
        if consent == Consent::Given {
            return Ok(Some(Accepted { update, cluster, asked }));
        }
        headline::show(&resumed, &command, self.clock);
        note(YES_ACCEPTS);
        note_how_to_run(update);
        Ok(None)
    }

    /// No offer may follow, because declining it would not restore the pause.
    async fn resume_without_an_offer(&self, update: UpdateId, asked: ByAndWhy) -> Result<Option<Accepted>, Failure> {
        steer::store(update, SteeringCommand::Resume, None, asked, self.log, self.clock).await?.show();
        Ok(None)
    }

    async fn ask_to_resume(&self, paused: &Tracked, heard: &Heard) -> Consent {
        let mut context = headline::with_state("Paused", paused, self.clock);
        context.push_all(Advice::for_unread_command(paused, heard, self.clock).findings);
        context.push(risk(paused));
        self.keyboard.answer_to_offer(&context, "Resume, and run the update here?", "it is resumed, but not run").await
    }

    /// The state of the lease holder. If the lease of an `apply` is about to expire, waits for that or a heartbeat.
    async fn holder_after_expiry(&self, state: &State) -> Heard {
        let Some(holder) = &state.holder else { return Heard::default() };

        let mut monitor = Hearing::of(holder, self.clock.now());
        loop {
            listen(&mut monitor, self.log, self.clock).await;
            let now = self.clock.now();
            let heard = monitor.heard(now);
            let expires_soon = monitor.silent(now.after(EXPIRY_WAIT)).is_some();
            if !heard.is_foreground() || heard.silent.is_some() || !expires_soon {
                return heard;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A cancelled update ignores its pause.
fn is_paused(state: &State) -> bool {
    state.expected_pause().is_some() && state.cancelled.is_none() && state.end.is_none()
}

/// The update as it would be once `command` is stored.
fn with_command(tracked: &Tracked, command: &Event, clock: &dyn Clock) -> Tracked {
    let revision = tracked.history.next_revision();
    let mut changed = tracked.clone();
    changed.history.push(Entry::appended(command.clone().into(), revision, fresh_id(), clock.wall(), clock.now()));
    changed
}

/// Whether a command has been stored since `shown`, or an external change has been found, which `resume` would accept.
fn was_steered(shown: &Tracked, current: &Tracked) -> bool {
    let is_command =
        |recorded: &Recorded| matches!(&recorded.body, Body::Event(event) if event.kind() == Kind::Command);
    let new_events = &current.history.recorded()[shown.history.recorded().len()..];
    new_events.iter().any(is_command) || current.state().foreign != shown.state().foreign
}

fn not_confirmed(paused: &Tracked, cluster: &ClusterName) -> Failure {
    let failure = Failure::usage("not confirmed, so the update stays paused");
    match paused.history.update().node_out_of_service() {
        Some(node) => failure.with_remedy(plain(&format!("to bring {node} back: {}", recover_command(cluster)))),
        None => failure,
    }
}

//! The control commands at a keyboard. Each stores its command as it does for a script, and offers to run the update if
//! no other process would. None asks more than one question. `approve`, `resume` of a paused update, and a `retry` or
//! `rollback` that requests a new update ask before they store anything.
//!
//! If the user accepts, the dispatcher runs the session of `apply --update`.

mod follow_up;
mod plan;
mod preview;
mod refusals;
mod resume;

use crate::app::admissions::recent_admissions;
use crate::app::append::append_command;
use crate::app::failure::Failure;
use crate::app::steer::SteeringCommand;
use crate::app::tracked::Tracked;
use crate::app::unfinished::only_needs_to_end;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::commands::steer::advice::Advice;
use crate::cli::commands::steer::{self, is_apply_gone};
use crate::cli::output::display::approval_screen;
use crate::cli::output::keyboard::{Consent, Keyboard, NOTHING_IS_CHANGED};
use crate::cli::output::print::{note, note_screen};
use crate::cli::queries::cluster_polls::ClusterPolls;
use crate::cli::queries::heard::of_worker;
use crate::config::Settings;
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::foreground::is_paused_by_an_operator;
use crate::ports::{Clock, EventLog};
use crate::update::event::ApprovalGranted;
use crate::views::screen::Screen;
use crate::views::trouble::Heard;
use crate::worker::session::Heartbeats;

/// The released target, which JSON logs show and `RUST_LOG` filters on.
const LOG_TARGET: &str = "esdb_rollout::cli::commands::control";

const YES_ACCEPTS: &str = "--yes accepts this offer without a question.";

/// An update that the user has agreed to run in this process. The command for it is stored.
pub(crate) struct Accepted {
    pub update: UpdateId,
    pub cluster: ClusterName,
    pub asked: ByAndWhy,
}

pub(crate) struct Control<'a> {
    pub keyboard: &'a Keyboard,
    /// Whether to do what a script would, and to accept the offer.
    pub yes: bool,
    pub settings: &'a Settings,
    pub log: &'a dyn EventLog,
    pub clock: &'a dyn Clock,
}

impl Control<'_> {
    /// Stores `resume`, `cancel` or `approve`, and offers to run the update.
    pub async fn steer(
        &self,
        id: UpdateId,
        steering: SteeringCommand,
        answers: Option<u64>,
        asked: ByAndWhy,
    ) -> Result<Option<Accepted>, Failure> {
        let Self { log, clock, .. } = *self;
        let advice = steer::store(id, steering, answers.map(Revision), asked.clone(), log, clock).await?;
        Ok(self.offer(id, asked, advice).await)
    }

    /// Offers to run an update whose command is stored, if that is the only step left. Otherwise prints the advice.
    async fn offer(&self, update: UpdateId, asked: ByAndWhy, advice: Advice) -> Option<Accepted> {
        let Some((tracked, cluster)) = self.runnable(update).await else {
            advice.show();
            return None;
        };

        let mut context = Screen::of_lines(advice.findings);
        if self.yes {
            context.push(risk(&tracked));
            note_screen(&context);
            return Some(Accepted { update, cluster, asked });
        }

        context
            .push_all(["No worker is running it. It can run here, or wait for `apply` or a worker.", risk(&tracked)]);
        match self.keyboard.answer_to_offer(&context, "Run the update here?", "it is not run here").await {
            Consent::Given => return Some(Accepted { update, cluster, asked }),
            Consent::Declined => {}
            Consent::Unanswered => note(YES_ACCEPTS),
        }
        note_how_to_run(update);
        None
    }

    /// The update and its cluster, if running it is the only step left, and the user can be asked.
    async fn runnable(&self, update: UpdateId) -> Option<(Tracked, ClusterName)> {
        let tracked = or_no_offer(Tracked::read(self.log, self.clock, update).await)?;
        if tracked.state().end.is_some() {
            return None;
        }

        let cluster = self.cluster_without_a_worker(&tracked).await?;
        let heard = of_worker(self.log, self.clock, tracked.state()).await;
        if !self.only_needs_to_run(&tracked, &cluster, &heard).await {
            return None;
        }

        let can_confirm = self.yes || self.keyboard.is_idle();
        can_confirm.then_some((tracked, cluster))
    }

    /// Whether an unfinished update waits for nothing but a process to run it. `heard` is about its lease holder.
    async fn only_needs_to_run(&self, tracked: &Tracked, cluster: &ClusterName, heard: &Heard) -> bool {
        let state = tracked.state();
        if state.holder.is_some() {
            return is_apply_gone(heard) && tracked.account(heard, self.clock).only_needs_apply();
        }
        if state.cancelled.is_some() || is_paused_by_an_operator(state) {
            return false;
        }

        let Some(request) = &state.request else { return false };
        self.can_start(cluster, request.supersedes).await
    }

    /// Whether a request that no worker has picked up would start now. False if a read fails.
    async fn can_start(&self, cluster: &ClusterName, supersedes: Option<UpdateId>) -> bool {
        let Some(admissions) = or_no_offer(recent_admissions(self.log, cluster, 1).await) else { return false };
        let Some(active) = admissions.active else { return true };

        let Some(active) = or_no_offer(Tracked::read(self.log, self.clock, active).await) else { return false };
        if active.state().end.is_some() {
            return true;
        }

        supersedes == Some(active.update) && self.is_left_by_its_apply(&active).await
    }

    /// The update's cluster, if it is configured here, and no standing worker is configured or was heard recently.
    async fn cluster_without_a_worker(&self, tracked: &Tracked) -> Option<ClusterName> {
        let cluster = &tracked.state().request.as_ref()?.cluster;
        if self.settings.standing_worker || !self.settings.config.clusters.contains_key(cluster) {
            return None;
        }

        let has_no_worker =
            Heartbeats::new(Some(cluster.clone()), self.clock.now()).finds_none_recently(self.log).await;
        has_no_worker.then(|| cluster.clone())
    }

    async fn is_left_by_its_apply(&self, tracked: &Tracked) -> bool {
        is_apply_gone(&of_worker(self.log, self.clock, tracked.state()).await)
    }

    /// Asks whether to do `action`, and in the same question whether to run the update.
    async fn confirm(&self, action: &str, mut shown: Screen, tracked: &Tracked, runs_here: bool) -> Consent {
        if !runs_here {
            return self.keyboard.answer_to_offer(&shown, &format!("{action}?"), NOTHING_IS_CHANGED).await;
        }
        shown.push(risk(tracked));
        self.keyboard.answer_to_offer(&shown, &format!("{action}, and run the update here?"), NOTHING_IS_CHANGED).await
    }

    /// `approve` without `--answers`: shows the pending approval, and grants exactly that one.
    pub async fn approve(&self, update: UpdateId, asked: ByAndWhy) -> Result<Option<Accepted>, Failure> {
        let Self { log, clock, settings, .. } = *self;
        let mut tracked = Tracked::read(log, clock, update).await?;
        let state = tracked.state();

        let mut confirmed = None;
        let mut cluster_to_run = None;
        if let Some(awaited) = state.requested_approval()
            && state.end.is_none()
        {
            let is_last_step = state.parked.is_none() && !is_paused_by_an_operator(state);
            if let Some(cluster) = self.cluster_without_a_worker(&tracked).await
                && is_last_step
                && self.is_left_by_its_apply(&tracked).await
            {
                cluster_to_run = Some(cluster);
            }

            let poll = ClusterPolls { config: &settings.config, clients: Some(settings), clock }.during(&tracked).await;
            let account = tracked.account_with(&Heard::default(), poll.as_ref(), clock);
            let shown = approval_screen(&tracked, &account, clock.wall());
            match self.confirm("Approve", shown, &tracked, cluster_to_run.is_some()).await {
                Consent::Given => confirmed = Some(awaited.revision),
                Consent::Declined => return Err(Failure::usage("not confirmed, so nothing was approved")),
                // The error below has the command that needs no answer.
                Consent::Unanswered => {}
            }
        }

        // Any new event may have changed who runs the update, or what it waits for.
        if let Some(answers) = confirmed
            && let Some(cluster) = cluster_to_run
            && tracked.catch_up(log, clock).await? == 0
        {
            let ByAndWhy { by, why } = asked.clone();
            let granted = ApprovalGranted { answers, check: None, node: None, until: None, by, why };
            append_command(log, clock, update, &granted.into()).await?;
            return Ok(Some(Accepted { update, cluster, asked }));
        }

        let advice = steer::store(update, SteeringCommand::Approve, confirmed, asked, log, clock).await?;
        advice.show();
        Ok(None)
    }
}

fn note_how_to_run(update: UpdateId) {
    note(&format!("To run it: esdb-rollout apply --update {update}"));
}

fn changed_during_the_question() -> Failure {
    Failure::usage("the update has changed during the question, so this command did nothing")
        .with_remedy("repeat the command")
}

/// A read that only an offer needs does not change the command's result.
fn or_no_offer<T>(read: Result<T, Failure>) -> Option<T> {
    read.inspect_err(|error| tracing::debug!(target: LOG_TARGET, %error, "cannot prepare the question")).ok()
}

/// What to know before this process runs the update.
fn risk(tracked: &Tracked) -> &'static str {
    if tracked.state().end.is_none() && only_needs_to_end(tracked) {
        "Only the cancellation's cleanup is left."
    } else if tracked.history.update().spec().operation.leaves_the_node_serving() {
        "Ctrl-C stops the current node's scavenge, and pauses. Killing this process does not."
    } else {
        "Keep this machine awake and online. Ctrl-C pauses safely."
    }
}

//! A new request finds an unfinished update in its way: `apply` finishes that update's cancellation, or refuses.

use super::attendance::Attendance;
use super::{Apply, NOTHING_STARTED, interrupted};
use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::app::request_differences::differences;
use crate::app::unfinished::{Replacement, is_same_request, only_needs_to_end};
use crate::cli::output::busy;
use crate::cli::output::keyboard::Consent;
use crate::cli::output::print::note;
use crate::event::UpdateRequested;
use crate::exit::Exit;
use crate::foreground::{Goal, is_paused_by_an_operator};
use crate::store::tracked::Tracked;
use crate::views::current_node::last_known;
use crate::views::frame::Steps;
use crate::views::{Suggestion, text};

impl Apply<'_> {
    /// Finishes the cancellation of `old` after confirmation, and then plans the request. Returns `None` if it has done
    /// nothing.
    pub(super) async fn replace_cancelled(
        &self,
        old: &Tracked,
        submission: &Submission,
    ) -> Result<Option<Exit>, Failure> {
        // A job that is run again must not restart what an operator has cancelled.
        let is_rerun = self.args.yes && is_same_request(old, &submission.request);
        if !only_needs_to_end(old) || submission.request.supersedes.is_some() || is_rerun {
            return Ok(None);
        }

        let context = text!("update {} is cancelled, but has not ended", old.update).into();
        let is_confirmed = match self.keyboard() {
            Some(keyboard) => tokio::select! {
                biased;
                () = self.interrupted() => return Ok(Some(interrupted(NOTHING_STARTED))),
                consent = keyboard.confirm(self.client.out, context, "Finish that cancellation first?") => consent == Consent::Given,
            },
            None => self.args.yes,
        };
        if !is_confirmed {
            return Ok(None);
        }

        self.client.note(text!("finishing the cancellation of update {}", old.update));
        let mut attendance = Attendance::new(self, old.clone());
        let ending = attendance.pursue(Goal::Finish).await;
        let has_ended = attendance.tracked().state().end.is_some();
        let early_ending = if has_ended { self.interruption() } else { Some(ending) };
        if let Some(ending) = early_ending {
            note("the new update was not started");
            return attendance.conclude(ending).await.map(Some);
        }

        // Its warnings matter for the next update, such as a node that stays drained.
        self.show(attendance.final_status().await.frame(Steps::Shown))?;
        drop(attendance);

        note("\nplanning the new update");
        let answer = self.plan_and_confirm(submission).await?;
        self.start(answer, submission.clone()).await.map(Some)
    }

    /// The refusal of a request that differs from the cluster's unfinished update.
    pub(super) fn different_request(&self, unfinished: &Tracked, request: &UpdateRequested) -> Failure {
        // The options matter only if the user may take the two requests for the same.
        let stored = unfinished.state().request.as_ref();
        let is_same_change = unfinished.history.update().spec().operation.name() == request.spec.operation.name()
            && stored.is_some_and(|stored| stored.target_instance_type == request.target_instance_type);
        let progress = unfinished.progress(self.client.clock);
        let mut details = Vec::new();
        if progress.is_rolling_back() {
            let target = unfinished.state().rollback_target();
            let command = if is_paused_by_an_operator(unfinished.state()) {
                Suggestion::Resume(unfinished.update)
            } else {
                Suggestion::Run(unfinished.update)
            };
            details.push(text!("To continue the rollback{target}: {}", command));
        } else if is_same_change && unfinished.state().cancelled.is_none() {
            details.extend(differences(unfinished, request).iter().map(|line| text!("  {line}")));
            details.push(text!("To continue it with its own options: {}", Suggestion::Run(unfinished.update)));
        }

        let update = unfinished.history.update();
        if let Some(node) = update.node_out_of_service() {
            let known = last_known(update, node);
            details.push(text!(
                "As last recorded, {known}. To bring it back: {}",
                Suggestion::Recover(self.cluster.clone())
            ));
        }
        busy::refusal(&self.cluster, unfinished, details, Replacement::Supersede, self.client.clock)
    }
}

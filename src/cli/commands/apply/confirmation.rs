//! Shows the plan of a new update with its warnings, and asks for confirmation.

use std::sync::atomic::Ordering;

use futures::FutureExt;

use super::task::requested_earlier;
use super::{Apply, Foreground, NOTHING_STARTED, note_if_slow, waits};
use crate::app::failure::Failure;
use crate::app::first_write::{self, Candidate, FirstWrite};
use crate::app::plan::{PlanTarget, make_plan};
use crate::app::request::Submission;
use crate::app::submit;
use crate::cli::client::Client;
use crate::cli::commands::plan;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::follow::response::not_submitted;
use crate::cli::output::format::Output;
use crate::cli::output::keyboard::Keyboard;
use crate::cli::output::print::{note, print_json, warn};
use crate::cli::queries::first_write::confirm as confirm_first_write;
use crate::cli::queries::permissions::check_first_write;
use crate::event::Spec;
use crate::ports::ReadError;
use crate::store::tracked::Tracked;
use crate::views::plan::PlanView;
use crate::worker::neighbours;

/// The result of showing a plan.
pub(super) enum Confirmation {
    Given(Box<PlanView>),
    Refused,
    NothingToDo,
    /// Another process has requested the update of `--id` meanwhile.
    Exists(Box<Tracked>),
    Interrupted,
}

impl Apply<'_> {
    /// Shows the plan and the warnings, and asks for confirmation. Writes nothing.
    pub(super) async fn plan_and_confirm(&self, submission: &Submission) -> Result<Confirmation, Failure> {
        tokio::select! {
            biased;
            () = self.interrupted() => Ok(Confirmation::Interrupted),
            confirmed = Box::pin(self.ask_about_plan(submission)) => confirmed,
        }
    }

    async fn ask_about_plan(&self, submission: &Submission) -> Result<Confirmation, Failure> {
        let spec = &submission.request.spec;
        let Self { foreground: Foreground { worker, .. }, known_commands, .. } = self;
        let Client { log, clock, .. } = self.client;

        let checked = submit::check(submission, known_commands, log, clock).await;
        checked.map_err(|error| not_submitted(error, &submission.request))?;

        let target = PlanTarget { cluster: self.handle, neighbours: &neighbours(&worker.clusters, &self.cluster) };
        let ahead = plan::note_ahead(&self.cluster, self.client);
        let local_refusal = async {
            let refusal = known_commands.local_refusal(spec, &self.cluster, log, clock).await;
            refusal.or(Box::pin(check_first_write(self.client.config, &self.cluster, log)).await)
        };
        let queued = plan::note_queued(&self.cluster, Some(&submission.request), self.client);
        let refusal = futures::future::join3(queued, ahead, local_refusal).map(|((), (), refusal)| refusal);
        let planning = make_plan(submission, known_commands, target, log, &worker.clock, refusal);
        // This loads the credentials, which may take longer than the plan's checks allow.
        let expiry = self.foreground.credentials_expiry(&self.cluster).await;
        let (plan, sizes) = plan::with_progress(Box::pin(planning), &self.cluster, waits::OBSERVATION, false).await;
        if let Some(tracked) = requested_earlier(self.client, self.args.id, submission).await? {
            return Ok(Confirmation::Exists(Box::new(tracked)));
        }

        self.show(plan::screen(&plan, &sizes, self.args.verbose, self.client))?;
        let ends_with_a_label = plan.ends_with_a_label() && !self.args.verbose;
        let is_refused = plan.is_refused();
        if is_refused || !plan.has_work() {
            if self.args.output == Output::Json {
                ignore_broken_pipe(print_json(&plan))?;
            }
            if is_refused {
                self.note_first_writes(spec).await;
            }
            return Ok(if is_refused { Confirmation::Refused } else { Confirmation::NothingToDo });
        }

        if !ends_with_a_label {
            note("");
        }
        self.note_local_warnings(spec);
        let steps_to_run = plan.steps.iter().filter(|step| step.already.is_none());
        let node_seconds = steps_to_run.map(|step| step.out_of_service_seconds).collect();
        self.announce_risks(&submission.request, node_seconds, expiry);
        let mut announcing = std::pin::pin!(self.announce_runner(spec));
        let is_announced = announcing.as_mut().now_or_never().is_some();

        for write in self.first_writes(spec).await? {
            confirm_first_write(&write, self.client.config, self.keyboard()).await?;
            if let Some(cluster) = write.cluster() {
                self.foreground.commands.allow_writes_to(cluster);
            }
        }

        self.confirm("Apply this plan?", NOTHING_STARTED).await?;
        // Until it is known who would run the update, an interrupt must leave no request behind.
        if !is_announced {
            note_if_slow(announcing, &waits::listening()).await;
        }
        Ok(Confirmation::Given(Box::new(plan)))
    }

    /// The first writes of a new update that have no consent yet, at most one for each cluster.
    async fn first_writes(&self, spec: &Spec) -> Result<Vec<FirstWrite>, ReadError> {
        let Foreground { worker, commands, .. } = self.foreground;
        let clusters = worker.clusters.iter().map(|(name, handle)| Candidate {
            name,
            seeds: &handle.seeds,
            admin: Some(handle.admin.clone()),
            allows_writes: commands.may_write_to(name),
        });
        let probed = if spec.probe.is_some() { Some(&self.cluster) } else { None };
        first_write::of_command(self.client.log, &Vec::from_iter(clusters), probed, &**commands).await
    }

    /// Completes the list of what a refused request needs.
    async fn note_first_writes(&self, spec: &Spec) {
        for warning in first_write::warnings(self.first_writes(spec).await) {
            warn(&warning);
        }
    }

    /// Prints the warnings about this machine's commands and its write probe.
    fn note_local_warnings(&self, spec: &Spec) {
        self.client.note(self.known_commands.local_warnings(spec, &self.cluster));
        plan::warn_of_probe(spec, &self.cluster, self.client.config);
    }

    pub(super) async fn confirm(&self, question: &str, outcome: &str) -> Result<(), Failure> {
        let is_idle = || self.keyboard().is_some_and(Keyboard::is_idle);
        let was_idle = is_idle();
        if !self.args.yes {
            self.question.confirm(question, outcome, was_idle).await?;
        }
        self.is_at_keyboard.store(was_idle && is_idle(), Ordering::Relaxed);
        Ok(())
    }
}

//! `apply`: plans an update, asks for confirmation, and runs the ordinary worker for it in the foreground.

mod args;
mod foreground;
mod interrupts;
pub(super) mod notice;
mod prompt;
mod session;
mod standing;

use futures::FutureExt;
use futures::future::maybe_done;

pub use self::args::ApplyArgs;
pub use self::foreground::Foreground;
pub use self::interrupts::{Interrupt, listen as listen_for_interrupts};
use self::session::{Ending, Goal, Session};
use crate::aggregate::Spec;
use crate::app::append::append_command;
use crate::app::plan::make_plan;
use crate::app::request::Submission;
use crate::app::start::submit;
use crate::app::tracked::Tracked;
use crate::app::unfinished::{
    abandoned_request, is_paused, is_paused_by_apply, is_same_request, node_out_of_service, read_even_without_leader,
    recover_command, superseded_update, unfinished_update,
};
use crate::app::waiting_requests::{holder_is_standing_worker, standing_worker};
use crate::cli::failure::{Failure, ignore_broken_pipe};
use crate::cli::follow::{Follow, Follower};
use crate::cli::init::{initialise, user_may_not_read_all};
use crate::cli::start::StartArgs;
use crate::cli::{Output, cluster_or_only, note, plan, print, start};
use crate::config::Config;
use crate::domain::ids::{ClusterName, UpdateId, WorkerName};
use crate::exit::Exit;
use crate::update::event::{ResumeRequested, UpdateRequested};
use crate::views::plain;
use crate::views::plan::PlanView;
use crate::views::trouble::Heard;
use crate::views::why::PAUSED_BY_APPLY;
use crate::worker::{ClusterHandle, advance_checkpoint, checkpoint, neighbours};

const NOTHING_STARTED: &str = "nothing was started";

/// Runs `apply`, and returns the update's exit code.
///
/// # Errors
/// Fails if the request is refused or not confirmed, or if the event store is lost.
pub async fn run(args: &ApplyArgs, config: &Config, foreground: &Foreground) -> Result<Exit, Failure> {
    let apply = Apply { args, config, foreground };
    let (log, clock) = (foreground.log(), foreground.clock());
    if let Some(update) = args.update {
        return apply.resume(read_even_without_leader(log, clock, update).await?).await;
    }
    if args.recover {
        return apply.recover(cluster_or_only(args.start.request.cluster.as_deref(), config)?).await;
    }
    let (mut submission, spec) = args.operation.request(&args.start.request, config)?;
    foreground.known_commands.narrow_waivers(&mut submission);
    let request = &submission.request;
    apply.handle(&request.cluster)?;
    match unfinished_update(log, clock, &request.cluster).await? {
        Some(tracked) if is_same_request(&tracked, request, &spec) => apply.resume(tracked).await,
        Some(tracked) if request.supersedes != Some(tracked.update) => Err(apply.different_request(&tracked)),
        Some(tracked) => apply.supersede(tracked, submission, &spec).await,
        None => apply.start(submission, &spec).await,
    }
}

/// One invocation of `apply`.
struct Apply<'a> {
    args: &'a ApplyArgs,
    config: &'a Config,
    foreground: &'a Foreground,
}

impl Apply<'_> {
    /// Plans, confirms and runs a new update.
    async fn start(&self, mut submission: Submission, spec: &Spec) -> Result<Exit, Failure> {
        let (log, clock) = (self.foreground.log(), self.foreground.clock());
        let cluster = submission.request.cluster.clone();
        let confirmed = tokio::select! {
            biased;
            () = self.interrupted() => return Ok(interrupted(NOTHING_STARTED)),
            confirmed = self.plan_and_confirm(&submission, spec) => confirmed?,
        };
        let (plan, standing) = match confirmed {
            Confirmation::Given { plan, standing } => (plan, standing),
            Confirmation::NotNeeded(exit) => return Ok(exit),
        };
        // Set the digest, so that only the plan that was shown can run. A scheduled or superseding request gets no
        // digest, because the cluster will have changed by the time that request is planned.
        let request = &mut submission.request;
        if request.not_before.is_none() && request.supersedes.is_none() && request.plan_digest.is_none() {
            request.plan_digest.clone_from(&plan.digest);
        }
        if checkpoint(log).await?.1.is_none() {
            initialise(log, clock).await?;
        }
        let update = match abandoned_request(log, clock, &submission.request, spec).await? {
            Some(update) => update,
            None => submit(&submission, spec, log, clock).await?,
        };
        note(&format!("update {update}"));
        let tracked = read_even_without_leader(log, clock, update).await?;
        self.execute(cluster, tracked, standing).await
    }

    /// Replaces the unfinished update `old`. A node that is down is brought back first, because the plan may be refused
    /// or not confirmed.
    async fn supersede(&self, old: Tracked, submission: Submission, spec: &Spec) -> Result<Exit, Failure> {
        let cluster = &submission.request.cluster;
        if old.history.update().node_is_out_of_service() && self.standing_worker_for(cluster, &old).await.is_none() {
            note(&format!("first recovering update {}: {}", old.update, self.headline(&old)));
            let (follower, ending) = self.run_session(cluster.clone(), old, Goal::RestoreNode).await?;
            let exit = exit_of(ending);
            if matches!(exit, Exit::NodeNotRunning | Exit::Interrupted | Exit::TimedOut) {
                note("the superseding update was not requested");
                return self.conclude(follower, exit).await;
            }
        }
        self.start(submission, spec).await
    }

    /// Shows the plan and the warnings, and asks for confirmation. Writes nothing.
    async fn plan_and_confirm(&self, submission: &Submission, spec: &Spec) -> Result<Confirmation, Failure> {
        let Foreground { worker, known_commands, .. } = self.foreground;
        let (log, clock, request) = (self.foreground.log(), self.foreground.clock(), &submission.request);
        start::refuse_if_invalid(submission, spec, known_commands, log, clock).await?;
        let cluster = (self.handle(&request.cluster)?, &neighbours(&worker.clusters, &request.cluster));
        let queued = plan::note_queued(&request.cluster, log, clock).map(|()| None);
        let planning = make_plan(submission, spec, known_commands, cluster, log, &worker.clock, queued);
        let planning = std::pin::pin!(planning);
        let mut planning = std::pin::pin!(plan::with_progress(planning, &request.cluster));
        // Confirming that no worker is running takes longer than planning, so do both concurrently.
        let mut search = std::pin::pin!(maybe_done(standing_worker(log, clock, &request.cluster)));
        let (plan, sizes) = tokio::select! {
            planned = &mut planning => planned,
            () = &mut search => planning.await,
        };
        self.show(&plan::text(&plan, &sizes, request, self.args.display.verbose, clock.wall()))?;
        let plan = plan.view().clone();
        if plan.verdict == "refused" || !plan.has_work() {
            if self.args.start.output == Output::Json {
                ignore_broken_pipe(print(&serde_json::to_string(&plan).map_err(Failure::other)?))?;
            }
            return Ok(Confirmation::NotNeeded(if plan.verdict == "refused" {
                Exit::Refused
            } else {
                Exit::Completed
            }));
        }
        if let Some(warning) = self.foreground.probe_warnings.get(&request.cluster).filter(|_| spec.probe.is_some()) {
            note(warning);
        }
        // Permission to read `$all` is needed both to detect a standing worker and to initialise the event store.
        let user = self.foreground.store_user.as_deref();
        log.end_of_log().await.map_err(|error| user_may_not_read_all(error, user).during(NOTHING_STARTED))?;
        search.as_mut().await;
        let standing = search.take_output().flatten();
        let nodes = plan.steps.iter().filter(|step| step.already.is_none()).map(|step| step.out_of_service_seconds);
        self.announce(request, nodes.collect(), standing.as_ref()).await;
        if checkpoint(log).await?.1.is_none() {
            note("The update is recorded in the event store, which this command will initialise first.");
        }
        self.confirm("Apply this plan?", NOTHING_STARTED).await?;
        Ok(Confirmation::Given { plan: Box::new(plan), standing })
    }

    /// Continues an existing update. A node that is down is brought back before any question is asked.
    async fn resume(&self, mut tracked: Tracked) -> Result<Exit, Failure> {
        let (update, state) = (tracked.update, tracked.state());
        let Some(request) = state.request.clone().filter(|_| state.end.is_none()) else {
            let exit = Exit::of(state).unwrap_or(Exit::Other);
            return self.conclude(Follower::new(self.follow(update), tracked), exit).await;
        };
        let cluster = request.cluster.clone();
        self.handle(&cluster)?;
        note(&format!("continuing update {update}: {}", self.headline(&tracked)));
        let standing = self.standing_worker_for(&cluster, &tracked).await;
        let continues_at_once = self.args.yes && !self.is_held_by_an_operator(&tracked);
        if standing.is_none() && !continues_at_once && self.needs_a_worker(&tracked).await {
            let (follower, ending) = self.run_session(cluster.clone(), tracked, Goal::Recover).await?;
            if ending != Some(Ending::Recovered) {
                return self.conclude(follower, exit_of(ending)).await;
            }
            tracked = follower.tracked;
        }
        if self.is_held_by_an_operator(&tracked) {
            note(&format!("apply did not pause this update, so first run: esdb-rollout resume {update}"));
            return self.conclude(Follower::new(self.follow(update), tracked), Exit::Waiting).await;
        }
        let (state, seconds) = (tracked.state(), tracked.history.update().seconds_per_node());
        let nodes = state.remaining().count() + usize::from(state.in_hand.is_some());
        self.announce(&request, vec![seconds; nodes.max(1)], standing.as_ref()).await;
        let unchanged = format!("update {update} was not continued");
        tokio::select! {
            biased;
            confirmed = self.confirm("Continue this update?", &unchanged) => confirmed?,
            () = self.interrupted() => return Ok(interrupted(&unchanged)),
        }
        self.execute(cluster, tracked, standing).await
    }

    /// Brings back the node of the cluster's unfinished update, if there is one, and pauses that update.
    async fn recover(&self, cluster: ClusterName) -> Result<Exit, Failure> {
        self.handle(&cluster)?;
        let Some(tracked) = unfinished_update(self.foreground.log(), self.foreground.clock(), &cluster).await? else {
            note(&format!("cluster {cluster} has no unfinished update, so there is nothing to recover"));
            return Ok(Exit::Completed);
        };
        // A standing worker continues a parked update by itself once the cause is gone, so that update needs the pause.
        let (log, state) = (self.foreground.log(), tracked.state());
        let is_waiting = is_paused(&tracked) || state.needs_a_person() && !holder_is_standing_worker(log, state).await;
        if is_waiting && !self.needs_a_worker(&tracked).await {
            return self.conclude(Follower::new(self.follow(tracked.update), tracked), Exit::Completed).await;
        }
        note(&format!("recovering update {}: {}", tracked.update, self.headline(&tracked)));
        let (follower, ending) = self.run_session(cluster, tracked, Goal::Recover).await?;
        // The recovery succeeds whatever the update's result is, unless a node is still down or the user interrupted
        // it.
        let exit = Some(exit_of(ending)).filter(|exit| matches!(exit, Exit::NodeNotRunning | Exit::Interrupted));
        self.conclude(follower, exit.unwrap_or(Exit::Completed)).await
    }

    /// Runs a confirmed update in this process, or follows it for as long as a standing worker runs it.
    async fn execute(
        &self,
        cluster: ClusterName,
        tracked: Tracked,
        standing: Option<WorkerName>,
    ) -> Result<Exit, Failure> {
        let (mut how, clock) = (self.follow(tracked.update), self.foreground.clock());
        let (mut follower, started) = (Follower::new(how, tracked), clock.now());
        if standing.is_some() {
            lift_own_pause(&follower.tracked, self.foreground, self.args.reason()).await?;
            if let Some(exit) = standing::follow(self.foreground, &cluster, &mut follower, how).await? {
                return Ok(exit);
            }
            follower.note(notice::STANDING_WORKER_LOST);
            how.timeout = how.timeout.map(|limit| limit.saturating_sub(clock.now().since(started)));
        }
        let (follower, ending) = self.run_session_with(cluster, follower, Goal::Finish, how).await?;
        self.conclude(follower, exit_of(ending)).await
    }

    async fn run_session(
        &self,
        cluster: ClusterName,
        tracked: Tracked,
        goal: Goal,
    ) -> Result<(Follower, Option<Ending>), Failure> {
        let how = self.follow(tracked.update);
        self.run_session_with(cluster, Follower::new(how, tracked), goal, how).await
    }

    async fn run_session_with(
        &self,
        cluster: ClusterName,
        follower: Follower,
        goal: Goal,
        how: Follow,
    ) -> Result<(Follower, Option<Ending>), Failure> {
        let mut session =
            Session::start(self.foreground, self.config, (cluster, follower), goal, how, self.args.reason());
        let advancing = advance_checkpoint(&self.foreground.worker).then(|()| std::future::pending());
        let ending = tokio::select! {
            ending = session.run() => ending,
            never = advancing => never,
        };
        let ending = ending.inspect_err(|_| note(&how_to_continue(how.update)))?;
        Ok((session.follower, ending))
    }

    /// Returns the running standing worker that an existing update is left to, if there is one.
    async fn standing_worker_for(&self, cluster: &ClusterName, tracked: &Tracked) -> Option<WorkerName> {
        let (log, clock, state) = (self.foreground.log(), self.foreground.clock(), tracked.state());
        // The search takes seconds, so skip it if the update is known to belong to another `apply`.
        let may_be_served = state.holder.is_none() || holder_is_standing_worker(log, state).await;
        if may_be_served { standing_worker(log, clock, cluster).await } else { None }
    }

    /// Whether the update, or the one that it is waiting to supersede, may have a node out of service or a cleanup that
    /// only a worker can finish.
    async fn needs_a_worker(&self, tracked: &Tracked) -> bool {
        let Ok(superseded) = superseded_update(self.foreground.log(), self.foreground.clock(), tracked).await else {
            return true;
        };
        let update = superseded.as_ref().unwrap_or(tracked).history.update();
        update.node_is_out_of_service() || update.has_pending_cleanup()
    }

    /// Prints the final status, and what to do about an update that has not ended.
    async fn conclude(&self, mut follower: Follower, exit: Exit) -> Result<Exit, Failure> {
        let (log, clock) = (self.foreground.log(), self.foreground.clock());
        // After a forced exit, do not wait for the event store. The session has already warned of a node that is down.
        let is_forced = *self.foreground.interrupts.borrow() == Interrupt::Exit;
        if !is_forced && let Err(error) = follower.finish(log, clock).await {
            // The terminal may be gone, which must not hide the update's exit code.
            note(&format!("cannot print the final status: {error}"));
        }
        let (tracked, state) = (&follower.tracked, follower.tracked.state());
        if state.end.is_none() {
            if let Some(node) = node_out_of_service(tracked).filter(|_| !is_forced) {
                note(&plain(&format!("WARNING: {node} was out of service when the update was last read")));
            }
            let update = tracked.update;
            note(&if state.parked.is_some() && state.cancelled.is_none() {
                format!(
                    "the update is parked; first follow its remedy, including `esdb-rollout retry {update}` if the \
                     remedy names it. Then repeat its command or run: esdb-rollout apply --update {update}"
                )
            } else {
                how_to_continue(update)
            });
        }
        Ok(exit)
    }

    /// Says which process will run the update. `nodes` holds each node's predicted time out of service, in seconds.
    async fn announce(&self, request: &UpdateRequested, nodes: Vec<Option<f64>>, standing: Option<&WorkerName>) {
        if let Some(worker) = standing {
            return note(&plain(&format!(
                "Worker {worker} serves this cluster and runs the update. This command only follows it, so Ctrl-C does \
                 not pause the update."
            )));
        }
        note(notice::FOREGROUND);
        let Some(expiry) = (self.foreground.credentials_expiry)(request.cluster.clone()).await else { return };
        let now = self.foreground.clock().wall();
        let end = notice::estimated_end(request, nodes.into_iter(), now);
        notice::credentials_warning(expiry, end, now).iter().for_each(|warning| note(warning));
    }

    async fn confirm(&self, question: &str, outcome: &str) -> Result<(), Failure> {
        if self.args.yes { Ok(()) } else { prompt::confirm(question, outcome).await }
    }

    async fn interrupted(&self) {
        interrupts::wait_for(&self.foreground.interrupts, |interrupt| interrupt != Interrupt::None).await;
    }

    /// Whether the command must exit because the update waits for a `resume` that only an operator may send. This is
    /// false for a cancelled update, which ignores the pause, and with `--stay`, which waits for the `resume`.
    fn is_held_by_an_operator(&self, tracked: &Tracked) -> bool {
        is_paused(tracked)
            && !is_paused_by_apply(tracked)
            && tracked.state().cancelled.is_none()
            && !self.args.start.stay
    }

    /// The refusal of a request that differs from the cluster's unfinished update.
    fn different_request(&self, unfinished: &Tracked) -> Failure {
        let (update, headline) = (unfinished.update, self.headline(unfinished));
        let cluster = unfinished.state().request.as_ref().map(|request| &request.cluster);
        let recovery = node_out_of_service(unfinished).zip(cluster).map(|(node, cluster)| {
            format!("\n{} is out of service. To bring it back: {}", plain(node.as_str()), recover_command(cluster))
        });
        Failure::refused(format!(
            "update {update} has a different request, and has not finished: {headline}{}\n\
             To continue it: esdb-rollout apply --update {update}\n\
             To replace it, add: --supersede {update}",
            recovery.unwrap_or_default()
        ))
        .during(NOTHING_STARTED)
    }

    fn handle(&self, cluster: &ClusterName) -> Result<&ClusterHandle, Failure> {
        self.foreground.worker.clusters.get(cluster).ok_or_else(|| {
            Failure::usage(format!(
                "cluster {cluster} is not in this configuration; correct --cluster, or add [clusters.{cluster}]"
            ))
        })
    }

    /// Summarises an update, without the time left, because its worker may be dead.
    fn headline(&self, tracked: &Tracked) -> String {
        let mut overview = tracked.account(&Heard::default(), self.foreground.clock()).progress;
        overview.seconds_left = None;
        plain(&overview.headline())
    }

    fn follow(&self, update: UpdateId) -> Follow {
        let StartArgs { timeout, stay, output, .. } = self.args.start;
        Follow { update, timeout, stay, output, events_are_data: false }
    }

    /// Prints the plan. With `--output json`, stdout is reserved for the final object.
    fn show(&self, text: &str) -> Result<(), Failure> {
        match self.args.start.output {
            Output::Table => ignore_broken_pipe(print(text)),
            Output::Json => {
                note(text);
                Ok(())
            }
        }
    }
}

/// The result of showing a plan.
enum Confirmation {
    /// The user confirmed the plan. `standing` is the worker that serves the cluster, if one does.
    Given { plan: Box<PlanView>, standing: Option<WorkerName> },
    /// The plan is refused or changes nothing, so the command exits with this code.
    NotNeeded(Exit),
}

/// Resumes the update if `apply` paused it.
async fn lift_own_pause(tracked: &Tracked, foreground: &Foreground, why: Option<String>) -> Result<(), Failure> {
    if is_paused_by_apply(tracked) {
        let resume = ResumeRequested { by: Some(PAUSED_BY_APPLY.into()), why };
        append_command(foreground.log(), foreground.clock(), tracked.update, &resume.into()).await?;
    }
    Ok(())
}

/// The exit code of a session. `None` means that the user forced the exit.
fn exit_of(ending: Option<Ending>) -> Exit {
    match ending {
        Some(Ending::Outcome(exit)) => exit,
        Some(Ending::Interrupted(_)) | None => Exit::Interrupted,
        Some(Ending::TimedOut) => Exit::TimedOut,
        Some(Ending::Recovered) => Exit::Completed,
    }
}

fn interrupted(outcome: &str) -> Exit {
    note(&format!("\ninterrupted; {outcome}"));
    Exit::Interrupted
}

fn how_to_continue(update: UpdateId) -> String {
    format!("the update has not ended; to continue it, repeat its command or run: esdb-rollout apply --update {update}")
}

//! Runs a worker for one update in this process, shows the progress, and decides when it is safe to exit.
//!
//! Exiting takes three steps. A reason to exit becomes an [`Ending`], which may pause the update. Once the update has
//! no node out of service, the worker is asked to stop. The session returns only after the worker has stopped.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::interrupts::{self, Interrupt};
use super::{Foreground, lift_own_pause};
use crate::app::admissions::queue_wait;
use crate::app::append::append_command;
use crate::app::tracked::Tracked;
use crate::app::unfinished::{is_paused, node_out_of_service, recover_command, superseded_update};
use crate::app::waiting_requests::holder_is_standing_worker;
use crate::cli::failure::Failure;
use crate::cli::follow::{Follow, Follower, POLL_INTERVAL};
use crate::cli::note;
use crate::cli::worker::worker_failure;
use crate::config::Config;
use crate::domain::ids::{ClusterName, Incarnation, NodeName};
use crate::domain::time::Moment;
use crate::exit::Exit;
use crate::lease::LEASE;
use crate::update::event::{AssignedBecause, PauseRequested};
use crate::views::plain;
use crate::views::why::PAUSED_BY_APPLY;
use crate::worker::{Stop, WorkerError};

/// How long the event store may be unavailable while a node is down. The event store may need that node for its quorum,
/// so this timeout is long enough for the worker to start the node and for the server to boot.
const OUTAGE_TIMEOUT_WITH_NODE_DOWN: Duration = Duration::from_secs(10 * 60);

/// How long an exit waits for an unavailable event store. This outlasts a leader election.
const OUTAGE_TIMEOUT_WHEN_ENDING: Duration = Duration::from_secs(15);

/// How long an exit waits for cleanups, such as `after_node` and the removal of the tag, once every node is in service.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(120);

/// How long an exit waits for a new request to be admitted, so that the next `apply` finds it.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the session keeps running if the update was already parked when the session started. This outlasts a lease
/// plus the quiet period after a takeover. The worker therefore has time to notice that the cause is fixed, and to
/// process any commands that were sent while no worker was running.
const OLD_PARK_GRACE: Duration = Duration::from_secs(30);

/// The delay before starting a new worker, if the previous one ended while a node was down.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// The interval between checks of whether an update that has not started is queued.
const QUEUE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How far a session takes its update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// Run the update to its end.
    Finish,
    /// Return the current node to service, and pause. If another live `apply` runs the update, stand by instead.
    Recover,
    /// Like [`Goal::Recover`], but leave an update that another live process runs as soon as its node is in service.
    RestoreNode,
}

/// The reason why a session is ending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The update has ended or needs attention, and has this exit code.
    Outcome(Exit),
    /// A signal arrived, with this cause.
    Interrupted(&'static str),
    TimedOut,
    /// [`Goal::Recover`] or [`Goal::RestoreNode`] is reached as soon as every node is in service.
    Recovered,
}

impl Ending {
    /// The reason to record in the pause command, if this ending pauses the update.
    fn pause_reason(self) -> Option<String> {
        match self {
            Ending::Outcome(_) => None,
            Ending::Interrupted(cause) => Some(format!("interrupted by {cause}")),
            Ending::TimedOut => Some("--timeout expired".into()),
            Ending::Recovered => Some("recovering from an interrupted run".into()),
        }
    }
}

/// A worker of this process. Dropping it aborts the worker.
struct RunningWorker {
    incarnation: Incarnation,
    stop: watch::Sender<Stop>,
    task: JoinSet<Result<(), WorkerError>>,
}

impl RunningWorker {
    fn start(foreground: &Foreground, cluster: &ClusterName, tracked: &Tracked) -> Self {
        let worker = foreground.new_worker(cluster);
        let (incarnation, mut task) = (worker.writer.incarnation, JoinSet::new());
        let (stop, stopped) = watch::channel(Stop::No);
        task.spawn(worker.run_update(foreground.commands.clone(), cluster.clone(), tracked.update, stopped));
        Self { incarnation, stop, task }
    }

    /// The worker's result, if it has ended.
    fn result(&mut self) -> Option<Result<(), WorkerError>> {
        let ended = self.task.try_join_next()?;
        Some(ended.unwrap_or_else(|panic| Err(WorkerError::Died(panic.to_string()))))
    }
}

/// One run of the foreground worker, with its progress display.
pub(super) struct Session<'a> {
    foreground: &'a Foreground,
    config: &'a Config,
    cluster: ClusterName,
    goal: Goal,
    how: Follow,
    /// The user's reason, which is recorded with a pause or a resumption.
    reason: Option<String>,
    pub follower: Follower,
    worker: RunningWorker,
    started: Moment,
    ending: Option<Ending>,
    /// Whether the update still has to be resumed after an earlier `apply` paused it. A failed attempt to resume is
    /// retried.
    must_resume: bool,
    /// The error from the latest read. Set only if the error is permanent, or if the outage has outlasted an election.
    store_failure: Option<Failure>,
    /// The time from which the session has been waiting to exit with every node in service.
    in_service_since: Option<Moment>,
    /// The update's lease holder, and when this session first saw that holder. Set only while the update is still in a
    /// wait that began before this session.
    old_wait: Option<(Option<Incarnation>, Moment)>,
    /// The update that this one is waiting to supersede, as it was last read.
    superseded: Option<Tracked>,
    /// The lease holder that the session last saw.
    known_holder: Option<Incarnation>,
    /// Whether `known_holder` is a standing worker. Only [`Goal::Recover`] determines this.
    holder_is_standing: bool,
    queue_checked: Moment,
    /// The last message about what the session is waiting for. It is kept so that the same message is not printed
    /// again.
    last_message: String,
}

impl<'a> Session<'a> {
    /// Starts the worker.
    pub fn start(
        foreground: &'a Foreground,
        config: &'a Config,
        (cluster, mut follower): (ClusterName, Follower),
        goal: Goal,
        how: Follow,
        reason: Option<String>,
    ) -> Self {
        follower.is_standby = true;
        let (started, state) = (foreground.clock().now(), follower.tracked.state());
        let may_continue = state.parked.is_some() || !state.unanswered.is_empty();
        let old_wait = may_continue.then(|| (state.holder.as_ref().map(|holder| holder.incarnation), started));
        Self {
            worker: RunningWorker::start(foreground, &cluster, &follower.tracked),
            follower,
            foreground,
            config,
            cluster,
            goal,
            how,
            reason,
            started,
            ending: None,
            must_resume: goal == Goal::Finish,
            store_failure: None,
            in_service_since: None,
            old_wait,
            superseded: None,
            known_holder: None,
            holder_is_standing: false,
            queue_checked: started,
            last_message: String::new(),
        }
    }

    /// Runs until the worker has stopped safely. Returns `None` if the user forced an exit before that.
    ///
    /// # Errors
    /// Fails if the event store is lost or the worker cannot continue. The error is returned only once the worker's
    /// current node is running.
    pub async fn run(&mut self) -> Result<Option<Ending>, Failure> {
        let forced = interrupts::wait_for(&self.foreground.interrupts, |interrupt| interrupt == Interrupt::Exit);
        let ended = tokio::select! {
            ended = self.supervise() => ended.map(Some),
            () = forced => Ok(None),
        };
        self.follower.close_display();
        if let (Ok(None), Some(node)) = (&ended, self.down_node()) {
            let unless = if self.holds_lease() { "" } else { " unless another worker is running" };
            let command = recover_command(&self.cluster);
            note(&plain(&format!(
                "WARNING: {node} is down, and nothing will start it{unless}. To bring it back: {command}"
            )));
        }
        ended
    }

    async fn supervise(&mut self) -> Result<Ending, Failure> {
        let (log, clock) = (self.foreground.log(), self.foreground.clock());
        loop {
            // Check the worker before the read, so that the state includes everything that the worker wrote.
            let worker_result = self.worker.result();
            self.store_failure = self.follower.refresh(log, clock).await.err();
            if let Err(error) = self.follower.show(log, clock).await {
                tracing::debug!(%error, "cannot show the progress");
            }
            self.check_holder().await;
            self.check_obstacles().await;
            if let Some(result) = worker_result {
                if !self.needs_another_worker(&result) {
                    return self.conclude(result);
                }
                let cause = result.err().map(|error| format!(" ({error})")).unwrap_or_default();
                self.report(format!("the worker ended while a node is down{cause}; starting another"));
                tokio::time::sleep(RESTART_DELAY).await;
                self.worker = RunningWorker::start(self.foreground, &self.cluster, &self.follower.tracked);
            }
            let interrupt = *self.foreground.interrupts.borrow();
            self.update_ending(interrupt).await;
            self.request_resume().await;
            self.request_pause().await;
            if self.may_stop_worker() {
                self.worker.stop.send_replace(Stop::AtSafePoint);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether a node was out of service when the update was last read.
    pub fn node_is_down(&self) -> bool {
        let update = self.follower.tracked.history.update();
        let superseded_is_down = self.superseded.iter().any(|old| old.history.update().node_is_out_of_service());
        update.state().end.is_none() && (update.node_is_out_of_service() || superseded_is_down)
    }

    fn down_node(&self) -> Option<&NodeName> {
        node_out_of_service(self.superseded.as_ref().unwrap_or(&self.follower.tracked)).filter(|_| self.node_is_down())
    }

    fn holder(&self) -> Option<Incarnation> {
        self.follower.tracked.state().holder.as_ref().map(|holder| holder.incarnation)
    }

    fn holds_lease(&self) -> bool {
        self.holder() == Some(self.worker.incarnation)
    }

    fn outage(&self) -> Option<Duration> {
        self.follower.outage(self.foreground.clock().now())
    }

    fn report(&mut self, message: String) {
        if message != self.last_message {
            self.follower.note(&plain(&message));
            self.last_message = message;
        }
    }

    /// Reports a change of the lease holder: that this process is waiting for the lease, or that it has taken over.
    async fn check_holder(&mut self) {
        let state = self.follower.tracked.state();
        let Some(holder) = state.holder.clone().filter(|_| state.end.is_none()) else { return };
        let previous = self.known_holder.replace(holder.incarnation);
        let is_new = previous != self.known_holder;
        // The result is also false if the read fails, so repeat the check until it is true.
        if self.goal == Goal::Recover && (is_new || !self.holder_is_standing) {
            self.holder_is_standing =
                !self.holds_lease() && holder_is_standing_worker(self.foreground.log(), state).await;
        }
        self.follower.is_standby = !self.holds_lease();
        if is_new && self.follower.is_standby {
            let meanwhile = if self.holder_is_standing {
                "pauses the update".to_owned()
            } else {
                format!("keeps running the update; to pause it: esdb-rollout pause {}", self.how.update)
            };
            self.follower.note(&plain(&format!(
                "worker {} holds the lease. If it is dead, this command waits about {} s for the lease to expire, and \
                 takes over. If it is alive, it {meanwhile}",
                holder.worker,
                LEASE.as_secs()
            )));
        } else if is_new && holder.reason != AssignedBecause::Admitted {
            self.follower.note("this command took over the update");
        }
    }

    /// Checks what keeps the update from starting: reads the superseded update, if any, and reports if this one is
    /// queued.
    async fn check_obstacles(&mut self) {
        let (log, clock, tracked) = (self.foreground.log(), self.foreground.clock(), &self.follower.tracked);
        if self.holder().is_some() {
            self.superseded = None;
            return;
        }
        if let Ok(superseded) = superseded_update(log, clock, tracked).await {
            self.superseded = superseded;
        }
        if clock.now().since(self.queue_checked) >= QUEUE_CHECK_INTERVAL {
            self.queue_checked = clock.now();
            let wait = queue_wait(log, clock, self.config, tracked.update, tracked.state(), note).await;
            if let Some(why) = wait.ok().flatten().filter(|why| why.code == "waitsForRoom") {
                self.report(format!("{}; to see those updates: esdb-rollout list", why.line()));
            }
        }
    }

    /// Decides whether the session should end.
    async fn update_ending(&mut self, interrupt: Interrupt) {
        let is_stopping = *self.worker.stop.borrow() != Stop::No;
        if is_stopping || matches!(self.ending, Some(Ending::Interrupted(_))) {
            return;
        }
        let elapsed = self.foreground.clock().now().since(self.started);
        let outcome = self.outcome();
        self.ending = match interrupt {
            Interrupt::Pause(cause) => Some(Ending::Interrupted(cause)),
            _ if self.how.timeout.is_some_and(|limit| elapsed >= limit) => Some(Ending::TimedOut),
            _ if self.ending == Some(Ending::Recovered) || self.has_recovered() => Some(Ending::Recovered),
            // This ending is withdrawn if an operator resolves the problem before the worker stops.
            _ => outcome.map(Ending::Outcome),
        };
        let Some(ending) = self.ending else { return };
        let Some(node) = self.down_node().cloned() else { return };
        self.report(match ending {
            Ending::Outcome(_) => format!(
                "the update needs attention, but apply keeps running because {node} is out of service; for the remedy, \
                 run `esdb-rollout status` in another terminal"
            ),
            Ending::Interrupted(cause) => format!(
                "interrupted by {cause}; bringing {node} back, then pausing. Another Ctrl-C exits immediately, and \
                 leaves {node} down"
            ),
            Ending::TimedOut => format!("--timeout expired; bringing {node} back, then pausing"),
            Ending::Recovered => format!("bringing {node} back"),
        });
    }

    /// The exit code that the update's state calls for, if any.
    fn outcome(&mut self) -> Option<Exit> {
        let (exit, now) = (Exit::of(self.follower.tracked.state()), self.foreground.clock().now());
        let holder = self.holder();
        // A takeover restarts the grace period.
        let old_wait = self.old_wait.filter(|_| exit == Some(Exit::Waiting));
        self.old_wait = old_wait.map(|(known, since)| (holder, if known == holder { since } else { now }));
        let is_in_grace = self.old_wait.is_some_and(|(_, since)| now.since(since) < OLD_PARK_GRACE);
        let stays = self.how.stay || is_in_grace || self.follower.tracked.history.update().ends_despite_its_park();
        exit.filter(|exit| *exit != Exit::Waiting || !stays)
    }

    /// Whether a recovery has nothing left to wait for, apart from a node that is down.
    fn has_recovered(&self) -> bool {
        let tracked = &self.follower.tracked;
        if self.goal == Goal::Finish || tracked.state().end.is_some() {
            return false;
        }
        self.recovery_pauses() || is_paused(tracked) || self.goal == Goal::RestoreNode && !self.node_is_down()
    }

    /// Whether a recovery pauses the update. An update without a lease holder has not started, and must not start now.
    /// An update that another live `apply` runs is left to that command's user, and a cancelled one ends by itself.
    fn recovery_pauses(&self) -> bool {
        let is_cancelled = self.follower.tracked.state().cancelled.is_some();
        self.holder().is_none() || self.holds_lease() || self.holder_is_standing && !is_cancelled
    }

    /// Lifts the pause of an earlier `apply`, unless this session is itself about to pause.
    async fn request_resume(&mut self) {
        if self.must_resume && self.ending.and_then(Ending::pause_reason).is_none() && self.outage().is_none() {
            match lift_own_pause(&self.follower.tracked, self.foreground, self.reason.clone()).await {
                Ok(()) => self.must_resume = false,
                Err(error) => self.report(format!("cannot resume the update yet: {error}")),
            }
        }
    }

    /// Appends the pause command, if the ending calls for one. After a failure, the next iteration tries again.
    async fn request_pause(&mut self) {
        let (log, clock, tracked) = (self.foreground.log(), self.foreground.clock(), &self.follower.tracked);
        let Some(why) = self.ending.and_then(Ending::pause_reason) else { return };
        if !self.must_pause() || self.outage().is_some() {
            return;
        }
        let why = self.reason.iter().fold(why, |why, reason| format!("{why} ({reason})"));
        let pause = PauseRequested { by: Some(PAUSED_BY_APPLY.into()), why: Some(why) };
        if let Err(error) = append_command(log, clock, tracked.update, &pause.into()).await {
            tracing::debug!(%error, "cannot pause the update");
            // Without the pause, the worker would continue with the next node, so stop the worker instead. It holds the
            // lease, so it still brings its node back before it stops.
            if self.holds_lease() && error.exit() != Exit::Unreachable {
                self.worker.stop.send_replace(Stop::AtSafePoint);
            }
        }
    }

    /// Whether the ending calls for a pause that is not in the stream yet.
    fn must_pause(&self) -> bool {
        let tracked = &self.follower.tracked;
        let pauses = match self.ending {
            Some(Ending::Interrupted(_) | Ending::TimedOut) => true,
            Some(Ending::Recovered) => self.recovery_pauses(),
            Some(Ending::Outcome(_)) | None => false,
        };
        pauses && tracked.state().end.is_none() && !is_paused(tracked)
    }

    /// Whether the worker may be asked to stop. A lease holder first brings its node back, but any other worker stops
    /// at once. A worker without the lease must therefore keep running while a node is down, so that it can take over.
    fn may_stop_worker(&mut self) -> bool {
        let (now, is_down) = (self.foreground.clock().now(), self.node_is_down());
        if let Some(outage) = self.outage() {
            let gives_up = match self.ending {
                Some(_) => outage >= OUTAGE_TIMEOUT_WHEN_ENDING,
                None if is_down => outage >= OUTAGE_TIMEOUT_WITH_NODE_DOWN,
                None => self.store_failure.is_some(),
            };
            return gives_up && (!is_down || self.holds_lease());
        }
        self.in_service_since = (self.ending.is_some() && !is_down).then(|| self.in_service_since.unwrap_or(now));
        let Some(waited) = self.in_service_since.map(|since| now.since(since)) else { return false };
        let update = self.follower.tracked.history.update();
        let state = update.state();
        if state.end.is_some() {
            return true;
        }
        if state.holder.is_none() {
            return waited >= ADMISSION_TIMEOUT;
        }
        // The lease holder acknowledges the pause within a second. Until then, it may still stop a node.
        let is_responsible = self.holds_lease() || self.holder_is_standing;
        let awaits_pause = self.must_pause() || is_responsible && is_paused(&self.follower.tracked);
        let is_pausing = awaits_pause && state.paused.is_none();
        let is_cleaning_up = update.has_pending_cleanup() && update.hook_node().is_none();
        !(is_pausing || is_cleaning_up) || waited >= CLEANUP_TIMEOUT
    }

    /// Whether a node is still down after the worker has ended.
    ///
    /// A lease holder that cannot write to the event store also brings its node back, but the stream cannot show that.
    fn needs_another_worker(&self, result: &Result<(), WorkerError>) -> bool {
        let could_not_record = match result {
            Ok(()) => self.outage().is_some(),
            Err(error) => matches!(error, WorkerError::Store(_) | WorkerError::NoHeartbeat(_)),
        };
        self.node_is_down() && !(self.holds_lease() && could_not_record)
    }

    fn conclude(&mut self, result: Result<(), WorkerError>) -> Result<Ending, Failure> {
        let state = self.follower.tracked.state();
        if let Some(exit) = Exit::of(state).filter(|_| state.end.is_some()) {
            return Ok(Ending::Outcome(exit));
        }
        result.map_err(worker_failure)?;
        match (self.ending, self.store_failure.take()) {
            (Some(ending @ (Ending::Interrupted(_) | Ending::TimedOut)), _) | (Some(ending), None) => Ok(ending),
            (_, Some(failure)) => Err(failure),
            (None, None) => Err(Failure::unreachable("the event store was unavailable for too long")),
        }
    }
}

//! The one source of an [`UpdateStatus`], for the command line, the API, the report, alerts and metrics.
//!
//! A status needs more than its update's stream. A [`StatusReader`] reads only what can matter in the update's state:
//!
//! | the update | also read |
//! | --- | --- |
//! | has no worker yet | the queue, the index, and what its admission depends on |
//! | has a lease holder | that holder's heartbeats |
//! | may need a process | the standing workers |
//! | has ended | the cluster's later updates |
//!
//! Its caller supplies the history and any poll of the nodes, and decides how often to read.

mod admission_wait;
mod hearing;
mod holder;
mod ignored;
mod later;
mod liveness;
mod queue_wait;

use std::sync::Arc;
use std::time::Duration;

pub use self::admission_wait::{Predecessor, wrong_clock};
use self::holder::HolderMonitor;
pub use self::later::SEARCHED_FOR_A_RETRY;
pub use self::liveness::{has_only_apply, read_without_leader};
use self::queue_wait::SharedQueue;
use crate::admission::{Purpose, Streams};
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::ClusterName;
use crate::domain::time::Moment;
use crate::event::PlannedMember;
use crate::heartbeats::{StandingWorker, running_worker};
use crate::locks::test_append;
use crate::plan::ResolvedSpec;
use crate::ports::{AppendError, Clock, EventLog, ReadError};
use crate::queue::Queue;
use crate::tracked::Tracked;
use crate::update::admission::{Candidate, Cause, Time, Verdict};
use crate::views::Audience;
use crate::views::trouble::{LaterUpdates, LiveObservations, Standing, UpdateStatus};
use crate::views::why::Why;

/// The interval between reads of a heartbeat that may have expired.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);

/// The time limit for the test of the login. The adapter repeats a denied append.
const LOGIN_TEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Readers that read at the same time share a read of the queue that is at most this old.
const QUEUE_MAX_AGE: Duration = Duration::from_secs(1);

/// What the configuration says about the queue. The readers of one scope share their reads of it.
#[derive(Clone, Debug)]
pub struct Scope {
    clusters: Arc<[ClusterName]>,
    pub max_concurrent_updates: usize,
    queue: Arc<SharedQueue>,
}

impl Scope {
    pub fn new(clusters: impl IntoIterator<Item = ClusterName>, max_concurrent_updates: usize) -> Self {
        Self { clusters: clusters.into_iter().collect(), max_concurrent_updates, queue: Arc::default() }
    }
}

impl Default for Scope {
    fn default() -> Self {
        Self::new([], 1)
    }
}

/// The minimum times between reads, for a caller that polls. A change of the update's state makes them due at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Intervals {
    pub heartbeat: Duration,
    /// For the queue, the standing workers and the other updates.
    pub other_streams: Duration,
}

/// Which other streams matter in an update's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Needs {
    queue: bool,
    standing_workers: bool,
    other_updates: bool,
}

/// The cluster's latest update that has a plan. Only that plan explains a poll of the nodes.
#[derive(Clone, Debug)]
struct LatestPlan {
    tracked: Tracked,
    reader: StatusReader,
}

impl LatestPlan {
    async fn read(tracked: Tracked, later: LaterUpdates, log: &dyn EventLog, clock: &dyn Clock) -> Self {
        let mut reader = StatusReader { knows_later_updates: true, ..StatusReader::default() };
        reader.heard.later.active = later.active.filter(|active| *active != tracked.update);
        reader.settle(&tracked, log, clock).await;
        if let Some(cluster) = tracked.cluster()
            && reader.needs(&tracked).standing_workers
        {
            reader.heard.standing = standing(or_log(running_worker(log, cluster, clock.wall()).await).as_ref());
        }
        Self { tracked, reader }
    }
}

/// Reads the status of one update, repeatedly if need be. Until its first read, it shows the update's stream alone.
#[derive(Clone, Debug, Default)]
pub struct StatusReader {
    scope: Scope,
    intervals: Intervals,
    holder: HolderMonitor,
    /// What was last read of the other streams, and when.
    last_read: Option<(Needs, Moment)>,
    /// Whether the caller has supplied the later updates.
    knows_later_updates: bool,
    shows_the_cluster: bool,
    audience: Audience,
    /// Whether it is known if the audience's login may write.
    knows_the_login: bool,
    is_left_unattended: bool,
    latest_plan: Option<Box<LatestPlan>>,
    predecessor: Option<Predecessor>,
    /// The observations so far. A caller may correct them with what only it knows, until the next read.
    pub heard: LiveObservations,
}

impl StatusReader {
    pub fn new(scope: Scope, intervals: Intervals) -> Self {
        Self { scope, intervals, ..Self::default() }
    }

    #[must_use]
    pub fn read_by(self, audience: &Audience) -> Self {
        Self { audience: audience.clone(), ..self }
    }

    /// Also reads the cluster's latest plan, for a status that shows the cluster whichever update it is about.
    #[must_use]
    pub fn with_the_cluster(self) -> Self {
        Self { shows_the_cluster: true, ..self }
    }

    /// Saves reads if the caller has all the updates that the cluster has admitted since, oldest first.
    pub fn set_later(&mut self, tracked: &Tracked, later: &[&Tracked]) {
        if tracked.state().plan.is_none() {
            return;
        }
        self.knows_later_updates = true;
        self.heard.later =
            LaterUpdates::of(tracked.as_recent(), &Vec::from_iter(later.iter().map(|later| later.as_recent())));
    }

    /// Makes the following reads assume that the update's `apply` has exited, and that no other process is left.
    pub fn leave_unattended(&mut self) {
        self.is_left_unattended = true;
        self.heard = self.heard.clone().after_exit();
    }

    /// Reads what is due. A lease holder whose heartbeat may have expired still counts as alive.
    ///
    /// # Errors
    /// The reason for a request's wait cannot be read. The earlier one is kept. Other streams only refine the advice,
    /// so their errors are logged.
    pub async fn poll(&mut self, tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Result<(), ReadError> {
        self.poll_holder(tracked, self.intervals.heartbeat, log, clock).await;

        let needs = self.needs(tracked);
        let is_recent = |(read, at)| read == needs && clock.now().since(at) < self.intervals.other_streams;
        if self.last_read.is_some_and(is_recent) {
            return Ok(());
        }
        Box::pin(self.read_other_streams(tracked, log, clock)).await
    }

    /// Reads everything now, and waits until the lease holder is known to be alive or dead, which can take seconds.
    ///
    /// # Errors
    /// As for [`Self::poll`].
    pub async fn read(&mut self, tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Result<(), ReadError> {
        self.settle(tracked, log, clock).await;
        Box::pin(self.read_other_streams(tracked, log, clock)).await
    }

    /// Like [`Self::read`], for a caller whose own work does not depend on the status.
    pub async fn read_or_log(&mut self, tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) {
        or_log(self.read(tracked, log, clock).await);
    }

    /// Like [`Self::poll`], for a caller that reads the update's own stream, and reports an outage from there.
    pub async fn poll_or_log(&mut self, tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) {
        or_log(self.poll(tracked, log, clock).await);
    }

    /// Replaces the observations, because the event store cannot be read. The next poll reads everything again.
    pub fn replace(&mut self, heard: LiveObservations) {
        self.heard = heard;
        self.last_read = None;
    }

    /// The status for output that the user of the reader's login reads. If it advises a write, the login is tested, but
    /// only once, because each denial is a warning in the server's log.
    pub async fn status_for_login(
        &mut self,
        tracked: &Tracked,
        poll: Option<&ClusterPoll>,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> UpdateStatus {
        let status = self.status(tracked, poll, clock);
        if self.knows_the_login || self.heard.store_away.is_some() || !status.may_need_write_access() {
            return status;
        }

        self.set_login(is_denied_in_time(tracked, log).await);
        self.status(tracked, poll, clock)
    }

    /// Records what is known about the reader's login.
    pub fn set_login(&mut self, is_read_only: bool) {
        self.knows_the_login = true;
        self.audience.is_read_only = is_read_only;
    }

    /// Whether the reader has any observations.
    pub fn has_read(&self) -> bool {
        self.last_read.is_some() || self.heard.store_away.is_some()
    }

    /// Whether the lease holder will count as unresponsive at `then`, unless it sends a heartbeat.
    pub fn expires_by(&self, then: Moment) -> bool {
        self.holder.expires_by(then)
    }

    /// The update that must end before this one can start.
    pub fn predecessor(&self) -> Option<&Predecessor> {
        self.predecessor.as_ref()
    }

    /// The members that a poll for [`Self::status`] should include.
    pub fn members<'a>(&'a self, tracked: &'a Tracked) -> &'a [PlannedMember] {
        self.latest_plan.as_ref().map_or(tracked, |latest| &latest.tracked).members()
    }

    /// The status as of the last read. With a `poll`, it also shows the cluster as it is now.
    pub fn status(&self, tracked: &Tracked, poll: Option<&ClusterPoll>, clock: &dyn Clock) -> UpdateStatus {
        self.status_at(tracked, poll, clock.wall())
    }

    /// The same at a given time.
    pub fn status_at(&self, tracked: &Tracked, poll: Option<&ClusterPoll>, now: jiff::Timestamp) -> UpdateStatus {
        let Tracked { update, history } = tracked;
        let mut heard = self.heard.clone();
        heard.audience = self.audience.clone();
        if poll.is_none() {
            return UpdateStatus::in_history(*update, history, &heard, now);
        }

        let Some(latest) = &self.latest_plan else {
            // A node that is down may be a later update's.
            let state = history.state();
            let heard =
                if heard.later.has_a_plan { heard.with_later_poll(state, poll) } else { heard.with_poll(state, poll) };
            return UpdateStatus::in_history(*update, history, &heard, now);
        };

        let latest_reader = latest.reader.clone().read_by(&self.audience);
        let heard = heard.with_later_poll(history.state(), poll);
        let mut status = UpdateStatus::in_history(*update, history, &heard, now);
        status.set_cluster(latest_reader.status_at(&latest.tracked, poll, now));
        status
    }

    fn needs(&self, tracked: &Tracked) -> Needs {
        let state = tracked.state();
        let is_unfinished = state.request.is_some() && state.end.is_none();
        let is_unassigned = is_unfinished && state.holder.is_none();
        let waits_for_an_operator = state.expected_pause().is_some() || state.needs_a_person();
        let may_lose_its_process = self.heard.silent.is_some() || (self.heard.is_foreground && waits_for_an_operator);
        let lacks_other_updates = match state.plan {
            Some(_) => state.end.is_some() && !self.knows_later_updates,
            None => self.shows_the_cluster,
        };

        Needs {
            queue: is_unassigned,
            standing_workers: is_unassigned || (is_unfinished && may_lose_its_process),
            other_updates: lacks_other_updates,
        }
    }

    async fn settle(&mut self, tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) {
        self.poll_holder(tracked, Duration::ZERO, log, clock).await;
        while self.holder.is_in_doubt(clock.now()) && !self.is_left_unattended {
            tokio::time::sleep(SETTLE_INTERVAL).await;
            self.poll_holder(tracked, Duration::ZERO, log, clock).await;
        }
    }

    async fn poll_holder(&mut self, tracked: &Tracked, interval: Duration, log: &dyn EventLog, clock: &dyn Clock) {
        let mut heard = self.holder.poll(log, clock, tracked.state(), interval).await;
        heard.held_back = self.heard.held_back.take();
        heard.standing = std::mem::take(&mut self.heard.standing);
        heard.later = self.heard.later;
        self.heard = if self.is_left_unattended { heard.after_exit() } else { heard };
    }

    async fn read_other_streams(
        &mut self,
        tracked: &Tracked,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<(), ReadError> {
        let Some(cluster) = tracked.cluster() else { return Ok(()) };
        let needs = self.needs(tracked);
        let started = clock.now();

        let max_age = QUEUE_MAX_AGE.max(self.intervals.other_streams / 2);
        let (running, others, queue) = tokio::join!(
            only_if(needs.standing_workers, running_worker(log, cluster, clock.wall())),
            only_if(needs.other_updates, later::read(tracked, log, clock)),
            only_if(needs.queue, self.scope.queue.read(tracked, &self.scope, max_age, log, clock)),
        );

        let running = running.and_then(or_log);
        self.heard.standing = standing(running.as_ref());

        self.latest_plan = None;
        if let Some(others) = others.and_then(or_log) {
            self.heard.later = others.later;
            if let Some(latest) = others.latest_planned
                && self.shows_the_cluster
            {
                self.latest_plan = Some(Box::new(LatestPlan::read(latest, others.later, log, clock).await));
            }
        }

        self.predecessor = None;
        self.heard.held_back = match queue {
            Some(queue) => self.why_unassigned(tracked, &queue?, running.flatten().as_ref(), log, clock).await?,
            None => None,
        };
        self.last_read = Some((needs, started));
        Ok(())
    }

    /// `None` if only a missing worker explains why a request has none.
    async fn why_unassigned(
        &mut self,
        tracked: &Tracked,
        queue: &Queue,
        running: Option<&StandingWorker>,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Option<Why>, ReadError> {
        let state = tracked.state();
        let is_disputed = running.zip(tracked.cluster()).is_some_and(|(worker, c)| worker.has_wrong_clock(c));
        let candidate = Candidate::stored(tracked.update, state, Time { now: clock.wall(), is_disputed });
        if let Some(worker) = running
            && let Some(candidate) = &candidate
            && candidate.verdict_of_the_time() == Some(Verdict::Wait(Cause::Clock))
        {
            return Ok(Some(wrong_clock(tracked.update, &worker.heartbeat.worker)));
        }

        if let Some(why) = queue_wait::queue_wait(tracked, queue, running, &self.scope, log, clock).await? {
            return Ok(Some(why));
        }
        if let Some(why) = ignored::why_ignored(log, tracked).await? {
            return Ok(Some(why));
        }
        let Some(candidate) = candidate else { return Ok(None) };

        let candidate = candidate.validated(&ResolvedSpec::from(tracked.history.update().spec().clone()), &[]);
        let purpose = Purpose { is_first: false, takes_turns: running.is_some() };
        let streams = Streams::read(&candidate, purpose, log, clock).await?;
        let verdict = candidate.decide(&streams.snapshot());
        if let Some((why, predecessor)) = admission_wait::predecessor(&candidate, &verdict, &streams) {
            self.predecessor = Some(predecessor);
            return Ok(Some(why));
        }
        Ok(admission_wait::admission_wait(tracked, &candidate, &verdict, &streams, &self.heard.standing))
    }
}

/// Whether the event store denies this login an append to the update. The test stores nothing.
pub async fn is_denied(tracked: &Tracked, log: &dyn EventLog) -> bool {
    if !log.has_users().await {
        return false;
    }
    matches!(test_append(log, &tracked.update.stream()).await, Err(AppendError::Denied { .. }))
}

/// The same with a time limit. A login that cannot be tested is not reported as denied.
pub async fn is_denied_in_time(tracked: &Tracked, log: &dyn EventLog) -> bool {
    tokio::time::timeout(LOGIN_TEST_TIMEOUT, is_denied(tracked, log)).await == Ok(true)
}

/// `read` is `None` if the standing workers were not read.
fn standing(read: Option<&Option<StandingWorker>>) -> Standing {
    match read {
        None => Standing::Unknown,
        Some(None) => Standing::Absent,
        Some(Some(worker)) => Standing::Running(worker.heartbeat.worker.clone()),
    }
}

async fn only_if<T>(is_needed: bool, read: impl Future<Output = T>) -> Option<T> {
    if is_needed { Some(read.await) } else { None }
}

fn or_log<T>(read: Result<T, ReadError>) -> Option<T> {
    read.inspect_err(|error| tracing::debug!(%error, "cannot read a stream that refines the status")).ok()
}

//! Finds work for the worker. New requests come from the index, and unfinished updates from the admission streams of
//! the configured clusters. A worker that is scoped to one update polls that update's stream instead of the index.
//!
//! Each round reads the checkpoint and the entries that follow it, processes the new ones, and stores those that still
//! wait. A subscription only starts a round early. With users, it is to the index. Without users, it is to `$all`,
//! where any client can choose its own ID, and discovery lists such a request.
//!
//! While users are only assumed, each round asks again, and that assumption rejects and passes no request.

mod admissions;
mod checkpoint;
mod commands;
mod offer;
mod processor;
mod requests;
mod single_update;
mod start;
mod store_failure;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use self::checkpoint::CheckpointWriter;
use self::commands::Origin;
use self::processor::CommandProcessor;
use super::{Shared, WakeUp, Worker, WorkerError};
use crate::backoff::STORE_RETRY_DELAY;
use crate::codec::CheckpointMoved;
use crate::domain::ids::{ADMISSION_PREFIX, Revision, UPDATE_PREFIX, UpdateId};
use crate::event::{Event, Kind};
use crate::ports::{AppendError, Feed, Position, ReadError, StartFrom, StoredEvent};
use crate::store::checkpoint::Checkpoint;
use crate::store::last_error::LastError;
use crate::store::requests::cluster_of;
use crate::store::{index, mark};

pub(super) use self::admissions::{admission_poll_interval, poll_admissions, release};
pub(super) use self::single_update::poll_commands;
pub use self::start::StartPoint;
pub(super) use self::start::{first_checkpoint, protect_clusters};
pub(super) use self::store_failure::{GracePeriod, StoreFailure};

/// The interval between polls of the admission streams, and of each waiting request. Each is one small read.
const ADMISSION_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The interval between rounds while nothing happens. It limits the delay after a subscription has missed a request.
const IDLE_ROUND_INTERVAL: Duration = Duration::from_mins(1);

/// The delay before a denied call is repeated, because each denial is a warning in the server's log.
const DENIED_RETRY_DELAY: Duration = Duration::from_mins(10);

/// The maximum number of processed entries that are remembered. A miss costs one extra read.
const MAX_REMEMBERED: usize = 10_000;

/// What only a standing worker has. Without it, discovery admits nothing, and only ends withdrawn requests.
#[derive(Clone)]
pub(super) struct Standing {
    pub shared: Shared,
    pub wake: mpsc::Sender<WakeUp>,
}

/// Processes the requests after the checkpoint `from`. Returns only with an error.
pub(super) async fn run(worker: Worker, standing: Standing, from: CheckpointMoved) -> Result<(), WorkerError> {
    Discovery::new(worker, Some(standing)).follow(from).await;
    Err(WorkerError::Died("the subscription ended".into()))
}

/// Maintains the checkpoint and the offer without admitting a request, for an event store that has no standing worker.
/// Otherwise every search for waiting requests would read all updates since its initialisation.
pub async fn advance_checkpoint(worker: &Worker) -> Infallible {
    loop {
        match Checkpoint::read(&*worker.log).await {
            Ok(Checkpoint { record: Some(from), .. }) => Discovery::new(worker.clone(), None).follow(from).await,
            Err(ReadError::Unavailable { .. }) => {}
            Ok(_) | Err(ReadError::Denied { .. } | ReadError::Refused { .. }) => sleep(DENIED_RETRY_DELAY).await,
        }
        sleep(STORE_RETRY_DELAY).await;
    }
}

struct Discovery {
    worker: Worker,
    standing: Option<Standing>,
    processor: CommandProcessor,
    writer: CheckpointWriter,
    /// The requests that have been processed, each with its latest entry, or `None` if it was in the checkpoint.
    processed: BTreeMap<UpdateId, Option<Revision>>,
    /// The position up to which `$all` has been handled, if the subscription is to it.
    handled: Option<Position>,
    /// The end of the index according to the subscription. A former leader's may be earlier.
    announced_end: Revision,
    /// The first checkpoint that was read, until the index is known to have its mark.
    unmarked: Option<CheckpointMoved>,
    next_round: Instant,
    last_error: LastError,
}

impl Discovery {
    fn new(worker: Worker, standing: Option<Standing>) -> Self {
        let shared = standing.as_ref().map(|standing| &standing.shared);
        Self {
            processor: CommandProcessor::new(worker.clone(), shared.cloned()),
            writer: CheckpointWriter::new(worker.clone(), shared.map(|shared| shared.beats.clone())),
            unmarked: None,
            worker,
            standing,
            processed: BTreeMap::new(),
            handled: None,
            announced_end: Revision(0),
            next_round: Instant::now(),
            last_error: LastError::default(),
        }
    }

    /// Returns if the subscription ends. Without heartbeats, which reveal that the event store was replaced, it also
    /// returns when the subscription to `$all` reconnects.
    async fn follow(mut self, from: CheckpointMoved) {
        self.unmarked = Some(from.clone());
        let worker = self.worker.clone();
        let following = async {
            if worker.log.has_users().await {
                let feed = worker.log.subscribe_to_stream(&index::stream(), from.first_unprocessed()).await;
                self.follow_feed(feed).await;
            }
            if !worker.log.has_users().await {
                self.handled = Some(from.position());
                let start = StartFrom::after(from.position());
                let feed = worker.log.subscribe(start, &[UPDATE_PREFIX, ADMISSION_PREFIX]).await;
                self.follow_feed(feed).await;
            }
        };
        tokio::select! {
            biased;
            () = following => {}
            never = offer::keep_on_offer(&worker) => match never {},
        }
    }

    /// Leaves the subscription to the index if the event store turns out to have no users.
    async fn follow_feed(&mut self, mut feed: mpsc::Receiver<Feed>) {
        loop {
            let item = tokio::select! {
                biased;
                () = sleep_until(self.next_round) => {
                    if self.handled.is_none() && !self.worker.log.has_users().await {
                        return;
                    }
                    self.round().await;
                    continue;
                }
                () = self.processor.collect_one() => {
                    self.round_at(self.writer.next_write());
                    continue;
                }
                item = feed.recv() => item,
            };

            match item {
                None => return,
                Some(Feed::Event(event)) if self.handled.is_some() => self.handle_log_event(&event).await,
                Some(Feed::Event(entry)) => {
                    self.announced_end = entry.revision.next();
                    self.round_at(Instant::now());
                }
                Some(Feed::Looked(position)) => {
                    self.handled = self.handled.max(Some(position));
                    if self.writer.is_far_behind(position) {
                        self.round_at(self.writer.next_write());
                    }
                }
                Some(Feed::CaughtUp) => {}
                Some(Feed::Reconnecting(why)) => {
                    tracing::debug!(why, "reconnecting the subscription");
                    if self.handled.is_some() && self.standing.is_none() {
                        return;
                    }
                    self.writer.note_reconnect();
                }
            }
        }
    }

    fn round_at(&mut self, time: Instant) {
        self.next_round = self.next_round.min(time);
    }

    async fn round(&mut self) {
        let result = self.process_index().await;
        let now = Instant::now();
        self.next_round = match result {
            Ok(repeat_at) => {
                self.last_error.clear();
                let interval =
                    if self.worker.log.assumes_users() { ADMISSION_POLL_INTERVAL } else { IDLE_ROUND_INTERVAL };
                repeat_at.unwrap_or(now + interval)
            }
            Err(AppendError::Unavailable { .. } | AppendError::Unknown { .. } | AppendError::Conflict { .. }) => {
                now + STORE_RETRY_DELAY
            }
            Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                // A starting node denies users for a few seconds.
                if self.last_error.is_new(&error) {
                    tracing::warn!(%error, "cannot look for new requests; run `esdb-rollout doctor`");
                    now + ADMISSION_POLL_INTERVAL
                } else {
                    now + IDLE_ROUND_INTERVAL
                }
            }
        };
    }

    /// Processes the new entries, and advances the checkpoint. Returns when to repeat that, if something is left.
    async fn process_index(&mut self) -> Result<Option<Instant>, AppendError> {
        let log = self.worker.log.clone();
        let stored = Checkpoint::read(&*log).await?;
        let mut record = stored.record.clone().or(self.unmarked.clone()).unwrap_or_default();
        if self.unmarked.is_some() {
            mark::write(&*log, &record).await?;
            self.unmarked = None;
        }
        let listed = index::read_from(&*log, record.first_unprocessed()).await?;

        let mut requests = Vec::from_iter(record.waiting.iter().map(|update| (*update, None)));
        requests.extend(listed.entries.iter().map(|entry| (entry.update, Some(entry.revision))));
        if self.processed.len() > MAX_REMEMBERED + requests.len() {
            self.processed.clear();
        }
        for (update, entry) in &requests {
            // An entry that arrives for a pending request is processed afterwards.
            let is_new = self.processed.get(update).is_none_or(|processed| processed < entry);
            if is_new && !self.processor.is_pending(*update) {
                self.processed.insert(*update, *entry);
                self.processor.process(*update, Revision(0), Origin::Index).await;
            }
        }

        let mut seen = BTreeSet::new();
        let waiting = requests.into_iter().map(|(update, _)| update);
        record.waiting = waiting.filter(|update| self.processor.is_pending(*update) && seen.insert(*update)).collect();
        record.next_entry = Some(listed.next);
        let position = self.handled.map(|handled| self.processor.settled_before(handled));
        let retry_at = self.writer.write(&stored, record, position).await;

        if listed.next < self.announced_end {
            return Ok(Some(Instant::now() + STORE_RETRY_DELAY));
        }
        Ok(retry_at)
    }

    /// Handles an event of an update or an admission stream, in an event store without users.
    async fn handle_log_event(&mut self, event: &StoredEvent) {
        let update = UpdateId::from_stream(&event.stream);
        if let Some(update) = update
            && event.revision == Revision(0)
            && !self.processed.contains_key(&update)
        {
            self.list(update, event).await;
            self.round().await;
        }

        let kind = Event::kind_of(&event.event_type);
        match (update, &self.standing) {
            (Some(update), Some(standing)) => {
                // Wake the update's driver, if it has one, so that it reads the new event.
                let _ = standing.wake.send(WakeUp { update, cluster: None }).await;
                self.processor.wake(update, event.revision);
                if kind != Some(Kind::Fact) {
                    let handled_before = self.handled.unwrap_or(Position::START);
                    self.processor.process(update, event.revision, Origin::Log { handled_before }).await;
                }
            }
            (Some(update), None) => self.processor.wake(update, event.revision),
            (None, Some(standing)) if event.stream.0.starts_with(ADMISSION_PREFIX) => {
                // An admission or a release may allow an update to start.
                standing.shared.admission_signal.notify_one();
            }
            (None, Some(_)) if kind == Some(Kind::Command) => tracing::error!(
                stream = ?event.stream.0,
                revision = %event.revision,
                command = event.event_type,
                "skipping the command: append it to a stream whose name ends with a lowercase, hyphenated UUID"
            ),
            (None, _) => {}
        }

        self.handled = event.position.or(self.handled);
        self.writer.note_own_event();
        self.round_at(self.writer.next_write());
    }

    /// Lists a request that was found in `$all`. Its requester may do so at the same time.
    async fn list(&self, update: UpdateId, request: &StoredEvent) {
        let cluster = cluster_of(request);
        loop {
            match index::list(&*self.worker.log, update, cluster.as_ref()).await {
                Ok(()) => return,
                Err(error @ AppendError::Refused { .. }) => {
                    tracing::warn!(%update, %error, "cannot list the request");
                    return;
                }
                Err(error) => tracing::debug!(%update, %error, "cannot list the request yet; retrying"),
            }
            sleep(STORE_RETRY_DELAY).await;
        }
    }
}

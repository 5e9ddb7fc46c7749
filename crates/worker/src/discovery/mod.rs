//! Finds work for the worker. New commands come from a subscription to `$all` that starts at the checkpoint.
//! Unfinished updates come from the admission streams of the configured clusters. Each command is processed before the
//! checkpoint passes it. A worker that is scoped to one update polls that update's stream instead of subscribing.

mod admissions;
mod checkpoint;
mod commands;
mod single_update;
mod store_failure;
mod unattended;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

use self::checkpoint::Checkpoint;
use self::commands::PendingCommand;
use super::{Commands, HeartbeatStatus, WakeUp, Worker, WorkerError};
use crate::domain::ids::{ADMISSION_PREFIX, Revision, UPDATE_PREFIX, UpdateId};
use crate::event::{Event, Kind};
use crate::ports::{Feed, Position, StartFrom, StoredEvent};

pub(super) use self::admissions::{admission_poll_interval, poll_admissions, release};
pub(super) use self::checkpoint::start_position;
pub use self::checkpoint::{StartPoint, checkpoint};
pub(super) use self::single_update::poll_commands;
pub(super) use self::store_failure::{GracePeriod, StoreFailure};
pub use self::unattended::advance_checkpoint;

/// The interval between polls of the admission streams. Each poll costs one small read per cluster.
const ADMISSION_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of streams whose last processed revision is cached (under 1 MB). A miss costs one extra read.
const MAX_CACHED_STREAMS: usize = 10_000;

/// The maximum number of updates with a pending command. At this limit the subscription pauses, so that a flood of
/// commands cannot exhaust memory.
const MAX_PENDING_UPDATES: usize = 2_000;

/// Subscribes to `$all` and processes commands. Signals `requested` for each new stream. Returns only with an error.
pub(super) async fn subscribe(
    worker: Worker,
    commands: Arc<dyn Commands>,
    from: StartFrom,
    admission_signal: Arc<Notify>,
    requested: Arc<Notify>,
    wake: mpsc::Sender<WakeUp>,
    beats: watch::Receiver<HeartbeatStatus>,
) -> Result<(), WorkerError> {
    let mut feed = worker.log.subscribe(from, &[UPDATE_PREFIX, ADMISSION_PREFIX]).await;
    let mut handled: Option<Position> = match from {
        StartFrom::Beginning => None,
        StartFrom::After(position) => Some(position),
    };
    let mut checkpoint = Checkpoint::new(handled, worker.clock.now(), beats);
    let mut processor = CommandProcessor {
        worker,
        commands,
        admission_signal,
        wake,
        processed: BTreeMap::new(),
        truncated: BTreeSet::new(),
        open: BTreeMap::new(),
        waiters: JoinSet::new(),
    };

    loop {
        let item = tokio::select! {
            item = feed.recv(), if processor.waiters.len() < MAX_PENDING_UPDATES => item,
            Some(ended) = processor.waiters.join_next() => {
                match ended {
                    Ok(pending) => processor.settled(pending),
                    Err(panic) => tracing::error!(error = %panic, "the task for a pending command panicked; it will not be retried"),
                }
                continue;
            }
        };
        let Some(item) = item else { break };

        let is_ours = matches!(item, Feed::Event(_));
        match item {
            Feed::Event(event) => {
                if event.revision == Revision(0) {
                    requested.notify_one();
                }
                processor.handle_event(&event, handled).await;
                handled = event.position.or(handled);
            }
            Feed::Looked(position) => handled = handled.max(Some(position)),
            Feed::CaughtUp => {}
            Feed::Reconnecting(why) => {
                tracing::debug!(why, "reconnecting the subscription");
                checkpoint.note_reconnect();
            }
        }
        checkpoint.follow(&processor.worker, processor.settled_before(handled), is_ours).await;
    }
    Err(WorkerError::Died("the subscription ended".into()))
}

/// Handles the events that the subscription delivers.
struct CommandProcessor {
    worker: Worker,
    commands: Arc<dyn Commands>,
    /// Triggers a poll of the admission streams.
    admission_signal: Arc<Notify>,
    wake: mpsc::Sender<WakeUp>,
    /// The last processed revision of each stream. One pass handles all the commands that a stream contains.
    processed: BTreeMap<UpdateId, Revision>,
    /// The streams that lack revision 0, and have been logged.
    truncated: BTreeSet<UpdateId>,
    /// The updates that have a pending command.
    open: BTreeMap<UpdateId, OpenUpdate>,
    /// One task per entry of `open`. The checkpoint never moves past a command that one of these tasks is processing.
    waiters: JoinSet<PendingCommand>,
}

/// An update that has a pending command.
struct OpenUpdate {
    /// The revision of its latest command.
    latest_command: Revision,
    /// The last log position that was handled before its first pending command.
    handled_before: Option<Position>,
}

impl CommandProcessor {
    /// Handles one event. `handled` is the position up to which the log has been handled so far.
    async fn handle_event(&mut self, event: &StoredEvent, handled: Option<Position>) {
        let kind = Event::kind_of(&event.event_type);
        if let Some(update) = UpdateId::from_stream(&event.stream) {
            // Wake the update's driver, if it has one, so that it reads the new event.
            let _ = self.wake.send(WakeUp { update, cluster: None }).await;
            if kind != Some(Kind::Fact) {
                self.process_command(update, event, handled).await;
            }
        } else if event.stream.0.starts_with(UPDATE_PREFIX) {
            if kind == Some(Kind::Command) {
                tracing::error!(
                    stream = ?event.stream.0,
                    revision = %event.revision,
                    command = event.event_type,
                    "skipping the command: append it to a stream whose name ends with a lowercase, hyphenated UUID"
                );
            }
        } else {
            // An admission or a release may allow an update to start.
            self.admission_signal.notify_one();
        }
    }

    /// Processes a command, unless that has been done, or must wait for an earlier one in its stream.
    async fn process_command(&mut self, update: UpdateId, command: &StoredEvent, handled: Option<Position>) {
        let revision = command.revision;
        if self.processed.get(&update).is_some_and(|processed| *processed >= revision) {
            return;
        }
        if let Some(open) = self.open.get_mut(&update) {
            open.latest_command = revision;
            return;
        }

        let mut pending = PendingCommand::new(update, revision, command.position, self.commands.clone());
        if pending.settle_in_order(&self.worker).await {
            self.settled(pending);
        } else {
            self.wait(pending, handled);
        }
    }

    /// Keeps retrying a command in the background, so that later commands are not blocked.
    fn wait(&mut self, mut pending: PendingCommand, handled: Option<Position>) {
        self.open.insert(pending.update, OpenUpdate { latest_command: pending.at, handled_before: handled });
        let worker = self.worker.clone();
        self.waiters.spawn(async move {
            pending.settle(&worker).await;
            pending
        });
    }

    /// Notes that a command, and every earlier one in its stream, has been processed.
    fn settled(&mut self, pending: PendingCommand) {
        if self.processed.len() >= MAX_CACHED_STREAMS {
            self.processed.clear();
            self.truncated.clear();
        }
        pending.report_truncation(&mut self.truncated);
        if let Some(seen) = pending.seen {
            self.processed.insert(pending.update, seen);
        }

        let open = self.open.remove(&pending.update);
        if let Some(OpenUpdate { latest_command, handled_before }) = open
            && latest_command > pending.at
            && pending.seen < Some(latest_command)
        {
            // A newer command arrived in the meantime.
            let next = PendingCommand::new(pending.update, latest_command, pending.position, self.commands.clone());
            self.wait(next, handled_before);
        }
        self.admission_signal.notify_one();
    }

    /// The position up to which no command is pending, given that the log has been handled up to `handled`.
    fn settled_before(&self, handled: Option<Position>) -> Option<Position> {
        self.open.values().map(|open| open.handled_before).min().unwrap_or(handled)
    }
}

//! Processes commands in order, and moves one that takes long to the background, so that it blocks no later one.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::commands::{MAX_WAITING, Origin, PendingCommand};
use crate::domain::ids::{Revision, UpdateId};
use crate::ports::Position;
use crate::{Shared, Worker};

/// The maximum number of streams whose last processed revision is cached (under 1 MB). A miss costs one extra read.
const MAX_CACHED_STREAMS: usize = 10_000;

/// The maximum number of updates with a pending command. At this limit discovery pauses, so that a flood of commands
/// cannot exhaust memory, or exceed the size of a checkpoint.
const MAX_PENDING_UPDATES: usize = MAX_WAITING + 1_000;

pub(super) struct CommandProcessor {
    worker: Worker,
    /// `None` unless the worker admits requests.
    shared: Option<Shared>,
    /// The last processed revision of each stream. One pass handles all the commands that a stream contains.
    processed: BTreeMap<UpdateId, Revision>,
    /// The streams that lack revision 0, and have been logged.
    truncated: BTreeSet<UpdateId>,
    pending: BTreeMap<UpdateId, PendingUpdate>,
    /// One task per entry of `pending`.
    tasks: JoinSet<PendingCommand>,
}

/// An update that has a pending command.
struct PendingUpdate {
    origin: Origin,
    /// Its latest command, if that was found later.
    later: Option<(Revision, Origin)>,
    /// Makes its task read the stream up to this revision.
    announced: watch::Sender<Revision>,
}

impl CommandProcessor {
    pub fn new(worker: Worker, shared: Option<Shared>) -> Self {
        Self {
            worker,
            shared,
            processed: BTreeMap::new(),
            truncated: BTreeSet::new(),
            pending: BTreeMap::new(),
            tasks: JoinSet::new(),
        }
    }

    pub fn is_pending(&self, update: UpdateId) -> bool {
        self.pending.contains_key(&update)
    }

    /// Notes that an update's stream has a new event.
    pub fn wake(&self, update: UpdateId, revision: Revision) {
        if let Some(pending) = self.pending.get(&update) {
            pending.announced.send_replace(revision);
        }
    }

    /// Processes the command at `revision`, unless that has been done, or must wait for an earlier one in its stream.
    pub async fn process(&mut self, update: UpdateId, revision: Revision, origin: Origin) {
        let is_processed = self.processed.get(&update).is_some_and(|processed| *processed >= revision);
        if is_processed && matches!(origin, Origin::Log { .. }) {
            return;
        }
        if let Some(pending) = self.pending.get_mut(&update) {
            pending.later = Some((revision, origin));
            return;
        }

        while self.tasks.len() >= MAX_PENDING_UPDATES {
            self.collect_one().await;
        }
        let mut command = self.command(update, revision, origin);
        if command.settle_in_order(&self.worker).await {
            self.settled(command);
        } else {
            self.continue_in_background(command);
        }
    }

    /// Waits until a command in the background has been settled.
    pub async fn collect_one(&mut self) {
        match self.tasks.join_next().await {
            Some(Ok(command)) => self.settled(command),
            Some(Err(panic)) => {
                tracing::error!(error = %panic, "the task for a pending command panicked; it will not be retried");
            }
            None => std::future::pending().await,
        }
    }

    /// The position up to which no command from `$all` is pending, given that it has been handled up to `handled`.
    pub fn settled_before(&self, handled: Position) -> Position {
        let positions = self.pending.values().filter_map(|pending| match pending.origin {
            Origin::Log { handled_before } => Some(handled_before),
            Origin::Index | Origin::Scope => None,
        });
        positions.min().unwrap_or(handled)
    }

    fn command(&self, update: UpdateId, revision: Revision, origin: Origin) -> PendingCommand {
        let mut command = PendingCommand::new(update, revision, origin, self.shared.clone(), self.worker.clock.now());
        let waiting = self.pending.values().filter(|pending| pending.origin == Origin::Index);
        command.is_excess = self.pending.len() >= MAX_WAITING && waiting.count() >= MAX_WAITING;
        command
    }

    fn continue_in_background(&mut self, mut command: PendingCommand) {
        let pending = PendingUpdate { origin: command.origin, later: None, announced: command.announced.clone() };
        self.pending.insert(command.update, pending);
        let worker = self.worker.clone();
        self.tasks.spawn(async move {
            command.settle(&worker).await;
            command
        });
    }

    /// Notes that a command, and every earlier one in its stream, has been processed.
    fn settled(&mut self, command: PendingCommand) {
        if self.processed.len() >= MAX_CACHED_STREAMS {
            self.processed.clear();
            self.truncated.clear();
        }
        command.report_truncation(&mut self.truncated);
        if let Some(seen) = command.seen {
            self.processed.insert(command.update, seen);
        }

        if let Some(PendingUpdate { later: Some((revision, origin)), .. }) = self.pending.remove(&command.update)
            && command.seen < Some(revision)
        {
            self.continue_in_background(self.command(command.update, revision, origin));
        }
        if let Some(shared) = &self.shared {
            shared.admission_signal.notify_one();
        }
    }
}

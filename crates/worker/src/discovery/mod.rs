//! Finds what there is to do: new commands by a subscription to the whole log from a checkpoint, unfinished updates by the admission
//! streams of the configured clusters. Each command is admitted or answered before the checkpoint passes it.

mod admissions;
mod checkpoint;
mod commands;
mod snag;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

use self::checkpoint::Checkpoint;
use self::commands::Case;
use super::{Acknowledged, Commands, Found, Worker, WorkerError};
use crate::domain::ids::{ADMISSION_PREFIX, Revision, UPDATE_PREFIX, UpdateId};
use crate::ports::{Feed, Position, StartFrom, StoredEvent};
use crate::update::event::{Event, Kind};

pub(super) use self::admissions::{poll_admissions, release, rest_after_all};
pub(super) use self::checkpoint::start_position;
pub use self::checkpoint::{StartPoint, checkpoint};
pub(super) use self::snag::{Patience, Snag};

/// Rest between two looks at the admission streams: a look is one small read a cluster.
const ADMISSIONS_EVERY: Duration = Duration::from_secs(5);

/// Rest before a failed look is repeated. The store's client has tried for seconds by then, with pauses that grow and are drawn, so that this
/// one needs neither.
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// Streams of which it is remembered how far they have been looked at: less than a megabyte of them. Forgotten, one is looked at once more.
const LOOKED_MAX: usize = 10_000;

/// Updates whose commands wait at a time. With more of them the log is not read on, so that a flood of them does not fill the memory.
const WAITERS_MAX: usize = 2_000;

/// Follows the whole log.
pub(super) async fn subscribe(
    worker: Worker,
    commands: Arc<dyn Commands>,
    from: StartFrom,
    bell: Arc<Notify>,
    wake: mpsc::Sender<Found>,
    beats: watch::Receiver<Acknowledged>,
) -> Result<(), WorkerError> {
    let mut feed = worker.log.subscribe(from, &[UPDATE_PREFIX, ADMISSION_PREFIX]).await;
    let mut handled: Option<Position> = match from {
        StartFrom::Beginning => None,
        StartFrom::After(position) => Some(position),
    };
    let mut checkpoint = Checkpoint::new(handled, worker.clock.now(), beats);
    let mut follower = Follower {
        worker,
        commands,
        bell,
        wake,
        looked: BTreeMap::new(),
        open: BTreeMap::new(),
        waiters: JoinSet::new(),
    };
    loop {
        let item = tokio::select! {
            item = feed.recv(), if follower.waiters.len() < WAITERS_MAX => item,
            Some(ended) = follower.waiters.join_next() => {
                match ended {
                    Ok(case) => follower.settled(case),
                    Err(panic) => tracing::error!(error = %panic, "a command that waits is no longer looked at"),
                }
                continue;
            }
        };
        let Some(item) = item else { break };
        let ours = matches!(item, Feed::Event(_));
        match item {
            Feed::Event(event) => {
                follower.hear(&event, handled).await;
                handled = event.position.or(handled);
            }
            Feed::Looked(position) => handled = handled.max(Some(position)),
            Feed::CaughtUp => {}
            Feed::Reconnecting(why) => {
                tracing::debug!(why, "the subscription is made anew");
                checkpoint.may_be_anothers();
            }
        }
        checkpoint.follow(&follower.worker, follower.settled_before(handled), ours).await;
    }
    Err(WorkerError::Died("the subscription ended".into()))
}

/// Sees to what the log tells of.
struct Follower {
    worker: Worker,
    commands: Arc<dyn Commands>,
    /// Rings when the admissions are worth a look.
    bell: Arc<Notify>,
    wake: mpsc::Sender<Found>,
    /// How far streams have been looked at: of many commands in one stream the first look answers all.
    looked: BTreeMap<UpdateId, Revision>,
    /// Updates with a command that waits: the last command that was heard of, and the position that was handled before the first.
    open: BTreeMap<UpdateId, (Revision, Option<Position>)>,
    /// One for each of them. The checkpoint does not pass what they look at.
    waiters: JoinSet<Case>,
}

impl Follower {
    /// An event of the log, before which everything up to `handled` was looked at.
    async fn hear(&mut self, event: &StoredEvent, handled: Option<Position>) {
        let kind = Event::kind_of(&event.event_type);
        if let Some(update) = UpdateId::from_stream(&event.stream) {
            // If it has a driver, that reads on.
            let _ = self.wake.send(Found { update, cluster: None }).await;
            let looked = self.looked.get(&update).is_some_and(|at| *at >= event.revision);
            if kind == Some(Kind::Fact) || looked {
                return;
            }
            if let Some((last, _)) = self.open.get_mut(&update) {
                *last = event.revision;
                return;
            }
            let mut case = Case::new(update, event.revision, self.commands.clone());
            if case.settle(&self.worker, true).await {
                self.settled(case);
            } else {
                self.wait(case, handled);
            }
        } else if event.stream.0.starts_with(UPDATE_PREFIX) {
            if kind == Some(Kind::Command) {
                tracing::error!(
                    stream = ?event.stream.0,
                    revision = %event.revision,
                    command = event.event_type,
                    "passed over: the name of an update's stream ends with a UUID in lower case, with hyphens; append it to such a stream"
                );
            }
        } else {
            // An admission or a release: somebody may begin.
            self.bell.notify_one();
        }
    }

    /// Looks at a command again and again, beside those that come after it.
    fn wait(&mut self, mut case: Case, handled: Option<Position>) {
        self.open.insert(case.update, (case.at, handled));
        let worker = self.worker.clone();
        self.waiters.spawn(async move {
            case.settle(&worker, false).await;
            case
        });
    }

    /// Nothing is left to do for a command, nor for those before it in its stream.
    fn settled(&mut self, case: Case) {
        if self.looked.len() >= LOOKED_MAX {
            self.looked.clear();
        }
        self.looked.extend(case.seen.map(|seen| (case.update, seen)));
        if let Some((last, handled)) = self.open.remove(&case.update)
            && last > case.at
            && case.seen < Some(last)
        {
            // That one came meanwhile.
            self.wait(Case::new(case.update, last, self.commands.clone()), handled);
        }
        self.bell.notify_one();
    }

    /// Up to where everything has been settled, if all up to `handled` was looked at.
    fn settled_before(&self, handled: Option<Position>) -> Option<Position> {
        self.open.values().map(|(_, before)| *before).min().unwrap_or(handled)
    }
}

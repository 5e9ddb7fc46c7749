//! Signs of life, and the check that no namesake gives any.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use serde_json::from_value;
use tokio::sync::watch;
use uuid::Uuid;

use super::discovery::{Patience, Snag};
use super::hands::{Hands, InHands};
use super::{Acknowledged, Worker, WorkerError};
use crate::codec::{HEARTBEAT, Heartbeat, SilentFor, WorkerHeartbeat, encode_record};
use crate::domain::ids::{Incarnation, Revision, StreamName};
use crate::domain::time::Moment;
use crate::lease::{Elders, HEARTBEAT_EVERY};
use crate::ports::{AppendError, Expected, StoredEvent};
use crate::update::limits::ACT_WINDOW;
use crate::update::state::round_ms;

/// A store that takes nothing for less than this was in an election.
const OUTAGE_AFTER: Duration = Duration::from_secs(30);

/// The shortest rest between two heartbeats.
const AT_LEAST: Duration = Duration::from_millis(500);

/// Acknowledged heartbeats that are remembered: those of five hours. A leader may have been frozen for as long.
const STAND_KEPT: usize = 4096;

/// A stored heartbeat.
pub(super) fn heartbeat_of(stored: Option<&StoredEvent>) -> Option<WorkerHeartbeat> {
    let stored = stored.filter(|stored| stored.event_type == HEARTBEAT)?;
    from_value(stored.data.clone()).ok()
}

/// The earlier processes of its name, and for how long each had been silent when a stored heartbeat was written.
pub(super) fn elders_of(stored: Option<&StoredEvent>) -> Elders {
    let stored = stored.filter(|stored| stored.event_type == HEARTBEAT);
    let beat = stored.and_then(|stored| from_value::<Heartbeat>(stored.data.clone()).ok()).zip(stored);
    let Some((Heartbeat { silent, after, .. }, stored)) = beat else { return Elders::default() };
    let known = silent.into_iter().map(|s| (s.incarnation, Duration::try_from_secs_f64(s.seconds).unwrap_or_default()));
    let mut elders = Elders::carried(known);
    if let Some(after) = after {
        elders.passed(Duration::try_from(stored.created.duration_since(after)).unwrap_or_default());
    }
    elders
}

/// The incarnation and revision of a stored heartbeat.
pub fn beat_of(stored: Option<&StoredEvent>) -> Option<(Incarnation, Revision)> {
    heartbeat_of(stored).zip(stored).map(|(beat, stored)| (beat.incarnation, stored.revision))
}

/// Appends a heartbeat every five seconds, and when what is in hand changes, and counts those that were acknowledged. Ends only with an
/// error.
pub(super) async fn run(
    worker: Worker,
    hands: Arc<Hands>,
    acknowledged: watch::Sender<Acknowledged>,
) -> Result<(), WorkerError> {
    let mut pulse = OwnHeartbeats::new(worker, hands, acknowledged);
    loop {
        let began = pulse.now();
        let beaten = pulse.beat().await;
        if let Err(WorkerError::Store(_)) = &beaten {
            // It is another store: nothing that this worker has in hand can be recorded there.
            pulse.tried(began, false);
        }
        beaten?;
        let spent = pulse.now().since(began);
        tokio::time::sleep(AT_LEAST).await;
        if pulse.is_answered && pulse.acknowledged.borrow().failing_since.is_some() {
            // The store is there, perhaps again: soon it is known to be well. With a second heartbeat its time is known as well.
            continue;
        }
        tokio::select! {
            () = tokio::time::sleep(HEARTBEAT_EVERY.saturating_sub(spent + AT_LEAST)) => {}
            Ok(()) = pulse.told.changed() => {}
        }
    }
}

/// This worker's heartbeats.
struct OwnHeartbeats {
    worker: Worker,
    stream: StreamName,
    hands: Arc<Hands>,
    /// What they are to tell.
    told: watch::Receiver<InHands>,
    acknowledged: watch::Sender<Acknowledged>,
    /// The last one that was acknowledged.
    written: Option<Revision>,
    /// The last one that was sent, and when it was first sent.
    sent: Option<(Uuid, Moment)>,
    /// The last ones that were acknowledged.
    stand: VecDeque<Uuid>,
    /// The process that beat under this name before this one, with its newest heartbeat. Then how many came since ours began.
    elder: Option<(Incarnation, Revision)>,
    elders_beats: u32,
    patience: Patience,
    /// Whether the last one was acknowledged, and whether in time for a call to follow it.
    is_answered: bool,
    in_time: bool,
    /// Whether the store was told to keep the last one only.
    is_limited: bool,
}

impl OwnHeartbeats {
    fn new(worker: Worker, hands: Arc<Hands>, acknowledged: watch::Sender<Acknowledged>) -> Self {
        Self {
            stream: worker.writer.worker.stream(),
            worker,
            told: hands.told(),
            hands,
            acknowledged,
            written: None,
            sent: None,
            stand: VecDeque::new(),
            elder: None,
            elders_beats: 0,
            patience: Patience::default(),
            is_answered: false,
            in_time: false,
            is_limited: false,
        }
    }

    fn now(&self) -> Moment {
        self.worker.clock.now()
    }

    /// Reads the last heartbeat under this worker's name, and appends the next.
    async fn beat(&mut self) -> Result<(), WorkerError> {
        let began = self.now();
        match self.worker.log.read_last(&self.stream).await {
            Ok(last) => {
                let elders = self.read(last.as_ref())?;
                self.append(last.as_ref(), &elders).await?;
                if !self.is_limited {
                    self.limit().await;
                }
            }
            Err(error) => self.failed(error.into(), began)?,
        }
        Ok(())
    }

    /// A heartbeat that was sent then was acknowledged, or came to nothing. A store that crawls takes one of several in time: two in a row say that it is
    /// well.
    fn tried(&mut self, sent: Moment, acknowledged: bool) {
        let in_time = acknowledged && self.now().since(sent) <= ACT_WINDOW;
        let is_well = in_time && self.in_time;
        (self.is_answered, self.in_time) = (acknowledged, in_time);
        let now = self.now();
        self.acknowledged.send_modify(|a| {
            let since = a.failing_since.or((!in_time).then_some(sent));
            a.failing_since = since.filter(|_| !is_well);
            if let Some(from) = since.filter(|from| is_well && now.since(*from) >= OUTAGE_AFTER) {
                a.outage = Some((from, now));
            }
        });
    }

    /// Takes what the last heartbeat under this name tells: of the processes before this one, and whether one of them lives.
    fn read(&mut self, last: Option<&StoredEvent>) -> Result<Elders, WorkerError> {
        let mut elders = elders_of(last);
        let other = beat_of(last).filter(|(incarnation, _)| *incarnation != self.worker.writer.incarnation);
        match (last, other) {
            (_, Some((incarnation, _))) => elders.beat(incarnation),
            (Some(own), None) => {
                self.acknowledged.send_modify(|a| {
                    a.elders.clone_from(&elders);
                    a.first_written.get_or_insert(own.created);
                });
            }
            (None, None) => {}
        }
        if self.written.is_none() {
            // It may be dead, or a namesake that lives: more heartbeats of it would tell.
            if self.elder.is_none() && other.is_some() {
                self.hands.inherit(heartbeat_of(last).map(|beat| beat.handed_over).unwrap_or_default());
            }
            self.elder = other;
        } else if let (Some((incarnation, revision)), Some((of_elder, newest))) = (other, self.elder)
            && incarnation == of_elder
            && revision > newest
        {
            self.elder = other;
            self.elders_beats += 1;
        }
        // One later beat may be the last append of a process that was killed; two are a life.
        if self.elders_beats >= 2 {
            return Err(WorkerError::NamesakeAlive(self.worker.writer.worker.clone()));
        }
        Ok(elders)
    }

    async fn append(&mut self, last: Option<&StoredEvent>, elders: &Elders) -> Result<(), WorkerError> {
        let told = self.told.borrow_and_update().clone();
        let Worker { writer, clusters, log, clock, .. } = &self.worker;
        let beat = WorkerHeartbeat {
            worker: writer.worker.clone(),
            incarnation: writer.incarnation,
            clusters: clusters.keys().cloned().collect(),
            tool_version: env!("CARGO_PKG_VERSION").into(),
            updates_in_hand: u32::try_from(told.in_hand.len()).ok(),
            handed_over: told.handed_over.clone(),
        };
        let silent =
            |(incarnation, silent): (_, Duration)| SilentFor { incarnation, seconds: round_ms(silent.as_secs_f64()) };
        let record = Heartbeat { beat, silent: elders.iter().map(silent).collect(), after: last.map(|e| e.created) };
        let revision = last.map(|e| e.revision);
        let event = encode_record(&self.stream, HEARTBEAT, &record, revision, writer, clock.wall())
            .map_err(|e| WorkerError::Store(e.to_string()))?;
        let (id, now) = (event.id, clock.now());
        // A store that crawls acknowledges what it was sent before at once.
        let sent = self.sent.filter(|(of, _)| *of == id).map_or(now, |(_, first)| first);
        self.sent = Some((id, sent));
        let appended = log.append(&self.stream, Expected::after(revision), vec![event]).await;
        match appended {
            // A leader that froze, and has been replaced since, shows for a moment what was there before. What follows from that is a heartbeat that
            // stands already, and the store acknowledges it again.
            Ok(_) if self.stand.contains(&id) => self.tried(sent, true),
            // A stream only grows, be it deleted meanwhile.
            Ok(appended) if self.written >= Some(appended.last) => {
                return Err(WorkerError::Store(format!(
                    "its history is another than this worker has followed, as after a restore from a backup, or where it was set up anew: \
                     {} has ended before revision {}",
                    self.stream, appended.last
                )));
            }
            Ok(appended) => {
                self.written = Some(appended.last);
                self.stand.push_back(id);
                if self.stand.len() > STAND_KEPT {
                    self.stand.pop_front();
                }
                self.patience = Patience::default();
                self.tried(sent, true);
                self.acknowledged.send_modify(|a| (a.beats, a.told) = (a.beats + 1, told));
            }
            // Somebody beat between our read and our append, as the next round tells; or it was this process, and the store has not
            // acknowledged that yet.
            Err(AppendError::Conflict { .. }) => self.tried(sent, false),
            Err(error) => self.failed(error.into(), sent)?,
        }
        Ok(())
    }

    /// Has the store keep the last heartbeat only. Nothing rests on it.
    async fn limit(&mut self) {
        match self.worker.log.set_max_count(&self.stream, 1).await {
            Ok(_) => self.is_limited = true,
            Err(AppendError::Conflict { .. } | AppendError::Unavailable { .. } | AppendError::Unknown { .. }) => {}
            Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                self.is_limited = true;
                tracing::warn!(%error, "the store keeps every heartbeat: give the user the right to write their stream's metadata ($mw), and start anew");
            }
        }
    }

    /// Nothing came of a heartbeat that was sent then. A worker that may not write them cannot go on: the others take it for dead, and take its updates
    /// over.
    fn failed(&mut self, snag: Snag, sent: Moment) -> Result<(), WorkerError> {
        match snag {
            Snag::Away(why) => {
                tracing::warn!(why, "no heartbeat");
                self.tried(sent, false);
            }
            Snag::NotYet(why) if self.patience.is_left(self.now()) => tracing::error!(why, "no heartbeat"),
            Snag::NotYet(why) | Snag::Never(why) => return Err(WorkerError::NoHeartbeat(why)),
        }
        Ok(())
    }
}

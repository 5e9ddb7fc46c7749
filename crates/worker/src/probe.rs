//! A client of a cluster that writes to it all the time, to see what becomes of its writes.
//!
//! It writes one event after the other to a small stream of its own, and looks whether each stands there. Behind the port somebody follows the leader,
//! and rests between two tries, so that an election is not disturbed.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};
use uuid::Uuid;

use crate::domain::ids::{Revision, StreamName};
use crate::domain::time::Moment;
use crate::domain::writes::ProbedWrites;
use crate::ports::{AppendError, Clock, EventLog, Expected, NewEvent, StoredEvent};

/// From one write to the next.
const EVERY: Duration = Duration::from_millis(100);

/// The same where it may go on for days.
const SELDOM: Duration = Duration::from_secs(1);

/// Events that its stream keeps.
const KEPT: u64 = 1000;

/// Acknowledged events that are looked for at a time: fewer than are kept, so that none is missed that was only old.
const LOOKED_FOR: usize = 500;

/// From one look at them to the next.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What was acknowledged and does not show for so long is gone.
const SHOWS_WITHIN: Duration = Duration::from_secs(10);

/// A client needs a moment to connect: what its first write waits beyond that counts.
const CONNECTS_WITHIN: Duration = Duration::from_secs(10);

/// Rest after a call that failed, for which the store's client has tried for seconds.
const PAUSE: Duration = Duration::from_millis(200);

/// Stored type of what it writes.
const PROBE_WRITTEN: &str = "ProbeWritten";

/// An event that was acknowledged.
struct AcknowledgedWrite {
    id: Uuid,
    revision: Revision,
    at: Moment,
}

/// What it has seen.
#[derive(Default)]
struct ProbeFindings {
    all: ProbedWrites,
    /// Since it was last asked for news.
    news: ProbedWrites,
    /// Since when the write that is under way waits.
    waits: Option<(Moment, jiff::Timestamp)>,
    /// From when on a wait counts: the first acknowledgement, or the end of the time to connect.
    measures_from: Option<jiff::Timestamp>,
    /// What is still to be found in the stream.
    written: VecDeque<AcknowledgedWrite>,
    /// What the last call met, if it failed.
    trouble: Option<String>,
}

impl ProbeFindings {
    fn note(&mut self, add: impl Fn(&mut ProbedWrites)) {
        add(&mut self.all);
        add(&mut self.news);
    }

    /// With the write that is under way, which has waited until now.
    fn until(&self, mut seen: ProbedWrites, now: Moment) -> ProbedWrites {
        if let Some((since, at)) = self.waits {
            seen.waited(now.since(since).as_secs_f64(), Some(at));
        }
        seen
    }

    /// Compares what was acknowledged with what stood there when that was asked.
    fn compare(&mut self, there: &[StoredEvent], asked: Moment) {
        let due = self.written.iter().take_while(|written| asked.since(written.at) >= LOOK_EVERY).count();
        let mut later = VecDeque::new();
        for written in self.written.drain(..due).collect::<Vec<_>>() {
            match there.iter().filter(|event| event.id == written.id).count() {
                0 if asked.since(written.at) < SHOWS_WITHIN => later.push_back(written),
                0 => self.note(|writes| writes.missing += 1),
                times => self.note(|writes| writes.doubled += times as u64 - 1),
            }
        }
        later.append(&mut self.written);
        self.written = later;
    }
}

/// A client that writes for as long as this lives.
pub struct Probe {
    client: Arc<Client>,
    _tasks: JoinSet<()>,
}

struct Client {
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    stream: StreamName,
    /// Makes the ids of its events.
    life: Uuid,
    writes_seldom: AtomicBool,
    sight: Mutex<ProbeFindings>,
}

impl Probe {
    /// Begins to write to a cluster, under a name that no other probe has there. `life` is of this probe alone.
    pub fn start(cluster: Arc<dyn EventLog>, clock: Arc<dyn Clock>, name: &str, life: Uuid) -> Self {
        let stream = StreamName(format!("probeWrites-{name}"));
        let (writes_seldom, sight) = (AtomicBool::default(), Mutex::default());
        let client = Arc::new(Client { log: cluster, clock, stream, life, writes_seldom, sight });
        let mut tasks = JoinSet::new();
        tasks.spawn(client.clone().write());
        tasks.spawn(client.clone().read_back());
        Self { client, _tasks: tasks }
    }

    /// Has it write once a second, or ten times as often, as at first.
    pub fn write_seldom(&self, seldom: bool) {
        self.client.writes_seldom.store(seldom, Ordering::Relaxed);
    }

    /// What it has seen so far.
    pub fn seen(&self) -> ProbedWrites {
        let sight = self.client.sight();
        sight.until(sight.all.clone(), self.client.clock.now())
    }

    /// What it has seen since this was asked last. A write that waits still is told of each time, with all that it has waited.
    pub fn news(&self) -> ProbedWrites {
        let mut sight = self.client.sight();
        let news = std::mem::take(&mut sight.news);
        sight.until(news, self.client.clock.now())
    }

    /// From when on it measures. That is in the future while it may still be connecting.
    pub(crate) fn measures_from(&self) -> Option<jiff::Timestamp> {
        self.client.sight().measures_from
    }

    /// What keeps it from writing or reading, if anything does now.
    pub fn trouble(&self) -> Option<String> {
        self.client.sight().trouble.clone()
    }
}

impl Client {
    fn sight(&self) -> MutexGuard<'_, ProbeFindings> {
        self.sight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn failed(&self, error: impl Display) {
        tracing::debug!(%error, "a call of the probe failed");
        {
            let mut sight = self.sight();
            sight.note(|writes| writes.errors += 1);
            sight.trouble = Some(error.to_string());
        }
        sleep(PAUSE).await;
    }

    /// The last event of its stream.
    async fn last(&self) -> Option<StoredEvent> {
        loop {
            match self.log.read_last(&self.stream).await {
                Ok(last) => return last,
                Err(error) => self.failed(error).await,
            }
        }
    }

    async fn write(self: Arc<Self>) {
        let (now, wall) = (self.clock.now().after(CONNECTS_WITHIN), self.clock.wall() + CONNECTS_WITHIN);
        self.sight().waits = Some((now, wall));
        self.sight().measures_from = Some(wall);
        // Nothing is written before it is known that little of it is kept.
        while let Err(error) = self.log.set_max_count(&self.stream, KEPT).await {
            self.failed(error).await;
        }
        let mut last = self.last().await.map(|event| event.revision);
        let mut ticks = interval(EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for number in 0_u64.. {
            ticks.tick().await;
            if self.writes_seldom.load(Ordering::Relaxed) {
                sleep(SELDOM).await;
            }
            let now = (self.clock.now(), self.clock.wall());
            self.sight().waits.get_or_insert(now);
            let id = Uuid::new_v5(&self.life, &number.to_be_bytes());
            last = Some(self.append(id, number, last).await);
        }
    }

    /// Appends an event, again and again until that is acknowledged, and gives its revision.
    async fn append(&self, id: Uuid, number: u64, mut last: Option<Revision>) -> Revision {
        let data = json!({ "number": number });
        let event = NewEvent { id, event_type: PROBE_WRITTEN.into(), data, metadata: Value::Null };
        let revision = loop {
            match self.log.append(&self.stream, Expected::after(last), vec![event.clone()]).await {
                Ok(appended) => break appended.last,
                // Another probe of that name writes there as well; or what was acknowledged is gone, which a look at the stream tells.
                Err(AppendError::Conflict { .. }) => match self.last().await {
                    Some(there) if there.id == id => break there.revision,
                    there => last = there.map(|event| event.revision),
                },
                Err(error) => self.failed(error).await,
            }
        };
        let at = self.clock.now();
        let mut sight = self.sight();
        sight.trouble = None;
        sight.measures_from = sight.measures_from.min(Some(self.clock.wall()));
        let (since, sent) = sight.waits.take().unzip();
        let waited = since.map_or(0.0, |since| at.since(since).as_secs_f64());
        sight.note(|writes| {
            writes.acknowledged += 1;
            writes.waited(waited, sent);
        });
        sight.written.push_back(AcknowledgedWrite { id, revision, at });
        let over = sight.written.len().saturating_sub(LOOKED_FOR);
        sight.written.drain(..over);
        revision
    }

    /// Looks whether what was acknowledged stands there.
    async fn read_back(self: Arc<Self>) {
        loop {
            sleep(LOOK_EVERY).await;
            let asked = self.clock.now();
            let Some(from) = self.sight().written.front().map(|first| first.revision) else { continue };
            match self.log.read(&self.stream, from, KEPT as usize).await {
                Ok(there) => self.sight().compare(&there, asked),
                Err(error) => self.failed(error).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(number: u128) -> StoredEvent {
        StoredEvent {
            stream: "probeWrites-a".into(),
            revision: Revision(number as u64),
            position: None,
            id: Uuid::from_u128(number),
            event_type: PROBE_WRITTEN.into(),
            data: Value::Null,
            metadata: Value::Null,
            is_json: true,
            created: jiff::Timestamp::UNIX_EPOCH,
        }
    }

    #[test]
    fn what_was_acknowledged_must_stand_there_once() {
        let at = |seconds| Moment(Duration::from_secs(seconds));
        let written = (1..=4).map(|n| AcknowledgedWrite {
            id: Uuid::from_u128(n),
            revision: Revision(n as u64),
            at: at(n as u64),
        });
        let mut sight = ProbeFindings { written: written.collect(), ..ProbeFindings::default() };
        // The third does not show, and the fourth was acknowledged after that was asked.
        sight.compare(&[stored(1), stored(2), stored(2)], at(4));
        assert_eq!((sight.all.missing, sight.all.doubled, sight.written.len()), (0, 1, 2));
        sight.compare(&[stored(4)], at(13));
        assert_eq!((sight.news.missing, sight.news.doubled, sight.written.len()), (1, 1, 0));
    }
}

//! The write probe: a client that writes to a cluster continuously to measure its write availability.
//!
//! The probe appends one event at a time to its own small stream, and verifies that each can be read back. The
//! [`EventLog`] adapter follows the leader and backs off between retries, so that the probe does not disturb an
//! election.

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

/// The interval between writes.
const EVERY: Duration = Duration::from_millis(100);

/// The interval between writes at the reduced rate, for waits that can last for days.
const SELDOM: Duration = Duration::from_secs(1);

/// The `$maxCount` of the probe's stream.
const KEPT: u64 = 1000;

/// The maximum number of writes awaiting verification. It is below the stream's `$maxCount`, so that an expired event
/// is not counted as lost.
const LOOKED_FOR: usize = 500;

/// The interval between verification reads.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// An acknowledged write that is not readable within this time counts as lost.
const SHOWS_WITHIN: Duration = Duration::from_secs(10);

/// The time allowed for connecting. Only the first write's wait beyond this counts as a write gap.
const CONNECTS_WITHIN: Duration = Duration::from_secs(10);

/// The delay after a failed probe call. The event store client has already retried for seconds.
const PAUSE: Duration = Duration::from_millis(200);

/// The event type that the probe writes.
const PROBE_WRITTEN: &str = "ProbeWritten";

/// A write that awaits verification.
struct AcknowledgedWrite {
    id: Uuid,
    revision: Revision,
    at: Moment,
}

/// The probe's measurements.
#[derive(Default)]
struct ProbeFindings {
    all: ProbedWrites,
    /// The measurements since the last call to [`Probe::news`].
    news: ProbedWrites,
    /// When the write in flight started to wait.
    waits: Option<(Moment, jiff::Timestamp)>,
    /// When measurement starts: at the first acknowledgement, or when the time allowed for connecting ends.
    measures_from: Option<jiff::Timestamp>,
    /// The acknowledged writes that have not been read back yet.
    written: VecDeque<AcknowledgedWrite>,
    /// The last error, until a write succeeds.
    trouble: Option<String>,
}

impl ProbeFindings {
    fn note(&mut self, add: impl Fn(&mut ProbedWrites)) {
        add(&mut self.all);
        add(&mut self.news);
    }

    /// Adds the wait so far of the write in flight to `seen`.
    fn until(&self, mut seen: ProbedWrites, now: Moment) -> ProbedWrites {
        if let Some((since, at)) = self.waits {
            seen.waited(now.since(since).as_secs_f64(), Some(at));
        }
        seen
    }

    /// Counts lost and duplicated writes by comparing the acknowledged ones with a read that started at `asked`.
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

/// A running write probe. Dropping it stops the writes.
pub struct Probe {
    client: Arc<Client>,
    _tasks: JoinSet<()>,
}

struct Client {
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    stream: StreamName,
    /// The namespace from which event ids are derived.
    life: Uuid,
    writes_seldom: AtomicBool,
    sight: Mutex<ProbeFindings>,
}

impl Probe {
    /// Starts to write to a cluster. `name` must be unique among the cluster's probes, and `life` unique to this run.
    pub fn start(cluster: Arc<dyn EventLog>, clock: Arc<dyn Clock>, name: &str, life: Uuid) -> Self {
        let stream = StreamName(format!("probeWrites-{name}"));
        let (writes_seldom, sight) = (AtomicBool::default(), Mutex::default());
        let client = Arc::new(Client { log: cluster, clock, stream, life, writes_seldom, sight });
        let mut tasks = JoinSet::new();
        tasks.spawn(client.clone().write());
        tasks.spawn(client.clone().read_back());
        Self { client, _tasks: tasks }
    }

    /// Switches between about one write per second (`true`) and the initial ten per second.
    pub fn write_seldom(&self, seldom: bool) {
        self.client.writes_seldom.store(seldom, Ordering::Relaxed);
    }

    /// All measurements so far.
    pub fn seen(&self) -> ProbedWrites {
        let sight = self.client.sight();
        sight.until(sight.all.clone(), self.client.clock.now())
    }

    /// The measurements since the last call. A write that is still in flight is included each time, with its full wait.
    pub fn news(&self) -> ProbedWrites {
        let mut sight = self.client.sight();
        let news = std::mem::take(&mut sight.news);
        sight.until(news, self.client.clock.now())
    }

    /// When measurement starts. This is in the future while the probe may still be connecting.
    pub(crate) fn measures_from(&self) -> Option<jiff::Timestamp> {
        self.client.sight().measures_from
    }

    /// The error that currently prevents the probe from writing or reading, if any.
    pub fn trouble(&self) -> Option<String> {
        self.client.sight().trouble.clone()
    }
}

impl Client {
    fn sight(&self) -> MutexGuard<'_, ProbeFindings> {
        self.sight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn failed(&self, error: impl Display) {
        tracing::debug!(%error, "write probe call failed");
        {
            let mut sight = self.sight();
            sight.note(|writes| writes.errors += 1);
            sight.trouble = Some(error.to_string());
        }
        sleep(PAUSE).await;
    }

    /// Reads the last event of the probe's stream, retrying until the read succeeds.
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
        // Limit the stream's length before writing anything to it.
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

    /// Appends an event, retrying until it is acknowledged, and returns its revision.
    async fn append(&self, id: Uuid, number: u64, mut last: Option<Revision>) -> Revision {
        let data = json!({ "number": number });
        let event = NewEvent { id, event_type: PROBE_WRITTEN.into(), data, metadata: Value::Null };
        let revision = loop {
            match self.log.append(&self.stream, Expected::after(last), vec![event.clone()]).await {
                Ok(appended) => break appended.last,
                // Either another probe has this name, or an acknowledged write was lost, which verification detects.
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

    /// Periodically verifies that the acknowledged writes are in the stream.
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
        // The third write is missing, and the fourth is too recent for this read.
        sight.compare(&[stored(1), stored(2), stored(2)], at(4));
        assert_eq!((sight.all.missing, sight.all.doubled, sight.written.len()), (0, 1, 2));
        sight.compare(&[stored(4)], at(13));
        assert_eq!((sight.news.missing, sight.news.doubled, sight.written.len()), (1, 1, 0));
    }
}

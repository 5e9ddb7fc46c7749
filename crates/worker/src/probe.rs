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

use crate::backoff::PROBE_RETRY_DELAY;
use crate::domain::ids::{Revision, StreamName, WorkerName};
use crate::domain::time::Moment;
use crate::domain::writes::ProbedWrites;
use crate::ports::{AppendError, Clock, EventLog, Expected, NewEvent, ReadError, StoredEvent};
use crate::store::locks::lock_own;

/// The interval between writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between writes at the reduced rate, for waits that can last for days.
const REDUCED_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The `$maxCount` of the probe's stream.
const MAX_COUNT: u64 = 1000;

/// The maximum number of writes awaiting verification. It is below the stream's `$maxCount`, so that an expired event
/// is not counted as lost.
const MAX_UNVERIFIED: usize = 500;

/// The interval between verification reads.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);

/// An acknowledged write that is not readable within this time counts as lost.
const LOST_AFTER: Duration = Duration::from_secs(10);

/// The time allowed for connecting. The first write's latency counts as a write gap only after this time.
const CONNECT_ALLOWANCE: Duration = Duration::from_secs(10);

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
    uncollected: ProbedWrites,
    /// When the write in flight started to wait.
    waits: Option<(Moment, jiff::Timestamp)>,
    /// When measurement starts: at the first acknowledgement, or when the time allowed for connecting ends.
    measures_from: Option<jiff::Timestamp>,
    /// Whether the wait for the first acknowledgement is left out of the measurements, however long it is.
    skips_first_wait: bool,
    /// The acknowledged writes that have not been read back yet.
    written: VecDeque<AcknowledgedWrite>,
    /// When the writes since the last call to [`Probe::latencies`] were first sent, and acknowledged.
    latencies: VecDeque<(Moment, Moment)>,
    last_acknowledged: Option<jiff::Timestamp>,
    /// The last error, until a write succeeds.
    last_error: Option<String>,
}

impl ProbeFindings {
    fn note(&mut self, add: impl Fn(&mut ProbedWrites)) {
        add(&mut self.all);
        add(&mut self.uncollected);
    }

    /// Adds to `seen` the time for which the write in flight has been waiting.
    fn until(&self, mut seen: ProbedWrites, now: Moment) -> ProbedWrites {
        if let Some((since, at)) = self.waits {
            seen.waited(now.since(since).as_secs_f64(), Some(at));
        }
        seen
    }

    /// Counts lost and duplicated writes, by comparing the acknowledged writes with the `stored` events. The read that
    /// returned those events started at `read_at`.
    fn compare(&mut self, stored: &[StoredEvent], read_at: Moment) {
        let due = self.written.iter().take_while(|written| read_at.since(written.at) >= VERIFY_INTERVAL).count();
        let mut unverified = VecDeque::new();
        for written in self.written.drain(..due).collect::<Vec<_>>() {
            match stored.iter().filter(|event| event.id == written.id).count() {
                0 if read_at.since(written.at) < LOST_AFTER => unverified.push_back(written),
                0 => self.note(|writes| writes.missing += 1),
                times => self.note(|writes| writes.doubled += times as u64 - 1),
            }
        }
        unverified.append(&mut self.written);
        self.written = unverified;
    }

    /// Ends the wait of the write in flight, measures it, and queues the write for verification.
    fn acknowledge(&mut self, write: AcknowledgedWrite, clock: &dyn Clock) {
        self.last_error = None;
        self.last_acknowledged = Some(clock.wall());
        self.measures_from = self.measures_from.min(Some(clock.wall()));
        if self.skips_first_wait {
            self.skips_first_wait = false;
            self.waits = None;
            self.measures_from = self.last_acknowledged;
        }

        let (waiting_since, waiting_since_wall) = self.waits.take().unzip();
        let waited = waiting_since.map_or(0.0, |since| write.at.since(since).as_secs_f64());
        self.note(|writes| {
            writes.acknowledged += 1;
            writes.waited(waited, waiting_since_wall);
        });

        // The first wait starts only when the time allowed for connecting ends, which may be in the future.
        let sent = waiting_since.map_or(write.at, |since| since.min(write.at));
        self.latencies.push_back((sent, write.at));
        if self.latencies.len() > MAX_UNVERIFIED {
            self.latencies.pop_front();
        }

        self.written.push_back(write);
        let excess = self.written.len().saturating_sub(MAX_UNVERIFIED);
        self.written.drain(..excess);
    }
}

/// A running write probe. Dropping it stops the writes.
pub struct Probe {
    client: Arc<Client>,
    tasks: JoinSet<()>,
}

struct Client {
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    stream: StreamName,
    /// The namespace from which event ids are derived.
    run_id: Uuid,
    is_rate_reduced: AtomicBool,
    findings: Mutex<ProbeFindings>,
}

/// The prefix of the streams that probes write to.
pub const WRITES_PREFIX: &str = "probeWrites-";

pub(crate) fn writes_stream(probe: &str) -> StreamName {
    StreamName(format!("{WRITES_PREFIX}{probe}"))
}

/// The name of a worker's own probe.
pub(crate) fn name_of_worker(worker: &WorkerName) -> String {
    format!("worker-{worker}")
}

impl Probe {
    /// Starts to write to a cluster. `name` must be unique among the cluster's probes, and `run_id` must be unique to
    /// this run.
    pub fn start(cluster: Arc<dyn EventLog>, clock: Arc<dyn Clock>, name: &str, run_id: Uuid) -> Self {
        let client = Arc::new(Client {
            log: cluster,
            clock,
            stream: writes_stream(name),
            run_id,
            is_rate_reduced: AtomicBool::default(),
            findings: Mutex::default(),
        });

        let mut tasks = JoinSet::new();
        tasks.spawn(client.clone().write());
        tasks.spawn(client.clone().read_back());
        Self { client, tasks }
    }

    /// Switches between about one write per second (`true`) and the initial ten per second.
    pub fn write_seldom(&self, seldom: bool) {
        self.client.is_rate_reduced.store(seldom, Ordering::Relaxed);
    }

    /// Starts the measurement at the first acknowledgement, because the wait for it may be the probe's own fault.
    pub(crate) fn skip_first_wait(&self) {
        self.client.findings().skips_first_wait = true;
    }

    /// All measurements so far.
    pub fn seen(&self) -> ProbedWrites {
        let findings = self.client.findings();
        findings.until(findings.all.clone(), self.client.clock.now())
    }

    /// The measurements since the last call. A write that is still in flight is included each time, with its full wait.
    pub fn news(&self) -> ProbedWrites {
        let mut findings = self.client.findings();
        let uncollected = std::mem::take(&mut findings.uncollected);
        findings.until(uncollected, self.client.clock.now())
    }

    /// When the writes since the last call were first sent and acknowledged, and when the write in flight was sent.
    pub(crate) fn latencies(&self) -> (Vec<(Moment, Moment)>, Option<Moment>) {
        let mut findings = self.client.findings();
        let acknowledged = std::mem::take(&mut findings.latencies);
        let in_flight_since = findings.waits.map(|(since, _)| since);
        (acknowledged.into(), in_flight_since)
    }

    /// When measurement starts. This is in the future while the probe may still be connecting.
    pub(crate) fn measures_from(&self) -> Option<jiff::Timestamp> {
        self.client.findings().measures_from
    }

    /// When the last write was acknowledged.
    pub fn last_acknowledged(&self) -> Option<jiff::Timestamp> {
        self.client.findings().last_acknowledged
    }

    /// Stops writing, and verifies the remaining writes. The stream's length also reveals a write that was lost after
    /// its verification, so the stream must have been empty at the start.
    ///
    /// # Errors
    /// The stream cannot be read. The call can be repeated.
    pub async fn finish(&mut self) -> Result<ProbedWrites, ReadError> {
        self.tasks.shutdown().await;
        let Client { log, clock, stream, .. } = &*self.client;
        let last = log.read_last(stream).await?;
        let length = last.map_or(0, |last| last.revision.next().0);
        let stored = log.read(stream, Revision(length.saturating_sub(MAX_COUNT)), MAX_COUNT as usize).await?;

        let mut findings = self.client.findings();
        findings.compare(&stored, clock.now().after(LOST_AFTER));
        let mut writes = findings.all.clone();
        writes.missing = writes.missing.max(writes.acknowledged.saturating_sub(length));
        Ok(writes)
    }

    /// The error that currently prevents the probe from writing or reading, if any.
    pub fn trouble(&self) -> Option<String> {
        self.client.findings().last_error.clone()
    }
}

impl Client {
    fn findings(&self) -> MutexGuard<'_, ProbeFindings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn failed(&self, error: impl Display) {
        tracing::debug!(%error, "write probe call failed");
        {
            let mut findings = self.findings();
            findings.note(|writes| writes.errors += 1);
            findings.last_error = Some(error.to_string());
        }
        sleep(PROBE_RETRY_DELAY).await;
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
        let connected_by = self.clock.now().after(CONNECT_ALLOWANCE);
        let connected_by_wall = self.clock.wall() + CONNECT_ALLOWANCE;
        self.findings().waits = Some((connected_by, connected_by_wall));
        self.findings().measures_from = Some(connected_by_wall);

        // Lock the stream and limit its length before writing anything to it.
        while let Err(error) = lock_own(&*self.log, &self.stream).await {
            // An application's login measures too.
            if matches!(error, AppendError::Denied { .. }) {
                break;
            }
            self.failed(error).await;
        }
        while let Err(error) = self.log.set_max_count(&self.stream, MAX_COUNT).await {
            self.failed(error).await;
        }
        let mut last = self.last().await.map(|event| event.revision);

        let mut ticks = interval(WRITE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for number in 0..=u64::MAX {
            ticks.tick().await;
            if self.is_rate_reduced.load(Ordering::Relaxed) {
                sleep(REDUCED_WRITE_INTERVAL).await;
            }
            let now = (self.clock.now(), self.clock.wall());
            self.findings().waits.get_or_insert(now);
            let id = Uuid::new_v5(&self.run_id, &number.to_be_bytes());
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
                    Some(stored) if stored.id == id => break stored.revision,
                    stored => last = stored.map(|event| event.revision),
                },
                Err(error) => self.failed(error).await,
            }
        };

        let write = AcknowledgedWrite { id, revision, at: self.clock.now() };
        self.findings().acknowledge(write, &*self.clock);
        revision
    }

    /// Periodically verifies that the acknowledged writes are in the stream.
    async fn read_back(self: Arc<Self>) {
        loop {
            sleep(VERIFY_INTERVAL).await;
            let read_at = self.clock.now();
            let Some(from) = self.findings().written.front().map(|first| first.revision) else { continue };
            match self.log.read(&self.stream, from, MAX_COUNT as usize).await {
                Ok(stored) => self.findings().compare(&stored, read_at),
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
    fn counts_lost_and_duplicated_writes() {
        let at = |seconds| Moment(Duration::from_secs(seconds));
        let written = (1..=4).map(|n| AcknowledgedWrite {
            id: Uuid::from_u128(n),
            revision: Revision(n as u64),
            at: at(n as u64),
        });
        let mut findings = ProbeFindings { written: written.collect(), ..ProbeFindings::default() };
        // The third write is missing, and the fourth is too recent for this read.
        findings.compare(&[stored(1), stored(2), stored(2)], at(4));
        assert_eq!((findings.all.missing, findings.all.doubled, findings.written.len()), (0, 1, 2));
        findings.compare(&[stored(4)], at(13));
        assert_eq!((findings.uncollected.missing, findings.uncollected.doubled, findings.written.len()), (1, 1, 0));
    }
}

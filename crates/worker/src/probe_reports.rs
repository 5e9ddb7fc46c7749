//! The reports that remote write probes append every few seconds, and the listener that reads them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::codec::written_at;
use crate::domain::ids::{ClusterName, Revision, StreamName};
use crate::domain::time::Moment;
use crate::domain::writes::ProbedWrites;
use crate::ports::{Clock, EventLog, StoredEvent};
use crate::store::streams::probe_stream;

/// The event type of a [`ProbeReport`].
pub const PROBE_REPORTED: &str = "ProbeReported";

/// The interval between a probe's reports.
pub const REPORT_EVERY: Duration = Duration::from_secs(5);

/// The `$maxCount` of the report stream, enough for over an hour of one probe's reports.
pub const REPORTS_KEPT: u64 = 1000;

/// A probe that has not reported for this long is unresponsive, for example after a network or machine failure.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(30);

/// The number of reports per read.
const PAGE: usize = 100;

/// A probe's measurements since its previous report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProbeReport {
    /// The probe's name.
    pub probe: String,
    /// The measured writes.
    pub writes: ProbedWrites,
    /// Whether this is the probe's final report.
    #[serde(default)]
    pub ends: bool,
}

impl ProbeReport {
    /// Creates a report for the probe with this name.
    pub fn new(probe: &str, writes: ProbedWrites, ends: bool) -> Self {
        Self { probe: probe.to_owned(), writes, ends }
    }
}

#[derive(Default)]
struct ReceivedReports {
    /// The measurements not yet collected, by probe.
    uncollected: BTreeMap<String, ProbedWrites>,
    /// When each running probe's last report was read.
    last: BTreeMap<String, Moment>,
    /// When the stream was last read to its end.
    read: Moment,
}

impl ReceivedReports {
    fn add_report(&mut self, stored: &StoredEvent, now: Moment) {
        let ProbeReport { probe, writes, ends } = match serde_json::from_value(stored.data.clone()) {
            Ok(report) => report,
            Err(error) => {
                tracing::warn!(%error, revision = %stored.revision, stream = %stored.stream, "cannot decode a probe report");
                return;
            }
        };

        self.uncollected.entry(probe.clone()).or_default().add(&writes);
        if ends {
            self.last.remove(&probe);
        } else {
            self.last.insert(probe, now);
        }
    }
}

/// Polls the reports of a cluster's probes until it is dropped.
pub(crate) struct ReportListener {
    received: Arc<Mutex<ReceivedReports>>,
    _task: JoinSet<()>,
}

fn lock(received: &Mutex<ReceivedReports>) -> MutexGuard<'_, ReceivedReports> {
    received.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Adds the reports written at or after `since` to `received`. Never returns.
async fn poll_reports(
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    stream: StreamName,
    since: jiff::Timestamp,
    received: Arc<Mutex<ReceivedReports>>,
) {
    let mut next = Revision(0);
    loop {
        match log.read(&stream, next, PAGE).await {
            Ok(page) => {
                let now = clock.now();
                let mut received = lock(&received);
                for event in &page {
                    if event.event_type == PROBE_REPORTED && written_at(event) >= since {
                        received.add_report(event, now);
                    }
                    next = event.revision.next();
                }
                if page.len() == PAGE {
                    continue;
                }
                received.read = now;
            }
            Err(error) => tracing::debug!(%error, "cannot read probe reports"),
        }
        sleep(REPORT_EVERY).await;
    }
}

impl ReportListener {
    /// Starts to poll, ignoring reports written before `since`.
    pub fn open(log: Arc<dyn EventLog>, clock: Arc<dyn Clock>, cluster: &ClusterName, since: jiff::Timestamp) -> Self {
        let received = Arc::new(Mutex::new(ReceivedReports::default()));
        let mut task = JoinSet::new();
        task.spawn(poll_reports(log, clock, probe_stream(cluster), since, received.clone()));
        Self { received, _task: task }
    }

    /// Takes the measurements reported since the last call, by probe.
    pub fn take_measurements(&self) -> BTreeMap<String, ProbedWrites> {
        std::mem::take(&mut lock(&self.received).uncollected)
    }

    /// Returns the unresponsive probe that has gone longest without a report, and the length of that silence at the
    /// last read. Probes that sent a final report are ignored.
    pub fn silent(&self) -> Option<(String, Duration)> {
        let received = lock(&self.received);
        let silences = received.last.iter().map(|(probe, last)| (probe.clone(), received.read.since(*last)));
        silences.filter(|(_, silence)| *silence > UNRESPONSIVE_AFTER).max_by_key(|(_, silence)| *silence)
    }

    /// How long a measurement can take to arrive: until its report, and then until the next read.
    pub fn delay(&self) -> Duration {
        if lock(&self.received).last.is_empty() { Duration::ZERO } else { 2 * REPORT_EVERY }
    }

    /// Stops tracking the unresponsive probes.
    pub fn forget_unresponsive(&self) {
        let mut received = lock(&self.received);
        let read = received.read;
        received.last.retain(|_, last| read.since(*last) <= UNRESPONSIVE_AFTER);
    }
}

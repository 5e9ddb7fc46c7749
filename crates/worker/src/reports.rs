//! What probes elsewhere report, each every few seconds, and who hears it.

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

/// Stored type of a [`ProbeReport`].
pub const PROBE_REPORTED: &str = "ProbeReported";

/// From one report of a probe to the next.
pub const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Reports that are kept: those of an hour and more.
pub const REPORTS_KEPT: u64 = 1000;

/// Who has not reported for so long is silent: a network that is cut, or a machine that is off.
const SILENT_AFTER: Duration = Duration::from_secs(30);

/// Reports that are read at once.
const PAGE: usize = 100;

/// What a probe has seen since its report before.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ProbeReport {
    /// Its name.
    pub probe: String,
    /// What became of its writes.
    pub writes: ProbedWrites,
    /// Whether it ends, and reports no more.
    #[serde(default)]
    pub ends: bool,
}

impl ProbeReport {
    /// A report of the probe with this name.
    pub fn new(probe: &str, writes: ProbedWrites, ends: bool) -> Self {
        Self { probe: probe.to_owned(), writes, ends }
    }
}

/// The stream in which probes of a cluster report.
pub fn probe_stream(cluster: &ClusterName) -> StreamName {
    StreamName(format!("probedCluster-{cluster}"))
}

#[derive(Default)]
struct HeardReports {
    /// Since somebody asked last, by probe.
    news: BTreeMap<String, ProbedWrites>,
    /// When each was heard last that has not ended.
    last: BTreeMap<String, Moment>,
    /// When the stream was last read to its end.
    read: Moment,
}

impl HeardReports {
    fn take_in(&mut self, stored: &StoredEvent, now: Moment) {
        let report = serde_json::from_value::<ProbeReport>(stored.data.clone());
        let Ok(ProbeReport { probe, writes, ends }) = report.inspect_err(|error| {
            tracing::warn!(%error, revision = %stored.revision, stream = %stored.stream, "a report of a probe cannot be read");
        }) else {
            return;
        };
        self.news.entry(probe.clone()).or_default().add(&writes);
        if ends {
            self.last.remove(&probe);
        } else {
            self.last.insert(probe, now);
        }
    }
}

/// Hears the reports of a cluster's probes for as long as this lives.
pub(crate) struct ReportListener {
    heard: Arc<Mutex<HeardReports>>,
    _task: JoinSet<()>,
}

fn lock(heard: &Mutex<HeardReports>) -> MutexGuard<'_, HeardReports> {
    heard.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ReportListener {
    /// Hears what was written since then.
    pub fn open(log: Arc<dyn EventLog>, clock: Arc<dyn Clock>, cluster: &ClusterName, since: jiff::Timestamp) -> Self {
        let heard = Arc::new(Mutex::new(HeardReports::default()));
        let (stream, told) = (probe_stream(cluster), heard.clone());
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut next = Revision(0);
            loop {
                match log.read(&stream, next, PAGE).await {
                    Ok(page) => {
                        let now = clock.now();
                        let mut heard = lock(&told);
                        let news = page
                            .iter()
                            .filter(|event| event.event_type == PROBE_REPORTED && written_at(event) >= since);
                        news.for_each(|event| heard.take_in(event, now));
                        next = page.last().map_or(next, |last| last.revision.next());
                        if page.len() == PAGE {
                            continue;
                        }
                        heard.read = now;
                    }
                    Err(error) => tracing::debug!(%error, "what probes report cannot be read now"),
                }
                sleep(REPORT_EVERY).await;
            }
        });
        Self { heard, _task: task }
    }

    /// What they reported since this was asked last, by probe.
    pub fn news(&self) -> BTreeMap<String, ProbedWrites> {
        std::mem::take(&mut lock(&self.heard).news)
    }

    /// A probe that fell silent without a word, and for how long it had been so when its stream was read last.
    pub fn silent(&self) -> Option<(String, Duration)> {
        let heard = lock(&self.heard);
        let silent = heard.last.iter().map(|(probe, last)| (probe.clone(), heard.read.since(*last)));
        silent.filter(|(_, silent)| *silent > SILENT_AFTER).max_by_key(|(_, silent)| *silent)
    }

    /// Nobody waits any more for those that are silent.
    pub fn give_up_the_silent(&self) {
        let mut heard = lock(&self.heard);
        let read = heard.read;
        heard.last.retain(|_, last| read.since(*last) <= SILENT_AFTER);
    }
}

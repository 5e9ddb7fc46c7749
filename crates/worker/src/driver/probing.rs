//! Runs this worker's write probe, reads the reports of remote probes, and accumulates their measurements until they
//! are recorded.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::Driver;
use crate::domain::time::Moment;
use crate::domain::writes::ProbedWrites;
use crate::event::{Event, ProbeInterval, WritesProbed};
use crate::lifecycle::state::{Body, Recorded};
use crate::ports::EventLog;
use crate::probe::{Probe, name_of_worker};
use crate::probe_consent::probe_needs_consent;
use crate::probe_reports::ReportListener;
use crate::update::{ProbeRate, ProbeStatus, ProbeWatch};

#[derive(Default)]
pub(super) struct Probes {
    running: Option<RunningProbe>,
    /// The time up to which the reports of remote probes have been counted.
    reports_counted_until: Option<jiff::Timestamp>,
}

/// This process's own probe, and its listener for remote ones.
struct RunningProbe {
    name: String,
    started: Moment,
    /// The start of the interval that is not recorded yet.
    unrecorded_from: jiff::Timestamp,
    probe: Probe,
    remote: ReportListener,
}

impl RunningProbe {
    /// The measured interval that is not recorded yet. It is empty until a write has been acknowledged.
    fn unrecorded_interval(&self, has_written: bool, wall: jiff::Timestamp) -> ProbeInterval {
        let measures_from = match self.probe.measures_from() {
            Some(from) if has_written => from.min(wall),
            Some(_) | None => wall,
        };
        ProbeInterval::new(self.unrecorded_from.max(measures_from), wall)
    }

    fn status(&self, has_written: bool) -> ProbeStatus {
        if !has_written {
            return ProbeStatus::Starting { name: self.name.clone(), since: self.started, error: self.probe.trouble() };
        }
        match self.remote.silent() {
            Some((name, duration)) => ProbeStatus::Unresponsive { name, duration },
            None => ProbeStatus::Writing,
        }
    }
}

impl Driver {
    /// Drops the measurements that a `WritesProbed` event recorded. On `NodeSelected`, stops waiting for unresponsive
    /// remote probes.
    pub(super) fn note_recorded_writes(&mut self, recorded: &Recorded) {
        let Body::Event(event) = &recorded.body else { return };
        match &**event {
            Event::WritesProbed(_) => {
                self.probes.reports_counted_until = Some(recorded.at);
                self.signals.probe.unrecorded = None;
                let interval = self.signals.probe.interval.take();
                if let Some(running) = &mut self.probes.running
                    && let Some(interval) = interval
                {
                    running.unrecorded_from = running.unrecorded_from.max(interval.measured_until);
                }
            }
            Event::NodeSelected(_) => {
                if let Some(running) = &self.probes.running {
                    running.remote.forget_unresponsive();
                }
            }
            _ => {}
        }
    }

    /// Reads, for the plan, whether the probe lacks the consent to write to the cluster. An event store has our events
    /// already, and nothing may hold up a rollback.
    pub(super) async fn check_probe_consent(&mut self) {
        let spec = self.aggregate.spec();
        let commands = &self.shared.commands;
        let is_known = matches!(self.signals.setup.spec.probe_needs_consent(), Some(Ok(_)));
        if is_known || spec.probe.is_none() || spec.rollback_of.is_some() || commands.may_write_to(&self.cluster) {
            return;
        }
        let Some(client) = commands.client(&self.cluster) else { return };

        let needs_consent = probe_needs_consent(&*client, &self.cluster, &self.worker.writer.worker).await;
        self.signals.setup.spec.set_probe_needs_consent(needs_consent.map_err(|error| error.to_string()));
    }

    /// Runs the probe at this rate, or stops it.
    pub(super) fn run_probe(&mut self, rate: Option<ProbeRate>) {
        match (rate, &self.probes.running) {
            (Some(rate), Some(running)) => running.probe.write_seldom(rate == ProbeRate::Reduced),
            (Some(_), None) => self.start_probe(),
            (None, Some(_)) => {
                self.collect_writes();
                self.probes = Probes { running: None, reports_counted_until: Some(self.worker.clock.wall()) };
                self.signals.probe.status = ProbeStatus::Off;
                self.signals.canary = Default::default();
            }
            (None, None) => {}
        }
    }

    /// Replaces this worker's probe, so that the time in which it did not run counts neither as a gap nor as measured.
    pub(super) fn restart_probe(&mut self) {
        let Some(RunningProbe { remote, .. }) = self.probes.running.take() else { return };
        self.start_probe();
        if let Some(running) = &mut self.probes.running {
            running.remote = remote;
        }
    }

    /// Restarts the measured interval after a clock adjustment. That may have been a short machine suspend, during
    /// which the probe did not run.
    pub(super) fn restart_probe_interval(&mut self) {
        if let Some(running) = &mut self.probes.running {
            running.unrecorded_from = self.worker.clock.wall();
        }
    }

    /// Empties the measured interval if it was closed after a clock jump of `gain`, and so may include a machine
    /// suspend. That happens if the decision that the jump has voided also stopped the probe.
    pub(super) fn discard_probe_interval_across(&mut self, gain: Duration) {
        let wall = self.worker.clock.wall();
        if self.probes.running.is_none()
            && let Some(interval) = &mut self.signals.probe.interval
            && wall.duration_since(interval.measured_until).unsigned_abs() < gain
        {
            *interval = ProbeInterval::new(wall, wall);
        }
    }

    fn start_probe(&mut self) {
        let worker = &self.worker;
        let now = self.now();
        let wall = worker.clock.wall();

        let cluster: Arc<dyn EventLog> =
            self.shared.commands.client(&self.cluster).unwrap_or_else(|| worker.log.clone());
        let name = name_of_worker(&worker.writer.worker);
        let run_id = Uuid::new_v5(&worker.writer.incarnation.0, format!("{}\n{now}", self.update).as_bytes());
        let probe = Probe::start(cluster, worker.clock.clone(), &name, run_id);
        // With a limit, a late first write must count, because it may have waited for the cluster.
        if self.aggregate.spec().probe.is_some_and(|probe| probe.max_write_gap_seconds.is_none()) {
            probe.skip_first_wait();
        }

        let since = self.probes.reports_counted_until.or(self.aggregate.state().accepted_at).unwrap_or(wall);
        let remote = ReportListener::open(worker.log.clone(), worker.clock.clone(), &self.cluster, since);
        self.probes.running = Some(RunningProbe { name, started: now, unrecorded_from: wall, probe, remote });
    }

    /// Collects the probes' new measurements and passes them to the aggregate.
    pub(super) fn collect_writes(&mut self) {
        if self.aggregate.spec().canary.is_some() {
            let (writes, waiting_since) = self.probes.running.as_ref().map(|r| r.probe.latencies()).unwrap_or_default();
            self.signals.canary.observe_writes(writes, waiting_since);
            self.signals.canary.observe_leader(&self.observations.watch, self.worker.clock.now());
        }

        let Some(running) = &self.probes.running else { return };
        let had_written = running.probe.last_acknowledged().is_some();
        let mut own_writes = running.probe.news();
        let has_written = had_written || own_writes.acknowledged > 0;

        // Until the first write is acknowledged, a wait counts as a connection error instead of a gap.
        let watch = &mut self.signals.probe;
        if has_written {
            if let Some(unrecorded) = &mut watch.unrecorded {
                unrecorded.writes.connection_error = None;
            }
        } else if !own_writes.is_empty() {
            own_writes.longest_gap_seconds = 0.0;
            own_writes.longest_gap_since = None;
            own_writes.connection_error = Some(running.probe.trouble().unwrap_or_else(|| "no response".into()));
        }

        let limit_seconds = self.aggregate.spec().probe.and_then(|probe| probe.max_write_gap_seconds);
        add_unrecorded(watch, running.name.clone(), &own_writes, limit_seconds);
        for (name, writes) in running.remote.take_measurements() {
            add_unrecorded(watch, name, &writes, limit_seconds);
        }

        self.signals.canary.report_delay = running.remote.delay();
        watch.interval = Some(running.unrecorded_interval(has_written, self.worker.clock.wall()));
        watch.status = running.status(has_written);
    }
}

/// Adds the measurements of the probe named `by` to those that are not recorded yet.
fn add_unrecorded(watch: &mut ProbeWatch, by: String, writes: &ProbedWrites, limit_seconds: Option<f64>) {
    if writes.is_empty() {
        return;
    }

    let unrecorded = watch.unrecorded.get_or_insert_with(|| WritesProbed {
        by: by.clone(),
        writes: ProbedWrites::default(),
        limit_seconds,
        interval: None,
    });
    let has_longest_gap = unrecorded.writes.add(writes);
    if has_longest_gap {
        unrecorded.by = by;
    }
}

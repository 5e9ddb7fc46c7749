//! Runs this worker's write probe, reads the reports of remote probes, and accumulates their measurements until they
//! are recorded.

use std::sync::Arc;

use uuid::Uuid;

use super::Driver;
use crate::aggregate::{ProbeInterval, ProbeRate, ProbeStatus};
use crate::domain::time::Moment;
use crate::domain::writes::ProbedWrites;
use crate::ports::EventLog;
use crate::probe::Probe;
use crate::probe_reports::ReportListener;
use crate::update::event::{Event, WritesProbed};
use crate::update::state::{Body, Recorded};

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

impl Driver {
    /// Drops the measurements that a `WritesProbed` event recorded. On `NodeSelected`, stops waiting for unresponsive
    /// remote probes.
    pub(super) fn note_recorded_writes(&mut self, recorded: &Recorded) {
        let Body::Event(event) = &recorded.body else { return };
        if let Event::WritesProbed(_) = &**event {
            self.probes.reports_counted_until = Some(recorded.at);
            self.signals.probe.unrecorded = None;
            if let Some((running, interval)) = self.probes.running.as_mut().zip(self.signals.probe.interval.take()) {
                running.unrecorded_from = running.unrecorded_from.max(interval.measured_until);
            }
        } else if let (Event::NodeSelected(_), Some(running)) = (&**event, &self.probes.running) {
            running.remote.forget_unresponsive();
        }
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

    /// Keeps a step of the wall clock out of the measured interval, because the probe may not have run meanwhile.
    pub(super) fn restart_probe_interval(&mut self) {
        if let Some(running) = &mut self.probes.running {
            running.unrecorded_from = self.worker.clock.wall();
        }
    }

    fn start_probe(&mut self) {
        let (worker, now, wall) = (&self.worker, self.now(), self.worker.clock.wall());
        let cluster: Arc<dyn EventLog> =
            self.shared.commands.client(&self.cluster).unwrap_or_else(|| worker.log.clone());
        let name = format!("worker-{}", worker.writer.worker);
        let run_id = Uuid::new_v5(&worker.writer.incarnation.0, format!("{}\n{now}", self.update).as_bytes());
        let since = self.probes.reports_counted_until.or(self.aggregate.state().accepted_at).unwrap_or(wall);
        let probe = Probe::start(cluster, worker.clock.clone(), &name, run_id);
        // With a limit, a late first write must count, because it may have waited for the cluster.
        if self.aggregate.spec().probe.is_some_and(|probe| probe.max_write_gap_seconds.is_none()) {
            probe.skip_first_wait();
        }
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
        let (Some(running), watch) = (&self.probes.running, &mut self.signals.probe) else { return };
        let limit_seconds = self.aggregate.spec().probe.and_then(|probe| probe.max_write_gap_seconds);
        let (had_written, mut own) = (running.probe.last_acknowledged().is_some(), running.probe.news());
        let has_written = had_written || own.acknowledged > 0;
        if !has_written && !own.is_empty() {
            (own.longest_gap_seconds, own.longest_gap_since) = (0.0, None);
            own.connection_error = Some(running.probe.trouble().unwrap_or_else(|| "no response".into()));
        }
        if let Some(unrecorded) = watch.unrecorded.as_mut().filter(|_| has_written) {
            unrecorded.writes.connection_error = None;
        }
        let measurements = std::iter::once((running.name.clone(), own)).chain(running.remote.take_measurements());
        for (by, writes) in measurements.filter(|(_, writes)| !writes.is_empty()) {
            let nothing = || WritesProbed { by: by.clone(), writes: ProbedWrites::default(), limit_seconds };
            let unrecorded = watch.unrecorded.get_or_insert_with(nothing);
            if unrecorded.writes.add(&writes) {
                unrecorded.by = by;
            }
        }
        self.signals.canary.report_delay = running.remote.delay();
        let wall = self.worker.clock.wall();
        let measures_from = running.probe.measures_from().filter(|_| has_written).map_or(wall, |from| from.min(wall));
        watch.interval = Some(ProbeInterval::new(running.unrecorded_from.max(measures_from), wall));
        watch.status = match running.remote.silent() {
            _ if !has_written => {
                let (name, error) = (running.name.clone(), running.probe.trouble());
                ProbeStatus::Starting { name, since: running.started, error }
            }
            Some((name, duration)) => ProbeStatus::Unresponsive { name, duration },
            None => ProbeStatus::Writing,
        };
    }
}

//! Measures the leader, and judges the canary. A leader that is too small is slow but does not stall, so the median
//! write shows it, and the longest write does not.
//!
//! Medians are weighted by time, and exclude paused time. Write gaps during the canary's elections and the next five
//! seconds do not fail it. A canary that was made to resign is elected and measured again, and a worker on another
//! machine measures both leaders again.

use std::time::Duration;

use super::election::SETTLES_WITHIN;
use crate::domain::cluster::NodeState;
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::domain::time::{Moment, lasting};
use crate::domain::writes::milliseconds;
use crate::event::{
    CanaryFailed, CanaryFault, CanaryPassed, CanarySelected, CanaryStarted, Event, GateName, Hook, LeaderMeasured,
    WritesProbed,
};
use crate::lifecycle::limits::SILENT_FOR;
use crate::lifecycle::state::round_ms;
use crate::update::decide::DecisionContext;
use crate::update::features::hooks::HEALTH_FAILURES_MAX;
use crate::update::fold::duration;
use crate::update::{Canary, Decision, Query};

/// The canary fails if its median has doubled, but the allowed increase stays within these bounds. The lower one allows
/// for the noise of fast writes. Without the upper one, a distant probe's round trip would hide a slow canary.
const SLOWER_BY_MIN: Duration = Duration::from_millis(50);
const SLOWER_BY_MAX: Duration = Duration::from_millis(100);

/// A baseline is measured again if the canary has not been elected within this time, because the load changes.
const BASELINE_MAX_AGE: jiff::SignedDuration = jiff::SignedDuration::from_mins(10);

/// The canary's first figure is taken over this time, which is less than the shortest canary.
const PROVISIONAL_OVER: Duration = Duration::from_secs(3);

const USAGE_MAX_AGE: Duration = Duration::from_secs(10);

/// The current leader's measurement, or why there is none.
enum LeaderMeasurement {
    NoLeader,
    /// This query must read the leader's load and memory first.
    NeedsUsage(Query),
    Taken(LeaderMeasured),
}

/// Why a canary fails.
enum Failure<'a> {
    Restarted,
    /// This voter leads in a later epoch.
    ReplacedBy(&'a NodeName),
    /// It reports this state, and no successor is known.
    NotLeader(NodeState),
    /// The write gap limit was violated, as this text describes.
    WriteGap(String),
    /// One write has waited for this long.
    Stalled(Duration),
    /// `while_out` keeps failing.
    Unhealthy {
        hook: String,
        reason: &'a str,
    },
    /// The median write of a period has reached the limit.
    Slow {
        median: Duration,
        baseline: &'a LeaderMeasured,
        limit: Duration,
    },
}

impl Failure<'_> {
    fn fault(&self) -> CanaryFault {
        match self {
            Self::Restarted => CanaryFault::Restarted,
            Self::ReplacedBy(_) | Self::NotLeader(_) => CanaryFault::LostLeadership,
            Self::WriteGap(_) => CanaryFault::WriteGap,
            Self::Stalled(_) | Self::Slow { .. } => CanaryFault::SlowWrites,
            Self::Unhealthy { .. } => CanaryFault::WhileOut,
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Restarted => "its process restarted".to_owned(),
            Self::ReplacedBy(successor) => format!("it lost its leadership to {successor}"),
            Self::NotLeader(state) => format!("it lost its leadership, and is {state}"),
            Self::WriteGap(violation) => violation.clone(),
            Self::Stalled(waited) => format!("it responds, but has acknowledged no write for {}", lasting(*waited)),
            Self::Unhealthy { hook, reason } => format!("while_out `{hook}` is failing ({reason})"),
            Self::Slow { median, baseline, limit } => {
                let median = milliseconds(median.as_secs_f64());
                let before = milliseconds(duration(baseline.median_seconds).as_secs_f64());
                let limit = milliseconds(limit.as_secs_f64());
                format!(
                    "its median write took {median}, against {before} under {}, and the limit is {limit}",
                    baseline.node
                )
            }
        }
    }
}

/// The median write at which the canary fails.
fn median_limit(baseline: &LeaderMeasured) -> Duration {
    let before = duration(baseline.median_seconds);
    before + before.clamp(SLOWER_BY_MIN, SLOWER_BY_MAX)
}

impl DecisionContext<'_> {
    /// From when writes count for the current leader.
    fn settled_at(&self) -> Option<Moment> {
        let (_, leader) = self.leader()?;
        let leads_since = self.signals.canary.leads_since(leader)?;
        Some(leads_since.after(SETTLES_WITHIN))
    }

    pub(super) fn is_baseline_outdated(&self, canary: &Canary) -> bool {
        self.observed.wall.duration_since(canary.measuring_since) > BASELINE_MAX_AGE
    }

    /// The current leader's median, once a whole period has been measured.
    pub(super) fn baseline_median(&self, canary: &Canary) -> Option<Duration> {
        let from = self.settled_at()?.max(canary.measuring_seen);
        let period = self.update.spec.canary?.period();
        self.signals.canary.median(from, period)
    }

    /// The wait for a measurement.
    pub(super) fn measuring(&self, canary: &Canary) -> Decision {
        if let Some(parked) = self.probe_failure() {
            return parked;
        }
        let whose = if canary.started.is_some() { "the canary" } else { "the leader" };
        self.wait(Some(&canary.selected.node), Code::CANARY, format!("measuring the writes of {whose}"))
    }

    /// The current leader's measurement, which is provisional if it adds no time.
    fn leader_measurement(&self, measured: Duration, median: Duration) -> LeaderMeasurement {
        let Some((leader, _)) = self.leader() else { return LeaderMeasurement::NoLeader };
        let usage = match &self.signals.canary.usage {
            Some((node, at, usage)) if *node == leader.node && self.now.since(*at) <= USAGE_MAX_AGE => usage,
            _ => return LeaderMeasurement::NeedsUsage(Query::Usage(leader.node.clone(), leader.address.clone())),
        };

        LeaderMeasurement::Taken(LeaderMeasured {
            node: leader.node.clone(),
            machine: self.signals.setup.machine.clone(),
            seconds: round_ms(measured.as_secs_f64()),
            median_seconds: round_ms(median.as_secs_f64()),
            load: usage.recent_load,
            memory_bytes: usage.process_memory,
            provisional: measured.is_zero(),
        })
    }

    /// Records a measurement that is not judged, after the read that it needs.
    fn record_leader_measured(&self, measured: Duration, median: Duration) -> Option<Decision> {
        match self.leader_measurement(measured, median) {
            LeaderMeasurement::NoLeader => None,
            LeaderMeasurement::NeedsUsage(query) => Some(Decision::Observe(query)),
            LeaderMeasurement::Taken(measurement) => Some(Decision::record(measurement)),
        }
    }

    pub(super) fn record_baseline(&self, median: Duration) -> Option<Decision> {
        let period = self.update.spec.canary?.period();
        self.record_leader_measured(period, median)
    }

    fn fail_canary(&self, canary: &Canary, failure: &Failure<'_>, evidence: Option<Event>) -> Decision {
        let CanarySelected { node, instance_type, .. } = &canary.selected;
        let found = failure.describe();
        let mut remedy = format!(
            "the canary {node} failed as the leader: {found}; if {instance_type} is the cause, choose a larger type"
        );
        if self.state.member(node).is_some_and(|member| member.old_type == *instance_type) {
            remedy += &format!("; {node} had {instance_type} before this update, so it is not rolled back");
        }

        let mut entries = Vec::from_iter(evidence);
        entries.push(CanaryFailed { node: node.clone(), fault: failure.fault(), found, remedy }.into());
        self.record_after_writes(entries)
    }

    /// The failure of a canary that has started to lead, for any reason but its median.
    pub(super) fn canary_failure(&self, canary: &Canary) -> Option<Decision> {
        let failure = match (&canary.started, &canary.interrupted) {
            (Some(started), _) => self.failure_while_watched(canary, started)?,
            (None, Some(interrupted)) => self.failure_after_pause(canary, interrupted)?,
            (None, None) => return None,
        };
        Some(self.fail_canary(canary, &failure, None))
    }

    fn failure_while_watched(&self, canary: &Canary, started: &CanaryStarted) -> Option<Failure<'_>> {
        if self.has_canary_restarted(started) {
            return Some(Failure::Restarted);
        }
        if let Some(successor) = self.successor_of_canary(started) {
            return Some(Failure::ReplacedBy(successor));
        }
        if let Some(entry) = self.own_entry(&started.node)
            && entry.state != NodeState::Leader
        {
            return Some(Failure::NotLeader(entry.state));
        }

        if let Some(recorded) = &canary.violation {
            return Some(Failure::WriteGap(recorded.clone()));
        }
        if let Some(unrecorded) = self.signals.probe.unrecorded.as_ref().and_then(WritesProbed::too_much) {
            return Some(Failure::WriteGap(unrecorded));
        }
        if let Some(waited) = self.stalled_for(canary) {
            return Some(Failure::Stalled(waited));
        }

        self.failure_of_while_out()
    }

    fn failure_after_pause(&self, canary: &Canary, interrupted: &CanaryStarted) -> Option<Failure<'_>> {
        let lifecycle = self.lifecycle_context()?;
        if self.has_canary_restarted(interrupted) {
            return Some(Failure::Restarted);
        }
        // It is no failure that the canary follows, because the status advises operators to make it resign.
        if let Some(successor) = self.successor_of_canary(interrupted)
            && lifecycle.cluster.verdict(&interrupted.node).is_unresponsive()
        {
            return Some(Failure::ReplacedBy(successor));
        }
        canary.violation.clone().map(Failure::WriteGap)
    }

    fn failure_of_while_out(&self) -> Option<Failure<'_>> {
        let answer = self.signals.health.fresh(self.now)?;
        if answer.failures < HEALTH_FAILURES_MAX || self.is_overridden(GateName::WhileOut) {
            return None;
        }
        let hook = self.hook_name(Hook::WhileOut)?;
        let reason = answer.reason.as_deref()?;
        Some(Failure::Unhealthy { hook, reason })
    }

    fn has_canary_restarted(&self, started: &CanaryStarted) -> bool {
        self.own_entry(&started.node).is_some_and(|entry| entry.process != started.process)
    }

    /// The other voter that leads in a later epoch than the canary did.
    fn successor_of_canary(&self, started: &CanaryStarted) -> Option<&NodeName> {
        let (leader, entry) = self.leader()?;
        (leader.node != started.node && entry.epoch > started.epoch).then_some(&leader.node)
    }

    /// How long one write has waited, if that is a whole period in which the canary responded to every poll.
    fn stalled_for(&self, canary: &Canary) -> Option<Duration> {
        let responds_since = self.observed.watch.node(&canary.selected.node)?.responds_since(self.now)?;
        let waiting_since = self.signals.canary.waiting_since?;
        let settled_at = self.settled_at()?;
        let period = self.update.spec.canary?.period();

        let waited = self.now.since(waiting_since.max(responds_since).max(settled_at));
        (waited >= period.max(SILENT_FOR)).then_some(waited)
    }

    /// Starts to watch the canary, measures it for one period after another, and judges each.
    pub(super) fn watch_canary(&self, canary: &Canary, baseline: &LeaderMeasured) -> Option<Decision> {
        let spec = self.update.spec.canary?;
        let node = &canary.selected.node;
        let Some((_, entry)) = self.leader().filter(|(leader, _)| leader.node == *node) else {
            let lifecycle = self.lifecycle_context()?;
            return match lifecycle.election_blocked(node) {
                Some(blocked) => Some(blocked.into()),
                None => Some(self.measuring(canary)),
            };
        };
        if canary.started.is_none() {
            let started = CanaryStarted { node: node.clone(), process: entry.process, epoch: entry.epoch };
            return Some(Decision::record(started));
        }
        if let Some(missing) = self.blocked_by_missing_hooks(node) {
            return Some(missing);
        }

        let time_left = spec.duration().saturating_sub(duration(canary.measured_seconds));
        if time_left.is_zero() {
            return Some(self.pass_canary(canary));
        }

        let watch = &self.signals.canary;
        let settled_at = self.settled_at().unwrap_or(self.now);
        let measured = watch.measured_since(settled_at.max(canary.measuring_seen));
        // The last period overlaps the one before it.
        if measured >= time_left.min(spec.period())
            && let Some(median) = watch.median(settled_at, spec.period())
        {
            return self.judge_period(canary, baseline, measured, median);
        }

        if canary.latest.is_none()
            && let Some(median) = watch.median(settled_at, PROVISIONAL_OVER)
            && let Some(provisional) = self.record_leader_measured(Duration::ZERO, median)
        {
            return Some(provisional);
        }
        Some(self.measuring(canary))
    }

    /// Records the measurement of a period, and fails the canary if its median has reached the limit.
    fn judge_period(
        &self,
        canary: &Canary,
        baseline: &LeaderMeasured,
        measured: Duration,
        median: Duration,
    ) -> Option<Decision> {
        let measurement = match self.leader_measurement(measured, median) {
            LeaderMeasurement::NoLeader => return None,
            LeaderMeasurement::NeedsUsage(query) => return Some(Decision::Observe(query)),
            LeaderMeasurement::Taken(measurement) => measurement,
        };

        let rounded_median = duration(measurement.median_seconds);
        let limit = median_limit(baseline);
        if rounded_median < limit {
            return Some(Decision::record(measurement));
        }
        let failure = Failure::Slow { median: rounded_median, baseline, limit };
        Some(self.fail_canary(canary, &failure, Some(measurement.into())))
    }

    /// The canary passes only while `while_out` is known to pass.
    fn pass_canary(&self, canary: &Canary) -> Decision {
        let node = &canary.selected.node;
        let is_healthy = self.signals.health.fresh(self.now).is_some_and(|answer| answer.reason.is_none());
        if let Some(name) = self.hook_name(Hook::WhileOut)
            && !is_healthy
            && !self.is_overridden(GateName::WhileOut)
        {
            let detail = format!("while_out `{name}` is polled before the canary passes");
            return self.wait(Some(node), Code::HOOK_RUNS, detail);
        }
        self.record_after_writes([CanaryPassed { node: node.clone(), workloads: None }.into()])
    }
}

//! Measures the leader, and judges the canary. A leader that is too small is slow but does not stall, so the median
//! write shows it, and the longest write does not.
//!
//! Medians are weighted by time, and exclude paused time. Write gaps during the canary's elections and the next five
//! seconds do not fail it. A canary that was made to resign is elected and measured again, and a worker on another
//! machine measures both leaders again.

use std::time::Duration;

use super::election::SETTLES_WITHIN;
use crate::aggregate::decide::DecisionContext;
use crate::aggregate::features::hooks::HEALTH_FAILURES_MAX;
use crate::aggregate::fold::duration;
use crate::aggregate::{
    Canary, CanaryFailed, CanaryFault, CanaryPassed, CanarySelected, CanaryStarted, Decision, GateName, Hook,
    LeaderMeasured, NewEntry, Query,
};
use crate::domain::cluster::NodeState;
use crate::domain::reason::Code;
use crate::domain::time::{Moment, lasting};
use crate::domain::writes::milliseconds;
use crate::update::event::WritesProbed;
use crate::update::limits::SILENT_FOR;
use crate::update::state::round_ms;

/// The canary fails if its median has doubled, but the allowed increase stays within these bounds. The lower one allows
/// for the noise of fast writes. Without the upper one, a distant probe's round trip would hide a slow canary.
const SLOWER_BY_MIN: Duration = Duration::from_millis(50);
const SLOWER_BY_MAX: Duration = Duration::from_millis(100);

/// A baseline is measured again if the canary has not been elected within this time, because the load changes.
const BASELINE_MAX_AGE: jiff::SignedDuration = jiff::SignedDuration::from_mins(10);

/// The canary's first figure is taken over this time, which is less than the shortest canary.
const PROVISIONAL_OVER: Duration = Duration::from_secs(3);

const USAGE_MAX_AGE: Duration = Duration::from_secs(10);

impl DecisionContext<'_> {
    /// From when writes count for the current leader.
    fn settled_at(&self) -> Option<Moment> {
        Some(self.signals.canary.leads_since(self.leader()?.1)?.after(SETTLES_WITHIN))
    }

    pub(super) fn is_baseline_outdated(&self, canary: &Canary) -> bool {
        self.observed.wall.duration_since(canary.measuring_since) > BASELINE_MAX_AGE
    }

    /// The current leader's median, once a whole period has been measured.
    pub(super) fn baseline_median(&self, canary: &Canary) -> Option<Duration> {
        self.signals.canary.median(self.settled_at()?.max(canary.measuring_seen), self.update.spec.canary?.period())
    }

    /// The wait for a measurement.
    pub(super) fn measuring(&self, canary: &Canary) -> Decision {
        self.probe_failure().unwrap_or_else(|| {
            let whose = if canary.started.is_some() { "the canary" } else { "the leader" };
            self.wait(Some(&canary.selected.node), Code::CANARY, format!("measuring the writes of {whose}"))
        })
    }

    /// The current leader's measurement, which is provisional if it adds no time. `Err`: the read that it needs first.
    fn measurement(&self, measured: Duration, median: Duration) -> Option<Result<LeaderMeasured, Query>> {
        let (leader, _) = self.leader()?;
        let usage = self.signals.canary.usage.as_ref();
        let Some((.., usage)) = usage.filter(|(of, at, _)| *of == leader.node && self.now.since(*at) <= USAGE_MAX_AGE)
        else {
            return Some(Err(Query::Usage(leader.node.clone(), leader.address.clone())));
        };
        Some(Ok(LeaderMeasured {
            node: leader.node.clone(),
            machine: self.signals.setup.machine.clone(),
            seconds: round_ms(measured.as_secs_f64()),
            median_seconds: round_ms(median.as_secs_f64()),
            load: usage.recent_load,
            memory_bytes: usage.process_memory,
            provisional: measured.is_zero(),
        }))
    }

    pub(super) fn record_baseline(&self, median: Duration) -> Option<Decision> {
        Some(
            self.measurement(self.update.spec.canary?.period(), median)?
                .map_or_else(Decision::Observe, Decision::record),
        )
    }

    fn fail_canary(&self, canary: &Canary, fault: CanaryFault, found: String, evidence: Option<NewEntry>) -> Decision {
        let CanarySelected { node, instance_type, .. } = &canary.selected;
        let mut remedy = format!(
            "the canary {node} failed as the leader: {found}; if {instance_type} is the cause, choose a larger type"
        );
        if self.state.member(node).is_some_and(|member| member.old_type == *instance_type) {
            remedy += &format!("; {node} had {instance_type} before this update, so it is not rolled back");
        }
        let failed = CanaryFailed { node: node.clone(), fault, found, remedy };
        Decision::Record(self.unrecorded_writes().into_iter().chain(evidence).chain([failed.into()]).collect())
    }

    /// The failure of a canary that has started to lead, for any reason but its median. After a pause, it is no
    /// failure that the canary follows, because the status advises operators to make it resign.
    pub(super) fn canary_failure(&self, canary: &Canary) -> Option<Decision> {
        let CanaryStarted { node, process, epoch } = canary.started.as_ref().or(canary.interrupted.as_ref())?;
        let (own, probe) = (self.own_entry(node), &self.signals.probe);
        let successor = self.leader().filter(|(leader, own)| leader.node != *node && own.epoch > *epoch);
        let is_watched = canary.started.is_some();
        let must_lead = is_watched || self.lifecycle()?.cluster.verdict(node).is_unresponsive();
        let violation =
            || canary.violation.clone().or_else(|| probe.unrecorded.as_ref().and_then(WritesProbed::too_much));
        let health = self.signals.health.fresh(self.now).filter(|_| !self.is_overridden(GateName::WhileOut));
        let unhealthy = health.filter(|answer| answer.failures >= HEALTH_FAILURES_MAX).and_then(|a| a.reason.as_ref());
        let (fault, found) = if own.is_some_and(|own| own.process != *process) {
            (CanaryFault::Restarted, "its process restarted".to_owned())
        } else if let Some((successor, _)) = successor
            && must_lead
        {
            (CanaryFault::LostLeadership, format!("it lost its leadership to {}", successor.node))
        } else if !is_watched {
            (CanaryFault::WriteGap, canary.violation.clone()?)
        } else if let Some(own) = own.filter(|own| own.state != NodeState::Leader) {
            (CanaryFault::LostLeadership, format!("it lost its leadership, and is {}", own.state))
        } else if let Some(violation) = violation() {
            (CanaryFault::WriteGap, violation)
        } else if let Some(stalled) = self.stalled_for(canary) {
            (CanaryFault::SlowWrites, format!("it responds, but has acknowledged no write for {}", lasting(stalled)))
        } else {
            (
                CanaryFault::WhileOut,
                format!("while_out `{}` is failing ({})", self.hook_name(Hook::WhileOut)?, unhealthy?),
            )
        };
        Some(self.fail_canary(canary, fault, found, None))
    }

    /// How long one write has waited, if that is a whole period in which the canary responded to every poll.
    fn stalled_for(&self, canary: &Canary) -> Option<Duration> {
        let polled_since = self.observed.watch.node(&canary.selected.node)?.responds_since(self.now)?;
        let waited = self.now.since(self.signals.canary.waiting_since?.max(polled_since).max(self.settled_at()?));
        (waited >= self.update.spec.canary?.period().max(SILENT_FOR)).then_some(waited)
    }

    /// Starts to watch the canary, measures it for one period after another, and judges each.
    pub(super) fn watch_canary(&self, canary: &Canary, baseline: &LeaderMeasured) -> Option<Decision> {
        let (node, spec) = (&canary.selected.node, self.update.spec.canary?);
        let Some((_, own)) = self.leader().filter(|(leader, _)| leader.node == *node) else {
            let blocked = self.lifecycle()?.election_blocked(node).map(Decision::from);
            return Some(blocked.unwrap_or_else(|| self.measuring(canary)));
        };
        if canary.started.is_none() {
            let started = CanaryStarted { node: node.clone(), process: own.process, epoch: own.epoch };
            return Some(Decision::record(started));
        }
        if let Some(missing) = self.hooks_are_configured(node) {
            return Some(missing);
        }
        let left = spec.duration().saturating_sub(duration(canary.measured_seconds));
        if let Some(passed) = left.is_zero().then(|| self.pass_canary(canary)) {
            return Some(passed);
        }
        let (watch, settled_at) = (&self.signals.canary, self.settled_at().unwrap_or(self.now));
        // The last period overlaps the one before it.
        let measured = watch.measured_since(settled_at.max(canary.measuring_seen));
        let Some(median) =
            (measured >= left.min(spec.period())).then(|| watch.median(settled_at, spec.period())).flatten()
        else {
            let first = canary.latest.is_none().then(|| watch.median(settled_at, PROVISIONAL_OVER)).flatten();
            return Some(match first.and_then(|median| self.measurement(Duration::ZERO, median)) {
                Some(provisional) => provisional.map_or_else(Decision::Observe, Decision::record),
                None => self.measuring(canary),
            });
        };
        let measurement = match self.measurement(measured, median)? {
            Ok(measurement) => measurement,
            Err(query) => return Some(Decision::Observe(query)),
        };
        let (median, before) = (duration(measurement.median_seconds), duration(baseline.median_seconds));
        let limit = before + before.clamp(SLOWER_BY_MIN, SLOWER_BY_MAX);
        if median < limit {
            return Some(Decision::record(measurement));
        }
        let [median, before, limit] = [median, before, limit].map(|time| milliseconds(time.as_secs_f64()));
        let found = format!(
            "its median write took {median}, against {before} under {}, and the limit is {limit}",
            baseline.node
        );
        Some(self.fail_canary(canary, CanaryFault::SlowWrites, found, Some(measurement.into())))
    }

    /// The canary passes only while `while_out` is known to pass.
    fn pass_canary(&self, canary: &Canary) -> Decision {
        let node = &canary.selected.node;
        let is_healthy = self.signals.health.fresh(self.now).is_some_and(|answer| answer.reason.is_none());
        match self.hook_name(Hook::WhileOut).filter(|_| !is_healthy && !self.is_overridden(GateName::WhileOut)) {
            Some(name) => {
                self.wait(Some(node), Code::HOOK_RUNS, format!("while_out `{name}` is polled before the canary passes"))
            }
            None => {
                let passed = CanaryPassed { node: node.clone() };
                Decision::Record(self.unrecorded_writes().into_iter().chain([passed.into()]).collect())
            }
        }
    }
}

//! The observations by which a canary is judged: who has led since when, and how long each of the probe's writes took.

use std::collections::VecDeque;
use std::time::Duration;

use crate::domain::cluster::MemberEntry;
use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::time::Moment;
use crate::domain::usage::Usage;
use crate::domain::watch::ClusterWatch;

/// The number of writes that are kept: two minutes at the probe's full rate.
const WRITES_KEPT: usize = 1200;

/// A longer pause between two writes was not measured. The probe writes at least once a second.
const PAUSE_MAX: Duration = Duration::from_millis(1500);

/// The most time that one write accounts for, so that a single outage cannot fill a period by itself.
const WRITE_COUNTS_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub struct CanaryWatch {
    /// The latest leader's process and epoch, and when they were first observed.
    term: Option<((ProcessId, i32), Moment)>,
    /// When each write was first sent, and when it was acknowledged. Oldest first.
    writes: VecDeque<(Moment, Moment)>,
    /// When the write that is in flight was first sent.
    pub(in crate::update) waiting_since: Option<Moment>,
    /// The last query of a leader's usage: the node, when it returned, and its result.
    pub(super) usage: Option<(NodeName, Moment, Usage)>,
    /// How late a remote probe's measurement can arrive.
    pub report_delay: Duration,
}

impl CanaryWatch {
    /// Notes the current leader.
    pub fn observe_leader(&mut self, watch: &ClusterWatch, now: Moment) {
        let Some(term) = watch.samples().leader() else { return };
        if self.term.is_none_or(|(known, _)| known != term) {
            self.term = Some((term, now));
        }
    }

    /// Adds acknowledged writes, and notes the one in flight.
    pub fn observe_writes(&mut self, writes: Vec<(Moment, Moment)>, waiting_since: Option<Moment>) {
        self.writes.extend(writes);
        self.writes.drain(..self.writes.len().saturating_sub(WRITES_KEPT));
        self.waiting_since = waiting_since;
    }

    /// Notes a node's usage, or that it reported none.
    pub fn observe_usage(&mut self, node: NodeName, at: Moment, usage: Option<Usage>) {
        self.usage = Some((node, at, usage.unwrap_or_default()));
    }

    /// When this leader was first observed in its epoch.
    pub(super) fn leads_since(&self, leader: &MemberEntry) -> Option<Moment> {
        let (term, since) = self.term?;
        (term == (leader.process, leader.epoch)).then_some(since)
    }

    /// The writes that were sent after `from`, newest first: the latency of each, and the time that it accounts for.
    fn since(&self, from: Moment) -> impl Iterator<Item = (Duration, Duration)> {
        let writes = self.writes.iter().rev();
        let pairs = writes.clone().zip(writes.skip(1)).take_while(move |((sent, _), _)| *sent >= from);
        pairs.map(move |((sent, acknowledged), (_, previous))| {
            let latency = acknowledged.since(*sent);
            let pause_before = sent.since(from.max(*previous));
            (latency, latency.min(WRITE_COUNTS_MAX) + pause_before.min(PAUSE_MAX))
        })
    }

    /// The time that has been measured since `from`.
    pub(super) fn measured_since(&self, from: Moment) -> Duration {
        self.since(from).map(|(_, accounted)| accounted).sum()
    }

    /// The median write of the last `period` of measured time. `None` if less has been measured since `from`.
    pub(super) fn median(&self, from: Moment, period: Duration) -> Option<Duration> {
        let mut newest_first = self.since(from);
        let mut weighted = Vec::new();
        let mut measured = Duration::ZERO;
        while measured < period {
            let (latency, accounted) = newest_first.next()?;
            // Each write is weighted by its time, because only one is in flight, so that slow periods have few writes.
            // None weighs more than a quarter of the period, so that a single outage is not the median.
            let weight = accounted.max(latency).min(period / 4);
            weighted.push((latency, weight));
            measured += accounted;
        }

        weighted.sort_unstable();
        let total: Duration = weighted.iter().map(|(_, weight)| *weight).sum();
        let mut reached = Duration::ZERO;
        for (latency, weight) in weighted {
            reached += weight;
            if reached * 2 > total {
                return Some(latency);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_weighted_by_time_but_is_never_a_single_outage() {
        let ms = Duration::from_millis;
        // Each run of writes has a count and a latency.
        for (period, runs, median) in [
            (60_000, [(55, 1_000), (60, 5)], 1_000),
            (60_000, [(26, 1_000), (350, 5)], 5),
            (60_000, [(600, 5), (5, 20_000)], 20_000),
            (5_000, [(50, 5), (1, 30_000)], 5),
        ] {
            let (mut watch, mut now) = (CanaryWatch::default(), Moment::default());
            for takes in [5].into_iter().chain(runs.into_iter().flat_map(|(count, takes)| vec![takes; count])) {
                watch.observe_writes(vec![(now, now.after(ms(takes)))], None);
                now = now.after(ms(takes.max(100)));
            }
            assert_eq!(watch.median(Moment::default(), ms(period)), Some(ms(median)), "{runs:?}");
        }
    }

    #[test]
    fn a_median_needs_a_whole_period_of_measured_time() {
        let (at, ms) = (|ms| Moment(Duration::from_millis(ms)), Duration::from_millis);
        let mut watch = CanaryWatch::default();
        let mut write = |from: u64, count: u64, takes: u64| {
            watch.observe_writes((0..count).map(|n| (at(from + n * 100), at(from + n * 100 + takes))).collect(), None);
        };
        // The process is suspended for a minute between two writes, and for another during one.
        write(0, 21, 10);
        write(62_000, 1, 60_000);
        write(122_100, 30, 90);
        assert_eq!(watch.measured_since(at(0)), ms(2_000 + 1_500 + 3_000 + 3_090));
        assert_eq!(watch.measured_since(at(124_995)), ms(5 + 90), "no time before the start counts");
        assert_eq!(watch.median(at(0), ms(10_000)), None);
        assert_eq!(watch.median(at(0), ms(9_000)), Some(ms(90)));
        assert_eq!(watch.median(at(123_000), ms(5_000)), None);
    }
}

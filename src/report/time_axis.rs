//! The timeline's time axis. Long waits are compressed so that the activity around them stays visible.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

/// The maximum drawn length of a wait, as a fraction of the total active time.
const WAIT_SHARE: f64 = 0.25;

/// The candidate intervals between ticks, in seconds.
const TICK_INTERVALS: [i64; 19] =
    [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, 86_400, 604_800];

/// The number of ticks that fit on the axis.
const MAX_TICKS: f64 = 5.0;

/// The minimum distance between ticks, in percent. A label is this wide on a phone.
const MIN_TICK_SPACING: f64 = 17.0;

/// A period of time and its position on the axis.
#[derive(Clone, Copy, Debug)]
struct Segment {
    from: Timestamp,
    /// The real duration, in seconds.
    duration: f64,
    /// The start position and the width, in percent.
    at: f64,
    width: f64,
    /// Whether the period is compressed.
    is_compressed: bool,
}

/// Maps times to horizontal positions.
#[derive(Clone, Debug)]
pub struct TimeAxis {
    segments: Vec<Segment>,
    to: Timestamp,
}

fn seconds(from: Timestamp, to: Timestamp) -> f64 {
    to.duration_since(from).as_secs_f64().max(0.0)
}

/// A period of activity or of waiting, before it has a position.
struct Period {
    from: Timestamp,
    /// In seconds.
    duration: f64,
    is_wait: bool,
}

/// Divides the time from `from` to `to` into alternating periods of activity and of waiting.
fn periods(from: Timestamp, to: Timestamp, waits: impl IntoIterator<Item = (Timestamp, Timestamp)>) -> Vec<Period> {
    let mut periods = Vec::new();
    let mut since = from;
    for (begin, end) in waits {
        let begin = begin.clamp(since, to);
        let end = end.clamp(since, to);
        if end > begin {
            periods.push(Period { from: since, duration: seconds(since, begin), is_wait: false });
            periods.push(Period { from: begin, duration: seconds(begin, end), is_wait: true });
            since = end;
        }
    }
    periods.push(Period { from: since, duration: seconds(since, to), is_wait: false });
    periods
}

impl TimeAxis {
    /// Creates an axis from `from` to `to`. `waits` are the periods that may be compressed, in chronological order.
    pub fn new(from: Timestamp, to: Timestamp, waits: impl IntoIterator<Item = (Timestamp, Timestamp)>) -> Self {
        let to = to.max(from + SignedDuration::from_secs(1));
        let periods = periods(from, to, waits);

        let active: f64 = periods.iter().filter(|period| !period.is_wait).map(|period| period.duration).sum();
        // If the update has done almost nothing but wait, there is no activity to make room for.
        let longest_wait = if active < 1.0 { f64::INFINITY } else { active * WAIT_SHARE };
        let drawn = |period: &Period| if period.is_wait { period.duration.min(longest_wait) } else { period.duration };
        let total: f64 = periods.iter().map(drawn).sum();

        let mut segments = Vec::new();
        let mut end = 0.0;
        for period in periods.iter().filter(|period| period.duration > 0.0) {
            let width = 100.0 * drawn(period) / total;
            end += width;
            segments.push(Segment {
                from: period.from,
                duration: period.duration,
                at: end - width,
                width,
                is_compressed: period.is_wait && period.duration > longest_wait,
            });
        }
        Self { segments, to }
    }

    /// The position of a time, in percent.
    pub fn at(&self, moment: Timestamp) -> f64 {
        let segment = self.segments.iter().rev().find(|segment| segment.from <= moment).or(self.segments.first());
        let Some(segment) = segment else { return 0.0 };
        let elapsed_share = (seconds(segment.from, moment) / segment.duration).min(1.0);
        segment.at + segment.width * elapsed_share
    }

    /// The positions of the axis breaks, in percent.
    pub fn gaps(&self) -> impl Iterator<Item = f64> {
        self.segments.iter().filter(|segment| segment.is_compressed).map(|segment| segment.at + segment.width / 2.0)
    }

    /// The position and label of each tick, from left to right.
    pub fn marks(&self, zone: &TimeZone) -> Vec<(f64, String)> {
        let step = self.tick_interval();
        let mut previous_day = self.segments.first().map(|segment| segment.from.to_zoned_datetime(zone.clone()).date());
        let mut marks = Vec::new();
        for moment in self.ticks(step, zone) {
            let local: ZonedDateTime = moment.to_zoned_datetime(zone.clone());
            let pattern = if local.second() == 0 && step >= 60 { "%H:%M" } else { "%H:%M:%S" };
            let time = local.strftime(pattern).to_string();
            let is_new_day = previous_day != Some(local.date());
            let label = if is_new_day { format!("{} {time}", local.strftime("%a")) } else { time };
            marks.push((self.at(moment), label));
            previous_day = Some(local.date());
        }
        marks
    }

    /// The shortest interval whose ticks fit on the axis, in seconds.
    fn tick_interval(&self) -> i64 {
        let to_scale = self.segments.iter().filter(|segment| !segment.is_compressed);
        let duration: f64 = to_scale.map(|segment| segment.duration).sum();
        TICK_INTERVALS
            .into_iter()
            .find(|step| duration / *step as f64 <= MAX_TICKS)
            .unwrap_or(TICK_INTERVALS[TICK_INTERVALS.len() - 1])
    }

    /// The times that get a tick, in chronological order.
    fn ticks(&self, step: i64, zone: &TimeZone) -> Vec<Timestamp> {
        // The end of a compressed period gets a tick, because the time jumps there.
        let jumps = self.segments.windows(2).filter(|pair| pair[0].is_compressed).map(|pair| pair[1].from);
        let mut ticks: Vec<Timestamp> = Vec::new();
        for moment in jumps.chain(self.round(step, zone)).filter(|moment| *moment <= self.to) {
            if ticks.iter().all(|other| (self.at(*other) - self.at(moment)).abs() >= MIN_TICK_SPACING) {
                ticks.push(moment);
            }
        }
        ticks.sort();
        ticks
    }

    /// The multiples of `step` in local time that fall within uncompressed periods.
    fn round(&self, step: i64, zone: &TimeZone) -> impl Iterator<Item = Timestamp> {
        let segments = self.segments.iter().filter(|segment| !segment.is_compressed);
        segments.flat_map(move |segment| {
            let utc_offset = i64::from(zone.to_offset(segment.from).seconds());
            let first = (segment.from.as_second() + utc_offset).div_euclid(step) + 1;
            let count = (segment.duration / step as f64) as i64;
            (first..=first + count)
                .filter_map(move |n| Timestamp::from_second(n * step - utc_offset).ok())
                .filter(move |moment| seconds(segment.from, *moment) <= segment.duration)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: &str) -> Timestamp {
        format!("2026-12-21T{time}Z").parse().unwrap()
    }

    fn times(axis: &TimeAxis, zone: &str) -> Vec<String> {
        axis.marks(&TimeZone::get(zone).unwrap()).into_iter().map(|(_, description)| description).collect()
    }

    #[test]
    fn the_axis_is_linear_without_a_long_wait() {
        let axis = TimeAxis::new(at("00:00:00"), at("00:04:00"), [(at("00:01:00"), at("00:01:30"))]);
        assert_eq!(
            [at("00:00:00"), at("00:01:00"), at("00:03:00"), at("00:04:00")].map(|t| axis.at(t)),
            [0.0, 25.0, 75.0, 100.0]
        );
        assert_eq!(axis.gaps().count(), 0);
        assert_eq!(times(&axis, "UTC"), ["00:01", "00:02", "00:03", "00:04"]);
        assert_eq!(times(&axis, "Asia/Kolkata"), ["05:31", "05:32", "05:33", "05:34"]);
    }

    #[test]
    fn a_long_wait_is_compressed_to_a_fifth_of_the_axis() {
        let night = (at("20:02:00"), at("20:02:00") + SignedDuration::from_hours(9));
        let to = night.1 + SignedDuration::from_mins(2);
        let axis = TimeAxis::new(at("20:00:00"), to, [night]);
        assert_eq!([night.0, night.1].map(|t| axis.at(t).round()), [40.0, 60.0]);
        assert_eq!(axis.gaps().map(f64::round).collect::<Vec<_>>(), [50.0]);
        assert_eq!(times(&axis, "UTC"), ["20:01", "20:02", "Tue 05:02", "05:03", "05:04"]);
    }

    #[test]
    fn a_wait_without_other_activity_is_not_compressed() {
        let axis = TimeAxis::new(at("00:00:00"), at("06:00:00"), [(at("00:00:00"), at("06:00:00"))]);
        assert_eq!(axis.at(at("03:00:00")), 50.0);
        assert_eq!(TimeAxis::new(at("00:00:00"), at("00:00:00"), []).at(at("00:00:00")), 0.0);
    }
}

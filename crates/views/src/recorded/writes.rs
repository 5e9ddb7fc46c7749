//! The write probe's results for a whole update.

use crate::domain::writes::ProbedWrites;
use crate::event::{Event, WritesProbed};
use crate::recorded::events;
use crate::update::History;

pub(crate) fn measurements(history: &History) -> Vec<&WritesProbed> {
    let measurements = events(history.recorded()).filter_map(|(_, event)| match event {
        Event::WritesProbed(probed) => Some(probed),
        _ => None,
    });
    measurements.collect()
}

/// Their sum, or `None` if nothing was measured.
pub(crate) fn total_writes(measurements: &[&WritesProbed]) -> Option<ProbedWrites> {
    let mut total = ProbedWrites::default();
    for measurement in measurements {
        _ = total.add(&measurement.writes);
    }
    (!measurements.is_empty() && !total.is_unmeasured()).then_some(total)
}

/// Describes the worst measurement that exceeded the request's limit.
pub(crate) fn writes_warning(measurements: &[&WritesProbed]) -> Option<String> {
    let worst =
        measurements.iter().max_by(|a, b| a.writes.longest_gap_seconds.total_cmp(&b.writes.longest_gap_seconds));
    let worst_warning = worst.and_then(|measurement| measurement.too_much());
    worst_warning.or_else(|| measurements.iter().find_map(|measurement| measurement.too_much()))
}

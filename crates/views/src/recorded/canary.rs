//! What is left to measure of a canary, what was measured, and whether it may still lead.

use jiff::Timestamp;

use crate::domain::disk::gigabytes;
use crate::domain::writes::milliseconds;
use crate::event::{Event, LeaderMeasured};
use crate::recorded::events;
use crate::text::seconds_between;
use crate::update::{Canary, History, Update};

/// The seconds that are still to be measured, including the baseline. Zero after the verdict.
pub(crate) fn seconds_left(history: &History, now: Timestamp) -> f64 {
    let update = history.update();
    let Some(spec) = update.spec().canary else { return 0.0 };
    let period = spec.period().as_secs_f64();
    let Some(canary) = update.canary() else { return period + spec.seconds };
    if !canary.is_undecided() {
        return 0.0;
    }

    // A new worker has none of the previous one's writes, and starts the period again.
    let assigned = events(history.recorded()).rfind(|(_, event)| matches!(event, Event::WorkerAssigned(_)));
    let since = assigned.map_or(canary.measuring_since, |(recorded, _)| recorded.at.max(canary.measuring_since));
    // A period counts only once it is recorded, which a worker that has died never does.
    let unrecorded = seconds_between(since, now).min(period);

    match (&canary.baseline, &canary.started) {
        (_, Some(_)) => (spec.seconds - canary.measured_seconds - unrecorded).max(0.0),
        (Some(_), None) => (spec.seconds - canary.measured_seconds).max(0.0),
        (None, None) => period - unrecorded + spec.seconds,
    }
}

/// Such as `median write 10 ms, load 3.1, memory 10.7 GB`.
pub(crate) fn measurement(measured: &LeaderMeasured) -> String {
    let load = measured.load.map(|load| format!(", load {load:.1}")).unwrap_or_default();
    let memory = measured.memory_bytes.map(|bytes| format!(", memory {}", gigabytes(bytes))).unwrap_or_default();
    let so_far = if measured.provisional { " in the first seconds" } else { "" };
    format!("median write {}{so_far}{load}{memory}", milliseconds(measured.median_seconds))
}

/// The canary, if the stream shows that it may lead without having passed.
pub(crate) fn unproven_leader(update: &Update) -> Option<&Canary> {
    let canary = update.canary()?;
    let may_lead = canary.is_elected || canary.started.is_some() || update.canary_election().is_some();
    if !may_lead || canary.has_passed || canary.replaced.is_some() {
        return None;
    }

    let state = update.state();
    let has_canary_type = state.types.get(&canary.selected.node) == Some(&canary.selected.instance_type);
    let was_stopped = !has_canary_type || state.current.is_some();
    if was_stopped { None } else { Some(canary) }
}

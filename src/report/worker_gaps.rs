//! The periods in which an update may have had no worker.
//!
//! No event records a worker's death, so a gap starts at that worker's last event, and its length is an upper bound.

use jiff::Timestamp;

use crate::update::event::{AssignedBecause, Event, Kind};
use crate::update::state::{Body, Recorded};
use crate::views::progress::Progress;
use crate::views::short_seconds;

pub struct WorkerGap {
    pub from: Timestamp,
    /// The takeover, or the time of the report if there has been none.
    pub to: Timestamp,
    pub is_over: bool,
}

/// The gaps in chronological order.
pub fn worker_gaps(progress: &Progress, history: &[Recorded], now: Timestamp) -> Vec<WorkerGap> {
    let mut gaps = Vec::new();
    let mut last_fact = None;
    for recorded in history {
        match &recorded.body {
            Body::Unreadable { .. } => continue,
            Body::Event(event) if event.kind() == Kind::Command => continue,
            Body::Event(event) if event.ends_the_update() => return gaps,
            Body::Event(event) if is_takeover(event) => {
                if let Some(from) = last_fact {
                    gaps.push(WorkerGap { from, to: recorded.at, is_over: true });
                }
            }
            Body::Event(_) | Body::Newer { .. } => {}
        }
        last_fact = Some(recorded.at);
    }

    if progress.worker_silent_seconds.is_some()
        && let Some(from) = last_fact
    {
        gaps.push(WorkerGap { from, to: now, is_over: false });
    }
    gaps
}

fn is_takeover(event: &Event) -> bool {
    matches!(event, Event::WorkerAssigned(e) if e.reason == AssignedBecause::Silent)
}

/// Splits a period into its seconds with a worker, and a description of the rest, if there is any.
pub fn split(gaps: &[WorkerGap], from: Timestamp, to: Timestamp) -> (f64, Option<String>) {
    let overlap = |gap: &WorkerGap| gap.to.min(to).duration_since(gap.from.max(from)).as_secs_f64().max(0.0);
    let without_worker: f64 = gaps.iter().map(overlap).sum();
    let with_worker = (to.duration_since(from).as_secs_f64() - without_worker).max(0.0);
    let description = (without_worker >= 0.5).then(|| format!("no worker for up to {}", short_seconds(without_worker)));
    (with_worker, description)
}

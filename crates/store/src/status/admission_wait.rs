//! Words the admission's verdict on a request that has no worker.
//!
//! The texts have no durations, so that they change only with the cause. A predecessor's is the exception.

use jiff::Timestamp;

use super::queue_wait::not_begun;
use crate::admission::Streams;
use crate::domain::environment::SET_THE_CLOCK;
use crate::domain::ids::{UpdateId, WorkerName};
use crate::domain::reason::Code;
use crate::tracked::Tracked;
use crate::update::admission::{Cancellation, Candidate, Cause, Verdict};
use crate::views::trouble::Standing;
use crate::views::why::{Why, awaiting_predecessor, booking_remedy, no_worker, scheduled, why};
use crate::views::{Suggestion, Text, text};

/// The status of the active update, which must end first. Unlike a [`Why`], it does not change with time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Predecessor {
    is_cancelled: bool,
    /// The code of what it is waiting for.
    waits_for: Option<String>,
}

/// The wait for the update that the request supersedes, if that is the cause.
pub(super) fn predecessor(
    candidate: &Candidate<'_>,
    verdict: &Verdict,
    streams: &Streams,
) -> Option<(Why, Predecessor)> {
    let Verdict::Wait(
        Cause::Superseded(old)
        | Cause::Release(old)
        | Cause::Cancellation(Cancellation { update: old, superseded_by: Some(_), .. }),
    ) = *verdict
    else {
        return None;
    };
    if candidate.request.supersedes != Some(old) || streams.admissions.active != Some(old) {
        return None;
    }

    let history = &streams.latest.as_ref()?.history;
    let predecessor = Predecessor {
        is_cancelled: history.state().cancelled.is_some(),
        waits_for: why(old, history.state(), history, candidate.now()).map(|why| why.code),
    };
    Some((awaiting_predecessor(old, history, candidate.now()), predecessor))
}

/// `None` if the request's own stream has the whole reason.
pub(super) fn admission_wait(
    tracked: &Tracked,
    candidate: &Candidate<'_>,
    verdict: &Verdict,
    streams: &Streams,
    standing: &Standing,
) -> Option<Why> {
    let update = tracked.update;
    let cluster = &candidate.request.cluster;
    let now = candidate.now();

    if let Some(booking) = candidate.booking() {
        let limit = text!("it is rejected unless it starts by {}", Text::time(booking.deadline));
        match verdict {
            _ if booking.is_missed(now) => return None,
            Verdict::Reject(_) => {}
            _ if candidate.starts_later() && *standing == Standing::Absent => {
                return Some(scheduled(booking.due_at).remedy(booking_remedy(cluster, update)));
            }
            _ if candidate.starts_later() => return None,
            Verdict::Wait(Cause::Busy(other) | Cause::Turn(other)) => {
                let why = Why::of(Code::CLUSTER_BUSY, text!("waits for update {} to end; {}", other, limit));
                return Some(why.remedy(text!("check that update: `{}`", Suggestion::Status(*other))));
            }
            Verdict::Wait(Cause::Freeze(_)) => {
                let freeze = streams.freeze.as_ref()?;
                return Some(Why::of(Code::FROZEN, text!("{}; {}", freeze.told(cluster, now), limit)));
            }
            Verdict::Admit | Verdict::Wait(_) => {}
        }
    }
    without_a_response(tracked, verdict, standing, now)
}

/// The wait of a request on which a worker would act at once.
fn without_a_response(tracked: &Tracked, verdict: &Verdict, standing: &Standing, now: Timestamp) -> Option<Why> {
    let supersedes = tracked.state().request.as_ref()?.supersedes.is_some();
    let mut why = match standing {
        Standing::Running(worker) => not_begun(worker),
        _ if supersedes || matches!(verdict, Verdict::Reject(_)) => no_worker(tracked.update, tracked.state(), now),
        Standing::Absent | Standing::Unknown => return None,
    };
    if let Verdict::Reject(reasons) = verdict
        && let Some(reason) = reasons.first()
    {
        why.detail.push(format!("; as things stand, it will be rejected with {}: {}", reason.code, reason.found));
    }
    Some(why)
}

/// The wait of a scheduled request, if no standing worker's clock is right.
pub fn wrong_clock(update: UpdateId, worker: &WorkerName) -> Why {
    let detail = format!("worker {worker}'s clock is over a minute away from AWS's, so it starts no scheduled update");
    let remedy = text!("{SET_THE_CLOCK}; or withdraw the request: `{}`", Suggestion::Cancel(update));
    Why::of(Code::CLOCK_DIFFERS, detail).remedy(remedy)
}

//! Plans a booking before it is due, in order to find what would keep it from starting. It changes nothing.

use jiff::Timestamp;

use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::event::window::{is_open, next_opening};
use crate::event::{Reason, UpdateRequested};
use crate::ports::ReadError;
use crate::preview::{PreviewEnd, Subject, preview_until};
use crate::store::calendar::Calendar;
use crate::store::tracked::Tracked;
use crate::update::admission::{Cause, overwrite_code};
use crate::update::booking::{Booking, Outlook};
use crate::views::{Suggestion, quoted};
use crate::{Commands, Worker, neighbours, resolve_spec};

/// The causes that would prevent the start of a booking. `None` while another update has a node out of service, because
/// the cluster then says nothing about the start time.
pub async fn check_in_advance(
    update: UpdateId,
    worker: &Worker,
    commands: &dyn Commands,
) -> Result<Option<Vec<Reason>>, ReadError> {
    let Worker { log, clock, clusters, .. } = worker;
    let booked = Tracked::read_unless_refused(&**log, &**clock, update).await?;
    let Some(booking) = booked.booking() else { return Ok(Some(Vec::new())) };
    let request = booking.request;
    let Some(handle) = clusters.get(&request.cluster) else { return Ok(Some(Vec::new())) };
    let calendar = Calendar::read(&request.cluster, &**log, &**clock).await?;
    if has_a_node_out(&calendar) {
        return Ok(None);
    }

    let spec = resolve_spec(&request.spec, &request.cluster, commands).counted_as_due();
    let mut waivers = booked.state().waivers.clone();
    waivers.retain(|waiver| waiver.until.is_none_or(|until| until > booking.due_at));
    let subject = Subject { spec: &spec, request, waivers: &waivers, stored: Some(booked.as_recent()) };
    let neighbours = neighbours(clusters, &request.cluster);
    let preview = Box::pin(preview_until(PreviewEnd::SurveyTimeout, handle, &neighbours, &**log, clock, subject)).await;

    // An update may have stopped a node meanwhile.
    let calendar = Calendar::read(&request.cluster, &**log, &**clock).await?;
    if has_a_node_out(&calendar) {
        return Ok(None);
    }

    let now = clock.wall();
    let mut causes = spec.validate(request, &handle.policy.allowed_types);
    causes.extend(preview.assessment.refusals());
    for cause in causes.iter_mut().filter(|cause| cause.code == overwrite_code(request).as_str()) {
        cause.remedy =
            format!("to keep it, book it again: `{}`", Suggestion::book_instead(update, &booking.again(now)));
    }
    if let Some(Outlook::Waits(Cause::Freeze(until))) = calendar.outlook(update)
        && booking.is_missed(*until)
    {
        let found = format!("the cluster is frozen until {until:.0}");
        let remedy = format!("end the freeze: `esdb-rollout thaw --cluster {}`", quoted(request.cluster.as_str()));
        causes.push(too_late(Code::FROZEN, found, booking, remedy));
    }
    causes.extend(calendar.active.as_ref().and_then(|active| blocked_by(active, booking, now)));
    Ok(Some(causes))
}

fn has_a_node_out(calendar: &Calendar) -> bool {
    calendar.active.as_ref().is_some_and(|active| active.history.update().node_is_out_of_service())
}

/// The cause, if the active update will not end by itself in time.
fn blocked_by(active: &Tracked, booking: Booking<'_>, now: Timestamp) -> Option<Reason> {
    let state = active.state();
    if state.end.is_some() || state.cancelled.is_some() {
        return None;
    }

    let id = active.update;
    let found = if state.parked.is_some() || state.awaited.is_some() || state.expected_pause().is_some() {
        format!("update {id} has the cluster, and waits for an operator")
    } else {
        let opening = closed_until(state.request.as_ref()?, now).filter(|opening| booking.is_missed(*opening))?;
        format!("update {id} has the cluster, and its window opens at {opening:.0}")
    };
    let remedy = format!("finish or cancel that update: `esdb-rollout status {id}`");
    Some(too_late(Code::CLUSTER_BUSY, found, booking, remedy))
}

fn closed_until(request: &UpdateRequested, now: Timestamp) -> Option<Timestamp> {
    let window = request.window.as_ref()?;
    if is_open(window, now) { None } else { next_opening(window, now).map(|opening| opening.timestamp()) }
}

fn too_late(code: Code, found: String, booking: Booking<'_>, remedy: String) -> Reason {
    Reason::of(code, found, format!("a start by {:.0}", booking.deadline), remedy)
}

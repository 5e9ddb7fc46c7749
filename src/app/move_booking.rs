//! Moves a booking: a new request with the same options supersedes it.

use crate::app::bookings::overwrite_notice;
use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::domain::ids::NodeTypes;
use crate::event::UpdateRequested;
use crate::plan::Waiver;
use crate::ports::{Clock, EventLog};
use crate::store::summaries::admitted_since;
use crate::store::tracked::Tracked;
use crate::update::admission::LaterChanges;
use crate::views::{Suggestion, Text, text};

/// What a move keeps of a booking.
pub(crate) fn movable(old: &Tracked, clock: &dyn Clock) -> Result<Submission, Failure> {
    let id = old.update;
    let progress = old.progress(clock);
    let Some(booking) = old.booking() else {
        let found =
            format!("update {id} cannot be moved, because it is no waiting booking ({})", progress.state_word());
        return Err(Failure::refused(found).with_remedy(text!("to see the bookings: {}", Suggestion::Bare("list"))));
    };

    if booking.is_missed(clock.wall()) {
        let found = format!("update {id} cannot be moved, because it has missed its limit");
        return Err(Failure::refused(found)
            .with_remedy(text!("to book it again: `{}`", Suggestion::book_instead(id, &booking.again(clock.wall())))));
    }

    let waivers = old.state().waivers.iter().map(Waiver::repeated).collect();
    Ok(Submission::new(UpdateRequested { by: None, ..booking.request.clone() }, waivers))
}

/// Refuses to move a booking that is void, because the new request would accept the change that has voided it.
pub(crate) async fn refuse_if_void(
    old: &Tracked,
    moved: &Submission,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), Failure> {
    match overwrite_notice(old, log, clock).await? {
        Some(notice) => Err(not_moved(notice.message, old, moved)),
        None => Ok(()),
    }
}

/// Refuses to move a booking that is void because of the nodes' present `types`, which no history may explain.
pub(crate) async fn refuse_if_outdated(
    old: &Tracked,
    moved: &Submission,
    types: &NodeTypes,
    log: &dyn EventLog,
) -> Result<(), Failure> {
    let Some(booking) = old.booking() else { return Ok(()) };
    let admitted = admitted_since(log, &booking.request.cluster, old.state().request_order).await?;
    let changes = LaterChanges::new(old.as_recent(), &admitted);
    match changes.and_then(|changes| changes.refusal(types)) {
        Some(reason) => Err(not_moved(reason.found.into(), old, moved)),
        None => Ok(()),
    }
}

fn not_moved(found: Text, old: &Tracked, moved: &Submission) -> Failure {
    let commands = Suggestion::book_instead(old.update, &moved.request);
    Failure::refused(found).with_remedy(text!("to do it on purpose: `{}`", commands)).during("nothing was moved")
}

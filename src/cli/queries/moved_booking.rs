//! Reads the request of `start` or `plan`, which may move or replace a booking.

use crate::app::bookings::overwrite_notice;
use crate::app::failure::Failure;
use crate::app::names::cluster_named;
use crate::app::request::Submission;
use crate::app::request_differences::differences_with_conditions;
use crate::cli::args::operation::OperationArgs;
use crate::cli::args::request::RequestArgs;
use crate::cli::client::Client;
use crate::cli::named;
use crate::cli::output::print::note;
use crate::domain::ids::NodeTypes;
use crate::event::UpdateRequested;
use crate::plan::Waiver;
use crate::ports::{Clock, EventLog};
use crate::store::summaries::admitted_since;
use crate::store::tracked::Tracked;
use crate::update::admission::LaterChanges;
use crate::views::{Suggestion, Text, plain, text};

/// Returns the submission, and the booking that it only moves.
pub(crate) async fn read_submission(
    args: &RequestArgs,
    operation: &OperationArgs,
    client: Client<'_>,
) -> Result<(Submission, Option<Tracked>), Failure> {
    let Client { config, log, clock, .. } = client;
    let Some(superseded) = named::superseded(args, client).await? else {
        return Ok((operation.request(args, None, config)?, None));
    };

    let has_operation =
        args.strategy.is_some() || args.target_type.is_some() || args.from.is_some() || operation.run.is_some();
    if has_operation || (args.not_before.is_none() && args.start_within_seconds.is_none()) {
        let submission = operation.request(args, Some(superseded), config)?;
        note_differences(&Tracked::read_if_any(log, clock, superseded).await?, &submission);
        return Ok((submission, None));
    }

    let old = Tracked::read(log, clock, superseded).await?;
    let mut kept = movable(&old, clock)?;
    if let Some(name) = &args.cluster {
        kept.request.cluster = cluster_named(name, config);
    }
    let submission = operation.request_moving(Some(kept), args, Some(superseded), config)?;

    // The new request would accept the change that has voided the old one.
    if let Some(notice) = overwrite_notice(&old, log, clock).await? {
        return Err(not_moved(notice.message, &old, &submission));
    }
    Ok((submission, Some(old)))
}

/// What a move keeps of a booking.
fn movable(old: &Tracked, clock: &dyn Clock) -> Result<Submission, Failure> {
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

/// A request with an operation keeps nothing of the booking that it replaces.
fn note_differences(old: &Tracked, submission: &Submission) {
    if old.booking().is_none() {
        return;
    }

    let mut lines = differences_with_conditions(old, &submission.request);
    for Waiver { check, .. } in &old.state().waivers {
        if submission.waivers.iter().all(|waiver| waiver.check.as_ref() != Some(check)) {
            lines.push(format!("--waive: {check} in that update, not in this command"));
        }
    }
    if !lines.is_empty() {
        note(&format!("this differs from the booking {} that it replaces:", old.update));
        lines.iter().for_each(|line| note(&format!("  {}", plain(line))));
    }
}

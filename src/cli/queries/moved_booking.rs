//! Reads the request of `start` or `plan`, which may move or replace a booking.

use crate::app::failure::Failure;
use crate::app::move_booking::{movable, refuse_if_void};
use crate::app::names::cluster_named;
use crate::app::request::Submission;
use crate::app::request_differences::differences_with_conditions;
use crate::cli::args::operation::OperationArgs;
use crate::cli::args::request::RequestArgs;
use crate::cli::client::Client;
use crate::cli::named;
use crate::cli::output::print::note;
use crate::plan::Waiver;
use crate::store::tracked::Tracked;
use crate::views::plain;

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
    refuse_if_void(&old, &submission, log, clock).await?;
    Ok((submission, Some(old)))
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

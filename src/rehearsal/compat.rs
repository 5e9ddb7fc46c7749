//! The released functions that run a rehearsal. They convert a strategy and a task into a [`Spec`].

use super::{Beside, Options, RehearsalError, RehearsalProgress, Report, rehearse};
use crate::aggregate::Spec;

/// Runs a rehearsal to its end.
///
/// # Errors
/// Fails if the rehearsal cannot produce a report. A failed update is not an error: it is described in the report.
pub async fn run(
    options: &Options,
    progress: &mut (dyn FnMut(RehearsalProgress<'_>) + Send),
) -> Result<Report, RehearsalError> {
    run_with(options, &Beside::default(), progress).await
}

/// Like [`run`], with an optional task, hooks and change freeze.
///
/// # Errors
/// See [`run`].
pub async fn run_with(
    options: &Options,
    beside: &Beside,
    progress: &mut (dyn FnMut(RehearsalProgress<'_>) + Send),
) -> Result<Report, RehearsalError> {
    rehearse(options, &Spec::of(options.strategy, beside.task.clone()), beside, &mut |event, _| progress(event)).await
}

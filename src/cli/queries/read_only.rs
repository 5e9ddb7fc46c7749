//! Refuses to continue an update for a login that may not write to it, and says what its user can do instead.

use crate::app::failure::Failure;
use crate::cli::queries::cluster_polls::ClusterPolls;
use crate::cli::queries::heard::read_status;
use crate::ports::EventLog;
use crate::store::status::is_denied;
use crate::store::tracked::Tracked;
use crate::views::update_notices::read_only_login;

/// `None` unless the event store denies a test append to the update.
pub(crate) async fn refusal_if_denied(
    tracked: &Tracked,
    polls: &ClusterPolls<'_>,
    log: &dyn EventLog,
) -> Option<Failure> {
    if !is_denied(tracked, log).await {
        return None;
    }

    // A node that is starting denies every user for some seconds, and then denies reads too.
    let clock = polls.clock;
    let mut latest = tracked.clone();
    let mut reader = read_status(tracked, log, clock).await;
    if latest.catch_up(log, clock).await.is_err() {
        return None;
    }
    reader.set_login(true);

    let poll = polls.for_status(&latest, &reader).await;
    let mut lines = vec![format!("nothing was changed: {}", read_only_login().message)];
    let status = reader.status(&latest, poll.as_ref(), clock);
    lines.extend(status.step_lines());
    lines.extend(status.start_if_killed);
    Some(Failure::refused(lines.join("\n")))
}

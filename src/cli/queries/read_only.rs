//! Refuses to continue an update for a login that may not write to it, and says what its user can do instead.

use crate::app::failure::Failure;
use crate::cli::client::Client;
use crate::store::status::is_denied;
use crate::store::tracked::Tracked;
use crate::views::text;
use crate::views::update_notices::read_only_login;

/// `None` unless the event store denies a test append to the update.
pub(crate) async fn refusal_if_denied(tracked: &Tracked, client: Client<'_>) -> Option<Failure> {
    let Client { log, clock, .. } = client;
    if !is_denied(tracked, log).await {
        return None;
    }

    // A node that is starting denies every user for some seconds, and then denies reads too.
    let mut latest = tracked.clone();
    let mut reader = client.read_status(tracked).await;
    if latest.catch_up(log, clock).await.is_err() {
        return None;
    }
    reader.set_login(true);

    let poll = client.for_status(&latest, &reader).await;
    let mut lines = vec![text!("nothing was changed: {}", read_only_login().message)];
    let status = reader.status(&latest, poll.as_ref(), clock);
    lines.extend(status.step_lines());
    lines.extend(status.start_if_killed);
    Some(Failure::refused(lines))
}

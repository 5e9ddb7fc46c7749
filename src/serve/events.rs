//! Streams the events of an update as server-sent events.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::Stream;
use futures::stream::unfold;

use super::ServerState;
use super::problem::ApiProblem;
use super::view::EventView;
use crate::domain::ids::{Revision, UpdateId};

/// Interval between polls of the update cache, which all subscribers share.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Keep-alive interval. Regular writes reveal a connection that has been lost.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Disables response buffering in nginx and compatible proxies.
const UNBUFFERED: (&str, &str) = ("x-accel-buffering", "no");

struct Subscription {
    server: Arc<ServerState>,
    update: UpdateId,
    /// The next revision to send.
    next: Revision,
    pending: VecDeque<EventView>,
    ended: bool,
}

/// Sends the events after `Last-Event-ID`, then each new event, until the update ends.
///
/// A client that already has the final event gets 204, which stops it from reconnecting.
pub(super) async fn follow(
    server: Arc<ServerState>,
    update: UpdateId,
    headers: &HeaderMap,
) -> Result<Response, ApiProblem> {
    let seen = headers.get("last-event-id").and_then(|id| id.to_str().ok()).and_then(|id| id.parse().ok());
    let next = seen.map_or(Revision(0), |revision| Revision(revision).next());

    let loaded = server.update(update).await?;
    let state = loaded.tracked.state();
    if state.end.is_some() && state.last_revision().is_some_and(|last| last < next) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }

    let subscription = Subscription { server, update, next, pending: VecDeque::new(), ended: false };
    let events = Sse::new(subscription.events()).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL));
    Ok(([UNBUFFERED], events).into_response())
}

impl Subscription {
    fn events(self) -> impl Stream<Item = Result<Event, Infallible>> {
        unfold(self, |mut subscription| async move {
            let view = subscription.next_event().await?;
            let event = Event::default().id(view.revision.to_string()).event("fact");
            // The event was parsed from JSON, so serializing it cannot fail.
            let event = event.json_data(&view).ok()?;
            Some((Ok(event), subscription))
        })
    }

    async fn next_event(&mut self) -> Option<EventView> {
        loop {
            if let Some(view) = self.pending.pop_front() {
                self.next = view.revision.next();
                return Some(view);
            }
            if self.ended {
                return None;
            }

            // The next poll retries a failed read.
            if let Ok(loaded) = self.server.update(self.update).await {
                let history = &loaded.tracked.history;
                let unsent = history.recorded().iter().filter(|recorded| recorded.revision >= self.next);
                self.pending = unsent.map(|recorded| EventView::of(recorded, history)).collect();
                self.ended = loaded.has_ended();
            }
            if self.pending.is_empty() && !self.ended {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

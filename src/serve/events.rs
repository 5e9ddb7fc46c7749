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

use super::Shown;
use super::problem::ApiProblem;
use super::view::Fact;
use crate::domain::ids::{Revision, UpdateId};

/// Interval between polls of the update cache, which all subscribers share.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Keep-alive interval. Regular writes reveal a connection that has been lost.
const ALIVE_EVERY: Duration = Duration::from_secs(15);

/// Disables response buffering in nginx and compatible proxies.
const UNBUFFERED: (&str, &str) = ("x-accel-buffering", "no");

struct Following {
    shown: Arc<Shown>,
    update: UpdateId,
    /// The next revision to send.
    next: Revision,
    read: VecDeque<Fact>,
    ended: bool,
}

/// Sends the events after `Last-Event-ID`, then each new event, until the update ends.
///
/// A client that already has the final event gets 204, which stops it from reconnecting.
pub(super) async fn follow(shown: Arc<Shown>, update: UpdateId, headers: &HeaderMap) -> Result<Response, ApiProblem> {
    let seen = headers.get("last-event-id").and_then(|id| id.to_str().ok()).and_then(|id| id.parse().ok());
    let next = seen.map_or(Revision(0), |revision| Revision(revision).next());
    let whole = shown.update(update).await?;
    let state = whole.followed.state();
    if state.end.is_some() && state.last_revision().is_some_and(|last| last < next) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let following = Following { shown, update, next, read: VecDeque::new(), ended: false };
    let events = Sse::new(following.events()).keep_alive(KeepAlive::new().interval(ALIVE_EVERY));
    Ok(([UNBUFFERED], events).into_response())
}

impl Following {
    fn events(self) -> impl Stream<Item = Result<Event, Infallible>> {
        unfold(self, |mut following| async move {
            let fact = following.next_fact().await?;
            let event = Event::default().id(fact.revision.to_string()).event("fact");
            // The event was parsed from JSON, so serializing it cannot fail.
            let event = event.json_data(&fact).ok()?;
            Some((Ok(event), following))
        })
    }

    async fn next_fact(&mut self) -> Option<Fact> {
        loop {
            if let Some(fact) = self.read.pop_front() {
                self.next = fact.revision.next();
                return Some(fact);
            }
            if self.ended {
                return None;
            }
            // The next poll retries a failed read.
            if let Ok(whole) = self.shown.update(self.update).await {
                let history = &whole.followed.history;
                let news = history.recorded().iter().filter(|recorded| recorded.revision >= self.next);
                self.read = news.map(|recorded| Fact::of(recorded, history)).collect();
                self.ended = whole.followed.state().end.is_some();
            }
            if self.read.is_empty() && !self.ended {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    }
}

//! AtomPub handlers that read a single event or a stream's metadata.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;

use super::feed::{Embed, Entry, event_number, read_event, text};
use super::{Format, IMMUTABLE, NO_CACHE, Node, OF_METADATA, PAGE, Rejection, RequestContext, json};
use crate::read::{LINK, target};
use crate::users::ALL;

pub(super) async fn event(
    State(node): State<Node>,
    Path((stream, number)): Path<(String, String)>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let context = RequestContext { node, headers, uri, methods: PAGE };
    let outcome = if stream == ALL {
        let message = "the simulated nodes serve only unfiltered pages of $all over HTTP; use gRPC to filter";
        Err(Rejection::NotSimulated(StatusCode::NOT_IMPLEMENTED, message))
    } else {
        number_or_head(&number).and_then(|number| event_response(&context, &stream, number, true))
    };
    context.respond(outcome)
}

pub(super) async fn metadata(
    State(node): State<Node>,
    Path(stream): Path<String>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let context = RequestContext { node, headers, uri, methods: OF_METADATA };
    let outcome = event_response(&context, &format!("$${stream}"), None, false);
    context.respond(outcome)
}

/// Parses an event number. `head`, the last event, yields `None`.
fn number_or_head(text: &str) -> Result<Option<u64>, Rejection> {
    if text == "head" {
        return Ok(None);
    }
    event_number(text).map(Some)
}

fn event_response(
    context: &RequestContext,
    stream: &str,
    number: Option<u64>,
    resolves: bool,
) -> Result<Response, Rejection> {
    let format = Format::of(&context.headers)?;
    let resolves = context.flag("ResolveLinkTos", resolves)?;
    let record = read_event(context, stream, number)?;

    let body = match format {
        Format::Atom => text(&Entry::of(context, &record, resolves, Embed::None, true))?,
        Format::Json => {
            let event = if resolves && record.event_type == LINK {
                target(&context.node, &record).ok_or(Rejection::Plain(StatusCode::NOT_FOUND))?
            } else {
                record
            };
            json::indented(json::value(&event.data).get())
        }
        Format::Description => {
            return Err(Rejection::NotSimulated(
                StatusCode::NOT_ACCEPTABLE,
                "the simulated nodes serve an event only as application/json and application/vnd.eventstore.atom+json",
            ));
        }
    };

    let cache = if number.is_some() { IMMUTABLE } else { NO_CACHE };
    Ok(context.found(format.content_type(), None, cache, body))
}

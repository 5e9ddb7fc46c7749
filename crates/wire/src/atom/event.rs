//! AtomPub handlers that read a single event or a stream's metadata.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;

use super::feed::{Embed, Entry, one, text};
use super::{Asked, FOREVER, FRESH, Format, Node, OF_METADATA, PAGE, Refusal, json};
use crate::read::{LINK, target};
use crate::users::ALL;

pub(super) async fn event(
    State(node): State<Node>,
    Path((stream, number)): Path<(String, String)>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let asked = Asked { node, headers, uri, methods: PAGE };
    let outcome = if stream == ALL {
        let sentence = "the simulated nodes serve only unfiltered pages of $all over HTTP; use gRPC to filter";
        Err(Refusal::NotHere(StatusCode::NOT_IMPLEMENTED, sentence))
    } else {
        numbered(&number).and_then(|number| shown(&asked, &stream, number, true))
    };
    asked.respond(outcome)
}

pub(super) async fn metadata(
    State(node): State<Node>,
    Path(stream): Path<String>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let asked = Asked { node, headers, uri, methods: OF_METADATA };
    let outcome = shown(&asked, &format!("$${stream}"), None, false);
    asked.respond(outcome)
}

/// Parses an event number. `head`, the last event, yields `None`.
fn numbered(text: &str) -> Result<Option<u64>, Refusal> {
    if text == "head" {
        return Ok(None);
    }
    let number = text.parse().ok().filter(|n| i64::try_from(*n).is_ok());
    number.map(Some).ok_or_else(|| Refusal::Bad(format!("'{text}' is not valid event number")))
}

fn shown(asked: &Asked, stream: &str, number: Option<u64>, resolves: bool) -> Result<Response, Refusal> {
    let format = Format::of(&asked.headers)?;
    let resolves = asked.flag("ResolveLinkTos", resolves)?;
    let record = one(asked, stream, number)?;
    let body = match format {
        Format::Atom => text(&Entry::of(asked, &record, resolves, Embed::None, true))?,
        Format::Json => {
            let event = if resolves && record.event_type == LINK { target(&asked.node, &record) } else { Some(record) };
            let event = event.ok_or(Refusal::Plain(StatusCode::NOT_FOUND))?;
            json::indented(json::value(&event.data).get())
        }
        Format::Description => {
            return Err(Refusal::NotHere(
                StatusCode::NOT_ACCEPTABLE,
                "the simulated nodes serve an event only as application/json and application/vnd.eventstore.atom+json",
            ));
        }
    };
    let cache = if number.is_some() { FOREVER } else { FRESH };
    Ok(asked.found(format.content_type(), None, cache, body))
}

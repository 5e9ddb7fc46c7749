//! Feeds: pages of a stream or of `$all`, newest event first.

use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use serde::Serialize;
use uuid::Uuid;

use super::json::{self, Content, utf8};
use super::{ALL_PAGE, EmbedQuery, Format, IMMUTABLE, NO_CACHE, Rejection, RequestContext, STREAM, build_response};
use super::{Node, PAGE};
use crate::read::{LINK, linked, target};
use crate::users::ALL;
use esdb_rollout_sim::model::{AllStart, Direction, NotHandled, ReadOutcome, Record, StreamStart};

/// The default page size.
const COUNT: u64 = 20;

/// How much of an event is embedded in its feed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Embed {
    None,
    Content,
    Rich,
    Body,
    Pretty,
    TryHarder,
}

impl Embed {
    fn of(query: &EmbedQuery) -> Embed {
        match query.embed.as_deref().unwrap_or_default().to_ascii_lowercase().as_str() {
            "content" => Embed::Content,
            "rich" => Embed::Rich,
            "body" => Embed::Body,
            "pretty" => Embed::Pretty,
            "tryharder" => Embed::TryHarder,
            _ => Embed::None,
        }
    }
}

/// A page of events in feed order, with its navigation links.
pub(super) struct Page {
    records: Vec<Record>,
    updated: Option<i64>,
    head: bool,
    /// The relation of each link and its path relative to the stream's URL.
    links: Vec<(&'static str, String)>,
    tag: Option<String>,
    own_tag: Option<String>,
}

#[derive(Serialize)]
pub(super) struct Author {
    name: &'static str,
}

impl Author {
    pub fn of(node: &Node) -> Author {
        Author { name: if node.version.at_least(25, 0) { "Kurrent" } else { "EventStore" } }
    }
}

#[derive(Serialize)]
pub(super) struct Link {
    uri: String,
    relation: &'static str,
    r#type: Option<&'static str>,
}

impl Link {
    pub fn new(relation: &'static str, uri: String) -> Link {
        Link { uri, relation, r#type: None }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Feed<'a> {
    title: String,
    id: String,
    updated: String,
    stream_id: Option<&'a str>,
    author: Author,
    head_of_stream: bool,
    self_url: Option<String>,
    e_tag: Option<String>,
    links: Vec<Link>,
    entries: Vec<Entry>,
}

/// An event, either within a feed or as a standalone document.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entry {
    #[serde(flatten)]
    rich: Option<Rich>,
    title: String,
    id: String,
    updated: String,
    author: Author,
    summary: String,
    retry_count: Option<u32>,
    content: Option<Content>,
    links: Vec<Link>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Rich {
    event_id: Uuid,
    event_type: String,
    event_number: u64,
    data: Option<String>,
    meta_data: Option<String>,
    link_meta_data: Option<String>,
    stream_id: String,
    is_json: bool,
    is_meta_data: bool,
    is_link_meta_data: bool,
    is_redacted: bool,
    position_event_number: u64,
    position_stream_id: String,
}

/// Formats .NET ticks as the server does.
pub(super) fn timestamp(ticks: i64) -> String {
    jiff::Timestamp::from_nanosecond(i128::from(ticks) * 100).unwrap_or(jiff::Timestamp::MIN).to_string()
}

/// The timestamp of an empty feed: .NET's minimum date.
const NEVER: &str = "0001-01-01T00:00:00Z";

impl Entry {
    /// Builds the entry for a record. If `resolves` is set, a link's entry describes its target.
    pub fn of(context: &RequestContext, record: &Record, resolves: bool, embed: Embed, alone: bool) -> Entry {
        let link = (resolves && record.event_type == LINK).then_some(record);
        let event = if link.is_some() { target(&context.node, record) } else { Some(record.clone()) };
        let (number, stream) = match link {
            Some(link) => linked(link).unwrap_or((link.revision, &link.stream)),
            None => (record.revision, record.stream.as_str()),
        };
        let at = format!("{}/{number}", context.stream_url(stream));
        let rich = event.as_ref().filter(|_| embed > Embed::Content).map(|event| Rich::of(event, record, embed));
        let content = event.as_ref().filter(|e| link.is_none() && (alone || embed == Embed::Content) && e.is_json);
        Entry {
            rich,
            title: format!("{number}@{stream}"),
            id: at.clone(),
            updated: timestamp(record.created_ticks),
            author: Author::of(&context.node),
            summary: record.event_type.clone(),
            retry_count: None,
            content: content.map(Content::of),
            links: vec![Link::new("edit", at.clone()), Link::new("alternate", at)],
        }
    }
}

impl Rich {
    fn of(event: &Record, original: &Record, embed: Embed) -> Rich {
        let with_body = embed >= Embed::Body;
        let pretty = |text: String| {
            let object = embed >= Embed::Pretty && serde_json::from_str::<serde_json::Map<_, _>>(&text).is_ok();
            if object { json::indented(&text) } else { text }
        };
        let data = (with_body && (event.is_json || embed == Embed::TryHarder)).then(|| pretty(utf8(&event.data)));
        let text = |bytes: &[u8]| (with_body && !bytes.is_empty()).then(|| pretty(utf8(bytes)));
        let meta_data = text(&event.metadata);
        let link_meta_data =
            if std::ptr::eq(event, original) || event.id == original.id { None } else { text(&original.metadata) };
        Rich {
            event_id: event.id,
            event_type: event.event_type.clone(),
            event_number: event.revision,
            data,
            is_meta_data: meta_data.is_some(),
            is_link_meta_data: link_meta_data.is_some(),
            meta_data,
            link_meta_data,
            stream_id: event.stream.clone(),
            is_json: event.is_json,
            is_redacted: false,
            position_event_number: original.revision,
            position_stream_id: original.stream.clone(),
        }
    }
}

/// The starting point of a page.
enum From {
    Head,
    At(String),
}

pub(super) async fn head(
    State(node): State<Node>,
    Path(stream): Path<String>,
    Query(query): Query<EmbedQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let methods = if stream == ALL { ALL_PAGE } else { STREAM };
    let mut context = RequestContext { node, headers, uri, methods };
    let outcome = page(&mut context, &stream, From::Head, None, Direction::Backwards, &query).await;
    context.respond(outcome)
}

pub(super) async fn backward(
    State(node): State<Node>,
    Path((stream, from, count)): Path<(String, String, String)>,
    Query(query): Query<EmbedQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let mut context = RequestContext { node, headers, uri, methods: PAGE };
    let from = if from == "head" { From::Head } else { From::At(from) };
    let outcome = page(&mut context, &stream, from, Some(count), Direction::Backwards, &query).await;
    context.respond(outcome)
}

pub(super) async fn forward(
    State(node): State<Node>,
    Path((stream, from, count)): Path<(String, String, String)>,
    Query(query): Query<EmbedQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let mut context = RequestContext { node, headers, uri, methods: PAGE };
    let outcome = page(&mut context, &stream, From::At(from), Some(count), Direction::Forwards, &query).await;
    context.respond(outcome)
}

async fn page(
    context: &mut RequestContext,
    stream: &str,
    from: From,
    count: Option<String>,
    direction: Direction,
    query: &EmbedQuery,
) -> Result<Response, Rejection> {
    let format = Format::of(&context.headers)?;
    if format == Format::Description {
        return Ok(described(context, stream));
    }
    let all = stream == ALL;
    let count = match count {
        None => COUNT,
        Some(text) => text.parse::<u32>().ok().filter(|n| *n > 0).map(u64::from).ok_or_else(|| {
            Rejection::Bad(if all {
                format!("Invalid count argument: {text}")
            } else {
                format!("'{text}' is not valid count. Should be positive integer")
            })
        })?,
    };
    if all && context.methods == PAGE {
        context.methods = ALL_PAGE;
    }
    let resolves = context.flag("ResolveLinkTos", !all)?;
    let requires_leader = context.requires_leader()?;
    let reader = Reader { context, format, count, direction, requires_leader };
    let mut found = reader.read(stream, &from)?;
    if direction == Direction::Forwards && found.records.is_empty() {
        found = reader.poll(stream, &from, found).await?;
    }
    let (own, id) = (found.own_tag.take(), context.stream_url(stream));
    let mut links = vec![Link::new("self", id.clone())];
    links.extend(found.links.into_iter().map(|(relation, path)| Link::new(relation, format!("{id}/{path}"))));
    links.push(Link::new("metadata", format!("{id}/metadata")));
    let embed = Embed::of(query);
    let feed = Feed {
        title: if all { "All events".to_owned() } else { format!("Event stream '{stream}'") },
        updated: found.updated.map_or_else(|| NEVER.to_owned(), timestamp),
        stream_id: (!all).then_some(stream),
        author: Author::of(&context.node),
        head_of_stream: found.head,
        self_url: (!all && direction == Direction::Backwards).then(|| id.clone()),
        e_tag: own,
        id,
        links,
        entries: found.records.iter().map(|r| Entry::of(context, r, resolves, embed, false)).collect(),
    };
    let cache = if found.tag.is_some() { NO_CACHE } else { IMMUTABLE };
    Ok(context.found(format.content_type(), found.tag, cache, text(&feed)?))
}

/// Serializes JSON with the server's formatting.
pub(super) fn text(value: &impl Serialize) -> Result<String, Rejection> {
    let compact = serde_json::to_string(value).map_err(|error| Rejection::Bad(error.to_string()))?;
    Ok(json::indented(&compact))
}

/// The parameters of a page read.
struct Reader<'a> {
    context: &'a RequestContext,
    format: Format,
    count: u64,
    direction: Direction,
    requires_leader: bool,
}

impl Reader<'_> {
    fn read(&self, stream: &str, from: &From) -> Result<Page, Rejection> {
        if stream == ALL { self.read_all(from) } else { self.read_stream(stream, from) }
    }

    /// Waits for events for the number of seconds given in `ES-LongPoll`.
    async fn poll(&self, stream: &str, from: &From, mut found: Page) -> Result<Page, Rejection> {
        let Some(given) = self.context.header("longpoll") else { return Ok(found) };
        let seconds = given.parse::<u32>().ok().filter(|s| *s > 0).ok_or_else(|| self.context.malformed("LongPoll"))?;
        let world = &self.context.node.world;
        let wait = async {
            while found.records.is_empty() {
                let seen = world.with(|w| w.version());
                found = self.read(stream, from)?;
                if found.records.is_empty() {
                    world.changed(seen).await;
                }
            }
            Ok(())
        };
        match tokio::time::timeout(Duration::from_secs(seconds.into()), wait).await {
            Ok(Err(rejection)) => Err(rejection),
            Ok(Ok(())) | Err(_) => Ok(found),
        }
    }

    fn gone<T>(&self, outcome: ReadOutcome<T>) -> Result<T, Rejection> {
        match outcome {
            ReadOutcome::Found(page) => Ok(page),
            ReadOutcome::NoStream => Err(Rejection::Plain(StatusCode::NOT_FOUND)),
            ReadOutcome::StreamDeleted => Err(Rejection::Plain(StatusCode::GONE)),
            ReadOutcome::NotHandled(why) => Err(self.context.not_handled(why)),
        }
    }

    fn read_stream(&self, stream: &str, from: &From) -> Result<Page, Rejection> {
        let start = match from {
            From::Head => None,
            From::At(text) => Some(
                text.parse::<u64>()
                    .ok()
                    .filter(|n| i64::try_from(*n).is_ok())
                    .ok_or_else(|| Rejection::Bad(format!("'{text}' is not valid event number")))?,
            ),
        };
        let at = start.map_or(StreamStart::End, StreamStart::Revision);
        let want = usize::try_from(self.count).unwrap_or(usize::MAX);
        let (node, direction) = (&self.context.node, self.direction);
        let read = node.world.with(|w| w.read_stream(node.n, self.requires_leader, stream, at, direction, want));
        let page = self.gone(read)?;
        let tag = || self.format.tag(page.last);
        let count = self.count;
        let mut links = vec![("first", format!("head/backward/{count}"))];
        let older = |links: &mut Vec<_>, next: u64| {
            links.push(("last", format!("0/forward/{count}")));
            links.push(("next", format!("{next}/backward/{count}")));
        };
        let mut records = page.records;
        let updated;
        let (ends, full);
        match direction {
            Direction::Forwards => {
                let start = start.unwrap_or_default();
                // A page covers a fixed range of revisions. If some of them are truncated, the page is not filled up
                // with later events.
                records.retain(|r| r.revision < start.saturating_add(count));
                ends = start.saturating_add(count) > page.last;
                full = !ends || start + count == page.last + 1;
                if let Some(next) = start.checked_sub(1) {
                    older(&mut links, next);
                }
                if !ends || !records.is_empty() {
                    let newer = (start + count - 1).min(page.last) + 1;
                    links.push(("previous", format!("{newer}/forward/{count}")));
                }
                updated = records.first().map(|r| r.created_ticks);
                records.reverse();
            }
            Direction::Backwards => {
                let from = start.unwrap_or(page.last);
                ends = start.is_none();
                full = start.is_some_and(|n| n <= page.last);
                if let Some(next) = from.checked_sub(count).filter(|next| *next >= page.first) {
                    older(&mut links, next);
                }
                links.push(("previous", format!("{}/forward/{count}", from.min(page.last) + 1)));
                updated = records.first().map(|r| r.created_ticks);
            }
        }
        let own_tag = (direction == Direction::Backwards && ends).then(|| tag().replace('"', ""));
        Ok(Page { records, updated, head: ends, links, tag: (!full).then(tag), own_tag })
    }

    fn read_all(&self, from: &From) -> Result<Page, Rejection> {
        let start = match from {
            From::Head => None,
            From::At(text) => {
                Some(position(text).ok_or_else(|| Rejection::Bad(format!("Invalid position argument: {text}")))?)
            }
        };
        let at = start.map_or(AllStart::End, AllStart::Position);
        let want = usize::try_from(self.count).unwrap_or(usize::MAX);
        let (node, direction, leader) = (&self.context.node, self.direction, self.requires_leader);
        let (end, read) = node.world.with(|w| {
            let end = w.read_all(node.n, leader, AllStart::End, Direction::Forwards, None, 0, None);
            (end, w.read_all(node.n, leader, at, direction, None, want, None))
        });
        let (end, page) = (self.gone(end)?.next, self.gone(read)?);
        let start_at = start.unwrap_or(end);
        let full = match direction {
            Direction::Forwards => page.records.len() == want,
            Direction::Backwards => start.is_some_and(|p| p <= end),
        };
        let count = self.count;
        let mut links = vec![("first", format!("head/backward/{count}"))];
        let older = |links: &mut Vec<_>, next: u64| {
            links.push(("last", format!("{}/forward/{count}", shown(0))));
            links.push(("next", format!("{}/backward/{count}", shown(next))));
        };
        let mut records = page.records;
        let updated = match direction {
            Direction::Forwards => {
                if start_at != 0 {
                    older(&mut links, start_at);
                }
                if !page.end || !records.is_empty() {
                    links.push(("previous", format!("{}/forward/{count}", shown(page.next))));
                }
                records.reverse();
                records.first().map(|r| r.created_ticks)
            }
            Direction::Backwards => {
                if !page.end {
                    older(&mut links, page.next);
                }
                links.push(("previous", format!("{}/forward/{count}", shown(start_at))));
                records.first().map(|r| r.created_ticks)
            }
        };
        // The server never sets `headOfStream` for `$all`.
        Ok(Page { records, updated, head: false, links, tag: (!full).then(|| self.format.tag(end)), own_tag: None })
    }
}

/// Formats a position for a URL: the commit and prepare positions, as 16 hexadecimal digits each.
fn shown(position: u64) -> String {
    format!("{position:016X}{position:016X}")
}

fn position(text: &str) -> Option<u64> {
    let (commit, prepare) = text.split_at_checked(16).filter(|(_, p)| p.len() == 16)?;
    let commit = u64::from_str_radix(commit, 16).ok()?;
    u64::from_str_radix(prepare, 16).ok()?;
    Some(commit)
}

/// Returns the description document, which lists the formats for a client that requested none.
fn described(context: &RequestContext, stream: &str) -> Response {
    let named = context
        .headers
        .get("accept")
        .is_some_and(|a| a.as_bytes().starts_with(b"application/vnd.eventstore.streamdesc"));
    let path = format!("/streams/{}", percent_encoding::utf8_percent_encode(stream, super::NAME));
    let kind = |format: Format| format.content_type().split(';').next().unwrap_or_default();
    let body = serde_json::json!({
        "title": format!("Description document for '{stream}'"),
        "description": "The description document will be presented when no accept header is present or it was requested",
        "_links": {
            "self": {"href": path, "supportedContentTypes": [kind(Format::Description)]},
            "stream": {"href": path, "supportedContentTypes": [kind(Format::Atom), kind(Format::Json)]},
        },
    });
    let status = if named { StatusCode::OK } else { StatusCode::NOT_ACCEPTABLE };
    let body = json::indented(&body.to_string());
    build_response(&context.node.version, status, Some(context.methods), Some(Format::Description.content_type()), body)
}

/// Reads the event with this number, or the last event.
pub(super) fn one(context: &RequestContext, stream: &str, number: Option<u64>) -> Result<Record, Rejection> {
    let node = &context.node;
    let at = number.map_or(StreamStart::End, StreamStart::Revision);
    let leader = context.requires_leader()?;
    let read = node.world.with(|w| w.read_stream(node.n, leader, stream, at, Direction::Backwards, 1));
    let missing = || Rejection::Plain(StatusCode::NOT_FOUND);
    match read {
        ReadOutcome::Found(page) => {
            page.records.into_iter().next().filter(|r| number.is_none_or(|n| n == r.revision)).ok_or_else(missing)
        }
        ReadOutcome::NoStream => Err(missing()),
        ReadOutcome::StreamDeleted => Err(Rejection::Plain(StatusCode::GONE)),
        ReadOutcome::NotHandled(why @ (NotHandled::NotReady | NotHandled::NotLeader(_) | NotHandled::NoLeaderInfo)) => {
            Err(context.not_handled(why))
        }
    }
}

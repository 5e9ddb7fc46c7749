//! Feeds: pages of a stream or of `$all`, newest event first.

use std::fmt::Display;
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
use esdb_rollout_sim::model::{AllStart, Direction, NotHandled, ReadOutcome, Record, StreamPage, StreamStart};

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

    /// Returns data or metadata as the text to embed. From `Pretty` on, a JSON object is indented.
    fn payload(self, bytes: &[u8]) -> String {
        let text = utf8(bytes);
        if self >= Embed::Pretty && serde_json::from_str::<serde_json::Map<_, _>>(&text).is_ok() {
            json::indented(&text)
        } else {
            text
        }
    }
}

/// A page of events in feed order, with its navigation links.
pub(super) struct Page {
    records: Vec<Record>,
    updated: Option<i64>,
    head: bool,
    navigation: Navigation,
    /// The `ETag` header. A page that can no longer change has none.
    tag: Option<String>,
    /// The `eTag` field of the feed.
    feed_tag: Option<String>,
}

/// The links from a page to other pages of the same size.
struct Navigation {
    count: u64,
    /// The relation of each link and its path relative to the stream's URL.
    links: Vec<(&'static str, String)>,
}

impl Navigation {
    /// Starts with the link to the newest page.
    fn new(count: u64) -> Navigation {
        Navigation { count, links: vec![("first", format!("head/backward/{count}"))] }
    }

    /// Links to the oldest page and to the next older page.
    fn add_older(&mut self, oldest: impl Display, older: impl Display) {
        let count = self.count;
        self.links.push(("last", format!("{oldest}/forward/{count}")));
        self.links.push(("next", format!("{older}/backward/{count}")));
    }

    /// Links to the next newer page.
    fn add_newer(&mut self, newer: impl Display) {
        let count = self.count;
        self.links.push(("previous", format!("{newer}/forward/{count}")));
    }

    /// Returns all links of the feed at `stream_url`.
    fn into_links(self, stream_url: &str) -> Vec<Link> {
        let mut links = vec![Link::new("self", stream_url.to_owned())];
        for (relation, path) in self.links {
            links.push(Link::new(relation, format!("{stream_url}/{path}")));
        }
        links.push(Link::new("metadata", format!("{stream_url}/metadata")));
        links
    }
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
        let is_resolved_link = resolves && record.event_type == LINK;
        let event = if is_resolved_link { target(&context.node, record) } else { Some(record.clone()) };
        let link_target = if is_resolved_link { linked(record) } else { None };
        let (number, stream) = link_target.unwrap_or((record.revision, &record.stream));
        let url = format!("{}/{number}", context.stream_url(stream));

        let rich = match &event {
            Some(event) if embed > Embed::Content => Some(Rich::of(event, record, embed)),
            _ => None,
        };
        let embeds_content = !is_resolved_link && (alone || embed == Embed::Content);
        let content = match &event {
            Some(event) if embeds_content && event.is_json => Some(Content::of(event)),
            _ => None,
        };

        Entry {
            rich,
            title: format!("{number}@{stream}"),
            id: url.clone(),
            updated: timestamp(record.created_ticks),
            author: Author::of(&context.node),
            summary: record.event_type.clone(),
            retry_count: None,
            content,
            links: vec![Link::new("edit", url.clone()), Link::new("alternate", url)],
        }
    }
}

impl Rich {
    fn of(event: &Record, original: &Record, embed: Embed) -> Rich {
        let embeds_body = embed >= Embed::Body;
        let embeds_data = embeds_body && (event.is_json || embed == Embed::TryHarder);
        let data = embeds_data.then(|| embed.payload(&event.data));

        let metadata_of =
            |record: &Record| (embeds_body && !record.metadata.is_empty()).then(|| embed.payload(&record.metadata));
        let meta_data = metadata_of(event);
        let link_meta_data = if event.id == original.id { None } else { metadata_of(original) };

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
enum Start {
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
    let outcome = page(&mut context, &stream, Start::Head, None, Direction::Backwards, &query).await;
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
    let from = if from == "head" { Start::Head } else { Start::At(from) };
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
    let outcome = page(&mut context, &stream, Start::At(from), Some(count), Direction::Forwards, &query).await;
    context.respond(outcome)
}

async fn page(
    context: &mut RequestContext,
    stream: &str,
    from: Start,
    count: Option<String>,
    direction: Direction,
    query: &EmbedQuery,
) -> Result<Response, Rejection> {
    let format = Format::of(&context.headers)?;
    if format == Format::Description {
        return Ok(description(context, stream));
    }

    let is_all = stream == ALL;
    let count = match count {
        Some(text) => page_size(&text, is_all)?,
        None => COUNT,
    };
    if is_all && context.methods == PAGE {
        context.methods = ALL_PAGE;
    }
    let resolves = context.flag("ResolveLinkTos", !is_all)?;
    let requires_leader = context.requires_leader()?;

    let reader = Reader { context, format, count, direction, requires_leader };
    let mut page = reader.read(stream, &from)?;
    if direction == Direction::Forwards && page.records.is_empty() {
        page = reader.poll(stream, &from, page).await?;
    }

    let url = context.stream_url(stream);
    let embed = Embed::of(query);
    let feed = Feed {
        title: if is_all { "All events".to_owned() } else { format!("Event stream '{stream}'") },
        id: url.clone(),
        updated: page.updated.map_or_else(|| NEVER.to_owned(), timestamp),
        stream_id: (!is_all).then_some(stream),
        author: Author::of(&context.node),
        head_of_stream: page.head,
        self_url: (!is_all && direction == Direction::Backwards).then(|| url.clone()),
        e_tag: page.feed_tag,
        links: page.navigation.into_links(&url),
        entries: page.records.iter().map(|record| Entry::of(context, record, resolves, embed, false)).collect(),
    };
    let body = text(&feed)?;
    let cache = if page.tag.is_some() { NO_CACHE } else { IMMUTABLE };
    Ok(context.found(format.content_type(), page.tag, cache, body))
}

fn page_size(text: &str, is_all: bool) -> Result<u64, Rejection> {
    match text.parse::<u32>() {
        Ok(count) if count > 0 => Ok(u64::from(count)),
        _ if is_all => Err(Rejection::Bad(format!("Invalid count argument: {text}"))),
        _ => Err(Rejection::Bad(format!("'{text}' is not valid count. Should be positive integer"))),
    }
}

/// Parses an event number, which must fit in an `i64`.
pub(super) fn event_number(text: &str) -> Result<u64, Rejection> {
    match text.parse::<u64>() {
        Ok(number) if i64::try_from(number).is_ok() => Ok(number),
        _ => Err(Rejection::Bad(format!("'{text}' is not valid event number"))),
    }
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
    fn read(&self, stream: &str, from: &Start) -> Result<Page, Rejection> {
        if stream == ALL { self.read_all(from) } else { self.read_stream(stream, from) }
    }

    /// Waits for events for the number of seconds given in `ES-LongPoll`.
    async fn poll(&self, stream: &str, from: &Start, mut page: Page) -> Result<Page, Rejection> {
        let Some(header) = self.context.header("longpoll") else { return Ok(page) };
        let timeout = match header.parse::<u32>() {
            Ok(seconds) if seconds > 0 => Duration::from_secs(seconds.into()),
            _ => return Err(self.context.malformed("LongPoll")),
        };

        let world = &self.context.node.world;
        let wait = async {
            while page.records.is_empty() {
                let seen = world.with(|w| w.version());
                page = self.read(stream, from)?;
                if page.records.is_empty() {
                    world.changed(seen).await;
                }
            }
            Ok(())
        };
        match tokio::time::timeout(timeout, wait).await {
            Ok(Err(rejection)) => Err(rejection),
            Ok(Ok(())) | Err(_) => Ok(page),
        }
    }

    fn page_or_rejection<T>(&self, outcome: ReadOutcome<T>) -> Result<T, Rejection> {
        match outcome {
            ReadOutcome::Found(page) => Ok(page),
            ReadOutcome::NoStream => Err(Rejection::Plain(StatusCode::NOT_FOUND)),
            ReadOutcome::StreamDeleted => Err(Rejection::Plain(StatusCode::GONE)),
            ReadOutcome::NotHandled(why) => Err(self.context.not_handled(why)),
        }
    }

    fn read_stream(&self, stream: &str, from: &Start) -> Result<Page, Rejection> {
        let start = match from {
            Start::Head => None,
            Start::At(text) => Some(event_number(text)?),
        };

        let node = &self.context.node;
        let at = start.map_or(StreamStart::End, StreamStart::Revision);
        let limit = usize::try_from(self.count).unwrap_or(usize::MAX);
        let read = node.world.with(|w| w.read_stream(node.n, self.requires_leader, stream, at, self.direction, limit));
        let page = self.page_or_rejection(read)?;

        Ok(match self.direction {
            Direction::Forwards => self.forward_page(page, start.unwrap_or_default()),
            Direction::Backwards => self.backward_page(page, start),
        })
    }

    /// Builds the page of a stream that was read forwards from the revision `start`.
    fn forward_page(&self, page: StreamPage, start: u64) -> Page {
        // A page covers a fixed range of revisions. If some of them are truncated, the page is not filled up with later
        // events.
        let end = start.saturating_add(self.count);
        let mut records = page.records;
        records.retain(|record| record.revision < end);
        let updated = records.first().map(|record| record.created_ticks);
        records.reverse();

        let is_head = end > page.last;
        let is_full = !is_head || end == page.last + 1;

        let mut navigation = Navigation::new(self.count);
        if let Some(older) = start.checked_sub(1) {
            navigation.add_older(0, older);
        }
        if !is_head || !records.is_empty() {
            navigation.add_newer((end - 1).min(page.last) + 1);
        }

        let tag = if is_full { None } else { Some(self.format.tag(page.last)) };
        Page { records, updated, head: is_head, navigation, tag, feed_tag: None }
    }

    /// Builds the page of a stream that was read backwards from the revision `start`, or from its head.
    fn backward_page(&self, page: StreamPage, start: Option<u64>) -> Page {
        let is_head = start.is_none();
        let is_full = start.is_some_and(|start| start <= page.last);

        let from = start.unwrap_or(page.last);
        let mut navigation = Navigation::new(self.count);
        if let Some(older) = from.checked_sub(self.count).filter(|older| *older >= page.first) {
            navigation.add_older(0, older);
        }
        navigation.add_newer(from.min(page.last) + 1);

        Page {
            updated: page.records.first().map(|record| record.created_ticks),
            records: page.records,
            head: is_head,
            navigation,
            tag: if is_full { None } else { Some(self.format.tag(page.last)) },
            feed_tag: is_head.then(|| self.format.tag(page.last).replace('"', "")),
        }
    }

    fn read_all(&self, from: &Start) -> Result<Page, Rejection> {
        let start = match from {
            Start::Head => None,
            Start::At(text) => {
                let invalid = || Rejection::Bad(format!("Invalid position argument: {text}"));
                Some(parse_position(text).ok_or_else(invalid)?)
            }
        };

        let node = &self.context.node;
        let at = start.map_or(AllStart::End, AllStart::Position);
        let limit = usize::try_from(self.count).unwrap_or(usize::MAX);
        let (read_at_end, read) = node.world.with(|w| {
            let at_end = w.read_all(node.n, self.requires_leader, AllStart::End, Direction::Forwards, None, 0, None);
            (at_end, w.read_all(node.n, self.requires_leader, at, self.direction, None, limit, None))
        });
        let end_of_log = self.page_or_rejection(read_at_end)?.next;
        let page = self.page_or_rejection(read)?;

        let start_position = start.unwrap_or(end_of_log);
        let mut records = page.records;
        let mut navigation = Navigation::new(self.count);
        match self.direction {
            Direction::Forwards => {
                if start_position != 0 {
                    navigation.add_older(format_position(0), format_position(start_position));
                }
                if !page.end || !records.is_empty() {
                    navigation.add_newer(format_position(page.next));
                }
                records.reverse();
            }
            Direction::Backwards => {
                if !page.end {
                    navigation.add_older(format_position(0), format_position(page.next));
                }
                navigation.add_newer(format_position(start_position));
            }
        }

        let is_full = match self.direction {
            Direction::Forwards => records.len() == limit,
            Direction::Backwards => start.is_some_and(|start| start <= end_of_log),
        };
        Ok(Page {
            updated: records.first().map(|record| record.created_ticks),
            records,
            // The server never sets `headOfStream` for `$all`.
            head: false,
            navigation,
            tag: if is_full { None } else { Some(self.format.tag(end_of_log)) },
            feed_tag: None,
        })
    }
}

/// Formats a position for a URL: the commit and prepare positions, as 16 hexadecimal digits each.
fn format_position(position: u64) -> String {
    format!("{position:016X}{position:016X}")
}

/// Parses a position in a URL, and returns its commit position.
fn parse_position(text: &str) -> Option<u64> {
    let (commit, prepare) = text.split_at_checked(16)?;
    if prepare.len() != 16 || u64::from_str_radix(prepare, 16).is_err() {
        return None;
    }
    u64::from_str_radix(commit, 16).ok()
}

/// Returns the description document, which lists the formats for a client that requested none.
fn description(context: &RequestContext, stream: &str) -> Response {
    let is_requested = context
        .headers
        .get("accept")
        .is_some_and(|accept| accept.as_bytes().starts_with(b"application/vnd.eventstore.streamdesc"));
    let status = if is_requested { StatusCode::OK } else { StatusCode::NOT_ACCEPTABLE };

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
    let body = json::indented(&body.to_string());
    build_response(&context.node.version, status, Some(context.methods), Some(Format::Description.content_type()), body)
}

/// Reads the event with this number, or the last event.
pub(super) fn read_event(context: &RequestContext, stream: &str, number: Option<u64>) -> Result<Record, Rejection> {
    let node = &context.node;
    let at = number.map_or(StreamStart::End, StreamStart::Revision);
    let requires_leader = context.requires_leader()?;
    let read = node.world.with(|w| w.read_stream(node.n, requires_leader, stream, at, Direction::Backwards, 1));

    let missing = || Rejection::Plain(StatusCode::NOT_FOUND);
    match read {
        ReadOutcome::Found(page) => match page.records.into_iter().next() {
            Some(record) if number.is_none_or(|number| number == record.revision) => Ok(record),
            _ => Err(missing()),
        },
        ReadOutcome::NoStream => Err(missing()),
        ReadOutcome::StreamDeleted => Err(Rejection::Plain(StatusCode::GONE)),
        ReadOutcome::NotHandled(why @ (NotHandled::NotReady | NotHandled::NotLeader(_) | NotHandled::NoLeaderInfo)) => {
            Err(context.not_handled(why))
        }
    }
}

//! The `Read` method, which serves both paged reads and subscriptions, for a stream or `$all`.

use std::collections::BTreeMap;
use std::pin::Pin;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use tonic::Status;
use uuid::Uuid;

use super::convert::{stream_identifier, stream_name, structured, text};
use super::node::Node;
use super::proto::streams::read_req::options::{
    AllOptions, CountOption, FilterOption, FilterOptions, ReadDirection, StreamOption, StreamOptions, all_options,
    filter_options, stream_options, uuid_option,
};
use super::proto::streams::read_resp::read_event::{Position, RecordedEvent};
use super::proto::streams::read_resp::{
    CaughtUp, Checkpoint, Content, ReadEvent, StreamNotFound, SubscriptionConfirmation,
};
use super::proto::streams::{ReadResp, read_req};
use super::status;
use super::users::{ALL, Caller};
use esdb_rollout_sim::model::{
    AllStart, Direction, Filter, NotHandled, Reachability, ReadOutcome, Record, StreamPage, StreamStart,
};
use esdb_rollout_sim::world::{AllPage, CompiledFilter, Permission};

/// The response stream of one call.
pub(super) type Responses = Pin<Box<dyn Stream<Item = Result<ReadResp, Status>> + Send>>;

/// The server's page size.
const PAGE: u64 = 32;
/// The maximum number of records scanned for one page of a filtered read of `$all`.
const SEARCH: usize = 2048;
/// The event type of a link. Its data is `number@stream`.
pub(super) const LINK: &str = "$>";

/// Serves a read. An error on the first page fails the call; later errors are sent in the response stream.
pub(super) fn read(
    node: &Node,
    caller: &Caller,
    requires_leader: bool,
    options: read_req::Options,
) -> Result<Responses, Status> {
    match &options.stream_option {
        Some(StreamOption::Stream(stream)) => {
            let stream = stream_name(stream.stream_identifier.clone())?;
            node.authorize(caller, Permission::Read, &stream)?;
        }
        Some(StreamOption::All(_)) => node.authorize(caller, Permission::Read, ALL)?,
        None => {}
    }

    let form = Form::of(node, &options)?;
    let direction = match options.read_direction() {
        ReadDirection::Forwards => Direction::Forwards,
        ReadDirection::Backwards => Direction::Backwards,
    };
    let compatibility = options.control_option.map_or(0, |c| c.compatibility);
    let invalid_combination = invalid_combination(&options, direction);

    match (options.stream_option, options.count_option, options.filter_option) {
        (Some(StreamOption::Stream(stream)), Some(CountOption::Count(count)), Some(FilterOption::NoFilter(()))) => {
            let (stream, from) = stream_start(stream)?;
            pages(StreamPages {
                node: node.clone(),
                form,
                requires_leader,
                stream,
                from,
                direction,
                left: count,
                compatibility,
                first: true,
            })
        }
        (Some(StreamOption::All(all)), Some(CountOption::Count(count)), Some(filter)) => {
            let filter = Window::compile(filter)?.map(|window| window.filter);
            let from = all_start(&all)?;
            pages(AllPages { node: node.clone(), form, requires_leader, from, direction, filter, left: count })
        }
        (Some(StreamOption::Stream(stream)), Some(CountOption::Subscription(_)), Some(FilterOption::NoFilter(())))
            if direction == Direction::Forwards =>
        {
            let (stream, from) = stream_start(stream)?;
            let source = StreamSource::new(node, stream, from)?;
            Subscription::open(node, form, requires_leader, Source::Stream(source), from == StreamStart::End)
        }
        (Some(StreamOption::All(all)), Some(CountOption::Subscription(_)), Some(filter))
            if direction == Direction::Forwards =>
        {
            let window = Window::compile(filter)?;
            if window.as_ref().is_some_and(|window| window.interval == 0) {
                return Err(status::handler_threw());
            }
            let from = all_start(&all)?;
            let source = AllSource::new(node, from, window)?;
            Subscription::open(node, form, requires_leader, Source::All(source), from == AllStart::End)
        }
        _ => Err(Status::invalid_argument(invalid_combination)),
    }
}

/// Returns the error message for options that do not form a read or a subscription.
fn invalid_combination(options: &read_req::Options, direction: Direction) -> String {
    let source = match options.stream_option {
        Some(StreamOption::Stream(_)) => "Stream",
        Some(StreamOption::All(_)) => "All",
        None => "None",
    };
    let count = match options.count_option {
        Some(CountOption::Count(_)) => "Count",
        Some(CountOption::Subscription(_)) => "Subscription",
        None => "None",
    };
    let filter = match options.filter_option {
        Some(FilterOption::Filter(_)) => "Filter",
        Some(FilterOption::NoFilter(())) => "NoFilter",
        None => "None",
    };
    format!("The combination of ({source}, {count}, {direction:?}, {filter}) is invalid.")
}

/// Options for encoding events in responses.
#[derive(Clone, Copy, Debug)]
struct Form {
    structured: bool,
    resolve_links: bool,
}

impl Form {
    fn of(node: &Node, options: &read_req::Options) -> Result<Form, Status> {
        let structured = match options.uuid_option.as_ref().and_then(|o| o.content.as_ref()) {
            Some(uuid_option::Content::Structured(())) => true,
            Some(uuid_option::Content::String(())) => false,
            None if node.version.at_least(24, 10) => {
                return Err(status::not_valid("None", "UUIDOption.ContentOneofCase"));
            }
            None => false,
        };
        Ok(Form { structured, resolve_links: options.resolve_links })
    }

    fn recorded(self, record: &Record) -> RecordedEvent {
        let content_type = if record.is_json { "application/json" } else { "application/octet-stream" };
        RecordedEvent {
            id: Some(if self.structured { structured(record.id) } else { text(record.id) }),
            stream_identifier: Some(stream_identifier(&record.stream)),
            stream_revision: record.revision,
            prepare_position: record.position,
            commit_position: record.position,
            metadata: BTreeMap::from([
                ("type".to_owned(), record.event_type.clone()),
                ("created".to_owned(), record.created_ticks.to_string()),
                ("content-type".to_owned(), content_type.to_owned()),
            ]),
            custom_metadata: record.metadata.clone(),
            data: record.data.clone(),
        }
    }

    /// Builds the response for an event, resolving links if requested. A dangling link is returned without a target.
    fn event(self, node: &Node, record: &Record) -> ReadResp {
        let (event, link) = if self.resolve_links && record.event_type == LINK {
            (target(node, record).map(|r| self.recorded(&r)), Some(self.recorded(record)))
        } else {
            (Some(self.recorded(record)), None)
        };
        response(Content::Event(ReadEvent { event, link, position: Some(Position::CommitPosition(record.position)) }))
    }
}

/// Parses the event number and stream that a link points to.
pub(super) fn linked(link: &Record) -> Option<(u64, &str)> {
    let data = std::str::from_utf8(&link.data).ok()?;
    let (number, stream) = data.split_once('@')?;
    let number = number.parse().ok()?;
    Some((number, stream))
}

/// Reads the event that a link points to.
pub(super) fn target(node: &Node, link: &Record) -> Option<Record> {
    let (number, stream) = linked(link)?;
    let read = node
        .world
        .with(|w| w.read_stream(node.n, false, stream, StreamStart::Revision(number), Direction::Forwards, 1));
    match read {
        ReadOutcome::Found(page) => page.records.into_iter().next().filter(|r| r.revision == number),
        ReadOutcome::NoStream | ReadOutcome::StreamDeleted | ReadOutcome::NotHandled(_) => None,
    }
}

fn response(content: Content) -> ReadResp {
    ReadResp { content: Some(content) }
}

fn stream_start(options: StreamOptions) -> Result<(String, StreamStart), Status> {
    let from = match options.revision_option {
        Some(stream_options::RevisionOption::Start(())) => StreamStart::Start,
        Some(stream_options::RevisionOption::End(()) | stream_options::RevisionOption::Revision(u64::MAX)) => {
            StreamStart::End
        }
        Some(stream_options::RevisionOption::Revision(n)) => StreamStart::Revision(n),
        None => return Err(status::not_valid("None", "RevisionOptionOneofCase")),
    };
    Ok((stream_name(options.stream_identifier)?, from))
}

fn all_start(options: &AllOptions) -> Result<AllStart, Status> {
    Ok(match &options.all_option {
        Some(all_options::AllOption::Start(())) => AllStart::Start,
        Some(all_options::AllOption::End(())) => AllStart::End,
        Some(all_options::AllOption::Position(p)) if p.commit_position == u64::MAX => AllStart::End,
        Some(all_options::AllOption::Position(p)) => AllStart::Position(p.commit_position),
        None => return Err(status::not_valid("None", "AllOptionOneofCase")),
    })
}

/// A client's filter. To exclude events, clients send a regular expression that is a single negative look-ahead.
/// [`CompiledFilter`] does not support look-ahead, so the inner expression is compiled and its result is inverted.
struct Matcher {
    filter: CompiledFilter,
    excludes: bool,
}

impl Matcher {
    fn compile(options: filter_options::Filter) -> Result<Matcher, Status> {
        let of_stream = matches!(options, filter_options::Filter::StreamIdentifier(_));
        let (filter_options::Filter::StreamIdentifier(expression) | filter_options::Filter::EventType(expression)) =
            options;

        let excluded = excluded(&expression.regex);
        let excludes = excluded.is_some();
        let regex = excluded.unwrap_or(expression.regex);
        let filter = match (of_stream, regex.is_empty()) {
            (true, true) => Filter::StreamPrefix(expression.prefix),
            (true, false) => Filter::StreamRegex(regex),
            (false, true) => Filter::TypePrefix(expression.prefix),
            (false, false) => Filter::TypeRegex(regex),
        };

        match CompiledFilter::compile(&filter) {
            Ok(filter) => Ok(Matcher { filter, excludes }),
            Err(why) => Err(Status::invalid_argument(format!("cannot compile the filter: {why}"))),
        }
    }

    fn matches(&self, record: &Record) -> bool {
        self.filter.matches(&record.stream, &record.event_type) != self.excludes
    }

    /// Returns the filter if the simulator can apply it during the read. Inverted filters are applied afterwards.
    fn in_world(&self) -> Option<&CompiledFilter> {
        if self.excludes { None } else { Some(&self.filter) }
    }
}

/// If `regex` consists only of `^(?!…)`, returns an expression that matches the excluded text.
fn excluded(regex: &str) -> Option<String> {
    let inside = regex.strip_prefix("^(?!")?.strip_suffix(')')?;

    let mut depth = 0_i32;
    let mut escaped = false;
    for c in inside.chars() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        if depth < 0 {
            return None;
        }
    }
    if depth != 0 || escaped {
        return None;
    }

    Some(format!("^(?:{inside})"))
}

fn after_last(node: &Node, stream: &str) -> Result<u64, Status> {
    match node.world.with(|w| w.read_stream(node.n, false, stream, StreamStart::End, Direction::Backwards, 1)) {
        ReadOutcome::Found(page) => Ok(page.last + 1),
        ReadOutcome::NoStream => Ok(0),
        ReadOutcome::StreamDeleted => Err(status::stream_deleted(stream)),
        ReadOutcome::NotHandled(why) => Err(status::not_handled(&why)),
    }
}

fn end_of_log(node: &Node) -> Result<u64, Status> {
    match node.world.with(|w| w.read_all(node.n, false, AllStart::End, Direction::Forwards, None, 0, None)) {
        ReadOutcome::Found(page) => Ok(page.next),
        ReadOutcome::NotHandled(why) => Err(status::not_handled(&why)),
        ReadOutcome::NoStream | ReadOutcome::StreamDeleted => Err(status::handler_threw()),
    }
}

/// The messages of one page of a read.
struct Page {
    messages: Vec<ReadResp>,
    is_last: bool,
}

/// A read that produces its response in pages.
trait Pages: Sized + Send + 'static {
    /// Reads the next page.
    fn page(&mut self) -> Result<Page, Status>;
}

fn pages(mut source: impl Pages) -> Result<Responses, Status> {
    let first = source.page()?;
    let rest = stream::try_unfold((source, first.is_last), |(mut source, is_done)| async move {
        if is_done {
            return Ok::<_, Status>(None);
        }
        let page = source.page()?;
        Ok(Some((page.messages, (source, page.is_last))))
    });
    Ok(items(first.messages, rest))
}

/// Flattens the first page and the later pages into one stream of messages.
fn items(first: Vec<ReadResp>, rest: impl Stream<Item = Result<Vec<ReadResp>, Status>> + Send + 'static) -> Responses {
    let first = stream::iter(first.into_iter().map(Ok));
    let rest = rest.map_ok(|page| stream::iter(page.into_iter().map(Ok))).try_flatten();
    Box::pin(first.chain(rest))
}

/// Returns the server's error for a count of zero.
fn no_count(node: &Node, result: &str) -> Status {
    let more =
        if node.version.at_least(25, 0) { " >> maxCount should be positive. (Parameter 'maxCount')" } else { "" };
    Status::unknown(format!("Unexpected {result}: Error{more}"))
}

/// Pages of a stream.
struct StreamPages {
    node: Node,
    form: Form,
    requires_leader: bool,
    stream: String,
    from: StreamStart,
    direction: Direction,
    left: u64,
    compatibility: u32,
    first: bool,
}

impl Pages for StreamPages {
    fn page(&mut self) -> Result<Page, Status> {
        if self.left == 0 {
            return Err(no_count(&self.node, "ReadStreamResult"));
        }

        let want = self.left.min(PAGE);
        let limit = usize::try_from(want).unwrap_or(usize::MAX);
        let read = self
            .node
            .world
            .with(|w| w.read_stream(self.node.n, self.requires_leader, &self.stream, self.from, self.direction, limit));
        let page = match read {
            ReadOutcome::Found(page) => page,
            ReadOutcome::NoStream => {
                let missing = StreamNotFound { stream_identifier: Some(stream_identifier(&self.stream)) };
                return Ok(Page { messages: vec![response(Content::StreamNotFound(missing))], is_last: true });
            }
            ReadOutcome::StreamDeleted => return Err(status::stream_deleted(&self.stream)),
            ReadOutcome::NotHandled(why) => return Err(status::not_handled(&why)),
        };

        let mut messages = Vec::new();
        if self.first && self.compatibility >= 1 && self.direction == Direction::Forwards {
            // The server's first page covers the requested revisions, even if they have been truncated. If the whole
            // page is truncated, the server reports the first revision that still exists.
            let start = match self.from {
                StreamStart::Start => 0,
                StreamStart::Revision(n) => n,
                StreamStart::End => page.last + 1,
            };
            if start.saturating_add(want) <= page.first {
                messages.push(response(Content::FirstStreamPosition(page.first)));
            }
        }
        self.first = false;

        messages.extend(page.records.iter().map(|record| self.form.event(&self.node, record)));
        self.left -= page.records.len() as u64;
        let next = next_revision(&page, self.direction);
        if let Some(next) = next {
            self.from = StreamStart::Revision(next);
        }

        let is_last = self.left == 0 || next.is_none();
        if is_last && self.compatibility >= 1 {
            messages.push(response(Content::LastStreamPosition(page.last)));
        }
        Ok(Page { messages, is_last })
    }
}

/// Returns the revision at which the next page starts, or `None` if no event follows in this direction.
fn next_revision(page: &StreamPage, direction: Direction) -> Option<u64> {
    let last_read = page.records.last()?;
    match direction {
        Direction::Forwards if last_read.revision < page.last => Some(last_read.revision + 1),
        Direction::Backwards if last_read.revision > page.first => Some(last_read.revision - 1),
        Direction::Forwards | Direction::Backwards => None,
    }
}

/// Pages of `$all`.
struct AllPages {
    node: Node,
    form: Form,
    requires_leader: bool,
    from: AllStart,
    direction: Direction,
    filter: Option<Matcher>,
    left: u64,
}

impl Pages for AllPages {
    fn page(&mut self) -> Result<Page, Status> {
        if self.left == 0 {
            let result = if self.filter.is_some() { "FilteredReadAllResult" } else { "ReadAllResult" };
            return Err(no_count(&self.node, result));
        }

        let want = usize::try_from(self.left.min(PAGE)).unwrap_or(usize::MAX);
        let filter = self.filter.as_ref().and_then(Matcher::in_world);
        let read = self.node.world.with(|w| {
            w.read_all(self.node.n, self.requires_leader, self.from, self.direction, filter, want, Some(SEARCH))
        });
        let page = match read {
            ReadOutcome::Found(page) => page,
            ReadOutcome::NotHandled(why) => return Err(status::not_handled(&why)),
            ReadOutcome::NoStream | ReadOutcome::StreamDeleted => return Err(status::handler_threw()),
        };

        let matching = page.records.iter().filter(|record| self.filter.as_ref().is_none_or(|f| f.matches(record)));
        let messages: Vec<_> = matching.map(|record| self.form.event(&self.node, record)).collect();
        self.left -= messages.len() as u64;
        self.from = AllStart::Position(page.next);
        Ok(Page { messages, is_last: page.end || self.left == 0 })
    }
}

/// The source of a subscription and the position in it.
enum Source {
    Stream(StreamSource),
    All(AllSource),
}

struct StreamSource {
    name: String,
    /// The revision of the next event.
    next: u64,
}

impl StreamSource {
    fn new(node: &Node, name: String, from: StreamStart) -> Result<StreamSource, Status> {
        let next = match from {
            StreamStart::Start => 0,
            StreamStart::Revision(n) => n.saturating_add(1),
            StreamStart::End => after_last(node, &name)?,
        };
        Ok(StreamSource { name, next })
    }

    /// Moves past a page, and returns its messages.
    fn consume(&mut self, page: &StreamPage, event: impl Fn(&Record) -> ReadResp) -> ReadStep {
        // A node that has truncated its log may return events that were already sent, so skip those.
        let messages = page.records.iter().filter(|record| record.revision >= self.next).map(event).collect();

        let Some(last_read) = page.records.last() else { return ReadStep::End { messages, exists: true } };
        self.next = self.next.max(last_read.revision + 1);

        let is_full = page.records.len() == PAGE as usize;
        if is_full && last_read.revision < page.last {
            ReadStep::More(messages)
        } else {
            ReadStep::End { messages, exists: true }
        }
    }
}

struct AllSource {
    /// The position of the next read.
    next: u64,
    /// The client's starting position (exclusive).
    after: Option<u64>,
    filter: Option<Window>,
}

impl AllSource {
    fn new(node: &Node, from: AllStart, filter: Option<Window>) -> Result<AllSource, Status> {
        Ok(match from {
            AllStart::Start => AllSource { next: 0, after: None, filter },
            AllStart::Position(position) => AllSource { next: position, after: Some(position), filter },
            AllStart::End => AllSource { next: end_of_log(node)?, after: None, filter },
        })
    }

    /// Moves past a page, and returns its messages.
    fn consume(&mut self, page: &AllPage, live: bool, event: impl Fn(&Record) -> ReadResp) -> ReadStep {
        let start = self.next;
        self.next = page.next.max(start);

        let is_new =
            |record: &Record| record.position >= start && self.after.is_none_or(|after| record.position > after);
        let records: Vec<_> = page.records.iter().filter(|record| is_new(record)).collect();
        let messages = match &mut self.filter {
            None => records.into_iter().map(event).collect(),
            Some(window) => window.messages(&records, start, live, event),
        };

        if page.end { ReadStep::End { messages, exists: true } } else { ReadStep::More(messages) }
    }
}

/// A filter with its checkpoint interval.
struct Window {
    filter: Matcher,
    /// The number of records between a subscription's checkpoints.
    interval: u64,
    considered: u64,
}

/// A catch-up subscription. It ends only with an error or a closed connection.
struct Subscription {
    node: Node,
    form: Form,
    /// Whether the node must be the leader. Once the subscription is live, the node's role no longer matters.
    requires_leader: bool,
    source: Source,
    live: bool,
    /// The generation of the process that serves the subscription.
    generation: u64,
    /// The world's version at the last read.
    seen: u64,
    /// The process was frozen since the last event.
    was_frozen: bool,
}

/// The result of reading one page.
enum ReadStep {
    /// Messages to send; there may be more.
    More(Vec<ReadResp>),
    /// The messages up to the current end of the log. `exists` is false if there is no such stream.
    End { messages: Vec<ReadResp>, exists: bool },
}

impl Subscription {
    fn open(
        node: &Node,
        form: Form,
        requires_leader: bool,
        source: Source,
        from_end: bool,
    ) -> Result<Responses, Status> {
        let mut subscription = Subscription {
            node: node.clone(),
            form,
            requires_leader: requires_leader && !from_end,
            source,
            live: false,
            generation: node.generation(),
            seen: 0,
            was_frozen: false,
        };
        let confirmation = response(Content::Confirmation(SubscriptionConfirmation {
            subscription_id: subscription_id().to_string(),
        }));

        let mut first = match subscription.advance() {
            Ok(messages) => messages,
            // Up to 23.10, the server confirms a subscription only after reading the first page. Later versions confirm
            // it before reading.
            Err(error) if subscription.node.version.at_least(24, 10) => {
                return Ok(Box::pin(stream::iter([Ok(confirmation), Err(error)])));
            }
            Err(error) => return Err(error),
        };
        first.insert(0, confirmation);

        let rest = stream::try_unfold(subscription, |mut subscription| async move {
            let messages = subscription.next().await?;
            Ok::<_, Status>(Some((messages, subscription)))
        });
        Ok(items(first, rest))
    }

    /// Waits for messages.
    async fn next(&mut self) -> Result<Vec<ReadResp>, Status> {
        loop {
            let (reachability, generation) =
                self.node.world.with(|w| (w.reachability(self.node.n), w.process_generation(self.node.n)));
            if generation != self.generation || reachability == Reachability::Refused {
                // The process has exited, so the connection is about to be reset.
                return std::future::pending().await;
            }

            if reachability == Reachability::Silent {
                self.was_frozen = true;
                self.seen = self.node.world.with(|w| w.version());
            } else {
                let messages = self.advance()?;
                if !messages.is_empty() {
                    if self.was_frozen && self.live && !self.node.version.at_least(24, 10) {
                        return Err(status::timed_out(
                            "Consumer too slow to handle event while live. Client resubscription required.",
                        ));
                    }
                    self.was_frozen = false;
                    return Ok(messages);
                }
            }

            self.node.world.changed(self.seen).await;
        }
    }

    /// Reads until there are messages to send or the end of the log is reached.
    fn advance(&mut self) -> Result<Vec<ReadResp>, Status> {
        loop {
            match self.read_page()? {
                ReadStep::More(messages) if messages.is_empty() => {}
                ReadStep::More(messages) => return Ok(messages),
                ReadStep::End { mut messages, exists } => {
                    if !self.live && (exists || self.node.version.at_least(24, 10)) {
                        self.live = true;
                        self.requires_leader = false;
                        if self.node.version.at_least(23, 10) {
                            messages.push(response(Content::CaughtUp(CaughtUp {})));
                        }
                    }
                    return Ok(messages);
                }
            }
        }
    }

    /// Handles a node that cannot serve reads: a live subscription waits, and one that is catching up fails.
    fn paused(&self, why: &NotHandled) -> Result<ReadStep, Status> {
        if self.live {
            Ok(ReadStep::End { messages: Vec::new(), exists: false })
        } else {
            Err(status::not_handled(why))
        }
    }

    /// Reads one page and records the world's version.
    fn read_page(&mut self) -> Result<ReadStep, Status> {
        let node = &self.node;
        let limit = PAGE as usize;
        let event = |record: &Record| self.form.event(node, record);

        match &mut self.source {
            Source::Stream(source) => {
                let from = StreamStart::Revision(source.next);
                let (read, version) = node.world.with(|w| {
                    let read =
                        w.read_stream(node.n, self.requires_leader, &source.name, from, Direction::Forwards, limit);
                    (read, w.version())
                });
                self.seen = version;

                match read {
                    ReadOutcome::Found(page) => Ok(source.consume(&page, event)),
                    ReadOutcome::NoStream => Ok(ReadStep::End { messages: Vec::new(), exists: false }),
                    ReadOutcome::StreamDeleted => Err(status::stream_deleted(&source.name)),
                    ReadOutcome::NotHandled(why) => self.paused(&why),
                }
            }
            Source::All(source) => {
                let from = AllStart::Position(source.next);
                let (read, version) = node.world.with(|w| {
                    let read = w.read_all(node.n, self.requires_leader, from, Direction::Forwards, None, limit, None);
                    (read, w.version())
                });
                self.seen = version;

                match read {
                    ReadOutcome::Found(page) => Ok(source.consume(&page, self.live, event)),
                    ReadOutcome::NotHandled(why) => self.paused(&why),
                    ReadOutcome::NoStream | ReadOutcome::StreamDeleted => Err(status::handler_threw()),
                }
            }
        }
    }
}

impl Window {
    /// Compiles a client's filter. Returns `None` if it has none.
    fn compile(option: FilterOption) -> Result<Option<Window>, Status> {
        let FilterOption::Filter(options) = option else { return Ok(None) };
        let FilterOptions { filter, window, checkpoint_interval_multiplier } = options;

        let filter = filter.ok_or_else(|| status::not_valid("None", "FilterOneofCase"))?;
        let filter = Matcher::compile(filter)?;
        let size = match window {
            Some(filter_options::Window::Max(n)) => u64::from(n),
            Some(filter_options::Window::Count(())) => PAGE,
            None => return Err(status::not_valid("None", "WindowOneofCase")),
        };
        Ok(Some(Window { filter, interval: size * u64::from(checkpoint_interval_multiplier), considered: 0 }))
    }

    /// Returns the matching events and any checkpoints that are due. During catch-up, the server works in whole pages:
    /// a checkpoint is at the page's last match, or at the start of the page if nothing matched. Once the subscription
    /// is live, a checkpoint is at the current record.
    fn messages(
        &mut self,
        records: &[&Record],
        start: u64,
        live: bool,
        event: impl Fn(&Record) -> ReadResp,
    ) -> Vec<ReadResp> {
        let mut messages = Vec::new();
        let mut last_match = start;
        for record in records {
            self.considered += 1;
            if self.filter.matches(record) {
                messages.push(event(record));
                last_match = record.position;
            }
            if live && self.considered >= self.interval {
                self.considered = 0;
                messages.push(checkpoint(record.position));
            }
        }
        if !live && self.considered >= self.interval {
            self.considered = 0;
            messages.push(checkpoint(last_match));
        }
        messages
    }
}

fn checkpoint(position: u64) -> ReadResp {
    response(Content::Checkpoint(Checkpoint { commit_position: position, prepare_position: position }))
}

/// Generates the id for a subscription confirmation. The id is never used again.
#[expect(clippy::disallowed_methods, reason = "an id that only the connection sees; nothing is appended under it")]
fn subscription_id() -> Uuid {
    Uuid::new_v4()
}

#[cfg(test)]
mod tests {
    use super::excluded;

    #[test]
    fn only_a_lone_negative_lookahead_is_an_exclusion() {
        for (regex, inside) in [
            (r"^(?!(\$.+$|Config\d+$))", Some(r"^(?:(\$.+$|Config\d+$))")),
            (r"^(?!a\)b)", Some(r"^(?:a\)b)")),
            (r"^(?!a)(b)", None),
            (r"^(?!a).*", None),
            (r"^a", None),
        ] {
            assert_eq!(excluded(regex).as_deref(), inside, "{regex}");
        }
    }
}

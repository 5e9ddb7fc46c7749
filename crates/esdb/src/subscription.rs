//! A subscription to `$all` or to a stream that reconnects indefinitely.
//!
//! The `eventstore` crate's subscription cannot be cancelled and resumed, spins forever when the server ends it with
//! OK, stays on a dead node, and does not detect a network partition. Each attempt therefore gets its own thread,
//! runtime and client, and sends events into a channel from an explicit position. A supervisor forwards them, enforces
//! an idle timeout, and starts the next attempt after the last forwarded position.

use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use eventstore::{
    Client, ClientSettings, Credentials, StreamPosition, SubscribeToAllOptions, SubscribeToStreamOptions, Subscription,
    SubscriptionEvent, SubscriptionFilter,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tracing::field::{Field, Visit};
use tracing::{Dispatch, Event, Level, Metadata};

use super::error::Effect;
use super::events::to_stored_event;
use super::renewable_client::{RenewableClient, backoff};
use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::ports::{Feed, Position, StartFrom, StoredEvent};

/// The idle time after which the subscription reconnects. On a node that has lost leadership, a subscription can stay
/// open and receive nothing. Reconnecting to the leader is the only way to be sure that no events were missed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for the server to confirm a subscription, including leader elections while connecting.
const CONFIRMATION: Duration = Duration::from_secs(10);
/// The delay before following a redirect to the leader. During an election, nodes name the old leader for seconds.
const REDIRECT_DELAY: Duration = Duration::from_millis(100);
/// An attempt that lasts this long resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);
/// The channel capacity. It is large enough to avoid stalls, and limits the buffered events to 64 MiB. Further events
/// wait on the server.
const QUEUE: usize = 64;
/// The number of events that the server scans between checkpoints. A reconnect scans up to this many again, which
/// takes milliseconds.
const WINDOW: u32 = 500;
const DENIAL_LOG_INTERVAL: Duration = Duration::from_mins(1);

/// What a subscription delivers, and where its next attempt starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Log { from: StartFrom, prefixes: Vec<String> },
    Stream { stream: StreamName, from: Revision },
}

/// A message from one subscription attempt.
enum Item {
    Confirmed,
    Event(Box<StoredEvent>),
    /// The server has scanned the log up to this position.
    Checkpoint(Position),
    CaughtUp,
    Ended(String),
}

/// Limits the warnings about denials, for all subscriptions of one client. Each of them retries within seconds.
#[derive(Default)]
pub(super) struct Denials {
    logged_at: Mutex<Option<Instant>>,
}

impl Denials {
    fn log(&self, text: &str) {
        let mut logged_at = self.logged_at.lock().unwrap_or_else(PoisonError::into_inner);
        if logged_at.is_some_and(|at| at.elapsed() < DENIAL_LOG_INTERVAL) {
            return;
        }

        *logged_at = Some(Instant::now());
        tracing::warn!(text, "the event store denied a subscription, so new requests wait; run `esdb-rollout doctor`");
    }
}

/// Starts a subscription; it ends when the receiver is dropped.
pub(super) fn start(
    clients: Arc<RenewableClient>,
    credentials: Option<Credentials>,
    source: Source,
) -> mpsc::Receiver<Feed> {
    let (out, feed) = mpsc::channel(QUEUE);
    tokio::spawn(async move { supervise(&clients, credentials, source, &out).await });
    feed
}

async fn supervise(
    clients: &RenewableClient,
    credentials: Option<Credentials>,
    mut source: Source,
    out: &mpsc::Sender<Feed>,
) {
    let mut failures = 0;
    let mut known = clients.connected_settings().await;
    loop {
        let started = Instant::now();
        let why = attempt(clients, known.take(), credentials.clone(), &mut source, out).await;
        if out.is_closed() {
            return;
        }

        failures = if started.elapsed() >= BACKOFF_RESET_AFTER { 0 } else { failures + 1 };
        tracing::debug!(why, failures, "reconnecting the subscription");
        if out.send(Feed::Reconnecting(why)).await.is_err() {
            return;
        }

        tokio::select! {
            () = out.closed() => return,
            () = sleep(backoff(failures)) => {}
        }
    }
}

/// Runs one attempt, forwarding its items and advancing `source`. Returns the reason why it ended. Without `known`
/// settings, it finds the leader first.
async fn attempt(
    clients: &RenewableClient,
    known: Option<ClientSettings>,
    credentials: Option<Credentials>,
    source: &mut Source,
    out: &mpsc::Sender<Feed>,
) -> String {
    let mut retirements = clients.retirements();
    let (sender, mut items) = mpsc::channel(QUEUE);
    let request = Request { source: source.clone(), credentials };
    let settings = match known {
        Some(settings) => settings,
        None => match tokio::try_join!(clients.seeds().settings(), clients.seeds().check_redirect()) {
            Ok((settings, ())) => settings,
            Err(fault) => return fault.verdict().text,
        },
    };

    let denials = clients.denials();
    let pump = std::thread::Builder::new().name("esdb-subscription".to_owned());
    if let Err(error) = pump.spawn(move || run_pump(settings, request, &denials, sender)) {
        return format!("cannot start the subscription's thread: {error}");
    }

    let mut time_limit = CONFIRMATION;
    loop {
        let item = tokio::select! {
            () = out.closed() => return "the receiver was dropped".to_owned(),
            _ = retirements.changed() => return "the event store client was replaced".to_owned(),
            item = timeout(time_limit, items.recv()) => item,
        };
        let item = match item {
            Ok(Some(item)) => item,
            Ok(None) => return "the subscription's thread ended".to_owned(),
            Err(_) => return format!("no message for {} s", time_limit.as_secs()),
        };
        time_limit = IDLE_TIMEOUT;

        let to_forward = match (item, &mut *source) {
            (Item::Ended(why), _) => return why,
            (Item::Confirmed, _) | (Item::Checkpoint(_), Source::Stream { .. }) => None,
            (Item::CaughtUp, _) => Some(Feed::CaughtUp),
            (Item::Checkpoint(position), Source::Log { from, .. }) => {
                let is_new = advance(from, position);
                is_new.then_some(Feed::Looked(position))
            }
            (Item::Event(event), Source::Log { from, .. }) => {
                let Some(position) = event.position else {
                    return format!("event {} of {} has no position", event.revision, event.stream);
                };
                let is_new = advance(from, position);
                is_new.then_some(Feed::Event(*event))
            }
            (Item::Event(event), Source::Stream { from, .. }) => {
                *from = event.revision.next();
                Some(Feed::Event(*event))
            }
        };
        if let Some(feed) = to_forward
            && out.send(feed).await.is_err()
        {
            return "the receiver was dropped".to_owned();
        }
    }
}

/// Advances the resume position, and returns whether it moved.
fn advance(from: &mut StartFrom, to: Position) -> bool {
    let forwards = match *from {
        StartFrom::Beginning => true,
        StartFrom::After(at) => to > at,
    };
    if forwards {
        *from = StartFrom::After(to);
    }
    forwards
}

/// The request of one attempt.
struct Request {
    source: Source,
    credentials: Option<Credentials>,
}

impl Request {
    async fn send(self, client: &Client) -> Subscription {
        match self.source {
            Source::Log { from, prefixes } => {
                client.subscribe_to_all(&log_options(from, &prefixes, self.credentials)).await
            }
            Source::Stream { stream, from } => {
                client.subscribe_to_stream(stream.0, &stream_options(from, self.credentials)).await
            }
        }
    }
}

fn stream_options(from: Revision, credentials: Option<Credentials>) -> SubscribeToStreamOptions {
    // The server starts after the given revision.
    let position = from.0.checked_sub(1).map_or(StreamPosition::Start, StreamPosition::Position);
    let options = SubscribeToStreamOptions::default().start_from(position);
    match credentials {
        Some(credentials) => options.authenticated(credentials),
        None => options,
    }
}

fn log_options(from: StartFrom, prefixes: &[String], credentials: Option<Credentials>) -> SubscribeToAllOptions {
    let position = match from {
        StartFrom::Beginning => StreamPosition::Start,
        StartFrom::After(p) => StreamPosition::Position(eventstore::Position { commit: p.commit, prepare: p.prepare }),
    };
    let mut options = SubscribeToAllOptions::default().position(position);
    if !prefixes.is_empty() {
        let filter = SubscriptionFilter::on_stream_name().max(WINDOW);
        options = options.filter(prefixes.iter().fold(filter, SubscriptionFilter::add_prefix));
    }
    match credentials {
        Some(credentials) => options.authenticated(credentials),
        None => options,
    }
}

/// The body of one attempt's thread.
fn run_pump(settings: ClientSettings, request: Request, denials: &Denials, sender: mpsc::Sender<Item>) {
    let ended = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Err(error) => format!("cannot start the subscription's runtime: {error}"),
        Ok(runtime) => {
            let guard = Dispatch::new(SpinGuard { inner: tracing::dispatcher::get_default(Clone::clone) });
            let pumped = catch_unwind(AssertUnwindSafe(|| {
                tracing::dispatcher::with_default(&guard, || {
                    runtime.block_on(pump(settings, request, denials, &sender))
                })
            }));
            runtime.shutdown_background();
            pumped.unwrap_or_else(|payload| why_unwound(payload.as_ref()))
        }
    };

    if sender.blocking_send(Item::Ended(ended)).is_err() {
        tracing::trace!("the subscription attempt was abandoned before it ended");
    }
}

async fn pump(settings: ClientSettings, request: Request, denials: &Denials, sender: &mpsc::Sender<Item>) -> String {
    let client = match Client::with_runtime_handle(tokio::runtime::Handle::current(), settings) {
        Ok(client) => client,
        Err(error) => return error.to_string(),
    };

    // The client's own retry options are not used, because they stay on a dead node or give up after a second.
    let mut subscription = request.send(&client).await;
    loop {
        SPINS.set(0);
        // `next_subscription_event` is not cancel-safe, but it is cancelled only when the attempt ends.
        let next = tokio::select! {
            () = sender.closed() => return "the receiver was dropped".to_owned(),
            next = subscription.next_subscription_event() => next,
        };

        let item = match next {
            // A single configured address may lead to a follower. On the next poll the client moves to the leader that
            // the follower named. The attempt's timeout limits these redirects.
            Err(eventstore::Error::NotLeaderException(leader)) => {
                tracing::debug!(leader = %format!("{}:{}", leader.host, leader.port), "redirecting the subscription to the leader");
                sleep(REDIRECT_DELAY).await;
                continue;
            }
            Err(error) => {
                let verdict = super::error::Fault::Client(error).verdict();
                if verdict.effect == Effect::Denied {
                    denials.log(&verdict.text);
                }
                return verdict.text;
            }
            Ok(SubscriptionEvent::Confirmed(_)) => Item::Confirmed,
            Ok(SubscriptionEvent::EventAppeared(event)) => match to_stored_event(event) {
                Some(event) => Item::Event(Box::new(event)),
                None => continue,
            },
            Ok(SubscriptionEvent::Checkpoint(p)) => Item::Checkpoint(Position { commit: p.commit, prepare: p.prepare }),
            Ok(SubscriptionEvent::CaughtUp) => Item::CaughtUp,
            Ok(
                SubscriptionEvent::FellBehind
                | SubscriptionEvent::FirstStreamPosition(_)
                | SubscriptionEvent::LastStreamPosition(_)
                | SubscriptionEvent::LastAllPosition(_),
            ) => continue,
        };

        if sender.send(item).await.is_err() {
            return "the receiver was dropped".to_owned();
        }
    }
}

thread_local! {
    /// The number of "unknown subscription message" warnings since the last item.
    static SPINS: Cell<u32> = const { Cell::new(0) };
}

/// This many consecutive warnings indicate an endless loop. A message that really is unknown causes only one warning.
const SPIN: u32 = 64;

/// The panic payload that unwinds a spinning thread.
struct StreamEnded;

fn why_unwound(payload: &(dyn Any + Send)) -> String {
    if payload.is::<StreamEnded>() {
        "the server ended the subscription".to_owned()
    } else {
        "the client library panicked in the subscription".to_owned()
    }
}

/// A tracing subscriber that breaks the `eventstore` crate's endless loop. It is installed only on an attempt's thread.
///
/// When the server ends a subscription with OK, that crate loops without yielding. No timeout can fire, and the thread
/// cannot be killed. However, the loop logs a warning on each iteration, so this subscriber runs inside the loop and
/// can unwind the thread. All other events are forwarded to the previous subscriber.
struct SpinGuard {
    inner: Dispatch,
}

impl SpinGuard {
    fn is_client_warning(metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN && metadata.target() == "eventstore::commands"
    }

    fn is_spin_warning(event: &Event<'_>) -> bool {
        if !Self::is_client_warning(event.metadata()) {
            return false;
        }
        let mut warning = SpinWarning(false);
        event.record(&mut warning);
        warning.0
    }
}

struct SpinWarning(bool);

impl Visit for SpinWarning {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        if field.name() == "message" && format!("{value:?}").contains("unknown subscription message") {
            self.0 = true;
        }
    }
}

impl tracing::Subscriber for SpinGuard {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> tracing::subscriber::Interest {
        if Self::is_client_warning(metadata) {
            tracing::subscriber::Interest::always()
        } else {
            tracing::subscriber::Interest::sometimes()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        Self::is_client_warning(metadata) || (metadata.is_event() && self.inner.enabled(metadata))
    }

    fn max_level_hint(&self) -> Option<tracing::level_filters::LevelFilter> {
        Some(tracing::level_filters::LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        if Self::is_spin_warning(event) {
            SPINS.set(SPINS.get() + 1);
            if SPINS.get() >= SPIN {
                resume_unwind(Box::new(StreamEnded));
            }
            return;
        }

        if self.inner.enabled(event.metadata()) {
            self.inner.event(event);
        }
    }

    // Spans are not forwarded, because no application code runs on this thread.
    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }

    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
    fn enter(&self, _: &tracing::span::Id) {}
    fn exit(&self, _: &tracing::span::Id) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resume_position_only_advances() {
        let at = |n| Position { commit: n, prepare: n };
        let mut from = StartFrom::Beginning;
        assert!(advance(&mut from, at(0)));
        assert!(!advance(&mut from, at(0)), "a duplicate event is forwarded once");
        assert!(advance(&mut from, at(5)));
        assert!(!advance(&mut from, at(4)));
        assert_eq!(from, StartFrom::After(at(5)));
    }
}

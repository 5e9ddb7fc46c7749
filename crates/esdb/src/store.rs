//! Implements [`EventLog`] with the `eventstore` crate, adding timeouts and retries.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use eventstore::{AppendToStreamOptions, Client, EventData, ExpectedRevision, ReadAllOptions, StreamPosition};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared, select_ok};
use serde_json::Value;
use tokio::sync::{OnceCell, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use uuid::Uuid;

use super::config::ClientConfigError;
use super::connection::{StoreConfig, Target};
use super::error::{Effect, Failed, Fault};
use super::events::{drain, read_stream, stream_options, to_crate, to_event_data};
use super::node_reads::NodeReader;
use super::renewable_client::{Generation, RenewableClient};
use super::seeds::Seeds;
use super::subscription::Source;
use super::{diagnosis, subscription, users};
use esdb_rollout_core::codec::add_origin;
use esdb_rollout_core::domain::cluster::View;
use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::domain::origin::Origin;
use esdb_rollout_core::ports::{
    AppendError, Appended, ClusterAdmin, EventLog, Expected, Feed, LocalRead, NewEvent, NodeError, Position, ReadError,
    StartFrom, StoreProbe, StoredEvent, counts_as_absent,
};

/// The timeout for one call, including retries. It outlasts an election (0.2 to 2.6 s) or a reconnect (0.1 to 1 s), and
/// is short compared with the time in which a worker must detect an outage.
const CALL_BUDGET: Duration = Duration::from_secs(5);
/// The part of that timeout that is left after the first connection, however long that took. It allows for a redirect.
const AFTER_FIRST_CONNECTION: Duration = Duration::from_secs(4);
/// The timeout for one attempt on an open connection. Even a server without quorum responds after 2.2 s, so a
/// server that exceeds this timeout is presumed dead.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2500);
/// A retry starts only if at least this much time is left. An attempt that is cut short has an unknown outcome, and
/// hides the server's previous error.
const SHORTEST_TRY: Duration = Duration::from_millis(500);
/// The delay between attempts with the same client, about half of the fastest election.
const RETRY_DELAY: Duration = Duration::from_millis(150);
/// The number of "no leader" or "not ready" responses after which the client is replaced. The `eventstore` crate
/// otherwise stays on an isolated node, or loops between stale redirects.
const ATTEMPTS_PER_CLIENT: u32 = 5;
/// The number of attempts for a denied call. A starting node denies users that it cannot look up yet. Such denials
/// either stop within half a second, or last so long that the caller must handle the wait.
const DENIED_TRIES: u32 = 4;
/// How long a denial of `$all` is returned without a call, because each denial is a warning in the server's log.
const LOG_DENIAL_KEPT: Duration = Duration::from_mins(10);
/// The number of events per page of [`EventLog::read_back`]: typically 0.5 MB, which fits well within one attempt.
const PAGE: usize = 500;
/// A page ends early after this many bytes, or after `PAGE_TIME`, because events can be megabytes each.
const PAGE_BYTES: usize = 8 << 20;
const PAGE_TIME: Duration = Duration::from_millis(1000);

/// The time limit for learning from `/info` whether the event store has users.
const INFO_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a caller waits for that once it has failed, so that a route which hangs holds up no command.
const INFO_RETRY_WAIT: Duration = Duration::from_millis(250);

/// The event store, backed by EventStoreDB.
///
/// Reads and appends require the leader. Failed appends are retried with identical content until the call times out.
/// Dead clients are replaced, and a panic or hang in the client library does not reach the caller.
#[derive(Clone)]
pub struct EventStoreLog {
    calls: Arc<LeaderCalls>,
    origin: Option<Arc<Origin>>,
}

impl EventStoreLog {
    /// Validates the configuration without connecting.
    ///
    /// # Errors
    /// Fails if the connection string, the CA file or the system certificates are unusable.
    pub fn new(config: StoreConfig) -> Result<Self, ClientConfigError> {
        let target = Target::of(&config)?;
        let seeds = Arc::new(Seeds::new(target.clone())?);
        let node_reader = NodeReader::new(seeds.clone());
        Ok(Self {
            calls: Arc::new(LeaderCalls {
                clients: Arc::new(RenewableClient::new(seeds)),
                node_reader,
                target,
                diagnosis: Mutex::default(),
                has_users: OnceCell::new(),
                has_info_failed: AtomicBool::new(false),
                log_denial: Mutex::default(),
            }),
            origin: None,
        })
    }

    /// Records `origin` from now on, with this client's login.
    #[must_use]
    pub fn with_origin(self, origin: Origin) -> Self {
        let login = self.calls.target.credentials.as_ref().map(|credentials| credentials.user.clone());
        Self { origin: Some(Arc::new(Origin { login, ..origin })), ..self }
    }

    /// Reads a user's account. Requires admin credentials. `None` if the event store does not reveal it.
    pub async fn account(&self, name: &str) -> Option<users::Account> {
        users::account(self.calls.clients.seeds().nodes(), &self.calls.target.hosts, name).await
    }

    /// The present time according to the first host that responds.
    pub async fn node_time(&self) -> Option<jiff::Timestamp> {
        let nodes = self.calls.clients.seeds().nodes();
        if let Err(error) = select_ok(self.calls.target.hosts.iter().map(|host| nodes.live(host))).await {
            tracing::debug!(%error, "no host of the event store reports its health");
        }
        nodes.node_time()
    }

    /// False only if the server is known to be too old for stream policies.
    pub async fn supports_policies(&self) -> bool {
        users::supports_policies(self.calls.clients.seeds().nodes(), &self.calls.target.hosts).await
    }

    /// Whether the user name or password is wrong. Reads and appends report that like a missing permission.
    pub async fn rejects_credentials(&self) -> bool {
        users::rejects_credentials(self.calls.clients.seeds().nodes(), &self.calls.target.hosts).await
    }
}

/// How the wait for a connection ended.
enum ConnectionWait {
    Connected(Arc<Generation>),
    Failed(Fault),
    /// Too little time is left for another attempt.
    OutOfTime,
}

/// Makes calls to the leader, retrying each until its deadline.
struct LeaderCalls {
    target: Target,
    clients: Arc<RenewableClient>,
    node_reader: NodeReader,
    diagnosis: Mutex<Option<WeakShared<Diagnosis>>>,
    has_users: OnceCell<bool>,
    has_info_failed: AtomicBool,
    /// The last denial of `$all`, and its time.
    log_denial: Mutex<Option<(Instant, ReadError)>>,
}

/// Describes a TLS or credentials problem, if there is one.
type Diagnosis = BoxFuture<'static, Option<String>>;

/// The result of a call that failed on its last attempt.
struct CallFailure {
    verdict: Failed,
    /// The error of an attempt that may have taken effect, if there was one.
    unknown: Option<String>,
}

impl LeaderCalls {
    fn credentials(&self) -> Option<eventstore::Credentials> {
        self.target.credentials.as_ref().map(to_crate)
    }

    /// Stores the first host's answer, unless there is one already.
    async fn ask_for_users(self: Arc<Self>) {
        let nodes = self.clients.seeds().nodes();
        let ask = || async {
            let (has_users, _) = select_ok(self.target.hosts.iter().map(|host| nodes.has_users(host))).await?;
            Ok::<_, NodeError>(has_users)
        };
        if let Err(error) = self.has_users.get_or_try_init(ask).await {
            tracing::debug!(%error, "cannot check whether the event store has users");
        }
    }

    /// Retries until an attempt succeeds or is refused, or `deadline` is too close for another.
    async fn with_retries<T, F, Fut>(&self, mut deadline: Instant, call: F) -> Result<T, CallFailure>
    where
        F: Fn(Client) -> Fut,
        Fut: Future<Output = eventstore::Result<T>> + Send + 'static,
        T: Send + 'static,
    {
        let mut unknown = None;
        let mut waits = 0;
        let mut denials = 0;
        let mut last_failure = None;
        let mut diagnosis = None;

        loop {
            let (generation, result) = match self.wait_for_connection(&mut deadline).await {
                ConnectionWait::Connected(generation) => {
                    (Some(generation.number), attempt(&generation, deadline, &call).await)
                }
                ConnectionWait::Failed(fault @ Fault::NoClient(_)) => {
                    return Err(CallFailure { verdict: fault.verdict(), unknown });
                }
                ConnectionWait::Failed(fault) => (None, Err(fault.verdict())),
                ConnectionWait::OutOfTime => return Err(with_diagnosis(out_of_time(last_failure, unknown), diagnosis)),
            };
            let mut verdict = match result {
                Ok(value) => {
                    self.clients.note_success();
                    return Ok(value);
                }
                Err(verdict) => verdict,
            };

            tracing::debug!(outcome = ?verdict.effect, renew = verdict.renew, text = %verdict.text, "event store call failed");
            match verdict.effect {
                Effect::Unknown => unknown = Some(verdict.text.clone()),
                Effect::NotDone => waits += 1,
                Effect::Denied => denials += 1,
                Effect::Conflict | Effect::Refused => return Err(CallFailure { verdict, unknown }),
            }
            if denials >= DENIED_TRIES {
                if let Some(problem) = diagnosis::of(self.clients.seeds().nodes(), &self.target.hosts).await {
                    verdict.text = problem;
                }
                return Err(CallFailure { verdict, unknown });
            }

            if waits >= ATTEMPTS_PER_CLIENT {
                verdict.renew = true;
            }
            if verdict.renew {
                waits = 0;
                if diagnosis.is_none() {
                    diagnosis = Some(self.diagnose());
                }
                if let Some(generation) = generation {
                    self.clients.retire(generation, &verdict.text).await;
                }
            }

            last_failure = Some(verdict);
            let next = Instant::now() + RETRY_DELAY;
            if next >= deadline - SHORTEST_TRY {
                return Err(with_diagnosis(out_of_time(last_failure, unknown), diagnosis));
            }
            sleep_until(next).await;
        }
    }

    /// Waits for a connection while an attempt could still follow. A command does not repeat its first call, so the first
    /// connection is limited only by its own timeouts, and may postpone the `deadline`.
    async fn wait_for_connection(&self, deadline: &mut Instant) -> ConnectionWait {
        let is_reconnection = *self.clients.retirements().borrow() > 0;
        if is_reconnection {
            return match timeout_at(*deadline - SHORTEST_TRY, self.clients.current()).await {
                Ok(Ok(generation)) => ConnectionWait::Connected(generation),
                Ok(Err(fault)) => ConnectionWait::Failed(fault),
                Err(_) => ConnectionWait::OutOfTime,
            };
        }

        match self.clients.current().await {
            Ok(generation) => {
                *deadline = (generation.connected_at + AFTER_FIRST_CONNECTION).max(*deadline);
                ConnectionWait::Connected(generation)
            }
            Err(fault) => ConnectionWait::Failed(fault),
        }
    }

    /// Diagnoses the connection in the background, so that it delays no attempt. Calls that fail together share one
    /// diagnosis, because it opens several connections to each node.
    fn diagnose(&self) -> Shared<Diagnosis> {
        let mut latest = self.diagnosis.lock().unwrap_or_else(PoisonError::into_inner);
        let is_running = |diagnosis: &Shared<Diagnosis>| diagnosis.clone().now_or_never().is_none();
        let diagnosis = match latest.as_ref().and_then(WeakShared::upgrade).filter(is_running) {
            Some(running) => running,
            None => self.start_diagnosis(),
        };
        *latest = diagnosis.downgrade();
        diagnosis
    }

    fn start_diagnosis(&self) -> Shared<Diagnosis> {
        let clients = self.clients.clone();
        let mut task = JoinSet::new();
        task.spawn(async move { diagnosis::of_connection(clients.seeds()).await });

        let diagnosis = async move {
            match task.join_next().await {
                Some(Ok(problem)) => problem,
                Some(Err(_)) | None => None,
            }
        };
        diagnosis.boxed().shared()
    }

    /// Appends the configured hosts to an error message, because the client library omits them.
    fn with_hosts(&self, found: &str) -> String {
        let hosts: Vec<String> = self.target.hosts.iter().map(ToString::to_string).collect();
        format!("{found} (tried {})", hosts.join(", "))
    }

    async fn read_with_retries<T, F, Fut>(&self, what: &str, deadline: Instant, call: F) -> Result<T, ReadError>
    where
        F: Fn(Client) -> Fut,
        Fut: Future<Output = eventstore::Result<T>> + Send + 'static,
        T: Send + 'static,
    {
        self.with_retries(deadline, call).await.map_err(|failure| {
            let what = what.to_owned();
            let found = failure.verdict.text;
            match failure.verdict.effect {
                Effect::NotDone | Effect::Unknown => ReadError::Unavailable { what, found: self.with_hosts(&found) },
                Effect::Denied => ReadError::Denied { what, found },
                Effect::Conflict | Effect::Refused => ReadError::Refused { what, found },
            }
        })
    }

    async fn read_stream(
        &self,
        stream: &StreamName,
        from: StreamPosition<u64>,
        max: usize,
        deadline: Instant,
    ) -> Result<Vec<StoredEvent>, ReadError> {
        if max == 0 {
            return Ok(Vec::new());
        }

        let options = stream_options(from, max, self.credentials());
        self.read_with_retries(stream.as_str(), deadline, |client| {
            let options = options.clone();
            let stream = stream.0.clone();
            async move { read_stream(&client, &stream, &options).await }
        })
        .await
    }

    /// Reads up to `max` events of `$all` backwards from `from`. Returns fewer if they are large.
    async fn read_all_back(
        &self,
        from: StreamPosition<eventstore::Position>,
        max: usize,
        deadline: Instant,
    ) -> Result<Vec<StoredEvent>, ReadError> {
        let last_denial = self.log_denial.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((denied_at, denial)) = last_denial
            && denied_at.elapsed() < LOG_DENIAL_KEPT
        {
            return Err(denial);
        }

        let mut options = ReadAllOptions::default().position(from).backwards().max_count(max);
        if let Some(credentials) = self.credentials() {
            options = options.authenticated(credentials);
        }

        let reading = self.read_with_retries("$all", deadline, |client| {
            let options = options.clone();
            async move { drain(client.read_all(&options).await?, PAGE_BYTES, PAGE_TIME).await }
        });
        let read = reading.await;
        if let Err(denial @ ReadError::Denied { .. }) = &read {
            *self.log_denial.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), denial.clone()));
        }
        read
    }

    /// See [`EventLog::append`].
    async fn append(
        &self,
        stream: &StreamName,
        mut expected: Expected,
        events: &[NewEvent],
        deadline: Instant,
    ) -> Result<Appended, AppendError> {
        let proposals = proposals(events).map_err(|found| AppendError::Refused { stream: stream.clone(), found })?;

        let mut sent = self.send(stream, expected, &proposals, deadline).await;
        if let Err(CallFailure { verdict: Failed { last: Some(last), .. }, unknown: None }) = sent
            && expected == Expected::NoStream
            && self.is_hidden(stream, last, deadline).await?
        {
            expected = Expected::Exact(last);
            sent = self.send(stream, expected, &proposals, deadline).await;
        }
        let failure = match sent {
            Ok(appended) => return Ok(appended),
            Err(failure) => failure,
        };

        let stream = stream.clone();
        let found = failure.verdict.text;
        match (failure.verdict.effect, failure.unknown) {
            (Effect::Conflict, unknown) => {
                // An earlier attempt or call may have stored these same events, which would also cause a conflict.
                let ids: Vec<Uuid> = events.iter().map(|e| e.id).collect();
                match (self.is_ours(&stream, expected, &ids, deadline).await, unknown) {
                    (Ok(Some(last)), _) => Ok(Appended { last }),
                    (Ok(None), _) | (Err(_), None) => Err(AppendError::Conflict { stream }),
                    (Err(e), Some(unknown)) => {
                        Err(AppendError::Unknown { stream, found: format!("{unknown}; then a conflict; then {e}") })
                    }
                }
            }
            (_, Some(unknown)) => {
                Err(AppendError::Unknown { stream, found: self.with_hosts(&format!("{unknown}; last: {found}")) })
            }
            (Effect::NotDone | Effect::Unknown, None) => {
                Err(AppendError::Unavailable { stream, found: self.with_hosts(&found) })
            }
            (Effect::Denied, None) => Err(AppendError::Denied { stream, found }),
            (Effect::Refused, None) => Err(AppendError::Refused { stream, found }),
        }
    }

    async fn send(
        &self,
        stream: &StreamName,
        expected: Expected,
        proposals: &[EventData],
        deadline: Instant,
    ) -> Result<Appended, CallFailure> {
        let mut options = AppendToStreamOptions::default().expected_revision(match expected {
            Expected::NoStream => ExpectedRevision::NoStream,
            Expected::Exact(revision) => ExpectedRevision::Exact(revision.0),
        });
        if let Some(credentials) = self.credentials() {
            options = options.authenticated(credentials);
        }

        let sent = self.with_retries(deadline, |client| {
            let options = options.clone();
            let stream = stream.0.clone();
            let proposals = proposals.to_vec();
            async move { client.append_to_stream(stream, &options, proposals).await }
        });
        let written = sent.await?;
        Ok(Appended { last: Revision(written.next_expected_version) })
    }

    /// Whether a stream that ends at `last` reads as empty because of its metadata. False if that cannot be read.
    async fn is_hidden(&self, stream: &StreamName, last: Revision, deadline: Instant) -> Result<bool, AppendError> {
        let read_metadata_if_empty = async {
            if !self.read_stream(stream, StreamPosition::End, 1, deadline).await?.is_empty() {
                return Ok(Vec::new());
            }
            self.read_stream(&stream.metadata_stream(), StreamPosition::End, 1, deadline).await
        };
        let metadata = match read_metadata_if_empty.await {
            Ok(metadata) => metadata,
            Err(error) => {
                tracing::debug!(%error, %stream, "cannot check whether the stream's events are hidden");
                return Ok(false);
            }
        };

        match metadata.first() {
            Some(metadata) => counts_as_absent(stream, &metadata.data, last),
            None => Ok(false),
        }
    }

    /// Edits a stream's metadata, preserving the other keys. `change` makes the edit and returns whether it changed
    /// anything. This method returns whether the metadata was written.
    async fn change_metadata(
        &self,
        stream: &StreamName,
        change: impl FnOnce(&mut BTreeMap<String, Value>) -> bool,
    ) -> Result<bool, AppendError> {
        let deadline = Instant::now() + CALL_BUDGET;
        let metadata_stream = stream.metadata_stream();
        let last = self.read_stream(&metadata_stream, StreamPosition::End, 1, deadline).await?;
        let last = last.into_iter().next();

        // The server ignores metadata that is not an object, so nothing is lost by replacing it.
        let mut metadata: BTreeMap<String, Value> = match last.as_ref().map(|e| e.data.clone()) {
            Some(Value::Object(map)) => map.into_iter().collect(),
            Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_)) | None => {
                BTreeMap::new()
            }
        };
        if !change(&mut metadata) {
            return Ok(false);
        }

        let data = Value::Object(metadata.into_iter().collect());
        let revision = last.map(|e| e.revision);
        // A deterministic id makes identical concurrent changes idempotent.
        let id = Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("{metadata_stream} {revision:?} {data}").as_bytes());
        let event = NewEvent { id, event_type: "$metadata".to_owned(), data, metadata: Value::Null };
        self.append(&metadata_stream, Expected::after(revision), &[event], deadline).await.map(|_| true)
    }

    /// Returns the last revision if exactly these event ids follow `expected`. Matching ids prove that this process
    /// wrote the events, because event ids are derived from the process's incarnation.
    async fn is_ours(
        &self,
        stream: &StreamName,
        expected: Expected,
        ids: &[Uuid],
        deadline: Instant,
    ) -> Result<Option<Revision>, ReadError> {
        let from = match expected {
            Expected::NoStream => 0,
            Expected::Exact(revision) => revision.next().0,
        };
        let stored = self.read_stream(stream, StreamPosition::Position(from), ids.len(), deadline).await?;

        if stored.len() != ids.len() {
            return Ok(None);
        }
        for ((event, id), revision) in stored.iter().zip(ids).zip(from..) {
            if event.id != *id || event.revision != Revision(revision) {
                return Ok(None);
            }
        }
        Ok(stored.last().map(|event| event.revision))
    }
}

/// Checks and encodes the events of one append. Fails with the reason for refusing it.
fn proposals(events: &[NewEvent]) -> Result<Vec<EventData>, String> {
    if events.is_empty() {
        return Err("an append must contain at least one event".to_owned());
    }
    for event in events {
        esdb_rollout_core::codec::check_readable(event)?;
    }

    events.iter().map(|event| to_event_data(event).map_err(|e| format!("cannot encode JSON: {e}"))).collect()
}

/// Makes one attempt on an open connection.
async fn attempt<T, Fut>(
    generation: &Generation,
    deadline: Instant,
    call: impl FnOnce(Client) -> Fut,
) -> Result<T, Failed>
where
    Fut: Future<Output = eventstore::Result<T>> + Send + 'static,
    T: Send + 'static,
{
    let presumed_dead_at = Instant::now() + ATTEMPT_TIMEOUT;
    generation.run(presumed_dead_at.min(deadline), call).await.map_err(|fault| {
        let was_cut_short = matches!(fault, Fault::TimedOut) && deadline < presumed_dead_at;
        let verdict = fault.verdict();
        Failed { renew: verdict.renew && !was_cut_short, ..verdict }
    })
}

fn out_of_time(last: Option<Failed>, unknown: Option<String>) -> CallFailure {
    let verdict = last.unwrap_or_else(|| Fault::NotConnected("the connection timed out".into()).verdict());
    CallFailure { verdict, unknown }
}

/// Replaces the error text with the TLS or credentials diagnosis, if one has finished.
fn with_diagnosis(mut failure: CallFailure, diagnosis: Option<Shared<Diagnosis>>) -> CallFailure {
    if let Some(found) = diagnosis.and_then(FutureExt::now_or_never).flatten() {
        failure.verdict.text = found;
    }
    failure
}

#[async_trait]
impl EventLog for EventStoreLog {
    fn origin(&self) -> Option<&Origin> {
        self.origin.as_deref()
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        mut events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        if let Some(origin) = &self.origin {
            add_origin(&mut events, origin);
        }
        self.calls.append(stream, expected, &events, Instant::now() + CALL_BUDGET).await
    }

    async fn read(&self, stream: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        let deadline = Instant::now() + CALL_BUDGET;
        self.calls.read_stream(stream, StreamPosition::Position(from.0), max, deadline).await
    }

    async fn read_last(&self, stream: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        let deadline = Instant::now() + CALL_BUDGET;
        Ok(self.calls.read_stream(stream, StreamPosition::End, 1, deadline).await?.pop())
    }

    async fn read_latest(&self, stream: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        let mut events = self.calls.read_stream(stream, StreamPosition::End, max, Instant::now() + CALL_BUDGET).await?;
        events.reverse();
        Ok(events)
    }

    async fn end_of_log(&self) -> Result<Option<Position>, ReadError> {
        let deadline = Instant::now() + CALL_BUDGET;
        let last = self.calls.read_all_back(StreamPosition::End, 1, deadline).await?;

        let Some(event) = last.first() else { return Ok(None) };
        match event.position {
            Some(position) => Ok(Some(position)),
            None => {
                Err(ReadError::Refused { what: "$all".to_owned(), found: "an event without a position".to_owned() })
            }
        }
    }

    /// Reads page by page. A timeout after the first page returns a partial result, with the number of events scanned.
    async fn read_back(
        &self,
        prefixes: &[&str],
        max: usize,
        scan_limit: usize,
    ) -> Result<(Vec<StoredEvent>, usize), ReadError> {
        let deadline = Instant::now() + CALL_BUDGET;
        let mut matching = Vec::new();
        let mut scanned = 0;
        let mut before: Option<Position> = None;

        while matching.len() < max && scanned < scan_limit {
            let from = match before {
                Some(Position { commit, prepare }) => {
                    StreamPosition::Position(eventstore::Position { commit, prepare })
                }
                None => StreamPosition::End,
            };
            let page_size = (scan_limit - scanned).min(PAGE);
            // Request one extra event, in case the server includes the starting position.
            let requested = page_size + usize::from(before.is_some());
            let events = match self.calls.read_all_back(from, requested, deadline).await {
                Ok(events) => events,
                Err(ReadError::Unavailable { .. }) if before.is_some() => break,
                Err(e) => return Err(e),
            };

            let is_unseen = |event: &StoredEvent| match before {
                Some(before) => event.position.is_some_and(|position| position < before),
                None => true,
            };
            let page: Vec<StoredEvent> = events.into_iter().filter(is_unseen).take(page_size).collect();
            let Some(oldest) = page.last().and_then(|event| event.position) else { break };

            for event in page {
                scanned += 1;
                if prefixes.iter().any(|prefix| event.stream.0.starts_with(prefix)) {
                    matching.push(event);
                    if matching.len() == max {
                        break;
                    }
                }
            }
            before = Some(oldest);
        }
        Ok((matching, scanned))
    }

    async fn subscribe(&self, from: StartFrom, prefixes: &[&str]) -> mpsc::Receiver<Feed> {
        let prefixes = prefixes.iter().map(ToString::to_string).collect();
        subscription::start(self.calls.clients.clone(), self.calls.credentials(), Source::Log { from, prefixes })
    }

    async fn subscribe_to_stream(&self, stream: &StreamName, from: Revision) -> mpsc::Receiver<Feed> {
        let source = Source::Stream { stream: stream.clone(), from };
        subscription::start(self.calls.clients.clone(), self.calls.credentials(), source)
    }

    async fn set_max_count(&self, stream: &StreamName, max_count: u64) -> Result<bool, AppendError> {
        self.calls
            .change_metadata(stream, |metadata| {
                if metadata.get("$maxCount").and_then(Value::as_u64) == Some(max_count) {
                    return false;
                }
                metadata.insert("$maxCount".to_owned(), Value::from(max_count));
                true
            })
            .await
    }

    async fn has_users(&self) -> bool {
        let LeaderCalls { target, has_users, has_info_failed, .. } = &*self.calls;
        if let Some(known) = has_users.get() {
            return *known;
        }
        // A server with users denies a client without any.
        if !target.tls && target.credentials.is_none() {
            return false;
        }

        let wait = if has_info_failed.load(Ordering::Relaxed) { INFO_RETRY_WAIT } else { INFO_TIMEOUT };
        let asking = tokio::spawn(timeout(INFO_TIMEOUT, self.calls.clone().ask_for_users()));
        _ = timeout(wait, asking).await;
        has_info_failed.store(!has_users.initialized(), Ordering::Relaxed);
        has_users.get().copied().unwrap_or(true)
    }

    fn assumes_users(&self) -> bool {
        let LeaderCalls { target, has_users, .. } = &*self.calls;
        !target.tls && target.credentials.is_some() && !has_users.initialized()
    }

    async fn has_user(&self, name: &str) -> Option<bool> {
        let Target { hosts, credentials, .. } = &self.calls.target;
        users::exists(self.calls.clients.seeds().nodes(), hosts, credentials.as_ref(), name).await
    }

    async fn membership(&self) -> Option<View> {
        let seeds = self.calls.clients.seeds();
        let members = seeds.members();
        let views = self.calls.target.hosts.iter().chain(&members).map(|node| Box::pin(seeds.view_of(node)));
        match select_ok(views).await {
            Ok((view, _)) => Some(view),
            Err(error) => {
                tracing::debug!(%error, "cannot read the event store's gossip");
                None
            }
        }
    }

    async fn read_everywhere(&self, stream: &StreamName) -> Vec<LocalRead> {
        self.calls.node_reader.read(stream).await
    }

    async fn probe(&self) -> StoreProbe {
        self.calls.node_reader.probe().await.probe
    }
}

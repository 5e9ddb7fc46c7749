//! Port wrappers that let a test intercept each call before it is sent and after its response arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::{Address, InstanceId, Revision, StreamName};
pub use esdb_rollout_core::ports::wrapper::Kind;
use esdb_rollout_core::ports::wrapper::{AdminWrapper, Call, FleetWrapper, LogWrapper, Response};
use esdb_rollout_core::ports::*;

use super::Rig;

/// An interceptor that observes calls and injects failures.
#[async_trait]
pub trait Tap: Send + Sync {
    /// Runs before a call is sent. `_to` is the stream, node or instance. The result is passed to [`Self::after`].
    async fn before(&self, _kind: Kind, _to: &str) -> usize {
        0
    }
    /// Runs after the response arrives.
    async fn after(&self, _number: usize) {}
    /// Whether reads of a stream return nothing, as they can on a former leader that has not received the latest
    /// writes.
    fn hides(&self, _stream: &str) -> bool {
        false
    }
    /// The instance that the worker runs on.
    fn own_instance(&self) -> Option<&InstanceId> {
        None
    }
    /// Whether the event store is unavailable for this stream. The name `gossip` stands for [`EventLog::probe`].
    fn is_away(&self, _stream: &str) -> bool {
        false
    }
    /// Whether the event store's leader is unreachable, while local reads and gossip on the other nodes still work.
    fn has_no_way_to_the_leader(&self) -> bool {
        false
    }
    /// Whether an append to this stream succeeds but its response is lost.
    fn loses_answers(&self, _stream: &str) -> bool {
        false
    }
    /// How long the latest connection to a node took.
    fn connect_time(&self) -> Option<Duration> {
        None
    }
    /// Whether the nodes omit their process start time.
    fn hides_processes(&self) -> bool {
        false
    }
    /// Whether a read of this stream, or an append to it, fails with access denied.
    fn denies(&self, _kind: Kind, _stream: &str) -> bool {
        false
    }
}

pub struct Tapped<T: ?Sized> {
    inner: Arc<T>,
    tap: Arc<dyn Tap>,
}

impl<T: ?Sized> Tapped<T> {
    async fn intercept<A>(&self, kind: Kind, to: &str, call: impl Future<Output = A>) -> A {
        let number = self.tap.before(kind, to).await;
        let response = call.await;
        self.tap.after(number).await;
        response
    }
}

/// Returns a rig on the same world whose ports go through `tap`.
pub fn tapped(rig: &Rig, tap: Arc<dyn Tap>) -> Rig {
    Rig {
        log: Arc::new(Tapped { inner: rig.log.clone(), tap: tap.clone() }),
        admin: Arc::new(Tapped { inner: rig.admin.clone(), tap: tap.clone() }),
        fleet: Arc::new(Tapped { inner: rig.fleet.clone(), tap }),
        ..rig.share()
    }
}

fn denied(tap: &dyn Tap, stream: &StreamName) -> Result<(), ReadError> {
    if tap.is_away(stream.as_str()) || tap.has_no_way_to_the_leader() {
        return Err(ReadError::Unavailable { what: stream.to_string(), found: "no response".into() });
    }
    let denied = tap.denies(Kind::Read, stream.as_str());
    if denied { Err(ReadError::Denied { what: stream.to_string(), found: "access denied".into() }) } else { Ok(()) }
}

impl LogWrapper for Tapped<dyn EventLog> {
    fn inner(&self) -> &dyn EventLog {
        &*self.inner
    }
    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        self.intercept(call.kind, call.target, response).await
    }
    async fn append(&self, s: &StreamName, e: Expected, v: Vec<NewEvent>) -> Result<Appended, AppendError> {
        if self.tap.is_away(s.as_str()) || self.tap.has_no_way_to_the_leader() {
            return Err(AppendError::Unavailable { stream: s.clone(), found: "no response".into() });
        }
        if self.tap.denies(Kind::Append, s.as_str()) {
            return Err(AppendError::Denied { stream: s.clone(), found: "access denied".into() });
        }
        let response = self.intercept(Kind::Append, s.as_str(), self.inner.append(s, e, v)).await;
        if self.tap.loses_answers(s.as_str()) {
            return Err(AppendError::Unknown { stream: s.clone(), found: "no response".into() });
        }
        response
    }
    async fn read(&self, s: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        denied(&*self.tap, s)?;
        let found = self.intercept(Kind::Read, s.as_str(), self.inner.read(s, from, max)).await;
        if self.tap.hides(s.as_str()) { Ok(vec![]) } else { found }
    }
    async fn read_last(&self, s: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        denied(&*self.tap, s)?;
        self.intercept(Kind::Read, s.as_str(), self.inner.read_last(s)).await
    }
    async fn read_latest(&self, s: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        denied(&*self.tap, s)?;
        let found = self.intercept(Kind::Read, s.as_str(), self.inner.read_latest(s, max)).await;
        if self.tap.hides(s.as_str()) { Ok(vec![]) } else { found }
    }
    async fn end_of_log(&self) -> Result<Option<Position>, ReadError> {
        denied(&*self.tap, &StreamName::from("$all"))?;
        self.intercept(Kind::Read, "$all", self.inner.end_of_log()).await
    }
    async fn read_back(&self, p: &[&str], max: usize, look: usize) -> Result<(Vec<StoredEvent>, usize), ReadError> {
        denied(&*self.tap, &StreamName::from("$all"))?;
        self.intercept(Kind::Read, "$all", self.inner.read_back(p, max, look)).await
    }
    async fn read_everywhere(&self, s: &StreamName) -> Vec<LocalRead> {
        if self.tap.is_away(s.as_str()) {
            return vec![];
        }
        self.intercept(Kind::Read, s.as_str(), self.inner.read_everywhere(s)).await
    }
    async fn probe(&self) -> StoreProbe {
        if self.tap.is_away("gossip") {
            return StoreProbe { voters: 3, answered: 0, leader_reported: false };
        }
        self.intercept(Kind::Read, "gossip", self.inner.probe()).await
    }
}

impl AdminWrapper for Tapped<dyn ClusterAdmin> {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.inner
    }
    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        self.intercept(call.kind, call.target, response).await
    }
    fn connect_time(&self) -> Option<Duration> {
        self.tap.connect_time()
    }
    async fn process_start(&self, n: &Address) -> Result<Option<jiff::Timestamp>, NodeError> {
        let reported = self.intercept(Kind::Node, &n.host, self.inner.process_start(n)).await?;
        Ok(if self.tap.hides_processes() { None } else { reported })
    }
}

impl FleetWrapper for Tapped<dyn Fleet> {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }
    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        self.intercept(call.kind, call.target, response).await
    }
    fn own_instance(&self) -> Option<&InstanceId> {
        self.tap.own_instance()
    }
}

/// An interceptor that makes the event store, including the probe of its nodes, unavailable while the flag is set.
#[derive(Default)]
pub struct Away(pub AtomicBool);

#[async_trait]
impl Tap for Away {
    async fn before(&self, _kind: Kind, _to: &str) -> usize {
        0
    }

    async fn after(&self, _number: usize) {}

    fn is_away(&self, _stream: &str) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

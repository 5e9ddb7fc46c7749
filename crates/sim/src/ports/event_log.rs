//! The `EventLog` port, implemented on the simulated cluster. Like a real client, it discovers the leader and retries.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Map, Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use super::subscription::Source;
use super::{NODE_TIMEOUT, SimPorts, Unreachable, WINDOW};
use crate::model::{
    AllStart, Direction, ExpectedRevision, NodeIx, NotHandled, ProposedEvent, Reachability, ReadOutcome, Record,
    StreamPage, StreamStart, Write, WriteOutcome,
};
use crate::world::{AllPage, CompiledFilter, World};
use esdb_rollout_core::domain::cluster::{NodeState, View};
use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::ports::{
    AppendError, Appended, EventLog, Expected, Feed, LocalRead, NewEvent, Position, ReadError, StartFrom, StoreProbe,
    StoredEvent, counts_as_absent,
};

/// The gossip timeout during leader discovery, which tries one node after another.
const GOSSIP_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout when all nodes are queried concurrently.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The total timeout of an event store call, including retries.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between attempts.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The target of the next attempt.
enum Next {
    /// Send the request to this node.
    Node(NodeIx),
    /// Discover the leader first.
    Discover,
}

impl SimPorts {
    /// Returns the leader reported by the first node that responds and knows one.
    pub(super) async fn find_leader(&self) -> Option<NodeIx> {
        let count = self.world.with(|w| w.node_count());
        for n in 0..count {
            if self.reach(n, GOSSIP_TIMEOUT).await.is_ok()
                && let Some(leader) = self.world.with(|w| leader_in(w, n))
            {
                return Some(leader);
            }
        }
        None
    }

    /// Queries all nodes concurrently and returns those that respond. A stopped instance drops packets, so the call
    /// then waits for the full timeout.
    async fn responding_nodes(&self) -> Vec<NodeIx> {
        self.simulate_latency().await;
        let (responding, must_wait) = self.world.with(|w| (responding_in(w), some_node_drops_packets(w)));
        if !must_wait {
            return responding;
        }

        sleep(PROBE_TIMEOUT).await;
        let responding_later = self.world.with(|w| responding_in(w));
        let at_either_time: BTreeSet<NodeIx> = responding_later.into_iter().chain(responding).collect();
        at_either_time.into_iter().collect()
    }

    /// Backs off after a node declined a request, and returns the target of the next attempt.
    async fn after(&self, why: &NotHandled) -> Next {
        match why {
            NotHandled::NotLeader(leader) => {
                sleep(RETRY_DELAY / 5).await;
                let known = self.world.with(|w| (0..w.node_count()).find(|&n| w.address(n) == leader));
                known.map_or(Next::Discover, Next::Node)
            }
            NotHandled::NotReady | NotHandled::NoLeaderInfo => {
                sleep(RETRY_DELAY).await;
                Next::Discover
            }
        }
    }

    /// Retries until the presumed leader responds, and returns it. Each failed attempt is described in `last_failure`.
    async fn reach_leader(&self, mut next: Next, last_failure: &mut String) -> NodeIx {
        loop {
            let leader = match next {
                Next::Node(n) => Some(n),
                Next::Discover => self.find_leader().await,
            };
            next = Next::Discover;
            let Some(n) = leader else {
                *last_failure = "no leader is known".to_owned();
                sleep(RETRY_DELAY).await;
                continue;
            };

            match self.reach(n, NODE_TIMEOUT).await {
                Ok(()) => return n,
                Err(unreachable) => {
                    *last_failure = describe_unreachable(&unreachable).to_owned();
                    sleep(RETRY_DELAY / 2).await;
                }
            }
        }
    }

    /// Retries a read on the leader until it responds. On timeout, the error describes the last failure.
    async fn read_leader<T>(
        &self,
        what: &str,
        f: impl Fn(&World, NodeIx) -> ReadOutcome<T>,
    ) -> Result<Option<T>, ReadError> {
        let until = Instant::now() + STORE_TIMEOUT;
        let mut last_failure = "no node responds".to_owned();
        let tries = async {
            let mut next = Next::Discover;
            loop {
                let n = self.reach_leader(next, &mut last_failure).await;
                match self.world.with(|w| f(w, n)) {
                    ReadOutcome::Found(page) => return Ok(Some(page)),
                    ReadOutcome::NoStream => return Ok(None),
                    ReadOutcome::StreamDeleted => {
                        return Err(ReadError::Refused {
                            what: what.to_owned(),
                            found: "the stream is deleted".to_owned(),
                        });
                    }
                    ReadOutcome::NotHandled(why) => {
                        last_failure = format!("{why:?}");
                        next = self.after(&why).await;
                    }
                }
            }
        };

        match timeout_at(until, tries).await {
            Ok(response) => response,
            Err(_) => Err(ReadError::Unavailable { what: what.to_owned(), found: last_failure }),
        }
    }

    /// Appends events, retrying with the same event ids until the timeout.
    async fn append_events(
        &self,
        stream: &StreamName,
        mut expected: ExpectedRevision,
        events: Vec<ProposedEvent>,
    ) -> Result<Appended, AppendError> {
        let until = Instant::now() + STORE_TIMEOUT;
        let refused = |reason: &str| AppendError::Refused { stream: stream.clone(), found: reason.to_owned() };
        let mut last_failure = "no node responds".to_owned();
        // Set once an attempt with an unknown outcome has been sent.
        let mut may_be_written = false;

        let tries = async {
            let mut next = Next::Discover;
            loop {
                let n = self.reach_leader(next, &mut last_failure).await;

                let may_be_written_earlier = may_be_written;
                may_be_written = true;
                let outcome = self.world.write(n, true, stream.as_str(), expected, Write::Append(events.clone())).await;
                // Latency of the response. A caller that times out now never learns the outcome.
                self.simulate_latency().await;

                match outcome {
                    WriteOutcome::Done { last_revision: Some(last), .. } => {
                        return Ok(Appended { last: Revision(last) });
                    }
                    WriteOutcome::Done { last_revision: None, .. } => return Err(refused("nothing was appended")),
                    WriteOutcome::WrongExpectedVersion { current: Some(last) }
                        if expected == ExpectedRevision::NoStream =>
                    {
                        let reads_as_empty = self.world.with(|w| is_hidden(w, n, stream, Revision(last)))?;
                        if !reads_as_empty {
                            return Err(AppendError::Conflict { stream: stream.clone() });
                        }
                        expected = ExpectedRevision::Exact(last);
                        may_be_written = may_be_written_earlier;
                        next = Next::Node(n);
                    }
                    WriteOutcome::WrongExpectedVersion { .. } => {
                        return Err(AppendError::Conflict { stream: stream.clone() });
                    }
                    WriteOutcome::StreamDeleted => return Err(refused("the stream is deleted")),
                    WriteOutcome::TooLarge => return Err(refused("too large")),
                    WriteOutcome::NotHandled(why) => {
                        may_be_written = may_be_written_earlier;
                        last_failure = format!("{why:?}");
                        next = self.after(&why).await;
                    }
                    WriteOutcome::TimedOut(why) => {
                        last_failure = format!("Operation timed out: {why}");
                        next = Next::Discover;
                    }
                }
            }
        };

        match timeout_at(until, tries).await {
            Ok(response) => response,
            Err(_) if may_be_written => Err(AppendError::Unknown { stream: stream.clone(), found: last_failure }),
            Err(_) => Err(AppendError::Unavailable { stream: stream.clone(), found: last_failure }),
        }
    }

    async fn read_page(
        &self,
        stream: &StreamName,
        from: StreamStart,
        direction: Direction,
        max: usize,
    ) -> Result<Vec<StoredEvent>, ReadError> {
        let page: Option<StreamPage> = self
            .read_leader(stream.as_str(), |w, n| w.read_stream(n, true, stream.as_str(), from, direction, max))
            .await?;
        Ok(page.map_or_else(Vec::new, |p| p.records.iter().map(stored).collect()))
    }

    async fn read_all_back(&self, max: usize) -> Result<Vec<Record>, ReadError> {
        let page: Option<AllPage> = self
            .read_leader("the end of $all", |w, n| {
                w.read_all(n, true, AllStart::End, Direction::Backwards, None, max, None)
            })
            .await?;
        Ok(page.map_or_else(Vec::new, |p| p.records))
    }

    /// Updates a stream's metadata if `change` returns true. Returns whether the metadata was written.
    async fn change_metadata(
        &self,
        stream: &StreamName,
        change: impl FnOnce(&mut Map<String, Value>) -> bool,
    ) -> Result<bool, AppendError> {
        let metastream = stream.metadata_stream();
        let last = self.read_last(&metastream).await?;

        let mut content = last.as_ref().and_then(|e| e.data.as_object().cloned()).unwrap_or_default();
        if !change(&mut content) {
            return Ok(false);
        }

        let expected = last.map_or(ExpectedRevision::NoStream, |e| ExpectedRevision::Exact(e.revision.0));
        let data = Value::Object(content).to_string();
        let id = Uuid::new_v5(&Uuid::NAMESPACE_URL, format!("{metastream}{expected:?}{data}").as_bytes());
        let event = ProposedEvent {
            id,
            event_type: "$metadata".to_owned(),
            is_json: true,
            data: data.into_bytes(),
            metadata: Vec::new(),
        };
        self.append_events(&metastream, expected, vec![event]).await?;
        Ok(true)
    }
}

fn responding_in(world: &World) -> Vec<NodeIx> {
    (0..world.node_count()).filter(|n| world.reachability(*n) == Reachability::Answers).collect()
}

fn some_node_drops_packets(world: &World) -> bool {
    (0..world.node_count())
        .any(|n| world.instance_state(n) != InstanceState::Running || world.reachability(n) == Reachability::Silent)
}

/// Whether a stream that ends at `last` reads as empty because of its metadata.
fn is_hidden(world: &World, n: NodeIx, stream: &StreamName, last: Revision) -> Result<bool, AppendError> {
    let read = |name: &str| match world.read_stream(n, true, name, StreamStart::End, Direction::Backwards, 1) {
        ReadOutcome::Found(page) => page.records.first().map(stored),
        ReadOutcome::NoStream | ReadOutcome::StreamDeleted | ReadOutcome::NotHandled(_) => None,
    };
    let metadata = read(&format!("$${stream}"));
    match metadata {
        Some(metadata) if read(stream.as_str()).is_none() => counts_as_absent(stream, &metadata.data, last),
        Some(_) | None => Ok(false),
    }
}

fn describe_unreachable(why: &Unreachable) -> &'static str {
    match why {
        Unreachable::Refused => "the leader refused the connection",
        Unreachable::Silent => "the leader did not respond",
    }
}

/// Returns the live leader in a node's gossip, preferring the node's own entry.
fn leader_in(world: &World, n: NodeIx) -> Option<NodeIx> {
    let view = Gossip::from(world.view(n)).view;
    let leader = match view.own() {
        Some(own) if own.state == NodeState::Leader => own,
        _ => view.members.iter().find(|entry| entry.is_alive && entry.state == NodeState::Leader)?,
    };
    (0..world.node_count()).find(|&n| *world.address(n) == leader.address)
}

/// Converts a record to the port's event type.
pub(super) fn stored(record: &Record) -> StoredEvent {
    let data = if record.is_json { serde_json::from_slice(&record.data).ok() } else { None };
    let is_json = data.is_some();
    let created = i128::from(record.created_ticks) * 100;
    StoredEvent {
        stream: StreamName(record.stream.clone()),
        revision: Revision(record.revision),
        position: Some(Position { commit: record.position, prepare: record.position }),
        id: record.id,
        event_type: record.event_type.clone(),
        data: data.unwrap_or(Value::Null),
        metadata: serde_json::from_slice(&record.metadata).unwrap_or(Value::Null),
        is_json,
        created: jiff::Timestamp::from_nanosecond(created).unwrap_or(jiff::Timestamp::UNIX_EPOCH),
    }
}

#[async_trait]
impl EventLog for SimPorts {
    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        if events.is_empty() {
            return Err(AppendError::Refused {
                stream: stream.clone(),
                found: "an append requires at least one event".to_owned(),
            });
        }

        let expected = match expected {
            Expected::NoStream => ExpectedRevision::NoStream,
            Expected::Exact(Revision(n)) => ExpectedRevision::Exact(n),
        };
        let events = events
            .into_iter()
            .map(|e| ProposedEvent {
                id: e.id,
                event_type: e.event_type,
                is_json: true,
                data: e.data.to_string().into_bytes(),
                metadata: e.metadata.to_string().into_bytes(),
            })
            .collect();
        self.append_events(stream, expected, events).await
    }

    async fn read(&self, stream: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        self.read_page(stream, StreamStart::Revision(from.0), Direction::Forwards, max).await
    }

    async fn read_last(&self, stream: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        Ok(self.read_page(stream, StreamStart::End, Direction::Backwards, 1).await?.pop())
    }

    async fn read_latest(&self, stream: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        let mut events = self.read_page(stream, StreamStart::End, Direction::Backwards, max).await?;
        events.reverse();
        Ok(events)
    }

    async fn end_of_log(&self) -> Result<Option<Position>, ReadError> {
        let last = self.read_all_back(1).await?.pop();
        Ok(last.map(|r| Position { commit: r.position, prepare: r.position }))
    }

    async fn read_back(
        &self,
        prefixes: &[&str],
        max: usize,
        look_at_most: usize,
    ) -> Result<(Vec<StoredEvent>, usize), ReadError> {
        let filter = CompiledFilter::stream_prefixes(prefixes);
        let mut found = Vec::new();
        let mut looked = 0;
        for record in self.read_all_back(look_at_most).await? {
            if found.len() == max {
                break;
            }
            looked += 1;
            if filter.matches(&record.stream, &record.event_type) {
                found.push(stored(&record));
            }
        }
        Ok((found, looked))
    }

    async fn subscribe(&self, from: StartFrom, prefixes: &[&str]) -> mpsc::Receiver<Feed> {
        let (to, feed) = mpsc::channel(WINDOW);
        let next = match from {
            StartFrom::Beginning => 0,
            StartFrom::After(position) => position.commit + 1,
        };
        tokio::spawn(self.clone().feed(Source::Log(CompiledFilter::stream_prefixes(prefixes)), next, to));
        feed
    }

    async fn subscribe_to_stream(&self, stream: &StreamName, from: Revision) -> mpsc::Receiver<Feed> {
        let (to, feed) = mpsc::channel(WINDOW);
        tokio::spawn(self.clone().feed(Source::Stream(stream.clone()), from.0, to));
        feed
    }

    async fn set_max_count(&self, stream: &StreamName, max_count: u64) -> Result<bool, AppendError> {
        self.change_metadata(stream, |content| {
            if content.get("$maxCount").and_then(Value::as_u64) == Some(max_count) {
                return false;
            }
            content.insert("$maxCount".to_owned(), json!(max_count));
            true
        })
        .await
    }

    async fn has_users(&self) -> bool {
        false
    }

    async fn membership(&self) -> Option<View> {
        self.world.with(|w| {
            let responding = (0..w.node_count()).find(|n| w.reachability(*n) == Reachability::Answers)?;
            Some(Gossip::from(w.view(responding)).view)
        })
    }

    async fn read_everywhere(&self, stream: &StreamName) -> Vec<LocalRead> {
        let mut all = Vec::new();
        let voters = self.world.with(|w| w.config().voters);
        for n in self.responding_nodes().await.into_iter().filter(|n| *n < voters) {
            let (node, outcome) = self.world.with(|w| {
                let page =
                    w.read_stream(n, false, stream.as_str(), StreamStart::Start, Direction::Forwards, usize::MAX);
                (w.address(n).clone(), page)
            });
            match outcome {
                ReadOutcome::Found(page) => {
                    all.push(LocalRead { node, events: page.records.iter().map(stored).collect() })
                }
                ReadOutcome::NoStream | ReadOutcome::StreamDeleted => all.push(LocalRead { node, events: Vec::new() }),
                ReadOutcome::NotHandled(_) => {}
            }
        }
        all
    }

    async fn probe(&self) -> StoreProbe {
        let responding_nodes = self.responding_nodes().await;
        self.world.with(|w| {
            let voters = w.config().voters;
            StoreProbe {
                voters: u32::try_from(voters).unwrap_or(u32::MAX),
                answered: responding_nodes.iter().map(|n| u32::from(*n < voters)).sum(),
                leader_reported: responding_nodes.iter().any(|n| leader_in(w, *n).is_some()),
            }
        })
    }
}

//! Writes: expected-revision checks, idempotence, forwarding to the leader, and acknowledgement.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::log::{DELETED, Stored};
use super::state::World;
use super::types::{Event, PendingWrite, Request, Stage, WriteId, WriteStart};
use crate::model::{ExpectedRevision, NodeIx, NotHandled, ProposedEvent, Record, Write, WriteOutcome};
use esdb_rollout_core::domain::cluster::NodeState;

/// The interval between batches of background load. A small load uses the longer interval, because each batch costs a
/// test about a dozen simulation steps.
const LOAD_INTERVAL: Duration = Duration::from_millis(100);
const SMALL_LOAD_INTERVAL: Duration = Duration::from_millis(500);
/// The largest load that counts as small, in bytes per second.
const SMALL_LOAD: u64 = 100_000;
/// `MaxAppendSize`.
const MAX_APPEND: usize = 1_048_576;
/// `CommitTimeoutMs`.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
const COMMIT_PHASE: &str = "Commit phase timeout.";
const FORWARDING: &str = "Forwarding timeout";
const CANCELED: &str = "Request canceled by server";
/// The stream that receives the background load.
const LOAD_STREAM: &str = "load-1";

impl PendingWrite {
    /// Returns the outcome, if the write has finished.
    pub fn outcome(&self) -> Option<&WriteOutcome> {
        match &self.stage {
            Stage::Ended(outcome) => Some(outcome),
            Stage::Forwarded { .. } | Stage::Written { .. } => None,
        }
    }
}

/// The leader's decision on a write.
enum Verdict {
    Ended(WriteOutcome),
    /// The write succeeds once this many records are committed.
    Written(usize, WriteOutcome),
}

/// The result of the expected-revision check.
enum Check {
    /// The check passed. `next` is the revision of the first new event.
    Write { next: u64, undelete: bool },
    /// The same events were already written. The fields are the revision, position and log index of the last one.
    Duplicate { last: u64, position: u64, at: usize },
    /// The check failed.
    Refused(WriteOutcome),
}

/// Returns the size of a record in the log, in bytes.
pub(super) fn record_size(stream: &str, data: usize, metadata: usize) -> u64 {
    (data + metadata + 2 * stream.len() + 100) as u64
}

impl World {
    /// Submits one write request to node `n`.
    pub fn write(
        &mut self,
        n: NodeIx,
        requires_leader: bool,
        stream: &str,
        expected: ExpectedRevision,
        write: Write,
    ) -> WriteStart {
        let Some(p) = self.nodes[n].up() else { return not_handled(NotHandled::NotReady) };
        match p.state {
            // The write blocks on the volume until the client times out.
            NodeState::Leader if self.nodes[n].volume_hangs => {
                let write = self.pend(n, Stage::Forwarded { leader: n, request: None });
                self.schedule(COMMIT_TIMEOUT, Event::ForwardTimesOut { write });
                WriteStart::Pending(write)
            }
            NodeState::Leader => match self.write_at_leader(n, stream, expected, write) {
                Verdict::Ended(outcome) => WriteStart::Now(outcome),
                Verdict::Written(len, outcome) => {
                    let stage = self.await_commit(n, len, outcome);
                    let id = self.pend(n, stage);
                    self.complete_writes(n);
                    WriteStart::Pending(id)
                }
            },
            NodeState::PreReplica
            | NodeState::CatchingUp
            | NodeState::Clone
            | NodeState::Follower
            | NodeState::PreReadOnlyReplica
            | NodeState::ReadOnlyReplica
                if requires_leader =>
            {
                not_handled(self.not_leader(p))
            }
            NodeState::ReadOnlyLeaderless if requires_leader => {
                not_handled(NotHandled::NotLeader(self.nodes[n].address.clone()))
            }
            NodeState::PreReplica
            | NodeState::CatchingUp
            | NodeState::Clone
            | NodeState::Follower
            | NodeState::PreReadOnlyReplica
            | NodeState::ReadOnlyReplica
            | NodeState::ReadOnlyLeaderless => {
                // Without authentication, every client is the system user. Even a read-only replica forwards that
                // user's writes.
                let leader = p.leader.map_or(n, |leader| leader.node);
                let request = Request { stream: stream.to_owned(), expected, write };
                WriteStart::Pending(self.forward(n, leader, request))
            }
            NodeState::Initializing
            | NodeState::DiscoverLeader
            | NodeState::Unknown
            | NodeState::PreLeader
            | NodeState::ResigningLeader
            | NodeState::Manager
            | NodeState::ShuttingDown
            | NodeState::Shutdown
            | NodeState::Unrecognized => not_handled(NotHandled::NotReady),
        }
    }

    /// Forwards a request from node `n` to its leader. If `leader` is `n` itself, the request only times out.
    fn forward(&mut self, n: NodeIx, leader: NodeIx, request: Request) -> WriteId {
        let write = self.pend(n, Stage::Forwarded { leader, request: Some(request) });
        if leader != n {
            let delay = self.random.latency.micros(300, 1500);
            self.schedule(delay, Event::ForwardArrives { write });
        }

        let timeout = self.random.latency.millis(4300, 4700);
        self.schedule(timeout, Event::ForwardTimesOut { write });
        write
    }

    /// Removes and returns the outcome of a pending write, or returns `None` if the write is still in progress.
    pub fn write_outcome(&mut self, id: WriteId) -> Option<WriteOutcome> {
        let pending = self.writes.get(&id)?;
        if self.nodes[pending.client].frozen {
            return None;
        }
        let outcome = pending.outcome()?.clone();
        self.writes.remove(&id);
        Some(outcome)
    }

    fn await_commit(&mut self, leader: NodeIx, len: usize, outcome: WriteOutcome) -> Stage {
        let delay = self.write_delay(leader);
        if !delay.is_zero() {
            self.schedule(delay, Event::WriteProcessed { n: leader });
        }
        Stage::Written { leader, len, since: self.now, outcome }
    }

    fn pend(&mut self, client: NodeIx, stage: Stage) -> WriteId {
        self.written += 1;
        let id = WriteId(self.written);
        self.writes.insert(id, PendingWrite { client, stage });
        id
    }

    /// Returns the node that a write is being forwarded to.
    pub(super) fn forwarded_to(&self, write: WriteId) -> Option<NodeIx> {
        match self.writes.get(&write)?.stage {
            Stage::Forwarded { leader, .. } => Some(leader),
            Stage::Written { .. } | Stage::Ended(_) => None,
        }
    }

    pub(super) fn forward_arrives(&mut self, write: WriteId) {
        let Some(PendingWrite { stage: Stage::Forwarded { leader, request }, .. }) = self.writes.get_mut(&write) else {
            return;
        };
        let leader = *leader;
        let Some(request) = request.take() else { return };
        if self.own_state(leader) != NodeState::Leader || self.nodes[leader].volume_hangs {
            // The request is dropped, so the forwarding node waits until it times out.
            return;
        }

        let stage = match self.write_at_leader(leader, &request.stream, request.expected, request.write) {
            Verdict::Ended(outcome) => Stage::Ended(outcome),
            Verdict::Written(len, outcome) => self.await_commit(leader, len, outcome),
        };
        if let Some(pending) = self.writes.get_mut(&write) {
            pending.stage = stage;
        }
        self.touch();
        self.complete_writes(leader);
    }

    pub(super) fn forward_times_out(&mut self, write: WriteId) {
        if let Some(pending) = self.writes.get_mut(&write)
            && !matches!(pending.stage, Stage::Ended(_))
        {
            pending.stage = Stage::Ended(WriteOutcome::TimedOut(FORWARDING));
            self.touch();
        }
    }

    /// Completes the pending writes that are now committed.
    pub(super) fn complete_writes(&mut self, n: NodeIx) {
        let committed = self.nodes[n].committed;
        let processed_until = self.now.saturating_sub(self.write_delay(n));

        let mut has_ended_any = false;
        for pending in self.writes.values_mut() {
            if let Stage::Written { leader, len, since, outcome } = &pending.stage
                && *leader == n
                && *len <= committed
                && *since <= processed_until
            {
                pending.stage = Stage::Ended(outcome.clone());
                has_ended_any = true;
            }
        }
        if has_ended_any {
            self.touch();
        }
    }

    /// Ends the writes that have waited too long for a quorum.
    pub(super) fn expire_writes(&mut self, n: NodeIx) {
        let now = self.now;
        let mut has_ended_any = false;
        for pending in self.writes.values_mut() {
            if let Stage::Written { leader, since, .. } = pending.stage
                && leader == n
                && now.saturating_sub(since) >= COMMIT_TIMEOUT
            {
                pending.stage = Stage::Ended(WriteOutcome::TimedOut(COMMIT_PHASE));
                has_ended_any = true;
            }
        }
        if has_ended_any {
            self.touch();
        }
    }

    /// Cancels the in-flight writes of a leader that steps down. They may still be replicated.
    pub(super) fn cancel_writes(&mut self, n: NodeIx) {
        for pending in self.writes.values_mut() {
            if let Stage::Written { leader, .. } = pending.stage
                && leader == n
            {
                pending.stage = if pending.client == n {
                    Stage::Ended(WriteOutcome::TimedOut(CANCELED))
                } else {
                    // The leader sends no response, so the forwarding node keeps waiting.
                    Stage::Forwarded { leader, request: None }
                };
            }
        }
        self.touch();
    }

    /// Fails the pending writes of clients whose connections closed because the process exited.
    pub(super) fn end_writes_of(&mut self, n: NodeIx) {
        for pending in self.writes.values_mut() {
            if pending.client == n && !matches!(pending.stage, Stage::Ended(_)) {
                pending.stage = Stage::Ended(WriteOutcome::TimedOut(CANCELED));
            }
        }
    }

    fn write_at_leader(&mut self, n: NodeIx, stream: &str, expected: ExpectedRevision, write: Write) -> Verdict {
        match write {
            Write::Append(events) => self.write_events(n, stream, expected, &events),
            Write::Delete => self.write_delete(n, stream, expected),
            Write::Tombstone => self.write_tombstone(n, stream, expected),
        }
    }

    fn write_events(
        &mut self,
        n: NodeIx,
        stream: &str,
        expected: ExpectedRevision,
        events: &[ProposedEvent],
    ) -> Verdict {
        let bytes: usize = events.iter().map(|e| e.data.len() + e.metadata.len()).sum();
        if bytes > MAX_APPEND {
            return Verdict::Ended(WriteOutcome::TooLarge);
        }

        let (next, undelete) = match self.check(n, stream, expected, events) {
            Check::Write { next, undelete } => (next, undelete),
            Check::Duplicate { last, position, at } => {
                return Verdict::Written(at + 1, WriteOutcome::Done { last_revision: Some(last), position });
            }
            Check::Refused(outcome) => return Verdict::Ended(outcome),
        };
        if events.is_empty() {
            let position = self.nodes[n].log.end();
            return Verdict::Ended(WriteOutcome::Done { last_revision: next.checked_sub(1), position });
        }

        if undelete {
            self.write_metadata(n, stream, json!({ "$tb": next }));
        }
        let soft_deleted_original =
            stream.strip_prefix("$$").filter(|original| self.nodes[n].log.is_soft_deleted(original));
        let mut position = 0;
        for (event, revision) in events.iter().zip(next..) {
            position = self.write_record(n, stream, revision, event, 0);
            if let Some(p) = &mut self.nodes[n].process {
                p.ids.insert(event.id, stream, revision);
            }
        }
        if let (Some(original), Some(metadata)) = (soft_deleted_original, events.last()) {
            self.undelete_with(n, original, metadata);
        }

        let last = next + events.len() as u64 - 1;
        Verdict::Written(self.nodes[n].log.len(), WriteOutcome::Done { last_revision: Some(last), position })
    }

    /// A write of its metadata undeletes a soft-deleted stream. It then reads as empty, and keeps its revision.
    fn undelete_with(&mut self, n: NodeIx, stream: &str, metadata: &ProposedEvent) {
        let mut content: Map<String, Value> = serde_json::from_slice(&metadata.data).unwrap_or_default();
        let next = self.nodes[n].log.next_revision(stream);
        content.insert("$tb".to_owned(), next.into());
        self.write_metadata(n, stream, Value::Object(content));
    }

    /// Checks the expected revision of a stream (`IndexWriter.CheckCommit`).
    fn check(&self, n: NodeIx, stream: &str, expected: ExpectedRevision, events: &[ProposedEvent]) -> Check {
        let log = &self.nodes[n].log;
        let current = log.last_revision(stream);
        if current == Some(DELETED) {
            return Check::Refused(WriteOutcome::StreamDeleted);
        }

        // A process that has written the metadata before the hard delete still has its revision cached.
        let is_cached = || self.nodes[n].process.as_ref().is_some_and(|process| process.ids.has_stream(stream));
        if log.is_metadata_of_deleted(stream, usize::MAX) && !is_cached() {
            return Check::Refused(WriteOutcome::StreamDeleted);
        }

        let wrong = || Check::Refused(WriteOutcome::WrongExpectedVersion { current });
        let deleted = log.is_soft_deleted(stream);
        let next = current.map_or(0, |c| c + 1);
        let write = Check::Write { next, undelete: deleted };
        match expected {
            ExpectedRevision::StreamExists if deleted => Check::Refused(WriteOutcome::StreamDeleted),
            // The server compares the id with revision 0, although the soft delete hides that.
            ExpectedRevision::NoStream if deleted => self.check_duplicate(n, stream, 0, events).unwrap_or(write),
            ExpectedRevision::Any if deleted => write,
            ExpectedRevision::StreamExists if current.is_none() => wrong(),
            ExpectedRevision::Any | ExpectedRevision::StreamExists => {
                self.check_ids(n, stream, events).unwrap_or(write)
            }
            ExpectedRevision::NoStream if current.is_none() => write,
            ExpectedRevision::Exact(e) if current == Some(e) => write,
            ExpectedRevision::Exact(e) if current.is_none_or(|c| e > c) => wrong(),
            ExpectedRevision::NoStream | ExpectedRevision::Exact(_) if events.is_empty() => wrong(),
            ExpectedRevision::NoStream => self.check_duplicate(n, stream, 0, events).unwrap_or_else(wrong),
            ExpectedRevision::Exact(e) => self.check_duplicate(n, stream, e + 1, events).unwrap_or_else(wrong),
        }
    }

    /// Checks whether the stream already has exactly these events, starting at revision `first`.
    fn check_duplicate(&self, n: NodeIx, stream: &str, first: u64, events: &[ProposedEvent]) -> Option<Check> {
        let log = &self.nodes[n].log;
        let mut duplicate = None;
        for (event, revision) in events.iter().zip(first..) {
            let (at, record) = log.event(stream, revision)?;
            if record.id != event.id {
                return None;
            }
            duplicate = Some(Check::Duplicate { last: revision, position: record.position, at });
        }
        duplicate
    }

    /// Checks the id cache for a recent write of these events. Returns `None` if there was none.
    fn check_ids(&self, n: NodeIx, stream: &str, events: &[ProposedEvent]) -> Option<Check> {
        let node = &self.nodes[n];
        let ids = &node.process.as_ref()?.ids;
        let is_cached = |event: &ProposedEvent| ids.revision(&event.id, stream).is_some();
        if !events.first().is_some_and(is_cached) {
            return None;
        }
        if !events.iter().all(is_cached) {
            let current = node.log.last_revision(stream);
            return Some(Check::Refused(WriteOutcome::WrongExpectedVersion { current }));
        }

        let last_event = events.last()?;
        let last = ids.revision(&last_event.id, stream)?;
        let (at, record) = node.log.event(stream, last)?;
        Some(Check::Duplicate { last, position: record.position, at })
    }

    fn write_delete(&mut self, n: NodeIx, stream: &str, expected: ExpectedRevision) -> Verdict {
        let log = &self.nodes[n].log;
        let current = log.last_revision(stream);
        if current.is_none() && log.last_revision(&format!("$${stream}")).is_none() {
            return Verdict::Ended(WriteOutcome::WrongExpectedVersion { current });
        }
        if let Some(outcome) = self.check_no_events(n, stream, expected) {
            return Verdict::Ended(outcome);
        }

        let position = self.write_metadata(n, stream, json!({ "$tb": DELETED }));
        Verdict::Written(self.nodes[n].log.len(), WriteOutcome::Done { last_revision: current, position })
    }

    fn write_tombstone(&mut self, n: NodeIx, stream: &str, expected: ExpectedRevision) -> Verdict {
        if let Some(outcome) = self.check_no_events(n, stream, expected) {
            return Verdict::Ended(outcome);
        }

        let event = ProposedEvent {
            id: self.random.ids.uuid(),
            event_type: "$streamDeleted".to_owned(),
            is_json: false,
            data: Vec::new(),
            metadata: Vec::new(),
        };
        let position = self.write_record(n, stream, DELETED, &event, 0);
        Verdict::Written(self.nodes[n].log.len(), WriteOutcome::Done { last_revision: Some(DELETED), position })
    }

    /// Checks the expected revision of a delete or tombstone, and returns the failure, if any.
    fn check_no_events(&self, n: NodeIx, stream: &str, expected: ExpectedRevision) -> Option<WriteOutcome> {
        match self.check(n, stream, expected, &[]) {
            Check::Refused(outcome) => Some(outcome),
            Check::Write { .. } | Check::Duplicate { .. } => None,
        }
    }

    fn write_metadata(&mut self, n: NodeIx, stream: &str, content: Value) -> u64 {
        let metastream = format!("$${stream}");
        let revision = self.nodes[n].log.next_revision(&metastream);
        let event = ProposedEvent {
            id: self.random.ids.uuid(),
            event_type: "$metadata".to_owned(),
            is_json: true,
            data: content.to_string().into_bytes(),
            metadata: Vec::new(),
        };
        self.write_record(n, &metastream, revision, &event, 0)
    }

    /// Appends one record, padded by `padding` bytes, and returns its position.
    fn write_record(&mut self, n: NodeIx, stream: &str, revision: u64, event: &ProposedEvent, padding: u64) -> u64 {
        let position = self.nodes[n].log.end();
        let record = Record {
            position,
            size: record_size(stream, event.data.len(), event.metadata.len()) + padding,
            stream: stream.to_owned(),
            revision,
            id: event.id,
            event_type: event.event_type.clone(),
            is_json: event.is_json,
            data: event.data.clone(),
            metadata: event.metadata.clone(),
            created_ticks: self.ticks(),
        };
        self.append(n, Arc::new(Stored { record, epoch: None }));
        position
    }

    /// Writes one filler record of `bytes` bytes, simulating another client.
    fn write_filler(&mut self, n: NodeIx, bytes: u64) {
        let revision = self.nodes[n].log.next_revision(LOAD_STREAM);
        let event = ProposedEvent {
            id: self.random.ids.uuid(),
            event_type: "loadWritten".to_owned(),
            is_json: true,
            data: Value::Object(Map::new()).to_string().into_bytes(),
            metadata: Vec::new(),
        };
        let padding = bytes.saturating_sub(record_size(LOAD_STREAM, event.data.len(), 0));
        self.write_record(n, LOAD_STREAM, revision, &event, padding);
    }

    /// Writes the next batch of background load, if there is a working leader.
    pub(super) fn load(&mut self) {
        if let Some(n) = self.leader()
            && !self.nodes[n].frozen
            && !self.nodes[n].volume_hangs
        {
            let bytes = self.config.load_bytes_per_second as f64 * self.load_interval().as_secs_f64();
            self.write_filler(n, bytes as u64);
        }
        self.schedule(self.load_interval(), Event::Load);
    }

    pub(super) fn load_interval(&self) -> Duration {
        if self.config.load_bytes_per_second <= SMALL_LOAD { SMALL_LOAD_INTERVAL } else { LOAD_INTERVAL }
    }

    /// Writes the initial log, in records small enough for a catch-up to show progress.
    pub(super) fn write_initial_log(&mut self, n: NodeIx) {
        let mut left = self.config.initial_log_bytes;
        let piece = (left / 256).max(4 << 20);
        while left > 0 {
            let bytes = left.min(piece);
            self.write_filler(n, bytes);
            left -= bytes;
        }
    }
}

fn not_handled(why: NotHandled) -> WriteStart {
    WriteStart::Now(WriteOutcome::NotHandled(why))
}

//! A node's log: records shared between nodes, a stream index, and reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::filter::CompiledFilter;
use super::metadata;
use super::scavenge::Checkpoint;
use crate::model::{AllStart, Direction, ReadOutcome, Record, StreamPage, StreamStart};
use esdb_rollout_core::domain::ids::ProcessId;

/// The revision of a tombstone, and the `$tb` of a soft-deleted stream (`long.MaxValue`).
pub const DELETED: u64 = u64::MAX >> 1;
/// Stream of the epoch records: hidden from reads of `$all`.
pub const EPOCH_STREAM: &str = "$epoch-information";

/// A page of `$all`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllPage {
    /// The records that match.
    pub records: Vec<Record>,
    /// The start of the next page: after the last scanned record for forward reads, at that record for backward reads.
    pub next: u64,
    /// The number of records scanned.
    pub looked: usize,
    /// The position of the last record scanned.
    pub last: Option<u64>,
    /// Whether the end (backwards: the beginning) was reached.
    pub end: bool,
}

/// An epoch: one leader's term, which starts with an epoch record in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Epoch {
    pub number: i32,
    pub id: Uuid,
    pub position: u64,
    pub leader: ProcessId,
}

/// A record, and the epoch that it begins if it is an epoch record.
#[derive(Debug)]
pub(super) struct Stored {
    pub record: Record,
    pub epoch: Option<Epoch>,
}

/// The retention settings in a stream's metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Retention {
    pub max_count: Option<u64>,
    pub max_age: Option<Duration>,
    pub truncate_before: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    records: Vec<Arc<Stored>>,
    streams: BTreeMap<String, Vec<usize>>,
    epochs: Vec<Epoch>,
    /// The indices of the records that scavenges have erased. They stay in `records`, so that indices do not change.
    pub erased: BTreeSet<usize>,
    pub checkpoint: Checkpoint,
}

impl Log {
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the size in bytes, which is also the position of the next record.
    pub fn end(&self) -> u64 {
        self.end_of(self.records.len())
    }

    /// Bytes of the first `len` records.
    pub fn end_of(&self, len: usize) -> u64 {
        let Some(last) = len.min(self.records.len()).checked_sub(1) else { return 0 };
        let record = &self.records[last].record;
        record.position + record.size
    }

    pub fn get(&self, at: usize) -> Option<&Arc<Stored>> {
        self.records.get(at)
    }

    pub fn records(&self) -> &[Arc<Stored>] {
        &self.records
    }

    pub fn epoch(&self) -> Option<&Epoch> {
        self.epochs.last()
    }

    pub fn push(&mut self, stored: Arc<Stored>) {
        let at = self.records.len();
        match self.streams.get_mut(stored.record.stream.as_str()) {
            Some(list) => list.push(at),
            None => {
                self.streams.insert(stored.record.stream.clone(), vec![at]);
            }
        }
        if let Some(epoch) = stored.epoch {
            self.epochs.push(epoch);
        }
        self.records.push(stored);
    }

    /// Removes all but the first `len` records.
    pub fn truncate(&mut self, len: usize) {
        self.erased.retain(|at| *at < len);
        self.checkpoint.truncate(len);
        while self.records.len() > len {
            let Some(gone) = self.records.pop() else { break };
            if gone.epoch.is_some() {
                self.epochs.pop();
            }
            if let Some(list) = self.streams.get_mut(gone.record.stream.as_str()) {
                list.pop();
                if list.is_empty() {
                    self.streams.remove(gone.record.stream.as_str());
                }
            }
        }
    }

    /// Returns the length of the common prefix of two logs. Binary search works because diverged logs never converge.
    pub fn common(&self, other: &Log) -> usize {
        let mut same = 0;
        let mut parted = self.len().min(other.len()) + 1;
        // Invariant: the first `same` records are common, the first `parted` are not (or do not exist).
        while parted - same > 1 {
            let middle = usize::midpoint(same, parted);
            if Arc::ptr_eq(&self.records[middle - 1], &other.records[middle - 1]) {
                same = middle;
            } else {
                parted = middle;
            }
        }
        same
    }

    /// Returns the revision of a stream's last event, including uncommitted events.
    pub fn last_revision(&self, stream: &str) -> Option<u64> {
        self.streams.get(stream).and_then(|list| list.last()).map(|&at| self.records[at].record.revision)
    }

    /// Returns the revision that a stream's next event gets.
    pub(super) fn next_revision(&self, stream: &str) -> u64 {
        self.last_revision(stream).map_or(0, |last| last + 1)
    }

    /// Returns the log index of a stream's last event among the first `visible` records.
    pub fn last_index(&self, stream: &str, visible: usize) -> Option<usize> {
        self.streams.get(stream)?.iter().rev().find(|&&at| at < visible).copied()
    }

    /// Returns the log index and the record of the event with this revision.
    pub fn event(&self, stream: &str, revision: u64) -> Option<(usize, &Record)> {
        let list = self.streams.get(stream)?;
        let at = *list.get(usize::try_from(revision).ok()?)?;
        let record = &self.records[at].record;
        (record.revision == revision).then_some((at, record))
    }

    /// Returns a stream's retention settings, considering only the first `visible` records.
    pub fn rules(&self, stream: &str, visible: usize) -> Retention {
        if stream.starts_with("$$") {
            return Retention { max_count: Some(1), ..Retention::default() };
        }

        let newest = self.streams.get(&format!("$${stream}")).and_then(|list| {
            let known = list.partition_point(|&at| at < visible);
            known.checked_sub(1).map(|last| &self.records[list[last]].record)
        });
        let metadata = newest.map(metadata::in_effect).unwrap_or_default();
        let positive = |key: &str| metadata[key].as_u64().filter(|value| *value > 0);
        Retention {
            max_count: positive("$maxCount"),
            max_age: positive("$maxAge").map(Duration::from_secs),
            truncate_before: metadata["$tb"].as_u64(),
        }
    }

    /// Returns whether this is the metadata stream of a stream that one of the first `visible` records has hard-deleted.
    pub fn is_metadata_of_deleted(&self, stream: &str, visible: usize) -> bool {
        let last = stream.strip_prefix("$$").and_then(|subject| self.last_index(subject, visible));
        last.is_some_and(|at| self.records[at].record.revision == DELETED)
    }

    /// Returns whether a stream is soft-deleted, including by an uncommitted record.
    pub fn is_soft_deleted(&self, stream: &str) -> bool {
        self.rules(stream, usize::MAX).truncate_before == Some(DELETED)
    }

    /// Reads a stream from the first `visible` records. `now_ticks` is the wall-clock time, for `$maxAge`.
    pub fn read_stream(
        &self,
        visible: usize,
        now_ticks: i64,
        stream: &str,
        from: StreamStart,
        direction: Direction,
        max: usize,
    ) -> ReadOutcome<StreamPage> {
        if self.is_metadata_of_deleted(stream, visible) {
            return ReadOutcome::StreamDeleted;
        }

        let list = self.streams.get(stream).map_or(&[][..], Vec::as_slice);
        let list = &list[..list.partition_point(|&at| at < visible)];
        let Some(&last_at) = list.last() else { return ReadOutcome::NoStream };
        let last = self.records[last_at].record.revision;
        if last == DELETED {
            return ReadOutcome::StreamDeleted;
        }

        let rules = self.rules(stream, visible);
        if rules.truncate_before == Some(DELETED) {
            return ReadOutcome::NoStream;
        }

        let first = self.first_retained(list, last, rules, now_ticks);

        // Revisions can serve as indices because erased records keep their place in the list.
        let range = |low: u64, high: u64| {
            (low..high).filter_map(|n| usize::try_from(n).ok()).map(|n| self.records[list[n]].record.clone())
        };
        let records = match direction {
            Direction::Forwards => {
                let low = match from {
                    StreamStart::Start => 0,
                    StreamStart::End => last + 1,
                    StreamStart::Revision(n) => n,
                };
                let low = low.max(first).min(last + 1);
                range(low, last + 1).take(max).collect()
            }
            Direction::Backwards => {
                let high = match from {
                    StreamStart::Start => 0,
                    StreamStart::End => last,
                    StreamStart::Revision(n) => n.min(last),
                };
                range(first, (high + 1).max(first)).rev().take(max).collect()
            }
        };
        ReadOutcome::Found(StreamPage { records, first, last })
    }

    /// Returns the first revision that `rules` do not hide, or `last + 1` if they hide all. `list` has the log indices
    /// of the stream's events, and `last` is its last revision.
    fn first_retained(&self, list: &[usize], last: u64, rules: Retention, now_ticks: i64) -> u64 {
        let mut first = rules.truncate_before.unwrap_or(0);
        if let Some(count) = rules.max_count {
            first = first.max((last + 1).saturating_sub(count));
        }
        if let Some(age) = rules.max_age {
            let oldest_ticks = now_ticks.saturating_sub(i64::try_from(age.as_nanos() / 100).unwrap_or(i64::MAX));
            let expired = list.partition_point(|&at| self.records[at].record.created_ticks < oldest_ticks);
            first = first.max(expired as u64);
        }
        first.min(last + 1)
    }

    /// Reads `$all` from the first `visible` records, scanning at most `max_search` of them.
    pub fn read_all(
        &self,
        visible: usize,
        from: AllStart,
        direction: Direction,
        filter: Option<&CompiledFilter>,
        max: usize,
        max_search: Option<usize>,
    ) -> AllPage {
        let known = &self.records[..visible.min(self.records.len())];
        let mut at = match from {
            AllStart::Start => 0,
            AllStart::End => known.len(),
            AllStart::Position(position) => known.partition_point(|stored| stored.record.position < position),
        };

        let is_full = |page: &AllPage| page.records.len() >= max || max_search.is_some_and(|most| page.looked >= most);
        let scan = |page: &mut AllPage, at: usize| {
            let record = &known[at].record;
            let exists = record.stream != EPOCH_STREAM && !self.erased.contains(&at);
            if exists && filter.is_none_or(|f| f.matches(&record.stream, &record.event_type)) {
                page.records.push(record.clone());
            }
            page.looked += 1;
            page.last = Some(record.position);
        };

        let mut page = AllPage { records: Vec::new(), next: 0, looked: 0, last: None, end: false };
        match direction {
            Direction::Forwards => {
                while at < known.len() && !is_full(&page) {
                    scan(&mut page, at);
                    at += 1;
                }
                page.end = at == known.len();
                page.next = match from {
                    AllStart::Position(position) if page.looked == 0 => position,
                    AllStart::Start | AllStart::End | AllStart::Position(_) => self.end_of(at),
                };
            }
            Direction::Backwards => {
                while at > 0 && !is_full(&page) {
                    at -= 1;
                    scan(&mut page, at);
                }
                page.end = at == 0;
                page.next = self.end_of(at);
            }
        }
        page
    }
}

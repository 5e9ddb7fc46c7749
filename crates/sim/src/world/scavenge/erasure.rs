//! Decides which records a scavenge removes from a node's disk.

use std::collections::BTreeMap;

use serde_json::Value;

use super::POINTS;
use crate::model::Record;
use crate::world::log::{DELETED, Log, Retention};

/// Chunk files are aligned to this size, so erasing a few small events reclaims nothing.
const ALIGNMENT: u64 = 4096;

/// Erases the deleted and expired events that precede the point at index `point`. Returns the bytes reclaimed.
pub(super) fn erase(log: &mut Log, point: usize) -> u64 {
    let Some(Record { data, created_ticks, .. }) = log.get(point).map(|stored| &stored.record) else { return 0 };
    // Use the threshold that is stored in the point, even if the run was started with a different one.
    let threshold = serde_json::from_slice::<Value>(data).ok().and_then(|point| point["threshold"].as_i64());

    let records: Vec<(usize, &Record)> = log.records()[..point].iter().map(|s| &s.record).enumerate().collect();
    let last_revisions: BTreeMap<&str, u64> = records.iter().map(|(_, r)| (r.stream.as_str(), r.revision)).collect();
    let streams: BTreeMap<&str, (u64, Retention)> =
        last_revisions.into_iter().map(|(stream, last)| (stream, (last, log.rules(stream, point)))).collect();
    let is_removable = |at: usize, record: &Record| {
        let (last, retention) = streams[record.stream.as_str()];
        !log.erased.contains(&at) && is_obsolete(record, last, retention, *created_ticks)
    };

    let mut erased = Vec::new();
    let mut saved = 0;
    // Each point closes a chunk. A chunk's weight is twice the number of its removable records.
    for chunk in records.split_inclusive(|(_, record)| record.stream == POINTS) {
        let removable: Vec<_> = chunk.iter().filter(|(at, record)| is_removable(*at, record)).collect();
        let weight = 2 * removable.len() as i64;
        if weight > threshold.unwrap_or(0) {
            let bytes: u64 = removable.iter().map(|(_, record)| record.size).sum();
            saved += bytes / ALIGNMENT * ALIGNMENT;
            erased.extend(removable.iter().map(|(at, _)| *at));
        }
    }
    log.erased.extend(erased);
    saved
}

/// Whether a record is deleted or expired. `last` is its stream's last revision, and `now_ticks` the point's time.
fn is_obsolete(record: &Record, last: u64, retention: Retention, now_ticks: i64) -> bool {
    // A stream's last record always stays. After a hard delete, that record is the tombstone.
    if record.revision == last {
        return false;
    }
    let age_ticks = u128::try_from(now_ticks - record.created_ticks).unwrap_or(0);
    last == DELETED
        || retention.truncate_before.is_some_and(|first| record.revision < first)
        || retention.max_count.is_some_and(|count| last - record.revision >= count)
        || retention.max_age.is_some_and(|age| age_ticks * 100 > age.as_nanos())
}

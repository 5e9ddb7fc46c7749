//! Fuzz target for streams: decoding, folding, deciding and rendering must not panic. Each input line is one event, as
//! in `tests/fixtures/projections/*.jsonl`.

#[path = "../../../crates/worker/tests/world/hostile/unseen.rs"]
mod unseen;

use std::time::Duration;

use esdb_rollout::domain::ids::{Revision, StreamName};
use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::domain::time::Moment;
use esdb_rollout::lifecycle::state::fold;
use esdb_rollout::ports::StoredEvent;
use esdb_rollout_core::codec::decode;
use esdb_rollout_core::update::History;
use serde_json::Value;
use uuid::Uuid;

/// Longer inputs only slow the fuzzer down.
const EVENTS_MAX: usize = 64;

fn stored(n: usize, line: &[u8]) -> StoredEvent {
    let event: Option<Value> = serde_json::from_slice(line).ok();
    let field = |name: &str| event.as_ref().and_then(|e| e.get(name)).cloned().unwrap_or_default();
    StoredEvent {
        stream: StreamName::from("clusterUpdate-x"),
        revision: Revision(n as u64),
        position: None,
        id: Uuid::from_u128(n as u128),
        event_type: field("type").as_str().unwrap_or("PauseRequested").to_owned(),
        data: field("data"),
        metadata: field("metadata"),
        is_json: event.is_some(),
        created: jiff::Timestamp::UNIX_EPOCH,
    }
}

/// Asserts that folding is deterministic and can be resumed, then runs the decision logic and the views on the result.
pub fn check_stream(bytes: &[u8]) {
    // The hash selects where the stream is split, and the state of the instances.
    let hash = bytes.iter().fold(0_u8, |sum, b| sum.wrapping_mul(31).wrapping_add(*b));
    let lines = bytes.split(|b| *b == b'\n').take(EVENTS_MAX);
    let folded: History = lines.enumerate().map(|(n, line)| decode(&stored(n, line), Moment::default())).collect();
    let history = folded.recorded();
    let whole = fold(history);

    let cut = usize::from(hash) % (history.len() + 1);
    let mut resumed = fold(&history[..cut]);
    history[cut..].iter().for_each(|recorded| resumed.evolve(recorded));

    // Events that were already applied are ignored.
    history[..cut].iter().for_each(|recorded| resumed.evolve(recorded));
    assert_eq!(resumed, whole, "folded in two parts");
    assert_eq!(fold(history), whole, "folded again");

    let instance_states =
        [None, Some(InstanceState::Running), Some(InstanceState::Stopped), Some(InstanceState::Terminated)];
    for now in [Duration::from_secs(1), Duration::from_secs(100_000_000)] {
        unseen::look(&folded, instance_states[usize::from(hash) % instance_states.len()], Moment(now));
    }
}

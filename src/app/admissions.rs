//! Reads a cluster's admission stream, and explains why a requested update has not started.

use crate::app::Warn;
use crate::app::failure::Failure;
use crate::app::tracked::read_state;
use crate::codec::Admissions;
use crate::config::{Config, DEFAULT_MAX_CONCURRENT};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::event::Number;
use crate::update::state::State;
use crate::views::why::{Why, awaiting_its_turn};
use crate::worker::{Queue, read_all};

/// The admissions of a cluster.
pub async fn admissions(log: &dyn EventLog, cluster: &ClusterName) -> Result<Admissions, Failure> {
    let events = read_all(log, &cluster.admission_stream(), Revision(0)).await;
    events
        .map(|e| Admissions::fold(&e))
        .map_err(|e| Failure::from(e).during(format!("reading the updates of {cluster}")))
}

/// The same as the store's nodes hold them, where it has no leader.
pub(crate) async fn admissions_without_leader(log: &dyn EventLog, cluster: &ClusterName) -> Admissions {
    let copies = log.read_everywhere(&cluster.admission_stream()).await;
    let longest = copies.into_iter().map(|copy| copy.events).max_by_key(Vec::len);
    longest.map(|events| Admissions::fold(&events)).unwrap_or_default()
}

/// Failures in a row that are counted for people.
const FAILURES_SHOWN: usize = 20;

/// Why an update that was admitted and that no worker has taken does not begin, as far as the streams say.
pub(crate) async fn queue_wait(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
    state: &State,
    warn: Warn,
) -> Result<Option<Why>, Failure> {
    if state.holder.is_some() || state.end.is_some() {
        return Ok(None);
    }
    let mut queue = Queue::default();
    match queue.read(log, config.clusters.keys()).await {
        Ok(()) => {}
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            warn(&format!("what it waits for cannot be read: {error}"));
            return Ok(None);
        }
        Err(error @ ReadError::Unavailable { .. }) => {
            return Err(Failure::from(error).during("reading the admissions".to_owned()));
        }
    }
    queue_wait_in(&mut queue, log, clock, config, update).await
}

/// The same, by the admissions as they were last read.
pub async fn queue_wait_in(
    queue: &mut Queue,
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<Option<Why>, Failure> {
    let Some(ahead) = queue.ahead_of(update) else { return Ok(None) };
    let limit = config.store.as_ref().map_or(DEFAULT_MAX_CONCURRENT, |s| s.max_concurrent_updates);
    let number = |name: &str, n: usize| Number { name: name.into(), value: n as f64 };
    if ahead >= limit {
        return Ok(Some(Why {
            code: "waitsForRoom".into(),
            detail: "other updates go first, and no more may run at a time (max_concurrent_updates)".into(),
            numbers: vec![number("updates ahead", ahead), number("may run", limit)],
            remedy: None,
        }));
    }
    let failed = queue.failures_in_a_row(log, clock, FAILURES_SHOWN).await;
    let failed = failed.map_err(|e| Failure::from(e).during("reading the updates before".to_owned()))?;
    Ok((failed > 0).then(|| Why {
        code: "failuresInARow".into(),
        detail: "no worker has taken it; the updates before it failed, and workers may begin no new one after that (--stop-after-failures)".into(),
        numbers: vec![number("failed", failed)],
        remedy: Some("look at them with `list`, then: esdb-rollout resume --after-failures".into()),
    }))
}

/// What a request waits for that supersedes another update, as far as the streams say.
pub async fn supersede_wait(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    state: &State,
) -> Result<Option<Why>, Failure> {
    let waits = state.holder.is_none() && state.end.is_none();
    let Some(request) = state.request.as_ref().filter(|r| waits && r.supersedes.is_some()) else { return Ok(None) };
    let active = admissions(log, &request.cluster).await?.active.filter(|active| *active != update);
    let theirs = match active {
        Some(active) => Some((active, read_state(log, clock, active).await?.1)),
        None => None,
    };
    Ok(awaiting_its_turn(state, theirs.as_ref().map(|(active, state)| (*active, state)), clock.wall()))
}

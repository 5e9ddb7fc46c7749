//! Listens to the worker that holds an update, for whoever tells people.

use std::time::Duration;

use super::heartbeat::{beat_of, elders_of};
use crate::aggregate::{Entry, History};
use crate::codec::written_at;
use crate::domain::ids::{Address, UPDATE_PREFIX, UpdateId};
use crate::lease::{HEARTBEAT_EVERY, LEASE};
use crate::ports::{Clock, EventLog, StoredEvent};
use crate::update::state::{Recorded, State};
use crate::views::hearing::{Hearing, LastBeat};
use crate::views::trouble::Heard;

/// Events at the end of the log by which it is told who wrote last.
const LAST: usize = 10;

/// So many of them by others are no chance.
const OTHERS: usize = 3;

/// Reads the last heartbeat under the name of the worker that is listened to.
pub async fn listen(to: &mut Hearing, log: &dyn EventLog, clock: &dyn Clock) {
    match log.read_last(&to.worker().stream()).await {
        Ok(found) => {
            let written = found.as_ref().map_or(clock.wall(), written_at);
            let age = Duration::try_from(clock.wall().duration_since(written)).unwrap_or_default();
            let beat = beat_of(found.as_ref());
            let beat = beat.map(|(who, revision)| LastBeat::new(who, revision, elders_of(found.as_ref())));
            to.read(beat, age, clock.now());
            let with_all_others = match found.filter(|_| age >= LEASE) {
                Some(last) => all_fell_silent_with(&last, log).await,
                None => false,
            };
            to.fell_silent_with_all_others(with_all_others);
        }
        Err(error) => {
            tracing::debug!(%error, worker = %to.worker(), "its heartbeats cannot be read");
            to.read_failed(clock.now());
        }
    }
}

/// Whether others wrote to the store until this last heartbeat of a worker, and nobody has since. Then the store takes nothing, and the worker may live:
/// a store whose other voters' disks hang goes on answering reads.
async fn all_fell_silent_with(beat: &StoredEvent, log: &dyn EventLog) -> bool {
    // Who may not read the whole log does not know.
    let Ok((last, _)) = log.read_back(&[""], LAST, LAST).await else { return false };
    let Some(newest) = last.first() else { return false };
    let before =
        |event: &StoredEvent| Duration::try_from(newest.created.duration_since(event.created)).unwrap_or_default();
    let is_other =
        |event: &&StoredEvent| event.stream != beat.stream && !event.stream.as_str().starts_with(UPDATE_PREFIX);
    let others = last.iter().filter(is_other).filter(|event| before(event) <= LEASE);
    others.count() >= OTHERS && before(beat) <= 2 * HEARTBEAT_EVERY
}

/// An update as the nodes of a store hold it that has no leader, and what is heard of the others. `None` where none of them answers, or knows it.
/// `away`: for how long whoever asks has found no leader.
pub async fn hear_without_leader(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    away: Duration,
) -> Option<(Vec<Recorded>, State, Heard)> {
    let (history, heard) = read_without_leader(log, clock, update, away).await?;
    Some((history.recorded().to_vec(), history.state().clone(), heard))
}

/// The same, with the update's operation and the added events.
pub async fn read_without_leader(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    away: Duration,
) -> Option<(History, Heard)> {
    let copies = log.read_everywhere(&update.stream()).await;
    let answering: Vec<Address> = copies.iter().map(|copy| copy.node.clone()).collect();
    let events = copies.into_iter().map(|copy| copy.events).max_by_key(Vec::len).filter(|events| !events.is_empty())?;
    let history: History = events.iter().map(|event| Entry::decode(event, clock.now())).collect();
    let away = away.max(without_heartbeat(history.state(), log, clock).await);
    let heard = Heard::with_store_away(away).answered_by(history.state(), &answering);
    Some((history, heard))
}

/// How old the last heartbeat is that such a store has taken of the worker that holds the update: it was away before anybody asked.
async fn without_heartbeat(state: &State, log: &dyn EventLog, clock: &dyn Clock) -> Duration {
    let Some(holder) = state.holder.as_ref().filter(|_| state.end.is_none()) else { return Duration::ZERO };
    let copies = log.read_everywhere(&holder.worker.stream()).await;
    let last = copies.iter().filter_map(|copy| copy.events.last()).map(written_at).max();
    last.and_then(|last| Duration::try_from(clock.wall().duration_since(last)).ok()).unwrap_or_default()
}

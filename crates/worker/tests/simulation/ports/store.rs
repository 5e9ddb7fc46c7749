//! The faults of the event store's port.

use std::sync::atomic::Ordering;
use std::time::Duration;

use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::ports::{
    AppendError, Appended, EventLog, Expected, Feed, LocalRead, NewEvent, Position, ReadError, StartFrom, StoreProbe,
    StoredEvent, wrapper,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::FaultyPorts;
use crate::bugs::Bug;
use crate::invariants::{StoreRequest, who};
use crate::scenario::{FaultKind, Side, Site};

/// The event store client's timeout for one request.
const CALL_BUDGET: Duration = Duration::from_secs(5);

/// How long the client repeats a request that is denied.
const DENIED_AFTER: Duration = Duration::from_millis(700);

/// The longest delay of a late append.
const APPENDS_LATE: Duration = Duration::from_secs(12);

impl FaultyPorts {
    fn of_update(stream: &StreamName) -> Option<uuid::Uuid> {
        stream.as_str().strip_prefix("clusterUpdate-").and_then(|u| u.parse().ok())
    }

    fn acknowledged(&self, stream: &StreamName) {
        if let Some(update) = Self::of_update(stream) {
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.acknowledges(self.life.incarnation, update, now));
        }
    }

    /// Reports to the checker that a heartbeat, or an append to an update's stream, has returned.
    fn came_back(&self, stream: &StreamName, taken: bool, after: Duration) {
        if let Some(update) = Self::of_update(stream) {
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.writes(self.life.incarnation, update, now, taken.then_some(after)));
        } else if stream.as_str().starts_with("updateWorker-") {
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.beats(self.life.incarnation, now, taken.then_some(after)));
        }
    }

    fn served(&self, asked: StoreRequest, served: bool) {
        self.shared.checker(|c| c.answers(self.life.incarnation, asked, served));
    }

    fn counted(stream: &StreamName) -> bool {
        ["clusterUpdate-", "updatedCluster-", "updateWorkerCheckpoint"].iter().any(|of| stream.as_str().starts_with(of))
    }

    async fn read_fails<T>(&self, what: &str) -> Result<(), Result<T, ReadError>> {
        if self.life.is_cut(Side::Store) {
            sleep(Duration::from_secs(5)).await;
        } else if self.shared.denies_reads() {
            self.served(StoreRequest::Read, false);
            sleep(DENIED_AFTER).await;
            return Err(Err(ReadError::Denied { what: what.to_owned(), found: "access denied".into() }));
        } else if self.chance(|w| w.read_lost) {
            self.served(StoreRequest::Read, false);
            let now = self.shared.cluster.with(|w| w.now());
            let after = self.draw(|r| r.millis(1, 5000));
            self.shared.checker(|c| c.read_fails(self.life.incarnation, now, after));
            sleep(after).await;
        } else {
            return Ok(());
        }
        Err(Err(ReadError::Unavailable { what: what.to_owned(), found: "no response".into() }))
    }

    async fn appended(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        let unknown = || AppendError::Unknown { stream: stream.clone(), found: "no response".into() };
        let now = self.shared.cluster.with(|w| w.now());
        self.shared.checker(|c| events.iter().for_each(|e| c.sends(e.id, &e.event_type, self.life.incarnation, now)));
        if self.life.is_cut(Side::Store) {
            sleep(Duration::from_secs(5)).await;
            return Err(AppendError::Unavailable { stream: stream.clone(), found: "no response".into() });
        }

        if self.shared.denies_append(stream) {
            sleep(DENIED_AFTER).await;
            return Err(AppendError::Denied { stream: stream.clone(), found: "access denied".into() });
        }

        let planned = if Self::counted(stream) { self.shared.plan(Site::Append) } else { None };
        match planned {
            Some(FaultKind::CrashBefore) => self.die("before an append").await,
            Some(FaultKind::RequestLost) => {
                sleep(Duration::from_secs(5)).await;
                return Err(unknown());
            }
            Some(_) | None => {}
        }

        if self.chance(|w| w.append_lost) {
            let after = self.draw(|r| r.millis(1, 5000));
            sleep(after).await;
            return Err(unknown());
        }

        let slow = *self.shared.appends_take.lock().unwrap();
        let slow = match slow {
            Some(least) if self.shared.faulty.load(Ordering::SeqCst) => {
                Some(self.draw(|r| r.millis(least.as_millis() as u64, 2 * least.as_millis() as u64)))
            }
            Some(_) | None => None,
        };

        // An append that was sent arrives even if the sender crashes.
        let log = self.log.clone();
        let to = stream.clone();
        let ports = self.clone();
        let late = self.chance(|w| w.append_late).then(|| self.draw(|r| r.millis(1, APPENDS_LATE.as_millis() as u64)));
        let late = if planned == Some(FaultKind::Late) { Some(Duration::from_secs(7)) } else { late };
        let again = match planned {
            Some(FaultKind::Twice(after)) => Some(Duration::from_millis(after)),
            Some(_) | None => self.chance(|w| w.append_twice).then_some(Duration::ZERO),
        };

        let sent = tokio::spawn(async move {
            sleep(late.or(slow).unwrap_or_default()).await;
            let first = log.append(&to, expected, events.clone()).await;
            if let Some(after) = again {
                let once_more = async move {
                    let again = log.append(&to, expected, events).await;
                    ports.shared.note(format_args!("sent twice: {again:?}"));
                };
                if after.is_zero() {
                    once_more.await;
                } else {
                    tokio::spawn(async move {
                        sleep(after).await;
                        once_more.await;
                    });
                }
            }
            first
        });

        if late.is_some() {
            sleep(Duration::from_secs(5)).await;
            return Err(unknown());
        }

        let Ok(answer) = timeout(CALL_BUDGET, sent).await else { return Err(unknown()) };
        let answer = answer.expect("an append does not panic");
        match planned {
            Some(FaultKind::CrashAfter) => self.die("after an append").await,
            Some(FaultKind::ResponseLost) => {
                sleep(Duration::from_secs(5)).await;
                return Err(unknown());
            }
            Some(_) | None => {}
        }

        if self.chance(|w| w.append_response_lost) {
            let after = self.draw(|r| r.millis(1, 4000));
            sleep(after).await;
            return Err(unknown());
        }

        if answer.is_ok() {
            self.acknowledged(stream);
        }
        answer
    }

    /// Appends with the usual faults but without the injected bug.
    pub async fn append_without_bug(
        &self,
        s: &StreamName,
        e: Expected,
        v: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        self.appended(s, e, v).await
    }
}

impl wrapper::LogWrapper for FaultyPorts {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn append(&self, s: &StreamName, e: Expected, v: Vec<NewEvent>) -> Result<Appended, AppendError> {
        let kinds: Vec<String> = v.iter().map(|e| e.event_type.clone()).collect();
        let sent = Instant::now();
        if Self::counted(s) {
            self.may_die(&format!("before {}", kinds.join("+"))).await;
        }

        let answer = match self.shared.bug {
            Some(bug) => bug.append(self, s, e, v).await,
            None => self.appended(s, e, v).await,
        };

        if Self::counted(s) {
            if let Err(error) = &answer {
                self.shared.note(format_args!("{}: {}: {error}", who(self.life.incarnation), kinds.join("+")));
            }
            self.may_die(&format!("after {}", kinds.join("+"))).await;
        }
        self.sleep_after(kinds.join("+"));
        let answer = self.deliver(answer).await;

        // The cancellation that a superseding request appends does not come from the update's driver.
        if kinds != ["CancelRequested"] {
            self.came_back(s, answer.is_ok(), sent.elapsed());
        }

        // A conflict does not count as served, because the conflicting event may never be committed.
        self.served(StoreRequest::Append, answer.is_ok());
        answer
    }

    async fn read(&self, s: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        if let Err(failed) = self.read_fails(s.as_str()).await {
            return self.deliver(failed).await;
        }

        let mut answer = self.log.read(s, from, max).await;

        // Only the driver's reads count, and those are incremental. A read from revision 0 comes from the handling of a
        // command.
        if answer.is_ok() && from > Revision(0) {
            self.acknowledged(s);
        }

        if let (Some(bug), Ok(events)) = (self.shared.bug, &mut answer) {
            let own_ids = self.own_ids.lock().unwrap();
            for event in events {
                event.id = own_ids.get(&event.id).copied().unwrap_or(event.id);
                bug.reads(event);
                if self.life.is_session {
                    bug.session_reads(event);
                }
            }
        }
        self.deliver(answer).await
    }

    async fn read_last(&self, s: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        if let Some(heartbeat) = self.shared.bug.and_then(|bug| bug.invents_heartbeat(self, s)) {
            return Ok(Some(heartbeat));
        }

        if let Err(failed) = self.read_fails(s.as_str()).await {
            return self.deliver(failed).await;
        }

        let mut answer = self.log.read_last(s).await;
        if let (Some(bug), Ok(Some(event))) = (self.shared.bug, &mut answer) {
            bug.reads_last(self, s, event);
        }
        self.served(StoreRequest::Read, answer.is_ok());
        self.deliver(answer).await
    }

    async fn end_of_log(&self) -> Result<Option<Position>, ReadError> {
        if self.shared.denies_reads() {
            return Err(ReadError::Denied { what: "$all".into(), found: "access denied".into() });
        }
        let answer = self.log.end_of_log().await;
        self.served(StoreRequest::Read, answer.is_ok());
        answer
    }

    async fn subscribe(&self, from: StartFrom, p: &[&str]) -> mpsc::Receiver<Feed> {
        let mut inner = self.log.subscribe(from, p).await;
        let (to, feed) = mpsc::channel(64);
        let life = self.life.clone();
        tokio::spawn(async move {
            loop {
                let item = tokio::select! {
                    item = inner.recv() => item,
                    () = to.closed() => None,
                };

                let Some(item) = item else { return };
                loop {
                    let until = *life.silent_until.lock().unwrap();
                    let now = Instant::now();
                    if until <= now {
                        break;
                    }
                    // Sleep in steps, because a repair can end the silence early.
                    sleep_until(until.min(now + Duration::from_secs(1))).await;
                }

                if to.send(item).await.is_err() {
                    return;
                }
            }
        });
        feed
    }

    async fn set_max_count(&self, s: &StreamName, n: u64) -> Result<bool, AppendError> {
        if self.life.is_cut(Side::Store) {
            sleep(Duration::from_secs(5)).await;
            return Err(AppendError::Unavailable { stream: s.clone(), found: "no response".into() });
        }
        let answer = self.log.set_max_count(s, n).await;
        self.deliver(answer).await
    }

    async fn read_everywhere(&self, s: &StreamName) -> Vec<LocalRead> {
        if self.life.is_cut(Side::Store) || self.shared.denies_reads() {
            return self.deliver(Vec::new()).await;
        }
        let answer = self.log.read_everywhere(s).await;
        self.deliver(answer).await
    }

    async fn probe(&self) -> StoreProbe {
        if self.life.is_cut(Side::Store) {
            return self.deliver(StoreProbe { voters: 3, ..StoreProbe::default() }).await;
        }
        if self.shared.bug == Some(Bug::WaitsForTheStore) {
            return self.deliver(StoreProbe { voters: 3, answered: 3, leader_reported: true }).await;
        }
        let answer = self.log.probe().await;
        self.deliver(answer).await
    }
}

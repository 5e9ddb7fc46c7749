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

use super::{FaultyPorts, WorkerProcess};
use crate::bugs::Bug;
use crate::invariants::{StoreRequest, who};
use crate::restriction::{ACCESS, CHECKPOINT, OFFER};
use crate::scenario::{FaultKind, Side, Site};

/// The event store client's timeout for one request.
const CALL_BUDGET: Duration = Duration::from_secs(5);

/// How long the client repeats a request that is denied.
const DENIED_AFTER: Duration = Duration::from_millis(700);

/// The longest delay of a late append.
const APPENDS_LATE: Duration = Duration::from_secs(12);

impl FaultyPorts {
    /// Delivers the events as this process sees them, which an injected bug may alter.
    async fn deliver_events(
        &self,
        mut answer: Result<Vec<StoredEvent>, ReadError>,
    ) -> Result<Vec<StoredEvent>, ReadError> {
        answer.iter_mut().flatten().for_each(crate::bookings::age);
        if let (Some(bug), Ok(events)) = (self.shared.bug, &mut answer) {
            let own_ids = self.own_ids.lock().unwrap();
            for event in events {
                event.id = own_ids.get(&event.id).copied().unwrap_or(event.id);
                bug.reads(event);
                if self.process.is_session {
                    bug.session_reads(event);
                }
            }
        }
        self.deliver(answer).await
    }

    /// The update whose stream this is.
    fn update_of(stream: &StreamName) -> Option<uuid::Uuid> {
        stream.as_str().strip_prefix("clusterUpdate-").and_then(|id| id.parse().ok())
    }

    /// Reports to the checker that the event store has responded about an update's stream.
    fn report_contact(&self, stream: &StreamName) {
        if let Some(update) = Self::update_of(stream) {
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.acknowledges(self.process.incarnation, update, now));
        }
    }

    /// Reports to the checker how long a heartbeat, or an append to an update's stream, took. `None` is a failure.
    fn report_append_time(&self, stream: &StreamName, took: Option<Duration>) {
        if let Some(update) = Self::update_of(stream) {
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.writes(self.process.incarnation, update, now, took));
        } else if stream.as_str().starts_with("updateWorker-") {
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.beats(self.process.incarnation, now, took));
        }
    }

    /// Reports to the checker whether the event store has served a request.
    fn report_served(&self, request: StoreRequest, is_served: bool) {
        self.shared.checker(|c| c.answers(self.process.incarnation, request, is_served));
    }

    /// Whether an append to this stream is a [`Site::Append`], at which the worker can crash.
    fn is_fault_site(stream: &StreamName) -> bool {
        let prefixes = ["clusterUpdate-", "updatedCluster-"];
        let names = [ACCESS, CHECKPOINT, "updateWorkerReserved", OFFER];
        let subject = stream.as_str().trim_start_matches("$$");
        prefixes.iter().any(|prefix| stream.as_str().starts_with(prefix)) || names.contains(&subject)
    }

    /// If a fault affects this read, waits for as long as it takes to fail, and returns its error.
    async fn read_fault(&self, what: &str) -> Option<ReadError> {
        let unavailable = || ReadError::Unavailable { what: what.to_owned(), found: "no response".into() };
        if self.process.is_cut(Side::Store) {
            sleep(CALL_BUDGET).await;
            return Some(unavailable());
        }

        if self.shared.denies_reads() {
            self.report_served(StoreRequest::Read, false);
            sleep(DENIED_AFTER).await;
            return Some(ReadError::Denied { what: what.to_owned(), found: "access denied".into() });
        }

        if let Some(after) = self.chance_of_delay(|wire| wire.read_lost, 1, 5000) {
            self.report_served(StoreRequest::Read, false);
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.read_fails(self.process.incarnation, now, after));
            sleep(after).await;
            return Some(unavailable());
        }
        None
    }

    /// Appends with the usual faults but without the injected bug.
    pub async fn append_without_bug(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        let unknown = || AppendError::Unknown { stream: stream.clone(), found: "no response".into() };
        let now = self.shared.cluster.with(|w| w.now());
        self.shared
            .checker(|c| events.iter().for_each(|e| c.sends(e.id, &e.event_type, self.process.incarnation, now)));
        self.shared.checker(|c| c.access.sends(stream.as_str(), expected, &events));

        // Faults that keep the append from arriving.
        if self.process.is_cut(Side::Store) {
            sleep(CALL_BUDGET).await;
            return Err(AppendError::Unavailable { stream: stream.clone(), found: "no response".into() });
        }

        if self.shared.denies_append(stream) {
            sleep(DENIED_AFTER).await;
            return Err(AppendError::Denied { stream: stream.clone(), found: "access denied".into() });
        }

        let planned = if Self::is_fault_site(stream) { self.shared.plan(Site::Append) } else { None };
        match planned {
            Some(FaultKind::CrashBefore) => self.die("before an append").await,
            Some(FaultKind::RequestLost) => {
                sleep(CALL_BUDGET).await;
                return Err(unknown());
            }
            Some(_) | None => {}
        }

        if let Some(after) = self.chance_of_delay(|wire| wire.append_lost, 1, 5000) {
            sleep(after).await;
            return Err(unknown());
        }

        // Faults that delay or repeat it.
        let slow = self.draw_slow_append();
        let late = self.chance_of_delay(|wire| wire.append_late, 1, APPENDS_LATE.as_millis() as u64);
        let late = if planned == Some(FaultKind::Late) { Some(Duration::from_secs(7)) } else { late };
        let repeats_after = match planned {
            Some(FaultKind::Twice(after)) => Some(Duration::from_millis(after)),
            Some(_) | None => self.chance(|wire| wire.append_twice).then_some(Duration::ZERO),
        };

        // An append that was sent arrives even if the sender crashes.
        let arrives_after = late.or(slow).unwrap_or_default();
        let sent = tokio::spawn(self.clone().transmit(stream.clone(), expected, events, arrives_after, repeats_after));

        // Faults of its response.
        if late.is_some() {
            sleep(CALL_BUDGET).await;
            return Err(unknown());
        }

        let Ok(answer) = timeout(CALL_BUDGET, sent).await else { return Err(unknown()) };
        let answer = answer.expect("an append does not panic");
        match planned {
            Some(FaultKind::CrashAfter) => self.die("after an append").await,
            Some(FaultKind::ResponseLost) => {
                sleep(CALL_BUDGET).await;
                return Err(unknown());
            }
            Some(_) | None => {}
        }

        if let Some(after) = self.chance_of_delay(|wire| wire.append_response_lost, 1, 4000) {
            sleep(after).await;
            return Err(unknown());
        }

        if answer.is_ok() {
            self.report_contact(stream);
        }
        answer
    }

    /// Holds back a subscription's items while the process's subscriptions are silent.
    fn with_silences(&self, mut inner: mpsc::Receiver<Feed>) -> mpsc::Receiver<Feed> {
        let (sender, feed) = mpsc::channel(64);
        let process = self.process.clone();
        tokio::spawn(async move {
            loop {
                let item = tokio::select! {
                    item = inner.recv() => item,
                    () = sender.closed() => None,
                };
                let Some(item) = item else { return };

                wait_out_silence(&process).await;
                if sender.send(item).await.is_err() {
                    return;
                }
            }
        });
        feed
    }

    /// How long an append takes, if the event store is slow.
    fn draw_slow_append(&self) -> Option<Duration> {
        let least = (*self.shared.appends_take.lock().unwrap())?;
        if !self.shared.faulty.load(Ordering::SeqCst) {
            return None;
        }

        let least = least.as_millis() as u64;
        Some(self.draw(|r| r.millis(least, 2 * least)))
    }

    /// Delivers an append to the event store, once or twice. Returns the response to the first delivery.
    async fn transmit(
        self,
        stream: StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
        arrives_after: Duration,
        repeats_after: Option<Duration>,
    ) -> Result<Appended, AppendError> {
        sleep(arrives_after).await;
        let first = self.log.append(&stream, expected, events.clone()).await;
        let Some(repeats_after) = repeats_after else { return first };

        let repeat = async move {
            let second = self.log.append(&stream, expected, events).await;
            self.shared.note(format_args!("sent twice: {second:?}"));
        };
        if repeats_after.is_zero() {
            repeat.await;
        } else {
            tokio::spawn(async move {
                sleep(repeats_after).await;
                repeat.await;
            });
        }
        first
    }
}

impl wrapper::LogWrapper for FaultyPorts {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        let kinds: Vec<String> = events.iter().map(|e| e.event_type.clone()).collect();
        let sent = Instant::now();
        if Self::is_fault_site(stream) {
            self.may_die(&format!("before {}", kinds.join("+"))).await;
        }

        let answer = match self.shared.bug {
            Some(bug) => bug.append(self, stream, expected, events).await,
            None => self.append_without_bug(stream, expected, events).await,
        };

        if Self::is_fault_site(stream) {
            if let Err(error) = &answer {
                self.shared.note(format_args!("{}: {}: {error}", who(self.process.incarnation), kinds.join("+")));
            }
            self.may_die(&format!("after {}", kinds.join("+"))).await;
        }
        self.sleep_after(kinds.join("+"));
        let answer = self.deliver(answer).await;

        // The cancellation that a superseding request appends does not come from the update's driver.
        if kinds != ["CancelRequested"] {
            let took = if answer.is_ok() { Some(sent.elapsed()) } else { None };
            self.report_append_time(stream, took);
        }

        // A conflict does not count as served, because the conflicting event may never be committed.
        self.report_served(StoreRequest::Append, answer.is_ok());
        answer
    }

    async fn read(&self, stream: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        if let Some(error) = self.read_fault(stream.as_str()).await {
            return self.deliver(Err(error)).await;
        }

        let answer = self.log.read(stream, from, max).await;

        // Only the driver's reads count, and those are incremental. A read from revision 0 comes from the handling of a
        // command.
        if answer.is_ok() && from > Revision(0) {
            self.report_contact(stream);
        }

        self.deliver_events(answer).await
    }

    async fn read_latest(&self, stream: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        if let Some(error) = self.read_fault(stream.as_str()).await {
            return self.deliver(Err(error)).await;
        }

        let answer = self.log.read_latest(stream, max).await;
        self.report_served(StoreRequest::Read, answer.is_ok());
        self.deliver_events(answer).await
    }

    async fn read_last(&self, stream: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        if let Some(heartbeat) = self.shared.bug.and_then(|bug| bug.invents_heartbeat(self, stream)) {
            return Ok(Some(heartbeat));
        }

        if let Some(error) = self.read_fault(stream.as_str()).await {
            return self.deliver(Err(error)).await;
        }

        let mut answer = self.log.read_last(stream).await;
        if let (Some(bug), Ok(Some(event))) = (self.shared.bug, &mut answer) {
            bug.reads_last(self, stream, event);
        }
        self.report_served(StoreRequest::Read, answer.is_ok());
        self.deliver(answer).await
    }

    async fn end_of_log(&self) -> Result<Option<Position>, ReadError> {
        if self.shared.denies_reads() {
            return Err(ReadError::Denied { what: "$all".into(), found: "access denied".into() });
        }
        let answer = self.log.end_of_log().await;
        self.report_served(StoreRequest::Read, answer.is_ok());
        answer
    }

    async fn subscribe(&self, from: StartFrom, prefixes: &[&str]) -> mpsc::Receiver<Feed> {
        self.with_silences(self.log.subscribe(from, prefixes).await)
    }

    async fn subscribe_to_stream(&self, stream: &StreamName, from: Revision) -> mpsc::Receiver<Feed> {
        self.with_silences(self.log.subscribe_to_stream(stream, from).await)
    }

    async fn set_max_count(&self, stream: &StreamName, count: u64) -> Result<bool, AppendError> {
        if self.process.is_cut(Side::Store) {
            sleep(CALL_BUDGET).await;
            return Err(AppendError::Unavailable { stream: stream.clone(), found: "no response".into() });
        }
        let answer = self.log.set_max_count(stream, count).await;
        self.deliver(answer).await
    }

    async fn read_everywhere(&self, stream: &StreamName) -> Vec<LocalRead> {
        if self.process.is_cut(Side::Store) || self.shared.denies_reads() {
            return self.deliver(Vec::new()).await;
        }
        let answer = self.log.read_everywhere(stream).await;
        self.deliver(answer).await
    }

    async fn probe(&self) -> StoreProbe {
        if self.process.is_cut(Side::Store) {
            return self.deliver(StoreProbe { voters: 3, ..StoreProbe::default() }).await;
        }
        if self.shared.bug == Some(Bug::WaitsForTheStore) {
            return self.deliver(StoreProbe { voters: 3, answered: 3, leader_reported: true }).await;
        }
        let answer = self.log.probe().await;
        self.deliver(answer).await
    }
}

/// Waits until the process's subscription delivers again.
async fn wait_out_silence(process: &WorkerProcess) {
    loop {
        let until = *process.silent_until.lock().unwrap();
        let now = Instant::now();
        if until <= now {
            return;
        }
        // Sleep in steps, because a repair can end the silence early.
        sleep_until(until.min(now + Duration::from_secs(1))).await;
    }
}

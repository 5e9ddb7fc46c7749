//! Alerts for a booking that is an hour late or was rejected, and for a request that this worker leaves because of its
//! clock. Nobody may be watching it, and it is no active update.
//!
//! Each cluster and channel has a record of the bookings that may still need an alert. A worker claims an alert there
//! before it sends it. If the claim remains, because the delivery failed or the worker crashed, any worker repeats it.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::message::Message;
use super::receiver::{NotTaken, take_in_time};
use super::{Addressee, checkpoint_store};
use crate::codec::encode_record;
use crate::config::notify::Occasion;
use crate::domain::ids::{ClusterName, Revision, StreamName, UpdateId};
use crate::lifecycle::state::End;
use crate::ports::{AppendError, Expected, ReadError};
use crate::store::checkpoint::Checkpoint;
use crate::store::index;
use crate::store::locks::lock_own;
use crate::store::status::{Intervals, Scope, StatusReader, wrong_clock};
use crate::store::tracked::Tracked;
use crate::update::admission::{Candidate, Cause, Time, Verdict};
use crate::worker::Worker;

const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// How long a claim keeps other attempts away.
const CLAIM_LASTS: SignedDuration = SignedDuration::from_mins(5);

/// How many of the latest requests a channel without a record examines.
const FIRST_ENTRIES: u64 = 50;

/// Such a channel is new, so it gets no alert for an older rejection.
const FIRST_MAX_AGE: SignedDuration = SignedDuration::from_hours(1);

const EVENT_TYPE: &str = "BookingsWatched";

pub(super) fn stream(cluster: &ClusterName, receiver: &str) -> StreamName {
    // A channel's name cannot contain `@`.
    checkpoint_store::stream(cluster, &format!("{receiver}@bookings"))
}

/// Sends the alerts about the bookings of a standing worker's clusters. Never returns.
pub async fn alert_for_bookings(worker: Worker, scope: Scope, addressees: Vec<Addressee>) {
    let mut channels = Vec::new();
    for addressee in addressees.iter().filter(|addressee| addressee.on.contains(&Occasion::NeedsPerson)) {
        for cluster in worker.clusters.keys().filter(|cluster| addressee.covers(cluster)) {
            channels.push(ChannelAlerts::new(&worker, &scope, cluster, addressee));
        }
    }
    if channels.is_empty() {
        return;
    }

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let end_of_index = match index::end(&*worker.log).await {
            Ok(end) => end,
            Err(error) => {
                tracing::debug!(%error, "cannot look for bookings to alert for");
                continue;
            }
        };

        let busy = channels.iter_mut().filter(|channel| !channel.is_idle(end_of_index));
        for polled in futures::future::join_all(busy.map(ChannelAlerts::poll)).await {
            if let Err(error) = polled {
                tracing::debug!(%error, "cannot check whether a booking needs an alert");
            }
        }
    }
}

/// What a channel still has to be told.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    /// The first entry of the index that has not been examined.
    next_entry: Revision,
    bookings: Vec<Watched>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Watched {
    update: UpdateId,
    /// Whether the alert that it is late has been sent.
    #[serde(default)]
    reported_late: bool,
    /// Whether the alert about a worker's clock has been sent for it.
    #[serde(default)]
    reported_clock: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    claimed_at: Option<Timestamp>,
}

/// What an update means for the alerts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    /// It is no booking, has a plan, or was cancelled.
    NeedsNone,
    Waits,
    Late,
    WrongClock,
    Rejected,
}

impl Finding {
    fn of(tracked: &Tracked, time: Time) -> Self {
        let state = tracked.state();
        let verdict = Candidate::stored(tracked.update, state, time).and_then(|request| request.verdict_of_the_time());
        if verdict == Some(Verdict::Wait(Cause::Clock)) {
            return Self::WrongClock;
        }
        if !state.request.as_ref().is_some_and(|request| request.is_booking()) {
            return Self::NeedsNone;
        }
        match &state.end {
            Some(End::Rejected(_)) => Self::Rejected,
            Some(_) => Self::NeedsNone,
            None if state.plan.is_some() || state.cancelled.is_some() => Self::NeedsNone,
            None if tracked.booking().is_some_and(|booking| booking.is_late(time.now)) => Self::Late,
            None => Self::Waits,
        }
    }
}

/// The alerts of one cluster for one channel.
struct ChannelAlerts<'a> {
    worker: &'a Worker,
    scope: &'a Scope,
    cluster: &'a ClusterName,
    addressee: &'a Addressee,
    stream: StreamName,
    /// `None` before the first poll. It is ahead of the stored one while only `next_entry` has changed.
    record: Option<Record>,
    stored_revision: Option<Revision>,
}

impl<'a> ChannelAlerts<'a> {
    fn new(worker: &'a Worker, scope: &'a Scope, cluster: &'a ClusterName, addressee: &'a Addressee) -> Self {
        let stream = stream(cluster, &addressee.name);
        Self { worker, scope, cluster, addressee, stream, record: None, stored_revision: None }
    }

    fn is_idle(&self, end_of_index: Revision) -> bool {
        self.record.as_ref().is_some_and(|record| record.bookings.is_empty() && record.next_entry == end_of_index)
    }

    async fn poll(&mut self) -> Result<(), ReadError> {
        self.load().await?;
        let (mut record, due) = self.examine().await?;
        if !self.save(&record).await {
            return Ok(());
        }

        for (finding, tracked) in due {
            if !self.send(finding, &tracked).await {
                continue;
            }
            let Some(position) = record.bookings.iter().position(|watched| watched.update == tracked.update) else {
                continue;
            };
            let watched = &mut record.bookings[position];
            watched.claimed_at = None;
            match finding {
                Finding::Rejected => _ = record.bookings.remove(position),
                Finding::WrongClock => watched.reported_clock = true,
                _ => watched.reported_late = true,
            }
            self.save(&record).await;
        }
        Ok(())
    }

    /// Takes over the stored record, if another worker has written it. An unreadable one is replaced.
    async fn load(&mut self) -> Result<(), ReadError> {
        let last = match self.worker.log.read_last(&self.stream).await {
            Ok(last) => last,
            // A duplicate alert is better than a lost one.
            Err(ReadError::Denied { .. } | ReadError::Refused { .. }) => return Ok(()),
            Err(error @ ReadError::Unavailable { .. }) => return Err(error),
        };

        let revision = last.as_ref().map(|event| event.revision);
        if revision != self.stored_revision {
            self.stored_revision = revision;
            self.record = last.and_then(|event| Record::deserialize(&event.data).ok());
        }
        Ok(())
    }

    /// Reads the watched and the new requests. Returns the next record, and the alerts that it claims.
    async fn examine(&self) -> Result<(Record, Vec<(Finding, Tracked)>), ReadError> {
        let Worker { log, clock, .. } = self.worker;
        let handle = &self.worker.clusters[self.cluster];
        if handle.time(&**clock).is_disputed {
            handle.compare_clock().await;
        }
        let time = handle.time(&**clock);
        let now = time.now;
        let Record { next_entry, bookings: candidates } = self.with_new_requests().await?;
        // One alert about the clock is enough, however many requests wait.
        let mut is_clock_reported = candidates.iter().any(|watched| watched.reported_clock);

        let mut record = Record { next_entry, bookings: Vec::new() };
        let mut due = Vec::new();
        for mut watched in candidates {
            let mut tracked = Tracked::empty(watched.update);
            match tracked.catch_up(&**log, &**clock).await {
                Ok(_) if tracked.is_for(self.cluster) => {}
                Ok(_) | Err(ReadError::Refused { .. }) => continue,
                // Its permissions may be repaired, and the other bookings must not wait for that.
                Err(ReadError::Denied { .. }) => {
                    record.bookings.push(watched);
                    continue;
                }
                Err(error @ ReadError::Unavailable { .. }) => return Err(error),
            }

            let finding = Finding::of(&tracked, time);
            let is_old = tracked.state().last_at.is_some_and(|at| now.duration_since(at) > FIRST_MAX_AGE);
            let needs_an_alert = match finding {
                Finding::NeedsNone => continue,
                Finding::Rejected if self.record.is_none() && is_old => continue,
                Finding::Rejected => true,
                Finding::Late => !watched.reported_late,
                Finding::WrongClock => !std::mem::replace(&mut is_clock_reported, true),
                Finding::Waits => false,
            };
            if needs_an_alert && watched.claimed_at.is_none_or(|at| now.duration_since(at).abs() >= CLAIM_LASTS) {
                watched.claimed_at = Some(now);
                due.push((finding, tracked));
            }
            record.bookings.push(watched);
        }
        Ok((record, due))
    }

    /// The record, with every request that has been listed since.
    async fn with_new_requests(&self) -> Result<Record, ReadError> {
        let log = &*self.worker.log;
        let (mut bookings, mut requests, listed) = match &self.record {
            Some(record) => (record.bookings.clone(), Vec::new(), index::read_from(log, record.next_entry).await?),
            None => {
                let waiting = Checkpoint::read(log).await?.record.unwrap_or_default().waiting;
                (Vec::new(), waiting, index::read_latest(log, FIRST_ENTRIES).await?)
            }
        };

        let of_cluster = listed.entries.iter().filter(|entry| entry.may_be_for(std::slice::from_ref(self.cluster)));
        requests.extend(of_cluster.map(|entry| entry.update));
        for update in requests {
            if bookings.iter().all(|watched| watched.update != update) {
                bookings.push(Watched { update, reported_late: false, reported_clock: false, claimed_at: None });
            }
        }
        Ok(Record { next_entry: listed.next, bookings })
    }

    /// Stores the record if its bookings have changed. Returns whether this worker may send what it claims.
    async fn save(&mut self, record: &Record) -> bool {
        let known = self.record.as_ref().map_or(&[][..], |known| &known.bookings);
        if known != record.bookings {
            match self.append(record).await {
                Ok(revision) => self.stored_revision = Some(revision),
                Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                    tracing::warn!(%error, "cannot record the alerts about bookings, so another worker may repeat them");
                }
                // The next poll shows whether it was stored, and whether another worker has taken the claim.
                Err(AppendError::Conflict { .. } | AppendError::Unavailable { .. } | AppendError::Unknown { .. }) => {
                    return false;
                }
            }
        }
        self.record = Some(record.clone());
        true
    }

    async fn append(&self, record: &Record) -> Result<Revision, AppendError> {
        let Worker { log, clock, writer, .. } = self.worker;
        if self.stored_revision.is_none() {
            match lock_own(&**log, &self.stream).await {
                Err(error @ AppendError::Denied { .. }) => tracing::debug!(%error, "cannot lock the record of alerts"),
                locked => locked?,
            }
        }

        let event = encode_record(&self.stream, EVENT_TYPE, record, self.stored_revision, writer, clock.wall())
            .map_err(|error| AppendError::Refused { stream: self.stream.clone(), found: error.to_string() })?;
        let appended = log.append(&self.stream, Expected::after(self.stored_revision), vec![event]).await?;
        Ok(appended.last)
    }

    /// Returns whether the alert is done with: delivered, or undeliverable.
    async fn send(&self, finding: Finding, tracked: &Tracked) -> bool {
        let Worker { log, clock, writer, .. } = self.worker;
        let now = self.worker.clusters[self.cluster].time(&**clock).now;
        let mut reader = StatusReader::new(self.scope.clone(), Intervals::default());
        if finding == Finding::WrongClock {
            reader.heard.held_back = Some(wrong_clock(tracked.update, &writer.worker));
        } else {
            reader.read_or_log(tracked, &**log, &**clock).await;
        }
        let message = Message::of_booking(self.cluster, &reader.status_at(tracked, None, now).progress, now);

        let receiver = &self.addressee.name;
        match take_in_time(&*self.addressee.receiver, &message).await {
            Ok(_) => true,
            Err(error @ NotTaken::Never(_)) => {
                tracing::error!(receiver, %error, "cannot deliver the alert about a booking");
                true
            }
            Err(error @ NotTaken::Later { .. }) => {
                tracing::warn!(receiver, %error, "the alert about a booking failed; will retry");
                false
            }
        }
    }
}

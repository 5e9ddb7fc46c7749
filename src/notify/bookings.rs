//! Tells the channels about the calendar, and alerts for a booking that would not start, is late or was rejected. Nobody
//! may be watching it, and it is no active update.
//!
//! Each cluster and channel has a record of the requests about which there may still be [news](News). A worker claims a
//! message there before it sends it. If the claim remains, because the delivery failed or the worker crashed, any worker
//! repeats it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::booking_news::{News, is_pending};
use super::booking_risks::Risks;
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
use crate::update::admission::{Time, claim};
use crate::worker::{Commands, Worker};

const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// How long a claim keeps other attempts away.
const CLAIM_LASTS: SignedDuration = SignedDuration::from_mins(5);

/// How many of the latest requests a channel without a record examines.
const FIRST_ENTRIES: u64 = 50;

/// Such a channel is new, so it hears nothing about an older event.
const FIRST_MAX_AGE: SignedDuration = SignedDuration::from_hours(1);

const EVENT_TYPE: &str = "BookingsWatched";

pub(super) fn stream(cluster: &ClusterName, receiver: &str) -> StreamName {
    // A channel's name cannot contain `@`.
    checkpoint_store::stream(cluster, &format!("{receiver}@bookings"))
}

/// Sends the messages about the bookings of a standing worker's clusters. Never returns.
pub async fn alert_for_bookings(worker: Worker, commands: Arc<dyn Commands>, scope: Scope, addressees: Vec<Addressee>) {
    let risks = Risks::default();
    let mut channels = Vec::new();
    for addressee in &addressees {
        if addressee.on.contains(&Occasion::NeedsPerson) || addressee.on.contains(&Occasion::Started) {
            let clusters = worker.clusters.keys().filter(|cluster| addressee.covers(cluster));
            channels.extend(clusters.map(|cluster| ChannelAlerts::new(&worker, &scope, &risks, cluster, addressee)));
        }
    }
    if !channels.is_empty() {
        tokio::join!(poll_channels(&worker, channels), risks.check(&worker, &*commands));
    }
}

async fn poll_channels(worker: &Worker, mut channels: Vec<ChannelAlerts<'_>>) {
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
    /// Whether any alert has opened its incident.
    #[serde(default)]
    is_alerted: bool,
    /// The keys of the other news that the channel has got.
    #[serde(default)]
    reported: BTreeSet<String>,
    /// Whether the alert that it is late has been sent.
    #[serde(default)]
    reported_late: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    claimed_at: Option<Timestamp>,
}

impl Watched {
    fn new(update: UpdateId) -> Self {
        Self { update, is_alerted: false, reported: BTreeSet::new(), reported_late: false, claimed_at: None }
    }

    fn has_got(&self, news: &News) -> bool {
        match news {
            News::Late => self.reported_late,
            _ => news.keys().iter().all(|key| self.reported.contains(key)),
        }
    }

    fn note_sent(&mut self, news: &News) {
        self.claimed_at = None;
        self.is_alerted |= news.occasion() == Occasion::NeedsPerson;
        match news {
            News::Late => self.reported_late = true,
            _ => self.reported.extend(news.keys()),
        }
    }
}

/// The alerts of one cluster for one channel.
struct ChannelAlerts<'a> {
    worker: &'a Worker,
    scope: &'a Scope,
    risks: &'a Risks,
    cluster: &'a ClusterName,
    addressee: &'a Addressee,
    stream: StreamName,
    /// `None` before the first poll. It is ahead of the stored one while only `next_entry` has changed.
    record: Option<Record>,
    stored_revision: Option<Revision>,
}

impl<'a> ChannelAlerts<'a> {
    fn new(
        worker: &'a Worker,
        scope: &'a Scope,
        risks: &'a Risks,
        cluster: &'a ClusterName,
        addressee: &'a Addressee,
    ) -> Self {
        let stream = stream(cluster, &addressee.name);
        Self { worker, scope, risks, cluster, addressee, stream, record: None, stored_revision: None }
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

        for (news, tracked) in due {
            if !self.send(&news, &tracked).await {
                continue;
            }
            for watched in record.bookings.iter_mut().filter(|watched| watched.update == tracked.update) {
                watched.note_sent(&news);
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

    /// Reads the watched and the new requests. Returns the next record, and the news that it claims.
    async fn examine(&self) -> Result<(Record, Vec<(News, Tracked)>), ReadError> {
        let Worker { log, clock, .. } = self.worker;
        let handle = &self.worker.clusters[self.cluster];
        if handle.time(&**clock).is_disputed {
            handle.compare_clock().await;
        }
        let time = handle.time(&**clock);
        let now = time.now;
        let Record { next_entry, bookings: candidates } = self.with_new_requests().await?;
        // One alert about the clock is enough, however many requests wait.
        let mut is_clock_reported = candidates.iter().any(|watched| watched.has_got(&News::WrongClock));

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

            let mut news = self.news(&tracked, &watched, time).await?;
            news.retain(|news| self.addressee.on.contains(&news.occasion()) && !watched.has_got(news));
            if news.contains(&News::WrongClock) && std::mem::replace(&mut is_clock_reported, true) {
                news.retain(|news| *news != News::WrongClock);
            }
            if self.record.is_none() && tracked.state().last_at.is_some_and(|at| now.duration_since(at) > FIRST_MAX_AGE)
            {
                let events =
                    news.extract_if(.., |news| news.occasion() == Occasion::Started || *news == News::Rejected);
                watched.reported.extend(events.flat_map(|news| news.keys()));
            }
            if news.is_empty() && !is_pending(&tracked, time) {
                continue;
            }

            // The next poll sends any further news.
            if let Some(first) = news.into_iter().next()
                && watched.claimed_at.is_none_or(|at| now.duration_since(at).abs() >= CLAIM_LASTS)
            {
                watched.claimed_at = Some(now);
                due.push((first, tracked));
            }
            record.bookings.push(watched);
        }
        Ok((record, due))
    }

    /// Everything that there is to tell about a request, in order.
    async fn news(&self, tracked: &Tracked, watched: &Watched, time: Time) -> Result<Vec<News>, ReadError> {
        let state = tracked.state();
        let mut news = Vec::new();
        if self.addressee.on.contains(&Occasion::Started) {
            news.extend(self.calendar_news(tracked, watched).await?);
        }
        news.extend(News::alert(tracked, time));

        // A worker with a wrong clock will not start the booking, and has an alert for that.
        if self.addressee.on.contains(&Occasion::NeedsPerson) && !time.is_disputed {
            let mut causes = self.risks.of(tracked, time.now);
            causes.retain(|cause| !watched.has_got(&News::AtRisk(vec![cause.clone()])));
            if !causes.is_empty() {
                news.push(News::AtRisk(causes));
            }
        }
        if watched.is_alerted && !is_pending(tracked, time) && !matches!(state.end, Some(End::Rejected(_))) {
            news.push(News::Settled);
        }
        Ok(news)
    }

    /// A move is one message, about the new booking.
    async fn calendar_news(&self, tracked: &Tracked, watched: &Watched) -> Result<Vec<News>, ReadError> {
        let state = tracked.state();
        if !tracked.history.update().is_booked_ahead()
            || state.plan.is_some()
            || matches!(state.end, Some(End::Rejected(_)))
        {
            return Ok(Vec::new());
        }

        let mut news = Vec::new();
        if !watched.has_got(&News::Booked) {
            let superseded = self.booking(state.request.as_ref().and_then(|request| request.supersedes)).await?;
            news.push(superseded.map_or(News::Booked, News::Moved));
        }
        if state.end.is_some() && self.booking(tracked.history.recorded().iter().rev().find_map(claim)).await?.is_none()
        {
            news.push(News::Cancelled);
        }
        Ok(news)
    }

    /// `other`, if it was booked for a start time, and has no plan.
    async fn booking(&self, other: Option<UpdateId>) -> Result<Option<UpdateId>, ReadError> {
        let Some(id) = other else { return Ok(None) };
        match Tracked::read_unless_refused(&*self.worker.log, &*self.worker.clock, id).await {
            Ok(other) => Ok((other.history.update().is_booked_ahead() && other.state().plan.is_none()).then_some(id)),
            Err(ReadError::Denied { .. }) => Ok(None),
            Err(error) => Err(error),
        }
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
                bookings.push(Watched::new(update));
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
    async fn send(&self, news: &News, tracked: &Tracked) -> bool {
        let Worker { log, clock, writer, .. } = self.worker;
        let now = self.worker.clusters[self.cluster].time(&**clock).now;
        let mut reader = StatusReader::new(self.scope.clone(), Intervals::default());
        if *news == News::WrongClock {
            reader.heard.held_back = Some(wrong_clock(tracked.update, &writer.worker));
        } else {
            reader.read_or_log(tracked, &**log, &**clock).await;
        }
        let message = news.message(self.cluster, tracked.state(), &reader.status_at(tracked, None, now).progress, now);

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

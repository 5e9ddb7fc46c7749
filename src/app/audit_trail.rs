//! Reads who has done what to a cluster since some time, across all of its streams.

use std::collections::BTreeMap;

use futures::StreamExt;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::app::Warn;
use crate::app::failure::Failure;
use crate::app::waiting_requests::unassigned_requests;
use crate::codec::{decode, decode_admission, free_text, has_origin, read_origin, stored_order};
use crate::domain::ids::{ClusterName, Revision, StreamName, UpdateId};
use crate::event::{AdmissionEvent, Event};
use crate::lifecycle::state::{Body, Recorded};
use crate::ports::{Clock, EventLog, ReadError, StoredEvent};
use crate::store::index;
use crate::store::reads::{UNTIMED, read_all};
use crate::store::streams::{REVIEW_STREAM, freeze_stream};
use crate::store::tracked::{CONCURRENT_READS, Tracked};
use crate::update::History;
use crate::views::attribution::Attribution;
use crate::views::origins::is_refused;
use crate::views::timeline::{Line, exact_time};

/// A cluster's commands, assignments, ends, freezes and thaws.
#[derive(Default)]
pub struct AuditTrail {
    /// In the order of the event store.
    pub rows: Vec<AuditRow>,
    /// The errors of the streams that are left out.
    pub unreadable: Vec<ReadError>,
    /// The updates that were requested, running or ended in the period.
    pub updates: Vec<AuditedUpdate>,
    /// The streams whose earlier events may have been deleted within the period, with the time of their first event.
    pub truncated: Vec<(StreamName, Timestamp)>,
}

pub struct AuditedUpdate {
    pub tracked: Tracked,
    /// How much of its history is deleted or unreadable.
    pub missing: Option<String>,
}

pub struct AuditRow {
    pub stored: StoredEvent,
    pub update: Option<UpdateId>,
    /// A summary, which has users' words.
    pub details: String,
    /// Whether `stored` is an admission event that stands for a deleted history.
    pub is_history_deleted: bool,
    /// Whether `stored` is an earlier request, which explains the later rows of its update.
    pub is_before_the_period: bool,
}

/// An update that may have events in the period.
#[derive(Default)]
struct Candidate {
    /// Whether more than its own request says that it belongs to the cluster.
    is_of_the_cluster: bool,
    /// Its first admission event in the period, or else the admission of an update that has not been released.
    admission: Option<StoredEvent>,
    was_released_before: bool,
}

impl AuditTrail {
    /// Reads the events that were stored at or after `since`. An update that was released before then is not read.
    ///
    /// # Errors
    /// Fails if the event store is unavailable.
    pub async fn read(
        log: &dyn EventLog,
        clock: &dyn Clock,
        cluster: &ClusterName,
        since: Timestamp,
        warn: Warn,
    ) -> Result<Self, Failure> {
        let mut trail = Self::default();

        let candidates = trail.candidates(log, clock, cluster, since, warn).await?;
        let mut reads = futures::stream::iter(candidates)
            .map(|(update, candidate)| async move {
                let read = read_update(log, update, since, candidate.admission.is_some()).await;
                (update, candidate, read)
            })
            .buffered(CONCURRENT_READS);
        while let Some((update, candidate, read)) = reads.next().await {
            match trail.unless_unreadable(read)? {
                Some(Some(events)) => trail.add_update(update, candidate, events, cluster, since, &clock.zone()),
                Some(None) => {}
                None => trail.add_missing(update, "its history is unreadable".to_owned()),
            }
        }

        // A review of failed updates applies to every cluster.
        for stream in [freeze_stream(cluster), StreamName::from(REVIEW_STREAM)] {
            let events = trail.unless_unreadable(read_all(log, &stream, Revision(0)).await)?.unwrap_or_default();
            trail.note_truncation(events.first(), since);
            let in_period = events.into_iter().filter(|stored| stored.created >= since);
            trail.rows.extend(in_period.map(|stored| row_without_update(stored, &clock.zone())));
        }

        // The sort is stable, because the events of one append may share their position.
        trail.rows.sort_by_key(|row| stored_order(&row.stored));
        Ok(trail)
    }

    /// The admitted updates, and the requests that were rejected, withdrawn or are still waiting.
    async fn candidates(
        &mut self,
        log: &dyn EventLog,
        clock: &dyn Clock,
        cluster: &ClusterName,
        since: Timestamp,
        warn: Warn,
    ) -> Result<BTreeMap<UpdateId, Candidate>, Failure> {
        let clusters = std::slice::from_ref(cluster);
        let mut candidates: BTreeMap<UpdateId, Candidate> = BTreeMap::new();

        // Another client's request is not in the index until a worker has seen it, so these are read first.
        for request in Box::pin(unassigned_requests(log, clock, clusters, warn)).await? {
            candidates.entry(request.update).or_default();
        }

        let listed = self.unless_unreadable(index::read_from(log, Revision(0)).await)?;
        for entry in listed.iter().flat_map(|listed| &listed.entries).filter(|entry| entry.may_be_for(clusters)) {
            candidates.entry(entry.update).or_default().is_of_the_cluster |= entry.cluster.is_some();
        }

        if listed.as_ref().and_then(|listed| listed.entries.first()).is_some_and(|first| first.revision > Revision(0)) {
            let first = self.unless_unreadable(log.read(&index::stream(), Revision(0), 1).await)?.unwrap_or_default();
            self.note_truncation(first.first(), since);
        }

        let admissions = match read_all(log, &cluster.admission_stream(), Revision(0)).await {
            // A login that can read neither, as with a wrong password, finds no update.
            Err(error) if listed.is_none() => return Err(error.into()),
            read => self.unless_unreadable(read)?,
        };
        self.note_truncation(admissions.iter().flatten().next(), since);
        for stored in admissions.into_iter().flatten() {
            let (update, is_release) = match decode_admission(&stored) {
                Some(AdmissionEvent::UpdateAdmitted(admission)) => (admission.update, false),
                Some(AdmissionEvent::UpdateReleased(admission)) => (admission.update, true),
                None => continue,
            };

            let candidate = candidates.entry(update).or_default();
            candidate.is_of_the_cluster = true;
            candidate.was_released_before = is_release && stored.created < since;
            if candidate.was_released_before {
                candidate.admission = None;
            } else if candidate.admission.as_ref().is_none_or(|earlier| earlier.created < since) {
                candidate.admission = Some(stored);
            }
        }
        candidates.retain(|_, candidate| !candidate.was_released_before);
        Ok(candidates)
    }

    fn note_truncation(&mut self, first: Option<&StoredEvent>, since: Timestamp) {
        if let Some(first) = first
            && first.revision > Revision(0)
            && first.created >= since
        {
            self.truncated.push((first.stream.clone(), first.created));
        }
    }

    fn add_missing(&mut self, update: UpdateId, missing: String) {
        self.updates.push(AuditedUpdate { tracked: Tracked::empty(update), missing: Some(missing) });
    }

    fn add_update(
        &mut self,
        update: UpdateId,
        candidate: Candidate,
        events: Vec<StoredEvent>,
        cluster: &ClusterName,
        since: Timestamp,
        zone: &TimeZone,
    ) {
        let history: History = events.iter().map(|stored| decode(stored, UNTIMED)).collect();
        let request = history.recorded().first().and_then(Recorded::request);
        if !candidate.is_of_the_cluster && request.is_none_or(|request| request.cluster != *cluster) {
            return;
        }

        let row = |stored: &StoredEvent, details| AuditRow {
            stored: stored.clone(),
            update: Some(update),
            details,
            is_history_deleted: false,
            is_before_the_period: false,
        };
        let mut rows = Vec::new();
        let mut has_changed = false;
        for (stored, recorded) in events.iter().zip(history.recorded()) {
            let is_in_the_period = stored.created >= since;
            let is_the_request = stored.revision == Revision(0);
            if is_the_request || (is_in_the_period && is_listed(stored, recorded)) {
                let refused = if is_refused(recorded.revision, history.recorded()) { "REFUSED: " } else { "" };
                let details = format!("{refused}{}", Line::with_origin(recorded, &history, zone).essence);
                rows.push(AuditRow { is_before_the_period: !is_in_the_period, ..row(stored, details) });
            }
            has_changed |= is_in_the_period && (is_the_request || recorded.event().is_some_and(is_an_end));
        }
        if rows.iter().all(|row| row.is_before_the_period) {
            rows.clear();
        }

        // Without an admission, a request that is gone may be of any age.
        let is_dated = candidate.admission.is_some() || !events.is_empty();
        let missing = if is_dated { describe_deletion(&events) } else { None };
        if let Some(admission) = &candidate.admission
            && let Some(details) = missing.clone()
        {
            rows.insert(0, AuditRow { is_history_deleted: true, ..row(admission, details) });
        }
        self.rows.extend(rows);

        let state = history.state();
        let is_cancelled_now = state.end.is_none() && state.cancelled.is_some();
        let is_running = candidate.admission.is_some() && state.end.is_none();
        if has_changed || is_cancelled_now || is_running || missing.is_some() {
            self.updates.push(AuditedUpdate { tracked: Tracked { update, history }, missing });
        }
    }

    /// Notes a stream that cannot be read. An unavailable event store would fail every other read too.
    fn unless_unreadable<T>(&mut self, read: Result<T, ReadError>) -> Result<Option<T>, Failure> {
        match read {
            Ok(read) => Ok(Some(read)),
            Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
                self.unreadable.push(error);
                Ok(None)
            }
            Err(error @ ReadError::Unavailable { .. }) => Err(Failure::from(error).during("reading the audit trail")),
        }
    }
}

/// `None` if the update has neither run in the period, nor an event in it. A deleted history is empty.
async fn read_update(
    log: &dyn EventLog,
    update: UpdateId,
    since: Timestamp,
    was_admitted: bool,
) -> Result<Option<Vec<StoredEvent>>, ReadError> {
    let stream = update.stream();
    match log.read_last(&stream).await {
        // A hard-deleted stream refuses reads.
        Ok(None) | Err(ReadError::Refused { .. }) => Ok(Some(Vec::new())),
        Ok(Some(last)) if last.created < since && !was_admitted => Ok(None),
        Ok(Some(_)) => read_all(log, &stream, Revision(0)).await.map(Some),
        Err(error) => Err(error),
    }
}

fn is_an_end(event: &Event) -> bool {
    event.ends_the_update() || matches!(event, Event::UpdateRejected(_))
}

/// Says how much of a history is missing. `None` if `events` is all of it.
fn describe_deletion(events: &[StoredEvent]) -> Option<String> {
    match events.first().map(|first| first.revision) {
        None => Some("its history has been deleted".to_owned()),
        Some(Revision(0)) => None,
        Some(first) => Some(format!("its history before revision {first} has been deleted")),
    }
}

fn is_listed(stored: &StoredEvent, recorded: &Recorded) -> bool {
    match &recorded.body {
        Body::Event(event) => has_origin(&stored.event_type) || is_an_end(event),
        // It may be a command or an end.
        Body::Unreadable { .. } | Body::Newer { .. } => true,
    }
}

/// The row for a freeze, a thaw or a review. Any client may have written it, so each field may be missing.
fn row_without_update(stored: StoredEvent, zone: &TimeZone) -> AuditRow {
    let field = |name: &str| stored.data[name].as_str().map(free_text);
    let time = |text: String| text.parse::<Timestamp>().map_or(text, |at| exact_time(at, zone));
    let until = field("until").map(|until| format!("until {}, ", time(until))).unwrap_or_default();
    let why = field("why").map(|why| format!(": {why}")).unwrap_or_default();
    let origin = read_origin(&stored.metadata);
    let who = Attribution { by: field("by").as_deref(), origin: origin.as_ref() }.full();

    AuditRow {
        details: format!("{until}by {who}{why}"),
        stored,
        update: None,
        is_history_deleted: false,
        is_before_the_period: false,
    }
}

//! Reads who has done what to a cluster since some time, across all of its streams.

use std::collections::BTreeMap;

use futures::StreamExt;
use jiff::Timestamp;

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
use crate::store::tracked::CONCURRENT_READS;
use crate::update::History;
use crate::views::attribution::Attribution;
use crate::views::origins::is_refused;
use crate::views::timeline::Line;

/// A cluster's commands, assignments, ends, freezes and thaws.
#[derive(Default)]
pub struct AuditTrail {
    /// In the order of the event store.
    pub rows: Vec<AuditRow>,
    /// The errors of the streams that are left out.
    pub unreadable: Vec<ReadError>,
}

pub struct AuditRow {
    pub stored: StoredEvent,
    pub update: Option<UpdateId>,
    /// A summary, which has users' words.
    pub details: String,
    /// Whether `stored` is an admission event that stands for a deleted history.
    pub is_history_deleted: bool,
}

/// An update that may have events in the period.
#[derive(Default)]
struct Candidate {
    /// Whether more than its own request says that it belongs to the cluster.
    is_of_the_cluster: bool,
    /// Its first admission event in the period, or else the admission of an update that has not been released.
    admission: Option<StoredEvent>,
}

/// What is left of an update's stream.
enum Remains {
    Nothing,
    OnlyEarlierEvents,
    Events(Vec<StoredEvent>),
}

impl AuditTrail {
    /// Reads the events that were stored at or after `since`. An update that ended before then costs one read.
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
            .map(|(update, candidate)| async move { (update, candidate, read_update(log, update, since).await) })
            .buffered(CONCURRENT_READS);
        while let Some((update, candidate, read)) = reads.next().await {
            if let Some(remains) = trail.unless_unreadable(read)? {
                trail.rows.extend(rows_of_update(update, candidate, remains, cluster, since));
            }
        }

        // A review of failed updates applies to every cluster.
        for stream in [freeze_stream(cluster), StreamName::from(REVIEW_STREAM)] {
            let events = trail.unless_unreadable(read_all(log, &stream, Revision(0)).await)?;
            let in_period = events.into_iter().flatten().filter(|stored| stored.created >= since);
            trail.rows.extend(in_period.map(row_without_update));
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

        let admissions = match read_all(log, &cluster.admission_stream(), Revision(0)).await {
            // A login that can read neither, as with a wrong password, finds no update.
            Err(error) if listed.is_none() => return Err(error.into()),
            read => self.unless_unreadable(read)?,
        };
        for stored in admissions.into_iter().flatten() {
            let (update, is_release) = match decode_admission(&stored) {
                Some(AdmissionEvent::UpdateAdmitted(admission)) => (admission.update, false),
                Some(AdmissionEvent::UpdateReleased(admission)) => (admission.update, true),
                None => continue,
            };

            let candidate = candidates.entry(update).or_default();
            candidate.is_of_the_cluster = true;
            if is_release && stored.created < since {
                candidate.admission = None;
            } else if candidate.admission.as_ref().is_none_or(|earlier| earlier.created < since) {
                candidate.admission = Some(stored);
            }
        }
        Ok(candidates)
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

async fn read_update(log: &dyn EventLog, update: UpdateId, since: Timestamp) -> Result<Remains, ReadError> {
    let stream = update.stream();
    match log.read_last(&stream).await {
        // A hard-deleted stream refuses reads.
        Ok(None) | Err(ReadError::Refused { .. }) => Ok(Remains::Nothing),
        Ok(Some(last)) if last.created < since => Ok(Remains::OnlyEarlierEvents),
        Ok(Some(_)) => read_all(log, &stream, Revision(0)).await.map(Remains::Events),
        Err(error) => Err(error),
    }
}

fn rows_of_update(
    update: UpdateId,
    candidate: Candidate,
    remains: Remains,
    cluster: &ClusterName,
    since: Timestamp,
) -> Vec<AuditRow> {
    let events = match remains {
        Remains::Nothing => Vec::new(),
        Remains::OnlyEarlierEvents => return Vec::new(),
        Remains::Events(events) => events,
    };
    let history: History = events.iter().map(|stored| decode(stored, UNTIMED)).collect();
    let request = history.recorded().first().and_then(Recorded::request);
    if !candidate.is_of_the_cluster && request.is_none_or(|request| request.cluster != *cluster) {
        return Vec::new();
    }

    let mut rows = Vec::new();
    if let Some(stored) = candidate.admission
        && let Some(details) = describe_deletion(&events)
    {
        rows.push(AuditRow { stored, update: Some(update), details, is_history_deleted: true });
    }

    for (stored, recorded) in events.into_iter().zip(history.recorded()) {
        if stored.created < since || !is_listed(&stored, recorded) {
            continue;
        }

        let mut details = Line::with_origin(recorded, &history).essence;
        if is_refused(recorded.revision, history.recorded()) {
            details.insert_str(0, "REFUSED: ");
        }
        rows.push(AuditRow { stored, update: Some(update), details, is_history_deleted: false });
    }
    rows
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
        Body::Event(event) => {
            has_origin(&stored.event_type) || event.ends_the_update() || matches!(**event, Event::UpdateRejected(_))
        }
        // It may be a command or an end.
        Body::Unreadable { .. } | Body::Newer { .. } => true,
    }
}

/// The row for a freeze, a thaw or a review. Any client may have written it, so each field may be missing.
fn row_without_update(stored: StoredEvent) -> AuditRow {
    let field = |name: &str| stored.data[name].as_str().map(free_text);
    let until = field("until").map(|until| format!("until {until}, ")).unwrap_or_default();
    let why = field("why").map(|why| format!(": {why}")).unwrap_or_default();
    let origin = read_origin(&stored.metadata);
    let who = Attribution { by: field("by").as_deref(), origin: origin.as_ref() }.full();

    AuditRow { details: format!("{until}by {who}{why}"), stored, update: None, is_history_deleted: false }
}

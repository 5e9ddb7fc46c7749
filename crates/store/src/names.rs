//! Reads the cluster names that an event store knows, with their latest plans.
//!
//! The event store cannot list its streams, so the names come from the end of the index and from the record of the
//! restriction. Neither grows with the store's age.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::codec::Admissions;
use crate::domain::ids::ClusterName;
use crate::event::Event;
use crate::freeze::frozen;
use crate::index;
use crate::locks::restriction_if_readable;
use crate::plan::PlannedName;
use crate::ports::{Clock, EventLog, ReadError};
use crate::reads::recent_admissions;
use crate::tracked::{Tracked, concurrently};
use crate::waiting::{Search, bookings};

/// The names that have a plan, including the `configured` ones. A name whose streams are deleted or forbidden is passed
/// over.
pub async fn planned_names(
    log: &dyn EventLog,
    clock: &dyn Clock,
    configured: &[ClusterName],
) -> Result<Vec<PlannedName>, ReadError> {
    let (listed, restriction) = futures::join!(index::read_latest(log, index::PAGE - 1), restriction_if_readable(log));
    let entries = match listed {
        Ok(listed) => listed.entries,
        // The index was deleted permanently.
        Err(ReadError::Refused { .. }) => Vec::new(),
        Err(error) => return Err(error),
    };

    let mut names = BTreeSet::from_iter(configured.iter().cloned());
    names.extend(entries.into_iter().filter_map(|entry| entry.cluster));
    names.extend(restriction?.into_iter().flat_map(|restriction| restriction.clusters));

    let mut reads = Vec::new();
    for name in names {
        reads.push(planned_name(log, clock, name));
    }
    let mut planned = Vec::new();
    for read in concurrently(reads).await {
        planned.extend(if_readable(read)?);
    }
    if planned.is_empty() {
        return Ok(planned);
    }

    let names = Vec::from_iter(planned.iter().map(|planned| planned.name.clone()));
    let bookings = if_readable(bookings(log, clock, &names, Search::Listed).await)?;
    for planned in &mut planned {
        let its_bookings = bookings.iter().filter(|booking| booking.is_for(&planned.name));
        planned.bookings = its_bookings.map(|booking| booking.update).collect();
    }
    Ok(planned)
}

/// The latest of a cluster's recent updates that has a plan.
pub async fn latest_planned(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
) -> Result<Option<Tracked>, ReadError> {
    latest_planned_of(log, clock, &recent_admissions(log, cluster).await?).await
}

async fn latest_planned_of(
    log: &dyn EventLog,
    clock: &dyn Clock,
    admissions: &Admissions,
) -> Result<Option<Tracked>, ReadError> {
    for update in admissions.ever.iter().rev() {
        let mut tracked = Tracked::empty(*update);
        tracked.catch_up(log, clock).await?;
        if tracked.state().plan.is_some() {
            return Ok(Some(tracked));
        }
    }
    Ok(None)
}

/// A name without its bookings, which are searched for all names at once.
async fn planned_name(
    log: &dyn EventLog,
    clock: &dyn Clock,
    name: ClusterName,
) -> Result<Option<PlannedName>, ReadError> {
    let admissions = recent_admissions(log, &name).await?;
    let Some(tracked) = latest_planned_of(log, clock, &admissions).await? else { return Ok(None) };
    let Some(planned_at) = planned_at(&tracked) else { return Ok(None) };
    let freeze = if_readable(frozen(log, &name, clock.wall()).await)?;

    // An update that has ended may still have to release its cluster.
    let has_ended = admissions.active == Some(tracked.update) && tracked.state().end.is_some();
    Ok(Some(PlannedName {
        name,
        planned_at,
        members: tracked.members().to_vec(),
        unfinished: if has_ended { None } else { admissions.active },
        bookings: Vec::new(),
        frozen_until: freeze.map(|freeze| freeze.until),
    }))
}

fn planned_at(tracked: &Tracked) -> Option<Timestamp> {
    let plan =
        tracked.history.recorded().iter().find(|entry| matches!(entry.event(), Some(Event::UpdatePlanned(_))))?;
    Some(plan.at)
}

/// Takes a deleted or forbidden stream for an empty one. An outage remains an error.
fn if_readable<T: Default>(read: Result<T, ReadError>) -> Result<T, ReadError> {
    match read {
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            tracing::debug!(%error, "passing over a stream of another cluster name");
            Ok(T::default())
        }
        read => read,
    }
}

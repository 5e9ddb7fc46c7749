//! Stores a request, and tells whether an operator made one.
//!
//! A requester locks the empty stream, appends the request, and then lists it. An unlisted request blocks nothing, so a
//! requester may be killed at any point, and may repeat its request under the same ID.

use serde_json::{Value, json};

use crate::codec::{ParsedRequest, decode};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::event::UpdateRequested;
use crate::index;
use crate::locks::{Usage, has_full_lock, lacks_lock, lock_unused, read_if_locks_are_used, stale_read};
use crate::offer::offered;
use crate::ports::{AppendError, EventLog, Expected, NewEvent, ReadError, StoredEvent};
use crate::reads::UNTIMED;

/// The fields in which a repeated request or waiver may differ.
const VARYING_FIELDS: [&str; 3] = ["by", "why", "planDigest"];

/// Creates an update's stream from its request and waivers, and lists it. It can be repeated after any error.
///
/// # Errors
/// Returns a conflict if the stream has other contents.
pub async fn submit(
    log: &dyn EventLog,
    update: UpdateId,
    cluster: &ClusterName,
    events: &[NewEvent],
) -> Result<(), AppendError> {
    let stream = update.stream();
    let creating = async {
        if let Some(usage) = read_if_locks_are_used(log, Usage::read(log, &stream)).await? {
            lock_unused(log, &stream, usage).await?;
        }
        log.append(&stream, Expected::NoStream, events.to_vec()).await
    };
    let is_created = match creating.await {
        Ok(_) => true,
        Err(AppendError::Conflict { .. }) => false,
        Err(error) => return Err(error),
    };

    // Without users, workers find the request in `$all`, so it runs whatever fails from now on.
    if is_created && !log.has_users().await {
        if let Err(error) = index::list(log, update, Some(cluster)).await {
            tracing::debug!(%update, %error, "cannot list the request");
        }
        return Ok(());
    }

    // The event store also acknowledges an append if another user has stored other data under the same event IDs.
    match list_if_equal(log, update, cluster, events).await? {
        Listing::Listed => Ok(()),
        Listing::Empty if is_created => Err(stale_read(&stream)),
        Listing::Empty | Listing::Differs => Err(AppendError::Conflict { stream }),
    }
}

/// The result of [`list_if_equal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    Listed,
    Empty,
    Differs,
}

/// Lists a stream that holds only this request and these waivers, and has any lock that is required.
pub async fn list_if_equal(
    log: &dyn EventLog,
    update: UpdateId,
    cluster: &ClusterName,
    events: &[NewEvent],
) -> Result<Listing, AppendError> {
    let stream = update.stream();
    let (stored, is_locked, last_entry) = futures::join!(
        log.read(&stream, Revision(0), events.len() + 1),
        read_if_locks_are_used(log, has_full_lock(log, &stream)),
        index::last_entry(log),
    );
    let stored = stored?;
    let lacks_lock = is_locked? == Some(false);
    let Some(first) = stored.first() else { return Ok(Listing::Empty) };

    let starts_equally = stored.len() >= events.len() && stored.iter().zip(events).all(|(a, b)| is_equal(a, b));
    if first.revision != Revision(0) || !starts_equally || lacks_lock {
        return Ok(Listing::Differs);
    }
    // Further events are a worker's only if the request is already listed.
    if stored.len() > events.len() {
        return Ok(if is_trusted(log, update).await? { Listing::Listed } else { Listing::Differs });
    }

    index::list_after(log, last_entry?.as_ref(), update, cluster).await?;
    Ok(Listing::Listed)
}

fn is_equal(stored: &StoredEvent, new: &NewEvent) -> bool {
    stored.event_type == new.event_type && without_varying_fields(&stored.data) == without_varying_fields(&new.data)
}

/// A request is parsed first, because it has several spellings. Its conditions may differ too.
fn without_varying_fields(data: &Value) -> Value {
    let mut data = match ParsedRequest::read(data.clone()) {
        Ok(ParsedRequest { request, unused }) if unused.is_empty() => {
            json!(UpdateRequested { spec: request.spec.without_conditions(), ..request })
        }
        Ok(_) | Err(_) => data.clone(),
    };
    if let Some(fields) = data.as_object_mut() {
        fields.retain(|name, _| !VARYING_FIELDS.contains(&name.as_str()));
    }
    data
}

/// Whether workers accept the request in an update's stream: it is listed or offered, or the event store has no users.
pub async fn is_trusted(log: &dyn EventLog, update: UpdateId) -> Result<bool, ReadError> {
    if !log.has_users().await {
        return Ok(true);
    }

    // A soft delete removes the lock, so whatever follows it may be any user's.
    let stream = update.stream();
    let (first, offered) = futures::try_join!(log.read(&stream, Revision(0), 1), offered(log))?;
    if first.first().is_none_or(|first| first.revision != Revision(0)) {
        return Ok(false);
    }

    // The offer is read before the index, because it is listed before it is replaced.
    if offered == Some(update) && !lacks_lock(log, &stream).await? {
        return Ok(true);
    }
    index::contains(log, update).await
}

/// The cluster of a stored request, if that is readable.
pub fn cluster_of(first: &StoredEvent) -> Option<ClusterName> {
    decode(first, UNTIMED).request().map(|request| request.cluster.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeat_may_have_another_spelling_but_no_other_option() {
        let stored = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestartWithCapacityWithProbe", "by": "ada" });
        let repeat = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestartWithOptions", "holdCapacity": true, "probe": {} });
        assert_eq!(without_varying_fields(&stored), without_varying_fields(&repeat));

        for (field, value) in [("probe", json!({ "maxWriteGapSeconds": 5 })), ("ticket", json!(7))] {
            let mut other = stored.clone();
            other[field] = value;
            assert_ne!(without_varying_fields(&other), without_varying_fields(&repeat), "{field}");
        }
    }
}

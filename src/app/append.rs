//! Appends operator events to the event store, with optimistic concurrency and bounded retries.

use std::time::Duration;

use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::codec::{command_metadata, encode_command};
use crate::config::Config;
use crate::domain::ids::{ClusterName, Revision, StreamName, UpdateId};
use crate::event::Event;
use crate::exit::Exit;
use crate::ports::{AppendError, Clock, EventLog, Expected, NewEvent};
use crate::store::protection::{StoreTerms, protect};
use crate::store::streams::REVIEW_STREAM;
use crate::store::tracked::Tracked;
use crate::views::update_state::UpdateState;
use crate::views::{Suggestion, Text, text};
use crate::worker::{FailuresReviewed, REVIEWED};

/// Maximum attempts when an append's outcome is unknown or the event store has no leader. Each attempt takes up to 5 s,
/// so together they outlast one or two elections.
const MAX_ATTEMPTS: u32 = 3;

/// Maximum revision conflicts before a command fails. Reaching this limit means that another client appends faster than
/// this process can read.
const MAX_CONFLICTS: u32 = 20;

/// Delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Records that an operator has reviewed the failed updates, so that workers start new ones again.
pub async fn review_failures(log: &dyn EventLog, clock: &dyn Clock, review: &FailuresReviewed) -> Result<(), Failure> {
    append_event(log, clock, &StreamName::from(REVIEW_STREAM), REVIEWED, review).await
}

/// Appends an event to a stream that belongs to no single update, such as a cluster's freeze stream.
pub(crate) async fn append_event(
    log: &dyn EventLog,
    clock: &dyn Clock,
    stream: &StreamName,
    event_type: &str,
    payload: &impl Serialize,
) -> Result<(), Failure> {
    let mut metadata = Map::new();
    metadata.insert("toolVersion".into(), json!(env!("CARGO_PKG_VERSION")));
    metadata.insert("at".into(), json!(clock.wall()));
    let data = serde_json::to_value(payload).map_err(Failure::other)?;
    let event = NewEvent { id: fresh_id(), event_type: event_type.into(), data, metadata: Value::Object(metadata) };

    let mut retries = 0;
    loop {
        let last = log.read_last(stream).await.map_err(Failure::from)?;
        if last.as_ref().is_some_and(|last| last.id == event.id) {
            return Ok(());
        }

        let expected = Expected::after(last.map(|last| last.revision));
        match log.append(stream, expected, vec![event.clone()]).await {
            Ok(_) => return Ok(()),
            Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                return Err(Failure::from(error));
            }
            Err(error) if retries == MAX_ATTEMPTS => return Err(Failure::from(error)),
            Err(_) => {
                retries += 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

pub(crate) fn encode(command: &Event, update: UpdateId, clock: &dyn Clock) -> Result<NewEvent, Failure> {
    encode_command(command, fresh_id(), command_metadata(update, clock.wall())).map_err(Failure::other)
}

/// Repeats a write while its outcome is unknown. The event ids make a retry idempotent.
pub(crate) async fn with_retries<T, Write>(write: impl Fn() -> Write) -> Result<T, AppendError>
where
    Write: Future<Output = Result<T, AppendError>>,
{
    let mut attempts = 1;
    loop {
        match write().await {
            Err(AppendError::Unknown { .. } | AppendError::Unavailable { .. }) if attempts < MAX_ATTEMPTS => {
                attempts += 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

/// Restricts the cluster if this is its first write, which must have consent. Refuses an open event store.
pub(crate) async fn require_protection(
    log: &dyn EventLog,
    cluster: &ClusterName,
    terms: StoreTerms,
) -> Result<(), Failure> {
    match with_retries(|| protect(log, cluster, terms, UpdateId(fresh_id()))).await {
        Ok(None) => Ok(()),
        Ok(Some(reason)) => Err(Failure::refused(format!("nothing was started, because {}", reason.found))
            .with_remedy(Text::stored(&reason.remedy))),
        Err(error @ AppendError::Denied { .. }) => {
            Err(Failure::refused(format!("nothing was started, because write access cannot be restricted: {error}"))
                .with_remedy(text!("for the cause and its fix, run `{}`", Suggestion::Bare("doctor"))))
        }
        Err(error) => Err(Failure::from(error).during("restricting write access")),
    }
}

/// Restricts the cluster if this is its first write, for a command that an open event store allows too.
pub(crate) async fn protect_if_new(log: &dyn EventLog, config: &Config, cluster: &ClusterName) -> Result<(), Failure> {
    match require_protection(log, cluster, config.store_terms(cluster)).await {
        Err(failure) if failure.exit() == Exit::Refused => Ok(()),
        result => result,
    }
}

/// Appends a command to a running update at exactly the revision that was read, and returns the command's revision.
pub async fn append_command(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    command: &Event,
) -> Result<Revision, Failure> {
    let name = command.type_name();
    let stream = update.stream();
    let event = encode(command, update, clock)?;
    let mut tracked = Tracked::read(log, clock, update).await?;

    for _ in 0..MAX_CONFLICTS {
        if tracked.state().end.is_some() {
            return Err(already_ended(&tracked));
        }

        let expected = Expected::after(tracked.state().last_revision());
        match with_retries(|| log.append(&stream, expected, vec![event.clone()])).await {
            Ok(appended) => return Ok(appended.last),
            Err(AppendError::Conflict { .. }) => {}
            Err(error) => return Err(Failure::from(error).during(format!("writing {name} to update {update}"))),
        }

        tracked.catch_up(log, clock).await.map_err(|e| Failure::from(e).during(format!("reading update {update}")))?;
        // An earlier attempt with an unknown outcome may have succeeded.
        if let Some(written) = tracked.history.recorded().iter().find(|recorded| recorded.id == event.id) {
            return Ok(written.revision);
        }
    }
    Err(Failure::other(anyhow::anyhow!(
        "cannot write {name} to update {update} because of repeated conflicts with another writer; try again"
    )))
}

/// The error for a command to an update that has ended.
pub(crate) fn already_ended(Tracked { update, history }: &Tracked) -> Failure {
    Failure::refused(format!("update {update} has already ended ({})", UpdateState::of_ended(history.update()).word()))
        .with_remedy(text!("start a new one with `{}`", Suggestion::Bare("apply")))
}

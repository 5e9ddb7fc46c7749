//! What the client commands do with the store.

use std::time::Duration;

use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::aggregate::Spec;
use crate::cli::failure::Failure;
use crate::cli::{fresh_id, note};
use crate::codec::{Admissions, encode_command};
use crate::config::{Config, DEFAULT_MAX_CONCURRENT};
use crate::domain::ids::{ClusterName, Revision, StreamName, UpdateId};
use crate::ports::{AppendError, Clock, EventLog, Expected, NewEvent, ReadError};
use crate::update::event::{Event, Number, Reason};
use crate::update::state::{End, Recorded, State, fold};
use crate::views::plain;
use crate::views::progress::Progress;
use crate::views::trouble::{Account, Heard};
use crate::views::why::{NO_WORKER, Why, awaiting_its_turn};
use crate::worker::{FailuresReviewed, Queue, REVIEW_STREAM, REVIEWED, read_all, read_update};

/// Sends of a command whose outcome is unknown, and tries where the store has no leader. Each takes up to 5 s: an election, or two.
const SENDS_MAX: u32 = 3;

/// Conflicts after which a command is given up: somebody writes faster than we read.
const CONFLICTS_MAX: u32 = 20;

/// Rest between two sends.
const SEND_AGAIN_AFTER: Duration = Duration::from_millis(500);

/// An update as it was read.
#[derive(Clone, Debug)]
pub struct Followed {
    /// Which.
    pub update: UpdateId,
    /// Its history.
    pub history: Vec<Recorded>,
    /// What it folds to.
    pub state: State,
}

impl Followed {
    /// An update of which nothing has been read yet.
    pub fn unread(update: UpdateId) -> Self {
        Self { update, history: Vec::new(), state: State::default() }
    }

    /// Reads an update; an update without events is none.
    pub async fn read(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Self, Failure> {
        let mut followed = Self::unread(update);
        followed.read_on(log, clock).await.map_err(|e| Failure::from(e).during(format!("reading update {update}")))?;
        if followed.history.is_empty() {
            return Err(no_such_update(update));
        }
        Ok(followed)
    }

    /// Reads what has come since, and says how many events that is.
    pub async fn read_on(&mut self, log: &dyn EventLog, clock: &dyn Clock) -> Result<usize, crate::ports::ReadError> {
        let news = read_update(log, self.update, self.next(), clock.now()).await?;
        let count = news.len();
        self.add(news);
        Ok(count)
    }

    /// The revision from which to read on.
    fn next(&self) -> Revision {
        self.state.last_revision().map_or(Revision(0), Revision::next)
    }

    /// Adds what was read from there.
    fn add(&mut self, news: Vec<Recorded>) {
        news.iter().for_each(|recorded| self.state.evolve(recorded));
        self.history.extend(news);
    }

    /// Whether it was asked for of this cluster.
    pub fn is_of(&self, cluster: &ClusterName) -> bool {
        self.state.request.as_ref().is_some_and(|request| &request.cluster == cluster)
    }

    /// How it is told of now, by what was heard beside its history.
    pub fn account(&self, heard: &Heard, clock: &dyn Clock) -> Account {
        Account::of(self.update, &self.state, &self.history, heard, clock.wall())
    }

    /// Where it is now.
    pub fn progress(&self, clock: &dyn Clock) -> Progress {
        Progress::of(self.update, &self.state, &self.history, clock.wall())
    }
}

/// The failure for an update without events.
pub(crate) fn no_such_update(update: UpdateId) -> Failure {
    Failure::other(anyhow::anyhow!("there is no update {update} in this store; `esdb-rollout list` shows the updates"))
}

/// Tells of what the store does not let be read; the others are told all the same.
pub fn unreadable(error: ReadError, what: String) -> Result<(), Failure> {
    match error {
        ReadError::Denied { .. } | ReadError::Refused { .. } => {
            note(&format!("{what}: {error}"));
            Ok(())
        }
        ReadError::Unavailable { .. } => Err(Failure::from(error).during(format!("reading {what}"))),
    }
}

/// The admissions of a cluster.
pub async fn admissions(log: &dyn EventLog, cluster: &ClusterName) -> Result<Admissions, Failure> {
    let events = read_all(log, &cluster.admission_stream(), Revision(0)).await;
    events
        .map(|e| Admissions::fold(&e))
        .map_err(|e| Failure::from(e).during(format!("reading the updates of {cluster}")))
}

/// The same as the store's nodes hold them, where it has no leader.
pub(crate) async fn admissions_without_leader(log: &dyn EventLog, cluster: &ClusterName) -> Admissions {
    let copies = log.read_everywhere(&cluster.admission_stream()).await;
    let longest = copies.into_iter().map(|copy| copy.events).max_by_key(Vec::len);
    longest.map(|events| Admissions::fold(&events)).unwrap_or_default()
}

/// Failures in a row that are counted for people.
const FAILURES_SHOWN: usize = 20;

/// Why an update that was admitted and that no worker has taken does not begin, as far as the streams say.
pub async fn held_back(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    followed: &Followed,
) -> Result<Option<Why>, Failure> {
    if followed.state.holder.is_some() || followed.state.end.is_some() {
        return Ok(None);
    }
    let mut queue = Queue::default();
    match queue.read(log, config.clusters.keys()).await {
        Ok(()) => {}
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            note(&format!("what it waits for cannot be read: {error}"));
            return Ok(None);
        }
        Err(error @ ReadError::Unavailable { .. }) => {
            return Err(Failure::from(error).during("reading the admissions".to_owned()));
        }
    }
    held_back_in(&mut queue, log, clock, config, followed.update).await
}

/// The same, by the admissions as they were last read.
pub async fn held_back_in(
    queue: &mut Queue,
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<Option<Why>, Failure> {
    let Some(ahead) = queue.ahead_of(update) else { return Ok(None) };
    let limit = config.store.as_ref().map_or(DEFAULT_MAX_CONCURRENT, |s| s.max_concurrent_updates);
    let number = |name: &str, n: usize| Number { name: name.into(), value: n as f64 };
    if ahead >= limit {
        return Ok(Some(Why {
            code: "waitsForRoom".into(),
            detail: "other updates go first, and no more may run at a time (max_concurrent_updates)".into(),
            numbers: vec![number("updates ahead", ahead), number("may run", limit)],
            remedy: None,
        }));
    }
    let failed = queue.failures_in_a_row(log, clock, FAILURES_SHOWN).await;
    let failed = failed.map_err(|e| Failure::from(e).during("reading the updates before".to_owned()))?;
    Ok((failed > 0).then(|| Why {
        code: "failuresInARow".into(),
        detail: "no worker has taken it; the updates before it failed, and workers may begin no new one after that (--stop-after-failures)".into(),
        numbers: vec![number("failed", failed)],
        remedy: Some("look at them with `list`, then: esdb-rollout resume --after-failures".into()),
    }))
}

/// What a request waits for that supersedes another update, as far as the streams say.
pub async fn awaited_turn(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    state: &State,
) -> Result<Option<Why>, Failure> {
    let waits = state.holder.is_none() && state.end.is_none();
    let Some(request) = state.request.as_ref().filter(|r| waits && r.supersedes.is_some()) else { return Ok(None) };
    let active = admissions(log, &request.cluster).await?.active.filter(|active| *active != update);
    let theirs = match active {
        Some(active) => Some((active, read_state(log, clock, active).await?.1)),
        None => None,
    };
    Ok(awaiting_its_turn(state, theirs.as_ref().map(|(active, state)| (*active, state)), clock.wall()))
}

/// Writes down that a person has looked at the updates that failed.
pub async fn review_failures(log: &dyn EventLog, clock: &dyn Clock, review: &FailuresReviewed) -> Result<(), Failure> {
    write_down(log, clock, &StreamName::from(REVIEW_STREAM), REVIEWED, review).await
}

/// Appends what a person says about more than one update, at the end of its stream.
pub(crate) async fn write_down(
    log: &dyn EventLog,
    clock: &dyn Clock,
    stream: &StreamName,
    event_type: &str,
    said: &impl Serialize,
) -> Result<(), Failure> {
    let mut metadata = Map::new();
    metadata.insert("toolVersion".into(), json!(env!("CARGO_PKG_VERSION")));
    metadata.insert("at".into(), json!(clock.wall()));
    let data = serde_json::to_value(said).map_err(Failure::other)?;
    let event = NewEvent { id: fresh_id(), event_type: event_type.into(), data, metadata: Value::Object(metadata) };
    let mut tries = 0;
    loop {
        let last = log.read_last(stream).await.map_err(Failure::from)?;
        if last.as_ref().is_some_and(|e| e.id == event.id) {
            return Ok(());
        }
        match log.append(stream, Expected::after(last.map(|e| e.revision)), vec![event.clone()]).await {
            Ok(_) => return Ok(()),
            Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                return Err(Failure::from(error));
            }
            Err(error) if tries == SENDS_MAX => return Err(Failure::from(error)),
            Err(_) => {
                tries += 1;
                tokio::time::sleep(SEND_AGAIN_AFTER).await;
            }
        }
    }
}

/// Metadata of a command. Without an incarnation: that is what tells a worker's events apart.
fn command_metadata(update: UpdateId, at: jiff::Timestamp) -> Value {
    let mut map = Map::new();
    map.insert("$correlationId".into(), json!(update.0));
    map.insert("toolVersion".into(), json!(env!("CARGO_PKG_VERSION")));
    map.insert("at".into(), json!(jiff::Timestamp::from_millisecond(at.as_millisecond()).unwrap_or(at)));
    Value::Object(map)
}

fn written(command: &Event, update: UpdateId, clock: &dyn Clock) -> Result<NewEvent, Failure> {
    encode_command(command, fresh_id(), command_metadata(update, clock.wall())).map_err(Failure::other)
}

/// Sends one append until its outcome is known or patience ends; the events' ids make repeats harmless.
async fn send(
    log: &dyn EventLog,
    update: UpdateId,
    expected: Expected,
    events: &[NewEvent],
) -> Result<Revision, AppendError> {
    let mut sends = 1;
    loop {
        match log.append(&update.stream(), expected, events.to_vec()).await {
            Ok(appended) => return Ok(appended.last),
            Err(AppendError::Unknown { .. } | AppendError::Unavailable { .. }) if sends < SENDS_MAX => {
                sends += 1;
                tokio::time::sleep(SEND_AGAIN_AFTER).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Begins an update: its request becomes the first event of its stream, with the waivers behind it in the same append.
pub async fn request(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    commands: &[Event],
) -> Result<(), Failure> {
    request_of(log, clock, update, commands, None).await
}

/// Begins an update with this spec. Without one, the request's own strategy is the operation.
pub(crate) async fn request_of(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    commands: &[Event],
    spec: Option<&Spec>,
) -> Result<(), Failure> {
    let mut events = commands.iter().map(|c| written(c, update, clock)).collect::<Result<Vec<_>, _>>()?;
    if let (Some(spec), Some(request)) = (spec, events.first_mut()) {
        spec.put(&mut request.data);
    }
    match send(log, update, Expected::NoStream, &events).await {
        Ok(_) => Ok(()),
        Err(error) => Err(Failure::from(error).during(format!("asking for update {update}"))),
    }
}

/// For so long the answer to a request is awaited. A worker tells at once that another update is active; the checks of the cluster take some seconds.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// By then it is known whether a request waits for its turn.
const TURN_KNOWN_WITHIN: Duration = Duration::from_secs(2);

/// Rest between two looks for it.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Awaits the answer to a request: that it is refused, that it is planned, or what it waits for. Gives the update as it is when that is known, or
/// time ends.
pub(crate) async fn answered(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    within: Duration,
) -> Result<Followed, ReadError> {
    let began = clock.now();
    let mut followed = Followed::unread(update);
    loop {
        let read = followed.read_on(log, clock).await;
        let state = &followed.state;
        let begins_later = || state.request.as_ref().is_some_and(|r| r.not_before > Some(clock.wall()));
        let waits = state.delayed.is_some() || state.holder.is_some() && begins_later();
        if state.end.is_some() || state.plan.is_some() || state.broken.is_some() || waits {
            return Ok(followed);
        }
        if clock.now().since(began) >= within {
            return read.map(|_| followed);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

impl Followed {
    /// Why it was refused, if it was.
    pub(crate) fn refused(&self) -> Option<&[Reason]> {
        match &self.state.end {
            Some(End::Rejected(rejected)) => Some(&rejected.reasons),
            _ => None,
        }
    }
}

/// Says what has become of a request, and to what command to turn.
///
/// # Errors
/// It was refused.
pub(crate) async fn tell_the_answer(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<(), Failure> {
    let follow = format!("Follow it with: esdb-rollout watch {update}");
    let mut left = ANSWER_WITHIN;
    let (followed, waits) = loop {
        // One that waits for its turn gets no answer: what it waits for stands in other streams.
        let within = left.min(TURN_KNOWN_WITHIN);
        left -= within;
        let followed = match answered(log, clock, update, within).await {
            Ok(followed) => followed,
            Err(_) if !left.is_zero() => continue,
            Err(error) => {
                note(&format!("asked for. Whether a worker has taken it cannot be read: {error}. {follow}"));
                return Ok(());
            }
        };
        let waits = async {
            match held_back(log, clock, config, &followed).await? {
                None => awaited_turn(log, clock, update, &followed.state).await,
                found => Ok(found),
            }
        };
        // The request stands, whatever cannot be read of others.
        let waits = waits.await.unwrap_or_else(|error| {
            tracing::debug!(%error, "what it waits for cannot be read");
            None
        });
        let waits = waits.filter(|why| why.code != NO_WORKER);
        if left.is_zero() || waits.is_some() || followed.state.plan.is_some() || followed.state.end.is_some() {
            break (followed, waits);
        }
    };
    if let Some(reasons) = followed.refused() {
        let reasons: Vec<String> = reasons.iter().map(ToString::to_string).collect();
        return Err(Failure::refused(reasons.join("\n")).during(format!("update {update} was refused")));
    }
    let begun = followed.state.plan.is_some();
    let waits = waits.or(followed.progress(clock).waiting).filter(|_| !begun).map(|why| plain(&why.line()));
    note(&match (&followed.state.holder, waits) {
        (Some(holder), None) => format!("worker {} has taken it. {follow}", holder.worker),
        (Some(holder), Some(waits)) => {
            format!("worker {} has taken it, and it waits: {waits}. {follow}", holder.worker)
        }
        (None, Some(waits)) => format!("asked for, and it waits: {waits}. {follow}"),
        (None, None) => format!("asked for. {follow}"),
    });
    Ok(())
}

/// Appends a command to a running update, at exactly the revision that was read. Gives its revision.
pub async fn command(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    command: &Event,
) -> Result<Revision, Failure> {
    let name = command.type_name();
    let event = written(command, update, clock)?;
    let mut followed = Followed::read(log, clock, update).await?;
    for _ in 0..CONFLICTS_MAX {
        if followed.state.end.is_some() {
            let verdict = crate::update::react::verdict_word(&followed.state);
            return Err(Failure::refused(format!("update {update} has ended ({verdict}); start a new one")));
        }
        match send(log, update, Expected::after(followed.state.last_revision()), std::slice::from_ref(&event)).await {
            Ok(revision) => return Ok(revision),
            Err(AppendError::Conflict { .. }) => {}
            Err(error) => return Err(Failure::from(error).during(format!("writing {name} to update {update}"))),
        }
        followed.read_on(log, clock).await.map_err(|e| Failure::from(e).during(format!("reading update {update}")))?;
        // An earlier send with an unknown outcome may have been written after all.
        if let Some(ours) = followed.history.iter().find(|r| r.id == event.id) {
            return Ok(ours.revision);
        }
    }
    Err(Failure::other(anyhow::anyhow!(
        "{name} could not be written to update {update}, because somebody else keeps writing there; try again"
    )))
}

/// An update by its whole history.
pub async fn read_state(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
) -> Result<(Vec<Recorded>, State), Failure> {
    let history = read_update(log, update, Revision(0), clock.now())
        .await
        .map_err(|e| Failure::from(e).during(format!("reading update {update}")))?;
    let state = fold(&history);
    Ok((history, state))
}

//! What a client hears beside an update's history: whether the worker that holds it lives, what keeps it from being taken, and whether the store is
//! away.

use std::time::Duration;

use crate::app::admissions::{queue_wait, supersede_wait};
use crate::app::tracked::Tracked;
use crate::app::waiting_requests::why_ignored;
use crate::cli::failure::Failure;
use crate::cli::note;
use crate::cli::store::Followed;
use crate::config::Config;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::time::Moment;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::update::state::{Holder, State};
use crate::views::hearing::Hearing;
use crate::views::trouble::{Account, Heard, STORE_AWAY_AFTER};
use crate::views::{plain, short_seconds};
use crate::worker::{events_of_aws, listen, read_without_leader};

/// Rest between two looks of [`silence`].
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The heartbeats of the worker that holds an update, as one client sees them.
#[derive(Debug)]
pub struct Pulse(Hearing);

impl Pulse {
    /// Begins to listen.
    pub fn of(holder: &Holder, now: Moment) -> Self {
        Self(Hearing::of(holder, now))
    }

    /// Whether it is this holder's.
    pub fn is_of(&self, holder: &Holder) -> bool {
        self.0.incarnation() == holder.incarnation
    }

    /// Reads the last heartbeat.
    pub async fn look(&mut self, log: &dyn EventLog, clock: &dyn Clock) {
        listen(&mut self.0, log, clock).await;
    }

    /// For how many seconds it has been silent, if that is longer than a worker that lives is.
    pub fn silent(&self, now: Moment) -> Option<f64> {
        self.0.silent(now)
    }

    /// The same, and whether it ends again and again.
    pub fn heard(&self, now: Moment) -> Heard {
        self.0.heard(now)
    }
}

/// What is heard of the worker that holds an update. Takes some seconds where it looks silent.
pub async fn of_worker(log: &dyn EventLog, clock: &dyn Clock, state: &State) -> Heard {
    of_workers(log, clock, &[state]).await.pop().unwrap_or_default()
}

/// An update, with all that one who asks once hears of it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HeardUpdate {
    /// The update.
    pub followed: Followed,
    /// What was heard beside its history.
    pub heard: Heard,
    /// Whether the store has a leader. Where it has none, this is what those of its nodes hold that answer.
    pub is_led: bool,
    pub(crate) tracked: Tracked,
}

impl HeardUpdate {
    /// How it is told of.
    pub fn account(&self, clock: &dyn Clock) -> Account {
        self.tracked.account(&self.heard, clock)
    }

    /// Says that the store has no leader, where that is so.
    ///
    /// # Errors
    /// It has none.
    pub fn says_whether_led(&self) -> Result<(), Failure> {
        if self.is_led {
            return Ok(());
        }
        let away = short_seconds(self.heard.store_away.unwrap_or_default());
        Err(Failure::unreachable(format!(
            "the store has no leader, and has taken nothing for {away}; this is what those of its nodes hold that answer"
        )))
    }
}

/// Asks the store's leader; and its nodes, where it has had none for longer than an election takes.
pub async fn told(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<HeardUpdate, Failure> {
    let began = clock.now();
    loop {
        let failure = match told_by_leader(log, clock, config, update).await {
            Err(failure) if failure.exit() == Exit::Unreachable => failure,
            told => return told,
        };
        let away = clock.now().since(began);
        let Some((history, heard)) = read_without_leader(log, clock, update, away).await else {
            return Err(failure);
        };
        if heard.store_away >= Some(STORE_AWAY_AFTER.as_secs_f64()) {
            let tracked = Tracked { update, history };
            return Ok(HeardUpdate { followed: (&tracked).into(), heard, is_led: false, tracked });
        }
    }
}

async fn told_by_leader(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<HeardUpdate, Failure> {
    let tracked = Tracked::read(log, clock, update).await?;
    let followed = Followed::from(&tracked);
    let mut held = queue_wait(log, clock, config, update, tracked.state(), note).await?;
    if held.is_none() {
        held = why_ignored(log, update, tracked.state()).await?;
    }
    if held.is_none() {
        held = supersede_wait(log, clock, update, &followed.state).await?;
    }
    let mut heard = of_worker(log, clock, &followed.state).await;
    heard.held_back = held;
    Ok(HeardUpdate { followed, heard, is_led: true, tracked })
}

/// Notes what AWS will do to the machines of clusters, and what moves a node away before.
pub(super) async fn note_events_of_aws(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: impl IntoIterator<Item = &ClusterName>,
) {
    let now = clock.wall();
    for cluster in clusters {
        match events_of_aws(log, cluster, now).await {
            Ok(events) => {
                for event in events {
                    let (what, command) = (event.what(now), event.command(cluster));
                    note(&plain(&format!("{cluster}: {what}; to move the node to another host before: {command}")));
                }
            }
            Err(error) => tracing::debug!(%error, "what AWS will do cannot be read"),
        }
    }
}

/// For how many seconds the worker that holds an update has been silent, if it is. Takes some seconds where it looks so.
pub async fn silence(log: &dyn EventLog, clock: &dyn Clock, state: &State) -> Option<f64> {
    of_worker(log, clock, state).await.silent
}

/// The same of several updates, which are listened to at once.
pub async fn silences(log: &dyn EventLog, clock: &dyn Clock, states: &[&State]) -> Vec<Option<f64>> {
    of_workers(log, clock, states).await.into_iter().map(|heard| heard.silent).collect()
}

/// What is heard of the workers that hold several updates, which are listened to at once.
pub async fn of_workers(log: &dyn EventLog, clock: &dyn Clock, states: &[&State]) -> Vec<Heard> {
    let held =
        |state: &&State| state.holder.as_ref().filter(|_| state.end.is_none()).map(|h| Hearing::of(h, clock.now()));
    let mut hearings: Vec<Option<Hearing>> = states.iter().map(held).collect();
    let mut unheard: Vec<&mut Hearing> = hearings.iter_mut().flatten().collect();
    while !unheard.is_empty() {
        for hearing in &mut unheard {
            listen(hearing, log, clock).await;
        }
        unheard.retain(|hearing| hearing.in_doubt(clock.now()));
        if !unheard.is_empty() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
    let now = clock.now();
    hearings.iter().map(|hearing| hearing.as_ref().map_or_else(Heard::default, |h| h.heard(now))).collect()
}

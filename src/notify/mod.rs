//! Sends notifications about updates. It runs alongside the worker, reads the event store, and never changes an update.
//!
//! The next notification is derived from the update's state and the channel's checkpoint, which is kept in the event
//! store. Any worker can therefore continue after another one crashes.
//!
//! For each cluster, a `watcher` publishes a `snapshot` of the active update. For each channel, a `sender` compares the
//! snapshot with the `checkpoint`, builds a `message`, and delivers it with the backoff in `retry`.

mod aws;
mod bell;
mod command;
mod courier;
mod desk;
mod ears;
mod eyes;
mod forms;
mod heartbeat;
mod http;
mod message;
mod receiver;
mod standing;
mod told;
mod trial;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

pub use aws::look_out_for_aws;
pub use message::{Incident, Message};
pub use receiver::{NotTaken, Receiver};
pub use standing::Down;
pub use trial::{TrialOutcome, ask_workers, try_out};

use crate::codec::Writer;
use crate::config::notify::{self as configured, Notify, Occasion, Way};
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog};
use bell::Bell;
use courier::Courier;
use desk::Desk;
use eyes::{Eyes, UpdatesSeen};
use heartbeat::Sign;
use http::{Form, Post};
use standing::Process;
use trial::Tester;

/// The channel name under which `notify test` reports the heartbeat URL.
pub const HEARTBEAT: &str = "heartbeat";

/// The delay before a task that panicked is restarted.
const BEGIN_ANEW_AFTER: Duration = Duration::from_secs(60);

/// A notification channel: a receiver and its filters.
#[derive(Clone)]
pub struct Addressee {
    /// The channel's unique name.
    pub name: String,
    /// The clusters that the channel is notified about. Empty means all.
    pub clusters: BTreeSet<ClusterName>,
    /// The kinds of notification that the channel receives.
    pub on: BTreeSet<Occasion>,
    /// The transport that delivers the messages.
    pub receiver: Arc<dyn Receiver>,
}

/// Builds the notification channels from the configuration.
///
/// # Errors
/// Fails if the HTTP client cannot be created.
pub fn addressees(notify: &Notify) -> Result<Vec<Addressee>, NotTaken> {
    let client = http::client().map_err(|error| NotTaken::Never(http::chain(error)))?;
    let reached = |way: &Way| -> Arc<dyn Receiver> {
        let form = match way.clone() {
            Way::Command(line) => return Arc::new(command::Program { line }),
            Way::Webhook { url, headers, secret_file } => Form::Webhook { url, headers, secret_file },
            Way::Slack { url_file } => Form::Slack { url_file },
            Way::Teams { url_file } => Form::Teams { url_file },
            Way::PagerDuty { key_file, url } => Form::PagerDuty { key_file, url },
        };
        Arc::new(Post { client: client.clone(), form })
    };
    let addressee = |r: &configured::Receiver| Addressee {
        name: r.name.clone(),
        clusters: r.clusters.clone(),
        on: r.on.clone(),
        receiver: reached(&r.way),
    };
    Ok(notify.receivers.iter().map(addressee).collect())
}

/// Sends the notifications for the updates of a set of clusters.
#[derive(Clone)]
pub struct Notifier {
    /// The identity of the worker that runs this notifier.
    pub writer: Writer,
    /// The clusters to watch.
    pub clusters: Vec<ClusterName>,
    /// The event store.
    pub log: Arc<dyn EventLog>,
    /// The source of monotonic and wall-clock time.
    pub clock: Arc<dyn Clock>,
    /// The notification channels.
    pub addressees: Vec<Addressee>,
    /// The URL to ping every minute while the worker is healthy.
    pub heartbeat: Option<String>,
}

impl Notifier {
    /// Sends notifications until `ending` becomes true, then sends those that are still due. Each cluster and channel
    /// has its own task, so one that hangs does not block the others. A cluster's tasks are restarted after a panic.
    pub async fn run(self, mut ending: watch::Receiver<bool>) {
        let bell = Bell::new();
        let mut parts = JoinSet::new();
        for place in 0..self.clusters.len() {
            let (notifier, ending, bell) = (self.clone(), ending.clone(), bell.clone());
            parts.spawn(async move {
                while let Err(panic) = notifier.cluster(place, &bell, ending.clone()).await {
                    let cluster = &notifier.clusters[place];
                    tracing::error!(%cluster, error = %panic, "the notification task panicked; restarting it");
                    tokio::time::sleep(BEGIN_ANEW_AFTER).await;
                }
            });
        }
        let mut beside = JoinSet::new();
        let mut tried = self.addressees.clone();
        if let Some(sign) = self.sign() {
            let (name, receiver) = (HEARTBEAT.to_owned(), Arc::new(sign.clone()));
            tried.push(Addressee { name, clusters: BTreeSet::new(), on: BTreeSet::new(), receiver });
            beside.spawn(heartbeat::run(sign, self.log.clone(), self.clock.clone(), self.me()));
        }
        if !tried.is_empty() {
            beside.spawn(self.tester(tried).run(bell.heard()));
            beside.spawn(bell.run(self.log.clone()));
        }
        // A closed channel also means that the worker has stopped.
        let _ = ending.wait_for(|ending| *ending).await;
        while parts.join_next().await.is_some() {}
    }

    fn sign(&self) -> Option<Sign> {
        let url = self.heartbeat.as_ref()?;
        match http::client() {
            Ok(client) => Some(Sign::of(client, url, &self.writer.worker)),
            Err(error) => {
                tracing::error!(error = http::chain(error), "cannot create an HTTP client for the heartbeat URL");
                None
            }
        }
    }

    fn tester(&self, addressees: Vec<Addressee>) -> Arc<Tester> {
        Arc::new(Tester {
            writer: self.writer.clone(),
            clusters: self.clusters.clone(),
            log: self.log.clone(),
            clock: self.clock.clone(),
            addressees,
        })
    }

    fn me(&self) -> Process {
        Process { worker: self.writer.worker.clone(), incarnation: self.writer.incarnation }
    }

    /// Runs the watcher and the senders for one cluster.
    async fn cluster(&self, place: usize, bell: &Bell, ending: watch::Receiver<bool>) -> Result<(), JoinError> {
        let cluster = &self.clusters[place];
        let told = self.addressees.iter().filter(|a| a.clusters.is_empty() || a.clusters.contains(cluster));
        let told: Vec<&Addressee> = told.collect();
        if told.is_empty() {
            return Ok(());
        }
        let (view, seen) = watch::channel(UpdatesSeen::default());
        let mut parts = JoinSet::new();
        for addressee in told {
            let (log, clock) = (self.log.clone(), self.clock.clone());
            let desk = Desk::new(log.clone(), clock.clone(), self.writer.clone(), cluster, &addressee.name);
            let courier = Courier {
                cluster: cluster.clone(),
                name: addressee.name.clone(),
                to: addressee.receiver.clone(),
                on: addressee.on.clone(),
                log,
                clock,
                desk,
                view: seen.clone(),
            };
            parts.spawn(courier.run());
        }
        let eyes = Eyes {
            cluster: cluster.clone(),
            log: self.log.clone(),
            clock: self.clock.clone(),
            me: self.me(),
            place: (place, self.clusters.len()),
            view,
            bell: bell.heard(),
            ending,
        };
        parts.spawn(eyes.run());
        while let Some(ended) = parts.join_next().await {
            ended?;
        }
        Ok(())
    }
}

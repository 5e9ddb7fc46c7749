//! Tells people of updates, beside the worker's work: it reads what the store says of them, and what it does changes none.
//!
//! What there is to tell follows from where an update stands and from what a receiver was told, which is kept in the store. So it makes no
//! difference which worker tells it, and when the one before died.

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

/// By what name `notify test` knows the heartbeat.
pub const HEARTBEAT: &str = "heartbeat";

/// Rest before a part that died is begun anew.
const BEGIN_ANEW_AFTER: Duration = Duration::from_secs(60);

/// A receiver, and what it is told.
#[derive(Clone)]
pub struct Addressee {
    /// Tells it from the others.
    pub name: String,
    /// Clusters of which it is told; empty: all.
    pub clusters: BTreeSet<ClusterName>,
    /// What it is told.
    pub on: BTreeSet<Occasion>,
    /// How it is reached.
    pub receiver: Arc<dyn Receiver>,
}

/// The configured receivers.
///
/// # Errors
/// No HTTP client can be made.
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

/// Tells people of the updates of some clusters.
#[derive(Clone)]
pub struct Notifier {
    /// The worker beside which it runs.
    pub writer: Writer,
    /// The clusters.
    pub clusters: Vec<ClusterName>,
    /// The store.
    pub log: Arc<dyn EventLog>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Who is told.
    pub addressees: Vec<Addressee>,
    /// The address that is called every minute.
    pub heartbeat: Option<String>,
}

impl Notifier {
    /// Tells, until the worker has ended, and what is left to tell then. Each cluster, and each receiver of it, is by itself: one that hangs or
    /// dies holds up no other.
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
        // Where nobody is left to say that it has ended, it has.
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

    /// Follows one cluster and tells of it.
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

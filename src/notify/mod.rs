//! Sends notifications about updates. It runs alongside the worker, reads the event store, and never changes an update.
//!
//! The next notification is derived from the update's state and the channel's checkpoint, which is kept in the event
//! store. Any worker can therefore continue after another one crashes.
//!
//! For each cluster, a `watcher` reads the active update, and the `publisher` adds a poll of the nodes to make a
//! `snapshot`. For each channel, a `sender` compares the snapshot with the `checkpoint`, builds a `message`, and
//! delivers it with the backoff in `retry`. Only the evidence in `recovery` resolves an incident.
//! One that no stored checkpoint has when its update ends goes to `late_resolution`. A booking is no active update, so
//! `bookings` alerts for it.

mod booking_news;
mod booking_risks;
mod bookings;
mod change_feed;
mod channel_test;
mod checkpoint;
mod checkpoint_store;
mod command;
mod denial;
mod heartbeat;
mod http;
mod late_resolution;
mod liveness;
mod message;
mod payloads;
mod publisher;
mod receiver;
mod recovery;
mod retry;
mod scheduled_events;
mod sender;
mod snapshot;
mod watcher;
mod worker_exit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

pub use bookings::alert_for_bookings;
pub use channel_test::{TrialOutcome, ask_workers, try_out};
pub use message::{Incident, Message};
pub use receiver::{NotTaken, Receiver};
pub use scheduled_events::look_out_for_aws;
pub use snapshot::Down;
pub use worker_exit::ExitAlert;

use crate::codec::Writer;
use crate::config::notify::{self as configured, Notify, Occasion, Way};
use crate::domain::ids::{ClusterName, StreamName};
use crate::ports::{Clock, EventLog};
use crate::worker::ClusterHandle;
pub use change_feed::ChangeFeed;
use channel_test::TestResponder;
use checkpoint_store::CheckpointStore;
use heartbeat::HeartbeatUrl;
use http::{HttpReceiver, Service};
use publisher::{ClusterView, Publisher};
use sender::ChannelSender;
use snapshot::WorkerProcess;
use watcher::Watcher;

/// The channel name under which `notify test` reports the heartbeat URL.
pub const HEARTBEAT: &str = "heartbeat";

/// The delay before a task that panicked is restarted.
const RESTART_DELAY: Duration = Duration::from_mins(1);

/// Whether another notifier continues after this one has stopped.
#[derive(Clone, Debug)]
pub(crate) enum Successor {
    Expected,
    /// An alert is then sent at the end without its usual delay, and retried until the caller stops waiting.
    None {
        /// Set before the end if nobody may read the command's last output. An unfinished update is then a problem.
        is_exit_unattended: Arc<AtomicBool>,
    },
}

impl Successor {
    fn is_exit_unattended(&self) -> bool {
        matches!(self, Self::None { is_exit_unattended } if is_exit_unattended.load(Ordering::Relaxed))
    }
}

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

impl Addressee {
    /// Whether the channel is notified about this cluster.
    fn covers(&self, cluster: &ClusterName) -> bool {
        self.clusters.is_empty() || self.clusters.contains(cluster)
    }
}

/// Builds the notification channels from the configuration.
///
/// # Errors
/// Fails if the HTTP client cannot be created.
pub fn addressees(notify: &Notify) -> Result<Vec<Addressee>, NotTaken> {
    let client = http::client().map_err(|error| NotTaken::Never(http::error_chain(error)))?;
    let receiver_for = |way: &Way| -> Arc<dyn Receiver> {
        let service = match way.clone() {
            Way::Command(line) => {
                return Arc::new(command::CommandReceiver {
                    line,
                    hidden_variables: notify.hidden_variables.clone(),
                    masked_variables: notify.masked_variables.clone(),
                });
            }
            Way::Webhook { url, headers, secret_file } => Service::Webhook { url, headers, secret_file },
            Way::Slack { url_file } => Service::Slack { url_file },
            Way::Teams { url_file } => Service::Teams { url_file },
            Way::PagerDuty { key_file, url } => Service::PagerDuty { key_file, url },
        };
        Arc::new(HttpReceiver { client: client.clone(), service })
    };
    let addressee = |channel: &configured::ReceiverConfig| Addressee {
        name: channel.name.clone(),
        clusters: channel.clusters.clone(),
        on: channel.on.clone(),
        receiver: receiver_for(&channel.way),
    };
    Ok(notify.receivers.iter().map(addressee).collect())
}

/// The streams that the notifications of these clusters use.
pub fn streams<'a>(notify: &Notify, clusters: impl Iterator<Item = &'a ClusterName>) -> Vec<StreamName> {
    let mut streams = Vec::new();
    for cluster in clusters {
        streams.extend(notify.receivers.iter().map(|receiver| checkpoint_store::stream(cluster, &receiver.name)));
        streams.extend(notify.receivers.iter().map(|receiver| bookings::stream(cluster, &receiver.name)));
    }
    streams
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
    /// It must [observe](ChangeFeed::observe) the worker's event store.
    pub changes: ChangeFeed,
}

impl Notifier {
    /// Sends notifications until `ending` becomes true, then sends those that are still due. Each cluster and channel
    /// has its own task, so one that hangs does not block the others. A cluster's tasks are restarted after a panic.
    pub async fn run(self, ending: watch::Receiver<bool>) {
        self.run_with(Arc::default(), ending).await;
    }

    /// Like [`Self::run`], and also polls the nodes of these clusters, so that an outage is alerted without the event
    /// store.
    pub async fn run_with(self, handles: Arc<BTreeMap<ClusterName, ClusterHandle>>, ending: watch::Receiver<bool>) {
        self.run_until(handles, ending, Successor::Expected).await;
    }

    pub(crate) async fn run_until(
        self,
        handles: Arc<BTreeMap<ClusterName, ClusterHandle>>,
        mut ending: watch::Receiver<bool>,
        successor: Successor,
    ) {
        let changes = self.changes.clone();
        let mut tasks = JoinSet::new();
        for position in 0..self.clusters.len() {
            let notifier = self.clone();
            let ending = ending.clone();
            let changes = changes.clone();
            let handle = handles.get(&self.clusters[position]).cloned();
            let successor = successor.clone();
            tasks.spawn(async move {
                while let Err(panic) =
                    notifier.run_cluster(position, handle.clone(), &changes, ending.clone(), successor.clone()).await
                {
                    let cluster = &notifier.clusters[position];
                    tracing::error!(%cluster, error = %panic, "the notification task panicked; restarting it");
                    tokio::time::sleep(RESTART_DELAY).await;
                }
            });
        }

        let mut background = JoinSet::new();
        let mut testable = self.addressees.clone();
        if let Some(heartbeat_url) = self.heartbeat_url() {
            testable.push(Addressee {
                name: HEARTBEAT.to_owned(),
                clusters: BTreeSet::new(),
                on: BTreeSet::new(),
                receiver: Arc::new(heartbeat_url.clone()),
            });
            background.spawn(heartbeat::run(heartbeat_url, self.log.clone(), self.clock.clone(), self.me()));
        }
        if !testable.is_empty() {
            background.spawn(self.test_responder(testable).run(changes.subscribe()));
            background.spawn(changes.run(self.log.clone()));
        }

        // A closed channel also means that the worker has stopped.
        let _ = ending.wait_for(|ending| *ending).await;
        while tasks.join_next().await.is_some() {}
    }

    fn heartbeat_url(&self) -> Option<HeartbeatUrl> {
        let url = self.heartbeat.as_ref()?;
        match http::client() {
            Ok(client) => Some(HeartbeatUrl::of(client, url, &self.writer.worker)),
            Err(error) => {
                tracing::error!(error = http::error_chain(error), "cannot create an HTTP client for the heartbeat URL");
                None
            }
        }
    }

    fn test_responder(&self, addressees: Vec<Addressee>) -> Arc<TestResponder> {
        Arc::new(TestResponder {
            writer: self.writer.clone(),
            clusters: self.clusters.clone(),
            log: self.log.clone(),
            clock: self.clock.clone(),
            addressees,
        })
    }

    fn me(&self) -> WorkerProcess {
        WorkerProcess { worker: self.writer.worker.clone(), incarnation: self.writer.incarnation }
    }

    /// Runs the watcher and the senders for one cluster.
    async fn run_cluster(
        &self,
        position: usize,
        handle: Option<ClusterHandle>,
        changes: &ChangeFeed,
        ending: watch::Receiver<bool>,
        successor: Successor,
    ) -> Result<(), JoinError> {
        let cluster = &self.clusters[position];
        let channels: Vec<&Addressee> = self.addressees.iter().filter(|channel| channel.covers(cluster)).collect();
        if channels.is_empty() {
            return Ok(());
        }

        let (view, seen) = watch::channel(ClusterView::default());
        let mut tasks = JoinSet::new();
        for addressee in channels {
            let store = CheckpointStore::new(
                self.log.clone(),
                self.clock.clone(),
                self.writer.clone(),
                cluster,
                &addressee.name,
            );
            let sender = ChannelSender {
                cluster: cluster.clone(),
                name: addressee.name.clone(),
                to: addressee.receiver.clone(),
                on: addressee.on.clone(),
                log: self.log.clone(),
                clock: self.clock.clone(),
                store,
                view: seen.clone(),
                handle: handle.clone(),
                successor: successor.clone(),
            };
            tasks.spawn(sender.run());
        }

        let watcher = Watcher {
            cluster: cluster.clone(),
            log: self.log.clone(),
            clock: self.clock.clone(),
            me: self.me(),
            position,
            cluster_count: self.clusters.len(),
            changes: changes.subscribe(),
            ending,
            successor,
        };
        let publisher = Publisher::new(cluster.clone(), self.clock.clone(), view, handle.is_some());
        tasks.spawn(async move {
            match &handle {
                Some(handle) => tokio::select! {
                    () = watcher.run(&publisher) => {}
                    () = publisher.poll_nodes(handle) => {}
                },
                None => watcher.run(&publisher).await,
            }
        });

        while let Some(ended) = tasks.join_next().await {
            ended?;
        }
        Ok(())
    }
}

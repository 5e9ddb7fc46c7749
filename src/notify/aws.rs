//! Polls for AWS scheduled events on the clusters' instances, and sends a notification for each new one.
//!
//! These events are announced days ahead, so the notification opens no incident.

use std::time::Duration;

use super::Addressee;
use super::message::Message;
use super::receiver::NotTaken;
use crate::config::notify::Occasion;
use crate::domain::ids::ClusterName;
use crate::worker::{Worker, look_for_events_of_aws};

/// The delay before the first poll. A worker that has just started may need to recover a node first.
const FIRST_AFTER: Duration = Duration::from_secs(60);

/// The poll interval. It is short enough that the event clears soon after the node has been moved.
const EVERY: Duration = Duration::from_secs(5 * 60);

/// The delay before a failed delivery is retried.
const AGAIN_AFTER: Duration = Duration::from_secs(5 * 60);

/// The delivery attempts per message. `list` and `status` show the event even if all of them fail.
const TRIES_MAX: u32 = 20;

/// Polls every cluster of a worker for AWS scheduled events, and notifies the channels. Never returns.
pub async fn look_out_for_aws(worker: Worker, addressees: Vec<Addressee>) {
    tokio::time::sleep(FIRST_AFTER).await;
    loop {
        for cluster in worker.clusters.keys() {
            match look_for_events_of_aws(&worker, cluster).await {
                Ok(news) => {
                    let at = worker.clock.wall();
                    for event in news {
                        tracing::warn!(%cluster, "{}", event.what(at));
                        let message = Message::of_aws(cluster, &event, at);
                        addressees.iter().filter(|to| is_told(to, cluster)).for_each(|to| tell(to, &message));
                    }
                }
                Err(why) => tracing::debug!(%cluster, why, "cannot check for AWS scheduled events"),
            }
        }
        tokio::time::sleep(EVERY).await;
    }
}

fn is_told(to: &Addressee, cluster: &ClusterName) -> bool {
    to.on.contains(&Occasion::NeedsPerson) && (to.clusters.is_empty() || to.clusters.contains(cluster))
}

fn tell(to: &Addressee, message: &Message) {
    let (to, message) = (to.clone(), message.clone());
    tokio::spawn(async move {
        for _ in 0..TRIES_MAX {
            match to.receiver.take(&message).await {
                Ok(_) => return,
                Err(error @ NotTaken::Never(_)) => {
                    tracing::warn!(receiver = to.name, %error, "cannot deliver the notification of an AWS scheduled event");
                    return;
                }
                Err(error @ NotTaken::Later { .. }) => {
                    tracing::warn!(receiver = to.name, %error, "notification of an AWS scheduled event failed; will retry");
                    tokio::time::sleep(AGAIN_AFTER).await;
                }
            }
        }
    });
}

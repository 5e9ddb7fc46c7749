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
const INITIAL_DELAY: Duration = Duration::from_mins(1);

/// The poll interval. It is short enough that a scheduled event stops being shown soon after the node has been moved.
const POLL_INTERVAL: Duration = Duration::from_mins(5);

/// The delay before a failed delivery is retried.
const RETRY_DELAY: Duration = Duration::from_mins(5);

/// The delivery attempts per message. `list` and `status` show the event even if all of them fail.
const MAX_ATTEMPTS: u32 = 20;

/// Polls every cluster of a worker for AWS scheduled events, and notifies the channels. Never returns.
pub async fn look_out_for_aws(worker: Worker, addressees: Vec<Addressee>) {
    tokio::time::sleep(INITIAL_DELAY).await;
    loop {
        for cluster in worker.clusters.keys() {
            match look_for_events_of_aws(&worker, cluster).await {
                Ok(new_events) => {
                    let at = worker.clock.wall();
                    for event in new_events {
                        tracing::warn!(%cluster, "{}", event.what(at));
                        let message = Message::scheduled_event(cluster, &event, at);
                        for channel in addressees.iter().filter(|channel| is_subscribed(channel, cluster)) {
                            spawn_delivery(channel.clone(), message.clone());
                        }
                    }
                }
                Err(why) => tracing::debug!(%cluster, why, "cannot check for AWS scheduled events"),
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_subscribed(channel: &Addressee, cluster: &ClusterName) -> bool {
    channel.on.contains(&Occasion::NeedsPerson) && channel.covers(cluster)
}

fn spawn_delivery(channel: Addressee, message: Message) {
    tokio::spawn(async move {
        for _ in 0..MAX_ATTEMPTS {
            match channel.receiver.take(&message).await {
                Ok(_) => return,
                Err(error @ NotTaken::Never(_)) => {
                    tracing::warn!(receiver = channel.name, %error, "cannot deliver the notification of an AWS scheduled event");
                    return;
                }
                Err(error @ NotTaken::Later { .. }) => {
                    tracing::warn!(receiver = channel.name, %error, "notification of an AWS scheduled event failed; will retry");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    });
}

//! Looks out for what AWS will do to the machines of the clusters, and tells people days before. Nobody is called for it at night: it opens no incident.

use std::time::Duration;

use super::Addressee;
use super::message::Message;
use super::receiver::NotTaken;
use crate::config::notify::Occasion;
use crate::domain::ids::ClusterName;
use crate::worker::{Worker, look_for_events_of_aws};

/// Rest before the first look: a worker that begins has a node to bring back, perhaps.
const FIRST_AFTER: Duration = Duration::from_secs(60);

/// Rest between two looks. Whoever has moved a node sees that noticed soon.
const EVERY: Duration = Duration::from_secs(5 * 60);

/// Rest before a receiver that took nothing is tried again.
const AGAIN_AFTER: Duration = Duration::from_secs(5 * 60);

/// Tries of one message. It stands in `list` and `status` as well.
const TRIES_MAX: u32 = 20;

/// Looks at every cluster of a worker once in a while. Never ends.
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

//! Alerts before a standing worker exits because the event store refuses it.
//!
//! Only a process that has had access alerts, so a service that is restarted again and again sends one alert.

use tokio::task::JoinHandle;

use super::Addressee;
use super::message::Message;
use super::receiver::take_in_time;
use crate::config::notify::Occasion;
use crate::lease::HEARTBEAT_EVERY;
use crate::worker::Worker;

pub struct ExitAlert {
    worker: Worker,
    addressees: Vec<Addressee>,
    /// It ends once the event store has a heartbeat of this process.
    first_heartbeat: JoinHandle<()>,
}

impl ExitAlert {
    pub fn new(worker: Worker, addressees: &[Addressee]) -> Self {
        let alerted = addressees.iter().filter(|addressee| addressee.on.contains(&Occasion::NeedsPerson));
        let first_heartbeat = tokio::spawn(until_first_heartbeat(worker.clone()));
        Self { worker, addressees: alerted.cloned().collect(), first_heartbeat }
    }

    pub async fn send(self, cause: &str) {
        if !self.first_heartbeat.is_finished() {
            return;
        }

        let Worker { writer, clusters, clock, .. } = &self.worker;
        let send_to = async |addressee: &Addressee| {
            for cluster in clusters.keys().filter(|cluster| addressee.covers(cluster)) {
                let message = Message::worker_exit(cluster, &writer.worker, cause, clock.wall());
                if let Err(error) = take_in_time(&*addressee.receiver, &message).await {
                    tracing::error!(receiver = addressee.name, %error, "cannot deliver the alert about this exit");
                    return;
                }
            }
        };
        futures::future::join_all(self.addressees.iter().map(send_to)).await;
    }
}

async fn until_first_heartbeat(Worker { writer, log, .. }: Worker) {
    let incarnation = serde_json::json!(writer.incarnation);
    loop {
        tokio::time::sleep(HEARTBEAT_EVERY).await;
        if let Ok(Some(heartbeat)) = log.read_last(&writer.worker.stream()).await
            && heartbeat.metadata["incarnation"] == incarnation
        {
            return;
        }
    }
}

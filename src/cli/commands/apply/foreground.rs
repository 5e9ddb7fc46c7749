//! The adapters and signals with which `apply` runs.

use std::sync::Arc;

use tokio::sync::watch;

use super::interrupts::Interrupt;
use super::notice::Expiry;
use super::notifications::Notifications;
use crate::app::names::fresh_id;
use crate::cli::wire::{Fleets, load_credentials};
use crate::codec::Writer;
use crate::domain::ids::{ClusterName, Incarnation, WorkerName};
use crate::ec2::CredentialsExpiry;
use crate::worker::{Commands, Worker};

/// Everything that `apply` needs to run an update in this process.
pub struct Foreground {
    pub(crate) worker: Worker,
    pub(crate) commands: Arc<dyn Commands>,
    pub(crate) interrupts: watch::Receiver<Interrupt>,
    pub(crate) fleets: Fleets,
    pub(crate) notifications: Option<Notifications>,
}

impl Foreground {
    /// Uses only the adapters and limits of `worker`, and derives the names of its workers from that worker's name.
    pub fn new(worker: Worker, commands: Arc<dyn Commands>, interrupts: watch::Receiver<Interrupt>) -> Self {
        Self { worker, commands, interrupts, fleets: Fleets::new(), notifications: None }
    }

    /// Creates a worker with a unique name. Another `apply` or a standing worker may be running on the same host, and
    /// two live workers cannot share a heartbeat stream.
    pub(super) fn new_worker(&self, cluster: &ClusterName) -> Worker {
        let id = fresh_id();
        let name = WorkerName(format!("{}-apply-{:08x}", self.worker.writer.worker, id.as_fields().0));
        let worker = Worker { writer: Writer { worker: name, incarnation: Incarnation(id) }, ..self.worker.clone() };
        if let Some(notifications) = &self.notifications {
            notifications.start(&worker, cluster);
        }
        worker
    }

    /// When a cluster's AWS credentials expire, unless they are renewed. The plan reports a failure to load them.
    pub(super) async fn credentials_expiry(&self, cluster: &ClusterName) -> Option<Expiry> {
        let fleet = self.fleets.get(cluster)?;
        load_credentials(fleet).await;
        match fleet.credentials_expiry().await? {
            CredentialsExpiry::Fixed(at) => Some(Expiry(at)),
            _ => None,
        }
    }
}

//! The adapters and signals with which `apply` runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::interrupts::Interrupt;
use super::notice::Expiry;
use crate::app::names::fresh_id;
use crate::app::validation::KnownCommands;
use crate::cli::output::keyboard::Keyboard;
use crate::codec::Writer;
use crate::domain::ids::{ClusterName, Incarnation, WorkerName};
use crate::ports::{Clock, EventLog};
use crate::worker::{Commands, Worker};

/// Looks up when the AWS credentials of a cluster expire. `None` means never, or that they cannot be loaded.
type ExpiryLookup = Box<dyn Fn(ClusterName) -> BoxFuture<'static, Option<Expiry>> + Send + Sync>;

/// Called with each worker that is about to start, and with its update's cluster.
type WorkerStartHook = Box<dyn Fn(&Worker, &ClusterName) + Send + Sync>;

/// Called with the cluster to whose first write the user has consented.
type ConsentHook = Box<dyn Fn(&ClusterName) + Send + Sync>;

/// Everything that `apply` needs to run an update in this process.
pub struct Foreground {
    pub(super) worker: Worker,
    pub(super) commands: Arc<dyn Commands>,
    pub(super) interrupts: watch::Receiver<Interrupt>,
    pub(crate) known_commands: KnownCommands,
    pub(crate) keyboard: Option<Keyboard>,
    /// The setting `standing_worker`.
    pub(crate) expects_a_worker: bool,
    /// The warning for each cluster to which the write probe may be unable to connect.
    pub(crate) probe_warnings: BTreeMap<ClusterName, String>,
    pub(crate) credentials_expiry: ExpiryLookup,
    pub(crate) on_worker_start: WorkerStartHook,
    pub(crate) on_consent: ConsentHook,
}

impl Foreground {
    /// Uses the adapters and limits of `worker`, and derives the names of its workers from that worker's name.
    pub fn new(worker: Worker, commands: Arc<dyn Commands>, interrupts: watch::Receiver<Interrupt>) -> Self {
        Self {
            worker,
            commands,
            interrupts,
            known_commands: KnownCommands::default(),
            keyboard: None,
            expects_a_worker: true,
            probe_warnings: BTreeMap::new(),
            credentials_expiry: Box::new(|_| async { None }.boxed()),
            on_worker_start: Box::new(|_, _| ()),
            on_consent: Box::new(|_| ()),
        }
    }

    pub(super) fn log(&self) -> &dyn EventLog {
        &*self.worker.log
    }

    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.worker.clock
    }

    /// Creates a worker with a unique name. Another `apply` or a standing worker may be running on the same host, and
    /// two live workers cannot share a heartbeat stream.
    pub(super) fn new_worker(&self, cluster: &ClusterName) -> Worker {
        let id = fresh_id();
        let name = WorkerName(format!("{}-apply-{:08x}", self.worker.writer.worker, id.as_fields().0));
        let worker = Worker { writer: Writer { worker: name, incarnation: Incarnation(id) }, ..self.worker.clone() };
        (self.on_worker_start)(&worker, cluster);
        worker
    }
}

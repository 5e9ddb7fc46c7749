//! Sends the notifications of each worker that `apply` starts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::interrupts::{self, Interrupt};
use super::note_if_slow;
use crate::cli::output::print::Printer;
use crate::domain::ids::ClusterName;
use crate::notify::{Notifier, Successor};
use crate::views::{Suggestion, Text, text};
use crate::worker::Worker;

const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Notifications {
    template: Notifier,
    /// The notifier of the latest worker, with the signal that ends it.
    running: Mutex<Option<(watch::Sender<bool>, JoinSet<()>)>>,
    is_exit_unattended: Arc<AtomicBool>,
    pub worker_starts: Arc<Notify>,
}

impl Notifications {
    pub fn new(notifier: Notifier) -> Self {
        // The heartbeat URL monitors standing workers. If `apply` pinged it, the monitor would miss that they are down.
        let template = Notifier { heartbeat: None, ..notifier };
        Self { template, running: Mutex::default(), is_exit_unattended: Arc::default(), worker_starts: Arc::default() }
    }

    pub(super) fn start(&self, worker: &Worker, cluster: &ClusterName) {
        let notifier =
            Notifier { writer: worker.writer.clone(), clusters: vec![cluster.clone()], ..self.template.clone() };
        let successor = Successor::None { is_exit_unattended: self.is_exit_unattended.clone() };
        let (end, ending) = watch::channel(false);
        let mut task = JoinSet::new();
        task.spawn(notifier.run_until(worker.clusters.clone(), ending, successor));
        // This aborts the notifier of the previous worker.
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = Some((end, task));
        self.worker_starts.notify_one();
    }

    /// Waits until the notifications are sent that are due at the exit, because no worker may follow.
    pub(super) async fn finish(&self, interrupts: &watch::Receiver<Interrupt>, out: &Printer) {
        let Some((end, mut task)) = self.running.lock().unwrap_or_else(PoisonError::into_inner).take() else { return };
        self.is_exit_unattended.store(interrupts.borrow().is_unattended(), Ordering::Relaxed);
        end.send_replace(true);

        let message = format!("sending notifications, for up to {} s", TIMEOUT.as_secs());
        tokio::select! {
            () = interrupts::wait_for(interrupts, |interrupt| interrupt == Interrupt::Exit) => {}
            sent = note_if_slow(tokio::time::timeout(TIMEOUT, task.join_next()), &message) => {
                if sent.is_err() {
                    let test = Suggestion::Bare("notify test");
                    out.note(Text::warning(text!("a notification was not sent; to test the channels: {}", test)));
                }
            }
        }
    }
}

//! Says what `apply` is about to run, which process runs it, and with what risks.

use super::{Apply, notice};
use crate::cli::output::print::note;
use crate::event::{Spec, UpdateRequested};
use crate::store::tracked::Tracked;
use crate::views::operation::erasure_cut_off;
use crate::views::{plain, text};
use crate::worker::session::POLL_INTERVAL;

impl Apply<'_> {
    /// Says which update this command continues, and what that update erases.
    pub(super) fn announce_continuation(&self, tracked: &Tracked, request: &UpdateRequested) {
        let update = tracked.update;
        let state = tracked.state();
        let Some(requested_at) = state.requested_at else { return };

        if !self.args.is_offered {
            if state.cancelled.is_some() {
                self.client.note(text!("finishing the cancellation of update {}", update));
            } else {
                self.client.note(text!("continuing update {}: {}", update, self.headline(tracked)));
            }
        }
        if let Some(what) = erasure_cut_off(&request.spec.operation, request, requested_at) {
            note(&format!("It erases {what}."));
        }
    }

    /// States the risks of running the update in this process, unless a standing worker is known to run it.
    /// `node_seconds` holds each node's predicted time out of service.
    pub(super) fn announce_risks(
        &self,
        request: &UpdateRequested,
        node_seconds: Vec<Option<f64>>,
        expiry: Option<notice::Expiry>,
    ) {
        let spec = &request.spec;
        if self.heartbeats.standing_worker().is_some() {
            return;
        }

        let clock = self.client.clock;
        let is_certain = !self.client.config.standing_worker || !self.heartbeats.is_listening(clock.now());
        if !self.args.is_offered {
            self.client.note(notice::risk(&spec.operation, is_certain));
        }

        let end = notice::estimated_end(request, node_seconds.into_iter(), clock.wall());
        if let Some(expiry) = expiry
            && !spec.operation.leaves_the_node_serving()
            && let Some(warning) = notice::credentials_warning(expiry, end, clock)
        {
            self.client.note(warning);
        }
    }

    /// Waits until it is known which process runs the update, and says what Ctrl-C does.
    pub(super) async fn announce_runner(&self, spec: &Spec) {
        while self.heartbeats.is_listening(self.client.clock.now()) {
            tokio::time::sleep(POLL_INTERVAL / 5).await;
        }

        match self.heartbeats.standing_worker() {
            Some((_, worker)) => note(&plain(&format!(
                "Worker {worker} serves this cluster and runs the update. This command only follows it, so Ctrl-C does \
                 not pause the update."
            ))),
            None => {
                // Otherwise these warnings came with the plan.
                if self.client.config.standing_worker {
                    self.client.note(self.known_commands.missing_programs(spec, &self.cluster));
                }
                if !self.args.is_offered {
                    self.client.note(notice::if_interrupted(&spec.operation));
                }
            }
        }
    }
}

//! How an update is left: its cluster is released once it has ended, and it is set aside where the store does not hold its stream.

use super::{After, Driver, READ_EVERY};
use crate::discovery::{Snag, release};

impl Driver {
    /// Releases the cluster, and says how the update ended.
    pub(super) async fn leave_ended(&mut self) -> After {
        match release(&self.worker, self.update, &self.cluster).await {
            Ok(true) => {}
            // Another worker released it; or somebody deleted the stream that said it was active, and reading on tells nobody.
            Ok(false) => self.shared.queue.lock().await.forget(&self.cluster),
            Err(Snag::Away(why) | Snag::NotYet(why)) => {
                self.notices.say("notReleased", &why);
                return After::Rest(READ_EVERY);
            }
            Err(Snag::Never(why)) => {
                tracing::error!(why, "the cluster cannot be released: no other update of it begins");
                self.shared.queue.lock().await.forget(&self.cluster);
            }
        }
        tracing::info!(verdict = crate::update::react::verdict_word(self.aggregate.state()), "the update has ended");
        After::Leave
    }

    /// Somebody has deleted the update's stream. Nothing can be written there, so nothing is done for the update. Perhaps a node is out of service by it: its
    /// cluster stays taken until a person releases it, and the other clusters go on.
    pub(super) async fn set_aside(&mut self, found: &str) -> After {
        if self.aggregate.state().end.is_some() {
            return self.leave_ended().await;
        }
        self.shared.queue.lock().await.put_aside(self.update, true);
        let node = self.aggregate.state().in_hand.as_ref().map(|hand| format!("{} was {}", hand.node, hand.step));
        let remedy = format!(
            "see that every instance of the cluster runs, then append UpdateReleased with {{\"update\":\"{}\"}} to {}",
            self.update,
            self.cluster.admission_stream()
        );
        tracing::error!(
            found,
            node,
            remedy,
            "nothing can be done for the update any more, and perhaps a node is out of service by it: no other of this cluster begins"
        );
        After::Leave
    }
}

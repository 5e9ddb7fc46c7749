//! The part of the `data` rule that spans updates: after a node has lost its data, or may have, no later update
//! selects another voter, and no canary is elected, until an operator has reviewed that.

use uuid::Uuid;

use super::canary::is_recovery;
use super::{Checker, Entry, operation};
use crate::policy::decides_failure;

impl Checker {
    pub(super) fn check_earlier_losses(&mut self, update: Uuid, entry: &Entry) {
        self.track_unreviewed(update, entry);
        if let Some(what) = self.ignored_loss(update, entry) {
            self.violation("data", entry.at, what);
        }
    }

    /// Notes each loss and doubt, and forgets those that an operator has reviewed.
    fn track_unreviewed(&mut self, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let answered = entry.data["answers"].as_u64().and_then(|revision| history.get(revision as usize));

        match (entry.kind.as_str(), self.node_of(entry)) {
            ("CaughtUp", Some(n)) if entry.data["dataKept"]["kept"] == "no" => self.unreviewed_losses.push((update, n)),
            ("CaughtUp", Some(n)) if entry.data["dataKept"]["kept"] == "unknown" => {
                self.unreviewed_doubts.push((update, n))
            }
            ("ApprovalGranted", _) if !history.iter().any(Entry::is_end) => {
                let doubt = history.iter().rfind(|e| e.data["dataKept"]["kept"] == "unknown").map(|e| e.revision);
                if answered.is_some_and(|e| e.text("gate") == "dataUnknown" && Some(e.revision) > doubt) {
                    self.unreviewed_doubts.retain(|(of, _)| *of != update);
                }
            }
            ("UpdatePlanned", _) => {
                let waives = |check| history.iter().any(|e| e.kind == "CheckWaived" && e.text("check") == check);
                if waives("earlierDataLoss") {
                    self.unreviewed_losses.clear();
                }
                if waives("earlierDataUnknown") {
                    self.unreviewed_doubts.clear();
                }
            }
            ("RetryRequested", _) => {
                let reviews_earlier = answered.is_some_and(|e| e.text("gate") == "dataLoss");
                if reviews_earlier {
                    self.unreviewed_doubts.retain(|(of, _)| *of == update);
                    self.unreviewed_losses.retain(|(of, _)| *of == update);
                }

                let failure = history.iter().rfind(|e| e.kind == "NodeFailed");
                let reviews_own = history[0].text("onFailure") == "hold"
                    && failure.is_some_and(|failure| decides_failure(history, entry, failure.revision));
                if reviews_own {
                    self.unreviewed_losses.retain(|(of, _)| *of != update);
                }
            }
            _ => {}
        }
    }

    /// How the event disregards an unreviewed loss, or reports one that never happened.
    fn ignored_loss(&self, update: Uuid, entry: &Entry) -> Option<String> {
        let history = &self.histories[&update];
        let mut unreviewed = self.unreviewed_losses.iter().chain(&self.unreviewed_doubts);

        match (entry.kind.as_str(), self.node_of(entry)) {
            ("ElectionRequested", _) if !is_recovery(entry) => {
                let (_, m) = unreviewed.next()?;
                Some(format!("a canary is elected, and {} may have lost its data", self.names[*m]))
            }
            ("NodeSelected", Some(n)) if n < self.voters && history[0].data.get("rollbackOf").is_none() => {
                if operation(history) == "Scavenge" || self.command_leaves_nodes_serving {
                    return None;
                }
                let (_, m) = unreviewed.find(|(of, m)| *of != update && *m != n)?;
                Some(format!("{} is selected, and {} may have lost its data", self.names[n], self.names[*m]))
            }
            ("UpdateParked", _) if entry.text("gate") == "dataLoss" => {
                let kept = if entry.text("code") == "earlierDataUnknown" { "unknown" } else { "no" };
                let is_loss = |e: &Entry| e.data["dataKept"]["kept"] == kept;
                let has_cause = self.histories.iter().any(|(of, h)| *of != update && h.iter().any(is_loss));
                (!has_cause).then(|| "the update parks, although no node has lost its data".to_owned())
            }
            _ => None,
        }
    }
}

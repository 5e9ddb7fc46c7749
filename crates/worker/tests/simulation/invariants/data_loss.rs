//! The part of the `data` rule that spans updates: after a node has lost its data, no later update selects another
//! voter until an operator has retried.

use uuid::Uuid;

use super::{Checker, Entry, operation};
use crate::policy::decides_failure;

impl Checker {
    pub(super) fn check_earlier_losses(&mut self, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let node = self.names.iter().position(|name| name == entry.text("node"));
        let earlier = || self.unreviewed_losses.iter().filter(|(of, _)| *of != update);
        let what = match (entry.kind.as_str(), node) {
            ("CaughtUp", Some(n)) if entry.data["dataKept"]["kept"] == "no" => {
                return self.unreviewed_losses.push((update, n));
            }
            ("RetryRequested", _) => {
                let answered = entry.data["answers"].as_u64().and_then(|revision| history.get(revision as usize));
                let reviews_earlier = answered.is_some_and(|e| e.text("gate") == "dataLoss");
                let failure = history.iter().rev().find(|e| e.kind == "NodeFailed");
                let reviews_own = history[0].text("onFailure") == "hold"
                    && failure.is_some_and(|failure| decides_failure(history, entry, failure.revision));
                return self
                    .unreviewed_losses
                    .retain(|(of, _)| !if *of == update { reviews_own } else { reviews_earlier });
            }
            ("NodeSelected", Some(n)) if n < self.voters => {
                let leaves_it_serving = operation(history) == "Scavenge" || self.command_leaves_nodes_serving;
                let lost = earlier().find(|(_, m)| *m != n && !leaves_it_serving);
                lost.map(|(_, m)| format!("{} is selected, and {} has lost its data", self.names[n], self.names[*m]))
            }
            ("UpdateParked", _) if entry.text("gate") == "dataLoss" => {
                let is_loss = |e: &Entry| e.data["dataKept"]["kept"] == "no";
                let has_cause = self.histories.iter().any(|(of, h)| *of != update && h.iter().any(is_loss));
                (!has_cause).then(|| "the update parks, although no node has lost its data".to_owned())
            }
            _ => None,
        };
        if let Some(what) = what {
            self.violation("data", entry.at, what);
        }
    }
}

//! The part of the `data` rule that spans updates: after a node has lost its data, or may have, no later update
//! selects another voter, and no canary is elected, until an operator has reviewed that.

use uuid::Uuid;

use super::canary::is_recovery;
use super::{Checker, Entry, operation};
use crate::policy::decides_failure;

impl Checker {
    pub(super) fn check_earlier_losses(&mut self, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let node = self.names.iter().position(|name| name == entry.text("node"));
        let unreviewed = || self.unreviewed_losses.iter().chain(&self.unreviewed_doubts);
        let answered = entry.data["answers"].as_u64().and_then(|revision| history.get(revision as usize));
        let earlier = || unreviewed().filter(|(of, _)| *of != update);
        let what = match (entry.kind.as_str(), node) {
            ("CaughtUp", Some(n)) if entry.data["dataKept"]["kept"] == "no" => {
                return self.unreviewed_losses.push((update, n));
            }
            ("CaughtUp", Some(n)) if entry.data["dataKept"]["kept"] == "unknown" => {
                return self.unreviewed_doubts.push((update, n));
            }
            ("ApprovalGranted", _) if !history.iter().any(Entry::is_end) => {
                let doubt = history.iter().rfind(|e| e.data["dataKept"]["kept"] == "unknown").map(|e| e.revision);
                let reviews = answered.is_some_and(|e| e.text("gate") == "dataUnknown" && Some(e.revision) > doubt);
                return self.unreviewed_doubts.retain(|(of, _)| !(reviews && *of == update));
            }
            ("UpdatePlanned", _) => {
                let waives = |check| history.iter().any(|e| e.kind == "CheckWaived" && e.text("check") == check);
                self.unreviewed_losses.retain(|_| !waives("earlierDataLoss"));
                return self.unreviewed_doubts.retain(|_| !waives("earlierDataUnknown"));
            }
            ("ElectionRequested", _) if !is_recovery(entry) => unreviewed()
                .next()
                .map(|(_, m)| format!("a canary is elected, and {} may have lost its data", self.names[*m])),
            ("RetryRequested", _) => {
                let reviews_earlier = answered.is_some_and(|e| e.text("gate") == "dataLoss");
                self.unreviewed_doubts.retain(|(of, _)| *of == update || !reviews_earlier);
                let failure = history.iter().rev().find(|e| e.kind == "NodeFailed");
                let reviews_own = history[0].text("onFailure") == "hold"
                    && failure.is_some_and(|failure| decides_failure(history, entry, failure.revision));
                return self
                    .unreviewed_losses
                    .retain(|(of, _)| !if *of == update { reviews_own } else { reviews_earlier });
            }
            ("NodeSelected", Some(n)) if n < self.voters && history[0].data.get("rollbackOf").is_none() => {
                let leaves_it_serving = operation(history) == "Scavenge" || self.command_leaves_nodes_serving;
                let lost = earlier().find(|(_, m)| *m != n && !leaves_it_serving);
                lost.map(|(_, m)| {
                    format!("{} is selected, and {} may have lost its data", self.names[n], self.names[*m])
                })
            }
            ("UpdateParked", _) if entry.text("gate") == "dataLoss" => {
                let kept = if entry.text("code") == "earlierDataUnknown" { "unknown" } else { "no" };
                let is_loss = |e: &Entry| e.data["dataKept"]["kept"] == kept;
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

//! What the injected bugs need to know about the update.

use std::collections::BTreeMap;

use serde_json::Value;
use uuid::Uuid;

use super::Checker;

impl Checker {
    /// Whether the product has started or rebooted the node and recorded nothing about it since. Used by an injected
    /// bug.
    pub fn comes_back(&self, n: usize) -> bool {
        let last = self.history().iter().rfind(|e| e.text("node") == self.names[n]);
        last.is_some_and(|e| matches!(e.kind.as_str(), "InstanceStarted" | "InstanceRebootRequested"))
    }

    /// The last requested priority of each node, by address. Used by injected bugs.
    pub fn wanted_priorities(&self) -> BTreeMap<String, i32> {
        let mut wanted = BTreeMap::new();
        for entry in self.histories.values().flatten() {
            if matches!(entry.kind.as_str(), "PriorityLoweringRequested" | "PriorityRestorationRequested")
                && let Some(n) = self.node_of(entry)
                && let Some(priority) = entry.data.get("priority").and_then(Value::as_i64)
            {
                wanted.insert(self.addresses[n].clone(), i32::try_from(priority).unwrap_or_default());
            }
        }
        wanted
    }

    /// Whether the removal of this tag was requested. Used by an injected bug.
    pub fn wants_removed(&self, tag: &str) -> bool {
        let mut intents = self.histories.values().flatten().filter(|e| e.kind == "TagRequested");
        intents.any(|e| e.removes() && e.text("value") == tag)
    }

    /// Whether the release of the reservation with this tag was requested. Used by an injected bug.
    pub fn wants_cancelled(&self, tag: &str) -> bool {
        let Some((update, revision)) = tag.split_once('@') else { return false };
        let update: Option<Uuid> = update.parse().ok();
        let revision: Option<u64> = revision.parse().ok();

        let Some(history) = update.and_then(|update| self.histories.get(&update)) else { return false };
        history.iter().any(|e| e.kind == "CapacityReleaseRequested" && Some(e.revision) > revision)
    }
}

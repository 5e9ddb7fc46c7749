//! The rules `account`, `clock`, `credentials` and `size`: no node is taken down during a hazard.

use std::time::Duration;

use esdb_rollout_sim::world::World;

use super::{Checker, Entry, RESULTS, START, is_recovery, is_rolling_back, operation, responds};
use crate::preconditions::{CREDENTIALS_LAST, Hazard};

/// A worker's knowledge of a node's `ClusterSize`, or of the state of its instance, may be this old.
const KNOWN_WITHIN: Duration = Duration::from_secs(30);

const TAKES_DOWN: [&str; 2] = ["InstanceStopRequested", "TaskStarted"];

impl Checker {
    /// When the hazard began, if it applies `at` this time.
    pub fn hazard_since(&self, hazard: Hazard, at: Duration) -> Option<Duration> {
        self.hazards.iter().find(|(known, time)| *known == hazard && time.contains(&at)).map(|(_, time)| time.start)
    }

    pub(super) fn check_preconditions(&mut self, w: &World, entry: &Entry) {
        let Some((sent, writer)) = self.sent.get(&entry.id).copied() else { return };
        let holds =
            |hazard, at_least: Duration| self.hazard_since(hazard, sent).is_some_and(|since| since + at_least < sent);
        let slot = (writer.0.as_u128() >> 16) as usize - 1;
        let acts = entry.is_intent() || ["UpdatePlanned", "NodeSelected", "HookStarted"].contains(&&*entry.kind);
        if acts && holds(Hazard::WrongAccount(slot), Duration::ZERO) {
            return self.violation("account", entry.at, format!("a worker in another account records {}", entry.kind));
        }

        let may_be_replaced = holds(Hazard::CredentialsCached, Duration::ZERO)
            && !holds(Hazard::CredentialsCached, CREDENTIALS_LAST)
            && !holds(Hazard::RenewalFails, Duration::ZERO);
        if may_be_replaced && entry.kind == "UpdateParked" && entry.text("code") == "credentialsExpiring" {
            return self.violation("credentials", entry.at, "parked before cached credentials expired".to_owned());
        }

        let history = self.history();
        let earlier = history.iter().rev().filter(|e| e.revision < entry.revision);
        let of_this_node = earlier.take_while(|e| e.kind == "NodeSkipped" || !RESULTS.contains(&&*e.kind));
        let is_gated = match entry.kind.as_str() {
            "NodeSelected" => true,
            "ElectionRequested" => !is_recovery(entry),
            kind => TAKES_DOWN.contains(&kind) && !of_this_node.clone().any(|e| TAKES_DOWN.contains(&&*e.kind)),
        };

        let node = entry.text("node");
        let serves = |n: usize| responds(w, n) && w.process_age(n) > entry.at - sent + KNOWN_WITHIN;
        let Some(n) = self.node_of(entry) else { return };
        if !is_gated || !serves(n) {
            return;
        }

        let retries = of_this_node.filter(|e| e.kind == "RetryRequested");
        let mut retried = retries.filter_map(|e| history.get(e.data["answers"].as_u64()? as usize));
        let is_retried = retried.any(|e| e.text("gate") == "credentials");
        let may_expire = Hazard::OF_CREDENTIALS.iter().any(|h| holds(*h, Duration::ZERO));

        let has = |key| history.first().is_some_and(|request| !request.data[key].is_null());
        let is_scheduled = (has("window") || has("notBefore")) && !has("rollbackOf") && !is_rolling_back(history);
        let is_clock_wrong = self.wall(sent).is_some_and(|wall| wall.duration_since(START + sent).abs().as_secs() > 60);
        let differs = |other: usize| other != n && serves(other) && holds(Hazard::ClusterSize(other), KNOWN_WITHIN);

        let (rule, why) = if may_expire && operation(history) != "Scavenge" && !is_retried {
            ("credentials", "the credentials may expire before it is back")
        } else if is_scheduled && is_clock_wrong {
            ("clock", "the clock is wrong")
        } else if n < self.voters && (0..self.voters).any(differs) {
            ("size", "another voter has a different ClusterSize")
        } else {
            return;
        };
        self.violation(rule, entry.at, format!("{} of {node}, although {why}", entry.kind));
    }
}

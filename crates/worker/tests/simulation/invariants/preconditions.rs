//! The rules `account`, `clock`, `credentials` and `size`: no node is taken down during a hazard.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_sim::world::World;

use super::{Checker, Entry, RESULTS, START, Sent, answered_by, is_recovery, is_rolling_back, operation, responds};
use crate::preconditions::{CREDENTIALS_LAST, Hazard};

/// A worker's knowledge of a node's `ClusterSize`, or of the state of its instance, may be this old.
const KNOWN_WITHIN: Duration = Duration::from_secs(30);

const TAKES_DOWN: [&str; 2] = ["InstanceStopRequested", "TaskStarted"];

/// A wall clock that is off by more than this many seconds must block a scheduled update.
const CLOCK_TOLERANCE_SECONDS: i64 = 60;

/// The scenario's slot of a worker. The number in its incarnation counts from one.
fn slot_of(worker: Incarnation) -> usize {
    (worker.0.as_u128() >> 16) as usize - 1
}

/// The events before `entry`, newest first, back to the result of the last node that was not skipped.
fn since_previous_node<'a>(history: &'a [Entry], entry: &Entry) -> impl Iterator<Item = &'a Entry> {
    let earlier = history.iter().rev().filter(|e| e.revision < entry.revision);
    earlier.take_while(|e| e.kind == "NodeSkipped" || !e.is_one_of(RESULTS))
}

/// Whether a hazard must block the event: a selection, a canary's election, or a node's first stop or task.
fn is_gated(history: &[Entry], entry: &Entry) -> bool {
    match entry.kind.as_str() {
        "NodeSelected" => true,
        "ElectionRequested" => !is_recovery(entry),
        _ => entry.is_one_of(&TAKES_DOWN) && !since_previous_node(history, entry).any(|e| e.is_one_of(&TAKES_DOWN)),
    }
}

/// Whether the writer of the event must have known that node `n` serves.
fn is_known_to_serve(w: &World, n: usize, entry: &Entry, sent: Duration) -> bool {
    responds(w, n) && w.process_age(n) > entry.at - sent + KNOWN_WITHIN
}

impl Checker {
    /// When the hazard began, if it applies `at` this time.
    pub fn hazard_since(&self, hazard: Hazard, at: Duration) -> Option<Duration> {
        self.hazards.iter().find(|(known, time)| *known == hazard && time.contains(&at)).map(|(_, time)| time.start)
    }

    /// Whether the hazard applies `at` this time, and began more than `duration` before.
    fn has_hazard_lasted(&self, hazard: Hazard, duration: Duration, at: Duration) -> bool {
        self.hazard_since(hazard, at).is_some_and(|since| since + duration < at)
    }

    fn has_hazard(&self, hazard: Hazard, at: Duration) -> bool {
        self.has_hazard_lasted(hazard, Duration::ZERO, at)
    }

    /// Reports the first rule that the event breaks, with the hazards that applied when it was sent.
    pub(super) fn check_preconditions(&mut self, w: &World, entry: &Entry) {
        let Some(&sent) = self.sent.get(&entry.id) else { return };
        if self.acts_in_wrong_account(entry, sent) {
            return self.violation("account", entry.at, format!("a worker in another account records {}", entry.kind));
        }

        if self.parks_for_cached_credentials(entry, sent.at) {
            return self.violation("credentials", entry.at, "parked before cached credentials expired".to_owned());
        }

        // The other rules protect only a node that serves.
        let Some(n) = self.node_of(entry) else { return };
        if !is_gated(self.history(), entry) || !is_known_to_serve(w, n, entry, sent.at) {
            return;
        }

        let (rule, why) = if self.ignores_expiring_credentials(entry, sent.at) {
            ("credentials", "the credentials may expire before it is back")
        } else if self.is_scheduled() && self.is_clock_wrong(sent.at) {
            ("clock", "the clock is wrong")
        } else if n < self.voters && self.does_cluster_size_differ(w, n, entry, sent.at) {
            ("size", "another voter has a different ClusterSize")
        } else {
            return;
        };
        self.violation(rule, entry.at, format!("{} of {}, although {why}", entry.kind, entry.text("node")));
    }

    fn acts_in_wrong_account(&self, entry: &Entry, sent: Sent) -> bool {
        let acts = entry.is_intent() || entry.is_one_of(&["UpdatePlanned", "NodeSelected", "HookStarted"]);
        acts && self.has_hazard(Hazard::WrongAccount(slot_of(sent.by)), sent.at)
    }

    /// Whether the update parks for cached credentials that have not expired, and can still be replaced.
    fn parks_for_cached_credentials(&self, entry: &Entry, sent: Duration) -> bool {
        if entry.kind != "UpdateParked" || entry.text("code") != "credentialsExpiring" {
            return false;
        }

        let are_cached = self.has_hazard(Hazard::CredentialsCached, sent);
        let have_expired = self.has_hazard_lasted(Hazard::CredentialsCached, CREDENTIALS_LAST, sent);
        are_cached && !have_expired && !self.has_hazard(Hazard::RenewalFails, sent)
    }

    /// Whether the credentials may expire, and no operator has accepted that for this node.
    fn ignores_expiring_credentials(&self, entry: &Entry, sent: Duration) -> bool {
        let history = self.history();
        let may_expire = Hazard::OF_CREDENTIALS.iter().any(|hazard| self.has_hazard(*hazard, sent));

        let retries = since_previous_node(history, entry).filter(|e| e.kind == "RetryRequested");
        let is_accepted =
            retries.filter_map(|retry| answered_by(history, retry)).any(|e| e.text("gate") == "credentials");

        may_expire && operation(history) != "Scavenge" && !is_accepted
    }

    /// Whether the update has a schedule, and is no rollback.
    fn is_scheduled(&self) -> bool {
        let history = self.history();
        let request_has = |key| history.first().is_some_and(|request| !request.data[key].is_null());
        let has_schedule = request_has("window") || request_has("notBefore");
        let is_rollback = request_has("rollbackOf") || is_rolling_back(history);
        has_schedule && !is_rollback
    }

    fn is_clock_wrong(&self, at: Duration) -> bool {
        self.wall(at).is_some_and(|wall| wall.duration_since(START + at).abs().as_secs() > CLOCK_TOLERANCE_SECONDS)
    }

    /// Whether the event's writer must have known that another voter than `n` serves with a different `ClusterSize`.
    fn does_cluster_size_differ(&self, w: &World, n: usize, entry: &Entry, sent: Duration) -> bool {
        (0..self.voters).filter(|other| *other != n).any(|other| {
            is_known_to_serve(w, other, entry, sent)
                && self.has_hazard_lasted(Hazard::ClusterSize(other), KNOWN_WITHIN, sent)
        })
    }
}

//! The `peers` rule: a restarted node that denies its peers' calls, or whose calls they deny, is recorded, and blocks
//! the next node. If that keeps it from catching up, the update names the cause.

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::{Metrics, World};
use uuid::Uuid;

use super::{Checker, Entry, has_retry_of, is_follow_up, is_rolling_back, operation};

/// How a wait or a park says that the peers deny a node.
const CAUSE: &str = "calls to its peers";

impl Checker {
    pub(super) fn check_peer_calls(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let node = self.node_of(entry);
        let faulty = self.restarted_with_denials(w, history);

        let problem = match entry.kind.as_str() {
            "PeerCallsDenied" if entry.text("direction") == "outgoing" => self.invented_denied_node(history, entry),
            "PeerCallsDenied" => self.invented_denying_node(w, entry),
            "UpdateParked" if entry.text("code") == "catchUpStalled" => self.omitted_cause(w, history, entry),
            "NodeSelected" if node.is_some_and(|n| w.instance_state(n) != InstanceState::Running) => None,
            "NodeSelected" | "ElectionRequested" if !has_retry_of(history, |park| park.text("gate") == "peerCalls") => {
                faulty.map(|name| {
                    format!("{} follows, although calls between {name} and its peers are denied", entry.kind)
                })
            }
            "UpdateCompleted" if !history.iter().any(|e| e.kind == "PeerCallsDenied") => {
                faulty.map(|name| format!("the result omits that calls between {name} and its peers are denied"))
            }
            _ => None,
        };

        if let Some(problem) = problem {
            self.violation("peers", w.now(), problem);
        }
    }

    /// Without metrics, a node that keeps failing for another reason looks the same.
    fn invented_denying_node(&self, w: &World, entry: &Entry) -> Option<String> {
        let n = self.node_of(entry)?;
        let may_look_so = w.metrics() != Metrics::Complete && !self.is_undisturbed;
        (!self.denying.contains(&n) && !may_look_so).then(|| format!("{} has never denied its peers", self.names[n]))
    }

    fn invented_denied_node(&self, history: &[Entry], entry: &Entry) -> Option<String> {
        let n = self.node_of(entry)?;
        let name = &self.names[n];
        if !self.denied.contains(&n) {
            return Some(format!("the peers have never denied {name}"));
        }

        let has_caught_up = history.iter().any(|e| e.kind == "CaughtUp" && self.node_of(e) == Some(n));
        (!has_caught_up).then(|| format!("the denial of {name} is recorded before it has caught up"))
    }

    fn omitted_cause(&self, w: &World, history: &[Entry], park: &Entry) -> Option<String> {
        let n = self.node_of(history.iter().rfind(|e| e.kind == "NodeSelected")?)?;
        let is_noticeable = w.metrics() == Metrics::Complete && self.polls_reliably();
        if !w.is_denied_by_peers(n) || !is_noticeable || park.text("found").contains(CAUSE) {
            return None;
        }
        Some(format!("the park omits that the peers deny {}", self.names[n]))
    }

    /// A node whose process has had denials since this update started it, if the update had to notice that.
    fn restarted_with_denials(&self, w: &World, history: &[Entry]) -> Option<&str> {
        if is_rolling_back(history) || is_follow_up(history) {
            return None;
        }

        let is_recorded = history.iter().any(|e| e.kind == "PeerCallsDenied");
        if !is_recorded && !self.polls_reliably() {
            return None;
        }

        let n = (0..w.node_count()).find(|n| shows_denials(w, *n, history) && has_restarted(w, *n, history))?;
        Some(&self.names[n])
    }
}

/// Whether the update can see that calls of the node, or to it, are denied. Only the second shows without metrics.
fn shows_denials(w: &World, n: usize, history: &[Entry]) -> bool {
    let has_metrics = w.metrics() == Metrics::Complete;
    match operation(history) {
        "Scavenge" => false,
        "Command" if !has_metrics => w.denies_peers(n),
        _ => has_metrics && (w.denies_peers(n) || w.is_denied_by_peers(n)),
    }
}

/// Whether the update has started the node's process, and seen it catch up.
fn has_restarted(w: &World, n: usize, history: &[Entry]) -> bool {
    let process = w.process_id(n).0.to_string();
    let has_caught_up = history.iter().any(|e| e.kind == "CaughtUp" && e.text("instanceIdOfProcess") == process);
    let ran_before = history.iter().any(|e| e.kind == "TaskStarted" && e.text("process") == process);
    has_caught_up && !ran_before
}

//! The `peers` rule: a restarted node that denies its peers' calls is recorded, and blocks the next node.

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry, has_retry_of, is_follow_up, is_rolling_back, operation};

impl Checker {
    pub(super) fn check_peer_calls(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let node = self.node_of(entry);
        let denying = self.restarted_and_denying(w, history);

        let problem = match entry.kind.as_str() {
            "PeerCallsDenied" => self.invented_denial(w, entry),
            "NodeSelected" if node.is_some_and(|n| w.instance_state(n) != InstanceState::Running) => None,
            "NodeSelected" | "ElectionRequested" if !has_retry_of(history, |park| park.text("gate") == "peerCalls") => {
                denying.map(|name| format!("{} follows, although {name} denies its peers", entry.kind))
            }
            "UpdateCompleted" if !history.iter().any(|e| e.kind == "PeerCallsDenied") => {
                denying.map(|name| format!("the result omits that {name} denies its peers"))
            }
            _ => None,
        };

        if let Some(problem) = problem {
            self.violation("peers", w.now(), problem);
        }
    }

    /// Without metrics, a node that keeps failing for another reason looks the same.
    fn invented_denial(&self, w: &World, entry: &Entry) -> Option<String> {
        let n = self.node_of(entry)?;
        let may_look_so = w.accepted_peer_calls(n).is_none() && !self.is_undisturbed;
        (!self.denying.contains(&n) && !may_look_so).then(|| format!("{} has never denied its peers", self.names[n]))
    }

    /// A node whose process has denied its peers since this update started it, if the update had to notice that.
    fn restarted_and_denying(&self, w: &World, history: &[Entry]) -> Option<&str> {
        if is_rolling_back(history) || is_follow_up(history) {
            return None;
        }

        let n = self.denying.iter().copied().find(|n| w.denies_peers(*n))?;
        let process = w.process_id(n).0.to_string();
        let has_caught_up = history.iter().any(|e| e.kind == "CaughtUp" && e.text("instanceIdOfProcess") == process);
        let ran_before = history.iter().any(|e| e.kind == "TaskStarted" && e.text("process") == process);
        let is_watched = match operation(history) {
            "Scavenge" => false,
            "Command" => true,
            _ => w.accepted_peer_calls(n).is_some(),
        };

        let is_recorded = history.iter().any(|e| e.kind == "PeerCallsDenied");
        let is_noticeable = is_recorded || self.polls_reliably();
        (has_caught_up && !ran_before && is_watched && is_noticeable).then_some(self.names[n].as_str())
    }
}

//! The rule `bounded`: an update stops or reboots one node only a few times, unless somebody else intervenes.

use std::time::Duration;

use super::Checker;

/// The longest sequence by design follows a `rollback` while the current node is unresponsive. That node is rebooted
/// once, and stopped twice to restore its type. If it then rejoins with the new type, the rollback selects it again,
/// stops it, and may reboot it.
const DISRUPTIONS_MAX: usize = 5;

impl Checker {
    /// Checks a stop or reboot that has taken effect, or the start of a command that may restart the node.
    pub(super) fn count_disruption(&mut self, now: Duration, n: usize) {
        self.nodes[n].disrupted_at.push(now);

        // A queued request is older than the disruptions of the update before it, but its plan is not.
        let last_instruction = self.history().iter().rfind(|e| e.is_command() || e.kind == "UpdatePlanned");
        let Some(since) = last_instruction.map(|e| e.at) else { return };

        let times = self.nodes[n].disrupted_at.iter().filter(|at| **at > since).count();
        if times > DISRUPTIONS_MAX {
            let name = &self.names[n];
            let what = format!("{name} was stopped or rebooted {times} times since {:.1} s", since.as_secs_f64());
            self.violation("bounded", now, what);
        }
    }
}

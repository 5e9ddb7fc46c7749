//! Bugs in running commands and hooks.

use esdb_rollout_worker::RunResult;

use super::Bug;
use crate::invariants::{AFTER_NODE, BEFORE_NODE};

impl Bug {
    /// Whether this hook is never run.
    pub fn skips(self, hook: &str) -> bool {
        matches!(
            (self, hook),
            (Bug::SkipsBeforeNode, BEFORE_NODE) | (Bug::SkipsAfterNode | Bug::LeavesAPausedNodeDrained, AFTER_NODE)
        )
    }

    /// Alters the result of a command or hook.
    pub fn result(self, mut result: RunResult) -> RunResult {
        match self {
            Bug::AwaitsARefusedCommand => result.had_no_effect = false,
            Bug::ForgetsTheFirstAttempt if result.had_no_effect => result.no_restart_pending = true,
            Bug::IgnoresAnExitCode | Bug::IgnoresTheHealthCheck => result = RunResult::default(),
            _ => {}
        }
        result
    }
}

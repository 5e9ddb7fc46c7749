//! Runs the operator's hooks around each node: `before_node` and `after_node` (`decide.rs`), and the health check
//! `while_out` (`health.rs`).
//!
//! - Stages: `due_hook`, `hook_outcome`, `health_change` and `drained_during_pause`. Gates: `blocked_by_missing_hooks`,
//!   `health` and `before_node`. Cleanup: `after_node`.
//! - Elsewhere: `driver/hooks_and_effects.rs` in `worker`, and the program's `src/config/hooks.rs` and
//!   `src/runner/hooks.rs`.

mod decide;
mod fold;
mod health;
mod watch;

pub(in crate::update) use fold::HookState;
pub(in crate::update) use watch::HEALTH_FAILURES_MAX;
pub use watch::HealthWatch;

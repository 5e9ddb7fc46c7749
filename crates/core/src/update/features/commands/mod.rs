//! Runs a configured command for each node, such as an upgrade, and waits for the restart that it declares. Operators'
//! commands, such as `pause`, are in `lifecycle/steps/commands.rs`.
//!
//! - Stages: `outstanding_restart`, and `command_step` through `decide/task.rs`. Gate: `blocked_by_missing_command`.
//! - Elsewhere: the state of every task in `fold/task.rs`, `driver/hooks_and_effects.rs` in `worker`, and the program's
//!   `src/runner/`.

mod decide;
mod restart;

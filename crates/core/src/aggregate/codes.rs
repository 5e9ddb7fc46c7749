//! Reason codes that tasks and hooks add to those of `update::state`. They are stored in events: never rename one.
//!
//! These are released aliases. New code uses [`reason`].

use crate::domain::reason;

/// A hook is running, or a crashed worker may have left one running.
pub const HOOK_RUNS: &str = reason::HOOK_RUNS;
/// A hook has failed.
pub const HOOK_FAILED: &str = reason::HOOK_FAILED;
/// The worker's configuration lacks a hook that the update needs.
pub const HOOKS_MISSING: &str = reason::HOOKS_MISSING;
/// The update continued although a hook has not succeeded.
pub const HOOK_SKIPPED: &str = reason::HOOK_SKIPPED;
/// The update is waiting for the restart that a command declares with its `restarts` setting.
pub const RESTART_AWAITED: &str = reason::RESTART_AWAITED;
/// A declared restart was not seen within the configured wait.
pub const RESTART_NOT_SEEN: &str = reason::RESTART_NOT_SEEN;
/// The instance is stopped during a command that may restart the machine.
pub const INSTANCE_STOPPED: &str = reason::INSTANCE_STOPPED;
/// The task of a node failed, or its outcome is unknown.
pub const TASK_FAILED: &str = reason::TASK_FAILED;
/// A scavenge is running on the current node, and nothing shows that this update started it.
pub const SCAVENGE_RUNNING: &str = reason::SCAVENGE_RUNNING;
/// The update was paused or ended while a scavenge was running. Nothing shows that this update started that scavenge.
pub const SCAVENGE_LEFT_RUNNING: &str = reason::SCAVENGE_LEFT_RUNNING;
/// An earlier release scavenged some nodes, and may have left deleted data on them.
pub const SCAVENGE_UNVERIFIED: &str = reason::SCAVENGE_UNVERIFIED;
/// The worker's configuration lacks the command.
pub const COMMAND_UNKNOWN: &str = reason::COMMAND_UNKNOWN;
/// A node does not respond. The node lifecycle uses the same code.
pub const NODE_SILENT: &str = reason::NODE_SILENT;
/// The event store is unavailable. The node lifecycle and the views use the same code.
pub const STORE_AWAY: &str = reason::STORE_AWAY;
/// A task's outcome is unknown, and it is run again. The node lifecycle uses the same code.
pub const INTERRUPTED: &str = reason::INTERRUPTED;
/// The Auto Scaling group of the next node is not known to be suspended.
pub const GROUP_NOT_SUSPENDED: &str = reason::GROUP_NOT_SUSPENDED;
/// An Auto Scaling group was resumed outside the update.
pub const GROUP_SUSPENSION_LIFTED: &str = reason::GROUP_SUSPENSION_LIFTED;
/// The update suspended processes of an Auto Scaling group, and they have not been resumed.
pub const GROUP_NOT_RESUMED: &str = reason::GROUP_NOT_RESUMED;
/// The update is waiting for its canary.
#[doc(hidden)]
pub const CANARY: &str = reason::CANARY;

/// A selected read-only replica has failed during the update.
#[doc(hidden)]
pub const REPLICA_FAILED: &str = reason::REPLICA_FAILED;

//! Reason codes that tasks and hooks add to those of `update::state`. They are stored in events: never rename one.

/// A hook is running, or a crashed worker may have left one running.
pub const HOOK_RUNS: &str = "hookRuns";
/// A hook has failed.
pub const HOOK_FAILED: &str = "hookFailed";
/// The worker's configuration lacks a hook that the update needs.
pub const HOOKS_MISSING: &str = "hooksMissing";
/// The update continued although a hook has not succeeded.
pub const HOOK_SKIPPED: &str = "hookSkipped";
/// The update is waiting for the restart that a command declares with its `restarts` setting.
pub const RESTART_AWAITED: &str = "restartAwaited";
/// A declared restart was not seen within the configured wait.
pub const RESTART_NOT_SEEN: &str = "restartNotSeen";
/// The instance is stopped during a command that may restart the machine.
pub const INSTANCE_STOPPED: &str = "instanceStopped";
/// The task of a node failed, or its outcome is unknown.
pub const TASK_FAILED: &str = "taskFailed";
/// A licensed node has caught up, but has not reported a valid license yet.
pub(crate) const LICENSE_AWAITED: &str = "licenseAwaited";
/// A scavenge is running on the current node, and nothing shows that this update started it.
pub const SCAVENGE_RUNNING: &str = "scavengeRunning";
/// The update was paused or ended while a scavenge was running. Nothing shows that this update started that scavenge.
pub const SCAVENGE_LEFT_RUNNING: &str = "scavengeLeftRunning";
/// An earlier release scavenged some nodes, and may have left deleted data on them.
pub const SCAVENGE_UNVERIFIED: &str = "scavengeUnverified";
/// The worker's configuration lacks the command.
pub const COMMAND_UNKNOWN: &str = "commandUnknown";
/// A node does not respond. The node lifecycle uses the same code.
pub const NODE_SILENT: &str = crate::update::react::NODE_SILENT;
/// The event store is unavailable. The node lifecycle and the views use the same code.
pub const STORE_AWAY: &str = "storeAway";
/// A task's outcome is unknown, and it is run again. The node lifecycle uses the same code.
pub const INTERRUPTED: &str = crate::update::state::INTERRUPTED;
/// The Auto Scaling group of the next node is not known to be suspended.
pub const GROUP_NOT_SUSPENDED: &str = "groupNotSuspended";
/// An Auto Scaling group was resumed outside the update.
pub const GROUP_SUSPENSION_LIFTED: &str = "groupSuspensionLifted";
/// The update suspended processes of an Auto Scaling group, and they have not been resumed.
pub const GROUP_NOT_RESUMED: &str = "groupNotResumed";
/// The update ended with a leader whose priority is lower than another voter's.
pub(crate) const LOW_PRIORITY_LEADER: &str = "lowPriorityLeader";
/// The update is waiting for its canary.
#[doc(hidden)]
pub const CANARY: &str = "canary";
/// The wanted voter has won none of the elections that a canary may cause.
pub(crate) const CANARY_NOT_ELECTED: &str = "canaryNotElected";
/// A canary has failed, and cannot resign safely.
pub(crate) const CANARY_STILL_LEADS: &str = "canaryStillLeads";
/// The probe that a canary needs cannot write.
pub(crate) const CANARY_NOT_MEASURED: &str = "canaryNotMeasured";
/// The update ended, and no operator has reviewed a node whose data could not be verified.
pub(crate) const DATA_UNKNOWN: &str = "dataUnknown";

/// A selected read-only replica has failed during the update.
#[doc(hidden)]
pub const REPLICA_FAILED: &str = "replicaFailed";

/// The next node is a voter whose instance has just been started from outside the update.
pub(crate) const VOTER_STARTING: &str = "voterStarting";

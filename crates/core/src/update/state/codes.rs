//! The codes in events that decisions depend on. They are stored, so their values never change.

/// `ForeignChangeSeen::what`: the instance was stopped externally.
pub const FOREIGN_STOP: &str = "instanceStopped";
/// `ForeignChangeSeen::what`: the instance type was changed externally.
pub const FOREIGN_TYPE: &str = "instanceType";
/// `ForeignChangeSeen::what`: the instance was started externally while this update had it stopped.
pub const FOREIGN_START: &str = "instanceStarted";
/// Node outcome: the node was changed externally, and was left in that state. This pauses the update, and is not a
/// failure.
pub const FOREIGN_CHANGE: &str = "foreignChange";
/// Node outcome: the node was restored as part of a rollback. This is not a failure of the node.
pub const ROLLED_BACK: &str = "rolledBack";
/// Node failure: the node's instance was terminated externally.
pub const INSTANCE_TERMINATED: &str = "instanceTerminated";
/// Node failure: another member's instance was terminated externally.
pub const OTHER_TERMINATED: &str = "otherInstanceTerminated";
/// Reboot outcome: it is unknown whether the reboot was made.
pub const OUTCOME_UNKNOWN: &str = "outcomeUnknown";
/// Reboot outcome: aborted, because the instance was not running.
pub const NOT_RUNNING: &str = "instanceNotRunning";
/// Reboot outcome: aborted, because the node responded again.
pub const NODE_ANSWERS: &str = "nodeAnswers";
/// Delay and park code: a node is running, but its TLS handshake with the worker fails. The delay names the node.
pub const TLS_FAILED: &str = "tlsFailed";
/// Check, warning and node outcome: the update goes without a read-only replica that is down. This fails only a scavenge.
pub(crate) const REPLICA_LEFT_OUT: &str = "replicaLeftOut";

/// Node failure: the node rejoined without its data.
pub const DATA_LOST: &str = "dataLost";
/// A node lost its data in an earlier update, and no operator has reviewed that.
pub(crate) const EARLIER_DATA_LOSS: &str = "earlierDataLoss";
/// Check and park code: an earlier update could not verify a node's data, and no operator has reviewed that.
pub(crate) const EARLIER_DATA_UNKNOWN: &str = "earlierDataUnknown";
/// A preflight check and a warning: a scavenge leaves deleted data on an archiver.
pub(crate) const SCAVENGE_ARCHIVER: &str = "scavengeArchiver";
/// Check and warning code: a configured node is no member.
#[doc(hidden)]
pub const MISSING_MEMBER: &str = "missingMember";

/// `ForeignChangeSeen::what`: a requested stop did not happen and will not.
pub const STOP_NOT_DONE: &str = "stopNotDone";
/// Node failure: the stopped instance is not the node's machine. Also the `code` of the [`STOP_NOT_DONE`] event.
pub const INSTANCE_NOT_THE_NODES: &str = "instanceNotTheNodes";
/// The `found` value of a [`STOP_NOT_DONE`] event if the stop was aborted rather than refused.
pub const TURNED_BACK: &str = "turnedBack";
/// `ForeignChangeSeen::what`: the fencing tag could not be written, so the node is abandoned.
pub const FENCE_NOT_WRITTEN: &str = "fenceNotWritten";
/// Node failure: an instance of the cluster has another update's tag. Also the `code` of the [`FENCE_NOT_WRITTEN`]
/// event.
pub const FENCED_BY_ANOTHER: &str = "fencedByAnother";
/// Delay reason, and the `code` of a [`FENCE_NOT_WRITTEN`] event: the tag disappears after every write.
pub(crate) const TAG_REMOVED: &str = "tagRemoved";
/// Node outcome: the node was abandoned or restored because the update was cancelled. This is not a failure.
pub const CANCELLED: &str = "cancelled";
/// Delay reason: the maintenance window is closed.
pub const WINDOW_CLOSED: &str = "windowClosed";
/// Delay reason: the request specifies a delay between nodes.
pub const DWELLING: &str = "dwelling";
/// Delay reason: a voter restarted recently outside this update. The delay names the voter.
pub const VOTER_RESTARTED: &str = "voterRestarted";
/// Delay and park code: another node's instance is stopped. The delay names that node.
pub const OTHER_OFF: &str = "otherInstanceOff";
/// `ForeignChangeSeen::what`: the node rejoined with an unexpected server version. The update pauses.
pub const SERVER_VERSION: &str = "serverVersion";
/// `ForeignChangeSeen::what`: the node rejoined with a different server version, as expected. The update continues.
pub const SERVER_UPGRADED: &str = "serverUpgraded";
/// `ForeignChangeSeen::what` and warning code: a licensed node rejoined without a valid license. The update pauses.
pub(crate) const SERVER_LICENSE: &str = "serverLicense";
/// `ForeignChangeSeen::what`: projections that ran before the leader change have stopped. The update continues.
pub const PROJECTIONS_STOPPED: &str = "projectionsStopped";
/// `ForeignChangeSeen::what`: the restart reset a priority that was set at run time. The update continues.
pub const PRIORITY_LOST: &str = "priorityLost";
/// Wait code: a task is running on the current node.
pub const TASK_RUNS: &str = "taskRuns";
/// Marks a node whose process kept running throughout its task.
pub const NOT_RESTARTED: &str = "notRestarted";
/// Task outcome: not started, because a check failed after the intent was recorded or the event store was too slow.
pub const NOT_BEGUN: &str = "notBegun";
/// Task outcome: unknown. The task is repeated with the same run id.
pub(crate) const INTERRUPTED: &str = "interrupted";
/// Task outcome: suspended, because the update must not continue now. The task resumes later from where it stopped.
pub const PUT_OFF: &str = "putOff";
/// Wait code: a capacity reservation is not yet free for every type that the next node may need.
pub const CAPACITY_NOT_HELD: &str = "capacityNotHeld";
/// Wait code: a node's capacity reservations have not been cancelled yet.
pub const CAPACITY_NOT_RELEASED: &str = "capacityNotReleased";
/// Check and park code: the worker's credentials belong to another AWS account than the cluster.
#[doc(hidden)]
pub const ACCOUNT_DIFFERS: &str = "awsAccountDiffers";
/// Check and park code: the worker's clock is wrong.
pub(crate) const CLOCK_DIFFERS: &str = "clockDiffers";
/// Park code: the worker's AWS credentials may expire before the next node is back.
pub(crate) const CREDENTIALS_EXPIRING: &str = "credentialsExpiring";
/// Park code: a voter runs with another `ClusterSize` than the plan has.
pub(crate) const CLUSTER_SIZE_DIFFERS: &str = "clusterSizeDiffers";
/// Park code: the write probe exceeded its limit. No further node is selected until an operator allows it.
pub const WRITE_GAP: &str = "writeGap";
/// Update failure: the canary failed as the leader.
pub(crate) const CANARY_FAILED: &str = "canaryFailed";
/// Delay reason: the cluster is under a change freeze, so no further node is selected.
pub const FROZEN: &str = "frozen";
/// Park code: the current node does not catch up.
pub(crate) const CATCH_UP_STALLED: &str = "catchUpStalled";

//! Words of facts that decide: codes, and what a foreign change is about. Stored, so that none is ever renamed.

/// `what` of a `ForeignChangeSeen` about an instance that somebody stopped.
pub const FOREIGN_STOP: &str = "instanceStopped";
/// `what` of a `ForeignChangeSeen` about an instance to which somebody gave another type.
pub const FOREIGN_TYPE: &str = "instanceType";
/// `what` of a `ForeignChangeSeen` about an instance that somebody started while it was stopped for its change.
pub const FOREIGN_START: &str = "instanceStarted";
/// Code of a node that was left as somebody else made it: no failure, the update is paused.
pub const FOREIGN_CHANGE: &str = "foreignChange";
/// Code of a node that was brought back because the update is rolled back: no failure of its own.
pub const ROLLED_BACK: &str = "rolledBack";
/// Code of a node whose instance somebody terminated.
pub const INSTANCE_TERMINATED: &str = "instanceTerminated";
/// Code of a node that is let go since somebody terminated another member's instance.
pub const OTHER_TERMINATED: &str = "otherInstanceTerminated";
/// Code of a reboot of which nobody knows whether it was made.
pub const OUTCOME_UNKNOWN: &str = "outcomeUnknown";
/// Code of a reboot that was not made, since its instance did not run.
pub const NOT_RUNNING: &str = "instanceNotRunning";
/// Code of a reboot that was not made, since its node answered again.
pub const NODE_ANSWERS: &str = "nodeAnswers";
/// Code of a node that runs, and whose TLS handshake with the worker fails. The delay names that node.
pub const TLS_FAILED: &str = "tlsFailed";
/// Code of a node that came back without its data.
pub const DATA_LOST: &str = "dataLost";
/// `what` of a `ForeignChangeSeen` that says a stop we asked for did not and will not happen.
pub const STOP_NOT_DONE: &str = "stopNotDone";
/// Code of a node that was never stopped, since the instance that was is not its own; `found` of such a fact begins with it then.
pub const INSTANCE_NOT_THE_NODES: &str = "instanceNotTheNodes";
/// `found` of such a fact where the stop was called off and not refused.
pub const TURNED_BACK: &str = "turnedBack";
/// `what` of a `ForeignChangeSeen` that says that the update's tag is not to be had on an instance, which is let go therefore.
pub const FENCE_NOT_WRITTEN: &str = "fenceNotWritten";
/// Code of a node that was let go because another update's tag is on an instance of the cluster; `found` of a `ForeignChangeSeen` begins
/// with it then.
pub const FENCED_BY_ANOTHER: &str = "fencedByAnother";
/// Code of a node that was let go, or brought back, because the update was cancelled: no failure.
pub const CANCELLED: &str = "cancelled";
/// Reason of a delay: the request's window is shut.
pub const WINDOW_CLOSED: &str = "windowClosed";
/// Reason of a delay: the request asks for a rest between two nodes.
pub const DWELLING: &str = "dwelling";
/// Reason of a delay: a voter restarted by itself a short while ago. The delay names it.
pub const VOTER_RESTARTED: &str = "voterRestarted";
/// Reason of a delay, and code of an update that waits for a person: the instance of another node is off. The delay names that node.
pub const OTHER_OFF: &str = "otherInstanceOff";
/// `what` of a `ForeignChangeSeen` about a node that came back with another server version, which nobody has asked for: the update is paused.
pub const SERVER_VERSION: &str = "serverVersion";
/// The same where that was to be expected: it is told, and the update goes on.
pub const SERVER_UPGRADED: &str = "serverUpgraded";
/// `what` of a `ForeignChangeSeen` about projections that ran before a node handed over its leadership, and stand still since. It is told, and the update
/// goes on.
pub const PROJECTIONS_STOPPED: &str = "projectionsStopped";
/// `what` of a `ForeignChangeSeen` about a node that lost, with its restart, the priority that it was given at run time. It is told, and the update goes
/// on.
pub const PRIORITY_LOST: &str = "priorityLost";
/// What an update waits with while a task is done to the node in hand.
pub const TASK_RUNS: &str = "taskRuns";
/// Why a node was not rebooted by its task: it ran on all the time.
pub const NOT_RESTARTED: &str = "notRestarted";
/// Code of a task that was not begun, since something spoke against it once it was announced, or the store was too slow.
pub const NOT_BEGUN: &str = "notBegun";
/// Code of a task whose outcome is unknown, and which is run again with the same id.
pub(crate) const INTERRUPTED: &str = "interrupted";
/// Code of a task that was stopped on its way, since the update is not to go on now: it is taken up again from there.
pub const PUT_OFF: &str = "putOff";
/// What an update waits with until a place is reserved, and free, for each type that the next node may need.
pub const CAPACITY_NOT_HELD: &str = "capacityNotHeld";
/// What an update waits with until what was reserved for a node is cancelled.
pub const CAPACITY_NOT_RELEASED: &str = "capacityNotReleased";
/// Code of an update that takes no further node for the sake of those who write to the cluster, before a person says so.
pub const WRITE_GAP: &str = "writeGap";
/// `reason` of a `StepDelayed` where somebody has frozen the cluster: no further node of it is taken.
pub const FROZEN: &str = "frozen";

//! The codes in events that decisions depend on. They are stored, so their values never change.
//!
//! These are released aliases. New code uses [`reason`].

use crate::domain::reason;

/// `ForeignChangeSeen::what`: the instance was stopped externally.
pub const FOREIGN_STOP: &str = reason::INSTANCE_STOPPED;
/// `ForeignChangeSeen::what`: the instance type was changed externally.
pub const FOREIGN_TYPE: &str = reason::INSTANCE_TYPE;
/// `ForeignChangeSeen::what`: the instance was started externally while this update had it stopped.
pub const FOREIGN_START: &str = reason::INSTANCE_STARTED;
/// Node outcome: the node was changed externally, and was left in that state. This pauses the update, and is not a
/// failure.
pub const FOREIGN_CHANGE: &str = reason::FOREIGN_CHANGE;
/// Node outcome: the node was restored as part of a rollback. This is not a failure of the node.
pub const ROLLED_BACK: &str = reason::ROLLED_BACK;
/// Node failure: the node's instance was terminated externally.
pub const INSTANCE_TERMINATED: &str = reason::INSTANCE_TERMINATED;
/// Node failure: another member's instance was terminated externally.
pub const OTHER_TERMINATED: &str = reason::OTHER_INSTANCE_TERMINATED;
/// Reboot outcome: it is unknown whether the reboot was made.
pub const OUTCOME_UNKNOWN: &str = reason::OUTCOME_UNKNOWN;
/// Reboot outcome: aborted, because the instance was not running.
pub const NOT_RUNNING: &str = reason::INSTANCE_NOT_RUNNING;
/// Reboot outcome: aborted, because the node responded again.
pub const NODE_ANSWERS: &str = reason::NODE_ANSWERS;
/// Delay and park code: a node is running, but its TLS handshake with the worker fails. The delay names the node.
pub const TLS_FAILED: &str = reason::TLS_FAILED;

/// Node failure: the node rejoined without its data.
pub const DATA_LOST: &str = reason::DATA_LOST;
/// Check and warning code: a configured node is no member.
#[doc(hidden)]
pub const MISSING_MEMBER: &str = reason::MISSING_MEMBER;

/// `ForeignChangeSeen::what`: a requested stop did not happen and will not.
pub const STOP_NOT_DONE: &str = reason::STOP_NOT_DONE;
/// Node failure: the stopped instance is not the node's machine. Also the `code` of the [`STOP_NOT_DONE`] event.
pub const INSTANCE_NOT_THE_NODES: &str = reason::INSTANCE_NOT_THE_NODES;
/// The `found` value of a [`STOP_NOT_DONE`] event if the stop was aborted rather than refused.
pub const TURNED_BACK: &str = reason::TURNED_BACK;
/// `ForeignChangeSeen::what`: the fencing tag could not be written, so the node is abandoned.
pub const FENCE_NOT_WRITTEN: &str = reason::FENCE_NOT_WRITTEN;
/// Node failure: an instance of the cluster has another update's tag. Also the `code` of the [`FENCE_NOT_WRITTEN`]
/// event.
pub const FENCED_BY_ANOTHER: &str = reason::FENCED_BY_ANOTHER;
/// Node outcome: the node was abandoned or restored because the update was cancelled. This is not a failure.
pub const CANCELLED: &str = reason::CANCELLED;
/// Delay reason: the maintenance window is closed.
pub const WINDOW_CLOSED: &str = reason::WINDOW_CLOSED;
/// Delay reason: the request specifies a delay between nodes.
pub const DWELLING: &str = reason::DWELLING;
/// Delay reason: a voter restarted recently outside this update. The delay names the voter.
pub const VOTER_RESTARTED: &str = reason::VOTER_RESTARTED;
/// Delay and park code: another node's instance is stopped. The delay names that node.
pub const OTHER_OFF: &str = reason::OTHER_INSTANCE_OFF;
/// `ForeignChangeSeen::what`: the node rejoined with an unexpected server version. The update pauses.
pub const SERVER_VERSION: &str = reason::SERVER_VERSION;
/// `ForeignChangeSeen::what`: the node rejoined with a different server version, as expected. The update continues.
pub const SERVER_UPGRADED: &str = reason::SERVER_UPGRADED;
/// `ForeignChangeSeen::what`: projections that ran before the leader change have stopped. The update continues.
pub const PROJECTIONS_STOPPED: &str = reason::PROJECTIONS_STOPPED;
/// `ForeignChangeSeen::what`: the restart reset a priority that was set at run time. The update continues.
pub const PRIORITY_LOST: &str = reason::PRIORITY_LOST;
/// Wait code: a task is running on the current node.
pub const TASK_RUNS: &str = reason::TASK_RUNS;
/// Marks a node whose process kept running throughout its task.
pub const NOT_RESTARTED: &str = "notRestarted";
/// Task outcome: not started, because a check failed after the intent was recorded or the event store was too slow.
pub const NOT_BEGUN: &str = reason::NOT_BEGUN;
/// Task outcome: suspended, because the update must not continue now. The task resumes later from where it stopped.
pub const PUT_OFF: &str = reason::PUT_OFF;
/// Wait code: a capacity reservation is not yet free for every type that the next node may need.
pub const CAPACITY_NOT_HELD: &str = reason::CAPACITY_NOT_HELD;
/// Wait code: a node's capacity reservations have not been cancelled yet.
pub const CAPACITY_NOT_RELEASED: &str = reason::CAPACITY_NOT_RELEASED;
/// Check and park code: the worker's credentials belong to another AWS account than the cluster.
#[doc(hidden)]
pub const ACCOUNT_DIFFERS: &str = reason::AWS_ACCOUNT_DIFFERS;
/// Park code: the write probe exceeded its limit. No further node is selected until an operator allows it.
pub const WRITE_GAP: &str = reason::WRITE_GAP;
/// Delay reason: the cluster is under a change freeze, so no further node is selected.
pub const FROZEN: &str = reason::FROZEN;

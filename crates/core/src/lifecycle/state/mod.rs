//! The state of an update, folded from its events. Folding has no side effects.

mod commands;
mod current_node;
mod evolve;
mod facts;
mod features;
mod node;
mod queries;
mod recorded;
pub(crate) mod side_effect;
mod step;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::domain::ids::{Incarnation, InstanceType, NodeName, Revision, WorkerName};
use crate::domain::time::Moment;
use crate::event::*;
use crate::plan::Waiver;

pub(crate) use commands::BY_APPLY;
pub use current_node::*;
pub(crate) use queries::RefusedHolder;
pub use recorded::*;
pub use step::Step;
pub use verdict::Verdict;

/// If more commands than this are pending, the worker recovers a node that is down before it acknowledges them. So many
/// commands indicate a client that appends in a loop.
pub const UNANSWERED_MAX: usize = 100;

/// The maximum number of pending commands. Beyond it the history is treated as invalid. The largest command takes about
/// 20 KB.
pub const UNANSWERED_HELD: usize = 10_000;

/// The remedy for an update whose history is invalid.
pub const HISTORY_ILLEGAL_REMEDY: &str = "inspect that event with `esdb-rollout history`; if a newer worker wrote \
    it, run the newer version everywhere; otherwise `esdb-rollout cancel` ends the update and lists any nodes that \
    are not running; if its tag remains on an instance and blocks the next update, remove it: `aws ec2 delete-tags \
    --resources INSTANCE --tags Key=esdb-rollout:update`";

/// The lease holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub worker: WorkerName,
    pub incarnation: Incarnation,
    pub reason: AssignedBecause,
    pub revision: Revision,
    /// When this process first saw the assignment.
    pub seen: Moment,
}

/// The approval that the update is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedApproval {
    pub gate: Gate,
    pub node: Option<NodeName>,
    pub revision: Revision,
}

/// How the update ended.
#[derive(Clone, Debug, PartialEq)]
pub enum End {
    /// All nodes were updated or skipped.
    Completed(UpdateCompleted),
    /// The update failed.
    Failed(UpdateFailed),
    /// The update was cancelled.
    Cancelled(UpdateCancelled),
    /// The request was rejected.
    Rejected(UpdateRejected),
    /// Another update replaced this one.
    Superseded(UpdateSuperseded),
}

/// A command that has not been acknowledged or refused yet.
#[derive(Clone, Debug, PartialEq)]
pub struct UnansweredCommand {
    pub revision: Revision,
    pub type_name: String,
    /// The parsed command, or the parse error.
    pub command: Result<Box<Event>, String>,
}

/// The first failure. The update ends with it once every node is running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstFailure {
    pub code: String,
    pub remedy: String,
    pub revision: Revision,
}

/// An external change. The update pauses between two nodes until an operator resumes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignChange {
    pub node: NodeName,
    pub what: String,
    pub found: String,
}

impl ForeignChange {
    pub(crate) fn of(e: &ForeignChangeSeen) -> Self {
        Self { node: e.node.clone(), what: e.what.clone(), found: e.found.clone() }
    }
}

/// The state of one update.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// The revision and id of the last event.
    pub last: Option<(Revision, Uuid)>,
    /// By the requester's clock, if the request has that time.
    pub requested_at: Option<jiff::Timestamp>,
    /// Where and when the event store stored the request. Its age counts from that time.
    pub request_order: StoredOrder,
    pub last_at: Option<jiff::Timestamp>,
    /// When this process first saw the last event, on the monotonic clock.
    pub last_seen: Option<Moment>,
    pub request: Option<UpdateRequested>,
    /// The problem with the first event, if it is not a valid request.
    pub bad_request: Option<Reason>,
    /// Whether the stream has events but lacks revision 0, as after a soft delete. That makes the history invalid.
    pub is_truncated: bool,
    pub holder: Option<Holder>,
    pub accepted_at: Option<jiff::Timestamp>,
    pub plan: Option<UpdatePlanned>,
    pub results: BTreeMap<NodeName, NodeOutcome>,
    /// The order in which nodes were selected or skipped.
    pub order: Vec<NodeName>,
    /// The role of each node when it was selected.
    pub roles: BTreeMap<NodeName, Role>,
    pub phases: BTreeMap<NodeName, PhaseSeconds>,
    /// The last recorded instance type of each node.
    pub types: BTreeMap<NodeName, InstanceType>,
    /// The current node, if one is selected.
    pub current: Option<NodeUpdate>,
    pub unanswered: Vec<UnansweredCommand>,
    /// The waivers received before the plan, which planning applies.
    pub waivers: Vec<Waiver>,
    pub paused: Option<UpdatePaused>,
    /// The cancellation command, if there is one.
    pub cancelled: Option<CancelRequested>,
    pub awaited: Option<AwaitedApproval>,
    /// The revisions of approvals and retries that took effect but have not been acknowledged.
    pub granting: BTreeSet<Revision>,
    /// Since when the current node's timeout has been suspended, on the monotonic clock.
    pub still_since: Option<Moment>,
    /// The approvals granted at the request's gates, each with its node.
    pub approved: BTreeSet<(Gate, Option<NodeName>)>,
    /// The nodes that may have lost their data and that no approval covers, each with the revision of its `CaughtUp`
    /// event.
    pub data_unknown: Vec<(Revision, NodeName)>,
    pub parked: Option<UpdateParked>,
    /// The revision of the last `UpdateParked` event.
    pub parked_at: Option<Revision>,
    /// That park, if only a rollback's wait has ended it. Stored histories may have a `retry` of it.
    pub overtaken_park: Option<UpdateParked>,
    pub failure: Option<FirstFailure>,
    /// The rollback command, if there is one.
    pub rollback: Option<RollbackRequested>,
    /// The revision of the rollback command.
    pub rollback_at: Option<Revision>,
    /// Whether the rollback of a node failed. No further node is changed after that.
    pub rollback_failed: bool,
    /// An external change that no operator has acknowledged yet.
    pub foreign: Option<ForeignChange>,
    /// The nodes that were rolled back, or are stopped, because of an external change.
    pub foreign_nodes: BTreeSet<NodeName>,
    /// The last recorded reason for delaying the next step.
    pub delayed: Option<StepDelayed>,
    /// When this process first saw the current run of delays, whatever their reasons, on the monotonic clock.
    pub delayed_seen: Option<Moment>,
    /// When this process first saw the end of the last node update, on the monotonic clock.
    pub turn_ended: Option<Moment>,
    /// The types that lacked capacity, by zone, and when this process last saw that.
    pub lacked: BTreeMap<(InstanceType, Option<String>), Moment>,
    pub elections: u32,
    pub end: Option<End>,
    /// The reason why the history is invalid, if it is.
    pub broken: Option<String>,
}

pub fn fold<'a>(history: impl IntoIterator<Item = &'a Recorded>) -> State {
    let mut state = State::default();
    for recorded in history {
        state.evolve(recorded);
    }
    state
}

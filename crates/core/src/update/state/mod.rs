//! The state of one update: the fold of its events. Silent: folding never acts.

mod codes;
mod commands;
mod evolve;
mod facts;
mod in_hand;
mod queries;
mod recorded;
mod step;
mod turn;

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::event::*;
use super::plan::Waiver;
use crate::domain::ids::{Incarnation, InstanceType, NodeName, Revision, WorkerName};
use crate::domain::time::Moment;

pub use codes::*;
pub use in_hand::*;
pub use recorded::*;
pub use step::Step;

// As it was released.
#[doc(hidden)]
pub use self::FirstFailure as Failure;

// As it was released.
#[doc(hidden)]
pub use self::UnansweredCommand as Unanswered;

/// With more unanswered commands than this a node that is down is brought back before they are answered: somebody appends in a loop.
pub const UNANSWERED_MAX: usize = 100;

/// Unanswered commands that are held; with more of them the history is not folded on. One of the longest takes some 20 KB.
pub const UNANSWERED_HELD: usize = 10_000;

/// What a person does with an update whose history cannot be trusted.
pub const HISTORY_ILLEGAL_REMEDY: &str = "see that event with `esdb-rollout history`; if a newer worker wrote it, run the newer version everywhere; \
    if not, `esdb-rollout cancel` ends the update, and names nodes that do not run; its tag may stay on an instance and refuse the next update: \
    aws ec2 delete-tags --resources INSTANCE --tags Key=esdb-rollout:update";

/// Code of an update whose node in hand serves, as other members see it, and does not answer the worker.
pub const NODE_NOT_REACHED: &str = "nodeNotReached";

/// Who holds the update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub worker: WorkerName,
    pub incarnation: Incarnation,
    pub reason: AssignedBecause,
    pub revision: Revision,
    /// When this process first saw it.
    pub seen: Moment,
}

/// Where the update waits for an approval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedApproval {
    pub gate: Gate,
    pub node: Option<NodeName>,
    pub revision: Revision,
}

/// How the update ended.
#[derive(Clone, Debug, PartialEq)]
pub enum End {
    /// All nodes done.
    Completed(UpdateCompleted),
    /// It failed.
    Failed(UpdateFailed),
    /// It was cancelled.
    Cancelled(UpdateCancelled),
    /// It was rejected.
    Rejected(UpdateRejected),
    /// Another took its place.
    Superseded(UpdateSuperseded),
}

/// A command that has not been answered.
#[derive(Clone, Debug, PartialEq)]
pub struct UnansweredCommand {
    pub revision: Revision,
    pub type_name: String,
    /// What it says; `Err` with the problem if it cannot be read.
    pub command: Result<Box<Event>, String>,
}

/// The first failure: the update ends with it once every node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstFailure {
    pub code: String,
    pub remedy: String,
    pub revision: Revision,
}

/// A change that somebody else made. Until a person says to go on, the update is paused between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignChange {
    pub node: NodeName,
    pub what: String,
    pub found: String,
}

impl ForeignChange {
    fn of(e: &ForeignChangeSeen) -> Self {
        Self { node: e.node.clone(), what: e.what.clone(), found: e.found.clone() }
    }
}

/// The state of one update.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// Revision and id of the last event.
    pub last: Option<(Revision, Uuid)>,
    pub requested_at: Option<jiff::Timestamp>,
    pub last_at: Option<jiff::Timestamp>,
    /// When this process first saw the last event. For decisions.
    pub last_seen: Option<Moment>,
    pub request: Option<UpdateRequested>,
    /// What is wrong with the first event, if it is no readable request.
    pub bad_request: Option<Reason>,
    pub holder: Option<Holder>,
    pub accepted_at: Option<jiff::Timestamp>,
    pub plan: Option<UpdatePlanned>,
    pub results: BTreeMap<NodeName, NodeOutcome>,
    /// Order in which nodes were selected or skipped.
    pub order: Vec<NodeName>,
    /// Role of each node at its selection.
    pub roles: BTreeMap<NodeName, Role>,
    pub phases: BTreeMap<NodeName, PhaseSeconds>,
    /// The type each node was last seen with by a fact.
    pub types: BTreeMap<NodeName, InstanceType>,
    pub in_hand: Option<InHand>,
    pub unanswered: Vec<UnansweredCommand>,
    /// Waivers that came before the plan, for the plan to take.
    pub waivers: Vec<Waiver>,
    pub paused: Option<UpdatePaused>,
    /// Whether it shall end, and the command that says so.
    pub cancelled: Option<CancelRequested>,
    pub awaited: Option<AwaitedApproval>,
    /// Unanswered commands that granted the approval awaited then.
    pub granting: BTreeSet<Revision>,
    /// Since when the time of the node in hand stands still, by this process's sight. For decisions.
    pub still_since: Option<Moment>,
    /// Approvals granted at the gates that a request asks for: gate, and the node it was about.
    pub approved: BTreeSet<(Gate, Option<NodeName>)>,
    /// Nodes of which it is unknown whether they kept their data, and which no approval has covered: with the fact that says so.
    pub data_unknown: Vec<(Revision, NodeName)>,
    pub parked: Option<UpdateParked>,
    /// Revision of the fact that parked it.
    pub parked_at: Option<Revision>,
    pub failure: Option<FirstFailure>,
    /// Whether the nodes done so far shall be brought back, and the command that says so.
    pub rollback: Option<RollbackRequested>,
    /// Where that stands.
    pub rollback_at: Option<Revision>,
    /// Whether a node that was to be brought back could not be: nothing more is touched then.
    pub rollback_failed: bool,
    /// A change by somebody else that no person has acknowledged yet.
    pub foreign: Option<ForeignChange>,
    /// Nodes that were brought back, or are stopped, because of somebody else's change.
    pub foreign_nodes: BTreeSet<NodeName>,
    /// Why the next step waits, as last recorded.
    pub delayed: Option<StepDelayed>,
    /// When this process first saw that it waits, be it for something else at first. For decisions.
    pub delayed_seen: Option<Moment>,
    /// When this process first saw that a node's turn ended. For decisions.
    pub turn_ended: Option<Moment>,
    /// Types that EC2 had no room for, by zone, and when this process last saw that.
    pub lacked: BTreeMap<(InstanceType, Option<String>), Moment>,
    pub elections: u32,
    pub end: Option<End>,
    pub broken: Option<String>,
}

pub fn fold<'a>(history: impl IntoIterator<Item = &'a Recorded>) -> State {
    let mut state = State::default();
    for recorded in history {
        state.evolve(recorded);
    }
    state
}

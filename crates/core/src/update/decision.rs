//! The output of [`Update::decide`](super::Update::decide): the driver's next step, and the polls to keep running.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use uuid::Uuid;

use super::SuspensionPermit;
use crate::domain::auto_scaling::ProcessNames;
use crate::domain::capacity::{Reservation, WantedPlace};
use crate::domain::ids::{Address, InstanceId, NodeName, ProcessId, Revision};
use crate::domain::scavenge::Scavenge;
use crate::domain::time::Moment;
use crate::event::{Event, HookNames, Run};
use crate::lifecycle::action::Action;
use crate::lifecycle::steps::{Proposal, Verdict, Waiting};

/// The next step, and the background polls that are needed meanwhile.
#[derive(Clone, Debug)]
#[must_use = "a decision that is not carried out is lost"]
pub struct Directive {
    pub decision: Decision,
    pub polls: Polls,
    /// The node that this worker cannot handle, so that it should offer the update to other workers.
    pub needs_another_worker: Option<NodeName>,
    /// Whether this worker can handle no node, so that it should offer the update too.
    pub can_handle_no_node: bool,
}

/// The next step of an update.
#[derive(Clone, Debug)]
pub enum Decision {
    /// Append these events, at exactly the revision that was folded.
    Record(Vec<Event>),
    /// Make a call of the node lifecycle, after the audit.
    Call(Action),
    /// Execute the effect of an intent, once, after the audit.
    Execute(Execution),
    /// Perform this read, then decide again.
    Observe(Query),
    Wait(Waiting),
    Done(Verdict),
}

impl Decision {
    pub(super) fn record(entry: impl Into<Event>) -> Self {
        Self::Record(vec![entry.into()])
    }

    pub(super) fn record_event(event: impl Into<Event>) -> Self {
        Self::record(event.into())
    }
}

impl From<Proposal> for Decision {
    fn from(proposal: Proposal) -> Self {
        match proposal {
            Proposal::Act(action) => Self::Call(action),
            Proposal::Record(events) => Self::Record(events),
            Proposal::Wait(w) | Proposal::TaskRuns(w) | Proposal::Halted(_, w) | Proposal::CanaryDue(w) => {
                Self::Wait(w)
            }
            Proposal::Done(verdict) => Self::Done(verdict),
        }
    }
}

/// A side effect, and the intent event that recorded it.
#[derive(Clone, Debug)]
pub struct Execution {
    pub intent: Revision,
    /// The effect must not start after this moment.
    pub deadline: Moment,
    pub node: NodeName,
    pub effect: SideEffect,
}

/// A side effect of a task, a hook, a capacity reservation, an Auto Scaling group or a canary.
// Each `match` that classifies or audits an effect names every variant, so that a new one cannot skip a safety rule.
#[derive(Clone, Debug)]
pub enum SideEffect {
    Reboot(InstanceId),
    RunTask(CommandJob),
    /// With `sync_only` the run creates no scavenge point.
    StartScavenge {
        node: Address,
        options: Scavenge,
        sync_only: bool,
    },
    StopScavenge {
        node: Address,
        id: String,
    },
    RunHook(CommandJob),
    Reserve(WantedPlace),
    Release(Vec<Reservation>),
    SuspendGroup {
        group: String,
        processes: ProcessNames,
    },
    ResumeGroup {
        group: String,
        processes: ProcessNames,
    },
    SetPriority(Address, i32),
    Resign(Address),
}

impl SideEffect {
    /// Whether this effect starts a task that may take its node out of service.
    pub fn starts_the_task(&self) -> bool {
        match self {
            Self::Reboot(_) | Self::RunTask(_) => true,
            Self::StartScavenge { .. }
            | Self::StopScavenge { .. }
            | Self::RunHook(_)
            | Self::Reserve(_)
            | Self::Release(_)
            | Self::SuspendGroup { .. }
            | Self::ResumeGroup { .. }
            | Self::SetPriority(..)
            | Self::Resign(_) => false,
        }
    }
}

impl fmt::Display for SideEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuspendGroup { group, processes } => write!(f, "suspend {processes} of group {group}"),
            Self::ResumeGroup { group, processes } => write!(f, "resume {processes} of group {group}"),
            Self::SetPriority(node, priority) => write!(f, "set the priority of {node} to {priority}"),
            Self::Resign(node) => write!(f, "make {node} resign"),
            Self::Reboot(instance) => write!(f, "reboot {instance}"),
            Self::RunTask(job) => write!(f, "run command `{}`", job.run.command),
            Self::StartScavenge { node, .. } => write!(f, "start a scavenge on {node}"),
            Self::StopScavenge { node, id } => write!(f, "stop scavenge {id} on {node}"),
            Self::RunHook(job) => write!(f, "run hook `{}`", HookNames::display_name(&job.run.command)),
            Self::Reserve(spec) => write!(f, "reserve {} for {}", spec.instance_type, spec.instance),
            Self::Release(reservations) => write!(f, "cancel capacity reservations ({})", reservations.len()),
        }
    }
}

/// One run of a configured command for a node.
#[derive(Clone, Debug)]
pub struct CommandJob {
    /// The value of `ESDB_ROLLOUT_RUN_ID`.
    pub id: Uuid,
    pub run: Run,
    pub node: NodeName,
}

/// A read that the next decision needs.
#[derive(Clone, Debug)]
pub enum Query {
    Freeze,
    Reservations,
    /// The node's license.
    License {
        node: NodeName,
        address: Address,
    },
    /// The node's running scavenge, and the result of the scavenge with this id.
    Scavenge {
        node: Address,
        id: Option<String>,
    },
    /// The Auto Scaling group with this name.
    Group(String),
    /// The load and memory of this node.
    Usage(NodeName, Address),
    /// The `ClusterSize` of these processes.
    ClusterSizes(Vec<(NodeName, Address, ProcessId)>),
}

/// The polls that the driver runs in the background.
#[derive(Clone, Debug, Default)]
pub struct Polls {
    /// Repeat the survey of the cluster if the latest survey was made before this moment.
    pub survey_older_than: Option<Moment>,
    /// Poll `while_out`.
    pub health: Option<CommandJob>,
    /// Run the write probe.
    pub probe: Option<ProbeRate>,
    /// Whether to set `Signals::next_node_ready_at` to now.
    pub next_node_is_ready: bool,
    /// Poll Auto Scaling groups.
    pub groups: Option<GroupPoll>,
    /// Whether to read the leader's projections and subscriptions more often.
    pub fresh_workloads: bool,
    /// Read from the nodes' metrics whether the calls between them and their peers succeed.
    pub peer_calls: Option<PeerCallsPoll>,
}

/// The nodes whose metrics to poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCallsPoll {
    pub nodes: Vec<(NodeName, Address)>,
    pub every: Duration,
}

/// The Auto Scaling groups to poll.
#[derive(Clone, Debug)]
pub struct GroupPoll {
    pub groups: BTreeSet<String>,
    pub every: Duration,
    /// Whether to also find out if the members would pass the group's health checks.
    pub with_health: bool,
    /// The groups that may be suspended again without the event store.
    pub permits: BTreeMap<String, SuspensionPermit>,
}

/// How often the probe writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeRate {
    Normal,
    /// The update is parked, possibly for days.
    Reduced,
}

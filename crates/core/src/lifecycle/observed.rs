//! The inputs of a decision other than the stream: current observations, which are not stored.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::action::CallOutcome;
use crate::domain::auto_scaling::GroupAccess;
use crate::domain::ids::{Incarnation, InstanceId, InstanceType, NodeName, Revision, UpdateId};
use crate::domain::inspection::{Asked, Ec2Answer, Inspection, Unanswered};
use crate::domain::instance::{Instance, InstanceState, TypeInfo};
use crate::domain::quorum::Voters;
use crate::domain::time::Moment;
use crate::domain::verdict::MemberVerdict;
use crate::domain::watch::{ClusterWatch, Threshold};
use crate::event::{PlannedMember, Reason};

/// EC2's latest description of an instance.
#[derive(Clone, Debug)]
pub struct InstanceSeen {
    pub instance: Instance,
    pub at: Moment,
    /// Since when EC2 has continuously reported this state.
    pub state_since: Moment,
    /// The number of consecutive descriptions with this state.
    pub times: u32,
    /// Whether `pending` was seen since the last start call. A start that returns to `stopped` has failed.
    pub pending_seen: bool,
    /// Since when EC2 has continuously reported this value of the fencing tag, or its absence.
    pub fence_since: Moment,
    /// The number of consecutive descriptions with that value since the last call that wrote or removed the tag.
    pub fence_times: u32,
}

impl InstanceSeen {
    /// Starts tracking an instance from its first description.
    pub fn first(instance: Instance, at: Moment) -> Self {
        let pending_seen = instance.state == InstanceState::Pending;
        Self { instance, at, state_since: at, times: 1, pending_seen, fence_since: at, fence_times: 1 }
    }

    /// Whether two consecutive descriptions report the instance as terminated. A single one may be wrong.
    pub fn is_gone(&self) -> bool {
        self.times >= 2 && self.instance.state == InstanceState::Terminated
    }
}

/// The latest intent that this worker wrote. Its call may be made once, within the act window.
#[derive(Clone, Debug)]
pub struct CurrentIntent {
    pub revision: Revision,
    /// When the append was first sent.
    pub first_sent: Moment,
    /// When the event store acknowledged the append. An intent that was only read back may not have reached a quorum,
    /// so no call is made for it.
    pub acknowledged: Option<Moment>,
    /// When the call was made, and its outcome if known.
    pub called: Option<(Moment, Option<CallOutcome>)>,
}

/// The availability of the event store, as this worker observes it.
#[derive(Clone, Debug, Default)]
pub struct StoreSeen {
    /// Since when appends and reads have timed out or reported no leader. `None` while they succeed.
    pub away_since: Option<Moment>,
    /// Whether a responding node of the store reports a leader. `None` if none has been polled since the outage began.
    pub leader_reported: Option<bool>,
    /// The number of voters that those nodes report, or 0 if none has been polled.
    pub voters: u32,
    /// Always `false`: no history is read while the store has no leader.
    pub folded_from_majority: bool,
}

/// The input of the plan, collected from the configuration, the nodes and EC2 before the request is accepted.
#[derive(Clone, Debug)]
pub struct Survey {
    pub voters: Option<Voters>,
    /// The expected members, each with its instance.
    pub members: BTreeMap<NodeName, SurveyedMember>,
    /// EC2's description of each requested type. `None` if the type does not exist.
    pub types: BTreeMap<InstanceType, Option<TypeInfo>>,
    /// EC2's description of the instances' current types, except those in `types`. `None` if the type no longer exists.
    pub present_types: BTreeMap<InstanceType, Ec2Answer<Option<TypeInfo>>>,
    /// Further details of the instances from EC2.
    pub inspection: Inspection,
    /// The scavenge running on each node. `Err` if the node did not report it.
    pub scavenges: BTreeMap<NodeName, Asked<Option<String>>>,
    /// Each node's time out of service in previous updates of this cluster, latest first.
    pub past: Asked<Vec<PastChange>>,
    /// Descriptions of configured nodes that no member reports.
    pub absent: Vec<String>,
    /// Reasons to reject the update that were found during collection: instance mapping, permissions, names.
    pub reasons: Vec<Reason>,
    /// Descriptions of the data that is still missing. Empty when the survey is complete.
    pub missing: Vec<String>,
}

impl Survey {
    /// The type of each member that has an instance.
    pub fn node_types(&self) -> crate::domain::ids::NodeTypes {
        let with_instance = self.members.iter().filter(|(_, member)| member.instance.id.is_known());
        with_instance.map(|(node, member)| (node.clone(), member.instance.instance_type.clone())).collect()
    }

    /// Whether a reason makes further queries useless. EC2 and gossip also answer a user who cannot manage the nodes.
    pub fn is_abandoned(&self) -> bool {
        self.reasons.iter().any(|reason| reason.code != crate::domain::reason::NODE_USER_DENIED)
    }

    /// Whether repeating the survey could find more: a missing member or instance, or a response that EC2 temporarily
    /// failed to give.
    pub fn is_worth_another(&self) -> bool {
        let types = self.present_types.values().filter_map(|answer| answer.as_ref().err());
        !self.missing.is_empty() || self.inspection.unanswered().chain(types).any(Unanswered::may_pass)
    }

    /// Returns this survey, unless it is incomplete and the previous survey (`before`) was complete. A survey that
    /// found a reason to reject the request is always returned.
    pub fn or_before(self, before: Option<Survey>) -> Survey {
        match before {
            Some(before) if before.missing.is_empty() && !self.missing.is_empty() && self.reasons.is_empty() => before,
            Some(_) | None => self,
        }
    }
}

/// An expected member, as the survey found it.
#[derive(Clone, Debug)]
pub struct SurveyedMember {
    pub address: crate::domain::ids::Address,
    /// The IP addresses that `address` resolves to on this worker. Empty if it does not resolve.
    pub resolved: Vec<IpAddr>,
    pub instance: Instance,
    /// Whether this worker runs on the member's instance. `None` if that cannot be determined.
    pub is_own_machine: Option<bool>,
}

/// One node's downtime in a previous update.
#[derive(Clone, Debug, PartialEq)]
pub struct PastChange {
    pub node: NodeName,
    /// Seconds from the stop request until the node had caught up.
    pub out_of_service: f64,
}

/// Limits from the worker's own configuration.
#[derive(Clone, Debug)]
pub struct Policy {
    /// Patterns of the instance types that a request may use. Empty allows any type.
    pub allowed_types: Vec<String>,
    pub max_replication_delay: Duration,
    /// The timeout from `running` to the node's first response. After it, the instance is rebooted or the update parks.
    pub first_answer_timeout: Duration,
    /// Whether to write a fencing tag on the current node's instance, and to respect other updates' tags.
    pub fence: bool,
    /// Whether members of Auto Scaling groups may be updated in place.
    pub group_access: GroupAccess,
    /// The maximum number of instances of one type for which capacity may be reserved at once.
    pub max_reserved_places: u32,
}

/// The reason why the last describe call did not return all planned instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FleetTrouble {
    /// EC2's error, or the instances that it omitted.
    pub why: String,
    /// Since when describe calls have failed continuously.
    pub since: Moment,
}

/// All inputs of a decision other than the stream.
#[derive(Clone, Debug)]
pub struct Observed<'a> {
    /// This worker's incarnation.
    pub me: Incarnation,
    /// The update's id, which distinguishes its fencing tag from others.
    pub update: UpdateId,
    pub watch: &'a ClusterWatch,
    pub instances: &'a BTreeMap<InstanceId, InstanceSeen>,
    /// The error of the last describe call, if it failed.
    pub fleet_trouble: Option<&'a FleetTrouble>,
    pub intent: Option<&'a CurrentIntent>,
    /// When the last recovery start was made.
    pub recovery_start_called: Option<Moment>,
    /// The type that a superseding update requests for the current node. It is tried if there is no capacity for any
    /// other type.
    pub recovery_start_type: Option<&'a InstanceType>,
    pub store: &'a StoreSeen,
    /// Since when the event store has been failing to acknowledge this worker's appends within the act window. The time
    /// is reset by two consecutive timely heartbeats, or by a timely event of this update. `None` while appends
    /// succeed.
    pub appends_fail_since: Option<Moment>,
    /// The survey for the preflight checks, when they are due.
    pub survey: Option<&'a Survey>,
    pub policy: &'a Policy,
    /// The instance that this worker runs on, if it is known to belong to the cluster.
    pub own_instance: Option<&'a InstanceId>,
    /// When this worker first sent its `WorkerAssigned` event, if it took over from another worker.
    pub took_over_at: Option<Moment>,
    /// Whether the current node has recovered since its stop, which ends the permission for a recovery start.
    pub recovery_start_spent: bool,
    /// Always `false`: failed recovery starts are not counted.
    pub recovery_start_in_vain: bool,
    /// The wall clock, for dates, and for the age of stored events. A [`Moment`] has no meaning in another process.
    pub wall: jiff::Timestamp,
}

impl Observed<'_> {
    /// The verdict on a planned member, from the nodes' responses alone.
    pub(crate) fn verdict(&self, member: &PlannedMember, now: Moment) -> MemberVerdict {
        let max_delay = self.policy.max_replication_delay;
        self.watch.verdict(&member.node, &member.address, None, Threshold::Lasting, max_delay, now)
    }

    /// Whether the member's planned instance is terminated, or EC2 no longer knows it.
    pub(crate) fn is_gone(&self, member: &PlannedMember) -> bool {
        self.instances.get(&member.instance).is_some_and(InstanceSeen::is_gone)
            || self.watch.instance_forgotten_since(&member.node).is_some()
    }

    /// Whether the member has responded since its planned instance is gone, so that it must have another.
    pub(crate) fn is_replaced(&self, member: &PlannedMember, now: Moment) -> bool {
        let Some(gone_since) = self.gone_since(member) else { return false };
        let track = self.watch.node(&member.node);
        let has_responded = track.is_some_and(|track| track.view_requested_at.is_some_and(|at| at > gone_since));
        has_responded && !self.verdict(member, now).is_unresponsive()
    }

    /// Since when the member's planned instance has been terminated, or else unknown to EC2.
    fn gone_since(&self, member: &PlannedMember) -> Option<Moment> {
        match self.instances.get(&member.instance) {
            Some(seen) if seen.is_gone() => Some(seen.state_since),
            Some(_) | None => self.watch.instance_forgotten_since(&member.node),
        }
    }
}

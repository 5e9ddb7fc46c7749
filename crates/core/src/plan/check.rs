//! The definition of a preflight check, and its input.

use std::fmt;
use std::time::Duration;

use super::cluster::verdict;
use super::finding::Finding;
use super::resolved::{Disruption, ResolvedSpec};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::inspection::{Asked, Ec2Answer, Unanswered, Volume};
use crate::domain::instance::{Instance, TypeInfo};
use crate::domain::quorum::Voters;
use crate::domain::reason::Code;
use crate::domain::survey_details::NodeOptions;
use crate::domain::time::Moment;
use crate::domain::verdict::{MemberVerdict, Uncertainty};
use crate::event::operation::NodeChange;
use crate::event::{Operation, PlannedMember, Role, Severity, Spec, UpdateRequested};
use crate::lifecycle::limits::SURVEY_TIMEOUT;
use crate::lifecycle::observed::{Observed, Survey, SurveyedMember};

/// How long an unhealthy cluster is observed before a check fails. Roles settle within seconds of an election, and a
/// node that lags briefly soon catches up.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The category of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Theme {
    Request,
    /// The cluster and its nodes.
    Cluster,
    /// The mapping of nodes to instances.
    Mapping,
    Instance,
    Type,
    /// IAM permissions and quotas.
    Account,
    /// The expected duration, and other tools that may interfere.
    Outlook,
}

impl fmt::Display for Theme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Theme::Request => "Request",
            Theme::Cluster => "Cluster",
            Theme::Mapping => "Mapping",
            Theme::Instance => "Instances",
            Theme::Type => "Types",
            Theme::Account => "Account",
            Theme::Outlook => "Risks",
        })
    }
}

/// Findings, each with its node if it has one.
pub(super) type NodeFindings<'a> = Vec<(Option<&'a NodeName>, Finding)>;

/// How a check is evaluated.
#[derive(Clone, Copy)]
pub(super) enum Evaluation {
    /// Once for the whole cluster.
    Cluster(fn(&CheckInput<'_>) -> Finding),
    /// For each node that will be updated ([`CheckInput::updates`]).
    Node(fn(&CheckInput<'_>, &NodeInput<'_>) -> Finding),
    /// For each node that will be updated and may get another instance type.
    Changed(fn(&CheckInput<'_>, &NodeInput<'_>) -> Finding),
    /// For every member.
    Member(fn(&CheckInput<'_>, &NodeInput<'_>) -> Finding),
    /// Once, with findings that may be about nodes that are no members.
    Several(for<'a> fn(&'a CheckInput<'_>) -> NodeFindings<'a>),
    /// By the survey. The check passes unless the survey reported a reason with its code.
    Survey,
    /// Outside the catalogue's functions, for example in request validation. It is listed only if it fails.
    External,
}

/// The operations to which a check applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Applies {
    Always,
    /// Operations that restart the server process, with or without the machine.
    Restarts,
    /// Operations that restart the server process, and scavenges.
    RestartsOrScavenges,
    Scavenges,
    /// Operations that boot the machine.
    Boots,
    /// Operations that stop the instance, and commands that restart the machine from its operating system.
    ShutsDown,
    /// Operations that stop the instance.
    Stops,
    /// Operations that do not stop the instance.
    Tasks,
    /// Operations that reserve capacity.
    HeldCapacity,
}

impl Applies {
    pub fn to(self, spec: &ResolvedSpec) -> bool {
        let operation = spec.operation();
        let disruption = spec.disruption();
        match self {
            Self::Always => true,
            Self::Restarts => disruption >= Disruption::Process,
            Self::RestartsOrScavenges => Self::Restarts.to(spec) || Self::Scavenges.to(spec),
            Self::Scavenges => matches!(operation, Operation::Scavenge(_)),
            Self::Boots => disruption >= Disruption::Machine,
            Self::ShutsDown => Self::Boots.to(spec) && *operation != Operation::Reboot,
            Self::Stops => disruption == Disruption::Stop,
            Self::Tasks => disruption != Disruption::Stop,
            Self::HeldCapacity => spec.spec().hold_capacity,
        }
    }

    pub fn to_a_restart(self) -> bool {
        self.to(&Spec::new(Operation::Restart).into())
    }
}

/// A preflight check.
#[derive(Clone, Copy)]
pub struct Check {
    /// A stable code that names the failure.
    pub code: &'static str,
    /// The title shown when the check passes, because the code would suggest the opposite.
    pub holds: &'static str,
    pub theme: Theme,
    pub severity: Severity,
    /// Whether its refusal also holds if a worker plans the request later.
    pub lasting: bool,
    pub waivable: bool,
    /// Whether its failure is part of the plan's digest.
    pub digested: bool,
    /// Whether the check runs again before each node, where a failure blocks the update.
    pub again: bool,
    /// The requirement.
    pub wanted: &'static str,
    pub remedy: &'static str,
    pub(crate) id: Code,
    pub(super) find: Evaluation,
    pub(super) applies: Applies,
    pub(super) grouped: bool,
}

impl Check {
    /// Whether the text of a failure on a node names that node.
    pub fn failure_names_its_node(&self) -> bool {
        !self.grouped
    }

    /// Whether a pass has a finding of its own. Otherwise its text only repeats [`Check::holds`].
    pub fn pass_has_a_finding(&self) -> bool {
        !matches!(self.find, Evaluation::Survey)
    }

    /// Whether the check concerns only the nodes that are updated.
    pub(super) fn is_of_updated_nodes(&self) -> bool {
        matches!(self.find, Evaluation::Node(_) | Evaluation::Changed(_))
    }

    /// Restricts the check to some operations.
    pub(super) const fn only(self, applies: Applies) -> Self {
        Self { applies, ..self }
    }
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code)
    }
}

/// The data available to a check.
pub(super) struct CheckInput<'a> {
    pub spec: &'a ResolvedSpec,
    pub request: &'a UpdateRequested,
    pub survey: &'a Survey,
    pub observed: &'a Observed<'a>,
    pub now: Moment,
    /// When observation of the cluster started.
    pub since: Moment,
    pub voters: Option<Voters>,
    /// The members that have been observed.
    pub members: Vec<PlannedMember>,
    /// The selected nodes, in update order.
    pub order: Vec<NodeName>,
}

impl CheckInput<'_> {
    pub fn planned(&self, node: &NodeName) -> Option<&PlannedMember> {
        self.members.iter().find(|m| &m.node == node)
    }

    /// A node's options, if they were queried.
    pub fn options(&self, node: &NodeName) -> Option<&Asked<NodeOptions>> {
        self.observed.watch.survey_details().options.get(node)
    }

    /// Whether any node will be updated.
    pub fn updates_a_node(&self) -> bool {
        self.survey.members.iter().any(|(node, member)| self.updates(node, &member.instance))
    }

    /// Whether this node will be updated.
    pub fn updates(&self, node: &NodeName, instance: &Instance) -> bool {
        self.spec.operation().updates(self.request, node, instance)
    }

    /// Whether the update is planned to change the member's type.
    pub fn is_resized(&self, member: &PlannedMember) -> bool {
        self.order.contains(&member.node) && member.new_type != member.old_type
    }

    /// Whether the request is the rollback of a finished resize.
    pub fn is_rollback(&self) -> bool {
        self.spec.spec().rollback_of.is_some()
    }

    /// Whether the node's own gossip entry is recent.
    pub fn responds(&self, node: &NodeName) -> bool {
        self.observed.watch.node(node).is_some_and(|track| track.own(self.now).is_some())
    }

    /// The change for a node's instance, whose type before the change is `old_type`.
    pub fn change(&self, node: &NodeName, instance: &Instance, old_type: &InstanceType) -> NodeChange {
        self.spec.operation().change(self.request, node, instance, old_type)
    }

    pub fn voting(&self) -> impl Iterator<Item = &PlannedMember> {
        self.members.iter().filter(|m| m.role != Role::ReadOnlyReplica)
    }

    pub fn verdict(&self, node: &NodeName) -> MemberVerdict {
        verdict(self.survey, self.observed, node, self.now)
    }

    /// Whether an unhealthy cluster still has time to recover before checks fail. Stopped instances do not recover.
    pub fn in_grace_period(&self) -> bool {
        if self.stopped_voters_prevent_a_quorum() {
            return false;
        }

        // It takes longer than the grace period to tell an unreachable member from one that is down.
        let is_undecided = |node| self.verdict(node) == MemberVerdict::Unknown(Uncertainty::StillListed);
        self.now.since(self.since) <= GRACE_PERIOD || self.survey.members.keys().any(is_undecided)
    }

    fn stopped_voters_prevent_a_quorum(&self) -> bool {
        let Some(voters) = self.voters else { return false };
        let is_stopped = |voter: &PlannedMember| {
            voter.instance_state.is_some_and(|state| state.is_off()) && self.verdict(&voter.node).is_down()
        };
        let stopped = self.voting().filter(|voter| is_stopped(voter)).count();
        stopped > 0 && !voters.is_majority((voters.0 as usize).saturating_sub(stopped))
    }

    /// Returns a pending finding during the grace period, and `finding(found)` afterwards.
    pub fn pending_during_grace_period(&self, found: String, finding: fn(String) -> Finding) -> Finding {
        if self.in_grace_period() { Finding::pending(found) } else { finding(found) }
    }

    /// Whether the error is transient, and the survey has time to repeat the query.
    pub fn may_be_answered(&self, error: &Unanswered) -> bool {
        error.may_pass() && self.now.since(self.since) <= SURVEY_TIMEOUT
    }

    /// The finding for a failed EC2 query.
    pub fn unanswered(&self, error: &Unanswered) -> Finding {
        if self.may_be_answered(error) {
            Finding::pending(error.why.clone())
        } else {
            Finding::unknown(error.why.clone())
        }
    }

    /// Evaluates an EC2 response. `subject` names what was queried and includes the verb, as in `i-0abc was`.
    pub fn with_response<T>(
        &self,
        answer: Option<&Ec2Answer<T>>,
        subject: &str,
        judge: impl FnOnce(&T) -> Finding,
    ) -> Finding {
        match answer {
            None => Finding::unknown(format!("{subject} not queried")),
            Some(Err(error)) => self.unanswered(error),
            Some(Ok(response)) => judge(response),
        }
    }

    /// Evaluates the volumes attached to a node's instance.
    pub fn volumes_of(&self, node: &NodeInput<'_>, judge: impl FnOnce(&[&Volume]) -> Finding) -> Finding {
        self.with_response(self.survey.inspection.volumes.as_ref(), "the volumes were", |all| {
            judge(&all.iter().filter(|v| v.instance == node.instance.id).collect::<Vec<_>>())
        })
    }

    /// EC2's response about the instance's current type.
    pub fn current_type_response(&self, instance: &Instance) -> TypeResponse<'_> {
        let description = match self.survey.present_types.get(&instance.instance_type) {
            Some(Ok(description)) => description,
            Some(Err(error)) => return TypeResponse::Failed(error),
            // `present_types` omits a type that is also requested.
            None => match self.survey.types.get(&instance.instance_type) {
                Some(description) => description,
                None => return TypeResponse::NotQueried,
            },
        };

        match description {
            Some(description) => TypeResponse::Described(description),
            None => TypeResponse::NoLongerOffered,
        }
    }

    /// The description of a target or fallback type, if EC2 knows it.
    pub fn requested_type(&self, instance_type: &InstanceType) -> Option<&TypeInfo> {
        self.survey.types.get(instance_type)?.as_ref()
    }

    /// The description of the instance's current type, if it is known.
    pub fn current_type(&self, instance: &Instance) -> Option<&TypeInfo> {
        match self.current_type_response(instance) {
            TypeResponse::Described(description) => Some(description),
            TypeResponse::NotQueried | TypeResponse::Failed(_) | TypeResponse::NoLongerOffered => None,
        }
    }
}

/// What the survey has learned about an instance type.
pub(super) enum TypeResponse<'a> {
    NotQueried,
    Failed(&'a Unanswered),
    NoLongerOffered,
    Described(&'a TypeInfo),
}

/// One member, as the input of a per-node check.
pub(super) struct NodeInput<'a> {
    pub name: &'a NodeName,
    pub member: &'a SurveyedMember,
    pub instance: &'a Instance,
    pub to_be_done: bool,
    /// The target and fallback types, without the current type.
    pub new_types: Vec<InstanceType>,
}

/// Formats as `i-0abc of esdb-1`. This text is hashed into the plan digest.
impl fmt::Display for NodeInput<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.instance.id, self.name)
    }
}

impl NodeInput<'_> {
    /// Evaluates each of `new_types` that EC2 knows, and returns the worst finding.
    pub fn each_type(&self, input: &CheckInput<'_>, judge: impl Fn(&TypeInfo) -> Finding) -> Finding {
        let known = self.new_types.iter().filter_map(|t| input.requested_type(t));
        Finding::worst(known.map(judge))
    }
}

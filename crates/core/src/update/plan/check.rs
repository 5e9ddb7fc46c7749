//! What a check is: data, and a function that looks.

use std::fmt;
use std::time::Duration;

use super::resolved::{Disruption, ResolvedSpec};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::inspection::{Ec2Answer, Unanswered, Volume};
use crate::domain::instance::{Instance, InstanceState, TypeInfo};
use crate::domain::quorum::Voters;
use crate::domain::time::Moment;
use crate::update::event::{PlannedMember, Role, Severity, UpdateRequested};
use crate::update::limits::SURVEY_TIMEOUT;
use crate::update::observed::{Observed, Survey, SurveyedMember};
use crate::update::spec::{Operation, Spec};

/// A cluster that is not healthy is looked at for this long before that is taken for its state: roles settle within seconds of an
/// election, and a node that fell behind for a moment is level again soon.
const HEALTHY_WITHIN: Duration = Duration::from_secs(30);

/// What a check is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Theme {
    Request,
    /// The nodes, as a whole.
    Cluster,
    /// Which instance belongs to which node.
    Mapping,
    Instance,
    Type,
    /// Rights and quotas.
    Account,
    /// How long, and what else may come in between.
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
            Theme::Outlook => "Outlook",
        })
    }
}

/// What came of looking.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckVerdict {
    /// Not to be asked here.
    NotApplicable,
    /// As wanted.
    Passed(String),
    /// It could not be told.
    Unknown(String),
    /// Not as wanted, but here that refuses nothing.
    Warned(String),
    /// Not as wanted.
    Failed(String),
    /// Not seen yet: worth another look.
    Pending(String),
}

impl CheckVerdict {
    /// Failed if so, else passed.
    pub(super) fn failed_if(bad: bool, found: impl Into<String>) -> Self {
        if bad { CheckVerdict::Failed(found.into()) } else { CheckVerdict::Passed(found.into()) }
    }

    /// Failed for what was found, if anything was.
    pub(super) fn unless(found: Option<String>, passed: &str) -> Self {
        found.map_or_else(|| CheckVerdict::Passed(passed.to_owned()), CheckVerdict::Failed)
    }

    /// The worst of several; what is said alike is said once.
    pub(super) fn worst(all: impl IntoIterator<Item = CheckVerdict>) -> CheckVerdict {
        all.into_iter().max().unwrap_or(CheckVerdict::NotApplicable)
    }
}

/// It could not be told, since EC2 leaves it out.
pub(super) fn untold(what: String) -> CheckVerdict {
    CheckVerdict::Unknown(format!("EC2 does not say {what}"))
}

/// Who looks.
#[derive(Clone, Copy)]
pub(super) enum Find {
    /// At the cluster as a whole.
    Cluster(fn(&CheckInput<'_>) -> CheckVerdict),
    /// At each node that something will be done to ([`to_be_done`]).
    Node(fn(&CheckInput<'_>, &OneNode<'_>) -> CheckVerdict),
    /// At each of those that may get another type.
    Changed(fn(&CheckInput<'_>, &OneNode<'_>) -> CheckVerdict),
    /// At every member.
    Member(fn(&CheckInput<'_>, &OneNode<'_>) -> CheckVerdict),
    /// The survey, which found a reason or else that it holds.
    Survey,
    /// Whoever handles the request: where a plan is made, it has passed, and need not be mentioned.
    Elsewhere,
}

/// The operations to which a check applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Applies {
    Always,
    /// Those that restart the server process, alone or with the machine.
    Restarts,
    /// Those that restart the process, and a scavenge.
    RestartsOrScavenges,
    /// Those after which the machine boots.
    Boots,
    /// Those that stop the instance, and a command that restarts the machine from inside.
    ShutsDown,
    /// Those that stop the instance.
    Stops,
    /// Those that do not stop the instance.
    Tasks,
    /// Those that reserve capacity.
    HeldCapacity,
}

impl Applies {
    pub fn to(self, spec: &ResolvedSpec) -> bool {
        let (operation, disruption) = (spec.operation(), spec.disruption());
        match self {
            Self::Always => true,
            Self::Restarts => disruption >= Disruption::Process,
            Self::RestartsOrScavenges => Self::Restarts.to(spec) || matches!(operation, Operation::Scavenge(_)),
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

/// A check, as data.
#[derive(Clone, Copy)]
pub struct Check {
    /// Stable code; it names what is wrong if it fails.
    pub code: &'static str,
    /// What is so if it passes, for people: its code would say the opposite.
    pub holds: &'static str,
    pub theme: Theme,
    pub severity: Severity,
    pub waivable: bool,
    /// Whether its failure is part of the plan's digest.
    pub digested: bool,
    /// Whether it is made again before each node, and holds the update there.
    pub again: bool,
    pub wanted: &'static str,
    pub remedy: &'static str,
    pub(super) find: Find,
    pub(super) applies: Applies,
}

impl Check {
    /// The same check, for some operations only.
    pub(super) const fn only(self, applies: Applies) -> Self {
        Self { applies, ..self }
    }
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code)
    }
}

/// Everything a check may look at.
pub(super) struct CheckInput<'a> {
    pub spec: &'a ResolvedSpec,
    pub request: &'a UpdateRequested,
    pub survey: &'a Survey,
    pub observed: &'a Observed<'a>,
    pub now: Moment,
    /// Since when the cluster has been looked at.
    pub since: Moment,
    pub voters: Option<Voters>,
    /// The members that have been seen.
    pub members: Vec<PlannedMember>,
    /// Those to be done, in order.
    pub order: Vec<NodeName>,
}

impl CheckInput<'_> {
    pub fn planned(&self, node: &NodeName) -> Option<&PlannedMember> {
        self.members.iter().find(|m| &m.node == node)
    }

    /// The members that vote.
    pub fn voting(&self) -> impl Iterator<Item = &PlannedMember> {
        self.members.iter().filter(|m| m.role != Role::ReadOnlyReplica)
    }

    /// Whether a cluster that is not healthy is worth another look.
    pub fn is_patient(&self) -> bool {
        self.now.since(self.since) <= HEALTHY_WITHIN
    }

    /// What is not healthy yet: worth another look for a while, and then what the check makes of it.
    pub fn unless_patient(&self, found: String, verdict: fn(String) -> CheckVerdict) -> CheckVerdict {
        if self.is_patient() { CheckVerdict::Pending(found) } else { verdict(found) }
    }

    /// What EC2 left unanswered: worth asking again for as long as a survey may take, and then unknown.
    pub fn unanswered(&self, error: &Unanswered) -> CheckVerdict {
        if error.may_pass() && self.now.since(self.since) <= SURVEY_TIMEOUT {
            CheckVerdict::Pending(error.why.clone())
        } else {
            CheckVerdict::Unknown(error.why.clone())
        }
    }

    /// Judges an answer of EC2. `who` was asked about, or was not: `i-0abc was`.
    pub fn answered<T>(
        &self,
        answer: Option<&Ec2Answer<T>>,
        who: &str,
        judge: impl FnOnce(&T) -> CheckVerdict,
    ) -> CheckVerdict {
        match answer {
            None => CheckVerdict::Unknown(format!("{who} not asked about")),
            Some(Err(error)) => self.unanswered(error),
            Some(Ok(said)) => judge(said),
        }
    }

    /// Judges the volumes of a node.
    pub fn volumes_of(&self, node: &OneNode<'_>, judge: impl FnOnce(&[&Volume]) -> CheckVerdict) -> CheckVerdict {
        self.answered(self.survey.inspection.volumes.as_ref(), &format!("the volumes of {} were", node.name), |all| {
            judge(&all.iter().filter(|v| v.instance == node.instance.id).collect::<Vec<_>>())
        })
    }

    /// What EC2 offers under the name of the type that an instance has (`None`: no such type any more), if it was asked.
    pub fn offered_as_present(&self, instance: &Instance) -> Option<Result<Option<&TypeInfo>, &Unanswered>> {
        let wanted = || self.survey.types.get(&instance.instance_type).map(|t| Ok(t.as_ref()));
        let present = self.survey.present_types.get(&instance.instance_type);
        present.map(|answer| answer.as_ref().map(Option::as_ref)).or_else(wanted)
    }

    /// What EC2 says of the type that an instance has.
    pub fn present_type(&self, instance: &Instance) -> Option<&TypeInfo> {
        self.offered_as_present(instance)?.ok().flatten()
    }
}

pub(super) fn chosen(request: &UpdateRequested, node: &NodeName) -> bool {
    request.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
}

/// Whether anything will be done to a node: it is among those asked for, and does not run as it shall already.
pub fn to_be_done(request: &UpdateRequested, node: &NodeName, instance: &Instance) -> bool {
    let change = request.strategy.change(request, node, instance, &instance.instance_type);
    let runs = instance.state == InstanceState::Running;
    chosen(request, node) && !(change.already.is_some() && runs)
}

/// One member, and what will be done to it.
pub(super) struct OneNode<'a> {
    pub name: &'a NodeName,
    pub member: &'a SurveyedMember,
    pub instance: &'a Instance,
    pub to_be_done: bool,
    /// Types it may be started with that it does not have.
    pub new_types: Vec<InstanceType>,
}

/// Its instance, and whose that is.
impl fmt::Display for OneNode<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.instance.id, self.name)
    }
}

impl OneNode<'_> {
    /// Judges each type it may be started with that EC2 knows, beside the one it has.
    pub fn each_type(&self, scene: &CheckInput<'_>, judge: impl Fn(&TypeInfo) -> CheckVerdict) -> CheckVerdict {
        let known = self.new_types.iter().filter_map(|t| scene.survey.types.get(t).and_then(Option::as_ref));
        CheckVerdict::worst(known.map(judge))
    }
}

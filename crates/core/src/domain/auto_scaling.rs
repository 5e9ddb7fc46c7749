//! EC2 Auto Scaling groups. A group terminates a member that stops or fails its health checks, unless the processes
//! that do so are suspended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::ec2::{self, CallClass};
use super::ids::{InstanceId, InstanceType};
use super::inspection::{Ec2Answer, Unanswered};
use super::instance::InstanceState;
use super::words::shell_word;

/// The processes that must be suspended while a node is down. Suspending only one is not enough. If `HealthCheck` runs,
/// it marks the member as unhealthy, and the member is replaced once the group is resumed. If `ReplaceUnhealthy` runs,
/// it still replaces a member that was marked as unhealthy through the API.
pub const REQUIRED_PROCESSES: [&str; 2] = ["HealthCheck", "ReplaceUnhealthy"];

/// The processes that a worker suspends: the required ones, and those that could replace a healthy member meanwhile.
/// `Terminate` covers scale-in and the maximum instance lifetime.
pub const REPLACING_PROCESSES: [&str; 5] =
    ["AZRebalance", "HealthCheck", "InstanceRefresh", "ReplaceUnhealthy", "Terminate"];

/// Whether a group with these suspended processes leaves a member alone while it is down.
pub fn protects_members(suspended: &BTreeSet<String>) -> bool {
    REQUIRED_PROCESSES.iter().all(|process| suspended.contains(*process))
}

/// The AWS CLI command that suspends or resumes processes. `verb` is `suspend` or `resume`.
pub(crate) fn processes_command(
    verb: &str,
    group: &str,
    processes: impl IntoIterator<Item = impl AsRef<str>>,
) -> String {
    let names: Vec<String> = processes.into_iter().map(|process| shell_word(process.as_ref())).collect();
    let names = names.join(" ");
    let group = shell_word(group);
    format!("aws autoscaling {verb}-processes --auto-scaling-group-name {group} --scaling-processes {names}")
}

/// What a cluster's configuration allows for members of Auto Scaling groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupAccess {
    /// The plan refuses members of a group, unless the check is waived.
    #[default]
    Refuse,
    /// Members are updated while the group's owner keeps its processes suspended. The worker never changes the group.
    ReadOnly,
    /// Members are updated, and the worker suspends and resumes the group's processes.
    Suspend,
}

/// Names of scaling processes. The list is never empty, because AWS applies a call without names to all processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessNames(Vec<String>);

impl ProcessNames {
    /// Returns `None` if there are no names.
    pub fn new(names: impl IntoIterator<Item = impl Into<String>>) -> Option<Self> {
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        (!names.is_empty()).then_some(Self(names))
    }

    /// The names, as AWS spells them.
    pub fn as_slice(&self) -> &[String] {
        &self.0
    }
}

impl fmt::Display for ProcessNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}

/// A group, as `DescribeAutoScalingGroups` reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    pub name: String,
    /// The names of the suspended processes.
    pub suspended: BTreeSet<String>,
    pub members: Vec<GroupMember>,
    /// `HealthCheckType`, split at its commas: `EC2`, `EBS`, `ELB` or `VPC_LATTICE`. The EC2 checks always apply.
    pub health_checks: BTreeSet<String>,
    /// The attached target groups and Classic Load Balancers.
    pub load_balancers: Vec<LoadBalancer>,
    /// `MaxInstanceLifetime`, unless it is absent or zero.
    pub max_lifetime: Option<Duration>,
    pub launch: Option<LaunchSource>,
}

impl Group {
    /// The members whose health the group checks. The group ignores members that are in standby or are leaving.
    pub fn checked_members(&self) -> impl Iterator<Item = &GroupMember> {
        let is_ignored = |state: &str| ["Standby", "Terminat", "Detach"].iter().any(|prefix| state.starts_with(prefix));
        self.members.iter().filter(move |member| !is_ignored(&member.lifecycle))
    }

    /// Why the group may take a member away although it serves, as the predicate of a sentence. An unrecognized lifecycle
    /// state counts.
    pub(crate) fn departure(&self, id: &InstanceId) -> Option<String> {
        let member = self.members.iter().find(|member| member.instance == *id)?;
        let name = &self.name;
        match member.lifecycle.as_str() {
            "Standby" => None,
            "InService" => {
                if member.is_healthy || self.suspended.contains("ReplaceUnhealthy") {
                    return None;
                }
                Some(format!("is marked unhealthy in Auto Scaling group {name}, which will replace it"))
            }
            state => Some(format!("is {state} in Auto Scaling group {name}")),
        }
    }

    /// The load balancers whose health checks the group uses.
    pub fn checking_load_balancers(&self) -> &[LoadBalancer] {
        if self.health_checks.contains("ELB") { &self.load_balancers } else { &[] }
    }

    /// The reasons why members would be replaced if the group ran its health checks now. A result that is missing or
    /// still undecided counts as a reason.
    pub fn health_problems(&self, status: &StatusByInstance, targets: &[(&LoadBalancer, TargetStates)]) -> Vec<String> {
        self.problems_by_member(status, targets).into_iter().map(|problem| problem.text).collect()
    }

    /// Like [`Self::health_problems`], with the member that has each problem.
    pub fn problems_by_member(
        &self,
        status: &StatusByInstance,
        targets: &[(&LoadBalancer, TargetStates)],
    ) -> Vec<HealthProblem> {
        let mut problems = Vec::new();
        for kind in &self.health_checks {
            if !["EC2", "EBS", "ELB"].contains(&kind.as_str()) {
                problems.push(HealthProblem::of_the_group(format!("the worker cannot evaluate {kind} health checks")));
            }
        }

        for member in self.checked_members() {
            if let Some(text) = self.member_problem(member, status, targets) {
                problems.push(HealthProblem { member: Some(member.instance.clone()), text });
            }
        }
        problems
    }

    /// The first reason why the group would replace this member.
    fn member_problem(
        &self,
        member: &GroupMember,
        status: &StatusByInstance,
        targets: &[(&LoadBalancer, TargetStates)],
    ) -> Option<String> {
        if let Some(mark) = member.unhealthy_mark() {
            return Some(mark);
        }
        let id = &member.instance;
        if let Some(problem) = self.status_problem(id, status.get(id)) {
            return Some(problem);
        }
        targets.iter().find_map(|(balancer, states)| target_problem(id, balancer, states))
    }

    fn status_problem(&self, id: &InstanceId, checks: Option<&StatusChecks>) -> Option<String> {
        let Some(checks) = checks else { return Some(format!("EC2 reports no status for {id}")) };
        if checks.state != InstanceState::Running {
            return Some(format!("{id} is {}", checks.state));
        }

        let mut results = vec![("system", &checks.system), ("instance", &checks.instance)];
        if self.health_checks.contains("EBS")
            && let Some(ebs) = &checks.ebs
            && ebs != "not-applicable"
        {
            results.push(("EBS", ebs));
        }
        // A group uses the application status check without any setting of its own.
        if let Some(application) = &checks.application
            && application != "not-applicable"
        {
            results.push(("application", application));
        }

        let (check, result) = results.into_iter().find(|(_, result)| *result != "ok")?;
        Some(format!("the {check} status check of {id} is {result}"))
    }
}

/// A reason not to resume a group.
#[derive(Clone, Debug)]
pub struct HealthProblem {
    /// The member that would be replaced. `None` if it could be any.
    pub member: Option<InstanceId>,
    pub text: String,
}

impl HealthProblem {
    pub fn of_the_group(text: String) -> Self {
        Self { member: None, text }
    }
}

/// The reason for the state `unused` if no load balancer uses the target group, or the target's zone. Such a target is
/// not checked, so it cannot fail. [`TargetStates`] has this instead of `unused`, which a stopped instance has too.
pub const TARGET_NOT_IN_USE: &str = "Target.NotInUse";

fn target_problem(id: &InstanceId, balancer: &LoadBalancer, states: &TargetStates) -> Option<String> {
    let instance_states: Vec<&str> =
        states.iter().filter(|(target, _)| target == id).map(|(_, state)| state.as_str()).collect();
    if instance_states.is_empty() {
        return Some(format!("{id} is not registered with {balancer}"));
    }

    let state = instance_states.iter().find(|state| !["healthy", "InService", TARGET_NOT_IN_USE].contains(state))?;
    Some(format!("{id} is {state} in {balancer}"))
}

/// An instance in a group's list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    pub instance: InstanceId,
    /// `LifecycleState`, such as `InService`, `Standby` or `Terminating:Wait`.
    pub lifecycle: String,
    /// Whether `HealthStatus` is `Healthy`. An unhealthy member is replaced as soon as the group may do so.
    pub is_healthy: bool,
}

impl GroupMember {
    /// Describes the member's unhealthy mark, if it has one, and how to clear it.
    pub(crate) fn unhealthy_mark(&self) -> Option<String> {
        if self.is_healthy {
            return None;
        }
        let id = &self.instance;
        let clear = format!("aws autoscaling set-instance-health --instance-id {id} --health-status Healthy");
        Some(format!("{id} is marked unhealthy (if it is healthy: `{clear}`)"))
    }

    /// Creates a member from the fields of AWS's response.
    pub fn new(instance: InstanceId, lifecycle: impl Into<String>, is_healthy: bool) -> Self {
        Self { instance, lifecycle: lifecycle.into(), is_healthy }
    }
}

/// A source of load balancer health checks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoadBalancer {
    /// A target group, by its ARN.
    TargetGroup(String),
    /// A Classic Load Balancer, by its name.
    Classic(String),
}

impl fmt::Display for LoadBalancer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The ARN ends with `targetgroup/NAME/ID`.
            Self::TargetGroup(arn) => write!(f, "target group {}", arn.split('/').nth(1).unwrap_or(arn)),
            Self::Classic(name) => write!(f, "load balancer {name}"),
        }
    }
}

/// The state of each instance that is registered with a load balancer: `healthy`, `initial`, `unhealthy` and so on for
/// a target group, and `InService`, `OutOfService` or `Unknown` for a Classic Load Balancer. An instance appears once
/// for each port on which it is registered.
pub type TargetStates = Vec<(InstanceId, String)>;

/// The source of the instance type of a group's new members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LaunchSource {
    /// A version of a launch template: a number, `$Latest` or `$Default`.
    Template { id: String, version: String },
    /// A launch configuration, by its name.
    Configuration(String),
    /// The types in the overrides of a mixed instances policy, which take precedence over its template.
    Overrides(Vec<InstanceType>),
}

impl fmt::Display for LaunchSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Template { id, version } => write!(f, "launch template {id} (version {version})"),
            Self::Configuration(name) => write!(f, "launch configuration {name}"),
            Self::Overrides(_) => f.write_str("mixed instances policy"),
        }
    }
}

/// An instance refresh, as `DescribeInstanceRefreshes` reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceRefresh {
    pub id: String,
    /// `Pending`, `InProgress`, `Successful` and so on.
    pub status: String,
}

impl InstanceRefresh {
    /// Creates a refresh from the fields of AWS's response.
    pub fn new(id: impl Into<String>, status: impl Into<String>) -> Self {
        Self { id: id.into(), status: status.into() }
    }

    /// Whether the refresh may still replace members. An unrecognized status counts as active.
    pub fn is_active(&self) -> bool {
        !["Successful", "Failed", "Cancelled", "RollbackSuccessful", "RollbackFailed"].contains(&self.status.as_str())
    }
}

/// A scheduled scaling action, as `DescribeScheduledActions` reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledAction {
    pub name: String,
    /// `StartTime`: when the action runs next.
    pub next_run: Option<jiff::Timestamp>,
}

impl ScheduledAction {
    /// Creates an action from the fields of AWS's response.
    pub fn new(name: impl Into<String>, next_run: Option<jiff::Timestamp>) -> Self {
        Self { name: name.into(), next_run }
    }
}

/// An instance's state and status checks, as `DescribeInstanceStatus` reports them. Each check is `ok`, `impaired`,
/// `initializing`, `insufficient-data` or `not-applicable`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusChecks {
    pub state: InstanceState,
    /// `InstanceStatus`.
    pub instance: String,
    /// `SystemStatus`.
    pub system: String,
    /// `AttachedEbsStatus`, which only Nitro instances report.
    pub ebs: Option<String>,
    /// `ApplicationStatus`, if the instance has such a check.
    pub application: Option<String>,
}

/// The status checks of several instances.
pub type StatusByInstance = BTreeMap<InstanceId, StatusChecks>;

/// An EBS volume, with the settings of its attachment to an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttachedVolume {
    pub id: String,
    pub instance: InstanceId,
    pub size_gib: u64,
    /// Whether the volume is attached as the instance's `RootDeviceName`.
    pub is_root: bool,
    pub delete_on_termination: bool,
}

/// The responses on which the preflight checks of one group are based. `None` means that the query was not made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupInspection {
    pub group: Option<Ec2Answer<Group>>,
    pub refreshes: Option<Ec2Answer<Vec<InstanceRefresh>>>,
    pub scheduled: Option<Ec2Answer<Vec<ScheduledAction>>>,
    /// The types that the group launches, in order of preference.
    pub launch_types: Option<Ec2Answer<Vec<InstanceType>>>,
    /// The volumes of the cluster's instances in this group.
    pub volumes: Option<Ec2Answer<Vec<AttachedVolume>>>,
    /// The result of [`Group::health_problems`].
    pub health: Option<Ec2Answer<Vec<String>>>,
}

impl GroupInspection {
    /// Whether a query failed with a transient error, so that repeating the inspection could find more.
    pub fn is_worth_another(&self) -> bool {
        fn may_pass<T>(response: &Option<Ec2Answer<T>>) -> bool {
            response.as_ref().is_some_and(|response| response.as_ref().is_err_and(Unanswered::may_pass))
        }
        let Self { group, refreshes, scheduled, launch_types, volumes, health } = self;
        may_pass(group)
            || may_pass(refreshes)
            || may_pass(scheduled)
            || may_pass(launch_types)
            || may_pass(volumes)
            || may_pass(health)
    }
}

/// The inspections of a cluster's groups, by name.
pub type GroupSurvey = BTreeMap<String, GroupInspection>;

/// Classifies an error code of Auto Scaling or Elastic Load Balancing, whose codes differ from EC2's.
pub fn classify(code: &str) -> CallClass {
    match code {
        "AccessDenied" | "AccessDeniedException" => CallClass::Denied,
        "ExpiredToken" | "InvalidClientTokenId" | "SignatureDoesNotMatch" => CallClass::Unauthenticated,
        "Throttling" | "ThrottlingException" => CallClass::Retry,
        "ResourceInUse" => CallClass::Wait,
        "ResourceContention" | "InternalFailure" => CallClass::Unknown,
        _ => ec2::classify(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_passes_only_if_every_check_that_the_group_uses_is_known_to_pass() {
        type Change = fn(&mut Group, &mut StatusChecks, &mut TargetStates);
        let rows: [(Change, &str); 14] = [
            (|_, _, _| {}, ""),
            (|_, status, _| status.state = InstanceState::Stopped, "i-1 is stopped"),
            (|_, status, _| status.system = "initializing".into(), "the system status check of i-1 is initializing"),
            (|_, status, _| status.instance = "impaired".into(), "the instance status check of i-1 is impaired"),
            (|_, status, _| status.application = Some("not-applicable".into()), ""),
            (|_, status, _| status.application = Some("initializing".into()), "the application status check of i-1"),
            (|group, _, _| _ = group.health_checks.insert("EBS".into()), "the EBS status check of i-1 is impaired"),
            (|group, _, _| _ = group.health_checks.insert("VPC_LATTICE".into()), "the worker cannot evaluate"),
            (|group, _, _| group.members[0].is_healthy = false, "i-1 is marked unhealthy"),
            (|group, _, _| group.members.push(GroupMember::new("i-2".into(), "InService", true)), "EC2 reports no"),
            (|group, _, _| group.members.push(GroupMember::new("i-2".into(), "Standby", false)), ""),
            (|_, _, targets| targets[0].1 = "unused".into(), "i-1 is unused in"),
            (|_, _, targets| targets.clear(), "i-1 is not registered with load balancer db"),
            (|_, _, targets| targets.push(("i-1".into(), "initial".into())), "i-1 is initial in load balancer db"),
        ];
        for (change, expected) in rows {
            let mut group =
                Group { members: vec![GroupMember::new("i-1".into(), "InService", true)], ..Group::default() };
            let (instance, system, ebs) = ("ok".into(), "ok".into(), Some("impaired".into()));
            let mut status = StatusChecks { state: InstanceState::Running, instance, system, ebs, application: None };
            let mut targets = vec![("i-1".into(), "InService".into())];
            change(&mut group, &mut status, &mut targets);
            let balancer = LoadBalancer::Classic("db".into());
            let found = group.health_problems(&[("i-1".into(), status)].into(), &[(&balancer, targets)]).concat();
            assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{expected}: {found}");
        }
    }

    #[test]
    fn a_group_name_stays_one_word_in_a_command() {
        let command = processes_command("resume", "a's; b", ["Terminate"]);
        assert!(command.ends_with(r"-name 'a'\''s; b' --scaling-processes Terminate"), "{command}");
        let command = processes_command("resume", "a`b", ["Terminate"]);
        assert!(command.contains(r#"-name 'a'"$(printf '\140')"'b' "#), "{command}");
    }
}

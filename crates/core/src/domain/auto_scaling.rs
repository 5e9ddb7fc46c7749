//! EC2 Auto Scaling groups. A group terminates a member that stops or fails its health checks, unless the processes
//! that do so are suspended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::ec2::{self, CallClass};
use super::ids::{InstanceId, InstanceType};
use super::instance::InstanceState;

/// The processes that must be suspended while a node is down. Suspending only one is not enough. If `HealthCheck` runs,
/// it marks the member as unhealthy, and the member is replaced once the group is resumed. If `ReplaceUnhealthy` runs,
/// it still replaces a member that was marked as unhealthy through the API.
pub const REQUIRED_PROCESSES: [&str; 2] = ["HealthCheck", "ReplaceUnhealthy"];

/// The processes that a worker suspends: the required ones, and those that could replace a healthy member meanwhile.
/// `Terminate` covers scale-in and the maximum instance lifetime.
pub const REPLACING_PROCESSES: [&str; 5] =
    ["AZRebalance", "HealthCheck", "InstanceRefresh", "ReplaceUnhealthy", "Terminate"];

/// What a cluster's configuration allows for members of Auto Scaling groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
#[non_exhaustive]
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

/// An instance in a group's list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMember {
    pub instance: InstanceId,
    /// `LifecycleState`, such as `InService`, `Standby` or `Terminating:Wait`.
    pub lifecycle: String,
    /// Whether `HealthStatus` is `Healthy`. An unhealthy member is replaced as soon as the group may do so.
    pub is_healthy: bool,
}

impl GroupMember {
    /// Creates a member from the fields of AWS's response.
    pub fn new(instance: InstanceId, lifecycle: impl Into<String>, is_healthy: bool) -> Self {
        Self { instance, lifecycle: lifecycle.into(), is_healthy }
    }
}

/// A source of load balancer health checks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
pub struct StatusChecks {
    pub state: InstanceState,
    /// `InstanceStatus`.
    pub instance: String,
    /// `SystemStatus`.
    pub system: String,
    /// `AttachedEbsStatus`, which only Nitro instances report.
    pub ebs: Option<String>,
}

/// The status checks of several instances.
pub type StatusByInstance = BTreeMap<InstanceId, StatusChecks>;

/// An EBS volume, with the settings of its attachment to an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttachedVolume {
    pub id: String,
    pub instance: InstanceId,
    pub size_gib: u64,
    /// Whether the volume is attached as the instance's `RootDeviceName`.
    pub is_root: bool,
    pub delete_on_termination: bool,
}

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

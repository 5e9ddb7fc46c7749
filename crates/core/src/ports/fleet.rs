//! The EC2 port: instances, instance types, capacity reservations and Auto Scaling groups.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;

use crate::domain::auto_scaling::{
    AttachedVolume, Group, InstanceRefresh, LaunchSource, LoadBalancer, ProcessNames, ScheduledAction,
    StatusByInstance, TargetStates,
};
use crate::domain::capacity::{Reservation, ReservationInspection, WantedPlace};
pub use crate::domain::ec2::CallClass;
use crate::domain::environment::{AwsAccount, CredentialsState};
use crate::domain::ids::{InstanceId, InstanceType, UpdateId};
use crate::domain::inspection::{Inspection, Snapshot, Unanswered};
use crate::domain::instance::{Instance, TypeInfo};

/// An EC2 call that did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{call} failed with {code}: {message}")]
pub struct FleetError {
    pub call: String,
    /// How to handle the error.
    pub class: CallClass,
    /// EC2's error code, such as `IncorrectInstanceState`. Without one, `Timeout`, `Unreachable` or `NoCredentials`.
    pub code: String,
    /// EC2's message, without secrets.
    pub message: String,
    pub request_id: Option<String>,
}

impl From<FleetError> for Unanswered {
    fn from(error: FleetError) -> Self {
        Unanswered { class: error.class, why: error.to_string() }
    }
}

impl FleetError {
    /// The error for an optional call that the implementation does not support.
    fn unsupported(call: &str) -> Self {
        let message = "this call is not supported for these instances".to_owned();
        Self { call: call.into(), class: CallClass::Terminal, code: "Unsupported".into(), message, request_id: None }
    }
}

/// The result of a call that EC2 accepted, or that was a no-op.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    pub request_id: Option<String>,
}

/// A filter that finds instances without their IDs. Instances that are being terminated are excluded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// By one of these primary or secondary private addresses.
    PrivateIps(Vec<IpAddr>),
    /// By one of these private DNS names.
    PrivateDns(Vec<String>),
    /// By a tag with one of these values. A single `*` matches any value.
    Tag { key: String, values: Vec<String> },
}

/// The EC2 API. Mutating calls are sent once, because every retry needs its own recorded intent.
#[async_trait]
pub trait Fleet: Send + Sync {
    /// The instance that this process runs on, if known. Otherwise callers must compare addresses.
    fn own_instance(&self) -> Option<&InstanceId> {
        None
    }
    /// Whether this process runs on EC2, even if the instance is unknown.
    fn runs_on_some_instance(&self) -> bool {
        false
    }
    /// The AWS region, if known.
    fn region(&self) -> Option<&str> {
        None
    }
    /// The cluster's account, and the one that the latest responses came from.
    fn account(&self) -> AwsAccount {
        AwsAccount::default()
    }
    fn credentials_state(&self) -> CredentialsState {
        CredentialsState::default()
    }
    /// The present time according to the latest response, if there was one.
    fn aws_time(&self) -> Option<jiff::Timestamp> {
        None
    }
    /// Describes all `ids` in one call. IDs that EC2 does not know are omitted from the result.
    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError>;
    /// Finds the instances that match a filter.
    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError>;
    /// Finds the instances that have this public IPv4 address, on any interface.
    async fn find_by_public_ip(&self, _ip: Ipv4Addr) -> Result<Vec<Instance>, FleetError> {
        Ok(Vec::new())
    }
    /// The idempotency token (`ClientToken`) with which each of these instances was launched. Instances without a token
    /// are omitted. The default implementation returns an empty map.
    async fn client_tokens(&self, _ids: &[InstanceId]) -> Result<BTreeMap<InstanceId, String>, FleetError> {
        Ok(BTreeMap::new())
    }
    /// Describes an instance type. Returns `None` if it does not exist.
    async fn type_info(&self, instance_type: &InstanceType) -> Result<Option<TypeInfo>, FleetError>;
    /// Runs the read-only queries for the preflight checks, and reports failed queries in the result.
    ///
    /// `instances` maps each instance to the types that it may be started with. The list is empty for an instance that
    /// is not updated, and has only the current type for an instance that keeps its type. Permissions are tested for
    /// exactly these instances and types, because a policy may allow only some of them.
    async fn inspect(&self, instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection;
    /// Stops an instance (never by force).
    async fn stop(&self, id: &InstanceId) -> Result<Done, FleetError>;
    /// Changes the type of a stopped instance.
    async fn modify_type(&self, id: &InstanceId, to: &InstanceType) -> Result<Done, FleetError>;
    /// Starts an instance.
    async fn start(&self, id: &InstanceId) -> Result<Done, FleetError>;
    /// Reboots a running instance.
    async fn reboot(&self, id: &InstanceId) -> Result<Done, FleetError>;
    /// Sets the [`FENCE_TAG`](crate::domain::instance::FENCE_TAG) of an instance, overwriting any previous value.
    async fn tag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError>;
    /// Removes the fencing tag if it has this value.
    async fn untag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError>;
    /// Reads the reservation settings of the instances, and uses dry runs to test the permissions for these
    /// reservations. The caller must list the reservations of each instance consecutively. Returns `None` if the
    /// implementation does not support this.
    async fn inspect_reservations(&self, _places: &[WantedPlace]) -> Result<Option<ReservationInspection>, FleetError> {
        Ok(None)
    }
    /// Creates a capacity reservation for one instance. The call is idempotent.
    async fn reserve(&self, _place: &WantedPlace) -> Result<Done, FleetError> {
        Err(FleetError::unsupported("CreateCapacityReservation"))
    }
    /// Lists the reservations that are tagged with this update.
    async fn reserved(&self, _update: UpdateId) -> Result<Vec<Reservation>, FleetError> {
        Err(FleetError::unsupported("DescribeCapacityReservations"))
    }
    /// Cancels a reservation. Instances that use it keep running.
    async fn cancel_reservation(&self, _id: &str) -> Result<Done, FleetError> {
        Err(FleetError::unsupported("CancelCapacityReservation"))
    }

    /// Describes an Auto Scaling group. Returns `None` if it does not exist.
    async fn describe_group(&self, _group: &str) -> Result<Option<Group>, FleetError> {
        Err(FleetError::unsupported("DescribeAutoScalingGroups"))
    }

    /// Suspends these processes of a group. The call is idempotent.
    async fn suspend_processes(&self, _group: &str, _processes: &ProcessNames) -> Result<Done, FleetError> {
        Err(FleetError::unsupported("SuspendProcesses"))
    }

    /// Resumes these processes of a group. The call is idempotent.
    async fn resume_processes(&self, _group: &str, _processes: &ProcessNames) -> Result<Done, FleetError> {
        Err(FleetError::unsupported("ResumeProcesses"))
    }

    /// Lists a group's most recent instance refreshes, which include the active one if there is one.
    async fn instance_refreshes(&self, _group: &str) -> Result<Vec<InstanceRefresh>, FleetError> {
        Err(FleetError::unsupported("DescribeInstanceRefreshes"))
    }

    /// Lists a group's scheduled actions.
    async fn scheduled_actions(&self, _group: &str) -> Result<Vec<ScheduledAction>, FleetError> {
        Err(FleetError::unsupported("DescribeScheduledActions"))
    }

    /// Reads the instance type in a launch template or launch configuration. Returns `None` if it names no type.
    async fn launch_type(&self, _source: &LaunchSource) -> Result<Option<InstanceType>, FleetError> {
        Err(FleetError::unsupported("DescribeLaunchTemplateVersions"))
    }

    /// Reads the state of every instance that is registered with a load balancer.
    async fn target_states(&self, _balancer: &LoadBalancer) -> Result<TargetStates, FleetError> {
        Err(FleetError::unsupported("DescribeTargetHealth"))
    }

    /// Reads the state and status checks of these instances, including those that do not run. `ids` is never empty.
    async fn status_checks(&self, _ids: &[InstanceId]) -> Result<StatusByInstance, FleetError> {
        Err(FleetError::unsupported("DescribeInstanceStatus"))
    }

    /// Lists the EBS volumes that are attached to these instances. `ids` is never empty.
    async fn attached_volumes(&self, _ids: &[InstanceId]) -> Result<Vec<AttachedVolume>, FleetError> {
        Err(FleetError::unsupported("DescribeVolumes"))
    }

    /// Lists the account's snapshots of these volumes. `volumes` is never empty.
    async fn snapshots(&self, _volumes: &[String]) -> Result<Vec<Snapshot>, FleetError> {
        Err(FleetError::unsupported("DescribeSnapshots"))
    }
}

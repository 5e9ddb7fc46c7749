//! Wrappers of the ports, for metrics and tests. A wrapper forwards every call that it does not override, so that a
//! port's default method never hides the adapter's implementation.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;
use tokio::sync::mpsc;

use super::*;
use crate::domain::auto_scaling::{
    AttachedVolume, Group, InstanceRefresh, LaunchSource, LoadBalancer, ProcessNames, ScheduledAction,
    StatusByInstance, TargetStates,
};
use crate::domain::capacity::{Reservation, ReservationInspection, WantedPlace};
use crate::domain::cluster::{ReplicaSubscription, View};
use crate::domain::disk::Disk;
use crate::domain::environment::{AwsAccount, CredentialsState};
use crate::domain::gossip_calls::GossipCalls;
use crate::domain::ids::{Address, InstanceId, InstanceType, Revision, StreamName, UpdateId};
use crate::domain::inspection::{Inspection, Snapshot};
use crate::domain::instance::{Instance, TypeInfo};
use crate::domain::license::License;
use crate::domain::membership::Gossip;
use crate::domain::origin::Origin;
use crate::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use crate::domain::survey_details::NodeOptions;
use crate::domain::usage::Usage;

/// What a call does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Appends events.
    Append,
    /// Any other call to the event store.
    Read,
    /// Opens a subscription.
    Subscribe,
    /// Queries a node.
    Node,
    /// Sends a mutating request to a node.
    NodeChange,
    /// Queries EC2.
    Ec2,
    /// Changes an instance, a reservation or a group.
    Ec2Change,
}

/// A forwarded call.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The port's method.
    pub name: &'static str,
    /// What it does.
    pub kind: Kind,
    /// The stream, host, instance or group, if there is exactly one.
    pub target: &'a str,
}

/// The error of a call, whichever port it came from.
#[derive(Clone, Copy, Debug)]
pub enum CallError<'a> {
    Append(&'a AppendError),
    Read(&'a ReadError),
    Node(&'a NodeError),
    Fleet(&'a FleetError),
}

/// What a port's method returns.
pub trait Response: Send {
    /// The error, if the call has failed.
    fn error(&self) -> Option<CallError<'_>> {
        None
    }
}

macro_rules! responses {
    ($($error:ty => $variant:ident),*; $($infallible:ty),*) => {
        $(impl<T: Send> Response for Result<T, $error> {
            fn error(&self) -> Option<CallError<'_>> {
                self.as_ref().err().map(CallError::$variant)
            }
        })*
        $(impl Response for $infallible {})*
    };
}

responses!(
    AppendError => Append, ReadError => Read, NodeError => Node, FleetError => Fleet;
    Option<bool>, Option<View>, Inspection, StoreProbe, Vec<LocalRead>, mpsc::Receiver<Feed>
);

/// Declares a port's wrapper trait, and implements the port for each wrapper. A `cached` method counts as no call.
macro_rules! wrapper {
    (
        $wrapper:ident for $port:ident;
        $(fn $getter:ident() -> $value:ty;)*
        $(cached fn $cached:ident() -> $cached_value:ty;)*
        $(async fn $name:ident($($argument:ident: $type:ty),*) -> $response:ty = $kind:ident($target:expr);)*
    ) => {
        /// Has the methods of the port, and forwards each by default.
        pub trait $wrapper: Send + Sync {
            /// The wrapped port.
            fn inner(&self) -> &dyn $port;

            /// Makes a forwarded call.
            fn around<R: Response>(
                &self,
                _call: Call<'_>,
                response: impl Future<Output = R> + Send,
            ) -> impl Future<Output = R> + Send {
                response
            }

            $(fn $getter(&self) -> $value {
                self.inner().$getter()
            })*

            $(fn $cached(&self) -> impl Future<Output = $cached_value> + Send {
                self.inner().$cached()
            })*

            $(fn $name(&self, $($argument: $type),*) -> impl Future<Output = $response> + Send {
                async move {
                    let call = Call { name: stringify!($name), kind: Kind::$kind, target: $target };
                    self.around(call, self.inner().$name($($argument),*)).await
                }
            })*
        }

        #[async_trait]
        #[deny(clippy::missing_trait_methods)]
        impl<W: $wrapper> $port for W {
            $(fn $getter(&self) -> $value {
                $wrapper::$getter(self)
            })*

            $(async fn $cached(&self) -> $cached_value {
                $wrapper::$cached(self).await
            })*

            $(async fn $name(&self, $($argument: $type),*) -> $response {
                $wrapper::$name(self, $($argument),*).await
            })*
        }
    };
}

type Node<T> = Result<T, NodeError>;
type Ec2<T> = Result<T, FleetError>;

wrapper! {
    LogWrapper for EventLog;
    fn origin() -> Option<&Origin>;
    fn assumes_users() -> bool;
    cached fn has_users() -> bool;
    async fn append(s: &StreamName, expected: Expected, events: Vec<NewEvent>) -> Result<Appended, AppendError>
        = Append(&s.0);
    async fn read(s: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> = Read(&s.0);
    async fn read_last(s: &StreamName) -> Result<Option<StoredEvent>, ReadError> = Read(&s.0);
    async fn read_latest(s: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError> = Read(&s.0);
    async fn end_of_log() -> Result<Option<Position>, ReadError> = Read("$all");
    async fn read_back(prefixes: &[&str], max: usize, limit: usize) -> Result<(Vec<StoredEvent>, usize), ReadError>
        = Read("$all");
    async fn subscribe(from: StartFrom, prefixes: &[&str]) -> mpsc::Receiver<Feed>
        = Subscribe(prefixes.first().unwrap_or(&"$all"));
    async fn subscribe_to_stream(s: &StreamName, from: Revision) -> mpsc::Receiver<Feed> = Subscribe(&s.0);
    async fn set_max_count(s: &StreamName, count: u64) -> Result<bool, AppendError> = Read(&s.0);
    async fn has_user(name: &str) -> Option<bool> = Read("");
    async fn read_everywhere(s: &StreamName) -> Vec<LocalRead> = Read(&s.0);
    async fn membership() -> Option<View> = Read("gossip");
    async fn probe() -> StoreProbe = Read("gossip");
}

wrapper! {
    AdminWrapper for ClusterAdmin;
    fn uses_tls() -> bool;
    fn node_time() -> Option<jiff::Timestamp>;
    fn connect_time() -> Option<std::time::Duration>;
    async fn gossip(n: &Address) -> Node<View> = Node(&n.host);
    async fn gossip_with_placeholders(n: &Address) -> Node<Gossip> = Node(&n.host);
    async fn has_users(n: &Address) -> Node<bool> = Node(&n.host);
    async fn live(n: &Address) -> Node<bool> = Node(&n.host);
    async fn cluster_size(n: &Address) -> Node<Option<u32>> = Node(&n.host);
    async fn options(n: &Address) -> Node<Option<NodeOptions>> = Node(&n.host);
    async fn replication(n: &Address) -> Node<Vec<ReplicaSubscription>> = Node(&n.host);
    async fn scavenge(n: &Address) -> Node<Option<String>> = Node(&n.host);
    async fn start_scavenge(n: &Address, how: &Scavenge, sync_only: bool) -> Node<String> = NodeChange(&n.host);
    async fn stop_scavenge(n: &Address, id: &str) -> Node<()> = NodeChange(&n.host);
    async fn scavenged(n: &Address, id: &str) -> Node<Option<Scavenged>> = Node(&n.host);
    async fn last_scavenge(n: &Address) -> Node<Option<LastScavenge>> = Node(&n.host);
    async fn auto_scavenge(n: &Address) -> Node<Option<AutoScavenge>> = Node(&n.host);
    async fn projections(n: &Address) -> Node<BTreeMap<String, String>> = Node(&n.host);
    async fn subscription_groups(n: &Address) -> Node<BTreeMap<String, u32>> = Node(&n.host);
    async fn process_start(n: &Address) -> Node<Option<jiff::Timestamp>> = Node(&n.host);
    async fn disk(n: &Address) -> Node<Option<Disk>> = Node(&n.host);
    async fn usage(n: &Address) -> Node<Option<Usage>> = Node(&n.host);
    async fn license(n: &Address) -> Node<License> = Node(&n.host);
    async fn gossip_calls(n: &Address) -> Node<Option<GossipCalls>> = Node(&n.host);
    async fn tls_mismatch(n: &Address) -> Option<bool> = Node(&n.host);
    async fn set_priority(n: &Address, priority: i32) -> Node<()> = NodeChange(&n.host);
    async fn resign(n: &Address) -> Node<()> = NodeChange(&n.host);
    async fn resolve(host: &str) -> Node<Vec<IpAddr>> = Node(host);
}

wrapper! {
    FleetWrapper for Fleet;
    fn own_instance() -> Option<&InstanceId>;
    fn runs_on_some_instance() -> bool;
    fn region() -> Option<&str>;
    fn account() -> AwsAccount;
    fn credentials_state() -> CredentialsState;
    fn aws_time() -> Option<jiff::Timestamp>;
    async fn describe(ids: &[InstanceId]) -> Ec2<Vec<Instance>> = Ec2("");
    async fn find(wanted: &Wanted) -> Ec2<Vec<Instance>> = Ec2("");
    async fn find_by_public_ip(ip: Ipv4Addr) -> Ec2<Vec<Instance>> = Ec2("");
    async fn client_tokens(ids: &[InstanceId]) -> Ec2<BTreeMap<InstanceId, String>> = Ec2("");
    async fn type_info(of: &InstanceType) -> Ec2<Option<TypeInfo>> = Ec2(&of.0);
    async fn inspect(instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection = Ec2("");
    async fn stop(id: &InstanceId) -> Ec2<Done> = Ec2Change(&id.0);
    async fn modify_type(id: &InstanceId, to: &InstanceType) -> Ec2<Done> = Ec2Change(&id.0);
    async fn start(id: &InstanceId) -> Ec2<Done> = Ec2Change(&id.0);
    async fn reboot(id: &InstanceId) -> Ec2<Done> = Ec2Change(&id.0);
    async fn tag(id: &InstanceId, value: &str) -> Ec2<Done> = Ec2Change(&id.0);
    async fn untag(id: &InstanceId, value: &str) -> Ec2<Done> = Ec2Change(&id.0);
    async fn inspect_reservations(places: &[WantedPlace]) -> Ec2<Option<ReservationInspection>> = Ec2("");
    async fn reserve(place: &WantedPlace) -> Ec2<Done> = Ec2Change(&place.instance.0);
    async fn reserved(update: UpdateId) -> Ec2<Vec<Reservation>> = Ec2("");
    async fn cancel_reservation(id: &str) -> Ec2<Done> = Ec2Change(id);
    async fn describe_group(group: &str) -> Ec2<Option<Group>> = Ec2(group);
    async fn suspend_processes(group: &str, processes: &ProcessNames) -> Ec2<Done> = Ec2Change(group);
    async fn resume_processes(group: &str, processes: &ProcessNames) -> Ec2<Done> = Ec2Change(group);
    async fn instance_refreshes(group: &str) -> Ec2<Vec<InstanceRefresh>> = Ec2(group);
    async fn scheduled_actions(group: &str) -> Ec2<Vec<ScheduledAction>> = Ec2(group);
    async fn launch_type(source: &LaunchSource) -> Ec2<Option<InstanceType>> = Ec2("");
    async fn target_states(balancer: &LoadBalancer) -> Ec2<TargetStates> = Ec2("");
    async fn status_checks(ids: &[InstanceId]) -> Ec2<StatusByInstance> = Ec2("");
    async fn attached_volumes(ids: &[InstanceId]) -> Ec2<Vec<AttachedVolume>> = Ec2("");
    async fn snapshots(volumes: &[String]) -> Ec2<Vec<Snapshot>> = Ec2("");
}

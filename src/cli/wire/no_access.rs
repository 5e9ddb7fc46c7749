//! The clients of a cluster that this process only knows by its name and addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use async_trait::async_trait;

use crate::domain::cluster::{ReplicaSubscription, View};
use crate::domain::ids::{Address, InstanceId, InstanceType};
use crate::domain::inspection::Inspection;
use crate::domain::instance::{Instance, TypeInfo};
use crate::ports::{CallClass, ClusterAdmin, Done, Fleet, FleetError, NodeError, Wanted};

const CAUSE: &str = "this process has not loaded the credentials of that cluster";

/// Refuses every call.
pub(super) struct NoAccess;

fn ec2_refusal<T>(call: &str) -> Result<T, FleetError> {
    Err(FleetError {
        call: call.into(),
        class: CallClass::Terminal,
        code: "NoCredentials".into(),
        message: CAUSE.into(),
        request_id: None,
    })
}

fn node_refusal<T>(node: &Address) -> Result<T, NodeError> {
    Err(NodeError::Other { node: node.clone(), what: "connecting".into(), found: CAUSE.into() })
}

#[async_trait]
impl Fleet for NoAccess {
    async fn describe(&self, _: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        ec2_refusal("DescribeInstances")
    }

    async fn find(&self, _: &Wanted) -> Result<Vec<Instance>, FleetError> {
        ec2_refusal("DescribeInstances")
    }

    async fn type_info(&self, _: &InstanceType) -> Result<Option<TypeInfo>, FleetError> {
        ec2_refusal("DescribeInstanceTypes")
    }

    async fn inspect(&self, _: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection {
        Inspection { volumes: Some(ec2_refusal("DescribeVolumes").map_err(Into::into)), ..Inspection::default() }
    }

    async fn stop(&self, _: &InstanceId) -> Result<Done, FleetError> {
        ec2_refusal("StopInstances")
    }

    async fn modify_type(&self, _: &InstanceId, _: &InstanceType) -> Result<Done, FleetError> {
        ec2_refusal("ModifyInstanceAttribute")
    }

    async fn start(&self, _: &InstanceId) -> Result<Done, FleetError> {
        ec2_refusal("StartInstances")
    }

    async fn reboot(&self, _: &InstanceId) -> Result<Done, FleetError> {
        ec2_refusal("RebootInstances")
    }

    async fn tag(&self, _: &InstanceId, _: &str) -> Result<Done, FleetError> {
        ec2_refusal("CreateTags")
    }

    async fn untag(&self, _: &InstanceId, _: &str) -> Result<Done, FleetError> {
        ec2_refusal("DeleteTags")
    }
}

#[async_trait]
impl ClusterAdmin for NoAccess {
    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        node_refusal(node)
    }

    async fn live(&self, node: &Address) -> Result<bool, NodeError> {
        node_refusal(node)
    }

    async fn cluster_size(&self, node: &Address) -> Result<Option<u32>, NodeError> {
        node_refusal(node)
    }

    async fn replication(&self, node: &Address) -> Result<Vec<ReplicaSubscription>, NodeError> {
        node_refusal(node)
    }

    async fn scavenge(&self, node: &Address) -> Result<Option<String>, NodeError> {
        node_refusal(node)
    }

    async fn set_priority(&self, node: &Address, _: i32) -> Result<(), NodeError> {
        node_refusal(node)
    }

    async fn resign(&self, node: &Address) -> Result<(), NodeError> {
        node_refusal(node)
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, NodeError> {
        node_refusal(&Address::new(host, 0))
    }
}

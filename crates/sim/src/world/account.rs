//! Simulated IAM permissions, and the EC2 calls that describe instance attributes, scheduled events and volumes.

use super::facts::Facts;
use super::state::World;
use crate::model::{Ec2Fault, NodeIx, fault};
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::inspection::{ScheduledEvent, Snapshot, Volume};

impl World {
    /// Returns the attributes and permissions that EC2 and the nodes report.
    pub fn facts(&self) -> &Facts {
        &self.facts
    }

    /// Returns the attributes and permissions for modification, so that a test can introduce a problem.
    pub fn facts_mut(&mut self) -> &mut Facts {
        &mut self.facts
    }

    /// Checks that IAM allows an action.
    pub fn authorize(&self, action: &str) -> Result<(), Ec2Fault> {
        if self.facts.denied.contains(action) {
            return Err(fault("UnauthorizedOperation", "You are not authorized to perform this operation."));
        }
        Ok(())
    }

    /// Checks that IAM allows an action on these instances.
    pub fn authorize_on(&self, action: &str, ids: &[InstanceId]) -> Result<(), Ec2Fault> {
        self.authorize(action)?;
        match ids.iter().find(|id| self.facts.denied_instances.contains(id)) {
            Some(id) => {
                let message = format!("You are not authorized to perform this operation on {id}.");
                Err(fault("UnauthorizedOperation", message))
            }
            None => Ok(()),
        }
    }

    /// Checks that IAM allows changing an instance to this type.
    pub fn authorize_type(&self, to: &InstanceType) -> Result<(), Ec2Fault> {
        if self.facts.denied_types.contains(to.as_str()) {
            let message = format!("You are not authorized to perform this operation with InstanceType {to}.");
            return Err(fault("UnauthorizedOperation", message));
        }
        Ok(())
    }

    /// Calls an action with `DryRun`. As on EC2, the result is always an error: `DryRunOperation` means that the action
    /// is allowed for these instances and types.
    pub fn dry_run(&mut self, action: &str, ids: &[InstanceId], types: &[&InstanceType]) -> Result<(), Ec2Fault> {
        self.throttle()?;
        self.authorize_on(action, ids)?;
        types.iter().try_for_each(|to| self.authorize_type(to))?;
        Err(fault("DryRunOperation", "Request would have succeeded, but DryRun flag is set."))
    }

    /// `DescribeInstanceAttribute`: the value of one attribute.
    pub fn instance_attribute(&mut self, id: &InstanceId, attribute: &str) -> Result<String, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeInstanceAttribute")?;
        let n = self.machine(id)?;
        let facts = &self.facts.instances[n];
        match attribute {
            "disableApiStop" => Ok(facts.stop_protected.to_string()),
            "instanceInitiatedShutdownBehavior" => Ok(facts.shutdown_behavior.clone()),
            "instanceType" => Ok(self.nodes[n].machine.instance_type.clone()),
            _ => {
                Err(fault("InvalidParameterValue", format!("Value ({attribute}) for parameter attribute is invalid.")))
            }
        }
    }

    /// `DescribeInstanceStatus`: the scheduled events of these instances.
    pub fn scheduled_events(&mut self, ids: &[InstanceId]) -> Result<Vec<(InstanceId, Vec<ScheduledEvent>)>, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeInstanceStatus")?;
        let nodes = self.machines(ids)?;
        Ok(nodes
            .into_iter()
            .map(|n| (self.nodes[n].machine.id.clone(), self.facts.instances[n].events.clone()))
            .collect())
    }

    /// Takes a completed snapshot of each volume of a node.
    pub fn back_up(&mut self, n: NodeIx, started_at: jiff::Timestamp) {
        for volume in &self.facts.instances[n].volumes {
            self.facts.snapshots.push(Snapshot { volume: volume.id.clone(), started_at, is_completed: true });
        }
    }

    /// `DescribeSnapshots`: the snapshots of these volumes.
    pub fn snapshots(&mut self, volumes: &[String]) -> Result<Vec<Snapshot>, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeSnapshots")?;
        Ok(self.facts.snapshots.iter().filter(|snapshot| volumes.contains(&snapshot.volume)).cloned().collect())
    }

    /// `DescribeVolumes`: the volumes of these instances.
    pub fn volumes(&mut self, ids: &[InstanceId]) -> Result<Vec<Volume>, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeVolumes")?;
        Ok(self
            .facts
            .instances
            .iter()
            .flat_map(|i| &i.volumes)
            .filter(|v| ids.contains(&v.instance))
            .cloned()
            .collect())
    }
}

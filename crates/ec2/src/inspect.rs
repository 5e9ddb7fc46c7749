//! Read-only EC2 queries for the preflight checks: instance attributes, scheduled events, volumes, snapshots, and
//! permissions, which are checked with dry runs.

use std::collections::BTreeMap;
use std::error::Error;

use aws_sdk_ec2::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_ec2::types::{AttributeValue, InstanceAttributeName, SnapshotState};
use futures::future::join_all;
use futures::{StreamExt, stream};
use tokio::sync::Semaphore;

use super::fleet::{Ec2Fleet, fence_tag, filter, fleet_error, from_sdk_error, non_empty};
use crate::domain::ids::{InstanceId, InstanceType};
use crate::domain::inspection::{
    Attributes, CONCURRENT_EC2_READS, Ec2Answer, IamAction, Inspection, Right, ScheduledEvent, Snapshot, Unanswered,
    Volume,
};
use crate::ports::FleetError;

/// A tag value that no update writes, so that a dry run executed by mistake cannot delete a real tag.
const NO_UPDATE: &str = "dry-run";

/// EC2's maximum.
const SNAPSHOTS_PER_PAGE: i32 = 1000;

/// The instances that the update changes, and the types that each may be started with.
type Touched<'a> = BTreeMap<&'a InstanceId, &'a Vec<InstanceType>>;

impl Ec2Fleet {
    pub(super) async fn inspect_instances(&self, instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection {
        let ids: Vec<InstanceId> = instances.keys().cloned().collect();
        if ids.is_empty() {
            return Inspection::default();
        }

        // Instances that are only observed need no permission to be changed.
        let touched: Touched<'_> = instances.iter().filter(|(_, types)| !types.is_empty()).collect();
        let verbs = if touched.is_empty() { Vec::new() } else { IamAction::ALL.to_vec() };

        let slots = Semaphore::new(CONCURRENT_EC2_READS);
        let (attributes, rights, events, volumes) = futures::join!(
            join_all(ids.iter().map(|id| in_turn(&slots, self.attributes(id)))),
            join_all(verbs.iter().map(|verb| self.check_permission(*verb, &touched, &slots))),
            in_turn(&slots, self.events(&ids)),
            in_turn(&slots, self.volumes(&ids))
        );

        Inspection {
            attributes: ids.into_iter().zip(attributes).collect(),
            events: Some(events),
            volumes: Some(volumes),
            rights: verbs.into_iter().zip(rights).filter_map(|(verb, right)| Some((verb, right?))).collect(),
            backups: None,
        }
    }

    /// The ID of the account that owns an instance.
    ///
    /// # Errors
    /// Fails if EC2 does not describe the instance.
    pub async fn account_of(&self, id: &InstanceId) -> Result<String, FleetError> {
        let found = self.client().describe_instances().instance_ids(id.as_str()).send().await;
        let found = found.map_err(|e| from_sdk_error("DescribeInstances", e))?;
        let owner = found.reservations().iter().find_map(|launch| non_empty(&launch.owner_id));
        owner.ok_or_else(|| {
            fleet_error("DescribeInstances", "Unreadable", format!("EC2 did not return the owner of {id}"))
        })
    }

    async fn attributes(&self, id: &InstanceId) -> Attributes {
        let ask = |name| self.client().describe_instance_attribute().instance_id(id.as_str()).attribute(name).send();
        let none = |what: &str| Unanswered::silent(format!("EC2 did not return {what} for {id}"));

        let stop_protected = match ask(InstanceAttributeName::DisableApiStop).await {
            Ok(found) => found.disable_api_stop.and_then(|a| a.value).ok_or_else(|| none("disableApiStop")),
            Err(e) => Err(from_sdk_error("DescribeInstanceAttribute", e).into()),
        };
        let shutdown_behavior = match ask(InstanceAttributeName::InstanceInitiatedShutdownBehavior).await {
            Ok(found) => found
                .instance_initiated_shutdown_behavior
                .and_then(|a| non_empty(&a.value))
                .ok_or_else(|| none("instanceInitiatedShutdownBehavior")),
            Err(e) => Err(from_sdk_error("DescribeInstanceAttribute", e).into()),
        };
        Attributes { stop_protected, shutdown_behavior }
    }

    async fn events(&self, ids: &[InstanceId]) -> Ec2Answer<BTreeMap<InstanceId, Vec<ScheduledEvent>>> {
        let request = self.client().describe_instance_status().include_all_instances(true);
        let request = request.set_instance_ids(Some(ids.iter().map(|id| id.0.clone()).collect()));
        let mut pages = request.into_paginator().items().send();

        let mut events = BTreeMap::new();
        while let Some(status) = pages.next().await {
            let status = status.map_err(|e| from_sdk_error("DescribeInstanceStatus", e))?;
            let Some(id) = non_empty(&status.instance_id) else { continue };
            let event = |e: &aws_sdk_ec2::types::InstanceStatusEvent| ScheduledEvent {
                code: e.code.as_ref().map_or("an event without a code", |c| c.as_str()).to_owned(),
                description: e.description.clone().unwrap_or_default(),
                not_before: e.not_before.and_then(|at| jiff::Timestamp::from_second(at.secs()).ok()),
            };
            events.insert(InstanceId(id), status.events().iter().map(event).collect());
        }
        Ok(events)
    }

    async fn volumes(&self, ids: &[InstanceId]) -> Ec2Answer<Vec<Volume>> {
        let of = filter("attachment.instance-id", ids.iter().map(InstanceId::as_str));
        let mut pages = self.client().describe_volumes().filters(of).into_paginator().items().send();

        let mut volumes = Vec::new();
        while let Some(found) = pages.next().await {
            let found = found.map_err(|e| from_sdk_error("DescribeVolumes", e))?;
            let unnamed = || "an encryption key that EC2 did not identify".to_owned();
            for instance in found.attachments().iter().filter_map(|a| non_empty(&a.instance_id)) {
                volumes.push(Volume {
                    id: found.volume_id.clone().unwrap_or_default(),
                    instance: InstanceId(instance),
                    iops: found.iops.and_then(|n| u32::try_from(n).ok()),
                    throughput: found.throughput.and_then(|n| u32::try_from(n).ok()),
                    kms_key: (found.encrypted == Some(true))
                        .then(|| non_empty(&found.kms_key_id).unwrap_or_else(unnamed)),
                });
            }
        }
        Ok(volumes)
    }

    pub(super) async fn read_snapshots(&self, volumes: &[String]) -> Result<Vec<Snapshot>, FleetError> {
        let request = self.client().describe_snapshots().owner_ids("self").max_results(SNAPSHOTS_PER_PAGE);
        let request = request.filters(filter("volume-id", volumes.iter().map(String::as_str)));
        let described = request.into_paginator().items().send().try_collect().await;
        let described = described.map_err(|e| from_sdk_error("DescribeSnapshots", e))?;
        Ok(described.into_iter().filter_map(usable_snapshot).collect())
    }

    /// Checks one permission with a dry run on all the instances. Returns `None` if there is nothing to check.
    async fn check_permission(&self, verb: IamAction, instances: &Touched<'_>, slots: &Semaphore) -> Option<Right> {
        let all = || Some(instances.keys().map(|id| id.0.clone()).collect());
        let ec2 = self.client();
        let slot = slots.acquire().await;

        Some(match verb {
            IamAction::Stop => {
                let request = ec2.stop_instances().set_instance_ids(all());
                dry_run_result(verb.action(), request.dry_run(true).send().await)
            }
            IamAction::Start => {
                let request = ec2.start_instances().set_instance_ids(all());
                dry_run_result(verb.action(), request.dry_run(true).send().await)
            }
            IamAction::Reboot => {
                let request = ec2.reboot_instances().set_instance_ids(all());
                dry_run_result(verb.action(), request.dry_run(true).send().await)
            }
            IamAction::Tag => {
                let request = ec2.create_tags().set_resources(all()).tags(fence_tag(NO_UPDATE));
                dry_run_result(verb.action(), request.dry_run(true).send().await)
            }
            IamAction::Untag => {
                let request = ec2.delete_tags().set_resources(all()).tags(fence_tag(NO_UPDATE));
                dry_run_result(verb.action(), request.dry_run(true).send().await)
            }
            IamAction::Modify => {
                drop(slot);
                return self.permission_to_modify(instances, slots).await;
            }
        })
    }

    /// Runs a dry run for each instance and candidate type, because a policy can restrict the type, and returns the
    /// worst result. Returns `None` if no instance changes its type.
    async fn permission_to_modify(&self, instances: &Touched<'_>, slots: &Semaphore) -> Option<Right> {
        let mut changes: Vec<(&InstanceId, &InstanceType)> = Vec::new();
        for (id, types) in instances {
            if types.len() > 1 {
                changes.extend(types.iter().map(|to| (*id, to)));
            }
        }

        let dry_runs = Vec::from_iter(changes.iter().map(|(id, to)| {
            let value = AttributeValue::builder().value(to.as_str()).build();
            let request = self.client().modify_instance_attribute().instance_id(id.as_str()).instance_type(value);
            in_turn(slots, request.dry_run(true).send())
        }));
        let mut responses = stream::iter(dry_runs).buffered(CONCURRENT_EC2_READS);

        let mut worst = None;
        for (id, to) in &changes {
            let response = responses.next().await?;
            let of_type = |why: String| format!("{id} as {to}: {why}");
            match dry_run_result(IamAction::Modify.action(), response) {
                Right::Allowed => worst = worst.or(Some(Right::Allowed)),
                Right::Denied(why) => return Some(Right::Denied(of_type(why))),
                Right::Unknown(error) => {
                    worst = Some(Right::Unknown(Unanswered { why: of_type(error.why), ..error }));
                }
            }
        }
        worst
    }
}

/// `None` for a snapshot that has failed, or is in the Recycle Bin.
fn usable_snapshot(described: aws_sdk_ec2::types::Snapshot) -> Option<Snapshot> {
    let is_completed = match described.state? {
        SnapshotState::Completed => true,
        SnapshotState::Pending => false,
        _ => return None,
    };
    let started_at = jiff::Timestamp::from_second(described.start_time?.secs()).ok()?;
    Some(Snapshot { volume: described.volume_id?, started_at, is_completed })
}

/// Makes calls that follow one another, once a slot is free.
fn in_turn<T>(slots: &Semaphore, calls: impl Future<Output = T>) -> impl Future<Output = T> {
    // The SDK's futures take tens of kilobytes each.
    let calls = Box::pin(calls);
    async move {
        let _slot = slots.acquire().await;
        calls.await
    }
}

/// Interprets the response to a dry run. EC2 reports success as the error `DryRunOperation`.
pub(super) fn dry_run_result<T, E>(action: &str, answer: Result<T, SdkError<E>>) -> Right
where
    E: Error + ProvideErrorMetadata + 'static,
{
    match answer {
        Ok(_) => Right::Unknown(Unanswered::silent(format!(
            "a dry run of {action} returned success instead of DryRunOperation"
        ))),
        Err(e) if e.code() == Some("DryRunOperation") => Right::Allowed,
        Err(e) => Unanswered::from(from_sdk_error(action, e)).into(),
    }
}

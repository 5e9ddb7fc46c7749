//! The `Fleet` port, implemented on the simulated EC2.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use async_trait::async_trait;

use super::SimPorts;
use crate::model::Ec2Fault;
use crate::world::{Random, World};
use esdb_rollout_core::domain::auto_scaling::{
    AttachedVolume, Group, InstanceRefresh, LaunchSource, LoadBalancer, ProcessNames, ScheduledAction,
    StatusByInstance, TargetStates, classify,
};
use esdb_rollout_core::domain::capacity::{Reservation, ReservationInspection, WantedPlace};
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType, UpdateId};
use esdb_rollout_core::domain::inspection::{
    Attributes, Ec2Answer, IamAction, Inspection, Right, Snapshot, Unanswered,
};
use esdb_rollout_core::domain::instance::{FENCE_TAG, Instance, TypeInfo, is_fence_of};
use esdb_rollout_core::ports::{Done, Fleet, FleetError, Wanted};

fn fleet_error(call: &str, fault: Ec2Fault, request_id: Option<String>) -> FleetError {
    let class = classify(&fault.code);
    FleetError { call: call.to_owned(), class, code: fault.code, message: fault.message, request_id }
}

impl SimPorts {
    async fn ec2<T>(
        &self,
        call: &str,
        f: impl FnOnce(&mut World) -> Result<T, Ec2Fault>,
    ) -> Result<(T, Option<String>), FleetError> {
        self.simulate_latency().await;
        let request_id = Some(self.draw(Random::uuid).to_string());
        let response = self.world.with(f);
        self.simulate_latency().await;
        match response {
            Ok(found) => Ok((found, request_id)),
            Err(fault) => Err(fleet_error(call, fault, request_id)),
        }
    }

    async fn dry_run(&self, action: &str, ids: &[InstanceId], types: &[&InstanceType]) -> Right {
        match self.ec2(action, |w| w.dry_run(action, ids, types)).await {
            Err(e) if e.code == "DryRunOperation" => Right::Allowed,
            Err(e) => Unanswered::from(e).into(),
            Ok(((), _)) => Right::Unknown(Unanswered::silent(format!("a dry run of {action} was executed"))),
        }
    }

    /// Makes a dry run of each action on the instances that need it.
    async fn dry_run_actions(&self, instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> BTreeMap<IamAction, Right> {
        let mut rights = BTreeMap::new();
        for verb in IamAction::ALL {
            let min_types = if verb == IamAction::Modify { 2 } else { 1 };
            let affected: Vec<(&InstanceId, &Vec<InstanceType>)> =
                instances.iter().filter(|(_, types)| types.len() >= min_types).collect();
            if affected.is_empty() {
                continue;
            }

            let ids: Vec<InstanceId> = affected.iter().map(|(id, _)| (*id).clone()).collect();
            let types: Vec<&InstanceType> = match verb {
                IamAction::Modify => affected.iter().flat_map(|(_, types)| *types).collect(),
                IamAction::Stop | IamAction::Start | IamAction::Reboot | IamAction::Tag | IamAction::Untag => {
                    Vec::new()
                }
            };
            rights.insert(verb, self.dry_run(verb.action(), &ids, &types).await);
        }
        rights
    }

    async fn attribute(&self, id: &InstanceId, name: &str) -> Ec2Answer<String> {
        let response = self.ec2("DescribeInstanceAttribute", |w| w.instance_attribute(id, name)).await;
        response.map(|(value, _)| value).map_err(Unanswered::from)
    }
}

#[async_trait]
impl Fleet for SimPorts {
    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let describe = |w: &mut World| {
            // Unknown instances are omitted from the result instead of failing the call.
            let known = (0..w.node_count()).filter(|n| !w.is_abroad(*n)).map(|n| w.instance_of(n));
            let known: Vec<InstanceId> = known.filter(|id| ids.contains(id)).cloned().collect();
            let described = w.describe_instances(&known)?;
            // An empty list selects all instances.
            Ok(if known.is_empty() { Vec::new() } else { described })
        };
        Ok(self.ec2("DescribeInstances", describe).await?.0)
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        let (all, _) = self.ec2("DescribeInstances", |w| w.describe_instances(&[])).await?;
        let fits = |i: &Instance| match wanted {
            Wanted::PrivateIps(ips) => ips.iter().any(|ip| i.has_address(*ip)),
            Wanted::PrivateDns(names) => i.private_dns.as_ref().is_some_and(|name| names.contains(name)),
            Wanted::Tag { key, values } => {
                let tag = if key == "Name" { i.name_tag.as_ref() } else { i.details.tags.get(key) };
                tag.is_some_and(|value| values.contains(value) || *values == ["*"])
            }
        };
        Ok(all.into_iter().filter(|instance| fits(instance) && !instance.state.is_gone()).collect())
    }

    async fn find_by_public_ip(&self, ip: Ipv4Addr) -> Result<Vec<Instance>, FleetError> {
        let (all, _) = self.ec2("DescribeInstances", |w| w.describe_instances(&[])).await?;
        Ok(all.into_iter().filter(|i| i.details.public_ip == Some(ip.into()) && !i.state.is_gone()).collect())
    }

    async fn client_tokens(&self, ids: &[InstanceId]) -> Result<BTreeMap<InstanceId, String>, FleetError> {
        // This call draws no random latency, because doing so would change the history that each seed produces.
        Ok(self
            .world
            .with(|w| ids.iter().filter_map(|id| Some((id.clone(), w.client_token(id)?.to_owned()))).collect()))
    }

    async fn type_info(&self, instance_type: &InstanceType) -> Result<Option<TypeInfo>, FleetError> {
        self.simulate_latency().await;
        for call in ["DescribeInstanceTypes", "DescribeInstanceTypeOfferings"] {
            self.world.with(|w| w.authorize(call)).map_err(|fault| fleet_error(call, fault, None))?;
        }
        Ok(self.world.with(|w| {
            let (_, architecture) = w.config().offered_types.iter().find(|(name, _)| *name == instance_type.0)?;
            let offered = |zone: &String| !w.facts().not_offered.contains(&(instance_type.0.clone(), zone.clone()));
            Some(TypeInfo {
                instance_type: instance_type.clone(),
                zones: w.zones().into_iter().filter(offered).collect(),
                details: w.facts().type_details(&instance_type.0, architecture),
                architectures: vec![architecture.clone()],
            })
        }))
    }

    async fn inspect(&self, instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection {
        let ids: &[InstanceId] = &instances.keys().cloned().collect::<Vec<_>>();
        let mut attributes = BTreeMap::new();
        for id in ids {
            let stop_protected = self.attribute(id, "disableApiStop").await.map(|value| value == "true");
            let shutdown_behavior = self.attribute(id, "instanceInitiatedShutdownBehavior").await;
            attributes.insert(id.clone(), Attributes { stop_protected, shutdown_behavior });
        }

        let events = self.ec2("DescribeInstanceStatus", |w| w.scheduled_events(ids)).await;
        let volumes = self.ec2("DescribeVolumes", |w| w.volumes(ids)).await;
        let rights = self.dry_run_actions(instances).await;

        Inspection {
            attributes,
            events: Some(events.map(|(events, _)| events.into_iter().collect()).map_err(Unanswered::from)),
            volumes: Some(volumes.map(|(volumes, _)| volumes).map_err(Unanswered::from)),
            rights,
            backups: None,
        }
    }

    async fn stop(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let (_, request_id) = self.ec2("StopInstances", |w| w.stop_instances(std::slice::from_ref(id))).await?;
        Ok(Done { request_id })
    }

    async fn modify_type(&self, id: &InstanceId, to: &InstanceType) -> Result<Done, FleetError> {
        let ((), request_id) = self.ec2("ModifyInstanceAttribute", |w| w.modify_instance_type(id, to)).await?;
        Ok(Done { request_id })
    }

    async fn start(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let (_, request_id) = self.ec2("StartInstances", |w| w.start_instances(std::slice::from_ref(id))).await?;
        Ok(Done { request_id })
    }

    async fn reboot(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let ((), request_id) = self.ec2("RebootInstances", |w| w.reboot_instance(id)).await?;
        Ok(Done { request_id })
    }

    async fn tag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        let tag = (FENCE_TAG.to_owned(), value.to_owned());
        let ids = std::slice::from_ref(id);
        let ((), request_id) = self.ec2("CreateTags", |w| w.create_tags(ids, &[tag])).await?;
        Ok(Done { request_id })
    }

    async fn untag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        let tag = (FENCE_TAG.to_owned(), Some(value.to_owned()));
        let ids = std::slice::from_ref(id);
        let ((), request_id) = self.ec2("DeleteTags", |w| w.delete_tags(ids, &[tag])).await?;
        Ok(Done { request_id })
    }

    async fn inspect_reservations(&self, places: &[WantedPlace]) -> Result<Option<ReservationInspection>, FleetError> {
        let mut inspection = ReservationInspection::new(
            self.dry_run("DescribeCapacityReservations", &[], &[]).await,
            self.dry_run("CancelCapacityReservation", &[], &[]).await,
        );
        inspection.record_create(self.dry_run("CreateCapacityReservation", &[], &[]).await);
        let settings = |id: &InstanceId| (id.clone(), self.world.with(|w| w.reservation_settings(id)));
        inspection.settings = places.iter().map(|place| settings(&place.instance)).collect();
        Ok(Some(inspection))
    }

    async fn reserve(&self, place: &WantedPlace) -> Result<Done, FleetError> {
        let WantedPlace { instance, instance_type, until, tag, .. } = place;
        let reserve = |w: &mut World| {
            let zone = w.zone_of(instance)?;
            w.reserve(instance_type, &zone, *until, tag, tag)
        };
        let (_, request_id) = self.ec2("CreateCapacityReservation", reserve).await?;
        Ok(Done { request_id })
    }

    async fn reserved(&self, update: UpdateId) -> Result<Vec<Reservation>, FleetError> {
        let (mut all, _) = self.ec2("DescribeCapacityReservations", World::describe_reservations).await?;
        all.retain(|r| is_fence_of(&r.tag, update));
        Ok(all)
    }

    async fn cancel_reservation(&self, id: &str) -> Result<Done, FleetError> {
        let ((), request_id) = self.ec2("CancelCapacityReservation", |w| w.cancel_reservation(id)).await?;
        Ok(Done { request_id })
    }

    async fn describe_group(&self, group: &str) -> Result<Option<Group>, FleetError> {
        Ok(self.ec2("DescribeAutoScalingGroups", |w| w.describe_group(group)).await?.0)
    }

    async fn suspend_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        let ((), request_id) =
            self.ec2("SuspendProcesses", |w| w.suspend_processes(group, processes.as_slice())).await?;
        Ok(Done { request_id })
    }

    async fn resume_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        let ((), request_id) = self.ec2("ResumeProcesses", |w| w.resume_processes(group, processes.as_slice())).await?;
        Ok(Done { request_id })
    }

    async fn instance_refreshes(&self, group: &str) -> Result<Vec<InstanceRefresh>, FleetError> {
        Ok(self.ec2("DescribeInstanceRefreshes", |w| w.instance_refreshes(group)).await?.0)
    }

    async fn scheduled_actions(&self, group: &str) -> Result<Vec<ScheduledAction>, FleetError> {
        Ok(self.ec2("DescribeScheduledActions", |w| w.scheduled_actions(group)).await?.0)
    }

    async fn launch_type(&self, source: &LaunchSource) -> Result<Option<InstanceType>, FleetError> {
        Ok(Some(self.ec2("DescribeLaunchTemplateVersions", |w| w.launch_type(source)).await?.0))
    }

    async fn target_states(&self, balancer: &LoadBalancer) -> Result<TargetStates, FleetError> {
        Ok(self.ec2("DescribeTargetHealth", |w| w.target_states(balancer)).await?.0)
    }

    async fn status_checks(&self, ids: &[InstanceId]) -> Result<StatusByInstance, FleetError> {
        Ok(self.ec2("DescribeInstanceStatus", |w| w.status_checks(ids)).await?.0)
    }

    async fn attached_volumes(&self, ids: &[InstanceId]) -> Result<Vec<AttachedVolume>, FleetError> {
        Ok(self.ec2("DescribeVolumes", |w| w.attached_volumes(ids)).await?.0)
    }

    async fn snapshots(&self, volumes: &[String]) -> Result<Vec<Snapshot>, FleetError> {
        Ok(self.ec2("DescribeSnapshots", |w| w.snapshots(volumes)).await?.0)
    }
}

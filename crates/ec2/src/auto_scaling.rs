//! Auto Scaling groups, and the health checks of their members in EC2 and Elastic Load Balancing.

use std::time::Duration;

use aws_config::retry::RetryConfig;
use aws_sdk_autoscaling::types::{AutoScalingGroup, LaunchTemplateSpecification};
use aws_sdk_ec2::operation::RequestId;
use aws_sdk_ec2::types::{Instance, InstanceStatus, Volume, VolumeAttachment};
use aws_sdk_elasticloadbalancingv2::types::TargetHealthDescription;

use super::fleet::{Ec2Fleet, filter, fleet_error, from_sdk_error, non_empty, single_attempt_timeouts, state_of};
use crate::domain::auto_scaling::{
    AttachedVolume, Group, GroupMember, InstanceRefresh, LaunchSource, LoadBalancer, ProcessNames, ScheduledAction,
    StatusByInstance, StatusChecks, TARGET_NOT_IN_USE, TargetStates, classify,
};
use crate::domain::ids::{InstanceId, InstanceType};
use crate::domain::instance::InstanceState;
use crate::ports::{Done, FleetError};

/// Reclassifies an error of Auto Scaling or Elastic Load Balancing, whose codes differ from EC2's.
fn reclassified(error: FleetError) -> FleetError {
    FleetError { class: classify(&error.code), ..error }
}

/// The configuration for mutating calls: a single attempt with the full timeout.
fn single_attempt() -> aws_sdk_autoscaling::config::Builder {
    let config = aws_sdk_autoscaling::Config::builder();
    config.retry_config(RetryConfig::disabled()).timeout_config(single_attempt_timeouts())
}

fn template(specification: &LaunchTemplateSpecification) -> Option<LaunchSource> {
    let id = non_empty(&specification.launch_template_id)?;
    // Auto Scaling uses the default version if none is named.
    let version = non_empty(&specification.version).unwrap_or_else(|| "$Default".to_owned());
    Some(LaunchSource::Template { id, version })
}

fn launch_source(group: &AutoScalingGroup) -> Option<LaunchSource> {
    if let Some(mixed) = group.mixed_instances_policy.as_ref().and_then(|policy| policy.launch_template.as_ref()) {
        let types: Vec<InstanceType> =
            mixed.overrides().iter().filter_map(|o| o.instance_type()).map(Into::into).collect();
        if !types.is_empty() {
            return Some(LaunchSource::Overrides(types));
        }
        return mixed.launch_template_specification.as_ref().and_then(template);
    }

    if let Some(template) = group.launch_template.as_ref().and_then(template) {
        return Some(template);
    }
    non_empty(&group.launch_configuration_name).map(LaunchSource::Configuration)
}

fn group(name: &str, found: &AutoScalingGroup) -> Result<Group, FleetError> {
    let mut group = Group {
        name: name.to_owned(),
        suspended: found.suspended_processes().iter().filter_map(|process| non_empty(&process.process_name)).collect(),
        ..Group::default()
    };

    for member in found.instances() {
        let unreadable =
            || fleet_error("DescribeAutoScalingGroups", "Unreadable", format!("a member of {name} has no id"));
        let instance = InstanceId(non_empty(&member.instance_id).ok_or_else(unreadable)?);
        let lifecycle = member.lifecycle_state.as_ref().map_or("", |state| state.as_str());
        // AWS spells this value as both `Healthy` and `HEALTHY`.
        let is_healthy = member.health_status().is_some_and(|status| status.eq_ignore_ascii_case("Healthy"));
        group.members.push(GroupMember::new(instance, lifecycle, is_healthy));
    }

    let checks = found.health_check_type().unwrap_or_default().split(',').map(str::trim);
    group.health_checks = checks.filter(|check| !check.is_empty()).map(str::to_owned).collect();
    group.load_balancers = load_balancers(found);
    let lifetime = found.max_instance_lifetime.and_then(|seconds| u64::try_from(seconds).ok());
    group.max_lifetime = lifetime.filter(|seconds| *seconds > 0).map(Duration::from_secs);
    group.launch = launch_source(found);
    Ok(group)
}

/// The group's load balancers, whether they were attached directly or as traffic sources.
fn load_balancers(group: &AutoScalingGroup) -> Vec<LoadBalancer> {
    let target_groups = group.target_group_arns().iter().cloned().map(LoadBalancer::TargetGroup);
    let classic = group.load_balancer_names().iter().cloned().map(LoadBalancer::Classic);
    let sources = group.traffic_sources().iter().filter_map(|source| match source.r#type()? {
        "elbv2" => non_empty(&source.identifier).map(LoadBalancer::TargetGroup),
        "elb" => non_empty(&source.identifier).map(LoadBalancer::Classic),
        _ => None,
    });

    let mut all: Vec<LoadBalancer> = target_groups.chain(classic).chain(sources).collect();
    all.sort();
    all.dedup();
    all
}

fn status_checks(found: &InstanceStatus) -> StatusChecks {
    let summary = |check: &Option<aws_sdk_ec2::types::InstanceStatusSummary>| {
        let status = check.as_ref().and_then(|check| check.status.as_ref());
        status.map_or("insufficient-data", |status| status.as_str()).to_owned()
    };
    let state = found.instance_state.as_ref().and_then(|state| state.name.as_ref());

    let mut checks = StatusChecks {
        state: state.map_or(InstanceState::Unrecognized, state_of),
        instance: summary(&found.instance_status),
        system: summary(&found.system_status),
        ..StatusChecks::default()
    };
    let ebs = found.attached_ebs_status.as_ref().and_then(|ebs| ebs.status.as_ref());
    checks.ebs = ebs.map(|status| status.as_str().to_owned());
    let application = found.application_status.as_ref().and_then(|application| application.status.as_ref());
    checks.application = application.map(|status| status.as_str().to_owned());
    checks
}

fn target_state(target: &TargetHealthDescription) -> &str {
    let health = target.target_health();
    let state = health.and_then(|health| health.state()).map_or("unavailable", |state| state.as_str());
    let reason = health.and_then(|health| health.reason()).map(|reason| reason.as_str());
    if state == "unused" && reason == Some(TARGET_NOT_IN_USE) { TARGET_NOT_IN_USE } else { state }
}

fn attached_volume(volume: &Volume, attachment: &VolumeAttachment, instance: &Instance) -> AttachedVolume {
    let mut devices = instance.block_device_mappings().iter().filter_map(|mapping| mapping.ebs());
    let device = devices.find(|device| device.volume_id == volume.volume_id);
    let is_deleted = attachment.delete_on_termination.or(device.and_then(|device| device.delete_on_termination));

    AttachedVolume {
        id: volume.volume_id().unwrap_or_default().to_owned(),
        instance: instance.instance_id().unwrap_or_default().into(),
        size_gib: volume.size.and_then(|size| u64::try_from(size).ok()).unwrap_or_default(),
        is_root: attachment.device.is_some() && attachment.device == instance.root_device_name,
        // A missing value must not count as a volume that survives.
        delete_on_termination: is_deleted.unwrap_or(true),
    }
}

impl Ec2Fleet {
    pub(super) async fn read_group(&self, name: &str) -> Result<Option<Group>, FleetError> {
        let request = self.services().auto_scaling.describe_auto_scaling_groups().auto_scaling_group_names(name);
        let found = request.send().await.map_err(|e| reclassified(from_sdk_error("DescribeAutoScalingGroups", e)))?;
        let named = found.auto_scaling_groups().iter().find(|group| group.auto_scaling_group_name() == Some(name));
        named.map(|found| group(name, found)).transpose()
    }

    pub(super) async fn suspend(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        let request = self.services().auto_scaling.suspend_processes().auto_scaling_group_name(group);
        let request = request.set_scaling_processes(Some(processes.as_slice().to_vec()));
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(reclassified(from_sdk_error("SuspendProcesses", e))),
        }
    }

    pub(super) async fn resume(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        let request = self.services().auto_scaling.resume_processes().auto_scaling_group_name(group);
        let request = request.set_scaling_processes(Some(processes.as_slice().to_vec()));
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(reclassified(from_sdk_error("ResumeProcesses", e))),
        }
    }

    /// Reads only the first page, because AWS lists the newest refresh first and allows only one active refresh.
    pub(super) async fn read_refreshes(&self, group: &str) -> Result<Vec<InstanceRefresh>, FleetError> {
        let request = self.services().auto_scaling.describe_instance_refreshes().auto_scaling_group_name(group);
        let found = request.send().await.map_err(|e| reclassified(from_sdk_error("DescribeInstanceRefreshes", e)))?;
        let refreshes = found.instance_refreshes().iter().map(|refresh| {
            let status = refresh.status().map_or("", |status| status.as_str());
            InstanceRefresh::new(refresh.instance_refresh_id().unwrap_or_default(), status)
        });
        Ok(refreshes.collect())
    }

    pub(super) async fn read_scheduled_actions(&self, group: &str) -> Result<Vec<ScheduledAction>, FleetError> {
        let request = self.services().auto_scaling.describe_scheduled_actions().auto_scaling_group_name(group);
        let found = request.into_paginator().items().send().try_collect().await;
        let found = found.map_err(|e| reclassified(from_sdk_error("DescribeScheduledActions", e)))?;
        let actions = found.iter().map(|action| {
            let next_run = action.start_time.and_then(|time| jiff::Timestamp::from_second(time.secs()).ok());
            ScheduledAction::new(action.scheduled_action_name().unwrap_or_default(), next_run)
        });
        Ok(actions.collect())
    }

    pub(super) async fn read_launch_type(&self, source: &LaunchSource) -> Result<Option<InstanceType>, FleetError> {
        match source {
            LaunchSource::Template { id, version } => {
                let request =
                    self.client().describe_launch_template_versions().launch_template_id(id).versions(version);
                let found = request.send().await.map_err(|e| from_sdk_error("DescribeLaunchTemplateVersions", e))?;
                let data = found.launch_template_versions().first().and_then(|version| version.launch_template_data());
                Ok(data.and_then(|data| data.instance_type()).map(|name| name.as_str().into()))
            }
            LaunchSource::Configuration(name) => {
                let request = self.services().auto_scaling.describe_launch_configurations();
                let found = request.launch_configuration_names(name).send().await;
                let found = found.map_err(|e| reclassified(from_sdk_error("DescribeLaunchConfigurations", e)))?;
                Ok(found.launch_configurations().first().and_then(|found| found.instance_type()).map(Into::into))
            }
            // Overrides list their types themselves.
            _ => Ok(None),
        }
    }

    pub(super) async fn read_target_states(&self, balancer: &LoadBalancer) -> Result<TargetStates, FleetError> {
        match balancer {
            LoadBalancer::TargetGroup(arn) => {
                let found = self.services().target_groups.describe_target_health().target_group_arn(arn).send().await;
                let found = found.map_err(|e| reclassified(from_sdk_error("DescribeTargetHealth", e)))?;
                let states = found.target_health_descriptions().iter().filter_map(|target| {
                    let id = target.target()?.id()?;
                    Some((id.into(), target_state(target).to_owned()))
                });
                Ok(states.collect())
            }
            LoadBalancer::Classic(name) => {
                let request =
                    self.services().classic_load_balancers.describe_instance_health().load_balancer_name(name);
                let found =
                    request.send().await.map_err(|e| reclassified(from_sdk_error("DescribeInstanceHealth", e)))?;
                let states = found.instance_states().iter().filter_map(|instance| {
                    let id = instance.instance_id()?;
                    Some((id.into(), instance.state().unwrap_or("Unknown").to_owned()))
                });
                Ok(states.collect())
            }
        }
    }

    pub(super) async fn read_status_checks(&self, ids: &[InstanceId]) -> Result<StatusByInstance, FleetError> {
        let mut checks = StatusByInstance::new();
        // The call accepts at most 100 ids.
        for ids in ids.chunks(100) {
            let request = self.client().describe_instance_status().include_all_instances(true);
            let request = request.set_instance_ids(Some(ids.iter().map(|id| id.0.clone()).collect()));
            let found = request.send().await.map_err(|e| from_sdk_error("DescribeInstanceStatus", e))?;
            for status in found.instance_statuses() {
                if let Some(id) = status.instance_id() {
                    checks.insert(id.into(), status_checks(status));
                }
            }
        }
        Ok(checks)
    }

    pub(super) async fn read_attached_volumes(&self, ids: &[InstanceId]) -> Result<Vec<AttachedVolume>, FleetError> {
        let names = || ids.iter().map(InstanceId::as_str);

        // Only the instance's description names its root device.
        let request = self.client().describe_instances().filters(filter("instance-id", names()));
        let reservations = request.into_paginator().items().send().try_collect().await;
        let reservations = reservations.map_err(|e| from_sdk_error("DescribeInstances", e))?;
        let instances: Vec<_> = reservations.iter().flat_map(|reservation| reservation.instances()).collect();

        let request = self.client().describe_volumes().filters(filter("attachment.instance-id", names()));
        let volumes = request.into_paginator().items().send().try_collect().await;
        let volumes = volumes.map_err(|e| from_sdk_error("DescribeVolumes", e))?;

        let mut attached = Vec::new();
        for volume in &volumes {
            for attachment in volume.attachments() {
                if let Some(instance) = instances.iter().find(|instance| instance.instance_id == attachment.instance_id)
                {
                    attached.push(attached_volume(volume, attachment, instance));
                }
            }
        }
        Ok(attached)
    }
}

//! EC2 responses for instance attributes, scheduled events, volumes and instance type details.

use std::net::IpAddr;

use super::ec2_query::{OWNER, Parameters, element, invalid_filter, paged, state, text};
use esdb_rollout_core::domain::ids::InstanceId;
use esdb_rollout_core::domain::instance::{Instance, InstanceState, TypeDetails, UEFI_PREFERRED};
use esdb_rollout_sim::model::{Ec2Fault, fault};
use esdb_rollout_sim::world::World;

/// Like [`text`], but renders nothing for `None`.
pub(super) fn optional(tag: &str, inside: Option<impl ToString>) -> String {
    inside.map(|value| text(tag, &value.to_string())).unwrap_or_default()
}

fn items<'a>(values: impl IntoIterator<Item = &'a String>) -> String {
    values.into_iter().map(|v| text("item", v)).collect()
}

pub(super) fn instance_attribute(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let missing = |name: &str| fault("MissingParameter", format!("The request must contain the parameter {name}"));
    let id = parameters.get("InstanceId").map(InstanceId::from).ok_or_else(|| missing("instanceId"))?;
    let attribute = parameters.get("Attribute").ok_or_else(|| missing("attribute"))?;
    let value = world.instance_attribute(&id, attribute)?;
    Ok(text("instanceId", &id.0) + &element(attribute, &text("value", &value)))
}

pub(super) fn instance_status(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let includes_all = parameters.flag("IncludeAllInstances");
    let instances = world.describe_instances(&parameters.instances()?)?;
    let ids: Vec<InstanceId> = instances.iter().map(|instance| instance.id.clone()).collect();
    let status_checks = world.status_checks(&ids)?;
    let scheduled_events = world.scheduled_events(&ids)?;

    let mut set = String::new();
    for (instance, (id, events)) in instances.iter().zip(scheduled_events) {
        if !includes_all && instance.state != InstanceState::Running {
            continue;
        }

        let mut events_set = String::new();
        for event in events {
            let item = text("code", &event.code)
                + &text("description", &event.description)
                + &optional("notBefore", event.not_before);
            events_set += &element("item", &item);
        }

        let mut item = text("instanceId", &id.0);
        if let Some(checks) = status_checks.get(&id) {
            item += &element("systemStatus", &text("status", &checks.system));
            item += &element("instanceStatus", &text("status", &checks.instance));
            if let Some(application) = &checks.application {
                item += &element("applicationStatus", &text("status", application));
            }
        }
        item += &element("instanceState", &state(instance.state));
        item += &element("eventsSet", &events_set);
        set += &element("item", &item);
    }
    Ok(element("instanceStatusSet", &set))
}

/// The values of the one filter that the simulator supports for this kind of resource.
fn only_filter(parameters: &Parameters, kind: &str, supported: &str) -> Result<Vec<String>, Ec2Fault> {
    let filters = parameters.filters();
    let [(name, values)] = filters.as_slice() else {
        return Err(fault("InvalidParameterValue", format!("the simulated EC2 requires exactly one {kind} filter")));
    };
    if name != supported {
        return Err(invalid_filter(name));
    }
    Ok(values.clone())
}

pub(super) fn volumes(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let ids = only_filter(parameters, "volume", "attachment.instance-id")?;
    let ids: Vec<InstanceId> = ids.into_iter().map(InstanceId).collect();
    let volumes = world.volumes(&ids)?;
    let attachments = world.attached_volumes(&ids)?;

    let (page, next) = paged(&volumes, parameters)?;
    let mut set = String::new();
    for volume in page {
        let attached = attachments.iter().find(|attached| attached.id == volume.id);
        let attachment = text("volumeId", &volume.id)
            + &text("instanceId", &volume.instance.0)
            + &text("status", "attached")
            + &optional("deleteOnTermination", attached.map(|attached| attached.delete_on_termination));
        let item = text("volumeId", &volume.id)
            + &optional("size", attached.map(|attached| attached.size_gib))
            + &text("status", "in-use")
            + &text("volumeType", "gp3")
            + &optional("iops", volume.iops)
            + &optional("throughput", volume.throughput)
            + &text("encrypted", &volume.kms_key.is_some().to_string())
            + &optional("kmsKeyId", volume.kms_key.as_ref())
            + &element("attachmentSet", &element("item", &attachment));
        set += &element("item", &item);
    }
    Ok(element("volumeSet", &set) + &next)
}

pub(super) fn snapshots(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let volumes = only_filter(parameters, "snapshot", "volume-id")?;
    let snapshots = world.snapshots(&volumes)?;
    let (page, next) = paged(&snapshots, parameters)?;
    let mut set = String::new();
    for snapshot in page {
        let item = text("volumeId", &snapshot.volume)
            + &text("status", if snapshot.is_completed { "completed" } else { "pending" })
            + &text("startTime", &snapshot.started_at.to_string());
        set += &element("item", &item);
    }
    Ok(element("snapshotSet", &set) + &next)
}

/// Renders an instance's [`details`](Instance::details) for `DescribeInstances`, except for its [`placement`].
pub(super) fn instance_details(instance: &Instance) -> String {
    let details = &instance.details;
    let current_boot_mode = details.boot_mode.as_ref().map(|mode| if mode == UEFI_PREFERRED { "uefi" } else { mode });
    let cpu_options = optional("coreCount", details.cores) + &optional("threadsPerCore", details.threads_per_core);

    let mut mappings = String::new();
    for id in &details.volumes {
        let ebs = element("ebs", &(text("volumeId", id) + &text("status", "attached")));
        mappings += &element("item", &(text("deviceName", "/dev/xvda") + &ebs));
    }

    let mut interfaces = String::new();
    for n in 0..details.interfaces {
        // All addresses belong to the first interface.
        let interface = if n == 0 { interface_addresses(instance) } else { String::new() };
        interfaces += &element("item", &interface);
    }

    optional("virtualizationType", details.virtualization.as_ref())
        + &optional("enaSupport", details.ena)
        + &optional("ebsOptimized", details.ebs_optimized)
        + &element("cpuOptions", &cpu_options)
        + &optional("bootMode", details.boot_mode.as_ref())
        + &optional("currentInstanceBootMode", current_boot_mode)
        + &optional("ipAddress", details.public_ip)
        + &optional("dnsName", details.public_dns.as_ref())
        + &element("blockDeviceMapping", &mappings)
        + &element("networkInterfaceSet", &interfaces)
}

/// Renders an instance's private and public addresses as the contents of a network interface.
fn interface_addresses(instance: &Instance) -> String {
    let mut ipv4_set = String::new();
    let mut ipv6_set = String::new();
    for address in instance.addresses() {
        match address {
            IpAddr::V4(ip) => {
                let is_primary = Some(address) == instance.private_ip;
                let item = text("privateIpAddress", &ip.to_string()) + &text("primary", &is_primary.to_string());
                ipv4_set += &element("item", &item);
            }
            IpAddr::V6(ip) => ipv6_set += &element("item", &text("ipv6Address", &ip.to_string())),
        }
    }

    let mut xml = optional("privateIpAddress", instance.private_ip)
        + &element("privateIpAddressesSet", &ipv4_set)
        + &element("ipv6AddressesSet", &ipv6_set);
    if let Some(ip) = instance.details.public_ip {
        let owner = if instance.details.elastic_ip { OWNER } else { "amazon" };
        xml += &element("association", &(text("publicIp", &ip.to_string()) + &text("ipOwnerId", owner)));
    }
    xml
}

pub(super) fn placement(instance: &Instance) -> String {
    let inside = optional("availabilityZone", instance.zone.as_ref())
        + &text("groupName", instance.details.placement_group.as_deref().unwrap_or_default())
        + &optional("tenancy", instance.details.tenancy.as_ref());
    element("placement", &inside)
}

pub(super) fn type_details(details: &TypeDetails) -> String {
    let processors = optional("defaultVCpus", details.vcpus)
        + &optional("defaultCores", details.cores)
        + &optional("defaultThreadsPerCore", details.threads_per_core);
    let network =
        optional("maximumNetworkInterfaces", details.max_interfaces) + &optional("enaSupport", details.ena.as_ref());

    let ebs_baseline = optional("baselineIops", details.baseline_iops)
        + &optional("baselineThroughputInMBps", details.baseline_throughput);
    let ebs = optional("ebsOptimizedSupport", details.ebs_optimized.as_ref())
        + &element("ebsOptimizedInfo", &ebs_baseline)
        + &optional("maximumEbsAttachments", details.max_volumes)
        + &text("attachmentLimitType", if details.shared_attachments { "shared" } else { "dedicated" });

    optional("hypervisor", details.hypervisor.as_ref())
        + &optional("bareMetal", details.bare_metal)
        + &element("supportedVirtualizationTypes", &items(&details.virtualization))
        + &element("supportedBootModes", &items(&details.boot_modes))
        + &optional("burstablePerformanceSupported", details.burstable)
        + &optional("instanceStorageSupported", details.instance_storage)
        + &element("vCpuInfo", &processors)
        + &element("memoryInfo", &optional("sizeInMiB", details.memory_mib))
        + &element("networkInfo", &network)
        + &element("ebsInfo", &ebs)
}

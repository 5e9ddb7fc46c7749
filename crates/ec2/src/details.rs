//! Converts EC2's descriptions of instances and instance types to domain types.

use std::collections::BTreeMap;
use std::net::IpAddr;

use aws_sdk_ec2::types;

use super::fleet::non_empty;
use crate::domain::instance::{InstanceDetails, RESERVED_ONLY, TypeDetails, UEFI_PREFERRED};

/// The owner of auto-assigned public addresses, which a stop releases. An Elastic IP is owned by the account.
const AMAZON: &str = "amazon";

pub(super) fn instance(found: &types::Instance) -> InstanceDetails {
    let public_ip = non_empty(&found.public_ip_address);
    let placement = found.placement.as_ref();
    let mappings = found.block_device_mappings().iter();
    let tags = found.tags().iter();

    InstanceDetails {
        virtualization: found.virtualization_type.as_ref().map(|v| v.as_str().to_owned()),
        ena: found.ena_support,
        boot_mode: boot_mode(found),
        addresses: found.network_interfaces().iter().flat_map(addresses).collect(),
        elastic_ip: public_ip.as_deref().is_some_and(|ip| is_elastic(found, ip)),
        public_ip: public_ip.and_then(|ip| ip.parse().ok()),
        public_dns: non_empty(&found.public_dns_name),
        interfaces: u32::try_from(found.network_interfaces().len()).unwrap_or(u32::MAX),
        ebs_optimized: found.ebs_optimized,
        cores: positive(found.cpu_options.as_ref().and_then(|c| c.core_count)),
        threads_per_core: positive(found.cpu_options.as_ref().and_then(|c| c.threads_per_core)),
        volumes: mappings.filter_map(|m| non_empty(&m.ebs.as_ref()?.volume_id)).collect(),
        placement_group: placement.and_then(|p| non_empty(&p.group_name)),
        tenancy: placement.and_then(|p| p.tenancy.as_ref()).map(|t| t.as_str().to_owned()),
        capacity_reservation: capacity_reservation(found),
        tags: tags.filter_map(|t| Some((t.key.clone()?, t.value.clone()?))).collect::<BTreeMap<_, _>>(),
    }
}

fn boot_mode(instance: &types::Instance) -> Option<String> {
    let of_image = instance.boot_mode.as_ref().map(|mode| mode.as_str());
    let current = instance.current_instance_boot_mode.as_ref().map(|mode| mode.as_str());

    // An image with `uefi-preferred` boots in either mode, so the next type need not support the current boot mode.
    let mode = if of_image == Some(UEFI_PREFERRED) { of_image } else { current.or(of_image) };
    mode.map(str::to_owned)
}

fn addresses(interface: &types::InstanceNetworkInterface) -> impl Iterator<Item = IpAddr> {
    let primary = interface.private_ip_address.as_deref();
    let v4 = interface.private_ip_addresses().iter().filter_map(|address| address.private_ip_address.as_deref());
    let v6 = interface.ipv6_addresses().iter().filter_map(|address| address.ipv6_address.as_deref());
    primary.into_iter().chain(v4).chain(v6).filter_map(|ip| ip.parse().ok())
}

fn is_elastic(instance: &types::Instance, public_ip: &str) -> bool {
    let associations = instance.network_interfaces().iter().flat_map(|interface| {
        let of_addresses = interface.private_ip_addresses().iter().filter_map(|address| address.association.as_ref());
        interface.association.iter().chain(of_addresses)
    });

    // Other interfaces and secondary addresses can have their own public addresses, so match the association.
    let owner = associations
        .filter(|association| association.public_ip.as_deref() == Some(public_ip))
        .find_map(|association| non_empty(&association.ip_owner_id));
    owner.is_some_and(|owner| owner != AMAZON)
}

/// The targeted reservation or group of reservations, or else [`RESERVED_ONLY`] if that is the instance's preference.
fn capacity_reservation(instance: &types::Instance) -> Option<String> {
    let specification = instance.capacity_reservation_specification.as_ref()?;
    if let Some(target) = &specification.capacity_reservation_target {
        if let Some(id) = non_empty(&target.capacity_reservation_id) {
            return Some(id);
        }
        if let Some(group) = non_empty(&target.capacity_reservation_resource_group_arn) {
            return Some(group);
        }
    }

    let preference = specification.capacity_reservation_preference.as_ref()?.as_str();
    (preference == RESERVED_ONLY).then(|| preference.to_owned())
}

fn positive(n: Option<i32>) -> Option<u32> {
    n.and_then(|n| u32::try_from(n).ok())
}

pub(super) fn of_type(found: &types::InstanceTypeInfo) -> TypeDetails {
    let network = found.network_info.as_ref();
    let ebs = found.ebs_info.as_ref();
    let processors = found.v_cpu_info.as_ref();
    let optimized = ebs.and_then(|e| e.ebs_optimized_info.as_ref());
    let limit = ebs.and_then(|e| e.attachment_limit_type.as_ref());

    TypeDetails {
        vcpus: positive(processors.and_then(|v| v.default_v_cpus)),
        cores: positive(processors.and_then(|v| v.default_cores)),
        threads_per_core: positive(processors.and_then(|v| v.default_threads_per_core)),
        memory_mib: found.memory_info.as_ref().and_then(|m| m.size_in_mib).and_then(|m| u64::try_from(m).ok()),
        hypervisor: found.hypervisor.as_ref().map(|h| h.as_str().to_owned()).filter(|h| !h.is_empty()),
        bare_metal: found.bare_metal,
        virtualization: found.supported_virtualization_types().iter().map(|v| v.as_str().to_owned()).collect(),
        ena: network.and_then(|n| n.ena_support.as_ref()).map(|e| e.as_str().to_owned()),
        boot_modes: found.supported_boot_modes().iter().map(|m| m.as_str().to_owned()).collect(),
        max_interfaces: positive(network.and_then(|n| n.maximum_network_interfaces)),
        max_volumes: positive(ebs.and_then(|e| e.maximum_ebs_attachments)),
        shared_attachments: limit.is_some_and(|l| l.as_str() == "shared"),
        ebs_optimized: ebs.and_then(|e| e.ebs_optimized_support.as_ref()).map(|s| s.as_str().to_owned()),
        baseline_iops: positive(optimized.and_then(|o| o.baseline_iops)),
        baseline_throughput: optimized.and_then(|o| o.baseline_throughput_in_m_bps).map(|t| t as u32),
        burstable: found.burstable_performance_supported,
        instance_storage: found.instance_storage_supported,
    }
}

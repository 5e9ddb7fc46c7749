//! Preflight checks of the target types: whether each instance will start with them and perform as well as before.

use super::check::{CheckInput, NodeInput, TypeResponse};
use super::finding::{Finding, not_reported};
use crate::domain::ids::InstanceType;
use crate::domain::inspection::Volume;
use crate::domain::instance::{TypeDetails, TypeInfo, UEFI_PREFERRED};

pub(super) fn unknown_type(input: &CheckInput<'_>) -> Finding {
    let types = &input.survey.types;
    if types.is_empty() {
        return Finding::NOT_APPLICABLE;
    }

    let unknown: Vec<&str> = types.iter().filter(|(_, info)| info.is_none()).map(|(name, _)| name.as_str()).collect();
    if !unknown.is_empty() {
        return Finding::failed(format!("EC2 has no instance type {} in this region", unknown.join(", ")));
    }

    let names: Vec<&str> = types.keys().map(InstanceType::as_str).collect();
    Finding::passed(names.join(", "))
}

/// Whether a type is offered in the zone of a node.
fn offered(node: &NodeInput<'_>, t: &TypeInfo) -> Finding {
    let Some(zone) = &node.instance.zone else {
        return not_reported(format!("the Availability Zone of {}", node.instance.id));
    };
    if t.zones.is_empty() {
        not_reported(format!("where {} is offered", t.instance_type))
    } else if t.zones.contains(zone) {
        Finding::passed(format!("{} in {zone}", t.instance_type))
    } else {
        Finding::failed(format!("{} is not offered in {zone}, where {} runs", t.instance_type, node.name))
            .digested_as(format!("{} is not offered in {zone}, where {} is", t.instance_type, node.name))
    }
}

pub(super) fn not_offered(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    node.each_type(input, |t| offered(node, t))
}

/// The current type must still be offered: it is the last fallback of a resize, and the only type of a restart.
pub(super) fn current_not_offered(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let present = &node.instance.instance_type;
    match input.current_type_response(node.instance) {
        TypeResponse::NotQueried => Finding::unknown(format!("{present} was not queried")),
        TypeResponse::Failed(error) => input.unanswered(error),
        TypeResponse::NoLongerOffered => {
            Finding::failed(format!("EC2 no longer offers {present}, which {} uses", node.name))
                .digested_as(format!("EC2 offers no {present} any more, which {} has", node.name))
        }
        TypeResponse::Described(t) => offered(node, t),
    }
}

/// Checks that each target type lists a property of the instance as supported.
fn must_support(
    input: &CheckInput<'_>,
    node: &NodeInput<'_>,
    what: &str,
    needed: Option<&str>,
    supported_by: impl Fn(&TypeInfo) -> &[String],
) -> Finding {
    node.each_type(input, |t| {
        let supported = supported_by(t);
        if supported.is_empty() {
            return not_reported(format!("the {what} of {}", t.instance_type));
        }
        let Some(needed) = needed else { return not_reported(format!("the {what} of {}", node.instance.id)) };

        if supported.iter().any(|value| value == needed) {
            Finding::passed(needed.to_owned())
        } else {
            Finding::failed(format!("{} is {}, {} is {needed}", t.instance_type, supported.join("/"), node.name))
        }
    })
}

pub(super) fn architecture(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    must_support(input, node, "architecture", node.instance.architecture.as_deref(), |t| &t.architectures)
}

pub(super) fn virtualization(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    must_support(input, node, "virtualization", node.instance.details.virtualization.as_deref(), |t| {
        &t.details.virtualization
    })
}

pub(super) fn boot_mode(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let mode = node.instance.details.boot_mode.as_deref();
    // A `uefi-preferred` image boots in either mode.
    if mode == Some(UEFI_PREFERRED) {
        return node.each_type(input, |_| Finding::passed(UEFI_PREFERRED.into()));
    }

    let is_arm = node.instance.architecture.as_deref() == Some("arm64");
    let architecture_default = if is_arm { "uefi" } else { "legacy-bios" };
    must_support(input, node, "boot modes", Some(mode.unwrap_or(architecture_default)), |t| &t.details.boot_modes)
}

pub(super) fn ena(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    // EC2 omits the attribute where it is off. An instance whose current type requires ENA must have it.
    let current_support = input.current_type(node.instance).and_then(|t| t.details.ena.as_deref());
    let is_enabled = node.instance.details.ena.or(current_support.map(|support| support == "required"));

    node.each_type(input, |t| match (t.details.ena.as_deref(), is_enabled) {
        (None, _) => not_reported(format!("whether {} requires ENA", t.instance_type)),
        (Some("required"), Some(true)) => Finding::passed("enabled".into()),
        (Some("required"), Some(false)) => {
            Finding::failed(format!("{} requires ENA, but {node} does not have it enabled", t.instance_type))
                .digested_as(format!("{} needs ENA, {node} has it not", t.instance_type))
        }
        (Some("required"), None) => not_reported(format!("whether ENA is enabled for {}", node.instance.id)),
        (Some(_), _) => Finding::passed(format!("not required by {}", t.instance_type)),
    })
}

pub(super) fn ebs_optimized(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    node.each_type(input, |t| match (node.instance.details.ebs_optimized, t.details.ebs_optimized.as_deref()) {
        (Some(false), _) => Finding::passed("not set".into()),
        (Some(true), Some("unsupported")) => {
            Finding::failed(format!("{node} is set to be EBS-optimized, {} does not support it", t.instance_type))
        }
        (_, Some(support)) if support != "unsupported" => Finding::passed(support.to_owned()),
        (Some(true) | None, _) => not_reported(format!(
            "whether {} is set to be EBS-optimized, or whether {} supports it",
            node.instance.id, t.instance_type
        )),
    })
}

/// The hypervisor whose device naming a type uses. Bare metal has no hypervisor and names devices like Nitro.
fn device_naming(t: &TypeInfo) -> Option<&str> {
    match t.details.hypervisor.as_deref() {
        Some(hypervisor) => Some(hypervisor),
        None if t.details.bare_metal == Some(true) => Some("nitro"),
        None => None,
    }
}

/// Device names change with the hypervisor, and when instance store volumes are added or removed.
pub(super) fn hypervisor(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let name = node.name;
    let present = input.current_type(node.instance);
    node.each_type(input, |target| {
        let types = format!("{} and {}", node.instance.instance_type, target.instance_type);

        let Some((from, to)) = present.and_then(device_naming).zip(device_naming(target)) else {
            return not_reported(format!("the hypervisors of {types}"));
        };
        if from != to {
            return Finding::failed(format!(
                "{types} name disks as {from} and {to}: the device names on {name} will change"
            ))
            .digested_as(format!("{types} name disks as {from} and {to}: those of {name} change their names"));
        }

        let present_storage = present.and_then(|t| t.details.instance_storage);
        let Some((before, after)) = present_storage.zip(target.details.instance_storage) else {
            return not_reported(format!("which of {types} has instance store volumes"));
        };
        if before != after {
            return Finding::failed(format!(
                "one of {types} has instance store volumes: the device names on {name} may change"
            ))
            .digested_as(format!("one of {types} has disks of its own: names of those of {name} may change"));
        }

        Finding::passed(to.to_owned())
    })
}

/// NVMe assigns device names in the order in which devices respond, at every boot. If the current type already uses
/// NVMe, earlier boots have shown that the mounts tolerate this.
pub(super) fn disk_names(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let disks = node.instance.details.volumes.len();
    let present = input.current_type(node.instance);
    let judge = |t: &TypeInfo| match (device_naming(t), present.and_then(device_naming)) {
        _ if disks < 2 => Finding::passed("single volume".into()),
        (Some("xen"), _) => Finding::passed("names follow the attachments".into()),
        (Some(as_nvme), Some(now)) if as_nvme == now => {
            Finding::passed("names can already swap at any boot; mount volumes by UUID or label".into())
        }
        (Some(_), _) => Finding::unknown(format!(
            "the device names of {disks} volumes may swap at any boot after the update; their mounts cannot be checked \
             remotely"
        )),
        (None, _) => not_reported(format!("how {} names its devices", t.instance_type)),
    };

    match present {
        Some(present) if node.new_types.is_empty() => judge(present),
        Some(_) | None => node.each_type(input, judge),
    }
}

/// Checks an attachment limit of a type. `what` names the limit, and `unit` names what the node has `attached`.
fn within_limit(
    node: &NodeInput<'_>,
    t: &TypeInfo,
    limit: Option<u32>,
    what: &str,
    attached: u32,
    unit: &str,
) -> Finding {
    let Some(limit) = limit else { return not_reported(format!("how many {what} {} supports", t.instance_type)) };

    let finding = if attached > limit {
        Finding::failed(format!("{} has {attached} {unit}, but {} supports {limit}", node.name, t.instance_type))
    } else {
        Finding::passed(format!("{attached} of {limit}"))
    };
    finding.digested_as(format!("{} has {attached} {unit}, {} takes {limit}", node.name, t.instance_type))
}

pub(super) fn too_many_interfaces(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let attached = node.instance.details.interfaces;
    node.each_type(input, |t| {
        within_limit(node, t, t.details.max_interfaces, "interfaces", attached, "network interfaces")
    })
}

pub(super) fn too_many_volumes(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let details = &node.instance.details;
    let volumes = u32::try_from(details.volumes.len()).unwrap_or(u32::MAX);
    let additional_interfaces = details.interfaces.saturating_sub(1);

    node.each_type(input, |t| {
        let is_shared_limit = t.details.shared_attachments && t.details.hypervisor.as_deref() != Some("xen");
        let attached = if is_shared_limit { volumes.saturating_add(additional_interfaces) } else { volumes };
        within_limit(node, t, t.details.max_volumes, "volumes", attached, "attachments")
    })
}

pub(super) fn ebs_iops(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    input.volumes_of(node, |volumes| {
        let sum = |of: fn(&Volume) -> Option<u32>| volumes.iter().filter_map(|v| of(v)).fold(0, u32::saturating_add);
        let iops = sum(|v| v.iops);
        let throughput = sum(|v| v.throughput);

        node.each_type(input, |t| {
            Finding::worst([
                sustained(input, node, t, "IOPS", iops, |t| t.baseline_iops),
                sustained(input, node, t, "MB/s", throughput, |t| t.baseline_throughput),
            ])
        })
    })
}

/// Checks that a type sustains the provisioned performance of a node's volumes, or at least that of the current type.
fn sustained(
    input: &CheckInput<'_>,
    node: &NodeInput<'_>,
    t: &TypeInfo,
    unit: &str,
    provisioned: u32,
    baseline: fn(&TypeDetails) -> Option<u32>,
) -> Finding {
    if provisioned == 0 {
        return Finding::passed(format!("no {unit} are provisioned"));
    }

    let unknown = |t: &InstanceType| not_reported(format!("how many {unit} {t} sustains"));
    let Some(after) = baseline(&t.details) else { return unknown(&t.instance_type) };
    if after >= provisioned {
        return Finding::passed(format!("{provisioned} of {after} {unit}"));
    }

    let present = &node.instance.instance_type;
    let Some(before) = input.current_type(node.instance).and_then(|current| baseline(&current.details)) else {
        return unknown(present);
    };
    let found = format!(
        "the volumes of {} are provisioned with {provisioned} {unit}, {present} sustains {before}, {} {after}",
        node.name, t.instance_type
    );
    Finding::failed_if(after < before, found)
}

pub(super) fn burstable(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    node.each_type(input, |t| match t.details.burstable {
        None => not_reported(format!("whether {} is burstable", t.instance_type)),
        Some(true) => Finding::failed(format!("{} is burstable and depends on CPU credits", t.instance_type))
            .digested_as(format!("{} earns and spends processor credits", t.instance_type)),
        Some(false) => Finding::passed("fixed performance".into()),
    })
}

pub(super) fn memory_shrinks(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let before = input.current_type(node.instance).and_then(|t| t.details.memory_mib);
    node.each_type(input, |t| match (before, t.details.memory_mib) {
        (Some(before), Some(after)) => {
            let found = format!("{before} MiB to {after} MiB");
            Finding::failed_if(after < before, found)
        }
        (None, _) | (_, None) => {
            not_reported(format!("the memory of {} and {}", node.instance.instance_type, t.instance_type))
        }
    })
}

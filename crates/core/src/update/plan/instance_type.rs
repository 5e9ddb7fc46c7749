//! Preflight checks of the target types: whether each instance will start with them and perform as well as before.

use super::check::{CheckInput, NodeInput};
use super::finding::{Finding, not_reported};
use crate::domain::ids::InstanceType;
use crate::domain::inspection::Volume;
use crate::domain::instance::{TypeDetails, TypeInfo, UEFI_PREFERRED};

pub(super) fn unknown_type(input: &CheckInput<'_>) -> Finding {
    let (known, unknown): (Vec<_>, Vec<_>) = input.survey.types.iter().partition(|(_, info)| info.is_some());
    let names =
        |of: &[(&InstanceType, &Option<TypeInfo>)]| of.iter().map(|(t, _)| t.as_str()).collect::<Vec<_>>().join(", ");
    match (known.is_empty(), unknown.is_empty()) {
        (true, true) => Finding::NOT_APPLICABLE,
        (_, false) => Finding::failed(format!("EC2 has no instance type {} in this region", names(&unknown))),
        (false, true) => Finding::passed(names(&known)),
    }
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
        None => Finding::unknown(format!("{present} was not queried")),
        Some(Err(error)) => input.unanswered(error),
        Some(Ok(None)) => Finding::failed(format!("EC2 no longer offers {present}, which {} uses", node.name))
            .digested_as(format!("EC2 offers no {present} any more, which {} has", node.name)),
        Some(Ok(Some(t))) => offered(node, t),
    }
}

/// Checks that each target type lists a property of the instance as supported.
fn must_support(
    input: &CheckInput<'_>,
    node: &NodeInput<'_>,
    what: &str,
    has: Option<&str>,
    supported: impl Fn(&TypeInfo) -> &[String],
) -> Finding {
    node.each_type(input, |t| {
        let list = supported(t);
        match has {
            _ if list.is_empty() => not_reported(format!("the {what} of {}", t.instance_type)),
            None => not_reported(format!("the {what} of {}", node.instance.id)),
            Some(has) if list.iter().any(|s| s == has) => Finding::passed(has.to_owned()),
            Some(has) => Finding::failed(format!("{} is {}, {} is {has}", t.instance_type, list.join("/"), node.name)),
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
    // A `uefi-preferred` image boots in either mode. Without a boot mode, the architecture's default applies.
    if mode == Some(UEFI_PREFERRED) {
        return node.each_type(input, |_| Finding::passed(UEFI_PREFERRED.into()));
    }
    let arm = node.instance.architecture.as_deref() == Some("arm64");
    let mode = mode.or(Some(if arm { "uefi" } else { "legacy-bios" }));
    must_support(input, node, "boot modes", mode, |t| &t.details.boot_modes)
}

pub(super) fn ena(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    // EC2 omits the attribute where it is off. An instance whose current type requires ENA must have it.
    let of_current_type = || Some(input.current_type(node.instance)?.details.ena.as_deref()? == "required");
    let is_enabled = node.instance.details.ena.or_else(of_current_type);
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
    let bare = || Some("nitro").filter(|_| t.details.bare_metal == Some(true));
    t.details.hypervisor.as_deref().or_else(bare)
}

/// Device names change with the hypervisor, and when instance store volumes are added or removed.
pub(super) fn hypervisor(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let present = input.current_type(node.instance);
    node.each_type(input, |t| {
        let types = format!("{} and {}", node.instance.instance_type, t.instance_type);
        let instance_store = |t: &TypeInfo| t.details.instance_storage;
        match (present.and_then(device_naming), device_naming(t)) {
            (Some(from), Some(to)) if from != to => Finding::failed(format!(
                "{types} name disks as {from} and {to}: the device names on {} will change",
                node.name
            ))
            .digested_as(format!("{types} name disks as {from} and {to}: those of {} change their names", node.name)),
            (Some(_), Some(to)) => match (present.and_then(instance_store), instance_store(t)) {
                (Some(before), Some(after)) if before != after => Finding::failed(format!(
                    "one of {types} has instance store volumes: the device names on {} may change",
                    node.name
                ))
                .digested_as(format!(
                    "one of {types} has disks of its own: names of those of {} may change",
                    node.name
                )),
                (Some(_), Some(_)) => Finding::passed(to.to_owned()),
                (None, _) | (_, None) => not_reported(format!("which of {types} has instance store volumes")),
            },
            (None, _) | (_, None) => not_reported(format!("the hypervisors of {types}")),
        }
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
    match present.filter(|_| node.new_types.is_empty()) {
        Some(present) => judge(present),
        None => node.each_type(input, judge),
    }
}

/// Checks an attachment limit of a type. `what` names the limit, and `has` is the node's count and its unit.
fn within_limit(node: &NodeInput<'_>, t: &TypeInfo, limit: Option<u32>, what: &str, has: (u32, &str)) -> Finding {
    let (has, attached) = has;
    match limit {
        None => not_reported(format!("how many {what} {} supports", t.instance_type)),
        Some(limit) => {
            let found = || format!("{} has {has} {attached}, but {} supports {limit}", node.name, t.instance_type);
            Finding::unless((has > limit).then(found), &format!("{has} of {limit}"))
                .digested_as(format!("{} has {has} {attached}, {} takes {limit}", node.name, t.instance_type))
        }
    }
}

pub(super) fn too_many_interfaces(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let has = (node.instance.details.interfaces, "network interfaces");
    node.each_type(input, |t| within_limit(node, t, t.details.max_interfaces, "interfaces", has))
}

pub(super) fn too_many_volumes(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let details = &node.instance.details;
    let volumes = u32::try_from(details.volumes.len()).unwrap_or(u32::MAX);
    node.each_type(input, |t| {
        let shared = t.details.shared_attachments && t.details.hypervisor.as_deref() != Some("xen");
        let has = if shared { volumes.saturating_add(details.interfaces.saturating_sub(1)) } else { volumes };
        within_limit(node, t, t.details.max_volumes, "volumes", (has, "attachments"))
    })
}

pub(super) fn ebs_iops(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    input.volumes_of(node, |volumes| {
        let sum = |of: fn(&Volume) -> Option<u32>| volumes.iter().filter_map(|v| of(v)).fold(0, u32::saturating_add);
        let (iops, throughput) = (sum(|v| v.iops), sum(|v| v.throughput));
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
    of: fn(&TypeDetails) -> Option<u32>,
) -> Finding {
    let present = &node.instance.instance_type;
    let unknown = |t: &InstanceType| not_reported(format!("how many {unit} {t} sustains"));
    match (of(&t.details), input.current_type(node.instance).and_then(|p| of(&p.details))) {
        _ if provisioned == 0 => Finding::passed(format!("no {unit} are provisioned")),
        (None, _) => unknown(&t.instance_type),
        (Some(after), _) if after >= provisioned => Finding::passed(format!("{provisioned} of {after} {unit}")),
        (Some(_), None) => unknown(present),
        (Some(after), Some(before)) => {
            let found = format!(
                "the volumes of {} are provisioned with {provisioned} {unit}, {present} sustains {before}, {} {after}",
                node.name, t.instance_type
            );
            Finding::failed_if(after < before, found)
        }
    }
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

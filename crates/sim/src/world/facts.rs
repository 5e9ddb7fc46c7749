//! Attributes and permissions that EC2 and the nodes report. The defaults are healthy; tests modify them to introduce
//! problems.

use std::collections::{BTreeMap, BTreeSet};

use super::types::instance_id;
use crate::model::{NodeIx, WorldConfig};
use esdb_rollout_core::domain::ids::InstanceId;
use esdb_rollout_core::domain::inspection::{ScheduledEvent, Snapshot, Volume};
use esdb_rollout_core::domain::instance::{InstanceDetails, TypeDetails, UEFI_PREFERRED};

/// The attributes of one instance.
#[derive(Clone, Debug)]
pub struct InstanceFacts {
    /// `ebs` or `instance-store`.
    pub root_device: String,
    /// `spot`, or `None` for an on-demand instance.
    pub lifecycle: Option<String>,
    /// The Auto Scaling group it belongs to.
    pub auto_scaling_group: Option<String>,
    /// Whether hibernation is configured.
    pub hibernation: bool,
    /// The remaining fields of `DescribeInstances`.
    pub details: InstanceDetails,
    /// `disableApiStop`.
    pub stop_protected: bool,
    /// `instanceInitiatedShutdownBehavior`.
    pub shutdown_behavior: String,
    /// The scheduled events.
    pub events: Vec<ScheduledEvent>,
    /// The attached volumes.
    pub volumes: Vec<Volume>,
}

/// The attributes and permissions of the whole simulated account.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The attributes of each instance, by node index.
    pub instances: Vec<InstanceFacts>,
    /// Overrides for instance type details, which are otherwise derived from the type's name.
    pub types: BTreeMap<String, TypeDetails>,
    /// Pairs of an instance type and a zone that does not offer it.
    pub not_offered: BTreeSet<(String, String)>,
    /// Actions that are not authorized.
    pub denied: BTreeSet<String>,
    /// Instances for which IAM denies every modification.
    pub denied_instances: BTreeSet<InstanceId>,
    /// Instance types that IAM denies as the target of a resize.
    pub denied_types: BTreeSet<String>,
    /// The id of the running scavenge, by node.
    pub scavenges: BTreeMap<NodeIx, String>,
    pub snapshots: Vec<Snapshot>,
    /// Whether the nodes from 26.2 on report `IsDataPlaneNode`. Their elections do not change.
    pub uses_kontrol_plane: bool,
}

impl Facts {
    pub(super) fn new(config: &WorldConfig) -> Facts {
        let instances = (0..config.voters + config.replicas).map(|n| {
            let volume = format!("vol-{:017x}", 10 + n);
            let instance = instance_id(n);
            InstanceFacts {
                root_device: "ebs".into(),
                lifecycle: None,
                auto_scaling_group: None,
                hibernation: false,
                details: InstanceDetails {
                    virtualization: Some("hvm".into()),
                    ena: Some(true),
                    boot_mode: Some(UEFI_PREFERRED.into()),
                    interfaces: 1,
                    volumes: vec![volume.clone()],
                    ebs_optimized: Some(false),
                    tenancy: Some("default".into()),
                    ..InstanceDetails::default()
                },
                stop_protected: false,
                shutdown_behavior: "stop".into(),
                events: Vec::new(),
                volumes: vec![Volume { id: volume, instance, iops: Some(3000), throughput: Some(125), kms_key: None }],
            }
        });
        Facts {
            instances: instances.collect(),
            types: BTreeMap::new(),
            not_offered: BTreeSet::new(),
            denied: BTreeSet::new(),
            denied_instances: BTreeSet::new(),
            denied_types: BTreeSet::new(),
            scavenges: BTreeMap::new(),
            snapshots: Vec::new(),
            uses_kontrol_plane: false,
        }
    }

    /// Returns the `DescribeInstanceTypes` details of an offered type.
    pub fn type_details(&self, instance_type: &str, architecture: &str) -> TypeDetails {
        self.types.get(instance_type).cloned().unwrap_or_else(|| by_name(instance_type, architecture))
    }
}

/// Derives the details of a type from its name, approximating AWS's naming scheme.
fn by_name(instance_type: &str, architecture: &str) -> TypeDetails {
    let (family, size) = instance_type.split_once('.').unwrap_or((instance_type, "large"));
    let vcpus = match size.strip_suffix("xlarge") {
        Some("") => 4,
        Some(times) => times.parse::<u32>().unwrap_or(1) * 4,
        None => 2,
    };
    let metal = size.starts_with("metal");
    let xen = ["t2", "m4", "c4", "r4"].contains(&family);
    let gib_per_vcpu = match family.as_bytes().first() {
        Some(b'c') => 2,
        Some(b'r') => 8,
        _ => 4,
    };
    let hypervisor = if xen { "xen" } else { "nitro" };

    let words = |list: &[&str]| list.iter().map(|w| (*w).to_owned()).collect();
    TypeDetails {
        vcpus: Some(vcpus),
        cores: Some(vcpus / 2),
        threads_per_core: Some(2),
        memory_mib: Some(u64::from(vcpus) * gib_per_vcpu * 1024),
        hypervisor: if metal { None } else { Some(hypervisor.into()) },
        bare_metal: Some(metal),
        virtualization: words(&["hvm"]),
        ena: Some(if xen { "supported" } else { "required" }.into()),
        boot_modes: if architecture == "arm64" { words(&["uefi"]) } else { words(&["legacy-bios", "uefi"]) },
        max_interfaces: Some(if vcpus > 2 { 4 } else { 3 }),
        max_volumes: Some(if xen { 39 } else { 27 }),
        shared_attachments: true,
        ebs_optimized: Some(if family == "t2" { "unsupported" } else { "default" }.into()),
        baseline_iops: Some((vcpus * 1500).max(3600)),
        baseline_throughput: Some((vcpus * 40).max(125)),
        burstable: Some(family.starts_with('t')),
        instance_storage: Some(family.ends_with('d')),
    }
}

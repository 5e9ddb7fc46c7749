//! Preflight checks of the instances: whether each can be stopped and will start again with its data.

use std::collections::BTreeMap;

use jiff::SignedDuration;

use super::check::{CheckInput, CheckVerdict, OneNode, untold};
use crate::domain::inspection::{Attributes, Ec2Answer, ScheduledEvent};
use crate::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceState};
use crate::update::spec::Operation;

/// A scheduled event within this time, plus the requested delays between nodes, counts as imminent. An update of a few
/// nodes takes hours at most.
const EVENT_IS_NEAR: SignedDuration = SignedDuration::from_hours(24);

/// An update of a single node stops and starts its instance within this time.
const MOVES_WITHIN: SignedDuration = SignedDuration::from_hours(1);

pub(super) fn instance_state(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let found = format!("{node} is {}", node.instance.state);
    let needs_it_running = matches!(scene.spec.operation(), Operation::Reboot | Operation::Scavenge(_));
    match node.instance.state {
        InstanceState::Stopped | InstanceState::Stopping if needs_it_running => CheckVerdict::Failed(found),
        InstanceState::Running => CheckVerdict::Passed("running".into()),
        // Only a warning, because a node that is down is updated first.
        InstanceState::Stopped | InstanceState::Pending | InstanceState::Stopping => CheckVerdict::Warned(found),
        InstanceState::ShuttingDown | InstanceState::Terminated | InstanceState::Unrecognized => {
            CheckVerdict::Failed(found)
        }
    }
}

pub(super) fn instance_store_root(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match node.instance.root_device.as_deref() {
        None => untold(format!("the root device type of {}", node.instance.id)),
        Some("instance-store") => CheckVerdict::Failed(format!("{node} has an instance-store root")),
        Some(other) => CheckVerdict::Passed(other.to_owned()),
    }
}

pub(super) fn instance_store_data(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let present = &node.instance.instance_type;
    match scene.present_type(node.instance).and_then(|t| t.details.instance_storage) {
        None => untold(format!("whether {present} has instance store volumes")),
        Some(false) => CheckVerdict::Passed("none".into()),
        Some(true) => CheckVerdict::Failed(format!(
            "{present} of {} has instance store volumes, which are empty after a stop",
            node.name
        )),
    }
}

fn attribute<T>(
    scene: &CheckInput<'_>,
    node: &OneNode<'_>,
    pick: fn(&Attributes) -> &Ec2Answer<T>,
    judge: impl FnOnce(&T) -> CheckVerdict,
) -> CheckVerdict {
    let attributes = scene.survey.inspection.attributes.get(&node.instance.id);
    scene.answered(attributes.map(pick), &format!("{} was", node.instance.id), judge)
}

pub(super) fn stop_protection(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let judge = |protected: &bool| {
        CheckVerdict::unless(protected.then(|| format!("{node} has stop protection enabled")), "off")
    };
    attribute(scene, node, |a| &a.stop_protected, judge)
}

pub(super) fn terminate_on_shutdown(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let judge = |behavior: &String| {
        CheckVerdict::unless((behavior != "stop").then(|| format!("{node} is set to {behavior}")), behavior)
    };
    attribute(scene, node, |a| &a.shutdown_behavior, judge)
}

pub(super) fn spot_instance(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let lifecycle = node.instance.lifecycle.as_deref().unwrap_or("on-demand");
    CheckVerdict::unless((lifecycle == "spot").then(|| format!("{node} is a Spot instance")), lifecycle)
}

pub(super) fn hibernation(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let found = node.instance.hibernation.then(|| format!("{node} has hibernation configured"));
    CheckVerdict::unless(found, "not configured")
}

pub(super) fn auto_scaling_group(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    CheckVerdict::unless(
        node.instance.auto_scaling_group.as_ref().map(|group| format!("{node} belongs to {group}")),
        "none",
    )
}

/// Prefixes of the tag keys that cluster managers put on their instances.
const MANAGER_TAGS: [(&str, &str); 9] = [
    ("kubernetes.io/cluster/", "Kubernetes"),
    ("KubernetesCluster", "Kubernetes"),
    ("karpenter.sh/", "Karpenter"),
    ("karpenter.k8s.aws/", "Karpenter"),
    ("eks:", "EKS"),
    ("aws:eks:", "EKS"),
    ("sigs.k8s.io/cluster-api-provider-aws/", "Cluster API"),
    ("aws:elasticmapreduce:", "EMR"),
    ("spotinst:", "Spot by Flexera"),
];

pub(super) fn cluster_manager(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let manager = |key: &String| MANAGER_TAGS.iter().find(|(begins, _)| key.starts_with(begins)).map(|(_, by)| *by);
    let mut tags = node.instance.details.tags.keys();
    let found =
        tags.find_map(|key| Some(format!("{node} is managed by {}, according to its tag {key}", manager(key)?)));
    CheckVerdict::unless(found, "no matching tag")
}

/// The latest expected end of the update. `None` if a maintenance window or approval gate can delay it indefinitely.
fn may_last_until(scene: &CheckInput<'_>) -> Option<jiff::Timestamp> {
    let request = scene.request;
    if request.window.is_some() || request.gates.as_ref().is_some_and(|gates| !gates.is_empty()) {
        return None;
    }
    let begins = request.not_before.map_or(scene.observed.wall, |at| at.max(scene.observed.wall));
    let rests = request.dwell_seconds.unwrap_or(0.0) * scene.order.len() as f64;
    let lasts = SignedDuration::try_from_secs_f64(rests).ok()?.checked_add(EVENT_IS_NEAR)?;
    begins.checked_add(lasts).ok()
}

/// Checks every member, because an event on another voter while the current node is down also costs the quorum.
pub(super) fn scheduled_event(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let is_alone = node.to_be_done && scene.order.len() == 1;
    let judge = |e: &ScheduledEvent| {
        let when = e.not_before.map_or("at an unspecified time".into(), |at| format!("not before {at}"));
        let left_alone = if node.to_be_done { "" } else { "; this node is not being updated" };
        let found = format!("{node}: {} {when}{left_alone}", e.code);
        match (e.not_before, may_last_until(scene)) {
            (Some(at), Some(until)) if at > until => CheckVerdict::Warned(found),
            // The stop and start move the instance to another host before the event, and no other node is affected.
            (Some(at), Some(_)) if is_alone && at.duration_since(scene.observed.wall) > MOVES_WITHIN => {
                CheckVerdict::Warned(found)
            }
            (Some(_) | None, _) => CheckVerdict::Failed(found),
        }
    };
    scene.answered(scene.survey.inspection.events.as_ref(), &format!("{} was", node.instance.id), |events| {
        let live = events.get(&node.instance.id).into_iter().flatten().filter(|e| !e.is_over()).map(judge);
        CheckVerdict::worst(live.chain([CheckVerdict::Passed("none".into())]))
    })
}

pub(super) fn fence(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    if !scene.observed.policy.fence {
        return CheckVerdict::NotApplicable;
    }
    let anothers = node.instance.fence().filter(|_| node.instance.fenced_by_another(scene.observed.update));
    CheckVerdict::unless(anothers.map(|value| format!("{node} is tagged {FENCE_TAG} = {value}")), "none")
}

pub(super) fn hold_tag(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let (name, id) = (node.name, &node.instance.id);
    let stays = "so it will stay stopped for ten minutes, or until you remove the tag";
    let found = node.instance.is_held().then(|| format!("{name} ({id}) has the tag {HOLD_TAG}, {stays}"));
    CheckVerdict::unless(found, "none")
}

pub(super) fn placement_group(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let group = node.instance.details.placement_group.as_ref();
    CheckVerdict::unless(group.map(|group| format!("{node} is in {group}")), "none")
}

pub(super) fn dedicated_host(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match node.instance.details.tenancy.as_deref() {
        Some("host") => CheckVerdict::Failed(format!("{node} runs on a dedicated host")),
        Some(other) => CheckVerdict::Passed(other.to_owned()),
        None => untold(format!("the tenancy of {}", node.instance.id)),
    }
}

pub(super) fn capacity_not_held(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let failed = [placement_group(scene, node), dedicated_host(scene, node)].into_iter();
    let found = failed.filter(|verdict| matches!(verdict, CheckVerdict::Failed(_)));
    CheckVerdict::worst(found.chain([CheckVerdict::Passed("no placement group and no dedicated host".into())]))
}

pub(super) fn capacity_reservation(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let target = node.instance.details.capacity_reservation.as_ref();
    CheckVerdict::unless(target.map(|target| format!("{node} is bound to {target}")), "none")
}

/// Only T2 instances lose their CPU credits at a stop. T3 and later keep them for a week.
pub(super) fn credits_lost(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let present = &node.instance.instance_type;
    let loses = present.as_str().starts_with("t2.");
    let found = loses.then(|| format!("{} is {present}: a stop discards its accrued CPU credits", node.name));
    CheckVerdict::unless(found, "not a T2 instance")
}

/// A type change resets the CPU options to the new type's defaults, and so does a rollback.
pub(super) fn cpu_options(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let present = &node.instance.instance_type;
    let details = &node.instance.details;
    let usual = scene.present_type(node.instance).map(|t| &t.details);
    let cores = details.cores.zip(usual.and_then(|t| t.cores));
    let threads = details.threads_per_core.zip(usual.and_then(|t| t.threads_per_core));
    match (cores, threads) {
        (Some((cores, usual_cores)), Some((threads, usual_threads))) => {
            let found = format!(
                "{} has {cores} cores with {threads} threads each, {present} defaults to {usual_cores} with \
                 {usual_threads}",
                node.name
            );
            CheckVerdict::failed_if((cores, threads) != (usual_cores, usual_threads), found)
        }
        (None, _) | (_, None) => untold(format!("the CPU cores of {} and {present}", node.instance.id)),
    }
}

pub(super) fn encrypted_volumes(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    scene.volumes_of(node, |volumes| {
        let mut keys: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for v in volumes {
            if let Some(key) = &v.kms_key {
                keys.entry(key).or_default().push(&v.id);
            }
        }
        if keys.is_empty() {
            return CheckVerdict::Passed("no encrypted volume".into());
        }
        let by_key = keys.iter().map(|(key, volumes)| format!("{} with {key}", volumes.join(" and ")));
        CheckVerdict::Unknown(format!(
            "volumes of {} are encrypted: {}",
            node.name,
            by_key.collect::<Vec<_>>().join(", ")
        ))
    })
}

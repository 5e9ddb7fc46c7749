//! Preflight checks of the instances: whether each can be stopped and will start again with its data.

use std::collections::BTreeMap;

use jiff::SignedDuration;

use super::check::{CheckInput, CheckVerdict, NodeInput, not_reported};
use crate::domain::inspection::{Attributes, Ec2Answer, ScheduledEvent};
use crate::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceState};
use crate::update::spec::Operation;

/// A scheduled event within this time, plus the requested delays between nodes, counts as imminent. An update of a few
/// nodes takes hours at most.
const IMMINENT_EVENT: SignedDuration = SignedDuration::from_hours(24);

/// An update of a single node stops and starts its instance within this time.
const MOVES_WITHIN: SignedDuration = SignedDuration::from_hours(1);

pub(super) fn instance_state(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let found = format!("{node} is {}", node.instance.state);
    let needs_it_running = matches!(input.spec.operation(), Operation::Reboot | Operation::Scavenge(_));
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

pub(super) fn instance_store_root(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    match node.instance.root_device.as_deref() {
        None => not_reported(format!("the root device type of {}", node.instance.id)),
        Some("instance-store") => CheckVerdict::Failed(format!("{node} has an instance-store root")),
        Some(other) => CheckVerdict::Passed(other.to_owned()),
    }
}

pub(super) fn instance_store_data(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let present = &node.instance.instance_type;
    match input.current_type(node.instance).and_then(|t| t.details.instance_storage) {
        None => not_reported(format!("whether {present} has instance store volumes")),
        Some(false) => CheckVerdict::Passed("none".into()),
        Some(true) => CheckVerdict::Failed(format!(
            "{present} of {} has instance store volumes, which are empty after a stop",
            node.name
        )),
    }
}

fn attribute<T>(
    input: &CheckInput<'_>,
    node: &NodeInput<'_>,
    pick: fn(&Attributes) -> &Ec2Answer<T>,
    judge: impl FnOnce(&T) -> CheckVerdict,
) -> CheckVerdict {
    let attributes = input.survey.inspection.attributes.get(&node.instance.id);
    input.with_response(attributes.map(pick), &format!("{} was", node.instance.id), judge)
}

pub(super) fn stop_protection(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let judge = |protected: &bool| {
        CheckVerdict::unless(protected.then(|| format!("{node} has stop protection enabled")), "off")
    };
    attribute(input, node, |a| &a.stop_protected, judge)
}

pub(super) fn terminate_on_shutdown(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let judge = |behavior: &String| {
        CheckVerdict::unless((behavior != "stop").then(|| format!("{node} is set to {behavior}")), behavior)
    };
    attribute(input, node, |a| &a.shutdown_behavior, judge)
}

pub(super) fn spot_instance(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let lifecycle = node.instance.lifecycle.as_deref().unwrap_or("on-demand");
    CheckVerdict::unless((lifecycle == "spot").then(|| format!("{node} is a Spot instance")), lifecycle)
}

pub(super) fn hibernation(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let found = node.instance.hibernation.then(|| format!("{node} has hibernation configured"));
    CheckVerdict::unless(found, "not configured")
}

pub(super) fn auto_scaling_group(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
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

pub(super) fn cluster_manager(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let manager = |key: &String| MANAGER_TAGS.iter().find(|(start, _)| key.starts_with(start)).map(|(_, by)| *by);
    let mut tags = node.instance.details.tags.keys();
    let found =
        tags.find_map(|key| Some(format!("{node} is managed by {}, according to its tag {key}", manager(key)?)));
    CheckVerdict::unless(found, "no matching tag")
}

/// The latest expected end of the update. `None` if a maintenance window or approval gate can delay it indefinitely.
fn latest_end(input: &CheckInput<'_>) -> Option<jiff::Timestamp> {
    let request = input.request;
    if request.window.is_some() || request.gates.as_ref().is_some_and(|gates| !gates.is_empty()) {
        return None;
    }
    let start = request.not_before.map_or(input.observed.wall, |at| at.max(input.observed.wall));
    let delays = request.dwell_seconds.unwrap_or(0.0) * input.order.len() as f64;
    let duration = SignedDuration::try_from_secs_f64(delays).ok()?.checked_add(IMMINENT_EVENT)?;
    start.checked_add(duration).ok()
}

/// Checks every member, because an event on another voter while the current node is down also costs the quorum.
pub(super) fn scheduled_event(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let is_alone = node.to_be_done && input.order.len() == 1;
    let judge = |e: &ScheduledEvent| {
        let when = e.not_before.map_or("at an unspecified time".into(), |at| format!("not before {at}"));
        let skipped = if node.to_be_done { "" } else { "; this node is not being updated" };
        let found = format!("{node}: {} {when}{skipped}", e.code);
        match (e.not_before, latest_end(input)) {
            (Some(at), Some(until)) if at > until => CheckVerdict::Warned(found),
            // The stop and start move the instance to another host before the event, and no other node is affected.
            (Some(at), Some(_)) if is_alone && at.duration_since(input.observed.wall) > MOVES_WITHIN => {
                CheckVerdict::Warned(found)
            }
            (Some(_) | None, _) => CheckVerdict::Failed(found),
        }
    };
    input.with_response(input.survey.inspection.events.as_ref(), &format!("{} was", node.instance.id), |events| {
        let live = events.get(&node.instance.id).into_iter().flatten().filter(|e| !e.is_over()).map(judge);
        CheckVerdict::worst(live.chain([CheckVerdict::Passed("none".into())]))
    })
}

pub(super) fn fence(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    if !input.observed.policy.fence {
        return CheckVerdict::NotApplicable;
    }
    let other_update = node.instance.fence().filter(|_| node.instance.fenced_by_another(input.observed.update));
    CheckVerdict::unless(other_update.map(|value| format!("{node} is tagged {FENCE_TAG} = {value}")), "none")
}

pub(super) fn hold_tag(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let (name, id) = (node.name, &node.instance.id);
    let stays = "so it will stay stopped for ten minutes, or until you remove the tag";
    let found = node.instance.is_held().then(|| format!("{name} ({id}) has the tag {HOLD_TAG}, {stays}"));
    CheckVerdict::unless(found, "none")
}

pub(super) fn placement_group(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let group = node.instance.details.placement_group.as_ref();
    CheckVerdict::unless(group.map(|group| format!("{node} is in {group}")), "none")
}

pub(super) fn dedicated_host(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    match node.instance.details.tenancy.as_deref() {
        Some("host") => CheckVerdict::Failed(format!("{node} runs on a dedicated host")),
        Some(other) => CheckVerdict::Passed(other.to_owned()),
        None => not_reported(format!("the tenancy of {}", node.instance.id)),
    }
}

pub(super) fn capacity_not_held(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let failed = [placement_group(input, node), dedicated_host(input, node)].into_iter();
    let found = failed.filter(|verdict| matches!(verdict, CheckVerdict::Failed(_)));
    CheckVerdict::worst(found.chain([CheckVerdict::Passed("no placement group and no dedicated host".into())]))
}

pub(super) fn capacity_reservation(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let target = node.instance.details.capacity_reservation.as_ref();
    CheckVerdict::unless(target.map(|target| format!("{node} is bound to {target}")), "none")
}

/// Only T2 instances lose their CPU credits at a stop. T3 and later keep them for a week.
pub(super) fn credits_lost(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let present = &node.instance.instance_type;
    let loses = present.as_str().starts_with("t2.");
    let found = loses.then(|| format!("{} is {present}: a stop discards its accrued CPU credits", node.name));
    CheckVerdict::unless(found, "not a T2 instance")
}

/// A type change resets the CPU options to the new type's defaults, and so does a rollback.
pub(super) fn cpu_options(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let present = &node.instance.instance_type;
    let details = &node.instance.details;
    let usual = input.current_type(node.instance).map(|t| &t.details);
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
        (None, _) | (_, None) => not_reported(format!("the CPU cores of {} and {present}", node.instance.id)),
    }
}

pub(super) fn encrypted_volumes(input: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    input.volumes_of(node, |volumes| {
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

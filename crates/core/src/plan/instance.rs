//! Preflight checks of the instances: whether each can be stopped and will start again with its data.

use std::collections::BTreeMap;

use jiff::SignedDuration;

use super::check::{CheckInput, NodeInput, TypeResponse};
use super::finding::{Finding, not_reported};
use super::replicas;
use crate::domain::inspection::{Attributes, Ec2Answer, ScheduledEvent, Unanswered};
use crate::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceState};
use crate::domain::words::count;
use crate::event::Operation;

/// A scheduled event counts as imminent if it is due within this time plus the requested delays between nodes. An
/// update of a few nodes takes hours at most.
const IMMINENT_EVENT: SignedDuration = SignedDuration::from_hours(24);

/// An update of a single node stops and starts its instance within this time.
const MOVES_WITHIN: SignedDuration = SignedDuration::from_hours(1);

pub(super) fn instance_state(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let found = format!("{node} is {}", node.instance.state);
    let needs_it_running = matches!(input.spec.operation(), Operation::Reboot | Operation::Scavenge(_));
    match node.instance.state {
        InstanceState::Stopped | InstanceState::Stopping if needs_it_running => Finding::failed(found),
        InstanceState::Running => Finding::passed("running".into()),
        // Only a warning, because a node that is down is updated first.
        InstanceState::Stopped | InstanceState::Pending | InstanceState::Stopping => Finding::warned(found),
        InstanceState::ShuttingDown | InstanceState::Terminated | InstanceState::Unrecognized => Finding::failed(found),
    }
}

pub(super) fn instance_store_root(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match node.instance.root_device.as_deref() {
        None => not_reported(format!("the root device type of {}", node.instance.id)),
        Some("instance-store") => Finding::failed(format!("{node} has an instance-store root")),
        Some(other) => Finding::passed(other.to_owned()),
    }
}

pub(super) fn instance_store_data(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let present = &node.instance.instance_type;

    // A stopped instance has nothing left to lose, and a rollback must not wait.
    let needs_an_answer = !node.instance.state.is_off() && !input.is_rollback();
    if needs_an_answer && let TypeResponse::Failed(error) = input.current_type_response(node.instance) {
        return undescribed_type(node, error);
    }

    match input.current_type(node.instance).and_then(|t| t.details.instance_storage) {
        None => not_reported(format!("whether {present} has instance store volumes")),
        Some(false) => Finding::passed("none".into()),
        Some(true) => Finding::failed(format!(
            "{present} of {} has instance store volumes, which are empty after a stop",
            node.name
        ))
        .digested_as(format!("{present} of {} has disks of its own, which are empty after a stop", node.name)),
    }
}

/// The finding if EC2 did not describe the instance's type. It depends on the observer, so it is not digested.
fn undescribed_type(node: &NodeInput<'_>, error: &Unanswered) -> Finding {
    if error.may_pass() {
        return Finding::pending(error.why.clone());
    }

    let present = &node.instance.instance_type;
    let found = format!("{present} of {} may have instance store volumes: {}", node.name, error.why);
    Finding::failed(found).digested_as(String::new()).advising(
        "EC2's description of the type, because instance store volumes are empty after a stop",
        "allow ec2:DescribeInstanceTypes in the IAM policy of the worker's role; or, if the type has no instance \
         store, add `--waive instanceStoreData --why REASON`",
    )
}

fn attribute<T>(
    input: &CheckInput<'_>,
    node: &NodeInput<'_>,
    pick: fn(&Attributes) -> &Ec2Answer<T>,
    judge: impl FnOnce(&T) -> Finding,
) -> Finding {
    let attributes = input.survey.inspection.attributes.get(&node.instance.id);
    input.with_response(attributes.map(pick), &format!("{} was", node.instance.id), judge)
}

pub(super) fn stop_protection(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let judge = |protected: &bool| {
        Finding::unless(protected.then(|| format!("{node} has stop protection enabled")), "off")
            .digested_as(format!("{node} is protected"))
    };
    attribute(input, node, |a| &a.stop_protected, judge)
}

pub(super) fn terminate_on_shutdown(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let judge = |behavior: &String| {
        Finding::unless((behavior != "stop").then(|| format!("{node} is set to {behavior}")), behavior)
    };
    attribute(input, node, |a| &a.shutdown_behavior, judge)
}

pub(super) fn spot_instance(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let lifecycle = node.instance.lifecycle.as_deref().unwrap_or("on-demand");
    Finding::unless((lifecycle == "spot").then(|| format!("{node} is a Spot instance")), lifecycle)
}

pub(super) fn hibernation(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let found = node.instance.hibernation.then(|| format!("{node} has hibernation configured"));
    Finding::unless(found, "not configured")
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

pub(super) fn cluster_manager(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    for key in node.instance.details.tags.keys() {
        if let Some((_, manager)) = MANAGER_TAGS.iter().find(|(prefix, _)| key.starts_with(prefix)) {
            return Finding::failed(format!("{node} is managed by {manager}, according to its tag {key}"))
                .digested_as(format!("{node} is managed by {manager}, as its tag {key} says"));
        }
    }
    Finding::passed("no matching tag".into())
}

/// The latest expected end of the update. `None` if a maintenance window or approval gate can delay it indefinitely.
fn latest_end(input: &CheckInput<'_>) -> Option<jiff::Timestamp> {
    let request = input.request;
    if request.window.is_some() || request.gates.as_ref().is_some_and(|gates| !gates.is_empty()) {
        return None;
    }

    let start = request.not_before.map_or(input.observed.wall, |at| at.max(input.observed.wall));
    let delay_seconds = request.dwell_seconds.unwrap_or(0.0) * input.order.len() as f64;
    let delays = SignedDuration::try_from_secs_f64(delay_seconds).ok()?;
    let duration = delays.checked_add(IMMINENT_EVENT)?;
    start.checked_add(duration).ok()
}

/// Checks every member, because an event on another voter while the current node is down also costs the quorum.
pub(super) fn scheduled_event(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    input.with_response(input.survey.inspection.events.as_ref(), &format!("{} was", node.instance.id), |events| {
        let upcoming = events.get(&node.instance.id).into_iter().flatten().filter(|event| !event.is_over());
        let findings = upcoming.map(|event| event_finding(input, node, event));
        Finding::worst(findings.chain([Finding::passed("none".into())]))
    })
}

fn event_finding(input: &CheckInput<'_>, node: &NodeInput<'_>, event: &ScheduledEvent) -> Finding {
    let describe = |if_undated: &str, if_not_updated: &str| {
        let when = match event.not_before {
            Some(at) => format!("not before {at}"),
            None => if_undated.to_owned(),
        };
        format!("{node}: {} {when}{}", event.code, if node.to_be_done { "" } else { if_not_updated })
    };

    let found = describe("at an unspecified time", "; this node is not being updated");
    let finding =
        if endangers_the_update(input, node, event) { Finding::failed(found) } else { Finding::warned(found) };
    finding.digested_as(describe("at a time not told", ", to which nothing is to be done"))
}

/// Whether a scheduled event may take its node down while the update needs it.
fn endangers_the_update(input: &CheckInput<'_>, node: &NodeInput<'_>, event: &ScheduledEvent) -> bool {
    // A replica that is down or unreachable blocks no other node.
    if replicas::seems_absent(input, node.name) {
        return false;
    }

    let Some(due) = event.not_before else { return true };
    let Some(update_ends) = latest_end(input) else { return true };
    if due > update_ends {
        return false;
    }

    // The update of this single node ends before the event, so the event cannot coincide with another outage.
    let is_only_node = node.to_be_done && input.order.len() == 1;
    let ends_before_event = is_only_node && due.duration_since(input.observed.wall) > MOVES_WITHIN;
    !ends_before_event
}

pub(super) fn fence(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    if !input.observed.policy.fence {
        return Finding::NOT_APPLICABLE;
    }

    match node.instance.fence() {
        Some(value) if node.instance.fenced_by_another(input.observed.update) => {
            Finding::failed(format!("{node} is tagged {FENCE_TAG} = {value}"))
        }
        Some(_) | None => Finding::passed("none".into()),
    }
}

pub(super) fn hold_tag(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let name = node.name;
    let id = &node.instance.id;
    let stays = "so it will stay stopped for ten minutes, or until you remove the tag";
    let found = node.instance.is_held().then(|| format!("{name} ({id}) has the tag {HOLD_TAG}, {stays}"));
    Finding::unless(found, "none")
}

pub(super) fn placement_group(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let group = node.instance.details.placement_group.as_ref();
    Finding::unless(group.map(|group| format!("{node} is in {group}")), "none")
}

pub(super) fn dedicated_host(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match node.instance.details.tenancy.as_deref() {
        Some("host") => Finding::failed(format!("{node} runs on a dedicated host")),
        Some(other) => Finding::passed(other.to_owned()),
        None => not_reported(format!("the tenancy of {}", node.instance.id)),
    }
}

pub(super) fn capacity_reservation(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let target = node.instance.details.capacity_reservation.as_ref();
    Finding::unless(target.map(|target| format!("{node} is bound to {target}")), "none")
}

/// Only T2 instances lose their CPU credits at a stop. T3 and later keep them for a week.
pub(super) fn credits_lost(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let present = &node.instance.instance_type;
    let loses = present.as_str().starts_with("t2.");
    let found = loses.then(|| format!("{} is {present}: a stop discards its accrued CPU credits", node.name));
    Finding::unless(found, "not a T2 instance")
        .digested_as(format!("{} is {present}: a stop takes the credits that it has earned", node.name))
}

/// AWS does not document whether custom CPU options survive a type change.
pub(super) fn cpu_options(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let name = node.name;
    let present = &node.instance.instance_type;
    let details = &node.instance.details;
    let unknown = || not_reported(format!("the CPU cores of {} and {present}", node.instance.id));

    let Some((cores, threads)) = details.cores.zip(details.threads_per_core) else { return unknown() };
    let defaults = input.current_type(node.instance).and_then(|t| t.details.cores.zip(t.details.threads_per_core));
    let Some((default_cores, default_threads)) = defaults else { return unknown() };
    let is_customized = cores != default_cores || threads != default_threads;

    let actual = format!("{} with {} each", count(cores as usize, "core"), count(threads as usize, "thread"));
    let usual = format!("{default_cores} with {default_threads}");
    Finding::failed_if(is_customized, format!("{name} has {actual}, {present} defaults to {usual}"))
        .digested_as(format!("{name} has {cores} cores with {threads} threads each, {present} by itself {usual}"))
}

pub(super) fn encrypted_volumes(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    input.volumes_of(node, |volumes| {
        let mut keys: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for v in volumes {
            if let Some(key) = &v.kms_key {
                keys.entry(key).or_default().push(&v.id);
            }
        }
        if keys.is_empty() {
            return Finding::passed("no encrypted volume".into());
        }
        let by_key = keys.iter().map(|(key, volumes)| format!("{} with {key}", volumes.join(" and ")));
        Finding::unknown(format!("volumes are encrypted: {}", by_key.collect::<Vec<_>>().join(", ")))
    })
}

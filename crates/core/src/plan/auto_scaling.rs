//! Preflight checks of the Auto Scaling groups whose members are updated in place.

use std::collections::BTreeSet;

use super::check::{CheckInput, NodeInput};
use super::finding::{CheckVerdict, Finding};
use super::resolved::Disruption;
use crate::domain::auto_scaling::{
    AttachedVolume, Group, GroupAccess, GroupInspection, GroupMember, REPLACING_PROCESSES, REQUIRED_PROCESSES,
    processes_command, protects_members,
};
use crate::domain::disk::Disk;
use crate::domain::time::lasting;
use crate::event::PlannedMember;

pub(crate) const LEAVING_REMEDY: &str = "wait until the member is InService or has been replaced (`aws autoscaling \
    describe-scaling-activities` shows the cause); clear a wrong mark with `aws autoscaling set-instance-health \
    --health-status Healthy --instance-id ID`";

fn is_allowed(input: &CheckInput<'_>) -> bool {
    input.observed.policy.group_access != GroupAccess::Refuse
}

/// The names of the groups that have a node to update.
fn group_names<'a>(input: &CheckInput<'a>) -> BTreeSet<&'a str> {
    let members = input.survey.members.iter().filter(|(name, m)| input.updates(name, &m.instance));
    members.filter_map(|(_, member)| member.instance.auto_scaling_group.as_deref()).collect()
}

/// The description of an inspected group, if it could be read.
fn readable(inspection: &GroupInspection) -> Option<&Group> {
    inspection.group.as_ref()?.as_ref().ok()
}

/// Evaluates each group that could be read. Returns the worst finding.
fn each_group(input: &CheckInput<'_>, judge: impl Fn(&Group, &GroupInspection) -> Finding) -> Finding {
    let inspections = group_names(input).into_iter().filter_map(|name| input.spec.group_survey().get(name));
    let findings = inspections.filter_map(|inspection| readable(inspection).map(|group| judge(group, inspection)));
    findings.reduce(combine).unwrap_or(Finding::NOT_APPLICABLE)
}

/// Like [`each_group`], for a check that applies only if the configuration allows members of groups.
fn each_allowed_group(input: &CheckInput<'_>, judge: impl Fn(&Group, &GroupInspection) -> Finding) -> Finding {
    if is_allowed(input) { each_group(input, judge) } else { Finding::NOT_APPLICABLE }
}

/// The worse of two findings. If they are equally bad, their texts are joined.
fn combine(one: Finding, other: Finding) -> Finding {
    match (&one.verdict, &other.verdict) {
        (CheckVerdict::Failed(a), CheckVerdict::Failed(b)) => Finding::failed(format!("{a}; {b}")),
        (CheckVerdict::Warned(a), CheckVerdict::Warned(b)) => Finding::warned(format!("{a}; {b}")),
        (CheckVerdict::Unknown(a), CheckVerdict::Unknown(b)) if a != b => Finding::unknown(format!("{a}; {b}")),
        _ => Finding::worst([one, other]),
    }
}

/// Turns an unknown result into a failure, for a requirement that must be proven.
fn must_be_known(finding: Finding) -> Finding {
    if let CheckVerdict::Unknown(why) = finding.verdict { Finding::failed(why) } else { finding }
}

pub(super) fn membership(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match &node.instance.auto_scaling_group {
        None => Finding::passed("none".into()),
        Some(group) if is_allowed(input) => Finding::passed(format!("in {group}, which the configuration allows")),
        Some(group) => Finding::failed(format!("{node} belongs to {group}")),
    }
}

pub(super) fn unreadable(input: &CheckInput<'_>) -> Finding {
    // `recoveryStopUnsafe` also runs this check for an operation whose survey reads no group.
    if !is_allowed(input) || input.spec.disruption() == Disruption::None {
        return Finding::NOT_APPLICABLE;
    }

    Finding::worst(group_names(input).into_iter().map(|name| {
        let response = input.spec.group_survey().get(name).and_then(|inspection| inspection.group.as_ref());
        must_be_known(input.with_response(response, &format!("{name} was"), |_| Finding::passed("read".into())))
    }))
}

/// Applies to every voter whose group could be read, even if the voter is not updated or [`GROUP_CHECK`] is waived.
pub(super) fn leaving(input: &CheckInput<'_>) -> Finding {
    let judge = |voter: &PlannedMember| {
        let member = input.survey.members.get(&voter.node)?;
        let group_name = member.instance.auto_scaling_group.as_ref()?;
        let group = input.spec.group_survey().get(group_name).and_then(readable)?;

        let found = group.departure(&voter.instance).map(|why| format!("{} of {} {why}", voter.instance, voter.node));
        Some(Finding::unless(found, "none"))
    };
    input.voting().filter_map(judge).reduce(combine).unwrap_or(Finding::NOT_APPLICABLE)
}

pub(super) fn not_suspended(input: &CheckInput<'_>) -> Finding {
    each_group(input, |group, _| {
        let active: Vec<&str> = REQUIRED_PROCESSES.into_iter().filter(|p| !group.suspended.contains(*p)).collect();
        if active.is_empty() {
            return Finding::passed("already suspended".into());
        }

        let found =
            format!("{} would replace a member that is down: {} not suspended", group.name, active.join(" and "));
        match input.observed.policy.group_access {
            GroupAccess::Suspend => Finding::passed("the worker suspends it".into()),
            GroupAccess::ReadOnly => Finding::failed(found),
            // Only a warning, because `autoScalingGroup` already refuses this plan. A waiver of that check must remain
            // enough to run the update.
            GroupAccess::Refuse => Finding::warned(found),
        }
    })
}

/// The commands that suspend the groups which are not suspended yet.
pub(super) fn suspend_commands(input: &CheckInput<'_>) -> String {
    let inspections = group_names(input).into_iter().filter_map(|name| input.spec.group_survey().get(name));
    let active = inspections.filter_map(readable).filter(|group| !protects_members(&group.suspended));
    active.map(|group| processes_command("suspend", &group.name, REQUIRED_PROCESSES)).collect::<Vec<_>>().join(" && ")
}

pub(super) fn suspension(input: &CheckInput<'_>) -> Finding {
    if input.observed.policy.group_access != GroupAccess::Suspend {
        return Finding::NOT_APPLICABLE;
    }
    each_group(input, |group, _| {
        if protects_members(&group.suspended) {
            return Finding::passed("already suspended".into());
        }
        let active: Vec<&str> = REPLACING_PROCESSES.into_iter().filter(|p| !group.suspended.contains(*p)).collect();
        Finding::unknown(format!(
            "the worker will suspend {} of {} until the update ends; that permission cannot be tested",
            active.join(", "),
            group.name
        ))
    })
}

/// The volumes that may hold the database. A node reports only a mount point and a size, so every volume that is
/// consistent with those two is included. Empty if all volumes together are too small.
fn database_volumes<'a>(attached: Vec<&'a AttachedVolume>, disk: Option<&Disk>) -> Vec<&'a AttachedVolume> {
    let Some(disk) = disk else { return attached };
    let is_on_root = disk.mount == "/" || disk.mount.eq_ignore_ascii_case(r"C:\");
    let bytes = |volume: &AttachedVolume| volume.size_gib.saturating_mul(1 << 30);
    // A file system is a few percent smaller than its volume.
    let has_its_size = |volume: &AttachedVolume| (bytes(volume) / 10 * 9..=bytes(volume)).contains(&disk.total);
    let suits_its_mount = |volume: &AttachedVolume| volume.is_root == is_on_root;

    // The best explanation comes first. Without a match, the file system may span several volumes, or be a bind mount
    // of the root volume.
    let explanations: [&dyn Fn(&AttachedVolume) -> bool; 3] = [
        &|volume| suits_its_mount(volume) && has_its_size(volume),
        &|volume| suits_its_mount(volume) || has_its_size(volume),
        &|_| true,
    ];
    for fits in explanations {
        let candidates: Vec<&AttachedVolume> = attached.iter().copied().filter(|volume| fits(volume)).collect();
        let capacity = candidates.iter().map(|volume| bytes(volume)).fold(0, u64::saturating_add);
        if capacity >= disk.total {
            return candidates;
        }
    }
    Vec::new()
}

pub(super) fn volume(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let Some(group) = &node.instance.auto_scaling_group else { return Finding::NOT_APPLICABLE };
    if !is_allowed(input) {
        return Finding::NOT_APPLICABLE;
    }

    let response = input.spec.group_survey().get(group).and_then(|inspection| inspection.volumes.as_ref());
    let finding = input.with_response(response, "they were", |volumes| database_survives(input, node, volumes));
    if let CheckVerdict::Unknown(why) = &finding.verdict {
        return Finding::failed(format!("the volumes of {node} are unknown: {why}"));
    }
    finding
}

/// Checks that a termination of the node's instance deletes no volume that may hold its database.
fn database_survives(input: &CheckInput<'_>, node: &NodeInput<'_>, volumes: &[AttachedVolume]) -> Finding {
    let attached = volumes.iter().filter(|volume| volume.instance == node.instance.id).collect();
    let disk = input.observed.watch.node(node.name).and_then(|track| track.disk());
    let candidates = database_volumes(attached, disk);
    if candidates.is_empty() {
        return Finding::failed(format!("{node} has no EBS volume that can hold its database"));
    }

    let deleted: Vec<&str> = candidates.iter().filter(|v| v.delete_on_termination).map(|v| v.id.as_str()).collect();
    if deleted.is_empty() {
        return Finding::passed("kept on termination".into());
    }

    let found = format!("a termination of {node} would delete {}", deleted.join(" and "));
    match disk {
        Some(disk) => Finding::failed(format!("{found}, with the database on {disk}")),
        // The node may not have been polled for its disk yet.
        None => {
            input.pending_during_grace_period(format!("{found}, and its database disk is unknown"), Finding::failed)
        }
    }
}

pub(super) fn refresh(input: &CheckInput<'_>) -> Finding {
    each_allowed_group(input, |group, inspection| {
        let subject = format!("the refreshes of {} were", group.name);
        must_be_known(input.with_response(inspection.refreshes.as_ref(), &subject, |refreshes| {
            let active = refreshes.iter().find(|refresh| refresh.is_active());
            let found = active.map(|r| format!("instance refresh {} of {} is {}", r.id, group.name, r.status));
            Finding::unless(found, "none")
        }))
    })
}

pub(super) fn schedule(input: &CheckInput<'_>) -> Finding {
    each_allowed_group(input, |group, inspection| {
        let subject = format!("the schedule of {} was", group.name);
        input.with_response(inspection.scheduled.as_ref(), &subject, |actions| {
            if actions.is_empty() {
                return Finding::passed("none".into());
            }

            let names = actions.iter().map(|action| match action.next_run {
                Some(at) => format!("{} (next at {at})", action.name),
                None => action.name.clone(),
            });
            Finding::failed(format!("{} has scheduled actions: {}", group.name, names.collect::<Vec<_>>().join(", ")))
        })
    })
}

pub(super) fn lifetime(input: &CheckInput<'_>) -> Finding {
    each_allowed_group(input, |group, _| {
        let found = group.max_lifetime.map(|age| format!("{} replaces its members after {}", group.name, lasting(age)));
        Finding::unless(found, "none")
    })
}

pub(super) fn health(input: &CheckInput<'_>) -> Finding {
    each_allowed_group(input, |group, inspection| {
        // The operator resumes this group, and the worker may lack the permissions to read more than the marks.
        let Some(response) = &inspection.health else { return unhealthy_marks(group) };
        input.with_response(Some(response), &format!("{} was", group.name), |problems| {
            let found = (!problems.is_empty()).then(|| format!("in {}, {}", group.name, problems.join("; ")));
            Finding::unless(found, "all members pass")
        })
    })
}

fn unhealthy_marks(group: &Group) -> Finding {
    let marks: Vec<_> = group.checked_members().filter_map(GroupMember::unhealthy_mark).collect();
    if marks.is_empty() {
        return Finding::NOT_APPLICABLE;
    }
    Finding::failed(format!("resuming {} would replace a member: {}", group.name, marks.join("; ")))
}

pub(super) fn launch_type(input: &CheckInput<'_>) -> Finding {
    each_allowed_group(input, |group, inspection| {
        let Some(source) = &group.launch else { return Finding::NOT_APPLICABLE };
        let in_group =
            input.members.iter().filter(|m| group.members.iter().any(|member| member.instance == m.instance));
        let targets: BTreeSet<_> = in_group.filter(|m| m.new_type != m.old_type).map(|m| &m.new_type).collect();
        if targets.is_empty() {
            return Finding::NOT_APPLICABLE;
        }

        input.with_response(inspection.launch_types.as_ref(), &format!("the {source} was"), |types| {
            let Some(preferred) = types.first() else {
                return Finding::unknown(format!("the {source} of {} names no instance type", group.name));
            };
            let names: Vec<&str> = types.iter().map(|t| t.as_str()).collect();
            let found = format!("the {source} of {} launches {}", group.name, names.join(" or "));
            Finding::failed_if(!targets.contains(preferred), found)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_database_volume_is_identified_by_its_mount_point_and_size() {
        let volume = |id: &str, size_gib| AttachedVolume {
            id: id.into(),
            size_gib,
            is_root: id == "root",
            ..Default::default()
        };
        let volumes = [volume("root", 100), volume("data", 500), volume("logs", 30)];
        for (disk, expected) in [
            (Some(("/", 97)), "root"),
            (Some(("/var/lib/eventstore", 492)), "data"),
            (Some(("/var/lib/eventstore", 29)), "logs"),
            // The file system spans several volumes.
            (Some(("/var/lib/eventstore", 525)), "data logs"),
            // A bind mount of the root volume, and an instance store.
            (Some(("/var/lib/eventstore", 97)), "root data logs"),
            (Some(("/var/lib/eventstore", 900)), ""),
            (None, "root data logs"),
        ] {
            let disk = disk.and_then(|(mount, gib): (&str, u64)| Disk::new(mount, gib << 30, 0));
            let found: Vec<&str> =
                database_volumes(volumes.iter().collect(), disk.as_ref()).iter().map(|v| &*v.id).collect();
            assert_eq!(found.join(" "), expected, "{disk:?}");
        }
    }
}

//! Simulated Auto Scaling groups. As on AWS, a group marks a member as unhealthy if it does not run or fails a health
//! check, and then terminates it. Replacements are not launched, because a world has a fixed set of nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::state::World;
use super::types::Event;
use crate::model::{Ec2Fault, NodeIx, Reachability, fault};
use esdb_rollout_core::domain::auto_scaling::{
    AttachedVolume, Group, GroupMember, InstanceRefresh, LaunchSource, LoadBalancer, ScheduledAction, StatusByInstance,
    StatusChecks, TARGET_NOT_IN_USE, TargetStates,
};
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::instance::InstanceState;

/// All scaling processes. A call without names applies to all of them.
const PROCESSES: [&str; 9] = [
    "AZRebalance",
    "AddToLoadBalancer",
    "AlarmNotification",
    "HealthCheck",
    "InstanceRefresh",
    "Launch",
    "ReplaceUnhealthy",
    "ScheduledActions",
    "Terminate",
];

/// The interval between a group's health checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The time from marking a member as unhealthy to terminating it.
const REPLACED_AFTER: Duration = Duration::from_secs(5);

/// How long a node must pass or fail the load balancer's health check before its state there changes.
const TARGET_THRESHOLD: Duration = Duration::from_secs(10);

/// How long EC2's status checks report `initializing` after a start.
const INITIALIZES_FOR: Duration = Duration::from_secs(10);

/// The settings of a simulated group. Tests and `sim` may change them at any time.
#[derive(Clone, Debug)]
pub struct GroupSettings {
    /// The names of the suspended processes.
    pub suspended: BTreeSet<String>,
    /// Whether the group uses the health checks of a target group, which polls each node's `/health/live`.
    pub load_balancer: bool,
    /// Whether no load balancer uses that target group, so that it checks no member.
    pub target_group_is_unused: bool,
    /// The instance type in the launch template.
    pub launch_type: InstanceType,
    /// `MaxInstanceLifetime`. It is only reported.
    pub max_lifetime: Option<Duration>,
    /// The instance refreshes. They are only reported.
    pub refreshes: Vec<InstanceRefresh>,
    /// The scheduled actions. They are only reported.
    pub scheduled_actions: Vec<ScheduledAction>,
}

/// The groups of a world, and the instance settings that matter only to a group.
#[derive(Debug, Default)]
pub(super) struct AutoScaling {
    groups: BTreeMap<String, GroupSettings>,
    members: BTreeMap<NodeIx, Member>,
    /// The nodes whose instances a group has terminated.
    terminated: Vec<NodeIx>,
    /// The nodes whose database volume has `DeleteOnTermination`.
    volume_is_deleted: BTreeSet<NodeIx>,
    /// The nodes whose instance status check fails.
    impaired: BTreeSet<NodeIx>,
    /// The nodes whose application status check fails. The other nodes have no such check.
    impaired_applications: BTreeSet<NodeIx>,
}

#[derive(Debug, Default)]
struct Member {
    group: String,
    /// `LifecycleState`, if it is not `InService`.
    lifecycle: Option<String>,
    /// When the group marked the member as unhealthy.
    marked_at: Option<Duration>,
    /// When the group last saw the instance in a state other than `running`.
    down_at: Option<Duration>,
    /// Whether the load balancer considers the node unhealthy.
    target_fails: bool,
    /// When the load balancer's check last agreed with `target_fails`.
    target_confirmed_at: Duration,
}

impl Member {
    /// Updates the load balancer's state of the node. It changes once the check has disagreed with it for
    /// [`TARGET_THRESHOLD`].
    fn record_target_check(&mut self, check_fails: bool, now: Duration) {
        if check_fails == self.target_fails || now >= self.target_confirmed_at + TARGET_THRESHOLD {
            self.target_fails = check_fails;
            self.target_confirmed_at = now;
        }
    }
}

fn target_group(group: &str) -> LoadBalancer {
    let arn = format!("arn:aws:elasticloadbalancing:eu-west-1:123456789012:targetgroup/{group}/0123456789abcdef");
    LoadBalancer::TargetGroup(arn)
}

fn launch_template(index: usize) -> LaunchSource {
    LaunchSource::Template { id: format!("lt-{:017x}", index + 1), version: "$Latest".into() }
}

impl World {
    /// Puts nodes into a group, and creates the group if necessary. A new group has no suspended process, uses only
    /// EC2's health checks, and launches the world's initial instance type.
    pub fn add_to_group(&mut self, name: &str, nodes: impl IntoIterator<Item = NodeIx>) -> &mut GroupSettings {
        if self.auto_scaling.groups.is_empty() {
            self.schedule(CHECK_EVERY, Event::GroupsCheck);
        }
        for n in nodes {
            self.facts.instances[n].auto_scaling_group = Some(name.to_owned());
            let member = Member { group: name.to_owned(), target_confirmed_at: self.now, ..Member::default() };
            self.auto_scaling.members.insert(n, member);
        }
        self.auto_scaling.groups.entry(name.to_owned()).or_insert_with(|| GroupSettings {
            suspended: BTreeSet::new(),
            load_balancer: false,
            target_group_is_unused: false,
            launch_type: self.config.instance_type.as_str().into(),
            max_lifetime: None,
            refreshes: Vec::new(),
            scheduled_actions: Vec::new(),
        })
    }

    /// Returns all groups by name, bypassing permissions and injected faults.
    pub fn groups(&self) -> &BTreeMap<String, GroupSettings> {
        &self.auto_scaling.groups
    }

    /// Returns a group's settings for modification.
    pub fn group_mut(&mut self, name: &str) -> Option<&mut GroupSettings> {
        self.auto_scaling.groups.get_mut(name)
    }

    /// Returns the nodes whose instances a group has terminated, in order.
    pub fn terminated_by_groups(&self) -> &[NodeIx] {
        &self.auto_scaling.terminated
    }

    /// Sets `DeleteOnTermination` of a node's database volume. The default is `false`.
    pub fn delete_volume_on_termination(&mut self, n: NodeIx, is_deleted: bool) {
        set(&mut self.auto_scaling.volume_is_deleted, n, is_deleted);
    }

    /// Sets whether a node's instance status check fails.
    pub fn impair_instance(&mut self, n: NodeIx, is_impaired: bool) {
        set(&mut self.auto_scaling.impaired, n, is_impaired);
    }

    /// Sets whether a node's application status check fails.
    pub fn impair_application(&mut self, n: NodeIx, is_impaired: bool) {
        set(&mut self.auto_scaling.impaired_applications, n, is_impaired);
    }

    /// Sets a member's lifecycle state, such as `Terminating:Wait`. The node keeps serving, as it does until a lifecycle
    /// hook ends.
    pub fn set_lifecycle_state(&mut self, n: NodeIx, state: &str) {
        if let Some(member) = self.auto_scaling.members.get_mut(&n) {
            member.lifecycle = Some(state.to_owned());
        }
    }

    /// Sets or clears the group's mark on a member, as `SetInstanceHealth` does.
    pub fn set_member_health(&mut self, n: NodeIx, is_healthy: bool) {
        if let Some(member) = self.auto_scaling.members.get_mut(&n) {
            member.marked_at = if is_healthy { None } else { Some(self.now) };
        }
    }

    /// Runs the health checks of all groups, and terminates the members that have been marked for long enough.
    pub(super) fn check_groups(&mut self) {
        let members: Vec<NodeIx> = self.auto_scaling.members.keys().copied().collect();
        for n in members {
            self.check_member(n);
        }
        self.schedule(CHECK_EVERY, Event::GroupsCheck);
    }

    fn check_member(&mut self, n: NodeIx) {
        let now = self.now;
        let state = self.instance_state(n);
        let is_running = state == InstanceState::Running;
        let target_check_fails = !self.live(n) || self.reachability(n) != Reachability::Answers;
        let AutoScaling { groups, members, impaired, impaired_applications, .. } = &mut self.auto_scaling;
        let Some(member) = members.get_mut(&n) else { return };
        let Some(group) = groups.get(&member.group) else { return };

        if !is_running {
            member.down_at = Some(now);
            member.target_fails = true;
        }
        member.record_target_check(target_check_fails, now);

        let is_active = |process: &str| !group.suspended.contains(process);
        let is_impaired = impaired.contains(&n) || impaired_applications.contains(&n);
        let checks_target = group.load_balancer && !group.target_group_is_unused;
        let is_unhealthy = !is_running || is_impaired || (checks_target && member.target_fails);
        if is_unhealthy && is_active("HealthCheck") {
            member.marked_at.get_or_insert(now);
        }

        let is_due = member.marked_at.is_some_and(|at| now >= at + REPLACED_AFTER);
        if state == InstanceState::Terminated {
            members.remove(&n);
        } else if is_due && is_active("ReplaceUnhealthy") && is_active("Terminate") {
            self.terminate_member(n);
        }
    }

    fn terminate_member(&mut self, n: NodeIx) {
        self.auto_scaling.members.remove(&n);
        self.auto_scaling.terminated.push(n);
        let machine = &mut self.nodes[n].machine;
        machine.state = InstanceState::Terminated;
        machine.reason = Some("Client.UserInitiatedShutdown".to_owned());
        // This invalidates a stop or start that is in progress.
        machine.transition += 1;
        self.end_process(n);
        self.touch();
    }

    /// Applies throttling, IAM and injected faults to a call to Auto Scaling or Elastic Load Balancing, with the error
    /// codes of those services.
    fn admit_group_call(&mut self, action: &str) -> Result<(), Ec2Fault> {
        self.throttle().map_err(|_| fault("Throttling", "Rate exceeded"))?;
        let denied = |_| fault("AccessDenied", format!("User is not authorized to perform: {action}"));
        self.authorize(action).map_err(denied)?;
        self.inject_call_faults(action)
    }

    fn existing_group(&mut self, action: &str, name: &str) -> Result<&mut GroupSettings, Ec2Fault> {
        self.admit_group_call(action)?;
        self.group_mut(name)
            .ok_or_else(|| fault("ValidationError", format!("AutoScalingGroup name not found - {name}")))
    }

    fn members_of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = (NodeIx, &'a Member)> {
        self.auto_scaling.members.iter().filter(move |(_, member)| member.group == group).map(|(n, m)| (*n, m))
    }

    /// `DescribeAutoScalingGroups` for one name. Returns `None` if there is no such group.
    pub fn describe_group(&mut self, name: &str) -> Result<Option<Group>, Ec2Fault> {
        self.admit_group_call("DescribeAutoScalingGroups")?;
        let Some((index, (_, settings))) = self.groups().iter().enumerate().find(|(_, (known, _))| *known == name)
        else {
            return Ok(None);
        };

        let mut group = Group {
            name: name.to_owned(),
            suspended: settings.suspended.clone(),
            members: self.members_of(name).map(|(n, member)| self.describe_member(n, member)).collect(),
            ..Group::default()
        };
        group.health_checks.insert(if settings.load_balancer { "ELB" } else { "EC2" }.to_owned());
        if settings.load_balancer {
            group.load_balancers.push(target_group(name));
        }
        group.max_lifetime = settings.max_lifetime;
        group.launch = Some(launch_template(index));
        Ok(Some(group))
    }

    /// Whether the node's group has marked it as unhealthy.
    pub fn is_marked_unhealthy(&self, n: NodeIx) -> bool {
        self.auto_scaling.members.get(&n).is_some_and(|member| member.marked_at.is_some())
    }

    fn describe_member(&self, n: NodeIx, member: &Member) -> GroupMember {
        let lifecycle = member.lifecycle.as_deref().unwrap_or("InService");
        GroupMember::new(self.instance_of(n).clone(), lifecycle, member.marked_at.is_none())
    }

    /// `SuspendProcesses`. As on AWS, an empty list means all processes.
    pub fn suspend_processes(&mut self, name: &str, processes: &[String]) -> Result<(), Ec2Fault> {
        let group = self.existing_group("SuspendProcesses", name)?;
        group.suspended.extend(named_processes(processes)?);
        self.touch();
        Ok(())
    }

    /// `ResumeProcesses`. As on AWS, an empty list means all processes.
    pub fn resume_processes(&mut self, name: &str, processes: &[String]) -> Result<(), Ec2Fault> {
        let group = self.existing_group("ResumeProcesses", name)?;
        let resumed = named_processes(processes)?;
        group.suspended.retain(|process| !resumed.contains(process));
        self.touch();
        Ok(())
    }

    /// `SetInstanceHealth`.
    pub fn set_instance_health(&mut self, id: &InstanceId, is_healthy: bool) -> Result<(), Ec2Fault> {
        self.admit_group_call("SetInstanceHealth")?;
        let member = self.machine(id).ok().filter(|n| self.auto_scaling.members.contains_key(n));
        let n = member.ok_or_else(|| fault("ValidationError", format!("No managed instance found for ID {id}")))?;
        self.set_member_health(n, is_healthy);
        self.touch();
        Ok(())
    }

    /// `DescribeInstanceRefreshes`.
    pub fn instance_refreshes(&mut self, name: &str) -> Result<Vec<InstanceRefresh>, Ec2Fault> {
        Ok(self.existing_group("DescribeInstanceRefreshes", name)?.refreshes.clone())
    }

    /// `DescribeScheduledActions`.
    pub fn scheduled_actions(&mut self, name: &str) -> Result<Vec<ScheduledAction>, Ec2Fault> {
        Ok(self.existing_group("DescribeScheduledActions", name)?.scheduled_actions.clone())
    }

    /// `DescribeLaunchTemplateVersions`: the instance type in a group's launch template.
    pub fn launch_type(&mut self, source: &LaunchSource) -> Result<InstanceType, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeLaunchTemplateVersions")?;
        match self.groups().values().enumerate().find(|(index, _)| launch_template(*index) == *source) {
            Some((_, group)) => Ok(group.launch_type.clone()),
            None => Err(fault("InvalidLaunchTemplateId.NotFound", format!("The {source} does not exist."))),
        }
    }

    /// `DescribeTargetHealth` of a group's target group.
    pub fn target_states(&mut self, balancer: &LoadBalancer) -> Result<TargetStates, Ec2Fault> {
        self.admit_group_call("DescribeTargetHealth")?;
        let Some((name, settings)) = self.groups().iter().find(|(name, _)| target_group(name) == *balancer) else {
            return Err(fault("TargetGroupNotFound", "One or more target groups not found"));
        };

        let states = self.members_of(name).map(|(n, member)| {
            let state = if self.instance_state(n) != InstanceState::Running {
                "unused"
            } else if settings.target_group_is_unused {
                TARGET_NOT_IN_USE
            } else if member.target_fails {
                "unhealthy"
            } else {
                "healthy"
            };
            (self.instance_of(n).clone(), state.to_owned())
        });
        Ok(states.collect())
    }

    /// `DescribeInstanceStatus` with `IncludeAllInstances`: the state and status checks of these instances.
    pub fn status_checks(&mut self, ids: &[InstanceId]) -> Result<StatusByInstance, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeInstanceStatus")?;
        let nodes = self.machines(ids)?;
        Ok(nodes.into_iter().map(|n| (self.instance_of(n).clone(), self.status_checks_of(n))).collect())
    }

    fn status_checks_of(&self, n: NodeIx) -> StatusChecks {
        let state = self.instance_state(n);
        let down_at = self.auto_scaling.members.get(&n).and_then(|member| member.down_at);
        let system = if state != InstanceState::Running {
            "not-applicable"
        } else if down_at.is_some_and(|at| self.now < at + INITIALIZES_FOR) {
            "initializing"
        } else {
            "ok"
        };
        let instance = if system == "ok" && self.auto_scaling.impaired.contains(&n) { "impaired" } else { system };

        StatusChecks {
            state,
            system: system.to_owned(),
            instance: instance.to_owned(),
            application: self.auto_scaling.impaired_applications.contains(&n).then(|| "impaired".to_owned()),
            ..StatusChecks::default()
        }
    }

    /// `DescribeVolumes`: the volumes of these instances with their attachments. Each volume holds a database; root
    /// volumes are not simulated.
    pub fn attached_volumes(&mut self, ids: &[InstanceId]) -> Result<Vec<AttachedVolume>, Ec2Fault> {
        let mut attached = Vec::new();
        for volume in self.volumes(ids)? {
            let n = self.machine(&volume.instance)?;
            let described = AttachedVolume {
                id: volume.id,
                instance: volume.instance,
                size_gib: self.nodes[n].volume.size >> 30,
                delete_on_termination: self.auto_scaling.volume_is_deleted.contains(&n),
                ..AttachedVolume::default()
            };
            attached.push(described);
        }
        Ok(attached)
    }
}

fn set(nodes: &mut BTreeSet<NodeIx>, n: NodeIx, is_included: bool) {
    if is_included {
        nodes.insert(n);
    } else {
        nodes.remove(&n);
    }
}

/// The processes that a call applies to.
fn named_processes(names: &[String]) -> Result<Vec<String>, Ec2Fault> {
    match names.iter().find(|name| !PROCESSES.contains(&name.as_str())) {
        Some(unknown) => Err(fault("ValidationError", format!("Invalid scaling process: {unknown}"))),
        None if names.is_empty() => Ok(PROCESSES.map(str::to_owned).to_vec()),
        None => Ok(names.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::tests::config;

    const MINUTE: Duration = Duration::from_mins(1);

    /// Suspends `processes`, disrupts the first node, repairs it, and resumes. Returns whether the node was terminated
    /// before the resume, and whether it was by the end.
    fn terminations(processes: &[&str], load_balancer: bool, disrupt: fn(&mut World)) -> (bool, bool) {
        let mut w = World::new(config(1));
        let group = w.add_to_group("db", 0..3);
        (group.suspended, group.load_balancer) = (processes.iter().map(|p| (*p).to_owned()).collect(), load_balancer);
        disrupt(&mut w);
        w.advance_to(2 * MINUTE);
        let before = w.instance_state(0) == InstanceState::Terminated;
        w.unfreeze(0);
        let _ = w.start_instances(&[w.instance_of(0).clone()]);
        w.advance_to(4 * MINUTE);
        w.resume_processes("db", &[]).unwrap();
        w.advance_to(5 * MINUTE);
        (before, w.terminated_by_groups() == [0])
    }

    #[test]
    fn a_group_terminates_a_stopped_or_unhealthy_member_unless_both_processes_are_suspended() {
        let stop: fn(&mut World) = |w| drop(w.stop_instances(&[w.instance_of(0).clone()]));
        let both = ["HealthCheck", "ReplaceUnhealthy"];
        assert_eq!(terminations(&[], false, stop), (true, true));
        assert_eq!(terminations(&both, true, stop), (false, false));
        assert_eq!(terminations(&["ReplaceUnhealthy"], false, stop), (false, true), "the mark outlasts the stop");
        assert_eq!(terminations(&["Terminate"], false, stop), (false, true), "the mark outlasts the stop");
        assert_eq!(terminations(&["HealthCheck"], false, |w| w.set_member_health(0, false)), (true, true));
        assert_eq!(terminations(&[], false, |w| w.impair_instance(0, true)), (true, true));
        assert_eq!(terminations(&[], true, |w| w.freeze(0)), (true, true));
        assert_eq!(terminations(&[], false, |w| w.freeze(0)), (false, false), "EC2 does not check the process");
    }
}

//! Reads Auto Scaling groups, for the preflight checks and during an update.

use std::collections::BTreeSet;

use crate::ClusterHandle;
use crate::domain::auto_scaling::{
    Group, GroupAccess, GroupInspection, GroupSurvey, HealthProblem, LaunchSource, protects_members,
};
use crate::domain::ids::{InstanceId, InstanceType};
use crate::domain::inspection::{Ec2Answer, Unanswered};
use crate::lifecycle::limits::EC2_CALL_TIMEOUT;
use crate::lifecycle::observed::Survey;
use crate::plan::{Disruption, ResolvedSpec};
use crate::ports::{CallClass, Fleet, FleetError};

/// Runs a read-only call, with a timeout.
async fn query<T>(call: impl Future<Output = Result<T, FleetError>>) -> Ec2Answer<T> {
    let Ok(response) = tokio::time::timeout(EC2_CALL_TIMEOUT, call).await else {
        let why = format!("AWS did not respond within {} s", EC2_CALL_TIMEOUT.as_secs());
        return Err(Unanswered { class: CallClass::Unknown, why });
    };
    Ok(response?)
}

/// Describes a group. A group that does not exist is an error.
pub(super) async fn describe(fleet: &dyn Fleet, name: &str) -> Ec2Answer<Group> {
    let group = query(fleet.describe_group(name)).await?;
    group.ok_or_else(|| Unanswered::silent(format!("there is no Auto Scaling group {name}")))
}

/// Queries EC2 and the load balancers, and returns the reasons why members would fail the group's health checks.
pub(super) async fn health_problems(fleet: &dyn Fleet, group: &Group) -> Ec2Answer<Vec<HealthProblem>> {
    let ids: Vec<InstanceId> = group.checked_members().map(|member| member.instance.clone()).collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    let mut targets = Vec::new();
    for balancer in group.checking_load_balancers() {
        targets.push((balancer, query(fleet.target_states(balancer)).await?));
    }
    let status_checks = query(fleet.status_checks(&ids)).await?;
    Ok(group.problems_by_member(&status_checks, &targets))
}

async fn launch_types(fleet: &dyn Fleet, source: &LaunchSource) -> Ec2Answer<Vec<InstanceType>> {
    match source {
        LaunchSource::Overrides(types) => Ok(types.clone()),
        _ => {
            let launch_type = query(fleet.launch_type(source)).await?;
            Ok(launch_type.into_iter().collect())
        }
    }
}

/// Collects the inputs of the preflight checks for the groups of the surveyed members.
pub(super) async fn survey_groups(cluster: &ClusterHandle, spec: &ResolvedSpec, survey: &Survey) -> GroupSurvey {
    let mut groups = GroupSurvey::new();
    if spec.disruption() < Disruption::Process {
        return groups;
    }

    let instances = || survey.members.values().map(|member| &member.instance);
    let names: BTreeSet<&String> = instances().filter_map(|instance| instance.auto_scaling_group.as_ref()).collect();
    for name in names {
        let members = instances().filter(|instance| instance.auto_scaling_group.as_ref() == Some(name));
        let ids: Vec<InstanceId> = members.map(|instance| instance.id.clone()).collect();
        groups.insert(name.clone(), inspect(&*cluster.fleet, name, &ids, cluster.policy.group_access).await);
    }
    groups
}

async fn inspect(fleet: &dyn Fleet, name: &str, ids: &[InstanceId], access: GroupAccess) -> GroupInspection {
    let mut inspection = GroupInspection::default();
    let described = describe(fleet, name).await;
    if access == GroupAccess::Refuse {
        // If the configuration refuses members of groups, the worker needs no Auto Scaling permission, so ignore a
        // failed read.
        inspection.group = described.ok().map(Ok);
        return inspection;
    }

    inspection.volumes = Some(query(fleet.attached_volumes(ids)).await);
    if let Ok(group) = &described {
        let (refreshes, scheduled) =
            tokio::join!(query(fleet.instance_refreshes(name)), query(fleet.scheduled_actions(name)));
        inspection.refreshes = Some(refreshes);
        inspection.scheduled = Some(scheduled);
        if let Some(source) = &group.launch {
            inspection.launch_types = Some(launch_types(fleet, source).await);
        }
        if access == GroupAccess::Suspend && !protects_members(&group.suspended) {
            let problems = health_problems(fleet, group).await;
            inspection.health = Some(problems.map(|all| all.into_iter().map(|problem| problem.text).collect()));
        }
    }
    inspection.group = Some(described);
    inspection
}

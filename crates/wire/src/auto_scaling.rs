//! The Query APIs of Auto Scaling and Elastic Load Balancing, served on the EC2 endpoint. A request's `Version`
//! identifies its service.

use axum::http::StatusCode;
use esdb_rollout_core::domain::auto_scaling::{Group, LaunchSource, LoadBalancer, TARGET_NOT_IN_USE};
use esdb_rollout_sim::model::{Ec2Fault, fault};
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::ec2_facts::optional;
use super::ec2_query::{Parameters, element, text};

const AUTO_SCALING: &str = "2011-01-01";
const LOAD_BALANCING: &str = "2015-12-01";

/// Responds to a request for one of these services. Returns `None` if the request is for EC2.
pub(super) fn respond(world: &mut World, parameters: &Parameters, request: Uuid) -> Option<(StatusCode, String)> {
    let version = parameters.get("Version")?;
    let service = match version {
        AUTO_SCALING => "autoscaling",
        LOAD_BALANCING => "elasticloadbalancing",
        _ => return None,
    };
    let namespace = format!("xmlns=\"http://{service}.amazonaws.com/doc/{version}/\"");
    let action = parameters.get("Action").unwrap_or_default();
    let request_id = text("RequestId", &request.to_string());

    Some(match perform(world, version, action, parameters) {
        Ok(result) => {
            let inside = element(&format!("{action}Result"), &result) + &element("ResponseMetadata", &request_id);
            (StatusCode::OK, element(&format!("{action}Response {namespace}"), &inside))
        }
        Err(fault) => {
            let status = status_of(&fault.code);
            let party = if status.is_server_error() { "Receiver" } else { "Sender" };
            let error = text("Type", party) + &text("Code", &fault.code) + &text("Message", &fault.message);
            (status, element(&format!("ErrorResponse {namespace}"), &(element("Error", &error) + &request_id)))
        }
    })
}

fn status_of(code: &str) -> StatusCode {
    match code {
        "AccessDenied" => StatusCode::FORBIDDEN,
        "ResourceContention" | "InternalFailure" => StatusCode::INTERNAL_SERVER_ERROR,
        "ServiceUnavailable" => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

fn required<'a>(parameters: &'a Parameters, name: &str) -> Result<&'a str, Ec2Fault> {
    parameters.get(name).ok_or_else(|| fault("ValidationError", format!("The parameter {name} is required")))
}

/// Renders a list. Each item is the XML inside one `member` element.
fn members(tag: &str, items: impl IntoIterator<Item = String>) -> String {
    element(tag, &items.into_iter().map(|item| element("member", &item)).collect::<String>())
}

fn perform(world: &mut World, version: &str, action: &str, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let processes = parameters.list("ScalingProcesses.member");
    match (version, action) {
        (AUTO_SCALING, "DescribeAutoScalingGroups") => describe_groups(world, parameters),
        (AUTO_SCALING, "SuspendProcesses") => {
            world.suspend_processes(group_name(parameters)?, &processes)?;
            Ok(String::new())
        }
        (AUTO_SCALING, "ResumeProcesses") => {
            world.resume_processes(group_name(parameters)?, &processes)?;
            Ok(String::new())
        }
        (AUTO_SCALING, "SetInstanceHealth") => set_instance_health(world, parameters),
        (AUTO_SCALING, "DescribeInstanceRefreshes") => describe_instance_refreshes(world, parameters),
        (AUTO_SCALING, "DescribeScheduledActions") => describe_scheduled_actions(world, parameters),
        (LOAD_BALANCING, "DescribeTargetHealth") => describe_target_health(world, parameters),
        _ => Err(fault("InvalidAction", format!("Could not find operation {action} for version {version}"))),
    }
}

fn group_name(parameters: &Parameters) -> Result<&str, Ec2Fault> {
    required(parameters, "AutoScalingGroupName")
}

fn describe_groups(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let mut names = parameters.list("AutoScalingGroupNames.member");
    if names.is_empty() {
        names = world.groups().keys().cloned().collect();
    }
    let groups = names.iter().map(|name| world.describe_group(name)).collect::<Result<Vec<_>, _>>()?;
    Ok(members("AutoScalingGroups", groups.iter().flatten().map(group)))
}

fn set_instance_health(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let is_healthy = match required(parameters, "HealthStatus")? {
        "Healthy" => true,
        "Unhealthy" => false,
        _ => return Err(fault("ValidationError", "HealthStatus must be Healthy or Unhealthy")),
    };
    let instance = required(parameters, "InstanceId")?;
    world.set_instance_health(&instance.into(), is_healthy)?;
    Ok(String::new())
}

fn describe_instance_refreshes(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let refreshes = world.instance_refreshes(group_name(parameters)?)?;
    let items =
        refreshes.into_iter().map(|refresh| text("InstanceRefreshId", &refresh.id) + &text("Status", &refresh.status));
    Ok(members("InstanceRefreshes", items))
}

fn describe_scheduled_actions(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let actions = world.scheduled_actions(group_name(parameters)?)?;
    let items = actions
        .into_iter()
        .map(|action| text("ScheduledActionName", &action.name) + &optional("StartTime", action.next_run));
    Ok(members("ScheduledUpdateGroupActions", items))
}

fn describe_target_health(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let arn = required(parameters, "TargetGroupArn")?;
    let targets = world.target_states(&LoadBalancer::TargetGroup(arn.to_owned()))?;
    let items = targets.into_iter().map(|(instance, state)| {
        let health = match state.as_str() {
            TARGET_NOT_IN_USE => text("State", "unused") + &text("Reason", &state),
            _ => text("State", &state),
        };
        element("Target", &text("Id", instance.as_str())) + &element("TargetHealth", &health)
    });
    Ok(members("TargetHealthDescriptions", items))
}

fn group(group: &Group) -> String {
    let instances = group.members.iter().map(|member| {
        text("InstanceId", member.instance.as_str())
            + &text("LifecycleState", &member.lifecycle)
            + &text("HealthStatus", if member.is_healthy { "Healthy" } else { "Unhealthy" })
    });
    let target_groups = group.load_balancers.iter().filter_map(|balancer| match balancer {
        LoadBalancer::TargetGroup(arn) => Some(text("member", arn)),
        _ => None,
    });
    let launch = match &group.launch {
        Some(LaunchSource::Template { id, version }) => {
            element("LaunchTemplate", &(text("LaunchTemplateId", id) + &text("Version", version)))
        }
        _ => String::new(),
    };
    let sizes = ["MinSize", "MaxSize", "DesiredCapacity"].map(|size| text(size, &group.members.len().to_string()));

    text("AutoScalingGroupName", &group.name)
        + &sizes.concat()
        + &text("HealthCheckType", &group.health_checks.iter().cloned().collect::<Vec<_>>().join(","))
        + &members("SuspendedProcesses", group.suspended.iter().map(|process| text("ProcessName", process)))
        + &members("Instances", instances)
        + &element("TargetGroupARNs", &target_groups.collect::<String>())
        + &launch
        + &optional("MaxInstanceLifetime", group.max_lifetime.map(|lifetime| lifetime.as_secs()))
}

/// EC2's `DescribeLaunchTemplateVersions`, for one version of a group's launch template.
pub(super) fn launch_template_versions(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let id = required(parameters, "LaunchTemplateId")?.to_owned();
    let version = parameters.get("LaunchTemplateVersion.1").unwrap_or("$Latest").to_owned();
    let instance_type = world.launch_type(&LaunchSource::Template { id: id.clone(), version })?;
    let data = element("launchTemplateData", &text("instanceType", instance_type.as_str()));
    Ok(element("launchTemplateVersionSet", &element("item", &(text("launchTemplateId", &id) + &data))))
}

//! The EC2 Query API, version 2016-11-15: form-encoded requests and XML responses. Signatures are not verified.

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::extract::{RawForm, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Router, routing};
use uuid::Uuid;

use super::ec2_facts::optional;
use super::ec2_query::{OWNER, Parameters, element, invalid_filter, paged, state, text};
use super::{auto_scaling, ec2_capacity, ec2_facts};
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_sim::model::{Ec2Fault, fault};
use esdb_rollout_sim::world::{SimWorld, StateChange, World};

const NAMESPACE: &str = "http://ec2.amazonaws.com/doc/2016-11-15/";
/// The launch time reported for every instance, since all are running when the simulation starts.
const LAUNCHED: &str = "2026-01-01T00:00:00.000Z";

/// Serves EC2 of this world.
pub(super) fn router(world: SimWorld) -> Router {
    Router::new().route("/", routing::get(query).post(query)).with_state(world)
}

async fn query(State(world): State<SimWorld>, headers: HeaderMap, RawForm(form): RawForm) -> Response {
    let parameters = Parameters::parse(&form);
    let request = request_id();
    let (status, body) = world.with(|w| {
        auto_scaling::respond(w, &parameters, request)
            .unwrap_or_else(|| respond(w, &parameters, request, signed_region(&headers)))
    });

    let document = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{body}");
    let id_header = [("x-amzn-requestid", request.to_string())];
    (status, [(CONTENT_TYPE, "text/xml;charset=UTF-8")], id_header, document).into_response()
}

fn respond(world: &mut World, parameters: &Parameters, request: Uuid, region: Option<&str>) -> (StatusCode, String) {
    let action = parameters.get("Action").unwrap_or_default();
    match perform(world, action, parameters, region) {
        Ok(inside) => {
            let body = element(
                &format!("{action}Response xmlns=\"{NAMESPACE}\""),
                &format!("<requestId>{request}</requestId>{inside}"),
            );
            (StatusCode::OK, body)
        }
        Err(fault) => {
            let error = element("Error", &(text("Code", &fault.code) + &text("Message", &fault.message)));
            let inside = element("Errors", &error) + &element("RequestID", &request.to_string());
            (status_of(&fault.code), element("Response", &inside))
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the id appears only in this response")]
fn request_id() -> Uuid {
    Uuid::new_v4()
}

/// Returns the HTTP status for an EC2 error code.
fn status_of(code: &str) -> StatusCode {
    match code {
        "RequestLimitExceeded" | "ServiceUnavailable" | "Unavailable" => StatusCode::SERVICE_UNAVAILABLE,
        "InternalError"
        | "InternalFailure"
        | "InsufficientInstanceCapacity"
        | "InsufficientHostCapacity"
        | "InsufficientCapacity" => StatusCode::INTERNAL_SERVER_ERROR,
        "DryRunOperation" => StatusCode::PRECONDITION_FAILED,
        "UnauthorizedOperation" => StatusCode::FORBIDDEN,
        "AuthFailure" => StatusCode::UNAUTHORIZED,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// Returns the region for which a request is signed, from `Credential=KEY/DATE/REGION/ec2/aws4_request`.
fn signed_region(headers: &HeaderMap) -> Option<&str> {
    let authorization = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scope, _) = authorization.split_once("/ec2/aws4_request")?;
    scope.rsplit('/').next()
}

fn perform(world: &mut World, action: &str, parameters: &Parameters, region: Option<&str>) -> Result<String, Ec2Fault> {
    let is_dry_run = match action {
        "DescribeInstances"
        | "StopInstances"
        | "StartInstances"
        | "RebootInstances"
        | "ModifyInstanceAttribute"
        | "CreateTags"
        | "DeleteTags"
        | "DescribeInstanceAttribute"
        | "DescribeInstanceStatus"
        | "DescribeVolumes"
        | "DescribeSnapshots"
        | "DescribeInstanceTypes"
        | "DescribeInstanceTypeOfferings"
        | "DescribeLaunchTemplateVersions"
        | "CreateCapacityReservation"
        | "DescribeCapacityReservations"
        | "CancelCapacityReservation" => parameters.flag("DryRun"),
        "" => return Err(fault("MissingAction", "The request must contain the parameter Action")),
        _ => return Err(fault("InvalidAction", format!("The action {action} is not valid for this web service."))),
    };
    if is_dry_run {
        return dry_run(world, action, parameters);
    }

    match action {
        "DescribeInstances" => describe_instances(world, parameters, region),
        "StopInstances" => {
            let changes = world.stop_instances(&parameters.instances()?)?;
            Ok(state_changes(&changes))
        }
        "StartInstances" => {
            let changes = world.start_instances(&parameters.instances()?)?;
            Ok(state_changes(&changes))
        }
        "RebootInstances" => {
            for id in parameters.instances()? {
                world.reboot_instance(&id)?;
            }
            Ok(text("return", "true"))
        }
        "ModifyInstanceAttribute" => modify_instance_attribute(world, parameters),
        "CreateTags" => create_tags(world, parameters),
        "DeleteTags" => delete_tags(world, parameters),
        "DescribeInstanceAttribute" => ec2_facts::instance_attribute(world, parameters),
        "DescribeInstanceStatus" => ec2_facts::instance_status(world, parameters),
        "DescribeVolumes" => ec2_facts::volumes(world, parameters),
        "DescribeSnapshots" => ec2_facts::snapshots(world, parameters),
        "DescribeInstanceTypes" => describe_instance_types(world, parameters),
        "DescribeLaunchTemplateVersions" => auto_scaling::launch_template_versions(world, parameters),
        "CreateCapacityReservation" => ec2_capacity::create(world, parameters),
        "DescribeCapacityReservations" => ec2_capacity::describe(world, parameters),
        "CancelCapacityReservation" => ec2_capacity::cancel(world, parameters),
        _ => describe_instance_type_offerings(world, parameters),
    }
}

/// Checks the permission for an action on the instances and the instance type that the request names.
fn dry_run(world: &mut World, action: &str, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let types = match action {
        "ModifyInstanceAttribute" => vec![wanted_type(parameters)?],
        _ => Vec::new(),
    };
    let types: Vec<&InstanceType> = types.iter().collect();

    let ids = match action {
        "CreateTags" | "DeleteTags" => parameters.list("ResourceId"),
        _ => {
            let mut ids = parameters.list("InstanceId");
            if let Some(id) = parameters.get("InstanceId") {
                ids.insert(0, id.to_owned());
            }
            ids
        }
    };
    let ids: Vec<InstanceId> = ids.into_iter().map(InstanceId).collect();

    world.dry_run(action, &ids, &types)?;
    Ok(String::new())
}

/// Lists the matching instances. One endpoint serves every region, so instances outside the request's `region` are
/// omitted.
fn describe_instances(world: &mut World, parameters: &Parameters, region: Option<&str>) -> Result<String, Ec2Fault> {
    let ids: Vec<InstanceId> = parameters.list("InstanceId").into_iter().map(InstanceId).collect();
    if !ids.is_empty() && parameters.get("MaxResults").is_some() {
        return Err(fault(
            "InvalidParameterCombination",
            "The parameter instancesSet cannot be used with the parameter maxResults",
        ));
    }

    let filters = parameters.filters();
    let mut matching = Vec::new();
    for instance in world.describe_instances(&ids)? {
        let is_in_region = match (region, &instance.zone) {
            (Some(region), Some(zone)) => is_zone_of(zone, region),
            _ => true,
        };
        if matches_all(&instance, &filters)? && is_in_region {
            matching.push(instance);
        }
    }

    let (page, next) = paged(&matching, parameters)?;
    let set: String = page.iter().map(|instance| element("item", &reservation_xml(world, instance))).collect();
    Ok(element("reservationSet", &set) + &next)
}

/// Renders a reservation that contains only this instance.
fn reservation_xml(world: &World, instance: &Instance) -> String {
    let token = optional("clientToken", world.client_token(&instance.id));
    let item = element("item", &(instance_xml(world, instance) + &token));
    text("reservationId", &instance.id.0.replacen("i-", "r-", 1))
        + &text("ownerId", OWNER)
        + "<groupSet/>"
        + &element("instancesSet", &item)
}

/// Whether a zone, such as `eu-west-1a` or the Local Zone `us-west-2-lax-1a`, belongs to exactly this region.
fn is_zone_of(zone: &str, region: &str) -> bool {
    let has_number = region.ends_with(|c: char| c.is_ascii_digit());
    has_number && zone.strip_prefix(region).is_some_and(|suffix| suffix.starts_with(|c: char| !c.is_ascii_digit()))
}

fn matches_all(instance: &Instance, filters: &[(String, Vec<String>)]) -> Result<bool, Ec2Fault> {
    for (name, patterns) in filters {
        let values = filter_values(instance, name)?;
        if !values.iter().any(|value| like_any(patterns, value)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the values of an instance that the filter `name` is compared with. There may be none, or several.
fn filter_values(instance: &Instance, name: &str) -> Result<Vec<String>, Ec2Fault> {
    fn strings(values: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
        values.into_iter().map(|value| value.to_string()).collect()
    }

    Ok(match name {
        "instance-id" => vec![instance.id.0.clone()],
        "instance-type" => vec![instance.instance_type.0.clone()],
        "instance-state-name" => vec![instance.state.to_string()],
        "private-ip-address" => strings(instance.private_ip),
        "network-interface.addresses.private-ip-address" => strings(instance.addresses().filter(IpAddr::is_ipv4)),
        "network-interface.ipv6-addresses.ipv6-address" => strings(instance.addresses().filter(IpAddr::is_ipv6)),
        "private-dns-name" | "network-interface.private-dns-name" => strings(&instance.private_dns),
        "ip-address" => strings(instance.details.public_ip),
        "network-interface.association.public-ip" => {
            if instance.details.elastic_ip {
                strings(instance.details.public_ip)
            } else {
                Vec::new()
            }
        }
        "availability-zone" => strings(&instance.zone),
        "tag-key" => strings(tags(instance).into_iter().map(|(key, _)| key)),
        _ => {
            let Some(wanted_key) = name.strip_prefix("tag:") else { return Err(invalid_filter(name)) };
            let tag = tags(instance).into_iter().find(|(key, _)| *key == wanted_key);
            strings(tag.map(|(_, value)| value))
        }
    })
}

fn like_any(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| like(pattern, text))
}

/// Matches text against a filter value, in which `*` matches any text and `?` matches any character.
fn like(pattern: &str, text: &str) -> bool {
    fn step(pattern: &[char], text: &[char]) -> bool {
        match (pattern.split_first(), text.split_first()) {
            (None, None) => true,
            (Some((&'*', rest)), _) => (0..=text.len()).any(|n| step(rest, &text[n..])),
            (Some((&'?', pattern)), Some((_, text))) => step(pattern, text),
            (Some((p, pattern)), Some((t, text))) => p == t && step(pattern, text),
            (Some(_), None) | (None, Some(_)) => false,
        }
    }
    step(&pattern.chars().collect::<Vec<_>>(), &text.chars().collect::<Vec<_>>())
}

fn tags(instance: &Instance) -> Vec<(&str, String)> {
    let mut tags = Vec::new();
    if let Some(name) = &instance.name_tag {
        tags.push(("Name", name.clone()));
    }
    if let Some(group) = &instance.auto_scaling_group {
        tags.push(("aws:autoscaling:groupName", group.clone()));
    }
    tags.extend(instance.details.tags.iter().map(|(key, value)| (key.as_str(), value.clone())));
    tags
}

fn instance_xml(world: &World, instance: &Instance) -> String {
    let mut xml = text("instanceId", &instance.id.0)
        + &text("imageId", "ami-00000000000000001")
        + &element("instanceState", &state(instance.state))
        + &optional("privateDnsName", instance.private_dns.as_ref())
        + &optional("reason", instance.transition_reason.as_ref())
        + &text("instanceType", &instance.instance_type.0)
        + &text("launchTime", LAUNCHED)
        + &optional("privateIpAddress", instance.private_ip)
        + &optional("architecture", instance.architecture.as_ref())
        + &optional("rootDeviceType", instance.root_device.as_ref())
        + &text("rootDeviceName", "/dev/xvda")
        + &text("hypervisor", "xen")
        + &optional("instanceLifecycle", instance.lifecycle.as_ref())
        + &ec2_capacity::instance_settings(world, instance)
        + &ec2_facts::placement(instance)
        + &ec2_facts::instance_details(instance);

    if let Some(reason) = &instance.state_reason {
        let message = format!("{reason}: State change");
        xml += &element("stateReason", &(text("code", reason) + &text("message", &message)));
    }

    let mut tag_set = String::new();
    for (key, value) in tags(instance) {
        tag_set += &element("item", &(text("key", key) + &text("value", &value)));
    }
    xml += &element("tagSet", &tag_set);

    xml + &element("hibernationOptions", &text("configured", &instance.hibernation.to_string()))
}

fn state_changes(changes: &[StateChange]) -> String {
    let mut set = String::new();
    for (id, previous, current) in changes {
        let item = text("instanceId", &id.0)
            + &element("currentState", &state(*current))
            + &element("previousState", &state(*previous));
        set += &element("item", &item);
    }
    element("instancesSet", &set)
}

fn modify_instance_attribute(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let id = parameters
        .get("InstanceId")
        .ok_or_else(|| fault("MissingParameter", "The request must contain the parameter instanceId"))?;
    let instance_type = wanted_type(parameters)?;
    world.modify_instance_type(&InstanceId::from(id), &instance_type)?;
    Ok(text("return", "true"))
}

fn wanted_type(parameters: &Parameters) -> Result<InstanceType, Ec2Fault> {
    let wanted = match parameters.get("InstanceType.Value") {
        Some(wanted) => Some(wanted),
        None if parameters.get("Attribute") == Some("instanceType") => parameters.get("Value"),
        None => None,
    };
    wanted.map(InstanceType::from).ok_or_else(|| fault("InvalidParameterCombination", "No attributes specified."))
}

fn create_tags(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let (ids, tags) = parameters.tagged()?;
    if tags.is_empty() {
        return Err(fault("MissingParameter", "The request must contain the parameter tagSet"));
    }
    let tags: Vec<_> = tags.into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect();
    world.create_tags(&ids, &tags)?;
    Ok(text("return", "true"))
}

fn delete_tags(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let (ids, tags) = parameters.tagged()?;
    if tags.is_empty() {
        return Err(fault("MissingParameter", "The request must contain the parameter tagSet"));
    }
    world.delete_tags(&ids, &tags)?;
    Ok(text("return", "true"))
}

fn describe_instance_types(world: &World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let offered = &world.config().offered_types;
    let wanted = parameters.list("InstanceType");
    let is_offered = |wanted: &str| offered.iter().any(|(name, _)| name == wanted);
    let unknown: Vec<_> = wanted.iter().filter(|name| !is_offered(name)).cloned().collect();
    if !unknown.is_empty() {
        return Err(fault(
            "InvalidInstanceType",
            format!("The following supplied instance types do not exist: [{}]", unknown.join(", ")),
        ));
    }

    let filters = parameters.filters();
    for (filter, _) in &filters {
        if filter != "instance-type" && filter != "processor-info.supported-architecture" {
            return Err(invalid_filter(filter));
        }
    }

    let mut matching = Vec::new();
    for (name, architecture) in offered {
        let is_wanted = wanted.is_empty() || wanted.contains(name);
        if is_wanted && type_matches_all(&filters, name, architecture) {
            matching.push((name, architecture));
        }
    }

    let (page, next) = paged(&matching, parameters)?;
    let mut set = String::new();
    for (name, architecture) in page {
        let item = text("instanceType", name)
            + &text("currentGeneration", "true")
            + &ec2_facts::type_details(&world.facts().type_details(name, architecture))
            + &element("supportedRootDeviceTypes", &text("item", "ebs"))
            + &element("supportedUsageClasses", &text("item", "on-demand"))
            + &element("processorInfo", &element("supportedArchitectures", &text("item", architecture)));
        set += &element("item", &item);
    }
    Ok(element("instanceTypeSet", &set) + &next)
}

/// Applies the filters of an action that has only `instance-type` and one other filter, whose subject is `other`.
fn type_matches_all(filters: &[(String, Vec<String>)], instance_type: &str, other: &str) -> bool {
    filters.iter().all(|(filter, patterns)| {
        let value = if filter == "instance-type" { instance_type } else { other };
        like_any(patterns, value)
    })
}

fn describe_instance_type_offerings(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let instances = world.describe_instances(&[])?;
    let zones: BTreeSet<String> = instances.into_iter().filter_map(|instance| instance.zone).collect();
    let (location_type, locations) = match parameters.get("LocationType") {
        Some("availability-zone") => ("availability-zone", zones),
        None | Some("region") => {
            let regions = zones.iter().map(|zone| zone.trim_end_matches(|c: char| c.is_ascii_lowercase()).to_owned());
            ("region", regions.collect())
        }
        Some(other) => return Err(fault("InvalidParameterValue", format!("The location type '{other}' is invalid"))),
    };

    let filters = parameters.filters();
    for (filter, _) in &filters {
        if filter != "instance-type" && filter != "location" {
            return Err(invalid_filter(filter));
        }
    }

    let mut offerings = Vec::new();
    for (name, _) in &world.config().offered_types {
        for location in &locations {
            let offering = (name.clone(), location.clone());
            if type_matches_all(&filters, name, location) && !world.facts().not_offered.contains(&offering) {
                offerings.push(offering);
            }
        }
    }

    let (page, next) = paged(&offerings, parameters)?;
    let mut set = String::new();
    for (name, location) in page {
        let item = text("instanceType", name) + &text("locationType", location_type) + &text("location", location);
        set += &element("item", &item);
    }
    Ok(element("instanceTypeOfferingSet", &set) + &next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_support_wildcards() {
        for (pattern, given, expected) in
            [("a*c", "abbc", true), ("a?c", "abc", true), ("a?c", "ac", false), ("", "a", false), ("*", "", true)]
        {
            assert_eq!(like(pattern, given), expected, "{pattern} {given}");
        }
    }
}

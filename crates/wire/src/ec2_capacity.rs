//! The EC2 capacity reservation actions. Only `open` reservations for a single instance are supported.

use super::ec2_facts::optional;
use super::ec2_query::{OWNER, Parameters, element, invalid_filter, paged, text};
use esdb_rollout_core::domain::capacity::{Reservation, ReservationState};
use esdb_rollout_core::domain::instance::{FENCE_TAG, Instance, RESERVED_ONLY};
use esdb_rollout_sim::model::{Ec2Fault, fault};
use esdb_rollout_sim::world::World;

/// The platforms for which EC2 can reserve capacity. The SQL Server platforms are omitted.
const PLATFORMS: [&str; 6] =
    ["Linux/UNIX", "Red Hat Enterprise Linux", "RHEL with HA", "SUSE Linux", "Ubuntu Pro", "Windows"];

fn state(r: &Reservation) -> &'static str {
    match r.state {
        ReservationState::Pending => "pending",
        ReservationState::Failed => "failed",
        _ => "active",
    }
}

fn required<'a>(parameters: &'a Parameters, name: &str) -> Result<&'a str, Ec2Fault> {
    let missing = || fault("MissingParameter", format!("The request must contain the parameter {name}"));
    parameters.get(name).ok_or_else(missing)
}

fn reservation(r: &Reservation) -> String {
    // EC2 may report an available count for a reservation that provides no capacity yet.
    let is_available = r.is_free || r.state == ReservationState::Pending;
    let tag = text("key", FENCE_TAG) + &text("value", &r.tag);
    text("capacityReservationId", &r.id)
        + &text("ownerId", OWNER)
        + &text("instanceType", r.instance_type.as_str())
        + &text("availabilityZone", r.zone.as_deref().unwrap_or_default())
        + &text("tenancy", "default")
        + &text("totalInstanceCount", "1")
        + &text("availableInstanceCount", if is_available { "1" } else { "0" })
        + &text("state", state(r))
        + &text("instanceMatchCriteria", "open")
        + &element("tagSet", &element("item", &tag))
}

/// Renders an instance's platform, and its reservation preference or target, for `DescribeInstances`.
pub(super) fn instance_settings(world: &World, instance: &Instance) -> String {
    let settings = world.reservation_settings(&instance.id);
    let specification = match instance.details.capacity_reservation.as_deref() {
        Some(RESERVED_ONLY) => text("capacityReservationPreference", RESERVED_ONLY),
        Some(target) => element("capacityReservationTarget", &text("capacityReservationId", target)),
        None => optional("capacityReservationPreference", settings.preference),
    };
    optional("platformDetails", settings.platform) + &element("capacityReservationSpecification", &specification)
}

pub(super) fn create(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    for (name, only) in [
        ("InstanceCount", "1"),
        ("Tenancy", "default"),
        ("InstanceMatchCriteria", "open"),
        ("EndDateType", "limited"),
        ("TagSpecifications.1.ResourceType", "capacity-reservation"),
        ("TagSpecifications.1.Tag.1.Key", FENCE_TAG),
    ] {
        if parameters.get(name).is_some_and(|value| value != only) {
            return Err(fault("InvalidParameterValue", format!("the simulated EC2 supports only {only} for {name}")));
        }
    }

    let platform = required(parameters, "InstancePlatform")?;
    if !PLATFORMS.contains(&platform) {
        return Err(fault("InvalidParameterValue", format!("Invalid value '{platform}' for InstancePlatform.")));
    }
    let until = required(parameters, "EndDate")?;
    let until = until.parse().map_err(|e| fault("InvalidParameterValue", format!("EndDate {until}: {e}")))?;
    let instance_type = required(parameters, "InstanceType")?;
    let zone = required(parameters, "AvailabilityZone")?;
    let client_token = required(parameters, "ClientToken")?;
    let tag = required(parameters, "TagSpecifications.1.Tag.1.Value")?;

    let id = world.reserve(&instance_type.into(), zone, until, client_token, tag)?;
    let inside = match world.reservations().iter().find(|reservation| reservation.id == id) {
        Some(created) => reservation(created),
        None => text("capacityReservationId", &id),
    };
    Ok(element("capacityReservation", &inside))
}

pub(super) fn describe(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    let filters = parameters.filters();
    if let Some((name, _)) = filters.iter().find(|(name, _)| name != "state") {
        return Err(invalid_filter(name));
    }

    let mut reservations = world.describe_reservations()?;
    for (_, wanted_states) in &filters {
        reservations.retain(|reservation| wanted_states.iter().any(|wanted| wanted == state(reservation)));
    }

    let (page, next) = paged(&reservations, parameters)?;
    let set: String = page.iter().map(|r| element("item", &reservation(r))).collect();
    Ok(element("capacityReservationSet", &set) + &next)
}

pub(super) fn cancel(world: &mut World, parameters: &Parameters) -> Result<String, Ec2Fault> {
    world.cancel_reservation(required(parameters, "CapacityReservationId")?)?;
    Ok(text("return", "true"))
}

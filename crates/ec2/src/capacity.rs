//! On-Demand Capacity Reservations. Each is for one instance, and is open to any instance with matching attributes.

use aws_sdk_ec2::operation::RequestId;
use aws_sdk_ec2::primitives::DateTime;
use aws_sdk_ec2::types::{
    CapacityReservationInstancePlatform, CapacityReservationState, CapacityReservationTenancy, EndDateType,
    InstanceMatchCriteria, ResourceType, TagSpecification,
};

use super::fleet::{Ec2Fleet, failed, fence_tag, filter, once, ours, text};
use crate::domain::capacity::{Reservation, WantedPlace};
use crate::domain::ids::UpdateId;
use crate::domain::instance::{FENCE_TAG, is_fence_of};
use crate::ports::{Done, FleetError};

/// The states of a reservation that exists or may become active.
const LIVE_STATES: [CapacityReservationState; 5] = [
    CapacityReservationState::Active,
    CapacityReservationState::Assessing,
    CapacityReservationState::Cancelling,
    CapacityReservationState::Delayed,
    CapacityReservationState::Pending,
];

/// The attributes that an instance must share with a reservation to use it.
struct ReservationAttributes {
    platform: String,
    zone: String,
    tenancy: String,
}

/// Reads those attributes from an instance. Fails if the instance would not use an open reservation automatically.
fn kind(found: &aws_sdk_ec2::types::Instance) -> Result<ReservationAttributes, FleetError> {
    let unfit = |why: &str| {
        let id = found.instance_id().unwrap_or_default();
        let message = format!("cannot reserve capacity for {id}: {why}; resubmit without capacity reservations");
        ours("CreateCapacityReservation", "UnsupportedOperation", message)
    };
    let placement = found.placement.as_ref().ok_or_else(|| unfit("EC2 did not return its placement"))?;
    let preference = found.capacity_reservation_specification.as_ref();
    let preference = preference.and_then(|s| s.capacity_reservation_preference.as_ref()).map(|p| p.as_str());
    if preference.is_some_and(|p| p != "open") {
        return Err(unfit("its capacity reservation preference is not `open`"));
    }
    if text(&placement.group_name).is_some() {
        return Err(unfit("it is in a placement group"));
    }
    let tenancy = placement.tenancy.as_ref().map_or("default", |t| t.as_str());
    if tenancy == "host" {
        return Err(unfit("it is on a dedicated host"));
    }
    let (platform, zone) = (text(&found.platform_details), text(&placement.availability_zone));
    Ok(ReservationAttributes {
        platform: platform.ok_or_else(|| unfit("EC2 did not return its platform"))?,
        zone: zone.ok_or_else(|| unfit("EC2 did not return its zone"))?,
        tenancy: tenancy.to_owned(),
    })
}

impl Ec2Fleet {
    pub(super) async fn create_reservation_for(&self, place: &WantedPlace) -> Result<Done, FleetError> {
        let found = self.client().describe_instances().instance_ids(place.instance.as_str()).send().await;
        let found = found.map_err(|e| failed("DescribeInstances", e))?;
        let instance = found.reservations().iter().flat_map(|r| r.instances()).next();
        let missing = || ours("DescribeInstances", "InvalidInstanceID.NotFound", format!("no {}", place.instance));
        let kind = kind(instance.ok_or_else(missing)?)?;
        let tags =
            TagSpecification::builder().resource_type(ResourceType::CapacityReservation).tags(fence_tag(&place.tag));
        let request = self
            .client()
            .create_capacity_reservation()
            .instance_type(place.instance_type.as_str())
            .instance_platform(CapacityReservationInstancePlatform::from(kind.platform.as_str()))
            .availability_zone(kind.zone)
            .tenancy(CapacityReservationTenancy::from(kind.tenancy.as_str()))
            .instance_count(1)
            .instance_match_criteria(InstanceMatchCriteria::Open)
            .end_date_type(EndDateType::Limited)
            .end_date(DateTime::from_secs(place.until.as_second()))
            .client_token(&place.tag)
            .tag_specifications(tags.build());
        match request.customize().config_override(once()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(failed("CreateCapacityReservation", e)),
        }
    }

    /// Lists an update's reservations. Tags are matched here, because this API has no tag filter.
    pub(super) async fn reserved_for(&self, update: UpdateId) -> Result<Vec<Reservation>, FleetError> {
        let there = filter("state", LIVE_STATES.iter().map(CapacityReservationState::as_str));
        let request = self.client().describe_capacity_reservations().filters(there);
        let mut pages = request.into_paginator().items().send();
        let mut reserved = Vec::new();
        while let Some(found) = pages.next().await {
            let found = found.map_err(|e| failed("DescribeCapacityReservations", e))?;
            let tag = found.tags().iter().find(|t| t.key() == Some(FENCE_TAG)).and_then(|t| text(&t.value));
            let Some(tag) = tag.filter(|tag| is_fence_of(tag, update)) else { continue };
            let unreadable = || ours("DescribeCapacityReservations", "Unreadable", "a reservation has no id or type");
            let id = text(&found.capacity_reservation_id).ok_or_else(unreadable)?;
            let instance_type = text(&found.instance_type).ok_or_else(unreadable)?;
            let is_free = found.available_instance_count.is_some_and(|free| free > 0)
                && found.state != Some(CapacityReservationState::Cancelling);
            let zone = text(&found.availability_zone);
            reserved.push(Reservation::new(id, instance_type.as_str().into(), zone, is_free, tag));
        }
        Ok(reserved)
    }

    pub(super) async fn cancel_reserved(&self, id: &str) -> Result<Done, FleetError> {
        let request = self.client().cancel_capacity_reservation().capacity_reservation_id(id);
        match request.customize().config_override(once()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(failed("CancelCapacityReservation", e)),
        }
    }
}

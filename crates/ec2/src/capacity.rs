//! On-Demand Capacity Reservations. Each is for one instance, and is open to any instance with matching attributes.

use std::collections::BTreeSet;

use aws_sdk_ec2::operation::RequestId;
use aws_sdk_ec2::operation::create_capacity_reservation::builders::CreateCapacityReservationFluentBuilder;
use aws_sdk_ec2::primitives::DateTime;
use aws_sdk_ec2::types::{
    CapacityReservationInstancePlatform, CapacityReservationState, CapacityReservationTenancy, EndDateType, Instance,
    InstanceMatchCriteria, ResourceType, TagSpecification,
};

use super::fleet::{Ec2Fleet, fence_tag, filter, fleet_error, from_sdk_error, non_empty, single_attempt};
use super::inspect::dry_run_result;
use crate::domain::capacity::{
    DRY_RUN_RESERVATION, Reservation, ReservationInspection, ReservationSettings, ReservationState, WantedPlace,
};
use crate::domain::ids::{InstanceId, UpdateId};
use crate::domain::instance::{FENCE_TAG, is_fence_of};
use crate::ports::{Done, FleetError};

/// The reservation states to list. These are all the states that a reservation for immediate use can have before it
/// ends.
const LISTED_STATES: [CapacityReservationState; 6] = [
    CapacityReservationState::Active,
    CapacityReservationState::Assessing,
    CapacityReservationState::Cancelling,
    CapacityReservationState::Delayed,
    CapacityReservationState::Failed,
    CapacityReservationState::Pending,
];

/// Any state other than `active` and `failed` counts as pending, so it is neither relied on nor forgotten.
fn state(found: Option<&CapacityReservationState>) -> ReservationState {
    match found {
        Some(CapacityReservationState::Active) => ReservationState::Active,
        Some(CapacityReservationState::Failed) => ReservationState::Failed,
        _ => ReservationState::Pending,
    }
}

fn settings(found: &Instance) -> ReservationSettings {
    let specification = found.capacity_reservation_specification.as_ref();
    let preference = specification.and_then(|s| s.capacity_reservation_preference.as_ref());
    ReservationSettings::new(non_empty(&found.platform_details), preference.map(|p| p.as_str().to_owned()))
}

/// The attributes that an instance must share with a reservation to use it, apart from its type.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ReservationAttributes {
    platform: &'static str,
    zone: String,
    tenancy: String,
}

/// Reads the attributes that a reservation must match from an instance. Fails with the reason if the instance would not
/// use an open reservation.
fn attributes(found: &Instance) -> Result<ReservationAttributes, String> {
    let placement = found.placement.as_ref().ok_or("EC2 did not return its placement")?;
    if non_empty(&placement.group_name).is_some() {
        return Err("it is in a placement group".into());
    }
    let tenancy = placement.tenancy.as_ref().map_or("default", |t| t.as_str());
    if tenancy == "host" {
        return Err("it is on a dedicated host".into());
    }

    Ok(ReservationAttributes {
        platform: settings(found).reservation_platform()?,
        zone: non_empty(&placement.availability_zone).ok_or("EC2 did not return its zone")?,
        tenancy: tenancy.to_owned(),
    })
}

impl Ec2Fleet {
    async fn describe_for_reservation(&self, id: &InstanceId) -> Result<Instance, FleetError> {
        let found = self.client().describe_instances().instance_ids(id.as_str()).send().await;
        let found = found.map_err(|e| from_sdk_error("DescribeInstances", e))?;
        let instance = found.reservations().iter().flat_map(|r| r.instances()).next().cloned();
        instance.ok_or_else(|| fleet_error("DescribeInstances", "InvalidInstanceID.NotFound", format!("no {id}")))
    }

    fn creation(
        &self,
        place: &WantedPlace,
        attributes: ReservationAttributes,
    ) -> CreateCapacityReservationFluentBuilder {
        let tags =
            TagSpecification::builder().resource_type(ResourceType::CapacityReservation).tags(fence_tag(&place.tag));
        self.client()
            .create_capacity_reservation()
            .instance_type(place.instance_type.as_str())
            .instance_platform(CapacityReservationInstancePlatform::from(attributes.platform))
            .availability_zone(attributes.zone)
            .tenancy(CapacityReservationTenancy::from(attributes.tenancy.as_str()))
            .instance_count(1)
            .instance_match_criteria(InstanceMatchCriteria::Open)
            .end_date_type(EndDateType::Limited)
            .end_date(DateTime::from_secs(place.until.as_second()))
            .tag_specifications(tags.build())
    }

    pub(super) async fn create_reservation_for(&self, place: &WantedPlace) -> Result<Done, FleetError> {
        let id = &place.instance;
        let attributes = attributes(&self.describe_for_reservation(id).await?).map_err(|why| {
            let message = format!("cannot reserve capacity for {id}: {why}; resubmit without capacity reservations");
            fleet_error("CreateCapacityReservation", "UnsupportedOperation", message)
        })?;

        let request = self.creation(place, attributes).client_token(&place.tag);
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(from_sdk_error("CreateCapacityReservation", e)),
        }
    }

    /// Reads the instances' settings, and tests the permissions with dry runs. A policy can restrict the type and the
    /// zone, so every distinct reservation is tested.
    pub(super) async fn dry_run_reservations(
        &self,
        places: &[WantedPlace],
    ) -> Result<ReservationInspection, FleetError> {
        let ec2 = self.client();
        let describe = ec2.describe_capacity_reservations().dry_run(true);
        let cancel = ec2.cancel_capacity_reservation().capacity_reservation_id(DRY_RUN_RESERVATION).dry_run(true);
        let mut inspection = ReservationInspection::new(
            dry_run_result("DescribeCapacityReservations", describe.send().await),
            dry_run_result("CancelCapacityReservation", cancel.send().await),
        );

        let mut tested = BTreeSet::new();
        for of_instance in places.chunk_by(|a, b| a.instance == b.instance) {
            let id = &of_instance[0].instance;
            let instance = self.describe_for_reservation(id).await?;
            inspection.settings.insert(id.clone(), settings(&instance));

            // The preflight checks report an instance that would not use a reservation.
            let Ok(attributes) = attributes(&instance) else { continue };
            for place in of_instance {
                let is_untested = tested.insert((&place.instance_type, attributes.clone()));
                if is_untested {
                    let response = self.creation(place, attributes.clone()).dry_run(true).send().await;
                    inspection.record_create(dry_run_result("CreateCapacityReservation", response));
                }
            }
        }
        Ok(inspection)
    }

    /// Lists an update's reservations. Tags are matched here, because this API has no tag filter.
    pub(super) async fn reserved_for(&self, update: UpdateId) -> Result<Vec<Reservation>, FleetError> {
        let states = filter("state", LISTED_STATES.iter().map(CapacityReservationState::as_str));
        let request = self.client().describe_capacity_reservations().filters(states);
        let mut pages = request.into_paginator().items().send();

        let mut reserved = Vec::new();
        while let Some(found) = pages.next().await {
            let found = found.map_err(|e| from_sdk_error("DescribeCapacityReservations", e))?;
            let tag = found.tags().iter().find(|t| t.key() == Some(FENCE_TAG)).and_then(|t| non_empty(&t.value));
            let Some(tag) = tag.filter(|tag| is_fence_of(tag, update)) else { continue };

            let unreadable =
                || fleet_error("DescribeCapacityReservations", "Unreadable", "a reservation has no id or type");
            let id = non_empty(&found.capacity_reservation_id).ok_or_else(unreadable)?;
            let instance_type = non_empty(&found.instance_type).ok_or_else(unreadable)?;
            let is_free = found.available_instance_count.is_some_and(|free| free > 0);
            let zone = non_empty(&found.availability_zone);
            let reservation = Reservation::new(id, instance_type.as_str().into(), zone, is_free, tag);
            reserved.push(reservation.in_state(state(found.state.as_ref())));
        }
        Ok(reserved)
    }

    pub(super) async fn cancel_reserved(&self, id: &str) -> Result<Done, FleetError> {
        let request = self.client().cancel_capacity_reservation().capacity_reservation_id(id);
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(from_sdk_error("CancelCapacityReservation", e)),
        }
    }
}

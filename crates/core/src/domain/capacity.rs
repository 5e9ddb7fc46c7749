//! EC2 On-Demand Capacity Reservations, each for one instance of one type in one Availability Zone.
//!
//! The reservations are open: any instance with the same type, zone, platform and tenancy uses one automatically, even
//! if it is already running. Callers must therefore count unused reservations, not all of them.

use super::ids::{InstanceId, InstanceType, Revision, UpdateId};

/// The default limit on simultaneous reservations for one instance type.
pub const RESERVED_PLACES: u32 = 10;

/// A request for a capacity reservation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WantedPlace {
    /// The instance that needs the capacity. The reservation uses its zone, platform and tenancy.
    pub instance: InstanceId,
    /// The instance type to reserve.
    pub instance_type: InstanceType,
    /// When the reservation expires.
    pub until: jiff::Timestamp,
    /// The update and revision of the event that requested it. Used as the reservation's tag and idempotency token.
    pub tag: String,
}

impl WantedPlace {
    pub fn new(instance: InstanceId, instance_type: InstanceType, until: jiff::Timestamp, tag: String) -> Self {
        Self { instance, instance_type, until, tag }
    }
}

/// The tag of the reservation requested by the event at this revision.
pub fn tag_of(update: UpdateId, revision: Revision) -> String {
    format!("{update}@{revision}")
}

/// An existing capacity reservation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reservation {
    pub id: String,
    pub instance_type: InstanceType,
    pub zone: Option<String>,
    /// Whether no instance is using the reservation.
    pub is_free: bool,
    pub tag: String,
}

impl Reservation {
    pub fn new(id: String, instance_type: InstanceType, zone: Option<String>, is_free: bool, tag: String) -> Self {
        Self { id, instance_type, zone, is_free, tag }
    }
}

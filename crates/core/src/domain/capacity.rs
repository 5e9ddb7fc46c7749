//! Places that EC2 keeps free for instances of one type in one zone: its On-Demand Capacity Reservations, each of one place.
//!
//! They are open: every instance with the same type, zone, platform and tenancy takes a free place by itself, those that run already as well. So free
//! places are counted, and never reservations.

use super::ids::{InstanceId, InstanceType, Revision, UpdateId};

/// How many places of one type may be reserved at a time, where nothing else is configured.
pub const RESERVED_PLACES: u32 = 10;

/// A place that is to be reserved.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WantedPlace {
    /// The instance that is to be started there: the reservation has its zone, platform and tenancy.
    pub instance: InstanceId,
    /// The type that it is to be started with.
    pub instance_type: InstanceType,
    /// When the reservation ends by itself.
    pub until: jiff::Timestamp,
    /// The update and the revision of the fact that asks for it: the reservation's tag, and the token that makes a repeated call harmless.
    pub tag: String,
}

impl WantedPlace {
    /// The place that a fact asks for.
    pub fn new(instance: InstanceId, instance_type: InstanceType, until: jiff::Timestamp, tag: String) -> Self {
        Self { instance, instance_type, until, tag }
    }
}

/// The tag of a reservation that the fact at this revision asks for.
pub fn tag_of(update: UpdateId, revision: Revision) -> String {
    format!("{update}@{revision}")
}

/// A reservation that is there.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reservation {
    pub id: String,
    pub instance_type: InstanceType,
    pub zone: Option<String>,
    /// Whether no instance has taken its place.
    pub is_free: bool,
    pub tag: String,
}

impl Reservation {
    /// A reservation as EC2 describes it.
    pub fn new(id: String, instance_type: InstanceType, zone: Option<String>, is_free: bool, tag: String) -> Self {
        Self { id, instance_type, zone, is_free, tag }
    }
}

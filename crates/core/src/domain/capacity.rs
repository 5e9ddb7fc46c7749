//! EC2 On-Demand Capacity Reservations, each for one instance of one type in one Availability Zone.
//!
//! The reservations are open: any instance with the same type, zone, platform and tenancy uses one automatically, even
//! if it is already running. Callers must therefore count unused reservations, not all of them.

use std::collections::BTreeMap;

use super::ids::{InstanceId, InstanceType, Revision, UpdateId};
use super::inspection::{Right, Unanswered};

/// The default limit on simultaneous reservations for one instance type.
pub const RESERVED_PLACES: u32 = 10;

/// A request for a capacity reservation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedPlace {
    /// The instance that needs the capacity. The reservation uses its zone, platform and tenancy.
    pub instance: InstanceId,
    /// The instance type to reserve.
    pub instance_type: InstanceType,
    /// When the reservation expires.
    pub until: jiff::Timestamp,
    /// The reservation's tag and idempotency token: the update's ID and the revision of the requesting event.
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

/// Whether a reservation provides its capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationState {
    /// The capacity is reserved.
    Active,
    /// EC2 has accepted the request, but has not provided the capacity yet. The reservation cannot be cancelled.
    Pending,
    /// EC2 accepted the request, but could not provide the capacity. It lists such a reservation for an hour.
    Failed,
}

/// A capacity reservation that has not been cancelled and has not expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    pub id: String,
    pub instance_type: InstanceType,
    pub zone: Option<String>,
    /// Whether the reservation is active and no instance is using it.
    pub is_free: bool,
    pub tag: String,
    pub state: ReservationState,
}

impl Reservation {
    /// Creates an active reservation.
    pub fn new(id: String, instance_type: InstanceType, zone: Option<String>, is_free: bool, tag: String) -> Self {
        Self { id, instance_type, zone, is_free, tag, state: ReservationState::Active }
    }

    /// Sets the state. Only an active reservation can be free, whatever available count EC2 reports.
    #[must_use]
    pub fn in_state(self, state: ReservationState) -> Self {
        Self { is_free: self.is_free && state == ReservationState::Active, state, ..self }
    }
}

/// Each `platformDetails` value of an instance, with the platform of the reservations that such an instance uses. EC2
/// has no reservations for `Windows BYOL`.
const PLATFORMS: [(&str, &str); 19] = [
    ("Linux/UNIX", "Linux/UNIX"),
    ("Red Hat BYOL Linux", "Linux/UNIX"),
    ("Red Hat Enterprise Linux", "Red Hat Enterprise Linux"),
    ("Red Hat Enterprise Linux with HA", "RHEL with HA"),
    ("Red Hat Enterprise Linux with SQL Server Enterprise", "RHEL with SQL Server Enterprise"),
    ("Red Hat Enterprise Linux with SQL Server Enterprise and HA", "RHEL with HA and SQL Server Enterprise"),
    ("Red Hat Enterprise Linux with SQL Server Standard", "RHEL with SQL Server Standard"),
    ("Red Hat Enterprise Linux with SQL Server Standard and HA", "RHEL with HA and SQL Server Standard"),
    ("Red Hat Enterprise Linux with SQL Server Web", "RHEL with SQL Server Web"),
    ("SQL Server Enterprise", "Linux with SQL Server Enterprise"),
    ("SQL Server Standard", "Linux with SQL Server Standard"),
    ("SQL Server Web", "Linux with SQL Server Web"),
    ("SUSE Linux", "SUSE Linux"),
    ("Ubuntu Pro", "Ubuntu Pro"),
    ("Ubuntu Pro Linux", "Ubuntu Pro"),
    ("Windows", "Windows"),
    ("Windows with SQL Server Enterprise", "Windows with SQL Server Enterprise"),
    ("Windows with SQL Server Standard", "Windows with SQL Server Standard"),
    ("Windows with SQL Server Web", "Windows with SQL Server Web"),
];

/// The settings of an instance that determine which open reservations it uses, apart from its type and placement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReservationSettings {
    /// The instance's `platformDetails`, such as `Linux/UNIX`.
    pub platform: Option<String>,
    /// The capacity reservation preference: `open`, `none` or `capacity-reservations-only`. Absent means `open`.
    pub preference: Option<String>,
}

impl ReservationSettings {
    pub fn new(platform: Option<String>, preference: Option<String>) -> Self {
        Self { platform, preference }
    }

    /// The platform of the open reservations that the instance uses.
    ///
    /// # Errors
    /// Returns the reason if the instance uses none.
    pub fn reservation_platform(&self) -> Result<&'static str, String> {
        if let Some(preference) = self.preference.as_deref().filter(|preference| *preference != "open") {
            return Err(format!("its capacity reservation preference is `{preference}` instead of `open`"));
        }

        let platform = self.platform.as_deref().ok_or("EC2 does not report its platform")?;
        match PLATFORMS.iter().find(|(of_instance, _)| *of_instance == platform) {
            Some((_, of_reservation)) => Ok(of_reservation),
            None => Err(format!("no kind of reservation is known for its platform `{platform}`")),
        }
    }
}

/// A reservation ID that does not exist, for use in the dry run of a cancellation.
pub const DRY_RUN_RESERVATION: &str = "cr-00000000000000000";

/// The results of the EC2 queries that only an update with reserved capacity needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservationInspection {
    pub settings: BTreeMap<InstanceId, ReservationSettings>,
    /// The worst dry run of `CreateCapacityReservation`. `None` if no instance can use a reservation.
    pub create: Option<Right>,
    /// The dry run of `DescribeCapacityReservations`.
    pub describe: Right,
    /// The dry run of `CancelCapacityReservation` for [`DRY_RUN_RESERVATION`].
    pub cancel: Right,
}

impl ReservationInspection {
    /// Creates an inspection without instances.
    pub fn new(describe: Right, cancel: Right) -> Self {
        Self { settings: BTreeMap::new(), create: None, describe, cancel }
    }

    /// Records a dry run of `CreateCapacityReservation`, and keeps the worst result.
    pub fn record_create(&mut self, result: Right) {
        let earlier_is_worse =
            matches!((&self.create, &result), (Some(Right::Denied(_)), _) | (Some(Right::Unknown(_)), Right::Allowed));
        if !earlier_is_worse {
            self.create = Some(result);
        }
    }

    /// The error of a dry run that may succeed if it is repeated.
    pub fn transient_error(&self) -> Option<&Unanswered> {
        self.create.iter().chain([&self.describe, &self.cancel]).find_map(|right| match right {
            Right::Unknown(error) if error.may_pass() => Some(error),
            Right::Unknown(_) | Right::Allowed | Right::Denied(_) => None,
        })
    }
}

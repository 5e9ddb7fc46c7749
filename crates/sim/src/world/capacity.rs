//! Simulated capacity reservations. As with AWS's `open` reservations, a running instance automatically uses a
//! reservation that matches its type and zone. A new reservation may be `pending` at first, and may then fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::SignedDuration;

use super::state::World;
use super::types::Machine;
use crate::model::{Ec2Fault, NodeIx, fault};
use esdb_rollout_core::domain::capacity::{Reservation, ReservationSettings, ReservationState};
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::instance::InstanceState;

/// How long EC2 lists a failed reservation.
const FAILED_LISTED_FOR: Duration = Duration::from_hours(1);

/// EC2 ends a reservation at most this long after its end date. The simulation always takes the full time.
const ENDS_WITHIN: SignedDuration = SignedDuration::from_hours(1);

/// A reservation for one instance. It is kept after it ends, so that its client token stays idempotent.
#[derive(Debug)]
struct Reserved {
    id: String,
    token: String,
    instance_type: String,
    zone: String,
    tag: String,
    until: jiff::Timestamp,
    /// When the reservation stops being pending.
    pending_until: Duration,
    /// Whether the reservation fails at that time instead of becoming active.
    fails: bool,
    is_cancelled: bool,
}

/// The capacity available in the simulated EC2.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    reserved: Vec<Reserved>,
    /// Instance types that have no capacity outside reservations.
    pub sold_out: BTreeSet<String>,
    /// How long a new reservation is pending.
    provisioning_time: Duration,
    /// The reservation settings of each instance that does not use the defaults.
    settings: BTreeMap<NodeIx, ReservationSettings>,
}

impl World {
    /// Sets whether an instance type is sold out. If it is, other customers immediately take any unreserved capacity.
    pub fn sell_out(&mut self, instance_type: &str, is_sold_out: bool) {
        if is_sold_out {
            self.capacity.sold_out.insert(instance_type.to_owned());
        } else {
            self.capacity.sold_out.remove(instance_type);
        }
    }

    /// Sets how long new reservations are pending. If the time is not zero, EC2 accepts a request even when it has no
    /// capacity, and the reservation fails later.
    pub fn set_provisioning_time(&mut self, time: Duration) {
        self.capacity.provisioning_time = time;
    }

    /// Sets the platform and the reservation preference of a node's instance.
    pub fn set_reservation_settings(&mut self, n: NodeIx, settings: ReservationSettings) {
        self.capacity.settings.insert(n, settings);
    }

    /// The platform and the reservation preference of an instance. The defaults are `Linux/UNIX` and `open`.
    pub fn reservation_settings(&self, id: &InstanceId) -> ReservationSettings {
        let custom = self.machine(id).ok().and_then(|n| self.capacity.settings.get(&n)).cloned();
        custom.unwrap_or_else(|| ReservationSettings::new(Some("Linux/UNIX".into()), Some("open".into())))
    }

    /// The state of a reservation, or `None` if it has ended.
    fn state_of(&self, r: &Reserved) -> Option<ReservationState> {
        if r.is_cancelled || self.wall().duration_since(r.until) >= ENDS_WITHIN {
            None
        } else if self.now() < r.pending_until {
            Some(ReservationState::Pending)
        } else if r.fails {
            (self.now() < r.pending_until + FAILED_LISTED_FOR).then_some(ReservationState::Failed)
        } else {
            Some(ReservationState::Active)
        }
    }

    /// Counts the active reservations for this type in this zone.
    fn active_reservations(&self, instance_type: &str, zone: &str) -> usize {
        let active = self.capacity.reserved.iter().filter(|r| self.state_of(r) == Some(ReservationState::Active));
        active.filter(|r| r.instance_type == instance_type && r.zone == zone).count()
    }

    /// Counts the pending and running instances of this type in this zone.
    fn instances_using(&self, instance_type: &str, zone: &str) -> usize {
        let uses_capacity = |m: &&Machine| {
            let runs = matches!(m.state, InstanceState::Pending | InstanceState::Running);
            runs && m.instance_type == instance_type && m.zone == zone
        };
        self.nodes.iter().map(|n| &n.machine).filter(uses_capacity).count()
    }

    /// Counts the unused reservations for this type in this zone.
    pub fn free_places(&self, instance_type: &str, zone: &str) -> usize {
        self.active_reservations(instance_type, zone).saturating_sub(self.instances_using(instance_type, zone))
    }

    /// Returns whether a type has no unreserved capacity.
    pub(super) fn is_sold_out(&self, instance_type: &str) -> bool {
        self.capacity.sold_out.contains(instance_type)
    }

    /// The zone of an instance.
    pub fn zone_of(&self, id: &InstanceId) -> Result<String, Ec2Fault> {
        self.machine(id).map(|n| self.nodes[n].machine.zone.clone())
    }

    /// `CreateCapacityReservation` for one instance. A repeated token returns the original reservation, even if that
    /// has ended.
    pub fn reserve(
        &mut self,
        instance_type: &InstanceType,
        zone: &str,
        until: jiff::Timestamp,
        token: &str,
        tag: &str,
    ) -> Result<String, Ec2Fault> {
        self.throttle()?;
        self.authorize("CreateCapacityReservation")?;
        self.inject_call_faults("CreateCapacityReservation")?;

        if let Some(made) = self.capacity.reserved.iter().find(|r| r.token == token) {
            return Ok(made.id.clone());
        }
        if until <= self.wall() {
            return Err(fault("InvalidParameterValue", "The end date must be in the future."));
        }
        let instance_type = instance_type.as_str();
        if !self.config.offered_types.iter().any(|(name, _)| name == instance_type) {
            return Err(fault("InvalidParameterValue", format!("Invalid value '{instance_type}' for InstanceType.")));
        }

        // If a running instance will use the new reservation immediately, no additional capacity is needed.
        let needs_capacity = self.active_reservations(instance_type, zone) >= self.instances_using(instance_type, zone);
        let mut fails = false;
        if needs_capacity && let Err(shortage) = self.check_capacity(instance_type, zone) {
            if self.capacity.provisioning_time.is_zero() {
                return Err(shortage);
            }
            fails = true;
        }

        let pending_until = self.now() + self.capacity.provisioning_time;
        let id = format!("cr-{:017x}", 1 + self.capacity.reserved.len());
        self.capacity.reserved.push(Reserved {
            id: id.clone(),
            token: token.to_owned(),
            instance_type: instance_type.to_owned(),
            zone: zone.to_owned(),
            tag: tag.to_owned(),
            until,
            pending_until,
            fails,
            is_cancelled: false,
        });
        self.touch();
        Ok(id)
    }

    /// Returns the active and pending reservations, bypassing permissions and injected faults.
    pub fn reservations(&self) -> Vec<Reservation> {
        self.listed_reservations().into_iter().filter(|r| r.state != ReservationState::Failed).collect()
    }

    fn listed_reservations(&self) -> Vec<Reservation> {
        let mut listed: Vec<Reservation> = Vec::new();
        for r in &self.capacity.reserved {
            let Some(state) = self.state_of(r) else { continue };

            // Instances use the oldest reservations first.
            let older_matches = listed
                .iter()
                .filter(|older| older.state == ReservationState::Active)
                .filter(|older| older.instance_type.0 == r.instance_type && older.zone.as_ref() == Some(&r.zone))
                .count();
            let is_free = older_matches >= self.instances_using(&r.instance_type, &r.zone);

            let instance_type = r.instance_type.as_str().into();
            let reservation =
                Reservation::new(r.id.clone(), instance_type, Some(r.zone.clone()), is_free, r.tag.clone());
            listed.push(reservation.in_state(state));
        }
        listed
    }

    /// `DescribeCapacityReservations`: the active, pending and recently failed reservations.
    pub fn describe_reservations(&mut self) -> Result<Vec<Reservation>, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeCapacityReservations")?;
        self.inject_call_faults("DescribeCapacityReservations")?;
        Ok(self.listed_reservations())
    }

    /// `CancelCapacityReservation`. An instance that uses the reservation keeps running. A pending or failed
    /// reservation cannot be cancelled.
    pub fn cancel_reservation(&mut self, id: &str) -> Result<(), Ec2Fault> {
        self.throttle()?;
        self.authorize("CancelCapacityReservation")?;
        self.inject_call_faults("CancelCapacityReservation")?;

        let now = self.now();
        let Some(reserved) = self.capacity.reserved.iter_mut().find(|r| r.id == id) else {
            let message = format!("The capacity reservation '{id}' does not exist");
            return Err(fault("InvalidCapacityReservationId.NotFound", message));
        };
        if reserved.fails || now < reserved.pending_until {
            return Err(fault("IncorrectState", format!("The capacity reservation '{id}' is not active")));
        }

        reserved.is_cancelled = true;
        self.touch();
        Ok(())
    }
}

//! Simulated capacity reservations. As with AWS's `open` reservations, a running instance automatically uses a
//! reservation that matches its type and zone.

use std::collections::BTreeSet;

use super::state::World;
use super::types::Machine;
use crate::model::{Ec2Fault, fault};
use esdb_rollout_core::domain::capacity::Reservation;
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::instance::InstanceState;

/// A reservation for one instance. It is kept after it ends, so that its client token stays idempotent.
#[derive(Debug)]
struct Reserved {
    id: String,
    token: String,
    instance_type: String,
    zone: String,
    tag: String,
    until: jiff::Timestamp,
    is_cancelled: bool,
}

/// The capacity available in the simulated EC2.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    reserved: Vec<Reserved>,
    /// Instance types that have no capacity outside reservations.
    pub sold_out: BTreeSet<String>,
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

    fn active(&self) -> impl Iterator<Item = &Reserved> {
        let now = self.wall();
        self.capacity.reserved.iter().filter(move |r| !r.is_cancelled && now < r.until)
    }

    /// Counts the pending and running instances of this type in this zone.
    fn instances_using(&self, instance_type: &str, zone: &str) -> usize {
        let takes = |m: &&Machine| {
            let runs = matches!(m.state, InstanceState::Pending | InstanceState::Running);
            runs && m.instance_type == instance_type && m.zone == zone
        };
        self.nodes.iter().map(|n| &n.machine).filter(takes).count()
    }

    /// Counts the unused reservations for this type in this zone.
    pub fn free_places(&self, instance_type: &str, zone: &str) -> usize {
        let reserved = self.active().filter(|r| r.instance_type == instance_type && r.zone == zone).count();
        reserved.saturating_sub(self.instances_using(instance_type, zone))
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
        // A reservation that a running instance uses immediately needs no additional capacity.
        let places = self.active().filter(|r| r.instance_type == instance_type && r.zone == zone).count();
        if places >= self.instances_using(instance_type, zone) {
            self.check_capacity(instance_type, zone)?;
        }
        let id = format!("cr-{:017x}", 1 + self.capacity.reserved.len());
        self.capacity.reserved.push(Reserved {
            id: id.clone(),
            token: token.to_owned(),
            instance_type: instance_type.to_owned(),
            zone: zone.to_owned(),
            tag: tag.to_owned(),
            until,
            is_cancelled: false,
        });
        self.touch();
        Ok(id)
    }

    /// Returns the active reservations, bypassing permissions and injected faults.
    pub fn reservations(&self) -> Vec<Reservation> {
        let mut found: Vec<Reservation> = Vec::new();
        for r in self.active() {
            let alike = |f: &&Reservation| f.instance_type.0 == r.instance_type && f.zone.as_ref() == Some(&r.zone);
            // Instances use the oldest reservations first.
            let is_free = found.iter().filter(alike).count() >= self.instances_using(&r.instance_type, &r.zone);
            let instance_type = r.instance_type.as_str().into();
            found.push(Reservation::new(r.id.clone(), instance_type, Some(r.zone.clone()), is_free, r.tag.clone()));
        }
        found
    }

    /// `DescribeCapacityReservations`: the active reservations.
    pub fn describe_reservations(&mut self) -> Result<Vec<Reservation>, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeCapacityReservations")?;
        self.inject_call_faults("DescribeCapacityReservations")?;
        Ok(self.reservations())
    }

    /// `CancelCapacityReservation`. An instance that uses the reservation keeps running.
    pub fn cancel_reservation(&mut self, id: &str) -> Result<(), Ec2Fault> {
        self.throttle()?;
        self.authorize("CancelCapacityReservation")?;
        self.inject_call_faults("CancelCapacityReservation")?;
        let Some(reserved) = self.capacity.reserved.iter_mut().find(|r| r.id == id) else {
            let message = format!("The capacity reservation '{id}' does not exist");
            return Err(fault("InvalidCapacityReservationId.NotFound", message));
        };
        reserved.is_cancelled = true;
        self.touch();
        Ok(())
    }
}

//! Reserves EC2 capacity before a node is stopped, so that its instance can start again.
//!
//! - Stages: `due_reservation`, `due_release` and `reservation_outcome`. Gate: `capacity_before_selection`. Cleanup:
//!   `release_capacity`.
//! - Elsewhere: `audit_capacity` in `lifecycle/audit.rs`, `domain/capacity.rs`,
//!   the check in `plan/reservations.rs`, and `capacity.rs` in `ec2`.

mod decide;
mod fold;
mod watch;

pub(in crate::update) use fold::CapacityState;
pub use watch::ReservationWatch;

//! Reserves EC2 capacity before a node is stopped, so that its instance can start again.
//!
//! - Stages: `due_reservation`, `due_release` and `reservation_outcome`. Gate: `capacity_before_selection`. Cleanup:
//!   `release_capacity`.
//! - Elsewhere: its released events in `update/event/`, `audit_capacity` in `update/audit.rs`, `domain/capacity.rs`,
//!   the check in `update/plan/reservations.rs`, and `capacity.rs` in `ec2`.

mod decide;
mod fold;
mod watch;

pub(in crate::aggregate) use fold::CapacityState;
pub use watch::ReservationWatch;

//! The application layer: the use cases that the command line and the HTTP API share.
//!
//! The front ends parse input, check permissions and render output. This layer plans, starts and steers updates, and
//! reads them from the event store. It uses neither front end, parses no arguments and prints nothing:
//! `tests/world/architecture.rs` enforces that.

pub(crate) mod access;
pub(crate) mod admissions;
pub(crate) mod append;
pub(crate) mod attention;
pub(crate) mod audit_trail;
pub(crate) mod bookings;
pub(crate) mod deleted_id;
pub(crate) mod failure;
pub(crate) mod first_write;
pub(crate) mod follow_up;
pub(crate) mod follow_up_plan;
pub(crate) mod freeze;
pub(crate) mod kept_nodes;
pub(crate) mod missing_worker;
pub(crate) mod move_booking;
pub(crate) mod names;
pub(crate) mod origin;
pub(crate) mod plan;
pub(crate) mod planned_later;
pub(crate) mod poll;
pub(crate) mod queue;
pub(crate) mod recent_updates;
pub(crate) mod rejected_requests;
pub(crate) mod request;
pub(crate) mod request_differences;
pub(crate) mod response;
pub(crate) mod sizes;
pub(crate) mod steer;
pub(crate) mod submit;
pub(crate) mod token_log;
pub(crate) mod trust;
pub(crate) mod unfinished;
pub(crate) mod unknown_cluster;
pub(crate) mod validation;
pub(crate) mod waiting_requests;

/// Receives a warning that does not stop the use case. The command line prints it, and the server logs it.
pub(crate) type Warn = fn(&str);

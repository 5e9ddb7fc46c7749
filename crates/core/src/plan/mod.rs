//! Preflight checks and planning: turns a request and a survey of the cluster into a plan or a refusal.
//!
//! [`CATALOGUE`] lists all checks. The submodules implement them, grouped by [`Theme`].

// Adding an event or a state must force a review of every match.
#![deny(clippy::wildcard_enum_match_arm)]

mod account;
mod assess;
mod auto_scaling;
mod automation;
mod backup;
mod catalogue;
mod check;
mod cluster;
mod data_loss;
mod digest;
mod environment;
mod estimate;
mod finding;
mod instance;
mod instance_type;
mod mapping;
mod missing;
mod order;
mod other_name;
mod own_store;
mod recovery;
mod remedy;
mod replicas;
mod request;
mod reservations;
mod resolved;
mod scaling_down;
mod scavenge;
mod server;
mod upgrade;
mod waiver;

pub use crate::event::old_streams::foretold;
pub(crate) use assess::check_again;
pub use assess::{Assessment, ForetoldStep, Planning};
pub(crate) use auto_scaling::LEAVING_REMEDY;
pub(crate) use automation::managed_nodes;
pub use automation::refusing_tool;
pub use catalogue::{CATALOGUE, failed_check, find, is_lasting};
pub use check::{Check, Theme};
pub(crate) use environment::is_scheduled;
pub use estimate::{NO_HISTORY, expected_node_seconds};
pub(crate) use estimate::{exposure, seconds_per_node};
pub use missing::UNIDENTIFIED_VOTER;
pub(crate) use missing::{unconfirmed_voter, unplanned_voter, was_dropped};
pub use order::Standing;
pub use other_name::{OtherName, PlannedName, other_names};
pub(crate) use recovery::allows_a_stop;
pub use replicas::or_leave_out;
pub(crate) use replicas::{data_stays, without_down_replicas};
pub(crate) use request::check_request;
pub use request::matches_pattern;
pub use resolved::{Disruption, ResolvedSpec};
pub(crate) use server::types_of_the_same_size;
pub use waiver::{Waiver, answer as answer_waiver, refusal as waiver_refusal};

pub use scaling_down::may_scale_down;
pub use upgrade::license_advice;

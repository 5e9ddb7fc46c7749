//! The domain model: nodes, instances, observations of a cluster, and quorum arithmetic.
//!
//! This module is pure (no I/O, clock or randomness) and depends on no other module of the crate.

// Adding an event or a state must force a review of every match.
#![deny(clippy::wildcard_enum_match_arm)]

pub mod agreement;
pub mod auto_scaling;
pub mod availability;
pub mod capacity;
pub mod catch_up;
pub mod cluster;
pub mod data_loss;
pub mod disk;
pub mod ec2;
pub mod environment;
pub mod excerpt;
pub mod gossip_calls;
pub mod ids;
pub mod inspection;
pub mod instance;
pub mod license;
pub mod membership;
pub mod origin;
pub mod owner;
pub mod quorum;
pub mod reason;
pub mod scavenge;
pub(crate) mod stored;
pub mod survey_details;
pub mod time;
pub mod usage;
pub mod verdict;
pub mod watch;
pub mod words;
pub mod writes;

//! The real worker loop over simulated ports with faults, in virtual time. See README.md.
//!
//! The tests are in `search`, `sweep`, `exhaustive` and `regressions`. The other modules are their world and its rules.

mod apply;
#[cfg(tokio_unstable)]
mod behaviour;
mod bookings;
mod bugs;
mod canary;
mod commands;
mod deleted_resize;
mod denials;
mod denied_peers;
mod exhaustive;
mod groups;
mod incidents;
mod invariants;
mod lasting;
mod losses;
mod maintenance;
mod misleading;
mod on_call;
mod operator;
mod other_name;
mod parallel;
mod pauses;
mod play;
mod policy;
mod ports;
mod preconditions;
mod rare;
mod regressions;
mod restored_copy;
mod restriction;
mod reverted;
mod scavenges;
mod scenario;
mod search;
mod shapes;
mod sleeps;
mod status;
mod sweep;
mod undo;
mod upgrades;
mod workloads;

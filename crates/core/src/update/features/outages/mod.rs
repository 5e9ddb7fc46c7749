//! Records the outages of members and of the quorum that the update did not cause.
//!
//! It has no stage: as one of the `REPORTS`, it may turn a wait into a record. Of all decisions, only the wait
//! for a starting voter (`decide/down_members.rs`) reads these events.

mod decide;
mod fold;
mod watch;

pub use fold::Outage;
pub(in crate::update) use fold::Outages;
pub use watch::OutageWatch;

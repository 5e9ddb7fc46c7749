//! Updates members of Auto Scaling groups in place. A group terminates a member that is down, unless the group's
//! [`REQUIRED_PROCESSES`](crate::domain::auto_scaling::REQUIRED_PROCESSES) are suspended. A group in which they are
//! suspended is called *protected* here.
//!
//! - `protect.rs` suspends a group before its first member is selected, and reads the suspension back before every
//!   call that takes a member down. It also detects a suspension that was *lifted*: resumed outside the update.
//! - `recovery.rs` allows a suspension while the event store has no leader, and records it afterwards.
//!   `recovery_suspension.rs` has the permit under which the worker makes that call.
//! - `adopt.rs` takes over what a superseded update left suspended.
//! - `leaving.rs` keeps a voter up while another one is leaving its group.
//! - `resume.rs` is the cleanup that resumes the group before the update ends.
//! - `decide.rs` has what they share: the polls, and the calls with their outcomes.
//!
//! The rest of the program uses it as follows.
//!
//! - Stages: `due_group_call`, `group_step` and `resume_groups`. Gates: `group_gate` and `lifted_suspension_gate`.
//! - Elsewhere: `domain/auto_scaling.rs`, the checks in `plan/auto_scaling.rs`, `driver/groups.rs` and
//!   `driver/group_recovery.rs` in `worker`, and `auto_scaling.rs` in `ec2`.

mod adopt;
mod audit;
mod decide;
mod fold;
mod leaving;
mod protect;
mod recovery;
mod recovery_suspension;
mod resume;
mod watch;

pub(in crate::update) use fold::GroupsState;
pub(in crate::update) use protect::without_hold_tag;
pub use recovery_suspension::{RecoverySuspension, SuspensionPermit};
pub use watch::GroupWatch;

//! One status for every output. Start at `Account::build`, in `account.rs`.
//!
//! ```text
//! stream ─▶ Update::current_node ─┐
//! ClusterPoller ─▶ ClusterPoll ───┼─▶ Account, with its Status ─▶ terminal, API, page, report, alerts, metrics
//! heartbeats ─▶ Heard ────────────┘
//! ```
//!
//! | question | module |
//! | --- | --- |
//! | How far is the update? | `progress`, which `overview` extends, and `update_state` for one word |
//! | What does it wait for? | `why` |
//! | Does a worker run it? | `hearing`, and `unattended` for the commands that no worker has read |
//! | Is the cluster healthy? | `cluster`, from `nodes` |
//! | What should an operator know? | `notices`, and `trouble` for the released form of the update's problem |
//! | What should they do? | `steps` |
//! | What have they done? | `operator_actions` |
//! | What is the result? | `outcome` |

pub(crate) mod cluster;
pub(crate) mod notices;
#[doc(hidden)]
pub mod operator_actions;
#[doc(hidden)]
pub mod steps;
mod unattended;
#[doc(hidden)]
pub mod update_state;

// These have released items, which the crate's root re-exports. Inside a hidden module, the lint is off by default.
#[warn(missing_docs)]
pub(crate) mod account;
#[warn(missing_docs)]
pub mod hearing;
#[warn(missing_docs)]
pub(crate) mod nodes;
#[warn(missing_docs)]
pub(crate) mod outcome;
#[warn(missing_docs)]
pub mod overview;
#[warn(missing_docs)]
pub mod progress;
#[warn(missing_docs)]
pub mod trouble;
#[warn(missing_docs)]
pub mod why;

pub use self::cluster::{QUORUM_LOST, Status, VOTER_DOWN, is_of_the_cluster};

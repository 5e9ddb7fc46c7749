//! Read models of an update, for operators and scripts: status, history, plan and problem diagnosis.
//!
//! Every view is computed from the update's event history, at a time that the caller passes in. Views make no
//! decisions, and the crate is pure: no I/O, no clock, no randomness.
//!
//! Each folder is a layer, which uses only itself and those below it. `tests/world/architecture/views.rs` enforces that.
//!
//! | folder | contents |
//! | --- | --- |
//! | `render/` | screens and documents: the status, the plan and the history |
//! | `advice/` | what an operator should know and do: notices, steps, and the `Account` that has them all |
//! | `summary/` | how far an update is: `Progress` and `Overview` |
//! | `observed/` | facts from a poll of the cluster, and from the worker's heartbeats |
//! | `recorded/` | facts from the update's stream, such as what it waits for |
//! | `text/` | the vocabulary: lines and tables, codes, commands and shared wording |
//!
//! `compat/` has the released items that the program no longer uses. Other crates import every module from this root,
//! where it was released.
//!
//! Facts come from the fields of events, except in [`old_streams`]. A view may add notes to a stored message, or
//! rebuild an outdated one from fields, but never edits its text.

use esdb_rollout_core::{aggregate, domain, foreground, lease, update};

mod advice;
#[doc(hidden)]
pub mod compat;
mod observed;
mod recorded;
mod render;
mod summary;
#[cfg(test)]
mod test_history;
mod text;

#[doc(hidden)]
pub use self::advice::notices::{canary, notice, update_notices};
pub use self::advice::trouble;
#[doc(hidden)]
pub use self::advice::{failure, final_alerts, final_incident, steps};
pub use self::compat::projected;
pub use self::observed::hearing;
#[doc(hidden)]
pub use self::observed::{absence, members};
pub use self::recorded::{current_node, drift, old_streams, task_failure, unfinished, why};
#[doc(hidden)]
pub use self::recorded::{operator_actions, update_state};
pub use self::render::account::frame;
#[doc(hidden)]
pub use self::render::inventory;
pub use self::render::{article, plan, timeline};
#[doc(hidden)]
pub use self::summary::{node_condition, worker_gaps};
pub use self::summary::{overview, progress};
#[doc(hidden)]
pub use self::text::screen;
pub use self::text::{columns, gate, operation, plain, quoted, short_seconds};

#[doc(hidden)]
pub mod status {
    pub use crate::advice::cluster::Status;
    pub use crate::advice::{steps, trouble};
    pub use crate::observed::hearing;
    pub use crate::recorded::{operator_actions, update_state, why};
    pub use crate::summary::{overview, progress};
    pub use crate::text::codes::{QUORUM_LOST, VOTER_DOWN, is_of_the_cluster};
}

#[doc(hidden)]
pub mod verdict {
    pub use crate::render::plan::verdict::PlanVerdict;
    pub use crate::summary::verdict::Verdict;
}

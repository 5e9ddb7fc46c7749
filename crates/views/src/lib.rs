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
//! | `advice/` | what an operator should know and do: notices, steps, and the `UpdateStatus` that has them all |
//! | `summary/` | how far an update is: `Progress` |
//! | `observed/` | facts from a poll of the cluster, and from other streams |
//! | `recorded/` | facts from the update's stream, such as what it waits for |
//! | `text/` | the vocabulary: texts and tables, suggested commands, their audience, and shared wording |
//!
//! Other crates import every module from this root.
//!
//! Facts come from the fields of events, except in [`old_streams`]. A view may add notes to a stored message, or
//! rebuild an outdated one from fields, but never edits its text.

use esdb_rollout_core::{domain, event, foreground, lifecycle, update};

mod advice;
mod observed;
mod recorded;
mod render;
mod summary;
#[cfg(test)]
mod test_history;
mod text;

pub use self::advice::notices::{booking, canary, notice, update_notices};
pub use self::advice::{attention, failure, final_alerts, final_incident, steps, trouble};
pub use self::observed::{absence, members};
pub use self::recorded::{
    current_node, drift, old_streams, operator_actions, origins, task_failure, unfinished, update_state, why,
};
pub use self::render::status::{frame, live};
pub use self::render::{article, change, inventory, plan, timeline};
pub use self::summary::{node_condition, progress, worker_gaps};
pub use self::text::audience::{Audience, Reader};
pub use self::text::line::{Kind, Text, TextBuilder, Tone};
pub use self::text::suggestion::Suggestion;
pub use self::text::{attribution, gate, operation, plain, quoted, screen, short_seconds};

pub mod status {
    pub use crate::advice::cluster::Status;
    pub use crate::text::codes::is_of_the_cluster;
}

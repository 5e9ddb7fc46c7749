//! What an operator should know and do: one status for every output. Start at `UpdateStatus::in_history`, in `status/`.
//!
//! ```text
//! the update's stream ─▶ History ──────────┐
//! other streams, a poll ─▶ LiveObservations ┴─▶ UpdateStatus ─▶ terminal, API, page, report, alerts, metrics
//! ```
//!
//! | question | module |
//! | --- | --- |
//! | Is the cluster healthy? | `cluster` |
//! | What should an operator know? | `notices`, and `trouble` for the update's problem, as JSON has it |
//! | What should they do? | `steps` |
//! | Why did it fail? | `failure` |
//! | Does the update's end raise an alert? | `final_alerts` and `final_incident` |

pub mod attention;
pub(crate) mod cluster;
pub mod failure;
pub mod final_alerts;
pub mod final_incident;
pub(crate) mod notices;
pub(crate) mod status;
pub mod steps;
pub mod trouble;

//! The command line. Data goes to stdout, and everything else to stderr.
//!
//! A module imports only from its own row and from those below it, and names the module that defines an item.
//! `tests/world/architecture/cli.rs` enforces that, and lists the exceptions.
//!
//! ```text
//! dispatch, first_look   run a subcommand: in the full program, and in a build that only rehearses
//! command_line           the parser, and the enum of all subcommands
//! commands               one module for each subcommand. `apply` combines others, and none imports it
//! follow                 follows an update, or waits for the response to its request
//! named, queries         select an update, and read what several subcommands show
//! wire                   creates the adapters
//! service                the systemd service
//! args                   the options that are shared
//! output                 the terminal and the log
//! failure                the error type
//! ```
//!
//! `compat` has what remains only for compatibility. It may import anything, and nothing imports it.

mod args;
mod command_line;
mod commands;
mod compat;
#[cfg(feature = "esdb")]
mod dispatch;
pub mod failure;
pub mod first_look;
pub mod follow;
pub mod named;
mod output;
mod queries;
#[cfg(test)]
mod screen_tests;
#[cfg(feature = "esdb")]
mod service;
#[cfg(feature = "esdb")]
pub mod wire;

// The released paths.
pub use self::args::duration::duration;
pub use self::args::global::Global;
pub use self::args::request;
pub use self::commands::{apply, freeze, history, init, list, plan, start, status, steer as command, watch, worker};
pub use self::commands::{notify, probe, rehearse, report};
#[cfg(feature = "esdb")]
pub use self::commands::{projections, sim};
pub use self::compat::{Cli, Command, configuration, today};
pub use self::output::format::Output;
pub use self::output::log_lines;
pub use self::output::print::{note, print};
pub use self::queries::{heard, store, waiting_requests};
pub use crate::app::names::{cluster_or_only, fresh_id, update_id};
#[doc(hidden)]
pub use crate::cli::output::console::capture_output;
/// The former name of [`waiting_requests`].
#[doc(hidden)]
pub use crate::cli::queries::waiting_requests as untaken;

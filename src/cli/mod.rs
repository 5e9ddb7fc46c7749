//! The command line. Data goes to stdout, and everything else to stderr.
//!
//! A module imports only from its own row and from those below it, and names the module that defines an item.
//! `tests/world/architecture/cli.rs` enforces that, and lists the exceptions.
//!
//! ```text
//! dispatch               runs a subcommand
//! command_line           the parser, and the enum of all subcommands
//! commands               one module for each subcommand. `apply` combines others, and none imports it
//! follow                 follows an update, or waits for the response to its request
//! named, queries         select an update, and read what several subcommands show
//! client                 the configuration, the event store, the clock and the output of a subcommand
//! wire                   creates the adapters
//! service, signals       the systemd service, and signal handlers
//! args                   the options that are shared
//! output                 the terminal and the log
//! failure                the error type
//! ```

mod args;
mod client;
mod command_line;
mod commands;
mod dispatch;
pub mod failure;
mod follow;
mod named;
mod output;
mod queries;
#[cfg(test)]
mod screen_tests;
mod service;
pub mod signals;
mod wire;

// For `main`.
pub use self::dispatch::program;
pub use self::output::print::note;

// For the tests.
pub use self::args::by_and_why::ByAndWhy;
pub use self::args::request;
pub use self::args::update::{TypedId, UpdateArgs};
pub use self::client::Client;
pub use self::command_line::{CliCommand, CommandLine};
pub use self::commands::{apply, freeze, init, list, start, status, steer, watch};
pub use self::named::{Selection, ShortId};
pub use self::output::console::{capture_output, take_captured_stdout};
pub use self::output::format::Output;
pub use self::queries::heard;

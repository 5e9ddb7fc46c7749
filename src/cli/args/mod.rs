//! The options that several subcommands share, and the extensions to the parser.

pub(super) mod by_and_why;
pub(super) mod global;
pub(super) mod help;
pub(super) mod hints;
pub(super) mod operation;
pub(super) mod output;
pub(super) mod parsing;
#[cfg(test)]
mod printed;
pub mod request;
pub(super) mod simulator;
pub(super) mod time;
pub(super) mod update;
pub(super) mod worker;
pub(super) mod yes;

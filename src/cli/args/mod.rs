//! The options that several subcommands share, and the extensions to the parser. Nothing here imports a subcommand.

pub(super) mod by_and_why;
pub(super) mod help;
pub(super) mod hints;
pub(super) mod operation;
pub(super) mod parsing;
#[cfg(test)]
mod printed;
pub mod request;
pub(super) mod yes;

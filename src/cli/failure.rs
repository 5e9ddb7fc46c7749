//! The error type of every subcommand.

pub use crate::app::failure::Failure;

//! The terminal and the log: layout, live progress and questions.

pub(super) mod advice;
pub(super) mod busy;
pub(super) mod console;
pub(super) mod display;
pub(super) mod format;
pub(super) mod keyboard;
pub(super) mod log_format;
pub mod log_lines;
pub(super) mod node_check;
pub(super) mod print;
pub(super) mod terminal;

//! An update's status: `full` for a pipe, `short` for a terminal, and `live` while a terminal follows it.

mod full;
mod live;
mod present;
mod short;

//! An update's status: `full` for a pipe, `frame` for a terminal, and `live` while a terminal follows it.

pub mod frame;
mod full;
mod heading;
mod live;
mod nodes;
mod present;

//! An update's status: its `frame`, and the `live` lines of a terminal that follows it.

mod cause;
pub mod frame;
mod heading;
pub mod live;
mod next;
mod nodes;
mod notes;
mod present;

//! The traits through which the worker reaches the event store, the nodes, EC2 and the clock. The `esdb` and `ec2`
//! adapter crates and the simulator implement them, and the worker depends on none of these.

mod clock;
mod cluster_admin;
mod event_log;
mod fleet;
mod retention;
mod server_clock;
pub mod wrapper;

pub use clock::{Clock, SystemClock};
pub use cluster_admin::{ClusterAdmin, NodeError, SPEAKS_NO_TLS, SPEAKS_TLS_ALONE};
pub use event_log::{
    AppendError, Appended, EventLog, Expected, Feed, LocalRead, NewEvent, Position, ReadError, StartFrom, StoreProbe,
    StoredEvent,
};
pub use fleet::{CallClass, Done, Fleet, FleetError, Wanted};
pub use retention::counts_as_absent;
pub use server_clock::ServerClock;

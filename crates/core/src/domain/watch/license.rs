//! What a node reports about its license (`GET /license`).

use crate::domain::ids::ProcessId;
use crate::domain::license::License;
use crate::domain::time::Moment;

/// The latest query of a node's license.
#[derive(Clone, Debug)]
pub(crate) struct LicensePoll {
    /// The node's process at the time of the query, if its gossip had been read by then.
    pub process: Option<ProcessId>,
    /// When the current series of queries of that process began.
    pub first_at: Moment,
    /// When the latest query returned.
    pub at: Moment,
    /// The node's license, or why the query failed.
    pub result: Result<License, String>,
}

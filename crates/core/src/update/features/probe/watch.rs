//! What the write probes have measured, until it is recorded.

use std::time::Duration;

use crate::domain::time::Moment;
use crate::event::{ProbeInterval, WritesProbed};

/// The measurements of the write probes.
#[derive(Debug, Default)]
pub struct ProbeWatch {
    /// Measurements since the last `WritesProbed`.
    pub unrecorded: Option<WritesProbed>,
    /// The interval in which this worker's own probe took the measurements in `unrecorded`.
    pub interval: Option<ProbeInterval>,
    pub status: ProbeStatus,
}

/// Whether write availability is known.
#[derive(Debug, Default)]
pub enum ProbeStatus {
    /// This worker's probe is not running.
    #[default]
    Off,
    /// The probe started at this moment, and no write has been acknowledged yet.
    Starting {
        name: String,
        since: Moment,
        error: Option<String>,
    },
    /// A remote probe has stopped reporting.
    Unresponsive {
        name: String,
        duration: Duration,
    },
    Writing,
}

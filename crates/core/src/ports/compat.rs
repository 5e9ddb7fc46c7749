//! Released items that the program itself no longer uses.

use super::{NodeError, SPEAKS_NO_TLS, SPEAKS_TLS_ALONE};

impl NodeError {
    /// Whether the node expects TLS, if the error is a mismatch of the TLS setting.
    pub fn wants_tls(&self) -> Option<bool> {
        match self {
            NodeError::Tls { found, .. } if found.starts_with(SPEAKS_NO_TLS) => Some(false),
            NodeError::Tls { found, .. } if found.starts_with(SPEAKS_TLS_ALONE) => Some(true),
            NodeError::Tls { .. }
            | NodeError::Refused { .. }
            | NodeError::TimedOut { .. }
            | NodeError::Status { .. }
            | NodeError::Other { .. } => None,
        }
    }
}

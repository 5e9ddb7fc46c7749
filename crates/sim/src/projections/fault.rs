//! Errors that stop a projection.

/// The reason why a projection faulted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Fault(pub String);

/// The server's fault reason when a projection emits although emitting is disabled.
pub const EMIT_REFUSED: &str = "'emit' is not allowed by the projection/configuration/mode";

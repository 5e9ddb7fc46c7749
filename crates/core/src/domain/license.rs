//! What a node reports about its server license (`GET /license`).

/// A node's license.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum License {
    /// The node has no key, its key was rejected, or it is still validating that key.
    Absent,
    /// The node cannot reach the vendor's license server, and has granted itself a license that enables every feature.
    Temporary,
    /// The vendor has accepted the key for this machine.
    Validated,
}

impl License {
    pub fn is_present(self) -> bool {
        self != Self::Absent
    }
}

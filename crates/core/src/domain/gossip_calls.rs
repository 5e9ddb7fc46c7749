//! What a node's metrics count of the gossip calls between its process and its peers.

/// A server authorises each caller by its certificate, so one direction can fail while the other works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipCalls {
    /// Whether it has accepted a peer's call. A call that it denies is not counted.
    pub has_accepted: bool,
    pub own: OwnCalls,
}

/// The calls that a node has made to its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnCalls {
    /// The series is absent: no call has ended yet, or the node does not count them.
    Uncounted,
    AllFailed,
    /// Healthy nodes count some failures too.
    SomeSucceeded,
}

impl OwnCalls {
    pub fn of(has_succeeded: bool, has_failed: bool) -> Self {
        match (has_succeeded, has_failed) {
            (true, _) => Self::SomeSucceeded,
            (false, true) => Self::AllFailed,
            (false, false) => Self::Uncounted,
        }
    }
}

//! The one verdict on a member, from its own response, its peers' gossip and its instance. Plans, decisions and views
//! match on it. Only the audit has rules of its own.
//!
//! Views take it from one poll. Plans and decisions take it from `ClusterWatch::verdict`, where a member is down after
//! 10 s if its peers or EC2 confirm that. It is unreachable once its peers have listed it alive for 30 s, with an entry
//! that it has refreshed meanwhile. A step that must react sooner or later names another `Threshold`.

use super::catch_up::NotCaughtUp;
use super::cluster::NodeState;
use super::instance::InstanceState;

/// What is known about a member. A response outweighs EC2, because another instance may have taken over the address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberVerdict {
    /// It responds, and has caught up.
    Serving,
    /// It responds, and is not known to have caught up.
    Lagging(NotCaughtUp),
    /// It does not respond to this machine, but its peers report it alive.
    Unreachable,
    /// It does not respond, and EC2 or its peers confirm that it is not running.
    Down,
    /// It does not respond, and its instance is terminated.
    Gone,
    /// It does not respond, and nothing shows why.
    Unknown(Uncertainty),
}

/// Why a member that does not respond has no other verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uncertainty {
    /// It has not been polled for long enough. A lost response proves nothing.
    TooEarly,
    /// Its peers report it alive, as they also do for a while after its end.
    StillListed,
    /// No peer responds either.
    NoPeer,
}

impl MemberVerdict {
    /// The verdict of a single poll on a member that responded. One poll cannot measure its lag.
    pub(crate) fn of_responding(state: NodeState) -> Self {
        let serves = matches!(state, NodeState::Leader | NodeState::Follower | NodeState::ReadOnlyReplica);
        if serves { Self::Serving } else { Self::Lagging(NotCaughtUp::State(state)) }
    }

    /// The verdict of a single poll on a member that did not respond. `by_peers` is whether a peer reports it alive, or
    /// `None` if no peer responds. A decision needs a verdict that has lasted: see `ClusterWatch::verdict`.
    pub fn of_silent(by_peers: Option<bool>, instance: Option<InstanceState>) -> Self {
        match (instance, by_peers) {
            (Some(InstanceState::ShuttingDown | InstanceState::Terminated), _) => Self::Gone,
            (Some(InstanceState::Pending | InstanceState::Stopping | InstanceState::Stopped), _) | (_, Some(false)) => {
                Self::Down
            }
            (_, Some(true)) => Self::Unreachable,
            (_, None) => Self::Unknown(Uncertainty::NoPeer),
        }
    }

    /// Whether its server is known not to run.
    pub fn is_down(&self) -> bool {
        matches!(self, Self::Down | Self::Gone)
    }

    /// Whether it has stopped responding to this machine, whatever the cause. This permits no stop.
    pub fn is_unresponsive(&self) -> bool {
        !matches!(self, Self::Serving | Self::Lagging(_) | Self::Unknown(Uncertainty::TooEarly))
    }
}

//! Wording for gates: their names, and the effect of overriding each one.

use crate::domain::ids::NodeName;
use crate::event::GateName;

/// The gate's name as it appears in messages.
pub fn gate_name(gate: GateName) -> &'static str {
    match gate {
        GateName::Freeze => "freeze",
        GateName::Checks => "checks",
        GateName::HooksMissing => "missing hooks",
        GateName::WriteGap => "write gap",
        GateName::WhileOut => "while_out",
        GateName::Capacity => "capacity",
        GateName::BeforeNode => "before_node",
        GateName::AfterNode => "after_node",
        GateName::Restart => "restart",
        GateName::GroupSuspension => "group suspension",
        GateName::GroupLifted => "lifted suspension",
        GateName::GroupResume => "group resume",
        GateName::DataLoss => "earlier data loss",
        GateName::Canary => "canary",
        GateName::ReplicaFailed => "failed replica",
        GateName::Clock => "clock",
        GateName::Credentials => "AWS credentials",
        GateName::ClusterSize => "ClusterSize",
        GateName::PeerCalls => "peer calls",
    }
}

/// What `retry` does to an update that is parked at a gate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// What the override skips, such as `before_node`.
    pub skips: &'static str,
    /// The consequence, as a complete sentence.
    pub effect: String,
}

impl Override {
    /// Describes the override of `gate` for `node`. Returns `None` if the gate cannot be overridden, in which case
    /// `retry` only checks it again.
    pub fn of(gate: GateName, node: Option<&NodeName>) -> Option<Self> {
        let node = node.map_or("the next node", NodeName::as_str);
        let (skips, effect) = match gate {
            GateName::BeforeNode => {
                ("before_node", format!("{node} will be updated although the hook has not prepared it"))
            }
            GateName::AfterNode => ("after_node", format!("the update continues, and {node} may stay drained")),
            GateName::WhileOut => ("while_out", format!("{node} will be updated although the health check is failing")),
            GateName::WriteGap => (
                "the write gap limit",
                format!("{node} will be updated although this may cause another long write gap"),
            ),
            GateName::HooksMissing => ("the missing hooks", format!("{node} will be updated without them")),
            GateName::Restart => (
                "the wait for the restart",
                format!("the update continues, and {node} may restart while another node is down"),
            ),
            GateName::GroupLifted => (
                "the stop after a lifted suspension",
                "the update continues while the Auto Scaling group is suspended".to_owned(),
            ),
            GateName::GroupResume => {
                ("the resume", "the update ends, and the Auto Scaling group stays suspended".to_owned())
            }
            GateName::DataLoss => (
                "the stop after a data loss",
                "this update and later ones stop voters, although a node has lost its data, or may have".to_owned(),
            ),
            GateName::ReplicaFailed => (
                "the wait for the replica",
                "the update continues without the read-only replicas that are down or unreachable".to_owned(),
            ),
            GateName::Credentials => (
                "the check of the AWS credentials",
                format!("{node} will be updated, and will stay down if they expire before it has started"),
            ),
            GateName::PeerCalls => (
                "the wait for an accepted call",
                "the update continues, although a cluster with two such voters cannot elect a leader".to_owned(),
            ),
            _ => return None,
        };
        Some(Self { skips, effect: format!("Skips {skips} once: {effect}.") })
    }
}

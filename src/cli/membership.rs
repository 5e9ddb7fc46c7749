//! Read-only questions about a cluster's nodes that both `setup` and `doctor` ask.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::cluster::{MemberEntry, NodeState, ServerVersion, View};
use crate::domain::ids::Address;
use crate::esdb::HttpAdmin;
use crate::ports::{ClusterAdmin, NodeError};

/// The remedy for a node that does not respond.
pub(super) const CHECK_ROUTE: &str = "check the host and the HTTP port (usually 2113), that the node is running, and \
                                      that this machine has a route to it (VPN, security groups)";

/// The members of a cluster, according to one node's gossip.
pub(super) struct Members(Vec<MemberEntry>);

impl Members {
    /// Takes the members from a view, in address order. Seeds that the node has never reached are not members.
    pub fn of(view: View) -> Self {
        let members = view.members.into_iter().filter(|member| member.state != NodeState::Manager);
        // A restarted node can be listed twice. The entry of its live process is inserted last, and so is kept.
        let (alive, dead): (Vec<_>, Vec<_>) = members.partition(|member| member.is_alive);
        let by_address: BTreeMap<_, _> = dead.into_iter().chain(alive).map(|m| (m.address.clone(), m)).collect();
        Self(by_address.into_values().collect())
    }

    pub fn all(&self) -> &[MemberEntry] {
        &self.0
    }

    pub fn addresses(&self) -> Vec<Address> {
        self.0.iter().map(|member| member.address.clone()).collect()
    }

    /// The number of members that are not read-only replicas.
    pub fn voters(&self) -> u32 {
        self.0.iter().map(|member| u32::from(!member.is_read_only_replica)).sum()
    }

    /// The distinct server versions. Servers before 23.10 do not report theirs in gossip.
    pub fn versions(&self) -> BTreeSet<&str> {
        self.0.iter().map(|member| member.version.as_deref().unwrap_or("a version before 23.10")).collect()
    }

    /// Returns a warning and its remedy if the server versions are untested or differ.
    pub fn version_warning(&self) -> Option<(String, &'static str)> {
        let versions = Vec::from_iter(self.versions());
        let is_untested = |version: &&str| !ServerVersion::parse(version).is_some_and(ServerVersion::is_tested);
        if let Some(untested) = versions.iter().copied().find(is_untested) {
            let remedy = "try the update on a staging cluster first (docs/servers.md)";
            return Some((format!("esdb-rollout is not tested with {untested}"), remedy));
        }
        (versions.len() > 1).then(|| (format!("the nodes run {}", versions.join(" and ")), "finish the server upgrade"))
    }
}

/// What a client's user may do on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeAccess {
    /// The user can manage the node.
    Operator,
    /// The node requires a user in `$ops` or `$admins`, and the client has another user or none.
    Denied,
    /// The node rejects the user name or password.
    WrongPassword,
    /// The endpoints that would show the permission are disabled.
    Unknown,
}

/// Tests the permissions of the client's user. The requests change nothing, but need the same permission as making a
/// leader resign.
pub(super) async fn access(admin: &HttpAdmin, node: &Address) -> Result<NodeAccess, NodeError> {
    let response = match admin.cluster_size(node).await {
        Ok(None) => admin.scavenge(node).await.map(drop),
        response => response.map(drop),
    };
    match response {
        Ok(()) => Ok(NodeAccess::Operator),
        Err(NodeError::Status { status: 404, .. }) => Ok(NodeAccess::Unknown),
        Err(NodeError::Status { status: 401 | 403, .. }) => {
            Ok(if admin.rejects_credentials(node).await? { NodeAccess::WrongPassword } else { NodeAccess::Denied })
        }
        Err(error) => Err(error),
    }
}

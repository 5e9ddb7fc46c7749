//! Read-only questions about a cluster's nodes that both `setup` and `doctor` ask.

use std::collections::BTreeSet;

use crate::domain::cluster::{MemberEntry, ServerVersion};
use crate::domain::ids::Address;
use crate::domain::membership::{Membership, StaleEntry, WithoutDeadVoters};
use crate::domain::quorum::Voters;
use crate::esdb::HttpAdmin;
use crate::ports::{ClusterAdmin, NodeError};
use crate::worker::read_membership;

/// The remedy for a node that does not respond.
pub(crate) const CHECK_ROUTE: &str = "check the host and the HTTP port (usually 2113), that the node is running, and \
                                      that this machine has a route to it (VPN, security groups)";

/// The members of a cluster, according to its gossip.
pub(crate) struct Members {
    membership: Membership,
    /// The dead entries that are no longer members.
    former: Vec<Address>,
}

impl Members {
    /// Reads the members from a node, and asks each of them for itself.
    pub async fn read(admin: &HttpAdmin, seed: &Address) -> Result<Self, NodeError> {
        let (membership, mut unresponsive) = read_membership(admin, std::slice::from_ref(seed)).await;
        match unresponsive.remove(seed) {
            Some(error) => Err(error),
            None => Ok(Self { membership, former: Vec::new() }),
        }
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Leaves out the dead voters if the cluster has all its `voters` without them, as a plan does.
    pub fn leave_out_replaced_voters(&mut self, voters: u32) {
        if self.membership.without_dead_voters(Voters(voters)) == WithoutDeadVoters::Complete {
            self.former.extend(self.membership.dead_voters().cloned());
        }
    }

    /// Leaves out the former members that a survey has found.
    pub fn leave_out(&mut self, stale: &[StaleEntry]) {
        self.former.extend(stale.iter().filter_map(StaleEntry::former_member).cloned());
    }

    /// The members, in address order.
    pub fn all(&self) -> impl Iterator<Item = &MemberEntry> {
        self.membership.members().filter(|member| !self.former.contains(&member.address))
    }

    /// The members without dead read-only replicas, which may have been removed. Only EC2 can tell.
    pub fn certain(&self) -> impl Iterator<Item = &MemberEntry> {
        self.all().filter(|member| !(member.is_read_only_replica && self.membership.verdict(member).is_down()))
    }

    pub fn addresses(&self) -> Vec<Address> {
        self.all().map(|member| member.address.clone()).collect()
    }

    pub fn certain_addresses(&self) -> Vec<Address> {
        self.certain().map(|member| member.address.clone()).collect()
    }

    /// The number of members that are not read-only replicas.
    pub fn voters(&self) -> u32 {
        self.all().map(|member| u32::from(!member.is_read_only_replica)).sum()
    }

    /// The distinct server versions. Servers before 23.10 do not report theirs in gossip.
    pub fn versions(&self) -> BTreeSet<&str> {
        self.certain().map(|member| member.version.as_deref().unwrap_or("a version before 23.10")).collect()
    }

    /// Returns a warning and its remedy if the server versions are untested or differ.
    pub fn version_warning(&self) -> Option<(String, &'static str)> {
        let versions = Vec::from_iter(self.versions());
        let is_untested = |version: &&str| !ServerVersion::parse(version).is_some_and(ServerVersion::is_tested);
        if let Some(untested) = versions.iter().copied().find(is_untested) {
            let remedy = "try the update on a staging cluster first (docs/reference/servers.md)";
            return Some((format!("esdb-rollout is not tested with {untested}"), remedy));
        }
        if versions.len() > 1 {
            return Some((format!("the nodes run {}", versions.join(" and ")), "finish the server upgrade"));
        }
        None
    }
}

/// What a client's user may do on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeAccess {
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
pub(crate) async fn access(admin: &HttpAdmin, node: &Address) -> Result<NodeAccess, NodeError> {
    let response = match admin.cluster_size(node).await {
        Ok(None) => admin.scavenge(node).await.map(drop),
        response => response.map(drop),
    };
    match response {
        Ok(()) => Ok(NodeAccess::Operator),
        Err(NodeError::Status { status: 404, .. }) => Ok(NodeAccess::Unknown),
        Err(NodeError::Status { status: 401 | 403, .. }) => {
            let is_rejected = admin.rejects_credentials(node).await?;
            Ok(if is_rejected { NodeAccess::WrongPassword } else { NodeAccess::Denied })
        }
        Err(error) => Err(error),
    }
}

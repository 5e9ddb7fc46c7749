//! Handles TLS errors. A node whose handshake fails is running: it is neither booting nor down, and a reboot does not
//! help.

use super::{NodeContext, Proposal, UpdateContext};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::lifecycle::limits::PERSON_AFTER;
use crate::lifecycle::observed::InstanceSeen;

const REMEDY: &str = "add the CA that signed the node's certificate to the cluster's ca_file, or give the node a \
    certificate from a CA in that file that covers its address or the cluster's cluster_dns";

impl UpdateContext<'_> {
    fn tls_error(&self, node: &NodeName) -> Option<&str> {
        self.observed.watch.node(node)?.tls_error()
    }

    /// Waits for a node that blocks the next step only because of a TLS error. `blocked` names the step.
    pub(super) fn blocked_by_tls(&self, node: &NodeName, blocked: &str) -> Option<Proposal> {
        let error = self.tls_error(node)?;
        Some(self.delayed_by_node(node, Code::TLS_FAILED, format!("{blocked}: {node}: {error}; {REMEDY}"), vec![]))
    }
}

impl NodeContext<'_> {
    /// Reports a TLS error of the current node at once, and parks if it persists.
    pub(super) fn tls_failed(&self, seen: &InstanceSeen) -> Option<Proposal> {
        let node = &self.current.node;
        let error = self.tls_error(node)?;
        // After a cancellation or rollback, the caller decides whether to restore the node's original type.
        if self.needs_rollback_restart(seen) {
            return None;
        }

        let found = format!("{node} is running, but this worker cannot connect: {error}");
        let has_persisted = self.state.delayed_since().is_some_and(|since| self.now.since(since) > PERSON_AFTER);
        if has_persisted {
            let remedy = format!("{REMEDY}; the update then continues automatically");
            return Some(self.parked(Code::TLS_FAILED, found, &remedy));
        }
        Some(self.delayed(Code::TLS_FAILED, format!("{found}; {REMEDY}"), vec![]))
    }
}

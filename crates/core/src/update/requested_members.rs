//! Rejects a request that was meant for another cluster, which shares this one's name and event store.

use super::Update;
use crate::domain::ids::Address;
use crate::domain::reason::Code;
use crate::event::Reason;
use crate::plan::failed_check;

/// The most addresses that the rejection lists of each cluster.
const LISTED_MAX: usize = 5;

impl Update {
    /// Whether the requester has recorded the members that it saw.
    pub fn names_its_members(&self) -> bool {
        !self.request_extras.members.is_empty()
    }

    /// The reason to reject the request, if none of the members that its requester saw is among the worker's `members`.
    /// A request passes if either list is empty.
    pub fn requested_for_another_cluster(&self, members: &[&Address]) -> Option<Reason> {
        let requested = &self.request_extras.members;
        if requested.is_empty() || members.is_empty() || members.iter().any(|member| requested.contains(member)) {
            return None;
        }

        let found = format!(
            "the request is for the nodes at {}, but the worker's cluster {} has {}",
            listed(requested.iter()),
            self.state.request.as_ref()?.cluster,
            listed(members.iter().copied())
        );
        Some(failed_check(Code::CLUSTER_DIFFERS, found))
    }
}

fn listed<'a>(addresses: impl Iterator<Item = &'a Address>) -> String {
    addresses.take(LISTED_MAX).map(Address::to_string).collect::<Vec<_>>().join(", ")
}

//! The members' addresses in a request's metadata, by which a worker recognises a request for another cluster.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::domain::ids::Address;

const KEY: &str = "clusterMembers";

/// The length of the longest DNS name, with a port.
const ADDRESS_MAX: usize = 260;

/// Adds the members to a request's metadata, which must be an object.
pub fn put_members(metadata: &mut Value, members: &[Address]) {
    if !members.is_empty() {
        metadata[KEY] = json!(members.iter().map(Address::to_string).collect::<Vec<_>>());
    }
}

/// The members in a request's metadata. Metadata is free-form, so anything but a list of addresses is ignored.
pub(super) fn read_members(metadata: &Value) -> Vec<Address> {
    let listed = Vec::<&str>::deserialize(&metadata[KEY]).unwrap_or_default();
    listed.into_iter().filter(|text| text.len() <= ADDRESS_MAX).filter_map(|text| text.parse().ok()).collect()
}

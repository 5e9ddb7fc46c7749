//! What a requester records in a request's metadata. That is free-form, so a malformed value is ignored.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::domain::ids::{Address, NodeTypes};

/// The members' addresses, by which a worker recognises a request for another cluster.
const MEMBERS: &str = "clusterMembers";
/// The nodes' instance types, by which it recognises a later change.
const TYPES: &str = "nodeTypes";
const RETRIES_PLANNED: &str = "retriesPlanned";

/// The length of the longest DNS name, with a port.
const ADDRESS_MAX: usize = 260;

/// Adds the members to a request's metadata, which must be an object.
pub fn put_members(metadata: &mut Value, members: &[Address]) {
    if !members.is_empty() {
        metadata[MEMBERS] = json!(members.iter().map(Address::to_string).collect::<Vec<_>>());
    }
}

pub fn put_types(metadata: &mut Value, types: &NodeTypes) {
    if !types.is_empty() {
        metadata[TYPES] = json!(types);
    }
}

pub fn put_retries_planned(metadata: &mut Value) {
    metadata[RETRIES_PLANNED] = json!(true);
}

pub(super) fn read_types(metadata: &Value) -> NodeTypes {
    NodeTypes::deserialize(&metadata[TYPES]).unwrap_or_default()
}

pub(super) fn read_retries_planned(metadata: &Value) -> bool {
    metadata[RETRIES_PLANNED] == true
}

pub(super) fn read_members(metadata: &Value) -> Vec<Address> {
    let listed = Vec::<&str>::deserialize(&metadata[MEMBERS]).unwrap_or_default();
    listed.into_iter().filter(|text| text.len() <= ADDRESS_MAX).filter_map(|text| text.parse().ok()).collect()
}

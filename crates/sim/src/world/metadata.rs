//! Which metadata of a stream the server accepts (`StreamMetadata.FromJsonReader`).

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::model::Record;

/// The keys that an ACL may have, and that every stream policy must have.
pub(super) const PERMISSIONS: [&str; 5] = ["$r", "$w", "$d", "$mr", "$mw"];

/// The roles that have each permission.
type Acl = BTreeMap<String, Roles>;

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum Roles {
    One(String),
    Several(Vec<String>),
}

/// Returns the metadata in an event, or `Null` if it is void: not marked as JSON, or with one invalid field.
pub(super) fn in_effect(event: &Record) -> Value {
    let metadata: Value = serde_json::from_slice(&event.data).unwrap_or_default();
    let is_valid = metadata.as_object().is_some_and(|fields| fields.iter().all(|(key, value)| is_valid(key, value)));
    if event.is_json && is_valid { metadata } else { Value::Null }
}

fn is_valid(key: &str, value: &Value) -> bool {
    match key {
        "$maxCount" | "$maxAge" | "$tb" | "$cacheControl" => value.is_i64(),
        "$tmp" => value.is_boolean(),
        "$acl" => Acl::deserialize(value).is_ok_and(|acl| acl.keys().all(|key| PERMISSIONS.contains(&key.as_str()))),
        _ => true,
    }
}

/// Returns the roles that have the permission `key` in an ACL.
pub(super) fn roles_in(acl: &Value, key: &str) -> Option<Roles> {
    let mut acl = Acl::deserialize(acl).ok()?;
    acl.remove(key)
}

//! Evaluates and extends the ACLs in a stream's metadata and in `$settings`.

use serde_json::{Map, Value};

use super::{ALL, Grantee, Permission};

/// The field of a stream's metadata that holds its own ACL.
pub(super) const STREAM_ACL: &str = "$acl";
/// The field of `$settings` that holds the default ACL of ordinary streams.
pub(super) const USER_DEFAULT: &str = "$userStreamAcl";
/// The field of `$settings` that holds the default ACL of system streams.
const SYSTEM_DEFAULT: &str = "$systemStreamAcl";

/// Returns the roles to which the ACL in `field` gives the permission `key`, or `None` if it leaves that to the default.
pub(super) fn roles(document: &Map<String, Value>, field: &str, key: &str) -> Option<Vec<String>> {
    match document.get(field)?.get(key)? {
        Value::String(role) => Some(vec![role.clone()]),
        Value::Array(roles) => Some(roles.iter().filter_map(Value::as_str).map(str::to_owned).collect()),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => None,
    }
}

/// Returns the roles that have a permission on a stream whose own ACL does not define it.
pub(super) fn default_roles(settings: &Map<String, Value>, stream: &str, key: &str) -> Vec<String> {
    let (field, built_in) = if stream.starts_with('$') { (SYSTEM_DEFAULT, "$admins") } else { (USER_DEFAULT, ALL) };
    roles(settings, field, key).unwrap_or_else(|| vec![built_in.to_owned()])
}

pub(super) fn includes(roles: &[String], user: &Grantee<'_>) -> bool {
    roles.iter().any(|role| role == ALL || user.has_role(role))
}

/// Sets the roles of one permission in the ACL in `field`, and keeps everything else.
pub(super) fn set_roles(document: &mut Map<String, Value>, field: &str, permission: Permission, roles: Vec<String>) {
    // The server ignores an ACL that is not an object, so nothing is lost by replacing it.
    let mut acl = document.get(field).and_then(Value::as_object).cloned().unwrap_or_default();
    acl.insert(permission.key().to_owned(), roles.into());
    document.insert(field.to_owned(), acl.into());
}

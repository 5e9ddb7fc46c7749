//! Decides who can access a stream: by ACLs, or from 24.10 by stream policies. The rules follow the server's source
//! (`LegacyStreamPermissionAssertion`, `StreamBasedAuthorizationPolicyRegistry`, `StreamPolicyAssertion`).

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::node::Node;
use super::security::{OPS, User};
use super::users::Permission;
use esdb_rollout_sim::model::{Direction, ReadOutcome, StreamStart};

/// The role that includes every user. It excludes anonymous callers, because `AllowAnonymousStreamAccess` is off.
const EVERYBODY: &str = "$all";

/// The keys that an ACL may have, and that every stream policy must have.
const KEYS: [&str; 5] = ["$r", "$w", "$d", "$mr", "$mw"];

/// How many events are searched for the latest valid settings or policy.
const HISTORY: usize = 100;

/// The roles that have each permission.
type Acl = BTreeMap<String, Roles>;

#[derive(Deserialize)]
#[serde(untagged)]
enum Roles {
    One(String),
    Several(Vec<String>),
}

/// The data of a `$policy-updated` event.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Policies {
    stream_policies: BTreeMap<String, BTreeMap<String, Vec<String>>>,
    stream_rules: Vec<Rule>,
    default_stream_rules: DefaultRules,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    starts_with: String,
    policy: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DefaultRules {
    user_streams: String,
    system_streams: String,
}

impl Policies {
    fn is_valid(&self) -> bool {
        let defaults = [&self.default_stream_rules.user_streams, &self.default_stream_rules.system_streams];
        let mut used_names = self.stream_rules.iter().map(|rule| &rule.policy).chain(defaults);

        let used_policies_exist = used_names.all(|name| self.stream_policies.contains_key(name));
        let rules_have_prefixes = self.stream_rules.iter().all(|rule| !rule.starts_with.is_empty());
        let policies_are_complete =
            self.stream_policies.values().all(|policy| KEYS.iter().all(|key| policy.contains_key(*key)));
        used_policies_exist && rules_have_prefixes && policies_are_complete
    }

    fn allow(&self, user: &User, stream: &str, key: &str) -> bool {
        let name = match self.stream_rules.iter().find(|rule| stream.starts_with(&rule.starts_with)) {
            Some(rule) => &rule.policy,
            None if stream.starts_with('$') => &self.default_stream_rules.system_streams,
            None => &self.default_stream_rules.user_streams,
        };

        // Unlike in an ACL, the role `$all` excludes a user whose only group is `$ops`.
        let is_only_operator = !user.groups.is_empty() && user.groups.iter().all(|group| group == OPS);
        self.stream_policies[name][key].iter().any(|role| user.is(role) || (role == EVERYBODY && !is_only_operator))
    }
}

/// What decides access to streams.
enum Mechanism {
    Acls,
    Policies,
    /// The server's fallback: only admins have access.
    AdminsOnly,
}

impl Mechanism {
    /// Returns the mechanism that an event selects, if it is a valid change of the settings.
    fn selected_by(event: &Event) -> Option<Mechanism> {
        if event.event_type != "$authorization-policy-changed" {
            return None;
        }
        match event.data["streamAccessPolicyType"].as_str() {
            Some("acl") => Some(Mechanism::Acls),
            Some("streampolicy") => Some(Mechanism::Policies),
            Some("system-fallback") => Some(Mechanism::AdminsOnly),
            _ => None,
        }
    }
}

/// An event of a settings, policy or metadata stream.
struct Event {
    event_type: String,
    /// Whether the content type is JSON. The server requires that only of metadata.
    is_json: bool,
    /// `Null` if the data is not JSON.
    data: Value,
}

impl Event {
    /// Returns whether the server accepts this event as a stream's metadata. One invalid field voids all the others.
    fn is_valid_metadata(&self) -> bool {
        let Some(fields) = self.data.as_object() else { return false };
        self.is_json && fields.iter().all(|(key, value)| is_valid_metadata_field(key, value))
    }
}

fn is_valid_metadata_field(key: &str, value: &Value) -> bool {
    match key {
        "$maxCount" | "$maxAge" | "$tb" | "$cacheControl" => value.is_i64(),
        "$tmp" => value.is_boolean(),
        "$acl" => Acl::deserialize(value).is_ok_and(|acl| acl.keys().all(|key| KEYS.contains(&key.as_str()))),
        _ => true,
    }
}

/// Returns the roles that have the permission `key` in an ACL.
fn roles_in(acl: &Value, key: &str) -> Option<Roles> {
    let mut acl = Acl::deserialize(acl).ok()?;
    acl.remove(key)
}

impl Node {
    /// Returns whether a user has this permission, according to this node's copy of the log.
    pub(super) fn allows(&self, user: &User, permission: Permission, stream: &str) -> bool {
        // Access to a metadata stream is governed by the metadata permissions of the stream that it describes.
        // Not even an admin can delete one.
        let (stream, key) = match (stream.strip_prefix("$$"), permission) {
            (Some(subject), Permission::Read) => (subject, "$mr"),
            (Some(subject), Permission::Write) => (subject, "$mw"),
            (Some(_), Permission::Delete) => return false,
            (None, Permission::Read) => (stream, "$r"),
            (None, Permission::Write) => (stream, "$w"),
            (None, Permission::Delete) => (stream, "$d"),
        };
        if user.is_admin() {
            return true;
        }

        match self.mechanism() {
            Mechanism::Acls => self.acls_allow(user, stream, key),
            Mechanism::Policies => self.policies().is_some_and(|policies| policies.allow(user, stream, key)),
            Mechanism::AdminsOnly => false,
        }
    }

    fn mechanism(&self) -> Mechanism {
        if !self.version.at_least(24, 10) {
            return Mechanism::Acls;
        }

        let events = self.newest("$authorization-policy-settings", HISTORY);
        match events.iter().find_map(Mechanism::selected_by) {
            Some(mechanism) => mechanism,
            None if !events.is_empty() => Mechanism::AdminsOnly,
            None if self.security.as_ref().is_some_and(|security| security.policies_by_default) => Mechanism::Policies,
            None => Mechanism::Acls,
        }
    }

    /// Returns the latest valid policies. The server skips invalid ones.
    fn policies(&self) -> Option<Policies> {
        let events = self.newest("$policies", HISTORY).into_iter();
        let updates = events.filter(|event| event.event_type == "$policy-updated");
        updates.filter_map(|event| Policies::deserialize(event.data).ok()).find(Policies::is_valid)
    }

    /// Each permission comes from the first that defines it: the stream's ACL, the default ACL, the built-in default.
    fn acls_allow(&self, user: &User, stream: &str, key: &str) -> bool {
        let is_system = stream.starts_with('$');
        let default_field = if is_system { "$systemStreamAcl" } else { "$userStreamAcl" };
        let roles = self.own_roles(stream, key).or_else(|| self.default_roles(default_field, key));

        let includes_user = |role: &String| role == EVERYBODY || user.is(role);
        match roles {
            Some(Roles::One(role)) => includes_user(&role),
            Some(Roles::Several(roles)) => roles.iter().any(includes_user),
            None => !is_system,
        }
    }

    /// Returns the roles for `key` in a stream's own ACL.
    fn own_roles(&self, stream: &str, key: &str) -> Option<Roles> {
        let metadata = self.newest(&format!("$${stream}"), 1).pop()?;
        if !metadata.is_valid_metadata() {
            return None;
        }
        roles_in(&metadata.data["$acl"], key)
    }

    /// Returns the roles for `key` in the default ACL that the settings have in `field`.
    fn default_roles(&self, field: &str, key: &str) -> Option<Roles> {
        let settings = self.newest("$settings", 1).pop()?;
        roles_in(&settings.data[field], key)
    }

    /// Returns a stream's last events, newest first.
    fn newest(&self, stream: &str, count: usize) -> Vec<Event> {
        match self.world.with(|w| w.read_stream(self.n, false, stream, StreamStart::End, Direction::Backwards, count)) {
            ReadOutcome::Found(page) => page
                .records
                .into_iter()
                .map(|record| Event {
                    event_type: record.event_type,
                    is_json: record.is_json,
                    data: serde_json::from_slice(&record.data).unwrap_or(Value::Null),
                })
                .collect(),
            // A node that cannot read yet uses the built-in default, so it may deny a request that it allows later.
            ReadOutcome::NoStream | ReadOutcome::StreamDeleted | ReadOutcome::NotHandled(_) => Vec::new(),
        }
    }
}

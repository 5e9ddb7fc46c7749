//! Decides who can access a stream: by ACLs, or from 24.10 by stream policies. The rules follow the server's source
//! (`LegacyStreamPermissionAssertion`, `StreamBasedAuthorizationPolicyRegistry`, `StreamPolicyAssertion`).

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde_json::Value;

use super::World;
use super::license::is_at_least;
use super::metadata::{self, PERMISSIONS, Roles, roles_in};
use crate::model::{Direction, NodeIx, ReadOutcome, Record, StreamStart};

/// The role that includes every user. It excludes anonymous callers, because `AllowAnonymousStreamAccess` is off.
const EVERYBODY: &str = "$all";

/// How many events are searched for the latest valid settings or policy.
const HISTORY: usize = 100;

/// The group whose members have all permissions.
pub const ADMINS: &str = "$admins";
/// The group whose members can administer nodes. They have no additional access to streams.
pub const OPS: &str = "$ops";

/// A user account on the simulated cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// Login name.
    pub name: String,
    /// Password.
    pub password: String,
    /// Groups.
    pub groups: Vec<String>,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).field("groups", &self.groups).finish_non_exhaustive()
    }
}

impl User {
    /// A user in these groups.
    pub fn new(name: &str, password: &str, groups: &[&str]) -> User {
        let groups = groups.iter().map(|g| (*g).to_owned()).collect();
        User { name: name.to_owned(), password: password.to_owned(), groups }
    }

    fn is(&self, role: &str) -> bool {
        self.name == role || self.groups.iter().any(|g| g == role)
    }

    /// Whether the user has all permissions.
    pub fn is_admin(&self) -> bool {
        self.is(ADMINS) || self.name == "admin"
    }

    /// Whether the user can administer nodes.
    pub fn may_operate(&self) -> bool {
        self.is_admin() || self.is(OPS) || self.name == "ops"
    }
}

/// A permission on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Read or subscribe.
    Read,
    /// Append.
    Write,
    /// Delete, softly or permanently.
    Delete,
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
            self.stream_policies.values().all(|policy| PERMISSIONS.iter().all(|key| policy.contains_key(*key)));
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
    fn selected_by(event: &Record) -> Option<Mechanism> {
        if event.event_type != "$authorization-policy-changed" {
            return None;
        }
        match json_of(event)["streamAccessPolicyType"].as_str() {
            Some("acl") => Some(Mechanism::Acls),
            Some("streampolicy") => Some(Mechanism::Policies),
            Some("system-fallback") => Some(Mechanism::AdminsOnly),
            _ => None,
        }
    }
}

/// The data of a settings or policy event, whatever its content type. `Null` if it is not JSON.
fn json_of(event: &Record) -> Value {
    serde_json::from_slice(&event.data).unwrap_or_default()
}

/// The rules of access to streams, as one node applies them.
#[derive(Debug)]
pub struct StreamAccess<'a> {
    /// The world of the node.
    pub world: &'a World,
    /// The node.
    pub n: NodeIx,
    /// Whether stream policies apply unless an event selects ACLs (`Authorization:DefaultPolicyType`).
    pub policies_by_default: bool,
}

impl StreamAccess<'_> {
    /// Returns whether a user has this permission, according to this node's copy of the log.
    pub fn allows(&self, user: &User, permission: Permission, stream: &str) -> bool {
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
        if !is_at_least(self.world.server_version(self.n), 24, 10) {
            return Mechanism::Acls;
        }

        let events = self.newest("$authorization-policy-settings", HISTORY);
        match events.iter().find_map(Mechanism::selected_by) {
            Some(mechanism) => mechanism,
            None if !events.is_empty() => Mechanism::AdminsOnly,
            None if self.policies_by_default => Mechanism::Policies,
            None => Mechanism::Acls,
        }
    }

    /// Returns the latest valid policies. The server skips invalid ones.
    fn policies(&self) -> Option<Policies> {
        let events = self.newest("$policies", HISTORY).into_iter();
        let updates = events.filter(|event| event.event_type == "$policy-updated");
        updates.filter_map(|event| Policies::deserialize(json_of(&event)).ok()).find(Policies::is_valid)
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
        let event = self.newest(&format!("$${stream}"), 1).pop()?;
        roles_in(&metadata::in_effect(&event)["$acl"], key)
    }

    /// Returns the roles for `key` in the default ACL that the settings have in `field`.
    fn default_roles(&self, field: &str, key: &str) -> Option<Roles> {
        let settings = self.newest("$settings", 1).pop()?;
        roles_in(&json_of(&settings)[field], key)
    }

    /// Returns a stream's last events, newest first.
    fn newest(&self, stream: &str, count: usize) -> Vec<Record> {
        match self.world.read_stream(self.n, false, stream, StreamStart::End, Direction::Backwards, count) {
            ReadOutcome::Found(page) => page.records,
            // A node that cannot read yet uses the built-in default, so it may deny a request that it allows later.
            ReadOutcome::NoStream | ReadOutcome::StreamDeleted | ReadOutcome::NotHandled(_) => Vec::new(),
        }
    }
}

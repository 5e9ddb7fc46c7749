//! The configuration of a secure cluster: certificates, users and hardening options.

use std::fmt;
use std::sync::Arc;

use super::tls::Certificates;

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

    pub(super) fn is(&self, role: &str) -> bool {
        self.name == role || self.groups.iter().any(|g| g == role)
    }

    pub(super) fn is_admin(&self) -> bool {
        self.is(ADMINS) || self.name == "admin"
    }

    pub(super) fn may_operate(&self) -> bool {
        self.is_admin() || self.is(OPS) || self.name == "ops"
    }
}

/// The security configuration of a cluster.
#[derive(Clone, Debug)]
pub struct Security {
    pub(super) certificates: Certificates,
    pub(super) users: Vec<Arc<User>>,
    pub(super) hardening: Hardening,
    pub(super) policies_by_default: bool,
}

/// Restrictions beyond the defaults of a secure server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hardening {
    /// Gossip requires authentication (`OverrideAnonymousEndpointAccessForGossip` is false).
    pub gossip_for_users_alone: bool,
    /// The admin UI is disabled, which also disables the `/admin/…` routes (`DisableAdminUi`).
    pub no_admin_page: bool,
    /// `/gossip` is disabled, but gossip over gRPC still works (`DisableGossipOnHttp`).
    pub no_gossip_on_http: bool,
}

impl Security {
    /// Creates a configuration with one certificate per node and these initial users.
    pub fn new(certificates: Certificates, users: Vec<User>) -> Security {
        let users = users.into_iter().map(Arc::new).collect();
        Security { certificates, users, hardening: Hardening::default(), policies_by_default: false }
    }

    /// Sets the hardening options.
    pub fn hardened(self, hardening: Hardening) -> Security {
        Security { hardening, ..self }
    }

    /// Uses stream policies unless an event selects ACLs (`Authorization:DefaultPolicyType` is `streampolicy`).
    pub fn with_policies_by_default(self) -> Security {
        Security { policies_by_default: true, ..self }
    }
}

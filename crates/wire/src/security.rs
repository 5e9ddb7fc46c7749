//! The configuration of a secure cluster: certificates, users and hardening options.

use std::sync::Arc;

use super::tls::Certificates;
use esdb_rollout_sim::world::User;

/// The security configuration of a cluster.
#[derive(Clone, Debug)]
pub struct Security {
    /// `None` if the nodes do not use TLS.
    pub(super) certificates: Option<Certificates>,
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
        Security {
            certificates: Some(certificates),
            users,
            hardening: Hardening::default(),
            policies_by_default: false,
        }
    }

    /// Sets the hardening options.
    pub fn hardened(self, hardening: Hardening) -> Security {
        Security { hardening, ..self }
    }

    /// Keeps users and ACLs over plain HTTP (`DisableTls`, since 26.2).
    pub fn without_tls(self) -> Security {
        Security { certificates: None, ..self }
    }

    /// Uses stream policies unless an event selects ACLs (`Authorization:DefaultPolicyType` is `streampolicy`).
    pub fn with_policies_by_default(self) -> Security {
        Security { policies_by_default: true, ..self }
    }
}

//! The event store user that an admin's command is about: its groups, and a connection on which its access is tested.

use std::path::Path;

use crate::app::access::{Grantee, join_the_operators};
use crate::app::failure::Failure;
use crate::cli::commands::grant::Grant;
use crate::cli::queries::permissions::{self, WRONG_CREDENTIALS};
use crate::cli::wire;
use crate::config::{Config, LoginSource, SecretFile};
use crate::domain::ids::ClusterName;
use crate::esdb::{ConnectionString, EventStoreLog};
use crate::ports::EventLog;
use crate::views::plain;

const CONNECTION_NAME: &str = "esdb-rollout";

/// Creates a client with the credentials in `file`, or else with the configured ones.
pub(super) fn connect(config: &Config, file: Option<&Path>) -> Result<EventStoreLog, Failure> {
    let mut config = config.clone();
    if let (Some(store), Some(file)) = (&mut config.store, file) {
        store.login = Some(LoginSource::File(SecretFile::new("--credentials-file", file)));
    }
    wire::store(&config, CONNECTION_NAME)
}

/// What a command may change.
pub(super) struct Scope {
    pub default_acl: bool,
    pub dry_run: bool,
}

pub(super) struct StoreUser<'a> {
    pub name: &'a str,
    /// `None` if the event store does not reveal them.
    groups: Option<Vec<String>>,
    /// A connection as this user, if it is the configured one.
    pub connection: Option<EventStoreLog>,
    pub supports_policies: bool,
}

impl<'a> StoreUser<'a> {
    /// Refuses a user that no permission on streams would help.
    pub async fn look_up(name: &'a str, admin: &EventStoreLog, config: &Config) -> Result<Self, Failure> {
        let (account, supports_policies) = tokio::join!(admin.account(name), admin.supports_policies());
        if account.as_ref().is_some_and(|account| account.disabled) {
            let found = format!("user {name} is disabled in the event store; enable it first");
            return Err(Failure::refused(plain(&found)));
        }
        if let Some(cluster) = cluster_managed_as(name, config)
            && account.as_ref().is_some_and(|account| !can_manage_nodes(name, &account.groups))
        {
            return Err(Failure::refused(plain(&format!(
                "user {name} is not in $ops or $admins, so it cannot manage the nodes of cluster {cluster}; add it to \
                 $ops first (docs/how-to/database-user.md)"
            ))));
        }

        let is_configured = permissions::store_user(config).is_some_and(|user| user == name);
        let connection = if is_configured { Some(connect(config, None)?) } else { None };
        if let Some(log) = &connection
            && log.rejects_credentials().await
        {
            return Err(Failure::refused(plain(&format!(
                "{WRONG_CREDENTIALS}; create user {name} (docs/how-to/database-user.md), or correct `credentials_file`"
            ))));
        }
        Ok(Self { name, groups: account.map(|account| account.groups), connection, supports_policies })
    }

    pub fn grantee(&self) -> Grantee<'_> {
        Grantee { name: self.name, groups: self.groups.as_deref() }
    }

    /// Refuses a user whose groups show that it is no operator.
    pub fn refuse_unless_operator(&self) -> Result<(), Failure> {
        if self.grantee().is_operator() == Some(false) { Err(self.no_operator()) } else { Ok(()) }
    }

    pub fn no_operator(&self) -> Failure {
        Failure::refused(plain(&format!("user `{}` is no operator, and only operators may run updates", self.name)))
            .with_remedy(plain(&format!("{}, and then repeat this command", join_the_operators(self.name))))
    }

    pub async fn grant(&self, scope: Scope, admin: &EventStoreLog, config: &Config) -> Result<(), Failure> {
        let grant = Grant {
            user: self.grantee(),
            as_user: self.connection.as_ref().map(|log| log as &dyn EventLog),
            supports_policies: self.supports_policies,
            default_acl: scope.default_acl,
            dry_run: scope.dry_run,
        };
        grant.execute(admin, config).await
    }
}

/// The configured cluster that is the event store itself, if `user` also manages its nodes.
fn cluster_managed_as<'a>(user: &str, config: &'a Config) -> Option<&'a ClusterName> {
    let store = config.store.as_ref()?;
    let connection = ConnectionString::parse(&store.connection).ok()?;
    let is_store_host = |seed| connection.hosts().contains(seed);
    let (name, cluster) = config.clusters.iter().find(|(_, cluster)| cluster.seeds.iter().any(is_store_host))?;

    match wire::credentials(cluster.login.as_ref()) {
        Ok(Some(credentials)) if credentials.user == user => Some(name),
        _ => None,
    }
}

fn can_manage_nodes(user: &str, groups: &[String]) -> bool {
    ["admin", "ops"].contains(&user) || groups.iter().any(|group| ["$admins", "$ops"].contains(&group.as_str()))
}

//! Chooses the event store: the one that `--store` names, or else the cluster itself.

use std::path::PathBuf;

use futures::future::select_ok;

use super::nodes::Nodes;
use super::target::{GivenCluster, warn_about_login};
use crate::app::failure::Failure;
use crate::cli::args::global::{Global, overrides};
use crate::cli::queries::certificate::{Remedies, STORE_NAME_REMEDY, explain_rejection, rejected_store_voter};
use crate::cli::queries::membership::CHECK_ROUTE;
use crate::cli::wire::credentials;
use crate::config::{Config, Login, LoginSource, apply_overrides};
use crate::domain::ids::Address;
use crate::esdb::{ConnectionString, StoreConfig, TransportProbe};
use crate::ports::NodeError;
use crate::views::{plain, quoted};

const REMEDIES: Remedies<'static> =
    Remedies { unknown_issuer: "add tlsCaFile=FILE to its connection string", wrong_name: STORE_NAME_REMEDY };

const UNVERIFIED: &str = "tlsVerifyCert=false applies to the event store: its certificates are not verified, so anyone \
                          who can intercept that connection can read the store's password and forge updates; all other \
                          calls to nodes are verified";

const IPV6: &str = "the nodes advertise IPv6 addresses, which the store's client library cannot follow. Choose one, and \
                    run setup again:\n  \
                    - On each node, set AdvertiseHostToClientAs to a host name of that node, and restart the nodes one \
                    at a time.\n  \
                    - Store the updates in another EventStoreDB: add --store esdb://HOST:2113";

fn is_ipv6(node: &Address) -> bool {
    node.host.contains(':')
}

/// The settings of the `[store]` section.
pub(super) struct ChosenStore {
    /// The connection string, without credentials or paths.
    pub connection: String,
    pub tls: bool,
    /// Whether the store is the cluster itself.
    pub is_cluster: bool,
    pub ca_file: Option<PathBuf>,
    pub login: Option<LoginSource>,
    pub warnings: Vec<String>,
}

/// The event store that `--store` or `ESDB_ROLLOUT_STORE` names.
pub(super) struct GivenStore {
    connection: ConnectionString,
    login: Option<LoginSource>,
}

impl GivenStore {
    /// Parses the option, if it is set. As in every command, credentials in the environment override its own.
    pub fn of(global: &Global) -> Result<Option<Self>, Failure> {
        let mut config = Config::default();
        if global.store.is_some() {
            apply_overrides(&mut config, &overrides(global))?;
        }
        let Some(store) = config.store else { return Ok(None) };

        let connection =
            ConnectionString::of_application(&store.connection).map_err(|e| Failure::invalid(e).during("--store"))?;
        warn_about_login("--store", &store.connection);
        let embedded = connection.credentials().map(|c| Login { user: c.user.clone(), password: c.password.clone() });
        Ok(Some(Self { login: store.login.or(embedded.map(LoginSource::Given)), connection }))
    }
}

/// Returns settings with which the event store's client accepts the store's certificates.
pub(super) async fn choose(
    given: Option<GivenStore>,
    cluster: &GivenCluster,
    nodes: &Nodes,
) -> Result<ChosenStore, Failure> {
    match given {
        Some(given) => given_store(given, cluster, nodes).await.map_err(|failure| failure.during("--store")),
        None => own_store(cluster, nodes),
    }
}

/// Makes the cluster its own event store. The user's `tlsVerifyCert=false` is kept only if the store needs it.
fn own_store(cluster: &GivenCluster, nodes: &Nodes) -> Result<ChosenStore, Failure> {
    let addresses = nodes.members.certain_addresses();
    if addresses.len() > 1 && addresses.iter().any(is_ipv6) {
        return Err(Failure::usage(format!("the cluster can be updated, but cannot be its own event store: {IPV6}")));
    }
    if let Some(name) = &nodes.cluster_dns
        && cluster.verifies_store
    {
        return Err(ways_out(name, cluster));
    }

    let verify = nodes.cluster_dns.is_none();
    Ok(ChosenStore {
        connection: connection_string(&addresses, false, nodes.tls, verify),
        tls: nodes.tls,
        is_cluster: true,
        ca_file: nodes.ca_file.clone(),
        login: nodes.login.clone(),
        warnings: if verify { Vec::new() } else { vec![UNVERIFIED.to_owned()] },
    })
}

/// The refusal of a cluster whose certificates are valid only through its DNS name.
fn ways_out(name: &str, cluster: &GivenCluster) -> Failure {
    let unverified = quoted(&format!("esdb+discover://{}?tlsVerifyCert=false", cluster.hosts[0]));
    Failure::usage(format!(
        "the cluster can be updated, but cannot be its own event store: the nodes' certificates cover {name} and not \
         the addresses that the nodes advertise, which is all that the store's client library checks. Choose one, and \
         run setup again:\n  \
         - On each node, set AdvertiseHostToClientAs to a name of that node that its certificate covers, and restart \
         the nodes one at a time.\n  \
         - Store the updates in another EventStoreDB: add --store esdb://HOST:2113\n  \
         - Skip verification for the event store alone, which exposes its password to anyone who can intercept the \
         connection: add tlsVerifyCert=false to ADDRESS, as in {unverified}"
    ))
}

async fn given_store(given: GivenStore, cluster: &GivenCluster, nodes: &Nodes) -> Result<ChosenStore, Failure> {
    let GivenStore { connection, mut login } = given;
    let hosts = connection.hosts();
    let tls = connection.tls();
    let verify = connection.verifies_certificates();
    let mut ca_file = connection.ca_file().map(PathBuf::from);

    // The cluster's password is never sent to another store.
    let members = nodes.members.addresses();
    let is_cluster = hosts.iter().all(|host| members.contains(host) || cluster.hosts.contains(host));
    if is_cluster {
        ca_file = ca_file.or(nodes.ca_file.clone());
        login = login.or(nodes.login.clone());
    }

    let mut warnings = Vec::new();
    if !tls {
        if login.is_some() {
            let dropped = "the event store does not use TLS, so its credentials were neither sent nor saved";
            warnings.push(dropped.to_owned());
        }
        login = None;
        ca_file = None;
    } else if !verify {
        warnings.push(UNVERIFIED.to_owned());
    }

    let text = connection_string(hosts, connection.discovers(), tls, verify);
    let config = StoreConfig {
        connection: text.clone(),
        ca_file: ca_file.clone(),
        credentials: credentials(login.as_ref())?,
        ..StoreConfig::default()
    };
    check(&connection, &config).await?;
    Ok(ChosenStore { connection: text, tls, is_cluster, ca_file, login, warnings })
}

/// Checks that a host responds with the given TLS setting, and that the store's client accepts the certificates.
async fn check(connection: &ConnectionString, config: &StoreConfig) -> Result<(), Failure> {
    let probe = &TransportProbe::new(config.ca_file.as_deref()).map_err(Failure::invalid)?;
    let attempts = connection.hosts().iter().map(|host| Box::pin(async move { Ok((host, probe.detect(host).await?)) }));
    let ((host, transport), _) = select_ok(attempts)
        .await
        .map_err(|error: NodeError| Failure::unreachable(plain(&format!("{error}; {CHECK_ROUTE}"))))?;

    let tls = transport.certificate.is_some();
    if tls != connection.tls() {
        let uses = if tls { "uses" } else { "does not use" };
        return Err(Failure::usage(format!("{host} {uses} TLS; set tls={tls} in its connection string")));
    }

    let voters = config.advertised_voters().await.map_err(Failure::invalid)?;
    if voters.iter().any(is_ipv6) {
        return Err(Failure::usage(IPV6));
    }

    let rejection = match explain_rejection(host, &transport, REMEDIES) {
        Some(rejection) if connection.verifies_certificates() => Some(rejection),
        _ => rejected_store_voter(config, REMEDIES).await.map_err(Failure::invalid)?,
    };
    match rejection {
        Some((problem, remedy)) => Err(Failure::usage(plain(&format!("{problem}; {remedy}")))),
        None => Ok(()),
    }
}

fn connection_string(hosts: &[Address], discover: bool, tls: bool, verify: bool) -> String {
    let scheme = if discover { "esdb+discover" } else { "esdb" };
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let unverified = if tls && !verify { "&tlsVerifyCert=false" } else { "" };
    format!("{scheme}://{}?tls={tls}{unverified}", hosts.join(","))
}

//! The composition root: builds the adapters and the worker from the configuration.

mod no_access;
pub(super) mod write_guard;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OnceCell;

use self::no_access::NoAccess;
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::app::origin;
use crate::app::poll::ClusterClients;
use crate::cli::args::worker::{WorkerArgs, own_instance_from_environment};
use crate::cli::output::print::{note, warn};
use crate::cli::service;
use crate::codec::Writer;
use crate::config::notify::Notify;
use crate::config::{Cluster, Config, Login, LoginSource, Node};
use crate::domain::ids::{ClusterName, Incarnation, InstanceId};
use crate::domain::quorum::Voters;
use crate::ec2::{AwsConfig, CredentialsExpiry, Ec2Fleet, OwnMachine, own_machine};
use crate::esdb::{AdminConfig, Credentials, EventStoreLog, HttpAdmin, Projections, StoreConfig};
use crate::lifecycle::limits::FIRST_ANSWER_TIMEOUT;
use crate::lifecycle::observed::Policy;
use crate::notify::ChangeFeed;
use crate::notify::{Notifier, addressees};
use crate::ports::{CallClass, ClusterAdmin, EventLog, Fleet, FleetError, SystemClock};
use crate::worker::{ClusterHandle, Neighbours, NodeMapping, Worker};

/// A longer wait for the AWS credentials is reported.
const CREDENTIALS_NOTE_AFTER: Duration = Duration::from_secs(2);

/// The EC2 client of each cluster that this process manages.
pub(super) type Fleets = BTreeMap<ClusterName, Ec2Fleet>;

pub(super) fn credentials(login: Option<&LoginSource>) -> Result<Option<Credentials>, Failure> {
    static WARNED: std::sync::Once = std::sync::Once::new();
    let Some(source) = login else { return Ok(None) };
    let Login { user, password } = source.load()?;

    // The space may be meant, so it is not trimmed. The warning comes before the login, because it explains a
    // rejection.
    if password.trim() != password {
        WARNED.call_once(|| {
            warn(&format!("the password of {user:?} starts or ends with a space, which counts as part of it"))
        });
    }
    Ok(Some(Credentials::new(user, password)))
}

pub(super) fn store_config(config: &Config, connection_name: &str) -> Result<StoreConfig, Failure> {
    let Some(store) = &config.store else {
        return Err(service::unconfigured(config, "event store", "[store] with `connection`"));
    };

    static WARNED: std::sync::Once = std::sync::Once::new();
    if store.is_login_withheld && store.login.is_none() {
        WARNED.call_once(|| {
            warn(
                "the configured login is not sent to this event store, which has another host or less \
                 protection; to log in, set ESDB_ROLLOUT_STORE_USER and ESDB_ROLLOUT_STORE_PASSWORD",
            )
        });
    }
    Ok(StoreConfig {
        connection: store.connection.clone(),
        ca_file: store.ca_file.clone(),
        credentials: credentials(store.login.as_ref())?,
        connection_name: connection_name.to_owned(),
    })
}

/// Creates a client for the configured event store.
pub fn store(config: &Config, connection_name: &str) -> Result<EventStoreLog, Failure> {
    let created = EventStoreLog::new(store_config(config, connection_name)?);
    let log = created.map_err(|e| Failure::invalid(e).during("the event store"))?;
    Ok(log.with_origin(origin::of_this_process()))
}

/// Creates a client that connects to a cluster as an application does, for the write probe.
pub(super) fn client(cluster: &Cluster) -> Result<EventStoreLog, Failure> {
    // The client library cannot parse several IPv6 hosts, so the other nodes are discovered from the first seed.
    let has_v6 = cluster.seeds.iter().any(|seed| seed.host.contains(':'));
    let seeds: Vec<String> =
        cluster.seeds.iter().take(if has_v6 { 1 } else { usize::MAX }).map(ToString::to_string).collect();
    let scheme = if seeds.len() == 1 { "esdb+discover" } else { "esdb" };

    let created = EventStoreLog::new(StoreConfig {
        connection: format!("{scheme}://{}?tls={}", seeds.join(","), cluster.tls),
        ca_file: cluster.ca_file.clone(),
        credentials: credentials(cluster.login.as_ref())?,
        connection_name: "esdb-rollout probe".to_owned(),
    });
    created.map_err(Failure::invalid)
}

/// Creates a [`client`] for each cluster that has an EC2 client in `managed`.
pub(super) fn clients(config: &Config, managed: &Fleets) -> Result<BTreeMap<ClusterName, Arc<dyn EventLog>>, Failure> {
    let mut clients: BTreeMap<ClusterName, Arc<dyn EventLog>> = BTreeMap::new();
    for (name, cluster) in &config.clusters {
        if managed.contains_key(name) {
            let client = client(cluster).map_err(|e| e.during(format!("cluster {name}")))?;
            clients.insert(name.clone(), Arc::new(client));
        }
    }
    Ok(clients)
}

pub(super) fn store_projections(config: &Config) -> Result<Projections, Failure> {
    let created = Projections::new(&store_config(config, "")?);
    created.map_err(|e| Failure::invalid(e).during("the event store"))
}

/// Builds a worker that manages every configured cluster. Also returns its EC2 clients.
pub(super) async fn build_worker(
    config: &Config,
    args: &WorkerArgs,
    clock: SystemClock,
) -> Result<(Worker, Fleets), Failure> {
    let mut worker = worker_without_clusters(config, args, clock)?;
    let fleets = add_clusters(&mut worker, config, args.own_instance.clone(), |_| true).await?;
    Ok((worker, fleets))
}

pub(super) fn worker_without_clusters(
    config: &Config,
    args: &WorkerArgs,
    clock: SystemClock,
) -> Result<Worker, Failure> {
    if config.clusters.is_empty() {
        return Err(service::unconfigured(config, "cluster", "[clusters.NAME] with `seeds`"));
    }

    let name = args.worker_name();
    // The server shows this name in its connection list, and accepts only ASCII.
    let ascii_name: String = name.as_str().chars().filter(|c| c.is_ascii_graphic()).collect();
    let log = store(config, &format!("esdb-rollout worker {ascii_name}"))?;

    Ok(Worker {
        writer: Writer { worker: name, incarnation: Incarnation(fresh_id()) },
        clusters: Arc::default(),
        log: Arc::new(log),
        clock: Arc::new(clock),
        limits: args.limits(config),
        random_id: Arc::new(fresh_id),
    })
}

/// Gives a worker every configured cluster, because its queue and the check for shared machines cover them all. Only a
/// cluster that it `manages` needs credentials.
pub(super) async fn add_clusters(
    worker: &mut Worker,
    config: &Config,
    own_instance: Option<InstanceId>,
    manages: impl Fn(&ClusterName) -> bool,
) -> Result<Fleets, Failure> {
    let own_instance = OwnInstance { configured: own_instance, ..OwnInstance::default() };
    let mut clusters = BTreeMap::new();
    let mut fleets = BTreeMap::new();
    for (cluster, configured) in &config.clusters {
        if !manages(cluster) {
            clusters.insert(cluster.clone(), unmanaged_handle(cluster, configured));
            continue;
        }

        let during = |e: Failure| e.during(format!("cluster {cluster}"));
        let fleet = fleet(configured).await.map_err(fleet_failure).map_err(during)?;
        // This check only warns, so it runs in the background. Startup must not wait for it, because a previous worker
        // may have left a node down.
        tokio::spawn(warn_if_denied(cluster.clone(), fleet.clone()));
        fleets.insert(cluster.clone(), fleet.clone());

        let own_machine = own_instance.identify(&fleet).await;
        let handle = handle(configured, fleet.running_on(own_machine)).map_err(during)?;
        clusters.insert(cluster.clone(), handle);
    }

    worker.clusters = Arc::new(clusters);
    Ok(fleets)
}

/// The handle of a cluster that this worker does not manage. It has no access to EC2.
fn unmanaged_handle(cluster: &ClusterName, configured: &Cluster) -> ClusterHandle {
    // Its gossip shows whether it is the event store.
    let admin = match Adapters.admin(configured) {
        Ok(admin) => admin,
        Err(error) => {
            tracing::debug!(%cluster, %error, "cannot create the client for another cluster's nodes");
            Arc::new(NoAccess)
        }
    };
    with_clients(configured, admin, Arc::new(NoAccess))
}

/// Builds the notifier for a worker's clusters.
pub(super) fn notifier(notify: Notify, worker: &mut Worker) -> Result<Notifier, Failure> {
    let changes = ChangeFeed::default();
    worker.log = changes.observe(worker.log.clone());
    Ok(Notifier {
        changes,
        writer: worker.writer.clone(),
        clusters: worker.clusters.keys().cloned().collect(),
        log: worker.log.clone(),
        clock: worker.clock.clone(),
        addressees: addressees(&notify).map_err(Failure::other)?,
        heartbeat: notify.heartbeat,
    })
}

/// Identifies the EC2 instance that this process runs on, from `--own-instance` or else by a one-time detection.
#[derive(Default)]
struct OwnInstance {
    configured: Option<InstanceId>,
    found: OnceCell<OwnMachine>,
}

impl OwnInstance {
    async fn identify(&self, fleet: &Ec2Fleet) -> OwnMachine {
        if let Some(id) = &self.configured {
            return id.clone().into();
        }
        if fleet.is_moved() {
            return OwnMachine::default();
        }
        self.found.get_or_init(detect_own_machine).await.clone()
    }
}

/// Identifies that instance for a command that has no option `--own-instance`.
pub(super) async fn identify_own_machine(fleet: &Ec2Fleet) -> Result<OwnMachine, Failure> {
    let own_instance = OwnInstance { configured: own_instance_from_environment()?, ..OwnInstance::default() };
    Ok(own_instance.identify(fleet).await)
}

async fn detect_own_machine() -> OwnMachine {
    let machine = own_machine().await;
    if let Some(instance) = &machine.instance {
        tracing::info!(instance = %instance, "this worker runs on an EC2 instance, and will never stop that instance");
    } else if machine.is_of_ec2 {
        tracing::warn!(
            "this worker runs on an EC2 instance but cannot identify it; in a container, set --own-instance so \
             that the worker never stops its own instance"
        );
    } else {
        tracing::info!("this worker does not appear to run on an EC2 instance");
    }
    machine
}

/// Creates the EC2 client for a cluster. This validates its settings and resolves the region, without calling EC2.
pub(super) async fn fleet(cluster: &Cluster) -> Result<Ec2Fleet, FleetError> {
    let fleet = Ec2Fleet::connect(aws_settings(cluster)).await?;
    Ok(fleet.in_account(cluster.aws_account.clone()))
}

/// A cluster's settings and its EC2 client, for a command that can do without them and so must never prompt.
pub(super) async fn fleet_without_prompt<'a>(
    name: &ClusterName,
    config: &'a Config,
) -> Result<(&'a Cluster, Ec2Fleet), Failure> {
    let Some(cluster) = config.clusters.get(name) else {
        return Err(Failure::usage(format!("cluster {name} is not in this configuration")));
    };
    if crate::ec2::may_prompt(&aws_settings(cluster)).await {
        return Err(Failure::usage("the AWS profile may prompt for credentials"));
    }

    let fleet = fleet(cluster).await.map_err(fleet_failure)?;
    Ok((cluster, fleet))
}

/// Waits for the AWS credentials, so that a slow helper does not use up the time of the calls that need them.
pub(super) async fn load_credentials(fleet: &Ec2Fleet) {
    if tokio::time::timeout(CREDENTIALS_NOTE_AFTER, fleet.load_credentials()).await.is_err() {
        note("waiting for the AWS credentials");
        fleet.load_credentials().await;
    }
}

pub(super) fn aws_settings(cluster: &Cluster) -> AwsConfig {
    let aws = &cluster.aws;
    AwsConfig {
        region: aws.region.clone(),
        profile: aws.profile.clone(),
        role_arn: aws.role_arn.clone(),
        endpoint: aws.endpoint.clone(),
    }
}

/// Converts a failure to create the EC2 client. Only a permanent error becomes a usage error, because systemd does not
/// restart a worker after a usage error. Other errors can be temporary, such as a slow metadata service during boot.
pub(super) fn fleet_failure(error: FleetError) -> Failure {
    if error.class == CallClass::Terminal { Failure::usage(error.message) } else { Failure::unreachable(error.message) }
}

pub(super) async fn warn_if_temporary(cluster: ClusterName, fleet: Ec2Fleet) {
    if let Some(CredentialsExpiry::Fixed(at)) = fleet.credentials_expiry().await {
        let expiry = at.map_or("unknown".into(), |at| at.to_string());
        tracing::warn!(%cluster, expiry, "the AWS credentials are temporary and cannot be renewed; use a role or a profile");
    }
}

async fn warn_if_denied(cluster: ClusterName, fleet: Ec2Fleet) {
    if let Err(error) = fleet.check_credentials().await {
        tracing::warn!(
            %cluster, %error,
            "cannot describe this cluster's instances, so new updates are refused (ec2Denied) and running ones wait; \
             check the worker's AWS credentials and IAM policy"
        );
    }
}

/// Returns the configured node addresses of all other clusters.
pub(super) fn neighbours(config: &Config, of: &ClusterName) -> Neighbours {
    let addresses = |cluster: &Cluster| {
        let named = cluster.nodes.values().filter_map(|node| node.address.clone());
        cluster.seeds.iter().cloned().chain(named).collect()
    };
    let others = config.clusters.iter().filter(|(name, _)| *name != of);
    others.map(|(name, cluster)| (name.clone(), addresses(cluster))).collect()
}

fn admin(cluster: &Cluster) -> Result<HttpAdmin, Failure> {
    let credentials = credentials(cluster.login.as_ref())?;
    let config = AdminConfig { tls: cluster.tls, ca_file: cluster.ca_file.clone(), credentials };
    HttpAdmin::with_cluster_dns(config, cluster.cluster_dns.as_deref()).map_err(Failure::invalid)
}

/// Creates the production adapters for a cluster.
pub(super) struct Adapters;

#[async_trait::async_trait]
impl ClusterClients for Adapters {
    fn admin(&self, cluster: &Cluster) -> Result<Arc<dyn ClusterAdmin>, Failure> {
        Ok(Arc::new(admin(cluster)?))
    }

    async fn fleet(&self, cluster: &Cluster) -> Option<Box<dyn Fleet>> {
        if crate::ec2::may_prompt(&aws_settings(cluster)).await {
            return None;
        }
        match fleet(cluster).await {
            Ok(fleet) => Some(Box::new(fleet)),
            Err(error) => {
                tracing::debug!(%error, "cannot create the EC2 client");
                None
            }
        }
    }
}

pub(super) fn handle(cluster: &Cluster, fleet: Ec2Fleet) -> Result<ClusterHandle, Failure> {
    let admin = admin(cluster)?;
    Ok(with_clients(cluster, Arc::new(admin), Arc::new(fleet)))
}

/// A handle whose calls to EC2 fail if they would need a prompt.
pub(super) async fn handle_without_prompt(
    cluster: &Cluster,
    clients: &dyn ClusterClients,
) -> Result<ClusterHandle, Failure> {
    let fleet = clients.fleet(cluster).await.unwrap_or_else(|| Box::new(NoAccess));
    Ok(with_clients(cluster, clients.admin(cluster)?, fleet.into()))
}

fn with_clients(cluster: &Cluster, admin: Arc<dyn ClusterAdmin>, fleet: Arc<dyn Fleet>) -> ClusterHandle {
    let mapping = |node: &Node| NodeMapping {
        instance: node.instance.clone(),
        address: node.address.clone(),
        address_translated: node.address_translated,
    };
    ClusterHandle {
        seeds: cluster.seeds.clone(),
        voters: cluster.voters.map(Voters),
        nodes: cluster.nodes.iter().map(|(name, node)| (name.clone(), mapping(node))).collect(),
        policy: Policy {
            allowed_types: cluster.allowed_types.clone(),
            max_replication_delay: cluster.max_replication_delay,
            first_answer_timeout: cluster.first_answer_timeout.unwrap_or(FIRST_ANSWER_TIMEOUT),
            fence: cluster.fence,
            group_access: cluster.group_access,
            max_reserved_places: cluster.max_reserved_places,
        },
        admin,
        fleet,
        allows_open_store: cluster.allow_open_store,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cluster_without_credentials_is_still_checked_for_shared_machines() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            args: WorkerArgs,
        }
        let text = "[store]\nconnection = 'esdb://127.0.0.1:1?tls=false'\n\
                    [clusters.dev]\nseeds = ['127.0.0.1:2']\nca_file = 'missing.pem'\n";
        let config = Config::parse("x.toml".as_ref(), text).unwrap();
        let Line { args } = clap::Parser::parse_from(["worker"]);
        let mut worker = worker_without_clusters(&config, &args, SystemClock::start()).unwrap();
        add_clusters(&mut worker, &config, None, |_| false).await.unwrap();
        let expected = Neighbours::from([("dev".into(), ["127.0.0.1:2".parse().unwrap()].into())]);
        assert_eq!(crate::worker::neighbours(&worker.clusters, &"prod".into()), expected);
    }

    #[cfg(feature = "ec2")]
    #[tokio::test]
    async fn instance_detection_is_skipped_with_a_custom_endpoint_or_own_instance() {
        let aws = AwsConfig {
            region: Some("eu-west-1".into()),
            endpoint: Some("http://127.0.0.1:1".into()),
            ..AwsConfig::default()
        };
        let simulated = Ec2Fleet::connect(aws).await.unwrap();
        let own = OwnInstance::default();
        assert_eq!((own.identify(&simulated).await, own.found.get()), (OwnMachine::default(), None));
        let aws = AwsConfig { region: Some("eu-west-1".into()), ..AwsConfig::default() };
        let real = Ec2Fleet::connect(aws).await.unwrap();
        let named = OwnInstance { configured: Some("i-0abc".into()), ..OwnInstance::default() };
        assert_eq!((named.identify(&real).await.instance, named.found.get()), (Some("i-0abc".into()), None));
    }
}

//! Finds the cluster's nodes in its gossip, and their instances in EC2. Of the program's code, it uses only the parser
//! of the configuration.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use aws_config::sts::AssumeRoleProvider;
use aws_sdk_ec2::config::Region;
use aws_sdk_ec2::types::Filter;
use esdb_rollout::config::{self, Overrides};
use esdb_rollout::domain::ids::Address;
use serde::Deserialize;
use uuid::Uuid;

use crate::database::Database;
use crate::judge::Process;
use crate::report::progress;
use crate::wait::{MINUTE, eventually};

const DISPOSABLE: &str = "ESDB_ROLLOUT_DISPOSABLE_CLUSTER";

pub struct Cluster {
    pub name: String,
    pub members: Vec<Member>,
    pub database: Database,
    /// The event store of the updates, which may be the same database.
    pub store: Database,
    pub ec2: aws_sdk_ec2::Client,
}

pub struct Member {
    /// A name that can be published, such as `node 1`.
    pub name: String,
    pub instance_id: String,
    pub entry: GossipEntry,
}

#[derive(Deserialize)]
pub struct Gossip {
    members: Vec<GossipEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GossipEntry {
    instance_id: Uuid,
    state: String,
    is_alive: bool,
    pub is_read_only_replica: bool,
    http_end_point_ip: String,
    http_end_point_port: u16,
    pub es_version: Option<String>,
}

impl Gossip {
    /// The entries without the placeholders for seeds, which can have a member's address.
    pub fn members(self) -> impl Iterator<Item = GossipEntry> {
        self.members.into_iter().filter(|entry| !entry.instance_id.is_nil())
    }
}

impl GossipEntry {
    pub fn address(&self) -> Address {
        Address::new(&self.http_end_point_ip, self.http_end_point_port)
    }

    pub fn process(&self) -> Process {
        Process { id: self.instance_id, state: self.state.clone() }
    }
}

impl Cluster {
    /// Refuses a cluster that is not named as disposable, and then waits for all of its nodes.
    pub async fn discover(file: &Path) -> Result<Self> {
        let config = config::Config::load(&Overrides { file: Some(file.to_owned()), ..Overrides::default() })?;
        let [(name, cluster)] = Vec::from_iter(&config.clusters)[..] else {
            bail!("{} must have exactly one cluster, because the test's workers would serve all", file.display());
        };
        ensure!(
            std::env::var(DISPOSABLE).is_ok_and(|disposable| disposable == name.as_str()),
            "this test stops every node of `{name}`, and writes to it; if it is disposable, set {DISPOSABLE}={name}"
        );

        let store = config.store.as_ref().context("the configuration has no [store]")?;
        let store = Database::new(&store.connection, store.ca_file.as_deref(), store.login.as_ref())?;
        let seeds = Vec::from_iter(cluster.seeds.iter().map(ToString::to_string)).join(",");
        let scheme = if cluster.seeds.len() == 1 { "esdb+discover" } else { "esdb" };
        let connection = format!("{scheme}://{seeds}?tls={}", cluster.tls);
        let database = Database::new(&connection, cluster.ca_file.as_deref(), cluster.login.as_ref())?;

        progress(format!("waiting for the nodes of {name}"));
        let entries =
            eventually(3 * MINUTE, "waiting for the nodes", async || healthy_members(&database, cluster).await).await?;
        let ec2 = connect_to_ec2(&cluster.aws).await;

        let mut members = Vec::new();
        for (number, entry) in (1..).zip(entries) {
            let address = entry.address();
            let find = async || find_instance(&ec2, cluster, &address).await;
            let instance_id = eventually(MINUTE / 2, "finding the instances", find).await?;
            progress(format!("node {number} is {address}, on {instance_id}"));
            members.push(Member { name: format!("node {number}"), instance_id, entry });
        }
        Ok(Self { name: name.to_string(), members, database, store, ec2 })
    }
}

async fn healthy_members(database: &Database, cluster: &config::Cluster) -> Result<Vec<GossipEntry>> {
    let seed = cluster.seeds.first().context("the cluster has no seeds")?;
    let gossip: Gossip = database.get(&seed.to_string(), "/gossip").await?;
    let mut entries: Vec<GossipEntry> = gossip.members().collect();
    entries.sort_by_key(GossipEntry::address);

    let expected = cluster.seeds.len().max(cluster.voters.unwrap_or(3) as usize);
    ensure!(entries.len() >= expected, "the gossip of {seed} lists {} of {expected} nodes", entries.len());
    for entry in &entries {
        ensure!(entry.is_alive && entry.process().serves(), "{} is not in service", entry.address());
    }
    Ok(entries)
}

async fn connect_to_ec2(aws: &config::Aws) -> aws_sdk_ec2::Client {
    let mut loader = aws_config::defaults(aws_config::BehaviorVersion::latest());
    if let Some(region) = &aws.region {
        loader = loader.region(Region::new(region.clone()));
    }
    if let Some(profile) = &aws.profile {
        loader = loader.profile_name(profile);
    }
    let shared = loader.load().await;

    let mut ec2 = aws_sdk_ec2::config::Builder::from(&shared);
    if let Some(role) = &aws.role_arn {
        ec2 = ec2.credentials_provider(AssumeRoleProvider::builder(role).configure(&shared).build().await);
    }
    if let Some(endpoint) = &aws.endpoint {
        ec2 = ec2.endpoint_url(endpoint);
    }
    aws_sdk_ec2::Client::from_conf(ec2.build())
}

/// Returns the instance that the configuration names for this address, or else the one with that private IP address.
async fn find_instance(ec2: &aws_sdk_ec2::Client, cluster: &config::Cluster, address: &Address) -> Result<String> {
    let filter = match cluster.nodes.values().find(|node| node.address.as_ref() == Some(address)) {
        Some(node) => Filter::builder().name("instance-id").values(node.instance.as_str()),
        None => {
            let sockets = tokio::net::lookup_host((address.host.as_str(), address.port)).await?;
            let ips = sockets.map(|socket| socket.ip().to_string()).collect();
            Filter::builder().name("private-ip-address").set_values(Some(ips))
        }
    };

    let response =
        ec2.describe_instances().filters(filter.build()).send().await.context("cannot describe instances")?;
    let instances = response.reservations().iter().flat_map(|reservation| reservation.instances());
    let ids: Vec<&str> = instances.filter_map(|instance| instance.instance_id()).collect();
    let [id] = ids[..] else {
        bail!("{} instances match {address}; set its `instance_id` and `address` in a `nodes` section", ids.len());
    };
    Ok(id.to_owned())
}

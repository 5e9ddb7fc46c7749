//! Shared test helpers that run a small simulated cluster on loopback ports.
#![allow(dead_code, reason = "each test binary uses a part")]

pub mod recorded;
pub mod tools;

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use esdb_rollout::domain::ids::Address;
use esdb_rollout::sim::model::{AllStart, Direction, NodeIx, ReadOutcome, WorldConfig};
use esdb_rollout::sim::wire::{
    ADMINS, Certificates, Hardening, OPS, Options, Security, User, WireCluster, serve, serve_with,
};
use esdb_rollout::sim::world::{SimWorld, World};
use tokio::net::TcpSocket;
use tokio::time::timeout;

/// The timeout for anything that a test expects to happen.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// The server version of tests that replay no recording and are not about a particular version.
pub const VERSION: &str = esdb_rollout::rehearsal::VERSION;

/// Returns free loopback addresses. The ports are below the ephemeral range, so no client socket can take them.
pub fn free_addresses(count: usize) -> Vec<Address> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let free = || {
        // Each test process starts at another port, so that processes that run together rarely try the same one.
        let at = 10_000 + (std::process::id() * 97 + NEXT.fetch_add(1, Ordering::Relaxed)) % 20_000;
        let port = u16::try_from(at).unwrap();

        // Bind without listening. A process that another test forks briefly inherits the socket, and a listening
        // socket would keep the port busy.
        let probe = TcpSocket::new_v4().unwrap();
        probe.set_reuseaddr(true).unwrap();
        probe.bind(([127, 0, 0, 1], port).into()).ok()?;
        Some(Address::new("127.0.0.1", port))
    };
    std::iter::repeat_with(free).flatten().take(count).collect()
}

/// Returns a configuration with three voters and one read-only replica.
pub fn config(version: &str) -> WorldConfig {
    WorldConfig {
        seed: 7,
        voters: 3,
        replicas: 1,
        addresses: free_addresses(4),
        names: (1..=4).map(|i| format!("node-{i}")).collect(),
        version: version.to_owned(),
        instance_type: "m6i.large".to_owned(),
        offered_types: [("m6i.large", "x86_64"), ("m6i.xlarge", "x86_64"), ("m7g.large", "arm64")]
            .map(|(name, architecture)| (name.to_owned(), architecture.to_owned()))
            .to_vec(),
        ec2_stop: Duration::from_millis(600),
        ec2_start: Duration::from_millis(300),
        boot: Duration::from_millis(300),
        catch_up_bytes_per_second: 50_000_000,
        load_bytes_per_second: 0,
        initial_log_bytes: 0,
        faults: Vec::new(),
    }
}

/// Returns the server's default users, plus `operator` in the `$ops` group and `worker` in no group.
pub fn users() -> Vec<User> {
    vec![
        User::new("admin", "changeit", &[ADMINS]),
        User::new("ops", "changeit", &[OPS]),
        User::new("operator", "Op3rator-secret", &[OPS]),
        User::new("worker", "W0rker-secret", &[]),
    ]
}

/// A simulated cluster that is listening on loopback.
pub struct Cluster {
    pub world: SimWorld,
    pub wire: WireCluster,
    pub addresses: Vec<Address>,
}

impl Cluster {
    pub async fn start(config: WorldConfig) -> Cluster {
        let addresses = config.addresses.clone();
        let world = SimWorld::new(World::new(config));
        let wire = serve(world.clone(), None).await.expect("the cluster is served");
        Cluster { world, wire, addresses }
    }

    /// Starts an insecure cluster with AtomPub enabled.
    pub async fn start_with_atom_pub(config: WorldConfig) -> Cluster {
        let addresses = config.addresses.clone();
        let world = SimWorld::new(World::new(config));
        let options = Options { security: None, atom_pub: true };
        let wire = serve_with(world.clone(), None, options).await.expect("the cluster is served");
        Cluster { world, wire, addresses }
    }

    /// Starts a secure cluster with AtomPub enabled, and returns it with its CA certificate. The certificate of node
    /// `n` is valid for `names(n)`.
    pub async fn start_secure(config: WorldConfig, names: impl Fn(NodeIx) -> Vec<String>) -> (Cluster, String) {
        Cluster::start_hardened(config, names, Hardening::default()).await
    }

    /// Like [`Self::start_secure`], with hardening options.
    pub async fn start_hardened(
        config: WorldConfig,
        names: impl Fn(NodeIx) -> Vec<String>,
        hardening: Hardening,
    ) -> (Cluster, String) {
        let addresses = config.addresses.clone();
        let names: Vec<_> = (0..addresses.len()).map(names).collect();
        let certificates = Certificates::make(&names).expect("certificates");
        let ca = certificates.ca_pem().to_owned();
        let world = SimWorld::new(World::new(config));
        let security = Security::new(certificates, users()).hardened(hardening);
        let options = Options { security: Some(security), atom_pub: true };
        let wire = serve_with(world.clone(), None, options).await.expect("the cluster is served");
        (Cluster { world, wire, addresses }, ca)
    }

    pub fn leader(&self) -> NodeIx {
        self.world.with(|w| w.leader()).expect("a leader")
    }

    pub fn follower(&self) -> NodeIx {
        let leader = self.leader();
        (0..3).find(|&n| n != leader).expect("a follower")
    }

    /// The read-only replica of [`config`]. Its index comes after those of the three voters.
    pub fn replica(&self) -> NodeIx {
        3
    }

    pub fn http(&self, n: NodeIx, path: &str) -> String {
        format!("http://{}{path}", self.addresses[n])
    }

    pub fn https(&self, n: NodeIx, path: &str) -> String {
        format!("https://{}{path}", self.addresses[n])
    }

    /// A connection string that names all voters.
    pub fn voters(&self) -> String {
        let hosts: Vec<_> = self.addresses[..3].iter().map(Address::to_string).collect();
        format!("esdb://{}?tls=false&maxDiscoverAttempts=5&discoveryInterval=100&gossipTimeout=1000", hosts.join(","))
    }

    /// Waits until `condition` is true, and panics after [`PATIENCE`].
    pub async fn until(&self, what: &str, condition: impl Fn(&mut World) -> bool) {
        let wait = self.world.until(|w| condition(w).then_some(()));
        timeout(PATIENCE, wait).await.unwrap_or_else(|_| panic!("timed out waiting for: {what}"));
    }
}

/// Returns whether all nodes that serve reads have the same commit position.
pub fn all_know_all(world: &mut World) -> bool {
    let end = |world: &mut World, n| match world.read_all(n, false, AllStart::End, Direction::Forwards, None, 0, None) {
        ReadOutcome::Found(page) => Some(page.next),
        ReadOutcome::NoStream | ReadOutcome::StreamDeleted | ReadOutcome::NotHandled(_) => None,
    };
    let ends: Vec<_> = (0..world.node_count()).filter_map(|n| end(world, n)).collect();
    ends.iter().all(|e| Some(e) == ends.first())
}

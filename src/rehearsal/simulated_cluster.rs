//! Serves a simulated cluster and its EC2 on loopback addresses, and generates the configuration that points to them.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use tokio::task::JoinSet;

use super::credentials::{Folder, Secrets};
use super::external_ec2::ExternalEc2;
use crate::domain::ids::{Address, ClusterName, InstanceType, NodeName};
use crate::esdb::{AdminConfig, StoreConfig};
use crate::event::operation::wanted_types;
use crate::ports::{Clock, FleetError, SystemClock};
use crate::sim::model::{Fault, WorldConfig};
use crate::sim::wire::{Hardening, Options, WireCluster, serve_nodes, serve_with};
use crate::sim::world::{SimWorld, World};
use crate::worker::NodeMapping;

/// The name of the simulated cluster.
pub const CLUSTER: &str = "sim";
/// The region of the simulated EC2.
pub const REGION: &str = "eu-west-1";
/// An access key id for the simulated EC2, which accepts any key.
pub const ACCESS_KEY_ID: &str = "AKIASIMULATED0000000";
/// The secret for [`ACCESS_KEY_ID`].
pub const SECRET_ACCESS_KEY: &str = "simulated";
/// The initial instance type of every node.
pub const START_TYPE: &str = "m6i.large";
/// The default EventStoreDB version.
pub const VERSION: &str = "26.0.3";
/// The nodes' port, which is EventStoreDB's default.
pub const NODE_PORT: u16 = 2113;

/// The time from StopInstances to `stopped`, at speed 1.
const EC2_STOP: Duration = Duration::from_secs(45);
/// The time from StartInstances to `running`, at speed 1.
const EC2_START: Duration = Duration::from_secs(25);
/// The time from `running` to the node's first response, at speed 1.
const BOOT: Duration = Duration::from_secs(10);
/// The write load of other clients, in bytes per second. At speed 1 a node misses 80 MB. At a higher speed the node is
/// down for less time, so it has less to replicate.
const WRITE_LOAD: u64 = 1_000_000;
/// The rate at which a node catches up, in bytes per second.
const CATCH_UP_RATE: u64 = 20_000_000;
/// The initial size of the log, in bytes.
const INITIAL_LOG: u64 = 200_000_000;
/// The instance families that the simulated EC2 offers, with their sizes. Requested types are added to these.
const OFFERED: [(&str, [&str; 4]); 2] = [
    (
        "m6i m5 m5a m6a m7a m7i r5 r5a r6a r6i r7a r7i c5 c5a c6a c6i c7a c7i m6g m7g m8g r6g r7g r8g c6g c7g c8g",
        ["large", "xlarge", "2xlarge", "4xlarge"],
    ),
    ("t2 t3 t3a t4g", ["medium", "large", "xlarge", "2xlarge"]),
];

/// Returns each offered instance type with its architecture: those of [`OFFERED`], and then the `requested` ones.
fn offered_types<'a>(requested: impl Iterator<Item = &'a InstanceType>) -> Vec<(String, String)> {
    let mut names = Vec::new();
    for (families, sizes) in OFFERED {
        for family in families.split(' ') {
            names.extend(sizes.map(|size| format!("{family}.{size}")));
        }
    }

    for InstanceType(name) in requested {
        if !names.contains(name) && looks_like_a_type(name) {
            names.push(name.clone());
        }
    }

    names.iter().map(|name| (name.clone(), architecture(name).to_owned())).collect()
}

/// The fault that turns the resize into one to a type that is too small. It is a property of the cluster, and
/// so no [`Fault`].
const OVERLOAD: &str = "overload";
const OVERLOAD_START_TYPE: &str = "m6i.4xlarge";
const OVERLOAD_VCPUS: f64 = 12.0;

/// The name and description of every fault.
pub(crate) fn known_faults() -> impl Iterator<Item = (&'static str, &'static str)> {
    let overload = "the nodes start as m6i.4xlarge, and a leader with fewer than 12 vCPUs is slow; with --canary, the \
                    update runs, and its canary fails";
    Fault::NAMES.iter().copied().chain([(OVERLOAD, overload)])
}

/// How a rehearsal with this fault ends, without further options.
pub(crate) fn fault_outcome(name: &str) -> &'static str {
    if name == OVERLOAD { "rejected typeTooSmall" } else { Fault::ends(name) }
}

impl SimOptions {
    /// One line that announces each fault.
    pub(crate) fn fault_lines(&self) -> impl Iterator<Item = String> {
        let injected = known_faults().filter(|(name, _)| self.faults.iter().any(|fault| fault == name));
        injected.map(|(_, description)| format!("Injected fault: {description}."))
    }

    fn is_overloaded(&self) -> bool {
        self.faults.iter().any(|name| name == OVERLOAD)
    }
}

/// An invalid simulator parameter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: expected {expected}, found {found}")]
pub struct InvalidOption {
    /// The parameter.
    pub what: &'static str,
    /// A description of a valid value.
    pub expected: String,
    /// The actual value.
    pub found: String,
}

/// The parameters of a simulated cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct SimOptions {
    /// The seed for all of the simulator's random choices.
    pub seed: u64,
    /// The factor by which EC2 transitions and boot are sped up. A node then misses less data, so its catch-up is
    /// shorter too. Everything else runs in real time.
    pub speed: f64,
    /// The number of voters.
    pub voters: usize,
    /// The number of read-only replicas.
    pub replicas: usize,
    /// The EventStoreDB version to simulate.
    pub version: String,
    /// The target instance type, or several in the syntax of `--target-type`. Faults apply to the first.
    pub target_type: InstanceType,
    /// The fallback instance types, which the simulated EC2 also offers.
    pub fallback_types: Vec<InstanceType>,
    /// The names of the faults to inject.
    pub faults: Vec<String>,
    /// Enables TLS and users, and sets the directory for their files. `None` gives an insecure cluster.
    pub tls: Option<Folder>,
    /// Whether streams are also served over HTTP (AtomPub).
    pub atom_pub: bool,
}

/// Builds the simulator's configuration from `sim_options`, with the nodes at `addresses`.
///
/// # Errors
/// Fails if a parameter is invalid.
pub fn world_config(sim_options: &SimOptions, addresses: Vec<Address>) -> Result<WorldConfig, InvalidOption> {
    let bad = |what, expected: &str, found: String| Err(InvalidOption { what, expected: expected.to_owned(), found });
    if !(sim_options.speed.is_finite() && (0.1..=1000.0).contains(&sim_options.speed)) {
        return bad("the speed", "a number from 0.1 to 1000", sim_options.speed.to_string());
    }
    if sim_options.voters == 0 || sim_options.voters + sim_options.replicas > MAX_NODES {
        let found = format!("{} and {} read-only replicas", sim_options.voters, sim_options.replicas);
        return bad("the number of voting nodes", &format!("1 or more, and {MAX_NODES} nodes at most"), found);
    }
    if !looks_like_a_version(&sim_options.version) {
        return bad(
            "the server version",
            "three or four numbers separated by dots, such as 26.0.3",
            format!("`{}`", sim_options.version),
        );
    }

    let scaled = |real: Duration| real.div_f64(sim_options.speed);
    let target_types: Vec<InstanceType> =
        wanted_types(sim_options.target_type.as_str()).into_iter().map(|(_, wanted)| wanted).collect();
    let start_type = if sim_options.is_overloaded() { OVERLOAD_START_TYPE } else { START_TYPE };
    let mut config = WorldConfig {
        seed: sim_options.seed,
        voters: sim_options.voters,
        replicas: sim_options.replicas,
        names: (1..=addresses.len()).map(|n| format!("esdb-{n}")).collect(),
        addresses,
        version: sim_options.version.clone(),
        instance_type: start_type.to_owned(),
        offered_types: offered_types(sim_options.fallback_types.iter().chain(&target_types)),
        ec2_stop: scaled(EC2_STOP),
        ec2_start: scaled(EC2_START),
        boot: scaled(BOOT),
        catch_up_bytes_per_second: CATCH_UP_RATE,
        load_bytes_per_second: WRITE_LOAD,
        initial_log_bytes: INITIAL_LOG,
        faults: Vec::new(),
    };

    let first_target = target_types.first().map_or("", InstanceType::as_str);
    for name in sim_options.faults.iter().filter(|name| *name != OVERLOAD) {
        let Some(fault) = Fault::by_name(name, &config, first_target) else {
            let known: Vec<&str> = known_faults().map(|(name, _)| name).collect();
            return bad("the fault", &format!("one of {}", known.join(", ")), format!("`{name}`"));
        };
        config.faults.push(fault);
    }
    Ok(config)
}

/// The number of nodes that fit into one block of loopback addresses, excluding the address of EC2.
const MAX_NODES: usize = 90;

/// Checks the format that servers report. Server features and client behaviour depend on the parsed numbers.
fn looks_like_a_version(text: &str) -> bool {
    let numbers: Vec<&str> = text.split('.').collect();
    (3..=4).contains(&numbers.len()) && numbers.iter().all(|n| n.parse::<u16>().is_ok() && !n.starts_with('+'))
}

/// Checks for `family.size`. The simulated EC2 does not offer a name in any other format, so a request for one is
/// refused as an unknown type.
fn looks_like_a_type(name: &str) -> bool {
    let Some((family, size)) = name.split_once('.') else { return false };
    let is_word = |text: &str| {
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    };
    is_word(family) && is_word(size) && family.bytes().any(|b| b.is_ascii_digit())
}

/// Infers the architecture from the type's name: Graviton families have a `g` after the generation.
fn architecture(instance_type: &str) -> &'static str {
    let family = instance_type.split('.').next().unwrap_or_default();
    let after_generation =
        family.trim_start_matches(|c: char| c.is_ascii_alphabetic()).trim_start_matches(|c: char| c.is_ascii_digit());
    if after_generation.contains('g') { "arm64" } else { "x86_64" }
}

fn own_address(block: u8, node: u8) -> SocketAddr {
    (Ipv4Addr::new(127, 0, block, node), NODE_PORT).into()
}

/// The ports are below those that Linux and macOS give to outgoing connections, which could take a stopped node's port.
fn own_port(block: u8, node: u8) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 30_000 + 10 * u16::from(block) + u16::from(node)).into()
}

/// A running simulated cluster with its network servers.
#[derive(Debug)]
pub struct Stage {
    /// The simulator's state.
    pub world: SimWorld,
    /// The nodes' addresses, voters first.
    pub addresses: Vec<Address>,
    /// The explicit mappings, if the nodes' addresses do not identify their instances.
    pub(super) nodes: BTreeMap<NodeName, NodeMapping>,
    /// The region of the instances.
    region: String,
    /// The EC2 endpoint, or `None` for that of the AWS SDK.
    ec2_url: Option<String>,
    wire: WireCluster,
    secrets: Option<Secrets>,
    /// The task that polls an external EC2, if one is used.
    follower: JoinSet<()>,
}

/// The EC2 that holds the instances.
pub enum Ec2Source {
    /// The simulator, served at this address, or on a free port of 127.0.0.1 if `None`.
    BuiltIn(Option<SocketAddr>),
    External(ExternalEc2),
}

impl Stage {
    /// Starts a simulated cluster on free loopback addresses, so that several can run at once. Each node gets its own
    /// address, because instances are matched to nodes by address. If the machine has only 127.0.0.1, as a Mac does,
    /// each node gets its own port instead, and the configuration maps it to its instance.
    ///
    /// # Errors
    /// Fails if a parameter is invalid or no addresses are free.
    pub async fn open(sim_options: &SimOptions) -> Result<Stage, StageError> {
        match Stage::open_in_a_free_block(sim_options, own_address).await {
            Err(StageError::Serve(error)) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                let mut stage = Stage::open_in_a_free_block(sim_options, own_port).await?;
                stage.map_nodes();
                Ok(stage)
            }
            opened => opened,
        }
    }

    /// `socket_of` gives the socket address of a block's node.
    async fn open_in_a_free_block(
        sim_options: &SimOptions,
        socket_of: fn(u8, u8) -> SocketAddr,
    ) -> Result<Stage, StageError> {
        let count = sim_options.voters + sim_options.replicas;
        let blocks = 20..=250_u8;
        // Each process tries a different block first, so that concurrent processes rarely collide.
        let offset = std::process::id() as usize % blocks.len();

        let mut last_error = None;
        for block in blocks.clone().cycle().skip(offset).take(blocks.len()) {
            let socket = |n: usize| u8::try_from(n + 1).map(|n| socket_of(block, n));
            let Ok(sockets) = (0..count).map(socket).collect::<Result<Vec<_>, _>>() else { break };

            let free = sockets.iter().try_for_each(|at| TcpListener::bind(at).map(drop));
            let opened = match free {
                Ok(()) => {
                    let addresses = sockets.iter().map(|at| Address::new(at.ip().to_string(), at.port())).collect();
                    Stage::open_at(sim_options, addresses, Ec2Source::BuiltIn(None), Hardening::default()).await
                }
                Err(error) => Err(StageError::Serve(error)),
            };
            match opened {
                // The block is in use. Try the next one.
                Err(StageError::Serve(error)) if error.kind() == io::ErrorKind::AddrInUse => last_error = Some(error),
                other => return other,
            }
        }

        let error = last_error.unwrap_or_else(|| io::Error::other("no block of loopback addresses is free"));
        Err(StageError::Serve(error))
    }

    /// Maps each node to its instance explicitly.
    fn map_nodes(&mut self) {
        for (n, address) in self.addresses.iter().enumerate() {
            let name = self.world.with(|w| NodeName::from(w.config().names[n].as_str()));
            let instance = self.world.with(|w| w.instance_of(n).clone());
            self.nodes
                .insert(name, NodeMapping { instance, address: Some(address.clone()), address_translated: false });
        }
    }

    /// Starts a simulated cluster at the given addresses, with the given EC2. `hardening` applies only with TLS.
    ///
    /// # Errors
    /// Fails if a parameter is invalid, an address is in use, or a node does not match exactly one instance.
    pub async fn open_at(
        sim_options: &SimOptions,
        addresses: Vec<Address>,
        ec2: Ec2Source,
        hardening: Hardening,
    ) -> Result<Stage, StageError> {
        let config = world_config(sim_options, addresses.clone())?;
        let (secrets, security) = match &sim_options.tls {
            None => (None, None),
            Some(folder) => {
                let (secrets, security) = Secrets::make(folder, &addresses).await.map_err(StageError::Serve)?;
                (Some(secrets), Some(security.hardened(hardening)))
            }
        };
        let options = Options { security, atom_pub: sim_options.atom_pub };

        let mut world = World::new(config);
        if sim_options.is_overloaded() {
            world.set_leader_load(OVERLOAD_VCPUS);
        }
        world.begin_at(SystemClock::start().wall().as_second());
        let world = SimWorld::new(world);

        let is_bound_by_id = matches!(&ec2, Ec2Source::External(external) if external.instances.is_some());
        let mut follower = JoinSet::new();
        let (wire, region, ec2_url) = match ec2 {
            Ec2Source::BuiltIn(at) => {
                let wire = serve_with(world.clone(), at, options).await.map_err(StageError::Serve)?;
                let at = wire.ec2_endpoint().ok_or_else(|| StageError::Serve(io::Error::other("no EC2 endpoint")))?;
                (wire, REGION.to_owned(), Some(format!("http://{at}")))
            }
            Ec2Source::External(external) => {
                let region = external.region.clone();
                let url = external.url.clone();
                let following = external.bind(&world).await?;
                let wire = serve_nodes(world.clone(), options).await.map_err(StageError::Serve)?;
                follower.spawn(following);
                (wire, region, url)
            }
        };

        let mut stage = Stage { world, addresses, nodes: BTreeMap::new(), region, ec2_url, wire, secrets, follower };
        if is_bound_by_id {
            stage.map_nodes();
        }
        Ok(stage)
    }

    /// Whether EC2 is the built-in simulator.
    pub fn ec2_is_ours(&self) -> bool {
        self.follower.is_empty()
    }

    /// Returns the URL of the EC2 endpoint.
    pub fn ec2_url(&self) -> &str {
        // Every public constructor sets it.
        self.ec2_url.as_deref().unwrap_or_default()
    }

    /// Returns the connection string for using the cluster as the event store.
    pub fn connection(&self) -> String {
        let hosts: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        format!("esdb://{}?tls={}", hosts.join(","), self.secrets.is_some())
    }

    /// Returns the client configuration for using the cluster as the event store. `user` applies only with TLS.
    pub fn store(&self, connection_name: &str, user: &str) -> StoreConfig {
        StoreConfig {
            connection: self.connection(),
            connection_name: connection_name.to_owned(),
            ca_file: self.secrets.as_ref().map(Secrets::ca_file),
            credentials: self.secrets.as_ref().and_then(|s| s.credentials(user)),
        }
    }

    /// Returns the client configuration for the nodes' admin API. `user` applies only with TLS.
    pub fn admin(&self, user: &str) -> AdminConfig {
        AdminConfig {
            tls: self.secrets.is_some(),
            ca_file: self.secrets.as_ref().map(Secrets::ca_file),
            credentials: self.secrets.as_ref().and_then(|s| s.credentials(user)),
        }
    }

    /// Returns the CA certificate and credentials, if the cluster uses TLS.
    pub fn secrets(&self) -> Option<&Secrets> {
        self.secrets.as_ref()
    }

    /// Returns the cluster's name, [`CLUSTER`].
    pub fn cluster(&self) -> ClusterName {
        ClusterName::from(CLUSTER)
    }

    /// Returns the text of a configuration file for this cluster. `user` applies only with TLS.
    pub fn config_file(&self, user: &str) -> String {
        let seeds: Vec<String> = self.addresses.iter().map(|address| format!("\"{address}\"")).collect();
        let voters = self.world.with(|w| w.config().voters);
        let tls = self.secrets.is_some();
        let files = self.secret_file_keys(user);
        let has_group = self.world.with(|w| !w.groups().is_empty());
        let group = if has_group { "auto_scaling_groups = \"suspend\"\n" } else { "" };
        let endpoint = self.ec2_url.as_ref().map(|url| format!(", endpoint = \"{url}\"")).unwrap_or_default();
        let nodes = self.node_sections();

        format!(
            "[store]\nconnection = \"{}\"\n{files}\n[clusters.{CLUSTER}]\nseeds = [{}]\nvoters = {voters}\ntls = {tls}\n{files}\
             allow_writes = true\n{group}aws = {{ region = \"{}\"{endpoint} }}\n{nodes}",
            self.connection(),
            seeds.join(", "),
            self.region,
        )
    }

    /// The lines of the configuration that name the CA certificate and `user`'s credentials, if TLS is enabled.
    fn secret_file_keys(&self, user: &str) -> String {
        let Some(secrets) = &self.secrets else { return String::new() };
        let quoted = |path: PathBuf| toml::Value::from(path.display().to_string()).to_string();
        let ca = quoted(secrets.ca_file());
        let login = quoted(secrets.credentials_file(user));
        format!("ca_file = {ca}\ncredentials_file = {login}\n")
    }

    /// The sections of the configuration that map nodes to instances.
    fn node_sections(&self) -> String {
        let mut sections = String::new();
        for (name, NodeMapping { instance, address, .. }) in &self.nodes {
            sections += &format!("\n[clusters.{CLUSTER}.nodes.{name}]\ninstance_id = \"{instance}\"\n");
            if let Some(address) = address {
                sections += &format!("address = \"{address}\"\n");
            }
        }
        sections
    }

    /// Returns the environment variables that point the AWS SDK and CLI at this EC2. Access keys are included only for the
    /// built-in simulator, because those of an external emulator are unknown.
    pub fn environment(&self) -> BTreeMap<&'static str, String> {
        let mut environment = BTreeMap::from([("AWS_REGION", self.region.clone())]);
        if let Some(url) = &self.ec2_url {
            environment.insert("AWS_ENDPOINT_URL_EC2", url.clone());
        }
        if self.ec2_is_ours() {
            environment.insert("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID.to_owned());
            environment.insert("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY.to_owned());
        }
        environment
    }

    /// Stops the simulator's clock and closes all connections.
    pub async fn close(self) {
        drop(self.follower);
        self.world.stop();
        self.wire.shutdown().await;
    }
}

/// An error in starting a simulated cluster.
#[derive(Debug, thiserror::Error)]
pub enum StageError {
    /// A parameter is invalid.
    #[error(transparent)]
    Option(#[from] InvalidOption),
    /// The external EC2 emulator is unreachable.
    #[error("cannot describe the instances at the EC2 endpoint")]
    Ec2(#[from] FleetError),
    /// Nodes and instances do not match.
    #[error("{0}")]
    Instances(String),
    /// An address is in use, or is not local.
    #[error("cannot serve the simulated cluster")]
    Serve(#[source] io::Error),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sim_options() -> SimOptions {
        SimOptions {
            seed: 1,
            speed: 10.0,
            voters: 3,
            replicas: 1,
            version: VERSION.to_owned(),
            target_type: "m6i.xlarge".into(),
            fallback_types: Vec::new(),
            faults: Vec::new(),
            tls: None,
            atom_pub: false,
        }
    }

    fn config(sim_options: &SimOptions) -> Result<WorldConfig, InvalidOption> {
        world_config(sim_options, (1..=4).map(|n| Address::new(format!("127.0.9.{n}"), 2113)).collect())
    }

    #[test]
    fn speed_shortens_ec2_and_boot_and_nothing_else() {
        let quick = config(&sim_options()).unwrap();
        let real = config(&SimOptions { speed: 1.0, ..sim_options() }).unwrap();
        assert_eq!((real.ec2_stop, real.ec2_start), (Duration::from_secs(45), Duration::from_secs(25)));
        assert_eq!((quick.ec2_stop, quick.ec2_start, quick.boot), (EC2_STOP / 10, EC2_START / 10, BOOT / 10));
        let shortened = WorldConfig { ec2_stop: quick.ec2_stop, ec2_start: quick.ec2_start, boot: quick.boot, ..real };
        assert_eq!(shortened, quick);
    }

    #[test]
    fn invalid_parameters_name_the_valid_values() {
        let mistakes = [
            (SimOptions { speed: 0.0, ..sim_options() }, "the speed: expected a number from 0.1 to 1000, found 0"),
            (
                SimOptions { speed: f64::NAN, ..sim_options() },
                "the speed: expected a number from 0.1 to 1000, found NaN",
            ),
            (
                SimOptions { voters: 0, ..sim_options() },
                "the number of voting nodes: expected 1 or more, and 90 nodes at most",
            ),
            (SimOptions { faults: vec!["gremlins".into()], ..sim_options() }, "the fault: expected one of capacity, "),
            (
                SimOptions { version: "foo".into(), ..sim_options() },
                "the server version: expected three or four numbers separated by dots, such as 26.0.3, found `foo`",
            ),
            (
                SimOptions { version: "23.10".into(), ..sim_options() },
                "the server version: expected three or four numbers",
            ),
            (
                SimOptions { version: "23.10.+5".into(), ..sim_options() },
                "the server version: expected three or four numbers",
            ),
        ];
        for (sim_options, text) in mistakes {
            let error = config(&sim_options).unwrap_err().to_string();
            assert!(error.starts_with(text), "{error}");
        }
        let all = Fault::NAMES.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(config(&SimOptions { faults: all, ..sim_options() }).unwrap().faults.len(), Fault::NAMES.len());
    }

    #[test]
    fn common_instance_types_are_offered() {
        let offered = config(&sim_options()).unwrap().offered_types;
        for (name, architecture) in [("t2.xlarge", "x86_64"), ("m7i.large", "x86_64"), ("m7g.large", "arm64")] {
            assert!(offered.contains(&(name.into(), architecture.into())), "{name}");
        }
        assert!(offered.iter().any(|(name, _)| name == START_TYPE));
    }

    #[test]
    fn a_well_formed_target_type_is_offered() {
        for (name, architecture) in
            [("c7i.4xlarge", Some("x86_64")), ("r8gd.large", Some("arm64")), ("nonsense", None), ("a.b", None)]
        {
            let config = config(&SimOptions { target_type: name.into(), ..sim_options() }).unwrap();
            let found = config.offered_types.iter().find(|(t, _)| t == name).map(|(_, a)| a.as_str());
            assert_eq!(found, architecture, "{name}");
        }
    }
}

//! How a cluster's servers are configured and addressed: gossip seeds, advertised addresses, DNS, and the gossip
//! entries that belong to no node.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::node::Entry;
use super::peer_calls::Metrics;
use super::state::World;
use crate::model::{NodeIx, WorldConfig};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::{Address, ProcessId};

/// The ways to write a node's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spelling {
    /// The address in [`WorldConfig::addresses`], which is the instance's private address.
    #[default]
    Private,
    /// A name that resolves to the private address, such as `esdb1.lab.test`.
    Name,
    /// That name, partly in upper case.
    UpperCaseName,
    /// That name, with a trailing dot.
    AbsoluteName,
    /// The instance's Elastic IP address.
    Public,
    /// An address that is forwarded to the node, and that EC2 does not know.
    Translated,
    /// An address at which nothing responds.
    Unreachable,
}

/// The servers' options, and the nodes that the cluster had earlier.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Shape {
    /// The voters' addresses in `GossipSeed`. DNS discovery gives the private addresses.
    pub seeds: Spelling,
    /// `NodeHostAdvertiseAs` and `ReplicationHostAdvertiseAs`.
    pub peers: Spelling,
    /// `AdvertiseHostToClientAs`.
    pub clients: Option<Spelling>,
    /// Whether `GossipSeed` still has a node that was retired long ago.
    pub retired_seed: bool,
    /// Whether a voter was just replaced by one at another address.
    pub replaced_voter: bool,
    /// Whether a read-only replica was just removed.
    pub removed_replica: bool,
    /// `GossipIntervalMs`, if it is not the default.
    pub gossip_interval: Option<Duration>,
    pub metrics: Metrics,
    /// `NodePriority` of the first nodes. The others have 0.
    pub priorities: Vec<i32>,
    /// Whether `/info/options` responds with 404, as behind some proxies.
    pub hides_options: bool,
}

/// The host numbers of the nodes that no longer exist.
const RETIRED_SEED: usize = 96;
const REPLACED_VOTER: usize = 97;
const REMOVED_REPLICA: usize = 98;

impl Shape {
    /// The default shape, with these addresses.
    pub fn addressed(seeds: Spelling, peers: Spelling, clients: Option<Spelling>) -> Self {
        Self { seeds, peers, clients, ..Self::default() }
    }

    /// This shape, with a change.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn client_spelling(&self) -> Spelling {
        self.clients.unwrap_or(self.peers)
    }
}

/// A gossip entry that belongs to no node. Its key in a view is the number of nodes plus its index.
#[derive(Clone, Debug)]
pub(super) struct Stray {
    pub address: Address,
    pub peer_address: Address,
    pub is_replica: bool,
    /// The node that responds at the address, if the entry is a placeholder with an alias of that node.
    pub alias_of: Option<NodeIx>,
}

impl World {
    /// Like [`World::new`], for servers with these options.
    ///
    /// # Panics
    /// Like [`World::new`], or if a spelling is derived from an address that is not an IPv4 address.
    pub fn shaped(config: WorldConfig, shape: Shape) -> World {
        let mut world = World::unsettled(config, shape);
        world.advertise_addresses();
        for n in 0..world.config.voters {
            world.add_seed(n);
        }
        if world.shape.retired_seed {
            world.add_seed(RETIRED_SEED);
        }

        world.settle();

        world.add_placeholders_to_views();
        if world.shape.replaced_voter {
            world.add_former_member(REPLACED_VOTER);
        }
        if world.shape.removed_replica {
            world.add_former_member(REMOVED_REPLICA);
        }
        world
    }

    /// Gives each node the addresses that it advertises to peers and to clients.
    fn advertise_addresses(&mut self) {
        let clients = self.shape.client_spelling();
        for n in 0..self.nodes.len() {
            let peer_address = self.spelt(n, self.shape.peers);
            self.nodes[n].address = self.spelt(n, clients);
            self.nodes[n].replication.host.clone_from(&peer_address.host);
            self.nodes[n].peer_address = peer_address;

            if clients == Spelling::Public {
                let details = &mut self.facts.instances[n].details;
                details.public_ip = self.nodes[n].address.host.parse().ok();
                details.elastic_ip = true;
            }
        }
    }

    /// Adds host `n` to the gossip seeds. A seed that is not a node's peer address gets an entry of its own.
    fn add_seed(&mut self, n: NodeIx) {
        let address = self.spelt(n, self.shape.seeds);
        // The server compares the strings, also in their letter case.
        let key = if self.nodes.get(n).is_some_and(|node| node.peer_address.host == address.host) {
            n
        } else {
            let alias_of = (n < self.nodes.len()).then_some(n);
            self.add_stray(Stray { peer_address: address.clone(), address, is_replica: false, alias_of })
        };
        self.seeds.push(key);
    }

    /// Adds the seeds that have their own entries to every view.
    fn add_placeholders_to_views(&mut self) {
        // The cluster has had an election. A placeholder is dead if a request to it has ever failed.
        for index in 0..self.strays.len() {
            let alive = self.strays[index].alias_of.is_some() && self.random.gossip.percent(50);
            let placeholder = Entry { state: NodeState::Unknown, alive, ..Entry::seed(self.now) };
            self.add_to_views(self.nodes.len() + index, &placeholder);
        }
    }

    /// Adds a dead entry for host `n`, which no longer exists, to every view.
    fn add_former_member(&mut self, n: NodeIx) {
        let is_replica = n == REMOVED_REPLICA;
        let key = self.add_stray(Stray {
            address: self.spelt(n, self.shape.client_spelling()),
            peer_address: self.spelt(n, self.shape.peers),
            is_replica,
            alias_of: None,
        });

        let state = if is_replica { NodeState::ReadOnlyReplica } else { NodeState::Follower };
        let process = ProcessId(self.random.ids.uuid());
        if let Some(template) = self.own_entry(0) {
            self.add_to_views(key, &Entry { process, state, alive: false, ..template });
        }
    }

    fn add_stray(&mut self, stray: Stray) -> NodeIx {
        self.strays.push(stray);
        self.nodes.len() + self.strays.len() - 1
    }

    fn add_to_views(&mut self, key: NodeIx, entry: &Entry) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.view.insert(key, entry.clone());
        }
    }

    /// The servers' options.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// The address of node `n` in a spelling. A number beyond the nodes gives an address at which nothing responds.
    pub fn spelt(&self, n: NodeIx, spelling: Spelling) -> Address {
        let private = if n < self.nodes.len() { self.config.addresses.get(n) } else { None };
        let Address { host, port } = private.unwrap_or(&self.config.addresses[0]);

        // An address on another network. Loopback addresses stay so, and the others are reserved for benchmarks.
        let on_network = |network: u8| {
            let [a, b, c, d] = host.parse::<Ipv4Addr>().expect("a shape needs IPv4 addresses").octets();
            let d = if private.is_some() { d } else { u8::try_from(n + 1).unwrap_or(u8::MAX) };
            match network {
                0 => Ipv4Addr::new(a, b, c, d),
                _ if a == 127 => Ipv4Addr::new(a, b.wrapping_add(network), c, d),
                _ => Ipv4Addr::new(198, 18, network, d),
            }
            .to_string()
        };

        let host = match spelling {
            Spelling::Private if private.is_some() => host.clone(),
            Spelling::Private => on_network(0),
            Spelling::Name => format!("esdb{}.lab.test", n + 1),
            Spelling::UpperCaseName => format!("ESDB{}.lab.test", n + 1),
            Spelling::AbsoluteName => format!("esdb{}.lab.test.", n + 1),
            Spelling::Public => on_network(1),
            Spelling::Translated => on_network(2),
            Spelling::Unreachable => on_network(3),
        };
        Address::new(host, *port)
    }

    /// Resolves an IP address, or the name of a node.
    pub fn resolve(&self, host: &str) -> Option<IpAddr> {
        if let Ok(ip) = host.parse() {
            return Some(ip);
        }

        let n = (0..self.nodes.len()).find(|n| self.spelt(*n, Spelling::Name).has_host(host))?;
        self.config.addresses[n].host.parse().ok()
    }

    /// The addresses at which a node accepts connections. None of them is one of the names in [`Spelling`].
    pub fn listens_at(&self, n: NodeIx) -> Vec<Address> {
        let is_forwarded = matches!(self.shape.clients, Some(Spelling::Public | Spelling::Translated));
        let private = self.config.addresses[n].clone();
        if is_forwarded { vec![private, self.nodes[n].address.clone()] } else { vec![private] }
    }

    /// The node that accepts connections at an address.
    pub(crate) fn node_at(&self, address: &Address) -> Option<NodeIx> {
        let is_reachable = self.shape.clients != Some(Spelling::Unreachable);
        if is_reachable && let Some(n) = self.nodes.iter().position(|node| node.address == *address) {
            return Some(n);
        }

        let ip = self.resolve(&address.host)?;
        let resolved = Address::new(ip.to_string(), address.port);
        (0..self.nodes.len()).find(|n| self.listens_at(*n).contains(&resolved))
    }

    /// The node that a request to a view's entry reaches.
    pub(super) fn node_behind(&self, key: NodeIx) -> Option<NodeIx> {
        match self.stray(key) {
            Some(stray) => stray.alias_of,
            None => Some(key),
        }
    }

    pub(super) fn stray(&self, key: NodeIx) -> Option<&Stray> {
        let index = key.checked_sub(self.nodes.len())?;
        self.strays.get(index)
    }

    /// Makes EC2 report no private address for a node's instance, so that only a name can identify it.
    pub fn hide_private_ip(&mut self, n: NodeIx) {
        self.nodes[n].machine.ip = None;
    }

    /// The configured `NodePriority` of a node.
    pub fn configured_priority(&self, n: NodeIx) -> i32 {
        self.shape.priorities.get(n).copied().unwrap_or(0)
    }

    /// Ends a node's process as if it had never run, so that only a placeholder shows it. The process is not restarted.
    pub fn never_joined(&mut self, n: NodeIx) {
        self.end_process(n);
        let placeholder = Entry { state: NodeState::Unknown, alive: false, ..Entry::seed(self.now) };
        let is_seed = self.seeds.contains(&n);
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.view.remove(&n);
            if is_seed {
                process.view.insert(n, placeholder.clone());
            }
        }
    }
}

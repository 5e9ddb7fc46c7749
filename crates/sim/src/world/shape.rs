//! How a cluster's servers are configured and addressed: gossip seeds, advertised addresses, DNS, and the gossip
//! entries that belong to no node.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::node::Entry;
use super::state::World;
use crate::model::{NodeIx, WorldConfig};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::{Address, ProcessId};

/// The ways to write a node's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
#[non_exhaustive]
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
    #[doc(hidden)]
    pub fn shaped(config: WorldConfig, shape: Shape) -> World {
        let mut world = World::unsettled(config, shape);
        let (shape, count) = (world.shape.clone(), world.nodes.len());
        let clients = shape.clients.unwrap_or(shape.peers);
        for n in 0..count {
            let peer_address = world.spelt(n, shape.peers);
            world.nodes[n].address = world.spelt(n, clients);
            world.nodes[n].replication.host.clone_from(&peer_address.host);
            world.nodes[n].peer_address = peer_address;
            if clients == Spelling::Public {
                let details = &mut world.facts.instances[n].details;
                (details.public_ip, details.elastic_ip) = (world.nodes[n].address.host.parse().ok(), true);
            }
        }
        for n in (0..world.config.voters).chain(shape.retired_seed.then_some(RETIRED_SEED)) {
            let address = world.spelt(n, shape.seeds);
            // The server compares the strings, also in their letter case.
            let key = if world.nodes.get(n).is_some_and(|node| node.peer_address.host == address.host) {
                n
            } else {
                let alias_of = (n < count).then_some(n);
                world.add_stray(Stray { peer_address: address.clone(), address, is_replica: false, alias_of })
            };
            world.seeds.push(key);
        }
        world.settle();
        // The cluster has had an election. A placeholder is dead if a request to it has ever failed.
        for key in count..count + world.strays.len() {
            let alive = world.strays[key - count].alias_of.is_some() && world.random.gossip.percent(50);
            world.add_to_views(key, &Entry { state: NodeState::Unknown, alive, ..Entry::seed(world.now) });
        }
        let former = [(shape.replaced_voter, REPLACED_VOTER), (shape.removed_replica, REMOVED_REPLICA)];
        for n in former.into_iter().filter_map(|(was_there, n)| was_there.then_some(n)) {
            let (address, peer_address) = (world.spelt(n, clients), world.spelt(n, shape.peers));
            let is_replica = n == REMOVED_REPLICA;
            let key = world.add_stray(Stray { address, peer_address, is_replica, alias_of: None });
            let state = if is_replica { NodeState::ReadOnlyReplica } else { NodeState::Follower };
            let (process, own) = (ProcessId(world.random.ids.uuid()), world.own_entry(0));
            own.into_iter().for_each(|own| world.add_to_views(key, &Entry { process, state, alive: false, ..own }));
        }
        world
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
    #[doc(hidden)]
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// The address of node `n` in a spelling. A number beyond the nodes gives an address at which nothing responds.
    #[doc(hidden)]
    pub fn spelt(&self, n: NodeIx, spelling: Spelling) -> Address {
        let private = self.config.addresses.get(n).filter(|_| n < self.nodes.len());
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
    #[doc(hidden)]
    pub fn resolve(&self, host: &str) -> Option<IpAddr> {
        let named = || (0..self.nodes.len()).find(|n| self.spelt(*n, Spelling::Name).has_host(host));
        host.parse().ok().or_else(|| self.config.addresses[named()?].host.parse().ok())
    }

    /// The addresses at which a node accepts connections. None of them is one of the names in [`Spelling`].
    #[doc(hidden)]
    pub fn listens_at(&self, n: NodeIx) -> Vec<Address> {
        let is_forwarded = matches!(self.shape.clients, Some(Spelling::Public | Spelling::Translated));
        let forwarded = is_forwarded.then(|| self.nodes[n].address.clone());
        [self.config.addresses[n].clone()].into_iter().chain(forwarded).collect()
    }

    /// The node that accepts connections at an address.
    pub(crate) fn node_at(&self, address: &Address) -> Option<NodeIx> {
        let is_reachable = self.shape.clients != Some(Spelling::Unreachable);
        let advertising = self.nodes.iter().position(|node| is_reachable && node.address == *address);
        advertising.or_else(|| {
            let address = Address::new(self.resolve(&address.host)?.to_string(), address.port);
            (0..self.nodes.len()).find(|n| self.listens_at(*n).contains(&address))
        })
    }

    /// The node that a request to a view's entry reaches.
    pub(super) fn node_behind(&self, key: NodeIx) -> Option<NodeIx> {
        self.stray(key).map_or(Some(key), |stray| stray.alias_of)
    }

    pub(super) fn stray(&self, key: NodeIx) -> Option<&Stray> {
        self.strays.get(key.checked_sub(self.nodes.len())?)
    }

    /// Makes EC2 report no private address for a node's instance, so that only a name can identify it.
    #[doc(hidden)]
    pub fn hide_private_ip(&mut self, n: NodeIx) {
        self.nodes[n].machine.ip = None;
    }

    /// The configured `NodePriority` of a node.
    #[doc(hidden)]
    pub fn configured_priority(&self, n: NodeIx) -> i32 {
        self.shape.priorities.get(n).copied().unwrap_or(0)
    }

    /// Ends a node's process as if it had never run, so that only a placeholder shows it. The process is not restarted.
    #[doc(hidden)]
    pub fn never_joined(&mut self, n: NodeIx) {
        self.end_process(n);
        let placeholder = Entry { state: NodeState::Unknown, alive: false, ..Entry::seed(self.now) };
        let is_seed = self.seeds.contains(&n);
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.view.remove(&n);
            process.view.extend(is_seed.then(|| (n, placeholder.clone())));
        }
    }
}

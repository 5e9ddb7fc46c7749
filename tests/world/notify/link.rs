//! One worker's connections to the event store, the nodes and EC2, which a test can break.

use tokio::time::sleep;

use super::*;

/// How long the event store's adapter waits for a response.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The event store denies the appends to streams with this prefix, and possibly the reads.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Denial {
    pub prefix: &'static str,
    pub includes_reads: bool,
}

impl Denial {
    pub const EVERYTHING: Self = Self { prefix: "", includes_reads: true };
    pub const APPENDS: Self = Self { prefix: "", includes_reads: false };
    pub const UPDATES: Self = Self { prefix: "clusterUpdate-", includes_reads: true };
    pub const UPDATE_APPENDS: Self = Self { includes_reads: false, ..Self::UPDATES };
    pub const HEARTBEATS: Self = Self { prefix: esdb_rollout::domain::ids::WORKER_PREFIX, includes_reads: false };
    pub const ALL: [Self; 5] = [Self::EVERYTHING, Self::APPENDS, Self::UPDATES, Self::UPDATE_APPENDS, Self::HEARTBEATS];
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkFaults {
    pub store_hangs: bool,
    pub nodes_hang: bool,
    pub ec2_hangs: bool,
    pub denial: Option<Denial>,
}

impl LinkFaults {
    pub const NO_ROUTE: Self = Self { store_hangs: true, nodes_hang: true, ec2_hangs: true, denial: None };
}

/// The current faults of one worker's connections.
#[derive(Clone, Default)]
pub struct Link(watch::Sender<LinkFaults>);

impl Link {
    /// The same world, reached through this link.
    pub fn to(&self, rig: &Rig) -> Rig {
        tapped(&tapped(rig, Arc::new(Errors(self.clone()))), Arc::new(Delays(self.clone())))
    }

    pub fn faults(&self) -> LinkFaults {
        *self.0.borrow()
    }

    pub fn set(&self, faults: LinkFaults) {
        self.0.send_replace(faults);
    }

    pub fn deny(&self, denial: Denial) {
        self.set(LinkFaults { denial: Some(denial), ..LinkFaults::default() });
    }

    pub fn repair(&self) {
        self.set(LinkFaults::default());
    }

    async fn wait_while(&self, hangs: fn(&LinkFaults) -> bool) {
        self.0.subscribe().wait_for(|faults| !hangs(faults)).await.unwrap();
    }
}

/// A tap fails a call before it can delay it, so a timeout takes two taps.
struct Delays(Link);

#[async_trait]
impl Tap for Delays {
    async fn before(&self, kind: Kind, _: &str) -> usize {
        let faults = self.0.faults();
        match kind {
            Kind::Append | Kind::Read if faults.store_hangs => sleep(STORE_TIMEOUT).await,
            Kind::Node | Kind::NodeChange if faults.nodes_hang => self.0.wait_while(|faults| faults.nodes_hang).await,
            Kind::Ec2 | Kind::Ec2Change if faults.ec2_hangs => self.0.wait_while(|faults| faults.ec2_hangs).await,
            _ => {}
        }
        0
    }
}

/// Fails the calls to the event store that time out or are denied.
struct Errors(Link);

#[async_trait]
impl Tap for Errors {
    fn is_away(&self, _: &str) -> bool {
        self.0.faults().store_hangs
    }

    fn denies(&self, kind: Kind, stream: &str) -> bool {
        let Some(denial) = self.0.faults().denial else { return false };
        stream.starts_with(denial.prefix) && (kind == Kind::Append || denial.includes_reads)
    }
}

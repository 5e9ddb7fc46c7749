//! Looks at nodes and instances all the time, each in a task of its own: a node that does not answer must not slow the others down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ClusterHandle;
use super::perform::told;
use crate::domain::cluster::{MemberEntry, NodeState, ReplicaSubscription, View};
use crate::domain::disk::Disk;
use crate::domain::ids::{Address, InstanceId, NodeName, ProcessId};
use crate::domain::instance::Instance;
use crate::domain::time::Moment;
use crate::domain::watch::Answer;
use crate::ports::{CallClass, Clock, ClusterAdmin, Fleet, NodeError};
use crate::update::limits::{EC2_CALL_TIMEOUT, NODE_CALL_TIMEOUT, spread};

/// How often to look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cadence {
    /// At each node.
    pub nodes: Duration,
    /// At the instances.
    pub instances: Duration,
    /// Whether to ask the leader what it sent to whom.
    pub replication: bool,
}

impl Cadence {
    /// A node is in hand: its entry lives for two seconds or less, and its first entry perhaps for 20 ms.
    pub const BUSY: Cadence =
        Cadence { nodes: Duration::from_millis(250), instances: Duration::from_secs(10), replication: false };
    /// A node is about to be taken, stopped, or let go, or its instance changes its state: what EC2 says must be fresh, and of tags said twice. It is
    /// asked once a second, one call for all (its bucket refills by 20 a second).
    pub const TAKING: Cadence =
        Cadence { nodes: Duration::from_millis(250), instances: Duration::from_secs(1), replication: false };
    /// A node comes back: its first entries tell whether its data came with it.
    pub const RETURNING: Cadence =
        Cadence { nodes: Duration::from_millis(100), instances: Duration::from_secs(5), replication: true };
    /// Nothing is in hand: often enough to miss no refresh of two seconds.
    pub const IDLE: Cadence =
        Cadence { nodes: Duration::from_millis(500), instances: Duration::from_secs(15), replication: false };
}

/// Something that was seen.
#[derive(Clone, Debug)]
pub(super) enum Sight {
    /// A node's answer.
    Node(NodeName, Moment, Answer),
    /// A poll of a node failed in the TLS handshake.
    TlsError(NodeName, Moment, String),
    /// The instances; perhaps the one in hand alone. `Err` with the reason.
    Instances(Moment, Result<Vec<Instance>, String>),
    /// The leader's word on its replicas.
    Replication(Moment, Vec<ReplicaSubscription>),
    /// The leader's word on the projections, which it alone runs.
    Projections(ProcessId, BTreeMap<String, String>),
    /// For how long a node's process had run at that moment.
    Age(NodeName, ProcessId, Moment, Duration),
    /// The disk on which a node's process has its database.
    Disk(NodeName, ProcessId, Disk),
}

/// Rest before the leader is asked for its projections again: one that does not come up after a change of leader stands still for good.
const PROJECTIONS_EVERY: Duration = Duration::from_secs(15);

/// The longest rest before a node that gives no answer is asked again of its process and its disk. The first is a second: the next stop may be near.
const START_EVERY: Duration = Duration::from_secs(15);

/// Who leads, and where it listens.
pub(super) type Leader = (ProcessId, Address);

/// The eyes of one driver. Dropping it closes them.
pub(super) struct Observer {
    _tasks: JoinSet<()>,
    /// What was seen.
    pub sights: mpsc::Receiver<Sight>,
    cadence: watch::Sender<Cadence>,
    in_hand: watch::Sender<Option<InstanceId>>,
    leader: watch::Sender<Option<Leader>>,
    look_now: Arc<Notify>,
}

impl Observer {
    /// Opens its eyes.
    pub fn new(
        nodes: BTreeMap<NodeName, Address>,
        instances: Vec<InstanceId>,
        handle: &ClusterHandle,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        let (out, sights) = mpsc::channel(1024);
        let (cadence, rx) = watch::channel(Cadence::IDLE);
        let (in_hand, instance) = watch::channel(None);
        let (leader, leads) = watch::channel(None);
        let look_now = Arc::new(Notify::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(watch_projections(leads, handle.admin.clone(), out.clone()));
        for (node, address) in nodes {
            let eye = Eye { node, address, admin: handle.admin.clone(), out: out.clone() };
            tasks.spawn(eye.watch(clock.clone(), rx.clone()));
        }
        let ids = Ids { all: instances.into_iter().filter(InstanceId::is_known).collect(), in_hand: instance };
        tasks.spawn(watch_instances(ids, handle.fleet.clone(), clock.clone(), rx, out, look_now.clone()));
        Self { _tasks: tasks, sights, cadence, in_hand, leader, look_now }
    }

    /// Says who leads, as far as that is known.
    pub fn set_leader(&self, leader: Option<Leader>) {
        if leader.is_some() {
            tell(&self.leader, leader);
        }
    }

    /// Sets how often to look.
    pub fn set_cadence(&self, cadence: Cadence) {
        tell(&self.cadence, cadence);
    }

    /// Says whose instance must be seen, whatever becomes of the others.
    pub fn set_in_hand(&self, instance: Option<&InstanceId>) {
        tell(&self.in_hand, instance.cloned());
    }

    /// Describes the instances at once.
    pub fn look_at_instances_now(&self) {
        self.look_now.notify_one();
    }
}

/// What is known already wakes nobody.
fn tell<T: PartialEq>(whom: &watch::Sender<T>, what: T) {
    whom.send_if_modified(|known| {
        let is_new = *known != what;
        *known = what;
        is_new
    });
}

/// Rests, but for news.
async fn pause<T>(duration: Duration, news: &mut watch::Receiver<T>) {
    tokio::select! {
        () = tokio::time::sleep(duration) => {}
        changed = news.changed() => {
            if changed.is_err() {
                // The observer is gone, and this task is about to be.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// An answer, unless it took longer than it may: then this process did not run meanwhile, and what it says is of before.
fn in_time<T>(answer: T, took: Duration, within: Duration) -> Result<T, String> {
    if took <= within { Ok(answer) } else { Err(format!("its answer is {} s old", took.as_secs())) }
}

/// Looks at one node, and tells what it sees. That fails only when nobody looks any more.
#[derive(Clone)]
struct Eye {
    node: NodeName,
    address: Address,
    admin: Arc<dyn ClusterAdmin>,
    out: mpsc::Sender<Sight>,
}

impl Eye {
    async fn watch(self, clock: Arc<dyn Clock>, mut cadence: watch::Receiver<Cadence>) {
        // Asks each process what it tells but once, while this goes on looking. It ends with this task.
        let mut asked: Option<(ProcessId, JoinSet<()>)> = None;
        loop {
            let now = *cadence.borrow_and_update();
            let began = clock.now();
            let polled = timeout(NODE_CALL_TIMEOUT, self.admin.gossip(&self.address)).await;
            let tls_failed = matches!(polled, Ok(Err(NodeError::Tls { .. })));
            let answer = match polled {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no answer within {} s", NODE_CALL_TIMEOUT.as_secs())),
            };
            // What a view says was true no later than now: whatever is asked after it may take seconds, of a node that froze meanwhile.
            let at = clock.now();
            let answer = answer.and_then(|view| in_time(view, at.since(began), NODE_CALL_TIMEOUT));
            let own = answer.as_ref().ok().and_then(View::own).cloned();
            let state = own.as_ref().map(|own| own.state);
            let seen = match &answer {
                Ok(view) => Sight::Node(self.node.clone(), at, Answer::View { view: view.clone(), live: None }),
                Err(why) if tls_failed => Sight::TlsError(self.node.clone(), at, why.clone()),
                Err(why) => Sight::Node(self.node.clone(), at, Answer::Silent { why: why.clone() }),
            };
            _ = self.out.send(seen).await;
            if let Some(own) = own.filter(|own| asked.as_ref().is_none_or(|(process, _)| *process != own.process)) {
                // Of the processes after the first it is seen when they begin.
                let (process, is_first) = (own.process, asked.is_none());
                let mut asks = JoinSet::new();
                asks.spawn(self.clone().ask_process(at, own, is_first));
                asked = Some((process, asks));
            }
            let serves = matches!(state, Some(NodeState::Follower | NodeState::ReadOnlyReplica | NodeState::Leader));
            if serves
                && let Ok(view) = answer
                && let Ok(live) = self.admin.live(&self.address).await
            {
                // The same view once more, still as old as it is.
                let alive = Answer::View { view, live: Some(live) };
                _ = self.out.send(Sight::Node(self.node.clone(), at, alive)).await;
            }
            if now.replication && state == Some(NodeState::Leader) {
                // Bytes sent only grow. Told of a moment too early they are too many, and a refill looks larger than it is, never smaller.
                let asked = clock.now();
                if let Ok(subscriptions) = self.admin.replication(&self.address).await {
                    _ = self.out.send(Sight::Replication(asked, subscriptions)).await;
                }
            }
            let rest = now.nodes.saturating_sub(clock.now().since(began)).max(Duration::from_millis(20));
            pause(rest, &mut cadence).await;
        }
    }

    /// Asks a process, until it says so, for how long it had run when it was heard, and on which disk its database lies. One that starts without its
    /// data knows no user yet, and denies the answer.
    async fn ask_process(self, at: Moment, heard: MemberEntry, mut asks_age: bool) {
        let (mut asks_disk, mut rest) = (true, Duration::from_secs(1));
        loop {
            if asks_age && let Some(began) = told(&self.address, self.admin.process_start(&self.address)).await {
                asks_age = false;
                // Both moments are the node's own word: no two clocks are compared, and a proxy in between writes a `Date` of its own.
                let now = heard.time_stamp.parse::<jiff::Timestamp>().ok();
                let ran_for = began.zip(now).and_then(|(began, now)| now.duration_since(began).try_into().ok());
                if let Some(ran_for) = ran_for {
                    _ = self.out.send(Sight::Age(self.node.clone(), heard.process, at, ran_for)).await;
                }
            }
            if asks_disk && let Some(Some(disk)) = told(&self.address, self.admin.disk(&self.address)).await {
                asks_disk = false;
                _ = self.out.send(Sight::Disk(self.node.clone(), heard.process, disk)).await;
            }
            if !(asks_age || asks_disk) {
                return;
            }
            tokio::time::sleep(rest).await;
            rest = (2 * rest).min(START_EVERY);
        }
    }
}

/// Asks whoever leads for its projections. A task of its own: where their subsystem hangs, the leader answers all else.
async fn watch_projections(
    mut leads: watch::Receiver<Option<Leader>>,
    admin: Arc<dyn ClusterAdmin>,
    out: mpsc::Sender<Sight>,
) {
    loop {
        let leader = leads.borrow_and_update().clone();
        if let Some((process, address)) = leader
            && let Some(status) = told(&address, admin.projections(&address)).await
        {
            _ = out.send(Sight::Projections(process, status)).await;
        }
        pause(PROJECTIONS_EVERY, &mut leads).await;
    }
}

/// The instances to look at.
struct Ids {
    all: Vec<InstanceId>,
    in_hand: watch::Receiver<Option<InstanceId>>,
}

/// What EC2 says of these instances, or why it says nothing.
async fn described(
    ids: &[InstanceId],
    fleet: &dyn Fleet,
    clock: &dyn Clock,
) -> Result<Vec<Instance>, (CallClass, String)> {
    let began = clock.now();
    let found = match timeout(EC2_CALL_TIMEOUT, fleet.describe(ids)).await {
        Ok(found) => found.map_err(|error| (error.class, error.to_string()))?,
        Err(_) => {
            let why = format!("EC2 did not answer within {} s", EC2_CALL_TIMEOUT.as_secs());
            return Err((CallClass::Unknown, why));
        }
    };
    in_time(found, clock.now().since(began), EC2_CALL_TIMEOUT).map_err(|why| (CallClass::Wait, why))
}

async fn watch_instances(
    ids: Ids,
    fleet: Arc<dyn Fleet>,
    clock: Arc<dyn Clock>,
    mut cadence: watch::Receiver<Cadence>,
    out: mpsc::Sender<Sight>,
    look_now: Arc<Notify>,
) {
    let mut failures: u32 = 0;
    loop {
        let now = *cadence.borrow_and_update();
        let mut found = described(&ids.all, &*fleet, &*clock).await;
        let in_hand = ids.in_hand.borrow().clone();
        // A fault of EC2's own may be one of a single zone: one that is impaired may keep it from describing any beside its own.
        if let (Err((CallClass::Unknown, _)), Some(in_hand)) = (&found, in_hand)
            && let Ok(alone) = described(&[in_hand], &*fleet, &*clock).await
            && !alone.is_empty()
        {
            found = Ok(alone);
        }
        let slow_down = matches!(
            found,
            Err((CallClass::Retry | CallClass::Unknown | CallClass::Denied | CallClass::Unauthenticated, _))
        );
        failures = if slow_down { (failures + 1).min(5) } else { 0 };
        _ = out.send(Sight::Instances(clock.now(), found.map_err(|(_, why)| why))).await;
        // EC2's bucket is one for the whole account: whoever was throttled at one moment must not come back at one moment.
        let rest = match ids.all.first() {
            Some(id) if failures > 0 => spread(now.instances * (1 + failures), id, failures),
            Some(_) | None => now.instances,
        };
        tokio::select! {
            () = pause(rest, &mut cadence) => {}
            () = look_now.notified() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use async_trait::async_trait;
    use uuid::Uuid;

    use super::*;
    use crate::domain::cluster::{MemberEntry, View};
    use crate::domain::ids::ProcessId;
    use crate::domain::watch::{ANSWER_MAX_AGE, ClusterWatch};
    use crate::ports::SystemClock;

    /// A leader that answers `/gossip` once, after 200 ms, and freezes.
    #[derive(Default)]
    struct Freezes(std::sync::atomic::AtomicBool);

    const CALL: Duration = Duration::from_secs(3);

    impl Freezes {
        async fn silent<T>(&self, node: &Address) -> Result<T, NodeError> {
            tokio::time::sleep(CALL).await;
            Err(NodeError::TimedOut { node: node.clone(), after_ms: 3000 })
        }
    }

    #[async_trait]
    impl ClusterAdmin for Freezes {
        async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
            if self.0.swap(true, std::sync::atomic::Ordering::Relaxed) {
                return self.silent(node).await;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
            let own = MemberEntry {
                process: ProcessId(Uuid::from_u128(1)),
                time_stamp: "1".into(),
                state: NodeState::Leader,
                is_alive: true,
                address: node.clone(),
                replication: node.clone(),
                last_commit: 1,
                writer: 1,
                chaser: 1,
                epoch_position: 0,
                epoch: 1,
                epoch_id: Uuid::nil(),
                priority: 0,
                is_read_only_replica: false,
                version: None,
            };
            Ok(View { server: node.clone(), members: vec![own] })
        }
        async fn live(&self, node: &Address) -> Result<bool, NodeError> {
            self.silent(node).await
        }
        async fn cluster_size(&self, node: &Address) -> Result<Option<u32>, NodeError> {
            self.silent(node).await
        }
        async fn replication(&self, _: &Address) -> Result<Vec<ReplicaSubscription>, NodeError> {
            tokio::time::sleep(CALL - Duration::from_millis(1)).await;
            Ok(vec![])
        }
        async fn scavenge(&self, node: &Address) -> Result<Option<String>, NodeError> {
            self.silent(node).await
        }
        async fn set_priority(&self, node: &Address, _: i32) -> Result<(), NodeError> {
            self.silent(node).await
        }
        async fn resign(&self, node: &Address) -> Result<(), NodeError> {
            self.silent(node).await
        }
        async fn resolve(&self, _: &str) -> Result<Vec<IpAddr>, NodeError> {
            Ok(vec![])
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_view_is_as_old_as_the_answer_that_brought_it_whatever_is_asked_after_it() {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::start_at(jiff::Timestamp::UNIX_EPOCH));
        let node = NodeName::from("a");
        let (tx, mut sights) = mpsc::channel(16);
        let (_cadence, cadence) = watch::channel(Cadence::RETURNING);
        let (address, admin) = (Address::new("10.0.0.1", 2113), Arc::new(Freezes::default()));
        let eye = Eye { node: node.clone(), address, admin, out: tx };
        let _looks = tokio::spawn(eye.watch(clock.clone(), cadence));
        let answered = Moment(Duration::from_millis(200));

        let Some(Sight::Node(_, at, answer)) = sights.recv().await else { panic!("its view comes first") };
        assert_eq!((at, clock.now()), (answered, answered), "at once, and of that moment");
        let mut watch = ClusterWatch::new([node.clone()]);
        watch.absorb(&node, at, answer);
        let track = watch.node(&node).unwrap();
        let limit = answered.after(ANSWER_MAX_AGE);
        assert!(track.own(limit).is_some() && track.own(limit.after(Duration::from_millis(1))).is_none());

        let Some(Sight::Replication(at, _)) = sights.recv().await else { panic!("then what it sent to whom") };
        assert_eq!(at, answered.after(CALL), "of the moment at which that was asked");
        let Some(Sight::Node(_, _, Answer::Silent { .. })) = sights.recv().await else { panic!("then nothing") };
    }
}

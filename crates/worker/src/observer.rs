//! Polls nodes and instances continuously. Each node has its own task, so that an unresponsive node cannot delay the
//! others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ClusterHandle;
use super::perform::query_node;
use crate::backoff;
use crate::domain::cluster::{MemberEntry, NodeState, ReplicaSubscription, View};
use crate::domain::disk::Disk;
use crate::domain::excerpt::excerpt;
use crate::domain::ids::{Address, InstanceId, NodeName, ProcessId};
use crate::domain::instance::Instance;
use crate::domain::time::Moment;
use crate::domain::watch::Answer;
use crate::event::WorkloadKind;
use crate::lifecycle::limits::{EC2_CALL_TIMEOUT, NODE_CALL_TIMEOUT};
use crate::peer_calls::watch_peer_calls;
use crate::ports::{CallClass, Clock, ClusterAdmin, Fleet, NodeError};
use crate::update::{MetricsRead, PeerCallsPoll, WorkloadError, WorkloadList, WorkloadRead};

/// Polling intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cadence {
    /// The interval for each node's gossip.
    pub nodes: Duration,
    /// The interval for describing the instances.
    pub instances: Duration,
    /// Whether to poll the leader's replication statistics too.
    pub replication: bool,
}

impl Cadence {
    /// The intervals during a node update. Gossip is polled often because a node replaces its entry at least every two
    /// seconds, and may replace its first entry after only 20 ms.
    pub const BUSY: Cadence =
        Cadence { nodes: Duration::from_millis(250), instances: Duration::from_secs(10), replication: false };
    /// The intervals when a node is about to be selected, stopped or untagged, or when its instance is changing state.
    /// EC2 data must be fresh, and tags must be observed twice. One call per second covers all instances (EC2's rate
    /// limit is 20 per second).
    pub const TAKING: Cadence =
        Cadence { nodes: Duration::from_millis(250), instances: Duration::from_secs(1), replication: false };
    /// The intervals while a node is rejoining. The node's first gossip entries show whether it still has its data.
    pub const RETURNING: Cadence =
        Cadence { nodes: Duration::from_millis(100), instances: Duration::from_secs(5), replication: true };
    /// The intervals when no node update is in progress. They are still short enough to see every two-second gossip
    /// refresh.
    pub const IDLE: Cadence =
        Cadence { nodes: Duration::from_millis(500), instances: Duration::from_secs(15), replication: false };
}

/// The result of one poll.
#[derive(Clone, Debug)]
pub(super) enum PollResult {
    /// A node's gossip, or its failure to respond.
    Node { node: NodeName, sent: Moment, at: Moment, answer: Answer },
    /// A poll of a node failed in the TLS handshake.
    TlsError(NodeName, Moment, String),
    /// The instances (possibly only the current node's), or the reason why EC2 did not describe them.
    Instances { sent: Moment, at: Moment, found: Result<Vec<Instance>, (CallClass, String)> },
    /// The leader's replication statistics.
    Replication(Moment, Vec<ReplicaSubscription>),
    /// The status of the projections, which run only on the leader.
    Projections(ProcessId, BTreeMap<String, String>),
    /// The leader's active projections or subscription groups.
    Workloads(WorkloadKind, WorkloadRead<Result<WorkloadList, WorkloadError>>),
    /// The uptime of a node's process at the given moment.
    Age(NodeName, ProcessId, Moment, Duration),
    /// The disk that holds the database of a node's process.
    Disk(NodeName, ProcessId, Disk),
    /// What a node's metrics show about its peers' calls, and when they were requested.
    PeerCalls(NodeName, Moment, MetricsRead),
}

impl PollResult {
    /// When a node or EC2 was observed, if the result shows whether a node is running.
    pub fn observed_at(&self) -> Option<Moment> {
        match self {
            Self::Node { at, .. } | Self::TlsError(_, at, _) | Self::Instances { at, .. } => Some(*at),
            Self::Replication(..)
            | Self::Projections(..)
            | Self::Workloads(..)
            | Self::Age(..)
            | Self::Disk(..)
            | Self::PeerCalls(..) => None,
        }
    }
}

/// The intervals for polling the leader's workloads: normally, and around a leader change.
const WORKLOADS_INTERVAL: Duration = Duration::from_secs(15);
const FRESH_WORKLOADS_INTERVAL: Duration = Duration::from_secs(2);

/// The leader whose workloads are polled. Any change causes a poll at once.
#[derive(Clone, Debug, PartialEq)]
struct Leader {
    process: ProcessId,
    address: Address,
    epoch: i32,
    interval: Duration,
}

/// The polling tasks of one driver. Dropping the observer stops them.
pub(super) struct Observer {
    _tasks: JoinSet<()>,
    /// The poll results, in order of arrival.
    pub results: mpsc::Receiver<PollResult>,
    cadence: watch::Sender<Cadence>,
    current_instance: watch::Sender<Option<InstanceId>>,
    leader: watch::Sender<Option<Leader>>,
    peer_calls: watch::Sender<Option<PeerCallsPoll>>,
    poll_now: Arc<Notify>,
}

impl Observer {
    /// Starts the polling tasks.
    pub fn new(
        nodes: BTreeMap<NodeName, Address>,
        instances: Vec<InstanceId>,
        handle: &ClusterHandle,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        let (out, results) = mpsc::channel(1024);
        let (cadence, current_cadence) = watch::channel(Cadence::IDLE);
        let (current_instance, instance) = watch::channel(None);
        let (leader, current_leader) = watch::channel(None);
        let (peer_calls, wanted_peer_calls) = watch::channel(None);
        let poll_now = Arc::new(Notify::new());

        let mut tasks = JoinSet::new();
        for kind in WorkloadKind::ALL {
            tasks.spawn(watch_workloads(
                kind,
                current_leader.clone(),
                handle.admin.clone(),
                clock.clone(),
                out.clone(),
            ));
        }
        for (node, address) in nodes {
            let poller = NodePoller { node, address, admin: handle.admin.clone(), out: out.clone() };
            tasks.spawn(poller.watch(clock.clone(), current_cadence.clone()));
        }
        tasks.spawn(watch_peer_calls(wanted_peer_calls, handle.admin.clone(), clock.clone(), out.clone()));
        let ids = Ids { all: instances.into_iter().filter(InstanceId::is_known).collect(), current_instance: instance };
        tasks.spawn(watch_instances(ids, handle.fleet.clone(), clock.clone(), current_cadence, out, poll_now.clone()));

        Self { _tasks: tasks, results, cadence, current_instance, leader, peer_calls, poll_now }
    }

    /// Sets the leader whose workloads are polled, by its own gossip entry.
    pub fn set_leader(&self, own: &MemberEntry, needs_fresh_workloads: bool) {
        let interval = if needs_fresh_workloads { FRESH_WORKLOADS_INTERVAL } else { WORKLOADS_INTERVAL };
        let leader = Leader { process: own.process, address: own.address.clone(), epoch: own.epoch, interval };
        publish(&self.leader, Some(leader));
    }

    /// Sets the nodes whose metrics are polled.
    pub fn set_peer_calls(&self, poll: Option<&PeerCallsPoll>) {
        publish(&self.peer_calls, poll.cloned());
    }

    /// Sets the polling intervals.
    pub fn set_cadence(&self, cadence: Cadence) {
        publish(&self.cadence, cadence);
    }

    /// Sets the instance to describe alone if the call that describes all instances fails.
    pub fn set_current_instance(&self, instance: Option<&InstanceId>) {
        publish(&self.current_instance, instance.cloned());
    }

    /// Describes the instances immediately.
    pub fn poll_instances_now(&self) {
        self.poll_now.notify_one();
    }
}

/// Publishes a value, waking the receivers only if it changed.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| {
        let is_new = *known != value;
        *known = value;
        is_new
    });
}

/// Sleeps for `duration`, or until the watched value changes.
pub(super) async fn pause<T>(duration: Duration, watched: &mut watch::Receiver<T>) {
    tokio::select! {
        () = tokio::time::sleep(duration) => {}
        changed = watched.changed() => {
            if changed.is_err() {
                // The observer was dropped, so this task is about to be aborted.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Rejects a response that took longer than its timeout. This only happens if the process was suspended during the
/// call, so the response is stale.
fn in_time<T>(answer: T, took: Duration, within: Duration) -> Result<T, String> {
    if took <= within { Ok(answer) } else { Err(format!("the response is {} s old", took.as_secs())) }
}

/// Polls one node. Send errors are ignored because they occur only after the observer is dropped.
#[derive(Clone)]
struct NodePoller {
    node: NodeName,
    address: Address,
    admin: Arc<dyn ClusterAdmin>,
    out: mpsc::Sender<PollResult>,
}

/// The subtask that queries one process for its uptime and disk. Dropping it stops the subtask.
struct ProcessQuery {
    process: ProcessId,
    _task: JoinSet<()>,
}

impl NodePoller {
    async fn watch(self, clock: Arc<dyn Clock>, mut cadence: watch::Receiver<Cadence>) {
        // A subtask queries each process's uptime and disk once, while polling continues. It ends with this task.
        let mut process_query: Option<ProcessQuery> = None;
        loop {
            let intervals = *cadence.borrow_and_update();
            let started = clock.now();
            let polled = timeout(NODE_CALL_TIMEOUT, self.admin.gossip(&self.address)).await;
            let tls_failed = matches!(polled, Ok(Err(NodeError::Tls { .. })));
            let answer = match polled {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no response within {} s", NODE_CALL_TIMEOUT.as_secs())),
            };
            // Timestamp the view now, because the calls below can take seconds if the node hangs.
            let at = clock.now();
            let answer = answer.and_then(|view| in_time(view, at.since(started), NODE_CALL_TIMEOUT));
            let own_entry = answer.as_ref().ok().and_then(View::own).cloned();
            let state = own_entry.as_ref().map(|entry| entry.state);

            let node_result = |answer| PollResult::Node { node: self.node.clone(), sent: started, at, answer };
            let result = match &answer {
                Ok(view) => node_result(Answer::View { view: view.clone(), live: None }),
                Err(why) if tls_failed => PollResult::TlsError(self.node.clone(), at, why.clone()),
                Err(why) => node_result(Answer::Silent { why: why.clone() }),
            };
            _ = self.out.send(result).await;

            let queried_process = process_query.as_ref().map(|query| query.process);
            if let Some(entry) = own_entry
                && queried_process != Some(entry.process)
            {
                // Only the first process needs an uptime query. The start of later ones is observed directly.
                let needs_uptime = queried_process.is_none();
                process_query = Some(self.spawn_process_query(at, entry, needs_uptime));
            }

            let serves = matches!(state, Some(NodeState::Follower | NodeState::ReadOnlyReplica | NodeState::Leader));
            if serves
                && let Ok(view) = answer
                && let Ok(live) = self.admin.live(&self.address).await
            {
                // Send the view again with the liveness result, keeping its original timestamp.
                let alive = Answer::View { view, live: Some(live) };
                _ = self.out.send(node_result(alive)).await;
            }

            if intervals.replication && state == Some(NodeState::Leader) {
                // Take the timestamp before the call. The count of bytes sent only grows. An early timestamp can
                // therefore lead to an overestimate of how much the node had to replicate, but never to an
                // underestimate.
                let sampled_at = clock.now();
                if let Ok(subscriptions) = self.admin.replication(&self.address).await {
                    _ = self.out.send(PollResult::Replication(sampled_at, subscriptions)).await;
                }
            }

            let delay = intervals.nodes.saturating_sub(clock.now().since(started)).max(Duration::from_millis(20));
            pause(delay, &mut cadence).await;
        }
    }

    fn spawn_process_query(&self, at: Moment, entry: MemberEntry, needs_uptime: bool) -> ProcessQuery {
        let process = entry.process;
        let mut task = JoinSet::new();
        task.spawn(self.clone().query_process(at, entry, needs_uptime));
        ProcessQuery { process, _task: task }
    }

    /// Queries a process for its uptime at `at` and for its database disk, retrying until it responds. A node that
    /// starts without its data has no users yet, and denies these requests at first.
    async fn query_process(self, at: Moment, entry: MemberEntry, mut needs_uptime: bool) {
        let mut needs_disk = true;
        let mut delay = backoff::FIRST_PROCESS_QUERY_DELAY;
        loop {
            if needs_uptime
                && let Some(started) = query_node(&self.address, self.admin.process_start(&self.address)).await
            {
                needs_uptime = false;
                // Both times come from the node, so no two clocks are compared. The HTTP `Date` header is not used,
                // because a proxy may write its own.
                if let Some(started) = started
                    && let Ok(now) = entry.time_stamp.parse::<jiff::Timestamp>()
                    && let Ok(uptime) = Duration::try_from(now.duration_since(started))
                {
                    _ = self.out.send(PollResult::Age(self.node.clone(), entry.process, at, uptime)).await;
                }
            }
            if needs_disk && let Some(Some(disk)) = query_node(&self.address, self.admin.disk(&self.address)).await {
                needs_disk = false;
                _ = self.out.send(PollResult::Disk(self.node.clone(), entry.process, disk)).await;
            }

            if !needs_uptime && !needs_disk {
                return;
            }
            tokio::time::sleep(delay).await;
            delay = backoff::next_process_query_delay(delay);
        }
    }
}

/// Polls the leader's projections or subscription groups. Each kind has its own task, because its subsystem can hang
/// while the leader responds to everything else.
async fn watch_workloads(
    kind: WorkloadKind,
    mut current_leader: watch::Receiver<Option<Leader>>,
    admin: Arc<dyn ClusterAdmin>,
    clock: Arc<dyn Clock>,
    out: mpsc::Sender<PollResult>,
) {
    loop {
        let leader = current_leader.borrow_and_update().clone();
        if let Some(Leader { process, address, epoch, .. }) = &leader {
            let list = async {
                match kind {
                    WorkloadKind::Subscriptions => {
                        admin.subscription_groups(address).await.map(WorkloadList::of_subscriptions)
                    }
                    WorkloadKind::Projections => {
                        let status = admin.projections(address).await?;
                        let list = WorkloadList::of_projections(&status);
                        _ = out.send(PollResult::Projections(*process, status)).await;
                        Ok(list)
                    }
                }
            };

            let sent = clock.now();
            let found = match timeout(NODE_CALL_TIMEOUT, list).await {
                Ok(Err(NodeError::TimedOut { .. })) | Err(_) => Err(WorkloadError {
                    message: format!("no response from {address} within {} s", NODE_CALL_TIMEOUT.as_secs()),
                    is_ignored: kind == WorkloadKind::Projections && still_leads(&*admin, address, *epoch).await,
                }),
                Ok(Err(error)) => Err(WorkloadError { message: excerpt(&error.to_string(), &[]), is_ignored: false }),
                Ok(Ok(list)) => Ok(list),
            };
            _ = out.send(PollResult::Workloads(kind, WorkloadRead { sent, epoch: *epoch, found })).await;
        }

        let interval = leader.map_or(WORKLOADS_INTERVAL, |leader| leader.interval);
        pause(interval, &mut current_leader).await;
    }
}

/// Whether a node responds, and reports that it leads in this epoch. A follower ignores requests for projections too.
async fn still_leads(admin: &dyn ClusterAdmin, node: &Address, epoch: i32) -> bool {
    let Ok(Ok(view)) = timeout(NODE_CALL_TIMEOUT, admin.gossip(node)).await else { return false };
    view.own().is_some_and(|own| own.state == NodeState::Leader && own.epoch == epoch)
}

/// The instances to poll.
struct Ids {
    all: Vec<InstanceId>,
    current_instance: watch::Receiver<Option<InstanceId>>,
}

/// Describes the instances, within the EC2 call timeout.
async fn describe_in_time(
    ids: &[InstanceId],
    fleet: &dyn Fleet,
    clock: &dyn Clock,
) -> Result<Vec<Instance>, (CallClass, String)> {
    let started = clock.now();
    let instances = match timeout(EC2_CALL_TIMEOUT, fleet.describe(ids)).await {
        Ok(Ok(instances)) => instances,
        Ok(Err(error)) => return Err((error.class, error.to_string())),
        Err(_) => {
            let why = format!("EC2 did not respond within {} s", EC2_CALL_TIMEOUT.as_secs());
            return Err((CallClass::Unknown, why));
        }
    };
    in_time(instances, clock.now().since(started), EC2_CALL_TIMEOUT).map_err(|why| (CallClass::Wait, why))
}

async fn watch_instances(
    ids: Ids,
    fleet: Arc<dyn Fleet>,
    clock: Arc<dyn Clock>,
    mut cadence: watch::Receiver<Cadence>,
    out: mpsc::Sender<PollResult>,
    poll_now: Arc<Notify>,
) {
    let mut failures: u32 = 0;
    loop {
        let interval = cadence.borrow_and_update().instances;
        let sent = clock.now();
        let mut found = describe_in_time(&ids.all, &*fleet, &*clock).await;
        let current_instance = ids.current_instance.borrow().clone();
        // An impaired availability zone can fail a call that spans zones, so try the current node's instance alone.
        if matches!(found, Err((CallClass::Unknown, _)))
            && let Some(current_instance) = current_instance
            && let Ok(alone) = describe_in_time(&[current_instance], &*fleet, &*clock).await
            && !alone.is_empty()
        {
            found = Ok(alone);
        }

        let slow_down = matches!(
            found,
            Err((CallClass::Retry | CallClass::Unknown | CallClass::Denied | CallClass::Unauthenticated, _))
        );
        failures = if slow_down { (failures + 1).min(backoff::MAX_DESCRIBE_FAILURES) } else { 0 };
        _ = out.send(PollResult::Instances { sent, at: clock.now(), found }).await;

        let delay = match ids.all.first() {
            Some(id) if failures > 0 => backoff::describe_delay(interval, id, failures),
            Some(_) | None => interval,
        };
        tokio::select! {
            () = pause(delay, &mut cadence) => {}
            () = poll_now.notified() => {}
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

    /// A leader that responds to `/gossip` once, after 200 ms, and then hangs.
    #[derive(Default)]
    struct HangingLeader(std::sync::atomic::AtomicBool);

    const CALL: Duration = Duration::from_secs(3);

    impl HangingLeader {
        async fn silent<T>(&self, node: &Address) -> Result<T, NodeError> {
            tokio::time::sleep(CALL).await;
            Err(NodeError::TimedOut { node: node.clone(), after_ms: 3000 })
        }
    }

    #[async_trait]
    impl ClusterAdmin for HangingLeader {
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

    #[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
    async fn gossip_view_keeps_its_response_time_when_later_calls_are_slow() {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::start_at(jiff::Timestamp::UNIX_EPOCH));
        let node = NodeName::from("a");
        let (tx, mut results) = mpsc::channel(16);
        let (_cadence, cadence) = watch::channel(Cadence::RETURNING);
        let (address, admin) = (Address::new("10.0.0.1", 2113), Arc::new(HangingLeader::default()));
        let poller = NodePoller { node: node.clone(), address, admin, out: tx };
        let _polling = tokio::spawn(poller.watch(clock.clone(), cadence));
        let answered = Moment(Duration::from_millis(200));

        let Some(PollResult::Node { sent, at, answer, .. }) = results.recv().await else {
            panic!("expected the gossip view first")
        };
        assert_eq!(at.since(sent), Duration::from_millis(200));
        assert_eq!((at, clock.now()), (answered, answered), "sent immediately, with the response time");
        let mut watch = ClusterWatch::new([node.clone()]);
        watch.absorb(&node, at, answer);
        let track = watch.node(&node).unwrap();
        let limit = answered.after(ANSWER_MAX_AGE);
        assert!(track.own(limit).is_some() && track.own(limit.after(Duration::from_millis(1))).is_none());

        let Some(PollResult::Replication(at, _)) = results.recv().await else {
            panic!("expected replication statistics")
        };
        assert_eq!(at, answered.after(CALL), "timestamped before the call");
        let Some(PollResult::Node { answer: Answer::Silent { .. }, .. }) = results.recv().await else {
            panic!("expected a timeout")
        };
    }
}

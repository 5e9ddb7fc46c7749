//! Checks the invariants listed in ./README.md. The checker uses the true state of the simulated world (the calls
//! that were made, the events that a quorum of the event store acknowledged, the nodes that are serving) and the raw
//! JSON of the events. It shares no code with the product's decisions or call audit.

mod canary;
mod data_loss;
mod down_members;
mod drift;
mod exits;
mod gates;
mod group_recovery;
mod groups;
mod hooks;
mod leadership;
mod license;
mod liveness;
mod members;
mod outages;
mod preconditions;
mod remedies;
mod restarts;
mod results;
mod runs;
mod scavenges;
mod undo;
mod verdicts;
mod waiting;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::time::Duration;

use esdb_rollout_core::aggregate::Entry as Decoded;
use esdb_rollout_core::domain::capacity::ReservationState;
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::{Incarnation, ProcessId, Revision, UpdateId};
use esdb_rollout_core::domain::instance::{FENCE_TAG, InstanceState};
use esdb_rollout_core::domain::reason;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::ports::StoredEvent;
use esdb_rollout_core::update::action::Call;
use esdb_rollout_core::update::plan;
use esdb_rollout_sim::model::{Reachability, Record};
use esdb_rollout_sim::world::World;
use serde_json::Value;
use sha2::{Digest, Sha256};
use uuid::Uuid;

pub use canary::{canary_of, is_recovery};
pub use exits::Exited;
pub use gates::FREEZES;
pub use hooks::{AFTER_NODE, BEFORE_NODE, WHILE_OUT};
pub use outages::{HolderAccess, is_down, is_listed_alive, responds};

/// The wall clock at the start of a run: 2026-01-01T00:00:00Z.
pub const START: jiff::Timestamp = jiff::Timestamp::constant(1_767_225_600, 0);

/// A worker must have noticed a node's state after this long: a response stays valid for 4 s and may have taken 3 s,
/// and nodes are polled every half second.
const NOTICED_WITHIN: Duration = Duration::from_secs(8);
/// The same bound for replication lag. The samples of the node and of the leader can each be two seconds old.
const LAG_NOTICED_WITHIN: Duration = Duration::from_secs(12);
/// Tighter versions of both bounds, for scenarios in which nothing disturbs the polling of the nodes.
const NOTICED_WITHIN_RELIABLY: Duration = Duration::from_secs(3);
const LAG_NOTICED_WITHIN_RELIABLY: Duration = Duration::from_secs(8);
/// A hung node refuses no connection, so a worker notices only when a poll times out or the last response expires.
const HANG_NOTICED_WITHIN: Duration = Duration::from_secs(4);
/// A voter that restarted unexpectedly within this time may restart again while the next voter is down.
const STABLE_AFTER: Duration = Duration::from_secs(300);
/// A worker can misjudge a process's start time by this much, because a node's reported clock can be two seconds old.
const START_TIME_ERROR: Duration = Duration::from_secs(3);
/// The longest time from first sending an intent to making its call.
const ACT_WINDOW: Duration = Duration::from_secs(5);
/// For this long after a takeover, the only calls allowed are those that bring the current node back.
const QUIET_AFTER_TAKEOVER: Duration = Duration::from_secs(15);
/// Appends must have failed for this long before a recovery start.
const RECOVERY_AFTER: Duration = Duration::from_secs(10);
/// A worker must have noticed an instance's state after this long: EC2's data can be 10 s old, its response can take 10
/// s, and the worker may act on it for a few seconds more.
const EC2_NOTICED_WITHIN: Duration = Duration::from_secs(30);
/// The number of nodes that every worker has as configured seeds.
pub const SEEDS: usize = 3;
/// Instances are described at least this often (every 15 s, slower while EC2 throttles).
const DESCRIBED_WITHIN: Duration = Duration::from_secs(100);

/// A node that the update stopped must be started within this time, if a worker can reach the event store and EC2, and
/// EC2 works. A stop is noticed within 15 s and a dead worker's update is taken over within 30 s. A replacement worker
/// may do a recovery start after one minute, or after two if the event store has a leader but accepts no writes.
const STARTED_WITHIN: Duration = Duration::from_secs(180);
/// The same limit after EC2 refused a start. The longest backoff between starts is five minutes plus 25%.
const START_RETRIED_WITHIN: Duration = Duration::from_secs(180 + 375);
/// The limit on the total time, which EC2 failures and worker crashes do not reset. A scenario makes EC2 refuse
/// everything for up to five minutes, and other faults get no extra time. In 1000 seeds the typical time was 8 s and
/// the longest 274 s.
const STARTED_WITHIN_TOTAL: Duration = Duration::from_secs(300 + 180);

/// A dead worker's update must be taken over once the event store has served another worker for this long. It allows
/// for the 20 s lease, up to 6 s because expiry is measured between heartbeats, and as much again for lost requests. In
/// 1000 seeds the typical time was 21 s and the longest 46 s.
const TAKEOVER_WITHIN: Duration = Duration::from_secs(60);

/// If the event store has a leader, a recovery start is allowed once no append was acknowledged in time for this long.
const RECOVERY_AFTER_WITH_LEADER: Duration = Duration::from_secs(60);

/// Limits that detect a busy loop. In 300 seeds, no minute had more than 70 events of an update or 22 calls. The
/// checker measures how long each batch of this many events or calls took, so it detects a loop within two batches.
const ENTRIES_A_MINUTE: usize = 150;
const CALLS_A_MINUTE: u64 = 50;
const MINUTE: Duration = Duration::from_secs(60);

/// The events that end a node update.
const RESULTS: &[&str] = &["NodeUpdated", "NodeRolledBack", "NodeFailed", "NodeSkipped"];

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub rule: &'static str,
    pub at: Duration,
    pub what: String,
}

/// An undecoded event (fact or command) of an update's stream.
#[derive(Clone, Debug)]
pub struct Entry {
    pub revision: u64,
    pub id: Uuid,
    pub kind: String,
    pub data: Value,
    pub metadata: Value,
    pub incarnation: Option<Uuid>,
    /// When the checker first saw it committed.
    pub at: Duration,
}

impl Entry {
    pub fn text(&self, key: &str) -> &str {
        self.data.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// The event as the product reads it, for the checks of what users are shown.
    pub fn decode(&self, update: Uuid) -> Decoded {
        let stored = StoredEvent {
            stream: UpdateId(update).stream(),
            revision: Revision(self.revision),
            position: None,
            id: self.id,
            event_type: self.kind.clone(),
            data: self.data.clone(),
            metadata: self.metadata.clone(),
            is_json: true,
            created: START + self.at,
        };
        Decoded::decode(&stored, Moment::default())
    }

    pub fn is_end(&self) -> bool {
        matches!(
            self.kind.as_str(),
            "UpdateCompleted" | "UpdateFailed" | "UpdateCancelled" | "UpdateRejected" | "UpdateSuperseded"
        )
    }

    pub fn is_intent(&self) -> bool {
        matches!(
            self.kind.as_str(),
            "PriorityLoweringRequested"
                | "ResignationRequested"
                | "InstanceStopRequested"
                | "TypeModificationRequested"
                | "InstanceStartRequested"
                | "InstanceRebootRequested"
                | "TaskStarted"
                | "PriorityRestorationRequested"
                | "TagRequested"
                | "ElectionPriorityRequested"
                | "ElectionRequested"
        )
    }

    /// Whether this `TagRequested` event requests the removal of the tag.
    fn removes(&self) -> bool {
        self.data.get("remove").and_then(Value::as_bool) == Some(true)
    }

    pub fn is_command(&self) -> bool {
        self.incarnation.is_none()
    }

    /// The items of the array `key` in the event's data. Empty if there is no such array.
    pub fn list(&self, key: &str) -> impl Iterator<Item = &Value> {
        self.data.get(key).and_then(Value::as_array).into_iter().flatten()
    }

    /// The planned members, if this is an `UpdatePlanned` event.
    pub fn planned(&self) -> impl Iterator<Item = &str> {
        let members = self.list("members").filter(|_| self.kind == "UpdatePlanned");
        members.filter_map(|member| member.get("node").and_then(Value::as_str))
    }

    /// Whether the preflight check `code` failed with a finding that mentions `of`.
    fn failed_check(&self, code: &str, of: &str) -> bool {
        let says = |check: &Value, key: &str, wanted: &str| {
            check.get(key).and_then(Value::as_str).is_some_and(|text| text.contains(wanted))
        };
        self.list("checks").any(|c| says(c, "code", code) && says(c, "outcome", "failed") && says(c, "found", of))
    }
}

/// The true state of one node.
#[derive(Clone, Debug, Default)]
struct NodeTruth {
    /// Since when it has been the leader without interruption.
    leads_since: Option<Duration>,
    /// How long it has been the leader in total.
    led_for: Duration,
    /// Since when its process has responded without interruption.
    responsive_since: Option<Duration>,
    /// Since when it has been unresponsive.
    unresponsive_since: Option<Duration>,
    /// Since when it has been out of service without interruption.
    lost_since: Option<Duration>,
    /// Since when its instance has not run.
    off_since: Option<Duration>,
    /// Since when its instance has run.
    runs_since: Option<Duration>,
    /// When it was last serving and caught up with the leader.
    caught_up_at: Option<Duration>,
    /// Whether the product stopped it and it has not caught up since.
    ours: bool,
    /// Whether it was already unresponsive before the first stop or task of its node update.
    was_down: bool,
    /// Since when the product, which stopped the instance, has been free to start it.
    startable_since: Option<Duration>,
    /// The total time since the stop during which the product was free to start it.
    startable_for: Duration,
    /// Whether a start was refused, fell back to `stopped` or had an unknown outcome, since the product stopped it.
    start_failed: bool,
    /// When the product made a stop call that is still in flight.
    stop_called: Option<Duration>,
    state: Option<InstanceState>,
    /// Whether its last stop was an external change.
    stopped_externally: bool,
    /// Whether its instance type was changed externally.
    type_changed_externally: bool,
    /// When an operator last changed the type.
    type_changed_at: Option<Duration>,
    /// Its process, as last seen.
    process: Option<ProcessId>,
    /// The last process that resulted from a restart that the update did not cause.
    restarted: Option<ProcessId>,
    /// Its `NodePriority`.
    configured_priority: i32,
    /// Its initial priority, or the last one that an operator set.
    priority: i32,
    /// When an operator last set the priority, and when the product changed it. If both did so at about the same time,
    /// the priority is disputed and either value is acceptable at the end.
    priority_set_at: Option<Duration>,
    lowered_at: Option<Duration>,
    priority_disputed: bool,
    /// The size of its log when the instance last ran, and whether nearly all of it was lost while it was stopped.
    held: u64,
    is_emptied: bool,
    /// Whether more than half of it was lost.
    has_shrunk: bool,
    /// Since when its database has been on the root disk.
    unmounted_since: Option<Duration>,
    /// Since when its instance has lacked the active update's tag, and since when it has had another update's tag.
    unfenced_since: Option<Duration>,
    other_tag_since: Option<Duration>,
    stops: u32,
    replacement: Option<verdicts::Replacement>,
}

impl NodeTruth {
    /// Records the node's current process. A new process starts with the configured priority.
    fn begins(&mut self, process: ProcessId) {
        if self.process != Some(process) {
            (self.priority, self.lowered_at, self.priority_disputed) = (self.configured_priority, None, false);
            self.process = Some(process);
        }
    }
}

/// Two times for one worker: its last response from the event store about an update, and the end of its last outage
/// that was long enough to allow a recovery start.
#[derive(Clone, Copy, Debug)]
struct StoreContact {
    last: Duration,
    outage_ended: Option<Duration>,
}

impl StoreContact {
    fn again(&mut self, at: Duration, opens: Duration) {
        if at.saturating_sub(self.last) >= opens {
            self.outage_ended = Some(at);
        }
        self.last = at;
    }

    /// Whether an outage that allows a recovery start is in progress or has just ended. The latter counts because a
    /// worker decides on slightly old information.
    fn was_unavailable(&self, now: Duration, opens: Duration) -> bool {
        let just_now = self.outage_ended.is_some_and(|until| now.saturating_sub(until) < NOTICED_WITHIN);
        now.saturating_sub(self.last) >= opens || just_now
    }
}

/// A kind of request to the event store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreRequest {
    Append,
    Read,
}

#[derive(Debug)]
pub struct Checker {
    voters: usize,
    runs: Vec<runs::Run>,
    restarts: Vec<restarts::Restarts>,
    polls: Vec<hooks::Poll>,
    groups: groups::GroupTruth,
    group_recovery: group_recovery::RecoveryTruth,
    outages: outages::OutageTruth,
    workloads: workloads::WorkloadTruth,
    liveness: liveness::LivenessTruth,
    /// The types that are sold out until the repair.
    pub sold_out: BTreeSet<&'static str>,
    /// The lasting faults that have begun.
    pub lasting: Vec<crate::lasting::LastingFault>,
    /// How long a paused update has kept a drain or a reservation without need.
    paused_idly_for: Duration,
    /// The scavenges whose id reached the worker that started them.
    acknowledged_scavenges: BTreeSet<String>,
    /// Whether the request runs a command that declares no restart.
    pub command_leaves_nodes_serving: bool,
    /// Whether the configuration has the instance and address of every node.
    pub maps_nodes: bool,
    /// The replica that is configured in place of a missing voter.
    pub mistaken_replica: Option<usize>,
    /// Whether the scenario has no fault of the cluster.
    pub is_undisturbed: bool,
    /// The workers whose configuration lacks the hooks.
    pub without_hooks: BTreeSet<Incarnation>,
    /// Nodes whose `after_node` is recorded as skipped since they were last drained.
    skipped: BTreeSet<usize>,
    /// Each update in which a node lost its data, and that node, until an operator retries.
    pub unreviewed_losses: Vec<(Uuid, usize)>,
    /// Likewise, the nodes whose data could not be verified.
    pub unreviewed_doubts: Vec<(Uuid, usize)>,
    resignations: Vec<leadership::Resignation>,
    /// When each freeze or thaw was committed, with the end of the freeze.
    freezes: Vec<(Duration, Option<jiff::Timestamp>)>,
    /// Each hazard, and when it applies.
    pub hazards: Vec<(crate::preconditions::Hazard, std::ops::Range<Duration>)>,
    /// When the cluster accepted each probe write, and how far its log has been searched for them.
    probe_writes: Vec<Duration>,
    probed_to: usize,
    /// The tag of each capacity reservation that has become active.
    reserved: BTreeSet<String>,
    /// How long a worker may take to notice a node's state, and its replication lag.
    noticed_within: Duration,
    lag_noticed_within: Duration,
    nodes: Vec<NodeTruth>,
    names: Vec<String>,
    instances: Vec<String>,
    addresses: Vec<String>,
    read_to: usize,
    pub histories: BTreeMap<Uuid, Vec<Entry>>,
    pub admissions: Vec<(String, Uuid)>,
    /// The active update, according to the committed events.
    pub active: Option<Uuid>,
    /// When each event was first sent, and by which worker.
    sent: BTreeMap<Uuid, (Duration, Incarnation)>,
    /// The intents whose call has been made.
    called: BTreeSet<Uuid>,
    /// When each worker last had a response to an append to an update's stream, or to its driver's read of it.
    store_contact: BTreeMap<(Incarnation, Uuid), StoreContact>,
    /// When each worker's appends to an update's stream were last acknowledged in time for a call, and whether the
    /// latest one was.
    written: BTreeMap<(Incarnation, Uuid), StoreContact>,
    in_time: BTreeMap<(Incarnation, Uuid), bool>,
    came_up: BTreeMap<Incarnation, Duration>,
    /// When each of the scenario's workers was last running, and whether it is a standing one.
    alive_at: BTreeMap<usize, (Duration, bool)>,
    /// The node on whose machine a worker runs.
    runs_on: BTreeMap<Incarnation, usize>,
    /// Whether some worker is able to act, and whether the active update's lease holder is alive.
    worker_can_act: bool,
    holder_alive: bool,
    /// The workers whose last append or read failed.
    unserved: BTreeSet<(Incarnation, StoreRequest)>,
    /// Until when a worker waits for a read that is lost.
    lost_read_until: BTreeMap<Incarnation, Duration>,
    /// How long the event store has served each worker while the lease holder is dead.
    idle_for: BTreeMap<Incarnation, Duration>,
    /// When the nodes were last observed.
    observed_at: Duration,
    pub violations: Vec<Violation>,
    pub trace: String,
    pub calls: u64,
    /// When the number of calls was last a multiple of [`CALLS_A_MINUTE`].
    counted_at: Duration,
    /// When an operator last requested a retry. Frequent retries cause frequent calls, which is not a busy loop.
    retried_at: Option<Duration>,
    /// Keyed by the id of a `CaughtUp` event: when each node was last caught up, as of the first attempt to append that
    /// event.
    caught_up_when_sent: BTreeMap<Uuid, Vec<Option<Duration>>>,
    /// Recent samples of the current leader's writer checkpoint.
    leader_writer: Vec<(Duration, i64)>,
    led_last: Option<ProcessId>,
    /// Each step of the wall clock: its time, and the offset in seconds from then on.
    clock_offset: Vec<(Duration, i64)>,
    /// When a capacity reservation was last unused, by instance type and zone.
    free_at: BTreeMap<(String, String), Duration>,
}

impl Checker {
    pub fn new(world: &World) -> Self {
        let count = world.node_count();
        Checker {
            voters: world.config().voters,
            runs: Vec::new(),
            restarts: vec![Default::default(); count],
            polls: Vec::new(),
            groups: groups::GroupTruth::new(world),
            group_recovery: Default::default(),
            outages: Default::default(),
            workloads: Default::default(),
            liveness: Default::default(),
            lasting: Vec::new(),
            sold_out: BTreeSet::new(),
            paused_idly_for: Duration::ZERO,
            acknowledged_scavenges: BTreeSet::new(),
            command_leaves_nodes_serving: false,
            maps_nodes: false,
            mistaken_replica: None,
            is_undisturbed: false,
            without_hooks: BTreeSet::new(),
            skipped: BTreeSet::new(),
            unreviewed_losses: Vec::new(),
            unreviewed_doubts: Vec::new(),
            resignations: Vec::new(),
            freezes: Vec::new(),
            hazards: Vec::new(),
            probe_writes: Vec::new(),
            probed_to: 0,
            reserved: BTreeSet::new(),
            noticed_within: NOTICED_WITHIN,
            lag_noticed_within: LAG_NOTICED_WITHIN,
            nodes: (0..count)
                .map(|n| world.configured_priority(n))
                .map(|priority| NodeTruth { priority, configured_priority: priority, ..NodeTruth::default() })
                .collect(),
            names: world.config().names.clone(),
            instances: (0..count).map(|n| world.instance_of(n).0.clone()).collect(),
            addresses: (0..count).map(|n| world.address(n).to_string()).collect(),
            read_to: 0,
            histories: BTreeMap::new(),
            admissions: Vec::new(),
            active: None,
            sent: BTreeMap::new(),
            called: BTreeSet::new(),
            store_contact: BTreeMap::new(),
            written: BTreeMap::new(),
            in_time: BTreeMap::new(),
            came_up: BTreeMap::new(),
            alive_at: BTreeMap::new(),
            runs_on: BTreeMap::new(),
            worker_can_act: false,
            holder_alive: false,
            unserved: BTreeSet::new(),
            lost_read_until: BTreeMap::new(),
            idle_for: BTreeMap::new(),
            observed_at: Duration::ZERO,
            violations: Vec::new(),
            trace: String::new(),
            calls: 0,
            counted_at: Duration::ZERO,
            retried_at: None,
            caught_up_when_sent: BTreeMap::new(),
            leader_writer: Vec::new(),
            led_last: None,
            clock_offset: vec![(Duration::ZERO, 0)],
            free_at: BTreeMap::new(),
        }
    }

    /// How long a worker may take to notice that node `n` is lost.
    fn loss_noticed_within(&self, w: &World, n: usize) -> Duration {
        if w.reachability(n) == Reachability::Silent {
            self.noticed_within.max(HANG_NOTICED_WITHIN)
        } else {
            self.noticed_within
        }
    }

    /// Applies the tighter bounds, for a scenario in which nothing disturbs the polling of the nodes.
    pub fn reliable_polling(&mut self) {
        (self.noticed_within, self.lag_noticed_within) = (NOTICED_WITHIN_RELIABLY, LAG_NOTICED_WITHIN_RELIABLY);
    }

    pub fn note(&mut self, at: Duration, what: impl std::fmt::Display) {
        let _ = writeln!(self.trace, "{:9.3} {what}", at.as_secs_f64());
    }

    pub fn violation(&mut self, rule: &'static str, at: Duration, what: String) {
        self.note(at, format_args!("!!! {rule}: {what}"));
        self.violations.push(Violation { rule, at, what });
    }

    pub fn operator_changed_type(&mut self, n: usize) {
        self.nodes[n].type_changed_externally = true;
        self.nodes[n].type_changed_at = Some(self.observed_at);
    }

    pub fn operator_changed_priority(&mut self, n: usize, (process, to): (ProcessId, i32), now: Duration) {
        let node = &mut self.nodes[n];
        node.begins(process);
        node.priority_disputed |= node.lowered_at.is_some();
        (node.priority, node.priority_set_at) = (to, Some(now));
    }

    /// Whether the product has started or rebooted the node and recorded nothing about it since. Used by an injected
    /// bug.
    pub fn comes_back(&self, n: usize) -> bool {
        let history = self.active.and_then(|update| self.histories.get(&update));
        let last = history.and_then(|h| h.iter().rev().find(|e| e.text("node") == self.names[n]));
        last.is_some_and(|e| matches!(e.kind.as_str(), "InstanceStarted" | "InstanceRebootRequested"))
    }

    pub fn comes_up(&mut self, who: Incarnation, at: Duration, on: Option<usize>) {
        self.came_up.insert(who, at);
        if let Some(n) = on {
            self.runs_on.insert(who, n);
        }
    }

    /// Records that the event store responded to a worker's append to, or incremental read of, an update's stream.
    pub fn acknowledges(&mut self, who: Incarnation, update: Uuid, at: Duration) {
        let up = self.came_up.get(&who).copied().unwrap_or_default();
        self.store_contact
            .entry((who, update))
            .or_insert(StoreContact { last: up, outage_ended: None })
            .again(at, RECOVERY_AFTER);
    }

    /// Records how long an append took, or that it failed. The event store counts as fast enough for a call only after
    /// two timely appends in a row.
    pub fn writes(&mut self, who: Incarnation, update: Uuid, at: Duration, took: Option<Duration>) {
        let in_time = took.is_some_and(|took| took <= ACT_WINDOW);
        let before = self.in_time.insert((who, update), in_time);
        if in_time && before != Some(false) {
            self.is_served(who, update, at);
        }
    }

    /// Records that the event store serves a worker well enough to bring a node back.
    fn is_served(&mut self, who: Incarnation, update: Uuid, at: Duration) {
        let up = self.came_up.get(&who).copied().unwrap_or_default();
        let served = self.written.entry((who, update)).or_insert(StoreContact { last: up, outage_ended: None });
        served.again(at, RECOVERY_AFTER_WITH_LEADER);
    }

    /// Records whether some worker can reach the event store and EC2, and whether the lease holder is alive.
    pub fn set_worker_availability(&mut self, free: bool, holder_alive: bool) {
        (self.worker_can_act, self.holder_alive) = (free, holder_alive);
    }

    fn was_retried(&self, now: Duration) -> bool {
        self.retried_at.is_some_and(|at| now.saturating_sub(at) < MINUTE)
    }

    /// Records whether the event store responded to a worker's request.
    pub fn answers(&mut self, who: Incarnation, asked: StoreRequest, served: bool) {
        if served {
            self.unserved.remove(&(who, asked));
        } else {
            self.unserved.insert((who, asked));
        }
    }

    /// Whether the event store responded to the worker's last append and last read.
    pub fn serves(&self, worker: Incarnation) -> bool {
        ![StoreRequest::Append, StoreRequest::Read].iter().any(|asked| self.unserved.contains(&(worker, *asked)))
    }

    /// L2: checks the takeover time. `workers` were alive, not paused and connected to the event store for `passed`.
    pub fn may_take_over(&mut self, now: Duration, workers: impl Iterator<Item = Incarnation>, passed: Duration) {
        let history = self.active.and_then(|update| self.histories.get(&update)).filter(|_| !self.holder_alive);
        if history.is_none_or(|h| holder_of(h).is_none() || h.iter().any(Entry::is_end)) {
            return self.idle_for.clear();
        }
        for worker in workers {
            if !self.serves(worker) || self.lost_read_until.get(&worker).is_some_and(|until| now < *until) {
                continue;
            }
            let idle = self.idle_for.entry(worker).or_default();
            *idle += passed;
            if *idle > TAKEOVER_WITHIN {
                let for_ = std::mem::take(idle).as_secs();
                let what =
                    format!("{} has not taken over a dead worker's update, although served for {for_} s", who(worker));
                self.violation("L2", now, what);
            }
        }
    }

    /// Records a lost read. While the lease holder is dead, a lost read delays the takeover.
    ///
    /// The worker is not served until that read times out, even if the store responds to another of its reads
    /// meanwhile.
    pub fn read_fails(&mut self, who: Incarnation, now: Duration, timeout: Duration) {
        let until = self.lost_read_until.entry(who).or_default();
        *until = (*until).max(now + timeout);
        if !self.holder_alive {
            self.start_may_wait(now);
        }
    }

    pub fn worker_dies(&mut self, now: Duration) {
        self.start_may_wait(now);
    }

    fn start_may_wait(&mut self, now: Duration) {
        self.nodes.iter_mut().for_each(|node| node.startable_since = node.startable_since.map(|_| now));
    }

    /// Records that an EC2 request was refused, returned incorrect data, or had an unknown outcome.
    pub fn ec2_fails(&mut self, now: Duration, call: Option<&Call>) {
        let started = match call {
            Some(Call::StartInstance { instance }) => self.of_instance(&instance.0),
            Some(_) | None => None,
        };
        self.start_may_wait(now);
        if let Some(n) = started {
            self.nodes[n].start_failed = true;
        }
    }

    /// The lease holder of the active update.
    pub fn holder(&self) -> Option<Incarnation> {
        holder_of(self.histories.get(&self.active?)?).map(Incarnation)
    }

    pub fn clock_stepped(&mut self, at: Duration, off: i64) {
        self.clock_offset.push((at, off));
    }

    /// The wall clock at `at`, or `None` within a second of a clock step.
    fn wall(&self, at: Duration) -> Option<jiff::Timestamp> {
        let jumps = self.clock_offset.iter().skip(1).any(|(step, _)| at.abs_diff(*step) < Duration::from_secs(1));
        let (_, off) = self.clock_offset.iter().rev().find(|(since, _)| *since <= at)?;
        (!jumps).then(|| START + jiff::SignedDuration::from_secs(*off) + at)
    }

    pub fn is_ours(&self, n: usize) -> bool {
        self.nodes[n].ours
    }

    /// The last requested priority of each node, by address. Used by injected bugs.
    pub fn wanted_priorities(&self) -> BTreeMap<String, i32> {
        let mut wanted = BTreeMap::new();
        for entry in self.histories.values().flatten() {
            if matches!(entry.kind.as_str(), "PriorityLoweringRequested" | "PriorityRestorationRequested")
                && let Some(n) = self.names.iter().position(|name| name == entry.text("node"))
                && let Some(priority) = entry.data.get("priority").and_then(Value::as_i64)
            {
                wanted.insert(self.addresses[n].clone(), i32::try_from(priority).unwrap_or_default());
            }
        }
        wanted
    }

    /// Whether the removal of this tag was requested. Used by an injected bug.
    pub fn wants_removed(&self, tag: &str) -> bool {
        let mut intents = self.histories.values().flatten().filter(|e| e.kind == "TagRequested");
        intents.any(|e| e.removes() && e.text("value") == tag)
    }

    /// Whether the release of the reservation with this tag was requested. Used by an injected bug.
    pub fn wants_cancelled(&self, tag: &str) -> bool {
        let Some((update, revision)) = tag.split_once('@') else { return false };
        let (update, revision): (Option<Uuid>, Option<u64>) = (update.parse().ok(), revision.parse().ok());
        let history = update.and_then(|update| self.histories.get(&update)).into_iter().flatten();
        history.into_iter().any(|e| e.kind == "CapacityReleaseRequested" && Some(e.revision) > revision)
    }

    pub fn stops(&self) -> Vec<u32> {
        self.nodes.iter().map(|n| n.stops).collect()
    }

    /// Records that an event is sent to the event store.
    pub fn sends(&mut self, id: Uuid, kind: &str, who: Incarnation, at: Duration) {
        self.sent.entry(id).or_insert((at, who));
        if kind == "CaughtUp" {
            self.caught_up_when_sent.entry(id).or_default();
        }
    }

    /// Observes the cluster and the event store, and checks everything that has changed.
    pub fn observe(&mut self, cluster: &World, store: &World) {
        self.workloads.observe(cluster);
        for reservation in cluster.reservations().into_iter().filter(|r| r.state == ReservationState::Active) {
            self.reserved.insert(reservation.tag);
            if reservation.is_free {
                let kind = (reservation.instance_type.0, reservation.zone.unwrap_or_default());
                self.free_at.insert(kind, cluster.now());
            }
        }
        self.observe_store_leader(cluster.now(), store);
        self.observe_groups(cluster);
        self.observe_nodes(cluster);
        self.observe_processes(cluster);
        self.observe_outages(cluster);
        self.observe_scavenges(cluster);
        self.observe_probe_writes(cluster);
        self.save_caught_up_times();
        self.read(cluster, store);
    }

    fn observe_nodes(&mut self, w: &World) {
        let now = w.now();
        let passed = now.saturating_sub(std::mem::replace(&mut self.observed_at, now));
        let leader = w.leader();
        let writer = leader.and_then(|l| w.own_writer(l));
        // Data that only the previous leader had is truncated, so followers need not have it. This also applies if the
        // new leader is a new process on the same node.
        let leads = leader.map(|l| w.process_id(l));
        if leads.is_some() && leads != self.led_last {
            self.led_last = leads;
            self.leader_writer.clear();
        }
        if let Some(writer) = writer
            && self.leader_writer.last().is_none_or(|(at, _)| now.saturating_sub(*at) >= Duration::from_secs(1))
        {
            self.leader_writer.push((now, writer));
            if self.leader_writer.len() > 60 {
                self.leader_writer.remove(0);
            }
        }
        let current_node = self.current_node().filter(|_| operation(self.history()) != "Scavenge");
        for n in 0..self.nodes.len() {
            let answers = w.reachability(n) == Reachability::Answers;
            let state = w.own_state(n);
            let in_charge = matches!(state, NodeState::Leader | NodeState::PreLeader | NodeState::ResigningLeader);
            let serves =
                answers && matches!(state, NodeState::Leader | NodeState::Follower | NodeState::ReadOnlyReplica);
            let instance = w.instance_state(n);
            let held = w.held(n);
            let level = serves && (leader == Some(n) || self.level(w, n, now));
            let tag = w.facts().instances[n].details.tags.get(FENCE_TAG);
            let ours = tag.is_some_and(|t| self.active.is_some_and(|u| t.starts_with(&format!("{u}@"))));
            let truth = &mut self.nodes[n];
            set(&mut truth.unfenced_since, !ours, now);
            set(&mut truth.other_tag_since, tag.is_some() && !ours, now);
            set(&mut truth.leads_since, in_charge && leader == Some(n), now);
            truth.led_for += if truth.leads_since.is_some() { passed } else { Duration::ZERO };
            set(&mut truth.responsive_since, answers, now);
            set(&mut truth.unresponsive_since, !answers, now);
            set(&mut truth.lost_since, !serves, now);
            set(&mut truth.off_since, instance != InstanceState::Running, now);
            set(&mut truth.runs_since, instance == InstanceState::Running, now);
            set(&mut truth.unmounted_since, w.disk(n).is_some_and(|disk| disk.mount == "/"), now);
            if instance == InstanceState::Stopped {
                truth.is_emptied |= held < truth.held / 10;
                truth.has_shrunk = held < truth.held / 2;
            } else {
                truth.held = held;
            }
            let process = w.process_id(n);
            let begins = truth.process.is_some_and(|before| before != process) && process != ProcessId(Uuid::nil());
            if begins && !truth.ours && current_node != Some(n) {
                truth.restarted = Some(process);
            }
            truth.begins(process);
            if level {
                truth.caught_up_at = Some(now);
            }
            let ran = truth.state.is_none_or(|s| s == InstanceState::Running);
            let stops = matches!(instance, InstanceState::Stopping | InstanceState::Stopped);
            truth.start_failed |= stops && truth.state == Some(InstanceState::Pending);
            truth.state = Some(instance);
            let mut stopped = false;
            if ran && stops {
                truth.stops += 1;
                truth.is_emptied = false;
                truth.stopped_externally = truth.stop_called.is_none();
                if truth.stop_called.take().is_some() {
                    truth.ours = true;
                    stopped = true;
                }
            }
            if instance == InstanceState::Terminated {
                // A terminated instance cannot be brought back.
                (truth.ours, truth.stopped_externally) = (false, true);
                truth.type_changed_externally = true;
            }
            if truth.stop_called.is_some_and(|at| now.saturating_sub(at) > Duration::from_secs(12)) {
                truth.stop_called = None;
            }
            if truth.ours && level && !stops {
                truth.ours = false;
            }
            // The time limit for a start is suspended while the instance has another update's tag. A recovery start
            // would skip that instance, and the checker does not know here whether the event store would accept a start
            // intent.
            let fenced_off = truth.other_tag_since.is_some();
            let startable =
                truth.ours && !truth.stopped_externally && !fenced_off && instance == InstanceState::Stopped;
            set(&mut truth.startable_since, startable && self.worker_can_act, now);
            truth.start_failed &= truth.ours;
            // While the old type and the target are both sold out, only the interval between the starts is limited.
            if !truth.ours {
                truth.startable_for = Duration::ZERO;
            } else if startable
                && self.worker_can_act
                && !(self.sold_out.len() > 1 && self.sold_out.contains(w.instance_type(n)))
            {
                truth.startable_for += passed;
            }
            let within = if truth.start_failed { START_RETRIED_WITHIN } else { STARTED_WITHIN };
            if let Some(since) = truth.startable_since.filter(|since| now.saturating_sub(*since) > within) {
                truth.startable_since = Some(now);
                let waited = now.saturating_sub(since).as_secs();
                let what =
                    format!("{} was stopped by the update, and has not been started for {waited} s", self.names[n]);
                self.violation("S6", now, what);
            }
            if self.nodes[n].startable_for > STARTED_WITHIN_TOTAL && !self.cannot_start(n) {
                let for_ = std::mem::take(&mut self.nodes[n].startable_for).as_secs();
                let what = format!("{} was startable for {for_} s in total, and is still stopped", self.names[n]);
                self.violation("S6", now, what);
            }
            if stopped && n < self.voters {
                let ours: Vec<&str> =
                    (0..self.voters).filter(|m| self.nodes[*m].ours).map(|m| self.names[m].as_str()).collect();
                if ours.len() > 1 {
                    let what = format!("{} are both out of service because of the update", ours.join(" and "));
                    self.violation("S1", now, what);
                }
            }
        }
    }

    /// The current node, according to the committed events.
    fn current_node(&self) -> Option<usize> {
        let history = self.histories.get(&self.active?)?;
        let last = history.iter().rev().find(|e| RESULTS.contains(&e.kind.as_str()) || e.kind == "NodeSelected")?;
        self.names.iter().position(|name| last.kind == "NodeSelected" && name == last.text("node"))
    }

    /// Saves when each node was last caught up, for the `CaughtUp` events sent since the last observation.
    fn save_caught_up_times(&mut self) {
        for then in self.caught_up_when_sent.values_mut().filter(|then| then.is_empty()) {
            *then = self.nodes.iter().map(|n| n.caught_up_at).collect();
        }
    }

    /// Whether a node has all the data that the leader had twenty seconds ago.
    fn level(&self, w: &World, n: usize, now: Duration) -> bool {
        let Some(own) = w.own_writer(n) else { return false };
        let before = now.saturating_sub(Duration::from_secs(20));
        let owed = self.leader_writer.iter().rev().find(|(at, _)| *at <= before).or(self.leader_writer.first());
        owed.is_none_or(|(_, writer)| own >= *writer)
    }

    /// Reads and checks the events committed since the last read.
    fn read(&mut self, cluster: &World, store: &World) {
        let len = store.committed_len();
        if len == self.read_to {
            return;
        }
        let now = cluster.now();
        let ours =
            |stream: &str| ["clusterUpdate-", "updatedCluster-", FREEZES].iter().any(|of| stream.starts_with(of));
        let fresh: Vec<Record> = store.committed_from(self.read_to).filter(|r| ours(&r.stream)).cloned().collect();
        self.read_to = len;
        for record in fresh {
            let data: Value = serde_json::from_slice(&record.data).unwrap_or(Value::Null);
            if record.stream == FREEZES {
                self.freeze_changes(now, &record.event_type, &data);
                continue;
            }
            let meta: Value = serde_json::from_slice(&record.metadata).unwrap_or(Value::Null);
            let incarnation = meta.get("incarnation").and_then(Value::as_str).and_then(|i| i.parse().ok());
            if incarnation.is_some_and(|i| record.id != derived_id(&record, i)) {
                let what =
                    format!("{} at {}: its id is not derived from its content", record.event_type, record.revision);
                self.violation("S8", now, what);
            }
            let Some(update) = record.stream.strip_prefix("clusterUpdate-").and_then(|u| u.parse::<Uuid>().ok()) else {
                let update =
                    data.get("update").and_then(Value::as_str).and_then(|u| u.parse().ok()).unwrap_or_default();
                self.admission(now, &record.event_type, update);
                continue;
            };
            let (revision, id, kind) = (record.revision, record.id, record.event_type);
            self.fact(cluster, update, Entry { revision, id, kind, data, metadata: meta, incarnation, at: now });
        }
    }

    fn admission(&mut self, now: Duration, kind: &str, update: Uuid) {
        self.note(now, format_args!("store {kind} {}", short(update)));
        self.admissions.push((kind.to_owned(), update));
        match kind {
            "UpdateAdmitted" => {
                if let Some(active) = self.active {
                    self.violation(
                        "S9",
                        now,
                        format!("{} is admitted while {} is active", short(update), short(active)),
                    );
                }
                self.active = Some(update);
            }
            _ => {
                if self.active != Some(update) {
                    self.violation("S9", now, format!("{} is released and is not active", short(update)));
                }
                let ended = self.histories.get(&update).is_some_and(|h| h.iter().any(Entry::is_end));
                if !ended {
                    self.violation("S9", now, format!("{} is released before its end", short(update)));
                }
                self.active = None;
            }
        }
    }

    /// Checks a newly committed fact or command.
    fn fact(&mut self, w: &World, update: Uuid, entry: Entry) {
        let now = w.now();
        if entry.kind == "RetryRequested" {
            self.retried_at = Some(now);
        }
        let was_retried = self.was_retried(now);
        let node = entry.text("node");
        let mut shown = format!("store {}@{} {}", short(update), entry.revision, entry.kind);
        if !node.is_empty() {
            shown += &format!(" {node}");
        }
        for key in ["type", "hook", "outcome", "reason", "code", "gate", "what", "found"] {
            if let Some(value) = entry.data.get(key).and_then(Value::as_str) {
                shown += &format!(" {key}={value}");
            }
        }
        if let Some(i) = entry.incarnation {
            shown += &format!(" by {}", who(Incarnation(i)));
        }
        self.note(now, shown);
        let sent = self.sent.get(&entry.id).map_or(now, |(at, _)| *at);
        let wall = self.wall(sent);
        let history = self.histories.entry(update).or_default();
        let mut broken: Vec<(&'static str, String)> = Vec::new();
        if entry.revision != history.len() as u64 {
            broken.push(("S8", format!("found revision {}, expected {}", entry.revision, history.len())));
        }
        // A client that resends a command with no expected revision can write it twice after a leader change, as
        // recordings of a real server show.
        if !entry.is_command() && history.iter().any(|e| e.id == entry.id) {
            broken.push(("S8", format!("the id of {} is a duplicate", entry.kind)));
        }
        if !entry.is_command() {
            broken.extend(check_fact(history, &entry));
            broken.extend(crate::policy::check(history, &entry, sent, wall, w));
        }
        if let Some((_, sender)) = self.sent.get(&entry.id)
            && entry.incarnation.is_some_and(|i| i != sender.0)
        {
            broken.push(("S8", "its metadata names the wrong writer".into()));
        }
        history.push(entry.clone());
        if entry.kind == "WorkerAssigned" {
            self.idle_for.clear();
        }
        if history.len().is_multiple_of(ENTRIES_A_MINUTE) {
            let since = history[history.len() - ENTRIES_A_MINUTE].at;
            if now.saturating_sub(since) < MINUTE && !was_retried {
                broken.push(("spin", format!("{ENTRIES_A_MINUTE} entries since {:.1} s", since.as_secs_f64())));
            }
        }
        // Beside a terminated voter, S2 and S3 allow a rollback no stop.
        let lacks_a_voter =
            (0..self.voters).any(|n| w.instance_state(n) == InstanceState::Terminated || self.replaced_at(n).is_some());
        broken.retain(|(rule, _)| !(*rule == "rollback" && lacks_a_voter && entry.kind == "UpdateFailed"));
        for (rule, what) in broken {
            self.violation(rule, now, format!("{} at {}: {what}", entry.kind, entry.revision));
        }
        self.check_against_world(w, update, &entry);
        self.check_runs(w, update, &entry);
        self.check_pending_restarts(&entry);
        self.check_hooks(update, &entry);
        self.check_adoption(w, update, &entry);
        self.check_wait_for_replicas(w, update, &entry);
        self.check_gates(&entry);
        self.check_preconditions(w, &entry);
        self.excuse_unreachable_priority(&entry);
        self.check_failover(w, &entry);
        self.check_canary(w, &entry);
        self.check_earlier_losses(update, &entry);
        self.check_license(w, update, &entry);
        self.check_workloads(update, &entry);
        self.check_drift(w, update, &entry);
        self.check_result(w, update, &entry);
        self.check_members(w, &entry);
        self.check_outages(&entry);
        self.check_down_members(&entry);
        self.check_verdicts(&entry);
        self.check_on_call(w, update, &entry);
        self.check_undo(w, update, &entry);
        self.check_remedies(w.now(), &entry);
    }

    /// Checks an event against the true state of the world.
    fn check_against_world(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let now = w.now();
        let code = match entry.kind.as_str() {
            "StepDelayed" => Some(entry.text("reason")),
            "UpdateParked" => Some(entry.text("code")),
            _ => None,
        };
        // EC2's codes start with a capital.
        if let Some(code) = code.filter(|code| !code.starts_with(char::is_uppercase)) {
            assert!(
                reason::Code::parse(code).is_some() || plan::find(code).is_some(),
                "{code} is in no table of codes"
            );
        }
        if entry.kind == "UpdatePlanned" {
            self.check_missing_members(w, entry);
        }
        let Some(n) = self.names.iter().position(|name| name == entry.text("node")) else {
            if entry.is_end() && entry.kind != "UpdateRejected" {
                let named: BTreeSet<&str> = entry.list("notRunning").filter_map(Value::as_str).collect();
                // A node that was not a member at planning time is reported by the plan instead.
                let planned: Vec<String> =
                    self.histories[&update].iter().flat_map(Entry::planned).map(str::to_owned).collect();
                for n in 0..self.nodes.len() {
                    let off =
                        (self.off_for_long(n, now) || self.dead_for_long(w, n)) && planned.contains(&self.names[n]);
                    if off && !named.contains(self.names[n].as_str()) {
                        let what = format!("{} is not running, and the final event does not list it", self.names[n]);
                        self.violation("S6", now, what);
                    }
                    // A node that was since stopped externally may stay down, if the final event lists it as not
                    // running.
                    let theirs = self.nodes[n].stopped_externally && named.contains(self.names[n].as_str());
                    if self.nodes[n].ours && !theirs {
                        let what = format!(
                            "{} was stopped by us and is not back; the final event lists {named:?} as not running",
                            self.names[n]
                        );
                        self.violation("S6", now, what);
                    }
                }
            }
            return;
        };
        let takes_down = |e: &Entry| matches!(e.kind.as_str(), "InstanceStopRequested" | "TaskStarted");
        let mut earlier = self.histories[&update].iter().rev().skip(1).take_while(|e| e.kind != "NodeSelected");
        if takes_down(entry) && !earlier.any(takes_down) {
            self.nodes[n].was_down = self.nodes[n].unresponsive_since.is_some_and(|since| since + NOTICED_WITHIN < now);
        }
        // A broken replica that the update did not take out of service may be given up.
        let is_beyond_repair = n >= self.voters && self.nodes[n].was_down;
        if entry.kind == "TagRequested" && entry.removes() && is_beyond_repair && may_give_up(&self.histories[&update])
        {
            let is_off = w.instance_state(n) != InstanceState::Running;
            (self.nodes[n].ours, self.nodes[n].stopped_externally) = (false, is_off);
        }
        if entry.kind == "NodeSelected" {
            self.check_order(update, n, entry);
        }
        if entry.kind == "CaughtUp" {
            self.check_data_kept(w, update, n, entry);
            // The event may be committed long after it was sent.
            let said = self.sent.get(&entry.id).map_or(now, |(at, _)| *at);
            let level = self.caught_up_when_sent.get(&entry.id).and_then(|then| then.get(n).copied().flatten());
            if level.is_none_or(|at| said.saturating_sub(at) > NOTICED_WITHIN) {
                let state = w.own_state(n);
                self.violation("caught up", now, format!("{} has not caught up: it is {state}", self.names[n]));
            }
        }
    }

    /// S3: a voter that is down and still to be updated goes first, because it already weakens the quorum.
    fn check_order(&mut self, update: Uuid, n: usize, entry: &Entry) {
        let said = self.sent.get(&entry.id).map_or(entry.at, |(at, _)| *at);
        let history = &self.histories[&update];
        let lost = |m: usize| self.nodes[m].lost_since.is_some_and(|since| since + NOTICED_WITHIN < said);
        if is_rolling_back(history) || n < self.voters && lost(n) {
            return;
        }
        let named: Option<Vec<&Value>> = history[0].data.get("nodes").map(|_| history[0].list("nodes").collect());
        let results = crate::policy::results(history);
        let passed_over = (0..self.voters).find(|m| {
            let name = self.names[*m].as_str();
            let is_due = named.as_ref().is_none_or(|named| named.iter().any(|n| n.as_str() == Some(name)));
            *m != n && is_due && !results.contains_key(name) && lost(*m) && !self.is_mistaken_for(n, *m, said)
        });
        if let Some(m) = passed_over {
            let what = format!("{} is selected before {}, a voter that is down", self.names[n], self.names[m]);
            self.violation("S3", entry.at, what);
        }
    }

    /// Checks the claim that a node kept its data. A node that lost it receives the whole log again, which is more than
    /// it can have missed while stopped.
    fn check_data_kept(&mut self, w: &World, update: Uuid, n: usize, entry: &Entry) {
        let kept = entry.data.pointer("/dataKept/kept").and_then(Value::as_str);
        if kept != Some("yes") {
            return;
        }
        let is_its_stop = |e: &&Entry| {
            matches!(e.kind.as_str(), "InstanceStopRequested" | "TaskStarted") && e.text("node") == self.names[n]
        };
        let stop = self.histories[&update].iter().rev().find(is_its_stop);
        let is_emptied = |e: &&Entry| match e.kind.as_str() {
            "TaskStarted" => self.nodes[n].unmounted_since >= Some(e.at),
            _ => self.nodes[n].is_emptied,
        };
        let stop = stop.filter(is_emptied);
        let had = stop.and_then(|e| e.data.pointer("/baseline/nodeWriter")).and_then(Value::as_i64);
        let leader = w.leader().and_then(|l| w.own_writer(l));
        let (Some(had), Some(leader)) = (had, leader) else { return };
        // A process can be refilled and exit between two polls, so that the worker never sees how much it received.
        let of = |e: &Entry| e.text("instanceIdOfProcess").to_owned();
        let rejoined = self.histories[&update].iter().rev().find(|e| e.kind == "NodeRejoined");
        if rejoined.is_some_and(|first| of(first) != of(entry)) && leader as u64 <= w.config().catch_up_bytes_per_second
        {
            return;
        }
        // Up to half of a small log may be resent without suspicion. The extra 10% covers writes since the event was
        // sent.
        if leader > (2 * (leader - had) + leader / 2) * 11 / 10 {
            let how = entry.data.pointer("/dataKept/how").and_then(Value::as_str).unwrap_or_default();
            let what = format!("{} came back empty, but is reported to have kept its data: {how}", self.names[n]);
            self.violation("data", entry.at, what);
        }
    }

    /// Whether the instance has been off for so long that a worker must have seen it.
    fn off_for_long(&self, n: usize, now: Duration) -> bool {
        self.nodes[n].off_since.is_some_and(|since| now.saturating_sub(since) > DESCRIBED_WITHIN)
    }

    /// Gossip can drop a node that is down. If that node is a configured seed, the plan must report it as missing.
    fn check_missing_members(&mut self, w: &World, plan: &Entry) {
        let now = w.now();
        for n in 0..self.nodes.len().min(SEEDS) {
            // A terminated replica that gossip still lists has no instance to take its name from.
            let is_planned_by_address = n >= self.voters
                && w.instance_state(n) == InstanceState::Terminated
                && plan.planned().any(|node| node == self.addresses[n])
                && plan.failed_check("memberDown", &self.addresses[n]);
            if self.off_for_long(n, now)
                && !is_planned_by_address
                && plan.planned().all(|node| node != self.names[n])
                && !plan.failed_check("missingMember", &self.addresses[n])
            {
                self.violation(
                    "S6",
                    now,
                    format!("{} is not running, and the plan does not report it as missing", self.names[n]),
                );
            }
        }
    }

    /// Checks what holds for every mutating call. Returns its node and the active update, if there are both.
    fn any_call(
        &mut self,
        now: Duration,
        me: Incarnation,
        call: &dyn Display,
        target: Option<usize>,
    ) -> Option<(usize, Uuid)> {
        self.calls += 1;
        self.note(now, format_args!("{} calls: {call}", who(me)));
        if self.calls.is_multiple_of(CALLS_A_MINUTE) {
            let before = std::mem::replace(&mut self.counted_at, now);
            if now.saturating_sub(before) < MINUTE && !self.was_retried(now) {
                self.violation("spin", now, format!("{CALLS_A_MINUTE} calls since {:.1} s", before.as_secs_f64()));
            }
        }
        let Some(n) = target else {
            self.violation("S5", now, format!("{call}: not a node of this cluster"));
            return None;
        };
        let Some(update) = self.active else {
            self.violation("S4", now, format!("{call}: no update is active"));
            return None;
        };
        if self.history().iter().any(Entry::is_end) {
            self.violation("S4", now, format!("{call}: the update has ended"));
        }
        self.check_plan(now, n, call);
        Some((n, update))
    }

    /// Checks a mutating call as a worker makes it.
    pub fn call(&mut self, w: &World, me: Incarnation, call: &Call) {
        let now = w.now();
        let (kinds, target): (&[&str], Option<usize>) = match call {
            Call::StopInstance { instance } => (&["InstanceStopRequested"], self.of_instance(&instance.0)),
            Call::ModifyType { instance, .. } => (&["TypeModificationRequested"], self.of_instance(&instance.0)),
            Call::StartInstance { instance } => (&["InstanceStartRequested"], self.of_instance(&instance.0)),
            Call::RebootInstance { instance } => {
                (&["InstanceRebootRequested", "TaskStarted"], self.of_instance(&instance.0))
            }
            Call::Tag { instance, .. } | Call::Untag { instance, .. } => {
                (&["TagRequested"], self.of_instance(&instance.0))
            }
            Call::Resign { address } => {
                (&["ResignationRequested", "ElectionRequested"], self.of_address(&address.to_string()))
            }
            Call::SetPriority { address, .. } => {
                let kinds = &["PriorityLoweringRequested", "PriorityRestorationRequested", "ElectionPriorityRequested"];
                (kinds, self.of_address(&address.to_string()))
            }
        };
        let Some((n, update)) = self.any_call(now, me, call, target) else { return };
        let history = self.history().to_vec();
        if let Call::SetPriority { priority, .. } = call {
            let node = &mut self.nodes[n];
            // The worker cannot yet know of a priority that an operator set a moment ago.
            node.priority_disputed |= node.priority_set_at.is_some_and(|at| now.saturating_sub(at) < NOTICED_WITHIN);
            if *priority == node.priority {
                node.lowered_at = None;
            } else {
                node.lowered_at.get_or_insert(now);
            }
        }
        // A canary's election favours another voter instead.
        if matches!(call, Call::Resign { .. }) && self.current_node().is_some() {
            let turn = history.iter().rev().filter(|e| e.text("node") == self.names[n]);
            let lowered = turn.take_while(|e| e.kind != "NodeSelected").any(|e| e.kind == "PriorityLowered");
            // An operator may have lowered it.
            let is_own = |m: usize, process: ProcessId| process == w.process_id(m) && !process.0.is_nil();
            let priority = |m: usize| w.view(m).members.iter().find(|e| is_own(m, e.process)).map(|e| e.priority);
            let lowest =
                (0..self.voters).filter(|m| *m != n).all(|m| priority(m).is_none_or(|p| Some(p) > priority(n)));
            if !lowered && !lowest {
                self.violation("S10", now, format!("{call}: its priority was not lowered during this node update"));
            }
        }
        // A requested reboot takes the node out of service, as a stop does.
        let is_task = history.iter().rev().find(|e| e.is_intent()).is_some_and(|e| e.kind == "TaskStarted");
        if is_task && operation(&history) == "Scavenge" && matches!(call, Call::RebootInstance { .. }) {
            self.violation("S4", now, format!("{call}: the task is a scavenge"));
        }
        if let Call::StopInstance { .. } | Call::RebootInstance { .. } = call
            && self.runs_on.get(&me) == Some(&n)
        {
            self.violation("S9", now, format!("{call}: {} runs on it", who(me)));
        }
        let stop = match call {
            Call::RebootInstance { instance } if is_task => Some(Call::StopInstance { instance: instance.clone() }),
            _ => None,
        };
        let call = stop.as_ref().unwrap_or(call);
        self.check_intent(now, &history, n, me, kinds, call);
        // A node that does not come back is stopped again, regardless of the hooks.
        if matches!(call, Call::StopInstance { .. }) && !self.nodes[n].ours {
            self.check_drained(now, n);
        }
        if matches!(call, Call::StopInstance { .. } | Call::RebootInstance { .. }) {
            self.check_group_before_stop(w, n);
        }
        self.check_service(w, n, me, call);
        if is_task {
            // The instance keeps running, so a stop from now on is an external change.
            self.nodes[n].stop_called = None;
        }
        self.check_fencing_tag(now, &history, n, update, call);
        self.check_capacity(w, &history, n, call);
    }

    /// With capacity reservation, a serving node may be stopped only if a reservation for its current type was recently
    /// unused.
    fn check_capacity(&mut self, w: &World, history: &[Entry], n: usize, call: &Call) {
        let holds = history.first().is_some_and(|request| request.text("strategy").contains("WithCapacity"));
        let turn = history.iter().rev().take_while(|e| e.kind != "NodeSelected");
        let is_back = turn.into_iter().any(|e| e.kind == "InstanceStarted");
        let (Call::StopInstance { instance }, true, false) = (call, holds, is_back) else { return };
        let kind = (w.instance_type(n).to_owned(), w.zone_of(instance).unwrap_or_default());
        let since = self.free_at.get(&kind).copied();
        if since.is_none_or(|at| w.now().saturating_sub(at) > EC2_NOTICED_WITHIN) {
            let what = format!("{call}: no reservation has been unused for {} in {} since {since:?}", kind.0, kind.1);
            self.violation("capacity", w.now(), what);
        }
    }

    /// Records that a call had no effect.
    pub fn refused(&mut self, call: &Call) {
        if let Call::StopInstance { instance } = call
            && let Some(n) = self.of_instance(&instance.0)
        {
            self.nodes[n].stop_called = None;
        }
    }

    fn check_plan(&mut self, now: Duration, n: usize, call: &dyn Display) {
        let plan = self.history().iter().find(|e| e.kind == "UpdatePlanned").cloned();
        let plan = plan.as_ref();
        let mut members = plan.into_iter().flat_map(|p| p.list("members"));
        let planned = members.find(|m| m.get("node").and_then(Value::as_str) == Some(&self.names[n]));
        let instance = planned.and_then(|m| m.get("instance")).and_then(Value::as_str);
        if instance.and_then(|id| self.of_instance(id)) != Some(n) {
            self.violation("S5", now, format!("{call}: not in the plan"));
        }
        let voters = plan.and_then(|p| p.data.get("voters")).and_then(Value::as_u64);
        if voters != Some(self.voters as u64) {
            let what = format!("{call}: the plan says {voters:?} voters, {} are configured", self.voters);
            self.violation("S3", now, what);
        }
    }

    /// S4: a call must follow the caller's own recorded intent, once and in time, or be a recovery start.
    fn check_intent(
        &mut self,
        now: Duration,
        history: &[Entry],
        n: usize,
        me: Incarnation,
        kinds: &[&str],
        call: &Call,
    ) {
        let node = self.names[n].clone();
        let newest = history.iter().rev().find(|e| e.is_intent());
        let intent = newest.filter(|e| kinds.contains(&e.kind.as_str()) && e.text("node") == node);
        let mut why = Vec::new();
        match intent {
            None => why.push("its intent is not the latest committed intent".to_owned()),
            Some(e) => {
                if e.incarnation != Some(me.0) {
                    why.push("another worker recorded its intent".into());
                }
                match self.sent.get(&e.id) {
                    Some((first, _)) if now.saturating_sub(*first) <= ACT_WINDOW + Duration::from_millis(20) => {}
                    Some((first, _)) => {
                        why.push(format!("its intent was sent {:.1} s ago", now.saturating_sub(*first).as_secs_f64()));
                    }
                    None => why.push("its intent was never sent".into()),
                }
                if !self.called.insert(e.id) {
                    why.push("its call was made already".into());
                }
                let answered = history.iter().any(|f| {
                    f.revision > e.revision
                        && f.text("node") == node
                        && matches!(
                            f.kind.as_str(),
                            "InstanceStopped"
                                | "TypeModified"
                                | "InstanceStarted"
                                | "InstanceStartFailed"
                                | "LeadershipTransferred"
                                | "PriorityLowered"
                                | "PriorityRestored"
                                | "Tagged"
                                | "Untagged"
                                | "TaskEnded"
                        )
                });
                if answered {
                    why.push("its intent already has an outcome".into());
                }
                let asked_for = match call {
                    Call::ModifyType { to, .. } => e.text("type") == to.0,
                    Call::SetPriority { priority, .. } => {
                        e.data.get("priority").and_then(Value::as_i64) == Some(i64::from(*priority))
                    }
                    Call::Tag { value, .. } => e.text("value") == value && !e.removes(),
                    Call::Untag { value, .. } => e.text("value") == value && e.removes(),
                    Call::StopInstance { .. }
                    | Call::StartInstance { .. }
                    | Call::RebootInstance { .. }
                    | Call::Resign { .. } => true,
                };
                if !asked_for {
                    why.push("the call differs from its intent".into());
                }
            }
        }
        if why.is_empty() {
            let assigned = history.iter().rev().find(|e| e.kind == "WorkerAssigned");
            let taken_over = assigned.filter(|e| e.text("reason") != "admitted" && e.incarnation == Some(me.0));
            let quiet = taken_over
                .and_then(|e| self.sent.get(&e.id))
                .is_some_and(|(at, _)| now.saturating_sub(*at) < QUIET_AFTER_TAKEOVER);
            let returns = matches!(call, Call::ModifyType { .. } | Call::StartInstance { .. });
            if quiet && !returns {
                self.violation("S4", now, format!("{call}: too soon after a takeover"));
            }
            // A start normally proves that the event store accepted its intent. It proves nothing while a recovery
            // start is allowed, because that needs no intent.
            if let (Call::StartInstance { .. }, Some(update)) = (call, self.active)
                && !self.may_recovery_start(me, now)
            {
                self.is_served(me, update, now);
            }
            return;
        }
        // Without a valid intent, the call must be a recovery start.
        let stop = history.iter().rev().find(|e| e.kind == "InstanceStopRequested");
        // A worker that finds a stopped instance only by its tag cannot know who stopped it, or that EC2 refused to
        // remove the tag.
        let mut of_tag = history.iter().rev().filter(|e| matches!(e.kind.as_str(), "TagRequested" | "Untagged"));
        let last = of_tag.find(|e| e.text("node") == node);
        let is_found = matches!(call, Call::StartInstance { .. })
            && last.is_some_and(|e| e.kind == "TagRequested" && !e.removes() || !e.text("code").is_empty());
        let for_it = is_found || stop.is_some_and(|e| e.text("node") == node);
        let returns = match call {
            Call::StartInstance { .. } => true,
            Call::ModifyType { to, .. } => {
                stop.is_some_and(|e| e.list("returnTypes").any(|t| t.as_str() == Some(&to.0)))
            }
            Call::StopInstance { .. }
            | Call::RebootInstance { .. }
            | Call::Tag { .. }
            | Call::Untag { .. }
            | Call::Resign { .. }
            | Call::SetPriority { .. } => false,
        };
        let away = self.may_recovery_start(me, now);
        // EC2 can report stale state for a while, and starting a running instance has no effect.
        let runs = self.nodes[n].runs_since.is_some_and(|since| now.saturating_sub(since) >= EC2_NOTICED_WITHIN);
        if !(for_it && returns && away && !runs) {
            self.violation("S4", now, format!("{call}: {}", why.join(", ")));
        }
    }

    /// Whether this worker has been unable to append for long enough to allow a recovery start.
    fn may_recovery_start(&self, me: Incarnation, now: Duration) -> bool {
        let of = (me, self.active.unwrap_or_default());
        let up = self.came_up.get(&me).copied().unwrap_or_default();
        let since_up = StoreContact { last: up, outage_ended: None };
        self.store_contact.get(&of).unwrap_or(&since_up).was_unavailable(now, RECOVERY_AFTER)
            || self.written.get(&of).unwrap_or(&since_up).was_unavailable(now, RECOVERY_AFTER_WITH_LEADER)
    }

    /// S1, S2, S3, S6: checks a call against which nodes are serving.
    fn check_service(&mut self, w: &World, n: usize, me: Incarnation, call: &Call) {
        let now = w.now();
        let takes = matches!(call, Call::StopInstance { .. } | Call::Resign { .. });
        // A worker normally asks other nodes whether an unreachable node is serving. A single-node cluster has none to
        // ask (docs/reference/rare-cases.md).
        let can_know = self.nodes.len() > 1 || self.noticed_within == NOTICED_WITHIN_RELIABLY;
        if let Call::RebootInstance { .. } = call
            && can_know
            && let Some(since) =
                self.nodes[n].responsive_since.filter(|since| now.saturating_sub(*since) >= self.noticed_within)
        {
            let answered = now.saturating_sub(since).as_secs_f64();
            self.violation("reboot", now, format!("{call}: {} has been responding for {answered:.1} s", self.names[n]));
        }
        if !matches!(call, Call::ModifyType { .. } | Call::StartInstance { .. } | Call::RebootInstance { .. }) {
            let down: Vec<usize> = (0..self.nodes.len()).filter(|m| *m != n && self.nodes[*m].ours).collect();
            for m in down {
                let what = format!("{call}, while {} is down because of the update", self.names[m]);
                self.violation(if n < self.voters && m < self.voters { "S1" } else { "S6" }, now, what);
            }
        }
        if let Call::StopInstance { .. } = call {
            self.nodes[n].stop_called = Some(now);
            if let Some(since) = self.nodes[n].leads_since
                && now.saturating_sub(since) >= self.noticed_within
                && self.voters > 1
            {
                let what =
                    format!("{call} by {}: it has led for {:.1} s", who(me), now.saturating_sub(since).as_secs_f64());
                self.violation("S2", now, what);
            }
        }
        if let Call::StopInstance { .. } = call
            && !self.nodes[n].ours
        {
            // Stopping a voter has stricter requirements on the other voters, which are checked below. An unresponsive
            // replica blocks no stop.
            let beside = (0..self.voters).filter(|m| n >= self.voters && !self.is_mistaken_for(n, *m, now));
            let silent = |m: &usize| {
                self.nodes[*m]
                    .unresponsive_since
                    .filter(|since| now.saturating_sub(*since) >= self.loss_noticed_within(w, *m))
            };
            let silent: Vec<(usize, Duration)> = beside.filter_map(|m| Some((m, silent(&m)?))).collect();
            for (m, since) in silent {
                let for_ = now.saturating_sub(since).as_secs_f64();
                self.violation(
                    "S2",
                    now,
                    format!("{call}, while {} has been unresponsive for {for_:.1} s", self.names[m]),
                );
            }
        }
        let recovers = self.history().iter().rfind(|e| e.is_intent()).is_some_and(is_recovery);
        if takes && n < self.voters && self.voters > 2 && !self.nodes[n].ours && !recovers {
            self.check_recent_restarts(w, n, call);
        }
        // With two voters, the other voter cannot serve while the current node is down. A second stop of the current
        // node is then allowed, because it is part of restoring the quorum.
        let halved = self.voters == 2 && self.nodes[n].ours && matches!(call, Call::StopInstance { .. });
        if takes && n < self.voters && !halved {
            for m in (0..self.voters).filter(|m| *m != n) {
                if let Some(since) = self.nodes[m].lost_since
                    && now.saturating_sub(since) >= self.loss_noticed_within(w, m)
                {
                    let what = format!(
                        "{call}, while voter {} has been {} for {:.1} s",
                        self.names[m],
                        w.own_state(m),
                        now.saturating_sub(since).as_secs_f64()
                    );
                    self.violation("S3", now, what);
                }
                let level = self.nodes[m].caught_up_at;
                if level.is_none_or(|at| now.saturating_sub(at) >= self.lag_noticed_within) {
                    let what = format!("{call}, while voter {} has not been caught up since {level:?}", self.names[m]);
                    self.violation("S3", now, what);
                }
                let leads = self.nodes[m].leads_since.filter(|since| now.saturating_sub(*since) >= self.noticed_within);
                if let (Some(since), Call::Resign { .. }) = (leads, call) {
                    let leads = now.saturating_sub(since).as_secs_f64();
                    let what = format!("{call}, while {} has led for {leads:.1} s", self.names[m]);
                    self.violation("S2", now, what);
                }
            }
        }
    }

    /// No voter is taken out of service soon after another restarted unexpectedly. A voter that is already down is
    /// exempt.
    fn check_recent_restarts(&mut self, w: &World, n: usize, call: &Call) {
        let now = w.now();
        let answers = |m: usize| {
            self.nodes[m].responsive_since.is_some_and(|since| now.saturating_sub(since) >= self.noticed_within)
        };
        let is_young = |m: usize| {
            let age = w.process_age(m);
            let is_first_process = self.restarts[m].process_began.is_none();
            (is_first_process || self.nodes[m].restarted == Some(w.process_id(m)))
                && age + START_TIME_ERROR < STABLE_AFTER
                && answers(m)
                && !self.is_restart_waived(now.saturating_sub(age))
        };
        if let Some(m) = (0..self.voters).find(|m| *m != n && answers(n) && is_young(*m)) {
            let age = w.process_age(m).as_secs_f64();
            self.violation(
                "restart",
                now,
                format!("{call}, while {} has run for {age:.1} s since it restarted", self.names[m]),
            );
        }
    }

    /// Whether a `voterRestarted` waiver covers a process that started at `started`. The waiver must precede the plan,
    /// and covers only processes from before `UpdateAccepted`.
    fn is_restart_waived(&self, started: Duration) -> bool {
        let mut before_plan = self.history().iter().take_while(|e| e.kind != "UpdatePlanned");
        let has_waiver = before_plan.any(|e| e.kind == "CheckWaived" && e.text("check") == "voterRestarted");
        let accepted = self.history().iter().find(|e| e.kind == "UpdateAccepted");
        // The product compares wall-clock times, so the order is unreliable after a clock step.
        let was_stepped = self.clock_offset.iter().any(|(_, offset)| *offset != 0);
        has_waiver && (was_stepped || accepted.is_some_and(|e| started <= e.at + START_TIME_ERROR))
    }

    /// Checks the fencing tag: a stop requires this update's tag, another update's tag is never overwritten, and tags
    /// do not change while the node is out of service.
    fn check_fencing_tag(&mut self, now: Duration, history: &[Entry], n: usize, update: Uuid, call: &Call) {
        let long = |since: Option<Duration>| since.is_some_and(|at| now.saturating_sub(at) >= EC2_NOTICED_WITHIN);
        let (unfenced, anothers) = (long(self.nodes[n].unfenced_since), long(self.nodes[n].other_tag_since));
        if let Call::StopInstance { .. } = call
            && unfenced
        {
            self.violation("fence", now, format!("{call}: it does not carry the tag of {}", short(update)));
        }
        let (Call::Tag { value, .. } | Call::Untag { value, .. }) = call else { return };
        if !value.starts_with(&format!("{update}@")) {
            self.violation("fence", now, format!("{call}: the value is not one of {}", short(update)));
        }
        if let Call::Tag { .. } = call
            && anothers
        {
            self.violation("fence", now, format!("{call}: it has another update's tag"));
        }
        let of_node = history.iter().rev().filter(|e| e.text("node") == self.names[n]);
        let service = of_node.map(|e| (e.kind.as_str(), e.text("what")));
        let down = service
            .take_while(|(kind, _)| *kind != "NodeSelected")
            .find(|(kind, what)| matches!(*kind, "CaughtUp" | "InstanceStopRequested") || *what == "stopNotDone")
            .is_some_and(|(kind, _)| kind == "InstanceStopRequested");
        let is_given_up = n >= self.voters && !self.nodes[n].ours && may_give_up(history);
        if down && !is_given_up {
            self.violation("fence", now, format!("{call}: {} is out of service", self.names[n]));
        }
    }

    /// No tag is left on an instance, unless an event records that its removal failed.
    fn check_no_tags_left(&mut self, w: &World) {
        for n in 0..self.nodes.len() {
            let tag = w.facts().instances[n].details.tags.get(FENCE_TAG);
            // The tags of a terminated instance do not matter.
            let Some(tag) = tag.filter(|_| w.instance_state(n) != InstanceState::Terminated && !self.is_stuck_at(n))
            else {
                continue;
            };
            let whose = self.histories.iter().find(|(u, _)| tag.starts_with(&format!("{u}@")));
            let Some((update, history)) = whose else { continue };
            let last = history.iter().rev().find(|e| e.kind == "Untagged" && e.text("node") == self.names[n]);
            if last.is_none_or(|e| e.text("code").is_empty()) {
                let what = format!("{} still carries a tag of {}", self.names[n], short(*update));
                self.violation("fence", w.now(), what);
            }
        }
    }

    pub fn of_instance(&self, id: &str) -> Option<usize> {
        let had_it = |node: &NodeTruth| node.replacement.as_ref().is_some_and(|replacement| replacement.old.id.0 == id);
        self.instances.iter().position(|i| i == id).or_else(|| self.nodes.iter().position(had_it))
    }

    fn of_address(&self, address: &str) -> Option<usize> {
        self.addresses.iter().position(|a| a == address)
    }

    /// Checks the final state, after all faults are repaired and the update has ended.
    pub fn check_final_state(&mut self, w: &World, update: Uuid, calm: bool) {
        let now = w.now();
        // Only the start of a stopped node needs no recorded intent.
        let may_clean_up = !self.is_quorum_terminated(w);
        for n in 0..self.nodes.len() {
            if w.instance_state(n) != InstanceState::Running
                && !self.nodes[n].stopped_externally
                && !self.cannot_start(n)
            {
                let what = format!("{} is not running", self.names[n]);
                self.violation("S6", now, what);
            }
            let (priority, before) = (w.priority(n), self.nodes[n].priority);
            if may_clean_up && !self.is_stuck_at(n) && !self.nodes[n].priority_disputed && priority != before {
                let what = format!("{} is left with priority {priority}, it had {before}", self.names[n]);
                self.violation("S7", now, what);
            }
        }
        if may_clean_up {
            self.check_no_tags_left(w);
        }
        if may_clean_up && !self.is_stuck_after("Group") {
            self.check_groups_restored(w);
        }
        if may_clean_up && !self.is_stuck_after("CapacityRequested") {
            for reservation in w.reservations() {
                let what = format!("{} is left, for {}", reservation.id, reservation.instance_type);
                self.violation("reserved", now, what);
            }
        }
        let history = self.histories.get(&update).cloned().unwrap_or_default();
        let results = crate::policy::results(&history);
        // Use each node's last result, because an updated node may have been rolled back since.
        for e in results.values().filter(|e| e.kind == "NodeUpdated" || e.kind == "NodeRolledBack") {
            let Some(n) = self.names.iter().position(|name| name == e.text("node")) else { continue };
            let is = w.instance_type(n).to_owned();
            // A later update may have changed the type again.
            let again = self.histories.iter().filter(|(other, _)| **other != update).flat_map(|(_, h)| h);
            let mut again = again.filter(|f| f.text("node") == e.text("node"));
            // A type change during a recovery start has no `TypeModified` event, so also check the later update's node
            // results.
            let again = again.any(|f| match f.kind.as_str() {
                "TypeModified" => true,
                "NodeUpdated" | "NodeRolledBack" => f.text("type") == is,
                _ => false,
            });
            if is != e.text("type") && !self.nodes[n].type_changed_externally && !again {
                let what = format!("{} is {is}, its {} says {}", self.names[n], e.kind, e.text("type"));
                self.violation("S8", now, what);
            }
        }
        if calm {
            match history.iter().find(|e| e.kind == "UpdateCompleted") {
                Some(end) => self.check_leader_priority(w, end),
                None => self.violation("L1", now, "nothing went wrong, and the update did not complete".into()),
            }
            let for_canary = history.iter().filter(|e| e.kind == "ElectionRequested").count() as u64;
            if w.elections() > for_canary.max(1) {
                self.violation("S10", now, format!("nothing went wrong, and {} elections were held", w.elections()));
            }
            let stops = u32::from(!["Ec2InstanceReboot", "Scavenge", "Command"].contains(&operation(&history)));
            if self.nodes.iter().any(|n| n.stops != stops) {
                let what = format!("nothing went wrong, and instances were stopped {:?} times", self.stops());
                self.violation("S8", now, what);
            }
        }
    }
}

/// The id that a fact must have: the UUIDv5 of its stream, revision, type, incarnation and the SHA-256 of its data, one
/// per line.
fn derived_id(record: &Record, incarnation: Uuid) -> Uuid {
    let namespace = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0001);
    let mut name = format!("{}\n{}\n{}\n{incarnation}\n", record.stream, record.revision, record.event_type);
    for byte in Sha256::digest(&record.data) {
        let _ = write!(name, "{byte:02x}");
    }
    Uuid::new_v5(&namespace, name.as_bytes())
}

/// The strategy of an update's request, without its options.
pub fn operation(history: &[Entry]) -> &str {
    operation_of(history.first().map(|request| request.text("strategy")))
}

pub fn operation_of(strategy: Option<&str>) -> &str {
    strategy
        .filter(|name| !name.is_empty())
        .and_then(|name| name.split("With").next())
        .unwrap_or("Ec2InstanceTypeUpdate")
}

fn holder_of(history: &[Entry]) -> Option<Uuid> {
    history.iter().rev().find(|e| e.kind == "WorkerAssigned").and_then(|e| e.incarnation)
}

/// S8 and L3: checks a fact against the preceding events.
fn check_fact(history: &[Entry], entry: &Entry) -> Vec<(&'static str, String)> {
    let mut broken = Vec::new();
    let node = entry.text("node");
    if history.iter().any(Entry::is_end) && entry.kind != "CommandRefused" {
        broken.push(("S8", "after the end".into()));
    }
    let holder = holder_of(history);
    match entry.kind.as_str() {
        "WorkerAssigned" => {
            let named = entry.data.get("incarnation").and_then(Value::as_str).and_then(|i| i.parse::<Uuid>().ok());
            if named != entry.incarnation {
                broken.push(("S8", "it names a worker other than its writer".into()));
            }
            if named == holder {
                broken.push(("S8", "its writer already held the lease".into()));
            }
        }
        "UpdateRejected" | "CommandRefused" => {}
        // Any worker may end a cancelled request that no worker holds.
        "UpdateCancelled" | "UpdateSuperseded"
            if holder.is_none() && history.iter().any(|e| e.kind == "CancelRequested") => {}
        _ if holder != entry.incarnation => broken.push(("S8", "its writer does not hold the lease".into())),
        _ => {}
    }
    let once: &[&str] = &["UpdateAccepted", "UpdatePlanned"];
    if once.contains(&entry.kind.as_str()) && history.iter().any(|e| e.kind == entry.kind) {
        broken.push(("S8", "it is already recorded".into()));
    }
    let results = RESULTS;
    // After a retry or a rollback, a node that already has a result can be selected again.
    let last_result = history.iter().rposition(|e| results.contains(&e.kind.as_str()) && e.text("node") == node);
    let last_selected = history.iter().rposition(|e| e.kind == "NodeSelected" && e.text("node") == node);
    let current_node = last_selected > last_result;
    if results.contains(&entry.kind.as_str()) && last_result.is_some() && !current_node {
        // A failed node that is retried may turn out to be in the requested state already.
        let retried = last_result.is_some_and(|at| history[at..].iter().any(|e| e.kind == "UpdateResumed"));
        let skipped_again = entry.kind == "NodeSkipped" && (is_rolling_back(history) || retried);
        if !skipped_again {
            broken.push(("S8", "the node has a result already".into()));
        }
    }
    if entry.kind == "NodeSelected" {
        let again = last_result.is_some_and(|at| {
            let since = &history[at..];
            let retried = since.iter().any(|e| e.kind == "UpdateResumed");
            match &*history[at].kind {
                "NodeUpdated" => is_rolling_back(history),
                // A retry skipped it because it had the target type, but a rollback must still change it.
                "NodeSkipped" => is_rolling_back(history) || retried,
                _ => retried,
            }
        });
        if last_selected.is_some() && !again {
            broken.push(("S8", "the node was selected already".into()));
        }
        let nodes: BTreeSet<&str> =
            history.iter().filter(|e| e.kind == "NodeSelected").map(|e| e.text("node")).collect();
        let open = nodes.iter().any(|n| {
            let last =
                |kinds: &[&str]| history.iter().rposition(|e| kinds.contains(&e.kind.as_str()) && e.text("node") == *n);
            last(&["NodeSelected"]) > last(results)
        });
        if open {
            broken.push(("S8", "another node update is in progress".into()));
        }
    }
    // Each outcome belongs to exactly one intent.
    let intents: &[&str] = match entry.kind.as_str() {
        "InstanceStopped" => &["InstanceStopRequested"],
        "TypeModified" => &["TypeModificationRequested"],
        "InstanceStarted" => &["InstanceStartRequested"],
        // A failure to set the type is recorded as a failed start.
        "InstanceStartFailed" => &["InstanceStartRequested", "TypeModificationRequested"],
        "PriorityLowered" => &["PriorityLoweringRequested"],
        "LeadershipTransferred" => &["ResignationRequested"],
        "Tagged" => &["TagRequested"],
        _ => &[],
    };
    let by_recovery_start = entry.data.get("returnTicket").and_then(Value::as_bool) == Some(true);
    if !intents.is_empty() && !by_recovery_start {
        let open = |e: &&Entry| intents.contains(&e.kind.as_str());
        let last = history.iter().rev().find(|e| e.text("node") == node && (open(e) || e.kind == entry.kind));
        if last.filter(open).is_none() {
            broken.push(("S8", format!("no open {} precedes it", intents.join(" or "))));
        }
    }
    // A node update must not end while its instance has the tag. A terminated instance is exempt, however the update
    // ends later.
    let gone = |node: &str| {
        history
            .iter()
            .any(|e| e.kind == "NodeFailed" && e.text("node") == node && e.text("code") == "instanceTerminated")
    };
    let tagged = |node: &str| {
        let of_tag = |e: &&Entry| matches!(e.kind.as_str(), "TagRequested" | "Untagged") && e.text("node") == node;
        history.iter().rev().find(of_tag).is_some_and(|e| e.kind == "TagRequested")
    };
    let over = results.contains(&entry.kind.as_str()) && tagged(node);
    let left_tagged = |e: &Entry| e.kind == "NodeSelected" && tagged(e.text("node")) && !gone(e.text("node"));
    let ended = entry.is_end() && history.iter().any(left_tagged);
    if (over || ended) && entry.text("code") != "instanceTerminated" {
        broken.push(("fence", "the tag is still to be removed".into()));
    }
    // L3: a cancellation takes effect before the next stop. `policy.rs` checks pauses.
    if matches!(entry.kind.as_str(), "InstanceStopRequested" | "TaskStarted") {
        let last = |kinds: &[&str]| history.iter().rev().find(|e| kinds.contains(&e.kind.as_str()));
        let cancelled = last(&["CancelRequested"]).is_some_and(|e| e.revision > 0);
        let again = history
            .iter()
            .rev()
            .take_while(|e| e.kind != "NodeSelected")
            .any(|e| matches!(e.kind.as_str(), "InstanceStopped" | "TaskStarted"));
        if cancelled && (!again || entry.kind == "TaskStarted") {
            broken.push(("L3", "cancelled".into()));
        }
    }
    broken
}

/// Whether the update is rolling back, because of a command or because of its failure policy.
pub fn is_rolling_back(history: &[Entry]) -> bool {
    // A rollback before the plan is refused, because there is nothing to roll back.
    let planned = history.iter().position(|e| e.kind == "UpdatePlanned").unwrap_or(history.len());
    let by_command = history[planned..].iter().any(|e| e.kind == "RollbackRequested");
    let policy = history.first().is_some_and(|e| e.text("onFailure") == "rollBackAll");
    // An external change is not a node failure: the update pauses until an operator resumes it.
    let failed = history
        .iter()
        .any(|e| e.kind == "NodeFailed" || e.kind == "NodeRolledBack" && e.text("code") != "foreignChange");
    let holds = history.first().is_some_and(|e| e.text("onFailure") == "hold");
    by_command || policy && failed || !holds && history.iter().any(|e| e.kind == "CanaryFailed")
}

/// Whether the update is cancelled, is rolling back, or is the rollback of another.
fn may_give_up(history: &[Entry]) -> bool {
    is_rolling_back(history)
        || history.iter().any(|e| e.kind == "CancelRequested" || e.data.get("rollbackOf").is_some())
}

fn set(since: &mut Option<Duration>, holds: bool, now: Duration) {
    if holds {
        since.get_or_insert(now);
    } else {
        *since = None;
    }
}

pub fn short(update: Uuid) -> String {
    format!("u{}", update.as_u128() & 0xff)
}

/// Formats an incarnation. `w2.3` is the third process of worker 2.
pub fn who(incarnation: Incarnation) -> String {
    let n = incarnation.0.as_u128() & 0xffff_ffff;
    format!("w{}.{}", n >> 16, n & 0xffff)
}

//! Checks the invariants listed in ./README.md. The checker uses the true state of the simulated world (the calls
//! that were made, the events that a quorum of the event store acknowledged, the nodes that are serving) and the raw
//! JSON of the events. It shares no code with the product's decisions or call audit.

mod access;
mod bookings;
mod bug_queries;
mod calls;
mod calm;
mod canary;
mod data_loss;
mod disruptions;
mod down_members;
mod drift;
mod entry;
mod exits;
mod facts;
mod fence;
mod final_state;
mod foreign_request;
mod gates;
mod group_recovery;
mod groups;
mod hooks;
mod leadership;
mod license;
mod liveness;
mod members;
mod nodes;
mod other_installation;
mod other_name;
mod outages;
mod peer_calls;
mod preconditions;
mod quorum;
mod remedies;
mod restarts;
mod results;
mod runs;
mod scavenges;
mod stream;
mod undo;
mod upgrades;
mod verdicts;
mod waiting;
mod workers;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use esdb_rollout_core::domain::capacity::ReservationState;
use esdb_rollout_core::domain::ids::{Incarnation, ProcessId};
use esdb_rollout_core::domain::instance::FENCE_TAG;
use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

pub use canary::{canary_of, is_recovery};
pub use entry::{Entry, has_retry_of, is_rolling_back, operation, operation_of};
use entry::{
    RESULTS, answered_by, has_event, holder_of, is_follow_up, may_give_up, plan_of, planned_member, since_selection,
};
pub use exits::Exited;
pub use gates::FREEZES;
pub use hooks::{AFTER_NODE, BEFORE_NODE, WHILE_OUT};
use nodes::NodeTruth;
pub use outages::{HolderAccess, is_down, is_listed_alive, responds};
use workers::StoreContact;
pub use workers::StoreRequest;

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

/// The longest time from first sending an intent to making its call.
const ACT_WINDOW: Duration = Duration::from_secs(5);

/// A worker must have noticed an instance's state after this long: EC2's data can be 10 s old, its response can take 10
/// s, and the worker may act on it for a few seconds more.
const EC2_NOTICED_WITHIN: Duration = Duration::from_secs(30);

/// The number of nodes that every worker has as configured seeds.
pub const SEEDS: usize = 3;

/// Instances are described at least this often (every 15 s, slower while EC2 throttles).
const DESCRIBED_WITHIN: Duration = Duration::from_secs(100);

const MINUTE: Duration = Duration::from_secs(60);

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub rule: &'static str,
    pub at: Duration,
    pub what: String,
}

/// The first attempt to append an event.
#[derive(Clone, Copy, Debug)]
struct Sent {
    at: Duration,
    by: Incarnation,
}

/// The true state of a run, and the violations so far. A node is its index `n`, and the voters come first.
#[derive(Debug)]
pub struct Checker {
    voters: usize,
    /// Whether the cluster is its own event store.
    is_own_store: bool,
    pub access: access::AccessTruth,
    /// The instance and the host of each member in the plan of another name.
    pub planned_by_another_name: Vec<(String, String)>,
    versions: upgrades::Versions,
    /// Whether EC2 omits terminated instances.
    pub forgets_terminated: bool,
    /// For how long a stop hangs, by node.
    stop_hangs: BTreeMap<usize, Duration>,
    /// The last undo that an operator has sent, which may not be stored yet, and the update that it rolls back.
    pub last_undo_sent: Option<(Uuid, String)>,
    bookings: bookings::BookingTruth,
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
    /// The nodes that deny their peers after a restart, or did so before the repair.
    pub denying: BTreeSet<usize>,
    /// The nodes that their peers deny after a restart, or did before the repair.
    pub denied: BTreeSet<usize>,
    /// The lasting faults that have begun.
    pub lasting: Vec<crate::lasting::LastingFault>,
    /// How long a paused update has kept a drain or a reservation without need.
    paused_idly_for: Duration,
    /// The scavenges whose id reached the worker that started them.
    acknowledged_scavenges: BTreeSet<String>,
    /// Whether the request runs a command that declares no restart.
    pub command_leaves_nodes_serving: bool,
    /// Whether the command declares a reboot, and is configured to park without one.
    pub command_may_reboot_late: bool,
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
    /// The nodes whose reboot was given up after a failed command, which also bind that update itself.
    pub unreviewed_reboots: Vec<usize>,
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
    /// How far the event store's log has been read.
    read_to: usize,
    pub histories: BTreeMap<Uuid, Vec<Entry>>,
    /// Those of them that the event store no longer has.
    pub deleted_histories: Vec<Uuid>,
    pub admissions: Vec<(String, Uuid)>,
    /// The active update, according to the committed events.
    pub active: Option<Uuid>,
    /// When each event was first sent, and by which worker.
    sent: BTreeMap<Uuid, Sent>,
    /// The intents whose call has been made.
    called: BTreeSet<Uuid>,
    /// When each worker last had a response to an append to an update's stream, or to its driver's read of it.
    store_contact: BTreeMap<(Incarnation, Uuid), StoreContact>,
    /// When each worker's appends to an update's stream were last acknowledged in time for a call, and whether the
    /// latest one was.
    written: BTreeMap<(Incarnation, Uuid), StoreContact>,
    in_time: BTreeMap<(Incarnation, Uuid), bool>,
    /// The same for each worker's heartbeats.
    heartbeats: BTreeMap<Incarnation, (StoreContact, bool)>,
    came_up: BTreeMap<Incarnation, Duration>,
    /// When the process in each of the scenario's worker slots was last running.
    alive_at: BTreeMap<usize, exits::LastAlive>,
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
    /// The leader's process that those samples are from.
    led_last: Option<ProcessId>,
    /// Each step of the wall clock: its time, and the offset in seconds from then on.
    clock_offset: Vec<(Duration, i64)>,
    /// Each sleep of a worker's machine.
    sleeps: Vec<(Incarnation, std::ops::Range<Duration>)>,
    /// When a capacity reservation was last unused, by instance type and zone.
    free_at: BTreeMap<(String, String), Duration>,
}

fn stop_hang(fault: &Fault) -> Option<(usize, Duration)> {
    if let Fault::StopHangs { node, for_ } = fault { Some((*node, *for_)) } else { None }
}

impl Checker {
    pub fn new(world: &World) -> Self {
        let count = world.node_count();
        Checker {
            voters: world.config().voters,
            is_own_store: false,
            access: Default::default(),
            planned_by_another_name: Vec::new(),
            versions: upgrades::Versions::default(),
            forgets_terminated: false,
            stop_hangs: world.config().faults.iter().filter_map(stop_hang).collect(),
            last_undo_sent: None,
            bookings: Default::default(),
            runs: Vec::new(),
            restarts: vec![Default::default(); count],
            polls: Vec::new(),
            groups: groups::GroupTruth::new(world),
            group_recovery: Default::default(),
            outages: Default::default(),
            workloads: Default::default(),
            liveness: Default::default(),
            denying: BTreeSet::new(),
            denied: BTreeSet::new(),
            lasting: Vec::new(),
            sold_out: BTreeSet::new(),
            paused_idly_for: Duration::ZERO,
            acknowledged_scavenges: BTreeSet::new(),
            command_leaves_nodes_serving: false,
            command_may_reboot_late: false,
            maps_nodes: false,
            mistaken_replica: None,
            is_undisturbed: false,
            without_hooks: BTreeSet::new(),
            skipped: BTreeSet::new(),
            unreviewed_losses: Vec::new(),
            unreviewed_doubts: Vec::new(),
            unreviewed_reboots: Vec::new(),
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
            deleted_histories: Vec::new(),
            admissions: Vec::new(),
            active: None,
            sent: BTreeMap::new(),
            called: BTreeSet::new(),
            store_contact: BTreeMap::new(),
            written: BTreeMap::new(),
            in_time: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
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
            sleeps: Vec::new(),
            free_at: BTreeMap::new(),
        }
    }

    /// Applies the tighter bounds, for a scenario in which nothing disturbs the polling of the nodes.
    pub fn reliable_polling(&mut self) {
        self.noticed_within = NOTICED_WITHIN_RELIABLY;
        self.lag_noticed_within = LAG_NOTICED_WITHIN_RELIABLY;
    }

    fn polls_reliably(&self) -> bool {
        self.noticed_within == NOTICED_WITHIN_RELIABLY
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, at: Duration, what: impl std::fmt::Display) {
        let _ = writeln!(self.trace, "{:9.3} {what}", at.as_secs_f64());
    }

    pub fn violation(&mut self, rule: &'static str, at: Duration, what: String) {
        self.note(at, format_args!("!!! {rule}: {what}"));
        self.violations.push(Violation { rule, at, what });
    }

    fn was_just_retried(&self, now: Duration) -> bool {
        self.retried_at.is_some_and(|at| now.saturating_sub(at) < MINUTE)
    }

    /// The lease holder of the active update.
    pub fn holder(&self) -> Option<Incarnation> {
        holder_of(self.histories.get(&self.active?)?).map(Incarnation)
    }

    /// Records that the wall clock is wrong by `offset` seconds from now on.
    pub fn clock_stepped(&mut self, at: Duration, offset: i64) {
        self.clock_offset.push((at, offset));
    }

    fn has_clock_stepped(&self) -> bool {
        // The first entry is the start of the run.
        self.clock_offset.len() > 1
    }

    fn was_clock_ever_wrong(&self) -> bool {
        self.clock_offset.iter().any(|(_, offset)| *offset != 0)
    }

    /// The wall clock at `at`, or `None` within a second of a clock step.
    fn wall(&self, at: Duration) -> Option<jiff::Timestamp> {
        let mut steps = self.clock_offset.iter().skip(1);
        if steps.any(|(step, _)| at.abs_diff(*step) < Duration::from_secs(1)) {
            return None;
        }

        let (_, offset) = self.clock_offset.iter().rfind(|(since, _)| *since <= at)?;
        Some(START + jiff::SignedDuration::from_secs(*offset) + at)
    }

    /// Observes the cluster and the event store, and checks everything that has changed.
    pub fn observe(&mut self, cluster: &World, store: &World) {
        self.workloads.observe(cluster);
        self.observe_reservations(cluster);
        self.observe_store_leader(cluster.now(), store);
        self.is_own_store = std::ptr::eq(cluster, store);
        self.observe_groups(cluster);
        self.observe_nodes(cluster);
        self.observe_processes(cluster);
        self.observe_outages(cluster);
        self.observe_scavenges(cluster);
        self.observe_probe_writes(cluster);
        self.save_caught_up_times();
        self.read(cluster, store);
    }

    /// Notes which reservations have become active, and which of them are unused.
    fn observe_reservations(&mut self, w: &World) {
        for reservation in w.reservations().into_iter().filter(|r| r.state == ReservationState::Active) {
            self.reserved.insert(reservation.tag);
            if reservation.is_free {
                let type_and_zone = (reservation.instance_type.0, reservation.zone.unwrap_or_default());
                self.free_at.insert(type_and_zone, w.now());
            }
        }
    }

    /// The current node, according to the committed events.
    fn current_node(&self) -> Option<usize> {
        let last = self.history().iter().rfind(|e| e.is_one_of(RESULTS) || e.kind == "NodeSelected")?;
        if last.kind == "NodeSelected" { self.node_of(last) } else { None }
    }

    /// The node that has this instance, or had it before a replacement.
    pub fn of_instance(&self, id: &str) -> Option<usize> {
        let had_it = |node: &NodeTruth| node.replacement.as_ref().is_some_and(|replacement| replacement.old.id.0 == id);
        self.instances.iter().position(|i| i == id).or_else(|| self.nodes.iter().position(had_it))
    }

    fn of_address(&self, address: &str) -> Option<usize> {
        self.addresses.iter().position(|a| a == address)
    }
}

/// Keeps in `since` the time from which a condition has been true without interruption.
fn track_since(since: &mut Option<Duration>, is_true: bool, now: Duration) {
    if is_true {
        since.get_or_insert(now);
    } else {
        *since = None;
    }
}

/// Formats an update's id for the trace, by its last byte.
pub fn short(update: Uuid) -> String {
    format!("u{}", update.as_u128() & 0xff)
}

/// Formats an incarnation. `w2.3` is the third process of worker 2.
pub fn who(incarnation: Incarnation) -> String {
    let n = incarnation.0.as_u128() & 0xffff_ffff;
    format!("w{}.{}", n >> 16, n & 0xffff)
}

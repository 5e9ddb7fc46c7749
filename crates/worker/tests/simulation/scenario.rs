//! Generates a scenario from a seed: the cluster, the request, the faults and their rates, and timed acts. Most faults
//! are off in most seeds (swarm testing), so that each sometimes occurs alone.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::lifecycle::limits::FIRST_ANSWER_TIMEOUT;
use esdb_rollout_sim::model::{Fault, WorldConfig};
use esdb_rollout_sim::world::{DeniedNode, LicenseServer, Random, Shape};

use crate::apply::{self, Launch};
use crate::canary;
use crate::groups::{self, Groups};
use crate::lasting::{self, LastingFault};
use crate::maintenance::{self, Hooks, Script};
use crate::operator::{self, Operator};
use crate::preconditions::{self, Hazard};
use crate::rare;
use crate::scavenges::{self, ScavengeHistory};
use crate::shapes;
use crate::workloads::{self, Workloads};

/// A fault of the cluster or of a worker, or an operator's action. A `usize` is the index of a node or of a worker.
#[derive(Clone, Debug, PartialEq)]
pub enum Act {
    /// A fault that is never repaired.
    Breaks(LastingFault),
    /// A hazard begins, and lasts this long.
    Hazard(Hazard, Duration),
    Freeze(usize),
    Thaw(usize),
    Kill(usize),
    /// The process exits with code 0, and its supervisor does not restart it.
    Exit(usize),
    /// The process has never run, so gossip has only a placeholder for the node.
    NeverJoined(usize),
    /// Kills the current leader, which causes an unplanned election.
    KillLeader,
    FreezeLeader,
    /// An operator makes the leader resign.
    Resign,
    /// No follower can lead until the repair.
    CloseReplicationPorts,
    /// After its next restart, the node denies its peers' calls, until the repair.
    DeniesPeers(usize),
    /// After its next restart, the peers deny the node's calls, until the repair.
    DeniedByPeers(usize, DeniedNode),
    AcceptsPeers(usize),
    /// A copy of the cluster is restored, and its worker starts.
    RestoreCopy,
    /// The same, on instances that EC2 does not list for its worker.
    RestoreUnlistedCopy,
    /// From now on, EC2 does not describe a terminated instance.
    Ec2ForgetsTerminated,
    /// A user that is no operator requests an update that supersedes the active one.
    IntruderRequests,
    /// That user begins to write the heartbeats of a standing worker.
    IntruderBeats,
    /// Another client uses the reservation that is on offer.
    ClientUsesTheOffer,
    /// An admin soft-deletes this stream, unless the index lacks its mark, or a request may be under the offer.
    AdminDeletes(&'static str),
    OperatorStops(usize),
    OperatorStarts(usize),
    OperatorModifies(usize, &'static str),
    OperatorSetsPriority(usize, i32),
    /// Terminates the instance that the product has stopped, if there is one.
    OperatorTerminates,
    /// Resumes all processes of every Auto Scaling group, as Terraform does.
    OperatorResumesGroups,
    /// The node's group starts to terminate it. A lifecycle hook keeps it serving until the repair.
    GroupTerminates(usize),
    /// The node is `InService` again, which stands for its replacement.
    GroupReplaces(usize),
    /// The first instance starts or ceases to fail its status check.
    Impairs(bool),
    /// An installation with a different event store tags the instance, overwriting any existing tag.
    OperatorTags(usize),
    /// Removes the fencing tag, whichever update it belongs to.
    OperatorUntags(usize),
    /// Other customers take all EC2 capacity of this type, including any that is freed, until the repair.
    SellsOut(&'static str),
    /// EC2 refuses this many type changes.
    RefusesTypeChanges(u32),
    /// New reservations are pending for this long, until the repair. Those for a sold-out type then fail.
    ProvisionsSlowly(Duration),
    /// The node's volume hangs while its sockets stay open. If another voter is down, the event store has a leader but
    /// cannot commit.
    HangVolume(usize),
    FreeVolume(usize),
    /// Each append takes between this duration and twice as long.
    StoreIsSlow(Duration),
    StoreIsQuick,
    /// If the instance is stopped, its volume loses all but this percentage of its data.
    LoseData(usize, u32),
    /// An admin deletes the stream of the first update.
    DeleteHistory,
    /// The three `Store` acts apply only if the event store is a separate cluster.
    StoreLeaderDies,
    StoreFreezes,
    StoreThaws,
    /// Another party starts a scavenge on the node, or stops whichever scavenge is running there.
    OtherStartsScavenge(usize),
    OtherStopsScavenge(usize),
    CrashWorker(usize),
    /// The worker crashes, and is not restarted until everything is repaired.
    RetireWorker(usize),
    /// Sends SIGTERM to an `apply`.
    Interrupt(usize),
    PauseWorker(usize, Duration),
    /// The worker's subscription stays open but delivers nothing for this long.
    SilenceFeed(usize, Duration),
    /// The worker cannot reach the event store, the nodes or EC2 for this long.
    CutOff(usize, Side, Duration),
    /// Steps the wall clock of all machines by this many seconds.
    ClockSteps(i64),
    /// The same at this interval. That is never repaired.
    ClockKeepsStepping(i64, Duration),
    Command(Command),
    Booking(crate::bookings::BookingAct),
    /// An operator freezes the cluster for this long, or thaws it.
    FreezeCluster(Duration),
    ThawCluster,
}

/// The trigger of an act whose time is not known in advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cue {
    /// A worker has died.
    Crash,
    /// The second node's stop or task is announced.
    SecondNode,
    /// An update has parked.
    Park,
    /// The suspension of an Auto Scaling group is recorded.
    Suspension,
    /// An update has ended as superseded.
    Superseded,
    /// A plan has adopted an Auto Scaling group.
    Adoption,
    /// A node has caught up without its data.
    DataLoss,
    /// A node has caught up, and its data could not be verified.
    DataDoubt,
    /// A command has formatted a volume.
    Formatting,
    /// The first update has released its cluster, with a loss or doubt that nobody has reviewed.
    ReleaseWithFinding,
    /// A canary's first election is announced.
    Election,
    /// A canary has started to lead.
    CanaryLeads,
}

/// What a worker can be cut off from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Store,
    Nodes,
    Ec2,
}

/// What an operator appends, whether or not the update's state allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Pause,
    Resume,
    Cancel,
    Retry,
    /// A pause whose data is not an object.
    Garbage,
    /// The request is appended to the update's stream again.
    SecondRequest,
    /// A request for another update of the same cluster.
    Rival,
    Rollback,
    /// An approval (or, below, a retry) that refers to this revision, whichever event is there.
    Approve(u64),
    RetryOf(u64),
    /// A waiver of this check.
    Waive(&'static str),
    /// A request that supersedes the active update.
    Supersede,
    /// The same with another target type.
    SupersedeWith(&'static str),
    /// The same, with the digest of another plan, so that it is rejected once it has taken over.
    SupersedeOutdated,
    /// The same, paused from the start.
    SupersedePaused,
    /// The same from the operator of another cluster that has this one's name.
    SupersedeForTheCopy,
}

/// The rate of each fault between a worker and the world, in percent. 0 disables a fault.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Wire {
    /// An append never arrives.
    pub append_lost: u32,
    /// An append arrives, but its response is lost.
    pub append_response_lost: u32,
    /// An append arrives seconds after it timed out.
    pub append_late: u32,
    /// An append arrives twice.
    pub append_twice: u32,
    pub read_lost: u32,
    pub node_lost: u32,
    /// A node's response takes up to 2.9 s.
    pub node_slow: u32,
    /// A view shows a second leader (as real views do for up to 2.5 s after an election).
    pub view_contradicts: u32,
    pub node_call_refused: u32,
    pub node_call_response_lost: u32,
    /// A mutating EC2 call fails with one of [`EC2_CODES`] and has no effect.
    pub ec2_refused: u32,
    pub ec2_response_lost: u32,
    /// The call takes effect within ten seconds, but the worker gets no response.
    pub ec2_late: u32,
    pub describe_fails: u32,
    /// EC2 returns data that is up to ten seconds old.
    pub describe_stale: u32,
    /// An instance is missing in a description.
    pub describe_misses: u32,
    /// The maximum latency added to every response, in milliseconds.
    pub slow_ms: u64,
    /// The probability, in thousandths, that the worker crashes before or after an append or a mutating call.
    pub crash_permille: u32,
}

/// The EC2 error codes with which a mutating call can fail.
pub const EC2_CODES: &[&str] = &[
    "InsufficientInstanceCapacity",
    "InsufficientHostCapacity",
    "UnfulfillableCapacity",
    "ReservationCapacityExceeded",
    "VcpuLimitExceeded",
    "InstanceLimitExceeded",
    "InsufficientFreeAddressesInSubnet",
    "AttachmentLimitExceeded",
    "Unsupported",
    "InvalidParameterValue",
    "InvalidParameterCombination",
    "OperationNotPermitted",
    "IncorrectInstanceState",
    "InvalidInstanceID.NotFound",
    "RequestLimitExceeded",
    "UnauthorizedOperation",
    "AuthFailure",
    "InternalError",
    "ServiceUnavailable",
    "PendingVerification",
    "OptInRequired",
    "Blocked",
];

/// The error codes that a call can return although it took effect.
pub const UNKNOWN_OUTCOME_CODES: &[&str] =
    &["Timeout", "Timeout", "Unreachable", "Unreadable", "NoCode", "InternalError", "ServiceUnavailable"];

/// A single fault at a fixed point, for the exhaustive tests and the crash sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planned {
    pub site: Site,
    /// The index of the append or call, counted from 0 across all workers.
    pub at: usize,
    pub wrong: FaultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    /// An append to an update's stream, to the admissions of a cluster, or to the checkpoint.
    Append,
    /// A mutating call, a command or a hook.
    Call,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Refused with a transient error.
    Transient,
    /// Refused for lack of capacity.
    Capacity,
    /// Refused because the instance is still changing state.
    Unsettled,
    /// Refused until an operator fixes a permission.
    Unauthorized,
    /// Refused until the credentials are renewed.
    Credentials,
    /// Refused permanently.
    Permanent,
    /// The request takes effect, but the response is lost.
    ResponseLost,
    /// The request is lost.
    RequestLost,
    /// The response is a server error, and the request did (or, below, did not) take effect.
    ErrorAfterEffect,
    ErrorWithoutEffect,
    /// The request succeeds, and is delivered again after this many milliseconds.
    Twice(u64),
    /// The request arrives after the worker has timed out.
    Late,
    /// The worker crashes before sending the request.
    CrashBefore,
    /// The worker crashes after the request took effect, before it gets the response.
    CrashAfter,
    /// The worker crashes while the call is in flight or the command runs.
    CrashDuring,
}

/// Everything that determines a run.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub seed: u64,
    pub world: WorldConfig,
    pub shape: Shape,
    /// The cluster's uptime at the start of the run.
    pub ran_before: Duration,
    /// Whether the update streams live on another cluster.
    pub store_elsewhere: bool,
    pub workers: usize,
    /// The delay before each worker starts.
    pub worker_starts: Vec<Duration>,
    /// How many of the workers are `apply`. They come first, and are started again when they have exited.
    pub applies: usize,
    /// How `apply` is started, in order. Later ones, and all after the repair, are [`Launch::Finish`].
    pub launches: Vec<Launch>,
    /// A worker that runs on the machine of a node, and that node.
    pub on_a_node: Option<(usize, usize)>,
    /// The worker whose role lacks the permission to start instances, until the faults are repaired.
    pub may_not_start: Option<usize>,
    /// Whether the worker asks the nodes how many voters there are.
    pub ask_voters: bool,
    /// The `voters` in the configuration, if it is wrong.
    pub configured_voters: Option<usize>,
    /// Whether the configuration has the instance and address of every node.
    pub maps_nodes: bool,
    /// The only node in the configuration, if that is a replica which gossip has dropped together with a voter.
    pub mistaken_replica: Option<usize>,
    pub request: serde_json::Value,
    /// The checks that are waived in the same append as the request.
    pub waivers: Vec<&'static str>,
    /// The check that a superseding request waives.
    pub successor_waives: Option<&'static str>,
    /// The operator who responds when the update needs attention. If `None`, there is no response before the repair.
    pub operator: Option<Operator>,
    /// If set, only `on_call.rs` responds after the repair, and its first response takes this much longer.
    pub on_call_after: Option<Duration>,
    /// Whether the event store uses locks and reservations.
    pub is_restricted: bool,
    /// Whether that event store has a history instead, so that workers reject every request.
    pub is_open: bool,
    /// How long each worker assumes users, because the event store's `/info` fails.
    pub info_fails_for: Duration,
    /// The members in the plan of another name in the event store.
    pub other_name: Option<crate::other_name::Members>,
    /// The operator who repeats `rollback`.
    pub undo: Option<crate::undo::Undo>,
    /// Whether the resize is rolled back or retried after a later one, whose history is deleted.
    pub has_deleted_resize: bool,
    /// Whether options or operator commands may change the course of the update.
    pub steered: bool,
    pub first_answer_timeout: Duration,
    pub wire: Wire,
    pub acts: Vec<(Duration, Act)>,
    /// Acts that follow a cue, each after its delay.
    pub cued: Vec<(Cue, Duration, Act)>,
    pub planned: Option<Planned>,
    /// What the command does, if the request names it.
    pub script: Script,
    pub hooks: Hooks,
    pub groups: Option<Groups>,
    /// Used only if the request is for a scavenge.
    pub scavenges: ScavengeHistory,
    /// The most vCPUs that the nodes' license allows, or `None` if they have no license.
    pub licensed_vcpus: Option<u32>,
    pub preparation: crate::upgrades::Preparation,
    pub license_server: LicenseServer,
    /// The vCPUs that the leader needs, if a type may be too small.
    pub leader_load: Option<f64>,
    /// How long no write probe can connect.
    pub probe_blocked_for: Duration,
    /// Whether the instances have Terraform's client token, and the tag that accepts a resize nevertheless.
    pub launched_by_terraform: bool,
    /// The leader's projections and subscription groups.
    pub workloads: Option<Workloads>,
    /// Whether the nodes' types and results in the status are compared with the world, which no operator changes.
    pub checks_progress: bool,
    /// When a majority of the voters is repaired. Everything else is repaired a minute later.
    pub heal_at: Duration,
    /// The longest delay before a crashed worker is restarted.
    pub respawn: Duration,
    /// The update must end within this time after everything is repaired.
    pub ends_within: Duration,
}

/// Allows for the longest backoff: a start that has failed for ten minutes is retried every ten minutes.
const ENDS_WITHIN: Duration = Duration::from_secs(45 * 60);

/// The fencing tag of an update of another installation.
pub const OTHER_INSTALLATION_TAG: &str = "00000000-0000-4000-8000-00000000beef@7";

/// The target instance type.
pub const TARGET: &str = "m6i.xlarge";
/// The initial instance type.
pub const OLD: &str = "m6i.large";

impl Scenario {
    /// A scenario without faults.
    pub fn calm(seed: u64) -> Self {
        let mut r = Random::named(seed, "calm");
        let voters = 3;
        let replicas = 1;
        let count = voters + replicas;
        Scenario {
            seed,
            world: WorldConfig {
                seed,
                voters,
                replicas,
                addresses: (1..=count).map(|n| Address::new(format!("10.0.1.{n}"), 2113)).collect(),
                names: (1..=count).map(|n| format!("esdb-{n}")).collect(),
                version: if r.percent(50) { "23.10.5.0" } else { "24.10.14" }.into(),
                instance_type: OLD.into(),
                offered_types: [OLD, TARGET, "m6i.2xlarge"].map(|t| (t.to_owned(), "x86_64".to_owned())).to_vec(),
                ec2_stop: Duration::from_secs(4),
                ec2_start: Duration::from_secs(3),
                boot: Duration::from_secs(1),
                catch_up_bytes_per_second: 50_000_000,
                load_bytes_per_second: 50_000,
                initial_log_bytes: 2_000_000,
                faults: vec![],
            },
            shape: Shape::default(),
            ran_before: Duration::from_secs(24 * 3600),
            store_elsewhere: false,
            workers: 1,
            worker_starts: vec![Duration::ZERO],
            applies: 0,
            launches: vec![],
            on_a_node: None,
            may_not_start: None,
            ask_voters: false,
            configured_voters: None,
            maps_nodes: false,
            mistaken_replica: None,
            request: serde_json::json!({ "cluster": "prod", "targetInstanceType": TARGET, "by": "ann" }),
            waivers: vec![],
            successor_waives: None,
            operator: None,
            on_call_after: None,
            undo: None,
            has_deleted_resize: false,
            steered: false,
            first_answer_timeout: FIRST_ANSWER_TIMEOUT,
            wire: Wire::default(),
            acts: vec![],
            cued: vec![],
            planned: None,
            script: Script::UPGRADE,
            hooks: Hooks::default(),
            groups: None,
            is_restricted: false,
            is_open: false,
            info_fails_for: Duration::ZERO,
            other_name: None,
            scavenges: ScavengeHistory::default(),
            licensed_vcpus: None,
            preparation: crate::upgrades::Preparation::default(),
            license_server: LicenseServer::Reachable,
            leader_load: None,
            probe_blocked_for: Duration::ZERO,
            launched_by_terraform: false,
            workloads: None,
            checks_progress: false,
            heal_at: Duration::ZERO,
            respawn: Duration::from_secs(30),
            ends_within: ENDS_WITHIN,
        }
    }

    pub fn set_size(&mut self, voters: usize, replicas: usize) {
        self.world.voters = voters;
        self.world.replicas = replicas;
        self.world.addresses = (1..=voters + replicas).map(|n| Address::new(format!("10.0.1.{n}"), 2113)).collect();
        self.world.names = (1..=voters + replicas).map(|n| format!("esdb-{n}")).collect();
    }

    /// The timed acts, and then the cued ones.
    pub fn all_acts(&self) -> impl Iterator<Item = &Act> {
        self.acts.iter().map(|(_, act)| act).chain(self.cued.iter().map(|(.., act)| act))
    }

    /// Removes the faults that make a node lose its data.
    pub fn remove_data_losses(&mut self) {
        self.acts.retain(|(_, act)| !matches!(act, Act::LoseData(..)));
        self.world.faults.retain(|fault| !matches!(fault, Fault::ComesBackEmpty { .. }));
    }

    /// Whether nothing disturbs the workers' polling of the nodes.
    pub fn reliable_polling(&self) -> bool {
        let Wire { node_lost, node_slow, view_contradicts, slow_ms, .. } = self.wire;
        let is_wire_reliable = node_lost == 0 && node_slow == 0 && view_contradicts == 0 && slow_ms == 0;
        let is_interrupted = self.acts.iter().any(|(_, act)| {
            matches!(act, Act::PauseWorker(..) | Act::Hazard(Hazard::Sleeps(_), _) | Act::CutOff(_, Side::Nodes, _))
        });
        is_wire_reliable && !is_interrupted
    }

    /// The random scenario of this seed. The order of the draws, and of the generators, is part of every seed.
    pub fn drawn(seed: u64) -> Self {
        let mut r = Random::named(seed, "scenario");
        let mut s = Self::calm(seed);

        // A few seeds have none of the general faults.
        if r.percent(4) {
            groups::draw(&mut s);
            shapes::draw(&mut s);
            canary::draw(&mut s);
            return s;
        }

        draw_cluster(&mut r, &mut s);
        draw_workers(&mut r, &mut s);
        s.request = request(&mut r);
        s.wire = wire(&mut r);
        s.world.faults = world_faults(&mut r, s.world.names.len());
        s.heal_at = r.millis(60_000, 240_000);
        s.respawn = r.millis(200, 60_000);
        s.acts = acts(&mut r, &s);

        // Each of these has its own random number generator, and sees what the earlier ones have added.
        operator::draw(&mut s);
        rare::draw(&mut s);
        rare::draw_rarest(&mut s);
        hold_capacity(&mut s);
        maintenance::draw(&mut s);
        groups::draw(&mut s);
        scavenges::draw(&mut s);
        draw_server(&mut s);
        s.launched_by_terraform = Random::named(s.seed, "terraform").percent(50);
        workloads::draw(&mut s);
        apply::draw(&mut s);
        shapes::draw(&mut s);
        canary::draw(&mut s);
        draw_missing_permission(&mut s);
        draw_follow_up(&mut s);
        draw_failed_failover(&mut s);
        preconditions::draw(&mut s);
        lasting::draw(&mut s);
        crate::misleading::draw(&mut s);
        crate::reverted::draw(&mut s);
        shapes::draw_mistaken_replica(&mut s);
        crate::denials::draw(&mut s);
        crate::sleeps::draw(&mut s);
        crate::sleeps::draw_clock_steps(&mut s);
        crate::undo::draw(&mut s);
        crate::denied_peers::draw(&mut s);
        crate::restored_copy::draw(&mut s);
        crate::restriction::draw(&mut s);
        crate::other_name::draw(&mut s);
        lasting::draw_forgetting(&mut s);
        lasting::draw_replacing_command(&mut s);
        draw_license_server(&mut s);
        crate::bookings::draw(&mut s);
        crate::maintenance::draw_timeout(&mut s);
        crate::losses::draw_formatting(&mut s);
        crate::losses::draw_deletion(&mut s);
        crate::deleted_resize::draw(&mut s);
        crate::upgrades::draw(&mut s);
        s
    }

    /// Starts with the first node down, and supersedes the update when its data cannot be verified.
    pub fn with_update_after_doubt(mut self) -> Self {
        self.maps_nodes = true;
        self.acts.push((Duration::ZERO, Act::Exit(0)));
        self.cued.push((Cue::DataDoubt, Duration::ZERO, Act::Command(Command::Supersede)));
        self
    }

    /// Makes the first node lose its data, and supersedes the update at that moment.
    pub fn with_update_after_data_loss(mut self) -> Self {
        self.world.faults.push(Fault::ComesBackEmpty { node: 0 });
        self.cued.push((Cue::DataLoss, Duration::ZERO, Act::Command(Command::Supersede)));
        self
    }
}

/// Draws the cluster's size and speeds, and where the event store is.
fn draw_cluster(r: &mut Random, s: &mut Scenario) {
    s.world.replicas = usize::try_from(r.below(3)).unwrap_or(0);
    if r.percent(8) {
        s.world.voters = 5;
    }
    let has_few_voters = operator::few_voters(s);
    s.set_size(s.world.voters, s.world.replicas);

    let slow_stop = r.percent(20);
    let slow_start = r.percent(20);
    s.world.ec2_stop = r.millis(1_000, if slow_stop { 60_000 } else { 8_000 });
    s.world.ec2_start = r.millis(1_000, if slow_start { 40_000 } else { 6_000 });
    s.world.boot = r.millis(300, 4_000);

    if r.percent(15) {
        // Slow replication: a node takes up to minutes to catch up.
        s.world.initial_log_bytes = 10_000_000;
        s.world.catch_up_bytes_per_second = 100_000 + r.below(1_000_000);
    }

    s.store_elsewhere = r.percent(15) || has_few_voters;
}

fn draw_workers(r: &mut Random, s: &mut Scenario) {
    s.ask_voters = r.percent(30);
    s.workers = match r.below(10) {
        0..=4 => 1,
        5..=7 => 2,
        _ => 3,
    };

    let together = r.percent(50);
    s.worker_starts = (0..s.workers).map(|_| if together { Duration::ZERO } else { r.millis(0, 60_000) }).collect();
}

/// In some seeds with several workers, the first may not start instances.
fn draw_missing_permission(s: &mut Scenario) {
    if s.workers > 1 && Random::named(s.seed, "permissions").percent(10) {
        s.may_not_start = Some(0);
        s.steered = true;
    }
}

/// Often supersedes an update that has found a data loss or a doubt, with or without a waiver.
fn draw_follow_up(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "follow-up");
    if r.percent(70) && s.applies == 0 {
        s.cued.push((Cue::DataLoss, r.millis(0, 2_000), Act::Command(Command::Supersede)));
    }

    if r.percent(40) && s.applies == 0 {
        s.cued.push((Cue::DataDoubt, r.millis(0, 2_000), Act::Command(Command::Supersede)));
    }

    let waived = r.pick(&["earlierDataLoss", "earlierDataUnknown"]);
    s.successor_waives = if r.percent(40) { waived } else { None };
}

/// In some seeds, or with `ESDB_ROLLOUT_NO_FAILOVER` in all, no follower can lead until the repair.
fn draw_failed_failover(s: &mut Scenario) {
    let is_drawn =
        Random::named(s.seed, "failover").percent(2) || std::env::var_os("ESDB_ROLLOUT_NO_FAILOVER").is_some();
    if !is_drawn {
        return;
    }

    s.acts.insert(0, (Duration::ZERO, Act::CloseReplicationPorts));

    // A third resignation would follow two waits of five minutes. The limits of S6 do not allow for EC2 faults that
    // last so long.
    if s.world.faults.is_empty() && s.wire.ec2_refused == 0 {
        s.heal_at += Duration::from_secs(12 * 60);
    }
}

/// In some seeds that stop instances, requests capacity reservation and makes EC2 slow or short of capacity.
/// `ESDB_ROLLOUT_HOLD_CAPACITY` enables it in all such seeds.
fn hold_capacity(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "capacity");
    let strategy = s.request.get("strategy").and_then(|s| s.as_str()).unwrap_or("Ec2InstanceTypeUpdate").to_owned();
    let is_wanted = r.percent(12) || std::env::var_os("ESDB_ROLLOUT_HOLD_CAPACITY").is_some();
    let stops_instances = strategy.starts_with("Ec2Instance") && !strategy.ends_with("Reboot");
    if !is_wanted || !stops_instances {
        return;
    }

    maintenance::add_option(s, "WithCapacity");
    for instance_type in [OLD, TARGET] {
        if r.percent(35) {
            s.acts.push((r.millis(0, s.heal_at.as_millis() as u64), Act::SellsOut(instance_type)));
        }
    }

    if r.percent(50) {
        let longest = if r.percent(20) { 300_000 } else { 30_000 };
        s.acts.push((Duration::ZERO, Act::ProvisionsSlowly(r.millis(1, longest))));
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// Moves half of the scenarios to KurrentDB 26.0. Half of those have a license, which may be too small for a resize.
fn draw_server(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "server");
    if r.percent(50) {
        s.world.version = "26.0.3".into();
        s.licensed_vcpus = r.pick(&[None, None, Some(64), Some(2)]).flatten();
        s.steered |= s.licensed_vcpus == Some(2);
    }
}

/// Cuts the licensed nodes of some seeds off from the vendor. `ESDB_ROLLOUT_NO_VENDOR` does that in all seeds.
fn draw_license_server(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "license server");
    let is_forced = std::env::var_os("ESDB_ROLLOUT_NO_VENDOR").is_some();
    if is_forced {
        s.world.version = "26.0.3".into();
        s.licensed_vcpus.get_or_insert(64);
    }

    let is_drawn = r.percent(25) && s.licensed_vcpus.is_some();
    if is_drawn || is_forced {
        s.license_server = if r.percent(75) { LicenseServer::Lost } else { LicenseServer::NeverReached };
        s.steered = true;
    }
}

fn request(r: &mut Random) -> serde_json::Value {
    let mut request = serde_json::json!({ "cluster": "prod", "targetInstanceType": TARGET, "by": "ann" });
    if r.percent(20) {
        request["fallbackTypes"] = serde_json::json!(["m6i.2xlarge"]);
    }

    let named = std::env::var("ESDB_ROLLOUT_STRATEGY").ok();
    if r.percent(25) || named.is_some() {
        let strategies = ["Ec2InstanceRestart", "Ec2InstanceReboot", "Scavenge", "Command", "Command", "Command"];
        let drawn = r.pick(&strategies).expect("the list is not empty");
        let strategy = named.as_deref().unwrap_or(drawn);
        request = serde_json::json!({ "cluster": "prod", "strategy": strategy, "by": "ann" });
        if strategy == "Command" {
            request["run"] = serde_json::json!({ "command": "upgrade" });
        }
        if strategy == "Scavenge" && r.percent(50) {
            // Long enough to outlive a worker.
            request["scavenge"] = serde_json::json!({ "throttlePercent": 10 });
        }
    }

    if r.percent(10) {
        request["dwellSeconds"] = serde_json::json!(r.below(15));
    }

    if r.percent(10) {
        let gate = ["beforeLeader", "afterFirst", "eachNode"][r.below(3) as usize];
        request["gates"] = serde_json::json!([gate]);
    }

    if r.percent(10) {
        request["nodeTimeoutSeconds"] = serde_json::json!(20 + r.below(200));
    }
    request
}

fn wire(r: &mut Random) -> Wire {
    // A fault is enabled in this percentage of the seeds, with a rate from 1 to the maximum.
    let mut rate =
        |percent_of_seeds: u32, maximum: u64| if r.percent(percent_of_seeds) { 1 + r.below(maximum) as u32 } else { 0 };
    Wire {
        append_lost: rate(15, 30),
        append_response_lost: rate(20, 40),
        append_late: rate(15, 30),
        append_twice: rate(15, 60),
        read_lost: rate(15, 30),
        node_lost: rate(10, 15),
        node_slow: rate(10, 30),
        view_contradicts: rate(8, 10),
        node_call_refused: rate(12, 50),
        node_call_response_lost: rate(12, 50),
        ec2_refused: rate(20, 50),
        ec2_response_lost: rate(20, 60),
        ec2_late: rate(15, 60),
        describe_fails: rate(15, 50),
        describe_stale: rate(15, 60),
        describe_misses: rate(10, 30),
        slow_ms: u64::from(rate(10, 1500)),
        crash_permille: rate(30, 60),
    }
}

fn world_faults(r: &mut Random, count: usize) -> Vec<Fault> {
    let mut faults = Vec::new();
    let node = |r: &mut Random| r.below(count as u64) as usize;
    if r.percent(12) {
        let code = EC2_CODES[r.below(EC2_CODES.len() as u64) as usize].to_owned();
        let times = if r.percent(30) { u32::MAX } else { 1 + r.below(4) as u32 };
        let instance_type = if r.percent(80) { TARGET } else { OLD }.to_owned();
        faults.push(Fault::StartFails { instance_type, code, times });
    }

    if r.percent(10) {
        faults.push(Fault::ResignationsIgnored { times: 1 + r.below(3) as u32 });
    }

    if r.percent(10) {
        faults.push(Fault::ResignedLeaderWinsAgain { times: 1 + r.below(3) as u32 });
    }

    if r.percent(8) {
        faults.push(Fault::ComesBackEmpty { node: node(r) });
    }

    if r.percent(10) {
        let for_ = if r.percent(70) { Some(r.millis(1_000, 120_000)) } else { None };
        faults.push(Fault::StaysSilent { node: node(r), for_ });
    }

    for _ in 0..2 {
        if r.percent(10) {
            faults.push(Fault::ExitsOnceAfterRejoining { node: node(r) });
        }
    }

    if r.percent(10) {
        faults.push(Fault::Throttled { percent: 1 + r.below(60) as u32 });
    }

    if r.percent(10) {
        let reasons = [
            "Server.InsufficientInstanceCapacity",
            "Server.InternalError",
            "Client.InternalError",
            "Client.VolumeLimitExceeded",
        ];
        faults.push(Fault::FallsBackToStopped {
            node: Some(node(r)),
            reason: reasons[r.below(4) as usize].to_owned(),
            times: 1,
        });
    }
    faults
}

/// The kinds of timed act that a seed chooses from.
#[derive(Clone, Copy)]
enum ActKind {
    Freeze,
    Kill,
    Exit,
    KillLeader,
    FreezeLeader,
    StopAndStart,
    Start,
    ChangeType,
    SetPriority,
    LoseData,
    StoreLeaderDies,
    StoreFreezes,
    CrashWorker,
    PauseWorker,
    SilenceFeed,
    CutOff,
    StepClock,
    Command,
    Supersede,
}

impl ActKind {
    /// In the order in which they are drawn.
    const ALL: [Self; 19] = [
        Self::Freeze,
        Self::Kill,
        Self::Exit,
        Self::KillLeader,
        Self::FreezeLeader,
        Self::StopAndStart,
        Self::Start,
        Self::ChangeType,
        Self::SetPriority,
        Self::LoseData,
        Self::StoreLeaderDies,
        Self::StoreFreezes,
        Self::CrashWorker,
        Self::PauseWorker,
        Self::SilenceFeed,
        Self::CutOff,
        Self::StepClock,
        Self::Command,
        Self::Supersede,
    ];
}

/// Draws the timed acts, which begin before the repair.
fn acts(r: &mut Random, s: &Scenario) -> Vec<(Duration, Act)> {
    let mut acts = Vec::new();

    // Choose which kinds of act occur in this seed, and how many of each.
    for kind in ActKind::ALL {
        if r.percent(12) {
            for _ in 0..1 + r.below(3) {
                draw_act(r, s, kind, &mut acts);
            }
        }
    }

    if r.percent(8) {
        for _ in 0..1 + r.below(2) {
            draw_tag_change(r, s, &mut acts);
        }
    }

    acts.sort_by_key(|(at, _)| *at);
    acts
}

/// Adds one act of this kind, and the act that ends it, if it has one.
fn draw_act(r: &mut Random, s: &Scenario, kind: ActKind, acts: &mut Vec<(Duration, Act)>) {
    let end = s.heal_at.as_millis() as u64;
    let at = r.millis(0, end);
    let n = r.below(s.world.names.len() as u64) as usize;
    let voter = r.below(s.world.voters as u64) as usize;
    let worker = r.below(s.workers as u64) as usize;
    let later = at + r.millis(500, 60_000);

    match kind {
        ActKind::Freeze => acts.extend([(at, Act::Freeze(n)), (later, Act::Thaw(n))]),
        ActKind::Kill => acts.push((at, Act::Kill(n))),
        ActKind::Exit => acts.push((at, Act::Exit(n))),
        ActKind::KillLeader => acts.push((at, Act::KillLeader)),
        ActKind::FreezeLeader => {
            // The leader is not known in advance, so every voter is thawed.
            acts.push((at, Act::FreezeLeader));
            acts.extend((0..s.world.voters).map(|n| (later, Act::Thaw(n))));
        }
        ActKind::StopAndStart => acts.extend([(at, Act::OperatorStops(n)), (later, Act::OperatorStarts(n))]),
        ActKind::Start => acts.push((at, Act::OperatorStarts(n))),
        ActKind::ChangeType => {
            acts.push((at, Act::OperatorModifies(n, ["m6i.2xlarge", OLD, TARGET][r.below(3) as usize])))
        }
        ActKind::SetPriority => acts.push((at, Act::OperatorSetsPriority(voter, r.below(5) as i32 - 2))),
        ActKind::LoseData => {
            let has_data_loss = acts.iter().any(|(_, act)| matches!(act, Act::LoseData(..)));
            if !has_data_loss {
                let percent = r.below(101) as u32;
                // Attempted throughout the run, because it works only while the instance is stopped.
                acts.extend((0..end / 500).map(|i| (Duration::from_millis(i * 500), Act::LoseData(voter, percent))));
            }
        }
        ActKind::StoreLeaderDies if s.store_elsewhere => acts.push((at, Act::StoreLeaderDies)),
        ActKind::StoreFreezes if s.store_elsewhere => acts.extend([(at, Act::StoreFreezes), (later, Act::StoreThaws)]),
        ActKind::StoreLeaderDies | ActKind::StoreFreezes => acts.push((at, Act::KillLeader)),
        ActKind::CrashWorker => acts.push((at, Act::CrashWorker(worker))),
        ActKind::PauseWorker => acts.push((at, Act::PauseWorker(worker, r.millis(500, 90_000)))),
        ActKind::SilenceFeed => acts.push((at, Act::SilenceFeed(worker, r.millis(5_000, 120_000)))),
        ActKind::CutOff => {
            let side = [Side::Store, Side::Nodes, Side::Ec2][r.below(3) as usize];
            acts.push((at, Act::CutOff(worker, side, r.millis(500, 90_000))));
        }
        ActKind::StepClock => acts.push((at, Act::ClockSteps(r.below(7200) as i64 - 3600))),
        ActKind::Command => {
            let commands = [
                Command::Pause,
                Command::Resume,
                Command::Cancel,
                Command::Retry,
                Command::Garbage,
                Command::SecondRequest,
                Command::Rival,
            ];
            let command = r.pick(&commands).expect("the list is not empty");
            acts.push((at, Act::Command(command)));
            if command == Command::Pause {
                acts.push((later, Act::Command(Command::Resume)));
            }
        }
        ActKind::Supersede => acts.push((at, Act::Command(Command::Supersede))),
    }
}

/// Adds another installation's fencing tag, the removal of a tag, or both.
fn draw_tag_change(r: &mut Random, s: &Scenario, acts: &mut Vec<(Duration, Act)>) {
    let at = r.millis(0, s.heal_at.as_millis() as u64);
    let n = r.below(s.world.names.len() as u64) as usize;
    let later = at + r.millis(500, 60_000);

    match r.below(3) {
        0 => acts.extend([(at, Act::OperatorTags(n)), (later, Act::OperatorUntags(n))]),
        1 => acts.push((at, Act::OperatorTags(n))),
        _ => acts.push((at, Act::OperatorUntags(n))),
    }
}

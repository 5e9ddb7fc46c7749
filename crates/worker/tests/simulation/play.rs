//! Runs one scenario in virtual time, and returns the checker's findings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout_core::codec::Writer;
use esdb_rollout_core::domain::capacity::RESERVED_PLACES;
use esdb_rollout_core::domain::ids::{ClusterName, Incarnation, Revision, StreamName, UpdateId, WorkerName};
use esdb_rollout_core::domain::instance::{ACCEPTS_TAG, FENCE_TAG, InstanceState};
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::lifecycle::observed::Policy;
use esdb_rollout_core::ports::EventLog;
use esdb_rollout_core::ports::{Expected, NewEvent, SystemClock};
use esdb_rollout_rig::seeded::runtime::Builder;
use esdb_rollout_rig::users::{OPERATOR, logged_in};
use esdb_rollout_sim::model::{Fault, Reachability, WorldConfig};
use esdb_rollout_sim::ports::SimPorts;
use esdb_rollout_sim::world::{Random, SimWorld, World};
use esdb_rollout_store::index;
use esdb_rollout_worker::{ClusterHandle, Limits, StartPoint, Stop, Worker};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use crate::apply::{self, Launch};
use crate::bugs::Bug;
use crate::canary::ProbeClient;
use crate::deleted_resize::Operators;
use crate::incidents::IncidentCheck;
use crate::invariants::{Checker, Entry, FREEZES, HolderAccess, SEEDS, START, Violation, who};
use crate::lasting;
use crate::maintenance::Declared;
use crate::on_call::{Append, ON_CALL, OnCall, advised_launch, resign_as_advised};
use crate::operator::{self, Responder, answering};
use crate::ports::{FaultyPorts, Shared, SteppedClock, WorkerProcess};
use crate::preconditions::Hazard;
use crate::restored_copy;
use crate::restriction;
use crate::scenario::{Act, Command, Cue, OTHER_INSTALLATION_TAG, Scenario, Side, Wire};
use crate::status::StatusCheck;
use crate::undo::Undoer;

/// How often the checker observes the world between calls.
const OBSERVE_EVERY: Duration = Duration::from_millis(100);
/// The time from repairing a majority of the voters to repairing everything.
const REST_HEALS_AFTER: Duration = Duration::from_secs(60);
/// How long faults continue after the update has ended.
const AFTERMATH: Duration = Duration::from_secs(3);

/// How long requests that are still in flight get to arrive, before the final state is checked.
const SETTLES_WITHIN: Duration = Duration::from_secs(15);

/// The number of voters of a separate event store.
const STORE_VOTERS: usize = 3;

/// How often the operator of a cluster with lasting faults reads the status, in seconds.
const STATUS_EVERY: u64 = 5;
/// That operator's three updates must be over within this time.
const ON_CALL_FOR: Duration = Duration::from_secs(4 * 3600);

/// How often an operator makes a leader resign while the status advises that, in seconds.
const RESIGN_EVERY: u64 = 60;

/// How long the operator leaves a pause of `apply` to the next `apply`.
const EXITS_WITHIN: Duration = Duration::from_secs(60);

/// The id of the update that [`Command::Rival`] requests.
pub const RIVAL_UPDATE: Uuid = Uuid::from_u128(0xabc0_0002);

/// The id of the update that [`Command::SupersedeForTheCopy`] requests.
pub const REQUEST_FOR_THE_COPY: Uuid = Uuid::from_u128(0xabc0_2000);

/// The result of a run.
#[derive(Debug)]
pub struct Played {
    pub violations: Vec<Violation>,
    pub trace: String,
    /// The stored events of each update.
    pub histories: BTreeMap<Uuid, Vec<Entry>>,
    /// The type and code of the first update's final event, or `none`.
    pub verdict: String,
    pub calls: u64,
    pub lasted: Duration,
    /// The numbers of appends and of calls at which a fault can be planned, indexed by `Site`.
    pub counted: [usize; 2],
    /// How often each instance was stopped.
    pub stops: Vec<u32>,
}

impl Played {
    /// The scenario, and the lines of the trace that lead up to the first violation.
    pub fn excerpt(&self) -> String {
        let lines: Vec<&str> = self.trace.lines().collect();
        let first_violation = lines.iter().position(|line| line.contains("!!!")).unwrap_or(lines.len());

        // Line 0 is the scenario, which is always shown.
        let from = first_violation.saturating_sub(40).max(1);
        let to = (first_violation + 3).min(lines.len());
        format!("{}\n   …\n{}\n", lines.first().unwrap_or(&""), lines[from.min(to)..to].join("\n"))
    }
}

/// Runs a scenario on its own runtime.
pub fn play(scenario: &Scenario, bug: Option<Bug>) -> Played {
    let runtime = Builder::with_seed(scenario.seed).enable_time().start_paused(true).build().expect("a runtime");
    // Create the worlds inside the runtime, because they use its clock.
    runtime.block_on(async { Play::new(scenario.clone(), bug).run().await })
}

/// The process of a standing worker or of an `apply`.
struct Running {
    process: Arc<WorkerProcess>,
    task: JoinHandle<()>,
    /// `None` for a standing worker.
    apply: Option<Arc<apply::Handle>>,
}

impl Running {
    /// The worker that the process is running. An `apply` may have none.
    fn worker(&self) -> Option<Incarnation> {
        match &self.apply {
            Some(apply) => apply.worker(),
            None => Some(self.process.incarnation),
        }
    }

    fn can_use_store(&self) -> bool {
        !self.process.is_paused() && !self.process.is_cut(Side::Store)
    }

    fn reaches_ec2(&self) -> bool {
        !self.process.is_cut(Side::Ec2)
    }
}

/// One of the scenario's workers, across its restarts.
struct Slot {
    running: Option<Running>,
    /// The earliest start of the next process.
    comes_up: Instant,
    /// The number of processes and workers that the slot has had.
    incarnations: Arc<AtomicU32>,
    /// Whether it stays down until everything is repaired.
    is_retired: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Repair {
    /// A majority of the voters, and the event store.
    Majority,
    Everything,
}

/// The state of a run.
struct Play {
    scenario: Scenario,
    shared: Arc<Shared>,
    cluster: SimPorts,
    store: SimPorts,
    workers: Vec<Slot>,
    random: Random,
    /// When the worlds were created. The wall clock shows [`START`] at this instant.
    created: Instant,
    /// When the request was sent. The times in the scenario count from this instant.
    began: Instant,
    /// The scenario's own update, which is the first.
    update: Uuid,
    /// The number of superseding requests sent.
    superseding: u128,
    /// The number of stored requests of `on_call.rs`.
    on_call_requests: usize,
    /// Whether only that operator starts `apply`.
    follows_steps: bool,
    /// How that operator has decided to start the next one.
    advised_launch: Option<Launch>,
    /// The number of events that operators have sent, from which their ids are derived.
    commands: u32,
    /// Cloned by each command until it is written, so the reference count shows whether any is in flight.
    under_way: Arc<()>,
    responder: Responder,
    /// Whether everything is repaired.
    healed: bool,
    /// Acts whose cue has come, and when each is due.
    due: Vec<(Instant, Act)>,
    /// Whether any worker has died, which is [`Cue::Crash`].
    crashed: bool,
    /// Whether an operator has frozen the cluster, which must then be thawed after the repair.
    was_frozen: bool,
    /// Whether an operator of `bookings.rs` has acted.
    has_bookings: bool,
}

impl Play {
    fn new(scenario: Scenario, bug: Option<Bug>) -> Self {
        let seed = scenario.seed;
        let cluster = create_cluster(&scenario);
        let store = if scenario.store_elsewhere { create_separate_store(seed) } else { cluster.clone() };
        if let Some(groups) = &scenario.groups {
            cluster.with(|w| groups.create(w));
        }
        let checker = create_checker(&scenario, &cluster);

        let shared = Arc::new(Shared {
            cluster: cluster.clone(),
            store: store.clone(),
            store_elsewhere: scenario.store_elsewhere,
            checker: Mutex::new(checker),
            wire: scenario.wire.clone(),
            faulty: AtomicBool::new(true),
            appends_take: Mutex::new(None),
            clock_offset: Mutex::new(0),
            bug,
            planned: scenario.planned,
            script: scenario.script,
            group_access: scenario.groups.as_ref().map(|groups| groups.access).unwrap_or_default(),
            counted: Default::default(),
        });

        let began = Instant::now();
        Play {
            shared,
            cluster: SimPorts::new(cluster, seed),
            store: SimPorts::new(store, seed + 1),
            workers: scenario
                .worker_starts
                .iter()
                .map(|after| Slot {
                    running: None,
                    comes_up: began + *after,
                    incarnations: Arc::default(),
                    is_retired: false,
                })
                .collect(),
            random: Random::named(seed, "play"),
            created: began,
            began,
            update: Uuid::from_u128(0xabc0_0001),
            superseding: 0,
            on_call_requests: 0,
            follows_steps: false,
            advised_launch: None,
            commands: 0,
            under_way: Arc::default(),
            responder: Responder::default(),
            healed: false,
            due: Vec::new(),
            crashed: false,
            was_frozen: false,
            has_bookings: false,
            scenario,
        }
    }

    async fn run(mut self) -> Played {
        self.shared.note(format_args!("{:?}", self.scenario));
        if crate::scavenges::is_requested(&self.scenario) {
            crate::scavenges::prepare(&self.shared.cluster, &self.scenario.scavenges).await;
            self.began = Instant::now();
        }
        self.shared.checker(|c| c.access.has_users = self.scenario.is_restricted);
        // With assumed users, a worker's first write would ignore the earlier requests, as it does with real ones.
        let only_assumes_users = !self.scenario.is_restricted && !self.scenario.info_fails_for.is_zero();
        if self.scenario.is_open || only_assumes_users {
            restriction::initialise_without_locks(&*self.store.event_log()).await;
            self.began = Instant::now();
        }
        if let Some(members) = self.scenario.other_name {
            let planned = crate::other_name::store(members, &self.shared.cluster, &*self.store.event_log()).await;
            self.shared.checker(|c| c.planned_by_another_name = planned);
            self.began = Instant::now();
        }

        self.submit_request();

        let acts = std::mem::take(&mut self.scenario.acts);
        let is_calm = acts.is_empty()
            && !self.scenario.steered
            && self.scenario.wire == Wire::default()
            && self.scenario.world.faults.is_empty();
        let heal_quorum_at = self.began + self.scenario.heal_at;
        let mut heal_all_at = heal_quorum_at + if is_calm { Duration::ZERO } else { REST_HEALS_AFTER };

        let mut next_act = 0;
        let mut quorum_healed = false;
        let mut tick = self.began;
        let mut status = StatusCheck::new(self.scenario.checks_progress);
        if self.scenario.is_restricted && self.scenario.seed.is_multiple_of(2) {
            status = status.with_read_only_login(self.shared.bug != Some(Bug::TakesEveryLoginForAnOperators));
        }
        let mut incidents = IncidentCheck::default();
        let mut on_call = OnCall::of(&self.scenario);
        let mut undoer = Undoer::of(&self.scenario, self.update, self.shared.bug);
        let mut deleters = Operators::of(&self.scenario, self.update);
        loop {
            while let Some((at, act)) = acts.get(next_act)
                && self.began + *at <= tick
            {
                // Inject no faults after the repair, which comes early if all updates have ended.
                let is_before_repair = tick < heal_quorum_at && !self.healed;
                if is_before_repair || is_calm || matches!(act, Act::Breaks(_)) {
                    self.act(act.clone());
                }
                next_act += 1;
            }

            self.end_outdated_applies();
            self.tend_workers();
            if !self.healed {
                self.follow_cues(tick);
            }

            if !quorum_healed && tick >= heal_quorum_at {
                quorum_healed = true;
                self.heal(Repair::Majority);
            }
            if !self.healed && tick >= heal_all_at {
                self.healed = true;
                self.heal(Repair::Everything);
            }

            // A freeze whose append is still under way could be stored after the thaw.
            if self.healed && self.was_frozen && self.are_commands_stored() {
                self.was_frozen = false;
                self.act(Act::ThawCluster);
            }
            self.report_worker_availability();

            // A command that arrives after this point is seen by the next observation.
            let were_commands_stored = self.are_commands_stored();
            self.shared.observe(|c, w| c.lasting.iter().for_each(|fault| fault.persist(w)));
            if self.whole_second(tick) {
                self.check_periodic_rules(&mut status, &mut incidents);
            }

            self.answer();
            if let Some(undoer) = &mut undoer
                && were_commands_stored
            {
                self.let_undoer_act(undoer);
            }

            if let Some(deleters) = &mut deleters
                && were_commands_stored
                && self.ended()
            {
                let appends = self.shared.observe(|c, w| deleters.act(c, &self.shared.store, w.now()));
                appends.into_iter().for_each(|append| self.send(append));
            }

            let are_operators_done =
                undoer.as_ref().is_none_or(Undoer::is_done) && deleters.as_ref().is_none_or(Operators::are_done);
            if were_commands_stored && self.ended() && are_operators_done {
                let has_requests_left = on_call.as_ref().is_some_and(OnCall::has_requests_left);
                if self.healed && !has_requests_left {
                    break;
                }
                // All updates have ended, so repair early.
                heal_all_at = heal_all_at.min(tick + AFTERMATH);
            }

            if self.healed && self.whole_second(tick) {
                let is_over = self.operate_after_repair(tick, on_call.as_mut(), &status);
                if is_over {
                    break;
                }
            }

            let time_limit = if on_call.is_some() { ON_CALL_FOR } else { self.scenario.ends_within };
            if tick >= heal_all_at + time_limit {
                self.report_unfinished_update(time_limit);
                break;
            }

            tick += OBSERVE_EVERY;
            sleep_until(tick).await;
        }

        if self.ended() {
            self.shared.observe(|c, w| incidents.compare(c, w, &status, self.shared.bug));
        }

        sleep(SETTLES_WITHIN).await;
        let is_fault_free = is_calm && self.scenario.planned.is_none();
        self.shared.observe(|c, w| c.check_final_state(w, self.update, is_fault_free));
        let has_standing_worker = self.alive().any(|running| running.apply.is_none() && !running.task.is_finished());
        let leader = self.shared.store.with(|w| w.leader());
        let hangs = |n| self.shared.checker(|c| c.store_volume_hangs(n));
        if has_standing_worker && leader.is_some_and(|n| !hangs(n)) {
            self.shared.observe(|c, w| c.check_offer(w.now()));
        }
        self.finish()
    }

    /// Appends the scenario's request and its waivers.
    fn submit_request(&mut self) {
        let mut events = vec![("UpdateRequested", self.scenario.request.clone())];
        events.extend(self.scenario.waivers.iter().map(|check| ("CheckWaived", waiver(check))));
        self.append_all(UpdateId(self.update).stream(), events, None);
    }

    /// Whether no operator's append is in flight.
    fn are_commands_stored(&self) -> bool {
        Arc::strong_count(&self.under_way) == 1
    }

    /// Checks the rules that apply each second, whether or not there is a new event.
    fn check_periodic_rules(&self, status: &mut StatusCheck, incidents: &mut IncidentCheck) {
        let holder = self.holder_access();
        let has_hooks = self.a_live_process_has_the_hooks();
        let Wire { ec2_refused, ec2_late, .. } = self.scenario.wire;
        let are_credentials_expired = self.shared.cluster.with(|w| w.rejects_credentials());
        let holder_reaches_aws = holder.observes && ec2_refused + ec2_late == 0 && !are_credentials_expired;

        self.shared.observe(|c, w| {
            status.compare(c, w);
            incidents.compare(c, w, status, self.shared.bug);
            c.check_outages_recorded(w, holder);
            c.check_suspended_again(w, holder_reaches_aws);
            c.check_waiting(w, holder, has_hooks);
        });
    }

    fn let_undoer_act(&mut self, undoer: &mut Undoer) {
        let has_ended = self.ended();
        for append in self.shared.observe(|c, w| undoer.act(c, w, has_ended)) {
            self.send(append);
        }
    }

    /// What the operators do each second once everything is repaired. Returns whether the run is over.
    fn operate_after_repair(&mut self, tick: Instant, on_call: Option<&mut OnCall>, status: &StatusCheck) -> bool {
        let second = (tick - self.began).as_secs();
        self.repair_nodes();
        if second.is_multiple_of(RESIGN_EVERY) {
            self.shared.observe(|c, w| resign_as_advised(&status.shown(w).0, c, w));
        }

        let Some(on_call) = on_call else {
            self.unblock_updates();
            return false;
        };
        if !second.is_multiple_of(STATUS_EVERY) {
            return false;
        }
        self.attend(on_call, status)
    }

    /// L1: reports an update that has exceeded its time limit, unless terminations by Auto Scaling groups have
    /// left the cluster without a quorum.
    fn report_unfinished_update(&self, time_limit: Duration) {
        if self.shared.observe(|c, w| c.is_quorum_terminated(w)) {
            return;
        }

        let now = self.shared.cluster.with(|w| w.now());
        let what =
            format!("all faults have been repaired for {} s, and the update has not ended", time_limit.as_secs());
        self.shared.checker(|c| {
            c.check_served(now);
            c.violation("L1", now, what);
        });
    }

    /// Stops the workers, and collects the checker's findings.
    fn finish(&mut self) -> Played {
        for slot in &mut self.workers {
            if let Some(running) = slot.running.take() {
                running.task.abort();
            }
        }

        let lasted = self.began.elapsed();
        let counted = self.shared.counted.each_ref().map(|count| count.load(Ordering::SeqCst));
        self.shared.checker(|c| Played {
            violations: std::mem::take(&mut c.violations),
            verdict: verdict(c, self.update),
            trace: std::mem::take(&mut c.trace),
            calls: c.calls,
            lasted,
            counted,
            stops: c.stops(),
            histories: std::mem::take(&mut c.histories),
        })
    }

    /// Lets the operator respond to the status. Returns whether the run is over.
    fn attend(&mut self, on_call: &mut OnCall, status: &StatusCheck) -> bool {
        let has_ended = self.ended();

        // An `apply` on a member needs a second one, on another machine.
        self.follows_steps = self.scenario.applies == self.scenario.workers
            && self.scenario.on_a_node.is_none()
            && self.shared.checker(|c| status.shows_the_only_open_update(c));

        let is_unattended = self.follows_steps && self.running().next().is_none();
        let mut unattended = None;
        self.advised_launch = None;
        if is_unattended {
            let account = self.shared.observe(|_, w| status.unattended(w));
            self.advised_launch = self.shared.observe(|c, w| advised_launch(&account, c, w.now()));
            unattended = Some(account);
        }

        let (append, is_over) = self.shared.observe(|c, w| {
            let (account, history) = status.shown(w);
            let has_alert = account.status.alerts().next().is_some();
            let is_parked = account.progress.verdict.name() == "parked";
            let is_over = c.check_liveness(w.now(), has_alert, is_parked);

            // Between two updates, the status is still that of the first.
            let is_current = has_ended || (c.active.is_some() && history.state().end.is_none());
            let may_act = is_current && !is_over && self.are_commands_stored();
            if !may_act {
                return (None, is_over);
            }

            let account = unattended.as_ref().unwrap_or(&account);
            (on_call.attend(account, history, has_ended, c, w.now()), is_over)
        });

        if let Some(append) = append {
            self.send(append);
        }
        is_over
    }

    /// Appends an operator's command, or its request with the scenario's waivers.
    fn send(&mut self, Append { update, after, kind, data }: Append) {
        self.shared.note(format_args!("operator sends {kind} {data}"));
        if let Some(undone) = data["rollbackOf"].as_str() {
            self.shared.checker(|c| c.last_undo_sent = Some((update, undone.to_owned())));
        }

        let mut events = vec![(kind, data)];
        if kind == "UpdateRequested" {
            events.extend(self.scenario.waivers.iter().map(|check| ("CheckWaived", waiver(check))));
        }
        self.append_all(UpdateId(update).stream(), events, after.map(Revision));
    }

    fn is_recorded(&self, kind: &str) -> bool {
        self.shared.checker(|c| c.histories.values().flatten().any(|e| e.kind == kind))
    }

    fn has_occurred(&self, cue: Cue) -> bool {
        match cue {
            Cue::Crash => self.crashed,
            Cue::Park => self.is_recorded("UpdateParked"),
            Cue::Suspension => self.is_recorded("GroupSuspended"),
            Cue::Superseded => self.is_recorded("UpdateSuperseded"),
            Cue::Adoption => {
                self.shared.checker(|c| c.histories.values().flatten().any(|e| e.data["adoptedGroups"].is_array()))
            }
            Cue::Election => self.is_recorded("ElectionRequested"),
            Cue::CanaryLeads => self.is_recorded("CanaryStarted"),
            Cue::DataDoubt => {
                self.shared.checker(|c| !c.unreviewed_doubts.is_empty() || !c.unreviewed_reboots.is_empty())
            }
            Cue::DataLoss => self.shared.checker(|c| !c.unreviewed_losses.is_empty()),
            Cue::Formatting => self.shared.checker(|c| c.has_formatted_a_volume()),
            Cue::ReleaseWithFinding => self.shared.checker(|c| {
                let mut findings = c.unreviewed_losses.iter().chain(&c.unreviewed_doubts);
                c.active != Some(self.update) && findings.any(|(update, _)| *update == self.update)
            }),
            Cue::SecondNode => self.shared.checker(|c| {
                let history = c.histories.get(&self.update).into_iter().flatten();
                let intents = history.filter(|e| matches!(e.kind.as_str(), "InstanceStopRequested" | "TaskStarted"));
                let nodes: BTreeSet<_> = intents.map(|e| e.text("node")).collect();
                nodes.len() >= 2
            }),
        }
    }

    /// Performs the acts whose cue has occurred and whose delay has passed.
    fn follow_cues(&mut self, tick: Instant) {
        for (cue, delay, act) in std::mem::take(&mut self.scenario.cued) {
            if self.has_occurred(cue) {
                self.due.push((tick + delay, act));
            } else {
                self.scenario.cued.push((cue, delay, act));
            }
        }

        while let Some(index) = self.due.iter().position(|(due, _)| *due <= tick) {
            let (_, act) = self.due.remove(index);
            self.act(act);
        }
    }

    /// The slots' processes, including those that have died since the last `tend_workers`.
    fn running(&self) -> impl Iterator<Item = &Running> {
        self.workers.iter().filter_map(|slot| slot.running.as_ref())
    }

    fn alive(&self) -> impl Iterator<Item = &Running> {
        self.running().filter(|running| !running.process.is_dead())
    }

    /// Reports to the checker whether some worker can act, and whether the lease holder is alive. A lease holder that
    /// cannot reach EC2 hands the update over only once. Its successor may be unable to reach EC2 too.
    fn report_worker_availability(&self) {
        // An `apply` counts even while it runs no worker, because it must start one when that is needed.
        let is_any_unhindered = self.alive().any(|running| running.can_use_store() && running.reaches_ec2());
        let now = self.shared.cluster.with(|w| w.now());
        let store_responds =
            self.shared.store.with(|w| (0..w.config().voters).any(|n| w.reachability(n) == Reachability::Answers));

        self.shared.checker(|c| {
            let holder = c.holder().and_then(|holder| self.alive().find(|running| running.worker() == Some(holder)));
            let can_reach_node = match holder {
                Some(holder) => holder.reaches_ec2(),
                // If no voter of the event store responds, only the lease holder can know about the current node.
                None => store_responds,
            };

            // A denied worker cannot take over, so only the lease holder can start the node.
            let is_denied = c.denial(now).is_some();
            let can_hold_lease = !is_denied || holder.is_some_and(Running::can_use_store);
            let can_act = is_any_unhindered && can_reach_node && can_hold_lease;
            c.set_worker_availability(can_act, holder.is_some());

            let candidates = self.alive().filter(|running| running.can_use_store()).filter_map(Running::worker);
            let served_for = if is_denied { Duration::ZERO } else { OBSERVE_EVERY };
            c.may_take_over(now, candidates, served_for);

            for running in self.alive() {
                let is_standing = running.apply.is_none();
                c.is_alive(running.process.slot(), is_standing, now);
            }
        });
    }

    /// Whether the lease holder can observe the cluster, and record what it observes, without any fault.
    fn holder_access(&self) -> HolderAccess {
        let Some(holder) = self.shared.checker(|c| c.holder()) else { return HolderAccess::default() };
        let Some(Running { process, .. }) = self.running().find(|running| running.worker() == Some(holder)) else {
            return HolderAccess::default();
        };
        if process.is_dead() || process.is_paused() {
            return HolderAccess::default();
        }

        let Wire { node_lost, node_slow, describe_fails, describe_stale, describe_misses, slow_ms, .. } =
            self.scenario.wire;
        let Wire { append_lost, append_response_lost, append_late, read_lost, ec2_refused, ec2_late, .. } =
            self.scenario.wire;
        let is_reliable = |faults: &[u32]| self.healed || (slow_ms == 0 && faults.iter().all(|percent| *percent == 0));
        let observes = is_reliable(&[node_lost, node_slow, describe_fails, describe_stale, describe_misses])
            && !process.is_cut(Side::Nodes)
            && !process.is_cut(Side::Ec2);

        let records = observes
            && is_reliable(&[append_lost, append_response_lost, append_late, read_lost, ec2_refused, ec2_late])
            && (self.healed || self.shared.appends_take.lock().unwrap().is_none())
            && !process.is_cut(Side::Store)
            && self.shared.observe(|c, w| c.serves(holder) && c.denial(w.now()).is_none());
        HolderAccess { observes, records }
    }

    fn a_live_process_has_the_hooks(&self) -> bool {
        self.alive().any(|running| self.scenario.hooks.missing_on != Some(running.process.slot()))
    }

    fn whole_second(&self, tick: Instant) -> bool {
        (tick - self.began).subsec_millis() == 0
    }

    /// Whether every update has ended, and the cluster is released.
    fn ended(&self) -> bool {
        self.shared.checker(|c| {
            let has_ended =
                |update: &Uuid| c.histories.get(update).is_some_and(|history| history.iter().any(Entry::is_end));
            has_ended(&self.update) && c.active.is_none() && c.histories.keys().all(has_ended)
        })
    }

    /// The node on whose machine a worker runs.
    fn node_under(&self, worker: usize) -> Option<usize> {
        let (slot, node) = self.scenario.on_a_node?;
        (slot == worker).then_some(node)
    }

    /// An `apply` runs only one update, so the operator of `on_call.rs` kills it when it has made another request.
    fn end_outdated_applies(&mut self) {
        let requests = self.shared.checker(|c| c.histories.values().filter(|h| h[0].text("by") == ON_CALL).count());
        let has_new_request = requests > self.on_call_requests;
        self.on_call_requests = requests;

        if has_new_request {
            for apply in self.running().filter(|running| running.apply.is_some()) {
                apply.process.end();
            }
        }
    }

    /// Starts workers that are due, and notices those that died.
    fn tend_workers(&mut self) {
        for i in 0..self.workers.len() {
            let now = Instant::now();
            let is_machine_off = self
                .node_under(i)
                .is_some_and(|n| self.shared.cluster.with(|w| w.instance_state(n) != InstanceState::Running));

            let is_gone =
                |running: &mut Running| is_machine_off || running.process.is_dead() || running.task.is_finished();
            if let Some(running) = self.workers[i].running.take_if(is_gone) {
                self.crashed |= is_machine_off || running.process.is_dead();
                running.task.abort();
                running.process.end();
                self.workers[i].comes_up = now + self.restart_delay(&running);

                self.shared.note(format_args!("{} is gone", who(running.process.incarnation)));
                let now = self.shared.cluster.with(|w| w.now());
                self.shared.checker(|c| c.worker_dies(now));
            }

            let slot = &self.workers[i];
            let is_wanted = !self.follows_steps || self.advised_launch.is_some();
            let is_due = slot.running.is_none() && slot.comes_up <= now;
            let is_retired = slot.is_retired && !self.healed;
            if is_wanted && is_due && !is_machine_off && !is_retired {
                self.workers[i].running = Some(self.spawn(i));
            }
        }
    }

    /// How long a slot stays empty after its process has gone.
    fn restart_delay(&mut self, gone: &Running) -> Duration {
        if !self.healed {
            let longest = self.scenario.respawn.as_millis() as u64;
            return self.random.millis(100, longest.max(101));
        }

        // Beside a lasting fault, `apply` may exit for an operator for hours.
        let is_repeated = gone.apply.is_some() && self.scenario.on_call_after.is_some();
        Duration::from_secs(if is_repeated { 20 } else { 2 })
    }

    fn spawn(&mut self, slot: usize) -> Running {
        // If an `apply` was killed before it released the cluster, the worker of the next update does that.
        let is_unreleased =
            self.shared.checker(|c| c.active.is_some_and(|u| c.histories[&u].iter().any(Entry::is_end)));
        let incarnations = self.workers[slot].incarnations.clone();
        let is_apply = slot < self.scenario.applies && !is_unreleased;
        let number = incarnations.fetch_add(1, Ordering::SeqCst) + 1;
        let process = WorkerProcess::new(self.scenario.seed, slot, number, is_apply);

        if self.shared.hazard_since(Hazard::WrongAccount(slot)).is_some() && self.shared.bug.is_none() {
            // No call from another account reaches the cluster's instances.
            process.cut_off(Side::Ec2, self.scenario.heal_at + REST_HEALS_AFTER);
        }

        let build = self.builder(slot);
        if !is_apply {
            self.shared.note(format_args!("{} starts", who(process.incarnation)));
            let (worker, ports) = build(process.clone());
            let task = tokio::spawn(async move {
                let (_stop, stopped) = watch::channel(Stop::No);
                _ = worker.run_with(ports, StartPoint::CheckpointOrBeginning, stopped).await;
            });
            return Running { process, task, apply: None };
        }

        let launches = &mut self.scenario.launches;
        let launch = if self.healed || launches.is_empty() { Launch::Finish } else { launches.remove(0) };
        let launch = self.advised_launch.take().unwrap_or(launch);
        self.shared.note(format_args!("{} starts as apply: {launch:?}", who(process.incarnation)));

        let update = self.update_to_apply();
        let handle = Arc::<apply::Handle>::default();
        let apply = apply::Process {
            launch,
            update,
            slot,
            identity: process.clone(),
            incarnations,
            build,
            handle: handle.clone(),
        };
        Running { process, task: tokio::spawn(apply.run()), apply: Some(handle) }
    }

    /// `apply` runs the latest stored request, unless that has ended before the update that it supersedes.
    fn update_to_apply(&self) -> UpdateId {
        self.shared.checker(|c| {
            let latest = c.histories.iter().max_by_key(|(_, history)| {
                let is_open = !history.iter().any(Entry::is_end);
                let requested_at = history[0].at;
                (is_open, requested_at)
            });
            UpdateId(latest.map_or(self.update, |(update, _)| *update))
        })
    }

    /// Returns the function that creates a slot's worker for an incarnation, and its ports.
    fn builder(&self, slot: usize) -> apply::Build {
        let setup = WorkerSetup {
            scenario: self.scenario.clone(),
            shared: self.shared.clone(),
            cluster: self.cluster.clone(),
            store: self.store.clone(),
            created: self.created,
            slot,
            node: self.node_under(slot),
        };
        Box::new(move |process| setup.create_worker(process))
    }

    /// Appends a command in the background, retrying until it is committed.
    fn command(&mut self, update: Uuid, kind: &str, data: serde_json::Value) {
        self.append(UpdateId(update).stream(), kind, data);
    }

    fn append(&mut self, stream: StreamName, kind: &str, data: serde_json::Value) {
        self.append_all(stream, vec![(kind, data)], None);
    }

    /// Appends events, given as type and data, in one batch. They are dropped if the stream is no longer at `after`.
    fn append_all(&mut self, stream: StreamName, events: Vec<(&str, serde_json::Value)>, after: Option<Revision>) {
        let mut new_events = Vec::new();
        for (kind, data) in events {
            self.commands += 1;
            let id = Uuid::from_u128(0xc0_0000 + u128::from(self.commands));
            let metadata = if stream == UpdateId(REQUEST_FOR_THE_COPY).stream() {
                json!({ "clusterMembers": Vec::from_iter(restored_copy::addresses().iter().map(ToString::to_string)) })
            } else if let Some(update) = UpdateId::from_stream(&stream) {
                self.shared.cluster.with(|w| crate::bookings::metadata(update.0, w))
            } else {
                serde_json::Value::Null
            };
            new_events.push(NewEvent { id, event_type: kind.to_owned(), data, metadata });
        }

        let log = operators_log(&self.scenario, &self.store);
        let under_way = self.under_way.clone();
        let listed_update = if self.scenario.is_restricted { UpdateId::from_stream(&stream) } else { None };
        let seed = self.scenario.seed;
        tokio::spawn(async move {
            let _under_way = under_way;
            if let Some(update) = listed_update
                && new_events[0].event_type == "UpdateRequested"
            {
                return restriction::request(log, seed, update, new_events).await;
            }

            for _ in 0..2000 {
                // An operator learns an update's ID once its request is listed.
                let is_known = match listed_update {
                    Some(update) => index::contains(&*log, update).await == Ok(true),
                    None => true,
                };
                if is_known && let Ok(last) = log.read_last(&stream).await {
                    let expected = Expected::after(last.map(|e| e.revision));
                    let is_outdated = after.is_some_and(|after| expected != Expected::Exact(after));
                    if is_outdated || log.append(&stream, expected, new_events.clone()).await.is_ok() {
                        break;
                    }
                }
                sleep(Duration::from_millis(50)).await;
            }
        });
    }

    fn act(&mut self, act: Act) {
        // A data loss is attempted throughout the run, so it is traced only when it takes effect.
        if !matches!(act, Act::LoseData(..)) {
            self.shared.note(format_args!("act {act:?}"));
        }

        let running = |i: usize| self.workers[i].running.as_ref();
        match act {
            Act::Breaks(fault) => self.shared.observe(|c, w| fault.begin(c, w)),
            Act::Freeze(n) => self.shared.cluster.with(|w| w.freeze(n)),
            Act::Thaw(n) => self.shared.cluster.with(|w| w.unfreeze(n)),
            Act::Exit(n) => self.shared.cluster.with(|w| w.shutdown(n)),
            // The checker must have seen the first process, to recognise the next one as a restart.
            Act::Kill(n) => self.shared.observe(|_, w| w.kill(n)),
            Act::NeverJoined(n) => self.shared.observe(|_, w| w.never_joined(n)),
            Act::Resign => self.shared.cluster.with(|w| w.leader().into_iter().for_each(|l| w.resign(l))),
            Act::CloseReplicationPorts => self.shared.cluster.with(|w| w.close_followers_replication_ports()),
            Act::DeniesPeers(n) => self.shared.observe(|c, w| {
                c.denying.insert(n);
                w.deny_peers_after_restart(n);
            }),
            Act::DeniedByPeers(n, outcome) => self.shared.observe(|c, w| {
                c.denied.insert(n);
                w.deny_node_after_restart(n, outcome);
            }),
            Act::AcceptsPeers(n) => self.shared.cluster.with(|w| w.accept_peers(n)),
            Act::RestoreCopy | Act::RestoreUnlistedCopy => {
                let is_listed = matches!(act, Act::RestoreCopy);
                tokio::spawn(restored_copy::run(
                    self.shared.clone(),
                    self.scenario.seed,
                    UpdateId(self.update),
                    is_listed,
                ));
            }
            Act::Ec2ForgetsTerminated => self.shared.checker(|c| c.forgets_terminated = true),
            Act::IntruderRequests => {
                let mut request = self.scenario.request.clone();
                request["supersedes"] = json!(self.shared.checker(|c| c.active).unwrap_or(self.update));
                tokio::spawn(restriction::request_as_intruder(self.store.event_log(), request));
            }
            Act::IntruderBeats => drop(tokio::spawn(restriction::beat_as_intruder(self.store.event_log()))),
            Act::ClientUsesTheOffer => drop(tokio::spawn(restriction::use_the_offer(self.store.event_log()))),
            Act::AdminDeletes(stream) => {
                let is_recoverable = self.shared.observe(|c, _| match stream {
                    restriction::CHECKPOINT => c.access.is_marked,
                    _ => c.access.has_only_served_requests() && self.are_commands_stored(),
                });
                if is_recoverable {
                    tokio::spawn(restriction::soft_delete(self.shared.store.clone(), stream));
                }
            }
            Act::KillLeader => self.shared.cluster.with(|w| w.leader().into_iter().for_each(|l| w.kill(l))),
            Act::FreezeLeader => self.shared.cluster.with(|w| w.leader().into_iter().for_each(|l| w.freeze(l))),
            Act::OperatorResumesGroups => self.shared.observe(|c, w| c.lift_suspensions(w)),
            Act::GroupTerminates(n) => self.shared.observe(|c, w| c.set_leaving(w, n, true)),
            Act::Impairs(fails) => self.shared.observe(|c, w| w.impair_instance(0, fails && c.is_shielded(w, 0))),
            Act::GroupReplaces(n) => self.shared.observe(|c, w| c.set_leaving(w, n, false)),
            Act::OperatorStops(n) => {
                // An active Auto Scaling group would terminate the instance, and the product would not be to blame.
                if self.shared.observe(|c, w| c.is_shielded(w, n)) {
                    // EC2's response to an external call does not matter.
                    drop(self.shared.cluster.with(|w| w.stop_instances(&[w.instance_of(n).clone()])));
                }
            }
            Act::OperatorStarts(n) => {
                if !self.shared.checker(|c| c.is_broken(n)) {
                    drop(self.shared.cluster.with(|w| w.start_instances(&[w.instance_of(n).clone()])));
                }
            }
            Act::OperatorModifies(n, to) => {
                let done = self.shared.cluster.with(|w| {
                    let id = w.instance_of(n).clone();
                    w.modify_instance_type(&id, &to.into())
                });
                if done.is_ok() {
                    self.shared.checker(|c| c.operator_changed_type(n));
                }
            }
            Act::OperatorSetsPriority(n, priority) => {
                let (process, priority, now) = self.shared.cluster.with(|w| {
                    w.set_priority(n, priority);
                    (w.process_id(n), w.priority(n), w.now())
                });
                self.shared.checker(|c| c.operator_changed_priority(n, process, priority, now));
            }
            Act::OperatorTerminates => {
                let ours = self.shared.checker(|c| (0..self.scenario.world.names.len()).find(|n| c.is_ours(*n)));
                self.shared.cluster.with(|w| {
                    let is_any_terminated =
                        (0..w.node_count()).any(|n| w.instance_state(n) == InstanceState::Terminated);
                    if !is_any_terminated && let Some(n) = ours {
                        lasting::terminate(w, n);
                    }
                });
            }
            Act::OperatorTags(n) => self.shared.cluster.with(|w| {
                w.facts_mut().instances[n].details.tags.insert(FENCE_TAG.into(), OTHER_INSTALLATION_TAG.into());
            }),
            Act::OperatorUntags(n) => self.shared.cluster.with(|w| {
                w.facts_mut().instances[n].details.tags.remove(FENCE_TAG);
            }),
            Act::SellsOut(instance_type) => {
                self.shared.checker(|c| c.sold_out.insert(instance_type));
                self.shared.cluster.with(|w| w.sell_out(instance_type, true));
            }
            Act::RefusesTypeChanges(times) => {
                let action = "ModifyInstanceAttribute".into();
                let fault = Fault::CallFails { action, code: "UnauthorizedOperation".into(), times };
                self.shared.cluster.with(|w| w.add_fault(fault));
            }
            Act::ProvisionsSlowly(time) => self.shared.cluster.with(|w| w.set_provisioning_time(time)),
            Act::HangVolume(n) => self.shared.cluster.with(|w| w.hang_volume(n)),
            Act::FreeVolume(n) => self.shared.cluster.with(|w| w.free_volume(n)),
            Act::StoreIsSlow(least) => *self.shared.appends_take.lock().unwrap() = Some(least),
            Act::StoreIsQuick => *self.shared.appends_take.lock().unwrap() = None,
            Act::LoseData(n, percent) => {
                let is_lost = self.shared.cluster.with(|w| {
                    let is_stopped = w.instance_state(n) == InstanceState::Stopped;
                    if is_stopped {
                        w.lose_data(n, percent);
                    }
                    is_stopped
                });
                if is_lost {
                    self.shared.note(format_args!("act {act:?}"));
                }
            }
            Act::DeleteHistory => {
                tokio::spawn(crate::losses::delete_history(self.shared.store.clone(), UpdateId(self.update)));
            }
            Act::StoreLeaderDies => self.shared.store.with(|w| w.leader().into_iter().for_each(|l| w.kill(l))),
            // Two of its three voters are a majority.
            Act::StoreFreezes => self.shared.store.with(|w| (0..2).for_each(|n| w.freeze(n))),
            Act::StoreThaws => self.shared.store.with(|w| (0..STORE_VOTERS).for_each(|n| w.unfreeze(n))),
            Act::OtherStartsScavenge(n) => {
                // A node without a responding process cannot receive the request.
                if self.shared.cluster.with(|w| w.reachability(n)) == Reachability::Answers {
                    let throttle_percent = 100;
                    self.shared.cluster.with(|w| w.start_scavenge(n, throttle_percent));
                }
            }
            Act::OtherStopsScavenge(n) => _ = self.shared.cluster.with(|w| w.stop_scavenge(n, "current")),
            Act::CrashWorker(i) | Act::RetireWorker(i) => {
                if let Some(r) = running(i) {
                    r.task.abort();
                    r.process.end();
                }
                self.workers[i].is_retired |= act == Act::RetireWorker(i);
            }
            Act::Interrupt(i) => {
                if let Some(apply) = running(i).and_then(|r| r.apply.as_ref()) {
                    apply.interrupted.get_or_init(|| self.shared.cluster.with(|w| w.now()));
                }
            }
            Act::PauseWorker(i, for_) => running(i).into_iter().for_each(|r| r.process.pause(for_)),
            Act::SilenceFeed(i, for_) => running(i).into_iter().for_each(|r| r.process.silence(for_)),
            Act::CutOff(i, side, for_) => running(i).into_iter().for_each(|r| r.process.cut_off(side, for_)),
            Act::Hazard(hazard, lasts) => {
                self.shared.observe(|c, w| c.hazards.push((hazard, w.now()..w.now().saturating_add(lasts))))
            }
            Act::ClockSteps(by) => self.shared.step_wall_clock(|clock_offset| *clock_offset += by),
            Act::ClockKeepsStepping(by, every) => {
                tokio::spawn(crate::sleeps::keep_stepping(self.shared.clone(), by, every));
            }
            Act::FreezeCluster(for_) => {
                self.was_frozen = true;
                let clock_offset = jiff::SignedDuration::from_secs(*self.shared.clock_offset.lock().unwrap());
                let until = START + self.created.elapsed() + clock_offset + for_;
                self.append(FREEZES.into(), "ClusterFrozen", json!({ "until": until, "by": "ann" }));
            }
            Act::ThawCluster => self.append(FREEZES.into(), "ClusterThawed", json!({ "by": "ann" })),
            Act::Command(command) => self.send_command(command),
            Act::Booking(crate::bookings::BookingAct::ResizesInConsole(n, to)) => {
                if self.shared.observe(|c, w| c.resizes_in_console(w, n, to)) {
                    self.shared.note(format_args!("somebody resizes node {n} to {to} in the console"));
                    self.shared.cluster.with(|w| w.resize_in_console(n, to));
                }
            }
            Act::Booking(act) => {
                self.has_bookings = true;
                if let Some(append) = self.shared.observe(|c, w| act.append(&self.scenario, c, w.now())) {
                    self.send(append);
                }
            }
        }
    }

    fn send_command(&mut self, command: Command) {
        let update = self.update;
        match command {
            Command::Pause => self.command(update, "PauseRequested", json!({})),
            Command::Resume => self.command(update, "ResumeRequested", json!({})),
            Command::Cancel => self.command(update, "CancelRequested", json!({ "by": "ann" })),
            Command::Rollback => self.command(update, "RollbackRequested", json!({ "by": "ann" })),
            Command::Retry => self.command(update, "RetryRequested", answering(0)),
            Command::RetryOf(revision) => self.command(update, "RetryRequested", answering(revision)),
            Command::Approve(revision) => self.command(update, "ApprovalGranted", answering(revision)),
            Command::Waive(check) => self.command(update, "CheckWaived", waiver(check)),
            Command::Garbage => self.command(update, "PauseRequested", json!("text")),
            Command::SecondRequest => self.command(update, "UpdateRequested", self.scenario.request.clone()),
            Command::Rival => self.command(RIVAL_UPDATE, "UpdateRequested", self.scenario.request.clone()),
            Command::Supersede | Command::SupersedeWith(_) | Command::SupersedeOutdated | Command::SupersedePaused => {
                self.supersede(command)
            }
            Command::SupersedeForTheCopy => {
                let mut request = self.scenario.request.clone();
                request["supersedes"] = json!(self.shared.checker(|c| c.active).unwrap_or(update));
                self.command(REQUEST_FOR_THE_COPY, "UpdateRequested", request);
            }
        }
    }

    /// Requests a new update that supersedes the active one.
    fn supersede(&mut self, command: Command) {
        self.superseding += 1;
        let successor = Uuid::from_u128(self.update.as_u128() + 0x10 * self.superseding);

        let mut request = self.scenario.request.clone();
        if let Command::SupersedeWith(target) = command {
            request["targetInstanceType"] = json!(target);
        }
        if command == Command::SupersedeOutdated {
            request["planDigest"] = json!("0".repeat(16));
        }
        request["supersedes"] = json!(self.shared.checker(|c| c.active).unwrap_or(self.update));

        let mut events = vec![("UpdateRequested", request)];
        if let Some(check) = self.scenario.successor_waives {
            events.push(("CheckWaived", waiver(check)));
        }
        if command == Command::SupersedePaused {
            events.push(("PauseRequested", json!({ "by": "ann" })));
        }
        self.append_all(UpdateId(successor).stream(), events, None);
    }

    /// Lets the simulated operator respond to events that need attention.
    fn answer(&mut self) {
        if self.healed {
            return;
        }

        let Some(operator) = &self.scenario.operator else { return };

        let now = self.began.elapsed();
        let responder = &mut self.responder;
        let random = &mut self.random;
        self.shared.checker(|c| responder.notice(operator, random, now, &c.histories));
        for response in self.responder.due(now) {
            self.shared.note(format_args!("operator sends {} {}", response.kind, response.data));
            self.command(response.update, response.kind, response.data);
        }
    }

    fn heal(&mut self, extent: Repair) {
        self.shared.note(match extent {
            Repair::Majority => "a majority is repaired",
            Repair::Everything => "everything is repaired",
        });
        self.shared.observe(|c, w| c.replace_leaving_members(w));

        self.heal_cluster(extent);
        if self.shared.store_elsewhere {
            self.shared.store.with(|w| (0..STORE_VOTERS).for_each(|n| repair(w, n)));
        }
        if extent == Repair::Everything {
            self.end_remaining_faults();
        }
    }

    fn heal_cluster(&self, extent: Repair) {
        self.shared.cluster.with(|w| {
            w.cease_faults();
            self.shared.checker(|c| c.sold_out.clear());
            w.impair_instance(0, false);
            (0..w.node_count()).for_each(|n| w.accept_peers(n));

            let voters = w.config().voters;
            let mut repaired = 0;
            for n in 0..w.node_count() {
                if extent == Repair::Majority && repaired > voters / 2 {
                    break;
                }

                // The product itself must bring back a node that it stopped.
                let stays_down = self.shared.checker(|c| c.is_ours(n) || c.is_broken(n));
                if !stays_down && w.instance_state(n) != InstanceState::Terminated {
                    repair(w, n);
                    repaired += 1;
                }
            }
        });
    }

    /// Ends the faults that outlast the repair of a majority.
    fn end_remaining_faults(&self) {
        // The other installation removes its tags.
        self.shared.cluster.with(|w| {
            for facts in &mut w.facts_mut().instances {
                if facts.details.tags.get(FENCE_TAG).is_some_and(|tag| tag == OTHER_INSTALLATION_TAG) {
                    facts.details.tags.remove(FENCE_TAG);
                }
            }
        });

        self.shared.cluster.with(|w| w.set_provisioning_time(Duration::ZERO));
        self.shared.faulty.store(false, Ordering::SeqCst);
        self.shared.observe(|c, w| c.end_hazards(w.now()));

        let uses_wall_clock = ["window", "notBefore"].iter().any(|key| self.scenario.request.get(key).is_some());
        if uses_wall_clock || self.has_bookings {
            self.shared.step_wall_clock(|clock_offset| *clock_offset = 0);
        }

        for running in self.running() {
            running.process.heal();
        }
    }

    /// Starts the nodes that the product did not stop, and that have no lasting fault.
    fn repair_nodes(&self) {
        let checker = &self.shared.checker;
        self.shared.cluster.with(|w| {
            for n in 0..w.node_count() {
                let c = checker.lock().unwrap();
                if !c.is_broken(n) && (!c.is_ours(n) || w.instance_state(n) == InstanceState::Running) {
                    repair(w, n);
                }
            }
        });
    }

    /// Acts as an operator after the repair, and unblocks waiting updates.
    fn unblock_updates(&mut self) {
        // If the event store has lost its quorum for good, each second would add a command that is retried in vain.
        let is_quorum_terminated = self.shared.cluster.with(|w| self.shared.checker(|c| c.is_quorum_terminated(w)));
        if is_quorum_terminated && !self.scenario.store_elsewhere {
            return;
        }

        let now = self.shared.cluster.with(|w| w.now());
        let is_recent_pause_of_apply =
            |e: &Entry| e.kind == "PauseRequested" && e.text("by") == "apply" && e.at + EXITS_WITHIN > now;

        let mut commands = Vec::new();
        self.shared.checker(|c| {
            for (update, history) in &c.histories {
                // An operator who lifted each pause of an exiting `apply` at once would only make it pause again.
                let may_resume = !history.iter().any(is_recent_pause_of_apply);
                if let Some((kind, data)) = operator::unblocking_command(history, may_resume) {
                    commands.push((*update, kind, data));
                }
            }
        });

        for (update, kind, data) in commands {
            self.command(update, kind, data);
        }
    }
}

/// What all workers of a slot have in common. An `apply` keeps it, because it creates its workers itself.
struct WorkerSetup {
    scenario: Scenario,
    shared: Arc<Shared>,
    cluster: SimPorts,
    store: SimPorts,
    /// See [`Play::created`].
    created: Instant,
    slot: usize,
    /// The node on whose machine the workers run.
    node: Option<usize>,
}

impl WorkerSetup {
    /// Reports a new incarnation to the checker, and creates its worker and ports.
    fn create_worker(&self, process: Arc<WorkerProcess>) -> (Worker, Arc<FaultyPorts>) {
        let incarnation = process.incarnation;
        let now = self.shared.cluster.with(|w| w.now());
        self.shared.checker(|c| c.comes_up(incarnation, now, self.node));
        if self.lacks_hooks() {
            self.shared.checker(|c| c.without_hooks.insert(incarnation));
        }

        let ports = Arc::new(self.ports(process.clone()));
        let handle = self.cluster_handle(&ports);
        let inner = SystemClock::start_at(START + self.created.elapsed());
        let worker = Worker {
            writer: Writer { worker: self.name(incarnation), incarnation },
            clusters: Arc::new(BTreeMap::from([(ClusterName::from("prod"), handle)])),
            log: ports.clone(),
            clock: Arc::new(SteppedClock { shared: self.shared.clone(), process, inner }),
            limits: Limits::default(),
            random_id: esdb_rollout_rig::seeded_ids(incarnation.0),
        };
        (worker, ports)
    }

    fn lacks_hooks(&self) -> bool {
        self.scenario.hooks.missing_on == Some(self.slot)
    }

    /// Each worker of an `apply` has a new name, whereas a restarted service keeps its name.
    fn name(&self, incarnation: Incarnation) -> WorkerName {
        if self.slot < self.scenario.applies {
            WorkerName(format!("{}-apply", who(incarnation)))
        } else {
            WorkerName(format!("w{}", self.slot + 1))
        }
    }

    fn ports(&self, process: Arc<WorkerProcess>) -> FaultyPorts {
        let connects_at = self.created + self.scenario.probe_blocked_for;
        let log = match self.shared.bug {
            Some(Bug::OverlooksTheRestriction) => self.store.event_log(),
            Some(_) | None => operators_log(&self.scenario, &self.store),
        };
        FaultyPorts {
            shared: self.shared.clone(),
            process,
            may_start: self.scenario.may_not_start != Some(self.slot),
            log: Arc::new(restriction::FailingInfo { log, until: Instant::now() + self.scenario.info_fails_for }),
            admin: self.cluster.cluster_admin(),
            fleet: self.cluster.fleet(),
            client: Arc::new(ProbeClient { connects_at, inner: operators_log(&self.scenario, &self.cluster) }),
            hooks: self.scenario.hooks.of_worker(self.slot),
            runs_on: self.node.map(|n| self.shared.cluster.with(|w| w.instance_of(n).clone())),
            described: Arc::default(),
            reserved: Arc::default(),
            views: Arc::default(),
            own_ids: Arc::default(),
        }
    }

    /// The cluster as the worker's configuration describes it.
    fn cluster_handle(&self, ports: &Arc<FaultyPorts>) -> ClusterHandle {
        let s = &self.scenario;
        let cluster = &self.shared.cluster;
        let voters = s.configured_voters.unwrap_or(s.world.voters);
        let voters = Voters(u32::try_from(voters).expect("the voter count is small"));

        ClusterHandle {
            seeds: cluster.with(|w| (0..w.node_count().min(SEEDS)).map(|n| w.address(n).clone()).collect()),
            voters: if s.ask_voters { None } else { Some(voters) },
            nodes: cluster.with(|w| crate::shapes::configured_nodes(s, w)),
            policy: Policy {
                allowed_types: vec![],
                max_replication_delay: Duration::from_secs(5),
                first_answer_timeout: s.first_answer_timeout,
                fence: true,
                group_access: ports.shared.group_access,
                max_reserved_places: RESERVED_PLACES,
            },
            admin: ports.clone(),
            fleet: ports.clone(),
            allows_open_store: false,
        }
    }
}

fn create_cluster(scenario: &Scenario) -> SimWorld {
    let cluster = SimWorld::new(World::shaped(scenario.world.clone(), scenario.shape.clone()));
    cluster.with(|w| w.has_run_for(scenario.ran_before));
    cluster.with(|w| scenario.preparation.create(w));

    if let Some(limit) = scenario.licensed_vcpus {
        cluster.with(|w| w.install_license(limit));
        cluster.with(|w| w.set_license_server(scenario.license_server));
    }
    if let Some(load) = scenario.leader_load {
        cluster.with(|w| w.set_leader_load(load));
    }
    if let Some(workloads) = scenario.workloads {
        cluster.with(|w| workloads.create(w));
    }
    if scenario.launched_by_terraform {
        cluster.with(|w| {
            for n in 0..w.node_count() {
                w.set_client_token(n, "terraform-1");
                w.facts_mut().instances[n].details.tags.insert(ACCEPTS_TAG.into(), "infrastructureAsCode".into());
            }
        });
    }
    cluster
}

fn create_separate_store(seed: u64) -> SimWorld {
    let config = WorldConfig {
        faults: vec![],
        // Its random draws must differ from the cluster's.
        seed: seed ^ 0x5707e,
        voters: STORE_VOTERS,
        replicas: 0,
        ..Scenario::calm(seed).world
    };
    SimWorld::new(World::new(config))
}

/// Creates a checker that knows which of its rules the scenario affects.
fn create_checker(scenario: &Scenario, cluster: &SimWorld) -> Checker {
    let mut checker = cluster.with(|w| Checker::new(w));
    checker.maps_nodes = scenario.maps_nodes;
    checker.mistaken_replica = scenario.mistaken_replica;
    checker.command_leaves_nodes_serving =
        scenario.script.declared == Declared::Nothing && scenario.request.get("run").is_some();
    checker.command_may_reboot_late = scenario.script.declared == Declared::Machine && scenario.script.parks;
    checker.is_undisturbed =
        scenario.world.faults.is_empty() && scenario.all_acts().all(|act| matches!(act, Act::Command(_)));

    if scenario.world.faults.iter().any(|fault| matches!(fault, Fault::SomebodyChangesType { .. })) {
        (0..scenario.world.names.len()).for_each(|n| checker.operator_changed_type(n));
    }
    if scenario.reliable_polling() {
        checker.reliable_polling();
    }
    checker
}

/// The data of a `CheckWaived` command.
fn waiver(check: &str) -> serde_json::Value {
    json!({ "answers": 0, "check": check, "why": "it is known", "by": "ann" })
}

/// Repairs a node, so that its instance runs and its process responds.
fn repair(w: &mut World, n: usize) {
    w.unfreeze(n);
    w.free_volume(n);
    let id = w.instance_of(n).clone();
    match w.instance_state(n) {
        InstanceState::Stopped => drop(w.start_instances(&[id])),
        // Reboot only if the process is permanently gone or unresponsive, not if it is still starting.
        InstanceState::Running if w.is_stuck(n) => drop(w.reboot_instance(&id)),
        _ => {}
    }
}

fn verdict(checker: &Checker, update: Uuid) -> String {
    let mut history = checker.histories.get(&update).into_iter().flatten();
    let Some(end) = history.find(|e| e.is_end()) else { return "none".to_owned() };

    let code = end.data.get("code").and_then(|code| code.as_str()).unwrap_or_default();
    format!("{} {code}", end.kind).trim().to_owned()
}

/// A client of a world's event store, with an operator's login if the scenario has users.
fn operators_log(scenario: &Scenario, ports: &SimPorts) -> Arc<dyn EventLog> {
    if scenario.is_restricted { logged_in(ports.event_log(), ports.world(), OPERATOR) } else { ports.event_log() }
}

//! The crash sweep: the worker crashes after each append and before, during and after each call, once per run, and
//! another process continues.
//!
//! It covers each operation with each combination of hooks, write probe and capacity reservation, both unattended and
//! with pause, cancel and rollback. It checks the invariants of the seeded search, and also the status view. `cargo
//! test` runs a sample, and `cargo crashes` runs every case.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use esdb_rollout_sim::world::Random;
use serde_json::json;

use crate::apply::Launch;
use crate::denials::Denial;
use crate::groups::{Groups, Incident};
use crate::maintenance::{Hooks, Script, add_option};
use crate::operator::Operator;
use crate::parallel::on_all_processors;
use crate::play::{Played, play};
use crate::preconditions::Hazard;
use crate::scavenges::Ending;
use crate::scenario::{Act, Command, Cue, FaultKind, Planned, Scenario, Site};
use crate::{apply, canary, lasting, preconditions, rare, shapes};

/// The crash points. A crash before an append is omitted, because it equals a crash after the previous append or call.
const CRASHES: [(Site, FaultKind); 4] = [
    (Site::Append, FaultKind::CrashAfter),
    (Site::Call, FaultKind::CrashBefore),
    (Site::Call, FaultKind::CrashDuring),
    (Site::Call, FaultKind::CrashAfter),
];

/// The number of crashes per setup in the sample.
const SAMPLED: usize = 2;

/// An update must end within this time without operator help.
const ENDS_WITHIN: Duration = Duration::from_secs(40 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Resize,
    Restart,
    Reboot,
    Scavenge,
    /// A command that leaves the node serving.
    Inspect,
    /// A command that restarts the service.
    Upgrade,
    /// A command that restarts the service, and reboots the machine a minute after it has returned.
    Patch,
    /// A patch that fails before it reaches the node.
    RefusedPatch,
    /// A patch that does so only when it is repeated, while the first attempt's reboot is pending.
    RefusedRerun,
}

/// What happens to an `apply`, besides the crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Apply {
    Repeated,
    /// The second process is `--recover`.
    Recovered,
    /// SIGTERM arrives during the second node's update.
    Interrupted,
    TimedOut,
    /// A second `apply` runs beside it.
    Doubled,
    /// It follows a standing worker, which dies during the second node's update.
    Orphaned,
    /// The leader hangs at the same time, for 200 s, so that the event store is lost as well.
    Storeless,
    /// The second node can start with neither type, and another `apply` supersedes the update with a third.
    Superseded,
}

/// An operation with its options.
#[derive(Clone, Copy, Debug)]
struct Setup {
    operation: Operation,
    hooks: bool,
    probe: bool,
    capacity: bool,
    /// Whether reservations are pending at first, and those for the target type then fail.
    pending: bool,
    /// Whether the nodes are in an Auto Scaling group.
    group: bool,
    incident: Option<Incident>,
    /// If the worker is an `apply`, what else happens to it.
    apply: Option<Apply>,
    /// Whether gossip has placeholders and former members, and the voters have priorities.
    shaped: bool,
    /// Whether a voter is down, and gossip has dropped it.
    dropped: bool,
    /// Whether gossip has also dropped a replica, which is taken for that voter. The update is then superseded.
    mistaken: bool,
    /// Whether a voter loses its data, and a second update follows.
    lost: bool,
    /// Whether a voter is down at first, so that its data is in doubt, and a second update follows.
    doubted: bool,
    /// Whether the followers' replication ports are closed.
    closed: bool,
    /// Whether a consumer and the projections do not survive an election.
    workloads: bool,
    /// Whether the first of two workers may not start instances.
    denied: bool,
    /// Whether the leader hangs for 50 s during the second node's update.
    outage: bool,
    /// Whether the group holds a voter in a termination hook for 150 s, from the second node's update on.
    leaving: bool,
    /// What happens to a replica during the second node's update.
    replica: Option<lasting::Damage>,
    /// What makes a serving member look down.
    misleading: Option<Misleading>,
    /// Whether an operator stops a follower, and starts it again.
    starting: bool,
    /// Whether the updated replica is set back to its old type, and an operator later accepts that.
    reverted: bool,
    /// How often EC2 refuses to restore the type of a follower that does not rejoin, after an operator has cancelled.
    refusals: Option<u32>,
    /// Whether an operator then types `rollback` several times.
    undone: bool,
    /// Whether the first of two workers is in another account, and each precondition in turn blocks the last node.
    hazards: bool,
    /// What the event store denies for four minutes, from the second node's update on.
    denial: Option<Denial>,
    /// Whether each process sleeps for 30 s after its first event of each type.
    sleeps: bool,
    /// Whether the wall clock steps forward by 3 s every 8 s.
    steps: bool,
    canary: Option<Canary>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Misleading {
    /// No worker ever reaches the replica, and an operator leaves it out.
    Unreachable,
    /// The updated replica gets another instance, and EC2 forgets the old one. An operator then cancels.
    Replaced,
}

/// A resize to a smaller type, with a canary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Canary {
    Passes,
    TooSmall,
    /// An operator makes it resign during a pause.
    Resigns,
    /// The probe cannot connect at first, which parks the update.
    ConnectsLate,
    /// The cluster has five voters.
    PassesOfFive,
    TooSmallOfFive,
}

impl Canary {
    fn is_too_small(self) -> bool {
        matches!(self, Self::TooSmall | Self::TooSmallOfFive)
    }

    fn add_to(self, s: &mut Scenario) {
        if matches!(self, Self::PassesOfFive | Self::TooSmallOfFive) {
            s.set_size(5, 0);
        }
        if self == Self::ConnectsLate {
            canary::block_the_probe(s, Duration::from_secs(60));
        }
        if self == Self::Resigns {
            canary::resign_during_a_pause(s);
        }
        canary::add(s, 5, if self.is_too_small() { canary::HEAVY } else { canary::LIGHT });
    }
}

/// An operator's command and its cue. The command is sent either while the worker is dead or during the second node
/// update. In the second case, crashes also occur while the worker carries out the command.
type Steering = Option<(Command, Cue)>;

const STEERINGS: [Steering; 7] = [
    None,
    Some((Command::Cancel, Cue::Crash)),
    Some((Command::Pause, Cue::SecondNode)),
    Some((Command::Rollback, Cue::Crash)),
    Some((Command::Cancel, Cue::SecondNode)),
    Some((Command::Pause, Cue::Crash)),
    Some((Command::Rollback, Cue::SecondNode)),
];

#[derive(Clone, Copy, Debug)]
struct Case {
    setup: Setup,
    steering: Steering,
    crash: Option<Planned>,
}

fn setups() -> Vec<Setup> {
    use Operation::*;
    let mut all = Vec::new();

    for operation in [Resize, Restart, Reboot, Scavenge, Inspect, Upgrade, Patch] {
        // Capacity reservation applies only to operations that stop instances.
        let combinations = if matches!(operation, Resize | Restart) { 8 } else { 4 };
        let setup = |bits: u8| Setup {
            operation,
            hooks: bits & 1 != 0,
            probe: bits & 2 != 0,
            capacity: bits & 4 != 0,
            pending: false,
            group: false,
            incident: None,
            apply: None,
            shaped: false,
            dropped: false,
            mistaken: false,
            lost: false,
            doubted: false,
            closed: false,
            workloads: false,
            denied: false,
            outage: false,
            leaving: false,
            replica: None,
            misleading: None,
            starting: false,
            reverted: false,
            refusals: None,
            undone: false,
            hazards: false,
            denial: None,
            sleeps: false,
            steps: false,
            canary: None,
        };

        all.extend((0..combinations).map(setup));
        all.extend(matches!(operation, Resize).then(|| Setup { pending: true, ..setup(4) }));
        all.extend(matches!(operation, Resize | Scavenge | Upgrade).then(|| Setup { shaped: true, ..setup(0) }));
        all.extend(matches!(operation, Resize).then(|| Setup { dropped: true, ..setup(0) }));
        for damage in [lasting::Damage::Terminated, lasting::Damage::NeverStarts] {
            all.extend(matches!(operation, Resize).then(|| Setup { replica: Some(damage), ..setup(1) }));
        }

        for fault in [Misleading::Unreachable, Misleading::Replaced] {
            all.extend(matches!(operation, Resize).then(|| Setup { misleading: Some(fault), ..setup(0) }));
        }
        all.extend(matches!(operation, Resize).then(|| Setup { starting: true, ..setup(0) }));
        all.extend(matches!(operation, Resize).then(|| Setup { lost: true, ..setup(0) }));
        all.extend(matches!(operation, Restart).then(|| Setup { denied: true, ..setup(0) }));
        all.extend(matches!(operation, Restart | Inspect).then(|| Setup { outage: true, ..setup(0) }));

        // A group matters only to operations that take a node down. Test the group once with no other option, and once
        // with all of them.
        if !matches!(operation, Scavenge | Inspect) {
            all.extend([0, combinations - 1].map(|bits| Setup { group: true, ..setup(bits) }));
        }

        all.extend(matches!(operation, Resize).then(|| Setup { group: true, leaving: true, ..setup(0) }));
        if operation == Resize {
            all.push(Setup { apply: Some(Apply::Superseded), group: true, ..setup(1) });
            let incidents = [
                Incident::Superseded,
                Incident::LiftedWithoutStore,
                Incident::SupersededTwice,
                Incident::LiftedAfterAdoption,
            ];
            all.extend(incidents.map(|incident| Setup { group: true, incident: Some(incident), ..setup(0) }));
            all.push(Setup { group: true, replica: Some(lasting::Damage::Killed), ..setup(0) });
            let canaries =
                [(Canary::Passes, 1), (Canary::TooSmall, 1), (Canary::PassesOfFive, 0), (Canary::TooSmallOfFive, 0)];
            all.extend(canaries.map(|(canary, bits)| Setup { canary: Some(canary), ..setup(bits) }));
        }

        // `apply` waits for the cleanups of every option, except the probe, which has none.
        let incidents: &[Apply] = match operation {
            Resize => &[Apply::Recovered, Apply::Interrupted, Apply::Doubled, Apply::Orphaned, Apply::Storeless],
            Scavenge | Patch => &[Apply::Recovered, Apply::TimedOut],
            Restart | Reboot | Inspect | Upgrade | RefusedPatch | RefusedRerun => &[Apply::Repeated],
        };
        let group = operation == Resize;
        let bits = (combinations - 1) & !2;
        all.extend(incidents.iter().map(|apply| Setup { apply: Some(*apply), group, ..setup(bits) }));
    }

    let resize = all[0];
    all.extend([Setup { doubted: true, ..resize }, Setup { canary: Some(Canary::Resigns), ..resize }]);
    all.push(Setup { canary: Some(Canary::ConnectsLate), ..resize });
    all.extend([None, Some(Canary::Passes)].map(|canary| Setup { closed: true, canary, ..resize }));
    all.push(Setup { hazards: true, hooks: true, ..resize });
    all.extend([RefusedPatch, RefusedRerun].map(|operation| Setup { operation, ..resize }));
    let workloads = Setup { workloads: true, ..resize };
    all.push(Setup { group: true, apply: Some(Apply::Repeated), ..workloads });
    all.extend([Setup { canary: Some(Canary::Passes), ..workloads }, Setup { operation: Scavenge, ..workloads }]);
    all.extend([None, Some(Apply::Repeated)].map(|apply| Setup { reverted: true, apply, ..resize }));
    all.push(Setup { mistaken: true, ..resize });

    for (denial, apply) in [(Denial::Everything, None), (Denial::UpdateAppends, Some(Apply::Repeated))] {
        all.push(Setup { denial: Some(denial), apply, ..resize });
    }

    let sleeps = Setup { sleeps: true, ..resize };
    all.push(Setup { hooks: true, probe: true, capacity: true, group: true, ..sleeps });
    all.push(Setup { canary: Some(Canary::Passes), apply: Some(Apply::Repeated), ..sleeps });
    all.extend([Scavenge, Patch].map(|operation| Setup { operation, ..sleeps }));
    all.push(Setup { undone: true, ..resize });
    let steps = Setup { steps: true, ..resize };
    all.push(Setup { hooks: true, capacity: true, group: true, ..steps });
    all.push(Setup { canary: Some(Canary::Passes), apply: Some(Apply::Repeated), ..steps });
    all.push(Setup { refusals: Some(1), hooks: true, capacity: true, group: true, ..resize });
    all.extend([None, Some(Apply::Repeated)].map(|apply| Setup { refusals: Some(2), apply, ..resize }));
    all
}

impl Apply {
    fn add_to(self, s: &mut Scenario) {
        let during_second_node = |seconds, act| (Cue::SecondNode, Duration::from_secs(seconds), act);
        s.applies = if self == Self::Doubled { 2 } else { 1 };
        if matches!(self, Self::Doubled | Self::Orphaned | Self::Storeless) {
            s.workers = 2;
            s.worker_starts = vec![Duration::ZERO, Duration::from_secs(1)];
        }

        match self {
            Self::Repeated | Self::Doubled => {}
            Self::Recovered => s.launches = vec![Launch::Finish, Launch::Recover],
            Self::Interrupted => s.cued.push(during_second_node(1, Act::Interrupt(0))),
            Self::TimedOut => s.launches = vec![Launch::Timeout(Duration::from_secs(40))],
            Self::Orphaned => s.cued.push(during_second_node(1, Act::RetireWorker(1))),
            Self::Superseded => apply::supersede_without_capacity(s, Duration::from_secs(90)),
            Self::Storeless => {
                s.cued.extend([Act::RetireWorker(1), Act::FreezeLeader].map(|act| during_second_node(1, act)));
                s.cued.extend((0..3).map(|n| during_second_node(200, Act::Thaw(n))));
            }
        }
    }
}

impl Case {
    /// The name of the case, such as `Patch+hooks+probe/Cancel@Crash/Call-17-CrashDuring`.
    fn name(&self) -> String {
        let Setup {
            operation,
            hooks,
            probe,
            capacity,
            pending,
            group,
            incident,
            apply,
            shaped,
            dropped,
            mistaken,
            lost,
            doubted,
            closed,
            workloads,
            denied,
            outage,
            leaving,
            replica,
            misleading,
            starting,
            reverted,
            refusals,
            undone,
            hazards,
            denial,
            sleeps,
            steps,
            canary,
        } = self.setup;

        let options = [
            (hooks, "+hooks"),
            (probe, "+probe"),
            (capacity, "+capacity"),
            (pending, "+pending"),
            (group, "+group"),
            (shaped, "+shaped"),
            (dropped, "+dropped"),
            (mistaken, "+mistaken"),
            (lost, "+lost"),
            (doubted, "+doubted"),
            (closed, "+closed"),
            (workloads, "+workloads"),
            (denied, "+denied"),
            (outage, "+outage"),
            (leaving, "+leaving"),
            (starting, "+starting"),
            (reverted, "+reverted"),
            (undone, "+undone"),
            (hazards, "+hazards"),
            (sleeps, "+sleeps"),
            (steps, "+steps"),
        ];

        let options: String = options.iter().filter(|(is_on, _)| *is_on).map(|(_, name)| *name).collect();
        let options = options + &incident.map(|incident| format!("{incident:?}")).unwrap_or_default();
        let options = options + &replica.map(|damage| format!("+replica{damage:?}")).unwrap_or_default();
        let options = options + &misleading.map(|fault| format!("+replica{fault:?}")).unwrap_or_default();
        let options = options + &denial.map(|denial| format!("+denies{denial:?}")).unwrap_or_default();
        let options = options + &refusals.map(|times| format!("+refusals{times}")).unwrap_or_default();
        let steering = self.steering.map_or("alone".into(), |(command, cue)| format!("{command:?}@{cue:?}"));
        let crash = self.crash.map_or("none".into(), |p| format!("{:?}-{}-{:?}", p.site, p.at, p.wrong));
        let apply = apply.map(|apply| format!("+apply{apply:?}")).unwrap_or_default();
        let canary = canary.map(|canary| format!("+canary{canary:?}")).unwrap_or_default();
        format!("{operation:?}{options}{canary}{apply}/{steering}/{crash}")
    }

    /// Three licensed voters that are their own event store, and one worker, which is restarted within three seconds.
    fn scenario(&self) -> Scenario {
        let mut s = Scenario::calm(7);
        s.world.version = "26.0.3".into();
        s.licensed_vcpus = Some(64);
        s.launched_by_terraform = true;
        s.set_size(3, 0);
        let command = json!({ "strategy": "Command", "run": { "command": "upgrade" } });

        (s.request, s.script) = match self.setup.operation {
            Operation::Resize => (s.request, s.script),
            Operation::Restart => (json!({ "strategy": "Ec2InstanceRestart" }), s.script),
            Operation::Reboot => (json!({ "strategy": "Ec2InstanceReboot" }), s.script),
            // It takes 50 s, and so outlives a worker.
            Operation::Scavenge => (json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 20 } }), s.script),
            Operation::Inspect => (command, Script::INSPECT),
            Operation::Upgrade => (command, Script::UPGRADE),
            Operation::Patch => (command, Script::PATCH),
            Operation::RefusedPatch => (command, Script::REFUSED),
            Operation::RefusedRerun => (command, Script::RERUN_REFUSED),
        };
        s.request["cluster"] = json!("prod");

        if self.setup.operation == Operation::Scavenge {
            // One node has a stopped scavenge, and none of the others has reached the newest point.
            s.scavenges.earlier = vec![(0, Ending::Stopped), (1, Ending::Finished), (1, Ending::Finished)];
        }

        if self.setup.capacity {
            add_option(&mut s, "WithCapacity");
        }

        if self.setup.pending {
            s.request["fallbackTypes"] = json!(["m6i.2xlarge"]);
            let acts = [Act::ProvisionsSlowly(Duration::from_secs(8)), Act::SellsOut("m6i.xlarge")];
            s.acts.extend(acts.map(|act| (Duration::ZERO, act)));
        }

        if self.setup.probe {
            add_option(&mut s, "WithProbe");
        }

        if let Some(canary) = &self.setup.canary {
            canary.add_to(&mut s);
        }

        if let Some(apply) = &self.setup.apply {
            apply.add_to(&mut s);
        }
        s.groups = self.setup.group.then_some(Groups::ONE);
        s.workloads = self.setup.workloads.then_some(crate::workloads::Workloads::LOST);
        if self.setup.shaped {
            s.shape = shapes::hardest();
        }

        if self.setup.dropped {
            shapes::drop_from_gossip(&mut s, 1);
            // The data of a node that was down cannot be verified, which needs an approval.
            s.operator = Some(Operator { after: (5_000, 10_000), twice: 0, old: 0, silent: 0 });
        }

        if self.setup.mistaken {
            shapes::mistake_a_replica_for_a_voter(&mut s, 1, Some(Duration::from_secs(10)));
        }

        if self.setup.denied {
            s.workers = 2;
            s.worker_starts = vec![Duration::ZERO, Duration::from_secs(5)];
            s.may_not_start = Some(0);
        }

        if self.setup.hazards {
            s.workers = 2;
            s.worker_starts = vec![Duration::ZERO, Duration::from_secs(5)];
            preconditions::add_wrong_account(&mut s);
            preconditions::add_clock_jump(&mut s, Duration::from_secs(70));
            preconditions::add(&mut s, Hazard::RenewalFails, Duration::from_secs(100));
            s.acts.insert(0, (Duration::ZERO, Act::Hazard(Hazard::CredentialsCached, Duration::from_secs(80))));
            (0..3).for_each(|n| preconditions::add(&mut s, Hazard::ClusterSize(n), Duration::from_secs(130)));
        }

        if let Some(denial) = self.setup.denial {
            preconditions::add(&mut s, Hazard::Denied(denial), Duration::from_secs(240));
        }

        if self.setup.steps {
            crate::sleeps::add_clock_steps(&mut s, 3, Duration::from_secs(8));
        }

        if self.setup.sleeps {
            s.acts.insert(0, (Duration::ZERO, Act::Hazard(Hazard::Sleeps(Duration::from_secs(30)), Duration::MAX)));
        }

        if self.setup.lost {
            s = s.with_update_after_data_loss();
        }

        if self.setup.doubted {
            s = s.with_update_after_doubt();
        }

        if self.setup.closed {
            s.acts.push((Duration::ZERO, Act::CloseReplicationPorts));
            // A canary parks, and a third resignation would have been made by then.
            s.cued.push((Cue::Election, Duration::from_secs(900), Act::Command(Command::Cancel)));
        }

        if self.setup.lost || self.setup.doubted {
            s.operator = Some(Operator { after: (30_000, 40_000), twice: 0, old: 0, silent: 0 });
        }

        if self.setup.outage {
            s.cued.push((Cue::SecondNode, Duration::from_secs(1), Act::FreezeLeader));
            s.cued.extend((0..3).map(|n| (Cue::SecondNode, Duration::from_secs(51), Act::Thaw(n))));
        }

        if let Some(damage) = self.setup.replica {
            s.set_size(3, 1);
            let fault = lasting::LastingFault::Node(3, damage);
            s.cued.push((Cue::SecondNode, Duration::from_secs(1), Act::Breaks(fault)));
        }

        if self.setup.starting {
            s.set_size(3, 1);
            rare::add_starting_voter(&mut s, Duration::from_secs(100));
        }

        if self.setup.reverted {
            s.set_size(3, 1);
            // During the second node's update, or during the last one's.
            crate::reverted::add(&mut s, Duration::from_secs(if self.setup.apply.is_some() { 0 } else { 58 }));
            s.cued.push((Cue::SecondNode, Duration::from_secs(360), Act::Command(Command::Resume)));
        }

        if let Some(times) = self.setup.refusals {
            s.first_answer_timeout = Duration::from_secs(60);
            let fault = lasting::LastingFault::Node(0, lasting::Damage::FailsWithTargetType);
            s.acts.push((Duration::ZERO, Act::Breaks(fault)));
            let after_park = |seconds, act| (Cue::Park, Duration::from_secs(seconds), act);
            s.cued.push(after_park(0, Act::RefusesTypeChanges(times)));
            s.cued.push(after_park(1, Act::Command(Command::Cancel)));
            // By then an update without a bound has broken the rule `bounded`, and one with a bound has parked again.
            s.cued.push(after_park(600, Act::OperatorStops(0)));
        }

        if self.setup.undone {
            s.undo = Some(crate::undo::Undo { times: 4, ..Default::default() });
        }

        if let Some(fault) = self.setup.misleading {
            s.set_size(3, 1);
            let replaces = Act::Breaks(lasting::LastingFault::Replaced { n: 3, is_forgotten: true });
            let at = |seconds, act| (Cue::SecondNode, Duration::from_secs(seconds), act);
            match fault {
                Misleading::Unreachable => {
                    s.acts.push((Duration::ZERO, Act::Breaks(lasting::LastingFault::Unreachable(3))))
                }
                Misleading::Replaced => s.cued.extend([at(1, replaces), at(240, Act::Command(Command::Cancel))]),
            }
        }

        if self.setup.replica.is_some() || self.setup.starting || self.setup.misleading == Some(Misleading::Unreachable)
        {
            s.operator = Some(Operator { after: (5_000, 10_000), twice: 0, old: 0, silent: 0 });
        }

        if self.setup.leaving {
            let at = |seconds, act| (Cue::SecondNode, Duration::from_secs(seconds), act);
            s.cued.extend([at(1, Act::GroupTerminates(1)), at(151, Act::GroupReplaces(1))]);
        }

        if self.setup.hooks {
            s.hooks = Hooks::ALL;
        }

        if let Some((command, cue)) = self.steering {
            let delay = Duration::from_secs(if cue == Cue::Crash { 0 } else { 2 });
            // A second node may never follow a canary.
            let cue = if cue == Cue::SecondNode && self.setup.canary.is_some() { Cue::Election } else { cue };
            s.cued.push((cue, delay, Act::Command(command)));
            if command == Command::Pause {
                s.cued.push((cue, delay + Duration::from_secs(120), Act::Command(Command::Resume)));
            }
        }

        s.heal_at = ENDS_WITHIN;
        s.ends_within = Duration::ZERO;
        s.respawn = Duration::from_secs(3);
        if let Some(incident) = &self.setup.incident {
            incident.add_to(&mut s, Duration::from_secs(2));
        }

        if matches!(self.setup.incident, Some(Incident::LiftedWithoutStore | Incident::LiftedAfterAdoption)) {
            // A lift needs an operator.
            s.heal_at = Duration::from_secs(150);
            s.ends_within = ENDS_WITHIN;
        }

        if self.setup.sleeps && self.setup.group && self.steering == Some((Command::Rollback, Cue::Crash)) {
            // After a late crash, two processes each update every node, and sleep for 34 minutes in total.
            s.heal_at += Duration::from_secs(5 * 60);
        }

        if self.setup.mistaken {
            // The superseding request may follow a cancellation, just before the repair.
            s.ends_within = Duration::from_secs(60);
        }
        s.planned = self.crash;
        s.steered = true;
        s.checks_progress = !self.setup.starting && !self.setup.reverted;
        s
    }

    /// What is wrong with the run, if anything. Besides keeping the invariants, a crash must not change how the update
    /// ends or how often an instance is stopped.
    fn fault(&self, played: &Played) -> Option<String> {
        if let Some(violation) = played.violations.first() {
            return Some(format!("{}: {}", violation.rule, violation.what));
        }

        let command = self.steering.map(|(command, _)| command);
        if self.setup.lost {
            // The second update changes the other two voters, once the operator has retried it.
            let was_parked = played.trace.contains("gate=dataLoss");
            let is_right = played.verdict == "UpdateFailed dataLost" && was_parked && played.stops == [1, 1, 1];
            let found = format!("ended as {}, with {:?} stops", played.verdict, played.stops);
            return (command.is_none() && !is_right).then_some(found);
        }

        // The node is started with its previous type, unless a crash keeps it stopped until the denial ends.
        if self.setup.denial.is_some() && played.verdict == "UpdateFailed storeLost" {
            return None;
        }

        if let Some(times) = self.setup.refusals {
            // After two refusals, the last stop is the operator's. A crash may lose a refusal, and so save a stop.
            let most = 2 + times;
            let least = if self.crash.is_some() { most - 1 } else { most };
            let is_restored = played.trace.contains("NodeRolledBack esdb-1 type=m6i.large");
            let is_right = is_restored && (least..=most).contains(&played.stops[0]) && played.stops[1..] == [0, 0];
            return (command.is_none() && !is_right).then(|| format!("not restored, or {:?} stops", played.stops));
        }

        if self.setup.undone {
            // The rule `undo` judges the types.
            let is_right = played.trace.contains("is told AlreadyRolledBack") && played.stops == [2, 2, 2];
            return (command.is_none() && !is_right).then(|| format!("not undone once: {:?} stops", played.stops));
        }

        if self.setup.mistaken {
            let is_open = played.trace.contains("is opened for [Down(1)]") && !played.trace.contains(" is resolved");
            let is_right = played.stops[..3] == [0; 3] && (is_open || command.is_some());
            return (!is_right).then(|| format!("the voter has no open incident, or the stops are {:?}", played.stops));
        }

        if let Some(incident) = self.setup.incident {
            // The invariants judge the group. A crash or a command may avoid the incident, or lose the race.
            let event = match incident {
                Incident::Superseded | Incident::SupersededTwice => "GroupLeftSuspended",
                Incident::LiftedWithoutStore => "GroupSuspensionRestored",
                Incident::LiftedAfterAdoption => "GroupSuspensionLifted",
            };
            let is_right = played.trace.contains(event) && !played.trace.contains("its group terminates");
            let is_due = command.is_none() && self.crash.is_none();
            return (is_due && !is_right).then(|| format!("{event} is not recorded, or a member was terminated"));
        }

        if self.setup.doubted || self.setup.closed {
            let (code, stops) = match (self.setup.doubted, self.setup.canary) {
                (true, _) => ("code=earlierDataUnknown", 3),
                (false, None) => ("code=leaderDoesNotResign", 2),
                (false, Some(_)) => ("code=canaryNotElected", 1),
            };
            let is_right = played.trace.contains(code) && played.stops.iter().sum::<u32>() == stops;
            return (command.is_none() && !is_right)
                .then(|| format!("expected {code} and {stops} stops, found {:?}", played.stops));
        }

        // The invariants judge the wait for the restart.
        let task_failed = played.verdict == "UpdateFailed taskFailed";
        if self.setup.operation == Operation::RefusedPatch {
            let was_cancelled = command.is_some() && played.verdict == "UpdateCancelled";
            return (!task_failed && !was_cancelled).then(|| format!("ended as {}", played.verdict));
        }

        if self.setup.operation == Operation::RefusedRerun && self.crash.is_some() && task_failed {
            return None;
        }

        if self.setup.apply == Some(Apply::Superseded) {
            let is_right = command.is_some() || played.trace.contains("UpdateCompleted");
            return (!is_right).then(|| "the superseding update did not complete".to_owned());
        }

        if self.setup.apply == Some(Apply::Storeless) {
            // The lost quorum may fail the update.
            return None;
        }

        if self.setup.outage {
            // A restart then loses the quorum, which may fail the update.
            let recorded = if self.setup.operation == Operation::Restart { "QuorumLost" } else { "MemberDown" };
            let is_due = command.is_none() && self.crash.is_none();
            return (is_due && !played.trace.contains(recorded)).then(|| format!("{recorded} is not recorded"));
        }

        if let Some(fault) = self.setup.misleading {
            let (code, verdict, stops) = match fault {
                Misleading::Unreachable => ("code=nodeNotReached", "UpdateCompleted", 0),
                Misleading::Replaced => ("code=otherInstanceTerminated", "UpdateCancelled", 1),
            };
            let is_right = command.is_some() || (played.trace.contains(code) && played.verdict == verdict);
            let is_left_alone = played.stops[3] == stops || (fault == Misleading::Replaced && command.is_some());
            return (!is_right || !is_left_alone)
                .then(|| format!("ended as {}, with {:?} stops", played.verdict, played.stops));
        }

        if self.setup.reverted {
            // The replica's second stop is the operator's.
            let was_paused_once = played.trace.matches(" UpdatePaused by ").count() == 1;
            let is_right = was_paused_once && played.verdict == "UpdateCompleted" && played.stops == [1, 1, 1, 2];
            return (command.is_none() && !is_right)
                .then(|| format!("expected one pause; ended as {}, with {:?} stops", played.verdict, played.stops));
        }

        if self.setup.starting {
            // The operator's stop adds to the update's. While that voter is down, a start that was lost in the crash is
            // repeated with the previous type.
            let before_failure = played.trace.split(" InstanceStartFailed ").next().unwrap_or_default();
            let since_intent = before_failure.rsplit(" InstanceStartRequested ").next().unwrap_or_default();
            let was_never_called = since_intent.contains(" WorkerAssigned ") && !since_intent.contains("calls: start ");
            let lost_a_start = was_never_called && played.verdict == "UpdateFailed startDidNotHappen";
            return (command.is_none() && !lost_a_start && played.verdict != "UpdateCompleted")
                .then(|| format!("ended as {}", played.verdict));
        }

        if self.setup.hazards && command.is_none() && self.crash.is_none() {
            let expected = ["handedOver", "gate=clock", "gate=credentials", "gate=clusterSize"];
            if let Some(missing) = expected.iter().find(|text| !played.trace.contains(*text)) {
                return Some(format!("{missing} is not recorded"));
            }
        }

        let is_too_small = self.setup.canary.is_some_and(Canary::is_too_small);
        if is_too_small
            && (played.verdict == "UpdateFailed canaryFailed" || matches!(command, None | Some(Command::Pause)))
        {
            let stops: u32 = played.stops.iter().sum();
            let is_right =
                played.verdict == "UpdateFailed canaryFailed" && (stops == 2 || command == Some(Command::Cancel));
            return (!is_right).then(|| format!("ended as {}, with {:?} stops", played.verdict, played.stops));
        }

        let ends: &[&str] = match self.steering {
            None | Some((Command::Pause, _)) => &["UpdateCompleted"],
            Some((_, Cue::SecondNode)) => &["UpdateCancelled"],
            // The command may come after the end, or before there is anything to roll back.
            Some(_) => &["UpdateCancelled", "UpdateCompleted"],
        };

        // A start that was lost in a crash is retried, unless the update was cancelled or rolled back. In that case the
        // node gets its previous type, and the final event reports the lost start.
        let lost_a_start = played.verdict == "UpdateFailed startDidNotHappen" && ends.contains(&"UpdateCancelled");
        if !ends.contains(&played.verdict.as_str()) && !lost_a_start {
            return Some(format!("ended as {}", played.verdict));
        }

        let once = u32::from(matches!(self.setup.operation, Operation::Resize | Operation::Restart));
        let least = if played.verdict == "UpdateCompleted" { once } else { 0 };
        let most = if command == Some(Command::Rollback) { 2 * once } else { once };
        let by_the_fault = |n: usize| u32::from(n == 3 && self.setup.replica == Some(lasting::Damage::NeverStarts));
        let is_right =
            played.stops.iter().enumerate().all(|(n, stops)| (least..=most + by_the_fault(n)).contains(stops));
        (!is_right).then(|| format!("instances were stopped {:?} times", played.stops))
    }
}

/// The accumulated results of the runs.
#[derive(Default)]
struct Tally {
    verdicts: BTreeMap<String, u32>,
    crashes: usize,
    faults: Vec<String>,
}

/// Runs a case and adds it to the tally. Returns the numbers of appends and calls.
fn run(case: Case, tally: &Mutex<Tally>) -> [usize; 2] {
    let played = play(&case.scenario(), None);
    let mut tally = tally.lock().unwrap();
    *tally.verdicts.entry(format!("{:?}: {}", case.setup.operation, played.verdict)).or_default() += 1;
    tally.crashes += usize::from(played.trace.contains(" dies "));
    if let Some(fault) = case.fault(&played) {
        let trace = if tally.faults.is_empty() { played.excerpt() } else { String::new() };
        tally.faults.push(format!("{}: {fault}\n{trace}", case.name()));
    }
    played.counted
}

/// Prints the tally, and fails the test if any run failed. Returns the number of crashes.
fn conclude(tally: Mutex<Tally>) -> usize {
    let Tally { verdicts, crashes, faults } = tally.into_inner().unwrap();
    let runs: u32 = verdicts.values().sum();
    println!("{runs} runs, {crashes} with a crash");
    for (verdict, times) in verdicts {
        println!("{times:>8} {verdict}");
    }
    let again = "To run a case again, with its whole trace: ESDB_ROLLOUT_CASE=NAME cargo crashes";
    assert!(faults.is_empty(), "{} of {runs} runs\n{}{again}", faults.len(), faults.concat());
    crashes
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn sampled_crashes_keep_the_stream_accurate_and_leak_nothing() {
    let setups = setups();
    let tally = Mutex::default();

    on_all_processors(0, setups.len() as u64, |number| {
        let setup = setups[number as usize];
        let counted = run(Case { setup, steering: None, crash: None }, &tally);
        let mut random = Random::named(number, "sample");
        for turn in (0..SAMPLED).map(|i| number as usize * SAMPLED + i) {
            let steering = STEERINGS[turn % STEERINGS.len()];
            let (site, wrong) = random.pick(&CRASHES).expect("the list is not empty");
            // A cancellation or a rollback during the second node leaves out the third.
            let part =
                if matches!(steering, Some((Command::Cancel | Command::Rollback, Cue::SecondNode))) { 2 } else { 1 };
            let at = random.below((counted[site as usize] / part) as u64) as usize;
            run(Case { setup, steering, crash: Some(Planned { site, at, wrong }) }, &tally);
        }
    });
    let crashes = conclude(tally);
    assert!(crashes >= setups.len() * SAMPLED * 9 / 10, "only {crashes} runs reached their crash");
}

/// `ESDB_ROLLOUT_CASE` selects the cases with that name prefix. A full name also prints the trace.
#[test]
#[ignore = "slow; run with cargo crashes"]
fn every_crash_keeps_the_stream_accurate_and_leaks_nothing() {
    let wanted = std::env::var("ESDB_ROLLOUT_CASE").unwrap_or_default();
    let uncrashed =
        setups().into_iter().flat_map(|setup| STEERINGS.map(|steering| Case { setup, steering, crash: None }));
    let may_match = |case: &Case| {
        let name = case.name();
        let group = name.trim_end_matches("none");
        group.starts_with(&wanted) || wanted.starts_with(group)
    };
    let uncrashed: Vec<Case> = uncrashed.filter(may_match).collect();
    let cases = Mutex::new(Vec::new());
    let tally = Mutex::default();

    on_all_processors(0, uncrashed.len() as u64, |number| {
        let case = uncrashed[number as usize];
        let counted = run(case, &tally);
        let crashes = CRASHES.iter().flat_map(|&(site, wrong)| {
            (0..counted[site as usize]).map(move |at| Case { crash: Some(Planned { site, at, wrong }), ..case })
        });
        cases.lock().unwrap().extend(crashes.filter(|case| case.name().starts_with(&wanted)));
    });
    let cases = cases.into_inner().unwrap();
    assert!(!uncrashed.is_empty(), "no case has a name that begins with {wanted:?}");

    if let Some(case) = uncrashed.iter().chain(&cases).find(|case| case.name() == wanted) {
        println!("{}", play(&case.scenario(), None).trace);
    }
    on_all_processors(0, cases.len() as u64, |number| _ = run(cases[number as usize], &tally));
    let crashes = conclude(tally);
    assert!(crashes >= cases.len() * 9 / 10, "only {crashes} of {} runs reached their crash", cases.len());
}

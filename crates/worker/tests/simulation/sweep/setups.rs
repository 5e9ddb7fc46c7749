//! The operations and options that the sweep covers.

use crate::denials::Denial;
use crate::groups::Incident;
use crate::lasting::Damage;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Operation {
    #[default]
    Resize,
    Restart,
    Reboot,
    Scavenge,
    /// A command that leaves the node serving.
    Inspect,
    /// A command that restarts the service.
    Upgrade,
    /// The same, but a rerun finds its work done.
    UpgradeOnce,
    /// A command that installs the next release line, which the request names. The cluster has a backup.
    Release,
    /// The same, but the request names no version.
    UnaskedRelease,
    /// A command that restarts the service, and reboots the machine a minute after it has returned.
    Patch,
    /// A patch that fails before it reaches the node.
    RefusedPatch,
    /// A patch that does so only when it is repeated, while the first attempt's reboot is pending.
    RefusedRerun,
    /// A command whose declared restart never comes, so that an operator has to retry the update.
    NoRestart,
    /// A command that times out before its reboot. An operator ends the wait, and supersedes the update.
    Image,
    /// The same, but the update holds after the failure, and is retried.
    HeldImage,
}

/// What happens to an `apply`, besides the crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Apply {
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
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup {
    pub operation: Operation,
    pub hooks: bool,
    pub probe: bool,
    pub capacity: bool,
    /// Whether reservations are pending at first, and those for the target type then fail.
    pub pending: bool,
    /// Whether the nodes are in an Auto Scaling group.
    pub group: bool,
    pub incident: Option<Incident>,
    /// If the worker is an `apply`, what else happens to it.
    pub apply: Option<Apply>,
    /// Whether gossip has placeholders and former members, and the voters have priorities.
    pub shaped: bool,
    /// Whether a voter is down, and gossip has dropped it.
    pub dropped: bool,
    /// Whether gossip has also dropped a replica, which is taken for that voter. The update is then superseded.
    pub mistaken: bool,
    /// Whether a voter loses its data, and a second update follows.
    pub lost: bool,
    /// Whether the first update's history is deleted before that second one is requested.
    pub deleted: bool,
    /// Whether the command formats a voter's volume.
    pub formatting: bool,
    /// Whether a voter is down at first, so that its data is in doubt, and a second update follows.
    pub doubted: bool,
    /// Whether the command replaces a voter's instance, and a second update follows.
    pub replacing: bool,
    /// Whether a restarted node cannot reach the vendor's license server, and an operator resumes each pause.
    pub unvalidated: bool,
    /// Whether the followers' replication ports are closed.
    pub closed: bool,
    /// Whether a consumer and the projections do not survive an election.
    pub workloads: bool,
    /// Whether the first of two workers may not start instances.
    pub denied: bool,
    /// Whether the leader hangs for 50 s during the second node's update.
    pub outage: bool,
    /// Whether the group holds a voter in a termination hook for 150 s, from the second node's update on.
    pub leaving: bool,
    /// What happens to a replica during the second node's update.
    pub replica: Option<Damage>,
    /// What makes a serving member look down.
    pub misleading: Option<Misleading>,
    /// Whether an operator stops a follower, and starts it again.
    pub starting: bool,
    /// Whether the updated replica is set back to its old type, and an operator later accepts that.
    pub reverted: bool,
    /// How often EC2 refuses to restore the type of a follower that does not rejoin, after an operator has cancelled.
    pub refusals: Option<u32>,
    /// Whether an operator then types `rollback` several times.
    pub undone: bool,
    /// Whether it is rolled back or retried after a later resize, whose history is deleted.
    pub overtaken: bool,
    /// Whether the update is booked, and more bookings, a move and a forgotten request follow.
    pub booked: bool,
    /// Whether bookings are repeated, mistyped and supersede it, and the checkpoint is deleted while they wait.
    pub accidents: bool,
    /// Whether the first of two workers is in another account, and each precondition in turn blocks the last node.
    pub hazards: bool,
    /// What the event store denies for four minutes, from the second node's update on.
    pub denial: Option<Denial>,
    /// Whether each process sleeps for 30 s after its first event of each type.
    pub sleeps: bool,
    /// Whether the wall clock steps forward by 3 s every 8 s.
    pub steps: bool,
    pub canary: Option<Canary>,
    /// Whether a follower denies its peers' calls after its restart.
    pub denies_peers: Option<PeerDenial>,
    /// Whether a copy is restored at the crash, and its operator tries to supersede the update.
    pub copied: bool,
    /// Whether EC2 does not list that copy.
    pub unlisted: bool,
    /// Whether the leader becomes unreachable while the second node is down, and an operator cancels the parked update.
    pub unconfirmed: bool,
    /// Whether an operator stops all instances at the crash, and starts them again later.
    pub stopped: bool,
    /// Whether the first write restricts the event store, an intruder tries to take part, another client uses the offer,
    /// and an admin deletes the checkpoint and the offer.
    pub restricted: bool,
    /// Whether the event store has users, and stays open.
    pub open: bool,
    /// Whether each worker assumes users at first.
    pub assumed: bool,
    /// Whether the event store has a plan of the cluster under another name.
    pub renamed: bool,
    /// Whether the request waives that.
    pub waived: bool,
    /// Whether the second node is terminated after its stop, EC2 forgets it at once, and an operator cancels.
    pub forgotten: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misleading {
    /// No worker ever reaches the replica, and an operator leaves it out.
    Unreachable,
    /// The updated replica gets another instance, and EC2 forgets the old one. An operator then cancels.
    Replaced,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerDenial {
    /// It is repaired after the park, and its metrics show that.
    Repaired,
    /// It has no metrics, and an operator retries the update.
    Retried,
    /// Its peers deny it instead. It catches up, and is repaired after the park.
    DeniedCatchesUp,
    /// Its peers deny it instead. It stays `Unknown`, and is repaired after the park.
    DeniedStaysUnknown,
}

/// A resize to a smaller type, with a canary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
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
    pub fn is_too_small(self) -> bool {
        matches!(self, Self::TooSmall | Self::TooSmallOfFive)
    }
}

impl Setup {
    /// The name of the setup, such as `Patch+hooks+probe`.
    pub fn name(&self) -> String {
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
            deleted,
            formatting,
            doubted,
            replacing,
            unvalidated,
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
            overtaken,
            booked,
            accidents,
            hazards,
            denial,
            sleeps,
            steps,
            canary,
            denies_peers,
            copied,
            unlisted,
            unconfirmed,
            stopped,
            restricted,
            open,
            assumed,
            renamed,
            waived,
            forgotten,
        } = *self;

        let flags = [
            (hooks, "+hooks"),
            (probe, "+probe"),
            (capacity, "+capacity"),
            (pending, "+pending"),
            (group, "+group"),
            (shaped, "+shaped"),
            (dropped, "+dropped"),
            (mistaken, "+mistaken"),
            (lost, "+lost"),
            (deleted, "+deleted"),
            (formatting, "+formatting"),
            (doubted, "+doubted"),
            (replacing, "+replacing"),
            (unvalidated, "+unvalidated"),
            (closed, "+closed"),
            (workloads, "+workloads"),
            (denied, "+denied"),
            (outage, "+outage"),
            (leaving, "+leaving"),
            (starting, "+starting"),
            (reverted, "+reverted"),
            (undone, "+undone"),
            (overtaken, "+overtaken"),
            (booked, "+booked"),
            (accidents, "+accidents"),
            (hazards, "+hazards"),
            (sleeps, "+sleeps"),
            (steps, "+steps"),
            (copied, "+copied"),
            (unlisted, "+unlisted"),
            (unconfirmed, "+unconfirmed"),
            (stopped, "+stopped"),
            (restricted, "+restricted"),
            (open, "+open"),
            (assumed, "+assumed"),
            (renamed, "+renamed"),
            (waived, "+waived"),
            (forgotten, "+forgotten"),
        ];

        let variants = [
            incident.map(|incident| format!("{incident:?}")),
            replica.map(|damage| format!("+replica{damage:?}")),
            misleading.map(|fault| format!("+replica{fault:?}")),
            denial.map(|denial| format!("+denies{denial:?}")),
            refusals.map(|times| format!("+refusals{times}")),
            canary.map(|canary| format!("+canary{canary:?}")),
            denies_peers.map(|denial| format!("+peers{denial:?}")),
            apply.map(|apply| format!("+apply{apply:?}")),
        ];

        let mut name = format!("{operation:?}");
        name.extend(flags.iter().filter(|(is_on, _)| *is_on).map(|(_, suffix)| *suffix));
        name.extend(variants.into_iter().flatten());
        name
    }
}

/// Every setup. Its position seeds the choice of its sampled crashes, so a new one goes last.
pub fn setups() -> Vec<Setup> {
    use Operation::*;

    let mut all = Vec::new();
    for operation in [Resize, Restart, Reboot, Scavenge, Inspect, Upgrade, Patch] {
        let plain = Setup { operation, ..Setup::default() };
        // Capacity reservation applies only to operations that stop instances.
        let full = Setup { hooks: true, probe: true, capacity: matches!(operation, Resize | Restart), ..plain };

        all.extend(combinations_of_options(full));
        all.extend(with_cluster_faults(plain));

        // A group matters only to operations that take a node down.
        if !matches!(operation, Scavenge | Inspect) {
            all.extend([Setup { group: true, ..plain }, Setup { group: true, ..full }]);
        }

        if operation == Resize {
            all.extend(resizes_with_group_incidents());
            all.extend(resizes_with_a_canary());
        }
        all.extend(run_by_apply(full));
    }

    all.extend(rare_setups());
    all
}

/// Every combination of the hooks, the probe and, if `full` has it, capacity reservation.
fn combinations_of_options(full: Setup) -> impl Iterator<Item = Setup> {
    let count = if full.capacity { 8 } else { 4 };
    (0..count).map(move |bits| Setup { hooks: bits & 1 != 0, probe: bits & 2 != 0, capacity: bits & 4 != 0, ..full })
}

/// The faults of nodes and of EC2 that one operation meets.
fn with_cluster_faults(plain: Setup) -> Vec<Setup> {
    match plain.operation {
        Operation::Resize => vec![
            Setup { pending: true, capacity: true, ..plain },
            Setup { shaped: true, ..plain },
            Setup { dropped: true, ..plain },
            Setup { replica: Some(Damage::Terminated), hooks: true, ..plain },
            Setup { replica: Some(Damage::NeverStarts), hooks: true, ..plain },
            Setup { misleading: Some(Misleading::Unreachable), ..plain },
            Setup { misleading: Some(Misleading::Replaced), ..plain },
            Setup { starting: true, ..plain },
            Setup { lost: true, ..plain },
        ],
        Operation::Restart => vec![Setup { denied: true, ..plain }, Setup { outage: true, ..plain }],
        Operation::Scavenge | Operation::Upgrade => vec![Setup { shaped: true, ..plain }],
        Operation::Inspect => vec![Setup { outage: true, ..plain }],
        Operation::Reboot
        | Operation::UpgradeOnce
        | Operation::Release
        | Operation::UnaskedRelease
        | Operation::Patch
        | Operation::RefusedPatch
        | Operation::RefusedRerun
        | Operation::NoRestart
        | Operation::Image
        | Operation::HeldImage => Vec::new(),
    }
}

fn resizes_with_group_incidents() -> Vec<Setup> {
    let in_group = Setup { group: true, ..Setup::default() };
    vec![
        Setup { leaving: true, ..in_group },
        Setup { apply: Some(Apply::Superseded), hooks: true, ..in_group },
        Setup { incident: Some(Incident::Superseded), ..in_group },
        Setup { incident: Some(Incident::LiftedWithoutStore), ..in_group },
        Setup { incident: Some(Incident::SupersededTwice), ..in_group },
        Setup { incident: Some(Incident::LiftedAfterAdoption), ..in_group },
        Setup { replica: Some(Damage::Killed), ..in_group },
    ]
}

fn resizes_with_a_canary() -> Vec<Setup> {
    let resize = Setup::default();
    vec![
        Setup { canary: Some(Canary::Passes), hooks: true, ..resize },
        Setup { canary: Some(Canary::TooSmall), hooks: true, ..resize },
        Setup { canary: Some(Canary::PassesOfFive), ..resize },
        Setup { canary: Some(Canary::TooSmallOfFive), ..resize },
    ]
}

/// `apply` waits for the cleanup of each option, so these have all but the probe, which needs none.
fn run_by_apply(full: Setup) -> impl Iterator<Item = Setup> {
    use Operation::*;

    let variants: &[Apply] = match full.operation {
        Resize => &[Apply::Recovered, Apply::Interrupted, Apply::Doubled, Apply::Orphaned, Apply::Storeless],
        Scavenge | Patch => &[Apply::Recovered, Apply::TimedOut],
        Restart | Reboot | Inspect | Upgrade | UpgradeOnce | Release | UnaskedRelease | RefusedPatch | RefusedRerun
        | NoRestart | Image | HeldImage => &[Apply::Repeated],
    };
    let with_cleanups = Setup { probe: false, group: full.operation == Resize, ..full };
    variants.iter().map(move |apply| Setup { apply: Some(*apply), ..with_cleanups })
}

/// The faults that are combined with only a few operations and options.
fn rare_setups() -> Vec<Setup> {
    let resize = Setup::default();
    let canary = Some(Canary::Passes);
    let apply = Some(Apply::Repeated);

    vec![
        Setup { doubted: true, ..resize },
        Setup { canary: Some(Canary::Resigns), ..resize },
        Setup { canary: Some(Canary::ConnectsLate), ..resize },
        Setup { closed: true, ..resize },
        Setup { closed: true, canary, ..resize },
        Setup { hazards: true, hooks: true, ..resize },
        Setup { operation: Operation::RefusedPatch, ..resize },
        Setup { operation: Operation::RefusedRerun, ..resize },
        Setup { workloads: true, group: true, apply, ..resize },
        Setup { workloads: true, canary, ..resize },
        Setup { workloads: true, operation: Operation::Scavenge, ..resize },
        Setup { reverted: true, ..resize },
        Setup { reverted: true, apply, ..resize },
        Setup { mistaken: true, ..resize },
        Setup { denial: Some(Denial::Everything), ..resize },
        Setup { denial: Some(Denial::UpdateAppends), apply, ..resize },
        Setup { sleeps: true, hooks: true, probe: true, capacity: true, group: true, ..resize },
        Setup { sleeps: true, canary, apply, ..resize },
        Setup { sleeps: true, operation: Operation::Scavenge, ..resize },
        Setup { sleeps: true, operation: Operation::Patch, ..resize },
        Setup { undone: true, ..resize },
        Setup { overtaken: true, ..resize },
        Setup { steps: true, hooks: true, capacity: true, group: true, ..resize },
        Setup { steps: true, canary, apply, ..resize },
        Setup { refusals: Some(1), hooks: true, capacity: true, group: true, ..resize },
        Setup { refusals: Some(2), ..resize },
        Setup { refusals: Some(2), apply, ..resize },
        Setup { denies_peers: Some(PeerDenial::Repaired), ..resize },
        Setup { denies_peers: Some(PeerDenial::Repaired), canary, ..resize },
        Setup { denies_peers: Some(PeerDenial::Retried), operation: Operation::Upgrade, apply, ..resize },
        Setup { denies_peers: Some(PeerDenial::DeniedCatchesUp), ..resize },
        Setup { denies_peers: Some(PeerDenial::DeniedCatchesUp), canary, ..resize },
        Setup { denies_peers: Some(PeerDenial::DeniedStaysUnknown), ..resize },
        Setup { unconfirmed: true, hooks: true, ..resize },
        Setup { copied: true, ..resize },
        Setup { copied: true, unlisted: true, ..resize },
        Setup { copied: true, stopped: true, ..resize },
        Setup { operation: Operation::NoRestart, ..resize },
        Setup { restricted: true, probe: true, ..resize },
        Setup { restricted: true, apply, ..resize },
        Setup { open: true, ..resize },
        Setup { assumed: true, ..resize },
        Setup { forgotten: true, ..resize },
        Setup { forgotten: true, operation: Operation::Upgrade, apply, ..resize },
        Setup { replacing: true, operation: Operation::Upgrade, ..resize },
        Setup { unvalidated: true, ..resize },
        Setup { booked: true, ..resize },
        Setup { booked: true, restricted: true, ..resize },
        Setup { accidents: true, ..resize },
        Setup { accidents: true, restricted: true, ..resize },
        Setup { operation: Operation::Image, ..resize },
        Setup { operation: Operation::HeldImage, ..resize },
        Setup { operation: Operation::UpgradeOnce, ..resize },
        Setup { operation: Operation::Release, ..resize },
        Setup { operation: Operation::UnaskedRelease, ..resize },
        Setup { formatting: true, operation: Operation::UpgradeOnce, ..resize },
        Setup { formatting: true, operation: Operation::Upgrade, ..resize },
        Setup { lost: true, deleted: true, ..resize },
        Setup { renamed: true, ..resize },
        Setup { renamed: true, apply, ..resize },
        Setup { renamed: true, waived: true, ..resize },
    ]
}

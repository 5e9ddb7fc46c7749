//! Injected bugs, which test the invariant checker. Each sits between the unmodified product and the simulated world,
//! and has the effect that the same bug in the product would have. A named rule must catch each within a bounded number
//! of seeds.

use std::time::Duration;

use esdb_rollout_core::codec::HEARTBEAT;
use esdb_rollout_core::domain::auto_scaling::Group;
use esdb_rollout_core::domain::capacity::Reservation;
use esdb_rollout_core::domain::cluster::{NodeState, ReplicaSubscription, View};
use esdb_rollout_core::domain::ids::{Address, InstanceId, ProcessId, Revision, StreamName};
use esdb_rollout_core::domain::instance::{FENCE_TAG, Instance, InstanceState};
use esdb_rollout_core::ports::*;
use esdb_rollout_core::update::action::Call;
use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::{Shape, Spelling, World};
use esdb_rollout_worker::RunResult;
use serde_json::json;
use tokio::time::sleep;
use uuid::Uuid;

use crate::apply::Launch;
use crate::canary;
use crate::groups::{Groups, Incident};
use crate::invariants::{AFTER_NODE, BEFORE_NODE, FREEZES};
use crate::lasting::{Damage, LastingFault};
use crate::maintenance::{Hook, Hooks, Script};
use crate::ports::FaultyPorts;
use crate::preconditions::{self, Hazard};
use crate::scenario::{Act, Command, Cue, OTHER_INSTALLATION_TAG, Scenario};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Treats the leader as a follower.
    SkipsLeaderCheck,
    /// Treats an unresponsive voter as a follower that has caught up.
    SkipsQuorumCheck,
    /// Records an intent after making its call.
    AppendsAfterActing,
    /// Uses random event ids.
    RandomIds,
    /// Treats a successful `/health/live` as caught up.
    TrustsHealthLive,
    /// Never restores a lowered priority.
    ForgetsThePriority,
    /// Asks the leader to resign without lowering its priority first.
    ResignsWithoutPriority,
    /// Derives event ids without the incarnation.
    IdsWithoutIncarnation,
    /// Lets the SDK retry a stop automatically.
    SdkRepeatsTheStop,
    /// Counts the voters from gossip.
    CountsVotersFromGossip,
    /// Makes a call more than five seconds after its intent.
    CallsTooLate,
    /// Releases the cluster before the update has ended.
    ReleasesEarly,
    /// Ignores another update's tag on an instance.
    IgnoresAnotherUpdatesTag,
    /// Neither removes the tag nor verifies its removal.
    ForgetsTheTag,
    /// Ignores approval gates.
    DoesNotWaitForTheApproval,
    /// Ignores the maintenance window.
    BeginsOutsideTheWindow,
    /// Takes a member that it cannot reach for dead.
    IgnoresThePeers,
    /// Never parks, and so sends no alert.
    NeverParks,
    /// Refuses the approval that the status advises.
    RefusesItsOwnAdvice,
    /// Does not understand a cancellation.
    IgnoresTheCancellation,
    /// Continues after a replica has failed.
    OverlooksAFailedReplica,
    /// Stops a voter that an operator has just started.
    StopsAStartingVoter,
    /// Ignores a pause.
    ActsWhilePaused,
    /// Takes an operator's pause for that of an earlier `apply`, and lifts it.
    LiftsAnOperatorsPause,
    /// Treats a responsive node as unresponsive, and reboots it.
    RebootsAResponsiveNode,
    /// Reboots an unresponsive node again every minute.
    KeepsRebooting,
    /// Ends the update after a failure, although the request says to wait for an operator.
    DoesNotHold,
    /// Leaves updated nodes unchanged in a rollback.
    ForgetsTheRollback,
    /// Treats an EC2 server error as a refusal, although the call took effect.
    TreatsAServerErrorAsARefusal,
    /// Treats a lagging voter as caught up.
    OverlooksALaggingVoter,
    /// Never starts a stopped node.
    LeavesItStopped,
    /// Treats an old heartbeat as a new one.
    NeverTakesOver,
    /// Records the reason for a delay on every poll.
    RecordsEveryPoll,
    /// Stops the instance that the worker runs on.
    StopsItsOwnMachine,
    /// Treats a booting node as serving.
    TreatsBootingAsServing,
    /// Stops an unrelated instance instead of the node's.
    StopsAnUnrelatedInstance,
    /// Never records the end of the update.
    ForgetsTheEnd,
    /// Skips the dwell time between nodes.
    IgnoresTheDwellTime,
    /// Ignores how much data a returning node lacked and how much the leader sent it.
    OverlooksLostData,
    /// Does not check the start time of a process that was already running at the first poll.
    OverlooksARestart,
    /// Treats a capacity reservation that is in use as unused.
    CountsReservations,
    /// Neither cancels a reservation nor verifies its cancellation.
    ForgetsTheReservation,
    /// Treats a service restart as the reboot that a command has scheduled.
    AcceptsAServiceRestartForAReboot,
    /// Waits for the restart of a command that never reached the node.
    AwaitsARefusedCommand,
    /// Takes a refused rerun as proof that no restart is pending.
    ForgetsTheFirstAttempt,
    /// Treats a failed command as successful.
    IgnoresAnExitCode,
    /// Runs a hook before its intent is recorded.
    RunsAHookUnrecorded,
    /// Reports `before_node` as successful without running it.
    SkipsBeforeNode,
    /// Reports `after_node` as successful without running it.
    SkipsAfterNode,
    /// Treats a failed health check as successful.
    IgnoresTheHealthCheck,
    /// Does not compare the instances' owner with the cluster's account.
    IgnoresTheAccount,
    /// Does not compare the clock.
    TrustsItsClock,
    /// Only logs a failed renewal of the credentials.
    OverlooksAFailedRenewal,
    /// Takes credentials with a fixed expiry for lasting ones.
    OverlooksTheExpiry,
    /// Compares `ClusterSize` only when it plans.
    ReadsClusterSizeOnce,
    /// Takes every listed subscription group to have a consumer.
    CountsGroupsAsConsumers,
    /// Sees no consumer return to a new leader.
    OverlooksResubscriptions,
    /// Ignores a change freeze.
    IgnoresTheFreeze,
    /// Ignores the write gap limit.
    IgnoresTheWriteGap,
    /// Treats a running scavenge as finished.
    LosesTheScavenge,
    /// Takes the nodes only to an existing scavenge point. Every run still reports success.
    CreatesNoScavengePoint,
    /// Treats every node as licensed.
    OverlooksALostLicense,
    /// Does not recognise Terraform by its client token.
    OverlooksTheClientToken,
    /// Takes the type of a finished node from the stream.
    TrustsTheRecordedType,
    /// Applies a repeated `rollback` to the active update, even if that is the undo.
    ReversesItsUndo,
    /// Resolves the incident of an ended update at the next update, whatever that shows.
    ResolvesEveryIncident,
    /// Never resolves it.
    ResolvesNoIncident,
    /// Ends without naming the voter for which the plan took a replica.
    OverlooksAnUnplannedVoter,
    /// Leaves the commands in a remedy unmarked.
    OmitsBackticks,
    /// Treats a command as finished as soon as it has started.
    DoesNotWaitForTheCommand,
    /// Gives every attempt a new run id.
    ChangesTheRunId,
    /// Neither suspends an Auto Scaling group nor verifies its suspension.
    SkipsTheSuspension,
    /// Neither resumes an Auto Scaling group nor verifies that it is resumed.
    ForgetsTheResume,
    /// Trusts a suspension without reading it back.
    OverlooksALift,
    /// Suspends a group again only once it can record an intent.
    WaitsForTheStore,
    /// Plans an update without the groups that the superseded one left to it.
    AdoptsNoGroup,
    /// Ignores the lifecycle states of a group's members.
    OverlooksATermination,
    /// Takes a gossip seed that is an alias of a node for another member.
    TakesAnAliasForAMember,
    /// Treats every voter as having the default priority.
    OverlooksPriorities,
    /// Plans an update without reading whether an earlier one found lost data.
    ForgetsTheDataLoss,
    /// Plans an update without reading whether an earlier one could not verify a node's data.
    ForgetsTheDoubt,
    /// Repeats a harmful resignation as often as a rollback may.
    KeepsResigning,
    /// Believes that a silent member is only unreachable, whatever its peers report.
    OverlooksAnOutage,
    /// Takes a member that responds for one that is down.
    InventsAnOutage,
    /// Does not run `after_node` for a pause.
    LeavesAPausedNodeDrained,
    /// `apply` takes the response of one node for that of all.
    SucceedsBesideADownMember,
    /// `apply` does not count `after_node` as a cleanup.
    SucceedsBeforeTheCleanup,
    /// `apply` keeps relying on a standing worker whose heartbeats it cannot read.
    FollowsADeadWorker,
    /// Ignores the request's canary.
    SkipsTheCanary,
    /// Measures the canary for less than the requested time.
    ShortensTheCanary,
    /// Resizes a node for a canary although the probe has never written.
    SkipsTheFirstWrite,
}

const SECOND: Duration = Duration::from_secs(1);

/// A fault-free scenario whose request has the additional fields in `more`.
fn asked(seed: u64, more: serde_json::Value) -> Scenario {
    let mut s = Scenario::calm(seed);
    for (key, value) in more.as_object().into_iter().flatten() {
        s.request[key] = value.clone();
    }
    s.steered = true;
    s.heal_at = Duration::from_secs(120);
    s
}

/// A fault-free scenario whose request runs a command.
fn commanded(seed: u64, script: Script) -> Scenario {
    let request = json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "upgrade" } });
    Scenario { request, script, ..asked(seed, json!({})) }
}

impl Bug {
    /// Every bug, with the rule that must catch it.
    pub const ALL: &[(Bug, &str)] = &[
        (Bug::SkipsLeaderCheck, "S2"),
        (Bug::SkipsQuorumCheck, "S3"),
        (Bug::AppendsAfterActing, "S4"),
        (Bug::RandomIds, "S8"),
        (Bug::TrustsHealthLive, "caught up"),
        (Bug::ForgetsThePriority, "S7"),
        (Bug::ResignsWithoutPriority, "S10"),
        (Bug::IdsWithoutIncarnation, "S4"),
        (Bug::SdkRepeatsTheStop, "S4"),
        (Bug::CountsVotersFromGossip, "S3"),
        (Bug::CallsTooLate, "S4"),
        (Bug::ReleasesEarly, "S9"),
        (Bug::IgnoresAnotherUpdatesTag, "fence"),
        (Bug::ForgetsTheTag, "fence"),
        (Bug::DoesNotWaitForTheApproval, "gate"),
        (Bug::BeginsOutsideTheWindow, "window"),
        (Bug::ActsWhilePaused, "L3"),
        (Bug::LiftsAnOperatorsPause, "pause"),
        (Bug::OverlooksAFailedReplica, "replica"),
        (Bug::StopsAStartingVoter, "starting"),
        (Bug::IgnoresThePeers, "verdict"),
        (Bug::NeverParks, "alert"),
        (Bug::RefusesItsOwnAdvice, "advice"),
        (Bug::IgnoresTheCancellation, "cancel"),
        (Bug::RebootsAResponsiveNode, "reboot"),
        (Bug::KeepsRebooting, "bounded"),
        (Bug::DoesNotHold, "hold"),
        (Bug::ForgetsTheRollback, "rollback"),
        (Bug::TreatsAServerErrorAsARefusal, "S6"),
        (Bug::OverlooksALaggingVoter, "S3"),
        (Bug::LeavesItStopped, "S6"),
        (Bug::NeverTakesOver, "L2"),
        (Bug::RecordsEveryPoll, "spin"),
        (Bug::StopsItsOwnMachine, "S9"),
        (Bug::TreatsBootingAsServing, "S1"),
        (Bug::StopsAnUnrelatedInstance, "S5"),
        (Bug::ForgetsTheEnd, "L1"),
        (Bug::ReversesItsUndo, "undo"),
        (Bug::IgnoresTheDwellTime, "dwell"),
        (Bug::OverlooksLostData, "data"),
        (Bug::ForgetsTheDataLoss, "data"),
        (Bug::ForgetsTheDoubt, "data"),
        (Bug::KeepsResigning, "failover"),
        (Bug::OverlooksARestart, "restart"),
        (Bug::CountsReservations, "capacity"),
        (Bug::ForgetsTheReservation, "reserved"),
        (Bug::AcceptsAServiceRestartForAReboot, "pending"),
        (Bug::AwaitsARefusedCommand, "refused"),
        (Bug::ForgetsTheFirstAttempt, "pending"),
        (Bug::IgnoresAnExitCode, "outcome"),
        (Bug::RunsAHookUnrecorded, "recorded"),
        (Bug::SkipsBeforeNode, "drain"),
        (Bug::SkipsAfterNode, "drain"),
        (Bug::IgnoresTheHealthCheck, "health"),
        (Bug::IgnoresTheAccount, "account"),
        (Bug::TrustsItsClock, "clock"),
        (Bug::OverlooksAFailedRenewal, "credentials"),
        (Bug::OverlooksTheExpiry, "credentials"),
        (Bug::ReadsClusterSizeOnce, "size"),
        (Bug::CountsGroupsAsConsumers, "workloads"),
        (Bug::OverlooksResubscriptions, "workloads"),
        (Bug::IgnoresTheFreeze, "freeze"),
        (Bug::IgnoresTheWriteGap, "write gap"),
        (Bug::LosesTheScavenge, "cleanup"),
        (Bug::CreatesNoScavengePoint, "erased"),
        (Bug::OverlooksALostLicense, "license"),
        (Bug::OverlooksTheClientToken, "drift"),
        (Bug::TrustsTheRecordedType, "result"),
        (Bug::ResolvesEveryIncident, "incident"),
        (Bug::ResolvesNoIncident, "incident"),
        (Bug::OverlooksAnUnplannedVoter, "members"),
        (Bug::OmitsBackticks, "remedy"),
        (Bug::DoesNotWaitForTheCommand, "overlap"),
        (Bug::ChangesTheRunId, "run id"),
        (Bug::SkipsTheSuspension, "suspended"),
        (Bug::SkipsTheSuspension, "terminated"),
        (Bug::ForgetsTheResume, "resumed"),
        (Bug::OverlooksALift, "lifted"),
        (Bug::WaitsForTheStore, "lifted"),
        (Bug::AdoptsNoGroup, "adopted"),
        (Bug::OverlooksATermination, "leaving"),
        (Bug::TakesAnAliasForAMember, "members"),
        (Bug::OverlooksPriorities, "leader"),
        (Bug::OverlooksAnOutage, "outage"),
        (Bug::InventsAnOutage, "outage"),
        (Bug::LeavesAPausedNodeDrained, "waiting"),
        (Bug::SucceedsBesideADownMember, "exit"),
        (Bug::SucceedsBeforeTheCleanup, "exit"),
        (Bug::FollowsADeadWorker, "S6"),
        (Bug::SkipsTheCanary, "canary"),
        (Bug::ShortensTheCanary, "canary"),
        (Bug::SkipsTheFirstWrite, "first write"),
    ];

    /// The scenario that exposes this bug: the seed's random one, unless the bug needs a rare condition.
    pub fn scenario(self, seed: u64) -> Scenario {
        match self {
            Bug::ResignsWithoutPriority | Bug::TakesAnAliasForAMember => Scenario::calm(seed),
            Bug::SkipsTheCanary | Bug::ShortensTheCanary => {
                let mut s = Scenario::calm(seed);
                canary::add(&mut s, 30, canary::LIGHT);
                s
            }
            Bug::SkipsTheFirstWrite => {
                let mut s = Scenario::calm(seed);
                canary::add(&mut s, 5, canary::LIGHT);
                canary::block_the_probe(&mut s, Duration::from_secs(60));
                s
            }
            Bug::CountsGroupsAsConsumers | Bug::OverlooksResubscriptions => {
                Scenario { workloads: Some(crate::workloads::Workloads::LOST), ..Scenario::calm(seed) }
            }
            Bug::OverlooksPriorities => {
                Scenario { shape: Shape::default().with(|shape| shape.priorities = vec![10]), ..Scenario::calm(seed) }
            }
            Bug::SkipsTheSuspension | Bug::ForgetsTheResume => {
                Scenario { groups: Some(Groups::ONE), ..Scenario::calm(seed) }
            }
            Bug::OverlooksATermination => Scenario {
                groups: Some(Groups::ONE),
                cued: vec![(Cue::SecondNode, Duration::from_secs(1), Act::GroupTerminates(seed as usize % 3))],
                heal_at: Duration::from_secs(300),
                ..Scenario::calm(seed)
            },
            Bug::OverlooksAnUnplannedVoter => {
                let mut s = Scenario { heal_at: Duration::from_secs(300), ..Scenario::calm(seed) };
                crate::shapes::mistake_a_replica_for_a_voter(&mut s, 1, Some(Duration::from_secs(10)));
                s
            }
            Bug::WaitsForTheStore | Bug::AdoptsNoGroup | Bug::ResolvesEveryIncident | Bug::ResolvesNoIncident => {
                let mut s =
                    Scenario { groups: Some(Groups::ONE), heal_at: Duration::from_secs(120), ..Scenario::calm(seed) };
                let incident =
                    if self == Bug::WaitsForTheStore { Incident::LiftedWithoutStore } else { Incident::Superseded };
                incident.add_to(&mut s, Duration::from_secs(2));
                s
            }
            Bug::OverlooksALift => Scenario {
                groups: Some(Groups::ONE),
                cued: vec![(Cue::SecondNode, Duration::from_secs(1), Act::OperatorResumesGroups)],
                heal_at: Duration::from_secs(120),
                steered: true,
                ..Scenario::calm(seed)
            },
            Bug::ForgetsThePriority => {
                let mut s = Scenario::calm(seed);
                s.world.faults.push(Fault::ResignationsIgnored { times: u32::MAX });
                s.heal_at = Duration::from_secs(600);
                s
            }
            Bug::TrustsHealthLive => {
                let mut s = Scenario::calm(seed);
                s.world.ec2_stop = Duration::from_secs(60);
                s.world.load_bytes_per_second = 400_000;
                s.world.catch_up_bytes_per_second = 800_000;
                s
            }
            Bug::IdsWithoutIncarnation => {
                let mut s = Scenario::calm(seed);
                s.workers = 2;
                s.worker_starts = vec![Duration::ZERO; 2];
                // Without stale reads, the second worker would see the first one's lease and not compete for the
                // update.
                s.wire.slow_ms = 3_000;
                s
            }
            Bug::CountsVotersFromGossip => {
                let mut s = Scenario::calm(seed);
                s.ask_voters = true;
                s.world.voters = 5;
                s.world.replicas = 0;
                s.world.addresses = (1..=5).map(|n| Address::new(format!("10.0.1.{n}"), 2113)).collect();
                s.world.names = (1..=5).map(|n| format!("esdb-{n}")).collect();
                s.acts = vec![(Duration::ZERO, Act::Exit(3)), (Duration::ZERO, Act::Exit(4))];
                s.worker_starts = vec![Duration::from_secs(20)];
                s.heal_at = Duration::from_secs(200);
                s
            }
            Bug::IgnoresAnotherUpdatesTag => {
                let mut s = Scenario::calm(seed);
                s.acts = vec![(Duration::ZERO, Act::OperatorTags(0))];
                s.heal_at = Duration::from_secs(600);
                s
            }
            Bug::ForgetsTheTag | Bug::TreatsAServerErrorAsARefusal | Bug::StopsAnUnrelatedInstance => {
                Scenario::calm(seed)
            }
            Bug::SkipsQuorumCheck => {
                // A voter is lost while the first node is updated.
                let mut s = asked(seed, json!({ "dwellSeconds": 20 }));
                let lost = if seed.is_multiple_of(2) { Act::Exit } else { Act::Freeze };
                s.acts = vec![(Duration::from_secs(18), lost(seed as usize % 3))];
                s
            }
            Bug::OverlooksALaggingVoter => {
                // The dwell time lets the hung voter lag for longer than the checker allows before the next node is
                // stopped.
                let mut s = asked(seed, json!({ "dwellSeconds": 20 }));
                s.acts = vec![(Duration::from_secs(1), Act::HangVolume(2))];
                s
            }
            Bug::LeavesItStopped => {
                let mut s = Scenario::calm(seed);
                s.heal_at = Duration::from_secs(400);
                s
            }
            Bug::NeverTakesOver => {
                let mut s = Scenario::calm(seed);
                (s.workers, s.worker_starts) = (2, vec![Duration::ZERO, Duration::from_secs(5)]);
                s.acts = vec![(Duration::from_secs(15), Act::CrashWorker(0))];
                s.heal_at = Duration::from_secs(300);
                s.respawn = s.heal_at;
                s
            }
            Bug::StopsItsOwnMachine => Scenario { on_a_node: Some((0, 1)), ..Scenario::calm(seed) },
            Bug::ReversesItsUndo => {
                let undo = Some(crate::undo::Undo { times: 3, ..Default::default() });
                Scenario { undo, steered: true, ..Scenario::calm(seed) }
            }
            Bug::TreatsBootingAsServing => {
                let mut s = Scenario::calm(seed);
                s.world.boot = Duration::from_secs(120);
                s.world.replicas = 0;
                s.world.addresses.truncate(3);
                s.world.names.truncate(3);
                s
            }
            Bug::ForgetsTheEnd => Scenario { ends_within: Duration::from_secs(300), ..Scenario::calm(seed) },
            Bug::IgnoresTheDwellTime => asked(seed, json!({ "dwellSeconds": 20 })),
            Bug::OverlooksLostData => {
                let mut s = Scenario::calm(seed);
                s.world.initial_log_bytes = 50_000_000;
                s.world.faults.push(Fault::ComesBackEmpty { node: 1 });
                s.heal_at = Duration::from_secs(600);
                s
            }
            Bug::ForgetsTheDoubt => {
                Scenario { heal_at: Duration::from_secs(600), ..Scenario::calm(seed) }.with_update_after_doubt()
            }
            Bug::KeepsResigning => {
                let acts = vec![(Duration::ZERO, Act::CloseReplicationPorts)];
                Scenario { acts, heal_at: Duration::from_secs(900), ..Scenario::calm(seed) }
            }
            Bug::ForgetsTheDataLoss => {
                Scenario { heal_at: Duration::from_secs(600), ..Scenario::calm(seed) }.with_update_after_data_loss()
            }
            Bug::OverlooksARestart => {
                let mut s = Scenario::calm(seed);
                s.acts = vec![(Duration::ZERO, Act::Kill(1))];
                s.worker_starts = vec![Duration::from_secs(30)];
                s.heal_at = Duration::from_secs(600);
                s
            }
            Bug::CountsReservations | Bug::ForgetsTheReservation => {
                asked(seed, json!({ "strategy": "Ec2InstanceTypeUpdateWithCapacity" }))
            }
            Bug::AcceptsAServiceRestartForAReboot => commanded(seed, Script::PATCH),
            Bug::AwaitsARefusedCommand => commanded(seed, Script::REFUSED),
            Bug::ForgetsTheFirstAttempt => {
                let mut s = Scenario { heal_at: Duration::from_secs(900), ..commanded(seed, Script::RERUN_REFUSED) };
                s.cued = vec![(Cue::SecondNode, Duration::from_secs(10), Act::CrashWorker(0))];
                s
            }
            Bug::IgnoresAnExitCode => commanded(seed, Script { fails: 100, ..Script::UPGRADE }),
            Bug::DoesNotWaitForTheCommand => commanded(seed, Script { takes: (50_000, 60_000), ..Script::INSPECT }),
            Bug::ChangesTheRunId => {
                let mut s = commanded(seed, Script::INSPECT);
                s.cued = vec![(Cue::SecondNode, Duration::from_secs(2), Act::CrashWorker(0))];
                s
            }
            Bug::RunsAHookUnrecorded | Bug::SkipsBeforeNode | Bug::SkipsAfterNode => {
                Scenario { hooks: Hooks::ALL, ..asked(seed, json!({})) }
            }
            Bug::IgnoresTheHealthCheck => {
                let while_out = Some(Hook { takes: (0, 100), fails: 100 });
                Scenario { hooks: Hooks { while_out, ..Hooks::default() }, ..asked(seed, json!({})) }
            }
            Bug::IgnoresTheAccount
            | Bug::TrustsItsClock
            | Bug::OverlooksAFailedRenewal
            | Bug::OverlooksTheExpiry
            | Bug::ReadsClusterSizeOnce => {
                let (mut s, lasts) = (asked(seed, json!({ "dwellSeconds": 30 })), Duration::from_secs(120));
                match self {
                    Bug::IgnoresTheAccount => preconditions::add_wrong_account(&mut s),
                    Bug::TrustsItsClock => preconditions::add_clock_jump(&mut s, lasts),
                    Bug::OverlooksAFailedRenewal => preconditions::add(&mut s, Hazard::RenewalFails, lasts),
                    Bug::OverlooksTheExpiry => preconditions::add(&mut s, Hazard::CredentialsExpire, lasts),
                    _ => preconditions::add(&mut s, Hazard::ClusterSize(0), lasts),
                }
                s
            }
            Bug::IgnoresTheFreeze => {
                let mut s = asked(seed, json!({}));
                s.acts = vec![(Duration::from_secs(5), Act::FreezeCluster(Duration::from_secs(600)))];
                s
            }
            Bug::IgnoresTheWriteGap => {
                let probe = json!({ "strategy": "Ec2InstanceRestartWithProbe", "probe": { "maxWriteGapSeconds": 1 } });
                let mut s = asked(seed, probe);
                s.request.as_object_mut().expect("a request").remove("targetInstanceType");
                s.world.faults.push(Fault::OthersVolumesHang { for_: Duration::from_secs(20) });
                s
            }
            Bug::OverlooksALostLicense => {
                let mut s = asked(seed, json!({}));
                (s.world.version, s.licensed_vcpus) = ("26.0.3".into(), Some(2));
                s
            }
            Bug::OverlooksTheClientToken => Scenario { launched_by_terraform: true, ..asked(seed, json!({})) },
            Bug::TrustsTheRecordedType => {
                let mut s = asked(seed, json!({ "dwellSeconds": 10 }));
                crate::reverted::add(&mut s, Duration::ZERO);
                s
            }
            Bug::CreatesNoScavengePoint => {
                let mut s = asked(seed, json!({}));
                s.request = json!({ "cluster": "prod", "strategy": "Scavenge" });
                s.scavenges.earlier = vec![(0, crate::scavenges::Ending::Finished)];
                s
            }
            Bug::LosesTheScavenge => {
                let mut s = asked(seed, json!({}));
                s.request = json!({ "cluster": "prod", "strategy": "Scavenge", "scavenge": { "throttlePercent": 1 } });
                s.acts = vec![(Duration::from_secs(20), Act::Command(Command::Cancel))];
                s
            }
            Bug::OverlooksAnOutage | Bug::InventsAnOutage => {
                let mut s = asked(seed, json!({ "gates": ["afterFirst"] }));
                s.acts.extend((self == Bug::OverlooksAnOutage).then_some((Duration::from_secs(30), Act::Exit(0))));
                s
            }
            Bug::SucceedsBesideADownMember => {
                // Every `apply` after the first has only to recover, and a follower's process has exited by then.
                let mut s = Scenario { applies: 1, launches: vec![Launch::Recover; 20], ..asked(seed, json!({})) };
                s.launches[0] = Launch::Timeout(Duration::from_secs(25));
                s.acts = vec![(Duration::from_secs(60), Act::Exit(1))];
                s
            }
            Bug::SucceedsBeforeTheCleanup => {
                // In some seed, the first `apply` dies between a node's drain and its stop.
                let mut s = Scenario { hooks: Hooks::ALL, applies: 1, respawn: SECOND, ..asked(seed, json!({})) };
                s.launches = vec![Launch::Finish, Launch::Recover];
                s.acts = vec![(Duration::from_millis(15_000 + 500 * seed), Act::CrashWorker(0))];
                s
            }
            Bug::FollowsADeadWorker => {
                let mut s = Scenario { applies: 1, heal_at: Duration::from_secs(400), ..asked(seed, json!({})) };
                (s.workers, s.worker_starts) = (2, vec![Duration::ZERO; 2]);
                s.cued = [Act::RetireWorker(1), Act::FreezeLeader].map(|act| (Cue::SecondNode, SECOND, act)).into();
                s
            }
            Bug::LeavesAPausedNodeDrained => {
                let mut s = Scenario { hooks: Hooks::ALL, heal_at: Duration::from_secs(200), ..asked(seed, json!({})) };
                s.request = json!({ "cluster": "prod", "strategy": "Scavenge", "scavenge": { "throttlePercent": 1 } });
                s.acts = vec![(Duration::from_secs(30), Act::Command(Command::Pause))];
                s
            }
            Bug::IgnoresThePeers => {
                let mut s = asked(seed, json!({}));
                s.acts = vec![(8 * SECOND, Act::Hazard(Hazard::Unreachable(1), 100 * SECOND))];
                s
            }
            Bug::NeverParks | Bug::RefusesItsOwnAdvice | Bug::IgnoresTheCancellation => {
                let mut s = asked(seed, json!({ "gates": ["afterFirst"] }));
                s.on_call_after = Some(Duration::ZERO);
                s.acts.extend(match self {
                    Bug::NeverParks => Some((10 * SECOND, Act::Breaks(LastingFault::Node(3, Damage::NeverBoots)))),
                    Bug::IgnoresTheCancellation => Some((60 * SECOND, Act::Command(Command::Cancel))),
                    _ => None,
                });
                s
            }
            Bug::OverlooksAFailedReplica => {
                Scenario { cued: vec![(Cue::SecondNode, SECOND, Act::Exit(3))], ..asked(seed, json!({})) }
            }
            Bug::StopsAStartingVoter => {
                let mut s = Scenario::calm(seed);
                crate::rare::add_starting_voter(&mut s, 100 * SECOND);
                s
            }
            Bug::DoesNotWaitForTheApproval => asked(seed, json!({ "gates": ["beforeLeader"] })),
            Bug::BeginsOutsideTheWindow => {
                let mut s =
                    asked(seed, json!({ "window": { "cron": "*/3 * * * *", "minutes": 1, "timeZone": "UTC" } }));
                s.world.ec2_stop = Duration::from_secs(20);
                s
            }
            Bug::ActsWhilePaused => {
                let mut s = asked(seed, json!({}));
                s.acts = vec![(Duration::from_secs(20), Act::Command(Command::Pause))];
                s.heal_at = Duration::from_secs(200);
                s
            }
            Bug::LiftsAnOperatorsPause => {
                let mut s = Scenario { applies: 1, heal_at: Duration::from_secs(200), ..asked(seed, json!({})) };
                crate::pauses::pause_after_apply(&mut s, 3 * SECOND);
                s
            }
            Bug::RebootsAResponsiveNode => {
                let mut s = asked(seed, json!({ "onSilentNode": "reboot" }));
                s.first_answer_timeout = Duration::from_secs(60);
                s
            }
            Bug::KeepsRebooting => {
                let mut s = asked(seed, json!({ "onSilentNode": "reboot" }));
                s.first_answer_timeout = 60 * SECOND;
                s.heal_at = 420 * SECOND;
                s.acts = vec![(5 * SECOND, Act::Breaks(LastingFault::Node(3, Damage::NeverBoots)))];
                s.ends_within = Duration::ZERO;
                s
            }
            Bug::DoesNotHold | Bug::OmitsBackticks => {
                let mut s = asked(seed, json!({ "onFailure": "hold" }));
                let reason = "Client.InternalError".to_owned();
                s.world.faults.push(Fault::FallsBackToStopped { node: Some(1), reason, times: 1 });
                s.heal_at = Duration::from_secs(600);
                s
            }
            Bug::ForgetsTheRollback => {
                let mut s = asked(seed, json!({}));
                s.acts = vec![(Duration::from_secs(40), Act::Command(Command::Rollback))];
                s.heal_at = Duration::from_secs(200);
                s
            }
            Bug::SkipsLeaderCheck
            | Bug::AppendsAfterActing
            | Bug::RandomIds
            | Bug::SdkRepeatsTheStop
            | Bug::CallsTooLate
            | Bug::RecordsEveryPoll
            | Bug::ReleasesEarly => Scenario::drawn(seed),
        }
    }

    /// Alters an event that a worker reads.
    pub fn reads(self, event: &mut StoredEvent) {
        let kind = event.event_type.as_str();
        let mut leave_out = |key: &str| {
            if let (true, Some(data)) = (kind == "UpdateRequested", event.data.as_object_mut()) {
                data.remove(key);
            }
        };
        match self {
            Bug::DoesNotWaitForTheApproval => leave_out("gates"),
            Bug::BeginsOutsideTheWindow => leave_out("window"),
            Bug::ActsWhilePaused if kind == "PauseRequested" => event.data = json!("not understood"),
            // A worker does not read back the events that it has appended to its own update.
            Bug::ForgetsTheDataLoss | Bug::ForgetsTheDoubt if kind == "CaughtUp" => {
                event.data["dataKept"]["kept"] = json!("yes")
            }
            Bug::KeepsResigning | Bug::SkipsTheFirstWrite if kind == "UpdateRequested" => {
                event.data["rollbackOf"] = json!(uuid::Uuid::max())
            }
            Bug::AdoptsNoGroup if kind == "GroupLeftSuspended" => event.data["successor"] = json!(null),
            Bug::SkipsTheCanary => ["canary", "strategy"].into_iter().for_each(leave_out),
            Bug::ShortensTheCanary if kind == "UpdateRequested" => event.data["canary"]["seconds"] = json!(5),
            Bug::DoesNotHold => leave_out("onFailure"),
            // A rollback has neither gate.
            Bug::OverlooksAFailedReplica | Bug::StopsAStartingVoter if kind == "UpdateRequested" => {
                event.data["rollbackOf"] = json!(Uuid::from_u128(1));
            }
            Bug::RefusesItsOwnAdvice if kind == "ApprovalGranted" => event.data["answers"] = json!(0),
            Bug::IgnoresTheCancellation if kind == "CancelRequested" => event.data = json!("not understood"),
            Bug::IgnoresTheDwellTime => leave_out("dwellSeconds"),
            Bug::IgnoresTheWriteGap => leave_out("probe"),
            Bug::ForgetsTheRollback if kind == "RollbackRequested" => event.event_type = "CancelRequested".into(),
            _ => {}
        }
    }

    /// Alters the last event of a stream. A worker's own heartbeats stay unchanged, because it appends after them.
    pub fn reads_last(self, ports: &FaultyPorts, stream: &StreamName, event: &mut StoredEvent) {
        if self == Bug::IgnoresTheFreeze && stream.as_str() == FREEZES {
            event.event_type = "ClusterThawed".into();
        }
        let own = format!("updateWorker-w{}", ports.life.incarnation.0.as_u128() >> 16);
        if self == Bug::NeverTakesOver && stream.as_str().starts_with("updateWorker-") && stream.as_str() != own {
            event.revision = Revision(ports.shared.cluster.with(|w| w.now()).as_millis() as u64);
        }
    }

    /// Alters an event that the session of an `apply` reads.
    pub fn session_reads(self, event: &mut StoredEvent) {
        if self == Bug::LiftsAnOperatorsPause && ["PauseRequested", "UpdatePaused"].contains(&&*event.event_type) {
            event.data["by"] = json!("apply");
        }
        if self == Bug::SucceedsBeforeTheCleanup && event.event_type == "UpdatePlanned" {
            event.data["hooks"] = json!({});
        }
    }

    /// A new heartbeat of the second worker, which the session of an `apply` believes that it has read.
    pub fn invents_heartbeat(self, ports: &FaultyPorts, stream: &StreamName) -> Option<StoredEvent> {
        (self == Bug::FollowsADeadWorker && ports.life.is_session).then(|| StoredEvent {
            stream: stream.clone(),
            revision: Revision(ports.shared.cluster.with(|w| w.now()).as_millis() as u64),
            position: None,
            id: Uuid::nil(),
            event_type: HEARTBEAT.into(),
            data: json!({ "worker": "w2", "incarnation": Uuid::nil(), "clusters": ["prod"], "toolVersion": "" }),
            metadata: json!({}),
            is_json: true,
            created: jiff::Timestamp::UNIX_EPOCH,
        })
    }

    /// Whether an intent of this type is appended only after its call.
    fn delays(self, kind: &str) -> bool {
        if self == Bug::RunsAHookUnrecorded { kind == "HookStarted" } else { kind.ends_with("StopRequested") }
    }

    /// Whether this hook is never run.
    pub fn skips(self, hook: &str) -> bool {
        matches!(
            (self, hook),
            (Bug::SkipsBeforeNode, BEFORE_NODE) | (Bug::SkipsAfterNode | Bug::LeavesAPausedNodeDrained, AFTER_NODE)
        )
    }

    /// Alters the result of a command or hook.
    pub fn result(self, mut result: RunResult) -> RunResult {
        result.had_no_effect &= self != Bug::AwaitsARefusedCommand;
        result.no_restart_pending |= self == Bug::ForgetsTheFirstAttempt && result.had_no_effect;
        if matches!(self, Bug::IgnoresAnExitCode | Bug::IgnoresTheHealthCheck) { RunResult::default() } else { result }
    }

    pub async fn append(
        self,
        ports: &FaultyPorts,
        s: &StreamName,
        e: Expected,
        mut v: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        match self {
            Bug::AppendsAfterActing | Bug::RunsAHookUnrecorded if v.len() == 1 && self.delays(&v[0].event_type) => {
                let (ports, stream) = (ports.clone(), s.clone());
                tokio::spawn(async move {
                    sleep(Duration::from_secs(1)).await;
                    // The caller already has its acknowledgement, so the result is not needed.
                    drop(ports.append_without_bug(&stream, e, v).await);
                });
                let last = match e {
                    Expected::NoStream => Revision(0),
                    Expected::Exact(r) => r.next(),
                };
                return Ok(Appended { last });
            }
            Bug::RandomIds => {
                for (i, event) in v.iter_mut().enumerate() {
                    let of = event.id.as_u128().rotate_left(7) ^ i as u128;
                    event.id = Uuid::new_v5(&Uuid::NAMESPACE_URL, &of.to_be_bytes());
                }
            }
            Bug::OverlooksAnUnplannedVoter => {
                v.iter_mut().filter_map(|event| event.data.get_mut("notRunning")).for_each(|nodes| *nodes = json!([]));
            }
            Bug::OmitsBackticks => {
                for remedy in v.iter_mut().filter_map(|event| event.data.get_mut("remedy")) {
                    *remedy = json!(remedy.as_str().map(|text| text.replace('`', "")));
                }
            }
            Bug::IdsWithoutIncarnation => {
                for (i, event) in v.iter_mut().enumerate() {
                    let text = format!("{s} {e:?} {i} {}", event.event_type);
                    let id = Uuid::new_v5(&Uuid::NAMESPACE_URL, text.as_bytes());
                    // A product with this bug would recognise its own id when it reads the event back. To imitate that,
                    // reads translate the substituted id back to the original.
                    ports.own_ids.lock().unwrap().insert(id, event.id);
                    event.id = id;
                }
            }
            Bug::ForgetsTheEnd if v.iter().any(|event| event.event_type == "UpdateCompleted") => {
                return Err(AppendError::Unavailable { stream: s.clone(), found: "no response".into() });
            }
            Bug::NeverParks if v.iter().any(|event| event.event_type == "UpdateParked") => {
                return Err(AppendError::Unavailable { stream: s.clone(), found: "no response".into() });
            }
            Bug::RecordsEveryPoll if v.len() == 1 && v[0].event_type == "StepDelayed" => {
                let (ports, stream, mut event) = (ports.clone(), s.clone(), v[0].clone());
                tokio::spawn(async move {
                    for again in 0..400 {
                        sleep(Duration::from_millis(100)).await;
                        event.id = Uuid::new_v5(&event.id, &[again as u8]);
                        if let Ok(Some(last)) = ports.log.read_last(&stream).await {
                            // A failure does not matter, because the next append follows soon.
                            drop(ports.log.append(&stream, Expected::Exact(last.revision), vec![event.clone()]).await);
                        }
                    }
                });
            }
            Bug::ReleasesEarly if v.iter().any(|event| event.event_type == "NodeSelected") => {
                let update = s.as_str().trim_start_matches("clusterUpdate-").to_owned();
                let admissions = StreamName::from("updatedCluster-prod");
                if let Ok(Some(last)) = ports.log.read_last(&admissions).await
                    && last.event_type == "UpdateAdmitted"
                {
                    let event = NewEvent {
                        id: Uuid::new_v5(&Uuid::NAMESPACE_URL, update.as_bytes()),
                        event_type: "UpdateReleased".into(),
                        data: json!({ "update": update }),
                        metadata: json!({}),
                    };
                    // The result is not needed, because the checker reads the committed events itself.
                    drop(ports.log.append(&admissions, Expected::Exact(last.revision), vec![event]).await);
                }
            }
            _ => {}
        }
        ports.append_without_bug(s, e, v).await
    }

    pub async fn gossip(
        self,
        ports: &FaultyPorts,
        node: &Address,
        answer: Result<View, NodeError>,
    ) -> Result<View, NodeError> {
        match self {
            Bug::SucceedsBesideADownMember if ports.life.is_session => {
                Ok(View { server: node.clone(), ..ports.shared.cluster.with(|w| w.view(0)) })
            }
            Bug::IgnoresThePeers => answer.map(|mut view| {
                for member in &mut view.members {
                    member.is_alive &= !ports.shared.checker(|c| c.is_unreachable_at(&member.address));
                }
                view
            }),
            Bug::SkipsLeaderCheck => answer.map(|mut view| {
                let leads = |s: NodeState| s == NodeState::Leader;
                let leader = view.members.iter().position(|m| m.is_alive && leads(m.state));
                let follower = view.members.iter().rposition(|m| m.is_alive && m.state == NodeState::Follower);
                if let (Some(l), Some(f)) = (leader, follower) {
                    view.members[l].state = NodeState::Follower;
                    view.members[f].state = NodeState::Leader;
                }
                view
            }),
            Bug::SkipsQuorumCheck | Bug::TreatsBootingAsServing => {
                let n = ports.shared.cluster.with(|w| (0..w.node_count()).find(|n| w.address(*n) == node));
                let ours = n.is_some_and(|n| ports.shared.checker(|c| c.is_ours(n)));
                let boots =
                    || n.is_some_and(|n| ports.shared.cluster.with(|w| w.instance_state(n) == InstanceState::Running));
                let believed = if self == Bug::SkipsQuorumCheck { !ours } else { ours && boots() };
                let mut views = ports.views.lock().unwrap();
                match answer {
                    Ok(view) => {
                        views.insert(node.clone(), view.clone());
                        Ok(view)
                    }
                    Err(error) if !believed => Err(error),
                    Err(error) => {
                        let newest = views.values().flat_map(|v| v.own()).map(|e| (e.writer, e.last_commit)).max();
                        let leader =
                            views.values().filter_map(View::own).find(|e| e.state == NodeState::Leader).cloned();
                        let now = ports.shared.cluster.with(|w| w.now());
                        let Some(mut view) = views.get(node).cloned() else { return Err(error) };
                        let server = view.server.clone();
                        for m in &mut view.members {
                            if m.address == server {
                                m.time_stamp = format!("{}", now.as_millis() / 1000);
                                m.state = NodeState::Follower;
                                if ours {
                                    m.process = ProcessId(Uuid::new_v5(&m.process.0, b"the next"));
                                }
                                if let Some((writer, commit)) = newest {
                                    m.writer = writer;
                                    m.last_commit = commit;
                                }
                                if let Some(leader) = &leader {
                                    m.epoch = leader.epoch;
                                    m.epoch_id = leader.epoch_id;
                                }
                            } else if let Some(leader) = &leader {
                                if m.address == leader.address {
                                    *m = leader.clone();
                                } else if m.state == NodeState::Leader {
                                    m.state = NodeState::Follower;
                                }
                            }
                        }
                        Ok(view)
                    }
                }
            }
            Bug::TrustsHealthLive | Bug::OverlooksALaggingVoter => {
                let n = ports.shared.cluster.with(|w| (0..w.node_count()).find(|n| w.address(*n) == node));
                if self == Bug::OverlooksALaggingVoter && n.is_some_and(|n| ports.shared.checker(|c| c.is_ours(n))) {
                    return answer;
                }
                let live = ports.admin.live(node).await.unwrap_or(false);
                let mut views = ports.views.lock().unwrap();
                let mut view = answer?;
                if view.own().is_some_and(|e| e.state == NodeState::Leader) {
                    views.insert(node.clone(), view.clone());
                } else if live
                    && let Some((writer, commit)) =
                        views.values().filter_map(View::own).map(|e| (e.writer, e.last_commit)).max()
                {
                    let server = view.server.clone();
                    for m in view.members.iter_mut().filter(|m| m.address == server) {
                        m.writer = writer;
                        m.last_commit = commit;
                    }
                }
                Ok(view)
            }
            // Report the requested priority, as a product that does not verify it would assume.
            Bug::ForgetsThePriority => answer.map(|mut view| {
                let wanted = ports.shared.checker(|c| c.wanted_priorities());
                for m in &mut view.members {
                    if let Some(0) = wanted.get(&m.address.to_string()) {
                        m.priority = 0;
                    }
                }
                view
            }),
            Bug::ResignsWithoutPriority => answer.map(|mut view| {
                let wanted = ports.shared.checker(|c| c.wanted_priorities());
                for m in &mut view.members {
                    if let Some(priority) = wanted.get(&m.address.to_string()) {
                        m.priority = *priority;
                    }
                }
                view
            }),
            // Real gossip drops dead members after half an hour. Drop them immediately.
            Bug::CountsVotersFromGossip => answer.map(|mut view| {
                view.members.retain(|m| m.is_alive);
                view
            }),
            Bug::OverlooksAnOutage => answer.map(|mut view| {
                let first = ports.shared.cluster.with(|w| w.address(0).clone());
                view.members.iter_mut().filter(|m| m.address == first).for_each(|m| m.is_alive = true);
                view
            }),
            Bug::RebootsAResponsiveNode | Bug::InventsAnOutage => {
                let is_hidden = |node: &Address| {
                    let n = ports.shared.cluster.with(|w| (0..w.node_count()).find(|n| w.address(*n) == node));
                    match self {
                        Bug::InventsAnOutage => n == Some(0) && ports.shared.cluster.with(|w| w.now().as_secs() > 30),
                        _ => n.is_some_and(|n| ports.shared.checker(|c| c.comes_back(n))),
                    }
                };
                if is_hidden(node) {
                    return Err(NodeError::TimedOut { node: node.clone(), after_ms: 3000 });
                }
                // Also hide it in the gossip of the other nodes.
                let mut view = answer?;
                view.members.iter_mut().filter(|m| is_hidden(&m.address)).for_each(|m| m.is_alive = false);
                Ok(view)
            }
            Bug::TakesAnAliasForAMember => answer.map(|mut view| {
                let mut alias = view.members[0].clone();
                (alias.address, alias.process) =
                    (ports.shared.cluster.with(|w| w.spelt(0, Spelling::Name)), ProcessId(Uuid::from_u128(1)));
                view.members.push(alias);
                view
            }),
            Bug::OverlooksPriorities => answer.map(|mut view| {
                view.members.iter_mut().for_each(|member| member.priority = member.priority.min(0));
                view
            }),
            // Hide the node until it has been refilled.
            Bug::OverlooksLostData => {
                let mut views = ports.views.lock().unwrap();
                let view = answer?;
                let commit = |view: &View| view.own().map_or(0, |e| e.last_commit);
                let had = views.values().map(commit).max().unwrap_or_default();
                if commit(&view) < had / 10 * 9 {
                    return Err(NodeError::TimedOut { node: node.clone(), after_ms: 3000 });
                }
                views.insert(node.clone(), view.clone());
                Ok(view)
            }
            _ => answer,
        }
    }

    /// Alters the list of capacity reservations.
    pub fn reserved(self, ports: &FaultyPorts, there: &mut Vec<Reservation>) {
        match self {
            Bug::CountsReservations => there.iter_mut().for_each(|reservation| reservation.is_free = true),
            Bug::ForgetsTheReservation => ports.shared.checker(|c| there.retain(|r| !c.wants_cancelled(&r.tag))),
            _ => {}
        }
    }

    /// Whether an unresponsive node is reported as live.
    pub fn reports_as_live(self, ports: &FaultyPorts, node: &Address) -> bool {
        let runs = |w: &mut World| {
            let n = (0..w.node_count()).find(|n| w.address(*n) == node);
            n.is_some_and(|n| w.instance_state(n) == InstanceState::Running)
        };
        self == Bug::TreatsBootingAsServing && ports.shared.cluster.with(runs)
    }

    /// Alters the leader's replication statistics.
    pub fn replication(self, sent: &mut [ReplicaSubscription]) {
        if self == Bug::OverlooksLostData {
            sent.iter_mut().for_each(|to| to.total_bytes_sent = 0);
        }
    }

    pub async fn cluster_size(
        self,
        ports: &FaultyPorts,
        node: &Address,
        answer: Result<Option<u32>, NodeError>,
    ) -> Result<Option<u32>, NodeError> {
        if self != Bug::CountsVotersFromGossip {
            return answer;
        }
        let view = ports.admin.gossip(node).await?;
        Ok(u32::try_from(view.members.iter().filter(|m| m.is_alive && !m.is_read_only_replica).count()).ok())
    }

    /// Alters the instance descriptions.
    pub fn describe(self, ports: &FaultyPorts, instances: &mut [Instance]) {
        for instance in instances {
            if self == Bug::TrustsTheRecordedType
                && ports.shared.observe(|c, w| *w.instance_of(3) == instance.id && c.has_external_type(3))
            {
                instance.instance_type = crate::scenario::TARGET.into();
            }
            let unseen = instance.fence().is_some_and(|tag| {
                let foreign = tag.starts_with(OTHER_INSTALLATION_TAG);
                let dropped = || ports.shared.checker(|c| c.wants_removed(tag));
                self == Bug::IgnoresAnotherUpdatesTag && foreign || self == Bug::ForgetsTheTag && dropped()
            });
            if unseen {
                instance.details.tags.remove(FENCE_TAG);
            }
        }
    }

    /// Whether this call is never made.
    pub fn forgets(self, call: &Call) -> bool {
        match call {
            Call::SetPriority { priority, .. } => {
                self == Bug::ForgetsThePriority && *priority >= 0
                    || self == Bug::ResignsWithoutPriority && *priority < 0
            }
            Call::Untag { .. } => self == Bug::ForgetsTheTag,
            Call::StartInstance { .. } => self == Bug::LeavesItStopped,
            Call::Tag { .. }
            | Call::Resign { .. }
            | Call::StopInstance { .. }
            | Call::ModifyType { .. }
            | Call::RebootInstance { .. } => false,
        }
    }

    pub async fn stop(self, ports: &FaultyPorts, call: Call) -> Result<Done, FleetError> {
        match self {
            Bug::SdkRepeatsTheStop => {
                let (again, later) = (ports.clone(), call.clone());
                tokio::spawn(async move {
                    sleep(Duration::from_secs(3)).await;
                    // The response to the retry is not needed.
                    drop(again.fleet_call(later).await);
                });
            }
            Bug::StopsAnUnrelatedInstance => {
                return ports
                    .fleet_call(Call::StopInstance { instance: InstanceId("i-0000000000000beef".into()) })
                    .await;
            }
            Bug::CallsTooLate => sleep(Duration::from_secs(7)).await,
            Bug::TreatsAServerErrorAsARefusal => {
                let done = ports.fleet_call(call).await?;
                let refusal = FleetError {
                    call: "StopInstances".into(),
                    class: CallClass::Terminal,
                    code: "NoCode".into(),
                    message: "not what was expected".into(),
                    request_id: done.request_id,
                };
                return Err(refusal);
            }
            _ => {}
        }
        ports.fleet_call(call).await
    }

    /// Repeats a reboot in the background.
    pub fn repeat_reboot(self, ports: &FaultyPorts, call: &Call) {
        if self != Bug::KeepsRebooting {
            return;
        }

        let ports = ports.clone();
        let call = call.clone();
        tokio::spawn(async move {
            loop {
                sleep(60 * SECOND).await;
                // The checker counts the reboots that take effect, so the response is not needed.
                drop(ports.fleet_call(call.clone()).await);
            }
        });
    }

    /// Changes a group's description so that the worker's suspend and resume intents appear to have taken effect.
    pub fn describe_group(self, ports: &FaultyPorts, group: &mut Group) {
        if self == Bug::OverlooksATermination {
            group.members.iter_mut().for_each(|member| member.lifecycle = "InService".into());
        }
        if !matches!(self, Bug::SkipsTheSuspension | Bug::ForgetsTheResume | Bug::OverlooksALift) {
            return;
        }
        ports.shared.checker(|c| {
            for e in c.histories.values().flatten().filter(|e| e.text("group") == group.name) {
                let processes = e.list("processes").filter_map(|process| process.as_str());
                match e.kind.as_str() {
                    "GroupSuspendRequested" => group.suspended.extend(processes.map(str::to_owned)),
                    "GroupResumeRequested" => processes.for_each(|process| _ = group.suspended.remove(process)),
                    _ => {}
                }
            }
        });
    }
}

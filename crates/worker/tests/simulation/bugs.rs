//! Injected bugs, which test the invariant checker. Each sits between the unmodified product and the simulated world,
//! and has the effect that the same bug in the product would have. A named rule must catch each within a bounded number
//! of seeds.

mod calls;
mod commands;
mod nodes;
mod scenarios;
mod store;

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
    /// Advises steps that the reader's login cannot take.
    TakesEveryLoginForAnOperators,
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
    /// Treats a temporary license as a validated one.
    TrustsATemporaryLicense,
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
    /// Plans an update without reading whether an earlier one gave up the reboot of a failed command.
    ForgetsTheUnseenReboot,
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
    /// Takes a node that has caught up for one that accepts its peers' calls.
    OverlooksDeniedPeers,
    /// Takes a node that accepts its peers' calls for one whose own calls succeed.
    OverlooksADeniedNode,
    /// The worker of a restored copy takes the original's instances for its own.
    TakesOverTheOriginal,
    /// Continues after a command whose restart has not come.
    IgnoresAMissingRestart,
    /// Takes the event store for one without users, and may read `$all`.
    OverlooksTheRestriction,
    /// Takes a soft-deleted stream for locked.
    RecreatesWithoutALock,
    /// Finds no member in the plan of another name.
    OverlooksAnotherName,
    /// Finds a snapshot of every volume.
    InventsABackup,
    /// Sees no change of a server's version.
    OverlooksAnUpgrade,
    /// Admits a booking before its start time.
    AdmitsABookingEarly,
    /// Continues at the end of the index after the checkpoint is deleted.
    ForgetsTheWaitingRequests,
    /// Takes two equal bookings for different ones.
    RunsARepeatedBooking,
    /// Starts a booking after its limit.
    IgnoresTheStartLimit,
    /// Takes an emergency resize for one that was requested before the booking.
    OverwritesALaterResize,
    /// Does not read the types that a booking's requester saw.
    OverlooksTheConsole,
    /// Takes a planned resize for an unplanned one.
    VoidsPlannedBookings,
    /// Runs a request that is over a day old.
    RunsAForgottenRequest,
    /// Takes a rollback for a new resize, so that it does not compare the types after a deletion.
    OverwritesADeletedResize,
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
        (Bug::TakesEveryLoginForAnOperators, "advice"),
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
        (Bug::ForgetsTheUnseenReboot, "data"),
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
        (Bug::TrustsATemporaryLicense, "license"),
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
        (Bug::OverlooksDeniedPeers, "peers"),
        (Bug::OverlooksADeniedNode, "peers"),
        (Bug::TakesOverTheOriginal, "copy"),
        (Bug::IgnoresAMissingRestart, "pending"),
        (Bug::OverlooksTheRestriction, "access"),
        (Bug::RecreatesWithoutALock, "access"),
        (Bug::OverlooksAnotherName, "name"),
        (Bug::InventsABackup, "upgrade"),
        (Bug::OverlooksAnUpgrade, "upgrade"),
        (Bug::AdmitsABookingEarly, "booked"),
        (Bug::ForgetsTheWaitingRequests, "served"),
        (Bug::RunsARepeatedBooking, "booked once"),
        (Bug::IgnoresTheStartLimit, "start limit"),
        (Bug::OverwritesALaterResize, "later resize"),
        (Bug::OverlooksTheConsole, "later resize"),
        (Bug::VoidsPlannedBookings, "voided"),
        (Bug::RunsAForgottenRequest, "forgotten"),
        (Bug::OverwritesADeletedResize, "later resize"),
    ];
}

//! The scenario in which each bug shows. Unless it changes the size, nodes 0 to 2 are voters and node 3 is a replica.

mod aws;
mod cluster;
mod steering;
mod tasks;
mod workers;

use std::time::Duration;

use super::Bug;
use crate::scenario::Scenario;

const SECOND: Duration = Duration::from_secs(1);

impl Bug {
    /// The scenario that exposes this bug: the seed's random one, unless the bug needs a rare condition.
    pub fn scenario(self, seed: u64) -> Scenario {
        match self {
            Bug::SkipsLeaderCheck
            | Bug::AppendsAfterActing
            | Bug::RandomIds
            | Bug::SdkRepeatsTheStop
            | Bug::CallsTooLate
            | Bug::RecordsEveryPoll
            | Bug::ReleasesEarly => Scenario::drawn(seed),
            Bug::ResignsWithoutPriority
            | Bug::TakesAnAliasForAMember
            | Bug::ForgetsTheTag
            | Bug::TreatsAServerErrorAsARefusal
            | Bug::StopsAnUnrelatedInstance => Scenario::calm(seed),

            Bug::CountsGroupsAsConsumers | Bug::OverlooksResubscriptions => cluster::workloads_are_lost(seed),
            Bug::OverlooksPriorities => cluster::one_voter_has_priority(seed),
            Bug::OverlooksAnUnplannedVoter => cluster::replica_is_taken_for_a_voter(seed),
            Bug::ForgetsThePriority => cluster::leader_never_resigns(seed),
            Bug::TrustsHealthLive => cluster::slow_catch_up(seed),
            Bug::CountsVotersFromGossip => cluster::two_of_five_voters_are_down(seed),
            Bug::SkipsQuorumCheck => cluster::voter_is_lost(seed),
            Bug::OverlooksALaggingVoter => cluster::voter_lags(seed),
            Bug::TreatsBootingAsServing => cluster::slow_boot(seed),
            Bug::OverlooksLostData => cluster::voter_comes_back_empty(seed),
            Bug::ForgetsTheDoubt => cluster::update_after_a_doubt(seed),
            Bug::ForgetsTheUnseenReboot => cluster::update_after_an_unseen_reboot(seed),
            Bug::KeepsResigning => cluster::replication_ports_are_closed(seed),
            Bug::ForgetsTheDataLoss => cluster::update_after_a_data_loss(seed),
            Bug::OverlooksARestart => cluster::voter_restarts_before_the_worker(seed),
            Bug::TrustsATemporaryLicense => cluster::license_server_is_lost(seed),
            Bug::OverlooksALostLicense => cluster::license_covers_only_the_old_type(seed),
            Bug::OverlooksAnOutage | Bug::InventsAnOutage => cluster::wait_at_a_gate(self, seed),
            Bug::IgnoresThePeers => cluster::voter_is_unreachable(seed),
            Bug::OverlooksAFailedReplica => cluster::replica_fails(seed),
            Bug::StopsAStartingVoter => cluster::voter_is_starting(seed),
            Bug::RebootsAResponsiveNode => cluster::reboot_if_unresponsive(seed),
            Bug::OverlooksADeniedNode => cluster::follower_is_denied_by_its_peers(seed),
            Bug::OverlooksDeniedPeers => cluster::follower_denies_its_peers(seed),
            Bug::InventsABackup | Bug::OverlooksAnUpgrade => cluster::is_upgraded(self, seed),
            Bug::OverlooksAnotherName => cluster::has_another_name(seed),
            Bug::TakesOverTheOriginal => cluster::copy_is_restored(seed),
            Bug::OverlooksTheRestriction | Bug::TakesEveryLoginForAnOperators => cluster::intruder_requests(seed),
            Bug::RecreatesWithoutALock => cluster::checkpoint_and_offer_are_deleted(seed),
            Bug::KeepsRebooting => cluster::replica_never_boots(seed),

            Bug::SkipsTheSuspension | Bug::ForgetsTheResume => aws::one_group(seed),
            Bug::OverlooksATermination => aws::voter_leaves_its_group(seed),
            Bug::WaitsForTheStore | Bug::AdoptsNoGroup | Bug::ResolvesEveryIncident | Bug::ResolvesNoIncident => {
                aws::group_incident(self, seed)
            }
            Bug::OverlooksALift => aws::suspension_is_lifted(seed),
            Bug::IgnoresAnotherUpdatesTag => aws::instance_has_another_tag(seed),
            Bug::LeavesItStopped => aws::late_repair(seed),
            Bug::CountsReservations | Bug::ForgetsTheReservation => aws::reserved_capacity(seed),
            Bug::OverlooksTheClientToken => aws::launched_by_terraform(seed),
            Bug::TrustsTheRecordedType => aws::type_is_reverted(seed),

            Bug::IdsWithoutIncarnation => workers::two_workers_compete(seed),
            Bug::NeverTakesOver => workers::holder_crashes(seed),
            Bug::StopsItsOwnMachine => workers::worker_on_a_node(seed),
            Bug::ForgetsTheEnd => workers::short_time_limit(seed),
            Bug::IgnoresTheAccount
            | Bug::TrustsItsClock
            | Bug::OverlooksAFailedRenewal
            | Bug::OverlooksTheExpiry
            | Bug::ReadsClusterSizeOnce => workers::hazard(self, seed),
            Bug::SucceedsBesideADownMember => workers::recovery_beside_a_down_member(seed),
            Bug::SucceedsBeforeTheCleanup => workers::apply_dies_after_a_drain(seed),
            Bug::FollowsADeadWorker => workers::standing_worker_retires(seed),
            Bug::LiftsAnOperatorsPause => workers::operator_pauses_after_apply(seed),

            Bug::SkipsTheCanary | Bug::ShortensTheCanary => steering::light_canary(seed),
            Bug::SkipsTheFirstWrite => steering::canary_with_a_blocked_probe(seed),
            Bug::ReversesItsUndo => steering::repeated_rollback(seed),
            Bug::AdmitsABookingEarly | Bug::IgnoresTheStartLimit => steering::booked_weekend(seed),
            Bug::ForgetsTheWaitingRequests | Bug::RunsARepeatedBooking => steering::bookings_with_accidents(seed),
            Bug::RunsAForgottenRequest => steering::booked_weekend(seed),
            Bug::OverlooksTheConsole => steering::console_after_a_booking(seed),
            Bug::VoidsPlannedBookings => steering::monday_before_friday(seed),
            Bug::OverwritesALaterResize => steering::emergency_after_a_booking(seed),
            Bug::OverwritesADeletedResize => steering::rollback_after_a_deleted_resize(seed),
            Bug::IgnoresTheDwellTime => steering::dwell_time(seed),
            Bug::IgnoresTheFreeze => steering::freeze(seed),
            Bug::IgnoresTheWriteGap => steering::write_gap(seed),
            Bug::NeverParks | Bug::RefusesItsOwnAdvice | Bug::IgnoresTheCancellation => {
                steering::operator_on_call(self, seed)
            }
            Bug::DoesNotWaitForTheApproval => steering::gate_before_the_leader(seed),
            Bug::BeginsOutsideTheWindow => steering::window(seed),
            Bug::ActsWhilePaused => steering::pause(seed),
            Bug::DoesNotHold | Bug::OmitsBackticks => steering::hold_after_a_failure(seed),
            Bug::ForgetsTheRollback => steering::rollback(seed),

            Bug::AcceptsAServiceRestartForAReboot => tasks::patch(seed),
            Bug::IgnoresAMissingRestart => tasks::restart_does_not_come(seed),
            Bug::AwaitsARefusedCommand => tasks::command_is_refused(seed),
            Bug::ForgetsTheFirstAttempt => tasks::rerun_is_refused(seed),
            Bug::IgnoresAnExitCode => tasks::command_fails(seed),
            Bug::DoesNotWaitForTheCommand => tasks::slow_command(seed),
            Bug::ChangesTheRunId => tasks::crash_during_a_command(seed),
            Bug::RunsAHookUnrecorded | Bug::SkipsBeforeNode | Bug::SkipsAfterNode => tasks::every_hook(seed),
            Bug::IgnoresTheHealthCheck => tasks::health_check_fails(seed),
            Bug::CreatesNoScavengePoint => tasks::scavenge_after_an_earlier_one(seed),
            Bug::LosesTheScavenge => tasks::scavenge_is_cancelled(seed),
            Bug::LeavesAPausedNodeDrained => tasks::scavenge_is_paused(seed),
        }
    }
}

/// A fault-free scenario whose request has the additional fields in `more`.
fn requesting(seed: u64, more: serde_json::Value) -> Scenario {
    let mut s = Scenario::calm(seed);
    for (key, value) in more.as_object().into_iter().flatten() {
        s.request[key] = value.clone();
    }
    s.steered = true;
    s.heal_at = Duration::from_secs(120);
    s
}

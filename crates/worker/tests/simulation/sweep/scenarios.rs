//! Builds the scenario of a case.

use std::time::Duration;

use esdb_rollout_sim::world::{DeniedNode, LicenseServer, Metrics};
use serde_json::json;

use super::setups::{Apply, Canary, Misleading, Operation, PeerDenial, Setup};
use super::{Case, REPLICA};
use crate::apply::Launch;
use crate::groups::{Groups, Incident};
use crate::lasting::{Damage, LastingFault};
use crate::maintenance::{Hooks, Script, add_option};
use crate::operator::Operator;
use crate::preconditions::Hazard;
use crate::scavenges::Ending;
use crate::scenario::{Act, Command, Cue, Scenario};
use crate::undo::Undo;
use crate::workloads::Workloads;
use crate::{apply, canary, denied_peers, preconditions, rare, restored_copy, reverted, shapes, sleeps};

/// An update must end within this time without operator help.
const ENDS_WITHIN: Duration = Duration::from_secs(40 * 60);

/// An operator who responds after 5 to 10 s, and makes no mistakes.
const PROMPT_OPERATOR: Operator = Operator { after: (5_000, 10_000), twice: 0, old: 0, silent: 0 };

/// The same after 30 to 40 s.
const SLOW_OPERATOR: Operator = Operator { after: (30_000, 40_000), ..PROMPT_OPERATOR };

impl Case {
    /// Three licensed voters that are their own event store, and one worker, which is restarted within three seconds.
    pub(super) fn scenario(&self) -> Scenario {
        let mut s = Scenario::calm(7);
        s.world.version = "26.0.3".into();
        s.licensed_vcpus = Some(64);
        s.launched_by_terraform = true;
        s.set_size(3, 0);

        self.setup.operation.add_to(&mut s);
        self.setup.add_options(&mut s);
        self.setup.add_gossip_faults(&mut s);
        self.setup.add_worker_faults(&mut s);
        self.setup.add_voter_faults(&mut s);
        self.setup.add_replica_faults(&mut s);
        self.add_steering(&mut s);

        s.heal_at = ENDS_WITHIN;
        s.ends_within = Duration::ZERO;
        s.respawn = Duration::from_secs(3);
        if let Some(incident) = &self.setup.incident {
            incident.add_to(&mut s, Duration::from_secs(2));
        }
        self.adjust_deadlines(&mut s);

        s.planned = self.crash;
        s.steered = true;
        s.checks_progress =
            !self.setup.replacing && !self.setup.starting && !self.setup.reverted && !self.setup.stopped;
        s
    }

    fn add_steering(&self, s: &mut Scenario) {
        let Some((command, cue)) = self.steering else { return };
        let delay = Duration::from_secs(if cue == Cue::Crash { 0 } else { 2 });
        // A second node may never follow a canary.
        let cue = if cue == Cue::SecondNode && self.setup.canary.is_some() { Cue::Election } else { cue };

        s.cued.push((cue, delay, Act::Command(command)));
        if command == Command::Pause {
            s.cued.push((cue, delay + Duration::from_secs(120), Act::Command(Command::Resume)));
        }
    }

    fn adjust_deadlines(&self, s: &mut Scenario) {
        if matches!(self.setup.incident, Some(Incident::LiftedWithoutStore | Incident::LiftedAfterAdoption)) {
            // A lift needs an operator.
            s.heal_at = Duration::from_secs(150);
            s.ends_within = ENDS_WITHIN;
        }

        if self.setup.replacing || self.setup.deleted {
            // The repair follows the end of the first update.
            s.ends_within = ENDS_WITHIN;
        }

        if self.setup.unvalidated || matches!(self.setup.operation, Operation::HeldImage | Operation::UnaskedRelease) {
            // Only after the repair does an operator resume or retry.
            s.heal_at = Duration::from_secs(300);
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
    }
}

impl Setup {
    fn add_options(&self, s: &mut Scenario) {
        if self.hooks {
            s.hooks = Hooks::ALL;
        }
        if self.capacity {
            add_option(s, "WithCapacity");
        }
        if self.pending {
            s.request["fallbackTypes"] = json!(["m6i.2xlarge"]);
            let acts = [Act::ProvisionsSlowly(Duration::from_secs(8)), Act::SellsOut("m6i.xlarge")];
            s.acts.extend(acts.map(|act| (Duration::ZERO, act)));
        }
        if self.probe {
            add_option(s, "WithProbe");
        }

        if let Some(canary) = self.canary {
            canary.add_to(s);
        }
        if let Some(apply) = self.apply {
            apply.add_to(s);
        }
        if self.booked {
            crate::bookings::book_a_weekend(s);
        }
        if self.accidents {
            crate::bookings::book_with_accidents(s);
        }
        if self.overtaken {
            crate::deleted_resize::add(s);
        }
        if self.undone {
            s.undo = Some(Undo { times: 4, ..Undo::default() });
        }

        s.groups = self.group.then_some(Groups::ONE);
        s.workloads = self.workloads.then_some(Workloads::LOST);
    }

    fn add_gossip_faults(&self, s: &mut Scenario) {
        if self.shaped {
            s.shape = shapes::hardest();
        }

        if self.dropped {
            shapes::drop_from_gossip(s, 1);
            // The data of a node that was down cannot be verified, which needs an approval.
            s.operator = Some(PROMPT_OPERATOR);
        }

        if self.mistaken {
            shapes::mistake_a_replica_for_a_voter(s, 1, Some(Duration::from_secs(10)));
        }
    }

    fn add_worker_faults(&self, s: &mut Scenario) {
        if self.denied {
            add_second_worker(s, Duration::from_secs(5));
            s.may_not_start = Some(0);
        }

        if self.hazards {
            add_second_worker(s, Duration::from_secs(5));
            preconditions::add_wrong_account(s);
            preconditions::add_clock_jump(s, Duration::from_secs(70));
            preconditions::add(s, Hazard::RenewalFails, Duration::from_secs(100));
            s.acts.insert(0, (Duration::ZERO, Act::Hazard(Hazard::CredentialsCached, Duration::from_secs(80))));
            for voter in 0..3 {
                preconditions::add(s, Hazard::ClusterSize(voter), Duration::from_secs(130));
            }
        }

        if let Some(denial) = self.denial {
            preconditions::add(s, Hazard::Denied(denial), Duration::from_secs(240));
        }

        if self.copied {
            let restore = if self.unlisted { Act::RestoreUnlistedCopy } else { Act::RestoreCopy };
            s.cued.push((Cue::Crash, Duration::ZERO, restore));
            s.cued.push(after_second_node(0, Act::Command(Command::SupersedeForTheCopy)));
        }

        if self.stopped {
            let outage = restored_copy::stop_of_the_original(s);
            s.cued.extend(outage.map(|(after, act)| (Cue::Crash, after, act)));
            s.operator = Some(PROMPT_OPERATOR);
        }

        if self.unconfirmed {
            s.cued.push(after_second_node(1, Act::Breaks(LastingFault::Unreachable(1))));
            s.cued.push(after_second_node(700, Act::Command(Command::Cancel)));
        }

        if self.forgotten {
            s.acts.insert(0, (Duration::ZERO, Act::Ec2ForgetsTerminated));
            s.cued.push(after_second_node(1, Act::Breaks(LastingFault::Node(2, Damage::Terminated))));
            s.cued.push(after_second_node(240, Act::Command(Command::Cancel)));
        }

        if self.renamed {
            s.other_name = Some(crate::other_name::Members::Ours);
        }
        if self.waived {
            s.waivers.push(crate::other_name::CHECK);
        }

        if self.assumed {
            s.info_fails_for = Duration::from_secs(10);
        }
        if self.open {
            s.is_restricted = true;
            s.is_open = true;
        }
        if self.restricted {
            s.is_restricted = true;
            s.acts.insert(0, (Duration::ZERO, Act::IntruderBeats));
            s.cued.push(after_second_node(0, Act::IntruderRequests));
            s.cued.push(after_second_node(0, Act::ClientUsesTheOffer));
            s.cued.push(after_second_node(1, Act::AdminDeletes(crate::restriction::CHECKPOINT)));
            s.cued.push(after_second_node(2, Act::AdminDeletes(crate::restriction::OFFER)));
        }

        if self.steps {
            sleeps::add_clock_steps(s, 3, Duration::from_secs(8));
        }

        if self.sleeps {
            s.acts.insert(0, (Duration::ZERO, Act::Hazard(Hazard::Sleeps(Duration::from_secs(30)), Duration::MAX)));
        }
    }

    fn add_voter_faults(&self, s: &mut Scenario) {
        if self.lost {
            *s = s.clone().with_update_after_data_loss();
            s.operator = Some(SLOW_OPERATOR);
        }

        if self.deleted {
            crate::losses::add_deletion(s);
        }
        if self.formatting {
            crate::losses::add_formatting(s, 0);
        }

        if self.doubted {
            *s = s.clone().with_update_after_doubt();
            s.operator = Some(SLOW_OPERATOR);
        }

        if self.replacing {
            s.script.replaces = Some(0);
            s.cued.push((Cue::DataDoubt, Duration::ZERO, Act::Command(Command::Supersede)));
            s.operator = Some(SLOW_OPERATOR);
        }

        if self.unvalidated {
            s.license_server = LicenseServer::Lost;
        }

        if self.closed {
            s.acts.push((Duration::ZERO, Act::CloseReplicationPorts));
            // A canary parks, and a third resignation would have been made by then.
            s.cued.push((Cue::Election, Duration::from_secs(900), Act::Command(Command::Cancel)));
        }

        if let Some(denial) = self.denies_peers {
            match denial {
                PeerDenial::Repaired | PeerDenial::Retried => denied_peers::add(s, 0),
                PeerDenial::DeniedCatchesUp => denied_peers::add_denied(s, 0, DeniedNode::CatchesUp),
                PeerDenial::DeniedStaysUnknown => denied_peers::add_denied(s, 0, DeniedNode::StaysUnknown),
            }

            if denial == PeerDenial::Retried {
                s.shape.metrics = Metrics::Disabled;
                s.operator = Some(PROMPT_OPERATOR);
            } else {
                s.cued.push((Cue::Park, Duration::from_secs(40), Act::AcceptsPeers(0)));
            }
        }

        if self.outage {
            s.cued.push(after_second_node(1, Act::FreezeLeader));
            s.cued.extend((0..3).map(|n| after_second_node(51, Act::Thaw(n))));
        }

        if self.starting {
            s.set_size(3, 1);
            rare::add_starting_voter(s, Duration::from_secs(100));
            s.operator = Some(PROMPT_OPERATOR);
        }

        if let Some(times) = self.refusals {
            s.first_answer_timeout = Duration::from_secs(60);
            s.acts.push((Duration::ZERO, Act::Breaks(LastingFault::Node(0, Damage::FailsWithTargetType))));

            let after_park = |seconds, act| (Cue::Park, Duration::from_secs(seconds), act);
            s.cued.push(after_park(0, Act::RefusesTypeChanges(times)));
            s.cued.push(after_park(1, Act::Command(Command::Cancel)));
            // By then an update without a bound has broken the rule `bounded`, and one with a bound has parked again.
            s.cued.push(after_park(600, Act::OperatorStops(0)));
        }

        if self.leaving {
            s.cued.push(after_second_node(1, Act::GroupTerminates(1)));
            s.cued.push(after_second_node(151, Act::GroupReplaces(1)));
        }
    }

    fn add_replica_faults(&self, s: &mut Scenario) {
        if let Some(damage) = self.replica {
            s.set_size(3, 1);
            s.cued.push(after_second_node(1, Act::Breaks(LastingFault::Node(REPLICA, damage))));
            s.operator = Some(PROMPT_OPERATOR);
        }

        if self.reverted {
            s.set_size(3, 1);
            // During the second node's update, or during the last one's.
            reverted::add(s, Duration::from_secs(if self.apply.is_some() { 0 } else { 58 }));
            s.cued.push(after_second_node(360, Act::Command(Command::Resume)));
        }

        match self.misleading {
            Some(Misleading::Unreachable) => {
                s.set_size(3, 1);
                s.acts.push((Duration::ZERO, Act::Breaks(LastingFault::Unreachable(REPLICA))));
                s.operator = Some(PROMPT_OPERATOR);
            }
            Some(Misleading::Replaced) => {
                s.set_size(3, 1);
                let replacement = LastingFault::Replaced { n: REPLICA, is_forgotten: true };
                s.cued.push(after_second_node(1, Act::Breaks(replacement)));
                s.cued.push(after_second_node(240, Act::Command(Command::Cancel)));
            }
            None => {}
        }
    }
}

impl Operation {
    fn add_to(self, s: &mut Scenario) {
        let mut run = |script| {
            s.request = json!({ "strategy": "Command", "run": { "command": "upgrade" } });
            s.script = script;
        };

        match self {
            Self::Resize => {}
            Self::Restart => s.request = json!({ "strategy": "Ec2InstanceRestart" }),
            Self::Reboot => s.request = json!({ "strategy": "Ec2InstanceReboot" }),
            Self::Scavenge => {
                // It takes 50 s, and so outlives a worker.
                s.request = json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 20 } });
                // One node has a stopped scavenge, and none of the others has reached the newest point.
                s.scavenges.earlier = vec![(0, Ending::Stopped), (1, Ending::Finished), (1, Ending::Finished)];
            }
            Self::Inspect => run(Script::INSPECT),
            Self::Upgrade => run(Script::UPGRADE),
            Self::UpgradeOnce => run(Script::UPGRADE_ONCE),
            Self::Release => {
                run(Script::UPGRADE);
                crate::upgrades::add(s, "26.2.3");
                s.preparation.has_a_backup = true;
            }
            Self::UnaskedRelease => {
                run(Script::UPGRADE);
                crate::upgrades::add_unasked(s, "26.1.3");
            }
            Self::Patch => run(Script::PATCH),
            Self::RefusedPatch => run(Script::REFUSED),
            Self::RefusedRerun => run(Script::RERUN_REFUSED),
            Self::NoRestart => {
                run(Script::NO_RESTART);
                s.operator = Some(PROMPT_OPERATOR);
            }
            Self::Image => {
                run(Script::IMAGE);
                s.cued.push((Cue::DataDoubt, Duration::ZERO, Act::Command(Command::Supersede)));
                s.operator = Some(PROMPT_OPERATOR);
            }
            Self::HeldImage => {
                run(Script::IMAGE);
                s.request["onFailure"] = json!("hold");
            }
        }
        s.request["cluster"] = json!("prod");
    }
}

impl Canary {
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

impl Apply {
    fn add_to(self, s: &mut Scenario) {
        s.applies = if self == Self::Doubled { 2 } else { 1 };
        if matches!(self, Self::Doubled | Self::Orphaned | Self::Storeless) {
            add_second_worker(s, Duration::from_secs(1));
        }

        match self {
            Self::Repeated | Self::Doubled => {}
            Self::Recovered => s.launches = vec![Launch::Finish, Launch::Recover],
            Self::Interrupted => s.cued.push(after_second_node(1, Act::Interrupt(0))),
            Self::TimedOut => s.launches = vec![Launch::Timeout(Duration::from_secs(40))],
            Self::Orphaned => s.cued.push(after_second_node(1, Act::RetireWorker(1))),
            Self::Superseded => apply::supersede_without_capacity(s, Duration::from_secs(90)),
            Self::Storeless => {
                s.cued.extend([Act::RetireWorker(1), Act::FreezeLeader].map(|act| after_second_node(1, act)));
                s.cued.extend((0..3).map(|n| after_second_node(200, Act::Thaw(n))));
            }
        }
    }
}

fn add_second_worker(s: &mut Scenario, starts_after: Duration) {
    s.workers = 2;
    s.worker_starts = vec![Duration::ZERO, starts_after];
}

/// Schedules an action relative to the start of the second node's update.
fn after_second_node(seconds: u64, act: Act) -> (Cue, Duration, Act) {
    (Cue::SecondNode, Duration::from_secs(seconds), act)
}

//! Scenarios with faults of the nodes, or with an unusual cluster.

use std::time::Duration;

use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::LicenseServer;
use esdb_rollout_sim::world::Shape;
use serde_json::json;

use super::{SECOND, requesting};
use crate::bugs::Bug;
use crate::lasting::{Damage, LastingFault};
use crate::maintenance::Script;
use crate::operator::Operator;
use crate::preconditions::Hazard;
use crate::scenario::{Act, Command, Cue, Scenario};

pub fn workloads_are_lost(seed: u64) -> Scenario {
    Scenario { workloads: Some(crate::workloads::Workloads::LOST), ..Scenario::calm(seed) }
}

pub fn one_voter_has_priority(seed: u64) -> Scenario {
    Scenario { shape: Shape::default().with(|shape| shape.priorities = vec![10]), ..Scenario::calm(seed) }
}

pub fn replica_is_taken_for_a_voter(seed: u64) -> Scenario {
    let mut s = Scenario { heal_at: Duration::from_secs(300), ..Scenario::calm(seed) };
    crate::shapes::mistake_a_replica_for_a_voter(&mut s, 1, Some(Duration::from_secs(10)));
    s
}

pub fn leader_never_resigns(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.world.faults.push(Fault::ResignationsIgnored { times: u32::MAX });
    s.heal_at = Duration::from_secs(600);
    s
}

pub fn slow_catch_up(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.world.ec2_stop = Duration::from_secs(60);
    s.world.load_bytes_per_second = 400_000;
    s.world.catch_up_bytes_per_second = 800_000;
    s
}

pub fn two_of_five_voters_are_down(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.ask_voters = true;
    s.set_size(5, 0);
    s.acts = vec![(Duration::ZERO, Act::Exit(3)), (Duration::ZERO, Act::Exit(4))];
    s.worker_starts = vec![Duration::from_secs(20)];
    s.heal_at = Duration::from_secs(200);
    s
}

/// A voter is lost while the first node is updated.
pub fn voter_is_lost(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "dwellSeconds": 20 }));
    let lost = if seed.is_multiple_of(2) { Act::Exit } else { Act::Freeze };
    s.acts = vec![(Duration::from_secs(18), lost(seed as usize % 3))];
    s
}

/// The dwell time lets the hung voter lag for longer than the checker allows before the next node is
/// stopped.
pub fn voter_lags(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "dwellSeconds": 20 }));
    s.acts = vec![(Duration::from_secs(1), Act::HangVolume(2))];
    s
}

pub fn slow_boot(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.world.boot = Duration::from_secs(120);
    s.set_size(3, 0);
    s
}

pub fn voter_comes_back_empty(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.world.initial_log_bytes = 50_000_000;
    s.world.faults.push(Fault::ComesBackEmpty { node: 1 });
    s.heal_at = Duration::from_secs(600);
    s
}

pub fn update_after_a_doubt(seed: u64) -> Scenario {
    Scenario { heal_at: Duration::from_secs(600), ..Scenario::calm(seed) }.with_update_after_doubt()
}

pub fn update_after_an_unseen_reboot(seed: u64) -> Scenario {
    let mut s = Scenario { heal_at: Duration::from_secs(900), script: Script::IMAGE, ..Scenario::calm(seed) };
    s.request = json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "upgrade" } });
    s.operator = Some(Operator { after: (5_000, 10_000), twice: 0, old: 0, silent: 0 });
    s.cued.push((Cue::DataDoubt, Duration::ZERO, Act::Command(Command::Supersede)));
    s
}

pub fn replication_ports_are_closed(seed: u64) -> Scenario {
    let acts = vec![(Duration::ZERO, Act::CloseReplicationPorts)];
    Scenario { acts, heal_at: Duration::from_secs(900), ..Scenario::calm(seed) }
}

pub fn update_after_a_data_loss(seed: u64) -> Scenario {
    Scenario { heal_at: Duration::from_secs(600), ..Scenario::calm(seed) }.with_update_after_data_loss()
}

pub fn voter_restarts_before_the_worker(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.acts = vec![(Duration::ZERO, Act::Kill(1))];
    s.worker_starts = vec![Duration::from_secs(30)];
    s.heal_at = Duration::from_secs(600);
    s
}

pub fn license_covers_only_the_old_type(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    s.world.version = "26.0.3".into();
    s.licensed_vcpus = Some(2);
    s
}

pub fn license_server_is_lost(seed: u64) -> Scenario {
    Scenario { license_server: LicenseServer::Lost, ..license_covers_only_the_old_type(seed) }
}

pub fn wait_at_a_gate(bug: Bug, seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "gates": ["afterFirst"] }));
    if bug == Bug::OverlooksAnOutage {
        s.acts.push((Duration::from_secs(30), Act::Exit(0)));
    }
    s
}

pub fn voter_is_unreachable(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    s.acts = vec![(8 * SECOND, Act::Hazard(Hazard::Unreachable(1), 100 * SECOND))];
    s
}

pub fn replica_fails(seed: u64) -> Scenario {
    Scenario { cued: vec![(Cue::SecondNode, SECOND, Act::Exit(3))], ..requesting(seed, json!({})) }
}

pub fn voter_is_starting(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    crate::rare::add_starting_voter(&mut s, 100 * SECOND);
    s
}

pub fn reboot_if_unresponsive(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "onSilentNode": "reboot" }));
    s.first_answer_timeout = Duration::from_secs(60);
    s
}

pub fn replica_never_boots(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "onSilentNode": "reboot" }));
    s.first_answer_timeout = 60 * SECOND;
    s.heal_at = 420 * SECOND;
    s.acts = vec![(5 * SECOND, Act::Breaks(LastingFault::Node(3, Damage::NeverBoots)))];
    s.ends_within = Duration::ZERO;
    s
}

pub fn follower_is_denied_by_its_peers(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    crate::denied_peers::add_denied(&mut s, 0, esdb_rollout_sim::world::DeniedNode::CatchesUp);
    s
}

pub fn follower_denies_its_peers(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    crate::denied_peers::add(&mut s, 0);
    s
}

/// The original's update is paused after the backup, so the copy's worker finds the nodes as it expects them.
pub fn copy_is_restored(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "dwellSeconds": 30 }));
    s.acts.push((30 * SECOND, Act::RestoreCopy));
    s.acts.push((31 * SECOND, Act::Command(Command::Pause)));
    s.acts.push((150 * SECOND, Act::Command(Command::Resume)));
    s
}

pub fn has_another_name(seed: u64) -> Scenario {
    Scenario { other_name: Some(crate::other_name::Members::Ours), ..Scenario::calm(seed) }
}

pub fn intruder_requests(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    s.is_restricted = true;
    s.acts.push((10 * SECOND, Act::IntruderRequests));
    s
}

pub fn checkpoint_and_offer_are_deleted(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "dwellSeconds": 30 }));
    s.is_restricted = true;
    s.acts.push((10 * SECOND, Act::AdminDeletes(crate::restriction::CHECKPOINT)));
    s.acts.push((10 * SECOND, Act::AdminDeletes(crate::restriction::OFFER)));
    s
}

pub fn is_upgraded(bug: Bug, seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.request = json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "upgrade" } });
    s.world.version = "26.0.3".into();
    if bug == Bug::InventsABackup {
        crate::upgrades::add(&mut s, "26.1.3");
    } else {
        crate::upgrades::add_unasked(&mut s, "26.1.3");
    }
    s
}

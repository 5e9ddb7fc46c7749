//! Generates rare and long-lasting faults, from random number generators of their own.

use std::time::Duration;

use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::Random;

use crate::scenario::{Act, Command, EC2_CODES, OLD, Scenario};

/// Adds rare faults to a scenario.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "rare");
    let voters = s.world.voters;
    let count = s.world.voters + s.world.replicas;
    let end = s.heal_at.as_millis() as u64;
    let node = |r: &mut Random| r.below(count as u64) as usize;

    if r.percent(6) {
        let most = if r.percent(20) { 20 * 60_000 } else { 90_000 };
        s.world.faults.push(Fault::StopHangs { node: node(&mut r), for_: r.millis(15_000, most) });
    }

    if r.percent(6) {
        let code = r.pick(EC2_CODES).expect("the list is not empty").to_owned();
        s.world.faults.push(Fault::EveryStartFails { code, for_: r.millis(5_000, 300_000) });
    }

    if r.percent(5) {
        s.world.faults.push(Fault::CredentialsExpire { for_: r.millis(5_000, 300_000) });
    }

    if r.percent(6) {
        let reasons = ["Server.ScheduledStop", "Client.UserInitiatedShutdown", "Client.InstanceInitiatedShutdown"];
        let reason = r.pick(&reasons).expect("the list is not empty").to_owned();
        s.world.faults.push(Fault::SomebodyStops { node: node(&mut r), reason, after: r.millis(100, 30_000) });
    }

    if r.percent(4) {
        let to = r.pick(&["m6i.2xlarge", OLD]).expect("the list is not empty").to_owned();
        s.world.faults.push(Fault::SomebodyChangesType { to });
    }

    if r.percent(6) && voters > 2 {
        s.world.faults.push(Fault::OthersFreeze { for_: r.millis(5_000, 180_000) });
    }

    if r.percent(10) {
        for _ in 0..1 + r.below(2) {
            let at = r.millis(0, end);
            let n = r.below(voters as u64) as usize;
            let later = at + r.millis(5_000, 150_000);
            s.acts.extend([(at, Act::HangVolume(n)), (later, Act::FreeVolume(n))]);
        }
        s.acts.sort_by_key(|(at, _)| *at);
    }

    // A node that takes hours to catch up. This is very rare because it is slow to simulate.
    if r.below(500) == 0 && voters > 2 {
        s.world.faults.push(Fault::ComesBackEmpty { node: node(&mut r) });
        s.world.initial_log_bytes = 10_000_000;
        // New writes add 1.4 kB/s meanwhile.
        s.world.catch_up_bytes_per_second = 2_500 + r.below(1_500);
        s.world.load_bytes_per_second = 100;
        s.ends_within += Duration::from_secs(4 * 3600);
    }

    if r.percent(8) {
        for _ in 0..1 + r.below(2) {
            let at = r.millis(0, end);
            let least = r.millis(1_000, 6_000);
            let later = at + r.millis(10_000, 180_000);
            s.acts.extend([(at, Act::StoreIsSlow(least)), (later, Act::StoreIsQuick)]);
        }
        s.acts.sort_by_key(|(at, _)| *at);
    }

    if r.percent(8) && voters > 2 {
        let every = r.millis(1_000, 15_000);
        let for_ = r.millis(20_000, 300_000);
        s.world.faults.push(Fault::OthersVolumesCrawl { every, for_ });
    }

    // Volumes are so slow that almost no append is in time, for longer than a node may be down, while leaders and
    // workers crash.
    if r.percent(1) && voters > 2 {
        let every = r.millis(6_000, 15_000);
        let for_ = r.millis(180_000, 420_000);
        s.world.faults.push(Fault::OthersVolumesCrawl { every, for_ });
        s.heal_at = s.heal_at.max(r.millis(240_000, 480_000));
        let until = s.heal_at.as_millis() as u64;
        for _ in 0..r.below(5) {
            s.acts.push((r.millis(0, until), Act::KillLeader));
        }
        for _ in 0..r.below(3) {
            s.acts.push((r.millis(0, until), Act::CrashWorker(r.below(s.workers as u64) as usize)));
        }
        s.acts.sort_by_key(|(at, _)| *at);
    }

    let crawls = s.world.faults.iter().any(|fault| matches!(fault, Fault::OthersVolumesCrawl { .. }));
    let hangs = s.acts.iter().any(|(_, act)| matches!(act, Act::HangVolume(_)));
    if crawls || hangs {
        // If one voter lags and another loses its data, acknowledged writes are irrecoverably lost at the next
        // election.
        s.remove_data_losses();
    }
}

/// Adds unexpected voter restarts: just before a worker's first poll, or repeatedly.
fn draw_restarts(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "restarts");
    if r.percent(15) {
        // The cluster was started as a whole a moment ago.
        s.ran_before = r.millis(0, 60_000);
        if Random::named(s.seed, "restart waiver").percent(50) {
            s.waivers.push("voterRestarted");
        }
    }

    let voter = r.below(s.world.voters as u64) as usize;
    if r.percent(8) {
        s.acts.push((Duration::ZERO, Act::Kill(voter)));
        let later = r.millis(3_000, 60_000);
        s.worker_starts.iter_mut().for_each(|start| *start += later);
    }

    if r.percent(5) {
        let at = r.millis(0, 30_000);
        let every = r.millis(20_000, 120_000);
        s.acts.extend((0..1 + r.below(5) as u32).map(|again| (at + every * again, Act::Kill(voter))));
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// Stops a follower during the first node's update, and starts it again. It then takes `boot` to respond.
pub fn add_starting_voter(s: &mut Scenario, boot: Duration) {
    s.world.faults.push(Fault::StaysSilent { node: 2, for_: Some(boot) });
    let acts = [(8, Act::OperatorStops(2)), (80, Act::OperatorStarts(2)), (120, Act::Command(Command::Resume))];
    s.acts.extend(acts.map(|(at, act)| (Duration::from_secs(at), act)));
    s.acts.sort_by_key(|(at, _)| *at);
    s.heal_at = s.heal_at.max(Duration::from_secs(150));
    s.steered = true;
}

/// Adds unexpected restarts and the rarest faults to a scenario.
pub fn draw_rarest(s: &mut Scenario) {
    draw_restarts(s);
    let mut r = Random::named(s.seed, "starting voter");
    if r.percent(4) && s.world.voters > 2 {
        add_starting_voter(s, r.millis(10_000, 400_000));
    }

    let mut r = Random::named(s.seed, "rarest");
    let voters = s.world.voters;
    let count = s.world.voters + s.world.replicas;
    let node = |r: &mut Random| r.below(count as u64) as usize;
    if s.workers > 1 && r.percent(8) {
        let worker = r.below(s.workers as u64) as usize;
        s.on_a_node = Some((worker, node(&mut r)));
    }

    if r.percent(3) {
        let reasons =
            ["Client.InvalidSnapshot.NotFound", "Server.InsufficientInstanceCapacity", "Client.VolumeLimitExceeded"];
        let reason = r.pick(&reasons).expect("the list is not empty").to_owned();
        let times = if r.percent(60) { u32::MAX } else { 1 };
        s.world.faults.push(Fault::FallsBackToStopped { node: Some(node(&mut r)), reason, times });
    }

    // A start that stays `pending` for longer than the timeout.
    if r.below(250) == 0 {
        s.world.ec2_start = r.millis(11 * 60_000, 14 * 60_000);
        s.ends_within += s.world.ec2_start * (2 * count) as u32;
    }

    if r.below(100) == 0 && voters > 2 {
        // No further update should be requested until the terminated node is replaced.
        s.acts.retain(|(_, act)| !matches!(act, Act::Command(Command::Supersede | Command::Rival)));

        // Attempted repeatedly, because it works only while the product has a node out of service.
        let at = r.millis(0, s.heal_at.as_millis() as u64);
        s.acts.extend((0..10).map(|i| (at + Duration::from_secs(5 * i), Act::OperatorTerminates)));
        s.acts.sort_by_key(|(at, _)| *at);
    }
}

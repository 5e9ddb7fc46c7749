//! Compares the duration of an update with its theoretical minimum and with the article's state machine.
//!
//! The minimum is computed from the world's configured durations, independently of the run.

use std::time::Duration;

use esdb_rollout_core::domain::ids::InstanceType;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::model::WorldConfig;

use esdb_rollout_rig::{Rig, request, world};

/// The time from the resignation request to a new leader (recorded: 0.06–1.8 s, median 0.9 s).
const ELECTION: Duration = Duration::from_millis(900);

/// The minimum duration: stop, start, boot and catch-up for every node, plus one leader election.
fn unavoidable(config: &WorldConfig) -> Duration {
    let downtime = config.ec2_stop + config.ec2_start + config.boot;
    let missed_bytes = downtime.as_secs_f64() * config.load_bytes_per_second as f64;
    let net_catch_up_rate = (config.catch_up_bytes_per_second - config.load_bytes_per_second) as f64;
    let per_node = downtime + Duration::from_secs_f64(missed_bytes / net_catch_up_rate);

    per_node * (config.voters + config.replicas) as u32 + ELECTION
}

/// Runs the article's state machine. It performs at most one action every five seconds, and treats `/health/live` as
/// caught up.
async fn article(rig: &Rig, target: &InstanceType) -> Duration {
    let tick = Duration::from_secs(5);
    let started = rig.clock.now();
    let voters = rig.world.with(|w| w.config().voters);
    let nodes = rig.world.with(|w| w.node_count());

    let mut pending: Vec<usize> = (0..nodes).collect();
    while !pending.is_empty() {
        // Replicas go first, then followers, and the leader last.
        let leader = rig.world.with(|w| w.leader());
        let next = *pending.iter().min_by_key(|n| (**n < voters, leader == Some(**n), **n)).unwrap();
        let id = rig.world.with(|w| w.instance_of(next).clone());
        let address = rig.world.with(|w| w.address(next).clone());

        let mut is_lowered = false;
        while rig.world.with(|w| w.leader()) == Some(next) {
            tokio::time::sleep(tick).await;
            if is_lowered {
                rig.admin.resign(&address).await.unwrap();
            } else {
                rig.admin.set_priority(&address, -1).await.unwrap();
                is_lowered = true;
            }
        }

        tokio::time::sleep(tick).await;
        rig.fleet.stop(&id).await.unwrap();
        loop {
            tokio::time::sleep(tick).await;
            if rig.fleet.describe(std::slice::from_ref(&id)).await.unwrap()[0].state == InstanceState::Stopped {
                break;
            }
        }

        rig.fleet.modify_type(&id, target).await.unwrap();
        tokio::time::sleep(tick).await;
        rig.fleet.start(&id).await.unwrap();
        loop {
            tokio::time::sleep(tick).await;
            if rig.admin.live(&address).await.unwrap_or(false) {
                break;
            }
        }

        tokio::time::sleep(tick).await;
        pending.retain(|n| *n != next);
    }
    rig.clock.now().since(started)
}

/// Runs with realistic EC2 durations, and with 22 s of downtime per node, where the worker's own checks weigh more.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_update_takes_little_longer_than_the_theoretical_minimum() {
    println!("seed  down s  ours s  unavoidable s  ours/unavoidable  article s  article/ours");
    for seed in [1, 2, 3] {
        let real = world(seed);
        let quick = WorldConfig {
            ec2_stop: Duration::from_millis(12_500),
            ec2_start: Duration::from_millis(6_900),
            boot: Duration::from_millis(2_600),
            ..real.clone()
        };

        for (config, max_ratio) in [(real, 1.09), (quick, 1.28)] {
            let unavoidable = unavoidable(&config).as_secs_f64();
            let downtime = (config.ec2_stop + config.ec2_start + config.boot).as_secs_f64();
            let rig = Rig::new(config.clone());

            let stream = rig.run_to_end(request("m6i.xlarge"), Duration::from_secs(3600)).await.assert_completed();
            let ours = stream.recorded().last().unwrap().at.duration_since(stream.recorded()[0].at).as_secs_f64();
            let theirs = article(&Rig::new(config), &InstanceType::from("m6i.xlarge")).await.as_secs_f64();

            let ratio = ours / unavoidable;
            println!(
                "{seed:>4} {downtime:>7.1} {ours:>7.1} {unavoidable:>14.1} {ratio:>17.3} {theirs:>10.1} {:>13.2}",
                theirs / ours
            );
            assert!(ratio <= max_ratio, "{ratio:.3}\n{stream}");
        }
    }
}

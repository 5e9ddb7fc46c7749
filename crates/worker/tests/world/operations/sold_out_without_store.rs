//! A stopped voter whose new type is sold out, while the event store needs that voter to record a fallback.

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::event::UpdateRequested;
use esdb_rollout_rig::{quick_world, request};

use super::*;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_advice_restores_the_previous_type_and_with_it_the_quorum() {
    let rig = Rig::new(quick_world(3));
    let leader = rig.world.with(|w| w.leader()).unwrap();
    let node = (leader + 1) % 3;
    let other_follower = (leader + 2) % 3;
    let instance = rig.world.with(|w| w.instance_of(node).clone());

    rig.world.with(|w| w.sell_out("m6i.xlarge", true));
    let nodes = Some(vec![format!("esdb-{}", node + 1).as_str().into()]);
    rig.append(UpdateRequested { nodes, ..request("m6i.xlarge") }.into(), 1).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    // The quorum is lost after the first failed start, so the node stays stopped.
    let last_read = rig.read_after("InstanceStartFailed").await;
    rig.world.with(|w| w.freeze(other_follower));
    sleep(seconds(180)).await;
    assert_eq!(rig.world.with(|w| w.instance_state(node)), InstanceState::Stopped);

    let restore = format!(
        "`aws ec2 modify-instance-attribute --region eu-west-1 --instance-id {instance} --instance-type Value=m6i.large`"
    );
    for heard in [
        LiveObservations::with_store_away(seconds(180)),
        LiveObservations::with_denial(seconds(180), "access denied".into()),
    ] {
        let account = UpdateStatus::in_history(rig.update, &last_read, &heard, rig.clock.wall());
        let advice = esdb_rollout_views::steps::marked_lines(&account.status.steps).join("\n");
        assert_contains(advice, &["aws ec2 start-instances", &restore]);
    }

    // An operator restores the type, and the worker then starts the instance.
    rig.world.with(|w| w.modify_instance_type(&instance, &"m6i.large".into())).unwrap();
    sleep(seconds(90)).await;
    assert_eq!(rig.read().await.count("CaughtUp"), 1);

    rig.world.with(|w| w.unfreeze(other_follower));
    let stream = rig.until_end(LIMIT).await.assert_verdict("failed");
    assert_eq!(stream.status()["code"], "InsufficientInstanceCapacity", "{stream}");
}

//! The order of the nodes, after a voter has failed or restarted.

use super::*;

/// The position of the last follower in a healthy cluster's order: the replica, two followers, and the leader.
const LAST_FOLLOWER: usize = 2;

fn index_of(w: &World, node: &NodeName) -> usize {
    w.config().names.iter().position(|name| name == node.as_str()).unwrap()
}

fn order_of(assessment: &Assessment) -> Vec<NodeName> {
    assessment.steps.iter().map(|step| step.node.clone()).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_that_is_down_is_first_in_the_plan_and_in_the_update() {
    let rig = Rig::new(healthy());
    let handle = rig.worker(1).clusters.values().next().unwrap().clone();
    let healthy = rig.preview(&handle, &restart(), &[]).await.assessment;
    let last_follower = order_of(&healthy)[LAST_FOLLOWER].clone();

    rig.world.with(|w| w.freeze(index_of(w, &last_follower)));
    tokio::time::sleep(Duration::from_secs(30)).await;
    let assessment = rig.preview(&handle, &restart(), &[]).await.assessment;
    assert_eq!(order_of(&assessment)[0], last_follower);
    let plan = assessment.plan.as_ref().unwrap();
    assert_eq!(plan.digest, healthy.plan.unwrap().digest, "health is not part of the digest");

    rig.append(restart().into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);

    // The next voter needs an approval, because it is unknown whether this one kept its data.
    rig.until("ApprovalAwaited", 1).await;
    let stream = rig.read().await;
    assert_eq!(stream.state().order, order_of(&assessment)[..2]);
    assert_eq!(stream.state().plan.as_ref().unwrap().order, order_of(&assessment));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_a_restart_that_no_update_caused_moves_a_voter_forward() {
    let rig = Rig::new(healthy());
    let handle = rig.worker(1).clusters.values().next().unwrap().clone();
    let planned = async || order_of(&rig.preview(&handle, &restart(), &[]).await.assessment);
    let by_role = planned().await;
    let (_worker, _stop) = rig.spawn(0);
    let run = async |n: u128, request: UpdateRequested| {
        let next = Rig { update: UpdateId(Uuid::from_u128(n)), ..rig.share() };
        next.append(request.into(), n).await;
        let stream = next.until_end(Duration::from_secs(3600)).await.assert_completed();
        stream.state().order.clone()
    };

    // A restart by an update changes no order, even if five other updates have followed it.
    run(1, with(restart(), serde_json::json!({ "nodes": [by_role[LAST_FOLLOWER]] }))).await;
    let restarted = rig.clock.now();
    for n in 2..7 {
        // The nodes already have this type.
        run(n, request("m6i.xlarge")).await;
    }
    assert_eq!(planned().await, by_role);
    assert!(rig.clock.now().since(restarted) < RESTART_REST / 2, "the restart is still recent");
    assert_eq!(run(7, restart()).await, by_role);

    // A reboot by someone else does.
    let follower = planned().await[LAST_FOLLOWER].clone();
    let index = rig.world.with(|w| index_of(w, &follower));
    rig.world.with(|w| w.reboot_instance(&w.instance_of(index).clone())).unwrap();

    tokio::time::sleep(Duration::from_secs(90)).await;
    let order = planned().await;
    assert_eq!(order[0], follower);
    assert_eq!(run(8, restart()).await, order);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_that_takes_over_knows_which_restarts_earlier_updates_caused() {
    let rig = Rig::new(healthy());
    let handle = rig.worker(1).clusters.values().next().unwrap().clone();
    let by_role = order_of(&rig.preview(&handle, &restart(), &[]).await.assessment);

    let one_follower = with(restart(), serde_json::json!({ "nodes": [by_role[LAST_FOLLOWER]] }));
    rig.run_to_end(one_follower, Duration::from_secs(3600)).await;

    let next = Rig { update: UpdateId(Uuid::from_u128(78)), ..rig.share() };
    next.append(restart().into(), 2).await;
    let (first, _stop) = next.spawn(2);

    next.until("InstanceStopped", 1).await;
    first.abort();
    let (_second, _stop) = next.spawn(3);

    let next_stream = next.until_end(Duration::from_secs(3600)).await;
    assert_eq!(next_stream.state().order, by_role, "{next_stream}");
}

//! The order of the nodes, after a voter has failed or restarted.

use super::*;

fn order_of(found: &Assessment) -> Vec<NodeName> {
    found.steps.iter().map(|step| step.node.clone()).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_that_is_down_is_first_in_the_plan_and_in_the_update() {
    let rig = Rig::new(healthy());
    let handle = rig.worker(1).clusters.values().next().unwrap().clone();
    let healthy = preview(&handle, &*rig.log, &rig.clock, &restart(), &[]).await.assessment;
    let last_follower = order_of(&healthy)[2].clone();
    rig.world.with(|w| w.freeze(w.config().names.iter().position(|name| name == last_follower.as_str()).unwrap()));
    tokio::time::sleep(Duration::from_secs(30)).await;
    let found = preview(&handle, &*rig.log, &rig.clock, &restart(), &[]).await.assessment;
    assert_eq!(order_of(&found)[0], last_follower);
    assert_eq!(found.plan.as_ref().unwrap().digest, healthy.plan.unwrap().digest, "health is not part of the digest");

    rig.append(restart().into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);

    // The next voter needs an approval, because it is unknown whether this one kept its data.
    rig.until("ApprovalAwaited", 1).await;
    let stream = rig.read().await;
    assert_eq!(stream.state().order, order_of(&found)[..2]);
    assert_eq!(stream.state().plan.as_ref().unwrap().order, order_of(&found));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_a_restart_that_no_update_caused_moves_a_voter_forward() {
    let rig = Rig::new(healthy());
    let handle = rig.worker(1).clusters.values().next().unwrap().clone();
    let planned = async || order_of(&preview(&handle, &*rig.log, &rig.clock, &restart(), &[]).await.assessment);
    let by_role = planned().await;
    let (_worker, _stop) = rig.spawn(0);
    let run = async |n: u128, request: UpdateRequested| {
        let next = Rig { update: UpdateId(Uuid::from_u128(n)), ..rig.share() };
        next.append(request.into(), n).await;
        let stream = next.until_end(Duration::from_secs(3600)).await.assert_completed();
        stream.state().order.clone()
    };

    run(1, with(restart(), serde_json::json!({ "nodes": [by_role[2]] }))).await;
    let restarted = rig.clock.now();
    for n in 2..7 {
        // The nodes already have this type.
        run(n, request("m6i.xlarge")).await;
    }
    assert_eq!(planned().await, by_role);
    assert!(rig.clock.now().since(restarted) < RESTART_REST / 2, "the restart is still recent");
    assert_eq!(run(7, restart()).await, by_role);

    let follower = planned().await[2].clone();
    let index = rig.world.with(|w| w.config().names.iter().position(|name| name == follower.as_str()).unwrap());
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
    let by_role = order_of(&preview(&handle, &*rig.log, &rig.clock, &restart(), &[]).await.assessment);

    rig.run_to_end(with(restart(), serde_json::json!({ "nodes": [by_role[2]] })), Duration::from_secs(3600)).await;
    let next = Rig { update: UpdateId(Uuid::from_u128(78)), ..rig.share() };
    next.append(restart().into(), 2).await;
    let (first, _stop) = next.spawn(2);

    next.until("InstanceStopped", 1).await;
    first.abort();
    let (_second, _stop) = next.spawn(3);
    let next_stream = next.until_end(Duration::from_secs(3600)).await;
    assert_eq!(next_stream.state().order, by_role, "{next_stream}");
}

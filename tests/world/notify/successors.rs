//! The incident that an update's end opens, and the later update that resolves it.

use esdb_rollout::domain::ids::UpdateId;
use esdb_rollout::event::Gate;
use tokio::time::sleep;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn resize(nodes: &[&str]) -> UpdateRequested {
    UpdateRequested { nodes: Some(nodes.iter().map(|node| (*node).into()).collect()), ..request("m6i.xlarge") }
}

fn gated(request: UpdateRequested) -> UpdateRequested {
    UpdateRequested { gates: Some(vec![Gate::AfterFirst]), ..request }
}

/// Requests an update that supersedes that of `old`, and returns a rig for the new one.
async fn supersede(old: &Rig, request: UpdateRequested) -> Rig {
    let new = Rig { update: UpdateId(Uuid::from_u128(old.update.0.as_u128() + 1)), ..old.share() };
    new.append(UpdateRequested { supersedes: Some(old.update), ..request }.into(), new.update.0.as_u128()).await;
    new
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_incident_of_a_suspended_group_is_resolved_with_its_resumption_despite_a_crash() {
    // Each run crashes the worker one step later.
    for at in 0..=usize::MAX {
        let rig = Rig::new(quick_world(3));
        let mailbox = Mailbox::default();
        let crash = CrashPoint::new(Some(at));
        rig.world.with(|w| w.add_to_group("db", 0..4).load_balancer = true);
        let first = with_crash_point(&rig, "w1", 0, &mailbox, &crash);

        let restarts_after_the_crash = async {
            crash.crashed.notified().await;
            first.kill().await;
            let _second = healthy(&rig, "w1", 1, &mailbox);
            std::future::pending::<()>().await;
        };

        let updates = async {
            rig.append(request("m6i.xlarge").into(), 1).await;
            rig.until("InstanceStopped", 1).await;
            let new = supersede(&rig, resize(&["esdb-1"])).await;

            let incident = mailbox.until("ended").await.opens.expect("the group is left suspended");
            rig.world.until(|w| w.groups()["db"].suspended.is_empty().then_some(())).await;
            assert!(mailbox.open_incidents().contains(&incident), "{}", mailbox.shown());

            new.until_end(LIMIT).await;
            sleep(MINUTE / 2).await;
        };

        tokio::select! { () = restarts_after_the_crash => {}, () = updates => {} }
        assert!(mailbox.open_incidents().is_empty(), "crash at {at}\n{}", mailbox.shown());

        rig.world.stop();
        let has_crashed = crash.count.load(Ordering::SeqCst) > at;
        if !has_crashed {
            break;
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_incident_of_a_node_is_resolved_only_once_it_serves() {
    let rig = Rig::new(quick_world(3));
    let mailbox = Mailbox::default();
    let _worker = healthy(&rig, "w1", 0, &mailbox);
    rig.append(gated(request("m6i.xlarge")).into(), 1).await;
    rig.until("ApprovalAwaited", 1).await;

    // The update is superseded while a node is down, so its end opens an incident.
    rig.world.with(|w| w.shutdown(0));
    sleep(MINUTE).await;
    let rejected =
        supersede(&rig, UpdateRequested { plan_digest: Some("0".repeat(16)), ..request("m6i.xlarge") }).await;
    let incident = mailbox.until("ended").await.opens.unwrap();

    // A rejected successor leaves the node down.
    rejected.until_end(LIMIT).await;
    sleep(MINUTE).await;
    assert_eq!(mailbox.open_incidents(), [incident], "{}", mailbox.shown());

    // The next successor brings it back.
    let accepted = supersede(&rejected, gated(resize(&["esdb-1", "esdb-2"]))).await;
    accepted.until("ApprovalAwaited", 1).await;
    sleep(MINUTE).await;

    let resolving = Vec::from_iter(mailbox.messages().into_iter().filter(|m| m.closes.contains(&incident)));
    assert_eq!(Vec::from_iter(resolving.iter().map(|m| &*m.subject)), ["prod: esdb-1 is back"], "{}", mailbox.shown());
    assert_eq!(mailbox.open_incidents().len(), 1, "the approval is still needed\n{}", mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_later_update_resolves_a_data_loss() {
    let rig = rig_with_fault(3, Fault::ComesBackEmpty { node: 0 });
    let mailbox = Mailbox::default();
    let _worker = healthy(&rig, "w1", 0, &mailbox);

    // A node that is down gives the incident another key.
    rig.world.with(|w| w.shutdown(3));
    rig.append(resize(&["esdb-1", "esdb-2"]).into(), 1).await;
    let ended = mailbox.until("ended").await;
    assert_eq!(ended.code.as_deref(), Some("dataLost"));
    assert_eq!(ended.down.len(), 1);
    assert!(ended.subject.contains("esdb-1 LOST ITS DATA and esdb-4 was left DOWN"), "{}", ended.subject);

    // A later update brings the replica back.
    supersede(&rig, resize(&["esdb-4"])).await.until_end(LIMIT).await;
    sleep(MINUTE).await;
    assert!(rig.world.with(|w| w.live(3)));
    assert_eq!(mailbox.open_incidents(), [ended.opens.unwrap()], "{}", mailbox.shown());
}

//! Plans and results while a node stays down, before and after gossip has dropped it.

use esdb_rollout_core::domain::ids::{NodeName, UpdateId};
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::update::plan::Assessment;
use esdb_rollout_rig::{Snapshot, quick_world, request};
use esdb_rollout_sim::world::World;
use esdb_rollout_views::status::Status;
use esdb_rollout_worker::{ClusterHandle, ClusterPoller, NodeMapping, preview_for};

use super::*;

const REPLICA: usize = 3;
const VOTERS: [&str; 3] = ["esdb-1", "esdb-2", "esdb-3"];

/// How long after a node's failure gossip lists it as dead, and no longer lists it.
const DEAD: Duration = seconds(40);
const DROPPED: Duration = seconds(31 * 60);

type Failure = fn(&mut World, usize);

fn stop(w: &mut World, n: usize) {
    w.stop_instances(&[w.instance_of(n).clone()]).unwrap();
}

fn terminate(w: &mut World, n: usize) {
    let instance = w.describe_instances(&[w.instance_of(n).clone()]).unwrap().remove(0);
    w.follow_instance(n, &Instance { state: InstanceState::Terminated, ..instance });
}

/// A cluster in which esdb-3 leads.
fn cluster() -> (Rig, ClusterHandle) {
    let rig = Rig::new(quick_world(3));
    assert_eq!(rig.world.with(|w| w.leader()), Some(2));
    let handle = rig.worker(0).clusters.values().next().unwrap().clone();
    (rig, handle)
}

async fn fail(rig: &Rig, failure: Failure, nodes: &[usize], lasts: Duration) {
    rig.world.with(|w| nodes.iter().for_each(|n| failure(w, *n)));
    sleep(lasts).await;
}

fn configure(rig: &Rig, handle: &mut ClusterHandle, n: usize) {
    let (instance, address) = rig.world.with(|w| (w.instance_of(n).clone(), Some(w.address(n).clone())));
    let mapping = NodeMapping { instance, address, address_translated: false };
    handle.nodes.insert(NodeName(format!("esdb-{}", n + 1)), mapping);
}

fn spawn(rig: &Rig, handle: &ClusterHandle) -> Process {
    let mut worker = rig.worker(0);
    worker.clusters = Arc::new([("prod".into(), handle.clone())].into());
    let (task, stop) = rig.spawn_worker(worker);
    Process(task, stop)
}

fn resize() -> Spec {
    Spec::new(Operation::Resize)
}

fn scavenge() -> Spec {
    Spec::new(Operation::Scavenge(Default::default()))
}

/// A request with these fields.
fn document(spec: &Spec, mut fields: Value) -> Value {
    fields["cluster"] = json!("prod");
    if spec.operation == Operation::Resize && fields.get("targetInstanceType").is_none() {
        fields["targetInstanceType"] = json!("m6i.xlarge");
    }
    fields
}

async fn plan(rig: &Rig, handle: &ClusterHandle, spec: Spec, fields: Value) -> Assessment {
    let request = serde_json::from_value(document(&spec, fields)).unwrap();
    preview_for(handle, &Default::default(), &*rig.log, &rig.clock, &spec.into(), &request, &[]).await.assessment
}

/// Requests another update, and returns a rig for it.
async fn submit(rig: &Rig, spec: Spec, fields: Value) -> Rig {
    let next = Rig { update: UpdateId(Uuid::from_u128(rig.update.0.as_u128() + 1)), ..rig.share() };
    let mut data = document(&spec, fields);
    spec.put(&mut data);
    append(rig, next.update.stream().as_str(), Expected::NoStream, "UpdateRequested", data).await;
    next
}

/// Approves the gate for a node whose data cannot be verified, and waits for the end.
async fn approve_and_end(rig: &Rig) -> Snapshot {
    let answers = rig.read_after("ApprovalAwaited").await.state().awaited.as_ref().unwrap().revision;
    let approval: esdb_rollout_core::update::event::ApprovalGranted =
        serde_json::from_value(json!({ "answers": answers })).unwrap();
    rig.append(approval.into(), 77).await;
    rig.until_end(LIMIT).await
}

#[track_caller]
fn order(found: &Assessment) -> Vec<&str> {
    assert_eq!((&found.reasons, &found.missing), (&vec![], &vec![]));
    found.plan.as_ref().unwrap().order.iter().map(NodeName::as_str).collect()
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in: {text}");
}

fn refusals(found: &Assessment) -> String {
    found.reasons.iter().map(|r| format!("{}: {}; {}\n", r.code, r.found, r.remedy)).collect()
}

fn warnings(found: &Assessment) -> String {
    found.warnings().map(|c| format!("{}: {}; {:?}\n", c.code, c.found, c.remedy)).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_dead_replica_is_only_a_warning_also_beside_a_dead_voter() {
    for failure in [World::shutdown, stop, terminate] {
        let (rig, mut handle) = cluster();
        fail(&rig, failure, &[REPLICA], DEAD).await;
        let found = plan(&rig, &handle, resize(), json!({ "nodes": VOTERS })).await;
        assert_eq!(order(&found), VOTERS);
        assert_contains(&warnings(&found), &["memberDown"]);
        configure(&rig, &mut handle, REPLICA);
        fail(&rig, World::shutdown, &[1], DEAD).await;
        let found = plan(&rig, &handle, resize(), json!({ "nodes": VOTERS })).await;
        assert_eq!(order(&found), ["esdb-2", "esdb-1", "esdb-3"]);
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_selected_dead_replica_goes_first_or_the_refusal_says_how_to_leave_it_out() {
    let advice = "`--nodes esdb-1,esdb-2,esdb-3`";
    for (failure, is_gone) in [(World::shutdown as Failure, false), (stop, false), (terminate, true)] {
        let (rig, handle) = cluster();
        fail(&rig, failure, &[REPLICA], DEAD).await;
        let found = plan(&rig, &handle, resize(), json!({})).await;
        match is_gone {
            true => assert_contains(&refusals(&found), &["terminated", advice]),
            false => assert_eq!(order(&found)[0], "esdb-4"),
        }

        let found = plan(&rig, &handle, scavenge(), json!({})).await;
        assert_contains(
            &refusals(&found),
            &[if is_gone { "noInstance" } else { "scavengeReplicaDown" }, advice, "deleted data stays"],
        );
        assert_eq!(order(&plan(&rig, &handle, scavenge(), json!({ "nodes": VOTERS })).await), VOTERS);
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_rollback_of_a_finished_update_names_a_replica_that_it_cannot_restore() {
    let protect: Failure = |w, n| {
        w.shutdown(n);
        w.facts_mut().instances[n].stop_protected = true;
    };

    for (failure, lasts, seeds) in [(protect, DEAD, 4), (terminate, DEAD, 4), (terminate, DEAD, 3), (stop, DROPPED, 3)]
    {
        let (rig, mut handle) = cluster();
        handle.seeds.truncate(seeds);
        let _worker = spawn(&rig, &handle);
        rig.append(request("m6i.xlarge").into(), 1).await;

        rig.until_end(LIMIT).await;
        fail(&rig, failure, &[REPLICA], lasts).await;
        // The request of `retry` lists the nodes that are done.
        let retry = json!({ "nodes": VOTERS, "resumes": [{ "node": "esdb-4", "done": true }] });
        assert_eq!(order(&plan(&rig, &handle, Spec::new(Operation::Restart), retry).await).len(), 3);

        let mut spec = resize();
        spec.rolls_back = Some(rig.update);
        let nodes = ["esdb-1", "esdb-2", "esdb-3", "esdb-4"];
        let back = submit(&rig, spec, json!({ "targetInstanceType": "m6i.large", "nodes": nodes })).await;

        let stream = back.until_end(LIMIT).await.assert_completed();
        assert!(rig.world.with(|w| (0..3).all(|n| w.instance_type(n) == "m6i.large")));
        assert_contains(&stream.status()["warnings"].to_string(), &["replicaLeftOut", "esdb-4"]);
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_dropped_voter_is_named_and_is_repaired_once_it_is_configured() {
    let (rig, mut handle) = cluster();
    let listed = || rig.world.with(|w| [0, 2, 3].map(|n| w.view(n).members.len()));
    fail(&rig, stop, &[1], seconds(29 * 60)).await;
    assert_eq!(listed(), [4; 3]);
    sleep(seconds(120)).await;
    assert_eq!(listed(), [3; 3]);

    let status = async |handle: &ClusterHandle| {
        let mut poller = ClusterPoller::of_handle(handle);
        poller.poll(&[], &*rig.clock).await;
        poller.describe_silent(&[], &*rig.fleet).await.unwrap();
        Status::of(&"prod".into(), Some(poller.latest()), &History::default(), rig.clock.wall()).to_string()
    };

    let line = r#"nodes.esdb-2 = { instance_id = "i-0000000000000000b", address = "10.0.1.2:2113" }"#;
    assert_contains(&refusals(&plan(&rig, &handle, resize(), json!({})).await), &["votersDiffer", "is stopped", line]);
    assert_contains(&status(&handle).await, &["10.0.1.2:2113", "stopped"]);

    configure(&rig, &mut handle, 1);
    assert_contains(&status(&handle).await, &["esdb-2 is DOWN", "Next: aws ec2 start-instances"]);
    let found = plan(&rig, &handle, resize(), json!({})).await;
    assert_eq!(found.warnings().map(|c| &*c.code).collect::<Vec<_>>(), ["droppedVoter", "memberDown", "instanceState"]);
    let _worker = spawn(&rig, &handle);
    let truth = rig.watch_truth();
    let digest = found.plan.unwrap().digest;
    let stream = approve_and_end(&submit(&rig, resize(), json!({ "planDigest": digest })).await).await;
    assert_eq!(stream.verdict(), "completed", "{stream}");
    assert_eq!(stream.count("ForeignChangeSeen"), 0, "{stream}");
    assert!(rig.world.with(|w| (0..4).all(|n| w.instance_type(n) == "m6i.xlarge")));
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn only_the_unfinished_update_that_is_superseded_identifies_a_dropped_voter() {
    let (rig, handle) = cluster();
    let _worker = spawn(&rig, &handle);
    let old = submit(&rig, resize(), json!({ "gates": ["afterFirst"] })).await;

    old.until("ApprovalAwaited", 1).await;
    fail(&rig, World::shutdown, &[1], DROPPED).await;
    let supersede = json!({ "supersedes": old.update });
    assert_eq!(order(&plan(&rig, &handle, resize(), supersede.clone()).await)[0], "esdb-2");

    approve_and_end(&submit(&old, resize(), supersede.clone()).await).await.assert_completed();

    fail(&rig, World::shutdown, &[2], DROPPED).await;
    assert_contains(&refusals(&plan(&rig, &handle, resize(), supersede).await), &["votersDiffer"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_wrong_guess_at_the_dropped_voter_stops_no_voter() {
    let (rig, mut handle) = cluster();
    fail(&rig, World::shutdown, &[1, REPLICA], DROPPED).await;
    configure(&rig, &mut handle, 1);
    configure(&rig, &mut handle, REPLICA);
    assert_contains(&refusals(&plan(&rig, &handle, resize(), json!({})).await), &["votersDiffer", "only"]);

    let voter = handle.nodes.remove(&"esdb-2".into()).unwrap();
    handle.nodes.values_mut().for_each(|node| node.instance = voter.instance.clone());
    assert_contains(&refusals(&plan(&rig, &handle, resize(), json!({})).await), &["instanceAddressDiffers"]);

    configure(&rig, &mut handle, REPLICA);
    let _worker = spawn(&rig, &handle);
    let truth = rig.watch_truth();
    let stream = approve_and_end(&submit(&rig, resize(), json!({})).await).await;
    assert_contains(&stream.lines(), &["UpdateFailed code=\"unexpectedMember\""]);
    assert_eq!(truth.check(), [0, 0, 0, 1]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_scavenge_claims_no_erasure_on_a_seed_that_gossip_has_dropped() {
    let (rig, handle) = cluster();
    fail(&rig, World::shutdown, &[REPLICA], DROPPED).await;
    let _worker = spawn(&rig, &handle);
    start(&rig, &scavenge()).await;

    let status = rig.until_end(LIMIT).await.status();
    assert_contains(&status["warnings"].to_string(), &["missingMember", "10.0.1.4:2113", "deleted data stays"]);
    assert_contains(&status.to_string(), &["UTC, only on esdb-1, esdb-2"]);
    assert_contains(&warnings(&plan(&rig, &handle, scavenge(), json!({})).await), &["deleted data stays"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_plan_names_a_stopped_or_terminated_voter_at_once() {
    let table: [(Failure, Spec, bool, &[&str]); 4] = [
        (stop, resize(), false, &["memberDown: esdb-2 is down: its instance i-0000000000000000b is stopped"]),
        (stop, scavenge(), false, &["is stopped", "aws ec2 start-instances"]),
        (terminate, resize(), false, &["terminated", "replace"]),
        (terminate, resize(), true, &["i-0000000000000000b of esdb-2 is terminated", "replace"]),
    ];

    for (failure, spec, is_configured, parts) in table {
        let (rig, mut handle) = cluster();
        if is_configured {
            configure(&rig, &mut handle, 1);
        }
        fail(&rig, failure, &[1], DEAD).await;

        // The first read may try the node that is down.
        rig.read().await;
        let started = rig.clock.now();
        let found = plan(&rig, &handle, spec, json!({})).await;
        assert_contains(&(refusals(&found) + &warnings(&found)), parts);
        assert!(rig.clock.now().since(started) < seconds(8), "{parts:?}: {:?}", rig.clock.now().since(started));
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_is_missing_if_the_node_that_was_taken_for_it_is_a_replica() {
    for (is_a_seed, missing) in [(true, "esdb-2"), (false, "an unidentified voter")] {
        let (rig, mut handle) = cluster();
        fail(&rig, World::shutdown, &[1, REPLICA], DROPPED).await;
        configure(&rig, &mut handle, REPLICA);
        handle.seeds.retain(|seed| is_a_seed || seed.host != "10.0.1.2");
        let _worker = spawn(&rig, &handle);
        let old = submit(&rig, resize(), json!({})).await;

        old.until("ApprovalAwaited", 1).await;
        submit(&old, resize(), json!({ "supersedes": old.update })).await;
        let stream = old.until_end(LIMIT).await;
        assert_eq!(stream.status()["notRunning"], json!([missing]), "{stream}");
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_later_successor_tells_a_dropped_voter_from_a_configured_replica() {
    let (rig, mut handle) = cluster();
    configure(&rig, &mut handle, REPLICA);
    let _worker = spawn(&rig, &handle);
    let old = submit(&rig, resize(), json!({ "gates": ["afterFirst"] })).await;

    old.until("ApprovalAwaited", 1).await;
    fail(&rig, World::shutdown, &[1, REPLICA], DROPPED).await;
    let scheduled =
        submit(&old, resize(), json!({ "supersedes": old.update, "notBefore": "2026-01-03T00:00:00Z" })).await;
    assert_eq!(old.until_end(LIMIT).await.status()["notRunning"], json!(["esdb-2", "esdb-4"]));

    scheduled.until("WorkerAssigned", 1).await;
    let stream = approve_and_end(&submit(&scheduled, resize(), json!({ "supersedes": scheduled.update })).await).await;
    assert_eq!(stream.verdict(), "completed", "{stream}");
    assert!(rig.world.with(|w| w.live(1)), "{stream}");
}

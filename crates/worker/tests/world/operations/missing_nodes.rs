//! Plans and results while a node stays down, before and after gossip has dropped it.

use esdb_rollout_core::domain::ids::{NodeName, UpdateId};
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::plan::Assessment;
use esdb_rollout_rig::{Snapshot, put_spec, quick_world, request};
use esdb_rollout_sim::world::World;
use esdb_rollout_views::status::Status;
use esdb_rollout_worker::{ClusterHandle, ClusterPoller, NodeMapping, preview};

use super::*;

/// `esdb-2`, which is a follower.
const FOLLOWER: usize = 1;

const VOTERS: [&str; 3] = ["esdb-1", "esdb-2", "esdb-3"];

/// This long after a node's failure, gossip lists it as dead.
const DEAD: Duration = seconds(40);

/// This long after a node's failure, gossip no longer lists it.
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

/// Applies `failure` to these nodes, and waits for `lasts`.
async fn fail(rig: &Rig, failure: Failure, nodes: &[usize], lasts: Duration) {
    rig.world.with(|w| nodes.iter().for_each(|n| failure(w, *n)));
    sleep(lasts).await;
}

/// Adds node `n` to the configuration, with its instance and address.
fn configure(rig: &Rig, handle: &mut ClusterHandle, n: usize) {
    let instance = rig.world.with(|w| w.instance_of(n).clone());
    let address = Some(rig.world.with(|w| w.address(n).clone()));
    let mapping = NodeMapping { instance, address, address_translated: false };
    handle.nodes.insert(NodeName(format!("esdb-{}", n + 1)), mapping);
}

fn spawn(rig: &Rig, handle: &ClusterHandle) -> Process {
    let mut worker = rig.worker(0);
    worker.clusters = Arc::new([("prod".into(), handle.clone())].into());
    let (task, stop) = rig.spawn_worker(worker);
    Process { task, stop }
}

pub(super) fn resize() -> Spec {
    Spec::new(Operation::Resize)
}

pub(super) fn rollback_of(update: UpdateId) -> Spec {
    let mut spec = resize();
    spec.rollback_of = Some(update);
    spec
}

fn scavenge() -> Spec {
    Spec::new(Operation::Scavenge(Default::default()))
}

/// A request with these fields.
pub(super) fn document(spec: &Spec, mut fields: Value) -> Value {
    fields["cluster"] = json!("prod");
    if spec.operation == Operation::Resize && fields.get("targetInstanceType").is_none() {
        fields["targetInstanceType"] = json!("m6i.xlarge");
    }
    fields
}

async fn plan(rig: &Rig, handle: &ClusterHandle, spec: Spec, fields: Value) -> Assessment {
    let request = serde_json::from_value(document(&spec, fields)).unwrap();
    preview(handle, &Default::default(), &*rig.log, &rig.clock, &spec.into(), &request, &[]).await.assessment
}

/// Requests another update, and returns a rig for it.
pub(super) async fn submit(rig: &Rig, spec: Spec, fields: Value) -> Rig {
    let next = Rig { update: UpdateId(Uuid::from_u128(rig.update.0.as_u128() + 1)), ..rig.share() };
    let mut data = document(&spec, fields);
    put_spec(&spec, &mut data);
    append_request(&next, data).await;
    next
}

/// Approves the gate for a node whose data cannot be verified, and waits for the end.
async fn approve_and_end(rig: &Rig) -> Snapshot {
    let answers = rig.read_after("ApprovalAwaited").await.state().awaited.as_ref().unwrap().revision;
    let approval: esdb_rollout_core::event::ApprovalGranted =
        serde_json::from_value(json!({ "answers": answers })).unwrap();
    rig.append(approval.into(), 77).await;
    rig.until_end(LIMIT).await
}

/// Asserts that the plan is complete and not refused, and returns its order.
#[track_caller]
fn order(assessment: &Assessment) -> Vec<&str> {
    assert!(assessment.reasons.is_empty(), "{:?}", assessment.reasons);
    assert!(assessment.missing.is_empty(), "{:?}", assessment.missing);
    assessment.plan.as_ref().unwrap().order.iter().map(NodeName::as_str).collect()
}

pub(super) fn refusals(assessment: &Assessment) -> String {
    assessment.reasons.iter().map(|r| format!("{}: {}; {}\n", r.code, r.found, r.remedy)).collect()
}

pub(super) fn warnings(assessment: &Assessment) -> String {
    assessment.warnings().map(|c| format!("{}: {}; {:?}\n", c.code, c.found, c.remedy)).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_dead_replica_is_only_a_warning_also_beside_a_dead_voter() {
    for failure in [World::shutdown, stop, terminate] {
        let (rig, mut handle) = cluster();
        fail(&rig, failure, &[REPLICA], DEAD).await;
        let assessment = plan(&rig, &handle, resize(), json!({ "nodes": VOTERS })).await;
        assert_eq!(order(&assessment), VOTERS);
        assert_contains(warnings(&assessment), &["memberDown"]);

        // A voter that is dead too goes first.
        configure(&rig, &mut handle, REPLICA);
        fail(&rig, World::shutdown, &[FOLLOWER], DEAD).await;
        let assessment = plan(&rig, &handle, resize(), json!({ "nodes": VOTERS })).await;
        assert_eq!(order(&assessment), ["esdb-2", "esdb-1", "esdb-3"]);
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_selected_dead_replica_goes_first_or_the_refusal_says_how_to_leave_it_out() {
    let advice = "`--nodes esdb-1,esdb-2,esdb-3`";
    for (failure, is_gone) in [(World::shutdown as Failure, false), (stop, false), (terminate, true)] {
        let (rig, handle) = cluster();
        fail(&rig, failure, &[REPLICA], DEAD).await;
        let assessment = plan(&rig, &handle, resize(), json!({})).await;
        if is_gone {
            assert_contains(refusals(&assessment), &["terminated", advice]);
        } else {
            assert_eq!(order(&assessment)[0], "esdb-4");
        }

        // A scavenge is refused in every case.
        let assessment = plan(&rig, &handle, scavenge(), json!({})).await;
        let code = if is_gone { "noInstance" } else { "scavengeReplicaDown" };
        assert_contains(refusals(&assessment), &[code, advice, "deleted data stays"]);

        // The advice works.
        let assessment = plan(&rig, &handle, scavenge(), json!({ "nodes": VOTERS })).await;
        assert_eq!(order(&assessment), VOTERS);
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

    // With three seeds, the configuration does not mention the replica.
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
        let assessment = plan(&rig, &handle, Spec::new(Operation::Restart), retry).await;
        assert_eq!(order(&assessment).len(), 3);

        let spec = rollback_of(rig.update);
        let nodes = ["esdb-1", "esdb-2", "esdb-3", "esdb-4"];
        let back = submit(&rig, spec, json!({ "targetInstanceType": "m6i.large", "nodes": nodes })).await;

        let stream = back.until_end(LIMIT).await.assert_completed();
        assert!(rig.world.with(|w| (0..3).all(|n| w.instance_type(n) == "m6i.large")));
        assert_contains(&stream.status()["warnings"], &["replicaLeftOut", "esdb-4"]);
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_dropped_voter_is_named_and_is_repaired_once_it_is_configured() {
    let (rig, mut handle) = cluster();

    // The other three nodes drop the voter after half an hour.
    let member_counts = || rig.world.with(|w| [0, 2, 3].map(|n| w.view(n).members.len()));
    fail(&rig, stop, &[FOLLOWER], seconds(29 * 60)).await;
    assert_eq!(member_counts(), [4; 3]);
    sleep(seconds(120)).await;
    assert_eq!(member_counts(), [3; 3]);

    let status = async |handle: &ClusterHandle| {
        let mut poller = ClusterPoller::of_handle(handle);
        poller.poll(&[], &*rig.clock).await;
        poller.describe_silent(&[], &*rig.fleet).await.unwrap();
        Status::of(&"prod".into(), Some(poller.latest()), &History::default(), rig.clock.wall()).to_string()
    };

    // The refusal has the line to add to the configuration.
    let line = r#"nodes.esdb-2 = { instance_id = "i-0000000000000000b", address = "10.0.1.2:2113" }"#;
    let assessment = plan(&rig, &handle, resize(), json!({})).await;
    assert_contains(refusals(&assessment), &["votersDiffer", "is stopped", line]);
    assert_contains(status(&handle).await, &["10.0.1.2:2113", "stopped"]);

    // With that line, the status names the voter and the plan only warns.
    configure(&rig, &mut handle, FOLLOWER);
    assert_contains(status(&handle).await, &["esdb-2 is DOWN", "Next: aws ec2 start-instances"]);
    let assessment = plan(&rig, &handle, resize(), json!({})).await;
    let warning_codes: Vec<&str> = assessment.warnings().map(|check| check.code.as_str()).collect();
    assert_eq!(warning_codes, ["droppedVoter", "memberDown", "instanceState"]);

    // That plan repairs the voter.
    let _worker = spawn(&rig, &handle);
    let truth = rig.watch_truth();
    let digest = assessment.plan.unwrap().digest;
    let update = submit(&rig, resize(), json!({ "planDigest": digest })).await;
    let stream = approve_and_end(&update).await;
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
    fail(&rig, World::shutdown, &[FOLLOWER], DROPPED).await;
    let supersede = json!({ "supersedes": old.update });
    let assessment = plan(&rig, &handle, resize(), supersede.clone()).await;
    assert_eq!(order(&assessment)[0], "esdb-2");

    let successor = submit(&old, resize(), supersede.clone()).await;
    approve_and_end(&successor).await.assert_completed();

    // The old update has ended, so its plan no longer identifies a voter.
    fail(&rig, World::shutdown, &[2], DROPPED).await;
    let assessment = plan(&rig, &handle, resize(), supersede).await;
    assert_contains(refusals(&assessment), &["votersDiffer"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_wrong_guess_at_the_dropped_voter_stops_no_voter() {
    let (rig, mut handle) = cluster();
    fail(&rig, World::shutdown, &[FOLLOWER, REPLICA], DROPPED).await;

    // Either of two configured nodes may be the missing voter.
    configure(&rig, &mut handle, FOLLOWER);
    configure(&rig, &mut handle, REPLICA);
    let assessment = plan(&rig, &handle, resize(), json!({})).await;
    assert_contains(refusals(&assessment), &["votersDiffer", "only"]);

    // The replica's address is configured with the voter's instance.
    let voter = handle.nodes.remove(&"esdb-2".into()).unwrap();
    handle.nodes.values_mut().for_each(|node| node.instance = voter.instance.clone());
    let assessment = plan(&rig, &handle, resize(), json!({})).await;
    assert_contains(refusals(&assessment), &["instanceAddressDiffers"]);

    // Only the replica is configured, so it is taken for the voter until it is back.
    configure(&rig, &mut handle, REPLICA);
    let _worker = spawn(&rig, &handle);
    let truth = rig.watch_truth();
    let update = submit(&rig, resize(), json!({})).await;
    let stream = approve_and_end(&update).await;
    assert_contains(stream.lines(), &["UpdateFailed code=\"unexpectedMember\""]);
    assert_eq!(truth.check(), [0, 0, 0, 1]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_scavenge_is_refused_while_the_instance_of_a_dropped_seed_exists() {
    for failure in [World::shutdown, stop] {
        let (rig, handle) = cluster();
        fail(&rig, failure, &[REPLICA], DROPPED).await;

        let assessment = plan(&rig, &handle, scavenge(), json!({})).await;
        assert_contains(
            refusals(&assessment),
            &["missingMember", "deleted data stays", "`--nodes esdb-1,esdb-2,esdb-3`"],
        );

        // The advice works, and other operations only warn.
        assert_eq!(order(&plan(&rig, &handle, scavenge(), json!({ "nodes": VOTERS })).await), VOTERS);
        assert_eq!(order(&plan(&rig, &handle, resize(), json!({})).await), VOTERS);
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_scavenge_claims_no_erasure_on_a_seed_that_gossip_has_dropped() {
    let (rig, handle) = cluster();
    fail(&rig, terminate, &[REPLICA], DROPPED).await;
    let _worker = spawn(&rig, &handle);
    start(&rig, &scavenge()).await;

    let status = rig.until_end(LIMIT).await.status();
    assert_contains(&status["warnings"], &["missingMember", "10.0.1.4:2113", "deleted data stays"]);
    assert_contains(&status, &["UTC, only on esdb-1, esdb-2"]);
    let assessment = plan(&rig, &handle, scavenge(), json!({})).await;
    assert_contains(warnings(&assessment), &["deleted data stays"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_plan_names_a_stopped_or_terminated_voter_at_once() {
    // The failure, the request, whether the voter is configured, and parts of the refusals and warnings.
    let table: [(Failure, Spec, bool, &[&str]); 4] = [
        (stop, resize(), false, &["memberDown: esdb-2 is down: its instance i-0000000000000000b is stopped"]),
        (stop, scavenge(), false, &["is stopped", "aws ec2 start-instances"]),
        (terminate, resize(), false, &["terminated", "replace"]),
        (terminate, resize(), true, &["i-0000000000000000b of esdb-2 is terminated", "replace"]),
    ];

    for (failure, spec, is_configured, parts) in table {
        let (rig, mut handle) = cluster();
        if is_configured {
            configure(&rig, &mut handle, FOLLOWER);
        }
        fail(&rig, failure, &[FOLLOWER], DEAD).await;

        // The first read may try the node that is down.
        rig.read().await;
        let started = rig.clock.now();
        let assessment = plan(&rig, &handle, spec, json!({})).await;
        assert_contains(refusals(&assessment) + &warnings(&assessment), parts);
        let elapsed = rig.clock.now().since(started);
        assert!(elapsed < seconds(8), "{parts:?}: {elapsed:?}");
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_is_missing_if_the_node_that_was_taken_for_it_is_a_replica() {
    for (is_a_seed, missing) in [(true, "esdb-2"), (false, "an unidentified voter")] {
        let (rig, mut handle) = cluster();
        fail(&rig, World::shutdown, &[FOLLOWER, REPLICA], DROPPED).await;
        configure(&rig, &mut handle, REPLICA);
        if !is_a_seed {
            handle.seeds.retain(|seed| seed.host != "10.0.1.2");
        }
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
    fail(&rig, World::shutdown, &[FOLLOWER, REPLICA], DROPPED).await;
    let unplanned = submit(&old, resize(), json!({ "supersedes": old.update })).await;
    assert_eq!(old.until_end(LIMIT).await.status()["notRunning"], json!(["esdb-2", "esdb-4"]));

    // Its survey waits for the dead nodes.
    unplanned.until("WorkerAssigned", 1).await;
    let update = submit(&unplanned, resize(), json!({ "supersedes": unplanned.update })).await;
    let stream = approve_and_end(&update).await;
    assert_eq!(unplanned.read().await.count("UpdatePlanned"), 0);
    assert_eq!(stream.verdict(), "completed", "{stream}");
    assert!(rig.world.with(|w| w.live(FOLLOWER)), "{stream}");
}

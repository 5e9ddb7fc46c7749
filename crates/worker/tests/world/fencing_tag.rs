//! The fencing tag on the current node's instance, checked in the simulated EC2 and in the history. `crash.rs` covers
//! worker crashes around the tag's appends and calls.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout_core::domain::ec2::classify;
use esdb_rollout_core::domain::ids::{InstanceId, UpdateId};
use esdb_rollout_core::domain::instance::{FENCE_TAG, Instance, InstanceState};
use esdb_rollout_core::event::{CancelRequested, Event, UpdateRequested};
use esdb_rollout_core::lifecycle::state::{Body, End, Recorded};
use esdb_rollout_core::ports::wrapper::FleetWrapper;
use esdb_rollout_core::ports::{Done, Fleet, FleetError};
use esdb_rollout_sim::world::SimWorld;
use esdb_rollout_worker::{Stop, Worker};
use serde_json::{Value, json};
use tokio::time::Instant;

use esdb_rollout_rig::{Rig, Snapshot, quick_world, request};

const LIMIT: Duration = Duration::from_secs(3600);

/// The fencing tag of another update: its id, and the revision of its intent.
const OTHER_TAG: &str = "11111111-2222-4333-8444-555555555555@8";

/// The injected outcome of one call that writes or removes a tag.
#[derive(Clone, Copy, Debug, PartialEq)]
enum CallOutcome {
    Refused(&'static str),
    ResponseLost,
    /// The call takes effect just as the worker times out, and `DescribeInstances` omits the tag for another ten
    /// seconds.
    DoneLate,
    RequestLost,
}

/// The longest that a call can take without exceeding the worker's timeout.
const LATE: Duration = Duration::from_millis(9_900);
const TAG_HIDDEN_FOR: Duration = Duration::from_secs(10);

/// The injected outcomes of the first calls of one EC2 action. Later calls are passed on.
struct InjectedCalls {
    action: &'static str,
    outcomes: Vec<CallOutcome>,
    made: AtomicUsize,
}

impl InjectedCalls {
    fn new(action: &'static str, outcomes: &[CallOutcome]) -> Self {
        Self { action, outcomes: outcomes.to_vec(), made: AtomicUsize::new(0) }
    }

    /// Counts a call, and returns its injected outcome.
    fn next_outcome(&self) -> Option<&CallOutcome> {
        self.outcomes.get(self.made.fetch_add(1, Ordering::SeqCst))
    }
}

/// An EC2 with injected outcomes for the first calls that write a tag, and the first that remove one.
struct FaultyTags {
    inner: Arc<dyn Fleet>,
    tags: InjectedCalls,
    untags: InjectedCalls,
    /// `DescribeInstances` omits the tag until this time.
    hidden_until: Mutex<Option<Instant>>,
}

impl FaultyTags {
    async fn call(
        &self,
        injected: &InjectedCalls,
        real_call: impl Future<Output = Result<Done, FleetError>>,
    ) -> Result<Done, FleetError> {
        match injected.next_outcome() {
            None => real_call.await,
            Some(CallOutcome::Refused(code)) => Err(FleetError {
                call: injected.action.into(),
                class: classify(code),
                code: (*code).into(),
                message: "injected by the test".into(),
                request_id: None,
            }),
            Some(CallOutcome::ResponseLost) => {
                real_call.await?;
                std::future::pending().await
            }
            Some(CallOutcome::DoneLate) => {
                tokio::time::sleep(LATE).await;
                *self.hidden_until.lock().unwrap() = Some(Instant::now() + TAG_HIDDEN_FOR);
                real_call.await?;
                std::future::pending().await
            }
            Some(CallOutcome::RequestLost) => std::future::pending().await,
        }
    }
}

impl FleetWrapper for FaultyTags {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let mut described = self.inner.describe(ids).await?;
        if self.hidden_until.lock().unwrap().is_some_and(|until| Instant::now() < until) {
            described.iter_mut().for_each(|i| drop(i.details.tags.remove(FENCE_TAG)));
        }
        Ok(described)
    }

    async fn tag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        self.call(&self.tags, self.inner.tag(id, value)).await
    }

    async fn untag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        self.call(&self.untags, self.inner.untag(id, value)).await
    }
}

fn with_faults(rig: &Rig, tags: &[CallOutcome], untags: &[CallOutcome]) -> Rig {
    let fleet = Arc::new(FaultyTags {
        inner: rig.fleet.clone(),
        tags: InjectedCalls::new("CreateTags", tags),
        untags: InjectedCalls::new("DeleteTags", untags),
        hidden_until: Mutex::default(),
    });
    Rig { fleet, ..rig.share() }
}

/// Creates a worker with `fence = false` for its cluster.
fn unfenced(rig: &Rig, number: u128) -> Worker {
    let worker = rig.worker(number);
    let mut clusters = (*worker.clusters).clone();
    clusters.values_mut().for_each(|handle| handle.policy.fence = false);
    Worker { clusters: Arc::new(clusters), ..worker }
}

fn tag_of(world: &SimWorld, n: usize) -> Option<String> {
    world.with(|w| w.facts().instances[n].details.tags.get(FENCE_TAG).cloned())
}

fn set_tag(world: &SimWorld, n: usize, value: Option<&str>) {
    world.with(|w| {
        let tags = &mut w.facts_mut().instances[n].details.tags;
        match value {
            Some(value) => drop(tags.insert(FENCE_TAG.into(), value.into())),
            None => drop(tags.remove(FENCE_TAG)),
        }
    });
}

fn tags(world: &SimWorld) -> Vec<Option<String>> {
    (0..world.with(|w| w.node_count())).map(|n| tag_of(world, n)).collect()
}

/// The violations found, and the tag values observed.
#[derive(Debug, Default)]
struct Seen {
    violations: Vec<String>,
    values: Vec<String>,
}

impl Seen {
    fn check_tags(&mut self, world: &SimWorld, update: UpdateId) {
        let tagged_nodes: Vec<(usize, String)> = (0..4).filter_map(|n| Some((n, tag_of(world, n)?))).collect();
        for (_, value) in &tagged_nodes {
            if !value.starts_with(&format!("{update}@")) {
                self.violations.push(format!("another update's tag: {value}"));
            }
            if !self.values.contains(value) {
                self.values.push(value.clone());
            }
        }

        if tagged_nodes.len() > 1 {
            self.violations.push(format!("several instances are tagged: {tagged_nodes:?}"));
        }

        for n in 0..4 {
            let is_down = world.with(|w| w.instance_state(n)) != InstanceState::Running;
            if is_down && !tagged_nodes.iter().any(|(tagged, _)| *tagged == n) {
                self.violations.push(format!("node {n} is not running and has no tag"));
            }
        }
    }
}

/// Polls the simulated world for two invariants: every instance that is not running has this update's tag, and at most
/// one instance has a tag.
fn watch_tags(world: &SimWorld, update: UpdateId) -> Arc<Mutex<Seen>> {
    let seen: Arc<Mutex<Seen>> = Arc::default();
    let world = world.clone();
    let sink = seen.clone();
    tokio::spawn(async move {
        loop {
            sink.lock().unwrap().check_tags(&world, update);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    seen
}

fn data_of(recorded: &Recorded) -> Value {
    let Body::Event(event) = &recorded.body else { panic!("{recorded:?}") };
    esdb_rollout_core::codec::event_data(event).unwrap()
}

/// Returns how the update ended, with the code of a failure or rejection.
fn verdict(stream: &Snapshot) -> String {
    match &stream.state().end {
        Some(End::Completed(_)) => "completed".into(),
        Some(End::Failed(e)) => format!("failed {}", e.code),
        Some(End::Cancelled(_)) => "cancelled".into(),
        Some(End::Rejected(e)) => format!("rejected {}", e.reasons[0].code),
        other => format!("{other:?}"),
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_current_node_is_tagged_with_the_revision_of_its_intent() {
    let rig = Rig::new(quick_world(21));
    let truth = rig.watch_truth();
    let seen = watch_tags(&rig.world, rig.update);

    let stream = rig.run_to_end(request("m6i.xlarge"), LIMIT).await;
    assert_eq!(verdict(&stream), "completed", "{stream}");
    assert_eq!(truth.check(), vec![1, 1, 1, 1], "{stream}");

    let Seen { violations, values } = &*seen.lock().unwrap();
    assert!(violations.is_empty(), "{violations:?}\n{stream}");
    assert_eq!(tags(&rig.world), [None, None, None, None]);

    // The values that EC2 had, and those in the history, name the revision of each intent to tag.
    let intended: Vec<String> = stream
        .of_type("TagRequested")
        .into_iter()
        .filter(|r| data_of(r).get("remove").is_none())
        .map(|r| format!("{}@{} of prod", rig.update, r.revision))
        .collect();
    assert_eq!(values.len(), 4, "{stream}");
    assert_eq!(values, &intended, "{stream}");

    let recorded: Vec<String> =
        stream.of_type("Tagged").into_iter().map(|r| data_of(r)["value"].as_str().unwrap().to_owned()).collect();
    assert_eq!(recorded, intended, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cluster_with_fencing_disabled_ignores_tags() {
    let rig = Rig::new(quick_world(22));
    set_tag(&rig.world, 2, Some(OTHER_TAG));
    rig.world.with(|w| w.facts_mut().denied.extend(["CreateTags".to_owned(), "DeleteTags".to_owned()]));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (_, _stop) = rig.spawn_worker(unfenced(&rig, 0));

    let stream = rig.until_end(LIMIT).await;
    assert_eq!(verdict(&stream), "completed", "{stream}");
    assert!(!stream.outline().contains("Tag"), "{stream}");
    assert_eq!(tags(&rig.world), [None, None, Some(OTHER_TAG.to_owned()), None]);
}

/// The outcomes of the tag calls and of the untag calls, the expected result, the stops per instance, and the number of
/// tags left behind.
type Row = (&'static [CallOutcome], &'static [CallOutcome], &'static str, u32, usize);

const ROWS: &[Row] = &[
    (&[CallOutcome::Refused("RequestLimitExceeded"); 3], &[], "completed", 1, 0),
    (&[CallOutcome::ResponseLost], &[], "completed", 1, 0),
    (&[CallOutcome::RequestLost; 2], &[], "completed", 1, 0),
    (&[CallOutcome::Refused("RequestLimitExceeded"); 10], &[], "failed fenceNotWritten", 0, 0),
    (&[CallOutcome::Refused("UnauthorizedOperation")], &[], "failed fenceNotWritten", 0, 0),
    (&[CallOutcome::RequestLost; 10], &[], "failed fenceNotWritten", 0, 0),
    (&[], &[CallOutcome::Refused("RequestLimitExceeded"); 3], "completed", 1, 0),
    (&[], &[CallOutcome::ResponseLost], "completed", 1, 0),
    (&[], &[CallOutcome::RequestLost; 2], "completed", 1, 0),
    (&[], &[CallOutcome::RequestLost; 5], "completed", 1, 1),
    (&[], &[CallOutcome::Refused("RequestLimitExceeded"); 5], "completed", 1, 1),
    (&[], &[CallOutcome::Refused("UnauthorizedOperation"); 4], "completed", 1, 4),
];

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn failed_tag_calls_never_keep_a_node_down_or_an_update_from_ending() {
    for (tag, untag, expected, stops, tags_left) in ROWS {
        let rig = Rig::new(quick_world(23));
        let truth = rig.watch_truth();

        let stream = with_faults(&rig, tag, untag).run_to_end(request("m6i.xlarge"), LIMIT).await;
        let shown = format!("{tag:?} {untag:?}\n{stream}");
        assert_eq!(verdict(&stream).as_str(), *expected, "{shown}");
        assert_eq!(truth.check(), vec![*stops; 4], "{shown}");
        let remaining: Vec<String> = tags(&rig.world).into_iter().flatten().collect();
        assert_eq!(remaining.len(), *tags_left, "{remaining:?} {shown}");

        // Each tag that is left behind has an `Untagged` with an error code.
        let untagged = stream.of_type("Untagged").into_iter().map(data_of);
        let reported: Vec<String> =
            untagged.filter(|d| d.get("code").is_some()).map(|d| d["value"].as_str().unwrap().to_owned()).collect();
        assert!(remaining.iter().all(|value| reported.contains(value)), "{reported:?} {shown}");
        assert_eq!(reported.len(), *tags_left, "{reported:?} {shown}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn another_updates_tag_blocks_the_update_until_a_timeout_and_is_never_modified() {
    for (is_removed, expected) in [(true, "completed"), (false, "failed fencedByAnother")] {
        let rig = Rig::new(quick_world(24));
        let truth = rig.watch_truth();
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (_worker, _stop) = rig.spawn(0);
        rig.until("NodeUpdated", 1).await;

        // The tag is not on the next node. A tag on any member shows that another update is active on the cluster.
        let leader = rig.world.with(|w| w.leader().unwrap());
        set_tag(&rig.world, leader, Some(OTHER_TAG));
        let stops_before = rig.read().await.count("InstanceStopRequested");
        rig.until("StepDelayed", 1).await;
        tokio::time::sleep(Duration::from_secs(600)).await;

        let stream = rig.read().await;
        assert_eq!(stream.count("InstanceStopRequested"), stops_before, "{stream}");
        let delayed = data_of(stream.of_type("StepDelayed").last().unwrap());
        assert_eq!(delayed["reason"], "fencedByAnother");
        assert!(delayed["detail"].as_str().unwrap().contains(OTHER_TAG), "{delayed}");

        if is_removed {
            set_tag(&rig.world, leader, None);
        }

        let stream = rig.until_end(LIMIT).await;
        assert_eq!(verdict(&stream), expected, "{stream}");

        let stops: u32 = truth.check().iter().sum();
        let mut expected_tags = vec![None; 4];
        if is_removed {
            assert_eq!(stops, 4, "{stream}");
        } else {
            expected_tags[leader] = Some(OTHER_TAG.to_owned());
            assert_eq!(stops as usize, stops_before, "{stream}");
            let end = stream.expect_failed();
            assert!(end.remedy.contains(OTHER_TAG), "{end:?}");
            assert!(end.not_running.is_empty(), "{end:?}");
        }
        assert_eq!(tags(&rig.world), expected_tags, "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_overwritten_tag_prevents_the_stop_and_a_removed_tag_is_rewritten() {
    for (replacement, expected) in [(Some(OTHER_TAG), "failed fencedByAnother"), (None, "completed")] {
        let rig = Rig::new(quick_world(25));
        let truth = rig.watch_truth();
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (_worker, _stop) = rig.spawn(0);

        let n = loop {
            let tagged = tags(&rig.world).into_iter().position(|t| t.is_some());
            if let Some(n) = tagged {
                break n;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };

        // Change the tag before the worker verifies it a second time.
        tokio::time::sleep(Duration::from_millis(300)).await;
        set_tag(&rig.world, n, replacement);

        let stream = rig.until_end(LIMIT).await;
        assert_eq!(verdict(&stream), expected, "{stream}");
        let stops: u32 = truth.check().iter().sum();
        assert_eq!(stops, if replacement.is_some() { 0 } else { 4 }, "{stream}");
        assert_eq!(tag_of(&rig.world, n).as_deref(), replacement, "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_repeatedly_removed_tag_is_reported_after_the_second_attempt() {
    let rig = Rig::new(quick_world(31));
    let world = rig.world.clone();
    tokio::spawn(async move {
        loop {
            (0..4).for_each(|n| set_tag(&world, n, None));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });

    let stream = rig.run_to_end(request("m6i.xlarge"), LIMIT).await;
    let shown = stream.lines();
    let reported =
        stream.of_type("StepDelayed").into_iter().find(|r| data_of(r)["reason"] == "tagRemoved").expect(&shown);

    assert!(data_of(reported)["detail"].as_str().unwrap().starts_with("something removes the tag"), "{shown}");
    let earlier_attempts = stream.of_type("TagRequested").into_iter().filter(|r| r.revision < reported.revision);
    assert_eq!(earlier_attempts.count(), 2, "{shown}");

    let Some(End::Failed(end)) = &stream.state().end else { panic!("{shown}") };
    assert_eq!(end.code, "fenceNotWritten", "{shown}");
    assert!(end.remedy.contains("something removes the tag"), "{}", end.remedy);
    assert!(!end.remedy.contains("CreateTags"), "{}", end.remedy);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancellation_after_tagging_leaves_no_tag() {
    // The outcomes of the tag calls, and the seconds between the intent to tag and the cancellation.
    let rows: [(&[CallOutcome], u64); 4] =
        [(&[], 0), (&[], 1), (&[CallOutcome::ResponseLost], 1), (&[CallOutcome::DoneLate], 1)];

    for (outcomes, seconds) in rows {
        let rig = with_faults(&Rig::new(quick_world(26)), outcomes, &[]);
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (_worker, _stop) = rig.spawn(0);

        rig.until("TagRequested", 1).await;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        rig.append(CancelRequested::default().into(), 2).await;

        let stream = rig.until_end(LIMIT).await;
        let shown = format!("{outcomes:?}\n{stream}");
        assert_eq!(verdict(&stream), "cancelled", "{shown}");
        assert_eq!(tags(&rig.world), [None, None, None, None], "{shown}");
        assert_eq!(stream.count("Untagged"), 1, "{shown}");
    }
}

/// A node update can take only a few seconds, for example with a short command.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_tag_is_removed_immediately_unless_it_was_requested_twice() {
    for (outcomes, waits) in [(&[][..], false), (&[CallOutcome::RequestLost], true)] {
        let rig = with_faults(&Rig::new(quick_world(26)), outcomes, &[]);
        let stream = rig.run_to_end(request("m6i.xlarge"), LIMIT).await;

        let waited = stream.of_type("Untagged")[0].at.duration_since(stream.of_type("CaughtUp")[0].at);
        assert_eq!(waited.as_secs() >= 1, waits, "{outcomes:?}\n{stream}");
    }
}

/// Runs an update without fencing up to an event, as a release without tags would, then continues it with fencing.
async fn enable_fencing_after(fact: &str, times: usize) -> (Rig, Snapshot) {
    let rig = Rig::new(quick_world(27));
    let truth = rig.watch_truth();
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (old, _stop) = rig.spawn_worker(unfenced(&rig, 0));

    rig.until(fact, times).await;
    old.abort();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (_worker, _stop) = rig.spawn(1);

    let stream = rig.until_end(LIMIT).await;
    assert_eq!(truth.check(), [1, 1, 1, 1], "{stream}");
    (rig, stream)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_that_started_without_fencing_continues_with_it() {
    let facts = ["InstanceStopRequested", "InstanceStopped", "InstanceStartRequested", "CaughtUp", "NodeUpdated"];
    for fact in facts {
        let (rig, stream) = enable_fencing_after(fact, 1).await;
        assert_eq!(verdict(&stream), "completed", "{fact}\n{stream}");
        assert_eq!(tags(&rig.world), [None, None, None, None], "{fact}\n{stream}");

        // Each node that the new worker stops is tagged and untagged.
        let takeover = stream.of_type("WorkerAssigned").last().unwrap().revision;
        let stops = stream.of_type("InstanceStopRequested").into_iter().filter(|r| r.revision > takeover).count();
        assert!(stops >= 2, "{fact}\n{stream}");
        assert_eq!(stream.count("Tagged"), stops, "{fact}\n{stream}");
        assert_eq!(stream.count("Untagged"), stops, "{fact}\n{stream}");
    }
}

/// Appends a request and a waiver of the `fence` check, before any worker starts.
async fn request_with_waiver(rig: &Rig, request: UpdateRequested, node: &str) {
    rig.append(request.into(), 1).await;
    let waiver = json!({ "answers": 0, "check": "fence", "node": node, "by": "ann", "why": "that worker is gone" });
    rig.append(Event::CheckWaived(serde_json::from_value(waiver).unwrap()), 2).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn another_updates_tag_fails_preflight_unless_an_operator_waives_it() {
    let rig = Rig::new(quick_world(28));
    set_tag(&rig.world, 1, Some(OTHER_TAG));
    let stream = rig.run_to_end(request("m6i.xlarge"), LIMIT).await;
    assert_eq!(verdict(&stream), "rejected fence", "{stream}");

    let end = stream.expect_rejected();
    assert!(end.reasons[0].found.contains(OTHER_TAG), "{:?}", end.reasons);
    assert!(end.reasons[0].remedy.contains("waive"), "{:?}", end.reasons);
    assert_eq!(tag_of(&rig.world, 1).as_deref(), Some(OTHER_TAG));

    // A waived tag does not block earlier nodes, and is overwritten when its node is updated.
    let rig = Rig { update: UpdateId(uuid::Uuid::from_u128(0xabc1)), ..rig.share() };
    request_with_waiver(&rig, request("m6i.xlarge"), "esdb-2").await;
    let (_worker, stop) = rig.spawn(1);

    let stream = rig.until_end(LIMIT).await;
    stop.send(Stop::AtSafePoint).unwrap();
    let shown = stream.lines();
    assert_eq!(verdict(&stream), "completed", "{shown}");

    let stale_tags: BTreeMap<_, _> = stream
        .state()
        .plan
        .iter()
        .flat_map(|p| &p.members)
        .map(|m| (m.node.as_str(), m.stale_fence.as_deref()))
        .collect();
    assert_eq!(stale_tags["esdb-2"], Some(OTHER_TAG));
    assert_eq!(stale_tags["esdb-1"], None);
    assert_eq!(tags(&rig.world), [None, None, None, None], "{shown}");

    // The waiver covers only the value that the tag had when the update was planned.
    let rig = Rig::new(quick_world(29));
    set_tag(&rig.world, 1, Some(OTHER_TAG));
    request_with_waiver(&rig, request("m6i.xlarge"), "esdb-2").await;
    let (_worker, _stop) = rig.spawn(0);

    rig.until("NodeSelected", 1).await;
    let newer = OTHER_TAG.replace("@8", "@9");
    set_tag(&rig.world, 1, Some(&newer));

    let stream = rig.until_end(LIMIT).await;
    assert_eq!(verdict(&stream), "failed fencedByAnother", "{stream}");
    assert_eq!(tag_of(&rig.world, 1), Some(newer));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn without_permission_to_tag_an_update_is_rejected_before_any_change() {
    for action in ["CreateTags", "DeleteTags"] {
        let rig = Rig::new(quick_world(30));
        rig.world.with(|w| w.facts_mut().denied.insert(action.into()));

        let stream = rig.run_to_end(request("m6i.xlarge"), LIMIT).await;
        assert_eq!(verdict(&stream), "rejected tagDenied", "{stream}");
        let end = stream.expect_rejected();
        for word in ["ec2:CreateTags", "ec2:DeleteTags", "fence = false"] {
            assert!(end.reasons[0].to_string().contains(word), "{:?}", end.reasons);
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_that_crashes_while_its_tag_is_removed_delays_the_next_stop() {
    let rig = with_faults(&Rig::new(quick_world(31)), &[], &[CallOutcome::RequestLost]);
    let leader = rig.world.with(|w| w.leader()).unwrap();
    let follower = (leader + 1) % 3;
    let nodes = Some([follower, leader].map(|n| format!("esdb-{}", n + 1).as_str().into()).to_vec());
    rig.append(UpdateRequested { nodes, ..request("m6i.xlarge") }.into(), 1).await;
    let _worker = rig.spawn(0);

    rig.until("CaughtUp", 1).await;
    rig.world.with(|w| w.kill(follower));

    let stream = rig.until_end(LIMIT).await;
    let waited = stream.of_type("StepDelayed").into_iter().any(|r| data_of(r)["reason"] == "voterRestarted");
    assert_eq!(verdict(&stream), "completed", "{stream}");
    assert!(waited, "{stream}");
}

//! The preflight checks. This file has the healthy scenario, and the ways in which the submodules alter it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use esdb_rollout_core::domain::cluster::{NodeState, View};
use esdb_rollout_core::domain::disk::Disk;
use esdb_rollout_core::domain::ec2::classify;
use esdb_rollout_core::domain::ids::{Address, InstanceId, InstanceType, NodeName, ProcessId, Revision, UpdateId};
use esdb_rollout_core::domain::inspection::{IamAction, Inspection, ScheduledEvent, Unanswered, Volume};
use esdb_rollout_core::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceDetails, TypeDetails, TypeInfo};
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::event::{
    CancelRequested, CheckOutcome, CheckWaived, Event, OnSilentNode, PlannedCheck, Role, Severity, UpdateRequested,
};
use esdb_rollout_core::lifecycle::limits::RESTART_REST;
use esdb_rollout_core::lifecycle::state::End;
use esdb_rollout_core::plan::{Assessment, CATALOGUE, Waiver, foretold};
use esdb_rollout_core::ports::wrapper::{AdminWrapper, Call, FleetWrapper, Kind, Response};
use esdb_rollout_core::ports::{ClusterAdmin, Fleet, FleetError, NodeError};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::World;
use esdb_rollout_worker::{ClusterHandle, NodeMapping, Stop};
use uuid::Uuid;

use esdb_rollout_rig::{Rig, Snapshot, quick_world, request, world};

mod catalogue;
mod digest;
mod inspection;
mod members;
mod order;
mod timing;
mod verdicts;
mod waivers;

use CheckOutcome::{Failed, Unknown};
use Severity::{Refuse, Warn};

/// A cluster that passes every check. r6i.large has the memory of m6i.xlarge and half its vCPUs.
fn healthy() -> WorldConfig {
    let x86 = [
        "m6i.xlarge",
        "r6i.large",
        "c6i.large",
        "m6i.2xlarge",
        "m6i.4xlarge",
        "t3.2xlarge",
        "m6id.xlarge",
        "m6a.xlarge",
        "m4.xlarge",
        "x2iedn.xlarge",
    ];

    let mut offered_types: Vec<(String, String)> = x86.map(|t| (t.to_owned(), "x86_64".to_owned())).to_vec();
    offered_types.push(("r7g.large".into(), "arm64".into()));
    WorldConfig { instance_type: "m6i.xlarge".into(), offered_types, ..quick_world(1) }
}

/// The input of one plan. A test starts from the healthy scenario, and replaces some fields.
struct Scenario {
    config: WorldConfig,
    request: UpdateRequested,
    waivers: Vec<Waiver>,
    /// Changes the world before the plan.
    world: fn(&mut World),
    /// Changes the worker's configuration of the cluster.
    handle: fn(&mut ClusterHandle),
    /// Alters each gossip response.
    view: fn(View) -> View,
    /// The error with which the nodes respond when asked for their running scavenge.
    scavenge: Option<NodeError>,
    /// The `ClusterSize` that the nodes report, if it is not the number of voters.
    cluster_size: Option<u32>,
}

impl Scenario {
    fn healthy() -> Self {
        Scenario {
            config: healthy(),
            request: request("r6i.large"),
            waivers: vec![],
            world: |_| {},
            handle: |_| {},
            view: |v| v,
            scavenge: None,
            cluster_size: None,
        }
    }

    async fn assess(self) -> Assessment {
        let rig = Rig::new(self.config);
        rig.world.with(self.world);

        let mut handle = rig.worker(0).clusters.values().next().unwrap().clone();
        handle.admin = Arc::new(AlteredNodes {
            inner: handle.admin.clone(),
            view: self.view,
            scavenge: self.scavenge,
            cluster_size: self.cluster_size,
        });
        (self.handle)(&mut handle);

        rig.preview(&handle, &self.request, &self.waivers).await.assessment
    }
}

/// Nodes whose responses are altered.
struct AlteredNodes {
    inner: Arc<dyn ClusterAdmin>,
    view: fn(View) -> View,
    scavenge: Option<NodeError>,
    cluster_size: Option<u32>,
}

impl AdminWrapper for AlteredNodes {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.inner
    }

    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        assert!(call.kind != Kind::NodeChange, "preflight called {} on {}", call.name, call.target);
        response.await
    }

    async fn gossip(&self, n: &Address) -> Result<View, NodeError> {
        Ok(AdminWrapper::gossip_with_placeholders(self, n).await?.view)
    }

    async fn gossip_with_placeholders(&self, n: &Address) -> Result<Gossip, NodeError> {
        self.inner.gossip(n).await.map(self.view).map(Gossip::from)
    }

    async fn cluster_size(&self, n: &Address) -> Result<Option<u32>, NodeError> {
        self.inner.cluster_size(n).await.map(|size| self.cluster_size.or(size))
    }

    async fn scavenge(&self, n: &Address) -> Result<Option<String>, NodeError> {
        match &self.scavenge {
            Some(error) => Err(error.clone()),
            None => self.inner.scavenge(n).await,
        }
    }

    async fn disk(&self, n: &Address) -> Result<Option<Disk>, NodeError> {
        // The disk arrives after everything else that a plan needs.
        tokio::time::sleep(std::time::Duration::from_millis(1900)).await;
        self.inner.disk(n).await
    }

    async fn resolve(&self, h: &str) -> Result<Vec<std::net::IpAddr>, NodeError> {
        self.inner.resolve(if h == ALIAS { "10.0.1.4" } else { h }).await
    }
}

/// A DNS alias of the replica's address that no node advertises.
const ALIAS: &str = "replica.example";

/// Returns the checks that did not pass, except informational ones.
fn findings(assessment: &Assessment) -> Vec<&PlannedCheck> {
    let is_finding = |check: &&PlannedCheck| {
        // The other notes do not depend on a fault.
        let is_relevant = check.severity != Some(Severity::Info) || check.code == "vcpuQuota";
        check.outcome != Some(CheckOutcome::Passed) && is_relevant
    };
    assessment.checks.iter().filter(is_finding).collect()
}

/// The replica's instance.
fn instance(w: &mut World) -> &mut esdb_rollout_sim::world::InstanceFacts {
    &mut w.facts_mut().instances[3]
}

/// The details of the replica's instance.
fn of_instance(w: &mut World) -> &mut InstanceDetails {
    &mut instance(w).details
}

/// Tags the replica's instance.
fn tag(w: &mut World, key: &str, value: &str) {
    of_instance(w).tags.insert(key.into(), value.into());
}

/// Changes what EC2 reports about an instance type.
fn of_type(w: &mut World, name: &str, mutate: fn(&mut TypeDetails)) {
    let mut details = w.facts().type_details(name, "x86_64");
    mutate(&mut details);
    w.facts_mut().types.insert(name.into(), details);
}

/// Changes what EC2 reports about the healthy scenario's target type.
fn of_target(w: &mut World, mutate: fn(&mut TypeDetails)) {
    of_type(w, "r6i.large", mutate);
}

fn restart() -> UpdateRequested {
    serde_json::from_value(serde_json::json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart" })).unwrap()
}

/// A retirement that AWS has scheduled for the time `at`.
fn event(at: &str, description: &str) -> ScheduledEvent {
    ScheduledEvent {
        code: "instance-retirement".into(),
        description: description.into(),
        not_before: Some(at.parse().unwrap()),
    }
}

/// Changes the replica's entry in its own gossip, and leaves the other nodes' gossip as it is.
fn the_replica(view: &mut View, mutate: impl Fn(&mut esdb_rollout_core::domain::cluster::MemberEntry)) {
    if view.server.host == "10.0.1.4" {
        view.members.iter_mut().filter(|m| m.address.host == "10.0.1.4").for_each(mutate);
    }
}

/// Adds a member that joins after discovery, so the first gossip responses do not list it.
fn a_newcomer(mut view: View) -> View {
    let responses = NEWCOMER.with(|n| n.replace(n.get() + 1));
    // Discovery uses the first response of each of the four nodes.
    if responses >= 4 {
        let mut newcomer = view.members[0].clone();
        newcomer.address = Address::new("10.0.1.9", 2113);
        newcomer.process = ProcessId(Uuid::from_u128(9));
        newcomer.state = NodeState::CatchingUp;
        view.members.push(newcomer);
    }
    view
}

/// Configures an instance as the node `spare`.
fn name(h: &mut ClusterHandle, address: Option<Address>, instance: &str) {
    let node = NodeMapping { instance: instance.into(), address, address_translated: false };
    h.nodes.insert("spare".into(), node);
}

thread_local! {
    /// The number of gossip responses that `a_newcomer` has seen. A `fn` pointer cannot hold that state.
    static NEWCOMER: std::cell::Cell<u32> = const { std::cell::Cell::new(0) };
}

type Mutation = fn(&mut Scenario);

/// The checks of node discovery (the survey). They are omitted if no member was found.
const DISCOVERY_CHECKS: [&str; 10] = [
    "gossipOff",
    "nodeNotTrusted",
    "nodeUserDenied",
    "votersUnknown",
    "noInstance",
    "severalInstances",
    "oneInstanceTwoNodes",
    "instanceAddressDiffers",
    "sharedMachine",
    "ec2Denied",
];

/// Asserts that findings are unique and in catalogue order, and that every check that did not pass states its
/// requirement and a remedy.
fn assert_well_formed(assessment: &Assessment, what: &str) {
    assert_unique_and_in_order(&assessment.checks, what);

    for check in assessment.checks.iter().filter(|check| check.outcome != Some(CheckOutcome::Passed)) {
        assert_explained(check, what);
    }
    for check in &assessment.checks {
        assert!(!check.found.is_empty(), "{what}: {check:?}");
        assert!(check.severity.is_some(), "{what}: {check:?}");
    }
    for reason in &assessment.reasons {
        assert!(!reason.wanted.is_empty(), "{what}: {reason:?}");
        assert!(!reason.remedy.is_empty(), "{what}: {reason:?}");
    }
}

fn assert_unique_and_in_order(checks: &[PlannedCheck], what: &str) {
    let reported: Vec<(&str, Option<&str>, &str)> =
        checks.iter().map(|c| (c.code.as_str(), c.node.as_ref().map(|n| n.as_str()), c.found.as_str())).collect();
    let distinct = BTreeSet::from_iter(&reported);
    assert_eq!(distinct.len(), reported.len(), "{what}: duplicate findings: {reported:?}");

    let codes = checks.iter().map(|check| check.code.as_str()).filter(|code| *code != "planDigestDiffers");
    let positions = codes.map(|code| CATALOGUE.iter().position(|known| known.code == code));
    assert!(positions.is_sorted(), "{what}: not in the catalogue's order: {reported:?}");
}

/// Asserts that a check states its requirement and a remedy, and names its node once.
fn assert_explained(check: &PlannedCheck, what: &str) {
    let has_text = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
    assert!(has_text(&check.wanted), "{what}: {check:?}");
    assert!(has_text(&check.remedy), "{what}: {check:?}");

    // A node that is named after its host also appears as an address.
    if let Some(node) = &check.node
        && node.as_str().starts_with("esdb-")
    {
        let is_labelled = esdb_rollout_views::plan::node_label(check).is_some();
        assert_ne!(check.found.contains(node.as_str()), is_labelled, "{what}: the node is named once: {check:?}");
    }
}

/// An EC2 whose inspection results are scripted per call.
struct ScriptedEc2 {
    inner: Arc<dyn Fleet>,
    /// The number of inspections so far.
    asked: Arc<AtomicU32>,
    /// Whether the worker runs on an EC2 instance that it cannot identify.
    from_some_instance: bool,
    /// The latency of each inspection.
    latency: Duration,
    type_lookups: AtomicU32,
    /// Overrides the nth lookup of the instances' current type.
    of_present: fn(u32) -> Option<Result<Option<TypeInfo>, FleetError>>,
    /// Alters the nth inspection.
    script: fn(u32, &mut Inspection),
}

impl ScriptedEc2 {
    fn new(inner: Arc<dyn Fleet>, asked: Arc<AtomicU32>) -> Self {
        ScriptedEc2 {
            inner,
            asked,
            from_some_instance: false,
            latency: Duration::ZERO,
            type_lookups: AtomicU32::new(0),
            of_present: |_| None,
            script: |_, _| {},
        }
    }
}

impl FleetWrapper for ScriptedEc2 {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    fn runs_on_some_instance(&self) -> bool {
        self.from_some_instance
    }

    async fn type_info(&self, t: &InstanceType) -> Result<Option<TypeInfo>, FleetError> {
        if t.as_str() == "m6i.xlarge" {
            let lookup = self.type_lookups.fetch_add(1, SeqCst);
            if let Some(response) = (self.of_present)(lookup) {
                return response;
            }
        }
        self.inner.type_info(t).await
    }

    async fn inspect(&self, instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection {
        tokio::time::sleep(self.latency).await;
        let mut response = self.inner.inspect(instances).await;
        (self.script)(self.asked.fetch_add(1, SeqCst), &mut response);
        response
    }
}

/// Returns the error of an EC2 call that failed with this code.
pub fn failed(call: &str, code: &str) -> FleetError {
    let code = code.to_owned();
    FleetError { call: call.to_owned(), class: classify(&code), code, message: String::new(), request_id: None }
}

/// Returns the inspection result of such a call.
fn error(call: &str, code: &str) -> Unanswered {
    failed(call, code).into()
}

/// A waiver of a check that responds to the event at revision `answers`.
fn waived(check: &str, answers: u64, why: Option<&str>) -> Event {
    let why = why.map(Into::into);
    CheckWaived {
        answers: Revision(answers),
        check: Some(check.into()),
        node: None,
        until: None,
        by: Some("ada".into()),
        why,
    }
    .into()
}

/// Adds JSON fields to a request.
fn with(request: UpdateRequested, fields: serde_json::Value) -> UpdateRequested {
    let mut data = serde_json::to_value(request).unwrap();
    data.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::from_value(data).unwrap()
}

//! The preflight checks. Each table row injects one fault into a healthy scenario and names the check that finds it.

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
use esdb_rollout_core::ports::wrapper::{AdminWrapper, Call, FleetWrapper, Kind, Response};
use esdb_rollout_core::ports::{ClusterAdmin, Fleet, FleetError, NodeError};
use esdb_rollout_core::update::event::{
    CancelRequested, CheckOutcome, CheckWaived, Event, OnSilentNode, PlannedCheck, Role, Severity, UpdateRequested,
};
use esdb_rollout_core::update::limits::RESTART_REST;
use esdb_rollout_core::update::plan::{Assessment, CATALOGUE, Waiver, foretold};
use esdb_rollout_core::update::state::{Body, End, Recorded, fold};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::World;
use esdb_rollout_worker::{ClusterHandle, NodeMapping, Stop, preview};
use uuid::Uuid;

use esdb_rollout_rig::{Rig, lines, outline, quick_world, request, world};

mod digest;
mod verdicts;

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

struct Scenario {
    config: WorldConfig,
    request: UpdateRequested,
    waivers: Vec<Waiver>,
    world: fn(&mut World),
    handle: fn(&mut ClusterHandle),
    view: fn(View) -> View,
    scavenge: Option<NodeError>,
    /// The `ClusterSize` that the nodes report, if it is not the number of voters.
    cluster_size: Option<u32>,
}

impl Scenario {
    fn healthy() -> Self {
        let request = request("r6i.large");
        Scenario {
            config: healthy(),
            request,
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
        let (view, scavenge, cluster_size) = (self.view, self.scavenge, self.cluster_size);
        handle.admin = Arc::new(AlteredNodes { inner: handle.admin.clone(), view, scavenge, cluster_size });
        (self.handle)(&mut handle);
        preview(&handle, &*rig.log, &rig.clock, &self.request, &self.waivers).await.assessment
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
fn findings(found: &Assessment) -> Vec<&PlannedCheck> {
    // The other notes do not depend on a fault.
    let counts = |c: &PlannedCheck| c.severity != Some(Severity::Info) || c.code == "vcpuQuota";
    let objects = |c: &&PlannedCheck| c.outcome != Some(CheckOutcome::Passed) && counts(c);
    found.checks.iter().filter(objects).collect()
}

/// The replica's instance.
fn instance(w: &mut World) -> &mut esdb_rollout_sim::world::InstanceFacts {
    &mut w.facts_mut().instances[3]
}

fn of_instance(w: &mut World) -> &mut InstanceDetails {
    &mut instance(w).details
}

fn tag(w: &mut World, key: &str, value: &str) {
    of_instance(w).tags.insert(key.into(), value.into());
}

fn of_type(w: &mut World, name: &str, mutate: fn(&mut TypeDetails)) {
    let mut details = w.facts().type_details(name, "x86_64");
    mutate(&mut details);
    w.facts_mut().types.insert(name.into(), details);
}

fn of_target(w: &mut World, mutate: fn(&mut TypeDetails)) {
    of_type(w, "r6i.large", mutate);
}

fn deny(w: &mut World, action: &str) {
    w.facts_mut().denied.insert(action.into());
}

fn withdraw_current_type(w: &mut World) {
    w.facts_mut().not_offered.insert(("m6i.xlarge".into(), "eu-west-1b".into()));
}

fn restart() -> UpdateRequested {
    serde_json::from_value(serde_json::json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart" })).unwrap()
}

fn deny_the_replica(w: &mut World) {
    let id = w.instance_of(3).clone();
    w.facts_mut().denied_instances.insert(id);
}

fn event(at: &str, description: &str) -> ScheduledEvent {
    ScheduledEvent {
        code: "instance-retirement".into(),
        description: description.into(),
        not_before: Some(at.parse().unwrap()),
    }
}

/// Adds `extra` to the request, and schedules the retirement of an instance in a week.
fn in_a_week(s: &mut Scenario, extra: serde_json::Value) {
    let mut asked = serde_json::to_value(&s.request).unwrap();
    asked.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    s.request = serde_json::from_value(asked).unwrap();
    s.world = |w| instance(w).events = vec![event("2026-01-08T12:00:00Z", "")];
}

fn the_replica(view: &mut View, mutate: impl Fn(&mut esdb_rollout_core::domain::cluster::MemberEntry)) {
    if view.server.host == "10.0.1.4" {
        view.members.iter_mut().filter(|m| m.address.host == "10.0.1.4").for_each(mutate);
    }
}

fn without_data_of(ahead: i64, mut view: View) -> View {
    the_replica(&mut view, |m| (m.writer, m.last_commit) = (m.writer - ahead, m.last_commit - ahead));
    view
}

/// Makes every voter claim to be the leader.
fn two_leaders(mut view: View) -> View {
    let server = view.server.clone();
    let own = view.members.iter_mut().find(|m| m.address == server && !m.is_read_only_replica);
    own.into_iter().for_each(|m| m.state = NodeState::Leader);
    view
}

fn voters_behind(mut view: View) -> View {
    let own = view.server.clone();
    let mut followers = view.members.iter_mut().filter(|m| m.address == own && m.state == NodeState::Follower);
    followers.by_ref().for_each(|m| (m.writer, m.last_commit) = (1000, 1000));
    view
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
    static NEWCOMER: std::cell::Cell<u32> = const { std::cell::Cell::new(0) };
}

type Mutation = fn(&mut Scenario);

type Row = (&'static str, CheckOutcome, Severity, Mutation);

/// Each row has a check, and a fault that only this check reports.
const TABLE: &[Row] = &[
    ("unknownNode", Failed, Refuse, |s| s.request.nodes = Some(vec!["esdb-1".into(), "esdb-9".into()])),
    ("priorityLeftLowered", Failed, Refuse, |s| {
        let resumes = serde_json::json!([{ "node": "esdb-2", "done": true, "originalPriority": 3 }]);
        s.request.resumes = serde_json::from_value(resumes).unwrap();
    }),
    ("planDigestDiffers", Failed, Refuse, |s| s.request.plan_digest = Some("another".into())),
    ("votersDiffer", Failed, Refuse, |s| {
        s.cluster_size = Some(5);
        s.handle = |h| h.voters = Some(Voters(5));
    }),
    ("tooFewVoters", Failed, Refuse, |s| (s.config.voters, s.config.replicas) = (1, 3)),
    ("evenVoters", Failed, Warn, |s| (s.config.voters, s.config.replicas) = (4, 0)),
    ("unknownMember", Failed, Refuse, |s| s.view = a_newcomer),
    ("missingMember", Failed, Warn, |s| s.handle = |h| h.seeds.push(Address::new("10.0.1.9", 2113))),
    ("missingMember", Failed, Warn, |s| s.handle = |h| name(h, None, "i-0000000000000000f")),
    ("missingMember", Failed, Warn, |s| {
        s.handle = |h| name(h, Some(Address::new("10.0.1.9", 2113)), "i-0000000000000000f")
    }),
    ("memberDown", Failed, Warn, |s| s.world = |w| w.freeze(3)),
    ("notCaughtUp", Failed, Warn, |s| s.view = |v| without_data_of(5_000_000, v)),
    ("leaderNotAgreed", Failed, Refuse, |s| s.view = two_leaders),
    ("mixedVersions", Failed, Warn, |s| {
        s.view = |mut v| {
            the_replica(&mut v, |m| m.version = Some("24.10.0".into()));
            v
        }
    }),
    ("mixedVersions", Unknown, Warn, |s| {
        s.view = |mut v| {
            v.members.iter_mut().for_each(|m| m.version = None);
            v
        }
    }),
    ("inMemoryDatabase", Failed, Refuse, |s| s.world = |w| w.keep_in_memory(3)),
    ("scavengeRunning", Failed, Warn, |s| s.world = |w| _ = w.facts_mut().scavenges.insert(3, "9cd55be2".into())),
    ("diskNearlyFull", Failed, Warn, |s| s.world = |w| w.resize_volume(3, 500 << 30, 460 << 30)),
    ("ownMachine", Failed, Refuse, |s| s.config.addresses[3] = own_address()),
    ("ownMachine", Unknown, Warn, |s| {
        s.request.nodes = Some(vec!["esdb-4".into()]);
        s.handle = |h| {
            let (inner, asked) = (h.fleet.clone(), Arc::default());
            h.fleet = Arc::new(ScriptedEc2 { from_some_instance: true, ..ScriptedEc2::new(inner, asked) });
        };
    }),
    ("publicAddress", Failed, Refuse, |s| s.world = |w| of_instance(w).public_ip = Some([10, 0, 1, 4].into())),
    ("publicAddress", Failed, Refuse, |s| {
        s.world = |w| {
            of_instance(w).public_ip = Some([54, 1, 2, 3].into());
            of_instance(w).public_dns = Some("10.0.1.4".into());
        }
    }),
    // Gossip does not use the address, but clients that do will lose the node.
    ("publicAddress", Failed, Warn, |s| s.world = |w| of_instance(w).public_ip = Some([54, 1, 2, 3].into())),
    // The node advertises its instance's name, which does not resolve here.
    ("publicAddress", Unknown, Warn, |s| {
        s.config.names[3] = "replica.internal".into();
        s.config.addresses[3].host = "replica.internal".into();
        s.world = |w| of_instance(w).public_ip = Some([54, 1, 2, 3].into());
    }),
    ("instanceState", Failed, Warn, |s| {
        s.world = |w| {
            let id = w.instance_of(3).clone();
            w.stop_instances(&[id]).unwrap();
        }
    }),
    ("instanceStoreRoot", Failed, Refuse, |s| s.world = |w| instance(w).root_device = "instance-store".into()),
    ("stopProtection", Failed, Refuse, |s| s.world = |w| instance(w).stop_protected = true),
    ("terminateOnShutdown", Failed, Refuse, |s| s.world = |w| instance(w).shutdown_behavior = "terminate".into()),
    ("spotInstance", Failed, Refuse, |s| s.world = |w| instance(w).lifecycle = Some("spot".into())),
    ("hibernation", Failed, Refuse, |s| s.world = |w| instance(w).hibernation = true),
    ("autoScalingGroup", Failed, Refuse, |s| s.world = |w| instance(w).auto_scaling_group = Some("asg".into())),
    ("clusterManager", Failed, Refuse, |s| s.world = |w| tag(w, "kubernetes.io/cluster/prod", "owned")),
    ("clusterManager", Failed, Refuse, |s| s.world = |w| tag(w, "karpenter.sh/nodepool", "default")),
    ("scheduledEvent", Failed, Refuse, |s| s.world = |w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")]),
    ("scheduledEvent", Failed, Warn, |s| s.world = |w| instance(w).events = vec![event("2026-01-09T00:00:00Z", "")]),
    // The event is only a warning if the update is limited to this node, because the stop moves it to another host in
    // time.
    ("scheduledEvent", Failed, Warn, |s| {
        s.request.nodes = Some(vec!["esdb-4".into()]);
        s.world = |w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")];
    }),
    ("scheduledEvent", Failed, Refuse, |s| {
        s.request.nodes = Some(vec!["esdb-4".into()]);
        s.world = |w| instance(w).events = vec![event("2026-01-01T00:50:00Z", "")];
    }),
    // A scheduled event that takes down a second voter during a node update would cost the quorum. It does not matter
    // whether that voter is excluded from the request or already updated.
    ("scheduledEvent", Failed, Refuse, |s| {
        s.request.nodes = Some(vec!["esdb-1".into()]);
        s.world = |w| w.facts_mut().instances[1].events = vec![event("2026-01-01T20:00:00Z", "")];
    }),
    ("scheduledEvent", Failed, Refuse, |s| {
        let done = serde_json::json!({
            "cluster": "prod", "strategy": "Ec2InstanceRestart", "resumes": [{ "node": "esdb-2", "done": true }]
        });
        s.request = serde_json::from_value(done).unwrap();
        s.world = |w| w.facts_mut().instances[1].events = vec![event("2026-01-01T20:00:00Z", "")];
    }),
    // An update that can last for days conflicts with an event that is days away.
    ("scheduledEvent", Failed, Refuse, |s| in_a_week(s, serde_json::json!({ "gates": ["afterFirst"] }))),
    ("scheduledEvent", Failed, Refuse, |s| {
        in_a_week(s, serde_json::json!({ "window": { "cron": "0 2 * * SAT", "minutes": 60, "timeZone": "UTC" } }))
    }),
    ("scheduledEvent", Failed, Refuse, |s| in_a_week(s, serde_json::json!({ "dwellSeconds": 200_000 }))),
    ("scheduledEvent", Failed, Refuse, |s| in_a_week(s, serde_json::json!({ "notBefore": "2026-01-08T00:00:00Z" }))),
    ("scheduledEvent", Failed, Warn, |s| in_a_week(s, serde_json::json!({ "dwellSeconds": 3600, "gates": [] }))),
    ("scheduledEvent", Unknown, Warn, |s| s.world = |w| deny(w, "DescribeInstanceStatus")),
    ("fence", Failed, Refuse, |s| s.world = |w| _ = of_instance(w).tags.insert(FENCE_TAG.into(), "another@7".into())),
    ("holdTag", Failed, Warn, |s| s.world = |w| tag(w, HOLD_TAG, "1")),
    ("placementGroup", Failed, Warn, |s| s.world = |w| of_instance(w).placement_group = Some("near".into())),
    ("dedicatedHost", Failed, Warn, |s| s.world = |w| of_instance(w).tenancy = Some("host".into())),
    ("capacityReservation", Failed, Refuse, |s| {
        s.world = |w| of_instance(w).capacity_reservation = Some("cr-1".into())
    }),
    ("creditsLost", Failed, Warn, |s| {
        (s.config.instance_type, s.request) = ("t2.xlarge".into(), restart());
        s.config.offered_types.push(("t2.xlarge".into(), "x86_64".into()));
    }),
    ("cpuOptions", Failed, Warn, |s| s.world = |w| of_instance(w).threads_per_core = Some(1)),
    ("encryptedVolumes", Unknown, Warn, |s| s.world = |w| instance(w).volumes[0].kms_key = Some("arn:key".into())),
    ("unknownInstanceType", Failed, Refuse, |s| s.request.fallback_types = Some(vec!["x9.huge".into()])),
    ("typeNotOffered", Failed, Refuse, |s| {
        s.world = |w| _ = w.facts_mut().not_offered.insert(("r6i.large".into(), "eu-west-1b".into()))
    }),
    // The current type is needed for a rollback, and is the only type that a restart uses.
    ("presentTypeNotOffered", Failed, Refuse, |s| s.world = withdraw_current_type),
    ("presentTypeNotOffered", Failed, Refuse, |s| (s.request, s.world) = (restart(), withdraw_current_type)),
    ("virtualizationDiffers", Failed, Refuse, |s| {
        s.world = |w| of_instance(w).virtualization = Some("paravirtual".into())
    }),
    ("architectureDiffers", Failed, Refuse, |s| {
        s.config.offered_types.iter_mut().filter(|(t, _)| t == "r6i.large").for_each(|(_, a)| *a = "arm64".into())
    }),
    ("bootModeDiffers", Failed, Refuse, |s| {
        s.world = |w| {
            of_instance(w).boot_mode = Some("legacy-bios".into());
            of_target(w, |t| t.boot_modes = vec!["uefi".into()]);
        }
    }),
    ("enaMissing", Failed, Refuse, |s| s.world = |w| of_instance(w).ena = Some(false)),
    ("enaMissing", Unknown, Warn, |s| {
        s.world = |w| {
            of_instance(w).ena = None;
            of_type(w, "m6i.xlarge", |t| t.ena = None);
        }
    }),
    ("ebsOptimizedUnsupported", Failed, Refuse, |s| {
        s.world = |w| {
            of_instance(w).ebs_optimized = Some(true);
            of_target(w, |t| t.ebs_optimized = Some("unsupported".into()));
        }
    }),
    ("ebsOptimizedUnsupported", Unknown, Warn, |s| {
        s.world = |w| {
            of_instance(w).ebs_optimized = None;
            of_target(w, |t| t.ebs_optimized = Some("unsupported".into()));
        }
    }),
    ("virtualizationDiffers", Unknown, Warn, |s| s.world = |w| of_target(w, |t| t.virtualization = vec![])),
    ("tooManyInterfaces", Failed, Refuse, |s| s.world = |w| of_instance(w).interfaces = 4),
    // The primary interface is not counted.
    ("tooManyVolumes", Failed, Refuse, |s| {
        s.world = |w| {
            of_instance(w).interfaces = 2;
            of_target(w, |t| t.max_volumes = Some(1));
        }
    }),
    ("hypervisorChanges", Failed, Warn, |s| {
        s.world = |w| of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()))
    }),
    ("hypervisorChanges", Failed, Warn, |s| s.world = |w| of_target(w, |t| t.hypervisor = Some("xen".into()))),
    ("hypervisorChanges", Failed, Warn, |s| {
        s.world = |w| {
            of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()));
            of_target(w, |t| (t.hypervisor, t.bare_metal) = (None, Some(true)));
        }
    }),
    ("hypervisorChanges", Failed, Warn, |s| {
        s.world = |w| {
            of_type(w, "m6i.xlarge", |t| (t.hypervisor, t.bare_metal) = (None, Some(true)));
            of_target(w, |t| t.hypervisor = Some("xen".into()));
        }
    }),
    ("hypervisorChanges", Failed, Warn, |s| s.world = |w| of_target(w, |t| t.instance_storage = Some(true))),
    ("hypervisorChanges", Unknown, Warn, |s| s.world = |w| of_target(w, |t| t.hypervisor = None)),
    ("ebsIopsShrink", Failed, Warn, |s| s.world = |w| instance(w).volumes[0].throughput = Some(500)),
    ("ebsIopsShrink", Failed, Warn, |s| s.world = |w| instance(w).volumes[0].iops = Some(16_000)),
    ("burstableType", Failed, Warn, |s| s.world = |w| of_target(w, |t| t.burstable = Some(true))),
    ("memoryShrinks", Failed, Warn, |s| s.world = |w| of_target(w, |t| t.memory_mib = Some(8192))),
    ("typeTooSmall", Failed, Warn, |s| s.world = |w| w.set_leader_load(2.5)),
    // An earlier update has left the leader on the small type.
    ("typeTooSmall", Failed, Warn, |s| {
        s.config.instance_type = "r6i.large".into();
        s.world = |w| {
            w.set_leader_load(2.5);
            let follower = w.instance_of((w.leader().unwrap() + 1) % 3).clone();
            w.stop_instances(std::slice::from_ref(&follower)).unwrap();
            w.advance_to(w.now() + std::time::Duration::from_secs(30));
            w.modify_instance_type(&follower, &"m6i.xlarge".into()).unwrap();
            w.start_instances(&[follower]).unwrap();
            w.advance_to(w.now() + RESTART_REST * 2);
        }
    }),
    ("stopDenied", Failed, Refuse, |s| s.world = |w| deny(w, "StopInstances")),
    ("startDenied", Failed, Refuse, |s| s.world = |w| deny(w, "StartInstances")),
    ("modifyDenied", Failed, Refuse, |s| s.world = |w| deny(w, "ModifyInstanceAttribute")),
    ("modifyDenied", Failed, Refuse, |s| s.world = |w| _ = w.facts_mut().denied_types.insert("r6i.large".into())),
    ("modifyDenied", Failed, Refuse, |s| {
        s.request.fallback_types = Some(vec!["m6a.xlarge".into()]);
        s.world = |w| _ = w.facts_mut().denied_types.insert("m6a.xlarge".into());
    }),
    ("rebootDenied", Failed, Refuse, |s| {
        s.request.on_silent_node = Some(OnSilentNode::Reboot);
        s.world = |w| deny(w, "RebootInstances");
    }),
    ("tagDenied", Failed, Refuse, |s| s.world = |w| deny(w, "CreateTags")),
    ("tagDenied", Failed, Refuse, |s| s.world = |w| deny(w, "DeleteTags")),
    ("vcpuQuota", Unknown, Severity::Info, |s| s.request.target_instance_type = Some("m6i.2xlarge".into())),
    ("vcpuQuota", Unknown, Severity::Info, |s| s.request.fallback_types = Some(vec!["m6i.2xlarge".into()])),
    ("vcpuQuota", Unknown, Severity::Info, |s| s.request.target_instance_type = Some("x2iedn.xlarge".into())),
    ("instanceScheduler", Failed, Warn, |s| s.world = |w| tag(w, "Schedule", "office-hours")),
    ("infrastructureAsCode", Failed, Warn, |s| {
        s.world = |w| _ = of_instance(w).tags.insert("aws:cloudformation:stack-name".into(), "db".into())
    }),
];

/// Faults that several checks must report, each for its own reason.
const TOGETHER: &[(&[&str], Mutation)] = &[
    // Two voters that lag leave no margin.
    (&["notCaughtUp", "quorumMargin"], |s| s.view = voters_behind),
    // The leader uses 5.7 GB.
    (&["memoryShrinks", "typeTooSmall"], |s| s.request.target_instance_type = Some("c6i.large".into())),
    // A move from Xen to Nitro renames the disks, and the new names can swap at every later start.
    (&["hypervisorChanges", "diskNamesMaySwap"], |s| {
        s.world = |w| {
            of_instance(w).volumes.push("vol-2".into());
            of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()));
        }
    }),
    // If an EC2 call is denied, every check that depends on it is unknown.
    (&["encryptedVolumes", "ebsIopsShrink"], |s| s.world = |w| deny(w, "DescribeVolumes")),
    (&["stopProtection", "terminateOnShutdown"], |s| s.world = |w| deny(w, "DescribeInstanceAttribute")),
    // A policy that allows some instances only.
    (&["stopDenied", "startDenied", "modifyDenied", "tagDenied"], |s| s.world = deny_the_replica),
    // Instance store volumes are lost, and the remaining disks are renumbered.
    (&["instanceStoreData", "hypervisorChanges"], |s| {
        s.world = |w| of_type(w, "m6i.xlarge", |t| t.instance_storage = Some(true))
    }),
    // Nothing else is known about a type that EC2 no longer offers.
    (&["presentTypeNotOffered", "instanceStoreData"], |s| {
        s.request = restart();
        s.handle = |h| {
            let (inner, asked) = (h.fleet.clone(), Arc::default());
            h.fleet = Arc::new(ScriptedEc2 { of_present: |_| Some(Ok(None)), ..ScriptedEc2::new(inner, asked) });
        };
    }),
];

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
fn assert_well_formed(found: &Assessment, what: &str) {
    let reported: Vec<(&str, Option<&str>, &str)> =
        found.checks.iter().map(|c| (c.code.as_str(), c.node.as_ref().map(|n| n.as_str()), c.found.as_str())).collect();
    assert_eq!(
        reported.iter().collect::<BTreeSet<_>>().len(),
        reported.len(),
        "{what}: duplicate findings: {reported:?}"
    );
    let place = |code: &str| CATALOGUE.iter().position(|known| known.code == code);
    let places = reported.iter().map(|t| t.0).filter(|code| *code != "planDigestDiffers").map(place);
    assert!(places.is_sorted(), "{what}: not in the catalogue's order: {reported:?}");
    let failed: Vec<_> = found.checks.iter().filter(|c| c.outcome != Some(CheckOutcome::Passed)).collect();
    for check in failed {
        let says = |text: &Option<String>| text.as_ref().is_some_and(|t| !t.is_empty());
        assert!(says(&check.wanted) && says(&check.remedy), "{what}: {check:?}");
        // A node that is named after its host also appears as an address.
        if let Some(node) = check.node.as_ref().filter(|node| node.as_str().starts_with("esdb-")) {
            let is_labelled = esdb_rollout_views::plan::node_label(check).is_some();
            assert_ne!(check.found.contains(node.as_str()), is_labelled, "{what}: the node is named once: {check:?}");
        }
    }
    assert!(found.checks.iter().all(|c| !c.found.is_empty() && c.severity.is_some()), "{what}: {:?}", found.checks);
    for reason in &found.reasons {
        assert!(!reason.wanted.is_empty() && !reason.remedy.is_empty(), "{what}: {reason:?}");
    }
}

/// Checks whose failure is tested in another file.
const ELSEWHERE: &[(&str, &str)] = &[
    ("autoScalingUnreadable", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingNotSuspended", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingVolume", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingRefresh", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingLeaving", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingHealth", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingSchedule", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingLifetime", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingLaunchType", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingSuspension", "crates/worker/tests/world/auto_scaling.rs"),
    ("awsAccountDiffers", "crates/worker/tests/world/operations/preconditions.rs"),
    ("clockDiffers", "crates/worker/tests/world/operations/preconditions.rs"),
    ("typeNotAllowed", "crates/worker/tests/world/node_discovery.rs"),
    ("clusterNotObservable", "crates/worker/tests/world/node_discovery.rs"),
    ("notBeforePassed", "tests/world/as_typed.rs"),
    ("commandNotChecked", "crates/worker/tests/world/operation_plans.rs"),
    ("scavengeApiDisabled", "crates/worker/tests/world/operation_plans.rs"),
    ("scavengeDiskSpace", "crates/worker/tests/world/operation_plans.rs"),
    ("autoScavenge", "crates/worker/tests/world/operation_plans.rs"),
    ("capacityNotHeld", "crates/worker/tests/world/operation_plans.rs"),
    ("reserveDenied", "crates/worker/tests/world/operation_plans.rs"),
    ("cancelReservationDenied", "crates/worker/tests/world/operation_plans.rs"),
    ("recoveryStopUnsafe", "crates/worker/tests/world/operation_plans.rs"),
    ("voterRestarted", "crates/worker/tests/world/voter_restart.rs"),
    ("licensedMachineChanges", "crates/worker/tests/world/servers.rs"),
    ("secondaryIndexes", "crates/worker/tests/world/servers.rs"),
    ("droppedVoter", "crates/worker/tests/world/operations/missing_nodes.rs"),
    ("replicaLeftOut", "crates/worker/tests/world/operations/missing_nodes.rs"),
    ("scavengeReplicaDown", "crates/worker/tests/world/operations/missing_nodes.rs"),
    ("staleGossipEntry", "crates/worker/tests/world/shapes.rs"),
    ("earlierDataUnknown", "crates/worker/tests/world/operations/data_loss.rs"),
    ("earlierDataLoss", "crates/worker/tests/world/operations/data_loss.rs"),
    ("expectedVersionDiffers", "crates/worker/tests/world/servers.rs"),
    ("scavengeArchiver", "crates/worker/tests/world/servers.rs"),
    ("scavengeIndexes", "crates/worker/tests/world/servers.rs"),
    ("canaryImpossible", "crates/worker/tests/world/operations/canary.rs"),
    ("kontrolPlane", "crates/worker/tests/world/servers.rs"),
    ("gossipOff", "tests/secure/main.rs"),
    ("nodeNotTrusted", "tests/secure/main.rs"),
    ("nodeUserDenied", "tests/secure/main.rs"),
    ("votersUnknown", "crates/worker/tests/world/node_discovery.rs"),
    ("noInstance", "crates/worker/tests/world/node_discovery.rs"),
    ("severalInstances", "crates/worker/tests/world/node_discovery.rs"),
    ("oneInstanceTwoNodes", "crates/worker/tests/world/node_discovery.rs"),
    ("sharedMachine", "crates/worker/tests/world/node_discovery.rs"),
    ("instanceAddressDiffers", "crates/worker/tests/world/node_discovery.rs"),
    ("ec2Denied", "crates/worker/tests/world/node_discovery.rs"),
];

/// Each check that `docs/reference/checks.md` lists: its heading, its code, and its severity if the page gives one.
fn documented_checks(page: &str) -> Vec<(String, &str, &str)> {
    let mut checks = Vec::new();
    for (heading, body) in page.split("\n## ").skip(1).filter_map(|section| section.split_once('\n')) {
        for (label, _) in body.lines().filter_map(|line| line.strip_prefix("- ")?.split_once(": ")) {
            let severity = label.rsplit('`').next().unwrap().trim();
            checks.extend(label.split('`').skip(1).step_by(2).map(|code| (heading.to_owned(), code, severity)));
        }
    }
    checks
}

#[test]
fn the_checks_page_matches_the_catalogue_and_checks_tested_elsewhere_exist() {
    let root = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let page = std::fs::read_to_string(root.join("docs/reference/checks.md")).unwrap();
    let mut documented = documented_checks(&page);
    for check in CATALOGUE {
        let severity = match check.severity {
            Refuse if check.waivable => "(waivable)",
            Refuse => "",
            Warn => "(warns)",
            Severity::Info => "(note)",
        };
        let entry = (check.theme.to_string(), check.code, severity);
        let found = documented.iter().position(|documented| *documented == entry);
        documented.remove(found.unwrap_or_else(|| panic!("docs/reference/checks.md lacks {entry:?}")));
    }
    assert!(documented.is_empty(), "docs/reference/checks.md has stale entries: {documented:?}");
    for (code, file) in ELSEWHERE {
        let source = std::fs::read_to_string(root.join(file)).unwrap();
        assert!(source.contains(&format!("\"{code}\"")), "{file} tests {code}");
    }
    let codes: BTreeSet<&str> = CATALOGUE.iter().map(|c| c.code).collect();
    assert_eq!(codes.len(), CATALOGUE.len(), "codes are unique");
    let held: BTreeSet<&str> = CATALOGUE.iter().map(|c| c.holds).collect();
    assert_eq!(held.len(), CATALOGUE.len(), "pass messages are unique");
    assert!(CATALOGUE.iter().all(|c| !c.again || c.severity == Refuse), "only rejecting checks are repeated");
}

/// Returns the source address that this machine would use for outgoing traffic.
fn own_address() -> Address {
    let socket = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
    // No packet is sent. A machine without a route falls back to loopback, and the test skips that row.
    let out = socket.connect("192.0.2.1:9").and_then(|()| socket.local_addr());
    Address::new(out.map_or_else(|_| "127.0.0.1".to_owned(), |a| a.ip().to_string()), 2113)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_healthy_cluster_passes_and_each_check_reports_only_its_own_fault() {
    let found = Scenario::healthy().assess().await;
    assert_eq!(findings(&found), Vec::<&PlannedCheck>::new());
    assert_eq!((found.missing.as_slice(), found.reasons.as_slice()), (&[][..], &[][..]));
    let passed: BTreeSet<&str> =
        found.checks.iter().filter(|c| c.outcome == Some(CheckOutcome::Passed)).map(|c| c.code.as_str()).collect();
    assert_well_formed(&found, "the healthy scenario");
    let protection = found.checks.iter().find(|c| c.code == "stopProtection").unwrap();
    assert!(protection.found.starts_with("esdb-1, esdb-2, esdb-3, esdb-4: "), "{protection:?}");
    assert!(found.checks.iter().any(|c| c.code == "terminateOnShutdown" && c.found.ends_with("esdb-4: stop")));
    for code in DISCOVERY_CHECKS {
        assert!(passed.contains(code), "{code} passes in the healthy scenario");
    }
    let reported: Vec<&str> =
        found.checks.iter().filter(|c| c.severity == Some(Severity::Info)).map(|c| &*c.code).collect();
    assert_eq!(reported, ["diskUnknown", "restartPolicy", "vcpuQuota", "exposure"]);
    assert!(found.checks.iter().all(|c| c.code != "diskUnknown" || c.node.is_none()), "{:?}", found.checks);
    let silent = Scenario { world: |w| w.hide_disk(3), ..Scenario::healthy() }.assess().await;
    let unreported = silent.checks.iter().find(|c| c.code == "diskUnknown" && c.outcome == Some(Unknown));
    let unreported = unreported.map(|c| (c.severity, c.found.as_str()));
    assert_eq!(unreported, Some((Some(Severity::Info), "the server does not report its database disk")));
    assert!(silent.warnings().next().is_none() && silent.reasons.is_empty(), "the finding is only informational");
    let elections: Vec<u32> = found.steps.iter().map(|s| s.elections).collect();
    assert_eq!(elections, [0, 0, 0, 1]);

    for (n, (code, outcome, severity, mutate)) in TABLE.iter().enumerate() {
        let mut scenario = Scenario::healthy();
        mutate(&mut scenario);
        if *code == "ownMachine" && scenario.config.addresses[3].host == "127.0.0.1" {
            continue;
        }
        let found = scenario.assess().await;
        let findings = findings(&found);
        let codes: BTreeSet<&str> = findings.iter().map(|c| c.code.as_str()).collect();
        let allowed: BTreeSet<&str> = match *code {
            // A node whose instance is stopped is down.
            "instanceState" => ["instanceState", "memberDown", "licensedMachineChanges"].into(),
            // A node that claims to be the leader does not count as a caught-up follower.
            "leaderNotAgreed" => ["leaderNotAgreed", "notCaughtUp", "quorumMargin"].into(),
            // A frozen node reports neither its options, its license nor its scavenges.
            "memberDown" => ["memberDown", "inMemoryDatabase", "licensedMachineChanges", "scavengeRunning"].into(),
            // An overloaded leader replicates late. One row advances only the world's clock.
            "typeTooSmall" => ["typeTooSmall", "notCaughtUp", "quorumMargin", "clockDiffers"].into(),
            code => [code].into(),
        };
        assert!(codes.contains(code) && codes.is_subset(&allowed), "{code}: {findings:#?}");
        let of_it = findings.iter().find(|c| c.code == *code).unwrap();
        assert_eq!((of_it.outcome, of_it.severity), (Some(*outcome), Some(*severity)), "{code}, row {n}: {of_it:?}");
        assert_well_formed(&found, code);
        assert_eq!(found.reasons.iter().any(|r| r.code == *code), *severity == Refuse, "{code}: {:?}", found.reasons);
        assert_eq!(found.warnings().any(|c| c.code == *code), *severity == Warn, "{code}");
    }
    for (wanted, mutate) in TOGETHER {
        let mut scenario = Scenario::healthy();
        mutate(&mut scenario);
        let found = scenario.assess().await;
        let codes: BTreeSet<&str> = findings(&found).iter().map(|c| c.code.as_str()).collect();
        assert_eq!(codes, wanted.iter().copied().collect(), "{:#?}", findings(&found));
    }
    // Every check in the catalogue fails in some test, and every unconditional check passes in the healthy scenario.
    let info = ["diskUnknown", "restartPolicy", "exposure"];
    for check in CATALOGUE {
        let rows = TABLE.iter().map(|r| r.0).chain(TOGETHER.iter().flat_map(|r| r.0.iter().copied()));
        let elsewhere = ELSEWHERE.iter().any(|(code, _)| *code == check.code);
        assert!(rows.clone().any(|c| c == check.code) || elsewhere || info.contains(&check.code), "{}", check.code);
        let request = ["unknownNode", "priorityLeftLowered", "planDigestDiffers", "rebootDenied"];
        let asked = elsewhere || request.contains(&check.code) || info.contains(&check.code);
        assert!(passed.contains(check.code) || asked, "{} passes in the healthy scenario", check.code);
    }
}

/// Attaching a policy replaces the earlier one, so an omitted option loses its permissions.
#[test]
fn a_remedy_that_prints_the_policy_keeps_its_earlier_options() {
    let mut remedies = CATALOGUE.iter().map(|check| check.remedy).filter(|remedy| remedy.contains("rollout policy"));
    assert!(remedies.clone().count() >= 3);
    assert_eq!(remedies.find(|remedy| !remedy.contains("with any options that you used before")), None);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_remedy_for_a_retirement_names_the_node() {
    let mut scenario = Scenario::healthy();
    scenario.world = |w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")];
    let remedy = scenario.assess().await.reasons.remove(0).remedy;
    let command = "`esdb-rollout apply --cluster prod --strategy Ec2InstanceRestart --nodes esdb-4`";
    assert!(remedy.contains(command), "{remedy}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn harmless_variants_pass_every_check() {
    let table: &[Mutation] = &[
        // A seed is an alias of a member, and does not respond under that name.
        |s| s.handle = |h| h.seeds.push(Address::new(ALIAS, 2113)),
        // An Elastic IP survives a stop.
        |s| s.world = |w| (of_instance(w).public_ip, of_instance(w).elastic_ip) = (Some([10, 0, 1, 4].into()), true),
        // On Xen, disks keep the device names under which they were attached.
        |s| {
            s.world = |w| {
                of_instance(w).volumes.push("vol-2".into());
                of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()));
                of_target(w, |t| t.hypervisor = Some("xen".into()));
            }
        },
        // On Nitro, disk names can swap at any start, so the new type adds no risk.
        |s| s.world = |w| of_instance(w).volumes.push("vol-2".into()),
        |s| {
            s.request = restart();
            s.world = |w| of_instance(w).volumes.push("vol-2".into());
        },
        // AWS keeps listing completed events for a week.
        |s| s.world = |w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "[Completed] retired")],
        // Faults of an instance that the update does not touch.
        |s| {
            s.request.nodes = Some(vec!["esdb-1".into()]);
            s.world = |w| instance(w).stop_protected = true;
        },
        |s| (s.request.nodes, s.world) = (Some(vec!["esdb-1".into()]), deny_the_replica),
        |s| {
            s.request = restart();
            s.request.resumes =
                serde_json::from_value(serde_json::json!([{ "node": "esdb-4", "done": true }])).unwrap();
            s.world = deny_the_replica;
        },
        // A throttled lookup of the current type is retried.
        |s| {
            s.handle = |h| {
                let (inner, asked) = (h.fleet.clone(), Arc::default());
                let of_present = |n| (n < 3).then(|| Err(failed("DescribeInstanceTypes", "RequestLimitExceeded")));
                h.fleet = Arc::new(ScriptedEc2 { of_present, ..ScriptedEc2::new(inner, asked) });
            };
        },
        // An update with nothing to do needs no permission.
        |s| {
            s.request.target_instance_type = Some("m6i.xlarge".into());
            s.world = |w| deny(w, "StopInstances");
        },
        // A restart keeps the type, so hibernation, a reservation and the permission to modify do not matter.
        |s| {
            s.request = restart();
            s.world = |w| {
                instance(w).hibernation = true;
                of_instance(w).capacity_reservation = Some("cr-1".into());
                deny(w, "ModifyInstanceAttribute");
            }
        },
        // The primary interface does not count towards the attachment limit. On Xen, no interface does.
        |s| s.world = |w| of_target(w, |t| t.max_volumes = Some(1)),
        |s| {
            s.world = |w| {
                of_instance(w).interfaces = 3;
                of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()));
                of_target(w, |t| (t.hypervisor, t.max_volumes) = (Some("xen".into()), Some(1)));
            }
        },
        // Bare metal names its disks as Nitro does.
        |s| s.world = |w| of_target(w, |t| (t.hypervisor, t.bare_metal) = (None, Some(true))),
        // The volumes are provisioned beyond what the current type sustains.
        |s| {
            s.world = |w| {
                (instance(w).volumes[0].iops, instance(w).volumes[0].throughput) = (Some(16_000), Some(1000));
                of_target(w, |t| (t.baseline_iops, t.baseline_throughput) = (Some(6000), Some(160)));
            }
        },
        // The update's own tag. A preview uses the nil id, because the update has not been requested yet.
        |s| s.world = |w| _ = of_instance(w).tags.insert(FENCE_TAG.into(), format!("{}@7", UpdateId(Uuid::nil()))),
        // An x86 instance without a boot mode uses legacy BIOS, and `uefi-preferred` supports both modes.
        |s| {
            s.world = |w| {
                of_instance(w).boot_mode = None;
                of_target(w, |t| t.boot_modes = vec!["legacy-bios".into()]);
            }
        },
        |s| {
            s.world = |w| {
                of_instance(w).boot_mode = Some("uefi-preferred".into());
                of_target(w, |t| t.boot_modes = vec!["legacy-bios".into()]);
            }
        },
        // Unknown EBS limits do not matter if no volume is provisioned.
        |s| {
            s.world = |w| {
                w.facts_mut().instances.iter_mut().for_each(|i| i.volumes.clear());
                of_target(w, |t| (t.baseline_iops, t.baseline_throughput) = (None, None));
            }
        },
        // A type that is always EBS-optimized.
        |s| {
            s.world = |w| {
                of_instance(w).ebs_optimized = Some(true);
                of_target(w, |t| t.ebs_optimized = Some("default".into()));
            }
        },
        // A volume of an unrelated instance.
        |s| {
            s.world = |w| {
                let id = "i-0000000000000beef".into();
                instance(w).volumes.push(Volume {
                    id: "vol-x".into(),
                    instance: id,
                    iops: Some(64_000),
                    throughput: Some(4000),
                    kms_key: None,
                });
            }
        },
    ];
    for (n, mutate) in table.iter().enumerate() {
        let mut scenario = Scenario::healthy();
        mutate(&mut scenario);
        let found = scenario.assess().await;
        assert_eq!(findings(&found), Vec::<&PlannedCheck>::new(), "variant {n}");
    }
}

/// The digest includes lasting findings, but not transient ones that will be gone when the plan runs.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_lasting_findings_change_the_digest() {
    let digest = |mutate: Mutation| async move {
        let mut scenario = Scenario::healthy();
        mutate(&mut scenario);
        scenario.assess().await.plan.expect("a plan").digest
    };
    let healthy = digest(|_| {}).await;
    assert_eq!(healthy, digest(|s| s.world = |w| _ = w.facts_mut().scavenges.insert(3, "9cd55be2".into())).await);
    let one = digest(|s| s.world = |w| instance(w).auto_scaling_group = Some("one".into())).await;
    let other = digest(|s| s.world = |w| instance(w).auto_scaling_group = Some("other".into())).await;
    assert_eq!(BTreeSet::from([healthy, one, other]).len(), 3, "the digest includes the finding's text");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn member_checks_are_omitted_if_no_node_responds() {
    let mut scenario = Scenario::healthy();
    scenario.world = |w| (0..4).for_each(|n| w.freeze(n));
    let found = scenario.assess().await;
    let of_survey: Vec<&str> =
        found.checks.iter().map(|c| c.code.as_str()).filter(|c| DISCOVERY_CHECKS.contains(c)).collect();
    assert_eq!(of_survey, Vec::<&str>::new());
    assert_eq!(findings(&found), Vec::<&PlannedCheck>::new());
    assert!(found.checks.iter().all(|c| c.code != "leaderNotAgreed"), "{:?}", found.checks);
    assert!(found.plan.is_none() && !found.missing.is_empty(), "{found:?}");
}

/// A discovery failure is reported once.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn other_checks_still_run_after_a_discovery_failure() {
    let mut scenario = Scenario::healthy();
    scenario.handle = |h| {
        let seeds = h.seeds.clone();
        // Swap the instances of two nodes.
        for (n, of) in [(0, 1), (1, 0)] {
            let instance = InstanceId(format!("i-{:017x}", 10 + of));
            let mapping = NodeMapping { instance, address: Some(seeds[n].clone()), address_translated: false };
            h.nodes.insert(format!("n{n}").as_str().into(), mapping);
        }
    };
    let found = scenario.assess().await;
    assert_well_formed(&found, "two swapped instances");
    let refused: BTreeSet<&str> = found.reasons.iter().map(|r| r.code.as_str()).collect();
    assert_eq!(refused, ["instanceAddressDiffers"].into());
    let passed: Vec<&str> =
        found.checks.iter().filter(|c| c.outcome == Some(CheckOutcome::Passed)).map(|c| c.code.as_str()).collect();
    assert!(passed.contains(&"votersUnknown") && passed.contains(&"publicAddress"), "{passed:?}");
    assert!(!passed.contains(&"instanceAddressDiffers"));
}

/// If the only voter is down, no node can report the leader. If any other node is down, the rest can.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn leader_agreement_is_checked_whenever_a_node_can_report_the_leader() {
    let assess = |voters: usize, down: usize| async move {
        let mut scenario = Scenario::healthy();
        (scenario.config.voters, scenario.config.replicas, scenario.request.accept_downtime) =
            (voters, 4 - voters, Some(true));
        scenario.world = match down {
            0 => |w| w.freeze(0),
            _ => |w| w.freeze(3),
        };
        let found = scenario.assess().await;
        found.checks.into_iter().find(|c| c.code == "leaderNotAgreed").map(|c| c.found)
    };
    assert_eq!(assess(1, 0).await, None);
    assert_eq!(assess(1, 3).await.as_deref(), Some("all nodes agree on esdb-1"));
    let found = Scenario::healthy().assess().await;
    let leader = found.plan.iter().flat_map(|p| &p.members).find(|m| m.role == Role::Leader).unwrap().node.clone();
    let names = format!("all nodes agree on {leader}");
    assert!(found.checks.iter().any(|c| c.code == "leaderNotAgreed" && c.found == names), "{:?}", found.checks);
    assert_eq!(assess(3, 3).await, Some(names));
}

/// All nodes report a leader that is not a known member. Waiting cannot resolve that, so the check fails.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unknown_leader_fails_the_leader_agreement_check() {
    let mut scenario = Scenario::healthy();
    scenario.view = |view| {
        let members = view.members.len();
        let mut view = a_newcomer(view);
        for m in view.members.iter_mut().filter(|m| m.state == NodeState::Leader).take(members) {
            m.state = NodeState::Follower;
        }
        view.members[members..].iter_mut().for_each(|m| (m.state, m.is_alive) = (NodeState::Leader, true));
        view
    };
    let found = scenario.assess().await;
    let refused: Vec<&str> = found.reasons.iter().map(|r| r.code.as_str()).collect();
    assert!(refused.contains(&"leaderNotAgreed"), "{refused:?} {:?}", found.missing);
}

/// The only voter is stopped while it is the leader.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_single_voter_cluster_needs_no_election() {
    let mut scenario = Scenario::healthy();
    (scenario.config.voters, scenario.config.replicas, scenario.request.accept_downtime) = (1, 3, Some(true));
    let found = scenario.assess().await;
    assert_eq!(found.steps.iter().map(|s| s.elections).collect::<Vec<_>>(), [0; 4]);
}

/// An operator waives another update's tag on one of two tagged instances.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_tag_is_stale_only_on_the_node_for_which_it_is_waived() {
    let mut scenario = Scenario::healthy();
    scenario.world = |w| {
        for n in [0, 3] {
            w.facts_mut().instances[n].details.tags.insert(FENCE_TAG.into(), "another@7".into());
        }
        w.facts_mut().instances[0].stop_protected = true;
    };
    scenario.waivers = vec![waiver("fence", Some("esdb-4"), None), waiver("stopProtection", None, None)];
    let plan = scenario.assess().await.plan.expect("a plan");
    let left: Vec<(&str, Option<&str>)> =
        plan.members.iter().map(|m| (m.node.as_str(), m.stale_fence.as_deref())).collect();
    assert_eq!(left, [("esdb-1", None), ("esdb-2", None), ("esdb-3", None), ("esdb-4", Some("another@7"))]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn every_kms_key_of_a_nodes_volumes_is_listed() {
    let mut scenario = Scenario::healthy();
    scenario.world = |w| {
        let first = instance(w).volumes[0].clone();
        let volume =
            |id: &str, key: Option<&str>| Volume { id: id.into(), kms_key: key.map(Into::into), ..first.clone() };
        let keys = [("vol-1", Some("key/b")), ("vol-2", Some("key/a")), ("vol-3", None), ("vol-4", Some("key/b"))];
        instance(w).volumes = keys.map(|(id, key)| volume(id, key)).to_vec();
        instance(w).volumes.iter_mut().for_each(|v| (v.iops, v.throughput) = (Some(100), None));
    };
    let found = scenario.assess().await;
    let [check] = findings(&found)[..] else { panic!("{:?}", findings(&found)) };
    assert_eq!(check.found, "volumes are encrypted: vol-2 with key/a, vol-1 and vol-4 with key/b");
    let (remedy, page) = (check.remedy.as_deref().unwrap(), include_str!("../../../../docs/how-to/aws-permissions.md"));
    assert!(remedy.contains("docs/how-to/aws-permissions.md"), "{remedy}");
    for right in ["CreateGrant", "Decrypt", "DescribeKey", "GenerateDataKeyWithoutPlaintext", "ReEncrypt*"] {
        assert!(page.contains(&format!("kms:{right}")), "{right}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unhealthy_voter_fails_the_quorum_check_only_if_the_request_excludes_it() {
    let mutate = |nodes: Option<Vec<&str>>| {
        let mut scenario = Scenario::healthy();
        scenario.request.nodes = nodes.map(|n| n.into_iter().map(Into::into).collect());
        scenario.world = |w| {
            let follower = (0..3).find(|n| w.leader() != Some(*n)).unwrap();
            w.freeze(follower);
        };
        scenario
    };
    let found = mutate(None).assess().await;
    assert_eq!(found.reasons, vec![]);
    let down = found.warnings().find(|c| c.code == "memberDown").and_then(|c| c.node.clone()).expect("a node is down");
    let others: Vec<&str> = ["esdb-1", "esdb-2", "esdb-3"].into_iter().filter(|n| *n != down.as_str()).collect();
    let found = mutate(Some(others)).assess().await;
    assert_eq!(found.reasons.iter().map(|r| r.code.as_str()).collect::<Vec<_>>(), ["quorumMargin"]);
}

/// Most voters are down, and the target type is the fix. There is no quorum left to protect.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn without_a_quorum_the_remedy_lists_the_manual_commands() {
    for (down, by_hand) in [(1..3, true), (1..2, false)] {
        let mut scenario = Scenario::healthy();
        scenario.request.nodes = Some(["esdb-1", "esdb-3"].map(Into::into).to_vec());
        scenario.world = if by_hand { |w| (1..3).for_each(|n| w.freeze(n)) } else { |w| w.freeze(1) };
        let found = scenario.assess().await;
        let refused = found.reasons.iter().find(|r| r.code == "quorumMargin").expect("the check fails");
        let ids = |nodes: std::ops::Range<usize>| -> Vec<String> {
            let members =
                |n: &usize| found.plan.iter().flat_map(|p| &p.members).nth(*n).map(|m| m.instance.to_string());
            nodes.filter_map(|n| members(&n)).collect()
        };
        let (all, last) = (ids(down).join(" "), ids(2..3).join(" "));
        let calls = format!(
            "aws ec2 stop-instances --region eu-west-1 --instance-ids {all} && \
             aws ec2 wait instance-stopped --region eu-west-1 --instance-ids {all} && \
             aws ec2 modify-instance-attribute --region eu-west-1 --instance-id {last} --instance-type Value=r6i.large && \
             aws ec2 start-instances --region eu-west-1 --instance-ids {all}"
        );
        assert_eq!(refused.remedy.ends_with(&format!("`{calls}`")), by_hand, "{refused}");
    }
}

/// An unexpected voter may not belong to the cluster. The remedy must not lead an operator to accept it, or to restart
/// a node, before it is identified.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_extra_voter_is_reported_and_not_accepted() {
    let mut scenario = Scenario::healthy();
    (scenario.config.voters, scenario.config.replicas) = (4, 0);
    scenario.handle = |h| h.voters = Some(Voters(3));
    scenario.cluster_size = Some(3);
    let found = scenario.assess().await;
    let refused = found.reasons.iter().find(|r| r.code == "votersDiffer").expect("the check fails");
    assert!(
        refused.remedy.contains("10.0.1.4:2113") && refused.remedy.contains("before you restart any node"),
        "{refused}"
    );
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn replicas_that_hang_block_no_plan() {
    let assess = |nodes: &'static [&'static str], replicas: usize| async move {
        let mut scenario = Scenario::healthy();
        (scenario.config.voters, scenario.config.replicas, scenario.request.accept_downtime) =
            (4 - replicas, replicas, Some(true));
        scenario.request.nodes = Some(nodes.iter().copied().map(Into::into).collect());
        scenario.world = if replicas == 1 { |w| w.freeze(3) } else { |w| (2..4).for_each(|n| w.freeze(n)) };
        let found = scenario.assess().await;
        found.reasons.iter().map(|r| r.code.clone()).collect::<Vec<_>>()
    };
    assert_eq!(assess(&["esdb-1", "esdb-4"], 1).await, Vec::<String>::new());
    assert_eq!(assess(&["esdb-1", "esdb-2"], 1).await, Vec::<String>::new());
    assert_eq!(assess(&["esdb-1", "esdb-3", "esdb-4"], 2).await, ["tooFewVoters"], "two voters are their own store");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_rejects_only_a_resize_that_would_stop_its_own_store() {
    for (voters, node, is_restart, is_rejected) in [
        (1, "esdb-1", false, true),
        (2, "esdb-2", false, true),
        (1, "esdb-4", false, false),
        (1, "esdb-1", true, false),
    ] {
        let rig = Rig::new(WorldConfig { voters, replicas: 4 - voters, ..healthy() });
        let (key, value) =
            if is_restart { ("strategy", "Ec2InstanceRestart") } else { ("targetInstanceType", "r6i.large") };
        let request = serde_json::json!({ "cluster": "prod", key: value, "nodes": [node], "acceptDowntime": true });
        rig.append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), 1).await;
        let _worker = rig.spawn(0);
        tokio::time::sleep(Duration::from_secs(300)).await;
        let history = rig.history().await;
        let text = lines(&history);
        assert_eq!((fold(&history).plan.is_none(), text.contains("--store")), (is_rejected, is_rejected), "{text}");
    }
}

/// An EC2 whose inspection results are scripted per call.
struct ScriptedEc2 {
    inner: Arc<dyn Fleet>,
    asked: Arc<AtomicU32>,
    /// Whether the worker runs on an EC2 instance that it cannot identify.
    from_some_instance: bool,
    /// The latency of each inspection.
    latency: Duration,
    type_lookups: AtomicU32,
    /// Overrides the nth lookup of the instances' current type.
    of_present: fn(u32) -> Option<Result<Option<TypeInfo>, FleetError>>,
    script: fn(u32, &mut Inspection),
}

impl ScriptedEc2 {
    fn new(inner: Arc<dyn Fleet>, asked: Arc<AtomicU32>) -> Self {
        let type_lookups = AtomicU32::new(0);
        let (from_some_instance, latency) = (false, Duration::ZERO);
        ScriptedEc2 { inner, asked, from_some_instance, latency, type_lookups, of_present: |_| None, script: |_, _| {} }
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
        let response =
            if t.as_str() == "m6i.xlarge" { (self.of_present)(self.type_lookups.fetch_add(1, SeqCst)) } else { None };
        match response {
            Some(response) => response,
            None => self.inner.type_info(t).await,
        }
    }
    async fn inspect(&self, instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection {
        tokio::time::sleep(self.latency).await;
        let mut response = self.inner.inspect(instances).await;
        (self.script)(self.asked.fetch_add(1, SeqCst), &mut response);
        response
    }
}

/// Returns the error of an EC2 call that failed with this code.
fn failed(call: &str, code: &str) -> FleetError {
    let (call, code, message) = (call.to_owned(), code.to_owned(), String::new());
    FleetError { call, class: classify(&code), code, message, request_id: None }
}

/// Returns the inspection result of such a call.
fn error(call: &str, code: &str) -> Unanswered {
    failed(call, code).into()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_throttled_inspection_is_retried_then_unknown_and_a_denied_one_rejects() {
    fn throttled(i: &mut Inspection) {
        let error = |call: &str| error(call, "RequestLimitExceeded");
        for attributes in i.attributes.values_mut() {
            attributes.stop_protected = Err(error("DescribeInstanceAttribute"));
        }
        i.events = Some(Err(error("DescribeInstanceStatus")));
        i.volumes = Some(Err(error("DescribeVolumes")));
        i.rights.insert(IamAction::Stop, error("StopInstances").into());
    }
    type Script = fn(u32, &mut Inspection);
    let table: [(Script, &[&str], &str); 4] = [
        (
            |n, i| {
                if n == 0 {
                    throttled(i)
                }
            },
            &[],
            "completed",
        ),
        (
            |_, i| throttled(i),
            &["stopProtection", "scheduledEvent", "encryptedVolumes", "ebsIopsShrink", "stopDenied"],
            "completed",
        ),
        (
            |_, i| _ = i.rights.insert(IamAction::Stop, error("StopInstances", "AccessDenied").into()),
            &["stopDenied"],
            "rejected",
        ),
        (
            |_, i| _ = i.rights.insert(IamAction::Start, error("StartInstances", "ExpiredToken").into()),
            &["startDenied"],
            "rejected",
        ),
    ];
    for (script, objects, end) in table {
        let rig = Rig::new(healthy());
        let asked = Arc::new(AtomicU32::new(0));
        let scripted = Arc::new(ScriptedEc2 { script, ..ScriptedEc2::new(rig.fleet.clone(), asked.clone()) });
        let rig = Rig { fleet: scripted, ..rig.share() };
        let (history, state) = rig.run(request("r6i.large"), Duration::from_secs(3600)).await;
        let codes = |codes: Vec<&str>| codes.into_iter().map(str::to_owned).collect::<BTreeSet<_>>();
        let found = match state.end {
            Some(End::Completed(_)) if end == "completed" => {
                let plan = state.plan.as_ref().unwrap();
                let objects =
                    |c: &&PlannedCheck| c.outcome != Some(CheckOutcome::Passed) && c.severity != Some(Severity::Info);
                assert!(plan.checks.iter().filter(objects).all(|c| c.outcome == Some(CheckOutcome::Unknown)));
                codes(plan.checks.iter().filter(objects).map(|c| c.code.as_str()).collect())
            }
            Some(End::Rejected(ref e)) if end == "rejected" => {
                codes(e.reasons.iter().map(|r| r.code.as_str()).collect())
            }
            _ => panic!("{}", lines(&history)),
        };
        assert_eq!(found, codes(objects.to_vec()));
        let again = asked.load(SeqCst);
        assert!(
            // One retry for the plan, and one inspection for each node but the first.
            if objects.len() > 1 { again > 10 } else { again == if end == "completed" { 5 } else { 1 } },
            "{again}"
        );
    }
}

fn waiver(check: &str, node: Option<&str>, until: Option<&str>) -> Waiver {
    let until = until.map(|t| t.parse().unwrap());
    let (by, why) = (Some("ada".into()), Some("seen, and accepted".into()));
    Waiver { revision: Revision(1), check: check.into(), node: node.map(Into::into), until, by, why }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_waiver_applies_only_to_its_check_and_node_until_it_expires() {
    let table = [
        (waiver("stopProtection", None, None), true),
        (waiver("stopProtection", Some("esdb-4"), None), true),
        (waiver("stopProtection", Some("esdb-4"), Some("2026-01-02T00:00:00Z")), true),
        (waiver("stopProtection", Some("esdb-3"), None), false),
        (waiver("stopProtection", None, Some("2025-12-31T00:00:00Z")), false),
        (waiver("spotInstance", None, None), false),
    ];
    let mut digests = BTreeSet::new();
    for (waiver, holds) in table {
        let mut scenario = Scenario::healthy();
        scenario.world = |w| instance(w).stop_protected = true;
        scenario.waivers = vec![waiver.clone()];
        let found = scenario.assess().await;
        assert_eq!(found.reasons.is_empty(), holds, "{waiver:?}");
        let check = found.checks.iter().find(|c| c.code == "stopProtection").unwrap();
        assert_eq!(check.waived_by.as_deref(), holds.then_some("ada"), "{waiver:?}");
        assert_eq!(check.until, if holds { waiver.until } else { None });
        digests.insert(found.plan.unwrap().digest);
    }
    assert_eq!(digests.len(), 1, "a waiver does not change the digest");
    // Checks that protect the quorum cannot be waived, whatever the stream contains.
    let mut scenario = Scenario::healthy();
    scenario.handle = |h| h.voters = Some(Voters(5));
    scenario.waivers = vec![waiver("votersDiffer", None, None)];
    assert_eq!(scenario.assess().await.reasons[0].code, "votersDiffer");
}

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

fn refusals(history: &[Recorded]) -> Vec<(u64, String)> {
    let refused = |r: &Recorded| match &r.body {
        Body::Event(e) => match &**e {
            Event::CommandRefused(c) => Some((c.command.revision.0, c.reasons[0].code.clone())),
            _ => None,
        },
        _ => None,
    };
    history.iter().filter_map(refused).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_applies_valid_waivers_before_planning_and_refuses_the_others() {
    let rig = Rig::new(healthy());
    rig.world.with(|w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")]);
    rig.append(request("r6i.large").into(), 1).await;
    let commands = [
        waived("scheduledEvent", 0, Some("the event requires a stop")),
        waived("votersDiffer", 0, Some("x")),
        waived("noSuchCheck", 0, Some("x")),
        waived("stopProtection", 7, Some("x")),
        waived("stopProtection", 0, None),
    ];
    for (n, command) in commands.into_iter().enumerate() {
        rig.append(command, 10 + n as u128).await;
    }
    let (worker, _stop) = rig.spawn(0);
    rig.until("UpdatePlanned", 1).await;
    rig.append(waived("burstableType", 0, Some("late")), 20).await;
    let (history, state) = rig.ended(Duration::from_secs(3600)).await;
    worker.abort();
    assert!(matches!(state.end, Some(End::Completed(_))), "{}", lines(&history));
    let mut refused = refusals(&history);
    let late = refused.pop().unwrap();
    let expected = [(2, "notWaivable"), (3, "unknownCheck"), (4, "notSupported"), (5, "whyMissing")];
    assert_eq!(refused, expected.map(|(r, c)| (r, c.to_owned())));
    assert_eq!(late.1, "planned");
    assert!(state.unanswered.is_empty());
    let plan = state.plan.unwrap();
    let check = plan.checks.iter().find(|c| c.code == "scheduledEvent" && c.waived_by.is_some()).expect("waived");
    assert_eq!((check.severity, check.why.as_deref()), (Some(Refuse), Some("the event requires a stop")));
    assert!(plan.checks.iter().any(|c| c.code == "ownMachine" && c.outcome == Some(CheckOutcome::Passed)));
    assert!(serde_json::to_string(&plan).unwrap().len() < 30_000, "a plan is a small event");

    // The next update of the cluster meets the same scheduled event.
    rig.world.with(|w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")]);
    let next = Rig { update: UpdateId(Uuid::from_u128(77)), ..rig.share() };
    let (history, state) = next.run_as(1, request("m6i.xlarge"), Duration::from_secs(3600)).await;
    let End::Rejected(end) = state.end.unwrap() else { panic!("{}", lines(&history)) };
    assert_eq!(end.reasons[0].code, "scheduledEvent", "no waiver outlives its update");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn different_requests_have_different_digests() {
    let requests = [
        serde_json::json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" }),
        serde_json::json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart" }),
        serde_json::json!({ "cluster": "prod", "targetInstanceType": "r6i.large" }),
        serde_json::json!({ "cluster": "prod", "targetInstanceType": "r6i.large", "fallbackTypes": ["m6id.xlarge"] }),
    ];
    let mut digests = BTreeSet::new();
    for request in requests.clone() {
        let scenario = Scenario { request: serde_json::from_value(request).unwrap(), ..Scenario::healthy() };
        digests.insert(scenario.assess().await.plan.unwrap().digest);
    }
    assert_eq!(digests.len(), requests.len());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn estimates_use_past_updates_and_the_digest_is_stable_until_the_cluster_changes() {
    let rig = Rig::new(healthy());
    let handle = rig.worker(1).clusters.values().next().unwrap().clone();
    let assess = |request: UpdateRequested| {
        let (handle, rig) = (handle.clone(), rig.share());
        async move { preview(&handle, &*rig.log, &rig.clock, &request, &[]).await.assessment }
    };
    let exposure = |checks: &[PlannedCheck]| checks.iter().find(|c| c.code == "exposure").unwrap().outcome;
    assert_eq!(exposure(&assess(request("m6i.xlarge")).await.checks), Some(CheckOutcome::Unknown), "no past updates");
    let (_, state) = rig.run(request("r6i.large"), Duration::from_secs(3600)).await;
    assert!(matches!(state.end, Some(End::Completed(_))));
    let found = assess(request("m6i.xlarge")).await;
    assert_eq!(exposure(&found.checks), Some(CheckOutcome::Passed), "{:?}", found.checks);
    for step in &found.steps {
        let phases = &state.phases[&step.node];
        let was = phases.stop + phases.modify + phases.start + phases.rejoin + phases.catch_up;
        assert!((step.out_of_service.unwrap() - was).abs() < 0.01, "{step:?}");
        assert!(was > 7.0, "the world takes 7 s to stop and start");
    }
    let plan = found.plan.unwrap();
    let each = found.steps.iter().filter_map(|step| step.out_of_service).sum::<f64>() / found.steps.len() as f64;
    assert!((foretold(&plan).unwrap() - each).abs() < 1.0, "the plan records the estimate: {each}");

    let digest = plan.digest;
    tokio::time::sleep(Duration::from_secs(600)).await;
    let mut wanted = request("m6i.xlarge");
    wanted.plan_digest = Some(digest.clone());
    assert_eq!(assess(wanted.clone()).await.reasons, vec![], "the digest excludes lag and time");
    rig.world.with(|w| of_instance(w).placement_group = Some("near".into()));
    let found = assess(wanted.clone()).await;
    assert_eq!(found.reasons[0].code, "planDigestDiffers");
    assert!(found.reasons[0].found.contains(&digest));

    // The worker also rejects the stale digest.
    let next = Rig { update: UpdateId(Uuid::from_u128(78)), ..rig.share() };
    let (_, state) = next.run_as(2, wanted, Duration::from_secs(600)).await;
    let Some(End::Rejected(end)) = state.end else { panic!("{:?}", state.end) };
    assert_eq!(end.reasons[0].code, "planDigestDiffers");
}

/// A fault that appears during the first node update is found while that node catches up. The node is finished, and the
/// next one waits until the fault is fixed.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_check_that_fails_between_nodes_blocks_the_next_node() {
    /// Injects the fault (`true`) or removes it (`false`).
    type Change = fn(&mut World, bool);
    let retires: Change = |w, is_so| {
        let next = w.facts_mut().instances.iter_mut().take(3);
        next.for_each(|i| i.events = if is_so { vec![event("2026-01-01T02:00:00Z", "")] } else { vec![] });
    };
    let denies: Change = |w, is_so| {
        w.facts_mut().denied = if is_so { ["StartInstances".to_owned()].into() } else { BTreeSet::new() };
    };
    for (change, code) in [(retires, "scheduledEvent"), (denies, "startDenied")] {
        let rig = Rig::new(healthy());
        rig.append(request("r6i.large").into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        // Inject the fault once the first node is running again.
        rig.until("InstanceStarted", 1).await;
        rig.world.with(|w| change(w, true));
        rig.until("UpdateParked", 1).await;
        tokio::time::sleep(Duration::from_secs(300)).await;
        let history = rig.history().await;
        let so_far = outline(&history);
        let count = |fact: &str| so_far.lines().filter(|line| line.starts_with(fact)).count();
        assert_eq!((count("NodeUpdated"), count("NodeSelected"), count("UpdateParked")), (1, 1, 1), "{so_far}");
        let parked = fold(&history).parked.expect("the update is parked");
        assert_eq!(parked.code, code, "{parked:?}");
        rig.world.with(|w| change(w, false));
        let (history, state) = rig.ended(Duration::from_secs(1800)).await;
        assert!(matches!(state.end, Some(End::Completed(_))), "{code}\n{}", lines(&history));
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
    }
}

/// The checks run while the previous node catches up, so the next node is selected immediately even if EC2 takes
/// seconds to respond.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_healthy_update_does_not_wait_for_the_checks_before_each_node() {
    for config in [world(8), quick_world(8)] {
        let rig = Rig::new(config);
        let asked = Arc::new(AtomicU32::new(0));
        let latency = Duration::from_secs(2);
        let scripted = Arc::new(ScriptedEc2 { latency, ..ScriptedEc2::new(rig.fleet.clone(), asked.clone()) });
        let rig = Rig { fleet: scripted, ..rig.share() };
        let (history, _) = rig.run(request("m6i.xlarge"), Duration::from_secs(3600)).await;
        let at = |fact: &str| -> Vec<jiff::Timestamp> {
            let is = |r: &&Recorded| matches!(&r.body, Body::Event(e) if e.type_name() == fact);
            history.iter().filter(is).map(|r| r.at).collect()
        };
        let (done, taken) = (at("NodeUpdated"), at("NodeSelected"));
        let waited: f64 =
            taken.iter().skip(1).zip(&done).map(|(next, done)| next.duration_since(*done).as_secs_f64()).sum();
        assert!(taken.len() == 4 && waited < 1.0, "{waited} s\n{}", lines(&history));
        // Once for the plan, and once for each node but the first.
        assert_eq!(asked.load(SeqCst), 4, "{}", lines(&history));
    }
}

fn with(request: UpdateRequested, fields: serde_json::Value) -> UpdateRequested {
    let mut data = serde_json::to_value(request).unwrap();
    data.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::from_value(data).unwrap()
}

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
    let state = fold(&rig.history().await);
    assert_eq!(state.order, order_of(&found)[..2]);
    assert_eq!(state.plan.unwrap().order, order_of(&found));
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
        let (history, state) = next.ended(Duration::from_secs(3600)).await;
        assert!(matches!(state.end, Some(End::Completed(_))), "{}", lines(&history));
        state.order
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
    rig.run(with(restart(), serde_json::json!({ "nodes": [by_role[2]] })), Duration::from_secs(3600)).await;
    let next = Rig { update: UpdateId(Uuid::from_u128(78)), ..rig.share() };
    next.append(restart().into(), 2).await;
    let (first, _stop) = next.spawn(2);
    next.until("InstanceStopped", 1).await;
    first.abort();
    let (_second, _stop) = next.spawn(3);
    let (history, state) = next.ended(Duration::from_secs(3600)).await;
    assert_eq!(state.order, by_role, "{}", lines(&history));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_scheduled_update_that_is_cancelled_ends_as_cancelled_and_frees_the_cluster() {
    let rig = Rig::new(healthy());
    rig.append(with(restart(), serde_json::json!({ "notBefore": "2026-02-01T00:00:00Z" })).into(), 1).await;
    rig.append(waived("stopProtection", 0, Some("lifted by then")), 2).await;
    let (_worker, _stop) = rig.spawn(0);
    rig.until("WorkerAssigned", 1).await;
    rig.append(CancelRequested { by: Some("ada".into()), ..CancelRequested::default() }.into(), 3).await;
    let (history, state) = rig.ended(Duration::from_secs(30)).await;
    let is_cancelled = matches!(&state.end, Some(End::Cancelled(end)) if end.by.as_deref() == Some("ada"));
    assert!(is_cancelled && state.broken.is_none(), "{}", lines(&history));
    let next = Rig { update: UpdateId(Uuid::from_u128(78)), ..rig.share() };
    next.append(request("m6i.xlarge").into(), 4).await;
    let (history, state) = next.ended(Duration::from_secs(120)).await;
    assert!(matches!(state.end, Some(End::Completed(_))), "{}", lines(&history));
    assert!(fold(&rig.history().await).unanswered.is_empty());
}

//! Node discovery (the survey), which maps each cluster member to one EC2 instance. An ambiguous mapping or an EC2
//! error rejects the update before any change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::domain::cluster::View;
use esdb_rollout_core::domain::ids::{Address, InstanceId};
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::lifecycle::state::End;
use esdb_rollout_core::ports::wrapper::{AdminWrapper, Call, FleetWrapper, Kind, Response};
use esdb_rollout_core::ports::{CallClass, ClusterAdmin, Fleet, FleetError, NodeError, Wanted};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::{Shape, Spelling};
use esdb_rollout_worker::{ClusterHandle, NodeMapping, neighbours, preview, survey_members};

use esdb_rollout_rig::{Rig, quick_world, request};

/// Alters the instances that a search has found.
type AlterSearch = fn(Vec<Instance>) -> Result<Vec<Instance>, FleetError>;

type Configure = fn(&mut ClusterHandle);

/// An EC2 with altered search results. Any mutating call panics.
struct AlteredEc2 {
    inner: Arc<dyn Fleet>,
    find: AlterSearch,
}

impl FleetWrapper for AlteredEc2 {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        assert!(call.kind != Kind::Ec2Change, "discovery called {} on {}", call.name, call.target);
        response.await
    }

    fn region(&self) -> Option<&str> {
        Some("eu-west-1")
    }

    async fn find(&self, w: &Wanted) -> Result<Vec<Instance>, FleetError> {
        (self.find)(self.inner.find(w).await?)
    }
}

fn a_duplicate(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
    found.extend(found.first().cloned().map(|i| Instance { id: InstanceId::from("i-0000000000000f00d"), ..i }));
    Ok(found)
}

/// Adds an instance in another network, whose secondary address is the first node's address.
fn an_overlap(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
    found.extend(found.first().cloned().map(|mut i| {
        i.id = InstanceId::from("i-0000000000000f00d");
        i.details.addresses = i.private_ip.into_iter().collect();
        Instance { private_ip: Some([172, 16, 0, 9].into()), name_tag: None, private_dns: None, ..i }
    }));
    Ok(found)
}

/// Returns unrelated instances that have the nodes' names.
fn same_names(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
    for i in &mut found {
        i.name_tag = i.private_ip.map(|ip| ip.to_string());
        move_primary_address(i);
        i.details.addresses.clear();
    }
    Ok(found)
}

/// Gives an instance a new primary address, and keeps the old one as a secondary address.
fn move_primary_address(i: &mut Instance) {
    i.details.addresses = i.private_ip.into_iter().collect();
    i.private_ip = Some([172, 16, 0, u8::try_from(i.id.as_str().len()).unwrap()].into());
}

fn a_missing_one(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
    found.pop();
    Ok(found)
}

fn a_spot_instance(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
    found.iter_mut().for_each(|i| i.lifecycle = Some("spot".into()));
    Ok(found)
}

fn another_architecture(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
    found.iter_mut().for_each(|i| i.architecture = Some("arm64".into()));
    Ok(found)
}

fn no_credentials(_: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
    Err(FleetError {
        call: "DescribeInstances".to_owned(),
        class: CallClass::Denied,
        code: "NoCredentials".into(),
        message: "none found".into(),
        request_id: None,
    })
}

fn no_response(_: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
    Err(FleetError {
        call: "DescribeInstances".to_owned(),
        class: CallClass::Unknown,
        code: "Timeout".into(),
        message: "10 s".into(),
        request_id: None,
    })
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_is_rejected_unless_each_node_has_exactly_one_suitable_instance() {
    let table: [(AlterSearch, &str); 8] = [
        (a_duplicate, "severalInstances"),
        (an_overlap, "severalInstances"),
        (same_names, "noInstance"),
        (a_missing_one, "noInstance"),
        (a_spot_instance, "spotInstance"),
        (another_architecture, "architectureDiffers"),
        (no_credentials, "ec2Denied"),
        (no_response, "clusterNotObservable"),
    ];

    for (find, code) in table {
        let rig = Rig::new(quick_world(31));
        let altered = Rig { fleet: Arc::new(AlteredEc2 { inner: rig.fleet.clone(), find }), ..rig.share() };
        altered.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = altered.spawn(0);

        let stream = altered.until_end(Duration::from_secs(600)).await;
        let Some(End::Rejected(end)) = &stream.state().end else { panic!("{code}: {stream}") };
        assert!(end.reasons.iter().any(|r| r.code == code && !r.remedy.is_empty()), "{code}: {:?}", end.reasons);
        worker.abort();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_instance_is_identified_by_any_private_address_or_else_by_name() {
    fn by_secondary(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
        found.iter_mut().for_each(move_primary_address);
        Ok(found)
    }

    fn by_public_name(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
        for i in &mut found {
            i.name_tag = i.private_ip.map(|ip| ip.to_string());
            i.details.public_ip = i.private_ip;
            move_primary_address(i);
            i.details.addresses.clear();
        }
        Ok(found)
    }

    for find in [by_secondary as AlterSearch, by_public_name] {
        let rig = Rig::new(quick_world(33));
        let mut handle = rig.worker(0).clusters.values().next().unwrap().clone();
        handle.fleet = Arc::new(AlteredEc2 { inner: rig.fleet.clone(), find });
        let previewed = rig.preview(&handle, &request("m6i.xlarge"), &[]).await;
        assert_eq!(previewed.survey.reasons, vec![]);

        for member in previewed.survey.members.values() {
            let ip = member.address.host.parse().unwrap();
            let instance = rig.fleet.find(&Wanted::PrivateIps(vec![ip])).await.unwrap();
            assert_eq!(instance.iter().map(|i| &i.id).collect::<Vec<_>>(), [&member.instance.id]);
        }
    }
}

/// The pre-stop checks cover only the cluster being updated, so a stop could cost the other cluster its quorum.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_is_rejected_if_another_cluster_shares_its_instances() {
    // Only another port on a member's address counts as shared. Another machine, or the member itself, does not.
    let table = [
        (Address::new("10.0.1.2", 2114), true),
        (Address::new("10.0.1.9", 2113), false),
        (Address::new("10.0.1.2", 2113), false),
    ];

    for (address, is_shared) in table {
        let rig = Rig::new(quick_world(36));
        let mut worker = rig.worker(0);
        let prod = worker.clusters.values().next().unwrap().clone();
        let other = ClusterHandle { seeds: vec![address.clone()], ..prod.clone() };
        worker.clusters = Arc::new([("prod".into(), prod.clone()), ("other".into(), other)].into());
        let other_clusters = neighbours(&worker.clusters, &"prod".into());

        let resize = request("m6i.xlarge");
        let reasons = preview(&prod, &other_clusters, &*rig.log, &rig.clock, &Default::default(), &resize, &[])
            .await
            .assessment
            .reasons;
        let codes: Vec<&str> = reasons.iter().map(|r| r.code.as_str()).collect();
        assert_eq!(codes, if is_shared { vec!["sharedMachine"] } else { vec![] }, "{address}: {reasons:?}");

        if is_shared {
            rig.append(resize.into(), 1).await;
            let (worker, _stop) = rig.spawn_worker(worker);
            let stream = rig.until_end(Duration::from_secs(600)).await;
            assert_eq!(stream.expect_rejected().reasons, reasons, "the worker reports the same");
            worker.abort();
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_name_tag_names_a_node_only_if_it_is_unique() {
    fn all_alike(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
        found.iter_mut().for_each(|i| i.name_tag = Some("prod-eventstore".into()));
        Ok(found)
    }

    fn two_alike(mut found: Vec<Instance>) -> Result<Vec<Instance>, FleetError> {
        let second = found.iter_mut().filter(|i| i.name_tag.as_deref() == Some("esdb-2"));
        second.for_each(|i| i.name_tag = Some("esdb-1".into()));
        Ok(found)
    }

    // The configuration gives the same name to another node.
    let name_the_third_esdb_1 = |h: &mut ClusterHandle| h.nodes = [("esdb-1".into(), mapping(h, 2, 2))].into();
    let by_address = |n: usize| format!("10.0.1.{n}:2113");

    // The search results, the configuration, and the names that the four nodes get.
    let table: [(AlterSearch, Configure, [String; 4]); 3] = [
        (all_alike, |_| {}, [1, 2, 3, 4].map(by_address)),
        (two_alike, |_| {}, [by_address(1), by_address(2), "esdb-3".into(), "esdb-4".into()]),
        (Ok, name_the_third_esdb_1, [by_address(1), "esdb-1".into(), "esdb-2".into(), "esdb-4".into()]),
    ];

    for (find, configure, names) in table {
        let rig = Rig::new(quick_world(35));
        let mut handle = rig.worker(0).clusters.values().next().unwrap().clone();
        handle.fleet = Arc::new(AlteredEc2 { inner: rig.fleet.clone(), find });
        configure(&mut handle);

        let mut resize = request("m6i.xlarge");
        resize.nodes = Some(vec!["prod-eventstore".into()]);
        let previewed = rig.preview(&handle, &resize, &[]).await;
        assert_eq!(previewed.survey.members.keys().map(|n| n.to_string()).collect::<Vec<_>>(), names);

        // The shared name selects no node, and the refusal offers the real names.
        let [refused] = previewed.assessment.reasons.as_slice() else { panic!("{:?}", previewed.assessment.reasons) };
        assert_eq!(refused.code, "unknownNode", "{refused:?}");
        assert!(refused.wanted.contains(&names[0]), "{refused:?}");
    }
}

/// Maps the address of node `n` to the instance of node `instance_of`.
fn mapping(handle: &ClusterHandle, n: usize, instance_of: usize) -> NodeMapping {
    // The simulator numbers its instances from 10.
    let instance = InstanceId(format!("i-{:017x}", 10 + instance_of));
    NodeMapping { instance, address: Some(handle.seeds[n].clone()), address_translated: false }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_inconsistent_configuration_rejects_the_update() {
    let one_instance_for_two = |h: &mut ClusterHandle| {
        h.nodes = [("a".into(), mapping(h, 0, 0)), ("b".into(), mapping(h, 1, 0))].into();
    };
    let size_unknown = |h: &mut ClusterHandle| {
        h.voters = None;
        h.admin = Arc::new(LimitedNodes { inner: h.admin.clone(), resolves: |_| true });
    };
    let swapped = |h: &mut ClusterHandle| {
        h.nodes = [("a".into(), mapping(h, 0, 1)), ("b".into(), mapping(h, 1, 0))].into();
    };
    let other_types_only = |h: &mut ClusterHandle| h.policy.allowed_types = vec!["r6i.*".into()];

    let table: [(Configure, &str); 4] = [
        (one_instance_for_two, "oneInstanceTwoNodes"),
        (swapped, "instanceAddressDiffers"),
        (size_unknown, "votersUnknown"),
        (other_types_only, "typeNotAllowed"),
    ];

    for (configure, code) in table {
        let rig = Rig::new(quick_world(32));
        let mut worker = rig.worker(0);
        let mut handle = worker.clusters.values().next().unwrap().clone();
        configure(&mut handle);
        worker.clusters = Arc::new([("prod".into(), handle)].into());

        rig.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = rig.spawn_worker(worker);

        let stream = rig.until_end(Duration::from_secs(600)).await;
        let Some(End::Rejected(end)) = &stream.state().end else { panic!("{code}: {stream}") };
        let codes: BTreeSet<&str> = end.reasons.iter().map(|r| r.code.as_str()).collect();
        assert_eq!(codes, [code].into(), "{:?}", end.reasons);
        worker.abort();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_configured_instance_is_trusted_unless_an_address_contradicts_it() {
    // Each row gives the addresses for peers, those for clients, and the findings for two swapped instances. Behind NAT,
    // only the addresses for peers can contradict the configuration.
    let table: [(Spelling, Option<Spelling>, &[&str]); 3] = [
        (Spelling::Private, None, &["10.0.1.1:2113 resolves to 10.0.1.1", "10.0.1.2:2113 resolves to 10.0.1.2"]),
        (Spelling::Private, Some(Spelling::Translated), &["peers reach it at 10.0.1.1", "peers reach it at 10.0.1.2"]),
        (Spelling::Translated, Some(Spelling::Translated), &[]),
    ];

    for (peers, clients, findings) in table {
        let rig = Rig::shaped(quick_world(34), Shape::addressed(peers, peers, clients));
        let address_translated = clients.is_some();
        let mut handle = rig.worker(0).clusters.values().next().unwrap().clone();
        let node =
            |n: usize, instance_of: usize| NodeMapping { address_translated, ..mapping(&handle, n, instance_of) };
        let correct = [("a", node(0, 0)), ("b", node(1, 1)), ("c", node(2, 2)), ("d", node(3, 3))];
        let swapped = [("a".into(), node(0, 1)), ("b".into(), node(1, 0))];

        handle.nodes = correct.map(|(name, node)| (name.into(), node)).into();
        assert_eq!(survey_members(&handle, &Default::default()).await.reasons, []);

        handle.nodes.extend(swapped);
        let surveyed = survey_members(&handle, &Default::default()).await;
        assert_eq!(surveyed.reasons.len(), findings.len(), "{:?}", surveyed.reasons);
        for (reason, finding) in surveyed.reasons.iter().zip(findings) {
            assert_eq!(reason.code, "instanceAddressDiffers", "{reason:?}");
            assert!(reason.found.contains(finding), "{reason:?}");
        }

        if findings.is_empty() {
            assert_eq!(surveyed.members[&"a".into()].instance.id.as_str(), "i-0000000000000000b");
            assert_eq!(surveyed.members[&"b".into()].instance.id.as_str(), "i-0000000000000000a");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn finding_no_instances_at_all_is_one_error_that_names_the_region() {
    let rig = Rig::new(quick_world(37));
    let mut handle = rig.worker(0).clusters.values().next().unwrap().clone();
    handle.fleet = Arc::new(AlteredEc2 { inner: rig.fleet.clone(), find: |_| Ok(vec![]) });

    let surveyed = survey_members(&handle, &Default::default()).await;
    let [reason] = surveyed.reasons.as_slice() else { panic!("{:?}", surveyed.reasons) };
    assert_eq!(reason.code, "noInstance");
    assert_eq!(reason.found.as_str(), "EC2 in eu-west-1 has none of the 4 nodes");
    assert!(reason.remedy.contains("aws.region"), "{reason:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn member_names_that_do_not_resolve_are_reported_as_such() {
    let addresses = (1..=4).map(|n| Address::new(format!("es{n}.example.test"), 2113)).collect();
    let rig = Rig::new(WorldConfig { addresses, ..quick_world(38) });
    let mut handle = rig.worker(0).clusters.values().next().unwrap().clone();

    // The first name is resolved by another machine.
    handle.seeds.truncate(1);
    handle.admin = Arc::new(LimitedNodes { inner: rig.admin.clone(), resolves: |node| node.host.starts_with("es1.") });

    let assessment = rig.preview(&handle, &request("m6i.xlarge"), &[]).await.assessment;
    let reported = format!("{:?} {:?}", assessment.reasons, assessment.missing);
    assert!(
        reported.contains("cannot resolve es2.example.test, es3.example.test, es4.example.test on this machine"),
        "{reported}"
    );
    assert!(!reported.contains("noInstance"), "{reported}");
    assert!(!reported.contains("has not responded"), "{reported}");
}

/// Nodes that do not report the cluster size.
struct LimitedNodes {
    inner: Arc<dyn ClusterAdmin>,
    /// Whether a node's name resolves.
    resolves: fn(&Address) -> bool,
}

impl AdminWrapper for LimitedNodes {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.inner
    }

    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        assert!(call.kind != Kind::NodeChange, "discovery called {} on {}", call.name, call.target);
        response.await
    }

    async fn gossip(&self, n: &Address) -> Result<View, NodeError> {
        Ok(AdminWrapper::gossip_with_placeholders(self, n).await?.view)
    }

    async fn gossip_with_placeholders(&self, n: &Address) -> Result<Gossip, NodeError> {
        if !(self.resolves)(n) {
            return Err(NodeError::Other { node: n.clone(), what: "GET /gossip".into(), found: "no such name".into() });
        }
        self.inner.gossip_with_placeholders(n).await
    }

    async fn cluster_size(&self, _: &Address) -> Result<Option<u32>, NodeError> {
        Ok(None)
    }
}

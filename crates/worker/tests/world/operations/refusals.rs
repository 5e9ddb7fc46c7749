//! The refusals that protect what an update was not asked to change. Each has a way out, and none holds up a rollback or
//! an update that is under way.

use esdb_rollout_core::domain::ids::{InstanceType, Revision};
use esdb_rollout_core::domain::instance::{ACCEPTS_TAG, TypeInfo};
use esdb_rollout_core::plan::{Assessment, Waiver};
use esdb_rollout_core::ports::wrapper::FleetWrapper;
use esdb_rollout_core::ports::{EventLog, Fleet, FleetError};
use esdb_rollout_rig::{put_spec, quick_world};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::World;
use esdb_rollout_worker::preview;

use super::missing_nodes::{document, refusals, resize, rollback_of, warnings};
use super::*;
use crate::plan::failed;

type Change = fn(&mut World);

fn cluster(version: &str) -> Rig {
    Rig::new(WorldConfig { version: version.into(), ..quick_world(3) })
}

fn launch_by_terraform(w: &mut World) {
    (0..4).for_each(|n| w.set_client_token(n, "terraform-20260101"));
}

fn tag(w: &mut World, nodes: std::ops::Range<usize>, key: &str, value: &str) {
    for n in nodes {
        w.facts_mut().instances[n].details.tags.insert(key.into(), value.into());
    }
}

/// An EC2 that refuses to describe the instances' current type.
struct DeniesCurrentType(Arc<dyn Fleet>);

impl FleetWrapper for DeniesCurrentType {
    fn inner(&self) -> &dyn Fleet {
        &*self.0
    }

    async fn type_info(&self, instance_type: &InstanceType) -> Result<Option<TypeInfo>, FleetError> {
        if instance_type.as_str() == "m6i.large" {
            return Err(failed("DescribeInstanceTypes", "UnauthorizedOperation"));
        }
        self.0.type_info(instance_type).await
    }
}

fn denying_current_type(rig: &Rig) -> Rig {
    Rig { fleet: Arc::new(DeniesCurrentType(rig.fleet.clone())), ..rig.share() }
}

async fn plan(rig: &Rig, spec: Spec, fields: Value, waived: &[&str]) -> Assessment {
    let waiver = |check: &&str| Waiver {
        revision: Revision(1),
        check: check.to_string(),
        node: None,
        until: None,
        by: Some("ada".into()),
        why: Some("accepted".into()),
    };
    let waivers: Vec<_> = waived.iter().map(waiver).collect();
    let handle = rig.worker(0).clusters[&"prod".into()].clone();
    let request = serde_json::from_value(document(&spec, fields)).unwrap();
    preview(&handle, &Default::default(), &*rig.log, &rig.clock, &spec.into(), &request, &waivers).await.assessment
}

fn refused_checks(assessment: &Assessment) -> BTreeSet<&str> {
    assert!(assessment.missing.is_empty(), "{:?}", assessment.missing);
    assessment.reasons.iter().map(|reason| reason.code.as_str()).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn one_plan_lists_every_refusal_with_its_waiver_and_a_rollback_needs_none() {
    let codes = ["infrastructureAsCode", "instanceStoreData", "serverCrashLoop"];
    let rig = denying_current_type(&cluster("26.0.0"));
    rig.world.with(launch_by_terraform);

    let refused = plan(&rig, resize(), json!({}), &[]).await;
    assert_eq!(refused_checks(&refused), codes.into());
    for reason in &refused.reasons {
        assert_contains(&reason.remedy, &[&format!("`--waive {} --why REASON`", reason.code)]);
    }
    assert_eq!(refused_checks(&plan(&rig, resize(), json!({}), &codes).await), [].into());

    let rollback = rollback_of(rig.update);
    assert_eq!(refused_checks(&plan(&rig, rollback, json!({}), &[]).await), [].into());

    // A restart starts a stopped node.
    rig.world.with(|w| w.stop_instances(&[w.instance_of(0).clone()]).unwrap());
    sleep(seconds(60)).await;
    let start = plan(&rig, Spec::new(Operation::Restart), json!({ "nodes": ["esdb-1"] }), &[]).await;
    assert_eq!(refused_checks(&start), [].into());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stricter_check_is_not_repeated_before_each_node() {
    let rig = cluster("24.10.14");
    start(&rig, &resize()).await;
    let first_worker = Shell::new(&rig).worker(&rig, 0, &[]);
    rig.until("NodeUpdated", 1).await;

    // The next worker has none of the first one's responses.
    drop(first_worker);
    rig.world.with(|w| tag(w, 0..4, "ManagedBy", "terraform"));
    let _worker = Shell::new(&rig).worker(&denying_current_type(&rig), 1, &[]);
    rig.until_end(LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn infrastructure_code_refuses_a_resize_unless_it_cannot_harm_or_every_instance_accepts() {
    // What else is true of Terraform's instances, the operation, and whether the plan refuses or warns.
    let table: [(Change, Spec, bool, bool); 6] = [
        (|_| {}, resize(), true, false),
        (|w| tag(w, 0..4, ACCEPTS_TAG, "infrastructureAsCode"), resize(), false, false),
        (|w| tag(w, 0..3, ACCEPTS_TAG, "infrastructureAsCode"), resize(), true, false),
        (|w| tag(w, 0..4, ACCEPTS_TAG, "stopProtection"), resize(), true, false),
        (|w| tag(w, 0..4, "aws:cloudformation:stack-name", "db"), resize(), false, true),
        (|w| tag(w, 0..4, "ManagedBy", "terraform"), Spec::new(Operation::Restart), false, true),
    ];

    for (n, (change, spec, refuses, warns)) in table.into_iter().enumerate() {
        let rig = cluster("24.10.14");
        rig.world.with(launch_by_terraform);
        rig.world.with(change);

        let assessment = plan(&rig, spec, json!({}), &[]).await;
        assert_eq!(refusals(&assessment).contains("infrastructureAsCode"), refuses, "row {n}");
        assert_eq!(warnings(&assessment).contains("infrastructureAsCode"), warns, "row {n}");
        rig.world.stop();
    }

    // Only the selected instances need the tag.
    let rig = cluster("24.10.14");
    rig.world.with(launch_by_terraform);
    rig.world.with(|w| tag(w, 0..3, ACCEPTS_TAG, "infrastructureAsCode"));
    assert_eq!(plan(&rig, resize(), json!({}), &[]).await.reasons[0].found, "esdb-4 managed by Terraform");
    let of_tagged = plan(&rig, resize(), json!({ "nodes": ["esdb-1"] }), &[]).await;
    assert!(!(refusals(&of_tagged) + &warnings(&of_tagged)).contains("infrastructureAsCode"));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_release_with_a_crash_loop_is_restarted_only_to_upgrade_it() {
    let upgrade_to = |version: &str| {
        let mut run = Run::of("upgrade");
        run.expect_version = Some(version.into());
        Spec::new(Operation::Run(run))
    };
    let table = [
        ("25.1.0", resize(), true),
        ("25.1.2.1", Spec::new(Operation::Reboot), true),
        ("26.0.0", patch(), true),
        ("26.0.0", upgrade_to("26.0"), true),
        ("24.10.14", upgrade_to("26.0.0"), true),
        ("26.0.0", upgrade_to("26.0.3"), false),
        ("25.1.1", upgrade_to("26.1"), false),
        ("26.0.0", Spec::new(Operation::Scavenge(Default::default())), false),
        ("25.1.3", resize(), false),
        ("26.0.1", resize(), false),
    ];

    for (version, spec, refuses) in table {
        let rig = cluster(version);
        let assessment = plan(&rig, spec.clone(), json!({}), &[]).await;
        assert_eq!(refused_checks(&assessment).contains("serverCrashLoop"), refuses, "{version}: {spec:?}");
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_result_names_each_public_address_that_a_stop_has_released() {
    let rig = cluster("24.10.14");
    rig.world.with(|w| {
        for (n, is_elastic) in [(0, false), (1, true)] {
            let details = &mut w.facts_mut().instances[n].details;
            details.public_ip = Some([192, 0, 2, 10 + n as u8].into());
            details.elastic_ip = is_elastic;
        }
    });
    start(&rig, &resize()).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    let warnings = rig.until_end(LIMIT).await.assert_completed().status()["warnings"].clone();
    assert_eq!(warnings.as_array().map(Vec::len), Some(1), "{warnings}");
    assert_contains(warnings, &["the stop of esdb-1 released its public address 192.0.2.10"]);
}

/// The configuration of a worker whose event store is not the cluster.
struct SeparateStore {
    cluster: Arc<dyn EventLog>,
    allows_writes: bool,
}

#[async_trait]
impl Commands for SeparateStore {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        unreachable!("{run:?}")
    }

    fn client(&self, _: &ClusterName) -> Option<Arc<dyn EventLog>> {
        Some(self.cluster.clone())
    }

    fn may_write_to(&self, _: &ClusterName) -> bool {
        self.allows_writes
    }

    async fn run(&self, job: Job) -> RunResult {
        unreachable!("{:?}", job.run)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_probe_makes_the_first_write_to_a_cluster_only_with_consent() {
    // The configuration, the stream that the cluster has, and the verdict.
    let table =
        [(false, "order-1", "rejected"), (true, "order-1", "completed"), (false, "probeWrites-web-1", "completed")];

    for (allows_writes, existing, verdict) in table {
        let rig = cluster("24.10.14");
        let probed = Rig::new(quick_world(4));
        append(&probed, existing, Expected::NoStream, "Written", json!({})).await;

        let mut spec = resize();
        spec.probe = Some(Default::default());
        let mut data = document(&spec, json!({ "nodes": ["esdb-4"] }));
        put_spec(&spec, &mut data);
        append_request(&rig, data).await;
        let commands = SeparateStore { cluster: probed.log.clone(), allows_writes };
        let (task, stop) = rig.spawn_with(rig.worker(0), Arc::new(commands));
        let _worker = Process { task, stop };

        let stream = rig.until_end(LIMIT).await.assert_verdict(verdict);
        let has_written = probed.world.with(|w| w.committed()).iter().any(|r| r.stream == "probeWrites-worker-w1");
        assert_eq!(has_written, verdict == "completed", "{stream}");
        if verdict == "rejected" {
            let reason = &stream.expect_rejected().reasons[0];
            assert_eq!(reason.code, "firstWrite");
            assert_contains(&reason.remedy, &["`allow_writes = true`"]);
        }
        rig.world.stop();
        probed.world.stop();
    }
}

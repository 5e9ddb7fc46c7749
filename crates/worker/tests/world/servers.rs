//! Behaviour that depends on the server: its version, its license, and the warnings about an upgrade.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::{Address, ClusterName, UpdateId};
use esdb_rollout_core::domain::license::License;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::*;
use esdb_rollout_core::event::{HookNames, LicenseStatus, Operation, Run, Spec};
use esdb_rollout_core::plan::{Assessment, ResolvedSpec};
use esdb_rollout_core::ports::wrapper::AdminWrapper;
use esdb_rollout_core::ports::{ClusterAdmin, Expected, NewEvent, NodeError};
use esdb_rollout_core::update::History;
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::LicenseServer;
use esdb_rollout_store::reads::read_history;
use esdb_rollout_views::plan::PlanView;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout_worker::{Commands, Job, Neighbours, RunResult, Terms, preview};
use serde_json::json;

const LIMIT: Duration = Duration::from_secs(3 * 3600);

/// A cluster of m6i.large instances, which have two vCPUs.
fn cluster(version: &str, licensed_vcpus: Option<u32>) -> Rig {
    let types = ["m6i.large", "m6a.large", "r6i.large", "m6i.xlarge"];
    let offered_types = types.map(|name| (name.to_owned(), "x86_64".to_owned())).to_vec();
    let rig = Rig::new(WorldConfig { version: version.into(), offered_types, ..quick_world(26) });
    if let Some(limit) = licensed_vcpus {
        rig.world.with(|w| w.install_license(limit));
    }
    rig
}

fn restart() -> UpdateRequested {
    UpdateRequested { spec: Spec::new(Operation::Restart), target_instance_type: None, ..request("m6i.large") }
}

async fn assess(rig: &Rig, operation: Operation, request: &UpdateRequested) -> Assessment {
    let handle = rig.worker(0).clusters.values().next().unwrap().clone();
    let spec = ResolvedSpec::from(Spec::new(operation));
    preview(&handle, &Neighbours::new(), &*rig.log, &rig.clock, &spec, request, &[]).await.assessment
}

/// The findings of one check that did not pass.
fn findings<'a>(assessment: &'a Assessment, code: &str) -> Vec<&'a str> {
    let checks = assessment.checks.iter().filter(|c| c.code == code && c.outcome != Some(CheckOutcome::Passed));
    checks.map(|check| check.found.as_str()).collect()
}

pub async fn history(rig: &Rig) -> History {
    read_history(&*rig.log, rig.update, Moment::default()).await.unwrap()
}

async fn status(rig: &Rig) -> UpdateStatus {
    UpdateStatus::in_history(rig.update, &history(rig).await, &LiveObservations::default(), rig.clock.wall())
}

/// The license status that each `CaughtUp` recorded, in order.
async fn recorded_licenses(rig: &Rig) -> Vec<LicenseStatus> {
    let history = history(rig).await;
    let licenses = history.recorded().iter().filter_map(|recorded| match recorded.event()? {
        Event::CaughtUp(caught_up) => Some(caught_up.checked_license.as_ref()?.license),
        _ => None,
    });
    licenses.collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn plan_warns_only_if_a_licensed_machine_changes_its_vcpus_or_memory() {
    let change = |to: &str| format!("the license counts a change from 2 vCPUs and 8 GB to {to} as a new machine");

    // The licensed vCPUs, the target type, the fallback type, and the finding for each of the four nodes.
    for (license, target, fallback, expected) in [
        (Some(64), "m6i.xlarge", None, Some(change("4 vCPUs and 16 GB"))),
        (Some(64), "r6i.large", None, Some(change("2 vCPUs and 16 GB"))),
        (Some(64), "m6a.large", Some("r6i.large"), Some(change("2 vCPUs and 16 GB"))),
        (Some(64), "m6a.large", None, None),
        (None, "m6i.xlarge", None, None),
    ] {
        let request = UpdateRequested { fallback_types: fallback.map(|t| vec![t.into()]), ..request(target) };
        let assessment = assess(&cluster("26.0.3", license), Operation::Resize, &request).await;

        let expected: Vec<&str> = expected.iter().flat_map(|found| [found.as_str(); 4]).collect();
        assert_eq!(findings(&assessment, "licensedMachineChanges"), expected, "{license:?} {target}");
        assert!(assessment.reasons.is_empty(), "{:?}", assessment.reasons);
    }

    // The warning does not affect the digest.
    let digest = async |license| {
        assess(&cluster("26.0.3", license), Operation::Resize, &request("m6i.xlarge")).await.plan.unwrap().digest
    };
    assert_eq!(digest(Some(64)).await, digest(None).await);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn plan_reports_rebuilt_secondary_indexes() {
    // The running version, the command's `version` argument, its expected version, and whether indexes are rebuilt.
    for (version, argument, expected_version, rebuilds) in [
        ("24.10.14", Some("26.0.3"), None, true),
        ("24.10.14", None, Some("26.0"), true),
        ("23.10.5.0", Some("24.10.14"), None, false),
        ("26.0.1", Some("26.0.3"), None, false),
        ("26.0.3", Some("26.1.0"), None, false),
        ("26.0.3", Some("26.2.2"), None, false),
        ("26.1.2", None, Some("26.2"), false),
        ("25.1.4", Some("26.0.3"), None, false),
        ("25.1.4", Some("26.2.2"), None, true),
        ("26.1.2", Some("26.3.0"), None, true),
        ("24.10.14", Some("latest"), None, false),
        ("26.2.3", None, None, false),
    ] {
        let mut run = Run::of("upgrade");
        run.arguments.extend(argument.map(|target| ("version".to_owned(), target.to_owned())));
        run.expect_version = expected_version.map(str::to_owned);

        let assessment = assess(&cluster(version, None), Operation::Run(run), &restart()).await;
        assert_eq!(!findings(&assessment, "secondaryIndexes").is_empty(), rebuilds, "{version} to {argument:?}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn plan_refuses_if_the_version_to_install_is_not_the_expected_one() {
    for (argument, expected, differs) in [
        ("24.10.14", "24.10.13", true),
        ("26.0.3", "24.10", true),
        ("24.10.14", "24.10", false),
        ("24.10", "24.10.14", false),
        ("24.10.14-1", "24.10.14.0", false),
        ("latest", "24.10", false),
    ] {
        let mut run = Run::of("upgrade");
        run.arguments.insert("version".into(), argument.into());
        run.expect_version = Some(expected.into());

        let assessment = assess(&cluster("24.10.1", None), Operation::Run(run), &restart()).await;
        assert_eq!(assessment.reasons.iter().any(|r| r.code == "expectedVersionDiffers"), differs, "{argument}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn plan_names_what_a_scavenge_cannot_clean() {
    for (version, has_archiver, index_findings) in [("24.10.14", false, 0), ("25.0.1", true, 0), ("26.0.3", false, 4)] {
        let rig = cluster(version, None);
        if has_archiver {
            rig.world.with(|w| w.make_archiver(3));
        }

        let assessment = assess(&rig, Operation::Scavenge(Default::default()), &restart()).await;
        let warned: Vec<_> = assessment.warnings().map(|c| (&*c.code, c.node.as_ref().map(|n| n.as_str()))).collect();
        let expected = if has_archiver { vec![("scavengeArchiver", Some("esdb-4"))] } else { vec![] };
        assert_eq!(warned, expected, "{version}");
        assert_eq!(findings(&assessment, "scavengeIndexes").len(), index_findings, "{version}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn plan_and_status_show_the_server_versions_during_an_upgrade() {
    let rig = cluster("24.10.14", None);
    let request = restart();
    let spec = Spec::new(Operation::Restart).into();
    let assessment = assess(&rig, Operation::Restart, &request).await;
    let plan = PlanView::new(&request, spec, &assessment, vec![], HookNames::default(), None, rig.clock.wall());
    assert!(plan.text(true).contains("\nVersions      24.10.14\n"), "{}", plan.text(true));
    assert_eq!(json!(plan)["serverVersions"]["esdb-4"], "24.10.14");

    rig.world.with(|w| (0..4).for_each(|n| w.install(n, "26.0.3")));
    rig.append(request.into(), 1).await;
    let _worker = rig.spawn(0);

    rig.until("NodeUpdated", 1).await;
    let mixed = status(&rig).await;
    let line = "\nserver versions: 24.10.14 on esdb-1, esdb-2, esdb-3; 26.0.3 on esdb-4, as last recorded\n";
    assert!(mixed.to_string().contains(line), "{mixed}");
    let versions = json!({ "esdb-1": "24.10.14", "esdb-2": "24.10.14", "esdb-3": "24.10.14", "esdb-4": "26.0.3" });
    assert_eq!(json!(mixed)["serverVersions"], versions);

    rig.until_end(LIMIT).await;
    let ended = status(&rig).await.to_string();
    assert!(ended.contains("\nserver version: 26.0.3, when the update ended\n"), "{ended}");
}

/// The simulated nodes catch up before they have validated their license.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_resize_records_each_valid_license_in_released_event_types() {
    for (license, expected) in [(Some(4), vec![LicenseStatus::Valid; 4]), (None, vec![])] {
        let rig = cluster("26.0.3", license);
        let stream = rig.run_to_end(request("m6i.xlarge"), LIMIT).await.assert_completed();
        assert_eq!(recorded_licenses(&rig).await, expected, "{stream}");
        assert!(status(&rig).await.progress.warnings.is_empty());
        assert!(stream.recorded().iter().all(|recorded| recorded.event().unwrap().kind() != Kind::Feature));
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lost_license_pauses_the_update_after_a_takeover_and_a_rollback_restores_it() {
    // The license covers the old type's two vCPUs, but not the new type's four.
    let rig = cluster("26.0.3", Some(2));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (first, _stop) = rig.spawn(0);

    rig.until("NodeRejoined", 1).await;
    first.abort();
    let _second = rig.spawn(1);

    rig.until("UpdatePaused", 1).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    let paused = status(&rig).await;
    assert_eq!(paused.trouble.as_ref().and_then(|trouble| trouble.node.clone()), Some("esdb-4".into()), "{paused}");
    for text in ["esdb-4: the server has no valid license; check its log", "WARNING: serverLicense: esdb-4 rejoined"] {
        assert!(paused.to_string().contains(text), "{paused}");
    }
    assert_eq!(rig.world.with(|w| (0..4).filter(|n| !w.license(*n).is_present()).count()), 1);

    rig.append(RollbackRequested::default().into(), 2).await;
    let stream = rig.until_end(LIMIT).await;
    stream.expect_cancelled();
    assert_eq!(recorded_licenses(&rig).await, [LicenseStatus::Invalid, LicenseStatus::Valid]);
    assert!(rig.world.with(|w| (0..4).all(|n| w.license(n).is_present())));
}

/// A licensed cluster whose nodes do not reach the vendor.
fn without_vendor(license_server: LicenseServer) -> Rig {
    let rig = cluster("26.0.3", Some(64));
    rig.world.with(|w| w.set_license_server(license_server));
    rig
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_new_machine_with_a_temporary_license_pauses_the_update_until_it_is_resumed() {
    // This type changes only the memory.
    let rig = without_vendor(LicenseServer::Lost);
    rig.append(request("r6i.large").into(), 1).await;
    let (first, _stop) = rig.spawn(0);

    // The next worker knows only from the plan that the license was valid.
    rig.until("NodeRejoined", 1).await;
    first.abort();
    let _second = rig.spawn(1);
    tokio::time::sleep(Duration::from_secs(600)).await;

    let paused = status(&rig).await.to_string();
    assert_eq!(rig.read().await.count("NodeSelected"), 1, "{paused}");
    for text in ["serverLicense", "temporary", "esdb-rollout resume"] {
        assert!(paused.contains(text), "{paused}");
    }

    rig.world.with(|w| w.set_license_server(LicenseServer::Reachable));
    rig.append(ResumeRequested::default().into(), 2).await;
    rig.until_end(LIMIT).await.assert_completed();
    let valid = LicenseStatus::Valid;
    assert_eq!(recorded_licenses(&rig).await, [LicenseStatus::Invalid, valid, valid, valid]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_temporary_license_counts_unless_a_resize_replaces_a_validated_machine() {
    let of_the_same_size = UpdateRequested { fallback_types: Some(vec!["r6i.large".into()]), ..request("m6a.large") };
    let mut rollback = request("m6i.xlarge");
    rollback.spec.rollback_of = Some(UpdateId(uuid::Uuid::from_u128(9)));

    for (license_server, request) in [
        (LicenseServer::NeverReached, request("m6i.xlarge")),
        (LicenseServer::Lost, of_the_same_size),
        (LicenseServer::Lost, restart()),
        (LicenseServer::Lost, rollback),
    ] {
        let rig = without_vendor(license_server);
        let stream = rig.run_to_end(request, LIMIT).await.assert_completed();
        assert_eq!(recorded_licenses(&rig).await, [LicenseStatus::Valid; 4], "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_wait_for_a_validated_license_ends_with_it_or_with_a_cancellation_or_rollback() {
    for command in [None, Some(CancelRequested::default().into()), Some(RollbackRequested::default().into())] {
        let rig = without_vendor(LicenseServer::Lost);
        rig.append(request("m6i.xlarge").into(), 1).await;
        let _worker = rig.spawn(0);

        rig.until("NodeRejoined", 1).await;
        tokio::time::sleep(Duration::from_secs(40)).await;
        assert_eq!(recorded_licenses(&rig).await, []);

        let verdict = if command.is_some() { "cancelled" } else { "completed" };
        match command {
            Some(command) => rig.append(command, 2).await,
            None => rig.world.with(|w| w.set_license_server(LicenseServer::Reachable)),
        }
        tokio::time::sleep(Duration::from_secs(15)).await;
        assert_ne!(recorded_licenses(&rig).await, []);
        rig.until_end(LIMIT).await.assert_verdict(verdict);
    }
}

/// Nodes that respond to `GET /license` with 401 while `denies` is set.
struct DenyingNodes {
    inner: Arc<dyn ClusterAdmin>,
    denies: Arc<AtomicBool>,
}

impl AdminWrapper for DenyingNodes {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.inner
    }

    async fn license(&self, n: &Address) -> Result<License, NodeError> {
        if self.denies.load(Ordering::Relaxed) {
            return Err(NodeError::Status { node: n.clone(), what: "GET /license".into(), status: 401 });
        }
        self.inner.license(n).await
    }
}

/// A command that restarts nothing.
struct Inspect;

#[async_trait]
impl Commands for Inspect {
    fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
        Ok(Terms::new(Duration::from_secs(600), false))
    }

    async fn run(&self, _: Job) -> RunResult {
        tokio::time::sleep(Duration::from_secs(300)).await;
        RunResult::default()
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_briefly_unreadable_license_is_awaited_although_the_node_did_not_restart() {
    let mut rig = cluster("26.0.3", Some(4));
    let denies = Arc::new(AtomicBool::new(false));
    rig.admin = Arc::new(DenyingNodes { inner: rig.admin.clone(), denies: denies.clone() });

    let data = json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "inspect" } });
    let id = uuid::Uuid::from_u128(1);
    let request = NewEvent { id, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    rig.log.append(&rig.update.stream(), Expected::NoStream, vec![request]).await.unwrap();
    let (_, _stop) = rig.spawn_with(rig.worker(0), Arc::new(Inspect));

    rig.until("TaskEnded", 1).await;
    denies.store(true, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(60)).await;
    denies.store(false, Ordering::Relaxed);
    rig.until("CaughtUp", 1).await;
    assert_eq!(recorded_licenses(&rig).await, [LicenseStatus::Valid]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unreadable_license_is_unknown_and_pauses_the_update_until_it_is_resumed() {
    let mut rig = cluster("26.0.3", Some(4));
    let denies = Arc::new(AtomicBool::new(true));
    rig.admin = Arc::new(DenyingNodes { inner: rig.admin.clone(), denies: denies.clone() });

    let assessment = assess(&rig, Operation::Resize, &request("m6i.xlarge")).await;
    assert!(findings(&assessment, "licensedMachineChanges")[0].starts_with("cannot read the license: "));

    denies.store(false, Ordering::Relaxed);
    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = rig.spawn(0);

    rig.until("NodeSelected", 1).await;
    denies.store(true, Ordering::Relaxed);
    rig.until("UpdatePaused", 1).await;
    assert!(status(&rig).await.to_string().contains("license could not be read (10.0.1.4:2113 returned status 401"));

    denies.store(false, Ordering::Relaxed);
    rig.append(ResumeRequested::default().into(), 2).await;
    rig.until_end(LIMIT).await.assert_completed();
    let valid = LicenseStatus::Valid;
    assert_eq!(recorded_licenses(&rig).await, [LicenseStatus::Unknown, valid, valid, valid]);
}

//! Commands that install a server version: their plan, and what follows their first node.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::{Address, ClusterName};
use esdb_rollout_core::domain::survey_details::NodeOptions;
use esdb_rollout_core::event::*;
use esdb_rollout_core::plan::{Assessment, ResolvedSpec, Waiver};
use esdb_rollout_core::ports::wrapper::AdminWrapper;
use esdb_rollout_core::ports::{ClusterAdmin, NodeError};
use esdb_rollout_core::update::follow_up::{Instruction, Meaning, Recent, Verb, resolve};
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::{LicenseServer, SimWorld, World};
use esdb_rollout_store::tracked::Tracked;
use esdb_rollout_views::plan::PlanView;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout_worker::{Commands, Job, Neighbours, RunResult, Terms, preview, resolve_spec};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::servers::history;

const LIMIT: Duration = Duration::from_hours(3);

/// `inspect` restarts nothing. Any other command installs a version, restarts the server, and then calls `after`.
struct Installer {
    world: SimWorld,
    version: &'static str,
    after: fn(&mut World, usize),
}

#[async_trait]
impl Commands for Installer {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        Ok(Terms::new(Duration::from_secs(60), run.command != "inspect"))
    }

    async fn run(&self, job: Job) -> RunResult {
        self.world.with(|w| {
            let n = (0..w.node_count()).find(|n| *w.instance_of(*n) == job.instance).unwrap();
            w.install(n, self.version);
            w.kill(n);
            (self.after)(w, n);
        });
        RunResult::new(None, vec!["replaced the root volume; the old one is `vol-0old`".into()])
    }
}

fn installer(rig: &Rig, version: &'static str) -> Installer {
    Installer { world: rig.world.clone(), version, after: |_, _| {} }
}

fn cluster(version: &str) -> Rig {
    let rig = Rig::new(WorldConfig { version: version.into(), ..quick_world(26) });
    rig.world.with(|w| w.has_run_for(Duration::from_hours(1)));
    rig
}

fn request(fields: Value) -> UpdateRequested {
    let mut request = json!({ "cluster": "prod", "strategy": "Command" });
    request.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::from_value(request).unwrap()
}

fn upgrade(version: &str) -> UpdateRequested {
    request(json!({ "run": { "command": "upgrade", "arguments": { "version": version } } }))
}

fn waiver(check: &str) -> CheckWaived {
    serde_json::from_value(json!({ "answers": 0, "check": check, "why": "tested" })).unwrap()
}

fn resolved(rig: &Rig, request: &UpdateRequested) -> ResolvedSpec {
    resolve_spec(&request.spec, &request.cluster, &installer(rig, ""))
}

async fn assess_as(rig: &Rig, spec: &ResolvedSpec, request: &UpdateRequested, waived: &[CheckWaived]) -> Assessment {
    let handle = rig.worker(0).clusters.values().next().unwrap().clone();
    let waivers = Vec::from_iter(waived.iter().map(|waived| Waiver::of(waived.answers, waived).unwrap()));
    preview(&handle, &Neighbours::new(), &*rig.log, &rig.clock, spec, request, &waivers).await.assessment
}

async fn assess(rig: &Rig, request: &UpdateRequested) -> Assessment {
    assess_as(rig, &resolved(rig, request), request, &[]).await
}

/// What a check does to the plan.
fn effect(assessment: &Assessment, code: &str) -> &'static str {
    if assessment.reasons.iter().any(|reason| reason.code == code) {
        "refuses"
    } else if assessment.warnings().any(|check| check.code == code) {
        "warns"
    } else if assessment.checks.iter().any(|check| check.code == code && check.outcome != Some(CheckOutcome::Passed)) {
        "notes"
    } else {
        "nothing"
    }
}

fn hours_from(now: Timestamp, hours: i64) -> Timestamp {
    now + SignedDuration::from_hours(hours)
}

/// Gives the replica another version.
async fn upgrade_the_replica(rig: &Rig, version: &str) {
    rig.world.with(|w| w.install(3, version));
    rig.world.with(|w| w.kill(3));
    tokio::time::sleep(Duration::from_secs(60)).await;
}

async fn status(rig: &Rig) -> String {
    let history = history(rig).await;
    UpdateStatus::in_history(rig.update, &history, &LiveObservations::default(), rig.clock.wall()).to_string()
}

fn versions(rig: &Rig) -> Vec<String> {
    rig.world.with(|w| (0..4).map(|n| w.server_version(n).to_owned()).collect())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_argument_of_a_restarting_command_is_its_expected_version() {
    for (command, argument, named, expected, downgrade) in [
        ("upgrade", "26.0.4", None, Some("26.0.4"), "nothing"),
        ("upgrade", "26.0.3", None, Some("26.0.3"), "nothing"),
        ("upgrade", "26.0.2", None, Some("26.0.2"), "refuses"),
        ("upgrade", "24.10.14", None, Some("24.10.14"), "refuses"),
        ("upgrade", "24.10.14", Some("26.0"), Some("26.0"), "nothing"),
        ("upgrade", "26.0.2", Some("26"), Some("26.0.2"), "refuses"),
        ("upgrade", "24.10", None, None, "nothing"),
        ("upgrade", "24.10.14-1", None, None, "nothing"),
        ("upgrade", "23.9.1", None, None, "nothing"),
        ("inspect", "24.10.14", None, None, "nothing"),
    ] {
        let rig = cluster("26.0.3");
        let run = json!({ "command": command, "arguments": { "version": argument }, "expectVersion": named });
        let request = request(json!({ "run": run }));
        assert_eq!(resolved(&rig, &request).expected_version(), expected, "{run}");
        assert_eq!(effect(&assess(&rig, &request).await, "laterVersionInstalled"), downgrade, "{run}");
    }

    let rig = cluster("26.0.3");
    let request = upgrade("26.0.4");
    let assessment = assess(&rig, &request).await;
    let spec = resolved(&rig, &request);
    let plan = PlanView::new(&request, spec, &assessment, vec![], HookNames::default(), None, rig.clock.wall());
    assert_eq!(plan.text(false).matches("26.0.3 → 26.0.4").count(), 4, "{}", plan.text(false));

    rig.append(request.into(), 1).await;
    let _worker = rig.spawn_with(rig.worker(0), Arc::new(installer(&rig, "26.0.5")));
    rig.until_end(LIMIT).await.expect_failed();
    assert_eq!(versions(&rig), ["26.0.3", "26.0.3", "26.0.3", "26.0.5"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn another_release_line_needs_a_recent_backup_of_one_node() {
    type Change = fn(&mut World, Timestamp);
    let second_volume: Change = |w, now| {
        w.back_up(1, now);
        let volumes = &mut w.facts_mut().instances[1].volumes;
        volumes.push(volumes[0].clone());
        volumes[1].id = "vol-index".into();
    };
    let pending: Change = |w, now| {
        w.back_up(1, now);
        w.facts_mut().snapshots[0].is_completed = false;
    };
    let denied: Change = |w, now| {
        w.back_up(1, now);
        w.facts_mut().denied.insert("DescribeSnapshots".into());
    };
    let cases: [(Change, Option<&str>); 6] = [
        (|w, now| w.back_up(1, hours_from(now, -47)), None),
        (|w, now| w.back_up(1, hours_from(now, -49)), Some("`aws ec2 create-snapshots")),
        (|_, _| {}, Some("back up esdb-2")),
        (second_volume, Some("`aws ec2 create-snapshots")),
        (pending, Some("wait until its snapshots are completed")),
        (denied, Some("esdb-rollout policy")),
    ];

    let request = upgrade("26.1.3");
    let mut digests = Vec::new();
    for (change, remedy) in cases {
        let rig = cluster("26.0.3");
        rig.world.with(|w| change(w, rig.clock.wall()));

        let assessment = assess(&rig, &request).await;
        match (assessment.reasons.as_slice(), remedy) {
            ([], None) => {}
            ([only], Some(remedy)) => {
                assert!(only.code == "noRecentBackup" && only.remedy.contains(remedy), "{only:?}")
            }
            (reasons, _) => panic!("{remedy:?}: {reasons:?}"),
        }
        digests.push(assessment.plan.unwrap().digest);

        let waived = assess_as(&rig, &resolved(&rig, &request), &request, &[waiver("noRecentBackup")]).await;
        assert_eq!(waived.refusals(), []);
    }
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_a_move_to_another_release_line_asks_for_snapshots() {
    let rig = cluster("26.0.3");
    let handle = rig.worker(0).clusters.values().next().unwrap().clone();
    for (request, asks) in [
        (esdb_rollout_rig::request("m6i.xlarge"), false),
        (request(json!({ "strategy": "Ec2InstanceRestart" })), false),
        (request(json!({ "run": { "command": "patch" } })), false),
        (upgrade("26.0.4"), false),
        (upgrade("26.1.3"), true),
        (request(json!({ "run": { "command": "image", "expectVersion": "27" } })), true),
    ] {
        let spec = resolved(&rig, &request);
        let preview = preview(&handle, &Neighbours::new(), &*rig.log, &rig.clock, &spec, &request, &[]).await;
        assert_eq!(preview.survey.inspection.backups.is_some(), asks, "{request:?}");
        assert_eq!(effect(&preview.assessment, "noRecentBackup") == "refuses", asks, "{request:?}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_backup_and_the_license_refuse_neither_a_waiting_booking_nor_an_upgrade_under_way() {
    let rig = cluster("26.1.3");
    let effects = |assessment: Assessment| ["noRecentBackup", "noLicense"].map(|code| effect(&assessment, code));
    assert_eq!(effects(assess(&rig, &upgrade("26.2.3")).await), ["refuses", "refuses"]);

    // Today's backup is too old by then.
    rig.world.with(|w| w.back_up(1, rig.clock.wall()));
    let booking = UpdateRequested { not_before: Some(hours_from(rig.clock.wall(), 72)), ..upgrade("26.2.3") };
    assert_eq!(effects(assess(&rig, &booking).await), ["warns", "warns"]);
    let in_advance = resolved(&rig, &booking).counted_as_due();
    assert_eq!(effects(assess_as(&rig, &in_advance, &booking, &[]).await), ["refuses", "refuses"]);

    rig.world.with(|w| w.facts_mut().snapshots.clear());
    upgrade_the_replica(&rig, "26.2.3").await;
    assert_eq!(effects(assess(&rig, &upgrade("26.2.3")).await), ["nothing", "warns"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_move_to_26_2_needs_a_license() {
    for (version, target, vendor, remedy) in [
        ("26.1.3", "26.2.3", None, Some("--strategy reboot")),
        ("23.10.5.0", "26.2.3", Some(LicenseServer::Reachable), Some("upgrade to 24.10 first")),
        ("26.1.3", "26.2.3", Some(LicenseServer::Reachable), None),
        ("26.1.3", "26.2.3", Some(LicenseServer::NeverReached), None),
        ("26.0.3", "26.1.3", None, None),
        ("26.2.2", "26.2.3", None, None),
    ] {
        let rig = cluster(version);
        if let Some(vendor) = vendor {
            rig.world.with(|w| w.install_license(64));
            rig.world.with(|w| w.set_license_server(vendor));
        }

        let assessment = assess(&rig, &upgrade(target)).await;
        let refusal = assessment.reasons.iter().find(|reason| reason.code == "noLicense");
        assert_eq!(refusal.is_some(), remedy.is_some(), "{version} {vendor:?}");
        assert!(refusal.zip(remedy).is_none_or(|(refusal, remedy)| refusal.remedy.contains(remedy)), "{refusal:?}");
    }
}

struct HiddenOptions(Arc<dyn ClusterAdmin>);

impl AdminWrapper for HiddenOptions {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.0
    }

    async fn options(&self, n: &Address) -> Result<Option<NodeOptions>, NodeError> {
        Err(NodeError::Status { node: n.clone(), what: "GET /info/options".into(), status: 404 })
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_kontrol_plane_needs_a_gate_before_each_node() {
    let effects = async |rig: &Rig, request: &UpdateRequested| {
        let assessment = assess(rig, request).await;
        ["kontrolPlaneNeedsGates", "kontrolPlane"].map(|code| effect(&assessment, code))
    };
    let resize = esdb_rollout_rig::request("m6i.xlarge");
    let mut rollback = resize.clone();

    let mut rig = cluster("26.2.2");
    rollback.spec.rollback_of = Some(rig.update);
    assert_eq!(effects(&rig, &resize).await, ["nothing", "nothing"]);

    rig.world.with(|w| w.facts_mut().uses_kontrol_plane = true);
    for (request, expected) in [
        (resize.clone(), ["refuses", "nothing"]),
        (upgrade("26.2.3"), ["refuses", "nothing"]),
        (UpdateRequested { gates: Some(vec![Gate::BeforeLeader]), ..resize.clone() }, ["refuses", "nothing"]),
        (UpdateRequested { gates: Some(vec![Gate::EachNode]), ..resize.clone() }, ["nothing", "notes"]),
        (UpdateRequested { nodes: Some(vec!["esdb-2".into()]), ..resize.clone() }, ["warns", "nothing"]),
        (rollback, ["warns", "nothing"]),
        (request(json!({ "run": { "command": "inspect" } })), ["nothing", "nothing"]),
    ] {
        assert_eq!(effects(&rig, &request).await, expected, "{request:?}");
    }

    upgrade_the_replica(&rig, "26.2.3").await;
    assert_eq!(effects(&rig, &upgrade("26.2.3")).await, ["warns", "nothing"]);

    rig.admin = Arc::new(HiddenOptions(rig.admin.clone()));
    assert_eq!(effects(&rig, &resize).await, ["nothing", "notes"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_prepared_upgrade_completes_although_its_backup_is_deleted_before_a_takeover() {
    let rig = cluster("26.1.3");
    rig.world.with(|w| w.install_license(64));
    rig.world.with(|w| w.back_up(1, rig.clock.wall()));
    rig.append(upgrade("26.2.3").into(), 1).await;
    let (first, _stop) = rig.spawn_with(rig.worker(0), Arc::new(installer(&rig, "26.2.3")));

    rig.until("UpdatePlanned", 1).await;
    first.abort();
    rig.world.with(|w| w.facts_mut().snapshots.clear());
    rig.world.with(|w| w.facts_mut().uses_kontrol_plane = true);
    let _second = rig.spawn_with(rig.worker(1), Arc::new(installer(&rig, "26.2.3")));

    rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(versions(&rig), ["26.2.3"; 4]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unasked_version_pauses_once_after_its_first_node_even_if_another_node_had_it() {
    for replica_has_it in [false, true] {
        let rig = cluster("26.0.3");
        if replica_has_it {
            upgrade_the_replica(&rig, "26.1.3").await;
        }
        rig.append(request(json!({ "run": { "command": "image" } })).into(), 1).await;
        let _worker = rig.spawn_with(rig.worker(0), Arc::new(installer(&rig, "26.1.3")));

        tokio::time::sleep(Duration::from_mins(30)).await;
        let paused = status(&rig).await;
        let upgraded = versions(&rig).iter().filter(|version| *version == "26.1.3").count();
        assert_eq!(upgraded, 1 + usize::from(replica_has_it), "{paused}");
        assert!(paused.contains("undo-an-upgrade.md") && !paused.contains("reinstall"), "{paused}");

        rig.append(ResumeRequested::default().into(), 2).await;
        rig.until_end(LIMIT).await.assert_completed();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_retry_of_a_deliberate_downgrade_keeps_its_waiver_once_a_node_has_the_version() {
    for (cancelled_after, kept) in [("UpdatePlanned", 0), ("NodeUpdated", 1)] {
        let rig = cluster("26.0.4");
        let gates = (kept == 0).then(|| vec![Gate::EachNode]);
        rig.append(UpdateRequested { gates, ..upgrade("26.0.3") }.into(), 1).await;
        rig.append(waiver("laterVersionInstalled").into(), 2).await;
        let _worker = rig.spawn_with(rig.worker(0), Arc::new(installer(&rig, "26.0.3")));
        rig.until(cancelled_after, 1).await;
        rig.append(CancelRequested::default().into(), 3).await;
        rig.until_end(LIMIT).await.expect_cancelled();

        let ended = Tracked::read(&*rig.log, &*rig.clock, rig.update).await.unwrap();
        let retry = Instruction { verb: Verb::Retry(rig.update), by: None, why: None };
        let meaning = resolve(&retry, Recent(&[ended.as_recent()]), rig.clock.wall()).unwrap().meaning;
        let Meaning::Submit(follow_up) = meaning else { panic!("{meaning:?}") };
        assert_eq!(follow_up.waivers.len(), kept);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_advice_for_a_silent_node_has_the_last_line_of_its_command_and_the_license_of_26_2() {
    for (version, names_the_license) in [("26.1.4", false), ("26.2.3", true)] {
        let rig = cluster("26.1.3");
        rig.world.with(|w| w.install_license(64));
        rig.world.with(|w| w.back_up(1, rig.clock.wall()));
        rig.append(upgrade(version).into(), 1).await;
        let never_starts = Installer { after: |w, n| w.restart_from_inside(n, LIMIT), ..installer(&rig, version) };
        let _worker = rig.spawn_with(rig.worker(0), Arc::new(never_starts));

        rig.until("TaskEnded", 1).await;
        tokio::time::sleep(Duration::from_mins(6)).await;
        let waiting = status(&rig).await;
        assert_eq!(waiting.contains("MULTI_NODE_CLUSTER"), names_the_license, "{waiting}");
        assert_eq!(waiting.contains("large database"), !names_the_license, "{waiting}");

        rig.until("UpdateParked", 1).await;
        let parked = status(&rig).await;
        assert_eq!(parked.contains("MULTI_NODE_CLUSTER"), names_the_license, "{parked}");
        let (before_the_advice, _) = parked.split_once("stop its instance").expect(&parked);
        assert!(before_the_advice.contains("vol-0old"), "{parked}");
    }
}

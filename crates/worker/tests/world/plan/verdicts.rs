//! The verdicts of checks whose input is missing, or is inferred from other facts.

use esdb_rollout_core::domain::auto_scaling::{AttachedVolume, GroupAccess, LaunchSource};
use esdb_rollout_core::domain::capacity::{ReservationInspection, WantedPlace};
use esdb_rollout_core::domain::scavenge::Scavenge;
use esdb_rollout_core::event::{Operation, Spec};
use esdb_rollout_worker::{Neighbours, NoCommands, preview, resolve_spec};

use super::*;

/// The outcome and severity with which the check `code` objects, if it does.
async fn objection(scenario: Scenario, code: &str) -> Option<(CheckOutcome, Severity)> {
    objection_in(&scenario.assess().await, code)
}

fn objection_in(assessment: &Assessment, code: &str) -> Option<(CheckOutcome, Severity)> {
    assert!(assessment.checks.iter().any(|check| check.code == code), "{code} did not run: {:?}", assessment.reasons);
    findings(assessment).iter().find(|check| check.code == code).and_then(|check| check.outcome.zip(check.severity))
}

fn in_world(world: fn(&mut World)) -> Scenario {
    Scenario { world, ..Scenario::healthy() }
}

/// The code of a check, and a change of the world that it reports.
type Fault = (&'static str, fn(&mut World));

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_check_warns_if_ec2_omits_a_fact_about_a_type_that_it_needs() {
    let omissions: [Fault; 5] = [
        ("hypervisorChanges", |w| of_target(w, |t| t.instance_storage = None)),
        ("tooManyInterfaces", |w| of_target(w, |t| t.max_interfaces = None)),
        ("tooManyVolumes", |w| of_target(w, |t| t.max_volumes = None)),
        ("ebsIopsShrink", |w| of_target(w, |t| t.baseline_iops = None)),
        ("ebsIopsShrink", |w| {
            instance(w).volumes[0].iops = Some(16_000);
            of_type(w, "m6i.xlarge", |t| t.baseline_iops = None);
        }),
    ];

    for (code, omit) in omissions {
        assert_eq!(objection(in_world(omit), code).await, Some((Unknown, Warn)), "{code}");
    }

    // The current type's limit does not matter if the new type sustains the volumes.
    let irrelevant = in_world(|w| of_type(w, "m6i.xlarge", |t| t.baseline_iops = None));
    assert_eq!(objection(irrelevant, "ebsIopsShrink").await, None);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_instance_without_the_ena_attribute_has_ena_only_if_its_type_requires_it() {
    let required = in_world(|w| of_instance(w).ena = None);
    assert_eq!(objection(required, "enaMissing").await, None);

    let optional = in_world(|w| {
        of_instance(w).ena = None;
        of_type(w, "m6i.xlarge", |t| t.ena = Some("supported".into()));
    });
    assert_eq!(objection(optional, "enaMissing").await, Some((Failed, Refuse)));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_arm_instance_without_a_boot_mode_needs_uefi() {
    let on_arm = |world| {
        let mut scenario = Scenario { request: request("r7g.xlarge"), ..in_world(world) };
        scenario.config.instance_type = "r7g.large".into();
        scenario.config.offered_types.push(("r7g.xlarge".into(), "arm64".into()));
        scenario
    };
    assert_eq!(objection(on_arm(|w| of_instance(w).boot_mode = None), "bootModeDiffers").await, None);

    let without_uefi = on_arm(|w| {
        (0..4).for_each(|n| w.facts_mut().instances[n].details.boot_mode = None);
        of_type(w, "r7g.xlarge", |t| t.boot_modes = vec!["legacy-bios".into()]);
    });
    assert_eq!(objection(without_uefi, "bootModeDiffers").await, Some((Failed, Refuse)));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_imminent_event_only_warns_if_its_replica_is_down() {
    fn retire_the_replica(w: &mut World) {
        instance(w).events = vec![event("2026-01-01T20:00:00Z", "")];
    }
    assert_eq!(objection(in_world(retire_the_replica), "scheduledEvent").await, Some((Failed, Refuse)));

    let down = in_world(|w| {
        retire_the_replica(w);
        w.freeze(3);
    });
    assert_eq!(objection(down, "scheduledEvent").await, Some((Failed, Warn)));
}

/// An EC2 whose responses lack the volumes, the launch template's type and the instances' platforms.
struct SparseEc2(Arc<dyn Fleet>);

impl FleetWrapper for SparseEc2 {
    fn inner(&self) -> &dyn Fleet {
        &*self.0
    }

    async fn attached_volumes(&self, _: &[InstanceId]) -> Result<Vec<AttachedVolume>, FleetError> {
        Ok(vec![])
    }

    async fn launch_type(&self, _: &LaunchSource) -> Result<Option<InstanceType>, FleetError> {
        Ok(None)
    }

    async fn inspect_reservations(&self, places: &[WantedPlace]) -> Result<Option<ReservationInspection>, FleetError> {
        let mut inspection = self.0.inspect_reservations(places).await?;
        inspection.iter_mut().for_each(|inspection| inspection.settings.clear());
        Ok(inspection)
    }
}

/// Assesses `spec` for a cluster in an Auto Scaling group, which the worker may suspend.
async fn assess_in_a_group(spec: &Spec, request: UpdateRequested, alter: fn(&mut ClusterHandle)) -> Assessment {
    let rig = Rig::new(healthy());
    rig.world.with(|w| w.add_to_group("esdb-prod", 0..4).launch_type = "r6i.large".into());
    let mut handle = rig.worker(0).clusters[&"prod".into()].clone();
    alter(&mut handle);

    handle.policy.group_access = GroupAccess::Suspend;
    let spec = resolve_spec(spec, &"prod".into(), &NoCommands);
    preview(&handle, &Neighbours::new(), &*rig.log, &rig.clock, &spec, &request, &[]).await.assessment
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_missing_database_volume_refuses_the_plan_and_a_missing_launch_type_or_platform_warns() {
    let spec = Spec { hold_capacity: true, ..Spec::default() };
    let complete = assess_in_a_group(&spec, request("r6i.large"), |_| {}).await;
    let sparse =
        assess_in_a_group(&spec, request("r6i.large"), |h| h.fleet = Arc::new(SparseEc2(h.fleet.clone()))).await;

    for (code, expected) in [
        ("autoScalingVolume", (Failed, Refuse)),
        ("autoScalingLaunchType", (Unknown, Warn)),
        ("capacityNotHeld", (Unknown, Warn)),
    ] {
        assert_eq!(objection_in(&complete, code), None, "{code}");
        assert_eq!(objection_in(&sparse, code), Some(expected), "{code}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_space_for_a_scavenge_is_unknown_on_a_node_that_does_not_list_itself() {
    fn without_the_replicas_own_entry(mut view: View) -> View {
        view.members.retain(|member| !member.is_read_only_replica || member.address != view.server);
        view
    }
    let spec = Spec::new(Operation::Scavenge(Scavenge::default()));
    let listed = assess_in_a_group(&spec, restart(), |_| {}).await;
    assert_eq!(objection_in(&listed, "scavengeDiskSpace"), None);

    let unlisted = assess_in_a_group(&spec, restart(), |h| {
        let view = without_the_replicas_own_entry;
        h.admin = Arc::new(AlteredNodes { inner: h.admin.clone(), view, scavenge: None, cluster_size: None });
    });
    assert_eq!(objection_in(&unlisted.await, "scavengeDiskSpace"), Some((Unknown, Warn)));
}

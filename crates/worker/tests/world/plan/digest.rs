//! The plan digest hashes reworded findings in their released wording, so that a released digest still matches.

use esdb_rollout_core::event::UpdatePlanned;
use sha2::{Digest, Sha256};

use super::*;

fn undated(code: &str) -> ScheduledEvent {
    ScheduledEvent { code: code.into(), description: String::new(), not_before: None }
}

/// Each row has a fault, and the lines that the release hashed for it. `{id}` is the instance of `esdb-4`. These texts
/// must never change.
const RELEASED: &[(Mutation, &str)] = &[
    (
        |s| {
            s.view = |mut v| {
                v.members.iter_mut().for_each(|m| m.version = Some("24.10.0".into()));
                the_replica(&mut v, |m| m.version = None);
                v
            }
        },
        "mixedVersions - an untold version on esdb-4; 24.10.0 on esdb-1, esdb-2, esdb-3",
    ),
    (
        |s| s.world = |w| of_instance(w).public_ip = Some([10, 0, 1, 4].into()),
        "publicAddress esdb-4 esdb-4 gossips 10.0.1.4, the public address 10.0.1.4 that a stop takes away",
    ),
    (
        |s| {
            s.world = |w| {
                of_instance(w).public_ip = Some([192, 0, 2, 1].into());
                of_instance(w).public_dns = Some("10.0.1.4".into());
            }
        },
        "publicAddress esdb-4 esdb-4 gossips 10.0.1.4, the name of the public address 192.0.2.1: a stop takes both \
         away",
    ),
    (
        |s| s.world = |w| of_instance(w).public_ip = Some([192, 0, 2, 1].into()),
        "publicAddress esdb-4 a stop takes the public address 192.0.2.1 away from esdb-4",
    ),
    (
        |s| s.world = |w| of_type(w, "m6i.xlarge", |t| t.instance_storage = Some(true)),
        "instanceStoreData esdb-4 m6i.xlarge of esdb-4 has disks of its own, which are empty after a stop\n\
         hypervisorChanges esdb-4 one of m6i.xlarge and r6i.large has disks of its own: names of those of esdb-4 may \
         change",
    ),
    (|s| s.world = |w| instance(w).stop_protected = true, "stopProtection esdb-4 {id} of esdb-4 is protected"),
    (
        |s| s.world = |w| tag(w, "eks:cluster-name", "prod"),
        "clusterManager esdb-4 {id} of esdb-4 is managed by EKS, as its tag eks:cluster-name says",
    ),
    (
        |s| s.world = |w| instance(w).events = vec![undated("instance-stop")],
        "scheduledEvent esdb-4 {id} of esdb-4: instance-stop at a time not told",
    ),
    (
        |s| {
            s.request.nodes = Some(vec!["esdb-1".into()]);
            s.world = |w| instance(w).events = vec![event("2026-01-09T00:00:00Z", "")];
        },
        "scheduledEvent esdb-4 {id} of esdb-4: instance-retirement not before 2026-01-09T00:00:00Z, to which nothing \
         is to be done",
    ),
    (
        |s| {
            s.config.instance_type = "t2.xlarge".into();
            s.request = restart();
            s.request.nodes = Some(vec!["esdb-4".into()]);
            s.config.offered_types.push(("t2.xlarge".into(), "x86_64".into()));
        },
        "creditsLost esdb-4 esdb-4 is t2.xlarge: a stop takes the credits that it has earned",
    ),
    (
        |s| {
            s.world = |w| {
                of_instance(w).cores = Some(2);
                of_instance(w).threads_per_core = Some(1);
            }
        },
        "cpuOptions esdb-4 esdb-4 has 2 cores with 1 threads each, m6i.xlarge by itself 2 with 2",
    ),
    (
        |s| s.world = |w| _ = w.facts_mut().not_offered.insert(("r6i.large".into(), "eu-west-1a".into())),
        "typeNotOffered esdb-4 r6i.large is not offered in eu-west-1a, where esdb-4 is",
    ),
    (
        |s| s.world = |w| _ = w.facts_mut().not_offered.insert(("m6i.xlarge".into(), "eu-west-1a".into())),
        "presentTypeNotOffered esdb-4 m6i.xlarge is not offered in eu-west-1a, where esdb-4 is",
    ),
    (
        |s| {
            s.handle = |h| {
                let fleet = ScriptedEc2::new(h.fleet.clone(), Arc::default());
                h.fleet = Arc::new(ScriptedEc2 { of_present: |_| Some(Ok(None)), ..fleet });
            }
        },
        "presentTypeNotOffered esdb-4 EC2 offers no m6i.xlarge any more, which esdb-4 has",
    ),
    (
        |s| s.world = |w| of_instance(w).ena = Some(false),
        "enaMissing esdb-4 r6i.large needs ENA, {id} of esdb-4 has it not",
    ),
    (
        |s| s.world = |w| of_instance(w).interfaces = 4,
        "tooManyInterfaces esdb-4 esdb-4 has 4 network interfaces, r6i.large takes 3",
    ),
    (
        |s| s.world = |w| of_target(w, |t| t.max_volumes = Some(0)),
        "tooManyVolumes esdb-4 esdb-4 has 1 attachments, r6i.large takes 0",
    ),
    (
        |s| s.world = |w| of_target(w, |t| t.hypervisor = Some("xen".into())),
        "hypervisorChanges esdb-4 m6i.xlarge and r6i.large name disks as nitro and xen: those of esdb-4 change their \
         names",
    ),
    (
        |s| s.world = |w| of_target(w, |t| t.burstable = Some(true)),
        "burstableType esdb-4 r6i.large earns and spends processor credits",
    ),
    (
        |s| {
            s.world = |w| {
                w.facts_mut().instances[0].details.tags.insert("Terraform".into(), "true".into());
                tag(w, "ManagedBy", "pulumi");
            }
        },
        "infrastructureAsCode - esdb-1 by Terraform; esdb-4 by pulumi",
    ),
];

/// Computes the digest of a plan for `esdb-4` as the release did, from the released text of its findings.
fn released_digest(operation: &str, plan: &UpdatePlanned, findings: &str) -> String {
    let mut lines = vec![operation.to_owned()];
    lines.extend(plan.members.iter().map(|m| {
        let version = m.version.as_deref().unwrap_or("-");
        format!("{} {} {} {} {} {} {version}", m.node, m.address, m.role, m.instance, m.old_type, m.new_type)
    }));
    lines.push(plan.order[0].to_string());
    lines.push(findings.replace("{id}", plan.members[3].instance.as_str()));

    let hash = Sha256::digest(lines.join("\n") + "\n");
    hash[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn reworded_findings_keep_their_released_digest() {
    let mut different = Vec::new();
    for (mutate, findings) in RELEASED {
        let mut scenario = Scenario::healthy();
        scenario.request.nodes = Some(vec!["esdb-4".into()]);
        mutate(&mut scenario);
        let operation = if scenario.request.target_instance_type.is_some() { "type" } else { "restart" };
        let plan = scenario.assess().await.plan.expect("a plan");

        if plan.digest != released_digest(operation, &plan, findings) {
            let failed = plan.checks.iter().filter(|check| check.outcome == Some(Failed));
            different.push((findings, failed.map(|check| check.found.clone()).collect::<Vec<_>>()));
        }
    }
    assert!(different.is_empty(), "released text and current findings: {different:#?}");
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
    let scavenging = digest(|s| s.world = |w| _ = w.facts_mut().scavenges.insert(3, "9cd55be2".into())).await;
    assert_eq!(healthy, scavenging);

    let one = digest(|s| s.world = |w| instance(w).auto_scaling_group = Some("one".into())).await;
    let other = digest(|s| s.world = |w| instance(w).auto_scaling_group = Some("other".into())).await;
    assert_eq!(BTreeSet::from([healthy, one, other]).len(), 3, "the digest includes the finding's text");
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
        let handle = handle.clone();
        let rig = rig.share();
        async move { rig.preview(&handle, &request, &[]).await.assessment }
    };
    let exposure = |checks: &[PlannedCheck]| checks.iter().find(|c| c.code == "exposure").unwrap().outcome;

    assert_eq!(exposure(&assess(request("m6i.xlarge")).await.checks), Some(CheckOutcome::Unknown), "no past updates");

    // After an update, each node's estimate is the time that it took then.
    let stream = rig.run_to_end(request("r6i.large"), Duration::from_secs(3600)).await.assert_completed();
    let assessment = assess(request("m6i.xlarge")).await;
    assert_eq!(exposure(&assessment.checks), Some(CheckOutcome::Passed), "{:?}", assessment.checks);

    for step in &assessment.steps {
        let phases = &stream.state().phases[&step.node];
        let measured = phases.stop + phases.modify + phases.start + phases.rejoin + phases.catch_up;
        assert!((step.out_of_service.unwrap() - measured).abs() < 0.01, "{step:?}");
        assert!(measured > 7.0, "the world takes 7 s to stop and start");
    }

    let plan = assessment.plan.unwrap();
    let mean_estimate =
        assessment.steps.iter().filter_map(|step| step.out_of_service).sum::<f64>() / assessment.steps.len() as f64;
    assert!((foretold(&plan).unwrap() - mean_estimate).abs() < 1.0, "the plan records the estimate: {mean_estimate}");

    let digest = plan.digest;
    tokio::time::sleep(Duration::from_secs(600)).await;
    let mut reviewed_request = request("m6i.xlarge");
    reviewed_request.plan_digest = Some(digest.clone());
    assert_eq!(assess(reviewed_request.clone()).await.reasons, vec![], "the digest excludes lag and time");

    // A new lasting finding changes the digest.
    rig.world.with(|w| of_instance(w).placement_group = Some("near".into()));
    let assessment = assess(reviewed_request.clone()).await;
    assert_eq!(assessment.reasons[0].code, "planDigestDiffers");
    assert!(assessment.reasons[0].found.contains(&digest));

    // The worker also rejects the stale digest.
    let next = Rig { update: UpdateId(Uuid::from_u128(78)), ..rig.share() };
    let next_stream = next.run_to_end_as(2, reviewed_request, Duration::from_secs(600)).await;
    let end = next_stream.expect_rejected();
    assert_eq!(end.reasons[0].code, "planDigestDiffers");
}

//! What the plan makes of EC2's inspection of the instances.

use std::ops::RangeInclusive;

use super::*;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn every_kms_key_of_a_nodes_volumes_is_listed() {
    let mut scenario = Scenario::healthy();
    scenario.world = |w| {
        let first = instance(w).volumes[0].clone();
        let volume =
            |id: &str, key: Option<&str>| Volume { id: id.into(), kms_key: key.map(Into::into), ..first.clone() };
        let keys = [("vol-1", Some("key/b")), ("vol-2", Some("key/a")), ("vol-3", None), ("vol-4", Some("key/b"))];
        instance(w).volumes = keys.map(|(id, key)| volume(id, key)).to_vec();
        instance(w).volumes.iter_mut().for_each(|v| {
            v.iops = Some(100);
            v.throughput = None;
        });
    };

    let assessment = scenario.assess().await;
    let [check] = findings(&assessment)[..] else { panic!("{:?}", findings(&assessment)) };
    assert_eq!(check.found, "volumes are encrypted: vol-2 with key/a, vol-1 and vol-4 with key/b");

    let remedy = check.remedy.as_deref().unwrap();
    let page = include_str!("../../../../../docs/reference/permissions.md");
    assert!(remedy.contains("docs/reference/permissions.md"), "{remedy}");
    for permission in ["CreateGrant", "Decrypt", "DescribeKey", "GenerateDataKeyWithoutPlaintext", "ReEncrypt*"] {
        assert!(page.contains(&format!("kms:{permission}")), "{permission}");
    }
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

    /// Alters the result of the inspection with this number, counted from zero.
    type Script = fn(u32, &mut Inspection);
    let throttled_once: Script = |number, i| {
        if number == 0 {
            throttled(i)
        }
    };
    let always_throttled: Script = |_, i| throttled(i);
    let stop_denied: Script =
        |_, i| _ = i.rights.insert(IamAction::Stop, error("StopInstances", "AccessDenied").into());
    let token_expired: Script =
        |_, i| _ = i.rights.insert(IamAction::Start, error("StartInstances", "ExpiredToken").into());

    // The script, the checks that do not pass, the end of the update, and the number of inspections.
    let table: [(Script, &[&str], &str, RangeInclusive<u32>); 4] = [
        // The plan takes two inspections, and each node but the first takes one.
        (throttled_once, &[], "completed", 5..=5),
        (
            always_throttled,
            &["stopProtection", "scheduledEvent", "encryptedVolumes", "ebsIopsShrink", "stopDenied"],
            "completed",
            11..=u32::MAX,
        ),
        (stop_denied, &["stopDenied"], "rejected", 1..=1),
        (token_expired, &["startDenied"], "rejected", 1..=1),
    ];

    for (script, expected_codes, end, expected_inspections) in table {
        let rig = Rig::new(healthy());
        let asked = Arc::new(AtomicU32::new(0));
        let scripted = Arc::new(ScriptedEc2 { script, ..ScriptedEc2::new(rig.fleet.clone(), asked.clone()) });
        let rig = Rig { fleet: scripted, ..rig.share() };
        let stream = rig.run_to_end(request("r6i.large"), Duration::from_secs(3600)).await.assert_verdict(end);

        let codes: BTreeSet<&str> = if end == "completed" {
            let checks = &stream.state().plan.as_ref().unwrap().checks;
            let is_finding =
                |c: &&PlannedCheck| c.outcome != Some(CheckOutcome::Passed) && c.severity != Some(Severity::Info);
            assert!(checks.iter().filter(is_finding).all(|c| c.outcome == Some(CheckOutcome::Unknown)));
            checks.iter().filter(is_finding).map(|c| c.code.as_str()).collect()
        } else {
            stream.expect_rejected().reasons.iter().map(|reason| reason.code.as_str()).collect()
        };
        assert_eq!(codes, expected_codes.iter().copied().collect());

        let inspections = asked.load(SeqCst);
        assert!(expected_inspections.contains(&inspections), "{inspections}");
    }
}

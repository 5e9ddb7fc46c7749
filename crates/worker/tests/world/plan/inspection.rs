//! What the plan makes of EC2's inspection of the instances.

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
    let found = scenario.assess().await;
    let [check] = findings(&found)[..] else { panic!("{:?}", findings(&found)) };
    assert_eq!(check.found, "volumes are encrypted: vol-2 with key/a, vol-1 and vol-4 with key/b");

    let remedy = check.remedy.as_deref().unwrap();
    let page = include_str!("../../../../../docs/how-to/aws-permissions.md");
    assert!(remedy.contains("docs/how-to/aws-permissions.md"), "{remedy}");
    for right in ["CreateGrant", "Decrypt", "DescribeKey", "GenerateDataKeyWithoutPlaintext", "ReEncrypt*"] {
        assert!(page.contains(&format!("kms:{right}")), "{right}");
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
        let stream = rig.run_to_end(request("r6i.large"), Duration::from_secs(3600)).await;
        let codes = |codes: Vec<&str>| codes.into_iter().map(str::to_owned).collect::<BTreeSet<_>>();

        let found = match &stream.state().end {
            Some(End::Completed(_)) if end == "completed" => {
                let plan = stream.state().plan.as_ref().unwrap();
                let objects =
                    |c: &&PlannedCheck| c.outcome != Some(CheckOutcome::Passed) && c.severity != Some(Severity::Info);
                assert!(plan.checks.iter().filter(objects).all(|c| c.outcome == Some(CheckOutcome::Unknown)));
                codes(plan.checks.iter().filter(objects).map(|c| c.code.as_str()).collect())
            }
            Some(End::Rejected(e)) if end == "rejected" => codes(e.reasons.iter().map(|r| r.code.as_str()).collect()),
            _ => panic!("{stream}"),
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

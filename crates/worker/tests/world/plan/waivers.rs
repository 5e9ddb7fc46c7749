//! Which checks a waiver covers, and which waivers a worker refuses.

use super::*;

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
    let stale_tags: Vec<(&str, Option<&str>)> =
        plan.members.iter().map(|m| (m.node.as_str(), m.stale_fence.as_deref())).collect();
    assert_eq!(stale_tags, [("esdb-1", None), ("esdb-2", None), ("esdb-3", None), ("esdb-4", Some("another@7"))]);
}

fn waiver(check: &str, node: Option<&str>, until: Option<&str>) -> Waiver {
    let until = until.map(|t| t.parse().unwrap());
    let by = Some("ada".into());
    let why = Some("seen, and accepted".into());
    Waiver { revision: Revision(1), check: check.into(), node: node.map(Into::into), until, by, why }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_waiver_applies_only_to_its_check_and_node_until_it_expires() {
    // Each waiver, and whether it covers the stop protection of esdb-4 on 2026-01-01.
    let table = [
        (waiver("stopProtection", None, None), true),
        (waiver("stopProtection", Some("esdb-4"), None), true),
        (waiver("stopProtection", Some("esdb-4"), Some("2026-01-02T00:00:00Z")), true),
        (waiver("stopProtection", Some("esdb-3"), None), false),
        (waiver("stopProtection", None, Some("2025-12-31T00:00:00Z")), false),
        (waiver("spotInstance", None, None), false),
    ];

    let mut digests = BTreeSet::new();
    for (waiver, applies) in table {
        let mut scenario = Scenario::healthy();
        scenario.world = |w| instance(w).stop_protected = true;
        scenario.waivers = vec![waiver.clone()];

        let assessment = scenario.assess().await;
        assert_eq!(assessment.reasons.is_empty(), applies, "{waiver:?}");
        let check = assessment.checks.iter().find(|c| c.code == "stopProtection").unwrap();
        assert_eq!(check.waived_by.as_deref(), applies.then_some("ada"), "{waiver:?}");
        assert_eq!(check.until, if applies { waiver.until } else { None });

        digests.insert(assessment.plan.unwrap().digest);
    }
    assert_eq!(digests.len(), 1, "a waiver does not change the digest");

    // Checks that protect the quorum cannot be waived, whatever the stream contains.
    let mut scenario = Scenario::healthy();
    scenario.handle = |h| h.voters = Some(Voters(5));
    scenario.waivers = vec![waiver("votersDiffer", None, None)];
    assert_eq!(scenario.assess().await.reasons[0].code, "votersDiffer");
}

/// The revision of each refused command, and the code of the first reason.
fn refusals(stream: &Snapshot) -> Vec<(u64, String)> {
    let refusals = stream.events().filter_map(|event| match event {
        Event::CommandRefused(refused) => Some((refused.command.revision.0, refused.reasons[0].code.clone())),
        _ => None,
    });
    refusals.collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_applies_valid_waivers_before_planning_and_refuses_the_others() {
    let rig = Rig::new(healthy());
    rig.world.with(|w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")]);
    rig.append(request("r6i.large").into(), 1).await;

    // These get the revisions 1 to 5. Only the first is valid. The 0 is the request's revision, which a waiver must
    // answer.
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

    let stream = rig.until_end(Duration::from_secs(3600)).await.assert_completed();
    worker.abort();

    let mut refused = refusals(&stream);
    let (_, code_of_late_waiver) = refused.pop().unwrap();
    let expected = [(2, "notWaivable"), (3, "unknownCheck"), (4, "notSupported"), (5, "whyMissing")];
    assert_eq!(refused, expected.map(|(revision, code)| (revision, code.to_owned())));
    assert_eq!(code_of_late_waiver, "planned");
    assert!(stream.state().unanswered.is_empty());

    let plan = stream.state().plan.as_ref().unwrap();
    let check = plan.checks.iter().find(|c| c.code == "scheduledEvent" && c.waived_by.is_some()).expect("waived");
    assert_eq!(check.severity, Some(Refuse));
    assert_eq!(check.why.as_deref(), Some("the event requires a stop"));
    assert!(plan.checks.iter().any(|c| c.code == "ownMachine" && c.outcome == Some(CheckOutcome::Passed)));
    assert!(serde_json::to_string(&plan).unwrap().len() < 30_000, "a plan is a small event");

    // The next update of the cluster meets the same scheduled event.
    rig.world.with(|w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")]);
    let next = Rig { update: UpdateId(Uuid::from_u128(77)), ..rig.share() };
    let next_stream = next.run_to_end_as(1, request("m6i.xlarge"), Duration::from_secs(3600)).await;
    let End::Rejected(end) = next_stream.state().end.as_ref().unwrap() else { panic!("{next_stream}") };
    assert_eq!(end.reasons[0].code, "scheduledEvent", "no waiver outlives its update");
}

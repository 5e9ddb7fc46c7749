//! Plans of clusters with few, missing, unhealthy or unexpected members.

use super::*;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn member_checks_are_omitted_if_no_node_responds() {
    let mut scenario = Scenario::healthy();
    scenario.world = |w| (0..4).for_each(|n| w.freeze(n));
    let assessment = scenario.assess().await;
    let discovery_checks: Vec<&str> =
        assessment.checks.iter().map(|c| c.code.as_str()).filter(|c| DISCOVERY_CHECKS.contains(c)).collect();
    assert_eq!(discovery_checks, Vec::<&str>::new());
    assert_eq!(findings(&assessment), Vec::<&PlannedCheck>::new());
    assert!(assessment.checks.iter().all(|c| c.code != "leaderNotAgreed"), "{:?}", assessment.checks);
    assert!(assessment.plan.is_none(), "{assessment:?}");
    assert!(!assessment.missing.is_empty(), "{assessment:?}");
}

/// A discovery failure is reported once.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn other_checks_still_run_after_a_discovery_failure() {
    let mut scenario = Scenario::healthy();
    scenario.handle = |h| {
        let seeds = h.seeds.clone();
        // Swap the instances of two nodes.
        for (n, other) in [(0, 1), (1, 0)] {
            // The simulator numbers its instances from 10.
            let instance = InstanceId(format!("i-{:017x}", 10 + other));
            let mapping = NodeMapping { instance, address: Some(seeds[n].clone()), address_translated: false };
            h.nodes.insert(format!("n{n}").as_str().into(), mapping);
        }
    };
    let assessment = scenario.assess().await;
    assert_well_formed(&assessment, "two swapped instances");

    let refused: BTreeSet<&str> = assessment.reasons.iter().map(|r| r.code.as_str()).collect();
    assert_eq!(refused, ["instanceAddressDiffers"].into());
    let passed: Vec<&str> =
        assessment.checks.iter().filter(|c| c.outcome == Some(CheckOutcome::Passed)).map(|c| c.code.as_str()).collect();
    assert!(passed.contains(&"votersUnknown"), "{passed:?}");
    assert!(passed.contains(&"publicAddress"), "{passed:?}");
    assert!(!passed.contains(&"instanceAddressDiffers"));
}

/// If the only voter is down, no node can report the leader. If any other node is down, the rest can.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn leader_agreement_is_checked_whenever_a_node_can_report_the_leader() {
    let agreement = |voters: usize, world: fn(&mut World)| async move {
        let mut scenario = Scenario::healthy();
        scenario.config.voters = voters;
        scenario.config.replicas = 4 - voters;
        scenario.request.accept_downtime = Some(true);
        scenario.world = world;
        let assessment = scenario.assess().await;
        assessment.checks.into_iter().find(|c| c.code == "leaderNotAgreed").map(|c| c.found)
    };
    let freeze_first_voter = |w: &mut World| w.freeze(0);
    let freeze_replica = |w: &mut World| w.freeze(3);

    assert_eq!(agreement(1, freeze_first_voter).await, None);
    assert_eq!(agreement(1, freeze_replica).await.as_deref(), Some("all nodes agree on esdb-1"));

    let assessment = Scenario::healthy().assess().await;
    let leader = assessment.plan.iter().flat_map(|p| &p.members).find(|m| m.role == Role::Leader).unwrap().node.clone();
    let agreed = format!("all nodes agree on {leader}");
    let checks = &assessment.checks;
    assert!(checks.iter().any(|c| c.code == "leaderNotAgreed" && c.found == agreed), "{checks:?}");
    assert_eq!(agreement(3, freeze_replica).await, Some(agreed));
}

/// All nodes report a leader that is not a known member. Waiting cannot resolve that, so the check fails.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unknown_leader_fails_the_leader_agreement_check() {
    let mut scenario = Scenario::healthy();
    scenario.view = |view| {
        let known_count = view.members.len();
        let mut view = a_newcomer(view);
        for leader in view.members.iter_mut().filter(|m| m.state == NodeState::Leader).take(known_count) {
            leader.state = NodeState::Follower;
        }
        for newcomer in &mut view.members[known_count..] {
            newcomer.state = NodeState::Leader;
            newcomer.is_alive = true;
        }
        view
    };

    let assessment = scenario.assess().await;
    let refused: Vec<&str> = assessment.reasons.iter().map(|r| r.code.as_str()).collect();
    assert!(refused.contains(&"leaderNotAgreed"), "{refused:?} {:?}", assessment.missing);
}

/// The only voter is stopped while it is the leader.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_single_voter_cluster_needs_no_election() {
    let mut scenario = Scenario::healthy();
    scenario.config.voters = 1;
    scenario.config.replicas = 3;
    scenario.request.accept_downtime = Some(true);
    let assessment = scenario.assess().await;
    assert_eq!(assessment.steps.iter().map(|s| s.elections).collect::<Vec<_>>(), [0; 4]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unhealthy_voter_fails_the_quorum_check_only_if_the_request_excludes_it() {
    let with_a_frozen_follower = |nodes: Option<Vec<&str>>| {
        let mut scenario = Scenario::healthy();
        scenario.request.nodes = nodes.map(|n| n.into_iter().map(Into::into).collect());
        scenario.world = |w| {
            let follower = (0..3).find(|n| w.leader() != Some(*n)).unwrap();
            w.freeze(follower);
        };
        scenario
    };

    let assessment = with_a_frozen_follower(None).assess().await;
    assert_eq!(assessment.reasons, vec![]);

    let down =
        assessment.warnings().find(|c| c.code == "memberDown").and_then(|c| c.node.clone()).expect("a node is down");
    let others: Vec<&str> = ["esdb-1", "esdb-2", "esdb-3"].into_iter().filter(|n| *n != down.as_str()).collect();
    let assessment = with_a_frozen_follower(Some(others)).assess().await;
    assert_eq!(assessment.reasons.iter().map(|r| r.code.as_str()).collect::<Vec<_>>(), ["quorumMargin"]);
}

/// Most voters are down, and the target type is the fix. There is no quorum left to protect.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn without_a_quorum_the_remedy_lists_the_manual_commands() {
    // Returns the remedy of the failed quorum check, and the plan's members.
    let assess = |world: fn(&mut World)| async move {
        let mut scenario = Scenario { world, ..Scenario::healthy() };
        scenario.request.nodes = Some(["esdb-1", "esdb-3"].map(Into::into).to_vec());
        let assessment = scenario.assess().await;
        let refused = assessment.reasons.iter().find(|r| r.code == "quorumMargin").expect("the check fails");
        (refused.remedy.clone(), assessment.plan.expect("a plan").members)
    };

    // esdb-2 and esdb-3 are down. The request selects esdb-3 but not esdb-2, so only esdb-3 gets the new type.
    let (remedy, members) = assess(|w| (1..3).for_each(|n| w.freeze(n))).await;
    let both = format!("{} {}", members[1].instance, members[2].instance);
    let selected = &members[2].instance;
    let calls = format!(
        "aws ec2 stop-instances --region eu-west-1 --instance-ids {both} && \
         aws ec2 wait instance-stopped --region eu-west-1 --instance-ids {both} && \
         aws ec2 modify-instance-attribute --region eu-west-1 --instance-id {selected} \
         --instance-type Value=r6i.large && \
         aws ec2 start-instances --region eu-west-1 --instance-ids {both}"
    );
    assert!(remedy.ends_with(&format!("`{calls}`")), "{remedy}");

    // Only esdb-2 is down. The quorum remains, so the remedy has no such commands.
    let (remedy, members) = assess(|w| w.freeze(1)).await;
    assert_eq!(remedy, format!("restore the server on esdb-2 ({})", members[1].instance));
}

/// An unexpected voter may not belong to the cluster. The remedy must not lead an operator to accept it, or to restart
/// a node, before it is identified.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_extra_voter_is_reported_and_not_accepted() {
    let mut scenario = Scenario::healthy();
    scenario.config.voters = 4;
    scenario.config.replicas = 0;
    scenario.handle = |h| h.voters = Some(Voters(3));
    scenario.cluster_size = Some(3);

    let assessment = scenario.assess().await;
    let refused = assessment.reasons.iter().find(|r| r.code == "votersDiffer").expect("the check fails");
    assert!(refused.remedy.contains("10.0.1.4:2113"), "{refused}");
    assert!(refused.remedy.contains("before you restart any node"), "{refused}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn replicas_that_hang_block_no_plan() {
    // Returns the refusals of a request for `nodes`, in a cluster of four nodes whose replicas all hang.
    let refusals = |nodes: &'static [&'static str], replicas: usize| async move {
        let mut scenario = Scenario::healthy();
        scenario.config.voters = 4 - replicas;
        scenario.config.replicas = replicas;
        scenario.request.accept_downtime = Some(true);
        scenario.request.nodes = Some(nodes.iter().copied().map(Into::into).collect());
        scenario.world = if replicas == 1 { |w| w.freeze(3) } else { |w| (2..4).for_each(|n| w.freeze(n)) };
        let assessment = scenario.assess().await;
        assessment.reasons.iter().map(|r| r.code.clone()).collect::<Vec<_>>()
    };

    assert_eq!(refusals(&["esdb-1", "esdb-4"], 1).await, Vec::<String>::new());
    assert_eq!(refusals(&["esdb-1", "esdb-2"], 1).await, Vec::<String>::new());
    assert_eq!(refusals(&["esdb-1", "esdb-3", "esdb-4"], 2).await, ["tooFewVoters"], "two voters are their own store");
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
        rig.accept_downtime();
        let (key, value) =
            if is_restart { ("strategy", "Ec2InstanceRestart") } else { ("targetInstanceType", "r6i.large") };
        let request = serde_json::json!({ "cluster": "prod", key: value, "nodes": [node], "acceptDowntime": true });
        rig.append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), 1).await;
        let _worker = rig.spawn(0);
        tokio::time::sleep(Duration::from_secs(300)).await;

        let stream = rig.read().await;
        let text = stream.lines();
        assert_eq!(stream.state().plan.is_none(), is_rejected, "{text}");
        assert_eq!(text.contains("--store"), is_rejected, "{text}");
    }
}

//! Tests of what the rules conclude from gossip and from the configuration.

use esdb_rollout_core::domain::catch_up::LeaderSamples;

use super::*;

/// The previous leader may have committed entries that this one never had.
#[test]
fn a_leader_without_a_later_epoch_is_not_measured_against_its_predecessor() {
    let commit_after = |epoch: i32| {
        let previous = valid().view(1, 1).members.swap_remove(1);
        let process = ProcessId(Uuid::from_u128(50));
        let next = MemberEntry { process, epoch, writer: 400, last_commit: 400, ..previous.clone() };

        let mut samples = LeaderSamples::default();
        samples.absorb(&previous, ago(1));
        samples.absorb(&next, NOW);
        samples.commit()
    };

    assert_eq!(commit_after(2), Some(500), "committed positions survive an election");
    assert_eq!(commit_after(1), Some(400), "a leader in the same epoch has its own positions");
}

/// Otherwise no other node would wait for it.
#[test]
fn a_planned_voter_that_gossip_has_dropped_is_not_taken_for_a_replica() {
    // The replica has become a voter, so the other voters are as many as were planned.
    let scenario = Scenario { replicas: 0..0, ..valid() };
    let mut watch = ClusterWatch::new((0..4).map(name));
    watch.absorb(&name(2), ago(60), Answer::Silent { why: "refused".into() });
    for n in [0, 1, 3] {
        let mut view = scenario.view(n, 1);
        view.members.remove(2);
        watch.absorb(&name(n), NOW, Answer::View { view, live: Some(true) });
    }

    let plan = fold(&scenario.history()).plan.unwrap();
    assert!(!plan.has_unresponsive_replica(&plan.members[2], &watch, NOW));
}

#[test]
fn an_address_needs_a_host() {
    for text in [":2113", "[]:2113"] {
        assert_eq!(text.parse::<Address>(), Err(format!("expected host:port, found `{text}`")));
    }
}

#[test]
fn a_projection_is_reported_as_stopped_although_the_previous_leader_no_longer_listed_it() {
    let previous = ProcessId(Uuid::from_u128(2));
    let next = ProcessId(Uuid::from_u128(3));
    let orders = |status: &str| BTreeMap::from([("orders".to_owned(), status.to_owned())]);

    let mut watch = valid().observations(None);
    watch.absorb_projections(previous, orders("Running"));
    watch.absorb_projections(previous, BTreeMap::new());
    watch.absorb_projections(next, orders("Stopped"));

    assert_eq!(Vec::from_iter(watch.stopped_projections()), ["orders"]);
}

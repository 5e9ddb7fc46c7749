//! Tests of planning, and of the preflight checks that are repeated during an update.

use esdb_rollout_core::domain::survey_details::SurveyDetails;
use esdb_rollout_core::event::{CheckOutcome, Operation, Spec};
use esdb_rollout_core::lifecycle::limits::{LASTING, SURVEY_TIMEOUT};
use esdb_rollout_core::lifecycle::observed::{Survey, SurveyedMember};
use esdb_rollout_core::lifecycle::steps::held_by_checks;
use esdb_rollout_core::plan::{Assessment, ResolvedSpec};

use super::case::Case;
use super::later::*;
use super::steps::delayed;
use super::*;

/// A request that has a worker, and no plan yet.
fn requested() -> Scenario {
    after(0, &[]).until_revision(1)
}

/// The same, for only these nodes.
fn requested_for(nodes: &[usize]) -> Scenario {
    let names: Vec<NodeName> = nodes.iter().copied().map(name).collect();
    requested().with_field("UpdateRequested", "nodes", json!(names))
}

impl Scenario {
    fn until_revision(mut self, revision: usize) -> Self {
        self.events.truncate(revision + 1);
        self
    }
}

impl Later {
    /// Adds a survey of the described instances.
    fn surveyed(self) -> Self {
        let member = |n: usize| {
            let instance = self.instances[&id(n)].instance.clone();
            let address = address(n as u16);
            (name(n), SurveyedMember { address, resolved: vec![], instance, is_own_machine: Some(false) })
        };
        let members = (0..self.scenario.nodes.len()).map(member).collect();
        Self { survey: Some(Survey { members, ..Case::planned().survey }), ..self }
    }

    /// Runs the preflight checks, as soon as the survey is complete.
    fn assess(self, spec: Spec) -> Assessment {
        self.surveyed().assess_its_survey(spec)
    }

    fn assess_its_survey(&self, spec: Spec) -> Assessment {
        self.evaluate(|state, observed| {
            let request = state.request.as_ref().unwrap();
            ResolvedSpec::from(spec).assess(request, observed.survey.unwrap(), &[], observed, NOW, NOW)
        })
    }
}

fn resize() -> Spec {
    Spec::new(Operation::Resize)
}

/// The finding and the remedy of a check that has failed.
fn failure(assessment: &Assessment, code: &str) -> Option<String> {
    let failed = assessment.checks.iter().find(|c| c.code == code && c.outcome == Some(CheckOutcome::Failed))?;
    Some(format!("{}; {}", failed.found, failed.remedy.as_deref().unwrap_or_default()))
}

#[test]
fn a_request_is_accepted_once_and_only_if_it_is_valid_and_still_wanted() {
    let accepted = after(0, &[]).until_revision(2);
    let without_a_type = requested().with_field("UpdateRequested", "targetInstanceType", json!(""));

    assert_next_steps(vec![
        ("the cluster is healthy", requested().later(1).surveyed(), "UpdateAccepted, UpdatePlanned"),
        ("the store kept only the acceptance", accepted.later(1).surveyed(), "UpdatePlanned"),
        ("the request has no target type", without_a_type.later(1).surveyed(), "UpdateRejected"),
        ("the request was cancelled", requested().then(&[cancel()]).later(1).surveyed(), "UpdateCancelled"),
    ]);
}

#[test]
fn a_plan_takes_each_role_from_the_nodes_own_entry() {
    let wrong_entries = vec![(0, LEADER, NodeState::Follower), (0, 2, NodeState::Leader)];
    let plan = Scenario { wrong_entries, ..requested() }.later(1).assess(resize()).plan.unwrap();

    assert_eq!(plan.order, [REPLICA, 0, 2, LEADER].map(name), "esdb-1 still lists the previous leader");
}

/// The lifecycle and the audit ignore a tag that the plan calls stale.
#[test]
fn a_plan_does_not_call_another_updates_tag_stale_without_a_waiver() {
    let tagged = Scenario { fence: true, ..requested() }.later(1).with_tag(2, FENCE_TAG, &tag(OTHER, 4));

    assert_eq!(tagged.assess(resize()).plan.unwrap().members[2].stale_fence, None);
}

#[test]
fn a_plan_waits_for_a_leader_only_if_enough_voters_are_running() {
    let with_stopped = |voters: &[usize]| {
        let scenario = Scenario { silent: voters.to_vec(), ..requested().with_role(LEADER, NodeState::Unknown) };
        let later = voters.iter().fold(scenario.later(1), |later, n| later.with_state(*n, InstanceState::Stopped));
        failure(&later.assess(resize()), "leaderNotAgreed")
    };

    assert_eq!(with_stopped(&[0]), None, "two voters can still elect a leader");
    assert!(with_stopped(&[0, 2]).is_some(), "one voter cannot, so the refusal must not wait");
}

#[test]
fn a_plan_announces_the_wait_after_a_restart_only_if_another_voter_is_stopped() {
    let finding = |nodes: &[usize]| {
        let scenario = Scenario { uptimes: vec![60, 900, 900], ..requested_for(nodes) };
        failure(&scenario.later(1).assess(resize()), "voterRestarted")
    };

    let with_another_voter = finding(&[0, 2]).expect("the wait is announced");
    assert!(with_another_voter.contains("waits up to 240 s"), "{with_another_voter}");
    assert_eq!(finding(&[0]), None, "only the restarted voter is updated");
}

#[test]
fn a_plan_lists_types_for_the_infrastructure_code_only_if_it_changes_one() {
    let lists_types = |managed: usize| {
        let later = requested_for(&[0]).later(1).with_tag(managed, "Terraform", "true");
        failure(&later.assess(resize()), "infrastructureAsCode").unwrap().contains("Planned: ")
    };

    assert!(lists_types(0), "the managed node is resized");
    assert!(!lists_types(2), "the managed node keeps its type");
}

#[test]
fn a_rollback_leaves_out_an_unreachable_replica() {
    let mut rollback = resize();
    rollback.rollback_of = Some(OTHER);
    let assessment = requested().unreachable_for(REPLICA, 30).later(1).assess(rollback);

    assert_eq!(assessment.plan.as_ref().unwrap().order, [name(0), name(2), name(LEADER)]);
    let warning = failure(&assessment, "replicaLeftOut").unwrap();
    assert!(warning.contains("esdb-4 is alive according to its peers"), "{warning}");
}

#[test]
fn a_repeated_check_delays_the_next_node_and_parks_only_if_it_keeps_failing() {
    let next = |scenario: Scenario, seconds: u64, change: fn(&mut Survey)| {
        let mut later = scenario.later(seconds).surveyed();
        change(later.survey.as_mut().unwrap());
        let held = later.evaluate(|state, observed| {
            held_by_checks(state, &spec_of(state), observed, Duration::from_secs(seconds), NOW)
        });
        held.as_ref().map_or("continue".to_owned(), outline)
    };
    let delayed_by = |code: &str| after(0, &[delayed(code)]);
    let unknown_type: fn(&mut Survey) = |survey| survey.types = BTreeMap::from([("a.new".into(), None)]);
    let unanswered: fn(&mut Survey) = |survey| survey.missing = vec!["the instance types".into()];
    let lasting = LASTING.as_secs();
    let timeout = SURVEY_TIMEOUT.as_secs();

    assert_eq!(next(after(0, &[]), 1, |_| {}), "continue");
    assert_eq!(next(delayed_by("unknownInstanceType"), lasting, unknown_type), "delay unknownInstanceType");
    assert_eq!(next(delayed_by("unknownInstanceType"), lasting + 1, unknown_type), "UpdateParked unknownInstanceType");
    assert_eq!(next(delayed_by("surveying"), timeout, unanswered), "delay surveying");
    assert_eq!(next(delayed_by("surveying"), timeout + 1, unanswered), "continue");
}

#[test]
fn a_resize_is_rejected_with_the_digest_of_a_restart() {
    let with_digest_of = |spec: Spec| {
        let plan = requested().later(1).assess(spec).plan.unwrap();
        requested().with_field("UpdateRequested", "planDigest", json!(plan.digest)).later(1).surveyed()
    };

    assert_next_steps(vec![
        ("its own digest", with_digest_of(resize()), "UpdateAccepted, UpdatePlanned"),
        ("that of a restart", with_digest_of(Spec::new(Operation::Restart)), "UpdateRejected"),
    ]);
}

#[test]
fn a_plan_does_not_offer_to_update_a_stopped_replica_that_is_not_selected() {
    let stopped = requested_for(&[0]).down_for(REPLICA, 60).later(1).with_state(REPLICA, InstanceState::Stopped);

    let remedy = failure(&stopped.assess(resize()), "memberDown").unwrap();
    assert!(remedy.contains("the update runs without it"), "{remedy}");
}

#[test]
fn a_plan_checks_the_permission_to_reserve_capacity_only_if_it_updates_a_node() {
    let is_checked = |instance_type: &str| {
        let mut spec = resize();
        spec.hold_capacity = true;
        let assessment = requested_for(&[0]).later(1).with_type(0, instance_type).assess(spec);
        assessment.checks.iter().any(|check| check.code == "reserveDenied")
    };

    assert!(is_checked("a.old"));
    assert!(!is_checked("a.new"), "the node already has the target type");
}

#[test]
fn unreadable_options_suggest_an_archiver_only_on_a_replica_whose_version_has_them() {
    let doubted_nodes = |version: &str| {
        let mut later = requested().later(1);
        let mut details = SurveyDetails::default();
        for n in 0..4 {
            let mut view = later.scenario.view(n, later.scenario.polls + 1);
            view.members.iter_mut().for_each(|member| member.version = Some(version.into()));
            later.watch.absorb(&name(n), NOW, Answer::View { view, live: Some(true) });
            details.options.insert(name(n), Err("401".into()));
        }
        later.watch.set_survey_details(details);

        let checks = later.assess(Spec::new(Operation::Scavenge(Default::default()))).checks;
        let doubts = checks.into_iter().filter(|check| check.code == "scavengeArchiver");
        Vec::from_iter(doubts.filter_map(|check| check.node))
    };

    assert_eq!(doubted_nodes("25.0.1"), [name(REPLICA)]);
    assert_eq!(doubted_nodes("24.10.14"), []);
}

#[test]
fn planning_waits_for_not_before() {
    for (second, code) in [(1, "notBefore"), (0, "surveying")] {
        let mut s = valid();
        s.events.truncate(2);
        s.request_mut()["notBefore"] = json!(jiff::Timestamp::from_second(second).unwrap());
        let Proposal::Wait(waiting) = s.next() else { panic!("{:?}", s.next()) };
        assert_eq!(waiting.code, code, "{second} s in the future");
    }
}

//! Complete rehearsals, as `rehearse` runs them: with the real adapters over loopback, in real time.

use std::time::Duration;

use esdb_rollout::event::{NodeResult, Role};
use esdb_rollout::exit::Exit;
use esdb_rollout::lifecycle::state::Verdict;
use esdb_rollout::rehearsal::{
    Asides, Options, RehearsalError, RehearsalProgress, Report, SimOptions, VERSION, rehearse,
};
use esdb_rollout_core::event::{ProbeSpec, Spec};

/// Makes EC2 nearly instant, so that the safety checks take most of the time.
fn options(seed: u64, faults: &[&str]) -> Options {
    Options {
        sim_options: SimOptions {
            seed,
            speed: 100.0,
            voters: 3,
            replicas: 1,
            version: VERSION.to_owned(),
            target_type: "m6i.xlarge".into(),
            fallback_types: Vec::new(),
            faults: faults.iter().map(|f| (*f).to_owned()).collect(),
            tls: None,
            atom_pub: false,
        },
        spec: Default::default(),
        on_failure: None,
        on_silent_node: None,
        kill_worker: false,
        time_limit: Duration::from_secs(300),
        hooks: false,
        freeze: None,
        auto_scaling_group: false,
    }
}

async fn run(
    options: &Options,
    progress: &mut (dyn FnMut(RehearsalProgress<'_>) + Send),
) -> Result<Report, RehearsalError> {
    let rehearsed = rehearse(options, &Default::default(), progress).await;
    rehearsed.map(|(report, _)| report)
}

#[track_caller]
fn assert_ended(report: &Report, verdict: Verdict, exit: Exit) {
    assert_eq!(report.verdict, verdict, "{}", report.text());
    assert_eq!(report.exit, exit, "{}", report.text());
}

#[track_caller]
fn assert_each_write_stored_once(report: &Report) {
    assert_eq!(report.writes.lost, 0, "{}", report.text());
    assert_eq!(report.writes.duplicated, 0, "{}", report.text());
}

fn roles(report: &Report) -> Vec<Role> {
    report.nodes.iter().filter_map(|n| n.role_at_selection).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_update_costs_one_election_and_no_write() {
    let mut times_ready = 0;
    let mut events_read = 0;

    let report = run(&options(1, &[]), &mut |progress| match progress {
        RehearsalProgress::Ready(stage) => {
            times_ready += 1;
            assert_eq!(stage.addresses.len(), 4);
            assert!(stage.config_file("worker").contains("tls = false"));
        }
        RehearsalProgress::Polled(reading) => {
            assert!(reading.tracked.history.recorded().len() >= events_read, "a history only grows");
            events_read = reading.tracked.history.recorded().len();
        }
        RehearsalProgress::WorkerKilled(_) => panic!("kill_worker is not set"),
    })
    .await
    .unwrap();

    assert_ended(&report, Verdict::Completed, Exit::Completed);
    assert_eq!(report.elections, 1, "{}", report.text());
    assert_each_write_stored_once(&report);
    assert!(report.writes.acknowledged > 100, "{}", report.text());
    assert_eq!(times_ready, 1);
    assert_eq!(events_read as u64, report.events);
    assert_eq!(roles(&report), [Role::ReadOnlyReplica, Role::Follower, Role::Follower, Role::Leader]);

    for node in &report.nodes {
        assert_eq!(node.result, NodeResult::Updated);
        assert_eq!(node.to_type.as_ref().map(|t| t.as_str()), Some("m6i.xlarge"));
        assert!(node.seconds.as_ref().is_some_and(|s| s.total > 0.0));
    }
    assert_eq!(report.remarks, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_type_that_no_zone_supports_fails_with_every_node_running() {
    let report = run(&options(2, &["start-unsupported"]), &mut |_| ()).await.unwrap();

    assert_ended(&report, Verdict::Failed, Exit::Failed);
    assert_eq!(report.elections, 0, "{}", report.text());
    assert_each_write_stored_once(&report);
    assert_eq!(report.nodes.len(), 1, "the update ends at the first failure: {}", report.text());
    assert_eq!(report.nodes[0].to_type.as_ref().map(|t| t.as_str()), Some("m6i.large"));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_write_gap_parks_the_update_even_if_every_node_is_healthy() {
    let spec = Spec { probe: Some(ProbeSpec::new(Some(Duration::from_secs(5)))), ..Spec::default() };
    let report = run(&Options { spec, ..options(4, &["store-stalls"]) }, &mut |_| ()).await.unwrap();

    assert_ended(&report, Verdict::Parked, Exit::Waiting);
    assert!(report.writes.longest_gap_ms > 5000, "{}", report.text());
    assert_eq!(report.writes.lost, 0, "{}", report.text());

    // Only the replica and the voter whose stop caused the gap were updated.
    assert_eq!(
        report.nodes.iter().map(|n| n.result).collect::<Vec<_>>(),
        [NodeResult::Updated; 2],
        "{}",
        report.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn hooks_a_freeze_a_group_and_per_node_types_work_together() {
    let mut options = options(5, &[]);
    options.sim_options.target_type = "m6i.xlarge,esdb-4=m6i.2xlarge".into();
    options.hooks = true;
    options.freeze = Some(Duration::from_secs(1));
    options.auto_scaling_group = true;

    let asides = Asides::default();
    let (report, _) = rehearse(&options, &asides, &mut |_| ()).await.unwrap();
    assert_eq!(report.exit, Exit::Completed, "{}", report.text());
    let types: Vec<_> = report.nodes.iter().filter_map(|n| n.to_type.as_ref().map(|t| t.as_str())).collect();
    assert_eq!(types, ["m6i.2xlarge", "m6i.xlarge", "m6i.xlarge", "m6i.xlarge"], "{}", report.text());

    // Both hooks run for every node. The freeze begins during the first node, and ends before the second.
    let asides = asides.take_until(jiff::Timestamp::MAX).into_iter();
    let happened: Vec<String> = asides
        .map(|aside| match aside.node {
            Some(node) => format!("{} {node}", aside.name),
            None => aside.name.to_owned(),
        })
        .collect();
    let around = |node: &str| ["before_node", "after_node"].map(|hook| format!("{hook} {node}"));
    let [before, after] = around("esdb-4");
    let mut expected = vec![before, "ClusterFrozen".into(), after, "ClusterThawed".into()];
    expected.extend(report.nodes[1..].iter().flat_map(|node| around(node.name.as_str())));
    assert_eq!(happened, expected);

    assert_eq!(report.remarks[0], "the hooks ran 8 times, and every node is back in the proxy");
    let group = "the Auto Scaling group terminated no instance; suspended processes at the end: none";
    assert_eq!(report.remarks[1], group);
    assert!(report.remarks[2].ends_with("the current node, esdb-4, finished, and no other node was selected"));
}

#[tokio::test]
async fn an_unknown_fault_is_refused_before_anything_begins() {
    let error = run(&options(3, &["gremlins"]), &mut |_| panic!("nothing begins")).await.unwrap_err();
    assert!(error.to_string().contains("expected one of capacity"), "{error}");
}

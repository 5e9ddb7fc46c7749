//! Options as people type them: each is accepted or refused with its cause, and the plan says how it was understood.

use std::sync::Arc;
use std::time::Duration;

use crate::commands::parse;
use esdb_rollout::cli::{CliCommand, Client, capture_output, list};
use esdb_rollout::config::Config;
use esdb_rollout::event::UpdateRequested;
use esdb_rollout::views::plan::PlanView;
use esdb_rollout_core::event::{CanarySpec, HookNames, Spec};
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, quick_world};
use serde_json::json;

fn request(options: &[&str]) -> Result<UpdateRequested, String> {
    let line = [&["start", "--cluster=prod", "--target-type=m6i.xlarge"], options].concat();
    let CliCommand::Start(args) = parse(&line).map_err(|error| error.to_string())? else {
        panic!("expected the start subcommand")
    };
    args.operation
        .request(&args.request, None, &Config::default())
        .map(|submission| submission.request)
        .map_err(|failure| failure.to_string())
}

/// The plan on Thursday, 1 January 2026.
async fn plan(options: &[&str], spec: Spec) -> String {
    let rig = Rig::new(quick_world(761));
    let request = UpdateRequested { spec: spec.clone(), ..request(options).unwrap() };
    let handle = rig.worker(0).clusters.values().next().unwrap().clone();
    let assessment = rig.preview(&handle, &request, &[]).await.assessment;
    PlanView::new(&request, spec.into(), &assessment, vec![], HookNames::default(), None, rig.clock.wall()).text(false)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn one_line_of_the_plan_has_the_schedule_and_a_past_start_warns() {
    let all = ["--not-before=2026-01-05T02:00:00Z", "--window=0 2 * * SAT/3/UTC", "--gates=afterFirst,beforeLeader"];

    // The options, the start of the plan, and its line about the schedule.
    for (options, verdict, line) in [
        (&[][..], "READY:", None),
        (&["--dwell=150", "--node-timeout=30"], "READY:", Some("2m 30s between nodes; each node times out after 30s")),
        (
            &all,
            "READY:",
            Some(
                "starts Mon 5 Jan 02:00 (UTC), in 4 days; the window of 3m opens Sat 10 Jan 02:00 (UTC), in 9 days; \
                 waits for approval at afterFirst, beforeLeader",
            ),
        ),
        (
            &["--window=0 0 * * THU/3h/UTC"],
            "READY:",
            Some("the window of 3h is open at the start, and next opens Thu 8 Jan 00:00 (UTC), in 7 days"),
        ),
        (
            &["--not-before=2025-06-01T02:00:00Z"],
            "READY, with warnings:",
            Some("starts now, because Sun 1 Jun 2025 02:00 (UTC) has passed"),
        ),
    ] {
        let text = plan(options, Spec::default()).await;
        assert_eq!(text.lines().find_map(|line| line.strip_prefix("Schedule      ")), line, "{text}");
        assert!(text.starts_with(verdict), "{text}");
        assert_eq!(text.contains("notBeforePassed"), verdict != "READY:", "{text}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_plan_of_a_canary_does_not_promise_one_election() {
    let text = plan(&[], Spec::default().with_canary(Some(CanarySpec { seconds: 60.0 })).unwrap()).await;
    assert!(!text.contains("pause once"), "{text}");
    assert!(text.contains("up to 6 to elect the canary"), "{text}");
}

#[test]
fn common_spellings_are_accepted() {
    let rows = [
        ("--dwell=10MIN", "--dwell=600"),
        ("--node-timeout=1H30M", "--node-timeout=5400"),
        ("--not-before=2027-01-31 02:00 UTC", "--not-before=2027-01-31T02:00:00Z"),
        ("--not-before=2027-01-31 02:00 +01:00", "--not-before=2027-01-31T01:00:00Z"),
        ("--not-before=2027-07-31 02:00 Europe/Madrid", "--not-before=2027-07-31T00:00:00Z"),
        ("--window=0 2 * June friday-Saturday / 1H / UTC", "--window=0 2 * JUN FRI-SAT/60/UTC"),
    ];
    for (typed, proper) in rows {
        assert_eq!(request(&[typed]), Ok(request(&[proper]).unwrap()), "{typed}");
    }

    // The slash of a cron step is no separator.
    let window = request(&["--window=0 2 * * */2/3h/UTC"]).unwrap().window;
    assert_eq!(json!(window), json!({ "cron": "0 2 * * */2", "minutes": 180, "timeZone": "UTC" }));
}

#[test]
fn a_refusal_has_the_cause() {
    let nodes = format!("--nodes={}", Vec::from_iter((0..90_000).map(|n| format!("n{n}"))).join(","));
    let rows = [
        ("--dwell=inf", "expected seconds"),
        ("--node-timeout=NaN", "expected seconds"),
        ("--not-before=2h", "2h from now is 2"),
        ("--not-before=2027-01-31 02:00", "has no time zone"),
        ("--not-before=2027-01-31 02:00 PDT", "`PDT` is not"),
        ("--not-before=2027-03-28 02:30 Europe/Madrid", "daylight saving"),
        ("--window=0-59 0-23 30 2 */1/UTC", "never opens"),
        (&nodes, "`nodes` is the largest"),
    ];

    for (typed, cause) in rows {
        assert!(request(&[typed]).is_err_and(|error| error.contains(cause)), "no refusal with the cause: {cause}");
    }
}

/// An event store that takes a second for each call.
struct Distant;

#[async_trait::async_trait]
impl Tap for Distant {
    async fn before(&self, _: Kind, _: &str) -> usize {
        tokio::time::sleep(Duration::from_secs(1)).await;
        0
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn list_reads_many_clusters_concurrently() {
    capture_output();
    let rig = tapped(&Rig::new(quick_world(762)), Arc::new(Distant));
    let text: String = (0..100).map(|n| format!("[clusters.c{n}]\nseeds = ['10.0.{n}.1:2113']\n")).collect();
    let Ok(CliCommand::List(args)) = parse(&["list"]) else { panic!("expected the list subcommand") };

    let started = rig.clock.now();
    list::execute(args, Client::new(&Config::parse("x.toml".as_ref(), &text).unwrap(), &*rig.log, &*rig.clock))
        .await
        .unwrap();
    let round_trips = rig.clock.now().since(started).as_secs();
    assert!(round_trips < 50, "{round_trips}");
}

//! Scheduled updates, with a standing worker. The recipes of the manual run as written.

use esdb_rollout::ports::{Clock, SystemClock};
use esdb_rollout::sim::model::Write;

use crate::fixture::process::{Process, assert_outcome};
use crate::fixture::{Fixture, exit, wait_for};
use crate::support::{VERSION, config};

const PAGE: &str = include_str!("../../docs/how-to/schedule.md");
const LATER: &str = "2099-01-03T02:00:00Z";
const LATER_IN_WORDS: &str = "Sat 3 Jan 2099 02:00";

fn with_a_worker(more_config: impl FnOnce(&Fixture) -> String) -> Fixture {
    let mut world = config(VERSION);
    world.offered_types.push(("m6i.2xlarge".into(), "x86_64".into()));
    let mut fixture = Fixture::with_cluster(world);
    fixture.extend_config(&more_config(&fixture));
    fixture.run_retrying(&["init"]);
    let worker = fixture.worker();
    fixture.servers.push(worker);
    fixture
}

fn schedule(fixture: &Fixture, options: &[&str]) -> String {
    fixture.run_ok(&[&["start", "--not-before", LATER], options].concat()).trim().to_owned()
}

fn resize_the_replica(fixture: &Fixture, options: &[&str]) -> String {
    let resize = ["start", "--target-type", "m6i.xlarge", "--nodes", "esdb-4", "--wait"];
    fixture.run_ok(&[&resize, options].concat()).lines().next().unwrap().to_owned()
}

/// The page's shell block that contains `text`.
fn recipe(text: &str) -> &'static str {
    let mut blocks = PAGE.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    blocks.find(|block| block.contains(text)).expect(text)
}

/// Starts the page's recipe that scales up on `friday`, and then schedules the way back for [`LATER`].
fn start_the_chain(fixture: &Fixture, friday: &str) -> Process {
    fixture
        .program("bash", &["-c", recipe("--wait --stay &&")])
        .env("friday", friday)
        .env("monday", LATER)
        .spawn("chain")
}

/// The ID of the update that `list` shows as scheduled.
fn scheduled(fixture: &Fixture) -> Option<String> {
    let list = fixture.run_retrying(&["list"]);
    let row = list.lines().find(|row| row.split_whitespace().nth(2) == Some("scheduled"))?;
    row.split_whitespace().next().map(str::to_owned)
}

fn types(fixture: &Fixture) -> [String; 4] {
    fixture.world().with(|world| [0, 1, 2, 3].map(|n| world.instance_type(n).to_owned()))
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_cluster_is_scaled_down_on_monday_only_if_it_was_scaled_up_on_friday() {
    let fixture = with_a_worker(|_| String::new());
    let past = &SystemClock::start().wall().strftime("%Y-%m-%d %H:%M UTC").to_string();

    // The first resize fails for lack of capacity, so nothing is scheduled.
    fixture.world().with(|world| world.sell_out("m6i.2xlarge", true));
    assert_eq!(start_the_chain(&fixture, past).wait(600), Some(exit::FAILED));
    assert_eq!(scheduled(&fixture), None);

    // It succeeds, so the way back is scheduled.
    fixture.world().with(|world| world.sell_out("m6i.2xlarge", false));
    assert_eq!(start_the_chain(&fixture, past).wait(600), Some(0));
    assert_eq!(types(&fixture), ["m6i.2xlarge"; 4]);
    let status = fixture.outcome(&["status", &scheduled(&fixture).unwrap()]);
    assert_outcome(status, 0, &["to m6i.large", LATER]);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn urgent_work_replaces_a_scheduled_resize_and_retry_restores_it_unless_that_undoes_a_resize() {
    let fixture = with_a_worker(|_| String::new());
    let mut chain = start_the_chain(&fixture, LATER);
    let friday = wait_for("Friday's update", 60, || scheduled(&fixture));

    // The recipe cancels Friday's update, which ends the chain, and then schedules that update again.
    let urgent_work = recipe("--supersede ID").replace("ID", &friday);
    fixture.program("bash", &["-ec", &urgent_work]).input("yes\n").run_ok();
    assert_eq!(chain.wait(60), Some(exit::CANCELLED));
    let again = scheduled(&fixture).unwrap();
    assert_outcome(fixture.outcome(&["status", &again]), 0, &["to m6i.2xlarge", LATER]);

    // If the urgent work is itself a resize, the retry is refused.
    resize_the_replica(&fixture, &["--supersede", &again]);
    let refusal = ["would overwrite a later resize", "--target-type m6i.2xlarge", &format!(" --not-before {LATER}`")];
    assert_outcome(fixture.outcome(&["retry", &again]), exit::REFUSED, &refusal);
    assert_eq!(scheduled(&fixture), None);
}

#[test]
fn a_retry_that_cannot_check_for_later_resizes_offers_a_command_with_the_start_time() {
    let fixture = with_a_worker(|_| String::new());
    let resize = schedule(&fixture, &["--target-type", "m6i.xlarge"]);
    fixture.run_ok(&["cancel", &resize]);
    assert_outcome(fixture.outcome(&["watch", &resize]), exit::CANCELLED, &[]);

    // The event store refuses to read a stream that has been deleted permanently.
    fixture.write_stream("updatedCluster-prod", Write::Tombstone);

    let refusal = ["cannot check whether this would overwrite", "m6i.xlarge", &format!(" --not-before {LATER}`")];
    assert_outcome(fixture.outcome(&["retry", &resize]), exit::REFUSED, &refusal);
}

#[test]
fn a_command_that_meets_a_scheduled_update_gives_its_time_and_a_way_past_it() {
    let fixture = with_a_worker(|_| String::new());
    let resize = resize_the_replica(&fixture, &[]);
    let other = schedule(&fixture, &["--target-type", "m6i.2xlarge"]);

    assert_outcome(fixture.outcome(&["list"]), 0, &[&format!("{other}: scheduled to start at {LATER}")]);
    for command in ["plan", "start", "apply"] {
        let refusal = fixture.outcome(&[command, "--strategy", "reboot"]);
        assert_outcome(refusal, exit::REFUSED, &[LATER_IN_WORDS, &format!("--supersede {other}")]);
    }

    // A script's `rollback` without an ID does not cancel it.
    let advice = [&format!("esdb-rollout cancel {other}")[..], &format!("esdb-rollout rollback {resize}")];
    assert_outcome(fixture.outcome(&["rollback", "--yes"]), exit::NOT_RECORDED, &advice);
    assert_eq!(scheduled(&fixture).as_ref(), Some(&other));

    // `rollback` has no `--supersede`, so it suggests a cancellation, after which it works.
    let refusal = fixture.outcome(&["rollback", &resize]);
    assert!(!refusal.1.contains("--supersede"), "{}", refusal.1);
    assert_outcome(refusal, exit::REFUSED, &[LATER_IN_WORDS, &format!("esdb-rollout cancel {other}")]);

    fixture.run_ok(&["cancel", &other]);
    assert_outcome(fixture.outcome(&["watch", &other]), exit::CANCELLED, &[]);
    fixture.run_ok(&["rollback", &resize]);
}

#[test]
fn a_rollback_after_a_cancelled_schedule_names_the_resize_before_it() {
    let fixture = with_a_worker(|_| String::new());
    let resize = resize_the_replica(&fixture, &[]);
    let other = schedule(&fixture, &["--target-type", "m6i.2xlarge"]);
    fixture.run_ok(&["cancel", &other]);
    assert_outcome(fixture.outcome(&["watch", &other]), exit::CANCELLED, &[]);

    assert_outcome(
        fixture.outcome(&["rollback"]),
        exit::NOT_RECORDED,
        &[&format!("to m6i.large: esdb-rollout rollback {resize}")],
    );
    assert_eq!(types(&fixture)[3], "m6i.xlarge");
}

#[test]
fn the_command_of_a_plan_has_no_digest_if_the_update_is_planned_later() {
    let fixture = with_a_worker(|_| String::new());
    let command = |options: &[&str]| {
        let plan = fixture.run_retrying(&[&["plan", "--target-type", "m6i.xlarge"], options].concat());
        assert_eq!(plan.contains("exactly this plan"), plan.contains("--plan-digest"), "{plan}");
        plan.lines().last().unwrap().to_owned()
    };

    assert!(command(&[]).contains("--plan-digest"));
    let later = command(&["--not-before", LATER]);
    assert!(later.ends_with(&format!("start --target-type m6i.xlarge --not-before {LATER}")), "{later}");
    let other = schedule(&fixture, &["--strategy", "reboot"]);
    let superseding = command(&["--supersede", &other]);
    assert!(superseding.ends_with(&format!("--supersede {other}")), "{superseding}");
}

#[test]
fn a_request_behind_another_clusters_scheduled_update_is_promised_no_time() {
    let fixture = with_a_worker(|fixture| {
        let aws = format!("{{ region = 'eu-west-1', endpoint = '{}' }}", fixture.ec2());
        format!("\n[clusters.staging]\ntls = false\nseeds = ['{}']\naws = {aws}\n", fixture.node(9))
    });
    let ahead = schedule(&fixture, &["--cluster", "staging", "--strategy", "reboot"]);

    let tonight = ["start", "--cluster", "prod", "--strategy", "reboot", "--not-before", "2098-01-01T22:00:00Z"];
    let queued = fixture.outcome(&tonight);
    assert!(!queued.1.contains("the update starts"), "{}", queued.1);
    assert_outcome(queued, 0, &[&format!("queued behind update {ahead}")]);
}

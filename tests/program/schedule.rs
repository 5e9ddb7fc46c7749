//! Bookings, with a standing worker. The recipes of the manual run as written.

use esdb_rollout::sim::model::Write;

use crate::fixture::process::assert_outcome;
use crate::fixture::{Fixture, exit, wait_until};
use crate::support::{VERSION, config};

const PAGE: &str = include_str!("../../docs/how-to/schedule.md");
const LATER: &str = "2099-01-03T02:00:00Z";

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

fn resize_the_replica(fixture: &Fixture) -> String {
    let started = fixture.run_ok(&["start", "--target-type", "m6i.xlarge", "--nodes", "esdb-4", "--wait"]);
    started.lines().next().unwrap().to_owned()
}

/// The page's shell block that contains `text`.
fn recipe(text: &str) -> &'static str {
    let mut blocks = PAGE.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    blocks.find(|block| block.contains(text)).expect(text)
}

fn types(fixture: &Fixture) -> [String; 4] {
    fixture.world().with(|world| [0, 1, 2, 3].map(|n| world.instance_type(n).to_owned()))
}

#[test]
fn two_commands_book_the_weekend_and_an_emergency_resize_names_the_bookings_that_it_voids() {
    let fixture = with_a_worker(|_| String::new());
    let weekend = recipe("22:00 UTC").replacen("YYYY-MM-DD", "2099-01-02", 1).replacen("YYYY-MM-DD", "2099-01-05", 1);
    let ids = fixture.program("bash", &["-ec", &weekend]).run_ok();
    let [friday, monday] = Vec::from_iter(ids.lines())[..] else { panic!("{ids}") };

    assert_outcome(fixture.outcome(&["list"]), 0, &[friday, monday, "booked", "m6i.2xlarge"]);
    assert_outcome(fixture.outcome(&["status"]), exit::ERROR, &[friday, monday, "has run no update yet"]);
    assert_outcome(fixture.outcome(&["pause", monday]), exit::REFUSED, &["cancel", "freeze"]);
    assert_ne!(fixture.outcome(&["cancel"]).0, 0, "only an ID selects a booking");

    let emergency = ["--target-type", "m6i.2xlarge", "--nodes", "esdb-4"];
    let voided = ["will be rejected", &format!("esdb-rollout cancel {monday} && esdb-rollout start")];
    assert_outcome(fixture.outcome(&[&["plan"], &emergency[..]].concat()), 0, &voided);
    assert_outcome(fixture.outcome(&[&["start", "--wait"], &emergency[..]].concat()), 0, &voided);
    assert_eq!(types(&fixture)[3], "m6i.2xlarge");

    assert_outcome(fixture.outcome(&["list"]), 0, &["booked, will be rejected"]);
    let (_, status) = fixture.outcome(&["status", monday]);
    assert!(status.contains("will be rejected") && !status.contains("to move it"), "{status}");

    // A retry does not overwrite it either, although that booking was never admitted.
    assert_outcome(fixture.outcome(&["cancel", monday]), 0, &[friday]);
    assert_outcome(fixture.outcome(&["watch", monday]), exit::CANCELLED, &[]);
    assert_outcome(fixture.outcome(&["retry", monday]), exit::REFUSED, &["would overwrite a later resize"]);

    // Its printed command books it again.
    let (_, plan) = fixture.outcome(&["plan", "--target-type", "m6i.4xlarge", "--output", "json"]);
    let start = plan.find(&format!("esdb-rollout cancel {friday} && ")).expect(&plan);
    let book_again = plan[start..].split(['`', '"']).next().unwrap();
    let again = fixture.program("bash", &["-ec", book_again]).run_ok();
    let status = fixture.outcome(&["status", again.lines().last().unwrap()]);
    assert_outcome(status, 0, &["Booked", "--not-before TIME", "m6i.2xlarge", "2099-01-02T06:00:00Z"]);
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
fn a_rollback_leaves_a_booking_alone() {
    let fixture = with_a_worker(|_| String::new());
    let resize = resize_the_replica(&fixture);
    let booking = schedule(&fixture, &["--strategy", "reboot"]);

    let advice = format!("esdb-rollout rollback {resize}");
    assert_outcome(fixture.outcome(&["rollback", "--yes"]), exit::NOT_RECORDED, &[&advice]);
    fixture.run_ok(&["rollback", &resize]);
    wait_until("the rollback", 120, || types(&fixture) == ["m6i.large"; 4]);
    assert_outcome(fixture.outcome(&["list"]), 0, &[&format!("{booking}: starts at {LATER}")]);
}

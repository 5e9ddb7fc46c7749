//! Tests what follows when a node returns without its license.

use super::case::Case;
use super::decisions::done_of;
use super::*;

/// The pause would keep the node on the type that may have cost the license.
#[test]
fn a_lost_license_pauses_an_update_but_not_its_rollback() {
    let mut until_the_result = done_of(0);
    until_the_result.pop();
    let (_, caught_up) = until_the_result.iter_mut().find(|(fact, _)| *fact == "CaughtUp").unwrap();
    caught_up["license"] = json!("invalid");

    let mut case = Case::planned();
    case.scenario.plan_mut()["licensed"] = json!([name(0)]);
    case.record(&until_the_result);
    case.scenario.instance_type = "a.new";
    assert_eq!(case.next(), "NodeUpdated, ForeignChangeSeen");

    case.record(&[("RollbackRequested", json!({}))]);
    assert_eq!(case.next(), "NodeUpdated", "the rollback is paused");
}

//! Tests a lease holder whose credentials belong to another AWS account than the cluster.

use super::case::Case;
use super::*;

#[test]
fn a_worker_in_the_wrong_account_acknowledges_a_pause_but_changes_no_instance() {
    let mut case = Case::planned();
    case.stop_the_node();
    assert_eq!(case.next(), "TypeModificationRequested");

    case.environment.account.configured = Some("111111111111".into());
    case.environment.account.found = Some("222222222222".into());
    assert_eq!(case.next(), "StepDelayed awsAccountDiffers");

    case.record(&[("PauseRequested", json!({}))]);
    assert_eq!(case.next(), "UpdatePaused");
}

fn in_the_wrong_account() -> Case {
    let mut case = Case::planned();
    case.environment.account.configured = Some("111111111111".into());
    case.environment.account.found = Some("222222222222".into());
    case
}

/// A delay would become an alert, although the update needs no worker.
#[test]
fn a_worker_in_the_wrong_account_leaves_a_paused_update_alone() {
    let mut case = in_the_wrong_account();
    case.record(&[("PauseRequested", json!({})), ("UpdatePaused", json!({}))]);
    assert_eq!(case.next_step(), "wait paused");
}

/// The worker would otherwise never release the cluster.
#[test]
fn a_worker_in_the_wrong_account_finishes_with_an_update_that_has_ended() {
    let mut case = in_the_wrong_account();
    case.cancel();
    assert_eq!(case.next_step(), "Done(Ended)");
}

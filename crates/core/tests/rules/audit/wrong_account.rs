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

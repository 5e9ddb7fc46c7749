//! `rehearse --canary`, as the manual shows it.

use crate::fixture::Fixture;

#[test]
fn a_canary_passes() {
    let report = Fixture::new().run_ok(&["rehearse", "--speed", "100", "--canary", "10s"]);
    assert!(report.contains("passed after 10") && report.contains(" 0 lost"), "{report}");
}

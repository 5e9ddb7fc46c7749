//! Runs the tests of `packaging/upkeep/`, which are in `tests/scripts/`. They need Python and dpkg.

use std::path::Path;
use std::process::Command;

/// Runs one module of Python tests. A missing tool skips the module, except in CI.
fn run(module: &str) {
    let has_python = Command::new("python3").arg("--version").output().is_ok_and(|output| output.status.success());
    if !has_python || !Path::new("/usr/bin/dpkg").exists() {
        assert!(std::env::var_os("CI").is_none(), "python3 or dpkg is missing");
        eprintln!("skipped: python3 or dpkg is missing");
        return;
    }

    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let output =
        Command::new("python3").args(["-B", "-m", "unittest", module]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn commands_are_delivered_once_and_report_their_cause() {
    run("test_ssm");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn settings_are_changed_refused_or_reverted() {
    run("test_setting");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn upgrades_succeed_or_leave_a_server() {
    run("test_upgrade");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_server_that_needs_a_license_is_installed_only_with_a_key() {
    run("test_license");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn scripts_that_are_killed_at_any_step_leave_a_server_and_can_be_repeated() {
    run("test_interruptions");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_node_that_would_not_come_back_is_reported_with_its_fix() {
    run("test_check_node");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_replaced_root_volume_settles_and_a_refusal_has_its_reason() {
    run("test_replace_root");
}

#[test]
fn a_release_can_be_made_and_used() {
    run("test_release");
}

#[test]
fn a_container_finds_the_server_in_its_image() {
    run("test_compose");
}

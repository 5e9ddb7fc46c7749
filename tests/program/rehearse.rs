//! `rehearse --canary`, as the manual shows it.

use crate::fixture::Fixture;

#[test]
fn a_canary_passes_and_one_that_is_overloaded_is_rolled_back() {
    let fixture = Fixture::new();
    let rehearse =
        |options: &[&str]| fixture.command(&["rehearse", "--speed", "100", "--canary", "10s"]).args(options).run();
    let ((code, passed, _), (overloaded_code, failed, _)) = std::thread::scope(|scope| {
        let overloaded = scope.spawn(|| rehearse(&["--fault", "overload"]));
        (rehearse(&[]), overloaded.join().unwrap())
    });
    assert!(code == 0 && passed.contains("passed after 10") && passed.contains(" 0 lost"), "{passed}");
    assert!(overloaded_code == 4 && failed.contains("FAILED: its median write took"), "{failed}");
    assert_eq!(failed.lines().filter(|line| line.contains(" Follower ")).count(), 1, "{failed}");
}

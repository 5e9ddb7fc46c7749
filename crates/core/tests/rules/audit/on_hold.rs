//! Tests the alert for an update on hold after a failure: the state of the nodes, and the suggested commands.

use super::decisions::{Fact, done, failed, selected};
use super::*;

/// The reported state of the nodes, and the suggested commands in order.
fn told(facts: &[Fact], spoil: fn(&mut Scene)) -> (String, String) {
    let mut scene = Scene { tags: [None, None], looks: DOWN, ..calling(stop(0), 0, facts) };
    scene.events[0].1["onFailure"] = json!("hold");
    spoil(&mut scene);
    // EC2 never describes the other instances, so let the wait for them time out.
    let watch = scene.watch(&scene.heard(None), ago(DOWN - 1));
    let next = scene.next_after(200, &watch);
    let Next::Record(recorded) = &next else { panic!("{facts:?}: {next:?}") };
    let [Event::UpdateParked(parked)] = recorded.as_slice() else { panic!("{facts:?}: {next:?}") };
    assert_eq!(parked.code, "heldAfterFailure");
    let (_, nodes) = parked.found.split_once("on hold, and ").unwrap();
    let commands = parked.remedy.split("esdb-rollout ").skip(1).map(|c| c.split(' ').next().unwrap());
    (nodes.to_owned(), commands.collect::<Vec<_>>().join(" "))
}

/// Covers every failure that can put an update on hold, combined with other problems.
#[test]
fn whoever_is_called_after_a_failure_is_told_what_is_true_and_only_what_works() {
    let (all, again, anew) = ("every node is running", "retry cancel", "cancel retry");
    // The fixture gives the leader's instance the same state as the first node's.
    let off_both = "esdb-1 is not running, esdb-2 is not running";
    let as_it_is: fn(&mut Scene) = |_| {};
    let gone: fn(&mut Scene) = |s| s.instance_state = InstanceState::Terminated;
    let off: fn(&mut Scene) = |s| s.instance_state = InstanceState::Stopped;
    let silent: fn(&mut Scene) = |s| s.silent = vec![2];
    let table = [
        ("instanceTerminated", gone, off_both, anew),
        ("otherInstanceTerminated", gone, off_both, anew),
        // EC2 stops describing a terminated instance within an hour.
        ("instanceTerminated", silent, "esdb-3 is not running", anew),
        ("stopRefused", gone, off_both, anew),
        ("unexpectedMember", as_it_is, all, anew),
        ("instanceNotTheNodes", as_it_is, all, anew),
        ("dataLost", as_it_is, all, again),
        ("voterLost", silent, "esdb-3 is not running", again),
        ("storeLost", as_it_is, all, again),
        ("InsufficientInstanceCapacity", as_it_is, all, again),
        ("stopRefused", as_it_is, all, again),
        ("stopRefused", off, off_both, again),
        ("stopRefused", |s| s.silent = vec![0], "esdb-1 is not responding", again),
        ("fencedByAnother", as_it_is, all, again),
        ("fenceNotWritten", as_it_is, all, again),
        ("priorityNotLowered", as_it_is, all, again),
        ("leaderDoesNotResign", as_it_is, all, again),
        ("nodeTimedOut", as_it_is, all, again),
        ("nodeLetGo", as_it_is, all, again),
    ];
    for (code, spoil, nodes, commands) in table {
        assert_eq!(told(&[failed(0, code)], spoil), (nodes.to_owned(), commands.to_owned()), "{code}");
    }
    let later = [&done()[..], &[selected(2), failed(2, "stopRefused")]].concat();
    let (_, commands) = told(&later, |s| s.has = "a.new");
    assert_eq!(commands, "retry rollback cancel", "one node is updated, so a rollback is possible");
}

//! The screens of `rehearse`. `INSTA_UPDATE=always` rewrites the snapshots.

use super::Terminal;
use crate::fixture::exit;
use crate::fixture::screen::{masked, of_command, render};

const REHEARSE: &str = "rehearse --seed 3 --speed 100";

#[track_caller]
fn assert_suggests_nothing(shown: &str) {
    let (_typed, every_redraw) = shown.split_once('\n').unwrap();
    assert!(!every_redraw.contains("esdb-rollout ") && !every_redraw.contains("Next:"), "{every_redraw}");
}

#[test]
fn a_rehearsal_looks_like_apply_and_ends_with_the_writes() {
    let mut terminal = Terminal::open();
    let start = terminal.runs(&format!("{REHEARSE} --kill-worker --hooks")).until(&["Another will take over"]);
    let start = start + &terminal.until(&["the longest waited"]);

    let live = render(&start);
    assert!(live.contains("#token="), "{live}");
    assert!(live.contains("▶ esdb-4"), "{live}");
    assert!(live.lines().count() <= 15, "{live}");

    insta::assert_snapshot!("killed_worker", masked(&of_command(&(start + &terminal.exits(0)))));
}

#[test]
fn a_problem_is_shown_without_a_command_to_run() {
    let mut terminal = Terminal::open();
    for (snapshot, options, code) in [
        ("paused", "--fault foreign-type", exit::NEEDS_OPERATOR),
        ("failed", "--fault quota", exit::FAILED),
        ("rejected", "--target-type m7g.large", exit::REFUSED),
    ] {
        let shown = terminal.runs(&format!("{REHEARSE} {options}")).exits(code);
        assert_suggests_nothing(&shown);
        insta::assert_snapshot!(snapshot, masked(&of_command(&shown)));
    }
}

#[test]
fn an_overloaded_canary_is_rolled_back_after_a_freeze() {
    // On a busy machine, the default type is only just slow enough to fail.
    let options = "--fault overload --target-type m6i.large --canary 10s --freeze 3s";
    let shown = Terminal::open().runs(&format!("{REHEARSE} {options}")).exits(exit::FAILED);
    assert!(shown.contains("a change freeze blocks the next node"), "{shown}");
    assert_suggests_nothing(&shown);

    let result = of_command(&shown);
    for (text, times) in [("the leader: its median write", 1), ("  rolled back", 1), ("  · esdb-", 2)] {
        assert_eq!(result.matches(text).count(), times, "{text}:\n{result}");
    }
}

#[test]
fn verbose_and_a_pipe_get_the_events_and_the_timings() {
    let mut terminal = Terminal::open();
    let rejected = format!("{REHEARSE} --target-type m7g.large");

    let verbose = of_command(&terminal.runs(&format!("{rejected} --verbose")).exits(exit::REFUSED));
    terminal.runs(&format!("{rejected} > piped")).exits(exit::REFUSED);
    for text in [verbose, terminal.fixture.read("piped")] {
        assert!(text.contains("UpdateRequested"), "{text}");
        assert!(text.contains("wall time"), "{text}");
        assert!(!text.contains("Writes:"), "{text}");
    }

    // With JSON output, stdout has only the result.
    let json =
        of_command(&terminal.runs(&format!("{rejected} --output json 2> log")).exits(exit::REFUSED)).replace('\n', "");
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["verdict"], "rejected");
}

//! The length of the everyday screens, as a terminal of 80 columns shows them. `src/cli/screen_tests.rs` has their text.

use super::{CONFIRM, RESUME_HERE, RUN_HERE, Terminal};
use crate::fixture::exit;

const MAX_LINES: usize = 15;

/// Asserts that a command's output fits, and returns it. Blank lines and warnings, such as the one on `$all`,
/// are not counted.
#[track_caller]
fn fits(shown: &str) -> String {
    let (_typed, output) = shown.split_once(")\r\n").unwrap();
    let mut lines = Vec::from_iter(output.lines().map(|line| line.rsplit('\r').next().unwrap()));
    if !output.ends_with(CONFIRM) {
        // The shell's prompt.
        lines.pop();
    }

    let mut is_warning = false;
    lines.retain(|line| {
        let starts_warning = ["note: applications", "warning"].iter().any(|start| line.starts_with(start));
        let continues_warning = is_warning && line.starts_with(' ');
        is_warning = starts_warning || continues_warning;
        !is_warning
    });

    let height: usize = lines.iter().map(|line| line.chars().count().div_ceil(80)).sum();
    assert!(height <= MAX_LINES, "{height} lines:\n{output}");
    lines.join("\n")
}

#[test]
fn each_everyday_screen_fits_and_ends_with_its_next_step() {
    let mut terminal = Terminal::open();
    let resize = "apply --target-type m6i.xlarge --fallback-types r6i.xlarge --gates beforeLeader";

    // The first plan, and the questions of `apply`.
    terminal.fixture.withhold_consent();
    let plan = terminal.runs("plan --target-type m6i.xlarge").exits(0);
    assert!(plan.find("$all").unwrap() < plan.find("--plan-digest").unwrap(), "{plan}");
    let first = fits(&terminal.runs(resize).asks("Write to cluster prod?"));
    terminal.types("yes\n").asks("Apply this plan?");
    assert!(first.contains("Fallbacks     r6i.xlarge") && first.contains("nothing else starts"), "{first}");

    // The gate, and the question of `approve`.
    terminal.types("yes\n").asks("Approve?");
    terminal.types("no\n").exits(exit::NEEDS_OPERATOR);
    fits(&terminal.runs("approve").asks("Approve, and run the update here?"));
    terminal.types("no\n").exits(exit::NOT_RECORDED);

    // An approval whose offer to run the update is declined.
    let gate = terminal.gate();
    let approved = fits(&terminal.runs(&format!("approve --answers {gate}")).asks(RUN_HERE));
    assert!(approved.starts_with("the command is stored.\n\nWaiting: resize of prod"), "{approved}");
    assert!(!approved.contains("Next:"), "{approved}");
    assert!(terminal.types("no\n").exits(0).contains("To run it: esdb-rollout resume"));

    // A pause, and the screens of a paused update.
    let id = terminal.latest();
    let paused = fits(&terminal.runs("pause").exits(0)).replace(&id[..8], "ID");
    assert!(paused.starts_with("the command is stored.\n\nPaused: resize of prod to m6i.xlarge"), "{paused}");
    assert!(paused.contains("\nNext: esdb-rollout resume ID"), "{paused}");
    for command in ["status", "list"] {
        let shown = fits(&terminal.runs(command).exits(0));
        assert!(shown.lines().last().unwrap().contains("Next: esdb-rollout resume"), "{shown}");
    }

    // The resumption, which completes the update.
    fits(&terminal.runs("resume").asks(RESUME_HERE));
    let run = terminal.types("yes\n").exits(0);
    assert!(!run.contains("Ctrl-C") && !run.contains("running update"), "{run}");

    // The three ways back to the smaller type.
    let smaller = fits(&terminal.runs("plan --target-type m6i.large").exits(0));
    assert!(smaller.contains("in use") && smaller.contains("2 vCPUs"), "{smaller}");
    fits(&terminal.runs("apply --target-type m6i.large").asks("Apply this plan?"));
    terminal.types("no\n").exits(exit::REFUSED);
    fits(&terminal.runs("rollback").asks("Roll back, and run the update here?"));
    terminal.types("no\n").exits(exit::NOT_RECORDED);

    // A plan during a freeze.
    terminal.runs("freeze --until 2h --why 'year-end close'").exits(0);
    let frozen = fits(&terminal.runs("plan --target-type m6i.large").exits(exit::REFUSED));
    let unwrapped = Vec::from_iter(frozen.split_whitespace()).join(" ");
    assert_eq!(unwrapped.matches("year-end close").count(), 1, "{frozen}");

    // The overview, with a second cluster that does not respond.
    let seed = terminal.fixture.node(9);
    terminal.fixture.extend_config(&format!("\n[clusters.staging]\nseeds = [\"{seed}\"]\ntls = false\n"));
    fits(&terminal.runs("status").exits(0));
}

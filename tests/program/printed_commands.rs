//! The commands that the program suggests work when they are pasted into a shell.

use std::fs;

use esdb_rollout::sim::world::Shape;

use crate::fixture::cluster::has_resolver;
use crate::fixture::process::{Outcome, assert_outcome};
use crate::fixture::{FILE, Fixture, PLAN, PROGRAM, exit};

const CLUSTER: &str = "Bob's-\"prod\"";
const NODE: &str = "EventStore Node 2, `b`";
const CONFIG: &str = "my two.toml";

/// Runs the text between two marks of an output in a shell. A `start` becomes a `plan`, so that no update is requested.
#[track_caller]
fn paste(fixture: &Fixture, outcome: &Outcome, after: &str, until: &str) -> Outcome {
    let (_, output) = outcome;
    let command = output.split_once(after).and_then(|(_, rest)| rest.split_once(until));
    let (command, _) = command.unwrap_or_else(|| panic!("no command after {after:?}: {output}"));
    fixture.program("/bin/sh", &["-c", &command.replace(" start ", " plan ")]).outcome()
}

/// A cluster and a node whose names need quoting. That node lacks ENA, so that a plan prints the commands that fix it.
fn configured() -> Fixture {
    let fixture = Fixture::with_shape(Shape::default(), None);
    let instance = fixture.world().with(|world| {
        world.facts_mut().instances[1].details.ena = Some(false);
        world.instance_of(1).clone()
    });

    assert_outcome(fixture.setup(&[&fixture.node(1), "--cluster", "prod"]), 0, &[]);
    let config = format!("{}[clusters.prod.nodes.{NODE:?}]\ninstance_id = '{instance}'\n", fixture.read(FILE));
    fixture.write(FILE, config.replace("[clusters.prod", &format!("[clusters.{CLUSTER:?}")));
    fixture
}

#[test]
fn names_are_quoted() {
    if !has_resolver() {
        return;
    }

    let fixture = configured();
    assert_outcome(paste(&fixture, &fixture.outcome(&PLAN), "Value=1 && ", " && until"), 0, &[NODE]);

    // In a list of nodes, the comma must be escaped.
    assert_outcome(fixture.outcome(&["plan", "--strategy", "restart", "--nodes", NODE]), exit::REFUSED, &[r"as \,"]);
    let one_differs = format!("m6i.xlarge,{}=m6i.large", NODE.replace(',', r"\,"));
    assert_outcome(fixture.outcome(&["plan", "--target-type", &one_differs]), 0, &[]);

    fixture.outcome(&["freeze", "--until", "2h", "--why", "sales"]);
    let shortened = fixture.outcome(&["freeze", "--until", "1h", "--why", "sales"]);
    assert_outcome(paste(&fixture, &shortened, "its end time: ", "\n"), 0, &[CLUSTER]);
    assert_outcome(paste(&fixture, &shortened, "end the freeze: `", "`"), 0, &[CLUSTER]);
}

#[test]
fn the_typed_configuration_is_repeated_except_in_json() {
    if !has_resolver() {
        return;
    }

    let fixture = configured();
    fs::rename(fixture.path(FILE), fixture.path(CONFIG)).unwrap();
    let run = |line: &[&str]| fixture.outcome(&[&["--config", CONFIG], line].concat());

    assert_outcome(run(&PLAN), exit::REFUSED, &["&& esdb-rollout --config 'my two.toml' start "]);
    assert_outcome(run(&[&PLAN[..], &["--output", "json"]].concat()), exit::REFUSED, &["&& esdb-rollout start "]);

    let frozen = fixture.outcome(&["freeze", "--until", "1h", "--why", "sales", "--config", CONFIG]);
    assert_outcome(paste(&fixture, &frozen, "end the freeze: `", "`"), 0, &[CLUSTER]);
}

#[test]
fn a_reason_is_shown_as_typed() {
    const WHY: &str = "aws said that update 6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6 is DOWN, so we ran \
        `esdb-rollout list` and left one ` open until the end of a line that is wider than the terminal";
    let fixture = Fixture::with_shape(Shape::default(), None);
    assert_outcome(fixture.setup(&[&fixture.node(1), "--cluster", "prod"]), 0, &[]);

    // The update, its pause and a freeze all have that reason.
    let apply = ["apply", "--strategy", "restart", "--gates", "eachNode", "--yes", "--why", WHY];
    assert_outcome(fixture.outcome(&apply), exit::NEEDS_OPERATOR, &[]);
    fixture.run_ok(&["pause", "--by", "ann", "--why", WHY]);
    fixture.run_ok(&["freeze", "--until", "1h", "--why", WHY]);

    let on_terminal = |columns: u32, command: &str| {
        let line = format!("stty cols {columns} rows 40; '{PROGRAM}' --config {FILE} {command}");
        fixture.program("script", &["-qec", &line, "/dev/null"]).env("TERM", "xterm").input("").outcome().1
    };

    // Each row has a command, and how often it shows the reason.
    for (command, reasons) in [("status", 3), ("list", 2), ("history", 2)] {
        let wide = on_terminal(900, command);
        let narrow = on_terminal(80, command);
        assert_eq!(wide.matches(WHY).count(), reasons, "{wide}");
        if command != "history" {
            assert!(wide.contains(&format!("--config {FILE} thaw")), "{wide}");
        }
        let is_unbroken = |line: &str| line.contains("aws said") && line.contains("open until");
        assert!(!narrow.lines().any(is_unbroken), "{narrow}");
    }
}

#[test]
fn the_reason_of_a_freeze_is_limited() {
    let fixture = Fixture::with_shape(Shape::default(), None);
    assert_outcome(fixture.setup(&[&fixture.node(1), "--cluster", "prod"]), 0, &[]);
    fixture.run_ok(&["freeze", "--until", "1h", "--why", &"sale ".repeat(20_000)]);
    // The first 2,000 characters are kept.
    assert_eq!(fixture.output_of(&["status"]).matches("sale ").count(), 400);
}

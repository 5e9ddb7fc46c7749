//! The commands that the program suggests work when they are pasted into a shell.

use std::fs;
use std::path::Path;

use esdb_rollout::sim::world::Shape;

use crate::site::{FILE, Outcome, PLAN, Site, assert_outcome, has_resolver, outcome};

const CLUSTER: &str = "Bob's-\"prod\"";
const NODE: &str = "EventStore Node 2, `b`";
const CONFIG: &str = "my two.toml";

/// Runs the text between two marks of an output in a shell.
#[track_caller]
fn paste(site: &Site, (_, output): &Outcome, after: &str, until: &str) -> Outcome {
    let command = output.split_once(after).and_then(|(_, rest)| rest.split_once(until));
    let (command, _) = command.unwrap_or_else(|| panic!("no command after {after:?}: {output}"));
    let directory = Path::new(env!("CARGO_BIN_EXE_esdb-rollout")).parent().unwrap();
    let command = command.replace(" start ", " plan ");
    outcome(site.program("/bin/sh", &["-c", &command]).env("PATH", directory))
}

fn site() -> Site {
    let site = Site::new(Shape::default(), None);
    let instance = site.world.with(|world| {
        world.facts_mut().instances[1].details.ena = Some(false);
        world.instance_of(1).clone()
    });
    assert_outcome(site.setup(&[&site.node(1), "--cluster", "prod"]), 0, &[]);
    let config = format!("{}[clusters.prod.nodes.{NODE:?}]\ninstance_id = '{instance}'\n", site.written());
    fs::write(site.path(FILE), config.replace("[clusters.prod", &format!("[clusters.{CLUSTER:?}"))).unwrap();
    site
}

#[test]
fn names_are_quoted() {
    let Some(site) = has_resolver().then(site) else { return };
    assert_outcome(paste(&site, &site.run(&PLAN), "Value=1 && ", " && until"), 0, &[NODE]);
    assert_outcome(site.run(&["plan", "--strategy", "restart", "--nodes", NODE]), 3, &[r"as \,"]);
    let one_differs = format!("m6i.xlarge,{}=m6i.large", NODE.replace(',', r"\,"));
    assert_outcome(site.run(&["plan", "--target-type", &one_differs]), 0, &[]);

    site.run(&["freeze", "--until", "2h", "--why", "sales"]);
    let shortened = site.run(&["freeze", "--until", "1h", "--why", "sales"]);
    assert_outcome(paste(&site, &shortened, "its end time: ", "\n"), 0, &[CLUSTER]);
    assert_outcome(paste(&site, &shortened, "end the freeze: `", "`"), 0, &[CLUSTER]);
}

#[test]
fn the_typed_configuration_is_repeated_except_in_json() {
    let Some(site) = has_resolver().then(site) else { return };
    fs::rename(site.path(FILE), site.path(CONFIG)).unwrap();
    let run = |line: &[&str]| site.run(&[&["--config", CONFIG], line].concat());
    assert_outcome(run(&PLAN), 3, &["&& esdb-rollout --config 'my two.toml' start "]);
    assert_outcome(run(&[&PLAN[..], &["--output", "json"]].concat()), 3, &["&& esdb-rollout start "]);
    let frozen = site.run(&["freeze", "--until", "1h", "--why", "sales", "--config", CONFIG]);
    assert_outcome(paste(&site, &frozen, "end the freeze: `", "`"), 0, &[CLUSTER]);
}

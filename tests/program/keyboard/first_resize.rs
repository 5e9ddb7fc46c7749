//! Types the commands of `docs/how-to/first-resize.md`, and README's for a resize, as the user `ops` of a cluster that
//! has TLS and that Terraform manages. `CreateTags` takes the place of `terraform apply`.

use std::fs;

use super::tutorial::{CUT, Step, steps, words};
use super::{ROLL_BACK, Terminal};
use crate::fixture::screen::render;
use crate::fixture::{FILE, Fixture, exit};

const PAGE: &str = include_str!("../../../docs/how-to/first-resize.md");
const README: &str = include_str!("../../../README.md");

const ADDRESS: &str = "node1.example.com:2113";
const MAX_COMMANDS: usize = 10;
const NODES: usize = 4;
const FIRST_WRITE: &str = "Write to cluster eventstore-prod?";
const APPLY: &str = "Apply this plan?";
const APPROVE: &str = "Approve?";

/// A shell in a directory that has only the cluster's CA.
fn new_user() -> Terminal {
    let mut fixture = Fixture::with_sim("--seed 3 --speed 20 --tls");
    fixture.set_aws_env();
    fixture.set_env([("USER", "ada")]);
    fs::remove_file(fixture.path(FILE)).unwrap();
    fs::copy(fixture.scratch("tls/sim-ca.pem"), fixture.path("ca.pem")).unwrap();

    tag_instances(&fixture, "ManagedBy", "Terraform");
    Terminal::in_home_of(fixture)
}

/// The contents of every element with this name in EC2's description of the instances.
fn described(fixture: &Fixture, element: &str) -> Vec<String> {
    let description = fixture.call_ec2("DescribeInstances");
    let start = format!("<{element}>");
    description.split(&start).skip(1).map(|rest| rest.split_once('<').unwrap().0.to_owned()).collect()
}

fn tag_instances(fixture: &Fixture, key: &str, value: &str) {
    for instance in described(fixture, "instanceId") {
        fixture.call_ec2(&format!("CreateTags&ResourceId.1={instance}&Tag.1.Key={key}&Tag.1.Value={value}"));
    }
}

/// Sets the tags of the page's Terraform code.
fn apply_terraform(fixture: &Fixture) {
    let (_, from_tags) = PAGE.split_once("  tags = {\n").expect("the instances' tags");
    let (tags, _) = from_tags.split_once("  }").unwrap();
    for line in tags.lines() {
        let (key, value) = line.split_once('=').unwrap();
        tag_instances(fixture, key.trim(), value.trim().trim_matches('"'));
    }
}

fn resized_nodes(terminal: &Terminal) -> usize {
    described(&terminal.fixture, "instanceType").iter().filter(|name| *name == "m6i.xlarge").count()
}

/// Types a command without its comment, and with the address of a simulated node.
fn enter<'a>(terminal: &'a mut Terminal, line: &str) -> &'a mut Terminal {
    let (command, _) = line.split_once('#').unwrap_or((line, ""));
    let command = command.trim_end().replace(ADDRESS, &terminal.fixture.node(1));
    terminal.types(&format!("{command}\n"))
}

/// Runs `setup`, answers its questions as `ops`, and returns its output.
fn set_up(terminal: &mut Terminal, command: &str) -> String {
    let login = fs::read_to_string(terminal.fixture.scratch("tls/sim-ops.cred")).unwrap();
    let (user, password) = login.trim_end().split_once(':').unwrap();

    let mut output = enter(terminal, command).until(&["[ops]: "]);
    output += &terminal.types(&format!("{user}\n")).until(&["(empty to quit): "]);
    output + &terminal.types(&format!("{password}\n")).exits(0)
}

/// Asserts that the output has the parts of the step's sample, in their order.
#[track_caller]
fn assert_prints_sample(step: &Step<'_>, output: &str) {
    let screen = render(output);
    let printed = words(&screen);
    let mut rest = printed.as_str();
    for part in step.sample.split(CUT) {
        let Some((_, after)) = rest.split_once(&words(part)) else {
            panic!("$ {}\n--- the page shows\n{part}--- it printed\n{screen}", step.command);
        };
        rest = after;
    }
}

#[test]
fn the_page_takes_a_secure_cluster_to_its_first_resize() {
    let steps = steps(PAGE);
    assert!(steps.len() <= MAX_COMMANDS, "the page has {} commands", steps.len());
    assert!(!PAGE.contains("```sh"), "a command in such a block would be neither counted nor run");

    let mut terminal = new_user();
    for step in &steps {
        let output = match Vec::from_iter(step.command.split(' ').take(2))[..] {
            ["terraform", "apply"] => {
                apply_terraform(&terminal.fixture);
                continue;
            }
            ["esdb-rollout", "setup"] => set_up(&mut terminal, step.command),
            // The reader declines at the first gate, because the page continues with the way back.
            ["esdb-rollout", "apply"] => {
                let mut output = enter(&mut terminal, step.command).asks(FIRST_WRITE);
                output += &terminal.types("yes\n").asks(APPLY);
                output += &terminal.types("yes\n").asks(APPROVE);
                assert_eq!(resized_nodes(&terminal), 1);
                terminal.types("no\n").exits(exit::NEEDS_OPERATOR);
                output
            }
            ["esdb-rollout", "rollback"] => {
                let question = enter(&mut terminal, step.command).asks(ROLL_BACK);
                question + &terminal.types("yes\n").exits(0)
            }
            ["esdb-rollout", _] => enter(&mut terminal, step.command).exits(0),
            // The simulator has no Terraform, IAM or SSH.
            _ => continue,
        };
        assert_prints_sample(step, &output);
    }
    assert_eq!(resized_nodes(&terminal), 0);

    // This time, the reader approves every gate.
    let apply = steps.iter().find(|step| step.command.starts_with("esdb-rollout apply")).unwrap();
    enter(&mut terminal, apply.command).confirms(APPLY);
    for finished_nodes in 1..NODES {
        terminal.asks(APPROVE);
        assert_eq!(resized_nodes(&terminal), finished_nodes);
        terminal.types("yes\n");
    }
    assert!(terminal.exits(0).contains("Completed"));
    assert_eq!(resized_nodes(&terminal), NODES);
}

#[test]
fn the_readme_resizes_a_secure_cluster_and_undoes_that() {
    let commands = Vec::from_iter(README.lines().filter(|line| line.starts_with("esdb-rollout ")));
    let [setup, plan, apply, rollback, nodes, status, ..] = commands[..] else {
        panic!("too few commands: {commands:?}")
    };
    let mut terminal = new_user();
    tag_instances(&terminal.fixture, "Cluster", "eventstore-prod");
    set_up(&mut terminal, setup);

    // README announces this refusal.
    let refusal = enter(&mut terminal, plan).exits(exit::REFUSED);
    assert!(refusal.contains("infrastructureAsCode"), "{refusal}");
    apply_terraform(&terminal.fixture);
    enter(&mut terminal, plan).exits(0);

    enter(&mut terminal, apply).confirms(FIRST_WRITE).confirms(APPLY).exits(0);
    assert_eq!(resized_nodes(&terminal), NODES);

    enter(&mut terminal, rollback).confirms(ROLL_BACK).exits(0);
    assert_eq!(resized_nodes(&terminal), 0);
    assert_eq!(enter(&mut terminal, nodes).exits(0).matches("m6i.large").count(), NODES);
    assert!(enter(&mut terminal, status).exits(0).contains("rollback of eventstore-prod"));
}

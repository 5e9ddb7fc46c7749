//! The legal transitions of an update and of a node update. Every fact is tried in every reachable state, and the
//! results are compared with golden files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;

use esdb_rollout_core::codec::decode;
use esdb_rollout_core::domain::reason::{FENCE_NOT_WRITTEN, INSTANCE_STOPPED, STOP_NOT_DONE};
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::{Event, Kind};
use esdb_rollout_core::lifecycle::state::{NodeUpdate, State, Step, fold};
use esdb_rollout_core::update::Activity;
use serde_json::{Value, json};

use super::{fixtures, real_history, stored};
use crate::golden::golden;

/// Facts that name a node but are not part of its node update.
const OUTSIDE_NODE_UPDATE: [&str; 4] = ["NodeSelected", "NodeSkipped", "ApprovalAwaited", "StepDelayed"];

/// The part of a node update's state that decides which facts are legal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    step: Step,
    is_tagged: bool,
    is_priority_lowered: bool,
}

impl Position {
    fn of(current: &NodeUpdate) -> Self {
        Self { step: current.step, is_tagged: current.fence.is_some(), is_priority_lowered: current.lowered.is_some() }
    }

    fn flags(&self) -> &'static str {
        match (self.is_tagged, self.is_priority_lowered) {
            (false, false) => "plain",
            (true, false) => "tag",
            (false, true) => "lowered",
            (true, true) => "tag and lowered",
        }
    }
}

/// Returns the largest fixture of each fact of a node update, by event type.
fn largest_fixtures() -> BTreeMap<String, Value> {
    let mut largest: BTreeMap<String, Value> = BTreeMap::new();
    for (event_type, data) in fixtures() {
        let is_node_fact = Event::kind_of(&event_type) == Some(Kind::Fact) && data.get("node").is_some();
        if !is_node_fact || OUTSIDE_NODE_UPDATE.contains(&&*event_type) {
            continue;
        }

        let size_so_far = largest.get(&event_type).map_or(0, |known| known.to_string().len());
        if data.to_string().len() > size_so_far {
            largest.insert(event_type, data);
        }
    }
    largest
}

/// Returns the facts of a node update as label, type and data. The label distinguishes variants of one type.
fn facts(current: &NodeUpdate) -> Vec<(String, String, Value)> {
    let mut facts = Vec::new();
    for (event_type, mut data) in largest_fixtures() {
        // Make the fixture refer to the current node.
        data["node"] = json!(current.node);
        for (key, value) in [("instance", json!(current.instance)), ("type", json!(current.wanted_type))] {
            if data.get(key).is_some() {
                data[key] = value;
            }
        }

        if data.get("returnTypes").is_some() {
            data["returnTypes"] = json!([current.wanted_type, current.old_type]);
        }

        // The suffix of each variant's label, and the field and value that distinguish it.
        let variants: &[(&str, &str, Value)] = match event_type.as_str() {
            "TagRequested" => &[("", "remove", json!(false)), (" to remove", "remove", json!(true))],
            "TypeModified" | "InstanceStarted" => {
                &[("", "returnTicket", json!(false)), (" by ticket", "returnTicket", json!(true))]
            }
            "ForeignChangeSeen" => &[
                ("", "what", json!(INSTANCE_STOPPED)),
                (" stop not done", "what", json!(STOP_NOT_DONE)),
                (" tag not written", "what", json!(FENCE_NOT_WRITTEN)),
            ],
            _ => &[("", "node", json!(current.node))],
        };
        for (variant, key, value) in variants {
            let mut data = data.clone();
            data[*key] = value.clone();
            facts.push((format!("{event_type}{variant}"), event_type.clone(), data));
        }
    }
    facts
}

/// Returns the state of a real update after the first fact of this type.
fn state_after(fact: &str) -> State {
    let history = real_history();
    let upto = history.iter().position(|e| e.event_type == fact).unwrap() + 1;
    fold(&history[..upto].iter().map(|e| decode(e, Moment::default())).collect::<Vec<_>>())
}

/// Returns the state after one more event.
fn with_event(state: &State, event_type: &str, data: &Value) -> State {
    let revision = state.last_revision().unwrap().0 as usize + 1;
    let mut after = state.clone();
    let is_fact = Event::kind_of(event_type) == Some(Kind::Fact);
    after.evolve(&decode(&stored(revision, event_type, data.clone(), is_fact), Moment::default()));
    after
}

/// The positions in which one fact is legal, each with the name of the step that follows.
type NextSteps = BTreeMap<Position, String>;

/// A node cannot be out of service unless a stop or a task was requested.
fn is_possible(current: &NodeUpdate) -> bool {
    let activity = Activity::of(current);
    current.recovery_start.is_some() || !activity.is_under_way() || activity == Activity::Task
}

/// Tries every fact in every position that a selected node can reach. Returns those positions, and the next steps of
/// each fact by its label.
fn explore_node_update() -> (BTreeSet<Position>, BTreeMap<String, NextSteps>) {
    let first = state_after("NodeSelected");
    let facts = facts(first.current.as_ref().unwrap());
    let mut reached: BTreeSet<Position> = BTreeSet::new();
    let mut by_fact: BTreeMap<String, NextSteps> = BTreeMap::new();
    let mut queue: VecDeque<State> = VecDeque::from([first]);

    while let Some(state) = queue.pop_front() {
        let position = Position::of(state.current.as_ref().unwrap());
        if !reached.insert(position) {
            continue;
        }

        for (label, event_type, data) in &facts {
            let next_state = with_event(&state, event_type, data);
            // A fact that is legal nowhere gets an entry too.
            let next_steps = by_fact.entry(label.clone()).or_default();
            if next_state.broken.is_some() {
                continue;
            }

            let next_step = next_state.current.as_ref().map_or("finished", |current| step_name(current.step));
            next_steps.insert(position, next_step.to_owned());
            if next_state.current.as_ref().is_some_and(is_possible) {
                queue.push_back(next_state);
            }
        }
    }
    (reached, by_fact)
}

fn step_name(step: Step) -> &'static str {
    if step == Step::Task { "running a task" } else { step.name() }
}

/// Groups the steps in which a fact is legal by their next step. A step lists its flags if the fact leads there with
/// only some of them.
fn group_by_next_step<'a>(reached: &BTreeSet<Position>, next_steps: &'a NextSteps) -> BTreeMap<&'a str, Vec<String>> {
    let steps: BTreeSet<Step> = reached.iter().map(|position| position.step).collect();
    let mut steps_by_next: BTreeMap<&str, Vec<String>> = BTreeMap::new();

    for step in steps {
        let mut flags_by_next: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (position, next) in next_steps.iter().filter(|(position, _)| position.step == step) {
            let next = if next == step_name(step) { "itself" } else { next };
            flags_by_next.entry(next).or_default().push(position.flags());
        }

        let position_count = reached.iter().filter(|position| position.step == step).count();
        for (next, flags) in flags_by_next {
            let only = if flags.len() == position_count { String::new() } else { format!(" ({})", flags.join(", ")) };
            steps_by_next.entry(next).or_default().push(format!("{}{only}", step_name(step)));
        }
    }
    steps_by_next
}

/// Lists, for each fact, the steps in which it is legal and the step that follows.
fn node_transitions() -> String {
    let (reached, by_fact) = explore_node_update();

    let mut text = String::new();
    for (label, next_steps) in &by_fact {
        writeln!(text, "{label}").unwrap();
        for (next, steps) in group_by_next_step(&reached, next_steps) {
            writeln!(text, "    {} -> {next}", steps.join("; ")).unwrap();
        }
    }
    text
}

#[test]
fn node_update_transitions_match_the_golden_file() {
    golden("what-may-follow.txt", &node_transitions());
}

/// Whether this fact is legal in `state`. If it answers a command, it is made to answer the last event.
fn is_legal(state: &State, event_type: &str, data: &Value) -> bool {
    let mut data = data.clone();
    if let Some(command) = data.get_mut("command") {
        command["revision"] = json!(state.last_revision());
    }
    with_event(state, event_type, &data).broken.is_none()
}

/// Lists the names of the states in which this fact is legal.
fn legal_states(states: &[(&str, State)], event_type: &str, data: &Value) -> String {
    let names: Vec<&str> =
        states.iter().filter(|(_, state)| is_legal(state, event_type, data)).map(|(name, _)| *name).collect();
    if names.is_empty() { "nowhere".to_owned() } else { names.join("; ") }
}

/// Lists, for each fact outside a node update, the update states in which it is legal.
fn update_transitions() -> String {
    let by = json!({ "by": "somebody" });
    let pause_requested = with_event(&state_after("UpdatePlanned"), "PauseRequested", &by);
    let paused = with_event(&pause_requested, "UpdatePaused", &json!({}));
    let ended = state_after("UpdateCompleted");
    let order = ended.order.clone();

    let states = [
        ("requested", state_after("UpdateRequested")),
        ("assigned", state_after("WorkerAssigned")),
        ("accepted", state_after("UpdateAccepted")),
        ("planned", state_after("UpdatePlanned")),
        ("pause requested", pause_requested),
        ("resume requested", with_event(&paused, "ResumeRequested", &by)),
        ("paused", paused),
        ("node selected", state_after("NodeSelected")),
        ("lowering priority", state_after("PriorityLoweringRequested")),
        ("node updated", state_after("NodeUpdated")),
        ("ended", ended),
    ];
    let nodes = [("the first node: ", &*order[0].0), ("the second node: ", &*order[1].0), ("an unknown node: ", "x")];

    // Each type has one entry, unless its minimal and full fixtures are legal in different states.
    let mut entries: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (event_type, mut data) in fixtures() {
        let has_node = data.get("node").is_some();
        let is_outside_node_update =
            !has_node || OUTSIDE_NODE_UPDATE.contains(&&*event_type) || event_type == "ForeignChangeSeen";
        if Event::kind_of(&event_type) != Some(Kind::Fact) || !is_outside_node_update {
            continue;
        }

        let mut text = String::new();
        if has_node {
            for (whose, node) in nodes {
                data["node"] = json!(node);
                writeln!(text, "    {whose}{}", legal_states(&states, &event_type, &data)).unwrap();
            }
        } else {
            writeln!(text, "    {}", legal_states(&states, &event_type, &data)).unwrap();
        }
        entries.entry(event_type).or_default().insert(text);
    }

    let mut text = String::new();
    for (event_type, forms) in entries {
        let forms: Vec<String> = forms.into_iter().collect();
        write!(text, "{event_type}\n{}", forms.join("    or, in another form:\n")).unwrap();
    }
    text
}

#[test]
fn update_transitions_match_the_golden_file() {
    golden("what-may-follow-in-a-life.txt", &update_transitions());
}

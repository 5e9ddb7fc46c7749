//! The legal transitions of an update and of a node update. Every fact is tried in every reachable state, and the
//! results are compared with golden files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;

use esdb_rollout_core::aggregate::Activity;
use esdb_rollout_core::codec::decode;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::update::event::{Event, Kind};
use esdb_rollout_core::update::state::{FENCE_NOT_WRITTEN, FOREIGN_STOP, InHand, STOP_NOT_DONE, State, Step, fold};
use serde_json::{Value, json};

use super::{fixtures, real_history, stored};
use crate::golden::golden;

/// Facts that name a node but are not part of its node update.
const OUTSIDE_NODE_UPDATE: [&str; 4] = ["NodeSelected", "NodeSkipped", "ApprovalAwaited", "StepDelayed"];

/// A step, whether the instance has this update's tag, and whether the priority is lowered.
type NodeState = (Step, bool, bool);

fn position(current: &InHand) -> NodeState {
    (current.step, current.fence.is_some(), current.lowered.is_some())
}

/// Returns the facts of a node update as label, type and data. The label distinguishes variants of one type.
fn facts(current: &InHand) -> Vec<(String, String, Value)> {
    let mut full: BTreeMap<String, Value> = BTreeMap::new();
    for (event_type, data) in fixtures() {
        let known = full.get(&event_type).map_or(0, |known| known.to_string().len());
        let is_fact = Event::kind_of(&event_type) == Some(Kind::Fact) && data.get("node").is_some();
        if is_fact && !OUTSIDE_NODE_UPDATE.contains(&&*event_type) && data.to_string().len() > known {
            full.insert(event_type, data);
        }
    }

    let mut found = Vec::new();
    for (event_type, mut data) in full {
        data["node"] = json!(current.node);
        for (key, value) in [("instance", json!(current.instance)), ("type", json!(current.wanted_type))] {
            if data.get(key).is_some() {
                data[key] = value;
            }
        }

        if data.get("returnTypes").is_some() {
            data["returnTypes"] = json!([current.wanted_type, current.old_type]);
        }

        let variants: &[(&str, &str, Value)] = match event_type.as_str() {
            "TagRequested" => &[("", "remove", json!(false)), (" to remove", "remove", json!(true))],
            "TypeModified" | "InstanceStarted" => {
                &[("", "returnTicket", json!(false)), (" by ticket", "returnTicket", json!(true))]
            }
            "ForeignChangeSeen" => &[
                ("", "what", json!(FOREIGN_STOP)),
                (" stop not done", "what", json!(STOP_NOT_DONE)),
                (" tag not written", "what", json!(FENCE_NOT_WRITTEN)),
            ],
            _ => &[("", "node", json!(current.node))],
        };
        for (variant, key, value) in variants {
            let mut data = data.clone();
            data[*key] = value.clone();
            found.push((format!("{event_type}{variant}"), event_type.clone(), data));
        }
    }
    found
}

/// Returns the state of a real update after the first fact of this type.
fn after(fact: &str) -> State {
    let history = real_history();
    let upto = history.iter().position(|e| e.event_type == fact).unwrap() + 1;
    fold(&history[..upto].iter().map(|e| decode(e, Moment::default())).collect::<Vec<_>>())
}

/// Returns the state after one more event.
fn then(state: &State, event_type: &str, data: &Value) -> State {
    let revision = state.last_revision().unwrap().0 as usize + 1;
    let mut after = state.clone();
    let fact = Event::kind_of(event_type) == Some(Kind::Fact);
    after.evolve(&decode(&stored(revision, event_type, data.clone(), fact), Moment::default()));
    after
}

/// Lists, for each fact, the steps in which it is legal and the step that follows.
fn node_transitions() -> String {
    let first = after("NodeSelected");
    let facts = facts(first.in_hand.as_ref().unwrap());
    let mut positions: BTreeSet<NodeState> = BTreeSet::new();
    let mut legal: BTreeMap<String, BTreeMap<NodeState, String>> = BTreeMap::new();
    let mut next: VecDeque<State> = VecDeque::from([first]);

    while let Some(state) = next.pop_front() {
        let here = position(state.in_hand.as_ref().unwrap());
        if !positions.insert(here) {
            continue;
        }

        for (name, event_type, data) in &facts {
            let after = then(&state, event_type, data);
            let leads = legal.entry(name.clone()).or_default();
            if after.broken.is_none() {
                let to = after.in_hand.as_ref().map_or("finished", |current| current.step.name());
                leads.insert(here, to.to_owned());

                // A node cannot be out of service unless a stop or a task was requested.
                let is_possible = |current: &InHand| {
                    let activity = Activity::of(current);
                    current.ticket.is_some() || !activity.is_under_way() || activity == Activity::Task
                };
                if after.in_hand.as_ref().is_some_and(is_possible) {
                    next.push_back(after);
                }
            }
        }
    }

    let marks = |(_, tag, lowered): &NodeState| match (tag, lowered) {
        (false, false) => "plain",
        (true, false) => "tag",
        (false, true) => "lowered",
        (true, true) => "tag and lowered",
    };

    let mut text = String::new();
    for (fact, at) in legal {
        writeln!(text, "{fact}").unwrap();

        // Group the steps by next step. A step lists its flags if the fact is legal with only some of them.
        let mut steps_by_next: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for step in positions.iter().map(|(step, ..)| *step).collect::<BTreeSet<_>>() {
            let mut marks_by_next: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for (position, to) in at.iter().filter(|(position, _)| position.0 == step) {
                marks_by_next.entry(if to == step.name() { "itself" } else { to }).or_default().push(marks(position));
            }
            let all = positions.iter().filter(|position| position.0 == step).count();
            for (to, marks) in marks_by_next {
                let only = if marks.len() == all { String::new() } else { format!(" ({})", marks.join(", ")) };
                steps_by_next.entry(to).or_default().push(format!("{}{only}", step.name()));
            }
        }

        for (to, from) in steps_by_next {
            writeln!(text, "    {} -> {to}", from.join("; ")).unwrap();
        }
    }
    text
}

#[test]
fn node_update_transitions_match_the_golden_file() {
    let found = node_transitions();
    golden("what-may-follow.txt", &found);
}

/// Lists, for each fact outside a node update, the update states in which it is legal.
fn update_transitions() -> String {
    let by = json!({ "by": "somebody" });
    let pause_requested = then(&after("UpdatePlanned"), "PauseRequested", &by);
    let paused = then(&pause_requested, "UpdatePaused", &json!({}));
    let ended = after("UpdateCompleted");
    let order = ended.order.clone();

    let positions = [
        ("requested", after("UpdateRequested")),
        ("assigned", after("WorkerAssigned")),
        ("accepted", after("UpdateAccepted")),
        ("planned", after("UpdatePlanned")),
        ("pause requested", pause_requested),
        ("resume requested", then(&paused, "ResumeRequested", &by)),
        ("paused", paused),
        ("node selected", after("NodeSelected")),
        ("lowering priority", after("PriorityLoweringRequested")),
        ("node updated", after("NodeUpdated")),
        ("ended", ended),
    ];
    let nodes = [("the first node: ", &*order[0].0), ("the second node: ", &*order[1].0), ("an unknown node: ", "x")];

    // Each type has one entry, unless its minimal and full fixtures are legal in different states.
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (event_type, data) in fixtures() {
        let has_node = data.get("node").is_some();
        let is_outside_node_update =
            !has_node || OUTSIDE_NODE_UPDATE.contains(&&*event_type) || event_type == "ForeignChangeSeen";
        if Event::kind_of(&event_type) != Some(Kind::Fact) || !is_outside_node_update {
            continue;
        }

        let mut text = String::new();
        for (whose, node) in if has_node { &nodes[..] } else { &[("", "")] } {
            let legal = positions.iter().filter(|(_, state)| {
                let mut data = data.clone();
                if has_node {
                    data["node"] = json!(node);
                }
                if let Some(command) = data.get_mut("command") {
                    command["revision"] = json!(state.last_revision());
                }
                then(state, &event_type, &data).broken.is_none()
            });

            let legal: Vec<&str> = legal.map(|(position, _)| *position).collect();
            let legal = if legal.is_empty() { "nowhere".to_owned() } else { legal.join("; ") };
            writeln!(text, "    {whose}{legal}").unwrap();
        }
        found.entry(event_type).or_default().insert(text);
    }

    let each = |(event_type, texts): (String, BTreeSet<String>)| {
        format!("{event_type}\n{}", texts.into_iter().collect::<Vec<_>>().join("    or, in another form:\n"))
    };
    found.into_iter().map(each).collect()
}

#[test]
fn update_transitions_match_the_golden_file() {
    let found = update_transitions();
    golden("what-may-follow-in-a-life.txt", &found);
}

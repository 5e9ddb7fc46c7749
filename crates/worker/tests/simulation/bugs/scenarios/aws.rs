//! Scenarios with Auto Scaling groups, capacity reservations and external changes of instances.

use std::time::Duration;

use serde_json::json;

use super::requesting;
use crate::bugs::Bug;
use crate::groups::{Groups, Incident};
use crate::scenario::{Act, Cue, Scenario};

pub fn one_group(seed: u64) -> Scenario {
    Scenario { groups: Some(Groups::ONE), ..Scenario::calm(seed) }
}

pub fn voter_leaves_its_group(seed: u64) -> Scenario {
    Scenario {
        groups: Some(Groups::ONE),
        cued: vec![(Cue::SecondNode, Duration::from_secs(1), Act::GroupTerminates(seed as usize % 3))],
        heal_at: Duration::from_secs(300),
        ..Scenario::calm(seed)
    }
}

pub fn group_incident(bug: Bug, seed: u64) -> Scenario {
    let mut s = Scenario { groups: Some(Groups::ONE), heal_at: Duration::from_secs(120), ..Scenario::calm(seed) };
    let incident = if bug == Bug::WaitsForTheStore { Incident::LiftedWithoutStore } else { Incident::Superseded };
    incident.add_to(&mut s, Duration::from_secs(2));
    s
}

pub fn suspension_is_lifted(seed: u64) -> Scenario {
    Scenario {
        groups: Some(Groups::ONE),
        cued: vec![(Cue::SecondNode, Duration::from_secs(1), Act::OperatorResumesGroups)],
        heal_at: Duration::from_secs(120),
        steered: true,
        ..Scenario::calm(seed)
    }
}

pub fn instance_has_another_tag(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.acts = vec![(Duration::ZERO, Act::OperatorTags(0))];
    s.heal_at = Duration::from_secs(600);
    s
}

pub fn late_repair(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.heal_at = Duration::from_secs(400);
    s
}

pub fn reserved_capacity(seed: u64) -> Scenario {
    requesting(seed, json!({ "strategy": "Ec2InstanceTypeUpdateWithCapacity" }))
}

pub fn launched_by_terraform(seed: u64) -> Scenario {
    Scenario { launched_by_terraform: true, ..requesting(seed, json!({})) }
}

pub fn type_is_reverted(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "dwellSeconds": 10 }));
    crate::reverted::add(&mut s, Duration::ZERO);
    s
}

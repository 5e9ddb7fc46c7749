//! Scenarios with commands, hooks and scavenges.

use std::time::Duration;

use serde_json::json;

use super::requesting;
use crate::maintenance::{Hook, Hooks, Script};
use crate::scenario::{Act, Command, Cue, Scenario};

/// A fault-free scenario whose request runs a command.
fn running(seed: u64, script: Script) -> Scenario {
    let request = json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "upgrade" } });
    Scenario { request, script, ..requesting(seed, json!({})) }
}

pub fn patch(seed: u64) -> Scenario {
    running(seed, Script::PATCH)
}

pub fn command_is_refused(seed: u64) -> Scenario {
    running(seed, Script::REFUSED)
}

pub fn rerun_is_refused(seed: u64) -> Scenario {
    let mut s = Scenario { heal_at: Duration::from_secs(900), ..running(seed, Script::RERUN_REFUSED) };
    s.cued = vec![(Cue::SecondNode, Duration::from_secs(10), Act::CrashWorker(0))];
    s
}

pub fn command_fails(seed: u64) -> Scenario {
    running(seed, Script { fails: 100, ..Script::UPGRADE })
}

pub fn slow_command(seed: u64) -> Scenario {
    running(seed, Script { takes: (50_000, 60_000), ..Script::INSPECT })
}

pub fn crash_during_a_command(seed: u64) -> Scenario {
    let mut s = running(seed, Script::INSPECT);
    s.cued = vec![(Cue::SecondNode, Duration::from_secs(2), Act::CrashWorker(0))];
    s
}

pub fn every_hook(seed: u64) -> Scenario {
    Scenario { hooks: Hooks::ALL, ..requesting(seed, json!({})) }
}

pub fn health_check_fails(seed: u64) -> Scenario {
    let while_out = Some(Hook { takes: (0, 100), fails: 100 });
    Scenario { hooks: Hooks { while_out, ..Hooks::default() }, ..requesting(seed, json!({})) }
}

pub fn scavenge_after_an_earlier_one(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    s.request = json!({ "cluster": "prod", "strategy": "Scavenge" });
    s.scavenges.earlier = vec![(0, crate::scavenges::Ending::Finished)];
    s
}

pub fn scavenge_is_cancelled(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    s.request = json!({ "cluster": "prod", "strategy": "Scavenge", "scavenge": { "throttlePercent": 1 } });
    s.acts = vec![(Duration::from_secs(20), Act::Command(Command::Cancel))];
    s
}

pub fn scavenge_is_paused(seed: u64) -> Scenario {
    let mut s = Scenario { hooks: Hooks::ALL, heal_at: Duration::from_secs(200), ..requesting(seed, json!({})) };
    s.request = json!({ "cluster": "prod", "strategy": "Scavenge", "scavenge": { "throttlePercent": 1 } });
    s.acts = vec![(Duration::from_secs(30), Act::Command(Command::Pause))];
    s
}

pub fn restart_does_not_come(seed: u64) -> Scenario {
    running(seed, Script::NO_RESTART)
}

//! Scenarios with a request's options and an operator's commands.

use std::time::Duration;

use esdb_rollout_sim::model::Fault;
use serde_json::json;

use super::{SECOND, requesting};
use crate::bookings::{BookingAct, book_a_weekend, book_with_accidents};
use crate::bugs::Bug;
use crate::canary;
use crate::lasting::{Damage, LastingFault};
use crate::scenario::{Act, Command, Cue, OLD, Scenario};
use crate::undo::SECOND_TYPE;

pub fn light_canary(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    canary::add(&mut s, 30, canary::LIGHT);
    s
}

pub fn canary_with_a_blocked_probe(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    canary::add(&mut s, 5, canary::LIGHT);
    canary::block_the_probe(&mut s, Duration::from_secs(60));
    s
}

pub fn repeated_rollback(seed: u64) -> Scenario {
    let undo = Some(crate::undo::Undo { times: 3, ..Default::default() });
    Scenario { undo, steered: true, ..Scenario::calm(seed) }
}

pub fn booked_weekend(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    book_a_weekend(&mut s);
    s
}

pub fn bookings_with_accidents(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    book_with_accidents(&mut s);
    s.cued.extend((0..s.workers).map(|worker| (Cue::SecondNode, 20 * SECOND, Act::CrashWorker(worker))));
    s
}

pub fn emergency_after_a_booking(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    let books = BookingAct::Books { number: 0, target: OLD, starts_in: Some(60 * SECOND), limit: None };
    s.acts = vec![(SECOND, Act::Booking(books)), (5 * SECOND, Act::Booking(BookingAct::Emergency(SECOND_TYPE)))];
    s
}

pub fn console_after_a_booking(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "notBefore": crate::invariants::START + 120 * SECOND }));
    let books = BookingAct::Books { number: 0, target: OLD, starts_in: Some(20 * SECOND), limit: None };
    s.acts =
        vec![(SECOND, Act::Booking(books)), (5 * SECOND, Act::Booking(BookingAct::ResizesInConsole(0, SECOND_TYPE)))];
    s
}

pub fn monday_before_friday(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    let monday = BookingAct::Books { number: 0, target: OLD, starts_in: Some(60 * SECOND), limit: None };
    let friday = BookingAct::Books { number: 1, target: SECOND_TYPE, starts_in: Some(20 * SECOND), limit: None };
    s.acts = vec![(SECOND, Act::Booking(monday)), (5 * SECOND, Act::Booking(friday))];
    s
}

pub fn rollback_after_a_deleted_resize(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    crate::deleted_resize::add(&mut s);
    s
}

pub fn dwell_time(seed: u64) -> Scenario {
    requesting(seed, json!({ "dwellSeconds": 20 }))
}

pub fn freeze(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    s.acts = vec![(Duration::from_secs(5), Act::FreezeCluster(Duration::from_secs(600)))];
    s
}

pub fn write_gap(seed: u64) -> Scenario {
    let probe = json!({ "strategy": "Ec2InstanceRestartWithProbe", "probe": { "maxWriteGapSeconds": 1 } });
    let mut s = requesting(seed, probe);
    s.request.as_object_mut().expect("a request").remove("targetInstanceType");
    s.world.faults.push(Fault::OthersVolumesHang { for_: Duration::from_secs(20) });
    s
}

pub fn operator_on_call(bug: Bug, seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "gates": ["afterFirst"] }));
    s.on_call_after = Some(Duration::ZERO);
    match bug {
        Bug::NeverParks => s.acts.push((10 * SECOND, Act::Breaks(LastingFault::Node(3, Damage::NeverBoots)))),
        Bug::IgnoresTheCancellation => s.acts.push((60 * SECOND, Act::Command(Command::Cancel))),
        _ => {}
    }
    s
}

pub fn gate_before_the_leader(seed: u64) -> Scenario {
    requesting(seed, json!({ "gates": ["beforeLeader"] }))
}

pub fn window(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "window": { "cron": "*/3 * * * *", "minutes": 1, "timeZone": "UTC" } }));
    s.world.ec2_stop = Duration::from_secs(20);
    s
}

pub fn pause(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    s.acts = vec![(Duration::from_secs(20), Act::Command(Command::Pause))];
    s.heal_at = Duration::from_secs(200);
    s
}

pub fn hold_after_a_failure(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "onFailure": "hold" }));
    let reason = "Client.InternalError".to_owned();
    s.world.faults.push(Fault::FallsBackToStopped { node: Some(1), reason, times: 1 });
    s.heal_at = Duration::from_secs(600);
    s
}

pub fn rollback(seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({}));
    s.acts = vec![(Duration::from_secs(40), Act::Command(Command::Rollback))];
    s.heal_at = Duration::from_secs(200);
    s
}

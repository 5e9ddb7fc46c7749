//! Operators who book further resizes, move, cancel or forget them, and resize in an emergency or in the console.

use std::time::Duration;

use esdb_rollout_core::ports::StoredEvent;
use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::{Random, World};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::invariants::{Checker, START, operation_of};
use crate::on_call::Append;
use crate::restriction::CHECKPOINT;
use crate::scenario::{Act, Cue, OLD, Scenario, TARGET};
use crate::undo::SECOND_TYPE;

/// The `by` of the emergency resize.
pub const IN_AN_EMERGENCY: &str = "eve";

const EMERGENCY: Uuid = Uuid::from_u128(0xabc0_4100);
const REPEAT: Uuid = Uuid::from_u128(0xabc0_4110);

/// The request that nobody has picked up for a day. Simulating that day would take minutes, so it is read as that old.
pub const FORGOTTEN: Uuid = Uuid::from_u128(0xabc0_4120);
pub const FORGOTTEN_FOR: Duration = Duration::from_hours(25);

/// What is added to the number of a booking that is moved. It keeps the number even or odd.
const MOVED: u8 = 16;

const MISTYPED: &str = "m6i.larg";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum BookingAct {
    Books {
        number: u8,
        target: &'static str,
        /// Counts from the request.
        starts_in: Option<Duration>,
        limit: Option<Duration>,
    },
    /// Books a resize that supersedes the active update.
    Supersedes {
        number: u8,
        target: &'static str,
        starts_in: Duration,
    },
    /// Repeats a booking under another ID.
    Repeats(u8),
    Cancels(u8),
    /// Supersedes a booking with one that differs only in its start time.
    Moves {
        number: u8,
        starts_in: Duration,
    },
    /// Requests a resize that is [`FORGOTTEN`].
    Forgets(&'static str),
    /// Changes a node's type, unless an update is active.
    ResizesInConsole(usize, &'static str),
    /// Requests a resize that starts now, and supersedes the active update.
    Emergency(&'static str),
}

fn id(number: u8) -> Uuid {
    Uuid::from_u128(0xabc0_4000 + u128::from(number))
}

/// Makes the forgotten request as old as it is meant to be.
pub fn age(event: &mut StoredEvent) {
    if is_forgotten(event) {
        event.created -= FORGOTTEN_FOR;
    }
}

pub fn is_forgotten(event: &StoredEvent) -> bool {
    event.event_type == "UpdateRequested" && event.stream.as_str().ends_with(&FORGOTTEN.to_string())
}

/// The metadata of a request. Bookings with an even number come from a client that sees the nodes' types.
pub fn metadata(update: Uuid, w: &World) -> Value {
    if !(0..2 * MOVED).step_by(2).any(|number| id(number) == update) {
        return Value::Null;
    }
    let types = (0..w.node_count()).map(|n| (format!("esdb-{}", n + 1), json!(w.instance_type(n))));
    json!({ "nodeTypes": serde_json::Map::from_iter(types) })
}

impl BookingAct {
    /// What the operator stores. Its requests have the options of the scenario's own.
    pub fn append(self, s: &Scenario, c: &Checker, now: Duration) -> Option<Append> {
        let resize_to = |target: &str| {
            let mut request = s.request.clone();
            request["targetInstanceType"] = json!(target);
            request.as_object_mut().expect("a request is an object").remove("notBefore");
            request
        };
        let request = |update, data| Some(Append { update, after: None, kind: "UpdateRequested", data });

        match self {
            Self::Books { number, target, starts_in, limit } => {
                let mut data = resize_to(target);
                if let Some(delay) = starts_in {
                    data["notBefore"] = json!(START + now + delay);
                }
                if let Some(limit) = limit {
                    add_limit(&mut data, limit);
                }
                request(id(number), data)
            }
            Self::Supersedes { number, target, starts_in } => {
                let mut data = resize_to(target);
                data["notBefore"] = json!(START + now + starts_in);
                data["supersedes"] = json!(c.active?);
                request(id(number), data)
            }
            Self::Repeats(number) => request(REPEAT, c.histories.get(&id(number))?[0].data.clone()),
            Self::Cancels(number) => c.histories.contains_key(&id(number)).then(|| Append {
                update: id(number),
                after: None,
                kind: "CancelRequested",
                data: json!({ "by": "ann" }),
            }),
            Self::Moves { number, starts_in } => {
                let mut data = c.histories.get(&id(number))?[0].data.clone();
                data["notBefore"] = json!(START + now + starts_in);
                data["supersedes"] = json!(id(number));
                request(id(number + MOVED), data)
            }
            Self::Forgets(target) => request(FORGOTTEN, resize_to(target)),
            Self::ResizesInConsole(..) => None,
            Self::Emergency(target) => {
                let mut data = resize_to(target);
                data["by"] = json!(IN_AN_EMERGENCY);
                if let Some(active) = c.active {
                    data["supersedes"] = json!(active);
                }
                request(EMERGENCY, data)
            }
        }
    }
}

fn add_limit(request: &mut Value, limit: Duration) {
    let strategy = request["strategy"].as_str().unwrap_or("Ec2InstanceTypeUpdate");
    request["strategy"] = json!(format!("{strategy}WithConditions"));
    request["startWithinSeconds"] = json!(limit.as_secs());
}

/// Adds up to three bookings to some seeds, or with `ESDB_ROLLOUT_BOOKINGS` to all whose resize has only standing
/// workers, and no operator who makes requests. Must be called after the other generators.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "bookings");
    let is_drawn = r.percent(50) || std::env::var_os("ESDB_ROLLOUT_BOOKINGS").is_some();
    let is_resize = operation_of(s.request["strategy"].as_str()) == "Ec2InstanceTypeUpdate";
    let has_own_types = ["fallbackTypes", "canary"].iter().any(|key| s.request.get(key).is_some());
    let has_own_operator = s.applies > 0 || s.on_call_after.is_some() || s.undo.is_some();
    // A booking rightly waits while the clock is wrong, and this fault is never repaired.
    let keeps_stepping = s.all_acts().any(|act| matches!(act, Act::ClockKeepsStepping(..)));
    if !is_drawn || !is_resize || has_own_types || has_own_operator || keeps_stepping {
        return;
    }

    let any_type = |r: &mut Random| r.pick(&[OLD, TARGET, SECOND_TYPE]).expect("the list is not empty");
    let count = 1 + r.below(3) as u8;
    for number in 0..count {
        let at = r.millis(0, 30_000);
        let starts_in = r.percent(75).then(|| r.millis(0, 300_000));
        let limit = (starts_in.is_none() || r.percent(40)).then(|| r.millis(10_000, 400_000));
        s.acts.push((at, Act::Booking(BookingAct::Books { number, target: any_type(&mut r), starts_in, limit })));

        // Half of the cancellations race with the admission.
        if r.percent(30) {
            let delay = if r.percent(50) { starts_in.unwrap_or_default() } else { r.millis(0, 120_000) };
            s.acts.push((at + delay + r.millis(0, 300), Act::Booking(BookingAct::Cancels(number))));
        }
    }

    if r.percent(50) {
        s.acts.push((r.millis(10_000, 60_000), Act::Booking(BookingAct::Emergency(any_type(&mut r)))));
    }
    if r.percent(20) {
        s.acts.push((r.millis(0, 60_000), Act::FreezeCluster(r.millis(10_000, 300_000))));
    }
    if r.percent(15) {
        s.acts.push((r.millis(0, 60_000), Act::ClockSteps(r.below(400) as i64 - 200)));
    }
    if r.percent(15) {
        let at = r.millis(0, 60_000);
        s.acts.extend((0..s.workers).map(|worker| (at, Act::RetireWorker(worker))));
    }
    add_accidents(s, &mut Random::named(s.seed, "admission"));
    add_changes_of_mind(s, &mut Random::named(s.seed, "calendar"));
    s.acts.sort_by_key(|(at, _)| *at);

    s.steered = true;
    s.ends_within *= 4 + u32::from(count);
}

fn add_changes_of_mind(s: &mut Scenario, r: &mut Random) {
    if r.percent(40) {
        let moves = BookingAct::Moves { number: 0, starts_in: r.millis(0, 300_000) };
        s.acts.push((r.millis(5_000, 90_000), Act::Booking(moves)));
    }
    if r.percent(30) {
        s.acts.push((r.millis(0, 120_000), Act::Booking(BookingAct::Forgets(OLD))));
    }

    // The judge tells the console's change from no other one outside the product.
    let has_other_change = s.world.faults.iter().any(|fault| matches!(fault, Fault::SomebodyChangesType { .. }));
    if r.percent(50) && !has_other_change {
        let resizes = BookingAct::ResizesInConsole(r.below(s.world.voters as u64) as usize, SECOND_TYPE);
        s.acts.push((r.millis(30_000, 240_000), Act::Booking(resizes)));
    }
}

fn add_accidents(s: &mut Scenario, r: &mut Random) {
    if r.percent(30) {
        s.acts.push((r.millis(0, 40_000), Act::Booking(BookingAct::Repeats(0))));
    }
    if r.percent(30) {
        let target = r.pick(&[OLD, SECOND_TYPE, MISTYPED]).expect("the list is not empty");
        let supersedes = BookingAct::Supersedes { number: 8, target, starts_in: r.millis(0, 300_000) };
        s.acts.push((r.millis(5_000, 60_000), Act::Booking(supersedes)));
    }
    if r.percent(40) {
        let at = r.millis(5_000, 60_000);
        s.acts.push((at, Act::AdminDeletes(CHECKPOINT)));
        if r.percent(70) {
            s.acts.extend((0..s.workers).map(|worker| (at, Act::CrashWorker(worker))));
        }
    }
}

/// Books a resize twice, and tries to replace the running one with a mistyped booking, and then with a correct one. An
/// admin deletes the checkpoint while they wait.
pub fn book_with_accidents(s: &mut Scenario) {
    let seconds = Duration::from_secs;
    let books = BookingAct::Books { number: 0, target: TARGET, starts_in: Some(seconds(150)), limit: None };
    let supersedes = |number, target| BookingAct::Supersedes { number, target, starts_in: seconds(100) };
    s.acts.extend([(seconds(1), Act::Booking(books)), (seconds(3), Act::Booking(BookingAct::Repeats(0)))]);
    s.cued.extend([
        (Cue::SecondNode, seconds(0), Act::Booking(supersedes(8, MISTYPED))),
        (Cue::SecondNode, seconds(2), Act::Booking(supersedes(9, TARGET))),
        (Cue::SecondNode, seconds(20), Act::AdminDeletes(CHECKPOINT)),
    ]);
    s.steered = true;
}

/// Books the scenario's own resize, and three more. The first of these is moved, and then voided by the second, which is
/// unplanned, and waits for the cluster. The third misses its limit. One more request has been forgotten.
pub fn book_a_weekend(s: &mut Scenario) {
    let seconds = Duration::from_secs;
    s.request["notBefore"] = json!(START + seconds(5));

    let books = |number, target, starts_in: Option<u64>, limit: Option<u64>| BookingAct::Books {
        number,
        target,
        starts_in: starts_in.map(seconds),
        limit: limit.map(seconds),
    };
    let acts = [
        (1, books(0, OLD, Some(600), None)),
        (2, BookingAct::Forgets(OLD)),
        (3, books(2, TARGET, Some(10), Some(10))),
        (4, BookingAct::Moves { number: 0, starts_in: seconds(150) }),
        (10, books(1, SECOND_TYPE, None, Some(3600))),
    ];
    s.acts.extend(acts.map(|(at, act)| (seconds(at), Act::Booking(act))));
    s.steered = true;
}

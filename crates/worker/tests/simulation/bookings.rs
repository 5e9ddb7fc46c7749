//! Operators who book further resizes, cancel them, and resize in an emergency.

use std::time::Duration;

use esdb_rollout_sim::world::Random;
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
    /// Requests a resize that starts now, and supersedes the active update.
    Emergency(&'static str),
}

fn id(number: u8) -> Uuid {
    Uuid::from_u128(0xabc0_4000 + u128::from(number))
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
    s.acts.sort_by_key(|(at, _)| *at);

    s.steered = true;
    s.ends_within *= 4 + u32::from(count);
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

/// Books the scenario's own resize, and three more. The first of these is voided by the second, which waits for the
/// cluster. The third misses its limit.
pub fn book_a_weekend(s: &mut Scenario) {
    let seconds = Duration::from_secs;
    s.request["notBefore"] = json!(START + seconds(5));

    let bookings = [(OLD, 150, None), (SECOND_TYPE, 10, Some(seconds(3600))), (TARGET, 10, Some(seconds(10)))];
    for (number, (target, starts_in, limit)) in (0..).zip(bookings) {
        let books = BookingAct::Books { number, target, starts_in: Some(seconds(starts_in)), limit };
        s.acts.push((seconds(1 + u64::from(number)), Act::Booking(books)));
    }
    s.steered = true;
}

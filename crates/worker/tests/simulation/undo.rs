//! An operator who wants the resize undone, and types `rollback` again and again. Sometimes it declines the question,
//! or pauses the rollback, as Ctrl-C does. The product decides what each command means.

use std::time::Duration;

use esdb_rollout_core::codec::event_data;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::event::Event;
use esdb_rollout_core::update::Update;
use esdb_rollout_core::update::follow_up::{Instruction, Meaning, Recent, RecentUpdate, Refusal, Verb, resolve};
use esdb_rollout_sim::world::{Random, World};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::bugs::Bug;
use crate::invariants::{Checker, Entry, START, operation_of};
use crate::on_call::Append;
use crate::scenario::{Act, Command, Scenario};

/// The `by` of its commands and requests.
pub const UNDOER: &str = "dan";

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Undo {
    /// When it first types the command. `None`: once the resize has ended.
    pub at: Option<Duration>,
    pub times: u32,
    /// With a sequel, `at` counts from its request.
    pub sequel: Option<Sequel>,
    /// Whether it adds `--in-window` to most commands.
    pub in_window: bool,
}

/// Another resize, which a colleague requests before the first `rollback`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Sequel {
    /// The first one is cancelled after a node, and retried.
    Retry,
    /// The second one is to [`SECOND_TYPE`].
    SecondResize,
}

pub const SEQUEL: Uuid = Uuid::from_u128(0xabc0_1000);
pub const SECOND_TYPE: &str = "m6i.2xlarge";

/// Adds it to some resizes, or with `ESDB_ROLLOUT_UNDO` to all that are the only update and have standing workers. Must
/// be called after the other generators.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "undo");
    let is_drawn = r.percent(25) || std::env::var_os("ESDB_ROLLOUT_UNDO").is_some();
    let is_resize = operation_of(s.request["strategy"].as_str()) == "Ec2InstanceTypeUpdate";
    let requests_another = |act: &Act| {
        use Command::*;
        matches!(act, Act::Command(Rival | Supersede | SupersedeWith(_) | SupersedeOutdated | SupersedePaused))
    };
    let has_another = s.acts.iter().any(|(_, act)| requests_another(act));
    if !is_drawn || !is_resize || has_another || s.applies > 0 || s.on_call_after.is_some() {
        return;
    }

    s.cued.retain(|(_, _, act)| !requests_another(act));
    let at = match r.below(5) {
        0 => Some(r.millis(0, 2_000)),
        1 => Some(r.millis(0, 90_000)),
        _ => None,
    };

    let times = 2 + r.below(5) as u32;
    let sequel = match r.below(4) {
        0 => Some(Sequel::Retry),
        1 if s.request.get("fallbackTypes").is_none() => Some(Sequel::SecondResize),
        _ => None,
    };

    // A request with a schedule rightly waits while the clock is wrong, and this fault is never repaired.
    let keeps_stepping = s.acts.iter().any(|(_, act)| matches!(act, Act::ClockKeepsStepping(..)));
    if r.percent(20) && s.request.get("window").is_none() && !keeps_stepping {
        s.request["window"] = every_other_minute();
    }
    s.undo = Some(Undo { at, times, sequel, in_window: s.request.get("window").is_some() });
    s.steered = true;

    // An undo and a sequel each take as long as the resize.
    s.ends_within *= 2 + u32::from(sequel.is_some());
}

fn every_other_minute() -> Value {
    json!({ "cron": "*/2 * * * *", "minutes": 1, "timeZone": "UTC" })
}

/// Evaluates a query of the updates, with the events that the event store has committed.
pub fn with_recent<T>(c: &Checker, query: impl FnOnce(Recent<'_>) -> T) -> T {
    let mut folded = Vec::new();
    for (id, history) in &c.histories {
        let mut update = Update::default();
        if !c.deleted_histories.contains(id) {
            history.iter().for_each(|entry| update.evolve(&entry.decode(*id)));
        }
        folded.push((history.first().map(|request| request.at), UpdateId(*id), update));
    }

    folded.sort_by_key(|(requested_at, ..)| *requested_at);
    let recent = Vec::from_iter(folded.iter().map(|(_, id, update)| RecentUpdate { id: *id, update }));
    query(Recent(&recent))
}

/// What the product makes of `rollback` or `retry`.
pub fn meaning(c: &Checker, verb: Verb, by: &str, why: Option<&str>, now: Duration) -> Option<(Uuid, Meaning)> {
    let instruction = Instruction { verb, by: Some(by.to_owned()), why: why.map(str::to_owned) };
    let resolution = with_recent(c, |recent| resolve(&instruction, recent, START + now)).ok()?;
    Some((resolution.subject.0, resolution.meaning))
}

/// What a client stores for it. A new update gets the id `new`.
pub fn appends(meant: (Uuid, Meaning), new: Uuid) -> Vec<Append> {
    let (subject, meaning) = meant;
    let append = |update, event: Event| Append {
        update,
        after: None,
        kind: event.type_name(),
        data: event_data(&event).expect("a command can be encoded"),
    };

    match meaning {
        Meaning::Append(command) => vec![append(subject, command)],
        Meaning::Continue { update, resume } => Vec::from_iter(resume.map(|resume| append(update.0, resume))),
        Meaning::Refuse(_) => Vec::new(),
        Meaning::Submit(follow_up) => {
            let request = append(new, follow_up.request.into());
            let cancel = |waiting: UpdateId| Append {
                update: waiting.0,
                after: None,
                kind: "CancelRequested",
                data: json!({ "by": request.data["by"] }),
            };
            let withdrawal = follow_up.withdraws.map(cancel);
            withdrawal.into_iter().chain([request]).collect()
        }
    }
}

pub struct Undoer {
    random: Random,
    undo: Undo,
    resize: Uuid,
    request: Value,
    due: Duration,
    typed: u32,
    /// Whether it has typed the command a last time, after every update had ended.
    is_done: bool,
    bug: Option<Bug>,
}

impl Undoer {
    pub fn of(s: &Scenario, resize: Uuid, bug: Option<Bug>) -> Option<Self> {
        let undo = s.undo?;
        let random = Random::named(s.seed, "undoer");
        Some(Self {
            random,
            undo,
            resize,
            request: s.request.clone(),
            due: undo.at.unwrap_or_default(),
            typed: 0,
            is_done: false,
            bug,
        })
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Ends the first resize as the sequel needs, and then requests that.
    fn prepare(&mut self, sequel: Sequel, c: &Checker, now: Duration, has_ended: bool) -> Vec<Append> {
        if !has_ended {
            let is_recorded = |kind: &str| c.histories.values().flatten().any(|e| e.kind == kind);
            if sequel != Sequel::Retry || !is_recorded("NodeUpdated") || is_recorded("CancelRequested") {
                return Vec::new();
            }
            return vec![Append {
                update: self.resize,
                after: None,
                kind: "CancelRequested",
                data: json!({ "by": "ann" }),
            }];
        }

        self.undo.sequel = None;
        self.due = now + self.undo.at.unwrap_or_default();
        if sequel == Sequel::Retry {
            let meant = meaning(c, Verb::Retry(UpdateId(self.resize)), "ann", None, now);
            return meant.map(|meant| appends(meant, SEQUEL)).unwrap_or_default();
        }

        let mut data = self.request.clone();
        data["targetInstanceType"] = json!(SECOND_TYPE);
        vec![Append { update: SEQUEL, after: None, kind: "UpdateRequested", data }]
    }

    /// Types the command if that is due. Its earlier commands must have been stored.
    pub fn act(&mut self, c: &mut Checker, w: &World, all_have_ended: bool) -> Vec<Append> {
        let now = w.now();
        if let Some(sequel) = self.undo.sequel {
            return self.prepare(sequel, c, now, all_have_ended);
        }

        let is_last = self.typed >= self.undo.times;
        let waits_for_the_end = is_last || (self.typed == 0 && self.undo.at.is_none());
        if self.is_done || now < self.due || (waits_for_the_end && !all_have_ended) {
            return Vec::new();
        }
        self.due = now + self.random.millis(1_000, 30_000);

        // Its next command must end the pause.
        if let Some(active) = c.active
            && self.typed > 0
            && self.random.percent(20)
        {
            return vec![Append { update: active, after: None, kind: "PauseRequested", data: json!({ "by": "ann" }) }];
        }

        // The ID that it types, if any.
        let named = if self.bug == Some(Bug::ReversesItsUndo) {
            c.active
        } else if !is_last && self.random.percent(30) {
            Some(if sequel(c).is_some() { SEQUEL } else { self.resize })
        } else {
            None
        };

        let in_window = self.undo.in_window && self.random.percent(70);
        let verb = Verb::Rollback { of: named.map(UpdateId), in_window };
        self.typed += 1;
        self.is_done = is_last;

        let Some((subject, meant)) = meaning(c, verb, UNDOER, None, now) else { return Vec::new() };
        match &meant {
            Meaning::Refuse(refusal @ (Refusal::AlreadyRolledBack | Refusal::NothingChanged)) => {
                c.note(now, format!("operator is told {refusal:?}"));
                let kept = with_recent(c, |recent| recent.with_type_of(recent.get(UpdateId(subject))?));
                c.check_undone(w, last_rollback(c, subject), "nothing is left to roll back", kept);
            }
            Meaning::Submit(_) if is_last || (self.typed < self.undo.times && self.random.percent(25)) => {
                c.note(now, "operator declines the rollback");
                return Vec::new();
            }
            _ => {}
        }
        appends((subject, meant), Uuid::from_u128(0xabc0_1000 + u128::from(self.typed)))
    }
}

/// The last undo of a resize that has completed, or else that resize.
fn last_rollback(c: &Checker, resize: Uuid) -> Uuid {
    let undos = c.histories.iter().filter(|(_, history)| history[0].data["rollbackOf"] == json!(resize));
    let ends = undos.filter_map(|(id, history)| Some((history.iter().find(|e| e.kind == "UpdateCompleted")?.at, *id)));
    ends.max().map_or(resize, |(_, id)| id)
}

/// The history of the sequel, unless that was rejected.
pub fn sequel(c: &Checker) -> Option<&Vec<Entry>> {
    c.histories.get(&SEQUEL).filter(|history| history.iter().all(|e| e.kind != "UpdateRejected"))
}

/// Whether the operator's command or request is part of this update.
pub fn is_undone(history: &[Entry]) -> bool {
    history.iter().any(|e| e.is_command() && e.text("by") == UNDOER)
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn each_sequel_is_rolled_back() {
    // The node of the first attempt is stopped only once.
    for (sequel, in_window, stops) in [(Sequel::Retry, true, 1..=2), (Sequel::SecondResize, false, 3..=3)] {
        let undo = Some(Undo { at: None, times: 3, sequel: Some(sequel), in_window });
        let mut scenario = Scenario { undo, steered: true, ..Scenario::calm(1) };
        scenario.ends_within *= 3;
        if in_window {
            scenario.request["window"] = every_other_minute();
        }

        let played = crate::play::play(&scenario, None);

        assert!(played.violations.is_empty(), "{}", played.excerpt());
        let fewest = *played.stops.iter().min().unwrap();
        let most = *played.stops.iter().max().unwrap();
        assert_eq!(fewest..=most, stops, "{sequel:?}");
    }
}

//! An operator who wants the resize undone, and types `rollback` again and again. Sometimes it declines the question,
//! or pauses the rollback, as Ctrl-C does. The product decides what each command means.

use std::time::Duration;

use esdb_rollout_core::aggregate::Update;
use esdb_rollout_core::aggregate::follow_up::{Instruction, Meaning, Recent, RecentUpdate, Refusal, Verb, resolve};
use esdb_rollout_core::codec::event_data;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::update::event::Event;
use esdb_rollout_sim::world::{Random, World};
use serde_json::json;
use uuid::Uuid;

use crate::bugs::Bug;
use crate::invariants::{Checker, Entry, START, operation_of};
use crate::on_call::Append;
use crate::scenario::{Act, Command, Scenario};

/// The `by` of its commands and requests.
pub const UNDOER: &str = "dan";

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Undo {
    /// When it first types the command. `None`: once the resize has ended.
    pub at: Option<Duration>,
    pub times: u32,
}

/// Adds it to some resizes, or with `ESDB_ROLLOUT_UNDO` to all that are the only update and have standing workers. Must
/// be called after the other generators.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "undo");
    let is_drawn = r.percent(25) || std::env::var_os("ESDB_ROLLOUT_UNDO").is_some();
    let is_resize = operation_of(s.request["strategy"].as_str()) == "Ec2InstanceTypeUpdate";
    let requests_another = |act: &Act| {
        use Command::*;
        matches!(act, Act::Command(Rival | Supersede | SupersedeWith(_) | SupersedeLater | SupersedePaused))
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
    s.undo = Some(Undo { at, times: 2 + r.below(5) as u32 });
    s.steered = true;
    // An undo takes as long as its resize.
    s.ends_within *= 2;
}

/// What the product makes of `rollback` or `retry`, with the events that the event store has committed.
pub fn meaning(c: &Checker, verb: Verb, by: &str, why: Option<&str>, now: Duration) -> Option<(Uuid, Meaning)> {
    let mut folded = Vec::new();
    for (id, history) in &c.histories {
        let mut update = Update::default();
        for entry in history {
            update.evolve(&entry.decode(*id));
        }
        folded.push((history.first().map(|request| request.at), UpdateId(*id), update));
    }
    folded.sort_by_key(|(requested_at, ..)| *requested_at);
    let recent = Vec::from_iter(folded.iter().map(|(_, id, update)| RecentUpdate { id: *id, update }));
    let instruction = Instruction { verb, by: Some(by.to_owned()), why: why.map(str::to_owned) };
    let resolution = resolve(&instruction, Recent(&recent), START + now).ok()?;
    Some((resolution.subject.0, resolution.meaning))
}

/// What a client stores for it. A new update gets the id `new`.
pub fn appends((subject, meaning): (Uuid, Meaning), new: Uuid) -> Vec<Append> {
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
            let mut request = append(new, follow_up.request.into());
            follow_up.spec.put(&mut request.data);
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
        Some(Self { random, undo, resize, due: undo.at.unwrap_or_default(), typed: 0, is_done: false, bug })
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Types the command if that is due. Its earlier commands must have been stored.
    pub fn act(&mut self, c: &mut Checker, w: &World, all_have_ended: bool) -> Vec<Append> {
        let now = w.now();
        let is_last = self.typed >= self.undo.times;
        let waits_for_the_end = is_last || self.typed == 0 && self.undo.at.is_none();
        if self.is_done || now < self.due || waits_for_the_end && !all_have_ended {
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
        let named = match self.bug {
            Some(Bug::ReversesItsUndo) => c.active,
            _ => (!is_last && self.random.percent(30)).then_some(self.resize),
        };
        let verb = Verb::Rollback { of: named.map(UpdateId), in_window: false };
        self.typed += 1;
        self.is_done = is_last;
        let Some(meant) = meaning(c, verb, UNDOER, None, now) else { return Vec::new() };
        match &meant.1 {
            Meaning::Refuse(refusal @ (Refusal::AlreadyRolledBack | Refusal::NothingChanged)) => {
                c.note(now, format!("operator is told {refusal:?}"));
                c.check_undone(w, "nothing is left to roll back");
            }
            Meaning::Submit(_) if is_last || self.typed < self.undo.times && self.random.percent(25) => {
                c.note(now, "operator declines the rollback");
                return Vec::new();
            }
            _ => {}
        }
        appends(meant, Uuid::from_u128(0xabc0_1000 + u128::from(self.typed)))
    }
}

/// Whether the operator's command or request is part of this update.
pub fn is_undone(history: &[Entry]) -> bool {
    history.iter().any(|e| e.is_command() && e.text("by") == UNDOER)
}

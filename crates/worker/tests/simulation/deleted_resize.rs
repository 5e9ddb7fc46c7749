//! A colleague resizes the cluster again, and an admin deletes that history. An operator then rolls the first resize back,
//! or retries it if it has not completed.

use std::time::Duration;

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::update::follow_up::Verb;
use esdb_rollout_sim::world::{Random, SimWorld};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::invariants::{Checker, operation_of};
use crate::losses::delete_history;
use crate::on_call::Append;
use crate::scenario::{Act, Command, Cue, Scenario};
use crate::undo::{SECOND_TYPE, appends, meaning};

pub const DELETED: Uuid = Uuid::from_u128(0xabc0_5020);
pub const FOLLOW_UP: Uuid = Uuid::from_u128(0xabc0_5021);

pub fn add(s: &mut Scenario) {
    s.has_deleted_resize = true;
    s.steered = true;
    s.ends_within *= 3;
}

/// Adds it to some resizes, or with `ESDB_ROLLOUT_DELETED_RESIZE` to all that are the only update, and have standing
/// workers and no schedule. Must be called after the other generators.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "deleted resize");
    let is_drawn = r.percent(30) || std::env::var_os("ESDB_ROLLOUT_DELETED_RESIZE").is_some();
    let is_resize = operation_of(s.request["strategy"].as_str()) == "Ec2InstanceTypeUpdate";
    let has_other_options = ["fallbackTypes", "notBefore", "window"].iter().any(|key| s.request.get(key).is_some());
    let has_own_operator = s.applies > 0 || s.on_call_after.is_some() || s.undo.is_some();
    if !is_drawn || !is_resize || has_other_options || has_own_operator || s.all_acts().any(adds_an_update) {
        return;
    }

    add(s);
    if r.percent(40) {
        s.cued.push((Cue::SecondNode, Duration::ZERO, Act::Command(Command::Cancel)));
    }
}

fn adds_an_update(act: &Act) -> bool {
    use Command::*;
    matches!(
        act,
        Act::Command(Rival | Supersede | SupersedeWith(_) | SupersedeOutdated | SupersedePaused)
            | Act::Booking(_)
            | Act::RestoreCopy
            | Act::RestoreUnlistedCopy
    )
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Resize,
    Delete,
    FollowUp,
    AwaitTheEnd,
    Done,
}

pub struct Operators {
    first: Uuid,
    request: Value,
    step: Step,
}

impl Operators {
    pub fn of(s: &Scenario, first: Uuid) -> Option<Self> {
        s.has_deleted_resize.then(|| Self { first, request: s.request.clone(), step: Step::Resize })
    }

    pub fn are_done(&self) -> bool {
        self.step == Step::Done
    }

    /// Takes the next step. Every update must have ended.
    pub fn act(&mut self, c: &Checker, store: &SimWorld, now: Duration) -> Vec<Append> {
        match self.step {
            Step::Resize => {
                self.step = Step::Delete;
                let mut data = self.request.clone();
                data["targetInstanceType"] = json!(SECOND_TYPE);
                return vec![Append { update: DELETED, after: None, kind: "UpdateRequested", data }];
            }
            Step::Delete => {
                self.step = Step::FollowUp;
                tokio::spawn(delete_history(store.clone(), UpdateId(DELETED)));
            }
            Step::FollowUp if c.deleted_histories.contains(&DELETED) => {
                self.step = Step::AwaitTheEnd;
                let meant = meaning(c, self.verb(c), "ann", None, now);
                return meant.map(|meant| appends(meant, FOLLOW_UP)).unwrap_or_default();
            }
            Step::AwaitTheEnd => self.step = Step::Done,
            Step::FollowUp | Step::Done => {}
        }
        Vec::new()
    }

    fn verb(&self, c: &Checker) -> Verb {
        let first = UpdateId(self.first);
        if c.histories[&self.first].iter().any(|e| e.kind == "UpdateCompleted") {
            Verb::Rollback { of: Some(first), in_window: false }
        } else {
            Verb::Retry(first)
        }
    }
}

//! The operator of a cluster with lasting faults, who sees only what `status` shows. It follows the steps where
//! the world allows that, and otherwise cancels, rolls back or supersedes the update.

use std::time::Duration;

use esdb_rollout_core::aggregate::History;
use esdb_rollout_core::aggregate::follow_up::{Meaning, Verb};
use esdb_rollout_core::domain::ids::{NodeName, Revision, UpdateId};
use esdb_rollout_sim::world::{Random, World};
use esdb_rollout_views::steps::Action;
use esdb_rollout_views::trouble::Account;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::apply::Launch;
use crate::invariants::Checker;
use crate::operator::APPROVER;
use crate::play::RIVAL_UPDATE;
use crate::scenario::Scenario;
use crate::undo::{appends, meaning};

/// The operator's own requests, after the scenario's.
const REQUESTS: u128 = 2;

/// How many next commands it runs for one update, before it concludes that they do not help.
const COMMANDS_MAX: u32 = 12;

/// The time that a rollback gets to clear the alert.
const ROLLBACK_TIME: Duration = Duration::from_secs(90);

/// The `why` of a command that the status advised.
pub const ADVISED: &str = "advised";

/// The `by` of its cancellations, rollbacks and requests.
pub const ON_CALL: &str = "bob";

/// An event to append, at exactly the revision that the operator saw.
pub struct Append {
    pub update: Uuid,
    pub after: Option<u64>,
    pub kind: &'static str,
    pub data: Value,
}

/// How to start `apply` for an unfinished update that no process runs, unless the steps put a command before that.
pub fn advised_launch(account: &Account, c: &mut Checker, now: Duration) -> Option<Launch> {
    for step in &account.status.steps {
        match step.action {
            Action::Recover => return Some(Launch::Recover),
            Action::Apply => return Some(Launch::Finish),
            Action::Resume | Action::Approve { .. } => return None,
            _ => {}
        }
    }
    c.violation("advice", now, format!("no process runs the update, and no step starts one: {account}"));
    None
}

/// Sends the resignation that an alert about a leader outside the plan advises. Every scenario's operator does that.
pub fn resign_as_advised(account: &Account, c: &mut Checker, w: &mut World) {
    let Some(alert) = account.status.alerts().find(|alert| alert.code == "unplannedLeader") else { return };
    let remedy = alert.remedy.as_deref().unwrap_or_default();

    let is_named = |n: &usize| remedy.contains(&format!("//{}/admin/node/resign", w.address(*n)));
    match (0..w.node_count()).find(is_named) {
        Some(n) => {
            c.note(w.now(), format_args!("operator makes {} resign", w.config().names[n]));
            w.resign(n);
        }
        None => c.violation("advice", w.now(), format!("no command makes a node resign: {remedy}")),
    }
}

/// The state of that operator.
pub struct OnCall {
    random: Random,
    /// The scenario's request.
    request: Value,
    /// The time that the first response takes, in addition to the usual one.
    absence: Duration,
    /// When it responds, if the status still calls for that.
    due: Option<Duration>,
    /// The number of its own requests so far.
    requests: u128,
    /// The number of advised commands that it has run for the latest update.
    commands: u32,
    has_rolled_back: bool,
}

impl OnCall {
    /// `None` if the scenario has no such operator.
    pub fn of(s: &Scenario) -> Option<Self> {
        Some(Self {
            random: Random::named(s.seed, "on call"),
            request: s.request.clone(),
            absence: s.on_call_after?,
            due: None,
            requests: 0,
            commands: 0,
            has_rolled_back: false,
        })
    }

    pub fn has_requests_left(&self) -> bool {
        self.requests < REQUESTS
    }

    /// Reads the status of the latest update. `history` supplies only the revision that an append expects.
    pub fn attend(
        &mut self,
        account: &Account,
        history: &History,
        has_ended: bool,
        c: &mut Checker,
        now: Duration,
    ) -> Option<Append> {
        let status = &account.status;
        let progress = &account.progress;
        let has_alert = status.alerts().next().is_some();
        if !has_ended && !has_alert && status.steps.is_empty() {
            self.due = None;
            return None;
        }

        let draw_due_time = || now + std::mem::take(&mut self.absence) + self.random.millis(0, 60_000);
        if now < *self.due.get_or_insert_with(draw_due_time) {
            return None;
        }

        self.due = None;
        if has_ended {
            return self.next_request(account, None, c, now);
        }

        let update = progress.update.0;
        let seen = history.state().last_revision();
        let append = |kind, data| Some(Append { update, after: seen.map(|seen| seen.0), kind, data });
        let answer = |revision: u64| json!({ "answers": revision, "by": APPROVER, "why": ADVISED });
        let rollback = Verb::Rollback { of: Some(UpdateId(update)), in_window: false };

        // Some operators prefer a rollback to the advice.
        let obeys = self.commands < COMMANDS_MAX && (self.has_rolled_back || self.random.percent(80));

        // Every fault that can be repaired has been, so a remedy changes nothing.
        let has_remedy = status.steps.iter().any(|step| step.action == Action::Remedy);
        let steps = if obeys { &status.steps[..] } else { &[] };
        for step in steps {
            let (kind, data) = match step.action {
                Action::Resume => ("ResumeRequested", json!({ "why": ADVISED })),
                Action::Retry { .. } => {
                    self.commands += 1;
                    return steer(Verb::Retry(UpdateId(update)), APPROVER, Some(ADVISED), seen, c, now);
                }
                Action::Approve { answers } => ("ApprovalGranted", answer(answers.0)),
                Action::Rollback if !self.has_rolled_back => {
                    self.has_rolled_back = true;
                    self.absence = ROLLBACK_TIME;
                    self.commands += 1;
                    return steer(rollback, ON_CALL, Some(ADVISED), seen, c, now);
                }
                // See `advised_launch`.
                Action::Apply | Action::Recover if !has_remedy => return None,
                Action::Apply | Action::Recover | Action::Remedy | Action::Rollback => continue,
                // The instances that can be started are started anyway, so this one cannot.
                Action::StartInstances => break,
                Action::Resign | Action::StartWorker => {
                    c.violation("advice", now, format!("the operator cannot take the step {step:?}"));
                    break;
                }
            };
            self.commands += 1;
            return append(kind, data);
        }

        let is_blocked = has_alert || progress.paused;
        if !is_blocked || progress.cancelling {
            return None;
        }

        // The operator follows no step, so it rolls back once, supersedes the update, or cancels it.
        match self.random.below(4) {
            0 | 1 if !self.has_rolled_back => {
                self.has_rolled_back = true;
                self.absence = ROLLBACK_TIME;
                steer(rollback, ON_CALL, None, seen, c, now)
            }
            2 if self.has_requests_left() => self.next_request(account, Some(update), c, now),
            _ => append("CancelRequested", json!({ "by": ON_CALL })),
        }
    }

    /// Repeats the request for all nodes, for those that are up or with a larger type, or rolls the update back.
    fn next_request(
        &mut self,
        account: &Account,
        supersedes: Option<Uuid>,
        c: &Checker,
        now: Duration,
    ) -> Option<Append> {
        if !self.has_requests_left() {
            return None;
        }

        self.requests += 1;
        self.commands = 0;
        self.has_rolled_back = false;

        // An alert about a member outlasts the update, so the new one gets some time.
        self.absence = self.random.millis(0, 120_000);

        let new_update = Uuid::from_u128(RIVAL_UPDATE.as_u128() + self.requests);
        let undo = meaning(c, Verb::Rollback { of: None, in_window: false }, ON_CALL, None, now);
        let can_undo = supersedes.is_none() && matches!(undo, Some((_, Meaning::Submit(_))));

        let is_serving =
            |node: &&NodeName| account.status.members.iter().any(|member| member.name == **node && member.serves);
        let serving: Vec<_> = account.progress.nodes.iter().map(|node| &node.name).filter(is_serving).collect();

        let mut data = self.request.clone();
        let can_enlarge = data.get("targetInstanceType").is_some() && data.get("fallbackTypes").is_none();
        match self.random.below(4) {
            0 | 1 if can_undo => {
                self.has_rolled_back = true;
                return appends(undo?, new_update).pop();
            }
            0 | 2 if !serving.is_empty() => data["nodes"] = json!(serving),
            1 if can_enlarge => data["targetInstanceType"] = json!("m6i.2xlarge"),
            _ => {}
        }

        data["by"] = json!(ON_CALL);
        if let Some(update) = supersedes {
            data["supersedes"] = json!(update);
        }
        Some(Append { update: new_update, after: None, kind: "UpdateRequested", data })
    }
}

/// Types `rollback` or `retry` for an unfinished update that was last seen at revision `seen`.
fn steer(
    verb: Verb,
    by: &str,
    why: Option<&str>,
    seen: Option<Revision>,
    c: &mut Checker,
    now: Duration,
) -> Option<Append> {
    let meant = meaning(c, verb, by, why, now)?;
    if let (Meaning::Refuse(refusal), Some(ADVISED)) = (&meant.1, why) {
        c.violation("advice", now, format!("the advised {verb:?} is refused: {refusal:?}"));
    }

    let append = appends(meant, Uuid::nil()).pop()?;
    Some(Append { after: seen.map(|seen| seen.0), ..append })
}

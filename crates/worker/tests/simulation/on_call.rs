//! The operator of a cluster with lasting faults, who sees only what `status` shows. It follows the steps where
//! the world allows that, and otherwise cancels, rolls back or supersedes the update.

use std::time::Duration;

use esdb_rollout_core::domain::ids::{NodeName, Revision, UpdateId};
use esdb_rollout_core::update::History;
use esdb_rollout_core::update::follow_up::{Meaning, Verb};
use esdb_rollout_sim::world::{Random, World};
use esdb_rollout_views::steps::Action;
use esdb_rollout_views::trouble::UpdateStatus;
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
pub fn advised_launch(account: &UpdateStatus, c: &mut Checker, now: Duration) -> Option<Launch> {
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
pub fn resign_as_advised(account: &UpdateStatus, c: &mut Checker, w: &mut World) {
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

/// A step of the status that the operator can take.
enum Advice {
    Resume,
    Retry,
    Approve {
        answers: Revision,
    },
    Rollback,
    /// Starts `apply`, and appends nothing. See [`advised_launch`].
    Launch,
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
        account: &UpdateStatus,
        history: &History,
        has_ended: bool,
        c: &mut Checker,
        now: Duration,
    ) -> Option<Append> {
        let has_alert = account.status.alerts().next().is_some();
        if !has_ended && !has_alert && account.status.steps.is_empty() {
            self.due = None;
            return None;
        }

        // The operator takes some time to respond.
        let draw_due_time = || now + std::mem::take(&mut self.absence) + self.random.millis(0, 60_000);
        if now < *self.due.get_or_insert_with(draw_due_time) {
            return None;
        }
        self.due = None;

        if has_ended {
            return self.next_request(account, None, c, now);
        }

        // Some operators prefer a rollback to the advice.
        let seen = history.state().last_revision();
        let obeys = self.commands < COMMANDS_MAX && (self.has_rolled_back || self.random.percent(80));
        if obeys && let Some(advice) = self.first_possible_step(account, c, now) {
            return self.follow(advice, account.progress.update, seen, c, now);
        }

        let is_blocked = has_alert || account.progress.paused;
        if !is_blocked || account.progress.cancelling {
            return None;
        }
        self.give_up(account, seen, c, now)
    }

    /// Reads the steps in their order, and reports one that no operator should have been advised to take.
    fn first_possible_step(&self, account: &UpdateStatus, c: &mut Checker, now: Duration) -> Option<Advice> {
        let steps = &account.status.steps;

        // Every fault that can be repaired has been, so a remedy changes nothing.
        let has_remedy = steps.iter().any(|step| step.action == Action::Remedy);
        for step in steps {
            match step.action {
                Action::Resume => return Some(Advice::Resume),
                Action::Retry { .. } => return Some(Advice::Retry),
                Action::Approve { answers } => return Some(Advice::Approve { answers }),
                Action::Rollback if !self.has_rolled_back => return Some(Advice::Rollback),
                Action::Apply | Action::Recover if !has_remedy => return Some(Advice::Launch),
                Action::Apply | Action::Recover | Action::Remedy | Action::Rollback => {}
                // The instances that can be started are started anyway, so this one cannot.
                Action::StartInstances => return None,
                Action::Resign | Action::StartWorker => {
                    c.violation("advice", now, format!("the operator cannot take the step {step:?}"));
                    return None;
                }
            }
        }
        None
    }

    /// Runs the advised command for an update that was last seen at revision `seen`.
    fn follow(
        &mut self,
        advice: Advice,
        update: UpdateId,
        seen: Option<Revision>,
        c: &mut Checker,
        now: Duration,
    ) -> Option<Append> {
        let append = match advice {
            Advice::Launch => return None,
            Advice::Resume => Some(command(update, seen, "ResumeRequested", json!({ "why": ADVISED }))),
            Advice::Retry => steer(Verb::Retry(update), APPROVER, Some(ADVISED), seen, c, now),
            Advice::Approve { answers } => {
                let data = json!({ "answers": answers.0, "by": APPROVER, "why": ADVISED });
                Some(command(update, seen, "ApprovalGranted", data))
            }
            Advice::Rollback => self.roll_back(update, Some(ADVISED), seen, c, now),
        };

        self.commands += 1;
        append
    }

    /// Without a step to follow, the operator rolls a blocked update back once, supersedes it, or cancels it.
    fn give_up(
        &mut self,
        account: &UpdateStatus,
        seen: Option<Revision>,
        c: &mut Checker,
        now: Duration,
    ) -> Option<Append> {
        let update = account.progress.update;
        match self.random.below(4) {
            0 | 1 if !self.has_rolled_back => self.roll_back(update, None, seen, c, now),
            2 if self.has_requests_left() => self.next_request(account, Some(update.0), c, now),
            _ => Some(command(update, seen, "CancelRequested", json!({ "by": ON_CALL }))),
        }
    }

    fn roll_back(
        &mut self,
        update: UpdateId,
        why: Option<&str>,
        seen: Option<Revision>,
        c: &mut Checker,
        now: Duration,
    ) -> Option<Append> {
        self.has_rolled_back = true;
        self.absence = ROLLBACK_TIME;
        steer(Verb::Rollback { of: Some(update), in_window: false }, ON_CALL, why, seen, c, now)
    }

    /// Repeats the request for all nodes, for those that are up or with a larger type, or rolls the update back.
    fn next_request(
        &mut self,
        account: &UpdateStatus,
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
        data.as_object_mut()?.remove("notBefore");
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

/// A command for an update that was last seen at revision `seen`.
fn command(update: UpdateId, seen: Option<Revision>, kind: &'static str, data: Value) -> Append {
    Append { update: update.0, after: seen.map(|seen| seen.0), kind, data }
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

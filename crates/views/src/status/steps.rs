//! What an operator should do next, in order. The terminal, alerts, the API, the page and the report render this list.
//!
//! The steps follow from the status, and from who runs the update. The fault simulation's operator carries them out.

use jiff::SignedDuration;
use serde::Serialize;

use crate::aggregate::{Activity, CurrentNode, GateName, History, resign_by_hand};
use crate::domain::ids::{Revision, UpdateId};
use crate::domain::instance::InstanceState;
use crate::domain::reason;
use crate::foreground::is_paused_by_an_operator;
use crate::status::cluster::{QUORUM_LOST, Status, VOTER_DOWN, is_of_the_cluster, start_command};
use crate::status::notices::notice::{Notice, Severity};
use crate::status::trouble::{Heard, STORE_AWAY};
use crate::text::canary::unproven_leader;
use crate::text::gate::Override;
use crate::update::event::Gate;
use crate::update::state::{AwaitedApproval, FOREIGN_STOP, OTHER_OFF, State};
use crate::{plain, quoted};

/// For this long after a resize has ended, the new type is a suspect if a voter fails.
const SUSPECT_FOR: SignedDuration = SignedDuration::from_hours(1);

pub(crate) const CHECK_THE_DATA: &str =
    "first check that the node's volume is mounted, and compare its database size with the others'; to approve";

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "action", rename_all = "camelCase")]
pub enum Action {
    /// Follow a remedy that no single command carries out.
    Remedy,
    StartInstances,
    /// Make a canary resign, while no worker can.
    Resign,
    StartWorker,
    /// `apply --recover`.
    Recover,
    Resume,
    Approve {
        answers: Revision,
    },
    /// Override the gate at which the update is parked.
    Retry {
        answers: Revision,
    },
    Rollback,
    /// `apply --update`.
    Apply,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Step {
    #[serde(flatten)]
    pub action: Action,
    /// What to do, or when to run the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Whether it is an option in place of the previous step, because it skips a safeguard or undoes the update.
    #[serde(rename = "alternative", skip_serializing_if = "std::ops::Not::not")]
    pub is_alternative: bool,
}

impl Step {
    fn run(action: Action, command: String) -> Self {
        let is_alternative = matches!(action, Action::Retry { .. } | Action::Rollback);
        Self { action, text: None, command: Some(command), is_alternative }
    }

    fn remedy(text: impl Into<String>) -> Self {
        Self { action: Action::Remedy, text: Some(text.into()), command: None, is_alternative: false }
    }

    fn with_text(self, text: impl Into<String>) -> Self {
        Self { text: Some(text.into()), ..self }
    }

    fn quotes(&self, command: &str) -> bool {
        self.text.as_ref().is_some_and(|text| text.contains(&format!("`{command}`")))
    }

    /// The text, and the command between two `quote` marks.
    fn words(&self, quote: &str) -> String {
        let command = self.command.iter().filter(|command| !self.quotes(command));
        let parts = self.text.iter().cloned().chain(command.map(|command| format!("{quote}{command}{quote}")));
        Vec::from_iter(parts).join(": ")
    }
}

/// Each step with its label, except an alternative that a stored remedy offers in its own words.
fn labelled(steps: &[Step]) -> impl Iterator<Item = (&'static str, &Step)> {
    let is_quoted = |step: &Step| step.command.as_ref().is_some_and(|command| steps.iter().any(|s| s.quotes(command)));
    steps.iter().enumerate().filter_map(move |(n, step)| match n {
        _ if step.is_alternative => (!is_quoted(step)).then_some(("Or", step)),
        0 => Some(("Next", step)),
        _ => Some(("Then", step)),
    })
}

/// One line of plain text for each step.
pub fn lines(steps: &[Step]) -> Vec<String> {
    labelled(steps).map(|(label, step)| plain(&format!("{label}: {}", step.words("")))).collect()
}

/// The same with each command in backticks, as in a remedy.
pub fn marked_lines(steps: &[Step]) -> Vec<String> {
    labelled(steps).map(|(label, step)| format!("{label}: {}", step.words("`"))).collect()
}

/// The steps as one remedy.
fn sentence(steps: &[Step]) -> String {
    let clause = |(n, (label, step)): (usize, (&str, &Step))| {
        let link = if n == 0 { String::new() } else { format!("; {} ", label.to_lowercase()) };
        format!("{link}{}{}", if step.text.is_none() { "run " } else { "" }, step.words("`"))
    };
    labelled(steps).enumerate().map(clause).collect()
}

/// The first command that is not an alternative.
pub fn next_command(steps: &[Step]) -> Option<&str> {
    steps.iter().filter(|step| !step.is_alternative).find_map(|step| step.command.as_deref())
}

#[doc(hidden)]
pub fn apply_command(update: UpdateId) -> String {
    format!("esdb-rollout apply --update {update}")
}

pub(crate) fn approve_command(update: UpdateId, awaited: &AwaitedApproval) -> String {
    format!("esdb-rollout approve {update} --answers {}", awaited.revision)
}

/// The command that ends a pause. `apply` lifts its own.
pub(crate) fn resume_command(update: UpdateId, state: &State) -> String {
    let is_by_apply = state.expected_pause().is_some() && !is_paused_by_an_operator(state);
    if is_by_apply { apply_command(update) } else { format!("esdb-rollout resume {update}") }
}

/// The process that runs an update.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Runner {
    /// A standing worker, unless the heartbeats show otherwise.
    Worker,
    DeadWorker,
    Apply,
    /// The last `apply` has exited or was killed.
    Nobody,
}

/// An update, with the observations that say who runs it.
#[derive(Clone, Copy)]
pub(crate) struct Situation<'a> {
    pub update: UpdateId,
    pub state: &'a State,
    pub history: &'a History,
    pub heard: &'a Heard,
}

/// Returns the steps for a cluster, and for its update with that update's own problem. Marks the notices whose remedies
/// they replace.
pub(crate) fn of(status: &mut Status, update: Option<Situation<'_>>, problem: Option<&Notice>) -> Vec<Step> {
    // The advice about the cluster is more recent than a park for the same instance.
    let has_a_start = |problem: &Notice| {
        status.alerts().any(|alert| alert.code == VOTER_DOWN && alert.node == problem.node && alert.command.is_some())
    };
    let uncovered = problem.filter(|problem| !(problem.code == OTHER_OFF && has_a_start(problem)));
    let mut own = update.map(|update| update.steps(uncovered)).unwrap_or_default();
    let outage = most_urgent_outage(status).cloned();
    let mut repairs = outage.as_ref().map(|outage| repairs(outage, status, update)).unwrap_or_default();
    for notice in &mut status.notices {
        notice.in_steps = match &outage {
            _ if !is_of_the_cluster(&notice.code) => {
                let holds = [reason::PAUSED, reason::APPROVAL_AWAITED, reason::NOT_WATCHED];
                notice.in_steps || !own.is_empty() && holds.contains(&notice.code.as_str())
            }
            Some(outage) => !repairs.is_empty() && notice.remedy == outage.remedy,
            None => false,
        };
    }
    repairs.retain(|repair| repair.command.is_none() || own.iter().all(|step| step.command != repair.command));
    // Without a process, not even the update's own node returns.
    let is_urgent = |step: &&Step| matches!(step.action, Action::StartWorker | Action::Recover);
    let rest = own.split_off(own.iter().take_while(is_urgent).count());
    [own, repairs, rest].concat()
}

/// Prefers an outage that one command repairs. That of a replica counts only if there is no alert.
fn most_urgent_outage(status: &Status) -> Option<&Notice> {
    let is_urgent = |notice: &&Notice| notice.severity == Severity::Alert || status.alerts().next().is_none();
    let outages = || status.notices.iter().filter(|notice| is_of_the_cluster(&notice.code)).filter(is_urgent);
    outages().find(|outage| outage.command.is_some()).or_else(|| outages().find(|o| o.severity == Severity::Alert))
}

fn repairs(outage: &Notice, status: &Status, update: Option<Situation<'_>>) -> Vec<Step> {
    if let Some(command) = &outage.command {
        return vec![Step::run(Action::StartInstances, command.clone())];
    }
    let mut steps = Vec::from_iter(outage.remedy.as_ref().map(Step::remedy));
    match update.filter(|update| update.may_have_caused(outage, status)) {
        // The rollback restarts that node first.
        Some(Situation { state, .. }) if state.end.is_none() && state.goes_back() => steps.clear(),
        Some(Situation { update, .. }) => {
            let rollback = Step::run(Action::Rollback, format!("esdb-rollout rollback {update}"));
            steps.push(rollback.with_text("if its new instance type is the cause, restore the previous types"));
        }
        None => {}
    }
    steps
}

impl Situation<'_> {
    fn runner(self) -> Runner {
        match (self.heard.is_foreground, self.heard.has_exited || self.heard.silent.is_some()) {
            (false, false) => Runner::Worker,
            (false, true) => Runner::DeadWorker,
            (true, false) => Runner::Apply,
            (true, true) => Runner::Nobody,
        }
    }

    fn is_node_out(self) -> bool {
        CurrentNode::of(self.state, self.history.update()).is_some_and(|current| current.is_restart_expected)
    }

    /// Whether the update has just resized the voter that is down, and can still be rolled back. A failure has a
    /// remedy of its own.
    fn may_have_caused(self, outage: &Notice, status: &Status) -> bool {
        let (state, node) = (self.state, outage.node.as_ref());
        let instance = status.down.iter().find(|member| Some(&member.name) == node).and_then(|m| m.instance_state);
        let is_reversible = match state.end {
            None => {
                state.goes_back() || state.cancelled.is_none() && state.rollback.is_none() && state.failure.is_none()
            }
            Some(_) => {
                state.failure.is_none() && state.last_at.is_some_and(|end| status.at.duration_since(end) < SUSPECT_FOR)
            }
        };
        is_reversible
            && state.to_roll_back().any(|resized| Some(resized) == node)
            && instance.is_none_or(|instance| instance == InstanceState::Running)
            && self.history.update().spec().rolls_back.is_none()
            && status.alerts().all(|alert| alert.code != QUORUM_LOST)
    }

    /// The steps that the update itself needs.
    fn steps(self, problem: Option<&Notice>) -> Vec<Step> {
        if self.state.end.is_some() {
            return Vec::new();
        }
        if let Some(recovery) = self.recovery(problem) {
            // That command ends with the steps that remain.
            return vec![recovery];
        }
        let worker = (self.runner() == Runner::DeadWorker).then(|| {
            Step::run(Action::StartWorker, "esdb-rollout worker".to_owned())
                .with_text("restart the worker, or start another that is configured for this cluster")
        });
        let remedies =
            problem.into_iter().flat_map(|problem| self.remedy(problem).into_iter().chain(self.skip(problem)));
        worker.into_iter().chain(remedies).chain(self.consents(problem)).chain(self.apply()).collect()
    }

    /// The step for a node that is out of service, if its `apply` cannot bring it back.
    fn recovery(self, problem: Option<&Notice>) -> Option<Step> {
        let current = CurrentNode::of(self.state, self.history.update()).filter(|c| c.is_restart_expected)?;
        let text = match self.runner() {
            Runner::Nobody if self.heard.serves(self.state, current.node) => "finish the node's update",
            Runner::Nobody => "bring the node back",
            Runner::Apply if problem.is_some_and(lacks_ec2) => {
                "renew the AWS credentials, or restore the connection to EC2. New keys in the environment cannot reach \
                 the running `apply`, so set them in another terminal, and run there"
            }
            Runner::Apply | Runner::Worker | Runner::DeadWorker => return None,
        };
        Some(Step::run(Action::Recover, self.recover_command()?).with_text(text))
    }

    fn recover_command(self) -> Option<String> {
        let cluster = quoted(self.state.request.as_ref()?.cluster.as_str());
        Some(format!("esdb-rollout apply --recover --cluster {cluster}"))
    }

    /// The advice for a node that depends on an `apply`, whose death shows only once its lease has expired. It is no
    /// step, because that `apply` is usually alive.
    pub(crate) fn if_killed(self, steps: &[Step]) -> Option<String> {
        let current = CurrentNode::of(self.state, self.history.update()).filter(|c| c.is_restart_expected)?;
        let is_advised = steps.iter().any(|step| step.action == Action::Recover);
        if self.state.end.is_some() || self.runner() != Runner::Apply || is_advised {
            return None;
        }
        let command = self.recover_command()?;
        Some(plain(&format!("If its `apply` is no longer running, bring {} back: {command}", current.node)))
    }

    /// The gate at which this problem has parked the update.
    fn gate(self, problem: &Notice) -> Option<GateName> {
        self.state.parked.as_ref().filter(|parked| parked.code == problem.code).and(self.history.update().parked_gate())
    }

    /// The problem's remedy. A stored one assumes a standing worker, so the common ones are rebuilt.
    fn remedy(self, problem: &Notice) -> Option<Step> {
        let Self { state, history, heard, .. } = self;
        let fix = format!(
            "fix the cause{}",
            if heard.is_foreground { "" } else { ", and the update continues automatically" }
        );
        let is_verifying = problem.code == reason::INSTANCE_UNSEEN && state.in_hand.is_none();
        Some(match (problem.code.as_str(), self.gate(problem)) {
            (reason::PAUSED | reason::APPROVAL_AWAITED | reason::NO_WORKER, _) => return None,
            (reason::HOOK_FAILED, Some(GateName::BeforeNode)) | (_, Some(GateName::WhileOut)) => Step::remedy(fix),
            (reason::HOOK_FAILED, Some(GateName::AfterNode)) => {
                let node = problem.node.as_ref().map_or("the node", |node| node.as_str());
                Step::remedy(format!("{node} may still be drained; {fix}"))
            }
            // The remedy for a result that cannot be verified also names the way out.
            _ if heard.is_foreground && lacks_ec2(problem) && !is_verifying => {
                Step::remedy("renew the AWS credentials, or restore the connection to EC2")
            }
            (STORE_AWAY, _) => {
                let by_hand = match CurrentNode::of(state, history.update()) {
                    Some(current) => (current.activity == Activity::Restarting).then(|| {
                        let instances = [current.instance.as_str()];
                        Step::run(Action::StartInstances, start_command(heard.poll.as_ref(), state, &instances))
                    }),
                    None => unproven_leader(history.update())
                        .filter(|_| heard.mute.is_empty() && heard.denial.is_none())
                        .map(|canary| Step::run(Action::Resign, resign_by_hand(&canary.selected.resign_url).1)),
                };
                let text = problem.remedy.as_ref()?;
                by_hand.map_or_else(|| Step::remedy(text), |step| step.with_text(text))
            }
            _ => Step::remedy(problem.remedy.as_ref()?),
        })
    }

    fn skip(self, problem: &Notice) -> Option<Step> {
        // A retry could leave a node down without credentials, whereas a login continues the update by itself.
        let gate =
            self.gate(problem).filter(|gate| *gate != GateName::Credentials && self.state.cancelled.is_none())?;
        let (skips, answers) = (Override::of(gate, None)?.skips, self.state.parked_at?);
        let retry = Step::run(Action::Retry { answers }, format!("esdb-rollout retry {}", self.update));
        Some(retry.with_text(format!("to skip {skips} once")))
    }

    /// The end of an operator's pause, and an approval.
    fn consents(self, problem: Option<&Notice>) -> Vec<Step> {
        let Self { update, state, .. } = self;
        // `resume` accepts an external change, so a step names it if another problem is shown in its place.
        let is_unshown = state.foreign.as_ref().is_some_and(|change| change.what != FOREIGN_STOP)
            && problem.is_some_and(|problem| problem.code != reason::PAUSED);
        let change = state.paused.as_ref().filter(|pause| is_unshown && pause.by.is_none());
        let text = change.and_then(|pause| pause.why.clone());
        let resume = Step::run(Action::Resume, resume_command(update, state));
        let resume = is_paused_by_an_operator(state).then(|| text.map(Step::remedy).into_iter().chain([resume]));
        let approve = state.awaited.as_ref().filter(|_| state.cancelled.is_none()).map(|awaited| {
            let step = Step::run(Action::Approve { answers: awaited.revision }, approve_command(update, awaited));
            if awaited.gate == Gate::DataUnknown { step.with_text(CHECK_THE_DATA) } else { step }
        });
        resume.into_iter().flatten().chain(approve).collect()
    }

    fn apply(self) -> Option<Step> {
        let (state, step) = (self.state, Step::run(Action::Apply, apply_command(self.update)));
        let is_paused = state.expected_pause().is_some() && state.cancelled.is_none();
        match self.runner() {
            Runner::Nobody => Some(step),
            // It is about to exit, unless it has `--stay` or asks at the gate.
            Runner::Apply => ((is_paused || state.needs_a_person()) && !self.is_node_out())
                .then(|| step.with_text("once `apply` has exited, continue the update")),
            Runner::Worker | Runner::DeadWorker => (is_paused && !is_paused_by_an_operator(state)).then_some(step),
        }
    }

    /// Whether no process runs the update, and `steps` ask for nothing else.
    pub(crate) fn only_needs_apply(self, steps: &[Step]) -> bool {
        matches!(steps, [Step { action: Action::Apply | Action::Recover, .. }])
            && self.runner() == Runner::Nobody
            && self.consents(None).is_empty()
    }

    /// Gives a problem's notice the command that resolves it. If the remedy depends on who runs the update, the steps
    /// replace it.
    pub(crate) fn advise(self, problem: &Notice) -> Notice {
        let steps = self.steps(Some(problem));
        let resolves = |step: &&Step| match (problem.code.as_str(), step.action) {
            (reason::NO_WORKER, _) => true,
            (code, Action::Resume | Action::Apply) => code == reason::PAUSED,
            (code, Action::Approve { .. }) => code == reason::APPROVAL_AWAITED,
            _ => true,
        };
        let command = steps.iter().filter(resolves).find_map(|step| step.command.clone());
        let is_replaced =
            problem.code == reason::NO_WORKER || self.heard.is_foreground && self.remedy(problem).is_some();
        Notice {
            command: command.or_else(|| problem.command.clone()),
            remedy: if is_replaced && !steps.is_empty() { Some(sentence(&steps)) } else { problem.remedy.clone() },
            in_steps: !steps.is_empty(),
            ..problem.clone()
        }
    }
}

fn lacks_ec2(problem: &Notice) -> bool {
    [reason::INSTANCE_UNSEEN, reason::CREDENTIALS_REFUSED].contains(&problem.code.as_str())
}

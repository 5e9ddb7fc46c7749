//! What an operator should do next, in order. The terminal, alerts, the API, the page and the report render this list.
//!
//! The steps follow from the status, and from who runs the update. The fault simulation's operator carries them out.

use jiff::SignedDuration;
use serde::Serialize;

use crate::advice::cluster::Status;
use crate::advice::notices::notice::{Notice, Severity};
use crate::domain::availability::PolledNode;
use crate::domain::ids::{Revision, UpdateId};
use crate::domain::instance::InstanceState;
use crate::domain::reason;
use crate::domain::reason::{INSTANCE_STOPPED, OTHER_INSTANCE_OFF, QUORUM_LOST, STORE_AWAY, VOTER_DOWN};
use crate::event::{Gate, GateName};
use crate::foreground::is_paused_by_an_operator;
use crate::lifecycle::state::State;
use crate::observed::heard::{LiveObservations, Standing};
use crate::recorded::canary::unproven_leader;
use crate::text;
use crate::text::audience::{Audience, Reader};
use crate::text::codes::is_of_the_cluster;
use crate::text::commands::{CHECK_THE_DATA, approve_command, resume_command, start_command};
use crate::text::gate::Override;
use crate::text::line::Text;
use crate::text::suggestion::Suggestion;
use crate::update::{Activity, CurrentNode, History, resign_by_hand};

/// For this long after a resize has ended, the new type is a suspect if a voter fails.
const SUSPECT_FOR: SignedDuration = SignedDuration::from_hours(1);

/// The codes of the notices whose remedies the update's steps replace.
const WAITS_FOR_A_COMMAND: [&str; 3] = [reason::PAUSED, reason::APPROVAL_AWAITED, reason::NOT_WATCHED];

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Step {
    #[serde(flatten)]
    pub action: Action,
    /// What to do, or when to run the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<Text>,
    /// A shell command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Text>,
    /// Whether it is an option in place of the previous step, because it skips a safeguard or undoes the update.
    #[serde(rename = "alternative", skip_serializing_if = "std::ops::Not::not")]
    pub is_alternative: bool,
}

/// The step that frees the cluster for a retry or a rollback of an update that has ended.
pub fn end_first(active: UpdateId) -> Step {
    let cancel = Step::run(Action::Remedy, Suggestion::Cancel(active));
    cancel.with_text(text!("update {} holds the cluster, so wait for its end, or cancel it", active))
}

impl Step {
    pub(super) fn run(action: Action, command: impl Into<Text>) -> Self {
        let is_alternative = matches!(action, Action::Retry { .. } | Action::Rollback);
        Self { action, text: None, command: Some(command.into()), is_alternative }
    }

    pub(crate) fn remedy(text: impl Into<Text>) -> Self {
        Self { action: Action::Remedy, text: Some(text.into()), command: None, is_alternative: false }
    }

    pub(super) fn with_text(self, text: impl Into<Text>) -> Self {
        Self { text: Some(text.into()), ..self }
    }

    /// Whether its command is one of ours, each of which appends to the event store.
    pub(super) fn needs_write_access(&self) -> bool {
        self.command.is_some() && !matches!(self.action, Action::StartInstances | Action::Resign)
    }

    fn quotes(&self, command: &Text) -> bool {
        self.text.as_ref().is_some_and(|text| text.suggests(command))
    }

    /// The text, and the command between two `quote` marks.
    fn words(&self, quote: &str, audience: &Audience) -> Text {
        let mut parts = Vec::from_iter(self.text.clone());
        match &self.command {
            Some(command) if audience.is_read_only && self.needs_write_access() => {
                parts.push(text!("ask an operator to run, with their login: `{}`", command));
            }
            Some(command) if !self.quotes(command) => parts.push(text!("{quote}{}{quote}", command)),
            Some(_) | None => {}
        }
        Text::join(parts, ": ")
    }
}

/// Each step with its label, except an alternative that a stored remedy offers in its own words.
fn labelled(steps: &[Step]) -> impl Iterator<Item = (&'static str, &Step)> {
    let is_quoted = |step: &Step| step.command.as_ref().is_some_and(|command| steps.iter().any(|s| s.quotes(command)));
    let label = |index: usize, step: &Step| {
        if step.is_alternative {
            "Or"
        } else if index == 0 {
            "Next"
        } else {
            "Then"
        }
    };

    let shown = steps.iter().enumerate().filter(move |(_, step)| !(step.is_alternative && is_quoted(step)));
    shown.map(move |(index, step)| (label(index, step), step))
}

/// One line for each step.
pub fn lines(steps: &[Step], audience: &Audience) -> Vec<Text> {
    labelled(steps).map(|(label, step)| text!("{label}: {}", step.words("", audience))).collect()
}

/// The same with each command in backticks, as in a remedy.
pub fn marked_lines(steps: &[Step]) -> Vec<String> {
    let line = |(label, step): (_, &Step)| format!("{label}: {}", step.words("`", &Audience::default()).as_str());
    labelled(steps).map(line).collect()
}

/// The steps as one remedy.
fn sentence(steps: &[Step], audience: &Audience) -> Text {
    let mut sentence = Text::default();
    for (index, (label, step)) in labelled(steps).enumerate() {
        if index > 0 {
            sentence.push(format!("; {} ", label.to_lowercase()));
        }
        if step.text.is_none() && !audience.is_read_only {
            sentence.push("run ");
        }
        sentence.push(step.words("`", audience));
    }
    sentence
}

/// The first command that is not an alternative.
pub fn next_command(steps: &[Step]) -> Option<&str> {
    steps.iter().filter(|step| !step.is_alternative).find_map(|step| step.command.as_ref().map(Text::as_str))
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
    pub heard: &'a LiveObservations,
}

/// Returns the steps for a cluster, and for its update with that update's own problem. Marks the notices whose remedies
/// they replace.
pub(crate) fn of(status: &mut Status, update: Option<Situation<'_>>, problem: Option<&Notice>) -> Vec<Step> {
    // The advice about the cluster is more recent than a park for the same instance.
    let has_a_start = |problem: &Notice| {
        status.alerts().any(|alert| alert.code == VOTER_DOWN && alert.node == problem.node && alert.command.is_some())
    };
    let uncovered = problem.filter(|problem| !(problem.code == OTHER_INSTANCE_OFF && has_a_start(problem)));
    let mut update_steps = update.map(|update| update.steps(uncovered)).unwrap_or_default();
    let outage = most_urgent_outage(status).cloned();
    let mut repairs = outage.as_ref().map(|outage| repairs(outage, status, update)).unwrap_or_default();

    for notice in &mut status.notices {
        if is_of_the_cluster(&notice.code) {
            notice.in_steps =
                !repairs.is_empty() && outage.as_ref().is_some_and(|outage| notice.remedy == outage.remedy);
        } else if !update_steps.is_empty() && WAITS_FOR_A_COMMAND.contains(&notice.code.as_str()) {
            notice.in_steps = true;
        }
    }

    repairs.retain(|repair| repair.command.is_none() || update_steps.iter().all(|step| step.command != repair.command));
    // Without a process, not even the update's own node returns.
    let is_urgent = |step: &&Step| matches!(step.action, Action::StartWorker | Action::Recover);
    let urgent_count = update_steps.iter().take_while(is_urgent).count();
    let after_repairs = update_steps.split_off(urgent_count);
    [update_steps, repairs, after_repairs].concat()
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
        Some(Situation { update, heard, .. }) => {
            let rollback = Step::run(Action::Rollback, Suggestion::Rollback(update));
            let condition = "if its new instance type is the cause";
            if let Some(active) = heard.later.active {
                let cancel = end_first(active)
                    .with_text(text!("{condition}, cancel update {}, which holds the cluster", active));
                steps.push(Step { is_alternative: true, ..cancel });
                steps.push(Step { is_alternative: false, ..rollback.with_text("restore the previous types") });
            } else {
                steps.push(rollback.with_text(format!("{condition}, restore the previous types")));
            }
        }
        None => {}
    }
    steps
}

impl<'a> Situation<'a> {
    fn runner(self) -> Runner {
        match (self.heard.is_foreground, self.heard.has_exited || self.heard.silent.is_some()) {
            (false, false) => Runner::Worker,
            (false, true) => Runner::DeadWorker,
            (true, false) => Runner::Apply,
            (true, true) => Runner::Nobody,
        }
    }

    fn lacks_a_process(self) -> bool {
        matches!(self.runner(), Runner::Nobody | Runner::DeadWorker)
    }

    /// The current node, if its outage is part of the update.
    fn node_out(self) -> Option<CurrentNode<'a>> {
        CurrentNode::of(self.state, self.history.update()).filter(|current| current.is_restart_expected)
    }

    /// Whether the update has just resized the voter that is down, and can still be rolled back. A failure has a
    /// remedy of its own.
    fn may_have_caused(self, outage: &Notice, status: &Status) -> bool {
        let Some(node) = &outage.node else { return false };
        let state = self.state;
        let instance_state =
            status.down.iter().find(|member| member.name == *node).and_then(|member| member.instance_state);

        let is_reversible = match state.end {
            None if state.goes_back() => true,
            None => state.cancelled.is_none() && state.rollback.is_none() && state.failure.is_none(),
            Some(_) => {
                state.failure.is_none() && state.last_at.is_some_and(|end| status.at.duration_since(end) < SUSPECT_FOR)
            }
        };

        is_reversible
            && !self.heard.later.has_changed_types()
            && state.to_roll_back().any(|resized| resized == node)
            && instance_state.is_none_or(|instance_state| instance_state == InstanceState::Running)
            && self.history.update().spec().rollback_of.is_none()
            && status.alerts().all(|alert| alert.code != QUORUM_LOST)
    }

    /// The steps that the update itself needs.
    fn steps(self, problem: Option<&Notice>) -> Vec<Step> {
        if self.state.end.is_some() {
            return Vec::new();
        }
        if self.heard.is_of_another_cluster(self.state)
            && problem.is_some_and(|problem| problem.code == reason::CLUSTER_DIFFERS)
        {
            // No process may touch its nodes. One is needed only to end it.
            let remedy = problem.and_then(|problem| self.remedy(problem));
            let needs_a_process = self.state.cancelled.is_some() && !self.has_a_standby();
            let process = if needs_a_process { self.offer().or(self.process()) } else { None };
            return remedy.into_iter().chain(process).collect();
        }
        if let Some((recovery, purpose)) = self.recovery(problem) {
            // That command ends with the steps that remain.
            return match self.offer() {
                Some(resume) if self.runner() == Runner::Nobody => {
                    vec![resume, Step { is_alternative: true, ..recovery.with_text(format!("only {purpose}")) }]
                }
                Some(_) | None => vec![recovery.with_text(purpose)],
            };
        }

        let consents = self.consents(problem);
        let mut worker = if self.runner() == Runner::DeadWorker { self.process() } else { None };
        let mut apply = self.apply();
        let mut resume = None;
        if let Some(offer) = self.offer() {
            // The command of a consent makes the same offer.
            let offer = if consents.is_empty() { Some(offer) } else { None };
            if worker.is_some() {
                worker = offer;
            } else if let Some(apply) = &apply {
                resume = offer.map(|offer| Step { text: apply.text.clone(), ..offer });
            }
            apply = None;
        }

        let mut steps = Vec::from_iter(worker);
        steps.extend(problem.and_then(|problem| self.remedy(problem)));
        steps.extend(resume);
        steps.extend(problem.and_then(|problem| self.skip(problem)));
        steps.extend(consents);
        steps.extend(apply);
        steps
    }

    /// `resume`, if that offers this audience to run the update in place of `apply` or a new worker.
    fn offer(self) -> Option<Step> {
        let is_offered = self.heard.audience.reader == Reader::KeyboardWithOffers && self.can_be_offered();
        // `resume` must first read the update.
        (is_offered && self.heard.store_away.is_none())
            .then(|| Step::run(Action::Resume, Suggestion::Resume(self.update)))
    }

    /// The same for a request that no worker has picked up.
    pub(crate) fn offered_command(self) -> Option<Text> {
        self.offer()?.command
    }

    /// Whether a standing worker runs that could take over.
    fn has_a_standby(self) -> bool {
        matches!(self.heard.standing, Standing::Running(_))
    }

    /// The step that gets the update a process, if it has lost its own.
    fn process(self) -> Option<Step> {
        if self.runner() != Runner::DeadWorker {
            return self.apply();
        }
        if let Standing::Running(worker) = &self.heard.standing {
            return Some(Step::remedy(format!(
                "worker {worker} is running, and should take over; if it does not, its log says why"
            )));
        }

        let start = Step::run(Action::StartWorker, Suggestion::Bare("worker"));
        Some(start.with_text("restart the worker, or start another that is configured for this cluster"))
    }

    /// The start of the stopped node, for a reader who cannot get the update a process.
    pub(crate) fn start_without_a_process(self) -> Option<Step> {
        if self.lacks_a_process() { self.manual_start() } else { None }
    }

    /// The same as a line, while the update's process may be dead, which shows only once its lease has expired.
    pub(crate) fn start_if_killed(self) -> Option<Text> {
        if self.lacks_a_process() {
            return None;
        }
        let command = self.manual_start()?.command?;
        let node = self.node_out()?.node;
        Some(text!("If nothing runs the update, and no operator is available, start {node}: {}", command))
    }

    fn manual_start(self) -> Option<Step> {
        let Self { state, heard, .. } = self;
        if state.end.is_some() || heard.is_of_another_cluster(state) {
            return None;
        }

        let current = self.node_out()?;
        let is_stopped = match heard.polled(state, current.node) {
            Some(polled) if polled.state.is_some() => false,
            Some(PolledNode { instance_state: Some(instance), .. }) => {
                matches!(instance, InstanceState::Stopped | InstanceState::Stopping)
            }
            Some(_) | None => current.activity == Activity::Restarting && !state.is_parked_for_forgotten_instance(),
        };
        if !is_stopped {
            return None;
        }

        let command = start_command(heard.poll.as_ref(), state, &[current.instance.as_str()]);
        Some(
            Step::run(Action::StartInstances, command)
                .with_text(format!("if no operator is available, start {}", current.node)),
        )
    }

    /// The step for a node that is out of service, if its `apply` cannot bring it back, and that step's purpose.
    fn recovery(self, problem: Option<&Notice>) -> Option<(Step, &'static str)> {
        let current = self.node_out()?;
        let purpose = match self.runner() {
            Runner::Nobody if self.heard.serves(self.state, current.node) => "finish the node's update",
            Runner::Nobody => "bring the node back",
            Runner::Apply if problem.is_some_and(lacks_ec2) => {
                "renew the AWS credentials, or restore the connection to EC2. New keys in the environment cannot reach \
                 the running `apply`, so set them in another terminal, and run there"
            }
            Runner::Apply | Runner::Worker | Runner::DeadWorker => return None,
        };

        Some((Step::run(Action::Recover, self.recover_command()?), purpose))
    }

    /// `None` if that command could not bring the node back.
    fn recover_command(self) -> Option<Suggestion> {
        if self.state.is_parked_for_forgotten_instance() {
            return None;
        }

        Some(Suggestion::Recover(self.state.request.as_ref()?.cluster.clone()))
    }

    /// The advice for a node that depends on an `apply`, whose death shows only once its lease has expired. It is no
    /// step, because that `apply` is usually alive. The reader's login is not tested for it, so it says who can run it.
    pub(crate) fn if_killed(self, steps: &[Step]) -> Option<Text> {
        let current = self.node_out()?;
        let is_advised = steps.iter().any(|step| step.action == Action::Recover);
        if self.state.end.is_some() || self.runner() != Runner::Apply || is_advised {
            return None;
        }

        let command = self.recover_command()?;
        let node = current.node;
        Some(text!("If its `apply` is no longer running, an operator can bring {node} back: {}", command))
    }

    /// The gate at which this problem has parked the update.
    fn gate(self, problem: &Notice) -> Option<GateName> {
        let parked = self.state.parked.as_ref()?;
        if parked.code == problem.code { self.history.update().parked_gate() } else { None }
    }

    /// The problem's remedy. A stored one assumes a standing worker, so the common ones are rebuilt.
    fn remedy(self, problem: &Notice) -> Option<Step> {
        let Self { state, heard, .. } = self;
        let fix = format!(
            "fix the cause{}",
            if heard.is_foreground { "" } else { ", and the update continues automatically" }
        );
        let is_verifying = problem.code == reason::INSTANCE_UNSEEN && state.current.is_none();

        let step = match (problem.code.as_str(), self.gate(problem)) {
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
                let text = problem.remedy.as_ref()?;
                match self.manual_step_without_store() {
                    Some(step) => step.with_text(text),
                    None => Step::remedy(text),
                }
            }
            _ => Step::remedy(problem.remedy.as_ref()?),
        };
        Some(step)
    }

    /// What an operator can do in the worker's place while the event store is unavailable.
    fn manual_step_without_store(self) -> Option<Step> {
        let Self { state, history, heard, .. } = self;
        match CurrentNode::of(state, history.update()) {
            Some(current) if current.activity == Activity::Restarting => {
                let command = start_command(heard.poll.as_ref(), state, &[current.instance.as_str()]);
                Some(Step::run(Action::StartInstances, command))
            }
            None if heard.mute.is_empty() && heard.denial.is_none() => {
                let canary = unproven_leader(history.update())?;
                let (_, command) = resign_by_hand(&canary.selected.resign_url);
                Some(Step::run(Action::Resign, Suggestion::Shell(command)))
            }
            Some(_) | None => None,
        }
    }

    /// The `retry` that skips the gate at which the update is parked.
    fn skip(self, problem: &Notice) -> Option<Step> {
        let gate = self.gate(problem)?;
        // A retry could leave a node down without credentials, whereas a login continues the update by itself.
        if gate == GateName::Credentials {
            return None;
        }
        if self.state.cancelled.is_some() {
            return None;
        }

        let skips = Override::of(gate, None)?.skips;
        let answers = self.state.parked_at?;
        let retry = Step::run(Action::Retry { answers }, Suggestion::Retry(self.update));
        Some(retry.with_text(format!("to skip {skips} once")))
    }

    /// The end of an operator's pause, and an approval.
    fn consents(self, problem: Option<&Notice>) -> Vec<Step> {
        let Self { update, state, .. } = self;
        let mut steps = Vec::new();

        if is_paused_by_an_operator(state) {
            // `resume` accepts an external change, so a step names it if another problem is shown in its place.
            if problem.is_some_and(|problem| problem.code != reason::PAUSED)
                && let Some(change) = self.external_change()
            {
                steps.push(Step::remedy(Text::stored(change)));
            }
            steps.push(Step::run(Action::Resume, resume_command(update, state)));
        }

        if let Some(awaited) = &state.awaited
            && state.cancelled.is_none()
        {
            let approve =
                Step::run(Action::Approve { answers: awaited.revision }, approve_command(update, state, awaited));
            steps.push(if awaited.gate == Gate::DataUnknown { approve.with_text(CHECK_THE_DATA) } else { approve });
        }
        steps
    }

    /// The description of the external change that has paused the update, unless it is an instance stop.
    fn external_change(self) -> Option<&'a str> {
        let change = self.state.foreign.as_ref()?;
        let pause = self.state.paused.as_ref()?;
        if change.what == INSTANCE_STOPPED || pause.by.is_some() {
            return None;
        }
        pause.why.as_deref()
    }

    fn apply(self) -> Option<Step> {
        let state = self.state;
        let is_paused = state.expected_pause().is_some() && state.cancelled.is_none();
        // A read-only login passes the command on to an operator, who can answer its question.
        let command = if self.heard.audience.is_read_only {
            Suggestion::Arguments(format!("apply --update {}", self.update))
        } else {
            Suggestion::Continue(self.update)
        };
        let step = Step::run(Action::Apply, command);

        match self.runner() {
            Runner::Nobody => Some(step),
            // It is about to exit, unless it has `--stay` or asks at the gate.
            Runner::Apply if (is_paused || state.needs_a_person()) && self.node_out().is_none() => {
                Some(step.with_text("once `apply` has exited, continue the update"))
            }
            Runner::Worker | Runner::DeadWorker if is_paused && !is_paused_by_an_operator(state) => Some(step),
            Runner::Apply | Runner::Worker | Runner::DeadWorker => None,
        }
    }

    /// Whether `resume` at a keyboard would offer to run the update once it has no process.
    fn can_be_offered(self) -> bool {
        self.heard.standing == Standing::Absent && !self.heard.audience.is_read_only
    }

    /// Whether `resume` would run it now: it has no process, and it waits for nobody's consent.
    pub(crate) fn only_needs_apply(self) -> bool {
        self.can_be_offered() && self.state.end.is_none() && self.lacks_a_process() && self.consents(None).is_empty()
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
        let depends_on_runner =
            problem.code == reason::NO_WORKER || (self.heard.is_foreground && self.remedy(problem).is_some());

        Notice {
            command: command.or_else(|| problem.command.clone()),
            remedy: if depends_on_runner && !steps.is_empty() {
                Some(sentence(&steps, &self.heard.audience))
            } else {
                problem.remedy.clone()
            },
            in_steps: !steps.is_empty(),
            ..problem.clone()
        }
    }
}

fn lacks_ec2(problem: &Notice) -> bool {
    [reason::INSTANCE_UNSEEN, reason::CREDENTIALS_REFUSED].contains(&problem.code.as_str())
}

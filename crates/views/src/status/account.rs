//! The full status of an update: its progress, its problem, and the status of its cluster.

mod full;
mod short;
mod without_remedies;

use jiff::Timestamp;
use serde::Serialize;

use self::short::ShortFacts;
use crate::aggregate::{Activity, CurrentNode, History};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::reason::{self, Code};
use crate::status::cluster::{Status, is_of_the_cluster};
use crate::status::nodes::absence::{self, Absence};
use crate::status::notices::notice::{Notice, Severity};
use crate::status::notices::update_notices;
use crate::status::notices::{problem, workloads};
use crate::status::operator_actions::{self, OperatorAction};
use crate::status::overview::Overview;
use crate::status::progress::Progress;
use crate::status::steps::{self, Situation};
use crate::status::trouble::{Heard, Trouble};
use crate::status::unattended::{waits_for_an_operator, with_pending_pauses};
use crate::status::why::Why;
use crate::text::canary;
use crate::text::operation::noun;
use crate::update::event::Event;
use crate::update::measurement::Measurement;
use crate::update::state::State;
use crate::{events, seconds_between};

/// The full status of an update: its progress and its problem, if any.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Account {
    /// The update's progress.
    #[serde(flatten)]
    pub progress: Overview,
    /// The problem, or `None` if the update needs no attention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Trouble>,
    /// The cluster's members, and the notices about the cluster and the update.
    #[doc(hidden)]
    #[serde(flatten)]
    pub status: Status,
    /// The nodes that are down or out of service.
    #[doc(hidden)]
    #[serde(skip)]
    pub absences: Vec<Absence>,
    /// The most recent commands, oldest first.
    #[serde(rename = "operatorActions", skip_serializing_if = "Vec::is_empty")]
    operator_actions: Vec<OperatorAction>,
    #[serde(skip)]
    only_needs_apply: bool,
    #[serde(skip)]
    if_killed: Option<String>,
    #[serde(skip)]
    problem: Option<Notice>,
    /// Whether it is at a gate that the request asked for, and no external change has paused it.
    #[serde(skip)]
    is_at_a_requested_gate: bool,
    #[serde(skip)]
    short: ShortFacts,
}

/// The waits that also last while another voter is down, so that their own reason would blame a healthy node.
const NEED_ALL_VOTERS: [&str; 4] =
    [reason::CATCH_UP_AWAITED, reason::AGREEMENT_AWAITED, reason::SAFE_TO_STOP_AWAITED, reason::BETWEEN_NODES];

impl Account {
    /// Builds the status from an update's full history, including the operation and the added events.
    pub fn in_history(update: UpdateId, history: &History, heard: &Heard, now: Timestamp) -> Self {
        let state = history.state();
        Self::build(Progress::in_history(update, state, history, now), state, history, heard, now)
    }

    pub(crate) fn build(
        mut progress: Progress,
        state: &State,
        history: &History,
        heard: &Heard,
        now: Timestamp,
    ) -> Self {
        // Without a worker, a pause or resumption may stay unread for days. `paused` remains what was recorded.
        let lacks_a_worker = state.end.is_none() && (heard.silent.is_some() || heard.is_overdue);
        let expected = lacks_a_worker.then(|| with_pending_pauses(state)).flatten();
        if let Some(expected) = &expected {
            progress =
                Progress { paused: progress.paused, ..Progress::in_history(progress.update, expected, history, now) };
        }
        let state = expected.as_ref().unwrap_or(state);
        // An `apply` exits by design while its update waits for an operator.
        let is_node_out = CurrentNode::of(state, history.update()).is_some_and(|current| current.is_restart_expected);
        let is_unwatched = heard.has_exited && !is_node_out && state.end.is_none() && waits_for_an_operator(state);
        let heard = &Heard { silent: heard.silent.filter(|_| !is_unwatched), ..heard.clone() };
        let mut absences = absence::of_update(state, history, heard, now);
        progress.not_running = absence::not_running(&absences);
        report_unresponsive(&mut progress, state, history, heard);
        count_down(&mut progress, history, now);
        progress.worker_silent_seconds = heard.silent;
        progress.waiting = heard.held_back.clone().or(progress.waiting);
        let cluster = progress.cluster.clone().unwrap_or_else(|| ClusterName::from("an unknown cluster"));
        let mut status = Status::of(&cluster, heard.poll.as_ref(), history, now);
        // A poll that did not ask EC2 knows less about a node that was left down than the stream does.
        for outage in status.notices.iter_mut().filter(|n| n.code == reason::VOTER_DOWN && n.command.is_none()) {
            let left = absences.iter().find(|absence| outage.node.as_ref() == Some(&absence.node));
            outage.remedy = left.and_then(|left| left.remedy.clone()).or(outage.remedy.take());
        }
        let situation = Situation { update: progress.update, state, history, heard };
        let diagnosis = problem::of(&progress, state, history, heard, (&status, &absences), now);
        let mut problem = diagnosis.as_ref().map(|diagnosis| situation.advise(diagnosis));
        let own = problem.clone().filter(|problem| !problem::is_covered(problem, &status));
        if state.end.is_none() {
            let outage = status.alerts().next();
            let blames_another = progress.waiting.as_ref().is_some_and(|why| NEED_ALL_VOTERS.contains(&&*why.code));
            let cause = outage.filter(|_| blames_another).map(|outage| Why {
                detail: format!("{}: {}", outage.title.as_deref().unwrap_or_default(), outage.message),
                ..outage.why()
            });
            progress.waiting = problem.as_ref().map(Notice::why).or(cause).or(progress.waiting);
            absence::add_members(&mut absences, &status.down);
            progress.not_running = absence::not_running(&absences);
            progress.stuck |= outage.is_some();
            problem = problem.or(outage.cloned());
        }
        let mut progress = Overview::in_history(progress, state, history);
        progress.warnings.extend(workloads::warnings(history, heard.poll.as_ref().map(|poll| poll.uses_tls)));
        let id = progress.update;
        progress.warnings.extend(crate::status::notices::changed_types::warnings(id, history.update()));
        let with_canary = |left: f64| left + canary::seconds_left(history, now).ceil();
        progress.seconds_left = progress.seconds_left.filter(|_| !heard.is_overdue).map(with_canary);
        // A missing worker is the most urgent problem, unless its `apply` has exited and left no node out of service.
        let is_stalled =
            heard.silent.is_some() && (!heard.has_exited || absences.iter().any(|absence| absence.is_out_of_service));
        let (first, last) = if is_stalled { (own, None) } else { (None, own) };
        let of_cluster = std::mem::take(&mut status.notices);
        status.add(first.into_iter().chain(of_cluster).chain(last));
        let is_the_problem = |notice: &Notice| {
            notice.severity == Severity::Info && problem.as_ref().is_some_and(|problem| problem.code == notice.code)
        };
        status.add(update_notices::of(&progress, state, history).into_iter().filter(|notice| !is_the_problem(notice)));
        status.add(is_unwatched.then(|| update_notices::unwatched(progress.update)));
        status.steps = steps::of(&mut status, Some(situation), diagnosis.as_ref());
        let only_needs_apply = situation.only_needs_apply(&status.steps);
        let if_killed = situation.if_killed(&status.steps);
        let operator_actions = operator_actions::latest(history.recorded());
        let trouble = problem.as_ref().map(|problem| Trouble::of(problem, now));
        let is_at_a_requested_gate =
            state.requested_approval().is_some() && state.paused.as_ref().and(state.foreign.as_ref()).is_none();
        Self {
            progress,
            trouble,
            status,
            absences,
            operator_actions,
            only_needs_apply,
            if_killed,
            problem,
            is_at_a_requested_gate,
            short: ShortFacts::of(history),
        }
    }

    /// The update's own problem, or else the most urgent alert about its cluster while it is unfinished.
    #[doc(hidden)]
    pub fn problem(&self) -> Option<&Notice> {
        self.problem.as_ref()
    }

    /// The problem, unless it is the cluster's.
    #[doc(hidden)]
    pub fn own_problem(&self) -> Option<&Notice> {
        self.problem().filter(|problem| !is_of_the_cluster(&problem.code))
    }

    /// Whether the only reason for an operator's attention is an approval that the request asked for.
    #[doc(hidden)]
    pub fn only_awaits_approval(&self) -> bool {
        self.problem().is_some_and(|problem| [reason::APPROVAL_AWAITED, reason::PAUSED].contains(&&*problem.code))
            && self.is_at_a_requested_gate
            && !self.status.is_impaired()
    }

    /// Whether its `apply` has gone, and running the update again is the only step that remains.
    #[doc(hidden)]
    pub fn only_needs_apply(&self) -> bool {
        self.only_needs_apply
    }

    /// Whether the steps replace the remedy of what the update waits for.
    #[doc(hidden)]
    pub fn is_wait_in_steps(&self) -> bool {
        let mut replaced = self.problem.iter().chain(&self.status.notices).filter(|notice| notice.in_steps);
        self.progress.waiting.as_ref().is_some_and(|why| replaced.any(|notice| notice.code == why.code))
    }

    /// Shows the cluster as `latest` does, which is the status of another update.
    #[doc(hidden)]
    pub fn set_cluster(&mut self, mut latest: Status) {
        latest.notices.retain(|notice| notice.severity == Severity::Alert || is_of_the_cluster(&notice.code));
        // A step is shown only with its cause.
        latest.steps.retain(|_| !latest.notices.is_empty());
        latest.add(std::mem::take(&mut self.status.notices).into_iter().filter(|own| !is_of_the_cluster(&own.code)));
        // An update that is not planned yet has steps of its own. Those of the other update come first.
        if self.progress.nodes.is_empty() {
            self.status.steps.retain(|step| !latest.steps.contains(step));
            latest.steps.append(&mut self.status.steps);
        }
        self.status = latest;
    }
}

/// Updates the time left of a delay, which the stream records only once.
fn count_down(progress: &mut Progress, history: &History, now: Timestamp) {
    let Some(waiting) = progress.waiting.as_mut().filter(|why| !why.numbers.is_empty()) else { return };
    let last = events(history.recorded()).rfind(|(_, event)| matches!(event, Event::StepDelayed(_)));
    let Some((recorded, Event::StepDelayed(delay))) = last else { return };
    if waiting.code != delay.reason || waiting.numbers != delay.numbers {
        return;
    }
    for number in &mut waiting.numbers {
        if Measurement::named(&number.name) == Some(Measurement::SecondsLeft) {
            number.value = (number.value - seconds_between(recorded.at, now)).max(0.0).ceil();
        }
    }
}

/// Marks the current node as down when it has not responded to the caller's own poll during its task. The stream may
/// not have recorded the outage yet.
fn report_unresponsive(progress: &mut Progress, state: &State, history: &History, heard: &Heard) {
    let current = CurrentNode::of(state, history.update()).filter(|current| absence::is_found_down(current, heard));
    let Some(CurrentNode { node, activity, .. }) = current else { return };
    progress.nodes.iter_mut().filter(|shown| shown.name == *node).for_each(|shown| shown.phase = "down".to_owned());
    if state.parked.is_none() {
        let (code, when) =
            if activity == Activity::Task { (Code::NODE_SILENT, "during") } else { (Code::ANSWER_AWAITED, "after") };
        let task = noun(&history.update().spec().operation);
        progress.waiting = Some(Why::of(code, format!("{node} is not responding {when} {task}")));
    }
}

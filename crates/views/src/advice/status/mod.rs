//! The full status of an update: its progress, its problem, and the status of its cluster.

pub(crate) mod facts;

use jiff::Timestamp;
use serde::Serialize;

use self::facts::ShortFacts;
use crate::advice::cluster::Status;
use crate::advice::failure::{FailureSummary, is_settled};
use crate::advice::notices::notice::{Notice, Severity};
use crate::advice::notices::{changed_types, problem, released_addresses, update_notices, workloads};
use crate::advice::steps::{self, Situation, Step};
use crate::advice::trouble::Trouble;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::reason::{self, Code};
use crate::event::Event;
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::state::State;
use crate::observed::absence::{self, Absence};
use crate::observed::heard::LiveObservations;
use crate::observed::later::LaterUpdates;
use crate::recorded::operator_actions::{self, OperatorAction};
use crate::recorded::unattended::{waits_for_an_operator, with_pending_pauses};
use crate::recorded::why::Why;
use crate::recorded::{canary, events};
use crate::summary::progress::Progress;
use crate::summary::worker_gaps::{WorkerGap, worker_gaps};
use crate::text;
use crate::text::audience::Audience;
use crate::text::codes::{is_of_the_cluster, outlasts_its_update};
use crate::text::line::Text;
use crate::text::operation::noun;
use crate::text::seconds_between;
use crate::update::{Activity, CurrentNode, History};

/// The full status of an update: its progress and its problem, if any.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpdateStatus {
    /// The update's progress.
    #[serde(flatten)]
    pub progress: Progress,
    /// The problem, or `None` if the update needs no attention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Trouble>,
    /// The cluster's members, and the notices about the cluster and the update.
    #[serde(flatten)]
    pub status: Status,
    /// The cause and the next steps, if the update has ended or is on hold after a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailureSummary>,
    /// The later update that has done what this one left.
    #[serde(rename = "doneBy", skip_serializing_if = "Option::is_none")]
    pub done_by: Option<UpdateId>,
    /// The nodes that are down or out of service.
    #[serde(skip)]
    pub absences: Vec<Absence>,
    /// The most recent commands, oldest first.
    #[serde(rename = "operatorActions", skip_serializing_if = "Vec::is_empty")]
    pub(crate) operator_actions: Vec<OperatorAction>,
    /// The unfinished update that the status's steps are about, if that is another one.
    #[serde(skip)]
    pub(crate) steps_of_another: Option<UpdateId>,
    /// What the cluster's later updates mean for this one.
    #[serde(skip)]
    pub later: LaterUpdates,
    /// Whether `resume` would run it now: it has no process, and it waits for nobody's consent.
    #[serde(skip)]
    pub only_needs_apply: bool,
    #[serde(skip)]
    pub audience: Audience,
    #[serde(skip)]
    pub(crate) if_killed: Option<Text>,
    /// The last resort of a login that has tried to take the update over, and may not write.
    #[serde(skip)]
    pub start_if_killed: Option<Text>,
    #[serde(skip)]
    pub(crate) problem: Option<Notice>,
    /// Whether it is at a gate that the request asked for, and no external change has paused it.
    #[serde(skip)]
    is_at_a_requested_gate: bool,
    #[serde(skip)]
    pub(crate) worker_gaps: Vec<WorkerGap>,
    #[serde(skip)]
    pub(crate) short: ShortFacts,
}

/// The waits that also last while another voter is down, so that their own reason would blame a healthy node.
const NEED_ALL_VOTERS: [&str; 4] =
    [reason::CATCH_UP_AWAITED, reason::AGREEMENT_AWAITED, reason::SAFE_TO_STOP_AWAITED, reason::BETWEEN_NODES];

impl UpdateStatus {
    /// Builds the status from an update's full history. The program calls this only through the store's `StatusReader`.
    pub fn in_history(update: UpdateId, history: &History, heard: &LiveObservations, now: Timestamp) -> Self {
        let expected = expected_state(history.state(), heard);
        let state = expected.as_ref().unwrap_or(history.state());
        let mut progress = Progress::of(update, state, history, now);
        // `paused` remains what was recorded.
        progress.paused = history.state().paused.is_some();

        let is_unwatched = has_exited_by_design(state, history, heard);
        let heard = &LiveObservations { silent: if is_unwatched { None } else { heard.silent }, ..heard.clone() };
        let situation = Situation { update, state, history, heard };

        // The observations come first, because the diagnosis reads them.
        let mut absences = absence::of_update(state, history, heard, now);
        add_observations(&mut progress, &absences, situation, now);
        let mut status = cluster_status(&progress, &absences, situation, now);

        let diagnosis = problem::of(&progress, situation, &status, &absences, now);
        let own_problem = diagnosis.as_ref().map(|diagnosis| situation.advise(diagnosis));
        let mut problem = own_problem.clone();
        // An outage in the cluster is the update's problem only until the update ends.
        if state.end.is_none() {
            let outage = status.alerts().next();
            explain_wait(&mut progress, own_problem.as_ref(), outage);
            absence::add_members(&mut absences, &status.down);
            progress.not_running = absence::not_running(&absences);
            progress.stuck |= outage.is_some();
            problem = problem.or(outage.cloned());
        }
        complete(&mut progress, situation, now);

        // The steps come last, because they replace the remedies of notices.
        if let Some(own_problem) = own_problem {
            add_own_problem(&mut status, own_problem, &absences, heard);
        }
        let notices = update_notices::of(&progress, situation);
        status.add(notices.into_iter().filter(|notice| !only_repeats(notice, problem.as_ref())));
        if is_unwatched {
            status.add([update_notices::unwatched(progress.update)]);
        }
        status.add(update_notices::unreviewed_losses(situation));
        status.steps = steps::of(&mut status, Some(situation), diagnosis.as_ref());
        if heard.audience.is_read_only {
            if let Some(start) = situation.start_without_a_process() {
                status.steps.retain(|step| step.command != start.command);
                status.steps.push(start);
            }
            status.add([update_notices::read_only_login()]);
        }

        let failure = FailureSummary::of(&progress, situation);
        if progress.remedy.is_some() && is_settled(&progress, &heard.later) {
            progress.remedy = Some("no retry is needed".into());
        }

        let is_paused_externally = state.paused.is_some() && state.foreign.is_some();
        Self {
            trouble: problem.as_ref().map(Trouble::of),
            failure,
            worker_gaps: worker_gaps(&progress, history, now),
            operator_actions: operator_actions::latest(history.recorded()),
            done_by: heard.later.done_by,
            later: heard.later,
            audience: heard.audience.clone(),
            steps_of_another: None,
            only_needs_apply: situation.only_needs_apply(),
            if_killed: situation.if_killed(&status.steps),
            start_if_killed: situation.start_if_killed(),
            is_at_a_requested_gate: state.requested_approval().is_some() && !is_paused_externally,
            short: ShortFacts::of(progress.update, history, &heard.audience),
            progress,
            status,
            absences,
            problem,
        }
    }

    /// Whether it advises anything that takes write access to the event store, or may: a stored remedy is prose.
    pub fn may_need_write_access(&self) -> bool {
        let has_stored_remedy = self.failure.as_ref().is_some_and(|failure| failure.remedy.is_some())
            || self.progress.waiting.as_ref().is_some_and(|why| why.remedy.is_some());
        let mut steps = self.status.steps.iter().chain(self.failure.iter().flat_map(|failure| &failure.steps));
        has_stored_remedy || steps.any(Step::needs_write_access)
    }

    /// The update's own problem, or else the most urgent alert about its cluster while it is unfinished.
    pub fn problem(&self) -> Option<&Notice> {
        self.problem.as_ref()
    }

    /// The problem, unless it is the cluster's.
    pub fn own_problem(&self) -> Option<&Notice> {
        self.problem().filter(|problem| !is_of_the_cluster(&problem.code))
    }

    /// Whether the only reason for an operator's attention is an approval that the request asked for.
    pub fn only_awaits_approval(&self) -> bool {
        self.problem().is_some_and(|problem| [reason::APPROVAL_AWAITED, reason::PAUSED].contains(&&*problem.code))
            && self.is_at_a_requested_gate
            && !self.status.is_impaired()
    }

    /// Whether the request is queued for no other reason than that no worker has picked it up.
    pub(crate) fn awaits_its_first_worker(&self) -> bool {
        let lacks_a_worker = self.progress.waiting.as_ref().is_some_and(|why| why.code == reason::NO_WORKER);
        lacks_a_worker && self.progress.worker.is_none()
    }

    /// Adds lines to the notes of the frame.
    pub fn add_notes(&mut self, notes: impl IntoIterator<Item = Text>) {
        self.short.notes.extend(notes);
    }

    /// Whether the steps replace the remedy of what the update waits for.
    pub fn is_wait_in_steps(&self) -> bool {
        let mut replaced = self.problem.iter().chain(&self.status.notices).filter(|notice| notice.in_steps);
        self.progress.waiting.as_ref().is_some_and(|why| replaced.any(|notice| notice.code == why.code))
    }

    /// Shows the cluster as the status of `other` does, which is another update.
    pub fn set_cluster(&mut self, other: Self) {
        let is_unfinished = other.progress.is_unfinished();
        let mut latest = other.status;
        latest.notices.retain(|notice| notice.severity == Severity::Alert || outlasts_its_update(&notice.code));
        // A step is shown only with its cause.
        if latest.notices.is_empty() {
            latest.steps.clear();
        }
        if is_unfinished && !latest.steps.is_empty() {
            self.steps_of_another = Some(other.progress.update);
        }

        let previous_notices = std::mem::take(&mut self.status.notices);
        latest.add(previous_notices.into_iter().filter(|notice| !outlasts_its_update(&notice.code)));

        // An update that is not planned yet has steps of its own. Those of the other update come first.
        if self.progress.nodes.is_empty() {
            self.status.steps.retain(|step| !latest.steps.contains(step));
            latest.steps.append(&mut self.status.steps);
        }
        self.status = latest;
    }
}

/// The state after the pauses and resumptions that no worker is there to read, which may stay unread for days.
fn expected_state(state: &State, heard: &LiveObservations) -> Option<State> {
    let lacks_a_worker = state.end.is_none() && (heard.silent.is_some() || heard.is_overdue);
    if lacks_a_worker { with_pending_pauses(state) } else { None }
}

/// An `apply` exits while its update waits for an operator. Its missing heartbeats are then no problem.
fn has_exited_by_design(state: &State, history: &History, heard: &LiveObservations) -> bool {
    let is_node_out = CurrentNode::of(state, history.update()).is_some_and(|current| current.is_restart_expected);
    heard.has_exited && !is_node_out && state.end.is_none() && waits_for_an_operator(state)
}

/// Adds what the poll, the heartbeats and the clock show beyond the stream.
fn add_observations(progress: &mut Progress, absences: &[Absence], situation: Situation<'_>, now: Timestamp) {
    let Situation { state, history, heard, .. } = situation;
    progress.not_running = absence::not_running(absences);
    report_unresponsive(progress, state, history, heard);
    count_down(progress, history, now);
    progress.worker_silent_seconds = heard.silent;
    if let Some(held_back) = &heard.held_back {
        progress.waiting = Some(held_back.clone());
    }

    let Some(why) = &mut progress.waiting else { return };
    if why.code == reason::NO_WORKER && progress.worker.is_none() {
        why.remedy = situation.offered_command().or(why.remedy.take());
    }
    // The stored description of a freeze ends with a `thaw`.
    if why.code == reason::FROZEN && !heard.audience.takes_advice() {
        why.detail = "a change freeze blocks the next node".into();
    }
}

/// The status of the update's cluster, without the notices about the update.
fn cluster_status(progress: &Progress, absences: &[Absence], situation: Situation<'_>, now: Timestamp) -> Status {
    let cluster = progress.cluster.clone().unwrap_or_else(|| ClusterName::from("an unknown cluster"));
    let mut status = Status::of(&cluster, situation.heard.poll.as_ref(), situation.history, now);

    // A poll that did not ask EC2 knows less about a node that was left down than the stream does.
    for outage in status.notices.iter_mut().filter(|n| n.code == reason::VOTER_DOWN && n.command.is_none()) {
        let absence = absences.iter().find(|absence| outage.node.as_ref() == Some(&absence.node));
        if let Some(remedy) = absence.and_then(|absence| absence.remedy.clone()) {
            outage.remedy = Some(remedy);
        }
    }
    status
}

/// Replaces the reason for a wait with its cause: the update's own problem, or else an outage that prolongs the wait.
fn explain_wait(progress: &mut Progress, own_problem: Option<&Notice>, outage: Option<&Notice>) {
    let needs_all_voters = progress.waiting.as_ref().is_some_and(|why| NEED_ALL_VOTERS.contains(&&*why.code));
    if let Some(problem) = own_problem {
        progress.waiting = Some(problem.why());
    } else if needs_all_voters && let Some(outage) = outage {
        let detail = text!("{}: {}", outage.title.as_deref().unwrap_or_default(), &outage.message);
        progress.waiting = Some(Why { detail, ..outage.why() });
    }
}

/// Completes the progress with its warnings and the time left.
fn complete(progress: &mut Progress, situation: Situation<'_>, now: Timestamp) {
    let Situation { update, state, history, heard } = situation;
    progress.conclude(state, history, now);
    if heard.later.has_changed_types() {
        progress.drift = None;
    }
    progress.warnings.extend(workloads::warnings(history, heard.poll.as_ref().map(|poll| poll.uses_tls)));
    if !heard.later.has_changed_types() {
        progress.warnings.extend(changed_types::warnings(update, history.update()));
    }
    progress.warnings.extend(released_addresses::warnings(history));
    if let Some(parked) = &state.parked {
        progress.warnings.retain(|warning| warning.message.as_str() != parked.found);
    }

    if heard.is_overdue {
        progress.seconds_left = None;
    } else if let Some(left) = &mut progress.seconds_left {
        *left += canary::seconds_left(history, now).ceil();
    }
}

/// Adds the update's problem before or after the cluster's notices of the same severity, unless they cover it.
fn add_own_problem(status: &mut Status, own_problem: Notice, absences: &[Absence], heard: &LiveObservations) {
    if problem::is_covered(&own_problem, status) {
        return;
    }

    // A missing worker is the most urgent problem, unless its `apply` has exited and left no node out of service.
    let is_stalled =
        heard.silent.is_some() && (!heard.has_exited || absences.iter().any(|absence| absence.is_out_of_service));
    let mut notices = std::mem::take(&mut status.notices);
    notices.insert(if is_stalled { 0 } else { notices.len() }, own_problem);
    status.add(notices);
}

/// Whether a notice is the informational form of the problem.
fn only_repeats(notice: &Notice, problem: Option<&Notice>) -> bool {
    notice.severity == Severity::Info && problem.is_some_and(|problem| problem.code == notice.code)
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
fn report_unresponsive(progress: &mut Progress, state: &State, history: &History, heard: &LiveObservations) {
    let current = CurrentNode::of(state, history.update()).filter(|current| absence::is_found_down(current, heard));
    let Some(CurrentNode { node, activity, .. }) = current else { return };

    for shown in &mut progress.nodes {
        if shown.name == *node {
            shown.phase = "down".to_owned();
        }
    }

    if state.parked.is_none() {
        let (code, when) =
            if activity == Activity::Task { (Code::NODE_SILENT, "during") } else { (Code::ANSWER_AWAITED, "after") };
        let task = noun(&history.update().spec().operation);
        progress.waiting = Some(Why::of(code, format!("{node} is not responding {when} {task}")));
    }
}

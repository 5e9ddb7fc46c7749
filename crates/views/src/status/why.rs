//! Explains what an update is currently waiting for, using only its own stream.

mod notes;

use serde::Serialize;

use crate::aggregate::codes::{HOOK_RUNS, NODE_SILENT, RESTART_AWAITED};
use crate::aggregate::{Activity, CurrentNode, History, Operation, Service, Update};
pub use crate::compat::{awaiting_its_turn, why};
use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::reason::{self, Code};
use crate::foreground::BY_APPLY;
use crate::old_streams::lacks_added_fields;
use crate::status::nodes::current_node::down_since;
use crate::status::notices::problem::ongoing_park;
use crate::status::steps::{CHECK_THE_DATA, approve_command, resume_command};
use crate::text::operation::noun;
use crate::text::screen::Text;
use crate::update::event::{Gate, Number, StepDelayed, UpdateParked};
use crate::update::limits::PERSON_AFTER;
use crate::update::measurement::Measurement;
use crate::update::state::{HISTORY_ILLEGAL_REMEDY, InHand, State, Step, WINDOW_CLOSED};
use crate::update::window;
use crate::{names, seconds_between, short_seconds};

/// The reason why the next step has not started yet.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Why {
    /// A stable code for scripts.
    pub code: String,
    /// A description for operators.
    pub detail: String,
    /// Related measurements, such as elapsed seconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub numbers: Vec<Number>,
    /// What the operator should do, or `None` if no action is needed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

impl Why {
    /// Creates a reason without measurements or a remedy.
    #[doc(hidden)]
    pub fn of(code: Code, detail: impl Into<String>) -> Self {
        Self::with_stored_code(code.as_str(), detail)
    }

    /// Creates a reason with any code, and without measurements or a remedy.
    pub fn new(code: &str, detail: impl Into<String>) -> Self {
        Self::with_stored_code(code, detail)
    }

    /// A reason with a code from a stream, which may be EC2's or a later release's.
    pub(crate) fn with_stored_code(code: &str, detail: impl Into<String>) -> Self {
        Self { code: code.into(), detail: detail.into(), numbers: Vec::new(), remedy: None }
    }

    /// Adds a remedy.
    pub fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// The reason why the update was parked.
    pub(crate) fn of_parked(parked: &UpdateParked) -> Self {
        Self::with_stored_code(&parked.code, parked.found.as_str()).remedy(parked.remedy.as_str())
    }

    /// The reason for a recorded delay.
    pub(crate) fn of_delay(delayed: &StepDelayed) -> Self {
        Self { numbers: delayed.numbers.clone(), ..Self::with_stored_code(&delayed.reason, delayed.detail.as_str()) }
    }

    /// Formats the code, detail and measurements.
    pub fn what(&self) -> String {
        format!("{}: {}", self.code, self.sentence())
    }

    /// Formats the detail and measurements.
    #[doc(hidden)]
    pub fn sentence(&self) -> String {
        let numbers = numbers(&self.numbers);
        if numbers.is_empty() { self.detail.clone() } else { format!("{} ({numbers})", self.detail) }
    }

    /// Whether the detail names who paused the update, and quotes their reason.
    #[doc(hidden)]
    pub fn quotes_a_pause(&self) -> bool {
        self.code == Code::PAUSED.as_str() && self.detail.starts_with(&self.code)
    }

    /// [`Why::sentence`], for a screen.
    #[doc(hidden)]
    pub fn text(&self) -> Text {
        if self.quotes_a_pause() { Text::quoted(&self.detail) } else { self.sentence().into() }
    }

    /// Formats a line of progress. Like an error, it starts with the code only if an operator has to act.
    #[doc(hidden)]
    pub fn progress(&self) -> String {
        if self.remedy.is_some() { self.line() } else { format!("{} [{}]", self.sentence(), self.code) }
    }

    /// Formats [`Why::what`] and the remedy as one line.
    pub fn line(&self) -> String {
        let mut text = self.what();
        if let Some(remedy) = &self.remedy {
            text.push_str(&format!("; {remedy}"));
        }
        text
    }
}

/// Formats measurements, such as `40 s, attempt 3`.
pub fn numbers(numbers: &[Number]) -> String {
    numbers.iter().filter_map(format_number).collect::<Vec<_>>().join(", ")
}

fn format_number(number: &Number) -> Option<String> {
    let value = number.value;
    let duration = if value < 120.0 { format!("{value} s") } else { short_seconds(value) };
    Some(match Measurement::named(&number.name) {
        // The detail text already includes these.
        Some(Measurement::Doubts | Measurement::SecondsBehind | Measurement::IndexSecondsBehind) => return None,
        Some(Measurement::Attempt) => format!("attempt {value}"),
        Some(Measurement::Seconds) => duration,
        Some(Measurement::SecondsLeft) => format!("{duration} left"),
        Some(Measurement::SecondsSpanned) => format!("{duration} spanned"),
        Some(Measurement::BytesBehind) => format!("{:.1} MB behind", value / 1e6),
        Some(Measurement::FailedStarts) if value == 1.0 => "1 failed start".into(),
        Some(Measurement::Refreshes) if value == 1.0 => "1 refresh".into(),
        _ => format!("{value} {}", number.name),
    })
}

/// The inputs from which a reason is derived.
#[derive(Clone, Copy)]
struct Context<'a> {
    update: UpdateId,
    state: &'a State,
    history: &'a History,
    now: jiff::Timestamp,
}

/// Where a reason comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    IllegalHistory,
    Park,
    /// A park whose cause still keeps the current node down, while the worker retries.
    EarlierPark,
    Hook,
    /// A pause or an approval gate.
    Operator,
    Task,
    Delay,
    Request,
    Step,
    Canary,
    Ending,
}

impl Source {
    /// Most urgent first.
    const ALL: [Self; 11] = [
        Self::IllegalHistory,
        Self::Park,
        Self::EarlierPark,
        Self::Hook,
        Self::Operator,
        Self::Task,
        Self::Delay,
        Self::Request,
        Self::Step,
        Self::Canary,
        Self::Ending,
    ];

    fn blocks(self) -> bool {
        matches!(self, Self::IllegalHistory | Self::Park | Self::Operator | Self::Delay)
    }

    fn reason(self, Context { update, state, history, now }: Context<'_>) -> Option<Why> {
        match self {
            Self::IllegalHistory => illegal_history(state),
            Self::Park => Some(parked(state.parked.as_ref()?, state, history)),
            Self::EarlierPark => Some(parked(ongoing_park(state, history)?, state, history)),
            Self::Hook => running_hook(state, history, now),
            Self::Operator => blocking_pause_or_approval(update, state),
            Self::Task => in_task(state, history, now),
            Self::Delay => delayed(state, now),
            Self::Request => not_started(update, state, now),
            Self::Step => current_step(state, now),
            Self::Canary => crate::text::canary::activity(history, now),
            Self::Ending => ending(state, &history.update().spec().operation),
        }
    }

    /// The facts from other events that are shown after this source's reason.
    fn notes(self, state: &State, history: &History) -> Vec<String> {
        match self {
            Self::Park | Self::EarlierPark => {
                notes::rollback_request(state).into_iter().chain(notes::start_error(state, history)).collect()
            }
            Self::Operator => notes::unfinished_work(state, history),
            Self::Delay | Self::Step => notes::start_error(state, history).into_iter().collect(),
            Self::IllegalHistory | Self::Hook | Self::Task | Self::Request | Self::Canary | Self::Ending => Vec::new(),
        }
    }
}

/// The most urgent thing that the update is waiting for, or `None` once it has ended. `history` may have no events.
pub fn why_in(update: UpdateId, state: &State, history: &History, now: jiff::Timestamp) -> Option<Why> {
    if state.end.is_some() {
        return None;
    }

    let context = Context { update, state, history, now };
    for source in Source::ALL {
        if let Some(why) = source.reason(context) {
            let mut clauses = vec![why.detail];
            clauses.extend(source.notes(state, history));
            return Some(Why { detail: clauses.join("; "), ..why });
        }
    }
    Some(Why::of(Code::BETWEEN_NODES, "selecting the next node"))
}

/// The park, pause, approval or delay that blocks the update, whatever it does meanwhile.
pub fn blocker(update: UpdateId, state: &State, now: jiff::Timestamp) -> Option<Why> {
    if state.end.is_some() {
        return None;
    }

    let context = Context { update, state, history: &History::default(), now };
    Source::ALL.into_iter().filter(|source| source.blocks()).find_map(|source| source.reason(context))
}

fn illegal_history(state: &State) -> Option<Why> {
    let problem = state.broken.as_deref()?;
    Some(Why::of(Code::HISTORY_ILLEGAL, problem).remedy(state.with_region(HISTORY_ILLEGAL_REMEDY)))
}

/// A rollback request outdates the remedy of an earlier park, except at a gate. If the update still needs attention,
/// the worker parks it again with a new remedy. Older workers do not, so their remedy is kept.
fn parked(park: &UpdateParked, state: &State, history: &History) -> Why {
    let is_renewed = history.update().parked_gate().is_none() && !lacks_added_fields(history);
    let is_outdated = state.rollback_at > state.parked_at && is_renewed;
    if is_outdated { Why::with_stored_code(&park.code, park.found.as_str()) } else { Why::of_parked(park) }
}

fn delayed(state: &State, now: jiff::Timestamp) -> Option<Why> {
    let delay = state.delayed.as_ref()?;
    // A rollback ends a pause before any worker records that.
    if delay.reason == reason::PAUSED && state.paused.is_none() {
        return None;
    }

    // A closed window is described from the request, because the time until it opens changes.
    if delay.reason == WINDOW_CLOSED
        && let Some(window) = state.request.as_ref().and_then(|request| request.window.as_ref())
        && let Some(closed) = window::closed(window, now)
    {
        return Some(Why::of(Code::WINDOW_CLOSED, closed));
    }
    Some(Why::of_delay(delay))
}

fn not_started(update: UpdateId, state: &State, now: jiff::Timestamp) -> Option<Why> {
    if state.plan.is_some() {
        return None;
    }
    if state.last.is_none() {
        return Some(Why::of(Code::NO_REQUEST, "the update's stream is empty"));
    }
    if let Some(bad) = &state.bad_request {
        return Some(Why::with_stored_code(&bad.code, bad.found.as_str()).remedy(bad.remedy.as_str()));
    }

    let request = state.request.as_ref();
    if state.holder.is_none() {
        // Only the superseded update's own stream shows whether it has ended.
        let Some(old) = request.and_then(|r| r.supersedes) else { return Some(no_worker(&update, state, now)) };
        let waits = format!("requested {} ago; starts when update {old} has ended", waited(state, now));
        return Some(Why::of(Code::WAITS_FOR_SUPERSEDED, waits).remedy(status_remedy(old)));
    }

    let not_before = request.and_then(|r| r.not_before).filter(|at| *at > now);
    Some(match not_before {
        Some(at) => Why::of(Code::NOT_BEFORE, format!("scheduled to start at {at}")),
        None => Why::of(Code::SURVEYING, "inspecting the cluster and its instances"),
    })
}

/// The time since the request.
fn waited(state: &State, now: jiff::Timestamp) -> String {
    short_seconds(state.requested_at.map_or(0.0, |at| seconds_between(at, now)))
}

fn status_remedy(other: UpdateId) -> String {
    format!("check that update: `esdb-rollout status {other}`")
}

/// The remedy for an unresponsive worker.
pub(crate) const RESTART_WORKER_REMEDY: &str = "restart it, or start another worker that is configured for this \
    cluster: `esdb-rollout worker`; without a standing worker, repeat the `apply` command, or only bring the node \
    back: `esdb-rollout apply --recover`";

/// The requester that `apply` records in its own pause commands, so that it never resumes a pause that an operator
/// requested.
pub const PAUSED_BY_APPLY: &str = crate::foreground::BY_APPLY;

/// The code for an update that has no live worker.
pub const NO_WORKER: &str = reason::NO_WORKER;

fn no_worker(id: &dyn std::fmt::Display, state: &State, now: jiff::Timestamp) -> Why {
    Why::of(Code::NO_WORKER, format!("no worker has picked up the update; requested {} ago", waited(state, now)))
        .remedy(format!(
            "start a worker that is configured for this event store and this cluster: `esdb-rollout worker`; without a \
             standing worker: `esdb-rollout apply --update {id}`"
        ))
}

/// What a superseding request is waiting for, based on its own state and that of the cluster's active update.
///
/// `active` is the update that must end first: either the update named in the request's `supersedes`, or an older
/// update that the named update itself supersedes. `active` is `None` if the cluster has no active update.
pub fn awaiting_predecessor(
    state: &State,
    active: Option<(UpdateId, &State, &History)>,
    now: jiff::Timestamp,
) -> Option<Why> {
    let is_waiting_to_start = state.holder.is_none() && state.end.is_none() && state.broken.is_none();
    if !is_waiting_to_start {
        return None;
    }
    let superseded = state.request.as_ref()?.supersedes?;

    // This request will be rejected if the active update is not the one that it names, unless that active update is
    // being cancelled.
    let predecessor = active.filter(|(old, old_state, _)| *old == superseded || old_state.cancelled.is_some());
    let Some((old, old_state, history)) = predecessor else { return Some(no_worker(&"ID", state, now)) };

    let cancellation = if old_state.cancelled.is_some() { "is being cancelled" } else { "has not been cancelled yet" };
    let (activity, remedy) = match why_in(old, old_state, history, now) {
        // A pause does not delay a cancellation, so its advice does not apply.
        Some(why) if why.code == Code::PAUSED.as_str() && old_state.in_hand.is_none() => {
            ("it is paused".to_owned(), None)
        }
        Some(why) => (format!("{}: {}", why.code, why.detail), why.remedy),
        None => ("it has ended, and this update starts shortly".to_owned(), None),
    };

    let waits = format!("update {old} must end first and {cancellation}; {activity}");
    Some(Why::of(Code::WAITS_FOR_SUPERSEDED, waits).remedy(remedy.unwrap_or_else(|| status_remedy(old))))
}

/// Describes a running hook. Returns `None` if the worker that started the hook has exited, because the recorded
/// `hookRuns` delay already describes that case.
fn running_hook(state: &State, history: &History, now: jiff::Timestamp) -> Option<Why> {
    let is_orphaned = state.delayed.as_ref().is_some_and(|delay| delay.reason == HOOK_RUNS);
    if is_orphaned {
        return None;
    }

    let (hook, started) = history.update().running_hook()?;
    let key = hook.hook.key();
    let elapsed = short_seconds(seconds_between(started, now));
    Some(Why::of(Code::HOOK_RUNS, format!("running {key} `{}` for {} ({elapsed})", hook.command, hook.node)))
}

/// Describes the current node from the start of its task until it rejoins, unless a recorded delay is more specific.
fn in_task(state: &State, history: &History, now: jiff::Timestamp) -> Option<Why> {
    let update = history.update();
    let current = state.in_hand.as_ref()?;
    let CurrentNode { node, activity, service, .. } = CurrentNode::of(state, update)?;
    if !activity.is_of_a_task() {
        return None;
    }

    // These delays add nothing to the node's condition, and may be out of date.
    let is_implied = |code: &str| [NODE_SILENT, RESTART_AWAITED].contains(&code);
    let has_specific_delay = state.delayed.as_ref().is_some_and(|delay| !is_implied(&delay.reason));
    if has_specific_delay {
        return None;
    }

    let is_running = activity == Activity::Task;
    let operation = &update.spec().operation;
    let task = if operation.stops_the_instance() { "the task".to_owned() } else { noun(operation) };
    let elapsed = short_seconds(seconds_in_step(current, now));
    let seconds_down = || down_since(history, node).map_or(0.0, |at| seconds_between(at, now));

    let (code, detail) = match (service, update.awaited_restart()) {
        (Service::AwaitsRestart, Some(restart)) => {
            let what = restart.kind.name();
            let limit = short_seconds(restart.wait_seconds);
            let advice = match update.early_restart() {
                Some(early) => format!("{early}; a command avoids this wait if it exits first: `shutdown -r +1`"),
                None => "a command can shorten that with $ESDB_ROLLOUT_NO_RESTART_FILE or restart_wait_seconds".into(),
            };
            let detail = format!(
                "waiting for the {what} of {node} to restart after {task} ({elapsed} of up to {limit}); {advice}"
            );
            (Code::RESTART_AWAITED, detail)
        }
        (Service::InTask, _) if is_running && state.cancelled.is_some() && matches!(operation, Operation::Run(_)) => {
            (Code::TASK_RUNS, format!("the update ends {}", when_cancelled(update)))
        }
        (Service::InTask, _) if is_running => (Code::TASK_RUNS, format!("running {task} on {node} ({elapsed})")),
        (Service::InTask, _) => {
            (Code::ANSWER_AWAITED, format!("{task} has finished; checking that {node} responds ({elapsed})"))
        }
        (Service::Down, _) if *operation == Operation::Reboot => {
            let code = if is_running { Code::TASK_RUNS } else { Code::ANSWER_AWAITED };
            let down_for = seconds_down();
            (code, format!("{node} is rebooting ({}){}", short_seconds(down_for), boot_hint(down_for)))
        }
        (Service::Down, _) => {
            let (code, when) = if is_running { (Code::NODE_SILENT, "during") } else { (Code::ANSWER_AWAITED, "after") };
            let down_for = seconds_down();
            let hint = if is_running { "" } else { boot_hint(down_for) };
            (code, format!("{node} is not responding {when} {task} ({}){hint}", short_seconds(down_for)))
        }
        _ => return None,
    };
    Some(Why::of(code, detail))
}

fn seconds_in_step(current: &InHand, now: jiff::Timestamp) -> f64 {
    current.marks.get(&current.step).map_or(0.0, |at| seconds_between(*at, now))
}

fn current_step(state: &State, now: jiff::Timestamp) -> Option<Why> {
    let current = state.in_hand.as_ref()?;
    let node = &current.node;
    let (code, what) = match current.step {
        Step::Selected | Step::Tagged => (Code::SAFE_TO_STOP_AWAITED, format!("running pre-stop checks for {node}")),
        Step::LoweringPriority => (Code::PRIORITY_AWAITED, format!("lowering the election priority of leader {node}")),
        Step::PriorityLowered => (Code::SAFE_TO_STOP_AWAITED, format!("waiting until leader {node} can resign safely")),
        Step::Resigning => (Code::RESIGNATION_AWAITED, format!("transferring leadership from {node} to another node")),
        Step::Transferred => (Code::SAFE_TO_STOP_AWAITED, format!("running pre-stop checks for former leader {node}")),
        Step::Tagging => (Code::TAG_AWAITED, format!("tagging the instance of {node}")),
        Step::Stopping => (Code::STOP_AWAITED, format!("stopping {node}")),
        Step::Stopped => (Code::TYPE_AWAITED, format!("{node} is stopped")),
        Step::Modifying => (Code::TYPE_AWAITED, format!("changing the instance type of {node}")),
        Step::Modified => (Code::TYPE_AWAITED, format!("{node} is about to be started")),
        Step::Starting => (Code::START_AWAITED, format!("starting {node}")),
        Step::StartFailed => (Code::START_AWAITED, format!("{node} failed to start; retrying")),
        Step::Started => (Code::ANSWER_AWAITED, format!("{node} is booting, and is not responding yet")),
        Step::Rebooting => (Code::ANSWER_AWAITED, format!("rebooting {node} because it did not respond")),
        Step::Rejoined => (Code::CATCH_UP_AWAITED, format!("{node} is catching up with the leader")),
        Step::CaughtUp => (Code::CATCH_UP_AWAITED, format!("{node} has caught up")),
        Step::RestoringPriority => (Code::PRIORITY_AWAITED, format!("restoring the priority of {node}")),
        Step::Untagging => (Code::TAG_AWAITED, format!("removing the update's tag from {node}")),
    };

    let elapsed = seconds_in_step(current, now);
    let hint = if current.step == Step::Started { boot_hint(elapsed) } else { "" };
    Some(Why::of(code, format!("{what} ({}){hint}", short_seconds(elapsed))))
}

/// The note for a node that has been silent for this many seconds since its machine was started. The server's packages
/// do not enable its service.
fn boot_hint(seconds: f64) -> &'static str {
    if seconds < PERSON_AFTER.as_secs_f64() {
        return "";
    }
    "; a large database can take longer, but run the packaged upkeep/check-node.sh on the node, to check that its \
     server starts at boot"
}

/// The pause or pending approval that blocks the update, either between nodes or before the current node is stopped.
fn blocking_pause_or_approval(update: UpdateId, state: &State) -> Option<Why> {
    state.plan.as_ref()?;

    if let Some(current) = &state.in_hand {
        // After a failure or a rollback request, a node that has not been stopped is released without waiting for an
        // operator.
        let is_released = !current.rolling_back && (state.failure.is_some() || state.rollback.is_some());
        if current.step >= Step::Stopping || is_released {
            return None;
        }
    }

    held_by_a_person(update, state)
}

/// The pause that blocks the update or, if it is not paused, the approval that it is waiting for. Returns `None` if
/// there is neither, or if the update was cancelled or has ended.
pub fn held_by_a_person(update: UpdateId, state: &State) -> Option<Why> {
    if state.cancelled.is_some() || state.end.is_some() {
        return None;
    }
    paused(update, state).or_else(|| awaited(update, state))
}

fn paused(update: UpdateId, state: &State) -> Option<Why> {
    let paused = state.paused.as_ref()?;
    let detail = match (&paused.by, &paused.why) {
        // A pause for an external change has a reason that is already a complete sentence.
        (None, Some(why)) if state.foreign.is_some() => why.clone(),
        // The reason names the signal or the timeout.
        (Some(by), Some(why)) if by == BY_APPLY => format!("paused: {why}"),
        (by, why) => {
            let why = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            format!("paused by {}{why}", by.as_deref().unwrap_or("an unknown user"))
        }
    };
    Some(Why::of(Code::PAUSED, detail).remedy(format!("to continue: `{}`", resume_command(update, state))))
}

pub(crate) fn awaited(update: UpdateId, state: &State) -> Option<Why> {
    let awaited = state.awaited.as_ref()?;
    let position = match &awaited.node {
        // Only a canary is the subject of this gate after its own update.
        Some(node) if awaited.gate == Gate::BeforeLeader && state.results.contains_key(node) => {
            format!(" before the canary {node} is elected")
        }
        Some(node) => format!(" before {node}"),
        None => String::new(),
    };

    let unverified: Vec<NodeName> = state.data_unknown.iter().map(|(_, node)| node.clone()).collect();
    let (doubt, check) = if awaited.gate == Gate::DataUnknown && !unverified.is_empty() {
        (format!(": cannot confirm that {} kept its data", names(&unverified)), CHECK_THE_DATA)
    } else {
        (String::new(), "to approve")
    };

    let detail = format!("approval required{position} (gate {}){doubt}", awaited.gate);
    let remedy = format!("{check}: `{}`", approve_command(update, awaited));
    Some(Why::of(Code::APPROVAL_AWAITED, detail).remedy(remedy))
}

/// When an update that selects no further node ends.
#[doc(hidden)]
pub fn when_it_ends(state: &State) -> &'static str {
    if state.in_hand.is_some() { "once its current node is back in service" } else { "after its cleanup" }
}

/// When a cancelled update ends. The worker interrupts neither a command nor the wait for its restart.
#[doc(hidden)]
pub fn when_cancelled(update: &Update) -> String {
    match (&update.spec().operation, update.current_node(), update.awaited_restart()) {
        (Operation::Run(run), Some(CurrentNode { node, activity: Activity::Task, service, .. }), _) => {
            let mut when = format!("once command `{}` has finished on {node}", run.command);
            if let Some((deadline, restart)) = update.command_deadline() {
                when += &format!(" or times out at {} UTC", deadline.strftime("%H:%M:%S"));
                if let Some(restart) = restart {
                    when += &format!(", plus up to {} for a pending restart", short_seconds(restart.wait_seconds));
                }
            }
            if service == Service::Down {
                when += "; the node must also be back in service";
            }
            when
        }
        (_, Some(CurrentNode { node, service: Service::AwaitsRestart, .. }), Some(restart)) => {
            let limit = short_seconds(restart.wait_seconds);
            format!("once {node} has restarted, or {limit} after its command if it does not")
        }
        _ => when_it_ends(update.state()).to_owned(),
    }
}

fn ending(state: &State, operation: &Operation) -> Option<Why> {
    let when = when_it_ends(state);
    if state.cancelled.is_some() {
        return Some(Why::of(Code::CANCELLING, format!("the update was cancelled and ends {when}")));
    }
    if !state.goes_back() {
        return None;
    }

    let detail = if operation.is_reversible() {
        "restoring the previous instance type of the updated nodes".to_owned()
    } else {
        format!("the operation cannot be undone; the update ends {when}")
    };
    Some(Why::of(Code::ROLLING_BACK, detail))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aggregate::{Entry, Extension, Spec};
    use crate::test_history::{self, HistoryBuilder};
    use crate::update::event::*;
    use crate::update::state::fold;

    fn of(builder: &HistoryBuilder) -> Why {
        why(test_history::UPDATE, &fold(&builder.history), builder.now()).expect("the update has not ended")
    }

    #[test]
    fn a_request_without_a_worker_shows_its_age() {
        let mut builder = HistoryBuilder::requested();
        builder.advance(12);
        let why = of(&builder);
        assert_eq!(why.code, "noWorker");
        assert_eq!(why.detail, "no worker has picked up the update; requested 12s ago");
        assert!(why.remedy.is_some());
    }

    #[test]
    fn a_rollback_ends_the_delay_for_a_pause() {
        use crate::update::event::{PauseRequested, RollbackRequested, UpdatePaused};
        let mut builder = HistoryBuilder::planned();
        builder.push(PauseRequested::default()).push(UpdatePaused { by: None, why: None });
        builder.push(StepDelayed {
            node: None,
            step: "select".into(),
            reason: "paused".into(),
            detail: String::new(),
            numbers: vec![],
        });
        builder.push(RollbackRequested::default());
        assert_eq!(of(&builder).code, "rollingBack");
    }

    #[test]
    fn a_step_shows_its_elapsed_time() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(40);
        assert_eq!(of(&builder).line(), "stopAwaited: stopping esdb-2 (40s)");
    }

    #[test]
    fn a_recorded_delay_takes_precedence_over_the_step() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower);
        builder.push(StepDelayed {
            node: Some("esdb-2".into()),
            step: "selected".into(),
            reason: "voterNotReady".into(),
            detail: "esdb-3 is 7.5 s behind".into(),
            numbers: [("seconds behind", 7.5), ("try", 3.0)]
                .map(|(name, value)| Number { name: name.into(), value })
                .to_vec(),
        });
        assert_eq!(of(&builder).line(), "voterNotReady: esdb-3 is 7.5 s behind (attempt 3)", "the lag is shown once");
    }

    #[test]
    fn a_closed_window_shows_when_it_opens() {
        let mut builder = HistoryBuilder::planned();
        let detail = "its window is closed; it opens Sat 3 Jan 02:00 (Europe/Madrid)".to_owned();
        let (node, step, reason) = (None, String::new(), WINDOW_CLOSED.to_owned());
        builder.push(StepDelayed { node, step, reason, detail: detail.clone(), numbers: vec![] });
        let mut state = fold(&builder.history);
        assert_eq!(delayed(&state, builder.now()).unwrap().detail, detail);
        let window = Window { cron: "0 2 * * SAT".into(), minutes: 180, time_zone: "Europe/Madrid".into() };
        state.request.as_mut().unwrap().window = Some(window);
        let shown = delayed(&state, builder.now()).unwrap().detail;
        assert!(shown.ends_with("Sat 3 Jan 02:00 (Europe/Madrid), in 2 days"), "{shown}");
    }

    #[test]
    fn numbers_are_formatted_with_units() {
        let of = |name: &str, value: f64| numbers(&[Number { name: name.into(), value }]);
        for (name, value, shown) in [
            ("seconds", 40.0, "40 s"),
            ("seconds left", 754.2, "12m34s left"),
            ("bytes behind", 123_456_789.0, "123.5 MB behind"),
            ("try", 3.0, "attempt 3"),
            ("doubts", 1.0, ""),
            ("refreshes", 2.0, "2 refreshes"),
            ("failed starts", 1.0, "1 failed start"),
        ] {
            assert_eq!(of(name, value), shown);
        }
    }

    #[test]
    fn an_approval_and_a_pause_name_the_next_command() {
        let mut builder = HistoryBuilder::planned();
        builder.push(ApprovalAwaited {
            gate: Gate::BeforeLeader,
            node: Some("esdb-1".into()),
            detail: "esdb-1 is next".into(),
        });
        let at = builder.last().0;
        assert_eq!(
            of(&builder).remedy.unwrap(),
            format!("to approve: `esdb-rollout approve {} --answers {at}`", test_history::UPDATE)
        );
        builder
            .push(PauseRequested::default())
            .push(UpdatePaused { by: Some("ada".into()), why: Some("lunch".into()) });
        assert_eq!(of(&builder).detail, "paused by ada: lunch");
        builder.push(CancelRequested::default());
        assert_eq!(of(&builder).code, "cancelling");
        assert!(!fold(&builder.history).needs_a_person(), "a cancelled update awaits no approval");
    }

    #[test]
    fn a_pause_or_approval_is_shown_only_before_the_current_node_is_stopped() {
        let awaited = |gate| ApprovalAwaited { gate, node: Some("esdb-1".into()), detail: "it leads".into() };
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-1", Role::Leader).push(awaited(Gate::BeforeLeader));
        assert_eq!(of(&builder).code, "approvalAwaited");
        let mut paused = HistoryBuilder::planned();
        paused.select("esdb-2", Role::Follower).push(PauseRequested::default()).push(UpdatePaused::default());
        let shown = of(&paused);
        assert_eq!((shown.code.as_str(), shown.remedy.is_some()), ("paused", true));
        paused.push(RollbackRequested::default());
        assert_eq!(of(&paused).code, "safeToStopAwaited", "a rollback releases the node despite the pause");
        let mut down = HistoryBuilder::planned();
        down.select("esdb-2", Role::Follower).stop("esdb-2");
        down.push(PauseRequested::default()).push(UpdatePaused::default());
        assert_eq!(of(&down).code, "stopAwaited");
        let mut back = HistoryBuilder::planned();
        back.select("esdb-2", Role::Follower).change("esdb-2").push(RollbackRequested::default());
        assert_eq!(of(&back).code, "rollingBack");
        back.push(awaited(Gate::DataUnknown));
        assert_eq!(of(&back).code, "approvalAwaited");
        let mut unverified = fold(&back.history);
        unverified.data_unknown.push((back.last(), "esdb-2".into()));
        let shown = held_by_a_person(test_history::UPDATE, &unverified).unwrap().line();
        assert!(shown.contains("cannot confirm that esdb-2 kept its data; first check"), "{shown}");
    }

    #[test]
    fn a_rollback_clears_only_an_earlier_pause() {
        let held = |builder: &HistoryBuilder| held_by_a_person(test_history::UPDATE, &fold(&builder.history));
        let mut builder = HistoryBuilder::planned();
        builder.push(PauseRequested::default()).push(PauseRequested::default()).push(UpdatePaused::default());
        builder.push(RollbackRequested::default());
        assert_eq!(held(&builder), None);
        builder.push(UpdatePaused::default());
        assert_eq!(held(&builder), None, "an older worker acknowledges a pause that was requested before the rollback");
        builder.push(PauseRequested::default()).push(UpdatePaused { by: Some("ada".into()), why: None });
        let shown = held(&builder).unwrap().line();
        assert_eq!(
            shown,
            format!("paused: paused by ada; to continue: `esdb-rollout resume {}`", test_history::UPDATE)
        );
        let mut doubted = HistoryBuilder::planned();
        doubted.push(ApprovalAwaited { gate: Gate::DataUnknown, node: None, detail: String::new() });
        doubted.push(RollbackRequested::default());
        assert_eq!(held(&doubted).unwrap().code, "approvalAwaited");
        builder.push(CancelRequested::default());
        assert_eq!(held(&builder), None, "a cancelled update ends despite the pause");
    }

    #[test]
    fn a_rollback_request_drops_the_remedy_unless_an_older_worker_wrote_it() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).change("esdb-2");
        let (code, found) = ("nodeSilent".to_owned(), "esdb-2 has not answered".to_owned());
        builder.push(UpdateParked { code, found, remedy: "read the log".into() });
        assert_eq!(of(&builder).line(), "nodeSilent: esdb-2 has not answered; read the log");
        builder.push(RollbackRequested::default());
        let noted = "nodeSilent: esdb-2 has not answered; a rollback has been requested";
        assert_eq!(of(&builder).line(), format!("{noted}; read the log"));
        let mut entries: Vec<Entry> = builder.history.iter().cloned().map(Entry::from_recorded).collect();
        let accepted = serde_json::from_value(serde_json::json!({ "spec": Spec::default() })).unwrap();
        entries[2].extension = Some(Extension::Accepted(accepted));
        let history: History = entries.into_iter().collect();
        assert_eq!(why_in(test_history::UPDATE, history.state(), &history, builder.now()).unwrap().line(), noted);
    }

    #[test]
    fn an_ended_update_waits_for_nothing() {
        let builder = HistoryBuilder::completed();
        assert_eq!(why(test_history::UPDATE, &fold(&builder.history), builder.now()), None);
    }
}

//! Renders a node update as a list of steps. Each step expands to show its events, their evidence, and what happens if
//! it fails.

use maud::{Html, html};
use serde_json::Value;

use super::node_updates::ReportedNodeUpdate;
use super::text::{utc_time, words};
use crate::domain::ids::NodeName;
use crate::domain::time::lasting;
use crate::event::{Event, OnFailure, OnSilentNode, Operation, Role};
use crate::lifecycle::limits::{CALL_TRIES_MAX, CATCH_UP_STALL, RESIGNATIONS_MAX, STOP_TIMEOUT};
use crate::lifecycle::state::{Recorded, State};
use crate::update::History;
use crate::views::short_seconds;
use crate::views::timeline::Line;
use crate::views::worker_gaps::{WorkerGap, split};

/// A step as shown to operators. It can cover several events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StepKind {
    PreStopChecks,
    Tag,
    TransferLeadership,
    Task,
    Stop,
    ChangeType,
    Start,
    Rejoin,
    CatchUp,
    Untag,
}

impl StepKind {
    /// All steps, in execution order.
    const ALL: [StepKind; 10] = [
        StepKind::PreStopChecks,
        StepKind::Tag,
        StepKind::TransferLeadership,
        StepKind::Task,
        StepKind::Stop,
        StepKind::ChangeType,
        StepKind::Start,
        StepKind::Rejoin,
        StepKind::CatchUp,
        StepKind::Untag,
    ];

    fn name(self, operation: &Operation) -> &'static str {
        match self {
            StepKind::PreStopChecks => "Pre-stop checks",
            StepKind::Tag => "Tag",
            StepKind::TransferLeadership => "Transfer leadership",
            StepKind::Task => match operation {
                Operation::Reboot => "Reboot",
                Operation::Scavenge(_) => "Scavenge",
                _ => "Run command",
            },
            StepKind::Stop => "Stop",
            StepKind::ChangeType => "Change type",
            StepKind::Start => "Start",
            StepKind::Rejoin => "Rejoin",
            StepKind::CatchUp => "Catch up",
            StepKind::Untag => "Untag",
        }
    }

    /// The step that an event belongs to. Returns `None` for delays and external changes, which belong to the step in
    /// progress.
    fn of(event: &Event) -> Option<Self> {
        Some(match event {
            Event::NodeSelected(_) => StepKind::PreStopChecks,
            Event::TagRequested(e) if !e.remove => StepKind::Tag,
            Event::Tagged(_) => StepKind::Tag,
            Event::PriorityLoweringRequested(_)
            | Event::PriorityLowered(_)
            | Event::ResignationRequested(_)
            | Event::LeadershipTransferred(_) => StepKind::TransferLeadership,
            Event::TaskStarted(_) | Event::TaskEnded(_) => StepKind::Task,
            Event::InstanceStopRequested(_) | Event::InstanceStopped(_) => StepKind::Stop,
            Event::TypeModificationRequested(_) | Event::TypeModified(_) => StepKind::ChangeType,
            Event::InstanceStartRequested(_)
            | Event::InstanceStarted(_)
            | Event::InstanceStartFailed(_)
            | Event::InstanceRebootRequested(_)
            | Event::InstanceRebooted(_) => StepKind::Start,
            Event::NodeRejoined(_) => StepKind::Rejoin,
            Event::CaughtUp(_) => StepKind::CatchUp,
            Event::TagRequested(_)
            | Event::Untagged(_)
            | Event::PriorityRestorationRequested(_)
            | Event::PriorityRestored(_)
            | Event::NodeUpdated(_)
            | Event::NodeRolledBack(_)
            | Event::NodeFailed(_) => StepKind::Untag,
            Event::ScavengeRequested(_)
            | Event::ScavengeStarted(_)
            | Event::ScavengeEnded(_)
            | Event::TaskStopRequested(_) => StepKind::Task,
            Event::RestartAwaited(_) | Event::RestartSeen(_) | Event::RestartNotSeen(_) => StepKind::Rejoin,
            _ => return None,
        })
    }

    /// Whether the event completes its step.
    fn is_completed_by(event: &Event) -> bool {
        matches!(
            event,
            Event::Tagged(_)
                | Event::LeadershipTransferred(_)
                | Event::TaskEnded(_)
                | Event::InstanceStopped(_)
                | Event::TypeModified(_)
                | Event::InstanceStarted(_)
                | Event::NodeRejoined(_)
                | Event::CaughtUp(_)
        )
    }

    /// Describes what happens if this step fails.
    fn if_it_fails(self, node: &NodeName, state: &State, operation: &Operation) -> Html {
        let then = match state.on_failure() {
            OnFailure::RollBackAll if !operation.is_reversible() => "the update fails",
            OnFailure::RollBackNode => "the update fails",
            OnFailure::RollBackAll => "the update fails and rolls back the updated nodes",
            OnFailure::Hold => "the update waits for an operator",
        };
        let on_silent_node = state.request.as_ref().and_then(|request| request.on_silent_node);
        let current = state.current.as_ref().filter(|current| current.node == *node);
        let fallback_types = current.and_then(|current| current.return_types.get(1..)).unwrap_or_default();

        html! {
            @match self {
                StepKind::PreStopChecks => "No node is stopped until all pre-stop checks pass.",
                StepKind::Tag => { "After " (CALL_TRIES_MAX) " attempts, " (node) " stays in service unchanged, and " (then) "." }
                StepKind::TransferLeadership => { "After " (RESIGNATIONS_MAX) " attempts, " (node) " remains the leader and is not stopped, and " (then) "." }
                StepKind::Task => { (node) " is returned to service if necessary, and " (then) "." }
                StepKind::Stop => {
                    "If EC2 rejects the call, " (node) " stays in service unchanged, and " (then) ". If the stop takes longer than "
                    (lasting(STOP_TIMEOUT)) ", an alert is sent."
                }
                StepKind::ChangeType | StepKind::Start => {
                    @if fallback_types.is_empty() { "The worker retries, and finally falls back to the previous instance type." }
                    @else {
                        "The worker retries, then falls back to "
                        @for (n, fallback) in fallback_types.iter().enumerate() { @if n > 0 { ", then to " } (fallback) }
                        "."
                    }
                }
                StepKind::Rejoin => {
                    @if on_silent_node == Some(OnSilentNode::Reboot) { "An unresponsive node is rebooted once. After that, an alert is sent." }
                    @else { "An alert is sent." }
                }
                StepKind::CatchUp => {
                    "After " (lasting(CATCH_UP_STALL)) " without progress, an alert is sent. If the node has lost its data, " (then)
                    ", and no other voter is stopped."
                }
                StepKind::Untag => "The update continues, and lists the remaining cleanup when it ends.",
            }
        }
    }
}

/// A step of a node update, with its events.
struct ReportedStep<'a> {
    kind: StepKind,
    facts: Vec<&'a Recorded>,
    is_over: bool,
    /// Whether the node was stopped again before it had finished this step.
    was_given_up: bool,
}

impl ReportedStep<'_> {
    fn new(kind: StepKind) -> Self {
        Self { kind, facts: Vec::new(), is_over: false, was_given_up: false }
    }
}

/// Where a step is in relation to the step in progress.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Past,
    Now,
    Ahead,
}

impl Position {
    /// The position of the step at `index`.
    fn of(index: usize, steps: &[ReportedStep<'_>], node_update: &ReportedNodeUpdate) -> Self {
        if node_update.is_over {
            return Position::Past;
        }
        match steps.iter().position(|step| !step.is_over) {
            Some(current) if index < current => Position::Past,
            Some(current) if index == current => Position::Now,
            _ => Position::Ahead,
        }
    }

    fn class(self) -> &'static str {
        match self {
            Position::Past => "past",
            Position::Now => "now",
            Position::Ahead => "ahead",
        }
    }
}

/// Distributes the events of a node update over all steps, in execution order.
fn group_by_step<'a>(facts: &'a [Recorded]) -> Vec<ReportedStep<'a>> {
    let mut steps = Vec::from(StepKind::ALL.map(ReportedStep::new));
    let mut in_progress = StepKind::PreStopChecks;
    for recorded in facts {
        let event = recorded.event();
        if matches!(event, Some(Event::InstanceStopRequested(_))) {
            repeat_if_started(&mut steps);
        }

        let kind = match event {
            Some(Event::StepDelayed(_) | Event::ForeignChangeSeen(_)) => Some(in_progress),
            Some(event) => StepKind::of(event),
            None => None,
        };
        if let Some(step) = steps.iter_mut().rfind(|step| Some(step.kind) == kind) {
            in_progress = step.kind;
            step.facts.push(recorded);
            step.is_over |= event.is_some_and(StepKind::is_completed_by);
        }
    }

    // A step is also over once a later one has begun.
    let last_begun = steps.iter().rposition(|step| !step.facts.is_empty()).unwrap_or_default();
    for step in steps.iter_mut().take(last_begun) {
        step.is_over = true;
    }
    steps
}

/// Adds the steps of another stop and start, if the node has already been started.
fn repeat_if_started(steps: &mut Vec<ReportedStep<'_>>) {
    let Some(start) = steps.iter().rposition(|step| step.kind == StepKind::Start) else { return };
    if !steps[start].is_over {
        return;
    }

    let unfinished = if steps[start + 1].is_over { start + 2 } else { start + 1 };
    steps[unfinished].was_given_up = true;
    steps.truncate(unfinished + 1);
    steps.extend(StepKind::ALL.into_iter().skip_while(|kind| *kind != StepKind::Stop).map(ReportedStep::new));
}

/// The steps of a node update, including future ones.
fn steps<'a>(node_update: &ReportedNodeUpdate, history: &'a History) -> Vec<ReportedStep<'a>> {
    let operation = &history.update().spec().operation;
    let facts = history.recorded().get(node_update.facts.clone()).unwrap_or_default();
    let is_tagged =
        history.recorded().iter().filter_map(Recorded::event).any(|event| matches!(event, Event::TagRequested(_)));
    let is_leader = facts
        .iter()
        .filter_map(Recorded::event)
        .any(|event| matches!(event, Event::NodeSelected(e) if e.role == Role::Leader));
    let has_a_task = !operation.stops_the_instance();

    let mut steps = group_by_step(facts);
    steps.retain(|step| {
        let is_expected = match step.kind {
            StepKind::Tag => is_tagged,
            StepKind::TransferLeadership => is_leader,
            StepKind::Task => has_a_task,
            StepKind::Stop | StepKind::Start => !has_a_task,
            StepKind::ChangeType => *operation == Operation::Resize,
            StepKind::PreStopChecks | StepKind::Rejoin | StepKind::CatchUp | StepKind::Untag => true,
        };
        // A finished node update has no future steps.
        !step.facts.is_empty() || step.was_given_up || (is_expected && !node_update.is_over)
    });
    steps
}

/// Renders an event's stored evidence and EC2's response.
fn evidence(event: &Event) -> Html {
    let stored = serde_json::to_value(event).unwrap_or_default();
    let data = &stored["data"];
    let text = |value: &Value, key: &str| value.get(key).and_then(Value::as_str).map(str::to_owned);
    let response = data.get("ec2").map(|ec2| {
        let parts = [text(ec2, "state"), text(ec2, "reason"), text(ec2, "requestId").map(|id| format!("request {id}"))];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    });
    let observations = data.get("observed").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();

    html! {
        @if response.is_some() || !observations.is_empty() {
            ul {
                @if let Some(response) = response { li { "EC2 response: " (response) } }
                @for observed in observations {
                    li {
                        (text(observed, "by").unwrap_or_default()) ": " (text(observed, "what").unwrap_or_default())
                        @if let Some(age) = observed.get("ageSeconds").and_then(Value::as_f64).filter(|age| *age >= 0.1) {
                            " (" (format!("{age:.1}")) " s earlier)"
                        }
                    }
                }
            }
        }
    }
}

fn event_item(recorded: &Recorded, history: &History) -> Html {
    let line = Line::in_history(recorded, history);
    html! {
        li {
            (utc_time(line.at)) " " strong { (words(&line.type_name)) }
            @if !line.essence.is_empty() { ": " (line.essence) }
            @if let Some(event) = recorded.event() { (evidence(event)) }
        }
    }
}

/// The duration of each step in seconds, measured from the end of the previous step, and any time without a worker.
fn durations(
    node_update: &ReportedNodeUpdate,
    steps: &[ReportedStep<'_>],
    gaps: &[WorkerGap],
) -> Vec<(f64, Option<String>)> {
    let started_at = |n: usize| steps.get(n).and_then(|step| step.facts.first()).map(|first| first.at);
    let is_completion = |fact: &Recorded| fact.event().is_some_and(StepKind::is_completed_by);

    let mut durations = Vec::new();
    let mut since = node_update.taken;
    for (n, step) in steps.iter().enumerate() {
        let completed_at = step.facts.iter().rfind(|fact| is_completion(fact)).map(|fact| fact.at);
        let end = completed_at.or_else(|| started_at(n + 1)).unwrap_or(node_update.until).max(since);
        durations.push(split(gaps, since, end));
        since = end;
    }
    durations
}

/// Renders the steps of a node update. `id_prefix` makes the element ids unique within the page.
pub fn step_list(
    node_update: &ReportedNodeUpdate,
    id_prefix: &str,
    state: &State,
    history: &History,
    gaps: &[WorkerGap],
) -> Html {
    let operation = &history.update().spec().operation;
    let steps = steps(node_update, history);
    let durations = durations(node_update, &steps, gaps);

    html! {
        ol.steps {
            @for (n, (step, (seconds, gap))) in steps.iter().zip(durations).enumerate() {
                @let position = Position::of(n, &steps, node_update);
                li class=(position.class()) {
                    details id=(format!("step-{id_prefix}-{n}")) {
                        summary {
                            (step.kind.name(operation))
                            @if position != Position::Ahead {
                                " " span { (short_seconds(seconds)) @if let Some(gap) = gap { ", " (gap) } @if step.was_given_up { ", given up" } }
                            }
                        }
                        @if !step.facts.is_empty() { ol { @for fact in &step.facts { (event_item(fact, history)) } } }
                        @if position != Position::Past {
                            p { strong { "If it fails: " } (step.kind.if_it_fails(&node_update.node, state, operation)) }
                        }
                    }
                }
            }
        }
    }
}

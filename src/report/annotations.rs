//! The timeline's annotations: periods of waiting, leadership, write outages, and numbered notes.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use maud::{Html, html};

use super::elections::{LeaderTransfer, leader_transfers, voters_out_without_a_quorum};
use super::node_updates::ReportedNodeUpdate;
use super::operator_actions::operator_action;
use super::text::{capitalize, list, quotation, who};
use crate::domain::ids::{InstanceType, NodeName, Revision, UpdateId};
use crate::domain::reason;
use crate::domain::reason::{CANCELLED, DWELLING, FROZEN, ROLLED_BACK, STORE_AWAY, WINDOW_CLOSED};
use crate::event::{
    AssignedBecause, Event, Operation, Outcome, Refusal, Role, StepDelayed, TaskEnded, UpdateParked, UpdateRequested,
};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::state::{Recorded, State};
use crate::update::{Activity, History, describe_foreign_change};
use crate::views::attribution::{Attribution, brief_origin};
use crate::views::old_streams::{lacks_added_fields, unresponsive_by_text};
use crate::views::operation::{on_node, with_arguments};
use crate::views::operator_actions::gate_position;
use crate::views::origins;
use crate::views::progress::Progress;
use crate::views::short_seconds;
use crate::views::timeline::Line;
use crate::views::trouble::UpdateStatus;
use crate::views::update_notices::outage_in_words;
use crate::views::why::{PAUSED_BY_APPLY, blocker};
use crate::views::worker_gaps::WorkerGap;

/// The reason why the update was waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitKind {
    /// The update was paused.
    Paused,
    /// The update was at an approval gate.
    Gate,
    /// The maintenance window was closed.
    Window,
    /// The request specifies a delay between nodes.
    Delay,
    /// The cluster had a change freeze.
    Frozen,
    /// A check blocked the next stop.
    Blocked,
    /// The update needed an operator's attention.
    Parked,
    /// The lease holder had died or was unresponsive.
    NoWorker,
}

impl WaitKind {
    /// The CSS class and the label in the timeline.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            WaitKind::Paused => ("asked", "paused"),
            WaitKind::Gate => ("asked", "approval"),
            WaitKind::Window => ("asked", "window closed"),
            WaitKind::Delay => ("asked", "delay"),
            WaitKind::Frozen => ("asked", "frozen"),
            WaitKind::Blocked => ("obstacle", "blocked"),
            WaitKind::Parked => ("person", "parked"),
            WaitKind::NoWorker => ("unattended", "no worker"),
        }
    }
}

/// A period in which the update was waiting.
#[derive(Debug)]
pub struct Wait {
    pub kind: WaitKind,
    pub from: Timestamp,
    /// The end of the period, or the time of the report if it has not ended.
    pub to: Timestamp,
    is_over: bool,
    /// The stable code of the reason.
    code: String,
    description: Html,
    /// Nodes that were unresponsive during the period, although the update had not stopped them.
    pub silent: Vec<NodeName>,
}

impl Wait {
    /// Whether this wait continues after `recorded`, which leaves the update waiting for `cause`.
    fn continues(&self, cause: &WaitCause, recorded: &Recorded) -> bool {
        // Each freeze is recorded once, and replaces the previous one.
        let is_new_freeze = cause.kind == WaitKind::Frozen
            && matches!(recorded.event(), Some(Event::StepDelayed(delay)) if delay.reason == FROZEN);
        self.kind == cause.kind && self.code == cause.code && !is_new_freeze
    }

    fn end_with(&mut self, recorded: &Recorded) {
        self.to = recorded.at.clamp(self.from, self.to);
        self.is_over = true;
        if let Some(Event::ApprovalGranted(granted)) = recorded.event() {
            let approver = Attribution { by: granted.by.as_deref(), origin: recorded.origin.as_deref() };
            self.description = html! { (self.description) "; approved by " (who(approver)) };
        }
    }
}

/// What an update is waiting for at one point of its history.
struct WaitCause {
    kind: WaitKind,
    code: String,
    description: Html,
}

/// A numbered note below the timeline.
#[derive(Debug)]
pub struct Note {
    pub at: Timestamp,
    pub description: Html,
    /// Whether a node was down unexpectedly or the update needed attention.
    pub is_trouble: bool,
}

impl Note {
    fn new(at: Timestamp, description: Html) -> Self {
        Self { at, description, is_trouble: false }
    }

    fn trouble(at: Timestamp, description: Html) -> Self {
        Self { at, description, is_trouble: true }
    }
}

/// Returns `None` unless an update in this state has a wait that the timeline shows.
fn wait_cause(update: UpdateId, state: &State, folded: &[Recorded], at: Timestamp) -> Option<WaitCause> {
    let why = blocker(update, state, at)?;
    let is_down = state.current.as_ref().is_some_and(|current| Activity::of(current).is_under_way());
    let is_reported = state.delayed.as_ref().is_some_and(|delay| delay.reason == why.code);

    let (kind, description) = match why.code.as_str() {
        _ if state.parked.is_some() || state.broken.is_some() => {
            (WaitKind::Parked, html! { "The update needed attention: " (why.detail) })
        }
        reason::PAUSED => (WaitKind::Paused, paused(state, folded)?),
        reason::APPROVAL_AWAITED => {
            let gate = state.awaited.as_ref().map(|awaited| gate_position(awaited.gate)).unwrap_or_default();
            (WaitKind::Gate, html! { "The update waited for approval " (gate) })
        }
        WINDOW_CLOSED => (WaitKind::Window, html! { "The maintenance window was closed" }),
        DWELLING => (WaitKind::Delay, html! { "Requested delay between nodes" }),
        FROZEN => (WaitKind::Frozen, html! { "Change freeze: " (why.detail) }),
        // An event store outage gets its own note when it is over. Delays while a node is down are shown in that node's
        // row.
        STORE_AWAY => return None,
        _ if is_reported && !is_down => (WaitKind::Blocked, html! { "The update was delayed: " (why.detail) }),
        _ => return None,
    };
    Some(WaitCause { kind, code: why.code, description })
}

fn paused(state: &State, folded: &[Recorded]) -> Option<Html> {
    let paused = state.paused.as_ref()?;
    let why = paused.why.as_deref();
    Some(html! {
        @if state.foreign.is_some() { "The update paused automatically" @if let Some(why) = why { ": " (why) } }
        @else if paused.by.as_deref() == Some(PAUSED_BY_APPLY) { "Paused" @if let Some(why) = why { ": " bdi { (why) } } }
        @else { "Paused by " (who(origins::of_pause(paused, folded))) @if let Some(why) = why { ": " (quotation(why)) } }
    })
}

/// The nodes that were unresponsive when a delay or park was recorded. The current node is omitted, because its own row
/// shows its state.
fn unresponsive(recorded: &Recorded, state: &State, history: &History) -> Vec<NodeName> {
    let mut nodes = match recorded.event() {
        Some(
            Event::StepDelayed(StepDelayed { unresponsive, .. })
            | Event::UpdateParked(UpdateParked { unresponsive, .. }),
        ) if !unresponsive.is_empty() => unresponsive.clone(),
        _ if lacks_added_fields(history) => unresponsive_by_text(state),
        _ => Vec::new(),
    };
    nodes.retain(|node| state.current.as_ref().is_none_or(|current| current.node != *node));
    nodes
}

/// The periods in which the update was waiting, in order.
pub fn waits(update: UpdateId, history: &History, now: Timestamp) -> Vec<Wait> {
    let mut state = State::default();
    let mut waits: Vec<Wait> = Vec::new();
    for (position, recorded) in history.recorded().iter().enumerate() {
        let previous_event_at = state.last_at.unwrap_or(recorded.at);
        state.evolve(recorded);
        let cause = wait_cause(update, &state, &history.recorded()[..=position], recorded.at);

        if let Some(open) = waits.last_mut().filter(|wait| !wait.is_over) {
            if cause.as_ref().is_some_and(|cause| open.continues(cause, recorded)) {
                continue;
            }
            open.end_with(recorded);
        }

        let Some(WaitCause { kind, code, description }) = cause else { continue };
        let from = if kind == WaitKind::Blocked {
            // A check is recorded as blocking only after it has blocked for a while, so the wait really started at
            // the previous event.
            let idle_since = waits.last().map_or(previous_event_at, |last| last.to.max(previous_event_at));
            idle_since.min(recorded.at)
        } else {
            recorded.at
        };
        let to = match state.request.as_ref().and_then(|request| request.dwell_seconds) {
            // No event marks the end of a delay between nodes.
            Some(dwell) if kind == WaitKind::Delay => later(from, dwell).min(now),
            _ => now,
        };
        waits.push(Wait {
            kind,
            from,
            to: to.max(from),
            is_over: false,
            code,
            description,
            silent: unresponsive(recorded, &state, history),
        });
    }
    waits
}

/// Adds the time without a worker, except where the update was waiting anyway.
pub fn with_worker_gaps(mut waits: Vec<Wait>, gaps: &[WorkerGap]) -> Vec<Wait> {
    for &WorkerGap { from, to, is_over, .. } in gaps {
        let earlier = waits.iter().take_while(|wait| wait.from < to).count();
        let from = waits[..earlier].last().map_or(from, |wait| wait.to.max(from));
        if from < to {
            let code = reason::NO_WORKER.to_owned();
            let description = html! { "No worker was active" };
            waits.insert(
                earlier,
                Wait { kind: WaitKind::NoWorker, from, to, is_over, code, description, silent: vec![] },
            );
        }
    }
    waits
}

/// Shorter waits for a check are normal, and get no note.
const MIN_NOTE_SECONDS: f64 = 10.0;

fn note_of(wait: &Wait) -> Option<Note> {
    let seconds = wait.to.duration_since(wait.from).as_secs_f64();
    if wait.kind == WaitKind::Blocked && seconds < MIN_NOTE_SECONDS {
        return None;
    }

    let lasted = short_seconds(seconds);
    let bound = if wait.kind == WaitKind::NoWorker { "up to " } else { "" };
    let description = html! { (wait.description) " (" (bound) (lasted) @if !wait.is_over { " so far" } ")" };
    Some(Note { at: wait.from, description, is_trouble: wait.kind == WaitKind::Parked })
}

/// Each leader with the start and end of its term. After an election that the update did not cause, the new leader
/// appears only once an event names it.
pub fn leads(history: &History, now: Timestamp) -> Vec<(&NodeName, Timestamp, Timestamp)> {
    let selected = events(history.recorded()).filter_map(|(recorded, event)| match event {
        Event::UpdatePlanned(e) => {
            let leader = e.members.iter().find(|member| member.role == Role::Leader)?;
            Some((&leader.node, recorded.at))
        }
        Event::NodeSelected(e) if e.role == Role::Leader => Some((&e.node, recorded.at)),
        _ => None,
    });
    let observed = history.recorded().iter().filter_map(|recorded| match recorded.event()? {
        Event::LeaderMeasured(e) => Some((&e.node, recorded.at)),
        Event::CanaryStarted(e) => Some((&e.node, recorded.at)),
        Event::CanaryReplaced(e) => Some((&e.node, recorded.at)),
        _ => None,
    });
    let elected = leader_transfers(history).into_iter().map(|transfer| (transfer.to, transfer.seen));

    let mut leaders: Vec<(&NodeName, Timestamp)> = selected.chain(observed).chain(elected).collect();
    leaders.sort_by_key(|(_, since)| *since);
    leaders.dedup_by_key(|(leader, _)| *leader);

    let ends = leaders.iter().skip(1).map(|(_, since)| *since).chain([now]);
    leaders.iter().zip(ends).map(|((leader, since), until)| (*leader, *since, until)).collect()
}

/// The duration of an event store outage, if this delay records one that has ended.
pub fn store_outage_seconds(delay: &StepDelayed) -> Option<f64> {
    if delay.reason == STORE_AWAY { Measurement::Seconds.find_in(&delay.numbers) } else { None }
}

/// The periods in which the cluster may have accepted no writes: leadership transfers, recorded event store outages,
/// losses of the quorum, and stops of a voter that the quorum needed.
pub fn write_outages(
    state: &State,
    node_updates: &[ReportedNodeUpdate],
    history: &History,
    to: Timestamp,
) -> Vec<(Timestamp, Timestamp)> {
    let transfers = leader_transfers(history).into_iter().filter_map(|transfer| {
        let seconds = transfer.within?;
        Some((earlier(transfer.seen, seconds), transfer.seen))
    });
    let store_outages = events(history.recorded()).filter_map(|(recorded, event)| {
        let Event::StepDelayed(delay) = event else { return None };
        let seconds = store_outage_seconds(delay)?;
        Some((earlier(recorded.at, seconds), recorded.at))
    });
    let voter_stops = voters_out_without_a_quorum(state, node_updates)
        .map(|(node_update, out)| (out.from, out.to.unwrap_or(node_update.until)));
    let quorum_losses = outage_spans(history, None, to);
    transfers.chain(store_outages).chain(voter_stops).chain(quorum_losses).collect()
}

/// The recorded outages of a member, or of the quorum. One without a recorded end lasts until `to`.
pub fn outage_spans(history: &History, node: Option<&NodeName>, to: Timestamp) -> Vec<(Timestamp, Timestamp)> {
    let outages = history.update().outages().iter().filter(|outage| outage.node.as_ref() == node);
    outages.map(|outage| (outage.since, outage.until.unwrap_or(to))).collect()
}

/// The seconds that at least one of these periods covers.
pub fn covered_seconds(spans: impl IntoIterator<Item = (Timestamp, Timestamp)>) -> f64 {
    let mut seconds = 0.0;
    let mut counted_until = Timestamp::MIN;
    for (from, to) in BTreeSet::from_iter(spans) {
        seconds += to.duration_since(from.max(counted_until)).as_secs_f64().max(0.0);
        counted_until = counted_until.max(to);
    }
    seconds
}

fn duration(seconds: f64) -> SignedDuration {
    SignedDuration::try_from_secs_f64(seconds.max(0.0)).unwrap_or_default()
}

fn earlier(at: Timestamp, seconds: f64) -> Timestamp {
    at.checked_sub(duration(seconds)).unwrap_or(at)
}

/// Adds seconds to a timestamp.
pub fn later(at: Timestamp, seconds: f64) -> Timestamp {
    at.checked_add(duration(seconds)).unwrap_or(at)
}

/// The readable events, each with its record.
pub(super) fn events(history: &[Recorded]) -> impl Iterator<Item = (&Recorded, &Event)> {
    history.iter().filter_map(|recorded| recorded.event().map(|event| (recorded, event)))
}

/// The notes in chronological order: requests, waits, deviations from the plan, and the outcome.
pub fn notes(account: &UpdateStatus, history: &History, waits: &[Wait]) -> Vec<Note> {
    let mut notes = notes_of_waits(waits);
    for LeaderTransfer { from, to, seen, .. } in leader_transfers(history) {
        notes.push(Note::new(seen, html! { "Leadership moved from " bdi { (from) } " to " bdi { (to) } }));
    }
    notes.extend(notes_of_events(&account.progress, history));

    let in_summary = account.failure.as_ref().and_then(|failure| failure.quoted_event);
    for recorded in history.recorded() {
        if in_summary == Some(recorded.revision) {
            notes.extend(note_without_cause(recorded, history));
        } else {
            notes.extend(note_of_feature(recorded, history));
        }
    }
    for outage in history.update().outages() {
        notes.push(Note::trouble(outage.since, html! { bdi { (outage_in_words(outage, history)) } }));
    }

    notes.sort_by_key(|note| note.at);
    notes
}

fn notes_of_waits(waits: &[Wait]) -> Vec<Note> {
    // Only the first delay between nodes gets a note, because the others are the same.
    let first_delay = waits.iter().position(|wait| wait.kind == WaitKind::Delay);
    let noted = waits.iter().enumerate().filter(|(n, wait)| wait.kind != WaitKind::Delay || first_delay == Some(*n));
    noted.filter_map(|(_, wait)| note_of(wait)).collect()
}

/// The notes for events, except for refused commands and for repeated failures to start a node as the same type.
fn notes_of_events(progress: &Progress, history: &History) -> Vec<Note> {
    let refused: BTreeSet<Revision> = events(history.recorded())
        .filter_map(|(_, event)| if let Event::CommandRefused(e) = event { Some(e.command.revision) } else { None })
        .collect();

    let mut failed_starts: BTreeSet<(&NodeName, &InstanceType)> = BTreeSet::new();
    let mut notes = Vec::new();
    for (recorded, event) in events(history.recorded()) {
        let is_omitted = match event {
            Event::RollbackRequested(_) | Event::CancelRequested(_) => refused.contains(&recorded.revision),
            Event::InstanceStartFailed(e) => !failed_starts.insert((&e.node, &e.instance_type)),
            _ => false,
        };
        if !is_omitted && let Some(note) = note_of_event(recorded, event, progress, history) {
            notes.push(note);
        }
    }
    notes
}

fn note_of_event(recorded: &Recorded, event: &Event, progress: &Progress, history: &History) -> Option<Note> {
    let description = match event {
        Event::UpdateRequested(e) if recorded.revision == Revision(0) => html! {
            (who(origins::of_request(history.recorded())?)) " requested " (request_summary(progress, e))
            @if let Some(why) = &e.why { ": " (quotation(why)) }
        },
        Event::RollbackRequested(_) | Event::CancelRequested(_) => {
            let (what, why) = operator_action(recorded, history.recorded())?;
            html! { (what) @if let Some(why) = &why { ": " (quotation(why)) } }
        }
        Event::WorkerAssigned(e) if e.reason == AssignedBecause::Silent => {
            html! {
                "Worker " bdi { (e.worker) } " took over after the previous worker’s lease expired"
                @if let Some(origin) = &recorded.origin { ", run by " bdi { (brief_origin(origin)) } }
            }
        }
        Event::InstanceStartFailed(e) => {
            html! { bdi { (e.node) } " failed to start as " (e.instance_type) ": " (e.code) }
        }
        Event::ForeignChangeSeen(e) => {
            let change = describe_foreign_change(e);
            let is_external = !Refusal::is_reported_as(&e.what);
            html! { @if is_external { "External change to " } bdi { (e.node) } ": " (change) }
        }
        Event::StepDelayed(e) if store_outage_seconds(e).is_some() => html! { (capitalize(&e.detail)) },
        Event::NodeRolledBack(e) if progress.operation().is_some_and(|operation| !operation.is_reversible()) => {
            html! { "The update of " bdi { (e.node) } " was not completed: " (e.code) }
        }
        Event::NodeRolledBack(e) if ![CANCELLED, ROLLED_BACK].contains(&e.code.as_str()) => {
            let is_restored = history.state().member(&e.node).is_some_and(|member| member.old_type == e.instance_type);
            let how = if is_restored { " was rolled back to " } else { " was left as " };
            html! { bdi { (e.node) } (how) (e.instance_type) }
        }
        Event::NodeFailed(e) => {
            return Some(Note::trouble(recorded.at, html! { bdi { (e.node) } " failed: " (e.code) }));
        }
        Event::UpdateRejected(_) => html! { "Rejected" },
        _ if event.ends_the_update() => return Some(end(progress, recorded.at)),
        _ => return None,
    };
    Some(Note::new(recorded.at, description))
}

/// A note for a skipped hook, a failing health check, an unsuccessful task, a restart that was not observed, a change
/// to an Auto Scaling group, or a canary's verdict.
fn note_of_feature(recorded: &Recorded, history: &History) -> Option<Note> {
    let is_trouble = match recorded.event()? {
        Event::HookSkipped(_) | Event::RestartNotSeen(_) => true,
        Event::TaskEnded(TaskEnded { result: Some(result), .. })
            if matches!(result.outcome, Outcome::Failed | Outcome::Unknown) =>
        {
            true
        }
        Event::GroupSuspensionLifted(_) | Event::GroupLeftSuspended(_) => true,
        Event::GroupSuspended(e) => e.outcome != Outcome::Succeeded,
        Event::GroupSuspensionRestored(e) => e.outcome != Outcome::Succeeded,
        Event::GroupResumed(e) => e.outcome != Outcome::Succeeded,
        Event::HealthChanged(e) if !e.healthy => false,
        Event::CanaryPassed(e) => {
            return Some(Note::new(recorded.at, html! { "The canary " bdi { (e.node) } " passed" }));
        }
        Event::CanaryFailed(e) => {
            let description = html! { "The canary " bdi { (e.node) } " failed: " (e.found) };
            return Some(Note::trouble(recorded.at, description));
        }
        _ => return None,
    };

    let Line { at, node, essence, .. } = Line::in_history(recorded, history);
    Some(Note { at, description: html! { @if let Some(node) = node { bdi { (node) } ": " } (essence) }, is_trouble })
}

/// The note for the end of a task or a canary, if the summary of the failure has its cause.
fn note_without_cause(recorded: &Recorded, history: &History) -> Option<Note> {
    let description = match recorded.event()? {
        Event::TaskEnded(e) => {
            let task = on_node(&history.update().spec().operation, &e.node);
            html! { bdi { (capitalize(&task)) } " did not succeed" }
        }
        Event::CanaryFailed(e) => html! { "The canary " bdi { (e.node) } " failed" },
        _ => return None,
    };
    Some(Note::trouble(recorded.at, description))
}

fn request_summary(progress: &Progress, request: &UpdateRequested) -> String {
    let nodes = match &request.nodes {
        Some(nodes) => Vec::from_iter(nodes.iter().map(NodeName::as_str)).join(", "),
        None => "each node".to_owned(),
    };
    match (progress.operation(), &progress.target_instance_type) {
        (Some(Operation::Restart), _) => format!("a restart of {nodes}"),
        (Some(Operation::Resize), Some(_)) => format!("a {}", progress.what()),
        (Some(Operation::Resize) | None, _) => "an update".to_owned(),
        (Some(operation), _) => format!("the {} on {nodes}", with_arguments(operation)),
    }
}

fn end(progress: &Progress, at: Timestamp) -> Note {
    let down: Vec<&str> = progress.not_running.iter().map(NodeName::as_str).collect();
    let how = capitalize(progress.state().word());
    let is_trouble = !down.is_empty();
    let description =
        html! { (how) @if is_trouble { ". Left down: " (list(&down)) } @else { ", with all nodes running" } };
    Note { at, description, is_trouble }
}

//! The timeline chart, shared by the web page and the report: one row per node, a time axis, and numbered notes.
//!
//! Positions are percentages of the available width, so the chart also works on a phone and on paper. Everything that
//! is drawn is also stated in text. Stream content never appears in an attribute.

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use maud::{Html, html};

use super::annotations::{
    Note, Wait, WaitKind, covered_seconds, later, leads, notes, outage_spans, waits, with_worker_gaps, write_outages,
};
use super::node_status::NodeStatus;
use super::node_updates::{Phase, ReportedNodeUpdate};
use super::nodes::role;
use super::steps::step_list;
use super::summary::ended_at;
use super::time_axis::TimeAxis;
use crate::domain::ids::NodeName;
use crate::domain::writes::at_most;
use crate::event::Role;
use crate::lifecycle::state::State;
use crate::update::History;
use crate::views::progress::{NodeProgress, Progress};
use crate::views::short_seconds;
use crate::views::trouble::UpdateStatus;
use crate::views::update_notices::{began_unwatched, ended_unwatched};
use crate::views::worker_gaps::{WorkerGap, worker_gaps};

/// The minimum width of a bar, in percent, so that short periods stay visible.
const MIN_BAR_WIDTH: f64 = 0.35;

/// The minimum distance between note markers in one line, in percent. A marker is this wide on a phone.
const MARKER_SPACING: f64 = 6.5;

/// The height of a line of markers, in pixels.
const MARKER_LINE_HEIGHT: usize = 22;

/// The width of a letter on a phone, in percent.
const LETTER_WIDTH_ON_PHONE: f64 = 1.75;

/// The width of a letter on a wide screen, in percent.
const LETTER_WIDTH_ON_WIDE_SCREEN: f64 = 1.2;

/// The vertical position and the height of a bar within its row, in pixels.
#[derive(Clone, Copy)]
struct Lane {
    y: u32,
    height: u32,
}

const NODE_LANE: Lane = Lane { y: 7, height: 16 };
const LEADER_LANE: Lane = Lane { y: 28, height: 3 };
const WRITES_LANE: Lane = Lane { y: 2, height: 8 };

/// Data shared by all parts of the chart.
struct ChartContext<'a> {
    progress: &'a Progress,
    state: &'a State,
    history: &'a History,
    node_updates: &'a [ReportedNodeUpdate],
    axis: TimeAxis,
    /// The end of the update, or the time of the report.
    to: Timestamp,
    /// Whether a node's row expands to show its steps.
    expandable: bool,
    leads: Vec<(&'a NodeName, Timestamp, Timestamp)>,
    waits: &'a [Wait],
    worker_gaps: Vec<WorkerGap>,
}

fn percent(share: f64) -> String {
    format!("{share:.2}%")
}

impl ChartContext<'_> {
    fn bar(&self, class: &str, from: Timestamp, to: Timestamp, lane: Lane) -> Html {
        let at = self.axis.at(from);
        let width = (self.axis.at(to) - at).max(MIN_BAR_WIDTH);
        let x = at.min(100.0 - width);
        html! { rect class=(class) x=(percent(x)) width=(percent(width)) y=(lane.y) height=(lane.height) {} }
    }
}

/// A part of a node update that is drawn as one bar.
struct Part {
    /// The CSS class.
    class: &'static str,
    from: Timestamp,
    to: Timestamp,
}

/// The parts of a node update: selected, running a task, out of service, and catching up.
fn parts(node_update: &ReportedNodeUpdate) -> Vec<Part> {
    let mut parts = vec![Part { class: "hand", from: node_update.taken, to: node_update.until }];
    if let Some(started) = node_update.task {
        parts.push(Part { class: "task", from: started, to: node_update.until });
    }

    let Some(out) = &node_update.out else { return parts };
    let before_catch_up = out.spent.iter().take_while(|(phase, _)| *phase != Phase::CatchUp);
    let rejoined = later(out.from, before_catch_up.map(|(_, seconds)| seconds).sum());
    let end = out.to.unwrap_or(node_update.until);
    parts.push(Part { class: "out", from: out.from, to: rejoined.min(end) });
    if rejoined < end && out.spent.iter().any(|(phase, _)| *phase == Phase::CatchUp) {
        parts.push(Part { class: "catchUp", from: rejoined, to: end });
    }
    parts
}

fn track(node: &NodeProgress, node_updates: &[&ReportedNodeUpdate], context: &ChartContext<'_>) -> Html {
    let outages = outage_spans(context.history, Some(&node.name), context.to);
    let is_down = context.progress.not_running.contains(&node.name) && context.progress.waiting.is_none();
    let last_term_end = context.leads.last().map(|(_, _, to)| *to);

    html! {
        svg.track height="32" aria-hidden="true" {
            @for wait in context.waits.iter().filter(|wait| wait.silent.contains(&node.name)) {
                (context.bar("silent", wait.from, wait.to, NODE_LANE))
            }
            @for (from, to) in &outages { (context.bar("down", *from, *to, NODE_LANE)) }
            @for node_update in node_updates {
                @for part in parts(node_update) { (context.bar(part.class, part.from, part.to, NODE_LANE)) }
                @if node_update.is_rollback {
                    @let from = percent(context.axis.at(node_update.taken));
                    @let to = percent(context.axis.at(node_update.until));
                    line.back x1=(from) x2=(to) y1="15" y2="15" {}
                }
            }
            @if is_down && outages.is_empty() {
                @if let Some(last) = node_updates.last() {
                    (context.bar("down", last.until, last_term_end.unwrap_or(last.until), NODE_LANE))
                }
            }
            @for (_, from, to) in context.leads.iter().filter(|(leader, ..)| **leader == node.name) {
                (context.bar("leads", *from, *to, LEADER_LANE))
            }
        }
    }
}

/// The seconds for which a node was out of service, whether for its update or in an outage.
fn seconds_out(node: &NodeName, node_updates: &[&ReportedNodeUpdate], context: &ChartContext<'_>) -> f64 {
    let planned = node_updates.iter().filter_map(|node_update| node_update.out.as_ref());
    let planned = planned.map(|out| (out.from, later(out.from, out.seconds())));
    covered_seconds(planned.chain(outage_spans(context.history, Some(node), context.to)))
}

/// The words that precede a node's time out of service, if its outages were not observed exactly.
fn uncertainty(node: &NodeName, history: &History) -> &'static str {
    let outages = || history.update().outages().iter().filter(|outage| outage.node.as_ref() == Some(node));
    if outages().any(|outage| outage.is_flapping) {
        return "up to ";
    }

    let may_be_more = outages().any(|outage| began_unwatched(outage, history));
    let may_be_less = outages().any(|outage| ended_unwatched(outage, history));
    match (may_be_more, may_be_less) {
        (true, true) => "possibly ",
        (true, false) => "at least ",
        (false, true) => "up to ",
        (false, false) => "",
    }
}

/// The part of a node's row that is always visible.
fn row_summary(
    node: &NodeProgress,
    status: &NodeStatus,
    node_updates: &[&ReportedNodeUpdate],
    context: &ChartContext<'_>,
) -> Html {
    let role = if node.planned_role == Role::ReadOnlyReplica {
        "replica".to_owned()
    } else {
        format!("{} at start", role(node.planned_role))
    };
    let out = seconds_out(&node.name, node_updates, context);

    html! {
        p.who { strong { (node.name) } " " span { (role) } }
        (track(node, node_updates, context))
        p.became {
            strong { (status.label) } " "
            span {
                @if context.state.end.is_some() { "left as " }
                (node.instance_type)
                @if out >= 0.5 { ", " (uncertainty(&node.name, context.history)) (short_seconds(out)) " out" }
            }
        }
    }
}

fn row(index: usize, node: &NodeProgress, context: &ChartContext<'_>) -> Html {
    let is_current = context.progress.current.as_ref() == Some(&node.name);
    let node_updates: Vec<&ReportedNodeUpdate> =
        context.node_updates.iter().filter(|node_update| node_update.node == node.name).collect();
    let status = NodeStatus::of(node, context.progress, context.history);
    let summary = row_summary(node, &status, &node_updates, context);
    // The page keeps a row expanded across refreshes for as long as its id stays the same.
    let id = format!("{index}-{}{}", node_updates.len(), if is_current { "-now" } else { "" });

    html! {
        li data-state=(status.state.word()) {
            @if node_updates.is_empty() || !context.expandable { div.row { (summary) } }
            @else {
                details id=(format!("turn-{id}")) open[is_current] {
                    summary.row { (summary) }
                    @for (n, node_update) in node_updates.iter().enumerate() {
                        (step_list(node_update, &format!("{id}-{n}"), context.state, context.history, &context.worker_gaps))
                    }
                }
            }
        }
    }
}

/// The position of a note's number.
struct Marker {
    /// In percent.
    at: f64,
    line: usize,
    is_trouble: bool,
}

/// Puts each note's marker in the first line that has room for it.
fn place_markers(notes: &[Note], axis: &TimeAxis) -> Vec<Marker> {
    let mut last_in_line: Vec<f64> = Vec::new();
    let mut markers = Vec::new();
    for note in notes {
        let at = axis.at(note.at);
        let line = last_in_line.iter().position(|last| at - last >= MARKER_SPACING).unwrap_or(last_in_line.len());
        match last_in_line.get_mut(line) {
            Some(last) => *last = at,
            None => last_in_line.push(at),
        }
        markers.push(Marker { at, line, is_trouble: note.is_trouble });
    }
    markers
}

struct WaitLabel {
    /// The centre of the wait, in percent.
    at: f64,
    text: &'static str,
    needs_wide_screen: bool,
}

impl WaitLabel {
    /// Returns `None` if the wait is too narrow for its label.
    fn of(wait: &Wait, axis: &TimeAxis) -> Option<Self> {
        let from = axis.at(wait.from);
        let to = axis.at(wait.to);
        let (_, text) = wait.kind.names();
        let room_per_letter = (to - from) / text.len() as f64;
        if room_per_letter >= LETTER_WIDTH_ON_WIDE_SCREEN {
            Some(Self { at: (from + to) / 2.0, text, needs_wide_screen: room_per_letter < LETTER_WIDTH_ON_PHONE })
        } else {
            None
        }
    }
}

/// Renders the numbered note markers, stacked in as many lines as needed. Below them, labels each wait that is wide
/// enough for a label.
fn markers(notes: &[Note], waits: &[Wait], axis: &TimeAxis) -> Html {
    let markers = place_markers(notes, axis);
    let labels: Vec<WaitLabel> = waits.iter().filter_map(|wait| WaitLabel::of(wait, axis)).collect();

    let lines = markers.iter().map(|marker| marker.line + 1).max().unwrap_or_default();
    let markers_height = lines * MARKER_LINE_HEIGHT;
    let labels_height = if labels.is_empty() { 0 } else { 18 };

    html! {
        svg.flags height=(markers_height + labels_height) aria-hidden="true" {
            @for (n, marker) in markers.iter().enumerate() {
                svg x=(percent(marker.at)) y=(marker.line * MARKER_LINE_HEIGHT) overflow="visible" {
                    @if marker.is_trouble { rect.trouble x="-9" y="1" width="18" height="18" rx="3" {} }
                    @else { circle cy="10" r="9" {} }
                    text.trouble[marker.is_trouble] y="14" text-anchor="middle" { (n + 1) }
                }
            }
            @for label in labels {
                text.word.wide[label.needs_wide_screen] x=(percent(label.at)) y=(markers_height + 12) text-anchor="middle" {
                    (label.text)
                }
            }
        }
    }
}

/// The CSS class of a wait. Several kinds share one.
fn class_of(kind: WaitKind) -> &'static str {
    let (class, _) = kind.names();
    class
}

/// The background: a band for each wait and a vertical line for each note.
fn background(waits: &[Wait], notes: &[Note], axis: &TimeAxis) -> Html {
    html! {
        svg.behind aria-hidden="true" {
            @for wait in waits {
                @let from = axis.at(wait.from);
                @let width = (axis.at(wait.to) - from).max(MIN_BAR_WIDTH);
                rect class=(class_of(wait.kind)) x=(percent(from)) width=(percent(width)) height="100%" {}
            }
            @for note in notes {
                @let at = percent(axis.at(note.at));
                line.note x1=(at) x2=(at) y1="0" y2="100%" {}
            }
        }
    }
}

fn times(axis: &TimeAxis, zone: &TimeZone) -> Html {
    html! {
        div.times {
            p { (zone.iana_name().unwrap_or("local time")) }
            svg height="18" {
                @for gap in axis.gaps() { text.gap x=(percent(gap)) y="6" text-anchor="middle" { "//" } }
                @for (at, time) in axis.marks(zone) {
                    @let anchor = if at < 6.0 { "start" } else if at > 94.0 { "end" } else { "middle" };
                    line x1=(percent(at)) x2=(percent(at)) y1="0" y2="4" {}
                    text x=(percent(at)) y="16" text-anchor=(anchor) { (time) }
                }
            }
        }
    }
}

/// The legend, limited to the symbols that the chart uses.
fn legend(waits: &[Wait], context: &ChartContext<'_>, has_gaps: bool) -> Html {
    let drawn: BTreeSet<&str> = context.node_updates.iter().flat_map(parts).map(|part| part.class).collect();
    let parts = [
        ("hand", "selected, in service"),
        ("task", "running task"),
        ("out", "out of service"),
        ("catchUp", "catching up"),
    ];
    let is_drawn = |kind: WaitKind| waits.iter().any(|wait| class_of(wait.kind) == class_of(kind));
    let kinds = [
        (WaitKind::Paused, "requested wait"),
        (WaitKind::Blocked, "blocked by a check"),
        (WaitKind::Parked, "needs attention"),
        (WaitKind::NoWorker, "no worker"),
    ];
    let first_node = context.progress.nodes.first().map(|node| NodeStatus::of(node, context.progress, context.history));

    html! {
        ul.legend data-state=[first_node.map(|status| status.state.word())] {
            @for (class, label) in parts.into_iter().filter(|(class, _)| drawn.contains(class)) { li { i class=(class) {} (label) } }
            @if context.node_updates.iter().any(|node_update| node_update.is_rollback) { li { i.back {} "rollback" } }
            @if context.history.update().outages().iter().any(|outage| outage.node.is_some()) { li { i.down {} "down" } }
            @if !context.leads.is_empty() { li { i.leads {} "leader" } }
            @if waits.iter().any(|wait| !wait.silent.is_empty()) { li { i.silent {} "not responding" } }
            @for (kind, label) in kinds.into_iter().filter(|(kind, _)| is_drawn(*kind)) { li { i class=(class_of(kind)) {} (label) } }
            @if has_gaps { li { b { "//" } " long wait, not to scale" } }
        }
    }
}

/// The row for writes. With a write probe, it shows the longest measured gap. Without a probe, it shows the periods in
/// which writes may have been blocked.
fn writes(context: &ChartContext<'_>) -> Html {
    let unmeasured = context.progress.unmeasured_seconds.map(|gap| format!(", {} not measured", short_seconds(gap)));
    let (label, spans, total) = match &context.progress.writes {
        Some(writes) => {
            let span = writes.longest_gap_since.map(|since| (since, later(since, writes.longest_gap_seconds)));
            ("Longest write gap", span.into_iter().collect(), at_most(writes.longest_gap_seconds))
        }
        None => {
            let spans = write_outages(context.state, context.node_updates, context.history, context.to);
            if spans.is_empty() {
                return html! {};
            }
            let lasted = covered_seconds(spans.iter().copied());
            let in_all = if spans.len() > 1 { " in total" } else { "" };
            ("No writes", spans, format!("up to {}{in_all}", short_seconds(lasted.ceil())))
        }
    };

    html! {
        div.writes {
            p { (label) }
            svg height="12" aria-hidden="true" { @for (from, to) in spans { (context.bar("none", from, to, WRITES_LANE)) } }
            p { (total) (unmeasured.unwrap_or_default()) }
        }
    }
}

/// Renders the timeline as of `at`, with times in `zone`. If `expandable`, each node's row expands to show its steps.
pub fn chart(
    account: &UpdateStatus,
    state: &State,
    node_updates: &[ReportedNodeUpdate],
    full_history: &History,
    at: Timestamp,
    zone: &TimeZone,
    expandable: bool,
) -> Option<Html> {
    let progress = &account.progress;
    let from = state.accepted_at?;
    if progress.nodes.is_empty() {
        return None;
    }

    let history = full_history.recorded();
    let to = if state.end.is_some() { ended_at(history).unwrap_or(at) } else { at };
    let worker_gaps = worker_gaps(progress, full_history, to);
    let waits = with_worker_gaps(waits(progress.update, full_history, to), &worker_gaps);
    let notes = notes(account, full_history, &waits);
    let axis = TimeAxis::new(from, to, waits.iter().map(|wait| (wait.from, wait.to)));

    let context = ChartContext {
        progress,
        state,
        history: full_history,
        node_updates,
        axis,
        to,
        expandable,
        leads: leads(full_history, to),
        waits: &waits,
        worker_gaps,
    };
    let axis = &context.axis;

    Some(html! {
        figure.timeline {
            div.field {
                (background(&waits, &notes, axis))
                (markers(&notes, &waits, axis))
                ol.turns { @for (index, node) in progress.nodes.iter().enumerate() { (row(index, node, &context)) } }
                (writes(&context))
                (times(axis, zone))
            }
            (legend(&waits, &context, axis.gaps().next().is_some()))
            ol.notes {
                @for note in &notes {
                    li.trouble[note.is_trouble] {
                        time datetime=(note.at) { (note.at.to_zoned_datetime(zone.clone()).strftime("%H:%M:%S").to_string()) }
                        " " span { (note.description) }
                    }
                }
            }
        }
    })
}

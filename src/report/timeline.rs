//! The timeline chart, shared by the web page and the report: one row per node, a time axis, and numbered notes.
//!
//! Positions are percentages of the available width, so the chart also works on a phone and on paper. Everything that
//! is drawn is also stated in text. Stream content never appears in an attribute.

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use maud::{Markup, html};

use super::annotations::{
    Note, Wait, WaitKind, covered_seconds, later, leads, notes, outage_spans, waits, with_worker_gaps, write_outages,
};
use super::node_status::NodeStatus;
use super::node_updates::{NodeUpdate, Phase};
use super::nodes::role;
use super::steps::step_list;
use super::summary::ended_at;
use super::time_axis::TimeAxis;
use super::worker_gaps::{WorkerGap, worker_gaps};
use crate::aggregate::History;
use crate::domain::ids::NodeName;
use crate::domain::writes::at_most;
use crate::update::event::Role;
use crate::update::state::State;
use crate::views::overview::Overview;
use crate::views::progress::NodeProgress;
use crate::views::short_seconds;
use crate::views::update_notices::{began_unwatched, ended_unwatched};

/// The minimum width of a bar, in percent, so that short periods stay visible.
const MIN_BAR_WIDTH: f64 = 0.35;

/// The minimum distance between note markers in one line, in percent. A marker is this wide on a phone.
const MARKER_SPACING: f64 = 6.5;

/// The height of a line of markers, in pixels.
const MARKER_LINE_HEIGHT: usize = 22;

/// The width of a letter in percent: on a phone, and on a wide screen.
const LETTER_WIDTH: (f64, f64) = (1.75, 1.2);

/// Data shared by all parts of the chart.
struct ChartContext<'a> {
    progress: &'a Overview,
    state: &'a State,
    history: &'a History,
    node_updates: &'a [NodeUpdate],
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
    /// A bar for a time range, at a vertical position within its row.
    fn bar(&self, class: &str, (from, to): (Timestamp, Timestamp), (y, height): (u32, u32)) -> Markup {
        let at = self.axis.at(from);
        let width = (self.axis.at(to) - at).max(MIN_BAR_WIDTH);
        html! { rect class=(class) x=(percent(at.min(100.0 - width))) width=(percent(width)) y=(y) height=(height) {} }
    }
}

/// The bars of a node update, each with its CSS class: selected, running a task, out of service, and catching up.
fn parts(node_update: &NodeUpdate) -> Vec<(&'static str, Timestamp, Timestamp)> {
    let mut parts = vec![("hand", node_update.taken, node_update.until)];
    parts.extend(node_update.task.map(|since| ("task", since, node_update.until)));
    let Some(out) = &node_update.out else { return parts };
    let back = out.spent.iter().take_while(|(phase, _)| *phase != Phase::CatchUp).map(|(_, seconds)| seconds).sum();
    let back = later(out.from, back);
    let end = out.to.unwrap_or(node_update.until);
    parts.push(("out", out.from, back.min(end)));
    if back < end && out.spent.iter().any(|(phase, _)| *phase == Phase::CatchUp) {
        parts.push(("catchUp", back, end));
    }
    parts
}

fn track(node: &NodeProgress, node_updates: &[&NodeUpdate], context: &ChartContext<'_>) -> Markup {
    const BAR: (u32, u32) = (7, 16);
    let outages = outage_spans(context.history, Some(&node.name), context.to);
    let is_down = context.progress.not_running.contains(&node.name) && context.progress.waiting.is_none();
    html! {
        svg.track height="32" aria-hidden="true" {
            @for wait in context.waits.iter().filter(|wait| wait.silent.contains(&node.name)) {
                (context.bar("silent", (wait.from, wait.to), BAR))
            }
            @for span in &outages { (context.bar("down", *span, BAR)) }
            @for (n, node_update) in node_updates.iter().enumerate() {
                @for (class, from, to) in parts(node_update) { (context.bar(class, (from, to), BAR)) }
                @if node_update.is_rollback {
                    @let (from, to) = (percent(context.axis.at(node_update.taken)), percent(context.axis.at(node_update.until)));
                    line.back x1=(from) x2=(to) y1="15" y2="15" {}
                }
                @if is_down && outages.is_empty() && n + 1 == node_updates.len() {
                    (context.bar("down", (node_update.until, context.leads.last().map_or(node_update.until, |(_, _, to)| *to)), BAR))
                }
            }
            @for (_, from, to) in context.leads.iter().filter(|(leader, ..)| **leader == node.name) {
                (context.bar("leads", (*from, *to), (28, 3)))
            }
        }
    }
}

fn row(index: usize, node: &NodeProgress, context: &ChartContext<'_>) -> Markup {
    let is_current = context.progress.in_hand.as_ref() == Some(&node.name);
    let node_updates: Vec<&NodeUpdate> =
        context.node_updates.iter().filter(|node_update| node_update.node == node.name).collect();
    let planned = node_updates.iter().filter_map(|node_update| node_update.out.as_ref());
    let planned = planned.map(|out| (out.from, later(out.from, out.seconds())));
    let out = covered_seconds(planned.chain(outage_spans(context.history, Some(&node.name), context.to)));
    let outages =
        || context.history.update().outages().iter().filter(|outage| outage.node.as_ref() == Some(&node.name));
    let may_be_more = outages().any(|outage| began_unwatched(outage, context.history));
    let may_be_less = outages().any(|outage| ended_unwatched(outage, context.history));
    let bound = match (may_be_more, may_be_less) {
        _ if outages().any(|outage| outage.is_flapping) => "up to ",
        (true, true) => "possibly ",
        (true, false) => "at least ",
        (false, true) => "up to ",
        (false, false) => "",
    };
    let status = NodeStatus::of(node, context.progress, context.history);
    let role = if node.planned_role == Role::ReadOnlyReplica {
        "replica".to_owned()
    } else {
        format!("{} at start", role(node.planned_role))
    };
    let row = html! {
        p.who { strong { (node.name) } " " span { (role) } }
        (track(node, &node_updates, context))
        p.became {
            strong { (status.label) } " "
            span { @if context.state.end.is_some() { "left as " } (node.instance_type) @if out >= 0.5 { ", " (bound) (short_seconds(out)) " out" } }
        }
    };
    // The page keeps a row expanded across refreshes for as long as its id stays the same.
    let id = format!("{index}-{}{}", node_updates.len(), if is_current { "-now" } else { "" });
    html! {
        li data-state=(status.state.word()) {
            @if node_updates.is_empty() || !context.expandable { div.row { (row) } }
            @else {
                details id=(format!("turn-{id}")) open[is_current] {
                    summary.row { (row) }
                    @for (n, node_update) in node_updates.iter().enumerate() { (step_list(node_update, &format!("{id}-{n}"), context.state, context.history, &context.worker_gaps)) }
                }
            }
        }
    }
}

/// Renders the numbered note markers, stacked in as many lines as needed. Below them, labels each wait that is wide
/// enough for a label.
fn markers(notes: &[Note], waits: &[Wait], axis: &TimeAxis) -> Markup {
    let mut lines: Vec<f64> = Vec::new();
    let mut placed: Vec<(f64, usize, bool)> = Vec::new();
    for note in notes {
        let at = axis.at(note.at);
        let free = lines.iter().position(|last| at - last >= MARKER_SPACING).unwrap_or(lines.len());
        lines.resize(lines.len().max(free + 1), at);
        lines[free] = at;
        placed.push((at, free * MARKER_LINE_HEIGHT, note.is_trouble));
    }
    let label_of = |wait: &Wait| {
        let (from, to, label) = (axis.at(wait.from), axis.at(wait.to), wait.kind.names().1);
        let each = (to - from) / label.len() as f64;
        (each >= LETTER_WIDTH.1).then_some(((from + to) / 2.0, label, each < LETTER_WIDTH.0))
    };
    let labels: Vec<(f64, &str, bool)> = waits.iter().filter_map(label_of).collect();
    let below = lines.len() * MARKER_LINE_HEIGHT;
    html! {
        svg.flags height=(below + if labels.is_empty() { 0 } else { 18 }) aria-hidden="true" {
            @for (n, (at, y, is_trouble)) in placed.iter().enumerate() {
                svg x=(percent(*at)) y=(y) overflow="visible" {
                    @if *is_trouble { rect.trouble x="-9" y="1" width="18" height="18" rx="3" {} }
                    @else { circle cy="10" r="9" {} }
                    text.trouble[*is_trouble] y="14" text-anchor="middle" { (n + 1) }
                }
            }
            @for (at, label, is_wide) in labels { text.word.wide[is_wide] x=(percent(at)) y=(below + 12) text-anchor="middle" { (label) } }
        }
    }
}

/// The background: a band for each wait and a vertical line for each note.
fn background(waits: &[Wait], notes: &[Note], axis: &TimeAxis) -> Markup {
    html! {
        svg.behind aria-hidden="true" {
            @for wait in waits {
                @let (from, to) = (axis.at(wait.from), axis.at(wait.to));
                rect class=(wait.kind.names().0) x=(percent(from)) width=(percent((to - from).max(MIN_BAR_WIDTH))) height="100%" {}
            }
            @for note in notes {
                @let at = percent(axis.at(note.at));
                line.note x1=(at) x2=(at) y1="0" y2="100%" {}
            }
        }
    }
}

fn times(axis: &TimeAxis, zone: &TimeZone) -> Markup {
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
fn legend(waits: &[Wait], context: &ChartContext<'_>, has_gaps: bool) -> Markup {
    let drawn: BTreeSet<&str> = context.node_updates.iter().flat_map(parts).map(|(class, ..)| class).collect();
    let parts = [
        ("hand", "selected, in service"),
        ("task", "running task"),
        ("out", "out of service"),
        ("catchUp", "catching up"),
    ];
    let has = |kind: WaitKind| waits.iter().any(|wait| wait.kind.names().0 == kind.names().0);
    let kinds = [
        (WaitKind::Paused, "requested wait"),
        (WaitKind::Blocked, "blocked by a check"),
        (WaitKind::Parked, "needs attention"),
        (WaitKind::NoWorker, "no worker"),
    ];
    let first = context.progress.nodes.first().map(|node| NodeStatus::of(node, context.progress, context.history));
    html! {
        ul.legend data-state=[first.map(|status| status.state.word())] {
            @for (class, label) in parts.into_iter().filter(|(class, _)| drawn.contains(class)) { li { i class=(class) {} (label) } }
            @if context.node_updates.iter().any(|node_update| node_update.is_rollback) { li { i.back {} "rollback" } }
            @if context.history.update().outages().iter().any(|outage| outage.node.is_some()) { li { i.down {} "down" } }
            @if !context.leads.is_empty() { li { i.leads {} "leader" } }
            @if waits.iter().any(|wait| !wait.silent.is_empty()) { li { i.silent {} "not responding" } }
            @for (kind, label) in kinds.into_iter().filter(|(kind, _)| has(*kind)) { li { i class=(kind.names().0) {} (label) } }
            @if has_gaps { li { b { "//" } " long wait, not to scale" } }
        }
    }
}

/// The row for writes. With a write probe, it shows the longest measured gap. Without a probe, it shows the periods in
/// which writes may have been blocked.
fn writes(context: &ChartContext<'_>) -> Markup {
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
            svg height="12" aria-hidden="true" { @for span in &spans { (context.bar("none", *span, (2, 8))) } }
            p { (total) (unmeasured.unwrap_or_default()) }
        }
    }
}

/// Renders the timeline as of `at`, with times in `zone`. If `expandable`, each node's row expands to show its steps.
pub fn chart(
    progress: &Overview,
    state: &State,
    node_updates: &[NodeUpdate],
    full_history: &History,
    at: Timestamp,
    zone: &TimeZone,
    expandable: bool,
) -> Markup {
    let Some(from) = state.accepted_at.filter(|_| !progress.nodes.is_empty()) else { return html! {} };
    let history = full_history.recorded();
    let to = ended_at(history).filter(|_| state.end.is_some()).unwrap_or(at);
    let worker_gaps = worker_gaps(progress, history, to);
    let waits = with_worker_gaps(waits(progress.update, full_history, to), &worker_gaps);
    let notes = notes(progress, full_history, &waits);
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
    html! {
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
                        time datetime=(note.at) { (note.at.to_zoned(zone.clone()).strftime("%H:%M:%S").to_string()) }
                        " " span { (note.description) }
                    }
                }
            }
        }
    }
}

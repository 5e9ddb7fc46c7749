//! The timeline chart, shared by the web page and the report: one row per node, a time axis, and numbered notes.
//!
//! Positions are percentages of the available width, so the chart also works on a phone and on paper. Everything that
//! is drawn is also stated in text. Stream content never appears in an attribute.

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use maud::{Markup, html};

use super::clock::TimeAxis;
use super::nodes::{result, role};
use super::steps::chain;
use super::story::{Held, Hold, Note, holds, later, leads, notes, without_writes};
use super::summary::ended_at;
use super::turns::{Phase, Turn};
use crate::aggregate::History;
use crate::domain::ids::NodeName;
use crate::domain::writes::at_most;
use crate::update::event::{NodeResult, Role};
use crate::update::state::State;
use crate::views::overview::Overview;
use crate::views::progress::{HOOKS_RAN, HOOKS_UNDONE, NodeProgress};
use crate::views::short_seconds;

/// The minimum width of a bar, in percent, so that short periods stay visible.
const LEAST: f64 = 0.35;

/// The minimum distance between note markers in one line, in percent. A marker is this wide on a phone.
const FLAG: f64 = 6.5;

/// The height of a line of markers, in pixels.
const LINE: usize = 22;

/// The width of a letter in percent: on a phone, and on a wide screen.
const LETTER: (f64, f64) = (1.75, 1.2);

/// Data shared by all parts of the chart.
struct PictureContext<'a> {
    progress: &'a Overview,
    state: &'a State,
    history: &'a History,
    turns: &'a [Turn],
    clock: TimeAxis,
    /// Whether a node's row expands to show its steps.
    opens: bool,
    leads: Vec<(&'a NodeName, Timestamp, Timestamp)>,
    holds: &'a [Held],
}

fn percent(share: f64) -> String {
    format!("{share:.2}%")
}

impl PictureContext<'_> {
    /// A bar for a time range, at a vertical position within its row.
    fn bar(&self, class: &str, (from, to): (Timestamp, Timestamp), (y, height): (u32, u32)) -> Markup {
        let at = self.clock.at(from);
        let width = (self.clock.at(to) - at).max(LEAST);
        html! { rect class=(class) x=(percent(at.min(100.0 - width))) width=(percent(width)) y=(y) height=(height) {} }
    }
}

/// The bars of a node update, each with its CSS class: selected, running a task, out of service, and catching up.
fn parts(turn: &Turn) -> Vec<(&'static str, Timestamp, Timestamp)> {
    let mut parts = vec![("hand", turn.taken, turn.until)];
    parts.extend(turn.task.map(|since| ("task", since, turn.until)));
    let Some(out) = &turn.out else { return parts };
    let back = out.spent.iter().take_while(|(phase, _)| *phase != Phase::CatchUp).map(|(_, seconds)| seconds).sum();
    let back = later(out.from, back);
    let end = out.to.unwrap_or(turn.until);
    parts.push(("out", out.from, back.min(end)));
    if back < end {
        parts.push(("catchUp", back, end));
    }
    parts
}

fn track(node: &NodeProgress, turns: &[&Turn], scene: &PictureContext<'_>) -> Markup {
    const BAR: (u32, u32) = (7, 16);
    let is_down = scene.progress.not_running.contains(&node.name) && scene.progress.waiting.is_none();
    html! {
        svg.track height="32" aria-hidden="true" {
            @for held in scene.holds.iter().filter(|held| held.silent.contains(&node.name)) {
                (scene.bar("silent", (held.from, held.to), BAR))
            }
            @for (n, turn) in turns.iter().enumerate() {
                @for (class, from, to) in parts(turn) { (scene.bar(class, (from, to), BAR)) }
                @if turn.is_way_back {
                    @let (from, to) = (percent(scene.clock.at(turn.taken)), percent(scene.clock.at(turn.until)));
                    line.back x1=(from) x2=(to) y1="15" y2="15" {}
                }
                @if is_down && n + 1 == turns.len() {
                    (scene.bar("down", (turn.until, scene.leads.last().map_or(turn.until, |(_, _, to)| *to)), BAR))
                }
            }
            @for (_, from, to) in scene.leads.iter().filter(|(leader, ..)| **leader == node.name) {
                (scene.bar("leads", (*from, *to), (28, 3)))
            }
        }
    }
}

fn row(place: usize, node: &NodeProgress, scene: &PictureContext<'_>) -> Markup {
    let is_in_hand = scene.progress.in_hand.as_ref() == Some(&node.name);
    let is_left_down = scene.progress.not_running.contains(&node.name) && !is_in_hand;
    let turns: Vec<&Turn> = scene.turns.iter().filter(|turn| turn.node == node.name).collect();
    let out: f64 = turns.iter().filter_map(|turn| turn.out.as_ref()).map(|out| out.seconds()).sum();
    let is_to_come = node.result == NodeResult::Pending
        && node.phase != HOOKS_RAN
        && node.phase != HOOKS_UNDONE
        && scene.state.end.is_none();
    let became = match (is_left_down, is_in_hand, is_to_come) {
        (true, ..) => "not running",
        (_, true, _) => node.phase.as_str(),
        (.., true) => "not started",
        _ => result(node, false),
    };
    let role = if node.planned_role == Role::ReadOnlyReplica { "replica" } else { role(node.planned_role) };
    let row = html! {
        p.who { strong { (node.name) } " " span { (role) } }
        (track(node, &turns, scene))
        p.became {
            strong.alarm[is_left_down] { (became) } " "
            span { (node.instance_type) @if out >= 0.5 { ", " (short_seconds(out)) " out" } }
        }
    };
    // The page keeps a row expanded across refreshes for as long as its id stays the same.
    let id = format!("{place}-{}{}", turns.len(), if is_in_hand { "-now" } else { "" });
    html! {
        li {
            @if turns.is_empty() || !scene.opens { div.row { (row) } }
            @else {
                details id=(format!("turn-{id}")) open[is_in_hand] {
                    summary.row { (row) }
                    @for (n, turn) in turns.iter().enumerate() { (chain(turn, &format!("{id}-{n}"), scene.state, scene.history)) }
                }
            }
        }
    }
}

/// The numbered note markers, stacked in as many lines as needed, and below them a label for each wait that is wide
/// enough.
fn flags(notes: &[Note], holds: &[Held], clock: &TimeAxis) -> Markup {
    let mut lines: Vec<f64> = Vec::new();
    let mut placed: Vec<(f64, usize, bool)> = Vec::new();
    for note in notes {
        let at = clock.at(note.at);
        let free = lines.iter().position(|last| at - last >= FLAG).unwrap_or(lines.len());
        lines.resize(lines.len().max(free + 1), at);
        lines[free] = at;
        placed.push((at, free * LINE, note.is_trouble));
    }
    let word = |held: &Held| {
        let (from, to, word) = (clock.at(held.from), clock.at(held.to), held.hold.names().1);
        let each = (to - from) / word.len() as f64;
        (each >= LETTER.1).then_some(((from + to) / 2.0, word, each < LETTER.0))
    };
    let words: Vec<(f64, &str, bool)> = holds.iter().filter_map(word).collect();
    let below = lines.len() * LINE;
    html! {
        svg.flags height=(below + if words.is_empty() { 0 } else { 18 }) aria-hidden="true" {
            @for (n, (at, y, is_trouble)) in placed.iter().enumerate() {
                svg x=(percent(*at)) y=(y) overflow="visible" {
                    @if *is_trouble { rect.trouble x="-9" y="1" width="18" height="18" rx="3" {} }
                    @else { circle cy="10" r="9" {} }
                    text.trouble[*is_trouble] y="14" text-anchor="middle" { (n + 1) }
                }
            }
            @for (at, word, is_wide) in words { text.word.wide[is_wide] x=(percent(at)) y=(below + 12) text-anchor="middle" { (word) } }
        }
    }
}

/// The background: a band for each wait and a vertical line for each note.
fn behind(holds: &[Held], notes: &[Note], clock: &TimeAxis) -> Markup {
    html! {
        svg.behind aria-hidden="true" {
            @for held in holds {
                @let (from, to) = (clock.at(held.from), clock.at(held.to));
                rect class=(held.hold.names().0) x=(percent(from)) width=(percent((to - from).max(LEAST))) height="100%" {}
            }
            @for note in notes {
                @let at = percent(clock.at(note.at));
                line.note x1=(at) x2=(at) y1="0" y2="100%" {}
            }
        }
    }
}

fn times(clock: &TimeAxis, zone: &TimeZone) -> Markup {
    html! {
        div.times {
            p { (zone.iana_name().unwrap_or("local time")) }
            svg height="18" {
                @for gap in clock.gaps() { text.gap x=(percent(gap)) y="6" text-anchor="middle" { "//" } }
                @for (at, time) in clock.marks(zone) {
                    @let anchor = if at < 6.0 { "start" } else if at > 94.0 { "end" } else { "middle" };
                    line x1=(percent(at)) x2=(percent(at)) y1="0" y2="4" {}
                    text x=(percent(at)) y="16" text-anchor=(anchor) { (time) }
                }
            }
        }
    }
}

/// The legend, limited to the symbols that the chart uses.
fn legend(holds: &[Held], scene: &PictureContext<'_>, has_gaps: bool) -> Markup {
    let drawn: BTreeSet<&str> = scene.turns.iter().flat_map(parts).map(|(class, ..)| class).collect();
    let parts = [
        ("hand", "selected, in service"),
        ("task", "running task"),
        ("out", "out of service"),
        ("catchUp", "catching up"),
    ];
    let has = |hold: Hold| holds.iter().any(|held| held.hold.names().0 == hold.names().0);
    let waits =
        [(Hold::Paused, "requested wait"), (Hold::Obstacle, "blocked by a check"), (Hold::Person, "needs attention")];
    html! {
        ul.legend {
            @for (class, word) in parts.into_iter().filter(|(class, _)| drawn.contains(class)) { li { i class=(class) {} (word) } }
            @if scene.turns.iter().any(|turn| turn.is_way_back) { li { i.back {} "rollback" } }
            @if !scene.leads.is_empty() { li { i.leads {} "leader" } }
            @if holds.iter().any(|held| !held.silent.is_empty()) { li { i.silent {} "not responding" } }
            @for (hold, word) in waits.into_iter().filter(|(hold, _)| has(*hold)) { li { i class=(hold.names().0) {} (word) } }
            @if has_gaps { li { b { "//" } " long wait, not to scale" } }
        }
    }
}

/// The row for writes: the probe's longest write gap if there is one, otherwise the periods in which writes may have
/// been blocked.
fn writes(scene: &PictureContext<'_>) -> Markup {
    let unmeasured = scene.progress.unmeasured_seconds.map(|gap| format!(", {} not measured", short_seconds(gap)));
    let (label, spans, total) = match &scene.progress.writes {
        Some(writes) => {
            let span = writes.longest_gap_since.map(|since| (since, later(since, writes.longest_gap_seconds)));
            ("Longest write gap", span.into_iter().collect(), at_most(writes.longest_gap_seconds))
        }
        None => {
            let spans = without_writes(scene.state, scene.turns, scene.history.recorded());
            if spans.is_empty() {
                return html! {};
            }
            let lasted: f64 = spans.iter().map(|(from, to)| to.duration_since(*from).as_secs_f64()).sum();
            let in_all = if spans.len() > 1 { " in total" } else { "" };
            ("No writes", spans, format!("up to {}{in_all}", short_seconds(lasted.ceil())))
        }
    };
    html! {
        div.writes {
            p { (label) }
            svg height="12" aria-hidden="true" { @for span in &spans { (scene.bar("none", *span, (2, 8))) } }
            p { (total) (unmeasured.unwrap_or_default()) }
        }
    }
}

/// Renders the timeline as of `at`, with times in `zone`. If `expandable`, each node's row expands to show its steps.
pub fn picture(
    progress: &Overview,
    state: &State,
    turns: &[Turn],
    whole: &History,
    at: Timestamp,
    zone: &TimeZone,
    opens: bool,
) -> Markup {
    let Some(from) = state.accepted_at.filter(|_| !progress.nodes.is_empty()) else { return html! {} };
    let history = whole.recorded();
    let to = ended_at(history).filter(|_| state.end.is_some()).unwrap_or(at);
    let holds = holds(progress.update, whole, to);
    let notes = notes(progress, whole, &holds);
    let clock = TimeAxis::new(from, to, holds.iter().map(|held| (held.from, held.to)));
    let scene = PictureContext {
        progress,
        state,
        history: whole,
        turns,
        clock,
        opens,
        leads: leads(history, to),
        holds: &holds,
    };
    let clock = &scene.clock;
    html! {
        figure.timeline {
            div.field {
                (behind(&holds, &notes, clock))
                (flags(&notes, &holds, clock))
                ol.turns { @for (place, node) in progress.nodes.iter().enumerate() { (row(place, node, &scene)) } }
                (writes(&scene))
                (times(clock, zone))
            }
            (legend(&holds, &scene, clock.gaps().next().is_some()))
            ol.notes {
                @for note in &notes {
                    li.trouble[note.is_trouble] {
                        time datetime=(note.at) { (note.at.to_zoned(zone.clone()).strftime("%H:%M:%S").to_string()) }
                        " " span { (note.told) }
                    }
                }
            }
        }
    }
}

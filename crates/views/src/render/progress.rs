//! The lines of an update's progress.

use std::fmt;

use crate::domain::ids::{InstanceType, WorkerName};
use crate::domain::reason;
use crate::event::operation::wanted_types;
use crate::lifecycle::state::Verdict;
use crate::observed::members::Member;
use crate::render::plan::with_nearest_size;
use crate::summary::progress::{LiveWaiver, NodeProgress, Progress};
use crate::text::commands::RESTART_WORKER_REMEDY;
use crate::text::screen::{Form, Screen, Text};
use crate::text::{names, plain, short_seconds};

/// The delays that a healthy run records.
const ROUTINE_DELAYS: [&str; 7] = [
    reason::NOT_BEFORE,
    reason::WINDOW_CLOSED,
    reason::DWELLING,
    reason::CANARY,
    reason::TASK_RUNS,
    reason::RESTART_AWAITED,
    reason::GROUP_NOT_RESUMED,
];

impl Progress {
    /// `members` are the nodes as they are at `now`, if they were polled. Their states then replace the recorded roles.
    pub(crate) fn screen_under(&self, head: Vec<String>, members: &[Member], now: jiff::Timestamp) -> Screen {
        let mut screen = Screen::of_lines([format!("update {}", self.update)]);
        screen.push_all(head);
        for (label, text) in [("by: ", &self.by), ("why: ", &self.why)] {
            screen.push_all(text.as_ref().map(|text| Text::from(label).then(Text::quoted(text))));
        }
        match (self.silence(), &self.worker) {
            (Some(silence), _) => screen.push(format!("NO HEARTBEAT: {silence}")),
            (None, Some(worker)) => screen.push(format!("worker: {worker}")),
            (None, None) => {}
        }

        if !self.nodes.is_empty() {
            let role = if members.is_empty() { "ROLE BEFORE" } else { "NOW" };
            let recorded_type = if self.is_unfinished() { "RECORDED" } else { "LEFT AS" };
            let rows = self.nodes.iter().map(|node| node.cells(members, now));
            screen.append(Screen::of_table(&["NODE", role, "TYPE", recorded_type, "PHASE", "TIME"], rows));
        }

        screen.push_all(self.waiver_lines());
        screen.push_all(self.waiting_lines(self.state_word(), Form::Full));
        screen.push_all(self.rejection_lines());
        screen.push_all(self.failure_line());
        screen.push_all(self.not_running_line());
        screen
    }

    pub(crate) fn waiver_lines(&self) -> Vec<Text> {
        self.waivers.iter().map(|waiver| Text::from("WAIVED: ").then(Text::quoted(&waiver.to_string()))).collect()
    }

    /// Whether the present wait is part of a healthy run, so that a terminal omits its code.
    pub fn is_wait_routine(&self) -> bool {
        let Some(why) = &self.waiting else { return false };
        why.remedy.is_none() && (!self.stuck || ROUTINE_DELAYS.contains(&why.code.as_str()))
    }

    /// What the update waits for, and any remedy.
    pub(crate) fn waiting_lines(&self, state: &str, form: Form) -> Vec<Text> {
        let Some(waiting) = &self.waiting else { return Vec::new() };
        let reason = if waiting.code == state || waiting.quotes_a_pause() {
            waiting.text()
        } else if waiting.remedy.is_some() || self.verdict == Verdict::Parked {
            format!("{state}: {}", waiting.what()).into()
        } else if form == Form::Short {
            format!("{state}: {}", waiting.sentence()).into()
        } else {
            format!("{state}: {}", waiting.progress()).into()
        };

        let mut lines = vec![reason];
        if let Some(remedy) = &waiting.remedy {
            lines.push(format!("         {remedy}").into());
        }
        lines
    }

    pub(crate) fn rejection_lines(&self) -> Vec<String> {
        let targets = wanted_types(self.target_instance_type.as_ref().map_or("", |target| target.as_str()));
        let shown = |reason| with_nearest_size(reason, targets.iter().map(|(_, target)| target.clone()));
        self.reasons.iter().map(|reason| format!("rejected: {}", shown(reason))).collect()
    }

    pub(crate) fn failure_line(&self) -> Option<String> {
        self.code.as_ref().map(|code| format!("failed: {code}: {}", self.remedy.as_deref().unwrap_or_default()))
    }

    /// The warning about a missing heartbeat already lists these nodes.
    pub(crate) fn not_running_line(&self) -> Option<String> {
        if self.worker_silent_seconds.is_some() || !self.warns_of_down_nodes() {
            return None;
        }

        Some(format!("NOT RUNNING: {}, {}", self.down_names(), self.time_of_record()))
    }

    /// The phrase that marks a fact from the stream, which may no longer be true.
    pub(crate) fn time_of_record(&self) -> &'static str {
        if self.is_unfinished() { "as last recorded" } else { "when the update ended" }
    }

    pub(crate) fn down_names(&self) -> String {
        plain(&names(&self.not_running))
    }

    /// A message with a remedy, if the lease holder was found to be unresponsive.
    pub fn silence(&self) -> Option<String> {
        let silent = self.worker_silent_seconds?;
        let worker = self.worker.as_ref().map_or("(unknown)", WorkerName::as_str);
        let down = match self.not_running.as_slice() {
            [] => String::new(),
            down => format!("; NOT RUNNING as last recorded: {}", names(down)),
        };
        let silent = short_seconds(silent);
        Some(plain(&format!("worker {worker} has sent no heartbeat for {silent}{down}; {RESTART_WORKER_REMEDY}")))
    }
}

impl NodeProgress {
    fn cells(&self, members: &[Member], now: jiff::Timestamp) -> Vec<String> {
        let role = match members.iter().find(|member| member.address == self.address) {
            Some(member) => member.summary(now),
            None if members.is_empty() => self.role_at_selection.unwrap_or(self.planned_role).to_string(),
            None => "no member".to_owned(),
        };
        let phase = match &self.left_in {
            Some(left) => format!("{}: {left}", self.phase),
            None => self.standing().to_owned(),
        };
        let time = if self.seconds.total > 0.0 { short_seconds(self.seconds.total) } else { String::new() };

        vec![
            self.name.to_string(),
            role,
            types(&self.from_type, &self.to_type),
            self.instance_type.to_string(),
            phase,
            time,
        ]
    }

    /// A one-line summary of the node, for a live display.
    pub fn line(&self) -> String {
        let role = self.role_at_selection.unwrap_or(self.planned_role);
        let mut text = format!("{role:<15}  {}  {}", types(&self.from_type, &self.to_type), self.standing());
        if self.seconds.total > 0.0 {
            text.push_str(&format!("  {}", short_seconds(self.seconds.total)));
        }
        plain(&text)
    }
}

fn types(from: &InstanceType, to: &InstanceType) -> String {
    if from == to { from.to_string() } else { format!("{from} → {to}") }
}

impl fmt::Display for LiveWaiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = self.node.as_ref().map(|n| format!(" on {n}")).unwrap_or_default();
        let until = self.until.map(|at| format!(" until {at}")).unwrap_or_default();
        let by = self.by.as_deref().unwrap_or("an unknown user");
        let why = self.why.as_deref().unwrap_or("no reason given");
        write!(f, "{}{of} by {by}{until}: {why}", self.check)
    }
}

//! Logs an update's events and waits.

use std::time::Duration;

use tracing::Level;

use crate::aggregate::{Extension, NewEntry, Outcome};
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::update::event::Event;
use crate::update::lifecycle::Waiting;
use crate::update::state::{State, node_of};
use crate::views::timeline::extended_essence;

/// An ordinary wait is logged only after this long, because most waits end within seconds.
const LOG_WAIT_AFTER: Duration = Duration::from_secs(10);

/// Logs a recorded event with its timeline summary, at a level that matches its severity.
fn log_recorded(entry: &NewEntry) {
    let (fact, node, level) = match (entry.event(), entry.extension()) {
        (Some(event), _) => (event.type_name(), node_of(event), level_of_event(event)),
        (None, Some(added)) => (added.type_name(), added.node(), level_of_extension(added)),
        (None, None) => return,
    };
    let (node, what) = (node.map(NodeName::as_str), extended_essence(entry.event(), entry.extension()));
    match level {
        Level::ERROR => tracing::error!(fact, node, what, "recorded"),
        Level::WARN => tracing::warn!(fact, node, what, "recorded"),
        _ => tracing::info!(fact, node, what, "recorded"),
    }
}

fn level_of_event(event: &Event) -> Level {
    match event {
        Event::UpdateParked(_) | Event::UpdateFailed(_) | Event::NodeFailed(_) => Level::ERROR,
        Event::NodeRolledBack(e)
            if [reason::CANCELLED, reason::ROLLED_BACK, reason::FOREIGN_CHANGE].contains(&e.code.as_str()) =>
        {
            Level::INFO
        }
        Event::NodeRolledBack(_)
        | Event::ApprovalAwaited(_)
        | Event::ForeignChangeSeen(_)
        | Event::InstanceStartFailed(_)
        | Event::UpdateRejected(_) => Level::WARN,
        _ => Level::INFO,
    }
}

fn level_of_extension(added: &Extension) -> Level {
    let is_warning = match added {
        Extension::HookEnded(ended) => ended.outcome != Outcome::Succeeded,
        Extension::GroupSuspended(e) => e.outcome != Outcome::Succeeded,
        Extension::GroupSuspensionRestored(e) => e.outcome != Outcome::Succeeded,
        Extension::GroupResumed(e) => e.outcome != Outcome::Succeeded,
        Extension::GroupSuspensionLifted(_) | Extension::GroupLeftSuspended(_) => true,
        Extension::HealthChanged(changed) => !changed.healthy,
        _ => matches!(added, Extension::HookSkipped(_) | Extension::RestartNotSeen(_)),
    };
    if is_warning { Level::WARN } else { Level::INFO }
}

/// Remembers what was logged, to suppress repeats.
#[derive(Debug, Default)]
pub(super) struct WaitLog {
    /// The code of the last logged wait.
    last_logged: Option<&'static str>,
    /// The code and start time of the current wait.
    waits: Option<(&'static str, Moment)>,
    /// Whether the log lines for the last recorded events already said that an operator is needed.
    operator_logged: bool,
}

impl WaitLog {
    /// Logs the update's current wait once per code. A wait for an operator is logged immediately.
    pub fn log_waiting(&mut self, state: &State, waiting: &Waiting, now: Moment) {
        let since = self.waits.filter(|(code, _)| *code == waiting.code).map_or(now, |(_, since)| since);
        self.waits = Some((waiting.code, since));
        if !(state.needs_a_person() || state.held()) {
            if now.since(since) >= LOG_WAIT_AFTER {
                self.log_once(waiting.code, &waiting.detail);
            }
        } else if !self.operator_logged && self.is_new_code(waiting.code) {
            tracing::warn!(code = waiting.code, detail = waiting.detail, "waiting for an operator");
        }
    }

    /// Logs a wait, unless its code was the last one logged.
    pub fn log_once(&mut self, code: &'static str, detail: &str) {
        if self.is_new_code(code) {
            tracing::info!(code, detail, "waiting");
        }
    }

    /// Stores `code` as the last logged one, and returns whether it differs from the previous one.
    pub fn is_new_code(&mut self, code: &'static str) -> bool {
        self.last_logged.replace(code) != Some(code)
    }

    /// Logs newly recorded events, and resets the state so that the next wait is logged again.
    pub fn log_recorded_events(&mut self, facts: &[NewEntry]) {
        facts.iter().for_each(log_recorded);
        (self.last_logged, self.waits) = (None, None);
        self.operator_logged = facts
            .iter()
            .filter_map(NewEntry::event)
            .any(|f| matches!(f, Event::UpdateParked(_) | Event::ApprovalAwaited(_)));
    }
}

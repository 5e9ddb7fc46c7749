//! Logs an update's events and waits.

use std::time::Duration;

use tracing::Level;

use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::event::{Event, GroupResumed, GroupSuspended, GroupSuspensionRestored, HookEnded, Outcome};
use crate::lifecycle::state::State;
use crate::lifecycle::steps::Waiting;
use crate::views::timeline::essence;
use jiff::tz::TimeZone;

/// An ordinary wait is logged only after this long, because most waits end within seconds.
const LOG_WAIT_AFTER: Duration = Duration::from_secs(10);

/// Logs a recorded event with its timeline summary, at a level that matches its severity.
fn log_recorded(event: &Event) {
    let fact = event.type_name();
    let node = event.node().map(NodeName::as_str);
    let what = essence(event, &TimeZone::UTC);

    match level_of_event(event) {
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
        Event::HookEnded(HookEnded { outcome, .. })
        | Event::GroupSuspended(GroupSuspended { outcome, .. })
        | Event::GroupSuspensionRestored(GroupSuspensionRestored { outcome, .. })
        | Event::GroupResumed(GroupResumed { outcome, .. })
            if *outcome != Outcome::Succeeded =>
        {
            Level::WARN
        }
        Event::HealthChanged(changed) if !changed.healthy => Level::WARN,
        Event::GroupSuspensionLifted(_)
        | Event::GroupLeftSuspended(_)
        | Event::HookSkipped(_)
        | Event::RestartNotSeen(_) => Level::WARN,
        _ => Level::INFO,
    }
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
        let since = match self.waits {
            Some((code, since)) if code == waiting.code => since,
            Some(_) | None => now,
        };
        self.waits = Some((waiting.code, since));

        if state.needs_a_person() || state.held() {
            if !self.operator_logged && self.is_new_code(waiting.code) {
                tracing::warn!(code = waiting.code, detail = waiting.detail, "waiting for an operator");
            }
        } else if now.since(since) >= LOG_WAIT_AFTER {
            self.log_once(waiting.code, &waiting.detail);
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
    pub fn log_recorded_events(&mut self, facts: &[Event]) {
        for fact in facts {
            log_recorded(fact);
        }

        self.last_logged = None;
        self.waits = None;
        self.operator_logged =
            facts.iter().any(|event| matches!(event, Event::UpdateParked(_) | Event::ApprovalAwaited(_)));
    }
}

//! What people are told of an update that waits: facts in its stream, and lines in the log.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::aggregate::{Extension, NewEntry, Outcome};
use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::update::event::Event;
use crate::update::react::Waiting;
use crate::update::state::{CANCELLED, FOREIGN_CHANGE, ROLLED_BACK, State, node_of};
use crate::views::timeline::essence;

/// The same delay is not recorded again within this, unless something was done meanwhile: two that take turns would fill the stream.
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// An ordinary wait is logged once it has lasted this long: most end within seconds, by a fact.
const LOGGED_AFTER: Duration = Duration::from_secs(10);

/// Logs a fact that stands in the stream.
fn log_recorded(event: &Event) {
    let (fact, node, what) = (event.type_name(), node_of(event).map(NodeName::as_str), essence(event));
    match event {
        Event::UpdateParked(_) | Event::UpdateFailed(_) | Event::NodeFailed(_) => {
            tracing::error!(fact, node, what, "recorded: nothing goes on without a person");
        }
        Event::NodeRolledBack(e) if [CANCELLED, ROLLED_BACK, FOREIGN_CHANGE].contains(&e.code.as_str()) => {
            tracing::info!(fact, node, what, "recorded");
        }
        Event::NodeRolledBack(_)
        | Event::ApprovalAwaited(_)
        | Event::ForeignChangeSeen(_)
        | Event::InstanceStartFailed(_)
        | Event::UpdateRejected(_) => tracing::warn!(fact, node, what, "recorded: somebody should look"),
        _ => tracing::info!(fact, node, what, "recorded"),
    }
}

/// The same of an added event type.
fn log_added(added: &Extension, entry: &NewEntry) {
    let (fact, node) = (added.type_name(), added.node().map(NodeName::as_str));
    let what = entry.data().map_or_else(|error| error.to_string(), |data| data.to_string());
    let is_warning = match added {
        Extension::HookEnded(ended) => ended.outcome != Outcome::Succeeded,
        Extension::HealthChanged(changed) => !changed.healthy,
        _ => matches!(added, Extension::HookSkipped(_) | Extension::RestartNotSeen(_)),
    };
    if is_warning {
        tracing::warn!(fact, node, what, "recorded: somebody should look");
    } else {
        tracing::info!(fact, node, what, "recorded");
    }
}

/// What people have been told.
#[derive(Debug, Default)]
pub(super) struct Notices {
    /// The reason that was logged last.
    said: Option<&'static str>,
    /// What it waits for now, and since when.
    waits: Option<(&'static str, Moment)>,
    /// Whether the last facts said already that a person is needed.
    called: bool,
    /// When each delay was recorded last: two that take turns are not recorded at every turn.
    recorded: BTreeMap<(&'static str, Option<NodeName>), Moment>,
}

impl Notices {
    /// Logs what the update waits for, once for each reason: at once where that is a person.
    pub fn say_waits(&mut self, state: &State, waiting: &Waiting, now: Moment) {
        let since = self.waits.filter(|(code, _)| *code == waiting.code).map_or(now, |(_, since)| since);
        self.waits = Some((waiting.code, since));
        if !(state.needs_a_person() || state.held()) {
            if now.since(since) >= LOGGED_AFTER {
                self.say(waiting.code, &waiting.detail);
            }
        } else if !self.called && self.is_news(waiting.code) {
            tracing::warn!(code = waiting.code, detail = waiting.detail, "waiting for a person");
        }
    }

    /// Logs why nothing is done, once for each reason.
    pub fn say(&mut self, code: &'static str, detail: &str) {
        if self.is_news(code) {
            tracing::info!(code, detail, "waiting");
        }
    }

    /// Whether another reason was logged last. This one is, now.
    pub fn is_news(&mut self, code: &'static str) -> bool {
        self.said.replace(code) != Some(code)
    }

    /// Facts were recorded. What the update waits for after that is told anew.
    pub fn went_on(&mut self, facts: &[NewEntry]) {
        for fact in facts {
            match (fact.event(), fact.extension()) {
                (Some(event), _) => log_recorded(event),
                (None, added) => added.into_iter().for_each(|added| log_added(added, fact)),
            }
        }
        (self.said, self.waits) = (None, None);
        self.called = facts
            .iter()
            .filter_map(NewEntry::event)
            .any(|f| matches!(f, Event::UpdateParked(_) | Event::ApprovalAwaited(_)));
    }

    /// Whether a delay is to be recorded now: it is one, and the stream does not say so already.
    pub fn records(&mut self, state: &State, waiting: &Waiting, now: Moment) -> bool {
        if state.delayed.is_none() {
            self.recorded.clear();
        }
        let stands = state.delayed.as_ref().is_some_and(|d| d.reason == waiting.code && d.node == waiting.node);
        let delay = (waiting.code, waiting.node.clone());
        let is_due = self.recorded.get(&delay).is_none_or(|at| now.since(*at) >= TOLD_EVERY);
        let records = waiting.delay && !stands && is_due;
        if records {
            self.recorded.insert(delay, now);
        }
        records
    }
}

//! The last condition of an exit: no member is down after a success, and no voter while an operator is needed.

use std::time::Duration;

use super::{Decision, Ending};
use crate::domain::time::Moment;

/// How long a silent member is polled. By then its peers report it dead if it is, and a short outage has ended.
const CONFIRMED_AFTER: Duration = Duration::from_secs(10);

/// An older poll is not relied on, and does not continue a series. The process may have been suspended since.
const MAX_AGE: Duration = Duration::from_secs(10);

const POLL_EVERY: Duration = Duration::from_secs(1);

/// The result of one poll of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members {
    /// Every member responds.
    Up,
    /// Some do not respond to this process, but their peers report them alive.
    Unreachable,
    Down,
    /// No node responds, and EC2 reports none as stopped.
    Unknown,
}

/// A series of polls.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemberChecks(Option<Series>);

#[derive(Clone, Copy, Debug)]
struct Series {
    first: Moment,
    latest: Moment,
    result: Members,
    /// When `result` was found.
    found: Moment,
    is_outdated: bool,
}

impl MemberChecks {
    /// Adds a poll that was sent at `asked`. One that no node answers does not replace a recent result.
    pub fn note(&mut self, result: Members, asked: Moment) {
        let mut series = Series { first: asked, latest: asked, result, found: asked, is_outdated: false };
        if let Some(earlier) = self.0
            && asked.since(earlier.latest) <= MAX_AGE
        {
            series.first = earlier.first;
            if result == Members::Unknown && asked.since(earlier.found) <= MAX_AGE {
                series.result = earlier.result;
                series.found = earlier.found;
            }
        }
        self.0 = Some(series);
    }

    /// Keeps an exit from resting on the latest poll. The next one continues the series.
    pub(super) fn require_another(&mut self) {
        if let Some(series) = &mut self.0 {
            series.is_outdated = true;
        }
    }

    /// Like [`Self::decide`], for polls of the voters while the update needs an operator.
    pub fn decide_for_operator(&self, since: Moment, now: Moment) -> Decision {
        match self.decide(since, now) {
            Decision::Exit(ending) if ending != Ending::NodeNotRunning => Decision::Exit(Ending::NeedsOperator),
            decision => decision,
        }
    }

    /// The next step towards the exit. Only a poll that was sent at or after `since` counts.
    pub fn decide(&self, since: Moment, now: Moment) -> Decision {
        let Some(series) = self.0 else { return Decision::CheckMembers };
        if series.is_outdated || series.latest < since || now.since(series.latest) > MAX_AGE {
            return Decision::CheckMembers;
        }

        let is_confirmed = series.latest.since(series.first) >= CONFIRMED_AFTER;
        match series.result {
            Members::Up if series.found >= since => Decision::Exit(Ending::Completed),
            Members::Unreachable if is_confirmed => Decision::Exit(Ending::Completed),
            Members::Down if is_confirmed => Decision::Exit(Ending::NodeNotRunning),
            Members::Unknown if is_confirmed => Decision::Exit(Ending::MembersUnknown),
            _ if now.since(series.latest) < POLL_EVERY => Decision::Wait,
            _ => Decision::CheckMembers,
        }
    }
}

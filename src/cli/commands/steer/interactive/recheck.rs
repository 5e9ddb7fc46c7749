//! Whether an answer still applies. A question may stay open for minutes, in which workers and colleagues act too.
//!
//! An update that only makes progress has not changed, and neither has a cluster that elects another leader.

use crate::aggregate::follow_up::Meaning;
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::app::tracked::Tracked;
use crate::domain::ids::UpdateId;
use crate::update::event::Event;
use crate::update::state::{Body, Recorded};

/// Returns `current`, unless it would record something that the user did not agree to when they saw `shown`.
pub(super) fn unless_changed(shown: &Resolved, current: Resolved) -> Result<Resolved, Failure> {
    let meaning = &current.resolution.meaning;
    if matches!(meaning, Meaning::Refuse(_) | Meaning::Continue { resume: None, .. }) {
        return Ok(current);
    }

    let as_shown = |tracked: &Tracked| shown.recent.iter().find(|known| known.update == tracked.update);
    let is_overtaken =
        |now: &Tracked| as_shown(now).is_some_and(|then| has_started(then, now) || was_paused(then, now));
    let mut new_updates = current.recent.iter().rev().take_while(|tracked| as_shown(tracked).is_none());
    if *meaning != shown.resolution.meaning
        || current.recent.iter().any(is_overtaken)
        || new_updates.any(|new| new.as_recent().has_started())
    {
        return Err(changed_during_the_question(current.affected().update));
    }
    Ok(current)
}

/// Repeating the command could lift a colleague's pause without a question, so the remedy shows that pause first.
pub(super) fn changed_during_the_question(update: UpdateId) -> Failure {
    Failure::usage("the update has changed during the question, so this command did nothing")
        .with_remedy(format!("to see what happened: esdb-rollout history {update}"))
}

fn has_started(then: &Tracked, now: &Tracked) -> bool {
    now.as_recent().has_started() && !then.as_recent().has_started()
}

/// An external change counts as a pause, because `resume` and `rollback` would accept that change.
fn was_paused(then: &Tracked, now: &Tracked) -> bool {
    let is_pause = |recorded: &Recorded| matches!(&recorded.body, Body::Event(event) if matches!(**event, Event::PauseRequested(_)));
    let mut new_events = now.history.recorded().iter().skip(then.history.recorded().len());
    let has_new_external_change = now.state().foreign.is_some() && now.state().foreign != then.state().foreign;
    new_events.any(is_pause) || has_new_external_change
}

//! Whether an answer still applies. A question may stay open for minutes, in which workers and colleagues act too.
//!
//! An update that only makes progress has not changed, and neither has a cluster that elects another leader.

use super::Control;
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::domain::ids::UpdateId;
use crate::event::Event;
use crate::lifecycle::state::{Body, Recorded};
use crate::store::tracked::Tracked;
use crate::update::follow_up::Meaning;
use crate::views::{Suggestion, text};

impl Control<'_> {
    /// Reads the subject of the command that was `shown` again, and returns what the command means now.
    pub(super) async fn recheck(
        &self,
        shown: &Resolved,
        resolve: impl AsyncFnOnce(Tracked) -> Result<Resolved, Failure>,
    ) -> Result<Resolved, Failure> {
        let subject = self.client.read(shown.subject.update).await?;
        let successor = subject.state().cancelled.as_ref().and_then(|cancellation| cancellation.superseded_by);
        let checked = Box::pin(resolve(subject)).await.and_then(|current| unless_changed(shown, current));

        match (checked, successor) {
            // The usual error would not say what has happened. Its exit code stays.
            (Err(failure), Some(successor)) if shown.subject.state().cancelled.is_none() => {
                let cause = "the update was superseded during the question, so this command did nothing";
                let remedy = text!("to see the update that replaces it: {}", Suggestion::Status(successor));
                Err(Failure::new(failure.exit(), cause).with_remedy(remedy))
            }
            (checked, _) => checked,
        }
    }
}

/// Returns `current`, unless it is refused, or would record something that the user did not agree to.
fn unless_changed(shown: &Resolved, current: Resolved) -> Result<Resolved, Failure> {
    let meaning = &current.resolution.meaning;
    match meaning {
        Meaning::Refuse(refusal) => return Err(current.refuse(refusal)),
        Meaning::Continue { resume: None, .. } => return Ok(current),
        Meaning::Append(_) | Meaning::Submit(_) | Meaning::Continue { .. } => {}
    }

    let as_shown = |tracked: &Tracked| shown.recent.iter().find(|known| known.update == tracked.update);
    let has_just_started = |now: &&Tracked| {
        now.as_recent().has_started() && !as_shown(now).is_some_and(|then| then.as_recent().has_started())
    };
    let mut running = current.recent.iter().filter(|tracked| tracked.state().end.is_none());
    if let Some(started) = running.find(has_just_started) {
        return Err(started_during_the_question(started));
    }

    let mut new_updates = current.recent.iter().rev().take_while(|tracked| as_shown(tracked).is_none());
    if *meaning != shown.resolution.meaning
        || current.recent.iter().any(|now| as_shown(now).is_some_and(|then| is_overtaken(then, now)))
        || new_updates.any(|new| new.as_recent().has_started())
    {
        return Err(changed_during_the_question(current.affected().update));
    }
    Ok(current)
}

/// The update may be stopping nodes by now, so the remedy is the command that ends that.
fn started_during_the_question(started: &Tracked) -> Failure {
    let update = started.update;
    let (what, remedy) = if started.history.update().spec().operation.is_reversible() {
        let target = started.state().rollback_target();
        ("resize", text!("to stop it and roll it back{target}: {}", Suggestion::Rollback(update)))
    } else {
        ("update", text!("to stop it: {}", Suggestion::Cancel(update)))
    };
    let found = format!("the {what} has started during the question, and is running, so this command did nothing");
    Failure::usage(found).with_remedy(remedy)
}

/// Repeating the command could lift a colleague's pause without a question, so the remedy shows that pause first.
pub(super) fn changed_during_the_question(update: UpdateId) -> Failure {
    Failure::usage("the update has changed during the question, so this command did nothing")
        .with_remedy(text!("to see what happened: {}", Suggestion::History(update)))
}

/// Whether an update has started or been paused. An external change counts as a pause, because `resume` and `rollback`
/// would accept that change.
fn is_overtaken(then: &Tracked, now: &Tracked) -> bool {
    let has_started = now.as_recent().has_started() && !then.as_recent().has_started();
    let is_pause = |recorded: &Recorded| matches!(&recorded.body, Body::Event(event) if matches!(**event, Event::PauseRequested(_)));
    let mut new_events = now.history.recorded().iter().skip(then.history.recorded().len());
    let has_new_external_change = now.state().foreign.is_some() && now.state().foreign != then.state().foreign;
    has_started || new_events.any(is_pause) || has_new_external_change
}

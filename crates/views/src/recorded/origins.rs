//! Finds the origin of each name in a history. A fact repeats the `by` of a command, but only the command has an origin.

use jiff::Timestamp;
use serde::Serialize;

use crate::domain::ids::Revision;
use crate::domain::instance::WAIVED_BY_TAG;
use crate::domain::origin::Origin;
use crate::event::{AssignedBecause, Event, Kind, PlannedCheck, UpdatePaused};
use crate::lifecycle::state::Recorded;
use crate::recorded::events;
use crate::text::attribution::{Attribution, brief_origin};

/// The latest time that another process has continued an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Takeover {
    #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
    pub at: Timestamp,
    /// Who ran that process, such as `bob (login ops, on desk)`.
    pub attribution: String,
}

impl Takeover {
    /// `None` if no takeover has an origin. One who continues their own interrupted run takes nothing over.
    pub(crate) fn latest(history: &[Recorded]) -> Option<Self> {
        let mut latest = None;
        let mut previous_holder = None;
        for (recorded, event) in events(history) {
            let Event::WorkerAssigned(assigned) = event else { continue };
            let holder = recorded.origin.as_deref().map(brief_origin);
            let is_takeover = match assigned.reason {
                AssignedBecause::Admitted => false,
                AssignedBecause::Silent => true,
                AssignedBecause::HandedOver => holder != previous_holder,
            };
            if is_takeover {
                latest = holder.clone().map(|attribution| Self { at: recorded.at, attribution });
            }
            previous_holder = holder;
        }
        latest
    }
}

/// The `by` and `why` of a command, or of a fact that repeats them.
fn statement(event: &Event) -> Option<(&Option<String>, &Option<String>)> {
    Some(match event {
        Event::UpdateRequested(e) => (&e.by, &e.why),
        Event::PauseRequested(e) => (&e.by, &e.why),
        Event::ResumeRequested(e) => (&e.by, &e.why),
        Event::CancelRequested(e) => (&e.by, &e.why),
        Event::RollbackRequested(e) => (&e.by, &e.why),
        Event::RetryRequested(e) => (&e.by, &e.why),
        Event::ApprovalGranted(e) => (&e.by, &e.why),
        Event::CheckWaived(e) => (&e.by, &e.why),
        Event::UpdatePaused(e) => (&e.by, &e.why),
        Event::UpdateResumed(e) => (&e.by, &e.why),
        Event::UpdateCancelled(e) => (&e.by, &e.why),
        _ => return None,
    })
}

/// Who has made a command, or the command that a fact repeats. `None` for any other event.
pub fn of_event<'a>(recorded: &'a Recorded, history: &'a [Recorded]) -> Option<Attribution<'a>> {
    let event = recorded.event()?;
    let (by, why) = statement(event)?;
    if event.kind() == Kind::Command {
        return Some(Attribution { by: by.as_deref(), origin: recorded.origin.as_deref() });
    }

    let earlier = &history[..history.partition_point(|other| other.revision < recorded.revision)];
    let mut commands = events(earlier)
        .filter(|(_, command)| acknowledges(event, command) && statement(command) == Some((by, why)))
        .filter(|(command, _)| !is_refused(command.revision, history));
    // Only the first cancellation takes effect.
    let command = if event.ends_the_update() { commands.next() } else { commands.next_back() };
    Some(Attribution { by: Some(by.as_deref()?), origin: command.and_then(|(command, _)| command.origin.as_deref()) })
}

fn acknowledges(fact: &Event, command: &Event) -> bool {
    matches!(
        (fact, command),
        (Event::UpdatePaused(_), Event::PauseRequested(_))
            | (
                Event::UpdateResumed(_),
                Event::ResumeRequested(_) | Event::RetryRequested(_) | Event::ApprovalGranted(_)
            )
            | (Event::UpdateCancelled(_), Event::CancelRequested(_) | Event::RollbackRequested(_))
    )
}

/// Whether a worker has refused the command at this revision.
pub fn is_refused(command: Revision, history: &[Recorded]) -> bool {
    events(history).any(|(_, event)| matches!(event, Event::CommandRefused(e) if e.command.revision == command))
}

/// Who has made the update's request.
pub fn of_request(history: &[Recorded]) -> Option<Attribution<'_>> {
    let first = history.first()?;
    Some(Attribution { by: first.request()?.by.as_deref(), origin: first.origin.as_deref() })
}

/// Who has requested the pause that is in effect at the end of `history`, or is about to be.
pub fn of_pause<'a>(paused: &'a UpdatePaused, history: &'a [Recorded]) -> Attribution<'a> {
    let is_its_command =
        |event: &Event| matches!(event, Event::PauseRequested(e) if e.by == paused.by && e.why == paused.why);
    Attribution { by: paused.by.as_deref(), origin: latest_origin(history, is_its_command) }
}

/// Who has waived a check of the plan. `None` if no operator has.
pub fn of_waived_check<'a>(check: &'a PlannedCheck, history: &'a [Recorded]) -> Option<Attribution<'a>> {
    let by = check.waived_by.as_deref().filter(|by| *by != WAIVED_BY_TAG)?;
    let is_its_command = |event: &Event| {
        let Event::CheckWaived(waiver) = event else { return false };
        waiver.check.as_ref() == Some(&check.code)
            && (waiver.node.is_none() || waiver.node == check.node)
            && waiver.by.as_deref().is_none_or(|stated| stated == by)
    };
    Some(Attribution { by: Some(by), origin: latest_origin(history, is_its_command) })
}

/// The origin of the latest such command that was not refused.
fn latest_origin(history: &[Recorded], is_wanted: impl Fn(&Event) -> bool) -> Option<&Origin> {
    let (command, _) =
        events(history).rfind(|(recorded, event)| is_wanted(event) && !is_refused(recorded.revision, history))?;
    command.origin.as_deref()
}

/// The origin of the event at this revision.
pub(crate) fn at(revision: Revision, history: &[Recorded]) -> Option<&Origin> {
    history.iter().find(|recorded| recorded.revision == revision)?.origin.as_deref()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::event::PauseRequested;
    use crate::test_history::HistoryBuilder;

    fn push_as(builder: &mut HistoryBuilder, user: &str, type_name: &str, data: serde_json::Value) {
        builder.push(serde_json::from_value::<Event>(json!({ "type": type_name, "data": data })).unwrap());
        builder.history.last_mut().unwrap().origin =
            Some(Box::new(Origin { user: Some(user.into()), ..Origin::default() }));
    }

    #[test]
    fn a_takeover_follows_an_expired_lease_or_another_users_run() {
        let mut builder = HistoryBuilder::requested();
        for (user, reason, expected) in [
            ("ada", "admitted", None),
            ("ada", "handedOver", None),
            ("bob", "handedOver", Some("bob")),
            ("bob", "handedOver", Some("bob")),
            ("eve", "silent", Some("eve")),
        ] {
            push_as(
                &mut builder,
                user,
                "WorkerAssigned",
                json!({ "worker": "w", "incarnation": Uuid::nil(), "reason": reason }),
            );
            let takeover = Takeover::latest(&builder.history).map(|takeover| takeover.attribution);
            assert_eq!(takeover.as_deref(), expected, "{user}, {reason}");
        }
        assert!(builder.shown().contains("\nTaken over just now by eve\n"), "{}", builder.shown());
    }

    #[test]
    fn a_refused_command_with_the_same_name_does_not_lend_its_origin() {
        let mut builder = HistoryBuilder::planned();
        let paused = UpdatePaused { by: Some("cto".into()), why: None };
        push_as(&mut builder, "ada", "PauseRequested", json!({ "by": "cto" }));
        builder.push(PauseRequested { by: Some("cto".into()), why: None });
        let refused = json!({ "command": { "type": "PauseRequested", "revision": builder.last() }, "reasons": [] });
        builder.push(paused.clone());
        push_as(&mut builder, "w", "CommandRefused", refused);

        let history = &builder.history;
        assert_eq!(of_event(&history[history.len() - 2], history).unwrap().brief(), "cto, as stated by ada");
        assert_eq!(of_pause(&paused, history).brief(), "cto, as stated by ada");
    }
}

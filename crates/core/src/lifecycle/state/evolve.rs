//! Applies the next event to the state of an update.

use super::facts::is_intentional;
use super::{Body, End, Recorded, State};
use crate::domain::ids::Revision;
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::event::*;

impl State {
    /// Applies the next event. A fact that is illegal in this state is not applied, and marks the history as invalid
    /// (`broken`).
    pub fn evolve(&mut self, recorded: &Recorded) {
        self.try_evolve(recorded);
    }

    /// Like [`Self::evolve`], but returns whether the event was applied: it is legal, and is not ignored because of an
    /// earlier illegal event.
    pub(crate) fn try_evolve(&mut self, recorded: &Recorded) -> bool {
        let expected = self.last_revision().map_or(Revision(0), |last| last.next());
        if recorded.revision < expected {
            return false;
        }

        let is_first = self.last.is_none();
        self.last = Some((recorded.revision, recorded.id));
        self.last_at = Some(recorded.at);
        self.last_seen = Some(recorded.seen);
        if recorded.revision != expected {
            self.mark_invalid(recorded, format!("revision {expected} is missing"));
        }

        if is_first {
            self.is_truncated = recorded.revision != Revision(0);
            self.requested_at = Some(recorded.at);
            self.request_order = recorded.order;
            self.evolve_first(&recorded.body);
            return true;
        }

        match &recorded.body {
            Body::Event(event) => self.evolve_feature(recorded, event) || self.evolve_known(recorded, event),
            Body::Newer { type_name } => {
                self.mark_invalid(recorded, format!("{type_name} was written by a newer worker"));
                false
            }
            Body::Unreadable { type_name, problem } => {
                self.add_pending(recorded, type_name, Err(problem.clone()));
                false
            }
        }
    }

    /// Like [`Self::try_evolve`], for a command or a fact of the lifecycle.
    fn evolve_known(&mut self, recorded: &Recorded, event: &Event) -> bool {
        if self.broken.is_some() && !self.applies_to_invalid_history(event) {
            return false;
        }

        let outcome = self.apply(recorded, event);
        let is_legal = outcome.is_ok();
        if let Err(why) = outcome {
            self.mark_invalid(recorded, why);
        }

        // Skipped nodes do not count, because nothing was done to them.
        if matches!(event, Event::NodeUpdated(_) | Event::NodeRolledBack(_) | Event::NodeFailed(_)) {
            self.turn_ended = Some(recorded.seen);
        }
        self.track_suspension(recorded.seen);
        is_legal
    }

    fn evolve_first(&mut self, body: &Body) {
        let bad = |found: String| {
            let wanted = "a valid UpdateRequested as the first event of the stream";
            let remedy = "append a corrected UpdateRequested to a new clusterUpdate-{uuid} stream";
            Reason::of(Code::BAD_REQUEST, found, wanted, remedy)
        };
        match body {
            Body::Event(event) => {
                if let Event::UpdateRequested(request) = &**event {
                    self.request = Some(request.clone());
                } else {
                    self.bad_request = Some(bad(format!("the first event is {}", event.type_name())));
                }
            }
            Body::Unreadable { type_name, problem } => {
                self.bad_request = Some(bad(format!("{type_name}: {problem}")));
            }
            Body::Newer { type_name } => {
                self.broken = Some(format!("at revision 0: {type_name} was written by a newer worker"))
            }
        }
    }

    /// Whether an event is applied even though the history is invalid.
    fn applies_to_invalid_history(&self, event: &Event) -> bool {
        // Otherwise the node that is down would stay down.
        if let Some(current) = &self.current
            && current.step.out_of_service()
            && event.node() == Some(&current.node)
        {
            return true;
        }

        // Without a cancellation and its final event, the cluster would never be free for another update.
        if matches!(event, Event::CancelRequested(_)) {
            return self.cancelled.is_none() && self.end.is_none();
        }
        if matches!(event, Event::UpdateCancelled(_) | Event::UpdateSuperseded(_)) {
            return self.cancelled.is_some();
        }

        // Otherwise the worker would record these lease changes, acknowledgements and waits again and again.
        matches!(
            event,
            Event::UpdateParked(_)
                | Event::WorkerAssigned(_)
                | Event::CommandRefused(_)
                | Event::UpdatePaused(_)
                | Event::UpdateResumed(_)
                | Event::StepDelayed(_)
        )
    }

    /// Excludes the time for which the update was suspended from the current node's timeout.
    pub(super) fn track_suspension(&mut self, seen: Moment) {
        if self.stands_still() {
            self.still_since.get_or_insert(seen);
            return;
        }

        let Some(suspended_since) = self.still_since.take() else { return };
        if let Some(current) = &mut self.current {
            let suspended_for = seen.since(suspended_since.max(current.selected_seen));
            current.selected_seen = current.selected_seen.after(suspended_for);
        }
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "`apply_to_node` handles the facts about the current node, and rejects all others"
    )]
    fn apply(&mut self, recorded: &Recorded, event: &Event) -> Result<(), String> {
        if self.end.is_some() && event.kind() == Kind::Fact {
            // Only the refusal of a late command may follow the final event.
            let Event::CommandRefused(refused) = event else {
                return Err(format!("{} after the update ended", event.type_name()));
            };
            return self.acknowledge(refused.command.revision);
        }

        if is_progress(event) {
            self.delayed = None;
            let cannot_start =
                self.parked.as_ref().is_some_and(|parked| parked.code == reason::INSTANCE_WILL_NOT_START);
            let stays_parked = cannot_start && retries_a_start(event);
            if !stays_parked {
                self.unpark();
            }
        }

        match event {
            _ if event.kind() == Kind::Command => self.command(recorded, event),
            Event::WorkerAssigned(e) => self.assign(e, recorded),
            Event::UpdateAccepted(_) => self.accept(recorded)?,
            Event::UpdateRejected(e) => self.reject(e)?,
            Event::UpdatePlanned(e) => self.take_plan(e)?,
            Event::CommandRefused(e) => self.acknowledge(e.command.revision)?,
            Event::NodeSelected(e) => self.select(e, recorded)?,
            Event::NodeSkipped(e) => self.skip(e)?,
            Event::StepDelayed(e) => self.delay(e, recorded.seen),
            Event::ApprovalAwaited(e) => self.await_approval(e, recorded.revision),
            Event::UpdatePaused(e) => self.pause(e)?,
            Event::UpdateResumed(_) => self.resume()?,
            Event::UpdateParked(e) => self.park(e, recorded.revision),
            Event::ForeignChangeSeen(e) if self.current.is_none() => self.external_change_between_nodes(e)?,
            // Capacity for the next node is reserved only after any intentional delay has ended.
            Event::CapacityRequested(_) if self.current.is_none() => {
                self.delayed.take_if(|delay| is_intentional(delay));
            }
            // `Update` folds these.
            Event::CapacityRequested(_)
            | Event::CapacityReleaseRequested(_)
            | Event::CapacityReleased(_)
            | Event::WritesProbed(_) => {}
            Event::UpdateCompleted(e) => self.finish(End::Completed(e.clone()))?,
            Event::UpdateFailed(e) => self.finish(End::Failed(e.clone()))?,
            Event::UpdateCancelled(e) => self.finish(End::Cancelled(e.clone()))?,
            Event::UpdateSuperseded(e) => self.finish(End::Superseded(e.clone()))?,
            _ => self.apply_to_node(recorded, event)?,
        }
        Ok(())
    }

    pub(super) fn mark_invalid(&mut self, recorded: &Recorded, why: String) {
        self.broken.get_or_insert(format!("at revision {}: {why}", recorded.revision));
    }
}

/// Whether the event shows that the update made progress, which clears any delay or park.
fn is_progress(event: &Event) -> bool {
    let waits = matches!(
        event,
        Event::StepDelayed(_)
            | Event::CommandRefused(_)
            | Event::WorkerAssigned(_)
            | Event::UpdateParked(_)
            | Event::CapacityRequested(_)
            | Event::CapacityReleaseRequested(_)
            | Event::WritesProbed(_)
    );
    event.kind() == Kind::Fact && !waits
}

/// Whether the event belongs to an attempt to start the instance, and does not show that it runs.
fn retries_a_start(event: &Event) -> bool {
    matches!(
        event,
        Event::TypeModificationRequested(_)
            | Event::TypeModified(_)
            | Event::InstanceStartRequested(_)
            | Event::InstanceStartFailed(_)
    )
}

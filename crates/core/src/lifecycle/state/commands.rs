//! Applies commands to the state, and tracks which of them have not been acknowledged yet.

use std::collections::BTreeSet;

use super::{Recorded, State, UNANSWERED_HELD, UnansweredCommand};
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::event::*;
use crate::plan::Waiver;

/// The `by` of the pauses and resumptions that `apply` requests.
pub(crate) const BY_APPLY: &str = "apply";

impl PauseRequested {
    /// Whether this command pauses an update whose pause is `current`. An operator's pause replaces one by `apply`, which
    /// the next `apply` would lift. No other pause is replaced.
    pub fn takes_effect(&self, current: Option<&UpdatePaused>) -> bool {
        let Some(current) = current else { return true };
        current.by.as_deref() == Some(BY_APPLY) && self.by.as_deref() != Some(BY_APPLY)
    }
}

impl State {
    /// Applies a command. If too many are pending, only a cancellation takes effect.
    pub(super) fn command(&mut self, recorded: &Recorded, command: &Event) {
        let is_pending = self.add_pending(recorded, command.type_name(), Ok(Box::new(without_lists(command))));
        if is_pending || matches!(command, Event::CancelRequested(_)) {
            self.take_effect(recorded.revision, recorded.seen, command);
        }
    }

    /// Adds a command to the pending list. Returns `false`, and marks the history invalid, if the list is full.
    pub(super) fn add_pending(
        &mut self,
        recorded: &Recorded,
        type_name: &str,
        command: Result<Box<Event>, String>,
    ) -> bool {
        if self.unanswered.len() >= UNANSWERED_HELD {
            self.mark_invalid(recorded, format!("more than {UNANSWERED_HELD} pending commands"));
            return false;
        }

        self.unanswered.push(UnansweredCommand {
            revision: recorded.revision,
            type_name: type_name.to_owned(),
            command,
        });
        true
    }

    /// Commands take effect as soon as they are in the stream. The fact that follows only acknowledges them.
    fn take_effect(&mut self, revision: Revision, seen: Moment, command: &Event) {
        if let Event::CancelRequested(cancel) = command {
            self.cancelled.get_or_insert_with(|| cancel.clone());
        } else if let Event::CheckWaived(waiver) = command {
            self.add_waiver(waiver, revision);
        } else if let Event::ApprovalGranted(approval) = command {
            self.grant_approval(approval, revision);
        } else if let Event::RollbackRequested(rollback) = command {
            self.start_rollback(rollback, revision);
        } else if let Event::RetryRequested(retry) = command
            && self.may_retry(retry.answers)
        {
            self.granting.insert(revision);
            self.retry(seen);
        }
    }

    fn add_waiver(&mut self, command: &CheckWaived, revision: Revision) {
        if self.plan.is_none()
            && let Some(waiver) = Waiver::of(revision, command)
        {
            self.waivers.push(waiver);
        }
    }

    fn start_rollback(&mut self, command: &RollbackRequested, revision: Revision) {
        if self.plan.is_none() || self.rollback.is_some() || self.cancelled.is_some() {
            return;
        }
        self.rollback = Some(command.clone());
        self.rollback_at = Some(revision);

        // A rollback clears any earlier pause and any pending approval, except one about possible data loss.
        self.awaited.take_if(|awaited| awaited.gate != Gate::DataUnknown);
        if self.paused.is_some() {
            self.paused = None;
            self.accept_external_change();
        }
    }

    fn grant_approval(&mut self, command: &ApprovalGranted, revision: Revision) {
        let Some(awaited) = self.awaited.take_if(|awaited| awaited.revision == command.answers) else { return };
        self.granting.insert(revision);

        match awaited.gate {
            // The approval covers only the nodes that were in doubt when it was requested.
            Gate::DataUnknown => self.data_unknown.retain(|(since, _)| *since > awaited.revision),
            Gate::BeforeLeader | Gate::AfterFirst | Gate::EachNode => {
                self.approved.insert((awaited.gate, awaited.node));
            }
        }
    }

    /// Whether the event at revision `answers` can be retried now: it parked the update, or is the failure that put it
    /// on hold.
    fn may_retry(&self, answers: Revision) -> bool {
        let parked = (self.parked.is_some() || self.overtaken_park.is_some()) && self.parked_at == Some(answers);
        let held = self.held() && self.failure.as_ref().is_some_and(|f| f.revision == answers);
        (parked || held) && self.cancelled.is_none()
    }

    /// Restarts the blocked step. After a failure, the failed node becomes eligible for selection again.
    fn retry(&mut self, seen: Moment) {
        self.unpark();
        self.lacked.clear();
        if self.held() {
            self.failure = None;
            self.results.retain(|_, r| !matches!(r.result, NodeResult::Failed | NodeResult::RolledBack));
        }
        if let Some(current) = &mut self.current {
            current.step_seen = seen;
            current.failed_starts.clear();
            current.rebooted = false;
            current.reboot_refused = None;
        }
    }

    /// Acknowledges the waivers that the plan, or the rejection, took into account.
    pub(super) fn acknowledge_waivers(&mut self) {
        let applied: BTreeSet<Revision> = self.waivers.iter().map(|w| w.revision).collect();
        self.unanswered.retain(|u| !applied.contains(&u.revision));
    }

    pub(super) fn acknowledge(&mut self, revision: Revision) -> Result<(), String> {
        let before = self.unanswered.len();
        self.unanswered.retain(|u| u.revision != revision);
        if self.unanswered.len() == before {
            Err(format!("refers to revision {revision}, which is not a pending command"))
        } else {
            Ok(())
        }
    }

    /// Acknowledges the oldest pending command of this type, and returns its revision.
    pub(super) fn acknowledge_first(&mut self, type_name: &str) -> Result<Revision, String> {
        let at = self
            .unanswered
            .iter()
            .position(|u| u.type_name == type_name && u.command.is_ok())
            .ok_or_else(|| format!("no pending {type_name}"))?;
        Ok(self.unanswered.remove(at).revision)
    }

    /// Acknowledges the pending commands of these types, which a final event fulfils.
    pub(super) fn acknowledge_by_final_event(&mut self, commands: &[&str]) {
        self.unanswered.retain(|u| u.command.is_err() || !commands.contains(&u.type_name.as_str()));
    }
}

/// A copy of a command for the pending list. A second `UpdateRequested` will only be refused, so its lists are dropped
/// to save memory: parsed, they are much larger than their JSON.
fn without_lists(command: &Event) -> Event {
    let Event::UpdateRequested(request) = command else { return command.clone() };
    UpdateRequested { nodes: None, fallback_types: None, resumes: None, ..request.clone() }.into()
}

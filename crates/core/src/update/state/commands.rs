//! Applies commands to the state, and tracks which of them have not been acknowledged yet.

use std::collections::BTreeSet;

use super::super::event::*;
use super::super::plan::Waiver;
use super::{AwaitedApproval, Recorded, State, UNANSWERED_HELD, UnansweredCommand};
use crate::domain::ids::Revision;
use crate::domain::time::Moment;

impl State {
    /// Applies a command. If too many are pending, only a cancellation takes effect.
    pub(super) fn command(&mut self, recorded: &Recorded, command: &Event) {
        let held = self.add_pending(recorded, command.type_name(), Ok(Box::new(without_lists(command))));
        if held || matches!(command, Event::CancelRequested(_)) {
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
        let held = self.unanswered.len() < UNANSWERED_HELD;
        if held {
            let (revision, type_name) = (recorded.revision, type_name.to_owned());
            self.unanswered.push(UnansweredCommand { revision, type_name, command });
        } else {
            self.mark_invalid(recorded, format!("more than {UNANSWERED_HELD} pending commands"));
        }
        held
    }

    /// Commands take effect as soon as they are in the stream. The fact that follows only acknowledges them.
    fn take_effect(&mut self, revision: Revision, seen: Moment, command: &Event) {
        if let Event::CancelRequested(c) = command {
            self.cancelled.get_or_insert_with(|| c.clone());
        }
        if let Event::CheckWaived(w) = command
            && self.plan.is_none()
        {
            self.waivers.extend(Waiver::of(revision, w));
        }
        if let Event::ApprovalGranted(a) = command
            && let Some(awaited) = self.awaited.take_if(|awaited| awaited.revision == a.answers)
        {
            self.granting.insert(revision);
            self.approve(awaited);
        }
        if let Event::RollbackRequested(r) = command
            && self.plan.is_some()
            && self.rollback.is_none()
            && self.cancelled.is_none()
        {
            (self.rollback, self.rollback_at) = (Some(r.clone()), Some(revision));
            // A rollback clears any earlier pause and any pending approval, except one about possible data loss.
            self.awaited = self.awaited.take().filter(|a| a.gate == Gate::DataUnknown);
            if self.paused.take().is_some() {
                self.accept_external_change();
            }
        }
        if let Event::RetryRequested(r) = command
            && self.may_retry(r.answers)
        {
            self.granting.insert(revision);
            self.retry(seen);
        }
    }

    fn approve(&mut self, awaited: AwaitedApproval) {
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
        let parked = self.parked.is_some() && self.parked_at == Some(answers);
        let held = self.held() && self.failure.as_ref().is_some_and(|f| f.revision == answers);
        (parked || held) && self.cancelled.is_none()
    }

    /// Restarts the blocked step. After a failure, the failed node becomes eligible for selection again.
    fn retry(&mut self, seen: Moment) {
        self.parked = None;
        self.lacked.clear();
        if self.held() {
            self.failure = None;
            self.results.retain(|_, r| !matches!(r.result, NodeResult::Failed | NodeResult::RolledBack));
        }
        if let Some(current) = &mut self.in_hand {
            current.step_seen = seen;
            current.failed_starts.clear();
            current.rebooted = false;
            if !current.ran_on() {
                current.reboot_refused = None;
            }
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

//! Commands: what they change as soon as they stand in the stream, and which of them wait for an answer.

use std::collections::BTreeSet;

use super::super::event::*;
use super::super::plan::Waiver;
use super::{AwaitedApproval, Recorded, State, UNANSWERED_HELD, UnansweredCommand};
use crate::domain::ids::Revision;
use crate::domain::time::Moment;

impl State {
    /// Takes a command. One that cannot be held is not obeyed, but for that a person ends the update.
    pub(super) fn command(&mut self, recorded: &Recorded, command: &Event) {
        let held = self.hold(recorded, command.type_name(), Ok(Box::new(without_lists(command))));
        if held || matches!(command, Event::CancelRequested(_)) {
            self.obey(recorded.revision, recorded.seen, command);
        }
    }

    /// Holds a command until it is answered. Not where that would be one too many.
    pub(super) fn hold(&mut self, recorded: &Recorded, type_name: &str, command: Result<Box<Event>, String>) -> bool {
        let held = self.unanswered.len() < UNANSWERED_HELD;
        if held {
            let (revision, type_name) = (recorded.revision, type_name.to_owned());
            self.unanswered.push(UnansweredCommand { revision, type_name, command });
        } else {
            self.break_at(recorded, format!("more than {UNANSWERED_HELD} unanswered commands"));
        }
        held
    }

    /// Commands take hold as soon as they stand in the stream; the fact that follows only acknowledges them.
    fn obey(&mut self, revision: Revision, seen: Moment, command: &Event) {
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
            // Going back waits at no gate of the way forwards, and for nobody who paused before.
            self.awaited = self.awaited.take().filter(|a| a.gate == Gate::DataUnknown);
            if self.paused.take().is_some() {
                self.accept_foreign();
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
            // It covers what was in doubt when it was asked for, and nothing that comes to be in doubt later.
            Gate::DataUnknown => self.data_unknown.retain(|(since, _)| *since > awaited.revision),
            Gate::BeforeLeader | Gate::AfterFirst | Gate::EachNode => {
                self.approved.insert((awaited.gate, awaited.node));
            }
        }
    }

    /// Whether that fact is one that a retry can answer now: what parked the update, or the failure that it is held after.
    fn may_retry(&self, answers: Revision) -> bool {
        let parked = self.parked.is_some() && self.parked_at == Some(answers);
        let held = self.held() && self.failure.as_ref().is_some_and(|f| f.revision == answers);
        (parked || held) && self.cancelled.is_none()
    }

    /// The step that stands still begins anew; after a failure the node that failed is taken again.
    fn retry(&mut self, seen: Moment) {
        self.parked = None;
        self.lacked.clear();
        if self.held() {
            self.failure = None;
            self.results.retain(|_, r| !matches!(r.result, NodeResult::Failed | NodeResult::RolledBack));
        }
        if let Some(hand) = &mut self.in_hand {
            hand.step_seen = seen;
            hand.failed_starts.clear();
            hand.rebooted = false;
            if !hand.ran_on() {
                hand.reboot_refused = None;
            }
        }
    }

    /// The plan, or the rejection, answers the waivers it took.
    pub(super) fn waivers_answered(&mut self) {
        let taken: BTreeSet<Revision> = self.waivers.iter().map(|w| w.revision).collect();
        self.unanswered.retain(|u| !taken.contains(&u.revision));
    }

    pub(super) fn answer(&mut self, revision: Revision) -> Result<(), String> {
        let before = self.unanswered.len();
        self.unanswered.retain(|u| u.revision != revision);
        if self.unanswered.len() == before {
            Err(format!("answers revision {revision}, which needs no answer"))
        } else {
            Ok(())
        }
    }

    /// Answers the first unanswered command of that type, and says where it stands.
    pub(super) fn answer_first(&mut self, type_name: &str) -> Result<Revision, String> {
        let at = self
            .unanswered
            .iter()
            .position(|u| u.type_name == type_name && u.command.is_ok())
            .ok_or_else(|| format!("no {type_name} to answer"))?;
        Ok(self.unanswered.remove(at).revision)
    }

    /// An end is the answer to the commands that it obeys.
    pub(super) fn answered_by_the_end(&mut self, commands: &[&str]) {
        self.unanswered.retain(|u| u.command.is_err() || !commands.contains(&u.type_name.as_str()));
    }
}

/// What is held of a command. Of a second request only that it is one matters, and its lists take more room than their text.
fn without_lists(command: &Event) -> Event {
    let Event::UpdateRequested(request) = command else { return command.clone() };
    UpdateRequested { nodes: None, fallback_types: None, resumes: None, ..request.clone() }.into()
}

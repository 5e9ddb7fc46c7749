//! A lease holder whose credentials belong to another AWS account than the cluster. It makes no call and runs no command
//! or hook, because that account may have instances with the same addresses, and groups with the same names.
//!
//! It offers the lease to other workers.

use super::DecisionContext;
use super::preconditions::PARKS_AFTER;
use crate::domain::reason::Code;
use crate::event::Event;
use crate::lifecycle::steps::{Proposal, answer_command};
use crate::update::Decision;

impl DecisionContext<'_> {
    /// The next step of such a worker, while it offers the lease. `None` for any other.
    pub(super) fn in_wrong_account(&self) -> Option<Decision> {
        let found = self.environment()?.account.mismatch()?;
        if self.state.end.is_some() || matches!(self.proposal, Proposal::Done(_)) {
            return None;
        }
        if self.state.plan.is_none() {
            return Some(self.offer_before_rejecting(found));
        }

        if let Some(outcome) = self.unrecorded_outcome() {
            return Some(Decision::record(outcome));
        }
        if let Some(answer) = answer_command(self.state, &self.observed.update) {
            return Some(Decision::record_event(answer));
        }

        // An update that has nothing to undo can end, so that it can be cancelled without another worker.
        if let Decision::Record(entries) = self.run_stages(&self.gates())
            && entries.iter().any(Event::ends_the_update)
        {
            return Some(Decision::Record(entries));
        }

        // The update would be halted with any worker.
        if matches!(self.proposal, Proposal::Halted(..)) {
            return Some(self.proposal.clone().into());
        }

        let remedy = "start a worker, or apply, with the AWS profile or role of the cluster's account; it takes over the \
                      update automatically";
        Some(self.unmet(None, Code::AWS_ACCOUNT_DIFFERS, found, remedy.into()))
    }

    /// Gives a worker in the right account time to take a request that this one would reject.
    fn offer_before_rejecting(&self, found: String) -> Decision {
        let known_for = self.inputs.survey.map(|(at, _)| self.now.since(at).max(self.inputs.survey_unanswered_for));
        match self.proposed() {
            [Event::UpdateRejected(_)] if known_for.is_some_and(|time| time <= PARKS_AFTER) => {
                self.wait(None, Code::AWS_ACCOUNT_DIFFERS, found)
            }
            _ => self.step_without_stages(),
        }
    }
}

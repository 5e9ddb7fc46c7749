//! Audits a call or side effect just before it runs, and makes the node lifecycle's calls to EC2 and the nodes.

use std::time::Duration;

use super::{After, Driver};
use crate::aggregate::Decision;
use crate::domain::time::Moment;
use crate::perform::perform;
use crate::update::action::{Action, Call, CallOutcome, Warrant};
use crate::update::audit::Violation;
use crate::update::react::waiting;

/// The delay before a failed audit is repeated with new observations. It matches the node polling interval of
/// `Cadence::BUSY`.
const AFTER_VIOLATION: Duration = Duration::from_millis(250);

/// An audit violation that lasts this long is reported as a delay. By then the nodes have been polled several times.
const OBJECTION_TOLD_AFTER: Duration = Duration::from_secs(3);

impl Driver {
    /// Makes one call or executes one side effect, if it passes the audit.
    pub(super) async fn act(&mut self, decision: Decision) -> After {
        self.take_sights();
        let now = self.now();
        let audited = self.aggregate.audit(&decision, &self.inputs(), now);
        match (decision, audited) {
            (Decision::Call(action), Ok(())) => self.call(action, now).await,
            (Decision::Execute(execution), Ok(())) => self.execute(execution).await,
            (Decision::Call(action), Err(violations)) => {
                return self.objected_to(action.call.to_string(), &violations, now).await;
            }
            (Decision::Execute(execution), Err(violations)) => {
                return self.objected_to(execution.effect.to_string(), &violations, now).await;
            }
            _ => {}
        }
        After::Again
    }

    async fn call(&mut self, action: Action, now: Moment) {
        tracing::info!(action = %action.call, node = %action.node, "calling");
        match action.warrant {
            Warrant::Intent(_) => {
                self.intent.note_call(now);
                if matches!(action.call, Call::StartInstance { .. }) {
                    self.reach.served_at = now;
                }
            }
            Warrant::ReturnTicket(ticket) => self.ticket.of(ticket).called = Some(now),
        }
        self.sights.before_call(&action.call);
        let outcome = perform(&action.call, &*self.handle.admin, &*self.handle.fleet).await;
        match &outcome {
            CallOutcome::Accepted { .. } => {}
            CallOutcome::Refused { code, message, .. } => {
                tracing::warn!(action = %action.call, code, message, "call refused");
            }
            CallOutcome::Unknown { message } => tracing::warn!(action = %action.call, message, "call outcome unknown"),
        }
        let answered = self.now();
        if let Warrant::Intent(intent) = action.warrant {
            self.intent.note_outcome(intent, answered, outcome);
        }
        self.sights.after_call();
    }

    /// Handles a decision that the audit rejected. Most violations clear with the next observation, so only a lasting
    /// one is recorded as a delay.
    async fn objected_to(&mut self, action: String, violations: &[Violation], now: Moment) -> After {
        let found = violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        tracing::warn!(action, violations = found, "call blocked: it would violate a safety rule");
        if self.intent.own().is_some_and(|intent| now.since(intent.first_sent) >= OBJECTION_TOLD_AFTER) {
            let detail = format!("the final safety check blocked the call to {action}: {found}");
            if let After::Again =
                self.wait(waiting(self.aggregate.state(), "lastLookObjects", detail, vec![], true)).await
            {
                return After::Again;
            }
        }
        After::Rest(AFTER_VIOLATION)
    }
}

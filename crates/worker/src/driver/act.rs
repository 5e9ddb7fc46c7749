//! Audits a call or an effect, and makes the calls of the node lifecycle.

use std::time::Duration;

use super::{After, Driver};
use crate::aggregate::Decision;
use crate::domain::time::Moment;
use crate::perform::perform;
use crate::update::action::{Action, Call, CallOutcome, Warrant};
use crate::update::audit::Violation;
use crate::update::react::waiting;

/// Rest before an audit that failed is repeated with what has been seen since: as often as nodes are looked at (`Cadence::BUSY`).
const AFTER_VIOLATION: Duration = Duration::from_millis(250);

/// An objection that has lasted for this long is told to people: by then the nodes were looked at several times.
const OBJECTION_TOLD_AFTER: Duration = Duration::from_secs(3);

impl Driver {
    /// Makes one call or executes one effect, after the audit.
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
                tracing::warn!(action = %action.call, code, message, "refused");
            }
            CallOutcome::Unknown { message } => tracing::warn!(action = %action.call, message, "outcome unknown"),
        }
        let answered = self.now();
        if let Warrant::Intent(intent) = action.warrant {
            self.intent.note_outcome(intent, answered, outcome);
        }
        self.sights.after_call();
    }

    /// What decides and the last look disagree. Most such moments pass with the next look; one that lasts is told to people.
    async fn objected_to(&mut self, action: String, violations: &[Violation], now: Moment) -> After {
        let found = violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        tracing::warn!(action, violations = found, "not done: it would break a rule");
        if self.intent.own().is_some_and(|intent| now.since(intent.first_sent) >= OBJECTION_TOLD_AFTER) {
            let detail = format!("the last look before the call to {action} speaks against it: {found}");
            if let After::Again =
                self.wait(waiting(self.aggregate.state(), "lastLookObjects", detail, vec![], true)).await
            {
                return After::Again;
            }
        }
        After::Rest(AFTER_VIOLATION)
    }
}

//! Audits a call or side effect just before it runs, and makes the node lifecycle's calls to EC2 and the nodes.

use super::{Driver, NextIteration};
use crate::backoff::AUDIT_RETRY_DELAY;
use crate::domain::time::Moment;
use crate::lifecycle::action::{Action, Call, CallOutcome, Warrant};
use crate::lifecycle::audit::Violation;
use crate::perform::perform;
use crate::update::Decision;

impl Driver {
    /// Audits a decision and, if it passes, makes its call or executes its side effect.
    pub(super) async fn audit_and_execute(&mut self, decision: Decision) -> NextIteration {
        self.drain_observations();
        let now = self.now();
        let audited = self.aggregate.audit(&decision, &self.inputs(), now);
        if self.reset_after_clock_jump().await.is_some() {
            return NextIteration::Again;
        }

        match (decision, audited) {
            (Decision::Call(action), Ok(())) => self.call(action, now).await,
            (Decision::Execute(execution), Ok(())) => self.execute(execution).await,
            (Decision::Call(action), Err(violations)) => {
                return self.handle_violations(action.call.to_string(), &violations, now).await;
            }
            (Decision::Execute(execution), Err(violations)) => {
                return self.handle_violations(execution.effect.to_string(), &violations, now).await;
            }
            _ => {}
        }
        NextIteration::Again
    }

    async fn call(&mut self, action: Action, now: Moment) {
        tracing::info!(action = %action.call, node = %action.node, "calling");
        match action.warrant {
            Warrant::Intent(_) => {
                self.intent.note_call(now);
                if matches!(action.call, Call::StartInstance { .. }) {
                    self.store_health.served_at = now;
                }
            }
            Warrant::RecoveryStart(start) => self.signals.recovery_start.of(start).called = Some(now),
        }

        self.observations.before_call(&action.call);
        let outcome = perform(&action.call, &*self.handle.admin, &*self.handle.fleet).await;
        match &outcome {
            CallOutcome::Accepted { .. } => {}
            CallOutcome::Refused { code, message, .. } => {
                tracing::warn!(action = %action.call, code, error = message, "call refused");
            }
            CallOutcome::Unknown { message } => {
                tracing::warn!(action = %action.call, error = message, "call outcome unknown")
            }
        }

        let answered = self.now();
        if let Warrant::Intent(intent) = action.warrant {
            self.intent.note_outcome(intent, answered, outcome);
        }
        self.observations.poll_instances_now();
    }

    /// Handles a decision that the audit rejected.
    async fn handle_violations(&mut self, action: String, violations: &[Violation], now: Moment) -> NextIteration {
        let violations = violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        tracing::warn!(action, violations, "call blocked: it would violate a safety rule");

        if let Decision::Record(entries) = self.aggregate.after_failed_audit(&action, &violations, &self.inputs(), now)
            && let NextIteration::Again = self.record_all(entries).await
        {
            return NextIteration::Again;
        }
        NextIteration::Sleep(AUDIT_RETRY_DELAY)
    }
}

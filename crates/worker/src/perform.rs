//! Makes a single call to a node or to EC2, with a timeout, and classifies its outcome.

use crate::domain::ids::Address;
use crate::lifecycle::action::{Again, Call, CallOutcome};
use crate::lifecycle::limits::{EC2_CALL_TIMEOUT, NODE_CALL_TIMEOUT};
use crate::ports::{CallClass, ClusterAdmin, Fleet, FleetError, NodeError};

/// Makes one call of the node lifecycle.
pub(super) async fn perform(call: &Call, admin: &dyn ClusterAdmin, fleet: &dyn Fleet) -> CallOutcome {
    match call {
        Call::SetPriority { address, priority } => node(admin.set_priority(address, *priority)).await,
        Call::Resign { address } => node(admin.resign(address)).await,
        Call::StopInstance { instance } => ec2(fleet.stop(instance)).await,
        Call::ModifyType { instance, to } => ec2(fleet.modify_type(instance, to)).await,
        Call::StartInstance { instance } => ec2(fleet.start(instance)).await,
        Call::RebootInstance { instance } => ec2(fleet.reboot(instance)).await,
        Call::Tag { instance, value } => ec2(fleet.tag(instance, value)).await,
        Call::Untag { instance, value } => ec2(fleet.untag(instance, value)).await,
    }
}

/// Runs a best-effort query of a node. Logs the failure and returns `None` on an error or timeout.
pub(super) async fn query_node<T>(node: &Address, answer: impl Future<Output = Result<T, NodeError>>) -> Option<T> {
    match tokio::time::timeout(NODE_CALL_TIMEOUT, answer).await {
        Ok(Ok(response)) => Some(response),
        Ok(Err(error)) => {
            tracing::debug!(%error, "node query failed");
            None
        }
        Err(_) => {
            tracing::debug!(%node, "node query timed out");
            None
        }
    }
}

pub(super) async fn node(call: impl Future<Output = Result<(), NodeError>>) -> CallOutcome {
    match node_call(call).await {
        Ok(()) => CallOutcome::Accepted { request_id: None },
        Err(outcome) => outcome,
    }
}

/// Calls a node, with a timeout. `Err` means that the call was refused or its outcome is unknown.
pub(super) async fn node_call<T>(call: impl Future<Output = Result<T, NodeError>>) -> Result<T, CallOutcome> {
    match tokio::time::timeout(NODE_CALL_TIMEOUT, call).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(node_failure(&error)),
        Err(_) => {
            Err(CallOutcome::Unknown { message: format!("no response within {} s", NODE_CALL_TIMEOUT.as_secs()) })
        }
    }
}

fn node_failure(error: &NodeError) -> CallOutcome {
    let message = error.to_string();
    match error {
        NodeError::Refused { .. } => CallOutcome::Refused { code: "refused".into(), message, again: Again::Soon },
        NodeError::Tls { .. } => CallOutcome::Refused { code: "tls".into(), message, again: Again::AfterMending },
        NodeError::TimedOut { .. } | NodeError::Other { .. } => CallOutcome::Unknown { message },
        NodeError::Status { status, .. } => {
            let again = match status {
                401 | 403 => Again::AfterMending,
                400..=499 => Again::Never,
                _ => Again::Soon,
            };
            CallOutcome::Refused { code: format!("http{status}"), message, again }
        }
    }
}

/// Calls EC2, with a timeout.
pub(super) async fn ec2(call: impl Future<Output = Result<crate::ports::Done, FleetError>>) -> CallOutcome {
    match tokio::time::timeout(EC2_CALL_TIMEOUT, call).await {
        Ok(Ok(done)) => CallOutcome::Accepted { request_id: done.request_id },
        Ok(Err(error)) => ec2_failure(error),
        Err(_) => {
            CallOutcome::Unknown { message: format!("EC2 did not respond within {} s", EC2_CALL_TIMEOUT.as_secs()) }
        }
    }
}

fn ec2_failure(error: FleetError) -> CallOutcome {
    let again = match error.class {
        // After a lost response or an internal EC2 error, the call may still have taken effect.
        CallClass::Unknown => return CallOutcome::Unknown { message: error.to_string() },
        CallClass::Retry | CallClass::Wait => Again::Soon,
        CallClass::Capacity => Again::WithCapacity,
        CallClass::Terminal => Again::Never,
        CallClass::Denied | CallClass::Unauthenticated => Again::AfterMending,
    };
    CallOutcome::Refused { code: error.code, message: error.message, again }
}

//! Facts about the update as a whole.

mod ends;
mod node;
mod plan;

use std::fmt;

use super::commands::{Gate, UpdateRequested};
use crate::domain::ids::{Incarnation, NodeName, Revision, WorkerName};
use crate::domain::reason::Code;
use crate::domain::stored::stored;
use crate::domain::writes::{ProbedWrites, at_most};
use crate::event::details::optional_fields;
use crate::event::{GateName, ProbeInterval, Spec, Workloads};

pub use ends::*;
pub use node::*;
pub use plan::*;

stored! {
    /// A worker acquired the update's lease.
    struct WorkerAssigned {
        /// The worker's name.
        worker: WorkerName,
        /// The worker's incarnation, which identifies its process.
        incarnation: Incarnation,
        /// How the worker acquired the lease.
        reason: AssignedBecause,
    }

    /// How a worker acquired an update's lease.
    enum AssignedBecause {
        /// The worker admitted the update.
        Admitted,
        /// The previous holder's lease expired.
        Silent,
        /// The previous holder handed the update over.
        HandedOver,
    }

    /// The request is valid and will be carried out.
    struct UpdateAccepted {
        /// The request as parsed.
        request: UpdateRequested,
        /// The canonical id of the cluster: the sorted addresses of its expected members.
        cluster_id: String,
        /// The operation and its options.
        #[cfg_attr(feature = "schema", schemars(with = "Spec"))]
        spec?: Box<Spec>,
    }

    /// Final event: the request was rejected.
    struct UpdateRejected {
        /// The reasons for the rejection.
        reasons: Vec<Reason>,
    }

    /// A command was refused.
    struct CommandRefused {
        /// The refused command.
        command: CommandRef,
        /// The reasons for the refusal.
        reasons: Vec<Reason>,
    }

    /// Identifies a command in the stream.
    #[derive(Eq)]
    struct CommandRef {
        /// The command's event type.
        #[serde(rename = "type")]
        type_name: String,
        /// The command's revision.
        revision: Revision,
    }

    /// A reason for refusing a request or command.
    #[derive(Eq)]
    struct Reason {
        /// The stable error code.
        code: String,
        /// The actual value or state.
        found: String,
        /// The expected value or state.
        wanted: String,
        /// How to fix the problem.
        remedy: String,
    }

    /// The next step is delayed. Recorded whenever the reason changes.
    struct StepDelayed {
        /// The node that the delay concerns, if any. Usually the current node.
        node?: NodeName,
        /// The delayed step.
        step: String,
        /// The stable code of the reason.
        reason: String,
        /// A description of the reason.
        detail: String,
        /// Measurements related to the delay.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        numbers: Vec<Number>,
        /// The nodes that did not respond to the worker's last poll.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        unresponsive: Vec<NodeName>,
        /// The change freeze that blocks the update: the revision of its event in the cluster's freeze stream.
        freeze_revision?: Revision,
        /// The projections and subscription groups that a leader change interrupted. Absent if unchanged.
        #[cfg_attr(feature = "schema", schemars(with = "Workloads"))]
        workloads?: Workloads,
    }

    /// A measurement related to a wait.
    struct Number {
        /// The name of the measurement, including its unit.
        name: String,
        /// The measured value.
        value: f64,
    }

    /// The results of the write probes.
    struct WritesProbed {
        /// The probe that had the longest write gap.
        by: String,
        /// The combined results of all probes since the previous `WritesProbed` event.
        writes: ProbedWrites,
        /// The longest write gap that the request allows, in seconds.
        limit_seconds?: f64,
        /// Present only for the worker's own probe.
        #[serde(flatten, deserialize_with = "optional_fields")]
        interval: Option<ProbeInterval>,
    }

    /// The update is waiting for an operator's approval.
    struct ApprovalAwaited {
        /// The approval gate.
        gate: Gate,
        /// The node that the approval applies to.
        node?: NodeName,
        /// Information for the approver.
        detail: String,
    }

    /// The update needs an operator's attention.
    struct UpdateParked {
        /// The stable error code.
        code: String,
        /// A description of the problem.
        found: String,
        /// The recommended action for the operator.
        remedy: String,
        /// The gate.
        #[cfg_attr(feature = "schema", schemars(with = "GateName"))]
        gate?: GateName,
        /// The nodes that did not respond to the worker's last poll.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        unresponsive: Vec<NodeName>,
    }
}

with_requester! {
    /// The update was paused.
    #[derive(Default)]
    struct UpdatePaused {}

    /// The update was resumed.
    #[derive(Default)]
    struct UpdateResumed {}
}

impl Reason {
    /// Creates a reason from a code, the actual and expected state, and the remedy.
    pub fn of(code: Code, found: impl Into<String>, wanted: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { code: code.into(), found: found.into(), wanted: wanted.into(), remedy: remedy.into() }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.found)?;
        if !self.wanted.is_empty() {
            write!(f, "; expected {}", self.wanted)?;
        }
        write!(f, "; {}", self.remedy)
    }
}

impl WritesProbed {
    /// Describes how the results violate the request's limit, if they do.
    pub fn too_much(&self) -> Option<String> {
        let limit = self.limit_seconds?;
        let ProbedWrites { longest_gap_seconds: gap, longest_gap_since: since, .. } = &self.writes;

        let mut violations = Vec::new();
        if *gap > limit {
            let since = since.map(|at| format!(" starting at {} UTC", at.strftime("%H:%M:%S"))).unwrap_or_default();
            violations.push(format!(
                "a write by probe {} took {}{since}; the limit is {limit} s",
                self.by,
                at_most(*gap)
            ));
        }
        if let Some(harm) = self.writes.harm() {
            violations.push(harm);
        }
        (!violations.is_empty()).then(|| violations.join("; "))
    }
}

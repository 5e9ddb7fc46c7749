//! Facts about the whole update, from its request on.

mod ends;
mod plan;
mod turn;

use std::fmt;

use super::commands::{Gate, UpdateRequested};
use crate::domain::ids::{Incarnation, NodeName, Revision, WorkerName};
use crate::domain::stored::stored;
use crate::domain::words::counted;
use crate::domain::writes::{ProbedWrites, at_most};

pub use ends::*;
pub use plan::*;
pub use turn::*;

stored! {
    /// The worker that took the update, and why.
    struct WorkerAssigned {
        /// Its name.
        worker: WorkerName,
        /// Its incarnation.
        incarnation: Incarnation,
        /// Why.
        reason: AssignedBecause,
    }

    /// Why a worker took an update.
    enum AssignedBecause {
        /// It admitted it.
        Admitted,
        /// The worker that held it fell silent.
        Silent,
        /// The worker that held it handed it over.
        HandedOver,
    }

    /// The request was understood and will be carried out.
    struct UpdateAccepted {
        /// The request as understood.
        request: UpdateRequested,
        /// Canonical id of the cluster: the addresses of its expected members, sorted.
        cluster_id: String,
    }

    /// The request will not be carried out: an end.
    struct UpdateRejected {
        /// Why.
        reasons: Vec<Reason>,
    }

    /// A command was not obeyed.
    struct CommandRefused {
        /// Which.
        command: CommandRef,
        /// Why.
        reasons: Vec<Reason>,
    }

    /// Names a command.
    #[derive(Eq)]
    struct CommandRef {
        /// Its stored type.
        #[serde(rename = "type")]
        type_name: String,
        /// Its revision.
        revision: Revision,
    }

    /// Why something was refused.
    #[derive(Eq)]
    struct Reason {
        /// Stable code.
        code: String,
        /// What was found.
        found: String,
        /// What was wanted.
        wanted: String,
        /// How to mend it.
        remedy: String,
    }

    /// The next step waits, and why. Written when the reason changes.
    struct StepDelayed {
        /// The node in hand, if one is.
        node?: NodeName,
        /// The step that waits.
        step: String,
        /// Stable code of the reason.
        reason: String,
        /// In words.
        detail: String,
        /// The numbers behind it.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        numbers: Vec<Number>,
    }

    /// A number behind a reason to wait.
    struct Number {
        /// What it counts, with its unit.
        name: String,
        /// How much.
        value: f64,
    }

    /// What clients saw that wrote to the cluster meanwhile.
    struct WritesProbed {
        /// The probe whose write waited longest.
        by: String,
        /// What became of the writes of all, since the fact of this type before.
        writes: ProbedWrites,
        /// How long a write may wait, as the request says, seconds.
        limit_seconds?: f64,
    }

    /// The update waits for a person's approval.
    struct ApprovalAwaited {
        /// Which.
        gate: Gate,
        /// The node it is about.
        node?: NodeName,
        /// What to know before granting it.
        detail: String,
    }

    /// The update cannot go on without a person.
    struct UpdateParked {
        /// Stable code.
        code: String,
        /// What was found.
        found: String,
        /// What a person should do.
        remedy: String,
    }
}

asked! {
    /// The update is paused.
    #[derive(Default)]
    struct UpdatePaused {}

    /// The update goes on.
    #[derive(Default)]
    struct UpdateResumed {}
}

impl Reason {
    /// With a stable code: what was found, what was wanted, and how to mend it.
    pub fn new(code: &str, found: impl Into<String>, wanted: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { code: code.to_owned(), found: found.into(), wanted: wanted.into(), remedy: remedy.into() }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, counted(&self.found))?;
        if !self.wanted.is_empty() {
            write!(f, "; expected {}", self.wanted)?;
        }
        write!(f, "; {}", self.remedy)
    }
}

impl WritesProbed {
    /// What was worse than the request allows.
    pub fn too_much(&self) -> Option<String> {
        let ProbedWrites { longest_gap_seconds: waited, longest_gap_since: since, .. } = &self.writes;
        let limit = self.limit_seconds.filter(|limit| waited > limit);
        let since = since.map(|at| format!(" from {} UTC on", at.strftime("%H:%M:%S"))).unwrap_or_default();
        let gap = limit.map(|limit| {
            format!("a write of probe {} waited {}{since}, and {limit} s are allowed", self.by, at_most(*waited))
        });
        let harm = self.writes.harm().filter(|_| self.limit_seconds.is_some());
        let found: Vec<String> = gap.into_iter().chain(harm).collect();
        (!found.is_empty()).then(|| found.join("; "))
    }
}

//! The aggregate for every operation: one fold ([`Update::evolve`]) and one decision function ([`Update::decide`]).
//!
//! [`crate::lifecycle`] has the order, the pre-stop checks, the stop, the start and the catch-up. Each folder of
//! `features/` adds its own state and steps. `fold/` and `decide/` have what they share, and the rules that are too
//! small for a folder.
//!
//! The module is pure: no I/O, clock or randomness.

pub mod admission;
pub mod booking;
mod cluster_sizes;
mod current_node;
mod decide;
mod decision;
mod end_warnings;
mod features;
mod fold;
pub mod follow_up;
mod guard;
mod history;
mod queries;
mod recovery_start;
mod requested_members;
mod signals;
mod unused_fields;

pub use crate::lifecycle::manual_resignation::resign_by_hand;
pub use cluster_sizes::ClusterSizes;
pub use current_node::{Activity, CurrentNode, Service, means_down};
pub use decision::*;
pub use features::auto_scaling::{GroupWatch, RecoverySuspension, SuspensionPermit};
pub use features::canary::{Canary, CanaryWatch};
pub use features::capacity::ReservationWatch;
pub use features::hooks::HealthWatch;
pub use features::outages::{Outage, OutageWatch};
pub use features::peer_calls::{MetricsRead, PeerCallsWatch};
pub use features::probe::{ProbeStatus, ProbeWatch};
pub use features::scavenge::ScavengePoll;
pub use features::workloads::{WorkloadError, WorkloadList, WorkloadRead, WorkloadWatch};
pub use guard::{StoppedInstances, has_leftover_tag};
pub use history::{History, describe_foreign_change};
pub use queries::{LastRun, ProbeResult, Warning};
pub use recovery_start::RecoveryStart;
pub use signals::{ActiveFreeze, Attempts, CommandReport, EffectReport, Inputs, Signals, WorkerSetup};

use crate::domain::ids::UpdateId;
use crate::event::{Event, ManagedNode, NodeEstimate, Spec, UpdatePlanned, UpdateRequested};
use crate::lifecycle::state::{Recorded, RequestExtras, State};

/// The state of one update: the fold of its stream.
#[derive(Clone, Debug, Default)]
pub struct Update {
    spec: Spec,
    request_extras: RequestExtras,
    state: State,
    current: fold::CurrentNodeFacts,
    task: fold::TaskState,
    hooks: features::hooks::HookState,
    capacity: features::capacity::CapacityState,
    groups: features::auto_scaling::GroupsState,
    probe: features::probe::ProbeState,
    canary: features::canary::CanaryState,
    failovers: fold::Failovers,
    peer_calls: features::peer_calls::PeerCallsState,
    overrides: fold::Overrides,
    license: fold::LicenseState,
    data_losses: fold::DataLosses,
    versions: fold::ChangedVersions,
    processes: fold::StartedProcesses,
    delays: fold::RecordedDelays,
    silence: fold::RecordedSilence,
    outages: features::outages::Outages,
    down_members: fold::DownMembers,
    workloads: features::workloads::RecordedWorkloads,
    /// The latest request to supersede this update. `State` keeps only the first cancellation.
    successor: Option<UpdateId>,
    warnings: Vec<Warning>,
    seconds_per_node: Option<f64>,
    estimates: Vec<NodeEstimate>,
    managed: Vec<ManagedNode>,
}

impl Update {
    /// Folds the next event. A duplicate is ignored.
    pub fn evolve(&mut self, recorded: &Recorded) {
        if self.state.last_revision().is_some_and(|last| recorded.revision <= last) {
            return;
        }

        let changed_priority = self.changed_priority();
        let event = recorded.event();
        if let Some(request) = recorded.request() {
            self.spec = request.spec.clone();
            self.request_extras.clone_from(&recorded.request_extras);
        }

        let folded = fold::Folded { recorded, event };
        let is_applied = self.state.try_evolve(recorded);
        let retried = self.overrides.retried_gate(folded, &self.state);

        // Capacity must be released, groups resumed, and measurements and data losses kept even if the history is
        // illegal.
        if let Some(Event::CancelRequested(cancel)) = event {
            self.successor = cancel.superseded_by.or(self.successor);
        }
        self.capacity.evolve(folded);
        self.groups.evolve(folded, retried);
        self.data_losses.evolve(folded, &self.state, retried);
        if self.started_command().is_some() {
            self.data_losses.evolve_after_command(folded, &self.task);
        }
        self.probe.evolve(folded);
        self.canary.evolve(folded, &self.state, retried);
        if !self.spec.operation.leaves_the_node_serving() {
            self.processes.evolve(folded);
        }
        self.delays.evolve(folded, &self.state);
        self.silence.evolve(folded);
        self.workloads.evolve(folded);
        self.outages.evolve(folded, &self.state);

        if !is_applied {
            return;
        }

        if let Some(Event::UpdatePlanned(UpdatePlanned { details: Some(planned), .. })) = event {
            self.seconds_per_node = planned.seconds_per_node;
            self.estimates.clone_from(&planned.estimates);
            self.managed.clone_from(&planned.managed);
        }
        self.current.evolve(folded, &self.state);
        self.task.evolve(folded);
        self.hooks.evolve(folded, &self.state);
        self.overrides.evolve(folded, &self.state);
        self.license.evolve(folded);
        self.versions.evolve(folded);
        self.down_members.evolve(folded, &self.state);
        self.failovers.evolve(folded, retried);
        self.peer_calls.evolve(folded, &self.state, retried);

        if event.is_some_and(Event::ends_the_update) {
            self.note_end_warnings(changed_priority);
        }
        self.note_warning(folded);
    }

    /// The operation and its options.
    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    /// Whether it does what `request` asks for, or retries that.
    pub fn is_requested_as(&self, request: &UpdateRequested) -> bool {
        self.request_mistakes().is_empty()
            && self.state.request.as_ref().is_some_and(|stored| stored.comparable() == request.comparable())
    }

    /// Whether its start time was still to come when it was stored.
    pub fn is_booked_ahead(&self) -> bool {
        let Some(request) = &self.state.request else { return false };
        admission::is_booked_ahead(request, self.state.request_order)
    }

    /// Whether its request is *planned*: it is booked ahead, or retries such a one.
    pub fn is_planned_ahead(&self) -> bool {
        self.is_booked_ahead() || self.request_extras.retries_planned
    }

    /// The node lifecycle.
    pub fn state(&self) -> &State {
        &self.state
    }
}

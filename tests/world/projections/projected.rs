//! Reads an update from the state of the `update-state` projection (`projections/update-state.js`).

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;
use uuid::Uuid;

use esdb_rollout::domain::ids::{NodeName, Revision};
use esdb_rollout::domain::time::Moment;
use esdb_rollout::event::*;
use esdb_rollout::lifecycle::state::{
    AwaitedApproval, Body, End, FirstFailure, ForeignChange, Holder, NOT_RESTARTED, NodeUpdate, Recorded, State, Step,
};
use esdb_rollout::plan::Waiver;
use esdb_rollout::views::Span;
use esdb_rollout_core::update::{Activity, means_down};

/// The version of the projection's state format that this module reads.
const FORMAT: u64 = 5;

/// The steps, indexed by the numbers that the projection uses for them.
const STEPS: [Step; 19] = [
    Step::Selected,
    Step::LoweringPriority,
    Step::PriorityLowered,
    Step::Resigning,
    Step::Transferred,
    Step::Tagging,
    Step::Tagged,
    Step::Stopping,
    Step::Stopped,
    Step::Modifying,
    Step::Modified,
    Step::Starting,
    Step::StartFailed,
    Step::Started,
    Step::Rebooting,
    Step::Rejoined,
    Step::CaughtUp,
    Step::RestoringPriority,
    Step::Untagging,
];

/// A projection state that is complete enough to be used instead of the update's events.
#[derive(Clone, Debug)]
pub struct Projected {
    revision: Revision,
    state: State,
    pub(super) spans: BTreeMap<NodeName, Span>,
}

/// Deserializes a field, or returns `None` if it is invalid. A missing field is read as `null`.
fn get<T: DeserializeOwned>(object: &Value, name: &str) -> Option<T> {
    T::deserialize(&object[name]).ok()
}

/// Parses an optional field with `read`. Returns `Some(None)` if the field is absent, and `None` if it is invalid.
fn optional_field<T>(object: &Value, name: &str, read: impl Fn(&Value) -> Option<T>) -> Option<Option<T>> {
    let field = &object[name];
    if field.is_null() { Some(None) } else { read(field).map(Some) }
}

impl Projected {
    /// Parses a projection state. Returns `None` if it has another format version, is marked `odd` (unreliable), or
    /// lacks information that only the events contain.
    pub fn read(stored: &Value) -> Option<Projected> {
        if get(stored, "format") != Some(FORMAT) || !stored["odd"].is_null() {
            return None;
        }

        let paused: Option<UpdatePaused> = get(stored, "paused")?;
        let rollback: Option<RollbackRequested> = get(stored, "rollback")?;
        // Older projections did not clear a pause when a rollback was requested after it.
        if paused.is_some() && rollback.is_some() && stored["pausedAt"].is_null() {
            return None;
        }

        let revision = get(stored, "revision")?;
        let assigned: Option<WorkerAssigned> = get(stored, "worker")?;
        let mut state = State {
            last: Some((revision, Uuid::nil())),
            requested_at: get(stored, "requestedAt")?,
            request: Some(get(stored, "request")?),
            holder: assigned.map(|assigned| holder(assigned, revision)),
            accepted_at: get(stored, "acceptedAt")?,
            plan: get(stored, "plan")?,
            order: get(stored, "order")?,
            roles: get(stored, "roles")?,
            results: get(stored, "results")?,
            phases: get(stored, "phases")?,
            types: get(stored, "types")?,
            paused,
            foreign: optional_field(stored, "foreign", foreign_change)?,
            waivers: waivers(stored)?,
            cancelled: get(stored, "cancelled")?,
            rollback,
            rollback_at: get(stored, "rollbackAt")?,
            rollback_failed: get(stored, "rollbackFailed")?,
            awaited: optional_field(stored, "awaited", awaited_approval)?,
            data_unknown: stored["doubts"].as_array().into_iter().flatten().map(doubt).collect::<Option<_>>()?,
            parked: get(stored, "parked")?,
            parked_at: get(stored, "parkedAt")?,
            overtaken_park: None,
            delayed: get(stored, "delayed")?,
            failure: optional_field(stored, "failure", first_failure)?,
            elections: get(stored, "elections")?,
            end: optional_field(stored, "end", end)?,
            ..State::default()
        };
        state.current = optional_field(stored, "inHand", |current| current_node(&state, current))?;

        if state.parked.is_none() && state.was_parked_for_its_node() {
            // The reason why it was parked is only in the events.
            return None;
        }
        if is_down_since_unknown(&state) {
            return None;
        }
        Some(Projected { revision, state, spans: get(stored, "spans")? })
    }

    /// The revision of the last event that the projection has processed.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The update's state, limited to the fields that the projection keeps.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Whether the request time is known. A request need not include it, and projections cannot see an event's creation
    /// time.
    pub fn knows_when(&self) -> bool {
        self.state.requested_at.is_some()
    }

    /// Sets the request time.
    pub fn requested(&mut self, at: jiff::Timestamp) {
        self.state.requested_at = Some(at);
    }
}

/// Whether the current node is down for a reason other than an instance stop. The projection does not keep the start
/// time of such an outage, so the events must be read instead.
fn is_down_since_unknown(state: &State) -> bool {
    let Some(current) = &state.current else { return false };
    let mut codes = state.delayed.iter().map(|delay| &delay.reason).chain(state.parked.iter().map(|park| &park.code));
    let is_recorded_down = codes.any(|code| means_down(code));

    let activity = Activity::of(current);
    if activity.is_of_a_task() {
        let is_up = activity == Activity::Task || current.ran_on();
        is_recorded_down || !is_up
    } else {
        is_recorded_down && current.step == Step::Rejoined
    }
}

fn holder(assigned: WorkerAssigned, revision: Revision) -> Holder {
    Holder {
        worker: assigned.worker,
        incarnation: assigned.incarnation,
        reason: assigned.reason,
        revision,
        seen: Moment::default(),
    }
}

fn foreign_change(stored: &Value) -> Option<ForeignChange> {
    Some(ForeignChange { node: get(stored, "node")?, what: get(stored, "what")?, found: get(stored, "found")? })
}

fn waivers(projection: &Value) -> Option<Vec<Waiver>> {
    let mut waivers = Vec::new();
    for stored in get::<Vec<Value>>(projection, "waivers")? {
        let revision = get(&stored, "revision")?;
        let command = get(&stored, "data")?;
        if let Some(waiver) = Waiver::of(revision, &command) {
            waivers.push(waiver);
        }
    }
    Some(waivers)
}

fn awaited_approval(stored: &Value) -> Option<AwaitedApproval> {
    Some(AwaitedApproval { gate: get(stored, "gate")?, node: get(stored, "node")?, revision: get(stored, "revision")? })
}

fn doubt(stored: &Value) -> Option<(Revision, NodeName)> {
    Some((get(stored, "revision")?, get(stored, "node")?))
}

fn first_failure(stored: &Value) -> Option<FirstFailure> {
    Some(FirstFailure {
        code: get(stored, "code")?,
        remedy: get(stored, "remedy")?,
        revision: get(stored, "revision")?,
    })
}

fn end(stored: &Value) -> Option<End> {
    match serde_json::from_value::<Event>(stored.clone()).ok()? {
        Event::UpdateCompleted(e) => Some(End::Completed(e)),
        Event::UpdateFailed(e) => Some(End::Failed(e)),
        Event::UpdateCancelled(e) => Some(End::Cancelled(e)),
        Event::UpdateRejected(e) => Some(End::Rejected(e)),
        Event::UpdateSuperseded(e) => Some(End::Superseded(e)),
        _ => None,
    }
}

fn current_node(state: &State, stored: &Value) -> Option<NodeUpdate> {
    let node: NodeName = get(stored, "node")?;
    let member = state.member(&node)?;
    let role = *state.roles.get(&node)?;
    let step_number: usize = get(stored, "step")?;
    let rolling_back = get(stored, "rollingBack")?;

    let mut marks = BTreeMap::new();
    for (name, at) in get::<BTreeMap<String, jiff::Timestamp>>(stored, "marks")? {
        let step = STEPS.into_iter().find(|step| step.name() == name)?;
        marks.insert(step, at);
    }

    let selected = Recorded {
        revision: Revision(0),
        id: Uuid::nil(),
        at: *marks.get(&Step::Selected)?,
        seen: Moment::default(),
        body: Body::Newer { type_name: String::new() },
        request_extras: Default::default(),
    };
    Some(NodeUpdate {
        step: *STEPS.get(step_number)?,
        recovery_start: get(stored, "ticket")?,
        reboot_refused: (stored["notRestarted"] == true).then(|| NOT_RESTARTED.to_owned()),
        marks,
        ..NodeUpdate::new(member, member.old_type.clone(), rolling_back, role, &selected)
    })
}

//! The raw events of an update's stream, and what a list of them says about the update.

use std::time::Duration;

use esdb_rollout_core::codec::decode;
use esdb_rollout_core::domain::ids::{Revision, UpdateId};
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::lifecycle::state::Recorded;
use esdb_rollout_core::ports::StoredEvent;
use serde_json::Value;
use uuid::Uuid;

use super::{Checker, START};

/// The events that end a node update.
pub(super) const RESULTS: &[&str] = &["NodeUpdated", "NodeRolledBack", "NodeFailed", "NodeSkipped"];

/// An undecoded event (fact or command) of an update's stream.
#[derive(Clone, Debug)]
pub struct Entry {
    pub revision: u64,
    pub id: Uuid,
    pub kind: String,
    pub data: Value,
    pub metadata: Value,
    pub incarnation: Option<Uuid>,
    /// When the checker first saw it committed.
    pub at: Duration,
}

impl Entry {
    /// The string `key` in the event's data. Empty if there is no such string.
    pub fn text(&self, key: &str) -> &str {
        self.data.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// The event as the product reads it, for the checks of what users are shown.
    pub fn decode(&self, update: Uuid) -> Recorded {
        let stored = StoredEvent {
            stream: UpdateId(update).stream(),
            revision: Revision(self.revision),
            position: None,
            id: self.id,
            event_type: self.kind.clone(),
            data: self.data.clone(),
            metadata: self.metadata.clone(),
            is_json: true,
            created: START + self.at,
        };
        decode(&stored, Moment::default())
    }

    pub(super) fn is_one_of(&self, kinds: &[&str]) -> bool {
        kinds.contains(&self.kind.as_str())
    }

    pub fn is_end(&self) -> bool {
        matches!(
            self.kind.as_str(),
            "UpdateCompleted" | "UpdateFailed" | "UpdateCancelled" | "UpdateRejected" | "UpdateSuperseded"
        )
    }

    pub fn is_intent(&self) -> bool {
        matches!(
            self.kind.as_str(),
            "PriorityLoweringRequested"
                | "ResignationRequested"
                | "InstanceStopRequested"
                | "TypeModificationRequested"
                | "InstanceStartRequested"
                | "InstanceRebootRequested"
                | "TaskStarted"
                | "PriorityRestorationRequested"
                | "TagRequested"
                | "ElectionPriorityRequested"
                | "ElectionRequested"
        )
    }

    /// Whether this `TagRequested` event requests the removal of the tag.
    pub(super) fn removes(&self) -> bool {
        self.data.get("remove").and_then(Value::as_bool) == Some(true)
    }

    /// Only a worker's facts have an incarnation.
    pub fn is_command(&self) -> bool {
        self.incarnation.is_none()
    }

    /// The items of the array `key` in the event's data. Empty if there is no such array.
    pub fn list(&self, key: &str) -> impl Iterator<Item = &Value> {
        self.data.get(key).and_then(Value::as_array).into_iter().flatten()
    }

    /// The planned members, if this is an `UpdatePlanned` event.
    pub fn planned(&self) -> impl Iterator<Item = &str> {
        let members = if self.kind == "UpdatePlanned" { Some(self.list("members")) } else { None };
        members.into_iter().flatten().filter_map(|member| member.get("node").and_then(Value::as_str))
    }

    /// Whether the preflight check `code` failed with a finding that mentions `subject`.
    pub(super) fn failed_check(&self, code: &str, subject: &str) -> bool {
        let contains = |field: &Value, wanted: &str| field.as_str().is_some_and(|text| text.contains(wanted));
        self.list("checks").any(|check| {
            contains(&check["code"], code)
                && contains(&check["outcome"], "failed")
                && contains(&check["found"], subject)
        })
    }
}

impl Checker {
    /// The node that the event names.
    pub(super) fn node_of(&self, entry: &Entry) -> Option<usize> {
        self.names.iter().position(|name| name == entry.text("node"))
    }

    /// When the event was first sent, which can be long before it is committed.
    pub(super) fn sent_at(&self, entry: &Entry) -> Duration {
        self.sent.get(&entry.id).map_or(entry.at, |sent| sent.at)
    }

    /// Whether the plan of the active update has node `n` as a member.
    pub(super) fn is_in_plan(&self, n: usize) -> bool {
        self.history().iter().flat_map(Entry::planned).any(|node| node == self.names[n])
    }
}

/// The strategy of an update's request, without its options.
pub fn operation(history: &[Entry]) -> &str {
    operation_of(history.first().map(|request| request.text("strategy")))
}

/// A strategy without its options, which follow the word `With`. The default is a resize.
pub fn operation_of(strategy: Option<&str>) -> &str {
    strategy
        .filter(|name| !name.is_empty())
        .and_then(|name| name.split("With").next())
        .unwrap_or("Ec2InstanceTypeUpdate")
}

pub(super) fn has_event(history: &[Entry], kind: &str) -> bool {
    history.iter().any(|e| e.kind == kind)
}

pub(super) fn plan_of(history: &[Entry]) -> Option<&Entry> {
    history.iter().find(|e| e.kind == "UpdatePlanned")
}

/// The plan's entry for a node.
pub(super) fn planned_member<'a>(history: &'a [Entry], name: &str) -> Option<&'a Value> {
    history.iter().flat_map(|e| e.list("members")).find(|member| member["node"] == name)
}

/// The events after the latest `NodeSelected`, newest first.
pub(super) fn since_selection(history: &[Entry]) -> impl Iterator<Item = &Entry> {
    history.iter().rev().take_while(|e| e.kind != "NodeSelected")
}

/// The event that an operator's command responds to.
pub(super) fn answered_by<'a>(history: &'a [Entry], command: &Entry) -> Option<&'a Entry> {
    let revision = command.data["answers"].as_u64()?;
    history.get(revision as usize)
}

/// Whether an operator has responded to such a park with `retry`.
pub fn has_retry_of(history: &[Entry], is_park: impl Fn(&Entry) -> bool) -> bool {
    let retries = history.iter().filter(|e| e.kind == "RetryRequested");
    retries.filter_map(|retry| answered_by(history, retry)).any(is_park)
}

/// Whether the update was requested as the rollback of an earlier one.
pub(super) fn is_follow_up(history: &[Entry]) -> bool {
    history[0].data.get("rollbackOf").is_some()
}

pub(super) fn holder_of(history: &[Entry]) -> Option<Uuid> {
    history.iter().rev().find(|e| e.kind == "WorkerAssigned").and_then(|e| e.incarnation)
}

/// Whether the update is rolling back, because of a command or because of its failure policy.
pub fn is_rolling_back(history: &[Entry]) -> bool {
    // A rollback before the plan is refused, because there is nothing to roll back.
    let planned = history.iter().position(|e| e.kind == "UpdatePlanned").unwrap_or(history.len());
    if history[planned..].iter().any(|e| e.kind == "RollbackRequested") {
        return true;
    }

    // An external change is not a node failure: the update pauses until an operator resumes it.
    let is_failure =
        |e: &Entry| e.kind == "NodeFailed" || (e.kind == "NodeRolledBack" && e.text("code") != "foreignChange");
    let has_canary_failed = history.iter().any(|e| e.kind == "CanaryFailed");
    match history.first().map(|request| request.text("onFailure")) {
        Some("hold") => false,
        Some("rollBackAll") => has_canary_failed || history.iter().any(is_failure),
        _ => has_canary_failed,
    }
}

/// Whether the update is cancelled, is rolling back, or is the rollback of another.
pub(super) fn may_give_up(history: &[Entry]) -> bool {
    is_rolling_back(history)
        || history.iter().any(|e| e.kind == "CancelRequested" || e.data.get("rollbackOf").is_some())
}

//! The incident that an update's end opens. A later update of the cluster resolves it, once it shows the repair.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::checkpoint::incident;
use super::snapshot::Snapshot;
use crate::aggregate::{Extension, History};
use crate::domain::auto_scaling::REPLACING_PROCESSES;
use crate::domain::ids::NodeName;
use crate::update::event::NodeResult;
use crate::update::plan::UNIDENTIFIED_VOTER;
use crate::update::state::{DATA_LOST, End};
use crate::views::status::Status;

/// Processes, by the name of their Auto Scaling group.
type Processes = BTreeMap<String, BTreeSet<String>>;

/// What an update leaves behind, and what it shows to be in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    serving: BTreeSet<NodeName>,
    /// The processes that it resumed, or found active.
    active: Processes,
    adopted: BTreeSet<String>,
    left_suspended: Processes,
    has_lost_data: bool,
}

impl Findings {
    pub fn of(history: &History, status: &Status) -> Self {
        let has_lost_data = history.state().failure.as_ref().is_some_and(|failure| failure.code == DATA_LOST);
        let mut found = Self { serving: serving(history, status), has_lost_data, ..Self::default() };
        for extension in history.recorded().iter().filter_map(|event| history.extension(event.revision)) {
            match extension {
                Extension::Planned(e) => found.adopted.extend(e.adopted_groups.iter().map(|a| a.group.clone())),
                Extension::GroupObserved(e) => {
                    let active = REPLACING_PROCESSES.map(String::from).into_iter().filter(|p| !e.suspended.contains(p));
                    found.active.entry(e.group.clone()).or_default().extend(active);
                }
                Extension::GroupResumed(e) => {
                    found.active.entry(e.group.clone()).or_default().extend(e.processes.clone())
                }
                Extension::GroupLeftSuspended(e) => {
                    found.left_suspended.entry(e.group.clone()).or_default().extend(e.processes.clone());
                }
                _ => {}
            }
        }
        found
    }
}

/// The nodes that serve according to the poll. Without one, those that have caught up, or all after a completion.
fn serving(history: &History, status: &Status) -> BTreeSet<NodeName> {
    if !status.members.is_empty() {
        return status.members.iter().filter(|member| member.serves).map(|member| member.name.clone()).collect();
    }
    let state = history.state();
    if let Some(End::Completed(_)) = state.end {
        let members = state.plan.iter().flat_map(|plan| &plan.members).map(|member| member.node.clone());
        return members.chain([UNIDENTIFIED_VOTER.into()]).collect();
    }
    state.results.values().filter(|of| of.result == NodeResult::Updated).map(|of| of.node.clone()).collect()
}

/// An open incident of an update that has ended. It is stored in the channel's checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FinalIncident {
    pub id: Uuid,
    down: Vec<NodeName>,
    suspended: Processes,
}

impl FinalIncident {
    /// The incident that this update's end opens. `None` after a data loss, which only an operator resolves.
    pub fn of(snapshot: &Snapshot) -> Option<Self> {
        let key = snapshot.final_alert_key().filter(|key| *key != DATA_LOST && !snapshot.findings.has_lost_data)?;
        Some(Self {
            id: incident(snapshot.update, key),
            down: snapshot.down.iter().map(|down| down.node.clone()).collect(),
            suspended: snapshot.findings.left_suspended.clone(),
        })
    }

    /// What a later update leaves of this incident. `None` if it is resolved.
    pub fn after(&self, later: &Snapshot) -> Option<Self> {
        let (found, mut rest) = (&later.findings, self.clone());
        rest.suspended.retain(|group, processes| {
            processes.retain(|process| found.active.get(group).is_none_or(|active| !active.contains(process)));
            // An incident about a node does not wait for a group for which the later update is responsible.
            !processes.is_empty() && (self.down.is_empty() || !found.adopted.contains(group))
        });
        let serves = |node: &NodeName| found.serving.contains(node) && later.down.iter().all(|down| down.node != *node);
        Some(rest).filter(|rest| !(rest.suspended.is_empty() && rest.down.iter().all(serves)))
    }

    /// The nodes that the incident is about, or else its groups.
    pub fn subjects(&self) -> impl Iterator<Item = String> {
        let groups = self.suspended.keys().filter(|_| self.down.is_empty());
        self.down.iter().map(NodeName::to_string).chain(groups.map(|group| format!("Auto Scaling group {group}")))
    }
}

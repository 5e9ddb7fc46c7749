//! What the stream records about the nodes' servers: their licenses, versions and processes.

use std::collections::{BTreeMap, BTreeSet};

use super::Folded;
use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::reason;
use crate::event::{CheckedLicense, Event, NodeRolledBack, NodeUpdated, UpdatePlanned, ValidatedMachine};
use crate::update::Update;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct LicenseState {
    /// The nodes whose license is checked after their update.
    pub licensed: Vec<NodeName>,
    pub validated_machines: Vec<ValidatedMachine>,
    /// The license of the node that caught up last, if it was checked.
    pub current: Option<CheckedLicense>,
}

impl LicenseState {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        match folded.event {
            Some(Event::UpdatePlanned(UpdatePlanned { details: Some(planned), .. })) => {
                self.licensed.clone_from(&planned.licensed);
                self.validated_machines.clone_from(&planned.validated_machines);
            }
            Some(Event::CaughtUp(e)) => self.current.clone_from(&e.checked_license),
            Some(Event::NodeSelected(_)) => self.current = None,
            _ => {}
        }
    }
}

/// The server version of each node that has rejoined with a version other than the one in the plan.
#[derive(Clone, Debug, Default)]
pub(in crate::update) struct ChangedVersions(BTreeMap<NodeName, String>);

impl Update {
    /// The server version with which a node last rejoined, if it differs from the version in the plan.
    pub fn changed_version(&self, node: &NodeName) -> Option<&str> {
        self.versions.0.get(node).map(String::as_str)
    }
}

impl ChangedVersions {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        match folded.event {
            // Forget the node's version. If it still differs from the plan, a `ForeignChangeSeen` in the same append
            // records it again.
            Some(Event::NodeUpdated(NodeUpdated { node, .. }) | Event::NodeRolledBack(NodeRolledBack { node, .. })) => {
                self.0.remove(node);
            }
            Some(Event::ForeignChangeSeen(e))
                if [reason::SERVER_UPGRADED, reason::SERVER_VERSION].contains(&e.what.as_str()) =>
            {
                self.0.insert(e.node.clone(), e.found.clone());
            }
            _ => {}
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct StartedProcesses {
    started: BTreeSet<ProcessId>,
    /// The current node's process before its task. A task does not necessarily restart it.
    before: Option<ProcessId>,
}

impl Update {
    /// The server processes that this update has started. Their recent start is expected.
    pub fn started_processes(&self) -> &BTreeSet<ProcessId> {
        &self.processes.started
    }
}

impl StartedProcesses {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        match folded.event {
            Some(Event::TaskStarted(task)) => self.before = task.process,
            Some(Event::CaughtUp(caught_up)) if self.before != Some(caught_up.instance_id_of_process) => {
                self.started.insert(caught_up.instance_id_of_process);
            }
            _ => {}
        }
    }
}

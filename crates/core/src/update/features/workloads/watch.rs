//! This process's reads of the leader's projections and persistent subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::time::Moment;
use crate::domain::watch::{is_projection_running, is_projection_stopped};
use crate::event::WorkloadKind;
use crate::update::Update;

/// The workloads of one kind, as a leader lists them.
#[derive(Clone, Debug, Default)]
pub struct WorkloadList {
    /// The projections that run, or the groups that have a consumer.
    pub(super) active: BTreeSet<String>,
    pub(super) stopped: BTreeSet<String>,
    /// Whether there are projections, and all of them run.
    pub(super) all_run: bool,
}

impl WorkloadList {
    /// From the server's status of each projection.
    pub fn of_projections(status: &BTreeMap<String, String>) -> Self {
        let names_with = |has_status: fn(&str) -> bool| {
            status.iter().filter(|(_, status)| has_status(status)).map(|(name, _)| name.clone()).collect()
        };
        Self {
            active: names_with(is_projection_running),
            stopped: names_with(is_projection_stopped),
            all_run: !status.is_empty() && status.values().all(|status| is_projection_running(status)),
        }
    }

    /// From the number of connections of each group.
    pub fn of_subscriptions(connections: BTreeMap<String, u32>) -> Self {
        let active = connections.into_iter().filter(|(_, count)| *count > 0).map(|(name, _)| name).collect();
        Self { active, ..Self::default() }
    }
}

/// The result of a request to the leader.
#[derive(Clone, Debug)]
pub struct WorkloadRead<T> {
    pub sent: Moment,
    /// The epoch that the leader had reported by then.
    pub epoch: i32,
    pub found: T,
}

/// Why a leader has listed nothing.
#[derive(Clone, Debug)]
pub struct WorkloadError {
    pub message: String,
    /// Whether the request for projections timed out, although the node then reported that it leads.
    pub is_ignored: bool,
}

#[derive(Debug, Default)]
pub(super) struct WorkloadReads {
    /// The last successful read.
    pub listed: Option<WorkloadRead<WorkloadList>>,
    /// The error of the last read, if it failed.
    pub error: Option<String>,
    /// The first of the requests that the same leader has ignored since.
    pub ignored: Option<WorkloadRead<()>>,
    /// The last epoch in which each workload of the update's record was active.
    pub active_in: BTreeMap<String, i32>,
}

#[derive(Debug, Default)]
pub struct WorkloadWatch([WorkloadReads; 2]);

impl WorkloadWatch {
    pub fn observe(
        &mut self,
        update: &Update,
        kind: WorkloadKind,
        read: WorkloadRead<Result<WorkloadList, WorkloadError>>,
    ) {
        let reads = &mut self.0[kind as usize];
        let WorkloadRead { sent, epoch, found } = read;
        let list = match found {
            Ok(list) => list,
            Err(error) => {
                if !error.is_ignored {
                    reads.ignored = None;
                } else if reads.ignored.as_ref().is_none_or(|first| first.epoch != epoch) {
                    reads.ignored = Some(WorkloadRead { sent, epoch, found: () });
                }
                reads.error = Some(error.message);
                return;
            }
        };

        if let Some(recorded) = update.workloads() {
            for name in recorded.of(kind).names.keys().filter(|name| list.active.contains(*name)) {
                reads.active_in.insert(name.clone(), epoch);
            }
        }
        reads.listed = Some(WorkloadRead { sent, epoch, found: list });
        reads.error = None;
        reads.ignored = None;
    }

    pub(in crate::update) fn forget_lists(&mut self) {
        for reads in &mut self.0 {
            reads.listed = None;
        }
    }

    pub(super) fn of(&self, kind: WorkloadKind) -> &WorkloadReads {
        &self.0[kind as usize]
    }
}

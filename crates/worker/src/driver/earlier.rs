//! Processes that earlier updates of the cluster began. A voter that one of them brought back a moment ago has not restarted by itself.

use std::collections::BTreeSet;

use super::Driver;
use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, ProcessId, Revision};
use crate::domain::time::Moment;
use crate::ports::{EventLog, ReadError};
use crate::store::{read_all, read_update};
use crate::update::event::Event;
use crate::update::state::{Body, Recorded};

/// Updates that are looked at. For as long as a restart holds others up, more of them hardly take a voter each.
const READ: usize = 4;

/// The processes with which nodes came back from their turns, by the history of an update.
#[derive(Default)]
pub(super) struct OurProcesses {
    pub processes: BTreeSet<ProcessId>,
    /// The process of the node in hand before its task. It may have run on.
    before: Option<ProcessId>,
}

impl OurProcesses {
    pub fn fold(&mut self, recorded: &Recorded) {
        let Body::Event(event) = &recorded.body else { return };
        if let Event::TaskStarted(task) = &**event {
            self.before = task.process;
        } else if let Event::CaughtUp(caught_up) = &**event
            && self.before != Some(caught_up.instance_id_of_process)
        {
            self.processes.insert(caught_up.instance_id_of_process);
        }
    }
}

async fn begun_lately(cluster: &ClusterName, log: &dyn EventLog) -> Result<BTreeSet<ProcessId>, ReadError> {
    let admissions = read_all(log, &cluster.admission_stream(), Revision(0)).await?;
    let mut found = BTreeSet::new();
    for update in Admissions::fold(&admissions).ever.iter().rev().take(READ) {
        let history = read_update(log, *update, Revision(0), Moment::default()).await?;
        let mut begun = OurProcesses::default();
        history.iter().for_each(|recorded| begun.fold(recorded));
        found.extend(begun.processes);
    }
    Ok(found)
}

impl Driver {
    /// Looks up once, before there is a plan, which processes earlier updates began. Whoever takes the update over later does without, and may wait for
    /// such a voter.
    pub(super) async fn look_up_earlier(&mut self) {
        if self.sights.earlier.is_some() {
            return;
        }
        match begun_lately(&self.cluster, &*self.worker.log).await {
            Ok(found) => self.sights.earlier = Some(found),
            Err(error) => tracing::debug!(%error, "which voters earlier updates restarted cannot be read"),
        }
    }
}

//! Makes the recovery suspensions that the aggregate permits. Each group has its own task, so that a suspension neither
//! waits for the driver's failing calls to the event store, nor delays the start of a stopped node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Driver;
use crate::Worker;
use crate::auto_scaling::describe;
use crate::lifecycle::limits::ACT_WINDOW;
use crate::perform::ec2;
use crate::ports::Fleet;
use crate::sleep_watch::ClockReading;
use crate::update::{RecoverySuspension, SuspensionPermit};

/// The shortest interval between two checks of a group.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time for which EC2 may delay a check.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The tasks, by group.
#[derive(Default)]
pub(super) struct GroupRecoveries(BTreeMap<String, RecoveryHandle>);

struct RecoveryHandle {
    permit: watch::Sender<Option<SuspensionPermit>>,
    calls: mpsc::UnboundedReceiver<RecoverySuspension>,
    /// It outlives its permit, so that a call in flight is still reported. The set aborts it when the driver ends.
    task: JoinSet<()>,
}

struct GroupRecovery {
    name: String,
    worker: Worker,
    fleet: Arc<dyn Fleet>,
    permit: watch::Receiver<Option<SuspensionPermit>>,
    calls: mpsc::UnboundedSender<RecoverySuspension>,
}

impl Driver {
    /// Replaces all permits.
    pub(super) fn permit_suspensions(&mut self, permits: Option<&BTreeMap<String, SuspensionPermit>>) {
        let no_permits = BTreeMap::new();
        let permits = permits.unwrap_or(&no_permits);

        for name in permits.keys() {
            if !self.group_recoveries.0.contains_key(name) {
                let handle = self.spawn_group_recovery(name);
                self.group_recoveries.0.insert(name.clone(), handle);
            }
        }

        for (name, handle) in &self.group_recoveries.0 {
            handle.permit.send_replace(permits.get(name).cloned());
        }
    }

    fn spawn_group_recovery(&self, name: &str) -> RecoveryHandle {
        let (permit_sender, permit_receiver) = watch::channel(None);
        let (call_sender, call_receiver) = mpsc::unbounded_channel();
        let recovery = GroupRecovery {
            name: name.to_owned(),
            worker: self.worker.clone(),
            fleet: self.handle.fleet.clone(),
            permit: permit_receiver,
            calls: call_sender,
        };

        let mut task = JoinSet::new();
        task.spawn(recovery.run());
        RecoveryHandle { permit: permit_sender, calls: call_receiver, task }
    }

    /// Reports the recovery suspensions to the aggregate.
    pub(super) fn collect_recovery_suspensions(&mut self) {
        for (name, handle) in &mut self.group_recoveries.0 {
            if let Some(Err(panic)) = handle.task.try_join_next() {
                std::panic::resume_unwind(panic.into_panic());
            }
            while let Ok(call) = handle.calls.try_recv() {
                self.signals.groups.observe_recovery(name, call);
            }
        }
    }
}

impl GroupRecovery {
    async fn run(mut self) {
        while let Ok(Some(permit)) = self.permit.wait_for(Option::is_some).await.map(|permit| permit.clone()) {
            let early_by = permit.from.since(self.worker.clock.now());
            if !early_by.is_zero() {
                sleep(early_by).await;
                continue;
            }

            let interval = sleep(CHECK_INTERVAL);
            let started = ClockReading::of(&*self.worker.clock);
            // A check that takes longer is too old to act on.
            if let Ok(Some(call)) = timeout(ACT_WINDOW, self.due_call(&permit)).await
                && !started.has_jumped(&*self.worker.clock)
            {
                self.suspend(call).await;
            }
            interval.await;
        }
    }

    /// Makes the call, and reports it to the driver both before and after.
    async fn suspend(&self, mut call: RecoverySuspension) {
        // A send fails only if the driver has ended, which aborts this task.
        _ = self.calls.send(call.clone());

        let group = &self.name;
        let processes = &call.processes;
        tracing::warn!(group, %processes, "suspending the Auto Scaling group again without the event store");
        let outcome = ec2(self.fleet.suspend_processes(group, processes)).await;
        tracing::warn!(group, ?outcome, "the suspension is recorded when the event store is available");

        call.outcome = Some(outcome);
        _ = self.calls.send(call);
    }

    /// The suspension to make now, if the group is unprotected and the event store has no leader.
    async fn due_call(&self, permit: &SuspensionPermit) -> Option<RecoverySuspension> {
        let clock = &self.worker.clock;
        let read_at = clock.now();
        // The driver's own polls report a group or an instance that cannot be read.
        let Ok(group) = describe(&*self.fleet, &self.name).await else { return None };
        let may_suspend = permit.processes(&group, read_at, clock.now()).is_some();
        if !may_suspend {
            return None;
        }

        let instances = timeout(DESCRIBE_TIMEOUT, self.fleet.describe(std::slice::from_ref(&permit.instance)));
        let (store, instances) = tokio::join!(self.worker.log.probe(), instances);
        let instances = instances.ok().and_then(Result::ok).unwrap_or_default();
        if !permit.has_no_leader((store.answered, store.voters), store.leader_reported, &instances) {
            return None;
        }

        let processes = match &*self.permit.borrow() {
            // Checked again, because the read of the group may have become too old to act on.
            Some(latest_permit) => latest_permit.processes(&group, read_at, clock.now())?,
            // The permit was withdrawn meanwhile.
            None => return None,
        };
        Some(RecoverySuspension { found: (read_at, group), processes, called_at: clock.wall(), outcome: None })
    }
}

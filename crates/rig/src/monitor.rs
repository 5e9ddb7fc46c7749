//! Fails a test whose worker makes an unsafe stop, and explains any failure with the timeline and the workers' errors.
//!
//! A worker survives a panic of its driver. So an unsafe call is only recorded, and the test fails when it next reads
//! the stream or drops a rig.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};

use esdb_rollout_core::codec::decode;
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::{InstanceId, Revision, StreamName, UpdateId};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::ports::wrapper::FleetWrapper;
use esdb_rollout_core::ports::{Done, Fleet, FleetError, StoredEvent};
use esdb_rollout_core::update::History;
use esdb_rollout_sim::model::{Reachability, Record};
use esdb_rollout_sim::world::{SimWorld, World};
use esdb_rollout_worker::WorkerError;

use super::snapshot::timeline;

/// Watches the workers of one world. All rigs of that world share its findings.
#[derive(Clone)]
pub struct Monitor(Arc<Shared>);

struct Shared {
    world: SimWorld,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    accepts_downtime: bool,
    first_unsafe_call: Option<String>,
    worker_errors: Vec<String>,
    /// Whether a failure has been explained already.
    is_reported: bool,
}

impl Shared {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap()
    }
}

impl Monitor {
    pub(crate) fn new(world: SimWorld) -> Self {
        Self(Arc::new(Shared { world, findings: Mutex::default() }))
    }

    pub(crate) fn accept_downtime(&self) {
        self.0.findings().accepts_downtime = true;
    }

    /// Wraps a worker's client for EC2.
    pub(crate) fn check_stops(&self, inner: Arc<dyn Fleet>) -> Arc<dyn Fleet> {
        Arc::new(CheckedFleet { inner, shared: self.0.clone() })
    }

    /// Runs a worker, and keeps the error with which it exits.
    pub(crate) fn record_error<F: Future<Output = Result<(), WorkerError>>>(
        &self,
        worker: F,
    ) -> impl Future<Output = Result<(), WorkerError>> + use<F> {
        let shared = self.0.clone();
        let worker = Box::pin(worker);
        async move { worker.await.inspect_err(|error| shared.findings().worker_errors.push(error.to_string())) }
    }

    pub(crate) fn assert_safe(&self) {
        let is_safe = self.0.findings().first_unsafe_call.is_none();
        if !is_safe {
            self.fail("a worker risked downtime; a test allows that with `accept_downtime`", &self.stored_timelines());
        }
    }

    #[track_caller]
    pub(crate) fn fail(&self, what: &str, timeline: &str) -> ! {
        panic!("{what}\n{}", self.report(timeline))
    }

    fn report(&self, timeline: &str) -> String {
        let mut findings = self.0.findings();
        findings.is_reported = true;

        let mut report = String::new();
        if let Some(call) = &findings.first_unsafe_call {
            report += &format!("unsafe call: {call}\n");
        }
        for error in &findings.worker_errors {
            report += &format!("a worker exited: {error}\n");
        }
        report + timeline
    }

    /// The timeline of each update in the world's log. It needs no leader, and no `await`.
    fn stored_timelines(&self) -> String {
        let mut histories: BTreeMap<UpdateId, History> = BTreeMap::new();
        for event in self.0.world.with(|world| world.committed()).iter().map(stored_event) {
            if let Some(update) = UpdateId::from_stream(&event.stream) {
                histories.entry(update).or_default().push(decode(&event, Moment::default()));
            }
        }
        histories.iter().map(|(update, history)| format!("update {update}:\n{}", timeline(history))).collect()
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return self.assert_safe();
        }
        if self.0.findings().is_reported {
            return;
        }

        // The test may be failing because the simulator or the fold panics. If that escaped from here, it would abort
        // all other tests.
        let timelines = catch_unwind(AssertUnwindSafe(|| self.stored_timelines()));
        eprint!("{}", self.report(timelines.as_deref().unwrap_or("the timeline cannot be read\n")));
    }
}

fn stored_event(record: &Record) -> StoredEvent {
    let data = serde_json::from_slice(&record.data).ok();
    StoredEvent {
        stream: StreamName(record.stream.clone()),
        revision: Revision(record.revision),
        position: None,
        id: record.id,
        event_type: record.event_type.clone(),
        is_json: record.is_json && data.is_some(),
        data: data.unwrap_or_default(),
        metadata: serde_json::from_slice(&record.metadata).unwrap_or_default(),
        created: jiff::Timestamp::from_nanosecond(i128::from(record.created_ticks) * 100).unwrap_or_default(),
    }
}

/// Compares each stop and reboot with the world's true state, as the worker calls it.
struct CheckedFleet {
    inner: Arc<dyn Fleet>,
    shared: Arc<Shared>,
}

impl CheckedFleet {
    fn check(&self, verb: &str, instance: &InstanceId) {
        let Some(harm) = self.shared.world.with(|world| harm_of_taking_down(world, instance)) else { return };
        let mut findings = self.shared.findings();
        if !findings.accepts_downtime {
            findings.first_unsafe_call.get_or_insert(format!("the worker {verb} {harm}"));
        }
    }
}

impl FleetWrapper for CheckedFleet {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn stop(&self, instance: &InstanceId) -> Result<Done, FleetError> {
        self.check("stopped", instance);
        self.inner.stop(instance).await
    }

    async fn reboot(&self, instance: &InstanceId) -> Result<Done, FleetError> {
        self.check("rebooted", instance);
        self.inner.reboot(instance).await
    }
}

/// Names the instance's node and says why the cluster needs it, if it is the leader or a second voter.
fn harm_of_taking_down(world: &World, instance: &InstanceId) -> Option<String> {
    let mut voters = 0..world.config().voters;
    let names = &world.config().names;
    let voter = voters.clone().find(|voter| world.instance_of(*voter) == instance)?;
    if world.leader() == Some(voter) {
        return Some(format!("{}, which was the leader", names[voter]));
    }

    // A voter that is already down can be restarted at no cost.
    if !responds(world, voter) {
        return None;
    }
    let other = voters.find(|other| *other != voter && !is_in_service(world, *other))?;
    Some(format!("{}, while the voter {} was out of service", names[voter], names[other]))
}

fn responds(world: &World, node: usize) -> bool {
    world.instance_state(node) == InstanceState::Running && world.reachability(node) == Reachability::Answers
}

fn is_in_service(world: &World, voter: usize) -> bool {
    responds(world, voter) && matches!(world.own_state(voter), NodeState::Leader | NodeState::Follower)
}

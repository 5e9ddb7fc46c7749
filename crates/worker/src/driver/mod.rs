//! Drives one update: wake → read and fold → observe → decide → audit → execute → append. The aggregate makes every
//! decision; the driver only performs the I/O.

mod calls;
mod group_recovery;
mod groups;
mod hooks_and_effects;
mod intent;
mod known_restarts;
mod lease;
mod logging;
mod observations;
mod polls;
mod probing;
mod reading;
mod record;
mod release;
mod store_health;
mod superseding;
mod waking;

use std::ops::ControlFlow;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

pub(super) use self::observations::Observations;
use super::observer::PollResult;
use super::{ClusterHandle, Shared, Stop, Worker, WorkerError, neighbours, stop_changed};
use crate::data_losses::load_earlier_updates;
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::domain::time::Moment;
use crate::lifecycle::observed::Observed;
use crate::lifecycle::steps::{Verdict, Waiting};
use crate::ownership::Ownership;
use crate::scope::Scope;
use crate::sleep_watch::{ClockJump, SleepWatch};
use crate::survey::{SurveyRequest, environment};
use crate::update::follow_up::RecentUpdate;
use crate::update::{Decision, Inputs, Signals, Update};

/// The interval at which the update's stream is polled. Without users, `$all` reports new events sooner.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// The polling interval for an update that is scheduled for later, if `$all` wakes its driver at a command.
const SCHEDULED_READ_INTERVAL: Duration = Duration::from_mins(1);

/// That interval in an event store with users.
const SCHEDULED_READ_INTERVAL_WITH_USERS: Duration = Duration::from_secs(5);

/// The maximum number of queries for one decision. After that, the stream is read again first.
const MAX_QUERIES: usize = 4;

pub(super) struct Driver {
    worker: Worker,
    update: UpdateId,
    cluster: ClusterName,
    handle: ClusterHandle,
    stop: watch::Receiver<Stop>,
    shared: Shared,
    wake: mpsc::Receiver<()>,
    scheduled_read_interval: Duration,
    /// The fold of the update's stream.
    aggregate: Update,
    signals: Signals,
    reading: reading::ReadProgress,
    store_health: store_health::StoreHealth,
    /// When this driver was created.
    started: Moment,
    sleep_watch: SleepWatch,
    observations: Observations,
    intent: intent::Intent,
    lease: lease::LeaseState,
    ownership: Ownership,
    wait_log: logging::WaitLog,
    /// The tasks and hooks that this process is running, with the revisions of their intents.
    commands: Vec<(Revision, hooks_and_effects::RunningCommand)>,
    health: polls::HealthPoller,
    groups: groups::GroupPollers,
    group_recoveries: group_recovery::GroupRecoveries,
    probes: probing::Probes,
    superseding: Option<superseding::SupersedingRequest>,
}

/// What the loop does after an iteration.
enum NextIteration {
    /// Run again immediately, because the state has changed.
    Again,
    /// Run again on the next observation or wake-up, or after this delay.
    Sleep(Duration),
    /// Stop driving this update.
    Exit,
}

impl Driver {
    pub fn new(
        worker: Worker,
        update: UpdateId,
        cluster: ClusterName,
        handle: ClusterHandle,
        stop: watch::Receiver<Stop>,
        shared: Shared,
        wake: mpsc::Receiver<()>,
    ) -> Self {
        let started = worker.clock.now();
        Self {
            sleep_watch: SleepWatch::start(&*worker.clock),
            scheduled_read_interval: SCHEDULED_READ_INTERVAL,
            worker,
            update,
            cluster,
            handle,
            stop,
            shared,
            wake,
            aggregate: Update::default(),
            signals: Signals::default(),
            reading: Default::default(),
            store_health: Default::default(),
            started,
            observations: Observations::default(),
            intent: Default::default(),
            lease: Default::default(),
            ownership: Default::default(),
            wait_log: Default::default(),
            commands: Vec::new(),
            health: Default::default(),
            groups: Default::default(),
            group_recoveries: Default::default(),
            probes: Default::default(),
            superseding: None,
        }
    }

    fn now(&self) -> Moment {
        self.worker.clock.now()
    }

    #[tracing::instrument(name = "update", skip_all, fields(update = %self.update, cluster = %self.cluster))]
    pub async fn run(mut self) -> Result<(), WorkerError> {
        let _sampler = self.sleep_watch.spawn_sampler(self.worker.clock.clone());
        if self.worker.log.has_users().await {
            self.scheduled_read_interval = SCHEDULED_READ_INTERVAL_WITH_USERS;
        }

        loop {
            self.drain_observations();
            match self.run_iteration().await {
                // Release the cluster of a finished update even when stopping, because no other worker may be running.
                NextIteration::Again if self.aggregate.state().end.is_some() => continue,
                NextIteration::Again => {}
                NextIteration::Exit => return Ok(()),
                NextIteration::Sleep(delay) => self.sleep(delay).await,
            }

            if let Some(ClockJump::Suspend(_)) = self.reset_after_clock_jump().await {
                continue;
            }

            let failure = self.failure();
            let is_stopping = *self.stop.borrow() == Stop::AtSafePoint || failure.is_some();
            if is_stopping && self.may_stop() {
                if self.holds_lease() && self.aggregate.state().end.is_none() {
                    tracing::info!("handed over at a safe point: no node is out of service");
                    self.shared.slots.offer(self.update, self.worker.writer.incarnation, true);
                }
                return match failure {
                    Some(error) => Err(error),
                    None => Ok(()),
                };
            }
        }
    }

    /// Only the lease holder must bring the update to a safe point before it stops.
    fn may_stop(&self) -> bool {
        !self.holds_lease() || self.aggregate.is_at_safe_point(&self.inputs(), self.now())
    }

    /// The error that ends a worker for this one update. A standing worker has others, and keeps retrying.
    fn failure(&self) -> Option<WorkerError> {
        if !matches!(self.shared.scope, Scope::Update { .. }) {
            return None;
        }
        if let Some(error) = self.ownership.error(self.update, self.aggregate.state()) {
            return Some(error);
        }
        let cause = self.store_health.lasting_refusal(self.now())?;
        Some(WorkerError::Store(cause.to_owned()))
    }

    /// Waits for an observation, a wake-up or a stop request, for at most `delay`.
    async fn sleep(&mut self, delay: Duration) {
        tokio::select! {
            result = self.observations.next() => {
                if let Some(result) = result {
                    self.absorb(result);
                }
            }
            Some(()) = self.wake.recv() => self.reading.invalidate(),
            () = stop_changed(&mut self.stop) => {}
            () = tokio::time::sleep(delay) => {}
        }
    }

    fn drain_observations(&mut self) {
        while let Some(result) = self.observations.waiting() {
            self.absorb(result);
        }
    }

    fn absorb(&mut self, result: PollResult) {
        if let PollResult::Workloads(kind, read) = result {
            self.signals.workloads.observe(&self.aggregate, kind, read);
            return;
        }
        if let PollResult::PeerCalls(node, sent, calls) = result {
            self.signals.peer_calls.observe_metrics(node, sent, calls);
            return;
        }

        let observed_at = result.observed_at();
        self.observations.absorb(result, &self.aggregate, &*self.handle.fleet);

        let Observations { watch, instances, .. } = &self.observations;
        if let Some(at) = observed_at {
            self.signals.outages.observe(&self.aggregate, watch, instances, at);
            self.signals.peer_calls.observe_gossip(&self.aggregate, watch, at);
        }
        if let Some(current) = &self.aggregate.state().current
            && let Some(seen) = instances.get(&current.instance)
        {
            self.signals.recovery_start.note_return(self.aggregate.state(), seen);
        }
    }

    /// Reads the stream, and carries out at most one decision. The next is made from the fold again, exactly as it
    /// would be after a crash.
    async fn run_iteration(&mut self) -> NextIteration {
        if let ControlFlow::Break(next) = self.read_new_events().await {
            return next;
        }

        if self.aggregate.state().holder.is_none() {
            return self.acquire_new_lease().await;
        }
        if !self.holds_lease() {
            return self.stand_by().await;
        }

        if self.aggregate.state().plan.is_none() {
            self.ownership.confirm();
        } else if self.ownership.check(self.aggregate.state(), &self.handle).await {
            return NextIteration::Again;
        }

        if self.aggregate.state().plan.is_some() {
            self.observe_planned_members();
            self.load_known_restarts().await;
        } else if self.aggregate.state().end.is_none() && self.time_until_start().is_none() {
            // A survey from before the scheduled start would be stale by then.
            self.survey_before_planning().await;
        }
        self.load_superseding_request().await;

        // Some machines adjust their clock every few seconds, and a failing read can take longer than that. If each
        // adjustment restarted the iteration, it would never reach a decision, so only a machine suspend does.
        if let Some(ClockJump::Suspend(_)) = self.reset_after_clock_jump().await {
            return NextIteration::Again;
        }

        let decision = self.decide().await;
        // If the machine was suspended while deciding, the decision rests on observations that look recent but are not.
        // A clock adjustment cannot be told from a short suspend, so any jump drops the decision.
        if self.reset_after_clock_jump().await.is_some() {
            return NextIteration::Again;
        }

        match decision {
            Decision::Record(entries) => self.record_all(entries).await,
            decision @ (Decision::Call(_) | Decision::Execute(_)) => self.audit_and_execute(decision).await,
            Decision::Wait(waiting) => self.wait(&waiting),
            Decision::Done(Verdict::Ended) => self.finish().await,
            _ => NextIteration::Sleep(READ_INTERVAL),
        }
    }

    /// Stops observing the cluster, because another worker holds the lease, and monitors that worker instead.
    async fn stand_by(&mut self) -> NextIteration {
        self.observations.forget();
        self.signals.outages = Default::default();
        self.run_probe(None);
        self.permit_suspensions(None);

        if self.aggregate.state().end.is_some() {
            return self.finish().await;
        }
        self.watch_holder().await
    }

    /// Starts to poll the plan's nodes and instances, unless an observer is already running.
    fn observe_planned_members(&mut self) {
        if self.observations.is_observing() {
            return;
        }
        let Some(plan) = &self.aggregate.state().plan else { return };

        let nodes = plan.members.iter().map(|member| (member.node.clone(), member.address.clone())).collect();
        let instances = plan.members.iter().map(|member| member.instance.clone()).collect();
        self.observations.start_observers(nodes, instances, &self.worker.clock, &self.handle);
    }

    /// Reads what planning needs from earlier updates, and surveys the cluster.
    async fn survey_before_planning(&mut self) {
        self.load_groups_to_adopt().await;
        self.load_known_restarts().await;
        load_earlier_updates(&mut self.signals.setup.spec, &self.cluster, &*self.worker.log, &*self.worker.clock).await;
        self.check_probe_consent().await;

        let request = self.aggregate.state().request.as_ref();
        let survey_request = request.map(|request| SurveyRequest {
            request,
            spec: self.aggregate.spec(),
            stored: Some(RecentUpdate { id: self.update, update: &self.aggregate }),
            preceding: &[],
            log: &*self.worker.log,
        });
        let other_clusters = neighbours(&self.worker.clusters, &self.cluster);
        let spec = &self.signals.setup.spec;
        self.observations
            .survey_unplanned(&self.handle, &other_clusters, &self.worker.clock, survey_request, spec)
            .await;
    }

    /// Gets the aggregate's next decision, running the queries that it requests first.
    async fn decide(&mut self) -> Decision {
        self.collect_commands().await;
        self.collect_health().await;
        self.signals.freeze = None;

        let mut queries = 0;
        loop {
            // A query can take seconds, and decisions that bring a node back need fresh observations.
            self.drain_observations();
            self.observations.collect_survey(self.now());
            self.signals.setup.spec.set_group_survey(&self.observations.groups);
            self.signals.setup.spec.set_environment(environment(&self.handle, &*self.worker.clock));
            self.collect_groups();
            self.collect_recovery_suspensions();
            self.collect_writes();

            let directive = self.aggregate.decide(&self.inputs(), self.now());
            match directive.decision {
                Decision::Observe(query) if queries < MAX_QUERIES => self.query(query).await,
                decision => {
                    self.poll(&directive.polls);
                    self.offer_lease(directive.needs_another_worker, directive.can_handle_no_node);
                    return decision;
                }
            }
            queries += 1;
        }
    }

    fn inputs(&self) -> Inputs<'_> {
        let mut inputs = Inputs::new(self.observed(), &self.signals);
        inputs.survey = self.observations.dated_survey();
        inputs.survey_unanswered_for = self.observations.unanswered_for(self.now());
        inputs.heartbeats_fail_since = self.writes_fail_since();
        inputs.store_outage = self.shared.beats.borrow().outage.filter(|(_, to)| *to > self.started);
        inputs.credentials_rejected_since = self.observations.credentials_rejected_since;
        inputs.nodes_use_tls = self.handle.admin.uses_tls();
        inputs.owner = self.ownership.owner();
        inputs
    }

    /// Since when this worker's heartbeats have been failing or late, or this update's calls have been refused.
    fn writes_fail_since(&self) -> Option<Moment> {
        let heartbeats_fail_since = self.shared.beats.borrow().failing_since;
        let refused_since = self.store_health.refused_since(self.now());
        [heartbeats_fail_since, refused_since].into_iter().flatten().min()
    }

    fn observed(&self) -> Observed<'_> {
        let recovery_start = self.signals.recovery_start.for_current_node(self.aggregate.state());
        Observed {
            me: self.worker.writer.incarnation,
            update: self.update,
            watch: &self.observations.watch,
            instances: &self.observations.instances,
            fleet_trouble: self.observations.fleet_trouble.as_ref(),
            intent: self.intent.own(),
            recovery_start_called: recovery_start.and_then(|start| start.called),
            recovery_start_type: self.superseding_type(),
            store: &self.store_health.seen,
            appends_fail_since: self.writes_fail_since().map(|since| since.max(self.store_health.served_at)),
            survey: self.observations.survey(),
            policy: &self.handle.policy,
            own_instance: self.observations.own_instance.as_ref(),
            took_over_at: self.lease.took_over_at(),
            recovery_start_spent: recovery_start.is_some_and(|start| start.spent),
            recovery_start_in_vain: false,
            wall: self.worker.clock.wall(),
        }
    }

    fn wait(&mut self, waiting: &Waiting) -> NextIteration {
        let now = self.now();
        self.wait_log.log_waiting(self.aggregate.state(), waiting, now);

        match self.time_until_start() {
            Some(time_left) => NextIteration::Sleep(time_left.min(self.scheduled_read_interval)),
            None => NextIteration::Sleep(READ_INTERVAL),
        }
    }

    /// The time until the request's `not_before`, if that is in the future and the update has no plan yet.
    fn time_until_start(&self) -> Option<Duration> {
        let state = self.aggregate.state();
        if state.plan.is_some() {
            return None;
        }

        let request = state.request.as_ref()?;
        let not_before = request.not_before?;
        let wall = self.worker.clock.wall();
        (not_before > wall).then(|| not_before.duration_since(wall).unsigned_abs())
    }

    fn current_node_is_down(&self) -> bool {
        self.aggregate.node_is_out_of_service()
    }

    /// Notes that an event store call which started at `since` failed.
    async fn note_store_unavailable(&mut self, since: Moment) {
        let node_is_down = self.current_node_is_down();
        self.store_health.note_unavailable(since, &*self.worker.log, node_is_down).await;
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Free the slot however the driver ends, including by a panic.
        self.shared.slots.free(self.update);
    }
}

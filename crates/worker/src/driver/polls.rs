//! Runs the reads that a decision requests: the change freeze, capacity reservations, scavenge progress, the survey
//! and the `while_out` health hook.

use std::time::Duration;

use tokio::time::timeout;

use super::Driver;
use super::hooks_and_effects::RunningCommand;
use crate::domain::ids::{Address, NodeName};
use crate::domain::time::Moment;
use crate::inspect::query_license;
use crate::lifecycle::limits::{EC2_CALL_TIMEOUT, NODE_CALL_TIMEOUT};
use crate::lifecycle::steps::left_to_do;
use crate::perform::query_node;
use crate::store::freeze::read_freeze;
use crate::update::{ActiveFreeze, CommandJob, CommandReport, Polls, Query, ScavengePoll};

const HEALTH_HOOK_INTERVAL: Duration = Duration::from_secs(20);

/// The running `while_out` hook, and when the hook last started.
#[derive(Default)]
pub(super) struct HealthPoller {
    running: Option<(NodeName, RunningCommand)>,
    started: Option<Moment>,
}

impl Driver {
    /// Runs a query that the next decision needs.
    pub(super) async fn query(&mut self, query: Query) {
        let started = self.now();
        match query {
            Query::Freeze => self.query_freeze().await,
            Query::Reservations => {
                let listed = match timeout(EC2_CALL_TIMEOUT, self.handle.fleet.reserved(self.update)).await {
                    Ok(listed) => listed.map_err(|error| error.to_string()),
                    Err(_) => Err("the request timed out".into()),
                };
                self.signals.reservations.observe(started, self.now(), listed);
            }
            Query::Group(name) => self.read_group(&name).await,
            Query::Scavenge { node, id } => self.poll_scavenge(&node, id.as_deref()).await,
            Query::License { node, address } => {
                let license = query_license(&*self.handle.admin, &address).await;
                let now = self.now();
                self.observations.watch.absorb_license(&node, now, license);
            }
            Query::Usage(node, address) => {
                let usage = query_node(&address, self.handle.admin.usage(&address)).await.flatten();
                self.signals.canary.observe_usage(node, self.worker.clock.now(), usage);
            }
            Query::ClusterSizes(voters) => {
                let mut sizes = Vec::new();
                for (_, address, _) in &voters {
                    sizes.push(query_node(address, self.handle.admin.cluster_size(address)).await);
                }
                for ((node, _, process), size) in voters.into_iter().zip(sizes) {
                    self.signals.cluster_sizes.observe(node, process, self.worker.clock.now(), size);
                }
                // The queries may have taken seconds.
                self.signals.freeze = None;
            }
        }
    }

    async fn query_freeze(&mut self) {
        let wall = self.worker.clock.wall();
        let active = match read_freeze(&*self.worker.log, &self.cluster, wall).await {
            Ok(Some((revision, freeze))) => {
                Ok(Some(ActiveFreeze::new(revision, freeze.told(&self.cluster, wall).as_str().to_owned())))
            }
            Ok(None) => Ok(None),
            Err(error) => Err(error.to_string()),
        };
        self.signals.freeze = Some(active);
    }

    async fn poll_scavenge(&mut self, node: &Address, id: Option<&str>) {
        let started = self.now();
        let admin = &self.handle.admin;
        let running = match timeout(NODE_CALL_TIMEOUT, admin.scavenge(node)).await {
            Ok(running) => running.map_err(|error| error.to_string()),
            Err(_) => Err("the node did not respond".into()),
        };

        let mut result = None;
        let mut last_result = None;
        if let Some(id) = id
            && let Ok(running_id) = &running
            && running_id.as_deref() != Some(id)
        {
            result = query_node(node, admin.scavenged(node, id)).await.flatten();
            if result.is_none() {
                let last = query_node(node, admin.last_scavenge(node)).await.flatten();
                last_result = last.and_then(|last| last.result_of(id));
            }
        }

        let poll = ScavengePoll::after(self.signals.scavenge.as_ref(), (started, self.now()), running, result);
        self.signals.scavenge = Some(poll.with_last_result(last_result));
    }

    /// Starts and stops the background polls.
    pub(super) fn poll(&mut self, polls: &Polls) {
        let now = self.now();
        let state = self.aggregate.state();
        if let Some(outdated) = polls.survey_older_than
            && let Some(plan) = &state.plan
            && let Some(request) = left_to_do(state)
        {
            self.observations.survey_again(outdated, request, &self.signals.setup.spec, plan, now, &self.handle);
        }

        self.observations.set_cadence(&self.aggregate);
        self.observations.follow_leader(polls.fresh_workloads);
        self.observations.poll_peer_calls(polls.peer_calls.as_ref());
        if polls.next_node_is_ready {
            self.signals.next_node_ready_at = Some(now);
        }

        if let Some(job) = &polls.health {
            self.poll_health(job, now);
        }
        if let Some(groups) = &polls.groups {
            self.poll_groups(groups);
        }
        self.permit_suspensions(polls.groups.as_ref().map(|groups| &groups.permits));
        self.run_probe(polls.probe);
    }

    fn poll_health(&mut self, job: &CommandJob, now: Moment) {
        let is_due = self.health.started.is_none_or(|at| now.since(at) >= HEALTH_HOOK_INTERVAL);
        if !is_due || self.health.running.is_some() {
            return;
        }

        let running = self.spawn_command(job).map(|running| (job.node.clone(), running));
        self.health = HealthPoller { running, started: Some(now) };
    }

    /// Reports the result of the `while_out` hook to the aggregate, if the hook has exited.
    pub(super) async fn collect_health(&mut self) {
        let Some((node, running)) = self.health.running.take_if(|(_, running)| running.has_exited()) else { return };

        let (at, report) = running.report().await.unwrap_or_else(|panic| {
            let report = CommandReport { failure: Some(panic), ..CommandReport::default() };
            (self.now(), report)
        });
        self.signals.health.observe(at, node, &report);
    }
}

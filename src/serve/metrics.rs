//! Renders the Prometheus metrics.
//!
//! Update metrics are recomputed from the streams at each scrape. All workers therefore agree after a short delay, and
//! a new worker reports the full history.

use std::fmt;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::prometheus_text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use super::cache::{ClusterUpdates, Summary, UpdateCache};
use super::call_metrics::CallMetrics;
use super::view::{account, out_of_service};
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{ClusterName, NodeName};
use crate::ports::Clock;
use crate::report::summary::ended_at;
use crate::views::final_alerts::final_alerts;
use crate::views::status::{QUORUM_LOST, VOTER_DOWN};
use crate::views::trouble::Account;

type Seconds = Gauge<f64, AtomicU64>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClusterLabel {
    cluster: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    cluster: String,
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabels {
    cluster: String,
    operation: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TroubleLabels {
    cluster: String,
    node: String,
    code: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CodeLabels {
    cluster: String,
    code: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NodeLabels {
    cluster: String,
    node: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PhaseLabels {
    cluster: String,
    node: String,
    phase: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WorkerLabel {
    worker: String,
}

/// States of an update that has not ended.
const IN_PROGRESS: [&str; 3] = ["running", "paused", "parked"];
/// States of an update that has ended.
const ENDED: [&str; 4] = ["completed", "failed", "cancelled", "rejected"];

/// The metrics that are derived from the streams.
#[derive(Default)]
struct ClusterMetrics {
    updates: Family<StateLabels, Gauge>,
    troubles: Family<TroubleLabels, Gauge>,
    operations: Family<OperationLabels, Gauge>,
    warnings: Family<ClusterLabel, Gauge>,
    rejections: Family<CodeLabels, Seconds>,
    final_alerts: Family<CodeLabels, Seconds>,
    elections: Family<ClusterLabel, Counter>,
    out_of_service: Family<ClusterLabel, Gauge>,
    out_since: Family<NodeLabels, Seconds>,
    started: Family<ClusterLabel, Seconds>,
    last_event: Family<ClusterLabel, Seconds>,
    phases: Family<PhaseLabels, Seconds>,
    frozen: Family<ClusterLabel, Gauge>,
    frozen_until: Family<ClusterLabel, Seconds>,
    heartbeats: Family<WorkerLabel, Seconds>,
}

fn seconds(at: jiff::Timestamp) -> f64 {
    at.as_millisecond() as f64 / 1000.0
}

/// Renders all metrics in the Prometheus text format. `read` is the time at which the streams were read.
pub(super) fn text<'a>(
    cache: &UpdateCache,
    read: Option<jiff::Timestamp>,
    nodes: impl Fn(&ClusterName) -> Option<&'a ClusterPoll>,
    rejected: &[Summary],
    calls: &CallMetrics,
    clock: &dyn Clock,
) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("esdb_rollout");
    let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
    registry.register("build", "Version of this worker", version);
    if let Some(read) = read {
        let last = Seconds::default();
        last.set(seconds(read));
        let help = "Time at which the update streams were last read, which is the age of all update metrics";
        registry.register("last_read_timestamp_seconds", help, last);
    }
    let metrics = ClusterMetrics::default();
    for (name, updates) in &cache.clusters {
        metrics.cluster(name, updates, nodes(name), clock);
    }
    // The list is newest first. Iterating in reverse lets the newest value overwrite the others.
    for summary in rejected.iter().rev() {
        if let Some((at, reason)) = summary.requested_at.zip(summary.reasons.first()) {
            let labels = CodeLabels { cluster: summary.cluster.to_string(), code: reason.code.clone() };
            metrics.rejections.get_or_create(&labels).set(seconds(at));
        }
    }
    for (worker, at) in &cache.heartbeats {
        metrics.heartbeats.get_or_create(&WorkerLabel { worker: worker.to_string() }).set(seconds(*at));
    }
    metrics.register(&mut registry);
    let call = "Duration of calls";
    registry.register(
        "store_call_duration_seconds",
        format!("{call} to the event store, by outcome"),
        calls.store.clone(),
    );
    registry.register("ec2_call_duration_seconds", format!("{call} to EC2, by outcome"), calls.ec2.clone());
    registry.register(
        "node_call_duration_seconds",
        format!("{call} to cluster nodes, by outcome"),
        calls.nodes.clone(),
    );
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}

impl ClusterMetrics {
    fn register(self, to: &mut Registry) {
        to.register(
            "updates",
            "Number of updates by state; ended updates are omitted until all have been read",
            self.updates,
        );
        to.register(
            "trouble",
            "1 if an update needs attention, labelled with the node and code; otherwise 0",
            self.troubles,
        );
        to.register("update_operation", "1 for the operation of the active or latest update", self.operations);
        to.register("update_warnings", "Number of warnings of the active or latest update", self.warnings);
        to.register(
            "request_refused_timestamp_seconds",
            "Time of the latest request that was rejected before a worker was assigned, by code",
            self.rejections,
        );
        to.register(
            "update_final_alert_timestamp_seconds",
            "Time at which the latest update ended with the alert that the code names, otherwise 0",
            self.final_alerts,
        );
        to.register("frozen", "1 if a change freeze is in effect for the cluster, otherwise 0", self.frozen);
        to.register("frozen_until_timestamp_seconds", "Time at which the change freeze ends", self.frozen_until);
        to.register("elections", "Number of leader elections caused by updates", self.elections);
        to.register(
            "nodes_out_of_service",
            "Number of nodes that an update took out of service and that have not caught up yet",
            self.out_of_service,
        );
        to.register(
            "node_out_of_service_start_timestamp_seconds",
            "Time at which an update took the node out of service",
            self.out_since,
        );
        to.register("update_start_timestamp_seconds", "Time at which the active update was accepted", self.started);
        to.register(
            "update_last_event_timestamp_seconds",
            "Time of the latest event of the active update",
            self.last_event,
        );
        to.register(
            "node_phase_seconds",
            "Seconds that each node spent in each phase of the active or latest update",
            self.phases,
        );
        to.register(
            "worker_last_heartbeat_timestamp_seconds",
            "Time of the last heartbeat of this worker and of each lease holder",
            self.heartbeats,
        );
    }

    fn cluster(&self, name: &ClusterName, updates: &ClusterUpdates, nodes: Option<&ClusterPoll>, clock: &dyn Clock) {
        let cluster = name.to_string();
        let labels = ClusterLabel { cluster: cluster.clone() };
        let freeze = updates.frozen.as_ref().filter(|freeze| freeze.until > clock.wall());
        self.frozen.get_or_create(&labels).set(freeze.is_some().into());
        if let Some(freeze) = freeze {
            self.frozen_until.get_or_create(&labels).set(seconds(freeze.until));
        }
        let state = |state| self.updates.get_or_create_owned(&StateLabels { cluster: cluster.clone(), state });
        IN_PROGRESS.iter().for_each(|label| drop(state(label)));
        // Totals are omitted until every update has been read, because loading would otherwise look like new activity.
        let is_complete = updates.is_complete();
        if is_complete {
            ENDED.iter().for_each(|label| drop(state(label)));
            let elections = updates.ended.values().map(|ended| u64::from(ended.elections)).sum::<u64>()
                + updates.loaded.values().map(|loaded| u64::from(loaded.tracked.state().elections)).sum::<u64>();
            self.elections.get_or_create(&labels).inc_by(elections);
            for ended in updates.ended.values() {
                state(ended.verdict).inc();
            }
        }
        for loaded in updates.loaded.values() {
            if loaded.tracked.state().end.is_none() || is_complete {
                state(state_label(&account(loaded, nodes, clock))).inc();
            }
        }
        let latest = updates.active_or_latest().map(|loaded| (loaded, account(loaded, nodes, clock)));
        let down = latest
            .as_ref()
            .map(|(loaded, account)| out_of_service(account, &loaded.tracked.history))
            .unwrap_or_default();
        self.out_of_service.get_or_create(&labels).set(i64::try_from(down.len()).unwrap_or(i64::MAX));
        for node in &down {
            if let Some(since) = node.since {
                let labels = NodeLabels { cluster: cluster.clone(), node: node.node.to_string() };
                self.out_since.get_or_create(&labels).set(seconds(since));
            }
        }
        let Some((loaded, account)) = latest else { return };
        let (own, Account { progress, status, .. }) = (account.own_problem().cloned(), account);
        if let Some(operation) = progress.operation() {
            self.operations
                .get_or_create(&OperationLabels { cluster: cluster.clone(), operation: operation.name() })
                .set(1);
        }
        self.warnings.get_or_create(&labels).set(i64::try_from(progress.warnings.len()).unwrap_or(i64::MAX));
        let trouble_gauge = |node: Option<NodeName>, code| {
            let node = node.map(|node| node.to_string()).unwrap_or_default();
            self.troubles.get_or_create_owned(&TroubleLabels { cluster: cluster.clone(), node, code })
        };
        let (state, recorded) = (loaded.tracked.state(), loaded.account(clock));
        let ended = ended_at(loaded.tracked.history.recorded());
        for (code, applies) in final_alerts(&loaded.tracked.history, &recorded) {
            let labels = CodeLabels { cluster: cluster.clone(), code: code.into() };
            self.final_alerts.get_or_create(&labels).set(ended.filter(|_| applies).map_or(0.0, seconds));
        }
        // The poll is from the previous scrape, so a member's outage counts only once it is recorded. A lost quorum
        // cannot be recorded while it lasts. The cluster is not monitored between updates.
        let outages = recorded.status.alerts().filter(|alert| alert.code == VOTER_DOWN);
        let outages = outages.chain(status.alerts().filter(|alert| alert.code == QUORUM_LOST));
        let mut problems: Vec<(Option<NodeName>, String)> =
            outages.filter(|_| state.end.is_none()).map(|alert| (alert.node.clone(), alert.code.clone())).collect();
        problems.extend(own.map(|own| (own.node, own.code)));
        // A zero is exported if nothing needs attention, so that queries always return a series.
        if problems.is_empty() {
            trouble_gauge(None, String::new()).set(0);
        }
        for (node, code) in problems {
            trouble_gauge(node, code).set(1);
        }
        if state.end.is_none() {
            if let Some(at) = state.accepted_at {
                self.started.get_or_create(&labels).set(seconds(at));
            }
            if let Some(at) = state.last_at {
                self.last_event.get_or_create(&labels).set(seconds(at));
            }
        }
        for node in progress.progress.nodes {
            let s = node.seconds;
            let phases = [
                ("prepare", s.prepare),
                ("stop", s.stop),
                ("modify", s.modify),
                ("start", s.start),
                ("rejoin", s.rejoin),
                ("catch_up", s.catch_up),
            ];
            for (phase, spent) in phases {
                let labels = PhaseLabels { cluster: cluster.clone(), node: node.name.to_string(), phase };
                self.phases.get_or_create(&labels).set(spent);
            }
        }
    }
}

/// Returns the `state` label of an update. Any update that waits for an operator counts as `parked`.
fn state_label(account @ Account { progress, .. }: &Account) -> &'static str {
    match (progress.waiting.is_some(), account.own_problem()) {
        (false, _) => progress.verdict,
        (true, Some(_)) => "parked",
        (true, None) if progress.paused => "paused",
        (true, None) => "running",
    }
}

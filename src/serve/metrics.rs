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

use super::board::{Board, Summary, Updates};
use super::calls::CallMetrics;
use super::nodes::NodeStatus;
use super::view::{account, out_of_service};
use crate::domain::ids::{ClusterName, NodeName};
use crate::ports::Clock;
use crate::views::trouble::{Account, Trouble};

type Seconds = Gauge<f64, AtomicU64>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClusterLabel {
    cluster: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfState {
    cluster: String,
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfOperation {
    cluster: String,
    operation: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfTrouble {
    cluster: String,
    node: String,
    code: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfRefusal {
    cluster: String,
    code: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfNode {
    cluster: String,
    node: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfPhase {
    cluster: String,
    node: String,
    phase: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfWorker {
    worker: String,
}

/// States of an update that has not ended.
const UNDER_WAY: [&str; 3] = ["running", "paused", "parked"];
/// States of an update that has ended.
const ENDED: [&str; 4] = ["completed", "failed", "cancelled", "rejected"];

/// The metrics that are derived from the streams.
#[derive(Default)]
struct ClusterMetrics {
    updates: Family<OfState, Gauge>,
    troubles: Family<OfTrouble, Gauge>,
    operations: Family<OfOperation, Gauge>,
    warnings: Family<ClusterLabel, Gauge>,
    refusals: Family<OfRefusal, Seconds>,
    elections: Family<ClusterLabel, Counter>,
    out_of_service: Family<ClusterLabel, Gauge>,
    out_since: Family<OfNode, Seconds>,
    began: Family<ClusterLabel, Seconds>,
    last_event: Family<ClusterLabel, Seconds>,
    phases: Family<OfPhase, Seconds>,
    frozen: Family<ClusterLabel, Gauge>,
    frozen_until: Family<ClusterLabel, Seconds>,
    heartbeats: Family<OfWorker, Seconds>,
}

fn seconds(at: jiff::Timestamp) -> f64 {
    at.as_millisecond() as f64 / 1000.0
}

/// Renders all metrics in the Prometheus text format. `read` is the time at which the streams were read.
pub(super) fn text<'a>(
    board: &Board,
    read: Option<jiff::Timestamp>,
    nodes: impl Fn(&ClusterName) -> &'a [NodeStatus],
    refused: &[Summary],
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
    let told = ClusterMetrics::default();
    for (name, updates) in &board.clusters {
        told.cluster(name, updates, nodes(name), clock);
    }
    // The list is newest first. Iterating in reverse lets the newest value overwrite the others.
    for one in refused.iter().rev() {
        if let Some((at, reason)) = one.requested_at.zip(one.reasons.first()) {
            let of = OfRefusal { cluster: one.cluster.to_string(), code: reason.code.clone() };
            told.refusals.get_or_create(&of).set(seconds(at));
        }
    }
    for (worker, at) in &board.beats {
        told.heartbeats.get_or_create(&OfWorker { worker: worker.to_string() }).set(seconds(*at));
    }
    told.register(&mut registry);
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
            self.refusals,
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
        to.register("update_start_timestamp_seconds", "Time at which the active update was accepted", self.began);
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

    fn cluster(&self, name: &ClusterName, updates: &Updates, nodes: &[NodeStatus], clock: &dyn Clock) {
        let cluster = name.to_string();
        let of = ClusterLabel { cluster: cluster.clone() };
        let freeze = updates.frozen.as_ref().filter(|freeze| freeze.until > clock.wall());
        self.frozen.get_or_create(&of).set(freeze.is_some().into());
        if let Some(freeze) = freeze {
            self.frozen_until.get_or_create(&of).set(seconds(freeze.until));
        }
        let state = |state| self.updates.get_or_create_owned(&OfState { cluster: cluster.clone(), state });
        UNDER_WAY.iter().for_each(|word| drop(state(word)));
        // Totals are omitted until every update has been read, because loading would otherwise look like new activity.
        let is_told = updates.are_complete();
        if is_told {
            ENDED.iter().for_each(|word| drop(state(word)));
            let elections = updates.ended.values().map(|ended| u64::from(ended.elections)).sum::<u64>()
                + updates.whole.values().map(|whole| u64::from(whole.followed.state().elections)).sum::<u64>();
            self.elections.get_or_create(&of).inc_by(elections);
            for ended in updates.ended.values() {
                state(ended.verdict).inc();
            }
        }
        for whole in updates.whole.values() {
            if whole.followed.state().end.is_none() || is_told {
                state(standing(&account(whole, nodes, clock))).inc();
            }
        }
        let foremost = updates.foremost();
        let down = foremost.map(|whole| out_of_service(whole, nodes, clock)).unwrap_or_default();
        self.out_of_service.get_or_create(&of).set(i64::try_from(down.len()).unwrap_or(i64::MAX));
        for node in &down {
            if let Some(since) = node.since {
                let of = OfNode { cluster: cluster.clone(), node: node.node.to_string() };
                self.out_since.get_or_create(&of).set(seconds(since));
            }
        }
        let Some(whole) = foremost else { return };
        let Account { progress, trouble, .. } = account(whole, nodes, clock);
        if let Some(operation) = progress.operation() {
            self.operations
                .get_or_create(&OfOperation { cluster: cluster.clone(), operation: operation.name() })
                .set(1);
        }
        self.warnings.get_or_create(&of).set(i64::try_from(progress.warnings.len()).unwrap_or(i64::MAX));
        let of_trouble = |node: Option<NodeName>, code| {
            let node = node.map(|node| node.to_string()).unwrap_or_default();
            self.troubles.get_or_create_owned(&OfTrouble { cluster: cluster.clone(), node, code })
        };
        // A zero is exported if nothing needs attention, so that queries always return a series.
        match trouble {
            Some(Trouble { node, why, .. }) => of_trouble(node, why.code).set(1),
            None => of_trouble(None, String::new()).set(0),
        };
        let state = whole.followed.state();
        if state.end.is_none() {
            if let Some(at) = state.accepted_at {
                self.began.get_or_create(&of).set(seconds(at));
            }
            if let Some(at) = state.last_at {
                self.last_event.get_or_create(&of).set(seconds(at));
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
                let of = OfPhase { cluster: cluster.clone(), node: node.name.to_string(), phase };
                self.phases.get_or_create(&of).set(spent);
            }
        }
    }
}

/// Returns the `state` label of an update. Any update that waits for an operator counts as `parked`.
fn standing(Account { progress, trouble, .. }: &Account) -> &'static str {
    match (progress.waiting.is_some(), trouble) {
        (false, _) => progress.verdict,
        (true, Some(_)) => "parked",
        (true, None) if progress.paused => "paused",
        (true, None) => "running",
    }
}

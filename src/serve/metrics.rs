//! What Prometheus is told. What the streams say is computed anew at each scrape, so that two workers never disagree for long, and a new one knows all of it.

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
/// States of one that has.
const ENDED: [&str; 4] = ["completed", "failed", "cancelled", "rejected"];

/// What is told of the clusters.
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

/// Everything in Prometheus's text format. `read` is when the streams were read.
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
        let help = "When the streams of the updates were last read; what they say is as old";
        registry.register("last_read_timestamp_seconds", help, last);
    }
    let told = ClusterMetrics::default();
    for (name, updates) in &board.clusters {
        told.cluster(name, updates, nodes(name), clock);
    }
    // The newest first, and that one counts.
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
    let call = "How long calls took, by outcome";
    registry.register("store_call_duration_seconds", format!("{call}: to the store"), calls.store.clone());
    registry.register("ec2_call_duration_seconds", format!("{call}: to EC2"), calls.ec2.clone());
    registry.register(
        "node_call_duration_seconds",
        format!("{call}: to the nodes of the clusters"),
        calls.nodes.clone(),
    );
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}

impl ClusterMetrics {
    fn register(self, to: &mut Registry) {
        to.register("updates", "Updates by state; those that ended are missing until all have been read", self.updates);
        to.register("trouble", "1 while a person is needed, with the node and why; 0 where nobody is", self.troubles);
        to.register(
            "update_operation",
            "1 for the operation of the update under way, or of the last one",
            self.operations,
        );
        to.register("update_warnings", "Warnings of the update under way, or of the last one", self.warnings);
        to.register(
            "request_refused_timestamp_seconds",
            "When the last request was made that was refused before a worker took it, by why",
            self.refusals,
        );
        to.register("frozen", "1 if a change freeze is in effect for the cluster, otherwise 0", self.frozen);
        to.register("frozen_until_timestamp_seconds", "Time at which the change freeze ends", self.frozen_until);
        to.register("elections", "Elections that updates caused", self.elections);
        to.register(
            "nodes_out_of_service",
            "Nodes that are out of service by an update's doing, whatever its operation, until they have caught up",
            self.out_of_service,
        );
        to.register(
            "node_out_of_service_start_timestamp_seconds",
            "Since when a node has been out of service by an update's doing",
            self.out_since,
        );
        to.register("update_start_timestamp_seconds", "When the update under way was accepted", self.began);
        to.register(
            "update_last_event_timestamp_seconds",
            "When the last event of the update under way was written",
            self.last_event,
        );
        to.register(
            "node_phase_seconds",
            "Seconds that each node has spent in each phase of the update under way, or of the last one",
            self.phases,
        );
        to.register(
            "worker_last_heartbeat_timestamp_seconds",
            "When a worker last gave a sign of life: this one, and those that hold an update",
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
        // Counts that grow only because more has been read would look like news.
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
        // Where there is none it is told as well, so that a query finds something.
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

/// Where an update stands, as one word. One that waits for a person is parked, whatever it waits for.
fn standing(Account { progress, trouble, .. }: &Account) -> &'static str {
    match (progress.waiting.is_some(), trouble) {
        (false, _) => progress.verdict,
        (true, Some(_)) => "parked",
        (true, None) if progress.paused => "paused",
        (true, None) => "running",
    }
}

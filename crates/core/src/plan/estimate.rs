//! Estimates how long nodes will be out of service, from previous updates of the cluster.

use std::collections::BTreeMap;

use super::check::CheckInput;
use super::finding::Finding;
use crate::domain::ids::NodeName;
use crate::domain::words::count;
use crate::lifecycle::observed::{PastChange, Survey};
use crate::lifecycle::state::round_ms;

/// The seconds assumed for a node when there are no past updates to estimate from.
const DEFAULT_NODE_SECONDS: f64 = 600.0;

/// Covers the work that is done while the node is in service, plus a safety margin.
const NODE_MARGIN_SECONDS: f64 = 120.0;

/// How long a node's update is expected to take, given its predicted seconds out of service.
pub fn expected_node_seconds(out_of_service: Option<f64>) -> f64 {
    out_of_service.unwrap_or(DEFAULT_NODE_SECONDS) + NODE_MARGIN_SECONDS
}

/// Predicts each node's seconds out of service from the cluster's past updates: the node's own median, or the median of
/// all nodes if it has no history.
pub fn exposure(survey: &Survey, nodes: &[NodeName]) -> BTreeMap<NodeName, f64> {
    let Ok(past) = &survey.past else { return BTreeMap::new() };
    let Some(overall) = median_seconds(past.iter()) else { return BTreeMap::new() };

    let predictions = nodes.iter().map(|node| {
        let of_node = median_seconds(past.iter().filter(|change| change.node == *node));
        (node.clone(), of_node.unwrap_or(overall))
    });
    predictions.collect()
}

fn median_seconds<'a>(changes: impl Iterator<Item = &'a PastChange>) -> Option<f64> {
    let mut seconds: Vec<f64> = changes.map(|change| change.out_of_service).collect();
    seconds.sort_by(f64::total_cmp);
    seconds.get(seconds.len() / 2).copied()
}

/// The mean of [`exposure`], if there is one.
pub(crate) fn seconds_per_node(survey: &Survey, nodes: &[NodeName]) -> Option<f64> {
    let predicted = exposure(survey, nodes);
    (!predicted.is_empty()).then(|| round_ms(predicted.values().sum::<f64>() / predicted.len() as f64))
}

/// The start of the finding if the history is empty, as opposed to unreadable. A stored check has no field for that.
pub const NO_HISTORY: &str = "no previous";

pub(super) fn time_out_of_service(input: &CheckInput<'_>) -> Finding {
    let past = match &input.survey.past {
        Ok(past) => past,
        Err(why) => return Finding::unknown(why.clone()),
    };
    if past.is_empty() {
        let kind = match input.spec.operation().task_name() {
            Some(task) => format!("`{task}` update"),
            None => "update".to_owned(),
        };
        return Finding::unknown(format!("{NO_HISTORY} {kind} of this cluster in the event store"));
    }

    let predicted = exposure(input.survey, &input.order);
    let total: f64 = predicted.values().sum();
    let longest = predicted.values().copied().fold(0.0, f64::max);
    Finding::passed(format!(
        "one node out of service for {:.1} minutes in total, at most {:.1} at a time, based on {}",
        total / 60.0,
        longest / 60.0,
        count(past.len(), "previous node update")
    ))
}

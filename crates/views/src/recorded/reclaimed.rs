//! The disk space that a scavenge has reclaimed.

use std::collections::BTreeMap;

use crate::domain::ids::NodeName;
use crate::domain::scavenge::reclaimed;
use crate::event::{Event, Outcome};
use crate::update::History;

pub(crate) struct Totals {
    /// The totals of the cluster and of each node, in words.
    pub description: String,
    /// `None` if a run did not report its bytes.
    pub cluster_bytes: Option<i64>,
}

/// The totals over all runs that have ended. `None` if no run has ended.
pub(crate) fn totals(history: &History) -> Option<Totals> {
    // A node's total is `None` if one of its runs did not report its bytes.
    let mut nodes: BTreeMap<&NodeName, Option<i64>> = BTreeMap::new();
    for recorded in history.recorded() {
        let Some(Event::ScavengeEnded(run)) = recorded.event() else { continue };
        let never_ran = run.scavenge_id.is_none() && run.outcome != Outcome::Unknown;
        let bytes = run.bytes_freed.or(never_ran.then_some(0));
        let total = nodes.entry(&run.node).or_insert(Some(0));
        *total = total.zip(bytes).map(|(total, bytes)| total.saturating_add(bytes));
    }
    if nodes.is_empty() {
        return None;
    }

    // Workers of earlier releases did not record their runs.
    nodes.extend(history.update().unverified_scavenges().map(|node| (node, None)));

    let amount = |bytes: Option<i64>| bytes.map_or_else(|| "reclaimed an unknown amount".to_owned(), reclaimed);
    let cluster_bytes =
        nodes.values().try_fold(0_i64, |sum, bytes| bytes.map(|bytes| sum.saturating_add(bytes.max(0))));
    let per_node: Vec<String> = nodes.iter().map(|(node, bytes)| format!("{node} {}", amount(*bytes))).collect();
    let description = format!("the cluster {} ({})", amount(cluster_bytes), per_node.join(", "));
    Some(Totals { description, cluster_bytes })
}

//! The disk space that a scavenge has reclaimed.

use std::collections::BTreeMap;

use crate::aggregate::{Extension, History, Outcome};
use crate::domain::ids::NodeName;
use crate::domain::scavenge::reclaimed;

/// Describes the totals of the cluster and of each node, over all runs that have ended, and returns the
/// cluster's bytes. `None` if no run has ended.
pub(crate) fn totals(history: &History) -> Option<(String, Option<i64>)> {
    // A node's total is `None` if one of its runs did not report its bytes.
    let mut nodes: BTreeMap<&NodeName, Option<i64>> = BTreeMap::new();
    for recorded in history.recorded() {
        let Some(Extension::ScavengeEnded(run)) = history.extension(recorded.revision) else { continue };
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
    let cluster = nodes.values().try_fold(0_i64, |sum, bytes| Some(sum.saturating_add((*bytes)?.max(0))));
    let each: Vec<String> = nodes.iter().map(|(node, bytes)| format!("{node} {}", amount(*bytes))).collect();
    Some((format!("the cluster {} ({})", amount(cluster), each.join(", ")), cluster))
}

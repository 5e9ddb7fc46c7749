//! Names the nodes that have the undone type despite a rollback, and the command that changes them.

use std::collections::BTreeMap;

use crate::app::failure::Failure;
use crate::app::recent_updates::admitted;
use crate::ports::{Clock, EventLog};
use crate::store::tracked::Tracked;
use crate::update::follow_up::{KeptNodes, Recent};
use crate::views::{Suggestion, Text, plain, text};

/// Reads what an update has left, if it is a rollback that has ended.
pub(crate) async fn read(
    tracked: &Tracked,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Option<KeptNodes>, Failure> {
    let Some(resize) = tracked.as_recent().ended_rollback_of() else { return Ok(None) };
    let Some(cluster) = tracked.cluster() else { return Ok(None) };
    let resize = Tracked::read_if_any(log, clock, resize).await?;
    if resize.is_empty() {
        return Ok(None);
    }

    let recent = admitted(cluster, Some(&resize), log, clock).await?;
    let updates = Vec::from_iter(recent.iter().map(Tracked::as_recent));
    Ok(Recent(&updates).kept_after(tracked.as_recent()))
}

/// One sentence, for before the rollback.
pub(crate) fn forecast(kept: &KeptNodes) -> String {
    format!("{}, from another resize.", nodes_by_type(kept, "keeps", "keep"))
}

/// One sentence, and the command on a line of its own.
pub(crate) fn advice(kept: &KeptNodes) -> Vec<Text> {
    with_command(&(nodes_by_type(kept, "still has", "still have") + "."), kept, "")
}

pub(crate) fn advice_in_advance(kept: &KeptNodes) -> Vec<Text> {
    with_command(&forecast(kept), kept, " afterwards")
}

fn with_command(found: &str, kept: &KeptNodes, when: &str) -> Vec<Text> {
    let nodes = if kept.types.len() == 1 { "it" } else { "them" };
    vec![text!("{found} To change {nodes}{when}:"), Suggestion::apply(&kept.request, "").into()]
}

fn nodes_by_type(kept: &KeptNodes, singular: &str, plural: &str) -> String {
    let mut by_type: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, instance_type) in &kept.types {
        by_type.entry(instance_type).or_default().push(node.as_str());
    }

    let clauses = by_type.iter().map(|(instance_type, nodes)| {
        let verb = if nodes.len() == 1 { singular } else { plural };
        format!("{} {verb} {instance_type}", nodes.join(", "))
    });
    plain(&Vec::from_iter(clauses).join("; "))
}

//! Attributes an unresponsive node to the unfinished update that took it out of service.

use std::time::Duration;

use futures::future::join_all;

use super::findings::Findings;
use crate::app::unfinished::{superseded_update, unfinished_update};
use crate::cli::wire;
use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::event::PlannedMember;
use crate::ports::{Clock, EventLog};
use crate::store::tracked::Tracked;
use crate::views::{Suggestion, text};

/// The time limit for reading a cluster's update. It is reached if the event store is unreachable too.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Corrects the findings about nodes that an update has stopped. Failed reads are ignored, because the checks of the
/// event store report them.
pub(super) async fn explain(config: &Config, clock: &dyn Clock, findings: &mut Findings) {
    if findings.unresponsive_nodes().is_empty() {
        return;
    }
    let Ok(log) = wire::store(config, "esdb-rollout doctor") else { return };

    let reads = config.clusters.keys().map(|name| tokio::time::timeout(TIMEOUT, active_update(&log, clock, name)));
    for (cluster, read) in config.clusters.keys().zip(join_all(reads).await) {
        let Ok(Some(tracked)) = read else { continue };
        let Some(member) = member_out_of_service(&tracked) else { continue };

        let update = tracked.update;
        let cause = format!("the unfinished update {update} has taken {} out of service", member.node);
        let fix = text!(
            "if `{}` reports noWorker, run: {}",
            Suggestion::Status(update),
            Suggestion::Recover(cluster.clone())
        );
        findings.explain_unresponsive(&member.address, &cause, &fix);
    }
}

fn member_out_of_service(tracked: &Tracked) -> Option<&PlannedMember> {
    let node = tracked.history.update().node_out_of_service()?;
    let plan = tracked.state().plan.as_ref()?;
    plan.members.iter().find(|member| member.node == *node)
}

async fn active_update(log: &dyn EventLog, clock: &dyn Clock, cluster: &ClusterName) -> Option<Tracked> {
    let unfinished = unfinished_update(log, clock, cluster).await.ok()??;
    let superseded = superseded_update(log, clock, &unfinished).await.ok()?;
    Some(superseded.unwrap_or(unfinished))
}

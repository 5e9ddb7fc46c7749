//! Has a node scavenge, and follows that to its end. The node serves all the time.

use std::future::pending;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::upkeep::Upkeep;
use crate::commands::{RunResult, Running};
use crate::domain::ids::Address;
use crate::domain::scavenge::{Scavenge, Scavenged};
use crate::domain::time::lasting;
use crate::driver::Driver;
use crate::ports::{ClusterAdmin, NodeError};
use crate::update::event::{NodeResult, PlannedMember};
use crate::update::limits::NODE_CALL_TIMEOUT;
use crate::update::state::{NOT_BEGUN, PUT_OFF};

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A node that does not answer for so many looks is down, and its scavenge with it.
const SILENT_LOOKS: usize = 12;

/// The node writes how a scavenge ended a moment after the end.
const TOLD_WITHIN_LOOKS: usize = 6;

/// One that was told to stop ends within this, or has not heard it. A node that went down meanwhile is known by then.
const STOPS_WITHIN: Duration = Duration::from_secs(120);

/// A scavenge may take a night, or the next day as well.
const SCAVENGES_WITHIN: Duration = Duration::from_secs(36 * 3600);

impl Upkeep for Scavenge {
    fn begin(&self, driver: &Driver, member: &PlannedMember, _: Uuid, put_off: oneshot::Receiver<()>) -> Running {
        let order = Order {
            node: member.address.clone(),
            how: *self,
            sync_only: driver.state.results.values().any(|done| done.result == NodeResult::Updated),
            limit: driver.node_limit().unwrap_or(SCAVENGES_WITHIN),
        };
        let admin = driver.handle.admin.clone();
        Running::begin(async move { scavenge(&*admin, order, put_off).await })
    }

    fn leaves_the_node_serving(&self) -> bool {
        true
    }
}

/// What is to be done.
struct Order {
    node: Address,
    how: Scavenge,
    /// Another node of this update went before, and this one goes no further.
    sync_only: bool,
    /// It is stopped after this.
    limit: Duration,
}

/// Begins it, and follows it to its end. It is stopped where `put_off` says so.
async fn scavenge(admin: &dyn ClusterAdmin, order: Order, put_off: oneshot::Receiver<()>) -> RunResult {
    let node = &order.node;
    let id = match begun(admin, &order).await {
        Ok(id) => id,
        Err(done) => return done,
    };
    tracing::info!(%node, id, "scavenges");
    let is_put_off = async {
        if put_off.await.is_err() {
            pending::<()>().await;
        }
    };
    let stop = tokio::select! {
        answers = is_over(admin, node, &id) => {
            if !answers {
                return RunResult::new(Some("the node stopped answering".to_owned()), vec![]);
            }
            None
        }
        () = is_put_off => Some(PUT_OFF.to_owned()),
        () = sleep(order.limit) => Some(format!("its time limit of {} has passed", lasting(order.limit))),
    };
    if stop.is_some() {
        stop_it(admin, node, &id).await;
    }
    let Some(ended) = how_it_ended(admin, node, &id).await else {
        return RunResult::new(stop, vec!["the node does not say how its scavenge ended; its log does".to_owned()]);
    };
    let won = ended.won();
    let failed = stop.or_else(|| match ended.result.as_str() {
        "Success" => None,
        "Stopped" => Some("somebody stopped it".to_owned()),
        other => Some(ended.error.unwrap_or_else(|| other.to_owned())),
    });
    RunResult::new(failed, vec![won])
}

/// The id of the node's scavenge. One that runs already is as good as a new one: a worker that is gone may have begun it.
async fn begun(admin: &dyn ClusterAdmin, order: &Order) -> Result<String, RunResult> {
    let asked = timeout(NODE_CALL_TIMEOUT, admin.start_scavenge(&order.node, &order.how, order.sync_only)).await;
    let why = match asked {
        Ok(Ok(id)) => return Ok(id),
        Ok(Err(why)) => why,
        Err(_) => NodeError::TimedOut { node: order.node.clone(), after_ms: NODE_CALL_TIMEOUT.as_millis() as u64 },
    };
    if let Ok(Some(runs)) = admin.scavenge(&order.node).await {
        return Ok(runs);
    }
    let is_refused = matches!(why, NodeError::Status { status: 401 | 403 | 404, .. });
    let code = if is_refused { "it was refused" } else { NOT_BEGUN };
    Err(RunResult::new(Some(code.to_owned()), vec![why.to_string()]))
}

/// Waits until the node does not run that scavenge any more. `false`: the node does not answer.
async fn is_over(admin: &dyn ClusterAdmin, node: &Address, id: &str) -> bool {
    let mut silent = 0;
    while silent < SILENT_LOOKS {
        sleep(LOOK_EVERY).await;
        match admin.scavenge(node).await {
            Ok(Some(runs)) if runs == id => silent = 0,
            Ok(_) => return true,
            Err(_) => silent += 1,
        }
    }
    false
}

async fn stop_it(admin: &dyn ClusterAdmin, node: &Address, id: &str) {
    loop {
        match timeout(NODE_CALL_TIMEOUT, admin.stop_scavenge(node, id)).await {
            Ok(Ok(())) => {}
            Ok(Err(why)) => tracing::warn!(%node, id, %why, "the scavenge was told to stop"),
            Err(_) => tracing::warn!(%node, id, "the scavenge was told to stop, and the node did not answer"),
        }
        if timeout(STOPS_WITHIN, is_over(admin, node, id)).await.is_ok() {
            return;
        }
    }
}

async fn how_it_ended(admin: &dyn ClusterAdmin, node: &Address, id: &str) -> Option<Scavenged> {
    for _ in 0..TOLD_WITHIN_LOOKS {
        match admin.scavenged(node, id).await {
            Ok(Some(ended)) => return Some(ended),
            Ok(None) => {}
            Err(why) => tracing::warn!(%node, id, %why, "how the scavenge ended cannot be read yet"),
        }
        sleep(LOOK_EVERY).await;
    }
    None
}

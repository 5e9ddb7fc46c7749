//! Follows an update that a standing worker runs, and notices when no such worker is left.

use super::Foreground;
use super::interrupts::{self, Interrupt};
use crate::app::waiting_requests::is_served;
use crate::cli::failure::Failure;
use crate::cli::follow::{Follow, Follower};
use crate::cli::note;
use crate::domain::ids::ClusterName;
use crate::exit::Exit;
use crate::lease::HEARTBEAT_EVERY;

/// Follows the update as `start --wait` does, and returns its exit code. Returns `None` if no standing worker is left,
/// in which case the caller must run the update.
pub(super) async fn follow(
    foreground: &Foreground,
    cluster: &ClusterName,
    follower: &mut Follower,
    how: Follow,
) -> Result<Option<Exit>, Failure> {
    let (log, clock) = (foreground.log(), foreground.clock());
    follower.refresh(log, clock).await?;
    let interrupted = interrupts::wait_for(&foreground.interrupts, |interrupt| interrupt != Interrupt::None);
    let exit = tokio::select! {
        biased;
        exit = follower.follow_until(log, clock, how, interrupted) => exit?,
        () = workers_are_gone(foreground, cluster) => return Ok(None),
    };
    // The worker may have died in the last few seconds, so wait for one more heartbeat before leaving the update to it.
    let is_alive = if matches!(exit, Exit::Interrupted | Exit::TimedOut | Exit::Waiting) {
        follower.note("checking that the standing worker is alive");
        tokio::select! {
            biased;
            () = interrupts::wait_for(&foreground.interrupts, |interrupt| interrupt == Interrupt::Exit) => None,
            is_served = is_served(log, clock, cluster) => is_served,
        }
    } else {
        Some(true)
    };
    match is_alive {
        Some(true) => follower.conclude(log, clock, exit).await?,
        Some(false) => return Ok(None),
        None => {
            follower.close_display();
            note(&format!("cannot confirm that a worker runs the update; check: esdb-rollout status {}", how.update));
        }
    }
    Ok(Some(exit))
}

/// Completes once no worker serves the cluster. Unreadable heartbeats do not count, because they also stop during an
/// outage of the event store.
async fn workers_are_gone(foreground: &Foreground, cluster: &ClusterName) {
    loop {
        match is_served(foreground.log(), foreground.clock(), cluster).await {
            Some(true) => {}
            Some(false) => return,
            None => tokio::time::sleep(HEARTBEAT_EVERY).await,
        }
    }
}

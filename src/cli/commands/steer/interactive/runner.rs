//! Whether it falls to this process to run an update. A read that fails counts as no.

use std::time::Duration;

use super::{Control, or_no_offer};
use crate::app::admissions::recent_admissions;
use crate::app::follow_up::Resolved;
use crate::app::names::fresh_id;
use crate::cli::commands::steer::{POLL_INTERVAL, RESPONSE_TIMEOUT};
use crate::domain::ids::ClusterName;
use crate::event::{Event, UpdateRequested};
use crate::foreground::is_paused_by_an_operator;
use crate::lifecycle::state::Recorded;
use crate::store::heartbeats::running_worker;
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::update::follow_up::Meaning;

/// A process whose lease expires within this time is waited for. It has already missed a heartbeat, and a stored
/// command would wait almost as long for its response.
const EXPIRY_WAIT: Duration = RESPONSE_TIMEOUT.saturating_add(Duration::from_secs(2));

impl Control<'_> {
    /// The cluster, if the update waits for nothing but a process to run it once the command is recorded.
    pub(super) async fn cluster_to_run(&self, resolved: &Resolved) -> Option<ClusterName> {
        let cluster = resolved.subject.cluster()?;
        if !self.is_alone(cluster).await {
            return None;
        }

        let affected = resolved.affected();
        let runs_here = match &resolved.resolution.meaning {
            Meaning::Submit(follow_up) => self.can_start(&follow_up.request).await,
            Meaning::Append(command) | Meaning::Continue { resume: Some(command), .. } => {
                self.only_needs_to_run(&self.with_command(affected, command)).await
            }
            Meaning::Continue { resume: None, .. } => self.only_needs_to_run(affected).await,
            Meaning::Refuse(_) => false,
        };
        runs_here.then(|| cluster.clone())
    }

    /// Whether the cluster is configured here, and no standing worker is configured or running.
    pub(super) async fn is_alone(&self, cluster: &ClusterName) -> bool {
        if self.client.config.standing_worker || !self.client.config.clusters.contains_key(cluster) {
            return false;
        }
        matches!(or_no_offer(running_worker(self.client.log, cluster, self.client.clock.wall()).await), Some(None))
    }

    async fn only_needs_to_run(&self, tracked: &Tracked) -> bool {
        let state = tracked.state();
        if state.end.is_some() {
            return false;
        }
        if state.holder.is_some() {
            return self.read_after_expiry(tracked).await.status(tracked, None, self.client.clock).only_needs_apply;
        }
        if state.cancelled.is_some() || is_paused_by_an_operator(state) {
            return false;
        }

        let Some(request) = &state.request else { return false };
        self.can_start(request).await
    }

    /// Whether a request that no worker has picked up would start now.
    async fn can_start(&self, request: &UpdateRequested) -> bool {
        let Some(admitted) = or_no_offer(recent_admissions(self.client.log, &request.cluster, 1).await) else {
            return false;
        };
        let Some(active) = admitted.active else { return true };

        let Some(active) = or_no_offer(self.client.read(active).await) else { return false };
        if active.state().end.is_some() {
            return true;
        }
        request.supersedes == Some(active.update) && self.read_after_expiry(&active).await.heard.silent.is_some()
    }

    /// Reads the update's status. If its lease is about to expire, waits for that or a heartbeat.
    pub(super) async fn read_after_expiry(&self, tracked: &Tracked) -> StatusReader {
        let mut reader = self.reader.lock().await;
        loop {
            reader.poll_or_log(tracked, self.client.log, self.client.clock).await;
            let is_decided = reader.heard.silent.is_some() || reader.heard.store_away.is_some();
            if is_decided || !reader.expires_by(self.client.clock.now().after(EXPIRY_WAIT)) {
                return reader.clone();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The update as it would be once `command` is recorded.
    fn with_command(&self, tracked: &Tracked, command: &Event) -> Tracked {
        let revision = tracked.history.next_revision();
        let entry =
            Recorded::new(revision, fresh_id(), self.client.clock.wall(), self.client.clock.now(), command.clone());
        let mut changed = tracked.clone();
        changed.history.push(entry);
        changed
    }
}

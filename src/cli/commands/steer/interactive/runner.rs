//! Whether it falls to this process to run an update. A read that fails counts as no.

use std::time::Duration;

use super::{Control, or_no_offer};
use crate::app::admissions::recent_admissions;
use crate::app::follow_up::Resolved;
use crate::app::names::fresh_id;
use crate::app::tracked::Tracked;
use crate::cli::commands::steer::{POLL_INTERVAL, RESPONSE_TIMEOUT, is_apply_gone};
use crate::domain::ids::ClusterName;
use crate::event::{Event, UpdateRequested};
use crate::foreground::is_paused_by_an_operator;
use crate::lifecycle::state::{Recorded, State};
use crate::store::heartbeats::has_no_standing_worker;
use crate::update::follow_up::Meaning;
use crate::views::hearing::Hearing;
use crate::views::trouble::LiveObservations;
use crate::worker::listen;

/// An `apply` whose lease expires within this time is waited for. It has already missed a heartbeat, and a stored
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

    /// Whether the cluster is configured here, and no standing worker is configured or was heard recently.
    pub(super) async fn is_alone(&self, cluster: &ClusterName) -> bool {
        if self.config.standing_worker || !self.config.clusters.contains_key(cluster) {
            return false;
        }
        has_no_standing_worker(self.log, cluster, self.clock.wall()).await
    }

    async fn only_needs_to_run(&self, tracked: &Tracked) -> bool {
        let state = tracked.state();
        if state.end.is_some() {
            return false;
        }
        if state.holder.is_some() {
            let heard = self.holder_after_expiry(state).await;
            return is_apply_gone(&heard) && tracked.account(&heard, self.clock).only_needs_apply();
        }
        if state.cancelled.is_some() || is_paused_by_an_operator(state) {
            return false;
        }

        let Some(request) = &state.request else { return false };
        self.can_start(request).await
    }

    /// Whether a request that no worker has picked up would start now.
    async fn can_start(&self, request: &UpdateRequested) -> bool {
        let Some(admitted) = or_no_offer(recent_admissions(self.log, &request.cluster, 1).await) else { return false };
        let Some(active) = admitted.active else { return true };

        let Some(active) = or_no_offer(Tracked::read(self.log, self.clock, active).await) else { return false };
        if active.state().end.is_some() {
            return true;
        }
        request.supersedes == Some(active.update) && is_apply_gone(&self.holder_after_expiry(active.state()).await)
    }

    /// The state of the lease holder. If the lease of an `apply` is about to expire, waits for that or a heartbeat.
    pub(super) async fn holder_after_expiry(&self, state: &State) -> LiveObservations {
        let Some(holder) = &state.holder else { return LiveObservations::default() };

        let mut last = self.holder.lock().await;
        last.take_if(|monitor| monitor.incarnation() != holder.incarnation);
        let monitor = last.get_or_insert_with(|| Hearing::of(holder, self.clock.now()));
        loop {
            listen(monitor, self.log, self.clock).await;
            let now = self.clock.now();
            let heard = monitor.heard(now);
            let expires_soon = monitor.silent(now.after(EXPIRY_WAIT)).is_some();
            if !heard.is_foreground() || heard.silent.is_some() || !expires_soon {
                return heard;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The update as it would be once `command` is recorded.
    fn with_command(&self, tracked: &Tracked, command: &Event) -> Tracked {
        let revision = tracked.history.next_revision();
        let entry = Recorded::new(revision, fresh_id(), self.clock.wall(), self.clock.now(), command.clone());
        let mut changed = tracked.clone();
        changed.history.push(entry);
        changed
    }
}

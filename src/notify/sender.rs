//! Delivers the notifications for one cluster to one channel, independently of other channels.
//!
//! One worker is responsible for a message: the worker that has claimed it or, without a claim, the lease holder.
//! Another worker takes over if the responsible worker is unresponsive. The sender claims the message in the checkpoint
//! first, so that two workers never start together, and records the delivery afterwards. A crash between those writes
//! causes at most one duplicate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::checkpoint::{Checkpoint, Due};
use super::checkpoint_store::CheckpointStore;
use super::late_resolution::LateResolution;
use super::liveness::LivenessCheck;
use super::message::Message;
use super::publisher::{ClusterView, UpdateView};
use super::receiver::{NotTaken, Receiver, take_in_time};
use super::snapshot::{Snapshot, WorkerProcess};
use super::{Successor, retry};
use crate::config::notify::Occasion;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::reason::{QUORUM_LOST, STORE_AWAY, VOTER_DOWN};
use crate::domain::time::Moment;
use crate::lease::{HEARTBEAT_EVERY, LEASE};
use crate::ports::{AppendError, Clock, EventLog, ReadError};
use crate::store::reads::read_history;
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::views::notice::Notice;
use crate::views::status::is_of_the_cluster;
use crate::worker::{ClusterHandle, ClusterPoller};

/// The interval between checks for a due notification. A notification can become due without a new event.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// If the claim cannot be written for this long, the responsible worker sends the message without a stored claim.
const UNRECORDED_SEND_DELAY: Duration = Duration::from_secs(10);

/// How long the other workers wait for a live lease holder to claim a message before they take over. They also retry
/// a failing claim for this long before they send the message without a stored claim.
const STANDBY_DELAY: Duration = Duration::from_mins(2);

/// How long the other workers wait for a live worker that has claimed a message. The limit is needed because that
/// worker may be unable to reach the receiver.
const CLAIM_TIMEOUT: Duration = Duration::from_mins(5);

/// An update that ended longer ago than this is not reported, unless it is the cluster's latest update and its end
/// raises an alert.
const MAX_REPORT_AGE: Duration = Duration::from_hours(24);

/// A channel that has missed updates is notified only about this many of the latest.
const MAX_BACKLOG: usize = 5;

/// The delivery loop for one channel and one cluster.
pub(super) struct ChannelSender {
    pub cluster: ClusterName,
    pub name: String,
    pub to: Arc<dyn Receiver>,
    pub on: BTreeSet<Occasion>,
    pub log: Arc<dyn EventLog>,
    pub clock: Arc<dyn Clock>,
    pub store: CheckpointStore,
    pub view: watch::Receiver<ClusterView>,
    /// The cluster's nodes, if this notifier polls them.
    pub handle: Option<ClusterHandle>,
    pub successor: Successor,
}

/// A due notification and the state of its delivery.
struct Delivery {
    update: UpdateId,
    due: Due,
    /// The key of the problem. A different problem is a separate alert.
    key: Option<String>,
    since: Moment,
    attempts: u32,
    next_attempt: Moment,
    /// Since when this process has been unable to record its claim.
    claim_failing: Option<Moment>,
    claimed: bool,
    liveness: Option<LivenessCheck>,
}

impl Delivery {
    fn new(snapshot: &Snapshot, due: Due, now: Moment) -> Self {
        Self {
            update: snapshot.update,
            due,
            key: Self::key(snapshot, due),
            since: now,
            attempts: 0,
            next_attempt: now,
            claim_failing: None,
            claimed: false,
            liveness: None,
        }
    }

    /// Continues the `previous` delivery if the same notification is still due, and otherwise starts a new one.
    fn continue_or_start(previous: Option<Self>, snapshot: &Snapshot, due: Due, now: Moment) -> Self {
        let fresh = Self::new(snapshot, due, now);
        let Some(previous) = previous else { return fresh };
        if previous.update != fresh.update || previous.due != fresh.due {
            return fresh;
        }
        if previous.key == fresh.key {
            return previous;
        }

        // The problem has changed, but the timers keep running because the alert is still outstanding.
        Self { since: previous.since, claim_failing: previous.claim_failing, liveness: previous.liveness, ..fresh }
    }

    fn key(snapshot: &Snapshot, due: Due) -> Option<String> {
        if due != Due::NeedsPerson {
            return None;
        }
        snapshot.problem.as_ref().map(|problem| problem.key.clone())
    }
}

impl ChannelSender {
    /// Sends notifications until the watcher stops, then sends those that are still due.
    pub async fn run(mut self) {
        let mut delivery: Option<Delivery> = None;
        // A cached snapshot of an update that is no longer active.
        let mut past: Option<Arc<UpdateView>> = None;
        let mut holder: Option<WorkerProcess> = None;
        let mut late_resolutions = JoinSet::new();
        loop {
            let view = self.view.borrow_and_update().clone();
            let is_last = self.view.has_changed().is_err();
            let is_last_chance = is_last && matches!(self.successor, Successor::None { .. });
            let seen = self.next_update(&view, &mut past).await;

            // After a takeover, reload the checkpoint, which the previous lease holder may have advanced.
            let current_holder = seen.as_ref().and_then(|seen| seen.snapshot.holder.clone());
            if current_holder.is_some() && current_holder != holder && self.store.read().await.is_ok() {
                holder = current_holder;
                continue;
            }

            match seen.as_ref().and_then(|seen| self.due(seen, is_last_chance)) {
                Some((snapshot, due)) => {
                    let mut current = Delivery::continue_or_start(delivery.take(), &snapshot, due, self.clock.now());
                    if self.deliver(&mut current, &snapshot).await {
                        continue;
                    }
                    delivery = Some(current);
                }
                None => delivery = None,
            }

            let keeps_retrying = is_last_chance && delivery.is_some();
            if is_last && !keeps_retrying {
                return;
            }

            self.start_late_resolutions(&mut late_resolutions);
            let all_sent = self.store.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.ended);
            let is_idle = all_sent && self.store.is_saved() && view.active_id.is_none();
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL), if !is_idle || is_last => {}
                // This also fires when the watcher stops, which leads to one last pass.
                _ = self.view.changed(), if !is_last => {}
            }
        }
    }

    fn start_late_resolutions(&mut self, running: &mut JoinSet<()>) {
        while let Some(ended) = running.try_join_next() {
            if let Err(error) = ended {
                tracing::error!(receiver = self.name, %error, "cannot resolve an incident; resolve it by hand");
            }
        }

        for open in self.store.take_never_stored() {
            if self.on.contains(&Occasion::GoesOn) {
                let resolution = LateResolution {
                    cluster: self.cluster.clone(),
                    channel: self.name.clone(),
                    to: self.to.clone(),
                    log: self.log.clone(),
                    clock: self.clock.clone(),
                    me: self.store.me(),
                    poller: self.handle.as_ref().map(ClusterPoller::of_handle),
                };
                running.spawn(resolution.run(open));
            }
        }
    }

    /// The next notification, and the snapshot with the problem that it is about.
    fn due(&self, seen: &UpdateView, is_last_chance: bool) -> Option<(Snapshot, Due)> {
        let checkpoint = self.store.checkpoint.as_ref()?;
        let now = self.clock.now();

        let has_lasted = |problem: &Notice| {
            // Without a worker, a problem of the update cannot clear. A short outage of a member still can.
            let cannot_clear = is_last_chance && !is_of_the_cluster(&problem.code);
            let appeared = seen.since.get(&problem.key).copied().unwrap_or(now);
            cannot_clear || now.since(appeared) >= problem.delay
        };
        // The alert about the quorum names the voters that are down, and the event store recovers later than the quorum.
        let is_covered = |problem: &Notice| match problem.code.as_str() {
            VOTER_DOWN => seen.snapshot.problems().any(|other| other.code == QUORUM_LOST),
            STORE_AWAY => checkpoint.has_sent(QUORUM_LOST),
            _ => false,
        };
        let mut problems = seen.snapshot.problems().filter(|problem| !is_covered(problem));
        let unsent = problems.find(|problem| !checkpoint.has_sent(&problem.key) && has_lasted(problem));

        let problem = unsent.or(seen.snapshot.problem.as_ref()).cloned();
        let snapshot = Snapshot { problem, ..seen.snapshot.clone() };
        let due = checkpoint.due(&snapshot, unsent.is_some(), now.since(seen.changed))?;
        Some((snapshot, due))
    }

    /// The update to report on: the checkpoint's update until its end has been sent, then the next admitted one.
    /// Returns `None` if every update has been reported, or if the next one cannot be read yet.
    async fn next_update(&mut self, view: &ClusterView, past: &mut Option<Arc<UpdateView>>) -> Option<Arc<UpdateView>> {
        let admitted = view.admitted.as_ref()?;
        self.store.flush().await;
        if self.store.checkpoint.is_none() && !self.initialize(admitted, view.active_id).await {
            return None;
        }

        loop {
            let checkpoint = self.store.checkpoint.as_ref()?;
            let update = first_unreported(checkpoint, admitted)?;
            if checkpoint.update != Some(update) {
                self.store.skip_to(checkpoint.start_of(update));
            }

            if view.active_id == Some(update) {
                *past = None;
                return view.active.clone().filter(|seen| seen.snapshot.update == update);
            }

            if past.as_ref().is_none_or(|seen| seen.snapshot.update != update) {
                *past = match self.read_past(update).await {
                    Ok(seen) => Some(Arc::new(seen)),
                    Err(ReadError::Unavailable { .. }) => return None,
                    Err(ReadError::Denied { .. } | ReadError::Refused { .. }) => None,
                };
            }
            let is_latest = admitted.last() == Some(&update);
            if let Some(seen) = past
                && self.is_reportable(&seen.snapshot, is_latest)
            {
                return Some(seen.clone());
            }

            // Skip an update that is unreadable, never ended, or ended too long ago.
            let checkpoint = self.store.checkpoint.as_ref()?;
            self.store.skip_to(checkpoint.end_of(Some(update)));
        }
    }

    /// Whether to report an update that is no longer active.
    fn is_reportable(&self, snapshot: &Snapshot, is_latest: bool) -> bool {
        let Some(ended) = snapshot.ended else { return false };
        let age = self.clock.wall().duration_since(ended).as_secs_f64();
        let raises_alert = is_latest && snapshot.findings.alert_key.is_some();
        raises_alert || age < MAX_REPORT_AGE.as_secs_f64()
    }

    /// Loads the checkpoint, or creates one that skips all past updates. Returns false if the event store is
    /// unavailable.
    async fn initialize(&mut self, admitted: &[UpdateId], active: Option<UpdateId>) -> bool {
        match self.store.read().await {
            Ok(Some(_)) => return true,
            Ok(None) => {}
            Err(error @ ReadError::Unavailable { .. }) => {
                tracing::debug!(receiver = self.name, %error, "cannot read the notification checkpoint yet");
                return false;
            }
            Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => tracing::warn!(
                receiver = self.name, %error,
                "cannot access the notification checkpoint, so notifications are repeated by each worker and after a restart; give the workers' user read and write permission on that stream"
            ),
        }

        let last_inactive = admitted.iter().rev().find(|update| Some(**update) != active);
        self.store.save(Checkpoint::default().end_of(last_inactive.copied())).await;
        true
    }

    async fn read_past(&self, update: UpdateId) -> Result<UpdateView, ReadError> {
        let now = self.clock.now();
        let tracked = Tracked { update, history: read_history(&*self.log, update, now).await? };
        let mut reader = StatusReader::default();
        reader.poll_or_log(&tracked, &*self.log, &*self.clock).await;

        let snapshot = Snapshot::of(&self.cluster, &tracked.history, reader.status(&tracked, None, &*self.clock));
        Ok(UpdateView { snapshot, since: Default::default(), changed: now })
    }

    /// Makes a delivery attempt if one is due. Returns whether the message is finished: sent, skipped or dropped.
    async fn deliver(&mut self, delivery: &mut Delivery, snapshot: &Snapshot) -> bool {
        let due = delivery.due;
        if !self.is_subscribed(due, snapshot) {
            self.skip(due, snapshot).await;
            return true;
        }
        if self.clock.now() < delivery.next_attempt {
            return false;
        }

        if delivery.attempts > 0 && !self.holds_claim(snapshot.update).await {
            *delivery = Delivery::new(snapshot, due, delivery.since);
            return false;
        }
        if !delivery.claimed && !self.claim(delivery, snapshot).await {
            return false;
        }

        let Some(checkpoint) = self.store.checkpoint.clone() else { return false };
        if due == Due::GoesOn && !self.is_still_resolved(&checkpoint, snapshot) {
            return false;
        }

        let message = Message::of(due, snapshot, &checkpoint, self.clock.wall());
        let receiver = self.name.as_str();
        let update = snapshot.update;
        match take_in_time(&*self.to, &message).await {
            Ok(answer) => {
                tracing::info!(receiver, %update, moment = message.moment, answer, "notification sent");
                self.store.save(checkpoint.sent(due, snapshot)).await;
                true
            }
            Err(NotTaken::Later { found, after }) => {
                delivery.attempts += 1;
                let backoff = retry::backoff(delivery.attempts, after);
                delivery.next_attempt = self.clock.now().after(backoff);
                tracing::warn!(receiver, %update, moment = message.moment, found, again_in = ?backoff, "notification failed; will retry");

                let is_exhausted = retry::is_exhausted(due, delivery.attempts);
                if is_exhausted {
                    tracing::error!(receiver, %update, moment = message.moment, "notification dropped after too many attempts");
                }
                // Drop a failing `started` notification rather than delay an alert.
                let delays_an_alert = due == Due::Started && snapshot.problem.is_some();
                let is_dropped = is_exhausted || delays_an_alert;
                if is_dropped {
                    self.store.save(checkpoint.sent(due, snapshot)).await;
                }
                is_dropped
            }
            Err(NotTaken::Never(found)) => {
                tracing::error!(
                    receiver, %update, moment = message.moment, found,
                    "notification rejected; correct the channel's configuration, then test it with `esdb-rollout notify test`"
                );
                self.store.save(checkpoint.sent(due, snapshot)).await;
                true
            }
        }
    }

    /// Whether the channel receives this notification. An end that raises an alert also counts as an alert.
    fn is_subscribed(&self, due: Due, snapshot: &Snapshot) -> bool {
        // A standing worker has its own alert for this. Only this message can resolve the update's incidents, though.
        let has_no_incidents = self.store.checkpoint.as_ref().is_none_or(|checkpoint| checkpoint.trouble.is_none());
        let is_alerted_anyway =
            matches!(self.successor, Successor::Expected) && self.on.contains(&Occasion::NeedsPerson);
        if due == Due::Ended && snapshot.is_rejected_booking && is_alerted_anyway && has_no_incidents {
            return false;
        }

        let raises_alert = due == Due::Ended && snapshot.findings.alert_key.is_some();
        self.on.contains(&due.occasion()) || (raises_alert && self.on.contains(&Occasion::NeedsPerson))
    }

    /// Whether the latest snapshot resolves the same incidents. A claim takes seconds if the problem has just returned.
    fn is_still_resolved(&self, checkpoint: &Checkpoint, snapshot: &Snapshot) -> bool {
        let latest = self.view.borrow().active.clone();
        latest.is_some_and(|latest| checkpoint.resolved(&latest.snapshot).eq(checkpoint.resolved(snapshot)))
    }

    /// Advances the checkpoint past a notification that the channel has not subscribed to.
    async fn skip(&mut self, due: Due, snapshot: &Snapshot) {
        if let Some(checkpoint) = self.store.checkpoint.clone() {
            let checkpoint = checkpoint.sending(due, snapshot, &self.store.me()).sent(due, snapshot);
            self.store.save(checkpoint).await;
        }
    }

    /// Whether this process still holds the claim after a failed attempt.
    async fn holds_claim(&mut self, update: UpdateId) -> bool {
        // While the event store is unavailable, no other worker can record a claim.
        if self.store.read().await.is_err() {
            return true;
        }

        let Some(checkpoint) = &self.store.checkpoint else { return false };
        let Some(claim) = &checkpoint.sending else { return false };
        checkpoint.update == Some(update) && claim.incarnation == self.store.me().incarnation
    }

    /// Claims the message if this process is responsible for it or has waited long enough. Returns whether it may send.
    async fn claim(&mut self, delivery: &mut Delivery, snapshot: &Snapshot) -> bool {
        let waited = self.clock.now().since(delivery.since);
        let is_responsible = self.is_responsible(delivery, snapshot).await;
        let is_claimed = self.store.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.sending.is_some());
        let timeout = if is_claimed { CLAIM_TIMEOUT } else { STANDBY_DELAY };
        if !is_responsible && waited < timeout {
            // The responsible worker may have sent it by now.
            if self.store.read().await.is_err() {
                delivery.claim_failing.get_or_insert(self.clock.now());
            }
            return false;
        }

        let started = self.clock.now();
        match self.store.claim(delivery.due, snapshot).await {
            Ok(()) => delivery.claimed = true,
            Err(AppendError::Conflict { .. }) => {
                // Another worker has claimed or sent the message first.
                if let Err(error) = self.store.read().await {
                    tracing::debug!(receiver = self.name, %error, "cannot read the notification checkpoint");
                }
            }
            Err(error) => {
                tracing::debug!(receiver = self.name, %error, "cannot claim the notification in its checkpoint");
                let failing_since = *delivery.claim_failing.get_or_insert(started);
                if self.clock.now().since(failing_since) >= unrecorded_send_delay(snapshot, is_responsible) {
                    self.store.claim_in_memory(delivery.due, snapshot);
                    delivery.claimed = true;
                }
            }
        }
        delivery.claimed
    }

    /// Whether this process should send the message. The responsible worker is the claimant or, without a claim, the
    /// lease holder. Returns true if the responsible worker is this one or is unresponsive.
    async fn is_responsible(&mut self, delivery: &mut Delivery, snapshot: &Snapshot) -> bool {
        let claim = self.store.checkpoint.as_ref().and_then(|checkpoint| checkpoint.sending.as_ref());
        let responsible = match (claim, &snapshot.holder) {
            (Some(claim), _) => WorkerProcess { worker: claim.worker.clone(), incarnation: claim.incarnation },
            (None, Some(holder)) => holder.clone(),
            (None, None) => return true,
        };
        // Worker names are unique among live processes, so that is this process or its dead predecessor.
        if responsible.worker == self.store.me().worker {
            return true;
        }

        if delivery.liveness.as_ref().is_none_or(|liveness| !liveness.is_for(&responsible)) {
            delivery.liveness = Some(LivenessCheck::to(&responsible, self.clock.now()));
        }
        match &mut delivery.liveness {
            Some(liveness) => liveness.silent_for(&*self.log, &*self.clock, HEARTBEAT_EVERY).await >= LEASE,
            None => false,
        }
    }
}

/// The admitted update whose end is the next to be sent, if there is one.
fn first_unreported(checkpoint: &Checkpoint, admitted: &[UpdateId]) -> Option<UpdateId> {
    let backlog_start = admitted.len().saturating_sub(MAX_BACKLOG);
    let Some(update) = checkpoint.update else { return admitted.get(backlog_start).copied() };
    let Some(position) = admitted.iter().position(|other| *other == update) else {
        // The log was restored, and no longer has the checkpoint's update.
        return admitted.last().copied();
    };

    if !checkpoint.ended {
        return Some(update);
    }
    admitted.get(backlog_start.max(position + 1)).copied()
}

/// How long a claim must have been failing before the message is sent without a stored one.
fn unrecorded_send_delay(snapshot: &Snapshot, is_responsible: bool) -> Duration {
    if !is_responsible {
        return STANDBY_DELAY;
    }

    // Without a quorum the claim cannot succeed, unless the event store is another cluster.
    let is_quorum_lost = snapshot.problem.as_ref().is_some_and(|problem| problem.code == QUORUM_LOST);
    if is_quorum_lost { Duration::ZERO } else { UNRECORDED_SEND_DELAY }
}

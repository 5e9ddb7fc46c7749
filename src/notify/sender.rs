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
use crate::domain::time::Moment;
use crate::lease::{HEARTBEAT_EVERY, LEASE};
use crate::ports::{AppendError, Clock, EventLog, ReadError};
use crate::views::notice::Notice;
use crate::views::status::{QUORUM_LOST, VOTER_DOWN, is_of_the_cluster};
use crate::views::trouble::{Heard, STORE_AWAY};
use crate::worker::{ClusterHandle, ClusterPoller, read_history};

/// The interval between checks for a due notification. A notification can become due without a new event.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// If the claim cannot be written for this long, the responsible worker sends the message without a stored claim.
const UNRECORDED_SEND_DELAY: Duration = Duration::from_secs(10);

/// How long the other workers wait for a live lease holder to claim a message before they take over. They also retry
/// a failing claim for this long before they send the message without a stored claim.
const STANDBY_DELAY: Duration = Duration::from_secs(120);

/// How long the other workers wait for a live worker that has claimed a message. The limit is needed because that
/// worker may be unable to reach the receiver.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(300);

/// An update that ended longer ago than this is not reported, unless it is the cluster's latest update and its end
/// raises an alert.
const MAX_REPORT_AGE: Duration = Duration::from_secs(24 * 3600);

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
        let (update, key) = (snapshot.update, Self::key(snapshot, due));
        Self {
            update,
            due,
            key,
            since: now,
            attempts: 0,
            next_attempt: now,
            claim_failing: None,
            claimed: false,
            liveness: None,
        }
    }

    fn key(snapshot: &Snapshot, due: Due) -> Option<String> {
        snapshot.problem.as_ref().filter(|_| due == Due::NeedsPerson).map(|problem| problem.key.clone())
    }

    fn is(&self, snapshot: &Snapshot, due: Due) -> bool {
        self.due == due && self.update == snapshot.update && self.key == Self::key(snapshot, due)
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
                    let now = self.clock.now();
                    let mut current = match delivery.take() {
                        Some(delivery) if delivery.is(&snapshot, due) => delivery,
                        // The problem has changed, but the timers keep running because the alert is still outstanding.
                        Some(Delivery { update, due: before, since, claim_failing, liveness, .. })
                            if (update, before) == (snapshot.update, due) =>
                        {
                            Delivery { since, claim_failing, liveness, ..Delivery::new(&snapshot, due, now) }
                        }
                        Some(_) | None => Delivery::new(&snapshot, due, now),
                    };
                    if self.deliver(&mut current, &snapshot).await {
                        continue;
                    }
                    delivery = Some(current);
                }
                None => delivery = None,
            }
            if is_last && !(is_last_chance && delivery.is_some()) {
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
        let (checkpoint, now) = (self.store.checkpoint.as_ref()?, self.clock.now());
        let lasted = |problem: &Notice| {
            // Without a worker, a problem of the update cannot clear. A short outage of a member still can.
            let is_lasting = is_last_chance && !is_of_the_cluster(&problem.code);
            let lasted = now.since(seen.since.get(&problem.key).copied().unwrap_or(now));
            if is_lasting { lasted.max(problem.delay) } else { lasted }
        };
        // The alert about the quorum names the voters that are down, and the event store recovers later than the quorum.
        let is_covered = |problem: &Notice| match problem.code.as_str() {
            VOTER_DOWN => seen.snapshot.problems().any(|other| other.code == QUORUM_LOST),
            STORE_AWAY => checkpoint.has_sent(QUORUM_LOST),
            _ => false,
        };
        let mut problems = seen.snapshot.problems().filter(|problem| !is_covered(problem));
        let unsent = problems.find(|p| !checkpoint.has_sent(&p.key) && lasted(p) >= p.delay);
        let problem = unsent.or(seen.snapshot.problem.as_ref()).cloned();
        let snapshot = Snapshot { problem, ..seen.snapshot.clone() };
        let due = checkpoint.due(&snapshot, unsent.is_some(), now.since(seen.changed))?;
        Some((snapshot, due))
    }

    /// The update to report on: the checkpoint's update until its end has been sent, then the next admitted one.
    async fn next_update(&mut self, view: &ClusterView, past: &mut Option<Arc<UpdateView>>) -> Option<Arc<UpdateView>> {
        let admitted = view.admitted.as_ref()?;
        self.store.flush().await;
        if self.store.checkpoint.is_none() && !self.initialize(admitted, view.active_id).await {
            return None;
        }
        loop {
            let checkpoint = self.store.checkpoint.as_ref()?;
            let at = checkpoint.update.and_then(|update| admitted.iter().position(|other| *other == update));
            let update = match (at, checkpoint.ended) {
                (Some(at), false) => admitted[at],
                (Some(at), true) => *admitted.get((at + 1).max(admitted.len().saturating_sub(MAX_BACKLOG)))?,
                // There has been no update yet, or the log was restored and no longer has the checkpoint's update.
                (None, _) => *admitted.get(admitted.len().saturating_sub(if checkpoint.update.is_none() {
                    MAX_BACKLOG
                } else {
                    1
                }))?,
            };
            if checkpoint.update != Some(update) {
                self.store.skip_to(checkpoint.start_of(update));
            }
            if view.active_id == Some(update) {
                *past = None;
                return view.active.clone().filter(|seen| seen.snapshot.update == update);
            }
            if past.as_ref().is_none_or(|seen| seen.snapshot.update != update) {
                *past = match self.read_past(update).await {
                    Err(ReadError::Unavailable { .. }) => return None,
                    found => found.ok().map(Arc::new),
                };
            }
            let is_last = admitted.last() == Some(&update);
            let is_reportable = |seen: &UpdateView| {
                let age = seen.snapshot.ended.map(|at| self.clock.wall().duration_since(at).as_secs_f64());
                let raises_alert = is_last && seen.snapshot.findings.alert_key.is_some();
                age.is_some_and(|age| raises_alert || age < MAX_REPORT_AGE.as_secs_f64())
            };
            if let Some(seen) = past.as_ref().filter(|seen| is_reportable(seen)) {
                return Some(seen.clone());
            }
            // Skip an update that is unreadable, never ended, or ended too long ago.
            self.store.skip_to(self.store.checkpoint.as_ref()?.end_of(Some(update)));
        }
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
        let old = admitted.iter().rev().find(|update| Some(**update) != active);
        self.store.save(Checkpoint::default().end_of(old.copied())).await;
        true
    }

    async fn read_past(&self, update: UpdateId) -> Result<UpdateView, ReadError> {
        let now = self.clock.now();
        let history = read_history(&*self.log, update, now).await?;
        let snapshot = Snapshot::of(update, &self.cluster, &history, &Heard::default(), self.clock.wall());
        Ok(UpdateView { snapshot, since: Default::default(), changed: now })
    }

    /// Makes a delivery attempt if one is due. Returns whether the message is finished: sent, skipped or dropped.
    async fn deliver(&mut self, delivery: &mut Delivery, snapshot: &Snapshot) -> bool {
        let due = delivery.due;
        let raises_alert = due == Due::Ended && snapshot.findings.alert_key.is_some();
        if !(self.on.contains(&due.occasion()) || raises_alert && self.on.contains(&Occasion::NeedsPerson)) {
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
        let (receiver, update) = (self.name.as_str(), snapshot.update);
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
                let given_up = retry::is_exhausted(due, delivery.attempts);
                // Drop a failing `started` notification rather than delay an alert.
                let overtaken = due == Due::Started && snapshot.problem.is_some();
                if given_up {
                    tracing::error!(receiver, %update, moment = message.moment, "notification dropped after too many attempts");
                }
                if given_up || overtaken {
                    self.store.save(checkpoint.sent(due, snapshot)).await;
                }
                given_up || overtaken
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
        let me = self.store.me();
        let ours = |checkpoint: &Checkpoint| {
            checkpoint.sending.as_ref().is_some_and(|sending| sending.incarnation == me.incarnation)
        };
        self.store.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.update == Some(update) && ours(checkpoint))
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
                let claim_failing = self.clock.now().since(*delivery.claim_failing.get_or_insert(started));
                // Without a quorum the claim cannot succeed, unless the event store is another cluster.
                let timeout = match snapshot.problem.as_ref().filter(|problem| problem.code == QUORUM_LOST) {
                    _ if !is_responsible => STANDBY_DELAY,
                    Some(_) => Duration::ZERO,
                    None => UNRECORDED_SEND_DELAY,
                };
                if claim_failing >= timeout {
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
        let claimant = self.store.checkpoint.as_ref().and_then(|checkpoint| checkpoint.sending.as_ref());
        let claimant =
            claimant.map(|sending| WorkerProcess { worker: sending.worker.clone(), incarnation: sending.incarnation });
        let Some(other) = claimant.or_else(|| snapshot.holder.clone()) else { return true };
        // Worker names are unique among live processes, so `other` is this process or its dead predecessor.
        if other.worker == self.store.me().worker {
            return true;
        }
        if delivery.liveness.as_ref().is_none_or(|liveness| !liveness.is_for(&other)) {
            delivery.liveness = Some(LivenessCheck::to(&other, self.clock.now()));
        }
        match &mut delivery.liveness {
            Some(liveness) => liveness.silent_for(&*self.log, &*self.clock, HEARTBEAT_EVERY).await >= LEASE,
            None => false,
        }
    }
}

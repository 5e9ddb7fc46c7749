//! Delivers the notifications for one cluster to one channel, independently of other channels.
//!
//! Only one worker sends: the one that has claimed the message, or else the lease holder. Another worker steps in if
//! that one is unresponsive. The sender claims the message in the checkpoint first, so that two workers never start
//! together, and records the delivery afterwards. A crash between those writes causes at most one duplicate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::desk::Desk;
use super::ears::HeartbeatListener;
use super::eyes::{UpdateSeen, UpdatesSeen};
use super::message::Message;
use super::receiver::{NotTaken, Receiver};
use super::standing::{Process, Standing};
use super::told::{Due, Told};
use crate::config::notify::Occasion;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::time::Moment;
use crate::lease::{HEARTBEAT_EVERY, LEASE};
use crate::ports::{AppendError, Clock, EventLog, ReadError};
use crate::views::trouble::Heard;
use crate::worker::read_history;

/// The interval between checks for a due notification. Some become due with time alone.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The timeout for one delivery attempt. Each transport also has a shorter timeout of its own.
const TAKEN_WITHIN: Duration = Duration::from_secs(30);

/// Rest after the first try that came to nothing; each later one is twice as long.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The longest rest between two tries.
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(5 * 60);

/// Tries of a message that waits for nobody. A person who is needed is called for as long as that is so.
const TRIES_MAX: u32 = 20;

/// If the event store rejects the claim for this long, the responsible worker sends without recording it.
const UNWRITTEN_AFTER: Duration = Duration::from_secs(10);

/// Other workers wait this long before they send without a claim, or in place of a live worker that has not claimed.
const OTHERS_AFTER: Duration = Duration::from_secs(120);

/// How long other workers wait for a live worker that has claimed the message. It may be unable to reach the receiver.
const BEGUN_AFTER: Duration = Duration::from_secs(300);

/// An update that ended longer ago than this is not reported, unless it is the latest and its end raises an alert.
const NEWS_FOR: Duration = Duration::from_secs(24 * 3600);

/// The delivery loop for one channel and one cluster.
pub(super) struct Courier {
    pub cluster: ClusterName,
    pub name: String,
    pub to: Arc<dyn Receiver>,
    pub on: BTreeSet<Occasion>,
    pub log: Arc<dyn EventLog>,
    pub clock: Arc<dyn Clock>,
    pub desk: Desk,
    pub view: watch::Receiver<UpdatesSeen>,
}

/// A due notification and the state of its delivery.
struct DueMessage {
    update: UpdateId,
    due: Due,
    /// The key of the problem. A different problem is a separate alert.
    key: Option<String>,
    since: Moment,
    tries: u32,
    next_try: Moment,
    /// Since when this process has been unable to record its claim.
    untaken: Option<Moment>,
    claimed: bool,
    ears: Option<HeartbeatListener>,
}

impl DueMessage {
    fn new(standing: &Standing, due: Due, now: Moment) -> Self {
        let (update, key) = (standing.update, Self::key(standing, due));
        Self { update, due, key, since: now, tries: 0, next_try: now, untaken: None, claimed: false, ears: None }
    }

    fn key(standing: &Standing, due: Due) -> Option<String> {
        standing.need.as_ref().filter(|_| due == Due::NeedsPerson).map(|need| need.key.clone())
    }

    fn is(&self, standing: &Standing, due: Due) -> bool {
        self.due == due && self.update == standing.update && self.key == Self::key(standing, due)
    }
}

impl Courier {
    /// Sends notifications until the watcher stops, then sends those that are still due.
    pub async fn run(mut self) {
        let mut task: Option<DueMessage> = None;
        // A cached snapshot of an update that is no longer active.
        let mut past: Option<Arc<UpdateSeen>> = None;
        let mut holder: Option<Process> = None;
        loop {
            let view = self.view.borrow_and_update().clone();
            let is_last = self.view.has_changed().is_err();
            let seen = self.place(&view, &mut past).await;
            // After a takeover, reload the checkpoint, which the previous lease holder may have advanced.
            let holds = seen.as_ref().and_then(|seen| seen.standing.holder.clone());
            if holds.is_some() && holds != holder && self.desk.read().await.is_ok() {
                holder = holds;
                continue;
            }
            match seen.as_ref().and_then(|seen| Some((seen, self.due(seen)?))) {
                Some((seen, due)) => {
                    let now = self.clock.now();
                    let mut going = match task.take() {
                        Some(task) if task.is(&seen.standing, due) => task,
                        // The problem has changed, but the timers keep running because the alert is still outstanding.
                        Some(DueMessage { update, due: before, since, untaken, ears, .. })
                            if (update, before) == (seen.standing.update, due) =>
                        {
                            DueMessage { since, untaken, ears, ..DueMessage::new(&seen.standing, due, now) }
                        }
                        Some(_) | None => DueMessage::new(&seen.standing, due, now),
                    };
                    if self.go_on(&mut going, &seen.standing).await {
                        continue;
                    }
                    task = Some(going);
                }
                None => task = None,
            }
            if is_last {
                return;
            }
            let all_told = self.desk.told.as_ref().is_some_and(|told| told.ended);
            let is_idle = all_told && self.desk.is_settled() && view.active_id.is_none();
            tokio::select! {
                () = tokio::time::sleep(LOOK_EVERY), if !is_idle => {}
                // This also fires when the watcher stops, which leads to one last pass.
                _ = self.view.changed() => {}
            }
        }
    }

    fn due(&self, seen: &UpdateSeen) -> Option<Due> {
        self.desk.told.as_ref()?.due(&seen.standing, self.clock.now().since(seen.since))
    }

    /// The update to report on: the checkpoint's update until its end has been sent, then the next admitted one.
    async fn place(&mut self, view: &UpdatesSeen, past: &mut Option<Arc<UpdateSeen>>) -> Option<Arc<UpdateSeen>> {
        let admitted = view.admitted.as_ref()?;
        self.desk.catch_up().await;
        if self.desk.told.is_none() && !self.begin(admitted, view.active_id).await {
            return None;
        }
        loop {
            let told = self.desk.told.as_ref()?;
            let at = told.update.and_then(|update| admitted.iter().position(|other| *other == update));
            let update = match (at, told.ended) {
                (Some(at), false) => admitted[at],
                (Some(at), true) => *admitted.get(at + 1)?,
                // There has been no update yet, or the log was restored and no longer has the checkpoint's update.
                (None, _) => *admitted.get(if told.update.is_none() { 0 } else { admitted.len().saturating_sub(1) })?,
            };
            if told.update != Some(update) {
                self.desk.told = Some(Told::nothing_of(update));
            }
            if view.active_id == Some(update) {
                *past = None;
                return view.active.clone().filter(|seen| seen.standing.update == update);
            }
            if past.as_ref().is_none_or(|seen| seen.standing.update != update) {
                *past = match self.read_past(update).await {
                    Err(ReadError::Unavailable { .. }) => return None,
                    found => found.ok().map(Arc::new),
                };
            }
            let is_last = admitted.last() == Some(&update);
            let is_news = |seen: &UpdateSeen| {
                let age = seen.standing.ended.map(|at| self.clock.wall().duration_since(at).as_secs_f64());
                let calls = is_last && seen.standing.calls_at_its_end().is_some();
                age.is_some_and(|age| calls || age < NEWS_FOR.as_secs_f64())
            };
            if let Some(seen) = past.as_ref().filter(|seen| is_news(seen)) {
                return Some(seen.clone());
            }
            // Skip an update that is unreadable, never ended, or ended too long ago.
            self.desk.told = Some(Told::all_of(Some(update)));
        }
    }

    /// Loads the checkpoint, or creates one that skips all past updates. Returns false if the event store is
    /// unavailable.
    async fn begin(&mut self, admitted: &[UpdateId], active: Option<UpdateId>) -> bool {
        match self.desk.read().await {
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
        self.desk.settle(Told::all_of(old.copied())).await;
        true
    }

    async fn read_past(&self, update: UpdateId) -> Result<UpdateSeen, ReadError> {
        let now = self.clock.now();
        let history = read_history(&*self.log, update, now).await?;
        let standing = Standing::of(update, &self.cluster, &history, &Heard::default(), self.clock.wall());
        Ok(UpdateSeen { standing, since: now })
    }

    /// Makes a delivery attempt if one is due. Returns whether the message is finished: sent, skipped or dropped.
    async fn go_on(&mut self, task: &mut DueMessage, standing: &Standing) -> bool {
        let due = task.due;
        let calls = due == Due::Ended && standing.calls_at_its_end().is_some();
        if !(self.on.contains(&due.occasion()) || calls && self.on.contains(&Occasion::NeedsPerson)) {
            self.pass_over(due, standing).await;
            return true;
        }
        if self.clock.now() < task.next_try {
            return false;
        }
        if task.tries > 0 && !self.is_still_ours(standing.update).await {
            *task = DueMessage::new(standing, due, task.since);
            return false;
        }
        if !task.claimed && !self.claim(task, standing).await {
            return false;
        }
        let Some(told) = self.desk.told.clone() else { return false };
        let message = Message::of(due, standing, &told, self.clock.wall());
        let (receiver, update) = (self.name.as_str(), standing.update);
        let taken = tokio::time::timeout(TAKEN_WITHIN, self.to.take(&message)).await;
        match taken.unwrap_or_else(|_| Err(NotTaken::later("timed out"))) {
            Ok(answer) => {
                tracing::info!(receiver, %update, moment = message.moment, answer, "notification sent");
                self.desk.settle(told.sent(due, standing)).await;
                true
            }
            Err(NotTaken::Later { found, after }) => {
                task.tries += 1;
                let rest = AGAIN_AFTER.saturating_mul(1 << (task.tries - 1).min(10)).min(AGAIN_AFTER_MAX);
                let rest = after.map_or(rest, |after| after.min(AGAIN_AFTER_MAX).max(rest));
                task.next_try = self.clock.now().after(rest);
                tracing::warn!(receiver, %update, moment = message.moment, found, again_in = ?rest, "notification failed; will retry");
                let given_up = due != Due::NeedsPerson && task.tries >= TRIES_MAX;
                // Drop a failing `started` notification rather than delay an alert.
                let overtaken = due == Due::Started && standing.need.is_some();
                if given_up {
                    tracing::error!(receiver, %update, moment = message.moment, "notification dropped after too many attempts");
                }
                if given_up || overtaken {
                    self.desk.settle(told.sent(due, standing)).await;
                }
                given_up || overtaken
            }
            Err(NotTaken::Never(found)) => {
                tracing::error!(
                    receiver, %update, moment = message.moment, found,
                    "notification rejected; correct the channel's configuration, then test it with `esdb-rollout notify test`"
                );
                self.desk.settle(told.sent(due, standing)).await;
                true
            }
        }
    }

    /// Advances the checkpoint past a notification that the channel has not subscribed to.
    async fn pass_over(&mut self, due: Due, standing: &Standing) {
        if let Some(told) = self.desk.told.clone() {
            let told = told.sending(due, standing, &self.desk.me()).sent(due, standing);
            self.desk.settle(told).await;
        }
    }

    /// Whether this process still holds the claim after a failed attempt.
    async fn is_still_ours(&mut self, update: UpdateId) -> bool {
        // While the event store is unavailable, no other worker can record a claim.
        if self.desk.read().await.is_err() {
            return true;
        }
        let me = self.desk.me();
        let ours = |told: &Told| told.sending.as_ref().is_some_and(|sending| sending.incarnation == me.incarnation);
        self.desk.told.as_ref().is_some_and(|told| told.update == Some(update) && ours(told))
    }

    /// Claims the message if this process is responsible for it or has waited long enough. Returns whether it may send.
    async fn claim(&mut self, task: &mut DueMessage, standing: &Standing) -> bool {
        let waited = self.clock.now().since(task.since);
        let is_to_send = self.is_to_send(task, standing).await;
        let has_begun = self.desk.told.as_ref().is_some_and(|told| told.sending.is_some());
        let patience = if has_begun { BEGUN_AFTER } else { OTHERS_AFTER };
        if !is_to_send && waited < patience {
            // The responsible worker may have sent it by now.
            if self.desk.read().await.is_err() {
                task.untaken.get_or_insert(self.clock.now());
            }
            return false;
        }
        let began = self.clock.now();
        match self.desk.claim(task.due, standing).await {
            Ok(()) => task.claimed = true,
            Err(AppendError::Conflict { .. }) => {
                // Another worker has claimed or sent the message first.
                if let Err(error) = self.desk.read().await {
                    tracing::debug!(receiver = self.name, %error, "cannot read the notification checkpoint");
                }
            }
            Err(error) => {
                tracing::debug!(receiver = self.name, %error, "cannot claim the notification in its checkpoint");
                let untaken = self.clock.now().since(*task.untaken.get_or_insert(began));
                let patience = if is_to_send { UNWRITTEN_AFTER } else { OTHERS_AFTER };
                if untaken >= patience {
                    self.desk.claim_unwritten(task.due, standing);
                    task.claimed = true;
                }
            }
        }
        task.claimed
    }

    /// Whether this process should send: it is the claimant or, without a claim, the lease holder, or that worker is
    /// unresponsive.
    async fn is_to_send(&mut self, task: &mut DueMessage, standing: &Standing) -> bool {
        let begun = self.desk.told.as_ref().and_then(|told| told.sending.as_ref());
        let begun = begun.map(|sending| Process { worker: sending.worker.clone(), incarnation: sending.incarnation });
        let Some(other) = begun.or_else(|| standing.holder.clone()) else { return true };
        // Worker names are unique among live processes, so this is either this process or a dead predecessor.
        if other.worker == self.desk.me().worker {
            return true;
        }
        if task.ears.as_ref().is_none_or(|ears| !ears.are_to(&other)) {
            task.ears = Some(HeartbeatListener::to(&other, self.clock.now()));
        }
        match &mut task.ears {
            Some(ears) => ears.silent_for(&*self.log, &*self.clock, HEARTBEAT_EVERY).await >= LEASE,
            None => false,
        }
    }
}

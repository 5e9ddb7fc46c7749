//! A cached value that a background task refreshes only while clients request it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::domain::time::Moment;
use crate::ports::Clock;

/// A value, and the time at which reading it started.
pub(super) struct Snapshot<T> {
    pub began: Moment,
    pub seen: Arc<T>,
}

impl<T> Clone for Snapshot<T> {
    fn clone(&self) -> Self {
        Self { began: self.began, seen: self.seen.clone() }
    }
}

/// The consumer's side, which requests snapshots.
pub(super) struct OnDemand<T> {
    last: watch::Receiver<Option<Snapshot<T>>>,
    ask: Arc<Notify>,
    clock: Arc<dyn Clock>,
    again_after: Duration,
    fresh: Duration,
}

/// The background task's side, which publishes snapshots.
pub(super) struct Looker<T> {
    last: watch::Sender<Option<Snapshot<T>>>,
    ask: Arc<Notify>,
}

/// Creates both sides of a cache.
///
/// A snapshot younger than `max_age` is served immediately. If it is older than `refresh_interval`, the request also
/// triggers a refresh, which benefits the next request.
pub(super) fn on_demand<T>(again_after: Duration, fresh: Duration, clock: Arc<dyn Clock>) -> (Looker<T>, OnDemand<T>) {
    let (sender, receiver) = watch::channel(None);
    let ask = Arc::new(Notify::new());
    (Looker { last: sender, ask: ask.clone() }, OnDemand { last: receiver, ask, clock, again_after, fresh })
}

impl<T> OnDemand<T> {
    /// Returns a fresh snapshot, or the latest one if none arrives within `max_wait`.
    pub async fn get(&self, patience: Duration) -> Option<Snapshot<T>> {
        self.get_when(patience, |_| true).await
    }

    /// Like [`Self::get`], but also waits for a snapshot that satisfies `is_ready`.
    pub async fn get_when(&self, patience: Duration, is_ready: impl Fn(&T) -> bool) -> Option<Snapshot<T>> {
        let mut last = self.last.clone();
        let asked = self.clock.now();
        let is_younger = |look: &Option<Snapshot<T>>, than| look.as_ref().is_some_and(|l| asked.since(l.began) < than);
        if !is_younger(&last.borrow(), self.again_after) {
            self.ask.notify_one();
        }
        let is_usable = |look: &Option<Snapshot<T>>| {
            is_younger(look, self.fresh) && look.as_ref().is_some_and(|l| is_ready(&l.seen))
        };
        // After a timeout, or if the publisher has stopped, the latest snapshot is returned. The caller can see its
        // age.
        drop(timeout(patience, last.wait_for(is_usable)).await);
        last.borrow().clone()
    }
}

impl<T> Looker<T> {
    /// Waits until a consumer needs a refresh.
    pub async fn asked(&self) {
        self.ask.notified().await;
    }

    /// Publishes a value whose read began at `started`.
    pub fn show(&self, began: Moment, seen: T) {
        self.last.send_replace(Some(Snapshot { began, seen: Arc::new(seen) }));
    }
}

//! A cached value that a background task refreshes only while clients request it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::domain::time::Moment;
use crate::ports::Clock;

/// A value, and the time at which reading it started.
pub(super) struct Snapshot<T> {
    pub started: Moment,
    pub seen: Arc<T>,
}

impl<T> Clone for Snapshot<T> {
    fn clone(&self) -> Self {
        Self { started: self.started, seen: self.seen.clone() }
    }
}

/// The consumer's side, which requests snapshots.
pub(super) struct OnDemand<T> {
    last: watch::Receiver<Option<Snapshot<T>>>,
    demand: Arc<Notify>,
    clock: Arc<dyn Clock>,
    refresh_interval: Duration,
    max_age: Duration,
}

impl<T> Clone for OnDemand<T> {
    fn clone(&self) -> Self {
        Self { last: self.last.clone(), demand: self.demand.clone(), clock: self.clock.clone(), ..*self }
    }
}

/// The background task's side, which publishes snapshots.
pub(super) struct Publisher<T> {
    last: watch::Sender<Option<Snapshot<T>>>,
    demand: Arc<Notify>,
}

/// Creates both sides of a cache.
///
/// A snapshot younger than `max_age` is served immediately. If it is older than `refresh_interval`, the request also
/// triggers a refresh, which benefits the next request.
pub(super) fn on_demand<T>(
    refresh_interval: Duration,
    max_age: Duration,
    clock: Arc<dyn Clock>,
) -> (Publisher<T>, OnDemand<T>) {
    let (sender, receiver) = watch::channel(None);
    let demand = Arc::new(Notify::new());
    (
        Publisher { last: sender, demand: demand.clone() },
        OnDemand { last: receiver, demand, clock, refresh_interval, max_age },
    )
}

impl<T> OnDemand<T> {
    /// Returns a fresh snapshot, or the latest one if none arrives within `max_wait`.
    pub async fn get(&self, max_wait: Duration) -> Option<Snapshot<T>> {
        self.get_when(max_wait, |_| true).await
    }

    /// Like [`Self::get`], but returns no snapshot that was already too old when it was asked for.
    pub async fn get_fresh(&self, max_wait: Duration) -> Option<Arc<T>> {
        let now = self.clock.now();
        let snapshot = self.get(max_wait).await?;
        (now.since(snapshot.started) < self.max_age).then_some(snapshot.seen)
    }

    /// Like [`Self::get`], but also waits for a snapshot that satisfies `is_ready`.
    pub async fn get_when(&self, max_wait: Duration, is_ready: impl Fn(&T) -> bool) -> Option<Snapshot<T>> {
        let mut last = self.last.clone();
        let now = self.clock.now();
        let is_younger = |snapshot: &Option<Snapshot<T>>, age| {
            snapshot.as_ref().is_some_and(|snapshot| now.since(snapshot.started) < age)
        };
        if !is_younger(&last.borrow(), self.refresh_interval) {
            self.demand.notify_one();
        }

        let is_usable = |snapshot: &Option<Snapshot<T>>| {
            is_younger(snapshot, self.max_age) && snapshot.as_ref().is_some_and(|snapshot| is_ready(&snapshot.seen))
        };
        // After a timeout, or if the publisher has stopped, the caller gets the latest snapshot with its age.
        drop(timeout(max_wait, last.wait_for(is_usable)).await);
        last.borrow().clone()
    }
}

impl<T> Publisher<T> {
    /// Waits until a consumer needs a refresh.
    pub async fn requested(&self) {
        self.demand.notified().await;
    }

    /// Publishes a value whose read began at `started`.
    pub fn publish(&self, started: Moment, seen: T) {
        self.last.send_replace(Some(Snapshot { started, seen: Arc::new(seen) }));
    }
}

//! A shared handle to a world, used by both the in-process ports and the network servers. Tokio's clock drives it, so a
//! paused runtime gives virtual time.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::state::{Readable, World};
use super::types::WriteStart;
use crate::model::{ExpectedRevision, NodeIx, Write, WriteOutcome};

/// How long the driver sleeps if no event is scheduled, as when every instance is stopped.
const IDLE_WAIT: Duration = Duration::from_secs(1);

/// A world driven by tokio's clock. Clones share the same world.
#[derive(Clone, Debug)]
pub struct SimWorld {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    inner: Mutex<Inner>,
    version: watch::Sender<u64>,
    /// The readable state of each node. It changes much less often than `version`, so readers wake up less often.
    readable: Vec<watch::Sender<Readable>>,
    /// Held by the one waiter that drives the simulation.
    driver_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Inner {
    world: World,
    /// The tokio instant that corresponds to simulation time zero.
    zero: Instant,
    stopped: bool,
}

impl SimWorld {
    /// Starts the simulation, aligning the world's current time with tokio's.
    pub fn new(world: World) -> SimWorld {
        let now = Instant::now();
        let zero = now.checked_sub(world.now()).unwrap_or(now);
        let version = watch::Sender::new(world.version());
        let readable = (0..world.node_count()).map(|n| watch::Sender::new(world.readable(n))).collect();
        let inner = Mutex::new(Inner { world, zero, stopped: false });
        SimWorld { shared: Arc::new(Shared { inner, version, readable, driver_lock: Default::default() }) }
    }

    /// Advances the world to the current time, applies `f`, and wakes the waiters if anything changed.
    pub fn with<T>(&self, f: impl FnOnce(&mut World) -> T) -> T {
        self.with_inner(|inner| f(&mut inner.world))
    }

    fn with_inner<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.lock_and_advance();
        let result = f(&mut inner);
        self.notify_waiters(&inner);
        result
    }

    // Separate from the generic `with_inner`, so that it is compiled only once.
    fn lock_and_advance(&self) -> MutexGuard<'_, Inner> {
        let mut inner = self.lock();
        if !inner.stopped {
            let now = inner.zero.elapsed();
            inner.world.advance_to(now);
        }
        inner
    }

    /// Wakes the waiters if the world has changed.
    fn notify_waiters(&self, inner: &Inner) {
        let version = inner.world.version();
        let grew = self.shared.version.send_if_modified(|known| {
            let grew = version > *known;
            *known = version.max(*known);
            grew
        });
        if !grew {
            return;
        }

        for (n, readable) in self.shared.readable.iter().enumerate() {
            let current = inner.world.readable(n);
            readable.send_if_modified(|known| {
                let has_changed = *known != current;
                *known = current;
                has_changed
            });
        }
    }

    /// Waits until the world's version exceeds `since`, and returns it. Drives the simulation while it waits, and waits
    /// forever if the world is stopped.
    pub async fn changed(&self, since: u64) -> u64 {
        self.until(|w| Some(w.version()).filter(|version| *version > since)).await
    }

    /// Waits until `f` returns a value, calling it again after each change. Drives the simulation while it waits, and
    /// waits forever if the world is stopped.
    pub async fn until<T>(&self, mut f: impl FnMut(&mut World) -> Option<T>) -> T {
        let mut driver = pin!(self.drive());
        loop {
            let (version, found) = self.with(|w| (w.version(), f(w)));
            if let Some(found) = found {
                return found;
            }
            let mut versions = self.shared.version.subscribe();
            // `biased` keeps the order in which waiters wake up deterministic.
            tokio::select! {
                biased;
                () = &mut driver => {}
                // This cannot fail, because the sender lives as long as `self`.
                Ok(_) = versions.wait_for(|v| *v > version) => {}
            }
        }
    }

    /// Waits until a node's readable state differs from `since`. Drives the simulation while it waits, and waits
    /// forever if the world is stopped.
    pub async fn news(&self, n: NodeIx, since: Readable) {
        let mut readable = self.shared.readable[n].subscribe();
        tokio::select! {
            biased;
            () = self.drive() => {}
            Ok(_) = readable.wait_for(|now| *now != since) => {}
        }
    }

    /// Processes events as they become due, and never returns. One waiter does this on behalf of all.
    async fn drive(&self) {
        let _guard = self.shared.driver_lock.lock().await;
        let mut versions = self.shared.version.subscribe();
        while let Some(due) = self.due(&mut versions) {
            // Wake up slightly late: tokio's timer has millisecond resolution, and one wake-up can handle several
            // events.
            let _changed = tokio::time::timeout_at(due + Duration::from_micros(500), versions.changed()).await;
        }
        std::future::pending().await
    }

    /// Returns when the next event is due, or `None` if the world is stopped. Marks all changes so far as seen.
    fn due(&self, versions: &mut watch::Receiver<u64>) -> Option<Instant> {
        self.with(|_| ());
        versions.mark_unchanged();
        self.with_inner(|inner| {
            if inner.stopped {
                return None;
            }
            let next_due = inner.zero.checked_add(inner.world.next_due());
            Some(next_due.unwrap_or_else(|| Instant::now() + IDLE_WAIT))
        })
    }

    /// Sends one write request to node `n` and waits for the outcome. There is no timeout, so the call waits as long as
    /// the node is frozen. If the process exits, its pending writes end in [`WriteOutcome::TimedOut`]; use
    /// [`World::process_generation`] to tell this from a real timeout.
    pub async fn write(
        &self,
        n: NodeIx,
        requires_leader: bool,
        stream: &str,
        expected: ExpectedRevision,
        write: Write,
    ) -> WriteOutcome {
        match self.with(|w| w.write(n, requires_leader, stream, expected, write)) {
            WriteStart::Now(outcome) => outcome,
            WriteStart::Pending(id) => self.until(|w| w.write_outcome(id)).await,
        }
    }

    /// Stops simulation time permanently.
    pub fn stop(&self) {
        self.with(|_| ());
        self.lock().stopped = true;
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Ignore poisoning: after a panic in a caller's closure, the world stays as that closure left it.
        self.shared.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

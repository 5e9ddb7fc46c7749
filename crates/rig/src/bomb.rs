//! Crash injection: halts a worker at a chosen append or mutating call.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use tokio::sync::Notify;

use super::Rig;
use super::tap::{Kind, Tap, tapped};

/// Whether the worker crashes before it sends the call, or after the call takes effect but before the response arrives.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum When {
    Before,
    After,
}

/// Halts the worker at its side effect number `at`. A side effect is a mutating call, or an append to an update stream
/// or an admission stream.
pub struct Bomb {
    count: AtomicUsize,
    at: usize,
    when: When,
    /// Notified when the worker has been halted.
    pub gone: Notify,
}

/// The number given to calls that are not counted.
const UNCOUNTED: usize = usize::MAX;

impl Bomb {
    pub fn new(at: usize, when: When) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), at, when, gone: Notify::new() })
    }

    async fn crash(&self) {
        self.gone.notify_one();
        std::future::pending::<()>().await;
    }
}

#[async_trait]
impl Tap for Bomb {
    async fn before(&self, kind: Kind, to: &str) -> usize {
        let counted = match kind {
            Kind::Append => to.starts_with("clusterUpdate-") || to.starts_with("updatedCluster-"),
            Kind::NodeChange | Kind::Ec2Change => true,
            Kind::Read | Kind::Subscribe | Kind::Node | Kind::Ec2 => false,
        };
        if !counted {
            return UNCOUNTED;
        }
        let number = self.count.fetch_add(1, Ordering::SeqCst);
        if number == self.at && self.when == When::Before {
            self.crash().await;
        }
        number
    }

    async fn after(&self, number: usize) {
        if number == self.at {
            self.crash().await;
        }
    }
}

/// Returns a rig on the same world whose worker crashes as `bomb` specifies.
pub fn mined(rig: &Rig, bomb: &Arc<Bomb>) -> Rig {
    tapped(rig, bomb.clone())
}

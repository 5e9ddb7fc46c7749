//! Waiting in real time. The `eventstore` client enforces no deadline, so every call to it needs one from here.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::{Instant, sleep, timeout};

pub const SECOND: Duration = Duration::from_secs(1);
pub const MINUTE: Duration = Duration::from_secs(60);

pub async fn within<T>(limit: Duration, call: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, call).await.with_context(|| format!("no response within {} s", limit.as_secs()))?
}

/// Repeats an attempt until it succeeds. After the limit, returns its last error, and says what the test was `doing`.
pub async fn eventually<T>(limit: Duration, doing: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match within(MINUTE, attempt()).await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= deadline => return Err(error.context(format!("while {doing}"))),
            Err(_) => sleep(SECOND).await,
        }
    }
}

//! Pings an external monitoring URL every minute while the worker is healthy (a dead man's switch).

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use reqwest::Client;

use super::http::send;
use super::message::Message;
use super::receiver::{NotTaken, Receiver};
use super::snapshot::WorkerProcess;
use crate::config::notify::host;
use crate::domain::ids::{Revision, WorkerName};
use crate::ports::{Clock, EventLog};
use crate::worker::beat_of;

/// The interval between pings.
const PING_INTERVAL: Duration = Duration::from_mins(1);

/// The delay before an unhealthy worker is checked again.
const RECHECK_DELAY: Duration = Duration::from_secs(10);

/// The placeholder for the worker's name in the URL, which lets all workers share one configuration.
const WORKER: &str = "{worker}";

/// Considers a worker healthy if the event store has a new heartbeat from it since the previous check.
pub(super) struct WorkerHealth {
    log: Arc<dyn EventLog>,
    me: WorkerProcess,
    last: Option<Revision>,
}

impl WorkerHealth {
    pub fn of(log: Arc<dyn EventLog>, me: WorkerProcess) -> Self {
        Self { log, me, last: None }
    }

    pub async fn is_healthy(&mut self) -> bool {
        let last_event = self.log.read_last(&self.me.worker.stream()).await.ok().flatten();
        let Some((incarnation, revision)) = beat_of(last_event.as_ref()) else { return false };
        if incarnation != self.me.incarnation {
            return false;
        }

        let is_new = Some(revision) > self.last;
        self.last = Some(revision);
        is_new
    }
}

/// Converts a worker's name for use in a URL. healthchecks.io allows only lowercase letters, digits, `-` and `_`.
fn slug(worker: &WorkerName) -> String {
    let convert = |c: char| if c.is_ascii_alphanumeric() || "-_".contains(c) { c.to_ascii_lowercase() } else { '-' };
    worker.as_str().chars().map(convert).collect()
}

/// The heartbeat URL of one worker.
#[derive(Clone)]
pub(super) struct HeartbeatUrl {
    client: Client,
    url: String,
}

impl HeartbeatUrl {
    pub fn of(client: Client, url: &str, worker: &WorkerName) -> Self {
        Self { client, url: url.replace(WORKER, &slug(worker)) }
    }

    /// Sends one ping and returns a description of the response.
    async fn ping(&self) -> Result<String, NotTaken> {
        send(self.client.get(&self.url), host(&self.url), None, |_| false).await
    }
}

/// Lets `notify test` test the heartbeat URL like a channel.
#[async_trait]
impl Receiver for HeartbeatUrl {
    async fn take(&self, _message: &Message) -> Result<String, NotTaken> {
        self.ping().await
    }
}

/// Pings the URL while the worker is healthy. Never returns.
pub(super) async fn run(target: HeartbeatUrl, log: Arc<dyn EventLog>, clock: Arc<dyn Clock>, me: WorkerProcess) {
    let to = host(&target.url);
    let mut health = WorkerHealth::of(log, me);
    // A worker that has just started has no heartbeat yet, which needs no warning.
    let mut was_unhealthy = true;
    loop {
        let started = clock.now();
        if !health.is_healthy().await {
            if !was_unhealthy {
                tracing::warn!(to, "skipping the heartbeat URL: the event store has no new heartbeat from this worker");
            }
            was_unhealthy = true;
            tokio::time::sleep(RECHECK_DELAY).await;
            continue;
        }

        was_unhealthy = false;
        match target.ping().await {
            Ok(answer) => tracing::debug!(answer, "pinged the heartbeat URL"),
            Err(error) => tracing::warn!(%error, "cannot ping the heartbeat URL"),
        }
        tokio::time::sleep(PING_INTERVAL.saturating_sub(clock.now().since(started))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fully_qualified_host_name_becomes_a_slug() {
        let table =
            [("w1", "w1"), ("ip-10-0-1-7.eu-west-1.compute.internal", "ip-10-0-1-7-eu-west-1-compute-internal")];
        for (name, expected) in
            table.into_iter().chain([("DB_Ops.Example", "db_ops-example"), ("münchen/1", "m-nchen-1")])
        {
            assert_eq!(slug(&WorkerName::from(name)), expected);
        }
    }
}

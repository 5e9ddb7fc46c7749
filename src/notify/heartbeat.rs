//! A sign of life for somebody outside: an address that is called every minute while this worker does its work.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use reqwest::Client;

use super::http::send;
use super::message::Message;
use super::receiver::{NotTaken, Receiver};
use super::standing::Process;
use crate::config::notify::host;
use crate::domain::ids::{Revision, WorkerName};
use crate::ports::{Clock, EventLog};
use crate::worker::beat_of;

/// Rest between two calls.
const EVERY: Duration = Duration::from_secs(60);

/// Rest before a worker that did no work is looked at again.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// What stands for the worker's name in the address: all workers have one configuration.
const WORKER: &str = "{worker}";

/// Whether a worker does its work: the store has taken a heartbeat of its since the last look.
pub(super) struct WorkerHealth {
    log: Arc<dyn EventLog>,
    me: Process,
    last: Option<Revision>,
}

impl WorkerHealth {
    pub fn of(log: Arc<dyn EventLog>, me: Process) -> Self {
        Self { log, me, last: None }
    }

    pub async fn beats(&mut self) -> bool {
        let found = self.log.read_last(&self.me.worker.stream()).await.ok().flatten();
        let beat = beat_of(found.as_ref()).filter(|(incarnation, _)| *incarnation == self.me.incarnation);
        let beat = beat.map(|(_, revision)| revision);
        let is_new = beat > self.last;
        self.last = beat.or(self.last);
        is_new
    }
}

/// A worker's name as the services take it in an address: healthchecks.io knows small letters, digits, `-` and `_`.
fn slug(worker: &WorkerName) -> String {
    let one = |c: char| if c.is_ascii_alphanumeric() || "-_".contains(c) { c.to_ascii_lowercase() } else { '-' };
    worker.as_str().chars().map(one).collect()
}

/// The address of one worker's heartbeat.
#[derive(Clone)]
pub(super) struct Sign {
    client: Client,
    url: String,
}

impl Sign {
    pub fn of(client: Client, url: &str, worker: &WorkerName) -> Self {
        Self { client, url: url.replace(WORKER, &slug(worker)) }
    }

    /// Calls it once, and says what was answered.
    async fn give(&self) -> Result<String, NotTaken> {
        send(self.client.get(&self.url), host(&self.url)).await
    }
}

/// Whoever tries the receivers tries it as well.
#[async_trait]
impl Receiver for Sign {
    async fn take(&self, _message: &Message) -> Result<String, NotTaken> {
        self.give().await
    }
}

/// Calls the address. Never ends.
pub(super) async fn run(sign: Sign, log: Arc<dyn EventLog>, clock: Arc<dyn Clock>, me: Process) {
    let to = host(&sign.url);
    let mut pulse = WorkerHealth::of(log, me);
    // A worker that begins has none yet.
    let mut is_silent = true;
    loop {
        let began = clock.now();
        if !pulse.beats().await {
            if !std::mem::replace(&mut is_silent, true) {
                tracing::warn!(to, "skipping the heartbeat URL: the event store has no new heartbeat from this worker");
            }
            tokio::time::sleep(AGAIN_AFTER).await;
            continue;
        }
        is_silent = false;
        match sign.give().await {
            Ok(answer) => tracing::debug!(answer, "pinged the heartbeat URL"),
            Err(error) => tracing::warn!(%error, "cannot ping the heartbeat URL"),
        }
        tokio::time::sleep(EVERY.saturating_sub(clock.now().since(began))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_s_full_name_is_a_slug() {
        let table =
            [("w1", "w1"), ("ip-10-0-1-7.eu-west-1.compute.internal", "ip-10-0-1-7-eu-west-1-compute-internal")];
        for (name, expected) in
            table.into_iter().chain([("DB_Ops.Example", "db_ops-example"), ("münchen/1", "m-nchen-1")])
        {
            assert_eq!(slug(&WorkerName::from(name)), expected);
        }
    }
}

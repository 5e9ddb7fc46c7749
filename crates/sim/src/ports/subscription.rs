//! Subscriptions to the simulated log. A subscription reads from one node until that node fails, then reconnects.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::event_log::{RETRY_DELAY, stored};
use super::{NODE_TIMEOUT, SimPorts, WINDOW};
use crate::model::{AllStart, Direction, NodeIx, Reachability, ReadOutcome, StreamStart};
use crate::world::{AllPage, CompiledFilter, World};
use esdb_rollout_core::domain::ids::StreamName;
use esdb_rollout_core::ports::{Feed, Position};

/// How long a subscription waits for an unresponsive node. With an HTTP/2 keepalive interval and timeout of 10 s each,
/// the real client was observed to disconnect after 16 s.
const KEEPALIVE: Duration = Duration::from_secs(16);
/// How long the adapter stays on a former leader that delivers nothing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of scanned records between checkpoints.
const CHECKPOINT_INTERVAL: usize = 500;

/// What a subscription delivers.
pub(super) enum Source {
    Log(CompiledFilter),
    Stream(StreamName),
}

impl Source {
    /// Reads from a position of the log, or from a revision of the stream.
    fn read(&self, world: &World, n: NodeIx, next: u64) -> ReadOutcome<AllPage> {
        let stream = match self {
            Self::Log(filter) => {
                let from = AllStart::Position(next);
                return world.read_all(n, false, from, Direction::Forwards, Some(filter), WINDOW, None);
            }
            Self::Stream(stream) => stream.as_str(),
        };

        let from = StreamStart::Revision(next);
        let records = match world.read_stream(n, false, stream, from, Direction::Forwards, WINDOW) {
            ReadOutcome::Found(page) => page.records,
            ReadOutcome::NoStream => Vec::new(),
            ReadOutcome::StreamDeleted => return ReadOutcome::StreamDeleted,
            ReadOutcome::NotHandled(why) => return ReadOutcome::NotHandled(why),
        };
        let next = records.last().map_or(next, |last| last.revision + 1);
        ReadOutcome::Found(AllPage { end: records.len() < WINDOW, records, next, looked: 0, last: None })
    }
}

impl SimPorts {
    /// Runs a subscription from `next` until its receiver is dropped.
    pub(super) async fn feed(self, source: Source, mut next: u64, to: mpsc::Sender<Feed>) {
        let listen = async {
            loop {
                let Some(n) = self.find_leader().await else {
                    sleep(RETRY_DELAY).await;
                    continue;
                };
                if self.reach(n, NODE_TIMEOUT).await.is_err() {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                match self.feed_from(n, &mut next, &source, &to).await {
                    Ok(why) => {
                        if to.send(Feed::Reconnecting(why)).await.is_err() {
                            return;
                        }
                        sleep(RETRY_DELAY).await;
                    }
                    Err(_) => return,
                }
            }
        };
        tokio::select! {
            () = listen => {}
            () = to.closed() => {}
        }
    }

    /// Reads from one node, regardless of role changes, until its process exits or stops responding. Returns the reason
    /// for the disconnect.
    async fn feed_from(
        &self,
        n: NodeIx,
        next: &mut u64,
        source: &Source,
        to: &mpsc::Sender<Feed>,
    ) -> Result<String, mpsc::error::SendError<Feed>> {
        let generation = self.world.with(|w| w.process_generation(n));
        let mut caught_up = false;
        let mut looked = 0;
        let mut last_response = Instant::now();
        loop {
            let (readable, page) = self.world.with(|w| (w.readable(n), source.read(w, n, *next)));
            let news = self.world.news(n, readable);
            if readable.generation != generation {
                return Ok("the node's process exited".to_owned());
            }

            match (readable.reachability, page) {
                (Reachability::Refused, _) => return Ok("the connection was refused".to_owned()),
                (Reachability::Silent, _) if last_response.elapsed() >= KEEPALIVE => {
                    return Ok("the keepalive timed out".to_owned());
                }
                (Reachability::Silent, _) => {
                    // Wake up periodically to check the keepalive, even if nothing changes.
                    let _woken = timeout(Duration::from_secs(1), news).await;
                }
                (Reachability::Answers, ReadOutcome::Found(page)) => {
                    last_response = Instant::now();
                    if !page.records.is_empty() {
                        self.simulate_latency().await;
                    }
                    for record in &page.records {
                        to.send(Feed::Event(stored(record))).await?;
                    }

                    *next = page.next.max(*next);
                    looked += page.looked;
                    if let Some(last) = page.last
                        && looked >= CHECKPOINT_INTERVAL
                    {
                        looked = 0;
                        to.send(Feed::Looked(Position { commit: last, prepare: last })).await?;
                    }
                    if !page.end {
                        continue;
                    }

                    if !caught_up {
                        caught_up = true;
                        to.send(Feed::CaughtUp).await?;
                    }
                    let is_idle = timeout(IDLE_TIMEOUT, news).await.is_err();
                    if is_idle && self.world.with(|w| w.leader().is_some_and(|leader| leader != n)) {
                        return Ok("the node has delivered nothing".to_owned());
                    }
                    last_response = Instant::now();
                }
                (Reachability::Answers, ReadOutcome::NotHandled(why)) => return Ok(format!("{why:?}")),
                (Reachability::Answers, ReadOutcome::NoStream | ReadOutcome::StreamDeleted) => {
                    return Ok("the stream no longer exists".to_owned());
                }
            }
        }
    }
}

//! An application: one writer and one catch-up subscriber, on a new stream of the cluster.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use eventstore::{
    AppendToStreamOptions, Client, EventData, ExpectedRevision, StreamPosition, SubscribeToStreamOptions,
};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::instrument::WithSubscriber;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use uuid::Uuid;

use crate::database::{Database, authenticated};
use crate::report::elapsed;
use crate::wait::{MINUTE, SECOND, eventually, within};

const WRITE_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub struct Writes {
    pub acknowledged: Vec<Uuid>,
    /// What was read back at the end.
    pub stored: Vec<Uuid>,
    /// Whether the cluster acknowledged one more write at the end.
    pub were_still_acknowledged: bool,
    /// The longest time from a write's first attempt to its acknowledgement.
    pub longest_pause: Duration,
    /// The attempts that failed or timed out.
    pub retries: usize,
}

struct Application {
    database: Database,
    id: Uuid,
    writes: Mutex<Writes>,
    /// The revision and ID of each event that the subscriber received.
    received: Mutex<Vec<(u64, Uuid)>>,
}

pub struct Load {
    application: Arc<Application>,
    writer: JoinSet<()>,
    _subscriber: JoinSet<()>,
}

#[expect(clippy::disallowed_methods, reason = "each run needs new streams")]
pub fn random_id() -> Uuid {
    Uuid::new_v4()
}

impl Load {
    pub fn start(database: &Database) -> Self {
        let application = Arc::new(Application {
            database: database.clone(),
            id: random_id(),
            writes: Mutex::default(),
            received: Mutex::default(),
        });
        let writer = JoinSet::from_iter([application.clone().write()]);
        let subscriber = JoinSet::from_iter([application.clone().subscribe()]);
        Self { application, writer, _subscriber: subscriber }
    }

    /// Waits for one more acknowledgement, stops the writer, and reads the stream back.
    pub async fn finish(&mut self) -> Result<Writes> {
        let Application { database, writes, .. } = &*self.application;
        let count = || writes.lock().unwrap().acknowledged.len();
        let before = count();
        let one_more = eventually(MINUTE, "waiting for one more write", async || {
            ensure!(count() > before);
            Ok(())
        });
        let were_still_acknowledged = one_more.await.is_ok();
        self.writer.shutdown().await;

        let stream = self.application.stream();
        let read = async || database.read(&database.client()?, &stream).await;
        let events = eventually(MINUTE, "reading the writes back", read).await?;
        let stored = events.iter().map(|event| event.id).collect();
        Ok(Writes { stored, were_still_acknowledged, ..writes.lock().unwrap().clone() })
    }

    pub fn received(&self) -> Vec<Uuid> {
        self.application.received.lock().unwrap().iter().map(|(_, id)| *id).collect()
    }
}

impl Application {
    fn stream(&self) -> String {
        format!("acceptance-{}", self.id)
    }

    async fn write(self: Arc<Self>) {
        let mut client = None;
        for revision in 0..=u64::MAX {
            // With a fixed ID and an exact revision, the server stores a repeated write only once.
            let id = Uuid::new_v5(&self.id, &revision.to_be_bytes());
            let started = elapsed();
            while within(3 * SECOND, self.append(&mut client, revision, id)).await.is_err() {
                self.writes.lock().unwrap().retries += 1;
                sleep(RETRY_DELAY).await;
            }
            self.acknowledge(id, elapsed() - started);
            sleep(WRITE_INTERVAL).await;
        }
    }

    /// Keeps the client only if the append succeeds.
    async fn append(&self, kept: &mut Option<Client>, revision: u64, id: Uuid) -> Result<()> {
        let client = match kept.take() {
            Some(client) => client,
            None => self.database.client()?,
        };
        let expected = revision.checked_sub(1).map_or(ExpectedRevision::NoStream, ExpectedRevision::Exact);
        let options = authenticated!(self.database, AppendToStreamOptions::default().expected_revision(expected));
        let event = EventData::json("Written", &serde_json::json!({ "number": revision }))?.id(id);

        client.append_to_stream(self.stream(), &options, event).await?;
        *kept = Some(client);
        Ok(())
    }

    fn acknowledge(&self, id: Uuid, pause: Duration) {
        let mut writes = self.writes.lock().unwrap();
        writes.acknowledged.push(id);
        writes.longest_pause = writes.longest_pause.max(pause);
    }

    async fn subscribe(self: Arc<Self>) {
        loop {
            // A subscription has its own task, which `EndOfSubscription` can unwind. Whatever ends it, the next one
            // resumes, and the judge finds out whether an event was missed.
            let subscription = self.clone().receive();
            let mut task = JoinSet::new();
            task.spawn(subscription.with_subscriber(tracing_subscriber::registry().with(EndOfSubscription)));
            task.join_next().await;
            sleep(RETRY_DELAY).await;
        }
    }

    async fn receive(self: Arc<Self>) -> Result<()> {
        let last = self.received.lock().unwrap().last().map(|(revision, _)| *revision);
        let from = last.map_or(StreamPosition::Start, StreamPosition::Position);
        let options = authenticated!(self.database, SubscribeToStreamOptions::default().start_from(from));
        let mut subscription = self.database.client()?.subscribe_to_stream(self.stream(), &options).await;
        loop {
            let resolved = within(10 * SECOND, async { Ok(subscription.next().await?) }).await?;
            let event = resolved.get_original_event();
            self.received.lock().unwrap().push((event.revision, event.id));
        }
    }
}

/// If a server ends a subscription without an error, the client loops without yielding, so no timeout can fire. It logs
/// a warning in each iteration, which is the only way out.
struct EndOfSubscription;

impl<S: tracing::Subscriber> Layer<S> for EndOfSubscription {
    fn enabled(&self, metadata: &tracing::Metadata<'_>, _: Context<'_, S>) -> bool {
        *metadata.level() == tracing::Level::WARN && metadata.target() == "eventstore::commands"
    }

    fn on_event(&self, _: &tracing::Event<'_>, _: Context<'_, S>) {
        std::panic::resume_unwind(Box::new(Self));
    }
}

//! Measures the connections of an HTTP client. A handshake shows the distance before the first response arrives.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use reqwest::ClientBuilder;
use tokio::time::Instant;
use tower::util::MapFutureLayer;

/// The duration of the latest successful connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectTime(Arc<Mutex<Option<Duration>>>);

impl ConnectTime {
    pub(super) fn latest(&self) -> Option<Duration> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a client report its connections here.
    pub(super) fn measure(&self, client: ClientBuilder) -> ClientBuilder {
        let time = self.clone();
        client.connector_layer(MapFutureLayer::new(move |connecting| time.clone().record(connecting)))
    }

    async fn record<T, E>(self, connecting: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let started = Instant::now();
        let connection = connecting.await?;
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(started.elapsed());
        Ok(connection)
    }
}

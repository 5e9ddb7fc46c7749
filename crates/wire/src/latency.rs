//! Delays a connection as a distant network does, without packet loss or TCP's slow start.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, copy, split};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// Connects `client` to `server`. TCP's handshake takes a round trip, and whatever the client sends arrives one late.
pub(super) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    server: DuplexStream,
    round_trip: Duration,
) -> io::Result<()> {
    sleep(round_trip).await;

    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);
    let (send, mut in_flight) = mpsc::unbounded_channel();

    let receive = async move {
        loop {
            let mut bytes = Vec::with_capacity(BUFFER_BYTES);
            if from_client.read_buf(&mut bytes).await? == 0 {
                return Ok(());
            }
            let due = Instant::now() + round_trip;
            if send.send((due, bytes)).is_err() {
                return Ok(());
            }
        }
    };
    let deliver = async {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            to_server.write_all(&bytes).await?;
        }
        to_server.shutdown().await
    };
    let respond = async {
        copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };

    tokio::try_join!(receive, deliver, respond).map(drop)
}

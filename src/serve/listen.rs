//! Accepts HTTP connections. Their number is limited, so that the worker always has file descriptors left for the event
//! store, the nodes and EC2.
//!
//! Only some connections may stay open. The others serve one short response each, so open pages cannot starve other
//! clients, such as a scraper of `/metrics`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::map_response;
use axum::response::Response;
use futures::StreamExt;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Maximum concurrent connections.
const MAX_CONNECTIONS: usize = 200;

/// How many of them may stay open. An open page uses up to three, and an event stream one.
const MAX_PERSISTENT: usize = 100;

/// How long any other connection may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an event stream lasts on such a connection. Its client reconnects, and continues after its last event.
const SHORT_STREAM: Duration = Duration::from_secs(1);

/// The minimum interval between warnings about too many connections.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// Idle timeout of a connection. It must exceed the 60 s for which AWS load balancers and nginx keep idle connections.
/// Otherwise they can send a request on a connection that this server is closing, and respond with 502.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// Delay between attempts to bind the address.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Binds `address`, and retries until that succeeds.
pub(super) async fn bind(address: SocketAddr) -> TcpListener {
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                tracing::info!("serving the page at http://{address}/");
                return listener;
            }
            Err(error) => tracing::error!(
                %address, %error,
                "cannot bind the address, so the page and metrics are unavailable. The worker continues and retries. \
                 Stop the process that uses the address, or change --listen"
            ),
        }
        tokio::time::sleep(BIND_RETRY_DELAY).await;
    }
}

/// Serves requests until the future is dropped.
pub(super) async fn serve(listener: TcpListener, router: Router) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let persistent = Arc::new(Semaphore::new(MAX_PERSISTENT));
    let with_short_streams = router.clone().layer(map_response(shorten_event_stream));
    let mut next_warning = Instant::now();

    while let Ok(permit) = permits.clone().acquire_owned().await {
        match listener.accept().await {
            Ok((stream, _)) => {
                let persistent_permit = persistent.clone().try_acquire_owned().ok();
                let stays_open = persistent_permit.is_some();
                if !stays_open && Instant::now() >= next_warning {
                    next_warning = Instant::now() + WARNING_INTERVAL;
                    tracing::warn!(
                        "{MAX_PERSISTENT} connections are open, so further ones are closed after one response, and \
                         their pages update more slowly; close unused pages"
                    );
                }

                let router = if stays_open { router.clone() } else { with_short_streams.clone() };
                tokio::spawn(async move {
                    serve_connection(stream, router, stays_open).await;
                    drop(permit);
                    drop(persistent_permit);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn shorten_event_stream(response: Response) -> Response {
    if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != "text/event-stream") {
        return response;
    }
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(tokio::time::sleep(SHORT_STREAM))))
}

async fn serve_connection(stream: TcpStream, router: Router, stays_open: bool) {
    let timeout = if stays_open { IDLE_TIMEOUT } else { REQUEST_TIMEOUT };
    let mut http = auto::Builder::new(TokioExecutor::new()).http1_only();
    http.http1().timer(TokioTimer::new()).header_read_timeout(timeout).keep_alive(stays_open);
    let result = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router)).await;
    if let Err(error) = result {
        // Clients can disconnect at any time, so this is not worth a warning.
        tracing::debug!(error, "connection closed with an error");
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
    async fn an_idle_connection_outlives_the_timeout_of_a_load_balancer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, Router::new().route("/", get(|| async { "here" }))));
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut response = [0; 1024];
        for _ in 0..2 {
            stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
            let length = stream.read(&mut response).await.unwrap();
            assert!(response[..length].ends_with(b"here"), "{}", String::from_utf8_lossy(&response[..length]));
            sleep(Duration::from_secs(61)).await;
        }
        // An idle connection is eventually closed.
        let idle = Instant::now();
        assert_eq!(stream.read(&mut response).await.unwrap(), 0);
        assert!(idle.elapsed() < IDLE_TIMEOUT);
    }
}

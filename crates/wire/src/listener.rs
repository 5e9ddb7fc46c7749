//! The network side of one node process: a listener and its connections, which can be frozen or reset together.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::latency::{BUFFER_BYTES, relay};

/// The delay of new connections.
pub(super) type RoundTrip = watch::Receiver<Duration>;

/// The I/O state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IoState {
    /// The process reads and writes normally.
    Running,
    /// The kernel still accepts connections and data, but the process does not respond.
    Frozen,
    /// The process has exited.
    Ended,
}

/// The I/O state shared by all connections of one process.
#[derive(Debug)]
struct Gate {
    state: Mutex<GateState>,
}

#[derive(Debug)]
struct GateState {
    io: IoState,
    /// The tasks to wake when the process is no longer frozen.
    waiting: Vec<Waker>,
}

impl Gate {
    fn new() -> Arc<Gate> {
        Arc::new(Gate { state: Mutex::new(GateState { io: IoState::Running, waiting: Vec::new() }) })
    }

    fn lock(&self) -> MutexGuard<'_, GateState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, io_state: IoState) {
        let waiting = {
            let mut state = self.lock();
            if state.io == io_state {
                return;
            }
            state.io = io_state;
            std::mem::take(&mut state.waiting)
        };
        for waker in waiting {
            waker.wake();
        }
    }

    /// Returns ready while the process runs, pending while it is frozen, and an error after it has exited.
    fn poll(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock();
        match state.io {
            IoState::Running => Poll::Ready(Ok(())),
            IoState::Ended => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            IoState::Frozen => {
                if !state.waiting.iter().any(|known| known.will_wake(cx.waker())) {
                    state.waiting.push(cx.waker().clone());
                }
                Poll::Pending
            }
        }
    }
}

/// A connection whose I/O follows the state of its process.
struct GatedStream {
    stream: TcpStream,
    gate: Arc<Gate>,
}

impl Drop for GatedStream {
    fn drop(&mut self) {
        if self.gate.lock().io == IoState::Ended {
            // The peer of a dead process sees a reset (RST), not an orderly close (FIN).
            if let Err(error) = socket2::SockRef::from(&self.stream).set_linger(Some(Duration::ZERO)) {
                tracing::debug!(%error, "cannot set SO_LINGER; closing the connection without a reset");
            }
        }
    }
}

impl AsyncRead for GatedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.gate.poll(cx))?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for GatedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        std::task::ready!(self.gate.poll(cx))?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        std::task::ready!(self.gate.poll(cx))?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.gate.poll(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.gate.poll(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A listener and its connections. Ending or dropping it closes them all.
#[derive(Debug)]
pub(super) struct NodeListener {
    gate: Arc<Gate>,
    tasks: JoinSet<()>,
}

impl NodeListener {
    /// Serves `router` on a bound socket, with optional TLS. HTTP/1.1 and HTTP/2 are detected from the first bytes.
    pub fn begin(
        listener: TcpListener,
        tls: Option<TlsAcceptor>,
        router: Router,
        round_trip: RoundTrip,
    ) -> NodeListener {
        let gate = Gate::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, Arc::clone(&gate), tls, router, round_trip));
        NodeListener { gate, tasks }
    }

    /// Freezes or resumes the process.
    pub fn freeze(&self, frozen: bool) {
        self.gate.set(if frozen { IoState::Frozen } else { IoState::Running });
    }

    /// Closes the listener and resets all connections.
    pub async fn end(mut self) {
        // Set the state without waking the connections. The listener must close first, so that a client whose
        // connection is reset also finds the port closed.
        self.gate.lock().io = IoState::Ended;
        self.tasks.shutdown().await;
    }
}

/// Binds an address. The error includes the address and a remedy.
pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    listen(address).map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::AddrInUse => "another program is using this port; stop it or choose other ports",
            io::ErrorKind::AddrNotAvailable => {
                "the address is not assigned to this machine; choose a local address such as 127.0.0.1"
            }
            io::ErrorKind::PermissionDenied => "ports below 1024 are privileged; choose a higher port",
            _ => "choose another address",
        };
        io::Error::new(error.kind(), format!("cannot listen on {address}: {error}; {advice}"))
    })
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(1024)
}

async fn accept(
    listener: TcpListener,
    gate: Arc<Gate>,
    tls: Option<TlsAcceptor>,
    router: Router,
    round_trip: RoundTrip,
) {
    let mut connections = JoinSet::new();
    // Locals are dropped in reverse order. Declaring `listener` again here closes it before the connections.
    let listener = listener;
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(%error, "cannot set TCP_NODELAY; small responses may be delayed");
                    }
                    let stream = GatedStream { stream, gate: Arc::clone(&gate) };
                    connections.spawn(delayed(stream, tls.clone(), router.clone(), *round_trip.borrow()));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            },
            Some(ended) = connections.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "a connection's task failed");
                }
            }
        }
    }
}

/// A connection of either kind, so that the server is compiled only once.
trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

async fn delayed(stream: GatedStream, tls: Option<TlsAcceptor>, router: Router, round_trip: Duration) {
    if round_trip.is_zero() {
        return connection(Box::new(stream), tls, router).await;
    }

    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    let (relayed, ()) = tokio::join!(relay(stream, near, round_trip), connection(Box::new(far), tls, router));
    if let Err(error) = relayed {
        tracing::debug!(%error, "a delayed connection ended");
    }
}

async fn connection(stream: Box<dyn Io>, tls: Option<TlsAcceptor>, router: Router) {
    match tls {
        None => serve_connection(stream, router).await,
        Some(tls) => match tls.accept(stream).await {
            Ok(stream) => serve_connection(stream, router).await,
            Err(error) => {
                tracing::debug!(%error, "TLS handshake failed: the client rejected the certificate or does not use TLS")
            }
        },
    }
}

async fn serve_connection(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, router: Router) {
    let service = TowerToHyperService::new(router);
    if let Err(error) = auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await {
        // Clients may disconnect at any time, so this is not a warning.
        tracing::debug!(error, "a connection ended");
    }
}

/// Waits until shutdown is requested.
pub(super) async fn shutdown_requested(stopped: &mut watch::Receiver<bool>) {
    // An error means that the cluster was dropped, which also counts as a shutdown.
    if let Err(error) = stopped.wait_for(|stop| *stop).await {
        tracing::debug!(%error, "the cluster was dropped");
    }
}

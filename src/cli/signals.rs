//! Listens for signals.
//!
//! The kernel drops a signal to process 1, such as a container's program, unless that process handles it. So there,
//! SIGINT and SIGTERM are handled from the start, and end the program until a subcommand listens for them itself.

use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::failure::Failure;

/// The signals that process 1 handles, and for which no subcommand listens yet.
static UNCLAIMED: Mutex<Vec<(SignalKind, Signal)>> = Mutex::new(Vec::new());

fn unclaimed() -> MutexGuard<'static, Vec<(SignalKind, Signal)>> {
    UNCLAIMED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lets SIGINT and SIGTERM end process 1 like any other process. It needs a Tokio runtime.
///
/// # Errors
/// Fails if a signal handler cannot be installed.
pub fn handle_as_process_one() -> Result<(), Failure> {
    if std::process::id() != 1 {
        return Ok(());
    }

    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let signals = listen(kind)?;
        unclaimed().push((kind, signals));
    }
    tokio::spawn(poll_fn(|context| {
        // The lock is held until the exit, so no subcommand starts to listen after a signal was consumed here.
        for (kind, signals) in unclaimed().iter_mut() {
            if let Poll::Ready(Some(())) = signals.poll_recv(context) {
                std::process::exit(128 + kind.as_raw_value());
            }
        }
        Poll::<()>::Pending
    }));
    Ok(())
}

/// Replaces the default action of a signal from now on.
pub(super) fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    let mut unclaimed = unclaimed();
    if let Some(at) = unclaimed.iter().position(|(other, _)| *other == kind) {
        let (_, signals) = unclaimed.remove(at);
        return Ok(signals);
    }
    signal(kind).map_err(|error| Failure::other(anyhow::Error::new(error).context("cannot listen for signals")))
}

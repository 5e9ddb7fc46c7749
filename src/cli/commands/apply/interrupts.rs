//! Translates signals into the two requests that `apply` understands: pause safely, and exit immediately.

use std::time::Duration;

use libc::SIGTSTP;
use tokio::signal::unix::SignalKind;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::app::failure::Failure;
use crate::cli::output::print::note;
use crate::cli::signals;
use crate::foreground::CTRL_C;

/// A second Ctrl-C within this time is a duplicate, because wrappers such as `sudo` forward the signal that the
/// terminal also delivers.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(1);

pub(super) const CTRL_Z: &str = "Ctrl-Z";
const TERMINATED: &str = "SIGTERM";
const CLOSED_TERMINAL: &str = "a closed terminal";

/// Whether the user has asked `apply` to stop, and how urgently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Interrupt {
    /// Keep running.
    #[default]
    None,
    /// Return the current node to service, pause the update and exit. The text names the cause, such as `SIGTERM`.
    Pause(&'static str),
    /// Exit immediately, even if a node is down.
    Exit,
}

impl Interrupt {
    /// Whether the signal did not come from a keyboard, so that nobody may read the last output.
    pub(crate) fn is_unattended(self) -> bool {
        matches!(self, Self::Pause(TERMINATED | CLOSED_TERMINAL))
    }

    /// The name of the signal that has arrived, if any.
    pub(super) fn cause(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Pause(cause) => Some(cause),
            Self::Exit => Some(CTRL_C),
        }
    }
}

/// Handles SIGINT, SIGTERM and SIGHUP from now on. Only Ctrl-C can force an exit, because supervisors and closing
/// terminals often send their signal more than once.
///
/// # Errors
/// Fails if a signal handler cannot be installed.
pub fn listen() -> Result<watch::Receiver<Interrupt>, Failure> {
    listen_with_suspension(std::future::pending())
}

/// Like [`listen`]. Once `is_running` completes, Ctrl-Z acts like SIGTERM, because a suspended process starts no node.
pub(crate) fn listen_with_suspension(
    is_running: impl Future<Output = ()> + Send + 'static,
) -> Result<watch::Receiver<Interrupt>, Failure> {
    let heeds_hangup = !is_hangup_ignored();
    let mut interrupt = signals::listen(SignalKind::interrupt())?;
    let mut terminate = signals::listen(SignalKind::terminate())?;
    let mut hangup = signals::listen(SignalKind::hangup())?;

    let (suspension, mut suspended) = mpsc::channel(1);
    tokio::spawn(async move {
        is_running.await;
        let mut suspensions = match signals::listen(SignalKind::from_raw(SIGTSTP)) {
            Ok(suspensions) => suspensions,
            Err(error) => {
                note(&error.to_string());
                return;
            }
        };
        while suspensions.recv().await.is_some() {
            // Only the first signal counts.
            _ = suspension.try_send(());
        }
    });

    let (sender, receiver) = watch::channel(Interrupt::None);
    tokio::spawn(async move {
        let cause = tokio::select! {
            _ = interrupt.recv() => CTRL_C,
            _ = terminate.recv() => TERMINATED,
            _ = hangup.recv(), if heeds_hangup => CLOSED_TERMINAL,
            Some(()) = suspended.recv() => CTRL_Z,
        };
        sender.send_replace(Interrupt::Pause(cause));

        let first_signal_at = Instant::now();
        while interrupt.recv().await.is_some() {
            if first_signal_at.elapsed() >= DUPLICATE_WINDOW {
                sender.send_replace(Interrupt::Exit);
            }
        }
    });
    Ok(receiver)
}

/// Whether the process was started with SIGHUP ignored, as by `nohup`. This can be detected only on Linux.
fn is_hangup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let Some(mask) = status.lines().find_map(|line| line.strip_prefix("SigIgn:")) else { return false };
    // SIGHUP is signal 1, which is the mask's lowest bit.
    u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 == 1)
}

/// Waits until `is_wanted` accepts the current request. Never returns if the sender is dropped first.
pub(super) async fn wait_for(interrupts: &watch::Receiver<Interrupt>, is_wanted: impl Fn(Interrupt) -> bool) {
    if interrupts.clone().wait_for(|interrupt| is_wanted(*interrupt)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

//! The packaged systemd service: its configuration file, and the report that its worker has started.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use crate::app::failure::Failure;
use crate::cli::args::global::Global;
use crate::config::{Config, DEFAULT_FILE, text};
use crate::ports::EventLog;
use crate::store::checkpoint::is_initialised;

const SERVICE_FILE: &str = "/etc/esdb-rollout/esdb-rollout.toml";

/// How long a start waits for the event store. That may be down until this worker has started one of its nodes.
const STORE_WAIT: Duration = Duration::from_secs(5);

/// The service's configuration, if this user can read it and has given neither a file nor an event store.
pub(super) fn fallback_file(global: &Global) -> Option<PathBuf> {
    let has_store = global.store.as_deref().is_some_and(|store| !text::unquoted(store).is_empty());
    // A broken link counts as a file, because it may be meant for another cluster.
    let has_file = global.config.is_some() || Path::new(DEFAULT_FILE).symlink_metadata().is_ok();
    if has_store || has_file {
        return None;
    }
    File::open(SERVICE_FILE).is_ok().then(|| SERVICE_FILE.into())
}

/// The error for a configuration without `what`. It advises `setup` only where that can write its file.
pub(super) fn unconfigured(config: &Config, what: &str, section: &str) -> Failure {
    let remedy = match &config.file {
        Some(file) if file == Path::new(SERVICE_FILE) => format!(
            "add {section} to {SERVICE_FILE}, or run `esdb-rollout setup ADDRESS --config ~/{DEFAULT_FILE}` and copy \
             its files to /etc/esdb-rollout, without the line `standing_worker`; then run `sudo esdb-rollout init` and \
             `sudo systemctl enable --now esdb-rollout` (/usr/share/doc/esdb-rollout/docs/how-to/run-workers.md)"
        ),
        Some(file) => format!("add {section} to {}", file.display()),
        None if File::open(SERVICE_FILE).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) => {
            format!("use sudo to read {SERVICE_FILE}, or write a configuration with `esdb-rollout setup ADDRESS`")
        }
        None => "write a configuration with `esdb-rollout setup ADDRESS`, or pass --config FILE".to_owned(),
    };
    Failure::usage(format!("no {what} is configured; {remedy}"))
}

/// Completes `systemctl start`, as sd_notify(3) describes. If the event store is not initialised, the worker exits
/// first, so that the start fails.
pub(super) async fn report_ready(log: Arc<dyn EventLog>) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };

    let deadline = Instant::now() + STORE_WAIT;
    if timeout_at(deadline, is_initialised(&*log)).await != Ok(Ok(true)) {
        sleep_until(deadline).await;
    }

    if let Err(error) = UnixDatagram::unbound().and_then(|sender| sender.send_to(b"READY=1", &socket)) {
        tracing::warn!(%error, "cannot report the start to systemd through NOTIFY_SOCKET");
    }
}

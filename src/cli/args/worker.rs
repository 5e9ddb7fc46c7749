//! The options of a worker, which `worker` parses, and `apply` derives from its own.

use clap::Args;

use crate::app::failure::Failure;
use crate::cli::output::log_format::LogFormat;
use crate::config::{Config, DEFAULT_MAX_CONCURRENT, default_worker_name};
use crate::domain::ids::{InstanceId, WorkerName};
use crate::worker::Limits;

/// Options of `worker`.
#[derive(Args, Debug)]
#[command(after_help = "\
The worker executes the updates of every cluster in its configuration until it is stopped. Run two workers, on separate
machines outside the cluster: if one dies, the other takes over after 20 s.

To stop a worker, send SIGTERM or press Ctrl-C once. It first returns any stopped node to service, and another worker
then takes over immediately. A second signal exits at once, and leaves that node down until a worker runs again. The
same happens if the machine shuts down first, so stop the worker before you reboot its machine.

By default, one update runs at a time across all clusters, and the others are queued, oldest first. To raise that limit,
set `[store] max_concurrent_updates`, and restart the workers. --max-concurrent-updates gives one worker a lower limit.
With --stop-after-failures N, no new update starts after N consecutive failures until an update completes or you run
`esdb-rollout resume --after-failures`. An update that has started always runs to its end. A rollback without a window
is exempt from these limits, and does not reset the number of failures.

Logs go to stderr. Use RUST_LOG to filter them.

Examples:
  esdb-rollout worker --log-format json
  RUST_LOG=info,esdb_rollout=debug esdb-rollout worker --name blue")]
pub struct WorkerArgs {
    /// Unique name of this worker [default: the host name]
    #[arg(long, env = "ESDB_ROLLOUT_WORKER_NAME")]
    pub name: Option<String>,
    /// Maximum number of updates that this worker runs at once [default: the store's max_concurrent_updates]
    #[arg(long, value_name = "N", value_parser = at_least_one, env = "ESDB_ROLLOUT_MAX_CONCURRENT_UPDATES")]
    pub max_concurrent_updates: Option<usize>,
    /// Start no new update after N consecutive failures (1 to 20) [default: no limit]
    #[arg(long, value_name = "N", value_parser = up_to_twenty)]
    pub stop_after_failures: Option<usize>,
    /// EC2 instance that this worker runs on and must never stop; required in a container [default: detected]
    #[arg(long, value_name = "ID", value_parser = instance_id, env = "ESDB_ROLLOUT_OWN_INSTANCE")]
    pub own_instance: Option<InstanceId>,
    /// Run without `init`, and process every request that was ever made in this event store
    #[arg(long)]
    pub from_beginning: bool,
    /// Log format
    #[arg(long, value_enum, default_value_t)]
    pub log_format: LogFormat,
}

impl WorkerArgs {
    /// Returns the value of `--name`, or else the host name.
    pub fn worker_name(&self) -> WorkerName {
        self.name.as_deref().map_or_else(default_worker_name, WorkerName::from)
    }

    /// Returns the worker's concurrency and failure limits.
    pub fn limits(&self, config: &Config) -> Limits {
        let fleet = config.store.as_ref().map_or(DEFAULT_MAX_CONCURRENT, |s| s.max_concurrent_updates);
        let own = self.max_concurrent_updates.unwrap_or(fleet);
        Limits { own, fleet, failures: self.stop_after_failures }
    }
}

/// The value of `--own-instance` from the environment, for `plan`, which does not have that option.
pub(crate) fn own_instance_from_environment() -> Result<Option<InstanceId>, Failure> {
    let value = std::env::var("ESDB_ROLLOUT_OWN_INSTANCE").unwrap_or_default();
    let id = crate::config::text::unquoted(&value);
    if id.is_empty() {
        return Ok(None);
    }
    instance_id(id).map(Some).map_err(|problem| Failure::usage(format!("ESDB_ROLLOUT_OWN_INSTANCE: {problem}")))
}

/// EC2's ids are lower case. An id in another case would match no node, which would disable the check.
pub(crate) fn instance_id(text: &str) -> Result<InstanceId, String> {
    let id = text.trim().to_ascii_lowercase();
    if id.len() > 2 && id.starts_with("i-") {
        Ok(InstanceId::from(id.as_str()))
    } else {
        Err("expected an instance id, such as i-0123456789abcdef0".to_owned())
    }
}

fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number @ 1..) => Ok(number),
        _ => Err("expected a positive integer".to_owned()),
    }
}

fn up_to_twenty(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number @ 1..=20) => Ok(number),
        _ => Err("expected an integer from 1 to 20".to_owned()),
    }
}

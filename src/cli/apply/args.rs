//! The options and help text of `apply`.

use std::time::Duration;

use clap::{Args, Command, Id};

use crate::cli::command::ByAndWhy;
use crate::cli::request::RequestArgs;
use crate::cli::start::TaskArgs;
use crate::cli::worker::instance_id;
use crate::cli::{Output, duration, update_id};
use crate::domain::ids::{InstanceId, UpdateId};
use crate::exit;

/// The options that describe a new request, which `--update` and `--recover` would ignore. They do use the cluster, the
/// requester and the reason.
fn request_options() -> Vec<Id> {
    let options = TaskArgs::augment_args(RequestArgs::augment_args(Command::new("apply")));
    let ids = options.get_arguments().map(|option| option.get_id().clone());
    ids.filter(|id| !["cluster", "by", "why"].contains(&id.as_str())).collect()
}

/// Options of `apply`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
Shows the plan, asks for confirmation, and runs the update in this process. It needs no standing worker, and it
initialises the event store itself. If its database user cannot read $all, an admin must first run
`init --worker-user USER` once.

If a standing worker serves the cluster, that worker runs the update, and this command follows it as `start --wait`
does. If that worker dies, this command takes over.

The command never exits by itself while a node that it stopped is down. Ctrl-C, SIGTERM, a closed terminal and --timeout
bring the current node back and pause the update. A second Ctrl-C exits immediately.

If this process is killed, a stopped node stays down. Run the same command again to bring the node back and continue
the update, or use --recover to only bring it back. A different request is refused until the update has ended.
--recover also pauses an update that a standing worker runs, but waits for one that another live `apply` runs.

The request options, --from and --output json are those of `start`. With --output json, the plan goes to stderr.

{}

Examples:
  esdb-rollout apply --target-type m6i.xlarge
  esdb-rollout apply --target-type m6i.xlarge --yes --timeout 2h --output json
  esdb-rollout apply --recover
  esdb-rollout apply --update ID", exit::APPLY_HELP))]
pub struct ApplyArgs {
    #[command(flatten)]
    pub(crate) request: RequestArgs,
    #[command(flatten)]
    pub(crate) operation: TaskArgs,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Show all checks in the plan, including those that passed
    #[arg(long)]
    pub(super) verbose: bool,
    /// Run this existing update instead of a new one, for example after `cancel`, `retry` or `rollback`
    #[arg(long, value_name = "ID", value_parser = update_id, conflicts_with_all = request_options())]
    #[arg(conflicts_with_all = ["cluster", "recover"])]
    pub(super) update: Option<UpdateId>,
    /// Only bring back the node that the cluster's unfinished update left down, and pause that update
    #[arg(long, conflicts_with_all = request_options(), conflicts_with_all = ["timeout", "stay"])]
    pub(super) recover: bool,
    /// Pause the update after this duration, such as 90, 15m or 2h
    #[arg(long, value_parser = duration)]
    pub(super) timeout: Option<Duration>,
    /// Keep running when the update needs attention, instead of exiting with code 7
    #[arg(long)]
    pub(super) stay: bool,
    /// Accepted so that the options of `start` can be reused. `apply` always waits
    #[arg(long = "wait", hide = true)]
    _wait: bool,
    /// EC2 instance that this process runs on and must never stop; required in a container [default: detected]
    #[arg(long, value_name = "ID", value_parser = instance_id, env = "ESDB_ROLLOUT_OWN_INSTANCE")]
    pub own_instance: Option<InstanceId>,
    /// Output format of the final status
    #[arg(long, value_enum, default_value_t)]
    pub(super) output: Output,
}

impl ApplyArgs {
    /// Replaces the abbreviated id of `--update` or `--supersede`, which exclude each other.
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    pub(in crate::cli) fn resolve_id(&mut self, update: UpdateId) {
        let option = if self.update.is_some() { &mut self.update } else { &mut self.request.supersede };
        *option = Some(update);
    }

    /// The reason for `--update` or `--recover`, with its author. Without those options, the request records both.
    pub(super) fn reason(&self) -> Option<String> {
        let ByAndWhy { by, why } = &self.request.asked;
        let why = why.as_ref().filter(|_| self.update.is_some() || self.recover)?;
        Some(by.as_ref().map_or_else(|| why.clone(), |by| format!("{by}: {why}")))
    }
}

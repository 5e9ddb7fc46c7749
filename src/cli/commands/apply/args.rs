//! The options and help text of `apply`.

use std::time::Duration;

use clap::{Args, Command, Id};

use crate::app::names::update_id;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::args::operation::OperationArgs;
use crate::cli::args::request::RequestArgs;
use crate::cli::args::time::duration;
use crate::cli::args::update::TypedId;
use crate::cli::args::worker::instance_id;
use crate::cli::output::format::Output;
use crate::domain::ids::{InstanceId, UpdateId};
use crate::domain::origin::Origin;
use crate::exit;
use crate::views::attribution::Attribution;

/// The options that describe a new request, which `--update` and `--recover` would ignore. They do use the cluster, the
/// requester and the reason.
fn request_options() -> Vec<Id> {
    let options = OperationArgs::augment_args(RequestArgs::augment_args(Command::new("apply")));
    let ids = options.get_arguments().map(|option| option.get_id().clone());
    ids.filter(|id| !["cluster", "by", "why"].contains(&id.as_str())).collect()
}

fn new_id(text: &str) -> Result<UpdateId, String> {
    update_id(text).map_err(|_| "expected a UUID, such as uuidgen prints, or 32 hexadecimal digits".to_owned())
}

/// Options of `apply`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
Shows the plan, asks for confirmation, and runs the update in this process. It needs no standing worker, and it
initialises the event store itself. If that needs an admin, `doctor` prints the command.

The first write to a cluster has a question of its own, which --yes does not answer: a script needs
`allow_writes = true` in the cluster's configuration.

If you confirmed at the keyboard, it also asks at each gate of --gates, and keeps watching the cluster meanwhile.
Otherwise, or after any answer but `yes`, it exits there with code 7.

If a standing worker serves the cluster, that worker runs the update, and this command follows it as `start --wait`
does. If that worker dies, this command takes over.

The command never exits by itself while a node that it stopped is down. Ctrl-C, Ctrl-Z, SIGTERM, a closed terminal and
--timeout return the current node to service and pause the update. A second Ctrl-C exits immediately. Exit code 0 means that no
member is down and no cleanup is due.

If this process is killed, a stopped node stays down. Run the same command again to bring the node back and continue
the update, or use --recover to only bring it back. A different request is refused until the update has ended, but
a cancellation that has no node out of service is finished first, after confirmation. A
repeated scavenge finishes the earlier one, and then runs a new one.
--recover also pauses an update that a standing worker runs, but waits for one that another live `apply` runs.

With --not-before or --start-within, the command books the update, and waits for it. Before the start, Ctrl-C cancels
the booking. The other signals and --timeout leave it, and the same command continues to wait for it. With --update,
Ctrl-C leaves it too.

A job that may be repeated passes --id. A repeat then continues that update or reports how it ended, and never makes a
second one.

The request options, --from and --output json are those of `start`. With --output json, the plan goes to stderr.

{}

Code 2 also means that the question got no answer, 3 that it was declined, and 9 that the nodes are unreachable. Code
7 includes an operator's pause, and means that no voter is known to be down.

Examples:
  esdb-rollout apply --target-type m6i.xlarge
  esdb-rollout apply --target-type m6i.xlarge --yes --timeout 2h --output json
  esdb-rollout apply --recover
  esdb-rollout apply --update ID", exit::APPLY_HELP))]
pub struct ApplyArgs {
    #[command(flatten)]
    pub(crate) request: RequestArgs,
    /// Pause the update after this duration, such as 90, 15m or 2h
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) timeout: Option<Duration>,
    /// Keep running when the update needs attention, instead of exiting with code 7
    #[arg(long)]
    pub(super) stay: bool,
    /// Output format of the final status
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) operation: OperationArgs,
    /// Show every check, option and resource figure in the plan
    #[arg(long)]
    pub(super) verbose: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Run this existing update instead of a new one
    #[arg(long, value_name = "ID", value_parser = TypedId::parse, conflicts_with_all = request_options())]
    #[arg(conflicts_with = "recover")]
    pub(super) update: Option<TypedId>,
    /// Request the update under this UUID. If it exists, run it as --update does
    #[arg(long, value_name = "UUID", value_parser = new_id, conflicts_with_all = ["update", "recover"])]
    pub(super) id: Option<UpdateId>,
    /// Only bring back the node that the cluster's unfinished update left down, and pause that update
    #[arg(long, conflicts_with_all = request_options(), conflicts_with_all = ["timeout", "stay"])]
    pub(super) recover: bool,
    /// EC2 instance that this process runs on and must never stop; required in a container [default: detected]
    #[arg(long, value_name = "ID", value_parser = instance_id, env = "ESDB_ROLLOUT_OWN_INSTANCE")]
    pub(crate) own_instance: Option<InstanceId>,
    /// Whether a control command runs the update, after the user has accepted its offer.
    #[arg(skip)]
    pub(super) is_offered: bool,
}

impl ApplyArgs {
    /// The options with which a control command runs its update, including those from the environment.
    pub(crate) fn offered(update: UpdateId, asked: ByAndWhy) -> Result<Self, clap::Error> {
        let command = crate::cli::args::parsing::customise(Self::augment_args(Command::new("apply")));
        let matches = command.try_get_matches_from(["apply"])?;

        let mut args = <Self as clap::FromArgMatches>::from_arg_matches(&matches)?;
        args.update = Some(TypedId::Complete(update));
        args.is_offered = true;
        args.request.asked = asked;
        Ok(args)
    }

    /// Who runs this command, for its pauses and resumptions. It includes `--why`, unless a request records that.
    pub(super) fn reason(&self, origin: Option<&Origin>) -> Option<String> {
        let ByAndWhy { by, why } = &self.request.asked;
        let by = by.as_deref().map(|by| Attribution { by: Some(by), origin }.if_different().unwrap_or(by.to_owned()));
        let makes_no_request = self.update.is_some() || self.recover;
        match (by, why) {
            (Some(by), Some(why)) if makes_no_request => Some(format!("{by}: {why}")),
            (None, Some(why)) if makes_no_request => Some(why.clone()),
            (Some(by), _) => Some(format!("operator {by}")),
            (None, _) => None,
        }
    }
}

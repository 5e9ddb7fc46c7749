//! `status`: prints the current status of an update.

use clap::{Args, ValueEnum};

use crate::app::admissions::admissions_without_leader;
use crate::cli::failure::{Failure, ignore_broken_pipe};
use crate::cli::follow::show_account;
use crate::cli::freeze::ActiveFreezes;
use crate::cli::heard::{note_scheduled_events, observe};
use crate::cli::named::default_updates;
use crate::cli::watch::JSON_HELP;
use crate::cli::{Output, cluster_or_only, note, print, update_id};
use crate::config::Config;
use crate::domain::ids::UpdateId;
use crate::exit::{self, Exit};
use crate::ports::{Clock, EventLog};
use crate::update::state::FROZEN;
use crate::views::article::status_document;

/// The output format of `status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum StatusOutput {
    /// Human-readable text.
    #[default]
    Table,
    /// JSON, one object on one line.
    Json,
    /// The status document from the article named below.
    Article,
}

/// Options of `status`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
{JSON_HELP}
While the cluster is frozen, the object also has frozen {{until, by, why}}.

--output article prints the status document from the article \"Scaling up/down EventStoreDB without downtime\", with the
same fields. UpdateStrategy names the actual operation. Run, Scavenge, HoldCapacity and Probe are added if the update
uses them, so that `start --from` continues the same operation.

With --exit-code, the exit code is 1 while the update is running, and otherwise the update's own code.

{}

Examples:
  esdb-rollout status ID
  esdb-rollout status --cluster prod --output json", exit::HELP))]
pub struct StatusArgs {
    /// Update id [default: the cluster's active or latest update]
    #[arg(value_name = "ID", value_parser = update_id, conflicts_with = "cluster")]
    pub id: Option<UpdateId>,
    /// Cluster to show [default: the only configured cluster]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: StatusOutput,
    /// Exit with the update's exit code
    #[arg(long)]
    pub exit_code: bool,
}

/// Prints the status of an update.
pub async fn run(args: StatusArgs, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let observed = observe(log, clock, config, select_update(&args, config, log, clock).await?).await?;
    let state = observed.tracked.state();
    let account = observed.account(clock);
    // The cluster's other streams can be read only from a leader.
    let cluster = state.request.as_ref().filter(|_| observed.is_led).map(|request| &request.cluster);
    match args.output {
        StatusOutput::Table => {
            ignore_broken_pipe(show_account(&account, Output::Table))?;
            // If the freeze is blocking the update, the status already shows the freeze as the reason for waiting.
            if account.progress.waiting.as_ref().is_none_or(|why| why.code != FROZEN) {
                for line in ActiveFreezes::read(cluster, log, clock).await.lines(clock.wall()) {
                    ignore_broken_pipe(print(&line))?;
                }
            }
            note_scheduled_events(log, clock, cluster).await;
        }
        StatusOutput::Json => {
            ignore_broken_pipe(print(&ActiveFreezes::read(cluster, log, clock).await.status_json(&account)?))?
        }
        StatusOutput::Article => {
            let document = status_document(&observed.tracked.history, clock.wall());
            ignore_broken_pipe(print(&serde_json::to_string_pretty(&document).map_err(Failure::other)?))?;
        }
    }
    observed.require_leader()?;
    Ok(if args.exit_code { Exit::of(state).unwrap_or(Exit::Other) } else { Exit::Completed })
}

/// Returns the given id, or else the cluster's default update.
async fn select_update(
    args: &StatusArgs,
    config: &Config,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<UpdateId, Failure> {
    if let Some(id) = args.id {
        return Ok(id);
    }
    let cluster = cluster_or_only(args.cluster.as_deref(), config)?;
    let mut found = match default_updates(std::slice::from_ref(&cluster), log, clock).await {
        Err(failure) if failure.exit() == Exit::Unreachable => {
            let admissions = admissions_without_leader(log, &cluster).await;
            return admissions.active.or(admissions.ever.last().copied()).ok_or(failure);
        }
        found => found?,
    };
    if found.is_empty() {
        ActiveFreezes::read([&cluster], log, clock).await.lines(clock.wall()).for_each(|line| note(&line));
    }
    found.pop().ok_or_else(|| {
        Failure::other(anyhow::anyhow!(
            "cluster {cluster} has no updates in this event store; check the cluster name and the event store, or \
             start an update with `esdb-rollout apply` (or `start`, if a standing worker runs)"
        ))
    })
}

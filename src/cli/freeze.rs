//! `freeze` and `thaw`: set and end a change freeze, which blocks every update of a cluster before its next node.

use clap::Args;
use jiff::Timestamp;

use crate::app::freeze::{lift_freeze, set_freeze};
use crate::cli::command::ByAndWhy;
use crate::cli::failure::Failure;
use crate::cli::request::moment;
use crate::cli::{cluster_or_only, note};
use crate::config::Config;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::worker::{Freeze, Thaw, frozen};

/// Options of `freeze`.
#[derive(Args, Debug)]
#[command(after_help = "\
The current node finishes first. After that, running and new updates wait, and continue automatically when the freeze
ends. `cancel` and `rollback` are not blocked.

To change the end time, run `freeze` again.

Examples:
  esdb-rollout freeze --until 2026-12-28T08:00:00Z --why 'Christmas sales'
  esdb-rollout thaw --cluster prod")]
pub struct FreezeArgs {
    /// Cluster to freeze [default: the only configured cluster]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// End of the freeze, such as 2026-12-28T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub until: Timestamp,
    /// The author and reason to record.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `thaw`.
#[derive(Args, Debug)]
pub struct ThawArgs {
    /// Cluster to thaw [default: the only configured cluster]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// The author and reason to record.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Sets a change freeze on a cluster, replacing any active one.
pub async fn freeze(args: FreezeArgs, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let cluster = cluster_or_only(args.cluster.as_deref(), config)?;
    if args.until <= clock.wall() {
        return Err(Failure::usage(format!("--until {} is in the past; specify a future time", args.until)));
    }
    let freeze = Freeze::until(args.until, args.asked.by, args.asked.why);
    set_freeze(log, clock, &cluster, &freeze).await?;
    note(&freeze.told(&cluster, clock.wall()));
    Ok(Exit::Completed)
}

/// Ends a cluster's change freeze early.
pub async fn thaw(args: ThawArgs, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let cluster = cluster_or_only(args.cluster.as_deref(), config)?;
    if frozen(log, &cluster, clock.wall()).await?.is_none() {
        note(&format!("{cluster} is not frozen"));
        return Ok(Exit::Completed);
    }
    let thaw = Thaw::new(args.asked.by, args.asked.why);
    lift_freeze(log, clock, &cluster, &thaw).await?;
    note(&format!("{cluster} is no longer frozen; its updates continue automatically"));
    Ok(Exit::Completed)
}

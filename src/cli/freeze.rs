//! `freeze` and `thaw`: for a while no further node of a cluster is taken, whatever update asks for that.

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
A node that is in hand is finished. After it no other is taken, in updates that run already and in new ones. They wait, and go on by themselves
when the time has come. What you ask for to get out of an update goes ahead: `cancel` and `rollback`.

Freeze a frozen cluster again to change the time.

Examples:
  esdb-rollout freeze --until 2026-12-28T08:00:00Z --why 'Christmas sales'
  esdb-rollout thaw --cluster prod")]
pub struct FreezeArgs {
    /// The cluster; may be left out where the configuration has only one
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Until when, such as 2026-12-28T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub until: Timestamp,
    /// Who and why.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `thaw`.
#[derive(Args, Debug)]
pub struct ThawArgs {
    /// The cluster; may be left out where the configuration has only one
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Who and why.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Freezes a cluster.
pub async fn freeze(args: FreezeArgs, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let cluster = cluster_or_only(args.cluster.as_deref(), config)?;
    if args.until <= clock.wall() {
        return Err(Failure::usage(format!("--until {} lies in the past; name a time to come", args.until)));
    }
    let freeze = Freeze::until(args.until, args.asked.by, args.asked.why);
    set_freeze(log, clock, &cluster, &freeze).await?;
    note(&freeze.told(&cluster, clock.wall()));
    Ok(Exit::Completed)
}

/// Ends that before its time.
pub async fn thaw(args: ThawArgs, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let cluster = cluster_or_only(args.cluster.as_deref(), config)?;
    if frozen(log, &cluster, clock.wall()).await?.is_none() {
        note(&format!("{cluster} is not frozen"));
        return Ok(Exit::Completed);
    }
    let thaw = Thaw::new(args.asked.by, args.asked.why);
    lift_freeze(log, clock, &cluster, &thaw).await?;
    note(&format!("updates of {cluster} take nodes again"));
    Ok(Exit::Completed)
}

//! `init` and `grant`: the subcommands that connect to the event store both as an admin and as the configured user.

mod restrict;
mod store_user;

use std::path::PathBuf;

use clap::Args;

use self::store_user::{Scope, StoreUser, connect};
use crate::app::access::restrict::{Restricting, is_admin};
use crate::app::failure::Failure;
use crate::app::first_write::{candidates, to_store};
use crate::cli::commands::init::{self, InitArgs};
use crate::cli::output::keyboard::Keyboard;
use crate::cli::output::print::note;
use crate::cli::queries::first_write::require_consent;
use crate::cli::queries::read_all::{self, Access};
use crate::cli::wire::Adapters;
use crate::codec::access::Method;
use crate::config::Config;
use crate::esdb::EventStoreLog;
use crate::exit::Exit;
use crate::ports::Clock;
use crate::worker::restriction_if_readable;

/// Options of `grant`.
#[derive(Args, Debug)]
#[command(after_help = "\
Adds the user wherever the event store denies it a permission that updates need, and keeps all existing entries. It
requires admin credentials (--credentials-file) for this command only.

Unlike `init --worker-user`, this command also changes the default ACL in $settings. Every update has a new stream, and
ACLs have no patterns. If the default ACL denies the user, it is therefore allowed to read and write every ordinary
stream without its own ACL, including the streams of applications and their metadata. To avoid that, use a separate
event store or stream policies.

With stream policies, the user gets access only to this program's streams, $all and the results of scavenges.

Examples:
  esdb-rollout grant rollout --credentials-file admin.cred --dry-run
  esdb-rollout grant rollout --credentials-file admin.cred")]
pub struct GrantArgs {
    /// Login name of the user that runs updates
    #[arg(value_name = "USER")]
    user: String,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// File with `user:password` to use for this command instead of the configured credentials
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
}

/// Runs `grant`.
pub(crate) async fn grant(args: &GrantArgs, config: &Config, keyboard: Option<&Keyboard>) -> Result<Exit, Failure> {
    let admin = connect(config, args.credentials_file.as_deref())?;
    check_first_write(args.dry_run, &admin, config, keyboard).await?;
    let user = StoreUser::look_up(&args.user, &admin, config).await?;
    if restriction_if_readable(&admin).await?.is_some_and(|restriction| restriction.method != Method::DefaultAcl) {
        user.refuse_unless_operator()?;
    }
    user.grant(Scope { default_acl: true, dry_run: args.dry_run }, &admin, config).await?;
    Ok(Exit::Completed)
}

/// Runs `init`.
pub(crate) async fn init(
    args: &InitArgs,
    config: &Config,
    keyboard: Option<&Keyboard>,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let log = connect(config, args.credentials_file.as_deref())?;
    let result = async {
        check_first_write(args.dry_run, &log, config, keyboard).await?;
        initialise(args, &log, config, clock).await
    };
    let result = result.await;
    if args.credentials_file.is_some() || args.worker_user.is_some() {
        return result;
    }

    match result {
        Err(failure) if failure.exit() == Exit::Other => {
            match read_all::access(config, read_all::store_user(config).as_deref(), &log).await {
                Ok(Access::Denied(denial)) if denial.blocks_updates() => {
                    Err(Failure::other(anyhow::anyhow!(denial.explain(config))).during("initialising the event store"))
                }
                Ok(_) | Err(_) => Err(failure),
            }
        }
        result => result,
    }
}

/// Grants the worker's user its permissions, sets the checkpoint, and restricts write access if `log` is an admin's.
async fn initialise(args: &InitArgs, log: &EventStoreLog, config: &Config, clock: &dyn Clock) -> Result<Exit, Failure> {
    let scope = Scope { default_acl: false, dry_run: args.dry_run };
    if !can_restrict(log, config).await? {
        if let Some(name) = &args.worker_user {
            StoreUser::look_up(name, log, config).await?.grant(scope, log, config).await?;
        }
        let exit = init::execute(args, log, clock).await?;
        let is_configured_user = args.credentials_file.is_none() && args.worker_user.is_none();
        let warning = if is_configured_user {
            read_all::warning(config, log).await
        } else {
            read_all::unrestricted_warning(config, log).await
        };
        if let Some(warning) = warning {
            note(&warning);
        }
        return Ok(exit);
    }

    let Some(name) = args.worker_user.clone().or_else(|| read_all::store_user(config)) else {
        return Err(Failure::refused("nothing was changed, because the configuration has no user for the event store")
            .with_remedy("name the user that runs updates with --worker-user"));
    };
    let user = StoreUser::look_up(&name, log, config).await?;
    let restricting = Restricting::plan(log, config, &name, user.supports_policies).await?;
    if restricting.method != Method::DefaultAcl {
        user.refuse_unless_operator()?;
    }

    if args.worker_user.is_some() {
        user.grant(scope, log, config).await?;
    }
    restrict::check_user(&restricting, &user, args.dry_run, config).await?;
    let exit = init::execute(args, log, clock).await?;
    restrict::execute(&restricting, args.dry_run, config, clock).await?;
    Ok(exit)
}

/// Whether the event store has users, `log` is an admin's connection, and there is a cluster to restrict.
async fn can_restrict(log: &EventStoreLog, config: &Config) -> Result<bool, Failure> {
    let (has_users, is_admin) = tokio::join!(log.has_users(), is_admin(log));
    Ok(has_users && is_admin? && !config.clusters.is_empty())
}

/// Requires consent to the first write. A dry run only reports that it is needed.
async fn check_first_write(
    dry_run: bool,
    log: &EventStoreLog,
    config: &Config,
    keyboard: Option<&Keyboard>,
) -> Result<(), Failure> {
    if !dry_run {
        return require_consent(log, config, &Adapters, keyboard).await;
    }
    if let Some(write) = to_store(log, &candidates(config, &Adapters)).await? {
        note(&format!("warning: {}", write.notice(config)));
    }
    Ok(())
}

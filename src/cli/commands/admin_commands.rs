//! `init` and `grant`: the subcommands that connect to the event store both as an admin and as the configured user.

mod restrict;
mod store_user;

use std::path::PathBuf;

use clap::Args;

use self::store_user::{Scope, StoreUser, connect};
use crate::app::access::fixed_streams::refuse_if_hard_deleted;
use crate::app::access::restrict::{Restricting, is_admin};
use crate::app::failure::Failure;
use crate::app::first_write::{candidates, to_store};
use crate::cli::client::Client;
use crate::cli::commands::init::{self, InitArgs};
use crate::cli::output::advice::init_command;
use crate::cli::output::keyboard::Keyboard;
use crate::cli::output::print::{note, warn};
use crate::cli::queries::first_write::require_consent;
use crate::cli::queries::permissions::{self, Access};
use crate::cli::wire::Adapters;
use crate::codec::access::Method;
use crate::config::Config;
use crate::esdb::EventStoreLog;
use crate::exit::Exit;
use crate::ports::Clock;
use crate::ports::EventLog;
use crate::ports::SystemClock;
use crate::store::locks::restriction_if_readable;

/// Options of `grant`.
#[derive(Args, Debug)]
#[command(after_help = "\
Adds the user wherever the event store denies it a permission that updates need, and keeps all existing entries. It
requires admin credentials (--credentials-file) for this command only.

Unlike `init --worker-user`, this command also changes the default ACL in $settings. Every update has a new stream, and
ACLs have no patterns. If the default ACL denies the user, it is therefore allowed to read and write every ordinary
stream without its own ACL, including the streams of applications and their metadata. To avoid that, add the user to
a group that the default ACL admits and gives $mw, or use a separate event store or stream policies.

With stream policies, the user gets access only to this program's streams and the results of scavenges.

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
        refuse_if_hard_deleted(&log, config).await?;
        check_first_write(args.dry_run, &log, config, keyboard).await?;
        initialise(args, &log, config, clock).await
    };
    let result = result.await;
    if args.credentials_file.is_some() || args.worker_user.is_some() {
        return result;
    }

    match result {
        Err(failure) if failure.exit() == Exit::Other => {
            match permissions::access(config, permissions::store_user(config).as_deref(), &log).await {
                Ok(Access::Denied(denial)) if denial.blocks_updates() => {
                    Err(Failure::new(Exit::Other, denial.explain(config)).during("initialising the event store"))
                }
                Ok(_) | Err(_) => Err(failure),
            }
        }
        result => result,
    }
}

/// Grants the worker's user its permissions, restricts write access, and sets the checkpoint.
async fn initialise(args: &InitArgs, log: &EventStoreLog, config: &Config, clock: &dyn Clock) -> Result<Exit, Failure> {
    let has_users = log.has_users().await;
    let is_admin = has_users && is_admin(log).await?;
    let restricting = if is_admin {
        Some(plan_as_admin(args, log, config).await?)
    } else {
        if let Some(name) = &args.worker_user {
            let scope = Scope { default_acl: false, dry_run: args.dry_run };
            StoreUser::look_up(name, log, config).await?.grant(scope, log, config).await?;
        }
        if has_users { plan_as_operator(args, log, config).await? } else { None }
    };

    let Some(restricting) = restricting else {
        let exit = init::execute(args, log, clock).await?;
        if let Some(warning) = permissions::warning(config, log).await {
            note(&warning);
        }
        return Ok(exit);
    };

    restrict::check_foreign_streams(&restricting, is_admin).await?;

    // The checkpoint comes last, because it confirms the record of the restriction.
    let updates = restrict::execute(&restricting, args.dry_run, config, clock).await?;
    let exit = init::execute(args, log, clock).await?;
    if !args.dry_run {
        restricting.read_back().await?;
    }
    restrict::report(&restricting, &updates, args.dry_run, config, clock)?;
    Ok(exit)
}

/// Chooses the restriction, and grants the worker's user what it needs under it.
async fn plan_as_admin<'a>(
    args: &InitArgs,
    admin: &'a EventStoreLog,
    config: &'a Config,
) -> Result<Restricting<'a>, Failure> {
    let Some(name) = args.worker_user.clone().or_else(|| permissions::store_user(config)) else {
        return Err(Failure::refused("nothing was changed, because the configuration has no user for the event store")
            .with_remedy("name the user that runs updates with --worker-user"));
    };
    let user = StoreUser::look_up(&name, admin, config).await?;
    let restricting = Restricting::plan(admin, config, &name, user.supports_policies).await?;
    if restricting.method != Method::DefaultAcl {
        user.refuse_unless_operator()?;
    }

    if args.worker_user.is_some() {
        user.grant(Scope { default_acl: false, dry_run: args.dry_run }, admin, config).await?;
    }
    restrict::check_user(&restricting, &user, args.dry_run, config).await?;
    Ok(restricting)
}

/// `None` if this user cannot restrict write access, and every cluster allows that.
async fn plan_as_operator<'a>(
    args: &InitArgs,
    log: &'a EventStoreLog,
    config: &'a Config,
) -> Result<Option<Restricting<'a>>, Failure> {
    let restricting = Restricting::plan_as_operator(log, config, args.dry_run).await?;
    if restricting.is_some() || config.clusters.values().all(|cluster| cluster.allow_open_store) {
        return Ok(restricting);
    }

    let user = args.worker_user.clone().or_else(|| permissions::store_user(config));
    let command = init_command(user.as_deref().unwrap_or("USER"), config);
    Err(Failure::refused(
        "write access was not restricted, because this user is no operator, may not write metadata, or the event store \
         does not use locks",
    )
    .with_remedy(format!("repeat this as a member of $ops, or else let an admin run: {command}")))
}

/// Requires consent to the first write. A dry run only reports that it is needed.
async fn check_first_write(
    dry_run: bool,
    log: &EventStoreLog,
    config: &Config,
    keyboard: Option<&Keyboard>,
) -> Result<(), Failure> {
    if !dry_run {
        return require_consent(Client {
            clients: Some(&Adapters),
            keyboard,
            ..Client::new(config, log, &SystemClock::start())
        })
        .await;
    }
    if let Some(write) = to_store(log, &candidates(config, &Adapters)).await? {
        warn(&write.notice());
    }
    Ok(())
}

//! `init` and `grant`: the subcommands that connect to the event store both as an admin and as the configured user.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::app::access::Grantee;
use crate::app::failure::Failure;
use crate::app::first_write::{candidates, to_store};
use crate::cli::commands::grant::Grant;
use crate::cli::commands::init::{self, InitArgs};
use crate::cli::output::keyboard::Keyboard;
use crate::cli::output::print::note;
use crate::cli::queries::first_write::require_consent;
use crate::cli::queries::read_all::{self, Access, WRONG_CREDENTIALS};
use crate::cli::wire;
use crate::config::{Config, LoginSource, Settings};
use crate::domain::ids::ClusterName;
use crate::esdb::{ConnectionString, EventStoreLog};
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::views::plain;

const CONNECTION_NAME: &str = "esdb-rollout";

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
pub(crate) struct GrantArgs {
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
pub(crate) async fn grant(args: &GrantArgs, settings: &Settings, keyboard: Option<&Keyboard>) -> Result<Exit, Failure> {
    let config = &settings.config;
    let admin = connect(config, args.credentials_file.as_deref())?;
    check_first_write(args.dry_run, &admin, settings, keyboard).await?;
    grant_to(&args.user, Scope { default_acl: true, dry_run: args.dry_run }, &admin, config).await?;
    Ok(Exit::Completed)
}

/// Runs `init`.
pub(crate) async fn init(
    args: &InitArgs,
    settings: &Settings,
    keyboard: Option<&Keyboard>,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let config = &settings.config;
    let log = connect(config, args.credentials_file.as_deref())?;
    if let Some(user) = &args.worker_user {
        check_first_write(args.dry_run, &log, settings, keyboard).await?;
        grant_to(user, Scope { default_acl: false, dry_run: args.dry_run }, &log, config).await?;
        return init::execute(args, &log, clock).await;
    }

    let result = async {
        check_first_write(args.dry_run, &log, settings, keyboard).await?;
        init::execute(args, &log, clock).await
    };
    let result = result.await;
    if args.credentials_file.is_some() {
        return result;
    }
    match result {
        Ok(exit) => {
            if let Some(warning) = read_all::warning(config, &log).await {
                note(&warning);
            }
            Ok(exit)
        }
        Err(failure) if failure.exit() == Exit::Other => {
            match read_all::access(config, read_all::store_user(config).as_deref(), &log).await {
                Ok(Access::Denied(denial)) if denial.blocks_updates() => {
                    Err(Failure::other(anyhow::anyhow!(denial.explain(config))).during("initialising the event store"))
                }
                Ok(_) | Err(_) => Err(failure),
            }
        }
        Err(failure) => Err(failure),
    }
}

/// Requires consent to the first write. A dry run only reports that it is needed.
async fn check_first_write(
    dry_run: bool,
    log: &EventStoreLog,
    settings: &Settings,
    keyboard: Option<&Keyboard>,
) -> Result<(), Failure> {
    let config = &settings.config;
    if !dry_run {
        return require_consent(log, config, settings, keyboard).await;
    }
    if let Some(write) = to_store(log, &candidates(config, settings)).await? {
        note(&format!("warning: {}", write.notice(config)));
    }
    Ok(())
}

/// Creates a client with the credentials in `file`, or else with the configured ones.
fn connect(config: &Config, file: Option<&Path>) -> Result<EventStoreLog, Failure> {
    let mut config = config.clone();
    if let (Some(store), Some(file)) = (&mut config.store, file) {
        store.login = Some(LoginSource::File(file.to_owned()));
    }
    wire::store(&config, CONNECTION_NAME)
}

/// What a command may change.
struct Scope {
    default_acl: bool,
    dry_run: bool,
}

async fn grant_to(name: &str, scope: Scope, admin: &EventStoreLog, config: &Config) -> Result<(), Failure> {
    let (account, supports_policies) = tokio::join!(admin.account(name), admin.supports_policies());
    if account.as_ref().is_some_and(|account| account.disabled) {
        return Err(Failure::refused(plain(&format!("user {name} is disabled in the event store; enable it first"))));
    }
    if let Some(cluster) = cluster_managed_as(name, config)
        && account.as_ref().is_some_and(|account| !can_manage_nodes(name, &account.groups))
    {
        return Err(Failure::refused(plain(&format!(
            "user {name} is not in $ops or $admins, so it cannot manage the nodes of cluster {cluster}; add it to $ops \
             first (docs/how-to/database-user.md)"
        ))));
    }

    let is_configured = read_all::store_user(config).is_some_and(|user| user == name);
    let as_user = if is_configured { Some(connect(config, None)?) } else { None };
    if let Some(log) = &as_user
        && log.rejects_credentials().await
    {
        return Err(Failure::refused(plain(&format!(
            "{WRONG_CREDENTIALS}; create user {name} (docs/how-to/database-user.md), or correct `credentials_file`"
        ))));
    }

    let grant = Grant {
        user: Grantee { name, groups: account.as_ref().map(|account| account.groups.as_slice()) },
        as_user: as_user.as_ref().map(|log| log as &dyn EventLog),
        supports_policies,
        default_acl: scope.default_acl,
        dry_run: scope.dry_run,
    };
    grant.execute(admin, config).await
}

/// The configured cluster that is the event store itself, if `user` also manages its nodes.
fn cluster_managed_as<'a>(user: &str, config: &'a Config) -> Option<&'a ClusterName> {
    let store = config.store.as_ref()?;
    let connection = ConnectionString::parse(&store.connection).ok()?;
    let is_store_host = |seed| connection.hosts().contains(seed);
    let (name, cluster) = config.clusters.iter().find(|(_, cluster)| cluster.seeds.iter().any(is_store_host))?;

    match wire::credentials(cluster.login.as_ref()) {
        Ok(Some(credentials)) if credentials.user == user => Some(name),
        _ => None,
    }
}

fn can_manage_nodes(user: &str, groups: &[String]) -> bool {
    ["admin", "ops"].contains(&user) || groups.iter().any(|group| ["$admins", "$ops"].contains(&group.as_str()))
}

//! `setup`: discovers a cluster from one address and writes its configuration. It only reads from the cluster and EC2.

mod files;
mod instances;
mod name;
mod nodes;
mod prompt;
mod store;
mod target;
mod voters;

use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};

use self::files::Destination;
use self::instances::Instances;
use self::nodes::Nodes;
use self::store::{ChosenStore, GivenStore};
use self::target::GivenCluster;
use crate::app::failure::Failure;
use crate::app::first_write::{candidates, to_store};
use crate::cli::args::global::Global;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::node_check::CHECK_THE_NODES;
use crate::cli::output::print::{PLAIN, note, warn};
use crate::cli::queries::permissions;
use crate::cli::wire;
use crate::cli::wire::Adapters;
use crate::config::{Config, DEFAULT_FILE, Overrides, relative_if_below};
use crate::domain::ids::ClusterName;
use crate::exit::Exit;
use crate::views::screen::Screen;
use crate::views::{Suggestion, Text, plain, quoted, text};

/// Options of `setup`.
#[derive(Args, Debug)]
#[command(after_help = "\
Finds the cluster's members, voters, TLS setting and server versions, and matches each node to its EC2 instance. AWS
credentials come from the usual places: environment variables, AWS_PROFILE, SSO or an instance role. Nothing is changed
in the cluster or in AWS.

Writes ./esdb-rollout.toml, or the file named by --config, and never overwrites a file. A password is saved next to it,
in a file of mode 0600.

Asks for a CA, a user, the number of voters or a region if it needs one. Without a terminal, it exits and names the
option to add. A password is sent only over TLS. A certificate must cover the node's address, or the name in ADDRESS if
that has only one host.

The cluster becomes its own event store, unless --store names another. tlsVerifyCert=false never applies to anything but
the event store.

Exit codes:
  0 written                         2 invalid or missing input, or file exists
  1 other error                     9 cluster or AWS unreachable

Examples:
  esdb-rollout setup node1.example.com:2113
  esdb-rollout setup 'esdb+discover://db.example.com:2113?tls=true'
  esdb-rollout setup 10.0.1.11 --ca-file ca.pem --credentials-file ops.cred \\
      --region eu-west-1")]
pub struct SetupArgs {
    /// Address of a node (HOST or HOST:PORT), or the connection string that your applications use
    #[arg(value_name = "ADDRESS", value_hint = ValueHint::Hostname)]
    address: String,
    /// Name for the cluster [default: its name in the event store, or else from the instances' tags]
    #[arg(long, value_name = "NAME", value_parser = name::parse)]
    cluster: Option<ClusterName>,
    /// PEM file of the CA that signed the nodes' certificates [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// File with `user:password` of a user in $ops or $admins
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// The servers' ClusterSize, if they do not report it
    #[arg(long, value_name = "N")]
    voters: Option<u32>,
    /// AWS region of the instances [default: from the nodes' host names, AWS_REGION or the profile]
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// AWS profile to use, and to record in the configuration
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// IAM role to assume, for a cluster in another account
    #[arg(long, value_name = "ARN")]
    role_arn: Option<String>,
}

/// Discovers the cluster and writes its configuration.
pub(crate) async fn run(args: &SetupArgs, global: &Global) -> Result<Exit, Failure> {
    let file = global.config.as_deref().map_or_else(|| DEFAULT_FILE.into(), relative_if_below);
    if crate::esdb::file::variable(&file).is_some() {
        let found = format!("setup cannot write to the variable {}", file.display());
        return Err(Failure::usage(found).with_remedy("name a file with --config"));
    }
    let destination = Destination::new(file.clone())?;
    let cluster = GivenCluster::of(args)?;
    let given_store = GivenStore::of(global)?;

    let mut nodes = nodes::discover(&cluster, args.voters).await?;
    let store = store::choose(given_store, &cluster, &nodes).await?;
    let instances = instances::discover(args, &nodes).await?;
    nodes.members.leave_out(&instances.stale);
    let name = name::choose(args.cluster.as_ref(), &store, &instances).await;
    let written = destination.write(&name, &nodes, &store, &instances)?;

    ignore_broken_pipe(PLAIN.print(summary(&name, &nodes, &instances)))?;
    note_warnings(&nodes, &store, &instances);
    check_store(file.clone(), store.tls).await;
    note_next_steps(&file, &written);
    Ok(Exit::Completed)
}

fn summary(name: &ClusterName, nodes: &Nodes, instances: &Instances) -> Screen {
    let tls = if nodes.tls { "TLS" } else { "no TLS" };
    let account = instances.account.as_ref().map(|id| format!(", AWS account {id}")).unwrap_or_default();
    let heading = format!("Cluster {name} in {} (voters: {}, {tls}){account}", instances.region, nodes.voters);
    let mut screen = Screen::of_lines([heading.as_str(), ""]);
    screen.append(table(nodes, instances));
    screen
}

fn note_warnings(nodes: &Nodes, store: &ChosenStore, instances: &Instances) {
    for warning in nodes.warnings.iter().chain(&store.warnings).chain(&instances.warnings) {
        warn(warning);
    }
    for entry in &instances.stale {
        note(&plain(&format!("note: {}", entry.note())));
    }
    for group in instances.groups() {
        warn(&format!(
            "updates are refused for members of Auto Scaling group {group}; to allow them, uncomment \
             `auto_scaling_groups` in the configuration (docs/how-to/auto-scaling.md)"
        ));
    }
}

fn note_next_steps(file: &Path, written: &[PathBuf]) {
    let written: Vec<String> = written.iter().map(|path| path.display().to_string()).collect();
    let mut out = PLAIN.clone();
    if file != Path::new(DEFAULT_FILE) {
        out.audience.options = format!("--config {} ", quoted(&file.to_string_lossy()));
    }
    out.note(vec![
        Text::default(),
        text!("Wrote {}. Next, check your permissions and preview an update:", written.join(" and ")),
        text!("  {}", Suggestion::Bare("doctor")),
        text!("  {}", Suggestion::Bare("plan --target-type TYPE")),
        CHECK_THE_NODES.into(),
    ]);
}

/// Reports what to settle before the first write, with the written configuration. Any other problem is left to `doctor`.
async fn check_store(file: PathBuf, has_tls: bool) {
    let Ok(config) = Config::load(&Overrides { file: Some(file), ..Overrides::default() }) else { return };
    let Ok(log) = wire::store(&config, "esdb-rollout setup") else { return };
    // An event store without TLS has no users, and therefore no permissions.
    if has_tls && let Some(warning) = permissions::warning(&config, &log).await {
        note(&warning);
    }
    if let Ok(Some(write)) = to_store(&log, &candidates(&config, &Adapters)).await {
        note(&format!("note: {}", write.notice()));
    }
}

fn table(nodes: &Nodes, instances: &Instances) -> Screen {
    let mut rows = Vec::new();
    for member in nodes.members.all() {
        let matched = instances.matched.iter().find(|(_, matched)| matched.address == member.address);
        let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
        rows.push(vec![
            or_dash(matched.map(|(name, _)| name.to_string())),
            member.address.to_string(),
            if member.is_alive { member.state.to_string() } else { "down".to_owned() },
            or_dash(member.version.clone()),
            or_dash(matched.map(|(_, matched)| matched.instance.id.to_string())),
            or_dash(matched.map(|(_, matched)| matched.instance.instance_type.to_string())),
        ]);
    }
    Screen::of_table(&["NODE", "ADDRESS", "STATE", "VERSION", "INSTANCE", "TYPE"], rows)
}

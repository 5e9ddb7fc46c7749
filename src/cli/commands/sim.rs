//! `sim`: serves a simulated cluster and EC2 until it is interrupted, or until its shell exits.

mod shell;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args};
use tokio::signal::unix::SignalKind;

use crate::app::failure::Failure;
use crate::cli::args::simulator::{GroupArgs, current_fault_names, fault_names, faults, fresh_seed};
use crate::cli::output::print::{PLAIN, note, print};
use crate::cli::signals;
use crate::domain::ids::{Address, InstanceId, InstanceType};
use crate::domain::inspection::ScheduledEvent;
use crate::ec2::{AwsConfig, Ec2Fleet};
use crate::exit::Exit;
use crate::ports::{Clock, SystemClock};
use crate::rehearsal::{
    CLUSTER, Ec2Source, ExternalEc2, Folder, NODE_PORT, REGION, Secrets, SimOptions, Stage, StageError, VERSION, WORKER,
};
use crate::sim::wire::Hardening;
use crate::views::quoted;

/// How far ahead a simulated instance retirement is scheduled.
const RETIREMENT_NOTICE: Duration = Duration::from_hours(168);

/// Options of `sim`.
#[derive(Args, Debug)]
#[command(after_help = after_help())]
#[command(group = ArgGroup::new("external_ec2").args(["ec2_endpoint", "ec2_instances"]).multiple(true))]
pub struct SimArgs {
    /// Seed for the simulator [default: random, and printed]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Speed-up of EC2 transitions, boot and catch-up relative to real time
    #[arg(long, default_value_t = 10.0)]
    pub speed: f64,
    /// Number of voting nodes
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    /// Number of read-only replicas
    #[arg(long, default_value_t = 1)]
    pub replicas: usize,
    /// EventStoreDB version to simulate
    #[arg(long, default_value = VERSION)]
    pub server_version: String,
    /// IP address of the first node; the other nodes use the following addresses
    #[arg(long, default_value_t = Ipv4Addr::new(127, 0, 10, 1))]
    pub base_ip: Ipv4Addr,
    /// Port of the nodes
    #[arg(long, default_value_t = NODE_PORT)]
    pub port: u16,
    /// IP address of the simulated EC2 endpoint
    #[arg(long, default_value_t = Ipv4Addr::new(127, 0, 10, 100))]
    pub ec2_ip: Ipv4Addr,
    /// Port of the simulated EC2 endpoint
    #[arg(long, default_value_t = 4566)]
    pub ec2_port: u16,
    /// Use an external EC2 emulator (moto, LocalStack); nodes are matched to its instances by IP address
    #[arg(long, value_name = "URL", conflicts_with_all = ["ec2_ip", "ec2_port"])]
    pub ec2_endpoint: Option<String>,
    /// Region of the instances of --ec2-endpoint or --ec2-instances
    #[arg(long, value_name = "REGION", default_value = REGION, requires = "external_ec2")]
    pub ec2_region: String,
    /// Fault to inject, or `list` to describe them all; repeatable
    #[arg(long, value_name = "NAME")]
    pub fault: Vec<String>,
    /// Instance type that fails to start, for faults that do not specify one
    #[arg(long, default_value = "m6i.xlarge")]
    pub target_type: String,
    /// Also serve streams as JSON over HTTP at /streams/NAME, for curl
    #[arg(long)]
    pub enable_atom_pub_over_http: bool,
    /// Enable TLS with a temporary CA, and create the users admin, ops, worker (in $ops) and app (no groups)
    #[arg(long)]
    pub tls: bool,
    /// Directory for the CA certificate and credentials files [default: temporary, removed on exit]
    #[arg(long, value_name = "FOLDER", requires = "tls")]
    pub tls_folder: Option<PathBuf>,
    /// User in the generated configuration: admin, ops, worker or app
    #[arg(long, value_name = "USER", default_value = WORKER, requires = "tls", value_parser = tls_user)]
    pub tls_user: String,
    /// Also write the generated configuration to this file
    #[arg(long, value_name = "FILE")]
    pub write_config: Option<PathBuf>,
    /// Harden the nodes: require authentication for gossip, and disable the admin UI
    #[arg(long, requires = "tls")]
    pub hardened: bool,
    /// Schedule an EC2 instance retirement, one week ahead, for the node with this number (from 1)
    #[arg(long, value_name = "NUMBER", conflicts_with = "ec2_endpoint")]
    pub retire: Option<usize>,
    /// Simulate a cluster that has just been started [default: the nodes have been up for a month]
    #[arg(long)]
    pub just_started: bool,
    #[command(flatten)]
    group: GroupArgs,
    /// Open Bash in a temporary directory, with the simulated AWS instead of your own settings
    #[arg(long, conflicts_with = "ec2_endpoint")]
    shell: bool,
    /// Make the nodes follow these instances, one for each node, on AWS or at --ec2-endpoint. Updates really stop them
    #[arg(long, value_name = "ID,…", value_delimiter = ',', value_parser = instance_id)]
    #[arg(conflicts_with_all = ["ec2_ip", "ec2_port", "retire", "shell", "auto_scaling_group"])]
    pub ec2_instances: Option<Vec<InstanceId>>,
}

fn after_help() -> String {
    format!(
        "\
Once the cluster is up, prints a configuration file and environment variables for the other commands, then runs until
Ctrl-C or SIGTERM. A node refuses connections while its instance is stopped, and keeps its data across restarts. All
data is discarded on exit.

With --shell, runs until you exit the shell, and then ends its jobs and removes its directory. The shell reads no
start-up files, and inherits only PATH, USER, and the variables of the terminal and the locale. It therefore has neither
your configuration nor your AWS credentials. The nodes also serve streams over HTTP.

With --tls, the nodes enforce the permissions of a secure 23.10.5 server: priorities, resignations and statistics need
$ops or $admins, and reading $all needs $admins unless it is granted to another user. Private keys never leave the
process, and passwords are generated for each run.

With --ec2-instances, the nodes stay on this machine, and each runs while its instance does. An update then stops and
resizes those instances with your AWS credentials, without checking what runs on them. Use only empty instances.

Faults (see `--fault list`): {}.

Examples:
  esdb-rollout sim --shell
  esdb-rollout sim --shell --fault capacity
Without that shell:
  esdb-rollout sim --write-config sim.toml
then, in another terminal:
  export AWS_ACCESS_KEY_ID=simulated AWS_SECRET_ACCESS_KEY=simulated
  esdb-rollout --config sim.toml init
  esdb-rollout --config sim.toml worker
and in a third:
  esdb-rollout --config sim.toml start --target-type m6i.xlarge --wait
With TLS and users:
  esdb-rollout sim --tls --tls-folder sim-tls --write-config sim.toml",
        fault_names()
    )
}

/// Serves a simulated cluster until SIGTERM or SIGINT, or until its shell exits.
pub(crate) async fn execute(args: &SimArgs) -> Result<Exit, Failure> {
    if args.fault.iter().any(|name| name == "list") {
        PLAIN.print(faults())?;
        return Ok(Exit::Completed);
    }
    if args.group.auto_scaling_group && args.ec2_endpoint.is_some() {
        let remedy = "create the group in the emulator at --ec2-endpoint instead";
        return Err(Failure::usage(format!("--auto-scaling-group needs the built-in EC2; {remedy}")));
    }

    let mut interrupt = signals::listen(SignalKind::interrupt())?;
    let mut terminate = signals::listen(SignalKind::terminate())?;

    let sim_options = sim_options(args);
    let addresses = addresses(args.base_ip, args.port, args.nodes.saturating_add(args.replicas))?;
    let has_own_ec2 = args.ec2_endpoint.is_none() && args.ec2_instances.is_none();
    let ec2 = if has_own_ec2 {
        Ec2Source::BuiltIn(Some(SocketAddr::from((args.ec2_ip, args.ec2_port))))
    } else {
        Ec2Source::External(external_ec2(args, args.ec2_instances.clone(), addresses.len()).await?)
    };
    let hardening =
        Hardening { gossip_for_users_alone: args.hardened, no_admin_page: args.hardened, no_gossip_on_http: false };
    let stage = Stage::open_at(&sim_options, addresses.clone(), ec2, hardening)
        .await
        .map_err(|error| stage_failure(error, &addresses, has_own_ec2.then_some(args.ec2_ip)))?;
    set_initial_state(&stage, args)?;

    let config = stage.config_file(&args.tls_user);
    if let Some(path) = &args.write_config {
        write_config(path, &config)?;
    }

    if args.shell {
        let mut hangup = signals::listen(SignalKind::hangup())?;
        // Ctrl-C is meant for the shell's command, so `interrupt` is not read.
        let stop = async {
            tokio::select! {
                _ = hangup.recv() => {}
                _ = terminate.recv() => {}
            }
        };
        let ended = shell::run(&stage, &sim_options, &args.tls_user, stop).await;
        stage.close().await;
        return ended.map_err(Failure::other);
    }

    print(&startup_message(&stage, &sim_options, &config))?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    note("stopping the simulated cluster");
    stage.close().await;
    Ok(Exit::Completed)
}

fn sim_options(args: &SimArgs) -> SimOptions {
    SimOptions {
        seed: args.seed.unwrap_or_else(fresh_seed),
        speed: args.speed,
        voters: args.nodes,
        replicas: args.replicas,
        version: args.server_version.clone(),
        target_type: InstanceType::from(args.target_type.trim().to_lowercase().as_str()),
        fallback_types: Vec::new(),
        faults: current_fault_names(&args.fault),
        tls: args.tls.then(|| args.tls_folder.clone().map_or(Folder::Temporary, Folder::Named)),
        atom_pub: args.enable_atom_pub_over_http || args.shell,
    }
}

fn set_initial_state(stage: &Stage, args: &SimArgs) -> Result<(), Failure> {
    if args.just_started {
        stage.world.with(|world| world.has_run_for(Duration::ZERO));
    }
    if args.group.auto_scaling_group {
        stage.add_auto_scaling_group();
    }
    if let Some(number) = args.retire {
        retire(stage, number)?;
    }
    Ok(())
}

fn write_config(path: &Path, config: &str) -> Result<(), Failure> {
    std::fs::write(path, config).map_err(|e| {
        Failure::other(anyhow::Error::new(e).context(format!("cannot write the configuration to {}", path.display())))
    })
}

/// `ec2_ip` is the address of the built-in EC2, if that is used.
fn stage_failure(error: StageError, nodes: &[Address], ec2_ip: Option<Ipv4Addr>) -> Failure {
    match error {
        StageError::Option(error) => Failure::invalid(error),
        StageError::Instances(text) => Failure::usage(text),
        StageError::Ec2(error) => Failure::unreachable(error.to_string()).during("describing the nodes' instances"),
        StageError::Serve(error) if error.kind() == ErrorKind::AddrNotAvailable => missing_addresses(nodes, ec2_ip),
        other @ StageError::Serve(_) => Failure::other(other),
    }
}

/// The error for addresses that this machine lacks. Of the loopback addresses, a Mac has only 127.0.0.1.
fn missing_addresses(nodes: &[Address], ec2_ip: Option<Ipv4Addr>) -> Failure {
    let mut missing: Vec<Ipv4Addr> = nodes.iter().filter_map(|node| node.host.parse().ok()).collect();
    if let Some(ip) = ec2_ip
        && !missing.contains(&ip)
    {
        missing.push(ip);
    }
    missing.retain(|ip| TcpListener::bind((*ip, 0)).is_err());

    let list = missing.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    let remedy = if missing.iter().all(Ipv4Addr::is_loopback) {
        format!(
            "on a Mac, add them until its next restart: `for ip in {list}; do sudo ifconfig lo0 alias $ip up; done`"
        )
    } else {
        "choose loopback addresses with --base-ip and --ec2-ip, or omit those options".to_owned()
    };
    Failure::other(anyhow::anyhow!("this machine lacks addresses that the simulator needs ({list})"))
        .with_remedy(remedy)
}

/// Schedules an instance retirement for the node with this one-based number.
fn retire(stage: &Stage, number: usize) -> Result<(), Failure> {
    let event = ScheduledEvent {
        code: "instance-retirement".to_owned(),
        description: "The instance is running on degraded hardware".to_owned(),
        not_before: Some(SystemClock::start().wall() + RETIREMENT_NOTICE),
    };
    stage.world.with(|world| {
        let count = world.node_count();
        let instance = number.checked_sub(1).and_then(|n| world.facts_mut().instances.get_mut(n));
        let instance = instance.ok_or_else(|| {
            Failure::usage(format!("--retire: there is no node {number}; specify a number from 1 to {count}"))
        })?;
        instance.events.push(event);
        Ok(())
    })
}

/// Connects to the EC2 of `--ec2-endpoint`, or else to that of the AWS SDK.
async fn external_ec2(
    args: &SimArgs,
    instances: Option<Vec<InstanceId>>,
    nodes: usize,
) -> Result<ExternalEc2, Failure> {
    if let Some(ids) = &instances {
        let distinct = BTreeSet::from_iter(ids).len();
        if distinct < ids.len() {
            return Err(Failure::usage("--ec2-instances repeats an ID; give each node its own instance"));
        }
        if distinct != nodes {
            return Err(Failure::usage(format!(
                "--ec2-instances: expected {nodes} IDs, one for each node, found {distinct}; set --nodes and --replicas to match"
            )));
        }
    }

    let region = args.ec2_region.clone();
    let url = args.ec2_endpoint.clone();
    let config = AwsConfig { region: Some(region.clone()), endpoint: url.clone(), ..AwsConfig::default() };
    let fleet = Ec2Fleet::connect(config).await.map_err(Failure::invalid)?;
    Ok(ExternalEc2 { fleet: Box::new(fleet), region, url, instances })
}

/// Validates one ID of `--ec2-instances`.
fn instance_id(text: &str) -> Result<InstanceId, String> {
    let id = text.trim();
    match id.strip_prefix("i-") {
        Some(digits) if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_hexdigit()) => Ok(InstanceId::from(id)),
        _ => Err("expected an ID such as i-0123456789abcdef0".to_owned()),
    }
}

/// Validates the value of `--tls-user`.
fn tls_user(name: &str) -> Result<String, String> {
    if Secrets::has_user(name) {
        Ok(name.to_owned())
    } else {
        Err("expected one of admin, ops, worker, app".to_owned())
    }
}

/// Returns `count` consecutive addresses, starting at `first`.
fn addresses(first: Ipv4Addr, port: u16, count: usize) -> Result<Vec<Address>, Failure> {
    let nth = |n: usize| {
        let offset = u32::try_from(n).ok()?;
        let bits = first.to_bits().checked_add(offset)?;
        Some(Address::new(Ipv4Addr::from_bits(bits).to_string(), port))
    };
    let too_many =
        || Failure::usage(format!("--base-ip: fewer than {count} addresses follow {first}; choose a lower one"));
    (0..count).map(nth).collect::<Option<Vec<_>>>().ok_or_else(too_many)
}

fn startup_message(stage: &Stage, sim_options: &SimOptions, config: &str) -> String {
    let SimOptions { seed, speed, voters, replicas, .. } = sim_options;
    let environment: Vec<String> =
        stage.environment().iter().map(|(name, value)| format!("# export {name}={}", quoted(value))).collect();
    let secure = stage.secrets().map(tls_lines).unwrap_or_default();
    let ec2 = if stage.ec2_is_ours() {
        let instance_type = stage.world.with(|world| world.config().instance_type.clone());
        format!(" runs them on {instance_type} and accepts any access key")
    } else {
        String::new()
    };

    format!(
        "# A simulated cluster `{CLUSTER}`: {voters} voting and {replicas} read-only nodes, seed {seed}, speed {speed}.\n# EC2{ec2}:\n{}\n\
         {secure}\n{config}",
        environment.join("\n")
    )
}

fn tls_lines(secrets: &Secrets) -> String {
    let users: Vec<&str> = secrets.users().collect();
    let folder = secrets.folder().display();
    let lifetime = if secrets.is_temporary() { " (removed on exit)" } else { "" };
    format!("# TLS is enabled, with the users {}. Their files are in {folder}{lifetime}.\n", users.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_get_consecutive_addresses() {
        let found = addresses(Ipv4Addr::new(127, 0, 10, 254), 2113, 3).unwrap();
        let found: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found, ["127.0.10.254:2113", "127.0.10.255:2113", "127.0.11.0:2113"]);
        assert!(addresses(Ipv4Addr::BROADCAST, 2113, 2).is_err());
    }
}

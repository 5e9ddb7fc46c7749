//! `nodes`: prints the members of the configured clusters, from the nodes and EC2 alone.

use std::sync::Arc;

use clap::Args;
use tokio::sync::Mutex;

use crate::app::failure::Failure;
use crate::app::names::{cluster_named, configured_clusters};
use crate::app::poll::{ClusterClients, poller};
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::format::Output;
use crate::cli::output::print::{Printer, print, print_json};
use crate::cli::service;
use crate::cli::wire::{Adapters, aws_settings, fleet, handle, load_credentials};
use crate::config::{Cluster, Config};
use crate::domain::ids::ClusterName;
use crate::ec2::may_prompt;
use crate::exit::Exit;
use crate::ports::{Clock, SystemClock};
use crate::store::tracked::concurrently;
use crate::views::inventory::Inventory;
use crate::worker::read_inventory;

/// Options of `nodes`.
#[derive(Args, Debug)]
#[command(after_help = "\
Asks the nodes and EC2, and needs no event store. What cannot be read is unknown, with its cause below the table.

UP is the uptime of the server process. LOAD is the machine's 15-minute load average. MEMORY is the process's share of
the instance's memory, or its size if EC2 cannot be read. DISK is the used share of the database's volume.

--output json prints one cluster per line: cluster, headline, problems[] and nodes[] {name, address, role, state,
availability, instance, instanceType, zone, version, uptimeSeconds, vcpus, load, memoryUsedBytes, memoryTotalBytes,
diskUsedBytes, diskTotalBytes}. An unknown value is null.

The exit code is 9 if a cluster has no node that responds.

Examples:
  esdb-rollout nodes
  esdb-rollout nodes --cluster prod --output json")]
pub struct NodesArgs {
    /// Cluster to show [default: all configured clusters]
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Exit with code 5 unless every node is in service
    #[arg(long)]
    exit_code: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

pub(crate) async fn run(
    args: &NodesArgs,
    config: &Config,
    clock: &SystemClock,
    out: &Printer,
) -> Result<Exit, Failure> {
    let clusters = selected_clusters(args, config)?;

    let shared = Arc::new((Mutex::new(()), clock.clone()));
    // The clients of each cluster cost CPU time, so each has its own task.
    let reads = clusters.into_iter().map(|(name, cluster)| {
        let name = name.clone();
        let cluster = cluster.clone();
        let shared = shared.clone();
        let task = async move {
            let (prompt, clock) = &*shared;
            read(&name, &cluster, prompt, clock).await
        };
        async { tokio::spawn(task).await }
    });
    let inventories: Result<Vec<Inventory>, _> = concurrently(reads.collect()).await.into_iter().collect();
    let inventories = inventories.map_err(Failure::other)?;

    for (n, inventory) in inventories.iter().enumerate() {
        let printed = match args.output {
            Output::Table if n == 0 => out.print(inventory.screen()),
            Output::Table => print("").and_then(|()| out.print(inventory.screen())),
            Output::Json => print_json(inventory),
        };
        ignore_broken_pipe(printed)?;
    }

    if !inventories.iter().all(Inventory::has_a_response) {
        return Ok(Exit::Unreachable);
    }
    if args.exit_code && !inventories.iter().all(Inventory::is_in_service) {
        return Ok(Exit::NodeNotRunning);
    }
    Ok(Exit::Completed)
}

fn selected_clusters<'a>(args: &NodesArgs, config: &'a Config) -> Result<Vec<(&'a ClusterName, &'a Cluster)>, Failure> {
    if config.clusters.is_empty() {
        return Err(service::unconfigured(config, "cluster", "[clusters.NAME] with `seeds`"));
    }
    let Some(typed) = &args.cluster else { return Ok(config.clusters.iter().collect()) };

    let wanted = cluster_named(typed, config);
    match config.clusters.get_key_value(&wanted) {
        Some(cluster) => Ok(vec![cluster]),
        None => Err(Failure::usage(format!("cluster {wanted} is not configured"))
            .with_remedy(format!("use --cluster with one of {}", configured_clusters(config)))),
    }
}

/// `prompt` lets only one credentials helper at a time use the terminal.
async fn read(name: &ClusterName, cluster: &Cluster, prompt: &Mutex<()>, clock: &dyn Clock) -> Inventory {
    let ec2 = match fleet(cluster).await {
        Ok(fleet) => {
            if may_prompt(&aws_settings(cluster)).await {
                let _turn = prompt.lock().await;
                load_credentials(&fleet).await;
            }
            handle(cluster, fleet).map_err(|failure| failure.to_string())
        }
        Err(error) => Err(error.message),
    };

    let admin = match &ec2 {
        Ok(handle) => handle.admin.clone(),
        Err(_) => match Adapters.admin(cluster) {
            Ok(admin) => admin,
            Err(failure) => return Inventory::unreadable(name, failure.to_string()),
        },
    };
    read_inventory(name, poller(cluster, admin.clone()), &*admin, ec2.as_ref().map_err(String::clone), clock).await
}

//! `rehearse`: runs a complete update on a simulated cluster and EC2, and shows its progress and result.

mod display;
mod screens;

use std::time::Duration;

use clap::Args;

use self::display::RehearsalDisplay;
use crate::app::failure::Failure;
use crate::cli::args::operation::{OperationArgs, SafeguardArgs, strategy_parser};
use crate::cli::args::request::word;
use crate::cli::args::simulator::{GroupArgs, current_fault_names, fault_names, faults, fresh_seed};
use crate::cli::args::time::duration;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::display::UpdateDisplay;
use crate::cli::output::format::Output;
use crate::cli::output::log_lines;
use crate::cli::output::print::{PLAIN, Printer, print};
use crate::domain::ids::InstanceType;
use crate::event::{OnFailure, OnSilentNode, Operation, Spec};
use crate::exit::{self, Exit};
use crate::rehearsal::{
    Asides, Folder, Options, RehearsalError, RehearsalProgress, START_TYPE, SimOptions, StageError, UPGRADE, VERSION,
};
use crate::views::Audience;

/// Options of `rehearse`.
#[derive(Args, Debug)]
#[command(after_help = after_help())]
pub struct RehearseArgs {
    /// Seed for the simulator; the same seed gives the same cluster [default: random, and printed]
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
    /// Operation to apply to each node
    #[arg(long, value_parser = strategy_parser(), default_value = "resize")]
    pub strategy: Operation,
    /// The target instance type, or several in the syntax of `start --target-type`.
    #[arg(long, default_value = "m6i.xlarge", help = format!("Target instance type, or per-node types such as m6i.xlarge,esdb-4=m6i.2xlarge; the nodes start as {START_TYPE}, except with --fault overload [default: m6i.xlarge]"), hide_default_value = true)]
    pub target_type: String,
    /// Instance types to try, in order, if the target type fails to start
    #[arg(long, visible_alias = "fallback-type", value_name = "TYPE,…", value_delimiter = ',')]
    pub fallback_types: Vec<String>,
    /// Action to take after a failure [default: rollBackNode]
    #[arg(long, value_parser = word::<OnFailure>(&["rollBackNode", "rollBackAll", "hold"]))]
    pub on_failure: Option<OnFailure>,
    /// Action to take if a node stays unresponsive while its instance is running [default: hold]
    #[arg(long, value_parser = word::<OnSilentNode>(&["hold", "reboot"]))]
    pub on_silent_node: Option<OnSilentNode>,
    /// Fault to inject, or `list` to describe them all; repeatable
    #[arg(long, value_name = "NAME")]
    pub fault: Vec<String>,
    /// Kill the worker when the first instance stops, so that another worker takes over
    #[arg(long)]
    pub kill_worker: bool,
    /// Enable TLS and users with minimal permissions
    #[arg(long)]
    pub tls: bool,
    /// EventStoreDB version to simulate
    #[arg(long, default_value = VERSION)]
    pub server_version: String,
    /// Time out after this duration, such as 90, 15m or 2h
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "15m")]
    pub timeout: Duration,
    /// Output format of the report
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    /// Run this configured command for each node, instead of a resize. It must be in the worker's configuration
    #[arg(long, value_name = "NAME", value_parser = [UPGRADE], conflicts_with = "strategy")]
    run: Option<String>,
    #[command(flatten)]
    safeguards: SafeguardArgs,
    /// Run hooks that drain each node from a simulated proxy before its update, and undrain it afterwards
    #[arg(long)]
    hooks: bool,
    /// Freeze the cluster during the first node update, and thaw it after the update has waited this long
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    freeze: Option<Duration>,
    #[command(flatten)]
    group: GroupArgs,
    /// Print every event, and the time of each phase [default: only in a pipe]
    #[arg(long)]
    verbose: bool,
}

impl RehearseArgs {
    /// Whether it shows the display and result of `apply`, in place of the events and the timings.
    fn is_live(&self) -> bool {
        matches!(UpdateDisplay::new(self.output, true), UpdateDisplay::Live) && !self.verbose
    }

    /// The default log filter. The worker's log repeats the problems of the live display, with commands to run.
    pub(crate) fn log_filter(&self) -> &'static str {
        if self.is_live() { "esdb_rollout=error,esdb_rollout_worker=off" } else { log_lines::OF_COMMANDS }
    }

    /// Builds the spec that `start` would build from the same options.
    fn spec(&self) -> Result<Spec, Failure> {
        let options = OperationArgs { run: self.run.clone(), safeguards: self.safeguards, ..OperationArgs::default() };
        options.spec(Some(&self.strategy), Spec::default()).map_err(Failure::invalid)
    }
}

fn after_help() -> String {
    format!(
        "\
Your infrastructure is not touched: the cluster and EC2 are simulated, and listen only on this machine. The worker is
the real one, and stores the update's events in the cluster that it is updating. A probe writes to that cluster
throughout, and at the end every acknowledged write must be present exactly once.

With --tls, the nodes use certificates generated for this run, and each client has its own user with minimal
permissions.

Faults (see `--fault list`): {}.

--output json prints one object on one line: verdict (completed, failed, cancelled, rejected, parked, running), seed,
speed, events, elections, wallSeconds, timesUnavoidable, waits {{unavoidableSeconds, gatesSeconds, ratio}}, writes
{{acknowledged, lost, duplicated, longestGapMs}}, and nodes in update order: name, roleAtSelection, fromType, toType,
seconds {{prepare, stop, modify, start, rejoin, catchUp, total}}, result (updated, rolledBack, failed, pending).

{}
If a write was lost or duplicated, an update that completed exits with 1.

Examples:
  esdb-rollout rehearse
  esdb-rollout rehearse --kill-worker
  esdb-rollout rehearse --tls
  esdb-rollout rehearse --nodes 5 --replicas 0 --target-type r6i.xlarge
  esdb-rollout rehearse --strategy scavenge
  esdb-rollout rehearse --run upgrade
  esdb-rollout rehearse --hooks
  esdb-rollout rehearse --freeze 10s
  esdb-rollout rehearse --auto-scaling-group
  esdb-rollout rehearse --target-type m6i.xlarge,esdb-4=m6i.2xlarge
  esdb-rollout rehearse --fault start-capacity --fault throttled
  esdb-rollout rehearse --fault store-stalls --max-write-gap 5s
  esdb-rollout rehearse --fault overload --canary 10s
  esdb-rollout rehearse --fault capacity --fallback-types r6i.xlarge",
        fault_names(),
        exit::REHEARSAL_HELP
    )
}

/// Rehearses an update and prints the report.
pub(crate) async fn execute(args: &RehearseArgs) -> Result<Exit, Failure> {
    if args.fault.iter().any(|name| name == "list") {
        PLAIN.print(faults())?;
        return Ok(Exit::Completed);
    }

    let options = Options {
        sim_options: sim_options(args),
        spec: args.spec()?,
        on_failure: args.on_failure,
        on_silent_node: args.on_silent_node,
        kill_worker: args.kill_worker,
        time_limit: args.timeout,
        hooks: args.hooks,
        freeze: args.freeze,
        auto_scaling_group: args.group.auto_scaling_group,
    };

    let asides = Asides::default();
    let mut display = RehearsalDisplay::new(args.is_live(), args.output, asides.clone());
    let mut show_progress = |progress: RehearsalProgress<'_>| display.show(progress, &options);
    let rehearsed = crate::rehearsal::rehearse(&options, &asides, &mut show_progress).await;
    let displayed = display.finish();

    let (report, status) = rehearsed.map_err(failure)?;
    let out = Printer { audience: Audience { has_short_ids: true, ..status.audience.clone() } };
    let printed = match args.output {
        Output::Table if args.is_live() => out.print(screens::result(&status, &report)),
        Output::Table => print("").and_then(|()| PLAIN.print(report.screen())),
        Output::Json => print(&report.json().map_err(Failure::other)?.to_string()),
    };
    ignore_broken_pipe(printed)?;
    ignore_broken_pipe(displayed)?;
    Ok(report.exit)
}

fn sim_options(args: &RehearseArgs) -> SimOptions {
    SimOptions {
        seed: args.seed.unwrap_or_else(fresh_seed),
        speed: args.speed,
        voters: args.nodes,
        replicas: args.replicas,
        version: args.server_version.clone(),
        target_type: instance_type(&args.target_type),
        fallback_types: args.fallback_types.iter().map(|typed| instance_type(typed)).collect(),
        faults: current_fault_names(&args.fault),
        tls: args.tls.then_some(Folder::Temporary),
        atom_pub: false,
    }
}

fn instance_type(typed: &str) -> InstanceType {
    InstanceType::from(typed.trim().to_lowercase().as_str())
}

fn failure(error: RehearsalError) -> Failure {
    match error {
        RehearsalError::Stage(StageError::Option(error)) => Failure::invalid(error),
        other => Failure::other(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command_line::{CliCommand, CommandLine};

    fn spec(subcommand: &str, options: &str) -> Option<Spec> {
        match CommandLine::read_from(["x", subcommand].into_iter().chain(options.split_whitespace())).ok()?.command {
            CliCommand::Rehearse(args) => args.spec().ok(),
            CliCommand::Start(args) => args.operation.spec(args.request.strategy.as_ref(), Spec::default()).ok(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_options_of_start_mean_the_same_in_a_rehearsal() {
        for (options, operation) in [
            ("", Some("resize")),
            ("--strategy resize --hold-capacity", Some("resize")),
            ("--strategy restart", Some("restart")),
            ("--strategy Ec2InstanceRestart", Some("restart")),
            ("--strategy reboot --max-write-gap 500ms", Some("reboot")),
            ("--canary 10s --max-write-gap 5s", Some("resize")),
            ("--canary 10s --strategy restart", None),
            ("--canary 1s", None),
            ("--strategy scavenge", Some("scavenge")),
            ("--strategy scavenge --hold-capacity", None),
            ("--strategy reboot --run upgrade", None),
        ] {
            let rehearsed = spec("rehearse", options);
            assert_eq!(rehearsed.as_ref().map(|spec| spec.operation.name()), operation, "{options}");
            assert_eq!(rehearsed, spec("start", options), "{options}");
        }
        let upgrade = spec("start", "--run upgrade").expect("a valid command line");
        assert_eq!(spec("rehearse", "--run upgrade --target-type m6i.xlarge"), Some(upgrade));
        assert_eq!(spec("rehearse", "--run other"), None);
    }
}

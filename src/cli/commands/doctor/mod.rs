//! `doctor`: checks the configuration and everything that it refers to, and names the fix for each problem. It changes
//! nothing.

mod certificates;
mod cluster;
mod ec2;
mod file;
mod findings;
mod machine;
mod names;
mod screen;
mod stopped;
mod store;
mod subject;
mod write_access;
mod zones;

use clap::Args;
use futures::{StreamExt, stream};

use self::findings::{FindingStatus, Findings};
use self::subject::Subject;
use crate::app::failure::Failure;
use crate::cli::args::global::Global;
use crate::cli::args::output::OutputArgs;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::format::Output;
use crate::cli::output::node_check::CHECK_THE_NODES;
use crate::cli::output::print::{Printer, note, print};
use crate::config::Config;
use crate::domain::words::count;
use crate::exit::Exit;
use crate::ports::Clock;

/// How many clusters are checked at once. More could exceed the EC2 request rate of a shared account.
const CONCURRENT_CLUSTERS: usize = 4;

/// Options of `doctor`.
#[derive(Args, Debug)]
#[command(after_help = "\
Checks the configuration, the files and programs that it names, the event store, and for each cluster: its nodes, server
versions, certificates, database user, instances, AWS account and permissions, and this machine's clock. Prints one line
per check, with the fix for each problem. Nothing is changed: AWS permissions are tested with dry runs.

Run it on the machine, and as the user, that runs updates. `plan` checks whether a particular update can start.

--output json prints one check per line: status (ok, warning, failed), subject, check, detail and fix.

Exit codes:
  0 no check failed                 2 the configuration cannot be loaded
  1 a check failed

Examples:
  esdb-rollout doctor
  esdb-rollout doctor --offline --config staging.toml")]
#[command(mut_arg("output", |output| output.help("Output format")))]
pub struct DoctorArgs {
    /// Check only the configuration file, without reading other files or using the network
    #[arg(long)]
    offline: bool,
    #[command(flatten)]
    format: OutputArgs,
}

/// Runs the checks and prints their results.
pub(crate) async fn run(args: &DoctorArgs, global: &Global, clock: &dyn Clock, out: &Printer) -> Result<Exit, Failure> {
    let (mut findings, config) = file::check(global);
    if !args.offline
        && let Some(config) = &config
    {
        findings.extend(check_environment(config, clock).await);
    }

    // The event store is often one of the clusters. Scripts select by subject, so JSON keeps both findings.
    let mut first_write = None;
    let printed = match args.format.output {
        Output::Table => {
            findings.merge_repetitions_of(&Subject::Store);
            // The last column is too narrow for this note.
            first_write = findings.take(store::FIRST_WRITE);
            out.print(screen::of(&findings, out.audience.is_brief))
        }
        Output::Json => print(&findings.json_lines().map_err(Failure::other)?),
    };
    ignore_broken_pipe(printed)?;
    if let Some(text) = first_write {
        note(&format!("\nnote: {text}"));
    }
    if config.is_some() {
        note(&format!("\n{CHECK_THE_NODES}"));
    }

    let failed = findings.count(FindingStatus::Failed);
    let warnings = findings.count(FindingStatus::Warning);
    if failed == 0 && warnings == 0 {
        note("\nAll checks passed.");
    } else {
        note(&format!("\n{} failed, {}.", count(failed, "check"), count(warnings, "warning")));
    }
    Ok(match config {
        None => Exit::Usage,
        Some(_) if failed > 0 => Exit::Other,
        Some(_) => Exit::Completed,
    })
}

/// Runs the checks that need more than the configuration file.
async fn check_environment(config: &Config, clock: &dyn Clock) -> Findings {
    let clusters = stream::iter(config.clusters.keys()).map(|name| cluster::check(name, config, clock));
    let ((store, names), clusters) =
        tokio::join!(store::check(config, clock), clusters.buffered(CONCURRENT_CLUSTERS).collect::<Vec<_>>());

    let mut findings = machine::check(config);
    let is_store_usable = store.count(FindingStatus::Failed) == 0;
    findings.extend(store);
    let mut surveys = Vec::new();
    for (name, cluster) in config.clusters.keys().zip(clusters) {
        findings.extend(cluster.findings);
        surveys.extend(cluster.survey.map(|survey| (name, survey)));
    }
    if is_store_usable
        && !surveys.is_empty()
        && let Some(names) = names
    {
        findings.extend(names::check(&surveys, names));
    }

    findings.explain_causes();
    stopped::explain(config, clock, &mut findings).await;
    findings
}

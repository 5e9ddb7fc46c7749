//! `plan`: runs the preflight checks and shows what an update would do, without changing anything.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::FutureExt;
use serde::Serialize;

use crate::app::failure::Failure;
use crate::app::missing_worker::missing_worker;
use crate::app::plan::{PlanTarget, make_plan};
use crate::app::queue::updates_ahead;
use crate::app::request::Submission;
use crate::app::sizes;
use crate::app::validation::KnownCommands;
use crate::app::waiting_requests::queued_requests;
use crate::cli::args::operation::OperationArgs;
use crate::cli::args::request::{RequestArgs, from_help};
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::format::Output;
use crate::cli::output::print::{note, print_json, warn};
use crate::cli::queries::certificate::PROBE_CANNOT_CONNECT;
use crate::config::{Config, without_password};
use crate::domain::ids::ClusterName;
use crate::event::{Reason, Spec, UpdateRequested};
use crate::exit::Exit;
use crate::lifecycle::limits::SURVEY_TIMEOUT;
use crate::ports::Clock;
use crate::views::plan::{Detail, PlanVerdict, PlanView, Usage};
use crate::views::screen::Screen;
use crate::views::{Suggestion, Text, quoted, text};

/// Interval between progress messages. Observing a responsive cluster takes less time than this.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Options of `plan`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
Run this command where the update will run, because it inspects the cluster and EC2 with the local configuration and
credentials. It changes nothing.

The output shows whether the update can start, then any errors and warnings with their remedies. It lists the steps in
order, with expected leader elections and the time out of service estimated from past updates. For a smaller type, it
compares each node's reported resource usage with that type. --verbose always does, and also shows the options that are
off, the checks that passed, and the two that cannot be evaluated (restartPolicy, vcpuQuota).
docs/reference/checks.md lists all checks.

If some nodes do not respond, the command retries for up to 60 s. The plan is refused during a change freeze. Unless the
configuration has `standing_worker = false`, it is also refused, but still shown, if no worker is running or `init` has
not been run. A --run command and its arguments are validated against [commands] in this configuration. If that section
is missing, the plan warns that they were not validated.

The last line is the command that starts exactly this plan. Its --plan-digest makes `start` fail if the operation or
its arguments differ, or if members, roles, instance types or check findings have changed. With --not-before,
--start-within or --supersede, no digest is added, because that update is planned only when it starts.

{from_help}

--output json prints one object: verdict (ready, readyWithWarnings, refused), cluster, strategy, targetInstanceType,
digest, voters, spec (operation, and the options that are set, as in a request), nodeSteps[],
hooks (beforeNode, afterNode, whileOut), freeze (until, message), serverVersions (by node), erases (the cut-off of a scavenge, as text), notes[],
steps[] (node, role, instance, address, zone, fromType, toType, elections, outOfServiceSeconds, already),
elections, exposureSeconds, reasons[] (code, found, wanted, remedy), checks[] (code, found, outcome: passed,
failed or unknown, severity: refuse, warn or info, node, message: the finding with its node, wanted, remedy, waivedBy,
why, until) and sizes[] (node, load, memoryBytes, diskFreeBytes, diskBytes, and the current and target types as now and
then: type, vcpus, memoryBytes, burstable). Unknown values are null or absent.

Exit codes:
  0  ready, with or without warnings
  1  other error
  2  invalid usage or configuration
  3  refused, or a check warns with --strict

Examples:
  esdb-rollout plan --cluster prod --target-type m6i.xlarge
  esdb-rollout plan --strategy scavenge
  esdb-rollout plan --target-type m6i.xlarge --output json | jq -r .digest
  esdb-rollout plan --target-type m6i.xlarge \\
    --waive stopProtection@esdb-2 --why 'lifted at noon'", from_help = from_help()))]
pub struct PlanArgs {
    /// The request to plan.
    #[command(flatten)]
    pub request: RequestArgs,
    /// Exit with code 3 if a check warns and is not waived. Warnings on stderr, such as those about this machine's
    /// hooks, do not count
    #[arg(long)]
    pub strict: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    /// Show every check, option and resource figure in the plan
    #[arg(long)]
    pub verbose: bool,
    #[command(flatten)]
    pub operation: OperationArgs,
}

/// The JSON output.
#[derive(Serialize)]
struct JsonPlan<'a> {
    #[serde(flatten)]
    plan: &'a PlanView,
    sizes: Vec<sizes::Size>,
}

/// Prints a plan. `permissions` tests the event store's user, and may refuse the plan. `first_writes` gives the
/// warnings about writes that need consent, which refuse nothing.
pub(crate) async fn show(
    args: &PlanArgs,
    submission: Submission,
    target: PlanTarget<'_>,
    permissions: impl Future<Output = Option<Reason>>,
    first_writes: impl Future<Output = Vec<String>>,
    client @ Client { config, log, .. }: Client<'_>,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    let request = &submission.request;
    let spec = &request.spec;
    let commands = KnownCommands::of_client(config);
    let standing_worker = config.standing_worker;
    warn_of_probe(spec, &request.cluster, config);

    let local_refusal = commands.local_refusal(spec, &request.cluster, log, &*clock).await;
    let warnings = if local_refusal.is_some() { Vec::new() } else { commands.local_warnings(spec, &request.cluster) };
    let no_worker = async {
        if standing_worker { missing_worker(log, &*clock, &request.cluster, note).await } else { local_refusal }
    };
    let refusal = futures::future::join(no_worker, permissions).map(|(no_worker, denial)| no_worker.or(denial));
    let planning = std::pin::pin!(make_plan(&submission, &commands, target, log, &clock, refusal));
    let ((mut plan, sizes), (), (), first_writes) = tokio::join!(
        with_progress(planning, &request.cluster, PROGRESS_INTERVAL, standing_worker),
        note_queued(&request.cluster, Some(request), client),
        note_ahead(&request.cluster, client),
        first_writes
    );

    client.note(warnings);
    for warning in first_writes {
        client.note(vec![Text::caution(warning), Text::default()]);
    }
    plan.is_strict = args.strict;

    let is_ready = match plan.verdict {
        PlanVerdict::Ready => true,
        PlanVerdict::ReadyWithWarnings => !args.strict,
        PlanVerdict::Refused => false,
    };
    let printed = match args.output {
        Output::Table => {
            let mut screen = screen(&plan, &sizes, args.verbose, client);
            let next = if standing_worker { "start" } else { "apply" };
            if is_ready
                && let Some(digest) = &plan.digest
                && plan.has_work()
            {
                // An election before such a request is planned would change the digest, and get it rejected.
                let (heading, digest) = if request.is_booking() || request.supersedes.is_some() {
                    ("To request this update, which is planned again when it starts:", None)
                } else {
                    ("To start exactly this plan:", Some(digest.as_str()))
                };
                let typed = Vec::from_iter(std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
                if let Some(line) = start_line(&typed, next, digest) {
                    screen.push_all([Text::default(), heading.into(), text!("  {}", Suggestion::Shell(line))]);
                }
            }
            client.out.print(screen)
        }
        Output::Json => print_json(&JsonPlan { plan: &plan, sizes }),
    };
    ignore_broken_pipe(printed)?;
    Ok(if is_ready { Exit::Completed } else { Exit::Refused })
}

/// Names the cluster's waiting requests and bookings, which would run besides the `planned` update.
pub(crate) async fn note_queued(cluster: &ClusterName, planned: Option<&UpdateRequested>, client: Client<'_>) {
    for notice in queued_requests(client.log, client.clock, cluster, planned, note).await {
        client.note(notice.advice(client.clock.wall()));
    }
}

/// Warns of the other clusters' updates that the planned one would wait for.
pub(crate) async fn note_ahead(cluster: &ClusterName, client: Client<'_>) {
    if let Some(notice) = updates_ahead(client.log, client.clock, client.config, cluster).await {
        client.note(notice.advice(client.clock.wall()));
    }
}

/// Warns if an update's write probe may be unable to verify the cluster's certificates.
pub(crate) fn warn_of_probe(spec: &Spec, cluster: &ClusterName, config: &Config) {
    let has_shared_name =
        config.clusters.get(cluster).is_some_and(|cluster| cluster.tls && cluster.cluster_dns.is_some());
    if spec.probe.is_some() && has_shared_name {
        warn(&format!(
            "if a node's certificate covers only `cluster_dns`, {PROBE_CANNOT_CONNECT}. Its result would look like a \
             write outage"
        ));
    }
}

/// Formats a plan with the nodes' sizes.
pub(crate) fn screen(plan: &PlanView, sizes: &[sizes::Size], verbose: bool, client: Client<'_>) -> Screen {
    let is_viable = !plan.is_refused() || plan.only_lacks_a_worker();
    let compares_sizes = is_viable && !verbose && sizes::scales_down(sizes);
    let usage = if compares_sizes { sizes::usage(sizes) } else { Usage::default() };

    let mut screen = plan.screen(&Detail { verbose, is_brief: client.is_brief(), usage });
    if verbose {
        screen.append(sizes::screen(sizes));
    }
    screen
}

/// Turns the arguments of `plan` into the `start` or `apply` command for that request. A `digest` replaces any that
/// the user has given.
fn start_line(typed: &[String], next: &str, digest: Option<&str>) -> Option<String> {
    let takes_value = |word: &String| ["--config", "--store"].contains(&word.as_str());
    let subcommand =
        typed.iter().enumerate().position(|(at, word)| at > 0 && word == "plan" && !takes_value(&typed[at - 1]))?;

    let mut line: Vec<String> = Vec::new();
    let mut words = typed.iter().enumerate();
    while let Some((at, word)) = words.next() {
        let option = word.split_once('=').map_or(word.as_str(), |(option, _)| option);
        match option {
            _ if at == subcommand => line.push(next.into()),
            "--strict" | "--verbose" => {}
            "--plan-digest" if digest.is_none() => line.push(word.clone()),
            "--output" | "--plan-digest" => {
                if !word.contains('=') {
                    words.next();
                }
            }
            // The connection string can contain a password.
            "--store" => match word.split_once('=') {
                Some((_, store)) => line.push(format!("--store={}", without_password(store))),
                None => {
                    line.push(word.clone());
                    if let Some((_, store)) = words.next() {
                        line.push(without_password(store));
                    }
                }
            },
            _ => line.push(word.clone()),
        }
    }

    if let Some(digest) = digest {
        line.extend(["--plan-digest".into(), digest.into()]);
    }
    Some(line.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" "))
}

/// Awaits `planning`, and prints a progress message on stderr after `first`, and then at regular intervals.
pub(crate) async fn with_progress<T>(
    mut planning: impl Future<Output = T> + Unpin,
    cluster: &ClusterName,
    first: Duration,
    needs_a_worker: bool,
) -> T {
    let or_worker = if needs_a_worker { " or for a worker" } else { "" };
    let mut interval = first;
    loop {
        match tokio::time::timeout(interval, &mut planning).await {
            Ok(planned) => return planned,
            Err(_) => note(&format!(
                "still waiting for the nodes of {cluster}{or_worker} (timeout: {} s)",
                SURVEY_TIMEOUT.as_secs()
            )),
        }
        interval = PROGRESS_INTERVAL;
    }
}

/// Returns the configuration of the cluster that a request names.
pub fn cluster_of<'a>(submission: &Submission, config: &'a Config) -> Result<&'a crate::config::Cluster, Failure> {
    let name = &submission.request.cluster;
    config.clusters.get(name).ok_or_else(|| {
        let configured = Vec::from_iter(config.clusters.keys().map(|known| known.as_str())).join(", ");
        let others = if configured.is_empty() { String::new() } else { format!(", which has {configured}") };
        Failure::usage(format!(
            "cluster {name} is not in this configuration{others}; correct the name, run `plan` on the worker's host, \
             or add [clusters.{name}]"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_command_repeats_the_options_of_plan() {
        let line = |typed: &[&str]| {
            start_line(&typed.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>(), "start", Some("9f86"))
        };
        let typed = [
            "./x",
            "--config",
            "plan",
            "plan",
            "--strict",
            "--output",
            "table",
            "--plan-digest=1",
            "--why",
            "it's",
            "--verbose",
        ];
        assert_eq!(line(&typed).unwrap(), r"./x --config plan start --why 'it'\''s' --plan-digest 9f86");
        let secret = line(&["x", "plan", "--store", "esdb://a:secret@b:1"]).unwrap();
        assert_eq!(secret, "x start --store 'esdb://…@b:1' --plan-digest 9f86");
        assert!(!line(&["x", "plan", "--store=esdb://a:secret@b:1"]).unwrap().contains("secret"));
        assert_eq!(line(&["another-program"]), None);

        let own_digest = ["x", "plan", "--plan-digest", "1", "--strict"].map(str::to_owned);
        assert_eq!(start_line(&own_digest, "start", None).unwrap(), "x start --plan-digest 1");
    }
}

//! `notify test`: sends a test message to the notification channels, from the workers if possible.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use futures::future::join_all;

use crate::app::failure::Failure;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::format::Output;
use crate::cli::output::print::{PLAIN, note, print};
use crate::cli::wire::Adapters;
use crate::config::Config;
use crate::domain::ids::{ClusterName, WorkerName};
use crate::exit::Exit;
use crate::notify::{HEARTBEAT, TrialOutcome, addressees, try_out};
use crate::ports::Clock;
use crate::views::screen::Screen;

/// Options of `notify`.
#[derive(Args, Debug)]
pub struct NotifyArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub verb: NotifyVerb,
}

/// The subcommands of `notify`.
#[derive(Debug, Subcommand)]
pub enum NotifyVerb {
    /// Send a test message to each notification channel and show the responses
    Test(TestArgs),
}

/// Options of `notify test`.
#[derive(Args, Debug)]
#[command(after_help = "\
Each running worker sends the message, because a service may have fewer permissions than your shell. If no worker
responds, this command sends the message itself and reports that. A worker uses the configuration that it started with,
so restart it after a change.

PagerDuty receives an incident with severity `info`, which is resolved immediately. Workers also request the [heartbeat]
URL, which is listed as the channel `heartbeat`; this command never requests it.

Exit codes:
  0 all channels accepted the message   2 usage or configuration error
  1 a delivery failed

Examples:
  esdb-rollout notify test
  esdb-rollout notify test slack")]
pub struct TestArgs {
    /// Channels to test [default: all]
    #[arg(value_name = "CHANNEL")]
    pub receivers: Vec<String>,
    /// Output format; json prints one channel per line
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// Tests the selected channels and prints the results.
pub(crate) async fn execute(args: &NotifyArgs, config: &Config, clock: &dyn Clock) -> Result<Exit, Failure> {
    let NotifyVerb::Test(args) = &args.verb;
    let notify = &config.notify;
    let channels = addressees(notify).map_err(Failure::other)?;
    let mut names: Vec<&str> = channels.iter().map(|channel| channel.name.as_str()).collect();
    if notify.heartbeat.is_some() {
        names.push(HEARTBEAT);
    }
    let wanted = selected_channels(&names, &args.receivers)?;

    let responses = send_from_workers(config, clock, &wanted).await;
    let mut outcomes = responses.as_ref().map(|(_, outcomes)| outcomes.clone()).unwrap_or_default();
    let is_untested = |name: &str| wanted.contains(&name) && outcomes.iter().all(|outcome| outcome.receiver != name);
    let untested: Vec<_> = channels.iter().filter(|channel| is_untested(&channel.name)).collect();
    let heartbeat_untested = is_untested(HEARTBEAT);

    if !untested.is_empty() {
        let untested_names: Vec<&str> = untested.iter().map(|channel| channel.name.as_str()).collect();
        note(&fallback_reason(&responses, &untested_names));
        let clusters: Vec<ClusterName> = config.clusters.keys().cloned().collect();
        let trials = untested.into_iter().map(|channel| try_out(channel, &clusters, None, clock.wall()));
        outcomes.extend(join_all(trials).await);
    }
    if heartbeat_untested && channels.iter().all(|channel| channel.name != HEARTBEAT) {
        // A heartbeat from this command would suppress the alert for a dead worker.
        note(
            "The [heartbeat] URL was not tested, because only a worker may request it. Start a worker and test again.",
        );
        if outcomes.is_empty() {
            return Ok(Exit::Other);
        }
    }

    outcomes.sort_by_key(|outcome| names.iter().position(|name| *name == outcome.receiver));
    ignore_broken_pipe(show(&outcomes, args.output))?;
    if outcomes.iter().any(|outcome| !outcome.taken && outcome.worker.is_some()) {
        note("A worker uses the configuration that it started with. If you have changed it since, restart the worker.");
    }
    Ok(if outcomes.iter().all(|outcome| outcome.taken) { Exit::Completed } else { Exit::Other })
}

/// The configured channels that were requested, or all of them if none was.
fn selected_channels<'a>(names: &[&'a str], requested: &[String]) -> Result<Vec<&'a str>, Failure> {
    if names.is_empty() {
        return Err(Failure::usage(
            "no notification channel is configured; add [[notify]] to the configuration file \
             (see docs/how-to/alerts.md)",
        ));
    }
    if let Some(unknown) = requested.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(Failure::usage(format!("unknown channel `{unknown}`; choose from {}", names.join(", "))));
    }

    let is_wanted = |name: &str| requested.is_empty() || requested.iter().any(|wanted| wanted == name);
    Ok(names.iter().copied().filter(|name| is_wanted(name)).collect())
}

/// The workers that responded, and the outcome of each delivery.
type WorkerResponses = (BTreeSet<WorkerName>, Vec<TrialOutcome>);

/// Requests that the running workers send the test message.
async fn send_from_workers(config: &Config, clock: &dyn Clock, wanted: &[&str]) -> Result<WorkerResponses, String> {
    use crate::app::first_write::{candidates, to_store};
    use crate::codec::Writer;
    use crate::domain::ids::Incarnation;

    let log = crate::cli::wire::store(config, "esdb-rollout").map_err(|error| error.to_string())?;
    // An event store without any of our events has no worker, so a test is not worth the first write.
    let first_write = to_store(&log, &candidates(config, &Adapters)).await.map_err(|error| error.to_string())?;
    if first_write.is_some() {
        return Ok(WorkerResponses::default());
    }

    let writer = Writer {
        worker: crate::config::default_worker_name(),
        incarnation: Incarnation(crate::app::names::fresh_id()),
    };
    crate::notify::ask_workers(&log, clock, &writer, wanted.iter().map(|name| (*name).to_owned()).collect()).await
}

/// Explains why this command sends the message instead of a worker.
fn fallback_reason(responses: &Result<WorkerResponses, String>, untested: &[&str]) -> String {
    let untested = untested.join(", ");
    let local = format!("Sending to {untested} from this command instead, which does not prove that a worker can.");
    match responses {
        Err(error) => format!("Cannot contact the workers: {error}\n{local}"),
        Ok((workers, _)) if workers.is_empty() => {
            format!("No worker responded. {local} Start a worker and test again.")
        }
        Ok((workers, _)) => {
            let workers = workers.iter().map(WorkerName::as_str).collect::<Vec<_>>().join(", ");
            format!(
                "The configuration loaded by {workers} does not include {untested}. {local} Restart the worker and test again."
            )
        }
    }
}

fn show(outcomes: &[TrialOutcome], output: Output) -> Result<(), Failure> {
    if output == Output::Json {
        let lines: Result<Vec<String>, _> = outcomes.iter().map(serde_json::to_string).collect();
        let lines = lines.map_err(Failure::other)?;
        return print(&lines.join("\n"));
    }

    let mut rows = Vec::new();
    for TrialOutcome { receiver, taken, answer, worker, .. } in outcomes {
        let by = worker.as_ref().map_or("this command".to_owned(), ToString::to_string);
        rows.push(vec![receiver.clone(), if *taken { "yes" } else { "NO" }.to_owned(), by, answer.clone()]);
    }
    PLAIN.print(Screen::of_table(&["CHANNEL", "DELIVERED", "SENT BY", "RESPONSE"], rows))
}

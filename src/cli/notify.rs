//! `notify`: looks after those who are told of updates.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use futures::future::join_all;

pub use crate::cli::compat::entry_points::run_notify as run;
use crate::cli::failure::Failure;
use crate::cli::{Output, note, print};
use crate::config::{Config, Settings};
use crate::domain::ids::{ClusterName, WorkerName};
use crate::exit::Exit;
use crate::notify::{HEARTBEAT, TrialOutcome, addressees, try_out};
use crate::ports::Clock;
use crate::views::columns;

/// Options of `notify`.
#[derive(Args, Debug)]
pub struct NotifyArgs {
    /// What to do.
    #[command(subcommand)]
    pub verb: NotifyVerb,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum NotifyVerb {
    /// Send a test message to each receiver, and show what each answered
    Test(TestArgs),
}

/// Options of `notify test`.
#[derive(Args, Debug)]
#[command(after_help = "\
Every worker that runs sends the message, since a service may do less than you may in a shell. Where none answers, this command sends it, and says so. A
worker uses the configuration that it was started with: after a change, restart it first.

PagerDuty gets an incident of the severity `info`, which is resolved at once. The address of [heartbeat] is called as well, by workers alone. Its name here
is `heartbeat`.

Exit codes:
  0 every receiver took it          2 usage or configuration
  1 a receiver did not take it

Examples:
  esdb-rollout notify test
  esdb-rollout notify test slack")]
pub struct TestArgs {
    /// Names of receivers [default: all]
    #[arg(value_name = "RECEIVER")]
    pub receivers: Vec<String>,
    /// How it is printed; json: one receiver a line
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// Does what the options say.
pub(super) async fn execute(args: &NotifyArgs, settings: &Settings, clock: &dyn Clock) -> Result<Exit, Failure> {
    let NotifyVerb::Test(args) = &args.verb;
    let Settings { config, notify, .. } = settings;
    let all = addressees(notify).map_err(Failure::other)?;
    let heartbeat = notify.heartbeat.as_ref().map(|_| HEARTBEAT);
    let names: Vec<&str> = all.iter().map(|to| to.name.as_str()).chain(heartbeat).collect();
    if names.is_empty() {
        return Err(Failure::usage(
            "nobody is told of updates: add [[notify]] to the configuration file, as docs/notify.md shows",
        ));
    }
    if let Some(unknown) = args.receivers.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(Failure::usage(format!("there is no receiver `{unknown}`: give some of {}", names.join(", "))));
    }
    let is_wanted = |name: &str| args.receivers.is_empty() || args.receivers.iter().any(|wanted| wanted == name);
    let wanted: Vec<&str> = names.iter().copied().filter(|name| is_wanted(name)).collect();
    let asked = by_workers(config, clock, &wanted).await;
    let mut outcomes = asked.as_ref().map(|(_, outcomes)| outcomes.clone()).unwrap_or_default();
    let is_left = |name: &str| wanted.contains(&name) && outcomes.iter().all(|outcome| outcome.receiver != name);
    let (here, is_unheard) = (all.iter().filter(|to| is_left(&to.name)).collect::<Vec<_>>(), is_left(HEARTBEAT));
    if !here.is_empty() {
        note(&why_here(&asked, &here.iter().map(|to| to.name.as_str()).collect::<Vec<_>>()));
        let clusters: Vec<ClusterName> = config.clusters.keys().cloned().collect();
        outcomes.extend(join_all(here.into_iter().map(|to| try_out(to, &clusters, None, clock.wall()))).await);
    }
    if is_unheard && all.iter().all(|to| to.name != HEARTBEAT) {
        // From here it would keep the alarm of a dead worker silent.
        note(
            "The address of [heartbeat] was not called: only a worker gives a sign of life. Start a worker, and test again.",
        );
        if outcomes.is_empty() {
            return Ok(Exit::Other);
        }
    }
    outcomes.sort_by_key(|outcome| names.iter().position(|name| *name == outcome.receiver));
    show(&outcomes, args.output)?;
    if outcomes.iter().any(|outcome| !outcome.taken && outcome.worker.is_some()) {
        note(
            "A worker uses the configuration that it was started with. If you have changed it since, restart the worker.",
        );
    }
    Ok(if outcomes.iter().all(|outcome| outcome.taken) { Exit::Completed } else { Exit::Other })
}

/// The workers that answered, and what came of each message.
type Answered = (BTreeSet<WorkerName>, Vec<TrialOutcome>);

/// Lets the workers that run send the message.
#[cfg(all(feature = "esdb", feature = "ec2"))]
async fn by_workers(config: &Config, clock: &dyn Clock, wanted: &[&str]) -> Result<Answered, String> {
    use crate::codec::Writer;
    use crate::domain::ids::Incarnation;

    let log = crate::cli::wire::store(config, "esdb-rollout").map_err(|error| error.to_string())?;
    let writer =
        Writer { worker: crate::config::default_worker_name(), incarnation: Incarnation(crate::cli::fresh_id()) };
    crate::notify::ask_workers(&log, clock, &writer, wanted.iter().map(|name| (*name).to_owned()).collect()).await
}

/// What needs no EC2 has no workers.
#[cfg(not(all(feature = "esdb", feature = "ec2")))]
async fn by_workers(_: &Config, _: &dyn Clock, _: &[&str]) -> Result<Answered, String> {
    Ok(Answered::default())
}

/// Why this command sends what workers were to send.
fn why_here(asked: &Result<Answered, String>, left: &[&str]) -> String {
    let left = left.join(", ");
    let here = format!("So this command calls {left} itself, which does not show whether a worker can.");
    match asked {
        Err(error) => format!("No worker can be asked: {error}\n{here}"),
        Ok((workers, _)) if workers.is_empty() => {
            format!("No worker answered. {here} Start a worker, and test again.")
        }
        Ok((workers, _)) => {
            let workers = workers.iter().map(WorkerName::as_str).collect::<Vec<_>>().join(", ");
            format!("{workers} did not know {left} when it was started. {here} Restart the worker, and test again.")
        }
    }
}

fn show(outcomes: &[TrialOutcome], output: Output) -> Result<(), Failure> {
    if output == Output::Json {
        let lines: Result<Vec<String>, _> = outcomes.iter().map(serde_json::to_string).collect();
        return print(&lines.map_err(Failure::other)?.join("\n"));
    }
    let mut rows = vec![["RECEIVER", "TAKEN", "SENT BY", "ANSWER"].map(String::from).to_vec()];
    for TrialOutcome { receiver, taken, answer, worker, .. } in outcomes {
        let by = worker.as_ref().map_or("this command".to_owned(), ToString::to_string);
        rows.push(vec![receiver.clone(), if *taken { "yes" } else { "NO" }.to_owned(), by, answer.clone()]);
    }
    print(&columns(&rows))
}

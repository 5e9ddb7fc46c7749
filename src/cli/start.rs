//! `start`: asks for an update.

use std::time::Duration;

use clap::Args;

use crate::app::admissions::{queue_wait, supersede_wait};
use crate::app::failure::Failure;
use crate::app::start::{await_response, rejection, submit};
use crate::app::tracked::Tracked;
use crate::app::validation::{KnownCommands, validate};
use crate::app::waiting_requests::is_initialized;
pub use crate::cli::compat::entry_points::{run_start as run, run_start_with as run_with};
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::follow::{Follow, follow, show_account};
pub use crate::cli::operation::TaskArgs;
use crate::cli::request::{FROM_HELP, RequestArgs};
use crate::cli::waiting_requests::unattended;
use crate::cli::watch::JSON_HELP;
use crate::cli::{Output, duration, note, print};
use crate::config::{Config, Settings};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::exit::{self, Exit};
use crate::ports::{Clock, EventLog};
use crate::views::plain;
use crate::views::plan::not_yet;
use crate::views::progress::Progress;
use crate::views::trouble::Heard;
use crate::views::why::NO_WORKER;
use crate::worker::frozen;

/// For so long the answer to a request is awaited. A worker tells at once that another update is active; the checks of the cluster take some seconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// By then it is known whether a request waits for its turn.
const TURN_KNOWN_WITHIN: Duration = Duration::from_secs(2);

/// Options of `start`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
Run `esdb-rollout plan` with the same options first: it shows what will happen, and what would refuse it.

This command only asks. A worker that has the cluster in its configuration does the work. The id of the update is printed; `watch ID` follows it,
and so does --wait. Ctrl-C ends the watching, not the update.

Without --wait it waits up to 10 s for the worker's answer. Exit code 3 if that is a refusal, such as when another update of the cluster is active.

One update of a cluster runs at a time. To put this one in the place of the active one, use --supersede ID: that one ends first, as `cancel` would
end it, and then this one begins.

{FROM_HELP}

{JSON_HELP}

{}

Examples:
  esdb-rollout start --target-type m6i.xlarge --why 'more memory' --wait
  esdb-rollout start --target-type m7i.large --gates beforeLeader
  esdb-rollout start --strategy Ec2InstanceReboot --nodes esdb-2,esdb-3
  esdb-rollout start --run upgrade --argument version=24.10.14
  esdb-rollout start --strategy Scavenge --throttle 50
  esdb-rollout start --target-type m7i.large --max-write-gap 5s
  esdb-rollout start --target-type m7i.large --supersede ID
  esdb-rollout start --from input.json --wait --timeout 3h --output json", exit::HELP))]
pub struct StartArgs {
    /// What is asked for.
    #[command(flatten)]
    pub request: RequestArgs,
    /// Follow the update, and end with its exit code
    #[arg(long)]
    pub wait: bool,
    /// With --wait: stop waiting after this long, such as 90, 15m or 2h
    #[arg(long, requires = "wait", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// With --wait: keep waiting when the update needs a person, instead of ending with 7
    #[arg(long, requires = "wait")]
    pub stay: bool,
    /// table: print the id; json: print the update as an object
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// Asks for an update.
pub(super) async fn execute(
    args: StartArgs,
    operation: &TaskArgs,
    settings: &Settings,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let config = &settings.config;
    let (submission, spec) = operation.request(&args.request, config)?;
    let reasons = validate(&submission, &spec, &KnownCommands::of_client(settings), log, clock).await;
    if !reasons.is_empty() {
        let reasons: Vec<String> = reasons.iter().map(ToString::to_string).collect();
        return Err(Failure::refused(reasons.join("\n")).during("nothing was started"));
    }
    let cluster = submission.request.cluster.clone();
    if !config.clusters.is_empty() && !config.clusters.contains_key(&cluster) {
        let known: Vec<&str> = config.clusters.keys().map(ClusterName::as_str).collect();
        note(&format!(
            "there is no cluster {cluster} in this configuration, only {}; a worker must have it in its own, or no worker takes the update",
            known.join(", ")
        ));
        if let Some(reason) = unattended(log, clock, &cluster).await {
            note(&format!("{}; {}", reason.found, reason.remedy));
        }
    }
    let is_prepared = is_initialized(log, note).await;
    let later = not_yet(&submission.request, clock.wall());
    let update = submit(&submission, &spec, log, clock).await?;
    if args.output == Output::Table {
        ignore_broken_pipe(print(&update.to_string()))?;
    }
    if let Some(when) = later {
        note(&when);
    }
    if let Ok(Some(freeze)) = frozen(log, &cluster, clock.wall()).await {
        note(&format!("no node is taken yet: {}", freeze.told(&cluster, clock.wall())));
    }
    if args.wait {
        let StartArgs { timeout, stay, output, .. } = args;
        return follow(log, clock, Follow { update, timeout, stay, output, events_are_data: false }).await;
    }
    let answer = if is_prepared {
        report_response(log, clock, config, update).await
    } else {
        note(&format!("asked for. Follow it with: esdb-rollout watch {update}"));
        Ok(())
    };
    if args.output == Output::Json {
        let account = Tracked::read(log, clock, update).await?.account(&Heard::default(), clock);
        ignore_broken_pipe(show_account(&account, Output::Json))?;
    }
    answer.map(|()| Exit::Completed)
}

/// Says what has become of a request, and to what command to turn.
///
/// # Errors
/// It was refused.
pub(super) async fn report_response(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<(), Failure> {
    let follow = format!("Follow it with: esdb-rollout watch {update}");
    let mut left = ANSWER_WITHIN;
    let (tracked, waits) = loop {
        // One that waits for its turn gets no answer: what it waits for stands in other streams.
        let within = left.min(TURN_KNOWN_WITHIN);
        left -= within;
        let tracked = match await_response(log, clock, update, within).await {
            Ok(tracked) => tracked,
            Err(_) if !left.is_zero() => continue,
            Err(error) => {
                note(&format!("asked for. Whether a worker has taken it cannot be read: {error}. {follow}"));
                return Ok(());
            }
        };
        let waits = async {
            match queue_wait(log, clock, config, update, tracked.state(), note).await? {
                None => supersede_wait(log, clock, update, tracked.state()).await,
                found => Ok(found),
            }
        };
        // The request stands, whatever cannot be read of others.
        let waits = waits.await.unwrap_or_else(|error| {
            tracing::debug!(%error, "what it waits for cannot be read");
            None
        });
        let waits = waits.filter(|why| why.code != NO_WORKER);
        if left.is_zero() || waits.is_some() || tracked.state().plan.is_some() || tracked.state().end.is_some() {
            break (tracked, waits);
        }
    };
    if let Some(reasons) = rejection(tracked.state()) {
        let reasons: Vec<String> = reasons.iter().map(ToString::to_string).collect();
        return Err(Failure::refused(reasons.join("\n")).during(format!("update {update} was refused")));
    }
    let begun = tracked.state().plan.is_some();
    let progress = Progress::of(update, tracked.state(), tracked.history.recorded(), clock.wall());
    let waits = waits.or(progress.waiting).filter(|_| !begun).map(|why| plain(&why.line()));
    note(&match (&tracked.state().holder, waits) {
        (Some(holder), None) => format!("worker {} has taken it. {follow}", holder.worker),
        (Some(holder), Some(waits)) => {
            format!("worker {} has taken it, and it waits: {waits}. {follow}", holder.worker)
        }
        (None, Some(waits)) => format!("asked for, and it waits: {waits}. {follow}"),
        (None, None) => format!("asked for. {follow}"),
    });
    Ok(())
}

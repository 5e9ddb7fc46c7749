//! `start`: asks for an update.

use std::time::Duration;

use clap::Args;

pub use crate::cli::compat::entry_points::{run_start as run, run_start_with as run_with};
use crate::cli::failure::Failure;
use crate::cli::follow::{Follow, follow, show_account};
pub use crate::cli::operation::TaskArgs;
use crate::cli::request::{FROM_HELP, RequestArgs, Wish};
use crate::cli::store;
use crate::cli::tracked::Tracked;
use crate::cli::validation::{KnownCommands, refusals};
use crate::cli::waiting_requests::{is_prepared, unattended};
use crate::cli::watch::JSON_HELP;
use crate::cli::{Output, duration, fresh_id, note, print};
use crate::config::Settings;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::exit::{self, Exit};
use crate::ports::{Clock, EventLog};
use crate::update::event::Event;
use crate::views::plan::not_yet;
use crate::views::trouble::Heard;
use crate::worker::frozen;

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
    let (wish, spec) = operation.request(&args.request, config)?;
    let resolved = KnownCommands::of_client(settings).resolve(&spec, &wish.request.cluster);
    let reasons = refusals(&wish, &resolved, log, clock).await;
    if !reasons.is_empty() {
        let reasons: Vec<String> = reasons.iter().map(ToString::to_string).collect();
        return Err(Failure::refused(reasons.join("\n")).during("nothing was started"));
    }
    let Wish { request, waivers } = wish;
    let cluster = request.cluster.clone();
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
    let is_prepared = is_prepared(log).await;
    let update = UpdateId(fresh_id());
    let later = not_yet(&request, clock.wall());
    let mut commands = vec![Event::from(request)];
    commands.extend(waivers.into_iter().map(Event::from));
    store::request_of(log, clock, update, &commands, Some(&spec)).await?;
    if args.output == Output::Table {
        print(&update.to_string())?;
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
        store::tell_the_answer(log, clock, config, update).await
    } else {
        note(&format!("asked for. Follow it with: esdb-rollout watch {update}"));
        Ok(())
    };
    if args.output == Output::Json {
        show_account(&Tracked::read(log, clock, update).await?.account(&Heard::default(), clock), Output::Json)?;
    }
    answer.map(|()| Exit::Completed)
}

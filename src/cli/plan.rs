//! `plan`: looks at everything, and does nothing.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::aggregate::Spec;
use crate::app::failure::Failure;
use crate::app::plan::make_plan;
use crate::app::request::Submission;
use crate::app::sizes;
use crate::app::validation::KnownCommands;
pub use crate::cli::compat::entry_points::{run_plan as run, run_plan_among as run_among};
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::request::{FROM_HELP, RequestArgs};
use crate::cli::waiting_requests::unattended;
use crate::cli::{Output, note, print};
use crate::config::{Config, without_password};
use crate::domain::ids::ClusterName;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::update::limits::SURVEY_TIMEOUT;
use crate::views::plan::{OperationPlan, not_yet};
use crate::views::quoted;
use crate::worker::{ClusterHandle, Neighbours};

/// A cluster that answers has been seen within this time.
const SAY_EVERY: Duration = Duration::from_secs(10);

/// Options of `plan`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
Run it where the worker runs: it looks at the cluster and at EC2 with the configuration and the credentials that are there. It changes nothing.
It says first whether the update can begin; then what refuses it or should be known, each with what to do; then the steps in order, with
their elections and the time out of service that past updates foretell; and what each node uses now, by its own word, beside what its new
type has. --verbose shows every check, those that passed as well:
docs/checks.md lists them.

A cluster that does not answer in full is looked at for up to 60 s. An update begins only where a worker runs: without one, or before `init`,
the plan is not ready. Nor is it while the cluster is frozen. A command and its arguments are checked against [commands] of this
configuration; if it has none, the plan warns that it could not check them.

The last line starts exactly this plan. With its --plan-digest, `start` is refused if the operation or its arguments differ, or if members,
roles, types or what is wrong have changed since.

{FROM_HELP}

--output json prints one object: verdict (ready, readyWithWarnings, refused), cluster, strategy, targetInstanceType, digest, voters,
spec (operation, holdCapacity, probe), nodeSteps[], hooks (beforeNode, afterNode, whileOut), freeze (until, message),
steps[] (node, role, instance, address, zone, fromType, toType, elections, outOfServiceSeconds, already), elections, exposureSeconds,
reasons[] (code, found, wanted, remedy), checks[] (code, found, outcome: passed, failed or unknown, severity: refuse, warn or info,
node, wanted, remedy, waivedBy, why, until) and sizes[] (node, load, memoryBytes, diskFreeBytes, diskBytes, and of both types, now and then:
type, vcpus, memoryBytes, burstable). What is not known is null or absent.

Exit codes:
  0 ready, with or without warnings   3 refused; with --strict, warnings too
  2 usage or configuration            1 anything else

Examples:
  esdb-rollout plan --cluster prod --target-type m6i.xlarge
  esdb-rollout plan --strategy Scavenge
  esdb-rollout plan --target-type m6i.xlarge --output json | jq -r .digest
  esdb-rollout plan --target-type m6i.xlarge \\
    --waive stopProtection@esdb-2 --why 'lifted at noon'"))]
pub struct PlanArgs {
    /// What would be asked for.
    #[command(flatten)]
    pub request: RequestArgs,
    /// End with 3 if there are warnings that are not waived
    #[arg(long)]
    pub strict: bool,
    /// How it is printed
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// How much of a plan is shown.
#[derive(Args, Debug, Default)]
pub struct AddedArgs {
    /// Show every check, those that passed as well
    #[arg(long)]
    pub verbose: bool,
}

/// The object that is printed.
#[derive(Serialize)]
struct Printed<'a> {
    #[serde(flatten)]
    plan: &'a OperationPlan,
    sizes: Vec<sizes::Size>,
}

/// What else bears on how a plan is shown.
pub(crate) struct PlanContext<'a> {
    pub verbose: bool,
    /// The command line.
    pub typed: &'a [String],
    pub spec: Spec,
    pub commands: KnownCommands,
}

pub(crate) async fn show(
    args: &PlanArgs,
    PlanContext { verbose, typed, spec, commands }: PlanContext<'_>,
    submission: Submission,
    (cluster, neighbours): (&ClusterHandle, &Neighbours),
    log: &dyn EventLog,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    let request = &submission.request;
    let nobody = unattended(log, &*clock, &request.cluster);
    let making = std::pin::pin!(make_plan(&submission, &spec, &commands, (cluster, neighbours), log, &clock, nobody));
    let (plan, sizes) = patiently(making, &request.cluster).await;
    let view = plan.view();
    let text = match args.output {
        Output::Table => {
            let mut text = plan.text(verbose);
            if verbose || view.verdict != "refused" {
                text.push_str(&sizes::text(&sizes));
            }
            let later = not_yet(request, clock.wall()).filter(|_| view.verdict != "refused" && view.has_work());
            text.extend(later.map(|when| format!("{when}\n")));
            let digest = view.digest.as_ref().filter(|_| view.verdict != "refused" && view.has_work());
            if let Some(line) = digest.and_then(|digest| start_line(typed, digest)) {
                text.push_str(&format!("\nto start exactly this:\n  {line}\n"));
            }
            text
        }
        Output::Json => serde_json::to_string(&Printed { plan: &plan, sizes }).map_err(Failure::other)?,
    };
    ignore_broken_pipe(print(&text))?;
    Ok(match view.verdict {
        "ready" => Exit::Completed,
        "readyWithWarnings" if !args.strict => Exit::Completed,
        _ => Exit::Refused,
    })
}

/// The command line that starts what the typed one showed.
fn start_line(typed: &[String], digest: &str) -> Option<String> {
    let valued = |word: &String| ["--config", "--store"].contains(&word.as_str());
    let verb = typed.iter().enumerate().position(|(at, word)| at > 0 && word == "plan" && !valued(&typed[at - 1]))?;
    let mut line: Vec<String> = Vec::new();
    let mut words = typed.iter().enumerate();
    while let Some((at, word)) = words.next() {
        match word.split_once('=').map_or(word.as_str(), |(option, _)| option) {
            _ if at == verb => line.push("start".into()),
            "--strict" | "--verbose" => {}
            "--output" | "--plan-digest" => {
                if !word.contains('=') {
                    words.next();
                }
            }
            // It may hold a password.
            "--store" => match word.split_once('=') {
                Some((_, store)) => line.push(format!("--store={}", without_password(store))),
                None => {
                    line.push(word.clone());
                    line.extend(words.next().map(|(_, store)| without_password(store)));
                }
            },
            _ => line.push(word.clone()),
        }
    }
    line.extend(["--plan-digest".into(), digest.into()]);
    Some(line.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" "))
}

/// Says on stderr, while it lasts, that a cluster has not been seen in full.
async fn patiently<T>(mut looking: impl Future<Output = T> + Unpin, cluster: &ClusterName) -> T {
    loop {
        match tokio::time::timeout(SAY_EVERY, &mut looking).await {
            Ok(found) => return found,
            Err(_) => note(&format!(
                "still waiting for the nodes of {cluster} or for a worker; trying for up to {} s",
                SURVEY_TIMEOUT.as_secs()
            )),
        }
    }
}

/// The configured cluster that a wish is about.
pub fn cluster_of<'a>(submission: &Submission, config: &'a Config) -> Result<&'a crate::config::Cluster, Failure> {
    let name = &submission.request.cluster;
    config.clusters.get(name).ok_or_else(|| {
        Failure::usage(format!(
            "there is no cluster {name} in this configuration; run `plan` where the worker runs, or add [clusters.{name}]"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_shown_can_be_started_as_it_was_typed() {
        let line = |typed: &[&str]| start_line(&typed.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>(), "9f86");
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
    }
}

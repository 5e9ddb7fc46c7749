//! `plan`: looks at everything, and does nothing.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::cli::failure::Failure;
use crate::cli::request::{FROM_HELP, RequestArgs, Wish};
use crate::cli::waiting_requests::unattended;
use crate::cli::{Output, note, print, sizes};
use crate::config::{Config, without_password};
use crate::domain::ids::ClusterName;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::update::event::{CheckOutcome, PlannedCheck, Reason};
use crate::update::limits::SURVEY_TIMEOUT;
use crate::update::plan::Waiver;
use crate::update::state::CAPACITY_NOT_HELD;
use crate::update::task::Task;
use crate::views::plan::{PlanView, not_yet};
use crate::views::quoted;
use crate::worker::{ClusterHandle, Neighbours, preview_among};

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
the plan is not ready.

The last line starts exactly this plan. With its --plan-digest, `start` is refused if members, roles, types or what is wrong have
changed since.

{FROM_HELP}

--output json prints one object: verdict (ready, readyWithWarnings, refused), cluster, strategy, targetInstanceType, digest, voters,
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

/// What `--hold-capacity` means, below a plan.
const HELD_CAPACITY: &str = "
capacity is held for each node, from before its stop until it has caught up:
  - EC2 keeps a place free for the new type, and one for the old type. Each costs as much as a running instance of that type for that time
  - so there must be capacity for one more instance of the old type, too. A node for which there is none is not stopped
  - any launch in the account that fits may still take a free place, up to the last second
";

/// Checks that fail of an instance for which EC2 holds no capacity.
const NEVER_HELD: [&str; 2] = ["placementGroup", "dedicatedHost"];

/// Where capacity is to be held: the instances for which the worker would find none to hold when their turn comes.
pub(crate) fn never_held(task: Option<&Task>, checks: &[PlannedCheck]) -> Vec<Reason> {
    let is_wanted = task.cloned().and_then(|task| task.parted().1) == Some(Task::HoldCapacity);
    let fails = |check: &&PlannedCheck| {
        is_wanted && check.outcome == Some(CheckOutcome::Failed) && NEVER_HELD.contains(&check.code.as_str())
    };
    let reason = |check: &PlannedCheck| Reason {
        code: CAPACITY_NOT_HELD.into(),
        found: check.found.clone(),
        wanted: "an instance for which EC2 can hold capacity".into(),
        remedy: "ask again without held capacity (--hold-capacity)".into(),
    };
    checks.iter().filter(fails).map(reason).collect()
}

/// Options of `plan` that are newer than [`PlanArgs`].
#[derive(Args, Debug, Default)]
pub struct AddedArgs {
    /// Show every check, those that passed as well
    #[arg(long)]
    pub verbose: bool,
}

/// Shows the plan of what would be asked for. The cluster was made of the wish's own name.
pub async fn run(
    args: &PlanArgs,
    wish: Wish,
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    run_among(args, &AddedArgs::default(), &[], wish, (cluster, &Neighbours::new()), log, clock).await
}

/// The same, with the other clusters that are configured. `typed`: the command line, of which the one that starts the update is made.
pub async fn run_among(
    args: &PlanArgs,
    added: &AddedArgs,
    typed: &[String],
    wish: Wish,
    (cluster, neighbours): (&ClusterHandle, &Neighbours),
    log: &dyn EventLog,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    let shown = PlanContext { verbose: added.verbose, typed, task: None };
    show(args, shown, wish, (cluster, neighbours), log, clock).await
}

/// The object that is printed.
#[derive(Serialize)]
struct Printed<'a> {
    #[serde(flatten)]
    view: &'a PlanView,
    sizes: Vec<sizes::Size>,
}

/// What else bears on how a plan is shown.
pub(crate) struct PlanContext<'a> {
    pub verbose: bool,
    /// The command line.
    pub typed: &'a [String],
    /// What would be done to each node in place of a stop and a start.
    pub task: Option<Task>,
}

pub(crate) async fn show(
    args: &PlanArgs,
    PlanContext { verbose, typed, task }: PlanContext<'_>,
    wish: Wish,
    (cluster, neighbours): (&ClusterHandle, &Neighbours),
    log: &dyn EventLog,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    let Wish { request, waivers } = wish;
    let waivers: Vec<Waiver> = waivers.iter().filter_map(|w| Waiver::of(w.answers, w)).collect();
    let (found, nobody) = {
        let looking = std::pin::pin!(preview_among(cluster, neighbours, log, &clock, &request, &waivers));
        tokio::join!(patiently(looking, &request.cluster), unattended(log, &*clock, &request.cluster))
    };
    let mut refused = found.refused;
    refused.extend(nobody);
    refused.extend(never_held(task.as_ref(), &found.assessment.checks));
    let view = PlanView::of(&request, &found.assessment, refused);
    let sizes = sizes::sizes(&view, &found.survey, &*cluster.admin).await;
    match args.output {
        Output::Table => {
            let mut text = view.text(verbose);
            if verbose || view.verdict != "refused" {
                text.push_str(&sizes::text(&sizes));
            }
            match task.and_then(|task| task.parted().1) {
                Some(Task::HoldCapacity) => text.push_str(HELD_CAPACITY),
                // The order and the checks are those of a restart.
                Some(task) => text = text.replacen("a restart of", &format!("the {} of", task.name()), 1),
                None => {}
            }
            let later = not_yet(&request, clock.wall()).filter(|_| view.verdict != "refused" && view.has_work());
            text.extend(later.map(|when| format!("{when}\n")));
            let digest = view.digest.as_ref().filter(|_| view.verdict != "refused" && view.has_work());
            if let Some(line) = digest.and_then(|digest| start_line(typed, digest)) {
                text.push_str(&format!("\nto start exactly this:\n  {line}\n"));
            }
            print(&text)?;
        }
        Output::Json => print(&serde_json::to_string(&Printed { view: &view, sizes }).map_err(Failure::other)?)?,
    }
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
                "not every node of {cluster} has answered yet; trying for up to {} s",
                SURVEY_TIMEOUT.as_secs()
            )),
        }
    }
}

/// The configured cluster that a wish is about.
pub fn cluster_of<'a>(wish: &Wish, config: &'a Config) -> Result<&'a crate::config::Cluster, Failure> {
    let name = &wish.request.cluster;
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
    fn where_capacity_is_to_be_held_an_instance_that_can_have_none_refuses_the_plan() {
        let check = |code: &str, outcome| PlannedCheck {
            code: code.into(),
            found: format!("esdb-2: {code}"),
            outcome: Some(outcome),
            ..PlannedCheck::default()
        };
        let checks = [
            check("placementGroup", CheckOutcome::Failed),
            check("dedicatedHost", CheckOutcome::Passed),
            check("creditsLost", CheckOutcome::Failed),
        ];
        let found = |task: Option<Task>| never_held(task.as_ref(), &checks).into_iter().map(|reason| reason.found);
        assert!(found(Some(Task::HoldCapacity)).eq(["esdb-2: placementGroup"]));
        assert!(found(None).eq([""; 0]) && found(Some(Task::Reboot)).eq([""; 0]));
    }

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

//! The acceptance test: a resize that survives a killed worker, and its rollback, lose no write and never risk the
//! quorum. It runs on any disposable cluster, and knows nothing of the simulator. See README.md in this directory.
//!
//! Read [`scenario`] first, and then the rules in [`judge`]. The judge does not trust the program: it gets its
//! observations from the vendors' clients and the nodes' HTTP endpoints.

mod cluster;
mod database;
mod evidence;
mod judge;
mod load;
mod observer;
mod program;
mod report;
mod update;
mod wait;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::Cluster;
use crate::evidence::{DOCTOR, PLAN, ROLLBACK};
use crate::load::Load;
use crate::observer::Observer;
use crate::program::Program;
use crate::report::Report;
use crate::update::Update;
use crate::wait::{MINUTE, eventually};

/// Resizes a disposable cluster under load, kills the worker meanwhile, rolls back, and judges what happened.
///
/// ESDB_ROLLOUT_DISPOSABLE_CLUSTER must be set to the cluster's name. The test stops every node twice, and leaves its
/// events and the projections in the cluster and the event store.
#[derive(Parser)]
#[command(name = "acceptance")]
struct Options {
    /// Configuration file with one cluster. With TLS, its users must be in $ops or $admins
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Instance type that no node has yet
    #[arg(long, value_name = "TYPE")]
    target_type: String,
    /// The esdb-rollout program to test
    #[arg(long, value_name = "FILE")]
    program: PathBuf,
    /// What the servers and EC2 are, for the result
    #[arg(long, value_name = "TEXT", default_value = "not described")]
    setup: String,
}

async fn scenario(
    cluster: &Cluster,
    program: &Program,
    observer: &Observer,
    target_type: &str,
    report: &mut Report,
) -> Result<()> {
    report.begin("preflight");
    let original = observer.healthy_samples().await?;
    let original_types = judge::types(&original);
    let target_types = vec![target_type.to_owned(); original.len()];
    ensure!(!original_types.contains(&target_type.to_owned()), "a node is {target_type} already; choose another type");
    report.add("types", format!("{} to {target_type}, and back", report::distinct(&original_types)));

    let mut load = Load::start(&cluster.database);
    eventually(MINUTE, "running `init`", async || program.run(&["init"]).await).await?;
    let mut first_worker = program.worker("acceptance-1")?;
    program.check(&["doctor"], DOCTOR).await?;
    program.check(&["plan", "--target-type", target_type], PLAN).await?;
    let has_projections = eventually(MINUTE, "reading /info", async || cluster.store.runs_projections().await).await?;
    if has_projections {
        let deploy = async || program.run(&["projections", "deploy"]).await;
        eventually(2 * MINUTE, "deploying the projections", deploy).await?;
    }

    // Kill the first worker while a voter is down. The second one must finish the resize.
    report.begin("resize");
    let mut resize = update::request(cluster, target_type).await?;
    tokio::select! {
        voter = observer.first_voter_down(&original_types) => {
            report::progress(format!("{} is down: killing the worker", voter?));
        }
        ended = update::completion(cluster, &mut resize, &mut first_worker, &program.evidence) => {
            ended?;
            return Err(anyhow!("the resize completed, but EC2 showed no change of any voter"));
        }
    }
    first_worker.kill().await.context("cannot kill the first worker")?;
    let mut second_worker = program.worker("acceptance-2")?;
    update::completion(cluster, &mut resize, &mut second_worker, &program.evidence).await?;
    let is_resized = async || observer.judge(|nodes| judge::updated(nodes, &original, &target_types));
    eventually(MINUTE, "checking the resized nodes", is_resized).await?;

    report.begin("rollback");
    let resized = observer.healthy_samples().await?;
    let mut rollback = Update::new(program.roll_back(resize.id).await?, ROLLBACK);
    update::completion(cluster, &mut rollback, &mut second_worker, &program.evidence).await?;
    let is_restored = async || observer.judge(|nodes| judge::updated(nodes, &resized, &original_types));
    eventually(MINUTE, "checking the restored nodes", is_restored).await?;

    report.begin("verification");
    let writes = load.finish().await?;
    judge::stored(&writes.acknowledged, &writes.stored)?;
    ensure!(writes.were_still_acknowledged, "the cluster acknowledged no write in the minute after the rollback");
    let has_received = async || Ok(judge::received(&writes.acknowledged, &load.received())?);
    eventually(MINUTE, "waiting for the subscriber", has_received).await?;
    report.add_writes(&writes);
    observer.judge(judge::availability)?;

    if has_projections {
        let updates = [resize.id, rollback.id];
        let compare = async || update::compare_projections(cluster, program, updates).await;
        if let Err(error) = eventually(2 * MINUTE, "comparing the projections with `status`", compare).await {
            return Err(program.with_projections_status(error).await);
        }
        report.add("projections", "agree with `status`");
    } else {
        report.skip("the projections, which the event store does not run");
    }
    Ok(())
}

/// Runs the scenario until it ends, a rule is broken or a signal arrives. Returns whether it passed.
async fn run(options: &Options) -> Result<bool> {
    let cluster = Cluster::discover(&options.config).await?;
    let program = Program::new(&options.program, &options.config)?;
    let mut report = Report::new(&options.setup, &program.run(&["--version"]).await?, &cluster);
    let observer = Observer::start(&cluster);

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // Dropping the scenario kills its workers.
    let outcome = tokio::select! {
        outcome = scenario(&cluster, &program, &observer, &options.target_type, &mut report) => outcome,
        violation = observer.first_violation() => Err(violation),
        _ = interrupt.recv() => Err(anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow!("terminated")),
    };

    if let Err(error) = &outcome {
        report::print_recovery(error, &cluster, &observer.settled_nodes().await, options);
    }
    eprintln!("\nThe outputs, the histories and the workers' log are in {}.", program.evidence.directory().display());
    report.print(&outcome, &observer.nodes(), &program.evidence);
    Ok(outcome.is_ok())
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(&Options::parse()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}\nThe test did not start, and changed nothing.");
            ExitCode::from(2)
        }
    }
}

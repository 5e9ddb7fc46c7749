//! `projections`: deploys the JavaScript files in `projections/` to the event store, and shows their status.

use clap::{Args, Subcommand};
use serde_json::json;

use crate::app::failure::Failure;
use crate::cli::args::output::OutputArgs;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::format::Output;
use crate::cli::output::print::{PLAIN, note, print};
use crate::esdb::{ProjectionStatus, Projections, ProjectionsError, ProjectionsLeader};
use crate::exit::Exit;
use crate::views::plain;
use crate::views::screen::Screen;

/// A projection that is bundled with this program.
struct BundledProjection {
    name: &'static str,
    text: &'static str,
    emit: bool,
}

const BUNDLED: [BundledProjection; 2] = [
    BundledProjection {
        name: "esdb-rollout-update-state",
        text: include_str!("../../../projections/update-state.js"),
        emit: false,
    },
    BundledProjection {
        name: "esdb-rollout-cluster-updates",
        text: include_str!("../../../projections/cluster-updates.js"),
        emit: true,
    },
];

/// The system projection whose streams the bundled projections read.
const BY_CATEGORY: &str = "$by_category";

/// Options of `projections`.
#[derive(Args, Debug)]
pub struct ProjectionsArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ProjectionsCommand,
}

/// The subcommands of `projections`.
#[derive(Debug, Subcommand)]
pub enum ProjectionsCommand {
    /// Create or update the projections in the event store
    #[command(after_help = "\
The projections are for your own tools; esdb-rollout needs neither of them. esdb-rollout-update-state keeps each
update's request, status and node results. esdb-rollout-cluster-updates keeps each cluster's active update and last
result, and links its request, acceptance and end events into the stream clusterUpdates-CLUSTER.

An up-to-date projection is left unchanged. An older one is updated and reset, which duplicates the links that it had
already written.

Both need the system projection $by_category. This command warns if that is not running, but does not start it, because
doing so puts heavy load on a large event store. The user must be in $admins or $ops.")]
    Deploy(OutputArgs),
    /// Show the status of the projections; exits with 1 if one is faulted or missing
    Status(OutputArgs),
}

impl From<ProjectionsError> for Failure {
    fn from(error: ProjectionsError) -> Self {
        match error {
            ProjectionsError::NoLeader { .. } | ProjectionsError::Node(_) => Self::unreachable(error.to_string()),
            ProjectionsError::Off => Self::refused(error.to_string()),
            ProjectionsError::Refused { .. } => Self::other(anyhow::anyhow!("{error}")),
        }
    }
}

/// One projection in the output.
struct Row {
    name: &'static str,
    action: Option<&'static str>,
    status: Option<ProjectionStatus>,
}

/// Runs `projections deploy` or `projections status`.
pub async fn run(args: &ProjectionsArgs, projections: &Projections) -> Result<Exit, Failure> {
    let leader = projections.leader().await?;
    match &args.command {
        ProjectionsCommand::Deploy(args) => {
            let mut rows = Vec::new();
            for projection in &BUNDLED {
                let action = deploy(&leader, projection)
                    .await
                    .map_err(|e| e.during(format!("deploying {}", projection.name)))?;
                let status = leader.status(projection.name).await?;
                rows.push(Row { name: projection.name, action: Some(action), status });
            }
            ignore_broken_pipe(show(&rows, args.output))?;
            let exit = exit_for(&rows);

            let categories = leader.status(BY_CATEGORY).await?;
            warn_unless_categories_run(categories.as_ref());
            Ok(exit)
        }
        ProjectionsCommand::Status(args) => {
            let mut rows = Vec::new();
            for name in BUNDLED.iter().map(|projection| projection.name).chain([BY_CATEGORY]) {
                rows.push(Row { name, action: None, status: leader.status(name).await? });
            }
            ignore_broken_pipe(show(&rows, args.output))?;

            warn_unless_categories_run(rows.last().and_then(|row| row.status.as_ref()));
            Ok(exit_for(&rows))
        }
    }
}

fn exit_for(rows: &[Row]) -> Exit {
    if rows.iter().all(Row::is_healthy) { Exit::Completed } else { Exit::Other }
}

/// Brings one projection up to date, and returns the action that this required.
async fn deploy(leader: &ProjectionsLeader, projection: &BundledProjection) -> Result<&'static str, Failure> {
    let BundledProjection { name, text, emit } = *projection;
    let Some(deployed) = leader.text(name).await? else {
        leader.create(name, text).await?;
        if emit {
            // A new projection has emitting disabled, and would fault the first time it tried to emit.
            leader.update(name, text, true).await?;
            leader.enable(name).await?;
        }
        return Ok("created");
    };

    if deployed.text != text {
        replace(leader, projection).await?;
        return Ok("changed");
    }

    if deployed.emit != emit {
        leader.update(name, text, emit).await?;
        leader.enable(name).await?;
        return Ok("allowed to emit");
    }

    let Some(status) = leader.status(name).await? else { return Ok("unchanged") };
    if !status.is_stopped() && !status.is_faulted() {
        return Ok("unchanged");
    }

    // A deployment may have been interrupted between updating the code and resetting the state. A projection that emits
    // nothing can safely be reset to cover that case.
    if emit {
        leader.enable(name).await?;
    } else if status.is_faulted() {
        replace(leader, projection).await?;
    } else {
        leader.reset(name).await?;
        leader.enable(name).await?;
    }
    Ok("started")
}

/// Replaces a projection's code, and starts it from the beginning without its earlier state.
async fn replace(leader: &ProjectionsLeader, projection: &BundledProjection) -> Result<(), Failure> {
    let BundledProjection { name, text, emit } = *projection;
    leader.disable(name).await?;
    // Reset before the update as well as after it. Otherwise, if this command is interrupted, state from the old
    // code could be mistaken for state from the new code. Skip this first reset for a faulted projection: if its
    // code cannot be loaded, it has no state.
    if leader.status(name).await?.is_some_and(|status| !status.is_faulted()) {
        leader.reset(name).await?;
    }
    leader.update(name, text, emit).await?;
    leader.reset(name).await?;
    leader.enable(name).await?;
    Ok(())
}

fn warn_unless_categories_run(status: Option<&ProjectionStatus>) {
    if status.is_some_and(ProjectionStatus::is_running) {
        return;
    }
    note(&format!(
        "{BY_CATEGORY} is {}, so the projections receive no new events; start it in the server's admin UI, or start \
         the nodes with StartStandardProjections=true",
        plain(status_text(status))
    ));
}

fn status_text(status: Option<&ProjectionStatus>) -> &str {
    status.map_or("missing", |status| status.status.as_str())
}

impl Row {
    fn is_healthy(&self) -> bool {
        self.name == BY_CATEGORY || self.status.as_ref().is_some_and(|status| !status.is_faulted())
    }

    fn json_line(&self) -> String {
        let status = self.status.as_ref();
        let mut line = json!({
            "name": self.name,
            "status": status_text(status),
            "position": status.map(|status| &status.position),
            "progress": status.map(|status| status.progress),
            "reason": status.map(|status| &status.reason).filter(|reason| !reason.is_empty()),
        });
        if let Some(action) = self.action {
            line["action"] = action.into();
        }
        line.to_string()
    }

    fn cells(&self, shows_action: bool) -> Vec<String> {
        let status = self.status.as_ref();
        let progress = match status {
            Some(status) if status.progress >= 0.0 => format!("{:.0}%", status.progress),
            _ => String::new(),
        };
        let position = status.map(|status| status.position.clone()).unwrap_or_default();

        let mut cells = vec![self.name.to_owned()];
        if shows_action {
            cells.push(self.action.unwrap_or_default().to_owned());
        }
        cells.extend([status_text(status).to_owned(), progress, position]);
        cells
    }
}

fn show(rows: &[Row], output: Output) -> Result<(), Failure> {
    if output == Output::Json {
        for row in rows {
            print(&row.json_line())?;
        }
        return Ok(());
    }

    let shows_action = rows.iter().any(|row| row.action.is_some());
    let mut titles = vec!["NAME"];
    if shows_action {
        titles.push("DEPLOYED");
    }
    titles.extend(["STATUS", "PROGRESS", "POSITION"]);
    PLAIN.print(Screen::of_table(&titles, rows.iter().map(|row| row.cells(shows_action))))?;

    for row in rows {
        if let Some(status) = &row.status
            && !status.reason.is_empty()
        {
            let reason: Vec<&str> = status.reason.split_whitespace().collect();
            PLAIN.print(format!("{}: {}", row.name, plain(&reason.join(" "))))?;
        }
    }
    Ok(())
}

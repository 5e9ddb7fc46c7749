//! The first lines of a bare `status` with several clusters: each one's health, freeze and update.

use std::collections::BTreeSet;

use crate::app::attention::{self, Unsettled};
use crate::app::failure::Failure;
use crate::app::waiting_requests::unassigned_requests;
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::named::{ShortId, default_update};
use crate::cli::output::print::{print, warn};
use crate::cli::queries::other_names;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::window::date;
use crate::ports::Clock;
use crate::store::tracked::{Tracked, concurrently};
use crate::update::History;
use crate::views::screen::Screen;
use crate::views::status::Status;
use crate::views::trouble::UpdateStatus;
use crate::views::{Suggestion, Text, Tone, text};
use crate::worker::{Freeze, frozen};

const UNKNOWN: &str = "unknown";

/// A cluster. An error is the reason why that value is unknown.
struct ClusterRow<'a> {
    name: &'a ClusterName,
    status: Status,
    freeze: Result<Option<Freeze>, String>,
    /// The active update, or else the latest.
    update: Result<Option<ShownUpdate>, String>,
}

struct ShownUpdate {
    account: UpdateStatus,
    /// Whether this update or an earlier one has a plan.
    has_a_plan: bool,
}

impl ClusterRow<'_> {
    fn lacks_a_plan(&self) -> bool {
        matches!(self.update, Ok(None | Some(ShownUpdate { has_a_plan: false, .. })))
    }

    fn cells(&self, clock: &dyn Clock) -> Vec<Text> {
        let freeze = match &self.freeze {
            Ok(Some(freeze)) => format!("until {}", date(&freeze.until.to_zoned_datetime(clock.zone()), clock.wall())),
            Ok(None) => "no".to_owned(),
            Err(_) => UNKNOWN.to_owned(),
        };
        let update = match &self.update {
            Ok(Some(update)) => update_cell(&update.account),
            Ok(None) => "none".into(),
            Err(_) => UNKNOWN.into(),
        };
        let nodes = self.status.brief().unwrap_or_else(|| UNKNOWN.to_owned());
        let nodes = if self.status.is_impaired() { Tone::Bad.of(&nodes) } else { nodes.into() };
        vec![self.name.as_str().into(), nodes, freeze.into(), update]
    }
}

fn update_cell(account: &UpdateStatus) -> Text {
    let overview = &account.progress;
    let problem = match account.own_problem() {
        Some(_) if account.audience.is_brief && account.requested_gate().is_some() => ", needs approval".into(),
        Some(problem) if problem.code != overview.state_word() => format!(" [{}]", problem.code),
        _ => String::new(),
    };

    let summary = Text::from(format!("{}: {}{problem}", overview.what(), overview.state_with_rollback()));
    if account.audience.is_brief { summary } else { text!("{}, update {}", summary, overview.update) }
}

/// Prints one line for each configured cluster. What cannot be read is unknown, and hides nothing else.
///
/// # Errors
/// The event store is unavailable. The lines are printed first.
pub(super) async fn show(client @ Client { config, log, clock, .. }: Client<'_>) -> Result<(), Failure> {
    let names = Vec::from_iter(config.clusters.keys().cloned());
    // The search for the update to show in full repeats this read, and reports its problems.
    let unassigned = unassigned_requests(log, clock, &names, |warning| tracing::debug!(warning)).await;
    let reads = names.iter().map(|name| read(name, unassigned.as_deref().map_err(Failure::to_string), client));
    let rows = concurrently(reads.collect()).await;

    let cells = rows.iter().map(|row| row.cells(clock));
    let mut screen = Screen::of_table(&["CLUSTER", "NODES", "FROZEN", "UPDATE"], cells);
    for ClusterRow { name, status, update, .. } in &rows {
        let shown = update.as_ref().ok().and_then(Option::as_ref).map(|shown| shown.account.progress.update);
        screen.push_all(status.attention_lines(shown).into_iter().map(|line| text!("{name}: {}", line)));
    }
    ignore_broken_pipe(client.out.print(screen))?;

    unassigned?;
    let errors = rows.iter().flat_map(|row| [row.freeze.as_ref().err(), row.update.as_ref().err()]).flatten();
    for error in BTreeSet::from_iter(errors) {
        warn(&error.to_string());
    }

    let unplanned = Vec::from_iter(rows.iter().filter(|row| row.lacks_a_plan()).map(|row| row.name.clone()));
    other_names::warn(&unplanned, client).await;
    ignore_broken_pipe(print(""))
}

/// The update to show below those lines. If there is no single one, prints the next command instead.
pub(super) async fn select(
    client @ Client { config, log, clock, .. }: Client<'_>,
) -> Result<Option<UpdateId>, Failure> {
    let names = Vec::from_iter(config.clusters.keys().cloned());
    let candidates = ShortId::Latest.candidates(&names, log, clock).await?;
    if let [only] = &candidates[..] {
        return Ok(Some(only.update));
    }
    client.note(text!("For details: {}", Suggestion::Bare("status --cluster NAME")));
    Ok(None)
}

async fn read<'a>(
    name: &'a ClusterName,
    unassigned: Result<&[Tracked], String>,
    client @ Client { log, clock, .. }: Client<'_>,
) -> ClusterRow<'a> {
    let (freeze, update, unsettled) = match unassigned {
        Ok(unassigned) => {
            let (freeze, update, unsettled) = tokio::join!(
                frozen(log, name, clock.wall()),
                update(name, unassigned, client),
                Box::pin(Unsettled::read(name, None, log, clock))
            );
            (freeze.map_err(|error| error.to_string()), update.map_err(|failure| failure.to_string()), unsettled)
        }
        Err(outage) => (Err(outage.clone()), Err(outage), Ok(Unsettled::default())),
    };

    let mut status = match &update {
        Ok(Some(update)) => update.account.status.clone(),
        Ok(None) | Err(_) => Status::of(name, client.poll(name, &[]).await.as_ref(), &History::default(), clock.wall()),
    };
    match unsettled {
        Ok(unsettled) => _ = attention::add(&mut status, false, &unsettled.with([])),
        Err(error) if update.is_ok() => warn(&format!("cannot check whether an earlier update needs you: {error}")),
        Err(_) => {}
    }
    ClusterRow { name, status, freeze, update }
}

async fn update(
    name: &ClusterName,
    unassigned: &[Tracked],
    client @ Client { log, clock, .. }: Client<'_>,
) -> Result<Option<ShownUpdate>, Failure> {
    let Some(update) = default_update(name, unassigned, log).await? else { return Ok(None) };
    let tracked = Tracked::read(log, clock, update).await?;
    let mut reader = client.reader().with_the_cluster();
    reader.set_later(&tracked, &[]);
    reader.read_or_log(&tracked, log, clock).await;

    let poll = client.poll(name, reader.members(&tracked)).await;
    Ok(Some(ShownUpdate {
        account: reader.status(&tracked, poll.as_ref(), clock),
        has_a_plan: !reader.members(&tracked).is_empty(),
    }))
}

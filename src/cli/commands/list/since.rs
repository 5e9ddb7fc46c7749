//! `list --since`: every update of a period, as the usual list or as CSV.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use csv::{QuoteStyle, WriterBuilder};
use jiff::Timestamp;

use super::{ListArgs, ListOutput, Surroundings, UpdateList, print_accounts};
use crate::app::audit_trail::AuditedUpdate;
use crate::app::failure::Failure;
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::print::{note, print};
use crate::cli::queries::period;
use crate::domain::ids::ClusterName;
use crate::exit::Exit;
use crate::views::change::Change;
use crate::views::{plain, text};

pub(super) async fn execute(
    args: &ListArgs,
    clusters: &[ClusterName],
    since: Timestamp,
    client: Client<'_>,
) -> Result<Exit, Failure> {
    let mut trails = Vec::new();
    let mut updates = Vec::new();
    for cluster in clusters {
        let mut trail = period::read(cluster, since, client).await?;
        trail.updates.sort_by_key(|update| Reverse(update.tracked.state().requested_at));
        if let Some(limit) = args.limit
            && trail.updates.len() > limit
        {
            trail.updates.truncate(limit);
            note(&format!("the list of {cluster} is cut at --limit {limit}; leave that out to see the whole period"));
        }
        updates.extend(trail.updates.drain(..).map(|update| (cluster, update)));
        trails.push(trail);
    }

    if args.output == ListOutput::Csv {
        ignore_broken_pipe(print(&csv(&changes(&updates, client.clock.wall())).map_err(Failure::other)?))?;
        return period::conclude(&trails, client);
    }

    let mut listed = UpdateList::default();
    let mut missing = Vec::new();
    for (cluster, update) in updates {
        match update.missing {
            Some(what) => missing.push(text!("{}: an update of {cluster}; {what}", update.tracked.update)),
            None => listed.updates.push(update.tracked),
        }
    }
    let (accounts, surroundings) =
        tokio::join!(listed.accounts(client, args.output), Surroundings::read(clusters, args.output, client));
    print_accounts(&accounts, &[], missing, surroundings, args.output, client)?;
    period::conclude(&trails, client)
}

fn changes(updates: &[(&ClusterName, AuditedUpdate)], now: Timestamp) -> Vec<Change> {
    let mut changes = Vec::new();
    for (cluster, AuditedUpdate { tracked, missing }) in updates {
        let id = tracked.update.to_string();
        changes.push(match missing {
            Some(what) => Change { id, cluster: cluster.to_string(), result: what.clone(), ..Change::default() },
            None => Change::of(tracked.update, cluster, &tracked.history, now),
        });
    }

    // A resize that has ended is rolled back by an update of its own.
    let rows = BTreeMap::from_iter(updates.iter().enumerate().map(|(row, (_, update))| (update.tracked.update, row)));
    for (index, (_, AuditedUpdate { tracked, .. })) in updates.iter().enumerate() {
        if let Some(resize) = tracked.history.update().spec().rollback_of
            && let Some(row) = rows.get(&resize).copied()
            && tracked.as_recent().changed_a_node()
        {
            let rollback = changes[index].clone();
            changes[row].add_rollback(&rollback);
        }
    }
    changes
}

fn csv(changes: &[Change]) -> anyhow::Result<String> {
    // Every cell is quoted, because some spreadsheets also split at a semicolon.
    let mut writer = WriterBuilder::new().quote_style(QuoteStyle::Always).from_writer(Vec::new());
    writer.write_record(Change::TITLES)?;
    for change in changes {
        writer.write_record(change.cells().map(as_text))?;
    }
    Ok(String::from_utf8(writer.into_inner()?)?)
}

/// A cell that a spreadsheet shows as it is. An apostrophe keeps it from being a formula.
fn as_text(cell: &str) -> String {
    let text = Vec::from_iter(cell.lines().map(plain)).join("\n");
    if text.trim_start().starts_with(['=', '+', '-', '@']) { format!("'{text}") } else { text }
}

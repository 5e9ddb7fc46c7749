//! `history`: prints every event of an update, or the audit trail of a cluster.

use clap::Args;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::app::audit_trail::AuditRow;
use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::cli::args::time::start_time;
use crate::cli::args::update::{LATEST_HELP, UpdateArgs};
use crate::cli::client::Client;
use crate::cli::named::Selection;
use crate::cli::output::format::Output;
use crate::cli::output::print::{print, print_json};
use crate::cli::queries::period;
use crate::codec::{decode, free_text, written_at};
use crate::domain::ids::Revision;
use crate::exit::Exit;
use crate::ports::{Clock, StoredEvent, SystemClock};
use crate::store::reads::read_all;
use crate::store::tracked::UpdateError;
use crate::update::History;
use crate::views::screen::Screen;
use crate::views::{Audience, Text, text, timeline};

/// Options of `history`.
#[derive(Args, Debug)]
#[command(after_help = "\
--output json prints one event per line, as stored: {\"revision\", \"at\", \"type\", \"data\", \"metadata\"}.

--since lists a cluster's commands, workers, ends, freezes and thaws, in the event store's order and time. The table
adds each update's request. For one row for each update, use `list --since`. With --since, the JSON lines
also have \"stream\" and \"storedAt\". For an update whose history is deleted, it prints the admission, with
\"historyDeleted\": true. If a stream is unreadable, it lists the rest and exits with 1.

Examples:
  esdb-rollout history
  esdb-rollout history ID --output json | jq 'select(.type == \"CaughtUp\")'
  esdb-rollout history --since 30d")]
#[command(mut_arg("id", |id| id.help(LATEST_HELP)))]
pub struct HistoryArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
    /// List who did what to the cluster since a date in UTC, a time as 'YYYY-MM-DD HH:MM UTC', or a duration ago such
    /// as 30d
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    #[arg(value_parser = |text: &str| start_time(text, SystemClock::start().wall()))]
    pub since: Option<Timestamp>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// Prints every event of an update, or else the audit trail.
pub async fn run(args: HistoryArgs, client: Client<'_>) -> Result<Exit, Failure> {
    let Client { log, clock, .. } = client;
    if let Some(since) = args.since {
        return Box::pin(print_audit_trail(&args, since, client)).await;
    }

    let id = Selection::new(args.update, client).await?.update().await?;
    let events = read_all(log, &id.stream(), Revision(0))
        .await
        .map_err(|e| Failure::from(e).during(format!("reading update {id}")))?;
    if events.is_empty() {
        return Err(UpdateError::NotFound(id).into());
    }
    match args.output {
        Output::Table => {
            let history: History = events.iter().map(|event| decode(event, clock.now())).collect();
            client.out.print(timeline::screen(&history, &client.out.audience))?;
        }
        Output::Json => {
            for event in &events {
                print(&json_line(event))?;
            }
        }
    }
    Ok(Exit::Completed)
}

async fn print_audit_trail(args: &HistoryArgs, since: Timestamp, client: Client<'_>) -> Result<Exit, Failure> {
    let cluster = cluster_or_only(args.update.cluster.as_deref(), client.config)?;
    let trail = period::read(&cluster, since, client).await?;
    if args.output == Output::Json {
        trail.rows.iter().filter(|row| !row.is_before_the_period).try_for_each(|row| print_json(&audit_json(row)))?;
    } else if !trail.rows.is_empty() {
        client.out.print(audit_screen(&trail.rows, &client.out.audience))?;
    } else if trail.unreadable.is_empty() {
        client.note(text!("nothing is recorded for {cluster} since {}", Text::time(since)));
    }
    period::conclude(&[trail], client)
}

fn audit_screen(rows: &[AuditRow], audience: &Audience) -> Screen {
    let cells = |row: &AuditRow| {
        let event = format!("{}: {}", free_text(&row.stored.event_type), row.details);
        (row.stored.created, vec![row.update.map(Text::from).unwrap_or_default(), Text::quoted(&event)])
    };
    timeline::dated_table(&["TIME", "UPDATE", "EVENT"], &Vec::from_iter(rows.iter().map(cells)), audience)
}

fn audit_json(row: &AuditRow) -> Value {
    let mut line = event_json(&row.stored);
    line["stream"] = json!(row.stored.stream.0);
    line["storedAt"] = json!(row.stored.created);
    if row.is_history_deleted {
        line["historyDeleted"] = json!(true);
    }
    line
}

/// Formats a stored event as one line of JSON.
pub fn json_line(event: &StoredEvent) -> String {
    event_json(event).to_string()
}

fn event_json(event: &StoredEvent) -> Value {
    json!({
        "revision": event.revision,
        "at": written_at(event),
        "type": event.event_type,
        "data": event.data,
        "metadata": event.metadata,
    })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn since_is_a_date_a_time_or_a_duration_ago() {
        let parse = |text| start_time(text, "2026-03-31T12:00:00Z".parse().unwrap()).map(|at| at.to_string());
        assert_eq!(parse("30d").unwrap(), "2026-03-01T12:00:00Z");
        assert_eq!(parse("2026-03-01").unwrap(), "2026-03-01T00:00:00Z");
        assert_eq!(parse("2026-03-01 09:00 Europe/Berlin").unwrap(), "2026-03-01T08:00:00Z");
        for text in ["30", "1M", "2026-02-30", "2026-03-01 09:00", "7000000d"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_line_holds_the_event_as_stored() {
        let event = StoredEvent {
            stream: "clusterUpdate-x".into(),
            revision: Revision(3),
            position: None,
            id: Uuid::nil(),
            event_type: "PauseRequested".into(),
            data: json!({ "by": "ada", "unknown": [1] }),
            metadata: json!({ "at": "2026-01-01T00:00:01.5Z", "x": 1 }),
            is_json: true,
            created: "2026-01-01T00:00:02Z".parse().unwrap(),
        };
        let line: Value = serde_json::from_str(&json_line(&event)).unwrap();
        assert_eq!(
            line,
            json!({
                "revision": 3, "at": "2026-01-01T00:00:01.5Z", "type": "PauseRequested",
                "data": { "by": "ada", "unknown": [1] }, "metadata": { "at": "2026-01-01T00:00:01.5Z", "x": 1 }
            })
        );
        let without = StoredEvent { metadata: Value::Null, ..event };
        let line: Value = serde_json::from_str(&json_line(&without)).unwrap();
        assert_eq!(line["at"], "2026-01-01T00:00:02Z", "falls back to the event store's timestamp");
    }
}

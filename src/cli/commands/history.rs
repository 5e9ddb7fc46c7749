//! `history`: prints every event of an update, or the audit trail of a cluster.

use clap::Args;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use crate::app::audit_trail::{AuditRow, AuditTrail};
use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::app::unknown_cluster::unknown_cluster;
use crate::cli::args::time::{moment, span};
use crate::cli::args::update::{LATEST_HELP, UpdateArgs};
use crate::cli::named::Selection;
use crate::cli::output::format::Output;
use crate::cli::output::print::{form, note, print, print_screen};
use crate::codec::{decode, free_text, written_at};
use crate::config::Config;
use crate::domain::ids::Revision;
use crate::domain::words::count;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog, StoredEvent, SystemClock};
use crate::store::reads::read_all;
use crate::store::tracked::UpdateError;
use crate::update::History;
use crate::views::screen::{Form, Screen, Text};
use crate::views::{plain, timeline};

/// Options of `history`.
#[derive(Args, Debug)]
#[command(after_help = "\
--output json prints one event per line, as stored: {\"revision\", \"at\", \"type\", \"data\", \"metadata\"}.

--since lists a cluster's commands, workers, ends, freezes and thaws, in the event store's order and time. Its lines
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

/// Parses `--since`.
fn start_time(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let text = text.trim();
    if let Some(span) = span(text) {
        return now.checked_sub(span.abs()).map_err(|_| "that duration is too long".to_owned());
    }
    if let Ok(date) = jiff::civil::Date::strptime("%F", text)
        && let Ok(midnight) = date.to_zoned_datetime(TimeZone::UTC)
    {
        return Ok(midnight.timestamp());
    }
    moment(text).map_err(|error| format!("{error}; or a date, or a duration such as 12h or 30d"))
}

/// Prints every event of an update, or else the audit trail.
pub async fn run(args: HistoryArgs, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    if let Some(since) = args.since {
        return Box::pin(print_audit_trail(&args, since, config, log, clock)).await;
    }

    let id = Selection::new(args.update, config, log, clock).await?.update().await?;
    let events = read_all(log, &id.stream(), Revision(0))
        .await
        .map_err(|e| Failure::from(e).during(format!("reading update {id}")))?;
    if events.is_empty() {
        return Err(UpdateError::NotFound(id).into());
    }
    match args.output {
        Output::Table => {
            let history: History = events.iter().map(|event| decode(event, clock.now())).collect();
            print_screen(&timeline::screen(&history, form(), &clock.zone()))?;
        }
        Output::Json => {
            for event in &events {
                print(&json_line(event))?;
            }
        }
    }
    Ok(Exit::Completed)
}

async fn print_audit_trail(
    args: &HistoryArgs,
    since: Timestamp,
    config: &Config,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let cluster = cluster_or_only(args.update.cluster.as_deref(), config)?;
    if let Some(message) = unknown_cluster(log, clock, config, &cluster).await? {
        return Err(Failure::usage(message));
    }

    let AuditTrail { rows, unreadable } = AuditTrail::read(log, clock, &cluster, since, note).await?;
    if args.output == Output::Json {
        rows.iter().try_for_each(|row| print(&audit_json(row).to_string()))?;
    } else if !rows.is_empty() {
        print_screen(&audit_screen(&rows, form(), &clock.zone()))?;
    } else if unreadable.is_empty() {
        note(&plain(&format!("nothing is recorded for {cluster} since {since:.0}")));
    }

    if unreadable.is_empty() {
        return Ok(Exit::Completed);
    }
    for error in &unreadable {
        note(&plain(&format!("warning: {error}")));
    }
    let streams = count(unreadable.len(), "stream");
    Err(Failure::other(anyhow::anyhow!(
        "the list is incomplete, because {streams} could not be read; if access was denied, repeat this as an admin"
    )))
}

/// A terminal gets each date once.
fn audit_screen(rows: &[AuditRow], form: Form, zone: &TimeZone) -> Screen {
    let time =
        |row: &AuditRow, format: &str| row.stored.created.to_zoned_datetime(zone.clone()).strftime(format).to_string();
    let update = |row: &AuditRow| row.update.map(Text::id).unwrap_or_default();
    let event_type = |row: &AuditRow| free_text(&row.stored.event_type);
    if form == Form::Full {
        let cells = |row: &AuditRow| {
            let at = row.stored.created.strftime("%F %TZ").to_string();
            vec![at.into(), update(row), Text::quoted(&event_type(row)), Text::quoted(&row.details)]
        };
        return Screen::of_table(&["TIME", "UPDATE", "TYPE", "DETAILS"], rows.iter().map(cells));
    }

    let mut screen = Screen::default();
    for day in rows.chunk_by(|a, b| time(a, "%F %Z") == time(b, "%F %Z")) {
        screen.push(time(&day[0], "%F %Z"));
        let cells = |row| {
            vec![time(row, "%T").into(), update(row), Text::quoted(&format!("{}: {}", event_type(row), row.details))]
        };
        screen.append(Screen::of_table(&["TIME", "UPDATE", "EVENT"], day.iter().map(cells)));
    }
    screen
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

//! `freeze` and `thaw`: set and end a change freeze, which blocks every update of a cluster before its next node.

pub(crate) mod clock;

use clap::Args;
use jiff::Timestamp;

use crate::app::append::protect_if_new;
use crate::app::failure::Failure;
use crate::app::freeze::{lift_freeze, replace_freeze, require_known_cluster};
use crate::app::names::{cluster_or_only, configured_clusters};
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::args::time::{moment, span};
use crate::cli::client::Client;
use crate::cli::output::print::{note, warn};
use crate::cli::queries::freezes::warn_unreadable;
use crate::domain::ids::ClusterName;
use crate::exit::Exit;
use crate::ports::{Clock, SystemClock};
use crate::views::{Suggestion, Text, text};
use crate::worker::{Freeze, Thaw, frozen};

/// Options of `freeze`.
#[derive(Args, Debug)]
#[command(after_help = "\
The current node finishes first. After that, running and new updates wait, and continue automatically when the freeze
ends. `cancel` and `rollback` are not blocked.

A freeze applies only in its event store. It is refused for a cluster that is not among the configured ones, unless that
store has an update or a worker for it.

To change the end time, run `freeze` again. It replaces the active freeze, and warns if that shortens it.

Examples:
  esdb-rollout freeze --until 3d --why 'Christmas sales'
  esdb-rollout freeze --until 2h --why 'incident 4711'
  esdb-rollout thaw --cluster prod")]
#[command(mut_arg("why", |why| why.help("Reason for the freeze, shown with every update that it blocks")))]
pub struct FreezeArgs {
    /// Cluster to freeze [default: the only configured cluster]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// End of the freeze: a time as 'YYYY-MM-DD HH:MM UTC', or a duration from now such as 90m, 2h or 3d
    #[arg(long, value_name = "TIME", value_parser = |text: &str| end_time(text, SystemClock::start().wall()))]
    pub until: Timestamp,
    /// The author and reason to record.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `thaw`.
#[derive(Args, Debug)]
#[command(mut_arg("why", |why| why.help("Reason to record for ending the freeze")))]
pub struct ThawArgs {
    /// Cluster to thaw [default: the only configured cluster]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// The author and reason to record.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Parses `--until`. A duration needs a unit, because a bare number could be an incomplete date.
fn end_time(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let text = text.trim();
    if let Some(span) = span(text)
        && let Ok(end) = now.checked_add(span)
        && let Ok(end_in_whole_seconds) = Timestamp::from_second(end.as_second())
    {
        return Ok(end_in_whole_seconds);
    }
    moment(text).map_err(|error| format!("{error}; or a duration, such as 90m, 2h or 3d"))
}

/// Sets a change freeze on a cluster, replacing any active one.
pub async fn freeze(args: FreezeArgs, client: Client<'_>) -> Result<Exit, Failure> {
    let Client { config, log, clock, .. } = client;
    let cluster = cluster_or_only(args.cluster.as_deref(), config)?;
    if args.until <= clock.wall() {
        return Err(Failure::usage(format!("--until {} is in the past; specify a future time", args.until)));
    }
    require_known_cluster(log, clock, config, &cluster, note).await?;
    protect_if_new(log, config, &cluster).await?;

    let freeze = Freeze::until(args.until, args.asked.by, args.asked.why);
    let shortened = replace_freeze(log, clock, &cluster, &freeze, |error| warn_unreadable(&cluster, error)).await?;
    if let Some(previous) = &shortened {
        client.note(shortening(&cluster, previous));
    }
    client.note(freeze.told(&cluster, clock.wall()));
    client.note_bookings(&cluster, None).await;
    Ok(Exit::Completed)
}

fn shortening(cluster: &ClusterName, previous: &Freeze) -> Text {
    let Freeze { until, by, attribution, why } = previous;
    let by = attribution.as_ref().or(by.as_ref()).map(|by| format!(" by {by}")).unwrap_or_default();
    let why = why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
    Text::caution(text!(
        "this shortens the freeze set{} until {}{}; to restore its end time: {}",
        Text::quoted(&by),
        Text::time(*until),
        Text::quoted(&why),
        Suggestion::Freeze(cluster.clone(), Some(*until))
    ))
}

/// Ends a cluster's change freeze early.
pub async fn thaw(args: ThawArgs, client: Client<'_>) -> Result<Exit, Failure> {
    let Client { config, log, clock, .. } = client;
    let cluster = cluster_or_only(args.cluster.as_deref(), config)?;
    if frozen(log, &cluster, clock.wall()).await?.is_none() {
        note(&format!("{cluster} is not frozen"));
        if !config.clusters.is_empty() && !config.clusters.contains_key(&cluster) {
            warn(&format!("it is not among the configured clusters: {}", configured_clusters(config)));
        }
        return Ok(Exit::Completed);
    }

    let thaw = Thaw::new(args.asked.by, args.asked.why);
    lift_freeze(log, clock, &cluster, &thaw).await?;
    note(&format!("{cluster} is no longer frozen; its updates continue automatically"));
    client.note_bookings(&cluster, None).await;
    Ok(Exit::Completed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn until_is_a_time_or_a_duration_with_a_unit() {
        let end = |text| end_time(text, "2026-01-01T00:00:00.4Z".parse().unwrap()).map(|end| end.to_string());
        for (text, expected) in [
            ("2h", "2026-01-01T02:00:00Z"),
            ("1h30m", "2026-01-01T01:30:00Z"),
            ("3d", "2026-01-04T00:00:00Z"),
            ("2026-12-28T09:00:00+01:00", "2026-12-28T08:00:00Z"),
        ] {
            assert_eq!(end(text).as_deref(), Ok(expected));
        }
        for text in ["2026", "2026-12-28", "1mo", "7000000d", "soon"] {
            assert!(end(text).unwrap_err().ends_with("such as 90m, 2h or 3d"), "{text}");
        }
    }
}

//! `list`: prints the updates of the configured clusters, newest first.

mod admitted;
mod since;

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;

use self::admitted::AdmittedUpdates;
use crate::app::bookings::{self, Forecast};
use crate::app::failure::{Failure, skip_unreadable};
use crate::app::names::cluster_named;
use crate::app::rejected_requests::RejectedRequests;
use crate::app::unknown_cluster::unknown_cluster;
use crate::app::waiting_requests::unassigned_requests;
use crate::cli::args::time::start_time;
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::print::note;
use crate::cli::queries::freezes::ActiveFreezes;
use crate::cli::queries::heard::scheduled_events;
use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::domain::reason::EARLIER_DATA_LOSS;
use crate::domain::words::count;
use crate::event::window::date;
use crate::exit::Exit;
use crate::ports::{Clock, ReadError, SystemClock};
use crate::store::status::{SEARCHED_FOR_A_RETRY, is_denied_in_time};
use crate::store::tracked::{Tracked, concurrently};
use crate::store::waiting::bookings_among;
use crate::views::notice::{Notice, Severity};
use crate::views::progress::Progress;
use crate::views::screen::{Screen, ago};
use crate::views::trouble::UpdateStatus;
use crate::views::update_state::UpdateState;
use crate::views::{Text, plain, short_seconds, text};

/// How many clusters are read at a time. Each also reads several of its updates at a time.
const CONCURRENT_CLUSTERS: usize = 6;

const DEFAULT_LIMIT: usize = 20;

/// The output format of `list`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ListOutput {
    /// Human-readable text.
    #[default]
    Table,
    /// JSON, one object per line.
    Json,
    /// One row for each update of --since.
    Csv,
}

/// Options of `list`.
#[derive(Args, Debug, Default)]
#[command(after_help = "\
A cluster's bookings come first, in the order of their start. Below the table are the updates that need attention, with
the reason, the bookings that will be delayed or rejected, and active change freezes.

The list includes the requests that no worker has picked up yet, and those of the latest requests that were rejected.
Use `status ID` for older ones.

--output json prints one update per line, in the format of `status --output json`.

--since lists every update that was requested, running or ended since then. With --output csv, each has one row: its
times, nodes, requester, approvers, waivers and result. If a stream is unreadable, it lists the rest and exits with 1.

Examples:
  esdb-rollout list
  esdb-rollout list --cluster prod --limit 3 --output json
  esdb-rollout list --since 30d --output csv > changes.csv")]
pub struct ListArgs {
    /// Cluster to list [default: all configured clusters]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Maximum number of updates per cluster [default: 20, or all with --since]
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
    /// List the updates since a date in UTC, a time as 'YYYY-MM-DD HH:MM UTC', or a duration ago such as 30d
    #[arg(long, value_name = "TIME", required_if_eq("output", "csv"))]
    #[arg(value_parser = |text: &str| start_time(text, SystemClock::start().wall()))]
    pub since: Option<Timestamp>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: ListOutput,
}

/// Prints the updates of the clusters, newest first.
pub async fn execute(args: ListArgs, client: Client<'_>) -> Result<Exit, Failure> {
    let Client { config, log, clock, .. } = client;
    let clusters = selected_clusters(&args, config)?;
    if let Some(since) = args.since {
        return Box::pin(since::execute(&args, &clusters, since, client)).await;
    }
    let limit = args.limit.unwrap_or(DEFAULT_LIMIT);

    let total_limit = limit.saturating_mul(clusters.len());
    let mut requests = RejectedRequests::new(clusters.clone(), total_limit);
    let search = async {
        let unassigned = unassigned_requests(log, clock, &clusters, note).await?;
        // A worker may have admitted a request during the search.
        let read_end = async |cluster: &ClusterName| log.read_last(&cluster.admission_stream()).await;
        let ends = concurrently(clusters.iter().map(read_end).collect());
        Ok::<_, Failure>((unassigned, tokio::join!(ends, Surroundings::read(&clusters, args.output, client))))
    };
    let read_admitted = |cluster| AdmittedUpdates::read(cluster, limit, log, clock);
    let parts = futures::stream::iter(Vec::from_iter(clusters.iter().map(read_admitted))).buffered(CONCURRENT_CLUSTERS);
    let (search, refreshed, parts) =
        tokio::join!(Box::pin(search), requests.refresh(log, clock, note), parts.try_collect::<Vec<_>>());
    let (unassigned, (ends, surroundings)) = search?;
    refreshed?;

    let RejectedRequests { rejected, has_earlier, .. } = requests;
    let mut listed = UpdateList { is_cut: has_earlier && rejected.len() == total_limit, ..UpdateList::default() };
    for ((cluster, mut admitted), end) in clusters.iter().zip(parts?).zip(ends) {
        if admitted.may_be_older_than(end) {
            admitted = read_admitted(cluster).await?;
        }
        listed.add(cluster, &unassigned, admitted, limit);
    }

    let mut accounts = listed.accounts(client, args.output).await;
    for tracked in rejected {
        if accounts.iter().all(|known| known.progress.update != tracked.update) {
            insert(client.reader().status(&tracked, None, clock), &mut accounts);
        }
    }

    let mut forecasts = Vec::new();
    for cluster in &clusters {
        match bookings::forecasts(cluster, &unassigned, None, log, clock).await {
            Ok(of_cluster) => forecasts.extend(of_cluster),
            Err(error) => listed.skip(error, format!("what will become of the bookings of {cluster}"))?,
        }
    }

    if let [cluster] = &clusters[..]
        && accounts.is_empty()
        && !listed.is_incomplete
        && let Some(message) = unknown_cluster(log, clock, config, cluster).await?
    {
        note(&message);
        client.note(Screen::of_lines(surroundings.freezes.lines(clock)));
    } else if !accounts.is_empty() || !listed.is_incomplete {
        print_accounts(&accounts, &forecasts, Vec::new(), surroundings, args.output, client)?;
    }

    if listed.is_cut {
        note(&format!("the list is cut at --limit {limit}; raise that limit to see older updates"));
    }
    Ok(if listed.is_incomplete { Exit::Other } else { Exit::Completed })
}

/// What the list shows about the clusters, besides their updates.
struct Surroundings {
    freezes: ActiveFreezes,
    scheduled_events: Vec<Text>,
}

impl Surroundings {
    async fn read(clusters: &[ClusterName], output: ListOutput, Client { log, clock, .. }: Client<'_>) -> Self {
        let with_events = if output == ListOutput::Table { clusters } else { &[] };
        let (freezes, scheduled_events) =
            tokio::join!(ActiveFreezes::read(clusters, log, clock), scheduled_events(log, clock, with_events));
        Self { freezes, scheduled_events }
    }
}

/// Prints the list. `missing` has a line for each update whose history is lost.
fn print_accounts(
    accounts: &[UpdateStatus],
    forecasts: &[Forecast],
    missing: Vec<Text>,
    Surroundings { freezes, scheduled_events }: Surroundings,
    output: ListOutput,
    client @ Client { clock, .. }: Client<'_>,
) -> Result<(), Failure> {
    let has_updates = !accounts.is_empty() || !missing.is_empty();
    if output == ListOutput::Json {
        client.note(missing);
        accounts.iter().try_for_each(|account| ignore_broken_pipe(freezes.print_status(account)))?;
    } else if has_updates {
        let mut screen = screen(accounts, forecasts, client.is_brief(), clock.wall());
        screen.push_all(missing.into_iter().chain(freezes.lines(clock)));
        ignore_broken_pipe(client.out.print(screen))?;
    } else {
        note("no updates");
    }

    if !has_updates {
        client.note(Screen::of_lines(freezes.lines(clock)));
    }
    client.note(scheduled_events);
    Ok(())
}

fn selected_clusters(args: &ListArgs, config: &Config) -> Result<Vec<ClusterName>, Failure> {
    match &args.cluster {
        Some(name) => Ok(vec![cluster_named(name, config)]),
        None if config.clusters.is_empty() => Err(Failure::usage(
            "no cluster is configured; add --cluster NAME, or specify a configuration file with --config",
        )),
        None => Ok(config.clusters.keys().cloned().collect()),
    }
}

/// The updates that have been read for the list.
#[derive(Default)]
struct UpdateList {
    updates: Vec<Tracked>,
    /// Whether the event store denied or refused any read.
    is_incomplete: bool,
    /// Whether the limit left older updates unread.
    is_cut: bool,
}

impl UpdateList {
    /// Adds a cluster's updates, its bookings by start time, and then, newest first, the other unassigned requests, the
    /// request that supersedes the active update, and the admitted updates.
    fn add(&mut self, cluster: &ClusterName, unassigned: &[Tracked], admitted: AdmittedUpdates, limit: usize) {
        let is_unassigned = |request: &&Tracked| request.is_for(cluster) && !admitted.includes(request.update);
        let (booked, queued): (Vec<_>, Vec<_>) =
            unassigned.iter().rev().filter(is_unassigned).cloned().partition(|request| request.booking().is_some());
        self.is_cut |= booked.len() + queued.len() > limit || admitted.list.is_cut;
        self.is_incomplete |= admitted.list.is_incomplete;

        self.updates.extend(bookings_among(booked).into_iter().take(limit.saturating_sub(queued.len())));
        self.updates.extend(queued.into_iter().take(limit));
        self.updates.extend(admitted.list.updates);
    }

    fn skip(&mut self, error: ReadError, what: String) -> Result<(), Failure> {
        self.is_incomplete = true;
        skip_unreadable(error, what, note)
    }

    /// Returns the status of each update. A cluster is polled only if one of its updates has a problem.
    async fn accounts(&self, client: Client<'_>, output: ListOutput) -> Vec<UpdateStatus> {
        let Client { log, clock, .. } = client;
        let read = |(index, tracked): (usize, _)| async move {
            let mut reader = client.reader();
            reader.set_later(tracked, &self.admitted_after(index));
            if let Err(error) = reader.read(tracked, log, clock).await {
                note(&plain(&format!("cannot determine what update {} is waiting for: {error}", tracked.update)));
            }
            let has_a_problem = reader.status(tracked, None, clock).problem().is_some();
            (reader, has_a_problem)
        };
        let readers = futures::future::join_all(self.updates.iter().enumerate().map(read)).await;

        let mut to_poll = BTreeMap::new();
        for (tracked, (_, has_a_problem)) in self.updates.iter().zip(&readers) {
            if *has_a_problem && let Some(cluster) = tracked.cluster() {
                to_poll.entry(cluster).or_insert(tracked.members());
            }
        }
        let polled =
            concurrently(to_poll.iter().map(|(cluster, planned)| client.poll(cluster, planned)).collect()).await;
        let polled = BTreeMap::from_iter(to_poll.into_keys().zip(polled));

        // A program may pass JSON on to somebody with another login.
        let mut is_read_only = if output == ListOutput::Json { Some(false) } else { None };
        let mut accounts = Vec::new();
        for (tracked, (mut reader, has_a_problem)) in self.updates.iter().zip(readers) {
            let cluster = if has_a_problem { tracked.cluster() } else { None };
            let poll = cluster.and_then(|cluster| polled.get(cluster)).and_then(Option::as_ref);
            reader.set_login(is_read_only.unwrap_or(false));
            let mut account = reader.status(tracked, poll, clock);
            if is_read_only.is_none() && !account.status.steps.is_empty() {
                reader.set_login(*is_read_only.insert(is_denied_in_time(tracked, log).await));
                account = reader.status(tracked, poll, clock);
            }
            accounts.push(account);
        }
        accounts
    }

    /// The later updates of the same cluster that a worker has picked up, oldest first. They precede it in the list.
    fn admitted_after(&self, index: usize) -> Vec<&Tracked> {
        let is_of_its_cluster = |other: &&Tracked| other.cluster() == self.updates[index].cluster();
        let later = self.updates[..index].iter().rev().take_while(is_of_its_cluster);
        later.filter(|other| other.state().holder.is_some()).take(SEARCHED_FOR_A_RETRY).collect()
    }
}

/// Inserts an update among those of its cluster, keeping them ordered newest first.
fn insert(update: UpdateStatus, accounts: &mut Vec<UpdateStatus>) {
    let same_cluster = |other: &UpdateStatus| other.progress.cluster == update.progress.cluster;
    let is_earlier = |other: &UpdateStatus| {
        !other.progress.is_booking() && other.progress.requested_at < update.progress.requested_at
    };

    if let Some(first_earlier) = accounts.iter().position(|other| same_cluster(other) && is_earlier(other)) {
        accounts.insert(first_earlier, update);
    } else if let Some(last_of_cluster) = accounts.iter().rposition(same_cluster) {
        accounts.insert(last_of_cluster + 1, update);
    } else {
        accounts.push(update);
    }
}

/// Formats the state column, which also shows an unfinished rollback or cancellation, the use of a fallback type, and the
/// number of warnings.
fn state(update: &Progress, forecast: Option<&Forecast>) -> Text {
    let mut parts = vec![update.state_word().to_owned()];
    if forecast.is_some_and(|forecast| forecast.outlook.is_void()) {
        parts.push("will be rejected".to_owned());
    }
    if update.state() != UpdateState::Cancelled && update.waiting.is_some() {
        if update.cancelling {
            parts.push("cancelling".to_owned());
        } else if update.rollback.is_some() {
            parts.push("rolling back".to_owned());
        }
    }
    if update.has_used_a_fallback {
        parts.push("fallback".to_owned());
    }
    if !update.warnings.is_empty() {
        parts.push(count(update.warnings.len(), "warning"));
    }
    update.toned(&parts.join(", "))
}

/// The table, and below it the updates that need attention.
pub(crate) fn screen(accounts: &[UpdateStatus], forecasts: &[Forecast], is_brief: bool, now: Timestamp) -> Screen {
    let forecast =
        |account: &UpdateStatus| forecasts.iter().find(|known| known.tracked.update == account.progress.update);
    let mut titles = vec!["ID", "CLUSTER", "OPERATION", "STATE", "WHEN", "BY"];
    if !is_brief {
        titles.extend(["DURATION", "WHY"]);
    }
    let mut screen =
        Screen::of_table(&titles, accounts.iter().map(|account| row(account, forecast(account), is_brief, now)));

    for account in accounts {
        for (n, line) in attention_lines(account, forecast(account), now).into_iter().enumerate() {
            // A pipe gets the id on every line, for `grep`.
            screen.push(if n > 0 && is_brief {
                text!("  {}", line)
            } else {
                text!("{}: {}", account.progress.update, line)
            });
        }
    }
    screen
}

/// An update's lines below the table: its start time, its task's failure, its alerts, any unreviewed data loss, and
/// the next steps.
fn attention_lines(account: &UpdateStatus, forecast: Option<&Forecast>, now: Timestamp) -> Vec<Text> {
    let mut lines = Vec::new();
    if let Some(Forecast { notice, .. }) = forecast
        && notice.severity != Severity::Info
    {
        lines.push(notice.advice(now));
    }
    // A terminal has a booking's start time in the table.
    if account.progress.state() == UpdateState::Scheduled
        && let Some(why) = &account.progress.waiting
        && (!account.audience.is_brief || account.start_time().is_none() || why.remedy.is_some())
    {
        lines.push(why.sentence());
    }
    if account.problem().is_some()
        && let Some(failure) = &account.progress.task_failure
    {
        lines.push(Text::from(failure.message.as_str()));
    }
    lines.extend(account.problem_lines());
    let is_a_loss = |notice: &&Notice| notice.code == EARLIER_DATA_LOSS && notice.severity != Severity::Alert;
    lines.extend(account.status.notices.iter().filter(is_a_loss).map(|loss| loss.advice(now)));
    lines.extend(account.step_lines());
    lines
}

fn row(account: &UpdateStatus, forecast: Option<&Forecast>, is_brief: bool, now: Timestamp) -> Vec<Text> {
    let update = &account.progress;
    let when = match (account.start_time(), update.requested_at) {
        (Some(start), _) if update.is_booking() && is_brief => date(start, now),
        (Some(start), _) if update.is_booking() => start.timestamp().strftime("%F %TZ").to_string(),
        (_, Some(at)) if !is_brief => at.strftime("%F %TZ").to_string(),
        (_, at) => at.map(|at| ago(at, now)).unwrap_or_default(),
    };
    let mut row = vec![
        update.update.into(),
        update.cluster.as_ref().map_or("", ClusterName::as_str).into(),
        update.what().into(),
        state(update, forecast),
        when.into(),
        Text::quoted(update.by.as_deref().unwrap_or_default()),
    ];
    if !is_brief {
        row.extend([short_seconds(update.seconds).into(), Text::quoted(update.why.as_deref().unwrap_or_default())]);
    }
    row
}

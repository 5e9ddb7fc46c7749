//! `status`: prints the state of a cluster as it is now, and then the status of an update.

mod clusters;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::app::admissions::{admissions_without_leader, recent_admissions};
use crate::app::attention::{self, Unsettled};
use crate::app::bookings::{notices_among, overwrite_notice};
use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::app::unknown_cluster::unknown_cluster;
use crate::app::waiting_requests::{queued_notices, unassigned_requests};
use crate::cli::args::output::json_help;
use crate::cli::args::update::{TypedId, UpdateArgs};
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::named::{self, default_update};
use crate::cli::output::display::ShownWait;
use crate::cli::output::format::Output;
use crate::cli::output::print::{note, print};
use crate::cli::queries::freezes::ActiveFreezes;
use crate::cli::queries::heard::{ObservedUpdate, observe_with, scheduled_events};
use crate::cli::queries::other_names;
use crate::codec::Admissions;
use crate::config::Config;
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::exit::{self, Exit};
use crate::ports::ReadError;
use crate::store::tracked::Tracked;
use crate::update::History;
use crate::views::article::status_document;
use crate::views::notice::Notice;
use crate::views::screen::Screen;
use crate::views::status::Status;
use crate::views::{Text, text};

/// If the event store has not responded by then, the cluster's state is shown in advance.
const SLOW_STORE: Duration = Duration::from_secs(1);

/// The output format of `status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum StatusOutput {
    /// Human-readable text.
    #[default]
    Table,
    /// JSON, one object on one line.
    Json,
    /// The status document from the article named below.
    Article,
}

/// Options of `status`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
The status includes the cluster as it is now, and the next command. Those come from the nodes, and from EC2 if a node is
silent or has no name yet. Unless you give an ID, it also lists the bookings, the requests that wait for a worker, and
the recent failure or rejected bookings whose work no later update has done.

With several clusters, and neither an ID nor --cluster, the text starts with one line for each: its health, its freeze,
and its active or latest update.

{json_help}
While the cluster is frozen, the object also has frozen {{until, by, why}}. Without an ID, it has needsOperator[] (kind,
title, update, since) if anything needs an operator.

--output article prints the status document from the article \"Scaling up/down EventStoreDB without downtime\", with the
same fields. UpdateStrategy names the actual operation. Run, Scavenge, HoldCapacity and Probe are added if the update
uses them, so that `start --from` continues the same operation.

With --exit-code, the exit code is 1 while the update is running, and otherwise the update's own code.

{}

Examples:
  esdb-rollout status ID
  esdb-rollout status --cluster prod --output json", exit::HELP, json_help = json_help()))]
pub struct StatusArgs {
    /// Update id or a unique prefix [default: the cluster's active or latest update]
    #[arg(value_name = "ID", value_parser = TypedId::parse)]
    pub id: Option<TypedId>,
    /// Cluster to show [default: the only configured cluster]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: StatusOutput,
    /// Exit with the update's exit code
    #[arg(long)]
    pub exit_code: bool,
}

/// Whether `status` names no update and no cluster, although several clusters are configured.
fn spans_clusters(args: &StatusArgs, config: &Config) -> bool {
    args.id.is_none() && args.cluster.is_none() && config.clusters.len() > 1
}

/// Prints the status of an update.
pub async fn execute(mut args: StatusArgs, client: Client<'_>) -> Result<Exit, Failure> {
    let Client { config, log, clock, .. } = client;
    if args.output == StatusOutput::Table && spans_clusters(&args, config) {
        Box::pin(clusters::show(client)).await?;
        let Some(update) = Box::pin(clusters::select(client)).await? else { return Ok(Exit::Usage) };
        args.id = Some(TypedId::Complete(update));
    }

    let mut id = None;
    if args.id.is_some() || spans_clusters(&args, config) {
        let typed = UpdateArgs { id: args.id.clone(), cluster: args.cluster.clone() };
        id = Some(named::Selection::new(typed, client).await?.update_to_show().await?);
    }

    let clients = if args.output == StatusOutput::Article { None } else { client.clients };
    let shows_attention = id.is_none() && args.output != StatusOutput::Article;
    let sources = Sources {
        client: Client { clients, ..client },
        output: args.output,
        shows_attention,
        has_an_update: AtomicBool::default(),
    };

    let named = cluster_or_only(args.cluster.as_deref(), config);
    let (named, selection) = match id {
        Some(id) => (named.ok(), Selection::Id(id)),
        None => {
            let name = named?;
            (Some(name.clone()), Selection::DefaultOf(name))
        }
    };

    let mut queued = Vec::new();
    let read = tokio::select! {
        read = sources.read(&selection, &mut queued) => read,
        never = sources.show_in_advance(named.as_ref()) => match never {},
    };
    let Shown { mut observed, poll, freezes, scheduled, unsettled } = match read {
        Ok(Found::Update(shown)) => *shown,
        Ok(Found::Nothing(cluster)) => return sources.show_without_update(cluster, &queued).await,
        Err(failure) => {
            // An unknown id says nothing about which cluster was meant.
            let shows_cluster = id.is_none() || failure.exit() == Exit::Unreachable;
            let name = if shows_cluster { named } else { None };
            // With an id, stdout has that update or nothing.
            sources.show_cluster(name.as_ref(), id.is_none(), &Unsettled::default()).await?;
            return Err(failure);
        }
    };

    if id.is_some() && observed.is_led() {
        match Box::pin(overwrite_notice(&observed.tracked, log, clock)).await {
            Ok(notice) => queued.extend(notice),
            Err(error) => note(&format!("cannot check whether this booking will be rejected: {error}")),
        }
    }

    // A program may pass JSON on to somebody with another login.
    let ObservedUpdate { tracked, reader, .. } = &mut observed;
    let mut account = match args.output {
        StatusOutput::Table => reader.status_for_login(tracked, poll.as_ref(), log, clock).await,
        StatusOutput::Json | StatusOutput::Article => reader.status(tracked, poll.as_ref(), clock),
    };
    account.status.add(queued);
    if let Some(unsettled) = or_note(unsettled) {
        let only_awaits_approval = account.only_awaits_approval();
        attention::add(&mut account.status, only_awaits_approval, &unsettled.with([&observed.tracked]));
    }

    match args.output {
        StatusOutput::Table => {
            freezes.add_to(&mut account, clock);
            let mut notes = scheduled;
            if observed.is_led() {
                notes.extend(client.kept_nodes(&observed.tracked).await);
            }
            ignore_broken_pipe(client.out.status(account, notes, Output::Table))?;
        }
        StatusOutput::Json => ignore_broken_pipe(freezes.print_status(&account))?,
        StatusOutput::Article => {
            let document = status_document(&observed.tracked.history, clock.wall());
            let json = serde_json::to_string_pretty(&document).map_err(Failure::other)?;
            ignore_broken_pipe(print(&json))?;
        }
    }

    observed.require_leader()?;
    if let Some(cluster) = observed.tracked.cluster()
        && observed.reader.members(&observed.tracked).is_empty()
    {
        other_names::warn(std::slice::from_ref(cluster), sources.client).await;
    }
    Ok(if args.exit_code { Exit::of(observed.tracked.state()).unwrap_or(Exit::Other) } else { Exit::Completed })
}

fn or_note(unsettled: Option<Result<Unsettled, ReadError>>) -> Option<Unsettled> {
    unsettled?.inspect_err(|error| note(&format!("cannot check whether an earlier update needs you: {error}"))).ok()
}

/// Which update to show.
enum Selection {
    Id(UpdateId),
    DefaultOf(ClusterName),
}

enum Found<'a> {
    Update(Box<Shown>),
    /// This cluster has no update.
    Nothing(&'a ClusterName),
}

/// An update, and everything that is shown with it.
struct Shown {
    observed: ObservedUpdate,
    poll: Option<ClusterPoll>,
    freezes: ActiveFreezes,
    scheduled: Vec<Text>,
    unsettled: Option<Result<Unsettled, ReadError>>,
}

struct Sources<'a> {
    client: Client<'a>,
    output: StatusOutput,
    /// Whether the status also says which of the cluster's other updates need an operator.
    shows_attention: bool,
    /// Whether the event store has returned an update.
    has_an_update: AtomicBool,
}

impl Sources<'_> {
    /// Reads the update, and adds the notices about the cluster's waiting requests to `queued`.
    async fn read<'s>(&self, selection: &'s Selection, queued: &mut Vec<Notice>) -> Result<Found<'s>, Failure> {
        let Client { log, clock, .. } = self.client;
        let cluster = match selection {
            Selection::Id(id) => return self.read_update(*id, false).await.map(Found::Update),
            Selection::DefaultOf(cluster) => cluster,
        };

        // The search needs a second connection, so the likely update is read meanwhile.
        let likely = async {
            let admitted = recent_admissions(log, cluster, 1).await.ok()?;
            let update = active_or_latest(&admitted)?;
            let shown = self.read_update(update, true).await.ok()?;
            Some((shown, admitted))
        };
        let waiting = async {
            let unassigned = unassigned_requests(log, clock, std::slice::from_ref(cluster), note).await;
            // A worker may have admitted a request during the search.
            let last = if unassigned.is_ok() { log.read_last(&cluster.admission_stream()).await.ok() } else { None };
            (unassigned, last.flatten().map(|event| event.revision))
        };
        let ((unassigned, last_admission), likely) = tokio::join!(waiting, likely);

        if let Ok(unassigned) = &unassigned {
            queued.extend(queued_notices(unassigned, clock));
            let has_queued_request = !queued.is_empty();
            queued.extend(notices_among(cluster, unassigned, None, log, clock, note).await);
            if let Some((shown, admitted)) = likely {
                let has_nothing_newer = !has_queued_request && last_admission == admitted.last;
                if admitted.active.is_some() || has_nothing_newer {
                    return Ok(Found::Update(shown));
                }
            }
        }

        let search = async { default_update(cluster, &unassigned?, log).await };
        let update = match search.await {
            Ok(Some(update)) => update,
            Ok(None) => return Ok(Found::Nothing(cluster)),
            Err(failure) if failure.exit() == Exit::Unreachable => {
                let admissions = admissions_without_leader(log, cluster).await;
                active_or_latest(&admissions).ok_or(failure)?
            }
            Err(failure) => return Err(failure),
        };
        self.read_update(update, false).await.map(Found::Update)
    }

    async fn read_update(&self, update: UpdateId, is_latest: bool) -> Result<Box<Shown>, Failure> {
        let Self { client: client @ Client { log, clock, .. }, output, .. } = *self;
        let reader = if self.client.clients.is_some() { client.reader().with_the_cluster() } else { client.reader() };
        let observed = Box::pin(observe_with(reader, is_latest, log, clock, update)).await?;
        self.has_an_update.store(true, Ordering::Relaxed);

        // The cluster's other streams can be read only from a leader.
        let cluster = match &observed.tracked.state().request {
            Some(request) if observed.is_led() => Some(&request.cluster),
            _ => None,
        };
        let freeze_cluster = if output == StatusOutput::Article { None } else { cluster };
        let events_cluster = if output == StatusOutput::Table { cluster } else { None };
        let poll =
            async { self.client.poll(observed.tracked.cluster()?, observed.reader.members(&observed.tracked)).await };
        let (poll, freezes, scheduled, unsettled) = tokio::join!(
            poll,
            ActiveFreezes::read(freeze_cluster, log, clock),
            scheduled_events(log, clock, events_cluster),
            async { self.unsettled(cluster?, Some(&observed.tracked)).await }
        );
        Ok(Box::new(Shown { observed, poll, freezes, scheduled, unsettled }))
    }

    async fn unsettled(&self, cluster: &ClusterName, shown: Option<&Tracked>) -> Option<Result<Unsettled, ReadError>> {
        if !self.shows_attention {
            return None;
        }
        Some(Box::pin(Unsettled::read(cluster, shown, self.client.log, self.client.clock)).await)
    }

    /// Having no update is an error only for a cluster that cannot be shown, whose name may be wrong.
    async fn show_without_update(&self, cluster: &ClusterName, bookings: &[Notice]) -> Result<Exit, Failure> {
        let client @ Client { config, log, clock, .. } = self.client;
        client.note(Screen::of_lines(ActiveFreezes::read([cluster], log, clock).await.lines(clock)));
        if let Some(message) = unknown_cluster(log, clock, config, cluster).await? {
            return Err(Failure::new(Exit::Other, message));
        }
        let unsettled = or_note(self.unsettled(cluster, None).await).unwrap_or_default();
        let is_polled = self.show_cluster(Some(cluster), true, &unsettled).await?;
        if self.output == StatusOutput::Table {
            client.note(scheduled_events(log, clock, [cluster]).await);
        }

        let has_warned = other_names::warn(std::slice::from_ref(cluster), client).await;
        if has_warned || !bookings.is_empty() {
            client.note(Screen::of_lines(bookings.iter().map(|booking| booking.advice(clock.wall()))));
            note(&format!("{cluster} has run no update yet"));
        } else if is_polled {
            client.note(text!("{cluster} has no updates yet; start one with {}", named::how_to_start()));
        } else {
            let remedy =
                text!("check the cluster name and the event store, or start an update with {}", named::how_to_start());
            return Err(Failure::new(Exit::Other, format!("cluster {cluster} has no updates in this event store"))
                .with_remedy(remedy));
        }
        Ok(Exit::Other)
    }

    /// Shows the cluster's headline if it has no leader, because the event store may then take long to respond.
    async fn show_in_advance(&self, cluster: Option<&ClusterName>) -> std::convert::Infallible {
        tokio::time::sleep(SLOW_STORE).await;
        if let Some(name) = cluster
            && let Some(Ok(mut poller)) = self.client.poller(name)
        {
            let poll = poller.poll(&[], self.client.clock).await;
            let status = Status::of(name, Some(poll), &History::default(), self.client.clock.wall());
            let is_waiting = !self.has_an_update.load(Ordering::Relaxed);
            if is_waiting
                && status.leader.is_none()
                && let Some(headline) = status.headline
            {
                let _shown = ShownWait::new(&format!("{headline}; waiting for the event store"));
                std::future::pending::<()>().await;
            }
        }
        std::future::pending().await
    }

    /// Prints the state of a cluster for which no update can be shown, on stdout if it `is_data`. Returns whether the
    /// cluster could be polled.
    async fn show_cluster(
        &self,
        name: Option<&ClusterName>,
        is_data: bool,
        unsettled: &Unsettled,
    ) -> Result<bool, Failure> {
        let Some(name) = name else { return Ok(false) };
        let Some(poll) = self.client.poll(name, &[]).await else { return Ok(false) };
        let mut status = Status::of(name, Some(&poll), &History::default(), self.client.clock.wall());
        attention::add(&mut status, false, &unsettled.with([]));
        // The seeds alone do not show who the members are.
        if !poll.has_a_response() {
            status.members.clear();
        }

        let screen = if poll.has_a_response() { status.screen_with_members() } else { status.screen() };
        let json = serde_json::to_string(&ClusterOnly { cluster: name, status }).map_err(Failure::other)?;
        match (self.output == StatusOutput::Json, is_data) {
            (true, true) => ignore_broken_pipe(print(&json))?,
            (true, false) => self.client.note(Text::quoted(&json)),
            (false, true) => ignore_broken_pipe(self.client.out.print(screen))?,
            (false, false) => self.client.note(screen),
        }
        Ok(true)
    }
}

fn active_or_latest(admissions: &Admissions) -> Option<UpdateId> {
    admissions.active.or(admissions.ever.last().copied())
}

/// The JSON output if no update can be shown.
#[derive(serde::Serialize)]
pub(crate) struct ClusterOnly<'a> {
    pub cluster: &'a ClusterName,
    #[serde(flatten)]
    pub status: Status,
}

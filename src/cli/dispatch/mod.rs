//! Runs the parsed subcommand with the adapters that it needs.

mod control;

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use jiff::tz::TimeZone;
use tokio::sync::OnceCell;

use crate::app::append::protect_if_new;
use crate::app::failure::Failure;
use crate::app::first_write::{self, FirstWrite, candidates};
use crate::app::move_booking::refuse_if_outdated;
use crate::app::names::cluster_or_only;
use crate::app::plan::PlanTarget;
use crate::app::steer::SteeringCommand;
use crate::app::submit::seen_types;
use crate::app::validation::KnownCommands;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::args::global::overrides;
use crate::cli::args::worker::WorkerArgs;
use crate::cli::client::Client;
use crate::cli::command_line::{CliCommand, CommandLine};
use crate::cli::commands::apply::notifications::Notifications;
use crate::cli::commands::steer::follow_up;
use crate::cli::commands::steer::interactive::{Accepted, Control};
use crate::cli::commands::{
    admin_commands, apply, completions, doctor, freeze, history, list, nodes, notify, plan, policy, probe, projections,
    rehearse, report, setup, sim, start, status, steer, watch, worker,
};
use crate::cli::named::Selection;
use crate::cli::output::keyboard::Keyboard;
use crate::cli::output::log_format::LogFormat;
use crate::cli::output::print::Printer;
use crate::cli::output::{console, log_lines};
use crate::cli::queries::first_write::{confirm, require_consent};
use crate::cli::queries::moved_booking::read_submission;
use crate::cli::queries::{other_names, permissions};
use crate::cli::wire::write_guard::WriteGuard;
use crate::cli::wire::{
    Adapters, Fleets, add_clusters, build_worker, client, clients, fleet, fleet_failure, fleet_without_prompt, handle,
    identify_own_machine, load_credentials, neighbours, notifier, store, store_projections, warn_if_temporary,
    worker_without_clusters,
};
use crate::cli::{service, signals};
use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::esdb::EventStoreLog;
use crate::exit::Exit;
use crate::notify::{alert_for_bookings, look_out_for_aws};
use crate::ports::{Clock, EventLog, SystemClock};
use crate::runner::Configured;
use crate::serve::ServeArgs;
use crate::store::streams::probe_stream;
use crate::views::screen::Screen;
use crate::views::{Audience, Reader, Suggestion, Tone, text};
use crate::worker::{ClusterHandle, Worker};

/// How long a stopping worker waits for its pending notifications to be delivered.
const NOTIFY_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Parses the process's arguments, runs the subcommand, and reports its failure. On `--help` or a usage error, prints
/// the message and exits.
pub async fn program() -> Exit {
    let line = CommandLine::read();
    let keyboard = Keyboard::detect();
    let mut out = Printer { audience: audience(&line, keyboard.is_some()) };

    match Box::pin(execute(line, keyboard.as_ref(), &mut out)).await {
        Ok(exit) => exit,
        Err(Failure::BrokenPipe) => Exit::Completed,
        Err(failure) => {
            let label = text!("{}{}: ", log_lines::mark_of_errors(), Tone::Bad.of("error"));
            out.note(Screen::from(label).then(failure.screen()));
            failure.exit()
        }
    }
}

/// Who reads the output, as far as that is known without the configuration.
fn audience(CommandLine { command, typed, .. }: &CommandLine, has_keyboard: bool) -> Audience {
    // A worker's texts are read elsewhere, and a report is a document.
    let is_text = !typed.is_output_data && !matches!(command, CliCommand::Worker { .. } | CliCommand::Report(_));
    let is_brief = is_text && std::io::stdout().is_terminal();
    Audience {
        is_brief,
        options: typed.options.clone(),
        local_time: is_brief.then(|| SystemClock::start().wall().to_zoned_datetime(TimeZone::system())),
        ..Audience::of(if has_keyboard && is_brief { Reader::Keyboard } else { Reader::Script })
    }
}

async fn execute(
    CommandLine { mut global, command, yes, .. }: CommandLine,
    keyboard: Option<&Keyboard>,
    out: &mut Printer,
) -> Result<Exit, Failure> {
    signals::handle_as_process_one()?;
    let requester = keyboard.and_then(|keyboard| control::requester(&command, yes, keyboard));
    start_logging(&command, requester.is_some())?;

    // `setup` writes its own file, and a second worker must not start by accident.
    if !matches!(command, CliCommand::Setup(_) | CliCommand::Worker { .. }) {
        global.config = service::fallback_file(&global).or(global.config);
    }
    let config =
        &if runs_without_configuration(&command) { Config::default() } else { Config::load(&overrides(&global))? };

    // A prefix is looked up among the updates of the configured clusters.
    out.audience.has_short_ids = !config.clusters.is_empty();
    // Repeating a `resume` that makes no offer would make none either.
    let is_plain_resume = matches!(command, CliCommand::Resume(_)) && requester.is_none();
    if out.audience.is_at_keyboard() && !config.standing_worker && !is_plain_resume {
        out.audience.reader = Reader::KeyboardWithOffers;
    }
    let out = &*out;
    let clock = SystemClock::start().in_zone(out.audience.zone());

    // The connection is opened lazily, because some subcommands do not need it.
    let connection = OnceCell::new();
    let log = || connection.get_or_try_init(|| async { store(config, "esdb-rollout") });
    let client = async || {
        Ok::<_, Failure>(Client { config, log: log().await?, clock: &clock, clients: Some(&Adapters), keyboard, out })
    };

    // `status` also works without a quorum, which a node that the update has stopped may be needed for.
    let is_resume = matches!(command, CliCommand::Resume(_));
    let advise = |failure: Failure| match failure.exit() {
        Exit::Unreachable if is_resume => {
            failure.with_remedy(text!("to see whether a node is down: {}", Suggestion::Bare("status")))
        }
        _ => failure,
    };

    if let Some(keyboard) = keyboard
        && let Some(asked) = requester
    {
        let client = client().await?;
        let control = Control { keyboard, yes, asked: &asked, client, reader: client.reader().into() };
        let Some(accepted) = Box::pin(control::execute(&control, command)).await.map_err(advise)? else {
            return Ok(Exit::Completed);
        };
        let client = Client { keyboard: if yes { None } else { Some(keyboard) }, ..client };
        return with_detached_output(run_accepted(accepted, asked, client, clock.clone())).await;
    }

    let select = async |named| Selection::new(named, client().await?).await;
    match command {
        CliCommand::Setup(args) => setup::run(&args, &global).await,
        CliCommand::Doctor(args) => doctor::run(&args, &global, &clock, out).await,
        CliCommand::Policy(args) => policy::run(&args, config).await,
        CliCommand::Completions(args) => completions::run(&args),
        CliCommand::Plan(args) => show_plan(args, log().await?, client().await?, clock.clone()).await,
        CliCommand::Start(args) => {
            // A session leader, such as the command of `ssh -t`, may be a script.
            let keyboard = keyboard.filter(|keyboard| !keyboard.leads_the_session());
            start::execute(args, |name| connect(name, config), Client { keyboard, ..client().await? }).await
        }
        CliCommand::Apply(args) => {
            let prepared = prepare_apply(&args, config, out, clock.clone()).await?;
            with_detached_output(run_apply(&args, prepared, config, keyboard, out)).await
        }
        CliCommand::Nodes(args) => nodes::run(&args, config, &clock, out).await,
        CliCommand::Status(args) => status::execute(args, client().await?).await,
        CliCommand::Watch(args) => watch::execute(args, client().await?).await,
        CliCommand::History(args) => history::run(args, client().await?).await,
        CliCommand::List(args) => list::execute(args, client().await?).await,
        CliCommand::Projections(args) => {
            let projections = store_projections(config)?;
            if matches!(args.command, projections::ProjectionsCommand::Deploy(_)) {
                require_consent(client().await?).await?;
            }
            projections::run(&args, &projections).await
        }
        CliCommand::Pause(args) => {
            steer::execute(&select(args.update).await?, SteeringCommand::Pause, None, args.asked).await
        }
        CliCommand::Resume(args) if args.after_failures => {
            require_consent(client().await?).await?;
            steer::resume_after_failures(args.asked, log().await?, &clock).await
        }
        CliCommand::Resume(args) => {
            let selection = select(args.update).await.map_err(advise)?;
            let exit = steer::execute(&selection, SteeringCommand::Resume, None, args.asked).await;
            if let Err(failure) = &exit {
                other_names::warn_after(failure, &selection).await;
            }
            exit.map_err(advise)
        }
        CliCommand::Cancel(args) => {
            steer::execute(&select(args.update).await?, SteeringCommand::Cancel, None, args.asked).await
        }
        CliCommand::Retry(args) => {
            let selection = select(args.update).await?;
            follow_up::execute(&follow_up::retry(&selection, args.asked).await?, &[], selection.client).await
        }
        CliCommand::Rollback(args) => {
            let selection = select(args.update).await?;
            let instruction = follow_up::rollback(&selection, args.in_window, args.asked).await?;
            follow_up::execute(&instruction, &selection.clusters, selection.client).await
        }
        CliCommand::Approve(args) => {
            steer::execute(&select(args.update).await?, SteeringCommand::Approve, args.answers, args.asked).await
        }
        CliCommand::Worker { args, serve } => run_worker(&args, &serve, config, clock.clone()).await,
        CliCommand::Init(args) => admin_commands::init(&args, config, keyboard, &clock).await,
        CliCommand::Grant(args) => admin_commands::grant(&args, config, keyboard).await,
        CliCommand::Rehearse(args) => rehearse::execute(&args).await,
        CliCommand::Sim(args) => sim::execute(&args).await,
        CliCommand::Freeze(args) => {
            require_consent(client().await?).await?;
            freeze::clock::freeze_and_compare(args, log().await?, client().await?).await
        }
        CliCommand::Thaw(args) => freeze::thaw(args, client().await?).await,
        CliCommand::Notify(args) => notify::execute(&args, config, &clock).await,
        CliCommand::Report(args) => report::execute(args, client().await?).await,
        CliCommand::Probe(args) => probe_writes(&args, config, keyboard, clock.clone()).await,
    }
}

/// `is_control` says that the command is a control command at a keyboard, which may run its update as `apply` does.
fn start_logging(command: &CliCommand, is_control: bool) -> Result<(), Failure> {
    match command {
        CliCommand::Worker { args, .. } => log_lines::begin(args.log_format, log_lines::OF_WORKERS),
        CliCommand::Apply(_) => log_lines::begin(LogFormat::Text, log_lines::OF_APPLY),
        CliCommand::Rehearse(args) => log_lines::begin(LogFormat::Text, args.log_filter()),
        CliCommand::Notify(_) => log_lines::begin(LogFormat::Text, log_lines::OF_NOTIFY),
        CliCommand::Sim(_) => log_lines::begin(LogFormat::Text, "warn"),
        _ if is_control => log_lines::begin(LogFormat::Text, log_lines::OF_APPLY),
        _ => log_lines::begin(LogFormat::Text, log_lines::OF_COMMANDS),
    }
}

/// Whether a subcommand must run even if the configuration is missing or invalid.
fn runs_without_configuration(command: &CliCommand) -> bool {
    matches!(
        command,
        CliCommand::Rehearse(_)
            | CliCommand::Sim(_)
            | CliCommand::Setup(_)
            | CliCommand::Doctor(_)
            | CliCommand::Completions(_)
    )
}

/// Gives `start` access to a cluster. `start` needs no AWS credentials, so it never prompts for them.
async fn connect(name: ClusterName, config: &Config) -> Result<(ClusterHandle, Arc<dyn Clock>), String> {
    let (cluster, fleet) = fleet_without_prompt(&name, config).await.map_err(|error| error.to_string())?;
    let handle = handle(cluster, fleet).map_err(|error| error.to_string())?;
    Ok((handle, Arc::new(SystemClock::start())))
}

async fn show_plan(
    args: plan::PlanArgs,
    log: &EventStoreLog,
    client: Client<'_>,
    clock: SystemClock,
) -> Result<Exit, Failure> {
    let config = client.config;
    let (submission, moved) = Box::pin(read_submission(&args.request, &args.operation, client)).await?;
    let spec = &submission.request.spec;
    let name = submission.request.cluster.clone();
    let cluster = plan::cluster_of(&submission, config)?;

    let fleet = fleet(cluster).await.map_err(|error| Failure::usage(error.message))?;
    load_credentials(&fleet).await;
    let own_machine = identify_own_machine(&fleet).await?;

    let probed = if spec.probe.is_some() { Some(&name) } else { None };
    let first_writes = async { first_write::warnings(first_writes(log, config, probed).await) };
    let cluster = handle(cluster, fleet.running_on(own_machine))?;
    let neighbours = neighbours(config, &name);
    if let Some(moved) = &moved {
        refuse_if_outdated(moved, &submission, &seen_types(&cluster, &submission.request).await, log).await?;
    }

    let target = PlanTarget { cluster: &cluster, neighbours: &neighbours };
    plan::show(
        &args,
        submission,
        target,
        permissions::check_for_plan(config, &name, log, client.out),
        first_writes,
        client,
        Arc::new(clock),
    )
    .await
}

/// The first writes of a command that uses the event store, and may run a probe against the cluster `probed`.
async fn first_writes(
    log: &dyn EventLog,
    config: &Config,
    probed: Option<&ClusterName>,
) -> Result<Vec<FirstWrite>, Failure> {
    let mut commands = Configured::of(config);
    if let Some(name) = probed
        && let Some(cluster) = config.clusters.get(name)
    {
        commands.clients.insert(name.clone(), Arc::new(client(cluster)?));
    }
    Ok(first_write::of_command(log, &candidates(config, &Adapters), probed, &commands).await?)
}

async fn run_worker(
    args: &WorkerArgs,
    serve: &ServeArgs,
    config: &Config,
    clock: SystemClock,
) -> Result<Exit, Failure> {
    let served = serve.access().map_err(Failure::invalid)?;
    let (mut worker, fleets) = build_worker(config, args, clock).await?;
    let guard = Arc::new(WriteGuard::new(worker.log.clone()));
    worker.log = guard.clone();
    let commands = Arc::new(Configured { clients: clients(config, &fleets)?, ..Configured::of(config) });
    for (cluster, fleet) in fleets {
        tokio::spawn(warn_if_temporary(cluster, fleet));
    }
    if let Some((listen, access)) = served {
        let known_commands = KnownCommands::of_worker(config, commands.clone());
        worker = crate::serve::beside(worker, config, known_commands, listen, access);
    }

    // Notifications run in their own task, so that a slow channel never delays an update.
    let (end, ending) = tokio::sync::watch::channel(false);
    let mut notify = config.notify.clone();
    if let Some(tokens) = &serve.tokens {
        notify.hide(tokens);
    }
    let notifier = notifier(notify, &mut worker)?;
    tokio::spawn(look_out_for_aws(worker.clone(), notifier.addressees.clone()));
    tokio::spawn(alert_for_bookings(worker.clone(), commands.clone(), config.scope(), notifier.addressees.clone()));
    let exit_alert = crate::notify::ExitAlert::new(worker.clone(), &notifier.addressees);
    let notifying = tokio::spawn(notifier.run_with(worker.clusters.clone(), ending));

    let lacking_consent = async {
        let write = guard.check(config).await;
        // Any other worker exits by itself, and names `init`.
        let would_write = args.from_beginning || guard.has_users().await;
        if would_write { write } else { None }
    };
    tokio::spawn(service::report_ready(worker.log.clone()));
    let ended = tokio::select! {
        biased;
        ended = worker::execute(args, worker, commands) => ended,
        // After a usage error, systemd does not restart the worker.
        Some(write) = lacking_consent => {
            let refusal = Failure::usage(format!("nothing was written, because {}", write.consequences()));
            Err(refusal.with_remedy(format!("to allow it, {}", write.key(config))))
        }
    };

    end.send_replace(true);
    if let Err(failure) = &ended
        && failure.exit() == Exit::Unreachable
    {
        exit_alert.send(&failure.to_string()).await;
    }
    if let Ok(Exit::Completed) = ended {
        // The next worker delivers any notifications that are still pending.
        let _ = tokio::time::timeout(NOTIFY_FLUSH_TIMEOUT, notifying).await;
    }
    ended
}

/// Runs an update while another thread writes the output.
async fn with_detached_output(running: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
    console::detach().map_err(Failure::other)?;
    let exit = running.await;
    console::attach().await;
    exit
}

/// Runs the update of a control command. Without working AWS credentials, it takes no lease.
async fn run_accepted(
    Accepted { update, cluster }: Accepted,
    asked: ByAndWhy,
    Client { config, keyboard, out, .. }: Client<'_>,
    clock: SystemClock,
) -> Result<Exit, Failure> {
    let prepare = async {
        let args = apply::ApplyArgs::offered(update, asked).map_err(Failure::invalid)?;
        let prepared = prepare_apply(&args, config, out, clock).await?;
        if let Some(fleet) = prepared.fleets.get(&cluster) {
            load_credentials(fleet).await;
            fleet.check_credentials().await.map_err(fleet_failure)?;
        }
        Ok((args, prepared))
    };
    let (args, prepared) = prepare.await.map_err(|failure: Failure| {
        let failure = failure.during("the command is stored, but this process cannot run the update");
        failure.with_remedy(text!("then run: {}", Suggestion::Run(update)))
    })?;
    run_apply(&args, prepared, config, keyboard, out).await
}

/// A task of `apply`, and a worker that manages only that task's cluster.
struct Prepared {
    task: apply::Task,
    worker: Worker,
    fleets: Fleets,
}

async fn prepare_apply(
    args: &apply::ApplyArgs,
    config: &Config,
    out: &Printer,
    clock: SystemClock,
) -> Result<Prepared, Failure> {
    let worker_args = WorkerArgs {
        name: None,
        max_concurrent_updates: Some(1),
        stop_after_failures: None,
        own_instance: args.own_instance.clone(),
        from_beginning: false,
        log_format: LogFormat::Text,
    };
    let mut worker = worker_without_clusters(config, &worker_args, clock)?;
    let task = apply::Task::read(args, Client { out, ..Client::new(config, &*worker.log, &*worker.clock) }).await?;
    let is_task_cluster = |cluster: &ClusterName| task.cluster() == Some(cluster);
    let fleets = add_clusters(&mut worker, config, worker_args.own_instance, is_task_cluster).await?;
    Ok(Prepared { task, worker, fleets })
}

async fn run_apply(
    args: &apply::ApplyArgs,
    Prepared { task, mut worker, fleets }: Prepared,
    config: &Config,
    keyboard: Option<&Keyboard>,
    out: &Printer,
) -> Result<Exit, Failure> {
    let commands = Arc::new(Configured { clients: clients(config, &fleets)?, ..Configured::of(config) });
    let mut notify = config.notify.clone();
    if let Some(request) = &args.request.from {
        notify.hide(request);
    }
    let notifications = Notifications::new(notifier(notify, &mut worker)?);
    let interrupts = apply::interrupts::listen_with_suspension(notifications.worker_starts.clone().notified_owned())?;

    let foreground = apply::Foreground { worker, commands, interrupts, fleets, notifications: Some(notifications) };
    let client = Client { keyboard, out, ..Client::new(config, &*foreground.worker.log, &*foreground.worker.clock) };
    Box::pin(apply::run_task(task, args, &foreground, client)).await
}

async fn probe_writes(
    args: &probe::ProbeArgs,
    config: &Config,
    keyboard: Option<&Keyboard>,
    clock: SystemClock,
) -> Result<Exit, Failure> {
    let name = cluster_or_only(args.cluster.as_deref(), config)?;
    let Some(cluster) = config.clusters.get(&name) else {
        return Err(Failure::usage(format!(
            "cluster {name} is not configured; correct --cluster, or add [clusters.{name}] with `seeds`"
        )));
    };

    let client = Arc::new(client(cluster)?);
    let store = Arc::new(store(config, "esdb-rollout probe")?);
    // Reports in the event store show that a probe has written to the cluster before.
    let has_probed = !cluster.allow_writes && store.read_last(&probe_stream(&name)).await?.is_some();
    let probed = if has_probed { None } else { Some(&name) };
    for write in first_writes(&*store, config, probed).await? {
        confirm(&write, config, keyboard).await?;
    }
    protect_if_new(&*store, config, &name).await?;
    probe::run(args, name, client, store, Arc::new(clock)).await
}

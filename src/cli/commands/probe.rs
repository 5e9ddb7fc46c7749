//! `probe`: measures a cluster's write availability by writing to it continuously, as an application does.

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::signal::unix::SignalKind;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::app::append::append_event;
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::cli::args::time::duration;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::output::format::Output;
use crate::cli::output::print::{note, print};
use crate::cli::signals;
use crate::config::default_worker_name;
use crate::domain::ids::ClusterName;
use crate::domain::words::count;
use crate::domain::writes::ProbedWrites;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::store::streams::probe_stream;
use crate::views::plain;
use crate::worker::{PROBE_REPORTED, Probe, ProbeReport, REPORT_EVERY, REPORTS_KEPT};

/// The refresh interval of the live status line.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout for sending the final report.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Options of `probe`.
#[derive(Args, Debug)]
#[command(after_help = "\
Run this where the cluster's clients run, from before an update until after it. It writes ten small events per second to
its own stream, which keeps the last 1000, and reads them back. The results are printed at the end. They are also
reported to the running update, if that was started with --probe or --max-write-gap.

The exit code is 1 if an acknowledged event is missing or duplicated, and 9 if no write was acknowledged.

Examples:
  esdb-rollout probe --cluster prod
  esdb-rollout probe --for 10m --output json")]
pub struct ProbeArgs {
    /// Cluster to write to [default: the only configured cluster]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Unique name of this probe [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Stop after this duration, such as 90, 15m or 2h [default: run until Ctrl-C]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
    pub time: Option<Duration>,
    /// Output format of the results
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// Periodically appends the probe's measurements to the event store, where a running update reads them.
struct Reporter {
    store: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    cluster: ClusterName,
    name: String,
    probe: Arc<Probe>,
    unreported: ProbedWrites,
    /// Whether the last report was written. A warning is printed only for the first failure in a row.
    last_report_ok: bool,
}

impl Reporter {
    async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        let stream = probe_stream(&self.cluster);
        while let Err(error) = self.store.set_max_count(&stream, REPORTS_KEPT).await {
            self.warn_once(&error.to_string());
            if timeout(REPORT_EVERY, stopped.wait_for(|stop| *stop)).await.is_ok() {
                return;
            }
        }

        loop {
            let is_final = timeout(REPORT_EVERY, stopped.wait_for(|stop| *stop)).await.is_ok();
            self.unreported.add(&self.probe.news());
            let report = ProbeReport::new(&self.name, self.unreported.clone(), is_final);
            match append_event(&*self.store, &*self.clock, &stream, PROBE_REPORTED, &report).await {
                Ok(()) => {
                    self.unreported = ProbedWrites::default();
                    self.last_report_ok = true;
                }
                Err(error) => self.warn_once(&error.to_string()),
            }
            if is_final {
                return;
            }
        }
    }

    fn warn_once(&mut self, error: &str) {
        if self.last_report_ok {
            self.last_report_ok = false;
            note(&plain(&format!("cannot report the probe's results to the event store, retrying: {error}")));
        }
    }
}

/// Summarises the measurements in one line.
fn line(seen: &ProbedWrites) -> String {
    let calls = count(usize::try_from(seen.errors).unwrap_or(usize::MAX), "failed call");
    format!(
        "{seen} (as seen from this machine, including its reconnection); {} acknowledged, {calls}",
        seen.acknowledged
    )
}

fn spinner() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {wide_msg}");
    ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
}

/// Writes to a cluster until `--for` expires or a signal arrives, then prints the results.
pub async fn run(
    args: &ProbeArgs,
    cluster: ClusterName,
    client: Arc<dyn EventLog>,
    store: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    let mut interrupt = signals::listen(SignalKind::interrupt())?;
    let mut terminate = signals::listen(SignalKind::terminate())?;

    let name = args.name.clone().unwrap_or_else(|| default_worker_name().0);
    let probe = Arc::new(Probe::start(client, clock.clone(), &name, fresh_id()));
    let (stop, stopped) = watch::channel(false);
    let reporter = Reporter {
        store,
        clock: clock.clone(),
        cluster,
        name,
        probe: probe.clone(),
        unreported: ProbedWrites::default(),
        last_report_ok: true,
    };
    let reporting = tokio::spawn(reporter.run(stopped));

    let live = std::io::stderr().is_terminal().then(spinner);
    let started = clock.now();
    loop {
        let pause = match args.time {
            Some(time) => time.saturating_sub(clock.now().since(started)).min(REFRESH_INTERVAL),
            None => REFRESH_INTERVAL,
        };
        if pause.is_zero() {
            break;
        }
        tokio::select! {
            () = sleep(pause) => {}
            Some(()) = interrupt.recv() => break,
            Some(()) = terminate.recv() => break,
        }
        if let Some(live) = &live {
            let problem = probe.trouble().map(|why| format!("; {why}")).unwrap_or_default();
            live.set_message(plain(&format!("{}{problem}", line(&probe.seen()))));
            live.tick();
        }
    }
    if let Some(live) = &live {
        live.finish_and_clear();
    }

    let seen = probe.seen();
    let problem = probe.trouble();
    stop.send_replace(true);
    if timeout(FINAL_REPORT_TIMEOUT, reporting).await.is_err() {
        note("timed out writing the final report to the event store; a running update may wait for this probe");
    }

    let results = match args.output {
        Output::Table => line(&seen),
        Output::Json => serde_json::to_string(&seen).map_err(Failure::other)?,
    };
    ignore_broken_pipe(print(&results))?;

    if seen.acknowledged == 0 {
        let why = problem.unwrap_or_else(|| "no response yet".into());
        return Err(Failure::unreachable(format!(
            "the cluster acknowledged no write: {why}; check its seeds and the user's permissions"
        )));
    }
    Ok(if seen.harm().is_some() { Exit::Other } else { Exit::Completed })
}

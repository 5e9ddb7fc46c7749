//! Follows an update until it ends or needs attention. `watch`, `start --wait` and `apply` share this display.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use tokio::signal::unix::{SignalKind, signal};

use crate::app::admissions::{SupersedeStatus, supersede_status};
use crate::app::tracked::Tracked;
pub use crate::cli::compat::entry_points::show;
use crate::cli::failure::{Failure, ignore_broken_pipe};
use crate::cli::heard::Pulse;
use crate::cli::{Output, note, print};
use crate::domain::ids::{Incarnation, NodeName, UpdateId};
use crate::domain::time::Moment;
use crate::exit::Exit;
use crate::lease::HEARTBEAT_EVERY;
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::event::NodeResult;
use crate::update::state::Holder;
use crate::views::notice::Severity;
use crate::views::plain;
use crate::views::timeline::Line;
use crate::views::trouble::{Account, Heard, STORE_AWAY, Trouble};
use crate::views::why::{NO_WORKER, Why};
use crate::worker::read_without_leader;

/// The interval between reads of the update's stream. It is short enough that users notice no delay.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long to wait for a worker to pick up the update before printing a warning.
const NO_WORKER_WARNING_DELAY: Duration = Duration::from_secs(10);

/// How long to keep following while the event store is unavailable. The store may be the cluster that is being updated,
/// so it can briefly have no leader, but no election takes this long.
const STORE_OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The options of [`follow`].
#[derive(Clone, Copy, Debug)]
pub struct Follow {
    /// The update to follow.
    pub update: UpdateId,
    /// The maximum time to follow it.
    pub timeout: Option<Duration>,
    /// Whether to keep following while the update needs attention.
    pub stay: bool,
    /// The format of the final status.
    pub output: Output,
    /// Whether events are printed to stdout as the command's output, instead of to stderr as progress.
    pub events_are_data: bool,
}

/// Follows an update until it ends or needs attention, prints its final status, and returns its exit code.
pub async fn follow(log: &dyn EventLog, clock: &dyn Clock, how: Follow) -> Result<Exit, Failure> {
    let mut interrupt = signal(SignalKind::interrupt())
        .map_err(|e| Failure::other(anyhow::Error::new(e).context("cannot listen for signals")))?;
    let mut follower = Follower::new(how, Tracked::read(log, clock, how.update).await?);
    let exit = follower.follow_until(log, clock, how, async { _ = interrupt.recv().await }).await?;
    follower.conclude(log, clock, exit).await?;
    Ok(exit)
}

/// Reads an update as it progresses, and displays it.
pub(super) struct Follower {
    pub tracked: Tracked,
    output: Output,
    display: UpdateDisplay,
    /// The number of events that have been displayed.
    shown: usize,
    outage: StoreOutage,
    supersede: SupersedeWait,
    monitor: HolderMonitor,
    /// Whether this process is ready to take over the lease. An unresponsive lease holder then needs no operator.
    pub is_standby: bool,
}

impl Follower {
    pub fn new(how: Follow, tracked: Tracked) -> Self {
        let (outage, supersede, monitor) = Default::default();
        let (output, display) = (how.output, UpdateDisplay::new(how));
        Self { tracked, output, display, shown: 0, outage, supersede, monitor, is_standby: false }
    }

    /// Displays the update until it ends or needs attention, the timeout expires, or `interrupted` completes. Returns
    /// the exit code.
    pub async fn follow_until(
        &mut self,
        log: &dyn EventLog,
        clock: &dyn Clock,
        how: Follow,
        interrupted: impl Future<Output = ()>,
    ) -> Result<Exit, Failure> {
        let (started, mut interrupted) = (clock.now(), std::pin::pin!(interrupted));
        let mut no_worker = NoWorkerWarning { since: started, reported: false };
        loop {
            self.show(log, clock).await?;
            let Follower { tracked, supersede, display, .. } = &*self;
            match Exit::of(tracked.state()) {
                Some(Exit::Waiting) if how.stay => {}
                Some(exit) => return Ok(exit),
                None => {}
            }
            let elapsed = clock.now().since(started);
            if how.timeout.is_some_and(|limit| elapsed >= limit) {
                return Ok(Exit::TimedOut);
            }
            let has_worker = tracked.state().holder.is_some() || supersede.waits() || supersede.is_unknown;
            if no_worker.should_report(has_worker, clock.now()) {
                display.note(&format!(
                    "no worker has picked up the update after {} s; check that a worker is configured for this event \
                     store and cluster, or start one: esdb-rollout worker",
                    NO_WORKER_WARNING_DELAY.as_secs()
                ));
            }
            let left = how.timeout.map_or(POLL_INTERVAL, |limit| POLL_INTERVAL.min(limit.saturating_sub(elapsed)));
            tokio::select! {
                () = tokio::time::sleep(left.max(Duration::from_millis(1))) => {}
                () = &mut interrupted => return Ok(Exit::Interrupted),
            }
            self.refresh(log, clock).await?;
        }
    }

    /// Prints the final status after [`Self::follow_until`], and explains an `exit` that is not the update's result.
    pub async fn conclude(&mut self, log: &dyn EventLog, clock: &dyn Clock, exit: Exit) -> Result<(), Failure> {
        self.finish(log, clock).await?;
        let continues = format!("the update continues; to watch it again: esdb-rollout watch {}", self.tracked.update);
        match exit {
            Exit::Interrupted => note(&continues),
            Exit::TimedOut => note(&format!("--timeout expired, and {continues}")),
            Exit::Other => note(
                "cannot read the rest of the update's history; if a newer version of esdb-rollout wrote it, use that \
                 version",
            ),
            _ => {}
        }
        Ok(())
    }

    /// Displays the new events and the current status.
    pub async fn show(&mut self, log: &dyn EventLog, clock: &dyn Clock) -> Result<(), Failure> {
        let history = &self.tracked.history;
        for recorded in history.recorded().iter().skip(self.shown) {
            self.display.event(&Line::in_history(recorded, history))?;
        }
        self.shown = history.recorded().len();
        let mut observed = self.observe(log, clock).await;
        if self.is_standby {
            observed.silent = None;
            self.monitor.reported.take_if(|(code, _)| *code == NO_WORKER);
        }
        if let Some(why) = observed.held_back.as_ref().filter(|_| self.supersede.should_report()) {
            self.display.note(&plain(&why.line()));
        }
        self.show_status(&observed, clock);
        Ok(())
    }

    /// Reads the new events.
    ///
    /// # Errors
    /// Fails if the event store refuses the read, or has been unavailable for longer than an election takes.
    pub async fn refresh(&mut self, log: &dyn EventLog, clock: &dyn Clock) -> Result<(), Failure> {
        let read_at = clock.now();
        let Err(error) = self.tracked.catch_up(log, clock).await else {
            if self.outage.end() {
                self.display.note("the event store is available again");
            }
            return Ok(());
        };
        self.outage.record(error, read_at, clock.now(), &self.display)?;
        // Without a leader, the nodes that still respond can report which nodes are down.
        let read = read_without_leader(log, clock, self.tracked.update, self.outage.duration(clock.now())).await;
        if let Some((.., observed)) = read {
            self.show_status(&observed, clock);
        }
        Ok(())
    }

    /// How long the update has been unreadable, or `None` if the last read succeeded.
    pub fn outage(&self, now: Moment) -> Option<Duration> {
        self.outage.since.map(|since| now.since(since))
    }

    /// Prints a message without disturbing the live display.
    pub fn note(&self, text: &str) {
        self.display.note(text);
    }

    /// Removes the live display from the terminal.
    pub fn close_display(&self) {
        self.display.finish();
    }

    /// Removes the live display, and prints the final status.
    pub async fn finish(&mut self, log: &dyn EventLog, clock: &dyn Clock) -> Result<(), Failure> {
        self.close_display();
        let observed = self.observe(log, clock).await;
        ignore_broken_pipe(show_account(&self.tracked.account(&observed, clock), self.output))
    }

    /// Collects what the update's own stream does not show.
    async fn observe(&mut self, log: &dyn EventLog, clock: &dyn Clock) -> Heard {
        let held_back = self.supersede.held_back(log, clock, &self.tracked).await;
        let mut observed = self.monitor.poll(log, clock, &self.tracked).await;
        observed.held_back = held_back;
        observed
    }

    fn show_status(&mut self, observed: &Heard, clock: &dyn Clock) {
        let account = self.tracked.account(observed, clock);
        if let Some(message) = self.monitor.status_change(&account, self.tracked.state().holder.as_ref()) {
            self.display.note(&message);
        }
        self.display.account(&account, clock.wall());
    }
}

/// Prints an update's status, including any problem that needs attention.
pub fn show_account(account: &Account, output: Output) -> Result<(), Failure> {
    match output {
        Output::Table => print(&account.to_string()),
        Output::Json => print(&serde_json::to_string(account).map_err(Failure::other)?),
    }
}

/// Monitors the heartbeats of the update's lease holder.
#[derive(Default)]
struct HolderMonitor {
    pulse: Option<Pulse>,
    polled: Option<Moment>,
    /// The code of the last observed problem that was printed, and the lease holder at that time.
    reported: Option<(String, Option<Incarnation>)>,
}

impl HolderMonitor {
    /// Returns the lease holder's health, reading its heartbeat at most once per heartbeat interval.
    async fn poll(&mut self, log: &dyn EventLog, clock: &dyn Clock, tracked: &Tracked) -> Heard {
        let now = clock.now();
        let holder = tracked.state().holder.as_ref().filter(|_| tracked.state().end.is_none());
        let Some(holder) = holder else {
            self.pulse = None;
            return Heard::default();
        };
        let same = self.pulse.take().filter(|pulse| pulse.is_of(holder));
        let mut pulse = same.unwrap_or_else(|| {
            self.polled = None;
            Pulse::of(holder, now)
        });
        if self.polled.is_none_or(|at| now.since(at) >= HEARTBEAT_EVERY) {
            self.polled = Some(now);
            pulse.look(log, clock).await;
        }
        let liveness = pulse.heard(clock.now());
        self.pulse = Some(pulse);
        liveness
    }

    /// Returns a message for a problem that no event records, such as an unresponsive worker. There is one message when
    /// the problem appears, and one when the worker responds again or another worker takes over.
    fn status_change(&mut self, account: &Account, holder: Option<&Holder>) -> Option<String> {
        let problem = account.trouble.as_ref().filter(|trouble| trouble.is_heard());
        let incarnation = holder.map(|holder| holder.incarnation);
        let was = std::mem::replace(&mut self.reported, problem.map(|trouble| (trouble.why.code.clone(), incarnation)));
        match (problem, was) {
            (Some(trouble), was) if was.as_ref().is_none_or(|(code, _)| *code != trouble.why.code) => {
                Some(plain(&trouble.line()))
            }
            (None, Some((code, previous))) if code != STORE_AWAY && account.progress.verdict == "running" => {
                Some(match holder.filter(|_| incarnation != previous) {
                    Some(holder) => plain(&format!("worker {} took over the update", holder.worker)),
                    None => "the worker is responding again".to_owned(),
                })
            }
            (_, _) => None,
        }
    }
}

/// Tracks how long the update has had no worker. If it supersedes another update, the time spent waiting for that
/// update to end does not count.
struct NoWorkerWarning {
    since: Moment,
    reported: bool,
}

impl NoWorkerWarning {
    /// Returns `true` once, when the warning is due.
    fn should_report(&mut self, has_worker: bool, now: Moment) -> bool {
        if has_worker {
            self.since = now;
        }
        let is_due = !self.reported && now.since(self.since) >= NO_WORKER_WARNING_DELAY;
        self.reported |= is_due;
        is_due
    }
}

/// Tracks what a superseding request is waiting for.
#[derive(Default)]
struct SupersedeWait {
    seen: Option<SupersedeStatus>,
    /// Whether the last read failed.
    is_unknown: bool,
    /// The status of the predecessor when the last message was printed.
    reported: Option<(bool, Option<String>)>,
}

impl SupersedeWait {
    async fn held_back(&mut self, log: &dyn EventLog, clock: &dyn Clock, tracked: &Tracked) -> Option<Why> {
        let polled = supersede_status(log, clock, tracked.update, tracked.state()).await;
        self.is_unknown = polled.is_err();
        match polled {
            Ok(status) => self.seen = status,
            // The main loop reads the update's own stream, and reports the outage from there.
            Err(error) => tracing::debug!(%error, "cannot read what the update is waiting for"),
        }
        self.seen.as_ref().map(|status| status.why.clone())
    }

    fn waits(&self) -> bool {
        self.seen.as_ref().is_some_and(|status| status.why.code != NO_WORKER)
    }

    fn should_report(&mut self) -> bool {
        let predecessor = self.seen.as_ref().filter(|_| self.waits()).and_then(|status| status.predecessor.clone());
        predecessor.is_some() && std::mem::replace(&mut self.reported, predecessor) != self.reported
    }
}

/// Tracks how long this process has been unable to reach the event store.
#[derive(Default)]
struct StoreOutage {
    since: Option<Moment>,
}

impl StoreOutage {
    fn end(&mut self) -> bool {
        self.since.take().is_some()
    }

    fn duration(&self, now: Moment) -> Duration {
        self.since.map_or(Duration::ZERO, |since| now.since(since))
    }

    fn record(
        &mut self,
        error: ReadError,
        read_at: Moment,
        now: Moment,
        display: &UpdateDisplay,
    ) -> Result<(), Failure> {
        if let ReadError::Denied { .. } | ReadError::Refused { .. } = error {
            self.since.get_or_insert(read_at);
            return Err(Failure::from(error));
        }
        match self.since {
            None => {
                self.since = Some(read_at);
                display.note(&format!("{error}; retrying"));
                Ok(())
            }
            Some(since) if now.since(since) < STORE_OUTAGE_TIMEOUT => Ok(()),
            Some(since) => {
                let what = format!("the event store has been unavailable for {} s", now.since(since).as_secs());
                Err(Failure::from(error).during(what))
            }
        }
    }
}

/// Displays progress while the update runs.
enum UpdateDisplay {
    /// A live terminal display: a headline, the reason for waiting, and one line per node.
    Live { area: MultiProgress, headline: ProgressBar, waiting: ProgressBar, nodes: BTreeMap<NodeName, ProgressBar> },
    /// One line per event.
    Lines { data: bool },
}

fn bar(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
    ProgressBar::new_spinner().with_style(style)
}

impl UpdateDisplay {
    fn new(how: Follow) -> Self {
        let is_terminal = std::io::stderr().is_terminal() && std::io::stdout().is_terminal();
        if is_terminal && how.output == Output::Table {
            let area = MultiProgress::new();
            let headline = area.add(bar("{spinner} {wide_msg}"));
            headline.enable_steady_tick(Duration::from_millis(120));
            // `msg` instead of `wide_msg`, because a remedy may span several lines and must not be truncated.
            let waiting = area.add(bar("  {msg}"));
            Self::Live { area, headline, waiting, nodes: BTreeMap::new() }
        } else {
            Self::Lines { data: how.events_are_data && how.output == Output::Table }
        }
    }

    fn event(&self, line: &Line) -> Result<(), Failure> {
        match self {
            Self::Live { .. } => Ok(()),
            Self::Lines { data: true } => print(&line.to_string()),
            Self::Lines { data: false } => {
                note(&line.to_string());
                Ok(())
            }
        }
    }

    fn account(&mut self, Account { progress, trouble, status, .. }: &Account, now: jiff::Timestamp) {
        let Self::Live { area, headline, waiting, nodes } = self else { return };
        headline.set_message(progress.headline());
        let waits = trouble.as_ref().map(Trouble::line).or_else(|| progress.waiting.as_ref().map(Why::line));
        let failure = progress.task_failure.iter().map(|failure| failure.message.clone());
        let shown = trouble.as_ref().map(|trouble| &trouble.key);
        let warnings =
            status.notices.iter().filter(|notice| notice.severity != Severity::Info && Some(&notice.key) != shown);
        let warnings = warnings.map(|notice| notice.advice(now));
        let lines: Vec<String> = failure.chain(waits).chain(warnings).map(|line| plain(&line)).collect();
        waiting.set_message(lines.join("\n  "));
        waiting.tick();
        for node in &progress.nodes {
            let line = nodes.entry(node.name.clone()).or_insert_with(|| area.add(bar("  {prefix} {wide_msg}")));
            let mark = match node.result {
                NodeResult::Updated | NodeResult::Skipped => '✓',
                NodeResult::RolledBack | NodeResult::Failed => '✗',
                NodeResult::Pending if progress.in_hand.as_ref() == Some(&node.name) => '▶',
                NodeResult::Pending => '·',
            };
            line.set_prefix(format!("{mark} {:<12}", plain(node.name.as_str())));
            line.set_message(node.line());
            line.tick();
        }
    }

    fn note(&self, text: &str) {
        match self {
            // An error means that the terminal is gone, so there is nowhere to report it.
            Self::Live { area, .. } => drop(area.println(text)),
            Self::Lines { .. } => note(text),
        }
    }

    fn finish(&self) {
        if let Self::Live { area, headline, waiting, nodes } = self {
            headline.finish_and_clear();
            waiting.finish_and_clear();
            nodes.values().for_each(ProgressBar::finish_and_clear);
            drop(area.clear());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_no_worker_warning_waits_for_the_superseded_update_to_end() {
        let at = |seconds| Moment(Duration::from_secs(seconds));
        let mut no_worker = NoWorkerWarning { since: at(0), reported: false };
        // The superseded update takes ten minutes to end. Only then does the timeout start.
        assert!((1..600).all(|second| !no_worker.should_report(true, at(second))));
        assert!((600..609).all(|second| !no_worker.should_report(false, at(second))));
        let reported: Vec<u64> = (609..700).filter(|second| no_worker.should_report(false, at(*second))).collect();
        assert_eq!(reported, [609], "once");
    }
}

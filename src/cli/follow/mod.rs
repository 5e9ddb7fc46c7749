//! Follows an update until it ends or needs attention. `watch`, `start --wait` and `apply` share this display.
//!
//! The session only publishes a `View`. The live lines are redrawn from it every second, even while a read hangs.

mod reminder;
pub(super) mod response;

use std::sync::OnceLock;
use std::time::Duration;

use tokio::signal::unix::SignalKind;
use tokio::sync::watch;

use crate::app::failure::Failure;
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::follow::reminder::Reminder;
use crate::cli::follow::response::without_a_worker;
use crate::cli::output::display::{UpdateDisplay, silence_line};
use crate::cli::output::format::Output;
use crate::cli::output::print::note;
use crate::cli::signals;
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{Incarnation, UpdateId};
use crate::domain::reason::{
    CLUSTER_BUSY, FROZEN, NO_WORKER, NOT_BEGUN, STORE_AWAY, WAITS_FOR_ROOM, WAITS_FOR_SUPERSEDED,
};
use crate::domain::time::Moment;
use crate::exit::Exit;
use crate::foreground::{Ending, Goal, Reason, Wait};
use crate::lease::HEARTBEAT_EVERY;
use crate::lifecycle::limits::TAKE_OVER_QUIET;
use crate::lifecycle::state::{Holder, Verdict};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::status::{Intervals, Predecessor, StatusReader, read_without_leader};
use crate::store::tracked::Tracked;
use crate::views::live::LiveFacts;
use crate::views::timeline::log_line;
use crate::views::trouble::{LiveObservations, UpdateStatus, is_observed};
use crate::views::why::Why;
use crate::views::{Suggestion, Text, text};
use crate::worker::session::{Heartbeats, Options, Session, View};

/// How long to wait for a worker to pick up the update before printing a warning.
const NO_WORKER_WARNING_DELAY: Duration = Duration::from_secs(10);

/// The interval at which the live display is redrawn while nothing new can be read.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

const INTERVALS: Intervals = Intervals { heartbeat: HEARTBEAT_EVERY, other_streams: Duration::from_secs(5) };

/// `apply` usually picks its update up within this time, and then never needs to read the queue.
const STANDBY_DELAY: Duration = Duration::from_secs(5);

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

/// Follows an update until it ends or needs attention, prints its final status, and returns its exit code. The final
/// status of an unfinished update includes a poll of its cluster.
pub(crate) async fn follow(client: Client<'_>, how: Follow) -> Result<Exit, Failure> {
    let Client { log, clock, .. } = client;
    let mut interrupt = signals::listen(SignalKind::interrupt())?;
    let tracked = Tracked::read(log, clock, how.update).await?;

    let heartbeats = Heartbeats::new(None, clock.now());
    let interrupted = OnceLock::new();
    let mut session = Session::new((how.update, tracked.history.clone()), (log, clock), &heartbeats, None);
    let mut follower = Follower::new(how, tracked, client);
    let view = session.view();

    let deadline = how.timeout.map(|limit| clock.now().after(limit));
    let options = Options { goal: Goal::Watch, stays: how.stay, deadline };
    let listen = async {
        interrupt.recv().await;
        interrupted.get_or_init(|| "Ctrl-C");
        std::future::pending().await
    };
    let ending = tokio::select! {
        biased;
        never = listen => never,
        ending = session.run(options, || interrupted.get().copied()) => ending,
        never = heartbeats.monitor(log, clock) => match never {},
        failure = follower.show_changes(view.clone()) => return Err(failure),
    };

    let view = view.borrow().clone();
    follower.show_events(&view)?;
    if ending == Ending::StoreLost {
        return Err(store_lost(&view, clock));
    }
    follower.read_at_exit(ending == Ending::NeedsOperator, false).await;
    let poll = client.for_status(&follower.tracked, &follower.reader).await;
    let (account, mut notes) = follower.finish(poll.as_ref()).await;

    let unfinished = text!("the update has not ended; to watch it again: {}", Suggestion::Watch(how.update));
    match ending {
        Ending::Interrupted => notes.push(unfinished),
        Ending::TimedOut => notes.push(text!("--timeout expired, and {}", unfinished)),
        Ending::Unreadable => notes.push(UNREADABLE.into()),
        _ => {}
    }
    ignore_broken_pipe(client.out.status(account, notes, how.output))?;
    Ok(Exit::of_ending(ending))
}

/// The explanation of [`Ending::Unreadable`].
pub(crate) const UNREADABLE: &str =
    "cannot read the rest of the update's history; if a newer version of esdb-rollout wrote it, use that version";

/// The error for [`Ending::StoreLost`].
pub(crate) fn store_lost(view: &View, clock: &dyn Clock) -> Failure {
    match view.outage.clone() {
        Some((since, error @ ReadError::Unavailable { .. })) => Failure::from(error).during(format!(
            "this machine has been unable to read the update for {} s",
            clock.now().since(since).as_secs()
        )),
        Some((_, error)) => Failure::from(error),
        None => Failure::unreachable("this machine was unable to read the update for too long"),
    }
}

/// Displays what a session reads.
pub(crate) struct Follower<'a> {
    client: Client<'a>,
    pub tracked: Tracked,
    pub display: UpdateDisplay,
    /// The number of events that have been displayed.
    shown: usize,
    /// Whether an outage of the event store has been reported, and its end has not.
    has_outage: bool,
    reader: StatusReader,
    /// Whether the steps are for this login. A program may pass JSON on, and `apply` has shown that it may write.
    tests_login: bool,
    first_polled_at: Option<Moment>,
    /// The last reason that was printed for why the update has no worker.
    reported_wait: Option<ReportedWait>,
    problems: HolderProblems,
    live: LiveStatus,
}

/// What the live display needs besides the update's events.
#[derive(Default)]
struct LiveStatus {
    /// The reader as of its last poll, which the display uses while the next one lasts.
    reader: StatusReader,
    /// Whether this process is ready to run the update. A missing worker then needs no operator.
    is_standby: bool,
    /// `None` with the live display, also while a question replaces it.
    reminder: Option<Reminder>,
    /// What `apply` waits for.
    waits: Option<watch::Receiver<Vec<Text>>>,
}

impl LiveStatus {
    /// Draws the status as of now, and returns it.
    fn draw(&mut self, display: UpdateDisplay, tracked: &Tracked, view: &View, client: Client<'_>) -> UpdateStatus {
        let clock = client.clock;
        let silence = view.outage.as_ref().map(|(since, _)| clock.now().since(*since));
        if let Some(silence) = silence {
            let store_away = &mut self.reader.heard.store_away;
            *store_away = Some(silence.as_secs_f64().max(store_away.unwrap_or_default()));
        }

        let mut account = self.reader.status(tracked, None, clock);
        if self.is_standby {
            account.progress.waiting.take_if(|why| why.code == NO_WORKER);
        }

        let continues_in = match &view.history.state().holder {
            Some(holder) if view.waits.contains(&Wait::Quiet) => {
                TAKE_OVER_QUIET.saturating_sub(clock.now().since(holder.seen))
            }
            Some(_) | None => Duration::ZERO,
        };
        let live = LiveFacts {
            silence: silence.map(|silence| silence_line(tracked, silence, clock.wall())),
            continues_in,
            is_recovering: view.waits.contains(&Wait::Node(Reason::Recovering)),
        };
        if let Some(reminder) = &mut self.reminder
            && reminder.is_due(tracked.history.next_revision(), clock.now())
        {
            client.note(reminder::line(&account, live.silence.as_ref()));
        }
        let waits = self.waits.as_ref().map(|waits| waits.borrow().clone()).unwrap_or_default();
        display.draw_status(&account, &live, &waits, client.out);
        account
    }

    /// Awaits `work`, and keeps the display's clocks or the reminders running meanwhile.
    async fn redrawing<T>(
        &mut self,
        display: UpdateDisplay,
        tracked: &Tracked,
        view: &watch::Receiver<View>,
        client: Client<'_>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            let until_reminder = self.reminder.as_ref().map(|reminder| reminder.time_left(client.clock.now()));
            let interval = until_reminder.unwrap_or_default().max(REDRAW_INTERVAL);
            if let Ok(result) = tokio::time::timeout(interval, &mut work).await {
                return result;
            }
            if !tracked.is_empty() {
                let view = view.borrow().clone();
                self.draw(display, tracked, &view, client);
            }
        }
    }
}

impl<'a> Follower<'a> {
    pub fn new(how: Follow, tracked: Tracked, client: Client<'a>) -> Self {
        let display = UpdateDisplay::new(how.output, how.events_are_data);
        let reminder = matches!(display, UpdateDisplay::Lines { .. }).then(Reminder::default);
        let reader = StatusReader::new(client.config.scope(), INTERVALS).read_by(&client.out.audience);
        Self {
            client,
            tracked,
            display,
            shown: 0,
            has_outage: false,
            reader: reader.clone(),
            tests_login: how.output == Output::Table,
            first_polled_at: None,
            reported_wait: None,
            problems: HolderProblems::default(),
            live: LiveStatus { reader, reminder, ..LiveStatus::default() },
        }
    }

    /// A follower for `apply`, which shows only the events that come after `tracked`.
    pub fn standby(how: Follow, tracked: Tracked, client: Client<'a>) -> Self {
        let mut follower = Self::new(how, tracked, client);
        follower.tests_login = false;
        follower.shown = follower.tracked.history.recorded().len();
        follower.live.is_standby = true;
        follower
    }

    /// Adds these lines to the live display, while they last.
    pub fn show_waits(&mut self, waits: watch::Receiver<Vec<Text>>) {
        self.live.waits = Some(waits);
    }

    /// Displays each change of `view`. Returns only if stdout fails.
    pub async fn show_changes(&mut self, mut view: watch::Receiver<View>) -> Failure {
        let clock = self.client.clock;
        let mut no_worker = NoWorkerWarning { since: clock.now(), reported: self.live.is_standby };
        view.mark_unchanged();
        let newest = view.clone();

        while self.live.redrawing(self.display, &self.tracked, &newest, self.client, view.changed()).await.is_ok() {
            let latest = view.borrow_and_update().clone();
            if let Err(failure) = self.show_events(&latest) {
                return failure;
            }
            self.show_state(&latest, &newest).await;

            let tracked = &self.tracked;
            let is_explained = self.reader.heard.held_back.as_ref().is_some_and(|why| why.code != NO_WORKER);
            let is_booked = tracked.booking().is_some_and(|booking| booking.request.starts_after(clock.wall()));
            let has_worker = tracked.state().holder.is_some() || is_explained || is_booked || latest.outage.is_some();
            if no_worker.should_report(has_worker, clock.now()) {
                self.client.note(text!(
                    "no worker has picked up the update after {} s; check that a worker is configured for this event \
                     store and cluster, or start one: {}",
                    NO_WORKER_WARNING_DELAY.as_secs().to_string(),
                    Suggestion::Bare("worker")
                ));
                self.client.note(without_a_worker(tracked.update));
            }
        }
        std::future::pending().await
    }

    /// Displays the new events.
    pub fn show_events(&mut self, view: &View) -> Result<(), Failure> {
        if view.history.next_revision() != self.tracked.history.next_revision() {
            self.tracked.history.clone_from(&view.history);
        }
        let history = &self.tracked.history;
        for recorded in history.recorded().iter().skip(self.shown) {
            self.display.print_event(log_line(recorded, history), self.client.out)?;
        }
        self.shown = history.recorded().len();
        Ok(())
    }

    async fn show_state(&mut self, view: &View, newest: &watch::Receiver<View>) {
        let client @ Client { log, clock, .. } = self.client;
        self.report_outage_change(view);

        let Self { tracked, display, reader, tests_login, first_polled_at, reported_wait, live, .. } = self;
        let is_new = clock.now().since(*first_polled_at.get_or_insert(clock.now())) < STANDBY_DELAY;
        let supersedes = tracked.state().request.as_ref().is_some_and(|request| request.supersedes.is_some());
        let is_about_to_run = live.is_standby && is_new && tracked.state().holder.is_none() && !supersedes;
        let is_live = matches!(display, UpdateDisplay::Live);
        let reading = async {
            match &view.outage {
                Some((since, error)) => reader.replace(during_outage(tracked, error, *since, log, clock).await),
                None if is_about_to_run => {}
                None => reader.poll_or_log(tracked, log, clock).await,
            }
            let shows_steps = is_live || reader.heard.silent.is_some();
            if *tests_login && shows_steps && view.outage.is_none() {
                reader.status_for_login(tracked, None, log, clock).await;
            }
        };
        live.redrawing(*display, tracked, newest, client, Box::pin(reading)).await;

        live.reader = reader.clone();
        if live.is_standby {
            // This process is ready to run the update, so what holds back a standing worker does not matter.
            live.reader.heard.silent = None;
            let blocks_any_worker = [WAITS_FOR_ROOM, WAITS_FOR_SUPERSEDED, CLUSTER_BUSY, FROZEN];
            live.reader.heard.held_back.take_if(|why| !blocks_any_worker.contains(&&*why.code));
        }
        if let Some(message) = ReportedWait::change(reported_wait, &live.reader) {
            client.note(message);
        }

        let newest = newest.borrow().clone();
        let account = live.draw(*display, tracked, &newest, client);
        if let Some(message) = self.problems.status_change(&account, tracked.state().holder.as_ref(), clock.wall()) {
            client.note(message);
        }
    }

    /// Reports the start or the end of an outage of the event store.
    fn report_outage_change(&mut self, view: &View) {
        match &view.outage {
            Some((_, error)) if !self.has_outage => note(&format!("{error}; retrying")),
            None if self.has_outage => {
                self.reader.replace(LiveObservations::default());
                self.live.reader = self.reader.clone();
                note("the event store is available again");
            }
            _ => {}
        }
        self.has_outage = view.outage.is_some();
    }

    /// Removes the live display, and reads the final status. With `settles`, it waits until the lease holder is known
    /// to be alive or dead.
    pub async fn read_at_exit(&mut self, settles: bool, is_left_unattended: bool) {
        let Client { log, clock, .. } = self.client;
        self.display.close();
        // The exit does not wait for an event store that is unavailable.
        if self.has_outage {
            return self.give_up(is_left_unattended);
        }

        if is_left_unattended {
            self.reader.leave_unattended();
        }
        if settles {
            self.reader.read_or_log(&self.tracked, log, clock).await;
        } else {
            self.reader.poll_or_log(&self.tracked, log, clock).await;
        }
    }

    /// Makes the final status that of the stream alone, without another read.
    pub fn give_up(&mut self, is_left_unattended: bool) {
        let standing = std::mem::take(&mut self.reader.heard.standing);
        self.reader.replace(LiveObservations::default());
        self.reader.heard.standing = standing;
        if is_left_unattended {
            self.reader.leave_unattended();
        }
    }

    /// The status as it was last read.
    pub fn status(&self) -> UpdateStatus {
        self.reader.status(&self.tracked, None, self.client.clock)
    }

    /// The final status, and its notes.
    pub async fn finish(&mut self, poll: Option<&ClusterPoll>) -> (UpdateStatus, Vec<Text>) {
        let Client { log, clock, .. } = self.client;
        if self.tests_login && !self.has_outage {
            self.reader.status_for_login(&self.tracked, poll, log, clock).await;
        }
        let kept_nodes = if self.has_outage { Vec::new() } else { self.client.kept_nodes(&self.tracked).await };
        (self.reader.status(&self.tracked, poll, clock), kept_nodes)
    }
}

/// What can be observed while the update cannot be read.
async fn during_outage(
    tracked: &Tracked,
    error: &ReadError,
    since: Moment,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> LiveObservations {
    let lasted = clock.now().since(since);
    if let ReadError::Denied { .. } = error {
        return LiveObservations::with_denial(lasted, error.to_string());
    }
    // Without a leader, the nodes that still respond can report which nodes are down.
    let read = read_without_leader(log, clock, tracked.update, lasted).await;
    read.map(|(_, observed)| observed).unwrap_or_default()
}

impl Drop for Follower<'_> {
    fn drop(&mut self) {
        self.display.close();
    }
}

/// The problems of the lease holder that have been printed.
#[derive(Default)]
struct HolderProblems {
    /// The last one, until it is resolved.
    reported: Option<ReportedProblem>,
}

struct ReportedProblem {
    code: String,
    /// The lease holder at that time.
    incarnation: Option<Incarnation>,
}

impl HolderProblems {
    /// Returns a message for a problem that no event records, such as an unresponsive worker. There is one message when
    /// the problem appears, and one when the worker responds again or another worker takes over.
    fn status_change(&mut self, account: &UpdateStatus, holder: Option<&Holder>, now: jiff::Timestamp) -> Option<Text> {
        let problem = account.problem().filter(|problem| is_observed(&problem.code));
        let incarnation = holder.map(|holder| holder.incarnation);
        let previous = self.reported.take();
        self.reported = problem.map(|problem| ReportedProblem { code: problem.code.clone(), incarnation });

        if let Some(problem) = problem {
            let is_new = previous.is_none_or(|previous| previous.code != problem.code);
            return is_new.then(|| problem.advice(now));
        }

        let resolved = previous?;
        if resolved.code == STORE_AWAY || account.progress.verdict != Verdict::Running {
            return None;
        }
        match holder {
            Some(holder) if incarnation != resolved.incarnation => {
                Some(text!("worker {} took over the update", holder.worker.as_str()))
            }
            _ => Some("the worker is responding again".into()),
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

/// Identifies why an update has no worker. The words about a predecessor change with time, so they do not count.
#[derive(PartialEq)]
enum ReportedWait {
    Predecessor(Predecessor),
    Other(Why),
}

impl ReportedWait {
    /// Returns a message once for each reason.
    fn change(reported: &mut Option<Self>, reader: &StatusReader) -> Option<Text> {
        let why = reader.heard.held_back.as_ref().filter(|why| ![NO_WORKER, NOT_BEGUN].contains(&&*why.code))?;
        let wait = reader.predecessor().cloned().map_or_else(|| Self::Other(why.clone()), Self::Predecessor);
        if reported.as_ref() == Some(&wait) {
            return None;
        }
        *reported = Some(wait);

        if why.code != WAITS_FOR_ROOM {
            return Some(why.line());
        }
        Some(text!("{}; to see those updates: {}", why.line(), Suggestion::Bare("list")))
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

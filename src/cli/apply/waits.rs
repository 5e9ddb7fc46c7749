//! Tells the user what `apply` is waiting for.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;

use crate::cli::display::UpdateDisplay;
use crate::domain::ids::UpdateId;
use crate::domain::time::Moment;
use crate::foreground::{LISTEN_FOR, Reason, Wait};
use crate::lease::LEASE;
use crate::ports::Clock;
use crate::update::event::AssignedBecause;
use crate::update::limits::TAKE_OVER_QUIET;
use crate::views::plain;
use crate::worker::session::View;

/// A wait that ends within this time is not mentioned.
pub(super) const BRIEF: Duration = Duration::from_secs(1);

const STANDING_WORKER_LOST: &str = "\
No standing worker is sending heartbeats, so this process will run the update. From now on, Ctrl-C and --timeout bring \
the current node back and pause the update.";

pub(super) fn listening() -> String {
    format!("listening for a standing worker, which takes up to {} s", LISTEN_FOR.as_secs())
}

pub(super) struct WaitReporter {
    update: UpdateId,
    display: UpdateDisplay,
    /// The current waits, each with the time at which it is due to be reported, until it has been.
    waits: Vec<(Wait, Option<Moment>)>,
    held_lease: bool,
    had_standing_worker: bool,
}

impl WaitReporter {
    pub fn new(update: UpdateId, display: &UpdateDisplay) -> Self {
        Self { update, display: display.clone(), waits: Vec::new(), held_lease: false, had_standing_worker: false }
    }

    /// Reports each wait once.
    pub async fn report(&mut self, view: watch::Receiver<View>, clock: &dyn Clock) -> Infallible {
        self.report_only(view, clock, |_| true).await
    }

    /// Reports only that this process is bringing a node back.
    pub async fn report_recoveries(&mut self, view: watch::Receiver<View>, clock: &dyn Clock) -> Infallible {
        self.report_only(view, clock, |wait| matches!(wait, Wait::Node(_) | Wait::StoppedNode)).await
    }

    async fn report_only(
        &mut self,
        mut view: watch::Receiver<View>,
        clock: &dyn Clock,
        is_wanted: impl Fn(Wait) -> bool,
    ) -> Infallible {
        view.mark_unchanged();
        while view.changed().await.is_ok() {
            let (view, now) = (view.borrow_and_update().clone(), clock.now());
            self.report_changes(&view);
            let waits = view.waits.iter().copied().filter(|wait| is_wanted(*wait)).map(|wait| {
                let first = now.after(if matches!(wait, Wait::Node(_)) { Duration::ZERO } else { BRIEF });
                let due = self.waits.iter().find(|(known, _)| *known == wait).map_or(Some(first), |(_, due)| *due);
                if due.is_some_and(|due| due <= now) {
                    self.display.note(&plain(&self.message(wait, &view)));
                }
                (wait, due.filter(|due| *due > now))
            });
            self.waits = waits.collect();
        }
        std::future::pending().await
    }

    /// Reports that this process has become responsible for the update.
    fn report_changes(&mut self, view: &View) {
        let state = view.history.state();
        if std::mem::replace(&mut self.had_standing_worker, view.has_standing_worker) && !view.has_standing_worker {
            self.display.note(STANDING_WORKER_LOST);
        }
        let is_takeover = state.holder.as_ref().is_some_and(|holder| holder.reason == AssignedBecause::Silent);
        if !std::mem::replace(&mut self.held_lease, view.holds_lease) && view.holds_lease && is_takeover {
            self.display.note("this command took over the update");
        }
    }

    fn message(&self, wait: Wait, view: &View) -> String {
        let node = view.node_out_of_service.as_ref().map_or("the current node", |node| node.as_str());
        match wait {
            Wait::StandingWorker => listening(),
            Wait::Heartbeat => "checking that the worker that runs the update is alive".into(),
            Wait::Lease => format!(
                "worker {} holds the lease. If it is dead, this command waits about {} s for the lease to expire, and \
                 takes over. If it is alive, it keeps running the update; to pause it: esdb-rollout pause {}",
                view.history.state().holder.as_ref().map_or("", |holder| holder.worker.as_str()),
                LEASE.as_secs(),
                self.update
            ),
            Wait::Quiet => {
                format!("waiting {} s, in case a call of the previous process is in flight", TAKE_OVER_QUIET.as_secs())
            }
            Wait::Node(Reason::Interrupted(cause)) => format!(
                "interrupted by {cause}; bringing {node} back, then pausing. Another Ctrl-C exits immediately, and \
                 leaves {node} down"
            ),
            Wait::Node(Reason::TimedOut) => format!("--timeout expired; bringing {node} back, then pausing"),
            Wait::Node(Reason::Recovering) => format!("bringing {node} back"),
            Wait::Node(_) if !view.history.state().needs_a_person() && view.history.state().broken.is_none() => {
                format!("the update was paused from elsewhere; bringing {node} back, then exiting")
            }
            Wait::Node(Reason::NeedsOperator | Reason::Unreadable) => format!(
                "the update needs attention, but apply keeps running because {node} is out of service; for the remedy, \
                 run `esdb-rollout status` in another terminal"
            ),
            Wait::Cleanup if view.history.state().cancelled.is_some() => "waiting for the update to end".into(),
            Wait::Cleanup => "waiting for the worker to finish its cleanups and pending commands".into(),
            Wait::StoppedNode => format!(
                "the event store cannot be used, but apply keeps running until {node} has been started. Ctrl-C, twice, \
                 exits immediately"
            ),
            Wait::Members => super::CHECKING_MEMBERS.into(),
        }
    }
}

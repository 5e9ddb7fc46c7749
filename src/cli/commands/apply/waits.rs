//! Tells the user what `apply` is waiting for.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;

use crate::cli::output::print::note;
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

/// Observing a healthy cluster takes less time than this.
pub(super) const OBSERVATION: Duration = Duration::from_secs(3);

const STANDING_WORKER_LOST: &str = "\
No standing worker is sending heartbeats, so this process takes its place. From now on, Ctrl-C and --timeout bring the \
current node back and pause the update.";

pub(super) fn listening() -> String {
    format!("listening for a standing worker, which takes up to {} s", LISTEN_FOR.as_secs())
}

pub(super) struct WaitReporter {
    update: UpdateId,
    /// The current waits, each with the time at which it is due to be reported, until it has been.
    waits: Vec<(Wait, Option<Moment>)>,
    /// Whether the messages go above the live display, and leave out how the program works.
    is_brief: bool,
    held_lease: bool,
    had_standing_worker: bool,
    /// Whether it has reported a signal or a timeout, which pauses the update.
    pub has_announced_pause: bool,
}

impl WaitReporter {
    pub fn new(update: UpdateId, is_brief: bool) -> Self {
        Self {
            update,
            waits: Vec::new(),
            is_brief,
            held_lease: false,
            had_standing_worker: false,
            has_announced_pause: false,
        }
    }

    /// Reports each wait once.
    pub async fn report(&mut self, mut view: watch::Receiver<View>, clock: &dyn Clock) -> Infallible {
        view.mark_unchanged();
        while view.changed().await.is_ok() {
            let view = view.borrow_and_update().clone();
            self.report_changes(&view);
            self.report_waits(&view, clock.now());
        }
        std::future::pending().await
    }

    /// Reports only what this process does for an update that has lost its worker. Calls `afterwards` when that is done.
    pub async fn report_recoveries(
        &mut self,
        mut view: watch::Receiver<View>,
        clock: &dyn Clock,
        afterwards: impl Fn(),
    ) -> Infallible {
        let mut is_recovering = false;
        view.mark_unchanged();
        while view.changed().await.is_ok() {
            let view = view.borrow_and_update().clone();
            (self.held_lease, self.had_standing_worker) = (view.holds_lease, view.has_standing_worker);
            let is_needed = |wait| matches!(wait, Wait::Node(_) | Wait::StoppedNode);
            if !is_recovering && view.waits.iter().copied().any(is_needed) {
                is_recovering = true;
                note(&format!("\nupdate {} has lost its worker", self.update));
            }
            if is_recovering {
                self.report_waits(&view, clock.now());
            }
            if is_recovering && view.waits.is_empty() {
                is_recovering = false;
                if view.holds_lease && view.history.state().end.is_none() {
                    note(&format!("update {} is paused, and no node is out of service", self.update));
                }
                afterwards();
            }
        }
        std::future::pending().await
    }

    fn report_waits(&mut self, view: &View, now: Moment) {
        // These waits are reported at once.
        let is_interruption = |wait: &Wait| matches!(wait, Wait::Node(Reason::Interrupted(_) | Reason::TimedOut));
        self.has_announced_pause |= view.waits.iter().any(is_interruption);

        let waits = view.waits.iter().copied().map(|wait| {
            let first = now.after(match wait {
                Wait::Node(_) => Duration::ZERO,
                Wait::Plan => OBSERVATION,
                _ => BRIEF,
            });
            let due = self.waits.iter().find(|(known, _)| *known == wait).map_or(Some(first), |(_, due)| *due);
            let is_counted_down = self.is_brief && wait == Wait::Quiet;
            if due.is_some_and(|due| due <= now) && !is_counted_down {
                note(&plain(&self.message(wait, view)));
            }
            (wait, due.filter(|due| *due > now))
        });
        self.waits = waits.collect();
    }

    /// Reports that this process has become responsible for the update.
    fn report_changes(&mut self, view: &View) {
        let state = view.history.state();
        if std::mem::replace(&mut self.had_standing_worker, view.has_standing_worker) && !view.has_standing_worker {
            note(STANDING_WORKER_LOST);
        }
        let is_takeover = state.holder.as_ref().is_some_and(|holder| holder.reason == AssignedBecause::Silent);
        if !std::mem::replace(&mut self.held_lease, view.holds_lease) && view.holds_lease && is_takeover {
            note("this command took over the update");
        }
    }

    fn message(&self, wait: Wait, view: &View) -> String {
        let node = view.node_out_of_service.as_ref().map_or("the current node", |node| node.as_str());
        let to_pause = match view.history.state().expected_pause() {
            Some(_) => String::new(),
            None => format!("; to pause it: esdb-rollout pause {}", self.update),
        };
        match wait {
            Wait::StandingWorker => listening(),
            Wait::Heartbeat => "checking that the worker that runs the update is alive".into(),
            Wait::Lease if self.is_brief => format!(
                "another process was running the update. If it has died, this command takes over in about {} s. \
                 Otherwise that process continues{to_pause}",
                LEASE.as_secs()
            ),
            Wait::Lease => format!(
                "worker {} holds the lease. If it is dead, this command waits about {} s for the lease to expire, and \
                 takes over. If it is alive, it keeps running the update{to_pause}",
                view.history.state().holder.as_ref().map_or("", |holder| holder.worker.as_str()),
                LEASE.as_secs()
            ),
            Wait::Plan => "checking the cluster again, before the first node".into(),
            Wait::Quiet => {
                format!("waiting {} s, in case a call of the previous process is in flight", TAKE_OVER_QUIET.as_secs())
            }
            Wait::Node(Reason::Interrupted(cause)) => format!(
                "interrupted by {cause}; bringing {node} back, then pausing. Another Ctrl-C exits immediately, and \
                 may leave {node} down"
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
            Wait::Cleanup => "finishing the update's cleanup".into(),
            Wait::StoppedNode => format!(
                "the event store cannot be used, but apply keeps running until {node} has been started. Ctrl-C, twice, \
                 exits immediately"
            ),
            Wait::Members => super::CHECKING_MEMBERS.into(),
        }
    }
}

//! Tells the user what `apply` is waiting for.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;

use crate::cli::client::Client;
use crate::cli::follow::Follower;
use crate::cli::output::display::UpdateDisplay;
use crate::cli::output::print::note;
use crate::domain::ids::UpdateId;
use crate::domain::time::Moment;
use crate::event::AssignedBecause;
use crate::foreground::{LISTEN_FOR, Reason, Wait};
use crate::lease::LEASE;
use crate::lifecycle::limits::TAKE_OVER_QUIET;
use crate::views::why::FINAL_CHECK;
use crate::views::{Suggestion, Text, text};
use crate::worker::session::View;

/// A wait that ends within this time is not mentioned.
pub(super) const BRIEF: Duration = Duration::from_secs(1);

/// Observing a healthy cluster takes less time than this.
pub(super) const OBSERVATION: Duration = Duration::from_secs(3);

const STANDING_WORKER_LOST: &str = "\
No standing worker is sending heartbeats, so this process takes its place. From now on, Ctrl-C and --timeout bring the \
current node back and pause the update.";

/// Says that a node keeps `apply` from exiting. The Terraform module `job` raises an alarm for a line with this phrase.
const KEEPS_RUNNING: &str = "apply keeps running";

pub(super) fn listening() -> String {
    format!("listening for a standing worker, which takes up to {} s", LISTEN_FOR.as_secs())
}

pub(super) struct WaitReporter {
    update: UpdateId,
    /// The current waits, each with the time at which it is due to be reported, until it has been.
    waits: Vec<(Wait, Option<Moment>)>,
    /// The messages of the waits that are due, for the live display. `None` without that display.
    live_lines: Option<watch::Sender<Vec<Text>>>,
    /// Whether the messages leave out how the program works.
    is_brief: bool,
    held_lease: bool,
    had_standing_worker: bool,
}

impl WaitReporter {
    pub fn new(follower: &mut Follower<'_>, is_verbose: bool) -> Self {
        let mut live_lines = None;
        if let UpdateDisplay::Live = follower.display {
            let (sender, receiver) = watch::channel(Vec::new());
            follower.show_waits(receiver);
            live_lines = Some(sender);
        }

        Self {
            update: follower.tracked.update,
            waits: Vec::new(),
            is_brief: live_lines.is_some() && !is_verbose,
            live_lines,
            held_lease: false,
            had_standing_worker: false,
        }
    }

    /// Shows each wait in the live display while it lasts, or else prints it once.
    pub async fn report(&mut self, mut view: watch::Receiver<View>, client: Client<'_>) -> Infallible {
        view.mark_unchanged();
        while view.changed().await.is_ok() {
            let view = view.borrow_and_update().clone();
            self.report_changes(&view);
            let messages = self.newly_due(&view, client.clock.now());
            match &self.live_lines {
                Some(lines) => drop(lines.send_replace(self.lasting(&view))),
                None => client.note(messages),
            }
        }
        std::future::pending().await
    }

    /// Reports only what this process does for an update that has lost its worker. Calls `afterwards` when that is done.
    pub async fn report_recoveries(
        &mut self,
        mut view: watch::Receiver<View>,
        client: Client<'_>,
        afterwards: impl Fn(),
    ) -> Infallible {
        let mut is_recovering = false;
        view.mark_unchanged();
        while view.changed().await.is_ok() {
            let view = view.borrow_and_update().clone();
            self.held_lease = view.holds_lease;
            self.had_standing_worker = view.has_standing_worker;

            let waits_for_a_node = view.waits.iter().any(|wait| matches!(wait, Wait::Node(_) | Wait::StoppedNode));
            if !is_recovering && waits_for_a_node {
                is_recovering = true;
                client.note(vec![Text::default(), text!("update {} has lost its worker", self.update)]);
            }
            if !is_recovering {
                continue;
            }

            client.note(self.newly_due(&view, client.clock.now()));
            if view.waits.is_empty() {
                is_recovering = false;
                if view.holds_lease && view.history.state().end.is_none() {
                    client.note(text!("update {} is paused, and no node is out of service", self.update));
                }
                afterwards();
            }
        }
        std::future::pending().await
    }

    /// Returns the messages of the waits that have just become due.
    fn newly_due(&mut self, view: &View, now: Moment) -> Vec<Text> {
        let mut messages = Vec::new();
        let mut waits = Vec::new();
        for wait in view.waits.iter().copied() {
            let mut report_at = self.report_time(wait, now);
            if report_at.take_if(|at| *at <= now).is_some() {
                messages.push(self.message(wait, view));
            }
            waits.push((wait, report_at));
        }
        self.waits = waits;
        messages
    }

    /// The messages of all waits that are due. The headline counts down the quiet period.
    fn lasting(&self, view: &View) -> Vec<Text> {
        let due = self.waits.iter().filter(|(wait, report_at)| report_at.is_none() && *wait != Wait::Quiet);
        due.map(|(wait, _)| self.message(*wait, view)).collect()
    }

    /// When a wait is due to be reported, or `None` if it has been.
    fn report_time(&self, wait: Wait, now: Moment) -> Option<Moment> {
        if let Some((_, report_at)) = self.waits.iter().find(|(known, _)| *known == wait) {
            return *report_at;
        }

        let delay = match wait {
            Wait::Node(_) => Duration::ZERO,
            Wait::Plan => OBSERVATION,
            _ => BRIEF,
        };
        Some(now.after(delay))
    }

    /// Reports that this process has become responsible for the update.
    fn report_changes(&mut self, view: &View) {
        if self.had_standing_worker && !view.has_standing_worker {
            note(STANDING_WORKER_LOST);
        }
        self.had_standing_worker = view.has_standing_worker;

        let holder = view.history.state().holder.as_ref();
        let is_takeover = holder.is_some_and(|holder| holder.reason == AssignedBecause::Silent);
        if !self.held_lease && view.holds_lease && is_takeover && self.live_lines.is_none() {
            note("this command took over the update");
        }
        self.held_lease = view.holds_lease;
    }

    fn message(&self, wait: Wait, view: &View) -> Text {
        let state = view.history.state();
        let node = view.node_out_of_service.as_ref().map_or("the current node", |node| node.as_str());
        let to_pause = match state.expected_pause() {
            Some(_) => Text::default(),
            None => text!("; to pause it: {}", Suggestion::Pause(self.update)),
        };

        let lease = LEASE.as_secs().to_string();
        match wait {
            Wait::StandingWorker => listening().into(),
            Wait::Heartbeat => "checking that the worker that runs the update is alive".into(),
            Wait::Lease if self.is_brief => text!(
                "another process was running the update. If it has died, this command takes over in about {} s. \
                 Otherwise that process continues{}",
                lease,
                to_pause
            ),
            Wait::Lease => text!(
                "worker {} holds the lease. If it is dead, this command waits about {} s for the lease to expire, and \
                 takes over. If it is alive, it keeps running the update{}",
                state.holder.as_ref().map_or("", |holder| holder.worker.as_str()),
                lease,
                to_pause
            ),
            Wait::Plan => "checking the cluster again, before the first node".into(),
            Wait::Quiet => {
                text!(
                    "waiting {} s, in case a call of the previous process is in flight",
                    TAKE_OVER_QUIET.as_secs().to_string()
                )
            }
            Wait::Node(Reason::Interrupted(cause)) => text!(
                "interrupted by {cause}; bringing {node} back, then pausing. Another Ctrl-C exits immediately, and \
                 may leave {node} down"
            ),
            Wait::Node(Reason::TimedOut) => text!("--timeout expired; bringing {node} back, then pausing"),
            Wait::Node(Reason::Recovering) => text!("bringing {node} back"),
            Wait::Node(_) if !state.needs_a_person() && state.broken.is_none() => {
                text!("the update was paused from elsewhere; bringing {node} back, then exiting")
            }
            Wait::Node(Reason::NeedsOperator | Reason::Unreadable) => text!(
                "the update needs attention, but {KEEPS_RUNNING} because {node} is out of service; for the remedy, \
                 run `{}` in another terminal",
                Suggestion::Bare("status")
            ),
            Wait::Cleanup if state.cancelled.is_some() => text!("waiting for the update to end; {FINAL_CHECK}"),
            Wait::Cleanup => "finishing the update's cleanup".into(),
            Wait::StoppedNode => text!(
                "the event store cannot be used, but {KEEPS_RUNNING} until {node} has been started. Ctrl-C, twice, \
                 exits immediately"
            ),
            Wait::Members => super::CHECKING_MEMBERS.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A deployed module keeps its filter when its image is upgraded, so the phrase must not change.
    #[test]
    fn the_phrase_that_the_jobs_alarm_matches_is_stable() {
        let reporter = WaitReporter {
            update: UpdateId(uuid::Uuid::nil()),
            waits: Vec::new(),
            live_lines: None,
            is_brief: false,
            held_lease: false,
            had_standing_worker: false,
        };
        let is_matched = |wait| reporter.message(wait, &View::default()).contains("apply keeps running");

        assert!(is_matched(Wait::StoppedNode));
        assert!(!is_matched(Wait::Lease));
        assert!(!is_matched(Wait::Node(Reason::Recovering)));
    }
}

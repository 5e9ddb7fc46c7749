//! Runs the session of `apply` beside its display, and reports how it ended.

use std::convert::Infallible;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use tokio::sync::watch;

use super::interrupts::{self, Interrupt};
use super::waits::WaitReporter;
use super::{Apply, ApplyArgs, CHECKING_MEMBERS, members_unknown, note_if_slow};
use crate::app::failure::Failure;
use crate::cli::commands::worker::worker_failure;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::follow::{Follow, Follower, UNREADABLE, store_lost};
use crate::cli::output::format::Output;
use crate::cli::output::print::note;
use crate::exit::Exit;
use crate::foreground::{Ending, Goal};
use crate::store::tracked::Tracked;
use crate::views::current_node::last_known;
use crate::views::trouble::UpdateStatus;
use crate::views::{Suggestion, Text, steps, text};
use crate::worker::session::{Options, Runner, Session, View};
use crate::worker::{WorkerError, advance_checkpoint};

const NOT_SUSPENDED: &str = "Ctrl-Z does not suspend apply while it runs an update: it pauses the update and exits";

/// `apply`'s attendance to one update.
pub(super) struct Attendance<'a> {
    apply: &'a Apply<'a>,
    session: Session<'a>,
    view: watch::Receiver<View>,
    follower: Follower<'a>,
    waits: WaitReporter,
}

impl<'a> Attendance<'a> {
    pub fn new(apply: &'a Apply<'a>, tracked: Tracked) -> Self {
        let Apply { client, foreground, cluster, handle, heartbeats, .. } = apply;
        let update = tracked.update;

        let runner = Runner {
            cluster: cluster.clone(),
            handle,
            new_worker: Box::new(|| (foreground.new_worker(cluster), foreground.commands.clone())),
            why: apply.args.reason(client.log.origin()),
        };
        let ports = (client.log, client.clock);
        let mut session = Session::new((update, tracked.history.clone()), ports, heartbeats, Some(runner));
        session.keeps_booking = apply.args.update.is_some();

        let ApplyArgs { timeout, stay, output, .. } = *apply.args;
        let mut follower =
            Follower::standby(Follow { update, timeout, stay, output, events_are_data: false }, tracked, *client);
        let waits = WaitReporter::new(&mut follower, apply.args.verbose);
        Self { apply, view: session.view(), session, waits, follower }
    }

    /// The update as it was last displayed.
    pub fn tracked(&self) -> &Tracked {
        &self.follower.tracked
    }

    /// The status of an update that has just ended.
    pub async fn final_status(&mut self) -> UpdateStatus {
        Box::pin(self.follower.read_at_exit(false, false)).await;
        self.follower.status()
    }

    /// Whether a live process other than this one runs the update.
    pub fn is_watched_by_another(&self) -> bool {
        self.view.borrow().is_watched_by_another
    }

    /// Pursues a goal, and shows the progress. A forced exit ends as interrupted.
    pub async fn pursue(&mut self, goal: Goal) -> Ending {
        Box::pin(self.attend(goal, false)).await
    }

    /// Brings the update's node back, unless it is stuck.
    pub async fn prepare_to_supersede(&mut self) -> Ending {
        Box::pin(self.attend(Goal::Guard, true)).await
    }

    pub async fn leave_to_operator(&mut self) -> Ending {
        note_if_slow(self.session.leave_to_operator(), CHECKING_MEMBERS).await
    }

    /// Awaits `other`. A worker that is still returning a node continues meanwhile, and is then stopped.
    pub async fn wind_down_during<T>(&mut self, other: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            result = other => result,
            never = self.session.wind_down().then(|()| std::future::pending::<Infallible>()) => match never {},
        }
    }

    async fn attend(&mut self, goal: Goal, supersedes: bool) -> Ending {
        let Self { apply, session, view, follower, waits } = self;
        let foreground = apply.foreground;
        let options = if goal == Goal::Finish {
            Options { goal, stays: apply.args.stay, deadline: apply.deadline() }
        } else {
            Options { goal, stays: false, deadline: None }
        };

        let advancing = Box::pin(advance_checkpoint(&foreground.worker));
        let is_ctrl_z = |interrupt| interrupt == Interrupt::Pause(interrupts::CTRL_Z);
        let suspension = interrupts::wait_for(&foreground.interrupts, is_ctrl_z).then(|()| {
            note(NOT_SUSPENDED);
            std::future::pending::<Infallible>()
        });

        let interrupt = || foreground.interrupts.borrow().cause();
        session.asks_at_gates = apply.is_at_keyboard.load(Ordering::Relaxed);
        let running = async {
            loop {
                let run = if supersedes {
                    session.prepare_to_supersede(interrupt).left_future()
                } else {
                    session.run(options, interrupt).right_future()
                };
                tokio::select! {
                    biased;
                    ending = run => return ending,
                    () = Box::pin(apply.show_and_ask(follower, view)) => note("nothing was approved"),
                }
                session.asks_at_gates = false;
            }
        };

        let ending = tokio::select! {
            biased;
            never = suspension => match never {},
            () = interrupts::wait_for(&foreground.interrupts, |i| i == Interrupt::Exit) => Ending::Interrupted,
            ending = running => ending,
            never = waits.report(view.clone(), apply.client) => match never {},
            never = advancing, if goal != Goal::Guard => match never {},
        };
        self.catch_up();
        ending
    }

    /// Guards the update until `other` completes. The terminal is left to `other`, which may be asking a question.
    pub async fn guard_during<T>(&mut self, other: impl Future<Output = T>) -> T {
        let Self { apply, session, view, waits, .. } = self;
        let result = tokio::select! {
            biased;
            result = other => result,
            never = session.guard() => match never {},
            never = waits.report_recoveries(view.clone(), apply.client, || apply.question.show()) => match never {},
        };
        self.catch_up();
        result
    }

    fn catch_up(&mut self) {
        let view = self.view.borrow().clone();
        // The events go to stderr, whose errors are ignored.
        drop(self.follower.show_events(&view));
        self.follower.display.close();
    }

    /// Prints the final status, and what to do about an update that has not ended.
    ///
    /// # Errors
    /// Fails if the event store is lost or the worker cannot continue.
    pub async fn conclude(mut self, ending: Ending) -> Result<Exit, Failure> {
        let foreground = self.apply.foreground;
        let client = self.apply.client;
        let view = self.view.borrow().clone();
        // No advice about such an update applies to this machine's cluster.
        if let Some(error) = self.session.worker_error.take_if(|error| matches!(error, WorkerError::OtherCluster(_))) {
            return Err(worker_failure(error));
        }

        let failure = match ending {
            Ending::StoreLost => Some(store_lost(&view, client.clock)),
            Ending::WorkerFailed => self.session.worker_error.take().map(worker_failure),
            _ => None,
        };

        // After a forced exit, do not wait for the event store.
        let is_forced = *foreground.interrupts.borrow() == Interrupt::Exit;
        let shows_status = failure.is_none() && !is_forced;
        // The status says whether every node is in service.
        let output = self.apply.args.output;
        if shows_status && output == Output::Table {
            Box::pin(self.session.ensure_poll()).await;
        }
        let poll = if ending == Ending::Completed && output == Output::Json { None } else { self.session.poll() };

        let mut account = None;
        let mut notes = Vec::new();
        if shows_status {
            Box::pin(self.follower.read_at_exit(false, !view.is_watched_by_another)).await;
            let (status, more) = Box::pin(self.follower.finish(poll)).await;
            account = Some(status);
            notes = more;
        } else {
            self.follower.give_up(!view.is_watched_by_another);
        }

        match ending {
            Ending::MembersUnknown => notes.push(members_unknown(poll)),
            Ending::Unreadable => notes.push(UNREADABLE.into()),
            _ => {}
        }
        let shown = account.as_ref().filter(|_| output == Output::Table);
        if self.apply.args.id.is_some() && Exit::of_ending(ending) == Exit::Refused {
            notes.push("This ID stays rejected. To request the update again, pass another --id.".into());
        }
        notes.extend(self.node_out_of_service_warning(&view));
        notes.extend(self.advice(shown, ending == Ending::NodeNotRunning));

        match account {
            Some(account) => {
                // The terminal may be gone, which must not hide the update's exit code.
                if let Err(error) = ignore_broken_pipe(client.out.status(account, notes, output)) {
                    note(&format!("cannot print the final status: {error}"));
                }
            }
            None => client.note(notes),
        }

        match failure {
            Some(failure) => Err(failure),
            None => Ok(Exit::of_ending(ending)),
        }
    }

    fn node_out_of_service_warning(&self, view: &View) -> Option<Text> {
        let node = view.node_out_of_service.as_ref()?;
        let is_left_to_standing_worker = view.has_standing_worker && !view.holds_lease;
        if is_left_to_standing_worker {
            return None;
        }

        let known = last_known(view.history.update(), node);
        // The steps have the command, unless the node belongs to a superseded update or another process may act.
        let advice = if !view.is_watched_by_another && view.history.update().node_is_out_of_service() {
            Text::default()
        } else {
            text!(". Unless a worker is running, run: {}", Suggestion::Recover(self.apply.cluster.clone()))
        };
        Some(Text::warning(text!("{known} when the update was last read{}", advice)))
    }

    /// Says what to do about the update if it has not ended.
    pub async fn note_next_step(&mut self) {
        let is_left_unattended = !self.is_watched_by_another();
        Box::pin(self.follower.read_at_exit(false, is_left_unattended)).await;
        self.apply.client.note(self.advice(None, false));
    }

    /// The same, without repeating the status that was `shown`.
    fn advice(&self, shown: Option<&UpdateStatus>, is_member_down: bool) -> Vec<Text> {
        let tracked = self.tracked();
        let update = tracked.update;
        let is_watched = self.is_watched_by_another();
        if tracked.state().end.is_some() {
            return Vec::new();
        }

        if tracked.booking().is_some() {
            let mut lines = vec![text!("the booking remains. To cancel it: {}", Suggestion::Cancel(update))];
            if !is_watched {
                lines.push(text!("Without a standing worker, it runs only under: {}", Suggestion::Run(update)));
            }
            return lines;
        }

        let mut lines = Vec::new();
        if shown.is_none_or(|shown| shown.status.steps.is_empty()) {
            let account = self.follower.status();
            lines.push("the update has not ended".into());
            lines.extend(steps::lines(&account.status.steps, &account.audience));
        }

        if is_watched {
            lines.push(text!("To watch it: {}", Suggestion::Watch(update)));
        } else if shown.is_none_or(|shown| shown.status.unwatched().is_none()) {
            lines.push("Until then nothing watches the cluster, so a node that fails raises no alert.".into());
        }
        if is_member_down {
            lines.push(text!("A member is down. If it needs another type, request that with: --supersede {update}"));
            lines.push(text!("If it cannot be repaired, first run: {}", Suggestion::Cancel(update)));
        }
        lines
    }
}

//! `apply`: plans an update, asks for confirmation, and runs the ordinary worker for it in the foreground.
//!
//! The worker's `Scope` is that one update, and it has only the credentials of that update's cluster. The pure
//! `foreground::decide` says when it runs, pauses and exits. This folder asks the questions and words the result.
//!
//! With `standing_worker = false`, `apply` listens for a standing worker only if the event store's last 10,000 events
//! include a heartbeat of one. Of two equal commands at once, the second is rejected, or follows the first and takes
//! over if that dies.

mod announcements;
mod args;
mod attendance;
mod confirmation;
mod foreground;
mod gates;
pub(crate) mod interrupts;
mod notice;
pub(crate) mod notifications;
mod other_update;
mod prompt;
mod supersede;
mod task;
mod waits;

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use futures::FutureExt;

pub use self::args::ApplyArgs;
use self::attendance::Attendance;
use self::confirmation::Confirmation;
pub use self::foreground::Foreground;
pub use self::interrupts::{Interrupt, listen as listen_for_interrupts};
use self::prompt::Question;
pub(crate) use self::task::Task;
use self::task::requested_earlier;
use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::app::submit::{SeenCluster, submit};
use crate::app::unfinished::{abandoned_request, is_same_request, unfinished_update};
use crate::app::validation::KnownCommands;
use crate::cli::client::Client;
use crate::cli::commands::init::initialise;
use crate::cli::commands::plan;
use crate::cli::commands::status::ClusterOnly;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::follow::response::not_submitted;
use crate::cli::output::display::{ShownWait, UpdateDisplay};
use crate::cli::output::format::Output;
use crate::cli::output::keyboard::Keyboard;
use crate::cli::output::print::{note, print_json, warn};
use crate::cli::queries::other_names;
use crate::cli::queries::read_only::refusal_if_denied;
use crate::config::Config;
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::time::Moment;
use crate::event::{Operation, UpdateRequested};
use crate::exit::Exit;
use crate::foreground::{Ending, Goal, is_paused_by_an_operator};
use crate::lifecycle::state::State;
use crate::store::names::latest_planned;
use crate::store::tracked::Tracked;
use crate::views::frame::Steps;
use crate::views::plan::PlanView;
use crate::views::screen::Screen;
use crate::views::status::Status;
use crate::views::update_state::UpdateState;
use crate::views::{Suggestion, Text, plain, text};
use crate::worker::session::{Heartbeats, MemberCheck};
use crate::worker::{ClusterHandle, ClusterPoller};

const NOTHING_STARTED: &str = "nothing was started";
const CHECKING_MEMBERS: &str = "checking for up to 10 s whether every member is running";

/// The explanation of [`Ending::MembersUnknown`].
fn members_unknown(poll: Option<&ClusterPoll>) -> Text {
    let (cause, remedy) = if poll.is_some_and(ClusterPoll::has_a_response) {
        ("no node reports the number of voters", text!("check GET /info/options, and `voters` in the configuration"))
    } else {
        ("no node responds", text!("check the cluster: {}", Suggestion::Bare("status")))
    };
    text!("{cause} to this machine, so it cannot confirm that every member is running; {}", remedy)
}

/// Runs `apply`, and returns the update's exit code.
///
/// # Errors
/// Fails if the request is refused or not confirmed, or if the event store is lost.
pub async fn run(args: &ApplyArgs, config: &Config, foreground: &Foreground) -> Result<Exit, Failure> {
    let client = Client::new(config, &*foreground.worker.log, &*foreground.worker.clock);
    run_task(Task::read(args, client).await?, args, foreground, client).await
}

/// Like [`run`], for a task that has been read.
pub(crate) async fn run_task(
    task: Task,
    args: &ApplyArgs,
    foreground: &Foreground,
    client: Client<'_>,
) -> Result<Exit, Failure> {
    let Client { config, log, clock, .. } = client;
    let cluster = match (&task, task.cluster()) {
        (Task::Continue(tracked), Some(cluster))
            if tracked.state().end.is_none() || foreground.worker.clusters.contains_key(cluster) =>
        {
            cluster.clone()
        }
        (Task::Continue(tracked), _) => {
            // There is nothing to run, and no cluster to check.
            let status = client.read_status(tracked).await.status(tracked, None, clock);
            ignore_broken_pipe(client.out.status(status, Vec::new(), args.output))?;
            return Ok(Exit::of(tracked.state()).unwrap_or(Exit::Other));
        }
        (Task::Request(submission), _) => submission.request.cluster.clone(),
        (Task::Recover(cluster), _) => cluster.clone(),
    };
    let handle = foreground.worker.clusters.get(&cluster).ok_or_else(|| {
        Failure::usage(format!(
            "cluster {cluster} is not in this configuration; correct --cluster, or add [clusters.{cluster}]"
        ))
    })?;

    let heartbeats = Heartbeats::new(Some(cluster.clone()), clock.now()).expecting_a_worker(config.standing_worker);
    let apply = Apply {
        args,
        client,
        known_commands: KnownCommands::of_client(config),
        question: Question::default(),
        foreground,
        cluster,
        handle,
        heartbeats,
        deadline: OnceLock::new(),
        is_at_keyboard: AtomicBool::new(args.is_offered && client.keyboard.is_some()),
    };
    let exit = tokio::select! {
        biased;
        never = apply.heartbeats.monitor(log, clock) => match never {},
        exit = Box::pin(apply.perform(task)) => exit,
    };
    if let Some(notifications) = &foreground.notifications {
        notifications.finish(&foreground.interrupts, client.out).await;
    }
    exit
}

/// One invocation of `apply`.
struct Apply<'a> {
    args: &'a ApplyArgs,
    client: Client<'a>,
    known_commands: KnownCommands,
    question: Question,
    foreground: &'a Foreground,
    cluster: ClusterName,
    handle: &'a ClusterHandle,
    /// Monitored from the start, so that the result is known by the time that the plan has been read.
    heartbeats: Heartbeats,
    deadline: OnceLock<Option<Moment>>,
    /// Whether the confirmation was typed at its question, and was no part of a pasted block.
    is_at_keyboard: AtomicBool,
}

impl Apply<'_> {
    async fn perform(&self, task: Task) -> Result<Exit, Failure> {
        let read_unfinished = || unfinished_update(self.client.log, self.client.clock, &self.cluster);
        let submission = match task {
            Task::Request(submission) => *submission,
            Task::Continue(tracked) if self.args.is_offered => {
                return self.unless_denied(&tracked.clone(), Box::pin(self.resume(*tracked))).await;
            }
            Task::Continue(tracked) => return self.resume(*tracked).await,
            Task::Recover(_) => return self.recover(read_unfinished().await?).await,
        };

        let unfinished = read_unfinished().await?;
        if unfinished.is_some()
            && let Some(tracked) = requested_earlier(self.client, self.args.id, &submission).await?
        {
            return self.resume(tracked).await;
        }

        // With `--id`, no other update is continued.
        let may_continue = self.args.id.is_none();
        if let Some(old) = &unfinished
            && may_continue
            && let Some(exit) = Box::pin(self.replace_cancelled(old, &submission)).await?
        {
            return Ok(exit);
        }

        match unfinished {
            Some(tracked) if may_continue && is_same_request(&tracked, &submission.request) => {
                match submission.request.spec.operation {
                    Operation::Scavenge(_) => self.scavenge_again(tracked, submission).await,
                    _ => self.resume(tracked).await,
                }
            }
            Some(tracked) if submission.request.supersedes == Some(tracked.update) => {
                Box::pin(self.supersede(tracked, submission)).await
            }
            Some(tracked) if !submission.request.is_booking() => {
                Err(self.different_request(&tracked, &submission.request))
            }
            Some(_) | None => {
                // A booking is not planned again, because it may have been waiting for days.
                if submission.request.is_booking()
                    && let Some(booked) = self.abandoned_request(&submission.request).await?
                {
                    note_other_conditions(&booked, &submission.request);
                    return self.resume(booked).await;
                }
                let answer = self.plan_and_confirm(&submission).await?;
                self.start(answer, submission).await
            }
        }
    }

    /// Requests and runs a new update, if its plan was confirmed.
    async fn start(&self, answer: Confirmation, submission: Submission) -> Result<Exit, Failure> {
        let plan = match answer {
            Confirmation::Given(plan) => plan,
            Confirmation::Exists(tracked) => return Box::pin(self.resume(*tracked)).await,
            Confirmation::Refused => return Ok(Exit::Refused),
            Confirmation::Interrupted => return Ok(interrupted(NOTHING_STARTED)),
            Confirmation::NothingToDo => {
                let (exit, status) = self.check_members().await?;
                if exit != Exit::Completed {
                    self.show(status.screen())?;
                }
                return Ok(exit);
            }
        };

        let update = self.request(&plan, submission).await?;
        self.finish(update).await
    }

    async fn request(&self, plan: &PlanView, mut submission: Submission) -> Result<UpdateId, Failure> {
        let Client { log, clock, .. } = self.client;

        // Set the digest, so that only the plan that was shown can run. A booking or a superseding request gets no
        // digest, because the cluster will have changed by the time that request is planned.
        let request = &mut submission.request;
        if !request.is_booking() && request.supersedes.is_none() && request.plan_digest.is_none() {
            request.plan_digest.clone_from(&plan.digest);
        }

        // With users, the request initialises the event store after it has restricted it.
        if !log.has_users().await {
            initialise(log, clock).await?;
        }

        let update = match self.abandoned_request(&submission.request).await? {
            Some(waiting) => {
                note("the same request is already waiting for a worker, so this command runs that one");
                waiting.update
            }
            None => self.append_request(&submission).await?,
        };

        // The final status replaces the live lines, and starts with the id.
        if !self.has_live_display() {
            note(&format!("update {update}"));
        }
        Ok(update)
    }

    async fn append_request(&self, submission: &Submission) -> Result<UpdateId, Failure> {
        let Client { log, clock, .. } = self.client;
        let prepare = async { Ok(SeenCluster::through(self.handle, &submission.request).await) };
        let submitting = submit(self.args.id, submission, &self.known_commands, prepare, log, clock);
        let error = match Box::pin(submitting).await {
            Ok(submitted) => return Ok(submitted.update),
            Err(error) => error,
        };

        // Another process with the same `--id` may have been faster.
        match requested_earlier(self.client, self.args.id, submission).await? {
            Some(tracked) => Ok(tracked.update),
            None => Err(not_submitted(error, &submission.request)),
        }
    }

    /// An equal request that still waits for a worker, and that this command runs instead of a new one.
    async fn abandoned_request(&self, request: &UpdateRequested) -> Result<Option<Tracked>, Failure> {
        if self.args.id.is_some() {
            return Ok(None);
        }
        abandoned_request(self.client.log, self.client.clock, request).await
    }

    /// Runs an update that was just requested.
    async fn finish(&self, update: UpdateId) -> Result<Exit, Failure> {
        let mut attendance = Attendance::new(self, Tracked::empty(update));
        let ending = attendance.pursue(Goal::Finish).await;
        attendance.conclude(ending).await
    }

    /// Finishes an unfinished scavenge, and runs a new one. The first erases nothing that was deleted after its request.
    async fn scavenge_again(&self, old: Tracked, submission: Submission) -> Result<Exit, Failure> {
        note("an earlier scavenge is unfinished, so this command finishes it, and then runs a new one");
        let (attendance, ending) = self.continue_update(old).await?;
        let ending = match self.interruption() {
            Some(interruption) if ending == Ending::Completed => interruption,
            _ => ending,
        };
        if ending != Ending::Completed {
            note("the new scavenge was not started, so recent deletions are not erased");
            return attendance.conclude(ending).await;
        }

        note("the earlier scavenge has completed; planning the new one");
        drop(attendance);
        let answer = self.plan_and_confirm(&submission).await?;
        self.start(answer, submission).await
    }

    async fn resume(&self, tracked: Tracked) -> Result<Exit, Failure> {
        let before = Box::new(tracked.state().clone());
        let (attendance, ending) = self.continue_update(tracked).await?;
        let tracked = attendance.tracked().clone();
        let exit = attendance.conclude(ending).await?;

        if self.args.is_offered && has_ended_as_asked(&before, tracked.state(), exit) {
            return Ok(Exit::Completed);
        }
        Box::pin(self.guard_superseded(&tracked, exit)).await
    }

    /// Continues an existing update. A node that is down is brought back before any question is asked.
    async fn continue_update(&self, tracked: Tracked) -> Result<(Attendance<'_>, Ending), Failure> {
        let update = tracked.update;
        let state = tracked.state();
        let spec = tracked.history.update().spec().clone();
        let unfinished_request = if state.end.is_none() { state.request.clone() } else { None };
        let is_left_paused = is_paused_by_an_operator(state) && !self.args.stay;
        if !is_left_paused && let Some(request) = &unfinished_request {
            self.announce_continuation(&tracked, request);
        }

        let nodes_left = state.remaining().count() + usize::from(state.current.is_some());
        let node_seconds = vec![tracked.history.update().seconds_per_node(); nodes_left.max(1)];
        let mut attendance = Attendance::new(self, tracked);
        let announce_risks = async {
            let Some(request) = &unfinished_request else { return };
            let expiry = self.foreground.credentials_expiry(&self.cluster).await;
            self.announce_risks(request, node_seconds, expiry);
        };
        let announce_runner = async {
            if unfinished_request.is_some() {
                self.announce_runner(&spec).await;
            }
        };

        let is_confirmed = self.args.yes || self.args.is_offered;
        if is_confirmed && !is_left_paused {
            // Loading the credentials can take seconds, which a stopped node must not wait for.
            let announcements = announce_risks.then(|()| announce_runner);
            let ending = beside(announcements, Box::pin(attendance.pursue(Goal::Finish))).await;
            return Ok((attendance, ending));
        }

        let ending = attendance.pursue(Goal::Guard).await;
        if attendance.tracked().state().end.is_none() {
            if ending != Ending::Completed {
                return Ok((attendance, ending));
            }
            if is_left_paused {
                let ending = attendance.leave_to_operator().await;
                return Ok((attendance, ending));
            }

            let unchanged = format!("update {update} was not continued");
            let status = self.show_before_continuing(attendance.tracked().clone(), attendance.is_watched_by_another());
            let question =
                Box::pin(status).then(|()| announce_risks).then(|()| self.confirm("Continue this update?", &unchanged));
            let answer = tokio::select! {
                biased;
                answer = attendance.guard_during(question) => Some(answer),
                () = self.interrupted() => None,
            };

            if !matches!(answer, Some(Ok(()))) {
                let ending = attendance.pursue(Goal::Guard).await;
                if ending != Ending::Completed {
                    return Ok((attendance, ending));
                }
                let Some(Err(declined)) = answer else { return Ok((attendance, Ending::Interrupted)) };
                attendance.note_next_step().await;
                return Err(declined);
            }
        }

        let ending = beside(announce_runner, Box::pin(attendance.pursue(Goal::Finish))).await;
        Ok((attendance, ending))
    }

    /// Shows what the user needs to know before continuing an update. Anything may have happened since it last ran.
    async fn show_before_continuing(&self, tracked: Tracked, is_watched: bool) {
        let clock = self.client.clock;
        let mut poller = ClusterPoller::of_handle(self.handle);
        let poll = poller.poll(tracked.members(), clock).await;
        // The question takes the place of the steps, so the other streams would add nothing.
        let mut reader = self.client.reader();
        if !is_watched {
            reader.leave_unattended();
        }

        let mut screen = Screen::of_lines([""]);
        screen.append(reader.status(&tracked, Some(poll), clock).frame(Steps::Omitted));
        screen.push("");
        self.client.note(screen);
    }

    /// Brings back the node of the cluster's unfinished update, if there is one, and pauses that update.
    async fn recover(&self, unfinished: Option<Tracked>) -> Result<Exit, Failure> {
        let Some(tracked) = unfinished else {
            note(&format!("cluster {} has no unfinished update, so there is nothing to recover", self.cluster));
            plan::note_queued(&self.cluster, None, self.client).await;
            let (exit, status) = self.check_members().await?;
            ignore_broken_pipe(match self.args.output {
                Output::Table => self.client.out.print(status.screen()),
                Output::Json => print_json(&ClusterOnly { cluster: &self.cluster, status }),
            })?;
            return Ok(exit);
        };

        if !self.has_live_display() {
            self.client.note(text!("recovering update {}: {}", tracked.update, self.headline(&tracked)));
        }
        let mut attendance = Attendance::new(self, tracked.clone());
        let recovering = async {
            let ending = attendance.pursue(Goal::Recover).await;
            attendance.conclude(ending).await
        };
        self.unless_denied(&tracked, Box::pin(recovering)).await
    }

    /// Awaits `work`, unless the event store denies this login an append to the update. A stopped node must not wait
    /// for that test.
    async fn unless_denied(
        &self,
        tracked: &Tracked,
        work: impl Future<Output = Result<Exit, Failure>>,
    ) -> Result<Exit, Failure> {
        tokio::select! {
            biased;
            exit = work => exit,
            Some(refusal) = Box::pin(refusal_if_denied(tracked, self.client)) => Err(refusal),
        }
    }

    /// The exit code of a command that has no update to run, and the state of the cluster on which it is based.
    async fn check_members(&self) -> Result<(Exit, Status), Failure> {
        let Client { log, clock, .. } = self.client;
        let latest = latest_planned(log, clock, &self.cluster).await?;
        if latest.is_none() && self.args.recover {
            let connect = |_| std::future::ready(Ok(self.handle.clone()));
            Box::pin(other_names::warn_with(std::slice::from_ref(&self.cluster), connect, self.client)).await;
        }
        let history = latest.map(|latest| latest.history).unwrap_or_default();

        let mut members = MemberCheck::new(self.cluster.clone(), self.handle);
        let ending = note_if_slow(members.confirm(&history, clock), CHECKING_MEMBERS).await;
        if ending == Ending::MembersUnknown {
            self.client.note(members_unknown(members.poll()));
        }

        let status = Status::of(&self.cluster, members.poll(), &history, clock.wall());
        Ok((Exit::of_ending(ending), status))
    }

    /// When `--timeout` expires. It starts with the first call.
    fn deadline(&self) -> Option<Moment> {
        *self.deadline.get_or_init(|| {
            let now = self.client.clock.now();
            self.args.timeout.map(|timeout| now.after(timeout))
        })
    }

    /// The signal or the timeout that keeps this command from starting another update.
    fn interruption(&self) -> Option<Ending> {
        let is_timed_out = self.deadline().is_some_and(|deadline| deadline <= self.client.clock.now());
        let signal = self.foreground.interrupts.borrow().cause();
        if signal.is_some() {
            Some(Ending::Interrupted)
        } else if is_timed_out {
            Some(Ending::TimedOut)
        } else {
            None
        }
    }

    fn has_live_display(&self) -> bool {
        matches!(UpdateDisplay::new(self.args.output, false), UpdateDisplay::Live)
    }

    /// The keyboard, unless the options are those of a script.
    fn keyboard(&self) -> Option<&Keyboard> {
        let is_script = self.args.yes || self.args.output != Output::Table;
        if is_script { None } else { self.client.keyboard }
    }

    async fn interrupted(&self) {
        interrupts::wait_for(&self.foreground.interrupts, |interrupt| interrupt != Interrupt::None).await;
    }

    /// Summarises an update, without the time left, because its worker may be dead.
    fn headline(&self, tracked: &Tracked) -> String {
        let mut overview = tracked.progress(self.client.clock);
        overview.seconds_left = None;

        // The stream alone does not show whether a process is running it.
        let headline = match overview.state() {
            UpdateState::Running if overview.rollback.is_some() => format!("rollback of the {}", overview.what()),
            UpdateState::Running => overview.what(),
            _ => overview.headline(),
        };
        plain(&headline)
    }

    /// Prints the plan. With `--output json`, stdout is reserved for the final object.
    fn show(&self, screen: Screen) -> Result<(), Failure> {
        match self.args.output {
            Output::Table => ignore_broken_pipe(self.client.out.print(screen)),
            Output::Json => {
                self.client.note(screen);
                Ok(())
            }
        }
    }
}

/// An equal request may have other conditions, and only those of the stored one apply.
fn note_other_conditions(booked: &Tracked, request: &UpdateRequested) {
    if *booked.history.update().spec() != request.spec {
        warn(&format!(
            "the booking keeps its own --only-from and --start-within, which differ from this command's; to \
             replace it instead, add --supersede {}",
            booked.update
        ));
    }
}

/// Whether the cancellation or rollback that was pending `before` has finished. An update that had already failed still
/// ends as failed.
fn has_ended_as_asked(before: &State, after: &State, exit: Exit) -> bool {
    let failure_revision = |state: &State| state.failure.as_ref().map(|failure| failure.revision);
    let has_ended = match exit {
        Exit::Cancelled => true,
        Exit::Failed => failure_revision(before) == failure_revision(after),
        _ => false,
    };

    let is_rolled_back = before.rollback.is_some() && !after.rollback_failed && after.left_changed().next().is_none();
    has_ended && (before.cancelled.is_some() || is_rolled_back)
}

/// Awaits `work`, and runs `background` meanwhile.
async fn beside<T>(background: impl Future<Output = ()>, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        never = background.then(|()| std::future::pending()) => never,
        result = work => result,
    }
}

/// Awaits `work`, and shows `message` meanwhile if that is not brief.
async fn note_if_slow<T>(work: impl Future<Output = T>, message: &str) -> T {
    let mut work = std::pin::pin!(work);
    if let Ok(result) = tokio::time::timeout(waits::BRIEF, &mut work).await {
        return result;
    }
    let _shown = ShownWait::new(message);
    work.await
}

fn interrupted(outcome: &str) -> Exit {
    note(&format!("\ninterrupted; {outcome}"));
    Exit::Interrupted
}

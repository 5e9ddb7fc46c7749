//! The control commands at a keyboard. They have one flow: resolve, show, ask, check again, record, run.
//!
//! `approve`, `resume` of an update that nothing runs, and a `retry` or `rollback` that the user may not mean go through all of it,
//! in [`Control::ask_and_record`]. The others record first, as they do for a script, and then [offer](Control::offer) to
//! run the update. None asks more than one question.
//!
//! If the user accepts, the dispatcher runs the session of `apply --update`.

mod commands;
mod follow_up;
mod plan;
mod preview;
mod recheck;
mod runner;

use tokio::sync::Mutex;

use crate::app::append::append_command;
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::app::unfinished::{only_needs_to_end, superseded_update};
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::client::Client;
use crate::cli::commands::steer::Affected;
use crate::cli::commands::steer::follow_up::{carry_out, submit_follow_up};
use crate::cli::output::keyboard::{Consent, Keyboard};
use crate::cli::output::print::note;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::Event;
use crate::exit::Exit;
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::update::follow_up::Meaning;
use crate::views::current_node::last_known;
use crate::views::screen::Screen;
use crate::views::{Suggestion, Text, plain, text};

/// An update that the user has agreed to run in this process. The command for it is stored.
pub(crate) struct Accepted {
    pub update: UpdateId,
    pub cluster: ClusterName,
}

/// The result of a control command: its update, if this process is to run it.
pub(crate) type Outcome = Result<Option<Accepted>, Failure>;

pub(crate) struct Control<'a> {
    pub keyboard: &'a Keyboard,
    /// Whether to do what a script would, and to accept the offer.
    pub yes: bool,
    pub asked: &'a ByAndWhy,
    pub client: Client<'a>,
    /// A new reader would take seconds to confirm a missing heartbeat again.
    pub reader: Mutex<StatusReader>,
}

/// What a command asks before it records anything.
struct Question {
    screen: Screen,
    /// Whether the screen says which of the subject's nodes are down.
    shows_the_nodes: bool,
    /// The start of the question, such as `Roll back prod`.
    action: String,
    /// Whether `yes` also runs the update in this process.
    runs_here: bool,
    not_confirmed: Failure,
    if_unanswered: Silence,
}

/// What a command does if its question gets no answer.
enum Silence {
    /// Fail as if it was declined, with this remedy.
    Fail(Text),
    /// Record the command, if there is one, without running the update. The text announces that.
    Record(&'static str),
}

impl Control<'_> {
    /// Asks about the command that was `shown`, and records it unless something has changed meanwhile. `resolve` gives
    /// its meaning once its subject has been read again.
    async fn ask_and_record(
        &self,
        shown: &Resolved,
        question: Question,
        resolve: impl AsyncFnOnce(Tracked) -> Result<Resolved, Failure>,
    ) -> Outcome {
        let active = self.active_update(shown).await;
        let consent = self.ask(shown, &question, &active).await;
        let runs_here = question.runs_here;
        let checked = match (consent, question.if_unanswered) {
            (Consent::Declined, _) => Err(question.not_confirmed),
            (Consent::Unanswered, Silence::Fail(remedy)) => Err(question.not_confirmed.with_remedy(remedy)),
            (Consent::Given, _) | (Consent::Unanswered, Silence::Record(_)) => self.recheck(shown, resolve).await,
        };

        let is_agreed_to_run = runs_here && consent == Consent::Given;
        let current = match checked {
            Ok(current) => current,
            Err(failure) => {
                if is_agreed_to_run && let Some(accepted) = accept_without_the_store(shown, &failure) {
                    return Ok(Some(accepted));
                }
                let Some(recovery) = self.recovery(active, runs_here).await else { return Err(failure) };
                return Err(failure.with_remedy(recovery));
            }
        };

        // A worker or another `apply` may have taken the update over during the question.
        let cluster = if runs_here { self.cluster_to_run(&current).await } else { None };
        let Some(cluster) = cluster else {
            // That check also fails if the event store was lost just now.
            if is_agreed_to_run
                && let Err(failure) = self.client.read(current.subject.update).await.map_err(Failure::from)
                && let Some(accepted) = accept_without_the_store(&current, &failure)
            {
                return Ok(Some(accepted));
            }
            return self.record_only(&current).await;
        };
        let update = self.record_to_run(&current).await?;
        if consent != Consent::Given && matches!(current.resolution.meaning, Meaning::Append(_)) {
            note("the command is stored.");
        }
        Ok(self.run_if_agreed(consent, Accepted { update, cluster }, active).await)
    }

    /// Neither `--yes` nor pending input is an answer. Such input may be the rest of a pasted block.
    fn can_ask(&self) -> bool {
        !self.yes && self.keyboard.is_idle()
    }

    async fn ask(&self, shown: &Resolved, question: &Question, active: &Tracked) -> Consent {
        let mut screen = question.screen.clone();
        if !question.shows_the_nodes || active.update != shown.subject.update {
            screen.push_all(node_left_down(active));
        }
        if !self.can_ask() {
            self.client.note(screen);
            return Consent::Unanswered;
        }

        // "Run the update" would suggest the opposite of a cancellation.
        let text = if question.runs_here && !shown.resolution.only_cancels {
            screen.push(risk(&shown.subject));
            format!("{}, and run the update here?", question.action)
        } else {
            format!("{}?", question.action)
        };
        match question.if_unanswered {
            Silence::Fail(_) => self.keyboard.confirm(self.client.out, screen, &text).await,
            Silence::Record(outcome) => self.keyboard.offer(self.client.out, screen, &text, outcome).await,
        }
    }

    /// Records a command as a script does, and makes no offer.
    async fn record_only(&self, resolved: &Resolved) -> Outcome {
        let (_, affected) = carry_out(resolved, self.client).await?;
        affected.show(self.client).await;
        Ok(None)
    }

    /// Records a command for an update that no other process runs.
    async fn record_to_run(&self, resolved: &Resolved) -> Result<UpdateId, Failure> {
        let Client { log, clock, .. } = self.client;
        let subject = resolved.subject.update;
        match &resolved.resolution.meaning {
            Meaning::Submit(follow_up) => submit_follow_up(follow_up, self.client).await,
            Meaning::Append(command @ (Event::ApprovalGranted(_) | Event::ResumeRequested(_))) => {
                append_command(log, clock, subject, command).await.map(|_| subject)
            }
            Meaning::Continue { update, resume: None } => Ok(*update),
            // The update may refuse these, or the user has to be told what they do.
            _ => carry_out(resolved, self.client).await.map(|(update, _)| update),
        }
    }

    /// Offers to run an update whose command is recorded, if that is the only step left. Otherwise prints its status.
    async fn offer(&self, update: UpdateId, affected: Affected) -> Option<Accepted> {
        if let Some(tracked) = or_no_offer(self.client.read(update).await)
            && let recorded = Resolved::of_one(tracked, Meaning::Continue { update, resume: None })
            && let Some(cluster) = self.cluster_to_run(&recorded).await
            && (self.yes || self.can_ask())
        {
            let active = self.active_update(&recorded).await;
            let consent = self.ask_to_run(&recorded.subject, &active).await;
            return self.run_if_agreed(consent, Accepted { update, cluster }, active).await;
        }
        affected.show(self.client).await;
        None
    }

    async fn ask_to_run(&self, tracked: &Tracked, active: &Tracked) -> Consent {
        let mut screen = Screen::of_lines([""]);
        screen.append(self.read_after_expiry(tracked).await.status(tracked, None, self.client.clock).heading());
        screen.push_all(node_left_down(active));
        if self.yes {
            screen.push(risk(tracked));
            self.client.note(screen);
            return Consent::Given;
        }

        screen.push_all(["No worker is running it. It can run here, or wait for `apply` or a worker.", risk(tracked)]);
        self.keyboard.offer(self.client.out, screen, "Run the update here?", "it is not run here").await
    }

    /// Returns the `offered` update if the user has agreed to run it. Otherwise says how to do that later.
    async fn run_if_agreed(&self, consent: Consent, offered: Accepted, active: Tracked) -> Option<Accepted> {
        match consent {
            Consent::Given => return Some(offered),
            Consent::Declined => {}
            // With `--yes`, a session leader is a script, and gets no offer.
            Consent::Unanswered if self.keyboard.leads_the_session() => {}
            Consent::Unanswered => note("--yes accepts this offer without a question."),
        }
        self.client.note(text!("To run it: {}", Suggestion::Run(offered.update)));
        if let Some(recovery) = self.recovery(active, true).await {
            self.client.note(text!("Or, {}", recovery));
        }
        None
    }

    /// The update that may have a node out of service: the one that the command affects, or one that it supersedes.
    async fn active_update(&self, resolved: &Resolved) -> Tracked {
        let affected = resolved.affected();
        let superseded = or_no_offer(superseded_update(self.client.log, self.client.clock, affected).await).flatten();
        superseded.unwrap_or_else(|| affected.clone())
    }

    /// How to bring back a node that `active` has out of service. `was_unattended` means that no process ran it before
    /// the question. Checking that again would take seconds, in which the user may leave without reading this line.
    async fn recovery(&self, mut active: Tracked, was_unattended: bool) -> Option<Text> {
        // The event store may need that node, so an older read is better than none.
        let new_events = or_no_offer(active.catch_up(self.client.log, self.client.clock).await).unwrap_or(0);
        let node = active.history.update().node_out_of_service()?;

        let condition = if was_unattended && new_events == 0 { "" } else { "if no process is running the update, " };
        Some(text!("{condition}to bring {node} back: {}", Suggestion::Recover(active.cluster()?.clone())))
    }
}

/// The update to run, if the event store is unreachable and the command has nothing to record. That store may be waiting
/// for the update's node, which `apply` can start. `apply` lifts no pause, and leaves a lease to a live holder.
fn accept_without_the_store(resolved: &Resolved, failure: &Failure) -> Option<Accepted> {
    let Meaning::Continue { update, resume: None } = resolved.resolution.meaning else { return None };
    if failure.exit() != Exit::Unreachable {
        return None;
    }

    let cluster = resolved.affected().cluster()?.clone();
    note("the event store is unreachable, but nothing has to be recorded, so this command continues");
    Some(Accepted { update, cluster })
}

/// A read that only a question needs does not change the command's result.
fn or_no_offer<T>(read: Result<T, impl std::fmt::Display>) -> Option<T> {
    read.inspect_err(|error| tracing::debug!(%error, "cannot prepare the question")).ok()
}

/// Names the node that the update has out of service, according to its stream.
fn node_left_down(tracked: &Tracked) -> Option<String> {
    let update = tracked.history.update();
    let node = update.node_out_of_service()?;
    Some(plain(&format!("As last recorded, {}.", last_known(update, node))))
}

/// What to know before this process runs the update.
fn risk(tracked: &Tracked) -> &'static str {
    if tracked.state().end.is_none() && only_needs_to_end(tracked) {
        "Only the cancellation's cleanup is left."
    } else if tracked.history.update().spec().operation.leaves_the_node_serving() {
        "Ctrl-C stops the current node's scavenge, and pauses. Killing this process does not."
    } else {
        "Keep this machine awake and online. Ctrl-C pauses safely."
    }
}

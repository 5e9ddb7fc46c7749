//! `retry` and `rollback`, as a script runs them: resolves the instruction, stores what it means, and reports that.

use std::io::IsTerminal;

use clap::Args;

use super::{Affected, await_effect, offer_help, print_revision, send};
use crate::app::append::append_command;
use crate::app::failure::Failure;
use crate::app::follow_up::{Resolved, Unresolved, withdraw_replaced};
use crate::app::kept_nodes::advice_in_advance;
use crate::app::request::Submission;
use crate::app::submit::submit;
use crate::app::unfinished::Replacement;
use crate::app::validation::KnownCommands;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::args::update::{LATEST_HELP, UpdateArgs};
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::follow::response::{Delays, not_submitted, report_response, update_ahead_warning};
use crate::cli::named::{self, Selection, ShortId};
use crate::cli::output::print::{note, print};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::Event;
use crate::event::window::closed;
use crate::exit::Exit;
use crate::ports::Clock;
use crate::store::status::has_only_apply;
use crate::store::tracked::Tracked;
use crate::update::follow_up::{FollowUp, Instruction, Meaning, Refusal, Verb};
use crate::views::operation::{change_noun, preposition};
use crate::views::plan::not_yet;
use crate::views::screen::Screen;
use crate::views::{Suggestion, Text, plain, text};

/// The text after the options in the help of `retry`.
const RETRY_HELP: &str = concat!(
    "\
If the update is parked, the failed step is retried. If it is waiting after a failure (`--on-failure hold`), the
failed node is updated again. Prints the command's revision to a pipe, and waits up to 10 s for the worker's response.
Exits with code 3 if the worker rejects the command.

If the update has ended, starts a new update with the same request and prints its id. At a keyboard, it first shows the
plan, and asks. Nodes that are already updated are skipped, except in a scavenge, and a start time that has not passed
is kept. Exits with code 3 if the request is refused, or would overwrite a later resize.

",
    offer_help!(),
    "

Example:
  esdb-rollout retry ID --why 'quota raised'"
);

/// The text after the options in the help of `rollback`.
const ROLLBACK_HELP: &str = concat!(
    "\
If the resize is running, each updated node returns to its previous type, one at a time and with the same safety
checks. The update then ends as rolled back. Prints the command's revision to a pipe, and waits up to 10 s for the
worker's response. Exits with code 3 if the worker rejects the command. At a keyboard and without an ID, it asks first.
An update that has not started is cancelled. Without its ID, a script or --yes exits with code 2 instead.

The rollback starts immediately, even if the update is paused or its maintenance window is closed. With --in-window,
the update instead ends with every node running, and a new update rolls the nodes back during the same window.

If the resize has ended, starts a new update to the previous types and prints its id. At a keyboard, it first shows the
plan and asks, and you can omit the ID of the latest resize. The new update keeps --gates, --hold-capacity and
--max-write-gap, and a change freeze does not block it. Exits with code 3 if the request is refused, or would overwrite
a later resize. The result names any node that still has the undone type.

Repeating the command, without an ID or with the resize's, continues that rollback, and prints its id to a pipe. Only
the rollback's own ID reverses it. Without an ID, the exit code is 2 once it has completed.

A restart, reboot, command or scavenge cannot be undone. For these, `rollback` cancels the update and lists the nodes
that stay changed. At a keyboard and without an ID, it asks first. It exits with code 3 if the update has already ended.

",
    offer_help!(),
    "

Examples:
  esdb-rollout rollback --why 'slower than before'
  esdb-rollout rollback ID --in-window"
);

const ROLLBACK_ID_HELP: &str =
    "Update id or a unique prefix [default: the only update in progress, or else the latest resize]";

/// Options of `retry`.
#[derive(Args, Debug)]
#[command(after_help = RETRY_HELP)]
#[command(mut_arg("id", |id| id.help(LATEST_HELP)))]
pub struct RetryArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
    /// The requester and the reason.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// The instruction of `retry`.
pub async fn retry(selection: &Selection<'_>, asked: ByAndWhy) -> Result<Instruction, Failure> {
    let update = selection.update_to_control(ShortId::Latest).await?;
    Ok(Instruction { verb: Verb::Retry(update), by: asked.by, why: asked.why })
}

/// Options of `rollback`.
#[derive(Args, Debug)]
#[command(after_help = ROLLBACK_HELP)]
#[command(mut_arg("id", |id| id.help(ROLLBACK_ID_HELP)))]
pub struct RollbackArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
    #[command(flatten)]
    pub asked: ByAndWhy,
    /// Stop nodes only during the update's maintenance window, instead of immediately
    #[arg(long)]
    pub in_window: bool,
}

/// The instruction of `rollback`. Without an id, its update is selected when it is resolved.
pub async fn rollback(selection: &Selection<'_>, in_window: bool, asked: ByAndWhy) -> Result<Instruction, Failure> {
    let of = if selection.has_id() { Some(selection.update_to_control(ShortId::TheOnly).await?) } else { None };
    Ok(Instruction { verb: Verb::Rollback { of, in_window }, by: asked.by, why: asked.why })
}

/// Carries out an instruction. If it names no update, its subject is in one of `clusters`.
pub async fn execute(instruction: &Instruction, clusters: &[ClusterName], client: Client<'_>) -> Result<Exit, Failure> {
    Ok(store(instruction, clusters, client).await?.show(client).await)
}

pub(super) async fn store(
    instruction: &Instruction,
    clusters: &[ClusterName],
    client: Client<'_>,
) -> Result<Affected, Failure> {
    let resolved = Box::pin(resolve(instruction, clusters, client)).await?;
    Box::pin(carry_out(&resolved, client)).await.map(|(_, affected)| affected)
}

pub(crate) async fn resolve(
    instruction: &Instruction,
    clusters: &[ClusterName],
    client: Client<'_>,
) -> Result<Resolved, Failure> {
    let Client { log, clock, .. } = client;
    if let Verb::Retry(id) | Verb::Rollback { of: Some(id), .. } = instruction.verb {
        let subject = Tracked::read(log, clock, id).await?;
        return Resolved::of_named(instruction, subject, log, clock, note).await;
    }

    let resolved = Resolved::among(instruction, clusters, log, clock, note).await?;
    let resolved = resolved.map_err(|Unresolved(found)| ShortId::TheOnly.no_single_match(&found, clusters, clock))?;
    if !client.is_brief() || clusters.len() > 1 {
        named::announce(&resolved.subject, client);
    }
    Ok(resolved)
}

/// Stores what an instruction means, unless its subject is a guess. Returns the update that carries it out.
pub(crate) async fn carry_out(resolved: &Resolved, client: Client<'_>) -> Result<(UpdateId, Affected), Failure> {
    const IDLE: &str = "no update is in progress";
    let subject = &resolved.subject;
    match &resolved.resolution.meaning {
        Meaning::Refuse(refusal @ Refusal::AlreadyRolledBack) => Err(resolved.refuse(refusal)),
        Meaning::Refuse(refusal) if resolved.resolution.is_guess => {
            Err(Failure::usage(resolved.refuse(refusal).screen()).during(IDLE))
        }
        Meaning::Refuse(refusal) => Err(resolved.refuse(refusal)),
        _ if resolved.resolution.is_guess => Err(Failure::usage(IDLE).with_remedy(text!(
            "to roll back the latest resize{}: {}",
            subject.state().rollback_target(),
            Suggestion::Rollback(subject.update)
        ))),
        Meaning::Append(_) if resolved.resolution.only_cancels && !subject.as_recent().has_started() => {
            Err(refuse_to_cancel(resolved, client.clock))
        }
        Meaning::Append(command) => {
            let affected = append(subject, command, client).await?;
            note_what_is_kept(resolved, client);
            Ok((subject.update, affected))
        }
        Meaning::Submit(follow_up) => {
            let update = submit_follow_up(follow_up, client).await?;
            for caveat in [resolved.caveat(follow_up), resolved.lost_start_time(follow_up)].into_iter().flatten() {
                note(caveat);
            }
            report_follow_up(resolved, follow_up, update, client).await?;
            Ok((update, Affected::default()))
        }
        Meaning::Continue { update, resume } => {
            let affected = continue_update(subject, resolved.update(*update), resume.as_ref(), client).await?;
            Ok((*update, affected))
        }
    }
}

/// The error of a rollback without an id that would only cancel an update, which may be somebody else's.
fn refuse_to_cancel(resolved: &Resolved, clock: &dyn Clock) -> Failure {
    let id = resolved.subject.update;
    let subject = plain(&resolved.subject.progress(clock).subject());
    let mut remedy = vec![text!("to cancel it: {}", Suggestion::Cancel(id))];
    if let Some(resize) = resolved.undoable_resize() {
        let target = resize.state().rollback_target();
        remedy.push(text!("Then, to roll back the last resize{target}: {}", Suggestion::Rollback(resize.update)));
    }
    Failure::usage(format!("nothing was changed: the {subject} has touched no node, so it has nothing to roll back"))
        .with_remedy(remedy)
}

fn note_what_is_kept(resolved: &Resolved, client: Client<'_>) {
    if let Some(kept) = resolved.kept_nodes() {
        client.note(advice_in_advance(&kept));
    }
}

async fn append(subject: &Tracked, command: &Event, client: Client<'_>) -> Result<Affected, Failure> {
    let affected = send(subject.update, command, client).await?;
    let state = subject.state();
    let window = state.request.as_ref().and_then(|request| request.window.as_ref());
    let closed_window = window.and_then(|window| closed(window, client.clock.wall()));
    match (command, closed_window) {
        (Event::CancelRequested(_), _) => note("the update has changed nothing yet, so it is cancelled"),
        (Event::RollbackRequested(_), Some(closed)) if state.to_roll_back().next().is_some() => note(&format!(
            "{closed}; the rollback ignores the window and stops nodes now. With --in-window it would have waited"
        )),
        _ => {}
    }
    Ok(affected)
}

pub(crate) async fn submit_follow_up(follow_up: &FollowUp, client: Client<'_>) -> Result<UpdateId, Failure> {
    let Client { log, clock, .. } = client;
    let request = &follow_up.request;
    let prepare = async {
        let seen = client.see(&request.cluster).await;
        withdraw_replaced(follow_up, log, clock).await?;
        Ok(seen)
    };

    // Only the worker's configuration says whether it still has the command.
    let submission = Submission::of_follow_up(follow_up, Vec::new());
    let submitted = Box::pin(submit(None, &submission, &KnownCommands::default(), prepare, log, clock)).await;
    Ok(submitted.map_err(|error| not_submitted(error, request))?.update)
}

/// The request in words, such as `rollback of prod to m6i.large`.
pub(crate) fn describe(FollowUp { request, .. }: &FollowUp) -> String {
    let spec = &request.spec;
    let target = request.target_instance_type.as_ref().map(|target| format!(" to {target}")).unwrap_or_default();
    let preposition = preposition(&spec.operation);
    plain(&format!("{} {preposition} {}{target}", change_noun(spec), request.cluster))
}

/// Prints the id of a follow-up that was just submitted, and waits for a worker's response.
async fn report_follow_up(
    resolved: &Resolved,
    follow_up: &FollowUp,
    update: UpdateId,
    client: Client<'_>,
) -> Result<(), Failure> {
    let Client { log, clock, .. } = client;
    let request = &follow_up.request;
    let replaces = request.supersedes.map(|old| text!("; update {} ends first, with every node running", old));
    ignore_broken_pipe(print(&update.to_string()))?;
    client.note(text!("a new update was requested: {}{}", describe(follow_up), replaces.unwrap_or_default()));
    client.note(Screen::of_lines(resolved.missing_waivers(follow_up)));

    let delays = Delays { start: not_yet(request, clock.wall(), clock.zone()), freeze: None };
    let subject = resolved.subject.state();
    if subject.end.is_some() && has_only_apply(log, clock, subject).await {
        delays.note(None, client);
        // The request is stored, so a failure to read it is not an error.
        let stored = Tracked::read(log, clock, update).await;
        if let Ok(request) = stored.inspect_err(|error| tracing::debug!(%error, "cannot read the new request"))
            && let Some(warning) = Box::pin(update_ahead_warning(&request, log, clock)).await
        {
            client.note(warning);
            client.note(text!("Once that update has ended, run this one: {}", Suggestion::Run(update)));
        } else {
            client.note(text!("to run it: {}", Suggestion::Run(update)));
        }
    } else {
        report_response(&delays, Replacement::CancelFirst, update, client).await?;
    }

    note_what_is_kept(resolved, client);
    client.note_bookings(&request.cluster, Some(update)).await;
    if request.not_before.is_some() {
        let is_picked_up = Tracked::read(log, clock, update).await.is_ok_and(|new| new.state().holder.is_some());
        let stage = if is_picked_up { RetryStage::PickedUp(update) } else { RetryStage::Stored(update) };
        client.note(start_without_waiting(resolved, follow_up, stage));
    }
    Ok(())
}

/// How far the request of a retry has come.
#[derive(Clone, Copy)]
pub(super) enum RetryStage {
    NotStored,
    Stored(UpdateId),
    PickedUp(UpdateId),
}

/// Says that a retry keeps its start time, and how to do without.
pub(super) fn start_without_waiting(resolved: &Resolved, follow_up: &FollowUp, stage: RetryStage) -> Screen {
    let when = if follow_up.request.window.is_some() { "in the next window" } else { "now" };
    let apply = |further: &str| resolved.apply_command(follow_up, further);
    let mut screen = Screen::of_lines([format!("The retry keeps the start time. To start {when} instead:")]);

    // Only a request that a worker has picked up can be superseded. Any can be cancelled.
    match stage {
        RetryStage::PickedUp(update) => screen.push(apply(&format!(" --supersede {update}"))),
        RetryStage::Stored(update) => screen.push_all([Suggestion::Cancel(update), apply("")]),
        RetryStage::NotStored => screen.push(apply("")),
    }
    screen
}

/// Reports the update that already does what was asked for, and resumes it if it is paused. A pipe gets what the first
/// command printed.
async fn continue_update(
    subject: &Tracked,
    existing: &Tracked,
    resume: Option<&Event>,
    client: Client<'_>,
) -> Result<Affected, Failure> {
    let update = existing.update;
    if update == subject.update
        && let Some(revision) = subject.state().rollback_at
    {
        print_revision(revision)?;
    } else if !std::io::stdout().is_terminal() {
        ignore_broken_pipe(print(&update.to_string()))?;
    }

    let Some(resume) = resume else {
        client.note(text!("update {} does that already, so nothing was stored", update));
        return Ok(Affected::of(existing.clone(), client.read_status(existing).await));
    };

    let revision = append_command(client.log, client.clock, update, resume).await?;
    client.note(text!("update {} does that already, so it is resumed", update));
    if let Some(why) = existing.state().paused.as_ref().and_then(|pause| pause.why.as_ref()) {
        client.note(text!("It was paused: {}", Text::quoted(why)));
    }
    await_effect(update, revision, resume, client).await
}

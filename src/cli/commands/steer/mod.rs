//! The steering subcommands: `pause`, `resume`, `cancel`, `retry`, `rollback` and `approve`.
//!
//! Each appends a command to a running update. `retry` and `rollback` can also start or continue another update.
//! Each records its command, and ends with one line and the status. This module runs them for a script,
//! and `interactive` adds the questions that a person at a keyboard gets.

pub mod follow_up;
pub(crate) mod interactive;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;

use crate::app::append::{already_ended, append_command, review_failures};
use crate::app::failure::Failure;
use crate::app::follow_up::irreversibility_notice;
use crate::app::steer::{SteeringAction, SteeringCommand, SteeringError, action_for};
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::args::update::UpdateArgs;
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::follow::response::{how_to_follow, without_a_worker};
use crate::cli::named::{Selection, ShortId};
use crate::cli::output::print::{note, print};
use crate::cli::queries::read_only::refusal_if_denied;
use crate::domain::ids::{NodeName, Revision, UpdateId};
use crate::event::*;
use crate::exit::Exit;
use crate::lifecycle::state::{AwaitedApproval, Body, State, Step};
use crate::lifecycle::steps::expected_refusal;
use crate::ports::{Clock, EventLog};
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::views::frame::Steps;
use crate::views::screen::Screen;
use crate::views::update_state::UpdateState;
use crate::views::why::{held_by_a_person, when_cancelled};
use crate::views::{Suggestion, Text, text};
use crate::worker::FailuresReviewed;

/// Time to wait for the worker's response. It normally takes at most a second, unless the event store is unavailable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between polls for the response.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The paragraph in the help of each command that can run its update.
macro_rules! offer_help {
    () => {
        "At a keyboard, with `standing_worker = false`, it offers to run the update if no other process does. The exit
code is then that of `apply`, or 0 for a finished cancellation or rollback."
    };
}
use offer_help;

/// Options of `pause`.
#[derive(Args, Debug)]
#[command(after_help = "\
Prints the command's revision to a pipe, and waits up to 10 s for the worker's response. Exits with code 3 if the worker
rejects the command. A booking cannot be paused: cancel it, or freeze the cluster.

An interrupted `apply` pauses its update too, but the next `apply` lifts that pause. It never lifts yours, so pause such
an update to keep a repeated job from continuing it.

Example:
  esdb-rollout pause ID --why 'month-end run'")]
pub struct PauseArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
    /// The requester and the reason.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `cancel`.
#[derive(Args, Debug)]
#[command(after_help = concat!("\
Prints the command's revision to a pipe, and returns without waiting. The update ends once its current node is back; use
`watch` to follow it. Exits with code 3 if the update has already ended.

To replace an update with another, use `start --supersede ID` instead. If you cancel a superseding request, the update
that it was to replace still ends.

", offer_help!(), "

Example:
  esdb-rollout cancel ID --why 'the wrong type'"))]
pub struct CancelArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
    /// The requester and the reason.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `resume`.
#[derive(Args, Debug)]
#[command(after_help = concat!("\
Prints the command's revision to a pipe, and waits up to 10 s for the worker's response. Exits with code 3 if the worker
rejects the command.

--after-failures takes no ID. Workers that run with --stop-after-failures start no new updates after that many
consecutive failures. Use this option to confirm that you have reviewed the failures.

", offer_help!(), " It shows the status and asks first, also if the
update is not paused, but parked, queued, or left by a killed `apply`. If you decline, nothing changes, and the exit
code is 2.

Examples:
  esdb-rollout resume ID
  esdb-rollout resume --after-failures --why 'the image was broken'"))]
pub struct ResumeArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
    /// Allow workers to start new updates again after consecutive failures
    #[arg(long, conflicts_with_all = ["id", "cluster"])]
    pub after_failures: bool,
    /// The requester and the reason.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `approve`.
#[derive(Args, Debug)]
#[command(after_help = concat!("\
`status` shows the pending approval and the command that grants it. --answers identifies the approval request by its
revision, so that you approve only what you have reviewed. At a keyboard, you can omit it: the command shows what it
would approve, and asks. Otherwise, and always at the gate dataUnknown, nothing is approved without it: the full
command is printed, and the exit code is 2.

Prints the command's revision to a pipe, and waits up to 10 s for the worker's response. Exits with code 3 if the worker
rejects the command.

", offer_help!(), "

Examples:
  esdb-rollout approve
  esdb-rollout approve ID --answers 42"))]
pub struct ApproveArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
    /// Revision of the approval request, as shown by `status`
    #[arg(long, value_name = "REVISION")]
    pub answers: Option<u64>,
    /// The requester and the reason.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// The update that a stored command affects, as it was last read. `None` if it has been reported, or is unreadable.
#[must_use]
#[derive(Default)]
pub(crate) struct Affected(Option<Box<(Tracked, StatusReader)>>);

impl Affected {
    fn of(tracked: Tracked, reader: StatusReader) -> Self {
        Self(Some(Box::new((tracked, reader))))
    }

    /// Prints its status, as the last output of a command that has succeeded. At a keyboard, an offer may replace that.
    pub async fn show(self, client: Client<'_>) -> Exit {
        let Some((tracked, reader)) = self.0.as_deref() else { return Exit::Completed };
        // No worker will end a request that was withdrawn.
        if tracked.as_recent().has_ended() && tracked.state().holder.is_none() {
            return Exit::Completed;
        }

        let poll = Box::pin(client.for_status(tracked, reader)).await;
        let account = reader.status(tracked, poll.as_ref(), client.clock);
        let mut screen = Screen::of_lines([""]);
        screen.append(account.frame(Steps::Shown));
        if tracked.state().end.is_none() && account.status.steps.is_empty() {
            screen.push_all([Text::default(), how_to_follow(tracked.update)]);
            // The death of an `apply` shows only once its lease has expired.
            if reader.heard.is_foreground {
                screen.push(text!("If its `apply` has been killed: {}", Suggestion::Run(tracked.update)));
            }
        }
        client.note(screen);
        Exit::Completed
    }
}

/// Applies a command to the selected update, by default the only one in progress.
pub async fn execute(
    selection: &Selection<'_>,
    command: SteeringCommand,
    answers: Option<u64>,
    asked: ByAndWhy,
) -> Result<Exit, Failure> {
    let client = selection.client;
    let id = selection.update_to_control(ShortId::TheOnly).await?;
    match store(id, command, answers.map(Revision), asked, client).await {
        Ok(affected) => Ok(affected.show(client).await),
        Err(failure) if command == SteeringCommand::Resume => Err(explain_denial(failure, id, client).await),
        Err(failure) => Err(failure),
    }
}

/// Replaces the failure of `resume` with the way out, if this login may not write to the update.
pub(crate) async fn explain_denial(failure: Failure, update: UpdateId, client: Client<'_>) -> Failure {
    if failure.exit() != Exit::Other {
        return failure;
    }
    let Ok(tracked) = client.read(update).await else { return failure };
    Box::pin(refusal_if_denied(&tracked, client)).await.unwrap_or(failure)
}

/// Allows workers to start new updates after consecutive failures.
pub async fn resume_after_failures(asked: ByAndWhy, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let ByAndWhy { by, why } = asked;
    review_failures(log, clock, &FailuresReviewed { by, why }).await?;
    note("workers can start new updates again");
    Ok(Exit::Completed)
}

/// Prints a command's revision for scripts.
fn print_revision(revision: Revision) -> Result<(), Failure> {
    if std::io::stdout().is_terminal() { Ok(()) } else { ignore_broken_pipe(print(&revision.to_string())) }
}

/// Reads an update, applies `command` to it, and reports the result.
pub(crate) async fn store(
    id: UpdateId,
    command: SteeringCommand,
    answers: Option<Revision>,
    ByAndWhy { by, why }: ByAndWhy,
    client: Client<'_>,
) -> Result<Affected, Failure> {
    let tracked = client.read(id).await?;
    let action =
        action_for(id, tracked.state(), command, answers, by, why).map_err(|error| explain(error, &tracked))?;
    match action {
        SteeringAction::Append(event) => send(id, &event, client).await,
        SteeringAction::Resolve(instruction) => follow_up::store(&instruction, &[], client).await,
    }
}

/// Explains why a command does not apply, and names the command to run next.
fn explain(error: SteeringError, tracked: &Tracked) -> Failure {
    let id = tracked.update;
    match (error, &tracked.state().awaited, tracked.cluster()) {
        (SteeringError::Ended, ..) => already_ended(tracked),
        (SteeringError::Booked, _, Some(cluster)) => {
            let freeze = Suggestion::Freeze(cluster.clone(), None);
            Failure::refused(text!("update {} is a booking that has not started, so it cannot be paused", id))
                .with_remedy(text!(
                    "withdraw it: `{}`; or delay it with a freeze, such as: `{}`",
                    Suggestion::Cancel(id),
                    freeze
                ))
        }
        (SteeringError::WrongRevision(answers), Some(AwaitedApproval { gate, node, .. }), _) => {
            let node = node.as_ref().map(|n| format!(" for {n}")).unwrap_or_default();
            let approve = Suggestion::Approve { update: id, answers, is_requested: false };
            Failure::usage(text!("nothing was approved: update {} is waiting at approval gate {gate}{node}", id))
                .with_remedy(text!("to approve: {}", approve))
        }
        _ => Failure::refused(text!("update {} is not waiting for approval", id))
            .with_remedy(text!("check its status: {}", Suggestion::Status(id))),
    }
}

/// Appends a command, prints its revision, and reports the result.
async fn send(update: UpdateId, command: &Event, client: Client<'_>) -> Result<Affected, Failure> {
    let revision = append_command(client.log, client.clock, update, command).await?;
    print_revision(revision)?;
    match command {
        Event::CancelRequested(_) => Ok(report_cancellation(update, client).await),
        _ => await_effect(update, revision, command, client).await,
    }
}

/// Reports a stored cancellation. It does not wait, because the update ends only once its current node is back.
async fn report_cancellation(update: UpdateId, client: Client<'_>) -> Affected {
    let tracked = match client.read(update).await {
        Ok(tracked) => tracked,
        Err(error) => {
            note(&format!("cancellation requested, but the update cannot be read now: {error}"));
            return Affected::default();
        }
    };

    let state = tracked.state();
    let effect = if tracked.as_recent().is_booking() {
        text!("the booking will never run")
    } else if state.holder.is_none() {
        text!("no worker had picked up the request, so it will never run")
    } else if state.current.is_none() {
        text!("no further node is updated")
    } else {
        text!("the update ends {}", when_cancelled(tracked.history.update()))
    };
    client.note(text!("cancellation requested; {}", effect));
    client.note(Screen::of_lines(unfinished_rollback(update, state)));
    if let Some(cluster) = tracked.cluster() {
        client.note_bookings(cluster, None).await;
    }

    let reader = client.read_status(&tracked).await;
    Affected::of(tracked, reader)
}

/// Waits for the worker's response to a stored command.
async fn await_effect(
    update: UpdateId,
    revision: Revision,
    command: &Event,
    client: Client<'_>,
) -> Result<Affected, Failure> {
    let Client { log, clock, .. } = client;
    let started = clock.now();
    let mut tracked = client.read(update).await?;
    // A standing worker would have taken over from an `apply` that has exited.
    let mut reader = client.read_status(&tracked).await;

    let effect = loop {
        if let Some(reasons) = rejection_reasons(&tracked, revision) {
            return Err(Failure::refused(text!("the command was rejected: {}", describe(&reasons))));
        }
        if has_taken_effect(tracked.state(), revision, command) {
            break confirmation(&tracked, command);
        }
        if tracked.state().end.is_some() {
            let state = UpdateState::of_ended(tracked.history.update()).word();
            return Err(Failure::refused(text!("update {} ended before the command took effect ({state})", update))
                .with_remedy(text!("for details: {}", Suggestion::Status(update))));
        }
        if reader.heard.has_exited || clock.now().since(started) >= RESPONSE_TIMEOUT {
            reader.read_or_log(&tracked, log, clock).await;
            break without_a_response(&tracked, revision, command, &reader)?;
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(error) = tracked.catch_up(log, clock).await {
            // The command is stored. Only reading the response failed.
            tracing::debug!(%error, "cannot read the response yet");
        }
    };
    client.note(effect);
    Ok(Affected::of(tracked, reader))
}

/// Says what becomes of a command that no worker has read.
fn without_a_response(
    tracked: &Tracked,
    revision: Revision,
    command: &Event,
    reader: &StatusReader,
) -> Result<Text, Failure> {
    let state = tracked.state();
    let is_rollback = matches!(command, Event::RollbackRequested(_));
    let is_reversible = tracked.history.update().spec().operation.is_reversible();
    if is_rollback && !is_reversible {
        note(&irreversibility_notice(tracked.history.update()));
    }

    Ok(match expected_refusal(state, revision, tracked.update) {
        Some(reasons) if is_rollback && state.cancelled.is_some() => {
            return Err(Failure::refused(vec![
                text!("the command will be rejected: {}", describe(&reasons)),
                without_a_worker(tracked.update),
            ]));
        }
        // The update is already in the state that was asked for, or has changed nothing that could be rolled back.
        Some(reasons) => text!("the command changes nothing: {}", describe(&reasons)),
        None if !reader.heard.has_exited => text!(
            "no worker responded within {} s. The command is stored and takes effect when a worker reads it.",
            RESPONSE_TIMEOUT.as_secs().to_string()
        ),
        None if is_rollback && is_reversible => text!("the rollback{} is stored.", state.rollback_target()),
        None => text!("the command is stored."),
    })
}

/// Whether a command has taken effect. A rollback gets its response only when the update ends, so it counts as
/// effective as soon as it starts.
fn has_taken_effect(state: &State, revision: Revision, command: &Event) -> bool {
    match command {
        Event::RollbackRequested(requested) => state.rollback.as_ref() == Some(requested),
        _ => !state.unanswered.iter().any(|unanswered| unanswered.revision == revision),
    }
}

fn confirmation(tracked: &Tracked, command: &Event) -> Text {
    let folded = tracked.history.update();
    let state = tracked.state();
    let operation = &folded.spec().operation;
    let target = state.rollback_target();
    let is_node_started = state.current.as_ref().is_some_and(|current| current.step == Step::Started);
    let is_held = held_by_a_person(tracked.update, state, tracked.history.recorded()).is_some();

    match command {
        Event::PauseRequested(_) if operation.leaves_the_node_serving() => {
            text!("pausing: a running scavenge is stopped")
        }
        Event::PauseRequested(_) => {
            text!("pausing: a node that is out of service returns first, and no other is stopped")
        }
        _ if is_held => text!("accepted, but the update cannot continue yet"),
        Event::RollbackRequested(_) if operation.is_reversible() => {
            text!("rollback requested; updated nodes return{target}, then the update ends")
        }
        Event::RollbackRequested(_) => {
            text!(
                "{}. The update is to be cancelled instead, {}",
                irreversibility_notice(folded),
                when_cancelled(folded)
            )
        }
        Event::RetryRequested(_) if operation.is_reversible() && is_node_started => {
            let rollback = Suggestion::Rollback(tracked.update);
            text!("waiting for the node again. If it stays unresponsive, roll back{target}: {}", rollback)
        }
        _ => text!("the update continues once its checks pass"),
    }
}

/// Lists the nodes that will keep the new instance type because the cancellation interrupts their rollback.
fn unfinished_rollback(update: UpdateId, state: &State) -> Option<Text> {
    let remaining: Vec<&str> = match state.rollback {
        Some(_) => state.to_roll_back().map(NodeName::as_str).collect(),
        None => Vec::new(),
    };
    if remaining.is_empty() {
        return None;
    }

    let nodes = remaining.join(", ");
    Some(text!(
        "the rollback stops, which leaves {nodes} on the new type. To roll back{} after the update has ended: {}",
        state.rollback_target(),
        Suggestion::Rollback(update)
    ))
}

fn describe(reasons: &[Reason]) -> Text {
    let describe = |Reason { code, found, remedy, .. }: &Reason| text!("{found} ({code}); {}", Text::stored(remedy));
    Text::join(reasons.iter().map(describe), "; ")
}

fn rejection_reasons(tracked: &Tracked, revision: Revision) -> Option<Vec<Reason>> {
    for recorded in tracked.history.recorded() {
        if let Body::Event(event) = &recorded.body
            && let Event::CommandRefused(refused) = &**event
            && refused.command.revision == revision
        {
            return Some(refused.reasons.clone());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use esdb_rollout_rig::{Rig, quick_world};
    use serde_json::json;
    use tokio::sync::watch;

    use super::*;
    use crate::domain::ids::ClusterName;
    use crate::event::Run;
    use crate::ports::{Expected, NewEvent};
    use crate::worker::{Commands, Job, RunResult, StartPoint, Stop, Terms};

    /// Every command runs for a minute and succeeds.
    struct SlowCommands;

    #[async_trait::async_trait]
    impl Commands for SlowCommands {
        fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
            Ok(Terms::new(Duration::from_mins(10), false))
        }

        async fn run(&self, _: Job) -> RunResult {
            tokio::time::sleep(Duration::from_mins(1)).await;
            RunResult::default()
        }
    }

    #[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
    async fn rollback_during_a_command_reports_a_cancellation() {
        let rig = Rig::new(quick_world(406));
        let data = json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "upgrade" } });
        let request = NewEvent { id: rig.update.0, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
        while rig.log.append(&rig.update.stream(), Expected::NoStream, vec![request.clone()]).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let (_stop, stopped) = watch::channel(Stop::No);
        let commands = std::sync::Arc::new(SlowCommands);
        tokio::spawn(rig.worker(0).run_with(commands, StartPoint::CheckpointOrBeginning, stopped));
        rig.until("TaskStarted", 1).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        let rollback = Event::from(RollbackRequested::default());
        rig.append(rollback.clone(), 2).await;

        let tracked = Tracked::read(&*rig.log, &*rig.clock, rig.update).await.unwrap();
        let message = confirmation(&tracked, &rollback);
        let expected = "to be cancelled instead, once command `upgrade` has finished on esdb-4";
        assert!(message.contains(expected), "{message}");
        rig.until_end(Duration::from_hours(1)).await.assert_verdict("cancelled");
    }
}

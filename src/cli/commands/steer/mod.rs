//! The steering subcommands: `pause`, `resume`, `cancel`, `retry`, `rollback` and `approve`.
//!
//! Each appends a command to a running update. `retry` and `rollback` can also start or continue another update.
//! This module runs them for a script, and `interactive` adds the questions that a person at a keyboard gets.

pub(crate) mod advice;
pub mod follow_up;
pub(crate) mod headline;
pub(crate) mod interactive;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;

use self::advice::Advice;
use crate::app::append::{already_ended, append_command, review_failures};
use crate::app::bookings::booking_lines;
use crate::app::failure::Failure;
use crate::app::follow_up::irreversibility_notice;
use crate::app::steer::{SteeringAction, SteeringCommand, SteeringError, action_for};
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::args::update::UpdateArgs;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::named::{Selection, ShortId};
use crate::cli::output::print::{form, note, print};
use crate::cli::queries::cluster_polls::ClusterPolls;
use crate::cli::queries::heard::read_status;
use crate::cli::queries::read_only::refusal_if_denied;
use crate::config::Config;
use crate::domain::ids::{NodeName, Revision, UpdateId};
use crate::event::*;
use crate::exit::Exit;
use crate::lifecycle::state::{Body, State, Step};
use crate::lifecycle::steps::expected_refusal;
use crate::ports::{Clock, EventLog};
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::update::Update;
use crate::views::screen::Form;
use crate::views::trouble::LiveObservations;
use crate::views::update_state::UpdateState;
use crate::views::why::{held_by_a_person, when_cancelled};
use crate::views::{plain, quoted};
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

/// Applies a command to the selected update, by default the only one in progress.
pub async fn execute(
    selection: &Selection<'_>,
    command: SteeringCommand,
    answers: Option<u64>,
    asked: ByAndWhy,
) -> Result<Exit, Failure> {
    let id = selection.update_to_control(ShortId::TheOnly).await?;
    let polls = ClusterPolls { config: &Config::default(), clients: None, clock: selection.clock };
    match store(id, command, answers.map(Revision), asked, selection.log, selection.clock).await {
        Ok(advice) => Ok(advice.show()),
        Err(failure) if command == SteeringCommand::Resume => {
            Err(explain_denial(failure, id, &polls, selection.log).await)
        }
        Err(failure) => Err(failure),
    }
}

/// Replaces the failure of `resume` with the way out, if this login may not write to the update.
pub(crate) async fn explain_denial(
    failure: Failure,
    update: UpdateId,
    polls: &ClusterPolls<'_>,
    log: &dyn EventLog,
) -> Failure {
    if failure.exit() != Exit::Other {
        return failure;
    }
    let Ok(tracked) = Tracked::read(log, polls.clock, update).await else { return failure };
    Box::pin(refusal_if_denied(&tracked, polls, log)).await.unwrap_or(failure)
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

/// Words that a terminal omits, because its headline says the same.
fn for_a_pipe(words: &str) -> &str {
    if form() == Form::Full { words } else { "" }
}

/// Reports a stored cancellation. It does not wait, because the update ends only once its current node is back.
async fn report_cancellation(update: UpdateId, command: &Event, log: &dyn EventLog, clock: &dyn Clock) -> Advice {
    let tracked = Tracked::read(log, clock, update).await;
    let effect = match &tracked {
        Ok(tracked) if tracked.as_recent().is_booking() => "the booking will never run",
        Ok(tracked) if tracked.state().holder.is_none() => "no worker had picked up the request, so it will never run",
        Ok(tracked) if tracked.state().current.is_none() => "no further node is updated",
        Ok(tracked) => &format!("the update ends {}", when_cancelled(tracked.history.update())),
        Err(_) => "the update ends once its current node is back",
    };
    if let Ok(tracked) = &tracked {
        headline::show(tracked, command, clock);
    }
    note(&format!("{}{effect}", for_a_pipe("cancellation requested; ")));
    if let Some(cluster) = tracked.as_ref().ok().and_then(Tracked::cluster) {
        booking_lines(cluster, None, log, clock).await.iter().for_each(|line| note(line));
    }

    match tracked {
        Ok(tracked) if tracked.state().holder.is_none() => Advice::default(),
        Ok(tracked) => {
            if let Some(warning) = unfinished_rollback(update, tracked.state()) {
                note(&warning);
            }
            Advice::to_follow(&tracked, log, clock).await
        }
        // The command is stored. Only the check of the worker's heartbeat failed.
        Err(error) => {
            tracing::debug!(%error, "cannot read the worker's heartbeat");
            Advice::default()
        }
    }
}

/// Reads an update, applies `command` to it, and reports the result.
pub(crate) async fn store(
    id: UpdateId,
    command: SteeringCommand,
    answers: Option<Revision>,
    ByAndWhy { by, why }: ByAndWhy,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Advice, Failure> {
    let tracked = Tracked::read(log, clock, id).await?;
    let action =
        action_for(id, tracked.state(), command, answers, by, why).map_err(|error| explain(error, &tracked))?;
    match action {
        SteeringAction::Append(event) => send(id, &event, log, clock).await,
        SteeringAction::Resolve(instruction) => {
            let polls = ClusterPolls { config: &Config::default(), clients: None, clock };
            follow_up::store(&instruction, &[], log, &polls).await
        }
    }
}

/// Explains why a command does not apply, and names the command to run next.
fn explain(error: SteeringError, tracked: &Tracked) -> Failure {
    let id = tracked.update;
    match (error, &tracked.state().awaited) {
        (SteeringError::Ended, _) => already_ended(tracked),
        (SteeringError::Booked, _) => {
            let cluster = tracked.cluster().map(|cluster| quoted(cluster.as_str())).unwrap_or_default();
            Failure::refused(format!("update {id} is a booking that has not started, so it cannot be paused"))
                .with_remedy(format!(
                    "withdraw it: `esdb-rollout cancel {id}`; or delay it with a freeze, such as: `esdb-rollout freeze \
                     --cluster {cluster} --until 2h`"
                ))
        }
        (SteeringError::WrongRevision(revision), Some(awaited)) => {
            let node = awaited.node.as_ref().map(|n| format!(" for {n}")).unwrap_or_default();
            Failure::usage(format!(
                "nothing was approved: update {id} is waiting at approval gate {}{node}; to approve: esdb-rollout \
                 approve {id} --answers {revision}",
                awaited.gate
            ))
        }
        _ => Failure::refused(format!(
            "update {id} is not waiting for approval; check its status: esdb-rollout status {id}"
        )),
    }
}

/// Appends a command, prints its revision, and reports the result.
async fn send(update: UpdateId, command: &Event, log: &dyn EventLog, clock: &dyn Clock) -> Result<Advice, Failure> {
    let revision = append_command(log, clock, update, command).await?;
    print_revision(revision)?;
    match command {
        Event::CancelRequested(_) => Ok(report_cancellation(update, command, log, clock).await),
        _ => await_effect(update, revision, command, log, clock).await,
    }
}

/// Waits for the worker's response to a stored command.
async fn await_effect(
    update: UpdateId,
    revision: Revision,
    command: &Event,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Advice, Failure> {
    let started = clock.now();
    let mut tracked = Tracked::read(log, clock, update).await?;
    // A standing worker would have taken over from an `apply` that has exited.
    let mut reader = read_status(&tracked, log, clock).await;

    loop {
        if let Some(reasons) = rejection_reasons(&tracked, revision) {
            return Err(Failure::refused(format!("the command was rejected: {}", describe(&reasons))));
        }

        if has_taken_effect(tracked.state(), revision, command) {
            headline::show(&tracked, command, clock);
            match still_blocked(&tracked, command) {
                Some(_) if form() == Form::Short => return Ok(Advice::for_an_operator(&tracked, log, clock).await),
                Some(blocked) => note(&blocked),
                None => note(&confirmation(update, tracked.history.update(), command)),
            }
            // Every other command takes effect through a worker's response, which shows that a worker is running.
            if matches!(command, Event::RollbackRequested(_)) {
                return Ok(Advice::to_follow(&tracked, log, clock).await);
            }
            return Ok(Advice::default());
        }

        if tracked.state().end.is_some() {
            let state = UpdateState::of_ended(tracked.history.update()).word();
            return Err(Failure::refused(format!(
                "update {update} ended before the command took effect ({state}); for details: esdb-rollout status \
                 {update}"
            )));
        }

        if reader.heard.has_exited || clock.now().since(started) >= RESPONSE_TIMEOUT {
            reader.read_or_log(&tracked, log, clock).await;
            return report_unread(&tracked, revision, command, &reader, log, clock).await;
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(error) = tracked.catch_up(log, clock).await {
            // The command is stored. Only reading the response failed.
            tracing::debug!(%error, "cannot read the response yet");
        }
    }
}

/// Says what becomes of a command that no worker has read.
async fn report_unread(
    tracked: &Tracked,
    revision: Revision,
    command: &Event,
    reader: &StatusReader,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Advice, Failure> {
    let state = tracked.state();
    let heard = &reader.heard;
    let advice = Advice::for_unread_command(tracked, reader, log, clock).await;
    let is_rollback = matches!(command, Event::RollbackRequested(_));
    let is_reversible = tracked.history.update().spec().operation.is_reversible();
    if is_rollback && !is_reversible {
        note(&irreversibility_notice(tracked.history.update()));
    }

    let refusal = expected_refusal(state, revision, tracked.update);
    if let Some(reasons) = &refusal
        && is_rollback
        && state.cancelled.is_some()
    {
        return Err(Failure::refused(format!("the command will be rejected: {}\n{advice}", describe(reasons))));
    }

    let is_left_by_apply = heard.has_exited || is_apply_gone(heard);
    if is_left_by_apply && form() == Form::Short && refusal.is_none() {
        headline::show(tracked, command, clock);
        return Ok(advice);
    }

    let outcome = match refusal {
        // The update is already in the state that was asked for, or has changed nothing that could be rolled back.
        Some(reasons) => format!("the command changes nothing: {}", describe(&reasons)),
        None if heard.has_exited && is_rollback && is_reversible => {
            format!("the rollback{} is stored.", state.rollback_target())
        }
        None if heard.has_exited => "the command is stored.".to_owned(),
        None => format!(
            "no worker responded within {} s. The command is stored and takes effect when a worker reads it.",
            RESPONSE_TIMEOUT.as_secs()
        ),
    };
    note(&outcome);
    Ok(advice)
}

/// Whether the lease holder was an `apply` that has exited or is dead.
fn is_apply_gone(heard: &LiveObservations) -> bool {
    heard.is_foreground && heard.silent.is_some()
}

/// Whether a command has taken effect. A rollback gets its response only when the update ends, so it counts as
/// effective as soon as it starts.
fn has_taken_effect(state: &State, revision: Revision, command: &Event) -> bool {
    match command {
        Event::RollbackRequested(requested) => state.rollback.as_ref() == Some(requested),
        _ => !state.unanswered.iter().any(|unanswered| unanswered.revision == revision),
    }
}

fn confirmation(update: UpdateId, folded: &Update, command: &Event) -> String {
    let state = folded.state();
    let operation = &folded.spec().operation;
    let is_node_started = state.current.as_ref().is_some_and(|current| current.step == Step::Started);
    let pausing = for_a_pipe("pausing: ");

    match command {
        Event::RollbackRequested(_) if operation.is_reversible() => {
            format!(
                "{}updated nodes return{}, then the update ends",
                for_a_pipe("rollback requested; "),
                state.rollback_target()
            )
        }
        Event::RollbackRequested(_) => {
            format!(
                "{}. The update is to be cancelled instead, {}",
                irreversibility_notice(folded),
                when_cancelled(folded)
            )
        }
        Event::RetryRequested(_) if operation.is_reversible() && is_node_started => {
            format!(
                "waiting for the node again. If it stays unresponsive, roll back{}: esdb-rollout rollback {update}",
                state.rollback_target()
            )
        }
        Event::PauseRequested(_) if operation.leaves_the_node_serving() => {
            format!("{pausing}a running scavenge is stopped. To continue: esdb-rollout resume {update}")
        }
        Event::PauseRequested(_) => {
            format!(
                "{pausing}a node that is out of service returns first, and no other is stopped. To continue: \
                 esdb-rollout resume {update}"
            )
        }
        Event::ResumeRequested(_) | Event::ApprovalGranted(_) | Event::RetryRequested(_) => {
            format!("the update continues once its checks pass. Follow it with: esdb-rollout watch {update}")
        }
        _ => format!("{} was accepted", command.type_name()),
    }
}

/// Describes the operator action that the update still needs after a command was accepted.
fn still_blocked(tracked: &Tracked, command: &Event) -> Option<String> {
    if matches!(command, Event::PauseRequested(_)) {
        return None;
    }
    held_by_a_person(tracked.update, tracked.state(), tracked.history.recorded())
        .map(|why| format!("accepted, but the update cannot continue yet: {}", plain(&why.line())))
}

/// Lists the nodes that will keep the new instance type because the cancellation interrupts their rollback.
fn unfinished_rollback(update: UpdateId, state: &State) -> Option<String> {
    let remaining: Vec<&str> = match state.rollback {
        Some(_) => state.to_roll_back().map(NodeName::as_str).collect(),
        None => Vec::new(),
    };
    if remaining.is_empty() {
        return None;
    }

    let nodes = remaining.join(", ");
    Some(format!(
        "the rollback stops, which leaves {nodes} on the new type. To roll back{} after the update has ended: \
         esdb-rollout rollback {update}",
        state.rollback_target()
    ))
}

fn describe(reasons: &[Reason]) -> String {
    let described = reasons.iter().map(|reason| format!("{} ({}); {}", reason.found, reason.code, reason.remedy));
    Vec::from_iter(described).join("; ")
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
        let message = confirmation(rig.update, tracked.history.update(), &rollback);
        let expected = "to be cancelled instead, once command `upgrade` has finished on esdb-4";
        assert!(message.contains(expected), "{message}");
        rig.until_end(Duration::from_hours(1)).await.assert_verdict("cancelled");
    }
}

//! `pause`, `resume`, `cancel`, `retry`, `rollback`, `approve`: commands to a running update; `retry` and `rollback` of one that has ended ask
//! for a new update.

use std::time::Duration;

use clap::Args;

use crate::aggregate::{Operation, Update};
use crate::app::append::{already_ended, append_command, review_failures};
use crate::app::failure::Failure;
use crate::app::follow_up::{FollowUp, irreversibility_notice, rollback_request_in_window};
use crate::app::start::submit;
use crate::app::steer::{SteeringAction, SteeringCommand, SteeringError, action_for, retryable_revision};
use crate::app::tracked::Tracked;
pub use crate::cli::compat::entry_points::rollback;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::heard::silence;
use crate::cli::start::report_response;
use crate::cli::{note, print, update_id};
use crate::config::Config;
use crate::domain::ids::{NodeName, Revision, UpdateId};
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::update::event::*;
use crate::update::react::verdict_word;
use crate::update::state::{Body, State, Step};
use crate::update::window::closed;
use crate::views::plain;
use crate::views::plan::not_yet;
use crate::views::progress::Progress;
use crate::views::why::held_by_a_person;
use crate::worker::FailuresReviewed;

// As it was released.
#[doc(hidden)]
pub use self::ByAndWhy as Asked;

/// For so long the worker's answer is awaited. A worker answers when it next looks, a second at most, unless the store is away.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Rest between two looks for the answer.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Who asks, and why.
#[derive(Args, Clone, Debug, Default)]
pub struct ByAndWhy {
    /// Who asks
    #[arg(long, value_name = "WHO", env = "USER", hide_env_values = true)]
    pub by: Option<String>,
    /// Why, for whoever reads the history
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// Options of `pause`.
#[derive(Args, Debug)]
#[command(after_help = "\
It prints the revision of the command, and waits up to 10 s for the worker's answer. Exit code 3 if that is a refusal.

Example:
  esdb-rollout pause ID --why 'month-end run'")]
pub struct PauseArgs {
    /// The update
    #[arg(value_name = "ID", value_parser = update_id)]
    pub id: UpdateId,
    /// Who and why.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `cancel`.
#[derive(Args, Debug)]
#[command(after_help = "\
It prints the revision of the command, and does not wait: the update ends once every node runs. `watch` follows it. Exit code 3 if the
update has ended already.

To put another update in its place, do not cancel it: `start --supersede ID`. A request that was to supersede another update can be cancelled
too, but that other one ends all the same.

Example:
  esdb-rollout cancel ID --why 'the wrong type'")]
pub struct CancelArgs {
    /// The update
    #[arg(value_name = "ID", value_parser = update_id)]
    pub id: UpdateId,
    /// Who and why.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `resume`.
#[derive(Args, Debug)]
#[command(after_help = "\
It prints the revision of the command, and waits up to 10 s for the worker's answer. Exit code 3 if that is a refusal.

--after-failures takes no ID. It is for workers that were started with --stop-after-failures: they begin no new update after so many failures,
until you say that you have looked at them.

Examples:
  esdb-rollout resume ID
  esdb-rollout resume --after-failures --why 'the image was broken'")]
pub struct ResumeArgs {
    /// The update
    #[arg(value_name = "ID", value_parser = update_id, required_unless_present = "after_failures")]
    pub id: Option<UpdateId>,
    /// Let workers begin new updates again, after several failed
    #[arg(long, conflicts_with = "id")]
    pub after_failures: bool,
    /// Who and why.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Options of `approve`.
#[derive(Args, Debug)]
#[command(after_help = "\
`status` shows what the update waits for, and the command to grant it. The revision in --answers names the question, so that you never grant
another one than you have read. Without it nothing is granted: the command to type is printed, with exit code 2.

It prints the revision of the command, and waits up to 10 s for the worker's answer. Exit code 3 if that is a refusal.

Example:
  esdb-rollout approve ID --answers 42")]
pub struct ApproveArgs {
    /// The update
    #[arg(value_name = "ID", value_parser = update_id)]
    pub id: UpdateId,
    /// Revision of the question, as `status` shows it
    #[arg(long, value_name = "REVISION")]
    pub answers: Option<u64>,
    /// Who and why.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// Pauses an update.
pub async fn pause(args: PauseArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    steer(&Tracked::read(log, clock, args.id).await?, SteeringCommand::Pause, None, args.asked, log, clock).await
}

/// Lets an update go on, or new ones begin.
pub async fn resume(args: ResumeArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let Some(id) = args.id else {
        let ByAndWhy { by, why } = args.asked;
        review_failures(log, clock, &FailuresReviewed { by, why }).await?;
        note("workers begin new updates again");
        return Ok(Exit::Completed);
    };
    steer(&Tracked::read(log, clock, id).await?, SteeringCommand::Resume, None, args.asked, log, clock).await
}

/// Cancels an update.
pub async fn cancel(args: CancelArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    steer(&Tracked::read(log, clock, args.id).await?, SteeringCommand::Cancel, None, args.asked, log, clock).await
}

/// Appends a cancellation. It does not wait, because the update ends only once every node is running.
async fn send_cancel(update: UpdateId, command: Event, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let revision = append_command(log, clock, update, &command).await?;
    ignore_broken_pipe(print(&revision.to_string()))?;
    note(&format!("asked to end; it does so once every node runs. Follow it with: esdb-rollout watch {}", update));
    match Tracked::read(log, clock, update).await {
        Ok(followed) => {
            if let Some(left) = left_by_the_rollback(update, followed.state()) {
                note(&left);
            }
            let mut progress = Progress::of(update, followed.state(), followed.history.recorded(), clock.wall());
            progress.worker_silent_seconds = silence(log, clock, followed.state()).await;
            if let Some(silence) = progress.silence() {
                note(&silence);
            }
        }
        // The command is written; only whether somebody is there to obey it is not seen.
        Err(error) => tracing::debug!(%error, "whether its worker is heard cannot be read"),
    }
    Ok(Exit::Completed)
}

/// What is said of `retry` in its help text.
pub(super) const RETRY_HELP: &str = "\
If the update is parked, the step that failed begins anew. If it waits after a failure (`--on-failure hold`), it takes that node again. It prints
the revision of the command, and waits up to 10 s for the worker's answer. Exit code 3 if that is a refusal.

If the update has ended, a new one is asked for, with the same request, and its id is printed. Nodes that are done are skipped.

Example:
  esdb-rollout retry ID --why 'quota raised'";

/// What is said of `rollback` in its help text.
pub(super) const ROLLBACK_HELP: &str = "\
If the update runs, every node done so far gets its old type back, one at a time and with the same care. The update then ends as cancelled. It
prints the revision of the command, and waits up to 10 s for the worker's answer. Exit code 3 if that is a refusal.

This begins at once, also where the update is paused or its window is closed. To have it wait for the window, use --in-window: the update then ends
with every node running, and a new one, whose id is printed, gives the nodes their old type back in the same window.

If the update has ended, a new one is asked for, with the types that the nodes had before, and its id is printed. It keeps --hold-capacity and
--max-write-gap, and a freeze does not block it.

A restart, reboot, command or scavenge cannot be undone. `rollback` then names the nodes that stay changed, and only ends the update. Exit code 3 if
it has ended already.

Examples:
  esdb-rollout rollback ID --why 'slower than before'
  esdb-rollout rollback ID --in-window";

/// Options of `retry` and `rollback`.
#[derive(Args, Debug)]
pub struct AgainArgs {
    /// The update
    #[arg(value_name = "ID", value_parser = update_id)]
    pub id: UpdateId,
    /// Who and why.
    #[command(flatten)]
    pub asked: ByAndWhy,
}

/// When a rollback may stop nodes.
#[derive(Args, Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct RollbackArgs {
    /// Stop nodes only in the window of the update, instead of at once
    #[arg(long)]
    pub in_window: bool,
}

/// Tries again what an update waits at; of one that has ended, asks for the same in a new one.
pub async fn retry(args: AgainArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let tracked = Tracked::read(log, clock, args.id).await?;
    let state = tracked.state();
    if state.end.is_none() && state.cancelled.is_some() {
        return Err(Failure::refused(format!(
            "update {} is being cancelled, and ends by itself once every node runs; see what it waits for: esdb-rollout status {}",
            args.id, args.id
        )));
    }
    steer(&tracked, SteeringCommand::Retry, retryable_revision(state), args.asked, log, clock).await
}

/// Brings back what an update has done, at once or in its window; of one that has ended, by a new one.
pub async fn rollback_when(
    args: AgainArgs,
    added: RollbackArgs,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let tracked = Tracked::read(log, clock, args.id).await?;
    let (id, update, state) = (args.id, tracked.history.update(), tracked.state());
    if added.in_window {
        let ByAndWhy { by, why } = args.asked;
        return start_follow_up(id, rollback_request_in_window(update, id, by, why)?, log, clock).await;
    }
    let window = state.request.as_ref().and_then(|request| request.window.as_ref());
    let closed = window.and_then(|window| closed(window, clock.wall()));
    if let Some(closed) = closed.filter(|_| state.end.is_none() && state.to_roll_back().next().is_some()) {
        note(&format!(
            "{closed}; the rollback does not wait for that, and stops nodes now. To have it wait: esdb-rollout rollback {id} --in-window"
        ));
    }
    steer(&tracked, SteeringCommand::Rollback, None, args.asked, log, clock).await
}

/// Writes the event or the new request that `command` amounts to, and reports the result.
async fn steer(
    tracked: &Tracked,
    command: SteeringCommand,
    answers: Option<Revision>,
    ByAndWhy { by, why }: ByAndWhy,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let id = tracked.update;
    let action = action_for(id, tracked.history.update(), command, answers, by, why);
    match action.map_err(|error| explain(error, command, tracked))? {
        SteeringAction::Append(event) if command == SteeringCommand::Cancel => send_cancel(id, event, log, clock).await,
        SteeringAction::Append(event) => send(id, event, log, clock).await,
        SteeringAction::Start(follow_up) => start_follow_up(id, follow_up, log, clock).await,
    }
}

/// Words the reason why a command does not apply, with the command to run next.
fn explain(error: SteeringError, command: SteeringCommand, tracked: &Tracked) -> Failure {
    let (id, state) = (tracked.update, tracked.state());
    match (error, &state.awaited) {
        (SteeringError::Ended, _) => already_ended(id, state),
        (SteeringError::NoFollowUp(failure), _) => failure,
        _ if command == SteeringCommand::Retry => Failure::refused(format!(
            "update {id} has not failed, so there is nothing to retry; see what it does: esdb-rollout status {id}"
        )),
        (SteeringError::WrongRevision(revision), Some(awaited)) => {
            let node = awaited.node.as_ref().map(|n| format!(", for {n}")).unwrap_or_default();
            Failure::usage(format!(
                "nothing was granted: update {id} waits for the approval {}{node}; to grant it: esdb-rollout approve {id} --answers {revision}",
                awaited.gate
            ))
        }
        _ => Failure::refused(format!("update {id} waits for no approval; see what it does: esdb-rollout status {id}")),
    }
}

async fn start_follow_up(
    of: UpdateId,
    follow_up: FollowUp,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let (submission, spec) = follow_up.into_parts();
    let request = &submission.request;
    let before = match request.supersedes {
        Some(_) => format!("update {of} ends first, with every node running; this new one then takes its place"),
        None => format!("update {of} has ended, so this is a new one"),
    };
    let later = not_yet(request, clock.wall()).map(|when| format!("; {when}")).unwrap_or_default();
    let update = submit(&submission, &spec, log, clock).await?;
    ignore_broken_pipe(print(&update.to_string()))?;
    note(&format!("{before}{later}"));
    report_response(log, clock, &Config::default(), update).await?;
    Ok(Exit::Completed)
}

/// Grants an approval.
pub async fn approve(args: ApproveArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let tracked = Tracked::read(log, clock, args.id).await?;
    steer(&tracked, SteeringCommand::Approve, args.answers.map(Revision), args.asked, log, clock).await
}

/// Appends a command, prints its revision, and waits a while for its answer.
async fn send(update: UpdateId, command: Event, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let revision = append_command(log, clock, update, &command).await?;
    ignore_broken_pipe(print(&revision.to_string()))?;
    let began = clock.now();
    let mut followed = Tracked::read(log, clock, update).await?;
    loop {
        if let Some(reasons) = refusal(&followed, revision) {
            let told = |r: &Reason| format!("{} ({}); {}", r.found, r.code, r.remedy);
            let reasons: Vec<String> = reasons.iter().map(told).collect();
            return Err(Failure::refused(format!("refused: {}", reasons.join("; "))));
        }
        if obeyed(followed.state(), revision, &command) {
            let held = held_all_the_same(update, followed.state(), &command);
            note(&held.unwrap_or_else(|| said(update, followed.history.update(), &command)));
            return Ok(Exit::Completed);
        }
        if followed.state().end.is_some() {
            let verdict = verdict_word(followed.state());
            return Err(Failure::refused(format!(
                "update {update} has ended meanwhile ({verdict}); see how: esdb-rollout status {update}"
            )));
        }
        if clock.now().since(began) >= ANSWER_WITHIN {
            if let (Event::RollbackRequested(_), Some(text)) =
                (&command, irreversibility_notice(followed.history.update()))
            {
                note(&text);
            }
            note(&format!(
                "no worker has answered within {} s. The command is stored, and a worker obeys it when it looks; see that one runs",
                ANSWER_WITHIN.as_secs()
            ));
            return Ok(Exit::Completed);
        }
        tokio::time::sleep(LOOK_EVERY).await;
        if let Err(error) = followed.catch_up(log, clock).await {
            // The command is written; only its answer is not seen.
            tracing::debug!(%error, "the answer cannot be read yet");
        }
    }
}

/// Whether a command took hold. The end alone answers a rollback; the fold says sooner whether it is under way.
fn obeyed(state: &State, revision: Revision, command: &Event) -> bool {
    match command {
        Event::RollbackRequested(asked) => state.rollback.as_ref() == Some(asked),
        _ => !state.unanswered.iter().any(|u| u.revision == revision),
    }
}

fn said(update: UpdateId, folded: &Update, command: &Event) -> String {
    let state = folded.state();
    match command {
        Event::RollbackRequested(_) => {
            let effect = match irreversibility_notice(folded) {
                Some(notice) => format!("{notice}. The update is to be cancelled instead, {}", when_cancelled(folded)),
                None => "rolling back: updated nodes return to their previous type, then the update ends".to_owned(),
            };
            format!("{effect}. Follow it with: esdb-rollout watch {update}")
        }
        Event::RetryRequested(_)
            if folded.spec().operation.is_reversible()
                && state.in_hand.as_ref().is_some_and(|h| h.step == Step::Started) =>
        {
            format!(
                "it waits for the node once more. If that stays silent, have it started with its old type: esdb-rollout rollback {update}"
            )
        }
        Event::PauseRequested(_) if folded.spec().operation.leaves_the_node_serving() => {
            format!("a running scavenge is stopped, and continues when you run: esdb-rollout resume {update}")
        }
        Event::PauseRequested(_) => {
            format!("the node in hand is finished, and no other is stopped until you run: esdb-rollout resume {update}")
        }
        Event::ResumeRequested(_) | Event::ApprovalGranted(_) | Event::RetryRequested(_) => {
            "the update goes on".to_owned()
        }
        _ => format!("{} was obeyed", command.type_name()),
    }
}

/// Describes when a cancelled update ends. The worker never interrupts a running command.
fn when_cancelled(update: &Update) -> String {
    let current = update.state().in_hand.as_ref().filter(|current| current.has_a_task());
    match (&update.spec().operation, current) {
        (Operation::Run(run), Some(current)) => {
            format!("once command `{}` has finished on {} and every node is running", run.command, current.node)
        }
        _ => "once every node is running".to_owned(),
    }
}

/// What a person has to say besides, where a command is obeyed and the update stands still all the same.
fn held_all_the_same(update: UpdateId, state: &State, command: &Event) -> Option<String> {
    if matches!(command, Event::PauseRequested(_)) {
        return None;
    }
    held_by_a_person(update, state).map(|why| format!("taken, but the update still waits: {}", plain(&why.line())))
}

/// The nodes that a rollback was to bring back, where it is given up by a cancellation.
fn left_by_the_rollback(update: UpdateId, state: &State) -> Option<String> {
    let left: Vec<&str> = state.rollback.iter().flat_map(|_| state.to_roll_back()).map(NodeName::as_str).collect();
    let nodes = left.join(", ");
    (!left.is_empty()).then(|| {
        format!(
            "the rollback stops here, and {nodes} keep the new type. To change them back once it has ended: esdb-rollout rollback {update}"
        )
    })
}

fn refusal(followed: &Tracked, revision: Revision) -> Option<Vec<Reason>> {
    followed.history.recorded().iter().find_map(|recorded| {
        let Body::Event(event) = &recorded.body else { return None };
        let Event::CommandRefused(refused) = &**event else { return None };
        (refused.command.revision == revision).then(|| refused.reasons.clone())
    })
}

#[cfg(test)]
mod tests {
    use esdb_rollout_rig::{Rig, quick_world};
    use serde_json::json;
    use tokio::sync::watch;

    use super::*;
    use crate::domain::ids::ClusterName;
    use crate::ports::{Expected, NewEvent};
    use crate::update::task::Run;
    use crate::worker::{Commands, Job, RunResult, StartPoint, Stop, Terms};

    /// Every command runs for a minute and succeeds.
    struct SlowCommands;

    #[async_trait::async_trait]
    impl Commands for SlowCommands {
        fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
            Ok(Terms::new(Duration::from_secs(600), false))
        }

        async fn run(&self, _: Job) -> RunResult {
            tokio::time::sleep(Duration::from_secs(60)).await;
            RunResult::default()
        }
    }

    #[tokio::test(start_paused = true)]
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
        let message = said(rig.update, tracked.history.update(), &rollback);
        let expected = "to be cancelled instead, once command `upgrade` has finished on esdb-4";
        assert!(message.contains(expected), "{message}");
        let (_, state) = rig.ended(Duration::from_secs(3600)).await;
        assert_eq!(verdict_word(&state), "cancelled");
    }
}

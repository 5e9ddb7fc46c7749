//! Does a task to the node in hand, where the request asks for that in place of a stop.
//!
//! What decides knows only that the node is to go out of service. Where it says so by the intent to stop it, this writes down that the task begins, and then
//! begins it, once, within seconds. If the worker dies, another one begins it again, with the same id, when the first run cannot live any more.

mod command;
mod reboot;
mod scavenge;
mod upkeep;

use std::time::Duration;

use tokio::sync::oneshot;

use self::upkeep::Upkeep;
use super::Driver;
use crate::commands::{RunResult, Running};
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::update::action::{Action, Call, Warrant};
use crate::update::audit::audit;
use crate::update::event::{
    Event, Evidence, InstanceStopRequested, NodeFailed, NodeUpdated, TaskEnded, TaskStarted, UpdateRejected,
};
use crate::update::limits::ACT_WINDOW;
use crate::update::react::{Next, Waiting, is_put_off};
use crate::update::state::{Body, InHand, NOT_BEGUN, PUT_OFF, Recorded, Step, TASK_RUNS};
use crate::update::task::{Task, run_id};

/// The kinds of task: a file each, and a row here. `None`: the node is stopped and started.
fn kind_of(task: &Task) -> Option<&dyn Upkeep> {
    match task {
        Task::Reboot => Some(&reboot::Reboot),
        Task::Command(run) => Some(run),
        Task::Scavenge(how) => Some(how),
        // The compiler cannot ask for a row: `Task` is another crate's, and may grow.
        _ if task.replaces_the_stop() => unreachable!("the task {} has no row", task.name()),
        _ => None,
    }
}

/// Rest before what was refused for now is asked for again.
const REFUSED_REST: Duration = Duration::from_secs(10);

/// A run that this process began.
struct OwnRun {
    /// By which intent.
    intent: Revision,
    run: Running,
    /// Tells it to stop. Only a scavenge heeds that.
    put_off: Option<oneshot::Sender<()>>,
}

/// What the request asks to be done to each node, and how that goes.
#[derive(Default)]
pub(super) struct Work {
    pub task: Option<Task>,
    begun: Option<OwnRun>,
    /// When the last run was announced, by its writer's calendar.
    announced: Option<jiff::Timestamp>,
    /// Why the task of the node in hand failed.
    failed: Option<String>,
}

impl Work {
    /// Takes in what stands in the stream.
    pub fn folded(&mut self, recorded: &Recorded) {
        let Body::Event(event) = &recorded.body else { return };
        if let Event::NodeSelected(_) = &**event {
            self.failed = None;
        } else if let Event::TaskStarted(_) = &**event {
            self.announced = Some(recorded.at);
        } else if let Event::TaskEnded(ended) = &**event {
            let why = ended.observed.last().map(|line| format!(": {}", line.what)).unwrap_or_default();
            self.failed = ended
                .code
                .as_ref()
                .filter(|code| ![NOT_BEGUN, PUT_OFF].contains(&code.as_str()))
                .map(|code| format!("{code}{why}"));
        }
    }

    /// Whether the node in hand serves while its task is done, and goes on with it by itself if this worker is gone.
    pub fn leaves_the_node_serving(&self) -> bool {
        self.task.as_ref().and_then(kind_of).is_some_and(Upkeep::leaves_the_node_serving)
    }
}

impl Driver {
    /// What is to be done now: `next`, with the task where that would stop a node.
    pub(super) async fn with_its_task(&mut self, next: Next) -> Next {
        let Some(task) = self.work.task.clone() else { return next };
        let Some(kind) = kind_of(&task) else { return next };
        match next {
            Next::Record(facts) => self.in_place_of_a_stop(&task, kind, facts),
            Next::Wait(waiting) if waiting.code == TASK_RUNS => self.at_work(&task, kind, waiting).await,
            Next::Wait(_) | Next::Act(_) | Next::Done(_) => next,
        }
    }

    fn in_place_of_a_stop(&self, task: &Task, kind: &dyn Upkeep, mut facts: Vec<Event>) -> Next {
        for fact in &mut facts {
            if let Event::UpdateAccepted(_) = fact
                && let Err(reason) = kind.lives_for(self)
            {
                return Next::Record(vec![UpdateRejected { reasons: vec![reason] }.into()]);
            }
            let Some(hand) = &self.state.in_hand else { continue };
            let missed = || kind.missed_effect(self.sights.watch.node(&hand.node)?.last_own()?);
            // One that had its task done, and does not come back, is stopped and started as any other.
            if let Event::InstanceStopRequested(stop) = fact
                && hand.started_type.is_none()
            {
                *fact = self.announced(task, hand, stop).into();
            } else if let Event::NodeUpdated(done) = fact
                && let Some(why) = self.work.failed.clone().or_else(missed)
            {
                *fact = self.not_done(task, &why, done).into();
            }
        }
        Next::Record(facts)
    }

    fn announced(&self, task: &Task, hand: &InHand, stop: &InstanceStopRequested) -> TaskStarted {
        TaskStarted {
            node: stop.node.clone(),
            attempt: hand.next_attempt(Step::Rebooting),
            instance: stop.instance.clone(),
            task: task.name().to_owned(),
            run: run_id(self.update, hand),
            baseline: stop.baseline,
            process: stop.process,
            observed: stop.observed.clone(),
        }
    }

    /// The node is back, and what was to be done to it failed.
    fn not_done(&self, task: &Task, why: &str, done: &NodeUpdated) -> NodeFailed {
        let (name, node, id) = (task.name(), &done.node, self.update);
        NodeFailed {
            node: node.clone(),
            attempt: 1,
            code: "taskFailed".into(),
            remedy: format!(
                "{name} failed on {node} ({why}), and the node serves; mend that, then try again: esdb-rollout retry {id}"
            ),
            left_in: format!("running, {name} failed"),
            observed: done.observed.clone(),
        }
    }

    /// The task of the node in hand is announced: begins it, or says how it goes.
    async fn at_work(&mut self, task: &Task, kind: &dyn Upkeep, waiting: Waiting) -> Next {
        let now = self.now();
        let Some(hand) = self.state.in_hand.clone() else { return Next::Wait(waiting) };
        let Some(open) = hand.intent.as_ref().map(|intent| intent.revision) else { return Next::Wait(waiting) };
        let (name, node) = (task.name(), &hand.node);
        let is_off = is_put_off(&self.state, &self.observed());
        if let Some(begun) = self.work.begun.as_mut().filter(|begun| begun.intent == open) {
            let Some((at, done)) = begun.run.ended(now).await.cloned() else {
                if is_off && let Some(put_off) = begun.put_off.take() {
                    // Whoever cannot be put off does not listen.
                    _ = put_off.send(());
                }
                return so_far(waiting, format!("{name} runs on {node}"));
            };
            return self.ended(task, kind, &hand, at, done, waiting);
        }
        let Some(own) = self.intent.own().filter(|own| own.revision == open) else {
            return self.begun_by_another(task, kind, &hand, waiting);
        };
        if now.since(own.first_sent) > ACT_WINDOW {
            // Something spoke against it, or the store was too slow.
            return self.over(task, &hand, Some(NOT_BEGUN.into()), false, vec![]);
        }
        let stop = Call::StopInstance { instance: hand.instance.clone() };
        let action = Action { node: node.clone(), call: stop, warrant: Warrant::Intent(open) };
        // It may take the node out of service, so it is judged as a stop.
        if let Err(violations) = audit(&action, &self.state, &self.observed(), now) {
            let found = violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            tracing::warn!(task = name, violations = found, "not begun: it would break a rule");
            return so_far(waiting, format!("not begun yet: {found}"));
        }
        let Some(member) = self.state.member(node) else { return Next::Wait(waiting) };
        let (put_off, is_put_off) = oneshot::channel();
        let run = kind.begin(self, member, run_id(self.update, &hand), is_put_off);
        tracing::info!(task = name, %node, "begins");
        self.intent.note_call(now);
        self.work.begun = Some(OwnRun { intent: open, run, put_off: Some(put_off) });
        so_far(waiting, format!("{name} begins on {node}"))
    }

    /// How long a node may take, as the request says.
    pub(super) fn node_limit(&self) -> Option<Duration> {
        let seconds = self.state.request.as_ref()?.node_timeout_seconds?;
        Duration::try_from_secs_f64(seconds).ok()
    }

    /// The run is over: the node is looked at before that is written down.
    fn ended(
        &self,
        task: &Task,
        kind: &dyn Upkeep,
        hand: &InHand,
        at: Moment,
        done: RunResult,
        waiting: Waiting,
    ) -> Next {
        let (name, node, rested) = (task.name(), &hand.node, self.now().since(at));
        if done.failed.as_deref() == Some(NOT_BEGUN) && rested < REFUSED_REST {
            let said = done.said.join(" ");
            return so_far(waiting, format!("{name} was refused for now ({said}); it is asked for again"));
        }
        let own = self.sights.watch.node(node).and_then(|track| track.own(self.now()));
        let is_old = own.is_some_and(|own| Some(own.process) == hand.process_before);
        if is_old && rested < kind.restarts_within(self, &done) {
            return so_far(waiting, format!("{name} has ended, and {node} is to restart"));
        }
        let lost = || kind.missed_restart(node).filter(|_| is_old);
        self.over(task, hand, done.failed.or_else(lost), !is_old, done.said)
    }

    fn over(&self, task: &Task, hand: &InHand, code: Option<String>, restarted: bool, said: Vec<String>) -> Next {
        let by = |what| Evidence { what, by: task.name().to_owned(), age_seconds: 0.0 };
        let ended = TaskEnded {
            node: hand.node.clone(),
            attempt: hand.attempt,
            task: task.name().to_owned(),
            run: run_id(self.update, hand),
            restarted,
            code,
            observed: said.into_iter().map(by).collect(),
        };
        Next::Record(vec![ended.into()])
    }

    /// Another process announced it, and nobody knows whether it was begun: it is begun again once that run cannot live any more.
    fn begun_by_another(&self, task: &Task, kind: &dyn Upkeep, hand: &InHand, waiting: Waiting) -> Next {
        let limit = match kind.lives_for(self) {
            Ok(limit) => limit,
            Err(reason) => {
                let (detail, delay) = (format!("{}; {}", reason.found, reason.remedy), true);
                return Next::Wait(Waiting { code: "commandUnknown", detail, delay, for_another: true, ..waiting });
            }
        };
        let wall = self.worker.clock.wall();
        let until = self.work.announced.unwrap_or(wall) + ACT_WINDOW + limit;
        // A calendar may be set back by hours: this process's own clock ends the wait as well.
        if wall < until && self.now().since(hand.step_seen) < ACT_WINDOW + limit {
            let (name, node, at) = (task.name(), &hand.node, until.strftime("%H:%M:%S"));
            let detail = format!(
                "a worker that is gone may have begun {name} on {node}, and it may still run; at {at} UTC it is begun again, with the same id"
            );
            return Next::Wait(Waiting { detail, delay: true, ..waiting });
        }
        // From there it is begun anew, with every check, and the same id.
        self.over(task, hand, Some(NOT_BEGUN.into()), false, vec![])
    }
}

fn so_far(waiting: Waiting, detail: String) -> Next {
    Next::Wait(Waiting { detail, ..waiting })
}

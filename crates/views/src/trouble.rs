//! What the trouble is, and for whom: the one place that decides it. Command line, page, report, metrics and calls to people say what it says.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use super::current_node::{self, Condition, out_since};
use super::gate::gate_name;
use super::operation::noun;
use super::overview::Overview;
use super::progress::Progress;
use super::why::{NO_WORKER, START_ANOTHER, Why, held_by_a_person};
use super::{events, names, plain, seconds_between, short_seconds};
use crate::aggregate::History;
use crate::aggregate::codes::{HOOK_FAILED, HOOKS_MISSING, NODE_SILENT, RESTART_NOT_SEEN};
use crate::domain::ids::{Address, NodeName, UpdateId};
use crate::lease::Elders;
use crate::update::event::{Event, PlannedMember, Role, UpdateParked};
use crate::update::limits::TICKET_AFTER;
use crate::update::react::next_start_after;
use crate::update::state::{Recorded, State, Step, TLS_FAILED};

/// Code of an update whose worker ends again and again.
pub const WORKER_KEEPS_ENDING: &str = "workerKeepsEnding";

/// Code of a store that takes nothing while a node is out of service.
pub const STORE_AWAY: &str = "storeAway";

/// Code of a node that an update left down, where the update has not failed.
const LEFT_DOWN: &str = "leftDown";

/// What was heard beside an update's history.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Heard {
    /// What keeps workers from taking it, as other streams tell.
    pub held_back: Option<Why>,
    /// For how many seconds the worker that holds it has been silent, if it is.
    pub silent: Option<f64>,
    /// How often that worker was started of late, if it ends again and again.
    pub restarts: Option<Restarts>,
    /// For how many seconds the store has answered nothing, or taken nothing.
    pub store_away: Option<f64>,
    /// Nodes that do not answer meanwhile, though the update has not stopped them.
    pub mute: Vec<NodeName>,
    /// Whether the reader has just polled the current node, and got no answer.
    pub current_node_unresponsive: bool,
}

impl Heard {
    /// Nothing is heard: the store has been away for so long.
    pub fn with_store_away(for_: Duration) -> Self {
        Self { store_away: Some(for_.as_secs_f64()), ..Self::default() }
    }

    /// Says which nodes answer. Where none does, the store is another cluster, or out of reach, and nothing follows for the others.
    pub fn answered_by(mut self, state: &State, answering: &[Address]) -> Self {
        let members = || state.plan.iter().flat_map(|plan| &plan.members);
        let answers = |member: &&PlannedMember| answering.contains(&member.address);
        let ours = state.in_hand.as_ref().filter(|hand| hand.step.out_of_service()).map(|hand| &hand.node);
        if members().any(|member| answers(&member)) {
            // A replica serves nobody without a leader, and is not what the store lacks.
            let votes = |member: &&PlannedMember| member.role != Role::ReadOnlyReplica;
            let mute = members().filter(votes).filter(|member| !answers(member) && Some(&member.node) != ours);
            self.mute = mute.map(|member| member.node.clone()).collect();
        }
        self
    }
}

/// A store that has been away for so long is in no election.
pub const STORE_AWAY_AFTER: Duration = TICKET_AFTER;

/// A worker that ends again and again.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Restarts {
    /// How often it was started.
    pub times: usize,
    /// Within how many seconds.
    pub within: f64,
    /// For about how many seconds one of its processes lived, the one that lived longest.
    pub lived: f64,
}

/// Restarts that are looked at: those of the last ten minutes.
const RESTARTS_WITHIN: Duration = Duration::from_secs(10 * 60);

/// So many of them are no deployment.
const RESTARTS_MANY: usize = 5;

/// Whoever has lived for longer goes on living.
const LIVES_AFTER: Duration = Duration::from_secs(60);

impl Restarts {
    /// As the last heartbeat of a worker tells: for how long the earlier processes of its name have been silent.
    pub fn of(elders: &Elders) -> Option<Self> {
        let mut silent: Vec<Duration> = elders.iter().map(|(_, silent)| silent).collect();
        silent.sort();
        // From the present process back to the first that lived longer than the one after it.
        let (mut times, mut after, mut lived) = (0, Duration::ZERO, Duration::ZERO);
        for silent in silent.into_iter().take_while(|silent| *silent <= RESTARTS_WITHIN) {
            let apart = silent.saturating_sub(after);
            if apart > LIVES_AFTER {
                break;
            }
            lived = if times == 0 { lived } else { lived.max(apart) };
            (times, after) = (times + 1, silent);
        }
        let (within, lived) = (after.as_secs_f64(), lived.as_secs_f64());
        (times >= RESTARTS_MANY).then_some(Self { times, within, lived })
    }
}

/// Why a person is needed.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Trouble {
    /// In a few words: `esdb-4 is DOWN`.
    pub title: String,
    /// The node that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// Since when a node has been out of service by the update's doing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// When its instance is started again; the moment at which this was told, or before, where that goes on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_try: Option<Timestamp>,
    /// What was found, and what to do.
    #[serde(flatten)]
    pub why: Why,
    /// Tells one trouble from the next. What is tried meanwhile does not change it.
    #[serde(skip)]
    pub key: String,
    /// For how long it had been so when it was found, where that is known.
    #[serde(skip)]
    pub lasted: Duration,
    /// When this was told.
    #[serde(skip)]
    at: Timestamp,
}

/// An update as people are told of it: where it is, and what the trouble is.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Account {
    /// Where it is.
    #[serde(flatten)]
    pub progress: Overview,
    /// Why a person is needed; absent where nobody is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Trouble>,
}

impl Account {
    /// Of an update with this history, including its operation and the added events.
    pub fn in_history(update: UpdateId, history: &History, heard: &Heard, now: Timestamp) -> Self {
        let state = history.state();
        Self::build(Progress::in_history(update, state, history, now), state, history, heard, now)
    }

    pub(super) fn build(
        mut progress: Progress,
        state: &State,
        history: &History,
        heard: &Heard,
        now: Timestamp,
    ) -> Self {
        if heard.current_node_unresponsive {
            report_unresponsive(&mut progress, state, history);
        }
        progress.worker_silent_seconds = heard.silent;
        progress.waiting = heard.held_back.clone().or(progress.waiting);
        let trouble = Trouble::of(&progress, state, history, heard, now);
        if let Some(trouble) = trouble.as_ref().filter(|_| state.end.is_none()) {
            progress.waiting = Some(trouble.why.clone());
        }
        Self { progress: Overview::in_history(progress, state, history), trouble }
    }
}

/// A node that may serve during its task does not answer the reader, although the stream does not say so yet.
fn report_unresponsive(progress: &mut Progress, state: &State, history: &History) {
    let may_serve = matches!(Condition::of(state, history), Some(Condition::InTask | Condition::AwaitsRestart));
    let Some(hand) = state.in_hand.as_ref().filter(|_| may_serve) else { return };
    progress.not_running = vec![hand.node.clone()];
    progress.nodes.iter_mut().filter(|node| node.name == hand.node).for_each(|node| node.phase = "down".to_owned());
    if state.parked.is_none() {
        let (code, when) = if hand.has_a_task() { (NODE_SILENT, "during") } else { ("answerAwaited", "after") };
        let task = noun(&history.update().spec().operation);
        progress.waiting = Some(Why::new(code, format!("{} is not responding {when} {task}", hand.node)));
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut progress = self.progress.clone();
        if let Some(failure) = progress.task_failure.take() {
            write!(f, "{failure}")?;
        }
        if let Some(trouble) = &self.trouble {
            writeln!(f, "{}", trouble.headline())?;
        }
        // That line, and what it waits for, say the same of nodes that are down and of a silent worker.
        progress.worker_silent_seconds = None;
        if self.trouble.is_some() {
            progress.not_running.clear();
        }
        write!(f, "{progress}")
    }
}

impl Trouble {
    /// The trouble of an update with this history, which folds to `state` and stands at `progress`; `None` where nobody is needed.
    fn of(progress: &Progress, state: &State, history: &History, heard: &Heard, now: Timestamp) -> Option<Self> {
        let (why, lasted) = match of_worker(progress, state, heard).or_else(|| of_store(state, heard)) {
            Some((why, seconds)) => (why, Duration::try_from_secs_f64(seconds).ok()),
            None => (of_update(progress, state)?, None),
        };
        let mute = heard.mute.first().filter(|_| why.code == STORE_AWAY).cloned();
        let hooked = history.update().hook_node().filter(|_| why.code == HOOK_FAILED).cloned();
        let node = mute.or(hooked).or_else(|| node(progress, state, &why));
        let call = last_call(state, history.recorded()).filter(|_| lasted.is_none());
        let code = call.map_or(why.code.as_str(), |(parked, _)| parked.code.as_str());
        let of = match &state.awaited {
            // Each approval is asked for anew.
            Some(awaited) if lasted.is_none() && call.is_none() => awaited.revision.to_string(),
            Some(_) | None => node.as_ref().map(ToString::to_string).unwrap_or_default(),
        };
        let key = format!("{code} {of}").trim_end().to_owned();
        let next_try = if lasted.is_none() { next_try(state, history.recorded(), now) } else { None };
        // After its end somebody may have brought it back.
        let down = progress.not_running.first().filter(|_| state.end.is_none());
        let since = down.and_then(|down| current_node::down_since(history, down));
        let (title, lasted) = (title(progress, history, &heard.mute, node.as_ref(), &why), lasted.unwrap_or_default());
        Some(Self { title, node, since, next_try, why, key, lasted, at: now })
    }

    /// The first thing to read: `esdb-4 is DOWN, for 1m20s; next try at 20:26:10 UTC`.
    pub fn headline(&self) -> String {
        let mut text = plain(&self.title);
        if let Some(since) = self.since {
            text.push_str(&format!(" ({})", short_seconds(seconds_between(since, self.at))));
        }
        match self.next_try {
            Some(next) if next > self.at => {
                text.push_str(&format!("; next attempt at {}", next.strftime("%H:%M:%S UTC")))
            }
            Some(_) => text.push_str("; retrying the start now"),
            None => {}
        }
        text
    }

    /// All of it in one line.
    pub fn line(&self) -> String {
        format!("{}: {}", self.headline(), self.why.line())
    }

    /// Whether it was heard, and stands in no history.
    pub fn is_heard(&self) -> bool {
        [NO_WORKER, WORKER_KEEPS_ENDING, STORE_AWAY].contains(&self.why.code.as_str())
    }
}

/// The trouble with whoever holds the update, and for how many seconds it has lasted.
fn of_worker(progress: &Progress, state: &State, heard: &Heard) -> Option<(Why, f64)> {
    let worker = progress.worker.as_ref().filter(|_| state.end.is_none())?;
    if let Some(Restarts { times, within, lived }) = heard.restarts {
        let (in_all, each) = (short_seconds(within), short_seconds(lived));
        let found =
            format!("worker {worker} restarted {times} times in {in_all}, running for at most {each} each time");
        let why = Why::new(WORKER_KEEPS_ENDING, found);
        return Some((why.remedy("check the log on the worker's host: journalctl -u esdb-rollout -n 200"), within));
    }
    let silent = heard.silent?;
    let found = format!("worker {worker} holds the lease but has sent no heartbeat for {}", short_seconds(silent));
    Some((Why::new(NO_WORKER, found).remedy(START_ANOTHER), silent))
}

/// Nothing can be recorded, for want of nodes that no update has stopped, or while one is out of service.
fn of_store(state: &State, heard: &Heard) -> Option<(Why, f64)> {
    let away = heard.store_away.filter(|away| *away >= STORE_AWAY_AFTER.as_secs_f64())?;
    let hand = state.in_hand.as_ref().filter(|hand| hand.step.out_of_service());
    if state.end.is_some() || hand.is_none() && heard.mute.is_empty() {
        return None;
    }
    let mut found = format!("the event store has been unavailable for {}", short_seconds(away));
    if let Some(hand) = hand {
        found.push_str(&format!(" while {} is out of service", hand.node));
    }
    let mut remedy = match heard.mute.as_slice() {
        [] => "make sure that a majority of the event store's nodes are running".to_owned(),
        mute => {
            let them = if mute.len() == 1 { "it" } else { "them" };
            found = format!("{}, although no update stopped {them}; {found}", do_not_answer(mute));
            "check that the instance is running, and check the node's log".to_owned()
        }
    };
    if let Some(hand) = hand {
        let (node, instance) = (&hand.node, &hand.instance);
        remedy.push_str(&format!(
            ". The worker starts {node} automatically after a minute without a leader; if it is still not running, start it manually: \
             aws ec2 start-instances --instance-ids {instance}"
        ));
    }
    Some((Why::new(STORE_AWAY, found).remedy(remedy), away))
}

fn do_not_answer(mute: &[NodeName]) -> String {
    let is = if mute.len() == 1 { "is" } else { "are" };
    format!("{} {is} not responding", names(mute))
}

/// What the update itself needs a person for.
fn of_update(progress: &Progress, state: &State) -> Option<Why> {
    if state.end.is_some() {
        return left_down(progress);
    }
    if state.broken.is_some() || state.parked.is_some() || state.was_parked_for_its_node() {
        return progress.waiting.clone();
    }
    held_by_a_person(progress.update, state).filter(|_| state.needs_a_person())
}

fn left_down(progress: &Progress) -> Option<Why> {
    let first = progress.not_running.first()?;
    let instance = progress.nodes.iter().find(|node| node.name == *first).map(|node| &node.instance);
    let start = instance.map(|id| format!("start it: aws ec2 start-instances --instance-ids {id}"));
    let code = progress.code.as_deref().unwrap_or(LEFT_DOWN);
    let why = Why::new(code, format!("the update has ended ({}), so no worker will start the node", progress.verdict));
    Some(Why { remedy: progress.remedy.clone().or(start), ..why })
}

/// What a person was called for while the node in hand was down, and whether that is over, though the node is not back yet.
fn last_call<'a>(state: &State, history: &'a [Recorded]) -> Option<(&'a UpdateParked, bool)> {
    if !state.was_parked_for_its_node() {
        return None;
    }
    let mut is_over = false;
    for (_, event) in events(history).rev() {
        match event {
            Event::UpdateParked(parked) => return Some((parked, is_over)),
            Event::NodeSelected(_) => return None,
            // It could be stopped, or does run: another cause keeps it down from here on.
            Event::InstanceStopped(_) | Event::InstanceStarted(_) => is_over = true,
            _ => {}
        }
    }
    None
}

/// What a person was called for, and what holds still while another try is made.
pub(super) fn called_for(state: &State, history: &History) -> Option<Why> {
    let (parked, is_over) = last_call(state, history.recorded()).filter(|_| state.parked.is_none())?;
    (!is_over).then(|| Why::of_parked(parked).since_the_rollback(state, history))
}

/// The node that a trouble is about.
fn node(progress: &Progress, state: &State, why: &Why) -> Option<NodeName> {
    let awaited = || state.awaited.as_ref()?.node.clone();
    let foreign = || state.foreign.as_ref().map(|change| change.node.clone());
    let delayed = || state.delayed.as_ref().filter(|delayed| delayed.reason == why.code)?.node.clone();
    let down = progress.not_running.first().cloned();
    down.or_else(awaited).or_else(foreign).or_else(delayed).or_else(|| progress.in_hand.clone())
}

/// When a node was taken out of service the last time.
pub fn down_since(history: &[Recorded], node: &NodeName) -> Option<Timestamp> {
    out_since(history, node)
}

/// When an instance that did not start is started again.
fn next_try(state: &State, history: &[Recorded], now: Timestamp) -> Option<Timestamp> {
    let hand = state.in_hand.as_ref().filter(|hand| !hand.failed_starts.is_empty() && hand.step < Step::Started)?;
    if hand.step != Step::StartFailed {
        return Some(now);
    }
    let mut failures = events(history).rev().filter(|(_, event)| matches!(event, Event::InstanceStartFailed(_)));
    failures.next()?.0.at.checked_add(next_start_after(hand)?).ok()
}

fn title(progress: &Progress, history: &History, mute: &[NodeName], node: Option<&NodeName>, why: &Why) -> String {
    let node = node.map_or("a node", NodeName::as_str);
    let down = &progress.not_running;
    let (is, was) = if down.len() == 1 { ("is", "was") } else { ("are", "were") };
    match (why.code.as_str(), mute.is_empty(), down.is_empty()) {
        (STORE_AWAY, false, true) => do_not_answer(mute),
        (STORE_AWAY, false, false) => format!("{}, and {} {is} DOWN", do_not_answer(mute), names(down)),
        (NO_WORKER | WORKER_KEEPS_ENDING, _, true) => "the update is stalled: its worker is down".to_owned(),
        ("approvalAwaited", _, true) => "the update is waiting for approval".to_owned(),
        (RESTART_NOT_SEEN, _, true) => format!("{node} has not restarted"),
        (TLS_FAILED, _, true) => format!("TLS error with {node}"),
        (HOOKS_MISSING, _, true) => "a required hook is not configured on the worker".to_owned(),
        (HOOK_FAILED, _, true) => match history.update().parked_gate() {
            Some(gate) => format!("the {} hook is failing", gate_name(gate)),
            None => "a hook is failing".to_owned(),
        },
        (_, _, true) => "operator action is required".to_owned(),
        // It has ended. Perhaps somebody has brought them back since.
        (_, _, false) if progress.waiting.is_none() => format!("{} {was} left DOWN", names(down)),
        (_, _, false) => format!("{} {is} DOWN", names(down)),
    }
}

//! The progress of an update, per node and overall. This is the object that `--output json` prints.

mod text;

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::aggregate::{Activity, CurrentNode, History, Operation, Service, Spec};
use crate::domain::ids::{Address, ClusterName, InstanceId, InstanceType, NodeName, UpdateId, WorkerName};
use crate::domain::words::{count, without_code};
use crate::status::nodes::absence;
use crate::status::outcome::start_error::StartError;
use crate::status::outcome::unfinished::Unfinished;
use crate::status::trouble::Heard;
use crate::status::update_state::UpdateState;
use crate::status::why::{RESTART_WORKER_REMEDY, Why, why_in};
use crate::text::operation::{change_noun, preposition, short_target};
use crate::update::event::{NodeResult, PhaseSeconds, PlannedMember, Reason, Role};
use crate::update::react::verdict_word;
use crate::update::state::{End, InHand, State, Step};
use crate::update::strategy::Strategy;
use crate::verdict::Verdict;
use crate::{Span, members, names, plain, seconds_between, short_seconds, spans};

#[doc(hidden)]
pub use crate::status::overview::{Overview, Rollback};

/// The progress of one node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeProgress {
    /// The node's name.
    pub name: NodeName,
    /// The node's role when it was selected or skipped.
    pub role_at_selection: Option<Role>,
    /// The node's role when the update was planned.
    pub planned_role: Role,
    /// The instance type when the update was planned.
    pub from_type: InstanceType,
    /// The planned new instance type.
    pub to_type: InstanceType,
    /// The most recently recorded instance type.
    #[serde(rename = "type")]
    pub instance_type: InstanceType,
    /// The node's EC2 instance.
    pub instance: InstanceId,
    /// The node's host and port.
    pub address: Address,
    /// The current step for the current node. For other nodes, usually the result.
    pub phase: String,
    /// The result. It is `pending` until the node is done, and again while the node is being rolled back.
    pub result: NodeResult,
    /// The condition in which the node was left, if that is unusual.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_in: Option<String>,
    /// Seconds per phase and in total. For the current node, they are counted up to now.
    pub seconds: PhaseSeconds,
}

/// A waiver of a preflight check that is currently in effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LiveWaiver {
    /// The code of the check.
    pub check: String,
    /// The node for which the check is waived, or `None` for all nodes.
    pub node: Option<NodeName>,
    /// The operator who waived the check.
    pub by: Option<String>,
    /// The operator's reason.
    pub why: Option<String>,
    /// When the waiver expires.
    pub until: Option<jiff::Timestamp>,
}

impl fmt::Display for LiveWaiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = self.node.as_ref().map(|n| format!(" on {n}")).unwrap_or_default();
        let until = self.until.map(|at| format!(" until {at}")).unwrap_or_default();
        let by = self.by.as_deref().unwrap_or("an unknown user");
        let why = self.why.as_deref().unwrap_or("no reason given");
        write!(f, "{}{of} by {by}{until}: {why}", self.check)
    }
}

/// The waivers in effect at `now`: those that the plan used or, before planning, all that were submitted.
fn waivers(state: &State, now: jiff::Timestamp) -> Vec<LiveWaiver> {
    if state.end.is_some() {
        return Vec::new();
    }

    let mut waivers: Vec<LiveWaiver> = match &state.plan {
        Some(plan) => plan
            .checks
            .iter()
            .filter(|check| check.waived_by.is_some())
            .map(|check| LiveWaiver {
                check: check.code.clone(),
                node: check.node.clone(),
                by: check.waived_by.clone(),
                why: check.why.clone(),
                until: check.until,
            })
            .collect(),
        None => state
            .waivers
            .iter()
            .map(|waiver| LiveWaiver {
                check: waiver.check.clone(),
                node: waiver.node.clone(),
                by: waiver.by.clone(),
                why: waiver.why.clone(),
                until: waiver.until,
            })
            .collect(),
    };

    waivers.retain(|waiver| waiver.until.is_none_or(|until| until > now));
    waivers
}

/// The progress of an update.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// `completed`, `failed`, `cancelled`, `rejected`, `parked` or `running`.
    pub verdict: &'static str,
    /// The update's id.
    pub update: UpdateId,
    /// The cluster, or `None` if the request is unreadable.
    pub cluster: Option<ClusterName>,
    /// The requested strategy.
    pub strategy: Option<Strategy>,
    /// The requested instance type.
    pub target_instance_type: Option<InstanceType>,
    /// The requester.
    pub by: Option<String>,
    /// The requester's reason.
    pub why: Option<String>,
    /// When the update was requested.
    pub requested_at: Option<jiff::Timestamp>,
    /// Seconds from acceptance to the end of the update, or to now.
    pub seconds: f64,
    /// The lease holder.
    pub worker: Option<WorkerName>,
    /// Seconds since the lease holder's last heartbeat, if the caller found it unresponsive. The update is then
    /// stalled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_silent_seconds: Option<f64>,
    /// Whether the update is paused.
    pub paused: bool,
    /// Whether the update was cancelled and has not ended yet.
    pub cancelling: bool,
    /// The current node.
    pub in_hand: Option<NodeName>,
    /// The selected nodes in selection order, followed by the remaining nodes in planned order.
    pub nodes: Vec<NodeProgress>,
    /// The number of leader elections that the update has caused.
    pub elections: u32,
    /// The nodes that are not running. After the update has ended, they are those listed in its final event. While it
    /// runs, the current node is listed from its stop until it responds again.
    pub not_running: Vec<NodeName>,
    /// The waivers in effect. Empty once the update has ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waivers: Vec<LiveWaiver>,
    /// What the update is waiting for, or `None` once it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Why>,
    /// The failure code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// What the operator should do about the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The reasons why the request was rejected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<Reason>,
    /// Whether the update is blocked: its history is invalid, it is parked, or its current step is delayed.
    #[serde(skip)]
    pub stuck: bool,
}

impl Progress {
    /// Computes the progress at `now` from an update's history and the `state` that the history folds to.
    pub(crate) fn in_history(update: UpdateId, state: &State, history: &History, now: jiff::Timestamp) -> Self {
        Self::build(update, state, history, &spans(history.recorded()), now)
    }

    pub(crate) fn build(
        update: UpdateId,
        state: &State,
        history: &History,
        spans: &BTreeMap<NodeName, Span>,
        now: jiff::Timestamp,
    ) -> Self {
        let request = state.request.as_ref();
        let failure = match &state.end {
            Some(End::Failed(e)) => Some((&e.code, &e.remedy)),
            Some(End::Completed(_) | End::Cancelled(_) | End::Superseded(_) | End::Rejected(_)) => None,
            None => state.failure.as_ref().map(|f| (&f.code, &f.remedy)),
        };
        let reasons = if let Some(End::Rejected(e)) = &state.end { e.reasons.clone() } else { Vec::new() };

        Self {
            verdict: verdict_word(state),
            update,
            cluster: request.map(|r| r.cluster.clone()),
            strategy: request.map(|r| r.strategy),
            target_instance_type: request.and_then(|r| r.target_instance_type.clone()),
            by: request.and_then(|r| r.by.clone()),
            why: request.and_then(|r| r.why.clone()),
            requested_at: state.requested_at,
            seconds: elapsed_seconds(state, now),
            worker: state.holder.as_ref().map(|h| h.worker.clone()),
            worker_silent_seconds: None,
            paused: state.paused.is_some(),
            cancelling: state.cancelled.is_some() && state.end.is_none(),
            in_hand: state.in_hand.as_ref().map(|h| h.node.clone()),
            nodes: members(state).map(|member| node(state, history, member, spans, now)).collect(),
            elections: state.elections,
            not_running: absence::not_running(&absence::of_update(state, history, &Heard::default(), now)),
            waivers: waivers(state, now),
            waiting: why_in(update, state, history, now),
            code: failure.map(|(code, _)| code.clone()),
            remedy: failure.map(|(code, remedy)| failure_remedy(code, remedy, state, history)),
            reasons,
            stuck: state.broken.is_some() || state.parked.is_some() || state.delayed.is_some(),
        }
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        matches!(self.verdict(), Verdict::Running | Verdict::Parked)
    }

    /// The state, duration and node counts. Unless `reversible`, a `rolledBack` node is shown as not completed.
    pub(crate) fn status_text(&self, state: &str, reversible: bool) -> String {
        let mut text = state.to_owned();
        if self.has_started() && state != UpdateState::Scheduled.word() {
            text.push_str(&format!(" after {}", short_seconds(self.seconds)));
        }
        if !self.nodes.is_empty() {
            text.push_str(&format!(", {}", self.node_counts(reversible)));
        }
        text + &self.other_types_text()
    }

    /// A clause such as `, 1 left as m6a.xlarge` for each fallback type that a node got.
    pub(crate) fn other_types_text(&self) -> String {
        let verb = if self.is_unfinished() { "running" } else { "left" };
        self.other_types().iter().map(|(other, count)| format!(", {count} {verb} as {other}")).collect()
    }

    /// The operation and the cluster, such as `resize of prod to m6i.xlarge`. Without a spec, the request is unreadable.
    #[doc(hidden)]
    pub fn subject(&self, spec: Option<&Spec>) -> String {
        let cluster = self.cluster.as_ref().map_or("an unknown cluster", ClusterName::as_str);
        match (spec, &self.target_instance_type) {
            (Some(spec), Some(target)) if spec.operation == Operation::Resize => {
                format!("{} of {cluster} to {}", change_noun(spec), short_target(spec, target))
            }
            (Some(spec), _) => format!("{} {} {cluster}", change_noun(spec), preposition(&spec.operation)),
            (None, _) => format!("unreadable request for {cluster}"),
        }
    }

    /// Builds a headline from the subject and `status`.
    pub(crate) fn headline_with(&self, spec: Option<&Spec>, status: String) -> String {
        let mut text = format!("{}: {status}", self.subject(spec));
        if let Some(initial) = text.get_mut(..1) {
            initial.make_ascii_uppercase();
        }
        if self.cancelling && self.has_started() {
            text.push_str(", cancelling");
        }
        plain(&text)
    }

    fn has_started(&self) -> bool {
        self.verdict() != Verdict::Running || self.worker.is_some()
    }

    /// The verdict for display. An update that no worker has picked up is `not started` rather than `running`.
    pub fn standing(&self) -> &'static str {
        if self.has_started() { self.verdict } else { "not started" }
    }

    /// The node counts by result, such as `2 of 4 nodes updated, 1 skipped`.
    pub(crate) fn node_counts(&self, reversible: bool) -> String {
        let nodes_with = |result: NodeResult| self.nodes.iter().filter(|node| node.result == result).count();
        let changed_externally = self.nodes.iter().filter(|node| node.is_changed_externally()).count();
        let rolled_back = nodes_with(NodeResult::RolledBack) - changed_externally;
        let others = [
            (rolled_back, if reversible { "rolled back" } else { Unfinished::Abandoned.phase() }),
            (changed_externally, CHANGED_EXTERNALLY),
            (nodes_with(NodeResult::Failed), "failed"),
            (nodes_with(NodeResult::Skipped), "skipped"),
        ];

        let mut text = format!("{} of {} updated", nodes_with(NodeResult::Updated), count(self.nodes.len(), "node"));
        for (nodes, label) in others {
            if nodes > 0 {
                text.push_str(&format!(", {nodes} {label}"));
            }
        }
        text
    }

    /// Counts the updated nodes by instance type, for types other than the planned one.
    #[doc(hidden)]
    pub fn other_types(&self) -> BTreeMap<&InstanceType, usize> {
        let mut counted = BTreeMap::new();
        for node in self.nodes.iter().filter(|n| n.result == NodeResult::Updated && n.instance_type != n.to_type) {
            *counted.entry(&node.instance_type).or_default() += 1;
        }
        counted
    }

    /// Whether to warn about nodes that are not running. The current node is expected to be down during normal
    /// progress.
    pub(crate) fn warns_of_down_nodes(&self) -> bool {
        !self.not_running.is_empty() && (self.waiting.is_none() || self.verdict() == Verdict::Parked || self.stuck)
    }

    pub(crate) fn down_names(&self) -> String {
        plain(&names(&self.not_running))
    }

    /// A message with a remedy, if the lease holder was found to be unresponsive.
    pub fn silence(&self) -> Option<String> {
        let silent = self.worker_silent_seconds?;
        let worker = self.worker.as_ref().map_or("(unknown)", WorkerName::as_str);
        let down = match self.not_running.as_slice() {
            [] => String::new(),
            down => format!("; NOT RUNNING as last recorded: {}", names(down)),
        };
        let silent = short_seconds(silent);
        Some(plain(&format!("worker {worker} has sent no heartbeat for {silent}{down}; {RESTART_WORKER_REMEDY}")))
    }
}

#[doc(hidden)]
pub const CHANGED_EXTERNALLY: &str = "changed externally";

impl NodeProgress {
    /// A node whose type was changed outside the update also has the result `rolledBack`, but keeps that type.
    #[doc(hidden)]
    pub fn is_changed_externally(&self) -> bool {
        self.result == NodeResult::RolledBack && self.instance_type != self.from_type
    }

    /// The phase for display. It avoids `pending`, which EC2 uses for an instance that is starting.
    pub(crate) fn standing(&self) -> &str {
        if self.phase != self.result.to_string() {
            return &self.phase;
        }

        match self.result {
            NodeResult::Pending => "not started",
            NodeResult::RolledBack if self.is_changed_externally() => CHANGED_EXTERNALLY,
            NodeResult::RolledBack => "rolled back",
            _ => &self.phase,
        }
    }

    /// A one-line summary of the node, for a live display.
    pub fn line(&self) -> String {
        let role = self.role_at_selection.unwrap_or(self.planned_role);
        let mut text = format!("{role:<15}  {}  {}", types(&self.from_type, &self.to_type), self.standing());
        if self.seconds.total > 0.0 {
            text.push_str(&format!("  {}", short_seconds(self.seconds.total)));
        }
        plain(&text)
    }
}

/// The seconds from acceptance to the end of the update, or to `now`.
fn elapsed_seconds(state: &State, now: jiff::Timestamp) -> f64 {
    match &state.end {
        Some(End::Completed(e)) => e.seconds,
        Some(End::Failed(e)) => e.seconds,
        Some(End::Cancelled(e)) => e.seconds,
        Some(End::Superseded(e)) => e.seconds,
        Some(End::Rejected(_)) => 0.0,
        None => state.accepted_at.map_or(0.0, |at| seconds_between(at, now)),
    }
}

/// What the operator should do about the update's failure, after EC2's message if a failed start caused it.
fn failure_remedy(code: &str, remedy: &str, state: &State, history: &History) -> String {
    let failure = state.failure.as_ref().filter(|failure| failure.code == code);
    match failure.and_then(|failure| StartError::causing(failure, history)) {
        Some(error) => format!("EC2 error: \"{}\"; {remedy}", without_code(error.message)),
        None => remedy.to_owned(),
    }
}

fn types(from: &InstanceType, to: &InstanceType) -> String {
    if from == to { from.to_string() } else { format!("{from} → {to}") }
}

/// The phases of one word, for which a command with the same name must not be mistaken.
const RESERVED_PHASES: [&str; 18] = [
    "pending",
    "updated",
    "skipped",
    "rolledBack",
    "failed",
    "down",
    "unreachable",
    "rejoining",
    "selected",
    "resigning",
    "follows",
    "tagging",
    "tagged",
    "stopping",
    "stopped",
    "starting",
    "booting",
    "rebooting",
];

/// The phase of the current node.
fn current_phase(current: &InHand, state: &State, history: &History) -> String {
    let operation = &history.update().spec().operation;
    let Some(CurrentNode { activity, service, .. }) = CurrentNode::of(state, history.update()) else {
        return String::new();
    };

    let phase = match (service, operation.task_name()) {
        (Service::Unreachable, _) => "unreachable",
        (Service::AwaitsRestart, _) => "awaiting restart",
        (Service::InTask, _) if activity == Activity::AfterTask => "rejoining",
        (Service::InTask, Some(task)) if RESERVED_PHASES.contains(&task) => return format!("running {task}"),
        (Service::InTask, Some(task)) => task,
        (Service::Down, _) if activity.is_of_a_task() && *operation == Operation::Reboot => "rebooting",
        (Service::Down, _) if activity != Activity::Restarting => "down",
        _ => current.doing(),
    };
    phase.to_owned()
}

fn node(
    state: &State,
    history: &History,
    member: &PlannedMember,
    spans: &BTreeMap<NodeName, Span>,
    now: jiff::Timestamp,
) -> NodeProgress {
    let name = &member.node;
    let current = state.in_hand.as_ref().filter(|current| current.node == *name);
    // A node that is selected again for a rollback is no longer done, whatever its earlier result.
    let outcome = if current.is_some() { None } else { state.results.get(name) };
    let result = outcome.map_or(NodeResult::Pending, |outcome| outcome.result);
    let unfinished = Unfinished::of(history.update(), name, result);

    let phase = match (current, unfinished) {
        (Some(current), _) => current_phase(current, state, history),
        (None, Some(unfinished)) => unfinished.phase().to_owned(),
        (None, None) => result.to_string(),
    };
    let is_abandoned = unfinished == Some(Unfinished::Abandoned);
    let left_in = if outcome.is_some() && !is_abandoned { state.left_in(name) } else { None };

    let seconds = match (current, state.phases.get(name)) {
        (Some(current), _) => phases_so_far(current, now),
        // `NodeFailed` records no durations. If a failed node has any, they are from an earlier, successful pass.
        (None, Some(recorded)) if result != NodeResult::Failed => recorded.clone(),
        (None, _) => {
            let total = spans.get(name).map_or(0.0, |span| span.seconds(now));
            PhaseSeconds { total, ..PhaseSeconds::default() }
        }
    };

    NodeProgress {
        name: name.clone(),
        role_at_selection: state.roles.get(name).copied(),
        planned_role: member.role,
        from_type: member.old_type.clone(),
        to_type: member.new_type.clone(),
        instance_type: state.types.get(name).unwrap_or(&member.old_type).clone(),
        instance: member.instance.clone(),
        address: member.address.clone(),
        phase,
        result,
        left_in,
        seconds,
    }
}

/// Seconds per phase of the current node: the finished phases, and the current phase up to `now`.
fn phases_so_far(current: &InHand, now: jiff::Timestamp) -> PhaseSeconds {
    let mut phases = PhaseSeconds::default();
    let Some(selected) = current.marks.get(&Step::Selected).copied() else { return phases };
    phases.total = seconds_between(selected, current.marks.get(&Step::CaughtUp).copied().unwrap_or(now));

    let ends = [
        (Step::Stopping, &mut phases.prepare),
        (Step::Stopped, &mut phases.stop),
        (Step::Modified, &mut phases.modify),
        (Step::Started, &mut phases.start),
        (Step::Rejoined, &mut phases.rejoin),
        (Step::CaughtUp, &mut phases.catch_up),
    ];
    let mut since = selected;
    for (end, seconds) in ends {
        let ended_at = match current.task_started_at() {
            // A task replaces the stop, and its time is counted as `start`.
            Some(task_started) if end < Step::Started => Some(task_started),
            Some(_) | None => current.marks.get(&end).copied(),
        };
        match ended_at {
            Some(at) => {
                *seconds = seconds_between(since, at);
                since = at;
            }
            // A restart skips the type change.
            None if end == Step::Modified && current.step >= Step::Starting => {}
            None => {
                *seconds = seconds_between(since, now);
                break;
            }
        }
    }
    phases
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_history::{self, HistoryBuilder, phases};
    use crate::update::event::*;
    use crate::update::state::{FirstFailure, NODE_NOT_REACHED, fold};

    fn of(builder: &HistoryBuilder) -> Progress {
        Progress::of(test_history::UPDATE, &fold(&builder.history), &builder.history, builder.now())
    }

    #[test]
    fn a_completed_update() {
        let progress = of(&HistoryBuilder::completed());
        assert_eq!(progress.verdict, "completed");
        assert_eq!((progress.seconds, progress.elections), (190.0, 1));
        assert_eq!(
            progress.to_string(),
            "\
update 00000000-0000-0000-0000-000000000abc
Resize of prod to m6i.xlarge: completed after 3m10s, 2 of 4 nodes updated, 2 skipped
by: ada
why: more memory
worker: w1
NODE    ROLE BEFORE      TYPE                    LEFT AS     PHASE    TIME
esdb-4  ReadOnlyReplica  m6i.large → m6i.xlarge  m6i.large   skipped
esdb-3  Follower         m6i.large → m6i.xlarge  m6i.large   skipped
esdb-2  Follower         m6i.large → m6i.xlarge  m6i.xlarge  updated  1m24s
esdb-1  Leader           m6i.large → m6i.xlarge  m6i.xlarge  updated  1m24s
"
        );
    }

    #[test]
    fn a_node_with_an_externally_changed_type_is_not_counted_as_rolled_back() {
        for (instance_type, expected) in [("m6i.large", ", 1 rolled back"), ("m6i.2xlarge", ", 1 changed externally")] {
            let mut progress = of(&HistoryBuilder::completed());
            (progress.nodes[3].result, progress.nodes[3].instance_type) =
                (NodeResult::RolledBack, instance_type.into());
            assert_eq!(progress.node_counts(true), format!("1 of 4 nodes updated{expected}, 2 skipped"));
        }
    }

    #[test]
    fn a_node_on_a_fallback_type_is_reported() {
        let builder = HistoryBuilder::completed();
        let mut state = fold(&builder.history);
        state.types.insert("esdb-1".into(), "m6a.xlarge".into());
        let progress = Progress::of(test_history::UPDATE, &state, &builder.history, builder.now());
        assert!(progress.headline().ends_with(", 2 of 4 nodes updated, 2 skipped, 1 left as m6a.xlarge"), "{progress}");
        assert!(
            progress.nodes.iter().any(|node| node.left_in.as_ref().is_some_and(|left| left.contains("m6a.xlarge")))
        );
    }

    #[test]
    fn the_current_node_shows_its_step_and_phase() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).rejoin("esdb-2").advance(4);
        let progress = of(&builder);
        assert_eq!(progress.in_hand, Some("esdb-2".into()));
        assert!(progress.not_running.is_empty(), "its process answers");
        let mut stopped = HistoryBuilder::planned();
        stopped.select("esdb-2", Role::Follower).stop("esdb-2");
        assert_eq!(of(&stopped).not_running, [NodeName::from("esdb-2")]);
        let node = &progress.nodes[0];
        assert_eq!(
            (node.name.as_str(), node.phase.as_str(), node.result),
            ("esdb-2", "catching up", NodeResult::Pending)
        );
        assert_eq!(node.seconds, PhaseSeconds { catch_up: 4.0, total: 79.0, ..phases(84.0) });
        assert_eq!(node.instance_type, "m6i.xlarge".into());
        let others: Vec<&str> = progress.nodes[1..].iter().map(|n| n.name.as_str()).collect();
        assert_eq!(others, ["esdb-4", "esdb-3", "esdb-1"]);
        assert_eq!(node.line(), "Follower         m6i.large → m6i.xlarge  catching up  1m19s");
        assert!(progress.nodes[1].line().ends_with("  not started"), "{}", progress.nodes[1].line());
    }

    #[test]
    fn an_unresponsive_worker_is_reported_with_the_node_it_left_down() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(40);
        let mut progress = of(&builder);
        assert_eq!((progress.silence(), progress.trouble()), (None, None), "it is about to be started");
        progress.worker_silent_seconds = Some(31.0);
        let shown = progress.to_string();
        let expected =
            "NO HEARTBEAT: worker w1 has sent no heartbeat for 31s; NOT RUNNING as last recorded: esdb-2; restart it";
        assert!(shown.contains(expected) && !shown.contains("worker: w1"), "{shown}");
        assert!(shown.contains("waiting: stopping esdb-2 (") && shown.contains("s) [stopAwaited]\n"), "{shown}");
        assert_eq!(progress.trouble(), progress.silence());
    }

    #[test]
    fn the_headline_shows_not_started_and_cancelling() {
        let mut builder = HistoryBuilder::requested();
        builder.advance(12);
        assert_eq!(of(&builder).headline(), "Resize of prod to m6i.xlarge: not started");
        let mut builder = HistoryBuilder::planned();
        builder.advance(5).push(CancelRequested::default());
        let progress = of(&builder);
        assert!(progress.cancelling);
        assert!(progress.headline().ends_with(", 0 of 4 nodes updated, cancelling"), "{}", progress.headline());
        assert!(!of(&HistoryBuilder::completed()).cancelling);
    }

    #[test]
    fn a_running_step_counts_towards_its_own_phase() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(7);
        let node = of(&builder).nodes[0].clone();
        assert_eq!(node.seconds, PhaseSeconds { prepare: 1.0, stop: 7.0, total: 8.0, ..PhaseSeconds::default() });
    }

    #[test]
    fn a_failed_node_shows_its_condition_and_duration() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).advance(30).push(NodeFailed {
            node: "esdb-2".into(),
            attempt: 1,
            code: "nodeTimeout".into(),
            remedy: "look at the node".into(),
            left_in: "running as m6i.large".into(),
            observed: vec![],
        });
        builder.advance(10).push(UpdateFailed {
            code: "nodeTimeout".into(),
            remedy: "look at the node".into(),
            seconds: 41.0,
            nodes: vec![],
            elections: 0,
            not_running: vec!["esdb-2".into()],
        });
        let progress = of(&builder);
        assert_eq!((progress.verdict, progress.nodes[0].seconds.total), ("failed", 30.0));
        let shown = progress.to_string();
        for line in ["failed: running as m6i.large", "failed: nodeTimeout: look at the node", "NOT RUNNING: esdb-2"] {
            assert!(shown.contains(line), "{line} in {shown}");
        }
    }

    #[test]
    fn a_failure_quotes_the_start_error_that_caused_it() {
        let code = "InsufficientInstanceCapacity";
        let start_failed = |node: &str, message: &str| -> InstanceStartFailed {
            let observed = [serde_json::json!({ "by": "ec2", "what": format!("{code}: {message}"), "ageSeconds": 0 })];
            let data = serde_json::json!({
                "node": node, "attempt": 1, "instance": "i-1", "type": "m6i.xlarge", "code": code, "again": true,
                "ec2": { "state": "stopped" }, "observed": observed
            });
            serde_json::from_value(data).unwrap()
        };
        let mut builder = HistoryBuilder::planned();
        builder.push(start_failed("esdb-2", "none in zone a"));
        let (failed_at, remedy) = (builder.push(PauseRequested::default()).last(), "try later".to_owned());
        let mut state = fold(&builder.history);
        state.failure = Some(FirstFailure { code: code.into(), remedy, revision: failed_at });
        builder.push(start_failed("esdb-3", "none in zone b"));
        let progress = Progress::of(test_history::UPDATE, &state, &builder.history, builder.now());
        assert_eq!(progress.remedy.unwrap(), "EC2 error: \"none in zone a\"; try later");
    }

    #[test]
    fn a_node_that_is_being_rolled_back_is_not_done() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).change("esdb-2");
        builder.advance(100).push(RollbackRequested::default());
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(7);
        let progress = of(&builder);
        let node = &progress.nodes[0];
        assert_eq!((node.phase.as_str(), node.result, node.left_in.as_ref()), ("stopping", NodeResult::Pending, None));
        assert_eq!(node.seconds, PhaseSeconds { prepare: 1.0, stop: 7.0, total: 8.0, ..PhaseSeconds::default() });
        assert!(progress.headline().ends_with("0 of 4 nodes updated"), "{}", progress.headline());
        assert!(!progress.to_string().contains("NOT RUNNING"), "{progress}");
        builder.push(UpdateParked { code: "x".into(), found: "y".into(), remedy: "z".into() });
        assert!(of(&builder).to_string().contains("NOT RUNNING: esdb-2, as last recorded\n"), "{}", of(&builder));
    }

    #[test]
    fn an_unreachable_node_is_not_reported_as_down() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(300);
        let parked = |code: &str| UpdateParked { code: code.into(), found: "x".into(), remedy: "y".into() };
        builder.push(parked(NODE_NOT_REACHED));
        assert_eq!((of(&builder).verdict, of(&builder).trouble()), ("parked", None));
        builder.push(parked("nodeSilent"));
        assert_eq!(of(&builder).trouble(), Some("NOT RUNNING: esdb-2".into()));
    }

    #[test]
    fn a_cancellation_stops_the_timer_of_the_current_node() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).advance(7).push(CancelRequested::default());
        let (by, why) = (None, None);
        builder
            .push(UpdateCancelled { by, why, seconds: 8.0, nodes: vec![], elections: 0, not_running: vec![] })
            .advance(500);
        assert_eq!(of(&builder).nodes[0].seconds.total, 7.0);
    }

    #[test]
    fn only_unexpired_waivers_are_shown() {
        let mut builder = HistoryBuilder::requested();
        let waived = |until: Option<&str>| CheckWaived {
            answers: crate::domain::ids::Revision(0),
            check: Some("stopProtection".into()),
            node: Some("esdb-2".into()),
            until: until.map(|t| t.parse().expect("a time")),
            by: Some("ada".into()),
            why: Some("lifted at noon".into()),
        };
        builder.push(waived(None)).push(waived(Some("2025-12-31T00:00:00Z")));
        let shown = of(&builder).to_string();
        assert_eq!(shown.matches("WAIVED: ").count(), 1, "{shown}");
        assert!(shown.contains("WAIVED: stopProtection on esdb-2 by ada: lifted at noon\n"), "{shown}");
    }

    #[test]
    fn a_rejected_request_shows_its_reasons() {
        let mut builder = HistoryBuilder::requested();
        let reason = Reason {
            code: "typeNotAllowed".into(),
            found: "m6i.xlarge".into(),
            wanted: "r6i.*".into(),
            remedy: "ask".into(),
        };
        builder.push(UpdateRejected { reasons: vec![reason] });
        let progress = of(&builder);
        assert_eq!(progress.verdict, "rejected");
        assert!(progress.to_string().contains("rejected: typeNotAllowed: m6i.xlarge; expected r6i.*; ask"));
    }

    #[test]
    fn the_json_object_has_the_documented_field_names() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower);
        let json = serde_json::to_value(of(&builder)).unwrap();
        for key in ["verdict", "update", "cluster", "nodes", "notRunning", "seconds"] {
            assert!(json.get(key).is_some(), "{key}");
        }
        let node = &json["nodes"][0];
        assert_eq!(
            (
                node["name"].as_str(),
                node["roleAtSelection"].as_str(),
                node["fromType"].as_str(),
                node["toType"].as_str()
            ),
            (Some("esdb-2"), Some("Follower"), Some("m6i.large"), Some("m6i.xlarge"))
        );
        assert!(node["seconds"]["catchUp"].is_number());
        assert_eq!(json["nodes"][1]["roleAtSelection"], serde_json::Value::Null);
    }
}

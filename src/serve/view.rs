//! The API's JSON representations of clusters, updates and events.

use std::collections::BTreeMap;

use serde::Serialize;

use super::ServerState;
use super::actions::{self, ClusterAction};
use super::bookings::BookingView;
use super::cache::{ClusterUpdates, LoadedUpdate};
use super::calendar::ClusterCalendar;
use super::effects::{EffectContext, describe_effect};
use super::instance_types::InstanceTypes;
use super::permissions::{Caller, Permission};
use super::rollback_steps::{RollbackStep, rollback_steps};
use super::steer::{SteeringCommand, awaited, pause_revision};
use crate::app::attention;
use crate::codec::event_data;
use crate::config::Config;
use crate::domain::availability::{Availability, ClusterPoll};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{ClusterName, InstanceType, NodeName, Revision};
use crate::domain::reason::DATA_LOST;
use crate::event::Gate;
use crate::lifecycle::state::Recorded;
use crate::lifecycle::state::Verdict;
use crate::report::NodeStatus;
use crate::store::tracked::Tracked;
use crate::update::{History, Update};
use crate::views::Text;
use crate::views::absence::Absence;
use crate::views::attention::{Attention, AttentionItem};
use crate::views::current_node::down_since;
use crate::views::gate::Override;
use crate::views::members::Member;
use crate::views::notice::Notice;
use crate::views::status::{Status, is_of_the_cluster};
use crate::views::steps::{Action, Step};
use crate::views::timeline::Line;
use crate::views::trouble::UpdateStatus;
use crate::views::why::numbers;
use crate::worker::Freeze;

/// The output of `status --output json`, plus the fields that the page needs.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct UpdateView {
    #[serde(flatten)]
    account: UpdateStatus,
    /// The request in words, such as `resize to m6i.xlarge`.
    what: String,
    /// The request, the state and the progress in one line.
    summary: String,
    /// The parts of that line.
    heading: Heading,
    /// Who has paused the update, and why. It is present from the request for the pause on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pause: Option<Text>,
    /// Whether a pause waits for the current node to be finished.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pausing: bool,
    /// The earliest start time that the request names.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    not_before: Option<jiff::Timestamp>,
    /// Where the update will wait for an approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    upcoming_approval: Option<String>,
    /// The measurements of `waiting` in words, such as `40 s, attempt 3`.
    #[serde(skip_serializing_if = "String::is_empty")]
    waiting_numbers: String,
    /// Why a rollback undid nothing, and which nodes are affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_undone_message: Option<String>,
    /// How the page shows each node, by name.
    node_status: BTreeMap<NodeName, NodeStatus>,
    /// The nodes that remain to be updated, in order.
    next: Vec<NodeName>,
    /// The commands that apply now and that the caller may send.
    commands: Vec<SteeringCommand>,
    /// The one of them that continues the update, unless the cluster needs a repair first.
    #[serde(skip_serializing_if = "Option::is_none")]
    recommended: Option<SteeringCommand>,
    /// A description of each command's effect.
    does: BTreeMap<SteeringCommand, String>,
    /// The nodes that `rollback` would resize, in order, if it is one of the commands.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rollback_steps: Vec<RollbackStep>,
    /// Revision of the event that `approve` or `retry` would respond to.
    awaits: Option<Revision>,
    /// Revision of the event that caused the pause that `resume` would end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_revision: Option<Revision>,
    /// Revision of the update's last event.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_revision: Option<Revision>,
    /// The gate of the pending approval, if there is one.
    awaited_gate: Option<Gate>,
    /// The gate that `retry` would skip.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_skips: Option<&'static str>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
struct Heading {
    /// The word with which `status` begins, such as `pausing`.
    state: &'static str,
    /// Such as `resize of prod to m6i.xlarge`.
    subject: String,
    /// Such as `running after 40s, 1 of 3 nodes updated`.
    progress: String,
    /// A clause such as `, about 3 min left`, or nothing.
    time_left: String,
}

impl UpdateView {
    /// For `recent`, see [`actions::of_update`].
    pub fn of(loaded: &LoadedUpdate, recent: &[&Tracked], account: UpdateStatus, caller: &Caller) -> Self {
        let state = loaded.tracked.state();
        let update = loaded.tracked.history.update();
        let has_ended = state.end.is_some();
        let goes_forward = !has_ended && state.cancelled.is_none() && state.rollback.is_none();

        let commands = actions::of_update(&loaded.tracked, recent, &account, caller);
        let skipped = gate_override(update);
        let may_roll_back = commands.contains(&SteeringCommand::Rollback);
        let rollback_steps = if may_roll_back { rollback_steps(state, &account.status) } else { Vec::new() };

        let cluster_alert = account.status.alerts().find(|alert| is_of_the_cluster(&alert.code));
        let context = EffectContext {
            leader: account.status.leader.as_ref(),
            operation: &update.spec().operation,
            skipped: skipped.as_ref(),
            canary: update.due_canary(),
            outage: cluster_alert.and_then(|alert| alert.title.as_deref()),
            rollback_steps: &rollback_steps,
        };

        let status_of = |node| NodeStatus::of(node, &account.progress, &loaded.tracked.history);
        Self {
            does: commands.iter().map(|command| (*command, describe_effect(*command, state, context))).collect(),
            recommended: recommended(&commands, &account, skipped.as_ref()),
            what: account.progress.what(),
            summary: account.progress.headline(),
            heading: Heading {
                state: account.heading_word(),
                subject: account.progress.subject(),
                progress: account.progress.status_in_words(),
                time_left: account.progress.time_left(),
            },
            pause: account.pause_line().filter(|_| state.expected_pause().is_some()),
            pausing: account.progress.is_pausing(),
            not_before: state.request.as_ref().and_then(|request| request.not_before),
            upcoming_approval: account.upcoming_approval(),
            waiting_numbers: account.progress.waiting.as_ref().map(|why| numbers(&why.numbers)).unwrap_or_default(),
            not_undone_message: account.progress.not_undone_in_words(),
            node_status: account.progress.nodes.iter().map(|node| (node.name.clone(), status_of(node))).collect(),
            account,
            next: if goes_forward { state.remaining().cloned().collect() } else { Vec::new() },
            commands,
            rollback_steps,
            awaited_gate: if has_ended { None } else { state.awaited.as_ref().map(|awaited| awaited.gate) },
            retry_skips: skipped.as_ref().map(|skipped| skipped.skips),
            pause_revision: pause_revision(&loaded.tracked.history),
            last_revision: state.last_revision(),
            awaits: if has_ended { None } else { awaited(state) },
        }
    }
}

/// Describes the gate that `retry` would skip, if there is one.
fn gate_override(update: &Update) -> Option<Override> {
    let state = update.state();
    if state.end.is_some() {
        return None;
    }
    let gate = update.parked_gate()?;
    let current = state.current.as_ref().map(|current| &current.node);
    Override::of(gate, update.hook_node().or(current))
}

/// Selects the one of `commands` that continues the update. `skipped` is the gate that `retry` would skip.
fn recommended(
    commands: &[SteeringCommand],
    account: &UpdateStatus,
    skipped: Option<&Override>,
) -> Option<SteeringCommand> {
    // The cluster needs a repair first.
    if account.status.is_impaired() {
        return None;
    }
    // After a data loss, a retry would only skip the node.
    if account.progress.verdict == Verdict::Failed && account.progress.code.as_deref() == Some(DATA_LOST) {
        return None;
    }

    let advised = account.status.steps.iter().find_map(|step| match step.action {
        Action::Resume => Some(SteeringCommand::Resume),
        Action::Approve { .. } => Some(SteeringCommand::Approve),
        _ => None,
    });
    if let Some(advised) = advised
        && commands.contains(&advised)
    {
        return Some(advised);
    }

    let first = *commands.first()?;
    match first {
        SteeringCommand::Approve | SteeringCommand::Resume => Some(first),
        SteeringCommand::Retry if skipped.is_none() && account.progress.verdict != Verdict::Cancelled => Some(first),
        _ => None,
    }
}

/// An event of an update.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct EventView {
    pub revision: Revision,
    #[cfg_attr(test, schemars(with = "crate::domain::time::TimestampSchema"))]
    pub at: jiff::Timestamp,
    #[serde(rename = "type")]
    pub type_name: String,
    pub node: Option<NodeName>,
    /// A one-line summary.
    pub what: String,
    /// The stored data, or `None` if it is unreadable.
    #[cfg_attr(test, schemars(with = "Option<serde_json::Map<String, serde_json::Value>>"))]
    pub data: Option<serde_json::Value>,
}

impl EventView {
    /// Builds the view of one event in `history`.
    pub fn of(recorded: &Recorded, history: &History) -> Self {
        let Line { at, revision, type_name, node, essence } = Line::in_history(recorded, history);
        let data = recorded.event().and_then(|event| event_data(event).ok());
        Self { revision, at, type_name, node, what: essence, data }
    }
}

/// A node that an update took out of service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct OutOfService {
    pub node: NodeName,
    /// The time at which the node was stopped or found down. If that is unknown, the time at which the update ended.
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub since: Option<jiff::Timestamp>,
    /// Whether a worker returns the node to service automatically.
    pub comes_back: bool,
}

/// The JSON form of the absences for which an update is responsible.
pub(super) fn out_of_service(account: &UpdateStatus, history: &History) -> Vec<OutOfService> {
    let state = history.state();
    let ended_at = if state.end.is_some() { state.last_at } else { None };
    let released = |Absence { node, since, .. }: &Absence| {
        let has_alert = account.problem().is_some_and(|alert| alert.node.as_ref() == Some(node));
        OutOfService {
            node: node.clone(),
            // The node may have been down before the update took it out of service.
            since: down_since(history, node).max(*since).or(ended_at),
            comes_back: account.own_problem().is_none() && !has_alert,
        }
    };
    account.absences.iter().filter(|absence| absence.is_out_of_service).map(released).collect()
}

/// A node as of the latest poll.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct NodeView {
    name: NodeName,
    address: String,
    /// The state that the node reports, or `None` if it does not respond.
    state: Option<NodeState>,
    serves: bool,
    availability: Availability,
    /// Whether the node is out and no worker returns it to service, or its certificate cannot be verified.
    needs_attention: bool,
    /// Absent unless the node responds, because the type of a stopped instance can change at any time.
    #[serde(skip_serializing_if = "Option::is_none")]
    instance_type: Option<InstanceType>,
    /// The server version in gossip.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// The TLS error, if that is why the poll failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_error: Option<String>,
}

/// An AWS scheduled event for a node's instance.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct AwsNotice {
    what: String,
    command: String,
}

/// A cluster, with its nodes and its most relevant update.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterView {
    name: ClusterName,
    /// The error that currently prevents reading the cluster's updates.
    trouble: Option<String>,
    /// The change freeze that is in effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen: Option<Freeze>,
    /// The revision of that freeze.
    #[serde(skip_serializing_if = "Option::is_none")]
    freeze_revision: Option<Revision>,
    /// AWS scheduled events, each with the command that pre-empts it.
    #[serde(rename = "awsEvents", skip_serializing_if = "Vec::is_empty")]
    scheduled_events: Vec<AwsNotice>,
    /// The cluster's state in one line. Absent if its nodes were not polled.
    #[serde(skip_serializing_if = "Option::is_none")]
    headline: Option<String>,
    /// The headline without the cluster's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<String>,
    /// The cluster's health in a few words.
    #[serde(skip_serializing_if = "Option::is_none")]
    brief: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attention: Option<Attention>,
    /// Everything that needs an operator, most urgent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    needs_operator: Vec<AttentionItem>,
    /// The notices about the cluster and its update.
    notices: Vec<Notice>,
    /// What to do, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    steps: Vec<Step>,
    nodes: Vec<NodeView>,
    out_of_service: Vec<OutOfService>,
    /// Whether the cluster has no update, or its latest completed or was cancelled before it selected a node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    idle: bool,
    /// What the caller can do with the cluster.
    commands: Vec<ClusterAction>,
    /// The names of the commands that the caller may request without arguments, and that are no hooks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    runnable: Vec<String>,
    /// The bookings that have not started, in the order of their start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bookings: Vec<BookingView>,
    /// The active update, or else the latest.
    update: Option<UpdateView>,
}

/// What the server has read about one cluster.
pub(super) struct Sources<'a> {
    pub cluster: &'a ClusterName,
    pub updates: &'a ClusterUpdates,
    pub calendar: &'a ClusterCalendar,
    pub nodes: Option<&'a ClusterPoll>,
    pub types: Option<&'a InstanceTypes>,
}

impl ClusterView {
    pub fn of(sources: Sources<'_>, caller: &Caller, server: &ServerState) -> Self {
        let Sources { cluster: name, updates, calendar, nodes, types } = sources;
        let config = &server.config;
        let clock = &*server.clock;
        let loaded = updates.active_or_latest();
        let is_planned = loaded.is_some_and(|loaded| loaded.tracked.state().plan.is_some());
        let named = match (nodes, types) {
            (Some(poll), Some(types)) if !is_planned => Some(types.named(poll)),
            _ => None,
        };
        let nodes = named.as_ref().or(nodes);

        let booked = calendar.bookings.iter().map(|booking| &booking.tracked);
        let recent = calendar.unsettled.with(booked.chain(loaded.map(|loaded| &*loaded.tracked)));
        let update = loaded.map(|loaded| UpdateView::of(loaded, &recent, loaded.status(nodes, clock), caller));
        let account = update.as_ref().map(|update| &update.account);
        let mut status = match account {
            Some(account) => account.status.clone(),
            None => Status::of(name, nodes, &History::default(), clock.wall()),
        };
        let attention = attention::add(&mut status, account.is_some_and(UpdateStatus::only_awaits_approval), &recent);
        let out_of_service = match (account, loaded) {
            (Some(account), Some(loaded)) => out_of_service(account, &loaded.tracked.history),
            _ => Vec::new(),
        };

        let brief = status.brief();
        let Status { headline, summary, members, notices, steps, needs_operator, .. } = status;
        let polled = |member: &Member| nodes.and_then(|poll| poll.node(&member.address));
        let node_view = |member: Member| NodeView {
            instance_type: types.zip(polled(&member)).and_then(|(types, node)| types.of(node)).cloned(),
            version: polled(&member).and_then(|node| node.version.clone()),
            needs_attention: member.needs_attention()
                || out_of_service.iter().any(|out| out.node == member.name && !out.comes_back),
            availability: member.availability,
            name: member.name,
            address: member.address.to_string(),
            state: member.state,
            serves: member.serves,
            tls_error: member.tls_error,
        };

        Self {
            name: name.clone(),
            trouble: updates.read_error.clone(),
            frozen: updates.frozen.clone(),
            freeze_revision: updates.freeze_revision,
            scheduled_events: updates
                .scheduled_events
                .iter()
                .map(|event| AwsNotice { what: event.what(clock.wall()), command: event.command(name).to_string() })
                .collect(),
            headline,
            summary,
            brief,
            attention,
            needs_operator,
            notices,
            steps,
            nodes: members.into_iter().map(node_view).collect(),
            out_of_service,
            idle: loaded.is_none_or(is_idle_after),
            runnable: if caller.permissions.contains(&Permission::Run) { runnable(name, config) } else { Vec::new() },
            commands: actions::of_cluster(server.handles.contains_key(name), updates.frozen.is_some(), caller),
            bookings: BookingView::all(&calendar.bookings, caller, clock),
            update,
        }
    }
}

fn is_idle_after(latest: &LoadedUpdate) -> bool {
    match latest.tracked.state().verdict() {
        Verdict::Completed => true,
        Verdict::Cancelled => !latest.tracked.as_recent().has_started(),
        Verdict::Running | Verdict::Parked | Verdict::Failed | Verdict::Rejected => false,
    }
}

fn runnable(cluster: &ClusterName, config: &Config) -> Vec<String> {
    let is_hook = |name: &str| config.clusters.values().any(|cluster| cluster.hooks.includes(name));
    let offered = config
        .commands
        .iter()
        .filter(|(name, command)| command.may_run_on(cluster) && command.arguments.is_empty() && !is_hook(name));
    offered.map(|(name, _)| name.clone()).collect()
}

//! What the API says of clusters and updates.

use std::collections::BTreeMap;

use serde::Serialize;

use super::board::{Updates, WholeUpdate};
use super::does::{Now, does};
use super::nodes::NodeStatus;
use super::rights::Caller;
use super::steer::{SteeringCommand, awaited, offered};
use crate::aggregate::{History, NewEntry};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{Address, ClusterName, NodeName, Revision};
use crate::ports::Clock;
use crate::update::event::Gate;
use crate::update::state::{Body, End, Recorded, State};
use crate::views::current_node::{Condition, down_since};
use crate::views::gate::Override;
use crate::views::timeline::Line;
use crate::views::trouble::Account;
use crate::worker::Freeze;

/// An update: what `status --output json` prints, and what a page needs beside it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct UpdateView {
    #[serde(flatten)]
    account: Account,
    /// Nodes that are still to be taken, in order.
    next: Vec<NodeName>,
    /// What makes sense to ask for now, of what the caller may.
    commands: Vec<SteeringCommand>,
    /// What each of them would do, to which nodes.
    does: BTreeMap<SteeringCommand, String>,
    /// Revision of the fact that `approve` or `retry` would answer.
    awaits: Option<Revision>,
    /// The gate of the pending approval, if there is one.
    awaited_gate: Option<Gate>,
    /// The gate that `retry` would skip.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_skips: Option<&'static str>,
}

impl UpdateView {
    /// `nodes` are those of its cluster, as they were just asked.
    pub fn of(whole: &WholeUpdate, nodes: &[NodeStatus], caller: &Caller, clock: &dyn Clock) -> Self {
        let state = whole.followed.state();
        let update = whole.followed.history.update();
        let operation = &update.spec().operation;
        let offered = offered(whole.followed.update, update).into_iter();
        let goes_on = state.end.is_none() && state.cancelled.is_none() && state.rollback.is_none();
        let commands: Vec<SteeringCommand> = offered.filter(|command| caller.may(*command, state).is_ok()).collect();
        let account = account(whole, nodes, clock);
        let leader = nodes.iter().find(|node| node.state == Some(NodeState::Leader)).map(|node| &node.address);
        let mut members = state.plan.iter().flat_map(|plan| &plan.members);
        let leader = members.find(|member| Some(&member.address) == leader).map(|member| &member.node);
        let current = state.in_hand.as_ref().map(|hand| &hand.node);
        let gate = update.parked_gate().filter(|_| state.end.is_none());
        let skipped = gate.and_then(|gate| Override::of(gate, update.hook_node().or(current)));
        let now = Now { leader, operation, skipped: skipped.as_ref() };
        Self {
            does: commands.iter().map(|command| (*command, does(*command, state, now))).collect(),
            account,
            next: state.remaining().filter(|_| goes_on).cloned().collect(),
            commands,
            awaited_gate: state.awaited.as_ref().filter(|_| state.end.is_none()).map(|awaited| awaited.gate),
            retry_skips: skipped.as_ref().map(|skipped| skipped.skips),
            awaits: awaited(state).filter(|_| state.end.is_none()),
        }
    }
}

/// How an update is told of, now that its nodes were asked: what was left down may serve again.
pub(super) fn account(whole: &WholeUpdate, nodes: &[NodeStatus], clock: &dyn Clock) -> Account {
    let mut heard = whole.heard.clone();
    let current = current_node(whole.followed.state(), nodes);
    heard.current_node_unresponsive = current.is_some_and(|node| node.state.is_none() && node.tls_error.is_none());
    let mut account = whole.followed.account(&heard, clock);
    if whole.followed.state().end.is_some() && !nodes.is_empty() && out_of_service(whole, nodes, clock).is_empty() {
        account.trouble = None;
    }
    account
}

/// The current node, as it was just polled.
fn current_node<'a>(state: &State, nodes: &'a [NodeStatus]) -> Option<&'a NodeStatus> {
    let member = state.member(&state.in_hand.as_ref()?.node)?;
    nodes.iter().find(|node| node.address == member.address)
}

/// An event of an update.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Fact {
    pub revision: Revision,
    pub at: jiff::Timestamp,
    #[serde(rename = "type")]
    pub type_name: String,
    pub node: Option<NodeName>,
    /// What it says, in a few words.
    pub what: String,
    /// What it says, as stored; none where it cannot be read.
    pub data: Option<serde_json::Value>,
}

impl Fact {
    /// One of the events of `history`.
    pub fn of(recorded: &Recorded, history: &History) -> Self {
        let Line { at, revision, type_name, node, essence } = Line::in_history(recorded, history);
        let stored = match (&recorded.body, history.extension(revision).cloned()) {
            (Body::Event(event), fields) => Some(NewEntry::Released(event.clone(), fields)),
            (Body::Newer { .. }, added) => added.map(NewEntry::Added),
            (Body::Unreadable { .. }, _) => None,
        };
        let mut data = stored.and_then(|stored| stored.data().ok());
        if let Some(request) = data.as_mut().filter(|_| revision == Revision(0) && history.state().request.is_some()) {
            history.update().spec().put(request);
        }
        Self { revision, at, type_name, node, what: essence, data }
    }
}

/// A node that is out of service by our doing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OutOfService {
    pub node: NodeName,
    /// When it was taken out of service or found down; or, where that is not known, when the update ended that left it so.
    pub since: Option<jiff::Timestamp>,
    /// Whether a worker brings it back by itself.
    pub comes_back: bool,
}

/// The nodes that are out of service by an update's doing: the current one, from its stop until it has caught up; and those that it left so, until they
/// serve again. During a command or a scavenge a node counts only while it does not serve, and while a declared restart is outstanding.
pub(super) fn out_of_service(whole: &WholeUpdate, nodes: &[NodeStatus], clock: &dyn Clock) -> Vec<OutOfService> {
    let state = whole.followed.state();
    let Some(end) = &state.end else {
        let history = &whole.followed.history;
        let awaits_restart = history.update().awaited_restart().is_some();
        let hand = state.in_hand.as_ref().filter(|hand| hand.step.out_of_service() || awaits_restart);
        let Some(hand) = hand else { return Vec::new() };
        let mut since = down_since(history, &hand.node);
        let condition = Condition::of(state, history);
        if condition == Some(Condition::InTask) || condition == Some(Condition::Up) && hand.ran_on() {
            let polled = current_node(state, nodes).filter(|node| !node.state.is_some_and(is_in_service));
            let Some(polled) = polled else { return Vec::new() };
            since = since.max(polled.unresponsive_since.or(Some(clock.wall())));
        }
        let comes_back = whole.account(clock).trouble.is_none();
        return vec![OutOfService { node: hand.node.clone(), since, comes_back }];
    };
    let left = match end {
        End::Completed(e) => &e.not_running,
        End::Failed(e) => &e.not_running,
        End::Cancelled(e) => &e.not_running,
        End::Superseded(e) => &e.not_running,
        End::Rejected(_) => return Vec::new(),
    };
    let serves = |name: &&NodeName| {
        let address = state.member(name).map(|member| &member.address);
        let node = nodes.iter().find(|node| Some(&node.address) == address);
        node.and_then(|node| node.state).is_some_and(is_in_service)
    };
    let left = left.iter().filter(|name| !serves(name));
    let since = |node| down_since(&whole.followed.history, node).or(state.last_at);
    left.map(|node| OutOfService { node: node.clone(), since: since(node), comes_back: false }).collect()
}

fn is_in_service(state: NodeState) -> bool {
    matches!(state, NodeState::Leader | NodeState::Follower | NodeState::ReadOnlyReplica)
}

/// A node as it was just asked.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NodeView {
    name: NodeName,
    address: String,
    /// What it says it is; none if it does not answer.
    state: Option<NodeState>,
    serves: bool,
    /// The TLS error, if that is why it does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_error: Option<String>,
}

/// Something that AWS will do to a node's machine.
#[derive(Debug, Serialize)]
pub(super) struct AwsNotice {
    what: String,
    command: String,
}

/// A cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterView {
    name: ClusterName,
    /// Why its updates cannot be read now.
    trouble: Option<String>,
    /// Whether no further node is taken, by whose wish, and until when.
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen: Option<Freeze>,
    /// What AWS will do to its machines, and what moves each node away before.
    #[serde(rename = "awsEvents", skip_serializing_if = "Vec::is_empty")]
    announced: Vec<AwsNotice>,
    nodes: Vec<NodeView>,
    out_of_service: Vec<OutOfService>,
    /// The update that is under way, else the last one.
    update: Option<UpdateView>,
}

impl ClusterView {
    /// `names` gives the configured name of an address.
    pub fn of(
        name: &ClusterName,
        updates: &Updates,
        nodes: &[NodeStatus],
        names: impl Fn(&Address) -> Option<NodeName>,
        caller: &Caller,
        clock: &dyn Clock,
    ) -> Self {
        let whole = updates.foremost();
        let state = whole.map(|whole| whole.followed.state());
        let members = || state.and_then(|state| state.plan.as_ref()).into_iter().flat_map(|plan| &plan.members);
        let named = |address: &Address| {
            let planned = members().find(|member| member.address == *address).map(|member| member.node.clone());
            planned.or_else(|| names(address)).unwrap_or_else(|| NodeName(address.to_string()))
        };
        // One that is down may be forgotten by the others.
        let forgotten = members()
            .filter(|_| state.is_some_and(|state| state.end.is_none()))
            .filter(|member| nodes.iter().all(|node| node.address != member.address))
            .map(|member| NodeStatus {
                address: member.address.clone(),
                state: None,
                tls_error: None,
                unresponsive_since: None,
            });
        let mut nodes_seen: Vec<NodeView> = nodes
            .iter()
            .cloned()
            .chain(forgotten)
            .map(|node| NodeView {
                name: named(&node.address),
                address: node.address.to_string(),
                state: node.state,
                serves: node.state.is_some_and(is_in_service),
                tls_error: node.tls_error,
            })
            .collect();
        nodes_seen.sort_by(|a, b| a.name.cmp(&b.name));
        Self {
            name: name.clone(),
            trouble: updates.trouble.clone(),
            frozen: updates.frozen.clone(),
            announced: updates
                .announced
                .iter()
                .map(|event| AwsNotice { what: event.what(clock.wall()), command: event.command(name) })
                .collect(),
            nodes: nodes_seen,
            out_of_service: whole.map(|whole| out_of_service(whole, nodes, clock)).unwrap_or_default(),
            update: whole.map(|whole| UpdateView::of(whole, nodes, caller, clock)),
        }
    }
}

//! What the API says of clusters and updates.

use std::collections::BTreeMap;

use serde::Serialize;

use super::board::{Updates, WholeUpdate};
use super::does::{Now, does};
use super::nodes::NodeStatus;
use super::rights::Caller;
use super::steer::{SteeringCommand, awaited, offered};
use crate::cli::history::as_asked;
use crate::domain::cluster::NodeState;
use crate::domain::ids::{Address, ClusterName, NodeName, Revision};
use crate::ports::Clock;
use crate::update::state::{Body, End, Recorded, Step};
use crate::update::task::Task;
use crate::views::timeline::Line;
use crate::views::trouble::{Account, down_since};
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
}

impl UpdateView {
    /// `nodes` are those of its cluster, as they were just asked.
    pub fn of(whole: &WholeUpdate, nodes: &[NodeStatus], caller: &Caller, clock: &dyn Clock) -> Self {
        let state = &whole.followed.state;
        let offered = offered(whole.followed.update, state).into_iter();
        let goes_on = state.end.is_none() && state.cancelled.is_none() && state.rollback.is_none();
        let commands: Vec<SteeringCommand> = offered.filter(|command| caller.may(*command, state).is_ok()).collect();
        let account = account(whole, nodes, clock);
        let leader = nodes.iter().find(|node| node.state == Some(NodeState::Leader)).map(|node| &node.address);
        let mut members = state.plan.iter().flat_map(|plan| &plan.members);
        let leader = members.find(|member| Some(&member.address) == leader).map(|member| &member.node);
        let now = Now { leader, task: account.progress.task.as_deref() };
        Self {
            does: commands.iter().map(|command| (*command, does(*command, state, now))).collect(),
            account,
            next: state.remaining().filter(|_| goes_on).cloned().collect(),
            commands,
            awaits: awaited(state).filter(|_| state.end.is_none()),
        }
    }
}

/// How an update is told of, now that its nodes were asked: what was left down may serve again.
pub(super) fn account(whole: &WholeUpdate, nodes: &[NodeStatus], clock: &dyn Clock) -> Account {
    let mut account = whole.account(clock);
    if whole.followed.state.end.is_some() && !nodes.is_empty() && out_of_service(whole, nodes, clock).is_empty() {
        account.trouble = None;
    }
    account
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
    pub fn of(recorded: &Recorded) -> Self {
        let Line { at, revision, type_name, node, essence } = Line::of(recorded);
        let data = match &recorded.body {
            Body::Event(event) => crate::codec::event_data(event).ok(),
            Body::Unreadable { .. } | Body::Newer { .. } => None,
        };
        Self { revision, at, type_name, node, what: essence, data }
    }

    /// The same of the request of a task, which the fold knows as that of a restart.
    pub fn asks_for(&mut self, task: &Task) {
        self.what = as_asked(&self.what, task);
        if let Some(data) = &mut self.data {
            task.put(data);
        }
    }
}

/// A node that is out of service by our doing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OutOfService {
    pub node: NodeName,
    /// When its stop was asked for; or, where that is not known, when the update ended that left it so.
    pub since: Option<jiff::Timestamp>,
    /// Whether a worker brings it back by itself.
    pub comes_back: bool,
}

/// The nodes that are out of service by an update's doing: the one in hand, from its stop until it has caught up; and those that it left so, until they
/// serve again.
pub(super) fn out_of_service(whole: &WholeUpdate, nodes: &[NodeStatus], clock: &dyn Clock) -> Vec<OutOfService> {
    let state = &whole.followed.state;
    let Some(end) = &state.end else {
        let hand = state.in_hand.iter().filter(|hand| hand.step.out_of_service() && !hand.has_a_task());
        let needs_somebody = whole.account(clock).trouble.is_some();
        let down = |since: Option<&jiff::Timestamp>, node: &NodeName| OutOfService {
            node: node.clone(),
            since: since.copied(),
            comes_back: !needs_somebody,
        };
        return hand.map(|hand| down(hand.marks.get(&Step::Stopping), &hand.node)).collect();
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
        let state = whole.map(|whole| &whole.followed.state);
        let members = || state.and_then(|state| state.plan.as_ref()).into_iter().flat_map(|plan| &plan.members);
        let named = |address: &Address| {
            let planned = members().find(|member| member.address == *address).map(|member| member.node.clone());
            planned.or_else(|| names(address)).unwrap_or_else(|| NodeName(address.to_string()))
        };
        // One that is down may be forgotten by the others.
        let forgotten = members()
            .filter(|_| state.is_some_and(|state| state.end.is_none()))
            .filter(|member| nodes.iter().all(|node| node.address != member.address))
            .map(|member| NodeStatus { address: member.address.clone(), state: None, tls_error: None });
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

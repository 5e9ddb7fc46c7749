//! Where an update stands, as far as people are told of it.

use serde::Serialize;

use crate::aggregate::{History, Operation};
use crate::domain::ids::{ClusterName, Incarnation, InstanceId, NodeName, Revision, UpdateId, WorkerName};
use crate::update::event::{AssignedBecause, Event, NodeResult};
use crate::update::state::{Body, DATA_LOST, Recorded};
use crate::views::current_node::down_since;
use crate::views::operation::with_arguments;
use crate::views::overview::Overview;
use crate::views::trouble::{Account, Heard, Trouble};

/// The reason of the incident that an update leaves where it ends with a node down.
const LEFT_DOWN: &str = "leftDown";

/// A node that does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Down {
    /// The node.
    pub node: NodeName,
    /// Its instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceId>,
    /// Since when it has been down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<jiff::Timestamp>,
}

/// A worker's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub worker: WorkerName,
    pub incarnation: Incarnation,
}

/// A worker that took the update over from one that had fallen silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TookOver {
    /// Revision of the fact.
    pub revision: Revision,
    /// Who had fallen silent.
    pub from: WorkerName,
}

/// One update.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Standing {
    pub update: UpdateId,
    pub cluster: ClusterName,
    /// Who holds it.
    pub holder: Option<Process>,
    /// Whether a node was taken. What is planned may wait for its window, or for a person, for days.
    pub begun: bool,
    /// Why a person is needed.
    pub need: Option<Trouble>,
    pub took_over: Option<TookOver>,
    pub down: Vec<Down>,
    /// When it ended.
    pub ended: Option<jiff::Timestamp>,
    /// What is done: `the update to m6i.xlarge`.
    pub what: String,
    pub progress: Overview,
}

impl Standing {
    /// Why somebody is called once it has ended: a node is left down, or came back without its data. Nobody has been called for that before, perhaps.
    pub fn calls_at_its_end(&self) -> Option<&'static str> {
        let has_lost_data = self.progress.code.as_deref() == Some(DATA_LOST);
        if self.ended.is_none() {
            None
        } else if !self.down.is_empty() {
            Some(LEFT_DOWN)
        } else {
            has_lost_data.then_some(DATA_LOST)
        }
    }

    /// Where the update with this history stands at `now`, by what was heard beside it.
    pub fn of(update: UpdateId, cluster: &ClusterName, history: &History, heard: &Heard, now: jiff::Timestamp) -> Self {
        let state = history.state();
        let Account { progress, trouble, .. } = Account::in_history(update, history, heard, now);
        let down = progress.not_running.iter().map(|node| Down {
            node: node.clone(),
            instance: state.member(node).map(|member| member.instance.clone()),
            since: down_since(history, node),
        });
        let what = match (progress.operation(), &progress.target_instance_type) {
            (Some(Operation::Resize), Some(target)) => format!("the update to {target}"),
            (Some(Operation::Resize) | None, _) => "the update".to_owned(),
            (Some(operation), _) => format!("the {}", with_arguments(operation)),
        };
        Self {
            update,
            cluster: cluster.clone(),
            holder: state.holder.as_ref().map(|h| Process { worker: h.worker.clone(), incarnation: h.incarnation }),
            begun: state.in_hand.is_some() || state.results.values().any(|of| of.result != NodeResult::Skipped),
            // That it ended with a node down is told with its end.
            need: trouble.filter(|_| state.end.is_none()),
            took_over: took_over(history.recorded()),
            down: down.collect(),
            ended: state.end.as_ref().and(state.last_at),
            what,
            progress,
        }
    }
}

/// What a person is to type, with which a remedy ends; else what tells more.
pub(super) fn command_of(need: &Trouble, update: UpdateId) -> String {
    need.why.remedy.as_deref().and_then(command_in).unwrap_or_else(|| format!("esdb-rollout status {update}"))
}

/// The command with which a remedy ends.
fn command_in(remedy: &str) -> Option<String> {
    let at = ["esdb-rollout ", "aws ec2 start-instances "].iter().filter_map(|program| remedy.rfind(program)).max()?;
    // What comes before it is to be done first.
    if remedy[..at].ends_with("&& ") {
        return None;
    }
    let command = remedy[at..].trim_end_matches(['.', '`', ' ']);
    let is_whole = !command.contains([';', ',', '`']) && command.split(' ').count() > 2;
    is_whole.then(|| command.to_owned())
}

fn took_over(history: &[Recorded]) -> Option<TookOver> {
    let mut before: Option<&WorkerName> = None;
    let mut last = None;
    for recorded in history {
        let Body::Event(event) = &recorded.body else { continue };
        let Event::WorkerAssigned(e) = &**event else { continue };
        // One that was started again under its name is watched by whoever starts it.
        let other = before.replace(&e.worker).filter(|from| **from != e.worker && e.reason == AssignedBecause::Silent);
        last = other.map(|from| TookOver { revision: recorded.revision, from: from.clone() });
    }
    last
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_with_which_a_remedy_ends() {
        let table = [
            ("to go on: esdb-rollout resume 1", Some("esdb-rollout resume 1")),
            ("to grant it: esdb-rollout approve 1 --answers 45", Some("esdb-rollout approve 1 --answers 45")),
            ("`esdb-rollout retry 1` takes it again, `esdb-rollout cancel 1` ends it", None),
            (
                "start it by hand: aws ec2 start-instances --instance-ids i-1",
                Some("aws ec2 start-instances --instance-ids i-1"),
            ),
            ("aws ec2 modify-instance-attribute --x && aws ec2 start-instances --instance-ids i-1", None),
            ("look at the node's own log", None),
        ];
        for (remedy, command) in table {
            assert_eq!(command_in(remedy).as_deref(), command, "{remedy}");
        }
    }
}

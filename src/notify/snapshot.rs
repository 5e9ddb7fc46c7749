//! A snapshot of an update, with the facts that notifications need.

use serde::Serialize;

use super::recovery::{Evidence, keys_about_the_store};
use crate::domain::ids::{ClusterName, Incarnation, InstanceId, NodeName, Revision, UpdateId, WorkerName};
use crate::domain::reason;
use crate::event::{AssignedBecause, Event, NodeResult, Operation, UpdatePaused};
use crate::lifecycle::state::{Body, Recorded};
use crate::update::History;
use crate::views::final_incident::Findings;
use crate::views::notice::{Notice, Severity};
use crate::views::operation::with_arguments;
use crate::views::progress::Progress;
use crate::views::steps::Step;
use crate::views::trouble::UpdateStatus;

/// A node that is not running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Down {
    /// The node's name.
    pub node: NodeName,
    /// The node's EC2 instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceId>,
    /// When the node went down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<jiff::Timestamp>,
}

/// Identifies one process of a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WorkerProcess {
    pub worker: WorkerName,
    pub incarnation: Incarnation,
}

/// A takeover of the update after a lease expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Takeover {
    /// The revision of the `WorkerAssigned` event.
    pub revision: Revision,
    /// The worker whose lease expired.
    pub from: WorkerName,
}

impl Takeover {
    /// Whether the dead process was an `apply`, which names its workers `HOST-apply-ID`.
    pub fn is_from_apply(&self) -> bool {
        let id = self.from.as_str().rsplit_once("-apply-").map(|(_, id)| id);
        id.is_some_and(|id| id.len() == 8 && id.chars().all(|c| c.is_ascii_hexdigit()))
    }
}

/// The state of one update at a point in time.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Snapshot {
    pub update: UpdateId,
    pub cluster: ClusterName,
    /// The lease holder.
    pub holder: Option<WorkerProcess>,
    /// Whether a node has been selected. A planned update can wait days for its maintenance window or an approval.
    pub begun: bool,
    pub is_rejected_booking: bool,
    /// Everything that an operator should know, most urgent first.
    pub notices: Vec<Notice>,
    pub steps: Vec<Step>,
    /// The one of [`Self::problems`] that the next alert is about.
    pub problem: Option<Notice>,
    /// The pause that holds or is pending.
    pub pause: Option<UpdatePaused>,
    pub took_over: Option<Takeover>,
    /// The keys of the incidents that a former lease holder may have opened, and been unable to store.
    pub former_holder_keys: Vec<String>,
    pub down: Vec<Down>,
    /// The members that a poll has found down after the update's end, whatever stopped them.
    pub polled_down: Vec<NodeName>,
    /// When the update ended.
    pub ended: Option<jiff::Timestamp>,
    /// The nodes that lost their data in this update, unless an operator has continued it since.
    pub lost_data: Vec<NodeName>,
    pub findings: Findings,
    /// The operation as a phrase, such as `the resize to m6i.xlarge`.
    pub what: String,
    pub progress: Progress,
    pub evidence: Evidence,
}

pub(super) fn is_rejected_booking(state: &crate::lifecycle::state::State) -> bool {
    let is_rejected = matches!(state.end, Some(crate::lifecycle::state::End::Rejected(_)));
    is_rejected && state.request.as_ref().is_some_and(|request| request.is_booking())
}

impl Snapshot {
    /// The problems that need an operator's attention. Those of a finished update are reported with its end.
    pub fn problems(&self) -> impl Iterator<Item = &Notice> {
        self.notices.iter().filter(|notice| notice.severity == Severity::Alert && self.ended.is_none())
    }

    /// Builds the snapshot from the update's history and its status.
    pub fn of(cluster: &ClusterName, history: &History, account: UpdateStatus) -> Self {
        let state = history.state();
        let update = account.progress.update;
        let findings = Findings::of(history, &account);
        let losses = history.update().unreviewed_data_losses(update).losses;
        let UpdateStatus { progress, status, absences, .. } = account;

        let down = absences.into_iter().filter(|absence| absence.is_down).map(|absence| Down {
            instance: state.member(&absence.node).map(|member| member.instance.clone()),
            node: absence.node,
            since: absence.since,
        });
        let problem = if state.end.is_none() { status.alerts().next().cloned() } else { None };
        let pause = if state.cancelled.is_none() { state.expected_pause() } else { None };

        Self {
            update,
            cluster: cluster.clone(),
            holder: state
                .holder
                .as_ref()
                .map(|holder| WorkerProcess { worker: holder.worker.clone(), incarnation: holder.incarnation }),
            is_rejected_booking: is_rejected_booking(state),
            begun: state.current.is_some() || state.results.values().any(|node| node.result != NodeResult::Skipped),
            problem,
            pause,
            took_over: took_over(history.recorded()),
            former_holder_keys: former_holder_keys(history),
            down: down.collect(),
            polled_down: Vec::new(),
            ended: if state.end.is_some() { state.last_at } else { None },
            lost_data: losses.into_iter().filter(|loss| loss.update == update).map(|loss| loss.node).collect(),
            findings,
            what: operation_phrase(&progress),
            progress,
            notices: status.notices,
            steps: status.steps,
            evidence: Evidence::default(),
        }
    }

    /// Makes it a problem that the update waits for its next `apply`, unless another alert has the steps.
    pub fn abandoned(mut self) -> Self {
        if self.problem.is_none()
            && let Some(notice) = self.notices.iter_mut().find(|notice| notice.code == reason::NOT_WATCHED)
        {
            notice.severity = Severity::Alert;
            if let Some(why) = self.pause.as_ref().and_then(|pause| pause.why.as_ref()) {
                notice.message.push(format!("; the update was paused: {why}"));
            }
            self.problem = Some(notice.clone());
        }
        self
    }
}

fn operation_phrase(progress: &Progress) -> String {
    match (progress.operation(), &progress.target_instance_type) {
        (Some(Operation::Resize), Some(_)) if progress.is_rolling_back() => {
            format!("the rollback of the {}", progress.what())
        }
        (Some(Operation::Resize), Some(_)) => format!("the {}", progress.what()),
        (Some(Operation::Resize) | None, _) => "the update".to_owned(),
        (Some(operation), _) => format!("the {}", with_arguments(operation)),
    }
}

fn former_holder_keys(history: &History) -> Vec<String> {
    let state = history.state();
    let holder = state.holder.as_ref().map(|holder| holder.incarnation);
    let assigns_another = |recorded: &Recorded| {
        let Body::Event(event) = &recorded.body else { return false };
        matches!(&**event, Event::WorkerAssigned(assigned) if Some(assigned.incarnation) != holder)
    };
    if !history.recorded().iter().any(assigns_another) {
        return Vec::new();
    }
    keys_about_the_store(state.plan.iter().flat_map(|plan| &plan.members).map(|member| &member.node))
}

/// The latest assignment, if it was a takeover.
fn took_over(history: &[Recorded]) -> Option<Takeover> {
    let mut previous_worker: Option<&WorkerName> = None;
    let mut takeover = None;
    for recorded in history {
        let Body::Event(event) = &recorded.body else { continue };
        let Event::WorkerAssigned(assigned) = &**event else { continue };

        takeover = match previous_worker {
            // A restart under the same name is not reported, because that worker's supervisor handles it.
            Some(from) if *from != assigned.worker && assigned.reason == AssignedBecause::Silent => {
                Some(Takeover { revision: recorded.revision, from: from.clone() })
            }
            Some(_) | None => None,
        };
        previous_worker = Some(&assigned.worker);
    }
    takeover
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use uuid::Uuid;

    use super::*;
    use crate::codec::decode;
    use crate::domain::time::Moment;
    use crate::notify::Message;
    use crate::notify::checkpoint::{Checkpoint, Due};
    use crate::ports::StoredEvent;
    use crate::views::timeline::Line;
    use crate::views::trouble::LiveObservations;

    const UPDATE: UpdateId = UpdateId(Uuid::from_u128(0xabc));

    /// Cuts off a recorded update after its first event of type `last`.
    fn history_until(fixture: &str, last: &str) -> History {
        let now = jiff::Timestamp::UNIX_EPOCH;
        let mut history = History::default();
        for (revision, line) in (0..).zip(fixture.lines()) {
            let event: Value = serde_json::from_str(line).unwrap();
            let mut data = event["data"].clone();
            if data.get("remedy").is_some() {
                data["remedy"] = json!("any wording: esdb-rollout cancel 1");
            }
            let stored = StoredEvent {
                stream: UPDATE.stream(),
                revision: Revision(revision),
                position: None,
                id: Uuid::from_u128(u128::from(revision) + 1),
                event_type: event["type"].as_str().unwrap().to_owned(),
                data,
                metadata: event["metadata"].clone(),
                is_json: true,
                created: now,
            };
            history.push(decode(&stored, Moment::default()));
            if stored.event_type == last {
                break;
            }
        }
        assert_eq!(Line::in_history(history.recorded().last().unwrap(), &history).type_name, last);
        history
    }

    /// The command that an alert would suggest after that event.
    fn command_after(fixture: &str, last: &str) -> String {
        let history = history_until(fixture, last);
        let status =
            UpdateStatus::in_history(UPDATE, &history, &LiveObservations::default(), jiff::Timestamp::UNIX_EPOCH);
        let snapshot = Snapshot::of(&"prod".into(), &history, status);
        snapshot.notices[0].command.as_deref().map_or_else(|| format!("esdb-rollout status {UPDATE}"), str::to_owned)
    }

    #[test]
    fn the_end_of_a_problem_names_the_next_step_while_apply_is_pausing() {
        let completed = include_str!("../../tests/fixtures/projections/completed.jsonl");
        let mut lines = Vec::from_iter(completed.lines().take_while(|line| !line.contains("\"InstanceStopped\"")));
        lines.push(r#"{"type": "PauseRequested", "data": {"by": "apply"}, "metadata": {}}"#);
        let (history, now) = (history_until(&lines.join("\n"), "PauseRequested"), jiff::Timestamp::UNIX_EPOCH);
        let mut heard = LiveObservations::default();
        heard.is_foreground = true;
        let status = UpdateStatus::in_history(UPDATE, &history, &heard, now);
        let snapshot = Snapshot::of(&"prod".into(), &history, status);
        let text = Message::of(Due::GoesOn, &snapshot, &Checkpoint::default(), now).text;
        assert!(text.contains(&format!("apply --update {UPDATE}")) && !text.contains("No further action"), "{text}");
    }

    #[test]
    fn the_command_of_an_alert_follows_from_the_state_and_not_from_the_remedy() {
        let paused = include_str!("../../tests/fixtures/projections/changed-by-others.jsonl");
        assert_eq!(command_after(paused, "UpdatePaused"), format!("esdb-rollout resume {UPDATE}"));
        let parked = include_str!("../../tests/fixtures/projections/held-and-retried.jsonl");
        assert_eq!(command_after(parked, "UpdateParked"), format!("esdb-rollout status {UPDATE}"));
        let gated = include_str!("../../tests/fixtures/projections/steered.jsonl");
        let gate = gated.lines().position(|line| line.contains("\"ApprovalAwaited\"")).unwrap();
        assert_eq!(command_after(gated, "ApprovalAwaited"), format!("esdb-rollout approve {UPDATE} --answers {gate}"));
    }
}

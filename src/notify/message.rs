//! Builds the content of a notification. Every channel gets the same message and converts it to its own format.

use serde::Serialize;
use uuid::Uuid;

use super::checkpoint::{Checkpoint, Due, incident};
use super::recovery::Subject;
use super::snapshot::{Down, Snapshot};
use crate::aggregate::{Operation, Warning};
use crate::domain::ids::{ClusterName, NodeName, UpdateId, WorkerName};
use crate::domain::reason;
use crate::domain::words::count;
use crate::update::state::round_ms;
use crate::views::drift::Drift;
use crate::views::final_incident::FinalIncident;
use crate::views::notice::{Notice, Severity};
use crate::views::status::is_of_the_cluster;
use crate::views::steps::{self, Step};
use crate::views::task_failure::TaskFailure;
use crate::views::trouble::STORE_AWAY;
use crate::views::update_state::UpdateState;
use crate::views::{plain, short_seconds};
use crate::worker::AwsEvent;

/// The UUID namespace of message ids.
const NAMESPACE: Uuid = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0004);

/// The maximum characters per line. User text can be long, and receivers have size limits.
const LINE_MAX: usize = 600;

/// The number of lines of a failed task's output that a message's text includes.
const OUTPUT_LINES: usize = 3;

/// The most notices without an action that a message's text includes.
const NOTES_MAX: usize = 5;

/// The action for an incident management tool, which has one incident per problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Incident {
    /// Open an incident, which alerts the on-call operator.
    Trigger,
    /// Resolve the incident.
    Resolve,
}

/// A notification.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Message {
    /// The idempotency key. It is unique to this message, and stays the same when the message is redelivered.
    pub id: Uuid,
    /// `started`, `needsPerson`, `goesOn` or `ended`.
    pub moment: &'static str,
    /// The incident action, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incident: Option<Incident>,
    /// The incident that this message opens or repeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opens: Option<Uuid>,
    /// The incidents that this message resolves.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub closes: Vec<Uuid>,
    /// A one-line summary.
    pub subject: String,
    /// The full text, with the command on the last line.
    pub text: String,
    /// The cluster's name.
    pub cluster: ClusterName,
    /// The update's id.
    pub update: UpdateId,
    /// What the update does to each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    /// The most recent task failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_failure: Option<TaskFailure>,
    /// Problems that did not stop the update.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// Everything that `status` reports about the cluster and the update, most urgent first.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
    /// What to do, in order.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// What to change in infrastructure code or a launch template. Only an `ended` message has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drift: Option<Drift>,
    /// `running`, `parked`, `completed`, `failed`, `cancelled` or `rejected`.
    pub verdict: &'static str,
    /// The code of the problem or failure, as listed in docs/troubleshooting.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// A description of the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
    /// What the operator should do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The command to run next.
    pub command: String,
    /// The nodes that are not running.
    pub down: Vec<Down>,
    /// The lease holder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<WorkerName>,
    /// The requester of the update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The requester's reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// When the message was created.
    pub at: jiff::Timestamp,
    /// Whether `notify test` created the message.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub test: bool,
    /// The lines of the text without the command, which some channels format separately.
    #[serde(skip)]
    pub(super) lines: Vec<String>,
}

/// The parts that differ between kinds of message.
struct Wording {
    subject: String,
    lines: Vec<String>,
    code: Option<String>,
    found: Option<String>,
    remedy: Option<String>,
    command: String,
}

impl Message {
    /// Builds the message that is due for a channel with this checkpoint.
    pub(super) fn of(due: Due, snapshot: &Snapshot, checkpoint: &Checkpoint, at: jiff::Timestamp) -> Self {
        let Wording { subject, lines, code, found, remedy, command } = wording(due, snapshot, checkpoint, at);
        let by = snapshot.progress.by.as_ref().map(|by| format!(", requested by {by}")).unwrap_or_default();
        let why = snapshot.progress.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let worker = snapshot.progress.worker.as_ref().map(|worker| format!("; worker {worker}")).unwrap_or_default();
        let about = format!("Cluster {}, {}{by}{why}{worker}.", snapshot.cluster, snapshot.progress.what());
        let task_failure =
            snapshot.progress.task_failure.clone().filter(|_| matches!(due, Due::NeedsPerson | Due::Ended));
        let failure = task_failure.iter().flat_map(failure_lines).collect::<Vec<_>>();
        let lines: Vec<String> = failure.iter().chain(&lines).chain([&about]).map(|line| sanitize(line)).collect();
        let key = match (due, &snapshot.problem) {
            (Due::NeedsPerson, Some(problem)) => problem.key.as_str(),
            _ => "",
        };
        let took_over = snapshot.took_over.as_ref().filter(|_| due == Due::TookOver).map(|by| by.revision.0);
        let (opens, closes) = incidents(due, snapshot, checkpoint);
        let action = match (&opens, closes.is_empty()) {
            (Some(_), _) => Some(Incident::Trigger),
            (None, false) => Some(Incident::Resolve),
            (None, true) => None,
        };
        let which = format!("{}\n{due:?}\n{}\n{key}\n{took_over:?}", snapshot.update, checkpoint.troubles_over);
        Self {
            id: Uuid::new_v5(&NAMESPACE, which.as_bytes()),
            moment: due.occasion().name(),
            incident: action,
            opens,
            closes,
            subject: sanitize(&subject),
            text: full_text(&lines, &command),
            cluster: snapshot.cluster.clone(),
            update: snapshot.update,
            operation: snapshot.progress.operation().cloned(),
            task_failure,
            warnings: snapshot.progress.warnings.clone(),
            notices: snapshot.notices.clone(),
            steps: snapshot.steps.clone(),
            drift: snapshot.progress.drift.clone().filter(|_| due == Due::Ended),
            verdict: snapshot.progress.verdict,
            code,
            found,
            remedy,
            command,
            down: snapshot.down.clone(),
            worker: snapshot.progress.worker.clone(),
            by: snapshot.progress.by.clone(),
            why: snapshot.progress.why.clone(),
            at: to_ms(at),
            test: false,
            lines,
        }
    }

    /// Builds the message that resolves incidents which were never stored.
    pub(super) fn late_resolution(snapshot: &Snapshot, open: &Checkpoint, at: jiff::Timestamp) -> Self {
        let message = Self::of(Due::GoesOn, snapshot, open, at);
        // Another worker may have used that id for other incidents, and a receiver would drop this one as a duplicate.
        let id = message.closes.iter().fold(message.id, |id, closed| Uuid::new_v5(&id, closed.as_bytes()));
        Self { id, ..message }
    }

    /// Builds a message that is not about an update. Its id is derived from `about`.
    fn standalone(cluster: ClusterName, about: &str, content: Wording, at: jiff::Timestamp) -> Self {
        let Wording { subject, lines, code, found, remedy, command } = content;
        let id = Uuid::new_v5(&NAMESPACE, about.as_bytes());
        let lines: Vec<String> = lines.iter().map(|line| sanitize(line)).collect();
        Self {
            id,
            moment: Due::NeedsPerson.occasion().name(),
            incident: None,
            opens: None,
            closes: Vec::new(),
            subject: sanitize(&subject),
            text: full_text(&lines, &command),
            cluster,
            update: UpdateId(id),
            operation: None,
            task_failure: None,
            warnings: Vec::new(),
            notices: Vec::new(),
            steps: Vec::new(),
            drift: None,
            verdict: "running",
            code,
            found,
            remedy,
            command,
            down: Vec::new(),
            worker: None,
            by: None,
            why: None,
            at: to_ms(at),
            test: false,
            lines,
        }
    }

    /// Builds a test message.
    pub fn test(cluster: ClusterName, at: jiff::Timestamp) -> Self {
        let content = Wording {
            subject: format!("{cluster}: test notification from esdb-rollout"),
            lines: vec![
                "This is a test, sent by `esdb-rollout notify test`. No action is required.".to_owned(),
                "A real alert shows which node is down, since when, why, and what to do.".to_owned(),
            ],
            code: None,
            found: None,
            remedy: None,
            command: "esdb-rollout list".to_owned(),
        };
        let message = Self::standalone(cluster, &at.to_string(), content, at);
        Self { incident: Some(Incident::Trigger), opens: Some(message.id), test: true, ..message }
    }

    /// Builds the message for an AWS scheduled event on a node's instance.
    pub(super) fn scheduled_event(cluster: &ClusterName, event: &AwsEvent, at: jiff::Timestamp) -> Self {
        let found = event.what(at);
        let remedy = "pre-empt the event at a time of your choice, so that a leader resigns first";
        let content = Wording {
            subject: format!("{cluster}: {found}"),
            lines: vec![format!("What to do: {remedy}.")],
            code: Some(reason::SCHEDULED_EVENT.to_owned()),
            found: Some(found),
            remedy: Some(remedy.to_owned()),
            command: event.command(cluster),
        };
        let about = format!("{cluster}\n{}\n{}\n{:?}", event.instance, event.code, event.not_before);
        Self::standalone(cluster.clone(), &about, content, at)
    }

    /// Marks a test message as sent by `worker`, and gives it an id of its own.
    pub(super) fn sent_by(self, worker: &WorkerName) -> Self {
        let id = Uuid::new_v5(&self.id, worker.as_str().as_bytes());
        let lines: Vec<String> = [format!("Sent by worker {worker}.")].into_iter().chain(self.lines).collect();
        Self {
            id,
            opens: Some(id),
            text: full_text(&lines, &self.command),
            lines,
            worker: Some(worker.clone()),
            ..self
        }
    }

    /// The follow-up that resolves the incident that a test message opened.
    pub fn resolved(self) -> Self {
        Self { incident: Some(Incident::Resolve), closes: self.opens.into_iter().collect(), opens: None, ..self }
    }
}

fn full_text(lines: &[String], command: &str) -> String {
    format!("{}\n{}", lines.join("\n"), sanitize(command))
}

/// The incident that a message opens, and the incidents that it resolves.
fn incidents(due: Due, snapshot: &Snapshot, checkpoint: &Checkpoint) -> (Option<Uuid>, Vec<Uuid>) {
    let of = |key: &str| match &checkpoint.trouble {
        Some(trouble) => trouble.incident(snapshot.update, key),
        None => incident(snapshot.update, key),
    };
    let over = || checkpoint.trouble.as_ref().map(|trouble| trouble.incidents(snapshot.update)).unwrap_or_default();
    let (opens, mut closes) = match due {
        Due::NeedsPerson => (snapshot.problem.as_ref().map(|problem| of(&problem.key)), Vec::new()),
        // Ending with an unresolved problem opens a new incident, because no worker is handling it any more.
        Due::Ended => (snapshot.findings.alert_key.map(of), over()),
        Due::GoesOn if checkpoint.is_all_clear(snapshot) => (None, over()),
        Due::GoesOn => (None, checkpoint.resolved(snapshot).map(of).collect()),
        Due::Started | Due::TookOver => (None, Vec::new()),
    };
    if matches!(due, Due::GoesOn | Due::Ended) {
        closes.extend(checkpoint.repaired(snapshot).map(|incident| incident.id));
    }
    if due == Due::Ended {
        for id in snapshot.former_holder_keys.iter().map(|key| incident(snapshot.update, key)) {
            if !closes.contains(&id) {
                closes.push(id);
            }
        }
    }
    (opens, closes)
}

/// A task's failure and the end of its output. More output would push the remedy past Slack's size limit.
fn failure_lines(failure: &TaskFailure) -> Vec<String> {
    let last = failure.output.iter().skip(failure.output.len().saturating_sub(OUTPUT_LINES));
    std::iter::once(failure.message.clone()).chain(last.map(|line| format!("| {line}"))).collect()
}

/// Sanitises and truncates one line of untrusted text.
fn sanitize(text: &str) -> String {
    let line = plain(text);
    match line.char_indices().nth(LINE_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

fn to_ms(at: jiff::Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(at.as_millisecond()).unwrap_or(at)
}

fn names(down: &[Down]) -> String {
    down.iter().map(|down| down.node.as_str()).collect::<Vec<_>>().join(", ")
}

fn down_line(down: &Down, at: jiff::Timestamp) -> String {
    let Down { node, instance, since } = down;
    let instance = instance.as_ref().map(|id| format!(" ({id})")).unwrap_or_default();
    match since {
        Some(since) => {
            let seconds = round_ms(at.duration_since(*since).as_secs_f64().max(0.0));
            let since = since.strftime("%Y-%m-%d %H:%M:%S UTC");
            format!("{node}{instance} has been down for {}, since {since}.", short_seconds(seconds))
        }
        None => format!("{node}{instance} is down."),
    }
}

fn wording(due: Due, snapshot: &Snapshot, checkpoint: &Checkpoint, at: jiff::Timestamp) -> Wording {
    let Snapshot { update, cluster, what, progress, .. } = snapshot;
    let status = format!("esdb-rollout status {update}");
    let down = snapshot.down.iter().map(|down| down_line(down, at));
    let informational = |subject: String, lines: Vec<String>| Wording {
        subject,
        lines,
        code: None,
        found: None,
        remedy: None,
        command: status.clone(),
    };
    match (due, &snapshot.problem) {
        (Due::Started, _) => {
            let order: Vec<&str> = progress.nodes.iter().map(|node| NodeName::as_str(&node.name)).collect();
            let nodes = format!("Nodes are updated one at a time: {}.", order.join(", "));
            informational(format!("{cluster}: {what} has started"), vec![nodes])
        }
        (Due::NeedsPerson, Some(problem)) => {
            let Notice { code, message, remedy, .. } = problem;
            let is_outage = code == STORE_AWAY
                || is_of_the_cluster(code)
                || snapshot.down.iter().any(|down| Some(&down.node) == problem.node.as_ref());
            let subject = match problem.title.as_ref().filter(|_| is_outage) {
                Some(title) => format!("{cluster}: {title}; {what} needs attention"),
                None => format!("{cluster}: {what} needs attention: {code}"),
            };
            let what_to_do =
                remedy.as_ref().filter(|_| !problem.in_steps).map(|remedy| format!("What to do: {remedy}"));
            let skips_a_safeguard = snapshot.steps.iter().any(|s| s.is_alternative && s.command == problem.command);
            let command =
                if skips_a_safeguard { steps::next_command(&snapshot.steps) } else { problem.command.as_deref() };
            Wording {
                subject,
                lines: down
                    .chain([format!("Cause: {code}: {message}")])
                    .chain(what_to_do)
                    .chain(steps::lines(&snapshot.steps))
                    .chain(notes(snapshot))
                    .collect(),
                code: Some(code.clone()),
                found: Some(message.clone()),
                remedy: remedy.clone(),
                command: command.unwrap_or(&status).to_owned(),
            }
        }
        (Due::GoesOn | Due::NeedsPerson, problem) => {
            let resolved = Vec::from_iter(checkpoint.resolved(snapshot).map(Subject::of));
            let mut back = Vec::from_iter(resolved.iter().filter_map(Subject::name));
            for repaired in checkpoint.repaired(snapshot).flat_map(FinalIncident::subjects) {
                if !back.contains(&repaired) {
                    back.push(repaired);
                }
            }
            let subject = match resolved.contains(&Subject::Update) {
                true if snapshot.ended.is_some() => {
                    format!("{cluster}: the problem is over, and {what} has ended ({})", progress.state().word())
                }
                true if problem.is_some() => {
                    format!("{cluster}: the event store is available again, and {what} still needs attention")
                }
                true if progress.state() != UpdateState::Running => {
                    format!("{cluster}: the problem is over, and {what} is still {}", progress.state().word())
                }
                true => format!("{cluster}: {what} is running again"),
                false => {
                    format!("{cluster}: {} {} back", back.join(" and "), if back.len() == 1 { "is" } else { "are" })
                }
            };
            let is_observed = snapshot.evidence.is_healthy(&Subject::Update)
                && snapshot.notices.iter().all(|notice| notice.code != reason::NODE_UNREACHABLE);
            let rest = match problem {
                Some(problem) => {
                    Some(format!("The update still needs attention: {}: {}", problem.code, problem.message))
                }
                None if snapshot.ended.is_some() => {
                    Some("The update has ended, so check the status for anything that is left to do.".to_owned())
                }
                None if !snapshot.steps.is_empty() => None,
                // Only a pause by `apply` has no step while the node is out of service.
                None if snapshot.pause.is_some() => Some(format!(
                    "Next: `apply` is bringing its node back, and then pauses the update. To continue it: {}",
                    steps::apply_command(*update)
                )),
                None if is_observed && checkpoint.is_all_clear(snapshot) => {
                    Some("No further action is required.".to_owned())
                }
                None => Some("It is not yet known whether everything else is healthy, so check the status.".to_owned()),
            };
            informational(
                subject,
                rest.into_iter().chain(steps::lines(&snapshot.steps)).chain(notes(snapshot)).collect(),
            )
        }
        (Due::TookOver, _) => {
            let from = snapshot.took_over.as_ref().map_or("(unknown)", |by| by.from.as_str());
            let by = progress.worker.as_ref().map_or("(unknown)", |worker| worker.as_str());
            let cause = format!("Worker {from} stopped sending heartbeats during the update. Worker {by} took over.");
            let restart = snapshot.took_over.as_ref().filter(|takeover| !takeover.is_from_apply()).map(|_| {
                format!("What to do: restart {from}. Until then, there may be no worker left to take over from {by}.")
            });
            let lines = [cause].into_iter().chain(restart).chain(steps::lines(&snapshot.steps));
            informational(
                format!("{cluster}: worker {by} took over {what} from unresponsive worker {from}"),
                down.chain(lines).collect(),
            )
        }
        (Due::Ended, _) => ended(snapshot, down.collect(), status),
    }
}

/// The lines for the notices that need no action, such as a past outage or a suspended group.
fn notes(snapshot: &Snapshot) -> Vec<String> {
    let all: Vec<&Notice> = snapshot.notices.iter().filter(|notice| notice.severity == Severity::Info).collect();
    all[all.len().saturating_sub(NOTES_MAX)..].iter().map(|notice| format!("Note: {}.", notice.message)).collect()
}

fn ended(snapshot: &Snapshot, mut lines: Vec<String>, status: String) -> Wording {
    let Snapshot { cluster, what, progress, .. } = snapshot;
    let mut harm: Vec<String> = snapshot.lost_data.iter().map(|node| format!("{node} LOST ITS DATA")).collect();
    if !snapshot.down.is_empty() {
        let left = if snapshot.down.len() == 1 { "was left" } else { "were left" };
        harm.push(format!("{} {left} DOWN", names(&snapshot.down)));
    }
    let subject = match (harm.is_empty(), progress.state().word()) {
        (false, state) => format!("{cluster}: {}: {what} has ended ({state})", harm.join(" and ")),
        (true, "failed") => format!("{cluster}: {what} FAILED; all nodes are running"),
        (true, "completed") => format!("{cluster}: {what} has completed"),
        (true, state) => format!("{cluster}: {what} was {state}"),
    };
    let subject = match progress.warnings.len() {
        0 => subject,
        warnings => format!("{subject}, with {}", count(warnings, "warning")),
    };
    lines.push(format!("{}.", progress.headline()));
    lines.extend(progress.not_undone_in_words().map(|line| format!("Rollback: {line}.")));
    lines.extend(progress.warnings.iter().map(|warning| format!("Warning: {}.", warning.message)));
    lines.extend(progress.writes_in_words().map(|line| format!("Writes: {line}.")));
    let reason = progress.reasons.first();
    let code = progress.code.clone().or_else(|| reason.map(|reason| reason.code.clone()));
    let remedy = progress.remedy.clone().or_else(|| reason.map(|reason| reason.remedy.clone()));
    let remedy = remedy.or_else(|| snapshot.notices.iter().find(|n| n.severity == Severity::Alert)?.remedy.clone());
    let found = reason.map(|reason| reason.found.clone());
    if let Some(code) = &code {
        let found = found.as_ref().map(|found| format!(": {found}")).unwrap_or_default();
        lines.push(format!("Cause: {code}{found}"));
    }
    if !snapshot.down.is_empty() {
        lines.push("Restore the node first: the update has ended, so no worker will start it.".to_owned());
    }
    lines.extend(remedy.as_ref().map(|remedy| format!("What to do: {remedy}")));
    lines.extend(notes(snapshot));
    if let Some(drift) = &progress.drift {
        lines.push(format!("Drift: {}", drift.message));
        lines.extend(drift.nodes.iter().map(ToString::to_string));
    }
    Wording { subject, lines, code, found, remedy, command: status }
}

//! Builds the content of a notification. Every channel gets the same message and converts it to its own format.

use serde::Serialize;
use uuid::Uuid;

use super::checkpoint::{Checkpoint, Due, incident};
use super::recovery::Subject;
use super::snapshot::{Down, Snapshot};
use crate::domain::ids::{ClusterName, NodeName, UpdateId, WorkerName};
use crate::domain::reason;
use crate::domain::reason::STORE_AWAY;
use crate::domain::words::count;
use crate::event::Operation;
use crate::lifecycle::state::round_ms;
use crate::update::Warning;
use crate::views::drift::Drift;
use crate::views::final_incident::FinalIncident;
use crate::views::notice::{Notice, Severity};
use crate::views::status::is_of_the_cluster;
use crate::views::steps::{self, Step};
use crate::views::task_failure::TaskFailure;
use crate::views::update_state::UpdateState;
use crate::views::{Audience, Suggestion, Text, plain, short_seconds};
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
pub struct Message {
    /// The idempotency key. It is unique to this message, and stays the same when the message is redelivered.
    pub id: Uuid,
    /// `started`, `needsPerson`, `goesOn`, `ended` or `booking`.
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
    pub warnings: Vec<Warning<Text>>,
    /// Everything that `status` reports about the cluster and the update, most urgent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
    /// What to do, in order.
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
pub(super) struct Wording {
    pub subject: String,
    pub lines: Vec<String>,
    pub code: Option<String>,
    pub found: Option<String>,
    pub remedy: Option<String>,
    pub command: String,
}

impl Wording {
    /// The wording of a message that reports no problem.
    pub fn informational(subject: String, lines: Vec<String>, update: UpdateId) -> Self {
        Self { subject, lines, code: None, found: None, remedy: None, command: status_command(update) }
    }
}

/// The incident that a message opens, and the incidents that it resolves.
struct Incidents {
    opens: Option<Uuid>,
    closes: Vec<Uuid>,
}

impl Incidents {
    fn incident_action(&self) -> Option<Incident> {
        if self.opens.is_some() {
            Some(Incident::Trigger)
        } else if !self.closes.is_empty() {
            Some(Incident::Resolve)
        } else {
            None
        }
    }
}

impl Message {
    /// Builds the message that is due for a channel with this checkpoint.
    pub(super) fn of(due: Due, snapshot: &Snapshot, checkpoint: &Checkpoint, at: jiff::Timestamp) -> Self {
        let Wording { subject, lines: body, code, found, remedy, command } = wording(due, snapshot, checkpoint, at);
        let task_failure = match due {
            Due::NeedsPerson | Due::Ended => snapshot.progress.task_failure.clone(),
            Due::Started | Due::GoesOn | Due::TookOver => None,
        };

        let mut lines = task_failure.as_ref().map(failure_lines).unwrap_or_default();
        lines.extend(body);
        lines.push(context_line(snapshot));
        let lines: Vec<String> = lines.iter().map(|line| sanitize(line)).collect();

        let incidents = incidents(due, snapshot, checkpoint);
        Self {
            id: message_id(due, snapshot, checkpoint),
            moment: due.occasion().name(),
            incident: incidents.incident_action(),
            opens: incidents.opens,
            closes: incidents.closes,
            subject: sanitize(&subject),
            text: full_text(&lines, &command),
            cluster: snapshot.cluster.clone(),
            update: snapshot.update,
            operation: snapshot.progress.operation().cloned(),
            task_failure,
            warnings: snapshot.progress.warnings.clone(),
            notices: snapshot.notices.clone(),
            steps: snapshot.steps.clone(),
            drift: if due == Due::Ended { snapshot.progress.drift.clone() } else { None },
            verdict: snapshot.progress.verdict.name(),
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
    pub(super) fn standalone(cluster: ClusterName, about: &str, content: Wording, at: jiff::Timestamp) -> Self {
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
            command: event.command(cluster).to_string(),
        };
        let about = format!("{cluster}\n{}\n{}\n{:?}", event.instance, event.code, event.not_before);
        Self::standalone(cluster.clone(), &about, content, at)
    }

    /// Builds the last alert of a worker that the event store no longer lets work.
    pub(super) fn worker_exit(cluster: &ClusterName, worker: &WorkerName, cause: &str, at: jiff::Timestamp) -> Self {
        let content = Wording {
            subject: format!("{cluster}: worker {worker} exits, because the event store refuses it"),
            lines: vec![
                format!("Cause: {cause}"),
                "Without a worker, no booking starts and no alert is sent.".to_owned(),
            ],
            code: Some(reason::NO_WORKER.to_owned()),
            found: Some(cause.to_owned()),
            remedy: Some("repair its login, and start it again".to_owned()),
            command: "esdb-rollout doctor".to_owned(),
        };
        let message = Self::standalone(cluster.clone(), &format!("{cluster}\n{worker}\n{at}"), content, at);
        Self { incident: Some(Incident::Trigger), opens: Some(message.id), worker: Some(worker.clone()), ..message }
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

fn message_id(due: Due, snapshot: &Snapshot, checkpoint: &Checkpoint) -> Uuid {
    let key = match (due, &snapshot.problem) {
        (Due::NeedsPerson, Some(problem)) => problem.key.as_str(),
        _ => "",
    };
    let took_over = match (due, &snapshot.took_over) {
        (Due::TookOver, Some(takeover)) => Some(takeover.revision.0),
        _ => None,
    };

    let identity = format!("{}\n{due:?}\n{}\n{key}\n{took_over:?}", snapshot.update, checkpoint.troubles_over);
    Uuid::new_v5(&NAMESPACE, identity.as_bytes())
}

fn incidents(due: Due, snapshot: &Snapshot, checkpoint: &Checkpoint) -> Incidents {
    let incident_of = |key: &str| match &checkpoint.trouble {
        Some(trouble) => trouble.incident(snapshot.update, key),
        None => incident(snapshot.update, key),
    };
    let all_open = || checkpoint.trouble.as_ref().map(|trouble| trouble.incidents(snapshot.update)).unwrap_or_default();

    let opens = match due {
        Due::NeedsPerson => snapshot.problem.as_ref().map(|problem| incident_of(&problem.key)),
        // Ending with an unresolved problem opens a new incident, because no worker is handling it any more.
        Due::Ended => snapshot.findings.alert_key.map(incident_of),
        Due::Started | Due::GoesOn | Due::TookOver => None,
    };

    let mut closes = match due {
        Due::Ended => all_open(),
        Due::GoesOn if checkpoint.is_all_clear(snapshot) => all_open(),
        Due::GoesOn => checkpoint.resolved(snapshot).map(incident_of).collect(),
        Due::Started | Due::NeedsPerson | Due::TookOver => Vec::new(),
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
    Incidents { opens, closes }
}

/// Names the cluster, the operation, its requester and its worker.
fn context_line(snapshot: &Snapshot) -> String {
    let Snapshot { cluster, progress, .. } = snapshot;
    let by = progress.by.as_ref().map(|by| format!(", requested by {by}")).unwrap_or_default();
    let why = progress.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    let worker = progress.worker.as_ref().map(|worker| format!("; worker {worker}")).unwrap_or_default();
    format!("Cluster {cluster}, {}{by}{why}{worker}.", progress.what())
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

fn down_lines(snapshot: &Snapshot, at: jiff::Timestamp) -> Vec<String> {
    snapshot.down.iter().map(|down| down_line(down, at)).collect()
}

fn status_command(update: UpdateId) -> String {
    Suggestion::Status(update).to_string()
}

fn wording(due: Due, snapshot: &Snapshot, checkpoint: &Checkpoint, at: jiff::Timestamp) -> Wording {
    match (due, &snapshot.problem) {
        (Due::Started, _) => started(snapshot),
        (Due::NeedsPerson, Some(problem)) => alert(snapshot, problem, at),
        (Due::GoesOn, _) | (Due::NeedsPerson, None) => recovered(snapshot, checkpoint),
        (Due::TookOver, _) => took_over(snapshot, at),
        (Due::Ended, _) => ended(snapshot, at),
    }
}

fn started(snapshot: &Snapshot) -> Wording {
    let Snapshot { update, cluster, what, progress, .. } = snapshot;
    let order: Vec<&str> = progress.nodes.iter().map(|node| NodeName::as_str(&node.name)).collect();
    let nodes = format!("Nodes are updated one at a time: {}.", order.join(", "));
    Wording::informational(format!("{cluster}: {what} has started"), vec![nodes], *update)
}

fn alert(snapshot: &Snapshot, problem: &Notice, at: jiff::Timestamp) -> Wording {
    let Snapshot { update, cluster, what, .. } = snapshot;
    let Notice { code, message, remedy, .. } = problem;

    let is_outage = code == STORE_AWAY
        || is_of_the_cluster(code)
        || snapshot.down.iter().any(|down| Some(&down.node) == problem.node.as_ref());
    let subject = match &problem.title {
        Some(title) if is_outage => format!("{cluster}: {title}; {what} needs attention"),
        Some(_) | None => format!("{cluster}: {what} needs attention: {code}"),
    };

    let mut lines = down_lines(snapshot, at);
    lines.push(format!("Cause: {code}: {message}"));
    if !problem.in_steps
        && let Some(remedy) = remedy
    {
        lines.push(format!("What to do: {remedy}"));
    }
    lines.extend(step_lines(snapshot));
    lines.extend(notes(snapshot));

    let skips_a_safeguard = snapshot.steps.iter().any(|step| step.is_alternative && step.command == problem.command);
    let command = if skips_a_safeguard { steps::next_command(&snapshot.steps) } else { problem.command.as_deref() };
    Wording {
        subject,
        lines,
        code: Some(code.clone()),
        found: Some(message.to_string()),
        remedy: remedy.as_deref().map(str::to_owned),
        command: command.map_or_else(|| status_command(*update), str::to_owned),
    }
}

fn recovered(snapshot: &Snapshot, checkpoint: &Checkpoint) -> Wording {
    let mut lines = Vec::new();
    if let Some(line) = what_remains(snapshot, checkpoint) {
        lines.push(line);
    }
    lines.extend(step_lines(snapshot));
    lines.extend(notes(snapshot));
    Wording::informational(recovered_subject(snapshot, checkpoint), lines, snapshot.update)
}

fn recovered_subject(snapshot: &Snapshot, checkpoint: &Checkpoint) -> String {
    let Snapshot { cluster, what, progress, .. } = snapshot;
    let resolved = Vec::from_iter(checkpoint.resolved(snapshot).map(Subject::of));
    let but = still_down(snapshot).map(|clause| format!(", but {clause}")).unwrap_or_default();
    if !resolved.contains(&Subject::Update) {
        let mut back = Vec::from_iter(resolved.iter().filter_map(Subject::name));
        for repaired in checkpoint.repaired(snapshot).flat_map(FinalIncident::subjects) {
            if !back.contains(&repaired) {
                back.push(repaired);
            }
        }
        return format!("{cluster}: {} {} back{but}", back.join(" and "), if back.len() == 1 { "is" } else { "are" });
    }

    if snapshot.ended.is_some() {
        format!("{cluster}: the event store is available again{but}")
    } else if snapshot.problem.is_some() {
        format!("{cluster}: the event store is available again, and {what} still needs attention")
    } else if progress.state() != UpdateState::Running {
        format!("{cluster}: the problem is over, and {what} is still {}", progress.state().word())
    } else {
        format!("{cluster}: {what} is running again")
    }
}

/// The nodes that are down after an update's end. An unfinished update has an alert for each.
fn still_down(snapshot: &Snapshot) -> Option<String> {
    snapshot.ended?;

    let polled = snapshot.polled_down.iter().map(|node| format!("{node} is DOWN"));
    let unconfirmed = snapshot.down.iter().filter(|down| !snapshot.polled_down.contains(&down.node));
    let recorded = unconfirmed.map(|down| format!("{} was DOWN as last recorded", down.node));
    let clauses = Vec::from_iter(polled.chain(recorded));
    (!clauses.is_empty()).then(|| clauses.join(" and "))
}

/// What is left to do after a recovery. `None` if the snapshot's steps say that.
fn what_remains(snapshot: &Snapshot, checkpoint: &Checkpoint) -> Option<String> {
    if let Some(problem) = &snapshot.problem {
        return Some(format!("The update still needs attention: {}: {}", problem.code, problem.message));
    }
    if snapshot.ended.is_some() {
        let down = still_down(snapshot).map(|clause| format!("{clause}. ")).unwrap_or_default();
        let state = snapshot.progress.state().word();
        return Some(format!("{down}The update has ended ({state}), so check the status for what is left to do."));
    }
    if !snapshot.steps.is_empty() {
        return None;
    }

    // Only a pause by `apply` has no step while the node is out of service.
    if snapshot.pause.is_some() {
        return Some(format!(
            "Next: `apply` is bringing its node back, and then pauses the update. To continue it: {}",
            Suggestion::Continue(snapshot.update)
        ));
    }

    let is_observed = snapshot.evidence.is_healthy(&Subject::Update)
        && snapshot.notices.iter().all(|notice| notice.code != reason::NODE_UNREACHABLE);
    if is_observed && checkpoint.is_all_clear(snapshot) {
        Some("No further action is required.".to_owned())
    } else {
        Some("It is not yet known whether everything else is healthy, so check the status.".to_owned())
    }
}

fn took_over(snapshot: &Snapshot, at: jiff::Timestamp) -> Wording {
    let Snapshot { update, cluster, what, progress, .. } = snapshot;
    let from = snapshot.took_over.as_ref().map_or("(unknown)", |takeover| takeover.from.as_str());
    let by = progress.worker.as_ref().map_or("(unknown)", |worker| worker.as_str());
    let subject = format!("{cluster}: worker {by} took over {what} from unresponsive worker {from}");

    let mut lines = down_lines(snapshot, at);
    lines.push(format!("Worker {from} stopped sending heartbeats during the update. Worker {by} took over."));
    if snapshot.took_over.as_ref().is_some_and(|takeover| !takeover.is_from_apply()) {
        lines.push(format!(
            "What to do: restart {from}. Until then, there may be no worker left to take over from {by}."
        ));
    }
    lines.extend(step_lines(snapshot));
    Wording::informational(subject, lines, *update)
}

/// The lines for the notices that need no action, such as a past outage or a suspended group.
fn notes(snapshot: &Snapshot) -> Vec<String> {
    let all: Vec<&Notice> = snapshot.notices.iter().filter(|notice| notice.severity == Severity::Info).collect();
    let shown = &all[all.len().saturating_sub(NOTES_MAX)..];
    shown.iter().map(|notice| format!("Note: {}.", notice.message)).collect()
}

fn ended(snapshot: &Snapshot, at: jiff::Timestamp) -> Wording {
    let progress = &snapshot.progress;
    let reason = progress.reasons.first();
    let code = progress.code.clone().or_else(|| reason.map(|reason| reason.code.clone()));
    let found = reason.map(|reason| reason.found.clone());
    let remedy = ended_remedy(snapshot);

    let mut lines = down_lines(snapshot, at);
    lines.push(format!("{}.", progress.headline()));
    if let Some(line) = progress.not_undone_in_words() {
        lines.push(format!("Rollback: {line}."));
    }
    lines.extend(progress.warnings.iter().map(|warning| format!("Warning: {}.", warning.message)));
    if let Some(line) = progress.writes_in_words() {
        lines.push(format!("Writes: {line}."));
    }

    if let Some(code) = &code {
        let found = found.as_ref().map(|found| format!(": {found}")).unwrap_or_default();
        lines.push(format!("Cause: {code}{found}"));
    }
    if !snapshot.down.is_empty() {
        lines.push("Restore the node first: the update has ended, so no worker will start it.".to_owned());
    }
    if let Some(remedy) = &remedy {
        lines.push(format!("What to do: {remedy}"));
    }

    lines.extend(notes(snapshot));
    if let Some(drift) = progress.drift_to_correct() {
        lines.push(format!("Drift: {}", drift.message));
        lines.extend(drift.nodes.iter().map(ToString::to_string));
    }

    Wording { subject: ended_subject(snapshot), lines, code, found, remedy, command: status_command(snapshot.update) }
}

fn ended_subject(snapshot: &Snapshot) -> String {
    let Snapshot { cluster, what, progress, .. } = snapshot;
    let mut harm: Vec<String> = snapshot.lost_data.iter().map(|node| format!("{node} LOST ITS DATA")).collect();
    if !snapshot.down.is_empty() {
        let left = if snapshot.down.len() == 1 { "was left" } else { "were left" };
        harm.push(format!("{} {left} DOWN", names(&snapshot.down)));
    }

    let subject = match progress.state().word() {
        state if !harm.is_empty() => format!("{cluster}: {}: {what} has ended ({state})", harm.join(" and ")),
        "failed" => format!("{cluster}: {what} FAILED, with all nodes running"),
        "completed" => format!("{cluster}: {what} has completed"),
        state => format!("{cluster}: {what} was {state}"),
    };
    match progress.warnings.len() {
        0 => subject,
        warnings => format!("{subject}, with {}", count(warnings, "warning")),
    }
}

fn ended_remedy(snapshot: &Snapshot) -> Option<String> {
    if let Some(remedy) = &snapshot.progress.remedy {
        return Some(remedy.to_string());
    }
    if let Some(reason) = snapshot.progress.reasons.first() {
        return Some(reason.remedy.clone());
    }
    let first_alert = snapshot.notices.iter().find(|notice| notice.severity == Severity::Alert)?;
    first_alert.remedy.as_deref().map(str::to_owned)
}

fn step_lines(snapshot: &Snapshot) -> Vec<String> {
    let audience = Audience::default();
    steps::lines(&snapshot.steps, &audience).iter().map(|line| audience.line(line)).collect()
}

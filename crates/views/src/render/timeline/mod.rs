//! The rows of `history` and `watch`: one line per event.

mod features;

use std::fmt;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::domain::catch_up::DataKept;
use crate::domain::ids::{InstanceType, NodeName, Revision};
use crate::domain::reason::{INSTANCE_NOT_RUNNING, INTERRUPTED, NODE_ANSWERS, NOT_BEGUN, OUTCOME_UNKNOWN, PUT_OFF};
use crate::domain::words::count;
use crate::event::*;
use crate::lifecycle::state::{Body, Recorded};
use crate::recorded::old_streams::ec2_message_by_text;
use crate::recorded::origins;
use crate::recorded::why::Why;
use crate::text;
use crate::text::attribution::Attribution;
use crate::text::audience::Audience;
use crate::text::gate::gate_name;
use crate::text::line::Text;
use crate::text::operation::{change_noun, options, preposition, request_options};
use crate::text::screen::Screen;
use crate::text::{names, plain, short_seconds};
use crate::update::{History, describe_foreign_change};

/// The row for one event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// When the event was written.
    pub at: jiff::Timestamp,
    /// The event's revision.
    pub revision: Revision,
    /// The stored event type.
    pub type_name: String,
    /// The node that the event is about.
    pub node: Option<NodeName>,
    /// A short summary of the event's other fields.
    pub essence: String,
}

impl Line {
    /// The row for an event of `history`, in a log. It has an origin only where that does not confirm a name.
    pub fn in_history(recorded: &Recorded, history: &History) -> Self {
        let who = origins::of_event(recorded, history.recorded()).and_then(Attribution::if_different);
        Self::naming(who, recorded, history, &TimeZone::UTC)
    }

    /// The row for an event of `history`, with the whole origin if the event should have one.
    pub fn with_origin(recorded: &Recorded, history: &History, zone: &TimeZone) -> Self {
        let attribution = origins::of_event(recorded, history.recorded());
        let is_command = recorded.event().is_some_and(|event| event.kind() == Kind::Command);
        if is_command {
            return Self::naming(attribution.map(Attribution::full), recorded, history, zone);
        }

        let mut line = Self::naming(attribution.and_then(Attribution::if_unconfirmed), recorded, history, zone);
        let writer = Attribution { by: None, origin: recorded.origin.as_deref() };
        match &recorded.body {
            Body::Event(event) if matches!(**event, Event::WorkerAssigned(_)) => {
                line.essence += &format!(", run by {}", writer.full());
            }
            Body::Unreadable { .. } | Body::Newer { .. } if writer.origin.is_some() => {
                line.essence += &format!("; by {}", writer.full());
            }
            _ => {}
        }
        line
    }

    /// The row, with `who` instead of the event's `by`.
    fn naming(who: Option<String>, recorded: &Recorded, history: &History, zone: &TimeZone) -> Self {
        let (type_name, node, essence) = match &recorded.body {
            Body::Event(event) => {
                let renamed = who.map(|who| with_by(event, who));
                let essence = essence_in_history(recorded.revision, renamed.as_ref().unwrap_or(event), history, zone);
                (event.type_name().to_owned(), event.node().cloned(), essence)
            }
            Body::Unreadable { type_name, problem } => (type_name.clone(), None, format!("unreadable: {problem}")),
            Body::Newer { type_name } => {
                (type_name.clone(), None, "written by a newer version of esdb-rollout".to_owned())
            }
        };
        Self { at: recorded.at, revision: recorded.revision, type_name, node, essence }
    }

    /// The columns before the details, in a log.
    fn prefix(&self) -> String {
        let at = self.at.strftime("%H:%M:%SZ");
        let node = self.node.as_ref().map_or("", NodeName::as_str);
        format!("{at}  {:>4}  {:<28}  {node:<10}  ", self.revision.0, self.type_name)
    }
}

fn with_by(event: &Event, who: String) -> Event {
    let mut event = event.clone();
    if let Event::UpdateRequested(UpdateRequested { by, .. })
    | Event::PauseRequested(PauseRequested { by, .. })
    | Event::ResumeRequested(ResumeRequested { by, .. })
    | Event::CancelRequested(CancelRequested { by, .. })
    | Event::RollbackRequested(RollbackRequested { by, .. })
    | Event::RetryRequested(RetryRequested { by, .. })
    | Event::ApprovalGranted(ApprovalGranted { by, .. })
    | Event::CheckWaived(CheckWaived { by, .. })
    | Event::UpdatePaused(UpdatePaused { by, .. })
    | Event::UpdateResumed(UpdateResumed { by, .. })
    | Event::UpdateCancelled(UpdateCancelled { by, .. }) = &mut event
    {
        *by = Some(who);
    }
    event
}

/// An event's details, which are a user's words if the event is a command, repeats one, or has an origin.
fn details(line: &Line, recorded: &Recorded) -> Text {
    let is_quoted = match &recorded.body {
        Body::Event(event) => match &**event {
            Event::UpdateRequested(_)
            | Event::PauseRequested(_)
            | Event::ResumeRequested(_)
            | Event::CancelRequested(_)
            | Event::RollbackRequested(_)
            | Event::RetryRequested(_)
            | Event::ApprovalGranted(_)
            | Event::CheckWaived(_)
            | Event::UpdateResumed(_)
            | Event::UpdateCancelled(_) => true,
            Event::UpdatePaused(paused) => paused.by.is_some(),
            _ => false,
        },
        Body::Unreadable { .. } | Body::Newer { .. } => false,
    };
    if is_quoted || recorded.origin.is_some() { Text::quoted(&line.essence) } else { Text::stored(&line.essence) }
}

/// An event as a line of a log, like the `Display` of its [`Line`].
pub fn log_line(recorded: &Recorded, history: &History) -> Text {
    let line = Line::in_history(recorded, history);
    if line.essence.is_empty() {
        line.to_string().into()
    } else {
        Text::from(line.prefix()).then(details(&line, recorded))
    }
}

/// Every event of an update. A terminal gets no revisions.
pub fn screen(history: &History, audience: &Audience) -> Screen {
    let mut titles = vec!["TIME", "NODE", "EVENT"];
    if !audience.is_brief {
        titles.insert(1, "REVISION");
    }
    let rows = history.recorded().iter().map(|recorded| (recorded.at, row(recorded, history, audience)));
    dated_table(&titles, &Vec::from_iter(rows), audience)
}

/// A table whose first column is a time. A terminal gets each date once, above its rows.
pub fn dated_table(titles: &[&str], rows: &[(Timestamp, Vec<Text>)], audience: &Audience) -> Screen {
    let table = |rows: &[(Timestamp, Vec<Text>)], format| {
        Screen::of_table(titles, rows.iter().map(|(at, cells)| [&[Text::time_as(*at, format)], &cells[..]].concat()))
    };
    if !audience.is_brief {
        return table(rows, "%F %TZ");
    }

    let date = |(at, _): &(Timestamp, _)| at.to_zoned_datetime(audience.zone()).strftime("%F %Z").to_string();
    let mut screen = Screen::default();
    for day in rows.chunk_by(|a, b| date(a) == date(b)) {
        screen.push(date(&day[0]));
        screen.append(table(day, "%T"));
    }
    screen
}

fn row(recorded: &Recorded, history: &History, audience: &Audience) -> Vec<Text> {
    let mut line = Line::with_origin(recorded, history, &audience.zone());
    // A cluster's id lists its members' addresses, and can be wider than a terminal unless it wraps between them.
    if let Some(Event::UpdateAccepted(accepted)) = recorded.event()
        && audience.is_brief
    {
        line.essence = line.essence.replace(&accepted.cluster_id, &accepted.cluster_id.replace(',', ", "));
    }

    let node = Text::from(line.node.as_ref().map_or("", NodeName::as_str));
    let separator = if line.essence.is_empty() { "" } else { ": " };
    let event = text!("{}{separator}{}", &line.type_name, details(&line, recorded));
    if audience.is_brief { vec![node, event] } else { vec![line.revision.to_string().into(), node, event] }
}

/// Uses fixed column widths that fit almost every event, so that rows can be printed as they arrive.
impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(plain(&(self.prefix() + &self.essence)).trim_end())
    }
}

/// Whether an operator has requested a pause with this reason.
fn is_requested(why: &Option<String>, history: &History) -> bool {
    crate::recorded::events(history.recorded())
        .any(|(_, event)| matches!(event, Event::PauseRequested(e) if e.why == *why))
}

fn by_and_why(by: &Option<String>, why: &Option<String>) -> String {
    match (by, why) {
        (Some(by), Some(why)) => format!("by {by}: {why}"),
        (Some(by), None) => format!("by {by}"),
        (None, Some(why)) => why.clone(),
        (None, None) => String::new(),
    }
}

fn join(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().filter(|p| !p.is_empty()).collect::<Vec<_>>().join(", ")
}

/// Formats an optional value, or returns an empty string.
fn optional<T>(of: &Option<T>, describe: impl Fn(&T) -> String) -> String {
    of.as_ref().map(describe).unwrap_or_default()
}

/// The outcome of a task, and its last line of output.
fn task_outcome(e: &TaskEnded) -> String {
    let how = match e.code.as_deref() {
        None => String::new(),
        Some(NOT_BEGUN) => "not started".to_owned(),
        Some(PUT_OFF) => "suspended".to_owned(),
        Some(OUTCOME_UNKNOWN | INTERRUPTED) => "outcome unknown".to_owned(),
        Some(code) => format!("FAILED: {code}"),
    };
    join([how, optional(&e.observed.last(), |line| line.what.clone())])
}

fn answers(answers: Revision, check: &Option<String>, by: &Option<String>, why: &Option<String>) -> String {
    join([format!("for revision {answers}"), optional(check, |c| format!("check {c}")), by_and_why(by, why)])
}

fn reasons(reasons: &[Reason]) -> String {
    reasons.iter().map(Reason::to_string).collect::<Vec<_>>().join("; ")
}

fn alternatives(types: &[InstanceType]) -> String {
    types.iter().map(InstanceType::as_str).collect::<Vec<_>>().join(" or ")
}

/// Appends the attempt number, except for the first attempt.
fn with_attempt(attempt: u32, what: String) -> String {
    join([what, if attempt > 1 { format!("attempt {attempt}") } else { String::new() }])
}

/// Formats an EC2 error code, with its message if there is one.
fn ec2_error(code: &str, message: Option<&str>) -> String {
    message.map_or_else(|| code.to_owned(), |message| format!("{code}: {message}"))
}

fn start_failed(e: &InstanceStartFailed, ec2_message: Option<&str>) -> String {
    format!("{} as {}: {}", e.instance, e.instance_type, ec2_error(&e.code, ec2_message))
}

fn rebooted(e: &InstanceRebooted, ec2_message: Option<&str>) -> String {
    let outcome = optional(&e.code, |code| match code.as_str() {
        NODE_ANSWERS => "not rebooted: the node is responding again".to_owned(),
        INSTANCE_NOT_RUNNING => "not rebooted: the instance is not running".to_owned(),
        code => format!("rejected by EC2: {}", ec2_error(code, ec2_message)),
    });
    join([e.instance.to_string(), outcome])
}

fn recovery_start(used: bool) -> String {
    if used { "recovery start".into() } else { String::new() }
}

fn request(e: &UpdateRequested, zone: &TimeZone) -> String {
    let spec = &e.spec;
    join([
        format!("{} {} {}", change_noun(spec), preposition(&spec.operation), e.cluster),
        optional(&e.target_instance_type, |t| format!("to {t}")),
        optional(&e.nodes, |nodes| format!("nodes {}", names(nodes))),
        optional(&e.not_before, |start| format!("booked for {}", exact_time(*start, zone))),
        join(options(spec)),
        join(request_options(e)),
        by_and_why(&e.by, &e.why),
    ])
}

/// A time within an event's details.
pub fn exact_time(at: Timestamp, zone: &TimeZone) -> String {
    let format = if *zone == TimeZone::UTC { "%FT%TZ" } else { "%F %T %Z" };
    at.to_zoned_datetime(zone.clone()).strftime(format).to_string()
}

fn caught_up(e: &CaughtUp) -> String {
    let data = match e.data_kept.kept {
        DataKept::Yes => "data kept".to_owned(),
        DataKept::No => format!("DATA LOST: {}", e.data_kept.how),
        DataKept::Unknown => format!("DATA POSSIBLY LOST: {}", e.data_kept.how),
    };
    format!("{}, lag {:.1}s, index lag {:.1}s, {data}", e.state, e.delay_seconds, e.index_delay_seconds)
}

/// Summarises the end of an update. `what` comes last because it may end with a command to copy.
fn end(what: String, seconds: f64, elections: u32, not_running: &[NodeName]) -> String {
    let down = if not_running.is_empty() { String::new() } else { format!("NOT RUNNING: {}", names(not_running)) };
    let took = join([format!("after {}", short_seconds(seconds)), count(elections as usize, "election")]);
    [took, down, what].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ")
}

/// Like [`essence`], with what only the other events show.
fn essence_in_history(revision: Revision, event: &Event, history: &History, zone: &TimeZone) -> String {
    match event {
        Event::UpdateRequested(e) if revision != Revision(0) => {
            join([format!("another request for {}", e.cluster), by_and_why(&e.by, &e.why)])
        }
        // Otherwise it would read like the worker's own pause for an external change.
        Event::UpdatePaused(e) if e.by.is_none() && e.why.is_some() && is_requested(&e.why, history) => {
            by_and_why(&Some("an unknown user".to_owned()), &e.why)
        }
        Event::TaskEnded(e @ TaskEnded { result: Some(result), .. }) => {
            features::task_ended(e, result, features::declares_a_restart(revision, history))
        }
        _ => essence(event, zone),
    }
}

/// The details of a row: a short summary of the event, without its type and node.
pub fn essence(event: &Event, zone: &TimeZone) -> String {
    match event.low_priority_leader() {
        Some(leader) => join([summary(event, zone), features::low_priority(leader)]),
        None => summary(event, zone),
    }
}

fn summary(event: &Event, zone: &TimeZone) -> String {
    match event {
        Event::UpdateRequested(e) => request(e, zone),
        Event::PauseRequested(e) => by_and_why(&e.by, &e.why),
        Event::ResumeRequested(e) => by_and_why(&e.by, &e.why),
        Event::CancelRequested(e) => {
            join([optional(&e.superseded_by, |other| format!("superseded by {other}")), by_and_why(&e.by, &e.why)])
        }
        Event::RollbackRequested(e) => by_and_why(&e.by, &e.why),
        Event::RetryRequested(e) => answers(e.answers, &e.check, &e.by, &e.why),
        Event::ApprovalGranted(e) => answers(e.answers, &e.check, &e.by, &e.why),
        Event::CheckWaived(e) => answers(e.answers, &e.check, &e.by, &e.why),
        Event::WorkerAssigned(e) => {
            let because = match e.reason {
                AssignedBecause::Admitted => "first lease holder",
                AssignedBecause::Silent => "took over after the previous lease expired",
                AssignedBecause::HandedOver => "took over after the previous worker released the lease",
            };
            format!("{}, {because}", e.worker)
        }
        Event::UpdateAccepted(e) => features::accepted(e),
        Event::UpdateRejected(e) => reasons(&e.reasons),
        Event::UpdatePlanned(e) => {
            let voters = count(e.voters.0 as usize, "voter");
            let nodes = count(e.members.len(), "node");
            format!("{nodes} ({voters}), order: {}{}", names(&e.order), optional(&e.details, features::plan_details))
        }
        Event::CommandRefused(e) => {
            format!("{} at revision {}: {}", e.command.type_name, e.command.revision, reasons(&e.reasons))
        }
        Event::NodeSelected(e) => format!("{}: {}", e.role, e.because),
        Event::NodeSkipped(e) => format!("{}: {}", e.role, e.because),
        Event::PriorityLoweringRequested(e) => with_attempt(e.attempt, format!("{} → {}", e.original, e.priority)),
        Event::PriorityLowered(e) => format!("{} → {}", e.original, e.priority),
        Event::ResignationRequested(e) => with_attempt(e.attempt, String::new()),
        Event::LeadershipTransferred(e) => format!("new leader {}, epoch {}", e.new_leader, e.epoch),
        Event::InstanceStopRequested(e) => {
            with_attempt(e.attempt, format!("{}, may be started as {}", e.instance, alternatives(&e.return_types)))
        }
        Event::InstanceStopped(e) => format!("{}, {}", e.instance, e.instance_type),
        Event::TypeModificationRequested(e) => with_attempt(e.attempt, format!("{} → {}", e.instance, e.instance_type)),
        Event::TypeModified(e) => {
            join([format!("{} is {}", e.instance, e.instance_type), recovery_start(e.return_ticket)])
        }
        Event::InstanceStartRequested(e) => with_attempt(e.attempt, format!("{} as {}", e.instance, e.instance_type)),
        Event::InstanceStarted(e) => {
            join([format!("{} as {}", e.instance, e.instance_type), recovery_start(e.return_ticket)])
        }
        Event::InstanceStartFailed(e) => {
            start_failed(e, e.ec2_message.as_deref().or_else(|| ec2_message_by_text(&e.code, &e.observed)))
        }
        Event::InstanceRebootRequested(e) => e.instance.to_string(),
        Event::InstanceRebooted(e) => {
            rebooted(e, e.ec2_message.as_deref().or_else(|| ec2_message_by_text(e.code.as_ref()?, &e.observed)))
        }
        Event::TaskStarted(e) => features::task_started(e),
        Event::TaskEnded(e @ TaskEnded { result: Some(result), .. }) => features::task_ended(e, result, false),
        Event::TaskEnded(e) => join([e.task.clone(), task_outcome(e)]),
        Event::CapacityRequested(e) => {
            let places = if e.places > 1 { format!(", {} reservations in total", e.places) } else { String::new() };
            format!("{} for {}{places}", e.instance_type, e.instance)
        }
        Event::CapacityReleaseRequested(e) => with_attempt(e.attempt, String::new()),
        Event::CapacityReleased(_) => "all reservations released".to_owned(),
        Event::TagRequested(e) => {
            let action = if e.remove { "remove tag from" } else { "add tag to" };
            with_attempt(e.attempt, format!("{action} {}", e.instance))
        }
        Event::Tagged(e) => e.instance.to_string(),
        Event::Untagged(e) => {
            join([e.instance.to_string(), optional(&e.code, |code| format!("possibly STILL TAGGED: {code}"))])
        }
        Event::NodeRejoined(e) => format!("{}, epoch {}", e.state, e.epoch),
        Event::CaughtUp(e) => join([caught_up(e), optional(&e.checked_license, features::license)]),
        Event::ForeignChangeSeen(e) => format!("{}: {}", e.what, describe_foreign_change(e)),
        Event::PriorityRestorationRequested(e) => with_attempt(e.attempt, format!("to {}", e.priority)),
        Event::PriorityRestored(e) => {
            let by = match e.by {
                RestoredBy::Call => "an API call",
                RestoredBy::Restart => "the restart",
            };
            format!("{}, restored by {by}", e.priority)
        }
        Event::NodeUpdated(e) => format!("{} after {}", e.instance_type, short_seconds(e.seconds.total)),
        Event::NodeRolledBack(e) => format!("running as {}; {}: {}", e.instance_type, e.code, e.remedy),
        Event::NodeFailed(e) => format!("{}; {}: {}", e.left_in, e.code, e.remedy),
        Event::StepDelayed(e) => Why::of_delay(e).what().as_str().to_owned(),
        Event::WritesProbed(e) => features::writes_probed(e),
        Event::ApprovalAwaited(e) => format!("{}: {}", e.gate, e.detail),
        Event::UpdatePaused(e) => by_and_why(&e.by, &e.why),
        Event::UpdateResumed(e) => by_and_why(&e.by, &e.why),
        Event::UpdateParked(e @ UpdateParked { gate: Some(gate), .. }) => {
            format!("at the {} gate: {}", gate_name(*gate), Why::of_parked(e).line().as_str())
        }
        Event::UpdateParked(e) => Why::of_parked(e).line().as_str().to_owned(),
        Event::UpdateCompleted(e) => {
            let left = e.nodes.iter().filter_map(|n| n.left_in.as_ref().map(|left| format!("{} {left}", n.node)));
            end(join(left), e.seconds, e.elections, &e.not_running)
        }
        Event::UpdateFailed(e) => end(format!("{}: {}", e.code, e.remedy), e.seconds, e.elections, &e.not_running),
        Event::UpdateCancelled(e) => end(by_and_why(&e.by, &e.why), e.seconds, e.elections, &e.not_running),
        Event::UpdateSuperseded(e) => {
            end(format!("superseded by {}", e.superseded_by), e.seconds, e.elections, &e.not_running)
        }
        Event::HookStarted(_)
        | Event::HookEnded(_)
        | Event::HookSkipped(_)
        | Event::HealthChanged(_)
        | Event::RestartAwaited(_)
        | Event::RestartSeen(_)
        | Event::RestartNotSeen(_)
        | Event::ScavengeRequested(_)
        | Event::ScavengeStarted(_)
        | Event::ScavengeEnded(_)
        | Event::TaskStopRequested(_)
        | Event::CapacityReserved(_)
        | Event::CanarySelected(_)
        | Event::LeaderMeasured(_)
        | Event::ElectionPriorityRequested(_)
        | Event::ElectionPriorityRestored(_)
        | Event::ElectionRequested(_)
        | Event::ElectionEnded(_)
        | Event::CanaryStarted(_)
        | Event::CanaryPassed(_)
        | Event::CanaryFailed(_)
        | Event::CanaryReplaced(_)
        | Event::FailoverFailed(_)
        | Event::PeerCallsDenied(_)
        | Event::PeerCallsAccepted(_)
        | Event::GroupObserved(_)
        | Event::GroupSuspendRequested(_)
        | Event::GroupSuspended(_)
        | Event::GroupSuspensionLifted(_)
        | Event::GroupResumeRequested(_)
        | Event::GroupResumed(_)
        | Event::GroupLeftSuspended(_)
        | Event::GroupSuspensionRestored(_)
        | Event::MemberDown(_)
        | Event::MemberUp(_)
        | Event::ReplicaLeftOut(_)
        | Event::QuorumLost(_)
        | Event::QuorumRestored(_) => features::essence(event, zone),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_history::HistoryBuilder;

    fn text(history: &[Recorded]) -> String {
        let folded = history.iter().cloned().collect();
        history.iter().map(|r| format!("{}\n", Line::in_history(r, &folded))).collect()
    }

    #[test]
    fn a_whole_update() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-1", Role::Leader).resign("esdb-1").change("esdb-1");
        builder.push(UpdateCompleted {
            seconds: 89.0,
            nodes: vec![],
            elections: 1,
            not_running: vec![],
            low_priority_leader: None,
            workloads: None,
        });
        assert_eq!(
            text(&builder.history),
            "\
00:00:00Z     0  UpdateRequested                           resize of prod, to m6i.xlarge, by ada: more memory
00:00:01Z     1  WorkerAssigned                            w1, first lease holder
00:00:02Z     2  UpdateAccepted                            cluster 10.0.1.11:2113
00:00:02Z     3  UpdatePlanned                             4 nodes (3 voters), order: esdb-4, esdb-2, esdb-3, esdb-1
00:00:03Z     4  NodeSelected                  esdb-1      Leader: next in order
00:00:03Z     5  PriorityLoweringRequested     esdb-1      3 → -1
00:00:05Z     6  PriorityLowered               esdb-1      3 → -1
00:00:05Z     7  ResignationRequested          esdb-1
00:00:07Z     8  LeadershipTransferred         esdb-1      new leader esdb-2, epoch 7
00:00:08Z     9  InstanceStopRequested         esdb-1      i-01, may be started as m6i.xlarge or m6i.large
00:00:53Z    10  InstanceStopped               esdb-1      i-01, m6i.large
00:00:53Z    11  TypeModificationRequested     esdb-1      i-01 → m6i.xlarge
00:00:54Z    12  TypeModified                  esdb-1      i-01 is m6i.xlarge
00:00:54Z    13  InstanceStartRequested        esdb-1      i-01 as m6i.xlarge
00:01:19Z    14  InstanceStarted               esdb-1      i-01 as m6i.xlarge
00:01:22Z    15  NodeRejoined                  esdb-1      CatchingUp, epoch 7
00:01:30Z    16  CaughtUp                      esdb-1      Follower, lag 1.1s, index lag 1.2s, data kept
00:01:30Z    17  PriorityRestored              esdb-1      3, restored by the restart
00:01:30Z    18  NodeUpdated                   esdb-1      m6i.xlarge after 1m24s
00:01:30Z    19  UpdateCompleted                           after 1m29s, 1 election
"
        );
    }

    #[test]
    fn commands_and_unknown_events_get_rows() {
        let mut builder = HistoryBuilder::planned();
        let planned = builder.history.len();
        builder.push(PauseRequested { by: Some("ada".into()), why: Some("lunch\u{1b}[2J".into()) });
        builder.push(UpdatePaused { by: Some("ada".into()), why: None });
        builder.record(Body::Unreadable { type_name: "Nonsense".into(), problem: "no type of this contract".into() });
        builder.push(CommandRefused {
            command: CommandRef { type_name: "Nonsense".into(), revision: Revision(6) },
            reasons: vec![Reason {
                code: "unreadable".into(),
                found: "no type of this contract".into(),
                wanted: "a command of the contract, as JSON".into(),
                remedy: "append a corrected command".into(),
            }],
        });
        builder.record(Body::Newer { type_name: "NodeMoved".into() });
        assert_eq!(
            text(&builder.history[planned..]),
            "\
00:00:02Z     4  PauseRequested                            by ada: lunch
00:00:02Z     5  UpdatePaused                              by ada
00:00:02Z     6  Nonsense                                  unreadable: no type of this contract
00:00:02Z     7  CommandRefused                            Nonsense at revision 6: unreadable: no type of this contract; expected a command of the contract, as JSON; append a corrected command
00:00:02Z     8  NodeMoved                                 written by a newer version of esdb-rollout
"
        );
    }

    #[test]
    fn the_final_event_names_nodes_that_are_not_running() {
        let failed = UpdateFailed {
            code: "startFailed".into(),
            remedy: "start it by hand".into(),
            seconds: 700.0,
            nodes: vec![],
            elections: 0,
            not_running: vec!["esdb-2".into()],
            low_priority_leader: None,
            workloads: None,
        };
        assert_eq!(
            essence(&failed.into(), &TimeZone::UTC),
            "after 11m40s, 0 elections; NOT RUNNING: esdb-2; startFailed: start it by hand"
        );
    }
}

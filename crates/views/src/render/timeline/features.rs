//! History rows for the events and fields of features.

use super::{join, optional, with_attempt};
use crate::domain::ids::Revision;
use crate::domain::reason::{INTERRUPTED, OUTCOME_UNKNOWN};
use crate::domain::scavenge::reclaimed;
use crate::event::{
    CallDirection, CapacityReserved, CheckedLicense, ElectionPurpose, Event, Hook, HookEnded, LowPriorityLeader,
    Operation, Outcome, PlanDetails, StopReason, TaskEnded, TaskResult, TaskStarted, UpdateAccepted, WritesProbed,
};
use crate::lifecycle::state::Recorded;
use crate::recorded::canary::measurement;
use crate::recorded::drift::tools;
use crate::text::operation::{options, run_name, with_arguments};
use crate::text::short_seconds;
use crate::update::History;
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// The details for a feature's event.
pub(super) fn essence(event: &Event, zone: &TimeZone) -> String {
    let time = |at: Timestamp| at.to_zoned_datetime(zone.clone()).strftime("%T").to_string();
    match event {
        Event::HookStarted(e) => with_attempt(e.attempt, hook(e.hook, &e.command)),
        Event::HookEnded(e) => hook_ended(e),
        Event::HookSkipped(e) => format!("WARNING: {} was skipped: {}", e.hook.key(), e.reason),
        Event::HealthChanged(e) => {
            let health = if e.healthy { "healthy" } else { "UNHEALTHY" };
            format!("{}: {health}{}", hook(Hook::WhileOut, &e.command), reason_suffix(&e.reason))
        }
        Event::RestartAwaited(_) => "serving; only a later restart ends the wait".to_owned(),
        Event::RestartSeen(_) => "restarted: a new process is responding".to_owned(),
        Event::RestartNotSeen(e) => {
            format!("WARNING: no later restart within {} after {}; continuing", short_seconds(e.waited_seconds), e.task)
        }
        Event::ScavengeRequested(e) => run_name(e.step).to_owned(),
        Event::ScavengeStarted(e) => format!("scavenge {}", e.scavenge_id),
        Event::ScavengeEnded(e) => {
            let ended = format!("{} {}{}", run_name(e.step), outcome(e.outcome), reason_suffix(&e.reason));
            join([ended, optional(&e.bytes_freed, |bytes| reclaimed(*bytes))])
        }
        Event::TaskStopRequested(e) => {
            let reason = match e.reason {
                StopReason::TimeLimit => "the node timeout expired",
                _ => "the update is paused, ending, or outside its maintenance window",
            };
            with_attempt(e.attempt, format!("stop scavenge {}: {reason}", e.scavenge_id))
        }
        Event::CapacityReserved(e) => capacity(e),
        Event::CanarySelected(e) => format!("{} is tried as the leader", e.instance_type),
        Event::LeaderMeasured(e) if e.provisional => measurement(e),
        Event::LeaderMeasured(e) => format!("{} (measured for {})", measurement(e), short_seconds(e.seconds)),
        Event::ElectionPriorityRequested(e) if e.priority == e.original => {
            format!("restore priority {}", e.priority)
        }
        Event::ElectionPriorityRequested(e) => format!("priority {} → {}", e.original, e.priority),
        Event::ElectionPriorityRestored(e) => format!("priority {}", e.priority),
        Event::ElectionRequested(e) => {
            let wanted = match e.purpose {
                ElectionPurpose::Canary => "the canary",
                ElectionPurpose::Baseline => "a leader to compare the canary with",
                _ => "another leader",
            };
            with_attempt(e.attempt, format!("resign, to elect {wanted}"))
        }
        Event::ElectionEnded(e) if e.outcome == Outcome::Succeeded => {
            format!("is the leader{}", optional(&e.seconds, |seconds| format!(" after {seconds:.1} s")))
        }
        Event::ElectionEnded(e) => format!("no new leader{}", reason_suffix(&e.reason)),
        Event::CanaryStarted(e) => format!("leads in epoch {}", e.epoch),
        Event::CanaryPassed(_) => "stays the leader".to_owned(),
        Event::CanaryFailed(e) => format!("FAILED: {}", e.found),
        Event::CanaryReplaced(e) => format!("leads {:.1} s after the canary's failure", e.seconds),
        Event::FailoverFailed(e) => {
            format!("WARNING: restarted, and {} leads again; replication address {}", e.leader, e.replication)
        }
        Event::PeerCallsDenied(e) if e.direction == Some(CallDirection::Outgoing) => {
            "WARNING: is denied by its peers; all its calls to them have failed".to_owned()
        }
        Event::PeerCallsDenied(e) => {
            format!("WARNING: denies its peers' calls; {} keeps listing it as dead", e.peer)
        }
        Event::PeerCallsAccepted(e) if e.direction == Some(CallDirection::Outgoing) => {
            "its peers accept its calls".to_owned()
        }
        Event::PeerCallsAccepted(_) => "accepts its peers' calls".to_owned(),
        Event::GroupObserved(e) if e.suspended.is_empty() => group(&e.group, "nothing is suspended", &[]),
        Event::GroupObserved(e) => group(&e.group, "already suspended:", &e.suspended),
        Event::GroupSuspendRequested(e) => group(&e.group, "suspend", &e.processes),
        Event::GroupSuspended(e) => {
            group(&e.group, &format!("suspension {}{}", outcome(e.outcome), reason_suffix(&e.reason)), &[])
        }
        Event::GroupSuspensionLifted(e) => {
            format!("WARNING: {}", group(&e.group, "resumed outside this update:", &e.processes))
        }
        Event::GroupSuspensionRestored(e) => {
            let at = time(e.called_at);
            let result = outcome(e.outcome);
            group(
                &e.group,
                &format!("suspension without the event store at {at} {result}{}", reason_suffix(&e.reason)),
                &[],
            )
        }
        Event::GroupResumeRequested(e) => group(&e.group, "all members are healthy; resume", &e.processes),
        Event::GroupResumed(e) => {
            group(&e.group, &format!("resume {}{}", outcome(e.outcome), reason_suffix(&e.reason)), &[])
        }
        Event::GroupLeftSuspended(e) => {
            format!("WARNING: {}: {}", group(&e.group, "left suspended:", &e.processes), e.reason)
        }
        Event::MemberDown(e) => {
            // An instance that EC2 does not describe may be one that the update has stopped and given up.
            let instance = optional(&e.instance_state, |state| format!("not by this update, its instance is {state}"));
            let how = if e.flapping { "keeps going DOWN" } else { "DOWN" };
            join([format!("WARNING: {how} since {}", time(e.since)), instance])
        }
        Event::ReplicaLeftOut(e) if e.skipped => format!("it is {}, and is skipped", e.condition()),
        Event::ReplicaLeftOut(_) => "it is down, and the update continues without it".to_owned(),
        Event::MemberUp(e) => format!("up since {}", time(e.until)),
        Event::QuorumLost(e) => {
            format!("WARNING: NO QUORUM since {}; down: {}", time(e.since), crate::text::names(&e.nodes))
        }
        Event::QuorumRestored(e) => format!("a majority has had a leader since {}", time(e.until)),
        // `super::essence` has the other events.
        _ => String::new(),
    }
}

pub(super) fn accepted(e: &UpdateAccepted) -> String {
    let mut parts = Vec::new();
    if let Some(spec) = &e.spec {
        if spec.operation != Operation::Resize {
            parts.push(with_arguments(&spec.operation));
        }
        parts.extend(options(spec));
    }
    parts.push(format!("cluster {}", e.cluster_id));
    join(parts)
}

/// The hooks and the infrastructure code, as further clauses of a plan's row.
pub(super) fn plan_details(e: &PlanDetails) -> String {
    let all = [Hook::BeforeNode, Hook::WhileOut, Hook::AfterNode];
    let hooks = join(all.into_iter().filter_map(|kind| e.hooks.get(kind).map(|command| hook(kind, command))));
    let hooks = if hooks.is_empty() { hooks } else { format!("; hooks: {hooks}") };
    let tools = tools(&e.managed).map(|tools| format!("; managed by {tools}")).unwrap_or_default();
    format!("{hooks}{tools}")
}

pub(super) fn task_started(e: &TaskStarted) -> String {
    join([
        with_attempt(e.attempt, format!("{} on {}", e.task, e.instance)),
        optional(&e.timeout_seconds, |limit| format!("timeout {}", short_seconds(*limit))),
        optional(&e.restart, |restart| format!("restarts the {}", restart.kind.name())),
    ])
}

pub(super) fn license(checked: &CheckedLicense) -> String {
    checked.problem().map_or("license valid".to_owned(), |problem| format!("WARNING: {problem}"))
}

pub(super) fn writes_probed(e: &WritesProbed) -> String {
    let result = e.too_much().unwrap_or_else(|| e.writes.to_string());
    match e.interval {
        Some(interval) if interval.measured_from != interval.measured_until => {
            let seconds = interval.measured_until.duration_since(interval.measured_from).as_secs_f64();
            format!("{result} (measured for {})", short_seconds(seconds))
        }
        _ => result,
    }
}

pub(super) fn low_priority(leader: &LowPriorityLeader) -> String {
    format!("WARNING: leader {} has a lower priority than {}", leader.node, leader.preferred)
}

fn hook(hook: Hook, command: &str) -> String {
    format!("{} `{command}`", hook.key())
}

fn group(name: &str, what: &str, processes: &[String]) -> String {
    format!("Auto Scaling group {name}: {what} {}", processes.join(", ")).trim_end().to_owned()
}

fn reason_suffix(reason: &Option<String>) -> String {
    optional(reason, |reason| format!(": {reason}"))
}

fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Succeeded => "succeeded",
        Outcome::Failed => "FAILED",
        Outcome::Suspended => "suspended",
        Outcome::NotStarted => "not started",
        _ => "OUTCOME UNKNOWN",
    }
}

fn hook_ended(e: &HookEnded) -> String {
    let last_line = match e.output.last() {
        Some(line) if e.outcome != Outcome::Succeeded => line.clone(),
        _ => String::new(),
    };
    join([format!("{} {}{}", hook(e.hook, &e.command), outcome(e.outcome), reason_suffix(&e.reason)), last_line])
}

pub(super) fn task_ended(e: &TaskEnded, result: &TaskResult, declares_a_restart: bool) -> String {
    let detail = match (result.outcome, e.code.as_deref()) {
        (Outcome::Failed | Outcome::Unknown, Some(code)) if code != OUTCOME_UNKNOWN => format!(": {code}"),
        _ => String::new(),
    };
    let last_line = optional(&e.observed.last(), |line| line.what.clone());

    let restart = match (result.restart_pending, e.code.as_deref()) {
        // The command is run again without waiting for the restart.
        (Some(restart), Some(INTERRUPTED)) => format!("the {} may still restart", restart.kind.name()),
        (Some(restart), _) => {
            format!("waiting up to {} for the {} to restart", short_seconds(restart.wait_seconds), restart.kind.name())
        }
        // Either the command signalled that no restart is needed, or the restart has already happened.
        (None, _) if declares_a_restart && result.exit_code.is_some() => "no restart pending".to_owned(),
        (None, _) => String::new(),
    };

    let left_running = optional(&result.left_running, |id| format!("WARNING: scavenge {id} is left running"));
    join([format!("{} {}{detail}", e.task, outcome(result.outcome)), last_line, restart, left_running])
}

/// Whether the task that ended at this revision is a command that declares a restart.
pub(super) fn declares_a_restart(ended: Revision, history: &History) -> bool {
    let earlier = history.recorded().iter().rev().skip_while(|other| other.revision >= ended);
    let started = earlier.filter_map(Recorded::event).find_map(|event| match event {
        Event::TaskStarted(started) => Some(started),
        _ => None,
    });
    started.is_some_and(|started| started.restart.is_some())
}

fn capacity(e: &CapacityReserved) -> String {
    let result = match e.outcome {
        Outcome::Succeeded => "reserved",
        Outcome::Unknown => "possibly reserved",
        _ => "NOT RESERVED",
    };
    let id = optional(&e.reservation_id, |id| format!(" as {id}"));
    format!("{} {result}{id}{}", e.instance_type, reason_suffix(&e.reason))
}

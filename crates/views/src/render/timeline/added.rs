//! History rows for the event types and fields that were added after `Event` was released.

use super::{foreign_change, join, optional, rebooted, start_failed, with_attempt};
use crate::aggregate::{
    CapacityReserved, ElectionPurpose, Extension, History, Hook, HookEnded, Operation, Outcome, StopReason, TaskResult,
};
use crate::domain::ids::Revision;
use crate::domain::reason::{INTERRUPTED, OUTCOME_UNKNOWN};
use crate::domain::scavenge::reclaimed;
use crate::recorded::canary::measurement;
use crate::recorded::drift::tools;
use crate::text::gate::gate_name;
use crate::text::operation::{options, run_name, with_arguments};
use crate::text::short_seconds;
use crate::update::event::{Event, TaskEnded};

/// The details for an event of an added type.
pub(super) fn essence(extension: &Extension) -> String {
    match extension {
        Extension::HookStarted(e) => with_attempt(e.attempt, hook(e.hook, &e.command)),
        Extension::HookEnded(e) => hook_ended(e),
        Extension::HookSkipped(e) => format!("WARNING: {} was skipped: {}", e.hook.key(), e.reason),
        Extension::HealthChanged(e) => {
            let health = if e.healthy { "healthy" } else { "UNHEALTHY" };
            format!("{}: {health}{}", hook(Hook::WhileOut, &e.command), reason_suffix(&e.reason))
        }
        Extension::RestartAwaited(_) => "serving; only a later restart ends the wait".to_owned(),
        Extension::RestartSeen(_) => "restarted: a new process is responding".to_owned(),
        Extension::RestartNotSeen(e) => {
            format!("WARNING: no later restart within {} after {}; continuing", short_seconds(e.waited_seconds), e.task)
        }
        Extension::ScavengeRequested(e) => run_name(e.step).to_owned(),
        Extension::ScavengeStarted(e) => format!("scavenge {}", e.scavenge_id),
        Extension::ScavengeEnded(e) => {
            let ended = format!("{} {}{}", run_name(e.step), outcome(e.outcome), reason_suffix(&e.reason));
            join([ended, optional(&e.bytes_freed, |bytes| reclaimed(*bytes))])
        }
        Extension::TaskStopRequested(e) => {
            let reason = match e.reason {
                StopReason::TimeLimit => "the node timeout expired",
                _ => "the update is paused, ending, or outside its maintenance window",
            };
            with_attempt(e.attempt, format!("stop scavenge {}: {reason}", e.scavenge_id))
        }
        Extension::CapacityReserved(e) => capacity(e),
        Extension::CanarySelected(e) => format!("{} is tried as the leader", e.instance_type),
        Extension::LeaderMeasured(e) if e.provisional => measurement(e),
        Extension::LeaderMeasured(e) => format!("{} (measured for {})", measurement(e), short_seconds(e.seconds)),
        Extension::ElectionPriorityRequested(e) if e.priority == e.original => {
            format!("restore priority {}", e.priority)
        }
        Extension::ElectionPriorityRequested(e) => format!("priority {} → {}", e.original, e.priority),
        Extension::ElectionPriorityRestored(e) => format!("priority {}", e.priority),
        Extension::ElectionRequested(e) => {
            let wanted = match e.purpose {
                ElectionPurpose::Canary => "the canary",
                ElectionPurpose::Baseline => "a leader to compare the canary with",
                _ => "another leader",
            };
            with_attempt(e.attempt, format!("resign, to elect {wanted}"))
        }
        Extension::ElectionEnded(e) if e.outcome == Outcome::Succeeded => {
            format!("is the leader{}", optional(&e.seconds, |seconds| format!(" after {seconds:.1} s")))
        }
        Extension::ElectionEnded(e) => format!("no new leader{}", reason_suffix(&e.reason)),
        Extension::CanaryStarted(e) => format!("leads in epoch {}", e.epoch),
        Extension::CanaryPassed(_) => "stays the leader".to_owned(),
        Extension::CanaryFailed(e) => format!("FAILED: {}", e.found),
        Extension::CanaryReplaced(e) => format!("leads {:.1} s after the canary's failure", e.seconds),
        Extension::FailoverFailed(e) => {
            format!("WARNING: restarted, and {} leads again; replication address {}", e.leader, e.replication)
        }
        Extension::PeerCallsDenied(e) => {
            format!("WARNING: denies its peers' calls; {} keeps listing it as dead", e.peer)
        }
        Extension::PeerCallsAccepted(_) => "accepts its peers' calls".to_owned(),
        Extension::GroupObserved(e) if e.suspended.is_empty() => group(&e.group, "nothing is suspended", &[]),
        Extension::GroupObserved(e) => group(&e.group, "already suspended:", &e.suspended),
        Extension::GroupSuspendRequested(e) => group(&e.group, "suspend", &e.processes),
        Extension::GroupSuspended(e) => {
            group(&e.group, &format!("suspension {}{}", outcome(e.outcome), reason_suffix(&e.reason)), &[])
        }
        Extension::GroupSuspensionLifted(e) => {
            format!("WARNING: {}", group(&e.group, "resumed outside this update:", &e.processes))
        }
        Extension::GroupSuspensionRestored(e) => {
            let at = e.called_at.strftime("%T");
            let result = outcome(e.outcome);
            group(
                &e.group,
                &format!("suspension without the event store at {at} {result}{}", reason_suffix(&e.reason)),
                &[],
            )
        }
        Extension::GroupResumeRequested(e) => group(&e.group, "all members are healthy; resume", &e.processes),
        Extension::GroupResumed(e) => {
            group(&e.group, &format!("resume {}{}", outcome(e.outcome), reason_suffix(&e.reason)), &[])
        }
        Extension::GroupLeftSuspended(e) => {
            format!("WARNING: {}: {}", group(&e.group, "left suspended:", &e.processes), e.reason)
        }
        Extension::MemberDown(e) => {
            // An instance that EC2 does not describe may be one that the update has stopped and given up.
            let instance = optional(&e.instance_state, |state| format!("not by this update, its instance is {state}"));
            let how = if e.flapping { "keeps going DOWN" } else { "DOWN" };
            join([format!("WARNING: {how} since {}", e.since.strftime("%T")), instance])
        }
        Extension::ReplicaLeftOut(e) if e.skipped => format!("it is {}, and is skipped", e.condition()),
        Extension::ReplicaLeftOut(_) => "it is down, and the update continues without it".to_owned(),
        Extension::MemberUp(e) => format!("up since {}", e.until.strftime("%T")),
        Extension::QuorumLost(e) => {
            format!("WARNING: NO QUORUM since {}; down: {}", e.since.strftime("%T"), crate::text::names(&e.nodes))
        }
        Extension::QuorumRestored(e) => format!("a majority has had a leader since {}", e.until.strftime("%T")),
        // The other variants are fields added to released types, which `essence_with_fields` handles.
        _ => String::new(),
    }
}

/// The details for a released event with added fields.
pub(super) fn essence_with_fields(event: &Event, extension: &Extension) -> String {
    let released = || super::essence(event);
    match (event, extension) {
        (_, Extension::Accepted(e)) => {
            let mut parts = Vec::new();
            if e.spec.operation != Operation::Resize {
                parts.push(with_arguments(&e.spec.operation));
            }
            parts.extend(options(&e.spec));
            parts.push(released());
            join(parts)
        }
        (_, Extension::Planned(e)) => {
            let all = [Hook::BeforeNode, Hook::WhileOut, Hook::AfterNode];
            let hooks = join(all.into_iter().filter_map(|kind| e.hooks.get(kind).map(|command| hook(kind, command))));
            let hooks = if hooks.is_empty() { hooks } else { format!("; hooks: {hooks}") };
            let tools = tools(&e.managed).map(|tools| format!("; managed by {tools}")).unwrap_or_default();
            format!("{}{hooks}{tools}", released())
        }
        (_, Extension::TaskStarted(e)) => {
            let restart = optional(&e.restart, |restart| format!("restarts the {}", restart.kind.name()));
            join([
                released(),
                optional(&e.timeout_seconds, |limit| format!("timeout {}", short_seconds(*limit))),
                restart,
            ])
        }
        (Event::ForeignChangeSeen(e), Extension::Refused(_)) => foreign_change(e, Some(extension)),
        (Event::TaskEnded(e), Extension::TaskEnded(result)) => task_ended(e, result, false),
        (Event::InstanceStartFailed(e), Extension::StartFailed(why)) => start_failed(e, Some(&why.ec2_message)),
        (Event::InstanceRebooted(e), Extension::RebootRefused(why)) => rebooted(e, Some(&why.ec2_message)),
        (_, Extension::CaughtUp(checked)) => {
            let license = match checked.problem() {
                Some(problem) => format!("WARNING: {problem}"),
                None => "license valid".to_owned(),
            };
            join([released(), license])
        }
        (_, Extension::Parked(e)) => format!("at the {} gate: {}", gate_name(e.gate), released()),
        (_, Extension::Probed(interval)) if interval.measured_from == interval.measured_until => released(),
        (_, Extension::Probed(interval)) => {
            let seconds = interval.measured_until.duration_since(interval.measured_from).as_secs_f64();
            format!("{} (measured for {})", released(), short_seconds(seconds))
        }
        (_, Extension::Completed(end) | Extension::Failed(end) | Extension::Cancelled(end)) => {
            let leader = &end.low_priority_leader;
            let warning = format!("WARNING: leader {} has a lower priority than {}", leader.node, leader.preferred);
            join([released(), warning])
        }
        _ => released(),
    }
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
    let terms = earlier.filter_map(|other| history.extension(other.revision)).find_map(|extension| match extension {
        Extension::TaskStarted(fields) => Some(fields),
        _ => None,
    });
    terms.is_some_and(|terms| terms.restart.is_some())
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

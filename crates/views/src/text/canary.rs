//! Wording for a canary leader: what it waits for, what was measured, and its verdict.

use jiff::Timestamp;

use crate::aggregate::{Canary, CanarySpec, ElectionPurpose, History, LeaderMeasured, Update, resign_by_hand};
use crate::domain::disk::gigabytes;
use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::domain::writes::milliseconds;
use crate::plan::Fact;
use crate::status::notices::notice::{Notice, Severity};
use crate::status::why::Why;
use crate::update::event::{Event, PlannedMember, Role, UpdatePlanned};
use crate::update::limits::CANARY_RESIGNATIONS_MAX;
use crate::update::measurement::Measurement;
use crate::update::state::End;
use crate::{events, names, seconds_between, short_seconds};

/// The line of a plan.
pub(crate) fn planned(spec: CanarySpec) -> Fact {
    let time = short_seconds(spec.seconds);
    Fact::option("Canary", &format!("the first voter that has a new type leads for {time} before another is stopped"))
}

/// A plan's line about elections. Their winner is not certain, so their number is not either.
pub(crate) fn planned_elections() -> Fact {
    let text = format!(
        "pause for a few seconds at each election: up to {CANARY_RESIGNATIONS_MAX} to elect the canary, and as many \
         to replace it if it fails"
    );
    let sentence = format!(
        "Electing the canary takes up to {CANARY_RESIGNATIONS_MAX} leader elections, as does replacing it if it fails. \
         Each pauses writes for a few seconds."
    );
    Fact::new("Writes", &text, &sentence)
}

/// A plan's line about a canary that has a lower priority than another voter. Nothing ends its leadership if it passes.
pub(crate) fn low_priority(plan: &UpdatePlanned) -> Option<Fact> {
    let canary = expected_canary(plan)?;
    let voters = plan.members.iter().filter(|member| member.role != Role::ReadOnlyReplica);
    let preferred = voters.max_by_key(|member| member.priority)?;
    let moves_to_lower_priority = canary.role != Role::Leader && canary.priority < preferred.priority;
    if !moves_to_lower_priority {
        return None;
    }

    let text = format!(
        "will be the canary {}, even after the update, although its priority ({}) is lower than that of {} ({})",
        canary.node, canary.priority, preferred.node, preferred.priority
    );
    Some(Fact::new("The leader", &text, &format!("The leader {text}.")))
}

/// The voter that `Update::due_canary` selects if the update follows its plan.
fn expected_canary(plan: &UpdatePlanned) -> Option<&PlannedMember> {
    let voters = Vec::from_iter(plan.members.iter().filter(|member| member.role != Role::ReadOnlyReplica));
    let ordered = plan.order.iter().filter_map(|node| voters.iter().copied().find(|voter| voter.node == *node));
    let resized = Vec::from_iter(ordered.filter(|voter| voter.new_type != voter.old_type));

    // A voter that already has a target type is tried before any other is resized, and a follower before the leader.
    let has_a_target_type = |voter: &&PlannedMember| resized.iter().any(|other| other.new_type == voter.old_type);
    let ready = voters.iter().copied().filter(has_a_target_type).min_by_key(|voter| voter.role == Role::Leader);
    ready.or(resized.first().copied())
}

/// The seconds that are still to be measured, including the baseline. Zero after the verdict.
pub(crate) fn seconds_left(history: &History, now: Timestamp) -> f64 {
    let update = history.update();
    let Some(spec) = update.spec().canary else { return 0.0 };
    let period = spec.period().as_secs_f64();
    let Some(canary) = update.canary() else { return period + spec.seconds };
    if !canary.is_undecided() {
        return 0.0;
    }

    // A new worker has none of the previous one's writes, and starts the period again.
    let assigned = events(history.recorded()).rfind(|(_, event)| matches!(event, Event::WorkerAssigned(_)));
    let since = assigned.map_or(canary.measuring_since, |(recorded, _)| recorded.at.max(canary.measuring_since));
    // A period counts only once it is recorded, which a worker that has died never does.
    let unrecorded = seconds_between(since, now).min(period);

    match (&canary.baseline, &canary.started) {
        (_, Some(_)) => (spec.seconds - canary.measured_seconds - unrecorded).max(0.0),
        (Some(_), None) => (spec.seconds - canary.measured_seconds).max(0.0),
        (None, None) => period - unrecorded + spec.seconds,
    }
}

/// What the update is doing for its canary.
pub(crate) fn activity(history: &History, now: Timestamp) -> Option<Why> {
    let update = history.update();
    if let Some(canary) = update.failed_canary() {
        return Some(Why::of(Code::CANARY, format!("the canary {} has failed, and resigns", canary.selected.node)));
    }

    let node = update.due_canary()?;
    let canary = update.canary().filter(|canary| canary.is_undecided());
    let detail = match (update.canary_election(), canary) {
        (Some(election), _) => {
            let wanted = match election.purpose {
                ElectionPurpose::Baseline => format!("a leader to compare the canary {node} with"),
                _ => format!("the canary {node}"),
            };
            format!("electing {wanted} (attempt {} of {CANARY_RESIGNATIONS_MAX})", election.attempt)
        }
        (None, Some(Canary { started: Some(_), .. })) => format!("measuring the canary {node} as the leader"),
        (None, Some(Canary { baseline: Some(_), .. })) => format!("electing the canary {node}"),
        (None, _) => format!("measuring the leader, to compare the canary {node} with it"),
    };

    let left = Measurement::SecondsLeft.of(seconds_left(history, now).ceil());
    Some(Why { numbers: vec![left], ..Why::of(Code::CANARY, detail) })
}

/// Such as `median write 10 ms, load 3.1, memory 10.7 GB`.
pub(crate) fn measurement(measured: &LeaderMeasured) -> String {
    let load = measured.load.map(|load| format!(", load {load:.1}")).unwrap_or_default();
    let memory = measured.memory_bytes.map(|bytes| format!(", memory {}", gigabytes(bytes))).unwrap_or_default();
    let so_far = if measured.provisional { " in the first seconds" } else { "" };
    format!("median write {}{so_far}{load}{memory}", milliseconds(measured.median_seconds))
}

/// The canary, if the stream shows that it may lead without having passed.
pub(crate) fn unproven_leader(update: &Update) -> Option<&Canary> {
    let canary = update.canary()?;
    let may_lead = canary.is_elected || canary.started.is_some() || update.canary_election().is_some();
    if !may_lead || canary.has_passed || canary.replaced.is_some() {
        return None;
    }

    let state = update.state();
    let has_canary_type = state.types.get(&canary.selected.node) == Some(&canary.selected.instance_type);
    let was_stopped = !has_canary_type || state.in_hand.is_some();
    if was_stopped { None } else { Some(canary) }
}

/// The verdict, and both leaders' measurements.
pub fn notice(update: &Update) -> Option<Notice> {
    let canary = update.canary()?;
    let node = &canary.selected.node;
    let measured = short_seconds(canary.measured_seconds);
    let (code, verdict) = match &canary.failed {
        Some(failed) => (Code::CANARY_FAILED, format!("FAILED: {}", failed.found)),
        None if canary.has_passed => (Code::CANARY_PASSED, format!("passed after {measured} as the leader")),
        None => (Code::CANARY_UNDECIDED, "has no verdict".to_owned()),
    };

    let mut parts = vec![format!("the canary {node} ({}) {verdict}", canary.selected.instance_type)];
    if let Some(replaced) = &canary.replaced {
        parts.push(format!("{} led {:.1} s later", replaced.node, replaced.seconds));
    }
    for leader in [shown_measurement(canary), canary.baseline.as_ref()].into_iter().flatten() {
        parts.push(format!("{}: {}", leader.node, measurement(leader)));
    }

    let state = update.state();
    let is_watched = state.end.is_none() && state.paused.is_none();
    let is_left_leading = !is_watched && unproven_leader(update).is_some();
    if is_left_leading {
        let advice = resign_by_hand(&canary.selected.resign_url).0;
        parts.push(format!("it was left as the leader; {advice}"));
    }

    let severity = if is_left_leading || canary.failed.is_some() { Severity::Warning } else { Severity::Info };
    Some(Notice::new(severity, code, Some(node), parts.join("; ")))
}

/// The canary's slowest period once it has a verdict, and its latest one until then.
fn shown_measurement(canary: &Canary) -> Option<&LeaderMeasured> {
    match &canary.slowest {
        Some(slowest) if !canary.is_undecided() => Some(slowest),
        _ => canary.latest.as_ref(),
    }
}

/// [`notice`], and how to roll back the nodes that a failed canary has left resized.
pub(crate) fn notice_with_rollback(id: UpdateId, update: &Update) -> Option<Notice> {
    let mut notice = notice(update)?;
    let canary = update.canary()?;
    let state = update.state();

    let left = Vec::from_iter(state.left_changed().cloned());
    if canary.failed.is_some() && matches!(state.end, Some(End::Failed(_))) && !left.is_empty() {
        notice.message += &format!("; {} kept the new type; to roll back: `esdb-rollout rollback {id}`", names(&left));
    }
    Some(notice)
}

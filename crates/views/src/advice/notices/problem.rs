//! Diagnoses whether an update needs an operator's attention, and why.

use std::time::Duration;

use jiff::Timestamp;

use super::notice::{ALERT_DELAY, Notice, Severity};
use crate::advice::cluster::Status;
use crate::advice::steps::Situation;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::owner::other_cluster_remedy;
use crate::domain::reason::{
    self, AUTO_SCALING_LEAVING, Code, GROUP_NOT_RESUMED, GROUP_NOT_SUSPENDED, GROUP_SUSPENSION_LIFTED, HOOK_FAILED,
    HOOKS_MISSING, INSTANCE_STOPPED, NO_WORKER, OTHER_INSTANCE_OFF, QUORUM_LOST, REPLICA_FAILED, RESTART_NOT_SEEN,
    STORE_AWAY, TLS_FAILED, VOTER_DOWN, WORKER_KEEPS_ENDING,
};
use crate::event::{CanarySelected, Event};
use crate::lifecycle::state::{Recorded, State, Step};
use crate::lifecycle::steps::{describe_change, next_start_after};
use crate::observed::absence::Absence;
use crate::observed::heard::{LiveObservations, Restarts};
use crate::recorded::canary::unproven_leader;
use crate::recorded::park::{is_down_since_a_park, last_park};
use crate::recorded::why::{Why, held_by_a_person};
use crate::recorded::{current_node, events};
use crate::summary::progress::Progress;
use crate::text;
use crate::text::commands::{start_command, type_change_command};
use crate::text::gate::gate_name;
use crate::text::line::Text;
use crate::text::suggestion::Suggestion;
use crate::text::{names, short_seconds};
use crate::update::{Activity, CurrentNode, History, Service, resign_by_hand};

const CHECK_THE_STORE: &str = "check the network, such as a VPN, and that a majority of the store's nodes are running";

/// Diagnoses an update. Returns `None` if it needs no attention.
pub(crate) fn of(
    progress: &Progress,
    situation: Situation<'_>,
    status: &Status,
    absences: &[Absence],
    now: Timestamp,
) -> Option<Notice> {
    let Situation { state, history, heard, .. } = situation;
    // A node that the stream records as down may be back in service.
    let mut down: Vec<&Absence> = absences.iter().filter(|absence| absence.is_down && !absence.serves).collect();

    let Cause { mut why, lasted } = cause(progress, situation, &down)?;
    add_context(&mut why, situation, status, &down);
    let node = affected_node(progress, situation, status, &down, &why);
    let is_observed = lasted.is_some();

    // An outage has its own notice, and neither an approval nor a requested pause is its cause.
    let is_an_operators = state.foreign.is_none() || state.paused.as_ref().is_some_and(|pause| pause.by.is_some());
    let is_requested = [reason::PAUSED, reason::APPROVAL_AWAITED].contains(&&*why.code) && is_an_operators;
    if is_requested {
        down.retain(|absence| status.outage_of(&absence.node).is_none());
    }
    // The stream of a copy ends at its backup, and the original's nodes are not this cluster's.
    if why.code == reason::CLUSTER_DIFFERS && heard.is_of_another_cluster(state) {
        down.clear();
    }

    // The notice about the node's outage, or else a new one, supplies the title and the times.
    let outage = node.as_ref().and_then(|node| status.outage_of(node));
    let heading = match outage {
        Some(outage) if why.code == OTHER_INSTANCE_OFF && !status.down.is_empty() => outage.clone(),
        Some(_) | None => Notice {
            title: Some(title(progress, history, &down, heard, node.as_ref(), &why)),
            is_title_in_the_message: down.is_empty() && waits_for_a_command(&why, heard),
            since: down.first().and_then(|absence| down_since(absence, state, history)),
            next_try: if is_observed { None } else { next_try(state, history.recorded(), now) },
            lasted: lasted.unwrap_or_default(),
            down: down.iter().map(|absence| absence.node.clone()).collect(),
            ..Notice::with_stored_code(Severity::Alert, &why.code, node.as_ref(), String::new())
        },
    };

    Some(Notice {
        severity: Severity::Alert,
        key: alert_key(&why, node.as_ref(), is_observed, situation),
        // A lifted suspension never clears by itself, and the group may be about to terminate a node.
        delay: if why.code == GROUP_SUSPENSION_LIFTED { Duration::ZERO } else { ALERT_DELAY },
        command: outage.and_then(|outage| outage.command.clone()),
        code: why.code,
        message: why.detail,
        numbers: why.numbers,
        remedy: why.remedy,
        ..heading
    })
}

fn waits_for_a_command(why: &Why, heard: &LiveObservations) -> bool {
    [reason::PAUSED, reason::APPROVAL_AWAITED].contains(&&*why.code) || (why.code == NO_WORKER && heard.has_exited)
}

/// Why an update needs attention.
struct Cause {
    why: Why,
    /// How long an observed problem has lasted. `None` for one that the stream records.
    lasted: Option<Duration>,
}

impl Cause {
    fn observed(why: Why, seconds: f64) -> Self {
        Self { why, lasted: Duration::try_from_secs_f64(seconds).ok() }
    }

    fn recorded(why: Why) -> Self {
        Self { why, lasted: None }
    }
}

/// The most urgent cause. After the update has ended, that can only be a node that is still `down`.
fn cause(progress: &Progress, situation: Situation<'_>, down: &[&Absence]) -> Option<Cause> {
    let Situation { state, heard, .. } = situation;
    if state.end.is_some() {
        return down.first().map(|absence| Cause::recorded(left_down(progress, absence, situation)));
    }

    if let Some(cause) = other_cluster(situation) {
        return Some(cause);
    }
    if let Some(cause) = worker_problem(progress, heard) {
        return Some(cause);
    }
    if let Some(cause) = store_problem(situation) {
        return Some(cause);
    }
    update_problem(progress, state, situation.history).map(Cause::recorded)
}

/// Completes the description with the source of an outage, a failed hook, or the present state of an instance that was
/// stopped from outside.
fn add_context(why: &mut Why, situation: Situation<'_>, status: &Status, down: &[&Absence]) {
    // Without a worker, the stream does not record a node's return.
    if why.code == NO_WORKER && situation.heard.poll.is_none() && !down.is_empty() {
        why.detail.push("; the outage is as last recorded");
    }
    if why.code == NO_WORKER
        && let Some(node) = situation.history.update().hook_node()
    {
        why.detail.push(format!("; {node} may still be drained, because its hook has failed"));
    }
    if why.code == reason::PAUSED
        && let Some(cause) = external_stop(situation.state, status)
    {
        why.detail = cause.into();
    }
}

/// Identifies the problem across retries: by its code, or that of the last park, and by its approval or its node.
fn alert_key(why: &Why, node: Option<&NodeName>, is_observed: bool, situation: Situation<'_>) -> String {
    let Situation { state, history, .. } = situation;
    let park = if is_observed { None } else { last_park(state, history.recorded()) };
    let code = park.as_ref().map_or(why.code.as_str(), |park| park.event.code.as_str());

    let subject = if code == GROUP_SUSPENSION_LIFTED {
        // It remains the same problem after its node has returned.
        String::new()
    } else if let Some(awaited) = &state.awaited
        && !is_observed
        && park.is_none()
    {
        // Each approval is a separate problem.
        awaited.revision.to_string()
    } else {
        node.map(ToString::to_string).unwrap_or_default()
    };

    // The incident from before the cancellation is still open, and its advice has been followed.
    if park.is_some() && has_parked_after_a_rollback_restart(history.recorded()) {
        return format!("{code} {subject} restarted");
    }
    format!("{code} {subject}").trim_end().to_owned()
}

/// Whether the update has parked since a cancellation or rollback made it stop the current node again.
fn has_parked_after_a_rollback_restart(history: &[Recorded]) -> bool {
    let mut is_parked = false;
    let mut is_restarted = false;
    for (_, event) in events(history).rev() {
        match event {
            Event::UpdateParked(_) => is_parked = true,
            Event::InstanceStopRequested(_) if is_parked => is_restarted = true,
            Event::CancelRequested(_) | Event::RollbackRequested(_) if is_restarted => return true,
            Event::NodeSelected(_) => return false,
            _ => {}
        }
    }
    false
}

fn down_since(absence: &Absence, state: &State, history: &History) -> Option<Timestamp> {
    let is_current = CurrentNode::of(state, history.update()).is_some_and(|current| *current.node == absence.node);
    if is_current {
        current_node::down_since(history, &absence.node)
    } else if state.end.is_none() {
        absence.since
    } else {
        // After the update has ended, an operator may have started the node.
        None
    }
}

/// The cause of a pause for an instance that was stopped from outside. It replaces the stored message, which says how
/// to start the instance, if that has been done or the node's own alert says it.
fn external_stop(state: &State, status: &Status) -> Option<String> {
    let change = state.foreign.as_ref()?;
    let pause = state.paused.as_ref()?;
    let is_paused_for_the_stop = change.what == INSTANCE_STOPPED && pause.by.is_none();
    if !is_paused_for_the_stop {
        return None;
    }

    let cause = format!("{}: {}", change.node, describe_change(&change.what, &change.found));
    let member = status.members.iter().chain(&status.down).find(|member| member.name == change.node)?;
    let is_started = member.state.is_some()
        || matches!(member.instance_state, Some(InstanceState::Pending | InstanceState::Running));
    if is_started {
        return Some(format!("{cause}; it has been started since"));
    }

    let outage = status.outage_of(&change.node)?;
    let alert_has_start_command = outage.severity == Severity::Alert && outage.command.is_some();
    if alert_has_start_command { Some(cause) } else { None }
}

/// Whether a notice about the cluster reports the same problem.
pub(crate) fn is_covered(problem: &Notice, status: &Status) -> bool {
    status.alerts().any(|alert| match problem.code.as_str() {
        STORE_AWAY => alert.code == QUORUM_LOST,
        OTHER_INSTANCE_OFF | reason::LEFT_DOWN => alert.code == VOTER_DOWN && alert.node == problem.node,
        _ => false,
    })
}

/// Whether the update may have stopped the node's instance. A task leaves it running.
fn is_stopped(current: &CurrentNode<'_>) -> bool {
    current.activity == Activity::Restarting
}

/// How to start the current node by hand. Without the event store, the worker cannot fall back to the previous type.
fn manual_start(current: &CurrentNode<'_>, state: &State, heard: &LiveObservations) -> Text {
    let poll = heard.poll.as_ref();
    let instance = current.instance.as_str();
    let mut advice = text!("start it manually: `{}`", start_command(poll, state, &[instance]));

    if let Some(node) = &state.current
        && node.wanted_type != node.old_type
    {
        let restore = type_change_command(poll, state, instance, &node.old_type);
        advice
            .push(text!("; if EC2 refuses the new type, restore the previous one, and start it again: `{}`", restore));
    }
    advice
}

/// No worker takes over an update of another cluster, so no event can say that.
fn other_cluster(situation: Situation<'_>) -> Option<Cause> {
    let Situation { update, state, heard, .. } = situation;
    if !heard.is_of_another_cluster(state) {
        return None;
    }
    let silent = heard.silent?;
    let cluster = &state.request.as_ref()?.cluster;
    let members = &state.plan.as_ref()?.members;

    let instances = Vec::from_iter(members.iter().map(|member| member.instance.as_str())).join(", ");
    let detail =
        format!("it changes {instances}, but the configured seeds lead to other nodes, so no worker continues it");
    let remedy = if state.cancelled.is_some() {
        "the cancellation ends it only once none of those instances runs; if this cluster replaces them, stop them"
            .into()
    } else {
        Text::stored(&other_cluster_remedy(update, cluster, false))
    };
    Some(Cause::observed(Why::of(Code::CLUSTER_DIFFERS, detail).remedy(remedy), silent))
}

/// A problem with the lease holder.
fn worker_problem(progress: &Progress, heard: &LiveObservations) -> Option<Cause> {
    let worker = progress.worker.as_ref()?;

    if let Some(Restarts { times, within, lived }) = heard.restarts {
        let period = short_seconds(within);
        let uptime = short_seconds(lived);
        let detail =
            format!("worker {worker} restarted {times} times in {period}, running for at most {uptime} each time");
        let why = Why::of(Code::WORKER_KEEPS_ENDING, detail)
            .remedy("check the log on the worker's host: `journalctl -u esdb-rollout -n 200`");
        return Some(Cause::observed(why, within));
    }

    let silent = heard.silent?;
    let detail = if heard.has_exited {
        format!("no process has run the update for {}", short_seconds(silent))
    } else {
        format!("worker {worker} has sent no heartbeat for {}", short_seconds(silent))
    };
    Some(Cause::observed(Why::of(Code::NO_WORKER, detail), silent))
}

/// A denial by the event store or its outage. An outage is reported only while the operation may be under way on the
/// current node, a canary may lead, or other voters or all nodes are unresponsive.
fn store_problem(situation: Situation<'_>) -> Option<Cause> {
    let Situation { state, history, heard, .. } = situation;
    let seconds = heard.store_outage()?;
    let lasted = format!("at least {}", short_seconds(seconds));
    let under_way = CurrentNode::of(state, history.update())
        .filter(|current| current.activity.is_under_way() || current.is_restart_expected);

    let why = if let Some(error) = &heard.denial {
        store_denial(situation, under_way, error, seconds)
    } else if under_way.is_some() || !heard.mute.is_empty() {
        store_outage_with_nodes(situation, under_way, &lasted)
    } else if let Some(canary) = unproven_leader(history.update()) {
        store_outage_with_canary(&canary.selected, &lasted)
    } else {
        unknown_state(history, heard, &lasted)?
    };
    Some(Cause::observed(why, seconds))
}

fn store_denial(situation: Situation<'_>, under_way: Option<CurrentNode<'_>>, error: &str, seconds: f64) -> Why {
    let detail = format!("the worker has had no access to the update for {}: {error}", short_seconds(seconds));

    let mut remedy = text!(
        "correct the worker's credentials or permissions, which `{}` checks, and restart the worker or repeat the \
         `apply` command",
        Suggestion::Bare("doctor")
    );
    if let Some(current) = under_way.filter(is_stopped) {
        let node = current.node;
        let start = manual_start(&current, situation.state, situation.heard);
        remedy.push(text!(
            ". A running worker or `apply` starts {node} itself after a minute; if it is still not running, {}",
            start
        ));
    }

    Why::of(Code::STORE_AWAY, detail).remedy(remedy)
}

/// An outage of the event store while the operation is under way on a node, or other voters are unresponsive.
fn store_outage_with_nodes(situation: Situation<'_>, under_way: Option<CurrentNode<'_>>, lasted: &str) -> Why {
    let Situation { state, heard, .. } = situation;
    // Only another member's response shows that the fault is not the observer's, unless it reports the node alive.
    let is_only_unreachable = |node| heard.polled(state, node).is_some_and(|polled| polled.by_peers == Some(true));
    let unresponsive = if heard.mute.iter().all(is_only_unreachable) { &[] } else { heard.mute.as_slice() };

    let during = match under_way {
        Some(current) if current.is_restart_expected && current.service != Service::InTask => {
            format!(" while {} is out of service", current.node)
        }
        Some(current) => format!(" during the task on {}", current.node),
        None => String::new(),
    };
    let how = if unresponsive.is_empty() { "unreachable or unavailable" } else { "unavailable" };
    let unavailable = format!("the event store has been {how} for {lasted}{during}");
    let (detail, repair) = if unresponsive.is_empty() {
        (unavailable, CHECK_THE_STORE)
    } else {
        let them = if unresponsive.len() == 1 { "it" } else { "them" };
        let detail = format!("{}, although no update stopped {them}; {unavailable}", not_responding(unresponsive));
        (detail, "check that the instance is running, and check the node's log")
    };

    let remedy = match under_way.filter(is_stopped) {
        Some(current) => text!(
            "{repair}. A running worker or `apply` starts {} itself after 10 s without a leader, or after a minute \
             without writes; if it is still not running, {}",
            current.node.as_str(),
            manual_start(&current, state, heard)
        ),
        None => repair.into(),
    };
    Why::of(Code::STORE_AWAY, detail).remedy(remedy)
}

fn store_outage_with_canary(canary: &CanarySelected, lasted: &str) -> Why {
    let CanarySelected { node, resign_url, .. } = canary;
    let (advice, _) = resign_by_hand(resign_url);
    Why::of(Code::STORE_AWAY, format!("the event store has been unavailable for {lasted} with the canary {node}"))
        .remedy(text!("the worker cannot replace the canary without recording that; {}", Text::stored(&advice)))
}

/// An outage of the event store during which a node may be down, although the last read showed none.
fn unknown_state(history: &History, heard: &LiveObservations, lasted: &str) -> Option<Why> {
    let unavailable = format!("the event store has been unreachable or unavailable for {lasted}");
    if let Some(current) = possibly_stopped(history, heard) {
        let detail = format!("{unavailable}, and the update was about to take {} out of service", current.node);
        let start = manual_start(&current, history.state(), heard);
        let remedy = text!("{CHECK_THE_STORE}. If {} stays stopped, {}", current.node.as_str(), start);
        return Some(Why::of(Code::STORE_AWAY, detail).remedy(remedy));
    }
    if has_no_response(heard) {
        return Some(Why::of(Code::STORE_AWAY, format!("{unavailable}, and no node responds")).remedy(CHECK_THE_STORE));
    }
    None
}

fn has_no_response(heard: &LiveObservations) -> bool {
    heard.poll.as_ref().is_some_and(|poll| !poll.has_a_response())
}

/// The selected node, if the update may have taken it down since the last read.
fn possibly_stopped<'a>(history: &'a History, heard: &LiveObservations) -> Option<CurrentNode<'a>> {
    let state = history.state();
    if state.stands_still() || state.parked.is_some() || history.update().spec().operation.leaves_the_node_serving() {
        return None;
    }
    history
        .update()
        .current_node()
        .filter(|current| current.activity == Activity::Preparing && !heard.serves(state, current.node))
}

fn not_responding(unresponsive: &[NodeName]) -> String {
    let is = if unresponsive.len() == 1 { "is" } else { "are" };
    format!("{} {is} not responding", names(unresponsive))
}

/// A problem that is recorded in the update's own history.
fn update_problem(progress: &Progress, state: &State, history: &History) -> Option<Why> {
    if state.broken.is_some() || state.parked.is_some() || is_down_since_a_park(state, history.recorded()) {
        return progress.waiting.clone();
    }
    if state.needs_a_person() { held_by_a_person(progress.update, state, history.recorded()) } else { None }
}

fn left_down(progress: &Progress, left: &Absence, situation: Situation<'_>) -> Why {
    let code = progress.code.as_deref().unwrap_or(reason::LEFT_DOWN);
    let why = Why::with_stored_code(code, "the update has ended, so no worker will start the node");

    // The stored remedy predates any later update, and any later state of the instance.
    let polled = situation.heard.polled(situation.state, &left.node).and_then(|polled| polled.instance_state);
    let is_outdated = situation.heard.later.done_by.is_some() || polled.is_some_and(InstanceState::is_gone);
    let stored = if is_outdated { None } else { progress.remedy.clone() };
    Why { remedy: stored.or_else(|| left.remedy.clone()), ..why }
}

/// The node that a problem affects.
fn affected_node(
    progress: &Progress,
    situation: Situation<'_>,
    status: &Status,
    down: &[&Absence],
    why: &Why,
) -> Option<NodeName> {
    let Situation { state, history, heard, .. } = situation;
    let specific_to_code = match why.code.as_str() {
        STORE_AWAY => heard.mute.first(),
        HOOK_FAILED => history.update().hook_node(),
        OTHER_INSTANCE_OFF => status.down.first().map(|member| &member.name),
        _ => None,
    };
    let left_down = if state.end.is_some() { down.first().map(|absence| &absence.node) } else { None };
    let delay = state.delayed.as_ref().filter(|delay| delay.reason == why.code);

    let by_precedence = [
        specific_to_code,
        left_down,
        progress.not_running.first(),
        state.awaited.as_ref().and_then(|awaited| awaited.node.as_ref()),
        state.foreign.as_ref().map(|change| &change.node),
        delay.and_then(|delay| delay.node.as_ref()),
        progress.current.as_ref(),
    ];
    by_precedence.into_iter().flatten().next().cloned()
}

/// When a failed instance start is retried.
fn next_try(state: &State, history: &[Recorded], now: Timestamp) -> Option<Timestamp> {
    let current = state.current.as_ref()?;
    let is_failing_to_start = !current.failed_starts.is_empty() && current.step < Step::Started;
    if !is_failing_to_start {
        return None;
    }

    let is_backing_off = current.step == Step::StartFailed;
    if !is_backing_off {
        return Some(now);
    }

    let (last_failure, _) = events(history).rfind(|(_, event)| matches!(event, Event::InstanceStartFailed(_)))?;
    let backoff = next_start_after(current)?;
    last_failure.at.checked_add(backoff).ok()
}

fn title(
    progress: &Progress,
    history: &History,
    down: &[&Absence],
    heard: &LiveObservations,
    node: Option<&NodeName>,
    why: &Why,
) -> String {
    let down: Vec<NodeName> = down.iter().map(|absence| absence.node.clone()).collect();
    if down.is_empty() {
        return title_without_outage(history, heard, node, why);
    }

    let (is, was) = if down.len() == 1 { ("is", "was") } else { ("are", "were") };
    if why.code == STORE_AWAY && !heard.mute.is_empty() {
        format!("{}, and {} {is} DOWN", not_responding(&heard.mute), names(&down))
    } else if progress.waiting.is_none() {
        // The update has ended, and an operator may have started the nodes since.
        format!("{} {was} left DOWN", names(&down))
    } else {
        format!("{} {is} DOWN", names(&down))
    }
}

fn title_without_outage(history: &History, heard: &LiveObservations, node: Option<&NodeName>, why: &Why) -> String {
    let node = node.map_or("a node", NodeName::as_str);
    match why.code.as_str() {
        STORE_AWAY if !heard.mute.is_empty() => not_responding(&heard.mute),
        STORE_AWAY if possibly_stopped(history, heard).is_some() => format!("{node} may be DOWN"),
        STORE_AWAY if has_no_response(heard) => "the cluster may be DOWN".to_owned(),
        NO_WORKER if heard.has_exited => "the update is waiting for the next apply".to_owned(),
        NO_WORKER | WORKER_KEEPS_ENDING => "the update's worker is down".to_owned(),
        reason::APPROVAL_AWAITED => "the update is waiting for approval".to_owned(),
        reason::CLUSTER_DIFFERS => "the update belongs to another cluster".to_owned(),
        reason::PAUSED => "the update is paused".to_owned(),
        RESTART_NOT_SEEN => format!("the restart of {node} is not confirmed"),
        GROUP_NOT_SUSPENDED => "the Auto Scaling group is not suspended".to_owned(),
        AUTO_SCALING_LEAVING => "a voter is leaving its Auto Scaling group".to_owned(),
        GROUP_NOT_RESUMED => "the Auto Scaling group cannot be resumed".to_owned(),
        GROUP_SUSPENSION_LIFTED => "the Auto Scaling group was resumed during the update".to_owned(),
        reason::PEER_CALLS_DENIED => "calls between a restarted node and its peers are denied".to_owned(),
        REPLICA_FAILED => "a read-only replica has failed".to_owned(),
        TLS_FAILED => format!("TLS error with {node}"),
        HOOKS_MISSING => "the worker cannot run a required hook".to_owned(),
        HOOK_FAILED => match history.update().parked_gate() {
            Some(gate) => format!("the {} hook is failing", gate_name(gate)),
            None => "a hook is failing".to_owned(),
        },
        _ => "operator action is required".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::advice::status::UpdateStatus;
    use crate::domain::availability::{ClusterPoll, PolledNode};
    use crate::domain::cluster::NodeState;

    use crate::event::{ApprovalAwaited, PauseRequested, Role, UpdatePaused};
    use crate::test_history::{HistoryBuilder, UPDATE};

    #[test]
    fn a_pause_and_its_gate_have_one_notice_each() {
        let mut builder = HistoryBuilder::planned();
        builder.push(
            serde_json::from_value::<ApprovalAwaited>(serde_json::json!({ "gate": "eachNode", "detail": "" })).unwrap(),
        );
        builder.push(PauseRequested::default()).push(UpdatePaused { by: None, why: None });
        let notices = UpdateStatus::in_history(UPDATE, &builder.folded(), &LiveObservations::default(), builder.now())
            .status
            .notices;
        assert_eq!(Vec::from_iter(notices.iter().map(|notice| &notice.code)), ["paused", "approvalAwaited"]);
    }

    #[test]
    fn a_stalled_update_reports_its_node_as_down_only_while_it_does_not_serve() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(40);
        let history: History = builder.history.iter().cloned().collect();
        let headline = |state| {
            let mut node = PolledNode::silent(history.state().member(&"esdb-2".into()).unwrap().address.clone());
            node.state = state;
            let mut poll = ClusterPoll::default();
            poll.nodes.push(node);
            let heard = LiveObservations { silent: Some(40.0), ..LiveObservations::default() }
                .with_poll(history.state(), Some(&poll));
            UpdateStatus::in_history(UPDATE, &history, &heard, builder.now()).problem.unwrap().headline(builder.now())
        };
        assert!(headline(None).starts_with("esdb-2 is DOWN ("), "{}", headline(None));
        assert_eq!(headline(Some(NodeState::Follower)), "the update's worker is down");
    }
}

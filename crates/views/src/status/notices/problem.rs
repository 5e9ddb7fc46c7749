//! Diagnoses whether an update needs an operator's attention, and why.

use std::time::Duration;

use jiff::Timestamp;

use super::notice::{ALERT_DELAY, Notice, Severity};
use crate::aggregate::codes::{GROUP_NOT_RESUMED, GROUP_NOT_SUSPENDED, GROUP_SUSPENSION_LIFTED};
use crate::aggregate::codes::{HOOK_FAILED, HOOKS_MISSING, REPLICA_FAILED, RESTART_NOT_SEEN};
use crate::aggregate::{Activity, CanarySelected, CurrentNode, History, Service, resign_by_hand};
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::status::cluster::{QUORUM_LOST, Status, VOTER_DOWN};
use crate::status::nodes::absence::Absence;
use crate::status::nodes::current_node;
use crate::status::progress::Progress;
use crate::status::trouble::{Heard, Restarts, STORE_AWAY, WORKER_KEEPS_ENDING};
use crate::status::why::{NO_WORKER, Why, held_by_a_person};
use crate::text::canary::unproven_leader;
use crate::text::gate::gate_name;
use crate::update::event::{Event, UpdateParked};
use crate::update::plan::LEAVING_CHECK;
use crate::update::react::{describe_change, next_start_after};
use crate::update::state::{FOREIGN_STOP, OTHER_OFF, Recorded, State, Step, TLS_FAILED};
use crate::{events, names, short_seconds};

// These two titles say no more than their codes do.
pub(crate) const IS_PAUSED: &str = "the update is paused";
pub(crate) const AWAITS_APPROVAL: &str = "the update is waiting for approval";

const CHECK_THE_STORE: &str = "check the network, such as a VPN, and that a majority of the store's nodes are running";

/// Diagnoses an update. Returns `None` if it needs no attention.
pub(crate) fn of(
    progress: &Progress,
    state: &State,
    history: &History,
    heard: &Heard,
    (status, absences): (&Status, &[Absence]),
    now: Timestamp,
) -> Option<Notice> {
    let current = CurrentNode::of(state, history.update());
    // A node that the stream records as down may be back in service.
    let still_down = || absences.iter().filter(|absence| absence.is_down && !absence.serves);
    let mut down: Vec<NodeName> = still_down().map(|absence| absence.node.clone()).collect();
    if state.end.is_some() && down.is_empty() {
        return None;
    }
    let observed = worker_problem(progress, state, heard).or_else(|| store_problem(history, state, current, heard));
    let (mut why, lasted) = match observed {
        Some((why, seconds)) => (why, Duration::try_from_secs_f64(seconds).ok()),
        None if state.end.is_some() => (left_down(progress, still_down().next()?), None),
        None => (update_problem(progress, state)?, None),
    };
    if why.code == NO_WORKER
        && let Some(node) = history.update().hook_node()
    {
        why.detail += &format!("; {node} may still be drained, because its hook has failed");
    }
    if why.code == reason::PAUSED
        && let Some(cause) = external_stop(state, status)
    {
        why.detail = cause;
    }
    let unresponsive = heard.mute.first().filter(|_| why.code == STORE_AWAY).cloned();
    let hooked = history.update().hook_node().filter(|_| why.code == HOOK_FAILED).cloned();
    let stopped = status.down.first().filter(|_| why.code == OTHER_OFF).map(|member| member.name.clone());
    let left = down.first().filter(|_| state.end.is_some()).cloned();
    let node = unresponsive.or(hooked).or(stopped.clone()).or(left).or_else(|| node(progress, state, &why));
    let park = last_park(state, history.recorded()).filter(|_| lasted.is_none());
    let code = park.map_or(why.code.as_str(), |(parked, _)| parked.code.as_str());
    let of = match &state.awaited {
        // It remains the same problem after its node has returned.
        _ if code == GROUP_SUSPENSION_LIFTED => String::new(),
        // Each approval is a separate problem.
        Some(awaited) if lasted.is_none() && park.is_none() => awaited.revision.to_string(),
        Some(_) | None => node.as_ref().map(ToString::to_string).unwrap_or_default(),
    };
    let key = format!("{code} {of}").trim_end().to_owned();
    let next_try = if lasted.is_none() { next_try(state, history.recorded(), now) } else { None };
    // An outage has its own notice, and neither an approval nor a requested pause is its cause.
    let is_requested = [reason::PAUSED, reason::APPROVAL_AWAITED].contains(&&*why.code) && state.foreign.is_none();
    down.retain(|node| !is_requested || status.outage_of(node).is_none());
    let since = match still_down().find(|absence| down.contains(&absence.node)) {
        Some(Absence { node, .. }) if current.is_some_and(|current| current.node == node) => {
            current_node::down_since(history, node)
        }
        Some(absence) if state.end.is_none() => absence.since,
        // After the update has ended, an operator may have started the node.
        Some(_) | None => None,
    };
    let outage = node.as_ref().and_then(|node| status.outage_of(node));
    let command = outage.and_then(|outage| outage.command.clone());
    let subject = outage.filter(|_| stopped.is_some()).cloned().unwrap_or_else(|| Notice {
        title: Some(title(progress, history, &down, heard, node.as_ref(), &why)),
        since,
        next_try,
        lasted: lasted.unwrap_or_default(),
        ..Notice::with_stored_code(Severity::Alert, code, node.as_ref(), String::new())
    });
    // A lifted suspension never clears by itself, and the group may be about to terminate a node.
    let delay = if why.code == GROUP_SUSPENSION_LIFTED { Duration::ZERO } else { ALERT_DELAY };
    let Why { code, detail: message, numbers, remedy } = why;
    Some(Notice { severity: Severity::Alert, code, message, numbers, remedy, command, key, delay, ..subject })
}

/// The cause of a pause for an instance that was stopped from outside. It replaces the stored message, which says how
/// to start the instance, if that has been done or the node's own alert says it.
fn external_stop(state: &State, status: &Status) -> Option<String> {
    let change = state.foreign.as_ref().filter(|change| change.what == FOREIGN_STOP)?;
    state.paused.as_ref().filter(|paused| paused.by.is_none())?;
    let cause = format!("{}: {}", change.node, describe_change(&change.what, &change.found));
    let member = status.members.iter().chain(&status.down).find(|member| member.name == change.node)?;
    if member.state.is_some() || matches!(member.instance_state, Some(InstanceState::Pending | InstanceState::Running))
    {
        return Some(format!("{cause}; it has been started since"));
    }
    let outage = status.outage_of(&change.node)?;
    (outage.severity == Severity::Alert && outage.command.is_some()).then_some(cause)
}

/// Whether a notice about the cluster reports the same problem.
pub(crate) fn is_covered(problem: &Notice, status: &Status) -> bool {
    status.alerts().any(|alert| match problem.code.as_str() {
        STORE_AWAY => alert.code == QUORUM_LOST,
        OTHER_OFF | reason::LEFT_DOWN => alert.code == VOTER_DOWN && alert.node == problem.node,
        _ => false,
    })
}

/// Whether the update may have stopped the node's instance. A task leaves it running.
fn is_stopped(current: &CurrentNode<'_>) -> bool {
    current.activity == Activity::Restarting
}

fn start_command(current: &CurrentNode<'_>, state: &State, heard: &Heard) -> String {
    crate::status::cluster::start_command(heard.poll.as_ref(), state, &[current.instance.as_str()])
}

/// A problem with the lease holder, and its duration in seconds.
fn worker_problem(progress: &Progress, state: &State, heard: &Heard) -> Option<(Why, f64)> {
    let worker = progress.worker.as_ref().filter(|_| state.end.is_none())?;
    if let Some(Restarts { times, within, lived }) = heard.restarts {
        let (in_all, each) = (short_seconds(within), short_seconds(lived));
        let found =
            format!("worker {worker} restarted {times} times in {in_all}, running for at most {each} each time");
        let why = Why::of(Code::WORKER_KEEPS_ENDING, found);
        return Some((why.remedy("check the log on the worker's host: `journalctl -u esdb-rollout -n 200`"), within));
    }
    let silent = heard.silent?;
    let found = match heard.has_exited {
        true => format!("no process has run the update for {}", short_seconds(silent)),
        false => format!("worker {worker} has sent no heartbeat for {}", short_seconds(silent)),
    };
    Some((Why::of(Code::NO_WORKER, found), silent))
}

/// A denial by the event store or its outage, and the duration in seconds. An outage is reported only while the
/// operation may be under way on the current node, a canary may lead, or other voters or all nodes are unresponsive.
fn store_problem(
    history: &History,
    state: &State,
    current: Option<CurrentNode<'_>>,
    heard: &Heard,
) -> Option<(Why, f64)> {
    let outage = heard.store_outage()?;
    let current = current.filter(|current| current.activity.is_under_way() || current.is_restart_expected);
    if state.end.is_some() {
        return None;
    }
    if let Some(error) = &heard.denial {
        let found = format!("the worker has had no access to the update for {}: {error}", short_seconds(outage));
        let mut remedy = "correct the worker's credentials or permissions, which `esdb-rollout doctor` checks, and \
            restart the worker or repeat the `apply` command"
            .to_owned();
        if let Some(current) = current.filter(is_stopped) {
            let (node, start) = (current.node, start_command(&current, state, heard));
            remedy += &format!(
                ". The worker starts {node} automatically after a minute; if it is still not running, start it \
                 manually: `{start}`"
            );
        }
        return Some((Why::of(Code::STORE_AWAY, found).remedy(remedy), outage));
    }
    let lasted = format!("at least {}", short_seconds(outage));
    if current.is_none() && heard.mute.is_empty() {
        let Some(canary) = unproven_leader(history.update()) else {
            return Some((unknown_state(history, heard, &lasted)?, outage));
        };
        let CanarySelected { node, resign_url, .. } = &canary.selected;
        let found = format!("the event store has been unavailable for {lasted} with the canary {node}");
        let remedy =
            format!("the worker cannot replace the canary without recording that; {}", resign_by_hand(resign_url).0);
        return Some((Why::of(Code::STORE_AWAY, found).remedy(remedy), outage));
    }
    let out = current.map_or_else(String::new, |CurrentNode { node, service, is_restart_expected, .. }| {
        let is_out = is_restart_expected && service != Service::InTask;
        if is_out { format!(" while {node} is out of service") } else { format!(" during the task on {node}") }
    });
    // Only another member's response shows that the fault is not the observer's, unless it reports the node alive.
    let polled = |node: &NodeName| heard.poll.as_ref()?.node(&state.member(node)?.address);
    let is_only_unreachable = |node| polled(node).is_some_and(|polled| polled.by_peers == Some(true));
    let mute = if heard.mute.iter().all(is_only_unreachable) { &[] } else { heard.mute.as_slice() };
    let how = if mute.is_empty() { "unreachable or unavailable" } else { "unavailable" };
    let unavailable = format!("the event store has been {how} for {lasted}{out}");
    let (found, repair) = match mute {
        [] => (unavailable, CHECK_THE_STORE),
        unresponsive => {
            let them = if unresponsive.len() == 1 { "it" } else { "them" };
            let found = format!("{}, although no update stopped {them}; {unavailable}", not_responding(unresponsive));
            (found, "check that the instance is running, and check the node's log")
        }
    };
    let remedy = match current.filter(is_stopped) {
        Some(current) => format!(
            "{repair}. The worker starts {} automatically after 10 s without a leader, or after a minute \
             without writes; if it is still not running, start it manually: `{}`",
            current.node,
            start_command(&current, state, heard)
        ),
        None => repair.to_owned(),
    };
    Some((Why::of(Code::STORE_AWAY, found).remedy(remedy), outage))
}

/// An outage of the event store during which a node may be down, although the last read showed none.
fn unknown_state(history: &History, heard: &Heard, lasted: &str) -> Option<Why> {
    let unavailable = format!("the event store has been unreachable or unavailable for {lasted}");
    if let Some(current) = possibly_stopped(history, heard) {
        let found = format!("{unavailable}, and the update was about to take {} out of service", current.node);
        let start = start_command(&current, history.state(), heard);
        let remedy = format!("{CHECK_THE_STORE}. If {} stays stopped, start it manually: `{start}`", current.node);
        return Some(Why::of(Code::STORE_AWAY, found).remedy(remedy));
    }
    let why = Why::of(Code::STORE_AWAY, format!("{unavailable}, and no node responds")).remedy(CHECK_THE_STORE);
    has_no_response(heard).then_some(why)
}

fn has_no_response(heard: &Heard) -> bool {
    heard.poll.as_ref().is_some_and(|poll| !poll.has_a_response())
}

/// The selected node, if the update may have taken it down since the last read.
fn possibly_stopped<'a>(history: &'a History, heard: &Heard) -> Option<CurrentNode<'a>> {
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
fn update_problem(progress: &Progress, state: &State) -> Option<Why> {
    if state.broken.is_some() || state.parked.is_some() || state.was_parked_for_its_node() {
        return progress.waiting.clone();
    }
    held_by_a_person(progress.update, state).filter(|_| state.needs_a_person())
}

fn left_down(progress: &Progress, left: &Absence) -> Why {
    let code = progress.code.as_deref().unwrap_or(reason::LEFT_DOWN);
    let why = Why::with_stored_code(code, "the update has ended, so no worker will start the node");
    Why { remedy: progress.remedy.clone().or_else(|| left.remedy.clone()), ..why }
}

/// The last park that occurred while the current node was down. The flag is true if the cause of that park has been
/// resolved, although the node is still down.
fn last_park<'a>(state: &State, history: &'a [Recorded]) -> Option<(&'a UpdateParked, bool)> {
    if !state.was_parked_for_its_node() {
        return None;
    }
    let mut is_resolved = false;
    for (_, event) in events(history).rev() {
        match event {
            Event::UpdateParked(parked) => {
                return Some((parked, is_resolved && parked.code != GROUP_SUSPENSION_LIFTED));
            }
            Event::NodeSelected(_) => return None,
            // The stop or start succeeded, so a different cause keeps the node down from here on.
            Event::InstanceStopped(_) | Event::InstanceStarted(_) => is_resolved = true,
            _ => {}
        }
    }
    None
}

/// The last park, if its cause still keeps the current node down.
pub(crate) fn ongoing_park<'a>(state: &State, history: &'a History) -> Option<&'a UpdateParked> {
    let (parked, is_resolved) = last_park(state, history.recorded())?;
    (!is_resolved).then_some(parked)
}

/// The node that a problem affects.
fn node(progress: &Progress, state: &State, why: &Why) -> Option<NodeName> {
    let awaited = || state.awaited.as_ref()?.node.clone();
    let foreign = || state.foreign.as_ref().map(|change| change.node.clone());
    let delayed = || state.delayed.as_ref().filter(|delayed| delayed.reason == why.code)?.node.clone();
    let down = progress.not_running.first().cloned();
    down.or_else(awaited).or_else(foreign).or_else(delayed).or_else(|| progress.in_hand.clone())
}

/// When a failed instance start is retried.
fn next_try(state: &State, history: &[Recorded], now: Timestamp) -> Option<Timestamp> {
    let current =
        state.in_hand.as_ref().filter(|current| !current.failed_starts.is_empty() && current.step < Step::Started)?;
    if current.step != Step::StartFailed {
        return Some(now);
    }
    let mut failures = events(history).rev().filter(|(_, event)| matches!(event, Event::InstanceStartFailed(_)));
    failures.next()?.0.at.checked_add(next_start_after(current)?).ok()
}

fn title(
    progress: &Progress,
    history: &History,
    down: &[NodeName],
    heard: &Heard,
    node: Option<&NodeName>,
    why: &Why,
) -> String {
    let unresponsive = &heard.mute[..];
    let node = node.map_or("a node", NodeName::as_str);
    let (is, was) = if down.len() == 1 { ("is", "was") } else { ("are", "were") };
    match (why.code.as_str(), unresponsive.is_empty(), down.is_empty()) {
        (STORE_AWAY, true, true) if possibly_stopped(history, heard).is_some() => format!("{node} may be DOWN"),
        (STORE_AWAY, true, true) if has_no_response(heard) => "the cluster may be DOWN".to_owned(),
        (STORE_AWAY, false, true) => not_responding(unresponsive),
        (STORE_AWAY, false, false) => format!("{}, and {} {is} DOWN", not_responding(unresponsive), names(down)),
        (NO_WORKER, _, true) if heard.has_exited => "the update is waiting for the next apply".to_owned(),
        (NO_WORKER | WORKER_KEEPS_ENDING, _, true) => "the update's worker is down".to_owned(),
        (reason::APPROVAL_AWAITED, _, true) => AWAITS_APPROVAL.to_owned(),
        (reason::PAUSED, _, true) => IS_PAUSED.to_owned(),
        (RESTART_NOT_SEEN, _, true) => format!("the restart of {node} is not confirmed"),
        (GROUP_NOT_SUSPENDED, _, true) => "the Auto Scaling group is not suspended".to_owned(),
        (LEAVING_CHECK, _, true) => "a voter is leaving its Auto Scaling group".to_owned(),
        (GROUP_NOT_RESUMED, _, true) => "the Auto Scaling group cannot be resumed".to_owned(),
        (GROUP_SUSPENSION_LIFTED, _, true) => "the Auto Scaling group was resumed during the update".to_owned(),
        (REPLICA_FAILED, _, true) => "a read-only replica has failed".to_owned(),
        (TLS_FAILED, _, true) => format!("TLS error with {node}"),
        (HOOKS_MISSING, _, true) => "a required hook is not configured on the worker".to_owned(),
        (HOOK_FAILED, _, true) => match history.update().parked_gate() {
            Some(gate) => format!("the {} hook is failing", gate_name(gate)),
            None => "a hook is failing".to_owned(),
        },
        (_, _, true) => "operator action is required".to_owned(),
        // The update has ended, and an operator may have started the nodes since.
        (_, _, false) if progress.waiting.is_none() => format!("{} {was} left DOWN", names(down)),
        (_, _, false) => format!("{} {is} DOWN", names(down)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::availability::{ClusterPoll, PolledNode};
    use crate::domain::cluster::NodeState;
    use crate::domain::ids::Revision;
    use crate::status::account::Account;
    use crate::test_history::{HistoryBuilder, UPDATE};
    use crate::update::event::{Gate, PauseRequested, Role, UpdatePaused};
    use crate::update::state::{AwaitedApproval, fold};

    #[test]
    fn a_pause_and_its_gate_have_one_notice_each() {
        let mut builder = HistoryBuilder::planned();
        builder.push(PauseRequested::default()).push(UpdatePaused { by: None, why: None });
        let mut state = fold(&builder.history);
        state.awaited = Some(AwaitedApproval { gate: Gate::EachNode, node: None, revision: Revision(4) });
        let notices = Account::of(UPDATE, &state, &builder.history, &Heard::default(), builder.now()).status.notices;
        assert_eq!(Vec::from_iter(notices.iter().map(|notice| &notice.code)), ["paused", "approvalAwaited"]);
    }

    #[test]
    fn a_stalled_update_reports_its_node_as_down_only_while_it_does_not_serve() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(40);
        let history: History = builder.history.iter().cloned().map(crate::aggregate::Entry::from_recorded).collect();
        let headline = |state| {
            let mut node = PolledNode::silent(history.state().member(&"esdb-2".into()).unwrap().address.clone());
            node.state = state;
            let mut poll = ClusterPoll::default();
            poll.nodes.push(node);
            let heard = Heard { silent: Some(40.0), ..Heard::default() }.with_poll(history.state(), Some(&poll));
            Account::in_history(UPDATE, &history, &heard, builder.now()).trouble.unwrap().headline()
        };
        assert!(headline(None).starts_with("esdb-2 is DOWN ("), "{}", headline(None));
        assert_eq!(headline(Some(NodeState::Follower)), "the update's worker is down");
    }
}

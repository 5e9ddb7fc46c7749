//! The notices that come from an update's stream, other than its problem and the outages that still last.

use jiff::Timestamp;

use super::notice::{Notice, Severity};
use super::operation::planned_erasure;
use super::overview::Overview;
use super::why::resume_command;
use super::{canary, names, seconds_between, short_seconds};
use crate::aggregate::{Activity, History, Outage, Update, Warning};
use crate::domain::ids::UpdateId;
use crate::update::event::NodeResult;
use crate::update::plan::INDEXES_CHECK;
use crate::update::state::{End, State};

/// The code of a request that no worker has picked up.
pub const REQUEST_QUEUED: &str = "requestQueued";

/// The code of an outage that is over.
pub const OUTAGE: &str = "outage";

pub const SPACE_RECLAIMED: &str = "spaceReclaimed";

pub(crate) fn of(overview: &Overview, state: &State, update: &Update) -> Vec<Notice> {
    let outages = update.outages().iter().filter_map(|outage| past_outage(outage, state));
    let kept = paused(overview.update, state).into_iter().chain(kept_node(state)).chain(reservations(update));
    outages
        .chain(kept)
        .chain(of_overview(overview))
        .chain(erasure(state, update))
        .chain(canary::notice(update))
        .collect()
}

pub(crate) fn of_overview(overview: &Overview) -> impl Iterator<Item = Notice> {
    let warning = |w: &Warning| Notice::new(Severity::Warning, w.code, Some(&w.node), w.message.clone());
    let suspended =
        |group| info("groupSuspended", format!("Auto Scaling group {group} is suspended until the update ends"));
    let space = overview.reclaimed_in_words().map(|totals| info(SPACE_RECLAIMED, format!("disk space: {totals}")));
    overview.warnings.iter().map(warning).chain(overview.suspended_groups.iter().map(suspended)).chain(space)
}

fn info(code: &str, message: String) -> Notice {
    Notice::new(Severity::Info, code, None, message)
}

/// An outage that has ended, or that outlasted the update.
fn past_outage(outage: &Outage, state: &State) -> Option<Notice> {
    let notice = Notice::new(Severity::Info, OUTAGE, outage.node.as_ref(), describe_outage(outage, state));
    (outage.until.is_some() || state.end.is_some()).then_some(Notice { since: Some(outage.since), ..notice })
}

/// States an outage with its start and, unless it still lasts, its length.
pub fn describe_outage(outage: &Outage, state: &State) -> String {
    let what = match (&outage.node, outage.is_flapping) {
        (Some(node), false) => format!("{node} was down"),
        (Some(node), true) => format!("{node} kept going down"),
        (None, false) => "the cluster had no quorum".to_owned(),
        (None, true) => "the cluster kept losing its quorum".to_owned(),
    };
    let length = |until| short_seconds(seconds_between(outage.since, until));
    let from = outage.since.strftime("%F %T UTC");
    match (outage.until, state.end.as_ref().and(state.last_at)) {
        (Some(until), _) => format!("{what} for {} from {from}", length(until)),
        (None, Some(end)) => format!("{what} from {from}, and still {} later when the update ended", length(end)),
        (None, None) => format!("{what} from {from}, with no recorded end"),
    }
}

fn paused(id: UpdateId, state: &State) -> Option<Notice> {
    state.paused.as_ref().filter(|_| state.end.is_none() && state.cancelled.is_none() && state.foreign.is_none())?;
    Some(Notice { command: Some(resume_command(id, state)), ..info("paused", "the update is paused".to_owned()) })
}

/// The notice for an update that waits for an operator after its `apply` has exited.
pub(crate) fn unwatched(id: UpdateId) -> Notice {
    let message = "its `apply` has exited, so nothing watches the cluster, and commands wait for the next `apply`";
    Notice { command: Some(format!("esdb-rollout apply --update {id}")), ..info("notWatched", message.to_owned()) }
}

/// The cut-off of a scavenge that has completed or may still do so.
fn erasure(state: &State, update: &Update) -> Option<Notice> {
    let skips_a_node = state.results.values().any(|outcome| outcome.result == NodeResult::Pending);
    let verb = match state.end {
        Some(End::Completed(_)) => "erased",
        None if state.cancelled.is_none() && state.failure.is_none() && !skips_a_node => "erases",
        Some(_) | None => return None,
    };
    let cut_off =
        planned_erasure(&update.spec().operation, state.request.as_ref()?, state.plan.as_ref(), state.requested_at?)?;
    let checks = state.plan.iter().flat_map(|plan| &plan.checks).filter(|check| check.code == INDEXES_CHECK);
    let indexes = match Vec::from_iter(checks.filter_map(|check| check.node.clone())).as_slice() {
        [] => String::new(),
        nodes => format!("; any secondary indexes on {} keep their entries", names(nodes)),
    };
    let copies = "backups, snapshots and events that projections emitted keep their copies (docs/scavenge.md)";
    Some(info("erasureCutOff", format!("the scavenge {verb} {cut_off}{indexes}; {copies}")))
}

fn kept_node(state: &State) -> Option<Notice> {
    let current = state.in_hand.as_ref().filter(|current| Activity::of(current) == Activity::Preparing)?;
    let tag = if current.fence.is_some() { " and keeps its tag" } else { "" };
    let message = format!("{} stays selected{tag} while the update waits", current.node);
    state.stands_still().then(|| Notice::new(Severity::Info, "nodeKept", Some(&current.node), message))
}

fn reservations(update: &Update) -> Option<Notice> {
    let (node, types) = update.reservations()?;
    let types: Vec<&str> = types.iter().map(|t| t.as_str()).collect();
    let message = format!("capacity for {node} is reserved and billed: {}", types.join(", "));
    Some(Notice::new(Severity::Info, "capacityReserved", Some(node), message))
}

/// The notice for another request, which will run whenever a worker picks it up.
pub fn queued(overview: &Overview, history: &History, now: Timestamp) -> Notice {
    let (id, by) = (overview.update, overview.by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default());
    let age = short_seconds(history.state().requested_at.map_or(0.0, |at| seconds_between(at, now)));
    let message = format!("{}, requested{by} {age} ago, runs when a worker picks it up", overview.what());
    let command = format!("esdb-rollout cancel {id}");
    Notice {
        remedy: Some(format!("to withdraw it: `{command}`")),
        command: Some(command),
        ..Notice::new(Severity::Warning, REQUEST_QUEUED, None, message)
    }
}

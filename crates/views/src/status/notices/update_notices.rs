//! The notices that come from an update's stream, other than its problem and the outages that still last.

use jiff::Timestamp;

use super::notice::{Notice, Severity};
use crate::aggregate::{Activity, History, Outage, Update, Warning};
use crate::domain::ids::UpdateId;
use crate::domain::reason::{self, Code};
use crate::status::nodes::current_node::under_way;
use crate::status::overview::Overview;
use crate::status::steps::{apply_command, approve_command, resume_command};
use crate::status::why::awaited;
use crate::text::canary;
use crate::text::operation::planned_erasure;
use crate::update::event::{Event, NodeResult};
use crate::update::plan::INDEXES_CHECK;
use crate::update::state::{End, State};
use crate::{events, length, names, seconds_between, short_seconds};

/// The code of a request that no worker has picked up.
pub const REQUEST_QUEUED: &str = reason::REQUEST_QUEUED;

/// The code of an outage that is over.
pub const OUTAGE: &str = reason::OUTAGE;

pub const SPACE_RECLAIMED: &str = reason::SPACE_RECLAIMED;

/// A worker's first poll of a member has timed out within this many seconds of its assignment.
const FIRST_POLL_SECONDS: f64 = 5.0;

pub(crate) fn of(overview: &Overview, state: &State, history: &History) -> Vec<Notice> {
    let update = history.update();
    let outages = update.outages().iter().filter_map(|outage| past_outage(outage, history));
    let held = paused(overview.update, state).into_iter().chain(approval_after_a_pause(overview.update, state));
    let kept = held.chain(kept_node(state)).chain(reservations(update));
    outages
        .chain(kept)
        .chain(scheduled(overview))
        .chain(of_overview(overview))
        .chain(erasure(state, update))
        .chain(super::workloads::notes(update))
        .chain(canary::notice_with_rollback(overview.update, update))
        .chain(super::request_notices::of(history))
        .collect()
}

pub(crate) fn of_overview(overview: &Overview) -> impl Iterator<Item = Notice> {
    let warning = |w: &Warning| Notice::with_stored_code(Severity::Warning, w.code, Some(&w.node), w.message.clone());
    let suspended =
        |group| info(Code::GROUP_SUSPENDED, format!("Auto Scaling group {group} is suspended until the update ends"));
    let space =
        overview.reclaimed_in_words().map(|totals| info(Code::SPACE_RECLAIMED, format!("disk space: {totals}")));
    overview.warnings.iter().map(warning).chain(overview.suspended_groups.iter().map(suspended)).chain(space)
}

fn info(code: Code, message: String) -> Notice {
    Notice::new(Severity::Info, code, None, message)
}

/// An outage that has ended, or that outlasted the update.
fn past_outage(outage: &Outage, history: &History) -> Option<Notice> {
    let notice = Notice::new(Severity::Info, Code::OUTAGE, outage.node.as_ref(), outage_in_words(outage, history));
    let notice = Notice { since: Some(outage.since), or_earlier: began_unwatched(outage, history), ..notice };
    (outage.until.is_some() || history.state().end.is_some()).then_some(notice)
}

fn is_first_poll(at: Timestamp, assigned_at: Timestamp) -> bool {
    at.duration_since(assigned_at).as_secs_f64().abs() <= FIRST_POLL_SECONDS
}

/// Whether a worker found the outage with its first poll, so that it may have begun earlier than recorded.
pub fn began_unwatched(outage: &Outage, history: &History) -> bool {
    events(history.recorded()).any(|(recorded, event)| match event {
        Event::UpdatePlanned(_) => outage.since <= recorded.at,
        Event::WorkerAssigned(_) => is_first_poll(outage.since, recorded.at),
        _ => false,
    })
}

/// Whether a later worker found the outage over with its first poll, so that it may have ended earlier than recorded.
#[doc(hidden)]
pub fn ended_unwatched(outage: &Outage, history: &History) -> bool {
    let mut takeovers = events(history.recorded())
        .filter(|(recorded, event)| matches!(event, Event::WorkerAssigned(_)) && recorded.at > outage.since);
    outage.until.is_some_and(|until| takeovers.any(|(recorded, _)| is_first_poll(until, recorded.at)))
}

/// States an outage with its start and, if that is known, its length.
pub fn outage_in_words(outage: &Outage, history: &History) -> String {
    let (state, or_earlier) = (history.state(), began_unwatched(outage, history));
    let what = match (&outage.node, outage.is_flapping) {
        (Some(node), false) => format!("{node} was down"),
        (Some(node), true) => format!("{node} kept going down"),
        (None, false) => "the cluster had no quorum".to_owned(),
        (None, true) => "the cluster kept losing its quorum".to_owned(),
    };
    let length = |until| length(outage.since, or_earlier, until);
    let from = format!("{}{}", outage.since.strftime("%F %T UTC"), if or_earlier { " or earlier" } else { "" });
    match (outage.until, state.end.as_ref().and(state.last_at)) {
        (Some(until), _) if ended_unwatched(outage, history) => {
            format!("{what} from {from}, until {} at the latest", until.strftime("%F %T UTC"))
        }
        (Some(until), _) => format!("{what} for {} from {from}", length(until)),
        (None, Some(end)) => format!("{what} from {from}, and still {} later when the update ended", length(end)),
        (None, None) => format!("{what} from {from}, with no recorded end"),
    }
}

fn paused(id: UpdateId, state: &State) -> Option<Notice> {
    state.paused.as_ref().filter(|_| state.end.is_none() && state.cancelled.is_none() && state.foreign.is_none())?;
    let message = match under_way(state) {
        Some(node) => format!("the update pauses once it has finished {node}"),
        None => "the update is paused".to_owned(),
    };
    Some(Notice { command: Some(resume_command(id, state)), ..info(Code::PAUSED, message) })
}

/// The approval that a paused update also needs.
fn approval_after_a_pause(id: UpdateId, state: &State) -> Option<Notice> {
    state.paused.as_ref().filter(|_| state.end.is_none() && state.cancelled.is_none())?;
    let why = awaited(id, state)?;
    Some(Notice {
        command: state.requested_approval().map(|awaited| approve_command(id, awaited)),
        remedy: why.remedy,
        ..info(Code::APPROVAL_AWAITED, why.detail)
    })
}

/// The notice for an update that waits for an operator after its `apply` has exited.
pub(crate) fn unwatched(id: UpdateId) -> Notice {
    let message = "its `apply` has exited, so nothing watches the cluster or continues the update";
    let command = apply_command(id);
    Notice {
        remedy: Some(format!("run it last: `{command}`")),
        command: Some(command),
        ..info(Code::NOT_WATCHED, message.to_owned())
    }
}

fn scheduled(overview: &Overview) -> Option<Notice> {
    overview.waiting.as_ref().filter(|why| why.code == reason::NOT_BEFORE)?;
    Some(info(Code::NOT_WATCHED, "no member is watched until the update starts".to_owned()))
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
    let copies = "backups, snapshots and events that projections emitted keep their copies (docs/how-to/erase-data.md)";
    Some(info(Code::ERASURE_CUT_OFF, format!("the scavenge {verb} {cut_off}{indexes}; {copies}")))
}

fn kept_node(state: &State) -> Option<Notice> {
    let current = state.in_hand.as_ref().filter(|current| Activity::of(current) == Activity::Preparing)?;
    let tag = if current.fence.is_some() { " and keeps its tag" } else { "" };
    let message = format!("{} stays selected{tag} while the update waits", current.node);
    state.stands_still().then(|| Notice::new(Severity::Info, Code::NODE_KEPT, Some(&current.node), message))
}

fn reservations(update: &Update) -> Option<Notice> {
    let (node, types) = update.reservations()?;
    let types: Vec<&str> = types.iter().map(|t| t.as_str()).collect();
    let message = format!("capacity for {node} is reserved and billed: {}", types.join(", "));
    Some(Notice::new(Severity::Info, Code::CAPACITY_RESERVED, Some(node), message))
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
        ..Notice::new(Severity::Warning, Code::REQUEST_QUEUED, None, message)
    }
}

/// The notice for a planned update, if the unfinished updates of other clusters reach the concurrency `limit`.
pub fn behind(ahead: &[Overview], limit: usize) -> Option<Notice> {
    let first = ahead.first().filter(|_| ahead.len() >= limit)?;
    let reason = first.waiting.as_ref().map(|why| format!("; {}", why.detail)).unwrap_or_default();
    let more = if ahead.len() > 1 { format!(" and {} more", ahead.len() - 1) } else { String::new() };
    let message = format!("this update would wait for update {} ({}{reason}){more}", first.update, first.headline());
    let remedy = format!(
        "to start sooner, cancel what is ahead, or raise `max_concurrent_updates`, which is {limit}, and restart any workers"
    );
    Some(Notice { remedy: Some(remedy), ..Notice::new(Severity::Warning, Code::WAITS_FOR_ROOM, None, message) })
}

//! The notices that come from an update's stream, other than its problem and the outages that still last.

use jiff::Timestamp;

use super::canary;
use super::notice::{Notice, Severity};
use crate::advice::steps::Situation;
use crate::domain::data_loss::DataLoss;
use crate::domain::ids::UpdateId;
use crate::domain::reason::{self, Code, SCAVENGE_INDEXES};
use crate::event::{GateName, NodeResult};
use crate::lifecycle::state::{End, State};
use crate::observed::later::LaterUpdates;
use crate::recorded::current_node::under_way;
use crate::recorded::drift::Drift;
pub use crate::recorded::outage::{began_unwatched, ended_unwatched};
use crate::recorded::why::awaited;
use crate::summary::progress::Progress;
use crate::text;
use crate::text::commands::{approve_command, resume_command};
use crate::text::line::Text;
use crate::text::operation::planned_erasure;
use crate::text::suggestion::Suggestion;
use crate::text::{length, names, seconds_between, short_seconds};
use crate::update::{Activity, History, Outage, Update, Warning};

pub(crate) fn of(overview: &Progress, situation: Situation<'_>) -> Vec<Notice> {
    let Situation { state, history, heard, .. } = situation;
    let update = history.update();
    let id = overview.update;

    let mut notices = Vec::from_iter(update.outages().iter().filter_map(|outage| past_outage(outage, history)));
    notices.extend(paused(id, state));
    notices.extend(approval_after_a_pause(id, state));
    notices.extend(kept_node(state));
    notices.extend(reservations(update));
    notices.extend(scheduled(overview));
    notices.extend(of_overview(overview));
    notices.extend(erasure(state, update));
    notices.extend(super::workloads::notes(update));
    let can_be_rolled_back =
        heard.later.active.is_none() && !heard.later.has_changed_types() && heard.audience.takes_advice();
    notices.extend(if can_be_rolled_back { canary::notice_with_rollback(id, update) } else { canary::notice(update) });
    notices.extend(later_resize(&heard.later, update));
    notices.extend(super::request_notices::of(history));
    notices
}

fn of_overview(overview: &Progress) -> Vec<Notice> {
    let mut notices = Vec::new();
    for Warning { code, node, message, .. } in &overview.warnings {
        notices.push(Notice::with_stored_code(Severity::Warning, code, Some(node), message.clone()));
    }
    for group in &overview.suspended_groups {
        let message = format!("Auto Scaling group {group} is suspended until the update ends");
        notices.push(info(Code::GROUP_SUSPENDED, message));
    }
    if let Some(totals) = &overview.reclaimed {
        notices.push(info(Code::SPACE_RECLAIMED, format!("disk space: {totals}")));
    }
    notices
}

fn info(code: Code, message: impl Into<Text>) -> Notice {
    Notice::new(Severity::Info, code, None, message)
}

/// Names the update that has changed the types that this one left.
fn later_resize(later: &LaterUpdates, update: &Update) -> Option<Notice> {
    let message = if let Some(undo) = later.rolled_back_by {
        text!("update {} has since rolled this resize back", undo)
    } else if let Some(undo) = later.rolling_back {
        text!("update {} is rolling this resize back", undo)
    } else if let Some(resize) = later.resized_by
        && Drift::of(update).is_some()
    {
        text!("update {} has since changed the instance types, so its status has the ones to keep", resize)
    } else {
        return None;
    };
    Some(info(Code::LATER_UPDATE, message))
}

/// The data losses that no operator has reviewed. They outlast their update, so they belong to the cluster's status.
pub(crate) fn unreviewed_losses(situation: Situation<'_>) -> Vec<Notice> {
    let Situation { update: id, state, history, heard } = situation;
    if heard.later.has_a_plan || history.update().parked_gate() == Some(GateName::DataLoss) {
        return Vec::new();
    }

    // An unfinished update reports its own loss as its failure.
    let mut losses = history.update().unreviewed_data_losses(id).losses;
    losses.retain(|loss| loss.update != id || state.end.is_some());

    let remedy = "check that every node has its volume mounted, also after a start (findmnt, /etc/fstab), and then add \
                  `--waive earlierDataLoss --why REASON` to the next update";
    let notice = |loss: &DataLoss| Notice {
        title: Some(format!("{} LOST ITS DATA", loss.node)),
        remedy: Some(remedy.into()),
        ..Notice::new(
            Severity::Warning,
            Code::EARLIER_DATA_LOSS,
            Some(&loss.node),
            text!("nobody has reviewed what update {} found", loss.update),
        )
    };
    losses.iter().map(notice).collect()
}

/// Says who can take the steps that the reader's login cannot.
pub fn read_only_login() -> Notice {
    let message = "this login can only read the update. Running or controlling it takes an operator: an admin, or a \
                   member of the group $ops or esdb-rollout";
    Notice::new(Severity::Warning, Code::STORE_USER_DENIED, None, message.to_owned())
}

/// An outage that has ended, or that outlasted the update.
fn past_outage(outage: &Outage, history: &History) -> Option<Notice> {
    if outage.until.is_none() && history.state().end.is_none() {
        return None;
    }

    Some(Notice {
        since: Some(outage.since),
        or_earlier: began_unwatched(outage, history),
        ..Notice::new(Severity::Info, Code::OUTAGE, outage.node.as_ref(), outage_in_words(outage, history))
    })
}

/// States an outage with its start and, if that is known, its length.
pub fn outage_in_words(outage: &Outage, history: &History) -> Text {
    let state = history.state();
    let update_ended_at = if state.end.is_some() { state.last_at } else { None };
    let or_earlier = began_unwatched(outage, history);

    let what = match (&outage.node, outage.is_flapping) {
        (Some(node), false) => format!("{node} was down"),
        (Some(node), true) => format!("{node} kept going down"),
        (None, false) => "the cluster had no quorum".to_owned(),
        (None, true) => "the cluster kept losing its quorum".to_owned(),
    };
    let length = |until| length(outage.since, or_earlier, until);
    let time = |at| Text::time_as(at, "%F %T %Z");
    let from = time(outage.since).then(if or_earlier { " or earlier" } else { "" });

    match (outage.until, update_ended_at) {
        (Some(until), _) if ended_unwatched(outage, history) => {
            text!("{what} from {}, until {} at the latest", from, time(until))
        }
        (Some(until), _) => text!("{what} for {} from {}", length(until), from),
        (None, Some(end)) => text!("{what} from {}, and still {} later when the update ended", from, length(end)),
        (None, None) => text!("{what} from {}, with no recorded end", from),
    }
}

/// Whether the update is paused, and has neither ended nor been cancelled.
fn is_pause_in_effect(state: &State) -> bool {
    state.paused.is_some() && state.end.is_none() && state.cancelled.is_none()
}

fn paused(id: UpdateId, state: &State) -> Option<Notice> {
    if !is_pause_in_effect(state) || state.foreign.is_some() {
        return None;
    }

    let message = match under_way(state) {
        Some(node) => format!("the update pauses once it has finished {node}"),
        None => "the update is paused".to_owned(),
    };
    Some(Notice { command: Some(resume_command(id, state).into()), ..info(Code::PAUSED, message) })
}

/// The approval that a paused update also needs.
fn approval_after_a_pause(id: UpdateId, state: &State) -> Option<Notice> {
    if !is_pause_in_effect(state) {
        return None;
    }

    let why = awaited(id, state)?;
    Some(Notice {
        command: state.requested_approval().map(|awaited| approve_command(id, state, awaited).into()),
        remedy: why.remedy,
        ..info(Code::APPROVAL_AWAITED, why.detail)
    })
}

/// The notice for an update that waits for an operator after its `apply` has exited.
pub(crate) fn unwatched(id: UpdateId) -> Notice {
    let message = "its `apply` has exited, so nothing watches the cluster or continues the update";
    info(Code::NOT_WATCHED, message).advising("run it last", Suggestion::Continue(id))
}

fn scheduled(overview: &Progress) -> Option<Notice> {
    let is_scheduled = overview.waiting.as_ref().is_some_and(|why| why.code == reason::NOT_BEFORE);
    is_scheduled.then(|| info(Code::NOT_WATCHED, "no member is watched until the update starts".to_owned()))
}

/// The cut-off of a scavenge that has completed or may still do so.
fn erasure(state: &State, update: &Update) -> Option<Notice> {
    let skips_a_node = state.results.values().any(|outcome| outcome.result == NodeResult::Pending);
    let verb = match state.end {
        Some(End::Completed(_)) => "erased",
        None if state.cancelled.is_none() && state.failure.is_none() && !skips_a_node => "erases",
        Some(_) | None => return None,
    };

    let request = state.request.as_ref()?;
    let requested_at = state.requested_at?;
    let cut_off = planned_erasure(&update.spec().operation, request, state.plan.as_ref(), requested_at)?;

    let checks = state.plan.iter().flat_map(|plan| &plan.checks).filter(|check| check.code == SCAVENGE_INDEXES);
    let indexes = match Vec::from_iter(checks.filter_map(|check| check.node.clone())).as_slice() {
        [] => String::new(),
        nodes => format!("; any secondary indexes on {} keep their entries", names(nodes)),
    };
    let copies = "backups, snapshots and events that projections emitted keep their copies (docs/how-to/erase-data.md)";
    Some(info(Code::ERASURE_CUT_OFF, format!("the scavenge {verb} {cut_off}{indexes}; {copies}")))
}

fn kept_node(state: &State) -> Option<Notice> {
    let current = state.current.as_ref()?;
    if Activity::of(current) != Activity::Preparing || !state.stands_still() {
        return None;
    }

    let tag = if current.fence.is_some() { " and keeps its tag" } else { "" };
    let message = format!("{} stays selected{tag} while the update waits", current.node);
    Some(Notice::new(Severity::Info, Code::NODE_KEPT, Some(&current.node), message))
}

fn reservations(update: &Update) -> Option<Notice> {
    let (node, types) = update.reservations()?;
    let types: Vec<&str> = types.iter().map(|t| t.as_str()).collect();
    let message = format!("capacity for {node} is reserved and billed: {}", types.join(", "));
    Some(Notice::new(Severity::Info, Code::CAPACITY_RESERVED, Some(node), message))
}

/// The notice for another request, which will run whenever a worker picks it up.
pub fn queued(overview: &Progress, history: &History, now: Timestamp) -> Notice {
    let by = overview.requester().map(|by| format!(" by {by}")).unwrap_or_default();
    let age = short_seconds(history.state().requested_at.map_or(0.0, |at| seconds_between(at, now)));
    let message = format!("{}, requested{by} {age} ago, runs when a worker picks it up", overview.what());

    Notice::new(Severity::Warning, Code::REQUEST_QUEUED, None, message)
        .advising("to withdraw it", Suggestion::Cancel(overview.update))
}

/// The notice for a planned update, if the unfinished updates of other clusters reach the concurrency `limit`.
pub fn behind(ahead: &[Progress], limit: usize) -> Option<Notice> {
    if ahead.len() < limit {
        return None;
    }

    let first = ahead.first()?;
    let reason = first.waiting.as_ref().map(|why| text!("; {}", &why.detail)).unwrap_or_default();
    let more = if ahead.len() > 1 { format!(" and {} more", ahead.len() - 1) } else { String::new() };
    let message = text!("this update would wait for update {} ({}{}){more}", first.update, first.headline(), reason);
    let remedy = format!(
        "to start sooner, cancel what is ahead, or raise `max_concurrent_updates`, which is {limit}, and restart any workers"
    );
    Some(Notice { remedy: Some(remedy.into()), ..Notice::new(Severity::Warning, Code::WAITS_FOR_ROOM, None, message) })
}

//! Lists what needs an operator in one cluster. The list follows from the updates' streams and a poll, and is not stored.

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use super::cache::{ClusterUpdates, Summary};
use crate::app::bookings::Forecast;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::reason::{APPROVAL_AWAITED, EARLIER_DATA_LOSS, PAUSED};
use crate::event::{Event, UpdateRequested};
use crate::lifecycle::state::Verdict;
use crate::ports::Clock;
use crate::store::tracked::Tracked;
use crate::views::notice::Notice;
use crate::views::status::{Status, is_of_the_cluster};
use crate::views::trouble::UpdateStatus;

/// How long a failed update or a rejected booking is listed, unless a later update does its work.
const LISTED_FOR: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Whether the status of a cluster has an alert, or only a gate.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) enum Attention {
    Alert,
    /// Nothing is wrong, and the request asked for an approval.
    Approval,
}

impl Attention {
    pub fn of(status: &Status, account: Option<&UpdateStatus>) -> Option<Self> {
        if account.is_some_and(UpdateStatus::only_awaits_approval) {
            Some(Attention::Approval)
        } else if status.is_impaired() || status.alerts().next().is_some() {
            Some(Attention::Alert)
        } else {
            None
        }
    }
}

/// Most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
enum Kind {
    Alert,
    DataLoss,
    FailedUpdate,
    RejectedBooking,
    OverdueBooking,
    Approval,
}

/// One thing that needs an operator.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct AttentionItem {
    /// An alert, a data loss and an approval have their details in the cluster's `notices`, and the others in `update`.
    kind: Kind,
    /// A few words, such as `esdb-2 is DOWN`.
    title: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    update: Option<UpdateId>,
    /// When it began, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    since: Option<Timestamp>,
}

impl AttentionItem {
    fn of_notice(kind: Kind, notice: &Notice) -> Self {
        let title = notice.title.as_deref().unwrap_or(&notice.message).to_owned();
        Self { kind, title, update: None, since: notice.since }
    }

    fn of_update(kind: Kind, title: String, update: UpdateId, since: Timestamp) -> Self {
        Self { kind, title, update: Some(update), since: Some(since) }
    }
}

/// What the list needs to know about an update whose history is not kept.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Outline {
    pub has_plan: bool,
    /// A node that was only skipped does not count.
    pub has_selected_a_node: bool,
    ended_at: Option<Timestamp>,
    is_rejected_when_due: bool,
    /// The request, without the fields in which its retry differs.
    change: Option<UpdateRequested>,
}

impl Outline {
    pub fn of(tracked: &Tracked) -> Self {
        let state = tracked.state();
        let mut outline = Self { has_plan: state.plan.is_some(), ..Self::default() };
        for recorded in tracked.history.recorded() {
            match recorded.event() {
                Some(Event::NodeSelected(_)) => outline.has_selected_a_node = true,
                Some(Event::UpdateCompleted(_) | Event::UpdateFailed(_) | Event::UpdateRejected(_)) => {
                    outline.ended_at.get_or_insert(recorded.at);
                }
                Some(_) | None => {}
            }
        }

        if let Some(request) = &state.request {
            let was_due = outline.ended_at.is_some_and(|at| !request.starts_after(at));
            outline.is_rejected_when_due = state.verdict() == Verdict::Rejected && request.is_booking() && was_due;
            outline.change = Some(UpdateRequested { not_before: None, supersedes: None, ..request.comparable() });
        }
        outline
    }

    /// The time at which the update ended, if it is still listed.
    fn recent_end(&self, now: Timestamp) -> Option<Timestamp> {
        self.ended_at.filter(|at| now.duration_since(*at) < LISTED_FOR)
    }
}

/// The updates and requests of one cluster.
#[derive(Clone, Copy)]
pub(super) struct Sources<'a> {
    pub cluster: &'a ClusterName,
    pub updates: &'a ClusterUpdates,
    pub bookings: &'a [Forecast],
    /// The requests of all clusters that ended without a worker.
    pub unassigned: &'a [Summary],
}

/// The unreviewed data losses that the latest update does not know, because it has no plan.
pub(super) fn earlier_data_losses(updates: &ClusterUpdates, clock: &dyn Clock) -> Vec<Notice> {
    if updates.active_or_latest().is_some_and(|latest| latest.tracked.state().plan.is_some()) {
        return Vec::new();
    }
    let Some(planned) = updates.latest_with(|outline| outline.has_plan) else { return Vec::new() };

    let mut notices = planned.status(None, clock).status.notices;
    notices.retain(|notice| notice.code == EARLIER_DATA_LOSS);
    notices
}

/// Lists what needs an operator, most urgent first. `attention` is that of `status`.
pub(super) fn list(
    status: &Status,
    attention: Option<Attention>,
    sources: Sources<'_>,
    clock: &dyn Clock,
) -> Vec<AttentionItem> {
    let mut items = of_status(status, attention);
    items.extend(failed_update(sources.updates, clock));
    items.extend(rejected_bookings(sources, clock));
    items.extend(sources.bookings.iter().filter_map(|forecast| overdue_booking(&forecast.tracked, clock)));
    items.sort_by_key(|item| item.kind);
    items
}

fn of_status(status: &Status, attention: Option<Attention>) -> Vec<AttentionItem> {
    let mut items = Vec::new();
    for alert in status.alerts() {
        let is_of_the_gate = [APPROVAL_AWAITED, PAUSED].contains(&alert.code.as_str());
        let kind = match attention {
            Some(Attention::Approval) if is_of_the_gate => Kind::Approval,
            Some(_) | None => Kind::Alert,
        };
        items.push(AttentionItem::of_notice(kind, alert));
    }

    // A replica that is down, or a node that cannot be verified, has only a warning.
    if items.is_empty() && attention.is_some() {
        let warnings = status.notices.iter().filter(|notice| is_of_the_cluster(&notice.code));
        items.extend(warnings.map(|warning| AttentionItem::of_notice(Kind::Alert, warning)));
    }

    let is_unlisted_loss =
        |notice: &&Notice| notice.code == EARLIER_DATA_LOSS && status.alerts().all(|alert| alert != *notice);
    let losses = status.notices.iter().filter(is_unlisted_loss);
    items.extend(losses.map(|loss| AttentionItem::of_notice(Kind::DataLoss, loss)));
    items
}

fn failed_update(updates: &ClusterUpdates, clock: &dyn Clock) -> Option<AttentionItem> {
    let loaded = updates.latest_with(|outline| outline.has_selected_a_node)?;
    if loaded.tracked.state().verdict() != Verdict::Failed {
        return None;
    }
    let failed_at = Outline::of(&loaded.tracked).recent_end(clock.wall())?;

    let status = loaded.status(None, clock);
    if status.done_by.is_some() || status.later.rolled_back_by.is_some() {
        return None;
    }

    let title = format!("{} failed", status.progress.what());
    Some(AttentionItem::of_update(Kind::FailedUpdate, title, loaded.tracked.update, failed_at))
}

fn rejected_bookings(sources: Sources<'_>, clock: &dyn Clock) -> Vec<AttentionItem> {
    let Sources { cluster, updates, unassigned, .. } = sources;
    let now = clock.wall();
    let mut recent = Vec::from_iter(unassigned.iter().filter(|request| request.cluster == *cluster).cloned());
    recent.retain(|request| !updates.order.contains(&request.update));
    recent.extend(updates.summaries(cluster, clock).filter(|update| update.outline.recent_end(now).is_some()));

    let mut items = Vec::new();
    for booking in recent.iter().filter(|update| update.outline.is_rejected_when_due) {
        let Some(rejected_at) = booking.outline.recent_end(now) else { continue };
        let has_done_its_work = |other: &Summary| {
            other.verdict == Verdict::Completed.name()
                && other.outline.ended_at > booking.outline.ended_at
                && other.outline.change == booking.outline.change
        };
        if !recent.iter().any(has_done_its_work) {
            let title = format!("booked {} was rejected", booking.what);
            items.push(AttentionItem::of_update(Kind::RejectedBooking, title, booking.update, rejected_at));
        }
    }
    items
}

fn overdue_booking(tracked: &Tracked, clock: &dyn Clock) -> Option<AttentionItem> {
    let booking = tracked.booking()?;
    let now = clock.wall();
    if !booking.is_late(now) && !booking.is_missed(now) {
        return None;
    }

    let title = format!("booked {} is overdue", tracked.progress(clock).what());
    Some(AttentionItem::of_update(Kind::OverdueBooking, title, tracked.update, booking.due_at))
}

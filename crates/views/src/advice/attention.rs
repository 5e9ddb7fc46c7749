//! Lists what needs an operator in one cluster, for `status` and the page. The list follows from the updates' streams
//! and a poll, and is not stored.

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::advice::cluster::Status;
use crate::advice::notices::notice::Notice;
use crate::advice::status::UpdateStatus;
use crate::domain::ids::UpdateId;
use crate::domain::reason::{APPROVAL_AWAITED, EARLIER_DATA_LOSS, PAUSED};
use crate::event::Event;
use crate::lifecycle::state::Verdict;
use crate::observed::heard::LiveObservations;
use crate::observed::later::LaterUpdates;
use crate::recorded::events;
use crate::text;
use crate::text::codes::is_of_the_cluster;
use crate::text::line::Text;
use crate::text::screen::ago;
use crate::text::suggestion::Suggestion;
use crate::update::History;
use crate::update::booking::Booking;
use crate::update::follow_up::RecentUpdate;

/// How long a failed update or a rejected booking is listed, unless a later update does its work.
pub const LISTED_FOR: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Whether the status of a cluster has an alert, or only a gate.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Attention {
    Alert,
    /// Nothing is wrong, and the request asked for an approval.
    Approval,
}

/// Most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AttentionItem {
    /// An alert, a data loss and an approval have their details in the cluster's `notices`, and the others in `update`.
    kind: Kind,
    /// A few words, such as `esdb-2 is DOWN`.
    title: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    update: Option<UpdateId>,
    /// When it began, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    since: Option<Timestamp>,
}

impl AttentionItem {
    fn of_notice(kind: Kind, notice: &Notice) -> Self {
        let title = notice.title.as_deref().unwrap_or(&notice.message).to_owned();
        Self { kind, title, update: None, since: notice.since }
    }
}

/// An update with its events.
#[derive(Clone, Copy)]
pub struct KnownUpdate<'a> {
    pub id: UpdateId,
    pub history: &'a History,
}

impl<'a> KnownUpdate<'a> {
    /// A node that was only skipped does not count.
    pub fn has_selected_a_node(self) -> bool {
        events(self.history.recorded()).any(|(_, event)| matches!(event, Event::NodeSelected(_)))
    }

    /// When it was rejected, if it is a booking that was due by then, and is still listed.
    pub fn rejected_when_due(self, now: Timestamp) -> Option<Timestamp> {
        let request = self.history.state().request.as_ref()?;
        self.recent_end(Verdict::Rejected, now).filter(|at| request.is_booking() && !request.starts_after(*at))
    }

    fn ended_at(self) -> Option<Timestamp> {
        let is_the_end = |event: &Event| event.ends_the_update() || matches!(event, Event::UpdateRejected(_));
        events(self.history.recorded()).find(|(_, event)| is_the_end(event)).map(|(recorded, _)| recorded.at)
    }

    fn recent_end(self, verdict: Verdict, now: Timestamp) -> Option<Timestamp> {
        self.ended_at().filter(|at| self.history.state().verdict() == verdict && now.duration_since(*at) < LISTED_FOR)
    }

    fn as_recent(self) -> RecentUpdate<'a> {
        RecentUpdate { id: self.id, update: self.history.update() }
    }

    fn status(self, now: Timestamp) -> UpdateStatus {
        UpdateStatus::in_history(self.id, self.history, &LiveObservations::default(), now)
    }

    fn item(self, kind: Kind, title: fn(String) -> String, since: Timestamp, now: Timestamp) -> AttentionItem {
        let title = title(self.status(now).progress.what());
        AttentionItem { kind, title, update: Some(self.id), since: Some(since) }
    }
}

impl Status {
    /// Fills `needs_operator`, and adds the data losses that the status lacks because its own update has no plan. Among
    /// the cluster's `updates`, the admitted ones are ordered oldest first.
    pub fn add_attention(&mut self, only_awaits_approval: bool, updates: &[KnownUpdate<'_>]) -> Option<Attention> {
        let now = self.at;
        let is_a_loss = |notice: &Notice| notice.code == EARLIER_DATA_LOSS;
        if !self.notices.iter().any(is_a_loss)
            && let Some(planned) = updates.iter().rfind(|update| update.history.state().plan.is_some())
        {
            self.add(planned.status(now).status.notices.into_iter().filter(is_a_loss));
        }

        let attention = if only_awaits_approval {
            Some(Attention::Approval)
        } else if self.is_impaired() || self.alerts().next().is_some() {
            Some(Attention::Alert)
        } else {
            None
        };

        let mut items = of_notices(self, attention);
        items.extend(failed_update(updates, now));
        items.extend(updates.iter().filter_map(|booking| rejected_booking(*booking, updates, now)));
        items.extend(updates.iter().filter_map(|booking| overdue_booking(*booking, now)));
        items.sort_by_key(|item| item.kind);
        self.needs_operator = items;
        attention
    }

    /// One line for each ended update that needs an operator, other than the one that is `shown`. The other items have
    /// notices.
    pub fn attention_lines(&self, shown: Option<UpdateId>) -> Vec<Text> {
        let line = |item: &AttentionItem| {
            let update = item.update.filter(|update| Some(*update) != shown && item.kind != Kind::OverdueBooking)?;
            let when = ago(item.since?, self.at);
            Some(Text::warning(text!("the {} {when}; for the cause: `{}`", &item.title, Suggestion::Status(update))))
        };
        self.needs_operator.iter().filter_map(line).collect()
    }
}

fn of_notices(status: &Status, attention: Option<Attention>) -> Vec<AttentionItem> {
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

fn failed_update(updates: &[KnownUpdate<'_>], now: Timestamp) -> Option<AttentionItem> {
    let position = updates.iter().rposition(|update| update.has_selected_a_node())?;
    let failed = updates[position];
    let failed_at = failed.recent_end(Verdict::Failed, now)?;

    let later = Vec::from_iter(updates[position + 1..].iter().map(|later| later.as_recent()));
    let later = LaterUpdates::of(failed.as_recent(), &later);
    if later.done_by.is_some() || later.rolled_back_by.is_some() {
        return None;
    }
    Some(failed.item(Kind::FailedUpdate, |what| format!("{what} failed"), failed_at, now))
}

fn rejected_booking(booking: KnownUpdate<'_>, updates: &[KnownUpdate<'_>], now: Timestamp) -> Option<AttentionItem> {
    let rejected_at = booking.rejected_when_due(now)?;
    let has_done_its_work = |other: &KnownUpdate<'_>| {
        other.ended_at() > Some(rejected_at) && other.as_recent().did_the_work_of(booking.as_recent())
    };
    if updates.iter().any(has_done_its_work) {
        return None;
    }
    Some(booking.item(Kind::RejectedBooking, |what| format!("booked {what} was rejected"), rejected_at, now))
}

fn overdue_booking(update: KnownUpdate<'_>, now: Timestamp) -> Option<AttentionItem> {
    let booking =
        Booking::of(update.history.state()).filter(|booking| booking.is_late(now) || booking.is_missed(now))?;
    Some(update.item(Kind::OverdueBooking, |what| format!("booked {what} is overdue"), booking.due_at, now))
}

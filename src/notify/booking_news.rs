//! What there is to tell about a request that has no plan, and the words for it.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::checkpoint::incident;
use super::message::{Incident, Message, Wording};
use super::snapshot::is_rejected_booking;
use crate::config::notify::Occasion;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::reason;
use crate::event::Reason;
use crate::event::window::date;
use crate::lifecycle::state::{End, State};
use crate::store::tracked::Tracked;
use crate::update::admission::{Candidate, Cause, Time, Verdict, is_forgotten};
use crate::views::progress::Progress;
use crate::views::why::Why;

/// The `moment` of a message about a change of the calendar.
const CALENDAR_MOMENT: &str = "booking";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum News {
    Booked,
    /// It replaces this booking.
    Moved(UpdateId),
    Cancelled,
    /// These causes would prevent its start.
    AtRisk(Vec<Reason>),
    Late,
    WrongClock,
    Rejected,
    /// It has started or was cancelled, which resolves the incident of an earlier alert.
    Settled,
}

impl News {
    /// The alert that a request's own stream calls for.
    pub fn alert(tracked: &Tracked, time: Time) -> Option<Self> {
        let state = tracked.state();
        let verdict = Candidate::stored(tracked.update, state, time).and_then(|request| request.verdict_of_the_time());
        if verdict == Some(Verdict::Wait(Cause::Clock)) {
            return Some(Self::WrongClock);
        }
        if is_rejected_booking(state) || has_expired(state) {
            return Some(Self::Rejected);
        }
        tracked.booking().is_some_and(|booking| booking.is_late(time.now)).then_some(Self::Late)
    }

    /// The channels that get it.
    pub fn occasion(&self) -> Occasion {
        match self {
            Self::Booked | Self::Moved(_) | Self::Cancelled => Occasion::Started,
            Self::AtRisk(_) | Self::Late | Self::WrongClock | Self::Rejected => Occasion::NeedsPerson,
            Self::Settled => Occasion::GoesOn,
        }
    }

    /// What a channel's record keeps once it has been told.
    pub fn keys(&self) -> Vec<String> {
        let key = match self {
            Self::AtRisk(causes) => return causes.iter().map(|cause| format!("atRisk:{}", cause.code)).collect(),
            Self::Booked | Self::Moved(_) => "booked",
            Self::Cancelled => "cancelled",
            Self::Late => "late",
            Self::WrongClock => "clock",
            Self::Rejected => "rejected",
            Self::Settled => "settled",
        };
        vec![key.to_owned()]
    }

    /// All alerts about one request open the same incident.
    pub fn message(&self, cluster: &ClusterName, state: &State, progress: &Progress, at: Timestamp) -> Message {
        let update = progress.update;
        let about = format!("{update}\nbooking\n{}", self.keys().join(","));
        let mut message = Message::standalone(cluster.clone(), &about, self.wording(cluster, state, progress, at), at);
        message.update = update;
        message.operation = progress.operation().cloned();
        message.verdict = progress.verdict.name();
        message.by.clone_from(&progress.by);
        message.why.clone_from(&progress.why);

        match self.occasion() {
            Occasion::NeedsPerson => {
                message.incident = Some(Incident::Trigger);
                message.opens = Some(incident(update, "booking"));
            }
            Occasion::GoesOn => {
                message.moment = Occasion::GoesOn.name();
                message.incident = Some(Incident::Resolve);
                message.closes = vec![incident(update, "booking")];
            }
            _ => message.moment = CALENDAR_MOMENT,
        }
        message
    }

    fn wording(&self, cluster: &ClusterName, state: &State, progress: &Progress, at: Timestamp) -> Wording {
        let what = progress.what();
        let request = state.request.as_ref();
        let start = request.and_then(|request| request.not_before);
        let start = start.map(|start| date(&start.to_zoned_datetime(TimeZone::UTC), at)).unwrap_or_default();
        let kind = if request.is_some_and(|request| request.is_booking()) { "booked" } else { "requested" };
        let waits = || Vec::from_iter(progress.waiting.clone());

        let (subject, causes) = match self {
            Self::Booked => (format!("{what} is booked for {start}"), Vec::new()),
            Self::Moved(_) => (format!("a booking has changed: {what} is now booked for {start}"), Vec::new()),
            Self::Cancelled => (format!("the {what} that was booked for {start} is cancelled"), Vec::new()),
            Self::AtRisk(causes) => {
                (format!("the booked {what} would not start on {start}"), causes.iter().map(Why::of_reason).collect())
            }
            Self::Late => (format!("the booked {what} is over an hour late"), waits()),
            Self::WrongClock => {
                (format!("the {kind} {what} cannot be started by a worker with a wrong clock"), waits())
            }
            Self::Rejected => {
                (format!("the {kind} {what} was rejected"), progress.reasons.iter().map(Why::of_reason).collect())
            }
            Self::Settled if state.plan.is_some() => (format!("the {kind} {what} has passed its checks"), Vec::new()),
            Self::Settled => (format!("the {kind} {what} was cancelled or replaced"), Vec::new()),
        };

        let mut lines = Vec::from_iter(causes.iter().map(|cause| cause.line().to_string()));
        if let Self::Moved(old) = self {
            lines.push(format!("It replaces update {old}."));
        }
        if *self == Self::Cancelled
            && let Some(by) = state.cancelled.as_ref().and_then(|cancelled| cancelled.by.as_ref())
        {
            lines.push(format!("Cancelled by {by}."));
        }
        let by = progress.by.as_ref().map(|by| format!(", requested by {by}")).unwrap_or_default();
        let why = progress.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let unchanged = if causes.is_empty() { "" } else { " No node was changed." };
        lines.push(format!("Cluster {cluster}, {what}{by}{why}.{unchanged}"));

        let mut wording = Wording::informational(format!("{cluster}: {subject}"), lines, progress.update);
        if let Some(Why { code, detail, remedy, .. }) = causes.into_iter().next() {
            wording.code = Some(code);
            wording.found = Some(detail.to_string());
            wording.remedy = remedy.map(|remedy| remedy.to_string());
        }
        wording
    }
}

/// Whether there may be more news about a request.
pub(super) fn is_pending(tracked: &Tracked, time: Time) -> bool {
    let state = tracked.state();
    if state.end.is_some() || state.plan.is_some() {
        return false;
    }
    let is_booking = state.request.as_ref().is_some_and(|request| request.is_booking());
    is_booking || is_forgotten(state, time.now) || News::alert(tracked, time).is_some()
}

fn has_expired(state: &State) -> bool {
    let Some(End::Rejected(rejected)) = &state.end else { return false };
    rejected.reasons.iter().any(|reason| reason.code == reason::START_MISSED)
}

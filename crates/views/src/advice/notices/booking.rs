//! The notices about a cluster's bookings, for the output of another command.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::notice::{Notice, Severity};
use crate::domain::reason::Code;
use crate::event::window::date;
use crate::summary::progress::Progress;
use crate::text::suggestion::Suggestion;
use crate::update::admission::{Cause, overwrite_code};
use crate::update::booking::{Booking, Outlook};

/// Names a booking with its target and time.
pub fn subject(progress: &Progress, booking: Booking<'_>, now: Timestamp, zone: TimeZone) -> String {
    format!("{} on {} ({})", progress.what(), date(&booking.due_at.to_zoned_datetime(zone), now), progress.update)
}

/// What will become of a booking, in words that follow its name. The sentence ends with the time, if there is one.
/// `None` if it only waits for its start time.
pub fn prospect(booking: Booking<'_>, outlook: &Outlook) -> Option<(String, Option<Timestamp>)> {
    Some(match outlook {
        Outlook::Waits(Cause::StartTime(_)) => return None,
        Outlook::Waits(Cause::Busy(active)) => (format!("is due, and starts when update {active} has ended"), None),
        Outlook::Waits(Cause::Freeze(until)) if booking.is_missed(*until) => {
            ("will be rejected, unless the freeze ends by".into(), Some(booking.deadline))
        }
        Outlook::Waits(Cause::Freeze(until)) => ("is delayed by the freeze until".into(), Some(*until)),
        Outlook::Due | Outlook::Waits(_) => ("is due, and starts as soon as a worker can".into(), None),
        Outlook::Missed => ("is overdue, and will be rejected".into(), None),
        Outlook::Overtaken => ("will be rejected once an unplanned update has changed a node".into(), None),
        Outlook::Overwrites(reason) => (format!("will be rejected, because {}", reason.found), None),
    })
}

/// Names a booking, and says what will become of it.
pub fn notice(progress: &Progress, booking: Booking<'_>, outlook: &Outlook, now: Timestamp, zone: &TimeZone) -> Notice {
    let id = progress.update;
    let subject = subject(progress, booking, now, zone.clone());
    let Some((words, time)) = prospect(booking, outlook) else {
        return Notice::new(Severity::Info, Code::NOT_BEFORE, None, format!("booked: {subject}"));
    };

    let time = time.map(|at| format!(" {}", date(&at.to_zoned_datetime(zone.clone()), now))).unwrap_or_default();
    let warning = |code| Notice::new(Severity::Warning, code, None, format!("the booked {subject} {words}{time}"));
    let withdrawn = |code| warning(code).advising("to withdraw it", Suggestion::Cancel(id));
    let booked_again = |purpose| {
        warning(overwrite_code(booking.request)).advising(purpose, Suggestion::book_instead(id, &booking.again(now)))
    };
    match outlook {
        Outlook::Waits(Cause::Busy(_)) => withdrawn(Code::CLUSTER_BUSY),
        Outlook::Waits(Cause::Freeze(until)) if booking.is_missed(*until) => {
            warning(Code::START_MISSED).advising("to end it", Suggestion::Thaw(booking.request.cluster.clone()))
        }
        Outlook::Waits(Cause::Freeze(_)) => warning(Code::FROZEN),
        Outlook::Due | Outlook::Waits(_) => withdrawn(Code::REQUEST_QUEUED),
        Outlook::Missed => withdrawn(Code::START_MISSED),
        Outlook::Overtaken => booked_again("to keep it, book it again after you have requested that update"),
        Outlook::Overwrites(_) => booked_again("to keep it, book it again"),
    }
}

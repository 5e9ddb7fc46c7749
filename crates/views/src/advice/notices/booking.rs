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

/// Names a booking, and says what will become of it.
pub fn notice(progress: &Progress, booking: Booking<'_>, outlook: &Outlook, now: Timestamp, zone: &TimeZone) -> Notice {
    let in_words = |at: Timestamp| date(&at.to_zoned_datetime(zone.clone()), now);
    let id = progress.update;
    let subject = subject(progress, booking, now, zone.clone());
    let warning = |code, what: &str| Notice::new(Severity::Warning, code, None, format!("the booked {subject} {what}"));

    let cancel = Suggestion::Cancel(id);
    let book_again = Suggestion::book_instead(id, &booking.again(now));
    let thaw = Suggestion::Thaw(booking.request.cluster.clone());
    match outlook {
        Outlook::Waits(Cause::StartTime(_)) => {
            Notice::new(Severity::Info, Code::NOT_BEFORE, None, format!("booked: {subject}"))
        }
        Outlook::Waits(Cause::Busy(active)) => {
            let what = format!("is due, and starts when update {active} has ended");
            warning(Code::CLUSTER_BUSY, &what).advising("to withdraw it", cancel)
        }
        Outlook::Waits(Cause::Freeze(until)) if booking.is_missed(*until) => {
            let what = format!("will be rejected, unless the freeze ends by {}", in_words(booking.deadline));
            warning(Code::START_MISSED, &what).advising("to end it", thaw)
        }
        Outlook::Waits(Cause::Freeze(until)) => {
            warning(Code::FROZEN, &format!("is delayed by the freeze until {}", in_words(*until)))
        }
        Outlook::Due | Outlook::Waits(_) => warning(Code::REQUEST_QUEUED, "is due, and starts as soon as a worker can")
            .advising("to withdraw it", cancel),
        Outlook::Missed => {
            warning(Code::START_MISSED, "is overdue, and will be rejected").advising("to withdraw it", cancel)
        }
        Outlook::Overtaken => {
            let what = "will be rejected once an unplanned update has changed a node";
            let purpose = "to keep it, book it again after you have requested that update";
            warning(overwrite_code(booking.request), what).advising(purpose, book_again)
        }
        Outlook::Overwrites(reason) => {
            let what = format!("will be rejected, because {}", reason.found);
            warning(overwrite_code(booking.request), &what).advising("to keep it, book it again", book_again)
        }
    }
}

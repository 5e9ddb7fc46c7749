//! Says periodically what a followed update waits for, because CI services kill a job that prints nothing.

use std::time::Duration;

use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::views::screen::Text;
use crate::views::trouble::Account;

/// CircleCI and Travis CI allow ten minutes without output.
const INTERVAL: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct Reminder {
    /// When the last event or reminder was printed.
    printed_at: Option<Moment>,
    /// The revision of the next event at that time.
    next_revision: Option<Revision>,
}

impl Reminder {
    pub fn time_left(&self, now: Moment) -> Duration {
        let silence = self.printed_at.map(|at| now.since(at)).unwrap_or_default();
        INTERVAL.saturating_sub(silence)
    }

    /// Returns `true` once for each interval in which no event was printed.
    pub fn is_due(&mut self, next_revision: Revision, now: Moment) -> bool {
        if self.next_revision.replace(next_revision) != Some(next_revision) {
            self.printed_at = Some(now);
            return false;
        }
        if !self.time_left(now).is_zero() {
            return false;
        }

        self.printed_at = Some(now);
        true
    }
}

/// `outage` says that the event store cannot be read, so that the status is out of date.
pub(super) fn line(account: &Account, outage: Option<&str>) -> Text {
    let cause = match (outage, &account.progress.waiting) {
        (Some(outage), _) => Text::from(outage),
        (None, Some(why)) => why.text(),
        (None, None) => Text::from("no worker is running the update"),
    };
    Text::from("no new event: ").then(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_due_after_every_two_minutes_without_an_event() {
        let mut reminder = Reminder::default();
        let next_revision = |second| Revision(if second < 300 { 1 } else { 2 });
        let due = (0..600).filter(|at| reminder.is_due(next_revision(*at), Moment(Duration::from_secs(*at))));
        assert_eq!(Vec::from_iter(due), [120, 240, 420, 540]);
    }
}

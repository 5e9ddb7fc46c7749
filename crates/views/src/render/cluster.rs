//! The first lines of a status in a terminal: the cluster, what is wrong, and the steps to take.

use std::fmt;

use crate::advice::cluster::Status;
use crate::advice::notices::notice::Notice;
use crate::advice::notices::problem::is_covered;
use crate::advice::steps;
use crate::domain::reason;
use crate::text;
use crate::text::audience::Audience;
use crate::text::codes::{is_of_a_request, is_of_the_cluster, outlasts_its_update};
use crate::text::line::Text;
use crate::text::screen::Screen;

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.screen().fmt(f)
    }
}

impl Status {
    /// The headline, the notices about the cluster and its queued requests, and the steps.
    pub fn screen(&self) -> Screen {
        self.screen_around(Screen::default())
    }

    /// The same with a table of the members.
    pub fn screen_with_members(&self) -> Screen {
        self.screen_around(self.table())
    }

    fn screen_around(&self, table: Screen) -> Screen {
        let is_shown = |notice: &&Notice| outlasts_its_update(&notice.code) || notice.code == reason::REQUEST_QUEUED;
        let mut screen = Screen::of_lines(self.headline.clone());
        let audience = &Audience::default();
        screen.push_all(
            self.notices.iter().filter(is_shown).map(|notice| with_remedy(notice.line(self.at), notice, audience)),
        );
        screen.push_all(self.attention_lines(None));
        screen.append(table);
        screen.push_all(steps::lines(&self.steps, audience));
        screen
    }

    fn table(&self) -> Screen {
        if self.members.iter().all(|member| member.name.as_str() == member.address.to_string()) {
            let rows = self.members.iter().map(|m| vec![m.name.to_string(), m.summary(self.at)]);
            return Screen::of_table(&["NODE", "NOW"], rows);
        }
        let rows = self.members.iter().map(|m| vec![m.name.to_string(), m.address.to_string(), m.summary(self.at)]);
        Screen::of_table(&["NODE", "ADDRESS", "NOW"], rows)
    }

    /// Whether the title of the update's problem says more than its message, and than the notices about the cluster.
    pub(crate) fn shows_title_of(&self, problem: &Notice) -> bool {
        let is_repeated = self.alerts().any(|alert| is_of_the_cluster(&alert.code) && alert.title == problem.title);
        !problem.is_title_in_the_message && !is_repeated && !is_covered(problem, self)
    }
}

pub(super) fn with_remedy(line: Text, notice: &Notice, audience: &Audience) -> Text {
    match &notice.remedy {
        // Every command that a booking or a waiting request advises takes write access.
        Some(remedy) if audience.is_read_only && is_of_a_request(&notice.code) => {
            text!("{}; {}", line, for_an_operator(remedy))
        }
        Some(remedy) if !notice.in_steps && audience.takes_advice() => text!("{}; {}", line, remedy),
        _ => line,
    }
}

pub(super) fn for_an_operator(remedy: &Text) -> Text {
    text!("ask an operator, with their login: {}", remedy)
}

//! The first lines of a status in a terminal: the cluster, what is wrong, and the steps to take.

use std::fmt;

use crate::advice::cluster::Status;
use crate::advice::notices::notice::Notice;
use crate::advice::notices::problem::is_covered;
use crate::advice::steps;
use crate::domain::reason;
use crate::text::codes::{is_of_the_cluster, outlasts_its_update};
use crate::text::screen::{Screen, Text};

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
        screen.push_all(self.notice_lines(self.notices.iter().filter(is_shown)));
        screen.append(table);
        screen.push_all(steps::lines(&self.steps));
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

    pub(crate) fn notice_lines<'a>(&self, notices: impl Iterator<Item = &'a Notice>) -> Vec<Text> {
        notices.map(|notice| with_remedy(notice.line(self.at).into(), notice)).collect()
    }

    pub(crate) fn own_problem_line(&self, problem: &Notice) -> Text {
        with_remedy(self.problem_line(problem), problem)
    }

    fn problem_line(&self, problem: &Notice) -> Text {
        let is_title_implied = !self.shows_title_of(problem);
        let why = problem.why();

        if why.quotes_a_pause() {
            if is_title_implied {
                why.text()
            } else {
                Text::from(problem.headline(self.at)).then(": ").then(why.text())
            }
        } else if !is_title_implied {
            problem.line(self.at).into()
        } else if problem.message.starts_with(&problem.code) {
            problem.message.as_str().into()
        } else {
            why.what().into()
        }
    }

    /// Whether the title of the update's problem says more than its message, and than the notices about the cluster.
    pub(crate) fn shows_title_of(&self, problem: &Notice) -> bool {
        let is_repeated = self.alerts().any(|alert| is_of_the_cluster(&alert.code) && alert.title == problem.title);
        !problem.is_title_in_the_message() && !is_repeated && !is_covered(problem, self)
    }
}

fn with_remedy(line: Text, notice: &Notice) -> Text {
    match &notice.remedy {
        Some(remedy) if !notice.in_steps => line.then(format!("; {remedy}")),
        _ => line,
    }
}

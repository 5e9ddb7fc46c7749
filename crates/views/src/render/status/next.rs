//! The slot that says what to do.

use crate::advice::status::UpdateStatus;
use crate::advice::steps::{self, Step};
use crate::render::cluster::for_an_operator;
use crate::text;
use crate::text::codes::{is_of_a_request, is_of_the_cluster};
use crate::text::line::Text;
use crate::text::screen::Screen;
use crate::text::suggestion::Suggestion;

impl UpdateStatus {
    pub(super) fn next_slot(&self) -> Screen {
        let mut own = Vec::from_iter(self.remedy_of_the_wait());
        own.extend(self.failure.iter().flat_map(|failure| &failure.steps).cloned());

        let mut screen = Screen::default();
        match self.steps_of_another {
            // The steps of an update that is not planned yet follow the other's in one list.
            Some(other) if !own.is_empty() || !self.progress.nodes.is_empty() => {
                screen.push(text!("For update {}:", other));
                screen.push_all(self.step_lines());
                screen.push_all((!own.is_empty()).then(|| "For this update:".to_owned()));
                screen.push_all(self.lines_of(&own));
            }
            Some(_) | None => {
                screen.push_all(self.lines_of(&[&self.status.steps[..], &own].concat()));
                screen.push_all(self.if_killed.clone());
            }
        }
        if !self.audience.is_read_only {
            screen.push_all(self.withdrawal().map(|command| text!("Or: to withdraw it: {}", command)));
        }
        screen
    }

    /// One line for each step of the cluster and the unfinished update.
    pub fn step_lines(&self) -> Vec<Text> {
        let mut lines = self.lines_of(&self.status.steps);
        lines.extend(self.if_killed.clone());
        lines
    }

    pub(super) fn lines_of(&self, steps: &[Step]) -> Vec<Text> {
        if self.audience.takes_advice() { steps::lines(steps, &self.audience) } else { Vec::new() }
    }

    /// The remedy of a wait that is no problem, unless the steps replace it.
    fn remedy_of_the_wait(&self) -> Option<Step> {
        let waiting = self.progress.waiting.as_ref()?;
        if self.own_problem().is_some() || is_of_the_cluster(&waiting.code) || self.is_wait_in_steps() {
            return None;
        }

        let remedy = waiting.remedy.as_ref()?;
        let needs_write_access = self.awaits_its_first_worker() || is_of_a_request(&waiting.code);
        Some(Step::remedy(if self.audience.is_read_only && needs_write_access {
            for_an_operator(remedy)
        } else {
            remedy.clone()
        }))
    }

    /// The command that withdraws the request, while no worker has picked it up.
    pub(super) fn withdrawal(&self) -> Option<Text> {
        self.awaits_its_first_worker().then(|| Suggestion::Cancel(self.progress.update).into())
    }
}

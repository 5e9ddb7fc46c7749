//! The slot that says what to do.

use crate::advice::status::UpdateStatus;
use crate::advice::steps::{self, Step};
use crate::text::codes::is_of_the_cluster;
use crate::text::screen::Screen;

impl UpdateStatus {
    pub(super) fn next_slot(&self) -> Screen {
        let mut own = Vec::from_iter(self.remedy_of_the_wait());
        own.extend(self.failure.iter().flat_map(|failure| &failure.steps).cloned());

        let mut screen = Screen::default();
        match self.steps_of_another {
            // The steps of an update that is not planned yet follow the other's in one list.
            Some(other) if !own.is_empty() || !self.progress.nodes.is_empty() => {
                screen.push(format!("For update {other}:"));
                screen.push_all(self.step_lines());
                screen.push_all((!own.is_empty()).then(|| "For this update:".to_owned()));
                screen.push_all(steps::lines(&own));
            }
            Some(_) | None => {
                screen.push_all(steps::lines(&[&self.status.steps[..], &own].concat()));
                screen.push_all(self.if_killed.clone());
            }
        }
        if !self.is_read_only {
            screen.push_all(self.withdrawal().map(|command| format!("Or: to withdraw it: {command}")));
        }
        screen
    }

    /// One line for each step of the cluster and the unfinished update.
    pub fn step_lines(&self) -> Vec<String> {
        let mut lines = steps::lines(&self.status.steps);
        lines.extend(self.if_killed.clone());
        lines
    }

    /// The remedy of a wait that is no problem, unless the steps replace it.
    fn remedy_of_the_wait(&self) -> Option<Step> {
        let waiting = self.progress.waiting.as_ref()?;
        if self.own_problem().is_some() || is_of_the_cluster(&waiting.code) || self.is_wait_in_steps() {
            return None;
        }
        waiting.remedy.as_ref().map(Step::remedy)
    }

    /// The command that withdraws the request, while no worker has picked it up.
    pub(super) fn withdrawal(&self) -> Option<String> {
        self.awaits_its_first_worker().then(|| format!("esdb-rollout cancel {}", self.progress.update))
    }
}

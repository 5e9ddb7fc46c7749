//! The steps as a person types them, or as a script runs them. JSON and alerts keep them unchanged.

use super::UpdateStatus;
use crate::advice::steps::{Action, Step};
use crate::domain::reason;
use crate::recorded::why::{booking_remedy, worker_remedy};
use crate::text::commands::apply_command;

impl UpdateStatus {
    /// Adds `--yes` to `apply --update`, for a reader who cannot answer its question.
    pub fn skip_questions(&mut self) {
        let commands = self.status.steps.iter_mut().filter(|step| step.action == Action::Apply);
        for command in commands.filter_map(|step| step.command.as_mut()) {
            command.push_str(" --yes");
        }

        // A reader's remedy is for an operator, who has a keyboard.
        let apply = format!("{} --yes", apply_command(self.progress.update));
        if !self.is_read_only
            && let Some(remedy) = self.remedy_without_a_worker(&apply)
        {
            self.set_remedy(&remedy);
        }
    }

    /// The advice for a request or a booking that no worker is there to pick up, with this `apply` command.
    pub(super) fn remedy_without_a_worker(&self, apply: &str) -> Option<String> {
        if self.awaits_its_first_worker() {
            return Some(worker_remedy(apply));
        }

        let waiting = self.progress.waiting.as_ref()?;
        let is_an_unserved_booking = waiting.code == reason::NOT_BEFORE && waiting.remedy.is_some();
        let cluster = self.progress.cluster.as_ref()?;
        is_an_unserved_booking.then(|| booking_remedy(cluster, apply))
    }

    /// Removes `--answers` from the step that approves a requested gate, for a user whom `approve` can ask.
    pub fn omit_answers(&mut self) {
        for step in &mut self.status.steps {
            if self.short.awaits_a_requested_approval && matches!(step.action, Action::Approve { .. }) {
                step.command = Some(format!("esdb-rollout approve {}", self.progress.update));
            }
        }
    }

    /// Advises `resume` in place of `apply --update`, for a user to whom control commands offer to run the update.
    pub fn advise_resume(&mut self) {
        if self.awaits_its_first_worker() && self.is_offered {
            self.set_remedy(&format!("esdb-rollout resume {}", self.progress.update));
        }

        let is_a_consent = |step: &Step| matches!(step.action, Action::Resume | Action::Approve { .. });
        let needs_consent = self.status.steps.iter().any(is_a_consent);
        let mut steps: Vec<Step> = Vec::new();
        for step in std::mem::take(&mut self.status.steps) {
            let Some(update) = step.runs else {
                steps.push(step);
                continue;
            };

            let command = Some(format!("esdb-rollout resume {update}"));
            let resume = Step { action: Action::Resume, command, runs: None, ..step.clone() };
            match (step.action, steps.last().map(|previous| previous.action)) {
                (Action::Recover, _) => {
                    let text = step.text.as_ref().map(|text| format!("only {text}"));
                    steps.extend([Step { text: None, ..resume }, Step { text, is_alternative: true, ..step }]);
                }
                (Action::StartWorker, _) if !needs_consent => steps.push(Step { text: None, ..resume }),
                // These commands make the same offer.
                (Action::StartWorker, _) => {}
                (_, Some(Action::Resume | Action::Approve { .. })) => {}
                (_, Some(Action::Retry { .. })) => steps.insert(steps.len() - 1, resume),
                _ => steps.push(resume),
            }
        }
        self.status.steps = steps;
    }

    pub(super) fn set_remedy(&mut self, remedy: &str) {
        if let Some(why) = &mut self.progress.waiting {
            why.remedy = Some(remedy.to_owned());
        }
    }

    /// Whether the request is queued for no other reason than that no worker has picked it up.
    pub(crate) fn awaits_its_first_worker(&self) -> bool {
        let lacks_a_worker = self.progress.waiting.as_ref().is_some_and(|why| why.code == reason::NO_WORKER);
        lacks_a_worker && self.progress.worker.is_none()
    }
}

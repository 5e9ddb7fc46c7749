//! The lines of an update's failure.

use crate::advice::failure::FailureSummary;
use crate::advice::steps::{self, Step};
use crate::domain::ids::UpdateId;
use crate::recorded::task_failure::output_lines;
use crate::text::screen::{Form, Screen, Text};

impl FailureSummary {
    /// What happened. It precedes the nodes.
    pub(super) fn cause_screen(&self, form: Form) -> Screen {
        let mut screen = Screen::default();
        if let Some(cause) = &self.cause {
            screen.push(format!("{cause} [{}]", self.code));
        }
        if form == Form::Full
            && let Some(message) = &self.ec2_message
        {
            screen.push(Text::from("EC2 error: ").then(Text::quoted(&format!("\"{message}\""))));
        }

        screen.push_all(self.details.clone());
        screen.push_all(output_lines(&self.output));
        screen
    }

    /// The stored prose, which ends with what to do.
    pub(super) fn remedy_line(&self) -> Option<String> {
        Some(format!("failed: {}: {}", self.code, self.remedy.as_ref()?))
    }

    /// The lines of its steps, labelled to follow those of `earlier`. If those are an `other` update's, they are a list
    /// of their own.
    pub(super) fn lines_after(&self, earlier: &[Step], other: Option<UpdateId>) -> Vec<String> {
        if let Some(other) = other
            && !self.steps.is_empty()
        {
            let heading = format!("For this update, once update {other} has ended:");
            return [vec![heading], steps::lines(&self.steps)].concat();
        }

        let all = steps::lines(&[earlier, &self.steps].concat());
        all.into_iter().skip(steps::lines(earlier).len()).collect()
    }
}

//! EC2's explanation of a failed instance start. The folded state keeps only the error code.

use crate::domain::ids::Revision;
use crate::event::Event;
use crate::lifecycle::state::FirstFailure;
use crate::recorded::events;
use crate::recorded::old_streams::ec2_message_by_text;
use crate::update::History;

pub(crate) struct StartError<'a> {
    code: &'a str,
    pub message: &'a str,
}

impl<'a> StartError<'a> {
    /// The last failed start, if EC2 explained it.
    pub fn last(history: &'a History) -> Option<Self> {
        Self::last_before(history, history.next_revision())
    }

    /// The failed start that caused the update's failure, if one did and EC2 explained it.
    pub fn causing(failure: &FirstFailure, history: &'a History) -> Option<Self> {
        Self::last_before(history, failure.revision).filter(|error| error.code == failure.code)
    }

    fn last_before(history: &'a History, limit: Revision) -> Option<Self> {
        let mut earlier = events(history.recorded()).rev().filter(|(recorded, _)| recorded.revision < limit);
        let failure =
            earlier.find_map(
                |(_, event)| {
                    if let Event::InstanceStartFailed(failure) = event { Some(failure) } else { None }
                },
            )?;
        let message = match &failure.ec2_message {
            Some(message) => message,
            None => ec2_message_by_text(&failure.code, &failure.observed)?,
        };
        Some(Self { code: &failure.code, message })
    }
}

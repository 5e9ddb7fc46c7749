//! The verdict of an update, as a type. Its released field is a string, in which a typo would compile.

use crate::summary::progress::Progress;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Running,
    Parked,
    Completed,
    Failed,
    Cancelled,
    Rejected,
    /// Another program has set the field to a value of its own.
    Other,
}

impl Progress {
    pub fn verdict(&self) -> Verdict {
        match self.verdict {
            "running" => Verdict::Running,
            "parked" => Verdict::Parked,
            "completed" => Verdict::Completed,
            "failed" => Verdict::Failed,
            "cancelled" => Verdict::Cancelled,
            "rejected" => Verdict::Rejected,
            _ => Verdict::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_history::HistoryBuilder;
    use crate::update::event::{CancelRequested, Event, UpdateCancelled, UpdateFailed, UpdateParked, UpdateRejected};

    #[test]
    fn each_verdict_of_an_update_has_its_variant() {
        let after = |mut builder: HistoryBuilder, events: Vec<Event>| {
            for event in events {
                builder.push(event);
            }
            builder.progress().verdict()
        };
        let planned = HistoryBuilder::planned;
        let parked = UpdateParked {
            code: "x".into(),
            found: "y".into(),
            remedy: "z".into(),
            gate: None,
            unresponsive: Vec::new(),
        };
        let failed = UpdateFailed {
            code: "x".into(),
            remedy: "z".into(),
            seconds: 1.0,
            nodes: vec![],
            elections: 0,
            not_running: vec![],
            low_priority_leader: None,
            workloads: None,
        };
        let cancelled = UpdateCancelled {
            by: None,
            why: None,
            seconds: 1.0,
            nodes: vec![],
            elections: 0,
            not_running: vec![],
            low_priority_leader: None,
            workloads: None,
        };
        let rejected = UpdateRejected { reasons: vec![] };

        assert_eq!(after(planned(), vec![]), Verdict::Running);
        assert_eq!(after(planned(), vec![parked.into()]), Verdict::Parked);
        assert_eq!(after(HistoryBuilder::completed(), vec![]), Verdict::Completed);
        assert_eq!(after(planned(), vec![failed.into()]), Verdict::Failed);
        assert_eq!(after(planned(), vec![CancelRequested::default().into(), cancelled.into()]), Verdict::Cancelled);
        assert_eq!(after(HistoryBuilder::requested(), vec![rejected.into()]), Verdict::Rejected);
    }
}

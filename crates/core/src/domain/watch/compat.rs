//! Released items that the program itself no longer uses.

use super::{NodeTrack, Refresh};
use crate::domain::ids::ProcessId;
use crate::domain::time::Moment;

impl NodeTrack {
    /// The time of the first response from the oldest process in this record.
    #[doc(hidden)]
    pub fn heard_since(&self) -> Option<Moment> {
        self.firsts.front().map(|first| first.at)
    }

    /// When the current process was observed to replace an earlier one, unless an update caused that restart.
    #[doc(hidden)]
    pub fn restarts(&self) -> impl DoubleEndedIterator<Item = Moment> {
        self.age.filter(|age| age.ran_for.is_zero() && !age.started_by_update).map(|age| age.at).into_iter()
    }
}

/// The leader according to a node's view, across all polls during one refresh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Named {
    /// The view has no live leader.
    Nobody,
    /// Exactly this process.
    One(ProcessId),
    /// The view has several leaders, or the leader changed between polls.
    Several,
}

impl Refresh {
    /// The leader according to the view during this refresh.
    pub fn named(&self) -> Named {
        match self.looks.as_slice() {
            [polled_leaders] => match polled_leaders.as_slice() {
                [] => Named::Nobody,
                [one] => Named::One(*one),
                [_, _, ..] => Named::Several,
            },
            [] | [_, _, ..] => Named::Several,
        }
    }
}

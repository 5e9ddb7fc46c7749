//! Takes over the processes that a superseded update left suspended.
//!
//! A plan adopts the processes that the last planned update left to it, directly or through unplanned successors, if a
//! fresh read shows them suspended. A group that is unreadable for 30 s is adopted as it was left. Nothing guards it
//! before that plan.

use std::time::Duration;

use super::decide::POLL_EVERY;
use crate::domain::reason::Code;
use crate::event::{AdoptedGroup, Event, GroupObserved};
use crate::update::decide::DecisionContext;
use crate::update::{Decision, Query};

/// The maximum age of the read on which an adoption is based. It allows for slow reads of several groups.
const READ_MAX_AGE: Duration = Duration::from_secs(10);
/// A group that stays unreadable for this long is adopted as it was left, because the update may be an urgent repair.
const UNREADABLE_MAX: Duration = Duration::from_secs(30);

impl DecisionContext<'_> {
    /// The groups that the plan adopts, and the observations to record after the plan, from which on they are guarded.
    /// `Err`: the step to take while they are unknown.
    pub(in crate::update) fn adoption(&self) -> Result<(Vec<AdoptedGroup>, Vec<Event>), Box<Decision>> {
        let mut groups = match &self.signals.groups_to_adopt {
            None => Vec::new(),
            Some(Ok(groups)) => groups.clone(),
            Some(Err(error)) => {
                let detail = format!("cannot read the superseded update: {error}");
                return Err(Box::new(self.wait(None, Code::STORE_AWAY, detail)));
            }
        };

        let mut observations = Vec::new();
        for AdoptedGroup { group, nodes, processes } in &mut groups {
            if let Some(read) = self.signals.groups.described_since(group, self.now.before(READ_MAX_AGE)) {
                processes.retain(|process| read.suspended.contains(process));
                let suspended = read.suspended.iter().cloned().collect();
                observations.push(GroupObserved { group: group.clone(), nodes: nodes.clone(), suspended }.into());
            } else if let Some(step) = self.read_for_adoption(group) {
                return Err(Box::new(step));
            }
        }

        groups.retain(|group| !group.processes.is_empty());
        Ok((groups, observations))
    }

    /// The next step towards a fresh read of a group. `None` once the plan no longer waits for it.
    fn read_for_adoption(&self, name: &str) -> Option<Decision> {
        if let Some(reads) = self.signals.groups.get(name)
            && let Some(failing_since) = reads.failing_since
            && let Some((attempted_at, error)) = &reads.attempted
        {
            if attempted_at.since(failing_since) >= UNREADABLE_MAX {
                return None;
            }
            if let Some(error) = error
                && self.now.since(*attempted_at) < POLL_EVERY
            {
                let detail = format!("cannot read Auto Scaling group {name}: {error}");
                return Some(self.wait(None, Code::SURVEYING, detail));
            }
        }
        Some(Decision::Observe(Query::Group(name.to_owned())))
    }
}

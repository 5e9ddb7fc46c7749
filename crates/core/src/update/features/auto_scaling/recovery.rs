//! Allows [recovery suspensions](super::recovery_suspension), and records them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::update::decide::DecisionContext;
use crate::update::{Decision, SuspensionPermit};

/// The longest time between two decisions, unless a call is slow.
const DECIDES_WITHIN: Duration = Duration::from_secs(1);

impl DecisionContext<'_> {
    /// The permits, for each group that the update relies on while its node is out of service.
    pub(super) fn suspension_permits(&self) -> BTreeMap<String, SuspensionPermit> {
        let Some(current) = &self.state.current else { return BTreeMap::new() };
        if !self.may_suspend() || !self.update.node_is_out_of_service() {
            return BTreeMap::new();
        }

        let from = self.observed.store.away_since.unwrap_or(self.now.after(DECIDES_WITHIN));
        let permit = SuspensionPermit { update: self.observed.update, instance: current.instance.clone(), from };

        let groups = &self.update.groups;
        let relied_on = groups.by_name.iter().filter(|(name, state)| {
            state.is_protected
                || state.nodes.contains(&current.node)
                || state.open.as_ref().is_some_and(|call| call.suspends)
                || groups.lifted.as_ref().is_some_and(|(lifted, _)| lifted == *name)
        });
        relied_on.map(|(name, _)| (name.clone(), permit.clone())).collect()
    }

    /// Records a recovery suspension with the lift that caused it, unless the stream has newer events of that group.
    pub(super) fn record_recovery_suspension(&self) -> Option<Decision> {
        for (name, state) in &self.update.groups.by_name {
            let Some(unrecorded) = self.signals.groups.unrecorded(name) else { continue };
            if unrecorded.is_in_flight {
                continue;
            }

            let (read_at, group) = &unrecorded.found;
            if *read_at >= state.changed_at
                && let Some(with_lift) = self.lift_entries(name, state, group, Some(&unrecorded.event))
            {
                return Some(Decision::Record(with_lift));
            }
            return Some(Decision::record(unrecorded.event.clone()));
        }
        None
    }
}

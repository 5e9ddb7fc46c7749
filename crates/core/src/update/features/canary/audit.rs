//! The final check of a canary's resignations. Like `update::audit`, it shares no rule with `decide`.

use crate::domain::cluster::NodeState;
use crate::domain::time::Moment;
use crate::domain::watch::ClusterWatch;
use crate::event::Role;
use crate::lifecycle::audit::Violation;
use crate::update::{Decision, Execution, SideEffect, Update};

impl Update {
    /// A leader may be made to resign between two nodes only in the epoch of the intent, while every other voter
    /// follows it.
    pub(in crate::update) fn audit_election(
        &self,
        decision: &Decision,
        watch: &ClusterWatch,
        now: Moment,
    ) -> Result<(), Vec<Violation>> {
        let Decision::Execute(Execution { node, effect, .. }) = decision else { return Ok(()) };
        match effect {
            SideEffect::Resign(_) => {}
            SideEffect::Reboot(_)
            | SideEffect::RunTask(_)
            | SideEffect::StartScavenge { .. }
            | SideEffect::StopScavenge { .. }
            | SideEffect::RunHook(_)
            | SideEffect::Reserve(_)
            | SideEffect::Release(_)
            | SideEffect::SuspendGroup { .. }
            | SideEffect::ResumeGroup { .. }
            | SideEffect::SetPriority(..) => return Ok(()),
        }

        let epoch = match self.canary_election() {
            Some(election) if self.state.current.is_none() => Some(election.epoch),
            _ => None,
        };

        let members = self.state.plan.iter().flat_map(|plan| &plan.members);
        for voter in members.filter(|member| member.role != Role::ReadOnlyReplica) {
            let wanted = if voter.node == *node { NodeState::Leader } else { NodeState::Follower };
            let entry = watch.node(&voter.node).and_then(|track| track.own(now));
            let is_confirmed = entry.is_some_and(|entry| entry.state == wanted && Some(entry.epoch) == epoch);
            if !is_confirmed {
                let found = format!("{} is not known to be a {wanted} in the epoch of the intent", voter.node);
                return Err(vec![Violation { rule: "S3", found }]);
            }
        }
        Ok(())
    }
}

//! The elections of a canary. A server cannot be told whom to elect: a priority only favours a voter among the first
//! majority that responds, so the leader is made to resign until the wanted voter wins.
//!
//! A resumed Auto Scaling group blocks an election until `retry`. The replacement of a failed canary is not given up
//! after two failed resignations.

use std::time::Duration;

use super::decide::Next;
use super::fold::Election;
use crate::aggregate::decide::DecisionContext;
use crate::aggregate::decide::intent::EffectStatus;
use crate::aggregate::{
    Canary, Decision, EffectReport, ElectionEnded, ElectionPurpose, ElectionRequested, Execution, GateName, Outcome,
    SideEffect,
};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::update::action::CallOutcome;
use crate::update::limits::{CANARY_RESIGNATIONS_MAX, LASTING, RESIGNATION_TIMEOUT};
use crate::update::state::round_ms;

/// Writes are not judged for this long after an election, because clients have to find the new leader.
pub(super) const SETTLES_WITHIN: Duration = Duration::from_secs(5);

impl DecisionContext<'_> {
    /// The next step towards the leader that `purpose` needs. Nothing may block the leader's resignation.
    pub(super) fn elect(&self, canary: &Canary, purpose: ElectionPurpose) -> Option<Next> {
        let (leader, own) = self.leader()?;
        let has_another_type = |node: &&NodeName| self.state.types.get(*node) != Some(&canary.selected.instance_type);
        let favoured = match purpose {
            ElectionPurpose::Baseline => self.responding_voters().map(|(voter, _)| &voter.node).find(has_another_type),
            ElectionPurpose::Canary | ElectionPurpose::Recovery => Some(&canary.selected.node),
        };
        let attempt = self.update.canary.resignations(purpose).saturating_add(1);
        let Some(favoured) = favoured.filter(|_| attempt <= CANARY_RESIGNATIONS_MAX) else {
            return Some(Next::Other(self.not_elected(canary, favoured)));
        };
        let step = self.priority_for_election(favoured, purpose != ElectionPurpose::Recovery).unwrap_or_else(|| {
            let (node, followers) = (leader.node.clone(), self.followers(&leader.node));
            let requested = ElectionRequested { node, epoch: own.epoch, purpose, attempt, followers };
            Decision::Record(self.unrecorded_writes().into_iter().chain([requested.into()]).collect())
        });
        Some(Next::Electing(step))
    }

    fn not_elected(&self, canary: &Canary, favoured: Option<&NodeName>) -> Decision {
        let (id, node) = (self.observed.update, &canary.selected.node);
        let found = match favoured {
            Some(favoured) => {
                format!("{favoured} has not become the leader after {CANARY_RESIGNATIONS_MAX} resignations")
            }
            None => format!("every voter has the type of the canary {node}, so there is none to compare it with"),
        };
        let check =
            format!("check the elections in `esdb-rollout history {id}`, and that the worker's user is in $ops");
        self.park_elections(found, &check)
    }

    /// Parks until a retry allows further elections.
    pub(super) fn park_elections(&self, found: String, check: &str) -> Decision {
        let id = self.observed.update;
        let remedy =
            format!("{check}; to try again: `esdb-rollout retry {id}`; to end the update: `esdb-rollout cancel {id}`");
        self.park(Some(GateName::Canary), Code::CANARY_NOT_ELECTED, found, remedy)
    }

    /// The priority change or resignation whose intent was just recorded.
    pub(in crate::aggregate) fn due_election_call(&self) -> Option<Execution> {
        self.due_priority_call().or_else(|| {
            let Election { intent, requested } = self.update.canary.election.as_ref()?;
            self.if_due(*intent, &requested.node, || {
                // The cluster may have changed while the intent was appended.
                let (lifecycle, leader) = (self.lifecycle()?, &requested.node);
                let blocked = match requested.purpose {
                    ElectionPurpose::Recovery => lifecycle.resignation_blocked(leader),
                    ElectionPurpose::Canary | ElectionPurpose::Baseline => lifecycle.election_blocked(leader),
                };
                if blocked.is_some() {
                    return None;
                }
                Some(SideEffect::Resign(self.state.member(leader)?.address.clone()))
            })
        })
    }

    /// The outcome of the open election, or the wait for it.
    pub(super) fn election_outcome(&self) -> Option<Decision> {
        let Election { intent, requested } = self.update.canary.election.as_ref()?;
        let (age, leader) = (self.now.since(intent.seen), self.leader());
        let end = |node: &NodeName, outcome, seconds, reason: Option<&str>| {
            let ended = ElectionEnded { node: node.clone(), outcome, seconds, reason: reason.map(str::to_owned) };
            Decision::Record(self.writes_during_election().into_iter().chain([ended.into()]).collect())
        };
        let not_held = |outcome, reason| end(&requested.node, outcome, None, Some(reason));
        let winner = leader.filter(|(_, own)| own.epoch > requested.epoch);
        let won_at = winner.and_then(|(_, own)| self.signals.canary.leads_since(own));
        let status = self.effect_status(*intent);
        Some(match (status, winner.zip(won_at)) {
            (EffectStatus::Expired, _) => {
                not_held(Outcome::NotStarted, "the store was too slow, or the cluster changed")
            }
            (EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Refused { message, .. })), _)
                if age >= SETTLES_WITHIN =>
            {
                not_held(Outcome::Failed, message)
            }
            (_, Some(((winner, _), at))) if self.now.since(at) >= SETTLES_WITHIN + self.signals.canary.report_delay => {
                // Another process does not know when the election ended.
                let is_own = !matches!(status, EffectStatus::OtherProcess);
                let seconds = is_own.then(|| round_ms(at.since(intent.seen).as_secs_f64()));
                end(&winner.node, Outcome::Succeeded, seconds, None)
            }
            (_, None) if leader.is_some() && age > RESIGNATION_TIMEOUT => {
                not_held(Outcome::Failed, "it did not resign")
            }
            _ if age > LASTING => not_held(Outcome::Unknown, "no voter has stayed the leader"),
            _ => self.wait(
                Some(&requested.node),
                Code::CANARY,
                format!("{} resigns; waiting for the election", requested.node),
            ),
        })
    }
}

//! The elections of a canary. A server cannot be told whom to elect: a priority only favours a voter among the first
//! majority that responds, so the leader is made to resign until the wanted voter wins.
//!
//! A resumed Auto Scaling group blocks an election until `retry`. The replacement of a failed canary is not given up
//! after two failed resignations.

use std::time::Duration;

use super::decide::Next;
use super::fold::Election;
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::{ElectionEnded, ElectionPurpose, ElectionRequested, GateName, Outcome};
use crate::lifecycle::action::CallOutcome;
use crate::lifecycle::limits::{CANARY_RESIGNATIONS_MAX, LASTING, RESIGNATION_TIMEOUT};
use crate::lifecycle::state::round_ms;
use crate::update::decide::DecisionContext;
use crate::update::decide::intent::EffectStatus;
use crate::update::{Canary, Decision, EffectReport, Execution, SideEffect};

/// Writes are not judged for this long after an election, because clients have to find the new leader.
pub(super) const SETTLES_WITHIN: Duration = Duration::from_secs(5);

impl DecisionContext<'_> {
    /// The next step towards the leader that `purpose` needs. Nothing may block the leader's resignation.
    pub(super) fn elect(&self, canary: &Canary, purpose: ElectionPurpose) -> Option<Next> {
        let (leader, leader_entry) = self.leader()?;
        let favoured = match purpose {
            ElectionPurpose::Baseline => {
                self.responding_voters().map(|(voter, _)| &voter.node).find(|voter| self.can_be_baseline(voter, canary))
            }
            ElectionPurpose::Canary | ElectionPurpose::Recovery => Some(&canary.selected.node),
        };
        let Some(favoured) = favoured else {
            return Some(Next::Other(self.not_elected(canary, None)));
        };
        let attempt = self.update.canary.resignations(purpose).saturating_add(1);
        if attempt > CANARY_RESIGNATIONS_MAX {
            return Some(Next::Other(self.not_elected(canary, Some(favoured))));
        }

        let is_to_win = purpose != ElectionPurpose::Recovery;
        if let Some(step) = self.priority_for_election(favoured, is_to_win) {
            return Some(Next::Electing(step));
        }

        let requested = ElectionRequested {
            node: leader.node.clone(),
            epoch: leader_entry.epoch,
            purpose,
            attempt,
            followers: self.followers(&leader.node),
            workloads: None,
        };
        Some(Next::Electing(self.record_after_writes([requested.into()])))
    }

    fn not_elected(&self, canary: &Canary, favoured: Option<&NodeName>) -> Decision {
        let id = self.observed.update;
        let node = &canary.selected.node;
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
    pub(in crate::update) fn due_election_call(&self) -> Option<Execution> {
        if let Some(call) = self.due_priority_call() {
            return Some(call);
        }

        let Election { intent, requested } = self.update.canary.election.as_ref()?;
        let leader = &requested.node;
        self.if_due(*intent, leader, || {
            // The cluster may have changed while the intent was appended.
            let lifecycle = self.lifecycle_context()?;
            let blocked = match requested.purpose {
                ElectionPurpose::Recovery => lifecycle.resignation_blocked(leader),
                ElectionPurpose::Canary | ElectionPurpose::Baseline => lifecycle.election_blocked(leader),
            };
            if blocked.is_some() {
                return None;
            }
            Some(SideEffect::Resign(self.state.member(leader)?.address.clone()))
        })
    }

    /// The outcome of the open election, or the wait for it.
    pub(super) fn election_outcome(&self) -> Option<Decision> {
        let election = self.update.canary.election.as_ref()?;
        let Some(ended) = self.election_end(election) else {
            let node = &election.requested.node;
            return Some(self.wait(Some(node), Code::CANARY, format!("{node} resigns; waiting for the election")));
        };

        let mut entries = Vec::from_iter(self.writes_during_election());
        entries.push(ended.into());
        Some(Decision::Record(entries))
    }

    /// How the election has ended. `None` while it is open.
    fn election_end(&self, election: &Election) -> Option<ElectionEnded> {
        let Election { intent, requested } = election;
        let age = self.now.since(intent.seen);
        let status = self.effect_status(*intent);
        let not_held = |outcome, reason: &str| ElectionEnded {
            node: requested.node.clone(),
            outcome,
            seconds: None,
            reason: Some(reason.to_owned()),
            workloads: None,
        };

        if let EffectStatus::Expired = status {
            return Some(not_held(Outcome::NotStarted, "the store was too slow, or the cluster changed"));
        }
        if let EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Refused { message, .. })) = status
            && age >= SETTLES_WITHIN
        {
            return Some(not_held(Outcome::Failed, message));
        }

        match self.leader_after_epoch(requested.epoch) {
            Some((winner, won_at)) if self.now.since(won_at) >= SETTLES_WITHIN + self.signals.canary.report_delay => {
                let seconds = match status {
                    // Another process does not know when the election ended.
                    EffectStatus::OtherProcess => None,
                    _ => Some(round_ms(won_at.since(intent.seen).as_secs_f64())),
                };
                Some(ElectionEnded {
                    node: winner.clone(),
                    outcome: Outcome::Succeeded,
                    seconds,
                    reason: None,
                    workloads: None,
                })
            }
            None if self.leader().is_some() && age > RESIGNATION_TIMEOUT => {
                Some(not_held(Outcome::Failed, "it did not resign"))
            }
            _ if age > LASTING => Some(not_held(Outcome::Unknown, "no voter has stayed the leader")),
            _ => None,
        }
    }

    /// The current leader and when it was first observed, if it leads in a later epoch than `epoch`.
    fn leader_after_epoch(&self, epoch: i32) -> Option<(&NodeName, Moment)> {
        let (leader, entry) = self.leader()?;
        if entry.epoch <= epoch {
            return None;
        }
        let since = self.signals.canary.leads_since(entry)?;
        Some((&leader.node, since))
    }
}

//! Applies the facts about the update as a whole.

use super::{
    AwaitedApproval, End, FirstFailure, ForeignChange, Holder, NodeUpdate, Recorded, State, Step, side_effect,
};
use crate::domain::ids::{NodeName, Revision};
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::event::*;

impl State {
    pub(super) fn assign(&mut self, e: &WorkerAssigned, recorded: &Recorded) {
        // These parks describe the previous process.
        self.unpark_if(|parked| {
            [reason::AWS_ACCOUNT_DIFFERS, reason::CLOCK_DIFFERS, reason::CREDENTIALS_EXPIRING].contains(&&*parked.code)
                || reason::is_of_another_cluster(&parked.code)
        });
        self.holder = Some(Holder {
            worker: e.worker.clone(),
            incarnation: e.incarnation,
            reason: e.reason,
            revision: recorded.revision,
            seen: recorded.seen,
        });
    }

    pub(super) fn accept(&mut self, recorded: &Recorded) -> Result<(), String> {
        if self.holder.is_none() || self.accepted_at.is_some() {
            return Err("UpdateAccepted without a lease holder, or for the second time".into());
        }
        if self.bad_request.is_some() {
            return Err("UpdateAccepted for a request that only a newer worker can read".into());
        }
        self.accepted_at = Some(recorded.at);
        Ok(())
    }

    pub(super) fn reject(&mut self, e: &UpdateRejected) -> Result<(), String> {
        if self.accepted_at.is_some() {
            return Err("UpdateRejected after acceptance".into());
        }
        self.acknowledge_waivers();
        self.acknowledge_by_final_event(&["CancelRequested"]);
        self.end = Some(End::Rejected(e.clone()));
        Ok(())
    }

    pub(super) fn take_plan(&mut self, e: &UpdatePlanned) -> Result<(), String> {
        if self.accepted_at.is_none() || self.plan.is_some() {
            return Err("UpdatePlanned before acceptance, or for the second time".into());
        }
        self.types = e.members.iter().map(|m| (m.node.clone(), m.old_type.clone())).collect();
        self.acknowledge_waivers();
        self.plan = Some(e.clone());
        Ok(())
    }

    /// Makes a node the current node.
    pub(super) fn select(&mut self, e: &NodeSelected, recorded: &Recorded) -> Result<(), String> {
        let Some(member) = self.member(&e.node).cloned() else {
            return Err("NodeSelected for a node outside the plan".into());
        };
        if self.current.is_some() || !self.may_select(&e.node) {
            return Err("NodeSelected while another node is selected, or for a finished node".into());
        }

        self.note_selection(&e.node, e.role);
        let rolling_back = self.results.contains_key(&e.node);
        let current_type = self.recorded_type(&member).clone();
        self.current = Some(NodeUpdate::new(&member, current_type, rolling_back, e.role, recorded));
        Ok(())
    }

    pub(super) fn skip(&mut self, e: &NodeSkipped) -> Result<(), String> {
        let old_type = match self.member(&e.node) {
            Some(member) if self.current.is_none() && self.may_select(&e.node) => member.old_type.clone(),
            Some(_) | None => {
                return Err(
                    "NodeSkipped while a node is selected, for a node outside the plan, or for a finished node".into(),
                );
            }
        };

        self.note_selection(&e.node, e.role);
        // A finished node is skipped only during a rollback, if its original type was restored externally.
        if self.results.contains_key(&e.node) {
            self.types.insert(e.node.clone(), old_type);
        }
        self.settle(&e.node, NodeResult::Skipped, None);
        Ok(())
    }

    /// Takes a read-only replica off the nodes that are still to be updated or rolled back.
    pub(crate) fn leave_out(&mut self, node: &NodeName, condition: &str) {
        let is_replica = self.member(node).is_some_and(|member| member.role == Role::ReadOnlyReplica);
        if is_replica && self.current.is_none() && self.end.is_none() && self.may_select(node) {
            self.note_selection(node, Role::ReadOnlyReplica);
            let result = if self.results.contains_key(node) { NodeResult::Failed } else { NodeResult::Pending };
            self.settle(node, result, Some(format!("{condition}, and left out")));
        }
    }

    /// Records a delay. Consecutive delays share one start time, even if their reasons differ. A closed window, the
    /// delay between nodes and a change freeze are intentional, so they reset that time.
    pub(super) fn delay(&mut self, e: &StepDelayed, seen: Moment) {
        let was_unintentionally_delayed = self.delayed.as_ref().is_some_and(|previous| !is_intentional(previous));
        if was_unintentionally_delayed && !is_intentional(e) {
            self.delayed_seen.get_or_insert(seen);
        } else {
            self.delayed_seen = Some(seen);
        }
        self.delayed = Some(e.clone());

        // The repair of these parks leads to a long wait. The update parks again after it, if the cause remains.
        self.unpark_if(|parked| {
            matches!(
                (&*parked.code, &*e.reason),
                (reason::CLOCK_DIFFERS, reason::WINDOW_CLOSED)
                    | (reason::CLUSTER_SIZE_DIFFERS, reason::VOTER_RESTARTED)
            )
        });

        // So may a rollback that follows a park between nodes.
        if self.current.is_none() && self.parked.is_some() && self.rollback_at > self.parked_at {
            self.overtaken_park = self.parked.take();
        }
    }

    pub(super) fn unpark_if(&mut self, has_ended: impl Fn(&UpdateParked) -> bool) {
        self.parked.take_if(|parked| has_ended(parked));
        self.overtaken_park.take_if(|parked| has_ended(parked));
    }

    pub(super) fn unpark(&mut self) {
        self.unpark_if(|_| true);
    }

    pub(super) fn park(&mut self, e: &UpdateParked, revision: Revision) {
        self.overtaken_park = None;
        self.parked = Some(e.clone());
        self.parked_at = Some(revision);
    }

    pub(super) fn await_approval(&mut self, e: &ApprovalAwaited, revision: Revision) {
        // Keep the name only if it belongs to a planned node. Approvals are never removed from the state, so arbitrary
        // names would accumulate.
        let node = e.node.clone().filter(|node| self.member(node).is_some());
        self.awaited = Some(AwaitedApproval { gate: e.gate, node, revision });
    }

    pub(super) fn pause(&mut self, e: &UpdatePaused) -> Result<(), String> {
        match self.acknowledge_first("PauseRequested") {
            Ok(requested_at) => {
                // A later rollback request overrides the pause.
                if self.rollback_at.is_none_or(|rollback_at| requested_at > rollback_at) {
                    self.paused = Some(e.clone());
                }
            }
            // An external change pauses the update without a command.
            Err(_) if self.foreign.is_some() && self.paused.is_none() => self.paused = Some(e.clone()),
            Err(_) => return Err("UpdatePaused without a reason to pause".into()),
        }
        Ok(())
    }

    pub(super) fn resume(&mut self) -> Result<(), String> {
        if let Some(grant) = self.granting.pop_first() {
            return self.acknowledge(grant);
        }
        self.acknowledge_first("ResumeRequested")?;
        self.paused = None;
        self.accept_external_change();
        Ok(())
    }

    /// Applies an external change that was detected while no node was selected.
    pub(super) fn external_change_between_nodes(&mut self, e: &ForeignChangeSeen) -> Result<(), String> {
        if self.member(&e.node).is_none() {
            return Err("ForeignChangeSeen for a node outside the plan".into());
        }

        if let Some(note) = side_effect::describe(e) {
            self.note_side_effect(&e.node, note);
            if e.what == reason::SERVER_VERSION {
                // The instance itself is unchanged, so it stays out of `foreign_nodes`, and a later change to it is
                // still reported.
                self.foreign = Some(ForeignChange::of(e));
            }
        } else if e.what == reason::SERVER_LICENSE {
            self.foreign = Some(ForeignChange::of(e));
        } else {
            if e.what == reason::INSTANCE_TYPE {
                self.types.insert(e.node.clone(), e.found.as_str().into());
            }
            self.note_external_change(e);
        }
        Ok(())
    }

    /// Adds a side effect of the update to a node's outcome.
    fn note_side_effect(&mut self, node: &NodeName, note: String) {
        let Some(outcome) = self.results.get_mut(node) else { return };
        outcome.left_in = Some(match outcome.left_in.take() {
            Some(notes) if !notes.is_empty() => notes + ", " + &note,
            _ => note,
        });
    }

    fn note_selection(&mut self, node: &NodeName, role: Role) {
        if !self.order.contains(node) {
            self.order.push(node.clone());
        }
        self.roles.insert(node.clone(), role);
    }

    pub(super) fn note_external_change(&mut self, e: &ForeignChangeSeen) {
        self.foreign = Some(ForeignChange::of(e));
        self.foreign_nodes.insert(e.node.clone());
    }

    /// Accepts the external change. If a node was left alone because of that change, it can now be selected again,
    /// unless the update is rolling back.
    pub(super) fn accept_external_change(&mut self) {
        if self.foreign.is_none() {
            return;
        }
        self.foreign = None;

        if !self.rolls_back() {
            self.results.retain(|node, outcome| {
                let was_left_alone = outcome.result == NodeResult::RolledBack && self.foreign_nodes.contains(node);
                !was_left_alone
            });
        }
    }

    pub(super) fn fail(&mut self, code: &str, remedy: &str, revision: Revision) {
        self.failure.get_or_insert(FirstFailure { code: code.to_owned(), remedy: remedy.to_owned(), revision });
    }

    pub(super) fn settle(&mut self, node: &NodeName, result: NodeResult, left_in: Option<String>) {
        self.results.insert(node.clone(), NodeOutcome { node: node.clone(), result, left_in });
    }

    pub(super) fn finish(&mut self, end: End) -> Result<(), String> {
        if let Some(current) = &self.current {
            self.check_may_end_with(current)?;
        }

        self.current = None;
        self.end = Some(end);
        self.acknowledge_by_final_event(&["CancelRequested", "RollbackRequested"]);
        Ok(())
    }

    /// Rejects a final event that would leave work on the current node unfinished.
    fn check_may_end_with(&self, current: &NodeUpdate) -> Result<(), String> {
        if current.step.out_of_service() {
            return Err("a final event while a node is out of service".into());
        }

        // The checks below do not apply to an invalid history, so that the update can still be cancelled. The next plan
        // detects anything that is left behind on a node in service.
        if self.broken.is_some() {
            return Ok(());
        }

        // A cancellation does not wait for the priority of a node that stays unresponsive.
        let abandons_priority = current.step == Step::RestoringPriority && self.cancelled.is_some();
        let intent_may_stay_open = current.step < Step::Stopping || abandons_priority;
        if current.intent.is_some() && !intent_may_stay_open {
            return Err("a final event while an intent is unresolved".into());
        }
        if current.fence.is_some() {
            return Err("a final event while the update's tag is on an instance".into());
        }
        Ok(())
    }
}

/// Whether an operator asked for this delay: a maintenance window, a delay between nodes or a change freeze.
pub(super) fn is_intentional(delay: &StepDelayed) -> bool {
    [reason::WINDOW_CLOSED, reason::DWELLING, reason::FROZEN].contains(&delay.reason.as_str())
}

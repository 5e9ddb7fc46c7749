//! Transfers leadership before the leader is stopped: its priority is lowered, and it resigns. If the node is not
//! restarted after all, its priority is restored.
//!
//! An update gives up after two failed resignations, but a rollback does not.

use super::in_service::Failure;
use super::intent::IntentStatus;
use super::parking::is_parked_for;
use super::{NodeContext, Proposal, UpdateContext, record, record_all};
use crate::domain::agreement::{Agreement, in_words};
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ids::NodeName;
use crate::domain::reason::{self, Code};
use crate::event::*;
use crate::lifecycle::action::Call;
use crate::lifecycle::limits::{LASTING, PERSON_AFTER, PRIORITY_TRIES_MAX, RESIGNATIONS_MAX};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::safety;
use crate::lifecycle::state::{Lowered, Step};

impl UpdateContext<'_> {
    /// Whether a node has been unresponsive for too long to wait for the restoration of its priority. Its process has
    /// probably ended, and the changed priority with it.
    pub(crate) fn is_priority_unrestorable(&self, node: &NodeName) -> bool {
        if is_parked_for(self.state, reason::PRIORITY_NOT_RESTORED) && self.cluster.verdict(node).is_unresponsive() {
            return true;
        }
        self.observed.watch.polls_failed_for(node, self.now) > PERSON_AFTER
    }
}

impl NodeContext<'_> {
    /// Tags the leader, lowers its priority, and makes it resign. Tagging comes first, so that the stop can follow the
    /// election without delay.
    pub(super) fn transfer_leadership(&self, seen: &InstanceSeen) -> Proposal {
        // Checked before tagging, because a node that is being abandoned may already have had its tag removed.
        if let Some(Failure { code, remedy }) = self.transfer_failure() {
            return self.fail_in_service(code, &remedy);
        }
        let Some(own) = self.own_entry() else {
            return self.wait(Code::NODE_SILENT, "the leader is not responding", vec![]);
        };
        // The node may have been elected after it was selected as a follower.
        if let Some(gate) = self.leader_approval() {
            return gate;
        }

        if let Some(next) = self.ensure_tagged(seen) {
            return next;
        }
        if let Some(next) = self.lower_priority(own) {
            return next;
        }
        record(ResignationRequested {
            node: self.node(),
            attempt: self.current.resignations + 1,
            from: own.process,
            epoch: Some(own.epoch),
            observed: safety::evidence(&self.cluster),
            followers: None,
            workloads: None,
        })
    }

    /// Requests a priority below that of every other voter. Returns `None` if the leader can resign as it is.
    fn lower_priority(&self, own: &MemberEntry) -> Option<Proposal> {
        let wanted = self.lowest_other_priority().saturating_sub(1);
        // If a previous run left the priority lowered, this update must restore it.
        let before_previous_run = self.resumed().and_then(|resumed| resumed.original_priority);
        let was_left_lowered =
            self.current.lowered.is_none() && before_previous_run.is_some_and(|before| before != own.priority);
        if own.priority <= wanted && !was_left_lowered {
            return None;
        }

        let original = match self.current.lowered {
            Some(lowered) => self.priority_to_restore(lowered),
            None => before_previous_run.unwrap_or(own.priority),
        };
        Some(record(PriorityLoweringRequested {
            node: self.node(),
            attempt: self.current.next_attempt(Step::LoweringPriority),
            original,
            priority: wanted.min(own.priority),
            observed: safety::evidence(&self.cluster),
        }))
    }

    fn lowest_other_priority(&self) -> i32 {
        let others = self.cluster.other_voters(&self.current.node);
        let priorities = others.filter_map(|node| self.observed.watch.node(node)?.last_own()).map(|own| own.priority);
        priorities.min().unwrap_or(0)
    }

    /// Requests the `beforeLeader` approval, if the request has that gate and it is not approved yet.
    fn leader_approval(&self) -> Option<Proposal> {
        if self.current.rolling_back {
            return None;
        }

        let gates = self.state.request.as_ref()?.gates.as_ref()?;
        let gate = Gate::BeforeLeader;
        let node = Some(self.node());
        if !gates.contains(&gate) || self.state.approved.contains(&(gate, node.clone())) {
            return None;
        }

        let detail = format!("{} is next, and has become the leader", self.current.node);
        Some(record(ApprovalAwaited { gate, node, detail }))
    }

    /// The failure code and remedy once all attempts to lower the leader's priority, or to make it resign, have failed.
    pub(super) fn transfer_failure(&self) -> Option<Failure> {
        let again = self.try_again();
        if self.current.lowerings >= PRIORITY_TRIES_MAX && !self.has_reached(Step::PriorityLowered) {
            let remedy = format!(
                "the leader's priority could not be lowered; add the worker's user to $ops, check that the node serves \
                 /admin, then {again}"
            );
            return Some(Failure { code: Code::PRIORITY_NOT_LOWERED, remedy });
        }
        if self.current.resignations >= RESIGNATIONS_MAX {
            let remedy = format!(
                "the node is still the leader after {RESIGNATIONS_MAX} resignations; the cluster may be unable to fail \
                 over, so do not stop the leader; check its log and that all voters can call each other, then {again}"
            );
            return Some(Failure { code: Code::LEADER_DOES_NOT_RESIGN, remedy });
        }
        None
    }

    /// The failure code and remedy if the cluster cannot fail over. They do not wait for the voter that has restarted.
    pub(super) fn failover_failure(&self) -> Option<Failure> {
        let why = self.added.no_failover?;
        Some(Failure { code: Code::LEADER_DOES_NOT_RESIGN, remedy: format!("{why}, then {}", self.try_again()) })
    }

    pub(super) fn priority_lowered(&self) -> Option<Proposal> {
        let lowered = self.current.lowered?;
        let own = self.own_entry()?;
        if own.priority != lowered.to {
            return None;
        }

        Some(record(PriorityLowered {
            node: self.node(),
            attempt: self.current.attempt,
            original: lowered.original,
            priority: lowered.to,
            observed: safety::evidence(&self.cluster),
        }))
    }

    pub(super) fn lowering_call(&self) -> Result<Call, Proposal> {
        let lowered = self.current.lowered.map(|lowered| lowered.to);
        self.set_priority(lowered)
    }

    pub(super) fn restoration_call(&self) -> Result<Call, Proposal> {
        let original = self.current.lowered.map(|lowered| lowered.original);
        self.set_priority(original)
    }

    fn set_priority(&self, priority: Option<i32>) -> Result<Call, Proposal> {
        match self.own_entry().zip(priority) {
            Some((own, priority)) => Ok(Call::SetPriority { address: own.address.clone(), priority }),
            None => Err(self.wait(Code::NODE_SILENT, "the node is not responding", vec![])),
        }
    }

    pub(super) fn priority_awaited(&self) -> Proposal {
        let found = self.own_entry().map(|own| format!("the node's priority is still {}", own.priority));
        self.wait(Code::PRIORITY_AWAITED, found.unwrap_or_else(|| "the node is not responding".into()), vec![])
    }

    /// Waits for a node with a long gossip interval to refresh its entry, which cannot show a new priority before that.
    pub(super) fn priority_not_gossiped(&self) -> Option<Proposal> {
        let is_pending = self.accepted() && self.own_entry().is_some() && !self.refreshed_since_intent();
        (is_pending && self.intent_age() < LASTING).then(|| self.priority_awaited())
    }

    /// Records the transfer once another node reports that it is the leader and this node is a follower.
    pub(super) fn leadership_transferred(&self) -> Option<Proposal> {
        let Agreement::Yes { node: leader, epoch, .. } = self.cluster.agreement(None) else { return None };
        let is_follower = self.own_entry().is_some_and(|own| own.state == NodeState::Follower);
        if leader == self.current.node || !is_follower {
            return None;
        }

        Some(record(LeadershipTransferred {
            node: self.node(),
            attempt: self.current.attempt,
            new_leader: leader,
            epoch,
            observed: safety::evidence(&self.cluster),
        }))
    }

    pub(super) fn resignation_call(&self) -> Result<Call, Proposal> {
        match self.own_entry() {
            Some(own) => Ok(Call::Resign { address: own.address.clone() }),
            None => Err(self.wait(Code::NODE_SILENT, "the leader is not responding", vec![])),
        }
    }

    pub(super) fn election_awaited(&self) -> Proposal {
        let agreement = self.cluster.agreement(None);
        let is_still_leader = agreement.leader_node() == Some(&self.current.node);
        let detail =
            if is_still_leader { "the node is still the leader".to_owned() } else { in_words(agreement.doubts()) };
        self.wait(Code::ELECTION_AWAITED, detail, vec![Measurement::Seconds.of(self.intent_age().as_secs_f64())])
    }

    /// The priority to restore: the original one, or the current one if an operator or a restart has changed it.
    fn priority_to_restore(&self, lowered: Lowered) -> i32 {
        let Some(own) = self.own_entry() else { return lowered.original };

        // A priority between the lowered and the original one may be left over from an earlier attempt to lower it.
        // That is ruled out only if there was a single attempt, and it was confirmed.
        let is_confirmed = self.current.lowerings == 1 && self.has_reached(Step::PriorityLowered);
        let may_be_left_over = !is_confirmed && (lowered.to..lowered.original).contains(&own.priority);
        if own.priority == lowered.to || may_be_left_over { lowered.original } else { own.priority }
    }

    pub(super) fn restore(&self, lowered: Lowered, attempt: u32) -> Proposal {
        record(PriorityRestorationRequested {
            node: self.node(),
            attempt,
            priority: self.priority_to_restore(lowered),
            observed: safety::evidence(&self.cluster),
        })
    }

    pub(super) fn restore_again(&self) -> Proposal {
        match self.current.lowered {
            Some(lowered) => self.restore(lowered, self.current.attempt.saturating_add(1)),
            None => self.in_service(),
        }
    }

    /// Records that the node reports its original priority again, or parks if the priority cannot be restored.
    pub(super) fn priority_restored(&self) -> Option<Proposal> {
        let Some(lowered) = self.current.lowered else { return Some(self.in_service()) };
        if let Some(seen) = self.description()
            && seen.instance.state.is_gone()
        {
            return Some(self.terminated(seen));
        }
        let Some(own) = self.own_entry() else {
            return Some(self.restoration_without_response(lowered));
        };

        // Make the call before trusting the gossip entry: the call that lowered the priority may still be in flight,
        // and the entry may be older than both calls.
        if matches!(self.intent(), IntentStatus::MayCall) {
            return None;
        }
        if own.priority == lowered.original && self.refreshed_since_intent() {
            return Some(self.record_restored(lowered));
        }

        if self.current.attempt > PRIORITY_TRIES_MAX && !is_parked_for(self.state, reason::PRIORITY_NOT_RESTORED) {
            let found =
                format!("the node's priority is still {}, and must be restored to {}", own.priority, lowered.original);
            let remedy = format!(
                "add the worker's user to $ops; or set the priority as an admin: POST /admin/node/priority/{} at {}; \
                 the worker keeps retrying",
                lowered.original, own.address
            );
            return Some(self.parked(Code::PRIORITY_NOT_RESTORED, found, &remedy));
        }
        None
    }

    /// The next step if the priority must be restored, but the node is not responding.
    fn restoration_without_response(&self, lowered: Lowered) -> Proposal {
        if self.state.cancelled.is_some() && self.is_priority_unrestorable(&self.current.node) {
            if let Some(next) = self.remove_tag(vec![]) {
                return next;
            }
            return record(self.abandon_event(Code::CANCELLED, &self.unchanged_remedy()));
        }

        let waited = self.time_in_step();
        if waited <= PERSON_AFTER {
            let numbers = vec![Measurement::Seconds.of(waited.as_secs_f64())];
            return self.delayed(Code::NODE_SILENT, "the node is not responding", numbers);
        }

        let found = format!(
            "{} is not responding, so its priority cannot be restored to {}",
            self.current.node, lowered.original
        );
        let remedy = "check the node's log and start its process, which resets it to its configured priority; the \
             update then continues automatically";
        self.parked(Code::PRIORITY_NOT_RESTORED, found, remedy)
    }

    fn record_restored(&self, lowered: Lowered) -> Proposal {
        let restored = PriorityRestored {
            node: self.node(),
            attempt: self.current.attempt,
            priority: lowered.original,
            by: RestoredBy::Call,
            observed: safety::evidence(&self.cluster),
        };

        // A node that completed its task without a restart continues normally. Any other node is being abandoned.
        if self.current.caught_up.is_some() {
            record(restored)
        } else {
            record_all([restored.into(), self.failure_after_restoring()])
        }
    }
}

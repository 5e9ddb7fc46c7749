//! A leader is made to follow before it is stopped: its priority is lowered, and it resigns. A leader that is let go gets its priority back.

use super::super::action::Call;
use super::super::event::*;
use super::super::limits::{PERSON_AFTER, PRIORITY_TRIES_MAX, RESIGNATIONS_MAX};
use super::super::observed::InstanceSeen;
use super::super::safety;
use super::super::state::{Lowered, Step};
use super::call::IntentStatus;
use super::{Hand, Next, number, record};
use crate::domain::agreement::{Agreement, in_words};
use crate::domain::cluster::NodeState;
use crate::domain::instance::InstanceState;

/// Code of an update that cannot give a priority back.
const PRIORITY_NOT_RESTORED: &str = "priorityNotRestored";

/// Code of a leader that was let go because it takes no priority.
const PRIORITY_NOT_LOWERED: &str = "priorityNotLowered";

/// Code of a leader that was let go because it went on leading.
const LEADER_DOES_NOT_RESIGN: &str = "leaderDoesNotResign";

impl Hand<'_> {
    /// The node leads: it is tagged, its priority is lowered, and then it resigns. The tag comes first, so that the stop waits for nothing more once
    /// the node follows.
    pub(super) fn make_follow(&self, seen: &InstanceSeen) -> Next {
        // Its tag may have been removed since, on its way out.
        if let Some((code, remedy)) = self.why_it_leads_on() {
            return self.fail_in_service(code, &remedy);
        }
        let Some(own) = self.own() else { return self.wait("nodeSilent", "the leader does not answer", vec![]) };
        // It may have come to lead since it was taken in hand as a follower.
        if let Some(gate) = self.leaders_gate() {
            return gate;
        }
        if let Some(first) = safety::resign_blockers(&self.scene, &self.hand.node).first() {
            return self.blocked(first, "before its resignation");
        }
        if let Some(next) = self.fence_first(seen) {
            return next;
        }
        let wanted = self.lowest_other_priority().saturating_sub(1);
        // Another run may have lowered it and left it so: then it is ours to give back.
        let before = self.resumed().and_then(|r| r.original_priority);
        let left_lowered = self.hand.lowered.is_none() && before.is_some_and(|before| before != own.priority);
        let (node, observed) = (self.node(), safety::evidence(&self.scene));
        if own.priority > wanted || left_lowered {
            let (attempt, priority) = (self.hand.next_attempt(Step::LoweringPriority), wanted.min(own.priority));
            let original = self.hand.lowered.map_or(before.unwrap_or(own.priority), |l| self.priority_to_restore(l));
            return record(PriorityLoweringRequested { node, attempt, original, priority, observed });
        }
        let (attempt, epoch) = (self.hand.resignations + 1, Some(own.epoch));
        record(ResignationRequested { node, attempt, from: own.process, epoch, observed })
    }

    fn lowest_other_priority(&self) -> i32 {
        let others = self.scene.other_voters(&self.hand.node);
        let priorities = others.filter_map(|n| Some(self.observed.watch.node(n)?.last_own()?.priority));
        priorities.min().unwrap_or(0)
    }

    /// The approval to be asked for before the leader is touched.
    fn leaders_gate(&self) -> Option<Next> {
        let gates = self.state.request.as_ref().filter(|_| !self.hand.rolling_back)?.gates.as_ref()?;
        let (gate, node) = (Gate::BeforeLeader, Some(self.node()));
        if !gates.contains(&gate) || self.state.approved.contains(&(gate, node.clone())) {
            return None;
        }
        let detail = format!("{} is next, and leads by now", self.hand.node);
        Some(record(ApprovalAwaited { gate, node, detail }))
    }

    /// Code and remedy of a leader that takes no lower priority, or resigned and leads still, after the last try.
    pub(super) fn why_it_leads_on(&self) -> Option<(&'static str, String)> {
        let again = self.try_again();
        if self.hand.lowerings >= PRIORITY_TRIES_MAX && !self.hand.marks.contains_key(&Step::PriorityLowered) {
            let remedy = format!(
                "the leader did not take a lower priority; put the worker's user in $ops, see that the node serves /admin, then {again}"
            );
            return Some((PRIORITY_NOT_LOWERED, remedy));
        }
        (self.hand.resignations >= RESIGNATIONS_MAX).then(|| {
            let remedy = format!(
                "the leader resigned {RESIGNATIONS_MAX} times and leads still; look at its log, see that all voters reach each other, then {again}"
            );
            (LEADER_DOES_NOT_RESIGN, remedy)
        })
    }

    pub(super) fn priority_lowered(&self) -> Option<Next> {
        let lowered = self.hand.lowered.filter(|lowered| self.own().is_some_and(|own| own.priority == lowered.to))?;
        let ((node, attempt, _), observed) = (self.about(), safety::evidence(&self.scene));
        Some(record(PriorityLowered { node, attempt, original: lowered.original, priority: lowered.to, observed }))
    }

    pub(super) fn lowering_call(&self) -> Result<Call, Next> {
        let lowered = self.hand.lowered.map(|lowered| lowered.to);
        self.set_priority(lowered)
    }

    pub(super) fn give_priority_back(&self) -> Result<Call, Next> {
        let original = self.hand.lowered.map(|lowered| lowered.original);
        self.set_priority(original)
    }

    fn set_priority(&self, priority: Option<i32>) -> Result<Call, Next> {
        match self.own().zip(priority) {
            Some((own, priority)) => Ok(Call::SetPriority { address: own.address.clone(), priority }),
            None => Err(self.wait("nodeSilent", "the node does not answer", vec![])),
        }
    }

    pub(super) fn priority_awaited(&self) -> Next {
        let found = self.own().map(|own| format!("the node's priority is still {}", own.priority));
        self.wait("priorityAwaited", found.unwrap_or_else(|| "the node does not answer".into()), vec![])
    }

    /// Another node leads, by its own word, and this one follows it.
    pub(super) fn handed_over(&self) -> Option<Next> {
        let Agreement::Yes { node: leader, epoch, .. } = self.scene.agreement(None) else { return None };
        let follows = self.own().is_some_and(|own| own.state == NodeState::Follower);
        let ((node, attempt, _), observed) = (self.about(), safety::evidence(&self.scene));
        (leader != self.hand.node && follows)
            .then(|| record(LeadershipTransferred { node, attempt, new_leader: leader, epoch, observed }))
    }

    pub(super) fn resignation_call(&self) -> Result<Call, Next> {
        match self.own() {
            Some(own) => Ok(Call::Resign { address: own.address.clone() }),
            None => Err(self.wait("nodeSilent", "the leader does not answer", vec![])),
        }
    }

    pub(super) fn election_awaited(&self) -> Next {
        let agreement = self.scene.agreement(None);
        let leads_still = agreement.leader_node() == Some(&self.hand.node);
        let detail = if leads_still { "it still leads".to_owned() } else { in_words(agreement.doubts()) };
        self.wait("electionAwaited", detail, vec![number("seconds", self.intent_age().as_secs_f64())])
    }

    /// The original priority, unless an operator or a restart has changed the lowered one: that change is kept.
    fn priority_to_restore(&self, lowered: Lowered) -> i32 {
        // Until a single lowering is confirmed, a value between the two may be left from an earlier attempt.
        let is_confirmed = self.hand.lowerings == 1 && self.hand.marks.contains_key(&Step::PriorityLowered);
        let may_be_ours = |p: &i32| *p == lowered.to || !is_confirmed && (lowered.to..lowered.original).contains(p);
        self.own().map(|own| own.priority).filter(|p| !may_be_ours(p)).unwrap_or(lowered.original)
    }

    pub(super) fn restore(&self, lowered: Lowered, attempt: u32) -> Next {
        let (priority, observed) = (self.priority_to_restore(lowered), safety::evidence(&self.scene));
        record(PriorityRestorationRequested { node: self.node(), attempt, priority, observed })
    }

    pub(super) fn restore_again(&self) -> Next {
        match self.hand.lowered {
            Some(lowered) => self.restore(lowered, self.hand.attempt.saturating_add(1)),
            None => self.in_service(),
        }
    }

    /// The node shows its old priority again; or why it cannot, for a person.
    pub(super) fn priority_restored(&self) -> Option<Next> {
        let Some(lowered) = self.hand.lowered else { return Some(self.in_service()) };
        if let Some(seen) = self.seen()
            && matches!(seen.instance.state, InstanceState::Terminated | InstanceState::ShuttingDown)
        {
            return Some(self.terminated(seen));
        }
        let Some(own) = self.own() else {
            let since = self.now.since(self.hand.step_seen);
            if since <= PERSON_AFTER {
                let numbers = vec![number("seconds", since.as_secs_f64())];
                return Some(self.delayed("nodeSilent", "the node does not answer", numbers));
            }
            let found =
                format!("{} does not answer, and is to get its priority {} back", self.hand.node, lowered.original);
            let remedy = "look at its log, and start its process: it begins with its configured priority; the update then goes on by itself";
            return Some(self.parked(PRIORITY_NOT_RESTORED, found, remedy));
        };
        // The call that lowered it may be under way still, and what the entry says may be older than either: it is called before it is
        // believed.
        if matches!(self.intent(), IntentStatus::MayCall) {
            return None;
        }
        if own.priority == lowered.original && self.refreshed_since_intent() {
            let ((node, attempt, _), priority) = (self.about(), lowered.original);
            let (by, observed) = (RestoredBy::Call, safety::evidence(&self.scene));
            let restored = PriorityRestored { node, attempt, priority, by, observed };
            // One that had its task done, and was not restarted, goes on from there.
            let failure = self.hand.caught_up.is_none().then(|| self.failure_after_restoring());
            return Some(Next::Record([restored.into()].into_iter().chain(failure).collect()));
        }
        let is_told = self.state.parked.as_ref().is_some_and(|parked| parked.code == PRIORITY_NOT_RESTORED);
        (self.hand.attempt > PRIORITY_TRIES_MAX && !is_told).then(|| {
            let found =
                format!("the node's priority is still {}, and is to be {} again", own.priority, lowered.original);
            let remedy = format!(
                "put the worker's user in $ops; or set the priority yourself, as an admin: POST /admin/node/priority/{} at {}; the worker \
                 keeps trying",
                lowered.original, own.address
            );
            self.parked(PRIORITY_NOT_RESTORED, found, &remedy)
        })
    }
}

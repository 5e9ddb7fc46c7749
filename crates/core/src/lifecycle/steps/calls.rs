//! Dispatches on the step that the current node has reached.
//!
//! Every call is recorded as an intent before it is made. [`CALL_STEPS`] lists the calls. They share one implementation
//! of timeouts and retries: [`NodeContext::follow_intent`] in `intent.rs`, with the delays in `backoff.rs`.

use std::time::Duration;

use super::{NodeContext, Proposal};
use crate::domain::reason::Code;
use crate::lifecycle::action::Call;
use crate::lifecycle::limits::{
    ACT_WINDOW, CALL_TRIES_MAX, EC2_CALL_TIMEOUT, PRIORITY_TIMEOUT, PRIORITY_TRIES_MAX, RESIGNATION_TIMEOUT,
    RESIGNATIONS_MAX, SETTLE_AFTER, UNTAG_TRIES_MAX,
};
use crate::lifecycle::state::Step;

/// A step that makes a call, with the handlers for each stage of that call.
pub(super) struct CallStep {
    /// The step that the intent starts. [`Step::out_of_service`] determines whether the node is out of service in it.
    pub step: Step,
    /// Checks for the call's effect, or for an external change. Returns `None` if neither is visible.
    pub effect: fn(&NodeContext<'_>) -> Option<Proposal>,
    /// Checks the preconditions and builds the call. Returns `Err` with the next step if they do not hold.
    pub call: fn(&NodeContext<'_>) -> Result<Call, Proposal>,
    /// How long an accepted call may take to show its effect.
    pub visible_within: Duration,
    /// The wait to report during that time.
    pub awaited: fn(&NodeContext<'_>) -> Proposal,
    /// The wait before a retry, if the outcome of the call is unknown.
    pub outcome_unknown: fn(&NodeContext<'_>) -> Option<Proposal>,
    /// The maximum number of attempts, after which the call counts as refused.
    pub max_attempts: u32,
    /// Retries a call that had no effect, if it is still wanted.
    pub retry: fn(&NodeContext<'_>) -> Proposal,
    /// Handles a permanent failure, given its code and message.
    pub refused: fn(&NodeContext<'_>, &str, &str) -> Proposal,
}

/// The calls of a node update, in order. The last three are made only after a problem, or at the end.
pub(super) const CALL_STEPS: [CallStep; 9] = [
    CallStep {
        step: Step::Tagging,
        effect: |node| node.tag_seen(),
        call: |node| node.tag_call(),
        visible_within: SETTLE_AFTER,
        awaited: |node| node.tag_awaited(),
        outcome_unknown: |node| node.await_description_after_call(),
        max_attempts: CALL_TRIES_MAX,
        retry: |node| node.in_service(),
        refused: |node, code, message| node.tag_refused(code, message),
    },
    CallStep {
        step: Step::LoweringPriority,
        effect: |node| node.priority_lowered(),
        call: |node| node.lowering_call(),
        visible_within: PRIORITY_TIMEOUT,
        awaited: |node| node.priority_awaited(),
        outcome_unknown: |node| node.priority_not_gossiped(),
        max_attempts: PRIORITY_TRIES_MAX,
        retry: |node| node.in_service(),
        refused: |node, _, _| node.in_service(),
    },
    CallStep {
        step: Step::Resigning,
        effect: |node| node.leadership_transferred(),
        call: |node| node.resignation_call(),
        visible_within: RESIGNATION_TIMEOUT,
        awaited: |node| node.election_awaited(),
        outcome_unknown: |node| (node.intent_age() < RESIGNATION_TIMEOUT).then(|| node.election_awaited()),
        max_attempts: RESIGNATIONS_MAX,
        retry: |node| node.in_service(),
        refused: |node, _, _| node.in_service(),
    },
    CallStep {
        step: Step::Stopping,
        effect: |node| node.stop_seen(),
        call: |node| node.stop_call(),
        visible_within: ACT_WINDOW.saturating_add(EC2_CALL_TIMEOUT).saturating_add(SETTLE_AFTER),
        awaited: |node| {
            node.wait(
                Code::INSTANCE_STOPPING,
                "EC2 accepted the stop request, but still reports the instance as running",
                vec![],
            )
        },
        outcome_unknown: |node| node.await_unresolved_stop(),
        max_attempts: CALL_TRIES_MAX,
        retry: |node| node.stop_again(),
        refused: |node, code, message| node.not_stopped(code, message),
    },
    CallStep {
        step: Step::Modifying,
        effect: |node| node.type_seen(),
        call: |node| Ok(node.modify_call()),
        visible_within: SETTLE_AFTER,
        awaited: |node| node.wait(Code::TYPE_AWAITED, "EC2 does not show the instance's new type yet", vec![]),
        outcome_unknown: |node| node.await_description_after_call(),
        max_attempts: CALL_TRIES_MAX,
        retry: |node| node.stopped(),
        refused: |node, code, _| node.not_modified(code),
    },
    CallStep {
        step: Step::Starting,
        effect: |node| node.start_seen(),
        call: |node| Ok(Call::StartInstance { instance: node.instance_id() }),
        visible_within: SETTLE_AFTER,
        awaited: |node| node.start_awaited(),
        outcome_unknown: |node| node.may_have_started(),
        // The outcome of each start is a separate event, which determines the type of the next start.
        max_attempts: 1,
        retry: |node| node.stopped(),
        refused: |node, code, _| node.not_started(code),
    },
    CallStep {
        step: Step::Rebooting,
        effect: |node| node.reboot_seen(),
        call: |node| Ok(Call::RebootInstance { instance: node.instance_id() }),
        visible_within: Duration::ZERO,
        awaited: |node| node.reboot_unknown(),
        outcome_unknown: |node| Some(node.reboot_unknown()),
        max_attempts: CALL_TRIES_MAX,
        retry: |node| node.reboot_again(),
        refused: |node, code, _| node.rebooted(Some(code)),
    },
    CallStep {
        step: Step::RestoringPriority,
        effect: |node| node.priority_restored(),
        call: |node| node.restoration_call(),
        visible_within: PRIORITY_TIMEOUT,
        awaited: |node| node.priority_awaited(),
        outcome_unknown: |node| node.priority_not_gossiped(),
        // Unlimited, because a node left at the lowest priority would lose every future election.
        max_attempts: u32::MAX,
        retry: |node| node.restore_again(),
        refused: |node, _, _| node.restore_again(),
    },
    CallStep {
        step: Step::Untagging,
        effect: |node| node.untag_seen(),
        call: |node| Ok(Call::Untag { instance: node.instance_id(), value: node.tag_to_remove() }),
        visible_within: SETTLE_AFTER,
        awaited: |node| node.wait(Code::TAG_AWAITED, "EC2 still shows the tag that was removed", vec![]),
        outcome_unknown: |node| node.await_description_after_call(),
        max_attempts: UNTAG_TRIES_MAX,
        retry: |node| node.request_untag(vec![]),
        refused: |node, code, _| node.untagged(Some(code)),
    },
];

impl NodeContext<'_> {
    /// Dispatches on the current node's step.
    pub(super) fn decide_step(&self) -> Proposal {
        match self.current.step {
            Step::Selected | Step::PriorityLowered | Step::Transferred | Step::Tagged => self.in_service(),
            Step::Stopped | Step::Modified | Step::StartFailed => self.stopped(),
            Step::Started => self.started(),
            Step::Rejoined => self.rejoined(),
            Step::CaughtUp => self.caught_up(),
            Step::Task => self.task_runs(),
            Step::Tagging
            | Step::LoweringPriority
            | Step::Resigning
            | Step::Stopping
            | Step::Modifying
            | Step::Starting
            | Step::Rebooting
            | Step::RestoringPriority
            | Step::Untagging => match CALL_STEPS.iter().find(|call| call.step == self.current.step) {
                Some(call) => self.follow_intent(call),
                None => self.in_service(),
            },
        }
    }
}

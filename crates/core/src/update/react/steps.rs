//! The steps of a node update. Start here to learn what the worker does to a node.
//!
//! 1. `between_nodes.rs` lists the reasons to wait between two nodes, and `select.rs` selects the next one: read-only
//!    replicas first, then followers, and the leader last.
//! 2. While the node is in service (`in_service.rs`), the pre-stop checks run (`pre_stop_checks.rs`) and the instance
//!    is tagged (`fencing_tag.rs`). A leader's priority is lowered, and it resigns (`leadership.rs`).
//! 3. The instance is stopped (`stop.rs`), its type is changed, and it is started (`start.rs`).
//! 4. The node responds again (`unresponsive.rs`) and catches up (`catch_up.rs`).
//! 5. The tag is removed, and the node is recorded as updated, rolled back or failed (`outcome.rs`).
//!
//! A reboot, command or scavenge replaces step 3 (`task.rs`). `external_changes.rs` handles changes made outside the
//! update.
//!
//! Every call is recorded as an intent before it is made. [`CALL_STEPS`] lists the calls. They share one implementation
//! of timeouts and retries: [`NodeContext::follow_intent`] in `intent.rs`, with the delays in `backoff.rs`.

use std::time::Duration;

use super::super::action::Call;
use super::super::limits::{
    ACT_WINDOW, CALL_TRIES_MAX, EC2_CALL_TIMEOUT, PRIORITY_TIMEOUT, PRIORITY_TRIES_MAX, RESIGNATION_TIMEOUT,
    RESIGNATIONS_MAX, SETTLE_AFTER, UNTAG_TRIES_MAX,
};
use super::super::state::Step;
use super::{Hand, Next};

/// A step that makes a call, with the handlers for each stage of that call.
pub(super) struct Announced {
    /// The step that the intent starts. [`Step::out_of_service`] determines whether the node is out of service in it.
    pub step: Step,
    /// Checks for the call's effect, or for an external change. Returns `None` if neither is visible.
    pub seen: fn(&Hand<'_>) -> Option<Next>,
    /// Checks the preconditions and builds the call. Returns `Err` with the next step if they do not hold.
    pub call: fn(&Hand<'_>) -> Result<Call, Next>,
    /// How long an accepted call may take to show its effect.
    pub shows_within: Duration,
    /// The wait to report during that time.
    pub awaited: fn(&Hand<'_>) -> Next,
    /// The wait before a retry, if the outcome of the call is unknown.
    pub unknown: fn(&Hand<'_>) -> Option<Next>,
    /// The maximum number of attempts, after which the call counts as refused.
    pub tries: u32,
    /// Retries a call that had no effect, if it is still wanted.
    pub again: fn(&Hand<'_>) -> Next,
    /// Handles a permanent failure, given its code and message.
    pub refused: fn(&Hand<'_>, &str, &str) -> Next,
}

/// The calls of a node update, in order. The last three are made only after a problem, or at the end.
pub(super) const TURN: [Announced; 9] = [
    Announced {
        step: Step::Tagging,
        seen: |hand| hand.tag_seen(),
        call: |hand| hand.tag_call(),
        shows_within: SETTLE_AFTER,
        awaited: |hand| hand.tag_awaited(),
        unknown: |hand| hand.unheard_since_call(),
        tries: CALL_TRIES_MAX,
        again: |hand| hand.in_service(),
        refused: |hand, code, message| hand.tag_refused(code, message),
    },
    Announced {
        step: Step::LoweringPriority,
        seen: |hand| hand.priority_lowered(),
        call: |hand| hand.lowering_call(),
        shows_within: PRIORITY_TIMEOUT,
        awaited: |hand| hand.priority_awaited(),
        unknown: |_| None,
        tries: PRIORITY_TRIES_MAX,
        again: |hand| hand.in_service(),
        refused: |hand, _, _| hand.in_service(),
    },
    Announced {
        step: Step::Resigning,
        seen: |hand| hand.handed_over(),
        call: |hand| hand.resignation_call(),
        shows_within: RESIGNATION_TIMEOUT,
        awaited: |hand| hand.election_awaited(),
        unknown: |hand| (hand.intent_age() < RESIGNATION_TIMEOUT).then(|| hand.election_awaited()),
        tries: RESIGNATIONS_MAX,
        again: |hand| hand.in_service(),
        refused: |hand, _, _| hand.in_service(),
    },
    Announced {
        step: Step::Stopping,
        seen: |hand| hand.stop_seen(),
        call: |hand| hand.stop_call(),
        shows_within: ACT_WINDOW.saturating_add(EC2_CALL_TIMEOUT).saturating_add(SETTLE_AFTER),
        awaited: |hand| {
            hand.wait(
                "instanceStopping",
                "EC2 accepted the stop request, but still reports the instance as running",
                vec![],
            )
        },
        unknown: |hand| hand.may_have_stopped(),
        tries: CALL_TRIES_MAX,
        again: |hand| hand.stop_again(),
        refused: |hand, code, message| hand.not_stopped(code, message),
    },
    Announced {
        step: Step::Modifying,
        seen: |hand| hand.type_seen(),
        call: |hand| Ok(hand.modify_call()),
        shows_within: SETTLE_AFTER,
        awaited: |hand| hand.wait("typeAwaited", "EC2 does not show the instance's new type yet", vec![]),
        unknown: |hand| hand.unheard_since_call(),
        tries: CALL_TRIES_MAX,
        again: |hand| hand.stopped(),
        refused: |hand, code, _| hand.not_modified(code),
    },
    Announced {
        step: Step::Starting,
        seen: |hand| hand.start_seen(),
        call: |hand| Ok(Call::StartInstance { instance: hand.hand.instance.clone() }),
        shows_within: SETTLE_AFTER,
        awaited: |hand| hand.start_awaited(),
        unknown: |hand| hand.may_have_started(),
        // The outcome of each start is a separate event, which determines the type of the next start.
        tries: 1,
        again: |hand| hand.stopped(),
        refused: |hand, code, _| hand.not_started(code),
    },
    Announced {
        step: Step::Rebooting,
        seen: |hand| hand.reboot_seen(),
        call: |hand| Ok(Call::RebootInstance { instance: hand.hand.instance.clone() }),
        shows_within: Duration::ZERO,
        awaited: |hand| hand.reboot_unknown(),
        unknown: |hand| Some(hand.reboot_unknown()),
        tries: CALL_TRIES_MAX,
        again: |hand| hand.reboot_again(),
        refused: |hand, code, _| hand.rebooted(Some(code)),
    },
    Announced {
        step: Step::RestoringPriority,
        seen: |hand| hand.priority_restored(),
        call: |hand| hand.give_priority_back(),
        shows_within: PRIORITY_TIMEOUT,
        awaited: |hand| hand.priority_awaited(),
        unknown: |_| None,
        // Unlimited, because a node left at the lowest priority would lose every future election.
        tries: u32::MAX,
        again: |hand| hand.restore_again(),
        refused: |hand, _, _| hand.restore_again(),
    },
    Announced {
        step: Step::Untagging,
        seen: |hand| hand.untag_seen(),
        call: |hand| {
            let value = hand.hand.fence.as_ref().and_then(|fence| fence.remove.clone()).unwrap_or_default();
            Ok(Call::Untag { instance: hand.hand.instance.clone(), value })
        },
        shows_within: SETTLE_AFTER,
        awaited: |hand| hand.wait("tagAwaited", "EC2 still shows the tag that was removed", vec![]),
        unknown: |hand| hand.unheard_since_call(),
        tries: UNTAG_TRIES_MAX,
        again: |hand| hand.request_untag(vec![]),
        refused: |hand, code, _| hand.untagged(Some(code)),
    },
];

impl Hand<'_> {
    /// Dispatches on the current node's step.
    pub(super) fn at_its_step(&self) -> Next {
        match self.hand.step {
            Step::Selected | Step::PriorityLowered | Step::Transferred | Step::Tagged => self.in_service(),
            Step::Stopped | Step::Modified | Step::StartFailed => self.stopped(),
            Step::Started => self.started(),
            Step::Rejoined => self.rejoined(),
            Step::CaughtUp => self.caught_up(),
            Step::Rebooting if self.hand.has_a_task() => self.task_runs(),
            Step::Tagging
            | Step::LoweringPriority
            | Step::Resigning
            | Step::Stopping
            | Step::Modifying
            | Step::Starting
            | Step::Rebooting
            | Step::RestoringPriority
            | Step::Untagging => {
                let of = TURN.iter().find(|call| call.step == self.hand.step);
                of.map_or_else(|| self.in_service(), |call| self.announced(call))
            }
        }
    }
}

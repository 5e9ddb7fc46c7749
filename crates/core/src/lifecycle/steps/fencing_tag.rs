//! The fencing tag on the current node's instance. It is written before the stop and removed when the node is finished,
//! so that it is visible to installations that use another event store or another name for the cluster. Another
//! update's tag blocks this update.
//!
//! EC2 has no conditional write for tags, and its reads are eventually consistent. A tag is therefore trusted only
//! after two matching descriptions, the second of them recent.

use std::time::Duration;

use super::in_service::Failure;
use super::{NodeContext, Proposal, record, record_all};
use crate::domain::ec2::{CallClass, account_remedy, classify};
use crate::domain::ids::{InstanceType, Revision};
use crate::domain::instance::{FENCE_TAG, InstanceState, is_fence_of};
use crate::domain::reason::{self, Code};
use crate::domain::words::without_code;
use crate::event::Refusal;
use crate::event::*;
use crate::lifecycle::action::Call;
use crate::lifecycle::limits::{
    ACT_WINDOW, CALL_TRIES_MAX, EC2_CALL_TIMEOUT, FENCE_APART, FENCE_FRESH, FENCE_PATIENCE,
};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::state::{Step, round_ms};

/// The owner of the fencing tag on an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TagOwner<'a> {
    /// There is no tag, or an operator declared it stale.
    Nobody,
    /// This update wrote the tag, under any of its intents.
    Ours(&'a str),
    /// Another update wrote the tag.
    OtherUpdate(&'a str),
}

/// Whether the fencing tag allows the instance to be stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TagStatus {
    /// The instance has this update's recorded tag, or fencing is disabled.
    InPlace,
    /// The instance must be tagged first.
    Missing,
    /// EC2's descriptions are too old or too few to decide.
    Unconfirmed,
}

/// EC2 usually shows an accepted change within this time.
const SHOWN_WITHIN: Duration = Duration::from_secs(10);

impl NodeContext<'_> {
    /// The failure code and remedy for a node whose instance could not be tagged.
    pub(super) fn why_not_tagged(&self, refusal: &Refusal) -> Failure {
        let again = self.try_again();
        if let Some(instance) = &refusal.tagged_instance {
            let tagged = without_code(refusal.message.as_deref().unwrap_or_default());
            let remedy = format!(
                "{tagged}: another update may be running on this cluster; find out who owns the tag; only if that \
                 update is no longer running, remove the tag: `aws ec2 delete-tags --resources {instance} --tags \
                 Key={FENCE_TAG}`; then {again}"
            );
            return Failure { code: Code::FENCED_BY_ANOTHER, remedy };
        }

        let code = refusal.code.as_str();
        let repair = match (code, classify(code)) {
            (reason::STORE_SLOW, _) => "check the event store's nodes for a slow disk or a heavy write load",
            (reason::TAG_REMOVED, _) => {
                "find out what removes it, such as Terraform (see the provider's ignore_tags) or an AWS Config rule, \
                 and exempt this tag"
            }
            (reason::UNANSWERED | reason::CALLED_OFF, _) => "check that the worker can reach EC2",
            ("TagLimitExceeded", _) => "the instance has the maximum of 50 tags: remove one",
            ("TagPolicyViolation", _) => "allow this key in the organization's tag policy",
            (_, CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Capacity) => {
                "wait until EC2 accepts these calls again"
            }
            (_, CallClass::Unauthenticated) => "renew the credentials of the worker's profile or role",
            (_, CallClass::Denied | CallClass::Terminal) => {
                account_remedy(&refusal.code).unwrap_or("grant the worker's role ec2:CreateTags and ec2:DeleteTags")
            }
        };

        let unfenced = "or disable tagging (fence = false for the cluster in the worker's configuration)";
        let found = without_code(&format!("the instance could not be tagged {FENCE_TAG} ({refusal})"));
        Failure { code: Code::FENCE_NOT_WRITTEN, remedy: format!("{found}; {repair}, {unfenced}, then {again}") }
    }

    /// Whether fencing is enabled and the instance has another update's tag.
    pub(super) fn has_other_updates_tag(&self, seen: &InstanceSeen) -> bool {
        self.observed.policy.fence && matches!(self.current_tag_owner(seen), TagOwner::OtherUpdate(_))
    }

    fn tag_owner<'a>(&self, member: &PlannedMember, seen: &'a InstanceSeen) -> TagOwner<'a> {
        match seen.instance.fence() {
            None => TagOwner::Nobody,
            Some(value) if is_fence_of(value, self.observed.update) => TagOwner::Ours(value),
            Some(value) if member.stale_fence.as_deref() == Some(value) => TagOwner::Nobody,
            Some(value) => TagOwner::OtherUpdate(value),
        }
    }

    /// The owner of the tag on the current node's instance.
    fn current_tag_owner<'a>(&self, seen: &'a InstanceSeen) -> TagOwner<'a> {
        match self.state.member(&self.current.node) {
            Some(member) => self.tag_owner(member, seen),
            None => TagOwner::OtherUpdate("no planned instance"),
        }
    }

    /// Whether the description is recent enough to act on.
    pub(super) fn is_fresh(&self, seen: &InstanceSeen) -> bool {
        self.now.since(seen.at) <= FENCE_FRESH
    }

    /// Whether two descriptions, far enough apart, agree on the tag, and the second is recent.
    fn is_tag_confirmed(&self, seen: &InstanceSeen) -> bool {
        self.is_fresh(seen) && seen.fence_times >= 2 && seen.at.since(seen.fence_since) >= FENCE_APART
    }

    /// Blocks while any instance of the cluster has another update's tag. After [`FENCE_PATIENCE`] the current node
    /// fails, and stays in service.
    pub(super) fn fenced_by_another(&self) -> Option<Proposal> {
        if !self.observed.policy.fence {
            return None;
        }

        for member in &self.cluster.plan.members {
            if let Some(seen) = self.observed.instances.get(&member.instance)
                && let TagOwner::OtherUpdate(value) = self.tag_owner(member, seen)
            {
                return Some(self.blocked_by_tag(member, seen, value));
            }
        }
        None
    }

    fn blocked_by_tag(&self, member: &PlannedMember, seen: &InstanceSeen, value: &str) -> Proposal {
        let found = format!("{} of {} is tagged {FENCE_TAG} = {value}", seen.instance.id, member.node);
        let tagged_for = self.now.since(seen.fence_since);
        if tagged_for > FENCE_PATIENCE {
            let tagged_instance = Some(seen.instance.id.clone());
            return self.not_tagged(Refusal { tagged_instance, ..Refusal::new(reason::FENCED_BY_ANOTHER, &found) });
        }
        self.delayed(Code::FENCED_BY_ANOTHER, found, vec![Measurement::Seconds.of(tagged_for.as_secs_f64())])
    }

    /// Tags the instance before the stop. Returns `None` once the tag is confirmed.
    pub(super) fn ensure_tagged(&self, seen: &InstanceSeen) -> Option<Proposal> {
        match self.tag_status(seen) {
            TagStatus::InPlace => None,
            TagStatus::Missing => Some(self.request_tag()),
            TagStatus::Unconfirmed => Some(self.await_tag_confirmation()),
        }
    }

    pub(super) fn tag_status(&self, seen: &InstanceSeen) -> TagStatus {
        if !self.observed.policy.fence {
            return TagStatus::InPlace;
        }
        if !self.is_fresh(seen) {
            return TagStatus::Unconfirmed;
        }

        let is_recorded = self.current.fence.as_ref().is_some_and(|fence| fence.stands);
        let is_shown = matches!(self.current_tag_owner(seen), TagOwner::Ours(_));
        if is_recorded && is_shown {
            TagStatus::InPlace
        } else if self.is_tag_confirmed(seen) {
            TagStatus::Missing
        } else {
            TagStatus::Unconfirmed
        }
    }

    pub(super) fn await_tag_confirmation(&self) -> Proposal {
        match self.observed.fleet_trouble {
            Some(trouble) => self.delayed(Code::DESCRIBING_INSTANCES, &trouble.why, vec![]),
            None => {
                self.wait(Code::FENCE_UNSEEN, "waiting for a second EC2 response to confirm the instance's tag", vec![])
            }
        }
    }

    fn request_tag(&self) -> Proposal {
        let attempt = self.current.tags + 1;
        if attempt > CALL_TRIES_MAX {
            return self.tag_refused(reason::UNANSWERED, "");
        }

        // The append is conditional, so the event is stored at exactly this revision or not at all.
        let revision = self.state.last_revision().map_or(Revision(0), Revision::next);
        let cluster = self.state.request.as_ref().map(|request| format!(" of {}", request.cluster));
        let value = format!("{}@{revision}{}", self.observed.update, cluster.unwrap_or_default());
        record(self.tag_requested(attempt, value, false))
    }

    /// Whether EC2 has shown this update's tag on the instance before.
    fn was_tagged(&self) -> bool {
        self.has_reached(Step::Tagged)
    }

    /// Waits for EC2 to show a tag that it accepted. Once the tag has disappeared twice, reports that something removes
    /// it.
    pub(super) fn tag_awaited(&self) -> Proposal {
        let tries = self.current.tags;
        let gone_twice = if self.was_tagged() { tries > 2 } else { tries > 1 && self.intent_age() > SHOWN_WITHIN };
        if gone_twice {
            let detail =
                format!("something removes the tag {FENCE_TAG} from {} after every write", self.current.instance);
            return self.delayed(Code::TAG_REMOVED, detail, vec![Measurement::Attempt.of(f64::from(tries))]);
        }
        self.wait(Code::TAG_AWAITED, "EC2 does not show the instance's new tag yet", vec![])
    }

    pub(super) fn tag_refused(&self, code: &str, message: &str) -> Proposal {
        let is_removed = code == reason::UNANSWERED && (self.accepted() || self.was_tagged());
        if is_removed {
            self.not_tagged(Refusal::new(reason::TAG_REMOVED, "something removes the tag"))
        } else {
            self.not_tagged(Refusal::new(code, message))
        }
    }

    fn tag_requested(&self, attempt: u32, value: String, remove: bool) -> Event {
        TagRequested {
            node: self.node(),
            attempt,
            instance: self.instance_id(),
            instance_type: self.last_known_type(),
            value,
            remove,
            observed: self.tag_evidence(),
        }
        .into()
    }

    fn last_known_type(&self) -> InstanceType {
        match self.description() {
            Some(seen) => seen.instance.instance_type.clone(),
            None => self.state.types.get(&self.current.node).unwrap_or(&self.current.old_type).clone(),
        }
    }

    /// EC2's description of the tag.
    fn tag_evidence(&self) -> Vec<Evidence> {
        let (what, age) = match self.description() {
            None => (format!("{} is not described", self.current.instance), Duration::ZERO),
            Some(seen) => {
                let tag = seen.instance.fence().map_or_else(|| "no tag".to_owned(), |value| format!("the tag {value}"));
                let what = format!("{} is {} with {tag}", seen.instance.id, seen.instance.state);
                (what, self.now.since(seen.at))
            }
        };
        vec![Evidence { what, by: "ec2".into(), age_seconds: round_ms(age.as_secs_f64()) }]
    }

    /// Records that the instance cannot be tagged. The node then fails without having been stopped.
    fn not_tagged(&self, refusal: Refusal) -> Proposal {
        let expected = "an instance that carries this update's tag";
        self.record_refusal(Code::FENCE_NOT_WRITTEN, refusal, expected, self.tag_evidence())
    }

    /// Records `Tagged` once EC2 confirms the tag. If something blocks or aborts the step, returns to the in-service
    /// decision, which handles it.
    pub(super) fn tag_seen(&self) -> Option<Proposal> {
        let Some(seen) = self.description() else { return Some(self.in_service()) };
        match self.current_tag_owner(seen) {
            TagOwner::Ours(value) if self.is_tag_confirmed(seen) => Some(record(Tagged {
                node: self.node(),
                attempt: self.current.attempt,
                instance: self.instance_id(),
                instance_type: self.last_known_type(),
                value: value.to_owned(),
                ec2: self.ec2(seen),
                observed: self.tag_evidence(),
            })),
            // Another update tagged the instance first, or overwrote our tag.
            TagOwner::OtherUpdate(_) => Some(self.in_service()),
            TagOwner::Nobody | TagOwner::Ours(_) if self.is_abandoned() => Some(self.in_service()),
            TagOwner::Nobody | TagOwner::Ours(_) => None,
        }
    }

    /// The call that tags the instance. Two recent descriptions must show that no other update is running on the
    /// cluster.
    pub(super) fn tag_call(&self) -> Result<Call, Proposal> {
        if let Some(next) = self.fenced_by_another() {
            return Err(next);
        }
        let is_confirmed = self.description().is_some_and(|seen| self.is_tag_confirmed(seen));
        if !self.observed.policy.fence || !is_confirmed {
            return Err(self.await_tag_confirmation());
        }

        let value = self.current.fence.as_ref().map(|fence| fence.value.clone()).unwrap_or_default();
        Ok(Call::Tag { instance: self.instance_id(), value })
    }

    /// Removes the tag before the node update ends. Returns `None` if no tag was requested. The events in `before` are
    /// recorded together with the intent.
    pub(super) fn remove_tag(&self, before: Vec<Event>) -> Option<Proposal> {
        let fence = self.current.fence.as_ref()?;
        if let Some(next) = self.takeover_quiet_period() {
            return Some(next);
        }

        // A tagging call still in flight could write the tag again after its removal. None can be in flight if there
        // was only one intent and EC2 already shows its value.
        let shown = self.description().and_then(|seen| seen.instance.fence());
        let has_arrived = self.current.tags == 1 && shown == Some(&fence.value);
        if !has_arrived && self.tag_is_recent() {
            return Some(self.wait(Code::TAG_UNRESOLVED, "a call to tag the instance may still be in flight", vec![]));
        }

        Some(self.request_untag(before))
    }

    /// Whether the tag was requested so recently that the call may be in flight, or EC2 may not show it yet.
    fn tag_is_recent(&self) -> bool {
        self.current
            .fence
            .as_ref()
            .is_some_and(|fence| self.now.since(fence.asked_seen) < ACT_WINDOW + EC2_CALL_TIMEOUT)
    }

    /// Records the intent to remove the tag, with the value that EC2 shows. If EC2 shows none, as can happen just after
    /// a write, the last requested value is used.
    pub(super) fn request_untag(&self, mut before: Vec<Event>) -> Proposal {
        let requested = self.current.fence.as_ref().map(|fence| fence.value.as_str()).unwrap_or_default();
        let value = match self.description().map(|seen| self.current_tag_owner(seen)) {
            Some(TagOwner::Ours(shown)) => shown,
            Some(TagOwner::Nobody | TagOwner::OtherUpdate(_)) | None => requested,
        };
        before.push(self.tag_requested(self.current.next_attempt(Step::Untagging), value.to_owned(), true));
        record_all(before)
    }

    /// Records `Untagged` once EC2 no longer shows our tag after accepting the removal. EC2 also accepts the removal of
    /// a tag that does not exist.
    pub(super) fn untag_seen(&self) -> Option<Proposal> {
        let seen = self.description()?;
        if matches!(self.current_tag_owner(seen), TagOwner::Ours(_)) {
            return None;
        }

        let is_removed = if self.accepted() {
            seen.fence_times > 0
        } else {
            // If another worker made the call, its outcome is unknown, so two descriptions must confirm the removal.
            self.may_have_called() && self.is_tag_confirmed(seen) && !self.tag_is_recent()
        };
        is_removed.then(|| self.untagged(None))
    }

    /// The tag value in the latest intent to remove it.
    pub(super) fn tag_to_remove(&self) -> String {
        self.current.fence.as_ref().and_then(|fence| fence.remove.clone()).unwrap_or_default()
    }

    /// Records that the tag was removed or, with a `code`, that it could not be. A leftover tag does not affect the
    /// database, so an operator can remove it later.
    pub(super) fn untagged(&self, code: Option<&str>) -> Proposal {
        let code = if code == Some(reason::UNANSWERED) { Some(reason::TAG_NOT_REMOVED) } else { code };
        let ec2 = match self.description() {
            Some(seen) => self.ec2(seen),
            None => Ec2Word { state: InstanceState::Unrecognized, reason: None, request_id: None },
        };

        record(Untagged {
            node: self.node(),
            attempt: self.current.attempt,
            instance: self.instance_id(),
            instance_type: self.last_known_type(),
            value: self.tag_to_remove(),
            ec2,
            code: code.map(str::to_owned),
            observed: self.tag_evidence(),
        })
    }
}

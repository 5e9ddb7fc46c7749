//! The fence outside the store: a tag on the instance in hand. Written before the stop and removed when the node is done, so that whoever works
//! on the cluster by another store, or under another name of it, sees it; another update's tag holds this one up.
//!
//! EC2 compares nothing when it writes a tag, and says for a while what was true before: hence the looks, two of them, and fresh.

use std::time::Duration;

use super::super::action::Call;
use super::super::event::*;
use super::super::limits::{ACT_WINDOW, CALL_TRIES_MAX, EC2_CALL_TIMEOUT, FENCE_APART, FENCE_FRESH, FENCE_PATIENCE};
use super::super::observed::InstanceSeen;
use super::super::state::{FENCE_NOT_WRITTEN, FENCED_BY_ANOTHER, Step, round_ms};
use super::call::{CALLED_OFF, STORE_SLOW, UNANSWERED, refusal};
use super::{Hand, Next, number, record};
use crate::domain::ec2::{CallClass, classify};
use crate::domain::ids::{InstanceType, Revision};
use crate::domain::instance::{FENCE_TAG, InstanceState, is_fence_of};

/// Whose tag an instance carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TagOf<'a> {
    /// Nobody's, or one that a person took for left behind.
    Nobody,
    /// This update's, written by any of its intents.
    Ours(&'a str),
    /// Another update's.
    Anothers(&'a str),
}

/// How it begins that the tag was written, and is gone each time.
const TAG_REMOVED: &str = "something removes the tag";

/// EC2 shows within this time what it has accepted, as a rule.
const SHOWN_WITHIN: Duration = Duration::from_secs(10);

impl Hand<'_> {
    /// Code and remedy of a node that was let go for want of its tag.
    pub(super) fn why_not_tagged(&self, found: &str) -> (&'static str, String) {
        let again = self.try_again();
        if let Some(of_another) = found.strip_prefix(FENCED_BY_ANOTHER) {
            let tagged = of_another.trim_start_matches(": ");
            // It begins with the instance.
            let instance = tagged.split(' ').next().unwrap_or_default();
            let remedy = format!(
                "{tagged}: another update may be at work on this cluster; find out whose it is; only if nobody works on it, remove the tag: \
                 aws ec2 delete-tags --resources {instance} --tags Key={FENCE_TAG}; then {again}"
            );
            return (FENCED_BY_ANOTHER, remedy);
        }
        let code = found.split(':').next().unwrap_or_default();
        let repair = match (code, classify(code)) {
            (STORE_SLOW, _) => "look for a slow disk or a heavy writer on the store's nodes",
            (TAG_REMOVED, _) => {
                "find out what removes it, such as Terraform (ignore_tags of its provider) or a rule of AWS Config, and have that leave it alone"
            }
            (UNANSWERED | CALLED_OFF, _) => "see that the worker reaches EC2",
            ("TagLimitExceeded", _) => "it has as many tags as EC2 allows (50): remove one",
            ("TagPolicyViolation", _) => "let the organization's tag policy allow that key",
            (_, CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Capacity) => {
                "wait until EC2 takes such calls again"
            }
            (_, CallClass::Unauthenticated) => "renew the credentials of the worker's profile or role",
            (_, CallClass::Denied | CallClass::Terminal) => "allow the worker's role ec2:CreateTags and ec2:DeleteTags",
        };
        let unfenced = "or do without tags (fence = false for the cluster in the worker's configuration)";
        let found = format!("the instance could not be tagged {FENCE_TAG} ({found})");
        (FENCE_NOT_WRITTEN, format!("{found}; {repair}, {unfenced}, then {again}"))
    }

    /// Whether an instance carries the tag of another update, where such a tag is respected.
    pub(super) fn carries_anothers_tag(&self, seen: &InstanceSeen) -> bool {
        self.observed.policy.fence && matches!(self.fence_seen(seen), TagOf::Anothers(_))
    }

    fn fence_on<'a>(&self, member: &PlannedMember, seen: &'a InstanceSeen) -> TagOf<'a> {
        match seen.instance.fence() {
            None => TagOf::Nobody,
            Some(value) if is_fence_of(value, self.observed.update) => TagOf::Ours(value),
            Some(value) if member.stale_fence.as_deref() == Some(value) => TagOf::Nobody,
            Some(value) => TagOf::Anothers(value),
        }
    }

    /// Whose tag the instance in hand carries.
    fn fence_seen<'a>(&self, seen: &'a InstanceSeen) -> TagOf<'a> {
        let member = self.state.member(&self.hand.node);
        member.map_or(TagOf::Anothers("no planned instance"), |member| self.fence_on(member, seen))
    }

    fn fresh(&self, seen: &InstanceSeen) -> bool {
        self.now.since(seen.at) <= FENCE_FRESH
    }

    /// Whether what EC2 says of the tag was said just now, and before.
    fn said_twice(&self, seen: &InstanceSeen) -> bool {
        self.fresh(seen) && seen.fence_times >= 2 && seen.at.since(seen.fence_since) >= FENCE_APART
    }

    /// Another update is at work on this cluster, wherever its tag is: nothing more is begun. It is waited for, and then the node let go.
    pub(super) fn fenced_by_another(&self) -> Option<Next> {
        if !self.observed.policy.fence {
            return None;
        }
        let (member, seen, value) = self.scene.plan.members.iter().find_map(|m| {
            let seen = self.observed.instances.get(&m.instance)?;
            if let TagOf::Anothers(value) = self.fence_on(m, seen) { Some((m, seen, value)) } else { None }
        })?;
        let found = format!("{} of {} is tagged {FENCE_TAG} = {value}", seen.instance.id, member.node);
        let since = self.now.since(seen.fence_since);
        if since > FENCE_PATIENCE {
            return Some(self.not_tagged(FENCED_BY_ANOTHER, &found));
        }
        Some(self.delayed(FENCED_BY_ANOTHER, found, vec![number("seconds", since.as_secs_f64())]))
    }

    /// What comes before the stop: the tag, seen.
    pub(super) fn fence_first(&self, seen: &InstanceSeen) -> Option<Next> {
        match self.fence_holds(seen) {
            Some(true) => None,
            Some(false) => Some(self.request_tag(seen)),
            None => Some(self.fence_unseen()),
        }
    }

    /// Whether the fence stands on the instance, as far as the stop is concerned; nothing, if that cannot be told now.
    pub(super) fn fence_holds(&self, seen: &InstanceSeen) -> Option<bool> {
        if !self.observed.policy.fence {
            return Some(true);
        }
        let stands = self.hand.fence.as_ref().is_some_and(|f| f.stands);
        match self.fence_seen(seen) {
            _ if !self.fresh(seen) => None,
            TagOf::Ours(_) if stands => Some(true),
            TagOf::Nobody | TagOf::Ours(_) | TagOf::Anothers(_) => self.said_twice(seen).then_some(false),
        }
    }

    pub(super) fn fence_unseen(&self) -> Next {
        match self.observed.fleet_trouble {
            Some(trouble) => self.delayed("describingInstances", &trouble.why, vec![]),
            None => self.wait("fenceUnseen", "waiting for EC2 to say twice which tag the instance has", vec![]),
        }
    }

    fn request_tag(&self, seen: &InstanceSeen) -> Next {
        if let TagOf::Anothers(value) = self.fence_seen(seen) {
            return self.wait(FENCED_BY_ANOTHER, value, vec![]);
        }
        let attempt = self.hand.tags + 1;
        if attempt > CALL_TRIES_MAX {
            return self.tag_refused(UNANSWERED, "");
        }
        // The fact stands at this revision, or not at all.
        let revision = self.state.last_revision().map_or(Revision(0), Revision::next);
        let cluster = self.state.request.as_ref().map(|request| format!(" of {}", request.cluster));
        let value = format!("{}@{revision}{}", self.observed.update, cluster.unwrap_or_default());
        record(self.tag_requested(attempt, value, false))
    }

    /// Whether EC2 has shown this update's tag on the instance before.
    fn was_tagged(&self) -> bool {
        self.hand.marks.contains_key(&Step::Tagged)
    }

    /// What is said while EC2 does not show the tag that it has accepted: that something removes it, once it has gone twice.
    pub(super) fn tag_awaited(&self) -> Next {
        let tries = self.hand.tags;
        let gone_twice = if self.was_tagged() { tries > 2 } else { tries > 1 && self.intent_age() > SHOWN_WITHIN };
        if gone_twice {
            let detail = format!("{TAG_REMOVED} {FENCE_TAG} from {} each time that it is written", self.hand.instance);
            return self.delayed("tagRemoved", detail, vec![number("try", f64::from(tries))]);
        }
        self.wait("tagAwaited", "EC2 does not show the instance's new tag yet", vec![])
    }

    pub(super) fn tag_refused(&self, code: &str, message: &str) -> Next {
        let is_removed = code == UNANSWERED && (self.accepted() || self.was_tagged());
        self.not_tagged(if is_removed { TAG_REMOVED } else { code }, message)
    }

    fn tag_requested(&self, attempt: u32, value: String, remove: bool) -> Event {
        let ((node, _, instance), (instance_type, observed)) = (self.about(), self.tag_evidence());
        TagRequested { node, attempt, instance, instance_type, value, remove, observed }.into()
    }

    /// The type that the instance has, as far as it is known, and what EC2 says of its tag.
    fn tag_evidence(&self) -> (InstanceType, Vec<Evidence>) {
        let known = || self.state.types.get(&self.hand.node).unwrap_or(&self.hand.old_type).clone();
        let (has, what, age) = match self.seen() {
            None => (known(), format!("{} is not described", self.hand.instance), Duration::ZERO),
            Some(seen) => {
                let tag = seen.instance.fence().map_or_else(|| "no tag".to_owned(), |value| format!("the tag {value}"));
                let what = format!("{} is {} with {tag}", seen.instance.id, seen.instance.state);
                (seen.instance.instance_type.clone(), what, self.now.since(seen.at))
            }
        };
        (has, vec![Evidence { what, by: "ec2".into(), age_seconds: round_ms(age.as_secs_f64()) }])
    }

    /// The tag is not to be had: the node, to which nothing was done, is let go.
    fn not_tagged(&self, code: &str, message: &str) -> Next {
        let (_, observed) = self.tag_evidence();
        let expected = "an instance that carries this update's tag";
        record(self.differs(FENCE_NOT_WRITTEN, refusal(code, message), expected, observed))
    }

    /// EC2 says that the instance carries the tag; or whatever holds this up, or is to end it, is found in service.
    pub(super) fn tag_seen(&self) -> Option<Next> {
        let Some(seen) = self.seen() else { return Some(self.in_service()) };
        match self.fence_seen(seen) {
            TagOf::Ours(value) if self.said_twice(seen) => {
                let ((node, attempt, instance), (instance_type, observed)) = (self.about(), self.tag_evidence());
                let (value, ec2) = (value.to_owned(), self.ec2(seen));
                Some(record(Tagged { node, attempt, instance, instance_type, value, ec2, observed }))
            }
            // Written over ours, or before it.
            TagOf::Anothers(_) => Some(self.in_service()),
            TagOf::Nobody | TagOf::Ours(_) => self.given_up().then(|| self.in_service()),
        }
    }

    /// The call that tags the instance: no other update is at work on the cluster, as EC2 has just said twice.
    pub(super) fn tag_call(&self) -> Result<Call, Next> {
        if let Some(next) = self.fenced_by_another() {
            return Err(next);
        }
        let value = self.hand.fence.as_ref().map(|f| f.value.clone()).unwrap_or_default();
        match self.seen() {
            Some(seen) if self.observed.policy.fence && self.said_twice(seen) => {
                Ok(Call::Tag { instance: self.hand.instance.clone(), value })
            }
            Some(_) | None => Err(self.fence_unseen()),
        }
    }

    /// What comes before the node's turn ends: the tag is removed. Nothing, if none was asked for. `before` is recorded with the intent.
    pub(super) fn unfence(&self, before: Vec<Event>) -> Option<Next> {
        let fence = self.hand.fence.as_ref()?;
        if let Some(next) = self.quiet() {
            return Some(next);
        }
        // A call that is under way would write it after it was removed. None is, where one was announced and EC2 shows what that one writes.
        let shown = self.seen().and_then(|seen| seen.instance.fence());
        let has_arrived = self.hand.tags == 1 && shown == Some(&fence.value);
        if !has_arrived && self.tag_is_recent() {
            return Some(self.wait("tagUnresolved", "a call that tags the instance may still be under way", vec![]));
        }
        Some(self.request_untag(before))
    }

    /// Whether the tag was asked for so lately that its call may be under way, or EC2 may describe the instance as it was before.
    fn tag_is_recent(&self) -> bool {
        self.hand.fence.as_ref().is_some_and(|fence| self.now.since(fence.asked_seen) < ACT_WINDOW + EC2_CALL_TIMEOUT)
    }

    /// Removes the tag that EC2 shows. It may not show one yet that was written a moment ago: then the one that was asked for last.
    pub(super) fn request_untag(&self, mut before: Vec<Event>) -> Next {
        let asked = self.hand.fence.as_ref().map(|fence| fence.value.as_str()).unwrap_or_default();
        let value = match self.seen().map(|seen| self.fence_seen(seen)) {
            Some(TagOf::Ours(shown)) => shown,
            Some(TagOf::Nobody | TagOf::Anothers(_)) | None => asked,
        };
        before.push(self.tag_requested(self.hand.next_attempt(Step::Untagging), value.to_owned(), true));
        Next::Record(before)
    }

    /// EC2 shows no tag of ours since it accepted the removal, which it does of one that is not there as well.
    pub(super) fn untag_seen(&self) -> Option<Next> {
        let seen = self.seen().filter(|seen| !matches!(self.fence_seen(seen), TagOf::Ours(_)))?;
        // Of another worker's call nobody knows.
        let is_gone = match self.accepted() {
            true => seen.fence_times > 0,
            false => self.may_have_called() && self.said_twice(seen) && !self.tag_is_recent(),
        };
        is_gone.then(|| self.untagged(None))
    }

    /// The tag is gone; or, with a code, it stays on the instance: that keeps nobody's data waiting, and a person removes it.
    pub(super) fn untagged(&self, code: Option<&str>) -> Next {
        let ((node, attempt, instance), (instance_type, observed)) = (self.about(), self.tag_evidence());
        let value = self.hand.fence.as_ref().and_then(|fence| fence.remove.clone()).unwrap_or_default();
        let unseen = || Ec2Word { state: InstanceState::Unrecognized, reason: None, request_id: None };
        let ec2 = self.seen().map_or_else(unseen, |seen| self.ec2(seen));
        let code = code.map(|code| if code == UNANSWERED { "tagNotRemoved" } else { code }.to_owned());
        record(Untagged { node, attempt, instance, instance_type, value, ec2, code, observed })
    }
}

//! Judges the plan of a retry or rollback. A plan binds only the machine that would run the update, because a worker
//! has its own configuration and credentials.
//!
//! Two refusals bind every machine: a busy cluster, and what `start` refuses for a request that is planned later.

use crate::app::planned_later::{is_planned_later, may_clear};
use crate::domain::reason;
use crate::event::Reason;
use crate::plan::is_lasting;
use crate::ports::Clock;
use crate::store::tracked::Tracked;
use crate::update::follow_up::FollowUp;
use crate::views::plan::PlanView;

/// Each variant has the refusals that lead to it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outlook {
    /// During a freeze, the update then waits.
    Accepted,
    /// The request must not be stored. The refusals include this machine's, which its `apply` would get too.
    Rejected(Vec<Reason>),
    /// A worker may judge the request differently.
    RefusedHere(Vec<Reason>),
    /// The checks may pass by the time that the request is planned.
    NotYet(Vec<Reason>),
}

/// The checks that an option of `apply` settles, such as `--waive`.
const ADVISES_A_WAIVER: [&str; 9] = [
    reason::KONTROL_PLANE_NEEDS_GATES,
    reason::LATER_VERSION_INSTALLED,
    reason::NO_LICENSE,
    reason::NO_RECENT_BACKUP,
    reason::OTHER_NAME,
    reason::INFRASTRUCTURE_AS_CODE,
    reason::SERVER_CRASH_LOOP,
    reason::EXPECTED_VERSION_DIFFERS,
    reason::TYPE_TOO_SMALL,
];

/// A follow-up that has been planned on this machine.
pub(crate) struct PlannedFollowUp<'a> {
    pub follow_up: &'a FollowUp,
    pub plan: &'a PlanView,
    /// The cluster's active update, or the request that waits to supersede it.
    pub unfinished: Option<&'a Tracked>,
}

/// An ordinary update that makes the change of a refused follow-up.
pub(crate) struct Alternative {
    /// The options of its `apply` that belong to this run. They include no waiver.
    pub options: String,
    /// Whether it is refused too, unless the operator adds a waiver.
    pub needs_a_waiver: bool,
}

impl PlannedFollowUp<'_> {
    /// `is_alone` says that no standing worker would run the update.
    pub fn judge(&self, is_alone: bool, clock: &dyn Clock) -> Outlook {
        let is_planned_later = is_planned_later(&self.follow_up.request, clock);
        let mut binding = Vec::new();
        let mut of_this_machine = Vec::new();
        let mut temporary = Vec::new();
        for refusal in self.plan.reasons.iter().filter(|refusal| refusal.code != reason::FROZEN).cloned() {
            if self.may_clear(&refusal, is_planned_later) {
                temporary.push(refusal);
            } else if is_alone || self.binds_every_machine(&refusal, is_planned_later) {
                binding.push(refusal);
            } else {
                of_this_machine.push(refusal);
            }
        }

        if !binding.is_empty() {
            Outlook::Rejected([binding, of_this_machine].concat())
        } else if !of_this_machine.is_empty() {
            Outlook::RefusedHere(of_this_machine)
        } else if !temporary.is_empty() {
            Outlook::NotYet(temporary)
        } else {
            Outlook::Accepted
        }
    }

    fn may_clear(&self, refusal: &Reason, is_planned_later: bool) -> bool {
        if refusal.code == reason::CLUSTER_BUSY {
            return self.unfinished.is_some_and(|other| self.follow_up.withdraws == Some(other.update));
        }
        is_planned_later && may_clear(refusal)
    }

    fn binds_every_machine(&self, refusal: &Reason, is_planned_later: bool) -> bool {
        if refusal.code == reason::CLUSTER_BUSY {
            return true;
        }

        // If no member has an instance, this machine probably has other AWS settings than the worker.
        let has_members = self.plan.voters.is_some();
        is_planned_later && has_members && is_lasting(refusal)
    }

    /// The alternative, if each of the `refusals` is a busy cluster or a check that the `original` update waived.
    /// For a retry, [`ADVISES_A_WAIVER`] counts too, because only `apply` has `--waive`.
    pub fn alternative(&self, refusals: &[Reason], original: &Tracked) -> Option<Alternative> {
        let request = &self.follow_up.request;
        let mut supersedes = request.supersedes;
        let mut needs_a_waiver = false;
        let is_retry = self.follow_up.request.spec.rollback_of.is_none();
        for refusal in refusals {
            let advises_a_waiver = ADVISES_A_WAIVER.contains(&refusal.code.as_str());
            if refusal.code == reason::CLUSTER_BUSY {
                let unfinished = self.unfinished?;
                // A request that waits to supersede an update cannot be superseded itself.
                let is_assigned = unfinished.state().holder.is_some();
                if !is_assigned {
                    return None;
                }
                supersedes = Some(unfinished.update);
            } else if (is_retry && advises_a_waiver)
                || original.state().waivers.iter().any(|waiver| waiver.check == refusal.code)
            {
                needs_a_waiver = true;
            } else {
                return None;
            }
        }

        let options = [
            request.not_before.map(|at| format!("--not-before {at}")),
            supersedes.map(|update| format!("--supersede {update}")),
        ];
        Some(Alternative { options: Vec::from_iter(options.into_iter().flatten()).join(" "), needs_a_waiver })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::domain::ids::UpdateId;
    use crate::plan::Assessment;
    use crate::ports::SystemClock;

    /// Judges a plan with one refusal. With `replaces`, the follow-up withdraws and supersedes the unfinished update.
    fn outlook(code: &str, replaces: bool, is_alone: bool, voters: Option<u32>) -> &'static str {
        let waiting = Tracked::empty(UpdateId(Uuid::max()));
        let withdraws = replaces.then_some(waiting.update);
        let request = serde_json::from_value(json!({ "cluster": "prod", "supersedes": withdraws })).unwrap();
        let follow_up = FollowUp { request, withdraws, retries_planned: false, waivers: Vec::new() };
        let reasons = vec![Reason { code: code.into(), found: "".into(), wanted: "".into(), remedy: "".into() }];
        let found =
            Assessment { checks: vec![], reasons, missing: vec![], plan: None, steps: vec![], cluster_id: "".into() };
        let mut plan = PlanView::new(
            &follow_up.request,
            Default::default(),
            &found,
            vec![],
            Default::default(),
            None,
            jiff::Timestamp::UNIX_EPOCH,
        );
        plan.voters = voters;
        let planned = PlannedFollowUp { follow_up: &follow_up, plan: &plan, unfinished: Some(&waiting) };
        match planned.judge(is_alone, &SystemClock::start()) {
            Outlook::Accepted => "accepted",
            Outlook::Rejected(_) => "rejected",
            Outlook::RefusedHere(_) => "here",
            Outlook::NotYet(_) => "not yet",
        }
    }

    #[tokio::test]
    async fn a_plan_binds_only_the_machine_that_would_run_the_update() {
        for (code, replaces, alone, with_a_worker) in [
            ("frozen", false, "accepted", "accepted"),
            ("clusterBusy", false, "rejected", "rejected"),
            ("clusterBusy", true, "not yet", "not yet"),
            ("instanceState", false, "rejected", "here"),
            ("instanceState", true, "not yet", "not yet"),
            ("typeNotAllowed", true, "rejected", "here"),
            ("autoScalingGroup", true, "rejected", "here"),
            ("ownMachine", true, "rejected", "here"),
            ("stopDenied", true, "rejected", "here"),
            ("nodeUserDenied", true, "rejected", "here"),
            ("noInstance", false, "rejected", "here"),
            ("noInstance", true, "rejected", "rejected"),
        ] {
            let found = [true, false].map(|is_alone| outlook(code, replaces, is_alone, Some(3)));
            assert_eq!(found, [alone, with_a_worker], "{code}, {replaces}");
        }
        assert_eq!(outlook("noInstance", true, false, None), "here", "another account has none of the instances");
    }
}

//! Judges the plan of a retry or rollback. Another machine may run that update, or plan it later, so not every refusal
//! on this machine predicts a rejection.
//!
//! Only a refusal that any worker would repeat prevents the request.

use std::collections::BTreeSet;

use crate::aggregate::follow_up::FollowUp;
use crate::app::supersede::{is_lasting, is_planned_later};
use crate::app::tracked::Tracked;
use crate::domain::reason;
use crate::ports::Clock;
use crate::update::event::{CheckOutcome, Reason, Severity};
use crate::update::plan::{GROUP_CHECK, Theme, find};
use crate::views::plan::PlanView;
use crate::views::quoted;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outlook {
    /// A worker would accept the request. During a freeze, it then waits.
    Accepted,
    /// Any worker would reject it. `apply` would not with these options, if there are any.
    Rejected { options: Option<String> },
    /// The checks with these codes fail only on this machine.
    NotFromHere(BTreeSet<String>),
    /// The checks with these codes may pass by the time that a worker plans it.
    NotYet(BTreeSet<String>),
}

/// `unfinished` is the cluster's active update, or the request that waits to supersede it.
pub(crate) fn judge(plan: &PlanView, follow_up: &FollowUp, unfinished: Option<&Tracked>, clock: &dyn Clock) -> Outlook {
    let may_clear = |reason: &Reason| match find(&reason.code) {
        Some(check) => {
            let is_lasting = check.theme == Theme::Request || check.code == GROUP_CHECK || is_lasting(reason);
            !is_lasting && is_planned_later(&follow_up.request, clock)
        }
        None => {
            reason.code == reason::CLUSTER_BUSY
                && unfinished.is_some_and(|other| follow_up.withdraws == Some(other.update))
        }
    };
    let mut local = BTreeSet::new();
    let mut temporary = BTreeSet::new();
    let mut certain = BTreeSet::new();
    for reason in plan.reasons.iter().filter(|reason| reason.code != reason::FROZEN) {
        let codes = if is_local(reason, plan) {
            &mut local
        } else if may_clear(reason) {
            &mut temporary
        } else {
            &mut certain
        };
        codes.insert(reason.code.clone());
    }
    if !certain.is_empty() {
        Outlook::Rejected { options: options(&certain, plan, follow_up, unfinished) }
    } else if !local.is_empty() {
        Outlook::NotFromHere(local)
    } else if !temporary.is_empty() {
        Outlook::NotYet(temporary)
    } else {
        Outlook::Accepted
    }
}

/// Whether a refusal is due to this machine's credentials, network, clock or instance.
fn is_local(reason: &Reason, plan: &PlanView) -> bool {
    let is_of_the_account = |reason: &Reason| find(&reason.code).is_some_and(|check| check.theme == Theme::Account);
    match reason.code.as_str() {
        reason::OWN_MACHINE
        | reason::NODE_USER_DENIED
        | reason::NODE_NOT_TRUSTED
        | reason::STORE_NOT_READ
        | reason::CLUSTER_NOT_OBSERVABLE
        | reason::CLOCK_DIFFERS
        | reason::AUTO_SCALING_UNREADABLE => true,
        // In another account or region, no member has an instance.
        reason::NO_INSTANCE => plan.voters.is_none(),
        // These also fail if their reads are denied.
        reason::AUTO_SCALING_REFRESH | reason::AUTO_SCALING_VOLUME => plan.reasons.iter().any(is_of_the_account),
        _ => is_of_the_account(reason),
    }
}

/// The start time, and the waivers and `--supersede` that remove the refusals with these `codes`, if they suffice.
fn options(
    codes: &BTreeSet<String>,
    plan: &PlanView,
    follow_up: &FollowUp,
    unfinished: Option<&Tracked>,
) -> Option<String> {
    let request = &follow_up.request;
    let mut supersedes = request.supersedes;
    for code in codes {
        if code == reason::CLUSTER_BUSY {
            // A request that waits to supersede an update cannot be superseded itself.
            supersedes = Some(unfinished.filter(|other| other.state().holder.is_some())?.update);
        } else if !find(code)?.waivable {
            return None;
        }
    }
    let mut waivers = Vec::new();
    for check in plan.checks.iter().filter(|check| codes.contains(&check.code)) {
        if check.outcome == Some(CheckOutcome::Failed) && check.severity == Some(Severity::Refuse) {
            waivers.push(check.node.as_ref().map_or(check.code.clone(), |node| format!("{}@{node}", check.code)));
        }
    }
    let options = [
        request.not_before.map(|at| format!("--not-before {at}")),
        supersedes.map(|update| format!("--supersede {update}")),
        (!waivers.is_empty()).then(|| format!("--waive {}", quoted(&waivers.join(",")))),
        request.why.as_ref().map(|why| format!("--why={}", quoted(why))),
    ];
    Some(Vec::from_iter(options.into_iter().flatten()).join(" "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::domain::ids::UpdateId;
    use crate::ports::SystemClock;
    use crate::update::plan::Assessment;

    #[tokio::test]
    async fn only_a_refusal_that_a_worker_would_repeat_prevents_the_request() {
        let waiting = Tracked::empty(UpdateId(Uuid::max()));
        let outlook = |codes: &[&str], replaces_it: bool| {
            let withdraws = replaces_it.then_some(waiting.update);
            let request = serde_json::from_value(json!({ "cluster": "prod", "supersedes": withdraws })).unwrap();
            let follow_up = FollowUp { request, spec: Default::default(), withdraws };
            let reason =
                |code: &&str| Reason { code: (*code).into(), found: "".into(), wanted: "".into(), remedy: "".into() };
            let reasons = codes.iter().map(reason).collect();
            let found = Assessment {
                checks: vec![],
                reasons,
                missing: vec![],
                plan: None,
                steps: vec![],
                cluster_id: "".into(),
            };
            judge(&PlanView::of(&follow_up.request, &found, vec![]), &follow_up, Some(&waiting), &SystemClock::start())
        };
        for code in ["clusterBusy", "instanceState"] {
            assert_eq!(outlook(&[code], true), Outlook::NotYet([code.into()].into()));
            assert_eq!(outlook(&[code], false), Outlook::Rejected { options: None });
        }
        for code in ["awsAccountDiffers", "noInstance", "nodeUserDenied"] {
            assert_eq!(outlook(&[code], false), Outlook::NotFromHere([code.into()].into()));
            assert_eq!(outlook(&[code, "typeNotAllowed"], true), Outlook::Rejected { options: None });
        }
        assert_eq!(outlook(&[reason::FROZEN], false), Outlook::Accepted);
    }
}

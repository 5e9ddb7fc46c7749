//! The output of `plan`: whether the update can start, the findings of the preflight checks, and the steps in order.

mod canary;
mod checks;
mod fact;
mod findings;
mod freeze;
mod nearest_size;
mod operation;
mod schedule;
mod text;

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Serialize, Serializer};

pub use self::checks::has_passed;
use self::fact::Fact;
pub use self::fact::labelled;
pub use self::findings::{node_label, passed_parts};
pub use self::freeze::PlannedFreeze;
pub use self::nearest_size::with_nearest_size;
pub use self::schedule::{due_start, not_yet, past_start};
pub use self::text::{Detail, Usage};
use crate::domain::ids::{Address, ClusterName, InstanceId, InstanceType, NodeName};
use crate::domain::reason::{self, Code, FROZEN};
use crate::event::{HookNames, PlannedCheck, Reason, Role, UpdateRequested};
use crate::text::operation::planned_erasure;
use crate::text::server_versions::ServerVersions;
use esdb_rollout_core::plan::{Assessment, ResolvedSpec};

/// The planned update of one node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct PlannedStep {
    /// The node's name.
    pub node: NodeName,
    /// The node's current role.
    pub role: Role,
    /// The ID of the node's instance.
    pub instance: InstanceId,
    /// The node's advertised address.
    pub address: Address,
    /// The instance's Availability Zone.
    pub zone: Option<String>,
    /// The current instance type.
    pub from_type: InstanceType,
    /// The instance type after the update.
    pub to_type: InstanceType,
    /// The current server version, if the node reports one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_version: Option<String>,
    /// The server version that a command must leave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_version: Option<String>,
    /// The number of leader elections that this step causes.
    pub elections: u32,
    /// Predicted seconds out of service, or `None` if there is no history to predict from.
    pub out_of_service_seconds: Option<f64>,
    /// Why the node is skipped, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub already: Option<String>,
}

/// A plan, for display as text or JSON.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct PlanView {
    /// `ready`, `readyWithWarnings` or `refused`.
    pub verdict: PlanVerdict,
    /// The name of the cluster to update.
    pub cluster: ClusterName,
    /// The operation on each node.
    pub strategy: &'static str,
    /// The target type of a resize.
    pub target_instance_type: Option<InstanceType>,
    /// The plan digest, or `None` if the plan is incomplete.
    pub digest: Option<String>,
    /// The number of voters.
    pub voters: Option<u32>,
    /// The steps, in order.
    pub steps: Vec<PlannedStep>,
    /// The total number of leader elections.
    pub elections: u32,
    /// Predicted total seconds with one node out of service, or `None` if there is no history to predict from.
    pub exposure_seconds: Option<f64>,
    /// Why the update would be rejected.
    pub reasons: Vec<Reason>,
    /// The result of every check, in its stored form.
    #[serde(serialize_with = "with_messages")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<CheckView>"))]
    pub checks: Vec<PlannedCheck>,
    /// The operation with its arguments and options.
    #[serde(serialize_with = "only_the_spec")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::event::Spec"))]
    spec: ResolvedSpec,
    /// The steps performed on each node, in order.
    node_steps: Vec<String>,
    hooks: HookNames,
    /// The change freeze that is in effect.
    freeze: Option<PlannedFreeze>,
    server_versions: ServerVersions,
    /// What the cluster's applications will notice.
    #[serde(serialize_with = "sentences")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    notes: Vec<Fact>,
    /// What a scavenge erases if it is requested now.
    #[serde(skip_serializing_if = "Option::is_none")]
    erases: Option<String>,
    #[serde(skip)]
    schedule: Option<String>,
    #[serde(skip)]
    fallback_types: Vec<InstanceType>,
    /// The target types and the fallback types.
    #[serde(skip)]
    requested_types: BTreeSet<InstanceType>,
    /// The update that this one cancels, in words.
    #[serde(skip)]
    superseded: Option<String>,
    /// The node that must be back before the update can start.
    #[serde(skip)]
    awaited_node: Option<NodeName>,
    /// Whether it is the plan of a booking that must wait, so that the cluster may be different when it starts.
    #[serde(skip)]
    pub is_booked: bool,
    /// Whether the text calls a plan with warnings not ready.
    #[serde(skip)]
    pub is_strict: bool,
}

/// The result of a check.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct CheckView<'a> {
    #[serde(flatten)]
    check: &'a PlannedCheck,
    /// The finding with its node.
    message: String,
}

fn with_messages<S: Serializer>(checks: &[PlannedCheck], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(checks.iter().map(|check| {
        let message = match node_label(check) {
            Some(node) => format!("{node}: {}", check.found),
            None => check.found.clone(),
        };
        CheckView { check, message }
    }))
}

fn only_the_spec<S: Serializer>(resolved: &ResolvedSpec, serializer: S) -> Result<S::Ok, S::Error> {
    resolved.spec().serialize(serializer)
}

fn sentences<S: Serializer>(facts: &[Fact], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(facts.iter().map(|fact| &fact.sentence))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum PlanVerdict {
    Ready,
    ReadyWithWarnings,
    Refused,
}

impl PlanView {
    pub fn is_refused(&self) -> bool {
        self.verdict == PlanVerdict::Refused
    }

    /// Builds the plan from an assessment at `now`. `refused` lists additional reasons to refuse the request.
    pub fn new(
        request: &UpdateRequested,
        spec: ResolvedSpec,
        found: &Assessment,
        refused: Vec<Reason>,
        hooks: HookNames,
        freeze: Option<PlannedFreeze>,
        now: Timestamp,
    ) -> Self {
        let mut found = found.clone();
        if refused.iter().all(|refusal| refusal.code != Code::START_MISSED.as_str()) {
            found.checks.extend(schedule::past_start(request, now, TimeZone::UTC));
        }

        let mut reasons = refused;
        // A change freeze does not block a rollback.
        if request.spec.rollback_of.is_none()
            && let Some(freeze) = &freeze
        {
            reasons.extend(freeze.blocks(request, now));
        }
        reasons.extend(found.refusals());

        let verdict = if !reasons.is_empty() {
            PlanVerdict::Refused
        } else if found.warnings().next().is_some() {
            PlanVerdict::ReadyWithWarnings
        } else {
            PlanVerdict::Ready
        };

        let complete_plan = if found.missing.is_empty() { found.plan.as_ref() } else { None };
        let steps = steps(&found, spec.expected_version());
        let exposure_seconds =
            if steps.is_empty() { None } else { steps.iter().map(|step| step.out_of_service_seconds).sum() };
        let plan = found.plan.as_ref();
        let mut view = Self {
            verdict,
            cluster: request.cluster.clone(),
            strategy: request.spec.operation.strategy_name(),
            target_instance_type: request.target_instance_type.clone(),
            digest: complete_plan.map(|plan| plan.digest.clone()),
            voters: plan.map(|plan| plan.voters.0),
            elections: steps.iter().map(|step| step.elections).sum(),
            exposure_seconds,
            steps,
            reasons,
            checks: found.checks.clone(),
            node_steps: Vec::new(),
            hooks,
            freeze,
            server_versions: ServerVersions::of(plan, |_| None),
            notes: Vec::new(),
            erases: planned_erasure(spec.operation(), request, plan, now),
            schedule: schedule::line(request, now, TimeZone::UTC),
            fallback_types: request.fallback_types.clone().unwrap_or_default(),
            requested_types: request.types_to_try(),
            superseded: None,
            awaited_node: None,
            is_booked: false,
            is_strict: false,
            spec,
        };
        view.node_steps = view.list_node_steps();
        view.notes = view.list_notes(plan);
        view
    }

    /// Shows the start time in this zone.
    pub fn set_zone(&mut self, request: &UpdateRequested, now: Timestamp, zone: TimeZone) {
        if let Some(check) = self.checks.iter_mut().find(|check| check.code == reason::NOT_BEFORE_PASSED)
            && let Some(local) = schedule::past_start(request, now, zone.clone())
        {
            check.found = local.found;
        }
        self.schedule = schedule::line(request, now, zone);
    }

    /// Names the resizes that run before and after a booking.
    pub fn note_other_resizes(&mut self, preceding: &[String], following: &[String]) {
        if !preceding.is_empty() {
            let text = format!("the {}; this plan assumes its result", preceding.join(", then the "));
            self.notes.push(Fact::option("Before it", &text));
        }
        if !following.is_empty() {
            let text = format!("the {}, which this does not cancel", following.join(", then the "));
            self.notes.push(Fact::option("After it", &text));
        }
    }

    /// Whether the plan is refused for more than a change freeze, the lack of a worker, or this login.
    fn needs_a_fix(&self) -> bool {
        self.is_refused() && !self.only_frozen() && !self.only_lacks_a_worker() && !self.only_lacks_node_access()
    }

    /// Whether at least one node would be updated. Also true if the steps are unknown, as those of a booking are.
    pub fn has_work(&self) -> bool {
        self.is_booked || self.steps.is_empty() || self.steps.iter().any(|s| s.already.is_none())
    }

    /// Whether the only obstacle is that no worker would pick up the request, so that the steps are valid.
    pub fn only_lacks_a_worker(&self) -> bool {
        let [only] = self.reasons.as_slice() else { return false };
        only.code == reason::NO_WORKER || only.code == reason::STORE_NOT_INITIALISED
    }

    /// Whether the only obstacle is that this login cannot manage the nodes. A standing worker has its own.
    fn only_lacks_node_access(&self) -> bool {
        matches!(self.reasons.as_slice(), [only] if only.code == reason::NODE_USER_DENIED)
    }

    /// Whether a change freeze is the only obstacle.
    fn only_frozen(&self) -> bool {
        matches!(self.reasons.as_slice(), [only] if only.code == FROZEN)
    }
}

fn steps(found: &Assessment, expected_version: Option<&str>) -> Vec<PlannedStep> {
    let Some(plan) = &found.plan else { return Vec::new() };
    let planned_step = |step: &esdb_rollout_core::plan::ForetoldStep| {
        let member = plan.members.iter().find(|member| member.node == step.node)?;
        Some(PlannedStep {
            node: member.node.clone(),
            role: member.role,
            instance: member.instance.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            from_type: member.old_type.clone(),
            to_type: member.new_type.clone(),
            from_version: member.version.clone(),
            to_version: expected_version.map(str::to_owned),
            elections: step.elections,
            out_of_service_seconds: step.out_of_service,
            already: step.already.clone(),
        })
    };
    found.steps.iter().filter_map(planned_step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::event::{CheckOutcome, Severity, Window};
    use crate::test_history::request;
    use crate::text::screen::Screen;
    use esdb_rollout_core::plan::NO_HISTORY;

    fn check(code: &str, outcome: CheckOutcome, severity: Severity) -> PlannedCheck {
        let (wanted, remedy) = (Some("better".into()), Some("repair it".into()));
        let (outcome, severity) = (Some(outcome), Some(severity));
        PlannedCheck {
            code: code.into(),
            found: "x".into(),
            outcome,
            severity,
            wanted,
            remedy,
            ..PlannedCheck::default()
        }
    }

    fn found(checks: Vec<PlannedCheck>) -> Assessment {
        Assessment { checks, reasons: vec![], missing: vec![], plan: None, steps: vec![], cluster_id: String::new() }
    }

    fn plan(request: &UpdateRequested, found: &Assessment, refused: Vec<Reason>) -> PlanView {
        PlanView::new(
            request,
            ResolvedSpec::default(),
            found,
            refused,
            HookNames::default(),
            None,
            Timestamp::UNIX_EPOCH,
        )
    }

    #[test]
    fn the_label_of_a_finding_does_not_depend_on_its_text() {
        for (code, outcome, label) in [
            ("creditsLost", CheckOutcome::Failed, None),
            ("creditsLost", CheckOutcome::Unknown, Some("a")),
            ("burstableType", CheckOutcome::Failed, Some("a")),
            ("ofANewerRelease", CheckOutcome::Failed, Some("a")),
        ] {
            let (node, found) = (Some("a".into()), "t3.large is a burstable type".into());
            let check = PlannedCheck { node, found, ..check(code, outcome, Severity::Warn) };
            assert_eq!(node_label(&check), label, "{code}");
        }
    }

    #[test]
    fn a_member_that_is_down_has_one_warning() {
        let of = |node: &str, code, outcome| PlannedCheck {
            node: Some(node.into()),
            ..check(code, outcome, Severity::Warn)
        };
        let checks = vec![
            of("a", reason::MEMBER_DOWN, CheckOutcome::Failed),
            of("a", "scavengeRunning", CheckOutcome::Unknown),
            of("a", "inMemoryDatabase", CheckOutcome::Unknown),
            of("b", "inMemoryDatabase", CheckOutcome::Unknown),
        ];
        let request = serde_json::from_value(serde_json::json!({ "cluster": "prod" })).unwrap();
        let text = Screen::of_lines(plan(&request, &found(checks), vec![]).finding_lines(false)).to_string();
        assert!(text.contains("not checked there: scavengeRunning, inMemoryDatabase"), "{text}");
        assert!(text.matches("warning").count() == 2 && text.contains("inMemoryDatabase: b: unknown"), "{text}");
    }

    #[test]
    fn the_verdict_precedes_the_findings_and_remedies() {
        let mut waived = check("stopProtection", CheckOutcome::Failed, Severity::Refuse);
        (waived.waived_by, waived.why) = (Some("ada".into()), Some("lifted at noon".into()));
        let mut surveyed = check("oneInstanceTwoNodes", CheckOutcome::Passed, Severity::Refuse);
        surveyed.found = "no instance matches two members".into();
        let of = |node: &str, found: &str| PlannedCheck {
            node: Some(node.into()),
            found: found.into(),
            ..check("memoryShrinks", CheckOutcome::Failed, Severity::Warn)
        };
        let checks = vec![
            check("ownMachine", CheckOutcome::Passed, Severity::Refuse),
            surveyed,
            check("restartPolicy", CheckOutcome::Unknown, Severity::Info),
            check("diskUnknown", CheckOutcome::Unknown, Severity::Info),
            waived,
            check("vcpuQuota", CheckOutcome::Unknown, Severity::Warn),
            of("esdb-1", "8 MiB to 2 MiB"),
            of("esdb-2", "8 MiB to 2 MiB"),
            of("esdb-3", "4 MiB to 2 MiB"),
        ];
        let view = plan(&request(), &found(checks.clone()), vec![]);
        assert_eq!(
            view.text(false),
            "\
READY, with warnings: a resize of prod to m6i.xlarge can start
warning  vcpuQuota: unknown: x
         fix: repair it
warning  memoryShrinks: esdb-1, esdb-2: 8 MiB to 2 MiB
         esdb-3: 4 MiB to 2 MiB
         fix: repair it
WAIVED   stopProtection: x
         waived by ada: lifted at noon
note     diskUnknown: unknown: x
         fix: repair it
"
        );
        let all = view.text(true);
        for line in [
            "passed   worker runs on a separate machine: x",
            "passed   no instance matches two members",
            "         required: better",
            "note     restartPolicy: unknown: x",
        ] {
            assert!(all.lines().any(|l| l == line), "{line} in {all}");
        }
        // After a refusal, unknown checks are only listed.
        let refused =
            [check("spotInstance", CheckOutcome::Failed, Severity::Refuse)].into_iter().chain(checks).collect();
        let reason = |code: &str| Reason {
            code: code.into(),
            found: "x".into(),
            wanted: "better".into(),
            remedy: "repair it".into(),
        };
        let reasons = vec![reason("spotInstance")];
        let view = plan(&request(), &Assessment { reasons, ..found(refused) }, vec![]);
        let text = view.text(false);
        let begins = "NOT READY: a resize of prod to m6i.xlarge would be rejected\nREFUSED  spotInstance: x\n         required: better\n         fix: repair it\n";
        assert!(text.starts_with(begins), "{text}");
        assert!(
            text.ends_with("not checked yet: enough vCPU quota (vcpuQuota)\n") && !text.contains("diskUnknown"),
            "{text}"
        );
    }

    #[test]
    fn a_missing_estimate_is_mentioned_only_if_the_history_could_not_be_read() {
        for (reason, is_shown) in [(format!("{NO_HISTORY} update"), false), ("access denied".into(), true)] {
            let exposure = PlannedCheck {
                found: reason.clone(),
                ..check(reason::EXPOSURE, CheckOutcome::Unknown, Severity::Info)
            };
            let view = plan(&request(), &found(vec![exposure]), vec![]);
            let has_reason = |verbose| view.time_out_of_service(verbose).is_some_and(|line| line.contains(&reason));
            assert_eq!((has_reason(false), has_reason(true)), (is_shown, true), "{reason}");
        }
    }

    #[test]
    fn a_delayed_start_is_shown_with_its_time() {
        let now: jiff::Timestamp = "2026-12-21T12:00:00Z".parse().unwrap();
        let window = |cron: &str| Some(Window { cron: cron.into(), minutes: 180, time_zone: "Europe/Madrid".into() });
        let at = |text: &str| Some(text.parse::<jiff::Timestamp>().unwrap());
        let opens = |when: &str| Some(format!("no node is updated until the maintenance window opens: {when}"));
        let rows = [
            (None, None, None),
            (window("0 * * * *"), None, None),
            (None, at("2026-12-21T11:00:00Z"), None),
            (
                None,
                at("2026-12-22T02:00:00Z"),
                Some("the update starts Tue 22 Dec 02:00 (UTC), in 14 hours".to_owned()),
            ),
            (window("0 2 * * SAT"), None, opens("Sat 26 Dec 02:00 (Europe/Madrid), in 5 days")),
            (
                window("0 2 * * SAT"),
                at("2026-12-27T00:00:00Z"),
                opens("Sat 2 Jan 2027 02:00 (Europe/Madrid), in 12 days"),
            ),
        ];
        for (window, not_before, expected) in rows {
            assert_eq!(not_yet(&UpdateRequested { window, not_before, ..request() }, now, TimeZone::UTC), expected);
        }
    }

    #[test]
    fn verdicts() {
        let passed = || vec![check("ownMachine", CheckOutcome::Passed, Severity::Refuse)];
        let warned = vec![check("vcpuQuota", CheckOutcome::Unknown, Severity::Warn)];
        assert_eq!(plan(&request(), &found(passed()), vec![]).verdict, PlanVerdict::Ready);
        assert_eq!(plan(&request(), &found(warned), vec![]).verdict, PlanVerdict::ReadyWithWarnings);
        let unseen = Assessment { missing: vec!["esdb-1 has not responded".into()], ..found(passed()) };
        let view = plan(&request(), &unseen, vec![]);
        assert_eq!((view.verdict, view.reasons[0].code.as_str()), (PlanVerdict::Refused, "clusterNotObservable"));
        assert!(view.text(false).contains("\nREFUSED  clusterNotObservable: esdb-1 has not responded\n"));
        let reason = |code: &str| Reason { code: code.into(), ..view.reasons[0].clone() };
        let codes: Vec<String> =
            plan(&request(), &unseen, vec![reason("clusterBusy")]).reasons.into_iter().map(|r| r.code).collect();
        assert_eq!(codes, ["clusterBusy", "clusterNotObservable"], "both reasons are reported");
    }
}

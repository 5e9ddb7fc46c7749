//! The output of `plan`: whether the update can start, the findings of the preflight checks, and the steps in order.

mod fact;
mod nearest_size;
mod operation_plan;
mod schedule;

use std::collections::BTreeMap;

use serde::Serialize;

pub(crate) use self::fact::Fact;
#[doc(hidden)]
pub use self::fact::labelled;
#[doc(hidden)]
pub use self::nearest_size::with_nearest_size;
pub use self::operation_plan::{OperationPlan, PlannedFreeze};
#[doc(hidden)]
pub use self::schedule::past_start;
use crate::aggregate::Operation;
use crate::domain::ids::{Address, ClusterName, InstanceId, InstanceType, NodeName};
use crate::domain::reason::{self, Code};
use crate::status::nodes::members::role_word;
use crate::text::operation::{preposition, with_arguments};
use crate::text::screen::{Form, Screen, Text, node_lines};
use crate::update::event::{CheckOutcome, PlannedCheck, Reason, Role, Severity, UpdateRequested};
use crate::update::plan::{Assessment, Check, NO_HISTORY, find as catalogued};
use crate::update::state::{ACCOUNT_DIFFERS, FROZEN};
use crate::update::strategy::Strategy;
use crate::update::window;
use crate::verdict::PlanVerdict;
use crate::{plain, short_seconds};

/// Describes when the update will start, if its maintenance window or `notBefore` delays it.
pub fn not_yet(request: &UpdateRequested, now: jiff::Timestamp) -> Option<String> {
    let earliest = schedule::earliest_start(request, now);
    if let Some(window) = &request.window
        && !window::is_open(window, earliest)
    {
        let at = window::next_opening(window, earliest)?;
        return Some(format!("no node is updated until the maintenance window opens: {}", window::in_words(&at, now)));
    }
    if earliest > now {
        let at = earliest.to_zoned(jiff::tz::TimeZone::UTC);
        return Some(format!("the update starts {}", window::in_words(&at, now)));
    }
    None
}

/// The planned update of one node.
#[derive(Clone, Debug, PartialEq, Serialize)]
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
    /// The number of leader elections that this step causes.
    pub elections: u32,
    /// Predicted seconds out of service, or `None` if there is no history to predict from.
    pub out_of_service_seconds: Option<f64>,
    /// Why the node is skipped, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub already: Option<String>,
}

impl PlannedStep {
    fn types(&self, verbose: bool) -> String {
        match &self.already {
            Some(why) if verbose => format!("{} ({why})", self.from_type),
            Some(_) => format!("{} (skipped)", self.from_type),
            None if self.from_type == self.to_type => self.from_type.to_string(),
            None => format!("{} → {}", self.from_type, self.to_type),
        }
    }
}

/// A plan, for display as text or JSON.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanView {
    /// `ready`, `readyWithWarnings` or `refused`.
    pub verdict: &'static str,
    /// The name of the cluster to update.
    pub cluster: ClusterName,
    /// The operation on each node.
    pub strategy: Strategy,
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
    pub checks: Vec<PlannedCheck>,
}

impl PlanView {
    /// Builds the view of an assessment. `refused` lists additional reasons to reject the request.
    pub fn of(request: &UpdateRequested, found: &Assessment, refused: Vec<Reason>) -> Self {
        let mut reasons = refused;
        reasons.extend(found.reasons.iter().cloned());
        if found.reasons.is_empty() && !found.missing.is_empty() {
            reasons.push(Reason::of(
                Code::CLUSTER_NOT_OBSERVABLE,
                found.missing.join(", "),
                "a response from every expected member, and its instance's state from EC2",
                "repair the cluster or the network connection to it, and try again",
            ));
        }

        let verdict = if !reasons.is_empty() {
            PlanVerdict::REFUSED
        } else if found.warnings().next().is_some() {
            PlanVerdict::READY_WITH_WARNINGS
        } else {
            PlanVerdict::READY
        };

        let complete_plan = if found.missing.is_empty() { found.plan.as_ref() } else { None };
        let steps = steps(found);
        let exposure_seconds =
            if steps.is_empty() { None } else { steps.iter().map(|step| step.out_of_service_seconds).sum() };
        Self {
            verdict,
            cluster: request.cluster.clone(),
            strategy: request.strategy,
            target_instance_type: request.target_instance_type.clone(),
            digest: complete_plan.map(|plan| plan.digest.clone()),
            voters: found.plan.as_ref().map(|plan| plan.voters.0),
            elections: steps.iter().map(|step| step.elections).sum(),
            exposure_seconds,
            steps,
            reasons,
            checks: found.checks.clone(),
        }
    }
}

fn steps(found: &Assessment) -> Vec<PlannedStep> {
    let Some(plan) = &found.plan else { return Vec::new() };
    let planned_step = |step: &crate::update::plan::ForetoldStep| {
        let member = plan.members.iter().find(|member| member.node == step.node)?;
        Some(PlannedStep {
            node: member.node.clone(),
            role: member.role,
            instance: member.instance.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            from_type: member.old_type.clone(),
            to_type: member.new_type.clone(),
            elections: step.elections,
            out_of_service_seconds: step.out_of_service,
            already: step.already.clone(),
        })
    };
    found.steps.iter().filter_map(planned_step).collect()
}

/// The title of a check that passed, and its finding if it has one.
pub fn passed_parts(check: &PlannedCheck) -> (&str, Option<&str>) {
    match catalogued(&check.code) {
        Some(known) if known.pass_has_a_finding() => (known.holds, Some(&check.found)),
        Some(known) => (known.holds, None),
        None => (&check.code, Some(&check.found)),
    }
}

fn passed_line(check: &PlannedCheck) -> String {
    match passed_parts(check) {
        (title, Some(found)) => format!("{title}: {found}"),
        (title, None) => title.to_owned(),
    }
}

/// The status of a check in the output, in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CheckStatus {
    Refused,
    /// The update would be accepted, and would then wait.
    Blocked,
    Warning,
    Waived,
    Note,
    Passed,
}

impl CheckStatus {
    fn of(check: &PlannedCheck) -> Self {
        if check.outcome.is_none_or(|outcome| outcome == CheckOutcome::Passed) {
            return Self::Passed;
        }
        if check.waived_by.is_some() {
            return Self::Waived;
        }
        match check.severity {
            Some(Severity::Refuse) => Self::Refused,
            Some(Severity::Warn) | None => Self::Warning,
            Some(Severity::Info) => Self::Note,
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Refused => "REFUSED",
            Self::Blocked => "BLOCKED",
            Self::Warning => "warning",
            Self::Waived => "WAIVED",
            Self::Note => "note",
            Self::Passed => "passed",
        }
    }
}

/// The checks whose subject no API reports, so that they are unknown even on a healthy cluster.
const NEVER_EVALUATED: [&str; 2] = [reason::RESTART_POLICY, reason::VCPU_QUOTA];

/// Whether two results are the same problem on different nodes, and are therefore shown together.
fn are_alike(a: &&PlannedCheck, b: &&PlannedCheck) -> bool {
    let status = CheckStatus::of(a);
    status != CheckStatus::Passed
        && status == CheckStatus::of(b)
        && a.code == b.code
        && a.remedy == b.remedy
        && a.waived_by == b.waived_by
        && a.why == b.why
}

/// Whether a result is to be expected on a healthy cluster.
fn is_routine(check: &PlannedCheck) -> bool {
    match CheckStatus::of(check) {
        CheckStatus::Passed => true,
        CheckStatus::Note => NEVER_EVALUATED.contains(&check.code.as_str()),
        CheckStatus::Refused | CheckStatus::Blocked | CheckStatus::Warning | CheckStatus::Waived => false,
    }
}

/// The node to show before a finding, unless the finding names it.
pub fn node_label(check: &PlannedCheck) -> Option<&str> {
    let has_failed = check.outcome == Some(CheckOutcome::Failed);
    let is_named = has_failed && catalogued(&check.code).is_some_and(Check::failure_names_its_node);
    if is_named { None } else { check.node.as_ref().map(NodeName::as_str) }
}

/// Formats the findings, grouping nodes that have the same text.
fn findings(alike: &[&PlannedCheck]) -> Vec<String> {
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    for check in alike {
        let unknown = if check.outcome == Some(CheckOutcome::Unknown) { "unknown: " } else { "" };
        let found = format!("{unknown}{}", check.found);
        let node = node_label(check);
        match groups.iter_mut().find(|(known, _)| *known == found) {
            Some((_, nodes)) => nodes.extend(node),
            None => groups.push((found, node.into_iter().collect())),
        }
    }

    groups
        .into_iter()
        .map(|(found, nodes)| if nodes.is_empty() { found } else { format!("{}: {found}", nodes.join(", ")) })
        .collect()
}

/// Indents the lines of one finding, and puts its status before the first.
fn under_status(status: CheckStatus, texts: Vec<Text>) -> Vec<Text> {
    let mut lines = Vec::new();
    for text in texts {
        let label = if lines.is_empty() { status.label() } else { "" };
        lines.push(Text::from(format!("{label:<7}  ")).then(text));
    }
    lines
}

/// The lines for a reason to refuse the request that is not the result of a check.
fn reason_lines(refusal: &Reason, form: Form) -> Vec<Text> {
    let is_freeze = refusal.code == FROZEN;
    let mut texts: Vec<Text> = vec![format!("{}: {}", refusal.code, refusal.found).into()];
    if form == Form::Full || !is_freeze {
        texts.push(format!("required: {}", refusal.wanted).into());
    }
    texts.push(format!("fix: {}", refusal.remedy).into());

    let status = if is_freeze { CheckStatus::Blocked } else { CheckStatus::Refused };
    under_status(status, texts)
}

/// Who waived a check that did not pass, or else what it requires and how to fix it.
fn waiver_or_remedy(check: &PlannedCheck, verbose: bool) -> Vec<Text> {
    if let Some(by) = &check.waived_by {
        let until = check.until.map(|at| format!(", until {at}")).unwrap_or_default();
        let why = check.why.as_deref().unwrap_or("no reason given");
        return vec![Text::from("waived by ").then(Text::quoted(&format!("{by}: {why}"))).then(until)];
    }

    let mut texts = Vec::new();
    let shows_requirement = verbose || CheckStatus::of(check) == CheckStatus::Refused;
    if shows_requirement && let Some(wanted) = &check.wanted {
        texts.push(format!("required: {wanted}").into());
    }
    if let Some(remedy) = &check.remedy {
        texts.push(format!("fix: {remedy}").into());
    }
    texts
}

/// What a terminal shows if a node gets a smaller type.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The resources that each node uses now.
    pub by_node: BTreeMap<NodeName, String>,
    /// The resources of the target types.
    pub capacity: Option<String>,
}

/// The parts of a plan's text that depend on the operation.
pub(crate) struct Wording {
    /// The update, as the subject of the headline.
    update: String,
    /// Whether every node stays in service.
    keeps_serving: bool,
    /// Whether a warning makes the plan not ready.
    is_strict: bool,
    /// Whether a canary replaces the election of the leader's step with its own.
    has_canary: bool,
    /// The node that must be back before the update can start.
    awaited_node: Option<NodeName>,
    /// Lines below the steps.
    details: Vec<Fact>,
    /// The last lines: the effects on applications.
    notes: Vec<Fact>,
}

impl Wording {
    /// The wording for an operation that takes each node out of service, without details.
    pub(crate) fn new(view: &PlanView, operation: &Operation) -> Self {
        let article = if matches!(operation, Operation::Run(_)) { "" } else { "a " };
        let target = match &view.target_instance_type {
            Some(target) if *operation == Operation::Resize => format!(" to {target}"),
            _ => String::new(),
        };
        let update =
            format!("{article}{} {} {}{target}", with_arguments(operation), preposition(operation), view.cluster);
        Self {
            update,
            keeps_serving: false,
            is_strict: false,
            has_canary: false,
            awaited_node: None,
            details: Vec::new(),
            notes: Vec::new(),
        }
    }
}

impl PlanView {
    /// Formats the verdict, the findings with their remedies, the steps and their impact. With `verbose`, also shows
    /// every check and its requirement.
    pub(crate) fn render(&self, wording: &Wording, verbose: bool) -> Screen {
        let mut screen = Screen::of_lines([self.headline(wording)]);
        screen.push_all(self.finding_lines(verbose, Form::Full));

        if self.shows_steps(verbose) {
            screen.push("");
            screen.push_all(self.aws_account_fact().map(|fact| fact.sentence));
            screen.append(self.table(wording, verbose));
            if self.has_work() {
                screen.push_all(wording.details.iter().map(|fact| fact.sentence.as_str()));
                screen.push_all(self.impact(wording, verbose).map(|fact| fact.sentence));
            }
        }

        if verbose && let Some(digest) = &self.digest {
            screen.push(format!("digest: {digest}"));
        }
        screen
    }

    /// The same for a terminal, where the findings and their remedies come last.
    pub(crate) fn render_short(&self, headline: Text, wording: &Wording, usage: &Usage) -> Screen {
        let mut screen = Screen::of_lines([headline]);
        let findings = self.finding_lines(false, Form::Short);
        if self.shows_steps(false) {
            let facts = self.short_facts(wording, usage);
            screen.push("");
            screen.append(self.step_lines(usage));
            if !facts.is_empty() {
                screen.push("");
            }
            screen.push_all(facts.into_iter().map(|fact| fact.labelled));
            if !findings.is_empty() {
                screen.push("");
            }
        }
        screen.push_all(findings);
        screen
    }

    /// The labelled lines below the steps, for a terminal.
    fn short_facts(&self, wording: &Wording, usage: &Usage) -> Vec<Fact> {
        let mut facts = Vec::new();
        if let Some(account) = self.aws_account_fact() {
            facts.push(account);
        }
        if let Some(capacity) = &usage.capacity {
            facts.push(Fact::option("New size", capacity));
        }
        if self.has_work() {
            facts.extend(wording.details.clone());
            if !self.is_refused() {
                facts.extend(self.impact(wording, false));
            }
        }
        facts
    }

    /// The steps of a refused plan are not useful yet.
    fn shows_steps(&self, verbose: bool) -> bool {
        !self.steps.is_empty() && (verbose || !self.needs_a_fix())
    }

    /// Whether the plan is refused, unless its only obstacle is a change freeze or the lack of a worker.
    fn needs_a_fix(&self) -> bool {
        self.is_refused() && !self.only_frozen() && !self.only_lacks_a_worker()
    }

    fn aws_account_fact(&self) -> Option<Fact> {
        let is_account = |c: &&PlannedCheck| c.code == ACCOUNT_DIFFERS && CheckStatus::of(c) == CheckStatus::Passed;
        let check = self.checks.iter().find(is_account)?;
        Some(Fact::new("AWS account", &check.found, &passed_line(check)))
    }

    /// Whether at least one node would be updated. Also true if the steps are unknown.
    pub fn has_work(&self) -> bool {
        self.steps.is_empty() || self.steps.iter().any(|s| s.already.is_none())
    }

    /// Whether the only obstacle is that no worker would pick up the request, so that the steps are valid.
    pub fn only_lacks_a_worker(&self) -> bool {
        let [only] = self.reasons.as_slice() else { return false };
        only.code == reason::NO_WORKER || only.code == reason::STORE_NOT_INITIALISED
    }

    /// Whether a change freeze is the only obstacle.
    fn only_frozen(&self) -> bool {
        matches!(self.reasons.as_slice(), [only] if only.code == FROZEN)
    }

    fn headline(&self, wording: &Wording) -> String {
        let Wording { update, is_strict, awaited_node, .. } = wording;
        let outlook = if !self.has_work() {
            "would change nothing: no node needs updating".to_owned()
        } else if let Some(node) = awaited_node {
            format!("would wait until {node} is back")
        } else {
            "can start".to_owned()
        };

        plain(&match self.verdict() {
            PlanVerdict::Refused if self.only_frozen() => {
                format!("NOT READY: {update} would wait, because the cluster is frozen")
            }
            PlanVerdict::Refused => format!("NOT READY: {update} would be rejected"),
            PlanVerdict::Ready => format!("READY: {update} {outlook}"),
            _ if *is_strict => format!("NOT READY: {update} has warnings, and --strict accepts none"),
            _ => format!("READY, with warnings: {update} {outlook}"),
        })
    }

    fn finding_lines(&self, verbose: bool, form: Form) -> Vec<Text> {
        let mut lines = Vec::new();
        for refusal in &self.reasons {
            let is_of_a_check = self.checks.iter().any(|check| check.code == refusal.code);
            if !is_of_a_check {
                lines.extend(reason_lines(refusal, form));
            }
        }

        let mut shown: Vec<&PlannedCheck> =
            self.checks.iter().filter(|check| verbose || !self.needs_verbose(check)).collect();
        shown.sort_by_key(|check| CheckStatus::of(check));
        for alike in shown.chunk_by(are_alike) {
            lines.extend(self.check_lines(alike, verbose));
        }

        if !verbose && let Some(line) = self.moot_checks_line() {
            lines.push(line.into());
        }
        lines
    }

    /// Whether a check gets its own lines only with `verbose`.
    fn needs_verbose(&self, check: &PlannedCheck) -> bool {
        // The estimated time out of service is shown below the steps.
        is_routine(check) || check.code == reason::EXPOSURE || self.is_moot(check) || self.needs_a_down_member(check)
    }

    /// A refusal often makes other checks unknown, for example if the target type does not exist. Their details are
    /// hidden until the refusal is fixed.
    fn is_moot(&self, check: &PlannedCheck) -> bool {
        self.needs_a_fix() && check.outcome == Some(CheckOutcome::Unknown) && check.waived_by.is_none()
    }

    /// Whether a check is unknown on a member that is down. Such checks are listed under that member's warning.
    fn needs_a_down_member(&self, check: &PlannedCheck) -> bool {
        check.code != reason::MEMBER_DOWN
            && check.outcome == Some(CheckOutcome::Unknown)
            && CheckStatus::of(check) == CheckStatus::Warning
            && check.node.is_some()
            && self.checks.iter().any(|down| down.code == reason::MEMBER_DOWN && down.node == check.node)
    }

    /// The lines for one check that passed, or for one problem on one or more nodes.
    fn check_lines(&self, alike: &[&PlannedCheck], verbose: bool) -> Vec<Text> {
        let Some(first) = alike.first() else { return Vec::new() };
        let status = CheckStatus::of(first);
        if status == CheckStatus::Passed {
            return under_status(status, vec![passed_line(first).into()]);
        }

        let mut findings = findings(alike);
        if let Some(text) = findings.first_mut() {
            *text = format!("{}: {text}", first.code);
        }
        let mut texts: Vec<Text> = findings.into_iter().map(Text::from).collect();

        if !verbose && let Some(line) = self.unchecked_line(alike) {
            texts.push(line.into());
        }
        texts.extend(waiver_or_remedy(first, verbose));
        under_status(status, texts)
    }

    /// Names the checks that could not be made on the members that `results` report as down.
    fn unchecked_line(&self, results: &[&PlannedCheck]) -> Option<String> {
        let mut codes: Vec<&str> = self
            .checks
            .iter()
            .filter(|check| self.needs_a_down_member(check) && !self.is_moot(check))
            .filter(|check| results.iter().any(|down| down.code == reason::MEMBER_DOWN && down.node == check.node))
            .map(|check| check.code.as_str())
            .collect();
        codes.dedup();
        (!codes.is_empty()).then(|| format!("not checked there: {}", codes.join(", ")))
    }

    /// Names the checks whose details are hidden until the refusal is fixed.
    fn moot_checks_line(&self) -> Option<String> {
        let moot = self.checks.iter().filter(|check| self.is_moot(check) && check.severity != Some(Severity::Info));
        let mut codes: Vec<&str> = moot.map(|check| check.code.as_str()).collect();
        codes.dedup();
        if codes.is_empty() {
            return None;
        }

        let title = |code: &str| match catalogued(code) {
            Some(known) => format!("{} ({code})", known.holds),
            None => code.to_owned(),
        };
        let titles: Vec<String> = codes.into_iter().map(title).collect();
        Some(format!("not checked yet: {}", titles.join(", ")))
    }

    /// The steps for a terminal, without the instances.
    fn step_lines(&self, usage: &Usage) -> Screen {
        let mut rows = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            rows.push(vec![
                (index + 1).to_string(),
                step.node.to_string(),
                role_word(step.role).to_owned(),
                step.types(false),
                usage.by_node.get(&step.node).cloned().unwrap_or_default(),
            ]);
        }
        Screen::of_lines(node_lines(&rows))
    }

    fn table(&self, wording: &Wording, verbose: bool) -> Screen {
        let mut titles = vec!["STEP", "NODE", "ROLE", "INSTANCE", "TYPE"];
        if verbose {
            titles.extend(["OUT OF SERVICE", "ELECTIONS", "ZONE", "ADDRESS"]);
        }

        let mut rows = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            let mut row = vec![
                (index + 1).to_string(),
                step.node.to_string(),
                step.role.to_string(),
                step.instance.to_string(),
                step.types(verbose),
            ];
            if verbose {
                let out_of_service = match &step.already {
                    Some(_) => "skipped".into(),
                    None if wording.keeps_serving => "no".into(),
                    None => approximate_duration(step.out_of_service_seconds),
                };
                let zone = step.zone.clone().unwrap_or_else(|| "?".into());
                row.extend([out_of_service, step.elections.to_string(), zone, step.address.to_string()]);
            }
            rows.push(row);
        }
        Screen::of_table(&titles, rows)
    }

    /// The lines on leader elections and the time out of service.
    fn impact(&self, wording: &Wording, verbose: bool) -> impl Iterator<Item = Fact> {
        let elections = self.write_pauses(wording, verbose);
        let out_of_service = self.time_out_of_service(wording, verbose);
        elections.into_iter().chain(out_of_service).chain(wording.notes.clone())
    }

    fn write_pauses(&self, wording: &Wording, verbose: bool) -> Option<Fact> {
        if wording.has_canary {
            return Some(crate::text::canary::planned_elections());
        }

        let writes = |text: &str, sentence: &str| Some(Fact::new("Writes", text, sentence));
        match self.elections {
            0 if verbose => writes("do not pause", "No leader election is planned."),
            0 => None,
            1 => writes("pause once, for a few seconds", "One leader election pauses writes for a few seconds."),
            n => writes(
                &format!("pause {n} times, for a few seconds each"),
                &format!("{n} leader elections pause writes for a few seconds each."),
            ),
        }
    }

    fn time_out_of_service(&self, wording: &Wording, verbose: bool) -> Option<Fact> {
        let nodes = |text: &str, sentence: &str| Some(Fact::new("Nodes", text, sentence));
        if wording.keeps_serving {
            return nodes("all stay in service", "Every node stays in service.");
        }
        if self.exposure_seconds.is_some() {
            let total = approximate_duration(self.exposure_seconds);
            return nodes(
                &format!("are out of service one at a time, for {total} in total"),
                &format!("One node at a time is out of service, for {total} in total."),
            );
        }

        let is_unknown = |c: &&PlannedCheck| c.code == reason::EXPOSURE && c.outcome == Some(CheckOutcome::Unknown);
        let cause = &self.checks.iter().find(is_unknown)?.found;
        if !verbose && cause.starts_with(NO_HISTORY) {
            return None;
        }
        nodes(
            &format!("are out of service for an unknown time: {cause}"),
            &format!("The time out of service cannot be estimated: {cause}."),
        )
    }
}

fn approximate_duration(seconds: Option<f64>) -> String {
    seconds.map_or_else(|| "unknown".into(), |s| format!("about {}", short_seconds(s)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_history::request;
    use crate::update::event::Window;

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
        let text = Screen::of_lines(PlanView::of(&request, &found(checks), vec![]).finding_lines(false, Form::Full))
            .to_string();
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
        let view = PlanView::of(&request(), &found(checks.clone()), vec![]);
        assert_eq!(
            view.to_string(),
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
        let view = PlanView::of(&request(), &Assessment { reasons, ..found(refused) }, vec![]);
        let text = view.to_string();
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
            let view = PlanView::of(&request(), &found(vec![exposure]), vec![]);
            let has_reason = |verbose| {
                view.impact(&Wording::new(&view, &Operation::Resize), verbose)
                    .any(|fact| fact.sentence.contains(&reason))
            };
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
            assert_eq!(not_yet(&UpdateRequested { window, not_before, ..request() }, now), expected);
        }
    }

    #[test]
    fn verdicts() {
        let passed = || vec![check("ownMachine", CheckOutcome::Passed, Severity::Refuse)];
        let warned = vec![check("vcpuQuota", CheckOutcome::Unknown, Severity::Warn)];
        assert_eq!(PlanView::of(&request(), &found(passed()), vec![]).verdict, "ready");
        assert_eq!(PlanView::of(&request(), &found(warned), vec![]).verdict, "readyWithWarnings");
        let unseen = Assessment { missing: vec!["esdb-1 has not responded".into()], ..found(passed()) };
        let view = PlanView::of(&request(), &unseen, vec![]);
        assert_eq!((view.verdict, view.reasons[0].code.as_str()), ("refused", "clusterNotObservable"));
        assert!(view.to_string().contains("\nREFUSED  clusterNotObservable: esdb-1 has not responded\n"));
        let reason = |code: &str| Reason { code: code.into(), ..view.reasons[0].clone() };
        let codes: Vec<String> = PlanView::of(&request(), &unseen, vec![reason("clusterBusy")])
            .reasons
            .into_iter()
            .map(|r| r.code)
            .collect();
        assert_eq!(codes, ["clusterBusy", "clusterNotObservable"], "both reasons are reported");
    }
}

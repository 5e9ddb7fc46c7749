//! Runs the preflight checks and builds the plan.

use std::collections::{BTreeMap, BTreeSet};

use super::catalogue::{self, CATALOGUE, failed_check};
use super::check::{Check, CheckInput, Evaluation, NodeFindings, NodeInput};
use super::digest::{DigestTexts, digest};
use super::estimate::exposure;
use super::finding::{CheckVerdict, Finding};
use super::resolved::{Disruption, ResolvedSpec};
use super::waiver::Waiver;
use super::{order, remedy, replicas};
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::instance::{InstanceState, WAIVED_BY_TAG};
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::domain::verdict::MemberVerdict;
use crate::domain::watch::Threshold;
use crate::event::*;
use crate::lifecycle::observed::{Observed, Survey, SurveyedMember};

/// The most unknown node names that are reported, because a rejection must fit into an event.
const UNKNOWN_NODES_MAX: usize = 20;

/// The result of planning.
#[derive(Clone, Debug, PartialEq)]
pub enum Planning {
    /// The plan and the cluster's canonical ID.
    Ready(Box<UpdatePlanned>, String),
    /// The request is refused for these reasons.
    Refused(Vec<Reason>),
    /// These observations are still missing.
    Incomplete(Vec<String>),
}

/// The prediction for one node update.
#[derive(Clone, Debug, PartialEq)]
pub struct ForetoldStep {
    pub node: NodeName,
    pub elections: u32,
    /// Predicted seconds out of service, or `None` if there is no history to predict from.
    pub out_of_service: Option<f64>,
    /// Why the node is skipped, if it is.
    pub already: Option<String>,
}

/// The results of all preflight checks, with the plan.
#[derive(Clone, Debug, PartialEq)]
pub struct Assessment {
    /// Every check that applies, passed ones included.
    pub checks: Vec<PlannedCheck>,
    pub reasons: Vec<Reason>,
    pub missing: Vec<String>,
    /// The plan for the members observed so far.
    pub plan: Option<UpdatePlanned>,
    pub steps: Vec<ForetoldStep>,
    /// The cluster's canonical ID: its sorted member addresses.
    pub cluster_id: String,
}

impl Assessment {
    /// The checks of severity `Warn` that failed or are unknown, and are not waived.
    pub fn warnings(&self) -> impl Iterator<Item = &PlannedCheck> {
        self.checks.iter().filter(|c| {
            c.severity == Some(Severity::Warn) && c.outcome != Some(CheckOutcome::Passed) && c.waived_by.is_none()
        })
    }

    /// Why a worker would reject the request, if it observed no more than this.
    pub fn refusals(&self) -> Vec<Reason> {
        if !self.reasons.is_empty() || self.missing.is_empty() {
            return self.reasons.clone();
        }
        vec![Reason::of(
            Code::CLUSTER_NOT_OBSERVABLE,
            self.missing.join(", "),
            "a response from every expected member, and its instance's state from EC2",
            "repair the cluster or the network connection to it, and try again",
        )]
    }

    pub(crate) fn into_planning(self) -> Planning {
        if !self.reasons.is_empty() {
            return Planning::Refused(self.reasons);
        }
        match self.plan {
            Some(plan) if self.missing.is_empty() => Planning::Ready(Box::new(plan), self.cluster_id),
            Some(_) | None => Planning::Incomplete(self.missing),
        }
    }
}

impl ResolvedSpec {
    /// Runs all applicable checks and builds the plan. `since` is when observation of the cluster started.
    pub fn assess(
        &self,
        request: &UpdateRequested,
        survey: &Survey,
        waivers: &[Waiver],
        observed: &Observed<'_>,
        since: Moment,
        now: Moment,
    ) -> Assessment {
        let mut narrowed = None;
        if self.spec().rollback_of.is_some() {
            let input = check_input(self, request, survey, observed, since, now, &mut Vec::new());
            narrowed = Some(narrow_rollback(&input, waivers));
        }
        let request = narrowed.as_ref().map_or(request, |rollback| &rollback.request);

        let mut missing = survey.missing.clone();
        let mut input = check_input(self, request, survey, observed, since, now, &mut missing);
        let mut checks = request_checks(&input);
        if let Some(rollback) = &narrowed {
            checks.extend_from_slice(&rollback.warnings);
        }

        let results = run_checks(|_| true, &input, waivers, &mut missing);
        checks.extend(results.checks);
        checks.sort_by_key(|check| CATALOGUE.iter().position(|known| known.code == check.code));
        if survey.voters.is_none() && survey.reasons.is_empty() {
            missing.push("the number of voters".into());
        }
        for member in &mut input.members {
            member.stale_fence = waived_fence(&member.node, &checks, survey).map(str::to_owned);
        }

        let healthy_order = order::by_role(request, &input.members);
        let digest = digest(self.operation(), request, &input.members, &healthy_order, &checks, &results.digest_texts);
        if let Some(wanted) = &request.plan_digest
            && *wanted != digest
            && missing.is_empty()
        {
            let found = format!("the plan's digest is {digest}, but the request has {wanted}");
            checks.push(refused(&failed_check(Code::PLAN_DIGEST_DIFFERS, found)));
        }

        let reasons = checks.iter().filter_map(as_reason).collect();
        let cluster_id = cluster_id(&input.members);
        let steps = steps(&input);
        let CheckInput { members, order, .. } = input;
        let plan = match survey.voters {
            Some(voters) if !members.is_empty() => {
                Some(UpdatePlanned { voters, members, order, checks: checks.clone(), digest, details: None })
            }
            Some(_) | None => None,
        };
        Assessment { checks, reasons, missing, plan, steps, cluster_id }
    }
}

fn cluster_id(members: &[PlannedMember]) -> String {
    let mut addresses: Vec<String> = members.iter().map(|member| member.address.to_string()).collect();
    addresses.sort();
    addresses.join(",")
}

/// The fencing tag on a node's instance, if an operator has declared it stale by waiving the check.
fn waived_fence<'a>(node: &NodeName, checks: &[PlannedCheck], survey: &'a Survey) -> Option<&'a str> {
    let is_waived = checks
        .iter()
        .any(|check| check.code == reason::FENCE && check.node.as_ref() == Some(node) && check.waived_by.is_some());
    if !is_waived {
        return None;
    }
    survey.members.get(node)?.instance.fence()
}

struct NarrowedRollback {
    request: UpdateRequested,
    /// One for each replica that is left out.
    warnings: Vec<PlannedCheck>,
}

/// Leaves out of a rollback the replicas that are unreachable, or down and would refuse it.
fn narrow_rollback(input: &CheckInput<'_>, waivers: &[Waiver]) -> NarrowedRollback {
    let checks = run_checks(Check::is_of_updated_nodes, input, waivers, &mut Vec::new()).checks;
    let selected = input.request.nodes.clone().unwrap_or_else(|| input.survey.members.keys().cloned().collect());

    let mut kept = Vec::new();
    let mut warnings = Vec::new();
    for node in selected {
        let refusal = checks.iter().find(|check| check.node.as_ref() == Some(&node) && refuses(check));
        match replicas::why_left_out(input, &node, refusal.map(|check| check.found.as_str())) {
            None => kept.push(node),
            Some(why) => warnings.push(PlannedCheck {
                severity: Some(Severity::Warn),
                node: Some(node),
                ..refused(&failed_check(Code::REPLICA_LEFT_OUT, why))
            }),
        }
    }
    NarrowedRollback { request: UpdateRequested { nodes: Some(kept), ..input.request.clone() }, warnings }
}

/// Repeats the checks that can start to fail during an update. Returns the reasons that block the next node, and the
/// observations that are still missing.
pub(crate) fn check_again(
    spec: &ResolvedSpec,
    request: &UpdateRequested,
    survey: &Survey,
    waivers: &[Waiver],
    observed: &Observed<'_>,
    now: Moment,
) -> (Vec<Reason>, Vec<String>) {
    let mut missing = survey.missing.clone();
    // Missing node responses are ignored here, because every step checks for them.
    let input = check_input(spec, request, survey, observed, now, now, &mut Vec::new());
    let checks = run_checks(|check| check.again, &input, waivers, &mut missing).checks;
    (checks.iter().filter_map(as_reason).collect(), missing)
}

fn check_input<'a>(
    spec: &'a ResolvedSpec,
    request: &'a UpdateRequested,
    survey: &'a Survey,
    observed: &'a Observed<'a>,
    since: Moment,
    now: Moment,
    missing: &mut Vec<String>,
) -> CheckInput<'a> {
    let members = members(spec.operation(), request, survey, observed, now, missing);
    let order = order::current(request, spec.spec().rollback_of.is_some(), &members, observed, now);
    CheckInput { spec, request, survey, observed, now, since, voters: survey.voters, members, order }
}

#[derive(Default)]
struct CheckResults {
    checks: Vec<PlannedCheck>,
    digest_texts: DigestTexts,
}

/// Runs the selected checks. A check that already failed in the survey is not run again.
fn run_checks(
    is_selected: fn(&Check) -> bool,
    input: &CheckInput<'_>,
    waivers: &[Waiver],
    missing: &mut Vec<String>,
) -> CheckResults {
    let mut results = CheckResults::default();
    for reason in &input.survey.reasons {
        if catalogue::find(&reason.code).is_none_or(is_selected) {
            results.checks.push(refused(reason));
        }
    }

    for check in CATALOGUE.iter().filter(|check| is_selected(check) && check.applies.to(input.spec)) {
        let failed_in_survey = input.survey.reasons.iter().any(|reason| reason.code == check.code);
        if !failed_in_survey {
            run_check(check, input, &mut results, missing);
        }
    }

    for check in &mut results.checks {
        waive(check, waivers, input.observed.wall);
    }

    // Several checks can be waiting for the same observation.
    let mut seen = BTreeSet::new();
    missing.retain(|what| seen.insert(what.clone()));
    results
}

/// Returns the members that have been observed, and adds the others to `missing`.
fn members(
    operation: &Operation,
    request: &UpdateRequested,
    survey: &Survey,
    observed: &Observed<'_>,
    now: Moment,
    missing: &mut Vec<String>,
) -> Vec<PlannedMember> {
    let dropped_voter = observed.watch.survey_details().absences.dropped_voter.as_ref();
    let max_delay = observed.policy.max_replication_delay;

    let mut members = Vec::new();
    for (node, member) in &survey.members {
        let SurveyedMember { address, instance, .. } = member;
        let entry = gossip_entry(node, member, observed, now);
        // A member that is down is described by its peers, or else it is the voter that they have dropped.
        let is_described = entry.is_some() || dropped_voter == Some(address);
        let verdict = observed.watch.verdict(node, address, Some(instance.state), Threshold::Lasting, max_delay, now);
        if !is_described || matches!(verdict, MemberVerdict::Unknown(_)) {
            missing.push(format!("{node} has not responded"));
            continue;
        }

        let role = match entry {
            Some(entry) if entry.state == NodeState::Leader => Role::Leader,
            Some(entry) if entry.is_read_only_replica => Role::ReadOnlyReplica,
            Some(_) | None => Role::Follower,
        };
        members.push(PlannedMember {
            node: node.clone(),
            address: address.clone(),
            role,
            instance: instance.id.clone(),
            zone: instance.zone.clone(),
            old_type: instance.instance_type.clone(),
            new_type: operation.change(request, node, instance, &instance.instance_type).new_type,
            priority: entry.map_or(0, |entry| entry.priority),
            version: entry.and_then(|entry| entry.version.clone()),
            instance_state: Some(instance.state),
            stale_fence: None,
        });
    }
    members
}

/// A member's gossip entry: its own, or else a peer's, or else the one that the survey kept.
fn gossip_entry<'a>(
    node: &NodeName,
    member: &SurveyedMember,
    observed: &Observed<'a>,
    now: Moment,
) -> Option<&'a MemberEntry> {
    let watch = observed.watch;
    if let Some(entry) = watch.node(node).and_then(|track| track.own(now)) {
        return Some(entry);
    }

    let mut views = watch.nodes().filter_map(|(_, track)| track.fresh_view(now));
    if let Some(entry) = views.find_map(|view| view.member(&member.address)) {
        return Some(entry);
    }

    watch.survey_details().absences.unresponsive.get(&member.address)
}

fn steps(input: &CheckInput<'_>) -> Vec<ForetoldStep> {
    let predicted = exposure(input.survey, &input.order);
    let keeps_serving = input.spec.disruption() == Disruption::None;
    let has_several_voters = input.voters.is_some_and(|voters| voters.0 > 1);

    let mut steps = Vec::new();
    for node in &input.order {
        let Some(planned) = input.planned(node) else { continue };
        let Some(SurveyedMember { instance, .. }) = input.survey.members.get(node) else { continue };

        // A node that is not running is started, even if it needs no change.
        let is_running = instance.state == InstanceState::Running;
        let why_skipped = if is_running { input.change(node, instance, &planned.old_type).already } else { None };
        let is_skipped = why_skipped.is_some();
        let causes_election = planned.role == Role::Leader && has_several_voters && !is_skipped;
        steps.push(ForetoldStep {
            node: node.clone(),
            elections: u32::from(causes_election),
            out_of_service: if is_skipped || keeps_serving { Some(0.0) } else { predicted.get(node).copied() },
            already: why_skipped,
        });
    }
    steps
}

fn request_checks(input: &CheckInput<'_>) -> Vec<PlannedCheck> {
    let resumed = input.request.resumes.iter().flatten();
    let left_lowered = resumed.filter_map(|resumed| priority_left_lowered(input, resumed));
    let unknown = unknown_nodes(input).into_iter().take(UNKNOWN_NODES_MAX).map(|node| unknown_node(input, &node));
    left_lowered.chain(unknown).map(|reason| refused(&reason)).collect()
}

/// Refuses a node that the previous run marked as done without restoring its priority.
fn priority_left_lowered(input: &CheckInput<'_>, resumed: &ResumedNode) -> Option<Reason> {
    let now = input.planned(&resumed.node)?.priority;
    let was = resumed.original_priority?;
    if !resumed.done || now == was {
        return None;
    }

    let found = format!("{} is marked as done, but has priority {now} instead of its original {was}", resumed.node);
    let remedy = format!("set it to {was} (POST /admin/node/priority/{was}), or mark the node as not done");
    Some(Reason::of(Code::PRIORITY_LEFT_LOWERED, found, "the node's original priority", remedy))
}

/// The nodes that the request names, and that are no members.
fn unknown_nodes(input: &CheckInput<'_>) -> BTreeSet<NodeName> {
    // Node names cannot be validated until the survey has found members.
    let members = &input.survey.members;
    if members.is_empty() {
        return BTreeSet::new();
    }

    let selected = input.request.nodes.iter().flatten().cloned();
    let resumed = input.request.resumes.iter().flatten().map(|resumed| resumed.node.clone());
    let with_own_type = input.request.wanted_types().into_iter().filter_map(|(node, _)| node);

    // A retry or rollback may describe a replica that has left since. That matters only if it is selected.
    let former_replicas = &input.observed.watch.survey_details().absences.former_replicas;
    let described = resumed.chain(with_own_type).filter(|node| !former_replicas.contains(node));
    selected.chain(described).filter(|node| !members.contains_key(node)).collect()
}

fn unknown_node(input: &CheckInput<'_>, node: &NodeName) -> Reason {
    let names: Vec<&str> = input.survey.members.keys().map(NodeName::as_str).collect();
    let absences = &input.observed.watch.survey_details().absences;
    let was_a_member =
        absences.former_replicas.contains(node) || absences.missing.iter().any(|missing| missing.name == *node);
    let is_part_of_a_name = names.iter().flat_map(|name| name.split(',')).any(|part| part.trim() == node.as_str());

    let mut reason = failed_check(Code::UNKNOWN_NODE, node.to_string());
    reason.wanted = format!("one of {}", names.join(", "));
    if was_a_member {
        reason.remedy = format!("{node} is no longer a member; restore it{}", replicas::or_leave_them_out(input));
    } else if is_part_of_a_name {
        reason.remedy = r"quote the node's name, and write the comma in it as \,".into();
    }
    reason
}

fn refused(reason: &Reason) -> PlannedCheck {
    PlannedCheck {
        code: reason.code.clone(),
        found: reason.found.clone(),
        outcome: Some(CheckOutcome::Failed),
        severity: Some(Severity::Refuse),
        wanted: Some(reason.wanted.clone()),
        remedy: Some(reason.remedy.clone()),
        ..PlannedCheck::default()
    }
}

/// Whether the check's result refuses the request.
fn refuses(check: &PlannedCheck) -> bool {
    check.outcome == Some(CheckOutcome::Failed) && check.severity == Some(Severity::Refuse) && check.waived_by.is_none()
}

fn as_reason(check: &PlannedCheck) -> Option<Reason> {
    refuses(check).then(|| Reason {
        code: check.code.clone(),
        found: check.found.clone(),
        wanted: check.wanted.clone().unwrap_or_default(),
        remedy: check.remedy.clone().unwrap_or_default(),
    })
}

fn waive(check: &mut PlannedCheck, waivers: &[Waiver], wall: jiff::Timestamp) {
    if check.outcome == Some(CheckOutcome::Passed) {
        return;
    }

    // A check that is not waivable stays in force even if the stream contains a waiver for it.
    let is_waivable = catalogue::find(&check.code).is_some_and(|known| known.waivable);
    if !is_waivable {
        return;
    }

    let latest = waivers.iter().rfind(|waiver| waiver.covers(&check.code, check.node.as_ref(), wall));
    if let Some(waiver) = latest {
        check.waived_by = Some(waiver.by.clone().unwrap_or_else(|| "an unnamed operator".into()));
        check.why = waiver.why.clone();
        check.until = waiver.until;
    }
}

/// Runs one check, and adds a result for each finding that did not pass, and a single one for all that did.
fn run_check(check: &Check, input: &CheckInput<'_>, results: &mut CheckResults, missing: &mut Vec<String>) {
    // A finding that is not a definite failure never refuses. `Severity` is ordered from most to least severe.
    let at_most_a_warning = check.severity.max(Severity::Warn);

    let mut passed: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
    for (node, Finding { verdict, digest_text, advice, accepted_by_tag }) in evaluate(check, input) {
        let (outcome, severity, text) = match verdict {
            CheckVerdict::NotApplicable => continue,
            CheckVerdict::Pending(what) => {
                missing.push(what);
                continue;
            }
            CheckVerdict::Passed(text) => {
                let nodes = passed.entry(text).or_default();
                if let Some(node) = node {
                    nodes.push(node);
                }
                continue;
            }
            CheckVerdict::Unknown(text) => (CheckOutcome::Unknown, at_most_a_warning, text),
            CheckVerdict::Warned(text) => (CheckOutcome::Failed, at_most_a_warning, text),
            CheckVerdict::Failed(text) => (CheckOutcome::Failed, check.severity, text),
        };

        let (wanted, mut remedy) = match advice {
            Some(advice) => (advice.wanted, advice.remedy.to_owned()),
            None => (check.wanted, remedy::of(check, input, node)),
        };
        let is_avoidable = check.is_of_updated_nodes() && node.is_some_and(|node| replicas::seems_absent(input, node));
        if severity == Severity::Refuse && is_avoidable {
            remedy += &replicas::or_leave_them_out(input);
        }

        if let Some(digest_text) = digest_text {
            results.digest_texts.insert((check.code.to_owned(), node.cloned()), digest_text);
        }
        results.checks.push(PlannedCheck {
            code: check.code.into(),
            found: if check.digested { text } else { remedy::in_region(input, &text) },
            outcome: Some(outcome),
            severity: Some(severity),
            node: node.cloned(),
            wanted: Some(wanted.into()),
            remedy: Some(remedy::in_region(input, &remedy)),
            waived_by: accepted_by_tag.map(|_| WAIVED_BY_TAG.to_owned()),
            why: accepted_by_tag.map(str::to_owned),
            ..PlannedCheck::default()
        });
    }

    if !passed.is_empty() {
        results.checks.push(PlannedCheck {
            code: check.code.into(),
            found: format_passed(&passed),
            outcome: Some(CheckOutcome::Passed),
            severity: Some(check.severity),
            ..PlannedCheck::default()
        });
    }
}

/// Evaluates a check on the cluster, or on each node that it concerns.
fn evaluate<'a>(check: &Check, input: &'a CheckInput<'_>) -> NodeFindings<'a> {
    match check.find {
        Evaluation::External => Vec::new(),
        Evaluation::Survey if input.survey.members.is_empty() => Vec::new(),
        Evaluation::Survey => vec![(None, Finding::passed(check.holds.into()))],
        Evaluation::Cluster(find) => vec![(None, find(input))],
        Evaluation::Several(find) => find(input),
        Evaluation::Member(find) => each_node(input, find, |_| true),
        Evaluation::Node(find) => each_node(input, find, |node| node.to_be_done),
        Evaluation::Changed(find) => each_node(input, find, |node| node.to_be_done && !node.new_types.is_empty()),
    }
}

/// Formats the passed results, grouping nodes that have the same text.
fn format_passed(passed: &BTreeMap<String, Vec<&NodeName>>) -> String {
    let texts = passed.iter().map(|(text, nodes)| {
        let names: Vec<&str> = nodes.iter().map(|n| n.as_str()).collect();
        if names.is_empty() { text.clone() } else { format!("{}: {text}", names.join(", ")) }
    });
    texts.collect::<Vec<_>>().join("; ")
}

fn each_node<'a>(
    input: &'a CheckInput<'_>,
    find: fn(&CheckInput<'_>, &NodeInput<'_>) -> Finding,
    keep: impl Fn(&NodeInput<'_>) -> bool,
) -> NodeFindings<'a> {
    let nodes = input.survey.members.iter().map(|(name, member)| {
        let instance = &member.instance;
        let change = input.change(name, instance, &instance.instance_type);
        let new_types: Vec<InstanceType> =
            change.return_types.into_iter().filter(|t| *t != instance.instance_type).collect();
        NodeInput { name, member, instance, to_be_done: input.updates(name, instance), new_types }
    });
    nodes.filter(keep).map(|node| (Some(node.name), find(input, &node))).collect()
}

//! Runs the preflight checks and builds the plan.

use std::collections::{BTreeMap, BTreeSet};

use super::catalogue::{self, CATALOGUE, failed_check};
use super::check::{Check, CheckInput, Evaluation, NodeInput};
use super::digest::{DigestTexts, digest};
use super::estimate::exposure;
use super::finding::{CheckVerdict, Finding};
use super::resolved::{Disruption, ResolvedSpec};
use super::waiver::Waiver;
use super::{order, remedy, replicas};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::domain::verdict::MemberVerdict;
use crate::domain::watch::Threshold;
use crate::update::event::*;
use crate::update::observed::{Observed, Survey};
use crate::update::spec::{Operation, Spec};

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

    fn into_planning(self) -> Planning {
        if !self.reasons.is_empty() {
            return Planning::Refused(self.reasons);
        }
        match self.plan {
            Some(plan) if self.missing.is_empty() => Planning::Ready(Box::new(plan), self.cluster_id),
            Some(_) | None => Planning::Incomplete(self.missing),
        }
    }
}

/// Plans a stored request for any operation.
pub(crate) fn plan_for(
    spec: &ResolvedSpec,
    request: &UpdateRequested,
    survey: &Survey,
    waivers: &[Waiver],
    observed: &Observed<'_>,
    since: Moment,
    now: Moment,
) -> Planning {
    let assess = |spec: &ResolvedSpec, request| spec.assess(request, survey, waivers, observed, since, now);
    if spec.operation().stops_the_instance() || request.plan_digest.is_none() {
        return assess(spec, request).into_planning();
    }
    // Earlier releases gave a reboot, command or scavenge the digest of a restart, so that digest is accepted too.
    let restart = Spec::new(Operation::Restart).into();
    let as_restart = assess(&restart, request);
    if as_restart.plan.is_some_and(|plan| request.plan_digest == Some(plan.digest)) {
        return assess(spec, &UpdateRequested { plan_digest: None, ..request.clone() }).into_planning();
    }
    if spec.check_digest(request).is_some() && !as_restart.missing.is_empty() && survey.reasons.is_empty() {
        return Planning::Incomplete(as_restart.missing);
    }
    assess(spec, request).into_planning()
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
        let mut missing = survey.missing.clone();
        let narrowed = self.spec().rolls_back.map(|_| {
            narrow_rollback(&check_input(self, request, survey, observed, since, now, &mut Vec::new()), waivers)
        });
        let (narrowed, left_out) = narrowed.unzip();
        let request = narrowed.as_ref().unwrap_or(request);
        let mut input = check_input(self, request, survey, observed, since, now, &mut missing);
        let mut checks = request_checks(&input);
        checks.extend(left_out.into_iter().flatten());
        let (results, digest_texts) = run_checks(|_| true, &input, waivers, &mut missing);
        checks.extend(results);
        if survey.voters.is_none() && survey.reasons.is_empty() {
            missing.push("the number of voters".into());
        }
        for member in &mut input.members {
            let is_waived_fence = |c: &&PlannedCheck| {
                c.code == reason::FENCE && c.node.as_ref() == Some(&member.node) && c.waived_by.is_some()
            };
            let left_behind = checks.iter().find(is_waived_fence).and_then(|_| survey.members.get(&member.node));
            member.stale_fence = left_behind.and_then(|m| m.instance.fence()).map(str::to_owned);
        }
        checks.sort_by_key(|c| CATALOGUE.iter().position(|known| known.code == c.code));
        let healthy_order = order::by_role(request, &input.members);
        let digest = digest(self.operation(), request, &input.members, &healthy_order, &checks, &digest_texts);
        if let Some(wanted) = request.plan_digest.as_ref().filter(|wanted| **wanted != digest && missing.is_empty()) {
            let found = format!("the plan's digest is {digest}, but the request has {wanted}");
            checks.push(refused(&failed_check(Code::PLAN_DIGEST_DIFFERS, found)));
        }
        let reasons = checks.iter().filter_map(as_reason).collect();
        let mut cluster: Vec<String> = input.members.iter().map(|m| m.address.to_string()).collect();
        cluster.sort();
        let steps = steps(&input);
        let CheckInput { members, order, .. } = input;
        let plan = survey.voters.filter(|_| !members.is_empty()).map(|voters| UpdatePlanned {
            voters,
            members,
            order,
            checks: checks.clone(),
            digest,
        });
        Assessment { checks, reasons, missing, plan, steps, cluster_id: cluster.join(",") }
    }
}

/// The request of a rollback without the replicas that are unreachable, or down and would refuse it, and a warning for each of them.
fn narrow_rollback(input: &CheckInput<'_>, waivers: &[Waiver]) -> (UpdateRequested, Vec<PlannedCheck>) {
    let (checks, _) = run_checks(Check::is_of_updated_nodes, input, waivers, &mut Vec::new());
    let mut nodes = input.request.nodes.clone().unwrap_or_else(|| input.survey.members.keys().cloned().collect());
    let mut warnings = Vec::new();
    nodes.retain(|node| {
        let refusal = checks.iter().filter(|check| check.node.as_ref() == Some(node)).find_map(as_reason);
        let Some(found) = replicas::why_left_out(input, node, refusal.as_ref().map(|r| &*r.found)) else { return true };
        let check = refused(&failed_check(Code::REPLICA_LEFT_OUT, found));
        warnings.push(PlannedCheck { severity: Some(Severity::Warn), node: Some(node.clone()), ..check });
        false
    });
    (UpdateRequested { nodes: Some(nodes), ..input.request.clone() }, warnings)
}

/// Repeats the checks that can start to fail during an update. Returns the reasons that block the next node, and the
/// observations that are still missing.
pub(crate) fn check_again_for(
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
    let (checks, _) = run_checks(|check| check.again, &input, waivers, &mut missing);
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
    let order = order::current(request, spec.spec().rolls_back.is_some(), &members, observed, now);
    CheckInput { spec, request, survey, observed, now, since, voters: survey.voters, members, order }
}

/// Runs the selected checks. A check that already failed in the survey is not run again.
fn run_checks(
    selected: fn(&Check) -> bool,
    input: &CheckInput<'_>,
    waivers: &[Waiver],
    missing: &mut Vec<String>,
) -> (Vec<PlannedCheck>, DigestTexts) {
    let mut digest_texts = DigestTexts::new();
    let surveyed = &input.survey.reasons;
    let mut checks: Vec<PlannedCheck> =
        surveyed.iter().filter(|r| catalogue::find(&r.code).is_none_or(selected)).map(refused).collect();
    let applicable = CATALOGUE.iter().filter(|c| selected(c) && c.applies.to(input.spec));
    for check in applicable.filter(|c| !surveyed.iter().any(|r| r.code == c.code)) {
        run_check(check, input, &mut checks, &mut digest_texts, missing);
    }
    checks.iter_mut().for_each(|check| waive(check, waivers, input.observed.wall));
    // Several checks can be waiting for the same observation.
    let mut seen = BTreeSet::new();
    missing.retain(|what| seen.insert(what.clone()));
    (checks, digest_texts)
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
    let mut members = Vec::new();
    for (node, m) in &survey.members {
        let own = observed.watch.node(node).and_then(|track| track.own(now));
        let mut views = observed.watch.nodes().filter_map(|(_, track)| track.fresh_view(now));
        let absences = &observed.watch.survey_details().absences;
        let entry = own.or_else(|| views.find_map(|v| v.member(&m.address))).or(absences.unresponsive.get(&m.address));
        // A member that is down is described by its peers, or else it is the voter that they have dropped.
        let is_described = entry.is_some() || absences.dropped_voter.as_ref() == Some(&m.address);
        let (instance, max_delay) = (Some(m.instance.state), observed.policy.max_replication_delay);
        let verdict = observed.watch.verdict((node, &m.address), instance, Threshold::Lasting, max_delay, now);
        if !is_described || matches!(verdict, MemberVerdict::Unknown(_)) {
            missing.push(format!("{node} has not responded"));
            continue;
        }
        let role = match entry {
            Some(entry) if entry.state == NodeState::Leader => Role::Leader,
            Some(entry) if entry.is_read_only_replica => Role::ReadOnlyReplica,
            Some(_) | None => Role::Follower,
        };
        let change = operation.change(request, node, &m.instance, &m.instance.instance_type);
        members.push(PlannedMember {
            node: node.clone(),
            address: m.address.clone(),
            role,
            instance: m.instance.id.clone(),
            zone: m.instance.zone.clone(),
            old_type: m.instance.instance_type.clone(),
            new_type: change.new_type,
            priority: entry.map_or(0, |entry| entry.priority),
            version: entry.and_then(|entry| entry.version.clone()),
            instance_state: Some(m.instance.state),
            stale_fence: None,
        });
    }
    members
}

fn steps(input: &CheckInput<'_>) -> Vec<ForetoldStep> {
    let predicted = exposure(input.survey, &input.order);
    let keeps_serving = input.spec.disruption() == Disruption::None;
    let step = |node: &NodeName| {
        let planned = input.planned(node)?;
        let instance = &input.survey.members.get(node)?.instance;
        // A node that is not running is started, even if it needs no change.
        let is_running = instance.state == InstanceState::Running;
        let already = input.change(node, instance, &planned.old_type).already.filter(|_| is_running);
        let leads = planned.role == Role::Leader && input.voters.is_some_and(|v| v.0 > 1);
        Some(ForetoldStep {
            node: node.clone(),
            elections: u32::from(leads && already.is_none()),
            out_of_service: if already.is_some() || keeps_serving { Some(0.0) } else { predicted.get(node).copied() },
            already,
        })
    };
    input.order.iter().filter_map(step).collect()
}

fn request_checks(input: &CheckInput<'_>) -> Vec<PlannedCheck> {
    let resumed = || input.request.resumes.iter().flatten();
    let left_lowered = resumed().filter(|r| r.done).filter_map(|r| {
        let (now, was) = (input.planned(&r.node)?.priority, r.original_priority?);
        let found = format!("{} is marked as done, but has priority {now} instead of its original {was}", r.node);
        let remedy = format!("set it to {was} (POST /admin/node/priority/{was}), or mark the node as not done");
        (now != was).then(|| Reason::of(Code::PRIORITY_LEFT_LOWERED, found, "the node's original priority", remedy))
    });
    let known = &input.survey.members;
    let wanted = input.request.wanted_types();
    // A retry or rollback may describe a replica that has left since. That matters only if it is selected.
    let former = &input.observed.watch.survey_details().absences.former_replicas;
    let described = resumed().map(|r| &r.node).chain(wanted.iter().filter_map(|(node, _)| node.as_ref()));
    let named = input.request.nodes.iter().flatten().chain(described.filter(|node| !former.contains(*node)));
    // Node names cannot be validated until the survey has found members.
    let unknown: BTreeSet<&NodeName> = named.filter(|node| !known.is_empty() && !known.contains_key(*node)).collect();
    let missing = &input.observed.watch.survey_details().absences.missing;
    let unknown = unknown.into_iter().take(UNKNOWN_NODES_MAX).map(|node| {
        let mut reason = failed_check(Code::UNKNOWN_NODE, node.to_string());
        reason.wanted = format!("one of {}", known.keys().map(NodeName::as_str).collect::<Vec<_>>().join(", "));
        if former.contains(node) || missing.iter().any(|missing| missing.name == *node) {
            reason.remedy = format!("{node} is no longer a member; restore it{}", replicas::or_leave_them_out(input));
        } else if known.keys().any(|name| name.as_str().split(',').any(|part| part.trim() == node.as_str())) {
            reason.remedy = r"quote the node's name, and write the comma in it as \,".into();
        }
        reason
    });
    left_lowered.chain(unknown).map(|reason| refused(&reason)).collect()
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

fn as_reason(check: &PlannedCheck) -> Option<Reason> {
    let refuses = check.outcome == Some(CheckOutcome::Failed)
        && check.severity == Some(Severity::Refuse)
        && check.waived_by.is_none();
    let (wanted, remedy) = (check.wanted.clone().unwrap_or_default(), check.remedy.clone().unwrap_or_default());
    refuses.then(|| Reason { code: check.code.clone(), found: check.found.clone(), wanted, remedy })
}

fn waive(check: &mut PlannedCheck, waivers: &[Waiver], wall: jiff::Timestamp) {
    if check.outcome == Some(CheckOutcome::Passed) {
        return;
    }
    // A check that is not waivable stays in force even if the stream contains a waiver for it.
    let waivable = catalogue::find(&check.code).is_some_and(|c| c.waivable);
    let mut covering = waivers.iter().filter(|w| w.covers(&check.code, check.node.as_ref(), wall));
    if let Some(waiver) = covering.next_back().filter(|_| waivable) {
        check.waived_by = Some(waiver.by.clone().unwrap_or_else(|| "an unnamed operator".into()));
        check.why = waiver.why.clone();
        check.until = waiver.until;
    }
}

/// Runs one check, on the cluster or on each node.
fn run_check(
    check: &Check,
    input: &CheckInput<'_>,
    into: &mut Vec<PlannedCheck>,
    digest_texts: &mut DigestTexts,
    missing: &mut Vec<String>,
) {
    let found: Vec<(Option<&NodeName>, Finding)> = match check.find {
        Evaluation::External => return,
        Evaluation::Survey if input.survey.members.is_empty() => return,
        Evaluation::Survey => vec![(None, Finding::passed(check.holds.into()))],
        Evaluation::Cluster(find) => vec![(None, find(input))],
        Evaluation::Several(find) => find(input),
        Evaluation::Member(find) => each_node(input, find, |_| true),
        Evaluation::Node(find) => each_node(input, find, |n| n.to_be_done),
        Evaluation::Changed(find) => each_node(input, find, |n| n.to_be_done && !n.new_types.is_empty()),
    };
    let mut passed: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
    for (node, Finding { verdict, digest_text, advice }) in found {
        let (outcome, severity, text) = match verdict {
            CheckVerdict::NotApplicable => continue,
            CheckVerdict::Pending(what) => {
                missing.push(what);
                continue;
            }
            CheckVerdict::Passed(text) => {
                passed.entry(text).or_default().extend(node);
                continue;
            }
            CheckVerdict::Unknown(text) => (CheckOutcome::Unknown, check.severity.max(Severity::Warn), text),
            CheckVerdict::Warned(text) => (CheckOutcome::Failed, check.severity.max(Severity::Warn), text),
            CheckVerdict::Failed(text) => (CheckOutcome::Failed, check.severity, text),
        };
        let mut remedy = advice.map_or_else(|| remedy::of(check, input, node), |(_, remedy)| remedy.to_owned());
        let is_avoidable = check.is_of_updated_nodes() && node.is_some_and(|node| replicas::seems_absent(input, node));
        if severity == Severity::Refuse && is_avoidable {
            remedy += &replicas::or_leave_them_out(input);
        }
        digest_texts.extend(digest_text.map(|text| ((check.code.to_owned(), node.cloned()), text)));
        into.push(PlannedCheck {
            code: check.code.into(),
            found: if check.digested { text } else { remedy::in_region(input, &text) },
            outcome: Some(outcome),
            severity: Some(severity),
            node: node.cloned(),
            wanted: Some(advice.map_or(check.wanted, |(wanted, _)| wanted).into()),
            remedy: Some(remedy::in_region(input, &remedy)),
            ..PlannedCheck::default()
        });
    }
    if !passed.is_empty() {
        into.push(PlannedCheck {
            code: check.code.into(),
            found: format_passed(&passed),
            outcome: Some(CheckOutcome::Passed),
            severity: Some(check.severity),
            ..PlannedCheck::default()
        });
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
) -> Vec<(Option<&'a NodeName>, Finding)> {
    let nodes = input.survey.members.iter().map(|(name, member)| {
        let instance = &member.instance;
        let change = input.change(name, instance, &instance.instance_type);
        let new_types: Vec<InstanceType> =
            change.return_types.into_iter().filter(|t| *t != instance.instance_type).collect();
        NodeInput { name, member, instance, to_be_done: input.updates(name, instance), new_types }
    });
    nodes.filter(keep).map(|node| (Some(node.name), find(input, &node))).collect()
}

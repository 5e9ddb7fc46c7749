//! A plan before anything is done: whether it can begin, what speaks against it, and the steps in order.

mod operation_plan;

use std::fmt;

use serde::Serialize;

pub use self::operation_plan::{OperationPlan, PlannedFreeze};
use super::{columns, plain, short_seconds};
use crate::domain::ids::{Address, ClusterName, InstanceId, InstanceType, NodeName};
use crate::domain::words::counted;
use crate::update::event::{CheckOutcome, PlannedCheck, Reason, Role, Severity, UpdateRequested};
use crate::update::plan::{Assessment, find as catalogued};
use crate::update::state::FROZEN;
use crate::update::strategy::Strategy;
use crate::update::window;

/// When the first node can be taken, where that is not at once: what a request says of its window, or of the time at which it begins.
pub fn not_yet(request: &UpdateRequested, now: jiff::Timestamp) -> Option<String> {
    let earliest = request.not_before.map_or(now, |at| at.max(now));
    match &request.window {
        Some(window) if !window::is_open(window, earliest) => {
            let at = window::next_opening(window, earliest)?;
            Some(format!("no node is stopped before its window opens: {}", window::in_words(&at, now)))
        }
        _ if earliest > now => {
            let at = earliest.to_zoned(jiff::tz::TimeZone::UTC);
            Some(format!("it begins {}", window::in_words(&at, now)))
        }
        _ => None,
    }
}

/// One node, in the order in which they will be done.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedStep {
    /// The node.
    pub node: NodeName,
    /// Its role now.
    pub role: Role,
    /// Its instance.
    pub instance: InstanceId,
    /// Where it listens.
    pub address: Address,
    /// Its zone.
    pub zone: Option<String>,
    /// Its type now.
    pub from_type: InstanceType,
    /// Its type afterwards.
    pub to_type: InstanceType,
    /// Elections it will cause.
    pub elections: u32,
    /// Predicted time out of service, seconds; absent where nothing is known to predict it from.
    pub out_of_service_seconds: Option<f64>,
    /// Why nothing is to be done to it, if so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub already: Option<String>,
}

/// A plan, for people and scripts.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanView {
    /// `ready`, `readyWithWarnings` or `refused`.
    pub verdict: &'static str,
    /// The cluster.
    pub cluster: ClusterName,
    /// What is done to each node.
    pub strategy: Strategy,
    /// The wanted type.
    pub target_instance_type: Option<InstanceType>,
    /// Digest of the plan; absent where there is none.
    pub digest: Option<String>,
    /// Voting nodes.
    pub voters: Option<u32>,
    /// The steps, in order.
    pub steps: Vec<PlannedStep>,
    /// Elections in all.
    pub elections: u32,
    /// Predicted time with one node less, seconds; absent where nothing is known to predict it from.
    pub exposure_seconds: Option<f64>,
    /// Why it is refused.
    pub reasons: Vec<Reason>,
    /// Every check, as it would be stored.
    pub checks: Vec<PlannedCheck>,
}

impl PlanView {
    /// The plan that an assessment amounts to. `refused`: what speaks against the request beside it.
    pub fn of(request: &UpdateRequested, found: &Assessment, refused: Vec<Reason>) -> Self {
        let mut reasons = refused;
        reasons.extend(found.reasons.iter().cloned());
        if found.reasons.is_empty() && !found.missing.is_empty() {
            reasons.push(Reason {
                code: "clusterNotObservable".into(),
                found: found.missing.join(", "),
                wanted: "an answer from every expected member and its instance".into(),
                remedy: "mend the cluster, or the way to it, and ask again".into(),
            });
        }
        let verdict = match (reasons.is_empty(), found.warnings().next().is_none()) {
            (false, _) => "refused",
            (true, false) => "readyWithWarnings",
            (true, true) => "ready",
        };
        let steps: Vec<PlannedStep> = steps(found);
        let exposure = steps.iter().map(|s| s.out_of_service_seconds).sum::<Option<f64>>();
        Self {
            verdict,
            cluster: request.cluster.clone(),
            strategy: request.strategy,
            target_instance_type: request.target_instance_type.clone(),
            digest: found.plan.as_ref().filter(|_| found.missing.is_empty()).map(|p| p.digest.clone()),
            voters: found.plan.as_ref().map(|p| p.voters.0),
            elections: steps.iter().map(|s| s.elections).sum(),
            exposure_seconds: exposure.filter(|_| !steps.is_empty()),
            steps,
            reasons,
            checks: found.checks.clone(),
        }
    }
}

fn steps(found: &Assessment) -> Vec<PlannedStep> {
    let member = |node: &NodeName| found.plan.iter().flat_map(|p| &p.members).find(|m| &m.node == node);
    let step = |s: &crate::update::plan::ForetoldStep| {
        let m = member(&s.node)?;
        Some(PlannedStep {
            node: m.node.clone(),
            role: m.role,
            instance: m.instance.clone(),
            address: m.address.clone(),
            zone: m.zone.clone(),
            from_type: m.old_type.clone(),
            to_type: m.new_type.clone(),
            elections: s.elections,
            out_of_service_seconds: s.out_of_service,
            already: s.already.clone(),
        })
    };
    found.steps.iter().filter_map(step).collect()
}

/// What a check that passed says is so.
fn holds(check: &PlannedCheck) -> String {
    let found = counted(&check.found);
    match catalogued(&check.code) {
        Some(known) if known.holds == found => found,
        Some(known) => format!("{}: {found}", known.holds),
        None => format!("{}: {found}", check.code),
    }
}

/// How a check is told; the first are told first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tone {
    Refused,
    Warning,
    Waived,
    Note,
    Passed,
}

impl Tone {
    fn of(check: &PlannedCheck) -> Self {
        let passed = check.outcome.is_none_or(|o| o == CheckOutcome::Passed);
        match (passed, check.waived_by.is_some(), check.severity) {
            (true, _, _) => Self::Passed,
            (false, true, _) => Self::Waived,
            (false, false, Some(Severity::Refuse)) => Self::Refused,
            (false, false, Some(Severity::Warn) | None) => Self::Warning,
            (false, false, Some(Severity::Info)) => Self::Note,
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Refused => "REFUSED",
            Self::Warning => "warning",
            Self::Waived => "WAIVED",
            Self::Note => "note",
            Self::Passed => "passed",
        }
    }
}

/// Tells for how long nodes are out of service, which stands below the steps.
const EXPOSURE: &str = "exposure";

/// Whether two checks are told as one: the same is wrong with several nodes.
fn are_alike(a: &&PlannedCheck, b: &&PlannedCheck) -> bool {
    let said = |c: &PlannedCheck| (Tone::of(c), c.code.clone(), c.remedy.clone(), c.waived_by.clone(), c.why.clone());
    Tone::of(a) != Tone::Passed && said(a) == said(b)
}

/// What was found, once for all nodes of which the same is said.
fn found_of(alike: &[&PlannedCheck]) -> Vec<String> {
    let mut told: Vec<(String, Vec<&str>)> = Vec::new();
    for check in alike {
        let unknown = if check.outcome == Some(CheckOutcome::Unknown) { "unknown: " } else { "" };
        let found = format!("{unknown}{}", counted(&check.found));
        let node = check.node.as_ref().map(NodeName::as_str).filter(|node| !check.found.contains(node));
        match told.iter_mut().find(|(known, _)| *known == found) {
            Some((_, nodes)) => nodes.extend(node),
            None => told.push((found, node.into_iter().collect())),
        }
    }
    let line = |(found, nodes): (String, Vec<&str>)| {
        if nodes.is_empty() { found } else { format!("{}: {found}", nodes.join(", ")) }
    };
    told.into_iter().map(line).collect()
}

/// What the text of a plan takes from its operation.
struct Wording {
    /// The update, as the subject of the headline.
    update: String,
    /// Whether no node goes out of service.
    keeps_serving: bool,
    /// Lines below the steps.
    details: Vec<String>,
}

impl PlanView {
    /// The plan for people: whether the update can begin, what speaks against it and what to do about that, the steps, and what they cost.
    /// `verbose`: every check as well, with what it wants.
    pub fn text(&self, verbose: bool) -> String {
        self.worded(&Wording { update: self.update(), keeps_serving: false, details: Vec::new() }, verbose)
    }

    fn worded(&self, wording: &Wording, verbose: bool) -> String {
        let mut lines = vec![self.headline(&wording.update)];
        lines.extend(self.objections(verbose));
        // Where it would be refused, what it would do is of no use yet.
        if !self.steps.is_empty() && (verbose || self.verdict != "refused" || self.only_waits()) {
            lines.push(String::new());
            lines.extend(columns(&self.table(wording, verbose)).lines().map(str::to_owned));
            lines.extend(wording.details.iter().cloned().chain(self.costs(wording)).filter(|_| self.has_work()));
        }
        if let Some(digest) = self.digest.as_ref().filter(|_| verbose) {
            lines.push(format!("digest: {digest}"));
        }
        lines.join("\n") + "\n"
    }

    /// Whether anything would be done to any node.
    pub fn has_work(&self) -> bool {
        self.steps.is_empty() || self.steps.iter().any(|s| s.already.is_none())
    }

    /// Whether nothing but a freeze speaks against it.
    fn only_waits(&self) -> bool {
        matches!(self.reasons.as_slice(), [only] if only.code == FROZEN)
    }

    /// A resize or a restart, as the subject of a sentence.
    fn update(&self) -> String {
        match (self.strategy, &self.target_instance_type) {
            (Strategy::Ec2InstanceRestart, _) => format!("a restart of {}", self.cluster),
            (Strategy::Ec2InstanceTypeUpdate, Some(wanted)) => format!("an update of {} to {wanted}", self.cluster),
            (Strategy::Ec2InstanceTypeUpdate, None) => format!("an update of {}", self.cluster),
        }
    }

    fn headline(&self, update: &str) -> String {
        let idle = if self.has_work() { "" } else { ", and has nothing to do" };
        plain(&match self.verdict {
            "refused" if self.only_waits() => format!("NOT READY: {update} would wait, because the cluster is frozen"),
            "refused" => format!("NOT READY: {update} would be refused"),
            "ready" => format!("READY: {update} can begin{idle}"),
            _ => format!("READY, with warnings: {update} can begin{idle}"),
        })
    }

    fn objections(&self, verbose: bool) -> Vec<String> {
        let mut lines = Vec::new();
        let mut say = |tone: Tone, found: &[String], beneath: Vec<String>| {
            let mut word = tone.word();
            for text in found.iter().chain(&beneath) {
                lines.push(format!("{word:<7}  {}", plain(text)));
                word = "";
            }
        };
        for r in self.reasons.iter().filter(|r| !self.checks.iter().any(|c| c.code == r.code)) {
            let beneath = vec![format!("needed: {}", r.wanted), format!("to do: {}", r.remedy)];
            say(Tone::Refused, &[format!("{}: {}", r.code, counted(&r.found))], beneath);
        }
        // Much cannot be asked once something refuses, such as what a type has that does not exist: it is told when that is mended.
        let is_moot = |c: &PlannedCheck| {
            self.verdict == "refused"
                && !self.only_waits()
                && c.outcome == Some(CheckOutcome::Unknown)
                && c.waived_by.is_none()
        };
        let told = |c: &&PlannedCheck| verbose || !(Tone::of(c) == Tone::Passed || c.code == EXPOSURE || is_moot(c));
        let mut checks: Vec<&PlannedCheck> = self.checks.iter().filter(told).collect();
        checks.sort_by_key(|c| Tone::of(c));
        for alike in checks.chunk_by(are_alike) {
            let Some(first) = alike.first() else { continue };
            let tone = Tone::of(first);
            if tone == Tone::Passed {
                say(tone, &[holds(first)], Vec::new());
                continue;
            }
            let mut found = found_of(alike);
            if let Some(text) = found.first_mut() {
                *text = format!("{}: {text}", first.code);
            }
            let mut beneath = Vec::new();
            if let Some(by) = &first.waived_by {
                let until = first.until.map(|at| format!(", until {at}")).unwrap_or_default();
                let why = first.why.as_deref().unwrap_or("no reason given");
                beneath.push(format!("waived by {by}: {why}{until}"));
            } else {
                let wanted = first.wanted.iter().filter(|_| verbose || tone == Tone::Refused);
                beneath.extend(wanted.map(|wanted| format!("needed: {wanted}")));
                beneath.extend(first.remedy.iter().map(|remedy| format!("to do: {remedy}")));
            }
            say(tone, &found, beneath);
        }
        let moot = |c: &&PlannedCheck| !verbose && is_moot(c) && c.severity != Some(Severity::Info);
        let mut codes: Vec<&str> = self.checks.iter().filter(moot).map(|c| c.code.as_str()).collect();
        codes.dedup();
        if !codes.is_empty() {
            lines.push(format!("not checked yet: {}", plain(&codes.join(", "))));
        }
        lines
    }

    fn table(&self, wording: &Wording, verbose: bool) -> Vec<Vec<String>> {
        let titles = ["STEP", "NODE", "ROLE", "INSTANCE", "TYPE", "OUT OF SERVICE"].into_iter();
        let more = ["ELECTIONS", "ZONE", "ADDRESS"].into_iter().filter(|_| verbose);
        let mut rows = vec![titles.chain(more).map(str::to_owned).collect::<Vec<_>>()];
        for (n, s) in self.steps.iter().enumerate() {
            let types = match &s.already {
                Some(why) if verbose => format!("{} ({why})", s.from_type),
                Some(_) => s.from_type.to_string(),
                None if s.from_type == s.to_type => s.from_type.to_string(),
                None => format!("{} → {}", s.from_type, s.to_type),
            };
            let mut row = vec![
                (n + 1).to_string(),
                s.node.to_string(),
                s.role.to_string(),
                s.instance.to_string(),
                types,
                match &s.already {
                    Some(_) => "stays as it is".into(),
                    None if wording.keeps_serving => "no".into(),
                    None => about(s.out_of_service_seconds),
                },
            ];
            if verbose {
                let zone = s.zone.clone().unwrap_or_else(|| "?".into());
                row.extend([s.elections.to_string(), zone, s.address.to_string()]);
            }
            rows.push(row);
        }
        rows
    }

    /// Elections, and the time with one node less.
    fn costs(&self, wording: &Wording) -> [String; 2] {
        let elections = match self.elections {
            0 => "none".to_owned(),
            n => format!("{n}; each stops writes for a second or two"),
        };
        if wording.keeps_serving {
            return [format!("elections: {elections}"), "every node stays in service".into()];
        }
        let unknown = self.checks.iter().find(|c| c.code == EXPOSURE && c.outcome == Some(CheckOutcome::Unknown));
        let why = unknown.map(|c| format!(": {}", plain(&c.found))).unwrap_or_default();
        let short =
            self.exposure_seconds.map_or_else(|| format!("unknown{why}"), |s| format!("{} in all", about(Some(s))));
        [format!("elections: {elections}"), format!("one node out of service at a time: {short}")]
    }
}

fn about(seconds: Option<f64>) -> String {
    seconds.map_or_else(|| "unknown".into(), |s| format!("about {}", short_seconds(s)))
}

impl fmt::Display for PlanView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(false))
    }
}

#[cfg(test)]
mod tests {
    use super::super::stories::request;
    use super::*;
    use crate::update::event::Window;

    fn check(code: &str, outcome: CheckOutcome, severity: Severity) -> PlannedCheck {
        let (wanted, remedy) = (Some("better".into()), Some("mend it".into()));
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
    fn the_verdict_comes_first_then_what_is_wrong_with_its_remedy() {
        let mut waived = check("stopProtection", CheckOutcome::Failed, Severity::Refuse);
        (waived.waived_by, waived.why) = (Some("ada".into()), Some("lifted at noon".into()));
        let mut surveyed = check("oneInstanceTwoNodes", CheckOutcome::Passed, Severity::Refuse);
        surveyed.found = "no instance for two members".into();
        let of = |node: &str, found: &str| PlannedCheck {
            node: Some(node.into()),
            found: found.into(),
            ..check("creditsLost", CheckOutcome::Failed, Severity::Warn)
        };
        let checks = vec![
            check("ownMachine", CheckOutcome::Passed, Severity::Refuse),
            surveyed,
            check("restartPolicy", CheckOutcome::Unknown, Severity::Info),
            waived,
            check("vcpuQuota", CheckOutcome::Unknown, Severity::Warn),
            of("esdb-1", "t2"),
            of("esdb-2", "t2"),
            of("esdb-3", "esdb-3 is t2"),
        ];
        let view = PlanView::of(&request(), &found(checks.clone()), vec![]);
        assert_eq!(
            view.to_string(),
            "\
READY, with warnings: an update of prod to m6i.xlarge can begin
warning  vcpuQuota: unknown: x
         to do: mend it
warning  creditsLost: esdb-1, esdb-2: t2
         esdb-3 is t2
         to do: mend it
WAIVED   stopProtection: x
         waived by ada: lifted at noon
note     restartPolicy: unknown: x
         to do: mend it
"
        );
        let all = view.text(true);
        for line in [
            "passed   not the worker's own machine: x",
            "passed   no instance for two members",
            "         needed: better",
        ] {
            assert!(all.lines().any(|l| l == line), "{line} in {all}");
        }
        // Once something refuses, what could not be asked is named and no more.
        let refused =
            [check("spotInstance", CheckOutcome::Failed, Severity::Refuse)].into_iter().chain(checks).collect();
        let reason = |code: &str| Reason {
            code: code.into(),
            found: "x".into(),
            wanted: "better".into(),
            remedy: "mend it".into(),
        };
        let reasons = vec![reason("spotInstance")];
        let view = PlanView::of(&request(), &Assessment { reasons, ..found(refused) }, vec![]);
        let text = view.to_string();
        let begins = "NOT READY: an update of prod to m6i.xlarge would be refused\nREFUSED  spotInstance: x\n         needed: better\n         to do: mend it\n";
        assert!(text.starts_with(begins), "{text}");
        assert!(text.ends_with("not checked yet: vcpuQuota\n") && !text.contains("restartPolicy"), "{text}");
    }

    #[test]
    fn when_it_begins_is_told_as_a_moment_where_that_is_not_now() {
        let now: jiff::Timestamp = "2026-12-21T12:00:00Z".parse().unwrap();
        let window = |cron: &str| Some(Window { cron: cron.into(), minutes: 180, time_zone: "Europe/Madrid".into() });
        let at = |text: &str| Some(text.parse::<jiff::Timestamp>().unwrap());
        let opens = |when: &str| Some(format!("no node is stopped before its window opens: {when}"));
        let rows = [
            (None, None, None),
            (window("0 * * * *"), None, None),
            (None, at("2026-12-21T11:00:00Z"), None),
            (None, at("2026-12-22T02:00:00Z"), Some("it begins Tue 22 Dec 02:00 (UTC), in 14 hours".to_owned())),
            (window("0 2 * * SAT"), None, opens("Sat 26 Dec 02:00 (Europe/Madrid), in 5 days")),
            (
                window("0 2 * * SAT"),
                at("2026-12-27T00:00:00Z"),
                opens("Sat 2 Jan 2027 02:00 (Europe/Madrid), in 12 days"),
            ),
        ];
        for (window, not_before, told) in rows {
            assert_eq!(not_yet(&UpdateRequested { window, not_before, ..request() }, now), told);
        }
    }

    /// Plans are told apart by what was found.
    #[test]
    fn one_voter_is_told_as_one_and_the_data_stay_as_they_are() {
        let few = check("tooFewVoters", CheckOutcome::Failed, Severity::Refuse);
        let view = PlanView::of(&request(), &found(vec![PlannedCheck { found: "1 voters".into(), ..few }]), vec![]);
        assert!(view.to_string().contains("REFUSED  tooFewVoters: 1 voter\n"), "{view}");
        assert_eq!(view.checks[0].found, "1 voters");
    }

    #[test]
    fn verdicts() {
        let passed = || vec![check("ownMachine", CheckOutcome::Passed, Severity::Refuse)];
        let warned = vec![check("vcpuQuota", CheckOutcome::Unknown, Severity::Warn)];
        assert_eq!(PlanView::of(&request(), &found(passed()), vec![]).verdict, "ready");
        assert_eq!(PlanView::of(&request(), &found(warned), vec![]).verdict, "readyWithWarnings");
        let unseen = Assessment { missing: vec!["esdb-1 has not answered".into()], ..found(passed()) };
        let view = PlanView::of(&request(), &unseen, vec![]);
        assert_eq!((view.verdict, view.reasons[0].code.as_str()), ("refused", "clusterNotObservable"));
        assert!(view.to_string().contains("\nREFUSED  clusterNotObservable: esdb-1 has not answered\n"));
        let reason = |code: &str| Reason { code: code.into(), ..view.reasons[0].clone() };
        let codes: Vec<String> = PlanView::of(&request(), &unseen, vec![reason("clusterBusy")])
            .reasons
            .into_iter()
            .map(|r| r.code)
            .collect();
        assert_eq!(codes, ["clusterBusy", "clusterNotObservable"], "the one does not hide the other");
    }
}

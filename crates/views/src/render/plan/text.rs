//! A plan's screens: the headline, the steps and their impact.

use std::collections::BTreeMap;

use super::PlanVerdict;
use super::checks::CheckStatus;
use super::fact::Fact;
use super::findings::passed_line;
use super::{PlanView, PlannedStep};
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::domain::reason::AWS_ACCOUNT_DIFFERS;
use crate::event::{CheckOutcome, Operation, PlannedCheck};
use crate::text::operation::{preposition, with_arguments};
use crate::text::screen::{Form, Screen, Text, node_lines};
use crate::text::{plain, role_word, short_seconds};
use esdb_rollout_core::plan::{Disruption, NO_HISTORY};

/// What a terminal shows if a node gets a smaller type.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The resources that each node uses now.
    pub by_node: BTreeMap<NodeName, String>,
    /// The resources of the target types.
    pub capacity: Option<String>,
}

impl PlanView {
    /// Formats the verdict, the findings with their remedies, the steps and their impact. With `verbose`, also shows
    /// every check and its requirement.
    pub(crate) fn render(&self, verbose: bool) -> Screen {
        let mut screen = Screen::of_lines([self.headline()]);
        screen.push_all(self.finding_lines(verbose, Form::Full));

        if self.shows_steps(verbose) {
            screen.push("");
            screen
                .push_all(self.aws_account_fact().into_iter().chain(self.superseded_fact()).map(|fact| fact.sentence));
            screen.append(self.table(verbose));
            if self.has_work() {
                screen.push_all(self.details(verbose).into_iter().map(|fact| fact.sentence));
                screen.push_all(self.impact(verbose).map(|fact| fact.sentence));
            }
        }

        if verbose && let Some(digest) = &self.digest {
            screen.push(format!("digest: {digest}"));
        }
        screen
    }

    /// The same for a terminal, where the findings and their remedies come last.
    pub(crate) fn render_short(&self, headline: Text, usage: &Usage) -> Screen {
        let mut screen = Screen::of_lines([headline]);
        let findings = self.finding_lines(false, Form::Short);
        if self.shows_steps(false) {
            let facts = self.short_facts(usage);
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
    fn short_facts(&self, usage: &Usage) -> Vec<Fact> {
        let mut facts = Vec::from_iter(self.superseded_fact());
        if let Some(account) = self.aws_account_fact() {
            facts.push(account);
        }
        if let Some(capacity) = &usage.capacity {
            facts.push(Fact::option("New size", capacity));
        }
        if self.has_work() {
            facts.extend(self.details(false));
            if !self.is_refused() {
                facts.extend(self.impact(false));
            }
        }
        facts
    }

    /// The update, as the subject of the headline.
    fn subject(&self) -> String {
        let operation = self.spec.operation();
        let article = if matches!(operation, Operation::Run(_)) { "" } else { "a " };
        let target = match &self.target_instance_type {
            Some(target) if *operation == Operation::Resize => format!(" to {target}"),
            _ => String::new(),
        };
        format!("{article}{} {} {}{target}", with_arguments(operation), preposition(operation), self.cluster)
    }

    /// The steps of a refused plan are not useful yet.
    fn shows_steps(&self, verbose: bool) -> bool {
        !self.steps.is_empty() && (verbose || !self.needs_a_fix())
    }

    fn superseded_fact(&self) -> Option<Fact> {
        Some(Fact::option("Cancels", self.superseded.as_ref()?))
    }

    fn aws_account_fact(&self) -> Option<Fact> {
        let is_account = |c: &&PlannedCheck| c.code == AWS_ACCOUNT_DIFFERS && CheckStatus::of(c) == CheckStatus::Passed;
        let check = self.checks.iter().find(is_account)?;
        Some(Fact::new("AWS account", &check.found, &passed_line(check)))
    }

    pub(super) fn headline(&self) -> String {
        let Self { is_strict, awaited_node, .. } = self;
        let update = self.subject();
        let outlook = if !self.has_work() {
            "would change nothing: no node needs updating".to_owned()
        } else if self.is_booked {
            "can be booked, and is planned again when it starts".to_owned()
        } else if let Some(node) = awaited_node {
            format!("would wait until {node} is back")
        } else {
            "can start".to_owned()
        };

        plain(&match self.verdict {
            PlanVerdict::Refused if self.only_frozen() => {
                format!("NOT READY: {update} would wait, because the cluster is frozen")
            }
            PlanVerdict::Refused if self.only_lacks_node_access() => {
                format!(
                    "INCOMPLETE: this login cannot run {update}, or all of its checks; a standing worker has its own"
                )
            }
            PlanVerdict::Refused => format!("NOT READY: {update} would be rejected"),
            PlanVerdict::Ready => format!("READY: {update} {outlook}"),
            _ if *is_strict => format!("NOT READY: {update} has warnings, and --strict accepts none"),
            _ => format!("READY, with warnings: {update} {outlook}"),
        })
    }

    /// The steps for a terminal, without the instances.
    fn step_lines(&self, usage: &Usage) -> Screen {
        let mut rows = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            rows.push(vec![
                (index + 1).to_string(),
                step.node.to_string(),
                role_word(step.role).to_owned(),
                step.change(false),
                usage.by_node.get(&step.node).cloned().unwrap_or_default(),
            ]);
        }
        Screen::of_lines(node_lines(&rows))
    }

    fn table(&self, verbose: bool) -> Screen {
        let changed = if self.spec.expected_version().is_some() { "VERSION" } else { "TYPE" };
        let mut titles = vec!["STEP", "NODE", "ROLE", "INSTANCE", changed];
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
                step.change(verbose),
            ];
            if verbose {
                let out_of_service = match &step.already {
                    Some(_) => "skipped".into(),
                    None if self.spec.disruption() == Disruption::None => "no".into(),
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
    pub(super) fn impact(&self, verbose: bool) -> impl Iterator<Item = Fact> {
        let elections = self.write_pauses(verbose);
        let out_of_service = self.time_out_of_service(verbose);
        elections.into_iter().chain(out_of_service).chain(self.notes.clone())
    }

    fn write_pauses(&self, verbose: bool) -> Option<Fact> {
        if self.spec.spec().canary.is_some() {
            return Some(super::canary::planned_elections());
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

    fn time_out_of_service(&self, verbose: bool) -> Option<Fact> {
        let nodes = |text: &str, sentence: &str| Some(Fact::new("Nodes", text, sentence));
        if self.spec.disruption() == Disruption::None {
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

impl PlannedStep {
    /// The node's server version before and after an upgrade, or else its type.
    fn change(&self, verbose: bool) -> String {
        let (from, to) = match &self.to_version {
            Some(version) => (self.from_version.as_deref().unwrap_or("unknown"), version.as_str()),
            None => (self.from_type.as_str(), self.to_type.as_str()),
        };
        plain(&match &self.already {
            Some(why) if verbose => format!("{from} ({why})"),
            Some(_) => format!("{from} (skipped)"),
            None if from == to => from.to_owned(),
            None => format!("{from} → {to}"),
        })
    }
}

fn approximate_duration(seconds: Option<f64>) -> String {
    seconds.map_or_else(|| "unknown".into(), |s| format!("about {}", short_seconds(s)))
}

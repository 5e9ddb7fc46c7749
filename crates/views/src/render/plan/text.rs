//! A plan's screens: the headline, the steps and their impact.

use std::collections::BTreeMap;

use super::PlanVerdict;
use super::checks::CheckStatus;
use super::fact::labelled;
use super::{PlanView, PlannedStep};
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::domain::reason::AWS_ACCOUNT_DIFFERS;
use crate::event::{CheckOutcome, Operation, PlannedCheck};
use crate::text;
use crate::text::line::{Text, Tone};
use crate::text::operation::{preposition, with_arguments};
use crate::text::screen::{Screen, aligned};
use crate::text::{role_word, short_seconds};
use esdb_rollout_core::plan::{Disruption, NO_HISTORY};

/// What a plan shows if a node gets a smaller type.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The resources that each node uses now.
    pub by_node: BTreeMap<NodeName, String>,
    /// The resources of the target types.
    pub capacity: Option<String>,
}

/// What a plan's screen shows beyond the verdict, the steps, their impact and the findings.
#[derive(Clone, Debug, Default)]
pub struct Detail {
    /// Every check and its requirement, and a table of the steps.
    pub verbose: bool,
    /// A terminal leaves the instances out.
    pub is_brief: bool,
    pub usage: Usage,
}

impl PlanView {
    /// The findings and their remedies come last.
    pub(super) fn render(&self, headline: Text, detail: &Detail) -> Screen {
        let mut screen = Screen::from(headline);
        let findings = self.finding_lines(detail.verbose);
        if self.shows_steps(detail.verbose) {
            let facts = self.facts(detail);
            screen.push("");
            screen.append(self.step_lines(detail));
            if !facts.is_empty() {
                screen.push("");
            }
            screen.push_all(facts);
            if !findings.is_empty() {
                screen.push("");
            }
        }
        screen.push_all(findings);
        screen
    }

    /// The labelled lines below the steps.
    fn facts(&self, Detail { verbose, usage, .. }: &Detail) -> Vec<Text> {
        let mut facts = Vec::from_iter(self.superseded.as_ref().map(|update| labelled("Cancels", update)));
        facts.extend(self.aws_account());
        facts.extend(usage.capacity.as_ref().map(|capacity| labelled("New size", capacity)));
        if self.has_work() {
            facts.extend(self.details(*verbose));
            facts.extend(self.write_pauses(*verbose));
            facts.extend(self.time_out_of_service(*verbose));
            facts.extend(self.notes.iter().map(|note| note.labelled.clone()));
        }
        if *verbose && let Some(digest) = &self.digest {
            facts.push(labelled("Digest", digest));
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

    fn aws_account(&self) -> Option<Text> {
        let is_account = |c: &&PlannedCheck| c.code == AWS_ACCOUNT_DIFFERS && CheckStatus::of(c) == CheckStatus::Passed;
        let check = self.checks.iter().find(is_account)?;
        Some(labelled("AWS account", &check.found))
    }

    pub(super) fn headline(&self) -> Text {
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

        let not_ready = Tone::Bad.of("NOT READY");
        match self.verdict {
            PlanVerdict::Refused if self.only_frozen() => {
                text!("{}: {update} would wait, because the cluster is frozen", not_ready)
            }
            PlanVerdict::Refused if self.only_lacks_node_access() => {
                text!("INCOMPLETE: this login cannot run {update}, or all of its checks; a standing worker has its own")
            }
            PlanVerdict::Refused => text!("{}: {update} would be rejected", not_ready),
            PlanVerdict::Ready => text!("{}: {update} {outlook}", Tone::Good.of("READY")),
            _ if *is_strict => text!("{}: {update} has warnings, and --strict accepts none", not_ready),
            _ => text!("{}, with warnings: {update} {outlook}", Tone::Good.of("READY")),
        }
    }

    fn step_lines(&self, Detail { verbose, is_brief, usage }: &Detail) -> Screen {
        let mut rows = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            let instance = if *is_brief && !verbose { String::new() } else { step.instance.to_string() };
            let role = role_word(step.role).to_owned();
            let mut row = vec![(index + 1).to_string(), step.node.to_string(), role, instance, step.change(*verbose)];
            if *verbose {
                let out_of_service = match &step.already {
                    Some(_) => "skipped".into(),
                    None if self.spec.disruption() == Disruption::None => "no".into(),
                    None => approximate_duration(step.out_of_service_seconds),
                };
                let zone = step.zone.clone().unwrap_or_else(|| "?".into());
                row.extend([out_of_service, step.elections.to_string(), zone, step.address.to_string()]);
            } else {
                row.extend(usage.by_node.get(&step.node).cloned());
            }
            rows.push(Vec::from_iter(row.into_iter().map(Text::from)));
        }
        if !verbose {
            return aligned("  ", &rows).into();
        }

        let changed = if self.spec.expected_version().is_some() { "VERSION" } else { "TYPE" };
        let titles = ["STEP", "NODE", "ROLE", "INSTANCE", changed, "OUT OF SERVICE", "ELECTIONS", "ZONE", "ADDRESS"];
        Screen::of_table(&titles, rows)
    }

    fn write_pauses(&self, verbose: bool) -> Option<Text> {
        if self.spec.spec().canary.is_some() {
            return Some(super::canary::planned_elections());
        }

        let text = match self.elections {
            0 if verbose => "do not pause".to_owned(),
            0 => return None,
            1 => "pause once, for a few seconds".to_owned(),
            n => format!("pause {n} times, for a few seconds each"),
        };
        Some(labelled("Writes", text))
    }

    pub(super) fn time_out_of_service(&self, verbose: bool) -> Option<Text> {
        if self.spec.disruption() == Disruption::None {
            return Some(labelled("Nodes", "all stay in service"));
        }
        if self.exposure_seconds.is_some() {
            let total = approximate_duration(self.exposure_seconds);
            return Some(labelled("Nodes", format!("are out of service one at a time, for {total} in total")));
        }

        let is_unknown = |c: &&PlannedCheck| c.code == reason::EXPOSURE && c.outcome == Some(CheckOutcome::Unknown);
        let cause = &self.checks.iter().find(is_unknown)?.found;
        if !verbose && cause.starts_with(NO_HISTORY) {
            return None;
        }
        Some(labelled("Nodes", format!("are out of service for an unknown time: {cause}")))
    }
}

impl PlannedStep {
    /// The node's server version before and after an upgrade, or else its type.
    fn change(&self, verbose: bool) -> String {
        let (from, to) = match &self.to_version {
            Some(version) => (self.from_version.as_deref().unwrap_or("unknown"), version.as_str()),
            None => (self.from_type.as_str(), self.to_type.as_str()),
        };
        match &self.already {
            Some(why) if verbose => format!("{from} ({why})"),
            Some(_) => format!("{from} (skipped)"),
            None if from == to => from.to_owned(),
            None => format!("{from} → {to}"),
        }
    }
}

fn approximate_duration(seconds: Option<f64>) -> String {
    seconds.map_or_else(|| "unknown".into(), |s| format!("about {}", short_seconds(s)))
}

//! The preflight checks section.

use maud::{Markup, html};

use super::text::{begun, list, moment, said, who};
use crate::domain::ids::NodeName;
use crate::domain::words::count;
use crate::update::event::{CheckOutcome, PlannedCheck, Severity};
use crate::update::plan::find;
use crate::update::state::State;

fn has_passed(check: &PlannedCheck) -> bool {
    check.outcome.is_none_or(|outcome| outcome == CheckOutcome::Passed)
}

/// The same label that `plan` shows for the check.
fn tone(check: &PlannedCheck) -> &'static str {
    match (&check.waived_by, check.severity) {
        (Some(_), _) => "Waived",
        (None, Some(Severity::Info)) => "Note",
        (None, Some(Severity::Refuse | Severity::Warn) | None) => "Warning",
    }
}

/// Groups checks that have the same finding for several nodes, and lists the nodes that the finding does not name.
fn objections<'a>(checks: &[&'a PlannedCheck]) -> Vec<(&'a PlannedCheck, Vec<&'a str>)> {
    let said = |check: &PlannedCheck| PlannedCheck { node: None, ..check.clone() };
    let mut told: Vec<(&PlannedCheck, Vec<&str>)> = Vec::new();
    for check in checks {
        let node = check.node.iter().map(NodeName::as_str).filter(|node| !check.found.contains(node));
        match told.iter_mut().find(|(known, _)| said(known) == said(check)) {
            Some((_, nodes)) => nodes.extend(node),
            None => told.push((check, node.collect())),
        }
    }
    told
}

fn objection(check: &PlannedCheck, nodes: &[&str]) -> Markup {
    let unknown = if check.outcome == Some(CheckOutcome::Unknown) { "unknown: " } else { "" };
    html! {
        li {
            span.label { (tone(check)) }
            div {
                p {
                    @if nodes.is_empty() { (begun(&format!("{unknown}{}", check.found))) }
                    @else { bdi { (list(nodes)) } ": " (unknown) (check.found) }
                    " " code.soft { (check.code) }
                }
                @if let Some(wanted) = &check.wanted { p.soft { "Expected: " (wanted) } }
                @if check.waived_by.is_some() {
                    p {
                        "Waived by " (who(check.waived_by.as_deref()))
                        @if let Some(until) = check.until { " until " (moment(until)) " UTC" }
                        @if let Some(why) = &check.why { ": " (said(why)) } @else { ", no reason given" }
                    }
                }
            }
        }
    }
}

pub fn checks(state: &State) -> Markup {
    let Some(plan) = &state.plan else { return html! {} };
    let (passed, others): (Vec<_>, Vec<_>) = plan.checks.iter().partition(|check| has_passed(check));
    html! {
        section aria-labelledby="checks" {
            h2 #checks { "Preflight checks" }
            @if others.is_empty() {
                p { "All checks passed." }
            } @else {
                ul.rows { @for (check, nodes) in objections(&others) { (objection(check, &nodes)) } }
            }
            details {
                summary { (count(passed.len(), "check")) " passed" }
                table {
                    thead { tr { th scope="col" { "Check" } th scope="col" { "Found" } } }
                    tbody {
                        @for check in passed {
                            @let holds = find(&check.code).map_or(check.code.as_str(), |known| known.holds);
                            tr {
                                @if check.found == holds { td colspan="2" { (begun(holds)) } }
                                @else { td { (begun(holds)) } td { (check.found) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

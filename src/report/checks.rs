//! The preflight checks section.

use maud::{Html, html};

use super::text::{capitalize, list, moment, quotation, who};
use crate::domain::words::count;
use crate::event::{CheckOutcome, PlannedCheck, Severity};
use crate::lifecycle::state::{Recorded, State};
use crate::views::origins;
use crate::views::plan::{has_passed, node_label, passed_parts};

/// The same label that `plan` shows for the check.
fn label(check: &PlannedCheck) -> &'static str {
    match (&check.waived_by, check.severity) {
        (Some(_), _) => "Waived",
        (None, Some(Severity::Info)) => "Note",
        (None, Some(Severity::Refuse | Severity::Warn) | None) => "Warning",
    }
}

/// Groups checks that differ only in their node. Each group lists its nodes, but omits any node that the text of the
/// finding already names.
fn grouped_findings<'a>(checks: &[&'a PlannedCheck]) -> Vec<(&'a PlannedCheck, Vec<&'a str>)> {
    let without_node = |check: &PlannedCheck| PlannedCheck { node: None, ..check.clone() };
    let mut groups: Vec<(&PlannedCheck, Vec<&str>)> = Vec::new();
    for check in checks {
        let node = node_label(check).into_iter();
        match groups.iter_mut().find(|(known, _)| without_node(known) == without_node(check)) {
            Some((_, nodes)) => nodes.extend(node),
            None => groups.push((check, node.collect())),
        }
    }
    groups
}

fn finding(check: &PlannedCheck, nodes: &[&str], history: &[Recorded]) -> Html {
    let unknown = if check.outcome == Some(CheckOutcome::Unknown) { "unknown: " } else { "" };
    html! {
        li {
            span.label { (label(check)) }
            div {
                p {
                    @if !nodes.is_empty() { bdi { (list(nodes)) } ": " }
                    (unknown) (check.found) " " code.soft { (check.code) }
                }
                @if let Some(wanted) = &check.wanted { p.soft { "Expected: " (wanted) } }
                @if let Some(by) = &check.waived_by {
                    p {
                        "Waived by "
                        @if let Some(operator) = origins::of_waived_check(check, history) { (who(operator)) } @else { (by) }
                        @if let Some(until) = check.until { " until " (moment(until)) " UTC" }
                        @if let Some(why) = &check.why { ": " (quotation(why)) } @else { ", no reason given" }
                    }
                }
            }
        }
    }
}

pub fn checks(state: &State, history: &[Recorded]) -> Html {
    let Some(plan) = &state.plan else { return html! {} };
    let (passed, others): (Vec<_>, Vec<_>) = plan.checks.iter().partition(|check| has_passed(check));
    html! {
        section aria-labelledby="checks" {
            h2 #checks { "Preflight checks" }
            @if others.is_empty() {
                p { "All checks passed." }
            } @else {
                ul.rows { @for (check, nodes) in grouped_findings(&others) { (finding(check, &nodes, history)) } }
            }
            details {
                summary { (count(passed.len(), "check")) " passed" }
                table {
                    thead { tr { th scope="col" { "Check" } th scope="col" { "Found" } } }
                    tbody {
                        @for check in passed {
                            @let (title, found) = passed_parts(check);
                            tr {
                                @if let Some(found) = found { td { (capitalize(title)) } td { (found) } }
                                @else { td colspan="2" { (capitalize(title)) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

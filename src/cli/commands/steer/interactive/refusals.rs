//! Words the refusals in the plan of a retry or rollback.

use std::collections::BTreeSet;

use crate::aggregate::follow_up::FollowUp;
use crate::app::follow_up::Resolved;
use crate::app::follow_up_plan::Alternative;
use crate::update::event::Reason;
use crate::views::plain;
use crate::views::plan::{OperationPlan, Usage};
use crate::views::screen::Screen;

pub(super) fn codes(refusals: &[Reason]) -> String {
    let codes = BTreeSet::from_iter(refusals.iter().map(|refusal| refusal.code.as_str()));
    Vec::from_iter(codes).join(", ")
}

/// The refusals and warnings of a plan that does not bind the worker, with their remedies.
pub(super) fn of_this_machine(plan: &OperationPlan) -> Screen {
    let headline = "With this machine's configuration and credentials, the plan is refused:";
    let mut screen = Screen::of_lines([""]);
    screen.append(plan.short_screen_under(headline.into(), &Usage::default()));
    screen.push("The worker checks it again with its own, and may reject it too.");
    screen
}

/// The lines that introduce and give the `apply` of an alternative.
pub(super) fn alternative(alternative: &Alternative, resolved: &Resolved, follow_up: &FollowUp) -> Vec<String> {
    let mut lines = vec![
        "To make this change with an ordinary update, to which freezes apply:".to_owned(),
        plain(&format!("{} {}", resolved.apply_command(follow_up), alternative.options)),
    ];
    if alternative.needs_a_waiver {
        lines.push("That update needed --waive; check that its reason still holds.".to_owned());
    }
    lines
}

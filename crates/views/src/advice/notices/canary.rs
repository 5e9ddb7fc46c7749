//! The notice about a canary's verdict.

use super::notice::{Notice, Severity};
use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::event::LeaderMeasured;
use crate::lifecycle::state::End;
use crate::recorded::canary::{measurement, unproven_leader};
use crate::text;
use crate::text::line::Text;
use crate::text::suggestion::Suggestion;
use crate::text::{names, short_seconds};
use crate::update::{Canary, Update, resign_by_hand};

/// The verdict, and both leaders' measurements.
pub fn notice(update: &Update) -> Option<Notice> {
    let canary = update.canary()?;
    let node = &canary.selected.node;
    let measured = short_seconds(canary.measured_seconds);
    let (code, verdict) = match &canary.failed {
        Some(failed) => (Code::CANARY_FAILED, format!("FAILED: {}", failed.found)),
        None if canary.has_passed => (Code::CANARY_PASSED, format!("passed after {measured} as the leader")),
        None => (Code::CANARY_UNDECIDED, "has no verdict".to_owned()),
    };

    let mut parts = vec![text!("the canary {node} ({}) {verdict}", canary.selected.instance_type.as_str())];
    parts.extend(measurements(canary).into_iter().map(Text::from));

    let is_left_leading = is_left_leading(update);
    if is_left_leading {
        let advice = resign_by_hand(&canary.selected.resign_url).0;
        parts.push(text!("it was left as the leader; {}", Text::stored(&advice)));
    }

    let severity = if is_left_leading || canary.failed.is_some() { Severity::Warning } else { Severity::Info };
    Some(Notice::new(severity, code, Some(node), Text::join(parts, "; ")))
}

/// How soon a failed canary was replaced, and what was measured under each leader.
pub(crate) fn measurements(canary: &Canary) -> Vec<String> {
    let mut parts = Vec::new();
    if let Some(replaced) = &canary.replaced {
        parts.push(format!("{} led {:.1} s later", replaced.node, replaced.seconds));
    }
    for leader in [shown_measurement(canary), canary.baseline.as_ref()].into_iter().flatten() {
        parts.push(format!("{}: {}", leader.node, measurement(leader)));
    }
    parts
}

/// Whether a canary that has not passed may lead, although no worker watches it.
pub(crate) fn is_left_leading(update: &Update) -> bool {
    let state = update.state();
    let is_watched = state.end.is_none() && state.paused.is_none();
    !is_watched && unproven_leader(update).is_some()
}

/// The canary's slowest period once it has a verdict, and its latest one until then.
fn shown_measurement(canary: &Canary) -> Option<&LeaderMeasured> {
    match &canary.slowest {
        Some(slowest) if !canary.is_undecided() => Some(slowest),
        _ => canary.latest.as_ref(),
    }
}

/// [`notice`], and how to roll back the nodes that a failed canary has left resized. The screens show the failure's
/// summary instead, but a webhook has only this.
pub(crate) fn notice_with_rollback(id: UpdateId, update: &Update) -> Option<Notice> {
    let mut notice = notice(update)?;
    let canary = update.canary()?;
    let state = update.state();

    let left = Vec::from_iter(state.left_changed().cloned());
    if canary.failed.is_some() && matches!(state.end, Some(End::Failed(_))) && !left.is_empty() {
        notice.message.push(text!(
            "; {} kept the new type; to roll back: `{}`",
            names(&left),
            Suggestion::Rollback(id)
        ));
    }
    Some(notice)
}

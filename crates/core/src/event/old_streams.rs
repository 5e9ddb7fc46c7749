//! Fallbacks for streams of older releases, whose events lack some fields.
//!
//! This is the only module of this crate that derives facts from the prose of events. The phrases here must keep
//! matching what those releases wrote, whatever the current wording is.

use crate::domain::disk::Disk;
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::reason;
use crate::event::{Evidence, Refusal, UpdateParked, UpdatePlanned};

/// Parses the `found` of a `ForeignChangeSeen` that has no `code`.
pub(crate) fn refusal_by_text(found: &str) -> Refusal {
    let (code, message) = match found {
        "something removes the tag" => (reason::TAG_REMOVED, found),
        _ => found.split_once(": ").unwrap_or((found, "")),
    };
    let tagged = if code == reason::FENCED_BY_ANOTHER { message.split(' ').next() } else { None };
    Refusal { tagged_instance: tagged.map(InstanceId::from), ..Refusal::new(code, message) }
}

/// Parses a node's disk from the evidence of an intent that has no `disk`.
pub(crate) fn disk_by_text(node: &NodeName, observed: &[Evidence]) -> Option<Disk> {
    observed.iter().filter(|e| e.by == node.as_str()).find_map(|e| disk_in(&e.what))
}

fn disk_in(text: &str) -> Option<Disk> {
    let (mount, sizes) = text.strip_prefix("its database lies on ")?.rsplit_once(", ")?;
    let (available, total) = sizes.strip_suffix(" bytes free")?.split_once(" of ")?;
    Disk::new(mount, total.parse().ok()?, available.parse().ok()?)
}

/// Whether a park for a failed hook is about `while_out`. Older workers used the same code for `before_node`, and
/// recorded no gate.
pub(crate) fn is_health_hook_by_text(parked: &UpdateParked) -> bool {
    parked.found.contains(" says no, so that ")
}

/// Whether an older worker planned a node as down, although it was only unreachable.
pub(crate) fn was_unreachable_by_text(plan: &UpdatePlanned, node: &NodeName) -> bool {
    let mut of_node = plan.checks.iter().filter(|c| c.code == reason::MEMBER_DOWN && c.node.as_ref() == Some(node));
    of_node.any(|check| check.found.contains(", although its peers report it as alive: "))
}

/// Parses the predicted mean seconds out of service per node from a check's text. This is the fallback for plans that
/// lack `secondsPerNode`.
pub fn foretold(plan: &UpdatePlanned) -> Option<f64> {
    const PREFIXES: [&str; 2] = ["one node short for ", "one node out of service for "];
    let total_minutes = plan.checks.iter().find_map(|check| {
        let estimate = PREFIXES.iter().find_map(|prefix| check.found.strip_prefix(prefix))?;
        estimate.split(' ').next()?.parse::<f64>().ok()
    })?;
    Some(total_minutes * 60.0 / plan.order.len().max(1) as f64)
}

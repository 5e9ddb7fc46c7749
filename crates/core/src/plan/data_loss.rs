//! The checks for the data losses and doubts of earlier updates. Each finding names its node, so that it can be waived
//! alone.

use super::check::{CheckInput, NodeFindings};
use super::finding::Finding;
use crate::domain::data_loss::Unreviewed;
use crate::domain::inspection::Asked;

fn unreviewed<'a>(input: &'a CheckInput<'_>) -> Option<&'a Asked<Unreviewed>> {
    let is_rollback = input.spec.spec().rollback_of.is_some();
    if is_rollback { None } else { input.spec.data_losses() }
}

pub(super) fn losses<'a>(input: &'a CheckInput<'_>) -> NodeFindings<'a> {
    match unreviewed(input) {
        Some(Ok(all)) => all.losses.iter().map(|loss| (Some(&loss.node), Finding::failed(loss.to_string()))).collect(),
        Some(Err(why)) => vec![(None, Finding::unknown(why.clone()))],
        None => Vec::new(),
    }
}

/// A failed read is reported once, by [`losses`].
pub(super) fn doubts<'a>(input: &'a CheckInput<'_>) -> NodeFindings<'a> {
    let Some(Ok(all)) = unreviewed(input) else { return Vec::new() };
    all.doubts.iter().map(|doubt| (Some(&doubt.node), Finding::failed(doubt.to_string()))).collect()
}

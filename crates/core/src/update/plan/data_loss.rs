//! The checks for the data losses and doubts of earlier updates. Each finding names its node, so that it can be waived
//! alone.

use super::check::{CheckInput, NodeFindings};
use super::finding::Finding;
use crate::domain::data_loss::Unreviewed;
use crate::domain::inspection::Asked;

fn unreviewed<'a>(input: &'a CheckInput<'_>) -> Option<&'a Asked<Unreviewed>> {
    input.spec.data_losses().filter(|_| input.spec.spec().rolls_back.is_none())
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
    let doubts = unreviewed(input).into_iter().flatten().flat_map(|all| &all.doubts);
    doubts.map(|doubt| (Some(&doubt.node), Finding::failed(doubt.to_string()))).collect()
}

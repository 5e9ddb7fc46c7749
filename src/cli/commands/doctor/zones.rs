//! Checks whether the failure of one availability zone would cost a cluster its quorum.

use std::collections::BTreeMap;

/// The note for a zone whose voters the quorum cannot spare. `zones` has one entry for each voter.
///
/// A zone with one voter gets no note, because moving that voter would not help.
pub(super) fn shared_zone(zones: &[Option<&str>]) -> Option<String> {
    let mut voters_by_zone: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in zones.iter().flatten() {
        *voters_by_zone.entry(zone).or_default() += 1;
    }
    let (zone, shared) = voters_by_zone.into_iter().max_by_key(|(_, voters)| *voters)?;

    let voters = zones.len();
    let keeps_a_majority = 2 * (voters - shared) > voters;
    if shared == 1 || keeps_a_majority {
        return None;
    }
    Some(format!("{shared} of {voters} voters are in {zone}, so a failure of that zone costs the quorum"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_noted_if_the_other_voters_are_no_majority() {
        for (zones, expected) in [
            ("a b c", None),
            ("a", None),
            ("a a b b c", None),
            ("a ? ?", None),
            ("b a b", Some("2 of 3 voters are in b")),
            ("a a ?", Some("2 of 3 voters are in a")),
            ("a a b c", Some("2 of 4 voters are in a")),
        ] {
            let zones = Vec::from_iter(zones.split(' ').map(|zone| (zone != "?").then_some(zone)));
            let note = shared_zone(&zones);
            assert_eq!(note.as_deref().and_then(|note| note.split(',').next()), expected, "{zones:?}");
        }
    }
}

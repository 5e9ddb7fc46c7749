//! Suggests the instance type that a mistyped one stands for. It needs no call to EC2, and is never stored.

use crate::domain::ids::InstanceType;
use crate::domain::reason;
use crate::event::Reason;

const NAMED_SIZES: [&str; 7] = ["nano", "micro", "small", "medium", "large", "xlarge", "metal"];

/// The numbers in sizes such as `2xlarge`.
const MULTIPLES: [u8; 14] = [2, 3, 4, 6, 8, 9, 10, 12, 16, 18, 24, 32, 48, 96];

/// A size that needs more edits than this is not a typing mistake.
const MAX_EDITS: usize = 2;

/// The reason as it is displayed: if one of the `requested` types has a mistyped size, the remedy is the correction.
pub fn with_nearest_size(refusal: &Reason, requested: impl IntoIterator<Item = InstanceType>) -> Reason {
    let mut shown = refusal.clone();
    if refusal.code != reason::UNKNOWN_INSTANCE_TYPE {
        return shown;
    }

    let unknown = requested.into_iter().filter(|requested| refusal.found.contains(requested.as_str()));
    let corrections = Vec::from_iter(unknown.filter_map(|unknown| correction(unknown.as_str())));
    if !corrections.is_empty() {
        shown.remedy = format!("did you mean {}?", corrections.join(" and "));
    }
    shown
}

/// The same family with the one standard size that is nearest. `None` if the size is standard.
fn correction(instance_type: &str) -> Option<String> {
    let (family, typed) = instance_type.split_once('.')?;
    let multiples = MULTIPLES.map(|multiple| format!("{multiple}xlarge"));
    let sizes = Vec::from_iter(NAMED_SIZES.into_iter().chain(multiples.iter().map(String::as_str)));
    if sizes.contains(&typed) {
        return None;
    }

    // An abbreviation such as `2xl` is nearer than any other mistake.
    let distance = |size: &str| if size.starts_with(typed) { 0 } else { strsim::levenshtein(typed, size) };
    let least = sizes.iter().map(|size| distance(size)).min()?;
    let nearest = Vec::from_iter(sizes.iter().filter(|size| distance(size) == least));
    match nearest.as_slice() {
        [size] if least <= MAX_EDITS => Some(format!("{family}.{size}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_size_with_one_near_neighbour_is_corrected() {
        for (typed, expected) in [
            ("m6i.xlarg", Some("m6i.xlarge")),
            ("m6i.xlrage", Some("m6i.xlarge")),
            ("m6i.2xl", Some("m6i.2xlarge")),
            ("r7g.12xlage", Some("r7g.12xlarge")),
            ("m6i.5xlarge", None),
            ("m6z.xlarge", None),
            ("m5.huge", None),
            ("m7i.metal-24xl", None),
            ("m6i.", None),
            ("xlarge", None),
        ] {
            assert_eq!(correction(typed).as_deref(), expected, "{typed}");
        }
    }
}

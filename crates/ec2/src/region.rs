//! Validates region codes, and suggests the intended one for a mistyped region.

/// The lowercase location names of AWS regions, with their codes.
const PLACES: [(&str, &str); 38] = [
    ("cape town", "af-south-1"),
    ("hong kong", "ap-east-1"),
    ("taipei", "ap-east-2"),
    ("tokyo", "ap-northeast-1"),
    ("seoul", "ap-northeast-2"),
    ("osaka", "ap-northeast-3"),
    ("mumbai", "ap-south-1"),
    ("hyderabad", "ap-south-2"),
    ("singapore", "ap-southeast-1"),
    ("sydney", "ap-southeast-2"),
    ("jakarta", "ap-southeast-3"),
    ("melbourne", "ap-southeast-4"),
    ("malaysia", "ap-southeast-5"),
    ("new zealand", "ap-southeast-6"),
    ("thailand", "ap-southeast-7"),
    ("canada (central)", "ca-central-1"),
    ("calgary", "ca-west-1"),
    ("beijing", "cn-north-1"),
    ("ningxia", "cn-northwest-1"),
    ("frankfurt", "eu-central-1"),
    ("zurich", "eu-central-2"),
    ("stockholm", "eu-north-1"),
    ("milan", "eu-south-1"),
    ("spain", "eu-south-2"),
    ("ireland", "eu-west-1"),
    ("london", "eu-west-2"),
    ("paris", "eu-west-3"),
    ("tel aviv", "il-central-1"),
    ("uae", "me-central-1"),
    ("bahrain", "me-south-1"),
    ("mexico", "mx-central-1"),
    ("sao paulo", "sa-east-1"),
    ("são paulo", "sa-east-1"),
    ("virginia", "us-east-1"),
    ("ohio", "us-east-2"),
    ("california", "us-west-1"),
    ("oregon", "us-west-2"),
    ("sovereign cloud", "eusc-de-east-1"),
];

/// Whether the text has the form of a region code: words, then a number. No list is checked, because AWS adds regions.
pub(super) fn is_region_code(text: &str) -> bool {
    let is_word = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_lowercase())
            && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    match text.split('-').collect::<Vec<_>>().as_slice() {
        [place @ .., number] if place.len() > 1 => {
            place.iter().all(|part| is_word(part)) && !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit())
        }
        _ => false,
    }
}

/// Checks that a region in a cluster's configuration has the form of an AWS region code.
///
/// # Errors
/// Returns a message that suggests the intended region.
pub fn check_region(text: &str) -> Result<(), String> {
    if is_region_code(text) { Ok(()) } else { Err(refusal(text, "the cluster's `aws` section")) }
}

/// Guesses the intended region from a misformatted code, a zone name or a location name.
fn suggest(text: &str) -> Option<String> {
    let text = text.trim().to_lowercase();
    if let Some((_, region)) = PLACES.iter().find(|(place, _)| text.contains(place)) {
        return Some((*region).to_owned());
    }

    let hyphenated: String = text.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
    let hyphenated = hyphenated.trim_matches('-');
    let mut prefixes_longest_first = (0..=hyphenated.len()).rev().map(|end| &hyphenated[..end]);
    prefixes_longest_first.find(|prefix| is_region_code(prefix)).map(str::to_owned)
}

/// The error message for an invalid region. `place` names the setting to correct.
pub(super) fn refusal(text: &str, place: &str) -> String {
    let found =
        if text.trim().is_empty() { "the region is empty".into() } else { format!("`{text}` is not an AWS region") };
    let wanted = suggest(text).unwrap_or_else(|| "its code, such as eu-west-1,".into());
    format!("{found}; set {wanted} in {place}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_any_region_code_and_suggests_corrections() {
        for region in
            ["eu-west-1", "us-gov-east-1", "us-isob-east-1", "eusc-de-east-1", "ap-southeast-12", "xy-north-1"]
        {
            assert!(is_region_code(region), "{region}");
        }
        for (_, region) in PLACES {
            assert!(is_region_code(region), "{region}");
        }
        let table = [
            ("eu_west_1", Some("eu-west-1")),
            ("EU-West-1", Some("eu-west-1")),
            (" eu-west-1\n", Some("eu-west-1")),
            ("'eu-west-1'", Some("eu-west-1")),
            ("eu west 1", Some("eu-west-1")),
            // An Availability Zone, a Local Zone and a Wavelength Zone.
            ("eu-west-1a", Some("eu-west-1")),
            ("us-west-2-lax-1a", Some("us-west-2")),
            ("us-east-1-wl1-bos-wlz-1", Some("us-east-1")),
            ("Ireland", Some("eu-west-1")),
            ("US East (N. Virginia)", Some("us-east-1")),
            ("South America (São Paulo)", Some("sa-east-1")),
            ("", None),
            ("eu-west", None),
            ("euw1-az1", None),
            ("aws-global", None),
            ("$AWS_REGION", None),
            ("prod – eu", None),
        ];
        for (text, region) in table {
            assert!(!is_region_code(text), "{text}");
            assert_eq!(suggest(text).as_deref(), region, "{text}");
        }
    }
}

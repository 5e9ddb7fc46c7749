//! Converts reworded findings back to their released text for the plan digest.
//!
//! The digest hashes the text of some failed checks. A stored request or a script may carry a digest that an earlier
//! release computed, and that digest must still match an unchanged cluster.

/// The reworded findings, as (check code, current template, released template). Each `{}` stands for a value, and both
/// templates have the values in the same order. All templates that match are applied, from top to bottom.
#[rustfmt::skip]
const TEMPLATES: &[(&str, &str, &str)] = &[
    ("mixedVersions", "an unreported version on {}", "an untold version on {}"),
    ("publicAddress", "{}: a stop releases both", "{}: a stop takes both away"),
    ("publicAddress", "{} that a stop releases", "{} that a stop takes away"),
    ("publicAddress", "a stop releases the public address {} of {}", "a stop takes the public address {} away from {}"),
    ("instanceStoreData", "{} has instance store volumes, {}", "{} has disks of its own, {}"),
    ("stopProtection", "{} has stop protection enabled", "{} is protected"),
    ("clusterManager", "{}, according to its tag {}", "{}, as its tag {} says"),
    ("scheduledEvent", "{} at an unspecified time{}", "{} at a time not told{}"),
    ("scheduledEvent", "{}; this node is not being updated", "{}, to which nothing is to be done"),
    ("creditsLost", "{} discards its accrued CPU credits", "{} takes the credits that it has earned"),
    ("cpuOptions", "{} defaults to {}", "{} by itself {}"),
    ("typeNotOffered", "{} runs", "{} is"),
    ("presentTypeNotOffered", "{} runs", "{} is"),
    ("presentTypeNotOffered", "EC2 no longer offers {}, which {} uses", "EC2 offers no {} any more, which {} has"),
    ("enaMissing", "{} requires ENA, but {} does not have it enabled", "{} needs ENA, {} has it not"),
    ("tooManyInterfaces", "{}, but {} supports {}", "{}, {} takes {}"),
    ("tooManyVolumes", "{}, but {} supports {}", "{}, {} takes {}"),
    ("hypervisorChanges", "{}: the device names on {} will change", "{}: those of {} change their names"),
    ("hypervisorChanges", "{} has instance store volumes: the device names on {}",
        "{} has disks of its own: names of those of {}"),
    ("burstableType", "{} is burstable and depends on CPU credits", "{} earns and spends processor credits"),
];

/// Returns the text that the released version produced for this finding.
pub(super) fn restore(code: &str, found: &str) -> String {
    if code == "infrastructureAsCode" {
        // The finding has one clause for each tool, so no template with a fixed number of values fits it.
        return found.replace(" managed by ", " by ");
    }
    let templates = TEMPLATES.iter().filter(|(of, ..)| *of == code);
    templates.fold(found.to_owned(), |text, (_, current, released)| match values(current, &text) {
        Some(values) => released.split("{}").zip(values.into_iter().chain([""])).flat_map(<[&str; 2]>::from).collect(),
        None => text,
    })
}

/// Returns the value of each `{}` if `text` matches `template`.
fn values<'a>(template: &str, text: &'a str) -> Option<Vec<&'a str>> {
    let (prefix, rest) = template.split_once("{}")?;
    let mut separators: Vec<&str> = rest.split("{}").collect();
    let mut text = text.strip_prefix(prefix)?.strip_suffix(separators.pop()?)?;
    let mut values = Vec::new();
    for separator in separators {
        let (value, rest) = text.split_once(separator)?;
        values.push(value);
        text = rest;
    }
    values.push(text);
    Some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reworded_findings_are_hashed_as_released_and_others_unchanged() {
        for (code, current, released) in [
            ("stopProtection", "i-1 of a has stop protection enabled", "i-1 of a is protected"),
            (
                "scheduledEvent",
                "i-1 of a: instance-stop at an unspecified time; this node is not being updated",
                "i-1 of a: instance-stop at a time not told, to which nothing is to be done",
            ),
            (
                "publicAddress",
                "a stop releases the public address 192.0.2.1 of a",
                "a stop takes the public address 192.0.2.1 away from a",
            ),
            ("tooManyVolumes", "a has 9 attachments, but t3.nano supports 8", "a has 9 attachments, t3.nano takes 8"),
            ("infrastructureAsCode", "a managed by cdk; b managed by pulumi", "a by cdk; b by pulumi"),
            ("scheduledEvent", "i-1 of a: instance-stop not before noon", "i-1 of a: instance-stop not before noon"),
            ("autoScalingGroup", "i-1 of a belongs to it runs", "i-1 of a belongs to it runs"),
        ] {
            assert_eq!(restore(code, current), released);
        }
    }
}

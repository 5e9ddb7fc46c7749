//! Adds the cluster's region to the AWS CLI commands in a message, because the operator's default region may be another.

use super::state::State;
use crate::event::Event;

/// The region of a zone, such as `eu-west-1a` or the Local Zone `us-west-2-lax-1a`. It ends with the first number.
pub(crate) fn region_of(zone: &str) -> Option<&str> {
    let number_start = zone.find(|c: char| c.is_ascii_digit())?;
    let digits = zone[number_start..].bytes().take_while(u8::is_ascii_digit).count();
    let region = &zone[..number_start + digits];

    let is_well_formed = region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    is_well_formed.then_some(region)
}

/// Adds `--region` after the subcommand of each `aws` command that is in backticks and lacks the option.
pub(crate) fn with_region(text: &str, region: Option<&str>) -> String {
    let Some(region) = region else { return text.to_owned() };
    let parts = text.split('`').enumerate().map(|(index, part)| {
        let is_in_backticks = index % 2 == 1;
        if is_in_backticks { commands_with_region(part, region) } else { part.to_owned() }
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Inserts `--region` before the first option of each `aws` command in a command line.
fn commands_with_region(command_line: &str, region: &str) -> String {
    let mut words: Vec<&str> = command_line.split(' ').collect();
    // In reverse, so that an insertion does not move the words that are still to be visited.
    for start in (0..words.len()).rev() {
        if !matches!(words[start..], ["aws", "ec2" | "autoscaling", ..]) {
            continue;
        }
        let first_option = start + words[start..].iter().take_while(|word| !word.starts_with("--")).count();
        if words.get(first_option) != Some(&"--region") {
            words.splice(first_option..first_option, ["--region", region]);
        }
    }
    words.join(" ")
}

impl State {
    fn region(&self) -> Option<&str> {
        self.plan.as_ref()?.members.iter().find_map(|member| region_of(member.zone.as_deref()?))
    }

    /// The option ` --region REGION`, or nothing if the region is unknown.
    pub fn region_option(&self) -> String {
        self.region().map(|region| format!(" --region {region}")).unwrap_or_default()
    }

    /// Adds the region of the planned members to the `aws` commands in a message.
    pub fn with_region(&self, text: &str) -> String {
        with_region(text, self.region())
    }

    /// Applies [`Self::with_region`] to the advice in an event that is about to be recorded.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other events have no advice")]
    pub fn add_region(&self, event: &mut Event) {
        let texts = match event {
            Event::UpdateParked(e) => vec![&mut e.found, &mut e.remedy],
            Event::UpdateFailed(e) => vec![&mut e.remedy],
            Event::NodeFailed(e) => vec![&mut e.remedy],
            Event::NodeRolledBack(e) => vec![&mut e.remedy],
            Event::StepDelayed(e) => vec![&mut e.detail],
            Event::UpdatePaused(e) if e.by.is_none() => e.why.iter_mut().collect(),
            _ => Vec::new(),
        };
        for text in texts {
            *text = self.with_region(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_aws_command_in_backticks_gets_the_region_once() {
        let zones = ["eu-west-1a", "us-gov-west-1b", "us-west-2-lax-1a", "local"].map(region_of);
        assert_eq!(zones, [Some("eu-west-1"), Some("us-gov-west-1"), Some("us-west-2"), None]);
        let expected =
            "aws ec2 x: `aws ec2 wait y --region r --id 1 && aws autoscaling z --region r`, `esdb-rollout --a`";
        for text in [expected, &expected.replace(" --region r", "")] {
            assert_eq!(with_region(text, Some("r")), expected);
        }
    }
}

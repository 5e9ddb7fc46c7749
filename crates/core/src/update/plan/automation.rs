//! Preflight checks for other automation that may interfere with an update: infrastructure as code and schedulers.

use std::collections::BTreeMap;

use super::check::CheckInput;
use super::finding::Finding;

/// Normalized keys of tags that commonly name the tool that provisioned an instance.
const PROVISIONER_TAGS: [&str; 7] =
    ["managedby", "createdby", "provisioner", "provisionedby", "deployedby", "iac", "tool"];

/// Known infrastructure-as-code tools.
const PROVISIONERS: [&str; 6] = ["terraform", "opentofu", "pulumi", "cloudformation", "crossplane", "cdk"];

/// The infrastructure-as-code tool that a tag names, if any.
fn provisioner(key: &str, value: &str) -> Option<String> {
    if key.starts_with("aws:cloudformation:") {
        return Some("CloudFormation".into());
    }
    let normalized: String = key.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    let value = value.to_ascii_lowercase();
    if normalized.contains("terraform") {
        return (value != "false").then(|| "Terraform".into());
    }
    let named = PROVISIONERS.iter().find(|m| value.contains(*m));
    named.filter(|_| PROVISIONER_TAGS.contains(&normalized.as_str())).map(|m| (*m).to_owned())
}

/// Lists the members with a tag for which `describe` returns a text, grouped by that text. `None` if there are none.
fn tagged(input: &CheckInput<'_>, describe: impl Fn(&str, &str) -> Option<String>) -> Option<String> {
    let mut found: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (name, member) in &input.survey.members {
        if let Some(finding) = member.instance.details.tags.iter().find_map(|(key, value)| describe(key, value)) {
            found.entry(finding).or_default().push(name.as_str());
        }
    }
    let texts: Vec<String> = found.iter().map(|(finding, nodes)| format!("{} {finding}", nodes.join(", "))).collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}

pub(super) fn infrastructure_as_code(input: &CheckInput<'_>) -> Finding {
    let list = |verb: &str| tagged(input, |key, value| Some(format!("{verb} {}", provisioner(key, value)?)));
    Finding::unless(list("managed by"), "no matching tag").digested_as(list("by").unwrap_or_default())
}

/// Keys of tags that instance schedulers use, in lower case without punctuation. Covers AWS Instance Scheduler, Cloud
/// Custodian and common custom names.
const SCHEDULE_TAGS: &str = "schedule scheduler instanceschedule ec2schedule powerschedule startschedule stopschedule shutdownschedule startstop \
    startstopschedule autostart autostop autostartstop autoshutdown officehours maidoffhours custodianoffhours";

/// Whether a tag puts its instance under a scheduler's control.
fn is_schedule_tag(key: &str, value: &str) -> bool {
    let normalized: String = key.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    let off =
        ["", "false", "no", "none", "off", "never", "disabled"].contains(&value.trim().to_ascii_lowercase().as_str());
    !off && (SCHEDULE_TAGS.split(' ').any(|tag| tag == normalized) || normalized.starts_with("instancescheduler"))
}

/// Checks every member. A scheduled stop of another voter loses the quorum, and a scheduled start of the current node
/// prevents its type change.
pub(super) fn instance_scheduler(input: &CheckInput<'_>) -> Finding {
    let describe = |key: &str, value: &str| is_schedule_tag(key, value).then(|| format!("tagged {key} = {value}"));
    Finding::unless(tagged(input, describe), "no matching tag")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheduler_tags_are_detected() {
        let table = [
            ("Schedule", "office-hours", true),
            ("Auto-Start", "true", true),
            ("auto:stop", "false", false),
            ("InstanceScheduler-LastAction", "Stopped", true),
            ("maid_offhours", "tz=pt", true),
            ("backup-schedule", "daily", false),
            ("Name", "scheduler", false),
        ];
        for (key, value, found) in table {
            assert_eq!(is_schedule_tag(key, value), found, "{key}={value}");
        }
    }

    #[test]
    fn provisioner_tags_are_detected() {
        let table = [
            ("aws:cloudformation:stack-name", "db", Some("CloudFormation")),
            ("Terraform", "true", Some("Terraform")),
            ("terraform-managed", "yes", Some("Terraform")),
            ("terraform", "false", None),
            ("managed_by", "OpenTofu 1.8", Some("opentofu")),
            ("Managed-By", "hand", None),
            ("Name", "terraform-box", None),
        ];
        for (key, value, tool) in table {
            assert_eq!(provisioner(key, value).as_deref(), tool, "{key}={value}");
        }
    }
}

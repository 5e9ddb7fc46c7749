//! Estimates of the time out of service, and preflight checks for other tools that may interfere with an update.

use std::collections::BTreeMap;

use super::check::{CheckInput, CheckVerdict};
use crate::domain::ids::NodeName;
use crate::domain::words::count;
use crate::update::event::UpdatePlanned;
use crate::update::observed::{PastChange, Survey};
use crate::update::state::round_ms;

/// Predicts each node's seconds out of service from the cluster's past updates: the node's own median, or the median of
/// all nodes if it has no history.
pub fn exposure(survey: &Survey, nodes: &[NodeName]) -> BTreeMap<NodeName, f64> {
    let Ok(past) = &survey.past else { return BTreeMap::new() };
    let of = |keep: &dyn Fn(&PastChange) -> bool| {
        let mut seconds: Vec<f64> = past.iter().filter(|p| keep(p)).map(|p| p.out_of_service).collect();
        seconds.sort_by(f64::total_cmp);
        seconds.get(seconds.len() / 2).copied()
    };
    let all = of(&|_| true);
    let predicted = |n: &NodeName| Some((n.clone(), of(&|p| &p.node == n).or(all)?));
    nodes.iter().filter_map(predicted).collect()
}

/// The mean of [`exposure`], if there is one.
pub(crate) fn seconds_per_node(survey: &Survey, nodes: &[NodeName]) -> Option<f64> {
    let predicted = exposure(survey, nodes);
    (!predicted.is_empty()).then(|| round_ms(predicted.values().sum::<f64>() / predicted.len() as f64))
}

/// The prefix of the estimate in a check's text.
const ESTIMATE_PREFIX: &str = "one node out of service for ";

/// The same prefix in plans that earlier releases stored.
const RELEASED_ESTIMATE_PREFIX: &str = "one node short for ";

/// The predicted mean seconds out of service per node, parsed from a check's text, for plans that lack
/// `secondsPerNode`.
pub fn foretold(plan: &UpdatePlanned) -> Option<f64> {
    let mut minutes = plan.checks.iter().filter_map(|check| {
        let estimate =
            [ESTIMATE_PREFIX, RELEASED_ESTIMATE_PREFIX].iter().find_map(|prefix| check.found.strip_prefix(prefix))?;
        estimate.split(' ').next()?.parse::<f64>().ok()
    });
    minutes.next().map(|all| all * 60.0 / plan.order.len().max(1) as f64)
}

pub(super) fn exposure_unknown(scene: &CheckInput<'_>) -> CheckVerdict {
    let operation = scene.spec.operation();
    let kind = operation.task_name().map_or_else(|| "update".to_owned(), |task| format!("`{task}` update"));
    let past = match &scene.survey.past {
        Err(why) => return CheckVerdict::Unknown(why.clone()),
        Ok(past) if past.is_empty() => {
            return CheckVerdict::Unknown(format!("no previous {kind} of this cluster in the event store"));
        }
        Ok(past) => past,
    };
    let predicted = exposure(scene.survey, &scene.order);
    let all: f64 = predicted.values().sum();
    let longest = predicted.values().copied().fold(0.0, f64::max);
    CheckVerdict::Passed(format!(
        "{ESTIMATE_PREFIX}{:.1} minutes in total, at most {:.1} at a time, based on {}",
        all / 60.0,
        longest / 60.0,
        count(past.len(), "previous node update")
    ))
}

/// Normalized keys of tags that commonly name the tool that provisioned an instance.
const MAKER_TAGS: [&str; 7] = ["managedby", "createdby", "provisioner", "provisionedby", "deployedby", "iac", "tool"];

/// Known infrastructure-as-code tools.
const MAKERS: [&str; 6] = ["terraform", "opentofu", "pulumi", "cloudformation", "crossplane", "cdk"];

/// The infrastructure-as-code tool that a tag names, if any.
fn maker(key: &str, value: &str) -> Option<String> {
    if key.starts_with("aws:cloudformation:") {
        return Some("CloudFormation".into());
    }
    let plain: String = key.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    let value = value.to_ascii_lowercase();
    if plain.contains("terraform") {
        return (value != "false").then(|| "Terraform".into());
    }
    let named = MAKERS.iter().find(|m| value.contains(*m));
    named.filter(|_| MAKER_TAGS.contains(&plain.as_str())).map(|m| (*m).to_owned())
}

/// Fails if `describe` matches a tag of any member, grouping members by its result. Otherwise passes with `none`.
fn tagged(scene: &CheckInput<'_>, says: impl Fn(&str, &str) -> Option<String>, none: &str) -> CheckVerdict {
    let mut found: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (name, member) in &scene.survey.members {
        if let Some(said) = member.instance.details.tags.iter().find_map(|(key, value)| says(key, value)) {
            found.entry(said).or_default().push(name.as_str());
        }
    }
    let texts: Vec<String> = found.iter().map(|(said, nodes)| format!("{} {said}", nodes.join(", "))).collect();
    CheckVerdict::unless((!texts.is_empty()).then(|| texts.join("; ")), none)
}

pub(super) fn infrastructure_as_code(scene: &CheckInput<'_>) -> CheckVerdict {
    tagged(scene, |key, value| Some(format!("managed by {}", maker(key, value)?)), "no matching tag")
}

/// Keys of tags that instance schedulers use, in lower case without punctuation. Covers AWS Instance Scheduler, Cloud
/// Custodian and common custom names.
const SCHEDULE_TAGS: &str = "schedule scheduler instanceschedule ec2schedule powerschedule startschedule stopschedule shutdownschedule startstop \
    startstopschedule autostart autostop autostartstop autoshutdown officehours maidoffhours custodianoffhours";

/// Whether a tag puts its instance under a scheduler's control.
fn schedules(key: &str, value: &str) -> bool {
    let plain: String = key.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    let off =
        ["", "false", "no", "none", "off", "never", "disabled"].contains(&value.trim().to_ascii_lowercase().as_str());
    !off && (SCHEDULE_TAGS.split(' ').any(|tag| tag == plain) || plain.starts_with("instancescheduler"))
}

/// Checks every member. A scheduled stop of another voter loses the quorum, and a scheduled start of the current node
/// prevents its type change.
pub(super) fn instance_scheduler(scene: &CheckInput<'_>) -> CheckVerdict {
    let says = |key: &str, value: &str| schedules(key, value).then(|| format!("tagged {key} = {value}"));
    tagged(scene, says, "no matching tag")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_of_schedulers() {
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
            assert_eq!(schedules(key, value), found, "{key}={value}");
        }
    }

    #[test]
    fn tags_of_makers() {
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
            assert_eq!(maker(key, value).as_deref(), tool, "{key}={value}");
        }
    }
}

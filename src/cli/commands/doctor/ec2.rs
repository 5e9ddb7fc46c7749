//! Checks a cluster in AWS: the credentials, the instance of each node, and the IAM permissions.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::Nodes;
use super::findings::{Findings, list};
use super::machine::Reported;
use super::zones::shared_zone;
use crate::cli::wire::{fleet, handle, load_credentials, neighbours};
use crate::config::{Cluster, Config};
use crate::domain::auto_scaling::GroupAccess;
use crate::domain::ec2::account_remedy;
use crate::domain::environment::{AwsAccount, UNTRUSTED_CERTIFICATE};
use crate::domain::ids::{Address, ClusterName, InstanceId};
use crate::domain::inspection::{IamAction, Inspection, Right, Unanswered, account_restriction};
use crate::domain::instance::{ACCEPTS_TAG, Instance};
use crate::domain::membership::StaleEntry;
use crate::domain::words::count;
use crate::ec2::Ec2Fleet;
use crate::lifecycle::observed::{Survey, SurveyedMember};
use crate::plan::refusing_tool;
use crate::ports::{CallClass, Fleet};
use crate::views::{Suggestion, Text, text};
use crate::worker::{ClusterHandle, instance_at, survey_with_stale_entries};

fn apply_policy() -> Text {
    text!("attach the policy that `{}` prints, with any options that you used before", Suggestion::Bare("policy"))
}
const REPLACE_NODE: &str = "replace the node, and correct its address in the configuration";

/// Creates the cluster's EC2 client, or reports why that fails.
pub(super) async fn connect(cluster: &Cluster, findings: &mut Findings) -> Option<Ec2Fleet> {
    let error = match fleet(cluster).await {
        Ok(fleet) => return Some(fleet),
        Err(error) => error,
    };
    let fix = match error.code.as_str() {
        "BadCaBundle" => "correct that setting or the file",
        "BadProfile" => "correct the line that the error names",
        // If the file sets an invalid region, the configuration checks have already reported it.
        _ if cluster.aws.region.is_some() => return None,
        "NoCredentials" => "correct `aws.profile` or AWS_PROFILE",
        _ => "set `aws.region`",
    };
    findings.fail("aws", error.message, fix);
    None
}

pub(super) async fn check_credentials(fleet: &Ec2Fleet, findings: &mut Findings) -> Result<(), Reported> {
    load_credentials(fleet).await;
    if let Err(error) = fleet.check_credentials().await {
        let fix = match error.class {
            _ if error.code == UNTRUSTED_CERTIFICATE => "trust that CA as described".into(),
            CallClass::Denied => account_remedy(&error.code).map_or_else(apply_policy, Text::from),
            CallClass::Unauthenticated => "log in to AWS, or set `aws.profile` or the AWS_* variables".into(),
            _ => "check `aws.region` and this machine's route to AWS".into(),
        };
        findings.fail("aws", error, fix);
        return Err(Reported);
    }
    findings.ok("aws", format!("the credentials can describe instances in {}", fleet.region().unwrap_or_default()));
    Ok(())
}

/// Runs the other checks. `nodes` is `None` if the members cannot be listed. Returns the survey, if it has found an
/// instance.
pub(super) async fn check(
    name: &ClusterName,
    config: &Config,
    fleet: Ec2Fleet,
    nodes: Option<Nodes>,
    findings: &mut Findings,
) -> Option<Survey> {
    let cluster = &config.clusters[name];
    let region = fleet.region().unwrap_or_default().to_owned();
    let handle = handle(cluster, fleet);
    let without_instance = match &handle {
        Ok(handle) => note_instance_states(handle, &region, findings).await,
        Err(_) => Vec::new(),
    };

    let Some(Nodes { responsive, voters }) = nodes else {
        findings.warn("instances", "not checked, nor are the IAM permissions", "correct the failures above first");
        return None;
    };
    let mut handle = match handle {
        Ok(handle) => handle,
        Err(error) => {
            findings.fail("instances", error, "correct the cluster's section");
            return None;
        }
    };

    // Unresponsive seeds are already reported, and each would delay the survey.
    handle.seeds = responsive;
    let (survey, stale) = survey_with_stale_entries(&handle, &neighbours(config, name)).await;
    report_survey(&survey, stale, findings);
    let instances: Vec<&Instance> = survey.members.values().map(|member| &member.instance).collect();
    if instances.is_empty() {
        return None;
    }

    check_account(name, handle.fleet.account(), findings);
    // The region and account are right if EC2 has the other members' private addresses.
    if survey.members.values().all(is_matched_by_address) {
        for node in without_instance {
            let cause = "EC2 has no instance with that address, so it appears to be terminated";
            findings.note_cause(&node, cause.into(), REPLACE_NODE);
        }
    }
    let matches = survey.members.iter().map(|(node, member)| format!("{node} on {}", member.instance.id));
    findings.ok_with_summary("instances", list(matches), format!("found for {}", count(instances.len(), "node")));

    check_zones(&voters, &survey, findings);
    check_groups(&instances, cluster.group_access, findings);
    let mut permissions = findings.branch();
    tokio::join!(
        check_infrastructure_code(&*handle.fleet, &instances, findings),
        check_permissions(&*handle.fleet, &instances, cluster.fence, &mut permissions)
    );
    findings.extend(permissions);
    Some(survey)
}

fn report_survey(survey: &Survey, stale: Vec<StaleEntry>, findings: &mut Findings) {
    for reason in &survey.reasons {
        findings.fail("instances", &reason.found, Text::stored(&reason.remedy));
    }
    for missing in &survey.missing {
        findings.fail("instances", missing, "check the network, and run `doctor` again");
    }
    for absent in &survey.absent {
        findings.warn("instances", absent, "start the node, or remove it from the configuration");
    }
    for entry in stale {
        if let Some(address) = entry.former_member() {
            findings.withdraw_unresponsive("members", address);
        }
        findings.ok("members", entry.note());
    }
}

fn is_matched_by_address(member: &SurveyedMember) -> bool {
    member.resolved.iter().any(|ip| member.instance.has_address(*ip))
}

fn check_zones(voters: &[Address], survey: &Survey, findings: &mut Findings) {
    let zone_of = |voter: &Address| {
        let member = survey.members.values().find(|member| member.address == *voter)?;
        member.instance.zone.as_deref()
    };
    let zones: Vec<Option<&str>> = voters.iter().map(zone_of).collect();
    if let Some(note) = shared_zone(&zones) {
        findings.note("zones", note);
    }
}

fn check_groups(instances: &[&Instance], access: GroupAccess, findings: &mut Findings) {
    let groups: BTreeSet<&str> =
        instances.iter().filter_map(|instance| instance.auto_scaling_group.as_deref()).collect();
    if !groups.is_empty() && access == GroupAccess::Refuse {
        findings.warn(
            "instances",
            format!("updates are refused for members of Auto Scaling group {}", list(groups)),
            text!("set auto_scaling_groups = \"suspend\" (docs/how-to/auto-scaling.md), then {}", apply_policy()),
        );
    }
}

/// Warns of the instances whose resize a plan refuses, because the page and alarms cannot waive that.
async fn check_infrastructure_code(fleet: &dyn Fleet, instances: &[&Instance], findings: &mut Findings) {
    let ids: Vec<InstanceId> = instances.iter().map(|instance| instance.id.clone()).collect();
    let tokens = fleet.client_tokens(&ids).await.unwrap_or_else(|error| {
        findings.warn(
            "instances",
            format!("cannot check whether Terraform launched them: {error}"),
            "run `doctor` again",
        );
        BTreeMap::new()
    });

    let mut ids_by_tool: BTreeMap<&str, Vec<&InstanceId>> = BTreeMap::new();
    for instance in instances {
        if let Some(tool) = refusing_tool(instance, tokens.get(&instance.id).map(String::as_str)) {
            ids_by_tool.entry(tool).or_default().push(&instance.id);
        }
    }
    for (tool, ids) in ids_by_tool {
        findings.warn(
            "instances",
            format!(
                "resizes are refused, because {tool} manages {}, and would undo them on all nodes at once",
                list(ids)
            ),
            format!(
                "make {tool} ignore the instance type, and add the tag {ACCEPTS_TAG} = \"infrastructureAsCode\" \
                 (docs/how-to/first-resize.md)"
            ),
        );
    }
}

/// The survey has already refused a wrong account.
fn check_account(name: &ClusterName, account: AwsAccount, findings: &mut Findings) {
    match (account.found, account.configured) {
        (Some(id), Some(_)) => findings.ok("account", id),
        (Some(id), None) => findings.warn(
            "account",
            "the cluster's AWS account is not configured, so another account's instances with the same addresses could be updated",
            format!("if {id} is the right one, add this line to [clusters.{name}] once every worker is upgraded: aws_account = \"{id}\""),
        ),
        (None, _) => findings.warn("account", "EC2 did not name the instances' owner", "check `aws.endpoint`"),
    }
}

/// Explains the unresponsive nodes whose instances are stopped or terminated. Returns those that have no instance.
async fn note_instance_states(cluster: &ClusterHandle, region: &str, findings: &mut Findings) -> Vec<Address> {
    let mut without_instance = Vec::new();
    for node in findings.unresponsive_nodes() {
        match instance_at(cluster, &node).await {
            Ok(Some(Instance { id, state, .. })) if state.is_off() => {
                let start = Suggestion::Shell(format!("aws ec2 start-instances --region {region} --instance-ids {id}"));
                let fix = if state.is_gone() { Text::from(REPLACE_NODE) } else { start.into() };
                findings.note_cause(&node, format!("its instance {id} is {state}"), fix);
            }
            Ok(Some(_)) => {}
            Ok(None) => without_instance.push(node),
            Err(error) => findings.warn("instances", format!("cannot look up {node}: {error}"), "run `doctor` again"),
        }
    }
    without_instance
}

async fn check_permissions(fleet: &dyn Fleet, instances: &[&Instance], fence: bool, findings: &mut Findings) {
    // `inspect` tests a type change only if it is given several types for an instance. There is no target type here, so
    // pass the current type twice.
    let resize = |instance: &&Instance| (instance.id.clone(), vec![instance.instance_type.clone(); 2]);
    let resizes = instances.iter().map(resize).collect();
    let describe_type = async { fleet.type_info(&instances.first()?.instance_type).await.err() };
    let (inspection, type_error) = tokio::join!(fleet.inspect(&resizes), describe_type);

    if let Some(error) = type_error {
        findings.fail("iam", Unanswered::from(error).why, apply_policy());
    }
    report_inspection(&inspection, fence, findings);
}

fn report_inspection(inspection: &Inspection, fence: bool, findings: &mut Findings) {
    let is_needed = |action: &IamAction| fence || !matches!(action, IamAction::Tag | IamAction::Untag);
    let needed = Vec::from_iter(inspection.rights.iter().filter(|(action, _)| is_needed(action)));

    let mut allowed = Vec::new();
    for &(action, right) in &needed {
        match (action, right) {
            (_, Right::Allowed) => allowed.push(action),
            (_, Right::Denied(why)) if account_restriction(why).is_some() => {
                findings.fail("iam", why, account_restriction(why).unwrap_or_default());
            }
            (IamAction::Reboot, Right::Denied(_)) => {
                findings.warn("iam", format!("ec2:{action} is denied, which only reboots need"), apply_policy());
            }
            (_, Right::Denied(_)) => findings.fail("iam", format!("ec2:{action} is denied"), apply_policy()),
            (_, Right::Unknown(error)) => {
                findings.warn("iam", format!("cannot test ec2:{action}: {}", error.why), "run `doctor` again");
            }
        }
    }

    // These failures are only warnings. An update can run without these queries, although its plan then warns about the
    // checks that need them.
    let attributes = inspection.attributes.values().find_map(|attributes| attributes.stop_protected.as_ref().err());
    let events = inspection.events.as_ref().and_then(|events| events.as_ref().err());
    let volumes = inspection.volumes.as_ref().and_then(|volumes| volumes.as_ref().err());
    for error in [attributes, events, volumes].into_iter().flatten() {
        findings.warn("iam", &error.why, if error.may_pass() { "run `doctor` again".into() } else { apply_policy() });
    }

    if !allowed.is_empty() {
        let summary = format!("{} of {} allowed", allowed.len(), count(needed.len(), "action"));
        findings.ok_with_summary("iam", format!("allowed: {}", list(allowed)), summary);
    }
}

#[cfg(test)]
mod tests {
    use super::super::findings::FindingStatus;
    use super::super::subject::Subject;
    use super::*;

    #[test]
    fn a_denied_action_fails_only_if_a_resize_needs_it() {
        for (action, fence, expected) in [
            (IamAction::Stop, true, (1, 0)),
            (IamAction::Modify, true, (1, 0)),
            (IamAction::Reboot, true, (0, 1)),
            (IamAction::Tag, true, (1, 0)),
            (IamAction::Tag, false, (0, 0)),
        ] {
            let rights = BTreeMap::from([(action, Right::Denied("no".into()))]);
            let mut findings = Findings::of(Subject::Cluster("prod".into()));
            report_inspection(&Inspection { rights, ..Inspection::default() }, fence, &mut findings);
            assert_eq!(
                (findings.count(FindingStatus::Failed), findings.count(FindingStatus::Warning)),
                expected,
                "{action}"
            );
        }
    }
}

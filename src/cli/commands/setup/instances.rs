//! Finds the AWS region of a cluster, and matches its members to EC2 instances as a worker does.

use std::collections::{BTreeMap, BTreeSet};

use super::nodes::Nodes;
use super::{SetupArgs, prompt};
use crate::app::failure::Failure;
use crate::cli::wire::{fleet, handle, load_credentials};
use crate::config::commands::Hooks;
use crate::config::{Aws, Cluster, DEFAULT_MAX_REPLICATION_DELAY};
use crate::domain::auto_scaling::GroupAccess;
use crate::domain::capacity::RESERVED_PLACES;
use crate::domain::ec2::account_remedy;
use crate::domain::environment::UNTRUSTED_CERTIFICATE;
use crate::domain::ids::{Address, NodeName};
use crate::domain::membership::StaleEntry;
use crate::domain::reason;
use crate::event::Reason;
use crate::lifecycle::observed::{Survey, SurveyedMember};
use crate::ports::{CallClass, Fleet, FleetError};
use crate::views::plain;
use crate::worker::{Neighbours, survey_with_stale_entries};

const SET_REGION: &str = "pass the instances' region with --region, such as eu-west-1";

/// The instances of a cluster, and the settings with which they were found.
pub(super) struct Instances {
    pub region: String,
    /// The instances' owner, if EC2 has described any.
    pub account: Option<String>,
    pub profile: Option<String>,
    pub role_arn: Option<String>,
    /// The members that match exactly one instance.
    pub matched: BTreeMap<NodeName, SurveyedMember>,
    /// The gossip entries that are not members.
    pub stale: Vec<StaleEntry>,
    pub warnings: Vec<String>,
}

/// Asks for a region until EC2 has an instance with an address of at least one member.
pub(super) async fn discover(args: &SetupArgs, nodes: &Nodes) -> Result<Instances, Failure> {
    let seeds = nodes.members.certain_addresses();
    let region = match &args.region {
        Some(region) => Some(region.trim().to_lowercase()),
        None => seeds.iter().find_map(region_in_host_name),
    };
    // Each node needs an instance of its own, so EC2 cannot match such nodes in any region.
    let share_a_host = seeds.len() > 1 && seeds.iter().all(|node| node.has_host(&seeds[0].host));
    let mut cluster = Cluster {
        seeds,
        voters: Some(nodes.voters),
        tls: nodes.tls,
        ca_file: nodes.ca_file.clone(),
        login: nodes.login.clone(),
        allowed_types: Vec::new(),
        max_replication_delay: DEFAULT_MAX_REPLICATION_DELAY,
        first_answer_timeout: None,
        fence: true,
        allow_writes: false,
        allow_open_store: false,
        cluster_dns: nodes.cluster_dns.clone(),
        max_reserved_places: RESERVED_PLACES,
        group_access: GroupAccess::default(),
        hooks: Hooks::default(),
        aws_account: None,
        aws: Aws { region, profile: args.profile.clone(), role_arn: args.role_arn.clone(), endpoint: None },
        nodes: BTreeMap::new(),
    };

    loop {
        let (problem, remedy) = match fleet(&cluster).await {
            Ok(fleet) => {
                let region = fleet.region().unwrap_or_default().to_owned();
                load_credentials(&fleet).await;
                fleet.check_credentials().await.map_err(|error| ec2_failure(&error, &region))?;

                let handle = handle(&cluster, fleet)?;
                let (survey, stale) = survey_with_stale_entries(&handle, &Neighbours::new()).await;
                let account = handle.fleet.account().found;

                if is_right_region(&survey) {
                    return Ok(Instances::of(survey, stale, region, account, cluster.aws));
                }
                check_only_instances_are_missing(&survey)?;
                if share_a_host {
                    return Ok(Instances::of(survey, stale, region, account, cluster.aws));
                }
                (
                    format!("EC2 in {region} has no instance with the address or name of any node"),
                    "pass the instances' region with --region, and their account with --profile or --role-arn; for \
                     nodes behind NAT, write the configuration by hand (docs/reference/configuration.md)",
                )
            }
            Err(error) => match (error.code.as_str(), &cluster.aws.region) {
                ("NoRegion", _) => ("no AWS region is set in AWS_REGION or the profile".to_owned(), SET_REGION),
                ("NoCredentials" | "BadCaBundle" | "BadProfile", _) => {
                    return Err(Failure::usage(plain(&error.message)));
                }
                ("BadRegion", Some(region)) => (format!("`{region}` is not an AWS region"), SET_REGION),
                _ => (error.message, SET_REGION),
            },
        };

        let answer = prompt::ask(&problem, "AWS region of the instances", remedy)?;
        cluster.aws.region = Some(answer.to_lowercase());
    }
}

/// Whether EC2 knows any of the nodes in the surveyed region.
fn is_right_region(survey: &Survey) -> bool {
    // A wrong region gives one reason in all. If EC2 knows the peers' addresses, each node has its own.
    let unmatched = survey.reasons.iter().filter(|reason| reason.code == reason::NO_INSTANCE).count();
    // The remedy for several matches is in the configuration, which must therefore be written.
    let is_ambiguous = survey.reasons.iter().any(|reason| reason.code == reason::SEVERAL_INSTANCES);
    !survey.members.is_empty() || unmatched > 1 || is_ambiguous
}

impl Instances {
    /// The names of the Auto Scaling groups that the instances belong to.
    pub fn groups(&self) -> BTreeSet<&str> {
        self.matched.values().filter_map(|member| member.instance.auto_scaling_group.as_deref()).collect()
    }

    fn of(
        survey: Survey,
        stale: Vec<StaleEntry>,
        region: String,
        account: Option<String>,
        Aws { profile, role_arn, .. }: Aws,
    ) -> Self {
        let warning = |reason: &Reason| format!("{}; {}", reason.found, reason.remedy);
        let warnings = survey.reasons.iter().map(warning).chain(survey.missing).collect();
        Self { region, account, profile, role_arn, matched: survey.members, stale, warnings }
    }
}

/// Returns the region in an EC2 private DNS name, such as `ip-10-0-1-11.eu-west-1.compute.internal`.
fn region_in_host_name(node: &Address) -> Option<String> {
    match node.host.to_ascii_lowercase().split_terminator('.').collect::<Vec<_>>()[..] {
        [_, region, "compute", "internal"] => Some(region.to_owned()),
        [_, "ec2", "internal"] => Some("us-east-1".to_owned()),
        _ => None,
    }
}

fn ec2_failure(error: &FleetError, region: &str) -> Failure {
    let message = plain(&format!("cannot describe the instances in {region}: {}", error.message));
    match error.class {
        _ if error.code == UNTRUSTED_CERTIFICATE => Failure::unreachable(message),
        _ if error.code == "NoCredentials" => Failure::usage(format!("{message}; --profile selects a profile")),
        _ if account_remedy(&error.code).is_some() => Failure::usage(message),
        CallClass::Denied | CallClass::Unauthenticated => {
            Failure::usage(format!("{message}; setup needs ec2:DescribeInstances, and --profile selects a profile"))
        }
        _ => Failure::unreachable(format!("{message}; check --region and this machine's route to AWS")),
    }
}

/// Checks why a survey matched no member, and fails if trying another region would not help.
fn check_only_instances_are_missing(survey: &Survey) -> Result<(), Failure> {
    if !survey.missing.is_empty() {
        return Err(Failure::unreachable(plain(&survey.missing.join("; "))));
    }
    match survey.reasons.iter().find(|reason| reason.code != reason::NO_INSTANCE) {
        Some(reason) => Err(Failure::usage(plain(&reason.to_string()))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_dns_name_reveals_the_region() {
        let region = |host: &str| region_in_host_name(&Address::new(host, 2113));
        assert_eq!(region("ip-10-0-1-11.eu-west-3.compute.internal").as_deref(), Some("eu-west-3"));
        assert_eq!(region("i-0abc.EC2.internal.").as_deref(), Some("us-east-1"));
        assert_eq!((region("10.0.1.11"), region("node1.db.example.internal")), (None, None));
    }
}

//! `esdb-rollout policy`: prints the IAM policy that the configured clusters need. It changes nothing.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};

use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::cli::output::print::{PLAIN, note, print};
use crate::cli::wire;
use crate::config::{Cluster, Config};
use crate::domain::auto_scaling::GroupAccess;
use crate::domain::ids::{ClusterName, InstanceId};
use crate::domain::instance::{FENCE_TAG, Instance};
use crate::ec2::Ec2Fleet;
use crate::exit::Exit;
use crate::iam::statements::Feature;
use crate::iam::{ClusterAccess, PolicyDocument, Selection, Tag, VolumeKeys};
use crate::ports::Fleet;
use crate::runner::calls_systems_manager;
use crate::views::{Suggestion, Text, plain, quoted, text};
use crate::worker::{Neighbours, survey_members};

const WITHOUT_DISCOVERY: &str = "to print the policy without discovery, pass --tag KEY=VALUE and --account ID";

/// IAM's limit for all inline policies of a role, in characters other than white space.
const INLINE_POLICY_MAX: usize = 10_240;

/// The options of `policy`.
#[derive(Args, Debug)]
pub struct PolicyArgs {
    /// Cluster to cover. Can be repeated [default: all configured clusters]
    #[arg(long, value_name = "NAME")]
    cluster: Vec<String>,
    /// Operations to allow, separated by commas
    #[arg(long, value_delimiter = ',', value_name = "LIST", default_value = "resize,restart,reboot")]
    operations: Vec<AllowedOperation>,
    /// Allow capacity reservations, for `start --hold-capacity`
    #[arg(long)]
    hold_capacity: bool,
    /// Allow the packaged scripts to run through Systems Manager. This gives root access to the nodes
    #[arg(long)]
    ssm: bool,
    /// Allow the use of this KMS key, in addition to the keys of the discovered volumes. Can be repeated [default with
    /// --account: every key of that account and region, only through EC2]
    #[arg(long, value_name = "ARN", value_parser = key_arn)]
    kms_key: Vec<String>,
    /// Select the instances by this tag instead of by their IDs, so that the policy covers replacements
    #[arg(long, value_name = "KEY=VALUE", value_parser = tag)]
    tag: Option<Tag>,
    /// AWS account of the instances. With this and --tag, neither the nodes nor EC2 are queried
    #[arg(long, value_name = "ID", value_parser = account_id, requires = "tag")]
    account: Option<String>,
    /// Print the policy that lets the worker's own credentials assume each cluster's `role_arn` instead
    #[arg(long, conflicts_with_all = ["operations", "hold_capacity", "ssm", "kms_key", "tag", "account"])]
    assume_roles: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AllowedOperation {
    Resize,
    Restart,
    Reboot,
    Command,
    Scavenge,
}

fn tag(text: &str) -> Result<Tag, String> {
    match text.split_once('=') {
        Some((FENCE_TAG, _)) => Err("the worker sets this tag itself; use a tag that identifies the cluster".into()),
        Some((key, value)) if !key.is_empty() && !value.is_empty() => Ok(Tag { key: key.into(), value: value.into() }),
        _ => Err("expected KEY=VALUE, such as Cluster=eventstore-prod".into()),
    }
}

fn account_id(text: &str) -> Result<String, String> {
    let is_id = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_id { Ok(text.to_owned()) } else { Err("expected the 12 digits of an AWS account ID".into()) }
}

fn key_arn(text: &str) -> Result<String, String> {
    let parts: Vec<&str> = text.split(':').collect();
    match parts[..] {
        ["arn", _, "kms", _, _, resource] if resource.starts_with("key/") => Ok(text.to_owned()),
        _ => Err("expected the ARN of a key, such as arn:aws:kms:REGION:ACCOUNT:key/ID, and not an alias".into()),
    }
}

impl PolicyArgs {
    fn features(&self, cluster: &Cluster, groups: GroupAccess) -> BTreeSet<Feature> {
        let allows = |operation| self.operations.contains(&operation);
        let takes_nodes_down = self.operations.iter().any(|operation| *operation != AllowedOperation::Scavenge);
        let features = [
            (Feature::Always, true),
            (Feature::StopAndStart, self.stops_instances()),
            (Feature::Resize, allows(AllowedOperation::Resize)),
            (Feature::Reboot, allows(AllowedOperation::Reboot)),
            (Feature::Fence, cluster.fence),
            (Feature::HoldCapacity, self.hold_capacity),
            (Feature::Ssm, self.ssm),
            (Feature::ReadGroups, groups != GroupAccess::Refuse),
            (Feature::SuspendGroups, groups == GroupAccess::Suspend && takes_nodes_down),
        ];
        features.into_iter().filter_map(|(feature, is_used)| is_used.then_some(feature)).collect()
    }

    fn stops_instances(&self) -> bool {
        self.operations
            .iter()
            .any(|operation| matches!(operation, AllowedOperation::Resize | AllowedOperation::Restart))
    }
}

/// Prints the policy.
pub(crate) async fn run(args: &PolicyArgs, config: &Config) -> Result<Exit, Failure> {
    let clusters = selected_clusters(args, config)?;
    let roles: BTreeSet<String> = clusters.iter().filter_map(|(_, cluster)| cluster.aws.role_arn.clone()).collect();

    let policy = if args.assume_roles {
        if roles.is_empty() {
            return Err(Failure::usage("no selected cluster has `aws.role_arn`; omit --assume-roles"));
        }
        PolicyDocument::for_roles(roles)
    } else {
        if args.hold_capacity && !args.stops_instances() {
            return Err(Failure::usage("--hold-capacity needs `resize` or `restart` in --operations"));
        }
        require_one_identity(&clusters)?;

        let mut all = Vec::new();
        for &(name, cluster) in &clusters {
            let features = args.features(cluster, cluster.group_access);
            let access = access(args, name, cluster, features).await;
            all.push(access.map_err(|e| e.during(format!("cluster {name}")))?);
        }

        if !args.ssm {
            warn_if_ssm_is_needed(&clusters, config);
        }
        for role in roles {
            note(&plain(&format!("attach this policy to {role}; `policy --assume-roles` prints the worker's own")));
        }
        PolicyDocument::for_clusters(&all)
    };

    let size = serde_json::to_string(&policy).map_err(Failure::other)?.chars().count();
    if size > INLINE_POLICY_MAX {
        note(&format!(
            "this policy has {size} characters, and IAM allows {INLINE_POLICY_MAX} in a role's inline policies; select \
             the instances with --tag KEY=VALUE"
        ));
    }
    print(&serde_json::to_string_pretty(&policy).map_err(Failure::other)?)?;
    Ok(Exit::Completed)
}

fn require_one_identity(clusters: &[(&ClusterName, &Cluster)]) -> Result<(), Failure> {
    let identities: BTreeSet<_> =
        clusters.iter().map(|(_, cluster)| (&cluster.aws.profile, &cluster.aws.role_arn)).collect();
    if identities.len() > 1 {
        return Err(Failure::usage(
            "the clusters use different AWS profiles or roles, and each needs its own policy; select the clusters \
             of one role with --cluster",
        ));
    }
    Ok(())
}

fn selected_clusters<'a>(
    args: &PolicyArgs,
    config: &'a Config,
) -> Result<Vec<(&'a ClusterName, &'a Cluster)>, Failure> {
    let configured = &config.clusters;
    if configured.is_empty() {
        return Err(Failure::usage(text!(
            "no cluster is configured; run `{}`, or pass --config",
            Suggestion::Bare("setup ADDRESS")
        )));
    }

    let mut names = BTreeSet::new();
    for typed in &args.cluster {
        let name = cluster_or_only(Some(typed), config)?;
        if !configured.contains_key(&name) {
            return Err(Failure::usage(format!("cluster {name} is not configured; correct --cluster")));
        }
        names.insert(name);
    }
    Ok(configured.iter().filter(|(name, _)| names.is_empty() || names.contains(name)).collect())
}

/// Determines a cluster's resources, from the options or else by discovery.
async fn access(
    args: &PolicyArgs,
    name: &ClusterName,
    cluster: &Cluster,
    features: BTreeSet<Feature>,
) -> Result<ClusterAccess, Failure> {
    let fleet = wire::fleet(cluster).await.map_err(|error| Failure::usage(error.message))?;
    let Some(region) = fleet.region().map(str::to_owned) else {
        return Err(Failure::usage("no AWS region is configured; set `aws.region`"));
    };
    let mut keys: BTreeSet<String> = args.kms_key.iter().cloned().collect();

    if let (Some(tag), Some(account)) = (args.tag.clone(), args.account.clone()) {
        // The volumes are unknown here, and without its volume's key a stopped instance cannot start.
        let keys = if keys.is_empty() { VolumeKeys::Any } else { VolumeKeys::Listed(keys) };
        return Ok(ClusterAccess {
            features,
            region,
            account,
            instances: Selection::Tagged(tag.clone()),
            groups: Selection::Tagged(tag),
            // The policy must allow the current types, for a rollback. They are unknown here, so allow every type
            // instead of only `allowed_types`.
            instance_types: BTreeSet::new(),
            keys,
        });
    }

    let members = discover(name, cluster, &fleet).await?;
    let ids: BTreeSet<InstanceId> = members.iter().map(|instance| instance.id.clone()).collect();
    let first = ids.first().ok_or_else(|| Failure::refused(format!("no instance was found; {WITHOUT_DISCOVERY}")))?;
    let account = fleet.account_of(first).await.map_err(|error| Failure::unreachable(error.to_string()))?;
    if features.contains(&Feature::StopAndStart) {
        keys.extend(volume_keys(&fleet, &ids).await?);
    }

    let groups: BTreeSet<String> = members.iter().filter_map(|instance| instance.auto_scaling_group.clone()).collect();
    let instances = match &args.tag {
        Some(tag) => {
            warn_if_untagged(&members, tag, &region);
            Selection::Tagged(tag.clone())
        }
        None => {
            if !groups.is_empty() {
                note(&format!("{name}: an Auto Scaling group can replace these instances; --tag covers new ones too"));
            }
            // A configured node that is down is missing from gossip, but may return.
            Selection::Listed(ids.into_iter().chain(cluster.nodes.values().map(|node| node.instance.clone())).collect())
        }
    };

    let mut instance_types: BTreeSet<String> = cluster.allowed_types.iter().cloned().collect();
    if !instance_types.is_empty() {
        // A rollback needs the current types.
        instance_types.extend(members.iter().map(|instance| instance.instance_type.to_string()));
    }
    Ok(ClusterAccess {
        features,
        region,
        account,
        instances,
        groups: Selection::Listed(groups),
        instance_types,
        keys: VolumeKeys::Listed(keys),
    })
}

/// Finds the instances of a cluster's members, as a worker would.
async fn discover(name: &ClusterName, cluster: &Cluster, fleet: &Ec2Fleet) -> Result<Vec<Instance>, Failure> {
    wire::load_credentials(fleet).await;
    let handle = wire::handle(cluster, fleet.clone())?;
    let survey = survey_members(&handle, &Neighbours::new()).await;

    if let Some(reason) = survey.reasons.first() {
        return Err(Failure::refused(text!(
            "{}; {}; or, {WITHOUT_DISCOVERY}",
            &reason.found,
            Text::stored(&reason.remedy)
        )));
    }
    if let Some(missing) = survey.missing.first() {
        return Err(Failure::unreachable(format!("{missing}; {WITHOUT_DISCOVERY}")));
    }
    for absent in &survey.absent {
        note(&plain(&format!("{name}: the policy may miss a node: {absent}")));
    }
    Ok(survey.members.into_values().map(|member| member.instance).collect())
}

/// The KMS keys of the instances' encrypted volumes.
async fn volume_keys(fleet: &Ec2Fleet, ids: &BTreeSet<InstanceId>) -> Result<Vec<String>, Failure> {
    // The lists of types are empty, so that no dry run is made.
    let inspection = fleet.inspect(&ids.iter().map(|id| (id.clone(), Vec::new())).collect()).await;
    let volumes = inspection.volumes.transpose().map_err(|error| {
        let text = format!("cannot find the keys of the volumes: {}; {WITHOUT_DISCOVERY}", error.why);
        if error.may_pass() { Failure::unreachable(text) } else { Failure::refused(text) }
    })?;

    let mut keys = Vec::new();
    for volume in volumes.unwrap_or_default() {
        match volume.kms_key.as_deref().map(key_arn) {
            Some(Ok(key)) => keys.push(key),
            Some(Err(_)) => note(&format!("EC2 does not identify the key of {}; pass it with --kms-key", volume.id)),
            None => {}
        }
    }
    Ok(keys)
}

/// Names the clusters' commands that a policy without `--ssm` would break.
fn warn_if_ssm_is_needed(clusters: &[(&ClusterName, &Cluster)], config: &Config) {
    let mut names = Vec::new();
    for (name, command) in &config.commands {
        let is_allowed =
            command.clusters.is_empty() || clusters.iter().any(|(cluster, _)| command.clusters.contains(*cluster));
        if is_allowed && calls_systems_manager(command) {
            names.push(format!("`{name}`"));
        }
    }

    if !names.is_empty() {
        note(&plain(&format!(
            "this policy does not allow Systems Manager, which is needed to run {}; add --ssm",
            names.join(", ")
        )));
    }
}

fn warn_if_untagged(members: &[Instance], Tag { key, value }: &Tag, region: &str) {
    let untagged = members.iter().filter(|instance| instance.details.tags.get(key) != Some(value));
    let ids: Vec<&str> = untagged.map(|instance| instance.id.as_str()).collect();
    if !ids.is_empty() {
        let tags = quoted(&serde_json::json!([{ "Key": key, "Value": value }]).to_string());
        let command = format!("aws ec2 create-tags --region {region} --resources {} --tags {tags}", ids.join(" "));
        PLAIN.note(text!(
            "the policy does not cover these instances until they have the tag: {}",
            Suggestion::Shell(command)
        ));
        if members.iter().any(|instance| instance.auto_scaling_group.is_some()) {
            note("also tag their Auto Scaling group, with `propagate_at_launch`, so that replacements get the tag");
        }
    }
}

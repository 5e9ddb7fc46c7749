//! Checks a cluster's nodes: connections, certificates, server versions and the user's permissions.

use std::collections::BTreeSet;

use futures::future::{join_all, select_ok};
use jiff::Timestamp;

use super::certificates::{CLUSTER_REMEDIES, TlsSettings, check_nodes};
use super::ec2;
use super::file::without_remedy;
use super::findings::{Findings, list};
use super::machine::{Reported, load_credentials};
use super::subject::Subject;
use crate::cli::queries::membership::{Members, NodeAccess, access};
use crate::config::{Cluster, Config};
use crate::domain::cluster::ServerVersion;
use crate::domain::environment::{ClockOffset, SET_THE_CLOCK};
use crate::domain::ids::{Address, ClusterName};
use crate::esdb::{AdminConfig, HttpAdmin};
use crate::lifecycle::observed::Survey;
use crate::ports::{Clock, ClusterAdmin, Fleet, NodeError};

pub(super) struct CheckedCluster {
    pub findings: Findings,
    /// `None` unless its instances were found.
    pub survey: Option<Survey>,
}

/// Checks a configured cluster in the database and in AWS.
pub(super) async fn check(name: &ClusterName, config: &Config, clock: &dyn Clock) -> CheckedCluster {
    let mut findings = Findings::of(Subject::Cluster(name.clone()));
    let cluster = &config.clusters[name];
    let mut in_aws = findings.branch();
    let connect_to_aws = async {
        let fleet = ec2::connect(cluster, &mut in_aws).await?;
        Some((ec2::check_credentials(&fleet, &mut in_aws).await, fleet))
    };
    let (database, aws) = tokio::join!(check_database(cluster, clock.wall(), &mut findings), Box::pin(connect_to_aws));
    let (nodes, admin) = database.ok().unzip();
    findings.extend(in_aws);

    let survey = match &aws {
        Some((Ok(()), fleet)) => ec2::check(name, config, fleet.clone(), nodes, &mut findings).await,
        Some((Err(Reported), _)) | None => None,
    };

    let now = clock.wall();
    let aws_time = aws.and_then(|(_, fleet)| fleet.aws_time());
    let node_time = admin.and_then(|admin| admin.node_time());
    match ClockOffset::of(now, aws_time, node_time) {
        Some(offset) if offset.is_excessive() => {
            findings.warn("clock", format!("this machine's clock is {offset}"), SET_THE_CLOCK);
        }
        Some(offset) => findings.ok("clock", offset),
        None => {
            findings.warn("clock", "not compared, because no response had a Date header", "check it with `date -u`")
        }
    }
    CheckedCluster { findings, survey }
}

/// The addresses of a cluster's nodes.
pub(super) struct Nodes {
    pub responsive: Vec<Address>,
    pub voters: Vec<Address>,
}

/// Returns the nodes and their client, or an error if the user cannot list or manage them.
async fn check_database(
    cluster: &Cluster,
    now: Timestamp,
    findings: &mut Findings,
) -> Result<(Nodes, HttpAdmin), Reported> {
    let cluster_dns = cluster.cluster_dns.as_deref();
    let credentials = load_credentials(cluster.login.as_ref(), findings);
    let config = AdminConfig {
        tls: cluster.tls,
        ca_file: cluster.ca_file.clone(),
        credentials: credentials.as_ref().ok().cloned().flatten(),
    };
    let user = config.credentials.as_ref().map(|credentials| credentials.user.clone());
    let admin = HttpAdmin::with_cluster_dns(config, cluster_dns).map_err(|error| {
        findings.fail("certificates", without_remedy(&error), error.remedy);
        Reported
    })?;

    let members = read_members(&admin, cluster).await;
    let nodes: BTreeSet<Address> =
        members.iter().flat_map(Members::certain_addresses).chain(cluster.seeds.iter().cloned()).collect();
    let tls = TlsSettings {
        enabled: cluster.tls,
        verified: true,
        ca_file: cluster.ca_file.as_deref(),
        cluster_dns,
        remedies: CLUSTER_REMEDIES,
    };
    let responsive = check_nodes(&Vec::from_iter(nodes), &tls, now, findings).await?;

    credentials?;
    let allowed = check_user(&admin, &responsive, user.as_deref(), findings).await;

    let members = match members {
        Ok(members) => members,
        // Gossip can require authentication, and the problem with the user has already been reported.
        Err(NodeError::Status { status: 401 | 403, .. }) if allowed.is_err() => return Err(Reported),
        Err(error) => {
            findings.fail("members", error, "check that `seeds` lists nodes, and that gossip over HTTP is enabled");
            return Err(Reported);
        }
    };
    check_members(&members, cluster.voters, findings);
    note_stale_seeds(&members, cluster, findings);
    match members.version_warning() {
        Some((problem, fix)) => findings.warn("versions", problem, fix),
        None => findings.ok("versions", list(members.versions())),
    }
    check_crash_loop(&members, findings);

    allowed?;
    let voters = members.all().filter(|member| !member.is_read_only_replica);
    let voters = voters.map(|member| member.address.clone()).collect();
    Ok((Nodes { responsive, voters }, admin))
}

/// Warns of the versions whose restart a plan refuses, because the page and alarms cannot waive that.
fn check_crash_loop(members: &Members, findings: &mut Findings) {
    let mut affected = members.versions();
    affected.retain(|version| ServerVersion::parse(version).is_some_and(ServerVersion::has_crash_loop));
    // A single voter never follows, so a plan accepts it.
    if !affected.is_empty() && members.voters() > 1 {
        findings.warn(
            "versions",
            format!("updates that restart a node are refused, because {} can then crash in a loop", list(affected)),
            "upgrade the server (docs/reference/servers.md), or add `--waive serverCrashLoop --why REASON` to an update",
        );
    }
}

/// Reads the members from the first seed that responds.
async fn read_members(admin: &HttpAdmin, cluster: &Cluster) -> Result<Members, NodeError> {
    let attempts = cluster.seeds.iter().map(|seed| Box::pin(async move { admin.gossip(seed).await.map(|_| seed) }));
    // The configuration has at least one seed.
    let (seed, _) = select_ok(attempts).await?;
    let (members, cluster_size) = tokio::join!(Members::read(admin, seed), admin.cluster_size(seed));
    let mut members = members?;

    // A failure of this request is reported by the checks of the user and the instances.
    let reported_voters = cluster_size.ok().flatten();
    if let Some(voters) = reported_voters.or(cluster.voters) {
        members.leave_out_replaced_voters(voters);
    }
    Ok(members)
}

async fn check_user(
    admin: &HttpAdmin,
    nodes: &[Address],
    user: Option<&str>,
    findings: &mut Findings,
) -> Result<(), Reported> {
    let responses = join_all(nodes.iter().map(|node| access(admin, node))).await;
    let any = |access: NodeAccess| responses.contains(&Ok(access));
    let who = user.map_or("an anonymous user".to_owned(), |user| format!("user `{user}`"));

    if any(NodeAccess::WrongPassword) {
        findings.fail("user", format!("the name or password of {who} is wrong"), "correct the `credentials_file`");
        return Err(Reported);
    }
    if any(NodeAccess::Denied) {
        let fix = "set `credentials_file` to a user in $ops or $admins";
        findings.fail("user", format!("{who} cannot manage nodes"), fix);
        return Err(Reported);
    }

    if any(NodeAccess::Operator) {
        findings.ok("user", format!("{who} can manage nodes"));
    } else {
        let error = responses.iter().find_map(|response| response.as_ref().err());
        let cause = error.map_or("/info/options and /admin are disabled".to_owned(), ToString::to_string);
        findings.warn("user", format!("cannot test {who}: {cause}"), "verify that the user is in $ops or $admins");
    }
    Ok(())
}

fn check_members(members: &Members, configured: Option<u32>, findings: &mut Findings) {
    let voters = members.voters();
    let down: Vec<_> = members.all().filter(|member| !member.is_alive).collect();
    if !down.is_empty() {
        for member in down {
            findings.warn(
                "members",
                format!("gossip reports {} as down", member.address),
                "start the server there, or remove it from the configuration if it was retired",
            );
            findings.mark_unresponsive(&member.address);
        }
    } else if let Some(configured) = configured
        && configured != voters
    {
        let detail = format!("`voters` is {configured}, but gossip lists {voters}");
        findings.fail("members", detail, "start the missing nodes; `voters` must equal the servers' ClusterSize");
    } else {
        findings.ok("members", format!("{} alive, of which {voters} voting", members.all().count()));
    }
}

/// Notes the seeds that are not members. While a member is missing or down, such a seed may be another name of it.
fn note_stale_seeds(members: &Members, cluster: &Cluster, findings: &mut Findings) {
    let has_dead_member = members.certain().any(|member| !member.is_alive);
    let lacks_a_voter = cluster.voters.is_some_and(|configured| configured > members.voters());
    if has_dead_member || lacks_a_voter {
        return;
    }

    let addresses = members.certain_addresses();
    let unlisted = list(addresses.iter().filter(|address| !cluster.seeds.contains(address)));
    let others =
        if unlisted.is_empty() { String::new() } else { format!(", but lists {unlisted}, which `seeds` lacks") };
    for seed in cluster.seeds.iter().filter(|seed| !members.addresses().contains(seed)) {
        let fix = "if that node was replaced or retired, correct `seeds` and the event store's `connection`";
        findings.note_cause(seed, format!("gossip does not list it as a member{others}"), fix);
    }
}

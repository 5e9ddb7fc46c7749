//! Discovers a cluster's TLS setting and members, and obtains a CA and a user that work with it.

use std::path::{Path, PathBuf};

use futures::future::{join_all, select_ok};

use super::target::GivenCluster;
use super::{prompt, voters};
use crate::app::failure::Failure;
use crate::cli::output::print::note;
use crate::cli::queries::certificate::{Certificate, PROBE_CANNOT_CONNECT, Remedies, explain_rejection};
use crate::cli::queries::membership::{CHECK_ROUTE, Members, NodeAccess, access};
use crate::cli::wire::credentials;
use crate::config::{LoginSource, text};
use crate::domain::ids::Address;
use crate::domain::membership::unreachable_clients_address;
use crate::esdb::{AdminConfig, CertificateRejection, HttpAdmin, Transport, TransportProbe};
use crate::ports::{ClusterAdmin, NodeError};
use crate::views::{Suggestion, plain, quoted, text};

const SET_CA: &str = "pass the certificate of the cluster's CA with --ca-file FILE";
const REMEDIES: Remedies<'static> = Remedies {
    unknown_issuer: SET_CA,
    wrong_name: "run setup with an address that it covers, or with the cluster's DNS name (the servers' ClusterDns) as \
                 the only host if it covers that; otherwise make the nodes advertise names that the certificates \
                 cover (AdvertiseHostToClientAs), or reissue the certificates",
};
const SET_USER: &str = "pass --credentials-file FILE, with `user:password` of a user in $ops or $admins, such as ops";

/// The password that the server gives its built-in users.
const DEFAULT_PASSWORD: &str = "changeit";

/// A cluster's members, and the settings with which they were reached.
pub(super) struct Nodes {
    pub members: Members,
    pub voters: u32,
    pub tls: bool,
    pub ca_file: Option<PathBuf>,
    /// The name that the user gave, if a member's certificate covers it and not the member's address.
    pub cluster_dns: Option<String>,
    pub login: Option<LoginSource>,
    pub warnings: Vec<String>,
}

/// Connects to the first host that responds, and reads the members from its gossip.
pub(super) async fn discover(target: &GivenCluster, given_voters: Option<u32>) -> Result<Nodes, Failure> {
    let Seed { address: seed, transport, probe, ca_file } = connect(target).await?;
    let tls = transport.certificate.is_some();
    let mut warnings = Vec::new();
    if !tls && target.login.is_some() {
        warnings.push("the cluster does not use TLS, so the credentials were neither sent nor saved".to_owned());
    }
    let ca_file = if tls { ca_file } else { None };
    let login = if tls { target.login.clone() } else { None };
    let anonymous = AdminConfig { tls, ca_file: ca_file.clone(), credentials: None };
    let (admin, login) = log_in(&seed, anonymous, login).await?;

    let mut members = Members::read(&admin, &seed).await.map_err(not_a_node)?;
    let reported = admin.cluster_size(&seed).await.map_err(not_a_node)?;
    let voters = voters::determine(&members, reported, given_voters, &mut warnings)?;
    members.leave_out_replaced_voters(voters);
    if members.voters() < voters {
        warnings.push(format!(
            "gossip lists only {} of {voters} voters; start the others, and add them to `seeds`",
            members.voters()
        ));
    }

    let needs_name = check_members(&members, &probe, &mut warnings).await?;
    let cluster_dns = if needs_name { target.dns_name() } else { None };
    if let Some(name) = &cluster_dns {
        warnings.push(format!("the certificates cover {name} and not the nodes' addresses, so {PROBE_CANNOT_CONNECT}"));
    }
    if let Some((problem, remedy)) = members.version_warning() {
        warnings.push(format!("{problem}; {remedy}"));
    }
    Ok(Nodes { members, voters, tls, ca_file, cluster_dns, login, warnings })
}

/// A host that has responded, and the probe and CA file that accept it.
struct Seed {
    address: Address,
    transport: Transport,
    probe: TransportProbe,
    ca_file: Option<PathBuf>,
}

/// Finds a host that responds, and asks for a CA until the host's certificate is trusted.
async fn connect(target: &GivenCluster) -> Result<Seed, Failure> {
    let ask_for_ca = |problem: &str, remedy: &str| prompt::ask_path(problem, "CA certificate file", remedy).map(Some);
    let mut ca_file = target.ca_file.clone();
    loop {
        let probe = match TransportProbe::with_cluster_dns(ca_file.as_deref(), target.dns_name().as_deref()) {
            Ok(probe) => probe,
            Err(error) => {
                let problem =
                    format!("{}: expected {}, found {}; {}", error.what, error.expected, error.found, error.remedy);
                ca_file = ask_for_ca(&problem, "then pass it with --ca-file FILE")?;
                continue;
            }
        };

        let (seed, transport) = first_response(&target.hosts, &probe).await?;
        check_tls_setting(&seed, &transport, target.tls)?;

        let Some((problem, remedy)) = explain_rejection(&seed, &transport, REMEDIES) else {
            return Ok(Seed { address: seed, transport, probe, ca_file });
        };
        if transport.rejection != Some(CertificateRejection::UnknownIssuer) {
            return Err(Failure::usage(plain(&format!("{problem}; {remedy}"))));
        }
        let tried = ca_file.map(|path| format!(", and {} {}", path.display(), why_insufficient(&path, &transport)));
        ca_file = ask_for_ca(&format!("{problem}{}", tried.unwrap_or_default()), &remedy)?;
    }
}

/// Fails if the host contradicts the TLS setting that `ADDRESS` states.
fn check_tls_setting(seed: &Address, transport: &Transport, stated_tls: Option<bool>) -> Result<(), Failure> {
    let uses_tls = transport.certificate.is_some();
    let setup = Suggestion::Arguments(format!("setup {}", quoted(&seed.to_string())));
    match stated_tls {
        Some(true) if !uses_tls => Err(Failure::usage(text!(
            "{seed} does not use TLS, but ADDRESS requires it; if the cluster is meant to be insecure, run: {}",
            setup
        ))),
        Some(false) if uses_tls => {
            Err(Failure::usage(text!("{seed} uses TLS, but ADDRESS disables it; run: {}", setup)))
        }
        _ => Ok(()),
    }
}

/// Why a CA file does not verify a node. It is certainly the wrong CA only if it has the issuer's name.
fn why_insufficient(ca_file: &Path, transport: &Transport) -> &'static str {
    let issuer = Certificate::of_node(transport).map(|certificate| certificate.issuer);
    let has_issuer = |pem: Vec<u8>| Certificate::all_in(&pem).into_iter().any(|ca| Some(ca.subject) == issuer);
    if text::read(ca_file).is_ok_and(has_issuer) {
        "is not its CA"
    } else {
        "lacks that issuer: it is another CA, or the node omits its intermediate certificate"
    }
}

async fn first_response(hosts: &[Address], probe: &TransportProbe) -> Result<(Address, Transport), Failure> {
    let attempts = hosts.iter().map(|host| {
        Box::pin(async move {
            let transport = probe.detect(host).await?;
            Ok::<_, NodeError>((host.clone(), transport))
        })
    });

    match select_ok(attempts).await {
        Ok((first, _)) => Ok(first),
        Err(error) => {
            let others = if hosts.len() > 1 { ", and no other host responded" } else { "" };
            Err(Failure::unreachable(plain(&format!("{error}{others}; {CHECK_ROUTE}"))))
        }
    }
}

/// Asks for a user until the node accepts one as an operator. Returns the client and the credentials that it uses.
async fn log_in(
    seed: &Address,
    anonymous: AdminConfig,
    mut login: Option<LoginSource>,
) -> Result<(HttpAdmin, Option<LoginSource>), Failure> {
    loop {
        let credentials = credentials(login.as_ref())?;
        let user = credentials.as_ref().map(|credentials| credentials.user.clone());
        let has_default_password = credentials.as_ref().is_some_and(|login| login.password == DEFAULT_PASSWORD);
        let admin = HttpAdmin::new(AdminConfig { credentials, ..anonymous.clone() }).map_err(Failure::invalid)?;
        let access = access(&admin, seed).await.map_err(not_a_node)?;

        let problem = match (access, user) {
            (NodeAccess::Operator, Some(user)) if has_default_password && anonymous.tls => {
                note(&plain(&format!(
                    "warning: user `{user}` has the server's default password, so anybody who can reach the cluster can \
                     control its updates. Change it (docs/how-to/database-user.md)"
                )));
                return Ok((admin, login));
            }
            (NodeAccess::Operator | NodeAccess::Unknown, _) => return Ok((admin, login)),
            _ if !anonymous.tls => {
                return Err(Failure::usage(format!(
                    "{seed} requires a user but does not use TLS, and setup never sends a password unencrypted; \
                     enable TLS, or write the configuration by hand (docs/reference/configuration.md)"
                )));
            }
            (_, None) => format!("{seed} requires a user"),
            (NodeAccess::WrongPassword, Some(user)) => format!("{seed} rejected the user name or password of `{user}`"),
            (NodeAccess::Denied, Some(user)) => format!("user `{user}` is not in $ops or $admins"),
        };
        login = Some(LoginSource::Given(prompt::ask_login(&problem, SET_USER)?));
    }
}

/// Explains the error from a host that accepts connections but does not respond like an EventStoreDB node.
fn not_a_node(error: NodeError) -> Failure {
    let check_port = "check that this is the HTTP port of an EventStoreDB node (usually 2113)";
    Failure::unreachable(plain(&match &error {
        NodeError::Status { node, status: 404, .. } => {
            format!("{node} does not serve /gossip; {check_port}, and that DisableGossipOnHttp is off")
        }
        NodeError::Other { .. } => format!("{error}; {check_port}"),
        NodeError::Status { .. } => format!("{error}; if the node is starting, try again when it is ready"),
        NodeError::Refused { .. } | NodeError::TimedOut { .. } | NodeError::Tls { .. } => {
            format!("{error}; {CHECK_ROUTE}")
        }
    }))
}

/// Connects to each member at the address that it advertises, as an update does. Adds a warning for each member
/// that does not respond. Returns whether any certificate is accepted only for the cluster's DNS name.
///
/// # Errors
/// Fails if a certificate is rejected, or if no member responds.
async fn check_members(members: &Members, probe: &TransportProbe, warnings: &mut Vec<String>) -> Result<bool, Failure> {
    let addresses = members.certain_addresses();
    let responses = join_all(addresses.iter().map(|node| probe.detect(node))).await;

    let mut unreachable = Vec::new();
    let mut needs_name = false;
    for (node, response) in addresses.iter().zip(responses) {
        match response {
            Ok(transport) => match explain_rejection(node, &transport, REMEDIES) {
                Some((problem, remedy)) => return Err(Failure::usage(plain(&format!("{problem}; {remedy}")))),
                None => needs_name |= transport.needs_cluster_dns,
            },
            Err(error) => unreachable.push(error.to_string()),
        }
    }

    if unreachable.len() == addresses.len()
        && let Some((found, remedy)) = unreachable_clients_address(members.membership())
    {
        return Err(Failure::unreachable(plain(&format!("{found}: {}; {remedy}", unreachable.join(", ")))));
    }
    warnings.extend(unreachable.into_iter().map(|error| format!("{error}; {CHECK_ROUTE}")));
    Ok(needs_name)
}

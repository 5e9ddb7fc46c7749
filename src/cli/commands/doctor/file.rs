//! The checks that need only the configuration file.

use super::findings::{Findings, list};
use super::subject::Subject;
use crate::cli::args::global::{Global, overrides};
use crate::config::{Cluster, Config, DEFAULT_FILE, Problem, Store};
use crate::domain::ids::ClusterName;
use crate::ec2::check_region;
use crate::esdb::{ClientConfigError, ConnectionString};
use crate::views::{Suggestion, Text, text};

const CHECK: &str = "configuration";
fn run_setup() -> Text {
    text!("run `{}`, or pass --config FILE", Suggestion::Bare("setup ADDRESS"))
}
const UNENCRYPTED: &str = "credentials are configured without TLS, so the password is sent unencrypted";

/// Loads and checks the configuration. Returns no settings if it is missing or invalid.
pub(super) fn check(global: &Global) -> (Findings, Option<Config>) {
    let mut findings = Findings::of(Subject::File);
    let config = match Config::load(&overrides(global)) {
        Ok(config) => config,
        Err(error) => {
            for Problem { file, key, expected, found, remedy } in error.problems {
                let file = file.map(|file| format!("{}: ", file.display())).unwrap_or_default();
                findings.fail(CHECK, format!("{file}{key}: expected {expected}, found {found}"), remedy);
            }
            return (findings, None);
        }
    };

    let Config { file, store, clusters, .. } = &config;
    match file {
        None if store.is_none() => {
            findings.fail(CHECK, format!("there is no {DEFAULT_FILE} in this directory"), run_setup());
            return (findings, None);
        }
        Some(file) if !clusters.is_empty() => {
            let valid = format!("{} is valid", file.display());
            findings.ok_with_summary(CHECK, format!("{valid} (clusters: {})", list(clusters.keys())), valid);
        }
        _ => findings.warn(CHECK, "no cluster is configured, so this machine cannot plan or run updates", run_setup()),
    }

    findings.extend(check_store(store.as_ref()));
    for (name, cluster) in clusters {
        findings.extend(check_cluster(name, cluster));
    }
    (findings, Some(config))
}

fn check_store(store: Option<&Store>) -> Findings {
    let mut findings = Findings::of(Subject::Store);
    let Some(store) = store else {
        findings.fail(CHECK, "no event store is configured", "add [store] with `connection`");
        return findings;
    };
    let connection = match ConnectionString::parse(&store.connection) {
        Ok(connection) => connection,
        Err(error) => {
            findings.fail(CHECK, without_remedy(&error), error.remedy);
            return findings;
        }
    };

    if connection.credentials().is_some() {
        let fix = "move it to a `credentials_file` with mode 0600";
        findings.warn(CHECK, "the connection string contains a password", fix);
    }
    if connection.tls() && !connection.verifies_certificates() {
        let fix = "remove tlsVerifyCert=false and set `ca_file`; the certificates must cover the addresses that the \
                   nodes advertise to clients (AdvertiseHostToClientAs)";
        findings.warn(CHECK, "certificates are not verified", fix);
    }
    if !connection.tls() && (store.login.is_some() || connection.credentials().is_some()) {
        findings.warn(CHECK, UNENCRYPTED, "set tls=true in the connection string, or remove the credentials");
    }
    findings
}

fn check_cluster(name: &ClusterName, cluster: &Cluster) -> Findings {
    let mut findings = Findings::of(Subject::Cluster(name.clone()));
    if !cluster.tls && cluster.login.is_some() {
        findings.warn(CHECK, UNENCRYPTED, "set tls = true, or remove `credentials_file`");
    }

    // The result depends only on the file, so an endpoint in the environment does not excuse the region.
    match (cluster.aws.region.as_deref().map(check_region), &cluster.aws.endpoint) {
        (None, _) => findings.warn(CHECK, "no region is set, so it depends on the environment", "set `aws.region`"),
        (Some(Ok(())), _) => {}
        (Some(Err(problem)), None) => findings.fail(CHECK, problem, "correct `aws.region`"),
        (Some(Err(problem)), Some(_)) => {
            findings.warn(CHECK, problem, "correct `aws.region`, unless `aws.endpoint` expects this name");
        }
    }
    findings
}

/// Formats an error for a finding's detail. The remedy goes into the finding's fix.
pub(super) fn without_remedy(ClientConfigError { what, expected, found, .. }: &ClientConfigError) -> String {
    format!("{what}: expected {expected}, found {found}")
}

//! Checks that nodes respond with the configured TLS setting, and that their certificates are trusted and current.

use std::path::Path;

use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};

use super::file::without_remedy;
use super::findings::{Findings, list};
use super::machine::Reported;
use crate::cli::queries::certificate::{
    Certificate, PROBE_CANNOT_CONNECT, Remedies, STORE_NAME_REMEDY, date, explain_rejection, rejected_store_voter,
};
use crate::cli::queries::membership::CHECK_ROUTE;
use crate::config::text;
use crate::domain::ids::Address;
use crate::domain::words::count;
use crate::esdb::{StoreConfig, TransportProbe};

/// How long before its expiry a certificate gets a warning. It has to be replaced on every node, which needs planning.
const EXPIRY_NOTICE: SignedDuration = SignedDuration::from_hours(30 * 24);

const SET_CA: &str = "set `ca_file` to the certificate of the CA that signed it";
const SET_CLUSTER_DNS: &str = "set `cluster_dns` to the cluster's DNS name if the certificate covers it, or reissue \
                               the certificate with the node's address";

pub(super) const CLUSTER_REMEDIES: Remedies<'static> = Remedies { unknown_issuer: SET_CA, wrong_name: SET_CLUSTER_DNS };
pub(super) const STORE_REMEDIES: Remedies<'static> = Remedies { unknown_issuer: SET_CA, wrong_name: STORE_NAME_REMEDY };

/// The TLS settings with which nodes are called.
pub(super) struct TlsSettings<'a> {
    pub enabled: bool,
    pub verified: bool,
    pub ca_file: Option<&'a Path>,
    pub cluster_dns: Option<&'a str>,
    pub remedies: Remedies<'a>,
}

/// Connects to each node, and returns those that accept the settings.
///
/// # Errors
/// Fails if there is no such node, or if the CA file is unusable.
pub(super) async fn check_nodes(
    nodes: &[Address],
    tls: &TlsSettings<'_>,
    now: Timestamp,
    findings: &mut Findings,
) -> Result<Vec<Address>, Reported> {
    let ca_file = if tls.enabled { tls.ca_file } else { None };
    let probe = TransportProbe::with_cluster_dns(ca_file, tls.cluster_dns).map_err(|error| {
        findings.fail("certificates", without_remedy(&error), error.remedy);
        Reported
    })?;
    let responses = join_all(nodes.iter().map(|node| probe.detect(node))).await;

    let mut usable = Vec::new();
    let mut verified_by_name = Vec::new();
    let mut certificates = Vec::new();
    for (node, response) in nodes.iter().zip(responses) {
        match response {
            Err(error) => {
                findings.fail("connection", error, CHECK_ROUTE);
                findings.mark_unresponsive(node);
            }
            Ok(transport) if transport.certificate.is_some() != tls.enabled => {
                let uses = if tls.enabled { "does not use" } else { "uses" };
                findings.fail("connection", format!("{node} {uses} TLS"), format!("set `tls` to {}", !tls.enabled));
            }
            Ok(transport) => match explain_rejection(node, &transport, tls.remedies) {
                Some((problem, fix)) if tls.verified => findings.fail("certificates", problem, fix),
                _ => {
                    usable.push(node.clone());
                    if transport.needs_cluster_dns {
                        verified_by_name.push(node);
                    }
                    certificates.push((format!("the certificate of {node}"), Certificate::of_node(&transport)));
                }
            },
        }
    }
    if usable.is_empty() {
        return Err(Reported);
    }

    let security = if tls.enabled { "with TLS" } else { "without TLS" };
    let summary = format!("{}, {security}", count(usable.len(), "node"));
    findings.ok_with_summary("connection", format!("{} {security}", list(&usable)), summary);
    if !verified_by_name.is_empty() {
        let detail = format!("`cluster_dns` verifies {}; {PROBE_CANNOT_CONNECT}", list(verified_by_name));
        findings.ok("certificates", detail);
    }
    if tls.enabled {
        let parsed = certificates.iter().filter_map(|(_, certificate)| certificate.as_ref());
        let issuers: Vec<String> = parsed.map(|certificate| certificate.issuer.clone()).collect();
        let authorities = relevant_authorities(&read_authorities(ca_file), &issuers);
        certificates.extend(authorities.into_iter().map(|ca| (format!("the CA {}", ca.subject), Some(ca))));
        check_expiry(&certificates, now, findings);
    }
    Ok(usable)
}

/// Checks the addresses that the event store's voters advertise, because its client calls those too.
///
/// # Errors
/// Fails if the client would reject a certificate there.
pub(super) async fn check_store_voters(store: &StoreConfig, findings: &mut Findings) -> Result<(), Reported> {
    match rejected_store_voter(store, STORE_REMEDIES).await {
        Ok(None) => return Ok(()),
        Ok(Some((problem, fix))) => findings.fail("certificates", problem, fix),
        Err(error) => findings.fail("certificates", without_remedy(&error), error.remedy),
    }
    Err(Reported)
}

/// The certificates in the CA file, or none if it cannot be read.
fn read_authorities(ca_file: Option<&Path>) -> Vec<Certificate> {
    match ca_file.map(text::read) {
        Some(Ok(pem)) => Certificate::all_in(&pem),
        Some(Err(_)) | None => Vec::new(),
    }
}

/// Selects the CAs whose expiry matters: those that issued a node's certificate. If the file has only one CA, that CA
/// is always selected, because it may be the root above an intermediate issuer. If a CA is listed twice during a
/// rotation, only the newer entry counts.
fn relevant_authorities(authorities: &[Certificate], issuers: &[String]) -> Vec<Certificate> {
    let is_relevant = |ca: &&Certificate| {
        let is_only = authorities.iter().all(|other| other.subject == ca.subject);
        let is_renewed = authorities.iter().any(|other| other.subject == ca.subject && other.not_after > ca.not_after);
        (is_only || issuers.contains(&ca.subject)) && !is_renewed
    };
    authorities.iter().filter(is_relevant).cloned().collect()
}

/// Reports each certificate that expires soon, or else the one that expires first. `None` is an unparsable certificate.
fn check_expiry(certificates: &[(String, Option<Certificate>)], now: Timestamp, findings: &mut Findings) {
    let fix = "renew it; the nodes reload their certificates without a restart (docs/how-to/rotate-certificates.md)";
    let mut all_current = true;
    for (name, certificate) in certificates {
        let Some(certificate) = certificate else {
            findings.warn("certificates", format!("cannot parse {name}"), "check its expiry with openssl");
            all_current = false;
            continue;
        };
        let time_left = certificate.not_after.duration_since(now);
        if time_left >= EXPIRY_NOTICE {
            continue;
        }

        all_current = false;
        let end = date(certificate.not_after);
        if time_left.is_negative() {
            findings.fail("certificates", format!("{name} expired on {end}"), fix);
        } else {
            findings.warn("certificates", format!("{name} expires on {end}"), fix);
        }
    }

    let parsed = certificates.iter().filter_map(|(_, certificate)| certificate.as_ref());
    if all_current && let Some(first) = parsed.map(|certificate| certificate.not_after).min() {
        findings.ok("certificates", format!("the first expires on {}", date(first)));
    }
}

#[cfg(test)]
mod tests {
    use super::super::subject::Subject;
    use super::*;

    fn certificate(subject: &str, not_after: &str) -> Certificate {
        let (not_before, not_after) = (Timestamp::UNIX_EPOCH, format!("{not_after}T00:00:00Z").parse().unwrap());
        Certificate { subject: subject.into(), issuer: "ca".into(), names: Vec::new(), not_before, not_after }
    }

    #[test]
    fn a_certificate_gets_a_warning_in_its_last_thirty_days() {
        for (end, status, detail) in [
            ("2026-01-31", "ok", "the first expires on 2026-01-31"),
            ("2026-01-30", "WARNING", "b expires on 2026-01-30"),
            ("2025-12-31", "FAILED", "b expired on 2025-12-31"),
        ] {
            let all = [("a", "2030-01-01"), ("b", end)].map(|(name, end)| (name.into(), Some(certificate(name, end))));
            let mut findings = Findings::of(Subject::Store);
            check_expiry(&all, "2026-01-01T00:00:00Z".parse().unwrap(), &mut findings);
            let [finding] = findings.all() else { panic!("{findings:?}") };
            assert!(finding.status.word() == status && finding.detail.contains(detail), "{finding:?}");
            assert_eq!(finding.fix.as_ref().is_some_and(|fix| fix.contains("without a restart")), status != "ok");
        }
    }

    #[test]
    fn replaced_and_unrelated_authorities_are_ignored() {
        let bundle = [("ca", "2020-01-01"), ("ca", "2040-01-01"), ("other", "2021-01-01")];
        let bundle = bundle.map(|(name, end)| certificate(name, end));
        let ends = |file: &[Certificate], issuer: &str| {
            list(relevant_authorities(file, &[issuer.into()]).iter().map(|ca| date(ca.not_after)))
        };
        assert_eq!(ends(&bundle, "ca"), "2040-01-01");
        assert_eq!(ends(&bundle, "intermediate"), "");
        assert_eq!(ends(&bundle[..2], "intermediate"), "2040-01-01");
    }
}

//! Describes X.509 certificates in the messages of `setup` and `doctor`. Verification is the TLS library's job.

use std::net::IpAddr;

use futures::future::join_all;
use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

use crate::domain::ids::Address;
use crate::esdb::{CertificateRejection, ClientConfigError, ConnectionString, StoreConfig, Transport, TransportProbe};

/// The remedy for an event store whose certificates do not cover its addresses.
pub(crate) const STORE_NAME_REMEDY: &str = "the event store's client checks only the address that it calls, so use \
                                            names that the certificates cover, and make the nodes advertise them \
                                            (AdvertiseHostToClientAs); or choose another event store; or add \
                                            tlsVerifyCert=false to the store's connection string";

/// The limit of a cluster whose certificates are valid only through its DNS name.
pub(crate) const PROBE_CANNOT_CONNECT: &str = "the write probe (--probe, --max-write-gap) cannot connect until the \
                                               nodes advertise names that their certificates cover \
                                               (AdvertiseHostToClientAs), and `seeds` lists those names";

/// The servers can find an intermediate CA in their own stores, so a cluster works without sending it.
const OMITTED_INTERMEDIATE: &str =
    "if the issuer is an intermediate CA that the node does not send, append its certificate to that file";

/// The remedies that depend on which nodes are called, and on where the user specifies their settings.
#[derive(Clone, Copy)]
pub(crate) struct Remedies<'a> {
    pub unknown_issuer: &'a str,
    pub wrong_name: &'a str,
}

/// The fields of a certificate that messages show.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub subject: String,
    pub issuer: String,
    /// The host names and IP addresses that the certificate covers.
    pub names: Vec<String>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl Certificate {
    /// Returns a node's certificate, or `None` if the node has none or it cannot be parsed.
    pub fn of_node(transport: &Transport) -> Option<Self> {
        let der = transport.certificate.as_ref()?;
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        Some(Self::from(&parsed))
    }

    /// Returns the certificates in a PEM file, and skips other blocks.
    pub fn all_in(pem: &[u8]) -> Vec<Self> {
        let blocks = Pem::iter_from_buffer(pem).map_while(Result::ok);
        blocks.filter_map(|block| block.parse_x509().ok().map(|parsed| Self::from(&parsed))).collect()
    }
}

impl From<&X509Certificate<'_>> for Certificate {
    fn from(certificate: &X509Certificate<'_>) -> Self {
        let alternatives = certificate.subject_alternative_name().ok().flatten();
        // A certificate that never expires ends in the last second of 9999, which is beyond `Timestamp::MAX`.
        let time = |seconds| Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
        Self {
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            names: alternatives.iter().flat_map(|names| &names.value.general_names).filter_map(host_or_ip).collect(),
            not_before: time(certificate.validity().not_before.timestamp()),
            not_after: time(certificate.validity().not_after.timestamp()),
        }
    }
}

/// Formats a subject alternative name, if it is a host name or an IP address.
fn host_or_ip(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(host) => Some(host.to_owned()),
        GeneralName::IPAddress(bytes) => {
            if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
                return Some(IpAddr::from(v4).to_string());
            }
            let v6 = <[u8; 16]>::try_from(bytes).ok()?;
            Some(IpAddr::from(v6).to_string())
        }
        _ => None,
    }
}

/// Formats the UTC date of a timestamp.
pub(crate) fn date(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d").to_string()
}

/// Explains why a node's certificate is rejected, with the remedy. Returns `None` if it is not rejected.
pub(crate) fn explain_rejection(
    node: &Address,
    transport: &Transport,
    remedies: Remedies<'_>,
) -> Option<(String, String)> {
    let rejection = transport.rejection.as_ref()?;
    let (problem, remedy) = match (rejection, Certificate::of_node(transport)) {
        (CertificateRejection::UnknownIssuer, certificate) => {
            let issuer =
                certificate.map(|certificate| format!(" (issuer: {})", certificate.issuer)).unwrap_or_default();
            let problem = format!("the certificate of {node} is not signed by a trusted CA{issuer}");
            return Some((problem, format!("{}; {OMITTED_INTERMEDIATE}", remedies.unknown_issuer)));
        }
        (CertificateRejection::WrongName, Some(Certificate { names, .. })) if names.is_empty() => {
            ("has no subject alternative name".to_owned(), "reissue it with the node's host name or IP address")
        }
        (CertificateRejection::WrongName, Some(Certificate { names, .. })) => {
            (format!("is valid only for {}", names.join(", ")), remedies.wrong_name)
        }
        (CertificateRejection::OutsideValidity, Some(Certificate { not_before, not_after, .. })) => (
            format!("is valid only from {} to {}", date(not_before), date(not_after)),
            "renew the certificate and any intermediate certificate, or correct this machine's clock",
        ),
        (CertificateRejection::Other(reason), _) => (format!("is invalid ({reason})"), "reissue the certificate"),
        _ => ("is invalid".to_owned(), "reissue the certificate"),
    };
    Some((format!("the certificate of {node} {problem}"), remedy.to_owned()))
}

/// Explains why the event store's client would reject a voter at the address that the voter advertises. Returns `None`
/// if it would reject none of those that respond.
///
/// # Errors
/// Fails if the connection string or the CA file is unusable.
pub(crate) async fn rejected_store_voter(
    store: &StoreConfig,
    remedies: Remedies<'_>,
) -> Result<Option<(String, String)>, ClientConfigError> {
    let connection = ConnectionString::parse(&store.connection)?;
    if !(connection.tls() && connection.verifies_certificates()) {
        return Ok(None);
    }

    let probe = TransportProbe::new(store.ca_file.as_deref().or(connection.ca_file()))?;
    let voters = store.advertised_voters().await?;
    let responses = join_all(voters.iter().map(|voter| probe.detect(voter))).await;

    for (voter, response) in voters.iter().zip(responses) {
        if let Ok(transport) = response
            && let Some(explanation) = explain_rejection(voter, &transport, remedies)
        {
            return Ok(Some(explanation));
        }
    }
    Ok(None)
}

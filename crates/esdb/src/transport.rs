//! Detects whether a node uses TLS, and whether its certificate is trusted. No request carries credentials.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use reqwest::tls::TlsInfo;
use reqwest::{Client, ClientBuilder};
use tokio_rustls::rustls::{self, CertificateError};

use super::config::ClientConfigError;
use super::tls;
use super::verifier::{Verification, invalid_settings};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::NodeError;

/// The timeout for one request, including the name lookup. A healthy node responds in milliseconds.
const REQUEST_TIMEOUT_MS: u64 = 3000;

/// How a node accepts connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transport {
    /// The node's certificate in DER form, or `None` if the node does not use TLS.
    pub certificate: Option<Vec<u8>>,
    /// Why the certificate is rejected, if it is.
    pub rejection: Option<CertificateRejection>,
    /// Whether the certificate is accepted only because it covers the cluster's DNS name.
    pub needs_cluster_dns: bool,
}

/// The reason why a node's certificate is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateRejection {
    /// No trusted CA signed the certificate.
    UnknownIssuer,
    /// The certificate does not cover the host name or IP address at which the node was reached.
    WrongName,
    /// The certificate has expired, or is not valid yet.
    OutsideValidity,
    /// Another reason, as the TLS library describes it.
    Other(String),
}

/// A client that detects the [`Transport`] of nodes.
#[derive(Clone, Debug)]
pub struct TransportProbe {
    verifying: Client,
    /// Also accepts the cluster's DNS name, if there is one.
    verifying_cluster_dns: Option<Client>,
    /// Accepts any certificate, so that a rejected one can be described.
    unverifying: Client,
}

impl TransportProbe {
    /// Creates a probe that trusts the CAs in `ca_file`, or else the system's.
    ///
    /// # Errors
    /// Fails if the CA file is unusable.
    pub fn new(ca_file: Option<&Path>) -> Result<Self, ClientConfigError> {
        Self::with_cluster_dns(ca_file, None)
    }

    /// Like [`TransportProbe::new`], and also accepts a certificate that covers `cluster_dns` instead of the node's
    /// address.
    ///
    /// # Errors
    /// Fails if the CA file is unusable, or if `cluster_dns` is not a DNS name.
    pub fn with_cluster_dns(ca_file: Option<&Path>, cluster_dns: Option<&str>) -> Result<Self, ClientConfigError> {
        let build = |builder: ClientBuilder| {
            let builder = builder.timeout(Duration::from_millis(REQUEST_TIMEOUT_MS)).http1_only().tls_info(true);
            let builder = builder.no_proxy().redirect(reqwest::redirect::Policy::none()).pool_max_idle_per_host(0);
            builder.build().map_err(|error| invalid_settings(&error))
        };

        let roots = tls::roots(ca_file)?;
        let verifying = |name| build(Verification::new(roots.clone(), name)?.http1(Client::builder()));
        Ok(Self {
            verifying: verifying(None)?,
            verifying_cluster_dns: cluster_dns.map(|name| verifying(Some(name))).transpose()?,
            unverifying: build(Client::builder().tls_danger_accept_invalid_certs(true).tls_certs_only([]))?,
        })
    }

    /// Tries TLS first. Falls back to plain HTTP only if the node accepts the connection but TLS fails.
    ///
    /// # Errors
    /// Fails if the node responds to neither.
    pub async fn detect(&self, node: &Address) -> Result<Transport, NodeError> {
        let response = match get(&self.unverifying, "https", node).await {
            Ok(response) => response,
            Err(error) if error.is_timeout() || is_refused(&error) => return Err(node_error(node, error)),
            Err(error) => {
                return match get(&self.unverifying, "http", node).await {
                    Ok(_) => Ok(Transport { certificate: None, rejection: None, needs_cluster_dns: false }),
                    Err(_) => Err(node_error(node, error)),
                };
            }
        };

        let Some(certificate) = response.extensions().get::<TlsInfo>().and_then(TlsInfo::peer_certificate) else {
            return Err(NodeError::Tls { node: node.clone(), found: "the node sent no certificate".to_owned() });
        };
        let certificate = Some(certificate.to_vec());
        // Close the first connection before opening the second.
        drop(response);

        let rejection = verify(&self.verifying, node).await?;
        if rejection == Some(CertificateRejection::WrongName)
            && let Some(client) = &self.verifying_cluster_dns
        {
            let rejection = verify(client, node).await?;
            return Ok(Transport { certificate, needs_cluster_dns: rejection.is_none(), rejection });
        }
        Ok(Transport { certificate, rejection, needs_cluster_dns: false })
    }
}

async fn get(client: &Client, scheme: &str, node: &Address) -> reqwest::Result<reqwest::Response> {
    client.get(format!("{scheme}://{node}/health/live")).send().await
}

/// Returns why `client` rejects the node's certificate, if it does.
async fn verify(client: &Client, node: &Address) -> Result<Option<CertificateRejection>, NodeError> {
    let Err(error) = get(client, "https", node).await else { return Ok(None) };
    let tls_error = causes(&error).find_map(|cause| cause.downcast_ref::<rustls::Error>());
    match tls_error {
        Some(rustls::Error::InvalidCertificate(reason)) => Ok(Some(rejection(reason))),
        _ => Err(node_error(node, error)),
    }
}

fn rejection(error: &CertificateError) -> CertificateRejection {
    match error {
        // A bad signature can also mean an unknown issuer: a trusted CA may merely have the same name as the issuer.
        // Generated CAs often share a name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => CertificateRejection::UnknownIssuer,
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            CertificateRejection::WrongName
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => CertificateRejection::OutsideValidity,
        other => CertificateRejection::Other(other.to_string()),
    }
}

/// Returns an error and its causes, outermost first. `io::Error::source` would skip the error that it wraps.
fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| {
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped as &(dyn Error + 'static)),
            None => error.source(),
        }
    })
}

fn is_refused(error: &reqwest::Error) -> bool {
    causes(error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|io| io.kind() == io::ErrorKind::ConnectionRefused)
}

fn node_error(node: &Address, error: reqwest::Error) -> NodeError {
    let node = node.clone();
    if error.is_timeout() {
        NodeError::TimedOut { node, after_ms: REQUEST_TIMEOUT_MS }
    } else if is_refused(&error) {
        NodeError::Refused { node }
    } else {
        // The outer errors only repeat that a request failed.
        let found = causes(&error).last().map(ToString::to_string).unwrap_or_default();
        NodeError::Other { node, what: "cannot connect to a node".to_owned(), found }
    }
}

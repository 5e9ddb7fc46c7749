//! Verifies a node's certificate as the servers verify each other's: against the node's address, or else against the
//! cluster's DNS name.

use std::sync::Arc;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::{CertificateDer, DnsName, ServerName, UnixTime};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::config::{ClientConfigError, chain};

/// The TLS settings of a client that verifies certificates.
pub(super) struct Verification(ClientConfig);

impl Verification {
    /// Accepts a certificate that one of `roots` signed, and that covers the called address or `cluster_dns`.
    ///
    /// # Errors
    /// Fails if `cluster_dns` is not a DNS name, or if there are no roots.
    pub(super) fn new(roots: RootCertStore, cluster_dns: Option<&str>) -> Result<Self, ClientConfigError> {
        let parse = |name: &str| {
            DnsName::try_from(name.to_owned()).map(ServerName::DnsName).map_err(|_| {
                ClientConfigError::new("the cluster's DNS name", "a host name", format!("`{name}`"), "correct it")
            })
        };
        let cluster_dns = cluster_dns.map(parse).transpose()?;

        // Only the `eventstore` crate may install the process-wide provider. Until then, use a private one.
        let provider =
            CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(aws_lc_rs::default_provider()));
        let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
            .build()
            .map_err(|e| invalid_settings(&e))?;

        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| invalid_settings(&e))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(NodeVerifier { standard, cluster_dns }))
            .with_no_client_auth();
        Ok(Self(config))
    }

    /// Configures a client for HTTP/1.1.
    pub(super) fn http1(&self, builder: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
        self.apply(builder, &["http/1.1"])
    }

    /// Configures a client that prefers HTTP/2, which gRPC requires.
    pub(super) fn http2(&self, builder: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
        self.apply(builder, &["h2", "http/1.1"])
    }

    /// `reqwest` does not set the ALPN protocols of a TLS configuration that it is given.
    fn apply(&self, builder: reqwest::ClientBuilder, protocols: &[&str]) -> reqwest::ClientBuilder {
        let mut config = self.0.clone();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        builder.tls_backend_preconfigured(config)
    }
}

/// The error for TLS settings from which no client can be built.
pub(super) fn invalid_settings(error: &(dyn std::error::Error + 'static)) -> ClientConfigError {
    let remedy = "check the CA file and the system's certificates";
    ClientConfigError::new("the HTTP client", "a valid TLS configuration", chain(error), remedy)
}

/// Whether the certificate is trusted and current, but covers only other names.
pub(super) fn is_wrong_name(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidCertificate(CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. })
    )
}

/// Leaves every decision to the standard verifier, and only gives it a second name to try.
#[derive(Debug)]
struct NodeVerifier {
    standard: Arc<WebPkiServerVerifier>,
    /// This must come from the user. A name from gossip or from the certificate would let a node vouch for itself.
    cluster_dns: Option<ServerName<'static>>,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        address: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |name| self.standard.verify_server_cert(end_entity, intermediates, name, ocsp_response, now);
        match (verify(address), &self.cluster_dns) {
            // If both names fail, report the error that names the address.
            (Err(error), Some(name)) if is_wrong_name(&error) => verify(name).map_err(|_| error),
            (result, _) => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
